//! The operator's helper: sends definitions, day changes and commands to the log, and watches the clock and the disks.
//!
//! It writes records into a ring of its own, like a gateway, and changes nothing by itself.

use crate::admin::submit::Submitter;
use crate::admin::{AdminServer, CommandContext, Prepared};
use lockstep_api::admin::protocol::{Command, Outcome};
use lockstep_api::proposals::{OPERATOR, Proposal};
use lockstep_journal::storage::Storage;
use lockstep_pipeline::poison::{Skip, skip_record};
use lockstep_pipeline::queries::RecordResult;
use lockstep_record::{LogIndex, Term};
use lockstep_runtime::agent::{Now, Stop};
use lockstep_runtime::clock::ClockWatch;
use lockstep_runtime::fatal::Fatal;
use lockstep_runtime::helper::{Helper, Wake};
use lockstep_runtime::poll::SharedInterests;
use lockstep_runtime::signals;
use lockstep_runtime::sleeper::Sleeper;
use lockstep_runtime::task::{Steps, Task};
use lockstep_storage::recovery::Unlogged;
use std::collections::VecDeque;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// Time between two checks of schedule, clock and disks. Signals and requests on the admin socket wake the helper at
/// once.
const PERIOD: Duration = Duration::from_secs(1);
/// Time between two checks while a change of the day is near, or while the log fills the disk quickly.
const PERIOD_MIN: Duration = Duration::from_millis(100);

/// In a group: between two looks whether this node leads. On its thread the helper sleeps longer, because consensus wakes it.
const TERM_PAUSE: Duration = Duration::from_millis(5);
/// At the start, the pause between two checks whether this node leads.
const LEAD_PAUSE: Duration = Duration::from_millis(1);

/// The operator's helper.
#[derive(Debug)]
pub struct OperatorHelper {
    task: Task,
    sleeper: Sleeper,
    interests: SharedInterests,
}

/// The parts from which the helper is built.
#[derive(Debug)]
pub struct OperatorParts {
    pub context: CommandContext,
    /// `None`: the admin socket is not served.
    pub server: Option<AdminServer>,
    /// The first records that the node sends to the log.
    pub opening: Vec<Proposal>,
    /// Decisions about records that the log does not have yet.
    pub skips: Skips,
    /// The last batch that recovery has applied.
    pub begun: LogIndex,
    pub commands: Commands,
    pub stop: Arc<Stop>,
    /// The steps with which `context` waits.
    pub steps: Steps,
    /// Signals and the stop wake the helper through it.
    pub sleeper: Sleeper,
}

impl OperatorHelper {
    pub fn new(parts: OperatorParts) -> Self {
        let interests = parts.server.as_ref().map(AdminServer::interests);
        let (context, steps) = (parts.context, parts.steps.clone());
        let side = Side {
            server: parts.server,
            commands: parts.commands,
            stop: parts.stop,
            steps: parts.steps,
        };
        Self {
            task: Task::new(
                steps,
                side.run(context, parts.skips, parts.opening, parts.begun),
            ),
            sleeper: parts.sleeper,
            interests: interests.unwrap_or_default(),
        }
    }
}

impl Helper for OperatorHelper {
    fn name(&self) -> &'static str {
        "operator"
    }

    fn do_work(&mut self, now: Now) -> Wake {
        self.task.do_work(now)
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "the simulator never calls `sleep`"
    )]
    fn sleep(&mut self, timeout: Duration) {
        if timeout < TERM_PAUSE {
            // It waits for the engine's answer, and new requests wait until it has finished.
            std::thread::sleep(timeout);
        } else {
            let timeout = timeout.max(PERIOD_MIN);
            self.interests.sleep(&self.sleeper, timeout);
        }
    }
}

/// Passes commands to the helper without the admin socket, for tests and the simulator.
#[derive(Clone, Debug, Default)]
pub struct Commands(Arc<Mutex<VecDeque<Given>>>);

#[derive(Debug)]
struct Given {
    command: Command,
    identity: String,
    outcome: Sender<Outcome>,
}

impl Commands {
    fn waiting(&self) -> MutexGuard<'_, VecDeque<Given>> {
        self.0.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// Has a command executed with this identity at the helper's next step.
    pub fn give(&self, command: Command, identity: &str) -> Receiver<Outcome> {
        let (outcome, told) = channel();
        self.waiting().push_back(Given {
            command,
            identity: identity.to_owned(),
            outcome,
        });
        told
    }

    async fn carry_out(&self, context: &mut CommandContext) {
        loop {
            let Some(given) = self.waiting().pop_front() else {
                return;
            };
            let outcome = context.execute(&given.command, &given.identity).await;
            // The sender need not wait for the result.
            let _ = given.outcome.send(outcome);
        }
    }
}

/// How long the helper may sleep if nobody wakes it.
fn pause(context: &CommandContext) -> Duration {
    let then_ns = context.venue_now_ns() + PERIOD.as_nanos() as u64;
    match context.schedule.is_due_by(then_ns) {
        true => PERIOD_MIN,
        false => context.space.next_look().clamp(PERIOD_MIN, PERIOD),
    }
}

/// Takes the numbers of the records that were taken out, and of those that say so.
type NoteLogged = Box<dyn Fn(&[(u64, u64)]) -> Result<(), Fatal> + Send + Sync>;

/// Decisions of operators about records, made while the node was stopped. The log gets them first.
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
        Self {
            skips: unlogged.skips.clone(),
            note: Box::new(move |logged| unlogged.mark_logged(logged)),
        }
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
            tracing::warn!(
                "the next start writes an operator's decision into the log again: {fatal}"
            );
        }
    }
}

