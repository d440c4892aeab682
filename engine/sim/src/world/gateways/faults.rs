//! The faults that only a run with gateways has.

use super::{World, addresses};
use crate::gateway::{Departure, HandoverEnd};
use crate::plan::fault::FaultKind;
use crate::random::Random;
use crate::venue;
use crate::world::faults::command_node;
use lockstep_admin_api::protocol::{Command, Disable, DisconnectSession};
use lockstep_net::Link;
use std::time::Duration;

/// A faulty path between a gateway and a node.
#[derive(Debug)]
pub(super) struct BrokenPath {
    /// The gateway and the node.
    pub path: (usize, usize),
    until_ns: u64,
}

/// A time that is well below the stale age, near it, between it and the grace period, or near that.
fn some_time_ns(random: &mut Random) -> u64 {
    let mean_ms = *random.pick(&[30, 30, 400, 400, 1_200, 1_200, 4_000]);
    random.around(Duration::from_millis(mean_ms))
}

impl World {
    pub(in crate::world) fn disturb_gateways(&mut self, kind: FaultKind, random: &mut Random) {
        let now_ns = self.gateway_ns();
        let leader = self.leader();
        let gateways = self.gateways.as_mut().expect("the scenario has gateways");
        let number = random.below(gateways.hosts.len() as u64) as usize;
        let mut clients = gateways.clients.iter().filter_map(|it| it.logged_in());
        let mut has_effect = clients.any(|(_, gateway)| gateway == number);
        let host = &mut gateways.hosts[number];
        // The file of a gateway that restarts lists all nodes.
        let all_nodes = || Vec::from_iter(addresses(&self.machines).into_iter().map(Into::into));
        let what = match kind {
            FaultKind::Departures => return self.plan_departure(random),
            FaultKind::CancelOnly => return self.start_cancel_only(random),
            FaultKind::StalledReaders => return self.stall_reader(random),
            _ if !host.is_running(now_ns) => return,
            FaultKind::FrozenGateway => {
                let for_ns = some_time_ns(random);
                host.freezes.push(now_ns..now_ns + for_ns);
                format!("is frozen for {} ms", for_ns / 1_000_000)
            }
            FaultKind::GatewayCrash => {
                let has_power = random.happens(50);
                host.crash(now_ns, has_power);
                host.settings.nodes = all_nodes();
                if has_power { "is killed" } else { "loses power" }.to_owned()
            }
            FaultKind::Handover => {
                let end = match random.below(100) {
                    0..70 => HandoverEnd::Committed,
                    70..96 => HandoverEnd::Aborted,
                    _ => HandoverEnd::Lost,
                };
                // A pause is an outage, and too many of those would excuse every disconnect.
                let pause_ns = some_time_ns(random) * u64::from(random.happens(15));
                host.hand_over(now_ns, pause_ns, end);
                if end == HandoverEnd::Lost {
                    host.settings.nodes = all_nodes();
                }
                format!("hands over in {} ms: {end:?}", pause_ns / 1_000_000)
            }
            FaultKind::BrokenLinks => {
                let other = random.below(self.machines.len() as u64) as usize;
                let at = leader.filter(|_| random.happens(70)).unwrap_or(other);
                has_effect &= Some(at) == leader;
                format!("to node {at}: {}", self.break_path(number, at, random))
            }
            _ => unreachable!("{kind:?} is no fault of gateways"),
        };
        self.trace.note(format_args!("gateway {number} {what}"));
        if has_effect {
            self.trace.count_fault(kind);
        }
    }

