//! Reads and writes frames as they are on the wire: Ethernet, IPv4, TCP.
//!
//! It parses only fast-path frames, and reports why any other frame is not one. It must never
//! panic, whatever a frame contains.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

/// Why a connection falls back to the kernel, or was not taken over.
#[derive(Copy, Clone, Eq, PartialEq, Ord, PartialOrd, Hash, Debug)]
#[non_exhaustive]
pub enum FallbackReason {
    /// The frame is truncated, has IP options, or a wrong checksum.
    OddFrame,
    /// The frame is an IP fragment.
    Fragment,
    /// A segment lacks timestamps although they were negotiated, or the reverse.
    UnknownOption,
    /// The peer sent a FIN.
    Finish,
    /// The peer resets the connection.
    Reset,
    /// Urgent data, or a router's congestion signal.
    OddFlags,
    /// A segment is missing. The kernel can keep those after it.
    Gap,
    /// The peer accepts no more bytes for now.
    ZeroWindow,
    /// Frames arrive from another next hop than before.
    NextHop,
    /// Bytes were lost on their way to the peer.
    Loss,
    /// The peer did not acknowledge several retransmissions.
    RetransmissionTimeout,
    /// Nothing was received for a long time.
    Idle,
    /// The queued bytes or the throughput exceed the limits of a bypassed session.
    Heavy,
    /// The venue does not read from the connection for now.
    Paused,
    /// The connection is being closed.
    Closing,
    /// An operator requested the fallback.
    Requested,
    /// Frames no longer reach the rings of user space, or the BPF map cannot be changed.
    Ring,
    /// The kernel had bytes in flight.
    Busy,
    /// The round trip takes too long for the bypass to help.
    LongRoundTrip,
    /// The two ends negotiated explicit congestion notification.
    Ecn,
    /// The connection has TCP timestamps in microseconds.
    MicrosecondTimestamps,
    /// The kernel did not let us read the connection's state with `TCP_REPAIR`.
    Repair,
    /// The peer may send longer packets than a frame of the receive ring holds.
    Mtu,
    /// This host rewrites the connection's destination, so its packets do not match the XDP program's map.
    Nat,
    /// The connection uses another NIC.
    OtherNic,
    /// The connection uses IPv6.
    Ipv6,
    /// The limit of bypassed connections is reached.
    Full,
    /// The peer acknowledged nothing that user space sent.
    Unreachable,
    /// A virtual NIC delivers the peer's packets with unfinished checksums.
    PartialChecksum,
    /// Connection tracking checks the sequence numbers of this link.
    Firewall,
    /// One of the link's two nodes has no vote.
    NoVote,
}

impl FallbackReason {
    /// The reason as text for operators.
    #[must_use]
    pub const fn text(self) -> &'static str {
        match self {
            Self::OddFrame => "a malformed frame or IP options",
            Self::Fragment => "an IP fragment",
            Self::UnknownOption => "TCP timestamps differ from the handshake",
            Self::Finish => "the other end closed the connection",
            Self::Reset => "the other end reset the connection",
            Self::OddFlags => "urgent data or a congestion signal",
            Self::Gap => "a segment is missing",
            Self::ZeroWindow => "the other end advertised a zero window",
            Self::NextHop => "the next hop changed",
            Self::Loss => "frames were lost",
            Self::RetransmissionTimeout => "retransmissions timed out",
            Self::Idle => "the connection was idle",
            Self::Heavy => "its throughput is too high for the bypass",
            Self::Paused => "reading from the connection was paused (backpressure)",
            Self::Closing => "the venue is closing the connection",
            Self::Requested => "an operator requested it",
            Self::Ring => "the NIC does not deliver or send the packets of user space",
            Self::Busy => "the kernel had bytes in flight",
            Self::LongRoundTrip => "the round-trip time is too long",
            Self::Ecn => "it negotiated ECN; set net.ipv4.tcp_ecn=0 on this host",
            Self::MicrosecondTimestamps => {
                "it has microsecond timestamps; remove the feature tcp_usec_ts from its route"
            }
            Self::Repair => "TCP_REPAIR failed; it needs CAP_NET_ADMIN",
            Self::Mtu => "it connected while the MTU was above 1500; set the NIC's MTU to 1500",
            Self::Nat => "this host redirects it (DNAT); connect to the listen address directly",
            Self::OtherNic => "it uses another NIC",
            Self::Ipv6 => "it uses IPv6",
            Self::Full => "network.bypass_sessions_max is reached",
            Self::Unreachable => "the other end acknowledged nothing",
            Self::PartialChecksum => "its packets come from this host, with unfinished checksums",
            Self::Firewall => {
                "a stateful firewall tracks it; set net.netfilter.nf_conntrack_tcp_be_liberal=1, and run `admin bypass on --all`"
            }
            Self::NoVote => "only links between voters are bypassed",
        }
    }
}

