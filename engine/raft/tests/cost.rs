//! Measures what a batch costs the leader of three nodes: allocations and, with valgrind, instructions.
//!
//! It counts everything that the leader's thread does in this crate for a batch: the batch is appended, sent to two
//! followers, stored, acknowledged by both and committed. This includes encoding and decoding of the messages.

use lockstep_raft::message::Body;
use lockstep_raft::{
    AcknowledgePolicy, Config, HardState, LogEnd, LogEntry, LogIndex, LogState, Membership, Message, NodeId, Outgoing,
    RaftNode, Term,
};
use lockstep_test_support::thread_allocations;

const MS: u64 = 1_000_000;

struct Trio {
    nodes: Vec<RaftNode>,
    last: u64,
    term: u64,
}

fn node(at: usize) -> NodeId {
    NodeId(at as u64 + 1)
}

fn entry(index: u64, term: u64) -> LogEntry {
    LogEntry { index: LogIndex(index), term: Term(term), position: index * 256 }
}

impl Trio {
    fn new(policy: AcknowledgePolicy) -> Self {
        let log = LogState {
            terms: Vec::new(),
            committed: LogEnd::default(),
            membership: Membership::with_voters(&[node(0), node(1), node(2)]).unwrap().with_policy(policy),
            committed_membership: LogIndex(0),
            tail: Vec::new(),
            stored_position: 0,
            restriction: None,
        };
        let raft_node = |at| {
            let config = Config { node: node(at), heartbeat_ns: 10 * MS, election_timeout_ns: 80 * MS };
            let mut raft_node = RaftNode::new(config, HardState::default(), &log, at as u64 + 1, 0);
            raft_node.set_acks_from_memory(raft_node.has_unsynced_acks());
            raft_node
        };
        let mut trio = Self { nodes: (0..3).map(raft_node).collect(), last: 0, term: 0 };
        trio.elect();
        trio.replicate();
        // A new leader sends the commit index of its first batch immediately.
        while trio.exchange() {}
        trio
    }

    /// The first node times out and is elected.
    fn elect(&mut self) {
        for now in 1.. {
            self.nodes[0].tick(now * MS);
            while self.exchange() {}
            if let Some(term) = self.nodes[0].poll_leadership() {
                self.term = term.0;
                return;
            }
            assert!(now < 1_000, "no leader");
        }
    }

    /// Delivers all messages, and stores everything at once.
    fn exchange(&mut self) -> bool {
        let mut moved = false;
        for at in 0..3 {
            if let Some(state) = self.nodes[at].poll_hard_state() {
                self.nodes[at].handle_hard_state_stored(state);
            }
            while let Some(Outgoing { to, message }) = self.nodes[at].poll_message() {
                self.follow(to.0 as usize - 1, node(at), &message);
                moved = true;
            }
        }
        moved
    }

    fn follow(&mut self, to: usize, from: NodeId, message: &Message) {
        let raft_node = &mut self.nodes[to];
        let taken = raft_node.handle_message(from, message, 0).unwrap();
        let (Some(taken), Body::Append(append)) = (taken, message.body) else {
            return;
        };
        for index in taken.first.0..=taken.last.0 {
            raft_node.handle_appended(entry(index, append.batch_term.0));
        }
        raft_node.handle_stored(taken.last.0 * 256);
    }

    /// Replicates and commits one batch.
    fn replicate(&mut self) {
        self.last += 1;
        let batch = entry(self.last, self.term);
        let mut sent = [None; 2];
        append(&mut self.nodes[0], batch, &mut sent);
        for (at, bytes) in sent.into_iter().enumerate() {
            let message = Message::decode(&bytes.expect("a message to each")).unwrap();
            self.follow(at + 1, node(0), &message);
            let reply = self.nodes[at + 1].poll_message().expect("a reply");
            self.nodes[at + 1].poll_commit();
            confirm(&mut self.nodes[0], node(at + 1), &reply.message.encode());
        }
        let committed = commit(&mut self.nodes[0]);
        assert_eq!(committed.index.0, self.last);
    }
}

/// The leader's steps. The instruction count selects them by name.
#[inline(never)]
fn append(leader: &mut RaftNode, batch: LogEntry, sent: &mut [Option<[u8; 64]>; 2]) {
    leader.handle_appended(batch);
    for slot in sent {
        *slot = leader.poll_message().map(|out| out.message.encode());
    }
    assert!(leader.poll_message().is_none());
    leader.handle_stored(batch.position);
}

#[inline(never)]
fn confirm(leader: &mut RaftNode, from: NodeId, bytes: &[u8; 64]) {
    let message = Message::decode(bytes).unwrap();
    leader.handle_message(from, &message, 0).unwrap();
    assert!(leader.poll_message().is_none());
}

#[inline(never)]
fn commit(leader: &mut RaftNode) -> LogEnd {
    leader.poll_leadership();
    leader.poll_commit()
}

fn run(batches: u64) -> u64 {
    let mut trio = Trio::new(AcknowledgePolicy::Durable);
    // The first batches fill buffers that grow only once.
    (0..5_000).for_each(|_| trio.replicate());
    let before = thread_allocations();
    (0..batches).for_each(|_| trio.replicate());
    thread_allocations() - before
}

/// Counts the leader and both followers together.
#[test]
fn a_batch_needs_no_allocation() {
    assert_eq!(run(10_000), 0);
}

const BATCHES: u64 = 1_000;

/// The next test runs this under valgrind.
#[test]
fn thousand_batches() {
    run(BATCHES);
}

#[test]
#[ignore = "depends on the host: valgrind"]
fn a_batch_for_two_followers_costs_the_leader_few_instructions() {
    let this = std::env::current_exe().unwrap();
    let mut command = std::process::Command::new("timeout");
    command
        .args(["10m", "valgrind"])
        .args(["--tool=callgrind", "--callgrind-out-file=/dev/null"])
        .args(["append", "confirm", "commit"].map(|name| format!("--toggle-collect=cost::{name}")))
        .arg(this)
        .args(["--exact", "thousand_batches", "--test-threads=1"]);
    let output = command.output().expect("timeout runs");
    if output.status.code() == Some(127) {
        return println!("SKIP: valgrind is not installed");
    }
    let text = String::from_utf8_lossy(&output.stderr);
    let collected = text.lines().find_map(|line| line.split("Collected : ").nth(1));
    let collected: u64 = collected.expect("a count").trim().parse().unwrap();
    let each = collected / (BATCHES + 5_000);
    println!("{each} instructions a batch");
    assert!((1..15_000).contains(&each), "{text}");
}
