//! A standby in another place: it slows nobody down, goes on alone when the group is lost, and the group moves to it and back.

use super::by_hand::Client;
use super::group::Group;
use super::recovery::{ACCEPT_ANY_LOSS, promote, switch_to};
use super::replacement::{step, trade_until};
use lockstep_api::admin::protocol::{
    AcceptedLoss, AddNode, ChangeState, Command, NodeRole, Outcome, PromoteNode, PromotionView,
    RemoveNode, SwitchView,
};
use lockstep_runtime::counters::CounterId;
use std::net::IpAddr;
use std::time::Duration;

/// Longer than any election.
const LONG: Duration = Duration::from_secs(2);
/// The standby's place in [`Group::nodes`].
pub const STANDBY: usize = 3;

pub struct Venue {
    pub group: Group,
    pub clients: [Client; 2],
    pub trades: u32,
}

impl Venue {
    /// Three nodes, and node 4 as their standby. Clients have traded.
    pub fn with_standby() -> Self {
        let mut group = Group::new();
        let mut clients = group.log_in(Default::default());
        let mut trades = 1;
        group.trade(&mut clients, trades);
        let asked = Command::AddNode(AddNode {
            node: Some(4),
            standby: true,
        });
        trade_until(
            &mut group,
            &mut clients,
            &mut trades,
            &asked,
            ChangeState::AwaitingNode,
        );
        group.add(4, &[1, 2, 3, 4]);
        trade_until(
            &mut group,
            &mut clients,
            &mut trades,
            &asked,
            ChangeState::Done,
        );
        group.agree();
        Self {
            group,
            clients,
            trades,
        }
    }

    pub fn trade(&mut self) {
        self.trades += 1;
        self.group.trade(&mut self.clients, self.trades);
    }

    /// The clients come back, at this node, and get all that they have missed.
    pub fn log_in_at(&mut self, at: usize) {
        let told = self.clients.each_mut().map(|c| std::mem::take(&mut c.told));
        self.clients = self.group.log_in_at(at, told);
    }

    pub fn lose_site(&mut self) {
        (0..STANDBY).for_each(|at| self.group.nodes[at].running = None);
        self.group.run_for(LONG);
    }

    pub fn promote(&mut self, cut_off: &str) -> Result<PromotionView, String> {
        let asked = Command::PromoteNode(PromoteNode {
            fenced_by: cut_off.to_owned(),
            accept_loss: AcceptedLoss::Unknown,
            ..PromoteNode::default()
        });
        match self.group.command(STANDBY, asked) {
            Outcome::Ok(view) => Ok(view.try_into().unwrap()),
            Outcome::Error(problem) => Err(problem.message),
        }
    }

    pub fn await_standby(&mut self) -> Duration {
        self.group.run("the standby", |group| {
            let status = group.nodes[STANDBY].status();
            status.is_some_and(|status| status.is_serving())
        })
    }
}

#[test]
fn a_standby_has_everything_and_delays_nobody() {
    let mut venue = Venue::with_standby();
    let leader = venue.group.leader().unwrap();
    let view = venue.group.view(leader);
    let standby = &view.members[STANDBY];
    assert!(standby.standby && !standby.voter, "{standby:?}");
    assert_eq!((standby.lag_records, standby.lag_ms), (Some(0), Some(0)));
    venue.group.run_for(Duration::from_millis(300));
    let ready = |at: usize| venue.group.nodes[at].counter(CounterId::StandbysReady);
    assert_eq!((ready(leader), ready(STANDBY)), (1, 1));
    let own = venue.group.view(STANDBY);
    assert_eq!(own.role, NodeRole::Learner);
    let outlook = own.promotion.unwrap();
    assert_eq!((outlook.lag_records, outlook.unapplied), (0, 0));

    // Story: the next voter was to come in, and the standby of the other site got the vote instead.
    let asked = Command::AddNode(AddNode::default());
    let trades = &mut venue.trades;
    let next = trade_until(
        &mut venue.group,
        &mut venue.clients,
        trades,
        &asked,
        ChangeState::AwaitingNode,
    );
    assert_eq!(next, 5);
    let dismiss = Command::RemoveNode(RemoveNode { node: 5 });
    trade_until(
        &mut venue.group,
        &mut venue.clients,
        trades,
        &dismiss,
        ChangeState::Done,
    );

    venue.group.nodes[STANDBY].running = None;
    venue.trade();
    venue.group.run_for(LONG);
    let view = venue.group.view(leader);
    let standby = &view.members[STANDBY];
    assert!(
        !standby.connected && standby.lag_records > Some(0),
        "{standby:?}"
    );
    let asked = Command::AddNode(AddNode {
        node: Some(4),
        standby: true,
    });
    let filling = step(&mut venue.group, leader, &asked).unwrap();
    assert_eq!(filling.state, ChangeState::AwaitingNode, "it is away");
    venue.group.nodes[STANDBY].start();
    venue.group.agree();
}

