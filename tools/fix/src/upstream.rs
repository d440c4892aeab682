//! Logs in to the venue on a client's behalf.

use crate::bridge::{LoginOutcome, LoginTarget};
use crate::connection::Input;
use crate::server::Shared;
use crate::time::Now;
use jiff::ToSpan;
use jiff::civil::Date;
use lockstep_record::SessionName;
use lockstep_wire::soup::{
    ClientSession, ClientTiming, LOGIN_REQUEST_FRAME_LENGTH, Login, PermanentRefusal, ServerInput,
};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// A host that is down must leave time for the other gateways.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_millis(250);
/// Limits the logins with which missed trading sessions are searched.
const DAYS_BETWEEN_MAX: i32 = 31;

/// An OUCH connection, with the bytes that have followed Login Accepted.
#[derive(Debug)]
pub struct Upstream {
    pub socket: TcpStream,
    pub input: Input,
}

/// The client for which the translator logs in.
#[derive(Clone, Copy, Debug)]
pub struct Principal {
    pub login: Login,
    pub address: SocketAddr,
}

/// The venue does not list its trading sessions, so a missed one is found by trying each name that it can have.
pub async fn log_in(shared: Arc<Shared>, client: Principal, target: LoginTarget) -> (LoginOutcome, Option<Upstream>) {
    let current = try_gateways(&shared, client, target).await;
    if let (Some(last), LoginOutcome::Accepted { session, .. }) = (target.after, &current.0) {
        let Some(names) = names_between(last, *session) else { return (LoginOutcome::Trimmed, None) };
        for session in names {
            let missed = try_gateways(&shared, client, LoginTarget { session, ..target }).await;
            if !matches!(missed.0, LoginOutcome::NotAvailable) {
                return missed;
            }
        }
    }
    current
}

/// The names that the trading session after `last` can have, if it is not `current`; oldest first. `None` if there are too many, or if
/// a recovery with possible data loss has changed the names.
fn names_between(last: [u8; 10], current: [u8; 10]) -> Option<Vec<[u8; 10]>> {
    let (from, to) = (SessionName::parse(&last)?, SessionName::parse(&current)?);
    let [first_day, last_day] = [from, to].map(|name| name.date.to_string().parse::<Date>().ok());
    let (first_day, days) = (first_day?, (last_day? - first_day?).get_days());
    if from.timeline != to.timeline || days > DAYS_BETWEEN_MAX {
        return None;
    }
    let names = first_day.series(1.day()).zip(0..=days).map(|(day, _)| {
        let date = day.year() as u32 * 10_000 + day.month() as u32 * 100 + day.day() as u32;
        let text = match from.timeline {
            0 if date == from.date => format!(" {date}{}", char::from(b'B' + from.ordinal as u8)),
            0 => format!("  {date}"),
            timeline => return Some(SessionName::following(&last, date, timeline)),
        };
        text.as_bytes().try_into().ok()
    });
    names.filter(|name| *name != Some(current)).collect()
}

/// Tries the gateways in turn until the leader has answered, or `gateway_timeout` has passed.
async fn try_gateways(shared: &Shared, client: Principal, target: LoginTarget) -> (LoginOutcome, Option<Upstream>) {
    let deadline = Instant::now() + shared.config.gateway_timeout.unsigned_abs();
    let login = Login { session: target.session, number: target.number, ..client.login };
    let (mut index, mut backoff) = (shared.last_gateway.load(Ordering::Relaxed), BACKOFF_MIN);
    loop {
        let gateways = shared.gateways.current();
        if gateways.is_empty() {
            shared.warn(format_args!("cannot log in: no name in `gateways` has resolved yet"));
            return (LoginOutcome::Unreachable, None);
        }
        let gateway = gateways[index % gateways.len()];
        let error = match timeout_at(deadline, attempt(shared, gateway, client.address, &login)).await {
            Ok(Ok(answer)) => {
                shared.last_gateway.store(index, Ordering::Relaxed);
                return answer;
            }
            Ok(Err(error)) => error,
            Err(elapsed) => elapsed.into(),
        };
        index = (index + 1) % gateways.len();
        if Instant::now() + backoff >= deadline {
            // A gateway that accepts connections and never answers must not get the next login too.
            shared.last_gateway.store(index, Ordering::Relaxed);
            shared.warn(format_args!(
                "cannot log in through {gateway}: {error}. Check `gateways`, and that the gateway's `network.proxies` has \
                 the translator's address if and only if `proxy_source` is set"
            ));
            return (LoginOutcome::Unreachable, None);
        }
        sleep(backoff).await;
        backoff = BACKOFF_MAX.min(2 * backoff);
    }
}

