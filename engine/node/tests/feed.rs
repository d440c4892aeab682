//! The publisher in complete nodes: one stream from every node, which never delays trading and never looks alive when
//! stale.

use crate::support::client::{CLIENTS, Client, SESSION_MARK};
use crate::support::days::{ORDERS, flood, roll, single_node};
use crate::support::feed::{await_published, enable, ipv4};
use crate::support::harness::{Cluster, Node, host_ip};
use crate::support::login::log_in;
use crate::support::site::{STANDBY, Venue};
use crate::support::snapshots::stop_with_snapshot;
use lockstep_admin_api::protocol::{Command, FeedState, FeedView, MemberView, SkipPoison};
use lockstep_config::{AgentName, Config, JOURNAL_DIRECTORY};
use lockstep_core::Capacity;
use lockstep_journal::ClusterId;
use lockstep_journal::storage::Storage;
use lockstep_net::{DatagramSocket, Endpoint};
use lockstep_pipeline::poison::mark::arm_poison;
use lockstep_runtime::counters::CounterId;
use lockstep_storage::drill::Drill;
use lockstep_storage::snapshot::{open_newest, save};
use lockstep_wire::mold::{PACKET_LENGTH_MAX, Packet, Request};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

const BLANK: [u8; 10] = [b' '; 10];
const SECOND: Duration = Duration::from_secs(1);
const MS: Duration = Duration::from_millis(1);

fn address(node: &Node) -> SocketAddr {
    node.config.feed.as_ref().unwrap().listen
}

fn view(cluster: &mut Cluster, at: usize) -> FeedView {
    serde_json::from_value(cluster.admin(at, "\"show_status\"")["feed"].take()).unwrap()
}

/// The session and all its messages, over TCP.
#[track_caller]
fn stream(cluster: &mut Cluster, at: usize) -> ([u8; 10], Vec<Vec<u8>>) {
    await_published(cluster, at);
    let node = &cluster.nodes[at];
    let count = node.counter(CounterId::FeedMessages) as usize;
    let mut client = Client::connect_to(&cluster.network, address(node), "ITCH", (BLANK, 1), Vec::new());
    cluster.run("the stream", |_| {
        client.poll();
        assert_eq!(client.text, "");
        client.messages.retain(|message| message[0] != SESSION_MARK);
        client.messages.len() >= count
    });
    (client.accepted.unwrap().0, client.messages)
}

fn count(messages: &[Vec<u8>], kind: u8) -> usize {
    messages.iter().filter(|message| message[0] == kind).count()
}

/// What one node has multicast during some time.
#[derive(Debug, Default, PartialEq)]
struct Received {
    messages: BTreeMap<u64, Vec<u8>>,
    /// The numbers in heartbeats and in End of Session.
    heartbeats: Vec<u64>,
    ends: Vec<u64>,
    session: Option<[u8; 10]>,
}

struct Receiver(DatagramSocket);

impl Receiver {
    fn of(cluster: &Cluster, at: usize) -> Self {
        let group = cluster.nodes[at].config.feed.as_ref().unwrap().multicast.unwrap();
        let endpoint = Endpoint::MulticastReceiver { group, interface: ipv4(CLIENTS) };
        Self(cluster.network.bind_datagram(CLIENTS, endpoint, 1 << 24).unwrap())
    }

    /// Runs the cluster for `time`, and returns all that has arrived since the last call.
    fn after(&self, cluster: &mut Cluster, time: Duration) -> Received {
        cluster.run_for(time);
        let mut received = Received::default();
        let mut buffer = [0; PACKET_LENGTH_MAX];
        while let Some((length, _)) = self.0.receive(&mut buffer).unwrap() {
            let packet = Packet::parse(&buffer[..length]).unwrap();
            received.session = Some(packet.session());
            if packet.is_end_of_session() {
                received.ends.push(packet.number());
            } else if packet.count() == 0 {
                received.heartbeats.push(packet.number());
            }
            for (number, message) in (packet.number()..).zip(packet.messages()) {
                let before = received.messages.insert(number, message.to_vec());
                assert_eq!(before, None, "message {number} was sent twice");
            }
        }
        received
    }
}

fn numbered(messages: &[Vec<u8>], first: u64) -> BTreeMap<u64, Vec<u8>> {
    (1..).zip(messages.iter().cloned()).skip(first as usize - 1).collect()
}

fn venue_with_feeds() -> Venue {
    let mut venue = Venue::with_standby_and(enable);
    venue.cluster.stop(STANDBY);
    enable(&mut venue.cluster.nodes[STANDBY].config);
    venue.cluster.nodes[STANDBY].start();
    await_published(&mut venue.cluster, STANDBY);
    venue
}

