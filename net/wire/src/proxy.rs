//! Parses PROXY protocol version 2 headers, in which a proxy passes on the client's address at the
//! start of a connection.
//!
//! Source: "The PROXY protocol", section 2.2 (haproxy.org). Version 1, a text format, is not supported.
//!
//! ```text
//! 12 signature · 1 version 2 and command · 1 family and transport · 2 length of the rest, big-endian
//! IPv4: 4 source · 4 destination · 2 source port · 2 destination port; IPv6: the same with 16 and 16
//! then type-length-value fields, which are skipped
//! ```

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use thiserror::Error;

const SIGNATURE: [u8; 12] = *b"\r\n\r\n\0\r\nQUIT\n";
const FIXED_LENGTH: usize = 16;
/// Longest header that is accepted, including its additional fields.
pub const PROXY_HEADER_LENGTH_MAX: usize = 2_048;
/// Number of leading header bytes that always suffice for parsing. The rest is skipped.
pub const PROXY_HEADER_PREFIX_LENGTH: usize = FIXED_LENGTH + 36;

/// Why the start of a connection is not an acceptable PROXY header.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum ProxyError {
    /// The 12-byte signature does not match.
    #[error("the connection does not begin with a header of the PROXY protocol, version 2")]
    Missing,
    /// The byte is neither version 2 LOCAL (0x20) nor version 2 PROXY (0x21).
    #[error("PROXY header: unknown version and command {0:#04x}")]
    Command(u8),
    /// The address family and transport byte is not supported.
    #[error("PROXY header: family and transport {0:#04x} are not TCP over IPv4 or IPv6")]
    Family(u8),
    /// The length field is too small for the addresses, or exceeds [`PROXY_HEADER_LENGTH_MAX`].
    #[error(
        "PROXY header: length {0} is too short for the addresses, or the header exceeds {PROXY_HEADER_LENGTH_MAX} bytes"
    )]
    Length(u16),
}

/// The content of a header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProxyHeader {
    /// The client's address; `None` for the proxy's own connections, such as health checks.
    pub source: Option<SocketAddr>,
    /// Length of the whole header, at most [`PROXY_HEADER_LENGTH_MAX`]. The client's first byte follows it.
    pub length: usize,
}

impl ProxyHeader {
    /// Reads the header at the beginning of `bytes`. `None` if more bytes are needed, at most
    /// [`PROXY_HEADER_PREFIX_LENGTH`].
    ///
    /// An invalid header is rejected as soon as its first invalid byte has arrived.
    pub fn parse(bytes: &[u8]) -> Result<Option<Self>, ProxyError> {
        let known = bytes.len().min(SIGNATURE.len());
        if bytes[..known] != SIGNATURE[..known] {
            return Err(ProxyError::Missing);
        }
        let Some((fixed, rest)) = bytes.split_first_chunk::<FIXED_LENGTH>() else {
            return Ok(None);
        };
        let command = fixed[12];
        let family = fixed[13];
        let rest_length = u16::from_be_bytes([fixed[14], fixed[15]]);
        let length = FIXED_LENGTH + usize::from(rest_length);
        let addresses = match (command, family) {
            // LOCAL: all other fields must be ignored.
            (0x20, _) | (0x21, 0x00) => 0,
            (0x21, 0x11) => 12,
            (0x21, 0x21) => 36,
            (0x21, _) => return Err(ProxyError::Family(family)),
            _ => return Err(ProxyError::Command(command)),
        };
        if length > PROXY_HEADER_LENGTH_MAX || usize::from(rest_length) < addresses {
            return Err(ProxyError::Length(rest_length));
        }
        let Some(addresses) = rest.get(..addresses) else {
            return Ok(None);
        };
        let source = source(addresses);
        Ok(Some(Self { source, length }))
    }
}

/// The source address in the address part, for IPv4 or IPv6. `None` if the part is empty.
fn source(addresses: &[u8]) -> Option<SocketAddr> {
    let port = |at: usize| Some(u16::from_be_bytes([*addresses.get(at)?, *addresses.get(at + 1)?]));
    if addresses.len() == 12 {
        let ip = addresses.first_chunk::<4>()?;
        return Some(SocketAddr::new(IpAddr::V4(Ipv4Addr::from(*ip)), port(8)?));
    }
    let ip = addresses.first_chunk::<16>()?;
    Some(SocketAddr::new(IpAddr::V6(Ipv6Addr::from(*ip)), port(32)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::vec::Vec;

    fn header(command: u8, family: u8, rest: &[u8]) -> Vec<u8> {
        let length = (rest.len() as u16).to_be_bytes();
        [&SIGNATURE[..], &[command, family], &length, rest].concat()
    }

    const V4: [u8; 12] = [192, 0, 2, 7, 10, 0, 0, 1, 0x30, 0x39, 0, 80];

    #[test]
    fn parses_ipv4_and_ipv6_with_and_without_tlvs() {
        let address = |text: &str| Some(text.parse::<SocketAddr>().unwrap());
        let mut v6 = [0; 36];
        v6[..2].copy_from_slice(&[0x20, 0x01]);
        v6[15] = 9;
        v6[33] = 7;
        for further in [&[][..], &[4, 0, 1, 0]] {
            let v4 = header(0x21, 0x11, &[&V4, further].concat());
            let v6 = header(0x21, 0x21, &[&v6, further].concat());
            for (bytes, source) in [(v4, "192.0.2.7:12345"), (v6, "[2001::9]:7")] {
                let parsed = ProxyHeader::parse(&bytes).unwrap().unwrap();
                assert_eq!(parsed.source, address(source));
                assert_eq!(parsed.length, bytes.len());
            }
        }
    }

    #[test]
    fn partial_header_needs_more_bytes() {
        let whole = header(0x21, 0x11, &[&V4[..], &[0; 100]].concat());
        for length in 0..whole.len() {
            let parsed = ProxyHeader::parse(&whole[..length]).unwrap();
            assert_eq!(parsed.is_some(), length >= 28, "{length} bytes");
            assert!(length < PROXY_HEADER_PREFIX_LENGTH || parsed.is_some());
        }
    }

    #[test]
    fn local_connection_has_no_source() {
        for bytes in [header(0x20, 0, &[]), header(0x20, 0x77, &[1; 9]), header(0x21, 0, &[])] {
            let parsed = ProxyHeader::parse(&bytes).unwrap().unwrap();
            assert_eq!((parsed.source, parsed.length), (None, bytes.len()));
        }
    }

    #[test]
    fn rejects_header_at_first_invalid_byte() {
        let parse = ProxyHeader::parse;
        assert_eq!(parse(b"\0"), Err(ProxyError::Missing));
        assert_eq!(parse(b"PROXY TCP4"), Err(ProxyError::Missing));
        assert_eq!(parse(b"\r\n\r\n\0\r\nQUIT\r"), Err(ProxyError::Missing));
        let refused = |command, family, rest: &[u8]| parse(&header(command, family, rest)).unwrap_err();
        assert_eq!(refused(0x11, 0x11, &V4), ProxyError::Command(0x11));
        assert_eq!(refused(0x22, 0x11, &V4), ProxyError::Command(0x22));
        assert_eq!(refused(0x21, 0x12, &V4), ProxyError::Family(0x12), "UDP");
        assert_eq!(refused(0x21, 0x31, &V4), ProxyError::Family(0x31), "a Unix socket");
        assert_eq!(refused(0x21, 0x11, &V4[..11]), ProxyError::Length(11));
        assert_eq!(refused(0x21, 0x11, &[0; 2_033]), ProxyError::Length(2_033));
    }
}
