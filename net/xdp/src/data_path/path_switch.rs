//! Moves connections between the kernel and user space: registration in the XDP map, takeover and
//! fallback.

use super::arrivals::Held;
use super::attachment::Attachment;
use super::{DataPath, Entry, ROUND_TRIP_US_MAX, SCAN_BATCH, State};
use crate::flow::{Flow, Outgoing};
use crate::frame::{self, FallbackReason, Header, Route, Segment, Tuple, Unusual};
use crate::kernel::tcp_repair::{self, FallbackError, Info};
use crate::requests::{BypassCommand, BypassView};
use crate::self_test;
use crate::setup::Traffic;
use crate::status::{BypassStats, PathStatus};
use lockstep_net::lending::{Lender, Phase};
use lockstep_net::{BypassLabel, CloseReason, Connections};

/// If a connection cannot return to the kernel, the next attempt comes after this time.
const FALLBACK_RETRY_US: u64 = 100_000;
/// The MSS for an MTU of 1,500. The kernel drops packets that do not fit into a frame of the receive ring.
const MSS_MAX: u32 = 1_460;

impl DataPath {
    /// Scans some logged-in connections for those that can be registered, have closed, or are idle.
    pub(crate) fn scan<D: Lender>(&mut self, driver: &mut D) {
        while let Some(index) = driver.parts().0.next_eligible() {
            if let Some(label) = driver.parts().0.bypass_label(index) {
                self.add_eligible(driver, index, label);
            }
        }
        for _ in 0..SCAN_BATCH.min(self.logged_in.len()) {
            let position = self.scan_next % self.logged_in.len();
            let index = self.logged_in[position];
            if self.is_gone(driver, index) {
                self.unregister(index);
                self.entries[index as usize].is_logged_in = false;
                self.logged_in.swap_remove(position);
                if self.logged_in.is_empty() {
                    return;
                }
                continue;
            }
            self.scan_next = position + 1;
            self.consider(driver, index);
        }
    }

    pub(crate) fn is_gone<D: Lender>(&self, driver: &mut D, index: u32) -> bool {
        let entry = &self.entries[index as usize];
        let connections = driver.parts().0;
        let is_other =
            connections.phase(index) == Phase::Free || connections.id(index).generation() != entry.generation;
        debug_assert!(!is_other || entry.flow.is_none(), "a connection falls back before it closes");
        is_other
    }

    /// Adds a connection that is eligible for bypass.
    fn add_eligible<D: Lender>(&mut self, driver: &mut D, index: u32, label: BypassLabel) {
        // The last connection of this slot may still be registered.
        if self.is_gone(driver, index) {
            self.unregister(index);
        }
        let generation = driver.parts().0.id(index).generation();
        let entry = &mut self.entries[index as usize];
        assert!(entry.flow.is_none() || entry.label.is_link() == label.is_link(), "the two kinds are counted apart");
        entry.label = label;
        if entry.generation != generation {
            entry.generation = generation;
            entry.addresses = None;
            entry.backoff = Default::default();
            entry.reason = None;
            entry.out_of_order = 0;
            entry.round_trip_us = u32::MAX;
            if self.is_off {
                self.record_fallback_reason(index, FallbackReason::Requested);
            }
        }
        let entry = &mut self.entries[index as usize];
        if !std::mem::replace(&mut entry.is_logged_in, true) {
            self.logged_in.push(index);
        }
        self.consider(driver, index);
    }

    /// Registers an eligible connection, or makes an idle one fall back.
    fn consider<D: Lender>(&mut self, driver: &mut D, index: u32) {
        let now = self.now;
        let entry = &mut self.entries[index as usize];
        let is_forbidden = driver.parts().0.bypass_label(index).is_none();
        match (entry.state, &entry.flow) {
            (State::Kernel, _) if is_forbidden => return,
            _ if is_forbidden => return self.fall_back_one(driver, index, FallbackReason::NoVote),
            (State::Bypassed, Some(flow)) if flow.is_idle(now) => {
                self.fall_back_soon(driver, index, FallbackReason::Idle);
                return;
            }
            (State::Bypassed, _) => return self.check_bypassed(driver, index),
            (State::Registered, _) => return self.check_registered(driver, index),
            (State::Kernel, _) if entry.backoff.may_take_over(now) => {}
            _ => return,
        }
        if self.is_full(index) {
            return self.record_fallback_reason(index, FallbackReason::Full);
        }
        let connections = driver.parts().0;
        if connections.phase(index) != Phase::Open || connections.is_paused(index) || !self.limiter.take(now) {
            return;
        }
        if let Err(reason) = self.register(driver, index) {
            self.record_fallback_reason(index, reason);
        }
    }

