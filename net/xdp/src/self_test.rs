//! Runs the privileged steps of the data path once, so that start-up and `doctor` verify that they work on this kernel,
//! with these capabilities and this firewall.
//!
//! It must never attach a program to a NIC, because some drivers then reset the link, and never listen on the venue's
//! port, because clients would connect. So its TCP connections go from the venue's address and port to an ephemeral
//! port of the same address, over loopback.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use lockstep_net::socket::{self, Mode};
use rustix::io::Errno;
use rustix::net::sockopt::{Timeout, ip_original_dst, set_socket_timeout};

use crate::frame::{self, Header, Route, Tuple};
use crate::kernel::bpf::{Map, MapKind, Program, ProgramKind};
use crate::kernel::capabilities::{Retain, drop_bypass_capabilities};
use crate::kernel::injector::Injector;
use crate::kernel::tcp_repair::{self, FallbackError as StepError, Saved};
use crate::kernel::{program, queue};
use crate::watcher;

/// Loopback delivers a packet during the call that sends it, so only a dropped packet reaches this timeout.
const TIMEOUT: Duration = Duration::from_secs(2);
const REQUEST: &[u8] = b"request";
const RESPONSE: &[u8] = b"response";

/// Loads the XDP program, and updates its map with the capabilities that a running venue has.
pub(crate) fn load_program() -> Result<(), StepError> {
    let at = StepError::at;
    let map = |kind, key_bytes| Map::new(kind, key_bytes, 1).map_err(at("create a BPF map"));
    let connections = map(MapKind::Hash, program::KEY_BYTES)?;
    let sockets = map(MapKind::Sockets, 4)?;
    let instructions = program::choose_by_connection(connections.raw(), sockets.raw());
    Program::load(ProgramKind::Xdp, &instructions).map_err(at("load the XDP program"))?;
    queue::xdp_socket().map_err(at("open an AF_XDP socket"))?;
    watcher::packet_socket().map_err(at("open an AF_PACKET socket for the reset watcher"))?;
    with_runtime_capabilities(|| {
        let inserted = connections.insert(&[0; program::KEY_BYTES as usize], 0);
        inserted.map_err(at("update a BPF map without CAP_BPF"))
    })
}

/// Takes a connection of `venue` from the kernel and falls back, as a live session on the NIC `interface` would. The
/// restored connection must then transfer data in both directions, and accept a FIN that user space injects.
pub(crate) fn fall_back(venue: SocketAddr, interface: u32) -> Result<(), StepError> {
    with_runtime_capabilities(|| {
        let at = StepError::at;
        let injector = Injector::new().map_err(at("open a raw socket"))?;
        let Connection { venue: held, mut client, addresses } = Connection::open(venue)?;
        let saved = hold(&held).map_err(at("read the state of a connection"))?;
        let mode = Mode::Blocking;
        let mut restored = tcp_repair::fall_back(&held, addresses, interface, mode, &saved, [&[]; 2])?;
        set_timeouts(&restored)
            .and_then(|()| transfer(&mut client, &mut restored, REQUEST))
            .and_then(|()| transfer(&mut restored, &mut client, RESPONSE))
            .map_err(at("transfer data after the fallback"))?;
        inject_fin(&injector, &mut restored, addresses, &saved)
            .map_err(at("pass a segment to the kernel over loopback"))?;
        // The client must really send its FIN before `restored` closes and acknowledges it.
        drop(client);
        Ok(())
    })
}

/// How connection tracking treats the venue's port.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub(crate) enum Conntrack {
    /// It is not loaded, no rule of this network namespace uses it, or a rule exempts the port.
    Untracked,
    /// It does not check sequence numbers.
    Liberal,
    /// It marks a connection invalid whose sequence numbers have advanced without it.
    Strict,
    /// It is strict and has entries, but ignores loopback, so a test connection proves nothing.
    Untestable,
}

/// Finds out whether conntrack creates an entry for a connection of `venue`. The sysctls do not show it: they exist in
/// every network namespace as soon as the module is loaded.
pub(crate) fn conntrack(venue: SocketAddr) -> Result<Conntrack, StepError> {
    match conntrack_value("tcp_be_liberal") {
        None => return Ok(Conntrack::Untracked),
        Some(0) => {}
        Some(_) => return Ok(Conntrack::Liberal),
    }
    let is_tracked = |address| {
        let tracked = has_conntrack_entry(&Connection::open(address)?.venue);
        tracked.map_err(StepError::at("look up a conntrack entry"))
    };
    let other_port = SocketAddr::new(venue.ip(), 0);
    Ok(if is_tracked(venue)? {
        Conntrack::Strict
    } else if conntrack_value("count") == Some(0) || is_tracked(other_port)? {
        Conntrack::Untracked
    } else {
        Conntrack::Untestable
    })
}

/// Returns whether conntrack checks the sequence numbers of the connections that it tracks, or will once it is loaded.
pub(crate) fn is_conntrack_strict() -> bool {
    conntrack_value("tcp_be_liberal").is_none_or(|liberal| liberal == 0)
}

