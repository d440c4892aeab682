//! Tests of one node. Each test plays the peers.

use super::*;
use crate::message::{Append, AppendReply, Body, Heartbeat, HeartbeatReply, VoteReply, VoteRequest};
use crate::{ChangeRefused, MembershipChange, NodeSet};
use std::assert_matches;

const MS: u64 = 1_000_000;

fn entry(index: u64, term: u64) -> LogEntry {
    LogEntry { index: LogIndex(index), term: Term(term), position: index * 64 }
}

/// Node 1 of `voters`, with batches 1 to 5 of term 1, all committed.
fn raft_node(voters: u64, policy: AcknowledgePolicy, has_data_loss: bool) -> RaftNode {
    with_timeout(voters, policy, has_data_loss, 50 * MS)
}

fn with_timeout(voters: u64, policy: AcknowledgePolicy, has_data_loss: bool, election_timeout_ns: u64) -> RaftNode {
    let ids: Vec<_> = (1..=voters).map(NodeId).collect();
    let log = LogState {
        terms: vec![(LogIndex(1), Term(1))],
        committed: LogEnd { index: LogIndex(5), position: 5 * 64 },
        membership: Membership::with_voters(&ids).unwrap().with_policy(policy),
        committed_membership: LogIndex(0),
        tail: Vec::new(),
        stored_position: 5 * 64,
        restriction: has_data_loss.then_some(Restriction::DataLoss),
    };
    let config = Config { node: NodeId(1), heartbeat_ns: 10 * MS, election_timeout_ns };
    let state = HardState { term: Term(1), vote: None };
    let mut raft_node = RaftNode::new(config, state, &log, 99, 0);
    raft_node.set_acks_from_memory(raft_node.has_unsynced_acks());
    raft_node
}

/// The node's messages after its hard state is stored.
fn sent_by(raft_node: &mut RaftNode) -> Vec<Outgoing> {
    if let Some(state) = raft_node.poll_hard_state() {
        raft_node.handle_hard_state_stored(state);
    }
    std::iter::from_fn(|| raft_node.poll_message()).collect()
}

fn deliver(raft_node: &mut RaftNode, from: u64, term: u64, body: Body) -> Option<Batches> {
    let term = Term(term);
    let message = Message { term, body };
    raft_node.handle_message(NodeId(from), &message, 0).unwrap()
}

/// Makes the node leader of term 2, with batch 6 as the first of that term.
fn lead(raft_node: &mut RaftNode, voters: u64) {
    let granted = VoteReply { granted: true, commit: LogIndex(0), commit_term: Term(0) };
    raft_node.tick(100 * MS);
    sent_by(raft_node);
    (2..=voters).for_each(|from| _ = deliver(raft_node, from, 2, Body::PreVoteReply(granted)));
    sent_by(raft_node);
    (2..=voters).for_each(|from| _ = deliver(raft_node, from, 2, Body::VoteReply(granted)));
    assert_eq!(raft_node.poll_leadership(), Some(Term(2)));
    raft_node.handle_appended(entry(6, 2));
}

fn ack(buffered: u64, stored: u64, is_recovering: bool) -> Body {
    Body::AppendReply(AppendReply {
        buffered: LogIndex(buffered),
        stored: LogIndex(stored),
        commit: LogIndex(5),
        state: NodeState { is_recovering, acks_from_memory: true, ..NodeState::default() },
    })
}

fn committed(raft_node: &mut RaftNode) -> u64 {
    raft_node.poll_commit().index.0
}

/// Whether the node sends a PreVote between its last tick and `ms`.
fn campaigns_until(raft_node: &mut RaftNode, ms: u64) -> bool {
    raft_node.tick(ms * MS);
    sent_by(raft_node).iter().any(|sent| matches!(sent.message.body, Body::PreVote(_)))
}

/// Regression: with an election timeout of 10 s, a cluster had no leader for 10 s after its start.
#[test]
fn a_node_without_a_leader_does_not_wait_for_a_long_election_timeout() {
    let mut node = with_timeout(3, AcknowledgePolicy::Durable, false, 10_000 * MS);
    assert_eq!([90, 150, 300, 450].map(|ms| campaigns_until(&mut node, ms)), [false, true, true, true]);
}

