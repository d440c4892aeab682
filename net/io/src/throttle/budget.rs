//! Decides how much each connection may receive in a duty cycle, so that one that sends at line rate does not delay
//! others. All drivers use this rule.
//!
//! ```text
//! light   low average volume, and its socket is drained: it has sent a request and waits
//! heavy   high average volume, and its last receive left bytes in the socket
//! ```
//! While a light connection is active, heavy ones get short budgets (`short_budget_bytes`). The
//! number of these in a duty cycle is the number of other connections that were active in the last
//! cycle, plus one. Heavy connections get them in FIFO order. So a light connection waits at most
//! for the rest of one such cycle and for its own, however many heavy ones there are. While no
//! light connection is active, all budgets are full, which costs less per byte.
//!
//! Connections with equal load are treated equally. One that falls behind while similar ones do not
//! is served in every cycle. A light connection that becomes heavy loses its priority.
//!
//! This rule must never starve a connection, and must never read a clock.

use std::collections::VecDeque;

/// Mean number of bytes that a light connection may receive in a duty cycle in which any connection received something.
/// It is slightly more than one request.
const LIGHT_BYTES_PER_CYCLE: i64 = 64;
/// Maximum credit of a connection: a burst of about twenty requests.
const CREDIT_BYTES_MAX: i64 = 1_024;
/// Maximum debt of a connection, so that a heavy one can become light again.
const DEBT_BYTES_MAX: i64 = 8_192;
/// With this debt a connection is heavy, if it has more data.
const HEAVY_BYTES: i64 = 4_096;
/// A shorter receive is a heartbeat and does not count as a request.
const REQUEST_BYTES_MIN: usize = 9;
/// Number of short budgets that heavy connections get after a light one was active: about 50 ms.
const SHORT_BUDGETS: u32 = 4_096;

/// How much a readable connection may receive now.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub(crate) enum Budget {
    Full,
    Short,
    /// Nothing in this cycle. The connection is queued, and `next` returns it later.
    Later,
}

#[derive(Copy, Clone, Default, Debug)]
struct Load {
    /// Credit: the bytes that it may still receive and stay light. Negative if it has received
    /// more.
    credit: i64,
    /// Cycle in which `credit` was last calculated.
    counted: u64,
    busy: bool,
    /// True if it is in `waiting`.
    waits: bool,
}

/// The load of a driver's connections, by slot. The next connection in a slot inherits the values until its first
/// receives. The worst effect is one short budget.
#[derive(Debug)]
pub(crate) struct Budgets {
    loads: Box<[Load]>,
    /// Heavy connections that wait for a budget, in FIFO order.
    waiting: VecDeque<u32>,
    /// Number of cycles in which something was received.
    cycle: u64,
    received: bool,
    /// Number of short budgets that are left in this cycle.
    budgets_left: u32,
    /// Number of connections that emptied their sockets in this cycle.
    active: u32,
    short_budgets_left: u32,
    /// The light connection that was active last.
    light: u32,
}

impl Budgets {
    pub(crate) fn new(connections_max: u32) -> Self {
        let count = connections_max as usize;
        Self {
            loads: vec![Load::default(); count].into_boxed_slice(),
            waiting: VecDeque::with_capacity(count),
            cycle: 0,
            received: false,
            budgets_left: 1,
            active: 0,
            short_budgets_left: 0,
            light: u32::MAX,
        }
    }

    /// Records a receive of `count` bytes. `emptied`: the socket has no more.
    #[inline]
    pub(crate) fn received(&mut self, index: u32, count: usize, emptied: bool) {
        self.received = true;
        let load = &mut self.loads[index as usize];
        load.busy = !emptied;
        // Bounded before the multiplication, because a connection may be silent for a very long time.
        let cycles = (self.cycle - load.counted).min(1 << 20) as i64;
        let credit = load.credit + cycles * LIGHT_BYTES_PER_CYCLE;
        let left = credit.min(CREDIT_BYTES_MAX) - count.min(1 << 20) as i64;
        load.credit = left.max(-DEBT_BYTES_MAX);
        load.counted = self.cycle;
        if emptied && count >= REQUEST_BYTES_MIN {
            self.active += 1;
            if left >= 0 {
                self.light = index;
                self.short_budgets_left = SHORT_BUDGETS;
            }
        }
        // It is no longer light, so it loses its priority.
        if left < 0 && self.light == index {
            self.short_budgets_left = 0;
        }
    }

