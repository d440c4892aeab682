//! Checks that this host still has the interface on which clients reach it (decision 0074).
//!
//! **Invariant:** only an address that this host once had can be lost. Any other may belong to a NAT gateway or a load
//! balancer.

use lockstep_config::NetworkConfig;
use lockstep_runtime::platform::Interface;
use std::net::IpAddr;

/// Why no client can reach this host.
#[derive(Debug, thiserror::Error)]
pub enum InterfaceError {
    #[error("{name} is down, has no carrier or was removed")]
    NamedDown { name: String },
    #[error("{name}, which has {ip}, is down or has no carrier")]
    AddressDown { name: String, ip: IpAddr },
    #[error("no interface has the address {ip}")]
    AddressLost { ip: IpAddr },
}

/// The addresses and the NIC to watch.
#[derive(Debug, Default)]
pub struct ClientInterface {
    /// The client addresses that this host has had since the start.
    seen: Vec<IpAddr>,
}

impl ClientInterface {
    /// Returns why no client can reach this host, if that is so. `advertised`: the addresses of this node's `clients`
    /// entry, which are watched if `network.listen` is a wildcard.
    pub fn check(
        &mut self,
        network: &NetworkConfig,
        advertised: &[IpAddr],
        interfaces: &[Interface],
    ) -> Result<(), InterfaceError> {
        if let Some(name) = &network.interface
            && !interfaces.iter().any(|nic| nic.name == *name && nic.is_up)
        {
            return Err(InterfaceError::NamedDown { name: name.clone() });
        }
        let listen = [network.listen.ip().to_canonical()];
        let watched = if listen[0].is_unspecified() { advertised } else { &listen };
        let with = |ip: IpAddr| interfaces.iter().filter(move |nic| nic.address == Some(ip));
        let is_local = |ip: &IpAddr| self.seen.contains(ip) || with(*ip).count() > 0;
        self.seen = watched.iter().copied().filter(is_local).collect();
        let is_up = |ip: &IpAddr| with(*ip).any(|nic| nic.is_up);
        if self.seen.iter().any(is_up) {
            return Ok(());
        }
        let Some(ip) = self.seen.first() else {
            return Ok(());
        };
        Err(match with(*ip).next() {
            Some(nic) => InterfaceError::AddressDown { name: nic.name.clone(), ip: *ip },
            None => InterfaceError::AddressLost { ip: *ip },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_config::Config;

    /// Checks a host that first has `eth1` with 10.0.0.1, then loses its carrier, then the address. Returns which
    /// checks fail.
    fn failures(network: &str, advertised: &str) -> [bool; 4] {
        let text = format!("[data]\ndirectory = \"d\"\n[network]\n{network}\n");
        let config = Config::parse(&text).unwrap();
        let nic = |name: &str, address: Option<[u8; 4]>, is_up| Interface {
            name: name.to_owned(),
            address: address.map(IpAddr::from),
            is_up,
        };
        let mut watch = ClientInterface::default();
        let own = Some([10, 0, 0, 1]);
        [(own, true), (own, false), (None, true), (own, true)].map(|(address, is_up)| {
            let interfaces = [nic("eth0", Some([10, 9, 0, 1]), true), nic("eth1", address, is_up)];
            let advertised = [advertised.parse().unwrap()];
            watch.check(&config.network, &advertised, &interfaces).is_err()
        })
    }

    #[test]
    fn detects_a_lost_carrier_or_address_as_far_as_it_can_be_known() {
        let both = [false, true, true, false];
        let nat = "192.0.2.1";
        assert_eq!(failures("listen = \"10.0.0.1:1\"", nat), both);
        assert_eq!(failures("listen = \"[::]:1\"", "10.0.0.1"), both);
        assert_eq!(failures("listen = \"10.9.0.1:1\"", "10.0.0.1"), [false; 4]);
        assert_eq!(failures("listen = \"0.0.0.0:1\"", nat), [false; 4]);
        let named = "listen = \"0.0.0.0:1\"\ninterface = \"eth1\"";
        assert_eq!(failures(named, nat), [false, true, false, false]);
    }
}