#[test]
fn a_leader_and_a_candidate_get_the_whole_election_timeout() {
    let (last_index, last_term) = (LogIndex(5), Term(1));
    let request = VoteRequest { last_index, last_term, commit: last_index, commit_term: last_term, is_transfer: false };
    let heartbeat = Heartbeat { commit: last_index, last: last_index, incarnation: 0 };
    for (term, body) in [(1, Body::Heartbeat(heartbeat)), (2, Body::Vote(request))] {
        let mut node = with_timeout(3, AcknowledgePolicy::Durable, false, 10_000 * MS);
        assert!(campaigns_until(&mut node, 150));
        deliver(&mut node, 2, term, body);
        sent_by(&mut node);
        assert_eq!(node.hard_state_stored.term, Term(term));
        assert_eq!([10_100, 12_000].map(|ms| campaigns_until(&mut node, ms)), [false, true]);
    }
}

/// Whether node 1 requests votes after node 2, whose log ends at `last`, has sent a PreVote and granted that of node 1.
fn wins_pre_vote_against(node: &mut RaftNode, last: u64) -> bool {
    let (commit, commit_term) = (LogIndex(5), Term(1));
    let request =
        VoteRequest { last_index: LogIndex(last), last_term: Term(1), commit, commit_term, is_transfer: false };
    deliver(node, 2, 2, Body::PreVote(request));
    deliver(node, 2, 2, Body::PreVoteReply(VoteReply { granted: true, commit, commit_term }));
    sent_by(node).iter().any(|sent| matches!(sent.message.body, Body::Vote(_)))
}

#[test]
fn a_campaign_gives_way_only_to_a_better_rival() {
    for (last, wins) in [(4, true), (5, true), (6, false)] {
        let mut node = raft_node(3, AcknowledgePolicy::Durable, false);
        assert!(campaigns_until(&mut node, 100));
        assert_eq!(wins_pre_vote_against(&mut node, last), wins, "the rival's log ends at {last}");
    }
}

/// The rival may be unable to win, for example because it reaches no quorum.
#[test]
fn a_campaign_gives_way_only_once_and_not_for_a_long_election_timeout() {
    let mut node = with_timeout(3, AcknowledgePolicy::Durable, false, 10_000 * MS);
    deliver(&mut node, 3, 1, Body::Heartbeat(Heartbeat { commit: LogIndex(5), last: LogIndex(5), incarnation: 0 }));
    node.handle_link_lost(NodeId(3));
    assert!(campaigns_until(&mut node, 1));
    assert!(!wins_pre_vote_against(&mut node, 6));
    assert_eq!([90, 150].map(|ms| campaigns_until(&mut node, ms)), [false, true]);
    assert!(wins_pre_vote_against(&mut node, 6));
}

#[test]
fn a_peers_report_proves_only_committed_batches_of_its_term() {
    let mut leader = raft_node(3, AcknowledgePolicy::Replicated, false);
    lead(&mut leader, 3);
    let stored = |node: &RaftNode, term, index| node.stored_by_peer((Term(term), LogIndex(index))).map(|it| it.0);
    assert_eq!([stored(&leader, 1, 4), stored(&leader, 1, 9), stored(&leader, 2, 6)], [Some(4), Some(5), None]);
    deliver(&mut leader, 2, 2, ack(6, 6, false));
    assert_eq!(stored(&leader, 2, 6), Some(6));
    // That peer has batches which the cluster has lost and replaced.
    assert_eq!([stored(&leader, 1, 6), stored(&leader, 1, 9)], [None, None]);
}

/// Regression: a leader's disk was rolled back to before its election, and the same votes elected it for that term
/// again.
#[test]
fn a_vote_is_not_repeated_after_a_power_loss() {
    let (last_index, last_term) = (LogIndex(5), Term(1));
    let request = VoteRequest { last_index, last_term, commit: last_index, commit_term: last_term, is_transfer: false };
    let is_granted = |voter: &mut RaftNode, term: u64, body: Body| {
        deliver(voter, 2, term, body);
        match sent_by(voter).pop().expect("a reply").message.body {
            Body::VoteReply(reply) | Body::PreVoteReply(reply) => reply.granted,
            body => matches!(body, Body::RestrictedVote(_)),
        }
    };
    for has_lost_power in [false, true] {
        let mut voter = raft_node(3, AcknowledgePolicy::Durable, false);
        assert!(is_granted(&mut voter, 2, Body::Vote(request)));
        if has_lost_power {
            voter.await_voters(u64::MAX);
        }
        assert_eq!(is_granted(&mut voter, 2, Body::PreVote(request)), !has_lost_power);
        for _ in 0..2 {
            assert!(is_granted(&mut voter, 4, Body::Vote(request)));
        }
    }
}

