//! Handles the frames that arrive from the NIC: accepts those of connections in user space, and passes all others
//! to the kernel.
//!
//! This module must never lose a frame that it has read, except damaged and forged ones, and must keep those of one
//! connection in order. So a frame that has to wait makes the later ones of its connection wait, too, but not those of
//! other connections.

use super::{DataPath, Entry, State};
use crate::frame::{self, FallbackReason, Tuple, Unusual};
use crate::kernel::queue::Received;
use lockstep_net::Handler;
use lockstep_net::lending::{self, Delivery, Lender};

/// Highest number of frames taken in a duty cycle, for each queue.
const FRAMES_PER_POLL_MAX: usize = 64;
/// How long the driver may take to release a connection.
const RELEASE_TIMEOUT_US: u64 = 2_000;
/// A connection with more waiting frames is too busy for user space.
const WAITING_MAX: u32 = 32;

/// A frame of a registered connection.
#[derive(Debug)]
pub(crate) struct Held {
    pub(crate) index: u32,
    pub(crate) queue: usize,
    pub(crate) received: Received,
}

/// How the peer ended its connection.
#[derive(Copy, Clone, Debug)]
pub(crate) enum PeerEnd {
    Fin,
    Reset,
}

/// What to do with a frame that user space does not accept.
enum Refused {
    /// It is for a later duty cycle.
    Later,
    /// It was damaged, or did not come from the peer.
    Forged,
    ForKernel(FallbackReason),
}

impl DataPath {
    /// Handles frames of all receive queues in the order of their arrival. Returns their number.
    pub(crate) fn poll_queues<D: Lender>(&mut self, driver: &mut D) -> usize {
        let count_max = FRAMES_PER_POLL_MAX * self.queues.len();
        for count in 0..count_max {
            // The other data path has read its mail earlier than anything that is still in a ring.
            let mail = self.nics.first().and_then(|first| first.mailbox(self.traffic).borrow_mut().pop_front());
            let is_mail = mail.is_some();
            let Some((queue, received)) = mail.or_else(|| self.receive_earliest()) else {
                return count;
            };
            let bytes = self.queues[queue].bytes(&received);
            if let Some(&index) = Tuple::read(bytes).and_then(|tuple| self.by_tuple.get(&tuple)) {
                self.capture.add(bytes, self.now);
                if let Some(flow) = &mut self.entries[index as usize].flow {
                    flow.count_frame(bytes.len(), self.now);
                    // Even a frame that changes nothing else can exceed the rate limit.
                    driver.parts().0.mark_dirty(index);
                }
                self.handle(driver, Held { index, queue, received });
            } else if is_mail {
                self.inject(queue, received);
            } else if let Some(received) = self.nics[0].pass_on(self.traffic, queue, received) {
                self.inject(queue, received);
            }
        }
        count_max
    }

    /// Handles the frames that waited for this duty cycle.
    pub(crate) fn handle_held<D: Lender>(&mut self, driver: &mut D) {
        std::mem::swap(&mut self.held, &mut self.spare_held);
        let mut waited = std::mem::take(&mut self.spare_held);
        for held in &waited {
            self.entries[held.index as usize].waiting = 0;
        }
        for held in waited.drain(..) {
            self.handle(driver, held);
        }
        self.spare_held = waited;
    }

    /// Handles the next frame of a connection. The frames of one connection stay in order.
    fn handle<D: Lender>(&mut self, driver: &mut D, held: Held) {
        let index = held.index;
        let queue = held.queue;
        if self.entries[index as usize].waiting > 0 {
            return self.hold(driver, held);
        }
        match self.entries[index as usize].state {
            State::Kernel => self.inject(queue, held.received),
            State::Registered => self.handle_registered(driver, held),
            State::TakingOver => self.try_takeover(driver, held),
            State::Bypassed => self.take_frame(driver, held),
        }
    }

