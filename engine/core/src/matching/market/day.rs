//! Opens, rolls and closes the trading day.
//!
//! A roll takes time in proportion to the numbers of sessions and instruments. It must not visit orders, trades or
//! positions, because clients keep trading.

use crate::matching::reports::outbox::Outbox;
use crate::matching::sessions::connection::trim;
use crate::state::machine::StateMachine;
use crate::state::market::day::{ClockChange, Day, DayTimes};
use crate::state::sessions::session::owner_ref;
use crate::table::{NONE, PREFETCH_DISTANCE};
use lockstep_record::command::{ArchivedDayClose, ArchivedDayOpen, ArchivedDayRoll, ArchivedSetDayTimes};
use lockstep_record::event::{Control, Event, EventSink, Refusal, Restated, SystemEventCode};
use lockstep_record::ouch::restated;
use lockstep_record::{
    Locate, OrderReference, PartTag, Price, Quantity, Record, ResumeRefusal, SessionId, SessionName, Timestamp,
};

impl StateMachine {
    pub(crate) fn open_day<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        body: &ArchivedDayOpen,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let date = body.date.to_native();
        let midnight = body.midnight.to_native();
        let blank = trim(&body.session_name).is_empty();
        if self.day.open {
            return Err(Refusal::DayOpen);
        }
        // A day that was closed by mistake reopens under a later session name, because its stream
        // has ended.
        let is_new = date > self.day.date || (date == self.day.date && body.session_name > self.day.session_name);
        if !is_new || midnight > out.timestamp.0 {
            return Err(Refusal::Date);
        }
        if blank {
            return Err(Refusal::Value);
        }
        self.random_seed = self.seed_of(record)?;
        let times = match self.day.times {
            times if times.date == date => times,
            _ => DayTimes::of_midnight(date, midnight),
        };
        // A reopened day does not count as the next day.
        let is_next = date > self.day.date;
        // A lost part of the log may have opened this date too, under the name in the record.
        let session_name = match self.day.timeline {
            0 => body.session_name,
            timeline => SessionName::following(&self.day.session_name, date, timeline),
        };
        self.day = Day { open: true, has_rolled: false, date, midnight, session_name, times, ..self.day };
        self.sessions.begin_day();
        self.risk.protections.reset_all();
        let opened = Control::DayOpened { date, midnight, session_name };
        self.begin_day(&opened, is_next, out);
        if is_next {
            for id in (1..self.instruments.id_end()).map(Locate) {
                self.begin_instrument_date(id);
            }
        }
        self.report_earlier_transfers(out);
        self.expire_overdue_contracts(out);
        self.expire(out);
        self.cancel_killed(out);
        self.withdraw_orders(out);
        // Orders that a sweep is cancelling must not be restated as carried over.
        self.end_sweeps(out);
        self.carry_orders(out);
        self.for_each_instrument(record, out, |machine, id, out| {
            machine.begin_statistics(id);
            machine.begin_instrument_day(id, out);
        });
        self.publish_opened(out);
        for id in (1..self.instruments.id_end()).map(Locate) {
            self.touch(id);
            if self.has_pending_cascade(id) {
                // The instrument entered continuous trading between days, when stops cannot
                // activate.
                self.touched.add(id.0);
            }
        }
        Ok(())
    }

    /// Ends the open day and begins a later one. Connections, streams, UserRefNums, order entry states and tripped
    /// protections do not change.
    pub(crate) fn roll_day<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        body: &ArchivedDayRoll,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let date = body.date.to_native();
        let midnight = body.midnight.to_native();
        let times = DayTimes {
            date,
            from: body.times_from.to_native(),
            evening_from: body.evening_times_from.to_native(),
            evening_ms: body.evening_ms.to_native(),
            early_ms: 0,
            clock_change: self.clock_change_of(record)?,
        };
        if !self.day.open {
            return Err(Refusal::NoDay);
        }
        if date <= self.day.date || midnight > out.timestamp.0 {
            return Err(Refusal::Date);
        }
        if !times.is_legal() {
            return Err(Refusal::Value);
        }
        self.random_seed = self.seed_of(record)?;
        self.for_each_instrument(record, out, Self::end_instrument_day_by_roll);
        self.expire_day_orders_lazily();
        self.day = Day { has_rolled: true, date, midnight, times, ..self.day };
        let rolled = Control::DayRolled { date, midnight, session_name: self.day.session_name };
        let had_bands = self.features.has_price_bands();
        self.begin_day(&rolled, true, out);
        self.withdraw_orders(out);
        self.for_each_instrument(record, out, |machine, id, out| {
            machine.instruments.warm_for_day(Locate(id.0 + PREFETCH_DISTANCE));
            // This is the only pass that reads every instrument. Nothing above depends on the last day's close.
            machine.instruments.get_mut(id).statistics.close_day();
            machine.begin_instrument_date(id);
            machine.begin_statistics(id);
            machine.begin_instrument_day_by_roll(id, out);
            // A roll moves no band, but it may have activated their feature.
            if !had_bands {
                machine.enforce_band(id, out);
            }
        });
        Ok(())
    }

    /// The random seed of the day that `record` begins.
    fn seed_of(&self, record: &Record<'_>) -> Result<u64, Refusal> {
        match record.parts().find(PartTag::RANDOM_SEED) {
            Some(part) => part.u64().ok_or(Refusal::Value),
            None => Ok(self.random_seed),
        }
    }

    /// The record's change of the clocks; none without `corrections_0_3`. The leader writes the part with the policy
    /// `Ignore`, so it reaches this rule even without its feature.
    fn clock_change_of(&self, record: &Record<'_>) -> Result<ClockChange, Refusal> {
        match record.parts().find(PartTag::CLOCK_CHANGE) {
            Some(part) if self.features.follows_clock_changes() => {
                part.alpha().map(ClockChange::from_bytes).ok_or(Refusal::Value)
            }
            _ => Ok(ClockChange::NONE),
        }
    }

    /// Begins `self.day`, after an opening or a roll. `is_next` is false if the same date is opened again.
    fn begin_day<S: EventSink>(&mut self, begun: &Control, is_next: bool, out: &mut Outbox<'_, S>) {
        self.random.0 ^= out.timestamp.0;
        self.random.next();
        self.remove_retired();
        self.reserved.names.clear();
        self.begin_risk_day();
        out.set_midnight(self.day.midnight);
        out.control(begun);
        if self.day.has_rolled {
            self.publish_rolled(out);
        } else {
            self.publish_books(out);
        }
        self.end_retired_values(out);
        if is_next {
            self.change_due_features(true, out);
            self.begin_rule_day();
        }
        self.broadcast_system_event(SystemEventCode::StartOfDay, out);
        self.begin_grace_of_day(out.timestamp);
    }

    /// Stores an instrument's previous close, and the inputs of its `on day` statements. Call it after
    /// [`Self::begin_day`] of a later date, before the instrument can trade.
    #[inline]
    fn begin_instrument_date(&mut self, id: Locate) {
        self.keep_previous_close(id);
        self.keep_rule_day_inputs(id);
    }

    pub(crate) fn close_day<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        _: &ArchivedDayClose,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        if !self.day.open {
            return Err(Refusal::NoDay);
        }
        // Orders that are being cancelled take no part in the last auction.
        self.end_sweeps(out);
        self.for_each_instrument(record, out, Self::end_instrument_day);
        // No message may follow the end of the day, so tripped protections cancel now.
        self.cancel_if_protection_triggered(out);
        self.remove_all_canceled(out);
        self.expire_day_orders(out);
        self.expire_waiting(out);
        self.broadcast_system_event(SystemEventCode::EndOfDay, out);
        self.day.open = false;
        self.reserved.names.clear();
        for id in (1..self.instruments.id_end()).map(Locate) {
            self.arm(id);
        }
        self.sessions.void_tokens(ResumeRefusal::DayClosed);
        self.begin_grace(out.timestamp);
        self.leader_state.closes_at = Timestamp(0);
        out.control(&Control::DayClosed { session_name: self.day.session_name });
        Ok(())
    }

    /// Sends one system event on every stream, by session id.
    pub(crate) fn broadcast_system_event<S: EventSink>(&mut self, code: SystemEventCode, out: &mut Outbox<'_, S>) {
        for id in 1..self.sessions.id_end() {
            self.sessions.warm(SessionId(id + PREFETCH_DISTANCE));
            if self.sessions.get(SessionId(id)).defined && !self.sessions.index.is_drop_copy(SessionId(id)) {
                self.send_system_event(SessionId(id), code, out);
                if code == SystemEventCode::StartOfDay {
                    self.report_session_terms(SessionId(id), out);
                }
            }
        }
    }

    /// Sends a system event to one session. With `corrections_0_4`, a session that has never logged in gets none, so
    /// that it costs no stream files (decision 0151).
    #[inline]
    pub(crate) fn send_system_event<S: EventSink>(
        &mut self,
        id: SessionId,
        code: SystemEventCode,
        out: &mut Outbox<'_, S>,
    ) {
        let session = self.sessions.get(id);
        let is_idle = self.features.skips_idle_sessions() && !session.has_logged_in();
        // A stream from before the feature may have begun a day or a cancel-only window, and must get their ends.
        let is_needed = session.next_outbound != 1 && code != SystemEventCode::StartOfDay;
        if !is_idle || is_needed {
            out.deliver(&mut self.sessions, id, Event::System(code));
        }
    }

    /// At a session's first login, sends the Start of Day that [`Self::send_system_event`] has withheld. Call it before
    /// the login connects.
    pub(crate) fn begin_idle_stream<S: EventSink>(&mut self, id: SessionId, out: &mut Outbox<'_, S>) {
        if !self.features.skips_idle_sessions() || self.sessions.get(id).has_logged_in() {
            return;
        }
        if self.sessions.get(id).next_outbound == 1 {
            out.deliver(&mut self.sessions, id, Event::System(SystemEventCode::StartOfDay));
        }
        // A second Start of Day stands for all rolls. Clients conclude from it that the session's name does not have
        // today's date.
        if self.day.has_rolled {
            out.deliver(&mut self.sessions, id, Event::System(SystemEventCode::StartOfDay));
        }
    }

    /// Visits the defined instruments by locate. If `record` fell due in an outage or its reconnect period, no auction
    /// trades.
    fn for_each_instrument<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        out: &mut Outbox<'_, S>,
        visit: impl Fn(&mut Self, Locate, &mut Outbox<'_, S>),
    ) {
        out.after_outage = record.parts().find(PartTag::AFTER_OUTAGE).is_some() || out.timestamp < self.auctions_from;
        for id in (1..self.instruments.id_end()).map(Locate) {
            if self.instruments.locates.is_used(id) {
                visit(self, id, out);
            }
        }
        out.after_outage = false;
    }

    /// Restates all live orders at the beginning of a trading session, by session, oldest order reference first. Marks
    /// their numbers as used.
    pub(crate) fn carry_orders<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        for id in (1..self.sessions.id_end()).map(SessionId) {
            let mut slot = self.sessions.get(id).first_order;
            while slot != NONE {
                let order = *self.pool.order(slot);
                if self.sessions.is_unused(order.owner, order.number) {
                    self.sessions.consume(order.owner, order.number);
                }
                let price = self.price_of(slot);
                let detail = &self.details[slot as usize];
                let next = detail.next;
                let reference = OrderReference(detail.reference);
                let drawn = self.display_reference(slot);
                let user_ref = owner_ref(order.owner, order.number);
                let shown = if order.is_hidden() || order.is_held() {
                    Quantity::ZERO
                } else {
                    order.open - self.extensions.of(detail.extension).exposed
                };
                let open = self.open_of(slot);
                let restated = Restated {
                    user_ref,
                    reason: restated::REFRESH,
                    display_quantity: Some(shown),
                    display_price: Some(Price(price)),
                    secondary_reference: Some(reference),
                    open_quantity: (self.day.timeline != 0 && open != shown).then_some(open),
                };
                out.deliver(&mut self.sessions, id, Event::Restated(&restated));
                if drawn != reference {
                    // The order's owner may have lost the last refresh.
                    let refreshed = Restated::display(user_ref, shown, Some(drawn));
                    out.deliver(&mut self.sessions, id, Event::Restated(&refreshed));
                }
                slot = next;
            }
        }
    }

    /// Sets the times of the open day or of the next one. Times that have passed have no effect.
    pub(crate) fn set_day_times<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        body: &ArchivedSetDayTimes,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let times = self.check_day_times(record, body)?;
        self.day.times = times;
        if self.day.open {
            for id in (1..self.instruments.id_end()).map(Locate) {
                if self.instruments.locates.is_used(id) {
                    self.instruments.warm_for_arming(Locate(id.0 + PREFETCH_DISTANCE));
                    self.instruments.phase_mut(id).skip_to(&times, out.timestamp);
                    self.arm(id);
                }
            }
        }
        Ok(())
    }

    pub(crate) fn check_day_times(&self, record: &Record<'_>, body: &ArchivedSetDayTimes) -> Result<DayTimes, Refusal> {
        let times = DayTimes {
            date: body.date.to_native(),
            from: body.times_from.to_native(),
            evening_from: body.evening_times_from.to_native(),
            evening_ms: body.evening_ms.to_native(),
            early_ms: body.early_ms.to_native(),
            clock_change: self.clock_change_of(record)?,
        };
        if times.date < self.day.date || (self.day.open && times.date != self.day.date) {
            return Err(Refusal::Date);
        }
        if !times.is_legal() {
            return Err(Refusal::Value);
        }
        Ok(times)
    }
}
