//! Tests of one member. The test itself plays the other ones.

use super::*;
use crate::message::{
    Append, AppendReply, Body, Heartbeat, HeartbeatReply, VoteReply, VoteRequest,
};
use crate::{ChangeRefused, MembershipChange, NodeSet};

const MS: u64 = 1_000_000;

fn entry(index: u64, term: u64) -> LogEntry {
    LogEntry {
        index: LogIndex(index),
        term: Term(term),
        position: index * 64,
    }
}

/// Node 1 of `voters`, with batches 1 to 5 of term 1, all committed.
fn member(voters: u64, policy: AcknowledgePolicy, has_data_loss: bool) -> RaftNode {
    let ids: Vec<_> = (1..=voters).map(NodeId).collect();
    let log = LogState {
        terms: vec![(LogIndex(1), Term(1))],
        committed: LogEnd {
            index: LogIndex(5),
            position: 5 * 64,
        },
        membership: Membership::with_voters(&ids).unwrap().with_policy(policy),
        committed_membership: LogIndex(0),
        tail: Vec::new(),
        stored_position: 5 * 64,
        restriction: has_data_loss.then_some(Restriction::DataLoss),
    };
    let config = Config {
        node: NodeId(1),
        heartbeat_ns: 10 * MS,
        election_timeout_ns: 50 * MS,
    };
    let state = HardState {
        term: Term(1),
        vote: None,
    };
    let mut member = RaftNode::new(config, state, &log, 99, 0);
    member.set_memory_counts(member.has_unsynced_acks());
    member
}

/// The member's messages after term and vote are stored.
fn sent_by(member: &mut RaftNode) -> Vec<Outgoing> {
    if let Some(state) = member.poll_hard_state() {
        member.handle_hard_state_stored(state);
    }
    std::iter::from_fn(|| member.poll_message()).collect()
}

fn deliver(member: &mut RaftNode, from: u64, term: u64, body: Body) -> Option<Batches> {
    let term = Term(term);
    let message = Message { term, body };
    member.handle_message(NodeId(from), &message, 0).unwrap()
}

/// Makes the member leader of term 2, with batch 6 as the first of that term.
fn lead(member: &mut RaftNode, voters: u64) {
    let granted = VoteReply {
        granted: true,
        commit: LogIndex(0),
        commit_term: Term(0),
    };
    member.tick(100 * MS);
    sent_by(member);
    (2..=voters).for_each(|from| _ = deliver(member, from, 2, Body::PreVoteReply(granted)));
    sent_by(member);
    (2..=voters).for_each(|from| _ = deliver(member, from, 2, Body::VoteReply(granted)));
    assert_eq!(member.poll_leadership(), Some(Term(2)));
    member.handle_appended(entry(6, 2));
}

fn confirm(buffered: u64, stored: u64, is_recovering: bool) -> Body {
    Body::AppendReply(AppendReply {
        buffered: LogIndex(buffered),
        stored: LogIndex(stored),
        commit: LogIndex(5),
        state: NodeState {
            is_recovering,
            memory_counts: true,
            ..NodeState::default()
        },
    })
}

fn committed(member: &mut RaftNode) -> u64 {
    member.poll_commit().index.0
}

/// Story: a node asked for votes when another one told it that its disk was an old copy. The last vote came after that, and it
/// led without orders that it had confirmed.
#[test]
fn a_candidate_with_an_older_disk_does_not_lead() {
    let granted = VoteReply {
        granted: true,
        commit: LogIndex(0),
        commit_term: Term(0),
    };
    for is_told in [false, true] {
        let mut candidate = member(3, AcknowledgePolicy::Durable, false);
        candidate.tick(100 * MS);
        sent_by(&mut candidate);
        deliver(&mut candidate, 2, 2, Body::PreVoteReply(granted));
        sent_by(&mut candidate);
        if is_told {
            candidate.handle_disk_rollback();
        }
        deliver(&mut candidate, 2, 2, Body::VoteReply(granted));
        assert_eq!(candidate.is_leader(), !is_told);
    }
}

