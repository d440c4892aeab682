//! The control worker: submits the seed, day changes and commands to the log, and monitors the
//! clock and the disks.
//!
//! Like order entry, it writes records into its own ring and never changes the state directly.

use crate::admin::submit::Submitter;
use crate::admin::{AdminServer, CommandContext};
pub use crate::commands::Commands;
use lockstep_config::proposals::OPERATOR;
use lockstep_journal::storage::Storage;
use lockstep_pipeline::poison::{Skip, skip_record};
use lockstep_record::{LogIndex, Term};
use lockstep_runtime::agent::{Now, Stop};
use lockstep_runtime::clock::ClockWatch;
use lockstep_runtime::fatal::Fatal;
use lockstep_runtime::pulse::Pulse;
use lockstep_runtime::sleeper::{SharedInterests, Sleeper};
use lockstep_runtime::task::{Steps, Task};
use lockstep_runtime::worker::{Wake, Worker};
use lockstep_storage::recovery::Unlogged;
use std::sync::Arc;
use std::time::Duration;

/// Time between two checks of schedule, clock and disks. Requests on the admin socket wake the worker at
/// once.
const PERIOD: Duration = Duration::from_secs(1);
/// Time between two checks while a change of the day is near, or while the log fills the disk quickly.
const PERIOD_MIN: Duration = Duration::from_millis(100);

/// Poll interval for leadership in a cluster. On a real thread the worker sleeps longer, because
/// consensus wakes it.
const TERM_PAUSE: Duration = Duration::from_millis(5);
/// Poll interval for leadership at startup, and until a forwarded command is applied on this node.
const LEAD_PAUSE: Duration = Duration::from_millis(1);
/// The interval between warnings while a standalone node waits for its first records.
const START_WARNING_PERIOD: Duration = Duration::from_secs(5);

/// The control worker: follows the day's schedule and serves the admin socket.
#[derive(Debug)]
pub struct OperatorWorker {
    task: Task,
    sleeper: Sleeper,
    interests: SharedInterests,
    pulse: Arc<Pulse>,
}

/// The parts from which the worker is built.
#[derive(Debug)]
pub struct OperatorParts {
    pub context: CommandContext,
    /// `None`: the admin socket is not served.
    pub server: Option<AdminServer>,
    /// Poison record skips that are not in the log yet.
    pub skips: Skips,
    /// The last batch that recovery has applied.
    pub begun: LogIndex,
    pub commands: Commands,
    pub stop: Arc<Stop>,
    /// The steps with which `context` waits.
    pub steps: Steps,
    /// Wakes the worker on a signal or at shutdown.
    pub sleeper: Sleeper,
}

impl OperatorWorker {
    pub fn new(parts: OperatorParts) -> Self {
        let interests = parts.server.as_ref().map(AdminServer::interests);
        let context = parts.context;
        let steps = parts.steps.clone();
        // Before consensus sends its first report.
        context.report_restart();
        let operator =
            Operator { server: parts.server, commands: parts.commands, stop: parts.stop, steps: parts.steps };
        Self {
            pulse: Arc::clone(&context.status.control_pulse),
            task: Task::new(steps, operator.run(context, parts.skips, parts.begun)),
            sleeper: parts.sleeper,
            interests: interests.unwrap_or_default(),
        }
    }
}

impl Worker for OperatorWorker {
    fn name(&self) -> &'static str {
        "operator"
    }

    fn begin(&mut self) {
        self.pulse.attach();
    }

    fn do_work(&mut self, now: Now) -> Wake {
        self.task.do_work(now)
    }

    #[expect(clippy::disallowed_methods, reason = "the simulator never calls `sleep`")]
    fn sleep(&mut self, timeout: Duration) {
        if timeout < TERM_PAUSE {
            // A command is waiting for the engine, and new requests wait until it has finished.
            std::thread::sleep(timeout);
        } else {
            let timeout = timeout.max(PERIOD_MIN);
            self.interests.sleep(&self.sleeper, timeout);
        }
    }
}

/// How long the worker may sleep unless it is woken.
fn pause(context: &CommandContext) -> Duration {
    let then_ns = context.venue_now_ns() + PERIOD.as_nanos() as u64;
    if context.schedule.is_due_by(then_ns) { PERIOD_MIN } else { context.space.next_check().clamp(PERIOD_MIN, PERIOD) }
}

/// Receives pairs of sequence numbers: a skipped record, and the record that logs the skip.
type NoteLogged = Box<dyn Fn(&[(u64, u64)]) -> Result<(), Fatal> + Send + Sync>;

/// Poison record skips that operators ordered while the node was stopped. They are logged first.
pub struct Skips {
    skips: Vec<Skip>,
    note: NoteLogged,
}

impl std::fmt::Debug for Skips {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.skips.fmt(f)
    }
}

impl Skips {
    pub fn new<S: Storage>(unlogged: Unlogged<S>) -> Self {
        Self { skips: unlogged.skips.clone(), note: Box::new(move |logged| unlogged.mark_logged(logged)) }
    }

    async fn log(&self, submitter: &mut Submitter) {
        let mut logged = Vec::new();
        for skip in &self.skips {
            let record = skip_record(skip.sequence, &skip.by);
            let results = submitter.submit_at_start(&[record], &skip.by).await;
            let result = results.into_iter().flatten().next();
            logged.extend(result.map(|result| (skip.sequence, result.sequence.0)));
        }
        if !logged.is_empty()
            && let Err(fatal) = (self.note)(&logged)
        {
            tracing::warn!("cannot mark a poison record skip as logged; the next start will log it again: {fatal}");
        }
    }
}

struct Operator {
    server: Option<AdminServer>,
    commands: Commands,
    stop: Arc<Stop>,
    steps: Steps,
}

