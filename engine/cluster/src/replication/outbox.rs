//! What is sent to one member. A message of consensus is dropped if there is no room for it, as a network may do. Only
//! messages that name batches wait, in order: for room, or for batches that must be read from disk.

use super::catch_up::{BatchRange, ReadBatches, ReadPiece};
use super::log::ReplicatedLog;
use crate::protocol::control::{ControlMessage, SentPiece};
use crate::protocol::frame::{self, HEAD_LENGTH, HEADER_LENGTH};
use lockstep_journal::state_sync::ChunkPosition;
use lockstep_net::{ConnectionId, Connections};
use lockstep_raft::message::{Append, Body};
use lockstep_raft::{LogIndex, Message, Term};
use std::collections::VecDeque;

/// The most bytes of batches in one frame. A single longer batch has a frame of its own.
const FRAME_BATCHES_BYTES: usize = BUDGET_BYTES;
/// When so many bytes of batches have left for one member within [`BUDGET_PERIOD_NS`], the next ones wait for the rest of that time.
const BUDGET_BYTES: usize = 64 << 10;
pub const BUDGET_PERIOD_NS: u64 = 100_000;
/// Room in the send buffer that is kept for short messages, so that a heartbeat does not wait for batches.
const SHORT_MESSAGES_BYTES: usize = 16 << 10;
/// Room for the longest frame, and for short messages.
pub const SEND_BUFFER_BYTES: u32 = (2 << 20) + SHORT_MESSAGES_BYTES as u32;
/// The most messages with batches that wait for room.
const WAITING_MAX: usize = 1024;
/// Time until the disk is asked again for batches that it did not have.
const READ_RETRY_NS: u64 = 5_000_000;

/// The most pieces of files that a new member can ask for before the first of them is sent.
pub const PIECES_AHEAD_MAX: usize = 64;

/// How much has left for one member in a short time. Otherwise a member that catches up takes the thread for milliseconds, and
/// clients wait.
#[derive(Clone, Copy, Debug, Default)]
struct SendBudget {
    begun_ns: u64,
    bytes: usize,
}

impl SendBudget {
    fn refresh(&mut self, now_ns: u64) {
        if now_ns.saturating_sub(self.begun_ns) >= BUDGET_PERIOD_NS {
            (self.begun_ns, self.bytes) = (now_ns, 0);
        }
    }

    fn is_spent(&self) -> bool {
        self.bytes >= BUDGET_BYTES
    }
}

