//! Decides how much each connection may receive in a duty cycle, so that one that sends at line rate does not delay
//! others. All drivers use this rule.
//!
//! ```text
//! light   little data, measured over duty cycles, and its socket is empty: it has sent a request and waits
//! heavy   much data, measured in the same way, and its last receive left bytes in the socket
//! ```
//! While a light connection is active, heavy ones get short turns (`short_budget_bytes`). The number of these turns in a
//! duty cycle is the number of other connections that were active in the last cycle, plus one. Heavy connections take
//! them in the order in which they began to wait. So a light connection waits at most for the rest of one such cycle
//! and for its own, however many heavy ones there are. While no light connection is active, all turns are whole,
//! because these cost less for each byte.
//!
//! Connections with equal load are treated equally. One that falls behind while similar ones do not gets a turn in
//! every cycle. One that was light and now has much data does not delay others any more.
//!
//! This rule must never keep a connection waiting for ever, and must never read a clock.

use std::collections::VecDeque;

/// Mean number of bytes that a light connection may receive in a duty cycle in which any connection received something.
/// It is slightly more than one request.
const LIGHT_BYTES_PER_CYCLE: i64 = 64;
/// … and the most that it may save up: a burst of about twenty requests.
const SAVED_BYTES_MAX: i64 = 1_024;
/// Highest debt of a connection, so that one which once had much data can become light again.
const OWED_BYTES_MAX: i64 = 8_192;
/// With this debt a connection is heavy, if it has more data.
const HEAVY_BYTES: i64 = 4_096;
/// A shorter receive is a heartbeat and does not count as a request.
const SPEAKING_BYTES_MIN: usize = 9;
/// Number of short turns of heavy connections after a light one was active: about 50 ms.
const SHORT_BUDGETS: u32 = 4_096;

/// What a connection with bytes may do now.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub(crate) enum Budget {
    Whole,
    Short,
    /// Nothing in this cycle. `next` returns it when its turn comes.
    Later,
}

#[derive(Copy, Clone, Default, Debug)]
struct Load {
    /// Number of bytes that it may still receive and stay light. Negative if it has received more.
    saved: i64,
    /// Cycle in which `saved` was last calculated.
    counted: u64,
    busy: bool,
    /// True if it is in `waiting`.
    waits: bool,
}

