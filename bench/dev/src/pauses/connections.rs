//! Order entry with a connection for each session, without a network. The cases write their records past it, so it
//! only delivers.

use anyhow::Result;
use lockstep_config::Config;
use lockstep_journal::storage::{DirectStorage, MemoryStorage};
use lockstep_net::ConnectionId;
use lockstep_order_entry::passwords::{LoginCache, Passwords, Verifier, VerifierParts};
use lockstep_order_entry::{Gateways, OrderEntry, OrderEntryParts, Out};
use lockstep_pipeline::status::Status;
use lockstep_record::SessionId;
use lockstep_runtime::counters::{Counter, CounterId, Counters};
use lockstep_runtime::keyed_hash::KeyedHash;
use lockstep_runtime::platform::SharedPlatform;
use lockstep_runtime::ring::{self, Consumer};
use lockstep_storage::streams::{DayReaders, Replays, StreamHistory};
use lockstep_wire::soup::Timing;
use std::sync::Arc;

/// The slot of a connection is its session's id.
const SLOTS: usize = 16_384;
/// The clients send no heartbeats, and the cases let days pass.
const NEVER_NS: u64 = u64::MAX / 4;

pub struct Connections {
    order_entry: OrderEntry<Replays>,
    /// The records that order entry writes, which are discarded.
    records: Consumer,
    sockets: Sockets,
    logged_in: Counter,
    /// The latest connection in each slot.
    ids: Vec<ConnectionId>,
}

#[derive(Default)]
struct Sockets {
    closing: Vec<ConnectionId>,
}

impl Connections {
    pub fn new(
        config: &Config,
        egress: Consumer,
        streams: DayReaders<DirectStorage>,
        status: &Arc<Status>,
        platform: &SharedPlatform,
        counters: &Counters,
    ) -> Result<Self> {
        let (ingress, mut records) = ring::create(4 << 20, 1)?;
        let (verifier, ..) = Verifier::new(VerifierParts {
            passwords: Passwords::default(),
            cache: LoginCache::ephemeral(Arc::clone(platform))?,
            connections_max: SLOTS,
            hash_threads: 1,
            waker: None,
        });
        let parts = OrderEntryParts {
            timing: Timing { login_timeout_ns: NEVER_NS, idle_timeout_ns: NEVER_NS, ..Timing::default() },
            connections_max: SLOTS,
            requests_max: 0,
            proxies: Vec::new(),
            sessions_max: SLOTS as u32,
            day_over: true,
            ingress,
            egress,
            verifier,
            logins: config.logins.clone(),
            streams: Replays::new(streams, status).0,
            history: StreamHistory::new(MemoryStorage::new(), &config.streams).0,
            earlier_readers_max: 1,
            hash: KeyedHash([0; 16]),
            redirector: None,
            gateways: Gateways::new(0, status.gateway_keys.clone(), Arc::clone(platform), [0; 16]),
        };
        let order_entry = OrderEntry::new(parts, counters);
        Ok(Self {
            order_entry,
            records: records.remove(0),
            sockets: Sockets::default(),
            logged_in: counters.counter(CounterId::SessionsLoggedIn),
            ids: Vec::from_iter((0..SLOTS as u64).map(ConnectionId)),
        })
    }

    /// Replaces the session's connection by one that waits for the result of a login. Returns its handle.
    pub fn open(&mut self, session: u32) -> u64 {
        let before = self.ids[session as usize];
        self.order_entry.handle_closed(before, false);
        let id = ConnectionId(before.0 + (1 << 32));
        self.ids[session as usize] = id;
        self.order_entry.handle_accepted(id, ([10, 0, 0, 1], 1).into(), &mut self.sockets);
        let login = format!("\0\x2fL{:<6}{:<10}{:10}{:>20}", "USER", "secret", "", 0);
        self.order_entry.handle_received(id, login.as_bytes(), &mut self.sockets);
        id.0
    }

    /// One duty cycle. Returns the work count.
    pub fn do_work(&mut self, now_ns: u64) -> Result<usize> {
        let work = self.order_entry.do_work(now_ns, &mut self.sockets)?;
        for id in self.sockets.closing.drain(..) {
            self.order_entry.handle_closed(id, false);
        }
        while self.records.peek().is_some() {
            self.records.advance();
        }
        self.records.publish();
        Ok(work)
    }

    pub fn logged_in(&self) -> u64 {
        self.logged_in.get()
    }
}

impl Out for Sockets {
    fn send_all(&mut self, _: ConnectionId, _: &[u8]) -> bool {
        true
    }

    fn send_capacity(&self, _: ConnectionId) -> usize {
        1 << 20
    }

    fn send_pending(&self, _: ConnectionId) -> usize {
        0
    }

    fn close_after_flush(&mut self, connection: ConnectionId) {
        self.closing.push(connection);
    }

    fn close_now(&mut self, connection: ConnectionId) {
        self.closing.push(connection);
    }

    fn pause(&mut self, _: ConnectionId) {}
    fn hold(&mut self, _: ConnectionId) {}
    fn resume(&mut self, _: ConnectionId) {}
    fn notify_when_sendable(&mut self, _: ConnectionId) {}
    fn refund_accept(&mut self) {}
    fn suspend_accepts(&mut self, _: bool) {}
    fn allow_bypass(&mut self, _: ConnectionId, _: SessionId) {}
}
