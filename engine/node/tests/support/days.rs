//! A venue that never closes: fills its trading days with orders, and rolls them.

use super::client::Client;
use super::harness::{Cluster, Node};
use lockstep_config::{CloseAt, ClusterConfig, Config, STREAM_DIRECTORY};
use lockstep_journal::storage::{MemoryStorage, Storage};
use std::time::Duration;

pub const DAY: Duration = Duration::from_secs(86_400);
/// Their log is longer than a segment, and their responses are longer than the buffers of a connection.
pub const ORDERS: u32 = 14_000;

pub fn never_close(config: &mut Config) {
    config.day.close_at = Some(CloseAt::Never);
    // Test clients send no heartbeats.
    config.network.peer_timeout_ms = 100 * DAY.as_millis() as u64;
}

pub fn single_node(change: impl Fn(&mut Config)) -> Cluster {
    Cluster::of(&[1], |config| {
        config.cluster = ClusterConfig::default();
        config.network.send_buffer_bytes = 16 << 10;
        never_close(config);
        change(config);
    })
}

pub fn directory(node: &Node, name: &str) -> MemoryStorage {
    node.disk.open_directory(name).unwrap()
}

pub fn stream_days(node: &Node) -> Vec<String> {
    directory(node, STREAM_DIRECTORY).list().unwrap()
}

/// Lets a day pass, and then as long as the workers need to seal, take a snapshot and trim.
pub fn roll(cluster: &mut Cluster) {
    let newest = |cluster: &Cluster| {
        let running = cluster.nodes.iter().filter(|node| node.running.is_some());
        running.map(|node| stream_days(node).pop()).min()
    };
    let before = newest(cluster);
    cluster.advance(DAY);
    cluster.run("the roll", |cluster| newest(cluster) > before);
    for _ in 0..3 {
        cluster.advance(Duration::from_secs(10));
        cluster.run_for(Duration::from_millis(250));
    }
}

/// Sends orders with these UserRefNums, and reads the responses.
pub fn flood(cluster: &mut Cluster, client: &mut Client, numbers: std::ops::RangeInclusive<u32>) {
    let until = client.poll().len() + numbers.clone().count();
    numbers.for_each(|number| client.order(number, b'B'));
    cluster.run("responses", |_| client.poll().len() >= until);
}
