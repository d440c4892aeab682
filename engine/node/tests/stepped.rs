//! Complete nodes stepped on one thread: the code that `serve` runs, with in-memory storage and
//! network, and simulated clocks.

use lockstep_api::admin::protocol::{Command, Outcome, Reply};
use lockstep_api::config::{Config, JOURNAL_DIRECTORY};
use lockstep_cluster::keys::ClusterKeys;
use lockstep_core::StateMachine;
use lockstep_journal::directory::{self, FormatOptions};
use lockstep_journal::storage::{MemoryStorage, Storage};
use lockstep_journal::{ClusterId, JournalId, TimelineId};
use lockstep_net::{MemoryDriver, MemoryNetwork, MemoryStream};
use lockstep_node::pipeline::{Parts, Pipeline, WorkerParts};
use lockstep_node::repair::{Repaired, RepairingNode};
use lockstep_node::stepped::SteppedNode;
use lockstep_order_entry::MemoryHost;
use lockstep_pipeline::status::FinalState;
use lockstep_record::Price;
use lockstep_runtime::counters::Counters;
use lockstep_runtime::platform::SimulatedMachine;
use lockstep_wire::ouch::inbound::EnterOrder;
use lockstep_wire::ouch::{AppendageBuffer, OptionTag};
use lockstep_wire::soup::{ClientSession, ClientTiming, Login, encode_unsequenced, split_server};
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

/// 2026-12-17, 10:00 UTC.
pub const TEN_O_CLOCK_NS: u64 = 1_797_501_600_000_000_000;
pub const STEP: Duration = Duration::from_millis(1);
pub const CLIENTS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 1, 1));
/// The hash of `secret`. It is part of the state, so a random salt would change the state hash of each run.
pub const SECRET_HASH: &str =
    "$argon2id$v=19$m=64,t=1,p=1$H8Q1MFWgDGm+uSFWaI+5sQ$9NiQeKLbRdmna59WBPZhJQlZF4ckgR0Ln7qNsq+wa3I";

/// Returns the text of a configuration file, with `more` appended.
pub fn config_text(host: IpAddr, more: &str) -> String {
    let session = |id, user, firm| {
        format!("[[session]]\nid = {id}\nuser = {user:?}\nfirm = {firm:?}\npassword_argon2id = {SECRET_HASH:?}\n")
    };
    format!(
        "[data]\ndirectory = \"on no disk\"\n[acknowledge]\npolicy = \"durable\"\nallow_volatile = true\n\
         [network]\nlisten = \"{host}:7000\"\ningress_ring_bytes = 524288\negress_ring_bytes = 1048576\n\
         [journal]\nsegment_bytes = 1048576\nlog_buffer_bytes = 1048576\nbatch_bytes_max = 65536\n\
         [day]\nafter_outage = \"trade\"\n\
         [capacity]\nopen_orders_max = 1000\ninstruments_max = 4\nsessions_max = 8\nfirms_max = 4\nprice_levels_max = 100\n\
         trades_max = 1024\n\
         [[firm]]\nid = 1\ncode = \"ACME\"\n[[firm]]\nid = 2\ncode = \"BETA\"\n{}{}\
         [[instrument]]\nid = 1\nsymbol = \"AAAA\"\n{more}",
        session(1, "alice", "ACME"),
        session(2, "bob", "BETA"),
    )
}

/// Returns a freshly formatted disk.
pub fn formatted(cluster: u8, journal: u8) -> MemoryStorage {
    format(MemoryStorage::new(), cluster, journal)
}

pub fn format<S: Storage>(disk: S, cluster: u8, journal: u8) -> S {
    let options = FormatOptions {
        cluster_id: ClusterId([cluster; 16]),
        journal_id: JournalId([journal; 16]),
        timeline_id: TimelineId([cluster; 16]),
        segment_data_length: 1 << 20,
        created: TEN_O_CLOCK_NS,
    };
    directory::format(&disk.create_directory(JOURNAL_DIRECTORY).unwrap(), &options).unwrap();
    disk
}

pub type Repairing<S = MemoryStorage> = Box<RepairingNode<S, MemoryDriver>>;

