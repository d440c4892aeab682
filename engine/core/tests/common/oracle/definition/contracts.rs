//! The ids and locates of instruments, and the expiry and settlement of contracts.

use crate::oracle::*;

impl Oracle {
    /// The ids of the instruments, in ascending order of locate.
    pub fn instrument_ids(&self) -> Vec<u32> {
        let mut ids: Vec<u32> = self.instruments.keys().copied().collect();
        ids.sort_by_key(|id| self.instruments[id].locate);
        ids
    }

    /// The id of the instrument that has this locate.
    pub fn id_at(&self, locate: u32) -> Option<u32> {
        let mut all = self.instruments.iter();
        all.find(|(_, it)| it.locate == locate).map(|(id, _)| *id)
    }

    /// The highest id of a deleted instrument.
    pub fn deleted_max(&self) -> u32 {
        self.deleted.last().copied().unwrap_or(0)
    }

    /// The locate, the expiry time and the settlement price.
    pub fn contract(&self, id: u32) -> (u32, Option<u64>, Option<i64>) {
        let it = &self.instruments[&id];
        (it.locate, it.expires_at, it.settlement)
    }

    /// Returns whether the instrument is retired or past its expiry time.
    pub fn has_ended(&self, id: u32) -> bool {
        let ended = |it: &Instrument| it.retired || it.expires_at.is_some_and(|at| at <= self.now);
        self.instruments.get(&id).is_some_and(ended)
    }

    /// The locate that a definition of this id gets. `None` if it is refused.
    pub(super) fn locate_for(&self, id: u32) -> Option<u32> {
        if let Some(instrument) = self.instruments.get(&id) {
            return Some(instrument.locate);
        }
        let locates = 1..=self.bounds[1];
        let mut choices = [id].into_iter().chain(locates.clone());
        let free = choices.find(|it| locates.contains(it) && self.id_at(*it).is_none());
        free.filter(|_| id > self.deleted_max())
    }

    /// The expiry time in a definition. The outer `None` refuses the definition.
    pub(super) fn expiry_of(&self, parts: &[(u16, Policy, Vec<u8>)]) -> Option<Option<u64>> {
        let Some((_, _, value)) = parts.iter().find(|part| part.0 == 350) else {
            return Some(None);
        };
        let at = u64::from_le_bytes(value.as_slice().try_into().ok()?);
        (at > self.now && self.protection.risk.positions_max != 0).then_some(Some(at))
    }

    pub(crate) fn expire_contract(&mut self, id: u32) {
        self.end_instrument(id);
        let instrument = InstrumentId(id);
        self.output.push(Output::Control(Control::InstrumentExpired { instrument }));
    }

    pub(super) fn expire_overdue_contracts(&mut self) {
        for id in self.instrument_ids() {
            if self.has_ended(id) && !self.instruments[&id].retired {
                self.expire_contract(id);
            }
        }
    }

    pub(crate) fn settle_instrument(&mut self, body: &SettleInstrument) {
        if self.has_ended(body.instrument) && body.price != i64::MIN {
            let instrument = self.instruments.get_mut(&body.instrument).unwrap();
            if instrument.may_settle_at(body.price) && instrument.settlement.replace(body.price) != Some(body.price) {
                self.report_settlement(body.instrument);
            }
        }
    }

    pub(crate) fn report_settlement(&mut self, id: u32) {
        if let Some(price) = self.instruments[&id].settlement {
            self.output.push(Output::Control(Control::InstrumentSettled {
                instrument: InstrumentId(id),
                price: Price(price),
            }));
        }
    }

    pub(crate) fn delete_retired(&mut self) {
        for id in self.instrument_ids() {
            let it = &self.instruments[&id];
            let is_settled = it.expires_at.is_none() || it.settlement.is_some();
            let has_orders = self.orders.iter().any(|order| order.terms.instrument == id);
            if it.retired && is_settled && !has_orders {
                self.instruments.remove(&id);
                self.ledger.define(id, None);
                self.deleted.insert(id);
            }
        }
    }
}
