//! The errors that end a load run.

use super::refusal::Refusal;
use crate::measure::thread::PinError;
use lockstep_client::SessionEnd;
use lockstep_net::NetError;
use lockstep_wire::soup::reject_code;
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
    #[error("session {session} (user {user}) ended: {}", explain(.why))]
    Ended { session: usize, user: String, why: SessionEnd },
    #[error("the first request of session {session} (user {user}, symbols {symbols}) was {refusal}")]
    Refused { session: usize, user: String, symbols: String, refusal: Refusal },
    #[error("cannot read the venue's counters: {0}")]
    Counters(io::Error),
    #[error("cannot read the venue's thread statistics: {0}")]
    Threads(io::Error),
    #[error("{waiting} of {sessions} sessions were not logged in, and none has succeeded for 20 s")]
    Login { waiting: usize, sessions: usize },
}

fn explain(why: &SessionEnd) -> String {
    match why {
        SessionEnd::LoginRejected(reject_code::NOT_AUTHORIZED) => {
            "wrong user or password. Each run of `lockstep admin prepare-load` sets a new password".to_owned()
        }
        SessionEnd::ConnectFailed(error) => {
            format!("cannot connect: {error}. Check --address and the venue's `network.listen`")
        }
        SessionEnd::EndOfSession => {
            "the day has closed, a standby was promoted, or another client has logged in as this user".to_owned()
        }
        SessionEnd::Closed(_) | SessionEnd::TimedOut => {
            format!("the connection was lost ({why:?}). List every node in --address, and see the venue's log")
        }
        other => format!("{other:?}; see the venue's log"),
    }
}
