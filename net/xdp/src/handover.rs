//! Moves connections between the kernel and user space: lists them, takes them, returns them.

use crate::arrivals::{Held, LIGHT_BYTES_MAX};
use crate::data_path::{DataPath, Entry, PathStatus, REVIEWED, ROUND_TRIP_US_MAX, State};
use crate::flow::{Flow, Outgoing};
use crate::frame::{self, FallbackReason, Header, Route, Segment, Tuple, Unusual};
use crate::queue::Queue;
use crate::repair::{self, FallbackError, Info};
use crate::requests::{BypassCommand, BypassView};
use lockstep_net::lending::{Lender, Phase};
use lockstep_net::{CloseReason, Connections};

/// If a connection cannot return to the kernel, the next attempt comes after this time.
const RETURN_AGAIN_US: u64 = 100_000;
/// The MSS for an MTU of 1,500. The kernel drops packets that do not fit into a frame of the receive ring.
const MSS_MAX: u32 = 1_460;

impl DataPath {
    /// Checks some members: which may be listed, which are gone, which have been silent for long.
    pub(crate) fn review<D: Lender>(&mut self, driver: &mut D) {
        while let Some((index, label)) = driver.parts().0.next_welcomed() {
            self.entries[index as usize].label = label;
            self.welcome(driver, index);
        }
        for _ in 0..REVIEWED.min(self.logged_in.len()) {
            let position = self.review_next % self.logged_in.len();
            let index = self.logged_in[position];
            if self.is_gone(driver, index) {
                self.unlist(index);
                self.entries[index as usize].is_logged_in = false;
                self.logged_in.swap_remove(position);
                if self.logged_in.is_empty() {
                    return;
                }
                continue;
            }
            self.review_next = position + 1;
            self.consider(driver, index);
        }
    }

    pub(crate) fn is_gone<D: Lender>(&self, driver: &mut D, index: u32) -> bool {
        let entry = &self.entries[index as usize];
        let connections = driver.parts().0;
        let is_other = connections.phase(index) == Phase::Free
            || connections.id(index).generation() != entry.generation;
        debug_assert!(!is_other || entry.flow.is_none(), "its end gives it back");
        is_other
    }

    /// Adds a connection that user space may carry.
    fn welcome<D: Lender>(&mut self, driver: &mut D, index: u32) {
        // The last connection of this slot may still be listed.
        if self.is_gone(driver, index) {
            self.unlist(index);
        }
        let generation = driver.parts().0.id(index).generation();
        let entry = &mut self.entries[index as usize];
        if entry.generation != generation {
            entry.generation = generation;
            entry.addresses = None;
            entry.backoff = Default::default();
            entry.reason = None;
            entry.out_of_order = 0;
            entry.round_trip_us = u32::MAX;
            if self.is_off {
                self.stays(index, FallbackReason::Asked);
            }
        }
        let entry = &mut self.entries[index as usize];
        if !std::mem::replace(&mut entry.is_logged_in, true) {
            self.logged_in.push(index);
        }
        self.consider(driver, index);
    }

    /// Lists a connection that user space may take, or returns one that has been silent for long.
    fn consider<D: Lender>(&mut self, driver: &mut D, index: u32) {
        let now = self.now;
        let entry = &mut self.entries[index as usize];
        match (entry.state, &entry.flow) {
            (State::Bypassed, Some(flow)) if flow.is_idle(now) => {
                self.fall_back_soon(driver, index, FallbackReason::Idle);
                return;
            }
            (State::Bypassed, _) => return self.check_bypassed(driver, index),
            (State::Listed, _) => return self.check_listed(driver, index),
            (State::Kernel, _) if entry.backoff.may_leave(now) => {}
            _ => return,
        }
        if self.is_full() {
            return self.stays(index, FallbackReason::Full);
        }
        let connections = driver.parts().0;
        if connections.phase(index) != Phase::Open
            || connections.is_paused(index)
            || !self.changes.take(now)
        {
            return;
        }
        if let Err(reason) = self.list(driver, index) {
            self.stays(index, reason);
        }
    }

