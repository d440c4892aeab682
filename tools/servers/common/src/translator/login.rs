//! Logs in to the venue on a client's behalf, through the first gateway that reaches the leader.

use crate::clock::Now;
use crate::translator::input::Input;
use crate::translator::terms::encode_query;
use lockstep_runtime::address_list::AddressList;
use lockstep_wire::ouch::outbound::SessionTerms;
use lockstep_wire::ouch::{INBOUND_LENGTH_MAX, OptionTag, Outbound};
use lockstep_wire::soup::{
    ClientSession, ClientTiming, FRAME_HEADER_LENGTH, KeysFull, LOGIN_REQUEST_FRAME_LENGTH, Login, PermanentRefusal,
    RETAINED_SESSIONS, RetainedSession, ServerInput, encode_unsequenced, reject_code,
};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// A host that is down must leave time for the other gateways.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_millis(250);
/// The session name that requests the current trading session.
pub const CURRENT_SESSION: [u8; 10] = [b' '; 10];
/// A little more than the venue's default `logins.login_period`, after which it allows a user another login.
const THROTTLE_DELAY: Duration = Duration::from_millis(600);

/// The client for which the translator logs in.
#[derive(Clone, Copy, Debug)]
pub struct Principal {
    pub login: Login,
    pub address: SocketAddr,
}

/// The gateways, or nodes, of one partition.
#[derive(Debug)]
pub struct Gateways {
    addresses: AddressList,
    /// The local address of the connections. If it is set, they begin with a PROXY header.
    proxy_source: Option<IpAddr>,
    /// The index of the gateway that a login tries first.
    preferred: AtomicUsize,
}

/// A gateway belongs to another partition than the translator.
#[derive(Clone, Copy, Debug)]
pub struct WrongPartition {
    pub found: u8,
    pub expected: u8,
}

/// Why no gateway gave the leader's answer.
#[derive(Debug, thiserror::Error)]
pub enum LoginError {
    #[error("cannot log in: no name in `gateways` has resolved yet")]
    NoGateway,
    #[error("cannot use {gateway}: the gateway belongs to partition {}, and this service to partition {}", wrong.found, wrong.expected)]
    Partition { gateway: SocketAddr, wrong: WrongPartition },
    #[error(
        "cannot log in through {gateway}: {error}. Check `gateways`, and that the gateway's `network.proxies` has the \
         translator's address if and only if `proxy_source` is set"
    )]
    Unreachable { gateway: SocketAddr, error: io::Error },
}

/// One client's way to the venue. An I/O error means that another attempt may succeed.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    gateway: SocketAddr,
    proxy_source: Option<IpAddr>,
    pub client: Principal,
}

/// A connection after Login Accepted.
#[derive(Debug)]
pub struct Connection {
    pub socket: TcpStream,
    pub input: Input,
    pub soup: ClientSession,
    pub session: [u8; 10],
}

/// The leader's reasons to reject a login.
#[derive(PartialEq, Eq, Debug)]
pub enum Rejection {
    NotAuthorized,
    NotAvailable,
    Trimmed {
        session: [u8; 10],
        first_available: u64,
    },
    /// The answer to [`RETAINED_SESSIONS`].
    Retained(Vec<[u8; 10]>),
    /// The user is an API key, and other sessions need the remaining connections. The text names the limit.
    KeysFull(String),
}

/// The response to [`Connection::query`].
#[derive(Clone, Copy, Debug, Default)]
pub struct QueryResponse {
    /// The sequence number of the message after the response.
    pub next_number: u64,
    /// `None` without the feature `corrections_0_3`.
    pub session_terms: Option<SessionTerms>,
    /// The scale of the requested symbol, if that exists.
    pub scale: Option<[u8; 2]>,
}

impl Gateways {
    pub fn new(addresses: AddressList, proxy_source: Option<IpAddr>) -> Self {
        Self { addresses, proxy_source, preferred: AtomicUsize::new(0) }
    }

    /// Blocks until the leader has answered a login through one of the gateways, or `time_max` has passed. The user is
    /// one that no venue is likely to have, so the answer is a reject, and counts as one failed login of this host.
    pub fn probe(&self, time_max: Duration) -> Result<(), Box<dyn std::error::Error>> {
        let login = Login::new("~PROBE", "none", 0)?;
        let client = Principal { login, address: (Ipv4Addr::LOCALHOST, 1).into() };
        let attempt = |route: Route| async move { route.open(CURRENT_SESSION, 0).await.map(|_| Ok(())) };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        Ok(runtime.block_on(self.try_each(client, time_max, attempt, |_| ()))?)
    }