/// Regression: a peer reported a disk rollback to a candidate. The last vote arrived after that,
/// and the node became leader without orders that it had acknowledged.
#[test]
fn disk_rollback_ends_candidacy() {
    let granted = VoteReply { granted: true, commit: LogIndex(0), commit_term: Term(0) };
    for is_rolled_back in [false, true] {
        let mut candidate = raft_node(3, AcknowledgePolicy::Durable, false);
        candidate.tick(100 * MS);
        sent_by(&mut candidate);
        deliver(&mut candidate, 2, 2, Body::PreVoteReply(granted));
        sent_by(&mut candidate);
        if is_rolled_back {
            candidate.handle_disk_rollback();
        }
        deliver(&mut candidate, 2, 2, Body::VoteReply(granted));
        assert_eq!(candidate.is_leader(), !is_rolled_back);
    }
}

/// A vote for the leader's successor was stored in advance, and the transfer did not happen. While
/// that vote is being reverted, the disk may have either state, so no other vote may be sent.
#[test]
fn vote_waits_until_early_vote_is_reverted() {
    let mut follower = raft_node(3, AcknowledgePolicy::Durable, false);
    let heartbeat = Heartbeat { commit: LogIndex(5), last: LogIndex(5), incarnation: 0 };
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
    assert!(follower.poll_message().is_some(), "the leader gets replies");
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
        is_transfer: false,
    };
    deliver(&mut follower, 3, 2, Body::Vote(request));
    assert!(follower.poll_message().is_none(), "the disk may have no vote");
    follower.handle_hard_state_stored(back.unwrap());
    assert!(follower.poll_message().is_none(), "the disk has no vote");
    let vote = follower.poll_hard_state();
    assert_eq!(vote, state(2, Some(NodeId(3))));
    follower.handle_hard_state_stored(vote.unwrap());
    let response = follower.poll_message().unwrap().message.body;
    assert_matches!(response, Body::VoteReply(reply) if reply.granted);
}

#[test]
fn followers_form_quorum_without_leader_disk() {
    let mut leader = raft_node(3, AcknowledgePolicy::Durable, false);
    lead(&mut leader, 3);
    deliver(&mut leader, 2, 2, ack(6, 5, false));
    assert_eq!(committed(&mut leader), 5, "one has it in memory");
    deliver(&mut leader, 2, 2, ack(6, 6, false));
    assert_eq!(committed(&mut leader), 5, "one has it on disk");
    deliver(&mut leader, 3, 2, ack(6, 6, false));
    assert_eq!(committed(&mut leader), 6);
}

/// Regression: the leader aborted when it probed a peer for a batch that retention had just removed.
#[test]
fn a_peer_that_lags_behind_a_trim_is_probed_for_the_oldest_batch() {
    let mut leader = raft_node(3, AcknowledgePolicy::Durable, false);
    lead(&mut leader, 3);
    deliver(&mut leader, 3, 2, ack(6, 6, false));
    leader.handle_appended(entry(7, 2));
    sent_by(&mut leader);
    (8..=12).for_each(|index| leader.handle_appended(entry(index, 2)));
    leader.handle_stored(12 * 64);
    deliver(&mut leader, 2, 2, ack(12, 12, false));
    assert_eq!(committed(&mut leader), 12);
    leader.handle_trimmed(LogIndex(11));
    let reply = HeartbeatReply { commit: LogIndex(5), incarnation: 1, state: NodeState::default() };
    deliver(&mut leader, 3, 2, Body::HeartbeatReply(reply));
    let probed = |sent: &Outgoing| match sent.message.body {
        Body::Append(append) if sent.to == NodeId(3) => Some(append.previous.0),
        _ => None,
    };
    assert_eq!(sent_by(&mut leader).iter().filter_map(probed).next_back(), Some(leader.log().first_to_send() - 1));
}

#[test]
fn a_node_with_data_loss_does_not_count() {
    for policy in [AcknowledgePolicy::Durable, AcknowledgePolicy::Replicated] {
        let mut leader = raft_node(3, policy, false);
        lead(&mut leader, 3);
        leader.handle_stored(6 * 64);
        deliver(&mut leader, 2, 2, ack(6, 6, true));
        assert_eq!(committed(&mut leader), 5);
        deliver(&mut leader, 2, 2, ack(6, 6, false));
        assert_eq!(committed(&mut leader), 6);
    }
}

