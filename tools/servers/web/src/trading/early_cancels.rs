//! Cancels orders while the key's history is still catching up, which can take minutes (decision 0173).
//!
//! A session has one connection, and a response follows all earlier messages of the stream. So a cancel interrupts a
//! slow catch-up: the key logs in at the end of its stream, has its open orders restated, and sends the cancel. The
//! catch-up then continues where it was.
//!
//! **Invariant:** every catch-up ends. It is interrupted once for each open order at most, because the key enters none
//! meanwhile, and otherwise for only a small part of the time.

use super::active_key::{ActiveKey, EarlyCancels, REQUEST_TIMEOUT, State};
use super::errors;
use super::history::{History, StreamPosition, Watch};
use super::products::ProductCache;
use super::rows::ClientId;
use super::session::{Phase, Session};
use crate::rest::Failure;
use lockstep_server_common::translator::login::Connection;
use lockstep_wire::soup::{CLIENT_HEARTBEAT, ServerInput};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep, timeout_at};

/// A catch-up is slow after this time, plus the round trips that any login takes.
const SLOW_AFTER: Duration = Duration::from_millis(200);
const LOGIN_ROUND_TRIPS: u32 = 4;
/// The connection waits this long for further cancels. An interruption takes two logins, and by default the venue
/// allows a user two in a second.
const LINGER: Duration = Duration::from_secs(1);
/// For so long after its connection, a restatement without orders still answers a cancel of all. Later, another
/// instance may have entered some.
const RESTATEMENT_AGE_MAX: Duration = Duration::from_secs(5);
/// The connection ends if the venue sends nothing for this long, not even its heartbeat.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(15);
/// How soon a restatement that the venue has refused is requested again.
const TICK: Duration = Duration::from_millis(50);

/// The orders that a request cancels.
#[derive(Clone, Copy)]
pub enum Target {
    Id(u64),
    Named(ClientId),
    /// All orders, or those with this symbol.
    All(Option<[u8; 8]>),
}

/// The cancels that a request has sent early.
struct Sent {
    watches: Vec<Watch>,
    epoch: u64,
    _waiting: Arc<()>,
}

impl Target {
    pub fn live_orders(self, history: &History) -> Vec<Watch> {
        let ids = match self {
            Self::Id(id) => vec![id],
            Self::Named(client_id) => Vec::from_iter(history.find(&client_id)),
            Self::All(symbol) => {
                let named = history.live_orders().filter(|order| symbol.is_none_or(|symbol| symbol == order.symbol));
                Vec::from_iter(named.map(|order| order.id))
            }
        };
        let watches = ids.into_iter().filter_map(|id| history.watch(id));
        Vec::from_iter(watches.filter(|watch| watch.ended().is_none()).cloned())
    }
}

/// Cancels `target` if the key's catch-up is slow, and returns those orders once they have ended. `None` if the key's
/// own session can now answer the request.
pub async fn cancel(active_key: &ActiveKey, target: Target, deadline: Instant) -> Result<Option<Vec<Watch>>, Failure> {
    let send = |state: &mut State| {
        match &state.session.phase {
            _ if state.is_closed => return Some(None),
            Phase::Ready => return Some(None),
            // A cancel needs no market data.
            Phase::Refused(why) if *why != errors::never_live() => return Some(None),
            _ => state.is_wanted = true,
        }
        send_or_request_connection(active_key, &mut state.early, target).map(Some)
    };
    let sent = active_key.until(deadline, send).await;
    let Some(sent) = sent.ok_or_else(|| errors::not_sent("the venue is not available"))? else { return Ok(None) };
    let outcome = |state: &mut State| {
        let have_ended = sent.watches.iter().rev().all(|watch| watch.ended().is_some());
        let is_connected = state.early.session.as_ref().is_some_and(|session| session.epoch == sent.epoch);
        (have_ended || !is_connected).then_some(have_ended)
    };
    match active_key.until(deadline, outcome).await {
        Some(true) => Ok(Some(sent.watches)),
        _ => Err(errors::unknown_outcome()),
    }
}

