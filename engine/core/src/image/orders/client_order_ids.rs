//! The long client order ids of live orders. Only with the feature `corrections_0_4`.

use crate::image::Loaded;
use crate::image::walk::{Reader, Walk, Writer};
use crate::state::machine::StateMachine;
use crate::state::sessions::session::owner_session;
use crate::table::NONE;
use lockstep_record::ClientOrderId;

impl StateMachine {
    /// Writes the length, the bytes and the order's key of each id, by session and order reference. The length 0 ends
    /// the list.
    pub(crate) fn write_client_order_ids(&self, writer: &mut Writer<'_>) {
        if !self.client_order_ids.is_used() {
            return writer.u8(&mut 0);
        }
        for session in self.sessions.defined() {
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

    pub(crate) fn read_client_order_ids(&mut self, reader: &mut Reader<'_>) -> Loaded {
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
            let id = match ClientOrderId::new(bytes) {
                Some(id) if slot != NONE => id,
                _ => return Err(reader.invalid("a client order id is too long, or has no order")),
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
}
