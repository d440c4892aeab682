//! The faults that only a run with the feed has.

use super::{SECOND_NS, World};
use crate::actors::subscriber::{Kind, SimSubscriber};
use crate::invariant::{Invariant, Violation};
use crate::plan::fault::FaultKind;
use crate::random::Random;
use lockstep_client::feed::Start;
use lockstep_config::FEED_DIRECTORY;
use lockstep_journal::storage::{Storage, StorageFile, WriteMode};
use lockstep_net::{Link, MemoryNetwork};
use std::net::IpAddr;

/// A node that is cut off is not live after this time: two election timeouts, the publisher's lease of a second, and
/// one stall of the disk.
const LIVE_NS_MAX: u64 = 2_500_000_000;
/// After this time without a heartbeat, the subscriber of an isolated node reports a stale feed.
const STALE_NS: u64 = 1_200_000_000;

/// A node that is cut off from its peers, but not from subscribers.
#[derive(Debug)]
pub(super) struct Isolation {
    at: usize,
    since_ns: u64,
    until_ns: u64,
    /// Follows only this node, over TCP.
    subscriber: SimSubscriber,
}

impl Isolation {
    /// Checks a multicast heartbeat of node `at`.
    pub fn check_heartbeat(&self, at: usize, now_ns: u64) -> Result<(), Violation> {
        let ns = now_ns - self.since_ns;
        if at == self.at && ns > LIVE_NS_MAX {
            let ms = ns / 1_000_000;
            let what = format!("node {at} sends heartbeats {ms} ms after it was cut off");
            return Err(Violation::new(Invariant::Feed, what));
        }
        Ok(())
    }
}

fn set_links(network: &MemoryNetwork, subscriber: &SimSubscriber, nodes: &[IpAddr]) {
    for node in nodes {
        network.set_link(*node, subscriber.host.into(), subscriber.link);
        network.set_link(subscriber.host.into(), *node, subscriber.link);
    }
}

impl World {
    /// Changes the rate of one datagram fault for a multicast subscriber. It also affects retransmissions and their
    /// requests.
    pub(in crate::world) fn change_datagram_rate(&mut self, kind: FaultKind, random: &mut Random) {
        let hosts = self.node_hosts();
        let subscribers = self.feed.iter_mut().flat_map(|it| &mut it.subscribers);
        let mut multicast = subscribers.filter(|it| matches!(it.kind, Kind::Multicast(_)));
        let Some(subscriber) = multicast.nth(random.below(2) as usize) else {
            return;
        };
        let percent = *random.pick(&[0, 2, 20, 50, 100]);
        let link = &mut subscriber.link;
        *match kind {
            FaultKind::DatagramLoss => &mut link.datagram_losses_per_million,
            FaultKind::DatagramDuplication => &mut link.datagram_duplicates_per_million,
            _ => &mut link.datagram_delays_per_million,
        } = percent * 10_000;
        set_links(&self.network, subscriber, &hosts);
        let host = subscriber.host;
        let name = kind.name();
        self.trace.note(format_args!("subscriber {host} has {percent} % {name}"));
    }

    /// Restarts a subscriber, or breaks its path to node `at`.
    pub(in crate::world) fn disturb_subscriber(&mut self, at: usize, random: &mut Random) {
        let mut hosts = self.node_hosts();
        hosts.rotate_left(at);
        let Some(feed) = &mut self.feed else {
            return;
        };
        let which = random.below(feed.subscribers.len() as u64) as usize;
        let subscriber = &mut feed.subscribers[which];
        let network = &self.network;
        let host = subscriber.host.into();
        hosts.iter().for_each(|node| network.heal(*node, host));
        if subscriber.is_in_sync() {
            self.trace.count_fault(FaultKind::Subscribers);
        }
        let what = match random.below(5) {
            0 => {
                network.cut(hosts[0], host);
                format!("receives nothing from node {at}")
            }
            1 => {
                network.black_hole_connections(host, hosts[0]);
                format!("has silent connections to node {at}")
            }
            _ => {
                let starts = [Start::Snapshot, Start::Number(1), subscriber.resume_point()];
                let start = *random.pick(&starts);
                subscriber.subscribe(network, &hosts, start);
                format!("restarts on node {at} with {start:?}")
            }
        };
        self.trace.note(format_args!("subscriber {host} {what}"));
    }

