//! The main loop of a load run, on the calling thread.
//!
//! Open loop: request *i* is due at `start + i / rate`, regardless of the venue. Closed loop: a
//! session sends while it has fewer than `window` requests in flight, and a request is due when it
//! is sent.
//!
//! The loop takes its network and its clock as arguments, so that `calibration.rs` runs it in simulated time.

use super::entry;
use super::error::LoadError;
use super::idle::IdleSessions;
use super::options::{LoadOptions, Pace};
use super::recorder::{Completion, Ready, Recorder, Span};
use super::recovery::SentRequests;
use super::report::{LoadOutcome, LoadReport, Observed};
use super::schedule::{Schedule, requests_in};
use super::server::ServerSampler;
use super::session::Pending;
use super::stream::{Requests, Written};
use super::threads::ThreadSampler;
use crate::measure::clock::Clock;
use crate::measure::pauses::{Backlog, PauseMeter, Pauses};
use crate::measure::setting::Setting;
use crate::measure::thread::{Idle, describe, pin};
use lockstep_client::request::REQUEST_LENGTH_MAX;
use lockstep_client::{Client, SendError, TimeSource};
use lockstep_net::{AnyDriver, Driver, Limits};
use lockstep_runtime::process::signals;
use std::time::Duration;

/// Send budget between two polls for responses, in a closed loop.
const SENDS_PER_CYCLE_MAX: usize = 32;
/// Send budget of an open loop that is behind. Per sending session, a cycle costs as much as
/// about ten requests, so a small budget would make the generator the bottleneck instead of the
/// venue.
const OPEN_SENDS_PER_CYCLE_MAX: usize = 256;
/// A run stops waiting for its last responses when none has arrived for this long.
const SILENCE_NS_MAX: u64 = 5_000_000_000;
/// The same in a cluster, where the sessions look for another leader after 15 s of silence.
const CLUSTER_SILENCE_NS_MAX: u64 = 20_000_000_000;
/// An open loop that is behind at the end of the measurement sends for at most this much longer.
const OVERTIME_NS_MAX: u64 = 1_000_000_000;
/// After Ctrl-C, the last responses and the clean-up may take this long.
const INTERRUPT_NS_MAX: u64 = 3_000_000_000;
/// The bytes that all sessions together may receive in one cycle. That is more than the responses to a cycle's
/// requests. Otherwise a busy generator would leave responses unread, and count that time as the venue's latency.
const RECEIVE_BYTES_PER_CYCLE: u32 = 64 << 10;
/// Time between the last login and the first request.
const LEAD_IN_NS: u64 = 2_000_000;
/// The venue's threads are sampled this long before the measurement.
const SAMPLE_LEAD_NS: u64 = 1_000_000;
/// Maximum number of cancels in flight after the run.
const CLEAN_UP_WINDOW: usize = 256;
/// Longest sleep of a parked generator.
const PARK_MAX: Duration = Duration::from_millis(1);

/// Runs the load on the calling thread, and returns the report. If the process has installed its signal handlers,
/// SIGINT or SIGTERM ends the measurement early.
pub fn run(options: &LoadOptions) -> Result<LoadOutcome, LoadError> {
    run_on(Clock::start(), options, None, &mut || {})
}

/// Like `run`, and calls `mark` twice: after the logins, and after the last measured response, before the resting
/// orders are cancelled.
pub fn run_marking(options: &LoadOptions, mark: &mut dyn FnMut()) -> Result<LoadOutcome, LoadError> {
    run_on(Clock::start(), options, None, mark)
}

/// Like `run`, on the caller's clock, and fills [`Recorder::trace`], for which it reserves `capacity` entries.
///
/// Panics unless there is one session, whose responses come in the order of its requests.
pub fn run_traced(options: &LoadOptions, clock: Clock, capacity: usize) -> Result<LoadOutcome, LoadError> {
    assert_eq!(options.logins.len(), 1, "a trace has one session");
    let trace = Some(Vec::with_capacity(capacity));
    run_on(clock, options, trace, &mut || {})
}

