//! The table of clients: admission, timers, and the order in which they get links.

use crate::client::{Client, Routes};
use crate::clock::{Backlog, Clock};
use crate::context::Context;
use crate::requests::Requests;
use crate::state::{ClientState, ImportError};
use lockstep_config::SPARE_CONNECTIONS;
use lockstep_net::{Close, ConnectionId, Connections, Driver, NetError};
use lockstep_order_entry::eviction::first_to_evict;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

/// Most links that are begun in one duty cycle, so that the first are served while the rest connect. A link has about
/// ten completions until its first response. If those of one cycle's links exceed `Limits::events_per_poll_max`, they
/// queue up, and no client trades until nearly all are connected.
const CONNECTS_MAX: usize = 16;
/// Every client's timers are checked once in this period, or in an eighth of `stale_after` if that is shorter.
const TIMER_PERIOD_NS: u64 = 50_000_000;

/// Which of its two connections a client is found by.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Side {
    Socket,
    Link,
}

#[derive(Debug)]
pub(crate) struct Clients {
    table: Box<[Option<Client>]>,
    /// The free places of the table, each with its request buffer. The last one freed is used first.
    free: Vec<(u32, Requests)>,
    /// By the driver's slot: the client that last had a connection in it.
    owners: Box<[u32]>,
    routes: Routes,
    /// The connections in the listen backlog, and how many more can be as old as its start.
    pub accept_backlog: Backlog,
    old_accepts_left: u32,
    timer_index: usize,
}

