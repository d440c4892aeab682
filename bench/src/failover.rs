//! `lockstep bench failover`: how long clients wait when the leader of a group dies, hangs or hands over.
//!
//! Three nodes run as processes on this machine, with parked threads. Clients trade all the time. They are told nothing of
//! the change, and find the next leader by themselves.

mod promotion;

use crate::measure::latency::{Latency, Summary};
use crate::measure::setting::Setting;
use clap::{Args, ValueEnum};
use lockstep_api::admin::client::{AdminClient, ClientError};
use lockstep_api::admin::protocol::{Command, TransferLeadership, TransferView};
use lockstep_journal::storage::Volatility;
use lockstep_runtime::counters::CounterId;
use lockstep_testkit::cluster::{Cluster, LAYOUT};
use lockstep_testkit::reconnect::{ReconnectError, ReconnectingClients};
use lockstep_testkit::standby::StandbyError;
use lockstep_testkit::venue::{VenueError, VenueOptions};
use serde::Serialize;
use std::fmt;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use thiserror::Error;

const NODES: usize = 3;
const PATIENCE: Duration = Duration::from_secs(60);
/// Clients trade for this time between a node's return and the next event. The time differs from event to event, so that
/// the events do not always hit the same phase of heartbeats and writes.
const CALM_MS: u64 = 250;

#[derive(Clone, Debug, Args)]
pub struct FailoverArguments {
    /// What happens to the leader
    #[arg(long, value_enum, default_value_t = Event::Kill)]
    event: Event,
    /// How often
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    times: u32,
    /// Sessions that trade, each over a connection of its own
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    sessions: u32,
    /// `durable` or `replicated`
    #[arg(long, default_value = "durable", value_parser = ["durable", "replicated"])]
    policy: String,
    /// A folder for the nodes; it must not exist [default: bench-TIME in the build's target folder, or here]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    #[arg(long)]
    pub json: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum, Serialize)]
#[serde(rename_all = "snake_case")]
enum Event {
    /// SIGKILL; the node starts again afterwards
    Kill,
    /// SIGSTOP: the process hangs, and its connections stay
    Freeze,
    /// An operator hands leadership over
    Transfer,
    /// A site with one node is lost, and an operator lets the standby of another site go on alone
    Promote,
}

impl Event {
    /// The longest good p50 and p99, in ms: until the first new acknowledgement, or for a handover of the gap between two.
    const fn bar_ms(self) -> (u64, Option<u64>) {
        match self {
            Self::Kill => (30, Some(250)),
            Self::Freeze => (150, Some(400)),
            Self::Transfer => (10, None),
            Self::Promote => (50, Some(50)),
        }
    }
}

/// 99 % of the sessions trade again within this time after a kill.
const ALL_BACK_MS: u64 = 1_000;

/// A kill is then judged by the sessions' return alone: so many new connections at once delay the first order.
fn is_crowd(event: Event, sessions: u32) -> bool {
    event == Event::Kill && sessions >= 100
}

