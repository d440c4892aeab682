//! `bench failover`: measures how long clients wait when a cluster's leader dies, hangs or
//! transfers leadership.
//!
//! Three nodes of the 24/7 preset run on this machine, with parked threads. Clients trade continuously.
//! They are not notified of the change, and must discover the new leader themselves, unless they use a gateway.

mod gateway;
mod promotion;
mod rolling;

use anyhow::{Result, anyhow, bail, ensure};
use clap::{Args, ValueEnum};
use lockstep_admin_api::protocol::{Command, TransferLeadership, TransferView};
use lockstep_bench::load::stream::Market;
use lockstep_bench::measure::latency::{Latency, Summary};
use lockstep_bench::measure::setting::Setting;
use lockstep_bench::measure::thread::join;
use lockstep_bench::preset::{Load, Preset};
use lockstep_bench::runner::options::DirArgs;
use lockstep_bench::runner::table::{cells, decimal, report_table};
use lockstep_bench::runner::{Report, Target, progress};
use lockstep_client::Price;
use lockstep_config::Config;
use lockstep_runtime::counters::CounterId;
use lockstep_runtime::process::signals;
use lockstep_venue_runner::reconnect::{ReconnectError, ReconnectingClients};
use serde::Serialize;
use std::fmt;
use std::path::Path;
use std::time::{Duration, Instant};

const NODES: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(60);
/// The first login of a session needs a password hash.
const LOGIN_TIME_MAX: Duration = Duration::from_millis(200);
const POLL: Duration = Duration::from_millis(1);
/// With fewer samples, p99 is only their maximum, and has no target.
const P99_SAMPLES_MIN: u64 = 100;
/// Minimum trading time between a node's recovery and the next event. Jitter is added, so that
/// events do not always hit the same phase of heartbeats and writes.
const CALM_MS: u64 = 250;

#[derive(Clone, Debug, Args)]
pub struct FailoverArgs {
    /// What happens to the leader
    #[arg(long, value_enum, default_value_t = Event::Kill)]
    event: Event,
    /// The clients trade through a gateway; for `kill` and `freeze`
    #[arg(long)]
    gateway: bool,
    /// Number of events
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    rounds: u32,
    /// Number of trading sessions, each with its own connection
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    sessions: u32,
    /// `durable` or `replicated`
    #[arg(long, default_value = "durable", value_parser = ["durable", "replicated"])]
    policy: String,
    #[command(flatten)]
    dir: DirArgs,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum, Serialize)]
#[serde(rename_all = "snake_case")]
enum Event {
    /// SIGKILL; the node is restarted afterwards
    Kill,
    /// SIGSTOP: the process hangs with its connections open
    Freeze,
    /// An operator transfers leadership
    Transfer,
    /// A single-node site is lost, and an operator force-promotes the standby at another site
    Promote,
    /// The node keeps running: the gateway of a single node hands its connections over to a new process
    Upgrade,
    /// `lockstep upgrade` restarts another node, which takes the leadership for a trial period; only that node uses
    /// --dir
    UpgradeNode,
}

impl Event {
    /// Targets for p50 and p99, in ms: the time until the first new acknowledgement, or for a
    /// transfer the acknowledgement gap, or for an upgrade the slowest response.
    const fn target_ms(self) -> (u64, Option<u64>) {
        match self {
            Self::Kill => (30, Some(250)),
            Self::Freeze => (150, Some(400)),
            Self::Transfer => (10, None),
            Self::Promote => (50, Some(50)),
            Self::Upgrade => (50, None),
            Self::UpgradeNode => (100, Some(100)),
        }
    }
}

/// Target for the p99 of session recovery after a kill.
const SESSION_RECOVERY_MS_MAX: u64 = 1_000;

/// In a login storm, only the session recovery target applies: so many simultaneous connections
/// delay the first order.
fn is_login_storm(event: Event, sessions: u32) -> bool {
    event == Event::Kill && sessions >= 100
}

