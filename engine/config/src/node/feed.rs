//! The `[feed]` section.

use crate::error::SettingError;
use crate::values::proxies::AddressRange;
use crate::values::validate;
use serde::{Deserialize, Serialize};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

/// Live market data and drop copy ([market-data.md](../how-to/market-data.md)). Without this section the node publishes
/// nothing. With it, the node keeps one more copy of the state in memory. The publisher restarts from a snapshot, so
/// enable `[snapshot]` too.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct FeedConfig {
    /// Listen address for ITCH over SoupBinTCP, GLIMPSE and reference data. The retransmission server uses the same
    /// address and port in UDP. With port 0, the kernel chooses the port.
    pub listen: SocketAddr,
    /// Addresses or networks (`"10.0.0.5"`, `"10.0.0.0/24"`) that may connect to `listen`. Empty allows all.
    #[serde(default)]
    pub networks: Vec<AddressRange>,
    /// Addresses or networks of the venue's own subscribers, such as `lockstep feed` and monitors. In addition to
    /// `connections_max`, 16 connections are reserved for these addresses, for `127.0.0.1` and `::1`, and for the
    /// address of `listen`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reserved_networks: Vec<AddressRange>,
    /// Addresses or networks whose MoldUDP64 retransmission requests are answered. Empty disables the retransmission
    /// server. A response is much larger than its request, so list only networks in which addresses cannot be forged.
    #[serde(default)]
    pub retransmit_networks: Vec<AddressRange>,
    /// IPv4 multicast group and port for MoldUDP64, such as `"239.1.1.1:9110"`. For A and B feeds, give two nodes
    /// different groups. By default nothing is multicast.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub multicast: Option<SocketAddrV4>,
    /// IPv4 address of the NIC that sends the multicast. Required with `multicast`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub multicast_interface: Option<Ipv4Addr>,
    /// Time to live of multicast datagrams: 0 stays on this host, 1 on the local network.
    #[serde(default = "defaults::multicast_ttl")]
    pub multicast_ttl: u8,
    /// Listen address for drop copy over SoupBinTCP ([drop-copy.md](../how-to/drop-copy.md)). By default this node
    /// serves none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drop_copy_listen: Option<SocketAddr>,
    /// Maximum number of connections to `listen`, and as many to `drop_copy_listen`; at most 4,096.
    #[serde(default = "defaults::connections_max")]
    pub connections_max: u32,
    /// Maximum number of connections to each port from one IPv4 address or IPv6 /64.
    #[serde(default = "defaults::connections_per_address_max")]
    pub connections_per_address_max: u32,
    /// Maximum rate of retransmission requests from one IPv4 address or IPv6 /64, at most 100,000. All sources together
    /// get five times as many. Each response has up to 1,400 bytes.
    #[serde(default = "defaults::retransmits_per_second_max")]
    pub retransmits_per_second_max: u32,
}

impl FeedConfig {
    /// The defaults: only the TCP feed, open to all networks.
    pub fn new(listen: SocketAddr) -> Self {
        Self {
            listen,
            networks: Vec::new(),
            reserved_networks: Vec::new(),
            retransmit_networks: Vec::new(),
            multicast: None,
            multicast_interface: None,
            multicast_ttl: defaults::multicast_ttl(),
            drop_copy_listen: None,
            connections_max: defaults::connections_max(),
            connections_per_address_max: defaults::connections_per_address_max(),
            retransmits_per_second_max: defaults::retransmits_per_second_max(),
        }
    }

