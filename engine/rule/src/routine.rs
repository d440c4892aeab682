//! The programs of a rule, and what each of them can read.

use crate::Scope;
use crate::input::{DAY_OF_FIRM, DAY_OF_INSTRUMENT, InputSet, TRADE_OF_FIRM, TRADE_OF_INSTRUMENT};

/// The program that a statement belongs to. All but `Order` read and write the state of only one scope. So an
/// instrument's state cannot depend on who has traded, and the order of the updates does not matter.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Routine {
    Order,
    Trade(Scope),
    Day(Scope),
    Migration(Scope),
    Reversion(Scope),
}

impl Routine {
    pub const COUNT: usize = 9;

    #[inline(always)]
    pub fn index(self) -> usize {
        match self {
            Self::Order => 0,
            Self::Trade(scope) => 1 + scope as usize,
            Self::Day(scope) => 3 + scope as usize,
            Self::Migration(scope) => 5 + scope as usize,
            Self::Reversion(scope) => 7 + scope as usize,
        }
    }

    /// Whether it can read this rule's fields of `scope`.
    pub fn reads_fields(self, scope: Scope) -> bool {
        match self {
            Self::Order => true,
            Self::Trade(own) | Self::Day(own) | Self::Reversion(own) => own == scope,
            Self::Migration(_) => false,
        }
    }

    pub fn inputs(self) -> InputSet {
        match self {
            Self::Order => InputSet::MAX,
            Self::Trade(Scope::Instrument) => TRADE_OF_INSTRUMENT,
            Self::Trade(Scope::Firm) => TRADE_OF_FIRM,
            Self::Day(Scope::Instrument) => DAY_OF_INSTRUMENT,
            Self::Day(Scope::Firm) => DAY_OF_FIRM,
            Self::Migration(_) | Self::Reversion(_) => 0,
        }
    }
}
