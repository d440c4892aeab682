//! A node's addresses on the command line: `HOST[:PORT][/HOST[:PORT]]`, first for peers, then for clients.

use lockstep_config::{ClusterNode, HostPort, MONITOR_PORT};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::str::FromStr;

/// The default port for peers. The next node on the same host gets the next one.
pub const PEER_PORT: u16 = 9501;
/// The default port for clients, as in the example configuration.
pub const CLIENT_PORT: u16 = 9001;
/// The default port of the feed, and those for further nodes on the same host. `lockstep feed` has the next one.
pub const FEED_PORTS: std::ops::Range<u16> = 9100..9180;
/// The default port of the monitor, and those for further nodes on the same host.
pub const MONITOR_PORTS: std::ops::Range<u16> = MONITOR_PORT..MONITOR_PORT + 80;
/// The port of the first gateway's monitor. Further gateways get the next ones.
pub const GATEWAY_MONITOR_PORT: u16 = 9290;
/// The default port for FIX clients. The next translator on the same host gets the next one.
pub const FIX_PORT: u16 = 9878;
/// The metrics port of the first gateway's FIX translator. Those of further gateways get the next ones.
pub const FIX_METRICS_PORT: u16 = 9390;
/// The port for the metrics of the trading API.
pub const TRADING_METRICS_PORT: u16 = 9490;

/// The addresses of a node, whose ports may still be open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host {
    peer: Endpoint,
    clients: Endpoint,
}

/// `HOST[:PORT]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// A name, an IPv4 address, or an IPv6 address in brackets.
    host: String,
    port: Option<u16>,
}

impl FromStr for Host {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (peer, clients) = text.split_once('/').unzip();
        let peer = Endpoint::parse(peer.unwrap_or(text))?;
        let clients = Endpoint::parse(clients.unwrap_or(&peer.host))?;
        Ok(Self { peer, clients })
    }
}

impl Host {
    /// The shortest text that [`Self::node`] turns into these addresses if no port is taken.
    pub fn abbreviate(peer: &str, clients: &str) -> String {
        let without = |text: &str, port: u16| {
            let short = text.strip_suffix(&format!(":{port}"));
            short.unwrap_or(text).to_owned()
        };
        let short = without(peer, PEER_PORT);
        let clients = without(clients, CLIENT_PORT);
        if peer.rsplit_once(':').unzip().0 == Some(clients.as_str()) { short } else { format!("{short}/{clients}") }
    }

    /// This machine's address on the route to `peer`. If the peer runs on this machine, its host is used.
    pub fn towards(peer: &HostPort) -> io::Result<Self> {
        let text = peer.to_string();
        let remote = lockstep_net::resolve_address(&text)?.first().copied();
        let remote = remote.ok_or(io::ErrorKind::NotFound)?;
        // Connecting a UDP socket selects a route, and sends nothing.
        let socket = UdpSocket::bind((wildcard(remote.is_ipv6()), 0))?;
        socket.connect(remote)?;
        let local = socket.local_addr()?;
        let is_local = local.ip() == remote.ip() || remote.ip().is_loopback();
        let text = if is_local { text } else { local.to_string() };
        let (host, _) = text.rsplit_once(':').unwrap_or_default();
        host.parse().map_err(io::Error::other)
    }

    /// The entry of `cluster.nodes`. An open port is the first one from its default that `others` do not use.
    pub fn node(&self, node: u64, client_port: u16, others: &[ClusterNode]) -> Result<ClusterNode, String> {
        let taken = others.iter().flat_map(|it| [&it.address, &it.clients]);
        let mut taken: Vec<_> = taken.cloned().collect();
        let address = self.peer.first_free(PEER_PORT, &taken)?;
        taken.push(address.clone());
        Ok(ClusterNode { node, address, clients: self.clients.first_free(client_port, &taken)? })
    }
}

impl FromStr for Endpoint {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text)
    }
}

