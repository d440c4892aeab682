//! The state of a network: hosts, links, connections, and future events. `calls.rs` has the socket
//! calls, and `watch.rs` notifies drivers of changes.
//!
//! Everything in flight is a scheduled event. If its path is cut, it is held until the path heals,
//! because a kernel also retransmits unacknowledged segments.

pub(super) mod datagram;
pub(super) mod watch;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use lockstep_random::Random;

use super::link::{Link, happens};
use super::pipe::{Pipe, Segment};

use datagram::Datagrams;
use watch::{Source, Watch};

/// After this time without a response a connection attempt fails, as on Linux (`tcp_syn_retries`).
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(127);
/// After this time without an acknowledgement a connection fails, as on Linux (`tcp_retries2`).
const ACK_TIMEOUT: Duration = Duration::from_secs(924);
/// A SYN that finds the listen backlog full is retransmitted after this time.
const SYN_RETRY: Duration = Duration::from_secs(1);

/// Id of one end of a connection; never used again. The end that accepted has an odd number, its peer the even number
/// below it.
#[derive(Copy, Clone, Eq, PartialEq, Ord, PartialOrd, Debug)]
pub(super) struct EndId(pub(super) u64);

impl EndId {
    pub(super) fn other(self) -> Self {
        Self(self.0 ^ 1)
    }

    /// The end that connected.
    fn client(self) -> Self {
        Self(self.0 & !1)
    }

    fn is_client(self) -> bool {
        self == self.client()
    }
}

#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub(super) enum State {
    /// Not connected yet.
    Opening,
    Open,
    /// Reset, refused or failed, but its owner has not dropped it yet.
    Dead,
    /// Dropped by its owner, or its host lost power.
    Gone,
}

#[derive(Debug)]
pub(super) struct End {
    pub(super) address: SocketAddr,
    pub(super) state: State,
    /// The direction from the other end to this one.
    pub(super) inbound: Pipe,
    /// Number of bytes written here that the peer has not yet read and acknowledged.
    pub(super) unacknowledged: usize,
    /// Total number of acknowledged bytes.
    acknowledged: u64,
    /// True if a write found the buffer full.
    pub(super) wants_space: bool,
    pub(super) sending_ended: bool,
    /// True if it was ever open.
    pub(super) was_open: bool,
    /// An errno that the owner gets once.
    pub(super) error: Option<i32>,
    /// True if a `AckTimeout` is scheduled.
    has_timer: bool,
    pub(super) watch: Option<Watch>,
}

impl End {
    pub(super) fn new(address: SocketAddr) -> Self {
        Self {
            address,
            state: State::Opening,
            inbound: Pipe::default(),
            unacknowledged: 0,
            acknowledged: 0,
            wants_space: false,
            sending_ended: false,
            was_open: false,
            error: None,
            has_timer: false,
            watch: None,
        }
    }
}

#[derive(Debug)]
pub(super) struct Listener {
    /// Distinguishes it from a later listener at the same address.
    pub(super) number: u64,
    pub(super) backlog: usize,
    pub(super) waiting: VecDeque<EndId>,
    pub(super) watch: Option<Watch>,
}

/// Something that arrives at an end.
#[derive(Copy, Clone, Debug)]
pub(super) enum Arrival {
    /// A connection request.
    Syn,
    /// The result of this request, at the client: an errno, or 0.
    Outcome(i32),
    /// This number of the next segments.
    Segments(usize),
    /// The peer has read this number of bytes.
    Ack(usize),
    Reset,
    /// A local timer: the connection request got no response.
    ConnectTimeout,
    /// A local timer: the connection times out, unless more than this number of bytes was
    /// acknowledged.
    AckTimeout(u64),
}

type Attacker = dyn FnMut(SocketAddr, SocketAddr, &mut Vec<u8>) + Send;

/// See [`super::MemoryNetwork::intercept`].
pub(super) struct Interceptor(pub(super) Box<Attacker>);

impl std::fmt::Debug for Interceptor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Interceptor")
    }
}

