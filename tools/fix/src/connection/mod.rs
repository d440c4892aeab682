//! One client's connection: authentication, the relay, and an orderly close.
//!
//! **Invariant:** until the venue has accepted the password, a peer holds only fixed buffers and changes no state. So it can
//! neither lock a user out nor learn its sequence numbers.

mod input;
mod relay;

pub use input::Input;

use crate::bridge::{Bridge, LoginOutcome, LoginTarget};
use crate::message::{Frame, Message, tag};
use crate::server::{Admission, Shared};
use crate::session::{Logon, LogonError, Sender};
use crate::time::Now;
use crate::upstream::{self, Principal, Upstream};
use lockstep_wire::soup::Login;
use relay::Relay;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// For the TLS handshake, and again for the Logon.
const LOGON_TIMEOUT: Duration = Duration::from_secs(10);
/// For the last bytes, and for the peer's own close.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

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

    fn record(&self, shared: &Shared, address: SocketAddr) {
        shared.metrics.count_refusal(self.reason);
        shared.warn(format_args!("refused a FIX logon from {address}: {}", self.text));
    }
}

pub async fn serve(socket: TcpStream, address: SocketAddr, shared: Arc<Shared>, admission: Admission) {
    let socket: Box<dyn Socket> = match &shared.tls {
        None => Box::new(socket),
        Some(tls) => match timeout(LOGON_TIMEOUT, tls.accept(socket)).await.unwrap_or_else(|it| Err(it.into())) {
            Ok(socket) => Box::new(socket),
            Err(error) => return Refusal::silent("tls", format!("TLS handshake: {error}")).record(&shared, address),
        },
    };
    serve_socket(socket, address, shared, admission).await;
}

async fn serve_socket(mut socket: Box<dyn Socket>, address: SocketAddr, shared: Arc<Shared>, mut admission: Admission) {
    let mut input = Input::default();
    let _ = timeout(LOGON_TIMEOUT, async {
        while matches!(Frame::split(input.bytes()), Frame::Incomplete)
            && matches!(input.read(&mut socket).await, Ok(1..))
        {}
    })
    .await;
    let Frame::Message(message) = Frame::split(input.bytes()) else {
        // A load balancer's health check sends nothing, and is not worth a warning.
        if !input.bytes().is_empty() {
            Refusal::silent("invalid", "the first bytes are not a FIX message").record(&shared, address);
        }
        return;
    };
    let (client, bridge, upstream) = match authenticate(&message, address, &shared).await {
        Ok(accepted) => accepted,
        Err(refusal) => {
            refusal.record(&shared, address);
            // A Logout that consumes no sequence number would put an engine that continues a session out of step.
            let mut sender = Sender::fresh(&shared.settings, message.get(tag::SENDER_COMP_ID).unwrap_or_default());
            if refusal.is_sent && message.seq_num() == 1 {
                sender.log_out(&refusal.text, Now::read());
            }
            return close(socket, &sender.take_unwritten(Now::read())).await;
        }
    };
    let length = message.frame().len();
    input.consume(length);
    admission.end_logon();
    let user = client.login.user.as_bytes().escape_ascii().to_string();
    tracing::info!(user, %address, "FIX session began");
    shared.metrics.sessions.inc();

    let mut relay = Relay::new(Arc::clone(&shared), client, socket, input, bridge, upstream);
    relay.run().await;
    let (socket, mut bridge, upstream) = relay.into_parts();

    tracing::info!(user, %address, reason = bridge.session.sender.ending(), "FIX session ended");
    shared.metrics.sessions.dec();
    shared.metrics.add(&mut bridge.session.sender.counts);
    shared.metrics.states_discarded.inc_by(bridge.has_lost_reports.into());
    let for_client = bridge.session.sender.take_unwritten(Now::read());
    let (state, for_venue) = bridge.close();
    // Before the Logout is written, because the client may log on again as soon as it has read it.
    shared.registry.release(client.login.user, state);
    let close_upstream = async {
        if let Some(upstream) = upstream {
            close(upstream.socket, &for_venue).await;
        }
    };
    tokio::join!(close(socket, &for_client), close_upstream);
}

/// On success the user's state is claimed, and must be released.
async fn authenticate(
    message: &Message<'_>,
    address: SocketAddr,
    shared: &Arc<Shared>,
) -> Result<(Principal, Bridge, Option<Upstream>), Refusal> {
    let logon = Logon::parse(message, shared.settings.comp_id.as_bytes(), Now::read()).map_err(|error| Refusal {
        is_sent: error != LogonError::Misdirected,
        ..Refusal::sent("invalid", error.to_string())
    })?;
    let text = |tag| std::str::from_utf8(message.get(tag)?).ok();
    let login = text(tag::SENDER_COMP_ID).zip(text(tag::PASSWORD));
    let not_authorized = || Refusal::sent("credentials", LoginOutcome::NOT_AUTHORIZED);
    let login = login.and_then(|(user, password)| Login::new(user, password, 0).ok()).ok_or_else(not_authorized)?;
    let client = Principal { login, address };

    // In OUCH the newest login wins, so a Logon that will be refused must not become one.
    let duplicate = || Refusal::silent("duplicate", format!("user {:?} has another connection", login.user));
    let now = Now::read();
    let (version, target) = (shared.registry)
        .inspect(&login, |state| match state.session.check(&logon, now) {
            Ok(()) => state.position.target(),
            Err(_) => LoginTarget::PASSWORD_CHECK,
        })
        .ok_or_else(duplicate)?;
    let (outcome, upstream) = upstream::log_in(Arc::clone(shared), client, target).await;
    match outcome {
        LoginOutcome::NotAuthorized => return Err(not_authorized()),
        LoginOutcome::Unreachable => return Err(Refusal::sent("unavailable", LoginOutcome::UNREACHABLE)),
        LoginOutcome::Accepted { .. } | LoginOutcome::NotAvailable | LoginOutcome::Trimmed => {}
    }
    let state = shared.registry.claim(&login, version).ok_or_else(duplicate)?;
    // The same date as in the check, which must have the same result.
    let now = Now { monotonic_ns: Now::read().monotonic_ns, ..now };
    let mut bridge = Bridge::new(state, &logon, &shared.settings, now);
    if target == LoginTarget::PASSWORD_CHECK {
        shared.metrics.count_refusal("sequence");
    }
    bridge.handle_login(outcome, Now::read());
    Ok((client, bridge, upstream))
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
