//! Takes a TCP connection out of the kernel and puts it back, with `TCP_REPAIR`, as checkpointing tools do.
//!
//! ```text
//! socket in use --hold--> held: silent, its state can be read --release--> in use again
//!                          |
//!                          +-- dropped: the kernel discards the connection without a FIN or RST
//! held socket and saved state --fall_back--> a new socket in use, which continues the connection
//! ```
//! Every fallback needs `CAP_NET_ADMIN` (`TCP_REPAIR`) and `CAP_NET_RAW` (to unbind a socket from an interface).

use std::ffi::c_int;
use std::io::{self, Write};
use std::net::{SocketAddr, TcpStream};

use lockstep_net::kernel::sockopt;
use lockstep_net::socket::{self, Mode};
use rustix::net::sockopt::{ip_original_dst, set_socket_reuseaddr, set_socket_send_buffer_size_force};

/// Why a connection could not fall back to the kernel.
#[derive(Copy, Clone, Eq, PartialEq, Debug, thiserror::Error)]
#[error("cannot {step}: {}", io::Error::from_raw_os_error(*.errno))]
pub struct FallbackError {
    /// The step that failed, as a verb phrase.
    pub step: &'static str,
    /// The error number of its system call.
    pub errno: i32,
}

impl FallbackError {
    /// Converts the error of `step`, for `map_err`.
    pub(crate) fn at(step: &'static str) -> impl Fn(io::Error) -> Self {
        move |error| Self { step, errno: error.raw_os_error().unwrap_or(libc::EIO) }
    }
}

const REPAIR_ON: u32 = 1;
const REPAIR_OFF: u32 = 0;
const REPAIR_OFF_SILENTLY: u32 = (-1i32).cast_unsigned();

/// Interface indices for `SO_BINDTOIFINDEX`.
const UNBOUND: u32 = 0;
const LOOPBACK: u32 = 1;

const RECEIVE_QUEUE: u32 = 1;
const SEND_QUEUE: u32 = 2;

/// Options in a `TCP_REPAIR_OPTIONS` call, with TCP's own numbers.
const OPTION_MSS: u32 = 2;
const OPTION_WINDOW_SCALE: u32 = 3;
const OPTION_SACK: u32 = 4;
const OPTION_TIMESTAMPS: u32 = 8;

/// The options negotiated in the handshake.
#[derive(Copy, Clone, Eq, PartialEq, Debug, Default)]
pub(crate) struct Negotiated {
    pub(crate) has_timestamps: bool,
    pub(crate) has_sack: bool,
    /// Scale of each side's window; `None` if not negotiated.
    pub(crate) window_scale: Option<Scale>,
    /// Longest segment without options.
    pub(crate) mss: u32,
}

#[derive(Copy, Clone, Eq, PartialEq, Debug, Default)]
pub(crate) struct Scale {
    pub(crate) peer: u8,
    pub(crate) own: u8,
}

/// The state that is needed to continue a connection.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub(crate) struct Saved {
    /// The next byte that we send. Bytes before it may be unacknowledged only if they are put back separately.
    pub(crate) send_next: u32,
    /// The next byte that the peer sends.
    pub(crate) receive_next: u32,
    /// Number of bytes that the peer lets us send.
    pub(crate) peer_window: u32,
    /// Number of bytes that we let the peer send.
    pub(crate) own_window: u32,
    /// Our clock for timestamps, in milliseconds.
    pub(crate) clock: u32,
    /// Highest number of bytes in one of our segments on this path.
    pub(crate) payload_bytes_max: u32,
    pub(crate) negotiated: Negotiated,
}

/// The fields of `TCP_INFO` that decide whether a connection is taken.
#[derive(Copy, Clone, Eq, PartialEq, Debug, Default)]
pub(crate) struct Info {
    pub(crate) is_established: bool,
    pub(crate) uses_ecn: bool,
    pub(crate) has_microsecond_timestamps: bool,
    /// Shortest round trip of the last minutes, in microseconds. The mean would include the time for which a client
    /// delays its acknowledgements. `u32::MAX` if none was measured yet.
    pub(crate) round_trip_us: u32,
    /// Number of data segments received.
    pub(crate) data_segments: u32,
    /// Highest number of bytes in one of our segments, for the kernel's path MTU.
    pub(crate) payload_bytes_max: u32,
    /// The MSS that we advertised, less the timestamp option.
    pub(crate) advertised_mss: u32,
    /// Number of segments that ever arrived out of order.
    pub(crate) out_of_order: u32,
    /// True if the kernel has bytes that were not sent or not acknowledged yet.
    pub(crate) is_sending: bool,
    pub(crate) negotiated: Negotiated,
}

