//! Logins that request a given trading session and sequence number.

use super::client::Client;
use super::harness::Cluster;

pub fn connect(cluster: &Cluster, at: usize, user: &str, requested: ([u8; 10], u64)) -> Client {
    let address = cluster.nodes[at].address();
    Client::connect_to(&cluster.network, address, user, requested, Vec::new())
}

/// Logs in, and reads what arrives within 50 ms.
pub fn log_in(cluster: &mut Cluster, at: usize, user: &str, requested: ([u8; 10], u64)) -> Client {
    cluster.run("the node listens", |cluster| cluster.nodes[at].status().unwrap().listening().is_some());
    let mut client = connect(cluster, at, user, requested);
    cluster.run("a login response", |_| {
        client.poll();
        client.is_logged_in || client.is_disconnected
    });
    for _ in 0..50 {
        cluster.step();
        client.poll();
    }
    client
}