    /// Begins a duty cycle.
    #[inline]
    pub(crate) fn begin_cycle(&mut self) {
        self.budgets_left = 1 + std::mem::take(&mut self.active);
        self.cycle += u64::from(std::mem::take(&mut self.received));
    }

    /// Returns the connection's budget. `Short` consumes one of the cycle's short budgets, so call
    /// this only for a connection that will receive.
    #[inline]
    pub(crate) fn acquire(&mut self, index: u32) -> Budget {
        let load = &mut self.loads[index as usize];
        let heavy = load.busy && load.credit <= -HEAVY_BYTES;
        if self.short_budgets_left == 0 || !heavy || self.light == index {
            return Budget::Full;
        }
        if self.budgets_left == 0 {
            if !load.waits {
                load.waits = true;
                self.waiting.push_back(index);
            }
            return Budget::Later;
        }
        self.budgets_left -= 1;
        self.short_budgets_left -= 1;
        Budget::Short
    }

    /// The next queued connection that can be served. Call `acquire` for it if it still wants to
    /// receive.
    #[inline]
    pub(crate) fn next(&mut self) -> Option<u32> {
        if self.budgets_left == 0 && self.short_budgets_left > 0 {
            return None;
        }
        let index = self.waiting.pop_front()?;
        self.loads[index as usize].waits = false;
        Some(index)
    }

    /// Returns whether any connection waits.
    #[inline]
    pub(crate) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIGHT: u32 = 0;

    /// Connection 0 is light, and the rest are heavy.
    fn mixed_load(heavy: u32) -> Budgets {
        let mut budgets = Budgets::new(heavy + 1);
        for index in 1..=heavy {
            budgets.received(index, 2048, false);
            budgets.received(index, 2048, false);
        }
        budgets.begin_cycle();
        budgets.received(LIGHT, 52, true);
        budgets
    }

    /// Runs one duty cycle in which all connections in `readable` have bytes. Returns the budget of
    /// each.
    fn cycle(budgets: &mut Budgets, readable: impl Iterator<Item = u32>) -> Vec<(u32, Budget)> {
        let mut given = Vec::new();
        budgets.begin_cycle();
        while let Some(index) = budgets.next() {
            given.push((index, budgets.acquire(index)));
        }
        given.extend(readable.map(|index| (index, budgets.acquire(index))));
        given.retain(|(_, budget)| *budget != Budget::Later);
        for (index, budget) in &given {
            if *budget == Budget::Short {
                budgets.received(*index, 512, false);
            }
        }
        given
    }

    #[test]
    fn budgets_are_full_without_a_light_connection() {
        let mut budgets = Budgets::new(4);
        for index in 0..4 {
            budgets.received(index, 2048, false);
            budgets.received(index, 2048, false);
        }
        let given = cycle(&mut budgets, 0..4);
        assert!(given.iter().all(|(_, budget)| *budget == Budget::Full) && given.len() == 4);
    }

    /// However many connections are heavy, a cycle without other activity has one short budget,
    /// assigned round-robin.
    #[test]
    fn heavy_connections_share_the_short_budgets_of_a_cycle() {
        let mut budgets = mixed_load(3);
        // The light connection was active, so there is one budget for it and one more.
        let given = cycle(&mut budgets, 1..4);
        assert_eq!(given, [(1, Budget::Short), (2, Budget::Short)]);
        let mut order = Vec::new();
        for _ in 0..6 {
            // A connection that was served has bytes again, and goes to the back of the queue.
            let given = cycle(&mut budgets, 1..4);
            assert_eq!(given.len(), 1, "{given:?}");
            order.extend(given.iter().map(|(index, _)| *index));
        }
        assert_eq!(order, [3, 1, 2, 3, 1, 2]);
    }