/// Story: the group had moved to its other site, where one node votes, and an older copy of that node's folder was put back. It led at once
/// with the shorter log: acknowledged orders were gone, and the standbys, which had them, ended because their states differed.
#[test]
fn an_only_voter_that_has_forgotten_does_not_lead_while_standbys_know_more() {
    let mut venue = Venue::with_standby();
    let leader = venue.group.leader().unwrap();
    let moved = venue.group.command(leader, switch_to(4));
    assert!(matches!(moved, Outcome::Ok(_)), "{moved:?}");
    let trade = |venue: &mut Venue| {
        venue.await_standby();
        venue.log_in_at(STANDBY);
        venue.trade();
        venue.group.agree();
        venue.group.run_for(Duration::from_millis(300));
        venue.group.stop(STANDBY);
    };
    trade(&mut venue);
    let backup = venue.group.nodes[STANDBY].disk.copy();
    venue.group.nodes[STANDBY].start();
    trade(&mut venue);

    venue.group.nodes[STANDBY].disk = backup;
    venue.group.nodes[STANDBY].start();
    venue.group.run_for(LONG);
    assert_eq!(venue.group.leader(), None);
    let Outcome::Error(refused) = venue.group.command(STANDBY, ACCEPT_ANY_LOSS) else {
        panic!("more was lost than necessary");
    };
    assert!(refused.message.contains("promote --force"), "{refused:?}");

    // A node that has everything goes on.
    (1..=STANDBY).for_each(|at| venue.group.nodes[at].running = None);
    venue.group.run_for(LONG);
    let asked = Command::PromoteNode(PromoteNode {
        fenced_by: "it is stopped".to_owned(),
        accept_loss: AcceptedLoss::Unknown,
        ..PromoteNode::default()
    });
    let promoted = venue.group.command(0, asked);
    assert!(matches!(promoted, Outcome::Ok(_)), "{promoted:?}");
    venue.group.await_leader();
    venue.log_in_at(0);
    venue.trade();
}

/// Story: a venue gave up its second site. Its alarm still saw a standby that was ready, with the lag of its last day.
#[test]
fn counters_of_standbys_are_zero_when_the_last_one_was_removed() {
    let mut venue = Venue::with_standby();
    let leader = venue.group.leader().unwrap();
    let counters = |venue: &Venue| {
        [
            CounterId::StandbysReady,
            CounterId::StandbyLagRecords,
            CounterId::StandbyLagMs,
        ]
        .map(|id| venue.group.nodes[leader].counter(id))
    };
    venue.group.nodes[STANDBY].running = None;
    venue.trade();
    venue.group.nodes[STANDBY].start();
    venue.group.agree();
    venue.group.run_for(Duration::from_millis(300));
    assert_eq!(counters(&venue), [1, 0, 0]);
    venue.group.nodes[STANDBY].may_end = true;
    let dismiss = Command::RemoveNode(RemoveNode { node: 4 });
    let trades = &mut venue.trades;
    trade_until(
        &mut venue.group,
        &mut venue.clients,
        trades,
        &dismiss,
        ChangeState::Done,
    );
    venue.group.run_for(Duration::from_millis(300));
    assert_eq!(counters(&venue), [0, 0, 0]);
}