#[test]
fn every_node_publishes_the_same_bytes_also_after_a_restart() {
    let mut venue = venue_with_feeds();
    let receivers = [0, 1, 2, STANDBY].map(|at| Receiver::of(&venue.cluster, at));
    let first = stream(&mut venue.cluster, 0).1.len() as u64 + 1;
    (0..3).for_each(|_| venue.trade());
    let cluster = &mut venue.cluster;
    cluster.await_convergence();
    let expected = stream(cluster, 0);
    assert_eq!(count(&expected.1, b'E'), venue.trades as usize);
    let next = expected.1.len() as u64 + 1;
    for (at, receiver) in receivers.iter().enumerate() {
        assert_eq!(stream(cluster, at), expected, "node {at}");
        let received = receiver.after(cluster, 20 * MS);
        assert_eq!(received.messages, numbered(&expected.1, first));
        assert_eq!(received.heartbeats.last(), Some(&next), "tail loss is revealed soon");
    }

    // From a checkpoint, and after a kill. Neither start multicasts old messages.
    let follower = (cluster.leader().unwrap() + 1) % 3;
    stop_with_snapshot(cluster, follower);
    cluster.nodes[STANDBY].running = None;
    for at in [follower, STANDBY] {
        cluster.nodes[at].start();
        assert_eq!(stream(cluster, at), expected);
        let received = receivers[at].after(cluster, 300 * MS);
        assert!(received.messages.keys().all(|number| *number >= next - 2), "{received:?}");
        assert_eq!(received.heartbeats.last(), Some(&next));
    }
    let views = [0, 1, 2, STANDBY].map(|at| view(cluster, at));
    assert!(views.iter().all(|it| it.checksum == views[0].checksum && it.state == FeedState::Live), "{views:?}");
    let faults = [CounterId::FeedMismatches, CounterId::FeedFailures];
    assert!(cluster.nodes.iter().all(|node| faults.map(|id| node.counter(id)) == [0, 0]));
}

#[test]
fn a_stalled_publisher_does_not_slow_trading_and_catches_up_from_segments() {
    let steps = [None, Some(AgentName::Publisher)].map(|hanging| {
        let mut cluster = single_node(enable);
        let receiver = Receiver::of(&cluster, 0);
        let mut alice = log_in(&mut cluster, 0, "ALICE", (BLANK, 1));
        cluster.nodes[0].hanging = hanging;
        let begun = cluster.network.now();
        flood(&mut cluster, &mut alice, 1..=ORDERS);
        let took = cluster.network.now() - begun;
        cluster.nodes[0].hanging = None;
        let (_, messages) = stream(&mut cluster, 0);
        assert_eq!(count(&messages, b'A'), 1_000, "the venue's capacity");
        assert_eq!(receiver.after(&mut cluster, MS).messages, numbered(&messages, 1));
        if hanging.is_some() {
            assert!(cluster.nodes[0].counter(CounterId::FeedSegmentBatches) > 0);
        }
        (took, messages)
    });
    assert!(steps[0] == steps[1]);
}

/// Regression: filling the store used up the space that is reserved for cancels, and then the journal's.
#[test]
fn a_catch_up_leaves_the_last_disk_space_to_trading() {
    const RESERVE: u64 = 64 << 20;
    let mut cluster = single_node(|config| {
        enable(config);
        config.disk.cancel_only_bytes = Some(RESERVE);
    });
    let mut alice = log_in(&mut cluster, 0, "ALICE", (BLANK, 1));
    cluster.nodes[0].hanging = Some(AgentName::Publisher);
    flood(&mut cluster, &mut alice, 1..=ORDERS);
    cluster.advance(2 * SECOND);
    let space = cluster.nodes[0].disk.space().unwrap();
    let used = space.size - space.free;
    cluster.nodes[0].disk.set_size(used + 2 * RESERVE);
    cluster.nodes[0].hanging = None;
    cluster.run_for(20 * MS);
    assert_eq!(view(&mut cluster, 0).state, FeedState::Failed);
    flood(&mut cluster, &mut alice, ORDERS + 1..=ORDERS + 1);
    cluster.nodes[0].disk.set_size(space.size);
    cluster.advance(SECOND);
    assert_eq!(count(&stream(&mut cluster, 0).1, b'A'), 1_000);
}