/// All times are in ns since the event.
#[derive(Debug, Serialize)]
pub struct FailoverReport {
    setting: Setting,
    event: Event,
    sessions: u32,
    gateway: bool,
    disconnects: u64,
    retry_pause_us: u128,
    /// Until the first session detected the disconnect.
    first_disconnect: Summary,
    /// Until the first acknowledgement from the new leader.
    first: Summary,
    /// Between the old leader's last acknowledgement and the new leader's first.
    gap: Summary,
    /// Until each session's first acknowledgement from the new leader.
    session_recovery: Summary,
    /// The duration of an upgrade's pause, as the gateway reports it.
    handover: Summary,
    /// The longest time from an order to its response, during each upgrade.
    slowest_response: Summary,
    /// Password hashes that the new leader calculated because of login cache misses.
    passwords_hashed: u64,
}

pub fn run(arguments: &FailoverArgs) -> Result<FailoverReport> {
    ensure!(
        !arguments.gateway || !matches!(arguments.event, Event::Transfer | Event::Promote),
        "--gateway does not support this event; use --event kill, freeze or upgrade"
    );
    // After Ctrl-C, whichever step comes next fails, because the nodes are gone.
    let explain = |error| if signals::stop_requested() { anyhow!("interrupted") } else { error };
    arguments.dir.with(|dir| measure(arguments, dir).map_err(explain))
}

fn measure(arguments: &FailoverArgs, path: &Path) -> Result<FailoverReport> {
    // Ctrl-C now stops the nodes and removes their files.
    signals::install()?;
    signals::stop_on_hangup()?;
    lockstep_node::descriptors::raise(u64::from(arguments.sessions) + 256)?;
    let binary = std::env::current_exe()?;
    if arguments.event == Event::UpgradeNode {
        return measure_upgrades(arguments, &binary, path);
    }
    let nodes = match arguments.event {
        Event::Promote | Event::Upgrade => 1,
        _ => NODES,
    };
    let mut venue = Preset::cluster(&binary, path, nodes)?;
    let load = start(&mut venue, arguments, &binary)?;
    // The book has no offers, so each IOC order is accepted and then cancelled.
    let Market { symbol, price, quantity, .. } = load.markets[0];
    let order = (symbol, Price(price.cast_signed()), quantity);
    let mut clients = ReconnectingClients::new(&load.logins, order, venue.addresses())?;
    let has_gateway = arguments.gateway || arguments.event == Event::Upgrade;
    if has_gateway {
        venue.start_gateway()?;
        clients.set_gateway(venue.gateway.address);
    }
    let mut run = Run {
        venue,
        clients,
        event: arguments.event,
        first_disconnect: Latency::new(),
        first: Latency::new(),
        gap: Latency::new(),
        session_recovery: Latency::new(),
        handover: Latency::new(),
        slowest_response: Latency::new(),
        passwords_hashed: 0,
    };
    progress::status("logging in".to_owned());
    let mut leader = run.clients.await_leader("at the start", None, TIMEOUT + LOGIN_TIME_MAX * arguments.sessions)?;
    for number in progress::track("rounds", 0..arguments.rounds) {
        if arguments.event == Event::Promote {
            leader = run.lose_site(leader, number)?;
            continue;
        }
        let calm = CALM_MS + u64::from(number) * 37 % 100;
        run.clients.trade(Duration::from_millis(calm))?;
        match arguments.event {
            Event::Upgrade => run.upgrade_gateway(arguments.sessions)?,
            _ if has_gateway => run.change_leader_behind_gateway()?,
            _ => leader = run.change_leader(run.clients.leader().unwrap_or(leader))?,
        }
    }
    Ok(run.report(arguments, has_gateway))
}

/// Starts the nodes, and creates the sessions.
fn start(venue: &mut Preset, arguments: &FailoverArgs, binary: &Path) -> Result<Load> {
    progress::status("starting the nodes".to_owned());
    venue.set_policy(&arguments.policy)?;
    venue.postpone_roll()?;
    let config = Config::load(&venue.nodes[0].config)?;
    let firms = arguments.sessions + config.firms.len() as u32;
    if firms > config.capacity.firms_max {
        venue.set("capacity.firms_max", &firms.to_string())?;
    }
    venue.start_nodes()?;
    venue.prepare_load(binary, arguments.sessions)
}

