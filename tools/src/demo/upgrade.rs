//! `lockstep demo --upgrade`: three nodes trade, and an operator changes the rules of matching between two orders. One change
//! gives every live order a new field. Another one goes too far, and its guard takes it back.

use super::cluster::{ClusterDemo, RATE_PER_S};
use super::{DemoArguments, DemoError, PATIENCE, Progress, say, say_table};
use crate::journal::{self, ArchiveArguments};
use crate::table::Table;
use lockstep_api::admin::client::{AdminClient, ClientError};
use lockstep_api::admin::protocol::{
    Command, CommandResult, FeatureEvent, FeatureGuard, FeatureValue, FeatureView, ProblemCode,
    RecordOutcome, RevertFeature,
};
use lockstep_runtime::signals;
use lockstep_testkit::flow::Response;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

/// The clients' latency is compared in this time before and after a change.
const WINDOW: Duration = Duration::from_millis(250);
/// The guard of the change that goes too far.
const REJECTS_MOST: u32 = 50;

/// What the operator does.
struct Step {
    /// After this part of the load, in percent.
    percent: u32,
    what: &'static str,
    command: Command,
    /// The feature gives all live orders a new field, so it begins later than it is asked for.
    migrates: Option<&'static str>,
}

/// When a step was carried out: between these two moments the feature has changed.
#[derive(Clone, Copy)]
struct Moment {
    asked: Instant,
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
        threshold: REJECTS_MOST,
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
    say(&format!(
        "three nodes trade, and node {} leads; an operator changes how they match",
        demo.leader + 1
    ));
    let nodes = demo.group.nodes.iter();
    let operator = Operator(nodes.map(|node| node.folder.admin_socket()).collect());
    let (moments, answers) = trade(&mut demo, operator)?;
    table(&steps(), &moments, &answers);
    let last = moments[moments.len() - 1];
    let socket = demo.group.nodes[demo.leader].folder.admin_socket();
    guarded(&mut AdminClient::connect(&socket)?, &answers, last)?;
    demo.prove()?;
    say("  every change, from the log of one node (`lockstep feature history`):");
    let data = demo.group.nodes[demo.leader].folder.data();
    journal::feature_history(&data, &ArchiveArguments::default(), false)
        .map_err(|fatal| DemoError::Feature(fatal.message))
}

fn is_active(node: &mut AdminClient, name: &str) -> Result<bool, ClientError> {
    let features: Vec<FeatureView> = node.ask(Command::ShowFeatures, None)?;
    let mut features = features.iter();
    Ok(features.any(|feature| feature.name == name && feature.since.is_some()))
}

/// Gives commands to the node that leads. On a busy machine another one may begin to lead at any time. With the admin sockets of
/// all nodes.
struct Operator(Vec<PathBuf>);

impl Operator {
    fn command(&self, command: &Command) -> Result<CommandResult, ClientError> {
        let until = Instant::now() + PATIENCE;
        for socket in self.0.iter().cycle() {
            let mut node = AdminClient::connect(socket)?;
            match node.ask(command.clone(), Some("demo")) {
                Err(ClientError::Problem(problem))
                    if problem.code == ProblemCode::NotLeader && Instant::now() < until =>
                {
                    std::thread::sleep(Duration::from_millis(1));
                }
                answer => return answer,
            }
        }
        unreachable!("a group has nodes")
    }

    fn carry_out(&self, steps: &Receiver<Step>) -> Result<Vec<Moment>, DemoError> {
        let mut moments = Vec::new();
        for step in steps {
            let asked = Instant::now();
            let mut records = self.command(&step.command)?.records.into_iter();
            // The guard of the last step may act before the node answers.
            let was_applied = [RecordOutcome::Applied, RecordOutcome::Reverted];
            if let Some(record) = records.find(|record| !was_applied.contains(&record.outcome)) {
                return Err(DemoError::Feature(record.reason.unwrap_or_default()));
            }
            if let Some(name) = step.migrates {
                self.await_activation(name)?;
            }
            let done = Instant::now();
            moments.push(Moment { asked, done });
        }
        Ok(moments)
    }

