//! Order flow statistics that can be calculated for both the model and recorded files.

use lockstep_record::Side;
use lockstep_testkit::model::options::{FlowError, FlowOptions};
use lockstep_testkit::model::{Flow, FlowAction};
use serde::Serialize;
use std::collections::VecDeque;

/// The reported quantiles: 5, 25, 50, 75, 95 and 99 %.
pub const QUANTILES: [usize; 6] = [5, 25, 50, 75, 95, 99];
/// Number of events over which the movement of the mid price is measured.
const MOVE_EVENTS: usize = 100;

/// An event as it appears in market data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Observation {
    New {
        size: u32,
        /// Ticks from the best price on its side before the event: positive improves it, negative
        /// is behind it. `None` if the side was empty.
        towards: Option<i64>,
    },
    Cancel {
        is_partial: bool,
    },
    /// One resting order's execution.
    Execution {
        size: u32,
        side: Side,
        is_first: bool,
    },
}

/// Best bid and ask in ticks. `None` if a side is empty or the book is crossed.
pub type Touch = Option<(u64, u64)>;

/// Collects the statistics.
#[derive(Clone, Debug, Default)]
pub struct Collector {
    last_ns: Option<u64>,
    gaps_ns: Vec<u64>,
    sizes: Vec<u64>,
    execution_sizes: Vec<u64>,
    spreads: Vec<u64>,
    /// Twice the mid price, for each of the last events.
    mids: VecDeque<u64>,
    moves: Vec<u64>,
    new: u64,
    placed: u64,
    cancel: u64,
    partial: u64,
    replace: Option<u64>,
    execution: u64,
    aggressors: u64,
    improving: u64,
    joining: u64,
    last_side: Option<Side>,
    same_side: u64,
    side_pairs: u64,
}

/// The statistics of a flow. Prices are in ticks. A replace counts as a cancel and a new order, as
/// it does in market data without replaces.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Statistics {
    pub events: u64,
    pub new_per_mille: u64,
    pub cancel_per_mille: u64,
    pub execution_per_mille: u64,
    /// Proportion of cancels that are partial.
    pub partial_per_mille: u64,
    /// Proportion of cancels that are part of a replace. `None` if the data does not show replaces.
    pub replace_per_mille: Option<u64>,
    /// Mean number of executions per aggressor, in thousandths.
    pub fills_per_mille: u64,
    /// Proportion of new orders that improve the best price of a non-empty side.
    pub improving_per_mille: u64,
    pub joining_per_mille: u64,
    /// Proportion of aggressors on the same side as the previous one.
    pub same_side_per_mille: u64,
    /// Quantiles of the time between events, in thousandths of its mean.
    pub gap_per_mille_of_mean: [u64; 6],
    pub gap_mean_ns: u64,
    /// Proportion of gaps shorter than 1 % of the mean.
    pub short_gaps_per_mille: u64,
    pub size: [u64; 6],
    pub size_mean: u64,
    pub execution_size: [u64; 6],
    pub spread_ticks: [u64; 6],
    /// Movement of the mid price over 100 events in either direction, in half ticks.
    pub move_half_ticks: [u64; 6],
}

impl Collector {
    /// For data that shows replaces.
    pub fn with_replaces() -> Self {
        Self { replace: Some(0), ..Self::default() }
    }

    /// Adds one event, with the best prices after it.
    pub fn event(&mut self, at_ns: u64, observation: Observation, touch: Touch) {
        if let Some(last_ns) = self.last_ns.replace(at_ns) {
            self.gaps_ns.push(at_ns.saturating_sub(last_ns));
        }
        if let Some((bid, ask)) = touch {
            self.touch(bid, ask);
        }
        match observation {
            Observation::New { size, towards } => {
                self.new += 1;
                self.sizes.push(u64::from(size));
                if let Some(towards) = towards {
                    self.placed += 1;
                    self.improving += u64::from(towards > 0);
                    self.joining += u64::from(towards == 0);
                }
            }
            Observation::Cancel { is_partial } => {
                self.cancel += 1;
                self.partial += u64::from(is_partial);
            }
            Observation::Execution { size, side, is_first } => {
                self.execution += 1;
                self.execution_sizes.push(u64::from(size));
                if is_first {
                    self.aggressor(side);
                }
            }
        }
    }

    /// Adds a replace: a cancel and a new order at the same time.
    pub fn replace(&mut self, at_ns: u64, size: u32, towards: Option<i64>, touch: Touch) {
        self.event(at_ns, Observation::Cancel { is_partial: false }, None);
        self.event(at_ns, Observation::New { size, towards }, touch);
        self.replace = self.replace.map(|count| count + 1);
    }