/// The sysctl `net.netfilter.nf_conntrack_NAME` of this network namespace. `None` if conntrack is not loaded.
fn conntrack_value(name: &str) -> Option<u64> {
    let path = format!("/proc/sys/net/netfilter/nf_conntrack_{name}");
    std::fs::read_to_string(path).ok()?.trim().parse().ok()
}

/// Returns whether conntrack has an entry for this IPv4 connection. Unlike netlink and `/proc/net/nf_conntrack`, this
/// needs no further module and no root.
fn has_conntrack_entry(stream: &TcpStream) -> io::Result<bool> {
    match ip_original_dst(stream) {
        Ok(_) => Ok(true),
        Err(Errno::NOENT) => Ok(false),
        Err(errno) => Err(errno.into()),
    }
}

/// Both ends of a test connection.
struct Connection {
    /// Closed first, so that `TIME_WAIT` is on its ephemeral port.
    client: TcpStream,
    venue: TcpStream,
    /// Of the venue and of the client.
    addresses: (SocketAddr, SocketAddr),
}

impl Connection {
    fn open(own: SocketAddr) -> Result<Self, StepError> {
        let at = StepError::at;
        let venue = socket::stream(own, Mode::Blocking).map_err(at("open a socket"))?;
        // In `TCP_REPAIR` mode, the port can be bound although a running venue listens on it.
        tcp_repair::enter(&venue).map_err(at("put a socket into repair mode"))?;
        tcp_repair::bind(&venue, own).map_err(at("bind to network.listen"))?;
        tcp_repair::release(&venue);
        Self::connect(venue).map_err(at("connect over loopback"))
    }

    fn connect(venue: TcpStream) -> io::Result<Self> {
        let own = venue.local_addr()?;
        let listener = TcpListener::bind((own.ip(), 0))?;
        let peer = listener.local_addr()?;
        set_socket_timeout(&listener, Timeout::Recv, Some(TIMEOUT))?;
        set_timeouts(&venue)?;
        // If this times out, so does `accept`.
        socket::connect(&venue, peer)?;
        let (client, _) = listener.accept().map_err(as_timeout)?;
        set_timeouts(&client)?;
        Ok(Self { client, venue, addresses: (own, peer) })
    }
}

fn set_timeouts(stream: &TcpStream) -> io::Result<()> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))
}

fn hold(stream: &TcpStream) -> io::Result<Saved> {
    tcp_repair::hold(stream, &tcp_repair::info(stream)?)?.ok_or_else(unexpected_data)
}

fn transfer(from: &mut TcpStream, to: &mut TcpStream, bytes: &[u8]) -> io::Result<()> {
    from.write_all(bytes)?;
    let mut received = vec![0; bytes.len()];
    to.read_exact(&mut received).map_err(as_timeout)?;
    (received == bytes).then_some(()).ok_or_else(unexpected_data)
}

/// Passes the client's FIN to the kernel, as after a fallback that this segment caused.
fn inject_fin(
    injector: &Injector,
    restored: &mut TcpStream,
    (own, peer): (SocketAddr, SocketAddr),
    saved: &Saved,
) -> io::Result<()> {
    let from_client =
        Route { own_mac: [0; 6], peer_mac: [0; 6], tuple: Tuple::of(own, peer).ok_or(io::ErrorKind::InvalidInput)? };
    let header = Header {
        sequence: saved.receive_next.wrapping_add(REQUEST.len() as u32),
        acknowledgement: saved.send_next.wrapping_add(RESPONSE.len() as u32),
        flags: frame::ACK | frame::FIN,
        window: u16::MAX,
        timestamps: None,
    };
    let mut out = [0; frame::HEADERS_BYTES_MAX];
    let length = frame::write(&mut out, &from_client, &header, [b"", b""]);
    injector.inject(&out[..length])?;
    match restored.read(&mut [0]).map_err(as_timeout)? {
        0 => Ok(()),
        _ => Err(unexpected_data()),
    }
}

/// Runs `step` on a thread that has only the capabilities that order entry keeps after start-up.
fn with_runtime_capabilities(step: impl FnOnce() -> Result<(), StepError> + Send) -> Result<(), StepError> {
    let at = StepError::at;
    thread::scope(|scope| {
        let spawned = thread::Builder::new().spawn_scoped(scope, || {
            drop_bypass_capabilities(Retain::Fallback).map_err(at("drop capabilities"))?;
            step()
        });
        let joined = spawned.map_err(at("start a thread"))?.join();
        joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// A socket reports an expired timeout as `EAGAIN`, which would mislead an operator.
fn as_timeout(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::WouldBlock => io::Error::from_raw_os_error(libc::ETIMEDOUT),
        _ => error,
    }
}

fn unexpected_data() -> io::Error {
    io::Error::from_raw_os_error(libc::EBADMSG)
}