#[test]
fn a_publisher_that_hangs_is_not_live_and_multicasts_no_old_messages() {
    let mut cluster = single_node(enable);
    let mut alice = log_in(&mut cluster, 0, "ALICE", (BLANK, 1));
    let receiver = Receiver::of(&cluster, 0);
    cluster.nodes[0].hanging = Some(AgentName::Publisher);
    flood(&mut cluster, &mut alice, 1..=10);
    cluster.advance(6 * SECOND);
    assert_eq!(view(&mut cluster, 0).state, FeedState::CatchingUp);
    let mut refused = Client::connect(&cluster.network, address(&cluster.nodes[0]), "ITCH", Vec::new());
    cluster.run("the refusal", |_| refused.poll().is_empty() && refused.is_disconnected);
    assert!(!refused.is_logged_in && refused.text.ends_with('S'), "{}", refused.text);
    flood(&mut cluster, &mut alice, 11..=12);
    cluster.nodes[0].hanging = None;
    let (_, messages) = stream(&mut cluster, 0);
    assert_eq!(count(&messages, b'A'), 12);
    let recent = numbered(&messages, messages.len() as u64 - 1);
    assert_eq!(receiver.after(&mut cluster, MS).messages, recent);
}

#[test]
fn numbers_continue_over_a_roll_and_a_trimmed_log() {
    let [followed, overtaken] = [None, Some(AgentName::Publisher)].map(|hanging| {
        let mut cluster = single_node(|config| {
            enable(config);
            config.snapshot.keep = 1;
        });
        let receiver = Receiver::of(&cluster, 0);
        let mut alice = log_in(&mut cluster, 0, "ALICE", (BLANK, 1));
        cluster.nodes[0].hanging = hanging;
        flood(&mut cluster, &mut alice, 1..=ORDERS);
        (0..2).for_each(|_| roll(&mut cluster));
        flood(&mut cluster, &mut alice, ORDERS + 1..=ORDERS + 1);
        cluster.nodes[0].hanging = None;
        await_published(&mut cluster, 0);
        let view = view(&mut cluster, 0);
        let received = receiver.after(&mut cluster, 20 * MS);
        assert_eq!(cluster.nodes[0].counter(CounterId::FeedFailures), u64::from(hanging.is_some()));
        assert_eq!((received.session, &received.ends[..]), (Some(*b"  20261217"), &[][..]));
        assert_eq!(received.heartbeats.last(), Some(&(view.messages + 1)));
        assert_eq!(received.messages.keys().copied().eq(1..=view.messages), hanging.is_none());
        view
    });
    assert_eq!(followed, overtaken);
}

#[test]
fn a_close_ends_the_session_and_a_clean_stop_does_not() {
    let mut cluster = single_node(|config| {
        enable(config);
        config.day.close_at = None;
    });
    let mut alice = log_in(&mut cluster, 0, "ALICE", (BLANK, 1));
    let receiver = Receiver::of(&cluster, 0);
    cluster.nodes[0].hanging = Some(AgentName::Publisher);
    flood(&mut cluster, &mut alice, 1..=1);
    cluster.nodes[0].hanging = None;
    cluster.stop(0);
    let received = receiver.after(&mut cluster, 5 * MS);
    assert!(received.messages.values().any(|message| message[0] == b'A') && received.ends.is_empty());

    cluster.nodes[0].start();
    await_published(&mut cluster, 0);
    cluster.admin(0, "\"close_day\"");
    for _ in 0..40 {
        cluster.run_for(5 * MS);
        cluster.advance(SECOND);
    }
    let next = view(&mut cluster, 0).messages + 1;
    assert_eq!(receiver.after(&mut cluster, MS).ends, [next; 30]);
}

#[test]
fn a_node_without_a_leader_sends_no_heartbeats() {
    let mut cluster = Cluster::with(enable);
    let leader = cluster.await_leader();
    (0..3).for_each(|at| await_published(&mut cluster, at));
    // First a follower is cut off, and then the leader loses its quorum.
    for at in [(leader + 1) % 3, leader] {
        let receiver = Receiver::of(&cluster, at);
        let id = cluster.nodes[at].id;
        assert!(!receiver.after(&mut cluster, 1_100 * MS).heartbeats.is_empty());
        let others = Vec::from_iter((1..=3).filter(|other| *other != id).map(host_ip));
        cluster.network.partition(&[host_ip(id)], &others);
        receiver.after(&mut cluster, SECOND);
        assert_eq!(receiver.after(&mut cluster, 1_100 * MS), Received::default());
        assert_eq!(view(&mut cluster, at).state, FeedState::NoLeader);
    }
    cluster.network.heal_all();
    (0..3).for_each(|at| await_published(&mut cluster, at));
}