/// A vote for the leader's successor was stored in advance, and the leader stayed. While the disk takes the vote back, it may
/// have either state, so no other vote may be spoken of.
#[test]
fn a_vote_waits_until_one_that_was_stored_in_advance_is_taken_back() {
    let mut follower = member(3, AcknowledgePolicy::Durable, false);
    let heartbeat = Heartbeat {
        commit: LogIndex(5),
        last: LogIndex(5),
        start: 0,
    };
    let state = |term, vote| {
        let term = Term(term);
        Some(HardState { term, vote })
    };
    deliver(&mut follower, 2, 2, Body::Heartbeat(heartbeat));
    sent_by(&mut follower);
    deliver(&mut follower, 2, 2, Body::Successor(NodeId(3)));
    let early = follower.poll_hard_state();
    assert_eq!(early, state(3, Some(NodeId(3))));
    follower.handle_hard_state_stored(early.unwrap());
    deliver(&mut follower, 2, 2, Body::Heartbeat(heartbeat));
    assert!(follower.poll_message().is_some(), "the leader gets answers");
    follower.tick(30 * MS);
    deliver(&mut follower, 2, 2, Body::Heartbeat(heartbeat));
    follower.tick(55 * MS);
    while follower.poll_message().is_some() {}
    let back = follower.poll_hard_state();
    assert_eq!(back, state(2, None));

    follower.handle_link_lost(NodeId(2));
    let request = VoteRequest {
        last_index: LogIndex(5),
        last_term: Term(1),
        commit: LogIndex(5),
        commit_term: Term(1),
        handed_over: false,
    };
    deliver(&mut follower, 3, 2, Body::Vote(request));
    assert!(
        follower.poll_message().is_none(),
        "the disk may have no vote"
    );
    follower.handle_hard_state_stored(back.unwrap());
    assert!(follower.poll_message().is_none(), "the disk has no vote");
    let vote = follower.poll_hard_state();
    assert_eq!(vote, state(2, Some(NodeId(3))));
    follower.handle_hard_state_stored(vote.unwrap());
    let answer = follower.poll_message().unwrap().message.body;
    assert!(matches!(answer, Body::VoteReply(reply) if reply.granted));
}

#[test]
fn a_follower_on_disk_makes_a_majority_without_the_leader_s_disk() {
    let mut leader = member(3, AcknowledgePolicy::Durable, false);
    lead(&mut leader, 3);
    deliver(&mut leader, 2, 2, confirm(6, 5, false));
    assert_eq!(committed(&mut leader), 5, "one has it in memory");
    deliver(&mut leader, 2, 2, confirm(6, 6, false));
    assert_eq!(committed(&mut leader), 5, "one has it on disk");
    deliver(&mut leader, 3, 2, confirm(6, 6, false));
    assert_eq!(committed(&mut leader), 6);
}

#[test]
fn a_node_with_data_loss_does_not_count() {
    for policy in [AcknowledgePolicy::Durable, AcknowledgePolicy::Replicated] {
        let mut leader = member(3, policy, false);
        lead(&mut leader, 3);
        leader.handle_stored(6 * 64);
        deliver(&mut leader, 2, 2, confirm(6, 6, true));
        assert_eq!(committed(&mut leader), 5);
        deliver(&mut leader, 2, 2, confirm(6, 6, false));
        assert_eq!(committed(&mut leader), 6);
    }
}

/// Batch 7 changes the policy to `durable`. A majority has it and batch 8 in memory, which was enough before.
#[test]
fn a_stricter_policy_counts_from_its_batch_on() {
    let mut leader = member(3, AcknowledgePolicy::Replicated, false);
    lead(&mut leader, 3);
    deliver(&mut leader, 2, 2, confirm(6, 5, false));
    assert_eq!(committed(&mut leader), 6);
    let stricter = MembershipChange::SetPolicy(AcknowledgePolicy::Durable);
    let next = leader.propose_change(stricter).unwrap();
    leader.handle_appended_membership(entry(7, 2), next);
    leader.handle_appended(entry(8, 2));
    deliver(&mut leader, 2, 2, confirm(8, 6, false));
    assert_eq!(committed(&mut leader), 6);
    leader.handle_stored(8 * 64);
    assert_eq!(committed(&mut leader), 6, "one disk of three");
    deliver(&mut leader, 2, 2, confirm(8, 7, false));
    assert_eq!(committed(&mut leader), 7);
    deliver(&mut leader, 2, 2, confirm(8, 8, false));
    assert_eq!(committed(&mut leader), 8);
    assert!(!leader.has_unsynced_acks());
    assert_eq!(
        leader.propose_change(stricter),
        Err(ChangeRefused::HasPolicy)
    );
}

