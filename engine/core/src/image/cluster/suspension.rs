//! The suspension of trading after possible data loss. Only with the feature `corrections_0_4`.

use crate::image::Loaded;
use crate::image::walk::{Reader, Walk, Writer};
use crate::state::cluster::suspension::Suspension;
use crate::state::machine::StateMachine;
use crate::state::risk::EntryState;
use lockstep_record::InstrumentId;

impl StateMachine {
    pub(crate) fn write_suspension(&self, writer: &mut Writer<'_>) {
        writer.flag(&mut self.suspension.is_some());
        // `write_funds` writes the cause.
        if let Some(Suspension { are_halts_done, halted, is_for_ledger: _ }) = &self.suspension {
            writer.flag(&mut are_halts_done.clone());
            writer.put(halted.len() as u32);
            for (id, marker) in halted {
                writer.put(id.0);
                writer.put(*marker);
            }
        }
    }

    pub(crate) fn read_suspension(&mut self, reader: &mut Reader<'_>) -> Loaded {
        let mut is_suspended = false;
        reader.flag(&mut is_suspended);
        if !is_suspended {
            return reader.check();
        }
        if self.risk.entry == EntryState::Enabled {
            return Err(reader.invalid("a suspended venue takes orders"));
        }
        let suspension = self.suspension.insert(Suspension::default());
        reader.flag(&mut suspension.are_halts_done);
        for _ in 0..reader.get()? {
            let id = InstrumentId(reader.get()?);
            if suspension.halted.last_key_value().is_some_and(|(last, _)| *last >= id) {
                return Err(reader.invalid("the instruments of a suspension are out of order"));
            }
            suspension.halted.insert(id, reader.get()?);
        }
        reader.check()
    }
}