impl Operator {
    /// Submits the startup records. Then opens and closes days as scheduled and executes commands,
    /// until the node stops.
    async fn run(mut self, mut context: CommandContext, skips: Skips, begun: LogIndex) {
        let mut has_begun = false;
        let is_cluster = context.config.cluster.is_enabled();
        if !is_cluster && !self.open(&mut context, skips, begun).await {
            return;
        }
        // A node of a cluster listens before it leads, to redirect clients.
        context.status.set_started();
        let mut term = None;
        let mut clock = ClockWatch::default();
        let mut next_check_ns = 0;
        while !self.stop.is_requested() {
            self.steps.beat();
            context.submitter.flush();
            context.poll_state().await;
            context.report_restart();
            if is_cluster {
                // While the engine holds at a poison record, the leader cannot serve clients. It
                // only accepts the command to skip it.
                if term != context.status.leading() && context.status.held().is_none() {
                    term = self.follow_leadership(&mut context, term).await;
                    next_check_ns = 0;
                }
                context.check_health(self.now()).await;
                context.compare_file().await;
            }
            let now = self.now();
            if !is_cluster || now.monotonic_ns >= next_check_ns {
                let until_next = if is_cluster && term.is_none() {
                    context.check_disks(now)
                } else {
                    self.check(&mut context, &mut clock).await;
                    pause(&context)
                };
                next_check_ns = now.monotonic_ns + until_next.as_nanos() as u64;
            }
            context.submitter.report_late();
            // The term's first batch executes what was due before it.
            if !has_begun && !is_cluster && context.status.applied().index > begun {
                has_begun = true;
                context.log_trading_blockers().await;
            }
            self.serve_requests(&mut context).await;
            while context.forward().await {
                self.serve_requests(&mut context).await;
            }
            let at_most = if context.forwarder.needs_polling(self.steps.now_ns()) {
                LEAD_PAUSE
            } else if is_cluster {
                TERM_PAUSE
            } else {
                PERIOD
            };
            self.steps.pause(pause(&context).min(at_most)).await;
        }
        context.submitter.report_late();
    }

    /// Takes new requests, and delivers the responses to forwarded ones.
    async fn serve_requests(&mut self, context: &mut CommandContext) {
        self.commands.serve(context).await;
        if let Some(server) = &mut self.server {
            server.serve(context).await;
        }
    }

    fn now(&self) -> Now {
        Now { monotonic_ns: self.steps.now_ns() }
    }

    /// Handles a role change. Returns the term in which this node is now leader and serves clients.
    async fn follow_leadership(&self, context: &mut CommandContext, before: Option<Term>) -> Option<Term> {
        if let Some(term) = before {
            tracing::warn!(%term, "cluster: this node is no longer leader");
        }
        let term = context.status.leading()?;
        let begun_ns = self.steps.now_ns();
        if !context.begin_term(term, &self.steps).await {
            return None;
        }
        let after_ms = (self.steps.now_ns() - begun_ns) / 1_000_000;
        tracing::info!(%term, after_ms, "cluster: this node is leader and serving clients");
        if context.status.leader_history.follows_outage() {
            context.log_trading_blockers().await;
        }
        Some(term)
    }

    /// Submits the records that the calendar and the disk monitor require.
    async fn check(&self, context: &mut CommandContext, clock: &mut ClockWatch) {
        context.confirm_roll().await;
        let now_ns = context.venue_now_ns();
        // If the engine times out, the change stays due.
        let may_change_day = context.schedule.is_due_by(now_ns) && context.renew_suspension().await.is_ok();
        let due = if may_change_day { context.schedule.due(now_ns) } else { Vec::new() };
        clock.check(context.clock_ahead_ns());
        context.push_due(&due);
        let record = context.space.check(self.now(), context.platform.wall_ns());
        context.submitter.push(record.as_slice());
    }

    /// Starts a standalone node: seeds a new venue, logs its release, and submits what fell due while the node was
    /// down. Returns false if the node stops first.
    async fn open(&self, context: &mut CommandContext, skips: Skips, begun: LogIndex) -> bool {
        // Only a leader accepts records.
        loop {
            let status = &context.status;
            // The term's first batch may begin a suspension.
            let is_ready = |term: &Term| !status.suspension.is_time_frozen(*term) || status.applied().index > begun;
            if let Some(term) = status.leading().filter(is_ready) {
                context.submitter.begin_term(term);
                if self.await_start_records(context).await && context.establish_suspension(term).await {
                    break;
                }
            }
            if self.stop.is_requested() {
                return false;
            }
            self.steps.pause(LEAD_PAUSE).await;
        }
        skips.log(&mut context.submitter).await;
        while !(self.await_start_records(context).await
            && context.seed().await
            && context.renew_suspension().await.is_ok())
        {
            if self.stop.is_requested() {
                return false;
            }
        }
        context.warn_if_funds_are_volatile().await;
        let mut due = Vec::from_iter(context.standalone_report().await);
        due.extend(context.schedule.due_at_start(context.venue_now_ns()));
        // The first disk space check runs before any client is served.
        due.extend(context.space.check(self.now(), context.platform.wall_ns()));
        context.submitter.submit_at_start(&due, OPERATOR).await;
        self.await_start_records(context).await
    }

    /// A standalone node has nothing else to do until its own disk and engine have taken its first records. Returns
    /// false if it stops first.
    async fn await_start_records(&self, context: &mut CommandContext) -> bool {
        while !self.stop.is_requested() {
            if context.submitter.await_start_records(START_WARNING_PERIOD).await {
                return true;
            }
            tracing::warn!("still starting, waiting for the disk and the engine to take the first records");
        }
        false
    }
}