    fn is_full(&self) -> bool {
        self.stats.bypassed >= self.bypassed_max
    }

    /// Records why the kernel keeps the connection.
    fn stays(&mut self, index: u32, reason: FallbackReason) {
        let entry = &mut self.entries[index as usize];
        entry.reason = Some(reason);
        entry.backoff.came_back(reason, self.now);
    }

    fn list<D: Lender>(&mut self, driver: &mut D, index: u32) -> Result<(), FallbackReason> {
        let stream = driver
            .socket(index)
            .as_ref()
            .ok_or(FallbackReason::Closing)?;
        let info = repair::info(stream).map_err(|_| FallbackReason::Closing)?;
        let entry = &mut self.entries[index as usize];
        entry.check(&info)?;
        // A backlogged client sends a whole window when it reopens. In our ring, others would wait behind that burst.
        if repair::unread(stream).is_ok_and(|count| count as usize >= LIGHT_BYTES_MAX) {
            return Err(FallbackReason::Heavy);
        }
        if entry.addresses.is_none() {
            let both = stream
                .local_addr()
                .and_then(|own| Ok((own, stream.peer_addr()?)));
            let (own, peer) = both.map_err(|_| FallbackReason::Closing)?;
            entry.tuple = Tuple::of(peer, own).ok_or(FallbackReason::Ipv6)?;
            let original = repair::original_destination(stream);
            if original.is_some_and(|original| Tuple::of(peer, original) != Some(entry.tuple)) {
                return Err(FallbackReason::Nat);
            }
            entry.addresses = Some((own, peer));
        }
        let (peer, own) = entry.tuple.hosts();
        let (nic, hop) = self
            .routes
            .route(own, peer)
            .map_err(|_| FallbackReason::Busy)?;
        if nic != self.nic.index {
            return Err(FallbackReason::Elsewhere);
        }
        let next_hop = self.routes.hardware_address(&self.nic.name, hop);
        entry.next_hop = next_hop.ok_or(FallbackReason::Busy)?;
        entry.out_of_order = info.out_of_order;
        entry.data_segments = info.data_segments;
        entry.checked_at = self.now;
        self.bypassed
            .insert(&entry.tuple.0, index)
            .map_err(|_| FallbackReason::Ring)?;
        self.by_tuple.insert(entry.tuple, index);
        entry.state = State::Listed;
        entry.passed = 0;
        Ok(())
    }

    /// Asks the kernel again where it sends the frames of a connection whose peer does not answer. Perhaps another router
    /// has the next hop's address now.
    pub(crate) fn refresh_route<D: Lender>(&mut self, driver: &mut D, index: u32) {
        let entry = &mut self.entries[index as usize];
        let (peer, own) = entry.tuple.hosts();
        let Ok((nic, hop)) = self.routes.route(own, peer) else {
            return;
        };
        if nic != self.nic.index {
            self.fall_back_soon(driver, index, FallbackReason::Elsewhere);
            return;
        }
        let next_hop = self.routes.hardware_address(&self.nic.name, hop);
        if let (Some(flow), Some(next_hop)) = (&mut entry.flow, next_hop) {
            flow.route.peer_mac = next_hop;
        }
    }

    /// Notices that the requests of a listed connection arrive through another NIC. Otherwise an operator would
    /// never learn why the kernel has it.
    fn check_listed<D: Lender>(&mut self, driver: &mut D, index: u32) {
        const CHECK_US: u64 = 1_000_000;
        /// Some may have been on their way when the connection was listed.
        const SEGMENTS_MAX: u32 = 2;
        let entry = &mut self.entries[index as usize];
        if self.now < entry.checked_at + CHECK_US {
            return;
        }
        entry.checked_at = self.now;
        let info = driver.socket(index).as_ref().map(repair::info);
        let Some(Ok(info)) = info else { return };
        let arrived = info.data_segments.wrapping_sub(entry.data_segments);
        if arrived > entry.passed + SEGMENTS_MAX {
            self.unlist(index);
            self.stays(index, FallbackReason::Elsewhere);
        }
    }