    /// A frame with payload triggers the takeover of its connection.
    fn handle_registered<D: Lender>(&mut self, driver: &mut D, held: Held) {
        let index = held.index;
        let queue = &self.queues[held.queue];
        let segment = frame::read(queue.bytes(&held.received), queue.allows_partial_checksum);
        let obstacle = match segment.map(|segment| segment.payload.len()) {
            // The kernel will drop this frame too. Its retransmission must not come this way.
            Err(Unusual::ForKernel(reason @ FallbackReason::PartialChecksum)) => Some(reason),
            Ok(0) | Err(_) => None,
            Ok(length) if length >= self.limits.heavy_bytes_min => Some(FallbackReason::Heavy),
            Ok(_) => {
                self.start_takeover(driver, index);
                return self.try_takeover(driver, held);
            }
        };
        self.inject(held.queue, held.received);
        match obstacle {
            Some(reason) => self.fall_back_one(driver, index, reason),
            None => self.count_pure_ack(index),
        }
    }

    /// Keeps a frame for the next duty cycle.
    fn hold<D: Lender>(&mut self, driver: &mut D, held: Held) {
        // The frame counts as lost, and the peer retransmits it. The NIC needs the memory for other
        // frames.
        if self.held.len() >= self.held_max {
            return self.queues[held.queue].recycle(held.received);
        }
        let entry = &mut self.entries[held.index as usize];
        entry.waiting += 1;
        if entry.waiting > WAITING_MAX
            && let Some(flow) = &mut entry.flow
        {
            flow.mark_heavy();
            driver.parts().0.mark_dirty(held.index);
        }
        self.held.push(held);
    }

    fn start_takeover<D: Lender>(&mut self, driver: &mut D, index: u32) {
        if self.is_gone(driver, index) {
            return self.unregister(index);
        }
        let entry = &mut self.entries[index as usize];
        entry.state = State::TakingOver;
        entry.release_by = self.now + RELEASE_TIMEOUT_US;
        driver.parts().0.lend(index, true);
    }

    /// Takes the connection of this frame as soon as the driver has released it.
    fn try_takeover<D: Lender>(&mut self, driver: &mut D, held: Held) {
        let index = held.index;
        let entry = &self.entries[index as usize];
        if entry.state != State::TakingOver {
            return self.inject(held.queue, held.received);
        }
        let is_before_deadline = self.now <= entry.release_by;
        if self.path_switches_left == 0 || !driver.try_release(index) && is_before_deadline {
            return self.hold(driver, held);
        }
        self.path_switches_left -= 1;
        match self.take_over(driver, &held) {
            Ok(()) => self.take_frame(driver, held),
            Err(reason) => {
                self.cancel_takeover(driver, index, reason);
                self.inject(held.queue, held.received);
            }
        }
    }

    /// A participant chooses its queue by its source port, so no queue may have precedence.
    fn receive_earliest(&self) -> Option<(usize, Received)> {
        let arrivals = self.queues.iter().zip(0..).filter_map(|(queue, at)| Some((queue.next_arrival_ns()?, at)));
        let (_, at): (u64, usize) = arrivals.min()?;
        Some((at, self.queues[at].next()?))
    }

    pub(crate) fn inject(&mut self, queue: usize, mut received: Received) {
        self.stats.frames_returned += 1;
        let queue = &self.queues[queue];
        let bytes = queue.bytes_mut(&mut received);
        if queue.allows_partial_checksum {
            frame::finish_checksum(bytes);
        }
        // If the kernel does not accept the frame, it counts as lost, and the peer retransmits it.
        let _ = self.returned.inject(bytes);
        queue.recycle(received);
    }

    /// Handles a frame of a connection in user space.
    fn take_frame<D: Lender>(&mut self, driver: &mut D, held: Held) {
        let index = held.index;
        match self.accept(driver, &held) {
            Ok(()) => {
                self.stats.frames_received += 1;
                self.arm_timer(index);
                driver.parts().0.mark_dirty(index);
            }
            Err(Refused::Forged) => {}
            Err(Refused::Later) => return self.hold(driver, held),
            // Nothing is left for the kernel to do, and a failover waits for this.
            Err(Refused::ForKernel(FallbackReason::Reset)) => self.mark_fresh(index).peer_end = Some(PeerEnd::Reset),
            // A later duty cycle has budget for the path switch.
            Err(Refused::ForKernel(_)) if self.path_switches_left == 0 => {
                return self.hold(driver, held);
            }
            Err(Refused::ForKernel(reason)) => {
                if self.fall_back(driver, index, reason) {
                    return self.inject(held.queue, held.received);
                }
                // The end of a connection cannot wait for the kernel, because cancel-on-disconnect depends on it. Any
                // other frame counts as lost, and the peer retransmits it.
                if reason == FallbackReason::Finish {
                    self.accept_fin(driver, &held);
                }
            }
        }
        self.queues[held.queue].recycle(held.received);
    }