fn set(stream: &TcpStream, name: c_int, value: &[u32]) -> io::Result<()> {
    sockopt::set(stream, libc::IPPROTO_TCP, name, value)
}

fn get<const WORDS: usize>(stream: &TcpStream, name: c_int) -> io::Result<[u32; WORDS]> {
    sockopt::get(stream, libc::IPPROTO_TCP, name)
}

fn get_word(stream: &TcpStream, name: c_int) -> io::Result<u32> {
    get(stream, name).map(|[word]| word)
}

/// Reads `TCP_INFO`. Fields that this kernel does not have are 0.
pub(crate) fn info(stream: &TcpStream) -> io::Result<Info> {
    const ESTABLISHED: u8 = 1;
    const TIMESTAMPS: u8 = 1;
    const SACK: u8 = 2;
    const WINDOW_SCALE: u8 = 4;
    const ECN: u8 = 8;
    const MICROSECONDS: u8 = 64;
    // The kernel's `tcp_info` as words. Its offsets never change.
    let words: [u32; 64] = get(stream, libc::TCP_INFO)?;
    let first = words[0].to_ne_bytes();
    let second = words[1].to_ne_bytes();
    let options = second[1];
    let scale = second[2];
    let has = |option| options & option != 0;
    Ok(Info {
        is_established: first[0] == ESTABLISHED,
        uses_ecn: has(ECN),
        has_microsecond_timestamps: has(MICROSECONDS),
        round_trip_us: words[37],
        data_segments: words[38],
        payload_bytes_max: words[4],
        advertised_mss: words[21],
        out_of_order: words[56],
        is_sending: words[6] != 0 || words[36] != 0,
        negotiated: Negotiated {
            has_timestamps: has(TIMESTAMPS),
            has_sack: has(SACK),
            window_scale: has(WINDOW_SCALE).then_some(Scale { peer: scale & 0xf, own: scale >> 4 }),
            // Only `read` gets it.
            mss: 0,
        },
    })
}

/// The IPv4 destination of the connection's first packet, before NAT on this host. `None` without connection tracking.
pub(crate) fn original_destination(stream: &TcpStream) -> Option<SocketAddr> {
    ip_original_dst(stream).ok().map(SocketAddr::V4)
}

/// Number of received bytes that have not been read (`FIONREAD`).
pub(crate) fn unread(stream: &TcpStream) -> io::Result<u64> {
    Ok(rustix::io::ioctl_fionread(stream)?)
}

/// Binds a socket to a local address.
pub(crate) fn bind(stream: &TcpStream, address: SocketAddr) -> io::Result<()> {
    Ok(rustix::net::bind(stream, &address)?)
}

/// Puts the socket into `TCP_REPAIR` mode, until [`release`].
pub(crate) fn enter(stream: &TcpStream) -> io::Result<()> {
    set(stream, libc::TCP_REPAIR, &[REPAIR_ON])
}

/// Makes the socket silent and reads its connection's state. `None` if it has unread bytes. Then, and after an error,
/// the socket is in use as before.
pub(crate) fn hold(stream: &TcpStream, info: &Info) -> io::Result<Option<Saved>> {
    enter(stream)?;
    let saved = read(stream, info, || ());
    if !matches!(saved, Ok(Some(_))) {
        release(stream);
    }
    saved
}

/// `meanwhile` is called after each query. Tests let bytes arrive there.
fn read(stream: &TcpStream, info: &Info, mut meanwhile: impl FnMut()) -> io::Result<Option<Saved>> {
    set(stream, libc::TCP_REPAIR_QUEUE, &[SEND_QUEUE])?;
    let send_next = get_word(stream, libc::TCP_QUEUE_SEQ)?;
    meanwhile();
    set(stream, libc::TCP_REPAIR_QUEUE, &[RECEIVE_QUEUE])?;
    let receive_next = get_word(stream, libc::TCP_QUEUE_SEQ)?;
    meanwhile();
    // A held socket still receives. So this query must come after the sequence number: bytes that arrived before it
    // are unread, and those after it make the number too low for the next frame.
    if unread(stream)? != 0 {
        return Ok(None);
    }
    meanwhile();
    let [_, peer_window, _, own_window, _] = get(stream, libc::TCP_REPAIR_WINDOW)?;
    Ok(Some(Saved {
        send_next,
        receive_next,
        peer_window,
        own_window,
        clock: get_word(stream, libc::TCP_TIMESTAMP)?,
        payload_bytes_max: info.payload_bytes_max,
        negotiated: Negotiated {
            // Of a held socket, the kernel returns the length that the peer offered.
            mss: get_word(stream, libc::TCP_MAXSEG)?,
            ..info.negotiated
        },
    }))
}

