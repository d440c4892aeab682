//! The simulated world: nodes, disks, links and clocks, driven by one queue of events. The same seed gives the same
//! run.

use crate::invariants::Invariants;
use crate::node::{Batch, Disk, MS, Process, US, chain};
use crate::random::Random;
use lockstep_raft::message::Body;
use lockstep_raft::{AcknowledgePolicy, HardState, LogIndex, Membership, MembershipChange, Message, NodeId, Refused};
use std::collections::BTreeMap;

/// A bug injected into the node around the Raft core, to check that the invariants detect it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mutant {
    None,
    /// The node reports term and vote as stored before they are.
    VoteSentBeforeStored,
    /// The node reports batches as stored when they are only in memory.
    DurableFromMemory,
    /// The leader commits a batch when one peer has it, whatever the size of the cluster.
    CommitWithoutQuorum,
    /// The leader commits a batch of an earlier term when a quorum has it.
    CommitOfOlderTerm,
    /// A log buffer counts before the hard state records unsynced acknowledgements.
    EarlyAckFromMemory,
}

#[derive(Clone, Debug)]
pub enum Event {
    Tick,
    Message {
        from: NodeId,
        bytes: [u8; 64],
        batches: Vec<Batch>,
    },
    LinkLost {
        peer: NodeId,
    },
    Written {
        up_to: u64,
    },
    HardStateWritten(HardState),
    /// [`Disk::has_unsynced_acks`] is stored.
    UnsyncedAcksWritten {
        has_unsynced_acks: bool,
    },
    Truncated {
        after: u64,
    },
    SequencerStopped,
    /// A client's command for the leader of `term`.
    Input {
        term: u64,
    },
}

pub struct Node {
    pub id: NodeId,
    pub disk: Disk,
    /// `None` while the process is down.
    pub process: Option<Process>,
    /// Counts starts, so that no event of an earlier process reaches a later one.
    pub start: u64,
    /// How fast its clock is, in parts per thousand.
    pub clock_drift: i64,
    pub write_ns: u64,
    /// Until this time, its disk completes no write.
    pub disk_hangs_until: u64,
    /// Until this time, the process does nothing, and messages wait.
    pub frozen_until: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct Network {
    pub delay_least: u64,
    pub delay_most: u64,
    pub loss_percent: u64,
    /// Whether messages on one link may be reordered and duplicated.
    pub reorders: bool,
}

pub struct World {
    pub now: u64,
    pub random: Random,
    queue: BTreeMap<(u64, u64), (NodeId, u64, Event)>,
    events: u64,
    pub nodes: Vec<Node>,
    pub network: Network,
    /// Broken links, one direction each.
    pub cut: Vec<(NodeId, NodeId)>,
    last_arrival: BTreeMap<(NodeId, NodeId), u64>,
    pub mutant: Mutant,
    pub invariants: Invariants,
    /// Time between two batches of a leader's sequencer.
    pub batch_every: u64,
    next_value: u64,
    /// A hash of all events. Equal runs have equal hashes.
    pub trace: u64,
    pub refusals: Vec<(NodeId, Refused)>,
    /// The longest time that a sequencer needs to stop after its term has ended.
    pub sequencer_stops_within: u64,
    shows_messages: bool,
}

impl World {
    pub fn new(voters: u64, policy: AcknowledgePolicy, seed: u64) -> Self {
        let ids: Vec<_> = (1..=voters).map(NodeId).collect();
        let membership = Membership::with_voters(&ids).unwrap().with_policy(policy);
        let mut world = Self {
            now: 0,
            random: Random::new(seed),
            queue: BTreeMap::new(),
            events: 0,
            nodes: Vec::new(),
            network: Network { delay_least: 20 * US, delay_most: 200 * US, loss_percent: 0, reorders: false },
            cut: Vec::new(),
            last_arrival: BTreeMap::new(),
            mutant: Mutant::None,
            invariants: Invariants::default(),
            batch_every: MS,
            next_value: 1,
            trace: 0,
            refusals: Vec::new(),
            sequencer_stops_within: 300 * US,
            shows_messages: std::env::var_os("LOCKSTEP_RAFT_MESSAGES").is_some(),
        };
        for id in ids {
            world.add_node(id, Disk::new(membership));
        }
        world
    }

    pub fn add_node(&mut self, id: NodeId, disk: Disk) {
        self.nodes.push(Node {
            id,
            disk,
            process: None,
            start: 0,
            clock_drift: self.random.range(0, 40) as i64 - 20,
            write_ns: 100 * US,
            disk_hangs_until: 0,
            frozen_until: 0,
        });
        self.start(id);
    }

