//! The trading states of an instrument, and the allowed changes between them.

use TradingState::{Closed, ClosingAuction, Halted, OpeningAuction, PreOpen, Trading, VolatilityAuction};
use lockstep_record::codes::trading_state;
use lockstep_record::ouch::{CrossType, cross};

/// Trading state of an instrument. The value is the code in `SetInstrumentState`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum TradingState {
    /// Continuous trading.
    Trading = trading_state::TRADING,
    /// No new orders and no replacements; cancels work.
    Halted = trading_state::HALTED,
    /// Has the same effect as halted, but is reported as closed.
    Closed = trading_state::CLOSED,
    /// Orders accumulate without trading.
    PreOpen = trading_state::PRE_OPEN,
    /// The call phase before the day's trading.
    OpeningAuction = trading_state::OPENING_AUCTION,
    /// A call phase within the day: after a halt, or because a collar stopped an order.
    VolatilityAuction = trading_state::VOLATILITY_AUCTION,
    /// The call phase after the day's trading.
    ClosingAuction = trading_state::CLOSING_AUCTION,
}

impl TradingState {
    /// The state with this code.
    pub fn from_u8(letter: u8) -> Option<Self> {
        Some(match letter {
            trading_state::TRADING => Trading,
            trading_state::HALTED => Halted,
            trading_state::CLOSED => Closed,
            trading_state::PRE_OPEN => PreOpen,
            trading_state::OPENING_AUCTION => OpeningAuction,
            trading_state::VOLATILITY_AUCTION => VolatilityAuction,
            trading_state::CLOSING_AUCTION => ClosingAuction,
            _ => return None,
        })
    }

    /// Returns whether orders rest without trading in this state, so that they may cross.
    pub(crate) fn accumulates(self) -> bool {
        self == PreOpen || self.is_auction()
    }

    /// Returns whether this is the call phase of an auction.
    pub fn is_auction(self) -> bool {
        matches!(self, OpeningAuction | VolatilityAuction | ClosingAuction)
    }

    /// Returns whether the uncrossing at the end of this state may move the price band, because everyone could enter
    /// orders for it: pre-open, and the opening and the closing auction.
    pub(crate) fn finds_any_price(self) -> bool {
        self.accumulates() && self != VolatilityAuction
    }

    /// Returns whether crossing orders trade when this state changes to `next`.
    pub(crate) fn uncrosses_before(self, next: Self) -> bool {
        next == Trading || (next == Closed && self.is_auction())
    }

    /// Returns whether `next` may follow this state. Each state may follow itself.
    pub(crate) fn may_become(self, next: Self) -> bool {
        self == next
            || match self {
                Closed => matches!(next, PreOpen | OpeningAuction | Trading | Halted),
                PreOpen => matches!(next, Closed | OpeningAuction | Trading | Halted),
                OpeningAuction => matches!(next, Closed | Trading | Halted),
                Trading => matches!(next, Closed | Halted | VolatilityAuction | ClosingAuction),
                Halted => true,
                VolatilityAuction => matches!(next, Closed | Trading | Halted | ClosingAuction),
                ClosingAuction => matches!(next, Closed | Trading | Halted),
            }
    }

    /// The cross type that executions report for the uncrossing which ends this state.
    pub(crate) fn cross_type(self) -> u8 {
        match self {
            Closed | PreOpen | OpeningAuction | Trading => cross::OPENING,
            Halted | VolatilityAuction => cross::HALT,
            ClosingAuction => cross::CLOSING,
        }
    }

    /// Returns whether this state accepts orders with an OUCH cross type, which trade only in one auction.
    pub(crate) fn takes_cross_type(self, cross_type: CrossType) -> bool {
        match cross_type {
            CrossType::Continuous | CrossType::Closing => true,
            CrossType::Opening => matches!(self, PreOpen | OpeningAuction),
            CrossType::Halt => self == VolatilityAuction,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares with the table in `docs/reference/matching.md`, "Trading states": rows from, columns to, in the order
    /// of `ALL`.
    #[test]
    fn transitions_match_the_documented_table() {
        const ALL: [TradingState; 7] =
            [Closed, PreOpen, OpeningAuction, Trading, Halted, VolatilityAuction, ClosingAuction];
        const TABLE: [&str; 7] = ["xxxxx..", "xxxxx..", "x.xxx..", "x..xxxx", "xxxxxxx", "x..xxxx", "x..xx.x"];
        for (from, row) in ALL.iter().zip(TABLE) {
            for (to, mark) in ALL.iter().zip(row.chars()) {
                assert_eq!(from.may_become(*to), mark == 'x', "{from:?} to {to:?}");
                assert_eq!(TradingState::from_u8(*to as u8), Some(*to));
            }
        }
    }
}
