//! Limits the unanswered requests of the whole venue, and shares them between busy connections (decision 0167).
//!
//! A request waits for everything that is already in the log. So under overload the backlog must stay in the sockets of
//! the connections that cause it. At the limit, a busy connection is paused, and is read again in its turn. A quiet
//! connection is still read at once.
//!
//! **Invariants:** below the limit, requests are taken in the order in which they were received. The requests of quiet
//! connections do not count against the limit while connections wait, so they cannot starve the busy ones.

use crate::{Connection, OrderEntry, Out, StreamSource};
use lockstep_net::ConnectionId;
use lockstep_pipeline::status::batch_times::TimedBatch;
use lockstep_record::RECORD_LENGTH_MAX;
use lockstep_runtime::ring::Producer;
use std::collections::VecDeque;

/// A connection with fewer unanswered requests is quiet.
pub(crate) const QUIET_REQUESTS: u32 = 16;
/// The number of requests in one turn. Shorter turns would send the responses in more packets.
pub(crate) const TURN_REQUESTS: u32 = 64;
/// The ingress ring's space for one turn of long requests.
const TURN_BYTES: u64 = 16 << 10;
// A record fits in that space even at the end of the ring, so a quiet connection's frame is always written.
const _: () = assert!(TURN_BYTES > 3 * RECORD_LENGTH_MAX as u64);
/// The limit if commits are quick: a few milliseconds of matching.
pub(crate) const LIMIT_MIN: u64 = 4_096;
/// Shorter times say more about the scheduling of threads than about the venue.
const RESOLUTION_NS: u64 = 1_000_000;
/// With at most this many unanswered requests, a commit's duration does not include a wait for earlier ones.
const SHORT_QUEUE_REQUESTS: u64 = 512;
/// If commits have seemed too slow for the limit during this many round trips, the queue is emptied to measure one.
const ROUND_TRIPS_PER_PROBE: u64 = 16;

/// The venue's limit: a little more than twice the requests that the venue answers during one commit. That keeps the
/// engine busy while requests are being replicated, and lets the rate rise if it can. TCP's BBR sizes its window so.
///
/// A commit also takes long if it waits behind others, and a higher limit would then only lengthen the queue. So any
/// quick commit lowers `commit_ns`, but only a *probe* raises it: a request that found a short queue.
#[derive(Debug)]
struct Limit {
    requests: u64,
    commit_ns: u64,
    /// When the current measurement of the rate began, and the first frame that was unanswered then.
    measured_ns: u64,
    measured_frame: u64,
    /// The probe's frame in the ingress ring, until it is answered.
    probe: Option<u64>,
    /// The last frame at which the limit was known to be high enough.
    confirmed: u64,
}

impl Limit {
    const NEW: Self =
        Self { requests: LIMIT_MIN, commit_ns: 0, measured_ns: 0, measured_frame: 0, probe: None, confirmed: 0 };

    fn handle_answered(&mut self, batch: &TimedBatch) {
        let frames = &batch.ingress_frames;
        let commit_ns = batch.committed_ns.saturating_sub(batch.sequenced_ns);
        let covered_ns = 2 * self.commit_ns + RESOLUTION_NS;
        let is_probe = self.probe.take_if(|probe| *probe < frames.end).is_some_and(|probe| frames.contains(&probe));
        // The host may have paused during the probe, so one probe is believed only in part.
        self.commit_ns = commit_ns.min(if is_probe { covered_ns } else { self.commit_ns });
        if commit_ns <= covered_ns {
            self.confirmed = self.confirmed.max(frames.end);
        }
        let elapsed_ns = batch.applied_ns.saturating_sub(self.measured_ns);
        if elapsed_ns >= self.commit_ns.max(RESOLUTION_NS) {
            let per_commit = frames.end.saturating_sub(self.measured_frame) * self.commit_ns / elapsed_ns;
            // The limit falls slowly, because a probe or a pause of the host lowers the rate for a moment.
            let lowest = (self.requests - self.requests / 8).max(LIMIT_MIN);
            self.requests = (2 * per_commit + LIMIT_MIN / 2).max(lowest);
            (self.measured_ns, self.measured_frame) = (batch.applied_ns, frames.end);
        }
    }

