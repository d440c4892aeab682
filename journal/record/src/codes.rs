//! Names for the letters in the records that operators and nodes append. Those of clients are in [`crate::ouch`].
//!
//! They are constants and not enums, because only the state machine decides whether a record's byte is valid.
#![expect(missing_docs, reason = "each module documents a field, and each constant has the name of one of its values")]

/// The state of an instrument, as in `SetInstrumentState`.
pub mod trading_state {
    pub const TRADING: u8 = b'T';
    pub const HALTED: u8 = b'H';
    pub const CLOSED: u8 = b'C';
    pub const PRE_OPEN: u8 = b'P';
    pub const OPENING_AUCTION: u8 = b'O';
    pub const VOLATILITY_AUCTION: u8 = b'V';
    pub const CLOSING_AUCTION: u8 = b'L';
}

/// The `state` of `SetEntryState`.
pub mod entry_state {
    pub const ENABLED: u8 = b'E';
    pub const DISABLED: u8 = b'D';
    pub const KILLED: u8 = b'K';
}

/// The `scope` of `SetEntryState` and `SetLimits`. With `NODE`, a node restricts the whole venue, as when a disk fills.
pub mod scope {
    pub const SESSION: u8 = b'S';
    pub const FIRM: u8 = b'F';
    pub const VENUE: u8 = b'V';
    pub const NODE: u8 = b'N';
}

/// The `opening` of `SetCalendar`: who opens a trading day.
pub mod day_opening {
    pub const AUTOMATIC: u8 = b'A';
    pub const OPERATOR: u8 = b'O';
}

/// The `after_outage` of `SetCalendar`: what an auction does that fell due during an outage.
pub mod after_outage {
    pub const HALT: u8 = b'H';
    pub const TRADE: u8 = b'T';
}

/// The part `ALLOCATION` of an instrument's definition.
pub mod allocation_method {
    pub const PRICE_TIME: u8 = b'F';
    pub const PRO_RATA: u8 = b'P';
    pub const TOP_SHARE: u8 = b'T';
}

/// The part `COLLAR_ACTION` of an instrument's definition. `REPRICE` requires the feature `corrections_0_4`.
pub mod collar_action {
    pub const REJECT: u8 = b'R';
    pub const AUCTION: u8 = b'V';
    pub const REPRICE: u8 = b'P';
}

/// The `value_type` of `ActivateFeature`. No feature of this release has the type `LETTER` or `TEXT`.
pub mod feature_type {
    pub const FLAG: u8 = b'F';
    pub const NUMBER: u8 = b'N';
    pub const PRICE: u8 = b'P';
    pub const LETTER: u8 = b'L';
    pub const TEXT: u8 = b'T';
}

/// The `scope` of `ActivateFeature`: one value for the venue, or a value that an instrument can override.
pub mod feature_scope {
    pub const VENUE: u8 = b'V';
    pub const INSTRUMENT: u8 = b'I';
}

/// The `policy` of `SetMembers`.
pub mod acknowledge_policy {
    pub const DURABLE: u8 = b'D';
    pub const REPLICATED: u8 = b'R';
}