pub(crate) const FIN: u8 = 0x01;
pub(crate) const SYN: u8 = 0x02;
pub(crate) const RST: u8 = 0x04;
pub(crate) const PSH: u8 = 0x08;
pub(crate) const ACK: u8 = 0x10;

const ETHERNET_BYTES: usize = 14;
const IP_BYTES: usize = 20;
const TCP_BYTES: usize = 20;
const TIMESTAMP_BYTES: usize = 12;
/// Length of the headers in the longest frame that we write.
pub(crate) const HEADERS_BYTES_MAX: usize = ETHERNET_BYTES + IP_BYTES + TCP_BYTES + TIMESTAMP_BYTES;

/// Source, destination, source port and destination port, as in a frame. This is also the key in the XDP program's map.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub(crate) struct Tuple(pub(crate) [u8; 12]);

impl Tuple {
    /// The tuple in frames from `peer` to `own`. `None` for IPv6.
    pub(crate) fn of(peer: SocketAddr, own: SocketAddr) -> Option<Self> {
        let peer = v4(peer)?;
        let own = v4(own)?;
        let mut bytes = [0; 12];
        bytes[0..4].copy_from_slice(&peer.ip().octets());
        bytes[4..8].copy_from_slice(&own.ip().octets());
        bytes[8..10].copy_from_slice(&peer.port().to_be_bytes());
        bytes[10..12].copy_from_slice(&own.port().to_be_bytes());
        Some(Self(bytes))
    }

    /// Reads the tuple like the XDP program. `None` for a frame that the program leaves to the kernel.
    pub(crate) fn read(frame: &[u8]) -> Option<Self> {
        let ip = frame.get(ETHERNET_BYTES..ETHERNET_BYTES + IP_BYTES)?;
        let is_later_fragment = u16_at(ip, 6) & 0x1fff != 0;
        if u16_at(frame, 12) != 0x0800 || ip[9] != 6 || is_later_fragment {
            return None;
        }
        let ports = ETHERNET_BYTES + usize::from(ip[0] & 0x0f) * 4;
        let mut bytes = [0; 12];
        bytes[..8].copy_from_slice(&ip[12..20]);
        bytes[8..].copy_from_slice(frame.get(ports..ports + 4)?);
        Some(Self(bytes))
    }

    /// The addresses of the peer's host and of our own.
    pub(crate) fn hosts(self) -> ([u8; 4], [u8; 4]) {
        let [a, b, c, d, e, f, g, h, ..] = self.0;
        ([a, b, c, d], [e, f, g, h])
    }

    /// The tuple of frames in the other direction.
    pub(crate) fn reversed(self) -> Self {
        let [a, b, c, d, e, f, g, h, from_0, from_1, to_0, to_1] = self.0;
        Self([e, f, g, h, a, b, c, d, to_0, to_1, from_0, from_1])
    }
}

/// The IPv4 address, also if an IPv6 socket shows it.
fn v4(address: SocketAddr) -> Option<SocketAddrV4> {
    match address {
        SocketAddr::V4(address) => Some(address),
        SocketAddr::V6(address) => {
            let ip: Ipv4Addr = address.ip().to_ipv4_mapped()?;
            Some(SocketAddrV4::new(ip, address.port()))
        }
    }
}

