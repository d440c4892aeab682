//! Tracks the scale and the symbol of each instrument.

use lockstep_core::StateMachine;
use lockstep_record::command::DefineInstrument;
use lockstep_record::{InstrumentId, Record, ReferenceData, Scale};
use std::collections::HashMap;

/// The scales of the instruments, by id and by symbol.
#[derive(Debug, Default)]
pub struct Scales {
    by_id: HashMap<InstrumentId, ([u8; 8], Scale)>,
    /// Of the last instrument that had the symbol.
    by_symbol: HashMap<[u8; 8], Scale>,
    has_other_than_default: bool,
}

impl Scales {
    pub(crate) fn begin(&mut self, machine: &StateMachine) {
        for instrument in machine.instruments() {
            self.insert(instrument.instrument, instrument.symbol, instrument.scale);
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
        self.by_id.insert(id, (symbol, scale));
        self.by_symbol.insert(symbol, scale);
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
        self.by_symbol.get(&symbol).copied()
    }

    /// The default scale, unless an instrument has had another.
    pub fn common(&self) -> Option<Scale> {
        (!self.has_other_than_default).then_some(Scale::DEFAULT)
    }
}