#[test]
fn a_follower_whose_engine_lags_is_not_live() {
    let mut cluster = Cluster::with(enable);
    let mut clients = cluster.log_in(Default::default());
    let follower = (cluster.leader().unwrap() + 1) % 3;
    await_published(&mut cluster, follower);
    cluster.nodes[follower].hanging = Some(AgentName::Engine);
    cluster.trade(&mut clients, 1);
    cluster.run_for(1_100 * MS);
    assert_eq!(cluster.nodes[follower].counter(CounterId::FeedLive), 0);
    cluster.nodes[follower].hanging = None;
    cluster.await_convergence();
    assert_eq!(count(&stream(&mut cluster, follower).1, b'E'), 1);
}

/// Regression: the publisher relied on the last report of consensus for ever, and sent heartbeats for a stale book.
#[test]
fn a_node_whose_consensus_hangs_is_not_live() {
    let mut cluster = Cluster::with(enable);
    let follower = (cluster.await_leader() + 1) % 3;
    await_published(&mut cluster, follower);
    cluster.nodes[follower].hanging = Some(AgentName::Consensus);
    cluster.run_for(1_100 * MS);
    assert_eq!(cluster.nodes[follower].counter(CounterId::FeedLive), 0);
    cluster.nodes[follower].hanging = None;
    await_published(&mut cluster, follower);
}

#[test]
fn a_forced_promotion_starts_a_new_session() {
    let mut venue = venue_with_feeds();
    venue.clients[0].order(1_000, b'B');
    venue.clients[0].poll();
    venue.cluster.run_for(50 * MS);
    let (old, _) = stream(&mut venue.cluster, STANDBY);
    venue.lose_site();
    let receiver = Receiver::of(&venue.cluster, STANDBY);
    venue.promote("a test").unwrap();
    venue.await_standby();
    let (new, messages) = stream(&mut venue.cluster, STANDBY);
    assert_ne!(new, old);
    assert_eq!((count(&messages, b'A'), count(&messages, b'E')), (1, 0), "it restates the book");
    let received = receiver.after(&mut venue.cluster, MS);
    assert_eq!((received.session, received.messages), (Some(new), numbered(&messages, 1)));
    assert!(received.ends.is_empty(), "the old session may have had more messages");
}

/// Restarts a follower from a checkpoint with another midnight, so that its timestamps differ.
fn restart_with_wrong_checkpoint(cluster: &mut Cluster, at: usize) {
    await_published(cluster, at);
    stop_with_snapshot(cluster, at);
    let journal = cluster.nodes[at].disk.open_directory(JOURNAL_DIRECTORY).unwrap();
    let newest = open_newest(&journal, ClusterId([1; 16]), Capacity::default(), &mut |_| ());
    let mut loaded = newest.unwrap().unwrap();
    loaded.checkpoint.day.as_mut().unwrap().midnight -= 1;
    let info = loaded.header.info;
    save(
        &journal,
        &loaded.machine,
        &loaded.streams,
        &loaded.checkpoint,
        &info.tail,
        (ClusterId([1; 16]), info.timeline_id),
    )
    .unwrap();
    cluster.nodes[at].start();
}

#[test]
fn a_feed_that_differs_is_reported_and_stops_if_it_is_outvoted() {
    for has_majority in [true, false] {
        let mut cluster = Cluster::with(enable);
        let mut clients = cluster.log_in(Default::default());
        let leader = cluster.leader().unwrap();
        let [wrong, third] = [1, 2].map(|after| (leader + after) % 3);
        cluster.await_convergence();
        restart_with_wrong_checkpoint(&mut cluster, wrong);
        await_published(&mut cluster, wrong);
        if !has_majority {
            cluster.stop(third);
        }
        cluster.trade(&mut clients, 1);
        cluster.run_for(SECOND);
        let is_suspect = |member: &MemberView| member.problems.iter().any(|it| it == MemberView::FEED_DIFFERS);
        for at in [leader, wrong] {
            assert!(cluster.nodes[at].counter(CounterId::FeedMismatches) > 0);
            let members = cluster.view(at).members;
            assert_eq!([wrong, leader].map(|it| is_suspect(&members[it])), [true, !has_majority], "{members:?}");
        }
        let receiver = Receiver::of(&cluster, wrong);
        cluster.trade(&mut clients, 2);
        assert_eq!(receiver.after(&mut cluster, 1_100 * MS) == Received::default(), has_majority);
        assert_eq!(view(&mut cluster, wrong).state == FeedState::Suppressed, has_majority);
        assert_eq!(view(&mut cluster, leader).state, FeedState::Live);
    }
}

