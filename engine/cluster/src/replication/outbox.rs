//! The messages to one peer. A Raft message is dropped if the send buffer is full, as a network may
//! do. Appends are queued, in order: they wait for buffer space, or for batches that must be read from disk.
//!
//! **Invariant:** `TimeoutNow` never overtakes an append. Every other message may.

use super::catch_up::{BatchRange, ReadBatches, ReadChunk};
use super::log::ReplicatedLog;
use super::pace::Pace;
use super::wire::Wire;
use crate::protocol::control::{AdminFragment, ChunkHeader, ControlMessage};
use crate::protocol::frame::{Content, HEAD_LENGTH, HEADER_LENGTH};
use lockstep_journal::repair::FileName;
use lockstep_journal::state_sync::ChunkPosition;
use lockstep_raft::message::{Append, Body};
use lockstep_raft::{LogIndex, Message, Term};
use std::collections::VecDeque;

/// The maximum size of the batches in one frame. A single longer batch has a frame of its own.
const FRAME_BATCHES_BYTES: usize = BUDGET_BYTES;
/// After this many bytes of batches to one peer within [`BUDGET_PERIOD_NS`], further batches wait
/// for the rest of the period.
const BUDGET_BYTES: usize = 64 << 10;
pub const BUDGET_PERIOD_NS: u64 = 100_000;
/// Space in the send buffer that is reserved for short messages, so that a heartbeat does not wait
/// for batches.
const SHORT_MESSAGES_BYTES: usize = 16 << 10;
/// Space for the longest frame, and for short messages.
pub const SEND_BUFFER_BYTES: u32 = (2 << 20) + SHORT_MESSAGES_BYTES as u32;
/// The maximum number of queued appends.
const WAITING_MAX: usize = 1024;
/// The delay before batches that were not on disk are requested again.
const READ_RETRY_NS: u64 = 5_000_000;

/// The maximum number of outstanding chunk requests of a new node.
pub const CHUNKS_IN_FLIGHT_MAX: usize = 64;

/// Limits the rate of batches to one peer. Otherwise a peer that catches up would occupy the thread
/// for milliseconds, and clients would wait.
#[derive(Clone, Copy, Debug, Default)]
struct SendBudget {
    begun_ns: u64,
    bytes: usize,
}

impl SendBudget {
    fn refresh(&mut self, now_ns: u64) {
        if now_ns.saturating_sub(self.begun_ns) >= BUDGET_PERIOD_NS {
            self.begun_ns = now_ns;
            self.bytes = 0;
        }
    }

    fn is_spent(&self) -> bool {
        self.bytes >= BUDGET_BYTES
    }
}

#[derive(Debug, Default)]
pub struct Outbox {
    sent_ns: u64,
    now_ns: u64,
    waiting: VecDeque<(Term, Append)>,
    /// A `TimeoutNow` that follows the waiting appends. The last of them may commit the successor's membership.
    timeout_now: Option<Message>,
    budget: SendBudget,
    /// Set while the peer has no vote.
    pub pace: Option<Pace>,
    /// Batches that were read from disk.
    from_disk: ReadBatches,
    /// When to repeat a read that found no batches.
    retry_ns: u64,
    /// The chunks that the peer has requested, in order.
    wanted: VecDeque<ChunkPosition>,
    /// The chunk that is being read.
    requested: Option<ChunkPosition>,
    /// A chunk that was read, and waits for buffer space.
    chunk: Option<ReadChunk>,
}

/// The result of sending the first waiting message.
enum Sent {
    Whole,
    /// All batches up to this one were sent.
    UpTo(LogIndex),
    BufferFull,
    /// The next batch is not in memory.
    NotInMemory,
}

impl Outbox {
    /// Starts again for a new connection.
    pub fn begin(&mut self, now_ns: u64) {
        self.sent_ns = now_ns;
        self.now_ns = now_ns;
        self.waiting.clear();
        self.timeout_now = None;
        self.pace = None;
        self.from_disk = ReadBatches::default();
        self.retry_ns = 0;
        self.wanted.clear();
        self.requested = None;
        self.chunk = None;
    }

    pub fn send(&mut self, message: &Message, wire: &mut Wire<'_>) {
        match message.body {
            // This includes empty appends, which probe for the preceding batch.
            Body::Append(append) => {
                assert!(append.previous <= append.last, "an append ends before it begins");
                assert!(append.batch_term <= message.term, "an append has batches of a later term");
                self.queue(message.term, append);
            }
            Body::TimeoutNow => self.timeout_now = Some(*message),
            _ => self.send_now(message, wire),
        }
    }

    fn queue(&mut self, term: Term, append: Append) {
        // Raft has gone back, as after a restart of the peer. It will repeat all that waits.
        if self.waiting.back().is_some_and(|(_, last)| append.previous < last.last) {
            self.waiting.clear();
        }
        // Each heartbeat causes a probe. On a congested link they would fill the queue, and displace batches.
        if let Some((last_term, last)) = self.waiting.back_mut()
            && append.batches() == 0
            && (*last_term, last.last) == (term, append.previous)
        {
            last.commit = append.commit;
        } else if self.waiting.len() < WAITING_MAX {
            self.waiting.push_back((term, append));
        }
    }

