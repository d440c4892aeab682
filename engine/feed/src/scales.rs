//! Tracks the scale of each instrument.

use lockstep_core::StateMachine;
use lockstep_record::command::DefineInstrument;
use lockstep_record::{InstrumentId, Record, ReferenceData, Scale};
use std::collections::HashMap;

/// The scales of the instruments, by id and by symbol.
#[derive(Debug, Default)]
pub struct Scales {
    by_id: HashMap<InstrumentId, Scale>,
    /// Of the last instrument that had the symbol.
    by_symbol: HashMap<[u8; 8], Scale>,
    has_other_than_default: bool,
}

impl Scales {
    pub(crate) fn begin(&mut self, machine: &StateMachine) {
        let mut instruments: Vec<_> = machine.instruments().collect();
        instruments.sort_by_key(|instrument| !instrument.retired);
        for instrument in instruments {
            let id = instrument.instrument;
            let data = machine.reference_data(id).unwrap_or_default();
            self.insert(id, instrument.symbol, data.scale);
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
        self.by_id.insert(id, scale);
        self.by_symbol.insert(symbol, scale);
        self.has_other_than_default |= scale != Scale::DEFAULT;
    }

    pub fn of(&self, id: InstrumentId) -> Option<Scale> {
        self.by_id.get(&id).copied()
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

/// Temporary, until the state stores reference data.
pub trait DefaultData {
    fn reference_data(&self, _: InstrumentId) -> Option<ReferenceData> {
        Some(ReferenceData::DEFAULT)
    }
}
impl DefaultData for StateMachine {}
