//! Replays a recorded day into a cluster with A and B feeds, with 1 % datagram loss and a leader kill. Every receiver
//! must end with the engine's book, order by order.
//!
//! Multicast stays on the loopback interface, with a time to live of 0, so the test needs no root.

use crate::cluster::{Cluster, ClusterNode};
use crate::support::cluster::{NODES, await_leader, start_cluster};
use crate::support::fixture::plan;
use crate::support::process::from_environment;
use crate::support::wait::{TIMEOUT, wait_until};
use crate::venue::VenueOptions;
use lockstep_bench::measure::thread::Idle;
use lockstep_client::feed::{Book, MulticastSockets, Subscriber, Subscription};
use lockstep_core::{Capacity, StateMachine};
use lockstep_dev::market::link::{LinkError, VenueLink};
use lockstep_dev::market::lobster::LobsterFiles;
use lockstep_dev::market::replay::ReplayOptions;
use lockstep_dev::market::rows::LobsterRecording;
use lockstep_dev::market::run::run;
use lockstep_dev::market::sockets::{SocketLink, SocketOptions};
use lockstep_journal::directory::read_meta;
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::storage::DirectStorage;
use lockstep_net::{DatagramSocket, DriverKind, Endpoint};
use lockstep_record::event::NullSink;
use lockstep_record::{InstrumentId, Side};
use lockstep_runtime::counters::CounterId;
use lockstep_storage::replay::Replayer;
use lockstep_test_support::sized;
use lockstep_test_venues::test_data;
use lockstep_venue_runner::process::free_addresses;
use lockstep_venue_runner::random::Random;
use lockstep_wire::mold::PACKET_LENGTH_MAX;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::time::Duration;

const LOSS_PER_MILLE: u64 = 10;

/// Forwards a group's datagrams to one receiver, and drops some.
struct LossyPath {
    group: DatagramSocket,
    sender: DatagramSocket,
    receiver: SocketAddr,
    random: Random,
    dropped: u64,
}

impl LossyPath {
    /// Returns the path and the socket at its end.
    fn new(group: SocketAddrV4, random: Random) -> (Self, DatagramSocket) {
        let interface = Ipv4Addr::LOCALHOST;
        let bind = |endpoint| DatagramSocket::bind(endpoint, 1 << 20).expect("a socket");
        let unicast = || bind(Endpoint::Unicast((interface, 0).into()));
        let end = unicast();
        let path = Self {
            group: bind(Endpoint::MulticastReceiver { group, interface }),
            sender: unicast(),
            receiver: end.local_addr(),
            random,
            dropped: 0,
        };
        (path, end)
    }

    fn forward(&mut self) {
        let mut buffer = [0; PACKET_LENGTH_MAX];
        while let Some((length, _)) = self.group.receive(&mut buffer).expect("receive") {
            if self.random.chance(LOSS_PER_MILLE) {
                self.dropped += 1;
            } else {
                self.sender.send_to(&buffer[..length], self.receiver).expect("send");
            }
        }
    }
}

struct Receiver {
    name: &'static str,
    paths: Vec<LossyPath>,
    feed: Subscriber,
    book: Book,
}

impl Receiver {
    /// Without groups it uses TCP.
    fn new(name: &'static str, nodes: &[SocketAddr], groups: &[SocketAddrV4], seed: u64) -> Self {
        let path = |(group, index): (&SocketAddrV4, u64)| LossyPath::new(*group, Random::part(seed, index));
        let (paths, ends): (Vec<_>, Vec<_>) = groups.iter().zip(0..).map(path).unzip();
        let feed = if groups.is_empty() {
            Subscriber::open(Subscription::tcp(nodes)).expect("a driver")
        } else {
            let mut sockets = MulticastSockets::join(&[], Ipv4Addr::LOCALHOST).expect("a socket");
            sockets.groups = ends;
            Subscriber::open(Subscription::multicast(nodes)).expect("a driver").with_multicast(sockets)
        };
        Self { name, paths, feed, book: Book::default() }
    }

