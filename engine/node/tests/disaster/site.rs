//! A standby at a second site: it adds no latency, can be promoted when the cluster is lost, and
//! supports a switchover in both directions.

use crate::support::harness::{Cluster, Node};
use crate::support::leadership::{LONG, switch_to};
use crate::support::membership::{step, trade_until};
use crate::support::recovery::{ACCEPT_ANY_LOSS, promote};
use crate::support::site::{STANDBY, Venue};
use lockstep_admin_api::protocol::{
    AcceptedLoss, AddNode, ChangeState, Command, Durability, NodeRole, Outcome, PromoteNode, RemoveNode, SwitchView,
};
use lockstep_cluster::address;
use lockstep_config::{AcknowledgementPolicy, JOURNAL_DIRECTORY};
use lockstep_journal::storage::Storage;
use lockstep_runtime::counters::{CounterId, CountersView};
use std::assert_matches;
use std::net::IpAddr;
use std::time::Duration;

#[test]
fn standby_replicates_without_delaying_commits() {
    let mut venue = Venue::with_standby();
    let leader = venue.cluster.leader().unwrap();
    let view = venue.cluster.view(leader);
    let standby = &view.members[STANDBY];
    assert!(standby.standby && !standby.voter, "{standby:?}");
    assert_eq!((standby.lag_records, standby.lag_ms), (Some(0), Some(0)));
    venue.cluster.run_for(Duration::from_millis(300));
    let ready = |at: usize| venue.cluster.nodes[at].counter(CounterId::StandbysReady);
    assert_eq!((ready(leader), ready(STANDBY)), (1, 1));
    let own = venue.cluster.view(STANDBY);
    assert_eq!(own.role, NodeRole::Learner);
    let preview = own.promotion.unwrap();
    assert_eq!((preview.lag_records, preview.unapplied), (0, 0));

    // Regression: a request for a new voter gave the vote to the other site's standby instead.
    let request = Command::AddNode(AddNode::default());
    let trades = &mut venue.trades;
    let next = trade_until(&mut venue.cluster, &mut venue.clients, trades, &request, ChangeState::AwaitingNode);
    assert_eq!(next, 5);
    let remove = Command::RemoveNode(RemoveNode { node: 5 });
    trade_until(&mut venue.cluster, &mut venue.clients, trades, &remove, ChangeState::Done);

    venue.cluster.nodes[STANDBY].running = None;
    venue.trade();
    venue.cluster.run_for(LONG);
    let view = venue.cluster.view(leader);
    let standby = &view.members[STANDBY];
    assert!(!standby.connected && standby.lag_records > Some(0), "{standby:?}");
    let request = Command::AddNode(AddNode { node: Some(4), standby: true });
    let progress = step(&mut venue.cluster, leader, &request).unwrap();
    assert_eq!(progress.state, ChangeState::AwaitingNode, "it is down");
    venue.cluster.nodes[STANDBY].start();
    venue.cluster.await_convergence();
}

/// Regression: after a switchover to a site with one voter, that node's directory was rolled back
/// to an older copy. It became leader at once with the shorter log. Acknowledged orders were lost,
/// and the standbys that had them exited as diverged.
#[test]
fn rolled_back_sole_voter_does_not_lead_while_standbys_are_ahead() {
    let mut venue = Venue::with_standby();
    let leader = venue.cluster.leader().unwrap();
    let moved = venue.cluster.command(leader, switch_to(4));
    assert_matches!(moved, Outcome::Ok(_));
    let trade = |venue: &mut Venue| {
        venue.await_standby();
        venue.log_in_at(STANDBY);
        venue.trade();
        venue.cluster.await_convergence();
        venue.cluster.run_for(Duration::from_millis(300));
        venue.cluster.stop(STANDBY);
    };
    trade(&mut venue);
    let backup = venue.cluster.nodes[STANDBY].disk.copy();
    venue.cluster.nodes[STANDBY].start();
    trade(&mut venue);

    venue.cluster.nodes[STANDBY].disk = backup;
    venue.cluster.nodes[STANDBY].start();
    venue.cluster.run_for(LONG);
    assert_eq!(venue.cluster.leader(), None);
    let Outcome::Error(refused) = venue.cluster.command(STANDBY, ACCEPT_ANY_LOSS) else {
        panic!("more was lost than necessary");
    };
    assert!(refused.message.contains("promote --force"), "{refused:?}");

    // Promote a node that has the complete log.
    (1..=STANDBY).for_each(|at| venue.cluster.nodes[at].running = None);
    venue.cluster.run_for(LONG);
    let request = Command::PromoteNode(PromoteNode {
        fenced_by: "it is stopped".to_owned(),
        accept_loss: AcceptedLoss::Unknown,
        ..PromoteNode::default()
    });
    let promoted = venue.cluster.command(0, request);
    assert_matches!(promoted, Outcome::Ok(_));
    venue.cluster.await_leader();
    venue.log_in_at(0);
    venue.trade();
}