fn u16_at(bytes: &[u8], at: usize) -> u16 {
    u16::from_be_bytes([bytes[at], bytes[at + 1]])
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_be_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

/// A validated fast-path segment.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub(crate) struct Segment<'a> {
    pub(crate) source_mac: [u8; 6],
    pub(crate) own_mac: [u8; 6],
    pub(crate) sequence: u32,
    pub(crate) acknowledgement: u32,
    pub(crate) flags: u8,
    /// The window as in the segment, not scaled.
    pub(crate) window: u16,
    /// `TSval` and `TSecr` (RFC 7323).
    pub(crate) timestamps: Option<(u32, u32)>,
    /// The first range in the peer's selective acknowledgement.
    pub(crate) sack: Option<(u32, u32)>,
    pub(crate) payload: &'a [u8],
}

/// Why a frame could not be read as a fast-path segment.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub(crate) enum Unusual {
    /// It was corrupted in transit, or forged. The kernel would drop it, too.
    Damaged,
    /// Only the kernel can handle it.
    ForKernel(FallbackReason),
}

/// Parses a fast-path frame. `allows_partial_checksum`: on this NIC, a frame that was never on a
/// physical wire may have a checksum of only the pseudo-header. (Virtual NICs offload the rest to
/// hardware that they do not have.)
pub(crate) fn read(frame: &[u8], allows_partial_checksum: bool) -> Result<Segment<'_>, Unusual> {
    let ip = frame.get(ETHERNET_BYTES..).ok_or(Unusual::Damaged)?;
    if ip.len() < IP_BYTES + TCP_BYTES {
        return Err(Unusual::Damaged);
    }
    if u16_at(frame, 12) != 0x0800 || !(0x45..=0x4f).contains(&ip[0]) || ip[9] != 6 {
        return Err(Unusual::ForKernel(FallbackReason::OddFrame));
    }
    let ip_bytes = usize::from(ip[0] & 0x0f) * 4;
    let packet = ip.get(..usize::from(u16_at(ip, 2)));
    let tcp = packet.and_then(|packet| packet.get(ip_bytes..));
    let tcp = tcp.filter(|tcp| tcp.len() >= TCP_BYTES);
    let Some(tcp) = tcp.filter(|_| fold(sum(0, &ip[..ip_bytes])) == 0xffff) else {
        return Err(Unusual::Damaged);
    };
    if u16_at(ip, 6) & 0x3fff != 0 {
        return Err(Unusual::ForKernel(FallbackReason::Fragment));
    }
    let addresses = pseudo_sum(&ip[12..20], tcp.len());
    let is_finished = fold(sum(addresses, tcp)) == 0xffff;
    let is_partial = u16_at(tcp, 16) == fold(addresses);
    if is_partial && !is_finished && !allows_partial_checksum {
        return Err(Unusual::ForKernel(FallbackReason::PartialChecksum));
    }
    let header = usize::from(tcp[12] >> 4) * 4;
    let (Some(options), true) = (tcp.get(TCP_BYTES..header), is_finished || is_partial) else {
        return Err(Unusual::Damaged);
    };
    if ip[1] & 3 == 3 {
        return Err(Unusual::ForKernel(FallbackReason::OddFlags));
    }
    // IP options are for the kernel, but the end of a connection must not depend on the fallback.
    if ip_bytes > IP_BYTES && tcp[13] & (FIN | RST | SYN) == 0 {
        return Err(Unusual::ForKernel(FallbackReason::OddFrame));
    }
    let options = read_options(options).map_err(Unusual::ForKernel)?;
    Ok(Segment {
        source_mac: mac_at(frame, 6),
        own_mac: mac_at(frame, 0),
        sequence: u32_at(tcp, 4),
        acknowledgement: u32_at(tcp, 8),
        flags: tcp[13],
        window: u16_at(tcp, 14),
        timestamps: options.timestamps,
        sack: options.sack,
        payload: &tcp[header..],
    })
}

