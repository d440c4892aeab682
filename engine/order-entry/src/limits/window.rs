//! Limits the matching work that one connection can put ahead of other sessions' requests (decision 0113).
//!
//! A sequenced request is applied before all later ones, and its cost is known only then. So the limit is on what
//! unanswered orders *could* cost: an order has at most one execution for each unit of its quantity. Like TCP's
//! congestion window, the limit starts small, doubles while the orders turn out to be cheap, and shrinks when they do
//! not. Nothing is rejected.
//!
//! A post-only order cannot execute, so it weighs nothing. An order with a minimum quantity first scans the book, and
//! that cost does not depend on its quantity. It fills much of the window, until the connection's scans prove short.

use crate::{OrderEntry, Out, StreamSource};
use lockstep_net::ConnectionId;
use lockstep_record::ouch::post_only;
use lockstep_wire::ouch::{Appendage, Inbound, OptionTag};

/// The most that one order counts: the default of the feature `work_max`.
const WEIGHT_MAX: u32 = 10_000;
const LIMIT_MIN: u64 = 2 * WEIGHT_MAX as u64;
const LIMIT_MAX: u64 = 32 * WEIGHT_MAX as u64;
/// Executions per round trip that count as ordinary trading: about 2 ms of the engine's time.
const EXECUTIONS_FREE: u64 = 4_096;

/// How many orders with a minimum quantity fit in the window for each millisecond that a commit takes. Where every
/// request waits for a slow commit anyway, more scans can precede it before they double its wait.
const SCANS_MIN: u32 = 2;
/// That is about 30,000 a second, which is more than the presets' rate limit. They may all turn out to be long.
const SCANS_MAX: u32 = 32;
/// After [`SCANS_IDLE_NS`] without such an order, the book may be another, and the number falls to this.
const SCANS_AFTER_IDLE: u32 = 8;
const SCANS_IDLE_NS: u64 = 100_000_000;
/// Orders that scans may visit in vain per round trip: less than 1 ms of the engine's time.
const VISITS_FREE: u64 = 4_096;

/// The unanswered requests of one connection. They are released in two groups, so `in_flight` may include answered
/// ones.
#[derive(Debug)]
pub(crate) struct Window {
    limit: u64,
    /// The weight of the requests before the frame `end` of the ingress ring.
    in_flight: u64,
    end: u64,
    /// The part of `in_flight` before the frame `older_end`.
    older: u64,
    older_end: u64,
    /// The number of requests in `in_flight`, and in `older`.
    requests: u32,
    older_requests: u32,
    /// Since the last release: the connection's executions as an aggressor, and its scans' visits in vain.
    executions: u64,
    visits: u64,
    /// How many orders with a minimum quantity fit in the window for each millisecond of a commit, and when the last
    /// was weighed (monotonic ns).
    scans: u32,
    scanned_ns: u64,
}

impl Window {
    pub const NEW: Self = Self {
        limit: LIMIT_MIN,
        in_flight: 0,
        end: 0,
        older: 0,
        older_end: 0,
        requests: 0,
        older_requests: 0,
        executions: 0,
        visits: 0,
        scans: SCANS_MIN,
        scanned_ns: 0,
    };

    /// The number of unanswered requests, or up to twice as many.
    #[inline]
    pub fn requests(&self) -> u32 {
        self.requests
    }

    /// The most executions that a request can have as an aggressor, or the equivalent of its scan. `commit_ns` is
    /// the time that a commit takes.
    #[inline(always)]
    pub fn weight(&mut self, request: &Inbound<'_>, commit_ns: u64, now_ns: u64) -> u64 {
        let (quantity, options) = match request {
            Inbound::EnterOrder(order) => (order.quantity(), order.appendage()),
            Inbound::ReplaceOrder(order) => (order.quantity(), order.appendage()),
            _ => return 0,
        };
        let weight = quantity.min(WEIGHT_MAX);
        if options.is_empty() { weight } else { self.weight_with(weight, options, commit_ns, now_ns) }.into()
    }

