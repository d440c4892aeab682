//! `lockstep-dev bench catch-up`: measures how fast a standby that lags by millions of records catches up, and
//! what that costs the leader and its clients.
//!
//! Each round stops the standby and appends new records on the leader. Clients then send a light
//! load twice: before and during the catch-up. An echo server under the same load shows whether the
//! host was quiet in that round.

use crate::binary::BinaryArgs;
use anyhow::{Result, bail, ensure};
use clap::Args;
use lockstep_bench::echo::EchoOptions;
use lockstep_bench::load::baseline::run_baseline;
use lockstep_bench::load::options::{LoadOptions, Pace};
use lockstep_bench::load::report::LoadReport;
use lockstep_bench::load::run::run as run_load;
use lockstep_bench::measure::setting::Setting;
use lockstep_bench::measure::stats::median;
use lockstep_bench::measure::thread::{Idle, pin};
use lockstep_bench::measure::thread::{in_own_thread, join};
use lockstep_bench::preset::{HIGH_RATE_LIMIT, Load, ORDER_PATH, Preset};
use lockstep_bench::runner::options::{DirArgs, duration_in};
use lockstep_bench::runner::table::{cells, decimal, report_table};
use lockstep_bench::runner::{Report, Target, progress};
use lockstep_net::{DriverKind, Limits};
use lockstep_runtime::counters::CounterId;
use serde::Serialize;
use std::fmt;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// Node indices in the cluster.
const LEADER: usize = 0;
const STANDBY: usize = 1;
const SESSIONS: u32 = 4;
/// Requests in flight per session while the leader's log is filled.
const WINDOW: usize = 256;
const FILL_STEP: Duration = Duration::from_secs(1);
const WARM_UP: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_micros(500);
const TIMEOUT: Duration = Duration::from_secs(600);

const RECORDS_PER_S_MIN: u64 = 3_000_000;
const LEADER_PERCENT_MAX: f64 = 5.0;
const P99_RATIO_MAX: f64 = 1.5;
/// A round is quiet if the echo server's p99 is at most this multiple of its best round's.
const QUIET_RATIO_MAX: f64 = 1.5;

#[derive(Clone, Debug, Args)]
pub struct CatchUpArgs {
    /// The standby's lag in each round, in records; each needs about 300 bytes of disk
    #[arg(long, value_name = "N", default_value_t = 10_000_000, value_parser = clap::value_parser!(u64).range(1_000..=1_000_000_000))]
    records: u64,
    /// Number of rounds
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=100))]
    rounds: u16,
    /// Requests per second during the catch-up
    #[arg(long, value_name = "N", default_value_t = 2_000, value_parser = clap::value_parser!(u64).range(10..=1_000_000))]
    rate: u64,
    /// Duration of that load; the catch-up should take longer
    #[arg(long, value_name = "DURATION", default_value = "1500ms", value_parser = duration_in(Duration::from_millis(100)..=Duration::from_secs(60)))]
    duration: Duration,
    /// One core for the leader and its clients, and one for the standby [default: the kernel chooses]
    #[arg(long, num_args = 2, value_names = ["CORE", "CORE"])]
    cores: Vec<u32>,
    #[command(flatten)]
    binary: BinaryArgs,
    #[command(flatten)]
    dir: DirArgs,
}

#[derive(Clone, Debug, Serialize)]
struct Round {
    /// The standby's initial lag.
    records: u64,
    /// From the first record that the standby applied until it had caught up.
    catch_up_ms: u64,
    records_per_s: u64,
    /// Additional CPU time of the leader's agents, in percent of one core.
    leader_percent: f64,
    before_p99_ns: u64,
    during_p99_ns: u64,
    echo_p99_ns: u64,
    /// Whether the catch-up outlasted the load. If not, the round's other figures are unreliable.
    covers_load: bool,
    /// Whether host pauses or a late generator have affected p99, before or during the catch-up.
    is_disturbed: bool,
}

#[derive(Debug, Serialize)]
pub struct CatchUpReport {
    setting: Setting,
    rate: u64,
    rounds: Vec<Round>,
    /// Medians over the rounds that cover the load. `p99_ratio` uses only the quiet ones, and is `None` if there was
    /// none.
    records_per_s: u64,
    leader_percent: f64,
    p99_ratio: Option<f64>,
}

