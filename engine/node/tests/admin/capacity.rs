//! Capacities grow while a cluster trades, and only as far as every node can hold them.

use crate::support::client::Client;
use crate::support::days::single_node;
use crate::support::harness::Cluster;
use crate::support::leadership::{fail_over, switch_to};
use crate::support::login::log_in;
use crate::support::membership::trade_until;
use crate::support::site::{STANDBY, Venue};
use lockstep_admin_api::protocol::{
    AddNode, CapacityView, ChangeState, Command, CommandResult, Outcome, RecordOutcome, Reply, SetCapacity,
};
use lockstep_config::{AgentName, HashCost, hash_password};
use lockstep_node::stage::run_cycle;
use lockstep_runtime::fatal::ExitCode;
use lockstep_runtime::platform::Platform;
use lockstep_wire::soup::Password;
use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

/// Enough for the first capacities and for 2,000 orders, but not for 20,000.
const SMALL: u64 = 2 << 20;
/// Longer than the interval at which the leader logs the reports of its peers.
const REPORTED: Duration = Duration::from_millis(1_500);

fn orders(open_orders_max: u32) -> Command {
    Command::SetCapacity(SetCapacity { open_orders_max: Some(open_orders_max), ..SetCapacity::default() })
}

fn raise(cluster: &mut Cluster, command: Command) -> Result<(), String> {
    let leader = cluster.await_leader();
    match cluster.command(leader, command) {
        Outcome::Ok(reply) => {
            let result: CommandResult = reply.try_into().unwrap();
            let mut outcomes = result.records.iter().map(|record| record.outcome);
            assert!(outcomes.all(|o| o == RecordOutcome::Applied), "{result:?}");
            Ok(())
        }
        Outcome::Error(problem) => Err(problem.message),
    }
}

fn capacity(cluster: &mut Cluster, at: usize) -> CapacityView {
    serde_json::from_value(cluster.admin(at, "\"show_capacity\"")).unwrap()
}

fn restart_with_memory(cluster: &mut Cluster, at: usize, bytes: u64) {
    cluster.stop(at);
    cluster.nodes[at].machine.set_state_bytes_max(bytes);
    cluster.nodes[at].start();
    cluster.run_for(REPORTED);
}

/// Carol logs in at the node at `at`, is sent her whole stream again, and buys from Bob for the `trades`-th time.
/// Returns her messages.
fn carol_trades(cluster: &mut Cluster, at: usize, trades: u32) -> Vec<Vec<u8>> {
    cluster.run("a leader", |cluster| cluster.leader() == Some(at));
    let address = cluster.nodes[at].address();
    let connect = |user| Client::connect(&cluster.network, address, user, Vec::new());
    let [mut carol, mut bob] = ["CAROL", "BOB"].map(connect);
    cluster.run("the logins", |_| {
        carol.poll();
        bob.poll();
        carol.is_logged_in && bob.is_logged_in
    });
    carol.order(trades, b'B');
    bob.order(1_000 + trades, b'S');
    cluster.run("Carol's executions", |_| {
        bob.poll();
        carol.poll().iter().filter(|kind| **kind == b'E').count() == trades as usize
    });
    carol.messages
}