    pub fn node(&self, id: NodeId) -> &Node {
        self.nodes.iter().find(|node| node.id == id).unwrap()
    }

    pub fn node_mut(&mut self, id: NodeId) -> &mut Node {
        self.nodes.iter_mut().find(|node| node.id == id).unwrap()
    }

    fn clock(&self, id: NodeId) -> u64 {
        let drift = self.node(id).clock_drift;
        (self.now as i64 + self.now as i64 / 1000 * drift) as u64
    }

    fn at(&mut self, time: u64, node: NodeId, event: Event) {
        let start = self.node(node).start;
        self.events += 1;
        self.queue.insert((time.max(self.now), self.events), (node, start, event));
    }

    // ---- Faults and restarts.

    pub fn start(&mut self, id: NodeId) {
        if self.node(id).process.is_some() {
            return;
        }
        let seed = self.random.next();
        let clock = self.clock(id);
        let node = self.node_mut(id);
        node.start += 1;
        // Recovery writes to disk what the log buffer still has.
        node.disk.synced = node.disk.last();
        node.process = Some(Process::start(id, &node.disk, seed, clock));
        self.at(self.now, id, Event::Tick);
        self.pump(id);
    }

    /// Kills the process. Its peers receive a connection reset, unless the link is cut.
    pub fn kill(&mut self, id: NodeId) {
        let node = self.node_mut(id);
        if node.process.take().is_none() {
            return;
        }
        node.frozen_until = 0;
        self.reset_links(id);
    }

    fn reset_links(&mut self, id: NodeId) {
        let peers: Vec<_> = self.nodes.iter().map(|node| node.id).collect();
        for peer in peers {
            if peer != id && !self.is_cut(id, peer) {
                // The reset arrives after the messages of the connection.
                let delay = self.random.range(20 * US, 200 * US);
                let last = self.last_arrival.get(&(id, peer)).copied();
                let arrives = last.unwrap_or(0).max(self.now + delay);
                self.at(arrives, peer, Event::LinkLost { peer: id });
            }
        }
    }

    /// Cuts the machine's power. Any part of the unsynced data is lost, and no peer receives a
    /// reset.
    pub fn cut_power(&mut self, id: NodeId) {
        let mut random = self.random.clone();
        let node = self.node_mut(id);
        node.process = None;
        node.frozen_until = 0;
        let disk = &mut node.disk;
        let kept = random.range(disk.synced, disk.last() + 1);
        disk.log.truncate(kept as usize);
        disk.has_data_loss |= disk.has_unsynced_acks;
        self.random = random;
    }

    /// Cuts the power during a write, so that recovery truncates the log. It also truncates `damaged` batches that were
    /// synced.
    pub fn tear_tail(&mut self, id: NodeId, damaged: u64) {
        self.cut_power(id);
        let disk = &mut self.node_mut(id).disk;
        disk.has_truncated_tail = true;
        if damaged > 0 {
            disk.synced = disk.synced.saturating_sub(damaged);
            disk.log.truncate(disk.synced as usize);
            disk.is_damaged = true;
        }
    }

    /// Stops the process for `ns`, as SIGSTOP and SIGCONT do.
    pub fn freeze(&mut self, id: NodeId, ns: u64) {
        self.node_mut(id).frozen_until = self.now + ns;
    }

    pub fn cut_link(&mut self, from: NodeId, to: NodeId) {
        self.cut.push((from, to));
    }

    pub fn isolate(&mut self, id: NodeId) {
        for other in 1..=self.nodes.len() as u64 {
            if NodeId(other) != id {
                self.cut.push((id, NodeId(other)));
                self.cut.push((NodeId(other), id));
            }
        }
    }

    pub fn heal(&mut self) {
        self.cut.clear();
    }

    fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.cut.contains(&(from, to))
    }

    // ---- Time.

    pub fn run_for(&mut self, ns: u64) {
        let end = self.now + ns;
        while self.now < end {
            if !self.step(end) {
                break;
            }
        }
        self.now = end;
    }

    /// Runs until `done` returns true. Fails after `ns`.
    pub fn run_until(&mut self, ns: u64, what: &str, mut done: impl FnMut(&mut Self) -> bool) -> u64 {
        let begun = self.now;
        let end = self.now + ns;
        while !done(self) {
            assert!(self.step(end), "INVARIANT liveness: after {} ms still not: {what}\n{}", ns / MS, self.describe());
        }
        self.now - begun
    }

