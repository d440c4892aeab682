//! The task of one key: logs in while the key is in use, and relays between its session and the venue.

use super::account::{Account, IDLE_TIMEOUT};
use super::errors;
use super::metrics::Metrics;
use super::products::{ProductCache, Products};
use super::session::{Phase, Position, REPLAY_MAX};
use super::subscribers::AUTHENTICATION_FAILED;
use crate::rest::Failure;
use axum::http::StatusCode;
use lockstep_record::SessionName;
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

/// What all keys share.
pub struct Venue {
    pub gateways: Gateways,
    pub products: ProductCache,
}

pub struct Link<'a> {
    pub account: &'a Account,
    pub venue: &'a Venue,
    pub metrics: &'a Metrics,
}

impl Link<'_> {
    /// Returns when the key has been idle.
    pub async fn run(&self) {
        let mut backoff = BACKOFF_MIN;
        while self.await_demand().await {
            let pause = match self.log_in().await {
                Ok(connection) => {
                    self.metrics.logins.inc();
                    self.metrics.sessions.inc();
                    // Whatever has ended it, the next login tells whether that lasts.
                    let _ = self.relay(connection).await;
                    self.metrics.sessions.dec();
                    self.account.update(|state| state.session.handle_disconnect());
                    backoff = BACKOFF_MIN;
                    RECONNECT_PAUSE
                }
                Err(why) => {
                    self.metrics.login_failures.inc();
                    let is_revoked = why.0 == StatusCode::UNAUTHORIZED;
                    self.account.update(|state| {
                        let message = if is_revoked { AUTHENTICATION_FAILED } else { "Failed to subscribe" };
                        state.session.subscribers.fail(!is_revoked, message, &why.1);
                        state.session.phase = Phase::Refused(why);
                    });
                    backoff = if is_revoked { IDLE_TIMEOUT.min(2 * backoff) } else { BACKOFF_MIN };
                    backoff
                }
            };
            sleep(pause).await;
            self.account.update(|state| state.session.phase = Phase::Down);
        }
    }

    /// Waits for a request or a subscriber. Returns false if there has been none for too long.
    async fn await_demand(&self) -> bool {
        loop {
            let idle_at = {
                let mut state = self.account.lock();
                if !state.is_closed && (std::mem::take(&mut state.is_wanted) || !state.session.subscribers.is_empty()) {
                    return true;
                }
                state.last_request + IDLE_TIMEOUT
            };
            if Instant::now() >= idle_at {
                return false;
            }
            let _ = tokio::time::timeout_at(idle_at, self.account.wake.notified()).await;
        }
    }

    async fn log_in(&self) -> Result<Connection, Failure> {
        let products = self.venue.products.current();
        if products.revision == 0 {
            return Err(errors::never_live());
        }
        let client = self.account.lock().client;
        let attempt = |route| self.attempt(route, &products);
        let warn = |error: &LoginError| self.metrics.warn(error);
        let result = self.venue.gateways.try_each(client, LOGIN_TIMEOUT, attempt, warn).await;
        result.inspect_err(warn).unwrap_or_else(|_| Err(errors::not_sent("the venue is not available")))
    }

    /// A first login learns where the stream ends. The second, which supersedes it, reads what the history lacks.
    async fn attempt(
        &self,
        route: Route,
        products: &Products,
    ) -> io::Result<Result<Result<Connection, Failure>, WrongPartition>> {
        let refused = |why| Ok(Ok(Err(why)));
        if self.account.lock().is_closed {
            return refused(errors::closed());
        }
        let mut first = match route.open_again(CURRENT_SESSION, 0).await? {
            Ok(connection) => connection,
            Err(Rejection::NotAuthorized) => return refused(errors::revoked()),
            Err(_) => return refused(errors::not_sent("no trading day is open")),
        };
        let response = first.query(None).await?;
        if let Err(wrong) = response.check_partition(products.partition) {
            return Ok(Err(wrong));
        }
        let Some(terms) = response.session_terms else {
            return refused(errors::not_sent("the trading API needs the venue's feature corrections_0_3"));
        };
        let oldest = response.next_number.saturating_sub(REPLAY_MAX).max(1);
        // The user may have moved to another session, whose orders are not its own.
        let last = self.account.lock().session.position.filter(|it| it.session_id == terms.session_id);
        let earlier = last.filter(|it| it.session_name != first.session);
        let resumed = last.filter(|it| earlier.is_none() && (oldest..=response.next_number).contains(&it.number));
        if let Some(earlier) = earlier {
            self.read_earlier(route, earlier, terms.timeline, products).await?;
        }
        let connection = route.open_retained(first.session, resumed.map_or(oldest, |it| it.number)).await?;
        let connection = connection.filter(|it| it.session == first.session);
        let connection = connection.ok_or_else(|| io::Error::other("the trading session has just ended"))?;
        let number = connection.soup.next_number().0;
        let position = Position { session_id: terms.session_id, session_name: first.session, number };
        self.account.update(|state| {
            if earlier.is_none() && resumed != Some(position) {
                state.session.restart("messages are missing: fetch your orders and fills, and subscribe again");
            }
            state.session.handle_login(
                position,
                response.next_number,
                (RandomState::new().hash_one(()) % 255) as u8 + 1,
            );
        });
        Ok(Ok(Ok(connection)))
    }

    /// Builds the history again from the end of an earlier trading session. After data loss, the venue's version of
    /// that can differ from what this process has read.
    async fn read_earlier(
        &self,
        route: Route,
        earlier: Position,
        timeline: u32,
        products: &Products,
    ) -> io::Result<()> {
        let reason = if SessionName::parse(&earlier.session_name).is_some_and(|name| name.timeline != timeline) {
            self.metrics.recoveries.inc();
            "the venue has recovered from possible data loss, and recent orders and fills may be void: fetch them again"
        } else {
            "a new trading session has begun: subscribe again"
        };
        self.account.update(|state| state.session.restart(reason));
        let oldest = earlier.number.saturating_sub(REPLAY_MAX).max(1);
        let Some(mut connection) = route.open_retained(earlier.session_name, oldest).await? else { return Ok(()) };
        let end = connection.read_until(|input| {
            if let ServerInput::Sequenced { payload, .. } = input {
                self.account.lock().session.handle_earlier_message(payload, products);
            }
            matches!(input, ServerInput::EndOfSession).then_some(())
        });
        end.await
    }

    /// Returns when the connection has ended, or the key is idle and has no open order.
    async fn relay(&self, mut connection: Connection) -> io::Result<()> {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut received_at = Instant::now();
        let mut output = Vec::new();
        while self.handle_input(&mut connection)? {
            loop {
                output.append(&mut self.account.lock().session.output);
                timeout(SILENCE_TIMEOUT, connection.socket.write_all(&output)).await??;
                output.clear();
                tokio::select! {
                    length = connection.input.read(&mut connection.socket) => match length? {
                        0 => return Ok(()),
                        _ => break received_at = Instant::now(),
                    },
                    () = self.account.wake.notified() => {}
                    now = ticks.tick() => {
                        let mut state = self.account.lock();
                        let is_unused = state.is_idle(now) && state.session.history.live_count() == 0;
                        if is_unused || now > received_at + SILENCE_TIMEOUT {
                            return Ok(());
                        }
                        state.session.handle_tick();
                        output.extend_from_slice(&CLIENT_HEARTBEAT);
                    }
                }
            }
        }
        Ok(())
    }

    /// Passes all complete packets to the session. Returns whether the stream continues.
    fn handle_input(&self, connection: &mut Connection) -> io::Result<bool> {
        let products = self.venue.products.recent();
        self.account.update(|state| {
            state.is_wanted = false;
            let mut consumed = 0;
            loop {
                let decoded = connection.soup.handle_bytes(&connection.input.bytes()[consumed..], 0);
                let decoded = decoded.map_err(io::Error::other)?;
                consumed += decoded.consumed;
                match decoded.input {
                    Some(ServerInput::Sequenced { number, payload }) => {
                        state.session.handle_message(number.0, payload, &products)
                    }
                    Some(ServerInput::EndOfSession) => return Ok(false),
                    _ if decoded.consumed == 0 => break,
                    _ => {}
                }
            }
            connection.input.consume(consumed);
            Ok(true)
        })
    }
}
