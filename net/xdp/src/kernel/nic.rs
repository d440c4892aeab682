//! Reads the properties of a NIC: index, addresses, queues, driver, MTU, rings and offloads. It never
//! changes a setting.
#![allow(unsafe_code)]

use std::ffi::{CStr, c_char, c_int, c_ulong};
use std::io;
use std::mem;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::{AsRawFd, OwnedFd};

use rustix::net::{AddressFamily, SocketFlags, SocketType, netdevice};

use crate::error::BypassError;

/// The properties of a NIC that the bypass needs.
#[derive(Clone, Eq, PartialEq, Debug)]
pub struct Nic {
    /// Its name, as in `ip link`.
    pub name: String,
    /// The interface index.
    pub index: u32,
    /// Name of its driver; empty if it has none.
    pub driver: String,
    /// Number of receive queues in use.
    pub queues: u32,
    /// Longest IP packet.
    pub mtu: u32,
    /// The NUMA node to which it is attached, if the machine has several.
    pub node: Option<u32>,
}

/// Name of the NIC that has `address`.
///
/// # Errors
/// [`BypassError::NoNic`] if none has it.
pub fn nic_of(address: Option<IpAddr>) -> Result<String, BypassError> {
    let wanted = address.map(|address| address.to_canonical());
    let found = find(|_, address| Some(IpAddr::V4(address)) == wanted);
    let name = found.ok().flatten().map(|(name, _)| name);
    name.ok_or(BypassError::NoNic { address })
}

/// An IPv4 address at which clients can reach this host: one of the NIC `name`, or any if that NIC is unnumbered.
pub(crate) fn address_of(name: &str) -> Option<Ipv4Addr> {
    let any = || find(|_, address| !address.is_loopback()).ok()?;
    let (_, address) = find(|found, _| found == name).ok()?.or_else(any)?;
    Some(address)
}

/// The first pair of a NIC's name and one of its IPv4 addresses that `matches`.
fn find(matches: impl Fn(&str, Ipv4Addr) -> bool) -> io::Result<Option<(String, Ipv4Addr)>> {
    Ok(interfaces()?.into_iter().find_map(|nic| match nic.address {
        Some(IpAddr::V4(address)) if matches(&nic.name, address) => Some((nic.name, address)),
        _ => None,
    }))
}

/// A network interface with one of its addresses.
#[derive(Clone, Eq, PartialEq, Debug)]
pub struct Interface {
    /// Its name, as in `ip link`.
    pub name: String,
    /// `None` in the entry for the interface itself.
    pub address: Option<IpAddr>,
    /// It is enabled and has a carrier.
    pub is_up: bool,
}

/// Lists each interface of this host once, and once more for each of its addresses. It may block while the kernel
/// changes one.
///
/// # Errors
/// The error of `getifaddrs`.
pub fn interfaces() -> io::Result<Vec<Interface>> {
    const UP: u32 = (libc::IFF_UP | libc::IFF_RUNNING) as u32;
    let mut list = std::ptr::null_mut();
    // SAFETY: the result is stored in `list`, which is freed below.
    if unsafe { libc::getifaddrs(&raw mut list) } != 0 {
        return Err(io::Error::last_os_error());
    }
    let mut found = Vec::new();
    let mut next = list;
    while !next.is_null() {
        // SAFETY: an entry of the list, which is freed only below.
        let entry = unsafe { &*next };
        // SAFETY: a string of the same list.
        let name = unsafe { CStr::from_ptr(entry.ifa_name) }.to_string_lossy();
        found.push(Interface {
            // A second address of a NIC may have a label, for example `eth0:1`.
            name: name.split(':').next().unwrap_or_default().to_owned(),
            address: ip_of(entry.ifa_addr),
            is_up: entry.ifa_flags & UP == UP,
        });
        next = entry.ifa_next;
    }
    // SAFETY: what `getifaddrs` gave, once.
    unsafe { libc::freeifaddrs(list) };
    Ok(found)
}

fn ip_of(address: *const libc::sockaddr) -> Option<IpAddr> {
    // SAFETY: null, or an address as long as its family says, from `getifaddrs`.
    match c_int::from(unsafe { address.as_ref() }?.sa_family) {
        libc::AF_INET => {
            // SAFETY: the family is `AF_INET`.
            let address = unsafe { &*address.cast::<libc::sockaddr_in>() };
            Some(address.sin_addr.s_addr.to_ne_bytes().into())
        }
        libc::AF_INET6 => {
            // SAFETY: the family is `AF_INET6`.
            let address = unsafe { &*address.cast::<libc::sockaddr_in6>() };
            Some(address.sin6_addr.s6_addr.into())
        }
        _ => None,
    }
}

impl Nic {
    /// Reads the properties of the NIC `name`.
    ///
    /// # Errors
    /// The error of the system, for example if there is no such NIC.
    pub fn named(name: &str) -> io::Result<Self> {
        let socket = any_socket()?;
        let index = netdevice::name_to_index(&socket, name)?;
        Ok(Self {
            name: name.to_owned(),
            index,
            driver: driver(&socket, name).unwrap_or_default(),
            queues: queues(&socket, name).unwrap_or(1).max(1),
            mtu: mtu(&socket, name)?,
            node: node(name),
        })
    }
}