/// Regression: after a venue removed its second site, the counters still showed a ready standby
/// with its last lag.
#[test]
fn counters_of_standbys_are_zero_when_the_last_one_was_removed() {
    let mut venue = Venue::with_standby();
    let leader = venue.cluster.leader().unwrap();
    let counters = |venue: &Venue| {
        [CounterId::StandbysReady, CounterId::StandbyLagRecords, CounterId::StandbyLagMs]
            .map(|id| venue.cluster.nodes[leader].counter(id))
    };
    venue.cluster.nodes[STANDBY].running = None;
    venue.trade();
    venue.cluster.nodes[STANDBY].start();
    venue.cluster.await_convergence();
    venue.cluster.run_for(Duration::from_millis(300));
    assert_eq!(counters(&venue), [1, 0, 0]);
    venue.cluster.nodes[STANDBY].may_exit = true;
    let remove = Command::RemoveNode(RemoveNode { node: 4 });
    let trades = &mut venue.trades;
    trade_until(&mut venue.cluster, &mut venue.clients, trades, &remove, ChangeState::Done);
    venue.cluster.run_for(Duration::from_millis(300));
    assert_eq!(counters(&venue), [0, 0, 0]);
}

/// Regression: a standby that had lost its connections reported an RPO of 0.
#[test]
fn a_standby_without_a_leader_reports_no_rpo() {
    let mut venue = Venue::with_standby();
    venue.cluster.run_for(Duration::from_millis(300));
    let path = venue.cluster.nodes[STANDBY].memory.path().join("counters");
    let view = CountersView::open(&path).unwrap();
    let rpo = || view.sample().unwrap().value(CounterId::StandbyLagRecords);
    assert_eq!(rpo(), Some(0));
    venue.lose_site();
    assert_eq!(rpo(), None);
}

/// Regression: a site was lost. The other site's node had every order, but waited for a quorum that
/// never returned.
#[test]
fn standby_is_promoted_after_site_loss() {
    let mut venue = Venue::with_standby();
    let refused = venue.promote("by mistake").unwrap_err();
    assert!(refused.contains("switch-site"), "{refused}");
    venue.lose_site();
    let refused = venue.promote("  ").unwrap_err();
    assert!(refused.contains("--fenced-by"), "{refused}");
    let view = venue.promote("the power of site A is off").unwrap();
    assert_eq!(view.lag_records, 0);
    let gap = venue.await_standby();
    assert!(gap < Duration::from_millis(50), "{gap:?} until clients log in");
    venue.log_in_at(STANDBY);
    venue.trade();

    // The old site was not really fenced. Its nodes exit when they learn of the promotion.
    for node in &mut venue.cluster.nodes[..STANDBY] {
        node.may_exit = true;
        node.start();
    }
    venue.cluster.run("the old site to exit", |cluster| {
        let mut old = cluster.nodes[..STANDBY].iter();
        old.all(|node| node.running.is_none())
    });
    for node in &venue.cluster.nodes[..STANDBY] {
        let reason = node.exit.as_ref().unwrap().to_string();
        assert!(reason.contains("cluster rejoin"), "{reason}");
    }
    venue.trade();
    let view = venue.cluster.view(STANDBY);
    assert_eq!((view.members.len(), view.leader), (1, Some(4)));

    // The timeline survives a restart.
    venue.cluster.nodes[STANDBY].running = None;
    venue.cluster.nodes[STANDBY].start();
    venue.await_standby();
    venue.log_in_at(STANDBY);
    venue.trade();
}