    /// Handles the next event, unless it comes after `end`.
    fn step(&mut self, end: u64) -> bool {
        let Some(entry) = self.queue.first_entry() else {
            return false;
        };
        let (time, _) = *entry.key();
        if time > end {
            return false;
        }
        let (id, start, event) = entry.remove();
        self.now = time;
        if self.node(id).start != start {
            return true;
        }
        let frozen_until = self.node(id).frozen_until;
        if time < frozen_until {
            self.at(frozen_until, id, event);
            return true;
        }
        self.trace = chain(self.trace, time, id.0);
        self.dispatch(id, event);
        self.pump(id);
        true
    }

    fn dispatch(&mut self, id: NodeId, event: Event) {
        let clock = self.clock(id);
        let node = self.nodes.iter_mut().find(|node| node.id == id).unwrap();
        let Some(process) = &mut node.process else {
            return;
        };
        match event {
            Event::Tick => {
                process.raft.tick(clock);
                self.at(self.now + MS, id, Event::Tick);
            }
            Event::Message { from, bytes, batches } => self.receive(id, from, &bytes, &batches),
            Event::LinkLost { peer } => process.raft.handle_link_lost(peer),
            Event::Written { up_to } => {
                process.is_writing = false;
                node.disk.synced = node.disk.synced.max(up_to);
                process.raft.handle_stored(up_to * 64);
            }
            Event::HardStateWritten(state) => {
                node.disk.hard_state = state;
                if self.mutant != Mutant::VoteSentBeforeStored {
                    process.raft.handle_hard_state_stored(state);
                }
            }
            Event::UnsyncedAcksWritten { has_unsynced_acks } => {
                node.disk.has_unsynced_acks = has_unsynced_acks;
                process.is_writing_unsynced_acks = false;
            }
            Event::Truncated { after } => {
                if process.is_writing {
                    self.at(self.now + 50 * US, id, Event::Truncated { after });
                    return;
                }
                node.disk.log.truncate(after as usize);
                node.disk.synced = node.disk.synced.min(after);
                process.is_truncating = false;
                process.raft.handle_truncated();
            }
            Event::SequencerStopped => self.stop_sequencer(id),
            Event::Input { term } => self.take_input(id, term),
        }
    }

    fn receive(&mut self, id: NodeId, from: NodeId, bytes: &[u8; 64], batches: &[Batch]) {
        let clock = self.clock(id);
        let node = self.nodes.iter_mut().find(|node| node.id == id).unwrap();
        let process = node.process.as_mut().unwrap();
        let message = Message::decode(bytes).expect("a valid message");
        match process.raft.handle_message(from, &message, clock) {
            Ok(None) => {}
            Ok(Some(taken)) => {
                for batch in batches {
                    if batch.index < taken.first.0 || batch.index > taken.last.0 {
                        continue;
                    }
                    assert_eq!(batch.index, node.disk.last() + 1);
                    assert_eq!(chain(node.disk.last_chain(), batch.term, batch.value), batch.chain);
                    node.disk.log.push(*batch);
                    match batch.membership {
                        Some(next) => process.raft.handle_appended_membership(batch.entry(), next),
                        None => process.raft.handle_appended(batch.entry()),
                    }
                }
            }
            Err(refused) => self.refusals.push((id, refused)),
        }
    }

    // ---- One duty cycle of a node.

    fn pump(&mut self, id: NodeId) {
        if self.node(id).process.is_none() {
            return;
        }
        self.run_sequencer(id);
        self.write(id);
        self.send(id);
        self.commit(id);
    }

    fn process(&mut self, id: NodeId) -> &mut Process {
        self.node_mut(id).process.as_mut().unwrap()
    }

    fn run_sequencer(&mut self, id: NodeId) {
        let process = self.process(id);
        match process.raft.poll_leadership() {
            Some(term) => {
                let ran = std::mem::replace(&mut process.sequencer_runs, true);
                if process.begun != term.0 {
                    assert!(!ran, "INVARIANT sequencer-stops: it still runs when a new term begins");
                    process.begun = term.0;
                    self.invariants.begin_leading(&self.nodes, id, term.0);
                    self.append(id, term.0, None);
                    self.at(self.now + self.batch_every, id, Event::Input { term: term.0 });
                }
                let published = LogIndex(self.committed(id));
                while let Some(next) = self.process(id).raft.poll_membership(published) {
                    self.append(id, term.0, Some(next));
                }
            }
            None if process.sequencer_runs && !process.sequencer_stops => {
                process.sequencer_stops = true;
                // The sequencer is another thread. It may finish a batch before it detects that the
                // term has ended.
                let delay = self.random.range(0, self.sequencer_stops_within);
                self.at(self.now + delay, id, Event::SequencerStopped);
            }
            None => {}
        }
    }