#[derive(Debug)]
pub(super) struct World {
    /// Nanoseconds.
    now: Arc<AtomicU64>,
    pub(super) random: Random,
    /// Hosts that are powered on.
    hosts: BTreeSet<IpAddr>,
    /// The last ephemeral port of each host.
    pub(super) ports: BTreeMap<IpAddr, u16>,
    links: BTreeMap<(IpAddr, IpAddr), Link>,
    default_link: Link,
    /// Until when each host's queue for [shared links](Link::is_shared) is busy.
    pub(super) uplinks: BTreeMap<IpAddr, Duration>,
    cuts: BTreeSet<(IpAddr, IpAddr)>,
    pub(super) listeners: BTreeMap<SocketAddr, Listener>,
    pub(super) ends: BTreeMap<EndId, End>,
    pub(super) next_connection: u64,
    pub(super) next_listener: u64,
    /// Ordered by time, then by when they were scheduled.
    events: BTreeMap<(Duration, u64), (EndId, Arrival)>,
    scheduled: u64,
    /// Events whose path is cut.
    held: BTreeMap<EndId, Vec<Arrival>>,
    /// Client ends of black-holed connections.
    black_holed: BTreeSet<EndId>,
    pub(super) interceptor: Option<Interceptor>,
    /// One queue for each driver.
    pub(super) queues: Vec<VecDeque<Source>>,
    pub(super) datagrams: Datagrams,
}

/// Time, links and hosts.
impl World {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            now: Arc::default(),
            random: Random(seed),
            hosts: BTreeSet::new(),
            ports: BTreeMap::new(),
            links: BTreeMap::new(),
            default_link: Link::default(),
            uplinks: BTreeMap::new(),
            cuts: BTreeSet::new(),
            listeners: BTreeMap::new(),
            ends: BTreeMap::new(),
            next_connection: 0,
            next_listener: 0,
            events: BTreeMap::new(),
            scheduled: 0,
            held: BTreeMap::new(),
            black_holed: BTreeSet::new(),
            interceptor: None,
            queues: Vec::new(),
            datagrams: Datagrams::new(seed),
        }
    }

    pub(super) fn now(&self) -> Duration {
        Duration::from_nanos(self.now.load(Ordering::Relaxed))
    }

    /// The time in nanoseconds, for drivers.
    pub(super) fn clock(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.now)
    }

    pub(super) fn next_event(&self) -> Option<Duration> {
        let event = self.events.keys().next().map(|(at, _)| *at);
        event.into_iter().chain(self.datagrams.next_arrival()).min()
    }

    pub(super) fn advance(&mut self, to: Duration) {
        while let Some(at) = self.next_event()
            && at <= to
        {
            self.set_now(at);
            self.run_due();
        }
        self.set_now(to);
    }

    /// Sets the time, which never goes back.
    fn set_now(&self, to: Duration) {
        let to_ns = u64::try_from(to.as_nanos()).unwrap_or(u64::MAX);
        self.now.fetch_max(to_ns, Ordering::Relaxed);
    }

    /// Handles everything that is due by now.
    pub(super) fn run_due(&mut self) {
        let now = self.now();
        while let Some(entry) = self.events.first_entry()
            && entry.key().0 <= now
        {
            let (end, arrival) = entry.remove();
            self.arrive(end, arrival);
        }
        self.deliver_datagrams();
    }

    pub(super) fn link(&self, from: IpAddr, to: IpAddr) -> Link {
        *self.links.get(&(from, to)).unwrap_or(&self.default_link)
    }

    pub(super) fn set_link(&mut self, from: IpAddr, to: IpAddr, link: Link) {
        self.links.insert((from, to), link);
    }

    pub(super) fn set_default_link(&mut self, link: Link) {
        self.default_link = link;
    }

    pub(super) fn cut(&mut self, from: IpAddr, to: IpAddr) {
        self.cuts.insert((from, to));
    }

    pub(super) fn heal(&mut self, heals: impl Fn(&(IpAddr, IpAddr)) -> bool) {
        self.cuts.retain(|path| !heals(path));
        self.retransmit_held();
    }

    pub(super) fn power_on(&mut self, host: IpAddr) {
        if self.hosts.insert(host) {
            self.retransmit_held();
        }
    }

    pub(super) fn power_off(&mut self, host: IpAddr) {
        self.hosts.remove(&host);
        self.datagrams.power_off(host);
        self.listeners.retain(|address, _| address.ip() != host);
        let is_lost = |(_, end): &(&EndId, &End)| end.address.ip() == host && end.state != State::Gone;
        let lost: Vec<EndId> = self.ends.iter().filter(is_lost).map(|(id, _)| *id).collect();
        for id in lost {
            if let Some(peer) = self.ends.get_mut(&id.other()) {
                peer.inbound.drop_in_flight();
                self.release(id);
            }
        }
    }

    pub(super) fn black_hole(&mut self, one: IpAddr, other: IpAddr) {
        let between = |id: &EndId| {
            let hosts = (self.ends[id].address.ip(), self.ends[&id.other()].address.ip());
            id.is_client() && (hosts == (one, other) || hosts == (other, one))
        };
        let found: Vec<EndId> = self.ends.keys().copied().filter(between).collect();
        self.black_holed.extend(found);
    }

    pub(super) fn black_hole_connection(&mut self, end: EndId) {
        self.black_holed.insert(end.client());
    }

    fn retransmit_held(&mut self) {
        for (end, arrivals) in std::mem::take(&mut self.held) {
            for arrival in arrivals {
                self.transmit(end, arrival);
            }
        }
    }
}

