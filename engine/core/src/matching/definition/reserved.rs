//! Keeps a symbol, a name or a firm's code from getting a new meaning while a client may hold the old one (decision
//! 0131).
//!
//! **Invariant:** a name becomes reserved only if it was taken before. So a commit of definitions, whose checks ignore
//! what its earlier records release, never passes a record that is then refused here.

use crate::state::definition::firm::BLANK_FIRM;
use crate::state::machine::StateMachine;
use lockstep_record::event::Refusal;
use lockstep_record::{FirmId, InstrumentId, InstrumentName, Locate};

impl StateMachine {
    pub(crate) fn check_reserved_names(
        &self,
        id: InstrumentId,
        symbol: [u8; 8],
        name: InstrumentName,
    ) -> Result<(), Refusal> {
        let is_reserved = |key| self.reserved.names.get(&key).is_some_and(|holder| *holder != id.0);
        if keys(symbol, name).any(is_reserved) { Err(Refusal::NameReserved) } else { Ok(()) }
    }

    /// Reserves what an instrument gives up by getting this symbol and name. Between days no client is logged in.
    pub(crate) fn reserve_names(&mut self, id: Locate, symbol: [u8; 8], name: InstrumentName) {
        if self.features.reserves_former_names() && self.day.open && self.instruments.is_defined(id) {
            let before = keys(self.instruments.get(id).symbol, self.directory.get(id).data.name);
            let released = before.filter(|key| keys(symbol, name).all(|kept| kept != *key));
            let holder = self.instruments.id(id).0;
            self.reserved.names.extend(released.map(|key| (key, holder)));
        }
    }

    pub(crate) fn check_reserved_code(&self, firm: FirmId, code: [u8; 4]) -> Result<(), Refusal> {
        let is_reserved = self.reserved.codes.get(&code).is_some_and(|holder| *holder != firm.0);
        if is_reserved { Err(Refusal::CodeReserved) } else { Ok(()) }
    }

    /// Reserves the code that a firm gives up by getting this one.
    pub(crate) fn reserve_code(&mut self, firm: FirmId, code: [u8; 4]) {
        let before = self.firms.code(firm);
        if self.features.reserves_former_names() && before != BLANK_FIRM && before != code {
            self.reserved.codes.insert(before, firm.0);
        }
    }
}

/// An instrument's keys among the reserved names. A client may write either the symbol or the name, so they share one
/// table.
fn keys(symbol: [u8; 8], name: InstrumentName) -> impl Iterator<Item = [u8; 32]> {
    let mut padded = [b' '; 32];
    padded[..8].copy_from_slice(&symbol);
    [Some(padded), (name != InstrumentName::NONE).then(|| name.padded())].into_iter().flatten()
}
