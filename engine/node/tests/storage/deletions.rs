//! Files and directories that disappear under a node. The disk is real, because one in memory keeps a deleted directory
//! usable.

use crate::support::client::Client;
use crate::support::environment::{Environment, STEP, TEN_O_CLOCK_NS, config_text, format};
use crate::support::harness::Cluster;
use lockstep_admin_api::protocol::{Outcome, Request};
use lockstep_config::{AgentName, CloseAt, Config, JOURNAL_DIRECTORY};
use lockstep_journal::directory::{AcknowledgementPolicy, HARD_STATE_NAME};
use lockstep_journal::segment::segment_name;
use lockstep_journal::storage::{DirectStorage, Storage};
use lockstep_net::MemoryNetwork;
use lockstep_node::pipeline::{Parts, Pipeline, WorkerParts};
use lockstep_node::stepped::SteppedNode;
use lockstep_order_entry::MemoryHost;
use lockstep_runtime::counters::{CounterId, Counters, read_counter};
use lockstep_runtime::platform::SimulatedMachine;
use std::assert_matches;
use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// A single node with a service manager that restarts it as the systemd unit does.
struct Service {
    config: Config,
    data: TempDir,
    memory: TempDir,
    machine: Arc<SimulatedMachine>,
    host: MemoryHost,
    node: Option<SteppedNode<DirectStorage>>,
    restarts: u32,
    trades: u32,
}

impl Service {
    fn new() -> Self {
        let [data, memory] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        format(DirectStorage::at(data.path()), 1, 1);
        let host = MemoryHost { network: MemoryNetwork::new(1), address: Ipv4Addr::new(10, 0, 0, 1).into() };
        let mut config = Config::parse(&config_text(host.address, "")).unwrap();
        // Then the log buffer matters, and no scrub gets there first.
        config.acknowledge.policy = AcknowledgementPolicy::Local;
        config.journal.scrub_bytes_per_second = 0;
        config.day.close_at = Some(CloseAt::Never);
        config.seal.enabled = true;
        // Simulated time does not wait for the real disk, and a client may wait for a rebuild that needs the log on it.
        config.network.peer_timeout_ms = 3_600_000;
        config.data.log_buffer = Some(memory.path().join("log-buffer"));
        crate::support::feed::enable(&mut config);
        let machine = Arc::new(SimulatedMachine::new(1, TEN_O_CLOCK_NS, memory.path()));
        let mut service = Self { config, data, memory, machine, host, node: None, restarts: 0, trades: 0 };
        service.start();
        service
    }

    fn start(&mut self) {
        let Self { config, machine, host, memory, .. } = &*self;
        let disk = &DirectStorage::at(self.data.path());
        let environment =
            Environment { config, disk, machine, host, memory, archive: None, repaired: Default::default() };
        self.node = Some(environment.start(None, |it| it));
    }

    fn step(&mut self, time: Duration) {
        self.machine.advance(time);
        let now = self.machine.now();
        let node = self.node.as_mut().unwrap();
        self.host.network.advance(Duration::from_nanos(now.monotonic_ns));
        let exit = match node.cycle(now) {
            Err(fatal) => Some(fatal),
            Ok(_) if node.is_stopped() => self.node.take().unwrap().finish().err(),
            Ok(_) => return std::thread::yield_now(),
        };
        if let Some(fatal) = exit {
            assert!(!fatal.code.needs_operator(), "{fatal}");
            self.restarts += 1;
        }
        self.node = None;
        self.start();
    }

    #[track_caller]
    fn run(&mut self, what: &str, mut done: impl FnMut(&mut Self) -> bool) {
        let begun = Instant::now();
        while !done(self) {
            assert!(begun.elapsed() < Duration::from_secs(30), "timed out waiting for {what}");
            self.step(STEP);
        }
    }

    /// Logs in with number 1, so that the clients read every earlier message from the stream files, and trades once
    /// more.
    fn trade(&mut self) {
        self.run("a start", |it| it.node.as_ref().unwrap().status.listening().is_some());
        self.trades += 1;
        let address = self.config.network.listen;
        let trades = self.trades;
        let mut clients = ["ALICE", "BOB"].map(|user| Client::connect(&self.host.network, address, user, Vec::new()));
        clients[0].order(trades, b'B');
        clients[1].order(trades, b'S');
        let executions = |client: &mut Client| client.poll().iter().filter(|kind| **kind == b'E').count();
        self.run("all executions", |_| clients.each_mut().map(executions) == [trades as usize; 2]);
        self.idle(Duration::from_millis(200));
    }

    fn idle(&mut self, time: Duration) {
        (0..20).for_each(|_| self.step(time / 20));
    }

    fn roll(&mut self) {
        let request = Request::parse(br#"{"version":0,"command":{"open_day":{"date":20261218}}}"#).unwrap();
        let outcome = self.node.as_ref().unwrap().commands.request(request, "a test");
        self.run("the roll", |_| outcome.try_recv().inspect(|it| assert_matches!(it, Outcome::Ok(_))).is_ok());
        self.run("its directory", |it| it.path("streams/20261217.20261218").exists());
    }

    fn path(&self, name: &str) -> PathBuf {
        if name == "log-buffer" { &self.memory } else { &self.data }.path().join(name)
    }

    fn delete(&self, name: &str) {
        let path = self.path(name);
        if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }.expect(name);
    }

