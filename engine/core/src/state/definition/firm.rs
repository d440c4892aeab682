//! Firms: a table of their codes by id, and an index of their ids by code.

use crate::state::definition::name_index::NameIndex;
use crate::state::definition::used_ids::UsedIds;
use crate::table::{Progress, grow_table};
use alloc::vec::Vec;
use lockstep_record::FirmId;
use lockstep_record::command::ArchivedSetFirmDefaults;
use lockstep_record::ouch::self_trade;

/// Codes of the firms, by id. A code of spaces means that the firm is not defined.
#[derive(Debug)]
pub(crate) struct Firms {
    codes: Vec<[u8; 4]>,
    index: NameIndex,
    pub ids: UsedIds,
}

pub(crate) const BLANK_FIRM: [u8; 4] = [b' '; 4];

impl Firms {
    pub fn new() -> Self {
        Self { codes: Vec::new(), index: NameIndex::default(), ids: UsedIds::default() }
    }

    pub fn grow(&mut self, firms_max: u32, progress: Progress<'_>) {
        self.index.grow(firms_max, progress);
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

    /// The firm with exactly this code.
    #[inline]
    pub fn find(&self, code: [u8; 4]) -> Option<FirmId> {
        self.index.find(name_of(code)).map(FirmId)
    }

    /// The lowest id with this code in any mix of upper and lower case.
    pub fn find_alike(&self, code: [u8; 4]) -> Option<FirmId> {
        self.index.find_alike(name_of(code)).min().map(FirmId)
    }

    /// Defines or renames a firm.
    pub fn set_code(&mut self, id: FirmId, code: [u8; 4]) {
        let before = core::mem::replace(&mut self.codes[id.0 as usize], code);
        if before == BLANK_FIRM {
            self.ids.add(id.0, |id| self.codes.get(id as usize).is_some_and(|code| *code != BLANK_FIRM));
        } else {
            self.index.remove(name_of(before));
        }
        assert_eq!(self.find(code), None, "a code is unique");
        self.index.insert(name_of(code), id.0);
    }

    /// Whether the index and the used ids agree with the codes.
    pub fn is_indexed(&self) -> bool {
        let mut ids = UsedIds::default();
        for (id, code) in self.defined() {
            if self.find(code) != Some(id) {
                return false;
            }
            ids.add(id.0, |id| self.is_defined(FirmId(id)));
        }
        ids == self.ids && self.index.count() == ids.count as usize
    }

    /// Defined firms by ascending id.
    pub fn defined(&self) -> impl Iterator<Item = (FirmId, [u8; 4])> + '_ {
        #[cfg(test)]
        lockstep_test_support::count_scan();
        let codes = self.codes.iter().zip(0..);
        codes.filter(|(code, _)| **code != BLANK_FIRM).map(|(code, id)| (FirmId(id), *code))
    }
}

#[inline]
fn name_of(code: [u8; 4]) -> [u8; 8] {
    let mut name = [b' '; 8];
    name[..4].copy_from_slice(&code);
    name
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