    /// Stores the bytes of a frame for the venue, and frees what the peer has acknowledged.
    fn accept<D: Lender>(&mut self, driver: &mut D, held: &Held) -> Result<(), Refused> {
        let index = held.index;
        let entry = &mut self.entries[index as usize];
        let flow = entry.flow.as_mut().expect("a bypassed connection has a flow");
        let queue = &self.queues[held.queue];
        let bytes = queue.bytes(&held.received);
        let segment = frame::read(bytes, queue.allows_partial_checksum).map_err(|error| {
            let is_near = || frame::sequence(bytes).is_some_and(|it| flow.is_near(it));
            match error {
                Unusual::ForKernel(reason) if is_near() => Refused::ForKernel(reason),
                _ => Refused::Forged,
            }
        })?;
        entry.queue = held.queue;
        let (connections, inboxes) = driver.parts();
        let length = segment.payload.len();
        let budget = connections.limits().receive_budget_bytes as usize;
        if entry.stored > 0 && entry.stored + length > budget {
            return Err(Refused::Later);
        }
        let space = inboxes.arm(index).unwrap_or(0..0);
        let arrival = flow.handle_segment(&segment, space.len(), self.now).map_err(Refused::ForKernel)?;
        if arrival.acknowledged > 0 {
            self.has_seen_ack = true;
            connections.sent(index, arrival.acknowledged as usize);
        }
        if arrival.has_payload {
            inboxes.armed(index, space.start..space.start + length).copy_from_slice(segment.payload);
            lending::store(connections, inboxes, index, length);
            self.mark_fresh(index).stored += length;
        }
        Ok(())
    }

    /// Handles a FIN in user space, after the fallback has failed.
    #[cold]
    fn accept_fin<D: Lender>(&mut self, driver: &mut D, held: &Held) {
        let index = held.index;
        let queue = &self.queues[held.queue];
        let bytes = queue.bytes(&held.received);
        let segment = frame::read(bytes, queue.allows_partial_checksum);
        let (Ok(segment), Some(flow)) = (segment, &mut self.entries[index as usize].flow) else {
            return;
        };
        let (connections, inboxes) = driver.parts();
        let space = inboxes.arm(index).unwrap_or(0..0);
        let Some(new) = flow.handle_fin(&segment, space.len(), self.now) else {
            return;
        };
        let length = new.len();
        if length > 0 {
            let inbox = inboxes.armed(index, space.start..space.start + length);
            inbox.copy_from_slice(new);
            lending::store(connections, inboxes, index, length);
        }
        let entry = self.mark_fresh(index);
        entry.stored += length;
        entry.peer_end.get_or_insert(PeerEnd::Fin);
    }

    /// Adds the connection to `fresh` if it is not there. The caller must then set `stored` or `peer_end`.
    fn mark_fresh(&mut self, index: u32) -> &mut Entry {
        let entry = &mut self.entries[index as usize];
        if entry.stored == 0 && entry.peer_end.is_none() {
            self.fresh.push(index);
        }
        entry
    }

    /// Passes the bytes of this duty cycle to the venue, and then the peer's FIN or RST.
    pub(crate) fn offer_fresh<D: Lender, H: Handler>(&mut self, driver: &mut D, handler: &mut H) {
        for index in self.fresh.drain(..) {
            let entry = &mut self.entries[index as usize];
            let stored = std::mem::take(&mut entry.stored);
            let (connections, inboxes) = driver.parts();
            let mut delivery = Delivery { connections, inboxes, handler };
            if stored > 0 {
                delivery.offer_new(index);
            }
            match entry.peer_end.take() {
                None => {}
                Some(PeerEnd::Fin) => delivery.peer_finished(index),
                Some(PeerEnd::Reset) => delivery.failed(index, libc::ECONNRESET),
            }
        }
    }
}
