//! The handler's MoldUDP64 input. A, B and retransmissions are alike: the first copy of a message wins.

use super::{FeedHandler, Phase};
use crate::feed::event::{Action, FeedEvent, Status};
use lockstep_wire::mold::{Packet, Request};

impl FeedHandler {
    /// Takes one datagram from a multicast group or a retransmission server.
    pub fn handle_datagram(&mut self, datagram: &[u8], now_ns: u64, emit: &mut impl FnMut(FeedEvent<'_>)) {
        if self.subscription.is_multicast() {
            self.apply_datagram(datagram, now_ns, emit);
            self.update_status(now_ns, emit);
        }
    }

    pub(super) fn apply_datagram(&mut self, datagram: &[u8], now_ns: u64, emit: &mut impl FnMut(FeedEvent<'_>)) {
        let Ok(packet) = Packet::parse(datagram) else {
            self.stats.ignored += 1;
            return;
        };
        let bytes_max = self.subscription.limits.buffer_bytes_max;
        match (self.phase, packet.session() == self.session) {
            (Phase::Following, true) => self.follow(&packet, datagram, now_ns, emit),
            (Phase::Ended, true) => {}
            (Phase::Locating | Phase::Joining, _) => self.backlog.push(datagram, bytes_max),
            (Phase::Following | Phase::Ended, false) => {
                self.stats.ignored += 1;
                // A recovery begins a session without ending the last one. An open gap is filled first.
                let may_leave = !self.reorder.has_gap() || self.status == Status::Stale;
                if may_leave && !self.is_past(&packet.session()) {
                    self.wants_probe = true;
                    self.backlog.push(datagram, bytes_max);
                }
            }
        }
    }

    fn follow(&mut self, packet: &Packet<'_>, datagram: &[u8], now_ns: u64, emit: &mut impl FnMut(FeedEvent<'_>)) {
        if packet.number() > self.next_number {
            self.reorder.hold(packet, datagram, now_ns);
        } else {
            self.apply_packet(packet, now_ns, emit);
            while let Some(held) = self.reorder.pop(self.next_number) {
                let packet = Packet::parse(&held).expect("it was parsed before it was held");
                self.apply_packet(&packet, now_ns, emit);
            }
        }
        if !self.reorder.track_gap(self.next_number, now_ns) {
            self.enter(Phase::Joining);
        }
    }

    /// Applies a packet that does not begin after the next message.
    fn apply_packet(&mut self, packet: &Packet<'_>, now_ns: u64, emit: &mut impl FnMut(FeedEvent<'_>)) {
        if packet.is_end_of_session() {
            self.end_session(packet.number(), emit);
        } else if packet.next_number() > self.next_number {
            for (payload, number) in packet.messages().zip(packet.number()..packet.next_number()) {
                self.deliver(number, payload, now_ns, emit);
            }
        } else if packet.count() > 0 {
            self.stats.duplicates += 1;
        } else if packet.number() == self.next_number {
            self.confirm(now_ns);
        }
    }

    pub(super) fn request_retransmissions(&mut self, now_ns: u64) {
        let nodes = &self.subscription.nodes;
        self.reorder.poll_requests(now_ns, |due| {
            let request = Request { session: self.session, number: due.number, count: due.count };
            self.requests.push_back(Action::Request(nodes[due.node % nodes.len()], request));
            self.stats.requests += 1;
        });
    }
}