/// What a node needs to start. Counters and the log buffer are real files in `memory`.
pub struct Environment<'a, S = MemoryStorage> {
    pub config: &'a Config,
    pub disk: &'a S,
    pub machine: &'a Arc<SimulatedMachine>,
    pub host: &'a MemoryHost,
    pub memory: &'a TempDir,
    pub archive: Option<S>,
    pub repaired: Repaired,
}

impl<S: Storage> Environment<'_, S> {
    /// Starts a node. `change` may alter the recovered state.
    pub fn start(
        &self,
        cluster_key: Option<ClusterKeys>,
        change: impl FnOnce(StateMachine) -> StateMachine,
    ) -> SteppedNode<S> {
        self.try_start(cluster_key, change).expect("the journal needs no repair")
    }

    /// Like [`Self::start`]. The error runs instead of the node, which must then be started again.
    pub fn try_start(
        &self,
        cluster_key: Option<ClusterKeys>,
        change: impl FnOnce(StateMachine) -> StateMachine,
    ) -> Result<SteppedNode<S>, Repairing<S>> {
        let mut parts = Parts {
            platform: Arc::clone(self.machine) as _,
            network: self.host.clone(),
            connections_max: 8,
            report: |_| (),
            accept_clock: false,
            uses_one_thread: true,
            cluster_key,
            gateway_keys: Some(Default::default()),
        };
        let metrics = self.memory.path().join("counters");
        let answered = lockstep_node::answered::last_answered(&metrics, self.config.cluster.node);
        let counters = Counters::create(&metrics).unwrap();
        counters.counter(lockstep_runtime::counters::CounterId::NodeId).set(self.config.cluster.node);
        let mut recovered = parts.try_recover(self.config, self.disk).map_err(|failure| {
            Box::new(
                RepairingNode::new(
                    self.config,
                    &parts,
                    self.disk,
                    self.archive.clone(),
                    (failure, self.repaired),
                    &counters,
                )
                .unwrap(),
            )
        })?;
        self.repaired.pass_to(&mut recovered);
        recovered.log.expect_digest(answered);
        recovered.machine = change(recovered.machine);
        let mut workers = WorkerParts::none();
        workers.archiver.archive.clone_from(&self.archive);
        if self.archive.is_none() {
            // A directory in memory has no handle before it exists, so peers are served from it only after a restart.
            let default = lockstep_api::config::ARCHIVE_DIRECTORY;
            workers.archiver.archive = self.disk.open_directory(default).ok();
            workers.archiver.default_parent = Some(self.disk.clone());
        }
        let pipeline = Pipeline::new(self.config, recovered, parts, workers, &counters).unwrap();
        Ok(SteppedNode::new(pipeline).unwrap())
    }
}

/// A simulated host with its disk and its node.
struct Venue {
    config: Config,
    disk: MemoryStorage,
    machine: Arc<SimulatedMachine>,
    host: MemoryHost,
    node: Option<SteppedNode<MemoryStorage>>,
    /// Counters and the log buffer are real files in memory.
    memory: TempDir,
    /// Seed for the order in which agents run; 0 means pipeline order.
    schedule_seed: u64,
}

impl Venue {
    fn new(number: u8, network: &MemoryNetwork) -> Self {
        let disk = formatted(number, number);
        let memory = tempfile::tempdir().unwrap();
        let machine = SimulatedMachine::new(u64::from(number), TEN_O_CLOCK_NS, memory.path());
        let host = MemoryHost { network: network.clone(), address: Ipv4Addr::new(10, 0, 0, number).into() };
        let mut venue = Self {
            config: Config::parse(&config_text(host.address, "")).unwrap(),
            host,
            disk,
            machine: Arc::new(machine),
            node: None,
            memory,
            schedule_seed: 0,
        };
        venue.start();
        venue
    }

    fn start(&mut self) {
        let environment = Environment {
            config: &self.config,
            disk: &self.disk,
            machine: &self.machine,
            host: &self.host,
            memory: &self.memory,
            archive: None,
            repaired: Repaired::default(),
        };
        self.node = Some(environment.start(None, |machine| machine));
    }

    fn node(&mut self) -> &mut SteppedNode<MemoryStorage> {
        self.node.as_mut().unwrap()
    }

