//! The messages of the admin protocol: typed JSON, in which unknown fields are errors in a request, and ignored in a
//! response.
//!
//! `command.rs` lists the commands. The reference in docs/reference/admin-protocol.md is generated from these types.

mod apply;
mod cluster;
mod command;
mod declare;
mod decode;
mod define;
mod feature;
mod funds;
mod id;
pub mod parse;
mod query;
mod reply;
mod restart;
mod rule;
mod view;

pub use apply::*;
pub use cluster::*;
pub use command::*;
pub use declare::{Attributes, Declaration};
pub use define::*;
pub use feature::*;
pub use funds::*;
pub use id::{IdOrName, IdempotencyKey};
pub use lockstep_config::SetCapacity;
pub use lockstep_config::proposals::{Change, ChangeKind};
use lockstep_runtime::notation::without_hashes;
pub use query::*;
pub use reply::*;
pub use restart::*;
pub use rule::*;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Value;
pub use view::*;

/// The newest protocol version. A later release also serves all earlier ones, and responds in the version of the
/// request.
pub const VERSION: u32 = 0;
/// The maximum length of a request's note, in bytes.
pub const NOTE_LENGTH_MAX: usize = 120;
/// The maximum number of price levels per side in a reply to `show_book`.
pub const LEVELS_MAX: u32 = 1000;
/// The maximum number of orders in one reply.
pub const ORDERS_MAX: u32 = 1000;
/// The maximum number of entries in one page of a list, and of records or changes in a [`CommandResult`].
pub const ENTRIES_MAX: usize = 1000;

/// A command with its envelope.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct Request {
    pub version: u32,
    /// Echoed in the response.
    #[serde(default)]
    pub id: u64,
    /// The operator's reason. The log stores it with the operator's identity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// A random number that the client repeats in each retry of this command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idempotency_key: Option<IdempotencyKey>,
    pub command: Command,
    /// For a later page of a list: `next` of the previous response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<u32>,
}

/// The fields that a request of any release has. They suffice to authorise and forward it.
#[derive(Debug, Deserialize)]
pub struct Envelope {
    pub version: u32,
    #[serde(default)]
    pub id: u64,
    pub note: Option<String>,
    #[serde(rename = "command")]
    _command: IgnoredAny,
}

impl Envelope {
    /// `None` if a frame's payload is no request of any release.
    pub fn parse(content: &[u8]) -> Option<Self> {
        if !is_object(content) {
            return None;
        }
        serde_json::from_slice(content).ok()
    }
}

/// serde also accepts a struct as an array of its fields.
fn is_object(content: &[u8]) -> bool {
    content.trim_ascii_start().starts_with(b"{")
}

impl Request {
    /// A request for the first page, without a note or an idempotency key.
    pub fn new(command: Command) -> Self {
        Self { version: VERSION, id: 0, note: None, idempotency_key: None, command, after: None }
    }

    /// Parses a frame's payload. The error carries the request id, if it could be parsed.
    pub fn parse(content: &[u8]) -> Result<Self, (u64, Problem)> {
        let malformed = |why: String| {
            let value = serde_json::from_slice::<Value>(content).ok();
            let id = value.and_then(|value| value.get("id")?.as_u64());
            let problem = Problem::new(ProblemCode::Malformed, without_hashes(&format!("request: {why}")));
            (id.unwrap_or(0), problem)
        };
        if !is_object(content) {
            return Err(malformed("expected a JSON object with `version` and `command`".to_owned()));
        }
        // The version comes first, because it determines how the rest is read.
        if let Some(Envelope { version, id, .. }) = Envelope::parse(content)
            && version > VERSION
        {
            let what = format!(
                "unsupported protocol version {version}; release {} supports up to {VERSION}",
                env!("CARGO_PKG_VERSION")
            );
            return Err((id, Problem::new(ProblemCode::Version, what)));
        }
        let request: Self = serde_json::from_slice(content).map_err(|e| malformed(e.to_string()))?;
        if serde_json::from_slice(content).is_ok_and(|value| has_float(&value)) {
            let why = "a number with a fraction or an exponent may have been rounded; write it in quotes, as \"0.25\"";
            return Err(malformed(why.to_owned()));
        }
        Ok(request)
    }

    /// Serializes the request as a frame's payload.
    pub fn content(&self) -> Vec<u8> {
        // The fields are numbers and text, which JSON can always express.
        serde_json::to_vec(self).unwrap_or_default()
    }
}

fn has_float(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(has_float),
        Value::Object(fields) => fields.values().any(has_float),
        other => other.is_f64(),
    }
}

/// An outcome with its envelope.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct Response<R = Reply> {
    pub version: u32,
    pub id: u64,
    #[serde(flatten)]
    pub outcome: Outcome<R>,
    /// Set if the list continues: repeat the request with this as `after`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<u32>,
}

/// The reply to a command, or the reason why it failed.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
#[serde(rename_all = "snake_case")]
pub enum Outcome<R = Reply> {
    Ok(R),
    Error(Problem),
}

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Problem {
    pub code: ProblemCode,
    /// Text for the operator.
    pub message: String,
}

impl Problem {
    pub fn new(code: ProblemCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }
}

/// The class of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ProblemCode {
    /// The request is not valid JSON, or a field is missing, unknown or out of range.
    Malformed,
    /// The request has a later protocol version. Repeat it in the `version` of this response, which is the node's
    /// newest.
    Version,
    /// The user does not have the required role.
    NotPermitted,
    /// The named object does not exist.
    NotFound,
    /// The configuration file is unreadable or invalid.
    Configuration,
    /// The engine did not respond within two seconds, no successor took over, or the leader's response was lost. The
    /// command may still take effect.
    TimedOut,
    /// The request was executed, but its response cannot be sent.
    Unreported,
    /// The node is shutting down.
    Stopping,
    /// No leader was reachable within three seconds. Nothing was done.
    NotLeader,
    /// The node or the cluster cannot execute the command now.
    Refused,
    /// Stands for any code of a later release, and is never sent. The command may have taken effect.
    #[serde(other)]
    Unknown,
}

#[cfg(test)]
mod reference_tests;
#[cfg(test)]
mod tests;