    /// Runs `attempt` on the gateways in turn until one has a result, or `time_max` has passed. `warn` gets each
    /// gateway that is skipped for its partition.
    pub async fn try_each<T, F: Future<Output = io::Result<Result<T, WrongPartition>>>>(
        &self,
        client: Principal,
        time_max: Duration,
        attempt: impl Fn(Route) -> F,
        warn: impl Fn(&LoginError),
    ) -> Result<T, LoginError> {
        let deadline = Instant::now() + time_max;
        let mut index = self.preferred.load(Ordering::Relaxed);
        let mut backoff = BACKOFF_MIN;
        let mut wrong_gateways = 0;
        loop {
            let gateways = self.addresses.current();
            if gateways.is_empty() {
                return Err(LoginError::NoGateway);
            }
            let gateway = gateways[index % gateways.len()];
            let route = Route { gateway, proxy_source: self.proxy_source, client };
            let error = match timeout_at(deadline, attempt(route)).await.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Ok(Ok(result)) => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return Ok(result);
                }
                Ok(Err(wrong)) => {
                    let error = LoginError::Partition { gateway, wrong };
                    wrong_gateways += 1;
                    if wrong_gateways >= gateways.len() {
                        return Err(error);
                    }
                    warn(&error);
                    io::Error::other("it belongs to another partition")
                }
                Err(error) => error,
            };
            index = (index + 1) % gateways.len();
            if Instant::now() + backoff >= deadline {
                // A gateway that accepts connections and never answers must not get the next login too.
                self.preferred.store(index, Ordering::Relaxed);
                return Err(LoginError::Unreachable { gateway, error });
            }
            sleep(backoff).await;
            backoff = BACKOFF_MAX.min(2 * backoff);
        }
    }
}

impl Route {
    /// The trading sessions that the user can read, oldest first. It is empty if the node is of release 0.3.0. The
    /// user's connection is not affected.
    pub async fn retained_sessions(&self) -> io::Result<Vec<[u8; 10]>> {
        match self.open_again(RETAINED_SESSIONS, 1).await? {
            Err(Rejection::Retained(names)) => Ok(names),
            Err(Rejection::NotAuthorized) => Err(io::Error::other("the password has just changed")),
            Err(Rejection::KeysFull(why)) => Err(io::Error::other(why)),
            _ => Ok(Vec::new()),
        }
    }

    /// Opens a trading session at `number`, or at the first retained message after it. `None` if the venue does not
    /// have the trading session.
    pub async fn open_retained(&self, mut session: [u8; 10], mut number: u64) -> io::Result<Option<Connection>> {
        loop {
            match self.open_again(session, number).await? {
                Ok(connection) => return Ok(Some(connection)),
                Err(Rejection::NotAvailable | Rejection::Retained(_)) => return Ok(None),
                Err(Rejection::NotAuthorized) => return Err(io::Error::other("the password has just changed")),
                Err(Rejection::KeysFull(why)) => return Err(io::Error::other(why)),
                Err(Rejection::Trimmed { session: name, first_available }) => {
                    session = name;
                    number = first_available;
                }
            }
        }
    }

    /// A login with a password that the venue has accepted before. If it is rejected, the user is probably throttled.
    /// Giving up would waste the logins so far, so a client that retries quickly would never get in.
    pub async fn open_again(&self, session: [u8; 10], number: u64) -> io::Result<Result<Connection, Rejection>> {
        match self.open(session, number).await? {
            Err(Rejection::NotAuthorized) => sleep(THROTTLE_DELAY).await,
            answer => return Ok(answer),
        }
        self.open(session, number).await
    }

    /// Connects and logs in once. A [`Rejection`] is the leader's answer; any other refusal is an I/O error.
    pub async fn open(&self, session: [u8; 10], number: u64) -> io::Result<Result<Connection, Rejection>> {
        let socket = if self.gateway.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_nodelay(true)?;
        let mut request = Vec::new();
        if let Some(source) = self.proxy_source {
            socket.bind(SocketAddr::new(source, 0))?;
            request = proxy_header(self.client.address);
        }
        let mut socket = timeout(CONNECT_TIMEOUT, socket.connect(self.gateway)).await??;
        // The caller has its own idle timeout.
        let timing = ClientTiming { idle_timeout_ns: u64::MAX, ..ClientTiming::default() };
        let now_ns = Now::read().monotonic_ns;
        let mut soup = ClientSession::new(now_ns, timing);
        let mut packet = [0; LOGIN_REQUEST_FRAME_LENGTH];
        let length = soup.log_in(&Login { session, number, ..self.client.login }, now_ns, &mut packet);
        request.extend_from_slice(&packet[..length.expect("a new connection")]);
        socket.write_all(&request).await?;

        let mut connection = Connection { socket, input: Input::default(), soup, session };
        let mut debug = None;
        let mut retained = Vec::new();
        let answer = connection.read_until(|input| match input {
            ServerInput::LoginAccepted { session, .. } => Some(Ok(session)),
            ServerInput::LoginRejected(code) => Some(Err(code)),
            ServerInput::Debug(text) => {
                let text = text.escape_ascii().to_string();
                match RetainedSession::parse(&text) {
                    Some(RetainedSession(name)) => retained.push(name),
                    None => debug = Some(text),
                }
                None
            }
            _ => None,
        });
        match answer.await {
            Ok(Ok(session)) => Ok(Ok(Connection { session, ..connection })),
            Ok(Err(_)) if debug.is_none() && !retained.is_empty() => Ok(Err(Rejection::Retained(retained))),
            Ok(Err(code)) => rejection(code, debug).map(Err),
            Err(error) => match debug {
                // The peer's last Debug packet explains the failure better than the socket's error.
                Some(text) => Err(io::Error::other(text)),
                None => Err(error),
            },
        }
    }
}