    /// Advances the clock by a millisecond, and runs everything that is due.
    fn step(&mut self) {
        self.machine.advance(STEP);
        let now = self.machine.now();
        // All clocks agree in this test.
        self.host.network.advance(Duration::from_nanos(now.monotonic_ns));
        if self.schedule_seed == 0 {
            self.node().cycle(now).unwrap();
            return;
        }
        for _ in 0..12 {
            self.schedule_seed =
                self.schedule_seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let chosen = (self.schedule_seed >> 33) as usize;
            let node = self.node();
            let chosen = chosen % (node.agents.len() + node.workers.len());
            match node.agents.get_mut(chosen) {
                Some(agent) => drop(agent.do_work(now, &node.stop).unwrap()),
                None => node.workers[chosen - node.agents.len()].do_work(now),
            }
        }
    }

    fn address(&mut self) -> Option<SocketAddr> {
        self.node().status.listening().map(|(address, _)| address)
    }

    fn stop(&mut self) -> FinalState {
        self.node().stop.request();
        let mut steps = 0..100_000;
        while !self.node().is_stopped() {
            assert!(steps.next().is_some(), "the node does not stop");
            self.step();
        }
        self.node.take().unwrap().finish().unwrap().unwrap()
    }
}

/// Steps all venues until `done` returns true.
#[track_caller]
fn run(venues: &mut [Venue], what: &str, mut done: impl FnMut(&mut [Venue]) -> bool) {
    for _ in 0..20_000 {
        if done(venues) {
            return;
        }
        venues.iter_mut().for_each(Venue::step);
    }
    panic!("timed out waiting for {what}");
}

pub const SESSION_MARK: u8 = b'=';

pub struct Client {
    stream: MemoryStream,
    unsent: Vec<u8>,
    /// The client order id of the next order.
    client_order_id: [u8; 14],
    /// The quantity of the next orders. With 1, the request window admits enough of them to fill a buffer.
    pub quantity: u32,
    bytes: Vec<u8>,
    /// Payloads of all sequenced messages, across connections. A session on a later timeline begins
    /// with [`SESSION_MARK`] and its name.
    pub messages: Vec<Vec<u8>>,
    pub is_logged_in: bool,
    /// The session name and sequence number from Login Accepted.
    pub accepted: Option<([u8; 10], u64)>,
    /// Whether End of Session was received.
    pub has_ended: bool,
    /// The payloads of Debug and Login Rejected packets.
    pub text: String,
    pub is_disconnected: bool,
}

impl Client {
    pub fn connect(network: &MemoryNetwork, address: SocketAddr, user: &str, messages: Vec<Vec<u8>>) -> Self {
        let received = messages.iter().rev().take_while(|m| m[0] != SESSION_MARK);
        let number = received.count() as u64 + 1;
        Self::connect_to(network, address, user, ([b' '; 10], number), messages)
    }

    /// Connects and requests this session name and sequence number.
    pub fn connect_to(
        network: &MemoryNetwork,
        address: SocketAddr,
        user: &str,
        (session, number): ([u8; 10], u64),
        messages: Vec<Vec<u8>>,
    ) -> Self {
        let login = Login { session, ..Login::new(user, "secret", number).unwrap() };
        let mut request = [0; 64];
        let mut session = ClientSession::new(0, ClientTiming::default());
        let length = session.log_in(&login, 0, &mut request).unwrap();
        Self {
            stream: network.connect(CLIENTS, address),
            unsent: request[..length].to_vec(),
            client_order_id: [b' '; 14],
            quantity: 100,
            bytes: Vec::new(),
            messages,
            is_logged_in: false,
            accepted: None,
            has_ended: false,
            text: String::new(),
            is_disconnected: false,
        }
    }

    pub fn order(&mut self, user_ref_num: u32, side: u8) {
        self.order_with(user_ref_num, side, &AppendageBuffer::new());
    }

    /// Enters an order of a professional customer.
    pub fn professional_order(&mut self, user_ref_num: u32, side: u8) {
        let mut options = AppendageBuffer::new();
        options.push_bytes(OptionTag::CUSTOMER_TYPE, b"P").unwrap();
        self.order_with(user_ref_num, side, &options);
    }

    /// Enters an order with a client order id.
    pub fn named_order(&mut self, user_ref_num: u32, side: u8, client_order_id: [u8; 14]) {
        self.client_order_id = client_order_id;
        self.order(user_ref_num, side);
        self.client_order_id = [b' '; 14];
    }