/// Batch 7 changes the policy to `replicated`. It is still promised by the old one. What a member has in memory counts only when
/// its disk says so: otherwise a power cut takes a confirmed batch, and the member does not know that.
#[test]
fn a_looser_policy_counts_after_its_batch_and_when_disks_know_it() {
    let mut leader = member(3, AcknowledgePolicy::Durable, false);
    lead(&mut leader, 3);
    let looser = MembershipChange::SetPolicy(AcknowledgePolicy::Replicated);
    leader.handle_stored(6 * 64);
    deliver(&mut leader, 2, 2, confirm(6, 6, false));
    assert_eq!(committed(&mut leader), 6);
    let next = leader.propose_change(looser).unwrap();
    leader.handle_appended_membership(entry(7, 2), next);
    leader.handle_appended(entry(8, 2));
    let not_yet = Body::AppendReply(AppendReply {
        buffered: LogIndex(8),
        stored: LogIndex(6),
        commit: LogIndex(6),
        state: NodeState::default(),
    });
    deliver(&mut leader, 2, 2, confirm(8, 6, false));
    deliver(&mut leader, 3, 2, not_yet);
    assert_eq!(committed(&mut leader), 6, "the old promise");
    leader.handle_stored(7 * 64);
    deliver(&mut leader, 2, 2, confirm(8, 7, false));
    assert_eq!(committed(&mut leader), 7);
    assert_eq!(committed(&mut leader), 7, "two memories do not count yet");
    assert!(leader.has_unsynced_acks());
    leader.set_memory_counts(true);
    assert_eq!(committed(&mut leader), 8);
}

/// Story: a group changed to `durable` and soon back to `replicated`. A follower had confirmed later batches from memory, and stored
/// that it cannot forget when only the first change was on its disk. The leader counted the old confirmation after the second change,
/// the follower lost power, and an order was gone.
#[test]
fn acknowledgements_from_memory_are_unsynced_until_they_are_stored() {
    let mut follower = member(3, AcknowledgePolicy::Replicated, false);
    let append = |last, commit| {
        Body::Append(Append {
            previous: LogIndex(last - 1),
            previous_term: Term(if last == 6 { 1 } else { 2 }),
            last: LogIndex(last),
            batch_term: Term(2),
            commit: LogIndex(commit),
        })
    };
    let durable = *follower.membership();
    let durable = durable.with_policy(AcknowledgePolicy::Durable);
    deliver(&mut follower, 2, 2, append(6, 5)).unwrap();
    follower.handle_appended_membership(entry(6, 2), durable);
    deliver(&mut follower, 2, 2, append(7, 5)).unwrap();
    follower.handle_appended(entry(7, 2));
    deliver(&mut follower, 2, 2, append(8, 6)).unwrap();
    follower.handle_appended(entry(8, 2));
    assert_eq!(follower.membership(), &durable);
    follower.handle_stored(6 * 64);
    assert!(
        follower.has_unsynced_acks(),
        "batch 7 was confirmed from memory"
    );
    follower.handle_stored(8 * 64);
    assert!(!follower.has_unsynced_acks());
}

