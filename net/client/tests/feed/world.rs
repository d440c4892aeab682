//! Two scripted nodes and one subscriber. Every event is checked against the venue's stream.

use crate::node::{Node, Session};
use lockstep_client::TimeSource;
use lockstep_client::feed::{FeedEvent, FeedStats, MulticastSockets, Service, Subscriber, Subscription};
use lockstep_net::{MemoryDriver, MemoryNetwork};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

pub const HOST: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 99));
pub const FIRST: [u8; 10] = *b"  20261217";
pub const SECOND: [u8; 10] = *b"  20261218";

pub struct NetworkClock(MemoryNetwork);

impl TimeSource for NetworkClock {
    fn now_ns(&self) -> u64 {
        self.0.now().as_nanos() as u64
    }
}

/// An event other than a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Seen {
    Reset([u8; 10], u64),
    InSync,
    Stale,
    End(u64),
    Lost(u64, u64),
}

/// What an application knows.
#[derive(Default)]
pub struct Application {
    pub session: [u8; 10],
    pub next_number: u64,
    /// The number of each set of reference data.
    pub reference_numbers: Vec<u64>,
    seen: Vec<Seen>,
    is_in_snapshot: bool,
}

impl Application {
    fn handle(&mut self, event: FeedEvent<'_>, sessions: &[Session]) {
        let message = |number| {
            let session = sessions.iter().find(|it| it.name == self.session);
            session.expect("a session of the venue").message(number)
        };
        let is_of_snapshot = matches!(event, FeedEvent::Snapshot(_) | FeedEvent::SnapshotEnd);
        assert_eq!(is_of_snapshot, self.is_in_snapshot, "{event:?}");
        match event {
            FeedEvent::Message { number, payload } => {
                assert_eq!((number, payload), (self.next_number, &message(number)[..]));
                self.next_number += 1;
            }
            FeedEvent::Snapshot(payload) => assert_eq!(payload, message(self.next_number)),
            FeedEvent::SnapshotEnd => self.is_in_snapshot = false,
            FeedEvent::Reset { session, next_number } => {
                assert!(session != self.session || next_number >= self.next_number);
                self.session = session;
                self.next_number = next_number;
                self.is_in_snapshot = true;
                self.seen.push(Seen::Reset(session, next_number));
            }
            FeedEvent::ReferenceData { next_number, instruments } => {
                assert_eq!(instruments.len(), 1);
                self.reference_numbers.push(next_number);
            }
            FeedEvent::InSync => self.seen.push(Seen::InSync),
            FeedEvent::Stale => self.seen.push(Seen::Stale),
            FeedEvent::SessionEnd { next_number } => self.seen.push(Seen::End(next_number)),
            FeedEvent::Lost { first_number, next_number } => {
                assert_eq!(first_number, self.next_number);
                self.next_number = next_number;
                self.seen.push(Seen::Lost(first_number, next_number));
            }
        }
    }
}

pub struct World {
    pub network: MemoryNetwork,
    pub sessions: Vec<Session>,
    pub nodes: [Node; 2],
    pub subscriber: Subscriber<MemoryDriver, NetworkClock>,
    pub application: Application,
    now_ms: u64,
}

impl World {
    /// The session [`FIRST`] has ten messages, and nothing has run yet.
    pub fn new(seed: u64, subscribe: impl FnOnce(&[SocketAddr]) -> Subscription) -> Self {
        let network = MemoryNetwork::new(seed);
        let mut nodes = [1, 2].map(|id| Node::new(&network, id));
        let subscription = subscribe(&nodes.each_ref().map(|node| node.address));
        let is_multicast = matches!(subscription.service, Service::Multicast);
        let driver = network.driver(HOST, &Subscriber::driver_limits()).unwrap();
        let mut subscriber = Subscriber::new(subscription, driver, NetworkClock(network.clone()));
        if is_multicast {
            let groups = nodes.each_ref().map(|node| node.group);
            let bind = |endpoint, bytes| network.bind_datagram(HOST, endpoint, bytes);
            let sockets = MulticastSockets::bind_with(&groups, Ipv4Addr::UNSPECIFIED, bind);
            subscriber = subscriber.with_multicast(sockets.unwrap());
            nodes.iter_mut().for_each(|node| node.multicasts = true);
        }
        let mut world = Self {
            network,
            sessions: vec![Session::new(FIRST)],
            nodes,
            subscriber,
            application: Application::default(),
            now_ms: 0,
        };
        world.publish(10);
        world
    }

    /// The same after a join: the next message is 11.
    pub fn joined(subscribe: impl FnOnce(&[SocketAddr]) -> Subscription) -> Self {
        let mut world = Self::new(1, subscribe);
        world.run(1100);
        assert!(world.subscriber.is_in_sync(), "{:?}", world.seen());
        world.assert_current();
        world.seen();
        world
    }

    pub fn session(&mut self) -> &mut Session {
        self.sessions.last_mut().unwrap()
    }

    pub fn publish(&mut self, count: u64) {
        self.session().next_number += count;
    }

    /// Advances the time by 1 ms, without polling the subscriber.
    pub fn step_nodes(&mut self) {
        self.now_ms += 1;
        self.network.advance(Duration::from_millis(self.now_ms));
        for node in &mut self.nodes {
            node.step(&self.sessions, self.now_ms);
        }
    }

    pub fn run(&mut self, duration_ms: u64) {
        for _ in 0..duration_ms {
            self.step_nodes();
            self.subscriber.poll(|event| self.application.handle(event, &self.sessions));
        }
    }

    /// Publishes `per_ms` messages in each step.
    pub fn run_loaded(&mut self, duration_ms: u64, per_ms: u64) {
        for _ in 0..duration_ms {
            self.publish(per_ms);
            self.run(1);
        }
    }

    /// The events since the last call.
    pub fn seen(&mut self) -> Vec<Seen> {
        std::mem::take(&mut self.application.seen)
    }

    pub fn stats(&self) -> FeedStats {
        *self.subscriber.handler().stats()
    }

    #[track_caller]
    pub fn assert_current(&self) {
        let venue = self.sessions.last().unwrap();
        let ours = &self.application;
        assert_eq!(
            (ours.session, ours.next_number),
            (venue.name, venue.next_number),
            "{:?} {:?}",
            ours.seen,
            self.subscriber.handler().last_failure()
        );
    }
}