    /// Notices that requests of a connection in user space reach the kernel instead: the NIC has more receive queues than
    /// at the start, or its driver was loaded again. The kernel's held socket drops them.
    ///
    /// Also notices that the held socket was closed from outside, as with `ss -K`.
    fn check_bypassed<D: Lender>(&mut self, driver: &mut D, index: u32) {
        const CHECK_US: u64 = 200_000;
        let entry = &mut self.entries[index as usize];
        if self.now < entry.checked_at + CHECK_US {
            return;
        }
        entry.checked_at = self.now;
        let info = driver.socket(index).as_ref().map(repair::info);
        let Some(Ok(info)) = info else { return };
        if !info.is_established {
            let reason = CloseReason::Error(libc::ECONNABORTED);
            driver.parts().0.abort(index, reason);
        } else if info.data_segments != entry.data_segments {
            self.fall_back_soon(driver, index, FallbackReason::Ring);
        }
    }

    /// Counts a frame without bytes. Acknowledgements for a listed connection pass through user space. So a connection
    /// that receives much and sends little should stay with the kernel only.
    pub(crate) fn passed(&mut self, index: u32) {
        const PASSED_MAX: u32 = 16;
        let entry = &mut self.entries[index as usize];
        entry.passed += 1;
        if entry.passed > PASSED_MAX {
            self.unlist(index);
            self.stays(index, FallbackReason::Busy);
        }
    }

    /// Sends the connection's frames to the kernel from now on. Frames that are already in our ring are passed on when
    /// they are read.
    pub(crate) fn unlist(&mut self, index: u32) {
        let entry = &mut self.entries[index as usize];
        if entry.state == State::Kernel {
            return;
        }
        entry.state = State::Kernel;
        self.watcher.remove(index);
        // A client may already have connected again from the same port.
        if self.by_tuple.get(&entry.tuple) == Some(&index) {
            // This fails only if the map cannot be changed. Then the frames take the longer way, which does no harm.
            let _ = self.bypassed.remove(&entry.tuple.0);
            self.by_tuple.remove(&entry.tuple);
        }
    }

    /// Takes the connection from the kernel. `held` is its next frame, which the kernel has not seen.
    pub(crate) fn take<D: Lender>(
        &mut self,
        driver: &mut D,
        held: &Held,
    ) -> Result<(), FallbackReason> {
        let index = held.index;
        // More may be listed, because only some of the sessions send something.
        if self.is_full() {
            return Err(FallbackReason::Full);
        }
        if driver.parts().0.phase(index) != Phase::Open {
            return Err(FallbackReason::Closing);
        }
        if !driver.lets_go(index) {
            return Err(FallbackReason::Busy);
        }
        let bytes = self.queues[held.queue].bytes(&held.received);
        let segment =
            frame::read(bytes, self.is_unfinished_allowed).map_err(|error| match error {
                Unusual::Damaged => FallbackReason::OddFrame,
                Unusual::ForKernel(reason) => reason,
            })?;
        let entry = &mut self.entries[index as usize];
        let route = Route {
            own_mac: segment.own_mac,
            // Requests may come from another router, or from another address of the same one.
            peer_mac: entry.next_hop,
            tuple: entry.tuple,
        };
        let stream = driver
            .socket(index)
            .as_ref()
            .ok_or(FallbackReason::Closing)?;
        let mut info = repair::info(stream).map_err(|_| FallbackReason::Closing)?;
        entry.check(&info)?;
        if info.is_sending {
            // The client has the last answer, and says so in this frame only. If the kernel did not learn it, its held
            // socket would repeat this answer for minutes.
            let (acknowledgement, length) = acknowledgement(&segment, &route);
            let handed_over = self.returned.inject(&acknowledgement[..length]);
            handed_over.map_err(|_| FallbackReason::Busy)?;
            info = repair::info(stream).map_err(|_| FallbackReason::Closing)?;
            if info.is_sending {
                return Err(FallbackReason::Busy);
            }
        }
        // The kernel may keep a later segment, and then we could not tell the peer what is missing.
        if std::mem::replace(&mut entry.out_of_order, info.out_of_order) != info.out_of_order {
            return Err(FallbackReason::Gap);
        }
        let saved = repair::hold(stream, &info)
            .map_err(|_| FallbackReason::Repair)?
            .ok_or(FallbackReason::Busy)?;
        match Flow::take(&saved, route, &segment, self.now) {
            Ok(mut flow) => {
                flow.is_heard = self.is_heard;
                self.watcher
                    .record(index, self.nic.index, &route, flow.sequences());
                entry.flow = Some(flow);
            }
            Err(reason) => {
                repair::release(stream);
                return Err(reason);
            }
        }
        entry.state = State::Bypassed;
        entry.data_segments = info.data_segments;
        entry.returning = None;
        entry.return_at = 0;
        entry.backoff.left(self.now);
        self.stats.taken += 1;
        self.stats.bypassed += 1;
        Ok(())
    }