fn run_on(
    clock: Clock,
    options: &LoadOptions,
    trace: Option<Vec<Completion>>,
    mark: &mut dyn FnMut(),
) -> Result<LoadOutcome, LoadError> {
    options.check()?;
    if let Some(core) = options.core {
        pin(core)?;
    }
    let driver = AnyDriver::new(options.driver, &limits(options))?;
    let mut layout = format!("client {}", describe(options.core, options.idle));
    if !options.server_layout.is_empty() {
        layout += &format!(" · server {}", options.server_layout);
    }
    let setting = Setting::new(driver.name(), &options.policy, &layout);
    let mut load = Load::log_in(options, driver, clock, &signals::stop_requested)?;
    load.recorder.trace = trace;
    if !options.idle_logins.is_empty() {
        load.idle = Some(IdleSessions::enter(options)?);
    }
    let sampler = options.counters.as_deref().map(ServerSampler::start);
    load.server = sampler.transpose().map_err(LoadError::Counters)?;
    mark();
    load.pause_meter = PauseMeter::start();
    load.run(options, mark)?;
    Ok(load.finish(options, setting))
}

pub(super) fn limits(options: &LoadOptions) -> Limits {
    let sessions = options.logins.len() as u32;
    let budget = (RECEIVE_BYTES_PER_CYCLE / sessions).max(Limits::default().receive_budget_bytes);
    Limits { connections_max: sessions, receive_budget_bytes: budget, ..Limits::default() }
}

pub(super) struct Load<'a, D, C> {
    client: Client<D, C>,
    recorder: Recorder,
    requests: Requests,
    clock: C,
    is_interrupted: &'a dyn Fn() -> bool,
    /// When the run gives up after an interrupt.
    deadline_ns: Option<u64>,
    /// The requests of an open loop that were due within the span, but not sent.
    unsent: u64,
    is_cleaned_up: bool,
    /// Requests that were encoded but could not be sent yet.
    held: Vec<Option<Held>>,
    sent: SentRequests,
    idle: Option<IdleSessions>,
    server: Option<ServerSampler>,
    threads: ThreadSampler,
    own_threads: ThreadSampler,
    pause_meter: PauseMeter,
    /// What the meter observed from the first request to the last measured one.
    pauses: Pauses,
}

#[derive(Clone, Copy)]
struct Held {
    pending: Pending,
    length: usize,
    message: [u8; REQUEST_LENGTH_MAX],
}

impl<'a, D: Driver, C: TimeSource + Copy> Load<'a, D, C> {
    pub(super) fn log_in(
        options: &LoadOptions,
        driver: D,
        clock: C,
        is_interrupted: &'a dyn Fn() -> bool,
    ) -> Result<Self, LoadError> {
        let mut client = Client::new(driver, clock);
        let logins = &options.logins;
        let mut recorder = Recorder::new(logins.len(), options.in_flight_max, nanos(options.duration));
        entry::enter(&mut client, &mut recorder, logins, options)?;
        let first_user_ref = |ready: &Ready| match ready {
            Ready::At(user_ref) => *user_ref,
            _ => unreachable!("`enter` waits until every session is ready"),
        };
        let first_user_refs = Vec::from_iter(recorder.ready.iter().map(first_user_ref));
        let requests =
            Requests::new(options.mix, &options.markets, options.resting_max, options.seed, &first_user_refs);
        let held = vec![None; options.logins.len()];
        Ok(Self {
            client,
            recorder,
            requests,
            clock,
            is_interrupted,
            deadline_ns: None,
            unsent: 0,
            is_cleaned_up: false,
            held,
            sent: SentRequests::new(logins.len(), options.in_flight_max),
            idle: None,
            server: None,
            threads: ThreadSampler::new(options.venue_pid, options.counters.as_deref()),
            own_threads: ThreadSampler::new(options.core.map(|_| std::process::id()), None),
            pause_meter: PauseMeter::default(),
            pauses: Pauses::default(),
        })
    }

    /// Calls `mark` after the last measured response.
    pub(super) fn run(&mut self, options: &LoadOptions, mark: &mut dyn FnMut()) -> Result<(), LoadError> {
        let start_ns = self.clock.now_ns() + LEAD_IN_NS;
        let from_ns = start_ns + nanos(options.warm_up);
        let to_ns = from_ns + nanos(options.duration);
        self.recorder.begin(Span { from_ns, to_ns });
        match options.pace {
            Pace::Rate { per_s } => self.run_open(options, start_ns, per_s)?,
            Pace::Window { requests } => self.run_closed(options, start_ns, requests)?,
        }
        self.pauses = self.pause_meter.pauses;
        self.threads.sample_after().map_err(LoadError::Threads)?;
        self.own_threads.sample_after().map_err(LoadError::Threads)?;
        self.drain(options)?;
        mark();
        // The resting side of the last trade may be another session, whose execution arrives later.
        self.poll_while(options, |recorder| recorder.outstanding() == 0 && recorder.unfilled() > 0)?;
        self.recorder.counts.timed_out = self.recorder.outstanding() as u64;
        self.recorder.counts.unfilled = self.recorder.unfilled();
        // An open loop's last response may arrive before the span ends. The clean-up must not be measured.
        let to_ns = self.recorder.span().to_ns;
        while self.deadline_ns.is_none() && self.clock.now_ns() < to_ns {
            self.poll(options, 0, PARK_MAX)?;
        }
        let counts = self.recorder.counts;
        if counts.timed_out == 0 {
            self.clean_up(options)?;
        }
        self.recorder.counts = counts;
        Ok(())
    }