#[derive(Debug, Default)]
pub struct Outbox {
    frames: u64,
    sent_ns: u64,
    now_ns: u64,
    waiting: VecDeque<(Term, Append)>,
    budget: SendBudget,
    /// Batches that were read from disk.
    from_disk: ReadBatches,
    /// When to ask the disk again, if it did not have the batches.
    retry_ns: u64,
    /// Parts of this node's files that the member has asked for, in this order.
    wanted: VecDeque<ChunkPosition>,
    /// The one that the disk was asked for.
    asked: Option<ChunkPosition>,
    /// What the disk has answered. It is sent when there is room.
    piece: Option<ReadPiece>,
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
        (self.frames, self.sent_ns, self.now_ns) = (0, now_ns, now_ns);
        self.waiting.clear();
        (self.from_disk, self.retry_ns) = (ReadBatches::default(), 0);
        self.wanted.clear();
        (self.asked, self.piece) = (None, None);
    }

    pub fn send(&mut self, message: &Message, to: ConnectionId, connections: &mut Connections) {
        match message.body {
            // This includes messages without batches, which ask for the batch before them.
            Body::Append(append) => {
                if self.waiting.len() < WAITING_MAX {
                    self.waiting.push_back((message.term, append));
                }
            }
            _ => {
                if connections.send_capacity(to) >= HEAD_LENGTH {
                    self.frames += 1;
                    self.sent_ns = self.now_ns;
                    connections.send(to, &frame::encode(self.frames, message, 0));
                }
            }
        }
    }

    /// A notice that finds no room is dropped. The next one says more.
    pub fn send_control(
        &mut self,
        control: &ControlMessage,
        to: ConnectionId,
        connections: &mut Connections,
    ) {
        if connections.send_capacity(to) >= HEAD_LENGTH {
            self.frames += 1;
            self.sent_ns = self.now_ns;
            connections.send(to, &frame::encode_control(self.frames, control, 0));
        }
    }

    /// The member, which is new, asks for a part of this node's files. No node asks for more than it may.
    pub fn handle_piece_request(&mut self, wanted: ChunkPosition) {
        if self.wanted.len() < PIECES_AHEAD_MAX {
            self.wanted.push_back(wanted);
        }
    }

    /// The disk has answered. An answer to a question of an earlier connection is dropped.
    pub fn handle_piece(&mut self, read: ReadPiece) {
        if self.asked.take_if(|asked| *asked == read.asked).is_some() {
            self.piece = Some(read);
        }
    }

    /// Sends what a new member has asked for. Returns the number of frames.
    fn send_piece(
        &mut self,
        peer: usize,
        to: ConnectionId,
        log: &mut ReplicatedLog,
        connections: &mut Connections,
    ) -> usize {
        let room = connections.send_capacity(to);
        let fits = |read: &mut ReadPiece| {
            HEAD_LENGTH + read.piece.bytes.len() + SHORT_MESSAGES_BYTES <= room
        };
        let read = self.piece.take_if(fits);
        if self.asked.is_none()
            && self.piece.is_none()
            && let Some(next) = self.wanted.front()
            && log.read_piece(peer, *next)
        {
            self.asked = self.wanted.pop_front();
        }
        let Some(ReadPiece {
            piece, checksum, ..
        }) = read
        else {
            return 0;
        };
        let sent_part = ControlMessage::Piece(SentPiece {
            at: piece.at,
            list_length: piece.length,
            checksum,
            leads: log.raft.is_leader(),
        });
        self.frames += 1;
        self.sent_ns = self.now_ns;
        let head = frame::encode_control(self.frames, &sent_part, piece.bytes.len());
        connections.send(to, &head);
        connections.send(to, &piece.bytes);
        1
    }

    /// The disk has answered.
    pub fn handle_batches_read(&mut self, found: ReadBatches) {
        if found.ends.is_empty() {
            self.retry_ns = self.now_ns + READ_RETRY_NS;
        }
        if found.oldest.is_some() {
            // Nobody has them any more.
            self.waiting.clear();
        }
        self.from_disk = found;
    }

    /// `peer` is needed to ask for batches from the disk. Returns the number of messages sent.
    pub fn send_waiting(
        &mut self,
        peer: usize,
        to: ConnectionId,
        log: &mut ReplicatedLog,
        connections: &mut Connections,
    ) -> usize {
        let mut work = self.send_piece(peer, to, log, connections);
        self.budget.refresh(self.now_ns);
        while !self.awaits_budget()
            && let Some((term, append)) = self.waiting.front().copied()
        {
            if term != log.raft.term() {
                // This node no longer leads that term.
                self.waiting.pop_front();
                continue;
            }
            match self.send_append(term, append, to, log, connections) {
                Sent::Whole => drop(self.waiting.pop_front()),
                Sent::UpTo(index) => {
                    let (_, rest) = append.split_after(index);
                    self.waiting[0].1 = rest;
                }
                Sent::BufferFull => break,
                Sent::NotInMemory if self.now_ns < self.retry_ns => break,
                Sent::NotInMemory => {
                    log.read_batches(BatchRange {
                        peer,
                        first: append.previous.0 + 1,
                        last: append.last.0,
                    });
                    break;
                }
            }
            work += 1;
        }
        work
    }

    /// Whether messages wait only because enough has left in this turn.
    pub fn awaits_budget(&self) -> bool {
        self.budget.is_spent() && !self.waiting.is_empty()
    }

    fn send_append(
        &mut self,
        term: Term,
        append: Append,
        to: ConnectionId,
        log: &ReplicatedLog,
        connections: &mut Connections,
    ) -> Sent {
        let room = connections.send_capacity(to);
        let room = room.saturating_sub(SHORT_MESSAGES_BYTES + HEAD_LENGTH);
        let batch = |index| log.window.get(index).or_else(|| self.from_disk.get(index));
        let (mut last, mut length) = (append.previous.0, 0);
        while last < append.last.0 {
            let Some(next) = batch(last + 1) else { break };
            let room = match length {
                0 => room,
                _ => room.min(FRAME_BATCHES_BYTES),
            };
            if length + next.len() > room {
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
        if room == 0 {
            return Sent::BufferFull;
        }
        let is_whole = last == append.last.0;
        let sent_part = match is_whole {
            true => append,
            false => append.split_after(LogIndex(last)).0,
        };
        let message = Message {
            term,
            body: Body::Append(sent_part),
        };
        connections.send(to, &frame::encode(self.frames + 1, &message, length));
        for index in append.previous.0 + 1..=last {
            let bytes = batch(index).expect("the batch was measured above");
            let sent = connections.send(to, bytes);
            debug_assert_eq!(sent, bytes.len(), "the room was checked");
        }
        self.frames += 1;
        self.sent_ns = self.now_ns;
        self.budget.bytes += length;
        if is_whole {
            Sent::Whole
        } else {
            Sent::UpTo(LogIndex(last))
        }
    }

    /// Shows that this node is alive, if nothing was sent for `after_ns`.
    pub fn send_keepalive(
        &mut self,
        now_ns: u64,
        after_ns: u64,
        to: ConnectionId,
        connections: &mut Connections,
    ) {
        self.now_ns = now_ns;
        if now_ns.saturating_sub(self.sent_ns) >= after_ns
            && connections.send_capacity(to) >= HEADER_LENGTH
        {
            self.frames += 1;
            self.sent_ns = now_ns;
            connections.send(to, &frame::encode_keepalive(self.frames));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Story: while a standby caught up, the leader sent it everything at once, and the p99 of clients was three times as high.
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