/// Story: the journals of a group lay in memory. It changed to `durable`, said so, and each node refused its next start.
#[test]
fn a_group_with_a_volatile_disk_cannot_become_durable() {
    let mut leader = member(3, AcknowledgePolicy::Replicated, false);
    lead(&mut leader, 3);
    let reply = |is_volatile| {
        Body::AppendReply(AppendReply {
            buffered: LogIndex(6),
            stored: LogIndex(6),
            commit: LogIndex(5),
            state: NodeState {
                is_volatile,
                ..NodeState::default()
            },
        })
    };
    deliver(&mut leader, 2, 2, reply(true));
    deliver(&mut leader, 3, 2, reply(false));
    assert_eq!(committed(&mut leader), 6);
    let change = MembershipChange::SetPolicy(AcknowledgePolicy::Durable);
    let refused = Err(ChangeRefused::Volatile(NodeId(2)));
    assert_eq!(leader.propose_change(change), refused);
    deliver(&mut leader, 2, 2, reply(false));
    assert!(leader.propose_change(change).is_ok());
}

#[test]
fn a_restricted_node_votes_again_when_it_has_caught_up() {
    let mut follower = member(3, AcknowledgePolicy::Replicated, true);
    let votes = |member: &mut RaftNode, term| {
        let request = VoteRequest {
            last_index: LogIndex(50),
            last_term: Term(term - 1),
            commit: LogIndex(5),
            commit_term: Term(1),
            handed_over: true,
        };
        // A preliminary vote, which leaves the term as it is. Until the node has caught up, it is a restricted one.
        deliver(member, 3, term, Body::PreVote(request));
        let answers = sent_by(member);
        answers
            .iter()
            .any(|out| matches!(out.message.body, Body::PreVoteReply(reply) if reply.granted))
    };
    let heartbeat = |start| {
        Body::Heartbeat(Heartbeat {
            commit: LogIndex(5),
            last: LogIndex(7),
            start,
        })
    };
    // The leader sent this heartbeat before it heard of this start, so it proves nothing.
    deliver(&mut follower, 2, 2, heartbeat(0));
    let answers = sent_by(&mut follower);
    let start = answers.iter().find_map(|out| match out.message.body {
        Body::HeartbeatReply(HeartbeatReply { start, state, .. }) => {
            assert!(state.is_recovering);
            Some(start)
        }
        _ => None,
    });
    deliver(&mut follower, 2, 2, heartbeat(start.unwrap()));
    assert!(!votes(&mut follower, 3));
    let append = Append {
        previous: LogIndex(5),
        previous_term: Term(1),
        last: LogIndex(7),
        batch_term: Term(2),
        commit: LogIndex(5),
    };
    let taken = deliver(&mut follower, 2, 2, Body::Append(append)).unwrap();
    assert_eq!((taken.first, taken.last), (LogIndex(6), LogIndex(7)));
    follower.handle_appended(entry(6, 2));
    follower.handle_appended(entry(7, 2));
    follower.handle_stored(6 * 64);
    assert!(follower.is_recovering() && !votes(&mut follower, 3));
    follower.handle_stored(7 * 64);
    assert!(!follower.is_recovering() && votes(&mut follower, 3));
}

/// Story: a leader ordered this node to drop the end of its log. The disk hung, and meanwhile another node led, which had
/// this end. The node confirmed batches that it was removing, and aborted when they were committed.
#[test]
fn what_is_being_dropped_is_neither_confirmed_nor_committed() {
    let mut follower = member(3, AcknowledgePolicy::Replicated, false);
    let append = |previous, previous_term, last, batch_term, commit| {
        Body::Append(Append {
            previous: LogIndex(previous),
            previous_term: Term(previous_term),
            last: LogIndex(last),
            batch_term: Term(batch_term),
            commit: LogIndex(commit),
        })
    };
    let buffered = |member: &mut RaftNode| {
        let replies = sent_by(member).into_iter();
        let mut replies = replies.filter_map(|out| match out.message.body {
            Body::AppendReply(reply) => Some(reply.buffered.0),
            _ => None,
        });
        replies.next_back()
    };
    deliver(&mut follower, 2, 2, append(5, 1, 7, 2, 5)).unwrap();
    follower.handle_appended(entry(6, 2));
    follower.handle_appended(entry(7, 2));
    assert_eq!(buffered(&mut follower), Some(7));
    assert_eq!(deliver(&mut follower, 3, 3, append(5, 1, 6, 3, 5)), None);
    assert_eq!(follower.poll_truncation(), Some(LogIndex(5)));
    sent_by(&mut follower);

    // The end is still in the log when the other leader asks for it and names it as committed.
    assert_eq!(deliver(&mut follower, 2, 4, append(7, 2, 7, 2, 7)), None);
    assert!(buffered(&mut follower).is_none_or(|index| index == 5));
    let request = VoteRequest {
        last_index: LogIndex(7),
        last_term: Term(2),
        commit: LogIndex(7),
        commit_term: Term(2),
        handed_over: false,
    };
    deliver(&mut follower, 2, 5, Body::PreVote(request));
    assert_eq!(committed(&mut follower), 5);
    follower.handle_truncated();
    assert_eq!(follower.last_index(), LogIndex(5));

    // It gets the same batches again.
    deliver(&mut follower, 2, 5, append(5, 1, 7, 2, 7)).unwrap();
    follower.handle_appended(entry(6, 2));
    follower.handle_appended(entry(7, 2));
    assert_eq!(buffered(&mut follower), Some(7));
    assert_eq!(committed(&mut follower), 7);
}

