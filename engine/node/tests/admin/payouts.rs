//! What a voter's drop copy states as `standby` is on a standby's disk, and survives its promotion.

use crate::support::client::CLIENTS;
use crate::support::environment::SECRET_HASH;
use crate::support::harness::{Cluster, Node};
use crate::support::membership::trade_until;
use crate::support::site::{STANDBY, Venue};
use crate::support::snapshots::flipped;
use lockstep_admin_api::protocol::{AddNode, ChangeState, Command, RemoveNode};
use lockstep_config::{AcknowledgementPolicy, AgentName, Config, FeedConfig};
use lockstep_net::MemoryStream;
use lockstep_runtime::counters::CounterId;
use lockstep_wire::drop_copy::{Message, event};
use lockstep_wire::soup::split_server;
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::time::Duration;

const PORT: u16 = 9101;
/// Long enough for two reports of a standby.
const REPORTS: Duration = Duration::from_millis(300);

fn enable_drop_copy(config: &mut Config) {
    let host = config.network.listen.ip();
    let drop_copy_listen = Some(SocketAddr::new(host, PORT));
    config.feed = Some(FeedConfig { drop_copy_listen, ..FeedConfig::new((host, 9100).into()) });
    config.add_default_threads();
    // Test clients send no heartbeats.
    config.network.peer_timeout_ms = 600_000;
}

