//! Serves lagging connections from their stream files. Workers read the files, so no order waits for a disk.
//!
//! A file is always a little behind a busy session. So when a connection has nearly caught up, its new messages are
//! also kept in memory, and the replay ends with those.

use super::{OrderEntry, Out, REPLAY_CHUNK, StreamSource};
use lockstep_net::ConnectionId;
use lockstep_pipeline::egress::Message;
use lockstep_record::SessionId;
use lockstep_runtime::fatal::Fatal;
use lockstep_storage::streams::{CHUNKS_MAX, Chunk};

/// Free send buffer space needed for a replay: the longest packet that a stream can have.
const REPLAY_CAPACITY_MIN: usize = 4096;
/// Most lagging connections that are served in one duty cycle. After a restart every client lags.
const REPLAYS_MAX: usize = 4;
/// Delay before a file that could not be read is tried again.
const RETRY_NS: u64 = 10_000_000;
/// The new messages of a connection are kept if it lags by at most this many.
const RECENT_MESSAGES_MAX: u64 = 2_048;
const RECENT_BYTES_MAX: usize = 128 << 10;
/// Most connections whose new messages are kept at a time.
const RECENT_BUFFERS: usize = 16;

/// Consecutive packets that were produced while a connection lagged.
#[derive(Debug)]
pub(super) struct Recent {
    /// The numbers of the first packet, and after the last.
    first: u64,
    end: u64,
    packets: Vec<u8>,
}

impl Recent {
    /// If the message does not fit, the older ones are dropped. The file will have them.
    #[cold]
    pub fn push(&mut self, message: &Message<'_>) {
        if message.number.0 != self.end || self.packets.len() + message.packet.len() > RECENT_BYTES_MAX {
            self.packets.clear();
            self.first = message.number.0;
        }
        self.packets.extend_from_slice(message.packet);
        self.end = message.number.0 + 1;
    }

    /// The packets from `number` on. There are none if that one is not here.
    fn packets_from(&self, number: u64) -> impl Iterator<Item = &[u8]> {
        let mut rest = if number < self.first { &[] } else { &self.packets[..] };
        let packets = std::iter::from_fn(move || {
            let length = 2 + usize::from(u16::from_be_bytes(*rest.first_chunk()?));
            rest.split_off(..length)
        });
        packets.skip(number.saturating_sub(self.first) as usize)
    }
}

/// The buffers that neither a worker nor a connection has.
#[derive(Debug)]
pub(super) struct ReplayBuffers {
    chunks: Vec<Box<[u8]>>,
    #[expect(clippy::vec_box, reason = "a connection borrows the box, so that it stays small")]
    recent: Vec<Box<Recent>>,
}

impl ReplayBuffers {
    pub fn new() -> Self {
        let recent = |_| Box::new(Recent { first: 0, end: 0, packets: Vec::with_capacity(RECENT_BYTES_MAX) });
        Self {
            chunks: vec![vec![0; REPLAY_CHUNK].into_boxed_slice(); CHUNKS_MAX],
            recent: (0..RECENT_BUFFERS).map(recent).collect(),
        }
    }

    pub fn give_back(&mut self, recent: Option<Box<Recent>>) {
        self.recent.extend(recent.map(|mut recent| {
            (recent.first, recent.end) = (0, 0);
            recent.packets.clear();
            recent
        }));
    }
}

/// Result of one replay step.
enum Replay {
    /// The connection has all messages, or is closed.
    Done,
    Requested,
    /// The stream store has not written the messages yet, or a worker has not read them.
    Waiting,
    /// The send buffer is full.
    SendBlocked,
}

impl<S: StreamSource> OrderEntry<S> {
    /// Requests stored messages for lagging connections, and sends those that have been read.
    #[inline]
    pub(super) fn serve_lagging(&mut self, out: &mut impl Out) -> Result<usize, Fatal> {
        let mut work = if self.lagging.is_empty() { 0 } else { self.continue_replays(out) };
        while let Some((chunk, read)) = self.streams.poll_read() {
            work += 1;
            self.send_chunk(chunk, read?, out);
        }
        Ok(work)
    }

