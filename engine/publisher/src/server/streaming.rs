//! Moves messages from the store and from snapshots into send buffers.
//!
//! In one duty cycle, every subscriber that follows the end of its stream gets up to a chunk. All replays and snapshots
//! together get one chunk, in round-robin order, so their number does not affect the latency of the others.

use super::FeedServer;
use super::reason::Reason;
use super::standby::{StandbyProgress, StandbyWait};
use super::subscriber::{Phase, Port, Subscriber};
use crate::shared::Shared;
use crate::store::{Extent, Fetched, LiveReader, ReadError};
use lockstep_admin_api::protocol::Durability;
use lockstep_journal::storage::Storage;
use lockstep_journal::stream::STREAM_PACKET_LENGTH_MAX;
use lockstep_net::{ConnectionId, Connections};
use lockstep_pipeline::status::Status;
use lockstep_wire::soup::{DEBUG_PACKET_LENGTH_MAX, encode_debug};

/// The most bytes that one subscriber gets in one duty cycle.
pub(super) const CHUNK_BYTES: usize = 64 << 10;

impl<S: Storage> FeedServer<S> {
    pub(super) fn send_messages(&mut self, out: &mut Connections) -> usize {
        let mut work = 0;
        let mut next_replay: Option<(u64, ConnectionId)> = None;
        let mut failures = Vec::new();
        for subscriber in self.subscribers.values_mut().filter(|it| !it.is_reading) {
            let has_capacity = subscriber.capacity(out) >= CHUNK_BYTES;
            match subscriber.phase {
                Phase::Following(_) if has_capacity => {
                    subscriber.progress_ns = self.now_ns;
                    let standby = &mut self.standby;
                    match send_chunk(&mut self.store, standby, &self.shared, subscriber, None, self.now_ns, out) {
                        Ok(count) => work += count,
                        Err(ReadError::Unavailable) => {}
                        Err(error) => failures.push((subscriber.id, error)),
                    }
                }
                // A slow reader falls behind, and catches up on the budget of the replays.
                Phase::Following(cursor) => subscriber.phase = Phase::Replaying(cursor),
                Phase::Replaying(_) | Phase::SendingSnapshot { .. } if has_capacity => {
                    subscriber.progress_ns = self.now_ns;
                    let candidate = (subscriber.last_chunk, subscriber.id);
                    next_replay = Some(next_replay.map_or(candidate, |it| it.min(candidate)));
                }
                _ => {}
            }
        }
        if let Some((_, id)) = next_replay {
            match self.send_replay_chunk(id, out) {
                Ok(count) => work += count,
                Err(error) => work += self.handle_read_error(id, error, out),
            }
        }
        for (id, error) in failures {
            work += self.handle_read_error(id, error, out);
        }
        work
    }

    /// Continues a stream with what the worker has read for it.
    pub(super) fn send_fetched(&mut self, id: ConnectionId, fetched: &Fetched, out: &mut Connections) {
        let subscriber = self.subscribers.get_mut(&id).expect("it has asked for them");
        let (Phase::Replaying(cursor) | Phase::Following(cursor)) = subscriber.phase else {
            return;
        };
        if subscriber.capacity(out) < CHUNK_BYTES {
            return;
        }
        // A busy stream has grown again by now, so a replay of it would never find its end.
        subscriber.phase = if fetched.is_last { Phase::Following(cursor) } else { Phase::Replaying(cursor) };
        let standby = &mut self.standby;
        let sent = send_chunk(&mut self.store, standby, &self.shared, subscriber, Some(fetched), self.now_ns, out);
        if let Err(error) = sent {
            self.handle_read_error(id, error, out);
        }
    }

    fn send_replay_chunk(&mut self, id: ConnectionId, out: &mut Connections) -> Result<usize, ReadError> {
        let subscriber = self.subscribers.get_mut(&id).expect("it was just chosen");
        self.replay_chunks += 1;
        subscriber.last_chunk = self.replay_chunks;
        match &mut subscriber.phase {
            Phase::Replaying(_) => {
                send_chunk(&mut self.store, &mut self.standby, &self.shared, subscriber, None, self.now_ns, out)?;
            }
            Phase::SendingSnapshot { snapshot, sent, .. } => {
                let rest = &snapshot.packets()[*sent..];
                *sent += out.send(id, &rest[..rest.len().min(CHUNK_BYTES)]);
                if *sent == snapshot.packets().len() {
                    subscriber.finish(self.now_ns, out);
                }
            }
            _ => unreachable!("only replays and snapshots are chosen"),
        }
        Ok(1)
    }

    /// Disconnects the subscriber, unless the error is temporary. Its next login gets the exact reason.
    pub(super) fn handle_read_error(&mut self, id: ConnectionId, error: ReadError, out: &mut Connections) -> usize {
        if error == ReadError::Unavailable {
            return 0;
        }
        if error == ReadError::NotInMemory {
            self.request_read(id);
            return 1;
        }
        self.report_read_error(&error);
        if let Some(subscriber) = self.subscribers.get_mut(&id) {
            self.counters.end(subscriber, &Reason::Read(error), self.now_ns, out);
        }
        1
    }

