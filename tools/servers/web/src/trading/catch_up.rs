//! Brings a key's history from where it is stored to the current trading session, at a login.
//!
//! 1. The history is loaded, unless memory has it.
//! 2. After possible data loss, it is rolled back to the newest checkpoint that the venue confirms.
//! 3. Earlier trading sessions are read to their ends. What the venue no longer retains is skipped.
//!
//! A cancel can interrupt a catch-up at any wait. The next one must then find the history and its lease consistent.

use super::active_key::ActiveKey;
use super::history::{DAY_NS, History, Owner, Progress, Resumption, StreamPosition, is_start_of_day, utc_midnight};
use super::metrics::Metrics;
use super::products::Products;
use super::store::Store;
use lockstep_record::SessionName;
use lockstep_server_common::translator::login::{CURRENT_SESSION, Connection, Rejection, Route, parse_next_session};
use lockstep_wire::ouch::Outbound;
use lockstep_wire::ouch::outbound::SessionTerms;
use lockstep_wire::soup::{CLIENT_HEARTBEAT, ServerInput};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, timeout};

/// The timeout for each login, and for each read of a stream.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
const DATA_LOSS: &str =
    "the venue has recovered from possible data loss, and recent orders and fills may be void: fetch them again";

/// One attempt to bring a key's history up to date.
pub struct CatchUp<'a> {
    pub active_key: &'a ActiveKey,
    pub store: &'a Store,
    pub metrics: &'a Metrics,
    pub products: &'a Arc<Products>,
    pub route: Route,
    pub owner: Owner,
    /// The Session Terms that the venue has sent at the login.
    pub terms: SessionTerms,
    /// The end of the stream at the login.
    pub end: StreamPosition,
    /// Whether to skip a session that the venue lists, but cannot serve. A node can need some seconds to finish or
    /// repair one.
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

/// What a stream has from some position up to its next Session Terms.
#[derive(Default)]
struct LookAhead {
    /// `None` if the trading session ends first.
    terms: Option<SessionTerms>,
    /// The number of Start of Day messages.
    days_begun: u64,
    /// The timestamp of the last Start of Day.
    day_began_at: Option<u64>,
}