    /// Returns whether it is in sync.
    fn poll(&mut self) -> bool {
        self.paths.iter_mut().for_each(LossyPath::forward);
        let polled = self.feed.poll_book(&mut self.book);
        polled.unwrap_or_else(|error| panic!("{}: {error}", self.name));
        self.feed.is_in_sync()
    }
}

/// The replay's connection to the cluster. It injects the faults between two requests, and polls the receivers.
struct Scenario {
    cluster: Cluster,
    leader: usize,
    link: SocketLink,
    /// The feed addresses, and the groups A and B. The first leader comes first.
    nodes: Vec<SocketAddr>,
    groups: [SocketAddrV4; 2],
    receivers: Vec<Receiver>,
    requests: u64,
    kill_at: u64,
    join_at: u64,
}

impl Scenario {
    fn start(path: &std::path::Path, rows: u64) -> Self {
        // Concurrent tests differ in the port and in the group.
        let port = free_addresses(1).expect("a port")[0].port();
        let prefix = format!("239.193.{}", std::process::id() % 256);
        let feed = format!(
            "multicast = \"{prefix}.{{node}}:{port}\"\nmulticast_interface = \"127.0.0.1\"\nmulticast_ttl = 0\n\
             retransmit_networks = [\"127.0.0.0/8\"]"
        );
        let plan = VenueOptions {
            policy: "replicated",
            symbols: vec!["AMZN".to_owned()],
            open_orders_max: 1 << 16,
            feed: Some(feed),
            ..plan()
        };
        let cluster = start_cluster(path, &plan);
        let is_live = |node: &ClusterNode| node.counter(CounterId::FeedLive) == 1;
        wait_until("live feeds", || cluster.nodes.iter().all(is_live));
        let leader = await_leader(&cluster);
        let order = [0, 1, 2].map(|after| (leader + after) % NODES);
        let nodes = order.map(|at| cluster.nodes[at].feed).to_vec();
        let groups = [order[0], order[1]].map(|at| format!("{prefix}.{}:{port}", at + 1).parse().expect("a group"));
        let mut receivers = vec![
            Receiver::new("A and B", &nodes, &groups, 1),
            Receiver::new("B only", &nodes, &groups[1..], 2),
            Receiver::new("TCP", &nodes, &[], 3),
        ];
        for receiver in &mut receivers {
            wait_until(receiver.name, || receiver.poll());
        }
        Self {
            link: connect(&cluster.nodes[leader]),
            cluster,
            leader,
            nodes,
            groups,
            receivers,
            requests: 0,
            kill_at: rows / 3,
            join_at: rows / 2,
        }
    }

    /// Polls the receivers until each has all that the leader has published.
    fn drain(&mut self) {
        self.cluster.await_converged(TIMEOUT).expect("equal logs");
        let node = &self.cluster.nodes[self.leader];
        let applied = node.counter(CounterId::AppliedIndex);
        wait_until("the publisher", || node.counter(CounterId::FeedIndex) >= applied);
        for receiver in &mut self.receivers {
            wait_until(receiver.name, || {
                receiver.poll() && receiver.feed.handler().next_number() == node.counter(CounterId::FeedMessages) + 1
            });
        }
    }

    /// Stops the cluster, and returns the leader's state, rebuilt from its journal.
    fn stop(&mut self) -> StateMachine {
        let ended = self.cluster.stop(self.leader).expect("an exit").expect("a running leader");
        let journal = self.cluster.nodes[self.leader].directory.journal();
        let storage = DirectStorage::open(&journal).expect("a journal");
        let meta = read_meta(&storage).expect("its metadata");
        let mut reader = JournalReader::new(storage, &meta, ReadOptions::ALL);
        let mut replayer = Replayer::new(StateMachine::new(Capacity::default())).clustered(true);
        let (hash, sequence) = ended.state().expect("a state hash");
        // The journal may end with batches that the leader could no longer commit.
        while let Some(batch) = reader.next_batch().expect("a batch")
            && batch.header.next_sequence() <= sequence + 1
        {
            replayer.apply(&batch, &mut NullSink).expect("a valid batch");
        }
        assert_eq!(hex::encode(replayer.machine.state_hash()), hash);
        replayer.machine
    }
}

