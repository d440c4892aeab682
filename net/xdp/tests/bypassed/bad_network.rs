//! A network between the venue and its clients that duplicates, delays and reorders packets.
#![allow(unsafe_code)]

use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::{AsFd, AsRawFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use lockstep_net::kernel::sockopt;
use lockstep_xdp::VirtualWire;
use rustix::net::{AddressFamily, SocketFlags, SocketType, eth, netdevice};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::Random;
use super::wire::{CLIENT_NIC, finish_checksums, run};

/// The clients' side of a virtual wire, moved behind a bad network. It ends when this is dropped.
///
/// ```text
/// venue0 ── client0 │ this thread │ near0 ── far0, which has the clients' address now
/// ```
pub struct BadNetwork {
    far: File,
    stop: Arc<AtomicBool>,
    forwarder: Option<JoinHandle<u64>>,
}

/// The network namespace of this thread.
fn here() -> File {
    File::open("/proc/thread-self/ns/net").unwrap()
}

fn enter(side: &File) {
    move_into_link_name_space(side.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
}

impl BadNetwork {
    /// Call this on the clients' side.
    pub fn new(seed: u64) -> Self {
        const NEAR: &str = "near0";
        const FAR: &str = "far0";
        let near = here();
        run(&format!("ip address flush dev {CLIENT_NIC}"));
        let far = VirtualWire::new_namespace().unwrap();
        let netns = format!("/proc/{}/fd/{}", std::process::id(), near.as_raw_fd());
        run(&format!("ip link add {FAR} type veth peer name {NEAR} netns {netns}"));
        run(&format!("ip address add {}/24 dev {FAR}", VirtualWire::CLIENT));
        run(&format!("ip link set {FAR} up"));
        finish_checksums(FAR);
        enter(&near);
        run(&format!("ip link set {NEAR} up"));
        let stop = Arc::new(AtomicBool::new(false));
        let nics = [nic(CLIENT_NIC), nic(NEAR)];
        let its_stop = Arc::clone(&stop);
        let forwarder = thread::spawn(move || forward(nics, seed, &its_stop));
        Self { far, stop, forwarder: Some(forwarder) }
    }

    /// Connects a client that is behind this network.
    pub fn connect(&self, address: SocketAddr) -> TcpStream {
        let far = self.far.try_clone().unwrap();
        let connect = move || {
            enter(&far);
            TcpStream::connect(address).unwrap()
        };
        let stream = thread::spawn(connect).join().unwrap();
        stream.set_nodelay(true).unwrap();
        stream
    }

    /// Ends the network. Returns how many packets were late or came twice.
    pub fn end(mut self) -> u64 {
        self.stop.store(true, Ordering::Relaxed);
        self.forwarder.take().unwrap().join().unwrap()
    }
}

/// A descriptor that reads and writes the frames of a NIC. A read returns at once.
fn nic(name: &str) -> File {
    const ALL: u16 = 3;
    const IGNORE_OUTGOING: libc::c_int = 23;
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(AddressFamily::PACKET, SocketType::RAW, flags, Some(eth::ALL)).unwrap();
    // SAFETY: all-zero bytes are a valid address.
    let mut address: libc::sockaddr_ll = unsafe { std::mem::zeroed() };
    address.sll_family = libc::AF_PACKET as u16;
    address.sll_protocol = ALL.to_be();
    address.sll_ifindex = netdevice::name_to_index(&socket, name).unwrap().cast_signed();
    let length = size_of::<libc::sockaddr_ll>() as libc::socklen_t;
    // SAFETY: address and length describe `address`, which the kernel only reads.
    let bound = unsafe { libc::bind(socket.as_raw_fd(), (&raw const address).cast(), length) };
    assert_eq!(bound, 0, "{}", std::io::Error::last_os_error());
    sockopt::set(&socket, libc::SOL_PACKET, IGNORE_OUTGOING, &[1]).unwrap();
    socket.into()
}

/// Forwards packets between two NICs. One in fifty is duplicated, and one in twenty is reordered.
fn forward(mut nics: [File; 2], seed: u64, stop: &AtomicBool) -> u64 {
    const PAUSE: Duration = Duration::from_micros(50);
    let mut random = Random::new(seed);
    let mut odd = 0;
    let mut waiting: Vec<(Instant, usize, Vec<u8>)> = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let now = Instant::now();
        let mut frame = [0; 2_048];
        let mut has_come = false;
        for (from, to) in [(0, 1), (1, 0)] {
            let count = match nics[from].read(&mut frame) {
                Ok(count) => count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => continue,
                Err(error) => panic!("{error}"),
            };
            has_come = true;
            let bytes = frame[..count].to_vec();
            let late = now + Duration::from_micros(random.below(2_000) as u64);
            let chance = random.below(100);
            odd += u64::from(chance < 7);
            match chance {
                0..2 => waiting.extend([(now, to, bytes.clone()), (late, to, bytes)]),
                2..7 => waiting.push((late, to, bytes)),
                _ => waiting.push((now, to, bytes)),
            }
        }
        waiting.retain(|(due, to, bytes)| {
            let is_due = *due <= now;
            if is_due {
                // A full queue loses the packet, as real ones do.
                let _ = nics[*to].write(bytes);
            }
            !is_due
        });
        if !has_come {
            thread::sleep(PAUSE);
        }
    }
    odd
}