/// Story: a site burned down. The other one had every order, and its node waited for a majority that never came back.
#[test]
fn a_standby_goes_on_alone_when_its_group_is_lost() {
    let mut venue = Venue::with_standby();
    let refused = venue.promote("by mistake").unwrap_err();
    assert!(refused.contains("switch-site"), "{refused}");
    venue.lose_site();
    let refused = venue.promote("  ").unwrap_err();
    assert!(refused.contains("--fenced-by"), "{refused}");
    let view = venue.promote("the power of site A is off").unwrap();
    assert_eq!(view.lag_records, 0);
    let gap = venue.await_standby();
    assert!(
        gap < Duration::from_millis(50),
        "{gap:?} until clients log in"
    );
    venue.log_in_at(STANDBY);
    venue.trade();

    // The word was false: the old site lives. Its nodes end when they hear that the group has gone on without them.
    for node in &mut venue.group.nodes[..STANDBY] {
        node.may_end = true;
        node.start();
    }
    venue.group.run("the end of the old site", |group| {
        let mut old = group.nodes[..STANDBY].iter();
        old.all(|node| node.running.is_none())
    });
    for node in &venue.group.nodes[..STANDBY] {
        let why = node.ended.as_ref().unwrap().to_string();
        assert!(why.contains("cluster rejoin"), "{why}");
    }
    venue.trade();
    let view = venue.group.view(STANDBY);
    assert_eq!((view.members.len(), view.leader), (1, Some(4)));

    // Its lineage survives it.
    venue.group.nodes[STANDBY].running = None;
    venue.group.nodes[STANDBY].start();
    venue.await_standby();
    venue.log_in_at(STANDBY);
    venue.trade();
}

/// Story: a site was lost, and a new node came to the one that went on alone. That one failed before the new node had the whole log. What it
/// had was from before the loss, so after the restart the new node was taken for one of the lost site, and ended.
#[test]
fn a_new_node_is_filled_after_a_loss_although_the_leader_fails_meanwhile() {
    let mut venue = Venue::with_standby();
    venue.lose_site();
    venue.promote("the power of site A is off").unwrap();
    venue.await_standby();
    let group = &mut venue.group;
    for (number, steps) in (5..).zip([1, 2, 3, 4, 5, 6]) {
        let asked = Command::AddNode(AddNode {
            node: Some(number.into()),
            standby: true,
        });
        let until = |group: &mut Group, state: ChangeState| {
            for _ in 0..100 {
                group.await_leader();
                if step(group, STANDBY, &asked).unwrap().state == state {
                    return;
                }
                group.run_for(Duration::from_millis(20));
            }
            panic!("node {number} is never {state:?}");
        };
        until(group, ChangeState::AwaitingNode);
        group.add(number, &[4, number]);
        (0..steps).for_each(|_| group.step());
        group.nodes[STANDBY].running = None;
        group.run_for(Duration::from_millis(50));
        group.nodes[STANDBY].start();
        until(group, ChangeState::Done);
    }
}

/// Story: a standby was told to go on alone. It told the other nodes before its own disk knew it, and they ended. Then its power failed, and
/// it knew nothing of a promotion. But the others' operators had read that their journals were to be set aside.
#[test]
fn nobody_hears_of_a_promotion_before_it_is_certain() {
    let mut venue = Venue::with_standby();
    (0..2).for_each(|at| venue.group.nodes[at].running = None);
    venue.group.run_for(LONG);
    let standby = &mut venue.group.nodes[STANDBY];
    standby.hanging_helper = Some("votes");
    let asked = Command::PromoteNode(PromoteNode {
        fenced_by: "the others burned".to_owned(),
        accept_loss: AcceptedLoss::Unknown,
        ..PromoteNode::default()
    });
    let _ = (standby.running.as_ref().unwrap().commands).give(asked, "a test");
    // The survivor would fail the test if it ended.
    venue.group.run_for(LONG);
    let standby = &mut venue.group.nodes[STANDBY];
    standby.hanging_helper = None;
    standby.lose_power();
    standby.start();
    (0..2).for_each(|at| venue.group.nodes[at].start());
    let leader = venue.group.await_leader();
    venue.log_in_at(leader);
    venue.trade();
    venue.group.agree();
}