/// Regression: `sessions_max` could only be raised by stopping all voters. The standby ran on with its old tables.
/// After a site switch it executed the orders of the new session, and sent it only heartbeats.
#[test]
fn a_session_above_the_old_capacity_is_served_by_every_node_without_a_restart() {
    const ID: u32 = 70_000;
    let mut venue = Venue::with_standby();
    let leader = venue.cluster.await_leader();
    let term = venue.cluster.view(leader).term;
    let sessions = SetCapacity { sessions_max: Some(ID), ..SetCapacity::default() };
    raise(&mut venue.cluster, Command::SetCapacity(sessions)).unwrap();
    let hash = hash_password(&Password::new("secret").unwrap(), HashCost::CHEAP).unwrap();
    let define =
        format!(r#"{{"define_session":{{"id":{ID},"user":"carol","firm":"ACME","password_argon2id":"{hash}"}}}}"#);
    venue.cluster.admin(leader, &define);
    venue.trade();
    let cluster = &mut venue.cluster;
    assert_eq!(cluster.view(leader).term, term);
    let before = carol_trades(cluster, leader, 1);

    let dead = leader;
    let leader = fail_over(cluster);
    assert!(carol_trades(cluster, leader, 2).starts_with(&before));
    cluster.nodes[dead].start();
    cluster.await_convergence();
    cluster.run_for(REPORTED);

    let switched = cluster.command(leader, switch_to(4));
    assert_matches!(switched, Outcome::Ok(_));
    carol_trades(cluster, STANDBY, 3);

    // Its file still has the first capacity.
    cluster.stop(STANDBY);
    assert_eq!(cluster.nodes[STANDBY].config.capacity.sessions_max, 8);
    cluster.nodes[STANDBY].start();
    carol_trades(cluster, STANDBY, 4);
}

#[test]
fn a_small_standby_blocks_a_raise_even_while_it_is_down() {
    let mut venue = Venue::with_standby();
    let cluster = &mut venue.cluster;
    let leader = cluster.await_leader();
    restart_with_memory(cluster, STANDBY, SMALL);
    for is_down in [false, true] {
        if is_down {
            cluster.nodes[STANDBY].running = None;
            cluster.run_for(REPORTED);
        }
        let why = raise(cluster, orders(20_000)).unwrap_err();
        for part in ["node 4:", "can hold 2 MiB", "memory.state_bytes_max"] {
            assert!(why.contains(part), "{why}");
        }
        let view = capacity(cluster, leader);
        assert_eq!(view.open_orders_max, 1_000);
        assert_eq!(view.nodes[STANDBY].state_bytes_max, SMALL);
    }
    raise(cluster, orders(2_000)).unwrap();

    cluster.nodes[STANDBY].start();
    restart_with_memory(cluster, STANDBY, 10 * SMALL);
    raise(cluster, orders(20_000)).unwrap();
    let why = raise(cluster, orders(19_999)).unwrap_err();
    assert!(why.contains("capacity.open_orders_max = 19999: must be 20000 to"), "{why}");
    venue.trade();
    venue.cluster.await_convergence();
    assert_eq!(capacity(&mut venue.cluster, STANDBY).open_orders_max, 20_000);
}

/// Regression: balances were not counted, so these firms were accepted, and listing assets could exhaust every node.
#[test]
fn balances_count_against_the_memory_of_every_node_also_by_default() {
    let mut venue = Venue::with_standby();
    let cluster = &mut venue.cluster;
    cluster.await_leader();
    restart_with_memory(cluster, STANDBY, SMALL);
    let firms = |max| Command::SetCapacity(SetCapacity { firms_max: Some(max), ..SetCapacity::default() });
    let why = raise(cluster, firms(300)).unwrap_err();
    assert!(why.contains("node 4:"), "{why}");
    raise(cluster, firms(50)).unwrap();
    let assets = Command::SetCapacity(SetCapacity { assets_max: Some(257), ..SetCapacity::default() });
    let why = raise(cluster, assets).unwrap_err();
    assert!(why.contains("capacity.assets_max") && why.contains("lockstep feature activate"), "{why}");
}

/// Each raise fits by itself. The first one times out without a quorum, so the second is checked against the old
/// capacities. If both took effect, every node would stop.
#[test]
fn two_raises_in_flight_cannot_exceed_the_memory_together() {
    let mut cluster = Cluster::new();
    cluster.await_leader();
    (0..3).for_each(|at| restart_with_memory(&mut cluster, at, SMALL));
    let leader = cluster.await_leader();
    let trades = Command::SetCapacity(SetCapacity { trades_max: Some(1_024 + 12_000), ..SetCapacity::default() });
    let followers = [1, 2].map(|after| (leader + after) % 3);
    for at in followers {
        cluster.nodes[at].hanging = Some(AgentName::Journal);
    }
    for command in [trades, orders(4_500)] {
        let outcome = cluster.command(leader, command);
        let Outcome::Ok(Reply::Records(result)) = outcome else {
            panic!("{outcome:?}");
        };
        assert_eq!(result.records[0].outcome, RecordOutcome::Unknown);
    }
    for at in followers {
        cluster.nodes[at].hanging = None;
    }
    cluster.run_for(REPORTED);
    cluster.await_convergence();
    let view = capacity(&mut cluster, leader);
    assert_eq!((view.trades_max, view.open_orders_max), (1_024 + 12_000, 1_000));
}

#[test]
fn a_node_that_joins_too_small_stops_and_the_status_says_why() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    raise(&mut cluster, orders(20_000)).unwrap();
    let add = Command::AddNode(AddNode { node: Some(4), standby: true });
    let trades = &mut 0;
    let state = ChangeState::AwaitingNode;
    trade_until(&mut cluster, &mut clients, trades, &add, state);
    cluster.add(4, &[1, 2, 3, 4]);
    let new = &mut cluster.nodes[STANDBY];
    new.running = None;
    new.may_exit = true;
    new.machine.set_state_bytes_max(SMALL);
    new.start();
    cluster.run("the exit", |cluster| cluster.nodes[STANDBY].exit.is_some());
    let exit = cluster.nodes[STANDBY].exit.as_ref().unwrap();
    assert_eq!(exit.code, ExitCode::BoundsExceedNode, "{exit}");
    assert!(exit.message.contains("memory.state_bytes_max"), "{exit}");

    cluster.run_for(REPORTED);
    let leader = cluster.await_leader();
    let problems = cluster.view(leader).members[STANDBY].problems.join("; ");
    assert!(problems.contains("too small: the capacities need"), "{problems}");
    cluster.trade(&mut clients, *trades + 1);
}