    /// Leaves a connection with the kernel that user space was about to take.
    pub(crate) fn stay<D: Lender>(&mut self, driver: &mut D, index: u32, reason: FallbackReason) {
        self.unlist(index);
        self.stays(index, reason);
        driver.parts().0.lend(index, false);
        driver.take_back(index, false);
    }

    /// Returns a connection to the kernel in this duty cycle if there is time, otherwise in one of the next. Until then,
    /// user space goes on. Returns whether the kernel has it.
    pub(crate) fn fall_back_soon<D: Lender>(
        &mut self,
        driver: &mut D,
        index: u32,
        reason: FallbackReason,
    ) -> bool {
        if self.changes_left > 0 && self.fall_back(driver, index, reason) {
            return true;
        }
        self.entries[index as usize].returning.get_or_insert(reason);
        self.watch_time(index);
        false
    }

    /// Returns a connection to the kernel, which continues it with everything that waited in user space.
    ///
    /// Returns false if the kernel cannot take it, for example because it has no route to the client for a moment. Then
    /// user space goes on, and the next attempt follows later. The kernel would not end such a connection either.
    /// A connection that is being aborted, or whose driver ends, is reset instead.
    pub(crate) fn fall_back<D: Lender>(
        &mut self,
        driver: &mut D,
        index: u32,
        reason: FallbackReason,
    ) -> bool {
        let is_last_chance = self.is_ending || driver.parts().0.phase(index) == Phase::Aborting;
        let entry = &mut self.entries[index as usize];
        let (Some(flow), Some(addresses)) = (&mut entry.flow, entry.addresses) else {
            return true;
        };
        if self.now < entry.return_at && !is_last_chance {
            return false;
        }
        self.changes_left = self.changes_left.saturating_sub(1);
        let connections = driver.parts().0;
        let mut send = |segment: Outgoing, route: &Route, connections: &Connections| {
            let payload = connections.out_bytes(index, segment.offset, segment.length);
            let queue = &mut self.queues[entry.queue];
            queue.send(|out| {
                let length = frame::write(out, route, &segment.header, payload);
                self.capture.add(&out[..length], self.now);
                length
            });
            queue.kick();
        };
        if let Some(last) = flow.poll_farewell(self.now) {
            send(last, &flow.route, connections);
        }
        // An operator's request must outlast the reasons that arise while the fallback fails.
        let reason = entry
            .returning
            .filter(|&it| it == FallbackReason::Asked)
            .unwrap_or(reason);
        let (saved, sent) = (flow.save(self.now), flow.in_flight());
        let held = driver.socket(index).take();
        let held = held.expect("a bypassed connection keeps its socket");
        let unacknowledged = driver.parts().0.out_bytes(index, 0, sent);
        let (peer, own) = entry.tuple.hosts();
        let route = self.routes.route(own, peer);
        let outcome = route
            .map_err(FallbackError::at("find a route to the client"))
            .and_then(|(interface, _)| {
                repair::fall_back(&held, addresses, interface, D::MODE, &saved, unacknowledged)
            });
        let error = match outcome {
            Ok(stream) => {
                *driver.socket(index) = Some(stream);
                self.stats.returned += 1;
                None
            }
            Err(error) => {
                *driver.socket(index) = Some(held);
                self.stats.fallbacks_failed += 1;
                self.stats.last_failure = Some((entry.label, error));
                if !is_last_chance {
                    entry.returning = Some(reason);
                    entry.return_at = self.now + RETURN_AGAIN_US;
                    self.watch_time(index);
                    return false;
                }
                // The held socket closes silently, so user space must tell the client.
                let connections = driver.parts().0;
                if connections.close_reason(index) != Some(CloseReason::Reset) {
                    send(flow.reset(self.now), &flow.route, connections);
                }
                Some(error)
            }
        };
        entry.flow = None;
        entry.returning = None;
        let connections = driver.parts().0;
        connections.lend(index, false);
        if error.is_none() && sent > 0 {
            connections.sent(index, sent);
        }
        self.unlist(index);
        self.stays(index, reason);
        self.stats.bypassed -= 1;
        driver.take_back(index, true);
        if let Some(error) = error {
            driver
                .parts()
                .0
                .abort(index, CloseReason::Error(error.errno));
        }
        true
    }

