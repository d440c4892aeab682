//! The task of one key: logs in while the key is in use, and relays between its session and the venue.

use super::active_key::{ActiveKey, IDLE_TIMEOUT};
use super::catch_up::CatchUp;
use super::errors;
use super::history::{History, Owner, StreamPosition};
use super::metrics::Metrics;
use super::products::{ProductCache, Products};
use super::session::Phase;
use super::store::Store;
use super::subscribers::{AUTHENTICATION_FAILED, Affected};
use crate::rest::Failure;
use axum::http::StatusCode;
use lockstep_translator::login::{CURRENT_SESSION, Connection, Gateways, LoginError, Rejection, Route, WrongPartition};
use lockstep_wire::soup::{CLIENT_HEARTBEAT, ServerInput};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// The venue sends a heartbeat each second.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(15);
const TICK: Duration = Duration::from_secs(1);
/// The pause after a connection has ended. Another client of the same user may have ended it, and would never get in.
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);
/// The pause after a failed login. It doubles for a revoked key, whose logins count against its address.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
/// A key with open orders logs in again after this time even without a request, so that its fills are stored before the
/// venue trims them. Sooner, it would keep displacing another instance.
const UNATTENDED_PAUSE: Duration = Duration::from_secs(3600);
/// A failover or a day roll can interrupt a catch-up.
const CATCH_UP_ATTEMPTS: u32 = 3;

/// What all keys share.
pub struct Venue {
    pub gateways: Gateways,
    pub products: ProductCache,
    pub store: Store,
}

pub struct Link<'a> {
    pub active_key: &'a ActiveKey,
    pub venue: &'a Venue,
    pub metrics: &'a Metrics,
}

/// The first connection of a login with the catch-up that must follow, or a refusal that every gateway would repeat.
type FirstLogin<'a> = Result<(Connection, CatchUp<'a>), Failure>;

