//! Timing of an auction's call phase, in which orders accumulate without trading: when it ends, and
//! when the next indicative price is due. `auction.rs` calculates that price.

use crate::matching::reports::outbox::Outbox;
use crate::state::machine::StateMachine;
use crate::state::market::schedule::NEVER;
use crate::state::market::schedule::NS_PER_MS;
use crate::state::market::trading_state::TradingState;
use crate::state::timers::earlier;
use lockstep_record::Locate;
use lockstep_record::Timestamp;
use lockstep_record::event::EventSink;

impl StateMachine {
    /// Resets the timers for a new trading state. An auction begins with an indication; its end is
    /// not set yet.
    pub(crate) fn begin_call<S: EventSink>(&mut self, id: Locate, state: TradingState, out: &mut Outbox<'_, S>) {
        let phase = self.instruments.phase_mut(id);
        phase.call_ends = Timestamp(0);
        phase.next_state = TradingState::Trading;
        phase.call_ms = NEVER;
        phase.interrupted = TradingState::PreOpen;
        phase.indicates = Timestamp(0);
        if state.is_auction() {
            self.schedule_indication(id, out.timestamp, out.timestamp);
            self.indicate(id, out);
        }
        self.arm(id);
    }

    /// Sets the end of the auction that has just begun: `duration` from now plus a random time.
    pub(crate) fn time_call(
        &mut self,
        id: Locate,
        duration_ms: u32,
        random_end_ms: u32,
        next_state: TradingState,
        now: Timestamp,
    ) {
        let at = now.0.saturating_add(u64::from(duration_ms) * NS_PER_MS);
        self.end_call_after(id, Timestamp(at), random_end_ms, next_state);
        self.instruments.phase_mut(id).call_ms = duration_ms;
    }

    /// Sets the end of the call phase: `at` plus a random time.
    pub(crate) fn end_call_after(&mut self, id: Locate, at: Timestamp, random_end_ms: u32, next_state: TradingState) {
        let random_ns = match random_end_ms {
            0 => 0,
            random_end_ms => self.random.below(u64::from(random_end_ms) * NS_PER_MS + 1),
        };
        let phase = self.instruments.phase_mut(id);
        phase.call_ends = Timestamp(at.0.saturating_add(random_ns));
        phase.next_state = next_state;
        self.arm(id);
    }

    /// Schedules the next indication, a whole number of intervals after `from`. Missed indications
    /// are skipped.
    pub(crate) fn schedule_indication(&mut self, id: Locate, from: Timestamp, now: Timestamp) {
        let phase = self.instruments.phase_mut(id);
        let interval = u64::from(phase.parameters.indication_interval_ms) * NS_PER_MS;
        phase.indicates = match now.0.saturating_sub(from.0).checked_div(interval) {
            None => Timestamp(0),
            Some(passed) => Timestamp(from.0.saturating_add((passed + 1).saturating_mul(interval))),
        };
    }

    pub(crate) fn arm(&mut self, id: Locate) {
        let time = self.next_time(id);
        self.timers.set(id.0, time);
        self.uncross_timers.set(id.0, self.next_uncross_time(id));
    }

    /// The earliest time at which a timer may uncross the instrument's book. Its entry in `timers` must be up to date.
    pub(crate) fn next_uncross_time(&self, id: Locate) -> Option<Timestamp> {
        let next = self.timers.of(id.0)?;
        let phase = self.instruments.phase(id);
        let mut time = phase.scheduled_uncross(&self.day.times, self.instruments.get(id).state);
        if phase.call_ends != Timestamp(0) {
            time = earlier(time, Some(phase.call_ends));
        }
        // On a half day the close can have an earlier time than the entry before it, for which it still waits.
        Some(time?.max(next))
    }

    /// The instrument's next event: the end of its call phase, its schedule, its expiry, an indication or a step of
    /// its reference price.
    pub(crate) fn next_time(&self, id: Locate) -> Option<Timestamp> {
        let phase = self.instruments.phase(id);
        if !self.day.open || !self.instruments.is_live(id) {
            return None;
        }
        let scheduled = phase.scheduled(&self.day.times).map(|(time, _)| time);
        let mut next = earlier(scheduled, phase.contract.expires_at);
        for time in [phase.call_ends, phase.indicates, phase.band.follows_at] {
            if time != Timestamp(0) {
                next = earlier(next, Some(time));
            }
        }
        next
    }
}