/// Batch 7 changes the policy to `durable`. A quorum has it and batch 8 in memory, which was enough
/// before.
#[test]
fn stricter_policy_applies_when_appended() {
    let mut leader = raft_node(3, AcknowledgePolicy::Replicated, false);
    lead(&mut leader, 3);
    deliver(&mut leader, 2, 2, ack(6, 5, false));
    assert_eq!(committed(&mut leader), 6);
    let stricter = MembershipChange::SetPolicy(AcknowledgePolicy::Durable);
    let next = leader.propose_change(stricter).unwrap();
    leader.handle_appended_membership(entry(7, 2), next);
    leader.handle_appended(entry(8, 2));
    deliver(&mut leader, 2, 2, ack(8, 6, false));
    assert_eq!(committed(&mut leader), 6);
    leader.handle_stored(8 * 64);
    assert_eq!(committed(&mut leader), 6, "one disk of three");
    deliver(&mut leader, 2, 2, ack(8, 7, false));
    assert_eq!(committed(&mut leader), 7);
    deliver(&mut leader, 2, 2, ack(8, 8, false));
    assert_eq!(committed(&mut leader), 8);
    assert!(!leader.has_unsynced_acks());
    assert_eq!(leader.propose_change(stricter), Err(ChangeRefused::HasPolicy));
}

/// Batch 7 changes the policy to `replicated`, and is itself committed under the old one. A node's
/// memory counts only once its hard state records that: otherwise it could not detect that a power
/// loss has erased an acknowledged batch.
#[test]
fn weaker_policy_applies_when_committed_and_persisted() {
    let mut leader = raft_node(3, AcknowledgePolicy::Durable, false);
    lead(&mut leader, 3);
    let looser = MembershipChange::SetPolicy(AcknowledgePolicy::Replicated);
    leader.handle_stored(6 * 64);
    deliver(&mut leader, 2, 2, ack(6, 6, false));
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
    deliver(&mut leader, 2, 2, ack(8, 6, false));
    deliver(&mut leader, 3, 2, not_yet);
    assert_eq!(committed(&mut leader), 6, "the old policy applies");
    leader.handle_stored(7 * 64);
    deliver(&mut leader, 2, 2, ack(8, 7, false));
    assert_eq!(committed(&mut leader), 7);
    assert_eq!(committed(&mut leader), 7, "two copies in memory do not count yet");
    assert!(leader.has_unsynced_acks());
    leader.set_acks_from_memory(true);
    assert_eq!(committed(&mut leader), 8);
}

/// Regression: a cluster changed to `durable` and soon back to `replicated`. A follower had
/// acknowledged later batches from memory, and cleared `has_unsynced_acks` when only the first
/// change was on its disk. The leader counted the old acknowledgement after the second change, the
/// follower lost power, and an order was lost.
#[test]
fn acknowledgements_from_memory_are_unsynced_until_they_are_stored() {
    let mut follower = raft_node(3, AcknowledgePolicy::Replicated, false);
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
    assert!(follower.has_unsynced_acks(), "batch 7 was acknowledged from memory");
    follower.handle_stored(8 * 64);
    assert!(!follower.has_unsynced_acks());
}

