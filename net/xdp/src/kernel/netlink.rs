//! Queries a NIC over netlink: its kind, the attached XDP program, and what its driver supports.
//! It never changes a setting.
//!
//! ```text
//! message:   u32 length · u16 type · u16 flags · u32 sequence · u32 port, a fixed header, attributes
//! attribute: u16 length · u16 type, its value, zeros up to a multiple of four bytes
//! ```

use std::fs::File;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;

use rustix::net::{AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType};

/// `NETLINK_ROUTE` is protocol 0, the default.
const ROUTE: Option<Protocol> = None;
const GENERIC: Option<Protocol> = Some(rustix::net::netlink::GENERIC);
const REQUEST: u16 = 1;
const ERROR: u16 = 2;
const HEADER_BYTES: usize = 16;
/// Longest response. A NIC with many virtual functions describes each of them.
const RESPONSE_BYTES_MAX: usize = 256 * 1024;

/// The properties of a NIC that only netlink shows.
#[derive(Clone, Eq, PartialEq, Debug, Default)]
pub(crate) struct Link {
    /// Kind of a virtual NIC: `veth`, `vlan`, `bond`. Empty for a physical one.
    pub(crate) kind: String,
    /// True if the NIC is a part of a bond or a bridge.
    pub(crate) has_master: bool,
    /// Id of the attached XDP program.
    pub(crate) program: Option<u32>,
}

/// What the driver of a NIC supports.
#[derive(Copy, Clone, Eq, PartialEq, Debug, Default)]
pub(crate) struct XdpSupport {
    pub(crate) is_native: bool,
    pub(crate) is_zero_copy: bool,
}

/// Reads the properties of the NIC with this index.
pub(crate) fn link(index: u32) -> io::Result<Link> {
    const GET_LINK: u16 = 18;
    const MASTER: u16 = 10;
    const LINK_INFO: u16 = 18;
    const LINK_INFO_KIND: u16 = 1;
    const XDP: u16 = 43;
    const XDP_PROGRAM: u16 = 4;
    const FIXED_BYTES: usize = 16;
    let mut fixed = [0; FIXED_BYTES];
    fixed[4..8].copy_from_slice(&index.to_ne_bytes());
    let response = query(ROUTE, GET_LINK, &fixed, None)?;
    let mut link = Link::default();
    for (kind, value) in Attributes(response.get(FIXED_BYTES..).unwrap_or_default()) {
        match kind {
            MASTER => link.has_master = true,
            LINK_INFO => {
                let name = find(value, LINK_INFO_KIND).unwrap_or_default();
                link.kind = String::from_utf8_lossy(name).trim_end_matches('\0').to_owned();
            }
            XDP => link.program = find(value, XDP_PROGRAM).and_then(word),
            _ => {}
        }
    }
    Ok(link)
}

/// Queries the XDP features of the NIC with this index. `None` before Linux 6.3, which does not
/// report them.
pub(crate) fn xdp_support(index: u32) -> io::Result<Option<XdpSupport>> {
    const CONTROL: u16 = 16;
    const GET_FAMILY: u8 = 3;
    const FAMILY_NAME: u16 = 2;
    const FAMILY_ID: u16 = 1;
    const GET_DEVICE: u8 = 1;
    const INTERFACE: u16 = 1;
    const FEATURES: u16 = 3;
    const FIXED_BYTES: usize = 4;
    const REDIRECT: u8 = 2;
    const ZERO_COPY: u8 = 8;
    let fixed = |command| [command, 1, 0, 0];
    let name = Some((FAMILY_NAME, &b"netdev\0"[..]));
    let family = match query(GENERIC, CONTROL, &fixed(GET_FAMILY), name) {
        Ok(family) => family,
        Err(error) if error.raw_os_error() == Some(libc::ENOENT) => return Ok(None),
        Err(error) => return Err(error),
    };
    let family = family.get(FIXED_BYTES..).unwrap_or_default();
    let Some(&[low, high]) = find(family, FAMILY_ID) else {
        return Ok(None);
    };
    let family = u16::from_ne_bytes([low, high]);
    let index = index.to_ne_bytes();
    let nic = Some((INTERFACE, &index[..]));
    let response = query(GENERIC, family, &fixed(GET_DEVICE), nic)?;
    let features = find(response.get(FIXED_BYTES..).unwrap_or_default(), FEATURES);
    let Some(features) = features.and_then(|value| value.first()) else {
        return Ok(None);
    };
    Ok(Some(XdpSupport { is_native: features & REDIRECT != 0, is_zero_copy: features & ZERO_COPY != 0 }))
}

