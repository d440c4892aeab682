//! What is sent to one member. A message of consensus is dropped if there is no room for it, as a network may do. Only
//! messages that name batches wait, in order: for room, or for batches that must be read from disk.

use super::catch_up::{Found, ReadPiece, Wanted};
use super::log::Core;
use crate::protocol::control::{Notice, SentPiece};
use crate::protocol::frame::{self, HEAD_LENGTH, HEADER_LENGTH};
use lockstep_journal::filling::PieceAt;
use lockstep_net::{ConnectionId, Connections};
use lockstep_raft::message::{Append, Body};
use lockstep_raft::{LogIndex, Message, Term};
use std::collections::VecDeque;

/// The most bytes of batches in one frame. A single longer batch has a frame of its own.
const FRAME_BATCHES_BYTES: usize = TURN_BYTES;
/// When so many bytes of batches have left for one member within [`TURN_NS`], the next ones wait for the rest of that time.
const TURN_BYTES: usize = 64 << 10;
pub const TURN_NS: u64 = 100_000;
/// Room in the send buffer that is kept for short messages, so that a heartbeat does not wait for batches.
const SHORT_MESSAGES_BYTES: usize = 16 << 10;
/// Room for the longest frame, and for short messages.
pub const SEND_BUFFER_BYTES: u32 = (2 << 20) + SHORT_MESSAGES_BYTES as u32;
/// The most messages with batches that wait for room.
const WAITING_MAX: usize = 1024;
/// Time until the disk is asked again for batches that it did not have.
const ASK_AGAIN_NS: u64 = 5_000_000;

/// The most pieces of files that a new member can ask for before the first of them is sent.
pub const PIECES_AHEAD_MAX: usize = 64;

/// How much has left for one member in a short time. Otherwise a member that catches up takes the thread for milliseconds, and
/// clients wait.
#[derive(Clone, Copy, Debug, Default)]
struct Turn {
    begun_ns: u64,
    bytes: usize,
}

impl Turn {
    fn look(&mut self, now_ns: u64) {
        if now_ns.saturating_sub(self.begun_ns) >= TURN_NS {
            (self.begun_ns, self.bytes) = (now_ns, 0);
        }
    }

    fn is_over(&self) -> bool {
        self.bytes >= TURN_BYTES
    }
}

#[derive(Debug, Default)]
pub struct Outbox {
    frames: u64,
    sent_ns: u64,
    now_ns: u64,
    waiting: VecDeque<(Term, Append)>,
    turn: Turn,
    /// Batches that were read from disk.
    past: Found,
    /// When to ask the disk again, if it did not have the batches.
    ask_again_ns: u64,
    /// Parts of this node's files that the member has asked for, in this order.
    wanted: VecDeque<PieceAt>,
    /// The one that the disk was asked for.
    asked: Option<PieceAt>,
    /// What the disk has answered. It is sent when there is room.
    piece: Option<ReadPiece>,
}

/// The result of sending the first waiting message.
enum Sent {
    Whole,
    /// All batches up to this one were sent.
    UpTo(LogIndex),
    NoRoom,
    /// The next batch is not in memory.
    NotHere,
}

