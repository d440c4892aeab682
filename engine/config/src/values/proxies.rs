//! Address ranges of trusted proxies.

use crate::error::ValueError;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::str::FromStr;

/// An IPv4 or IPv6 address (`10.0.0.5`) or network (`10.0.0.0/24`).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize, Serialize)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
#[cfg_attr(any(test, feature = "schema"), schemars(with = "String"))]
pub struct AddressRange(IpNet);

impl AddressRange {
    /// An IPv4-mapped IPv6 address counts as its IPv4 address.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }
}

impl FromStr for AddressRange {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        let network = match text.parse::<IpNet>() {
            Ok(net) => IpNet::new(net.addr().to_canonical(), net.prefix_len()).ok(),
            Err(_) => text.parse().ok().map(|ip: IpAddr| ip.to_canonical().into()),
        };
        network.map(Self).ok_or_else(|| ValueError::NotAddressRange { text: text.to_owned() })
    }
}

impl TryFrom<String> for AddressRange {
    type Error = ValueError;

    fn try_from(text: String) -> Result<Self, ValueError> {
        text.parse()
    }
}

impl From<AddressRange> for String {
    fn from(range: AddressRange) -> Self {
        range.0.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_addresses_and_networks() {
        let has = |range: &str, address: &str| {
            let range: AddressRange = range.parse().unwrap();
            range.contains(address.parse().unwrap())
        };
        assert!(has("10.0.0.5", "10.0.0.5") && !has("10.0.0.5", "10.0.0.4"));
        assert!(has("10.0.0.5", "::ffff:10.0.0.5"), "over an IPv6 socket");
        assert!(has("10.1.0.0/16", "10.1.255.1") && !has("10.1.0.0/16", "10.2.0.1"));
        assert!(has("0.0.0.0/0", "1.2.3.4") && !has("0.0.0.0/0", "::1"));
        assert!(has("2001:db8::/32", "2001:db8:1::9") && !has("2001:db8::/32", "2001:db9::9"));
        for wrong in ["", "proxy", "10.0.0.0/33", "10.0.0.0/x", "10.0.0.0/", "::1/129"] {
            let error = wrong.parse::<AddressRange>().unwrap_err().to_string();
            assert!(error.contains("10.0.0.0/24"), "{error}");
        }
    }
}
