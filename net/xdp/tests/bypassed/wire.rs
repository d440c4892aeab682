//! Tools for tests on a veth pair: commands, forged packets, NIC settings, the kernel's counters.
#![allow(unsafe_code)]
#![allow(dead_code, reason = "each test binary uses its part")]

pub use crate::common::wire::*;
use lockstep_net::kernel::sockopt;
use lockstep_xdp::VirtualWire;
use rustix::io::Errno;
use rustix::net::sockopt::{set_socket_linger, set_socket_reuseaddr, set_tcp_quickack};
use rustix::net::{AddressFamily, Protocol, SendFlags, SocketFlags, SocketType, ipproto};
use std::net::{SocketAddrV4, TcpStream};
use std::os::fd::{AsRawFd, OwnedFd};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

fn socket(kind: SocketType, protocol: Option<Protocol>) -> OwnedFd {
    rustix::net::socket_with(AddressFamily::INET, kind, SocketFlags::CLOEXEC, protocol).unwrap()
}

/// Sends an IP packet on a raw socket.
fn send_raw(socket: &OwnedFd, packet: &[u8], to: SocketAddrV4) -> Result<usize, Errno> {
    rustix::net::sendto(socket, packet, SendFlags::empty(), &SocketAddrV4::new(*to.ip(), 0))
}

/// Runs a command that prepares the test.
pub fn run(line: &str) {
    if let Err(errors) = try_run(line) {
        panic!("{line}: {errors}");
    }
}

/// Runs a command. Returns its stderr if it fails.
pub fn try_run(line: &str) -> Result<(), String> {
    let mut words = line.split_whitespace();
    let output = Command::new(words.next().expect("a command"))
        .args(words)
        .output()
        .unwrap_or_else(|error| panic!("{line}: {error}"));
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

/// Sends up to 10,000 SYNs a second, until `stop` is set. Returns their number.
pub fn flood(to: SocketAddrV4, stop: &AtomicBool) -> u64 {
    let socket = socket(SocketType::RAW, Some(ipproto::RAW));
    let mut sent = 0;
    while !stop.load(Ordering::Relaxed) {
        for _ in 0..10 {
            // A flood may lose packets.
            let _ = send_raw(&socket, &syn(to, sent), to);
            sent += 1;
        }
        thread::sleep(Duration::from_millis(1));
    }
    sent
}

/// The IP packet of SYN `number`, from an address that never responds. The kernel fills in the IP checksum.
fn syn(to: SocketAddrV4, number: u64) -> [u8; 40] {
    let mut packet = [0; 40];
    let source = [10, 77, 0, 3 + (number % 250) as u8];
    packet[0] = 0x45;
    packet[2..4].copy_from_slice(&40u16.to_be_bytes());
    packet[8..10].copy_from_slice(&[64, 6]);
    packet[12..16].copy_from_slice(&source);
    packet[16..20].copy_from_slice(&to.ip().octets());
    packet[20..22].copy_from_slice(&(1_024 + (number / 250 % 60_000) as u16).to_be_bytes());
    packet[22..24].copy_from_slice(&to.port().to_be_bytes());
    packet[32..36].copy_from_slice(&[0x50, 2, 0xff, 0xff]);
    // The checksum of TCP covers the addresses, the protocol (6) and the length (20), too.
    let words = packet[12..].chunks(2);
    let mut sum: u32 = words.map(|w| u32::from(u16::from_be_bytes([w[0], w[1]]))).sum();
    sum += 6 + 20;
    sum = (sum & 0xffff) + (sum >> 16);
    sum = (sum & 0xffff) + (sum >> 16);
    packet[36..38].copy_from_slice(&(!sum as u16).to_be_bytes());
    packet
}

/// A counter of this side's network stack, with the names of `nstat`.
pub fn counter(group: &str, name: &str) -> u64 {
    for file in ["snmp", "netstat"] {
        let text = std::fs::read_to_string(format!("/proc/thread-self/net/{file}")).unwrap();
        let prefix = format!("{group}: ");
        let mut lines = text.lines().filter_map(|line| line.strip_prefix(&prefix));
        while let (Some(names), Some(values)) = (lines.next(), lines.next()) {
            let mut both = names.split(' ').zip(values.split(' '));
            if let Some((_, value)) = both.find(|(found, _)| *found == name) {
                return value.parse().unwrap();
            }
        }
    }
    panic!("no counter {group} {name}");
}

/// Connects from a fixed port, like some trading systems.
pub fn connect_from(port: u16, to: SocketAddrV4) -> TcpStream {
    let own = SocketAddrV4::new(VirtualWire::CLIENT.parse().unwrap(), port);
    let socket = socket(SocketType::STREAM, None);
    set_socket_reuseaddr(&socket, true).unwrap();
    rustix::net::bind(&socket, &own).unwrap();
    while let Err(errno) = rustix::net::connect(&socket, &to) {
        // A process that another test starts has copies of all sockets for a moment, also of the last one on this port.
        assert_eq!(errno, Errno::ADDRNOTAVAIL);
        thread::sleep(Duration::from_millis(1));
    }
    TcpStream::from(socket)
}

/// Ends a connection with a reset, so that its port is free at once.
pub fn reset(stream: TcpStream) {
    set_socket_linger(&stream, Some(Duration::ZERO)).unwrap();
    drop(stream);
}

/// Enables delayed ACKs.
pub fn delay_acks(stream: &TcpStream) {
    set_tcp_quickack(stream, false).unwrap();
}

/// What the kernel shows about the open connection on `port`: address, peer, state, queues, timer and more.
fn open_connection(port: u16) -> Vec<String> {
    const OPEN: &str = "01";
    let text = std::fs::read_to_string("/proc/thread-self/net/tcp").unwrap();
    let own = format!(":{port:04X}");
    let mut lines = text.lines().map(|line| line.split_whitespace().skip(1).map(str::to_owned).collect());
    let found = lines.find(|words: &Vec<_>| words[0].ends_with(&own) && words[2] == OPEN);
    found.expect("an open connection")
}

/// Number of bytes that the kernel would still retransmit for the open connection on `port`.
pub fn unacknowledged(port: u16) -> u64 {
    let words = open_connection(port);
    let (waiting, _) = words[3].split_once(':').unwrap();
    u64::from_str_radix(waiting, 16).unwrap()
}

/// The kernel's retransmission timeout for the open connection on `port`.
pub fn retransmission_timeout(port: u16) -> Duration {
    const TICK_MS: u64 = 10;
    let ticks: u64 = open_connection(port)[11].parse().unwrap();
    Duration::from_millis(ticks * TICK_MS)
}

/// Switches generic receive offload (GRO) on or off.
pub fn set_gro(nic: &str, is_on: bool) {
    const SET_GRO: u32 = 0x2c;
    set_feature(nic, SET_GRO, is_on);
}

/// Makes the kernel write the whole checksum of each packet that it sends, as on a real wire.
pub fn finish_checksums(nic: &str) {
    const SET_SEND_CHECKSUM: u32 = 0x17;
    set_feature(nic, SET_SEND_CHECKSUM, false);
}

/// Changes a setting like `ethtool -K`.
fn set_feature(nic: &str, request_number: u32, is_on: bool) {
    ethtool(nic, &mut [request_number, u32::from(is_on)]);
}

/// Sets the number of queues in use, like `ethtool -L`.
pub fn use_queues(nic: &str, count: u32) {
    const SET_CHANNELS: u32 = 0x3d;
    ethtool(nic, &mut [SET_CHANNELS, 0, 0, 0, 0, count, count, 0, 0]);
}

/// Makes a request whose structure has the length of `words`.
fn ethtool(nic: &str, words: &mut [u32]) {
    const ETHTOOL: libc::c_ulong = 0x8946;
    let socket = socket(SocketType::DGRAM, None);
    // SAFETY: all-zero bytes are a valid ifreq.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().zip(nic.bytes()) {
        *to = from.cast_signed();
    }
    request.ifr_ifru.ifru_data = words.as_mut_ptr().cast();
    // SAFETY: the request reads the name and writes at most to `words`, which both live through the call.
    let result = unsafe { libc::ioctl(socket.as_raw_fd(), ETHTOOL as _, &raw mut request) };
    assert_eq!(result, 0, "{}", std::io::Error::last_os_error());
}

