//! Two standbys that are both promoted, with real processes.

use crate::cluster::Cluster;
use crate::support::admin::good;
use crate::support::cluster::{
    NODES, SHORT_TIMEOUT, add_standby, await_leader, cluster_command, leader, leader_client, loss, promote,
    start_cluster_with, status, three_nodes,
};
use crate::support::fixture::{assert_exit, plan};
use crate::support::process::succeed;
use crate::support::raw::{Raw, bid};
use crate::support::wait::{TIMEOUT, wait_for, wait_until};
use lockstep_admin_api::protocol::ClusterPolicy;
use lockstep_venue_runner::child::WithDeadline;

/// Regression: after a site was lost, two operators independently force-promoted one standby each. Both
/// venues accepted orders for an hour, until the link between them was repaired.
#[test]
fn the_orders_of_the_standby_that_was_promoted_later_are_listed() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let mut cluster = three_nodes(temporary.path());
    let standbys = [4, 5].map(|number| add_standby(&mut cluster, number));
    let mut client = leader_client(&cluster, 1, 1);
    client.message(&bid(1));
    client.receive_for(b'A', 1);
    good(&leader(&cluster).directory, &["define", "firm", "--code", "BETA"]);
    cluster.await_converged(TIMEOUT).expect("equal states");
    (0..NODES).for_each(|at| cluster.kill(at).expect("an exit"));

    // Simulates a partition between the standbys: while one runs, the other is frozen.
    let mut orders = 2;
    for (at, other, count) in [(standbys[0], standbys[1], 4), (standbys[1], standbys[0], 5)] {
        let process = |at: usize| cluster.nodes[at].process.as_ref().expect("a running process");
        process(other).freeze().expect("a signal");
        process(at).thaw().expect("a signal");
        promote(&cluster, at);
        let directory = cluster.nodes[at].directory.clone();
        // Including their own records, both have between 8 and 15 records, which ranks as equal.
        let mut client = Raw::logged_in(cluster.nodes[at].clients, &directory, 1, 0);
        for _ in 0..count {
            client.message(&bid(orders));
            client.receive_for(b'A', orders);
            orders += 1;
        }
    }
    let [earlier, later] = standbys;
    let process = |at: usize| cluster.nodes[at].process.as_ref().expect("a running process");
    process(earlier).thaw().expect("a signal");
    let process = cluster.nodes[later].process.take().expect("a running process");
    let ended = process.ended(TIMEOUT).expect("an exit");
    assert_exit(&ended, 29, &["node 5 is fenced", "cluster loss"]);
    let old = &cluster.nodes[later].directory;
    let new = &cluster.nodes[earlier].directory;
    let listed = succeed(loss(&old.data()).arg("--new").arg(new.data()));
    // Its session began by restating the first order.
    let total = "\n6 messages to 1 sessions are lost: 5 accepted orders";
    assert!(listed.contains(total), "{listed}");
    assert!(listed.starts_with("Firm DEMO, session T1: 6 lost messages\n"), "{listed}");
    assert_eq!(listed.matches(" accepted: buy 100 AAPL at 1.00, order reference ").count(), 5, "{listed}");
    let of_firm = |code| succeed(loss(&old.data()).arg("--new").arg(new.data()).args(["--firm", code]));
    assert!(of_firm("demo").contains(total));
    assert!(of_firm("BETA").starts_with("This journal has no message to this firm"));
    wait_until("the other one to serve", || status(new).serving);
    // The nodes of the lost site had nothing that was not on the standbys.
    let untouched = &cluster.nodes[0].directory;
    let listed = succeed(loss(&untouched.data()).arg("--new").arg(new.data()));
    assert!(listed.contains("This journal has no message to a client"), "{listed}");
}

/// Regression: two nodes of site A failed first. The leader wrote one more order, which only the standby
/// received. The standby was force-promoted. Then the two nodes came back while it was unreachable,
/// and traded. `cluster loss` reported that neither journal belonged to a force-promoted node.
#[test]
fn loss_lists_orders_of_lagging_old_site_that_kept_trading() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let mut cluster = three_nodes(temporary.path());
    let standby = add_standby(&mut cluster, 4);
    let mut client = leader_client(&cluster, 1, 1);
    client.message(&bid(1));
    client.receive_for(b'A', 1);
    cluster.await_converged(TIMEOUT).expect("equal states");
    let leader = await_leader(&cluster);
    let followers: Vec<_> = (0..NODES).filter(|at| *at != leader).collect();
    for at in &followers {
        cluster.kill(*at).expect("an exit");
    }
    let records = |cluster: &Cluster| {
        let view = status(&cluster.nodes[standby].directory);
        view.promotion.map_or(0, |promotion| promotion.sequence)
    };
    let before = records(&cluster);
    client.message(&bid(2));
    wait_until("the order at the standby", || records(&cluster) > before);
    cluster.kill(leader).expect("an exit");
    promote(&cluster, standby);

    let silent = cluster.nodes[standby].process.as_ref().expect("a running process");
    silent.freeze().expect("a signal");
    for at in &followers {
        cluster.start(*at).expect("the node listens");
    }
    // `await_leader` would query the frozen standby.
    let serves = |at: &usize| status(&cluster.nodes[*at].directory).serving;
    let leader = wait_for("the old site to serve", || followers.iter().copied().find(serves));
    let leading = cluster.nodes[leader].directory.clone();
    let mut client = Raw::logged_in(cluster.nodes[leader].clients, &leading, 1, 0);
    for order in 3..6 {
        client.message(&bid(order));
        client.receive_for(b'A', order);
    }
    let silent = cluster.nodes[standby].process.as_ref().expect("a running process");
    silent.thaw().expect("a signal");
    for at in followers {
        let process = cluster.nodes[at].process.take().expect("a running process");
        let ended = process.ended(TIMEOUT).expect("an exit");
        assert_exit(&ended, 29, &["cluster loss"]);
    }
    let new = cluster.nodes[standby].directory.data();
    let listed = succeed(loss(&leading.data()).arg("--new").arg(new));
    assert!(listed.contains("3 accepted orders"), "{listed}");
}

/// Regression: a promotion silently changed the policy from `replicated` to `durable`, and with it the
/// latency of every order.
#[test]
fn a_promotion_announces_that_it_changes_the_policy() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    // The leader refuses a promotion until it has detected the loss of its quorum by timeout.
    let mut cluster = start_cluster_with(temporary.path(), &plan(), SHORT_TIMEOUT);
    succeed(&mut cluster_command(&leader(&cluster).directory, &["policy", "replicated"]));
    let leader = await_leader(&cluster);
    let directory = cluster.nodes[leader].directory.clone();
    for at in (0..NODES).filter(|at| *at != leader) {
        cluster.kill(at).expect("an exit");
    }
    let mut promote = cluster_command(&directory, &["promote", "--force", "--fenced-by", "it burned"]);
    promote.args(["--accept-loss", "unknown"]);
    let mut asked = String::new();
    wait_until("the request for confirmation", || {
        let output = promote.output_in_time().expect("the binary runs");
        asked = String::from_utf8_lossy(&output.stderr).into_owned();
        asked.contains("add --yes")
    });
    for printed in [asked, succeed(promote.arg("--yes"))] {
        assert!(printed.contains("from `replicated` to `durable`"), "{printed}");
    }
    assert_eq!(status(&directory).policy, ClusterPolicy::Durable);
}