    /// Trades, rolls, trades, restarts and trades. Returns how often the node has ended with an error.
    fn finish(mut self) -> u32 {
        self.trade();
        self.roll();
        self.trade();
        let node = self.node.as_ref().unwrap();
        let stop = Arc::clone(&node.stop);
        stop.request();
        self.run("a restart", |it| !Arc::ptr_eq(&it.node.as_ref().unwrap().stop, &stop));
        self.trade();
        let counters = self.memory.path().join("counters");
        self.run("the feed", |_| read_counter(&counters, CounterId::FeedLive).unwrap() == 1);
        self.restarts
    }
}

/// Regression: a node ended with code 11, after which systemd does not restart it, or it ran on and could never start
/// again.
#[test]
#[ignore = "depends on the host: waits for a real disk"]
fn a_deleted_file_is_repaired_in_place_or_by_a_restart() {
    let [open, prepared] = [0, 1].map(|number| format!("journal/{}", segment_name(number)));
    for (name, restarts, is_back_at_once) in [
        ("streams/20261217", 0, true),
        ("streams", 0, true),
        ("streams/20261217/1.stream", 0, false),
        ("streams/20261217/1.index", 0, false),
        ("streams.life", 0, false),
        ("feed", 0, false),
        ("journal/segments.seals", 0, false),
        ("journal/snapshots.seals", 0, false),
        ("journal/hard.state", 1, true),
        ("journal/journal.meta", 1, true),
        ("journal/journal.lock", 1, true),
        ("log-buffer", 1, true),
        (&open, 1, true),
        (&prepared, 1, true),
    ] {
        println!("{name}");
        let mut service = Service::new();
        service.trade();
        service.run("the prepared segment", |it| it.path(&prepared).exists());
        service.idle(Duration::from_millis(1_100));
        service.delete(name);
        if is_back_at_once {
            service.run("the repair", |it| it.path(name).exists() && it.restarts == restarts);
        }
        assert_eq!(service.finish(), restarts, "{name}");
    }
}

/// Regression: a clean-up job deleted the open day's stream directory, and all nodes stopped at the next roll.
#[test]
#[ignore = "depends on the host: waits for a real disk"]
fn a_roll_recreates_a_deleted_stream_directory() {
    let mut service = Service::new();
    service.trade();
    service.node.as_mut().unwrap().workers.retain(|worker| worker.name() != "repair");
    service.delete("streams/20261217");
    service.roll();
    assert_eq!(service.restarts, 0);
    assert!(service.path("streams/20261217/ended").exists());
}

/// Regression: the open segment was deleted between a start and the first write, and the node ended with code 11.
#[test]
#[ignore = "depends on the host: waits for a real disk"]
fn a_segment_that_is_deleted_before_the_first_write_causes_a_restart() {
    let mut service = Service::new();
    service.delete(&format!("journal/{}", segment_name(0)));
    service.run("the exit", |it| it.restarts == 1);
    assert_eq!(service.finish(), 1);
}

/// Regression: the open segment was deleted after the recovery of a replica, which then ended with code 18, without a
/// repair.
#[test]
fn a_segment_that_is_deleted_during_a_start_causes_a_restart() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    let leader = cluster.leader().unwrap();
    // The start reads the batches that are not committed a second time.
    cluster.nodes.iter_mut().for_each(|node| node.hanging = Some(AgentName::Consensus));
    clients[0].order(1, b'B');
    clients[0].poll();
    cluster.run_for(Duration::from_millis(20));
    let node = &mut cluster.nodes[leader];
    node.running = None;
    let mut parts = Parts {
        platform: Arc::clone(&node.machine) as _,
        network: node.host.clone(),
        connections_max: 8,
        report: |_| (),
        accept_clock: false,
        uses_one_thread: true,
        cluster_key: Some(node.keys.clone()),
        gateway_keys: Some(Vec::new()),
    };
    let recovered = parts.recover(&node.config, &node.disk).unwrap();
    node.disk.open_directory(JOURNAL_DIRECTORY).unwrap().delete(&segment_name(0)).unwrap();
    let counters = Counters::private().unwrap();
    let fatal = Pipeline::new(&node.config, recovered, parts, WorkerParts::none(), &counters).unwrap_err();
    assert!(!fatal.code.needs_operator(), "{fatal}");
}

/// Regression: replicas stored their votes in a deleted file, and none could start again.
#[test]
fn replicas_restore_a_deleted_hard_state() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    let term = cluster.view(0).term;
    for node in &cluster.nodes {
        node.disk.open_directory(JOURNAL_DIRECTORY).unwrap().delete(HARD_STATE_NAME).unwrap();
    }
    cluster.run("the stops", |cluster| cluster.nodes.iter().all(|node| node.running.as_ref().unwrap().is_stopped()));
    for node in &mut cluster.nodes {
        let fatal = node.running.take().unwrap().finish().unwrap_err();
        assert!(!fatal.code.needs_operator() && fatal.message.contains(HARD_STATE_NAME), "{fatal}");
        node.start();
    }
    assert!(cluster.view(0).term >= term);
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    cluster.trade(&mut clients, 2);
}