impl Endpoint {
    /// The host of an address, with an open port.
    pub fn of(address: &HostPort) -> Self {
        let text = address.to_string();
        let (host, _) = text.rsplit_once(':').unwrap_or_default();
        Self { host: host.to_owned(), port: None }
    }

    /// `None` for a name.
    pub fn ip(&self) -> Option<IpAddr> {
        self.host.trim_matches(['[', ']']).parse().ok()
    }

    fn parse(text: &str) -> Result<Self, String> {
        let (host, port) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
            Some((host, port)) => {
                let port = port.parse().ok().filter(|port| *port != 0);
                let why = || format!("{text:?}: a port is 1 to 65535, and an IPv6 address needs brackets");
                (host, Some(port.ok_or_else(why)?))
            }
            None => (text, None),
        };
        let endpoint = Self { host: host.to_owned(), port };
        endpoint.at(port.unwrap_or(PEER_PORT))?;
        Ok(endpoint)
    }

    fn at(&self, port: u16) -> Result<HostPort, String> {
        let parsed = format!("{}:{port}", self.host).parse::<HostPort>();
        parsed.map_err(|error| error.to_string())
    }

    /// The address with its own port, or with the first one from `default` that is not `taken`.
    pub fn first_free(&self, default: u16, taken: &[HostPort]) -> Result<HostPort, String> {
        let first = self.port.unwrap_or(default);
        for port in first..=self.port.unwrap_or(u16::MAX) {
            let address = self.at(port)?;
            if !taken.contains(&address) {
                return Ok(address);
            }
        }
        Err(format!("the address {}:{first} is used twice: give each use its own port, or omit the port", self.host))
    }
}

/// The address to bind for an advertised one. A name may resolve to another address later, so it binds all interfaces.
pub fn bound(advertised: &HostPort) -> SocketAddr {
    let ip = match advertised.socket_addr() {
        Some(address) => address.ip(),
        None if advertised.host() == "localhost" => Ipv4Addr::LOCALHOST.into(),
        None => wildcard(false),
    };
    SocketAddr::new(ip, advertised.port())
}

/// The address at which this machine reaches its own listener.
pub fn local(mut listen: SocketAddr) -> SocketAddr {
    match listen {
        _ if !listen.ip().is_unspecified() => {}
        SocketAddr::V4(_) => listen.set_ip(Ipv4Addr::LOCALHOST.into()),
        SocketAddr::V6(_) => listen.set_ip(Ipv6Addr::LOCALHOST.into()),
    }
    listen
}

fn wildcard(is_ipv6: bool) -> IpAddr {
    if is_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(text: &str, others: &[ClusterNode]) -> Result<ClusterNode, String> {
        text.parse::<Host>()?.node(1, CLIENT_PORT, others)
    }

    #[test]
    fn text_round_trips() {
        for (text, peer, clients) in [
            ("a1", "a1:9501", "a1:9001"),
            ("a1:7", "a1:7", "a1:9001"),
            ("10.0.0.1/192.0.2.1", "10.0.0.1:9501", "192.0.2.1:9001"),
            ("[::1]", "[::1]:9501", "[::1]:9001"),
            ("[::1]:7/[::1]:8", "[::1]:7", "[::1]:8"),
        ] {
            let found = node(text, &[]).unwrap();
            assert_eq!(found.address.to_string(), peer);
            assert_eq!(found.clients.to_string(), clients);
            assert_eq!(Host::abbreviate(peer, clients), text);
        }
        for bad in ["", "a:0", "a:65536", "::1", "a/", "a b", "a:7/a:7"] {
            assert!(node(bad, &[]).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn nodes_on_one_host_get_successive_ports() {
        let first = [node("127.0.0.9", &[]).unwrap()];
        let detected = Host::towards(&first[0].address).unwrap();
        let second = detected.node(2, CLIENT_PORT, &first).unwrap();
        assert_eq!(second.address.to_string(), "127.0.0.9:9502");
        assert_eq!(second.clients.to_string(), "127.0.0.9:9002");
        let why = node("127.0.0.9:9501", &first).unwrap_err();
        assert!(why.contains("used twice"), "{why}");
    }
}