    /// Sessions and links are counted apart, so that a gateway's links take no session's place.
    fn is_full(&self, index: u32) -> bool {
        let BypassStats { bypassed, links, .. } = self.stats;
        let count = if self.entries[index as usize].label.is_link() { links } else { bypassed - links };
        count >= self.bypassed_max
    }

    /// Records why the kernel keeps the connection.
    fn record_fallback_reason(&mut self, index: u32, reason: FallbackReason) {
        let entry = &mut self.entries[index as usize];
        entry.reason = Some(reason);
        // A link lasts for weeks, and its route may come back.
        let is_rerouted_link = entry.label.is_link() && reason == FallbackReason::OtherNic;
        entry.backoff.record_fallback(if is_rerouted_link { FallbackReason::Loss } else { reason }, self.now);
    }

    fn register<D: Lender>(&mut self, driver: &mut D, index: u32) -> Result<(), FallbackReason> {
        let stream = driver.socket(index).as_ref().ok_or(FallbackReason::Closing)?;
        let info = tcp_repair::info(stream).map_err(|_| FallbackReason::Closing)?;
        let entry = &mut self.entries[index as usize];
        entry.check(&info)?;
        // A backlogged client sends a whole window when it reopens. In our ring, others would wait behind that burst.
        if tcp_repair::unread(stream).is_ok_and(|count| count as usize >= self.limits.heavy_bytes_min) {
            return Err(FallbackReason::Heavy);
        }
        if entry.addresses.is_none() {
            let both = stream.local_addr().and_then(|own| Ok((own, stream.peer_addr()?)));
            let (own, peer) = both.map_err(|_| FallbackReason::Closing)?;
            entry.tuple = Tuple::of(peer, own).ok_or(FallbackReason::Ipv6)?;
            let original = tcp_repair::original_destination(stream);
            // The first packet went to the peer if this side has opened the connection.
            let is_end = |address| [Tuple::of(peer, address), Tuple::of(address, own)].contains(&Some(entry.tuple));
            if original.is_some_and(|original| !is_end(original)) {
                return Err(FallbackReason::Nat);
            }
            // For sessions, the preflight check has done this.
            if original.is_some() && entry.label.is_link() && self.is_conntrack_strict {
                return Err(FallbackReason::Firewall);
            }
            entry.addresses = Some((own, peer));
        }
        let (peer, own) = entry.tuple.hosts();
        let (nic, hop) = self.routes.route(own, peer).map_err(|_| FallbackReason::Busy)?;
        entry.nic = self.nics.iter().position(|it| it.nic.index == nic).ok_or(FallbackReason::OtherNic)?;
        let attachment = &self.nics[entry.nic];
        let next_hop = self.routes.hardware_address(&attachment.nic.name, hop);
        entry.next_hop = next_hop.ok_or(FallbackReason::Busy)?;
        entry.out_of_order = info.out_of_order;
        entry.data_segments = info.data_segments;
        entry.checked_at = self.now;
        attachment.registered.insert(&entry.tuple.0, index).map_err(|_| FallbackReason::Ring)?;
        self.by_tuple.insert(entry.tuple, index);
        entry.state = State::Registered;
        entry.passed = 0;
        Ok(())
    }

