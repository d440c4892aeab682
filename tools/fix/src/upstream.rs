//! Logs in to the venue on a client's behalf.

use crate::bridge::{Accepted, LoginOutcome, LoginTarget, Position, Venue};
use crate::input::Input;
use crate::orders::{OUCH_LENGTH_MAX, encode_query};
use crate::shared::Shared;
use crate::time::Now;
use jiff::ToSpan;
use jiff::civil::Date;
use lockstep_record::SessionName;
use lockstep_wire::ouch::{OptionTag, Outbound};
use lockstep_wire::soup::{
    ClientSession, ClientTiming, FRAME_HEADER_LENGTH, LOGIN_REQUEST_FRAME_LENGTH, Login, PermanentRefusal, ServerInput,
    encode_unsequenced,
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
/// For how many days before the current trading session the oldest retained one is searched.
const DAYS_RETAINED_MAX: i32 = 31;
const CURRENT_SESSION: [u8; 10] = [b' '; 10];
/// A little more than the venue's default `logins.login_period`, after which it allows a user another login.
const THROTTLE_DELAY: Duration = Duration::from_millis(600);

/// An OUCH connection, with the bytes that have followed Login Accepted.
#[derive(Debug)]
pub struct Upstream {
    pub socket: TcpStream,
    pub input: Input,
    /// While an earlier trading session is read, a connection to the current one. It delays cancel-on-disconnect.
    pub current: Option<TcpStream>,
}

/// The client for which the translator logs in.
#[derive(Clone, Copy, Debug)]
pub struct Principal {
    pub login: Login,
    pub address: SocketAddr,
}

/// Tries the gateways in turn until the leader has answered, or `gateway_timeout` has passed.
pub async fn log_in(shared: Arc<Shared>, client: Principal, target: LoginTarget) -> (LoginOutcome, Option<Upstream>) {
    let deadline = Instant::now() + shared.config.gateway_timeout.unsigned_abs();
    let mut index = shared.last_gateway.load(Ordering::Relaxed);
    let mut backoff = BACKOFF_MIN;
    let mut wrong_gateways = 0;
    loop {
        let gateways = shared.gateways.current();
        if gateways.is_empty() {
            shared.warn(format_args!("cannot log in: no name in `gateways` has resolved yet"));
            return (LoginOutcome::Unreachable, None);
        }
        let gateway = gateways[index % gateways.len()];
        let route = Route { shared: &shared, gateway, client };
        let error = match timeout_at(deadline, route.attempt(target)).await {
            Ok(Ok((LoginOutcome::WrongPartition(found), _))) if wrong_gateways + 1 < gateways.len() => {
                wrong_gateways += 1;
                let text = LoginOutcome::wrong_partition(found, shared.config.partition);
                shared.warn(format_args!("cannot use {gateway}: {text}"));
                io::Error::other(text)
            }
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

/// One client's way to the venue. An error means that another attempt may succeed.
struct Route<'a> {
    shared: &'a Shared,
    gateway: SocketAddr,
    client: Principal,
}

/// A connection after Login Accepted.
struct Connection {
    socket: TcpStream,
    input: Input,
    soup: ClientSession,
    session: [u8; 10],
}

/// The leader's reasons to reject a login.
#[derive(PartialEq, Eq, Debug)]
enum Rejection {
    NotAuthorized,
    NotAvailable,
    Trimmed { session: [u8; 10], first_available: u64 },
}

impl Route<'_> {
    /// A query's response would come only after the whole replay. So a first login reads only that response, and the
    /// second one supersedes it.
    async fn attempt(&self, target: LoginTarget) -> io::Result<(LoginOutcome, Option<Upstream>)> {
        let first = match target {
            LoginTarget::PasswordCheck => self.open(CURRENT_SESSION, u64::MAX).await?,
            LoginTarget::Stream { .. } => self.open_again(CURRENT_SESSION, 0).await?,
        };
        if matches!(first, Err(Rejection::NotAuthorized)) {
            return Ok((LoginOutcome::NotAuthorized, None));
        }
        let LoginTarget::Stream { position, symbol } = target else { return Ok((LoginOutcome::NotAvailable, None)) };
        let mut first = first.ok();
        let mut venue = None;
        if let Some(first) = &mut first {
            let (found, partition) = first.query(symbol).await?;
            if let Some(partition) = partition.filter(|partition| *partition != self.shared.config.partition) {
                return Ok((LoginOutcome::WrongPartition(partition), None));
            }
            venue = Some(found);
        }
        let Some(Connection { socket, input, soup, session }) = self.resume(position, venue).await? else {
            return Ok((LoginOutcome::NotAvailable, None));
        };
        let current = first.filter(|first| first.session != session).map(|first| first.socket);
        Ok((LoginOutcome::Accepted(Accepted { soup, session, venue }), Some(Upstream { socket, input, current })))
    }

    /// Opens the stream at `position`, or else at the next retained message.
    async fn resume(&self, position: Position, venue: Option<Venue>) -> io::Result<Option<Connection>> {
        let mut last = None;
        if let Position::At { session, number, checksum, .. } = position {
            let from = number - u64::from(checksum.is_some());
            if let Some(mut connection) = self.open_retained(session, from).await? {
                // The current stream has no End of Session that would end the wait for a message.
                let is_beyond = venue.is_some_and(|venue| venue.session == session && venue.next_number <= from);
                if let Some(checksum) = checksum.filter(|_| connection.soup.next_number().0 == from && !is_beyond) {
                    connection.skip_if_equal(checksum).await?;
                }
                // Only an open trading day shows why a stream does not continue.
                return Ok((venue.is_some() || connection.soup.next_number().0 == number).then_some(connection));
            }
            last = SessionName::parse(&session).map(SessionName::order);
        }
        let Some(current) = venue.map(|venue| venue.session) else { return Ok(None) };
        let user = self.client.login.user.as_bytes();
        let searched =
            self.shared.searches.lock().get(user).and_then(|name| SessionName::parse(name)).map(SessionName::order);
        let is_later = |name: &[u8; 10]| SessionName::parse(name).map(SessionName::order) > last.max(searched);
        let mut found = None;
        for session in earlier_sessions(current).into_iter().filter(is_later).chain([current]) {
            found = self.open_retained(session, 1).await?;
            if found.is_some() {
                break;
            }
            self.shared.searches.lock().insert(user.to_vec(), session);
        }
        self.shared.searches.lock().remove(user);
        Ok(found)
    }

    /// Begins later if the message has been trimmed.
    async fn open_retained(&self, mut session: [u8; 10], mut number: u64) -> io::Result<Option<Connection>> {
        loop {
            match self.open_again(session, number).await? {
                Ok(connection) => return Ok(Some(connection)),
                Err(Rejection::NotAvailable) => return Ok(None),
                Err(Rejection::NotAuthorized) => return Err(io::Error::other("the password has just changed")),
                Err(Rejection::Trimmed { session: name, first_available }) => {
                    session = name;
                    number = first_available;
                }
            }
        }
    }

    /// A login with a password that the venue has accepted before. If it is rejected, the user is probably throttled.
    /// Giving up would waste the logins so far, so a client that retries quickly would never get in.
    async fn open_again(&self, session: [u8; 10], number: u64) -> io::Result<Result<Connection, Rejection>> {
        match self.open(session, number).await? {
            Err(Rejection::NotAuthorized) => sleep(THROTTLE_DELAY).await,
            answer => return Ok(answer),
        }
        self.open(session, number).await
    }

    async fn open(&self, session: [u8; 10], number: u64) -> io::Result<Result<Connection, Rejection>> {
        let socket = if self.gateway.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_nodelay(true)?;
        let mut request = Vec::new();
        if let Some(source) = self.shared.config.proxy_source {
            socket.bind(SocketAddr::new(source, 0))?;
            request = proxy_header(self.client.address);
        }
        let mut socket = timeout(CONNECT_TIMEOUT, socket.connect(self.gateway)).await??;
        // The bridge has its own idle timeout, which pauses while it does not read.
        let timing = ClientTiming { idle_timeout_ns: u64::MAX, ..ClientTiming::default() };
        let now_ns = Now::read().monotonic_ns;
        let mut soup = ClientSession::new(now_ns, timing);
        let mut packet = [0; LOGIN_REQUEST_FRAME_LENGTH];
        let length = soup.log_in(&Login { session, number, ..self.client.login }, now_ns, &mut packet);
        request.extend_from_slice(&packet[..length.expect("a new connection")]);
        socket.write_all(&request).await?;

        let mut connection = Connection { socket, input: Input::default(), soup, session };
        let mut debug = None;
        let answer = connection.read_until(|input| match input {
            ServerInput::LoginAccepted { session, .. } => Some(Ok(session)),
            ServerInput::LoginRejected(code) => Some(Err(code)),
            ServerInput::Debug(text) => {
                debug = Some(text.escape_ascii().to_string());
                None
            }
            _ => None,
        });
        match answer.await {
            Ok(Ok(session)) => Ok(Ok(Connection { session, ..connection })),
            Ok(Err(code)) => rejection(code, debug).map(Err),
            Err(error) => Err(debug.map_or(error, io::Error::other)),
        }
    }
}

impl Connection {
    /// Also returns the partition, if the venue states it.
    async fn query(&mut self, symbol: Option<[u8; 8]>) -> io::Result<(Venue, Option<u8>)> {
        let mut query = [0; OUCH_LENGTH_MAX];
        let length = encode_query(symbol.as_ref().map(|symbol| &symbol[..]), true, &mut query);
        let mut packet = [0; FRAME_HEADER_LENGTH + OUCH_LENGTH_MAX];
        let length = encode_unsequenced(&query[..length], &mut packet);
        self.socket.write_all(&packet[..length]).await?;
        let mut venue = Venue { session: self.session, next_number: 0, session_id: None, scale: None };
        let mut partition = None;
        let response = self.read_until(|input| {
            let ServerInput::Sequenced { number, payload } = input else { return None };
            match Outbound::parse(payload).ok()? {
                Outbound::SessionTerms(terms) => {
                    venue.session_id = Some(terms.session_id());
                    partition = Some(terms.partition());
                }
                Outbound::TradingTerms(terms) => venue.scale = Some(terms.scale()),
                // The restatement of an earlier connection may end at any time.
                Outbound::AccountQueryResponse(it) if it.appendage().value::<u8>(OptionTag::OPEN_ORDERS).is_none() => {
                    return Some(number.0 + 1);
                }
                _ => {}
            }
            None
        });
        let next_number = response.await?;
        Ok((Venue { next_number, ..venue }, partition))
    }

    /// Consumes the next message only if it has this checksum. Otherwise the stream seems to begin one message too
    /// early, as it does after data loss.
    async fn skip_if_equal(&mut self, checksum: u32) -> io::Result<()> {
        loop {
            let mut soup = self.soup.clone();
            let decoded = soup.handle_bytes(self.input.bytes(), 0).map_err(io::Error::other)?;
            let consumed = decoded.consumed;
            match decoded.input {
                Some(ServerInput::Sequenced { payload, .. }) if crc32c::crc32c(payload) == checksum => {
                    self.soup = soup;
                    self.input.consume(consumed);
                    return Ok(());
                }
                Some(_) => return Ok(()),
                None => self.advance(consumed).await?,
            }
        }
    }

    /// Consumes packets until `handle` returns a result.
    async fn read_until<T>(&mut self, mut handle: impl FnMut(ServerInput) -> Option<T>) -> io::Result<T> {
        loop {
            let decoded = self.soup.handle_bytes(self.input.bytes(), 0).map_err(io::Error::other)?;
            let consumed = decoded.consumed;
            let result = decoded.input.and_then(&mut handle);
            self.advance(consumed).await?;
            if let Some(result) = result {
                return Ok(result);
            }
        }
    }

    /// Drops a packet, or waits for the rest of one.
    async fn advance(&mut self, consumed: usize) -> io::Result<()> {
        self.input.consume(consumed);
        if consumed == 0 && self.input.read(&mut self.socket).await? == 0 {
            return Err(io::Error::other("the connection was closed"));
        }
        Ok(())
    }
}

/// The name of the first trading session of each recent date, oldest first. The venue announces the session after a
/// given one, but not its oldest.
fn earlier_sessions(current: [u8; 10]) -> Vec<[u8; 10]> {
    let Some(name) = SessionName::parse(&current) else { return Vec::new() };
    let Ok(today) = name.date.to_string().parse::<Date>() else { return Vec::new() };
    let days = (0..=DAYS_RETAINED_MAX).rev().filter_map(|days| today.checked_sub(days.days()).ok());
    let names = days.filter_map(|day| {
        let date = day.year() as u32 * 10_000 + day.month() as u32 * 100 + day.day() as u32;
        match name.timeline {
            0 => format!("{date:>10}").as_bytes().try_into().ok(),
            timeline => Some(SessionName::following(&CURRENT_SESSION, date, timeline)),
        }
    });
    names.filter(|name| *name != current).collect()
}

/// A follower, and a gateway without a leader, send a Debug packet before `S`. They have not checked the password.
fn rejection(code: u8, debug: Option<String>) -> io::Result<Rejection> {
    match (code, debug) {
        (b'S', None) => Ok(Rejection::NotAvailable),
        (b'S', Some(text)) => match PermanentRefusal::parse(&text) {
            Some(PermanentRefusal::Trimmed { session, first_available }) => {
                Ok(Rejection::Trimmed { session, first_available })
            }
            _ => Err(io::Error::other(text)),
        },
        _ => Ok(Rejection::NotAuthorized),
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
    fn search_for_the_oldest_session_tries_each_date_on_the_current_timeline() {
        let names = earlier_sessions(*b" 20260202B");
        assert_eq!([names[0], names[30], names[31]], [*b"  20260102", *b"  20260201", *b"  20260202"]);
        assert_eq!(earlier_sessions(*b"BZY00K7Q2X").last(), Some(b"BZX00K7Q2X"));
    }

    #[test]
    fn only_the_leaders_rejection_is_final() {
        let of = |debug: &str| rejection(b'S', Some(debug.to_owned()));
        assert!(of("the leader is node 2").is_err());
        let trimmed = Rejection::Trimmed { session: *b"  20261217", first_available: 9 };
        assert_eq!(of("first available sequence number 9 of session 20261217").unwrap(), trimmed);
        assert_eq!(rejection(b'S', None).unwrap(), Rejection::NotAvailable);
        assert_eq!(rejection(b'A', None).unwrap(), Rejection::NotAuthorized);
    }
}
