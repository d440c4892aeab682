//! A venue on one side of a virtual network and ordinary clients on the other, and what the tests ask and do there.
#![allow(unsafe_code)]
#![allow(dead_code, reason = "each test binary uses its part")]

use lockstep_net::VirtualWire;
use std::net::{SocketAddrV4, TcpStream};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

pub const VENUE: &str = VirtualWire::VENUE;
pub const CARD: &str = VirtualWire::CARD;
pub const CLIENT_CARD: &str = VirtualWire::CLIENT_CARD;

/// A [`VirtualWire`] that works, or the test fails.
#[derive(Debug)]
pub struct Wire(VirtualWire);

/// Runs a command that prepares the test.
pub fn run(line: &str) {
    if let Err(errors) = try_run(line) {
        panic!("{line}: {errors}");
    }
}

/// Runs a command. Returns what it says if it fails.
pub fn try_run(line: &str) -> Result<(), String> {
    let mut words = line.split_whitespace();
    let output = Command::new(words.next().expect("a program"))
        .args(words)
        .output()
        .unwrap_or_else(|error| panic!("{line}: {error}"));
    match output.status.success() {
        true => Ok(()),
        false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}

/// Moves this thread into a new network namespace.
pub fn leave_the_host() -> Result<(), std::io::Error> {
    // SAFETY: no memory is passed.
    if unsafe { libc::unshare(libc::CLONE_NEWNET) } != 0 {
        return Err(std::io::Error::last_os_error());
    }
    Ok(())
}

/// Returns whether these tests were requested and namespaces are possible. If not, prints why. The tests attach XDP
/// programs and need root, so `cargo test` alone does not run them.
pub fn allowed() -> bool {
    if std::env::var_os("LOCKSTEP_BYPASS").is_none() {
        eprintln!("SKIP: kernel bypass is tested with LOCKSTEP_BYPASS=1, as root");
        return false;
    }
    let tried = thread::spawn(leave_the_host).join().unwrap();
    if let Err(error) = &tried {
        eprintln!("SKIP: no network namespaces (they need root): {error}");
    }
    tried.is_ok()
}

impl Wire {
    pub fn new() -> Self {
        Self::with_queues(1)
    }

    pub fn with_queues(queues: u32) -> Self {
        Self(VirtualWire::new(queues).expect("a virtual network"))
    }

    /// Runs `job` on the clients' side. Sockets that it creates stay there.
    pub fn as_client<T>(&self, job: impl FnOnce() -> T) -> T {
        self.0.as_client(job).expect("the clients' side")
    }
}

/// Keeps this thread on one core, so that two threads which spin never wait for each other.
pub fn stay_on_core(core: usize) {
    // SAFETY: all-zero bytes are an empty set.
    let mut set: libc::cpu_set_t = unsafe { std::mem::zeroed() };
    // SAFETY: the macro checks that the number is in the set's range.
    unsafe { libc::CPU_SET(core, &mut set) };
    // SAFETY: the set lives through the call, which only reads it.
    let result = unsafe { libc::sched_setaffinity(0, size_of_val(&set), &raw const set) };
    assert_eq!(
        result,
        0,
        "core {core}: {}",
        std::io::Error::last_os_error()
    );
}

/// Sends requests to open a connection, from addresses that never answer.
pub struct Strangers {
    socket: OwnedFd,
    to: SocketAddrV4,
    pub sent: u64,
}

impl Strangers {
    pub fn new(to: SocketAddrV4) -> Self {
        // SAFETY: no memory is passed.
        let socket = unsafe { libc::socket(libc::AF_INET, libc::SOCK_RAW, libc::IPPROTO_RAW) };
        assert!(socket >= 0, "a raw socket");
        Self {
            // SAFETY: a new descriptor that nobody else owns.
            socket: unsafe { OwnedFd::from_raw_fd(socket) },
            to,
            sent: 0,
        }
    }

    /// Sends one request. When this returns, the kernel on the venue's side has handled it.
    pub fn knock(&mut self) {
        let packet = opening(self.to, self.sent);
        let address = libc::sockaddr_in {
            sin_family: libc::AF_INET as libc::sa_family_t,
            sin_port: 0,
            sin_addr: libc::in_addr {
                s_addr: u32::from_ne_bytes(self.to.ip().octets()),
            },
            sin_zero: [0; 8],
        };
        // SAFETY: both addresses and lengths describe memory that lives through the call and is only read.
        unsafe {
            libc::sendto(
                self.socket.as_raw_fd(),
                packet.as_ptr().cast(),
                packet.len(),
                0,
                (&raw const address).cast(),
                size_of::<libc::sockaddr_in>() as libc::socklen_t,
            )
        };
        self.sent += 1;
    }
}

/// Sends up to 10,000 requests a second to open a connection, until `stop` is set. Returns their number.
pub fn flood(to: SocketAddrV4, stop: &AtomicBool) -> u64 {
    let mut strangers = Strangers::new(to);
    while !stop.load(Ordering::Relaxed) {
        for _ in 0..10 {
            strangers.knock();
        }
        thread::sleep(Duration::from_millis(1));
    }
    strangers.sent
}

/// An IP packet with the first segment of a connection. The kernel writes the checksum of IP.
fn opening(to: SocketAddrV4, number: u64) -> [u8; 40] {
    let mut packet = [0; 40];
    let stranger = [10, 77, 0, 3 + (number % 250) as u8];
    packet[0] = 0x45;
    packet[2..4].copy_from_slice(&40u16.to_be_bytes());
    packet[8..10].copy_from_slice(&[64, 6]);
    packet[12..16].copy_from_slice(&stranger);
    packet[16..20].copy_from_slice(&to.ip().octets());
    packet[20..22].copy_from_slice(&(1_024 + (number / 250 % 60_000) as u16).to_be_bytes());
    packet[22..24].copy_from_slice(&to.port().to_be_bytes());
    packet[32..36].copy_from_slice(&[0x50, 2, 0xff, 0xff]);
    // The checksum of TCP covers the addresses, the protocol (6) and the length (20), too.
    let words = packet[12..].chunks(2);
    let mut sum: u32 = words
        .map(|w| u32::from(u16::from_be_bytes([w[0], w[1]])))
        .sum();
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

fn set(socket: &impl AsRawFd, level: libc::c_int, name: libc::c_int, value: &[libc::c_int]) {
    let length = size_of_val(value) as libc::socklen_t;
    let (fd, address) = (socket.as_raw_fd(), value.as_ptr().cast());
    // SAFETY: address and length describe `value`, which the kernel only reads.
    let result = unsafe { libc::setsockopt(fd, level, name, address, length) };
    assert_eq!(result, 0, "{}", std::io::Error::last_os_error());
}

/// Connects from a fixed port, like some trading systems.
pub fn connect_from(port: u16, to: SocketAddrV4) -> TcpStream {
    let raw = |address: SocketAddrV4| libc::sockaddr_in {
        sin_family: libc::AF_INET as libc::sa_family_t,
        sin_port: address.port().to_be(),
        sin_addr: libc::in_addr {
            s_addr: u32::from_ne_bytes(address.ip().octets()),
        },
        sin_zero: [0; 8],
    };
    let own = raw(SocketAddrV4::new(
        VirtualWire::CLIENT.parse().unwrap(),
        port,
    ));
    let to = raw(to);
    // SAFETY: no memory is passed.
    let socket = unsafe { libc::socket(libc::AF_INET, libc::SOCK_STREAM | libc::SOCK_CLOEXEC, 0) };
    assert!(socket >= 0, "a socket");
    // SAFETY: a new descriptor that nobody else owns.
    let socket = unsafe { OwnedFd::from_raw_fd(socket) };
    set(&socket, libc::SOL_SOCKET, libc::SO_REUSEADDR, &[1]);
    let length = size_of::<libc::sockaddr_in>() as libc::socklen_t;
    // SAFETY: the address lives through the call, which only reads it.
    let bound = unsafe { libc::bind(socket.as_raw_fd(), (&raw const own).cast(), length) };
    assert_eq!(bound, 0, "{}", std::io::Error::last_os_error());
    // SAFETY: as above.
    while unsafe { libc::connect(socket.as_raw_fd(), (&raw const to).cast(), length) } != 0 {
        // A process that another test starts has copies of all sockets for a moment, also of the last one on this port.
        let error = std::io::Error::last_os_error();
        assert_eq!(error.raw_os_error(), Some(libc::EADDRNOTAVAIL), "{error}");
        thread::sleep(Duration::from_millis(1));
    }
    TcpStream::from(socket)
}

/// Ends a connection with a reset, so that its port is free at once.
pub fn reset(stream: TcpStream) {
    set(&stream, libc::SOL_SOCKET, libc::SO_LINGER, &[1, 0]);
    drop(stream);
}

/// Makes the next acknowledgements wait for bytes with which they can be sent.
pub fn acknowledge_late(stream: &TcpStream) {
    set(stream, libc::IPPROTO_TCP, libc::TCP_QUICKACK, &[0]);
}

/// What the kernel shows about the open connection on `port`: address, peer, state, queues, timer and more.
fn open_connection(port: u16) -> Vec<String> {
    const OPEN: &str = "01";
    let text = std::fs::read_to_string("/proc/thread-self/net/tcp").unwrap();
    let own = format!(":{port:04X}");
    let mut lines = text
        .lines()
        .map(|line| line.split_whitespace().skip(1).map(str::to_owned).collect());
    let found = lines.find(|words: &Vec<_>| words[0].ends_with(&own) && words[2] == OPEN);
    found.expect("an open connection")
}

/// Number of bytes that the kernel would still repeat for the open connection on `port`.
pub fn unacknowledged(port: u16) -> u64 {
    let words = open_connection(port);
    let (waiting, _) = words[3].split_once(':').unwrap();
    u64::from_str_radix(waiting, 16).unwrap()
}

/// After how long the kernel would repeat a lost answer of the open connection on `port`.
pub fn repeats_after(port: u16) -> Duration {
    const TICK_MS: u64 = 10;
    let ticks: u64 = open_connection(port)[11].parse().unwrap();
    Duration::from_millis(ticks * TICK_MS)
}

/// Says whether the kernel merges the packets that a card has received.
pub fn merge_received(card: &str, is_on: bool) {
    const SET_GRO: u32 = 0x2c;
    set_feature(card, SET_GRO, is_on);
}

/// Makes the kernel write the whole checksum of each packet that it sends, as on a real wire.
pub fn finish_checksums(card: &str) {
    const SET_SEND_CHECKSUM: u32 = 0x17;
    set_feature(card, SET_SEND_CHECKSUM, false);
}

/// Changes a setting like `ethtool -K`.
fn set_feature(card: &str, request_number: u32, is_on: bool) {
    ethtool(card, &mut [request_number, u32::from(is_on)]);
}

/// Sets the number of queues in use, like `ethtool -L`.
pub fn use_queues(card: &str, count: u32) {
    const SET_CHANNELS: u32 = 0x3d;
    ethtool(card, &mut [SET_CHANNELS, 0, 0, 0, 0, count, count, 0, 0]);
}

/// Makes a request whose structure has the length of `words`.
fn ethtool(card: &str, words: &mut [u32]) {
    const ETHTOOL: libc::c_ulong = 0x8946;
    // SAFETY: no memory is passed.
    let socket = unsafe { libc::socket(libc::AF_INET, libc::SOCK_DGRAM, 0) };
    assert!(socket >= 0, "a socket");
    // SAFETY: a new descriptor that nobody else owns.
    let socket = unsafe { OwnedFd::from_raw_fd(socket) };
    // SAFETY: all-zero bytes are a valid ifreq.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().zip(card.bytes()) {
        *to = from.cast_signed();
    }
    request.ifr_ifru.ifru_data = words.as_mut_ptr().cast();
    // SAFETY: the request reads the name and writes at most to `words`, which both live through the call.
    let result = unsafe { libc::ioctl(socket.as_raw_fd(), ETHTOOL as _, &raw mut request) };
    assert_eq!(result, 0, "{}", std::io::Error::last_os_error());
}

/// Sends a packet with the addresses of a connection that the sender does not know further. With `is_damaged`, its
/// checksum is wrong.
pub fn forge(from: SocketAddrV4, to: SocketAddrV4, flags: u8, is_damaged: bool) {
    forge_at(from, to, (0, 0), flags, is_damaged);
}

/// The next sequence number that `stream` sends, and the next one that it expects.
pub fn sequence_numbers(stream: &TcpStream) -> (u32, u32) {
    const SEND_QUEUE: libc::c_int = 2;
    const RECEIVE_QUEUE: libc::c_int = 1;
    const REPAIR_OFF_SILENTLY: libc::c_int = -1;
    let of = |queue| {
        set(stream, libc::IPPROTO_TCP, libc::TCP_REPAIR_QUEUE, &[queue]);
        let (mut number, mut length) = (0u32, 4);
        let (fd, place) = (stream.as_raw_fd(), (&raw mut number).cast());
        // SAFETY: place and length describe `number`.
        let result = unsafe {
            libc::getsockopt(
                fd,
                libc::IPPROTO_TCP,
                libc::TCP_QUEUE_SEQ,
                place,
                &raw mut length,
            )
        };
        assert_eq!(result, 0, "{}", std::io::Error::last_os_error());
        number
    };
    set(stream, libc::IPPROTO_TCP, libc::TCP_REPAIR, &[1]);
    let numbers = (of(SEND_QUEUE), of(RECEIVE_QUEUE));
    set(
        stream,
        libc::IPPROTO_TCP,
        libc::TCP_REPAIR,
        &[REPAIR_OFF_SILENTLY],
    );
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
    // SAFETY: no memory is passed.
    let socket = unsafe { libc::socket(libc::AF_INET, libc::SOCK_RAW, libc::IPPROTO_RAW) };
    assert!(socket >= 0, "a raw socket");
    // SAFETY: a new descriptor that nobody else owns.
    let socket = unsafe { OwnedFd::from_raw_fd(socket) };
    let mut packet = opening(to, 0);
    packet[12..16].copy_from_slice(&from.ip().octets());
    packet[20..22].copy_from_slice(&from.port().to_be_bytes());
    packet[24..28].copy_from_slice(&sequence.to_be_bytes());
    packet[28..32].copy_from_slice(&acknowledgement.to_be_bytes());
    packet[33] = flags;
    packet[36..38].fill(0);
    let words = packet[12..].chunks(2);
    let sum: u32 = words
        .map(|w| u32::from(u16::from_be_bytes([w[0], w[1]])))
        .sum();
    let sum = sum + 6 + 20 + u32::from(is_damaged);
    let sum = (sum & 0xffff) + (sum >> 16);
    let sum = (sum & 0xffff) + (sum >> 16);
    packet[36..38].copy_from_slice(&(!sum as u16).to_be_bytes());
    let address = libc::sockaddr_in {
        sin_family: libc::AF_INET as libc::sa_family_t,
        sin_port: 0,
        sin_addr: libc::in_addr {
            s_addr: u32::from_ne_bytes(to.ip().octets()),
        },
        sin_zero: [0; 8],
    };
    // SAFETY: both addresses and lengths describe memory that lives through the call and is only read.
    let sent = unsafe {
        libc::sendto(
            socket.as_raw_fd(),
            packet.as_ptr().cast(),
            packet.len(),
            0,
            (&raw const address).cast(),
            size_of::<libc::sockaddr_in>() as libc::socklen_t,
        )
    };
    assert!(sent > 0, "{}", std::io::Error::last_os_error());
}

/// Number of packets that a card of this side has received.
pub fn received_packets(card: &str) -> u64 {
    let text = std::fs::read_to_string("/proc/thread-self/net/dev").unwrap();
    let found = text
        .lines()
        .find_map(|line| line.trim().strip_prefix(card)?.strip_prefix(':'));
    let packets = found.expect("the card").split_whitespace().nth(1);
    packets.unwrap().parse().unwrap()
}
