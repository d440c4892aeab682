//! Limits the rate at which requests are read from one connection.
//!
//! A throttle in the state machine rejects orders, but cannot limit the growth of the log, because each rejected
//! request is a record too. This limit rejects and drops nothing: the connection is read more slowly, and TCP applies
//! backpressure. Excessive executions (`window.rs`) and long scans consume the same budget, also if requests do not.

use crate::{Connection, OrderEntry, Out, StreamSource};
use lockstep_net::ConnectionId;
use lockstep_pipeline::egress::Scan;
use std::collections::VecDeque;

/// The permitted burst, as the time that it would take at the maximum rate.
const BURST_NS: u64 = 100_000_000;
/// Time that an excessive execution consumes. It is more than ten times its cost, so the engine is mostly free for
/// others.
const EXECUTION_NS: u64 = 10_000;
/// The same for each order that a scan has visited in vain.
const VISIT_NS: u64 = 2_000;

#[derive(Debug)]
pub(crate) struct RateLimiter {
    /// Time that one request consumes. 0: no limit.
    interval_ns: u64,
    /// Paused connections, and when each resumes. All wait equally long, so the queue is sorted by
    /// that time.
    slowed: VecDeque<(ConnectionId, u64)>,
}

impl RateLimiter {
    /// `requests_max` is per second and per connection. 0: no limit.
    pub fn new(requests_max: u32, slots: usize) -> Self {
        let interval_ns = match requests_max {
            0 => 0,
            // At least 1, because 0 means no limit.
            max => (1_000_000_000 / u64::from(max)).max(1),
        };
        Self { interval_ns, slowed: VecDeque::with_capacity(2 * slots) }
    }

    /// Returns whether the connection has exhausted its burst.
    #[inline]
    pub fn is_exceeded(&self, connection: &Connection, now_ns: u64) -> bool {
        connection.paid_until_ns > now_ns + BURST_NS
    }

    #[inline]
    pub fn count(&self, connection: &mut Connection, now_ns: u64) {
        if self.interval_ns != 0 {
            connection.paid_until_ns = connection.paid_until_ns.max(now_ns) + self.interval_ns;
        }
    }
}

#[cold]
pub(crate) fn charge_execution(connection: &mut Connection, now_ns: u64) {
    charge(connection, EXECUTION_NS, now_ns);
}

#[inline]
fn charge(connection: &mut Connection, cost_ns: u64, now_ns: u64) {
    connection.paid_until_ns = connection.paid_until_ns.max(now_ns) + cost_ns;
}

impl<S: StreamSource> OrderEntry<S> {
    /// Charges a scan to the connection of its session. Unlike an execution, it has no free allowance, because it costs
    /// its sender no fee.
    #[cold]
    pub(crate) fn charge_scan(&mut self, scan: Scan) {
        let slot = self.sessions.get(scan.session.0 as usize).and_then(|entry| entry.slot);
        if let Some(connection) = slot.and_then(|slot| self.connections[slot as usize].as_mut()) {
            connection.window.count_scan(scan.visits);
            charge(connection, u64::from(scan.visits) * VISIT_NS, self.now_ns);
        }
    }

    /// Pauses a connection until half of its burst is available again.
    #[cold]
    pub(crate) fn slow_down(&mut self, id: ConnectionId, out: &mut impl Out) {
        self.counters.slowed.add(1);
        let due_ns = self.now_ns + BURST_NS / 2;
        self.rate_limiter.slowed.push_back((id, due_ns));
        self.pause(id, out);
    }

    pub(crate) fn resume_slowed(&mut self, out: &mut impl Out) {
        let now_ns = self.now_ns;
        while let Some(&(id, due_ns)) = self.rate_limiter.slowed.front()
            && due_ns <= now_ns
        {
            self.rate_limiter.slowed.pop_front();
            if self.connection(id).is_some_and(|c| !c.ending) {
                self.resume(id, out);
            }
        }
    }
}
