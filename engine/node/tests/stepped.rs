//! Complete nodes stepped on one thread: the code that `serve` runs, with in-memory storage and
//! network, and simulated clocks.

use crate::support::client::Client;
use crate::support::environment::{Environment, STEP, TEN_O_CLOCK_NS, config_text, formatted};
use lockstep_admin_api::protocol::{Command, Outcome, Reply};
use lockstep_config::Config;
use lockstep_journal::storage::MemoryStorage;
use lockstep_net::MemoryNetwork;
use lockstep_node::repair::Repaired;
use lockstep_node::stepped::SteppedNode;
use lockstep_order_entry::MemoryHost;
use lockstep_pipeline::status::FinalState;
use lockstep_runtime::platform::SimulatedMachine;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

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