/// Looks up routes and neighbours. It keeps its descriptors and buffers, because it is used while
/// the venue trades.
#[derive(Debug)]
pub(crate) struct Routes {
    socket: OwnedFd,
    message: [u8; 1_024],
    /// The ARP table. Before Linux 6.17, a netlink request for one neighbour would block during any
    /// change to the host's network.
    neighbours: File,
    text: [u8; 4_096],
}

impl Routes {
    /// For the network namespace of this thread.
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self {
            socket: open(ROUTE)?,
            message: [0; 1_024],
            neighbours: File::open("/proc/thread-self/net/arp")?,
            text: [0; 4_096],
        })
    }

    /// Index of the NIC through which the kernel sends packets from `own` to `peer`, and the address of the next
    /// hop.
    pub(crate) fn route(&mut self, own: [u8; 4], peer: [u8; 4]) -> io::Result<(u32, [u8; 4])> {
        const GET_ROUTE: u16 = 26;
        const DESTINATION: u16 = 1;
        const SOURCE: u16 = 2;
        const NIC: u16 = 4;
        const GATEWAY: u16 = 5;
        const FIXED_BYTES: usize = 12;
        const WHOLE_ADDRESS: u8 = 32;
        let mut fixed = [0; FIXED_BYTES];
        fixed[..3].copy_from_slice(&[libc::AF_INET as u8, WHOLE_ADDRESS, WHOLE_ADDRESS]);
        let attributes = [(DESTINATION, &peer[..]), (SOURCE, &own[..])];
        let length = write_request(&mut self.message, GET_ROUTE, &fixed, &attributes);
        send(&self.socket, &self.message[..length])?;
        let length = receive(&self.socket, &mut self.message)?;
        let response = response_in(&self.message[..length])?;
        let route = response.get(FIXED_BYTES..).unwrap_or_default();
        let nic = find(route, NIC).and_then(word);
        let gateway = find(route, GATEWAY).and_then(|it| it.try_into().ok());
        Ok((nic.ok_or(io::ErrorKind::InvalidData)?, gateway.unwrap_or(peer)))
    }

    /// The hardware address of a neighbour on a NIC. `None` if the kernel has no entry for it at the moment.
    pub(crate) fn hardware_address(&mut self, nic: &str, neighbour: [u8; 4]) -> Option<[u8; 6]> {
        let mut offset = 0;
        loop {
            // Each read returns whole lines.
            let count = self.neighbours.read_at(&mut self.text, offset).ok()?;
            if count == 0 {
                return None;
            }
            offset += count as u64;
            let text = std::str::from_utf8(&self.text[..count]).ok()?;
            let found = text.lines().find_map(|line| address_in(line, nic, neighbour));
            if found.is_some() {
                return found;
            }
        }
    }
}

/// The hardware address in a line of the table: IP address, kind, flags, hardware address, mask, NIC.
fn address_in(line: &str, nic: &str, neighbour: [u8; 4]) -> Option<[u8; 6]> {
    const INCOMPLETE: &str = "0x0";
    let mut words = line.split_whitespace();
    let ip: Ipv4Addr = words.next()?.parse().ok()?;
    let flags = words.nth(1)?;
    let text = words.next()?;
    let device = words.nth(1)?;
    if ip.octets() != neighbour || flags == INCOMPLETE || device != nic {
        return None;
    }
    let mut address = [0; 6];
    let mut parts = text.split(':');
    for byte in &mut address {
        *byte = u8::from_str_radix(parts.next()?, 16).ok()?;
    }
    Some(address)
}

/// The attributes in a part of a message. It ends at the first one that is truncated.
struct Attributes<'a>(&'a [u8]);

impl<'a> Iterator for Attributes<'a> {
    type Item = (u16, &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        const TYPE: u16 = 0x3fff;
        let bytes = self.0;
        let &[a, b, c, d, ..] = bytes else {
            return None;
        };
        let length = usize::from(u16::from_ne_bytes([a, b]));
        let value = bytes.get(4..length)?;
        self.0 = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((u16::from_ne_bytes([c, d]) & TYPE, value))
    }
}

fn find(attributes: &[u8], wanted: u16) -> Option<&[u8]> {
    let mut all = Attributes(attributes);
    all.find_map(|(kind, value)| (kind == wanted).then_some(value))
}

fn word(value: &[u8]) -> Option<u32> {
    Some(u32::from_ne_bytes(value.try_into().ok()?))
}

