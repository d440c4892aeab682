//! Brings a key's history from where it is stored to the current trading session, at a login.
//!
//! 1. The history is loaded, unless memory has it.
//! 2. After possible data loss, it is rolled back to the newest checkpoint that the venue confirms.
//! 3. Earlier trading sessions are read to their ends. What the venue no longer retains is skipped.

use super::account::Account;
use super::history::{DAY_NS, History, Owner, Position, Progress, Resumption, is_start_of_day, utc_midnight};
use super::metrics::Metrics;
use super::products::Products;
use super::store::Store;
use lockstep_record::SessionName;
use lockstep_translator::login::{CURRENT_SESSION, Connection, Rejection, Route, parse_next_session};
use lockstep_wire::ouch::Outbound;
use lockstep_wire::ouch::outbound::SessionTerms;
use lockstep_wire::soup::{CLIENT_HEARTBEAT, ServerInput};
use std::io;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, timeout};

/// For each login, and for each read of a stream.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
const DATA_LOSS: &str =
    "the venue has recovered from possible data loss, and recent orders and fills may be void: fetch them again";

pub struct CatchUp<'a> {
    pub account: &'a Account,
    pub store: &'a Store,
    pub metrics: &'a Metrics,
    pub products: &'a Products,
    pub route: Route,
    pub owner: Owner,
    /// The venue's, at the login.
    pub terms: SessionTerms,
    /// The end of the stream at the login.
    pub end: Position,
    /// Skip a session that the venue lists, but cannot serve. A node can need some seconds to finish or repair one.
    pub is_last_attempt: bool,
}

/// Whether the venue's stream begins with the messages that a history has.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Same,
    Different,
    /// The venue no longer has that trading session.
    Unknown,
}

