//! Firms: a table of their codes by id.

use crate::state::ouch::self_trade;
use crate::table::grow_table;
use alloc::vec::Vec;
use lockstep_record::FirmId;
use lockstep_record::command::ArchivedSetFirmDefaults;

/// Codes of the firms, by id. A code of spaces means that the firm is not defined.
#[derive(Debug)]
pub(crate) struct Firms {
    codes: Vec<[u8; 4]>,
}

pub(crate) const BLANK_FIRM: [u8; 4] = [b' '; 4];

impl Firms {
    pub fn new() -> Self {
        Self { codes: Vec::new() }
    }

    pub fn grow(&mut self, firms_max: u32) {
        grow_table(&mut self.codes, firms_max as usize + 1, BLANK_FIRM);
    }

    pub fn in_bounds(&self, id: FirmId) -> bool {
        id.0 != 0 && (id.0 as usize) < self.codes.len()
    }

    pub fn is_defined(&self, id: FirmId) -> bool {
        self.in_bounds(id) && self.code(id) != BLANK_FIRM
    }

    pub fn code(&self, id: FirmId) -> [u8; 4] {
        self.codes[id.0 as usize]
    }

    pub fn code_mut(&mut self, id: FirmId) -> &mut [u8; 4] {
        &mut self.codes[id.0 as usize]
    }

    /// Defined firms by ascending id.
    pub fn defined(&self) -> impl Iterator<Item = (FirmId, [u8; 4])> + '_ {
        let codes = self.codes.iter().zip(0..);
        codes.filter(|(code, _)| **code != BLANK_FIRM).map(|(code, id)| (FirmId(id), *code))
    }
}

/// What applies to firms and sessions without a setting of their own. It requires the feature `corrections_0_4`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FirmDefaults {
    /// The limit of a firm's open orders; 0 = none.
    pub open_orders_max: u32,
    /// The self-trade prevention mode: `N`, `O`, `B` or `D`. Unless it is 0, the orders of one firm are one party.
    pub self_trade_mode: u8,
}

impl FirmDefaults {
    /// `None` if a value is not valid.
    pub(crate) fn of(body: &ArchivedSetFirmDefaults) -> Option<Self> {
        let defaults =
            Self { open_orders_max: body.open_orders_max.to_native(), self_trade_mode: body.self_trade_mode };
        defaults.is_legal().then_some(defaults)
    }

    pub(crate) fn is_legal(&self) -> bool {
        use self_trade::{CANCEL_BOTH, CANCEL_NEWEST, CANCEL_OLDEST, DECREMENT};
        matches!(self.self_trade_mode, 0 | CANCEL_NEWEST | CANCEL_OLDEST | CANCEL_BOTH | DECREMENT)
    }
}