/// The sequence number of a frame that [`read`] leaves to the kernel.
pub(crate) fn sequence(frame: &[u8]) -> Option<u32> {
    let tcp_at = ETHERNET_BYTES + usize::from(frame.get(ETHERNET_BYTES)? & 0x0f) * 4;
    let bytes = frame.get(tcp_at + 4..tcp_at + 8)?;
    Some(u32_at(bytes, 0))
}

fn mac_at(frame: &[u8], at: usize) -> [u8; 6] {
    let mut mac = [0; 6];
    mac.copy_from_slice(&frame[at..at + 6]);
    mac
}

#[derive(Default)]
struct Options {
    timestamps: Option<(u32, u32)>,
    sack: Option<(u32, u32)>,
}

fn read_options(mut rest: &[u8]) -> Result<Options, FallbackReason> {
    let mut found = Options::default();
    while let Some(&kind) = rest.first() {
        let length = match kind {
            0 => break,
            1 => 1,
            _ => usize::from(*rest.get(1).ok_or(FallbackReason::OddFrame)?),
        };
        if (kind != 1 && length < 2) || length > rest.len() {
            return Err(FallbackReason::OddFrame);
        }
        match (kind, length) {
            (8, 10) => found.timestamps = Some((u32_at(rest, 2), u32_at(rest, 6))),
            (5, 10 | 18 | 26 | 34) => found.sack = Some((u32_at(rest, 2), u32_at(rest, 6))),
            // Padding, options of a SYN, and unknown options, which RFC 9293 (section 3.1) says to ignore.
            _ => {}
        }
        rest = &rest[length..];
    }
    Ok(found)
}

/// The parts that are equal in all our frames of a connection.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub(crate) struct Route {
    pub(crate) own_mac: [u8; 6],
    pub(crate) peer_mac: [u8; 6],
    /// Addresses and ports, as they are in the peer's frames.
    pub(crate) tuple: Tuple,
}

/// The parts that differ from segment to segment.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub(crate) struct Header {
    pub(crate) sequence: u32,
    pub(crate) acknowledgement: u32,
    pub(crate) flags: u8,
    pub(crate) window: u16,
    pub(crate) timestamps: Option<(u32, u32)>,
}

/// Writes a frame with `payload` (in two parts) to the start of `out` and returns its length. `out` must be large
/// enough for the payload and [`HEADERS_BYTES_MAX`].
pub(crate) fn write(out: &mut [u8], route: &Route, header: &Header, payload: [&[u8]; 2]) -> usize {
    let options = if header.timestamps.is_some() { TIMESTAMP_BYTES } else { 0 };
    let tcp_at = ETHERNET_BYTES + IP_BYTES;
    let payload_at = tcp_at + TCP_BYTES + options;
    let middle = payload_at + payload[0].len();
    let end = middle + payload[1].len();
    let out = &mut out[..end];
    out[0..6].copy_from_slice(&route.peer_mac);
    out[6..12].copy_from_slice(&route.own_mac);
    out[12..14].copy_from_slice(&[0x08, 0]);
    write_ip(&mut out[ETHERNET_BYTES..tcp_at], route, end - ETHERNET_BYTES);
    out[payload_at..middle].copy_from_slice(payload[0]);
    out[middle..end].copy_from_slice(payload[1]);
    let tcp = &mut out[tcp_at..];
    tcp[0..2].copy_from_slice(&route.tuple.0[10..12]);
    tcp[2..4].copy_from_slice(&route.tuple.0[8..10]);
    tcp[4..8].copy_from_slice(&header.sequence.to_be_bytes());
    tcp[8..12].copy_from_slice(&header.acknowledgement.to_be_bytes());
    tcp[12] = ((TCP_BYTES + options) as u8 / 4) << 4;
    tcp[13] = header.flags;
    tcp[14..16].copy_from_slice(&header.window.to_be_bytes());
    tcp[16..20].fill(0);
    if let Some((own, peer)) = header.timestamps {
        tcp[20..24].copy_from_slice(&[1, 1, 8, 10]);
        tcp[24..28].copy_from_slice(&own.to_be_bytes());
        tcp[28..32].copy_from_slice(&peer.to_be_bytes());
    }
    let checksum = !fold(sum(pseudo_sum(&route.tuple.0[..8], tcp.len()), tcp));
    tcp[16..18].copy_from_slice(&checksum.to_be_bytes());
    end
}