/// Sends a blindly spoofed packet with the addresses of a connection. With `is_damaged`, its
/// checksum is wrong.
pub fn forge(from: SocketAddrV4, to: SocketAddrV4, flags: u8, is_damaged: bool) {
    forge_at(from, to, (0, 0), flags, is_damaged);
}

/// The next sequence number that `stream` sends, and the next one that it expects.
pub fn sequence_numbers(stream: &TcpStream) -> (u32, u32) {
    const SEND_QUEUE: u32 = 2;
    const RECEIVE_QUEUE: u32 = 1;
    const REPAIR_OFF_SILENTLY: u32 = (-1i32).cast_unsigned();
    let set = |name, value| sockopt::set(stream, libc::IPPROTO_TCP, name, &[value]).unwrap();
    let of = |queue| {
        set(libc::TCP_REPAIR_QUEUE, queue);
        let [number] = sockopt::get(stream, libc::IPPROTO_TCP, libc::TCP_QUEUE_SEQ).unwrap();
        number
    };
    set(libc::TCP_REPAIR, 1);
    let numbers = (of(SEND_QUEUE), of(RECEIVE_QUEUE));
    set(libc::TCP_REPAIR, REPAIR_OFF_SILENTLY);
    numbers
}

/// Like [`forge`], with a sequence number and an acknowledgement number.
pub fn forge_at(
    from: SocketAddrV4,
    to: SocketAddrV4,
    (sequence, acknowledgement): (u32, u32),
    flags: u8,
    is_damaged: bool,
) {
    let mut packet = syn(to, 0);
    packet[12..16].copy_from_slice(&from.ip().octets());
    packet[20..22].copy_from_slice(&from.port().to_be_bytes());
    packet[24..28].copy_from_slice(&sequence.to_be_bytes());
    packet[28..32].copy_from_slice(&acknowledgement.to_be_bytes());
    packet[33] = flags;
    packet[36..38].fill(0);
    let words = packet[12..].chunks(2);
    let sum: u32 = words.map(|w| u32::from(u16::from_be_bytes([w[0], w[1]]))).sum();
    let sum = sum + 6 + 20 + u32::from(is_damaged);
    let sum = (sum & 0xffff) + (sum >> 16);
    let sum = (sum & 0xffff) + (sum >> 16);
    packet[36..38].copy_from_slice(&(!sum as u16).to_be_bytes());
    send_raw(&socket(SocketType::RAW, Some(ipproto::RAW)), &packet, to).unwrap();
}

/// Number of packets that a NIC of this side has received.
pub fn received_packets(nic: &str) -> u64 {
    let text = std::fs::read_to_string("/proc/thread-self/net/dev").unwrap();
    let found = text.lines().find_map(|line| line.trim().strip_prefix(nic)?.strip_prefix(':'));
    let packets = found.expect("the NIC").split_whitespace().nth(1);
    packets.unwrap().parse().unwrap()
}