/// Regression: the journals of a cluster were on a file system in memory. The change to `durable`
/// succeeded, and each node then refused to start.
#[test]
fn a_cluster_with_a_volatile_disk_cannot_become_durable() {
    let mut leader = raft_node(3, AcknowledgePolicy::Replicated, false);
    lead(&mut leader, 3);
    let reply = |is_volatile| {
        Body::AppendReply(AppendReply {
            buffered: LogIndex(6),
            stored: LogIndex(6),
            commit: LogIndex(5),
            state: NodeState { is_volatile, ..NodeState::default() },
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
    let mut follower = raft_node(3, AcknowledgePolicy::Replicated, true);
    let votes = |raft_node: &mut RaftNode, term| {
        let request = VoteRequest {
            last_index: LogIndex(50),
            last_term: Term(term - 1),
            commit: LogIndex(5),
            commit_term: Term(1),
            is_transfer: true,
        };
        // A PreVote leaves the term unchanged. Until the node has caught up, it grants only a
        // restricted one.
        deliver(raft_node, 3, term, Body::PreVote(request));
        let replies = sent_by(raft_node);
        replies.iter().any(|out| matches!(out.message.body, Body::PreVoteReply(reply) if reply.granted))
    };
    let heartbeat = |incarnation| Body::Heartbeat(Heartbeat { commit: LogIndex(5), last: LogIndex(7), incarnation });
    // The leader sent this heartbeat before it learned of this incarnation, so it does not end the
    // restriction.
    deliver(&mut follower, 2, 2, heartbeat(0));
    let replies = sent_by(&mut follower);
    let incarnation = replies.iter().find_map(|out| match out.message.body {
        Body::HeartbeatReply(HeartbeatReply { incarnation, state, .. }) => {
            assert!(state.is_recovering);
            Some(incarnation)
        }
        _ => None,
    });
    deliver(&mut follower, 2, 2, heartbeat(incarnation.unwrap()));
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

/// Regression: a leader made this node truncate its log. The disk hung, and meanwhile a node that
/// had the truncated batches became leader. This node acknowledged batches that it was removing,
/// and aborted when they were committed.
#[test]
fn truncated_batches_are_not_acknowledged_or_committed() {
    let mut follower = raft_node(3, AcknowledgePolicy::Replicated, false);
    let append = |previous, previous_term, last, batch_term, commit| {
        Body::Append(Append {
            previous: LogIndex(previous),
            previous_term: Term(previous_term),
            last: LogIndex(last),
            batch_term: Term(batch_term),
            commit: LogIndex(commit),
        })
    };
    let buffered = |raft_node: &mut RaftNode| {
        let replies = sent_by(raft_node).into_iter();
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

    // The batches are still on disk when the next leader probes for them and reports them as
    // committed.
    assert_eq!(deliver(&mut follower, 2, 4, append(7, 2, 7, 2, 7)), None);
    assert!(buffered(&mut follower).is_none_or(|index| index == 5));
    let request = VoteRequest {
        last_index: LogIndex(7),
        last_term: Term(2),
        commit: LogIndex(7),
        commit_term: Term(2),
        is_transfer: false,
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

/// Regression: of the last two nodes, the leader removed itself and died before the follower
/// learned of the commit. So the follower still requested its vote. The request was rejected
/// because of the shorter log, in a term lower than the candidate's. `raft` ignores the commit
/// index of such a rejection, so no node could lead (camunda#61854 is similar).
#[test]
fn stale_vote_rejection_advances_commit_index() {
    let mut last = raft_node(2, AcknowledgePolicy::Durable, false);
    let of = |ids: &[u64]| NodeSet::new(&ids.iter().copied().map(NodeId).collect::<Vec<_>>()).unwrap();
    let joint = Membership { voters: of(&[1]), leaving_voters: of(&[1, 2]), ..Membership::default() };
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
    deliver(&mut last, 2, 4, Body::TimeoutNow);
    sent_by(&mut last);
    let refusal = VoteReply { granted: false, commit: LogIndex(7), commit_term: Term(2) };
    deliver(&mut last, 2, 2, Body::PreVoteReply(refusal));
    assert_eq!(committed(&mut last), 7);
    last.tick(200 * MS);
    sent_by(&mut last);
    assert!(last.poll_leadership().is_some(), "its own vote is enough now");
}

#[test]
fn members_change_one_at_a_time() {
    let mut leader = raft_node(3, AcknowledgePolicy::Durable, false);
    lead(&mut leader, 3);
    let add = |node| MembershipChange::AddLearner(NodeId(node));
    // The leader cannot yet rule out an unfinished change by an earlier leader.
    assert_eq!(leader.propose_change(add(4)), Err(ChangeRefused::InProgress));
    (2..=3).for_each(|from| _ = deliver(&mut leader, from, 2, ack(6, 6, false)));
    let next = leader.propose_change(add(4)).unwrap();
    leader.handle_appended_membership(entry(7, 2), next);
    assert_eq!(leader.propose_change(add(5)), Err(ChangeRefused::InProgress));
    assert!(!leader.membership().is_member(NodeId(4)));
    (2..=3).for_each(|from| _ = deliver(&mut leader, from, 2, ack(7, 7, false)));
    assert!(leader.membership().is_member(NodeId(4)));
    assert!(leader.propose_change(add(5)).is_ok());
}

/// A leader of three voters that has committed batch 7, which removes the voter `node`.
fn leader_in_joint_membership(node: u64) -> RaftNode {
    let mut leader = raft_node(3, AcknowledgePolicy::Durable, false);
    lead(&mut leader, 3);
    (2..=3).for_each(|from| _ = deliver(&mut leader, from, 2, ack(6, 6, false)));
    let remove = MembershipChange::RemoveVoter(NodeId(node));
    let joint = leader.propose_change(remove).unwrap();
    leader.handle_appended_membership(entry(7, 2), joint);
    leader.handle_stored(7 * 64);
    (2..=3).for_each(|from| _ = deliver(&mut leader, from, 2, ack(7, 7, false)));
    assert_eq!(committed(&mut leader), 7);
    leader
}

/// Regression: the second batch was written as soon as consensus had committed the first. The node publishes a commit
/// only after a hard-state write, so the header carried an older commit index.
#[test]
fn the_second_batch_of_a_change_waits_for_the_published_commit() {
    let mut leader = leader_in_joint_membership(3);
    assert_eq!(leader.poll_membership(LogIndex(6)), None);
    assert!(leader.poll_membership(LogIndex(7)).is_some());
}

/// The index of a membership from before start-up is unknown. It may be any batch of an earlier
/// term.
#[test]
fn only_current_term_commit_covers_recovered_membership() {
    let mut leader = raft_node(3, AcknowledgePolicy::Durable, false);
    lead(&mut leader, 3);
    assert!(!leader.covers_membership(LogIndex(5), Term(2)));
    assert!(leader.covers_membership(LogIndex(6), Term(2)));
}

/// Regression: a leader that had lost its vote stepped down without sending the commit index. Its successor still
/// needed a quorum of the old voters.
#[test]
fn leaving_leader_sends_commit_index_before_timeout_now() {
    let mut leader = leader_in_joint_membership(1);
    let last = leader.poll_membership(LogIndex(7)).unwrap();
    leader.handle_appended_membership(entry(8, 2), last);
    sent_by(&mut leader);
    (2..=3).for_each(|from| _ = deliver(&mut leader, from, 2, ack(8, 8, false)));
    assert!(!leader.is_leader());
    let sent = sent_by(&mut leader);
    let call = sent.iter().position(|out| out.message.body == Body::TimeoutNow);
    let has_commit = |out: &&Outgoing| matches!(out.message.body, Body::Append(append) if append.commit == LogIndex(8));
    let informed = sent[..call.unwrap()].iter().filter(has_commit);
    assert!(informed.map(|out| out.to.0).eq([2, 3]), "{sent:?}");
}

/// Each of these messages shows that a node is faulty. It is reported and changes nothing.
#[test]
fn contradictions_are_refused() {
    let mut follower = raft_node(3, AcknowledgePolicy::Durable, false);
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
        follower.handle_message(NodeId(from), &message, 0).unwrap_err()
    };
    let conflict = Refused::ConflictsWithCommitted { index: LogIndex(4), ours: Term(1), theirs: Term(2) };
    assert_eq!(refused(2, 2, append(3, 1, 6, 2)), conflict);
    let second = Refused::SecondLeader { term: Term(2), other: NodeId(2) };
    assert_eq!(refused(3, 2, append(5, 1, 5, 1)), second);
    assert_eq!(refused(1, 2, append(5, 1, 5, 1)), Refused::FromItself);
    let jump = refused(2, 1 << 40, append(5, 1, 5, 1));
    assert_matches!(jump, Refused::TermJump { .. });
    assert_eq!((follower.term(), follower.last_index()), (Term(2), LogIndex(5)));
    let mut leader = raft_node(3, AcknowledgePolicy::Durable, false);
    lead(&mut leader, 3);
    let beyond = Message { term: Term(2), body: ack(9, 9, false) };
    let refused = leader.handle_message(NodeId(2), &beyond, 0);
    let index = LogIndex(9);
    let last = LogIndex(6);
    assert_eq!(refused, Err(Refused::BeyondLog { index, last }));
    assert_eq!(committed(&mut leader), 5);
}

/// A joining node starts from its configuration file, and then replays each earlier membership from
/// the log. These need not follow from the configured one.
#[test]
fn applies_any_sequence_of_memberships() {
    let of = |ids: &[u64]| NodeSet::new(&ids.iter().copied().map(NodeId).collect::<Vec<_>>()).unwrap();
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
    for (from, to) in all.iter().flat_map(|from| all.iter().map(move |to| (from, to))) {
        let mut follower = raft_node(3, AcknowledgePolicy::Durable, false);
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

/// A new leader may truncate an uncommitted batch, and a power loss erases an unsynced one. Neither is a fault of the
/// disk, so peers must not store such a batch as acknowledged.
#[test]
fn only_a_committed_and_synced_batch_is_reported_as_acknowledged() {
    let mut follower = raft_node(3, AcknowledgePolicy::Replicated, false);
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