fn write_ip(ip: &mut [u8], route: &Route, length: usize) {
    const DO_NOT_FRAGMENT: u8 = 0x40;
    const HOPS_MAX: u8 = 64;
    ip.fill(0);
    ip[0] = 0x45;
    ip[2..4].copy_from_slice(&(length as u16).to_be_bytes());
    ip[6] = DO_NOT_FRAGMENT;
    ip[8] = HOPS_MAX;
    ip[9] = 6;
    ip[12..16].copy_from_slice(&route.tuple.0[4..8]);
    ip[16..20].copy_from_slice(&route.tuple.0[0..4]);
    let checksum = !fold(sum(0, ip));
    ip[10..12].copy_from_slice(&checksum.to_be_bytes());
}

/// Completes a partial checksum from a virtual NIC, so that the kernel accepts the frame.
pub(crate) fn finish_checksum(frame: &mut [u8]) {
    let Some(ip) = frame.get_mut(ETHERNET_BYTES..) else {
        return;
    };
    if ip.len() < IP_BYTES + TCP_BYTES || ip[9] != 6 || u16_at(ip, 6) & 0x3fff != 0 {
        return;
    }
    let header = usize::from(ip[0] & 0x0f) * 4;
    let length = usize::from(u16_at(ip, 2));
    if header < IP_BYTES || length > ip.len() || header + TCP_BYTES > length {
        return;
    }
    let addresses = pseudo_sum(&ip[12..20], length - header);
    let tcp = &mut ip[header..length];
    if u16_at(tcp, 16) == fold(addresses) {
        tcp[16..18].fill(0);
        let checksum = !fold(sum(addresses, tcp));
        tcp[16..18].copy_from_slice(&checksum.to_be_bytes());
    }
}

/// Gives a frame a correct IP checksum and a partial TCP checksum. Returns false if it is too short
/// for them.
pub(crate) fn correct_checksums(frame: &mut [u8]) -> bool {
    let Some(ip) = frame.get_mut(ETHERNET_BYTES..) else {
        return false;
    };
    if ip.len() < IP_BYTES + TCP_BYTES {
        return false;
    }
    ip[10..12].fill(0);
    let checksum = !fold(sum(0, &ip[..IP_BYTES]));
    ip[10..12].copy_from_slice(&checksum.to_be_bytes());
    let length = usize::from(u16_at(ip, 2)).saturating_sub(IP_BYTES);
    let addresses = fold(pseudo_sum(&ip[12..20], length));
    ip[IP_BYTES + 16..IP_BYTES + 18].copy_from_slice(&addresses.to_be_bytes());
    true
}

/// The sum of TCP's pseudo-header: both addresses, the protocol and the length.
fn pseudo_sum(addresses: &[u8], length: usize) -> u64 {
    sum(6 + length as u64, addresses)
}

/// Adds `bytes` as big-endian words of 16 bits, without folding the last carries.
///
/// The bytes are added in native byte order, and only the result is swapped, which gives the same (RFC 1071) in
/// fewer instructions.
fn sum(start: u64, bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks::<4>();
    let mut total: u64 = words.iter().map(|word| u64::from(u32::from_ne_bytes(*word))).sum();
    let mut last = [0; 4];
    for (to, &byte) in last.iter_mut().zip(rest) {
        *to = byte;
    }
    total += u64::from(u32::from_ne_bytes(last));
    start + u64::from(u16::from_be(fold(total)))
}