/// Regression: a new node joined a promoted node, which failed before state sync was complete. The
/// new node's log ended before the promotion, so after the restart it was mistaken for a node of
/// the lost site, and fenced.
#[test]
fn state_sync_after_promotion_survives_leader_crash() {
    let mut venue = Venue::with_standby();
    venue.lose_site();
    venue.promote("the power of site A is off").unwrap();
    venue.await_standby();
    let cluster = &mut venue.cluster;
    for (id, steps) in (5..).zip([1, 2, 3, 4, 5, 6]) {
        let request = Command::AddNode(AddNode { node: Some(id.into()), standby: true });
        let until = |cluster: &mut Cluster, state: ChangeState| {
            for _ in 0..100 {
                cluster.await_leader();
                if step(cluster, STANDBY, &request).unwrap().state == state {
                    return;
                }
                cluster.run_for(Duration::from_millis(20));
            }
            panic!("node {id} is never {state:?}");
        };
        until(cluster, ChangeState::AwaitingNode);
        cluster.add(id, &[4, id]);
        (0..steps).for_each(|_| cluster.step());
        cluster.nodes[STANDBY].running = None;
        cluster.run_for(Duration::from_millis(50));
        cluster.nodes[STANDBY].start();
        until(cluster, ChangeState::Done);
    }
}

/// Regression: a standby announced its promotion before persisting it, and its peers exited as
/// fenced. It then lost power, and with it the promotion, but the operators had already been
/// advised to set the peers' journals aside.
#[test]
fn promotion_is_announced_only_when_durable() {
    let mut venue = Venue::with_standby();
    (0..2).for_each(|at| venue.cluster.nodes[at].running = None);
    venue.cluster.run_for(LONG);
    let standby = &mut venue.cluster.nodes[STANDBY];
    standby.hanging_worker = Some("hard-state");
    let request = Command::PromoteNode(PromoteNode {
        fenced_by: "the peers are powered off".to_owned(),
        accept_loss: AcceptedLoss::Unknown,
        ..PromoteNode::default()
    });
    let _ = standby.running.as_ref().unwrap().commands.give(request, "a test");
    // An exit of the surviving voter would fail the test.
    venue.cluster.run_for(LONG);
    let standby = &mut venue.cluster.nodes[STANDBY];
    standby.hanging_worker = None;
    standby.lose_power();
    standby.start();
    (0..2).for_each(|at| venue.cluster.nodes[at].start());
    let leader = venue.cluster.await_leader();
    venue.log_in_at(leader);
    venue.trade();
    venue.cluster.await_convergence();
}

/// Regression: a node without a single record was promoted by mistake, and a second, empty venue took orders.
#[test]
fn empty_node_is_never_promoted() {
    let mut cluster = Cluster::of(&[1, 2, 3], |_| ());
    (0..2).for_each(|at| cluster.nodes[at].running = None);
    cluster.run_for(LONG);
    let request = Command::PromoteNode(PromoteNode {
        fenced_by: "x".to_owned(),
        accept_loss: AcceptedLoss::Unknown,
        accept_clock: false,
        ..PromoteNode::default()
    });
    let Outcome::Error(refused) = cluster.command(2, request) else {
        panic!("it was promoted");
    };
    assert!(refused.message.contains("still catching up"), "{refused:?}");
}