/// Uses a held socket again. Nothing of the connection may have happened elsewhere.
pub(crate) fn release(stream: &TcpStream) {
    // This cannot fail on a held socket. If it did, the connection would end when it is next used.
    let _ = set(stream, libc::TCP_REPAIR, &[REPAIR_OFF_SILENTLY]);
    let _ = set_socket_reuseaddr(stream, true);
}

fn bind_to_interface(stream: &TcpStream, interface: u32) -> io::Result<()> {
    sockopt::set(stream, libc::SOL_SOCKET, libc::SO_BINDTOIFINDEX, &[interface])
}

/// Disconnects a held socket without sending a FIN or RST.
///
/// Closing the descriptor is not enough. If another thread is just starting a process, that process has a copy of the
/// descriptor for a moment. The addresses were then still in use, and the client was reset.
fn disconnect(stream: &TcpStream) -> io::Result<()> {
    Ok(rustix::net::connect_unspec(stream)?)
}

/// Continues the connection of `held` on a new socket, which is returned. After an error, `held` is as before.
///
/// `interface` is the index of the interface of the route to the peer, and must not be loopback. `unacknowledged` are
/// the bytes before `saved.send_next` which the peer may not have.
///
/// A socket for the connection must exist at every moment, or a late segment would make the kernel reset the client.
/// Two sockets can have the same addresses only while they are bound to different interfaces. Linux 6.12 also accepts
/// one bound and one unbound socket, but Linux 7.3 returns `EADDRNOTAVAIL`.
pub(crate) fn fall_back(
    held: &TcpStream,
    (own, peer): (SocketAddr, SocketAddr),
    interface: u32,
    mode: Mode,
    saved: &Saved,
    unacknowledged: [&[u8]; 2],
) -> Result<TcpStream, FallbackError> {
    let at = FallbackError::at;
    let stream = socket::stream(own, mode).map_err(at("open a socket"))?;
    let waiting = PROBE.len() + unacknowledged[0].len() + unacknowledged[1].len();
    prepare(&stream, saved, waiting).map_err(at("put the socket into repair mode"))?;
    bind(&stream, own).map_err(at("bind to the local address"))?;
    bind_to_interface(&stream, interface).map_err(at("bind the socket to the interface"))?;
    bind_to_interface(held, LOOPBACK).map_err(at("bind the old socket to loopback"))?;
    let resumed = socket::connect(&stream, peer)
        .map_err(at("connect in repair mode"))
        .and_then(|()| resume(&stream, saved, unacknowledged));
    if let Err(error) = resumed {
        // This needs the same capability as the binding above. The new socket is in `TCP_REPAIR` mode, so it closes
        // silently.
        let _ = bind_to_interface(held, UNBOUND);
        return Err(error);
    }
    // If this fails, closing `held` has the same effect a moment later.
    let _ = disconnect(held);
    Ok(stream)
}

/// Sets what the kernel reads during `connect`. `waiting` bytes will be put back into the send queue.
fn prepare(stream: &TcpStream, saved: &Saved, waiting: usize) -> io::Result<()> {
    enter(stream)?;
    for (queue, sequence) in
        [(SEND_QUEUE, saved.send_next.wrapping_sub(waiting as u32)), (RECEIVE_QUEUE, saved.receive_next)]
    {
        set(stream, libc::TCP_REPAIR_QUEUE, &[queue])?;
        set(stream, libc::TCP_QUEUE_SEQ, &[sequence])?;
    }
    // `connect` computes the segment size, by default from an MSS of 536, and `TCP_REPAIR_OPTIONS` does not recompute
    // it. The kernel accepts only this range.
    set(stream, libc::TCP_MAXSEG, &[saved.negotiated.mss.clamp(88, 32_767)])
}

