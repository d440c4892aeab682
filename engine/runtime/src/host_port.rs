//! A network address whose host may be a name.

use crate::platform::Platform;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::str::FromStr;
use std::{fmt, io};

/// The longest host name (RFC 1035, section 2.3.4).
const NAME_LENGTH_MAX: usize = 253;
const LABEL_LENGTH_MAX: usize = 63;
/// The longest text of a [`HostPort`]: a name with its root dot, and a port.
pub const HOST_PORT_LENGTH_MAX: usize = NAME_LENGTH_MAX + ".:65535".len();

/// A host name or IP address, and a port: `node1.example.com:9100`, `10.0.0.1:9100` or `[2001:db8::1]:9100`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Deserialize, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
#[cfg_attr(feature = "schema", schemars(with = "String"))]
pub struct HostPort(Form);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum Form {
    Ip(SocketAddr),
    /// A valid name in lower case, and a port.
    Name(String, u16),
}

impl HostPort {
    /// The name or the IP address, without brackets.
    pub fn host(&self) -> String {
        match &self.0 {
            Form::Ip(address) => address.ip().to_string(),
            Form::Name(name, _) => name.clone(),
        }
    }

    pub fn port(&self) -> u16 {
        match &self.0 {
            Form::Ip(address) => address.port(),
            Form::Name(_, port) => *port,
        }
    }

    /// `None` if the host is a name.
    pub fn socket_addr(&self) -> Option<SocketAddr> {
        match &self.0 {
            Form::Ip(address) => Some(*address),
            Form::Name(..) => None,
        }
    }

    /// Returns at least one address, in order of preference. For a name it blocks, so an agent must not call it.
    ///
    /// # Errors
    /// If the name has no address, or the resolver fails.
    pub fn resolve(&self, platform: &dyn Platform) -> io::Result<Vec<SocketAddr>> {
        let (name, port) = match &self.0 {
            Form::Ip(address) => return Ok(vec![*address]),
            Form::Name(name, port) => (name, *port),
        };
        let ips = platform.resolve(name)?;
        if ips.is_empty() {
            let what = "the name has no address";
            return Err(io::Error::new(io::ErrorKind::NotFound, what));
        }
        Ok(ips.into_iter().map(|ip| (ip, port).into()).collect())
    }
}

/// A name whose last label is a number is a mistyped IPv4 address, which `getaddrinfo` might accept with another
/// meaning.
fn is_host_name(name: &str) -> bool {
    let name = name.strip_suffix('.').unwrap_or(name);
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    let is_label = |label: &str| (1..=LABEL_LENGTH_MAX).contains(&label.len()) && label.bytes().all(is_valid);
    let last = name.rsplit('.').next().unwrap_or_default();
    name.len() <= NAME_LENGTH_MAX && name.split('.').all(is_label) && !last.bytes().all(|byte| byte.is_ascii_digit())
}

/// Why text is not a [`HostPort`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HostPortError {
    #[error(
        "{text:?} is not HOST:PORT: write a host name of at most {NAME_LENGTH_MAX} characters or an IP address, and a \
         port, as in node1.example.com:9100, 10.0.0.1:9100 or [2001:db8::1]:9100"
    )]
    Malformed { text: String },
}

impl FromStr for HostPort {
    type Err = HostPortError;

    fn from_str(text: &str) -> Result<Self, HostPortError> {
        if let Ok(address) = text.parse() {
            return Ok(Self(Form::Ip(address)));
        }
        let parts = text.rsplit_once(':');
        let parts = parts.and_then(|(name, port)| Some((name, port.parse().ok()?)));
        match parts {
            Some((name, port)) if is_host_name(name) => Ok(Self(Form::Name(name.to_ascii_lowercase(), port))),
            _ => Err(HostPortError::Malformed { text: text.to_owned() }),
        }
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Form::Ip(address) => write!(f, "{address}"),
            Form::Name(name, port) => write!(f, "{name}:{port}"),
        }
    }
}

impl From<SocketAddr> for HostPort {
    fn from(address: SocketAddr) -> Self {
        Self(Form::Ip(address))
    }
}

impl TryFrom<String> for HostPort {
    type Error = HostPortError;

    fn try_from(text: String) -> Result<Self, HostPortError> {
        text.parse()
    }
}

impl From<HostPort> for String {
    fn from(address: HostPort) -> Self {
        address.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_names_and_ip_addresses() {
        let label = "a".repeat(LABEL_LENGTH_MAX);
        let longest = format!("{label}.{label}.{label}.{}.:65535", &label[2..]);
        assert_eq!(longest.len(), HOST_PORT_LENGTH_MAX);
        for text in ["a:1", "n_1.b-c.:7", "10.0.0.1:7", "[::1]:7", &longest] {
            assert_eq!(text.parse::<HostPort>().unwrap().to_string(), text);
        }
        assert_eq!("Node1:7".parse::<HostPort>(), "node1:7".parse());
        let too_long = longest.replace(".:", "a:");
        for text in ["", "a", "a:", ":1", "a:65536", "a b:1", "a..b:1", "::1:7", "10.0.1:7", "ä:1", &too_long] {
            let error = text.parse::<HostPort>().unwrap_err().to_string();
            assert!(error.contains("HOST:PORT"), "{error}");
        }
    }
}