#[derive(Debug, Error)]
pub enum FailoverError {
    #[error(transparent)]
    Venue(#[from] VenueError),
    #[error(transparent)]
    Clients(#[from] ReconnectError),
    #[error("handing over leadership failed: {0}")]
    Admin(#[from] ClientError),
    #[error("{}: {error}", path.display())]
    Folder {
        path: PathBuf,
        error: std::io::Error,
    },
    #[error(transparent)]
    Site(#[from] StandbyError),
    #[error("node {node} did not catch up within {} s", PATIENCE.as_secs())]
    Behind { node: usize },
}

/// All times in ns, from the event on.
#[derive(Debug, Serialize)]
pub struct Report {
    setting: Setting,
    event: Event,
    sessions: u32,
    retry_pause_us: u128,
    /// Until the first session noticed that its connection had ended.
    lost: Summary,
    /// Until the first session has an acknowledgement of the next leader.
    first: Summary,
    /// Between the last acknowledgement of the old leader and the first one of the next.
    gap: Summary,
    /// Until each session has one.
    each: Summary,
    /// Password hashes that the next leader calculated, because it had no proof.
    passwords_hashed: u64,
    /// Whether both figures are as good as issue 18 demands.
    pub is_good: bool,
}

pub fn run(arguments: &FailoverArguments) -> Result<Report, FailoverError> {
    let of_folder = |path: &Path| {
        let path = path.to_owned();
        move |error| FailoverError::Folder { path, error }
    };
    let here = Path::new(".");
    let binary = std::env::current_exe().map_err(of_folder(here))?;
    let path = lockstep_testkit::venue::create_run_dir(arguments.dir.as_deref(), "bench")?;
    eprintln!("everything is in {}", path.display());
    let plan = VenueOptions {
        policy: match arguments.policy.as_str() {
            "replicated" => "replicated",
            _ => "durable",
        },
        sessions: arguments.sessions,
        more: LAYOUT.to_owned(),
        allow_volatile: Volatility::of(&path).map_err(of_folder(&path))? != Volatility::Durable,
        open_orders_max: 100_000,
        price_levels_max: 10_000,
        segment_bytes: 16 << 20,
        log_buffer_bytes: 8 << 20,
        default_log_buffer: true,
        ..VenueOptions::default()
    };
    let nodes = match arguments.event {
        Event::Promote => 1,
        _ => NODES,
    };
    let mut group = Cluster::create(&binary, &path, nodes, &plan, "")?;
    (0..nodes).try_for_each(|at| group.start(at))?;
    let clients = ReconnectingClients::new(&group.nodes[0].folder, group.addresses())?;
    let mut run = Run {
        group,
        clients,
        event: arguments.event,
        lost: Latency::new(),
        first: Latency::new(),
        gap: Latency::new(),
        each: Latency::new(),
        passwords_hashed: 0,
    };
    let mut leader = run.clients.await_leader("at the start", None, PATIENCE)?;
    for number in 0..arguments.times {
        if arguments.event == Event::Promote {
            leader = run.lose_site(leader, number)?;
            continue;
        }
        let calm = CALM_MS + u64::from(number) * 37 % 100;
        run.clients.trade(Duration::from_millis(calm))?;
        leader = run.change_leader(run.clients.leader().unwrap_or(leader))?;
        if std::io::stderr().is_terminal() {
            eprintln!("{} of {}", number + 1, arguments.times);
        }
    }
    // A clean stop removes the log buffers. The leader comes last, so that no other one begins a term.
    let nodes = run.group.nodes.len();
    for after in 1..=nodes {
        run.group.stop((leader + after) % nodes)?;
    }
    Ok(run.report(arguments, plan.policy))
}

struct Run {
    group: Cluster,
    clients: ReconnectingClients,
    event: Event,
    lost: Latency,
    first: Latency,
    gap: Latency,
    each: Latency,
    passwords_hashed: u64,
}

impl Run {
    /// Lets the event happen to the leader, waits for the next one, and mends what is broken.
    fn change_leader(&mut self, leader: usize) -> Result<usize, FailoverError> {
        let hashed_before: Vec<u64> = (0..NODES).map(|at| self.hashed(at)).collect();
        // It connects before the time begins.
        let mut operator = match self.event {
            Event::Transfer => Some(self.operator(leader)?),
            _ => None,
        };
        let begun_ns = self.clients.begin();
        match (self.event, &mut self.group.nodes[leader].process) {
            (Event::Kill, Some(process)) => process.kill_now()?,
            (Event::Freeze, Some(process)) => process.freeze()?,
            _ => {}
        }
        if let Some(operator) = &mut operator {
            let command = Command::TransferLeadership(TransferLeadership { to: None });
            let _: TransferView = operator.ask(command, None)?;
        }
        let next = self
            .clients
            .await_leader("after the event", Some(leader), PATIENCE)?;
        let lost_ns = self.clients.lost_ns().unwrap_or(begun_ns);
        self.lost.record(lost_ns.saturating_sub(begun_ns));
        self.gap.record(self.clients.gap_ns().unwrap_or_default());
        let answered = self.clients.answered_ns();
        let waited: Vec<u64> = answered.map(|at| at.saturating_sub(begun_ns)).collect();
        self.first
            .record(waited.iter().copied().min().unwrap_or_default());
        waited.iter().for_each(|ns| self.each.record(*ns));
        self.passwords_hashed += self.hashed(next).saturating_sub(hashed_before[next]);
        match (self.event, &mut self.group.nodes[leader].process) {
            (Event::Kill, _) => {
                self.group.kill(leader)?;
                self.group.start(leader)?;
            }
            (Event::Freeze, Some(process)) => process.thaw()?,
            _ => {}
        }
        self.await_return(leader, next)?;
        Ok(next)
    }

    fn hashed(&self, at: usize) -> u64 {
        self.group.nodes[at].counter(CounterId::PasswordsHashed)
    }

    fn operator(&self, at: usize) -> Result<AdminClient, FailoverError> {
        let folder = &self.group.nodes[at].folder;
        Ok(AdminClient::connect(&folder.admin_socket())?)
    }

    /// Trades until the node has what the leader has now.
    fn await_return(&mut self, node: usize, leader: usize) -> Result<(), FailoverError> {
        let applied = |group: &Cluster, at: usize| group.nodes[at].counter(CounterId::AppliedIndex);
        let (goal, until) = (applied(&self.group, leader), Instant::now() + PATIENCE);
        while applied(&self.group, node) < goal {
            if Instant::now() >= until {
                return Err(FailoverError::Behind { node: node + 1 });
            }
            self.clients.trade(Duration::from_millis(5))?;
        }
        Ok(())
    }

    fn report(&self, arguments: &FailoverArguments, policy: &str) -> Report {
        let (first, each) = (self.first.summary(), self.each.summary());
        let gap = self.gap.summary();
        let (p50_ms, p99_ms) = self.event.bar_ms();
        let judged = match self.event {
            Event::Transfer => &gap,
            Event::Kill | Event::Freeze | Event::Promote => &first,
        };
        let is_fast = judged.p50 <= p50_ms * 1_000_000
            && p99_ms.is_none_or(|p99_ms| judged.p99 <= p99_ms * 1_000_000);
        let are_all_back = self.event != Event::Kill || each.p99 <= ALL_BACK_MS * 1_000_000;
        Report {
            setting: Setting::new(
                "epoll",
                policy,
                match self.event {
                    Event::Promote => "two nodes and the clients on one machine, parked threads",
                    _ => "three nodes and the clients on one machine, parked threads",
                },
            ),
            event: self.event,
            sessions: arguments.sessions,
            retry_pause_us: self.clients.retry_pause().as_micros(),
            lost: self.lost.summary(),
            first,
            gap,
            each,
            passwords_hashed: self.passwords_hashed,
            is_good: (is_fast || is_crowd(self.event, arguments.sessions)) && are_all_back,
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |ns: u64| format!("{}.{}", ns / 1_000_000, ns / 100_000 % 10);
        let event = match self.event {
            Event::Kill => "leader killed",
            Event::Freeze => "leader frozen",
            Event::Transfer => "leadership handed over",
            Event::Promote => "site lost and standby promoted, from the command on",
        };
        let setting = &self.setting;
        writeln!(
            f,
            "{event}, {} times; {} sessions; policy {}; {}; {} cores, {}, build {}",
            self.first.count,
            self.sessions,
            setting.policy,
            setting.layout,
            setting.machine.cores,
            setting.machine.cpu_model,
            setting.build,
        )?;
        writeln!(f, "{:36}{:>9}{:>9}{:>9}", "ms until", "p50", "p99", "max")?;
        let rows = [
            ("the first connection ends", &self.lost),
            ("the first new acknowledgement", &self.first),
            ("the same, since the last old one", &self.gap),
            ("each session has one", &self.each),
        ];
        let rows = rows.into_iter().filter(|(_, row)| row.count > 0);
        for (what, row) in rows {
            let (p50, p99, max) = (ms(row.p50), ms(row.p99), ms(row.max));
            writeln!(f, "{what:36}{p50:>9}{p99:>9}{max:>9}")?;
        }
        let (p50, p99) = self.event.bar_ms();
        let p99 = p99.map_or(String::new(), |p99| format!(", p99 at most {p99}"));
        let first = match self.event {
            Event::Transfer => format!("since the last old one p50 at most {p50} ms"),
            Event::Kill | Event::Freeze | Event::Promote => {
                format!("first p50 at most {p50} ms{p99}")
            }
        };
        let back = format!("99 % of the sessions within {ALL_BACK_MS} ms");
        let bar = match self.event {
            Event::Kill if is_crowd(self.event, self.sessions) => back,
            Event::Kill => format!("{first}; {back}"),
            Event::Transfer | Event::Freeze | Event::Promote => first,
        };
        let verdict = if self.is_good { "reached" } else { "MISSED" };
        writeln!(
            f,
            "passwords hashed by the next leader: {}\nbar: {bar}: {verdict}",
            self.passwords_hashed
        )
    }
}
