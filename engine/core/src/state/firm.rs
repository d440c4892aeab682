//! Firms: a table of their codes by id.

use crate::table::grow_table;
use alloc::vec::Vec;
use lockstep_record::FirmId;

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
