//! Bounds how many requests a second the gateway takes from one connection.
//!
//! A throttle in the log rejects orders. It cannot bound the log itself, because each rejected request is a record, too.
//! Here nothing is refused or lost: the gateway reads the connection more slowly, and TCP slows the client down.

use super::{Connection, Gateway, Out, StreamSource};
use lockstep_net::ConnectionId;
use std::collections::VecDeque;

/// For how long a connection may send as fast as it can, measured in requests at the highest rate.
const AHEAD_NS: u64 = 100_000_000;

#[derive(Debug)]
pub(super) struct Pace {
    /// Time that one request uses up. 0: no bound.
    interval_ns: u64,
    /// Connections which are not read, and when each continues. As all wait equally long, the first is due first.
    slowed: VecDeque<(ConnectionId, u64)>,
}

impl Pace {
    /// `requests_max`: in a second, for each connection. 0: no bound.
    pub fn new(requests_max: u32, slots: usize) -> Self {
        let (interval_ns, places) = match requests_max {
            0 => (0, 0),
            // Not 0, which would be no bound.
            max => ((1_000_000_000 / u64::from(max)).max(1), 2 * slots),
        };
        Self {
            interval_ns,
            slowed: VecDeque::with_capacity(places),
        }
    }

    /// Returns whether the connection has used up its requests.
    #[inline]
    pub fn is_exceeded(&self, connection: &Connection, now_ns: u64) -> bool {
        connection.paid_until_ns > now_ns + AHEAD_NS
    }

    #[inline]
    pub fn count(&self, connection: &mut Connection, now_ns: u64) {
        if self.interval_ns != 0 {
            connection.paid_until_ns = connection.paid_until_ns.max(now_ns) + self.interval_ns;
        }
    }
}

impl<S: StreamSource> Gateway<S> {
    /// Stops reading a connection until it may send again for half of the time.
    #[cold]
    pub(super) fn slow_down(&mut self, id: ConnectionId, out: &mut impl Out) {
        self.counters.slowed.add(1);
        let due_ns = self.now_ns + AHEAD_NS / 2;
        self.pace.slowed.push_back((id, due_ns));
        self.pause(id, out);
    }

    pub(super) fn resume_slowed(&mut self, out: &mut impl Out) {
        let now_ns = self.now_ns;
        while let Some(&(id, due_ns)) = self.pace.slowed.front()
            && due_ns <= now_ns
        {
            self.pace.slowed.pop_front();
            if self.connection(id).is_some_and(|c| !c.ending) {
                self.resume(id, out);
            }
        }
    }
}
