//! The errors that end a load run.

use crate::measure::thread::PinError;
use lockstep_client::SessionEnd;
use lockstep_net::NetError;
use std::io;
use thiserror::Error;

/// Why the load could not be run.
#[derive(Debug, Error)]
pub enum LoadError {
    #[error("{what} is {given}; choose {legal}")]
    Option { what: &'static str, given: u64, legal: &'static str },
    #[error(transparent)]
    Net(#[from] NetError),
    #[error(transparent)]
    Pin(#[from] PinError),
    #[error("session {session} (user {user}) ended: {why:?}; see the venue's log")]
    Ended { session: usize, user: String, why: SessionEnd },
    #[error(
        "the venue rejected the first request of session {session} (user {user}) with reason {reason:#04x}: \
         check that {symbol} is defined, the day is open, and the price is within its limits"
    )]
    Rejected { session: usize, user: String, reason: u16, symbol: String },
    #[error("cannot read the venue's counters: {0}")]
    Counters(io::Error),
    #[error("cannot read the venue's thread statistics: {0}")]
    Threads(io::Error),
    #[error("{waiting} of {sessions} sessions were not logged in after 20 s")]
    Login { waiting: usize, sessions: usize },
}
