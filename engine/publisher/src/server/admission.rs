//! Which connections are served. Each port has its own limits, so that the public cannot lock out drop copy.
//! The public port has reserved slots, so that it cannot lock out the venue's own subscribers either.

use super::reason::Reason;
use super::subscriber::{Port, Subscriber};
use lockstep_config::{AddressRange, FeedConfig};
use lockstep_net::{ConnectionId, Connections};
use lockstep_order_entry::passwords::network_of;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Refused connections that may stay open to read their reason. Further ones are reset.
const REFUSED_MAX: usize = 16;
/// Connections of the venue's own subscribers that do not count against the limits of the public port.
const RESERVED_MAX: usize = 16;

#[derive(Debug)]
pub(super) struct Admission {
    networks: Vec<AddressRange>,
    reserved_networks: Vec<AddressRange>,
    /// The source addresses of a subscriber on this host.
    own_addresses: [IpAddr; 3],
    connections_max: u32,
    per_address_max: u32,
}

/// The driver's connection slots: those of each port, the reserved ones, and spare ones for refused connections.
pub fn slots(config: &FeedConfig) -> u32 {
    let ports = 1 + u32::from(config.drop_copy_listen.is_some());
    ports * config.connections_max + (RESERVED_MAX + 2 * REFUSED_MAX) as u32
}

impl Admission {
    pub fn new(config: &FeedConfig) -> Self {
        Self {
            networks: config.networks.clone(),
            reserved_networks: config.reserved_networks.clone(),
            own_addresses: [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into(), config.listen.ip()],
            connections_max: config.connections_max,
            per_address_max: config.connections_per_address_max,
        }
    }

    /// Admits a new connection, or closes it and returns false. On a full port it replaces the oldest connection that
    /// has sent no login or is about to be reset.
    pub fn admit(
        &self,
        new: &mut Subscriber,
        others: &mut BTreeMap<ConnectionId, Subscriber>,
        now_ns: u64,
        out: &mut Connections,
    ) -> bool {
        if !self.allows(new) {
            new.reset(now_ns, out);
            return false;
        }
        new.is_reserved = self.is_own(new) && others.values().filter(|it| it.is_reserved).count() < RESERVED_MAX;
        match self.find_slot(new, others, now_ns, out) {
            Ok(()) => new.is_admitted = true,
            Err(reason) if others.values().filter(|it| !it.is_admitted).count() < REFUSED_MAX => {
                new.end(&reason, now_ns, out);
            }
            Err(_) => new.reset(now_ns, out),
        }
        new.is_admitted
    }

    /// Checks that another ITCH stream leaves an eighth of the public port, rounded down, for snapshots. Subscribers
    /// that are already connected need those to continue.
    pub fn check_itch_limit(
        &self,
        id: ConnectionId,
        subscribers: &BTreeMap<ConnectionId, Subscriber>,
        now_ns: u64,
    ) -> Result<(), Reason> {
        if subscribers[&id].is_reserved {
            return Ok(());
        }
        let streams_max = self.connections_max - self.connections_max / 8;
        let streams = subscribers.values().filter(|it| it.is_itch && !it.is_reserved && !it.is_evictable(now_ns));
        if streams.count() >= streams_max as usize {
            return Err(Reason::ItchStreamsMax(streams_max));
        }
        Ok(())
    }

    fn allows(&self, new: &Subscriber) -> bool {
        new.port == Port::DropCopy
            || self.networks.is_empty()
            || self.networks.iter().any(|it| it.contains(new.peer.ip()))
    }

    /// Whether a connection may take a reserved slot: it is to the public port, from this host or a reserved network.
    fn is_own(&self, new: &Subscriber) -> bool {
        let address = new.peer.ip().to_canonical();
        new.port == Port::Public
            && (self.own_addresses.contains(&address) || self.reserved_networks.iter().any(|it| it.contains(address)))
    }

    fn find_slot(
        &self,
        new: &Subscriber,
        others: &mut BTreeMap<ConnectionId, Subscriber>,
        now_ns: u64,
        out: &mut Connections,
    ) -> Result<(), Reason> {
        if new.is_reserved {
            return Ok(());
        }
        let shares_port = |other: &Subscriber| other.is_admitted && !other.is_reserved && other.port == new.port;
        let address = network_of(new.peer.ip());
        let mut of_port = 0;
        let mut of_address = 0;
        for other in others.values().filter(|other| shares_port(other)) {
            of_port += 1;
            of_address += u32::from(network_of(other.peer.ip()) == address);
        }
        if of_address >= self.per_address_max {
            return Err(Reason::ConnectionsPerAddressMax(self.per_address_max));
        }
        if of_port >= self.connections_max {
            others
                .values_mut()
                .filter(|other| shares_port(other) && other.is_evictable(now_ns))
                .min_by_key(|other| other.progress_ns)
                .ok_or(Reason::ConnectionsMax(self.connections_max))?
                .reset(now_ns, out);
        }
        Ok(())
    }
}
