//! The state that exists only while the feature `corrections_0_3` is active. It follows the sessions.

use super::load::Loaded;
use super::walk::{Reader, Walk, Writer};
use crate::state::day::ClockChange;
use crate::state::machine::StateMachine;
use alloc::collections::BTreeMap;
use lockstep_record::SessionId;

impl StateMachine {
    pub(super) fn write_corrections(&self, writer: &mut Writer<'_>) {
        writer.bytes(&mut self.day.times.clock_change.to_bytes());
        write_reserved(writer, &self.reserved.names);
        write_reserved(writer, &self.reserved.codes);
        for id in self.sessions.defined() {
            writer.u64(&mut self.sessions.balances_paid_at[id.0 as usize].0.clone());
            writer.flag(&mut self.sessions.wants_terms[id.0 as usize].clone());
        }
    }

    pub(super) fn read_corrections(&mut self, reader: &mut Reader<'_>) -> Loaded {
        let mut change = ClockChange::NONE.to_bytes();
        reader.bytes(&mut change);
        self.day.times.clock_change = ClockChange::from_bytes(change);
        read_reserved(reader, &mut self.reserved.names)?;
        read_reserved(reader, &mut self.reserved.codes)?;
        for id in (1..self.sessions.id_end()).map(SessionId) {
            if self.sessions.get(id).defined {
                reader.u64(&mut self.sessions.balances_paid_at[id.0 as usize].0);
                reader.flag(&mut self.sessions.wants_terms[id.0 as usize]);
            }
        }
        reader.check()
    }
}

fn write_reserved<const N: usize>(writer: &mut Writer<'_>, reserved: &BTreeMap<[u8; N], u32>) {
    writer.put(reserved.len() as u32);
    for (name, holder) in reserved {
        writer.bytes(&mut name.clone());
        writer.put(*holder);
    }
}

fn read_reserved<const N: usize>(reader: &mut Reader<'_>, reserved: &mut BTreeMap<[u8; N], u32>) -> Loaded {
    for _ in 0..reader.get()? {
        let mut name = [0; N];
        reader.bytes(&mut name);
        if reserved.last_key_value().is_some_and(|(last, _)| *last >= name) {
            return Err(reader.invalid("a reserved name is out of order"));
        }
        reserved.insert(name, reader.get()?);
    }
    Ok(())
}
