//! The arguments of the commands that control order entry and the connections of sessions.

use crate::protocol::{IdOrName, parse};
use clap::Args;
use lockstep_runtime::notation::parse_duration;
use serde::{Deserialize, Serialize};

/// Selects exactly one of a session, a firm and the venue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[group(required = true, multiple = false)]
pub struct Scope {
    /// The session's user name or id.
    #[arg(long, value_name = "USER|ID")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<IdOrName>,
    /// The firm's code or id.
    #[arg(long)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub firm: Option<IdOrName>,
    /// The whole venue.
    #[arg(long)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub venue: bool,
}

impl Scope {
    /// The scope of one session.
    pub fn session(id: u32) -> Self {
        Self { session: Some(id.into()), ..Self::default() }
    }
}

/// Selects exactly one of a session, a firm and the venue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[command(group = clap::ArgGroup::new("scope").required(true).args(["session", "firm", "venue"]))]
pub struct Disable {
    /// The session's user name or id.
    #[arg(long, value_name = "USER|ID")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<IdOrName>,
    /// The firm's code or id.
    #[arg(long)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub firm: Option<IdOrName>,
    /// The whole venue.
    #[arg(long)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub venue: bool,
    /// For the venue: start a cancel-only window of this length, at most a day. The window is announced to clients, has
    /// its own reject reason, and ends automatically. If a window is already running, this sets its new end.
    #[arg(long = "duration", value_name = "DURATION", value_parser = parse::milliseconds::<u64>, conflicts_with_all = ["session", "firm"])]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DisconnectSession {
    /// The session's user name or id.
    #[arg(long, value_name = "USER|ID")]
    pub session: IdOrName,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SetGrace {
    /// The grace period; zero means until the next day opens.
    #[arg(value_name = "DURATION", value_parser = parse_duration)]
    pub grace_ns: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SetProtocolLevel {
    /// The session's user name or id.
    pub session: IdOrName,
    /// 0, or 1 to receive the counterparty firm of each execution.
    pub level: u8,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SetBypass {
    /// Whether kernel bypass is permitted. For one session, the setting lasts until its connection ends.
    #[arg(value_name = "SETTING", action = clap::ArgAction::Set, value_parser = parse::on_off())]
    pub permitted: bool,
    /// The session's user name or id.
    #[arg(required_unless_present = "all")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<IdOrName>,
    /// Select every session and every link to a peer, including later ones.
    #[arg(long, conflicts_with = "session")]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all: bool,
}