/// Its drop copy has one trade.
fn venue(policy: AcknowledgementPolicy) -> Venue {
    let mut venue = Venue::with_standby_and(|config| {
        config.acknowledge.policy = policy;
        enable_drop_copy(config);
    });
    let session = format!(r#""user":"wallet","firm":"ACME","drop_copy":"venue","password_argon2id":"{SECRET_HASH}""#);
    venue.cluster.admin(0, &format!(r#"{{"define_session":{{{session}}}}}"#));
    venue.trade();
    venue.cluster.await_convergence();
    venue
}

/// Reads the first trading session from its beginning.
struct Wallet {
    stream: MemoryStream,
    bytes: Vec<u8>,
}

impl Wallet {
    fn connect(cluster: &mut Cluster, at: usize) -> Self {
        cluster.run("the feed", |cluster| cluster.nodes[at].counter(CounterId::FeedLive) == 1);
        let mut stream = cluster.network.connect(CLIENTS, SocketAddr::new(cluster.nodes[at].address().ip(), PORT));
        let login = format!("\0\x0E+await standby\0\x2FLwalletsecret      20261217{:>20}", 1);
        cluster.run("the connection", |_| stream.write_all(login.as_bytes()).is_ok());
        cluster.run_for(REPORTS);
        Self { stream, bytes: Vec::new() }
    }

    /// All executions so far under the durability `standby`. A trade has two.
    fn booked(&mut self) -> Vec<Vec<u8>> {
        let _would_block = self.stream.read_to_end(&mut self.bytes);
        assert_eq!(self.bytes.get(2), Some(&b'A'), "{}", self.bytes.escape_ascii());
        let mut executions = Vec::new();
        let mut is_safe = false;
        let mut rest = &self.bytes[..];
        while let Some(frame) = split_server(rest).unwrap() {
            rest = &rest[frame.length()..];
            match (frame.packet_type, Message::parse(frame.payload)) {
                (b'+', _) => is_safe = frame.payload == b"durability standby",
                (b'S', Ok(Message::Report(it))) if is_safe && it.event() == event::EXECUTED => {
                    executions.push(frame.payload.to_vec());
                }
                _ => {}
            }
        }
        executions
    }
}

/// Regression: only a standby stated `standby`. After a promotion, the new one lacked the wallet's position.
#[test]
fn what_voters_state_as_standby_survives_a_power_loss_and_a_promotion() {
    for policy in [AcknowledgementPolicy::Durable, AcknowledgementPolicy::Replicated] {
        let mut venue = venue(policy);
        let mut wallets = [0, 1, 2].map(|at| Wallet::connect(&mut venue.cluster, at));
        // The trades never pause for the standby.
        while wallets.iter_mut().any(|wallet| wallet.booked().len() < 10) {
            venue.trade();
            assert!(venue.trades < 500, "a wallet makes no progress");
        }
        // The standby has the later trades only in memory, although it knows that they are committed.
        venue.cluster.nodes[STANDBY].hanging = Some(AgentName::Journal);
        (0..3).for_each(|_| venue.trade());
        venue.cluster.run_for(REPORTS);
        venue.cluster.nodes.iter_mut().for_each(Node::lose_power);
        let standby = &mut venue.cluster.nodes[STANDBY];
        standby.disk = standby.disk.power_cut(|| false);
        standby.hanging = None;
        enable_drop_copy(&mut standby.config);
        standby.start();
        venue.lose_site();
        venue.promote("it burned").unwrap();
        venue.await_standby();
        assert_eq!(Wallet::connect(&mut venue.cluster, STANDBY).booked().len(), 0);

        venue.cluster.command(STANDBY, Command::AddNode(AddNode { node: Some(5), standby: true }));
        assert_eq!(Wallet::connect(&mut venue.cluster, STANDBY).booked().len(), 0);
        venue.cluster.add(5, &[4, 5]);
        venue.cluster.run("the new standby", |cluster| has_standby(&cluster.nodes[STANDBY]));
        let kept = Wallet::connect(&mut venue.cluster, STANDBY).booked();
        assert!(kept.len() < 2 * (venue.trades as usize - 1), "the promotion has lost nothing");
        for wallet in &mut wallets {
            let booked = wallet.booked();
            assert!(kept.starts_with(&booked), "{policy:?}: {} were booked, and {} kept", booked.len(), kept.len());
        }
    }
}

fn has_standby(node: &Node) -> bool {
    node.status().is_some_and(|status| status.standby_index().is_some())
}

#[test]
fn a_voter_relies_only_on_a_connected_standby() {
    let mut venue = venue(AcknowledgementPolicy::Durable);
    let check = |cluster: &mut Cluster, executions: usize| {
        for at in 0..STANDBY {
            assert_eq!(Wallet::connect(cluster, at).booked().len(), executions, "at {at}");
        }
    };
    check(&mut venue.cluster, 2);
    // Its disk may be wiped now.
    venue.cluster.nodes[STANDBY].running = None;
    check(&mut venue.cluster, 0);
    // The leader changes, and the former one has the standby's last report in its hard state.
    let leader = venue.cluster.leader().unwrap();
    venue.cluster.stop(leader);
    venue.cluster.nodes[leader].start();
    let leader = venue.cluster.await_leader();
    venue.log_in_at(leader);
    venue.trade();
    check(&mut venue.cluster, 0);
    venue.cluster.nodes[STANDBY].start();
    venue.cluster.run("the standby", |cluster| cluster.nodes[..STANDBY].iter().all(has_standby));
    check(&mut venue.cluster, 4);
    venue.cluster.nodes[STANDBY].may_exit = true;
    let remove = Command::RemoveNode(RemoveNode { node: 4 });
    trade_until(&mut venue.cluster, &mut venue.clients, &mut venue.trades, &remove, ChangeState::Done);
    check(&mut venue.cluster, 0);
}

#[test]
fn a_standby_that_has_diverged_counts_only_when_it_agrees_again() {
    let mut cluster = Venue::with_standby().cluster;
    cluster.nodes[STANDBY].running = None;
    cluster.nodes[STANDBY].may_exit = true;
    for is_known in [false, true] {
        cluster.nodes[STANDBY].start_with(flipped);
        cluster.run("its exit", |cluster| {
            assert!(!is_known || !cluster.nodes[..STANDBY].iter().any(has_standby));
            cluster.nodes[STANDBY].exit.take().is_some()
        });
        cluster.run_for(REPORTS);
    }
    cluster.nodes[STANDBY].start();
    cluster.run("the standby", |cluster| cluster.nodes[..STANDBY].iter().all(has_standby));
}