impl CatchUp<'_> {
    /// Returns the connection on which the history continues in the current trading session.
    pub async fn run(&self) -> io::Result<Connection> {
        self.load().await;
        let progress = self.progress();
        let mut retained = Vec::new();
        if progress.position.is_none_or(|it| it.session_name != self.end.session_name) {
            retained = timeout(STEP_TIMEOUT, self.route.retained_sessions()).await??;
        }
        retained.retain(|name| precedes(name, &self.end.session_name));
        retained.push(self.end.session_name);
        let mut verdict = self.compare(&progress).await?;
        if verdict == Verdict::Different {
            let message_count;
            (message_count, verdict) = self.find_checkpoint(&progress).await?;
            self.roll_back(message_count).await;
        }
        let position = self.progress().position;
        let mut next = position.unwrap_or(Position { session_name: retained[0], number: 1 });
        let mut lacks_sessions = position.is_none();
        while next.session_name != self.end.session_name {
            let mut named = None;
            let is_unverified = verdict == Verdict::Unknown && position == Some(next);
            let connection = if is_unverified { None } else { self.resume(next, lacks_sessions).await? };
            match connection {
                Some(connection) => {
                    named = self.read_to_end(connection).await?;
                    lacks_sessions = false;
                }
                None if retained.contains(&next.session_name) && !self.is_last_attempt => {
                    return Err(io::Error::other("the venue cannot serve a session that it retains"));
                }
                None => lacks_sessions = true,
            }
            // The list omits a session whose files are damaged, and a node of release 0.3.0 has no list.
            let later = retained.iter().copied().chain(named).filter(|name| precedes(&next.session_name, name));
            let session_name = later.min_by(|one, other| one.trim_ascii().cmp(other.trim_ascii()));
            next = Position { session_name: session_name.unwrap_or(self.end.session_name), number: 1 };
        }
        self.resume(next, lacks_sessions).await?.ok_or_else(|| io::Error::other("the trading session has just ended"))
    }

    fn progress(&self) -> Progress {
        self.account.lock().session.history.progress.clone()
    }

    async fn load(&self) {
        let is_own = self.owner == self.progress().owner;
        if self.is_before_fork(&self.progress()) {
            self.account.lock().session.subscribers.interrupt(DATA_LOSS);
        }
        let is_current = is_own && self.account.lock().has_lease();
        if !is_current {
            match self.store.attach(self.owner).await {
                Some((lease, history)) => {
                    if let Some(cuts) = lease.take_cuts().await {
                        self.account.lock().cuts = cuts;
                    }
                    self.account.lock().restart(history, Some(lease));
                }
                None if is_own => {}
                None => self.account.lock().restart(History::new(self.owner), None),
            }
        }
        if self.is_before_fork(&self.progress()) {
            self.metrics.recoveries.inc();
        }
    }

    fn is_before_fork(&self, progress: &Progress) -> bool {
        progress.position.is_some_and(|it| parse(&it.session_name).timeline != self.terms.timeline)
    }

    async fn compare(&self, progress: &Progress) -> io::Result<Verdict> {
        let Some(position @ Position { session_name, number }) = progress.position else { return Ok(Verdict::Same) };
        if !self.is_before_fork(progress) {
            if !is_beyond(position, self.end) {
                return Ok(Verdict::Same);
            }
            // A predecessor may have logged in, and stored that, while this process waited for the database.
            return match self.open_at_end().await? {
                Some(end) if is_beyond(position, end) => Ok(Verdict::Different),
                _ => Err(io::Error::other("another process has just logged in")),
            };
        }
        // If the last message is identical, so are all earlier ones (docs/reference/wire-protocol.md).
        let last = number - 1;
        match timeout(STEP_TIMEOUT, self.route.open_again(session_name, last)).await?? {
            Ok(mut connection) => {
                let compare = |input: ServerInput<'_>| match input {
                    ServerInput::Sequenced { number, payload } => {
                        Some(number.0 == last && crc32c::crc32c(payload) == progress.checksum)
                    }
                    ServerInput::EndOfSession => Some(false),
                    _ => None,
                };
                let is_same = self.read_until(&mut connection, compare).await?;
                Ok(if is_same { Verdict::Same } else { Verdict::Different })
            }
            // The venue's session has continued beyond it.
            Err(Rejection::Trimmed { .. }) => Ok(Verdict::Same),
            Err(Rejection::NotAuthorized) => Err(io::Error::other("the password has just changed")),
            Err(_) => Ok(Verdict::Unknown),
        }
    }

    /// Where the stream ends now.
    async fn open_at_end(&self) -> io::Result<Option<Position>> {
        let connection = timeout(STEP_TIMEOUT, self.route.open_retained(CURRENT_SESSION, 0)).await??;
        Ok(connection.map(|it| Position { session_name: it.session, number: it.soup.next_number().0 }))
    }

    /// The `message_count` of the newest checkpoint that the venue does not contradict, or 0.
    async fn find_checkpoint(&self, progress: &Progress) -> io::Result<(u64, Verdict)> {
        let lease = self.account.lock().lease.clone();
        // A history that is ahead of its own timeline is that of another venue, and so are its checkpoints.
        if let Some(lease) = lease
            && self.is_before_fork(progress)
        {
            for checkpoint in lease.checkpoints().await.unwrap_or_default() {
                let verdict = self.compare(&checkpoint).await?;
                if verdict != Verdict::Different {
                    return Ok((checkpoint.message_count, verdict));
                }
            }
        }
        Ok((0, Verdict::Same))
    }

    async fn roll_back(&self, message_count: u64) {
        let lease = self.account.lock().lease.clone();
        let history = match &lease {
            Some(lease) => lease.roll_back(message_count).await,
            None => None,
        };
        match history {
            Some(history) => self.account.lock().restart(history, lease),
            None => self.account.lock().restart(History::new(self.owner), None),
        }
    }

    /// Opens a session at `wanted`, or at its first retained message. `None` if the venue does not have the session.
    async fn resume(&self, wanted: Position, lacks_sessions: bool) -> io::Result<Option<Connection>> {
        let Some(mut connection) = self.open(wanted).await? else { return Ok(None) };
        let position = Position { number: connection.soup.next_number().0, ..wanted };
        if position == wanted && !lacks_sessions {
            return Ok(Some(connection));
        }
        let resumption = self.look_ahead(&mut connection, position, lacks_sessions).await?;
        match self.open(position).await? {
            Some(again) if again.soup.next_number().0 == position.number => {
                self.account.lock().session.skip_to(&resumption);
                Ok(Some(again))
            }
            _ => Err(io::Error::other("the stream has just been trimmed")),
        }
    }

    async fn open(&self, position: Position) -> io::Result<Option<Connection>> {
        // A login would displace the process that has taken over.
        if self.account.lock().is_closed {
            return Err(io::Error::other("this process is stopping"));
        }
        let connection =
            timeout(STEP_TIMEOUT, self.route.open_retained(position.session_name, position.number)).await??;
        Ok(connection.filter(|it| it.session == position.session_name))
    }

    /// Reads up to the first Session Terms, which give the earlier messages their times.
    async fn look_ahead(
        &self,
        connection: &mut Connection,
        position: Position,
        lacks_sessions: bool,
    ) -> io::Result<Resumption> {
        let mut days = 0;
        let mut day_began_at = None;
        let find = |input: ServerInput<'_>| match input {
            ServerInput::Sequenced { payload, .. } => match Outbound::parse(payload).ok()? {
                Outbound::SessionTerms(terms) => Some(Some(terms.values())),
                message @ Outbound::SystemEvent(event) if is_start_of_day(&message) => {
                    days += 1;
                    day_began_at = Some(event.timestamp());
                    None
                }
                _ => None,
            },
            ServerInput::EndOfSession => Some(None),
            _ => None,
        };
        let found = self.read_until(connection, find).await?;
        let name = parse(&position.session_name);
        let Progress { position: last, order_id_max, .. } = self.progress();
        let has_forked = last.is_some_and(|it| parse(&it.session_name).timeline != name.timeline);
        let fork_date = (lacks_sessions && has_forked).then_some(name.date);
        let Some(terms) = found else {
            let age_ns = utc_midnight(self.terms.date).saturating_sub(utc_midnight(name.date));
            let midnight = self.terms.midnight.saturating_sub(age_ns + days.min(1) * DAY_NS);
            return Ok(Resumption { position, midnight, date: name.date, may_be_renumbered: false, fork_date });
        };
        // The API's first login makes Session Terms follow every later Start of Day.
        let was_in_use = day_began_at == Some(terms.timestamp);
        // The stream denies the history's orders, so those are probably from an earlier venue, whose ids would collide.
        let is_foreign = order_id_max != 0 && !was_in_use && position.number == 1 && name.timeline == 0;
        if is_foreign {
            self.roll_back(0).await;
        }
        // A session that opens a day resets the UserRefNums, and one that begins a timeline continues them.
        let follows_opening = position.number == 1 || last.is_some() && !has_forked;
        Ok(Resumption {
            position,
            midnight: terms.midnight.saturating_sub(days * DAY_NS),
            date: terms.date,
            may_be_renumbered: is_foreign || lacks_sessions && was_in_use && follows_opening,
            fork_date,
        })
    }

    /// Adds the rest of an earlier trading session to the history. Returns the next session, if the venue names it.
    async fn read_to_end(&self, mut connection: Connection) -> io::Result<Option<[u8; 10]>> {
        let session_name = connection.session;
        let mut next_session = None;
        let handle = |input: ServerInput<'_>| {
            match input {
                ServerInput::Sequenced { number, payload } => {
                    let mut state = self.account.lock();
                    state.session.handle_message(Position { session_name, number: number.0 }, payload, self.products);
                    state.save_if_due();
                }
                ServerInput::Debug(text) => next_session = parse_next_session(text),
                ServerInput::EndOfSession => return Some(()),
                _ => {}
            }
            None
        };
        self.read_until(&mut connection, handle).await?;
        Ok(next_session)
    }

    /// Reads a stream of any length, until `handle` has a result.
    async fn read_until<T>(
        &self,
        connection: &mut Connection,
        mut handle: impl FnMut(ServerInput<'_>) -> Option<T>,
    ) -> io::Result<T> {
        let mut heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
        loop {
            if let Some(result) = connection.handle_received(&mut handle)? {
                return Ok(result);
            }
            self.account.pace().await;
            if Instant::now() >= heartbeat_at {
                heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
                // The venue may have sent everything, and closed the connection.
                let _ = timeout(STEP_TIMEOUT, connection.socket.write_all(&CLIENT_HEARTBEAT)).await;
            }
            timeout(STEP_TIMEOUT, connection.advance(0)).await??;
        }
    }
}

/// Within one log, names sort in the order in which their sessions began.
fn precedes(one: &[u8; 10], other: &[u8; 10]) -> bool {
    one.trim_ascii() < other.trim_ascii()
}

fn is_beyond(position: Position, end: Position) -> bool {
    (position.session_name.trim_ascii(), position.number) > (end.session_name.trim_ascii(), end.number)
}

fn parse(name: &[u8; 10]) -> SessionName {
    SessionName::parse(name).unwrap_or(SessionName { date: 0, ordinal: 0, timeline: 0 })
}
