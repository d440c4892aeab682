//! Tracks the scale and the symbol of each instrument.

use lockstep_core::StateMachine;
use lockstep_record::command::DefineInstrument;
use lockstep_record::{InstrumentId, Locate, Record, ReferenceData, Scale};
use std::collections::HashMap;

/// The scales of the instruments, by id and by symbol. A deleted instrument is dropped when its locate is reused, so
/// there are at most `instruments_max`.
#[derive(Debug, Default)]
pub struct Scales {
    by_id: HashMap<InstrumentId, ([u8; 8], Scale)>,
    /// The last instrument that had the symbol.
    by_symbol: HashMap<[u8; 8], InstrumentId>,
    by_locate: HashMap<u32, InstrumentId>,
    has_other_than_default: bool,
}

impl Scales {
    pub(crate) fn begin(&mut self, machine: &StateMachine) {
        for instrument in machine.instruments() {
            self.listed(instrument.instrument, instrument.locate);
            self.insert(instrument.instrument, instrument.symbol, instrument.scale);
        }
    }

    pub(crate) fn listed(&mut self, id: InstrumentId, locate: Locate) {
        if let Some(deleted) = self.by_locate.insert(locate.0, id) {
            self.remove(deleted);
        }
    }

    fn remove(&mut self, id: InstrumentId) {
        if let Some((symbol, _)) = self.by_id.remove(&id)
            && self.by_symbol.get(&symbol) == Some(&id)
        {
            self.by_symbol.remove(&symbol);
        }
    }

    pub(crate) fn defined(&mut self, record: &Record<'_>) {
        if let Some(body) = record.body::<DefineInstrument>() {
            let data = ReferenceData::read(record.parts()).unwrap_or_default();
            let id = InstrumentId(body.instrument.to_native());
            self.insert(id, body.symbol, data.scale);
        }
    }

    fn insert(&mut self, id: InstrumentId, symbol: [u8; 8], scale: Scale) {
        self.remove(id);
        self.by_id.insert(id, (symbol, scale));
        self.by_symbol.insert(symbol, id);
        self.has_other_than_default |= scale != Scale::DEFAULT;
    }

    pub fn of(&self, id: InstrumentId) -> Option<Scale> {
        self.by_id.get(&id).map(|(_, scale)| *scale)
    }

    /// An instrument's symbol, padded right with spaces.
    pub fn symbol(&self, id: InstrumentId) -> Option<[u8; 8]> {
        self.by_id.get(&id).map(|(symbol, _)| *symbol)
    }

    /// `symbol` is padded right with spaces.
    pub fn of_symbol(&self, symbol: [u8; 8]) -> Option<Scale> {
        self.of(*self.by_symbol.get(&symbol)?)
    }

    /// The default scale, unless an instrument has had another.
    pub fn common(&self) -> Option<Scale> {
        (!self.has_other_than_default).then_some(Scale::DEFAULT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A venue that lists contracts every day once kept an entry for each of them for ever.
    #[test]
    fn an_instrument_is_dropped_when_its_locate_is_reused() {
        let mut scales = Scales::default();
        let symbol = |id: u32| u64::from(id).to_le_bytes();
        for id in 1..=100 {
            scales.listed(InstrumentId(id), Locate(1 + id % 2));
            scales.insert(InstrumentId(id), symbol(id), Scale::DEFAULT);
        }
        assert_eq!((scales.by_id.len(), scales.by_symbol.len()), (2, 2));
        assert_eq!(scales.of_symbol(symbol(99)), Some(Scale::DEFAULT));
        assert_eq!(scales.of(InstrumentId(98)), None);
    }
}
