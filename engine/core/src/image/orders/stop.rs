//! The orders that are held outside the book, which are stops and pegged orders, and the queues of triggered stops.

use super::order::References;
use crate::book::pool::{LANES, side_of};
use crate::image::Loaded;
use crate::image::walk::{Reader, Walk, Writer};
use crate::state::machine::StateMachine;
use crate::state::market::book_kind::BookKind;
use crate::state::orders::order::Detail;
use crate::state::orders::stop::{Trigger, Waiting};
use crate::state::sessions::session::owner_session;
use crate::table::NONE;
use lockstep_record::Locate;

impl StateMachine {
    /// Writes the held orders by session and order reference.
    pub(crate) fn write_waiting(&self, writer: &mut Writer<'_>) {
        writer.put(self.stops.count() + self.pegs.live());
        for id in self.sessions.defined() {
            let mut slot = self.sessions.get(id).first_order;
            while slot != NONE {
                let order = self.pool.order(slot);
                let detail = &self.details[slot as usize];
                if order.is_held() {
                    writer.put(order.book());
                    writer.put(order.lane() as u32);
                    self.write_order(slot, writer);
                    if self.stops.holds(detail.extension) {
                        let waiting = self.stops.get(detail.extension);
                        let mut trigger = self.stops.trigger(detail.extension);
                        walk_waiting(writer, &mut waiting.clone(), &mut trigger);
                    }
                }
                slot = detail.next;
            }
        }
    }

    pub(crate) fn read_waiting(&mut self, reader: &mut Reader<'_>, references: &mut References) -> Loaded {
        let mut last = None;
        for _ in 0..reader.get()? {
            let id = Locate(reader.get()?);
            let lane = reader.get()? as usize;
            let known = self.instruments.in_bounds(id) && self.instruments.get(id).is_defined();
            if !known || lane >= LANES {
                return Err(reader.invalid("a held order has an invalid instrument or side"));
            }
            let slot = self.read_order((id, BookKind::Continuous), lane, None, reader)?;
            let Detail { reference, extension, .. } = self.details[slot as usize];
            let target = Some((owner_session(self.pool.order(slot).owner), reference));
            if target <= last {
                return Err(reader.invalid("held orders are not sorted by session and reference"));
            }
            last = target;
            references.push((reference, slot));
            if extension != NONE && self.pegs.holds(extension) {
                continue;
            }
            let side = side_of(lane);
            let mut waiting = Waiting { slot, reference, price: 0, side };
            let mut trigger = Trigger::fixed(side, 0);
            walk_waiting(reader, &mut waiting, &mut trigger);
            reader.check()?;
            if extension == NONE || !trigger.is_legal() {
                return Err(reader.invalid("a stop order has an invalid trigger"));
            }
            self.stops.add(extension, id.0, trigger, waiting);
        }
        Ok(())
    }

    /// Writes the keys of the triggered stops, by instrument and in activation order.
    pub(crate) fn write_triggered(&self, writer: &mut Writer<'_>) {
        let triggered = || {
            let of = |id: Locate| self.stops.triggered(id.0);
            self.instruments.defined().flat_map(of)
        };
        writer.put(triggered().count() as u32);
        for index in triggered() {
            let order = self.pool.order(self.stops.get(index).slot);
            writer.put(order.owner);
            writer.put(order.number);
        }
    }

    pub(crate) fn read_triggered(&mut self, reader: &mut Reader<'_>) -> Loaded {
        let mut last = 0;
        for _ in 0..reader.get()? {
            let slot = self.pool.find(reader.get()?, reader.get()?);
            let held = slot != NONE && self.pool.order(slot).is_held();
            let index = if held { self.details[slot as usize].extension } else { NONE };
            if index == NONE || !self.stops.holds(index) || self.stops.is_triggered(index) {
                return Err(reader.invalid("a triggered order is not a held stop, or is listed twice"));
            }
            let instrument = self.pool.order(slot).book();
            if instrument < last {
                return Err(reader.invalid("triggered orders are not sorted by instrument"));
            }
            last = instrument;
            self.stops.mark_triggered(index, instrument);
        }
        Ok(())
    }
}

fn walk_waiting(walk: &mut impl Walk, waiting: &mut Waiting, trigger: &mut Trigger) {
    let Waiting {
        slot: _,
        reference: _, // written with the order
        price,
        side: _, // taken from the order
    } = waiting;
    let Trigger { extreme, offset, fixed } = trigger;
    walk.i64(price);
    walk.u32(extreme);
    walk.u32(offset);
    walk.u32(fixed);
}