/// Sends one request. Returns the response without its first header.
fn query(protocol: Option<Protocol>, kind: u16, fixed: &[u8], attribute: Option<(u16, &[u8])>) -> io::Result<Vec<u8>> {
    let mut message = vec![0; RESPONSE_BYTES_MAX];
    let length = write_request(&mut message, kind, fixed, attribute.as_slice());
    let socket = open(protocol)?;
    send(&socket, &message[..length])?;
    let length = receive(&socket, &mut message)?;
    response_in(&message[..length]).map(<[u8]>::to_vec)
}

/// Writes a request to the start of `out`, which must be large enough. Returns its length.
fn write_request(out: &mut [u8], kind: u16, fixed: &[u8], attributes: &[(u16, &[u8])]) -> usize {
    let mut end = HEADER_BYTES;
    let mut add = |bytes: &[u8]| {
        out[end..end + bytes.len()].copy_from_slice(bytes);
        end += bytes.len();
    };
    add(fixed);
    for (kind, value) in attributes {
        add(&(4 + value.len() as u16).to_ne_bytes());
        add(&kind.to_ne_bytes());
        add(value);
        add(&[0; 3][..value.len().next_multiple_of(4) - value.len()]);
    }
    out[..HEADER_BYTES].fill(0);
    out[..4].copy_from_slice(&(end as u32).to_ne_bytes());
    out[4..6].copy_from_slice(&kind.to_ne_bytes());
    out[6..8].copy_from_slice(&REQUEST.to_ne_bytes());
    end
}

/// The response in a message, without its first header, or the error that the message reports.
fn response_in(message: &[u8]) -> io::Result<&[u8]> {
    let &[_, _, _, _, low, high, ..] = message else {
        return Err(io::ErrorKind::InvalidData.into());
    };
    let response = message.get(HEADER_BYTES..).unwrap_or_default();
    if u16::from_ne_bytes([low, high]) == ERROR {
        let code = response.get(..4).and_then(word);
        let errno = code.map_or(libc::EIO, |code| code.cast_signed().wrapping_neg());
        return Err(io::Error::from_raw_os_error(errno));
    }
    Ok(response)
}

fn open(protocol: Option<Protocol>) -> io::Result<OwnedFd> {
    Ok(rustix::net::socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, protocol)?)
}

/// The kernel has queued its response when this returns.
fn send(socket: &OwnedFd, request: &[u8]) -> io::Result<()> {
    rustix::net::send(socket, request, SendFlags::empty())?;
    Ok(())
}

fn receive(socket: &OwnedFd, response: &mut [u8]) -> io::Result<usize> {
    Ok(rustix::net::recv(socket, response, RecvFlags::DONTWAIT)?.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_loopback_is_plain_and_an_unknown_nic_is_an_error() {
        assert_eq!(link(1).unwrap(), Link::default());
        let error = link(u32::MAX / 2).unwrap_err();
        assert_eq!(error.raw_os_error(), Some(libc::ENODEV));
        // An old kernel does not report it, and that is no error.
        let support = xdp_support(1).unwrap().unwrap_or_default();
        assert!(!support.is_zero_copy);
    }

    #[test]
    fn the_route_to_this_host_is_the_loopback_device() {
        let mut routes = Routes::new().unwrap();
        let own = [127, 0, 0, 1];
        for _ in 0..2 {
            assert_eq!(routes.route(own, own).unwrap(), (1, own));
            assert!(routes.route([255; 4], own).is_err());
            assert_eq!(routes.hardware_address("lo", own), None);
        }
        let line = "10.0.0.9   0x1   0x2   02:00:00:00:00:0a   *   eth0";
        let address = Some([2, 0, 0, 0, 0, 10]);
        assert_eq!(address_in(line, "eth0", [10, 0, 0, 9]), address);
        assert_eq!(address_in(line, "eth1", [10, 0, 0, 9]), None);
        assert_eq!(address_in(&line.replace("0x2", "0x0"), "eth0", [10, 0, 0, 9]), None);
    }

    #[test]
    fn truncated_attribute_ends_the_list() {
        let whole = [7, 0, 1, 0, 10, 11, 12, 0, 4, 0, 2, 0];
        let all: Vec<_> = Attributes(&whole).collect();
        assert_eq!(all, [(1, &[10, 11, 12][..]), (2, &[][..])]);
        for length in 0..whole.len() {
            let count = Attributes(&whole[..length]).count();
            assert_eq!(count, usize::from(length >= 7), "{length}");
        }
        assert_eq!(Attributes(&[3, 0, 1, 0, 9]).count(), 0);
    }
}
