//! Runs the gateways and their clients, tracks when a link could work, and ends their part of a run.

mod faults;

use super::{SERVES_WITHIN, World};
use crate::gateway::{Checker, Context, Departure, GatewayHost, PlainClient};
use crate::invariant::{Invariant, Violation};
use crate::machine::{Machine, Role};
use crate::plan::fault::FaultKind;
use crate::random::Random;
use crate::summaries::text;
use crate::venue;
use lockstep_net::{Link, MemoryNetwork};
use std::net::SocketAddr;
use std::time::Duration;

/// A venue that applies no batch for this long has an outage. Its clients send requests much more often.
const PROGRESS_NS_MAX: u64 = 300_000_000;

#[derive(Debug)]
pub(crate) struct Gateways {
    hosts: Vec<GatewayHost>,
    clients: Vec<PlainClient>,
    pub checker: Checker,
    broken: Vec<faults::BrokenPath>,
    /// The leader, its term and its last applied batch, and since when they are the same.
    progress: (Option<(usize, u64)>, u64, u64),
    /// Whether a client is to leave during the next outage.
    has_departure_due: bool,
    random: Random,
}

impl Gateways {
    pub fn new(seed: u64, network: &MemoryNetwork, machines: &[Machine], chosen: &[FaultKind]) -> Self {
        let mut random = Random::new(seed, "gateways");
        // At first they know only the voters, and must learn the standbys.
        let nodes = addresses(machines);
        let nodes = &nodes[..machines[0].config.cluster.nodes.len().max(1)];
        let host = |it| GatewayHost::new(it, nodes, network, Random::new(seed, &format!("gateway {it}")));
        let hosts: Vec<_> = (1..=venue::GATEWAYS).map(host).collect();
        let client = |it| PlainClient::new(it, Random::new(seed, &format!("client {it}")));
        let clients: Vec<_> = (1..=venue::GATEWAY_CLIENTS).map(client).collect();
        for (host, client) in hosts.iter().flat_map(|host| clients.iter().map(move |it| (host.host(), it.host))) {
            let link = Link {
                delay: Duration::from_micros(*random.pick(&[10, 2_000])),
                segment_bytes_max: *random.pick(&[40, u32::MAX, u32::MAX]),
                ..Link::default()
            };
            network.set_link(client, host, link);
            // Small, so that a stalled reader soon fills its gateway's buffer.
            network.set_link(host, client, Link { buffer_bytes: 2_048, ..link });
        }
        Self {
            hosts,
            clients,
            checker: Checker { has_true_clocks: !chosen.contains(&FaultKind::Clock), ..Checker::default() },
            broken: Vec::new(),
            progress: (None, 0, 0),
            has_departure_due: false,
            random,
        }
    }

    pub fn is_quiet(&self) -> bool {
        self.hosts.iter().all(|host| host.is_quiet)
    }
}

fn addresses(machines: &[Machine]) -> Vec<SocketAddr> {
    machines.iter().map(|it| it.config.network.listen).collect()
}

impl World {
    /// The time of the gateways and their clients.
    fn gateway_ns(&self) -> u64 {
        self.gateways.as_ref().map_or(0, |it| it.checker.time_of(self.true_ns()))
    }

    /// Call it before the nodes' clocks skip. The nodes then close all links as after a stall.
    pub(super) fn hide_skip_from_gateways(&mut self, by_ns: u64) {
        let true_ns = self.true_ns();
        let now_ns = self.gateway_ns();
        if let Some(Gateways { hosts, checker, .. }) = &mut self.gateways {
            checker.skips.push(true_ns..true_ns + by_ns);
            hosts.iter_mut().for_each(|it| it.note_outage(now_ns, now_ns));
        }
    }