    fn needs_probe(&self, answered: u64) -> bool {
        answered >= self.confirmed + ROUND_TRIPS_PER_PROBE * self.requests
    }
}

#[derive(Debug)]
pub(crate) struct Turns {
    limit: Limit,
    /// Paused connections, in the order of their turns.
    waiting: VecDeque<ConnectionId>,
    /// The unanswered frames that quiet connections have written during the overload, in ascending order.
    uncounted: VecDeque<u64>,
}

impl Turns {
    pub fn new(slots: usize) -> Self {
        Self {
            limit: Limit::NEW,
            waiting: VecDeque::with_capacity(2 * slots),
            uncounted: VecDeque::with_capacity(QUIET_REQUESTS as usize * slots),
        }
    }

    pub fn waiting_count(&self) -> usize {
        self.waiting.len()
    }

    /// The estimated time of a commit that waits behind no other.
    #[inline(always)]
    pub fn commit_ns(&self) -> u64 {
        self.limit.commit_ns
    }

    /// Decides whether the connection may write the next frame of the ingress ring. The frames before `answered` are
    /// answered.
    #[inline(always)]
    pub fn admits(&mut self, connection: &mut Connection, ingress: &Producer, answered: u64) -> bool {
        if connection.turn_requests != 0 {
            connection.turn_requests -= 1;
            return true;
        }
        let is_overloaded = ingress.frames() - answered >= self.limit.requests || !self.waiting.is_empty();
        !is_overloaded || self.admits_as_quiet(connection, ingress)
    }

    #[inline(never)]
    fn admits_as_quiet(&mut self, connection: &Connection, ingress: &Producer) -> bool {
        let is_quiet = connection.window.requests() < QUIET_REQUESTS
            && ingress.free_bytes() > TURN_BYTES
            && self.uncounted.len() < self.uncounted.capacity();
        if is_quiet {
            self.uncounted.push_back(ingress.frames());
        }
        is_quiet
    }

    #[inline]
    pub fn handle_answered(&mut self, batch: &TimedBatch) {
        if !batch.ingress_frames.is_empty() {
            self.limit.handle_answered(batch);
        }
    }

    /// Returns how many more requests the limit allows. The ingress ring's frames before `answered` are answered, and
    /// `next_frame` is the next to be written.
    #[inline]
    fn poll_room(&mut self, answered: u64, next_frame: u64) -> u64 {
        while self.uncounted.front().is_some_and(|frame| *frame < answered) {
            self.uncounted.pop_front();
        }
        debug_assert!(self.uncounted.back().is_none_or(|frame| *frame < next_frame), "an admitted frame is written");
        let counted = next_frame - answered - self.uncounted.len() as u64;
        let limit = &mut self.limit;
        if counted <= SHORT_QUEUE_REQUESTS {
            limit.probe.get_or_insert(next_frame);
            limit.confirmed = next_frame;
        }
        if limit.needs_probe(answered) { 0 } else { limit.requests.saturating_sub(counted) }
    }
}

impl<S: StreamSource> OrderEntry<S> {
    /// Pauses a connection until its turn.
    #[inline(never)]
    pub(crate) fn await_turn(&mut self, id: ConnectionId, out: &mut impl Out) {
        self.turns.waiting.push_back(id);
        self.pause(id, out);
    }

    /// Resumes waiting connections while the limit and the ingress ring have room.
    #[inline]
    pub(crate) fn give_turns(&mut self, out: &mut impl Out) {
        let room = self.turns.poll_room(self.answered, self.ingress.frames());
        if self.turns.waiting.is_empty() {
            return;
        }
        let mut turns = room.div_ceil(TURN_REQUESTS.into()).min(self.ingress.free_bytes() / TURN_BYTES);
        while turns != 0
            && let Some(id) = self.turns.waiting.pop_front()
        {
            if let Some(connection) = self.connection(id).filter(|c| !c.ending) {
                turns -= 1;
                connection.turn_requests = TURN_REQUESTS;
                self.resume(id, out);
            }
        }
    }
}