impl Outbox {
    /// Starts again for a new connection.
    pub fn begin(&mut self, now_ns: u64) {
        (self.frames, self.sent_ns, self.now_ns) = (0, now_ns, now_ns);
        self.waiting.clear();
        (self.past, self.ask_again_ns) = (Found::default(), 0);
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
                if connections.send_room(to) >= HEAD_LENGTH {
                    self.frames += 1;
                    self.sent_ns = self.now_ns;
                    connections.send(to, &frame::encode(self.frames, message, 0));
                }
            }
        }
    }

    /// A notice that finds no room is dropped. The next one says more.
    pub fn notify(&mut self, notice: &Notice, to: ConnectionId, connections: &mut Connections) {
        if connections.send_room(to) >= HEAD_LENGTH {
            self.frames += 1;
            self.sent_ns = self.now_ns;
            connections.send(to, &frame::encode_notice(self.frames, notice, 0));
        }
    }

    /// The member, which is new, asks for a part of this node's files. No node asks for more than it may.
    pub fn want(&mut self, wanted: PieceAt) {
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
        core: &mut Core,
        connections: &mut Connections,
    ) -> usize {
        let room = connections.send_room(to);
        let fits = |read: &mut ReadPiece| {
            HEAD_LENGTH + read.piece.bytes.len() + SHORT_MESSAGES_BYTES <= room
        };
        let read = self.piece.take_if(fits);
        if self.asked.is_none()
            && self.piece.is_none()
            && let Some(next) = self.wanted.front()
            && core.ask_for_piece(peer, *next)
        {
            self.asked = self.wanted.pop_front();
        }
        let Some(ReadPiece {
            piece, checksum, ..
        }) = read
        else {
            return 0;
        };
        let said = Notice::Piece(SentPiece {
            at: piece.at,
            list_length: piece.length,
            checksum,
            leads: core.member.is_leader(),
        });
        self.frames += 1;
        self.sent_ns = self.now_ns;
        let head = frame::encode_notice(self.frames, &said, piece.bytes.len());
        connections.send(to, &head);
        connections.send(to, &piece.bytes);
        1
    }

    /// The disk has answered.
    pub fn handle_past(&mut self, found: Found) {
        if found.ends.is_empty() {
            self.ask_again_ns = self.now_ns + ASK_AGAIN_NS;
        }
        if found.oldest.is_some() {
            // Nobody has them any more.
            self.waiting.clear();
        }
        self.past = found;
    }

    /// `peer` is needed to ask for batches from the disk. Returns the number of messages sent.
    pub fn send_waiting(
        &mut self,
        peer: usize,
        to: ConnectionId,
        core: &mut Core,
        connections: &mut Connections,
    ) -> usize {
        let mut work = self.send_piece(peer, to, core, connections);
        self.turn.look(self.now_ns);
        while !self.awaits_turn()
            && let Some((term, append)) = self.waiting.front().copied()
        {
            if term != core.member.term() {
                // This node no longer leads that term.
                self.waiting.pop_front();
                continue;
            }
            match self.send_append(term, append, to, core, connections) {
                Sent::Whole => drop(self.waiting.pop_front()),
                Sent::UpTo(index) => {
                    let (_, rest) = append.split_after(index);
                    self.waiting[0].1 = rest;
                }
                Sent::NoRoom => break,
                Sent::NotHere if self.now_ns < self.ask_again_ns => break,
                Sent::NotHere => {
                    core.ask_for_past(Wanted {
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
    pub fn awaits_turn(&self) -> bool {
        self.turn.is_over() && !self.waiting.is_empty()
    }

    fn send_append(
        &mut self,
        term: Term,
        append: Append,
        to: ConnectionId,
        core: &Core,
        connections: &mut Connections,
    ) -> Sent {
        let room = connections.send_room(to);
        let room = room.saturating_sub(SHORT_MESSAGES_BYTES + HEAD_LENGTH);
        let batch = |index| core.window.get(index).or_else(|| self.past.get(index));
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
                Some(_) => Sent::NoRoom,
                None => Sent::NotHere,
            };
        }
        if room == 0 {
            return Sent::NoRoom;
        }
        let is_whole = last == append.last.0;
        let said = match is_whole {
            true => append,
            false => append.split_after(LogIndex(last)).0,
        };
        let message = Message {
            term,
            body: Body::Append(said),
        };
        connections.send(to, &frame::encode(self.frames + 1, &message, length));
        for index in append.previous.0 + 1..=last {
            let bytes = batch(index).unwrap_or_default();
            let sent = connections.send(to, bytes);
            debug_assert_eq!(sent, bytes.len(), "the room was checked");
        }
        self.frames += 1;
        self.sent_ns = self.now_ns;
        self.turn.bytes += length;
        if is_whole {
            Sent::Whole
        } else {
            Sent::UpTo(LogIndex(last))
        }
    }

    /// Shows that this node is alive, if nothing was sent for `after_ns`.
    pub fn show_life(
        &mut self,
        now_ns: u64,
        after_ns: u64,
        to: ConnectionId,
        connections: &mut Connections,
    ) {
        self.now_ns = now_ns;
        if now_ns.saturating_sub(self.sent_ns) >= after_ns
            && connections.send_room(to) >= HEADER_LENGTH
        {
            self.frames += 1;
            self.sent_ns = now_ns;
            connections.send(to, &frame::encode_sign_of_life(self.frames));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Story: while a standby caught up, the leader sent it everything at once, and the p99 of clients was three times as high.
    #[test]
    fn a_member_that_catches_up_gets_its_batches_in_turns() {
        let mut turn = Turn::default();
        let mut sent = 0;
        for now_ns in (0..1_000_000).step_by(1_000) {
            turn.look(now_ns);
            while !turn.is_over() {
                turn.bytes += FRAME_BATCHES_BYTES;
                sent += FRAME_BATCHES_BYTES;
            }
        }
        assert_eq!(sent, 10 * TURN_BYTES);
    }
}
