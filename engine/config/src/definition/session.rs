//! A session's fields, and its definition as the state stores it.

use super::features::Requirement;
use super::record::record;
use crate::error::DefinitionError;
use crate::values::api_key::KeyMark;
use clap::{Args, ValueEnum};
use lockstep_core::{DropCopy, PERMITTED_FIRMS_MAX, PasswordHash, StateMachine};
use lockstep_record::command::DefineSession;
use lockstep_record::ouch::self_trade;
use lockstep_record::{PartTag, SessionId};
use serde::{Deserialize, Serialize};

// The user and the firms are not here: the file requires them, whereas a command may omit them.
/// The settings of a session. An absent field keeps its current value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
pub struct SessionFields {
    /// Cancel the session's orders when its connection ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    pub cancel_on_disconnect: Option<bool>,
    /// Allow the session to enter orders.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    pub order_entry: Option<bool>,
    /// Let the session trade for any firm, which each of its orders must name. Anyone who has the session's password
    /// can then trade with every firm's money. The setting can change only while the session has no open orders.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    pub broker: Option<bool>,
    /// Self-trade prevention applies among the sessions of one group. With 0, the session is its own group.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long, value_name = "ID")]
    pub self_trade_group: Option<u32>,
    /// Self-trade prevention for orders that do not specify a mode (docs/reference/matching.md).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long)]
    pub self_trade_mode: Option<SelfTradeMode>,
    /// Makes a new session a drop copy session, and sets whose orders it receives (docs/how-to/drop-copy.md). A session
    /// never changes between order entry and drop copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[arg(long)]
    pub drop_copy: Option<DropCopyScope>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum DropCopyScope {
    /// The orders of the session's firm and of its permitted firms.
    Firms,
    /// The orders of all firms.
    Venue,
    /// For a wallet: only the funded executions, transfers and balances of all firms.
    Funds,
    /// No orders. The session cannot log in.
    Off,
}

impl From<DropCopy> for DropCopyScope {
    fn from(scope: DropCopy) -> Self {
        match scope {
            DropCopy::Firms => Self::Firms,
            DropCopy::Venue => Self::Venue,
            DropCopy::Funds => Self::Funds,
            DropCopy::Off => Self::Off,
        }
    }
}

impl From<DropCopyScope> for DropCopy {
    fn from(scope: DropCopyScope) -> Self {
        match scope {
            DropCopyScope::Firms => Self::Firms,
            DropCopyScope::Venue => Self::Venue,
            DropCopyScope::Funds => Self::Funds,
            DropCopyScope::Off => Self::Off,
        }
    }
}

// The discriminant is the letter in the log, as in the order option of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
#[repr(u8)]
pub enum SelfTradeMode {
    /// The orders trade, unless `firm_defaults` has a mode.
    None = 0,
    /// The newer order is cancelled.
    Newest = self_trade::CANCEL_NEWEST,
    /// The older order is cancelled.
    Oldest = self_trade::CANCEL_OLDEST,
    /// Both orders are cancelled.
    Both = self_trade::CANCEL_BOTH,
    /// Both orders are reduced by the smaller of their open quantities.
    Decrement = self_trade::DECREMENT,
}

impl SelfTradeMode {
    pub fn from_letter(letter: u8) -> Self {
        let mut all = Self::value_variants().iter().copied();
        all.find(|mode| *mode as u8 == letter).unwrap_or(Self::None)
    }
}

/// Firm ids in ascending order. Unused slots are 0 and come first.
pub type PermittedFirms = [u32; PERMITTED_FIRMS_MAX];

/// A complete definition. It is `Copy`, so that the engine's thread can read it without allocating.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SessionDefinition {
    pub id: u32,
    pub firm: u32,
    pub user: [u8; 6],
    pub password: PasswordHash,
    pub permitted_firms: PermittedFirms,
    pub cancel_on_disconnect: bool,
    pub order_entry: bool,
    pub is_broker: bool,
    pub self_trade_group: u32,
    /// The letter of a [`SelfTradeMode`].
    pub self_trade_mode: u8,
    /// `None` for an order entry session.
    pub drop_copy: Option<DropCopy>,
}

impl SessionDefinition {
    /// A new session with default values.
    pub const fn new(id: u32, firm: u32, user: [u8; 6]) -> Self {
        Self {
            id,
            firm,
            user,
            password: PasswordHash::NONE,
            permitted_firms: [0; PERMITTED_FIRMS_MAX],
            cancel_on_disconnect: false,
            order_entry: true,
            is_broker: false,
            self_trade_group: 0,
            self_trade_mode: 0,
            drop_copy: None,
        }
    }

    /// Reads the definition from the state.
    pub fn of(machine: &StateMachine, id: u32) -> Option<Self> {
        let session = machine.session(SessionId(id))?;
        let firms = machine.session_permitted_firms(SessionId(id));
        Some(Self {
            id,
            firm: session.firm.0,
            user: session.user,
            password: machine.credential(SessionId(id))?.password,
            permitted_firms: permitted_firms(firms.iter().map(|firm| firm.0))?,
            cancel_on_disconnect: session.cancel_on_disconnect,
            order_entry: session.order_entry,
            is_broker: session.is_broker,
            self_trade_group: session.self_trade_group,
            self_trade_mode: session.self_trade_mode,
            drop_copy: session.drop_copy,
        })
    }

