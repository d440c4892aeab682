//! The feed in the simulated world: its subscribers, a wiretap on every node's multicast, and the checks.

mod faults;

use super::{SECOND_NS, SERVES_WITHIN, World};
use crate::actors::subscriber::{Kind, SimSubscriber};
use crate::checks::auditor::Auditor;
use crate::feed::{Fact, Facts, Subject};
use crate::invariant::{Invariant, Violation};
use crate::machine::{Machine, Role};
use crate::plan::fault::FaultKind;
use crate::venue;
use faults::Isolation;
use lockstep_client::feed::Start;
use lockstep_feed::StreamId;
use lockstep_net::{DatagramSocket, Endpoint, MemoryNetwork};
use lockstep_runtime::counters::CounterId;
use lockstep_wire::mold::{PACKET_LENGTH_MAX, Packet};
use std::net::{IpAddr, Ipv4Addr};

/// No fault affects this host.
const WIRETAP: Ipv4Addr = Ipv4Addr::new(10, 2, 0, 250);
/// A failed publisher waits about as long as it has been failing, but at most this long.
const BACKOFF_NS_MAX: u64 = 300 * SECOND_NS;

#[derive(Debug)]
pub(super) struct FeedWorld {
    subscribers: Vec<SimSubscriber>,
    /// Receives the group of each node.
    wiretaps: Vec<DatagramSocket>,
    facts: Facts,
    isolation: Option<Isolation>,
    /// Whether a fault of this run can make a publisher fail.
    may_fail: bool,
}

impl FeedWorld {
    pub fn new(network: &MemoryNetwork, machines: &[Machine], chosen: &[FaultKind]) -> Self {
        let groups: Vec<_> = (1..=machines.len() as u8).map(venue::feed_group).collect();
        let a_and_b = groups.iter().copied().take(2).collect();
        let kinds = [Kind::Multicast(a_and_b), Kind::Multicast(vec![groups[groups.len() - 1]]), Kind::Tcp, Kind::Tcp];
        let kinds = kinds.into_iter().chain(venue::DROP_COPIES.map(Kind::DropCopy));
        let mut hosts: Vec<_> = machines.iter().map(|machine| machine.host).collect();
        let subscribe = |(number, kind)| {
            let mut subscriber = SimSubscriber::new(number, kind);
            subscriber.subscribe(network, &hosts, Start::Snapshot);
            hosts.rotate_left(1);
            subscriber
        };
        let wiretap = |group: &_| {
            let endpoint = Endpoint::MulticastReceiver { group: *group, interface: WIRETAP };
            let socket = network.bind_datagram(WIRETAP.into(), endpoint, u32::MAX);
            socket.expect("the host is its own")
        };
        let damages =
            |kind: &FaultKind| kind.is_disk_fault() || matches!(kind, FaultKind::BitRot | FaultKind::DamagedFeed);
        Self {
            subscribers: (1..).zip(kinds).map(subscribe).collect(),
            wiretaps: groups.iter().map(wiretap).collect(),
            facts: Facts::default(),
            isolation: None,
            may_fail: chosen.iter().any(damages),
        }
    }

    /// The next timer of a subscriber.
    pub fn deadline_ns(&self, now_ns: u64) -> Option<u64> {
        let deadlines = self.subscribers.iter().filter_map(|it| it.deadline_ns(now_ns));
        deadlines.filter(|at| *at > now_ns).min()
    }

    /// Records what the nodes have multicast.
    fn poll_wiretaps(&mut self, now_ns: u64) -> Result<(), Violation> {
        let mut datagram = [0; PACKET_LENGTH_MAX];
        for (at, socket) in self.wiretaps.iter().enumerate() {
            while let Ok(Some((length, source))) = socket.receive(&mut datagram) {
                let packet = Packet::parse(&datagram[..length])
                    .map_err(|error| Violation::new(Invariant::Feed, format!("node {at} multicasts: {error}")))?;
                let session = packet.session();
                let first = packet.number();
                let host = source.ip();
                for (number, message) in (first..).zip(packet.messages()) {
                    let fact = Fact::message(session, StreamId::ITCH, number, message);
                    self.facts.add_observed(fact, host);
                }
                if packet.count() != 0 {
                    continue;
                }
                let subject =
                    if packet.is_end_of_session() { Subject::End(StreamId::ITCH, first) } else { Subject::Book(first) };
                self.facts.add_observed(Fact::exists(session, subject), host);
                if let Some(isolation) = &self.isolation {
                    isolation.check_heartbeat(at, now_ns)?;
                }
            }
        }
        Ok(())
    }
}

/// Compares the checksum of a node's publisher with that of the log, if the auditor has read as far.
pub(super) fn compare_checksum(
    (index, checksum): (u64, u64),
    auditor: &Auditor,
    node: impl std::fmt::Display,
) -> Result<(), Violation> {
    match auditor.feed.checksum_after(index) {
        Some(logged) if logged != checksum => {
            let what = format!(
                "after batch {index} the feed's checksum is {checksum:016x} on {node}, but the log gives {logged:016x}"
            );
            Err(Violation::new(Invariant::Feed, what))
        }
        _ => Ok(()),
    }
}