    /// Flips a bit in a file of a node's feed store, or deletes the file.
    pub(in crate::world) fn damage_feed(&mut self, at: usize, random: &mut Random) -> Option<()> {
        let mut pick = |names: Vec<String>| (!names.is_empty()).then(|| random.pick(&names).clone());
        let disk = self.machines[at].disk.inner();
        let store = disk.open_directory(FEED_DIRECTORY).ok()?;
        let day = pick(store.list().ok()?)?;
        let files = store.open_directory(&day).ok()?;
        let name = pick(files.list().ok()?)?;
        let bytes = files.get(&name).filter(|bytes| !bytes.is_empty())?;
        let what = if random.happens(20) {
            files.delete(&name).ok()?;
            "is deleted"
        } else {
            let offset = random.below(bytes.len() as u64);
            let flipped = bytes[offset as usize] ^ 1 << random.below(8);
            let file = files.open(&name, WriteMode::Buffered).ok()?;
            file.write_at(offset, &[flipped]).ok()?;
            "has a flipped bit"
        };
        self.trace.note(format_args!("feed/{day}/{name} of host {at} {what}"));
        self.trace.count_fault(FaultKind::DamagedFeed);
        Some(())
    }

    /// Cuts node `at` off from its peers for longer than it may stay live.
    pub(in crate::world) fn isolate(&mut self, at: usize, random: &mut Random) {
        let Some(feed) = self.feed.as_mut().filter(|it| it.isolation.is_none()) else {
            return;
        };
        let mut subscriber = SimSubscriber::new(99, Kind::Tcp);
        subscriber.limits.stale_ns = STALE_NS;
        subscriber.subscribe(&self.network, &[self.machines[at].host], Start::Snapshot);
        feed.isolation = Some(Isolation {
            at,
            since_ns: self.now_ns,
            until_ns: self.now_ns + LIVE_NS_MAX + STALE_NS + random.below(2 * SECOND_NS),
            subscriber,
        });
        self.trace.note(format_args!("node {at} is cut off from its peers"));
    }

    /// Keeps the isolated node cut off, although other faults heal the network. Returns the work count of its
    /// subscriber.
    pub(super) fn continue_isolation(&mut self) -> Result<usize, Violation> {
        let Some(feed) = &mut self.feed else {
            return Ok(0);
        };
        let Some(isolation) = &mut feed.isolation else {
            return Ok(0);
        };
        let work = isolation.subscriber.poll(&mut feed.facts, &self.trace)?;
        let at = isolation.at;
        let host = self.machines[isolation.at].host;
        if isolation.subscriber.is_in_sync() {
            isolation.check_heartbeat(at, isolation.since_ns.max(self.now_ns.saturating_sub(STALE_NS)))?;
        }
        let peers = self.machines.iter().map(|it| it.host);
        let peers: Vec<_> = peers.filter(|peer| *peer != host).collect();
        if self.now_ns < isolation.until_ns {
            self.network.partition(&[host], &peers);
            return Ok(work);
        }
        for peer in peers {
            self.network.heal(host, peer);
            self.network.heal(peer, host);
        }
        // Only a node that was live shows anything.
        if isolation.subscriber.resume_point() != Start::Snapshot {
            self.trace.count_fault(FaultKind::Isolation);
        }
        feed.isolation = None;
        self.trace.note(format_args!("node {at} reaches its peers again"));
        Ok(work)
    }

    /// Ends the faults of the feed, and counts those of datagrams. The caller heals the partitions.
    pub(in crate::world) fn end_feed_faults(&mut self) {
        let hosts = self.node_hosts();
        let Some(feed) = &mut self.feed else {
            return;
        };
        feed.isolation = None;
        for subscriber in &mut feed.subscribers {
            subscriber.link = Link::default();
            set_links(&self.network, subscriber, &hosts);
        }
        let stats = self.network.datagram_stats();
        for (kind, count) in [
            (FaultKind::DatagramLoss, stats.lost),
            (FaultKind::DatagramDuplication, stats.duplicated),
            (FaultKind::DatagramReordering, stats.reordered),
        ] {
            (0..count).for_each(|_| self.trace.count_fault(kind));
        }
    }
}