/// Regression: a crash interrupted the promotion of a voter. Its log ended with a batch of a later
/// term, so it won the next election, and orders that the other two had acknowledged were lost.
#[test]
#[ignore = "slow: CI runs it"]
fn interrupted_promotion_does_not_win_election() {
    let mut venue = Venue::with_standby();
    venue.cluster.nodes[STANDBY].running = None;
    let leader = venue.cluster.leader().unwrap();
    let crashed = (leader + 1) % STANDBY;
    let all = venue.cluster.nodes[STANDBY].config.cluster.nodes.clone();
    venue.cluster.nodes[crashed].config.cluster.nodes = all;
    for steps in 0..200 {
        venue.cluster.nodes[crashed].running = None;
        venue.trade();
        (0..STANDBY).for_each(|at| venue.cluster.nodes[at].running = None);
        venue.cluster.nodes[crashed].start();
        venue.cluster.run_for(LONG);
        let request = Command::PromoteNode(PromoteNode {
            fenced_by: "x".to_owned(),
            accept_loss: AcceptedLoss::Unknown,
            accept_clock: false,
            ..PromoteNode::default()
        });
        let node = venue.cluster.nodes[crashed].running.as_ref().unwrap();
        let _ = node.commands.give(request, "a test");
        (0..steps).for_each(|_| venue.cluster.step());
        venue.cluster.nodes[crashed].running = None;
        venue.cluster.nodes[crashed].start();
        venue.cluster.run_for(Duration::from_millis(300));
        if venue.cluster.leader() == Some(crashed) {
            assert!(steps > 3, "{steps}");
            return;
        }
        (0..STANDBY).for_each(|at| {
            if at != crashed {
                venue.cluster.nodes[at].start()
            }
        });
        let next = venue.cluster.await_leader();
        // A client that is ahead of the leader would be rejected.
        venue.log_in_at(next);
        venue.trade();
        venue.cluster.run_for(Duration::from_millis(100));
    }
    panic!("never promoted");
}

/// A planned switchover before the first site is powered off, and a switchback later.
#[test]
fn switchover_and_switchback_lose_nothing() {
    let mut venue = Venue::with_standby();
    let leader = venue.cluster.leader().unwrap();
    let moved = |venue: &mut Venue, at, to| match venue.cluster.command(at, switch_to(to)) {
        Outcome::Ok(view) => SwitchView::try_from(view).unwrap(),
        Outcome::Error(problem) => panic!("{problem:?}"),
    };
    assert_eq!(moved(&mut venue, leader, 4).to, 4);
    venue.await_standby();
    venue.log_in_at(STANDBY);
    venue.trade();
    (0..STANDBY).for_each(|at| venue.cluster.nodes[at].running = None);
    venue.cluster.run_for(LONG);
    venue.trade();
    (0..STANDBY).for_each(|at| venue.cluster.nodes[at].start());
    venue.cluster.await_convergence();

    assert!(moved(&mut venue, STANDBY, 1).to < 4);
    let leader = venue.cluster.await_leader();
    venue.log_in_at(leader);
    venue.cluster.nodes[STANDBY].running = None;
    venue.trade();
    let view = venue.cluster.view(leader);
    let votes = view.members.iter().map(|member| (member.voter, member.standby));
    assert!(votes.eq([(true, false), (true, false), (true, false), (false, true)]));
}

/// The standby crashes at each step of its promotion, and the operator repeats the command.
#[test]
fn promotion_is_atomic_across_crashes() {
    let mut venue = Venue::with_standby();
    venue.lose_site();
    let mut failed = 0;
    let last = (0..200).find(|steps| {
        let command = Command::PromoteNode(PromoteNode {
            fenced_by: "the power is off".to_owned(),
            // After a power loss the node cannot rule out data loss.
            accept_loss: AcceptedLoss::Unknown,
            accept_clock: false,
            ..PromoteNode::default()
        });
        let node = venue.cluster.nodes[STANDBY].running.as_ref().unwrap();
        let _ = node.commands.give(command, "a test");
        (0..*steps).for_each(|_| venue.cluster.step());
        match steps % 2 {
            0 => venue.cluster.nodes[STANDBY].running = None,
            _ => venue.cluster.nodes[STANDBY].lose_power(),
        }
        venue.cluster.nodes[STANDBY].start();
        venue.cluster.run_for(Duration::from_millis(400));
        let leads = venue.cluster.leader() == Some(STANDBY);
        failed += u32::from(!leads);
        // Until the promotion is complete, the standby can still follow its old cluster, which
        // truncates the entries that it wrote.
        if !leads && failed == 4 {
            (0..STANDBY).for_each(|at| venue.cluster.nodes[at].start());
            venue.cluster.await_convergence();
            let leader = venue.cluster.await_leader();
            venue.log_in_at(leader);
            venue.trade();
            venue.cluster.await_convergence();
            venue.lose_site();
        }
        leads
    });
    assert!(last.is_some() && failed > 4, "{last:?}, {failed}");
    venue.log_in_at(STANDBY);
    venue.trade();
}

