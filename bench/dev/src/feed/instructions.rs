//! Instructions per request on the order path of a single node, with and without the feed.
//!
//! The node runs under callgrind, which needs no hardware counters, with the whole order path on one thread. Only that
//! thread counts, and only in user space.

use super::FeedArgs;
use super::venue::{Venue, changes, check_complete};
use anyhow::{Context, Result, bail, ensure};
use lockstep_bench::load::options::Pace;
use lockstep_bench::load::run::run_traced;
use lockstep_bench::measure::clock::Clock;
use lockstep_bench::measure::setting::Setting;
use lockstep_bench::measure::stats::median;
use lockstep_bench::runner::table::{cells, list, report_table};
use lockstep_bench::runner::{Report, Target, progress};
use lockstep_venue_runner::child::WithDeadline;
use lockstep_venue_runner::process::START_MAX;
use serde::Serialize;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fmt, fs};

/// Requests in flight. With 1, each request bears all the costs of a batch.
const WINDOWS: [u16; 2] = [1, 32];
/// Only the order path's profile has this function.
const ORDER_PATH: [&str; 2] = ["EngineAgent", "do_work"];

#[derive(Debug, Serialize)]
pub struct InstructionsReport {
    setting: Setting,
    windows: Vec<Window>,
}

/// Instructions per request in each round.
#[derive(Debug, Serialize)]
struct Window {
    window: usize,
    feed_off: Vec<u64>,
    feed_on: Vec<u64>,
}

pub fn run(args: &FeedArgs, dir: &Path) -> Result<InstructionsReport> {
    let off = Profiled::start(args, &dir.join("off"), false)?;
    let on = Profiled::start(args, &dir.join("on"), true)?;
    // The first requests pay for one-time work.
    for node in [&off, &on] {
        node.measure(args, WINDOWS[1].into())?;
    }
    let mut windows = Vec::from_iter(args.windows(&WINDOWS).into_iter().map(|window| Window {
        window,
        feed_off: Vec::new(),
        feed_on: Vec::new(),
    }));
    for _ in progress::track("rounds", 0..args.rounds) {
        for it in &mut windows {
            it.feed_off.push(off.measure(args, it.window)?);
            it.feed_on.push(on.measure(args, it.window)?);
        }
    }
    let setting = Setting::new("epoll", "local", "one parked thread for the order path, under callgrind");
    Ok(InstructionsReport { setting: setting.with_changes(changes([&off.venue, &on.venue])), windows })
}

struct Profiled {
    venue: Venue,
    pid: u32,
    profiles: PathBuf,
}

impl Profiled {
    fn start(args: &FeedArgs, path: &Path, has_feed: bool) -> Result<Self> {
        let mut venue = Venue::create(args, path, false, has_feed)?;
        let profiles = path.join("profiles");
        fs::create_dir(&profiles)?;
        let mut command = Command::new("valgrind");
        command
            .args(["--tool=callgrind", "--separate-threads=yes", "--compress-strings=no", "--fair-sched=yes"])
            .arg(format!("--callgrind-out-file={}/profile", profiles.display()))
            .arg(&venue.preset.nodes[0].binary);
        let process = venue.preset.nodes[0].spawn(command, &[]);
        let process = process.map_err(|error| anyhow::anyhow!("cannot run valgrind: {error}; install it"))?;
        // Under callgrind, a debug binary needs some 15 s of processor time to start.
        process.wait_listening_for(4 * START_MAX)?;
        let pid = process.id();
        venue.prepare_load()?;
        Ok(Self { venue, pid, profiles })
    }

    /// Returns the instructions per request of one run, including its login and its clean-up.
    fn measure(&self, args: &FeedArgs, requests: usize) -> Result<u64> {
        let options = self.venue.load(0..1, 0, Pace::Window { requests }, args.duration());
        let published = self.venue.wait_published()?;
        self.dump()?;
        let outcome = run_traced(&options, Clock::start(), 0)?;
        let instructions = self.dump()?.context("no profile has the engine: does the binary have symbols?")?;
        check_complete(&outcome)?;
        let requests = outcome.recorder.trace.map_or(0, |trace| trace.len() as u64);
        let messages = self.venue.wait_published()? - published;
        ensure!(
            self.venue.group.is_none() || messages >= requests,
            "{requests} requests caused {messages} ITCH messages"
        );
        Ok(instructions / requests)
    }

    /// Returns the order path's instructions since the last call, if it has run.
    fn dump(&self) -> Result<Option<u64>> {
        let output = Command::new("vgdb").args([&format!("--pid={}", self.pid), "dump"]).output_in_time()?;
        ensure!(output.status.success(), "vgdb failed: {output:?}");
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.profiles)? {
            let path = entry?.path();
            let profile = String::from_utf8_lossy(&fs::read(&path)?).into_owned();
            fs::remove_file(path)?;
            if profile.lines().any(|line| ORDER_PATH.iter().all(|name| line.contains(name))) {
                let total = profile.lines().find_map(|line| line.strip_prefix("totals: "));
                found.push(total.context("a profile has no totals")?.trim().parse()?);
            }
        }
        match found[..] {
            [] | [_] => Ok(found.pop()),
            _ => bail!("{} threads run the engine", found.len()),
        }
    }
}

impl Report for InstructionsReport {
    fn setting(&self) -> Option<&Setting> {
        Some(&self.setting)
    }

    fn targets(&self) -> Vec<Target> {
        let target = |it: &Window| {
            let [off, on] = [&it.feed_off, &it.feed_on].map(|rounds| median(rounds.iter().copied()) as f64);
            Target::at_most(
                &format!("more instructions with {} in flight, %", it.window),
                (on / off - 1.0) * 100.0,
                2.0,
            )
        };
        self.windows.iter().map(target).collect()
    }
}

impl fmt::Display for InstructionsReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = report_table(["in flight", "feed off", "feed on"]);
        for it in &self.windows {
            table.row(cells![it.window, list(&it.feed_off), list(&it.feed_on)]);
        }
        write!(f, "instructions per request on the order path, by round\n{table}")
    }
}