    /// The state machine rejects an order that repeats an option. It gives a replacement the original's PostOnly, but
    /// order entry does not know the original.
    fn weight_with(&mut self, mut weight: u32, options: Appendage<'_>, commit_ns: u64, now_ns: u64) -> u32 {
        let mut has_minimum = false;
        for option in options.elements() {
            match option.tag {
                OptionTag::POST_ONLY if option.value::<u8>() == Some(post_only::YES) => weight = 0,
                OptionTag::MIN_QUANTITY => has_minimum |= option.value::<u32>() != Some(0),
                _ => {}
            }
        }
        if !has_minimum {
            return weight;
        }
        if now_ns - std::mem::replace(&mut self.scanned_ns, now_ns) > SCANS_IDLE_NS {
            self.scans = self.scans.min(SCANS_AFTER_IDLE);
        }
        let scans = u64::from(self.scans) * commit_ns.div_ceil(1_000_000).max(1);
        weight.max((self.limit / scans) as u32)
    }

    #[inline]
    pub fn admits(&self, weight: u64) -> bool {
        self.in_flight + weight <= self.limit
    }

    /// Counts a request that becomes this frame of the ingress ring.
    #[inline]
    pub fn add(&mut self, weight: u64, frame: u64) {
        self.in_flight += weight;
        self.requests += 1;
        self.end = frame + 1;
    }

    /// Returns whether the execution exceeds ordinary trading.
    #[inline]
    pub fn count_execution(&mut self) -> bool {
        self.executions += 1;
        self.executions > EXECUTIONS_FREE
    }

    /// Counts the orders that a scan has visited in vain.
    pub fn count_scan(&mut self, visits: u32) {
        self.visits += u64::from(visits);
    }

    /// Releases requests before the frame `answered`.
    #[inline]
    pub fn release(&mut self, answered: u64) {
        if answered < self.older_end {
            return;
        }
        if self.executions > EXECUTIONS_FREE {
            self.limit = (self.in_flight * EXECUTIONS_FREE / self.executions).max(LIMIT_MIN);
        }
        if self.visits > VISITS_FREE {
            self.scans = SCANS_MIN;
        }
        (self.executions, self.visits) = (0, 0);
        (self.in_flight, self.requests) = if answered < self.end {
            (self.in_flight - self.older, self.requests - self.older_requests)
        } else {
            (0, 0)
        };
        (self.older, self.older_requests, self.older_end) = (self.in_flight, self.requests, self.end);
    }

    /// Called when all requests of a full window have been answered. It has been full since `full_ns`.
    fn reopen(&mut self, full_ns: u64, now_ns: u64) {
        if 2 * self.executions <= EXECUTIONS_FREE {
            self.limit = (2 * self.limit).min(LIMIT_MAX);
        }
        if 4 * self.visits <= VISITS_FREE {
            self.scans = (4 * self.scans).min(SCANS_MAX);
        }
        // Waiting for a slow commit is not being idle.
        if self.scanned_ns >= full_ns {
            self.scanned_ns = now_ns;
        }
    }
}

impl<S: StreamSource> OrderEntry<S> {
    /// Pauses a connection until all requests so far have been answered.
    #[cold]
    pub(crate) fn await_window(&mut self, id: ConnectionId, out: &mut impl Out) {
        self.counters.window_full.add(1);
        self.awaiting_window.push_back((id, self.ingress.frames(), self.now_ns));
        self.pause(id, out);
    }