/// Story: a node without a single record was promoted by mistake, and a second, empty venue took orders.
#[test]
fn an_empty_node_never_goes_on_alone() {
    let mut group = Group::of(&[1, 2, 3], |_| ());
    (0..2).for_each(|at| group.nodes[at].running = None);
    group.run_for(LONG);
    let asked = Command::PromoteNode(PromoteNode {
        fenced_by: "x".to_owned(),
        accept_loss: AcceptedLoss::Unknown,
        accept_clock: false,
        dry_run: false,
    });
    let Outcome::Error(refused) = group.command(2, asked) else {
        panic!("it went on alone");
    };
    assert!(
        refused.message.contains("still being filled"),
        "{refused:?}"
    );
}

/// Story: the promotion of a voter was cut off by a crash. Its log ended with a batch of a later term, so it won the next election, and
/// orders were lost which the other two had acknowledged.
#[test]
fn a_voter_whose_promotion_was_cut_off_wins_no_election_by_it() {
    let mut venue = Venue::with_standby();
    venue.group.nodes[STANDBY].running = None;
    let leader = venue.group.leader().unwrap();
    let cut = (leader + 1) % STANDBY;
    let all = venue.group.nodes[STANDBY].config.cluster.nodes.clone();
    venue.group.nodes[cut].config.cluster.nodes = all;
    for steps in 0..200 {
        venue.group.nodes[cut].running = None;
        venue.trade();
        (0..STANDBY).for_each(|at| venue.group.nodes[at].running = None);
        venue.group.nodes[cut].start();
        venue.group.run_for(LONG);
        let asked = Command::PromoteNode(PromoteNode {
            fenced_by: "x".to_owned(),
            accept_loss: AcceptedLoss::Unknown,
            accept_clock: false,
            dry_run: false,
        });
        let node = venue.group.nodes[cut].running.as_ref().unwrap();
        let _ = node.commands.give(asked, "a test");
        (0..steps).for_each(|_| venue.group.step());
        venue.group.nodes[cut].running = None;
        venue.group.nodes[cut].start();
        venue.group.run_for(Duration::from_millis(300));
        if venue.group.leader() == Some(cut) {
            assert!(steps > 3, "{steps}");
            return;
        }
        (0..STANDBY).for_each(|at| match at == cut {
            true => {}
            false => venue.group.nodes[at].start(),
        });
        let next = venue.group.await_leader();
        // Clients that have more than the leader would be refused.
        venue.log_in_at(next);
        venue.trade();
        venue.group.run_for(Duration::from_millis(100));
    }
    panic!("never promoted");
}

/// The venue moves to its other site before the power of the first one is switched off, and comes back later.
#[test]
fn a_group_moves_to_its_standby_and_back_and_loses_nothing() {
    let mut venue = Venue::with_standby();
    let leader = venue.group.leader().unwrap();
    let moved = |venue: &mut Venue, at, to| match venue.group.command(at, switch_to(to)) {
        Outcome::Ok(view) => SwitchView::try_from(view).unwrap(),
        Outcome::Error(problem) => panic!("{problem:?}"),
    };
    assert_eq!(moved(&mut venue, leader, 4).to, 4);
    venue.await_standby();
    venue.log_in_at(STANDBY);
    venue.trade();
    (0..STANDBY).for_each(|at| venue.group.nodes[at].running = None);
    venue.group.run_for(LONG);
    venue.trade();
    (0..STANDBY).for_each(|at| venue.group.nodes[at].start());
    venue.group.agree();

    assert!(moved(&mut venue, STANDBY, 1).to < 4);
    let leader = venue.group.await_leader();
    venue.log_in_at(leader);
    venue.group.nodes[STANDBY].running = None;
    venue.trade();
    let view = venue.group.view(leader);
    let votes = view
        .members
        .iter()
        .map(|member| (member.voter, member.standby));
    assert!(votes.eq([(true, false), (true, false), (true, false), (false, true)]));
}