    fn continue_replays(&mut self, out: &mut impl Out) -> usize {
        let mut work = 0;
        for _ in 0..REPLAYS_MAX.min(self.lagging.len()) {
            let Some(slot) = self.lagging.pop_front() else {
                break;
            };
            match self.replay_to(slot as usize, out) {
                Replay::Done => work += 1,
                Replay::Requested => {
                    work += 1;
                    self.lagging.push_back(slot);
                }
                Replay::Waiting => self.lagging.push_back(slot),
                Replay::SendBlocked => self.lagging_blocked += 1,
            }
        }
        self.publish_backlogs();
        work
    }

    /// Called when half of a connection's send buffer is free again.
    pub fn handle_sendable(&mut self, id: ConnectionId) {
        if let Some(connection) = self.connection(id)
            && connection.is_send_blocked
        {
            connection.is_send_blocked = false;
            self.lagging_blocked -= 1;
            self.lagging.push_back(id.slot());
        }
    }

    fn replay_to(&mut self, slot: usize, out: &mut impl Out) -> Replay {
        let now_ns = self.now_ns;
        // A slot is queued twice if its previous connection also lagged.
        let Some(connection) = self.connections[slot].as_mut().filter(|c| c.lagging && !c.is_send_blocked) else {
            return Replay::Done;
        };
        let id = connection.id;
        let session = connection.session;
        let Some(entry) = self.sessions.get(session.0 as usize).filter(|_| session != SessionId::NONE) else {
            return Replay::Done;
        };
        // A chunk that is being read begins at `next_to_send`, which must not move meanwhile.
        if now_ns < connection.read_due_ns {
            return Replay::Waiting;
        }
        if let Some(recent) = &connection.recent {
            for packet in recent.packets_from(connection.next_to_send) {
                if !out.send_all(id, packet) {
                    break;
                }
                connection.next_to_send += 1;
                connection.soup.handle_sent(now_ns);
                self.counters.replayed.add(packet.len() as u64);
            }
        }
        let from = connection.next_to_send;
        if from >= entry.next_number {
            connection.lagging = false;
            self.replay_buffers.give_back(connection.recent.take());
            if connection.ending {
                self.end_connection(id, true, out);
            }
            return Replay::Done;
        }
        let length_max = out.send_capacity(id).min(REPLAY_CHUNK);
        if length_max < REPLAY_CAPACITY_MIN {
            // The connection costs nothing until its client reads again, so many such clients do no harm.
            connection.is_send_blocked = true;
            self.replay_buffers.give_back(connection.recent.take());
            out.notify_when_sendable(id);
            return Replay::SendBlocked;
        }
        if connection.recent.is_none() && entry.next_number - from <= RECENT_MESSAGES_MAX {
            connection.recent = self.replay_buffers.recent.pop();
        }
        if let Some(session_name) = self.streams.rolled_past(session, from) {
            self.request_past_messages(id, session_name, length_max);
            return Replay::Waiting;
        }
        if !self.streams.poll_written(session, from) {
            return Replay::Waiting;
        }
        let Some(buffer) = self.replay_buffers.chunks.pop() else {
            return Replay::Waiting;
        };
        connection.read_due_ns = u64::MAX;
        self.streams.request(Chunk { reader: id.0, session, from, length_max, buffer });
        Replay::Requested
    }

    fn send_chunk(&mut self, chunk: Chunk, (length, count): (usize, u64), out: &mut impl Out) {
        let id = ConnectionId(chunk.reader);
        let now_ns = self.now_ns;
        if let Some(connection) = self.connection(id).filter(|c| c.session == chunk.session) {
            assert_eq!(connection.next_to_send, chunk.from, "nothing is sent while a chunk is read");
            connection.read_due_ns = if count == 0 { now_ns + RETRY_NS } else { 0 };
            if count != 0 {
                self.send_stored(id, &chunk.buffer[..length], chunk.from + count, out);
            }
        }
        self.replay_buffers.chunks.push(chunk.buffer);
    }

    /// Sends packets that a worker has read, which end before the number `next`. If they no longer fit, they are read
    /// again.
    pub(super) fn send_stored(&mut self, id: ConnectionId, packets: &[u8], next: u64, out: &mut impl Out) {
        let now_ns = self.now_ns;
        if let Some(connection) = self.connection(id)
            && out.send_all(id, packets)
        {
            connection.next_to_send = next;
            connection.soup.handle_sent(now_ns);
            self.counters.replayed.add(packets.len() as u64);
        }
    }
}