/// Handles what arrives.
impl World {
    pub(super) fn schedule(&mut self, at: Duration, end: EndId, arrival: Arrival) {
        self.scheduled += 1;
        self.events.insert((at, self.scheduled), (end, arrival));
    }

    /// Sends something to `end` from its peer.
    pub(super) fn transmit(&mut self, end: EndId, arrival: Arrival) {
        let Some((from, to)) = self.path_to(end) else {
            return;
        };
        let link = self.link(from, to);
        let at = self.now() + link.latency(&mut self.random);
        self.schedule(at, end, arrival);
    }

    /// The hosts of the peer and of `end`, while the connection exists.
    pub(super) fn path_to(&self, end: EndId) -> Option<(IpAddr, IpAddr)> {
        let here = self.ends.get(&end)?;
        let there = self.ends.get(&end.other())?;
        Some((there.address.ip(), here.address.ip()))
    }

    fn arrive(&mut self, id: EndId, arrival: Arrival) {
        let Some(path) = self.path_to(id) else {
            return;
        };
        match arrival {
            Arrival::AckTimeout(acknowledged) => return self.time_out(id, acknowledged),
            Arrival::ConnectTimeout if self.ends[&id].state == State::Opening => {
                return self.fail(id, libc::ETIMEDOUT);
            }
            Arrival::ConnectTimeout => return,
            _ => {}
        }
        let is_black_holed = self.black_holed.contains(&id.client());
        if is_black_holed || self.is_cut(path) {
            if !is_black_holed {
                self.hold(id, arrival);
            }
            // The bytes do not arrive, or their acknowledgement does not.
            self.start_timer(id);
            return self.start_timer(id.other());
        }
        match arrival {
            Arrival::Syn => self.handle_syn(id),
            Arrival::Outcome(errno) => self.connected(id, errno),
            Arrival::Segments(count) => (0..count).for_each(|_| self.segment(id)),
            Arrival::Ack(count) => self.handle_ack(id, count),
            Arrival::Reset => self.fail(id, libc::ECONNRESET),
            Arrival::ConnectTimeout | Arrival::AckTimeout(_) => {}
        }
    }

    /// Holds an event whose path is cut. Segments are coalesced, and so are acknowledgements, as in
    /// a kernel's retransmission.
    fn hold(&mut self, id: EndId, arrival: Arrival) {
        let held = self.held.entry(id).or_default();
        for earlier in held.iter_mut() {
            match (earlier, arrival) {
                (Arrival::Segments(sum), Arrival::Segments(count)) | (Arrival::Ack(sum), Arrival::Ack(count)) => {
                    *sum += count;
                    return;
                }
                _ => {}
            }
        }
        held.push(arrival);
    }

    pub(super) fn is_cut(&self, path: (IpAddr, IpAddr)) -> bool {
        path.0 != path.1 && self.cuts.contains(&path) || !self.hosts.contains(&path.1)
    }

    /// Returns whether anything between the two ends cannot arrive.
    fn is_silent(&self, id: EndId) -> bool {
        let Some((there, here)) = self.path_to(id) else {
            return true;
        };
        let is_black_holed = self.black_holed.contains(&id.client());
        is_black_holed || self.is_cut((there, here)) || self.is_cut((here, there))
    }