/// Regression: a node whose feed had been outvoted still retransmitted its wrong messages.
#[test]
fn a_suppressed_node_retransmits_nothing() {
    let mut cluster = single_node(|config| {
        enable(config);
        config.feed.as_mut().unwrap().retransmit_networks = vec![CLIENTS.to_string().parse().unwrap()];
    });
    log_in(&mut cluster, 0, "ALICE", (BLANK, 1));
    let request = Request { session: stream(&mut cluster, 0).0, number: 1, count: 1 };
    let endpoint = Endpoint::Unicast((CLIENTS, 5000).into());
    let receiver = Receiver(cluster.network.bind_datagram(CLIENTS, endpoint, 1 << 16).unwrap());
    let responses = [false, true, false].map(|is_silent| {
        cluster.nodes[0].status().unwrap().set_silent(is_silent);
        cluster.run_for(5 * MS);
        receiver.0.send_to(&request.encode(), address(&cluster.nodes[0])).unwrap();
        receiver.after(&mut cluster, 20 * MS).messages.len()
    });
    assert_eq!(responses, [1, 0, 1]);
}

/// Consensus sets this flag on a fenced node, and on one whose state may have diverged.
#[test]
fn a_silenced_node_and_a_drill_publish_nothing() {
    let mut cluster = Cluster::with(enable);
    let mut clients = cluster.log_in(Default::default());
    let follower = (cluster.leader().unwrap() + 1) % 3;
    await_published(&mut cluster, follower);
    cluster.nodes[follower].status().unwrap().set_silent(true);
    cluster.run_for(5 * MS);
    let receiver = Receiver::of(&cluster, follower);
    cluster.trade(&mut clients, 1);
    assert_eq!(receiver.after(&mut cluster, 1_100 * MS), Received::default());

    let mut cluster = single_node(enable);
    cluster.nodes[0].running = None;
    let journal = cluster.nodes[0].disk.open_directory(JOURNAL_DIRECTORY).unwrap();
    Drill::mark(&journal, ClusterId([7; 16])).unwrap();
    let receiver = Receiver::of(&cluster, 0);
    cluster.nodes[0].start();
    let mut alice = log_in(&mut cluster, 0, "ALICE", (BLANK, 1));
    flood(&mut cluster, &mut alice, 1..=1);
    assert_eq!(receiver.after(&mut cluster, 20 * MS), Received::default());
    assert!(cluster.admin(0, "\"show_status\"")["feed"].is_null());
    cluster.stop(0);
}

#[test]
fn the_publisher_follows_a_skip_that_comes_after_its_start() {
    let mut cluster = Cluster::with(enable);
    let [mut alice, _] = cluster.log_in(Default::default());
    alice.named_order(1, b'B', arm_poison());
    alice.poll();
    let status = |node: &Node| node.status().map(|it| (it.held(), it.leading().is_some()));
    cluster.run("all nodes hold, and one leads", |cluster| {
        cluster.nodes.iter_mut().filter(|node| node.running.is_none()).for_each(Node::start);
        let all = || cluster.nodes.iter().map(status);
        all().all(|it| it.is_some_and(|(held, _)| held.is_some())) && all().flatten().any(|(_, leads)| leads)
    });
    cluster.run_for(2 * SECOND);
    assert!(cluster.nodes.iter().all(|node| node.counter(CounterId::FeedLive) == 0));
    let sequence = cluster.nodes[0].status().unwrap().held().unwrap().0;
    cluster.command(0, Command::SkipPoison(SkipPoison { sequence }));
    cluster.await_leader();
    cluster.await_convergence();
    for at in 0..3 {
        assert_eq!(count(&stream(&mut cluster, at).1, b'A'), 0);
        assert_eq!(cluster.nodes[at].counter(CounterId::FeedFailures), 0);
    }
}

/// Raft ticks every millisecond. A follower without a feed waits for that.
#[test]
fn a_publishing_follower_learns_of_a_commit_before_the_next_tick() {
    let changes: [fn(&mut Config); 2] = [|_| (), enable];
    let [without, with] = changes.map(|change| {
        let mut cluster = Cluster::with(change);
        let [mut alice, _] = cluster.log_in(Default::default());
        cluster.run_for(300 * MS);
        let commits =
            |cluster: &Cluster| Vec::from_iter(cluster.nodes.iter().map(|it| it.status().unwrap().commit_index()));
        let before = commits(&cluster)[0];
        alice.order(1, b'B');
        alice.poll();
        (0..90).for_each(|_| cluster.step_by(MS / 100));
        commits(&cluster).iter().filter(|index| **index > before).count()
    });
    assert_eq!((without, with), (1, 3));
}