    pub fn append(&mut self, id: NodeId, term: u64, membership: Option<Membership>) -> u64 {
        let value = self.next_value;
        self.next_value += 1;
        let node = self.nodes.iter_mut().find(|node| node.id == id).unwrap();
        let process = node.process.as_mut().unwrap();
        let batch = Batch {
            index: node.disk.last() + 1,
            term,
            value,
            chain: chain(node.disk.last_chain(), term, value),
            commit: process.committed,
            membership,
        };
        node.disk.log.push(batch);
        match membership {
            Some(next) => process.raft.handle_appended_membership(batch.entry(), next),
            None => process.raft.handle_appended(batch.entry()),
        }
        value
    }

    fn stop_sequencer(&mut self, id: NodeId) {
        let finishes_one = self.random.chance(30);
        let process = self.process(id);
        let begun = process.begun;
        process.sequencer_stops = false;
        if process.raft.poll_leadership().is_some() {
            return;
        }
        process.sequencer_runs = false;
        if finishes_one {
            self.append(id, begun, None);
        }
        self.process(id).raft.handle_sequencer_stopped();
    }

    fn take_input(&mut self, id: NodeId, term: u64) {
        let process = self.process(id);
        if process.raft.term().0 != term || !process.raft.is_leader() {
            return;
        }
        if process.raft.poll_leadership().is_some() {
            self.append(id, term, None);
        }
        self.at(self.now + self.batch_every, id, Event::Input { term });
    }

    fn write_time(&mut self, id: NodeId) -> u64 {
        let now = self.now;
        let node = self.node(id);
        let write_ns = node.write_ns;
        let hangs_until = node.disk_hangs_until;
        let takes = self.random.range(write_ns / 2, write_ns * 2);
        now.max(hangs_until) + takes
    }

    fn write(&mut self, id: NodeId) {
        let mutant = self.mutant;
        if let Some(state) = self.process(id).raft.poll_hard_state() {
            let done = self.write_time(id);
            self.at(done, id, Event::HardStateWritten(state));
            if mutant == Mutant::VoteSentBeforeStored {
                self.process(id).raft.handle_hard_state_stored(state);
            }
        }
        let known = self.node(id).disk.has_unsynced_acks || mutant == Mutant::EarlyAckFromMemory;
        if !self.process(id).is_writing_unsynced_acks {
            self.process(id).raft.set_acks_from_memory(known);
        }
        let has_unsynced_acks = self.process(id).raft.has_unsynced_acks();
        if has_unsynced_acks != self.node(id).disk.has_unsynced_acks && !self.process(id).is_writing_unsynced_acks {
            self.process(id).is_writing_unsynced_acks = true;
            let done = self.write_time(id);
            self.at(done, id, Event::UnsyncedAcksWritten { has_unsynced_acks });
        }
        if let Some(after) = self.process(id).raft.poll_truncation() {
            self.process(id).is_truncating = true;
            let done = self.write_time(id);
            self.at(done, id, Event::Truncated { after: after.0 });
        }
        let node = self.node(id);
        let last = node.disk.last();
        let synced = node.disk.synced;
        let process = self.process(id);
        if last > synced && !process.is_writing && !process.is_truncating {
            process.is_writing = true;
            if mutant == Mutant::DurableFromMemory {
                process.raft.handle_stored(last * 64);
            }
            let done = self.write_time(id);
            self.at(done, id, Event::Written { up_to: last });
        }
    }

    fn send(&mut self, id: NodeId) {
        while let Some(outgoing) = self.process(id).raft.poll_message() {
            let to = outgoing.to;
            let message = outgoing.message;
            let batches = match message.body {
                Body::Append(append) => {
                    let log = &self.node(id).disk.log;
                    log[append.previous.0 as usize..append.last.0 as usize].to_vec()
                }
                _ => Vec::new(),
            };
            let network = self.network;
            let is_known = self.nodes.iter().any(|node| node.id == to);
            if !is_known || self.is_cut(id, to) || self.random.chance(network.loss_percent) {
                continue;
            }
            let delay = self.random.range(network.delay_least, network.delay_most);
            let mut arrives = self.now + delay;
            if !network.reorders {
                let last = self.last_arrival.entry((id, to)).or_default();
                arrives = arrives.max(*last);
                *last = arrives;
            }
            if self.shows_messages {
                println!("{} us: {id} to {to}: {message:?}", self.now / US);
            }
            let bytes = message.encode();
            let event = Event::Message { from: id, bytes, batches };
            if network.reorders && self.random.chance(5) {
                let again = self.random.range(network.delay_least, 10 * network.delay_most);
                self.at(self.now + again, to, event.clone());
            }
            self.at(arrives, to, event);
        }
    }

