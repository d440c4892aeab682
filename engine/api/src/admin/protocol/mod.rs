//! The messages of the admin protocol: typed JSON, in which unknown fields are errors. docs/admin-protocol.md defines
//! them.

mod cluster;
mod command;
mod feature;
mod id;
mod view;

pub use cluster::*;
pub use command::*;
pub use feature::*;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
pub use view::*;

/// Version of the protocol. A request of another version is refused.
pub const VERSION: u32 = 0;
/// Longest note in a request, in bytes.
pub const NOTE_LENGTH_MAX: usize = 120;
/// Highest number of price levels of a side in an answer to `show_book`.
pub const LEVELS_MAX: u32 = 1000;
/// Highest number of orders in one answer.
pub const ORDERS_MAX: u32 = 1000;
/// Highest number of entries in one page of a list, and of records or logins in the response to a command.
pub const ENTRIES_MAX: usize = 1000;

/// One request.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct Request {
    pub version: u32,
    /// The answer repeats it.
    #[serde(default)]
    pub id: u64,
    /// The reason, in the operator's words. The log stores it with the operator's identity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    pub command: Command,
    /// For the following page of a list: `next` of the previous response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<u32>,
}

impl Request {
    /// Reads the content of a frame. The error has the request's id if that could be read.
    pub fn parse(content: &[u8]) -> Result<Self, (u64, Problem)> {
        let malformed = |e| Problem::new(ProblemCode::Malformed, format!("request: {e}"));
        let request: Self = serde_json::from_slice(content).map_err(|e| (0, malformed(e)))?;
        if request.version != VERSION {
            let what = format!("version {}; this node speaks {VERSION}", request.version);
            return Err((request.id, Problem::new(ProblemCode::Version, what)));
        }
        Ok(request)
    }

    /// The content of the frame.
    pub fn content(&self) -> Vec<u8> {
        // The fields are numbers and text, which JSON can always express.
        serde_json::to_vec(self).unwrap_or_default()
    }
}

/// One answer.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct Answer {
    pub version: u32,
    pub id: u64,
    #[serde(flatten)]
    pub outcome: Outcome,
    /// The list continues: repeat the request with this as `after`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<u32>,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Ok(serde_json::Value),
    Error(Problem),
}

/// Why a request failed.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct Problem {
    pub code: ProblemCode,
    pub message: String,
}

impl Problem {
    pub fn new(code: ProblemCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum ProblemCode {
    /// It is no JSON, no request, or a field is missing, unknown or out of range.
    Malformed,
    /// It has another version of the protocol.
    Version,
    /// This user may not do that.
    NotPermitted,
    /// There is nothing with that name.
    NotFound,
    /// The configuration file cannot be read or is wrong.
    Configuration,
    /// The engine or the log did not answer in time. A command may still take effect.
    TimedOut,
    /// The request was executed, and its response cannot be sent.
    Unreported,
    /// The node is stopping.
    Stopping,
    /// Another node of the group leads, or none does.
    NotLeader,
    /// The node or the cluster cannot do this now.
    Refused,
}

/// The result of one record of a command.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct Applied {
    /// The record's kind.
    pub kind: String,
    /// Its sequence in the log; 0 if not known.
    pub sequence: u64,
    pub outcome: RecordOutcome,
    /// Why it was refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// For a reload: what it changes in an existing entry, such as `static_collar 500 -> 600`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<String>,
    /// For `set_state`: the instrument's symbol.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub symbol: Option<String>,
    /// The record's bytes in hexadecimal (journal-format.md).
    pub record: String,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "snake_case")]
pub enum RecordOutcome {
    /// Committed and applied.
    Applied,
    /// Committed, and refused by the state machine as a whole.
    Refused,
    /// Applied, and taken back before this answer: by a guard, or by another operator.
    Reverted,
    /// No answer came in time. The journal shows the result.
    Unknown,
    /// Only proposed; it was not sent to the log.
    Proposed,
}

/// For a reload: how a user's login changes. It never contains a password hash.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct LoginChanged {
    pub user: String,
    pub session: u32,
    pub change: LoginChange,
    /// `refused`: the definition of the session was not applied, and the login stays as it was.
    pub outcome: RecordOutcome,
}

/// The answer to `reload` and to every command that is not a view.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq, Default)]
pub struct Commanded {
    pub records: Vec<Applied>,
    /// The number of further records, by outcome.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub more_records: BTreeMap<RecordOutcome, u64>,
    /// The number of further logins, by outcome.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub more_logins: BTreeMap<RecordOutcome, u64>,
    /// Logins that change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub logins: Vec<LoginChanged>,
    /// Sections of the file which differ and take effect only after a restart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restart_needed: Vec<String>,
    /// Sections of the file which differ and take effect at once, in addition to the records.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sections: Vec<String>,
    /// Notes for the operator.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// The command has no effect until another user confirms it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub waits: bool,
    /// When the day will be closed, in ns since the Unix epoch; 0: no time is set. In answers to `close_day_in`,
    /// `keep_day` and commands that open a day.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub closes_at: Option<u64>,
}

impl Commanded {
    /// Lists at most [`ENTRIES_MAX`] records and logins, and only counts the others.
    pub fn bounded(mut self) -> Self {
        self.more_records = keep_first(&mut self.records, |record| record.outcome);
        self.more_logins = keep_first(&mut self.logins, |login| login.outcome);
        self
    }

    /// The number of records with this outcome, listed or not.
    pub fn count(&self, outcome: RecordOutcome) -> u64 {
        let listed = self.records.iter().filter(|it| it.outcome == outcome);
        listed.count() as u64 + self.more_records.get(&outcome).unwrap_or(&0)
    }
}

/// Shortens a list, and counts what it drops. Failures are dropped last, because the operator must act on them.
fn keep_first<T>(
    entries: &mut Vec<T>,
    outcome: impl Fn(&T) -> RecordOutcome,
) -> BTreeMap<RecordOutcome, u64> {
    let mut dropped = BTreeMap::new();
    if entries.len() > ENTRIES_MAX {
        entries.sort_by_key(|entry| outcome(entry) == RecordOutcome::Applied);
        for entry in entries.drain(ENTRIES_MAX..) {
            *dropped.entry(outcome(&entry)).or_default() += 1;
        }
    }
    dropped
}

#[cfg(test)]
mod tests;

/// How a user's login changes.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum LoginChange {
    /// The user may log in from now on.
    Added,
    PasswordChanged,
    /// The user logs in to another session.
    SessionChanged,
    /// The user may not log in any more. The session is disconnected.
    Removed,
}