    /// Cancels all orders, so that the next run starts from the same book. This is not measured.
    fn clean_up(&mut self, options: &LoadOptions) -> Result<(), LoadError> {
        // The stream counts a held order as resting, and nothing responds to the cancel of one that was never sent.
        for session in 0..options.logins.len() {
            if self.held[session].is_some() {
                let now_ns = self.clock.now_ns();
                self.send(session, now_ns, now_ns)?;
            }
        }
        self.drain(options)?;
        let mut message = [0; REQUEST_LENGTH_MAX];
        for session in 0..options.logins.len() {
            let left_over = self.recorder.in_flight[session].take_left_over();
            for user_ref in [left_over, self.requests.take_resting(session)].concat() {
                if !self.recorder.in_flight[session].has_capacity() || self.recorder.outstanding() >= CLEAN_UP_WINDOW {
                    self.drain(options)?;
                    if self.recorder.outstanding() > 0 {
                        return Ok(());
                    }
                }
                let written = Written::cancel(user_ref, &mut message);
                let now_ns = self.clock.now_ns();
                let request = Held { pending: Pending::new(written, now_ns), length: written.length, message };
                // The send buffer may be full, or the session may be following a new leader.
                while self.transmit(session, &request, now_ns).is_err() {
                    let until_ns = self.deadline_ns.unwrap_or(now_ns + SILENCE_NS_MAX);
                    if self.clock.now_ns() >= until_ns {
                        return Ok(());
                    }
                    self.poll(options, 0, PARK_MAX)?;
                }
            }
        }
        self.drain(options)?;
        self.is_cleaned_up = self.recorder.outstanding() == 0;
        Ok(())
    }

    fn run_open(&mut self, options: &LoadOptions, start_ns: u64, per_s: u64) -> Result<(), LoadError> {
        let mut schedule = Schedule::new(options.profile, per_s, options.seed);
        let Span { from_ns, to_ns } = self.recorder.span();
        let sessions = options.logins.len() as u64;
        let mut backlog = Backlog::default();
        let mut polled_ns = start_ns;
        loop {
            self.sample_before(from_ns)?;
            let mut sends = 0;
            let mut is_blocked = false;
            let mut due_ns = start_ns + schedule.due_ns();
            let mut now_ns = self.clock.now_ns();
            while due_ns <= now_ns && due_ns < to_ns && sends < OPEN_SENDS_PER_CYCLE_MAX {
                let session = (schedule.number() % sessions) as usize;
                if !self.send(session, due_ns, now_ns)? {
                    self.recorder.counts.stalls += 1;
                    is_blocked = true;
                    break;
                }
                sends += 1;
                schedule.advance();
                due_ns = start_ns + schedule.due_ns();
                now_ns = self.clock.now_ns();
            }
            if now_ns >= from_ns {
                self.recorder.cycle_ns_max = self.recorder.cycle_ns_max.max(now_ns - polled_ns);
            }
            polled_ns = now_ns;
            if due_ns >= to_ns || now_ns >= to_ns.saturating_add(OVERTIME_NS_MAX) || self.check_interrupt() {
                let unsent_ns = self.recorder.span().to_ns.saturating_sub(due_ns.max(from_ns));
                self.unsent = requests_in(unsent_ns, per_s);
                return Ok(());
            }
            let ahead_ns = due_ns.saturating_sub(now_ns);
            let in_flight = (ahead_ns > 0).then(|| self.recorder.outstanding());
            backlog.cycle(&mut self.pause_meter.pauses, in_flight, now_ns);
            let park = if is_blocked { PARK_MAX } else { Duration::from_nanos(ahead_ns).min(PARK_MAX) };
            let was_idle = self.poll(options, sends, park)?;
            // A window is also full if the generator is slow to read. The venue is the cause only if nothing is unread.
            if is_blocked && was_idle {
                self.recorder.blocked_ns += self.clock.now_ns() - now_ns;
            } else if ahead_ns > 0 {
                self.recorder.blocked_ns = 0;
            }
            self.poll_idle(options, ahead_ns)?;
        }
    }