/// Story: of the last two nodes, the leader removed itself and died when only it knew that this was committed. So the
/// other node still asked for its vote. It was refused because of the shorter log, in a term lower than the
/// candidate's. For such a refusal `raft` ignores the commit index, so no node could lead (camunda#61854 is similar).
#[test]
fn a_refusal_of_an_earlier_term_tells_who_still_votes() {
    let mut last = member(2, AcknowledgePolicy::Durable, false);
    let of =
        |ids: &[u64]| NodeSet::new(&ids.iter().copied().map(NodeId).collect::<Vec<_>>()).unwrap();
    let joint = Membership {
        voters: of(&[1]),
        leaving_voters: of(&[1, 2]),
        ..Membership::default()
    };
    let append = |previous, previous_term, commit| {
        Body::Append(Append {
            previous: LogIndex(previous),
            previous_term: Term(previous_term),
            last: LogIndex(previous + 1),
            batch_term: Term(2),
            commit: LogIndex(commit),
        })
    };
    deliver(&mut last, 2, 2, append(5, 1, 5)).unwrap();
    last.handle_appended_membership(entry(6, 2), joint);
    deliver(&mut last, 2, 2, append(6, 2, 6)).unwrap();
    last.handle_appended_membership(entry(7, 2), joint.completed());
    assert!(last.membership().is_joint());
    // Meanwhile it has seen a later term.
    deliver(&mut last, 2, 4, Body::TakeOver);
    sent_by(&mut last);
    let refusal = VoteReply {
        granted: false,
        commit: LogIndex(7),
        commit_term: Term(2),
    };
    deliver(&mut last, 2, 2, Body::PreVoteReply(refusal));
    assert_eq!(committed(&mut last), 7);
    last.tick(200 * MS);
    sent_by(&mut last);
    assert!(
        last.poll_leadership().is_some(),
        "its own vote is enough now"
    );
}

#[test]
fn members_change_one_at_a_time() {
    let mut leader = member(3, AcknowledgePolicy::Durable, false);
    lead(&mut leader, 3);
    let add = |node| MembershipChange::AddLearner(NodeId(node));
    // The leader does not know yet whether an earlier leader left an unfinished change.
    assert_eq!(leader.propose_change(add(4)), Err(ChangeRefused::UnderWay));
    (2..=3).for_each(|from| _ = deliver(&mut leader, from, 2, confirm(6, 6, false)));
    let next = leader.propose_change(add(4)).unwrap();
    leader.handle_appended_membership(entry(7, 2), next);
    assert_eq!(leader.propose_change(add(5)), Err(ChangeRefused::UnderWay));
    assert!(!leader.membership().is_member(NodeId(4)));
    (2..=3).for_each(|from| _ = deliver(&mut leader, from, 2, confirm(7, 7, false)));
    assert!(leader.membership().is_member(NodeId(4)));
    assert!(leader.propose_change(add(5)).is_ok());
}

