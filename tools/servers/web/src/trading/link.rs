//! The task of one key: logs in while the key is in use, and relays between its session and the venue.

use super::active_key::{ActiveKey, EarlyCancels, IDLE_TIMEOUT};
use super::catch_up::CatchUp;
use super::early_cancels;
use super::errors;
use super::history::{History, Owner, StreamPosition};
use super::metrics::Metrics;
use super::products::{ProductCache, Products};
use super::session::{Phase, Session};
use super::store::Store;
use super::subscribers::{AUTHENTICATION_FAILED, Affected};
use crate::rest::Failure;
use axum::http::StatusCode;
use lockstep_server_common::translator::login::{
    CURRENT_SESSION, Connection, Gateways, LoginError, Rejection, Route, WrongPartition,
};
use lockstep_wire::soup::{CLIENT_HEARTBEAT, KeysFull, ServerInput};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// The venue sends a heartbeat each second.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(15);
const TICK: Duration = Duration::from_secs(1);
/// The pause after a connection has ended. Another client of the same user may have ended it, and would never get in.
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);
/// The pause after a failed login. It doubles for a revoked key, because a replaced one costs the venue a hash.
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
    /// The number of active keys whose last login was not authorized.
    pub revoked_count: AtomicUsize,
    /// The last login has found no connection left for keys.
    pub is_full: AtomicBool,
    /// Held during a login while `is_full`. Many logins at once would take the connections that are kept free for those
    /// of other sessions.
    pub login_turn: tokio::sync::Mutex<()>,
}

pub struct Link<'a> {
    pub active_key: &'a ActiveKey,
    pub venue: &'a Venue,
    pub metrics: &'a Metrics,
}

/// The first connection of a login, which is at the end of the stream, and the catch-up that must follow.
struct FirstLogin<'a> {
    connection: Connection,
    catch_up: CatchUp<'a>,
    /// How long the venue has taken to answer a query.
    round_trip: Duration,
}

/// How a login has ended, unless it was refused.
enum Ending {
    Disconnected,
    /// A cancel needs a connection at the end of the stream.
    Interrupted,
    /// The catch-up has failed.
    Failed(io::Error),
}

