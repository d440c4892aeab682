//! Counts the segments that TCP sockets have sent, through sock_diag(7). Traffic of other addresses is not counted.

use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};
use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const INET_DIAG_INFO: u16 = 2;
const TCP_ESTABLISHED: u32 = 1;
/// The sizes of `nlmsghdr`, `inet_diag_req_v2` and `inet_diag_msg`.
const HEADER_LENGTH: usize = 16;
const REQUEST_LENGTH: usize = 56;
const SOCKET_LENGTH: usize = 72;
/// The offsets of the two addresses and of the cookie in `inet_diag_msg`.
const ADDRESS_OFFSETS: [usize; 2] = [8, 24];
const COOKIE_OFFSET: usize = 44;
/// The offset of `tcpi_segs_out` in `tcp_info`. It includes pure acknowledgements.
const SEGMENTS_OFFSET: usize = 136;

/// The segments sent so far, by socket cookie.
#[derive(Debug)]
pub struct Segments(BTreeMap<[u8; 8], u32>);

impl Segments {
    /// Reads the established IPv4 sockets with either end on one of `hosts`. On loopback, that is both directions.
    pub fn read(hosts: &[IpAddr]) -> io::Result<Self> {
        let protocol = Some(netlink::SOCK_DIAG);
        let socket = net::socket_with(AddressFamily::NETLINK, SocketType::DGRAM, SocketFlags::CLOEXEC, protocol)?;
        net::send(&socket, &request(), SendFlags::empty())?;
        let mut sockets = BTreeMap::new();
        let mut buffer = vec![0; 64 << 10];
        loop {
            let (length, _) = net::recv(&socket, &mut buffer[..], RecvFlags::empty())?;
            let mut rest = &buffer[..length];
            while !rest.is_empty() {
                let length = u32::from_ne_bytes(field(rest, 0)?) as usize;
                let body = rest.get(HEADER_LENGTH..length).ok_or(io::ErrorKind::InvalidData)?;
                if u16::from_ne_bytes(field(rest, 4)?) != SOCK_DIAG_BY_FAMILY {
                    // Both `NLMSG_DONE` and `NLMSG_ERROR` begin with a negated error number.
                    return match i32::from_ne_bytes(field(body, 0)?) {
                        0 => Ok(Self(sockets)),
                        negated => Err(io::Error::from_raw_os_error(-negated)),
                    };
                }
                let is_host = |at: &usize| field::<4>(body, *at).is_ok_and(|ip| hosts.contains(&ip.into()));
                if ADDRESS_OFFSETS.iter().any(is_host) {
                    sockets.insert(field(body, COOKIE_OFFSET)?, segments_out(body)?);
                }
                rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
            }
        }
    }

    /// The segments sent since `earlier` by the sockets that are still open.
    pub fn since(&self, earlier: &Self) -> u64 {
        let before = |cookie| earlier.0.get(cookie).copied().unwrap_or(0);
        self.0.iter().map(|(cookie, sent)| u64::from(sent.wrapping_sub(before(cookie)))).sum()
    }
}

fn request() -> Vec<u8> {
    let mut request = Vec::new();
    request.extend(((HEADER_LENGTH + REQUEST_LENGTH) as u32).to_ne_bytes());
    request.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    request.extend(((libc::NLM_F_REQUEST | libc::NLM_F_DUMP) as u16).to_ne_bytes());
    request.resize(HEADER_LENGTH, 0);
    request.extend([libc::AF_INET as u8, libc::IPPROTO_TCP as u8, 1 << (INET_DIAG_INFO - 1), 0]);
    request.extend((1_u32 << TCP_ESTABLISHED).to_ne_bytes());
    request.resize(HEADER_LENGTH + REQUEST_LENGTH, 0);
    request
}

/// Finds `tcp_info` among the attributes that follow an `inet_diag_msg`. Each begins with its length and its type.
fn segments_out(body: &[u8]) -> io::Result<u32> {
    let mut at = SOCKET_LENGTH;
    while u16::from_ne_bytes(field(body, at + 2)?) != INET_DIAG_INFO {
        at += usize::from(u16::from_ne_bytes(field(body, at)?)).max(4).next_multiple_of(4);
    }
    Ok(u32::from_ne_bytes(field(body, at + 4 + SEGMENTS_OFFSET)?))
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> io::Result<[u8; N]> {
    Ok(*bytes.get(at..).and_then(<[u8]>::first_chunk).ok_or(io::ErrorKind::InvalidData)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_venue_runner::process::free_addresses;
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn counts_both_directions_of_one_host_only() {
        let [ours, other] = [(); 2].map(|()| TcpListener::bind(free_addresses(1).unwrap()[0]).unwrap());
        let hosts = [ours.local_addr().unwrap().ip()];
        let before = match Segments::read(&hosts) {
            Ok(before) => before,
            Err(error) => return eprintln!("SKIP: sock_diag: {error}"),
        };
        let _open = [(ours, 100), (other, 1_000)].map(|(listener, round_trips)| {
            let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let ends = [client, listener.accept().unwrap().0];
            for from in (0..2 * round_trips).map(|message| message % 2) {
                (&ends[from]).write_all(b"x").unwrap();
                (&ends[1 - from]).read_exact(&mut [0]).unwrap();
            }
            ends
        });
        let after = Segments::read(&hosts).unwrap();
        // Each message may get an acknowledgement of its own.
        assert!((200..500).contains(&after.since(&before)), "{after:?}");
        assert_eq!(after.since(&after), 0);
    }
}