fn measure_upgrades(arguments: &FailoverArgs, binary: &Path, path: &Path) -> Result<FailoverReport> {
    let rolling::Measured { slowest, disconnects, changes } = rolling::measure(binary, path, arguments)?;
    let layout = "three nodes, of which two in memory, a gateway and the clients on one machine, parked threads";
    let none = || Latency::new().summary();
    Ok(FailoverReport {
        setting: Setting::new("epoll", &arguments.policy, layout).with_changes(changes),
        event: arguments.event,
        sessions: arguments.sessions,
        gateway: true,
        disconnects,
        retry_pause_us: 0,
        first_disconnect: none(),
        first: none(),
        gap: none(),
        session_recovery: none(),
        handover: none(),
        slowest_response: slowest.summary(),
        passwords_hashed: 0,
    })
}

struct Run {
    venue: Preset,
    clients: ReconnectingClients,
    event: Event,
    first_disconnect: Latency,
    first: Latency,
    gap: Latency,
    session_recovery: Latency,
    handover: Latency,
    slowest_response: Latency,
    passwords_hashed: u64,
}

impl Run {
    /// Injects the event, waits for a new leader, and restores the old one.
    fn change_leader(&mut self, leader: usize) -> Result<usize> {
        let hashed_before: Vec<u64> = (0..NODES).map(|at| self.hashed(at)).collect();
        // Connects before the clock starts.
        let mut operator = match self.event {
            Event::Transfer => Some(self.venue.nodes[leader].admin()?),
            _ => None,
        };
        let begun_ns = self.clients.begin();
        self.signal(leader)?;
        if let Some(operator) = &mut operator {
            let command = Command::TransferLeadership(TransferLeadership { to: None, force: false });
            let (transferred, traded) = self.trade_during(|| operator.ask::<TransferView>(command, None));
            transferred?;
            traded?;
        }
        let next = self.clients.await_leader("after the event", Some(leader), TIMEOUT)?;
        let lost_ns = self.clients.lost_ns().unwrap_or(begun_ns);
        self.first_disconnect.record(lost_ns.saturating_sub(begun_ns));
        self.gap.record(self.clients.gap_ns().unwrap_or_default());
        self.record_recovery(begun_ns, self.clients.first_ack_ns().collect());
        self.passwords_hashed += self.hashed(next).saturating_sub(hashed_before[next]);
        self.restore(leader, next)?;
        Ok(next)
    }

    /// Runs an operator's command on another thread. On this one it would stop the clients, which would then timestamp
    /// the old leader's last responses late. Returns its result, and that of the trading.
    fn trade_during<T: Send>(&mut self, command: impl FnOnce() -> T + Send) -> (T, Result<(), ReconnectError>) {
        std::thread::scope(|scope| {
            let command = scope.spawn(command);
            let mut traded = Ok(());
            while traded.is_ok() && !command.is_finished() {
                traded = self.clients.trade(POLL);
            }
            (join(command), traded)
        })
    }

    fn signal(&mut self, leader: usize) -> Result<()> {
        match (self.event, &mut self.venue.nodes[leader].process) {
            (Event::Kill, Some(process)) => process.kill_now()?,
            (Event::Freeze, Some(process)) => process.freeze()?,
            _ => {}
        }
        Ok(())
    }

    /// `acknowledged_ns` has the time of each session's first acknowledgement from the new leader.
    fn record_recovery(&mut self, begun_ns: u64, acknowledged_ns: Vec<u64>) {
        let first_ns = acknowledged_ns.iter().copied().min().unwrap_or_default();
        self.first.record(first_ns.saturating_sub(begun_ns));
        for at_ns in acknowledged_ns {
            self.session_recovery.record(at_ns.saturating_sub(begun_ns));
        }
    }

    fn restore(&mut self, leader: usize, next: usize) -> Result<()> {
        match (self.event, &mut self.venue.nodes[leader].process) {
            (Event::Kill, _) => {
                self.venue.nodes[leader].kill()?;
                self.venue.nodes[leader].start()?;
            }
            (Event::Freeze, Some(process)) => process.thaw()?,
            _ => {}
        }
        self.await_return(leader, next)
    }

    fn hashed(&self, at: usize) -> u64 {
        self.venue.nodes[at].counter(CounterId::PasswordsHashed)
    }

    /// Trades until the node has caught up with the leader's current applied index.
    fn await_return(&mut self, node: usize, leader: usize) -> Result<()> {
        let applied = |venue: &Preset, at: usize| venue.nodes[at].counter(CounterId::AppliedIndex);
        let goal = applied(&self.venue, leader);
        let until = Instant::now() + TIMEOUT;
        while applied(&self.venue, node) < goal {
            if Instant::now() >= until {
                bail!("node {} did not catch up within {TIMEOUT:?}", node + 1);
            }
            self.clients.trade(Duration::from_millis(5))?;
        }
        Ok(())
    }