    /// Waits until a planned feature is active. Any node knows this.
    fn await_activation(&self, name: &'static str) -> Result<(), DemoError> {
        let until = Instant::now() + PATIENCE;
        while !is_active(&mut AdminClient::connect(&self.0[0])?, name)? {
            if Instant::now() >= until {
                return Err(DemoError::Feature(format!("{name} was not activated")));
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(())
    }
}

/// Trades, and lets an operator carry out each step at its time. Returns when that was, and the answers to all new orders.
fn trade(
    demo: &mut ClusterDemo,
    operator: Operator,
) -> Result<(Vec<Moment>, Vec<Response>), DemoError> {
    let (load, begun) = (demo.load, Instant::now());
    // The operator waits for each result in a thread of its own, while the clients trade on.
    let (give, given) = channel();
    let operator = std::thread::spawn(move || operator.carry_out(&given));
    demo.flow.take_responses();
    let mut waiting = steps().into_iter().peekable();
    let mut progress = Progress::new(demo.flow.totals());
    let mut give = Some(give);
    // On a busy host the operator and the guard need longer than the load, and the guard acts only on orders.
    let awaits_guard = |demo: &ClusterDemo| -> Result<bool, DemoError> {
        let socket = demo.group.nodes[demo.leader].folder.admin_socket();
        Ok(begun.elapsed() < load + PATIENCE
            && is_active(&mut AdminClient::connect(&socket)?, LIMIT)?)
    };
    while begun.elapsed() < load || !operator.is_finished() || awaits_guard(demo)? {
        let left = load.saturating_sub(begun.elapsed()).max(WINDOW);
        let traded = demo.flow.trade(left, RATE_PER_S, &mut |sums| {
            progress.show(sums);
            let is_due = |step: &Step| begun.elapsed() >= load * step.percent / 100;
            if let (Some(give), Some(step)) = (&give, waiting.next_if(is_due)) {
                // If the operator has given up, its result says why.
                let _ = give.send(step);
            }
            !signals::stop_requested()
        });
        traded.map_err(DemoError::of_clients)?;
        // The operator ends when its channel closes.
        give = give.filter(|_| waiting.peek().is_some());
        if signals::stop_requested() {
            return Err(DemoError::Interrupted);
        }
        if demo.flow.traders().are_down() {
            // Another node leads.
            demo.find_leader()?;
        }
    }
    progress.end();
    let moments = operator.join();
    let moments = moments.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    demo.flow.settle(PATIENCE).map_err(DemoError::of_clients)?;
    Ok((moments?, demo.flow.take_responses()))
}

/// The clients' latency before and after each change.
fn table(steps: &[Step], moments: &[Moment], answers: &[Response]) {
    say(&format!(
        "latency of a new order in the {} ms before and after each change, in µs",
        WINDOW.as_millis()
    ));
    let header = [
        "",
        "before: p50",
        "p99",
        "max",
        "after: p50",
        "p99",
        "max",
        "rejected",
    ];
    let mut table = Table::new(header).align_numbers();
    for (step, moment) in steps.iter().zip(moments) {
        let before = between(answers, moment.asked - WINDOW, moment.asked);
        let after = between(answers, moment.asked, moment.done + WINDOW);
        let rejected = after.iter().filter(|answer| answer.is_rejected).count();
        let (what, rejected) = ([step.what.to_string()], [rejected.to_string()]);
        table.row([&what[..], &figures(&before), &figures(&after), &rejected].concat());
    }
    say_table(&table);
}

fn between(answers: &[Response], from: Instant, until: Instant) -> Vec<Response> {
    let sent = |answer: &&Response| (from..until).contains(&answer.sent);
    answers.iter().filter(sent).copied().collect()
}

fn figures(answers: &[Response]) -> [String; 3] {
    let mut took: Vec<_> = answers
        .iter()
        .map(|answer| answer.took.as_micros())
        .collect();
    took.sort_unstable();
    let Some(last) = took.len().checked_sub(1) else {
        return ["-"; 3].map(str::to_owned);
    };
    [50, 99, 100].map(|percent| took[last * percent / 100].to_string())
}

/// The last change is over although nobody took it back.
fn guarded(admin: &mut AdminClient, answers: &[Response], moment: Moment) -> Result<(), DemoError> {
    if is_active(admin, LIMIT)? {
        let what = format!("the guard has not reverted {LIMIT} within {PATIENCE:?}");
        return Err(DemoError::Feature(what));
    }
    let rejected = answers
        .iter()
        .filter(|a| a.is_rejected && a.sent >= moment.asked);
    let ends = rejected.map(|answer| answer.sent + answer.took);
    let last = ends.max().unwrap_or(moment.done);
    say(&format!(
        "  the guard permits {REJECTS_MOST} rejects, and took the feature back {} ms after the activation was asked for",
        (last - moment.asked).as_millis()
    ));
    Ok(())
}