/// The leader fails at various steps of a switchover and a switchback.
#[test]
fn leader_crash_during_switchover_loses_no_order() {
    let mut venue = Venue::with_standby();
    for steps in [0, 4, 6, 7, 8, 9, 10, 11, 12, 14, 17, 21, 30] {
        let leader = venue.cluster.await_leader();
        let node = venue.cluster.nodes[leader].running.as_ref().unwrap();
        let to = if leader == STANDBY { 1 } else { 4 };
        let _ = node.commands.give(switch_to(to), "a test");
        (0..steps).for_each(|_| venue.cluster.step());
        venue.cluster.nodes[leader].running = None;
        venue.cluster.run_for(Duration::from_millis(200));
        venue.cluster.nodes[leader].start();
        let next = venue.cluster.await_leader();
        venue.log_in_at(next);
        venue.trade();
        venue.cluster.await_convergence();
    }
}

/// Regression (tikv#3092): a forced recovery chose the first node that responded, and removed the
/// one with the last copy of an order.
#[test]
fn only_node_with_longest_log_is_promoted() {
    let mut venue = Venue::with_standby();
    let leader = venue.cluster.leader().unwrap();
    let survivor = (leader + 1) % STANDBY;
    let hosts: Vec<_> = venue.cluster.nodes.iter().map(|node| node.address().ip()).collect();
    venue.cluster.network.partition(&hosts[..STANDBY], &hosts[STANDBY..]);
    venue.trade();
    venue.cluster.run_for(LONG);
    let dead = (0..STANDBY).filter(|at| *at != survivor);
    dead.for_each(|at| venue.cluster.nodes[at].running = None);
    venue.cluster.network.heal_all();
    venue.cluster.run_for(LONG);
    let refused = venue.promote("the peers are powered off").unwrap_err();
    let expected = format!("node {} has", survivor + 1);
    assert!(refused.contains(&expected) && refused.contains("more records"), "{refused}");

    // The promotion fences the standby, which exits.
    venue.cluster.nodes[STANDBY].may_exit = true;
    venue.cluster.admin(survivor, r#"{"promote_node":{"fenced_by":"they burned","accept_loss":"unknown"}}"#);
    venue.cluster.run("the survivor", |cluster| cluster.leader() == Some(survivor));
    venue.log_in_at(survivor);
    venue.trade();
}

/// Regression: a switchover was planned to a site whose standby had been down for a day, unnoticed.
#[test]
fn switchover_requires_ready_standbys_and_status_shows_why() {
    let refused = |cluster: &mut Cluster, at: usize| match cluster.command(at, switch_to(4)) {
        Outcome::Ok(view) => panic!("the switchover was accepted: {view:?}"),
        Outcome::Error(problem) => problem.message,
    };
    let mut cluster = Cluster::new();
    let leader = cluster.await_leader();
    let reason = refused(&mut cluster, leader);
    assert!(reason.contains("cluster add --standby"), "{reason}");

    let mut venue = Venue::with_standby();
    let leader = venue.cluster.leader().unwrap();
    assert_eq!(venue.cluster.view(leader).switch_refused, None);
    venue.cluster.nodes[STANDBY].running = None;
    venue.trade();
    venue.cluster.run_for(LONG);
    let reason = venue.cluster.view(leader).switch_refused.unwrap();
    assert!(reason.contains("quorum would be lost"), "{reason}");
    assert!(refused(&mut venue.cluster, leader).contains(&reason));
    venue.cluster.nodes[STANDBY].start();
    venue.cluster.await_convergence();

    // A second standby joins, and the two cannot reach each other.
    let hosts = [4, 5].map(|id| IpAddr::from([10, 0, 0, id]));
    venue.cluster.network.partition(&hosts[..1], &hosts[1..]);
    let request = Command::AddNode(AddNode { node: Some(5), standby: true });
    let cluster = &mut venue.cluster;
    let clients = &mut venue.clients;
    trade_until(cluster, clients, &mut venue.trades, &request, ChangeState::AwaitingNode);
    cluster.add(5, &[1, 2, 3, 4, 5]);
    trade_until(cluster, clients, &mut venue.trades, &request, ChangeState::Done);
    cluster.run_for(LONG);
    let reason = cluster.view(leader).switch_refused.unwrap();
    assert!(reason.contains("has not reached node"), "{reason}");
    assert!(refused(cluster, leader).contains(&reason));
    venue.trade();
    venue.cluster.network.heal_all();
    venue.cluster.run("a switchover to be possible", |cluster| cluster.view(leader).switch_refused.is_none());
}

/// The standby has lost its link to the leader, but the followers gossip their positions, so it can
/// report what a promotion would lose.
#[test]
fn lagging_standby_reports_loss_before_promotion() {
    let mut venue = Venue::with_standby();
    let leader = venue.cluster.leader().unwrap();
    let host = |at: usize| venue.cluster.nodes[at].address().ip();
    let leading = host(leader);
    let standby = host(STANDBY);
    venue.cluster.network.partition(&[leading], &[standby]);
    venue.trade();
    venue.cluster.run_for(LONG);
    venue.lose_site();
    let refused = promote(&mut venue.cluster, STANDBY, AcceptedLoss::default()).unwrap_err();
    let lag = refused.split_once("this node is missing ").expect("a number").1;
    let lag: u64 = lag.split(' ').next().unwrap().parse().unwrap();
    assert!(lag > 0, "{refused}");
    // Regression: a node was only partitioned. It was promoted while its peers traded, because the
    // refusal gave the command to type.
    let first = "First run `lockstep cluster status` on the nodes 1, 2, 3";
    assert!(refused.starts_with(first), "{refused}");
    // Regression: `--accept-loss N` took the last report of a lost voter for the end of its log, and more than N
    // records were lost.
    let refused = promote(&mut venue.cluster, STANDBY, AcceptedLoss::Records(lag)).unwrap_err();
    assert!(refused.contains("--accept-loss unknown"), "{refused}");
    let view = venue.promote("it burned").unwrap();
    assert_eq!((view.lag_records, view.loss_known), (lag, false));
    venue.await_standby();
}

/// Regression: a node restarted with a configuration that did not list a newer member. `promote`
/// treated that member as lost without contacting it, fenced it, and lost the acknowledged trades
/// that only it had.
#[test]
fn a_node_is_not_promoted_while_it_has_no_address_for_a_member() {
    let mut cluster = Venue::with_standby().cluster;
    cluster.nodes.iter_mut().for_each(|node| node.running = None);
    // Only the stored address table has node 4.
    let journal = cluster.nodes[0].disk.open_directory(JOURNAL_DIRECTORY);
    address::file::write(&journal.unwrap(), &[]).unwrap();
    cluster.nodes[0].start();
    cluster.run_for(2 * LONG);
    let refused = promote(&mut cluster, 0, AcceptedLoss::Unknown).unwrap_err();
    assert!(refused.contains("no address for node 4"), "{refused}");
}

/// Under `replicated`, a standby confirmed a withdrawal from memory. A power loss at both sites and a promotion undid
/// it.
#[test]
fn what_a_standby_has_applied_survives_a_power_loss_at_both_sites() {
    let mut venue = Venue::with_standby_and(|config| config.acknowledge.policy = AcknowledgementPolicy::Replicated);
    let leader = venue.cluster.leader().unwrap();
    let durability = |cluster: &Cluster, at: usize| cluster.nodes[at].status().unwrap().durability();
    assert_eq!([leader, STANDBY].map(|at| durability(&venue.cluster, at)), [Durability::Memory, Durability::Standby]);
    venue.trade();
    let applied = |cluster: &Cluster, at: usize| cluster.nodes[at].status().unwrap().applied_index().0;
    let traded = applied(&venue.cluster, leader);
    venue.cluster.run("the trade on the standby", |cluster| applied(cluster, STANDBY) >= traded);
    venue.cluster.nodes.iter_mut().for_each(Node::lose_power);
    venue.cluster.nodes[STANDBY].start();
    venue.cluster.run_for(LONG);
    let kept = venue.cluster.view(STANDBY).members[STANDBY].last;
    assert!(kept >= Some(traded), "the standby has {kept:?} of {traded} batches");
}