impl World {
    /// The number of feed messages that nodes have multicast and subscribers have received.
    pub fn feed_messages(&self) -> u64 {
        self.feed.as_ref().map_or(0, |feed| feed.facts.observed_messages)
    }

    fn node_hosts(&self) -> Vec<IpAddr> {
        self.machines.iter().map(|machine| machine.host).collect()
    }

    /// Runs the subscribers, and compares what they have received. Returns their work count.
    pub(super) fn step_feed(&mut self) -> Result<usize, Violation> {
        self.collect_logged_facts();
        let mut work = self.continue_isolation()?;
        let Some(feed) = &mut self.feed else {
            return Ok(0);
        };
        feed.poll_wiretaps(self.now_ns)?;
        for subscriber in &mut feed.subscribers {
            work += subscriber.poll(&mut feed.facts, &self.trace)?;
        }
        if !self.has_sites {
            feed.facts.check_meanings()?;
        }
        Ok(work)
    }

    /// Takes what the auditors have read. Call it before one is dropped.
    pub(super) fn collect_logged_facts(&mut self) {
        let before = self.has_sites.then(|| self.sites.before());
        for auditor in [&mut self.auditor].into_iter().chain(before) {
            let logged = &mut auditor.feed.logged;
            let exempt = &mut auditor.feed.fork_tail;
            if let Some(FeedWorld { facts, .. }) = &mut self.feed {
                logged.iter().for_each(|fact| facts.add_logged(*fact));
                exempt.iter().for_each(|fact| facts.add_exempt(*fact));
            }
            logged.clear();
            exempt.clear();
        }
    }

    /// Checks the checksum and the counters of each publisher.
    pub(super) fn audit_feed(&mut self) -> Result<(), Violation> {
        let Some(may_fail) = self.feed.as_ref().map(|feed| feed.may_fail) else {
            return Ok(());
        };
        for at in 0..self.machines.len() {
            let Some(position) = self.machines[at].feed_position() else {
                continue;
            };
            if let Some(auditor) = self.auditor_of(at) {
                compare_checksum(position, auditor, format_args!("node {at}"))?;
            }
            let what = match &self.machines[at] {
                it if it.count_of(CounterId::FeedMismatches) > 0 => "reports a checksum mismatch",
                it if it.count_of(CounterId::FeedFailures) > 0 && !may_fail => {
                    "has a failed publisher, although its disk has no fault"
                }
                _ => continue,
            };
            return Err(Violation::new(Invariant::Feed, format!("node {at} {what}")));
        }
        Ok(())
    }

    /// Restarts all subscribers with the present addresses of the nodes.
    pub(super) fn redirect_subscribers(&mut self) {
        let hosts = self.node_hosts();
        for subscriber in self.feed.iter_mut().flat_map(|it| &mut it.subscribers) {
            subscriber.subscribe(&self.network, &hosts, subscriber.resume_point());
        }
    }

    /// Once the faults have ended: waits until every subscriber has the engine's book, and each node has served its
    /// whole store.
    pub(super) fn converge_feed(&mut self) -> Result<(), Violation> {
        let Some(feed) = &mut self.feed else {
            return Ok(());
        };
        let nodes = || self.machines.iter().filter(|it| it.role != Role::Free);
        // A host that has left the cluster multicasts nothing.
        let groups = nodes().filter_map(|it| it.config.feed.as_ref()?.multicast);
        let groups: Vec<_> = groups.collect();
        feed.subscribers.retain(|it| match &it.kind {
            Kind::Multicast(joined) => joined.iter().any(|group| groups.contains(group)),
            _ => true,
        });
        let kinds = [Kind::Tcp, Kind::DropCopy(venue::DROP_COPIES[0])];
        let readers = nodes().flat_map(|node| kinds.clone().map(|kind| (node.host, kind)));
        for (number, (host, kind)) in (100..).zip(readers) {
            let mut reader = SimSubscriber::new(number, kind);
            reader.subscribe(&self.network, &[host], Start::Number(1));
            feed.subscribers.push(reader);
        }
        let within_ns = SERVES_WITHIN.as_nanos() as u64 + self.now_ns.min(BACKOFF_NS_MAX);
        let until_ns = self.now_ns + within_ns;
        while let Some(lag) = self.feed_lag().filter(|_| !self.is_over) {
            if self.now_ns > until_ns {
                let what = format!("not within {} s: {lag}", within_ns / SECOND_NS);
                return Err(Violation::new(Invariant::Liveness, what));
            }
            let next_ns = self.now_ns + SECOND_NS / 4;
            while self.now_ns < next_ns && !self.is_over {
                self.step()?;
            }
            self.audit()?;
        }
        Ok(())
    }

    fn feed_lag(&self) -> Option<String> {
        let mut subscribers = self.feed.as_ref()?.subscribers.iter();
        subscribers.find_map(|subscriber| subscriber.lag(&self.auditor))
    }

    /// The last comparison, when all logs are read.
    pub(super) fn check_feed(&mut self) -> Result<(), Violation> {
        self.collect_logged_facts();
        let Some(feed) = &self.feed else {
            return Ok(());
        };
        feed.facts.check_meanings()?;
        // Such a power cut destroys batches that the auditor has never read.
        if self.has_lost_power && self.is_local() {
            return Ok(());
        }
        feed.facts.check_all_logged()
    }
}
