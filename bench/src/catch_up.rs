//! `lockstep bench catch-up`: how fast a standby gets and applies millions of records that it lacks, and what that costs the leader and
//! its clients.
//!
//! In each round the standby is stopped, and the leader gets new records. Then clients send a light load twice: once alone, and once
//! while the standby catches up. An echo server under the same load shows whether the host was quiet in this round.

use crate::echo::EchoOptions;
use crate::load::floor::{FloorError, run_floor};
use crate::load::run::{LoadError, LoadOptions, Pace, run as run_load};
use crate::load::schedule::Profile;
use crate::load::stream::{Market, Mix};
use crate::measure::median;
use crate::measure::setting::Setting;
use crate::measure::thread::{Idle, PinError, pin};
use clap::Args;
use lockstep_journal::storage::Volatility;
use lockstep_net::{DriverKind, Limits};
use lockstep_runtime::counters::CounterId;
use lockstep_testkit::cluster::{Cluster, LAYOUT};
use lockstep_testkit::standby::{self, StandbyError};
use lockstep_testkit::venue::{VenueError, VenueOptions, VenueProcess};
use lockstep_wire::soup::{CredentialError, Login};
use serde::Serialize;
use std::fmt;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use thiserror::Error;

/// Places in the group.
const LEADER: usize = 0;
const STANDBY: usize = 1;
const SESSIONS: u32 = 4;
/// Of each session, while the leader gets its records.
const WINDOW: usize = 256;
const FILL_STEP: Duration = Duration::from_secs(1);
const WARM_UP: Duration = Duration::from_millis(100);
/// Between two looks how far the standby is.
const LOOK_PAUSE: Duration = Duration::from_micros(500);
const PATIENCE: Duration = Duration::from_secs(600);

/// The bars of issue 19.
const RECORDS_PER_S_MIN: u64 = 3_000_000;
const LEADER_PERCENT_MAX: f64 = 5.0;
const P99_RATIO_MAX: f64 = 1.5;
/// In a quiet round the p99 of the echo server is at most so many times that of the best round.
const QUIET_RATIO_MAX: f64 = 1.5;

