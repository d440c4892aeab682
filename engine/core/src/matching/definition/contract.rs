//! Contracts: instruments that expire and are then settled (decision 0081).
//!
//! A contract is retired at its expiry time. It keeps its locate and its positions until an operator has recorded a
//! settlement price.

use crate::matching::definition::staging::Pending;
use crate::matching::reports::outbox::Outbox;
use crate::state::machine::StateMachine;
use lockstep_record::command::ArchivedSettleInstrument;
use lockstep_record::event::{Control, EventSink, Refusal};
use lockstep_record::{Locate, PartTag, Price, Record, Timestamp};

impl StateMachine {
    /// Returns the expiry time in an instrument's definition.
    pub(crate) fn check_expires_at(
        &self,
        record: &Record<'_>,
        pending: &Pending,
    ) -> Result<Option<Timestamp>, Refusal> {
        let Some(part) = record.parts().find(PartTag::EXPIRES_AT) else {
            return Ok(None);
        };
        let expires_at = Timestamp(part.u64().ok_or(Refusal::Value)?);
        if expires_at <= self.applied.timestamp {
            return Err(Refusal::ExpiryPassed);
        }
        if pending.risk_bounds.positions_max == 0 {
            // A contract could not be settled without positions.
            return Err(Refusal::PositionCapacity);
        }
        Ok(Some(expires_at))
    }

    /// Returns whether an instrument is retired or past its expiry time. Between days no timer fires, so a contract can
    /// be past its time without being retired yet.
    pub(crate) fn has_ended(&self, locate: Locate) -> bool {
        let is_due = |expires_at| expires_at <= self.applied.timestamp;
        let expires_at = || self.instruments.phase(locate).contract.expires_at;
        self.instruments.is_defined(locate)
            && (self.instruments.get(locate).retired || expires_at().is_some_and(is_due))
    }

    pub(crate) fn expire_contract<S: EventSink>(&mut self, locate: Locate, out: &mut Outbox<'_, S>) {
        self.retire(locate, out);
        let instrument = self.instruments.id(locate);
        out.control(&Control::InstrumentExpired { instrument });
    }

    /// Expires the contracts whose time passed while no day was open, by locate. Call it before anything can trade.
    pub(crate) fn expire_overdue_contracts<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        for locate in (1..self.instruments.id_end()).map(Locate) {
            if self.instruments.is_live(locate) && self.has_ended(locate) {
                self.expire_contract(locate, out);
            }
        }
    }

    /// Records a settlement price. Repeating it has no effect, and another price corrects it.
    pub(crate) fn settle_instrument<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedSettleInstrument,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let locate = self.locate(body.instrument.to_native());
        let price = Price(body.price.to_native());
        if !self.instruments.is_defined(locate) {
            return Err(Refusal::Undefined);
        }
        if !self.has_ended(locate) {
            return Err(Refusal::NotExpired);
        }
        // With a highest price, the contract's payout is bounded on both sides.
        let floor = self.instruments.get(locate).grid().price_min().map_or(0, i64::from);
        let price_max = i64::from(self.directory.get(locate).limits.price_max);
        if price == Price::NONE || price_max != 0 && !(floor..=price_max).contains(&price.0) {
            return Err(Refusal::Value);
        }
        let contract = &mut self.instruments.phase_mut(locate).contract;
        if contract.settlement_price.replace(price) != Some(price) {
            self.report_settlement(locate, out);
            if self.features.publishes_settlements() {
                self.publish_listing(locate, out);
            }
        }
        Ok(())
    }

    /// Reports the settlement price and the final positions, if the instrument is settled. Call it whenever one of them
    /// has changed.
    pub(crate) fn report_settlement<S: EventSink>(&self, locate: Locate, out: &mut Outbox<'_, S>) {
        let Some(price) = self.instruments.phase(locate).contract.settlement_price else {
            return;
        };
        let instrument = self.instruments.id(locate);
        out.control(&Control::InstrumentSettled { instrument, price });
        if !out.sink.wants_final_positions() {
            return;
        }
        for (firm, _) in self.firms.defined() {
            let position = self.risk.positions.find(firm, locate);
            let net = position.map_or(0, |position| position.net());
            if net != 0 {
                out.sink.final_position(instrument, firm, net);
            }
        }
    }
}
