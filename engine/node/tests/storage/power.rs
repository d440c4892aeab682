//! A power loss on honest disks needs no operator (decision 0143). `loss.rs` has the other half of the rule.

use crate::support::client::Client;
use crate::support::disks::{
    drop_writes, first_segment, journal, last_batch, lose_power_and_streams, newest_batches, tear_before_last_batch,
};
use crate::support::harness::{Cluster, Node};
use crate::support::leadership::fail_over;
use crate::support::loss::{LONG, Trading, outcome, trading, trading_after};
use crate::support::site::{STANDBY, Venue};
use lockstep_config::STREAM_DIRECTORY;
use lockstep_journal::BLOCK_LENGTH;
use lockstep_journal::segment::segment_name;
use lockstep_journal::storage::Storage;
use std::time::Duration;

const SECTOR: usize = 512;
/// The default of `cluster.peer_wait`.
const PEER_WAIT: Duration = Duration::from_secs(10);

/// A single node, or a cluster of one, that has traded and has been idle since.
fn sole_copy(is_single: bool) -> (Cluster, [Client; 2]) {
    let mut cluster = Cluster::of(&[1], |config| {
        if is_single {
            config.cluster = Default::default();
        }
    });
    cluster.run_for(LONG);
    let mut clients = cluster.log_in_at(0, Default::default());
    cluster.trade(&mut clients, 1);
    cluster.run_for(LONG);
    (cluster, clients)
}

/// Has a batch of several sectors written. Nothing else is stored meanwhile.
fn write_long_batch(cluster: &mut Cluster, client: &mut Client) {
    cluster.nodes.iter_mut().for_each(|node| node.hanging_worker = Some("hard-state"));
    (2..32).for_each(|number| client.order(number, b'B'));
    client.poll();
    cluster.run_for(Duration::from_millis(50));
    cluster.nodes.iter_mut().for_each(|node| node.hanging_worker = None);
}

/// Cuts the power, and zeroes the second sector of the last batch.
fn tear(node: &mut Node) {
    lose_power_and_streams(node);
    let last = newest_batches(node)[0];
    assert!(last.length() > 3 * SECTOR as u64, "{last:?}");
    let mut bytes = first_segment(node);
    bytes[((BLOCK_LENGTH + last.position.0) as usize + 1).next_multiple_of(SECTOR)..][..SECTOR].fill(0);
    journal(node).put(&segment_name(0), &bytes);
}

/// Regression: every torn write suspended trading, and a dropped write of any age went unnoticed.
#[test]
fn a_sole_copy_takes_only_its_last_second_for_torn() {
    let drop_last: fn(&mut Node) = |node| {
        lose_power_and_streams(node);
        drop_writes(node, 1);
    };
    for (is_single, fault) in [(true, tear as fn(&mut Node)), (true, drop_last), (false, tear), (false, drop_last)] {
        for (age, trading) in [(0, Trading::Continues), (1_100, Trading::Suspended)] {
            let (mut cluster, [mut buyer, _seller]) = sole_copy(is_single);
            write_long_batch(&mut cluster, &mut buyer);
            cluster.run_for(Duration::from_millis(age));
            fault(&mut cluster.nodes[0]);
            cluster.nodes[0].start();
            assert_eq!(trading_after(&mut cluster, LONG), trading, "single: {is_single}, after {age} ms");
        }
    }
}

/// Regression: the two never elected a leader.
#[test]
fn two_voters_of_three_trade_after_one_has_a_torn_write() {
    let (mut cluster, [mut buyer, _seller], [leader, torn, dead]) = trading(Cluster::new());
    write_long_batch(&mut cluster, &mut buyer);
    let last = last_batch(&cluster.nodes[leader]);
    [leader, dead].into_iter().for_each(|at| cluster.nodes[at].lose_power());
    tear(&mut cluster.nodes[torn]);
    [leader, torn].into_iter().for_each(|at| cluster.nodes[at].start());
    assert_eq!(outcome(&mut cluster, &last), (Trading::Continues, true));
}

/// Regression: a torn write began a term, so the term of the commit index in its last batch was unknown, and that index
/// was dropped. Both disks had lost the committed batches, and trading continued.
#[test]
fn a_torn_write_that_begins_a_term_still_proves_a_commit() {
    for has_leader_lost_them in [false, true] {
        let (mut cluster, clients, [dead, ..]) = trading(Cluster::new());
        let leader = fail_over(&mut cluster);
        let torn = 3 - dead - leader;
        cluster.nodes.iter_mut().for_each(|node| node.hanging_worker = Some("hard-state"));
        let mut clients = cluster.log_in(clients.map(|client| client.messages));
        cluster.trade(&mut clients, 2);
        cluster.await_convergence();
        let last = last_batch(&cluster.nodes[leader]);
        cluster.nodes.iter_mut().for_each(|node| node.hanging_worker = None);
        cluster.nodes.iter_mut().for_each(lose_power_and_streams);
        let batches = newest_batches(&cluster.nodes[torn]);
        let count = batches.iter().take_while(|batch| batch.term == batches[0].term).count();
        assert!(batches[0].commit_index >= batches[count - 1].index);
        tear_before_last_batch(&cluster.nodes[torn], count - 1);
        if has_leader_lost_them {
            drop_writes(&cluster.nodes[leader], count);
        }
        [leader, torn].into_iter().for_each(|at| cluster.nodes[at].start());
        if has_leader_lost_them {
            cluster.run_for(PEER_WAIT + LONG);
            cluster.nodes[dead].start();
        }
        let expected = if has_leader_lost_them { (Trading::Suspended, false) } else { (Trading::Continues, true) };
        assert_eq!(outcome(&mut cluster, &last), expected);
    }
}

/// Regression: the voters waited for the standby, and then as long again for the third voter.
#[test]
fn absent_peers_share_one_deadline() {
    let wait_without = |absent: &[usize]| {
        let mut cluster = Venue::with_standby().cluster;
        cluster.run_for(LONG);
        cluster.nodes.iter_mut().for_each(Node::lose_power);
        (0..4).filter(|at| !absent.contains(at)).for_each(|at| cluster.nodes[at].start());
        cluster.run_for(PEER_WAIT - LONG);
        assert_eq!(cluster.leader(), None, "{absent:?} may still boot");
        cluster.run("a leader", |cluster| cluster.leader().is_some())
    };
    let without_standby = wait_without(&[STANDBY]);
    assert!(wait_without(&[2]) <= without_standby);
    assert!(wait_without(&[2, STANDBY]) < without_standby + Duration::from_secs(1));
}

/// Regression: a misdirected write made a stream file longer than the log's messages, which counted as a lost write.
#[test]
fn a_damaged_stream_file_suspends_nothing() {
    for (is_single, is_power_loss) in [(true, false), (true, true), (false, true)] {
        let (mut cluster, _connected_clients) = sole_copy(is_single);
        let node = &mut cluster.nodes[0];
        node.running = None;
        if is_power_loss {
            node.lose_power();
        }
        let streams = node.disk.open_directory(STREAM_DIRECTORY).unwrap();
        let day = streams.open_directory(&streams.list().unwrap()[0]).unwrap();
        day.put("1.stream", &day.get("1.stream").unwrap().repeat(3));
        day.put("77.stream", &[7; 4096]);
        node.disk.put("streams.extent", b"99991231 1 00");
        node.start();
        assert_eq!(trading_after(&mut cluster, LONG), Trading::Continues, "{is_single} {is_power_loss}");
    }
}