impl Clients {
    pub fn new(cx: &Context) -> Self {
        let count = cx.settings.clients_max + SPARE_CONNECTIONS;
        let buffer = |index| (index, Requests::new(cx.settings.request_buffer_bytes as usize));
        Self {
            table: (0..count).map(|_| None).collect(),
            free: (0..count).rev().map(buffer).collect(),
            owners: vec![0; cx.settings.limits().connections_max as usize].into(),
            routes: Routes {
                leader: None,
                queue: VecDeque::with_capacity(2 * count as usize),
                tokens: BTreeMap::new(),
            },
            accept_backlog: Backlog::default(),
            old_accepts_left: cx.settings.backlog(),
            timer_index: 0,
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = &Client> + Clone {
        self.table.iter().flatten()
    }

    pub fn count(&self) -> usize {
        self.table.len() - self.free.len()
    }

    #[inline]
    pub fn find(&self, id: ConnectionId) -> Option<(u32, Side)> {
        let index = *self.owners.get(id.slot() as usize)?;
        let client = self.table[index as usize].as_ref()?;
        if client.socket == Some(id) {
            Some((index, Side::Socket))
        } else {
            (client.link_id() == Some(id)).then_some((index, Side::Link))
        }
    }

    /// Calls `action` on the client at `index`, if there is one, and frees its place if that has finished it.
    #[inline]
    pub fn with<T: Default>(&mut self, index: u32, action: impl FnOnce(&mut Client, &mut Routes) -> T) -> T {
        let Some(client) = &mut self.table[index as usize] else {
            return T::default();
        };
        let result = action(client, &mut self.routes);
        if client.is_finished() {
            self.remove(index);
        }
        result
    }

    pub fn for_each(&mut self, mut action: impl FnMut(&mut Client, &mut Routes)) {
        for index in 0..self.table.len() as u32 {
            self.with(index, &mut action);
        }
    }

    #[cold]
    fn remove(&mut self, index: u32) {
        let mut client = self.table[index as usize].take().expect("a finished client");
        self.routes.tokens.remove(&client.token);
        client.requests.clear();
        self.free.push((index, client.requests));
    }

    pub fn handle_accepted(&mut self, id: ConnectionId, peer: SocketAddr, cx: &mut Context, net: &mut Connections) {
        cx.stats.accepted += 1;
        let Some((index, requests)) = self.free.pop() else {
            cx.stats.refused += 1;
            return net.close(id, Close::Now);
        };
        let mut client = Client::new(index, id, peer, requests, cx);
        if let Some(since_ns) = self.accept_backlog.since_ns(&cx.clock)
            && self.old_accepts_left > 0
        {
            self.old_accepts_left -= 1;
            self.accept_backlog.extend(&cx.clock);
            client.backlog.begin(since_ns, &cx.clock);
        }
        self.table[index as usize] = Some(client);
        self.owners[id.slot() as usize] = index;
        if self.count() > cx.settings.clients_max as usize {
            self.evict_one(id, cx, net);
        }
    }

    /// Evicts a connection that is not logged in; if there is none, the oldest client whose departure is overdue; else
    /// the `newest` connection. In this order a flood of connections evicts its own, and not the departures that the
    /// venue must still learn.
    #[cold]
    fn evict_one(&mut self, newest: ConnectionId, cx: &mut Context, net: &mut Connections) {
        let shared = &*cx;
        let candidates = self.iter().filter_map(|it| it.candidate(it.socket == Some(newest), shared));
        let first = first_to_evict(candidates, cx.hash).expect("the newest is a candidate");
        let overdue = self.iter().filter_map(|it| it.overdue_rank(shared));
        let (index, is_newest) = match first.is_newest.then(|| overdue.min()).flatten() {
            Some((.., index)) => (index, false),
            None => (self.owners[first.id.slot() as usize], first.is_newest),
        };
        cx.stats.refused += u64::from(is_newest);
        cx.stats.evicted += u64::from(!is_newest);
        self.with(index, |client, _| client.evict(cx, net));
    }

    pub fn handle_confirmed(&mut self, token: u64, applied: u64, cx: &mut Context, net: &mut Connections) {
        if let Some(&index) = self.routes.tokens.get(&token) {
            self.with(index, |client, _| client.handle_confirmed(applied, cx, net));
        }
    }

    /// Dates all waiting input to the last duty cycle, whose clock was `before`.
    pub fn handle_stall(&mut self, gap_ns: u64, before: &Clock, cx: &Context) {
        self.accept_backlog.since_ns(before);
        self.accept_backlog.begin(before.now_ns, &cx.clock);
        // The kernel queues one more than the backlog, and the driver may have accepted one.
        self.old_accepts_left = cx.settings.backlog() + 2;
        self.for_each(|client, _| client.handle_stall(gap_ns, before, cx));
    }

    /// Replaces all links by links to `leader`. Clients that have left go first, because their orders may have to be
    /// cancelled. The others begin at a random one, so that none is always last.
    pub fn relink(&mut self, leader: Option<SocketAddr>, cx: &mut Context, net: &mut Connections) {
        self.for_each(|client, _| client.drop_link(cx, net));
        self.follow(leader, cx);
    }

    /// Queues all clients that wait for a link.
    pub fn follow(&mut self, leader: Option<SocketAddr>, cx: &mut Context) {
        self.routes.leader = leader;
        self.routes.queue.clear();
        self.for_each(|client, routes| {
            if client.has_left() {
                client.enqueue(routes);
            }
        });
        let left = self.routes.queue.len();
        self.for_each(|client, routes| client.enqueue(routes));
        let others = &mut self.routes.queue.make_contiguous()[left..];
        others.rotate_left((cx.random() % others.len().max(1) as u64) as usize);
    }

    /// Begins links for queued clients. Returns the work count.
    #[inline]
    pub fn connect(&mut self, cx: &Context, driver: &mut impl Driver) -> usize {
        let mut work = 0;
        while work < CONNECTS_MAX
            && let (Some(&index), Some(leader)) = (self.routes.queue.front(), self.routes.leader)
        {
            work += 1;
            if let Some(client) = self.table[index as usize].as_mut().filter(|it| it.is_queued()) {
                let id = match driver.connect(leader) {
                    // The slots of the old links become free in the next duty cycles.
                    Err(NetError::ConnectionsFull { .. }) => break,
                    result => result.ok(),
                };
                client.handle_connecting(id, cx);
                if let Some(id) = id {
                    self.owners[id.slot() as usize] = index;
                }
            }
            self.routes.queue.pop_front();
        }
        work
    }

    /// Checks the timers of as many clients as are due after `elapsed_ns`.
    pub fn poll_timers(&mut self, elapsed_ns: u64, cx: &mut Context, net: &mut Connections) {
        let period_ns = TIMER_PERIOD_NS.min(cx.stale_after_ns / 8);
        let due = (self.table.len() as u64 * elapsed_ns.min(period_ns)).div_ceil(period_ns);
        for _ in 0..due {
            let index = self.timer_index as u32;
            self.timer_index = (self.timer_index + 1) % self.table.len();
            self.with(index, |client, routes| client.poll_timers(routes, cx, net));
        }
    }

    pub fn import(&mut self, states: &[ClientState], cx: &Context) -> Result<(), ImportError> {
        let too_many = ImportError::Capacity { clients: states.len(), clients_max: cx.settings.clients_max };
        for state in states {
            let (index, requests) = self.free.pop().ok_or(too_many.clone())?;
            let client = Client::import(index, state, requests, cx).map_err(ImportError::Invalid)?;
            for id in [client.socket, client.link_id()].into_iter().flatten() {
                *self.owners.get_mut(id.slot() as usize).ok_or(too_many.clone())? = index;
            }
            if client.is_trading() && self.routes.tokens.insert(client.token, index).is_some() {
                return Err(ImportError::Invalid("token"));
            }
            self.table[index as usize] = Some(client);
        }
        Ok(())
    }
}
