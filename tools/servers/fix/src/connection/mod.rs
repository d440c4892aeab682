//! One client's connection: authentication, the relay, and an orderly close.
//!
//! **Invariant:** until the venue has accepted the password, a peer holds only fixed buffers and changes no state. So
//! it can neither lock a user out nor learn its sequence numbers.

mod relay;

use crate::bridge::{Bridge, LoginOutcome, LoginTarget, UserState};
use crate::message::{Frame, Message, tag};
use crate::registry::{Attach, Store};
use crate::session::{Logon, LogonError, Sender};
use crate::shared::Shared;
use crate::time::Now;
use crate::upstream::{self, Upstream};
use lockstep_server_common::admission::Admission;
use lockstep_server_common::translator::Input;
use lockstep_server_common::translator::login::Principal;
use lockstep_wire::soup::{Login, User};
use relay::Relay;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep, timeout};

/// The time allowed for the TLS handshake, and again for the Logon.
const LOGON_TIMEOUT: Duration = Duration::from_secs(10);
/// The time allowed for writing the last bytes, and for the peer's own close.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a Logon waits for the user's previous connection: for its TestRequest, and then for its checkpoint.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(5);
const TAKEOVER_POLL_INTERVAL: Duration = Duration::from_millis(5);

trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Socket for T {}

/// Why a connection did not become a session.
struct Refusal {
    /// The label in the metrics.
    reason: &'static str,
    text: String,
    /// Whether the client may get the text in a Logout.
    is_sent: bool,
}

impl Refusal {
    fn sent(reason: &'static str, text: impl Into<String>) -> Self {
        Self { reason, text: text.into(), is_sent: true }
    }

    fn silent(reason: &'static str, text: impl Into<String>) -> Self {
        Self { reason, text: text.into(), is_sent: false }
    }

    fn not_authorized() -> Self {
        Self::sent("credentials", LoginOutcome::NOT_AUTHORIZED)
    }

    fn of_disk(error: &std::io::Error) -> Self {
        tracing::error!("cannot use the directory of `state_file`: {error}");
        Self::sent("unavailable", "the FIX service cannot store the session's state; log on again later")
    }

    fn record(&self, shared: &Shared, address: SocketAddr) {
        shared.metrics.count_refusal(self.reason);
        shared.warn(format_args!("refused a FIX logon from {address}: {}", self.text));
    }
}

/// A session after its Logon.
struct Authenticated {
    client: Principal,
    bridge: Bridge,
    store: Store,
    upstream: Option<Upstream>,
}

/// Serves one accepted socket until it is closed.
pub async fn serve(socket: TcpStream, address: SocketAddr, shared: Arc<Shared>, admission: Admission) {
    let Some(Some((socket, mut input))) = admission.unless_evicted(read_logon(socket, address, &shared)).await else {
        return;
    };
    let Frame::Message(message) = Frame::split(input.bytes()) else {
        // A load balancer's health check sends nothing, and is not worth a warning.
        if !input.bytes().is_empty() {
            Refusal::silent("invalid", "the first bytes are not a FIX message").record(&shared, address);
        }
        return;
    };
    if !admission.begin_verification() {
        return;
    }
    let session = match authenticate(&message, address, &shared).await {
        Ok(accepted) => accepted,
        Err(refusal) => {
            refusal.record(&shared, address);
            // A Logout that consumes no sequence number would put an engine that continues a session out of step.
            let mut sender = Sender::fresh(&shared.settings, message.get(tag::SENDER_COMP_ID).unwrap_or_default());
            if refusal.is_sent && message.seq_num() == 1 {
                sender.log_out(&refusal.text, Now::read());
            }
            admission.end_protection();
            admission.unless_evicted(close(socket, &sender.take_unwritten(Now::read()))).await;
            return;
        }
    };
    let length = message.frame().len();
    input.consume(length);
    // A user has only one session, so the admission need not distinguish users.
    let is_admitted = admission.authenticate(0);
    assert!(is_admitted, "a connection is not evicted during its verification");
    let user = session.client.login.user.as_bytes().escape_ascii().to_string();
    tracing::info!(user, %address, "FIX session began");
    shared.metrics.sessions.inc();

    let mut relay = Relay::new(Arc::clone(&shared), socket, input, session);
    relay.run().await;
    tracing::info!(user, %address, reason = relay.ending(), "FIX session ended");
    shared.metrics.sessions.dec();
    relay.close().await;
}

/// Performs the TLS handshake, and reads until the first message is complete or cannot be.
async fn read_logon(socket: TcpStream, address: SocketAddr, shared: &Shared) -> Option<(Box<dyn Socket>, Input)> {
    let mut socket: Box<dyn Socket> = match &shared.tls {
        None => Box::new(socket),
        Some(tls) => match timeout(LOGON_TIMEOUT, tls.accept(socket)).await.unwrap_or_else(|it| Err(it.into())) {
            Ok(socket) => Box::new(socket),
            Err(error) => {
                Refusal::silent("tls", format!("TLS handshake: {error}")).record(shared, address);
                return None;
            }
        },
    };
    const _: () = assert!(Input::CAPACITY >= crate::message::MESSAGE_LENGTH_MAX);
    let mut input = Input::default();
    let _ = timeout(LOGON_TIMEOUT, async {
        while matches!(Frame::split(input.bytes()), Frame::Incomplete)
            && matches!(input.read(&mut socket).await, Ok(1..))
        {}
    })
    .await;
    Some((socket, input))
}