    /// Damages the path between a gateway and node `at` for a while. Returns how.
    fn break_path(&mut self, number: usize, at: usize, random: &mut Random) -> &'static str {
        let mut until_ns = self.gateway_ns() + some_time_ns(random);
        let gateways = self.gateways.as_mut().expect("the scenario has gateways");
        let gateway = gateways.hosts[number].host();
        let node = self.machines[at].host;
        let mut link = Link::default();
        let what = match random.below(6) {
            0 => {
                self.network.cut(gateway, node);
                "outbound traffic is dropped"
            }
            1 => {
                self.network.cut(node, gateway);
                "inbound traffic is dropped"
            }
            2 => {
                self.network.black_hole_connections(gateway, node);
                until_ns = 0;
                "its connections go silent"
            }
            3 => {
                link.black_holes_per_million = 50_000;
                "single connections go silent"
            }
            4 => {
                link.resets_per_million = 100_000;
                "connections are reset"
            }
            _ => {
                link.delay = Duration::from_micros(random.below(20_000));
                link.jitter = link.delay;
                link.segment_bytes_max = 10 + random.below(100) as u32;
                link.resets_per_million = 20_000;
                "the path is slow, trickles and resets"
            }
        };
        self.network.set_link(gateway, node, link);
        self.network.set_link(node, gateway, link);
        let path = (number, at);
        gateways.broken.push(BrokenPath { path, until_ns });
        what
    }

    /// Heals the paths whose time is over, and lets a client leave once its gateway has an outage.
    pub(super) fn continue_gateway_faults(&mut self) {
        let now_ns = self.gateway_ns();
        let Some(gateways) = &mut self.gateways else {
            return;
        };
        for healed in gateways.broken.extract_if(.., |it| it.until_ns <= now_ns) {
            let (number, at) = healed.path;
            let gateway = gateways.hosts[number].host();
            let node = self.machines[at].host;
            for (from, to) in [(gateway, node), (node, gateway)] {
                self.network.heal(from, to);
                self.network.set_link(from, to, Link::default());
            }
        }
        if !gateways.has_departure_due {
            return;
        }
        // The client must have sent requests that its gateway still holds.
        let is_held = |(address, _)| {
            let connection = &gateways.checker.connections[&address];
            let host = &gateways.hosts[connection.gateway];
            host.has_outage(now_ns) && connection.sent.last().is_some_and(|it| it.at_ns == now_ns)
        };
        let mut clients = gateways.clients.iter();
        if let Some(client) = clients.find(|it| it.logged_in().is_some_and(is_held))
            && gateways.random.happens(20)
        {
            let session = client.session;
            let mut random = gateways.random.clone();
            gateways.has_departure_due = false;
            self.depart(session, &mut random);
        }
    }

    fn plan_departure(&mut self, random: &mut Random) {
        let session = 1 + random.below(venue::GATEWAY_CLIENTS.into()) as u32;
        match (random.below(10), self.leader(), &mut self.gateways) {
            (0, Some(leader), _) => {
                let command = Command::DisconnectSession(DisconnectSession { session: session.into() });
                command_node(self, leader, command, None);
            }
            (1..=3, ..) | (.., None) => self.depart(session, random),
            (.., Some(gateways)) => gateways.has_departure_due = true,
        }
    }

    fn depart(&mut self, session: u32, random: &mut Random) {
        use Departure::*;
        let departure = *random.pick(&[Logout, HalfClose, Reset, Reset, Silent]);
        self.with_plain_clients(|client, cx| {
            if client.session == session && client.logged_in().is_some() {
                client.leave(departure, cx);
                cx.trace.count_fault(FaultKind::Departures);
            }
        });
    }

    /// Stops a client's reading. It sends a burst meanwhile, whose responses exceed all buffers on their way.
    fn stall_reader(&mut self, random: &mut Random) {
        let session = 1 + random.below(venue::GATEWAY_CLIENTS.into()) as u32;
        let for_ns = 2 * some_time_ns(random);
        let burst = *random.pick(&[0, 200, 500]);
        self.with_plain_clients(|client, cx| {
            if client.session == session && client.logged_in().is_some() {
                client.stalled_until_ns = cx.now_ns + for_ns;
                let ms = for_ns / 1_000_000;
                cx.trace.note(format_args!("session {session} stops reading for {ms} ms"));
                (0..burst).for_each(|_| client.act(cx));
                cx.trace.count_fault(FaultKind::StalledReaders);
            }
        });
    }

    fn start_cancel_only(&mut self, random: &mut Random) {
        if let Some(leader) = self.leader() {
            let duration_ms = Some(some_time_ns(random) / 1_000_000);
            let command = Command::Disable(Disable { venue: true, duration_ms, ..Disable::default() });
            command_node(self, leader, command, Some(FaultKind::CancelOnly));
        }
    }

    pub(in crate::world) fn freeze_leader(&mut self, random: &mut Random) {
        if let Some(at) = self.leader() {
            let for_ns = some_time_ns(random);
            self.machines[at].freeze(for_ns);
            let ms = for_ns / 1_000_000;
            self.trace.note(format_args!("node {at} is frozen for {ms} ms"));
            self.trace.count_fault(FaultKind::FrozenLeader);
        }
    }

    /// Ends the faults of gateways with the next step.
    pub(in crate::world) fn end_gateway_faults(&mut self) {
        if let Some(gateways) = &mut self.gateways {
            gateways.broken.iter_mut().for_each(|it| it.until_ns = 0);
            gateways.has_departure_due = false;
        }
    }
}
