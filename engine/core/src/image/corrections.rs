//! The order of the parts that exist only while a correction is active.
//!
//! The parts of `corrections_0_3` end the section `Sessions`. Those of `corrections_0_4` and then those of
//! `corrections_0_5` end the section `Waiting`.

use super::Loaded;
use super::definition::firm::walk_firm_defaults;
use super::definition::reserved::{read_reserved, write_reserved};
use super::walk::{Reader, Walk, Writer};
use crate::state::machine::StateMachine;

impl StateMachine {
    pub(crate) fn write_corrections(&self, writer: &mut Writer<'_>) {
        self.write_clock_change(writer);
        write_reserved(writer, &self.reserved.names);
        write_reserved(writer, &self.reserved.codes);
        self.write_query_states(writer);
    }

    pub(crate) fn read_corrections(&mut self, reader: &mut Reader<'_>) -> Loaded {
        self.read_clock_change(reader);
        read_reserved(reader, &mut self.reserved.names)?;
        read_reserved(reader, &mut self.reserved.codes)?;
        self.read_query_states(reader);
        reader.check()
    }

    pub(crate) fn write_corrections_0_4(&self, writer: &mut Writer<'_>) {
        self.write_assets_max(writer);
        self.write_bands(writer);
        writer.u64(&mut { self.auctions_from.0 });
        walk_firm_defaults(writer, &mut self.firm_defaults());
        self.write_client_order_ids(writer);
        self.write_pending_cancels(writer);
        self.write_timeline_term(writer);
        self.write_suspension(writer);
    }

    pub(crate) fn read_corrections_0_4(&mut self, reader: &mut Reader<'_>) -> Loaded {
        self.read_assets_max(reader)?;
        self.read_bands(reader);
        reader.u64(&mut self.auctions_from.0);
        walk_firm_defaults(reader, &mut self.sessions.firm_defaults);
        self.read_client_order_ids(reader)?;
        self.read_pending_cancels(reader)?;
        self.read_timeline_term(reader)?;
        self.read_suspension(reader)
    }

    pub(crate) fn write_corrections_0_5(&self, writer: &mut Writer<'_>) {
        self.write_halted_auctions(writer);
    }

    pub(crate) fn read_corrections_0_5(&mut self, reader: &mut Reader<'_>) -> Loaded {
        self.read_halted_auctions(reader);
        reader.check()
    }
}
