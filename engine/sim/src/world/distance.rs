//! The permanent delay and bandwidth of the links between nodes. They are no fault, so they stay when the faults end.

use super::World;
use crate::random::Random;
use lockstep_net::Link;
use std::net::IpAddr;
use std::time::Duration;

/// Where the hosts are. Clients and gateways are near every node.
#[derive(Debug)]
pub(crate) struct Distance {
    /// The site of each host.
    sites: Vec<u8>,
    /// The link between any two sites.
    line: Link,
}

impl Distance {
    /// Half of the seeds have a single site. The first `voters` of the `hosts` begin as voters.
    pub fn draw(seed: u64, voters: u8, hosts: u8) -> Self {
        let mut random = Random::new(seed, "distance");
        if hosts == 1 || random.happens(50) {
            return Self { sites: vec![0; hosts.into()], line: Link::default() };
        }
        let (layout, far) = (random.below(4), random.below(hosts.into()) as u8);
        let site = |host| match layout {
            0 | 1 if voters < hosts => u8::from(host >= voters),
            0 | 2 => u8::from(host == far),
            _ => host,
        };
        let line = Link {
            delay: Duration::from_micros(1_000 + random.below(149_000)),
            bytes_per_second: *random.pick(&[10, 100, 1_000]) * 125_000,
            // The default limit of Linux.
            buffer_bytes: 4 << 20,
            ..Link::default()
        };
        Self { sites: (0..hosts).map(site).collect(), line }
    }

    /// The round trip between two sites; 0 if there is only one.
    pub fn round_trip_ns(&self) -> u64 {
        if self.line == Link::default() { 0 } else { 2 * self.line.delay.as_nanos() as u64 }
    }
}

impl World {
    /// The link between two addresses when it has no fault.
    pub(super) fn usual_link(&self, from: IpAddr, to: IpAddr) -> Link {
        let site = |host| self.machines.iter().position(|it| it.host == host).map(|at| self.distance.sites[at]);
        if site(from).zip(site(to)).is_some_and(|(from, to)| from != to) { self.distance.line } else { Link::default() }
    }

    /// Connects the current address of host `at` to the other hosts.
    pub(super) fn lay_links(&self, at: usize) {
        let host = self.machines[at].host;
        for other in self.machines.iter().map(|machine| machine.host) {
            self.network.set_link(host, other, self.usual_link(host, other));
            self.network.set_link(other, host, self.usual_link(other, host));
        }
    }

    /// Distant nodes get the default election timeout, which must work at any distance that is drawn.
    pub(super) fn place_hosts(&mut self) -> std::io::Result<()> {
        let round_trip_ms = self.distance.round_trip_ns() / 1_000_000;
        if round_trip_ms == 0 {
            return Ok(());
        }
        let (sites, mbit) = (&self.distance.sites, self.distance.line.bytes_per_second / 125_000);
        self.trace.note(format_args!("the hosts are at the sites {sites:?}: {round_trip_ms} ms apart, {mbit} Mbit/s"));
        let default = lockstep_config::ClusterConfig::default();
        for at in 0..self.machines.len() {
            self.lay_links(at);
            self.machines[at].configure(|config| config.cluster.election_timeout_ms = default.election_timeout_ms)?;
        }
        Ok(())
    }
}