/// Restores the remaining state of a connected socket, and leaves `TCP_REPAIR` mode.
fn resume(stream: &TcpStream, saved: &Saved, unacknowledged: [&[u8]; 2]) -> Result<(), FallbackError> {
    let at = FallbackError::at;
    set_negotiated(stream, &saved.negotiated).map_err(at("restore the TCP options"))?;
    // Rounded up, because the kernel uses the lowest bit as a unit, and our clock must never go back.
    let clock = saved.clock.wrapping_add(2) & !1;
    set(stream, libc::TCP_TIMESTAMP, &[clock]).map_err(at("restore the timestamp clock"))?;
    let window = [
        // The segment with which the window arrived, the window, the largest one, our window, and where ours starts.
        saved.receive_next,
        saved.peer_window,
        saved.peer_window.max(saved.negotiated.mss),
        saved.own_window,
        saved.receive_next,
    ];
    set(stream, libc::TCP_REPAIR_WINDOW, &window).map_err(at("restore the windows"))?;
    restore_send_queue(stream, unacknowledged).map_err(at("restore the send queue"))?;
    // A bound socket would not follow a route change, nor receive the segments that user space injects over loopback.
    bind_to_interface(stream, UNBOUND).map_err(at("unbind the socket from the interface"))?;
    // Leaving `TCP_REPAIR` mode sends a window probe at once.
    set(stream, libc::TCP_REPAIR, &[REPAIR_OFF]).map_err(at("leave repair mode"))?;
    // Without this, a restarted venue could not listen while old connections wait for their end.
    let _ = set_socket_reuseaddr(stream, true);
    Ok(())
}

/// Stands for the last byte that the peer has acknowledged. Its value does not matter, because the peer ignores bytes
/// that it has.
///
/// The peer acknowledges it again after the window probe, which gives the kernel an RTT sample.
/// Without one, it would retransmit a lost segment only after one to three seconds.
const PROBE: [u8; 1] = [0];

/// Restores the send queue with bytes that count as sent, after [`PROBE`]. The kernel retransmits
/// them unless the peer acknowledges them.
fn restore_send_queue(mut stream: &TcpStream, bytes: [&[u8]; 2]) -> io::Result<()> {
    /// More than user space ever has in flight, plus the kernel's overhead.
    const SEND_BUFFER_BYTES: usize = 1024 * 1024;
    if !bytes[0].is_empty() {
        set_socket_send_buffer_size_force(stream, SEND_BUFFER_BYTES)?;
    }
    set(stream, libc::TCP_REPAIR_QUEUE, &[SEND_QUEUE])?;
    stream.write_all(&PROBE)?;
    for part in bytes {
        stream.write_all(part)?;
    }
    Ok(())
}

fn set_negotiated(stream: &TcpStream, negotiated: &Negotiated) -> io::Result<()> {
    // Unless negotiated, the scale is 0. It must be set explicitly, because the kernel has chosen another one for the
    // new socket. Its peer would then read a window of 64 KiB as one of 64 bytes.
    let scale = negotiated.window_scale.unwrap_or_default();
    let both = u32::from(scale.peer) | u32::from(scale.own) << 16;
    for (is_negotiated, option) in [
        (true, [OPTION_MSS, negotiated.mss]),
        (true, [OPTION_WINDOW_SCALE, both]),
        (negotiated.has_sack, [OPTION_SACK, 0]),
        (negotiated.has_timestamps, [OPTION_TIMESTAMPS, 0]),
    ] {
        if is_negotiated {
            set(stream, libc::TCP_REPAIR_OPTIONS, &option)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;
    use std::net::TcpListener;

    /// Regression: a client sent two orders at once. The kernel queued the first just after the
    /// check for unread bytes. User space then continued after this unread order, which was
    /// silently lost.
    #[test]
    fn bytes_that_arrive_while_the_state_is_read_are_noticed() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        for query in 0..3 {
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let (mut held, _) = listener.accept().unwrap();
            if let Err(error) = set(&held, libc::TCP_REPAIR, &[REPAIR_ON]) {
                assert_eq!(error.raw_os_error(), Some(libc::EPERM));
                return eprintln!("SKIP: not root");
            }
            let info = info(&held).unwrap();
            let before = read(&held, &info, || ()).unwrap().unwrap();
            let mut queries = 0;
            let saved = read(&held, &info, || {
                if queries == query {
                    client.write_all(b"order").unwrap();
                    while unread(&held).unwrap() == 0 {}
                }
                queries += 1;
            });
            let saved = saved.unwrap();
            assert!(queries > query || saved.is_none());
            // The next frame has the number after the order, so it does not fit, and the kernel keeps the connection.
            assert!(saved.is_none_or(|it| it.receive_next == before.receive_next), "query {query}: the order is lost");
            release(&held);
            let mut order = [0; 5];
            held.read_exact(&mut order).unwrap();
            assert_eq!(&order, b"order");
        }
    }
}