/// A leader of three voters that has committed batch 7, which removes the voter `node`.
fn leader_in_joint_membership(node: u64) -> RaftNode {
    let mut leader = member(3, AcknowledgePolicy::Durable, false);
    lead(&mut leader, 3);
    (2..=3).for_each(|from| _ = deliver(&mut leader, from, 2, confirm(6, 6, false)));
    let remove = MembershipChange::RemoveVoter(NodeId(node));
    let joint = leader.propose_change(remove).unwrap();
    leader.handle_appended_membership(entry(7, 2), joint);
    leader.handle_stored(7 * 64);
    (2..=3).for_each(|from| _ = deliver(&mut leader, from, 2, confirm(7, 7, false)));
    assert_eq!(committed(&mut leader), 7);
    leader
}

/// Story: the second batch was written as soon as consensus had committed the first. The node publishes a commit only after a
/// hard-state write, so the header carried an older commit index.
#[test]
fn the_second_batch_of_a_change_waits_for_the_published_commit() {
    let mut leader = leader_in_joint_membership(3);
    assert_eq!(leader.poll_membership(LogIndex(6)), None);
    assert!(leader.poll_membership(LogIndex(7)).is_some());
}

/// A leader does not know which batch brought a membership from before its start. It may be any batch of an earlier term.
#[test]
fn only_a_commit_of_the_own_term_covers_a_membership_from_before_the_start() {
    let mut leader = member(3, AcknowledgePolicy::Durable, false);
    lead(&mut leader, 3);
    assert!(!leader.covers_membership(LogIndex(5), Term(2)));
    assert!(leader.covers_membership(LogIndex(6), Term(2)));
}

/// Story: a leader that had lost its vote stepped down without sending the commit index. Its successor still needed a quorum of the
/// old voters.
#[test]
fn a_leaving_leader_sends_the_commit_index_before_it_calls_its_successor() {
    let mut leader = leader_in_joint_membership(1);
    let last = leader.poll_membership(LogIndex(7)).unwrap();
    leader.handle_appended_membership(entry(8, 2), last);
    sent_by(&mut leader);
    (2..=3).for_each(|from| _ = deliver(&mut leader, from, 2, confirm(8, 8, false)));
    assert!(!leader.is_leader());
    let sent = sent_by(&mut leader);
    let call = sent
        .iter()
        .position(|out| out.message.body == Body::TakeOver);
    let has_commit = |out: &&Outgoing| matches!(out.message.body, Body::Append(append) if append.commit == LogIndex(8));
    let informed = sent[..call.unwrap()].iter().filter(has_commit);
    assert!(informed.map(|out| out.to.0).eq([2, 3]), "{sent:?}");
}

/// Each of these messages shows that a node is broken. It is reported and changes nothing.
#[test]
fn contradictions_are_refused() {
    let mut follower = member(3, AcknowledgePolicy::Durable, false);
    let append = |previous, previous_term, last, batch_term| {
        Body::Append(Append {
            previous: LogIndex(previous),
            previous_term: Term(previous_term),
            last: LogIndex(last),
            batch_term: Term(batch_term),
            commit: LogIndex(5),
        })
    };
    let mut refused = |from, term, body| {
        let term = Term(term);
        let message = Message { term, body };
        follower
            .handle_message(NodeId(from), &message, 0)
            .unwrap_err()
    };
    let parted = Refused::ConflictsWithCommitted {
        index: LogIndex(4),
        ours: Term(1),
        theirs: Term(2),
    };
    assert_eq!(refused(2, 2, append(3, 1, 6, 2)), parted);
    let second = Refused::SecondLeader {
        term: Term(2),
        other: NodeId(2),
    };
    assert_eq!(refused(3, 2, append(5, 1, 5, 1)), second);
    assert_eq!(refused(1, 2, append(5, 1, 5, 1)), Refused::FromItself);
    let leap = refused(2, 1 << 40, append(5, 1, 5, 1));
    assert!(matches!(leap, Refused::TermJump { .. }));
    assert_eq!(
        (follower.term(), follower.last_index()),
        (Term(2), LogIndex(5))
    );
    let mut leader = member(3, AcknowledgePolicy::Durable, false);
    lead(&mut leader, 3);
    let beyond = Message {
        term: Term(2),
        body: confirm(9, 9, false),
    };
    let refused = leader.handle_message(NodeId(2), &beyond, 0);
    let (index, last) = (LogIndex(9), LogIndex(6));
    assert_eq!(refused, Err(Refused::BeyondLog { index, last }));
    assert_eq!(committed(&mut leader), 5);
}