    /// Returns every connection at once, because the driver ends or its owner asks for it.
    pub(crate) fn fall_back_all<D: Lender>(&mut self, driver: &mut D, reason: FallbackReason) {
        self.is_ending = reason == FallbackReason::Closing;
        for index in 0..self.entries.len() as u32 {
            self.fall_back_one(driver, index, reason);
        }
        self.handle_held(driver);
    }

    /// Returns one connection, whatever its state.
    pub(crate) fn fall_back_one<D: Lender>(
        &mut self,
        driver: &mut D,
        index: u32,
        reason: FallbackReason,
    ) {
        match self.entries[index as usize].state {
            State::Bypassed => {
                self.fall_back(driver, index, reason);
            }
            State::Leaving => self.stay(driver, index, reason),
            State::Listed => {
                self.unlist(index);
                self.stays(index, reason);
            }
            State::Kernel => self.stays(index, reason),
        }
    }
}

impl DataPath {
    pub(crate) fn enable_bypass(&mut self, index: Option<u32>) {
        let chosen = match index {
            Some(index) => &mut self.entries[index as usize..=index as usize],
            None => &mut self.entries[..],
        };
        for entry in chosen {
            entry.backoff.forgive();
            entry.returning = None;
        }
    }

    /// Handles a request from another thread. Returns false if connections have still to return to the kernel.
    pub(crate) fn execute<D: Lender>(
        &mut self,
        driver: &mut D,
        command: BypassCommand,
        view: &mut BypassView,
    ) -> bool {
        let (BypassCommand::FallBack(label) | BypassCommand::Enable(label)) = command else {
            if command == BypassCommand::Capture {
                view.packets_missed = self.capture.exchange(&mut view.packets, self.now);
            }
            self.describe(driver, view);
            return true;
        };
        if label.is_none() {
            self.is_off = matches!(command, BypassCommand::FallBack(_));
        }
        let mut is_done = true;
        for at in 0..self.logged_in.len() {
            let index = self.logged_in[at];
            let entry = &self.entries[index as usize];
            if label.is_some_and(|label| label != entry.label) {
                continue;
            }
            match (command, entry.state) {
                (BypassCommand::Enable(_), _) => self.enable_bypass(Some(index)),
                (_, State::Bypassed) => {
                    self.entries[index as usize].returning = Some(FallbackReason::Asked);
                    let is_back = self.fall_back_soon(driver, index, FallbackReason::Asked);
                    // If the kernel cannot take it now, the answer shows this.
                    is_done &= is_back || self.entries[index as usize].return_at > self.now;
                }
                _ => self.fall_back_one(driver, index, FallbackReason::Asked),
            }
        }
        if is_done {
            self.describe(driver, view);
        }
        is_done
    }