/// The machine of the standby fails at each moment of its promotion, and the operator gives the command again.
#[test]
fn a_promotion_that_is_cut_off_changes_nothing_or_everything() {
    let mut venue = Venue::with_standby();
    venue.lose_site();
    let mut failed = 0;
    let last = (0..200).find(|steps| {
        let command = Command::PromoteNode(PromoteNode {
            fenced_by: "the power is off".to_owned(),
            // After a power cut the node cannot know whether it has forgotten anything.
            accept_loss: AcceptedLoss::Unknown,
            accept_clock: false,
            dry_run: false,
        });
        let node = venue.group.nodes[STANDBY].running.as_ref().unwrap();
        let _ = node.commands.give(command, "a test");
        (0..*steps).for_each(|_| venue.group.step());
        match steps % 2 {
            0 => venue.group.nodes[STANDBY].running = None,
            _ => venue.group.nodes[STANDBY].lose_power(),
        }
        venue.group.nodes[STANDBY].start();
        venue.group.run_for(Duration::from_millis(400));
        let leads = venue.group.leader() == Some(STANDBY);
        failed += u32::from(!leads);
        // Before it is complete, the standby can still follow its old group, which drops what it wrote alone.
        if !leads && failed == 4 {
            (0..STANDBY).for_each(|at| venue.group.nodes[at].start());
            venue.group.agree();
            let leader = venue.group.await_leader();
            venue.log_in_at(leader);
            venue.trade();
            venue.group.agree();
            venue.lose_site();
        }
        leads
    });
    assert!(last.is_some() && failed > 4, "{last:?}, {failed}");
    venue.log_in_at(STANDBY);
    venue.trade();
}

/// The leader fails at different moments while the group moves to its other site and back.
#[test]
fn a_leader_that_fails_while_the_group_moves_costs_no_order() {
    let mut venue = Venue::with_standby();
    for steps in [0, 4, 6, 7, 8, 9, 10, 11, 12, 14, 17, 21, 30] {
        let leader = venue.group.await_leader();
        let node = venue.group.nodes[leader].running.as_ref().unwrap();
        let to = if leader == STANDBY { 1 } else { 4 };
        let _ = node.commands.give(switch_to(to), "a test");
        (0..steps).for_each(|_| venue.group.step());
        venue.group.nodes[leader].running = None;
        venue.group.run_for(Duration::from_millis(200));
        venue.group.nodes[leader].start();
        let next = venue.group.await_leader();
        venue.log_in_at(next);
        venue.trade();
        venue.group.agree();
    }
}

/// Story: a forced recovery took the first node that answered, and removed the one with the last copy of an order (tikv#3092).
#[test]
fn the_node_with_the_longest_log_is_the_one_that_goes_on() {
    let mut venue = Venue::with_standby();
    let leader = venue.group.leader().unwrap();
    let survivor = (leader + 1) % STANDBY;
    let hosts: Vec<_> = venue
        .group
        .nodes
        .iter()
        .map(|node| node.address().ip())
        .collect();
    venue
        .group
        .network
        .partition(&hosts[..STANDBY], &hosts[STANDBY..]);
    venue.trade();
    venue.group.run_for(LONG);
    let dead = (0..STANDBY).filter(|at| *at != survivor);
    dead.for_each(|at| venue.group.nodes[at].running = None);
    venue.group.network.heal_all();
    venue.group.run_for(LONG);
    let refused = venue.promote("the others burned").unwrap_err();
    let expected = format!("node {} is connected and has", survivor + 1);
    assert!(refused.contains(&expected), "{refused}");

    // It hears that the group has gone on without it, and ends.
    venue.group.nodes[STANDBY].may_end = true;
    venue.group.tell(
        survivor,
        r#"{"promote_node":{"fenced_by":"they burned","accept_loss":"unknown"}}"#,
    );
    venue
        .group
        .run("the survivor", |group| group.leader() == Some(survivor));
    venue.log_in_at(survivor);
    venue.trade();
}