/// A node that joins a group knows only its configuration. Then the log tells it of each membership that the group ever had, and
/// these need not follow from what it knew.
#[test]
fn a_node_takes_any_membership_after_any_other() {
    let of =
        |ids: &[u64]| NodeSet::new(&ids.iter().copied().map(NodeId).collect::<Vec<_>>()).unwrap();
    let set = |voters: &[u64], leaving: &[u64], learners: &[u64]| Membership {
        voters: of(voters),
        leaving_voters: of(leaving),
        learners: of(learners),
        policy: AcknowledgePolicy::Durable,
        ..Membership::default()
    };
    let standby = set(&[1, 2, 3], &[], &[]).with(MembershipChange::AddStandby(NodeId(4)));
    let moving = standby.unwrap().with(MembershipChange::SwitchSite).unwrap();
    let all = [
        set(&[1, 2, 3], &[], &[]),
        set(&[1, 2, 3], &[], &[4]),
        set(&[1, 2, 4], &[1, 2, 3], &[]),
        set(&[2, 4, 5], &[], &[1, 6]),
        set(&[2, 4, 6], &[2, 4, 5], &[1]),
        set(&[7], &[], &[]),
        moving,
        moving.completed(),
    ];
    for (from, to) in all
        .iter()
        .flat_map(|from| all.iter().map(move |to| (from, to)))
    {
        let mut follower = member(3, AcknowledgePolicy::Durable, false);
        for (index, next) in [(6, *from), (7, *to)] {
            let append = Append {
                previous: LogIndex(index - 1),
                previous_term: Term(if index == 6 { 1 } else { 2 }),
                last: LogIndex(index),
                batch_term: Term(2),
                commit: LogIndex(index),
            };
            deliver(&mut follower, 2, 2, Body::Append(append)).unwrap();
            follower.handle_appended_membership(entry(index, 2), next);
        }
        assert_eq!((committed(&mut follower), follower.membership()), (7, to));
        let known = follower.raft.prs().conf().to_conf_state();
        let expected = crate::store::conf_state(to);
        let parts = |state: &raft::eraftpb::ConfState| {
            let parts = [&state.voters, &state.voters_outgoing, &state.learners];
            parts.map(|nodes| {
                let mut nodes = nodes.to_vec();
                nodes.sort_unstable();
                nodes
            })
        };
        assert_eq!(parts(&known), parts(&expected), "{from:?}, then {to:?}");
    }
}

/// A new leader may truncate an uncommitted batch, and a power loss takes an unsynced one. Neither is a fault of the disk, so peers must
/// not store such a batch as acknowledged.
#[test]
fn only_a_committed_and_synced_batch_is_reported_as_acknowledged() {
    let mut follower = member(3, AcknowledgePolicy::Replicated, false);
    let append = |previous, previous_term, last, commit| {
        Body::Append(Append {
            previous: LogIndex(previous),
            previous_term: Term(previous_term),
            last: LogIndex(last),
            batch_term: Term(2),
            commit: LogIndex(commit),
        })
    };
    deliver(&mut follower, 2, 2, append(5, 1, 8, 7)).unwrap();
    (6..=8).for_each(|index| follower.handle_appended(entry(index, 2)));
    assert_eq!(follower.acknowledged(), Some((Term(1), LogIndex(5))));
    follower.handle_stored(8 * 64);
    assert_eq!(follower.acknowledged(), Some((Term(2), LogIndex(7))));
    assert!(!follower.is_behind((Term(2), LogIndex(8))));
    assert!(follower.is_behind((Term(2), LogIndex(9))));
    // A rolled-back log may be longer, with batches of an earlier term.
    assert!(follower.is_behind((Term(3), LogIndex(7))));
    follower.handle_disk_rollback();
    assert_eq!(follower.acknowledged(), None);
}