impl Link<'_> {
    /// Keeps the key logged in while it is in use. Returns when the key has been idle.
    pub async fn run(&self) {
        let mut backoff = BACKOFF_MIN;
        while self.await_demand().await {
            let result = self.connect().await;
            self.active_key.update(|state| state.early = EarlyCancels::default());
            let pause = match result {
                Ok(()) => {
                    backoff = BACKOFF_MIN;
                    RECONNECT_PAUSE
                }
                Err(why) => {
                    self.metrics.login_failures.inc();
                    let is_revoked = why.0 == StatusCode::UNAUTHORIZED;
                    if is_revoked {
                        self.set_revoked(true);
                    }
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

    /// Records whether the venue has refused the key's credentials.
    pub fn set_revoked(&self, is_revoked: bool) {
        let was_revoked = std::mem::replace(&mut self.active_key.lock().is_revoked, is_revoked);
        if is_revoked && !was_revoked {
            self.venue.revoked_count.fetch_add(1, Ordering::Relaxed);
        } else if was_revoked && !is_revoked {
            let count = self.venue.revoked_count.fetch_sub(1, Ordering::Relaxed);
            assert!(count > 0, "this key was counted when it was refused");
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

    /// Logs in, catches up, and serves the key until its connection ends. The error is what waiting requests get.
    async fn connect(&self) -> Result<(), Failure> {
        let mut attempt = 1;
        loop {
            let products = self.venue.products.current();
            let has_products = products.revision != 0;
            let must_cancel = {
                let early = &self.active_key.lock().early;
                early.is_wanted && (early.is_slow || !has_products)
            };
            if !has_products && !must_cancel {
                return Err(errors::never_live());
            }
            let mut first = self.log_in(&products).await?;
            self.set_revoked(false);
            first.catch_up.is_last_attempt = attempt == CATCH_UP_ATTEMPTS;
            let ending = if must_cancel && let Err(error) = self.cancel_early(&mut first).await {
                Ending::Failed(error)
            } else if has_products {
                self.catch_up_and_relay(first).await
            } else {
                return Err(errors::never_live());
            };
            let error = match ending {
                Ending::Disconnected => return Ok(()),
                Ending::Interrupted => continue,
                Ending::Failed(error) => error.to_string(),
            };
            // A new timeline can have restored orders.
            self.active_key.update(|state| state.early.session = None);
            self.metrics.warn(&format_args!("key {} cannot catch up: {error}", self.key_name()));
            if attempt == CATCH_UP_ATTEMPTS {
                let is_full = error.starts_with(KeysFull::PREFIX);
                return Err(errors::not_sent(if is_full { &error } else { "the venue is not available" }));
            }
            sleep(RECONNECT_PAUSE + BACKOFF_MIN * (attempt - 1)).await;
            attempt += 1;
        }
    }

    /// Opens the first connection, through any gateway.
    async fn log_in<'a>(&'a self, products: &'a Arc<Products>) -> Result<FirstLogin<'a>, Failure> {
        let Venue { is_full, login_turn, .. } = self.venue;
        let turn = if is_full.load(Ordering::Relaxed) { Some(login_turn.lock().await) } else { None };
        let _turn = turn.filter(|_| is_full.load(Ordering::Relaxed));
        let client = self.active_key.lock().client;
        let warn = |error: &LoginError| self.metrics.warn(error);
        let result = self.venue.gateways.try_each(client, LOGIN_TIMEOUT, |route| self.attempt(route, products), warn);
        let result =
            result.await.inspect_err(warn).unwrap_or_else(|_| Err(errors::not_sent("the venue is not available")));
        is_full.store(result.as_ref().is_err_and(|why| why.1.contains(KeysFull::PREFIX)), Ordering::Relaxed);
        result
    }

    async fn cancel_early(&self, first: &mut FirstLogin<'_>) -> io::Result<()> {
        Box::pin(early_cancels::serve(self.active_key, &mut first.connection, &self.venue.products)).await?;
        first.catch_up.end.number = first.connection.soup.next_number().0;
        Ok(())
    }

    async fn catch_up_and_relay(&self, first: FirstLogin<'_>) -> Ending {
        let FirstLogin { connection: first_connection, catch_up, round_trip } = first;
        let mut interruption = pin!(early_cancels::interruption(self.active_key, round_trip));
        // The future is boxed so that a key does not keep its memory after the login.
        let connection = tokio::select! {
            result = Box::pin(catch_up.run()) => match result {
                Ok(connection) => connection,
                Err(error) => return Ending::Failed(error),
            },
            () = &mut interruption => return Ending::Interrupted,
        };
        // The first connection has stayed open until a later one superseded it, because its end could cancel orders.
        drop(first_connection);
        self.active_key.update(|state| state.session.handle_login(catch_up.end.number, Session::random_marker()));
        self.metrics.logins.inc();
        self.metrics.sessions.inc();
        let ending = tokio::select! {
            // The cause of a disconnect is ignored: if it persists, the next login fails and reports it.
            _ = self.relay(connection) => Ending::Disconnected,
            () = &mut interruption => Ending::Interrupted,
        };
        self.metrics.sessions.dec();
        self.active_key.update(|state| {
            state.session.handle_disconnect();
            state.save();
        });
        ending
    }

    fn key_name(&self) -> String {
        self.active_key.lock().client.login.user.as_bytes().escape_ascii().to_string()
    }

    /// Logs in through one gateway, to find where the stream ends. An I/O error or a wrong partition concerns only that
    /// gateway, and a [`Failure`] is a refusal that every gateway would repeat.
    async fn attempt<'a>(
        &'a self,
        route: Route,
        products: &'a Arc<Products>,
    ) -> io::Result<Result<Result<FirstLogin<'a>, Failure>, WrongPartition>> {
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
        let sent_at = Instant::now();
        let response = first.query(None).await?;
        // Without products, only cancels are sent, and the partition is not known.
        if products.revision != 0
            && let Err(wrong) = response.check_partition(products.partition)
        {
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
        Ok(Ok(Ok(FirstLogin { connection: first, catch_up, round_trip: sent_at.elapsed() })))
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
            state.session.follow_products(&products);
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
                Phase::Ready if state.is_loading || state.early.is_slow => {
                    state.is_loading = false;
                    state.early = EarlyCancels::default();
                }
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