#[derive(Clone, Debug, Args)]
pub struct CatchUpArguments {
    /// Records that the standby lacks in each round; a round needs about 300 bytes of disk for each
    #[arg(long, default_value_t = 10_000_000, value_parser = clap::value_parser!(u64).range(1_000..=1_000_000_000))]
    records: u64,
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=100))]
    rounds: u16,
    /// Requests a second while it catches up
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u64).range(10..=1_000_000))]
    rate: u64,
    /// How long clients send them, in ms; the standby should need longer
    #[arg(long, default_value_t = 1_500, value_parser = clap::value_parser!(u64).range(100..=60_000))]
    load_ms: u64,
    /// One core for the leader and its clients, and one for the standby [default: the kernel chooses]
    #[arg(long, num_args = 2, value_names = ["LEADER", "STANDBY"])]
    cores: Vec<u32>,
    /// A folder for the nodes; it must not exist [default: bench-TIME in the build's target folder, or here]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Keep the folder
    #[arg(long)]
    keep: bool,
    /// Print one JSON object instead of the table
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, Error)]
pub enum CatchUpError {
    #[error(transparent)]
    Venue(#[from] VenueError),
    #[error(transparent)]
    Site(#[from] StandbyError),
    #[error(transparent)]
    Load(#[from] LoadError),
    #[error(transparent)]
    Echo(#[from] FloorError),
    #[error(transparent)]
    Login(#[from] CredentialError),
    #[error(transparent)]
    Pin(#[from] PinError),
    #[error("{}: {error}", path.display())]
    File {
        path: PathBuf,
        error: std::io::Error,
    },
    #[error("the standby did not catch up within {} s: it has record {has} of {goal}", PATIENCE.as_secs())]
    Behind { has: u64, goal: u64 },
}

fn of_file(path: &Path) -> impl Fn(std::io::Error) -> CatchUpError + use<> {
    let path = path.to_owned();
    move |error| CatchUpError::File {
        path: path.clone(),
        error,
    }
}

#[derive(Clone, Debug, Serialize)]
struct Round {
    /// That the standby lacked.
    records: u64,
    /// From the first record that the standby applied until it had all.
    catch_up_ms: u64,
    records_per_s: u64,
    /// Additional time of the leader's agents on a processor, in percent of one core.
    leader_percent: f64,
    alone_p99_ns: u64,
    meanwhile_p99_ns: u64,
    echo_p99_ns: u64,
    /// Whether the standby needed longer than the load. Otherwise the other figures of this round say too little.
    is_whole: bool,
}

#[derive(Debug, Serialize)]
pub struct Report {
    bench: &'static str,
    setting: Setting,
    rate: u64,
    rounds: Vec<Round>,
    /// Medians, of quiet rounds only for the ratio. `None`: there was none.
    records_per_s: u64,
    leader_percent: f64,
    p99_ratio: Option<f64>,
    pub is_good: bool,
}

pub fn run(arguments: &CatchUpArguments) -> Result<Report, CatchUpError> {
    let binary = std::env::current_exe().map_err(of_file(Path::new("this program")))?;
    let path = lockstep_testkit::venue::create_run_dir(arguments.dir.as_deref(), "bench")?;
    eprintln!("everything is in {}", path.display());
    let plan = VenueOptions {
        policy: "replicated",
        sessions: SESSIONS,
        symbols: vec!["DEMO".to_owned()],
        more: LAYOUT.to_owned(),
        allow_volatile: Volatility::of(&path).map_err(of_file(&path))? != Volatility::Durable,
        open_orders_max: 100_000,
        price_levels_max: 10_000,
        segment_bytes: 64 << 20,
        log_buffer_bytes: 64 << 20,
        default_log_buffer: true,
        ..VenueOptions::default()
    };
    let mut run = Run {
        binary: &binary,
        group: Cluster::create(&binary, &path, 1, &plan, "")?,
        arguments,
    };
    run.pin(LEADER)?;
    run.group.start(LEADER)?;
    standby::await_serving(&run.group, LEADER)?;
    standby::add(&mut run.group, LEADER, STANDBY + 1, true)?;
    run.group.stop(STANDBY)?;
    run.pin(STANDBY)?;
    if let Some(core) = arguments.cores.get(STANDBY) {
        // What the standby does beside its agents must not take time from the leader. A process inherits the core of the thread that starts it.
        pin(*core as usize)?;
    }
    let mut rounds = Vec::new();
    for number in 1..=arguments.rounds {
        rounds.push(run.round()?);
        eprintln!("round {number} of {}", arguments.rounds);
    }
    run.group.stop(STANDBY)?;
    run.group.stop(LEADER)?;
    if !arguments.keep {
        fs::remove_dir_all(&path).map_err(of_file(&path))?;
    }
    Ok(Report::new(arguments, rounds))
}

struct Run<'a> {
    binary: &'a Path,
    group: Cluster,
    arguments: &'a CatchUpArguments,
}

/// What a light load has shown.
struct Light {
    p99_ns: u64,
    /// The part of a core that the leader's agents used.
    leader_share: f64,
}

impl Run<'_> {
    /// Puts a node on its core, before it starts. A core can have only one thread of agents.
    fn pin(&mut self, at: usize) -> Result<(), CatchUpError> {
        let folder = &mut self.group.nodes[at].folder;
        if let Some(core) = self.arguments.cores.get(at) {
            let one_thread = format!("{}\ncore = {core}", lockstep_testkit::venue::ONE_THREAD);
            folder.plan.more = folder.plan.more.replace(LAYOUT, &one_thread);
            folder.write_config()?;
        }
        Ok(())
    }

    fn applied(&self, at: usize) -> u64 {
        self.group.nodes[at].counter(CounterId::AppliedSequence)
    }

    fn round(&mut self) -> Result<Round, CatchUpError> {
        self.group.stop(STANDBY)?;
        let had = self.applied(STANDBY);
        self.fill(had + self.arguments.records)?;
        let echo_p99_ns = self.echo()?;
        let alone = self.light()?;
        let goal = self.applied(LEADER);
        let node = &mut self.group.nodes[STANDBY];
        // It may have a small log before it listens.
        node.process = Some(VenueProcess::spawn(self.binary, &node.folder, &[])?);
        let run = &*self;
        // Until then it starts, and applies its own log.
        let (first, begun) = run.await_applied(had + 1)?;
        let (caught_up, meanwhile) = std::thread::scope(|scope| {
            let light = scope.spawn(|| {
                let light = run.light()?;
                Ok::<_, CatchUpError>((light, run.applied(STANDBY) < goal))
            });
            let caught_up = run.await_applied(goal);
            match light.join() {
                Ok(meanwhile) => Ok::<_, CatchUpError>((caught_up?, meanwhile?)),
                Err(panic) => std::panic::resume_unwind(panic),
            }
        })?;
        let (meanwhile, is_whole) = meanwhile;
        let (last, ended) = caught_up;
        let took = (ended - begun).max(LOOK_PAUSE);
        let round = |share: f64| (share * 10_000.0).round() / 100.0;
        Ok(Round {
            records: goal - had,
            catch_up_ms: took.as_millis() as u64,
            records_per_s: ((last - first) as f64 / took.as_secs_f64()) as u64,
            leader_percent: round(meanwhile.leader_share - alone.leader_share),
            alone_p99_ns: alone.p99_ns,
            meanwhile_p99_ns: meanwhile.p99_ns,
            echo_p99_ns,
            is_whole,
        })
    }

    /// Waits until the standby has applied this record. Returns its last record, and when that was.
    fn await_applied(&self, goal: u64) -> Result<(u64, Instant), CatchUpError> {
        let until = Instant::now() + PATIENCE;
        loop {
            let has = self.applied(STANDBY);
            if has >= goal {
                return Ok((has, Instant::now()));
            }
            if Instant::now() > until {
                return Err(CatchUpError::Behind { has, goal });
            }
            std::thread::sleep(LOOK_PAUSE);
        }
    }

    /// Sends as fast as the leader answers, until it has this record.
    fn fill(&self, until: u64) -> Result<(), CatchUpError> {
        let missing = |run: &Self| until.saturating_sub(run.applied(LEADER));
        while missing(self) > 0 {
            // A few records need no whole second.
            let step = match missing(self) {
                few if few < 100_000 => FILL_STEP / 20,
                _ => FILL_STEP,
            };
            let pace = Pace::Window { requests: WINDOW };
            load(&self.options(pace, step)?)?;
        }
        Ok(())
    }

    /// The light load, and what it costs the leader.
    fn light(&self) -> Result<Light, CatchUpError> {
        let process = self.group.nodes[LEADER].process.as_ref();
        let process = process.map_or(0, |process| process.id());
        let (before_ns, begun) = (agents_ns(process), Instant::now());
        let p99_ns = load(&self.light_options()?)?;
        let used_ns = agents_ns(process).saturating_sub(before_ns);
        Ok(Light {
            p99_ns,
            leader_share: used_ns as f64 / begun.elapsed().as_nanos() as f64,
        })
    }

    fn light_options(&self) -> Result<LoadOptions, CatchUpError> {
        let pace = Pace::Rate {
            per_s: self.arguments.rate,
        };
        self.options(pace, Duration::from_millis(self.arguments.load_ms))
    }

    fn echo(&self) -> Result<u64, CatchUpError> {
        let echo = EchoOptions {
            address: SocketAddr::from(([127, 0, 0, 1], 0)),
            driver: DriverKind::Epoll,
            core: self.leader_core(),
            idle: Idle::Park,
            limits: Limits {
                connections_max: SESSIONS,
                ..Limits::default()
            },
        };
        let options = self.light_options()?;
        let outcome = in_thread(|| run_floor(&options, &echo));
        Ok(outcome?.report.all.p99)
    }

    fn leader_core(&self) -> Option<usize> {
        self.arguments.cores.first().map(|core| *core as usize)
    }

    fn options(&self, pace: Pace, duration: Duration) -> Result<LoadOptions, CatchUpError> {
        let node = &self.group.nodes[LEADER];
        let logins = (1..=SESSIONS).map(|session| node.folder.login(session, 0));
        let logins: Vec<Login> = logins.collect::<Result<_, _>>()?;
        Ok(LoadOptions {
            address: node.clients,
            driver: DriverKind::Epoll,
            logins,
            idle_logins: Vec::new(),
            markets: vec![Market {
                symbol: *b"DEMO    ",
                price: 1_000_000,
                tick: 100,
                quantity: 100,
            }],
            pace,
            profile: Profile::Even,
            mix: Mix::default(),
            seed: 1,
            warm_up: WARM_UP,
            duration,
            in_flight_max: 16_384,
            resting_max: 1_000,
            core: self.leader_core(),
            idle: Idle::Park,
            policy: node.folder.plan.policy.to_owned(),
            server_layout: String::new(),
            counters: None,
            venue_pid: None,
        })
    }
}

/// Runs a load in a thread of its own, so that the pinning ends with it.
fn in_thread<T: Send>(run: impl FnOnce() -> T + Send) -> T {
    match std::thread::scope(|scope| scope.spawn(run).join()) {
        Ok(outcome) => outcome,
        Err(panic) => std::panic::resume_unwind(panic),
    }
}

/// Returns the p99 of all answers, in ns.
fn load(options: &LoadOptions) -> Result<u64, CatchUpError> {
    let outcome = in_thread(|| run_load(options));
    Ok(outcome?.report.all.p99)
}

/// How long the agents of a node have been on a processor, in ns.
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

impl Report {
    fn new(arguments: &CatchUpArguments, rounds: Vec<Round>) -> Self {
        let best_ns = rounds.iter().map(|round| round.echo_p99_ns).min();
        let quiet_ns = best_ns.unwrap_or(0) as f64 * QUIET_RATIO_MAX;
        let whole = || rounds.iter().filter(|round| round.is_whole);
        let quiet = whole().filter(|round| round.echo_p99_ns as f64 <= quiet_ns);
        let ratios = quiet.map(|r| r.meanwhile_p99_ns as f64 / r.alone_p99_ns.max(1) as f64);
        let ratios: Vec<f64> = ratios.collect();
        let p99_ratio = (!ratios.is_empty()).then(|| median(ratios));
        let records_per_s = median(rounds.iter().map(|round| round.records_per_s).collect());
        let leader_percent = median(rounds.iter().map(|round| round.leader_percent).collect());
        let layout = match arguments.cores[..] {
            [leader, standby] => {
                format!("leader and clients on core {leader}, standby on core {standby}, parked")
            }
            _ => "two nodes and the clients on one machine, parked threads".to_owned(),
        };
        Self {
            bench: "catch-up",
            setting: Setting::new("epoll", "replicated", &layout),
            rate: arguments.rate,
            records_per_s,
            leader_percent,
            p99_ratio,
            is_good: records_per_s >= RECORDS_PER_S_MIN
                && whole().count() > 0
                && leader_percent <= LEADER_PERCENT_MAX
                && p99_ratio.is_some_and(|ratio| ratio <= P99_RATIO_MAX),
            rounds,
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.setting)?;
        writeln!(
            f,
            "a standby catches up, while clients send {} requests a second",
            self.rate
        )?;
        writeln!(
            f,
            "{:>12}{:>9}{:>12}{:>14}{:>15}{:>15}{:>12}",
            "records", "ms", "records/s", "leader +%", "p99 alone µs", "meanwhile µs", "echo µs"
        )?;
        for round in &self.rounds {
            writeln!(
                f,
                "{:>12}{:>9}{:>12}{:>14.1}{:>15}{:>15}{:>12}{}",
                round.records,
                round.catch_up_ms,
                round.records_per_s,
                round.leader_percent,
                round.alone_p99_ns / 1_000,
                round.meanwhile_p99_ns / 1_000,
                round.echo_p99_ns / 1_000,
                match round.is_whole {
                    true => "",
                    false => "  it had caught up before the load ended: use more --records",
                }
            )?;
        }
        let ratio = self.p99_ratio.map_or_else(
            || "no quiet round".to_owned(),
            |ratio| format!("{ratio:.2}"),
        );
        writeln!(
            f,
            "median: {} records/s (bar: at least {RECORDS_PER_S_MIN}); the leader's agents {:.1} % of a core more (at most \
             {LEADER_PERCENT_MAX}); p99 ratio of quiet rounds {ratio} (at most {P99_RATIO_MAX}): {}",
            self.records_per_s,
            self.leader_percent,
            if self.is_good { "reached" } else { "MISSED" }
        )
    }
}