    /// Counts and logs a failure of the disk.
    pub(super) fn report_read_error(&mut self, error: &ReadError) {
        if matches!(error, ReadError::Damaged | ReadError::Storage(_)) {
            self.counters.read_failures.add(1);
            if let Some(suppressed) = self.read_warnings.take(self.now_ns) {
                tracing::warn!(%error, suppressed, "the feed server cannot read the feed store");
            }
        }
    }
}

/// Sends up to a chunk from the subscriber's cursor on, and End of Session after the last message. The send buffer must
/// have space for a chunk. Returns the number of reads that sent something.
fn send_chunk<S: Storage>(
    store: &mut LiveReader<S>,
    standby: &mut StandbyProgress,
    shared: &Shared,
    subscriber: &mut Subscriber,
    fetched: Option<&Fetched>,
    now_ns: u64,
    out: &mut Connections,
) -> Result<usize, ReadError> {
    let (Phase::Replaying(mut cursor) | Phase::Following(mut cursor)) = subscriber.phase else {
        unreachable!("only streams have chunks");
    };
    let mut budget = CHUNK_BYTES;
    let mut reads = 0;
    // Only drop copy states a durability.
    let status = if subscriber.port == Port::DropCopy { shared.status() } else { None };
    let (stored, reserved) = match status {
        Some(status) => (standby.poll_stored(store, status, &cursor)?, DEBUG_PACKET_LENGTH_MAX),
        None => (Extent::default(), 0),
    };
    while budget >= STREAM_PACKET_LENGTH_MAX + reserved {
        let is_stored = cursor.number < stored.next_number;
        // A message that waits is not read again in every duty cycle.
        if let StandbyWait::Waiting { until_ns } = subscriber.standby_wait
            && now_ns < until_ns
            && !is_stored
            && !stored.has_ended
        {
            subscriber.phase = Phase::Following(cursor);
            break;
        }
        let mut packets = store.read(&cursor, budget - reserved, fetched)?;
        if packets.count == 0 {
            subscriber.phase = Phase::Following(cursor);
            if packets.is_end {
                // A promotion can also undo the end of a session, or the beginning of the next.
                let next_session = store.session_after(&cursor.session);
                let is_stored = stored.has_ended && stored.next_session == next_session;
                if announce(status, is_stored, subscriber, now_ns, out) != Announcement::AwaitStandby {
                    end_session(subscriber, next_session, now_ns, out);
                    reads += 1;
                }
            }
            break;
        }
        if is_stored {
            packets.truncate(stored.next_number - cursor.number);
        }
        let Announcement::Proceed { announced_bytes } = announce(status, is_stored, subscriber, now_ns, out) else {
            subscriber.phase = Phase::Following(cursor);
            break;
        };
        subscriber.send(packets.bytes, now_ns, out);
        budget -= announced_bytes + packets.bytes.len();
        reads += 1;
        cursor.number += packets.count;
        if let Phase::Replaying(position) | Phase::Following(position) = &mut subscriber.phase {
            *position = cursor;
        }
    }
    Ok(reads)
}

/// Whether the next packets may be sent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Announcement {
    /// The packets may follow. Stating their durability has taken this many bytes, which is 0 if it is unchanged.
    Proceed { announced_bytes: usize },
    /// The packets must wait until a standby has them. Nothing was sent.
    AwaitStandby,
}

/// States the durability of the next packets, unless they must wait. Call it after reading them, so that the durability
/// holds for them. `is_stored` is true if a standby has reported them.
fn announce(
    status: Option<&Status>,
    is_stored: bool,
    subscriber: &mut Subscriber,
    now_ns: u64,
    out: &mut Connections,
) -> Announcement {
    let Some(status) = status else {
        return Announcement::Proceed { announced_bytes: 0 };
    };
    let durability = if is_stored { Durability::Standby } else { status.durability() };
    if durability == Durability::Standby {
        subscriber.standby_wait.handle_stored();
    } else if subscriber.standby_wait.poll(now_ns) {
        return Announcement::AwaitStandby;
    }
    Announcement::Proceed { announced_bytes: subscriber.send_durability(durability, now_ns, out) }
}

/// Names the next session, if there is one, and sends End of Session.
fn end_session(subscriber: &mut Subscriber, next_session: Option<[u8; 10]>, now_ns: u64, out: &mut Connections) {
    // A blank session means the newest, so a client that has missed a whole one could not find it otherwise.
    if let Some(next) = next_session {
        let mut packet = [0; DEBUG_PACKET_LENGTH_MAX];
        let length = encode_debug(&format_args!("next session {}", next.trim_ascii().escape_ascii()), &mut packet);
        subscriber.send(&packet[..length], now_ns, out);
    }
    subscriber.finish(now_ns, out);
}