    fn commit(&mut self, id: NodeId) {
        let mutant = self.mutant;
        let node = self.nodes.iter_mut().find(|node| node.id == id).unwrap();
        let process = node.process.as_mut().unwrap();
        let mut committed = process.raft.poll_commit().index.0;
        assert!(committed >= process.committed || mutant != Mutant::None, "the commit index decreased");
        committed = committed.max(mutant_commit(mutant, process));
        node.disk.has_data_loss &= process.raft.is_recovering();
        node.disk.has_truncated_tail &= process.raft.is_recovering();
        node.disk.is_damaged &= process.raft.is_recovering();
        if committed > process.committed {
            let from = std::mem::replace(&mut process.committed, committed);
            // A membership takes effect only after the commit that it is part of.
            let now = *process.raft.membership();
            let membership = std::mem::replace(&mut process.membership, now);
            self.invariants.commit(&self.nodes, id, from + 1..=committed, membership);
        }
    }

    // ---- Queries for tests.

    /// The node that leads in the latest term, if it may append.
    pub fn leader(&self) -> Option<NodeId> {
        let leads = |node: &&Node| {
            let process = node.process.as_ref();
            node.frozen_until <= self.now && process.is_some_and(|p| p.raft.leadership().is_some())
        };
        let leaders = self.nodes.iter().filter(leads);
        leaders.max_by_key(|node| node.process.as_ref().unwrap().raft.term()).map(|node| node.id)
    }

    pub fn raft(&self, id: NodeId) -> &lockstep_raft::RaftNode {
        &self.node(id).process.as_ref().expect("a running node").raft
    }

    pub fn committed(&self, id: NodeId) -> u64 {
        self.node(id).process.as_ref().map_or(0, |p| p.committed)
    }

    /// Runs until a leader has committed a new batch. Returns the leader and the time that this took.
    pub fn run_until_serving(&mut self, ns: u64) -> (NodeId, u64) {
        let known = self.invariants.committed();
        let took = self.run_until(ns, "a new batch is committed by a leader", |world| {
            let leader = world.leader();
            leader.is_some_and(|id| world.committed(id) > known)
        });
        (self.leader().unwrap(), took)
    }

    pub fn change(&mut self, change: MembershipChange) -> Result<(), lockstep_raft::ChangeRefused> {
        let leader = self.leader().expect("a leader");
        let term = self.raft(leader).term().0;
        let next = self.raft(leader).propose_change(change)?;
        self.append(leader, term, Some(next));
        self.pump(leader);
        Ok(())
    }

    /// Calls the Raft core of a running node, and then runs one duty cycle.
    pub fn with_raft<T>(&mut self, id: NodeId, call: impl FnOnce(&mut lockstep_raft::RaftNode) -> T) -> T {
        let result = call(&mut self.process(id).raft);
        self.pump(id);
        result
    }

    pub fn describe(&self) -> String {
        let lines = self.nodes.iter().map(|node| {
            let raft = node.process.as_ref().map(|p| &p.raft);
            format!("node {}: log {} synced {} {raft:?}", node.id, node.disk.last(), node.disk.synced)
        });
        lines.collect::<Vec<_>>().join("\n")
    }
}

/// The commit index of a mutant leader.
fn mutant_commit(mutant: Mutant, process: &Process) -> u64 {
    if !process.raft.is_leader() || !matches!(mutant, Mutant::CommitWithoutQuorum | Mutant::CommitOfOlderTerm) {
        return 0;
    }
    let status = process.raft.status();
    let mut stored: Vec<_> = status.peers.iter().map(|peer| peer.stored.0).collect();
    stored.push(status.stored.0);
    stored.sort_unstable();
    match mutant {
        Mutant::CommitWithoutQuorum => stored[stored.len().saturating_sub(2)],
        _ => stored[(stored.len() - 1) / 2],
    }
}