    #[test]
    fn idle_light_connection_expires_and_none_starves() {
        let mut budgets = mixed_load(2);
        budgets.active = 0;
        let mut cycles = 0;
        while cycle(&mut budgets, 1..3).iter().all(|(_, budget)| *budget == Budget::Short) {
            cycles += 1;
            assert!(cycles <= SHORT_BUDGETS);
        }
        assert_eq!(cycles, SHORT_BUDGETS - 1, "the last one releases the queue");
        let given = cycle(&mut budgets, 1..3);
        assert!(given.len() == 2 && !budgets.has_waiting(), "{given:?}");
    }

    #[test]
    fn heartbeats_and_own_traffic_do_not_shorten_budgets() {
        let mut budgets = Budgets::new(2);
        budgets.received(1, 8192, false);
        for _ in 0..50 {
            budgets.begin_cycle();
            budgets.received(LIGHT, 3, true);
        }
        assert_eq!(budgets.acquire(1), Budget::Full, "heartbeats are not requests");
        budgets.begin_cycle();
        budgets.received(LIGHT, 500, true);
        assert_eq!(budgets.acquire(1), Budget::Short, "a burst after a silence is light");
        budgets.received(LIGHT, 50, false);
        budgets.begin_cycle();
        assert_eq!(budgets.acquire(LIGHT), Budget::Full, "a connection does not throttle itself");
    }

    /// Regression: eight sessions sent at the same rate, half of the highest possible one. All fell behind for some
    /// milliseconds. The first that caught up counted as light, and the other seven got short budgets, fewer than they
    /// needed, for 50 to 130 ms.
    #[test]
    fn equal_loads_do_not_throttle_each_other() {
        let mut budgets = mixed_load(7);
        assert_eq!(budgets.acquire(1), Budget::Short);
        let mut cycles = 0;
        while budgets.acquire(1) != Budget::Full {
            budgets.begin_cycle();
            budgets.received(LIGHT, 330, true);
            cycles += 1;
            assert!(cycles < 10, "a heavy connection kept its priority");
        }
        for _ in 0..1_000 {
            budgets.begin_cycle();
            budgets.received(LIGHT, 330, true);
            for index in 1..=7 {
                assert_eq!(budgets.acquire(index), Budget::Full);
                budgets.received(index, 2048, false);
            }
        }
    }

    /// Regression: eight sessions sent in the same way. A session whose bytes happened to come in small pieces counted
    /// as light, and the other seven waited for 10 ms.
    #[test]
    fn equal_loads_get_equal_budgets() {
        let mut budgets = Budgets::new(3);
        // Two connections with little data, and a similar one that has fallen behind.
        for _ in 0..1_000 {
            budgets.begin_cycle();
            budgets.received(0, 50, true);
            budgets.received(1, 50, true);
            budgets.received(2, 60, false);
            assert_eq!(budgets.acquire(2), Budget::Full, "it is not heavy");
        }
        // Three connections with much data. None is light, however small the pieces are.
        let mut budgets = Budgets::new(3);
        for _ in 0..1_000 {
            budgets.begin_cycle();
            budgets.received(0, 250, true);
            budgets.received(1, 250, true);
            budgets.received(2, 2048, false);
            assert_eq!(budgets.acquire(2), Budget::Full);
        }
        // Even next to a light connection, one that falls behind is served in every cycle in which similar ones were
        // active.
        let mut budgets = Budgets::new(4);
        for round in 0..1_000 {
            budgets.begin_cycle();
            assert!(budgets.next().is_none(), "the queue is empty");
            budgets.received(0, 50, true);
            budgets.received(1, 250, true);
            budgets.begin_cycle();
            budgets.received(2, 512, false);
            budgets.received(3, 512, false);
            for index in 2..4 {
                let expected = if round < 10 { Budget::Full } else { Budget::Short };
                let given = budgets.acquire(index);
                assert!(given == expected || round < 20, "{round} {given:?}");
            }
        }
    }
}
