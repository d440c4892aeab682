//! `lockstep demo --upgrade`: an operator changes the matching rules of a three-node cluster under
//! load. One change migrates every open order. Another rejects too many orders, and its guard
//! reverts it.

use super::cluster::{ClusterDemo, RATE_PER_S};
use super::{DemoArguments, DemoError, Progress, TIMEOUT, print_line, print_table};
use crate::journal::{self, ArchiveArguments};
use lockstep_api::admin::client::{AdminClient, ClientError};
use lockstep_api::admin::protocol::{
    Command, CommandResult, FeatureEvent, FeatureGuard, FeatureValue, FeatureView, IdempotencyKey, RecordOutcome,
    Request, RevertFeature,
};
use lockstep_runtime::notation::Table;
use lockstep_runtime::signals;
use lockstep_testkit::flow::Response;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

/// Latency is compared in windows of this length before and after a change.
const WINDOW: Duration = Duration::from_millis(250);
/// Reject threshold of the guard on the last change.
const REJECTS_MAX: u32 = 50;

/// One operator command.
struct Step {
    /// When to run it, in percent of the load duration.
    percent: u32,
    what: &'static str,
    command: Command,
    /// The feature's name if it migrates all open orders. It then activates some time after the
    /// request.
    migrates: Option<&'static str>,
}

/// The interval in which a step took effect.
#[derive(Clone, Copy)]
struct Interval {
    requested: Instant,
    done: Instant,
}

const LIMIT: &str = "quantity_max";
/// The feature whose activation is a migration.
const MIGRATION: &str = "reduced_percent_min";

fn steps() -> [Step; 4] {
    let activate = |name: &str, value: &str, guards| {
        Command::ActivateFeature(FeatureValue {
            name: name.to_owned(),
            value: value.to_owned(),
            guards,
            ..FeatureValue::default()
        })
    };
    let guard = FeatureGuard {
        counts: FeatureEvent::Rejects,
        reason: None,
        threshold: REJECTS_MAX,
        window_ns: 10_000_000_000,
        // All sessions of the demo belong to one firm.
        firms: Some(1),
        lifetime_ns: None,
        warn_only: false,
    };
    [
        Step {
            percent: 20,
            what: "activate quantity_max=300",
            command: activate(LIMIT, "300", Vec::new()),
            migrates: None,
        },
        Step {
            percent: 40,
            what: "migration: reduced_percent_min=1",
            command: activate(MIGRATION, "1", Vec::new()),
            migrates: Some(MIGRATION),
        },
        Step {
            percent: 60,
            what: "revert quantity_max",
            command: Command::RevertFeature(RevertFeature {
                symbol: None,
                name: LIMIT.to_owned(),
                at: None,
                default: true,
                planned: false,
            }),
            migrates: None,
        },
        Step {
            percent: 80,
            what: "activate quantity_max=1, guarded",
            command: activate(LIMIT, "1", vec![guard]),
            migrates: None,
        },
    ]
}

pub fn run(binary: &Path, path: &Path, arguments: &DemoArguments) -> Result<(), DemoError> {
    let mut demo = ClusterDemo::start(binary, path, arguments)?;
    print_line(&format!(
        "three nodes under load, node {} is the leader; an operator changes the matching rules",
        demo.leader + 1
    ));
    // The guard is checked on the operator's node. Any other may not have applied the last command yet.
    let socket = demo.cluster.nodes[0].directory.admin_socket();
    let (intervals, responses) = trade(&mut demo, &socket)?;
    table(&steps(), &intervals, &responses);
    let last = intervals[intervals.len() - 1];
    check_guard_reverted(&mut AdminClient::connect(&socket)?, &responses, last)?;
    demo.verify()?;
    print_line("  every change, from the log of one node (`lockstep feature history`):");
    let data = demo.cluster.nodes[demo.leader].directory.data();
    journal::feature_history(&data, &ArchiveArguments::default(), false)
        .map_err(|fatal| DemoError::Feature(fatal.message))
}

fn is_active(node: &mut AdminClient, name: &str) -> Result<bool, ClientError> {
    let features: Vec<FeatureView> = node.ask(Command::ShowFeatures, None)?;
    let mut features = features.iter();
    Ok(features.any(|feature| feature.name == name && feature.since.is_some()))
}

/// Sends commands to the admin socket of any node.
struct Operator(PathBuf);

impl Operator {
    fn command(&self, command: &Command) -> Result<CommandResult, ClientError> {
        let request = Request {
            note: Some("demo".to_owned()),
            // Without a key, the command is not retried.
            idempotency_key: IdempotencyKey::random().ok(),
            ..Request::new(command.clone())
        };
        let reply = AdminClient::connect(&self.0)?.request_with_retries(&request)?;
        CommandResult::try_from(reply).map_err(|e| ClientError::InvalidResponse(e.to_string()))
    }