pub fn run(arguments: &CatchUpArgs) -> Result<CatchUpReport> {
    arguments.dir.with(|dir| measure(arguments, dir))
}

fn measure(arguments: &CatchUpArgs, path: &Path) -> Result<CatchUpReport> {
    let binary = arguments.binary.path()?;
    let mut venue = Preset::cluster(&binary, path, 1)?;
    venue.set_policy("replicated")?;
    venue.set_all(&[HIGH_RATE_LIMIT])?;
    pin_node(&mut venue, LEADER, arguments)?;
    venue.start_nodes()?;
    let load = venue.prepare_load(&binary, SESSIONS)?;
    venue.add_standby()?;
    venue.nodes[STANDBY].stop()?;
    pin_node(&mut venue, STANDBY, arguments)?;
    let mut run = Run { venue, load, arguments };
    if let Some(core) = arguments.cores.get(STANDBY) {
        // The standby's worker threads must not take CPU time from the leader. A process inherits
        // the affinity of the thread that spawns it.
        pin(*core as usize)?;
    }
    let mut rounds = Vec::new();
    for _ in progress::track("rounds", 0..arguments.rounds) {
        rounds.push(run.round()?);
    }
    let report = CatchUpReport::new(arguments, rounds);
    Ok(CatchUpReport { setting: report.setting.with_changes(run.venue.changes()), ..report })
}

