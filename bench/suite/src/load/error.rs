//! The errors that end a load run.

use super::refusal::Refusal;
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
    #[error("the first request of session {session} (user {user}) was {refusal}")]
    Refused { session: usize, user: String, refusal: Refusal },
    #[error("cannot read the venue's counters: {0}")]
    Counters(io::Error),
    #[error("cannot read the venue's thread statistics: {0}")]
    Threads(io::Error),
    #[error("{waiting} of {sessions} sessions were not logged in after 20 s")]
    Login { waiting: usize, sessions: usize },
}