impl Link<'_> {
    /// Keeps the key logged in while it is in use. Returns when the key has been idle.
    pub async fn run(&self) {
        let mut backoff = BACKOFF_MIN;
        while self.await_demand().await {
            let pause = match self.log_in().await {
                Ok(connection) => {
                    self.metrics.logins.inc();
                    self.metrics.sessions.inc();
                    // The cause of a disconnect is ignored: if it persists, the next login fails and reports it.
                    let _ = self.relay(connection).await;
                    self.metrics.sessions.dec();
                    self.active_key.update(|state| {
                        state.session.handle_disconnect();
                        state.save();
                    });
                    backoff = BACKOFF_MIN;
                    RECONNECT_PAUSE
                }
                Err(why) => {
                    self.metrics.login_failures.inc();
                    let is_revoked = why.0 == StatusCode::UNAUTHORIZED;
                    self.active_key.update(|state| {
                        if is_revoked {
                            state.session.subscribers.fail(Affected::All, AUTHENTICATION_FAILED, &why.1);
                        } else {
                            state.session.subscribers.fail(Affected::Waiting, "Failed to subscribe", &why.1);
                        }
                        state.session.phase = Phase::Refused(why);
                        state.save();
                        // Open orders must not keep a revoked key logging in.
                        if is_revoked {
                            state.restart(History::default(), None);
                        }
                    });
                    backoff = if is_revoked { IDLE_TIMEOUT.min(2 * backoff) } else { BACKOFF_MIN };
                    backoff
                }
            };
            sleep(pause).await;
            self.active_key.update(|state| state.session.phase = Phase::Down);
        }
    }

    /// Waits until a login is due: for a request, for a subscriber, or after [`UNATTENDED_PAUSE`] for open orders.
    /// Returns false if the key becomes idle first.
    async fn await_demand(&self) -> bool {
        let unattended_at = Instant::now() + UNATTENDED_PAUSE;
        loop {
            let (deadline, has_orders) = {
                let mut state = self.active_key.lock();
                if !state.is_closed {
                    let is_wanted = std::mem::take(&mut state.is_wanted);
                    if is_wanted || !state.session.subscribers.is_empty() {
                        return true;
                    }
                }
                let has_orders = !state.is_closed && state.session.history.live_count() != 0;
                let deadline = if has_orders { unattended_at } else { state.last_request + IDLE_TIMEOUT };
                (deadline, has_orders)
            };
            if Instant::now() >= deadline {
                return has_orders;
            }
            let _ = tokio::time::timeout_at(deadline, self.active_key.wake.notified()).await;
        }
    }

    /// Logs in, and brings the history to the current trading session. The error is what waiting requests get.
    async fn log_in(&self) -> Result<Connection, Failure> {
        let products = self.venue.products.current();
        if products.revision == 0 {
            return Err(errors::never_live());
        }
        let client = self.active_key.lock().client;
        let attempt = |route| self.attempt(route, &products);
        let warn = |error: &LoginError| self.metrics.warn(error);
        for number in 1..=CATCH_UP_ATTEMPTS {
            // The first connection stays open until a later one supersedes it: its end could cancel orders.
            let (_first, mut catch_up) = match self.venue.gateways.try_each(client, LOGIN_TIMEOUT, attempt, warn).await
            {
                Ok(result) => result?,
                Err(error) => {
                    warn(&error);
                    break;
                }
            };
            catch_up.is_last_attempt = number == CATCH_UP_ATTEMPTS;
            // The future is boxed so that a key does not keep its memory after the login.
            match Box::pin(catch_up.run()).await {
                Ok(connection) => {
                    // The marker is a random channel from 1 to 255.
                    let marker = (RandomState::new().hash_one(()) % 255) as u8 + 1;
                    self.active_key.update(|state| state.session.handle_login(catch_up.end.number, marker));
                    return Ok(connection);
                }
                Err(error) => self.metrics.warn(&format_args!("key {} cannot catch up: {error}", self.key_name())),
            }
            sleep(RECONNECT_PAUSE + BACKOFF_MIN * (number - 1)).await;
        }
        Err(errors::not_sent("the venue is not available"))
    }

    fn key_name(&self) -> String {
        self.active_key.lock().client.login.user.as_bytes().escape_ascii().to_string()
    }

    /// Logs in through one gateway, to find where the stream ends. An I/O error or a wrong partition concerns only that
    /// gateway.
    async fn attempt<'a>(
        &'a self,
        route: Route,
        products: &'a Products,
    ) -> io::Result<Result<FirstLogin<'a>, WrongPartition>> {
        let refused = |why| Ok(Ok(Err(why)));
        if self.active_key.lock().is_closed {
            return refused(errors::closed());
        }
        let mut first = match route.open_again(CURRENT_SESSION, 0).await? {
            Ok(connection) => connection,
            Err(Rejection::NotAuthorized) => return refused(errors::revoked()),
            Err(Rejection::KeysFull(why)) => {
                self.metrics.warn(&why);
                return refused(errors::not_sent(why));
            }
            Err(_) => return refused(errors::not_sent("no trading day is open")),
        };
        let response = first.query(None).await?;
        if let Err(wrong) = response.check_partition(products.partition) {
            return Ok(Err(wrong));
        }
        let Some(terms) = response.session_terms else {
            return refused(errors::not_sent("the trading API needs the venue's feature corrections_0_3"));
        };
        // A key of release 0.3.0 has no mark, so the venue cannot refuse to make it a broker.
        if terms.firm.trim_ascii().is_empty() {
            return refused(errors::not_sent("a broker session cannot be an API key"));
        }
        let Self { active_key, venue, metrics } = *self;
        let user = *route.client.login.user.padded();
        let owner = Owner { session_id: terms.session_id, user };
        let end = StreamPosition { session_name: first.session, number: response.next_number };
        let store = &venue.store;
        let catch_up =
            CatchUp { active_key, store, metrics, products, route, owner, terms, end, is_last_attempt: false };
        Ok(Ok(Ok((first, catch_up))))
    }

    /// Passes bytes between the session and the venue. Returns when the connection has ended, or the key is idle and
    /// has no open order.
    async fn relay(&self, mut connection: Connection) -> io::Result<()> {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut output = Vec::new();
        while self.handle_input(&mut connection)? {
            self.active_key.pace().await;
            let received_at = Instant::now();
            loop {
                output.append(&mut self.active_key.lock().session.output);
                timeout(SILENCE_TIMEOUT, connection.socket.write_all(&output)).await??;
                output.clear();
                tokio::select! {
                    length = connection.input.read(&mut connection.socket) => match length? {
                        0 => return Ok(()),
                        _ => break,
                    },
                    () = self.active_key.wake.notified() => {}
                    now = ticks.tick() => {
                        let mut state = self.active_key.lock();
                        let is_unused = state.is_idle(now) && state.session.history.live_count() == 0;
                        if is_unused || now > received_at + SILENCE_TIMEOUT {
                            return Ok(());
                        }
                        state.session.handle_tick();
                        state.save();
                        // Only a new login can read again what the database has missed.
                        if !state.has_lease() && self.venue.store.has_capacity() {
                            state.session.leave();
                        }
                        output.extend_from_slice(&CLIENT_HEARTBEAT);
                    }
                }
            }
        }
        Ok(())
    }

    /// Passes all complete packets to the session. Returns whether the connection continues.
    fn handle_input(&self, connection: &mut Connection) -> io::Result<bool> {
        let products = self.venue.products.current();
        let session_name = connection.session;
        let (continues, gap) = self.active_key.update(|state| {
            state.is_wanted = false;
            let end = connection.handle_received(|input| match input {
                ServerInput::Sequenced { number, payload } => {
                    let position = StreamPosition { session_name, number: number.0 };
                    state.session.handle_message(position, payload, &products);
                    None
                }
                ServerInput::EndOfSession => Some(()),
                _ => None,
            })?;
            state.save_if_due();
            match state.session.phase {
                Phase::Ready => state.is_loading = false,
                // The session has left in order to log in again.
                Phase::Down => state.is_wanted = true,
                _ => {}
            }
            let new_gap = state.session.new_gap.take();
            // Without the database, the history begins wherever the retained messages do, so a gap is expected.
            let reported_gap = if state.has_lease() { new_gap } else { None };
            let continues = end.is_none() && state.session.phase != Phase::Down;
            io::Result::Ok((continues, reported_gap))
        })?;
        if let Some(gap) = gap {
            self.metrics.history.gaps.inc();
            self.metrics.warn(&format_args!("key {} has a {}", self.key_name(), errors::history_gap(gap).1));
        }
        Ok(continues)
    }
}
