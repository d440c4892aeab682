//! The engine's metrics about trading and the state of the venue.
//!
//! The sink counts events in plain fields, and the engine copies them to the metrics file ten times a second. Trading
//! is counted only for batches of a term in which this node leads. So a replay or a catch-up causes no spike, and the
//! sum over the nodes of a cluster counts each order at most once.

use crate::metrics::obstacles::ObstacleMetrics;
use crate::metrics::rules::{RuleMetrics, RuleTally};
use crate::status::Status;
use lockstep_core::{REGISTRY, StateMachine};
use lockstep_record::Term;
use lockstep_record::event::{Control, Event, FeatureChange, RejectReason};
use lockstep_runtime::agent::Now;
use lockstep_runtime::counters::{CAPACITIES, Counter, CounterId, Counters};

const PERIOD_NS: u64 = 100_000_000;

/// Events since the last publication.
#[derive(Debug)]
pub(crate) struct Tally {
    accepted: u64,
    replaced: u64,
    canceled: u64,
    /// Two per trade.
    executions: u64,
    /// In the order of [`RejectReason::ALL`].
    rejected: [u64; RejectReason::ALL.len()],
    pub rules: RuleTally,
    feature_changes: u64,
}

impl Tally {
    pub const EMPTY: Self = Self {
        accepted: 0,
        replaced: 0,
        canceled: 0,
        executions: 0,
        rejected: [0; RejectReason::ALL.len()],
        rules: RuleTally::EMPTY,
        feature_changes: 0,
    };

    #[inline(always)]
    pub fn count(&mut self, event: &Event<'_>) {
        match event {
            Event::Accepted(_) => self.accepted += 1,
            Event::Replaced(_) | Event::Modified(_) => self.replaced += 1,
            Event::Canceled(_) | Event::SelfMatchCanceled(_) => self.canceled += 1,
            Event::Executed(_) | Event::ExecutedWith(_) | Event::ExecutedWithFee(_) => self.executions += 1,
            Event::Rejected(rejected) => self.count_reject(rejected.reason),
            _ => {}
        }
    }

    #[inline(always)]
    pub fn canceled(&self) -> u64 {
        self.canceled
    }

    #[cold]
    fn count_reject(&mut self, reason: RejectReason) {
        if let Ok(at) = RejectReason::ALL.binary_search_by_key(&(reason as u16), |it| *it as u16) {
            self.rejected[at] += 1;
        }
    }

    pub fn count_control(&mut self, control: &Control) {
        use FeatureChange::{Activated, Guarded, Reverted};
        if let Control::FeatureChanged { instrument, why: Activated | Reverted | Guarded, refusal: None, .. } = control
        {
            self.feature_changes += u64::from(instrument.0 == 0);
        }
    }
}

#[derive(Debug)]
pub(crate) struct TradingMetrics {
    /// The term of the batches in the tally, and whether this node has led in it.
    term: Term,
    has_led: bool,
    due_ns: u64,
    accepted: Counter,
    replaced: Counter,
    canceled: Counter,
    trades: Counter,
    rejected: Vec<Counter>,
    rules: RuleMetrics,
    /// Orders accepted or replaced under any leader, for the baseline of a probation.
    applied_accepted: Counter,
    /// Orders rejected under any leader, for the baseline of a probation.
    applied_rejected: Counter,
    feature_changes: Counter,
    features: Vec<Counter>,
    day_open: Counter,
    cancel_only_window: Counter,
    suspended: Counter,
    ledger_fault: Counter,
    /// Whether the last published state had a mismatch in its ledger.
    has_ledger_mismatch: bool,
    obstacles: ObstacleMetrics,
    /// Open orders, instruments, sessions, firms, price levels, positions, assets.
    used: [Counter; 7],
    limits: Vec<Counter>,
}

impl TradingMetrics {
    pub fn new(machine: &StateMachine, counters: &Counters) -> Self {
        let keys = capacities(machine).map(|(key, _)| key.trim_end_matches("_max"));
        assert!(keys.eq(CAPACITIES.iter().copied()));
        let used = |capacity| counters.labelled(CounterId::CapacityUsed, capacity);
        let mut metrics = Self {
            term: Term(0),
            has_led: false,
            due_ns: 0,
            accepted: counters.counter(CounterId::OrdersAccepted),
            replaced: counters.counter(CounterId::OrdersReplaced),
            canceled: counters.counter(CounterId::OrdersCanceled),
            trades: counters.counter(CounterId::Trades),
            rejected: counters.family(CounterId::OrdersRejected),
            rules: RuleMetrics::new(counters),
            applied_accepted: counters.labelled(CounterId::OrdersApplied, "accepted"),
            applied_rejected: counters.labelled(CounterId::OrdersApplied, "rejected"),
            feature_changes: counters.counter(CounterId::FeatureChanges),
            features: counters.family(CounterId::FeatureActive),
            day_open: counters.counter(CounterId::DayOpen),
            cancel_only_window: counters.counter(CounterId::CancelOnlyWindow),
            suspended: counters.counter(CounterId::TradingSuspended),
            ledger_fault: counters.counter(CounterId::LedgerFault),
            has_ledger_mismatch: false,
            obstacles: ObstacleMetrics::new(counters),
            used: ["open_orders", "instruments", "sessions", "firms", "price_levels", "positions", "assets"].map(used),
            limits: counters.family(CounterId::CapacityLimit),
        };
        metrics.publish_state(machine);
        metrics
    }

