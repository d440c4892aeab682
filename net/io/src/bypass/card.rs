//! Reads the properties of a network card: index, addresses, queues, driver, length of frames.
#![allow(unsafe_code)]

use std::ffi::{CStr, CString, c_char, c_int, c_ulong};
use std::io;
use std::mem;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};

use crate::error::NetError;

/// The properties of a network card that the bypass needs.
#[derive(Clone, Eq, PartialEq, Debug)]
pub struct Card {
    /// Its name, as in `ip link`.
    pub name: String,
    /// The kernel's number of the card.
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

/// Name of the network card that has `address`.
///
/// # Errors
/// [`NetError::NoCard`] if none has it.
pub fn card_of(address: Option<IpAddr>) -> Result<String, NetError> {
    let wanted = address.map(|address| address.to_canonical());
    let found = find(|_, address| Some(IpAddr::V4(address)) == wanted);
    let name = found.ok().flatten().map(|(name, _)| name);
    name.ok_or(NetError::NoCard { address })
}

/// An IPv4 address at which clients can reach this host: one of the NIC `name`, or any if that NIC is unnumbered.
pub(super) fn address_of(name: &str) -> Option<Ipv4Addr> {
    let any = || find(|_, address| !address.is_loopback()).ok()?;
    let (_, address) = find(|found, _| found == name).ok()?.or_else(any)?;
    Some(address)
}

/// The first pair of a NIC's name and one of its addresses that `matches`.
fn find(matches: impl Fn(&str, Ipv4Addr) -> bool) -> io::Result<Option<(String, Ipv4Addr)>> {
    let mut list = std::ptr::null_mut();
    // SAFETY: the kernel's answer is stored in `list`, which is freed below.
    if unsafe { libc::getifaddrs(&raw mut list) } != 0 {
        return Err(io::Error::last_os_error());
    }
    let mut found = None;
    let mut next = list;
    while !next.is_null() && found.is_none() {
        // SAFETY: an entry of the list, which is freed only below.
        let entry = unsafe { &*next };
        if let Some(address) = ipv4_of(entry.ifa_addr) {
            // SAFETY: a string of the same list.
            let name = unsafe { CStr::from_ptr(entry.ifa_name) }.to_string_lossy();
            // A second address of a card may have a label, for example `eth0:1`.
            let name = name.split(':').next().unwrap_or_default();
            found = matches(name, address).then(|| (name.to_owned(), address));
        }
        next = entry.ifa_next;
    }
    // SAFETY: what `getifaddrs` gave, once.
    unsafe { libc::freeifaddrs(list) };
    Ok(found)
}

fn ipv4_of(address: *const libc::sockaddr) -> Option<Ipv4Addr> {
    // SAFETY: null, or an address as long as its family says, from `getifaddrs`.
    let family = unsafe { address.as_ref() }?.sa_family;
    if c_int::from(family) != libc::AF_INET {
        return None;
    }
    // SAFETY: the family says that it is one of these.
    let address = unsafe { &*address.cast::<libc::sockaddr_in>() };
    Some(Ipv4Addr::from(u32::from_be(address.sin_addr.s_addr)))
}

impl Card {
    /// Reads the properties of the card `name`.
    ///
    /// # Errors
    /// The error of the system, for example if there is no such card.
    pub fn named(name: &str) -> io::Result<Self> {
        let text = CString::new(name).map_err(|_| io::ErrorKind::InvalidInput)?;
        // SAFETY: a string that ends with zero.
        let index = unsafe { libc::if_nametoindex(text.as_ptr()) };
        if index == 0 {
            return Err(io::Error::last_os_error());
        }
        let socket = any_socket()?;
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

/// A negative number means that the machine has no nodes.
fn node(name: &str) -> Option<u32> {
    let text = std::fs::read_to_string(format!("/sys/class/net/{name}/device/numa_node")).ok()?;
    text.trim().parse().ok()
}

fn any_socket() -> io::Result<OwnedFd> {
    // SAFETY: no memory is passed.
    let socket = unsafe { libc::socket(libc::AF_INET, libc::SOCK_DGRAM | libc::SOCK_CLOEXEC, 0) };
    if socket < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: a new descriptor that nobody else owns.
    Ok(unsafe { OwnedFd::from_raw_fd(socket) })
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
    let result =
        unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCGIFMTU as _, &raw mut request) };
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the call above wrote this member.
    Ok(unsafe { request.ifr_ifru.ifru_mtu } as u32)
}

const ETHTOOL: c_ulong = 0x8946;
const GET_DRIVER: u32 = 0x3;
const GET_CHANNELS: u32 = 0x3c;

/// Asks the card's driver. `answer` must start with the number of the command.
fn ethtool<const WORDS: usize>(
    socket: &OwnedFd,
    name: &str,
    command: u32,
) -> io::Result<[u32; WORDS]> {
    let mut answer = [0; WORDS];
    answer[0] = command;
    let mut request = request(name);
    request.ifr_ifru.ifru_data = answer.as_mut_ptr().cast();
    // SAFETY: both commands write a structure whose size is that of the array their caller asks for.
    let result = unsafe { libc::ioctl(socket.as_raw_fd(), ETHTOOL as _, &raw mut request) };
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(answer)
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
