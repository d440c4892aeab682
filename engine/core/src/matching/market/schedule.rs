//! Time-driven changes of an instrument's trading state: by its daily schedule, and when a day
//! begins or ends.
//!
//! The clock is the timestamp of a batch. Changes that are due happen before the first record of the batch.

use crate::matching::definition::staging::Pending;
use crate::matching::reports::outbox::Outbox;
use crate::state::machine::StateMachine;
use crate::state::market::schedule::{NEVER, Phase, SCHEDULED, Schedule};
use crate::state::market::trading_state::TradingState;
use crate::table::PREFETCH_DISTANCE;
use lockstep_record::command::ArchivedSetSchedule;
use lockstep_record::event::{EventSink, Refusal};
use lockstep_record::{InstrumentId, Locate, Record, Timestamp};

impl StateMachine {
    pub(crate) fn set_schedule<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedSetSchedule,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let id = self.locate(body.instrument.to_native());
        let schedule = self.check_schedule(body, &self.nothing_pending())?;
        let phase = self.instruments.phase_mut(id);
        phase.schedule = schedule;
        // Times that have passed today have no effect.
        phase.skip_to(&self.day.times, out.timestamp);
        self.arm(id);
        Ok(())
    }

    pub(crate) fn check_schedule(&self, body: &ArchivedSetSchedule, pending: &Pending) -> Result<Schedule, Refusal> {
        if !self.has_live_instrument(InstrumentId(body.instrument.to_native()), pending) {
            return Err(Refusal::Undefined);
        }
        Schedule::of(body).ok_or(Refusal::Value)
    }

    /// Handles the earliest event of an instrument: the end of its call phase, then its schedule, then its expiry,
    /// then a step of its reference price, then an indication.
    pub(crate) fn fire<S: EventSink>(&mut self, id: Locate, out: &mut Outbox<'_, S>) {
        // Timers of one instant fire in the order of their locates.
        self.instruments.warm_for_timer(Locate(id.0 + 1));
        let time = self.timers.of(id.0);
        let phase = self.instruments.phase_mut(id);
        let scheduled = phase.scheduled(&self.day.times);
        if time == Some(phase.call_ends) {
            let next = phase.next_state;
            if next != TradingState::Trading || !self.extend_auction(id, out) {
                self.enter_state(id, next, out);
            }
        } else if let Some((at, state)) = scheduled
            && time == Some(at)
        {
            self.skip_scheduled(id);
            self.enter_scheduled(id, at, state, out);
        } else if time == phase.contract.expires_at {
            self.expire_contract(id, out);
        } else if time == Some(phase.band.follows_at) {
            self.follow_book(id, out);
        } else {
            let at = phase.indicates;
            self.schedule_indication(id, at, out.timestamp);
            self.indicate(id, out);
        }
        self.arm(id);
    }

    /// Moves on to the next entry of the schedule that has a time.
    fn skip_scheduled(&mut self, id: Locate) {
        let phase = self.instruments.phase_mut(id);
        phase.next_scheduled += 1;
        while let Some(&time) = phase.schedule.times_ms.get(usize::from(phase.next_scheduled))
            && time == NEVER
        {
            phase.next_scheduled += 1;
        }
    }

    /// Enters a scheduled state. Operator actions take precedence: a transition that is not
    /// allowed, or that would end a halt before the close, is skipped and counted.
    fn enter_scheduled<S: EventSink>(&mut self, id: Locate, at: Timestamp, to: TradingState, out: &mut Outbox<'_, S>) {
        let from = self.instruments.get(id).state;
        let halted = from == TradingState::Halted && to != TradingState::Closed;
        // A volatility auction runs to its own end, and then enters the scheduled state.
        let called = from == TradingState::VolatilityAuction && to == TradingState::Trading;
        if halted || called || !from.may_become(to) {
            self.counters.refused += 1;
        } else if from.is_auction() && !to.is_auction() {
            let random_end_ms = self.instruments.phase(id).schedule.random_end_ms;
            self.end_call_after(id, at, random_end_ms, to);
            let was_due_in_outage = out.after_outage && self.instruments.phase(id).call_ends <= out.timestamp;
            if !was_due_in_outage {
                self.postpone_call(id);
            }
        } else if to == TradingState::Trading && from != to && at < self.auctions_from && !out.after_outage {
            self.open_in_reconnect_period(id, at, out);
        } else {
            self.enter_state(id, to, out);
        }
    }

    /// Closes a retired instrument and removes its timers.
    pub(crate) fn end_instrument<S: EventSink>(&mut self, id: Locate, out: &mut Outbox<'_, S>) {
        self.enter_state(id, TradingState::Closed, out);
        // A contract may stay for days, on which no schedule must open it.
        let phase = self.instruments.phase_mut(id);
        (phase.schedule, phase.next_scheduled) = (Schedule::NONE, SCHEDULED.len() as u8);
        self.arm(id);
    }

    /// Begins an instrument's day. A schedule starts again, and states whose time has passed are entered at once. If
    /// the instrument trades continuously, its book is uncrossed, because orders may remain from the day before.
    pub(crate) fn begin_instrument_day<S: EventSink>(&mut self, id: Locate, out: &mut Outbox<'_, S>) {
        let phase = self.instruments.phase_mut(id);
        let passed = phase.skip_to(&self.day.times, out.timestamp);
        let scheduled = !phase.schedule.is_none();
        let interrupted = phase.interrupted;
        let state = self.instruments.get(id).state;
        if scheduled && state != TradingState::Halted {
            self.enter_state(id, TradingState::Closed, out);
            self.enter_state(id, passed.unwrap_or(TradingState::Closed), out);
        } else if interrupted != TradingState::PreOpen {
            self.restart_auction(id, out);
        } else if state == TradingState::Trading && self.is_crossed(id, state) {
            if out.after_outage {
                return self.enter_state(id, TradingState::Halted, out);
            }
            self.expose_reserves(id);
            self.enforce_notional_in_auction(id, state, out);
            self.uncross(id, state, out);
            self.hide_reserves(id, out);
            self.touched.add(id.0);
        }
        self.enforce_band(id, out);
        self.arm(id);
    }

    /// Ends an instrument's day at a roll. A scheduled closing auction is uncrossed. Every other state continues.
    pub(crate) fn end_instrument_day_by_roll<S: EventSink>(&mut self, id: Locate, out: &mut Outbox<'_, S>) {
        if self.instruments.is_ending(id)
            && self.instruments.get(id).state == TradingState::ClosingAuction
            && !self.instruments.phase(id).schedule.is_none()
        {
            self.enter_state(id, TradingState::Closed, out);
        }
    }

    /// Begins an instrument's day at a roll. A schedule starts again, and the instrument enters the state that is due,
    /// unless it is halted. Without a schedule nothing changes, so a running auction keeps its end time.
    pub(crate) fn begin_instrument_day_by_roll<S: EventSink>(&mut self, id: Locate, out: &mut Outbox<'_, S>) {
        if self.instruments.phase(id).schedule.is_none() {
            return;
        }
        let ahead = Locate(id.0 + PREFETCH_DISTANCE);
        self.instruments.warm_for_arming(ahead);
        let passed = self.instruments.phase_mut(id).skip_to(&self.day.times, out.timestamp);
        let due = passed.unwrap_or(TradingState::Closed);
        let state = self.instruments.get(id).state;
        let is_called = state == TradingState::VolatilityAuction && due == TradingState::Trading;
        if state != due && state != TradingState::Halted && !is_called {
            self.instruments.warm_for_timer(ahead);
            if state.is_auction() {
                // As at a close, an interrupted auction does not trade.
                self.enter_state(id, TradingState::PreOpen, out);
            }
            self.enter_state(id, TradingState::Closed, out);
            self.enter_state(id, due, out);
        } else {
            // A change of state sets the timer itself.
            self.arm(id);
        }
    }

    /// Restarts the auction that the previous day's close interrupted. It runs for its full
    /// duration, so that participants can react.
    fn restart_auction<S: EventSink>(&mut self, id: Locate, out: &mut Outbox<'_, S>) {
        let Phase { interrupted, next_state, call_ms, parameters, .. } = *self.instruments.phase(id);
        self.enter_state(id, interrupted, out);
        if call_ms != NEVER {
            self.time_call(id, call_ms, parameters.random_end_ms, next_state, out.timestamp);
            self.postpone_call(id);
        }
    }

    /// Ends an instrument's day. A closing auction is uncrossed. Another auction starts again on the next day, unless
    /// the instrument has a schedule.
    pub(crate) fn end_instrument_day<S: EventSink>(&mut self, id: Locate, out: &mut Outbox<'_, S>) {
        match self.instruments.get(id).state {
            TradingState::ClosingAuction => self.enter_state(id, TradingState::Closed, out),
            state @ (TradingState::OpeningAuction | TradingState::VolatilityAuction) => {
                let Phase { next_state, call_ms, .. } = *self.instruments.phase(id);
                self.enter_state(id, TradingState::PreOpen, out);
                let phase = self.instruments.phase_mut(id);
                phase.interrupted = state;
                phase.next_state = next_state;
                phase.call_ms = call_ms;
            }
            _ => {}
        }
        self.instruments.get_mut(id).statistics.close_day();
    }
}
