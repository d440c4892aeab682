//! The firms' positions. Loading calculates their open quantities from the live orders.

use crate::image::Loaded;
use crate::image::walk::{Reader, Walk, Writer};
use crate::state::machine::StateMachine;
use crate::state::risk::position::{FREE_POSITION, Position};
use crate::table::NONE;
use lockstep_record::{FirmId, Locate};

/// Largest carried position that an image may contain. Trading cannot reach it, and it is far from
/// overflowing.
const CARRIED_MAX: i128 = 1 << 100;

impl StateMachine {
    pub(crate) fn write_positions(&self, writer: &mut Writer<'_>) {
        let positions = &self.risk.positions;
        writer.put(positions.live());
        for mut position in positions.sorted() {
            walk_firm_position(writer, &mut position);
        }
        writer.put(positions.purge_from.unwrap_or(NONE));
    }

    pub(crate) fn read_positions(&mut self, reader: &mut Reader<'_>) -> Loaded {
        let mut last = (0, 0);
        let mut needs_purge = false;
        for _ in 0..reader.get()? {
            let mut read = FREE_POSITION;
            walk_firm_position(reader, &mut read);
            reader.check()?;
            let pair = (read.firm, read.instrument);
            let firm = FirmId(read.firm);
            let instrument = Locate(read.instrument);
            let known = self.firms.is_defined(firm) && (1..self.instruments.id_end()).contains(&instrument.0);
            needs_purge |= !self.instruments.is_defined(instrument);
            let sane = (-CARRIED_MAX..=CARRIED_MAX).contains(&read.carried);
            if pair <= last || !known || !sane {
                return Err(reader.invalid("a position is out of order or out of range"));
            }
            last = pair;
            match self.risk.positions.claim(firm, instrument) {
                Some(position) => *position = read,
                None => return Err(reader.invalid("positions exceed positions_max")),
            }
        }
        let positions = &mut self.risk.positions;
        positions.purge_from = Some(reader.get()?).filter(|from| *from != NONE);
        match positions.purge_from {
            Some(from) if from as usize >= positions.slots() => {
                return Err(reader.invalid("the purge of positions is beyond their table"));
            }
            None if needs_purge => {
                return Err(reader.invalid("a position has an undefined instrument"));
            }
            _ => {}
        }
        Ok(())
    }

    pub(crate) fn orders_have_positions(&self) -> bool {
        self.sessions.defined().all(|id| {
            let mut slot = self.sessions.get(id).first_order;
            let mut all = true;
            while slot != NONE {
                let order = self.order_risk(slot);
                let position = self.risk.positions.find(order.firm, order.instrument);
                all &= position.is_some();
                slot = self.details[slot as usize].next;
            }
            all
        })
    }
}

fn walk_firm_position(walk: &mut impl Walk, position: &mut Position) {
    let Position {
        carried,
        bought,
        sold,
        open_buy: _, // calculated from the live orders
        open_sell: _,
        day: _, // positions are written as of today
        firm,
        instrument,
    } = position;
    walk.u32(firm);
    walk.u32(instrument);
    walk.i128(carried);
    walk.u64(bought);
    walk.u64(sold);
}