    /// Returns whether the run is interrupted, and if so ends the measurement.
    #[inline]
    fn check_interrupt(&mut self) -> bool {
        if self.deadline_ns.is_none() && (self.is_interrupted)() {
            let now_ns = self.clock.now_ns();
            self.recorder.interrupt(now_ns);
            self.deadline_ns = Some(now_ns + INTERRUPT_NS_MAX);
        }
        self.deadline_ns.is_some()
    }

    /// Samples the threads' statistics once, shortly before the measurement. This takes about 0.1
    /// ms.
    #[inline]
    fn sample_before(&mut self, from_ns: u64) -> Result<(), LoadError> {
        let is_waiting = self.threads.is_waiting() || self.own_threads.is_waiting();
        if is_waiting && self.clock.now_ns() + SAMPLE_LEAD_NS >= from_ns {
            self.threads.sample_before().map_err(LoadError::Threads)?;
            self.own_threads.sample_before().map_err(LoadError::Threads)?;
        }
        Ok(())
    }

    fn run_closed(&mut self, options: &LoadOptions, start_ns: u64, window: usize) -> Result<(), LoadError> {
        while self.clock.now_ns() < start_ns {
            self.poll(options, 0, PARK_MAX)?;
        }
        let from_ns = self.recorder.span().from_ns;
        loop {
            self.sample_before(from_ns)?;
            let mut sends = 0;
            for session in 0..options.logins.len() {
                while self.recorder.in_flight[session].len() < window && sends < SENDS_PER_CYCLE_MAX {
                    let now_ns = self.clock.now_ns();
                    if now_ns >= self.recorder.span().to_ns {
                        return Ok(());
                    }
                    if !self.send(session, now_ns, now_ns)? {
                        self.recorder.counts.stalls += 1;
                        break;
                    }
                    sends += 1;
                }
            }
            if self.check_interrupt() || (sends == 0 && self.clock.now_ns() >= self.recorder.span().to_ns) {
                return Ok(());
            }
            self.poll(options, sends, PARK_MAX)?;
            self.poll_idle(options, 0)?;
        }
    }

    /// Polls the idle sessions. The next measured request is due in `ahead_ns`.
    #[inline]
    fn poll_idle(&mut self, options: &LoadOptions, ahead_ns: u64) -> Result<(), LoadError> {
        let outstanding = self.recorder.outstanding();
        if let Some(idle) = &mut self.idle {
            idle.poll(options, self.clock.now_ns(), outstanding, ahead_ns)?;
        }
        Ok(())
    }

    /// Waits for the outstanding responses.
    fn drain(&mut self, options: &LoadOptions) -> Result<(), LoadError> {
        self.poll_while(options, |recorder| recorder.outstanding() > 0)
    }

    fn poll_while(&mut self, options: &LoadOptions, is_waiting: fn(&Recorder) -> bool) -> Result<(), LoadError> {
        let silence_ns_max = if options.other_addresses.is_empty() { SILENCE_NS_MAX } else { CLUSTER_SILENCE_NS_MAX };
        let mut progress_ns = self.clock.now_ns();
        while is_waiting(&self.recorder) {
            let outstanding = self.recorder.outstanding();
            self.poll(options, 0, PARK_MAX)?;
            self.check_interrupt();
            let now_ns = self.clock.now_ns();
            if self.recorder.outstanding() < outstanding {
                progress_ns = now_ns;
            }
            if now_ns - progress_ns >= silence_ns_max || self.deadline_ns.is_some_and(|it| now_ns >= it) {
                break;
            }
        }
        Ok(())
    }

    /// Flushes, reads responses, and idles if there was nothing to do. Returns whether it has idled.
    #[inline]
    fn poll(&mut self, options: &LoadOptions, sends: usize, park: Duration) -> Result<bool, LoadError> {
        self.client.flush();
        let work = self.client.poll(&mut self.recorder);
        self.pause_meter.cycle();
        if !self.recorder.recovering.is_empty() {
            self.sent.recover(&mut self.client, &mut self.recorder);
        }
        if let Some(server) = &mut self.server {
            server.poll(self.clock.now_ns());
        }
        if let Some((session, why)) = self.recorder.ended() {
            let user = user_of(options, session);
            return Err(LoadError::Ended { session, user, why });
        }
        if let Some((session, refusal)) = self.recorder.refused() {
            let symbols =
                options.markets.iter().map(|market| market.symbol.trim_ascii_end().escape_ascii().to_string());
            let symbols = Vec::from_iter(symbols).join(",");
            return Err(LoadError::Refused { session, user: user_of(options, session), symbols, refusal });
        }
        let is_idle = work == 0 && sends == 0;
        if is_idle {
            match options.idle {
                Idle::Spin => std::hint::spin_loop(),
                Idle::Yield => std::thread::yield_now(),
                Idle::Park => self.client.wait(park),
            }
        }
        Ok(is_idle)
    }