/// Pins a node's order path to its core, from its next start on. A core can run only one agent thread.
fn pin_node(venue: &mut Preset, at: usize, arguments: &CatchUpArgs) -> Result<()> {
    let Some(core) = arguments.cores.get(at) else { return Ok(()) };
    venue.nodes[at].set("thread", &format!(r#"[{{ core = {core}, idle = "park", agents = {ORDER_PATH} }}]"#))
}

struct Run<'a> {
    venue: Preset,
    load: Load,
    arguments: &'a CatchUpArgs,
}

/// Results of a light load.
struct Light {
    p99_ns: u64,
    is_disturbed: bool,
    /// The fraction of a core that the leader's agents used.
    leader_share: f64,
}

impl Run<'_> {
    fn applied(&self, at: usize) -> u64 {
        self.venue.nodes[at].counter(CounterId::AppliedSequence)
    }

    fn round(&mut self) -> Result<Round> {
        self.venue.nodes[STANDBY].stop()?;
        let had = self.applied(STANDBY);
        self.fill(had + self.arguments.records)?;
        let echo_p99_ns = self.echo()?;
        let before = self.light()?;
        let goal = self.applied(LEADER);
        let node = &mut self.venue.nodes[STANDBY];
        // Does not wait for the listener: the standby may already have a small log before it
        // listens.
        node.spawn(Command::new(&node.binary), &[])?;
        let run = &*self;
        // Excludes the standby's start-up and the replay of its own log.
        let (first, begun) = run.await_applied(had + 1)?;
        let (caught_up, during) = std::thread::scope(|scope| {
            let light = scope.spawn(|| {
                let light = run.light()?;
                anyhow::Ok((light, run.applied(STANDBY) < goal))
            });
            let caught_up = run.await_applied(goal);
            let during = join(light);
            anyhow::Ok((caught_up?, during?))
        })?;
        let (during, covers_load) = during;
        let (last, ended) = caught_up;
        let took = (ended - begun).max(POLL_INTERVAL);
        let round = |share: f64| (share * 10_000.0).round() / 100.0;
        Ok(Round {
            records: goal - had,
            catch_up_ms: took.as_millis() as u64,
            records_per_s: ((last - first) as f64 / took.as_secs_f64()) as u64,
            leader_percent: round(during.leader_share - before.leader_share),
            before_p99_ns: before.p99_ns,
            during_p99_ns: during.p99_ns,
            echo_p99_ns,
            covers_load,
            is_disturbed: before.is_disturbed || during.is_disturbed,
        })
    }

    /// Waits until the standby has applied this record. Returns its last applied record and the
    /// time.
    fn await_applied(&self, goal: u64) -> Result<(u64, Instant)> {
        let until = Instant::now() + TIMEOUT;
        loop {
            let has = self.applied(STANDBY);
            if has >= goal {
                return Ok((has, Instant::now()));
            }
            if Instant::now() > until {
                bail!("the standby did not catch up within {TIMEOUT:?}: it has applied record {has} of {goal}");
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Runs a closed loop until the leader has applied this record.
    fn fill(&self, until: u64) -> Result<()> {
        let missing = |run: &Self| until.saturating_sub(run.applied(LEADER));
        while missing(self) > 0 {
            // A small remainder does not need a whole second.
            let step = match missing(self) {
                few if few < 100_000 => FILL_STEP / 20,
                _ => FILL_STEP,
            };
            let pace = Pace::Window { requests: WINDOW };
            load(&self.options(pace, step))?;
        }
        Ok(())
    }

    /// Runs the light load and measures the leader's CPU time.
    fn light(&self) -> Result<Light> {
        let process = self.venue.nodes[LEADER].process.as_ref();
        let process = process.map_or(0, |process| process.id());
        let before_ns = agents_ns(process);
        let begun = Instant::now();
        let report = load(&self.light_options())?;
        let used_ns = agents_ns(process).saturating_sub(before_ns);
        ensure!(used_ns > 0, "cannot read the leader's CPU time from /proc/{process}/task/*/schedstat");
        let is_disturbed = report.is_generator_late || report.spoiled.contains("p99");
        Ok(Light {
            p99_ns: report.all.p99,
            is_disturbed,
            leader_share: used_ns as f64 / begun.elapsed().as_nanos() as f64,
        })
    }

    fn light_options(&self) -> LoadOptions {
        let pace = Pace::Rate { per_s: self.arguments.rate };
        self.options(pace, self.arguments.duration)
    }

    fn echo(&self) -> Result<u64> {
        let echo = EchoOptions {
            address: SocketAddr::from(([127, 0, 0, 1], 0)),
            driver: DriverKind::Epoll,
            core: self.leader_core(),
            idle: Idle::Park,
            limits: Limits { connections_max: SESSIONS, ..Limits::default() },
        };
        let options = self.light_options();
        let outcome = in_own_thread(|| run_baseline(&options, &echo));
        Ok(outcome?.report.all.p99)
    }

    fn leader_core(&self) -> Option<usize> {
        self.arguments.cores.first().map(|core| *core as usize)
    }

    fn options(&self, pace: Pace, duration: Duration) -> LoadOptions {
        let options = self.load.options(&[self.venue.nodes[LEADER].address], pace, duration);
        LoadOptions { driver: DriverKind::Epoll, warm_up: WARM_UP, core: self.leader_core(), ..options }
    }
}

/// Fails unless every request succeeds.
fn load(options: &LoadOptions) -> Result<LoadReport> {
    let report = in_own_thread(|| run_load(options))?.report;
    ensure!(report.faults.is_empty(), "the load on the leader failed: {}", report.faults.join("; "));
    Ok(report)
}

/// CPU time of a node's agent threads, in ns.
fn agents_ns(process: u32) -> u64 {
    let Ok(threads) = fs::read_dir(format!("/proc/{process}/task")) else {
        return 0;
    };
    let time = |thread: fs::DirEntry| {
        let read = |file| fs::read_to_string(thread.path().join(file)).ok();
        let name = read("comm").filter(|name| name.starts_with("agents-"));
        name.and(read("schedstat")?.split(' ').next()?.parse::<u64>().ok())
    };
    threads.flatten().filter_map(time).sum()
}

impl CatchUpReport {
    fn new(arguments: &CatchUpArgs, rounds: Vec<Round>) -> Self {
        let best_ns = rounds.iter().map(|round| round.echo_p99_ns).min();
        let quiet_ns = best_ns.unwrap_or(0) as f64 * QUIET_RATIO_MAX;
        let whole = || rounds.iter().filter(|round| round.covers_load);
        let quiet = whole().filter(|round| !round.is_disturbed && round.echo_p99_ns as f64 <= quiet_ns);
        let ratios = quiet.map(|r| r.during_p99_ns as f64 / r.before_p99_ns.max(1) as f64);
        let ratios: Vec<f64> = ratios.collect();
        let p99_ratio = (!ratios.is_empty()).then(|| median(ratios));
        let records_per_s = median(whole().map(|round| round.records_per_s));
        let leader_percent = median(whole().map(|round| round.leader_percent));
        let layout = match arguments.cores[..] {
            [leader, standby] => {
                format!("leader and clients on core {leader}, standby on core {standby}, parked")
            }
            _ => "two nodes and the clients on one machine, parked threads".to_owned(),
        };
        Self {
            setting: Setting::new("epoll", "replicated", &layout),
            rate: arguments.rate,
            records_per_s,
            leader_percent,
            p99_ratio,
            rounds,
        }
    }
}

impl Report for CatchUpReport {
    fn setting(&self) -> Option<&Setting> {
        Some(&self.setting)
    }

    fn invalid_reasons(&self) -> Vec<String> {
        let is_too_short = !self.rounds.iter().any(|round| round.covers_load);
        Vec::from_iter(is_too_short.then(|| "every catch-up ended before the load: increase --records".to_owned()))
    }

    fn targets(&self) -> Vec<Target> {
        if !self.invalid_reasons().is_empty() {
            return Vec::new();
        }
        let mut targets = vec![
            Target::at_least("records/s", self.records_per_s as f64, RECORDS_PER_S_MIN as f64),
            Target::at_most("leader's extra CPU, % of a core", self.leader_percent, LEADER_PERCENT_MAX),
        ];
        if let Some(ratio) = self.p99_ratio {
            targets.push(Target::at_most("p99, during / before, in quiet rounds", ratio, P99_RATIO_MAX));
        }
        targets
    }
}

impl fmt::Display for CatchUpReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "a standby catches up while clients send {} requests/s", self.rate)?;
        let mut table = report_table([
            "records",
            "ms",
            "records/s",
            "leader CPU +%",
            "p99 before µs",
            "p99 during µs",
            "p99 echo µs",
            "",
        ]);
        for it in &self.rounds {
            let note = if !it.covers_load {
                "caught up before the load ended: increase --records"
            } else if it.is_disturbed {
                "p99 shows host pauses or a late generator"
            } else {
                ""
            };
            table.row(cells![
                it.records,
                it.catch_up_ms,
                it.records_per_s,
                decimal(it.leader_percent),
                it.before_p99_ns / 1_000,
                it.during_p99_ns / 1_000,
                it.echo_p99_ns / 1_000,
                note
            ]);
        }
        table.fmt(f)?;
        if self.p99_ratio.is_none() {
            writeln!(f, "the p99 figures are not valid: no quiet round lasted as long as the load")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Command, FromArgMatches};
    use lockstep_bench::runner::Verdict;

    const WHOLE: Round = Round {
        records: 10_000_000,
        catch_up_ms: 2_000,
        records_per_s: 5_000_000,
        leader_percent: 20.0,
        before_p99_ns: 100,
        during_p99_ns: 120,
        echo_p99_ns: 50,
        covers_load: true,
        is_disturbed: false,
    };

    /// Regression: short catch-ups diluted the leader's CPU share, and a host pause was blamed on the catch-up.
    #[test]
    fn only_undisturbed_rounds_that_outlast_the_load_count() {
        let matches = CatchUpArgs::augment_args(Command::new("catch-up")).get_matches_from(["catch-up"]);
        let report =
            |rounds: &[Round]| CatchUpReport::new(&CatchUpArgs::from_arg_matches(&matches).unwrap(), rounds.to_vec());
        let short = Round { leader_percent: 4.0, covers_load: false, ..WHOLE };
        let paused = Round { during_p99_ns: 5_000, is_disturbed: true, ..WHOLE };
        let mixed = report(&[short.clone(), short.clone(), short.clone(), paused, WHOLE]);
        assert_eq!((mixed.leader_percent, mixed.p99_ratio, mixed.verdict()), (20.0, Some(1.2), Verdict::TargetMissed));
        assert_eq!(report(&[short]).verdict(), Verdict::Invalid);
    }
}