    pub fn order_with(&mut self, user_ref_num: u32, side: u8, options: &AppendageBuffer) {
        self.order_where(user_ref_num, side, options, |_| ());
    }

    /// Enters the usual order, altered by `change`.
    pub fn order_where(
        &mut self,
        user_ref_num: u32,
        side: u8,
        options: &AppendageBuffer,
        change: impl FnOnce(&mut EnterOrder),
    ) {
        let mut order = EnterOrder {
            user_ref_num,
            side,
            quantity: self.quantity,
            symbol: *b"AAAA    ",
            price: Price(10_000),
            time_in_force: b'0',
            display: b'Y',
            capacity: b'P',
            intermarket_sweep: b'N',
            cross_type: b'N',
            client_order_id: self.client_order_id,
        };
        change(&mut order);
        let mut message = [0; 64];
        let length = order.encode(options.appendage(), &mut message);
        self.send(&message[..length]);
    }

    pub fn cancel(&mut self, user_ref_num: u32) {
        self.send(&[&b"X"[..], &user_ref_num.to_be_bytes(), &[0; 6]].concat());
    }

    fn send(&mut self, message: &[u8]) {
        let mut frame = [0; 80];
        let length = encode_unsequenced(message, &mut frame);
        self.unsent.extend_from_slice(&frame[..length]);
    }

    /// Sends pending bytes and reads what has arrived. Returns the types of all sequenced messages
    /// so far.
    pub fn poll(&mut self) -> Vec<u8> {
        if !self.unsent.is_empty() {
            match self.stream.write(&self.unsent) {
                Ok(length) => drop(self.unsent.drain(..length)),
                Err(error) => self.is_disconnected |= error.kind() != ErrorKind::WouldBlock,
            }
        }
        let mut buffer = [0; 4096];
        match self.stream.read(&mut buffer) {
            Ok(0) => self.is_disconnected = true,
            Ok(length) => self.bytes.extend_from_slice(&buffer[..length]),
            Err(error) => self.is_disconnected |= error.kind() != ErrorKind::WouldBlock,
        }
        while let Some(frame) = split_server(&self.bytes).unwrap() {
            match frame.packet_type {
                b'A' => {
                    let (name, number) = frame.payload.split_first_chunk().unwrap();
                    let number = String::from_utf8_lossy(number).trim().parse().unwrap();
                    (self.is_logged_in, self.accepted) = (true, Some((*name, number)));
                    let mark = [&[SESSION_MARK], &name[..]].concat();
                    if name[0] != b' ' && !self.messages.contains(&mark) {
                        self.messages.push(mark);
                    }
                }
                b'Z' => self.has_ended = true,
                b'S' => self.messages.push(frame.payload.to_vec()),
                b'H' => {}
                b'+' | b'J' => self.text += &String::from_utf8_lossy(frame.payload),
                other => panic!("{:?}", char::from(other)),
            }
            let length = frame.length();
            self.bytes.drain(..length);
        }
        self.messages.iter().map(|message| message[0]).collect()
    }
}

/// Makes the two clients of each venue trade, for a total of `trades` trades per venue.
fn trade(venues: &mut [Venue], clients: &mut [[Client; 2]], trades: u32) {
    for [buyer, seller] in clients.iter_mut() {
        buyer.order(trades, b'B');
        seller.order(trades, b'S');
    }
    run(venues, "executions", |_| {
        let executions = |client: &mut Client| {
            let kinds = client.poll();
            kinds.iter().filter(|kind| **kind == b'E').count()
        };
        let all = clients.iter_mut().flatten().map(executions);
        all.sum::<usize>() == 4 * trades as usize
    });
}

fn log_in(venues: &mut [Venue], messages: Vec<[Vec<Vec<u8>>; 2]>) -> Vec<[Client; 2]> {
    run(venues, "listening", |venues| venues.iter_mut().all(|venue| venue.address().is_some()));
    let connect = |(venue, [alice, bob]): (&mut Venue, [Vec<Vec<u8>>; 2])| {
        let address = venue.address().unwrap();
        let network = &venue.host.network;
        [Client::connect(network, address, "ALICE", alice), Client::connect(network, address, "BOB", bob)]
    };
    let mut clients: Vec<_> = venues.iter_mut().zip(messages).map(connect).collect();
    run(venues, "logins", |_| {
        clients.iter_mut().flatten().for_each(|client| {
            client.poll();
        });
        clients.iter().flatten().all(|client| client.is_logged_in)
    });
    clients
}