    fn run_steps(&self, steps: &Receiver<Step>) -> Result<Vec<Interval>, DemoError> {
        let mut intervals = Vec::new();
        for step in steps {
            let requested = Instant::now();
            let mut records = self.command(&step.command)?.records.into_iter();
            // The last step's guard may trip before the node responds.
            let was_applied = [RecordOutcome::Applied, RecordOutcome::Reverted];
            if let Some(record) = records.find(|record| !was_applied.contains(&record.outcome)) {
                return Err(DemoError::Feature(record.reason.unwrap_or_default()));
            }
            if let Some(name) = step.migrates {
                self.await_activation(name)?;
            }
            let done = Instant::now();
            intervals.push(Interval { requested, done });
        }
        Ok(intervals)
    }

    /// Waits until a scheduled feature is active. Any node can report that.
    fn await_activation(&self, name: &'static str) -> Result<(), DemoError> {
        let until = Instant::now() + TIMEOUT;
        while !is_active(&mut AdminClient::connect(&self.0)?, name)? {
            if Instant::now() >= until {
                return Err(DemoError::Feature(format!("{name} was not activated")));
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(())
    }
}

/// Trades while an operator runs each step on schedule. Returns the steps' intervals and the
/// responses to all new orders.
fn trade(demo: &mut ClusterDemo, socket: &Path) -> Result<(Vec<Interval>, Vec<Response>), DemoError> {
    let (load, started) = (demo.load, Instant::now());
    // The operator blocks on each result, so it runs on a separate thread.
    let (sender, receiver) = channel();
    let operator = Operator(socket.to_owned());
    let operator = std::thread::spawn(move || operator.run_steps(&receiver));
    demo.flow.take_responses();
    let mut waiting = steps().into_iter().peekable();
    let mut progress = Progress::new(demo.flow.totals());
    let mut sender = Some(sender);
    // On a busy host, the operator and the guard can outlast the load, and the guard trips only on
    // orders.
    let awaits_guard = || -> Result<bool, DemoError> {
        Ok(started.elapsed() < load + TIMEOUT && is_active(&mut AdminClient::connect(socket)?, LIMIT)?)
    };
    while started.elapsed() < load || !operator.is_finished() || awaits_guard()? {
        let left = load.saturating_sub(started.elapsed()).max(WINDOW);
        let traded = demo.flow.trade(left, RATE_PER_S, &mut |totals| {
            progress.show(totals);
            let is_due = |step: &Step| started.elapsed() >= load * step.percent / 100;
            if let (Some(sender), Some(step)) = (&sender, waiting.next_if(is_due)) {
                // If the operator thread has failed, `join` returns the error.
                let _ = sender.send(step);
            }
            !signals::stop_requested()
        });
        traded.map_err(DemoError::of_clients)?;
        // The operator thread exits when its channel closes.
        sender = sender.filter(|_| waiting.peek().is_some());
        if signals::stop_requested() {
            return Err(DemoError::Interrupted);
        }
        if demo.flow.traders().are_down() {
            return Err(DemoError::Disconnected(demo.flow.totals().disconnects));
        }
    }
    progress.end();
    let intervals = operator.join();
    let intervals = intervals.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    demo.flow.settle(TIMEOUT).map_err(DemoError::of_clients)?;
    Ok((intervals?, demo.flow.take_responses()))
}

/// The clients' latency before and after each change.
fn table(steps: &[Step], intervals: &[Interval], responses: &[Response]) {
    print_line(&format!("latency of a new order in the {} ms before and after each change, in µs", WINDOW.as_millis()));
    let header = ["", "before: p50", "p99", "max", "after: p50", "p99", "max", "rejected"];
    let mut table = Table::new(header).align_numbers();
    for (step, interval) in steps.iter().zip(intervals) {
        let before = between(responses, interval.requested - WINDOW, interval.requested);
        let after = between(responses, interval.requested, interval.done + WINDOW);
        let rejected = after.iter().filter(|response| response.is_rejected).count();
        let (what, rejected) = ([step.what.to_string()], [rejected.to_string()]);
        table.row([&what[..], &figures(&before), &figures(&after), &rejected].concat());
    }
    print_table(&table);
}

fn between(responses: &[Response], from: Instant, until: Instant) -> Vec<Response> {
    let sent = |response: &&Response| (from..until).contains(&response.sent);
    responses.iter().filter(sent).copied().collect()
}

fn figures(responses: &[Response]) -> [String; 3] {
    let mut took: Vec<_> = responses.iter().map(|response| response.took.as_micros()).collect();
    took.sort_unstable();
    let Some(last) = took.len().checked_sub(1) else {
        return ["-"; 3].map(str::to_owned);
    };
    [50, 99, 100].map(|percent| took[last * percent / 100].to_string())
}

/// Checks that the guard, not an operator, reverted the last change.
fn check_guard_reverted(admin: &mut AdminClient, responses: &[Response], interval: Interval) -> Result<(), DemoError> {
    if is_active(admin, LIMIT)? {
        let what = format!("the guard has not reverted {LIMIT} within {TIMEOUT:?}");
        return Err(DemoError::Feature(what));
    }
    let rejected = responses.iter().filter(|a| a.is_rejected && a.sent >= interval.requested);
    let ends = rejected.map(|response| response.sent + response.took);
    let last = ends.max().unwrap_or(interval.done);
    print_line(&format!(
        "  the guard allows {REJECTS_MAX} rejects, and reverted the feature {} ms after the activation request",
        (last - interval.requested).as_millis()
    ));
    Ok(())
}