struct Side {
    server: Option<AdminServer>,
    commands: Commands,
    stop: Arc<Stop>,
    steps: Steps,
}

impl Side {
    /// Sends the records of the start to the log. Then opens and closes days as scheduled and executes commands, until
    /// the node stops.
    async fn run(
        mut self,
        mut context: CommandContext,
        skips: Skips,
        opening: Vec<Proposal>,
        begun: LogIndex,
    ) {
        let mut has_begun = false;
        let is_cluster = context.config.cluster.is_enabled();
        let mut prepared = None;
        if is_cluster {
            // Clients are told who leads.
            context.status.set_logins_settled();
            prepared = Some(Prepared {
                index: begun,
                proposals: opening,
            });
        } else if !self.open(&mut context, skips, opening).await {
            return;
        }
        let mut term = None;
        let mut clock = ClockWatch::default();
        let mut has_said_hangup = false;
        let mut next_look_ns = 0;
        while !self.stop.is_requested() {
            if is_cluster {
                // While the engine waits before a record, the leader cannot serve clients. It only takes the operator's decision.
                if term != context.status.leading() && context.status.held().is_none() {
                    term = self
                        .follow_leadership(&mut context, term, prepared.take())
                        .await;
                    next_look_ns = 0;
                }
                context.watch_group(self.now()).await;
            }
            let now = self.now();
            if !is_cluster || now.monotonic_ns >= next_look_ns {
                let until_next = match is_cluster && term.is_none() {
                    true => context.watch_disks(now),
                    false if !self.look(&mut context, &mut clock).await => return,
                    false => pause(&context),
                };
                next_look_ns = now.monotonic_ns + until_next.as_nanos() as u64;
            }
            context.submitter.report_late();
            // The term's first batch carries out what was due before it.
            if !has_begun && !is_cluster && context.status.applied().index > begun {
                has_begun = true;
                context.say_what_is_closed().await;
            }
            if signals::take_reload_request() {
                if !signals::is_hangup_a_closed_terminal() {
                    reload_on_signal(&mut context).await;
                } else if !std::mem::replace(&mut has_said_hangup, true) {
                    tracing::warn!(
                        "SIGHUP is ignored: the venue was started from a terminal, which may have been closed; use `lockstep admin reload --apply`"
                    );
                }
            }
            self.commands.carry_out(&mut context).await;
            if let Some(server) = &mut self.server {
                server.serve(&mut context).await;
            }
            let at_most = if is_cluster { TERM_PAUSE } else { PERIOD };
            self.steps.pause(pause(&context).min(at_most)).await;
        }
        context.submitter.report_late();
    }

    fn now(&self) -> Now {
        Now {
            monotonic_ns: self.steps.now_ns(),
        }
    }

    /// The node's role has changed. Returns the term in which it leads now and serves clients.
    async fn follow_leadership(
        &self,
        context: &mut CommandContext,
        before: Option<Term>,
        prepared: Option<Prepared>,
    ) -> Option<Term> {
        if let Some(term) = before {
            tracing::warn!(%term, "cluster: this node does not lead any more");
        }
        let term = context.status.leading()?;
        let begun_ns = self.steps.now_ns();
        if !context.begin_term(term, &self.steps, prepared).await {
            return None;
        }
        let after_ms = (self.steps.now_ns() - begun_ns) / 1_000_000;
        tracing::info!(%term, after_ms, "cluster: this node leads and serves clients");
        if context.status.leader_history.follows_outage() {
            context.say_what_is_closed().await;
        }
        Some(term)
    }

    /// Puts in order what is due by the calendar and by the disks. False if the node stops first.
    async fn look(&self, context: &mut CommandContext, clock: &mut ClockWatch) -> bool {
        let due = context.schedule.due(context.venue_now_ns());
        clock.check(context.clock_ahead_ns());
        let now = self.now();
        if !context.submitter.push(&due).await {
            return false;
        }
        match context.space.look(now, context.platform.wall_ns()) {
            Some(record) => context.submitter.push(&[record]).await,
            None => true,
        }
    }

    /// Sends the records of the start, and puts the logins into force whose definitions were accepted. Returns false if
    /// the node stops first.
    async fn open(
        &self,
        context: &mut CommandContext,
        skips: Skips,
        opening: Vec<Proposal>,
    ) -> bool {
        // Only a leader accepts records.
        while context.status.leading().is_none() {
            if self.stop.is_requested() {
                return false;
            }
            self.steps.pause(LEAD_PAUSE).await;
        }
        skips.log(&mut context.submitter).await;
        let records: Vec<_> = opening.iter().map(|p| p.record.clone()).collect();
        let results = context.submitter.submit_at_start(&records, OPERATOR).await;
        if self.stop.is_requested() {
            return false;
        }
        let refused =
            |result: &Option<RecordResult>| result.is_none_or(|result| result.refusal.is_some());
        let refused = opening
            .iter()
            .zip(&results)
            .filter(|(_, result)| refused(result));
        context.settle_logins(&refused.filter_map(|(p, _)| p.session).collect());
        context.status.set_logins_settled();
        true
    }
}

/// Reloads because of SIGHUP, like `lockstep admin reload --apply`. The result is in the event log.
async fn reload_on_signal(context: &mut CommandContext) {
    if context.config.cluster.is_enabled() && !context.status.is_serving() {
        tracing::info!(
            "this node does not lead; it reads the configuration file again when it does"
        );
        return;
    }
    match context.reload(true, "SIGHUP").await {
        Ok(done) => {
            let changed = done.restart_needed.join(", ");
            tracing::info!(records = done.records.len(), restart_needed = %changed, "reloaded");
        }
        Err(problem) => tracing::error!(problem = %problem.message, "reload failed"),
    }
}
