//! The identifier of an ExecutionReport, and its text.

use serde::{Deserialize, Serialize};
use std::fmt;

/// An ExecID (17).
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum ExecId {
    /// The trading session and sequence number of the OUCH message.
    Stream([u8; 10], u64),
    /// A report that no message of the venue caused. The number is about the time, so it is unique after a crash too.
    Local(u64),
    /// FIX prescribes 0 for a status report.
    Status,
}

/// An ExecID as it is sent, with its partition. Users, session names and sequence numbers repeat across partitions.
#[derive(Clone, Copy, Debug)]
pub struct ExecIdText(pub ExecId, pub u8);

impl fmt::Display for ExecIdText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(id, partition) = *self;
        if partition != 0 && !matches!(id, ExecId::Status) {
            write!(f, "P{partition}-")?;
        }
        match id {
            ExecId::Stream(session, number) => write!(f, "{}-{number}", String::from_utf8_lossy(session.trim_ascii())),
            ExecId::Local(number) => write!(f, "T{number}"),
            ExecId::Status => f.write_str("0"),
        }
    }
}
