//! The reference price, and the prices around which the collars lie (decision 0129).
//!
//! **Invariant:** without the feature `corrections_0_3` no instrument is recentred, so that an earlier release can load
//! the image.

use crate::matching::reports::outbox::Outbox;
use crate::state::machine::StateMachine;
use crate::state::market::band::BandState;
use crate::state::market::schedule::Phase;
use crate::state::price::OptionalPrice;
use crate::table::PREFETCH_DISTANCE;
use lockstep_record::command::ArchivedSetReferencePrice;
use lockstep_record::event::{EventSink, Refusal};
use lockstep_record::{Locate, Price, Record, Timestamp};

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
            if self.is_banded(id) {
                return Err(Refusal::ReferencePriceNeeded);
            }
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
        if self.is_banded(id) {
            return self.centre_band(id, OptionalPrice::some(price), out);
        }
        let trade_count = self.instruments.get(id).statistics.trade_count;
        let phase = self.instruments.phase_mut(id);
        phase.reference_price = OptionalPrice::some(price);
        phase.recentred_at = self.features.recentres_collars().then_some(trade_count);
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
        if self.is_banded(id) {
            return [reference.get(); 2];
        }
        let last = if self.is_recentred(id) { reference } else { instrument.statistics.last_price.or(reference) };
        let fixed = if self.features.centres_static_collar_on_last_trade() { reference.or(last) } else { reference };
        // A price from before `price_min` was raised centres no collar.
        [fixed, last].map(|centre| centre.get().filter(|&price| price > instrument.grid().price(0)))
    }

    /// Centres the collars on the edge at which they stopped an auction, or an order that cannot take part in one.
    /// Otherwise a market in which all takers use IOC or market orders would never reach the new price. Returns whether
    /// they have moved.
    pub(crate) fn follow_breach<S: EventSink>(&mut self, id: Locate, tick: u32, out: &mut Outbox<'_, S>) -> bool {
        let grid = self.instruments.get(id).grid();
        let moves = self.features.recentres_collars() && grid.contains(grid.price(tick));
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
        if is_missing && self.features.adopts_last_price_as_reference() && last != OptionalPrice::NONE {
            phase.reference_price = last;
            self.publish_collars(id, out);
        }
    }

    /// Prefetches most of what a band depends on. The id need not be valid.
    fn warm_for_band(&self, id: Locate) {
        self.instruments.warm_for_day(id);
        self.instruments.warm_for_arming(id);
    }

    /// Sets `close_before_date` of every instrument, when the feature `corrections_0_4` is activated.
    pub(crate) fn keep_previous_closes(&mut self) {
        for id in (1..self.instruments.id_end()).map(Locate) {
            self.keep_previous_close(id);
        }
    }

    /// Sets an instrument's `close_before_date`.
    #[inline]
    pub(super) fn keep_previous_close(&mut self, id: Locate) {
        let close = self.instruments.get(id).statistics.previous_close_price;
        self.instruments.phase_mut(id).close_before_date = close;
    }

    /// The close of the last day that had one. Without the feature `corrections_0_4`, and while no day is open, that
    /// can be a close of the current date.
    #[inline]
    pub(crate) fn close_before_day(&self, id: Locate) -> OptionalPrice {
        if self.features.keeps_close_of_earlier_date() && self.day.open {
            self.instruments.phase(id).close_before_date
        } else {
            self.instruments.get(id).statistics.previous_close_price
        }
    }

    /// Resets an instrument's daily statistics. The previous close becomes its reference price, unless that is newer
    /// or centres a band.
    #[inline]
    pub(super) fn begin_statistics(&mut self, id: Locate) {
        let is_banded = self.is_banded(id);
        let is_recentred = self.is_recentred(id);
        let statistics = &mut self.instruments.get_mut(id).statistics;
        statistics.begin_day();
        let close = statistics.previous_close_price;
        let phase = self.instruments.phase_mut(id);
        phase.recentred_at = is_recentred.then_some(0);
        if !is_recentred && !is_banded {
            phase.reference_price = close.or(phase.reference_price);
        }
    }

    /// The price from which an instrument's band begins: the centre of the collar that is nearest to its market, or
    /// else its last trade on any day. Call it before [`Self::start_band`].
    pub(crate) fn market_centre(&self, id: Locate) -> OptionalPrice {
        let instrument = self.instruments.get(id);
        let phase = self.instruments.phase(id);
        let is_static = phase.parameters.has_static_collar() && !phase.parameters.has_dynamic_collar();
        let last = instrument.statistics.last_price;
        if is_static || self.is_recentred(id) {
            phase.reference_price.or(last).or(instrument.last_price)
        } else {
            last.or(phase.reference_price).or(instrument.last_price)
        }
    }

    /// Gives an instrument the band that its definition now calls for. One that had a band keeps its prices, and any
    /// other begins at `centre`, or else at the definition's first price.
    pub(crate) fn start_band(&mut self, id: Locate, centre: OptionalPrice, now: Timestamp) {
        let Phase { band, reference_price, .. } = *self.instruments.phase(id);
        if !self.is_banded(id) {
            self.instruments.phase_mut(id).band = BandState { parameters: band.parameters, ..BandState::NONE };
        } else if band.anchor == OptionalPrice::NONE {
            self.anchor_reference(id, centre.or(band.parameters.first_price), now);
        } else {
            // The tick size or the range of prices may have changed.
            let [reference_price, anchor] = [reference_price, band.anchor].map(|price| self.valid_reference(id, price));
            let phase = self.instruments.phase_mut(id);
            phase.reference_price = reference_price;
            phase.band.anchor = anchor;
        }
    }

    /// Starts or ends the band of every collared instrument, after the feature `corrections_0_4` was activated or
    /// reverted. It cancels no order, because a day may be opening: [`Self::enforce_bands`] or the start of that day
    /// must follow.
    pub(crate) fn follow_band_feature<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        for id in (1..self.instruments.id_end()).map(Locate) {
            self.warm_for_band(Locate(id.0 + PREFETCH_DISTANCE));
            if self.instruments.is_defined(id) && self.instruments.get(id).collared {
                self.start_band(id, self.market_centre(id), out.timestamp);
                self.publish_listing(id, out);
                self.reprice_pegs(id);
                // A revert drops the next step. An opening day has no timers yet, and must get none here.
                if self.timers.of(id.0).is_some() {
                    self.arm(id);
                }
            }
        }
    }

    pub(crate) fn enforce_bands<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        for id in (1..self.instruments.id_end()).map(Locate) {
            self.warm_for_band(Locate(id.0 + PREFETCH_DISTANCE));
            if self.instruments.is_defined(id) {
                self.enforce_band(id, out);
            }
        }
    }

    /// Ends every recentring and publishes all collars, after the feature `corrections_0_3` was activated or reverted.
    pub(crate) fn follow_collar_features<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        for id in (1..self.instruments.id_end()).map(Locate) {
            self.instruments.phase_mut(id).recentred_at = None;
            if self.instruments.is_defined(id) && self.instruments.get(id).collared {
                self.publish_listing(id, out);
            }
        }
    }

    /// With `corrections_0_3`, publishes a collared instrument's listing. Call it when its reference price has changed
    /// during a day.
    pub(crate) fn publish_collars<S: EventSink>(&self, id: Locate, out: &mut Outbox<'_, S>) {
        if self.features.publishes_collars() && self.instruments.get(id).collared {
            self.publish_listing(id, out);
        }
    }
}
