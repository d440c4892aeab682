//! The reference price, and the prices around which the collars lie (decision 0129).
//!
//! **Invariant:** without the feature `corrections_0_3` no instrument is recentred, so that an earlier release can load
//! the image.

use crate::matching::outbox::Outbox;
use crate::state::machine::StateMachine;
use crate::state::price::OptionalPrice;
use lockstep_record::command::ArchivedSetReferencePrice;
use lockstep_record::event::{EventSink, Refusal};
use lockstep_record::{Locate, Price, Record};

impl StateMachine {
    pub(crate) fn set_reference_price<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedSetReferencePrice,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let id = self.locate(body.instrument.to_native());
        let price = body.price.to_native();
        if !self.instruments.is_live(id) {
            return Err(Refusal::Undefined);
        }
        if price == Price::NONE.0 {
            self.instruments.phase_mut(id).clear_reference_price();
            self.publish_collars(id, out);
        } else if self.is_valid_price(self.instruments.get(id), price) && !self.is_above_price_max(id, price) {
            self.recentre(id, price, out);
        } else {
            return Err(Refusal::Value);
        }
        Ok(())
    }

    /// Sets a reference price that outranks all earlier trades.
    fn recentre<S: EventSink>(&mut self, id: Locate, price: i64, out: &mut Outbox<'_, S>) {
        let trade_count = self.instruments.get(id).statistics.trade_count;
        let phase = self.instruments.phase_mut(id);
        phase.reference_price = OptionalPrice::some(price);
        phase.recentred_at = self.features.corrections_0_3.then_some(trade_count);
        self.publish_collars(id, out);
    }

    /// Returns whether the instrument has not traded since [`Self::recentre`].
    fn is_recentred(&self, id: Locate) -> bool {
        self.instruments.phase(id).recentred_at == Some(self.instruments.get(id).statistics.trade_count)
    }

    /// The prices around which the static and the dynamic collar lie.
    pub(crate) fn collar_centres(&self, id: Locate) -> [Option<i64>; 2] {
        let instrument = self.instruments.get(id);
        let reference = self.instruments.phase(id).reference_price;
        let last = if self.is_recentred(id) { reference } else { instrument.statistics.last_price.or(reference) };
        let fixed = if self.features.corrections_0_3 { reference.or(last) } else { reference };
        // A price from before `price_min` was raised centres no collar.
        [fixed, last].map(|centre| centre.get().filter(|&price| price > instrument.grid().price(0)))
    }

    /// Centres the collars on the edge at which they stopped an auction, or an order that cannot take part in one.
    /// Otherwise a market in which all takers use IOC or market orders would never reach the new price. Returns whether
    /// they have moved.
    pub(crate) fn follow_breach<S: EventSink>(&mut self, id: Locate, tick: u32, out: &mut Outbox<'_, S>) -> bool {
        let grid = self.instruments.get(id).grid();
        let moves = self.features.corrections_0_3 && grid.contains(grid.price(tick));
        if moves {
            self.recentre(id, grid.price(tick), out);
        }
        moves
    }

    /// Gives a static collar without a reference price the last trade's, so that it does not follow later trades.
    pub(crate) fn ensure_reference_price<S: EventSink>(&mut self, id: Locate, out: &mut Outbox<'_, S>) {
        let last = self.instruments.get(id).statistics.last_price;
        let phase = self.instruments.phase_mut(id);
        let is_missing = phase.reference_price == OptionalPrice::NONE && phase.parameters.has_static_collar();
        if is_missing && self.features.corrections_0_3 && last != OptionalPrice::NONE {
            phase.reference_price = last;
            self.publish_collars(id, out);
        }
    }

    /// Resets an instrument's daily statistics. The previous close becomes its reference price, unless that is newer.
    pub(super) fn begin_statistics(&mut self, id: Locate) {
        let is_recentred = self.is_recentred(id);
        let statistics = &mut self.instruments.get_mut(id).statistics;
        statistics.begin_day();
        let close = statistics.previous_close_price;
        let phase = self.instruments.phase_mut(id);
        phase.recentred_at = is_recentred.then_some(0);
        if !is_recentred {
            phase.reference_price = close.or(phase.reference_price);
        }
    }

    /// Call it after the feature `corrections_0_3` was activated or reverted.
    pub(super) fn follow_collar_features<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        for id in (1..self.instruments.id_end()).map(Locate) {
            self.instruments.phase_mut(id).recentred_at = None;
            if self.instruments.is_defined(id) && self.instruments.get(id).collared {
                self.publish_listing(id, out);
            }
        }
    }

    /// Call it when an instrument's reference price has changed during a day.
    pub(crate) fn publish_collars<S: EventSink>(&self, id: Locate, out: &mut Outbox<'_, S>) {
        if self.features.corrections_0_3 && self.instruments.get(id).collared {
            self.publish_listing(id, out);
        }
    }
}