    /// Looks up the next hop again for a connection whose peer sends no ACK. Another router may
    /// have its address now.
    pub(crate) fn refresh_route<D: Lender>(&mut self, driver: &mut D, index: u32) {
        let entry = &mut self.entries[index as usize];
        let (peer, own) = entry.tuple.hosts();
        let Ok((nic, hop)) = self.routes.route(own, peer) else {
            return;
        };
        let own_nic = &self.nics[entry.nic].nic;
        if nic != own_nic.index {
            self.fall_back_soon(driver, index, FallbackReason::OtherNic);
            return;
        }
        let flow = entry.flow.as_mut().expect("only a bypassed connection has timers");
        if let Some(next_hop) = self.routes.hardware_address(&own_nic.name, hop) {
            flow.route.peer_mac = next_hop;
        } else {
            // The kernel resolves a next hop only for a packet that it sends itself. The next retransmission uses it.
            let mut out = [0; frame::HEADERS_BYTES_MAX];
            let header = flow.acknowledgement(self.now).header;
            let length = frame::write(&mut out, &flow.route, &header, [b"", b""]);
            let _ = self.returned.inject(&out[..length]);
        }
    }

    /// Detects that the requests of a registered connection arrive through another NIC, so that an
    /// operator can see why it is not bypassed.
    fn check_registered<D: Lender>(&mut self, driver: &mut D, index: u32) {
        const CHECK_US: u64 = 1_000_000;
        /// Some may have been in flight when the connection was registered.
        const SEGMENTS_MAX: u32 = 2;
        let entry = &mut self.entries[index as usize];
        if self.now < entry.checked_at + CHECK_US {
            return;
        }
        entry.checked_at = self.now;
        let info = driver.socket(index).as_ref().map(tcp_repair::info);
        let Some(Ok(info)) = info else { return };
        let arrived = info.data_segments.wrapping_sub(entry.data_segments);
        if arrived > entry.passed + SEGMENTS_MAX {
            self.unregister(index);
            self.record_fallback_reason(index, FallbackReason::OtherNic);
        }
    }

    /// Detects that requests of a connection in user space reach the kernel instead: the NIC has more receive queues
    /// than at the start, or its driver was loaded again. The kernel's held socket drops them.
    ///
    /// Also detects that the held socket was closed from outside, as with `ss -K`.
    fn check_bypassed<D: Lender>(&mut self, driver: &mut D, index: u32) {
        const CHECK_US: u64 = 200_000;
        let entry = &mut self.entries[index as usize];
        if self.now < entry.checked_at + CHECK_US {
            return;
        }
        entry.checked_at = self.now;
        let info = driver.socket(index).as_ref().map(tcp_repair::info);
        let Some(Ok(info)) = info else { return };
        if !info.is_established {
            let reason = CloseReason::Error(libc::ECONNABORTED);
            driver.parts().0.abort(index, reason);
        } else if info.data_segments != entry.data_segments {
            self.fall_back_soon(driver, index, FallbackReason::Ring);
        }
    }

    /// Counts a frame without payload. ACKs for a registered connection pass through user space, so
    /// a connection that receives much and sends little should stay with the kernel.
    pub(crate) fn count_pure_ack(&mut self, index: u32) {
        const PASSED_MAX: u32 = 16;
        let entry = &mut self.entries[index as usize];
        entry.passed += 1;
        if entry.passed > PASSED_MAX {
            self.unregister(index);
            self.record_fallback_reason(index, FallbackReason::Busy);
        }
    }

    /// Sends the connection's frames to the kernel from now on. Frames that are already in our ring are passed on when
    /// they are read.
    pub(crate) fn unregister(&mut self, index: u32) {
        let entry = &mut self.entries[index as usize];
        if entry.state == State::Kernel {
            return;
        }
        entry.state = State::Kernel;
        self.watcher.remove(index);
        // A client may already have connected again from the same port.
        if self.by_tuple.get(&entry.tuple) == Some(&index) {
            // This fails only if the map cannot be changed. Then the frames take the longer way, which does no harm.
            let _ = self.nics[entry.nic].registered.remove(&entry.tuple.0);
            self.by_tuple.remove(&entry.tuple);
        }
    }