/// Turns a Logon into a session: has the venue check the password, locks the user's state, opens the stream and starts
/// the journal. If the Logon's sequence numbers are wrong, the returned session has already logged the client out.
async fn authenticate(
    message: &Message<'_>,
    address: SocketAddr,
    shared: &Arc<Shared>,
) -> Result<Authenticated, Refusal> {
    let logon = Logon::parse(message, shared.settings.comp_id.as_bytes(), Now::read()).map_err(|error| Refusal {
        is_sent: error != LogonError::Misdirected,
        ..Refusal::sent("invalid", error.to_string())
    })?;
    let Some(login) = credentials(message) else {
        return Err(Refusal::not_authorized());
    };
    let client = Principal { login, address };
    log_in(shared, client, LoginTarget::PasswordCheck).await?;
    let (mut store, mut state) = attach(shared, login.user).await?;
    let (outcome, upstream) = loop {
        // In OUCH the newest login wins, so a Logon that will be refused must not become one.
        if state.session.check(&logon).is_err() {
            shared.metrics.count_refusal("sequence");
            break (LoginOutcome::NotAvailable, None);
        }
        let target = LoginTarget::Stream { position: state.position, symbol: None };
        let (outcome, upstream) = log_in(shared, client, target).await?;
        let is_state_foreign = match &outcome {
            LoginOutcome::Accepted(accepted) => accepted.stream(state.position, state.session_id).is_err(),
            _ => false,
        };
        if !is_state_foreign {
            break (outcome, upstream);
        }
        // The replacement has no position and no session id, so the second pass cannot find it foreign.
        shared.metrics.states_discarded.inc();
        state = UserState::lost();
        block_in_place(|| store.save(&state)).map_err(|error| Refusal::of_disk(&error))?;
    };
    let began = block_in_place(|| store.begin(&state, &logon.sender_comp_id, &shared.settings));
    began.map_err(|error| Refusal::of_disk(&error))?;
    let mut bridge = Bridge::new(state, &logon, &shared.settings, Now::read());
    bridge.handle_login(outcome, Now::read());
    Ok(Authenticated { client, bridge, store, upstream })
}

/// The user and password of a Logon. `None` if one is missing, or is not valid in SoupBinTCP.
fn credentials(logon: &Message<'_>) -> Option<Login> {
    let user = std::str::from_utf8(logon.get(tag::SENDER_COMP_ID)?).ok()?;
    let password = std::str::from_utf8(logon.get(tag::PASSWORD)?).ok()?;
    Login::new(user, password, 0).ok()
}

/// Logs in to the venue. Succeeds only if the leader has accepted the password.
async fn log_in(
    shared: &Arc<Shared>,
    client: Principal,
    target: LoginTarget,
) -> Result<(LoginOutcome, Option<Upstream>), Refusal> {
    let (outcome, upstream) = upstream::log_in(Arc::clone(shared), client, target).await;
    match outcome {
        LoginOutcome::Accepted(_) | LoginOutcome::NotAvailable => Ok((outcome, upstream)),
        LoginOutcome::NotAuthorized => Err(Refusal::not_authorized()),
        LoginOutcome::Unreachable => Err(Refusal::sent("unavailable", LoginOutcome::UNREACHABLE)),
        LoginOutcome::WrongPartition(found) => {
            Err(Refusal::sent("unavailable", LoginOutcome::wrong_partition(found, shared.config.partition)))
        }
    }
}

/// Takes the user's state. If another connection has it, that one must show that its client is alive.
async fn attach(shared: &Shared, user: User) -> Result<(Store, UserState), Refusal> {
    let of_disk = |error| Refusal::of_disk(&error);
    let mut deadline = None;
    loop {
        match (block_in_place(|| shared.registry.attach(user)).map_err(of_disk)?, deadline) {
            (Attach::Attached(attached), _) => return Ok(*attached),
            (Attach::Closed, _) => return Err(Refusal::silent("unavailable", "the FIX service is stopping")),
            (Attach::Busy, None) => {
                block_in_place(|| shared.registry.request_takeover(user)).map_err(of_disk)?;
                deadline = Some(Instant::now() + TAKEOVER_TIMEOUT);
            }
            (Attach::Busy, Some(deadline)) if Instant::now() >= deadline => {
                return Err(Refusal::silent("duplicate", format!("user {user:?} has another live connection")));
            }
            (Attach::Busy, Some(_)) => {}
        }
        sleep(TAKEOVER_POLL_INTERVAL).await;
    }
}

/// Writes `last`, then reads until the peer closes: unread input would cause a reset, which can destroy those bytes.
async fn close(mut socket: impl Socket, last: &[u8]) {
    let (mut reader, mut writer) = tokio::io::split(&mut socket);
    let write = async {
        writer.write_all(last).await?;
        writer.shutdown().await
    };
    let drain = async { tokio::io::copy(&mut reader, &mut tokio::io::sink()).await };
    let _ = timeout(CLOSE_TIMEOUT, async { tokio::join!(write, drain) }).await;
}