/// Folds the carries. Words of 32 bits give the same result as their halves.
fn fold(mut total: u64) -> u16 {
    while total > 0xffff {
        total = (total & 0xffff) + (total >> 16);
    }
    total as u16
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn route() -> Route {
        let peer = "10.0.0.2:40000".parse().unwrap();
        let own = "10.0.0.1:9000".parse().unwrap();
        Route { own_mac: [2, 0, 0, 0, 0, 1], peer_mac: [2, 0, 0, 0, 0, 2], tuple: Tuple::of(peer, own).unwrap() }
    }

    const HEADER: Header =
        Header { sequence: 0xffff_fff0, acknowledgement: 7, flags: ACK | PSH, window: 501, timestamps: Some((11, 12)) };

    fn written(header: &Header, payload: [&[u8]; 2]) -> Vec<u8> {
        let mut out = [0xaa; 1_514];
        let length = write(&mut out, &route(), header, payload);
        out[..length].to_vec()
    }

    #[test]
    fn frames_are_read_as_written() {
        for timestamps in [None, Some((1, u32::MAX))] {
            for payload in [[&b""[..], &b""[..]], [b"a", b""], [b"abc", b"defgh"]] {
                let header = Header { timestamps, ..HEADER };
                let frame = written(&header, payload);
                let segment = read(&frame, false).unwrap();
                assert_eq!(segment.payload, payload.concat());
                assert_eq!(segment.sequence, header.sequence);
                assert_eq!(segment.acknowledgement, header.acknowledgement);
                assert_eq!((segment.flags, segment.window), (header.flags, header.window));
                assert_eq!(segment.timestamps, timestamps);
                assert_eq!(segment.source_mac, route().own_mac, "the peer sees it from us");
            }
        }
    }

    #[test]
    fn padding_of_short_frames_is_no_payload() {
        let mut frame = written(&Header { timestamps: None, ..HEADER }, [b"", b""]);
        frame.resize(60, 0x55);
        assert_eq!(read(&frame, false).unwrap().payload, b"");
    }

    /// Gives the headers right checksums again, after a test has changed them.
    fn sign(frame: &mut [u8]) {
        for (header, at) in [(14..34, 24), (34..frame.len(), 50)] {
            frame[at..at + 2].fill(0);
            let is_tcp = at == 50;
            let addresses = pseudo_sum(&frame[26..34], frame.len() - 34);
            let start = if is_tcp { addresses } else { 0 };
            let checksum = !fold(sum(start, &frame[header]));
            frame[at..at + 2].copy_from_slice(&checksum.to_be_bytes());
        }
    }

    #[test]
    fn unusual_frames_go_to_the_kernel_and_corrupt_ones_are_dropped() {
        let order = written(&HEADER, [b"order", b""]);
        type Case = (usize, u8, FallbackReason);
        let cases: [Case; 3] = [
            (14, 0x44, FallbackReason::OddFrame),
            (20, 0x20, FallbackReason::Fragment),
            (15, 3, FallbackReason::OddFlags),
        ];
        for (at, value, reason) in cases {
            let mut frame = order.clone();
            frame[at] = value;
            let is_checked = reason != FallbackReason::OddFrame;
            let unsigned = read(&frame, false).unwrap_err();
            assert_eq!(unsigned == Unusual::Damaged, is_checked, "{reason:?}");
            sign(&mut frame);
            let outcome = read(&frame, false).unwrap_err();
            assert_eq!(outcome, Unusual::ForKernel(reason));
        }
        assert_eq!(sequence(&order), Some(HEADER.sequence));
        for length in 0..order.len() {
            assert_eq!(read(&order[..length], false), Err(Unusual::Damaged));
        }
        for at in [24, 38, 50, 70] {
            let mut frame = order.clone();
            frame[at] ^= 1;
            assert_eq!(read(&frame, true), Err(Unusual::Damaged), "{at}");
        }
    }

    /// A frame with these options and a payload of five bytes.
    fn with_options(flags: u8, ip: &[u8], tcp: &[u8]) -> Vec<u8> {
        let mut frame = written(&Header { flags, ..HEADER }, [tcp, b"order"]);
        frame[54..66 + tcp.len()].rotate_right(tcp.len());
        frame[46] += (tcp.len() as u8 / 4) << 4;
        sign(&mut frame);
        frame.splice(34..34, ip.iter().copied());
        frame[14] += ip.len() as u8 / 4;
        frame[17] += ip.len() as u8;
        frame[24..26].fill(0);
        let checksum = !fold(sum(0, &frame[14..34 + ip.len()]));
        frame[24..26].copy_from_slice(&checksum.to_be_bytes());
        frame
    }

    /// Regressions: while the fallback failed, a FIN or RST with an unknown option was ignored. A SYN with the usual
    /// options got no challenge ACK, so a client needed seconds to reconnect from the same port.
    #[test]
    fn other_tcp_options_are_ignored() {
        let of_syn = [2, 4, 5, 180, 4, 2, 1, 3, 3, 7, 1, 1];
        for (flags, options) in
            [(SYN, &of_syn[..]), (FIN | ACK, &[0xfd, 4, 0, 0]), (RST, &[0xfd, 4, 0, 0]), (ACK, &[0xfd, 4, 0, 0])]
        {
            let plain = with_options(flags, &[], &[]);
            let frame = with_options(flags, &[], options);
            assert_eq!(read(&frame, false), Ok(read(&plain, false).unwrap()));
        }
        for length in [0, 1, 17] {
            let malformed = with_options(RST, &[], &[0xfd, length, 1, 1]);
            let odd = Err(Unusual::ForKernel(FallbackReason::OddFrame));
            assert_eq!(read(&malformed, false), odd, "{length}");
        }
    }

    /// Regression: while the fallback failed, a FIN or RST with IP options was ignored.
    #[test]
    fn ip_options_do_not_hide_the_end_of_a_connection() {
        const OPTIONS: [u8; 4] = [1, 1, 1, 0];
        for flags in [FIN | ACK, RST, SYN] {
            let plain = with_options(flags, &[], &[]);
            let mut frame = with_options(flags, &OPTIONS, &[]);
            assert_eq!(read(&frame, false), Ok(read(&plain, false).unwrap()));
            for length in 0..frame.len() {
                assert_eq!(read(&frame[..length], false), Err(Unusual::Damaged));
            }
            frame[35] = 0;
            assert_eq!(read(&frame, false), Err(Unusual::Damaged));
        }
        let order = with_options(ACK, &OPTIONS, &[]);
        assert_eq!(read(&order, false), Err(Unusual::ForKernel(FallbackReason::OddFrame)));
    }

    /// Regression: virtual NICs pass on frames whose checksum covers only the addresses. TCP failed while ping worked.
    #[test]
    fn partial_checksum_is_accepted_if_allowed_and_completed_for_the_kernel() {
        let mut frame = written(&HEADER, [b"order", b"s"]);
        let whole = frame.clone();
        let length = frame.len() - 34;
        let partial = fold(pseudo_sum(&frame[26..34], length));
        frame[50..52].copy_from_slice(&partial.to_be_bytes());
        assert_eq!(read(&frame, false), Err(Unusual::ForKernel(FallbackReason::PartialChecksum)));
        assert_eq!(read(&frame, true).unwrap().payload, b"orders");
        finish_checksum(&mut frame);
        assert_eq!(frame, whole);
        finish_checksum(&mut frame);
        assert_eq!(frame, whole, "a complete checksum is unchanged");
    }

    #[test]
    fn the_tuple_of_a_frame_is_that_of_its_connection() {
        let mut frame = written(&HEADER, [b"", b""]);
        let own = "10.0.0.1:9000".parse().unwrap();
        let peer = "10.0.0.2:40000".parse().unwrap();
        // This is our own frame, so source and destination are exchanged.
        assert_eq!(Tuple::read(&frame), Tuple::of(own, peer));
        let other_way = Tuple::of(peer, own).map(Tuple::reversed);
        assert_eq!(Tuple::read(&frame), other_way);
        let shown = "[::ffff:10.0.0.1]:9000".parse().unwrap();
        assert_eq!(Tuple::read(&frame), Tuple::of(shown, peer));
        assert_eq!(Tuple::of("[::1]:1".parse().unwrap(), peer), None);
        frame[21] = 1;
        assert_eq!(Tuple::read(&frame), None, "a later fragment");
    }
}
