//! A gateway that reaches some nodes, but not the leader.

use crate::support::harness::{Cluster, host_ip};
use lockstep_gateway::{Relay, Settings};
use lockstep_net::MemoryDriver;
use lockstep_pipeline::secrets::gateway_keys::GatewayKey;
use lockstep_runtime::counters::CounterId;

/// The last byte of the gateway's address.
const GATEWAY: u8 = 50;

/// Three nodes and one gateway.
struct Venue {
    cluster: Cluster,
    gateway: Option<(Relay, MemoryDriver)>,
    leader: usize,
}

fn key() -> GatewayKey {
    GatewayKey::new(&[1; 32])
}

impl Venue {
    fn new() -> Self {
        let mut cluster = Cluster::new();
        let leader = cluster.await_leader();
        for node in &cluster.nodes {
            node.status().unwrap().gateway_keys.set(vec![key()]);
        }
        let mut venue = Self { cluster, gateway: None, leader };
        venue.start_gateway();
        assert_eq!((venue.run(1), venue.gateways()), (0, [1; 3]));
        venue
    }

    fn start_gateway(&mut self) {
        let nodes = self.cluster.nodes.iter().map(|node| node.address().into());
        let settings = Settings { clients_max: 1, ..Settings::new(nodes.collect(), key()) };
        let driver = self.cluster.network.driver(host_ip(GATEWAY), &settings.limits()).unwrap();
        self.gateway = Some((Relay::new(settings, [7; 16], self.now_ns()), driver));
    }

    fn now_ns(&self) -> u64 {
        self.cluster.network.now().as_nanos() as u64
    }

    /// Returns the number of leader changes.
    fn run(&mut self, seconds: u64) -> u32 {
        let until_ns = self.now_ns() + seconds * 1_000_000_000;
        let mut changes = 0;
        while self.now_ns() < until_ns {
            self.cluster.step();
            let now_ns = self.now_ns();
            if let Some((relay, driver)) = &mut self.gateway {
                relay.do_work(driver, now_ns);
            }
            let leader = self.cluster.leader().unwrap_or(self.leader);
            changes += u32::from(std::mem::replace(&mut self.leader, leader) != leader);
        }
        changes
    }

    /// The number of gateways at each node.
    fn gateways(&self) -> [u64; 3] {
        [0, 1, 2].map(|at| self.cluster.nodes[at].counter(CounterId::GatewaysConnected))
    }

    /// From now on, the gateway reaches only the node at `at`.
    fn reach_only(&self, at: usize) {
        let others = Vec::from_iter((0..3).filter(|other| *other != at).map(|other| host_ip(other as u8 + 1)));
        self.cluster.network.heal_all();
        self.cluster.network.partition(&[host_ip(GATEWAY)], &others);
    }
}

/// Regression: one link between the only gateway and the leader broke. All nodes stayed healthy, the leader stayed, and
/// the gateway disconnected its clients after its grace period.
#[test]
#[ignore = "slow: CI runs it"]
fn leader_without_a_gateway_hands_over_to_a_follower_with_one_and_does_not_flap() {
    let mut venue = Venue::new();
    let first = venue.leader;
    let second = (venue.leader + 2) % 3;
    venue.reach_only(second);
    assert_eq!((venue.run(5), venue.leader), (1, second));

    venue.reach_only(first);
    assert_eq!(venue.run(5), 0, "leadership went back during the hold-down");
    assert_eq!((venue.gateways()[first], venue.gateways()[second]), (1, 0));
    assert_eq!((venue.run(7), venue.leader), (1, first));
}

#[test]
#[ignore = "slow: CI runs it"]
fn leader_stays_when_the_gateway_stops_restarts_or_is_revoked() {
    let mut venue = Venue::new();
    let leader = venue.leader;
    let follower = (venue.leader + 1) % 3;
    venue.gateway = None;
    assert_eq!((venue.run(4), venue.gateways()), (0, [0; 3]));

    // The restarted gateway reaches a follower first.
    venue.reach_only(follower);
    venue.start_gateway();
    assert_eq!((venue.run(1), venue.gateways()[follower], venue.gateways()[leader]), (0, 1, 0));
    venue.cluster.network.heal_all();
    assert_eq!((venue.run(3), venue.gateways()), (0, [1; 3]));

    venue.cluster.nodes[leader].status().unwrap().gateway_keys.set(Vec::new());
    assert_eq!((venue.run(4), venue.gateways()[follower], venue.gateways()[leader]), (0, 1, 0));
}