    fn handle_syn(&mut self, id: EndId) {
        let client = id.other();
        if self.ends[&client].state == State::Gone {
            return self.remove(id);
        }
        let address = self.ends[&id].address;
        let link = self.link(self.ends[&client].address.ip(), address.ip());
        let refuses = happens(&mut self.random, link.refusals_per_million);
        let outcome = match self.listeners.get_mut(&address) {
            Some(listener) if !refuses => {
                if listener.waiting.len() >= listener.backlog {
                    let again = self.now() + SYN_RETRY;
                    return self.schedule(again, id, Arrival::Syn);
                }
                listener.waiting.push_back(id);
                0
            }
            _ => libc::ECONNREFUSED,
        };
        if outcome == 0 {
            self.end_mut(id).state = State::Open;
            self.signal(Source::Listener(address), true, false, false);
        }
        self.transmit(client, Arrival::Outcome(outcome));
    }

    fn connected(&mut self, id: EndId, errno: i32) {
        if self.ends[&id].state != State::Opening {
            return;
        }
        if errno != 0 {
            return self.fail(id, errno);
        }
        let end = self.end_mut(id);
        end.state = State::Open;
        end.was_open = true;
        if end.sending_ended {
            self.send_segment(id, 0, Pipe::push_finish);
        }
        self.signal(Source::End(id), true, true, false);
    }

    fn segment(&mut self, id: EndId) {
        let end = self.end_mut(id);
        let Some(segment) = end.inbound.arrive() else {
            return;
        };
        match (end.state, segment) {
            (State::Opening | State::Open, _) => {
                let ended = segment == Segment::Finish;
                self.signal(Source::End(id), true, false, ended);
            }
            // The host has no such connection.
            (State::Dead | State::Gone, Segment::Bytes(_)) => {
                end.inbound.drop_arrived();
                self.transmit(id.other(), Arrival::Reset);
            }
            (State::Dead | State::Gone, Segment::Finish) => {}
        }
    }

    fn handle_ack(&mut self, id: EndId, count: usize) {
        let end = self.end_mut(id);
        end.unacknowledged -= count;
        end.acknowledged += count as u64;
        if std::mem::take(&mut end.wants_space) {
            self.signal(Source::End(id), false, true, false);
        }
    }

    /// Ends the connection at this end with an error.
    pub(super) fn fail(&mut self, id: EndId, errno: i32) {
        let end = self.end_mut(id);
        if !matches!(end.state, State::Opening | State::Open) {
            return;
        }
        end.state = State::Dead;
        end.error = Some(errno);
        end.inbound.drop_arrived();
        self.signal(Source::End(id), true, true, true);
    }

    /// Starts the timeout for the acknowledgement of this end's sent bytes.
    fn start_timer(&mut self, id: EndId) {
        let now = self.now();
        let end = self.end_mut(id);
        if !end.has_timer && end.state == State::Open && end.unacknowledged > 0 {
            end.has_timer = true;
            let mark = Arrival::AckTimeout(end.acknowledged);
            self.schedule(now + ACK_TIMEOUT, id, mark);
        }
    }

    fn time_out(&mut self, id: EndId, acknowledged: u64) {
        let is_silent = self.is_silent(id);
        let end = self.end_mut(id);
        end.has_timer = false;
        let is_stuck = end.unacknowledged > 0 && end.acknowledged == acknowledged;
        if is_silent && is_stuck {
            self.fail(id, libc::ETIMEDOUT);
        } else if is_silent {
            self.start_timer(id);
        }
    }

    pub(super) fn end_mut(&mut self, id: EndId) -> &mut End {
        self.ends.get_mut(&id).expect("ends live in pairs")
    }

    /// Records that this end has no owner any more. The connection exists until neither end is
    /// owned.
    pub(super) fn release(&mut self, id: EndId) {
        let end = self.end_mut(id);
        end.state = State::Gone;
        end.watch = None;
        end.inbound.drop_arrived();
        let peer = &self.ends[&id.other()];
        let never_came = id.is_client() && peer.state == State::Opening;
        if peer.state == State::Gone || never_came {
            self.remove(id);
        }
    }

    fn remove(&mut self, id: EndId) {
        self.ends.remove(&id);
        self.ends.remove(&id.other());
        self.black_holed.remove(&id.client());
        self.held.remove(&id);
        self.held.remove(&id.other());
    }
}