    /// Takes the connection from the kernel. `held` is its next frame, which the kernel has not seen.
    pub(crate) fn take_over<D: Lender>(&mut self, driver: &mut D, held: &Held) -> Result<(), FallbackReason> {
        let index = held.index;
        // More may be registered, because only some of the sessions send something.
        if self.is_full(index) {
            return Err(FallbackReason::Full);
        }
        if driver.parts().0.phase(index) != Phase::Open {
            return Err(FallbackReason::Closing);
        }
        if !driver.try_release(index) {
            return Err(FallbackReason::Busy);
        }
        let queue = &self.queues[held.queue];
        let segment =
            frame::read(queue.bytes(&held.received), queue.allows_partial_checksum).map_err(|error| match error {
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
        let stream = driver.socket(index).as_ref().ok_or(FallbackReason::Closing)?;
        let mut info = tcp_repair::info(stream).map_err(|_| FallbackReason::Closing)?;
        entry.check(&info)?;
        if info.is_sending {
            // Only this frame acknowledges the last response. Unless the kernel gets the ACK, its
            // held socket would retransmit that response for minutes.
            let (acknowledgement, length) = acknowledgement(&segment, &route);
            let handed_over = self.returned.inject(&acknowledgement[..length]);
            handed_over.map_err(|_| FallbackReason::Busy)?;
            info = tcp_repair::info(stream).map_err(|_| FallbackReason::Closing)?;
            if info.is_sending {
                return Err(FallbackReason::Busy);
            }
        }
        // The kernel may hold an out-of-order segment, which user space could not report to the
        // peer.
        if std::mem::replace(&mut entry.out_of_order, info.out_of_order) != info.out_of_order {
            return Err(FallbackReason::Gap);
        }
        let saved = tcp_repair::hold(stream, &info).map_err(|_| FallbackReason::Repair)?.ok_or(FallbackReason::Busy)?;
        match Flow::take_over(&saved, route, &segment, self.now) {
            Ok(mut flow) => {
                flow.is_link = entry.label.is_link();
                // A link has another way to detect that our frames do not arrive.
                flow.has_seen_ack = self.has_seen_ack || flow.is_link;
                flow.set_limits(self.limits);
                self.watcher.record(index, self.nics[entry.nic].nic.index, &route, flow.sequences());
                entry.flow = Some(flow);
            }
            Err(reason) => {
                tcp_repair::release(stream);
                return Err(reason);
            }
        }
        entry.state = State::Bypassed;
        entry.data_segments = info.data_segments;
        entry.pending_fallback = None;
        entry.fallback_at = 0;
        entry.backoff.record_takeover(self.now);
        self.stats.taken += 1;
        self.stats.bypassed += 1;
        self.stats.links += u64::from(entry.label.is_link());
        Ok(())
    }

    /// Leaves a connection with the kernel that user space was about to take.
    pub(crate) fn cancel_takeover<D: Lender>(&mut self, driver: &mut D, index: u32, reason: FallbackReason) {
        self.unregister(index);
        self.record_fallback_reason(index, reason);
        driver.parts().0.lend(index, false);
        driver.take_back(index, false);
    }

    /// Returns a connection to the kernel in this duty cycle if there is time, otherwise in one of the next. Until
    /// then, user space continues. Returns whether the kernel has it.
    pub(crate) fn fall_back_soon<D: Lender>(&mut self, driver: &mut D, index: u32, reason: FallbackReason) -> bool {
        if self.path_switches_left > 0 && self.fall_back(driver, index, reason) {
            return true;
        }
        self.entries[index as usize].pending_fallback.get_or_insert(reason);
        self.arm_timer(index);
        false
    }

    /// Returns a connection to the kernel, which continues it with everything that waited in user space.
    ///
    /// Returns false if the kernel cannot take it, for example because it has no route to the client for a moment. Then
    /// user space continues, and the next attempt follows later. The kernel would not end such a connection either.
    /// A connection that is being aborted, or whose driver ends, is reset instead.
    pub(crate) fn fall_back<D: Lender>(&mut self, driver: &mut D, index: u32, reason: FallbackReason) -> bool {
        if self.entries[index as usize].flow.is_some()
            && driver.parts().0.close_reason(index) == Some(CloseReason::Reset)
        {
            // The connection has no state left to restore. The kernel gets the held socket, which closes silently.
            self.stats.reset += 1;
            self.end_flow(driver, index, FallbackReason::Reset, 0);
            return true;
        }
        let is_last_chance = self.is_ending || driver.parts().0.phase(index) == Phase::Aborting;
        let entry = &mut self.entries[index as usize];
        let (Some(flow), Some(addresses)) = (&mut entry.flow, entry.addresses) else {
            return true;
        };
        if self.now < entry.fallback_at && !is_last_chance {
            return false;
        }
        self.path_switches_left = self.path_switches_left.saturating_sub(1);
        let connections = driver.parts().0;
        let mut send = |segment: Outgoing, route: &Route, connections: &Connections| {
            let payload = connections.out_bytes(index, segment.offset, segment.length);
            let queue = &self.queues[entry.queue];
            queue.send(|out| {
                let length = frame::write(out, route, &segment.header, payload);
                self.capture.add(&out[..length], self.now);
                length
            });
            queue.kick();
        };
        if let Some(last) = flow.poll_final_segment(self.now) {
            send(last, &flow.route, connections);
        }
        // An operator's request must outlast the reasons that arise while the fallback fails.
        let reason = entry.pending_fallback.filter(|&it| it == FallbackReason::Requested).unwrap_or(reason);
        let saved = flow.save(self.now);
        let sent = flow.in_flight();
        let held = driver.socket(index).take();
        let held = held.expect("a bypassed connection keeps its socket");
        let unacknowledged = driver.parts().0.out_bytes(index, 0, sent);
        let (peer, own) = entry.tuple.hosts();
        let route = self.routes.route(own, peer);
        let outcome = route.map_err(FallbackError::at("find a route to the client")).and_then(|(interface, _)| {
            tcp_repair::fall_back(&held, addresses, interface, D::MODE, &saved, unacknowledged)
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
                    entry.pending_fallback = Some(reason);
                    entry.fallback_at = self.now + FALLBACK_RETRY_US;
                    self.arm_timer(index);
                    return false;
                }
                // The held socket closes silently, so user space must send the RST.
                send(flow.reset(self.now), &flow.route, driver.parts().0);
                Some(error)
            }
        };
        self.end_flow(driver, index, reason, if error.is_none() { sent } else { 0 });
        if let Some(error) = error {
            driver.parts().0.abort(index, CloseReason::Error(error.errno));
        }
        true
    }

    /// Returns a bypassed connection's slot to the driver. The kernel has taken `sent` bytes of its send buffer.
    fn end_flow<D: Lender>(&mut self, driver: &mut D, index: u32, reason: FallbackReason, sent: usize) {
        let entry = &mut self.entries[index as usize];
        entry.flow = None;
        entry.pending_fallback = None;
        self.stats.bypassed -= 1;
        self.stats.links -= u64::from(entry.label.is_link());
        let connections = driver.parts().0;
        connections.lend(index, false);
        if sent > 0 {
            connections.sent(index, sent);
        }
        self.unregister(index);
        self.record_fallback_reason(index, reason);
        driver.take_back(index, true);
    }

    /// Returns every connection at once, because the driver ends or its owner requests it.
    pub(crate) fn fall_back_all<D: Lender>(&mut self, driver: &mut D, reason: FallbackReason) {
        self.is_ending = reason == FallbackReason::Closing;
        for index in 0..self.entries.len() as u32 {
            self.fall_back_one(driver, index, reason);
        }
        self.handle_held(driver);
    }

    /// Returns one connection, whatever its state.
    pub(crate) fn fall_back_one<D: Lender>(&mut self, driver: &mut D, index: u32, reason: FallbackReason) {
        match self.entries[index as usize].state {
            State::Bypassed => {
                self.fall_back(driver, index, reason);
            }
            State::TakingOver => self.cancel_takeover(driver, index, reason),
            State::Registered => {
                self.unregister(index);
                self.record_fallback_reason(index, reason);
            }
            State::Kernel => self.record_fallback_reason(index, reason),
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
            entry.backoff.reset();
            entry.pending_fallback = None;
        }
    }

    /// Handles a request from another thread. Returns false if connections have still to return to the kernel.
    pub(crate) fn execute<D: Lender>(&mut self, driver: &mut D, command: BypassCommand, view: &mut BypassView) -> bool {
        let (BypassCommand::FallBack(label) | BypassCommand::Enable(label)) = command else {
            if command == BypassCommand::Capture {
                view.packets_missed = self.capture.exchange(&mut view.packets, self.now);
            }
            self.describe(driver, view);
            return true;
        };
        if label.is_none() {
            self.is_off = matches!(command, BypassCommand::FallBack(_));
            self.is_conntrack_strict = self_test::is_conntrack_strict();
        }
        let mut is_done = true;
        for at in 0..self.logged_in.len() {
            let index = self.logged_in[at];
            let entry = &self.entries[index as usize];
            if label.is_some_and(|session| BypassLabel::Session(session) != entry.label) {
                continue;
            }
            match (command, entry.state) {
                (BypassCommand::Enable(_), _) => self.enable_bypass(Some(index)),
                (_, State::Bypassed) => {
                    self.entries[index as usize].pending_fallback = Some(FallbackReason::Requested);
                    let is_back = self.fall_back_soon(driver, index, FallbackReason::Requested);
                    // If the kernel cannot take it now, the response shows this.
                    is_done &= is_back || self.entries[index as usize].fallback_at > self.now;
                }
                _ => self.fall_back_one(driver, index, FallbackReason::Requested),
            }
        }
        if is_done {
            self.describe(driver, view);
        }
        is_done
    }

    fn describe<D: Lender>(&self, driver: &mut D, view: &mut BypassView) {
        view.stats = self.stats;
        let is_guest = self.traffic == Traffic::Peers && self.nics.first().is_some_and(Attachment::is_shared);
        // The clients' data path reports the losses of a shared NIC.
        view.frames_lost = if is_guest { 0 } else { self.queues.iter().map(|queue| queue.lost()).sum() };
        let space = view.connections.capacity();
        for &index in self.logged_in.iter().take(space) {
            if !self.is_gone(driver, index) {
                let label = self.entries[index as usize].label;
                view.connections.push((label, self.path_status(index)));
            }
        }
    }

    pub(crate) fn path_status(&self, index: u32) -> PathStatus {
        let entry = &self.entries[index as usize];
        PathStatus { is_bypassed: entry.state == State::Bypassed, reason: entry.reason }
    }
}

impl Entry {
    /// Checks whether this connection can be bypassed, and whether it would benefit.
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
        // A new socket has measured nothing, and later perhaps only how long a quiet client delays its
        // acknowledgements.
        self.round_trip_us = self.round_trip_us.min(info.round_trip_us);
        if self.round_trip_us > ROUND_TRIP_US_MAX && self.round_trip_us != u32::MAX {
            return Err(FallbackReason::LongRoundTrip);
        }
        Ok(())
    }
}

/// The frame of a segment without its payload, and its length.
fn acknowledgement(segment: &Segment<'_>, route: &Route) -> ([u8; frame::HEADERS_BYTES_MAX], usize) {
    let from_peer = Route { own_mac: route.peer_mac, peer_mac: route.own_mac, tuple: route.tuple.reversed() };
    let header = Header {
        sequence: segment.sequence,
        acknowledgement: segment.acknowledgement,
        flags: frame::ACK,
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

    /// Regression: each fallback creates a socket without an RTT sample. `u32::MAX` stood for "not
    /// measured", so the RTT counted as too long. Later the only sample was an idle client's
    /// delayed ACK, and its session stayed with the kernel permanently.
    #[test]
    fn minimum_rtt_survives_a_new_socket() {
        let mut near = Entry::new();
        let mut far = Entry::new();
        let measured = |round_trip_us| Info { is_established: true, round_trip_us, ..Info::default() };
        for round_trip_us in [u32::MAX, 80, u32::MAX, 40_000] {
            assert_eq!(near.check(&measured(round_trip_us)), Ok(()));
        }
        assert_eq!(far.check(&measured(40_000)), Err(FallbackReason::LongRoundTrip));
    }
}