/// Story: a group was to move to its other site, where the standby had been down for a day. Nobody had looked.
#[test]
fn a_group_moves_only_to_standbys_that_can_take_over_and_says_so_before() {
    let refused = |group: &mut Group, at: usize| match group.command(at, switch_to(4)) {
        Outcome::Ok(view) => panic!("it moved: {view:?}"),
        Outcome::Error(problem) => problem.message,
    };
    let mut group = Group::new();
    let leader = group.await_leader();
    let why = refused(&mut group, leader);
    assert!(why.contains("cluster add --standby"), "{why}");

    let mut venue = Venue::with_standby();
    let leader = venue.group.leader().unwrap();
    assert_eq!(venue.group.view(leader).switch_refused, None);
    venue.group.nodes[STANDBY].running = None;
    venue.trade();
    venue.group.run_for(LONG);
    let why = venue.group.view(leader).switch_refused.unwrap();
    assert!(why.contains("stand still"), "{why}");
    assert!(refused(&mut venue.group, leader).contains(&why));
    venue.group.nodes[STANDBY].start();
    venue.group.agree();

    // A second standby comes, and the two never reach each other.
    let hosts = [4, 5].map(|number| IpAddr::from([10, 0, 0, number]));
    venue.group.network.partition(&hosts[..1], &hosts[1..]);
    let asked = Command::AddNode(AddNode {
        node: Some(5),
        standby: true,
    });
    let (group, clients) = (&mut venue.group, &mut venue.clients);
    trade_until(
        group,
        clients,
        &mut venue.trades,
        &asked,
        ChangeState::AwaitingNode,
    );
    group.add(5, &[1, 2, 3, 4, 5]);
    trade_until(group, clients, &mut venue.trades, &asked, ChangeState::Done);
    group.run_for(LONG);
    let why = group.view(leader).switch_refused.unwrap();
    assert!(why.contains("has never reached node"), "{why}");
    assert!(refused(group, leader).contains(&why));
    venue.trade();
    venue.group.network.heal_all();
    venue.group.run("the way to the standbys", |group| {
        group.view(leader).switch_refused.is_none()
    });
}

/// The standby lost its link to the leader, and heard from the others how far they were. So it knows what its promotion would lose.
#[test]
fn a_standby_that_lags_says_what_its_promotion_would_lose() {
    let mut venue = Venue::with_standby();
    let leader = venue.group.leader().unwrap();
    let host = |at: usize| venue.group.nodes[at].address().ip();
    let (leading, standby) = (host(leader), host(STANDBY));
    venue.group.network.partition(&[leading], &[standby]);
    venue.trade();
    venue.group.run_for(LONG);
    venue.lose_site();
    let refused = promote(&mut venue.group, STANDBY, AcceptedLoss::default()).unwrap_err();
    let lacks = refused.split_once("this node lacks ").expect("a number").1;
    let lacks: u64 = lacks.split(' ').next().unwrap().parse().unwrap();
    assert!(lacks > 0, "{refused}");
    // Story: a node had only lost its links. It was promoted while the others traded, because the refusal said what to type.
    let first = "First ask `lockstep cluster status` on the nodes 1, 2, 3";
    assert!(refused.starts_with(first), "{refused}");
    // Story: `--accept-loss N` took the last report of a lost voter for the end of its log, and more than N records were lost.
    let refused = promote(&mut venue.group, STANDBY, AcceptedLoss::Records(lacks)).unwrap_err();
    assert!(refused.contains("--accept-loss unknown"), "{refused}");
    let view = venue.promote("it burned").unwrap();
    assert_eq!((view.lag_records, view.loss_known), (lacks, false));
    venue.await_standby();
}

/// Story: a node restarted, and its file did not list a newer member. `promote` took that member for lost without contacting it,
/// fenced it, and lost the acknowledged trades that only it had.
#[test]
fn a_node_is_not_promoted_while_it_has_no_address_for_a_member() {
    let mut group = Venue::with_standby().group;
    group.nodes.iter_mut().for_each(|node| node.running = None);
    group.nodes[0].start();
    group.run_for(2 * LONG);
    let refused = promote(&mut group, 0, AcceptedLoss::Unknown).unwrap_err();
    assert!(refused.contains("no address for node 4"), "{refused}");
}