fn connect(node: &ClusterNode) -> SocketLink {
    let options = SocketOptions {
        address: node.clients,
        logins: [1, 2, 3].map(|session| node.directory.login(session, 0).expect("a login")),
        driver: DriverKind::Epoll,
        idle: Idle::Park,
    };
    SocketLink::connect(&options).expect("three sessions")
}

impl VenueLink for Scenario {
    fn send(&mut self, session: usize, message: &[u8]) -> Result<(), LinkError> {
        self.requests += 1;
        if self.requests == self.kill_at {
            self.cluster.kill(self.leader).expect("an exit");
            self.leader = await_leader(&self.cluster);
            self.link = connect(&self.cluster.nodes[self.leader]);
        }
        if self.requests == self.join_at {
            self.receivers.push(Receiver::new("late joiner", &self.nodes, &self.groups, 4));
        }
        self.link.send(session, message)
    }

    fn poll(&mut self, response: &mut dyn FnMut(usize, &[u8])) -> Result<usize, LinkError> {
        for receiver in &mut self.receivers {
            receiver.poll();
        }
        self.link.poll(response)
    }

    fn wait(&mut self, at_most: Duration) {
        self.link.wait(at_most);
    }
}

#[test]
fn every_receiver_ends_with_the_book_of_the_engine() {
    let Some(file) = test_data::file("data/AMZN_message_kv6003.csv.xz") else {
        return;
    };
    let rows = from_environment("LOCKSTEP_FEED_ROWS", sized(800, 2_000));
    let temporary = tempfile::tempdir().expect("temporary directory");
    let mut scenario = Scenario::start(temporary.path(), rows);
    let recording = LobsterRecording::new(LobsterFiles::open(&file).expect("the files"), *b"AMZN    ");
    // With one request in flight, each has a datagram of its own, and none is in doubt at the kill.
    let options = ReplayOptions {
        window: 1,
        cancels_at_end: false,
        response_timeout: TIMEOUT,
        rows_max: rows,
        ..ReplayOptions::default()
    };
    let report = run(recording, &mut scenario, options, &mut |_| {}).expect("a replay");
    assert!(report.is_clean() && report.compared.rows > rows / 2, "{report}");
    scenario.drain();
    let machine = scenario.stop();

    assert_eq!(scenario.receivers.len(), 4, "no kill or no late joiner");
    for Receiver { name, paths, feed, book } in &scenario.receivers {
        let stats = feed.handler().stats();
        let book = book.find("AMZN").expect("a book");
        let dropped = Vec::from_iter(paths.iter().map(|path| path.dropped));
        println!("{name}: dropped {dropped:?}, {stats:?}");
        for side in [Side::Buy, Side::Sell] {
            let expected = machine.displayed_orders(InstrumentId(1), side);
            let expected = Vec::from_iter(expected.map(|it| (it.reference, it.price, it.quantity)));
            let received = Vec::from_iter(book.orders(side).map(|it| (it.reference, it.price, it.quantity)));
            assert!(!expected.is_empty(), "the engine has no {side:?} orders");
            assert_eq!(received, expected, "{name}, {side:?}");
        }
        // Each fault has fired, and was repaired by the means that is being tested.
        let has_recovered = match *name {
            "A and B" => dropped.iter().all(|count| *count > 0) && stats.duplicates > 0,
            "B only" => dropped[0] > 0 && stats.requests > 0,
            "TCP" => stats.failures > 0 && stats.snapshots == 1,
            _ => stats.snapshots > 0 && stats.messages + 1 < feed.handler().next_number(),
        };
        assert!(has_recovered, "{name}: dropped {dropped:?}, {stats:?}");
    }
    let retransmits = scenario.cluster.nodes.iter().map(|node| node.counter(CounterId::FeedRetransmits));
    assert!(retransmits.sum::<u64>() > 0, "no node has retransmitted");
}