impl QueryResponse {
    /// Fails if the venue has another partition. A venue that does not state its partition passes.
    pub fn check_partition(&self, expected: u8) -> Result<(), WrongPartition> {
        match self.session_terms {
            Some(terms) if terms.partition != expected => Err(WrongPartition { found: terms.partition, expected }),
            _ => Ok(()),
        }
    }
}

impl Connection {
    /// Requests the Session Terms, and the scale of `symbol`. Skips all other messages up to the response.
    pub async fn query(&mut self, symbol: Option<[u8; 8]>) -> io::Result<QueryResponse> {
        let mut query = [0; INBOUND_LENGTH_MAX];
        let length = encode_query(symbol.as_ref().map(|symbol| &symbol[..]), true, &mut query);
        self.send(&query[..length]).await?;
        let mut response = QueryResponse::default();
        self.read_until(|input| {
            let ServerInput::Sequenced { number, payload } = input else { return None };
            match Outbound::parse(payload).ok()? {
                Outbound::SessionTerms(terms) => response.session_terms = Some(terms.values()),
                Outbound::TradingTerms(terms) => response.scale = Some(terms.scale()),
                // The restatement of an earlier connection may end at any time.
                Outbound::AccountQueryResponse(it) if it.appendage().value::<u8>(OptionTag::OPEN_ORDERS).is_none() => {
                    return Some(QueryResponse { next_number: number.0 + 1, ..response });
                }
                _ => {}
            }
            None
        })
        .await
    }

    /// Sends one OUCH request.
    pub async fn send(&mut self, request: &[u8]) -> io::Result<()> {
        let mut packet = [0; FRAME_HEADER_LENGTH + INBOUND_LENGTH_MAX];
        let length = encode_unsequenced(request, &mut packet);
        self.socket.write_all(&packet[..length]).await
    }

    /// Consumes packets until `handle` returns a result.
    pub async fn read_until<T>(&mut self, mut handle: impl FnMut(ServerInput) -> Option<T>) -> io::Result<T> {
        loop {
            if let Some(result) = self.handle_received(&mut handle)? {
                return Ok(result);
            }
            self.advance(0).await?;
        }
    }

    /// Consumes the packets that have arrived, until `handle` returns a result.
    pub fn handle_received<T>(&mut self, mut handle: impl FnMut(ServerInput) -> Option<T>) -> io::Result<Option<T>> {
        let mut consumed = 0;
        loop {
            let decoded = self.soup.handle_bytes(&self.input.bytes()[consumed..], 0).map_err(io::Error::other)?;
            consumed += decoded.consumed;
            let is_incomplete = decoded.consumed == 0;
            let result = decoded.input.and_then(&mut handle);
            if result.is_some() || is_incomplete {
                self.input.consume(consumed);
                return Ok(result);
            }
        }
    }

    /// Drops a packet, or waits for the rest of one.
    pub async fn advance(&mut self, consumed: usize) -> io::Result<()> {
        self.input.consume(consumed);
        if consumed == 0 && self.input.read(&mut self.socket).await? == 0 {
            return Err(io::Error::other("the connection was closed"));
        }
        Ok(())
    }
}

/// Reads the Debug packet before End of Session: `next session NAME`, or `data loss, next session NAME`.
pub fn parse_next_session(text: &[u8]) -> Option<[u8; 10]> {
    let (_, name) = str::from_utf8(text).ok()?.split_once("next session ")?;
    format!("{:>10}", name.trim()).as_bytes().try_into().ok()
}

/// Interprets Login Rejected. A follower, and a gateway without a leader, send a Debug packet before `S`. They have not
/// checked the password.
fn rejection(code: u8, debug: Option<String>) -> io::Result<Rejection> {
    match (code, debug) {
        (reject_code::SESSION_NOT_AVAILABLE, None) => Ok(Rejection::NotAvailable),
        (reject_code::SESSION_NOT_AVAILABLE, Some(text)) if text.starts_with(KeysFull::PREFIX) => {
            Ok(Rejection::KeysFull(text))
        }
        (reject_code::SESSION_NOT_AVAILABLE, Some(text)) => match PermanentRefusal::parse(&text) {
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
    fn only_the_leaders_rejection_is_final() {
        let of = |debug: &str| rejection(b'S', Some(debug.to_owned()));
        assert!(of("the leader is node 2").is_err());
        let trimmed = Rejection::Trimmed { session: *b"  20261217", first_available: 9 };
        assert_eq!(of("first available sequence number 9 of session 20261217").unwrap(), trimmed);
        assert_eq!(rejection(b'S', None).unwrap(), Rejection::NotAvailable);
        assert_eq!(rejection(b'A', None).unwrap(), Rejection::NotAuthorized);
    }
}