    #[inline(never)]
    pub(crate) fn reopen_windows(&mut self, out: &mut impl Out) {
        let now_ns = self.now_ns;
        while let Some(&(id, end, full_ns)) = self.awaiting_window.front()
            && end <= self.answered
        {
            self.awaiting_window.pop_front();
            if let Some(connection) = self.connection(id).filter(|c| !c.ending) {
                connection.window.reopen(full_ns, now_ns);
                self.resume(id, out);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fills the window with the largest orders, and answers each with this many executions. Returns the number of
    /// orders.
    fn round_trip(window: &mut Window, executions: u64) -> u64 {
        let first = window.end;
        window.release(first);
        while window.admits(WEIGHT_MAX.into()) {
            window.add(WEIGHT_MAX.into(), window.end);
        }
        let orders = window.end - first;
        for _ in 0..orders * executions {
            window.count_execution();
        }
        window.reopen(0, 0);
        orders
    }

    #[test]
    fn the_window_follows_the_cost_of_the_orders() {
        let mut window = Window::NEW;
        let executions = [10_000, 10_000, 1, 1, 1, 1, 1, 512, 512, 10_000, 0, 0];
        assert_eq!(executions.map(|each| round_trip(&mut window, each)), [2, 2, 2, 4, 8, 16, 32, 32, 8, 8, 2, 4]);
    }

    /// An Enter Order or a Replace Order of this quantity, with these options.
    fn request(kind: u8, quantity: u32, options: &[u8]) -> Vec<u8> {
        let (length, quantity_at) = if kind == b'O' { (45, 6) } else { (38, 9) };
        let mut bytes = vec![kind; length];
        bytes[quantity_at..][..4].copy_from_slice(&quantity.to_be_bytes());
        bytes.extend((options.len() as u16).to_be_bytes());
        bytes.extend(options);
        bytes
    }

    const MINIMUM: [u8; 6] = [5, 3, 0, 0, 0, 2];

    /// Regression: 200 post-only quotes of 10,000 units took seven commits in series.
    #[test]
    fn only_requests_that_are_themselves_post_only_weigh_nothing() {
        let post_only = [2, 12, post_only::YES];
        let cases: [(&[u8], u64); 6] = [
            (&[], 700),
            (&post_only, 0),
            (&[2, 12, post_only::NO], 700),
            (&[5, 3, 0, 0, 0, 0], 700),
            (&MINIMUM, 10_000),
            (&[&MINIMUM[..], &post_only].concat(), 10_000),
        ];
        for kind in *b"OU" {
            for (options, expected) in cases {
                let mut window = Window::NEW;
                let weight = window.weight(&Inbound::parse(&request(kind, 700, options)).unwrap(), 0, 0);
                assert_eq!(weight, expected, "{options:?}");
            }
        }
    }

    /// Returns a function that fills a new window with small fill-or-kill orders after `idle_ms`, lets each visit
    /// `visits` orders in vain, and returns their number.
    fn round_trips(commit_ns: u64) -> impl FnMut((u64, u32)) -> u64 {
        let mut window = Window::NEW;
        let mut now_ns = 0;
        move |(idle_ms, visits)| {
            now_ns += idle_ms * 1_000_000;
            let first = window.end;
            window.release(first);
            let weight = window.weight(&Inbound::parse(&request(b'O', 2, &MINIMUM)).unwrap(), commit_ns, now_ns);
            while window.admits(weight) {
                window.add(weight, window.end);
            }
            let orders = window.end - first;
            window.count_scan(orders as u32 * visits);
            // The responses take longer than the weight is remembered.
            let full_ns = now_ns;
            now_ns += 2 * SCANS_IDLE_NS;
            window.reopen(full_ns, now_ns);
            orders
        }
    }

    const ATTACK: [(u64, u32); 4] = [(101, 1_000), (0, 1_000), (0, 1_000), (0, 1_000)];

    /// Regression: small fill-or-kill orders weighed their quantity, although each visited 1,000 orders. A burst of
    /// them delayed all pairs by 225 ms.
    #[test]
    fn the_window_follows_the_length_of_the_scans() {
        let mut round_trip = round_trips(100_000);
        assert_eq!([(0, 0); 4].map(&mut round_trip), [2, 8, 32, 32], "a broker's orders");
        assert_eq!(ATTACK.map(&mut round_trip), [8, 2, 2, 2]);
        assert_eq!([(0, 0); 5].map(&mut round_trip), [2, 8, 32, 32, 32], "the book has changed");
        assert_eq!([(0, 1_000); 2].map(&mut round_trip), [32, 2], "an attack directly after short scans");
    }

    /// Regression: with voters 20 ms apart, a broker's burst of 100 fill-or-kill orders took three or four commits.
    #[test]
    fn more_scans_fit_if_a_commit_is_slow() {
        let mut round_trip = round_trips(20_000_000);
        assert_eq!([(0, 0); 4].map(&mut round_trip), [40, 160, 640, 640], "a broker's orders");
        assert_eq!(ATTACK.map(&mut round_trip), [160, 40, 40, 40]);
    }

    /// As `bench order --in-flight 256`: the connection always has unanswered orders.
    #[test]
    fn a_pipelined_session_is_never_paused_once_its_window_has_grown() {
        let mut window = Window { limit: 4 * LIMIT_MIN, ..Window::NEW };
        for frame in 0..100_000u64 {
            window.release(frame.saturating_sub(256));
            assert!(window.admits(100) && !window.count_execution(), "{frame}: {window:?}");
            window.add(100, frame);
        }
    }
}
