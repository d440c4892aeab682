//! Peers send arbitrary messages. The node must handle or refuse each one, and never panic.

use lockstep_raft::message::{
    Append, AppendReply, Body, Heartbeat, HeartbeatReply, Mismatch, NodeState, VoteReply, VoteRequest,
};
use lockstep_raft::{
    AcknowledgePolicy, Config, HardState, Health, LogEnd, LogEntry, LogIndex, LogState, Membership, Message, NodeId,
    RaftNode, Restriction, Term,
};
use lockstep_test_support::sized;

const MS: u64 = 1_000_000;

struct Random(lockstep_random::Random);

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        self.0.below(bound)
    }

    fn is(&mut self, one_in: u64) -> bool {
        self.below(one_in) == 0
    }

    /// Returns a number near `value`, where off-by-one errors are likely, and rarely any other
    /// number.
    fn near(&mut self, value: u64) -> u64 {
        match self.below(20) {
            0 => self.below(1 << 62),
            1 => 0,
            2..=8 => value,
            _ => (value + self.below(5)).saturating_sub(2),
        }
    }
}

/// A message that decodes, but need not be consistent with any log.
fn arbitrary_message(random: &mut Random, raft_node: &RaftNode) -> Option<Message> {
    let status = raft_node.status();
    let last = status.last.0;
    let term = status.term.0;
    let any_index = [last, status.committed.0, status.stored.0][random.below(3) as usize];
    let index = |random: &mut Random| LogIndex(random.near(any_index));
    let state = NodeState {
        health: Health::default(),
        is_recovering: random.is(5),
        acks_from_memory: random.is(2),
        is_volatile: random.is(9),
    };
    let some_term = |random: &mut Random| Term(random.near(term));
    let body = match random.below(10) {
        kind @ (0 | 1) => {
            let request = VoteRequest {
                last_index: index(random),
                last_term: some_term(random),
                commit: index(random),
                commit_term: some_term(random),
                is_transfer: random.is(3),
            };
            if kind == 0 { Body::PreVote(request) } else { Body::Vote(request) }
        }
        kind @ (2 | 3) => {
            let reply = VoteReply { granted: random.is(2), commit: index(random), commit_term: some_term(random) };
            if kind == 2 { Body::PreVoteReply(reply) } else { Body::VoteReply(reply) }
        }
        4 => {
            let previous = index(random);
            Body::Append(Append {
                previous,
                previous_term: some_term(random),
                last: LogIndex(previous.0 + random.below(4)),
                batch_term: some_term(random),
                commit: index(random),
            })
        }
        5 => Body::AppendReply(AppendReply {
            buffered: index(random),
            stored: index(random),
            commit: index(random),
            state,
        }),
        6 => Body::Mismatch(Mismatch {
            refused: index(random),
            hint: index(random),
            hint_term: some_term(random),
            commit: index(random),
            state,
        }),
        7 => Body::Heartbeat(Heartbeat { commit: index(random), last: index(random), incarnation: random.below(3) }),
        8 => Body::HeartbeatReply(HeartbeatReply { commit: index(random), incarnation: random.below(3), state }),
        _ => Body::TimeoutNow,
    };
    let message = Message { term: some_term(random), body };
    Message::decode(&message.encode()).ok()
}

fn entry(index: u64, term: Term) -> LogEntry {
    LogEntry { index: LogIndex(index), term, position: index * 64 }
}

/// Drives the node as a correct caller would.
fn serve(raft_node: &mut RaftNode, begun: &mut Option<Term>, random: &mut Random) {
    if let Some(state) = raft_node.poll_hard_state() {
        raft_node.handle_hard_state_stored(state);
    }
    match raft_node.poll_leadership() {
        Some(term) => {
            if *begun != Some(term) || random.is(3) {
                raft_node.handle_appended(entry(raft_node.last_index().0 + 1, term));
            }
            *begun = Some(term);
        }
        None => raft_node.handle_sequencer_stopped(),
    }
    if raft_node.poll_truncation().is_some() {
        raft_node.handle_truncated();
    }
    while raft_node.poll_message().is_some() {}
    if random.is(2) {
        raft_node.handle_stored(raft_node.last_index().0 * 64);
    }
    raft_node.poll_commit();
}

fn run_seed(seed: u64) -> usize {
    let mut random = Random(lockstep_random::Random(seed));
    let voters = [NodeId(1), NodeId(2), NodeId(3)];
    let policy = if random.is(2) { AcknowledgePolicy::Durable } else { AcknowledgePolicy::Replicated };
    let log = LogState {
        terms: Vec::new(),
        committed: LogEnd::default(),
        membership: Membership::with_voters(&voters).unwrap().with_policy(policy),
        committed_membership: LogIndex(0),
        tail: Vec::new(),
        stored_position: 0,
        restriction: random
            .is(5)
            .then_some(Restriction::DataLoss)
            .or(seed.is_multiple_of(7).then_some(Restriction::TruncatedTail)),
    };
    let config = Config { node: NodeId(1), heartbeat_ns: 10 * MS, election_timeout_ns: 30 * MS };
    let mut raft_node = RaftNode::new(config, HardState::default(), &log, seed + 1, 0);
    raft_node.set_acks_from_memory(raft_node.has_unsynced_acks());
    let mut now = 0;
    let mut begun = None;
    let mut terms_led = 0;
    for _ in 0..2_000 {
        now += random.below(3 * MS);
        raft_node.tick(now);
        serve(&mut raft_node, &mut begun, &mut random);
        let from = NodeId(random.below(5));
        let Some(message) = arbitrary_message(&mut random, &raft_node) else {
            continue;
        };
        let before = begun;
        if let Ok(Some(taken)) = raft_node.handle_message(from, &message, now) {
            let Body::Append(append) = message.body else { panic!("batches without an append") };
            for index in taken.first.0..=taken.last.0 {
                raft_node.handle_appended(entry(index, append.batch_term));
            }
        }
        serve(&mut raft_node, &mut begun, &mut random);
        terms_led += usize::from(before != begun);
    }
    terms_led
}

#[test]
fn no_message_causes_a_panic() {
    let mut terms_led = 0;
    let seeds = sized(400, 2_000);
    for seed in 0..seeds {
        let run = std::panic::catch_unwind(|| run_seed(seed));
        terms_led += run.unwrap_or_else(|_| panic!("seed {seed}"));
    }
    assert!(terms_led > seeds as usize, "leaders must receive invalid messages too");
}
