//! Enables a node's market data feed, and waits for its publisher.

use super::harness::Cluster;
use lockstep_config::{Config, FeedConfig};
use lockstep_runtime::counters::CounterId;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};

pub fn ipv4(address: IpAddr) -> Ipv4Addr {
    let IpAddr::V4(address) = address else {
        panic!("{address}");
    };
    address
}

/// Each node has a group of its own.
pub fn enable(config: &mut Config) {
    let host = ipv4(config.network.listen.ip());
    config.feed = Some(FeedConfig {
        multicast: Some(SocketAddrV4::new(Ipv4Addr::new(239, 1, 1, host.octets()[3]), 9110)),
        multicast_interface: Some(host),
        ..FeedConfig::new((host, 9100).into())
    });
    config.add_default_threads();
    // Test clients send no heartbeats.
    config.network.peer_timeout_ms = config.network.peer_timeout_ms.max(600_000);
}

#[track_caller]
pub fn await_published(cluster: &mut Cluster, at: usize) {
    cluster.run("the publisher", |cluster| {
        let node = &cluster.nodes[at];
        let status = cluster.nodes[at].status().unwrap();
        node.counter(CounterId::FeedLive) == 1 && status.feed.index() == status.applied_index().0
    });
}
