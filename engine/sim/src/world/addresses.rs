//! Nodes move, name servers fail, and interfaces for clients go down.

use super::{SECOND_NS, World};
use crate::invariant::{Invariant, Violation};
use crate::machine::Machine;
use crate::plan::fault::FaultKind;
use crate::random::Random;
use lockstep_runtime::platform::Interface;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// A follower is healthy again this long after its interface came up: the hold-down time, and a margin.
const HEALTHY_AFTER_NS: u64 = 13 * SECOND_NS;
/// How long a leader without an interface may stay while such a follower exists.
const LEADERSHIP_TRANSFER_NS_MAX: u64 = 6 * SECOND_NS;

/// The DNS records, and the faults in effect.
#[derive(Debug, Default)]
pub struct Addresses {
    records: Vec<(String, IpAddr)>,
    moves: u8,
    /// The hosts whose name server fails, and until when.
    name_failures: Vec<(usize, u64)>,
    /// The hosts whose interface for clients is down or was recently, and until when it is down.
    interface_failures: Vec<(usize, u64)>,
    /// The leader that should transfer leadership, and since when.
    overdue: Option<(usize, u64)>,
}

impl World {
    /// Moves a node to another IP address. Only its own file and DNS change: it keeps its host name, takes a new one,
    /// or drops it.
    pub(super) fn move_node(&mut self, at: usize, random: &mut Random) -> Result<(), Violation> {
        // If every node moved before any other had stored that, none could find another.
        if !self.are_addresses_stored() || self.addresses.moves == u8::MAX {
            return Ok(());
        }
        self.addresses.moves += 1;
        let moves = self.addresses.moves;
        let old = self.machines[at].host;
        let new = IpAddr::from([10, 100 + at as u8, moves, 1]);
        let own = self.machines[at].config.cluster.this_node().expect("a node of a cluster");
        let name = match (random.below(3), own.address.socket_addr()) {
            (0, _) => None,
            (1, None) => Some(own.address.host()),
            _ => Some(format!("node{at}-{moves}.a-rather-long-domain-name.example")),
        };
        self.addresses.records.retain(|(_, ip)| *ip != old);
        if let Some(name) = &name {
            self.addresses.records.retain(|(known, _)| known != name);
            // A record that leads nowhere may come first.
            let stale = random.happens(30).then_some(IpAddr::from([10, 99, moves, 1]));
            let records = stale.into_iter().chain([new]).map(|ip| (name.clone(), ip));
            self.addresses.records.extend(records);
        }
        let host = name.unwrap_or_else(|| new.to_string());
        self.trace.note(format_args!("node {at} moves from {old} to {new}, as {host}"));
        self.trace.count_fault(FaultKind::Moves);
        self.network.power_off(old);
        self.kill(at);
        self.addresses.interface_failures.retain(|(failed, _)| *failed != at);
        self.machines[at].host = new;
        self.lay_links(at);
        let moved = self.machines[at].configure(|config| {
            config.network.listen = SocketAddr::new(new, 7000);
            crate::venue::bind_feed(config, at as u8 + 1, new);
            let node = config.cluster.node;
            let nodes = &mut config.cluster.nodes;
            for own in nodes.iter_mut().filter(|entry| entry.node == node) {
                let address = |port| format!("{host}:{port}").parse().expect("a valid address");
                (own.address, own.clients) = (address(9000), address(7000));
            }
        });
        self.configure_hosts();
        self.redirect_subscribers();
        let own_files = |e| Violation::new(Invariant::ExpectedExit, format!("the simulator's files: {e}"));
        moved.map_err(own_files)
    }

    pub(super) fn fail_name_server(&mut self, at: usize, random: &mut Random) {
        let until_ns = self.now_ns + random.around(Duration::from_secs(3));
        self.addresses.name_failures.push((at, until_ns));
        self.trace.note(format_args!("the name server of host {at} fails"));
        if !self.addresses.records.is_empty() {
            self.trace.count_fault(FaultKind::Names);
        }
        self.configure_hosts();
    }

