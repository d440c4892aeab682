//! Counts the instruments that do not trade freely. It runs on the engine's thread, so it reads only a few at a time.

use lockstep_core::StateMachine;
use lockstep_core::inspect::Obstacle;
use lockstep_record::InstrumentId;
use lockstep_runtime::counters::{Counter, CounterId, Counters};

/// The instruments that one call reads. Each may miss the cache a few times.
const INSTRUMENTS_PER_STEP: usize = 64;

#[derive(Debug)]
pub(crate) struct ObstacleMetrics {
    /// In the order of [`Obstacle::ALL`].
    obstructed: Vec<Counter>,
    /// A band can reach its limit and return between two scrapes.
    drift_limits_reached: Counter,
    auction_age: Counter,
    pass: Pass,
    /// One instrument in an auction, and the monotonic time from which it was seen there. When that auction ends,
    /// another is watched, so a long one is found after at most one short one.
    watched: Option<(InstrumentId, u64)>,
}

/// What the current pass over all instruments has found so far.
#[derive(Debug, Default)]
struct Pass {
    visited: usize,
    counts: [u64; Obstacle::ALL.len()],
    /// The watched instrument if it is still in an auction, or else the first one that is.
    in_auction: Option<InstrumentId>,
}

impl ObstacleMetrics {
    pub fn new(counters: &Counters) -> Self {
        Self {
            obstructed: counters.family(CounterId::InstrumentsObstructed),
            drift_limits_reached: counters.counter(CounterId::DriftLimitsReached),
            auction_age: counters.counter(CounterId::AuctionAge),
            pass: Pass::default(),
            watched: None,
        }
    }

    /// Continues the pass, and publishes its result at its end.
    pub fn step(&mut self, machine: &StateMachine, now_ns: u64) {
        let begin = self.pass.visited;
        for (id, obstacle) in machine.obstacles(begin).take(INSTRUMENTS_PER_STEP) {
            self.pass.visited += 1;
            let Some(obstacle) = obstacle else { continue };
            self.pass.counts[obstacle as usize] += 1;
            let is_watched = self.watched.is_some_and(|(watched, _)| watched == id);
            if obstacle == Obstacle::Auction && (is_watched || self.pass.in_auction.is_none()) {
                self.pass.in_auction = Some(id);
            }
        }
        if self.pass.visited - begin == INSTRUMENTS_PER_STEP {
            return;
        }
        let Pass { counts, in_auction, .. } = std::mem::take(&mut self.pass);
        for at_limit in [Obstacle::DriftLimit as usize, Obstacle::HaltedAuction as usize] {
            // Only a rise of the gauge counts, so a fall is clamped to 0.
            self.drift_limits_reached.add(counts[at_limit].saturating_sub(self.obstructed[at_limit].get()));
        }
        for (gauge, count) in self.obstructed.iter().zip(counts) {
            gauge.set(count);
        }
        let Some(id) = in_auction else {
            self.watched = None;
            self.auction_age.set(0);
            return;
        };
        let since_ns = match self.watched {
            Some((watched, since_ns)) if watched == id => since_ns,
            _ => now_ns,
        };
        self.watched = Some((id, since_ns));
        self.auction_age.set((now_ns - since_ns) / 1_000_000_000);
    }
}