    /// Sends the session's next request, which was due at `due_ns`. Returns false if the window or
    /// send buffer is full.
    #[inline]
    fn send(&mut self, session: usize, due_ns: u64, now_ns: u64) -> Result<bool, LoadError> {
        if !self.recorder.in_flight[session].has_capacity() {
            return Ok(false);
        }
        let mut held = self.held[session].take().unwrap_or_else(|| {
            let mut message = [0; REQUEST_LENGTH_MAX];
            let written = self.requests.next(session, &mut message);
            Held { pending: Pending::new(written, due_ns), length: written.length, message }
        });
        held.pending.due_ns = due_ns;
        match self.transmit(session, &held, now_ns) {
            Ok(()) => Ok(true),
            Err(SendError::Full { .. } | SendError::NotLoggedIn { .. }) => {
                // Retried later. If the session has ended, the next cycle reports that.
                self.held[session] = Some(held);
                Ok(false)
            }
            Err(SendError::TooLong { length, .. }) => unreachable!("own request of {length} bytes"),
        }
    }

    /// Queues and records a request. It must not overtake those that a recovering session sends again.
    #[inline]
    fn transmit(&mut self, session: usize, request: &Held, now_ns: u64) -> Result<(), SendError> {
        if self.recorder.recovering.contains_key(&session) {
            return Err(SendError::NotLoggedIn { session });
        }
        self.client.send(session, &request.message[..request.length], now_ns)?;
        let in_flight = self.recorder.in_flight[session].len();
        self.sent.push(session, in_flight, request.message, request.length);
        self.recorder.handle_sent(session, request.pending, now_ns);
        Ok(())
    }

    pub(super) fn finish(mut self, options: &LoadOptions, setting: Setting) -> LoadOutcome {
        let server = self.server.take().map(ServerSampler::finish);
        if let Some(idle) = self.idle.take() {
            idle.leave();
        }
        self.client.log_out_all(&mut self.recorder);
        let report = LoadReport::new(
            options,
            setting,
            &self.recorder,
            Observed {
                fingerprints: self.requests.fingerprints(),
                stats: *self.client.driver().stats(),
                server,
                threads: self.threads.finish(),
                own_threads: self.own_threads.finish(),
                pauses: self.pauses,
                unsent: self.unsent,
                has_left_orders: !self.is_cleaned_up,
                is_interrupted: self.deadline_ns.is_some(),
            },
        );
        LoadOutcome { report, recorder: self.recorder }
    }
}

/// The user of a session that sends.
fn user_of(options: &LoadOptions, session: usize) -> String {
    let login = options.logins.get(session);
    login.map(entry::user_name).unwrap_or_default()
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX / 4)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::echo::{EchoOptions, EchoServer};
    use crate::load::recorder::Recovery;
    use crate::load::stream::Market;
    use lockstep_net::DriverKind;
    use lockstep_wire::soup::Login;

    /// Regression: an overload run ended with an order that had not fitted into the send buffer. The venue ignored its
    /// cancel, and the clean-up then waited five seconds after each further window of cancels.
    #[test]
    fn the_clean_up_sends_a_held_order_before_its_cancel() {
        let address = "127.0.0.1:0".parse().unwrap();
        let driver = DriverKind::Epoll;
        let echo = EchoOptions { address, driver, core: None, idle: Idle::Park, limits: Limits::default() };
        let echo = EchoServer::start(echo).unwrap();
        let logins = vec![Login::new("LD1", "SECRET", 0).unwrap()];
        let pace = Pace::Rate { per_s: 1 };
        let options = LoadOptions::parked(
            &[echo.address()],
            logins,
            vec![Market::plain(*b"TEST    ")],
            pace,
            Duration::from_secs(1),
        );
        let mut load =
            Load::log_in(&options, AnyDriver::new(driver, &Limits::default()).unwrap(), Clock::start(), &|| false)
                .unwrap();
        // Nothing is sent while a session recovers.
        load.recorder.recovering.insert(0, Recovery::SendQuery);
        assert!(!load.send(0, 0, 0).unwrap() && load.held[0].is_some());
        load.recorder.recovering.clear();
        load.clean_up(&options).unwrap();
        assert!(load.held[0].is_none());
    }
}
