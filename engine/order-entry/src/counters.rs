//! The metrics that order entry writes.

use lockstep_runtime::counters::{Counter, CounterId, Counters};

#[derive(Debug)]
pub(super) struct OrderEntryCounters {
    pub accepted: Counter,
    pub open: Counter,
    pub logins_accepted: Counter,
    pub logins_rejected: Counter,
    pub logins_limited: Counter,
    pub hashed: Counter,
    pub violations: Counter,
    pub messages_in: Counter,
    pub messages_out: Counter,
    pub replayed: Counter,
    pub ingress_full: Counter,
    pub lagging: Counter,
    pub heartbeats: Counter,
    pub timed_out: Counter,
    pub earlier: Counter,
    pub evicted: Counter,
    pub refused: Counter,
    pub slowed: Counter,
    pub window_full: Counter,
    pub logged_in: Counter,
    pub send_blocked: Counter,
    pub send_buffer_full: Counter,
    pub stalled: Counter,
    pub gateways: Counter,
    pub resumed: Counter,
    pub resumes_refused: Counter,
    /// By the discriminant of `DisconnectCause`.
    pub disconnects: Vec<Counter>,
}

impl OrderEntryCounters {
    pub fn new(counters: &Counters) -> Self {
        Self {
            accepted: counters.counter(CounterId::ConnectionsAccepted),
            open: counters.counter(CounterId::ConnectionsOpen),
            logins_accepted: counters.counter(CounterId::LoginsAccepted),
            logins_rejected: counters.counter(CounterId::LoginsRejected),
            logins_limited: counters.counter(CounterId::LoginsLimited),
            hashed: counters.counter(CounterId::PasswordsHashed),
            violations: counters.counter(CounterId::Violations),
            messages_in: counters.counter(CounterId::MessagesIn),
            messages_out: counters.counter(CounterId::MessagesOut),
            replayed: counters.counter(CounterId::MessagesReplayed),
            ingress_full: counters.counter(CounterId::IngressFull),
            lagging: counters.counter(CounterId::SessionsReplaying),
            heartbeats: counters.counter(CounterId::HeartbeatsOut),
            timed_out: counters.counter(CounterId::PeersTimedOut),
            earlier: counters.counter(CounterId::EarlierDayReaders),
            evicted: counters.counter(CounterId::ConnectionsEvicted),
            refused: counters.counter(CounterId::ConnectionsRefused),
            slowed: counters.counter(CounterId::ConnectionsThrottled),
            window_full: counters.counter(CounterId::RequestWindowFull),
            logged_in: counters.counter(CounterId::SessionsLoggedIn),
            send_blocked: counters.counter(CounterId::SessionsSendBlocked),
            send_buffer_full: counters.counter(CounterId::SendBufferFull),
            stalled: counters.counter(CounterId::ConnectionsStalled),
            gateways: counters.counter(CounterId::GatewaysConnected),
            resumed: counters.counter(CounterId::LinksResumed),
            resumes_refused: counters.counter(CounterId::LinkResumesRefused),
            disconnects: counters.family(CounterId::Disconnects),
        }
    }

    /// Call it whenever a session loses its connection.
    pub fn count_logout(&self) {
        self.logged_in.set(self.logged_in.get().saturating_sub(1));
    }
}
