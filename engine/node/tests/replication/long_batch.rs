//! One batch takes several election timeouts.

use crate::support::client::Client;
use crate::support::harness::Cluster;
use lockstep_node::stage::run_cycle;
use lockstep_runtime::platform::Platform;
use std::sync::Arc;
use std::time::Duration;

const ORDERS: u32 = 1_500;
/// Simulated time between two reads of the clock on the slow node.
const READ: Duration = Duration::from_millis(10);

fn count(client: &mut Client, kind: u8) -> u32 {
    client.poll().iter().filter(|received| **received == kind).count() as u32
}

/// Ends an auction while the node at `slow` runs as on a real thread, with time passing inside its
/// duty cycle. Returns the longest cycle.
fn uncross_slowly(cluster: &mut Cluster, slow: usize, clients: &mut [Client; 2]) -> Duration {
    let leader = cluster.leader().unwrap();
    let auction = r#"{"start_auction":{"symbol":"AAAA","auction":"volatility","duration_ms":1500,"random_end_ms":0}}"#;
    cluster.admin(leader, auction);
    for (client, side) in clients.iter_mut().zip(*b"BS") {
        (1..=ORDERS).for_each(|number| client.order(number, side));
    }
    let have_all =
        |clients: &mut [Client; 2], kind| clients.each_mut().map(|client| count(client, kind)) == [ORDERS; 2];
    cluster.run("the orders", |_| have_all(clients, b'A'));
    assert_eq!(count(&mut clients[0], b'E'), 0, "the auction still runs");

    let machine = Arc::clone(&cluster.nodes[slow].machine);
    let mut node = cluster.nodes[slow].running.take().unwrap();
    let mut longest_ns = 0;
    for _ in 0..250 {
        let begun_ns = machine.monotonic_ns();
        let clock = || {
            cluster.run_for(READ);
            machine.now()
        };
        run_cycle(&mut node.agents, clock).unwrap();
        longest_ns = longest_ns.max(machine.monotonic_ns() - begun_ns);
        node.cycle(machine.now()).unwrap();
    }
    cluster.nodes[slow].running = Some(node);
    cluster.run("the executions", |_| have_all(clients, b'E') || clients.iter().any(|client| client.is_disconnected));
    Duration::from_nanos(longest_ns)
}

/// Regression: a large auction kept the thread of engine and consensus busy for half a second. Heartbeats stopped, the
/// followers elected another leader, and all clients were disconnected. A leader whose only follower was busy stepped
/// down in the same way.
#[test]
fn a_long_batch_on_the_thread_of_consensus_causes_no_election() {
    for is_leader_slow in [true, false] {
        let mut cluster = Cluster::with(|config| config.capacity.open_orders_max = 4 * ORDERS);
        let mut clients = cluster.log_in(Default::default());
        let leader = cluster.leader().unwrap();
        let term = cluster.view(leader).term;
        let mut slow = leader;
        if !is_leader_slow {
            slow = (leader + 1) % 3;
            cluster.nodes[(leader + 2) % 3].running = None;
        }
        let longest = uncross_slowly(&mut cluster, slow, &mut clients);
        assert!(longest > Duration::from_millis(200), "{longest:?}");
        assert_eq!(cluster.leader(), Some(leader));
        assert_eq!(cluster.view(leader).term, term);
        assert!(clients.iter().all(|client| !client.is_disconnected));
        cluster.await_convergence();
    }
}