/// An error means that another attempt may succeed.
async fn attempt(
    shared: &Shared,
    gateway: SocketAddr,
    client: SocketAddr,
    login: &Login,
) -> io::Result<(LoginOutcome, Option<Upstream>)> {
    let socket = if gateway.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_nodelay(true)?;
    let mut request = Vec::new();
    if let Some(source) = shared.config.proxy_source {
        socket.bind(SocketAddr::new(source, 0))?;
        request = proxy_header(client);
    }
    let mut socket = timeout(CONNECT_TIMEOUT, socket.connect(gateway)).await??;
    // The bridge has its own idle timeout, which pauses while it does not read.
    let timing = ClientTiming { idle_timeout_ns: u64::MAX, ..ClientTiming::default() };
    let now_ns = Now::read().monotonic_ns;
    let (mut soup, mut packet) = (ClientSession::new(now_ns, timing), [0; LOGIN_REQUEST_FRAME_LENGTH]);
    let length = soup.log_in(login, now_ns, &mut packet).expect("a new connection");
    request.extend_from_slice(&packet[..length]);
    socket.write_all(&request).await?;

    let (mut input, mut debug) = (Input::default(), None);
    loop {
        let decoded = soup.handle_bytes(input.bytes(), now_ns).map_err(io::Error::other)?;
        let consumed = decoded.consumed;
        match decoded.input {
            Some(ServerInput::LoginAccepted { session, .. }) => {
                input.consume(consumed);
                return Ok((LoginOutcome::Accepted { soup, session }, Some(Upstream { socket, input })));
            }
            Some(ServerInput::LoginRejected(code)) => return Ok((rejection(code, debug)?, None)),
            Some(ServerInput::Debug(text)) => debug = Some(text.escape_ascii().to_string()),
            _ => {}
        }
        input.consume(consumed);
        if consumed == 0 && input.read(&mut socket).await? == 0 {
            return Err(io::Error::other(debug.unwrap_or_else(|| "the connection was closed".to_owned())));
        }
    }
}

/// A follower, and a gateway without a leader, send a Debug packet before `S`. They have not checked the password.
fn rejection(code: u8, debug: Option<String>) -> io::Result<LoginOutcome> {
    match (code, debug) {
        (b'S', None) => Ok(LoginOutcome::NotAvailable),
        (b'S', Some(text)) => match PermanentRefusal::parse(&text) {
            Some(PermanentRefusal::Trimmed { .. }) => Ok(LoginOutcome::Trimmed),
            _ => Err(io::Error::other(text)),
        },
        _ => Ok(LoginOutcome::NotAuthorized),
    }
}

/// A header of the PROXY protocol, version 2, so that the venue throttles failed logins by the client's address. The
/// destination is left zero: the venue ignores it.
fn proxy_header(client: SocketAddr) -> Vec<u8> {
    let (family, address) = match client.ip().to_canonical() {
        IpAddr::V4(address) => (0x11, address.octets().to_vec()),
        IpAddr::V6(address) => (0x21, address.octets().to_vec()),
    };
    let addresses = [&address[..], &vec![0; address.len()], &client.port().to_be_bytes(), &[0; 2]].concat();
    [&b"\r\n\r\n\0\r\nQUIT\n\x21"[..], &[family, 0, addresses.len() as u8], &addresses].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_wire::proxy::ProxyHeader;

    #[test]
    fn venue_reads_the_clients_address_from_the_header() {
        for (client, source) in
            [("10.1.2.3:456", "10.1.2.3:456"), ("[::ffff:10.1.2.3]:7", "10.1.2.3:7"), ("[fd00::1]:8", "[fd00::1]:8")]
        {
            let header = proxy_header(client.parse().unwrap());
            let expected = ProxyHeader { source: source.parse().ok(), length: header.len() };
            assert_eq!(ProxyHeader::parse(&header), Ok(Some(expected)));
        }
    }

    #[test]
    fn every_name_of_a_missed_trading_session_is_tried() {
        let between = |last: &[u8; 10], current: &[u8; 10]| {
            names_between(*last, *current).map(|names| String::from_utf8(names.concat()).unwrap())
        };
        assert_eq!(between(b"  20260130", b" 20260130B").unwrap(), "");
        assert_eq!(between(b" 20260130B", b"  20260202").unwrap(), " 20260130C  20260131  20260201");
        assert_eq!(between(b"  20260130", b" 20260131B").unwrap(), " 20260130B  20260131");
        assert_eq!(between(b"BZX01K7Q2X", b"BZZ00K7Q2X").unwrap(), "BZX02K7Q2XBZY00K7Q2X");
        assert_eq!([between(b"  20260130", b"  20260330"), between(b"BZX01K7Q2X", b"BZY0012345")], [None, None]);
    }

    #[test]
    fn only_the_leaders_rejection_is_final() {
        let of = |debug: &str| rejection(b'S', Some(debug.to_owned()));
        assert!(of("the leader is node 2").is_err());
        assert!(matches!(of("first available sequence number 9 of session 20261217"), Ok(LoginOutcome::Trimmed)));
        assert!(matches!(rejection(b'S', None), Ok(LoginOutcome::NotAvailable)));
        assert!(matches!(rejection(b'A', None), Ok(LoginOutcome::NotAuthorized)));
    }
}