    fn touch(&mut self, bid: u64, ask: u64) {
        self.spreads.push(ask - bid);
        let mid = bid + ask;
        self.mids.push_back(mid);
        if self.mids.len() > MOVE_EVENTS
            && let Some(before) = self.mids.pop_front()
        {
            self.moves.push(mid.abs_diff(before));
        }
    }

    fn aggressor(&mut self, side: Side) {
        self.aggressors += 1;
        if let Some(last) = self.last_side.replace(side) {
            self.side_pairs += 1;
            self.same_side += u64::from(last == side);
        }
    }

    pub fn finish(mut self) -> Statistics {
        let events = self.new + self.cancel + self.execution;
        let per_mille = |part: u64, whole: u64| part * 1000 / whole.max(1);
        let gap_mean_ns = mean(&self.gaps_ns);
        let is_short = |gap: &&u64| **gap * 100 < gap_mean_ns;
        let short = self.gaps_ns.iter().filter(is_short).count() as u64;
        Statistics {
            events,
            new_per_mille: per_mille(self.new, events),
            cancel_per_mille: per_mille(self.cancel, events),
            execution_per_mille: per_mille(self.execution, events),
            partial_per_mille: per_mille(self.partial, self.cancel),
            replace_per_mille: self.replace.map(|count| per_mille(count, self.cancel)),
            fills_per_mille: per_mille(self.execution, self.aggressors),
            improving_per_mille: per_mille(self.improving, self.placed),
            joining_per_mille: per_mille(self.joining, self.placed),
            same_side_per_mille: per_mille(self.same_side, self.side_pairs),
            short_gaps_per_mille: per_mille(short, self.gaps_ns.len() as u64),
            gap_per_mille_of_mean: quantiles(&mut self.gaps_ns).map(|gap| per_mille(gap, gap_mean_ns)),
            gap_mean_ns,
            size_mean: mean(&self.sizes),
            size: quantiles(&mut self.sizes),
            execution_size: quantiles(&mut self.execution_sizes),
            spread_ticks: quantiles(&mut self.spreads),
            move_half_ticks: quantiles(&mut self.moves),
        }
    }
}

fn mean(values: &[u64]) -> u64 {
    let sum: u128 = values.iter().map(|value| u128::from(*value)).sum();
    u64::try_from(sum / values.len().max(1) as u128).unwrap_or(u64::MAX)
}

fn quantiles(values: &mut [u64]) -> [u64; 6] {
    values.sort_unstable();
    let last = values.len().saturating_sub(1);
    QUANTILES.map(|percent| values.get(last * percent / 100).copied().unwrap_or(0))
}

/// Statistics of `events` events of a flow with one symbol, after enough events to fill its book.
pub fn of_flow(options: &FlowOptions, events: usize) -> Result<Statistics, FlowError> {
    let mut flow = Flow::new(options)?;
    let symbol = options.symbols[0];
    let tick = symbol.tick;
    for _ in 0..4 * symbol.live_orders {
        flow.next_event();
    }
    let mut collector = Collector::with_replaces();
    for _ in 0..events {
        observe(&mut flow, tick, &mut collector);
    }
    Ok(collector.finish())
}

fn observe(flow: &mut Flow, tick: u64, collector: &mut Collector) {
    let before = [Side::Buy, Side::Sell].map(|side| flow.best(0, side));
    let event = flow.next_event();
    let touch = flow.best(0, Side::Buy).zip(flow.best(0, Side::Sell)).map(|(bid, ask)| (bid / tick, ask / tick));
    let at_ns = event.at_ns;
    let towards = |side: Side, price: u64| {
        let best = before[side as usize]?;
        Some(towards(side, price, best, tick))
    };
    match event.action {
        FlowAction::Enter { side, price, quantity, .. } => {
            let towards = towards(side, price);
            let size = quantity;
            collector.event(at_ns, Observation::New { size, towards }, touch);
        }
        FlowAction::Aggress { side, .. } => {
            for (at, size) in flow.last_fills().iter().enumerate() {
                let observation = Observation::Execution { size: *size, side: side.opposite(), is_first: at == 0 };
                collector.event(at_ns, observation, touch);
            }
        }
        FlowAction::Cancel { new_total, .. } => {
            let is_partial = new_total > 0;
            collector.event(at_ns, Observation::Cancel { is_partial }, touch);
        }
        FlowAction::Replace { side, price, open, .. } => collector.replace(at_ns, open, towards(side, price), touch),
    }
}

/// Ticks from `best` to `price`. Above 0 the price is an improvement for its side.
pub(super) fn towards(side: Side, price: u64, best: u64, tick: u64) -> i64 {
    let ticks = (price as i64 - best as i64) / tick.max(1) as i64;
    match side {
        Side::Buy => ticks,
        Side::Sell => -ticks,
    }
}