/// `None` while the request must wait: for a connection, or for the history of an order that is not open.
fn send_or_request_connection(active_key: &ActiveKey, early: &mut EarlyCancels, target: Target) -> Option<Sent> {
    if let Some(session) = &mut early.session {
        if !matches!(session.phase, Phase::Ready | Phase::Down) {
            return None;
        }
        let watches = target.live_orders(&session.history);
        if watches.is_empty() && !matches!(target, Target::All(_)) {
            return None;
        }
        let is_recent = early.disconnected_at.is_some_and(|at| at.elapsed() < RESTATEMENT_AGE_MAX);
        if session.phase == Phase::Ready || watches.is_empty() && is_recent {
            watches.iter().for_each(|watch| session.cancel(watch.id));
            early.has_sent |= !session.output.is_empty();
            return Some(Sent { watches, epoch: session.epoch, _waiting: Arc::clone(&early.waiting) });
        }
    }
    early.is_wanted = true;
    active_key.wake_for_cancel.notify_one();
    None
}

/// Completes when a cancel must interrupt the catch-up that has just begun. `round_trip` is that of a query.
pub async fn interruption(active_key: &ActiveKey, round_trip: Duration) {
    if !active_key.lock().early.is_slow {
        sleep(SLOW_AFTER + LOGIN_ROUND_TRIPS * round_trip).await;
    }
    loop {
        {
            let mut state = active_key.lock();
            // From the restatement on, the key's own session is the faster way.
            if !matches!(state.session.phase, Phase::Down | Phase::CatchingUp { .. }) {
                break;
            }
            state.early.is_slow = true;
            if state.early.is_wanted {
                return;
            }
        }
        active_key.wake_for_cancel.notified().await;
    }
    std::future::pending().await
}

/// Serves cancels on a connection that is at the end of the stream, until no more arrive.
pub async fn serve(active_key: &ActiveKey, connection: &mut Connection, products: &ProductCache) -> io::Result<()> {
    {
        let early = &mut active_key.lock().early;
        let mut session = Session::default();
        session.epoch = early.session.as_ref().map_or(0, |earlier| earlier.epoch);
        session.handle_login(connection.soup.next_number().0, Session::random_marker());
        early.session = Some(session);
        early.is_wanted = false;
    }
    let result = relay(active_key, connection, products).await;
    active_key.update(|state| {
        // An incomplete restatement does not show which orders are open.
        state.early.session.take_if(|session| session.phase != Phase::Ready);
        if let Some(session) = &mut state.early.session {
            session.handle_disconnect();
        }
        state.early.disconnected_at = Some(Instant::now());
    });
    result
}

async fn relay(active_key: &ActiveKey, connection: &mut Connection, products: &ProductCache) -> io::Result<()> {
    let mut used_at = Instant::now();
    let mut silent_at = used_at + SILENCE_TIMEOUT;
    let mut tick_at = used_at + TICK;
    loop {
        let now = Instant::now();
        let output = {
            let early = &mut active_key.lock().early;
            let session = early.session.as_mut().expect("only this task removes it");
            let is_waited_for = Arc::strong_count(&early.waiting) > 1;
            if std::mem::take(&mut early.has_sent) || session.phase != Phase::Ready {
                used_at = now;
            } else if now >= used_at + LINGER && !(is_waited_for && now < used_at + REQUEST_TIMEOUT) {
                return Ok(());
            }
            if now >= tick_at {
                tick_at = now + TICK;
                session.handle_tick();
                session.output.extend_from_slice(&CLIENT_HEARTBEAT);
            }
            std::mem::take(&mut session.output)
        };
        timeout_at(silent_at, connection.socket.write_all(&output)).await??;
        tokio::select! {
            result = timeout_at(silent_at, connection.advance(0)) => result??,
            _ = timeout_at(tick_at, active_key.wake.notified()) => continue,
        }
        silent_at = Instant::now() + SILENCE_TIMEOUT;
        handle_input(active_key, connection, products)?;
    }
}

fn handle_input(active_key: &ActiveKey, connection: &mut Connection, products: &ProductCache) -> io::Result<()> {
    let products = products.current();
    let session_name = connection.session;
    let end = active_key.update(|state| {
        let session = state.early.session.as_mut().expect("only this task removes it");
        connection.handle_received(|input| match input {
            ServerInput::Sequenced { number, payload } => {
                session.handle_message(StreamPosition { session_name, number: number.0 }, payload, &products);
                None
            }
            ServerInput::EndOfSession => Some(()),
            _ => None,
        })
    })?;
    if end.is_some() { Err(io::Error::other("the connection has ended")) } else { Ok(()) }
}
