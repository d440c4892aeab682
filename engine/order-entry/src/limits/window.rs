//! Limits the matching work that one connection can put ahead of other sessions' requests (decision 0113).
//!
//! A sequenced request is applied before all later ones, and its cost is known only then. So the limit is on what
//! unanswered orders *could* cost: an order has at most one execution for each unit of its quantity. Like TCP's
//! congestion window, the limit starts small, doubles while the orders turn out to be cheap, and shrinks when they do
//! not. Nothing is rejected.

use crate::{OrderEntry, Out, StreamSource};
use lockstep_net::ConnectionId;
use lockstep_wire::ouch::Inbound;

/// The most that one order counts: the default of the feature `work_max`.
const WEIGHT_MAX: u32 = 10_000;
const LIMIT_MIN: u64 = 2 * WEIGHT_MAX as u64;
const LIMIT_MAX: u64 = 32 * WEIGHT_MAX as u64;
/// Executions per round trip that count as ordinary trading: about 2 ms of the engine's time.
const EXECUTIONS_FREE: u64 = 4_096;

/// The most executions that a request can have as an aggressor.
#[inline(always)]
pub(crate) fn weight(request: &Inbound<'_>) -> u64 {
    let quantity = match request {
        Inbound::EnterOrder(order) => order.quantity(),
        Inbound::ReplaceOrder(order) => order.quantity(),
        _ => 0,
    };
    quantity.min(WEIGHT_MAX).into()
}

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
    /// The connection's executions as an aggressor since the last release.
    executions: u64,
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
    };

    /// The number of unanswered requests, or up to twice as many.
    #[inline]
    pub fn requests(&self) -> u32 {
        self.requests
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

    /// Releases requests before the frame `answered`.
    #[inline]
    pub fn release(&mut self, answered: u64) {
        if answered < self.older_end {
            return;
        }
        if self.executions > EXECUTIONS_FREE {
            self.limit = (self.in_flight * EXECUTIONS_FREE / self.executions).max(LIMIT_MIN);
        }
        self.executions = 0;
        (self.in_flight, self.requests) = if answered < self.end {
            (self.in_flight - self.older, self.requests - self.older_requests)
        } else {
            (0, 0)
        };
        (self.older, self.older_requests, self.older_end) = (self.in_flight, self.requests, self.end);
    }

    /// Called when all requests of a full window have been answered.
    fn reopen(&mut self) {
        if 2 * self.executions <= EXECUTIONS_FREE {
            self.limit = (2 * self.limit).min(LIMIT_MAX);
        }
    }
}

impl<S: StreamSource> OrderEntry<S> {
    /// Pauses a connection until all requests so far have been answered.
    #[cold]
    pub(crate) fn await_window(&mut self, id: ConnectionId, out: &mut impl Out) {
        self.counters.window_full.add(1);
        self.awaiting_window.push_back((id, self.ingress.frames()));
        self.pause(id, out);
    }

    #[inline(never)]
    pub(crate) fn reopen_windows(&mut self, out: &mut impl Out) {
        while let Some(&(id, end)) = self.awaiting_window.front()
            && end <= self.answered
        {
            self.awaiting_window.pop_front();
            if let Some(connection) = self.connection(id).filter(|c| !c.ending) {
                connection.window.reopen();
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
        window.reopen();
        orders
    }

    #[test]
    fn the_window_follows_the_cost_of_the_orders() {
        let mut window = Window::NEW;
        let executions = [10_000, 10_000, 1, 1, 1, 1, 1, 512, 512, 10_000, 0, 0];
        assert_eq!(executions.map(|each| round_trip(&mut window, each)), [2, 2, 2, 4, 8, 16, 32, 32, 8, 8, 2, 4]);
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