    /// Call it before a batch of `term` is applied.
    #[inline]
    pub fn handle_batch(&mut self, term: Term, tally: &mut Tally, status: &Status) {
        if term != self.term {
            self.begin_term(term, tally, status);
        }
    }

    #[cold]
    fn begin_term(&mut self, term: Term, tally: &mut Tally, status: &Status) {
        self.publish_tally(tally, status);
        (self.term, self.has_led) = (term, status.leading() == Some(term));
    }

    #[inline]
    pub fn is_due(&self, now: Now) -> bool {
        now.monotonic_ns >= self.due_ns
    }

    /// Call it between two batches.
    #[cold]
    pub fn publish(&mut self, now: Now, machine: &StateMachine, tally: &mut Tally, status: &Status) {
        self.due_ns = now.monotonic_ns + PERIOD_NS;
        status.leader_history.set_reconnect_period(machine.has_reconnect_period());
        self.publish_tally(tally, status);
        self.publish_state(machine);
        self.obstacles.step(machine, now.monotonic_ns);
    }

    fn publish_tally(&mut self, tally: &mut Tally, status: &Status) {
        let tally = std::mem::replace(tally, Tally::EMPTY);
        self.feature_changes.add(tally.feature_changes);
        self.applied_accepted.add(tally.accepted + tally.replaced);
        self.applied_rejected.add(tally.rejected.iter().sum());
        self.has_led |= status.leading() == Some(self.term);
        if !self.has_led {
            return;
        }
        self.accepted.add(tally.accepted);
        self.replaced.add(tally.replaced);
        self.canceled.add(tally.canceled);
        self.rules.add(tally.rules);
        self.trades.add(tally.executions / 2);
        for (counter, count) in self.rejected.iter().zip(tally.rejected) {
            if count != 0 {
                counter.add(count);
            }
        }
    }

    fn publish_ledger(&mut self, machine: &StateMachine) {
        let has_mismatch = machine.has_ledger_mismatch();
        self.ledger_fault.set((has_mismatch || machine.is_suspended_for_ledger()).into());
        if !std::mem::replace(&mut self.has_ledger_mismatch, has_mismatch)
            && has_mismatch
            && let Some(it) = machine.assets().find(|it| it.sum != it.supply)
        {
            tracing::error!(
                "the ledger is inconsistent at record {}: the balances of {} add up to {}, but its supply is {}. Follow \
                 docs/how-to/wrong-ledger.md",
                machine.last_sequence(),
                it.asset,
                it.sum,
                it.supply
            );
        }
    }

    fn publish_state(&mut self, machine: &StateMachine) {
        self.day_open.set(machine.day().open.into());
        self.cancel_only_window.set(machine.cancel_only_until().is_some().into());
        self.suspended.set(machine.is_suspended().into());
        self.publish_ledger(machine);
        self.rules.publish(machine);
        for (gauge, feature) in self.features.iter().zip(&REGISTRY) {
            gauge.set(machine.feature_state(feature).active.is_some().into());
        }
        for (gauge, (_, limit)) in self.limits.iter().zip(capacities(machine)) {
            gauge.set(limit.into());
        }
        let [orders, instruments, sessions, firms, levels, positions, assets] = &self.used;
        assets.set(machine.asset_count() as u64);
        orders.set(machine.open_order_count().into());
        levels.set(machine.price_level_count().into());
        positions.set(machine.position_count().into());
        instruments.set(machine.instrument_count().into());
        sessions.set(machine.session_count().into());
        firms.set(machine.firm_count().into());
    }
}

/// The key and the limit of each capacity, in the order of [`CAPACITIES`].
fn capacities(machine: &StateMachine) -> impl Iterator<Item = (&'static str, u32)> {
    let rows = machine.bounds().rows().into_iter();
    rows.chain(machine.risk_bounds().rows()).map(|(key, limit, _)| (key, limit))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::AppliedDigest;
    use lockstep_core::Capacity;
    use lockstep_record::LogIndex;

    /// A new leader first applies the rest of earlier terms, which may be a long backlog.
    #[test]
    fn only_batches_of_a_term_that_this_node_leads_are_counted() {
        let directory = tempfile::tempdir().unwrap();
        let counters = Counters::create(&directory.path().join("metrics")).unwrap();
        let machine = StateMachine::new(Capacity::default());
        let status = Status::new(AppliedDigest::default(), LogIndex(0));
        let mut metrics = TradingMetrics::new(&machine, &counters);
        let mut tally = Tally::EMPTY;
        status.set_leading(Some(Term(2)));
        for (term, rejects) in [(1, 100), (2, 3), (3, 100)] {
            metrics.handle_batch(Term(term), &mut tally, &status);
            (0..rejects).for_each(|_| tally.count_reject(RejectReason::Halted));
            if term == 2 {
                status.set_leading(None);
            }
        }
        metrics.publish(Now { monotonic_ns: 0 }, &machine, &mut tally, &status);
        assert_eq!(counters.labelled(CounterId::OrdersRejected, "halted").get(), 3);
    }
}