    /// Takes the carrier from the leader's interface for clients, unless two hosts have lost theirs recently.
    pub(super) fn fail_client_interface(&mut self, random: &mut Random) {
        let is_rare = self.addresses.interface_failures.len() < 2;
        let Some(at) = self.leader().filter(|_| is_rare) else {
            return;
        };
        let until_ns = self.now_ns + random.around(Duration::from_secs(8));
        self.addresses.interface_failures.push((at, until_ns));
        self.trace.note(format_args!("host {at} loses the carrier of its interface for clients"));
        self.trace.count_fault(FaultKind::ClientInterface);
        self.configure_hosts();
    }

    fn is_interface_down(&self, at: usize) -> bool {
        let mut failures = self.addresses.interface_failures.iter();
        failures.any(|(failed, until_ns)| *failed == at && self.now_ns < *until_ns)
    }

    /// Gives each host the names and the interface that the faults in effect leave it.
    fn configure_hosts(&self) {
        let clients: Vec<_> = self.clients.iter().map(|client| client.host).collect();
        self.network.heal_all();
        for (at, machine) in self.machines.iter().enumerate() {
            let mut host = machine.network_configuration();
            let is_up = !self.is_interface_down(at);
            let mut failures = self.addresses.name_failures.iter();
            host.names.clear();
            if failures.all(|(failed, _)| *failed != at) {
                host.names.clone_from(&self.addresses.records);
            }
            host.interfaces = vec![Interface { name: "eth0".to_owned(), address: Some(machine.host), is_up }];
            if !is_up {
                self.network.partition(&[machine.host], &clients);
            }
        }
    }

    /// Ends the failures whose time is over, and checks that a leader without an interface transfers leadership if it
    /// can.
    pub(super) fn check_addresses(&mut self) -> Result<(), Violation> {
        let now_ns = self.now_ns;
        let faults = &mut self.addresses;
        if faults.name_failures.is_empty() && faults.interface_failures.is_empty() {
            return Ok(());
        }
        faults.name_failures.retain(|(_, until_ns)| now_ns < *until_ns);
        faults.interface_failures.retain(|(_, until_ns)| now_ns < until_ns + HEALTHY_AFTER_NS);
        self.configure_hosts();
        let leader = self.leader().filter(|at| self.is_interface_down(*at));
        let leader = leader.filter(|at| self.has_healthy_follower(*at));
        let before = self.addresses.overdue.filter(|(at, _)| Some(*at) == leader);
        self.addresses.overdue = before.or(leader.map(|at| (at, now_ns)));
        match before {
            Some((at, since_ns)) if now_ns - since_ns > LEADERSHIP_TRANSFER_NS_MAX => {
                let what = format!(
                    "node {at} has no interface for clients, and does not transfer leadership to a healthy follower"
                );
                Err(Violation::new(Invariant::Liveness, what))
            }
            _ => Ok(()),
        }
    }

    fn has_healthy_follower(&self, leader: usize) -> bool {
        let id = self.machines[leader].config.cluster.node;
        self.machines.iter().enumerate().any(|(at, machine)| {
            let mut failures = self.addresses.interface_failures.iter();
            machine.node.as_ref().is_some_and(|node| node.status.leader() == id)
                && self.now_ns > machine.since_ns + LEADERSHIP_TRANSFER_NS_MAX / 2
                && failures.all(|(failed, _)| *failed != at)
        })
    }

    pub(super) fn end_address_faults(&mut self) {
        if self.addresses.moves > 0 || !self.addresses.interface_failures.is_empty() {
            self.addresses.name_failures.clear();
            self.addresses.interface_failures.clear();
            self.configure_hosts();
        }
    }

    /// Whether each node has the current addresses of all nodes on its disk, once any has moved.
    pub(super) fn have_moves_spread(&self) -> bool {
        self.addresses.moves == 0 || self.are_addresses_stored()
    }

    fn are_addresses_stored(&self) -> bool {
        let has_all = |machine: &Machine| {
            let stored = machine.stored_addresses();
            let mut own = self.machines.iter().filter_map(|other| other.config.cluster.this_node());
            own.all(|own| {
                let mut entries = stored.iter().filter(|known| known.node == own.node && known.version > 0);
                entries.any(|known| known.peer == own.address && known.clients == own.clients)
            })
        };
        self.machines.iter().all(has_all)
    }
}