impl CatchUp<'_> {
    /// Returns the connection on which the history continues in the current trading session.
    pub async fn run(&self) -> io::Result<Connection> {
        self.load().await;
        let progress = self.progress();
        let retained = self.retained_sessions(&progress).await?;
        let mut verdict = self.compare(&progress).await?;
        if verdict == Verdict::Different {
            verdict = self.roll_back_to_checkpoint(&progress).await?;
        }
        let position = self.progress().position;
        let mut next = position.unwrap_or(StreamPosition { session_name: retained[0], number: 1 });
        // Whether trading sessions before `next` may be unread, wholly or in part.
        let mut lacks_sessions = position.is_none();
        while next.session_name != self.end.session_name {
            let mut named = None;
            let is_unverified = verdict == Verdict::Unknown && position == Some(next);
            let connection = if is_unverified { None } else { self.resume(next, lacks_sessions).await? };
            match connection {
                Some(connection) => {
                    named = self.read_to_end(connection).await?;
                    // A session from before the key was defined has no message that could date the next one's.
                    lacks_sessions = self.progress().position.is_none();
                }
                None if retained.contains(&next.session_name) && !self.is_last_attempt => {
                    return Err(io::Error::other("the venue cannot serve a session that it retains"));
                }
                None => lacks_sessions = true,
            }
            let session_name = self.session_after(&next.session_name, &retained, named);
            next = StreamPosition { session_name, number: 1 };
        }
        self.resume(next, lacks_sessions).await?.ok_or_else(|| io::Error::other("the trading session has just ended"))
    }

    /// The trading sessions that may have to be read, oldest first. The last one is always the current session.
    async fn retained_sessions(&self, progress: &Progress) -> io::Result<Vec<[u8; 10]>> {
        let current = self.end.session_name;
        if progress.position.is_some_and(|position| position.session_name == current) {
            return Ok(vec![current]);
        }
        let mut retained = timeout(STEP_TIMEOUT, self.route.retained_sessions()).await??;
        retained.retain(|name| precedes(name, &current));
        retained.push(current);
        Ok(retained)
    }

    /// The earliest known trading session after `ended`, or else the current one.
    ///
    /// `named` is the successor that the end of the stream has named. It is needed because `retained` omits a session
    /// whose files are damaged, and a node of release 0.3.0 lists none.
    fn session_after(&self, ended: &[u8; 10], retained: &[[u8; 10]], named: Option<[u8; 10]>) -> [u8; 10] {
        let later = retained.iter().copied().chain(named).filter(|name| precedes(ended, name));
        let earliest = later.min_by(|one, other| one.trim_ascii().cmp(other.trim_ascii()));
        earliest.unwrap_or(self.end.session_name)
    }

    fn progress(&self) -> Progress {
        self.active_key.lock().session.history.progress.clone()
    }

    /// Ensures that memory has a history of `owner`, with a lease if the database is available.
    async fn load(&self) {
        let is_own = self.owner == self.progress().owner;
        if self.is_before_fork(&self.progress()) {
            self.active_key.lock().session.subscribers.interrupt(DATA_LOSS);
        }
        let is_current = is_own && self.active_key.lock().has_lease();
        if !is_current {
            match self.store.attach(self.owner, Arc::clone(self.products)).await {
                Some((lease, history)) => {
                    if let Some(cuts) = lease.read_cuts().await {
                        self.active_key.lock().cuts = cuts;
                        lease.remove_cuts();
                    }
                    self.active_key.lock().restart(history, Some(lease));
                }
                // Without the database, the history continues in memory.
                None if is_own => {}
                None => self.active_key.lock().restart(History::new(self.owner), None),
            }
        }
        if self.is_before_fork(&self.progress()) {
            self.metrics.recoveries.inc();
        }
    }

    /// Whether `progress` is on another timeline than the venue, so that its last messages may be void.
    fn is_before_fork(&self, progress: &Progress) -> bool {
        progress.position.is_some_and(|it| parse(&it.session_name).timeline != self.terms.timeline)
    }

    /// Checks whether the venue still has the messages up to `progress`. An error means that the login must be
    /// repeated.
    async fn compare(&self, progress: &Progress) -> io::Result<Verdict> {
        let Some(position) = progress.position else { return Ok(Verdict::Same) };
        if self.is_before_fork(progress) {
            self.compare_last_message(position, progress.checksum).await
        } else {
            self.compare_with_end(position).await
        }
    }

    /// Compares a position on the venue's timeline. There a stream only grows, so it differs only if it is too short.
    async fn compare_with_end(&self, position: StreamPosition) -> io::Result<Verdict> {
        if !is_beyond(position, self.end) {
            return Ok(Verdict::Same);
        }
        // A predecessor may have logged in, and stored that, while this process waited for the database.
        match self.open_at_end().await? {
            Some(end) if is_beyond(position, end) => Ok(Verdict::Different),
            _ => Err(io::Error::other("another process has just logged in")),
        }
    }

    /// Compares the venue's message before `position` with `checksum`. If that message is identical, so are all earlier
    /// ones (docs/reference/wire-protocol.md).
    async fn compare_last_message(&self, position: StreamPosition, checksum: u32) -> io::Result<Verdict> {
        let last = position.number - 1;
        match timeout(STEP_TIMEOUT, self.route.open_again(position.session_name, last)).await?? {
            Ok(mut connection) => {
                let compare = |input: ServerInput<'_>| match input {
                    ServerInput::Sequenced { number, payload } => {
                        let is_same = number.0 == last && crc32c::crc32c(payload) == checksum;
                        Some(if is_same { Verdict::Same } else { Verdict::Different })
                    }
                    ServerInput::EndOfSession => Some(Verdict::Different),
                    _ => None,
                };
                self.read_until(&mut connection, compare).await
            }
            // The venue's session has continued beyond the message.
            Err(Rejection::Trimmed { .. }) => Ok(Verdict::Same),
            Err(Rejection::NotAuthorized) => Err(io::Error::other("the password has just changed")),
            Err(Rejection::KeysFull(why)) => Err(io::Error::other(why)),
            Err(_) => Ok(Verdict::Unknown),
        }
    }

    /// Where the stream ends now.
    async fn open_at_end(&self) -> io::Result<Option<StreamPosition>> {
        let connection = timeout(STEP_TIMEOUT, self.route.open_retained(CURRENT_SESSION, 0)).await??;
        Ok(connection.map(|it| StreamPosition { session_name: it.session, number: it.soup.next_number().0 }))
    }

    /// Rolls the history back to the newest checkpoint that the venue does not contradict, or else to its beginning.
    /// Returns the verdict on what is left, which is never `Different`.
    async fn roll_back_to_checkpoint(&self, progress: &Progress) -> io::Result<Verdict> {
        let lease = self.active_key.lock().lease.clone();
        // A history that is ahead of its own timeline is that of another venue, and so are its checkpoints.
        if let Some(lease) = lease
            && self.is_before_fork(progress)
        {
            for checkpoint in lease.checkpoints().await.unwrap_or_default() {
                let verdict = self.compare(&checkpoint).await?;
                if verdict != Verdict::Different {
                    self.roll_back(checkpoint.message_count).await;
                    return Ok(verdict);
                }
            }
        }
        self.roll_back(0).await;
        Ok(Verdict::Same)
    }

    /// Restarts the history from the checkpoint at `message_count`. With 0, or without the database, it restarts empty.
    async fn roll_back(&self, message_count: u64) {
        let lease = self.active_key.lock().lease.clone();
        // From here on the database may no longer have the history that is in memory.
        self.active_key.lock().restart(History::new(self.owner), None);
        if let Some(lease) = lease
            && let Some(history) = lease.roll_back(message_count).await
        {
            self.active_key.lock().restart(history, Some(lease));
        }
    }

    /// Opens a session at `wanted`, or at its first retained message, and records a skip if earlier messages may be
    /// unread. `None` if the venue does not have the session.
    async fn resume(&self, wanted: StreamPosition, lacks_sessions: bool) -> io::Result<Option<Connection>> {
        let Some(mut connection) = self.open(wanted).await? else { return Ok(None) };
        let position = StreamPosition { number: connection.soup.next_number().0, ..wanted };
        if position == wanted && !lacks_sessions {
            return Ok(Some(connection));
        }
        let ahead = self.look_ahead(&mut connection).await?;
        let resumption = self.prepare_skip(position, &ahead, lacks_sessions).await;
        // Looking ahead has consumed messages that the history needs.
        match self.open(position).await? {
            Some(again) if again.soup.next_number().0 == position.number => {
                self.active_key.lock().session.skip_to(&resumption);
                Ok(Some(again))
            }
            _ => Err(io::Error::other("the stream has just been trimmed")),
        }
    }

    /// Logs in at `position`, or at the first retained message after it. `None` if the venue does not have the session.
    async fn open(&self, position: StreamPosition) -> io::Result<Option<Connection>> {
        // A login would displace the process that has taken over.
        if self.active_key.lock().is_closed {
            return Err(io::Error::other("this process is stopping"));
        }
        let connection =
            timeout(STEP_TIMEOUT, self.route.open_retained(position.session_name, position.number)).await??;
        match connection {
            Some(connection) if connection.session == position.session_name => Ok(Some(connection)),
            _ => Ok(None),
        }
    }

    /// Reads up to the first Session Terms, which give the earlier messages their times.
    async fn look_ahead(&self, connection: &mut Connection) -> io::Result<LookAhead> {
        let mut ahead = LookAhead::default();
        let handle = |input: ServerInput<'_>| {
            match input {
                ServerInput::Sequenced { payload, .. } => match Outbound::parse(payload) {
                    Ok(Outbound::SessionTerms(terms)) => {
                        ahead.terms = Some(terms.values());
                        return Some(());
                    }
                    Ok(message @ Outbound::SystemEvent(event)) if is_start_of_day(&message) => {
                        ahead.days_begun += 1;
                        ahead.day_began_at = Some(event.timestamp());
                    }
                    _ => {}
                },
                ServerInput::EndOfSession => return Some(()),
                _ => {}
            }
            None
        };
        self.read_until(connection, handle).await?;
        Ok(ahead)
    }

    /// Decides how the history continues at `position`, and discards it if it belongs to another venue. The dates come
    /// from the venue, so their differences saturate.
    async fn prepare_skip(&self, position: StreamPosition, ahead: &LookAhead, lacks_sessions: bool) -> Resumption {
        let name = parse(&position.session_name);
        let Progress { position: last, order_id_max, .. } = self.progress();
        let has_forked = last.is_some_and(|last| parse(&last.session_name).timeline != name.timeline);
        let fork_date = if lacks_sessions && has_forked { Some(name.date) } else { None };
        let Some(terms) = &ahead.terms else {
            // Without Session Terms, the midnight is estimated from the date in the session's name.
            let mut age_ns = utc_midnight(self.terms.date).saturating_sub(utc_midnight(name.date));
            if ahead.days_begun != 0 {
                // The history advances to that date when it reads the first Start of Day.
                age_ns += DAY_NS;
            }
            let midnight = self.terms.midnight.saturating_sub(age_ns);
            return Resumption { position, midnight, date: name.date, may_be_renumbered: false, fork_date };
        };
        // The API's first login makes Session Terms follow every later Start of Day.
        let was_in_use = ahead.day_began_at == Some(terms.timestamp);
        let has_orders = order_id_max != 0;
        let is_session_start = position.number == 1;
        // Orders of a key that the venue has never seen in use are probably from an earlier venue. Their ids would
        // collide with new ones.
        let is_foreign = has_orders && !was_in_use && is_session_start && name.timeline == 0;
        if is_foreign {
            self.roll_back(0).await;
        }
        // A session that opens a day resets the UserRefNums, and one that begins a timeline continues them.
        let is_same_timeline = last.is_some() && !has_forked;
        let follows_opening = is_session_start || is_same_timeline;
        let may_have_missed_reset = lacks_sessions && was_in_use && follows_opening;
        Resumption {
            position,
            midnight: terms.midnight.saturating_sub(ahead.days_begun * DAY_NS),
            date: terms.date,
            may_be_renumbered: is_foreign || may_have_missed_reset,
            fork_date,
        }
    }

    /// Adds the rest of an earlier trading session to the history. Returns the next session, if the venue names it.
    async fn read_to_end(&self, mut connection: Connection) -> io::Result<Option<[u8; 10]>> {
        let session_name = connection.session;
        let mut next_session = None;
        let handle = |input: ServerInput<'_>| {
            match input {
                ServerInput::Sequenced { number, payload } => {
                    let mut state = self.active_key.lock();
                    state.session.handle_message(
                        StreamPosition { session_name, number: number.0 },
                        payload,
                        self.products,
                    );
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
            self.active_key.pace().await;
            if Instant::now() >= heartbeat_at {
                heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
                // The venue may have sent everything, and closed the connection.
                let _ = timeout(STEP_TIMEOUT, connection.socket.write_all(&CLIENT_HEARTBEAT)).await;
            }
            timeout(STEP_TIMEOUT, connection.advance(0)).await??;
        }
    }
}

/// Whether session `one` began before `other`. Within one log, names sort in the order in which their sessions began.
fn precedes(one: &[u8; 10], other: &[u8; 10]) -> bool {
    one.trim_ascii() < other.trim_ascii()
}

fn is_beyond(position: StreamPosition, end: StreamPosition) -> bool {
    (position.session_name.trim_ascii(), position.number) > (end.session_name.trim_ascii(), end.number)
}

/// Reads the name of a trading session. An invalid name has date 0 and timeline 0.
fn parse(name: &[u8; 10]) -> SessionName {
    SessionName::parse(name).unwrap_or(SessionName { date: 0, ordinal: 0, timeline: 0 })
}
