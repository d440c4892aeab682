//! Names for the letters of ITCH 5.0. Sides, cross types, imbalances and flags are in [`lockstep_record::ouch`].
#![expect(missing_docs, reason = "each module documents a field, and each constant has the name of one of its values")]

/// The `state` of Trading Action.
pub mod action_state {
    pub const HALTED: u8 = b'H';
    pub const PAUSED: u8 = b'P';
    pub const QUOTATION_ONLY: u8 = b'Q';
    pub const TRADING: u8 = b'T';
}

/// The `authenticity` of Stock Directory.
pub mod authenticity {
    pub const PRODUCTION: u8 = b'P';
}

/// Event codes of the System Event message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum SystemCode {
    StartOfMessages = b'O',
    /// A trading day begins, also by a roll.
    StartOfSystemHours = b'S',
    StartOfMarketHours = b'Q',
    EndOfMarketHours = b'M',
    EndOfSystemHours = b'E',
    EndOfMessages = b'C',
}