/// Growing the tables takes many election timeouts here, on the thread that also sends the heartbeats.
#[test]
fn slow_growth_causes_no_election_and_disconnects_no_client() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    let leader = cluster.await_leader();
    let term = cluster.view(leader).term;
    let machine = Arc::clone(&cluster.nodes[leader].machine);
    let mut node = cluster.nodes[leader].running.take().unwrap();
    let reply = node.commands.give(orders(200_000), "a test");
    let mut longest_ns = 0;
    for _ in 0..50 {
        let begun_ns = machine.monotonic_ns();
        let clock = || {
            cluster.run_for(Duration::from_millis(10));
            machine.now()
        };
        run_cycle(&mut node.agents, clock).unwrap();
        longest_ns = longest_ns.max(machine.monotonic_ns() - begun_ns);
        node.cycle(machine.now()).unwrap();
    }
    cluster.nodes[leader].running = Some(node);
    assert_matches!(reply.try_recv(), Ok(Outcome::Ok(_)));
    assert!(longest_ns > 500_000_000, "{longest_ns} ns");
    cluster.trade(&mut clients, 2);
    assert_eq!(cluster.view(leader).term, term);
    assert_eq!(capacity(&mut cluster, leader).open_orders_max, 200_000);
}

#[test]
fn a_lower_capacity_in_the_file_has_no_effect() {
    let mut venue = single_node(|_| ());
    log_in(&mut venue, 0, "ALICE", ([b' '; 10], 1));
    venue.stop(0);
    venue.nodes[0].config.capacity.open_orders_max = 10;
    venue.nodes[0].start();
    let mut alice = log_in(&mut venue, 0, "ALICE", ([b' '; 10], 1));
    (1..=20).for_each(|number| alice.order(number, b'B'));
    venue.run("20 accepted orders", |_| alice.poll().ends_with(&[b'A'; 20]));
    assert_eq!(capacity(&mut venue, 0).open_orders_max, 1_000);
}