    /// Calls `act` with each client of the gateways.
    fn with_plain_clients(&mut self, mut act: impl FnMut(&mut PlainClient, &mut Context<'_>)) {
        let now_ns = self.gateway_ns();
        let Some(gateways) = &mut self.gateways else {
            return;
        };
        let mut cx = Context {
            now_ns,
            network: &self.network,
            gateways: &gateways.hosts,
            checker: &mut gateways.checker,
            trace: &self.trace,
        };
        gateways.clients.iter_mut().for_each(|it| act(it, &mut cx));
    }

    /// Runs each gateway and each of their clients once. Returns the work count.
    pub(super) fn step_gateways(&mut self) -> Result<usize, Violation> {
        let now_ns = self.gateway_ns();
        let Some(gateways) = &mut self.gateways else {
            return Ok(0);
        };
        let work = gateways.hosts.iter_mut().map(|it| it.step(now_ns)).sum();
        let mut polled = Ok(work);
        self.with_plain_clients(|client, cx| {
            polled = polled.clone().and_then(|work| Ok(work + client.poll(cx)?));
        });
        self.track_outages();
        self.continue_gateway_faults();
        polled
    }

    pub(super) fn rush_gateways(&mut self) {
        let Some(gateways) = &mut self.gateways else {
            return;
        };
        let session = 1 + gateways.random.below(venue::GATEWAY_CLIENTS.into()) as u32;
        self.with_plain_clients(|client, cx| {
            if client.session == session {
                client.act(cx);
            }
        });
    }

    /// Records for each gateway whether a link could work now. This uses only the injected faults and the nodes'
    /// progress.
    fn track_outages(&mut self) {
        let now_ns = self.gateway_ns();
        let history = self.sites.history;
        let leader = self.leader().and_then(|at| {
            let status = &self.machines[at].node.as_ref()?.status;
            Some(((at, status.leading()?.0), status.applied_index().0))
        });
        let is_forked = self
            .machines
            .iter()
            .enumerate()
            .any(|(at, machine)| self.is_promoted(at) || machine.history != history && machine.role != Role::Free);
        let Some(gateways) = &mut self.gateways else {
            return;
        };
        let (before, index, since_ns) = gateways.progress;
        let is_stable = leader.is_some_and(|it| Some(it.0) == before) && now_ns < since_ns + PROGRESS_NS_MAX;
        if leader.map(|it| it.0) != before || leader.is_some_and(|it| it.1 != index) {
            gateways.progress = (leader.map(|it| it.0), leader.map_or(0, |it| it.1), now_ns);
        }
        for (number, host) in gateways.hosts.iter_mut().enumerate() {
            let path = before.map(|(at, _)| (number, at));
            let is_broken = gateways.broken.iter().any(|it| Some(it.path) == path);
            if !is_stable || is_broken || is_forked || !host.is_running(now_ns) {
                host.note_outage(since_ns, now_ns);
            }
        }
        match gateways.checker.forks.last_mut() {
            Some(last) if is_forked && last.end + PROGRESS_NS_MAX > now_ns => last.end = now_ns,
            _ if is_forked => gateways.checker.forks.push(now_ns..now_ns),
            _ => {}
        }
    }

    /// Compares the clients' connections with what the auditors have read.
    pub(super) fn audit_gateways(&mut self) -> Result<(), Violation> {
        let Some(Gateways { hosts, checker, .. }) = &mut self.gateways else {
            return Ok(());
        };
        let has_one_history = self.sites.history == 0;
        for auditor in self.sites.abandoned().chain([&mut self.auditor]) {
            checker.check(auditor.connection_model_mut(), hosts)?;
            checker.received.retain(|message| {
                let is_logged = auditor.agrees(message) == Some(true);
                if is_logged {
                    auditor.compared_messages += 1;
                    self.meanings.receive(*message);
                }
                !is_logged
            });
        }
        let mut received = checker.received.iter();
        if let Some(it) = received.find(|it| has_one_history && self.auditor.agrees(it) == Some(false)) {
            let session = it.session;
            let number = it.number;
            let what = format!("session {session} received message {number} with content that differs from the log");
            return Err(Violation::new(Invariant::Streams, what));
        }
        checker.check_departures(self.auditor.connection_model(), hosts)
    }

    /// Without faults, each client's connection must deliver all requests and messages. Then the clients leave, and the
    /// log must show that.
    pub(super) fn drain_gateways(&mut self) -> Result<(), Violation> {
        if self.gateways.is_none() {
            return Ok(());
        }
        let until_ns = self.now_ns + SERVES_WITHIN.as_nanos() as u64;
        self.with_plain_clients(|client, _| client.is_trading = false);
        let what = "each gateway's client has all its requests in the log, and has received its whole stream";
        self.step_until(until_ns, what, Self::have_plain_clients_drained)?;
        self.with_plain_clients(|client, cx| {
            let departures = [Departure::Reset, Departure::Logout, Departure::HalfClose];
            client.leave(departures[client.session as usize % 3], cx);
            client.is_finished = true;
        });
        let what = "the log has the end of each connection through a gateway";
        self.step_until(until_ns, what, |world| world.auditor.connection_model().is_empty())
    }

    fn have_plain_clients_drained(&self) -> bool {
        let Some(gateways) = &self.gateways else {
            return true;
        };
        gateways.clients.iter().all(|client| {
            let Some((address, _)) = client.logged_in() else {
                return false;
            };
            let connection = &gateways.checker.connections[&address];
            let (name, next) = client.position;
            self.auditor.connection_model().linked().any(|it| it == address)
                && connection.applied == connection.sent.len()
                && self.auditor.sent(name, client.session) + 1 == next
        })
    }

    /// At the end of the log: every received message is in a log, and every disconnect had a cause.
    pub(super) fn check_gateways(&mut self) -> Result<(), Violation> {
        self.audit_gateways()?;
        let Some(Gateways { hosts, checker, .. }) = &self.gateways else {
            return Ok(());
        };
        if let Some(it) = checker.received.first() {
            let session = it.session;
            let number = it.number;
            let name = text(&it.name);
            let what = format!("session {session} received a message {number} of {name} that is in no log");
            return Err(Violation::new(Invariant::Durability, what));
        }
        checker.check_causes(self.gateway_ns() - self.now_ns, hosts)
    }
}
