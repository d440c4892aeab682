//! The arguments of the commands that define firms, sessions and instruments.

use super::IdOrName;
use clap::Args;
use lockstep_config::Secret;
use lockstep_config::definition::{InstrumentFields, List, SessionFields, parse_list};
use serde::{Deserialize, Serialize};

/// Defines a firm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DefineFirm {
    /// The firm's id, from 1. By default, an existing firm keeps its id, and a new firm gets a free one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long)]
    pub id: Option<u32>,
    /// Allow a new code for an id that is in use. Its sessions, limits and positions stay with the id.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[arg(long, requires = "id")]
    pub rename: bool,
    /// 1 to 4 upper-case letters or digits.
    #[arg(long)]
    pub code: String,
}

/// Defines a session, or changes the given fields of one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DefineSession {
    /// The session's id, from 1. By default, an existing session keeps its id, and a new session gets a free one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long)]
    pub id: Option<u32>,
    /// Allow a new user for an id that is in use. Its password, orders and limits stay with the id.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[arg(long, requires = "id")]
    pub rename: bool,
    /// Login name. Required for a new session.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long)]
    pub user: Option<String>,
    /// Code or id of the session's firm. Required for a new session, and cannot change.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long)]
    pub firm: Option<IdOrName>,
    /// Password hash as a PHC string, from `lockstep admin hash-password`. `none` removes the password: the session is
    /// disconnected and cannot log in. `revoked` does the same and marks the session as a revoked API key; `revoke-key`
    /// uses this value.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "HASH")]
    pub password_argon2id: Option<Secret>,
    /// Codes or ids of up to 16 other firms for which the session may enter orders. A drop copy session receives the
    /// orders of these firms. An empty list (`none` on the command line) removes them.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "FIRM,...", value_parser = parse_list::<IdOrName>)]
    pub permitted_firms: Option<List<IdOrName>>,
    #[serde(flatten)]
    #[command(flatten)]
    pub fields: SessionFields,
}

/// Defines an instrument, or changes the given fields of one. Values are written as in the configuration file, whose
/// reference has the defaults for a new instrument.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DefineInstrument {
    /// The instrument's id. By default, an existing instrument keeps its id, and a new instrument gets the next one.
    /// Ids are never reused.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long)]
    pub id: Option<u32>,
    /// Allow a new symbol for an id that is in use. Its positions and prices stay with the id.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[arg(long, requires = "id")]
    pub rename: bool,
    /// The code in OUCH and ITCH: 1 to 8 printable characters. Required for a new instrument.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long)]
    pub symbol: Option<String>,
    #[serde(flatten)]
    #[command(flatten)]
    pub fields: InstrumentFields,
}