    /// `taken` has the node's other TCP listen addresses, each with its key.
    pub(crate) fn check(&self, mut taken: Vec<(&'static str, SocketAddr)>) -> Result<(), SettingError> {
        let drop_copy = self.drop_copy_listen.map(|it| ("feed.drop_copy_listen", it));
        for (key, address) in [("feed.listen", self.listen)].into_iter().chain(drop_copy) {
            if address.ip().is_multicast() {
                return Err(SettingError::MulticastListener { key, address });
            }
            if let Some(&(other, _)) = taken.iter().find(|(_, it)| overlaps(*it, address)) {
                return Err(SettingError::PortInUse { key, address, other });
            }
            taken.push((key, address));
        }
        validate::range("feed.connections_max", self.connections_max, 1..=4096)?;
        validate::range("feed.connections_per_address_max", self.connections_per_address_max, 1..=4096)?;
        validate::range("feed.retransmits_per_second_max", self.retransmits_per_second_max, 1..=100_000)?;
        self.check_multicast()
    }

    fn check_multicast(&self) -> Result<(), SettingError> {
        match (self.multicast, self.multicast_interface) {
            (Some(group), _) if !group.ip().is_multicast() || group.port() == 0 => {
                Err(SettingError::NotMulticastGroup { group })
            }
            (Some(_), None) => Err(SettingError::MulticastWithoutInterface),
            (_, Some(nic)) if nic.is_multicast() || nic.is_unspecified() || nic.is_broadcast() => {
                Err(SettingError::NotInterfaceAddress { nic })
            }
            (None, Some(_)) => Err(SettingError::InterfaceWithoutMulticast),
            _ => Ok(()),
        }
    }
}

/// Whether the kernel refuses to listen on both addresses.
fn overlaps(a: SocketAddr, b: SocketAddr) -> bool {
    let covers = |a: SocketAddr, b: SocketAddr| a.ip().is_unspecified() && (a.is_ipv6() || b.is_ipv4());
    a.port() != 0 && a.port() == b.port() && (a.ip() == b.ip() || covers(a, b) || covers(b, a))
}

mod defaults {
    pub fn multicast_ttl() -> u8 {
        1
    }
    pub fn connections_per_address_max() -> u32 {
        32
    }
    /// Ten times what a receiver needs that loses 1 % of 100,000 datagrams per second.
    pub fn retransmits_per_second_max() -> u32 {
        10_000
    }
    pub fn connections_max() -> u32 {
        128
    }
}

#[cfg(test)]
mod tests {
    use crate::{AgentName, Config};

    fn parse(feed: &str) -> Result<Config, crate::FileError> {
        let node = "[data]\ndirectory = \"d\"\n[network]\nlisten = \"0.0.0.0:9001\"";
        Config::parse(&format!("{node}\n[feed]\n{feed}"))
    }

    #[test]
    fn the_section_adds_two_threads_and_survives_printing() {
        let config = parse("listen = \"127.0.0.1:9100\"").unwrap();
        let agents = Vec::from_iter(config.threads[1..].iter().map(|it| &it.agents[..]));
        assert!(agents.ends_with(&[&[AgentName::Publisher], &[AgentName::FeedServer]]));
        assert_eq!(Config::parse(&config.effective()).unwrap(), config);
    }

    #[test]
    fn errors_name_the_key() {
        let why = parse("listen = \"127.0.0.1:9001\"").unwrap_err().to_string();
        assert!(why.starts_with("line 6: feed.listen") && why.contains("network.listen"), "{why}");
        for (keys, expected) in [
            ("drop_copy_listen = \"[::]:9100\"", "feed.listen uses the same port"),
            ("multicast = \"10.0.0.1:9110\"", "224.0.0.0/4"),
            ("multicast = \"239.1.1.1:0\"", "a port above 0"),
            ("multicast = \"239.1.1.1:9110\"", "requires feed.multicast_interface"),
            ("multicast_interface = \"10.0.0.1\"", "requires feed.multicast;"),
            ("multicast_interface = \"0.0.0.0\"", "one NIC"),
            ("connections_max = 0", "must be 1 to 4096"),
        ] {
            let why = parse(&format!("listen = \"127.0.0.1:9100\"\n{keys}")).unwrap_err().to_string();
            assert!(why.contains(expected), "{keys}: {why}");
        }
    }
}