    fn send_now(&mut self, message: &Message, wire: &mut Wire<'_>) {
        if wire.capacity() >= HEAD_LENGTH {
            self.sent_ns = self.now_ns;
            wire.begin_frame(&Content::Message(*message), 0);
        }
    }

    pub fn has_waiting_appends(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether batches or chunks wait to be sent.
    pub fn has_backlog(&self) -> bool {
        self.has_waiting_appends() || self.chunk.is_some() || !self.wanted.is_empty()
    }

    /// How many bytes of batches or chunks the pace allows now. One batch or chunk may exceed it, unless it is 0.
    fn credit_bytes(&self) -> usize {
        self.pace.as_ref().map_or(usize::MAX, Pace::credit_bytes)
    }

    fn spend(&mut self, bytes: usize) {
        if let Some(pace) = &mut self.pace {
            pace.spend(bytes);
        }
    }

    /// Sends a control message at once. Returns false if it is dropped, because the send buffer is full; a later one
    /// supersedes it.
    pub fn send_control(&mut self, control: &ControlMessage, wire: &mut Wire<'_>) -> bool {
        let fits = self.write_control(control, wire);
        wire.flush();
        fits
    }

    /// Like [`Self::send_control`], but the message may be held back until the caller flushes `wire`.
    pub fn write_control(&mut self, control: &ControlMessage, wire: &mut Wire<'_>) -> bool {
        let payload = control.payload();
        let fits = wire.capacity() >= HEAD_LENGTH + payload.len();
        if fits {
            self.sent_ns = self.now_ns;
            wire.begin_frame(&Content::Control(*control), payload.len());
            wire.write(payload);
        }
        fits
    }

    /// Sends a fragment of an admin message. Returns false if there is no buffer space.
    pub fn send_admin(&mut self, header: AdminFragment, bytes: &[u8], wire: &mut Wire<'_>) -> bool {
        let fits = HEAD_LENGTH + bytes.len() + SHORT_MESSAGES_BYTES <= wire.capacity();
        if fits {
            let content = Content::Control(ControlMessage::Admin(header));
            wire.begin_frame(&content, bytes.len());
            wire.write(bytes);
            wire.flush();
        }
        fits
    }

    /// Queues a peer's request for a chunk. A correct node never exceeds the limit.
    pub fn handle_chunk_request(&mut self, wanted: ChunkPosition) {
        if self.wanted.len() < CHUNKS_IN_FLIGHT_MAX {
            self.wanted.push_back(wanted);
        }
    }

    /// Handles a chunk from the catch-up reader. One that was requested on an earlier connection is
    /// dropped.
    pub fn handle_chunk(&mut self, read: ReadChunk) {
        if self.requested.take_if(|requested| *requested == read.requested).is_some() {
            self.chunk = Some(read);
        }
    }

    /// Returns the next requested chunk, unless an earlier one is still being read or sent, or `read` does not accept
    /// it.
    pub fn begin_chunk(&mut self, read: impl FnOnce(ChunkPosition) -> bool) -> Option<ChunkPosition> {
        let is_free = self.requested.is_none() && self.chunk.is_none();
        self.wanted.front().filter(|next| is_free && read(**next))?;
        self.requested = self.wanted.pop_front();
        self.requested
    }

    /// Sends the chunk that was read, if there is space. Returns the number of frames.
    pub fn send_chunk(&mut self, leads: bool, wire: &mut Wire<'_>) -> usize {
        // A repair has one chunk in flight, so it fills no queue. It would only take the credit of the appends.
        let is_paced = self.chunk.as_ref().is_some_and(|read| FileName::of(read.requested).is_none());
        let capacity = if is_paced && self.credit_bytes() == 0 { 0 } else { wire.capacity() };
        let fits = |read: &mut ReadChunk| HEAD_LENGTH + read.chunk.bytes.len() + SHORT_MESSAGES_BYTES <= capacity;
        let read = self.chunk.take_if(fits);
        let Some(ReadChunk { chunk, checksum, .. }) = read else {
            return 0;
        };
        let sent_part = ControlMessage::Chunk(ChunkHeader { at: chunk.at, list_length: chunk.length, checksum, leads });
        self.sent_ns = self.now_ns;
        wire.begin_frame(&Content::Control(sent_part), chunk.bytes.len());
        wire.write(&chunk.bytes);
        if is_paced {
            self.spend(chunk.bytes.len());
        }
        1
    }

    /// Handles batches from the catch-up reader.
    pub fn handle_batches_read(&mut self, found: ReadBatches) {
        if found.ends.is_empty() {
            self.retry_ns = self.now_ns + READ_RETRY_NS;
        }
        if found.oldest.is_some() {
            // Retention has removed the batches.
            self.waiting.clear();
        }
        self.from_disk = found;
    }

    /// Sends what waits, and requests what must be read from disk for it. `peer` identifies this outbox in those
    /// requests. Returns the number of messages sent.
    pub fn send_waiting(&mut self, peer: usize, log: &mut ReplicatedLog, wire: &mut Wire<'_>) -> usize {
        let mut work = self.send_chunk(log.raft.is_leader(), wire);
        self.begin_chunk(|at| log.read_chunk(peer, at));
        let (appends, unread) = self.send_appends(log, wire);
        work += appends;
        if let Some(append) = unread.filter(|_| self.now_ns >= self.retry_ns) {
            // One append of small batches is too little for a read. Committed batches never change, so they can be read
            // ahead.
            let last = log.raft.acknowledged().map_or(append.last, |(_, committed)| committed.max(append.last));
            log.read_batches(BatchRange { peer, first: append.previous.0 + 1, last: last.0 });
        }
        if self.waiting.is_empty()
            && let Some(message) = self.timeout_now.take()
        {
            self.send_now(&message, wire);
            work += 1;
        }
        work
    }

    /// Sends the waiting appends as far as space, budget and pace allow. Returns the number of messages sent, and the
    /// next append if its first batch is not in memory.
    pub fn send_appends(&mut self, log: &ReplicatedLog, wire: &mut Wire<'_>) -> (usize, Option<Append>) {
        let mut work = 0;
        self.budget.refresh(self.now_ns);
        while !self.awaits_budget()
            && let Some((term, append)) = self.waiting.front().copied()
        {
            if term != log.raft.term() {
                // This node no longer leads that term.
                self.waiting.pop_front();
                continue;
            }
            assert!(append.last <= log.raft.last_index(), "a leader has lost batches within its term");
            match self.send_append(term, append, log, wire) {
                Sent::Whole => drop(self.waiting.pop_front()),
                Sent::UpTo(index) => {
                    assert!(append.previous < index && index < append.last, "a partial append makes no progress");
                    let (_, rest) = append.split_after(index);
                    self.waiting[0].1 = rest;
                }
                Sent::BufferFull => break,
                Sent::NotInMemory => return (work, Some(append)),
            }
            work += 1;
        }
        (work, None)
    }

    /// Whether something waits because the budget of this period or the credit of the pace is spent.
    pub fn awaits_budget(&self) -> bool {
        self.budget.is_spent() && !self.waiting.is_empty() || self.credit_bytes() == 0 && self.has_backlog()
    }

    fn send_append(&mut self, term: Term, append: Append, log: &ReplicatedLog, wire: &mut Wire<'_>) -> Sent {
        let capacity = wire.capacity();
        let capacity = capacity.saturating_sub(SHORT_MESSAGES_BYTES + HEAD_LENGTH);
        let batch = |index| log.window.get(index).or_else(|| self.from_disk.get(index));
        let mut last = append.previous.0;
        let mut length = 0;
        while last < append.last.0 {
            let Some(next) = batch(last + 1) else { break };
            let capacity = match length {
                0 => capacity,
                _ => capacity.min(FRAME_BATCHES_BYTES).min(self.credit_bytes()),
            };
            if length + next.len() > capacity {
                break;
            }
            (last, length) = (last + 1, length + next.len());
        }
        if last == append.previous.0 && append.batches() > 0 {
            return match batch(last + 1) {
                Some(_) => Sent::BufferFull,
                None => Sent::NotInMemory,
            };
        }
        if capacity == 0 {
            return Sent::BufferFull;
        }
        let is_whole = last == append.last.0;
        let sent_part = if is_whole { append } else { append.split_after(LogIndex(last)).0 };
        let message = Message { term, body: Body::Append(sent_part) };
        wire.begin_frame(&Content::Message(message), length);
        for index in append.previous.0 + 1..=last {
            wire.write(batch(index).expect("the batch was measured above"));
        }
        self.sent_ns = self.now_ns;
        self.budget.bytes += length;
        self.spend(length);
        if is_whole { Sent::Whole } else { Sent::UpTo(LogIndex(last)) }
    }

    /// Sends a keepalive if nothing was sent for `after_ns`.
    pub fn send_keepalive(&mut self, now_ns: u64, after_ns: u64, wire: &mut Wire<'_>) {
        self.now_ns = now_ns;
        if now_ns.saturating_sub(self.sent_ns) >= after_ns && wire.capacity() >= HEADER_LENGTH {
            self.sent_ns = now_ns;
            wire.begin_frame(&Content::Keepalive, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: while a standby caught up, the leader sent it everything at once, and the
    /// clients' p99 latency tripled.
    #[test]
    fn a_lagging_peer_gets_batches_within_its_budget() {
        let mut budget = SendBudget::default();
        let mut sent = 0;
        for now_ns in (0..1_000_000).step_by(1_000) {
            budget.refresh(now_ns);
            while !budget.is_spent() {
                budget.bytes += FRAME_BATCHES_BYTES;
                sent += FRAME_BATCHES_BYTES;
            }
        }
        assert_eq!(sent, 10 * BUDGET_BYTES);
    }
}