    /// Checks the firm that a command or a file gives this session (decision 0112). The state machine accepts another
    /// one, because release 0.1.0 has written such records.
    pub fn check_firm(&self, firm: u32) -> Result<(), DefinitionError> {
        if firm == self.firm {
            return Ok(());
        }
        let id = self.id;
        Err(DefinitionError::FirmChanged { id })
    }

    /// Checks that the session may be a broker, or may cease to be one. A revoked key passes, because `revoke-key`
    /// must work on every session.
    pub fn check_broker(&self, before: &Self) -> Result<(), DefinitionError> {
        if self.is_broker && self.drop_copy.is_some() {
            return Err(DefinitionError::BrokerWithDropCopy);
        }
        if self.is_broker && KeyMark::of(&self.password).is_some_and(|key| !key.is_revoked) {
            return Err(DefinitionError::BrokerWithApiKey);
        }
        // On an ordinary session FIX only echoes Account, so a customer's order would trade for the session's firm.
        let keeps_password = self.password.is_set() && self.password == before.password && !self.is_api_key();
        if before.is_broker && !self.is_broker && keeps_password {
            return Err(DefinitionError::FormerBrokerKeepsPassword { user: super::trimmed(&before.user) });
        }
        Ok(())
    }

    /// Whether the session is a key of the trading API, even a revoked one.
    pub fn is_api_key(&self) -> bool {
        KeyMark::of(&self.password).is_some()
    }

    /// The features without which the state machine refuses this definition.
    pub fn required_features(&self) -> Vec<Requirement> {
        let mut required = Vec::new();
        if self.is_broker {
            required.extend(Requirement::corrections_0_4("broker"));
        }
        if self.drop_copy == Some(DropCopy::Funds) {
            required.extend(Requirement::corrections_0_4("drop_copy = \"funds\""));
        }
        required
    }

    /// Overrides the fields that are set.
    pub fn with(self, fields: &SessionFields) -> Self {
        let SessionFields { cancel_on_disconnect, order_entry, broker, self_trade_group, self_trade_mode, drop_copy } =
            *fields;
        Self {
            cancel_on_disconnect: cancel_on_disconnect.unwrap_or(self.cancel_on_disconnect),
            order_entry: order_entry.unwrap_or(self.order_entry),
            is_broker: broker.unwrap_or(self.is_broker),
            self_trade_group: self_trade_group.unwrap_or(self.self_trade_group),
            self_trade_mode: self_trade_mode.map_or(self.self_trade_mode, |mode| mode as u8),
            drop_copy: drop_copy.map(Into::into).or(self.drop_copy),
            ..self
        }
    }

    /// All fields, each of them set.
    pub fn fields(&self) -> SessionFields {
        SessionFields {
            cancel_on_disconnect: Some(self.cancel_on_disconnect),
            order_entry: Some(self.order_entry),
            broker: Some(self.is_broker),
            self_trade_group: Some(self.self_trade_group),
            self_trade_mode: Some(SelfTradeMode::from_letter(self.self_trade_mode)),
            drop_copy: self.drop_copy.map(Into::into),
        }
    }

    /// The firms for which the session may enter orders in addition to its own.
    pub fn used_firms(&self) -> impl Iterator<Item = u32> + '_ {
        self.permitted_firms.iter().copied().filter(|firm| *firm != 0)
    }

    /// The record that creates this definition. Parts with default values are omitted.
    pub fn record(&self, operator: &str) -> Vec<u8> {
        let body = DefineSession {
            session: self.id,
            firm: self.firm,
            user: self.user,
            cancel_on_disconnect: u8::from(self.cancel_on_disconnect),
            order_entry: u8::from(self.order_entry),
            _reserved: [0; 8],
        };
        let part = |firm: u32| (PartTag::PERMITTED_FIRM, firm.to_le_bytes().to_vec());
        let mut parts: Vec<_> = self.used_firms().map(part).collect();
        if self.self_trade_group != 0 {
            let group = self.self_trade_group.to_le_bytes();
            parts.push((PartTag::SELF_TRADE_GROUP, group.to_vec()));
        }
        if self.self_trade_mode != 0 {
            parts.push((PartTag::SELF_TRADE_MODE, vec![self.self_trade_mode]));
        }
        parts.extend(self.drop_copy.map(|scope| (PartTag::DROP_COPY, vec![scope as u8])));
        if self.is_broker {
            parts.push((PartTag::BROKER, vec![1]));
        }
        if self.password.is_set() {
            parts.push((PartTag::PASSWORD_HASH, self.password.expose().to_vec()));
        }
        record(&body, &parts, operator)
    }
}

/// Sorts and deduplicates firm ids. `None` if there are more than [`PERMITTED_FIRMS_MAX`].
pub fn permitted_firms(firms: impl IntoIterator<Item = u32>) -> Option<PermittedFirms> {
    let mut table = [0; PERMITTED_FIRMS_MAX];
    let mut count = 0;
    for firm in firms {
        if !table[..count].contains(&firm) {
            *table.get_mut(count)? = firm;
            count += 1;
        }
    }
    table.sort_unstable();
    Some(table)
}