/// The messages of every client, by venue, and the final states of the venues.
type Outcomes = (Vec<[Vec<Vec<u8>>; 2]>, [FinalState; 2]);

fn messages(clients: [Client; 2]) -> [Vec<Vec<u8>>; 2] {
    clients.map(|client| client.messages)
}

fn trade_with_a_kill(schedule_seed: u64) -> Outcomes {
    let network = MemoryNetwork::new(1);
    let mut venues = [Venue::new(1, &network), Venue::new(2, &network)];
    venues.iter_mut().for_each(|venue| venue.schedule_seed = schedule_seed);
    let mut clients = log_in(&mut venues, vec![Default::default(), Default::default()]);
    trade(&mut venues, &mut clients, 1);

    // An admin query waits for the engine, which runs on the same thread.
    let commands = venues[0].node().commands.clone();
    let outcome = commands.give(Command::ShowStatus, "a test");
    let mut response = None;
    run(&mut venues, "a response", |_| {
        response = outcome.try_recv().ok();
        response.is_some()
    });
    let Some(Outcome::Ok(Reply::Status(status))) = response else {
        panic!("{response:?}");
    };
    assert_eq!(status.sessions_connected, 2);

    // The first node is killed. Nothing that it had acknowledged is lost, and the second node is not affected.
    venues[0].node = None;
    venues[0].start();
    let others = clients.pop().unwrap();
    let before = messages(clients.pop().unwrap());
    assert!(before.iter().all(|messages| !messages.is_empty()));
    let mut clients = log_in(&mut venues[..1], vec![before]);
    clients.push(others);
    trade(&mut venues, &mut clients, 2);
    let ends = venues.each_mut().map(Venue::stop);
    (clients.into_iter().map(messages).collect(), ends)
}

/// Regression: benchmarks, `serve` and tests each wired the agents differently, with threads,
/// clocks and disks hard-coded. A cluster could not run in one process, and no run was
/// reproducible.
#[test]
fn stepped_nodes_trade_and_recover_deterministically() {
    let (messages, ends) = trade_with_a_kill(0);
    assert!(ends[0].sequence > ends[1].sequence, "two more logins");
    let again = trade_with_a_kill(0);
    assert!((messages, ends) == again, "a run is deterministic");
}

/// Regression: a script sent an order and half-closed its connection, as `nc` does at end of input.
/// The order was accepted, but the connection was closed before the acknowledgement.
#[test]
fn half_closed_client_receives_acknowledgements() {
    let network = MemoryNetwork::new(1);
    let mut venues = [Venue::new(1, &network)];
    let mut clients = log_in(&mut venues, vec![Default::default()]);
    let [mut client, _other] = clients.pop().unwrap();
    (1..=20).for_each(|number| client.order(number, b'B'));
    run(&mut venues, "the orders to be sent", |_| {
        client.poll();
        client.unsent.is_empty()
    });
    client.stream.finish_sending();
    run(&mut venues, "the end of the connection", |_| {
        client.poll();
        client.is_disconnected
    });
    let acknowledgements = client.poll().iter().filter(|kind| **kind == b'A').count();
    assert_eq!(acknowledgements, 20);
}

/// Agents and workers may run in any order, as they do on preempted threads. Nothing may deadlock,
/// and clients must receive the same messages.
#[test]
fn node_makes_progress_under_any_schedule() {
    let kinds = |(messages, _): Outcomes| -> Vec<Vec<u8>> {
        let streams = messages.into_iter().flatten();
        let kinds = |stream: Vec<Vec<u8>>| stream.iter().map(|message| message[0]).collect();
        streams.map(kinds).collect()
    };
    let expected = kinds(trade_with_a_kill(0));
    for schedule_seed in 1..=5 {
        assert_eq!(kinds(trade_with_a_kill(schedule_seed)), expected, "{schedule_seed}");
    }
}
