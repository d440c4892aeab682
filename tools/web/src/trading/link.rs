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
const MESSAGES_MISSING: &str = "messages are missing: fetch your orders and fills, and subscribe again";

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
        let mut has_restarted = false;
        if let Some(earlier) = earlier {
            self.announce_new_session(earlier.session_name, terms.timeline);
            has_restarted = true;
        }
        if resumed.is_none() {
            let mut sessions = if oldest == 1 { forked_sessions(route, first.session).await? } else { Vec::new() };
            sessions.extend(earlier.map(|it| it.session_name).filter(|name| !sessions.contains(name)));
            sessions.sort_by(|one, other| one.trim_ascii().cmp(other.trim_ascii()));
            if !sessions.is_empty() && !std::mem::replace(&mut has_restarted, true) {
                self.account.update(|state| state.session.restart(MESSAGES_MISSING));
            }
            for session in sessions {
                self.read_earlier(route, session, products).await?;
            }
        }
        let connection = route.open_retained(first.session, resumed.map_or(oldest, |it| it.number)).await?;
        let connection = connection.filter(|it| it.session == first.session);
        let connection = connection.ok_or_else(|| io::Error::other("the trading session has just ended"))?;
        let number = connection.soup.next_number().0;
        let position = Position { session_id: terms.session_id, session_name: first.session, number };
        self.account.update(|state| {
            if !has_restarted && resumed != Some(position) {
                state.session.restart(MESSAGES_MISSING);
            }
            state.session.handle_login(
                position,
                response.next_number,
                (RandomState::new().hash_one(()) % 255) as u8 + 1,
            );
        });
        Ok(Ok(Ok(connection)))
    }

    /// Drops the history of an earlier trading session. After data loss, the venue's version of that can differ from
    /// what this process has read.
    fn announce_new_session(&self, earlier: [u8; 10], timeline: u32) {
        let reason = if timeline_of(&earlier) != timeline {
            self.metrics.recoveries.inc();
            "the venue has recovered from possible data loss, and recent orders and fills may be void: fetch them again"
        } else {
            "a new trading session has begun: subscribe again"
        };
        self.account.update(|state| state.session.restart(reason));
    }

    /// Adds the end of an earlier trading session to the history.
    async fn read_earlier(&self, route: Route, session: [u8; 10], products: &Products) -> io::Result<()> {
        let Some(at_end) = route.open_retained(session, 0).await? else { return Ok(()) };
        let oldest = at_end.soup.next_number().0.saturating_sub(REPLAY_MAX).max(1);
        let Some(mut connection) = route.open_retained(session, oldest).await? else { return Ok(()) };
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

fn timeline_of(session: &[u8; 10]) -> u32 {
    SessionName::parse(session).map_or(0, |name| name.timeline)
}

/// The retained trading sessions that `current` continues after recoveries with possible data loss. Their orders must
/// be found, or a retry would execute them again.
async fn forked_sessions(route: Route, current: [u8; 10]) -> io::Result<Vec<[u8; 10]>> {
    let mut forked = Vec::new();
    let mut timeline = timeline_of(&current);
    if timeline != 0 {
        let retained = route.retained_sessions().await?;
        for session in retained.into_iter().rev().filter(|name| name.trim_ascii() < current.trim_ascii()) {
            if std::mem::replace(&mut timeline, timeline_of(&session)) == timeline {
                break;
            }
            forked.push(session);
        }
    }
    Ok(forked)
}
