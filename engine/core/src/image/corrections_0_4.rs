//! The state that exists only while the feature `corrections_0_4` is active. It follows the waiting orders.

use super::load::Loaded;
use super::walk::{Reader, Walk, Writer};
use crate::state::band::{BandState, ReferenceParameters};
use crate::state::firm::FirmDefaults;
use crate::state::machine::StateMachine;
use crate::state::risk::{EntryState, RiskBounds};
use crate::state::session::owner_session;
use crate::state::suspension::Suspension;
use crate::table::NONE;
use lockstep_record::{ClientOrderId, InstrumentId, Locate};

impl StateMachine {
    pub(super) fn write_corrections_0_4(&self, writer: &mut Writer<'_>) {
        writer.put(self.risk.bounds.assets_max);
        for id in self.instruments.defined() {
            walk_band(writer, &mut self.instruments.phase(id).band.clone());
            writer.i32(&mut self.instruments.phase(id).close_before_date.0.clone());
        }
        walk_firm_defaults(writer, &mut self.firm_defaults());
        self.write_client_order_ids(writer);
        writer.flag(&mut self.suspension.is_some());
        if let Some(Suspension { are_halts_done, halted }) = &self.suspension {
            writer.flag(&mut are_halts_done.clone());
            writer.put(halted.len() as u32);
            for (id, marker) in halted {
                writer.put(id.0);
                writer.put(*marker);
            }
        }
    }

    pub(super) fn read_corrections_0_4(&mut self, reader: &mut Reader<'_>) -> Loaded {
        self.read_assets_max(reader)?;
        for id in (1..self.instruments.id_end()).map(Locate) {
            if self.instruments.is_defined(id) {
                walk_band(reader, &mut self.instruments.phase_mut(id).band);
                reader.i32(&mut self.instruments.phase_mut(id).close_before_date.0);
                self.arm(id);
            }
        }
        walk_firm_defaults(reader, &mut self.sessions.firm_defaults);
        self.read_client_order_ids(reader)?;
        self.read_suspension(reader)
    }

    fn read_assets_max(&mut self, reader: &mut Reader<'_>) -> Loaded {
        let bounds = RiskBounds { assets_max: reader.get()?, ..self.risk.bounds };
        if !bounds.may_follow(&self.risk.bounds) {
            return Err(reader.invalid("assets_max is out of range"));
        }
        self.capacity.check(&self.bounds, &bounds)?;
        self.risk.grow_assets(bounds.assets_max, &mut || ());
        Ok(())
    }

    /// Writes the length, the bytes and the order's key of each id, by session and order reference. The length 0 ends
    /// the list.
    fn write_client_order_ids(&self, writer: &mut Writer<'_>) {
        for session in self.sessions.defined().filter(|_| self.client_order_ids.is_used()) {
            let mut slot = self.sessions.get(session).first_order;
            while slot != NONE {
                let id = self.client_order_id_of(slot);
                if !id.is_none() {
                    let mut bytes = [0; ClientOrderId::LENGTH_MAX];
                    let bytes = &mut bytes[..id.as_bytes().len()];
                    bytes.copy_from_slice(id.as_bytes());
                    writer.u8(&mut (bytes.len() as u8));
                    writer.bytes(bytes);
                    let order = self.pool.order(slot);
                    writer.put(order.owner);
                    writer.put(order.number);
                }
                slot = self.details[slot as usize].next;
            }
        }
        writer.u8(&mut 0);
    }

    fn read_client_order_ids(&mut self, reader: &mut Reader<'_>) -> Loaded {
        let mut last = None;
        loop {
            let mut length = 0;
            reader.u8(&mut length);
            if length == 0 {
                return reader.check();
            }
            let mut bytes = [0; u8::MAX as usize];
            let bytes = &mut bytes[..usize::from(length)];
            reader.bytes(bytes);
            let owner = reader.get()?;
            let slot = self.pool.find(owner, reader.get()?);
            let Some(id) = ClientOrderId::new(bytes).filter(|_| slot != NONE) else {
                return Err(reader.invalid("a client order id is too long, or has no order"));
            };
            let reference = self.details[slot as usize].reference;
            let place = Some((owner_session(owner), reference));
            if place <= last {
                return Err(reader.invalid("client order ids are not sorted by session and reference"));
            }
            last = place;
            self.client_order_ids.set(slot, reference, id);
        }
    }

    fn read_suspension(&mut self, reader: &mut Reader<'_>) -> Loaded {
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

fn walk_band(walk: &mut impl Walk, band: &mut BandState) {
    let BandState { parameters, anchor, anchored_at, follows_at, auction_from, has_stopped } = band;
    let ReferenceParameters { first_price, notional_min, drift_max } = parameters;
    walk.i32(&mut first_price.0);
    walk.u64(notional_min);
    walk.u32(drift_max);
    walk.i32(&mut anchor.0);
    walk.u64(&mut anchored_at.0);
    walk.u64(&mut follows_at.0);
    walk.u64(&mut auction_from.0);
    has_stopped.iter_mut().for_each(|flag| walk.flag(flag));
    if !band.parameters.is_legal() {
        walk.refuse("a drift limit is above 100 %");
    }
}

fn walk_firm_defaults(walk: &mut impl Walk, defaults: &mut FirmDefaults) {
    let FirmDefaults { open_orders_max, self_trade_mode } = defaults;
    walk.u32(open_orders_max);
    walk.u8(self_trade_mode);
    if !defaults.is_legal() {
        walk.refuse("the venue's self-trade prevention mode is unknown");
    }
}