/// Settings of a network interface. `None` if its driver does not report one.
#[derive(Copy, Clone, Eq, PartialEq, Debug, Default)]
pub struct NicSettings {
    /// Current and maximum number of entries in the receive ring.
    pub receive_ring: Option<(u32, u32)>,
    /// Current and maximum number of entries in the send ring.
    pub send_ring: Option<(u32, u32)>,
    /// Longest time that a received frame waits for its interrupt, in µs, and whether the driver adapts it.
    pub receive_coalescing_us: Option<(u32, bool)>,
    /// Generic receive offload.
    pub receive_offload: Option<bool>,
    /// Large receive offload.
    pub large_receive_offload: Option<bool>,
}

impl NicSettings {
    /// Reads the settings of the interface with this name.
    ///
    /// # Errors
    /// If no socket can be created, or if the name has 16 bytes or more. A request that the driver refuses gives
    /// `None`.
    pub fn of(interface: &str) -> io::Result<Self> {
        if interface.len() >= libc::IFNAMSIZ || interface.contains('\0') {
            return Err(io::Error::from(io::ErrorKind::InvalidInput));
        }
        let socket = any_socket()?;
        let rings = ethtool::<RINGS_WORDS>(&socket, interface, GET_RINGS).ok();
        let coalesce = ethtool::<COALESCE_WORDS>(&socket, interface, GET_COALESCE).ok();
        let gro = ethtool::<2>(&socket, interface, GET_GRO).ok();
        let flags = ethtool::<2>(&socket, interface, GET_FLAGS).ok();
        Ok(Self {
            receive_ring: rings.map(|r| (r[5], r[1])),
            send_ring: rings.map(|r| (r[8], r[4])),
            receive_coalescing_us: coalesce.map(|c| (c[1], c[10] != 0)),
            receive_offload: gro.map(|g| g[1] != 0),
            large_receive_offload: flags.map(|f| f[1] & FLAG_LRO != 0),
        })
    }
}

/// A negative number means that the machine has no nodes.
fn node(name: &str) -> Option<u32> {
    let text = std::fs::read_to_string(format!("/sys/class/net/{name}/device/numa_node")).ok()?;
    text.trim().parse().ok()
}

fn any_socket() -> io::Result<OwnedFd> {
    Ok(rustix::net::socket_with(AddressFamily::INET, SocketType::DGRAM, SocketFlags::CLOEXEC, None)?)
}

fn request(name: &str) -> libc::ifreq {
    // SAFETY: all-zero bytes are a valid ifreq.
    let mut request: libc::ifreq = unsafe { mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().zip(name.bytes().take(15)) {
        *to = from as c_char;
    }
    request
}

fn mtu(socket: &OwnedFd, name: &str) -> io::Result<u32> {
    let mut request = request(name);
    // SAFETY: the call reads the name and writes the number, both inside `request`.
    let result = unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCGIFMTU as _, &raw mut request) };
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the call above wrote this field.
    Ok(unsafe { request.ifr_ifru.ifru_mtu } as u32)
}

const ETHTOOL: c_ulong = 0x8946;
// Requests in include/uapi/linux/ethtool.h. Each response is a struct of u32 values, and the first is the number of the
// request.
const GET_DRIVER: u32 = 0x3;
const GET_COALESCE: u32 = 0x0e;
const GET_RINGS: u32 = 0x10;
const GET_FLAGS: u32 = 0x25;
const GET_GRO: u32 = 0x2b;
const GET_CHANNELS: u32 = 0x3c;
const COALESCE_WORDS: usize = 23;
const RINGS_WORDS: usize = 9;
const FLAG_LRO: u32 = 1 << 15;

/// Makes one ethtool request. `WORDS` must be the length of its struct.
fn ethtool<const WORDS: usize>(socket: &OwnedFd, name: &str, command: u32) -> io::Result<[u32; WORDS]> {
    let mut response = [0; WORDS];
    response[0] = command;
    let mut request = request(name);
    request.ifr_ifru.ifru_data = response.as_mut_ptr().cast();
    // SAFETY: the kernel writes only the command's struct, and every caller passes its length as `WORDS`.
    let result = unsafe { libc::ioctl(socket.as_raw_fd(), ETHTOOL as _, &raw mut request) };
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(response)
}

fn driver(socket: &OwnedFd, name: &str) -> io::Result<String> {
    // The kernel's `ethtool_drvinfo`: the command, then the driver's name in 32 bytes; 196 bytes in total.
    let words: [u32; 49] = ethtool(socket, name, GET_DRIVER)?;
    let bytes = words[1..9].iter().flat_map(|word| word.to_ne_bytes());
    let name = bytes.take_while(|&byte| byte != 0).collect::<Vec<_>>();
    Ok(String::from_utf8_lossy(&name).into_owned())
}

fn queues(socket: &OwnedFd, name: &str) -> io::Result<u32> {
    // The kernel's `ethtool_channels`: the four highest possible numbers, then those in use: receive, send, other,
    // combined.
    let words: [u32; 9] = ethtool(socket, name, GET_CHANNELS)?;
    Ok(words[5] + words[8])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_loopback_has_no_rings_and_bad_names_are_errors() {
        let settings = NicSettings::of("lo").unwrap();
        assert_eq!(settings.receive_ring, None);
        assert!(NicSettings::of("a-name-longer-than-any").is_err());
        assert_eq!(NicSettings::of("lockstep-none").unwrap(), NicSettings::default());
    }
}