    fn report(&self, arguments: &FailoverArgs, gateway: bool) -> FailoverReport {
        let first = self.first.summary();
        let session_recovery = self.session_recovery.summary();
        let gap = self.gap.summary();
        FailoverReport {
            setting: Setting::new(
                "epoll",
                &arguments.policy,
                match self.event {
                    Event::Promote => "two nodes and the clients on one machine, parked threads",
                    Event::Upgrade => "a node, a gateway and the clients on one machine, parked threads",
                    _ if gateway => "three nodes, a gateway and the clients on one machine, parked threads",
                    _ => "three nodes and the clients on one machine, parked threads",
                },
            )
            .with_changes(self.venue.changes()),
            event: self.event,
            sessions: arguments.sessions,
            gateway,
            disconnects: self.clients.disconnects(),
            retry_pause_us: self.clients.retry_pause().as_micros(),
            first_disconnect: self.first_disconnect.summary(),
            first,
            gap,
            session_recovery,
            handover: self.handover.summary(),
            slowest_response: self.slowest_response.summary(),
            passwords_hashed: self.passwords_hashed,
        }
    }
}

impl Report for FailoverReport {
    fn setting(&self) -> Option<&Setting> {
        Some(&self.setting)
    }

    fn invalid_reasons(&self) -> Vec<String> {
        let has_failed = self.gateway && self.disconnects > 0;
        Vec::from_iter(has_failed.then(|| "the gateway disconnected a client".to_owned()))
    }

    fn targets(&self) -> Vec<Target> {
        let target = |name: &str, ns: u64, limit_ms: u64| {
            Target::at_most(&format!("{name}, ms"), ns as f64 / 1e6, limit_ms as f64)
        };
        let (name, judged) = match self.event {
            Event::Transfer => ("acknowledgement gap", &self.gap),
            Event::Upgrade | Event::UpgradeNode => ("slowest response", &self.slowest_response),
            Event::Kill | Event::Freeze | Event::Promote => ("first acknowledgement", &self.first),
        };
        let mut targets = Vec::new();
        if !is_login_storm(self.event, self.sessions) {
            let (p50_ms, p99_ms) = self.event.target_ms();
            targets.push(target(&format!("{name}, p50"), judged.p50, p50_ms));
            let p99_ms = p99_ms.filter(|_| judged.count >= P99_SAMPLES_MIN);
            targets.extend(p99_ms.map(|ms| target(&format!("{name}, p99"), judged.p99, ms)));
        }
        if self.event == Event::Kill && self.session_recovery.count >= P99_SAMPLES_MIN {
            targets.push(target("session recovery, p99", self.session_recovery.p99, SESSION_RECOVERY_MS_MAX));
        }
        targets
    }
}

impl fmt::Display for FailoverReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let event = match self.event {
            Event::Kill => "leader killed",
            Event::Freeze => "leader frozen",
            Event::Transfer => "leadership transferred",
            Event::Promote => "site lost and standby promoted, timed from the command",
            Event::Upgrade => "gateway upgraded",
            Event::UpgradeNode => "node upgraded and passed as the leader",
        };
        writeln!(
            f,
            "{event}, {} times; {} sessions, {} disconnects",
            self.first.count + self.slowest_response.count,
            self.sessions,
            self.disconnects
        )?;
        let mut table = report_table(["ms", "p50", "p99", "max"]);
        let rows = [
            ("first disconnect", &self.first_disconnect),
            ("first acknowledgement", &self.first),
            ("acknowledgement gap", &self.gap),
            ("session recovery", &self.session_recovery),
            ("handover", &self.handover),
            ("slowest response", &self.slowest_response),
        ];
        for (name, row) in rows.into_iter().filter(|(_, row)| row.count > 0) {
            let [p50, p99, max] = [row.p50, row.p99, row.max].map(|ns| decimal(ns as f64 / 1e6));
            table.row(cells![name, p50, p99, max]);
        }
        if self.gateway {
            return write!(f, "{table}");
        }
        writeln!(f, "{table}passwords hashed by the new leader: {}", self.passwords_hashed)
    }
}