/// The load of a driver's connections, by slot. The next connection in a slot inherits the values until its first
/// receives. The worst effect is one short turn.
#[derive(Debug)]
pub(crate) struct Budgets {
    loads: Box<[Load]>,
    /// Heavy connections that wait for their turn, longest wait first.
    waiting: VecDeque<u32>,
    /// Number of cycles in which something was received.
    cycle: u64,
    received: bool,
    /// Number of short turns that are left in this cycle.
    budgets_left: u32,
    /// Number of connections that emptied their sockets in this cycle.
    spoke: u32,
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
            spoke: 0,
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
        let saved = load.saved + cycles * LIGHT_BYTES_PER_CYCLE;
        let left = saved.min(SAVED_BYTES_MAX) - count.min(1 << 20) as i64;
        load.saved = left.max(-OWED_BYTES_MAX);
        load.counted = self.cycle;
        if emptied && count >= SPEAKING_BYTES_MIN {
            self.spoke += 1;
            if left >= 0 {
                self.light = index;
                self.short_budgets_left = SHORT_BUDGETS;
            }
        }
        // It was light and is not any more, so others need not make way for it.
        if left < 0 && self.light == index {
            self.short_budgets_left = 0;
        }
    }

    /// Begins a duty cycle.
    #[inline]
    pub(crate) fn begin_cycle(&mut self) {
        self.budgets_left = 1 + std::mem::take(&mut self.spoke);
        self.cycle += u64::from(std::mem::take(&mut self.received));
    }

    /// Returns what the connection may do now. `Short` uses one of the cycle's turns, so ask only for a connection that
    /// will use it.
    #[inline]
    pub(crate) fn ask(&mut self, index: u32) -> Budget {
        let load = &mut self.loads[index as usize];
        let heavy = load.busy && load.saved <= -HEAVY_BYTES;
        if self.short_budgets_left == 0 || !heavy || self.light == index {
            return Budget::Whole;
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

    /// The next connection whose turn has come. Ask for it, if it still wants to receive.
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

    /// Connection 0 is light, the others heavy.
    fn crowd(heavy: u32) -> Budgets {
        let mut budgets = Budgets::new(heavy + 1);
        for index in 1..=heavy {
            budgets.received(index, 2048, false);
            budgets.received(index, 2048, false);
        }
        budgets.begin_cycle();
        budgets.received(LIGHT, 52, true);
        budgets
    }

    /// Runs one duty cycle in which all connections in `asking` have bytes. Returns the turn of each.
    fn cycle(budgets: &mut Budgets, asking: impl Iterator<Item = u32>) -> Vec<(u32, Budget)> {
        let mut given = Vec::new();
        budgets.begin_cycle();
        while let Some(index) = budgets.next() {
            given.push((index, budgets.ask(index)));
        }
        given.extend(asking.map(|index| (index, budgets.ask(index))));
        given.retain(|(_, budget)| *budget != Budget::Later);
        for (index, budget) in &given {
            if *budget == Budget::Short {
                budgets.received(*index, 512, false);
            }
        }
        given
    }

    #[test]
    fn without_a_light_connection_turns_are_whole() {
        let mut budgets = Budgets::new(4);
        for index in 0..4 {
            budgets.received(index, 2048, false);
            budgets.received(index, 2048, false);
        }
        let given = cycle(&mut budgets, 0..4);
        assert!(given.iter().all(|(_, budget)| *budget == Budget::Whole) && given.len() == 4);
    }

    /// However many connections are heavy, a cycle without other activity has one short turn, and each connection gets
    /// it in order.
    #[test]
    fn heavy_connections_share_the_short_turns_of_a_cycle() {
        let mut budgets = crowd(3);
        // The light connection was active, so there is one turn for it and one more.
        let given = cycle(&mut budgets, 1..4);
        assert_eq!(given, [(1, Budget::Short), (2, Budget::Short)]);
        let mut order = Vec::new();
        for _ in 0..6 {
            // A connection that had its turn has bytes again, and waits after the others.
            let given = cycle(&mut budgets, 1..4);
            assert_eq!(given.len(), 1, "{given:?}");
            order.extend(given.iter().map(|(index, _)| *index));
        }
        assert_eq!(order, [3, 1, 2, 3, 1, 2]);
    }

    #[test]
    fn a_silent_light_connection_is_forgotten_and_no_other_waits_for_ever() {
        let mut budgets = crowd(2);
        budgets.spoke = 0;
        let mut cycles = 0;
        while cycle(&mut budgets, 1..3)
            .iter()
            .all(|(_, budget)| *budget == Budget::Short)
        {
            cycles += 1;
            assert!(cycles <= SHORT_BUDGETS);
        }
        assert_eq!(cycles, SHORT_BUDGETS - 1, "the last one releases who waits");
        let given = cycle(&mut budgets, 1..3);
        assert!(given.len() == 2 && !budgets.has_waiting(), "{given:?}");
    }

    #[test]
    fn heartbeats_do_not_shorten_turns_and_no_connection_shortens_its_own() {
        let mut budgets = Budgets::new(2);
        budgets.received(1, 8192, false);
        for _ in 0..50 {
            budgets.begin_cycle();
            budgets.received(LIGHT, 3, true);
        }
        assert_eq!(budgets.ask(1), Budget::Whole, "heartbeats ask for nothing");
        budgets.begin_cycle();
        budgets.received(LIGHT, 500, true);
        assert_eq!(
            budgets.ask(1),
            Budget::Short,
            "a burst after a silence is light"
        );
        budgets.received(LIGHT, 50, false);
        budgets.begin_cycle();
        assert_eq!(
            budgets.ask(LIGHT),
            Budget::Whole,
            "nobody makes way for itself"
        );
    }

    /// Story: eight sessions sent at the same rate, half of the highest possible one. All fell behind for some
    /// milliseconds. The first that caught up counted as light, and the other seven got short turns, fewer than they
    /// needed, for 50 to 130 ms.
    #[test]
    fn connections_with_equal_load_do_not_shorten_each_other_s_turns() {
        let mut budgets = crowd(7);
        assert_eq!(budgets.ask(1), Budget::Short);
        let mut cycles = 0;
        while budgets.ask(1) != Budget::Whole {
            budgets.begin_cycle();
            budgets.received(LIGHT, 330, true);
            cycles += 1;
            assert!(cycles < 10, "one that has become heavy is made way for");
        }
        for _ in 0..1_000 {
            budgets.begin_cycle();
            budgets.received(LIGHT, 330, true);
            for index in 1..=7 {
                assert_eq!(budgets.ask(index), Budget::Whole);
                budgets.received(index, 2048, false);
            }
        }
    }

    /// Story: eight sessions sent in the same way. A session whose bytes happened to come in small pieces counted as
    /// light, and the others waited for 10 ms.
    #[test]
    fn equals_stay_equals() {
        let mut budgets = Budgets::new(3);
        // Two connections with little data, and a similar one that has fallen behind.
        for _ in 0..1_000 {
            budgets.begin_cycle();
            budgets.received(0, 50, true);
            budgets.received(1, 50, true);
            budgets.received(2, 60, false);
            assert_eq!(budgets.ask(2), Budget::Whole, "it is not heavy");
        }
        // Three connections with much data. None is light, however small the pieces are.
        let mut budgets = Budgets::new(3);
        for _ in 0..1_000 {
            budgets.begin_cycle();
            budgets.received(0, 250, true);
            budgets.received(1, 250, true);
            budgets.received(2, 2048, false);
            assert_eq!(budgets.ask(2), Budget::Whole);
        }
        // Even next to a light connection, one that falls behind has a turn in every cycle in which similar ones were
        // active.
        let mut budgets = Budgets::new(4);
        for round in 0..1_000 {
            budgets.begin_cycle();
            assert!(budgets.next().is_none(), "nobody waits");
            budgets.received(0, 50, true);
            budgets.received(1, 250, true);
            budgets.begin_cycle();
            budgets.received(2, 512, false);
            budgets.received(3, 512, false);
            for index in 2..4 {
                let expected = if round < 10 {
                    Budget::Whole
                } else {
                    Budget::Short
                };
                let given = budgets.ask(index);
                assert!(given == expected || round < 20, "{round} {given:?}");
            }
        }
    }
}