    fn describe<D: Lender>(&self, driver: &mut D, view: &mut BypassView) {
        view.stats = self.stats;
        view.frames_lost = self.queues.iter().map(Queue::lost).sum();
        let room = view.sessions.capacity();
        for &index in self.logged_in.iter().take(room) {
            if !self.is_gone(driver, index) {
                let label = self.entries[index as usize].label;
                view.sessions.push((label, self.path_status(index)));
            }
        }
    }

    pub(crate) fn path_status(&self, index: u32) -> PathStatus {
        let entry = &self.entries[index as usize];
        PathStatus {
            is_bypassed: entry.state == State::Bypassed,
            reason: entry.reason,
        }
    }
}

impl Entry {
    /// Checks whether user space can carry this connection, and whether it gains by it.
    fn check(&mut self, info: &Info) -> Result<(), FallbackReason> {
        if !info.is_established {
            return Err(FallbackReason::Closing);
        }
        if info.uses_ecn {
            return Err(FallbackReason::Ecn);
        }
        if info.has_microsecond_timestamps {
            return Err(FallbackReason::MicrosecondTimestamps);
        }
        // The MTU was checked at the start, but may have been raised since. The peer keeps to the MSS of the handshake.
        if info.advertised_mss > MSS_MAX {
            return Err(FallbackReason::Mtu);
        }
        // A new socket has measured nothing, and later perhaps only how long a quiet client delays its acknowledgements.
        self.round_trip_us = self.round_trip_us.min(info.round_trip_us);
        if self.round_trip_us > ROUND_TRIP_US_MAX && self.round_trip_us != u32::MAX {
            return Err(FallbackReason::Far);
        }
        Ok(())
    }
}

/// The frame of a segment without its payload, and its length.
fn acknowledgement(
    segment: &Segment<'_>,
    route: &Route,
) -> ([u8; frame::HEADERS_BYTES_MAX], usize) {
    let from_peer = Route {
        own_mac: route.peer_mac,
        peer_mac: route.own_mac,
        tuple: route.tuple.reversed(),
    };
    let header = Header {
        sequence: segment.sequence,
        acknowledgement: segment.acknowledgement,
        flags: frame::ACKNOWLEDGE,
        window: segment.window,
        timestamps: segment.timestamps,
    };
    let mut out = [0; frame::HEADERS_BYTES_MAX];
    let length = frame::write(&mut out, &from_peer, &header, [b"", b""]);
    (out, length)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Story: each return gives a connection a new socket, which has not measured a round trip. The largest possible
    /// number stood for "not measured", so the client counted as far away. Later the only sample was the time for which
    /// a quiet client delays its acknowledgements, and its session stayed with the kernel for good.
    #[test]
    fn a_near_client_stays_near_when_its_socket_is_new() {
        let (mut near, mut far) = (Entry::new(), Entry::new());
        let measured = |round_trip_us| Info {
            is_established: true,
            round_trip_us,
            ..Info::default()
        };
        for round_trip_us in [u32::MAX, 80, u32::MAX, 40_000] {
            assert_eq!(near.check(&measured(round_trip_us)), Ok(()));
        }
        assert_eq!(far.check(&measured(40_000)), Err(FallbackReason::Far));
    }
}
