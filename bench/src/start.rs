//! `lockstep bench start`: how long a start takes from a snapshot of the previous release, compared with one of this release.
//!
//! One log with many live orders is made, and copied. Each copy gets a snapshot: one from the previous release's program, the
//! other one from this program. Then this program serves both folders by turns. The time runs from the start of the process
//! until it listens for clients.

pub mod restore;

use crate::measure::median;
use crate::measure::setting::Setting;
use clap::Args;
use lockstep_runtime::counters::{CounterId, read_counter};
use lockstep_testkit::venue::{VenueDir, VenueError, VenueOptions, VenueProcess};
use serde::Serialize;
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Instant;
use thiserror::Error;

/// A start from the previous release's snapshot should take at most this many times as long.
const RATIO_MAX: f64 = 1.2;
/// Records in the log for each live order: the number of orders only approaches its target.
const RECORDS_PER_ORDER: u64 = 4;

#[derive(Clone, Debug, Args)]
pub struct StartArguments {
    /// The program of the previous release; without it, this program writes both snapshots, which shows only how much the
    /// machine differs from itself
    #[arg(long, value_name = "PROGRAM")]
    previous: Option<PathBuf>,
    /// Approximate number of live orders
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(100..=1_000_000))]
    live_orders: u32,
    /// Number of starts from each snapshot
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u16).range(1..=100))]
    rounds: u16,
    /// A folder for both venues; it must not exist [default: bench-TIME in the build's target folder, or here]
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
pub enum StartError {
    #[error(transparent)]
    Venue(#[from] VenueError),
    #[error("{}: {error}", path.display())]
    File {
        path: PathBuf,
        error: std::io::Error,
    },
    #[error("`{} {}` ended with {status}: {said}", program.display(), arguments.join(" "))]
    Program {
        program: PathBuf,
        arguments: Vec<String>,
        status: ExitStatus,
        said: String,
    },
    #[error("the start in {} did not use its snapshot; it said:\n{said}", folder.display())]
    NoSnapshot { folder: PathBuf, said: String },
    #[error("the restored venue has record {restored}, and its copy had {applied}")]
    Lost { restored: u64, applied: u64 },
    #[error("one state has {previous} live orders, the other one {same}")]
    Different { previous: u64, same: u64 },
}

fn of_file(path: &Path) -> impl Fn(std::io::Error) -> StartError + use<> {
    let path = path.to_owned();
    move |error| StartError::File {
        path: path.clone(),
        error,
    }
}

#[derive(Debug, Serialize)]
pub struct Report {
    bench: &'static str,
    setting: Setting,
    live_orders: u64,
    /// The program that wrote the previous release's snapshot.
    previous: String,
    /// Each start, in ms.
    from_previous_ms: Vec<u64>,
    from_same_ms: Vec<u64>,
    /// Of the medians.
    ratio: f64,
    /// Whether `ratio` is at most 1.2.
    pub is_good: bool,
}

pub fn run(arguments: &StartArguments) -> Result<Report, StartError> {
    let this = std::env::current_exe().map_err(of_file(Path::new("this program")))?;
    let previous = arguments.previous.clone().unwrap_or_else(|| this.clone());
    let path = lockstep_testkit::venue::create_run_dir(arguments.dir.as_deref(), "bench")?;
    eprintln!("everything is in {}", path.display());
    let [of_previous, same] = ["previous", "same"].map(|name| path.join(name));
    let log = of_previous.join("data");
    let of_log = log.display().to_string();
    let (records, orders) = (
        u64::from(arguments.live_orders) * RECORDS_PER_ORDER,
        arguments.live_orders,
    );
    std::fs::create_dir(&of_previous).map_err(of_file(&of_previous))?;
    let (records, orders) = (records.to_string(), orders.to_string());
    let make = ["bench", "replay", "--rounds", "1", "--folder", &of_log];
    let size = ["--records", &records, "--live-orders", &orders];
    // The previous release may not read a log of this one.
    call(&previous, &[&make[..], &size].concat())?;
    copy(&log.join("journal"), &same.join("data/journal"))?;
    let folders = [venue(&of_previous)?, venue(&same)?];
    for (folder, program) in folders.iter().zip([&previous, &this]) {
        // A snapshot can be used only with the clients' streams, and the first start writes them.
        serve_once(program, folder)?;
        let data = folder.data().display().to_string();
        call(program, &["snapshot", "take", "--in-process", &data])?;
    }
    let mut starts = [Vec::new(), Vec::new()];
    let mut live_orders = [0, 0];
    for round in 0..usize::from(arguments.rounds) {
        for turn in 0..2 {
            let at = (round + turn) % 2;
            let (ms, orders) = start(&this, &folders[at])?;
            starts[at].push(ms);
            live_orders[at] = orders;
        }
    }
    let [previous_orders, same_orders] = live_orders;
    if previous_orders != same_orders {
        return Err(StartError::Different {
            previous: previous_orders,
            same: same_orders,
        });
    }
    if !arguments.keep {
        std::fs::remove_dir_all(&path).map_err(of_file(&path))?;
    }
    let [from_previous_ms, from_same_ms] = starts;
    let [slow, quick] = [&from_previous_ms, &from_same_ms].map(|ms| median(ms.clone()));
    let ratio = slow as f64 / quick.max(1) as f64;
    Ok(Report {
        bench: "start",
        setting: Setting::new("auto", "local", "one thread, parked"),
        live_orders: same_orders,
        previous: match &arguments.previous {
            Some(program) => program.display().to_string(),
            None => "this program".to_owned(),
        },
        from_previous_ms,
        from_same_ms,
        ratio,
        is_good: ratio <= RATIO_MAX,
    })
}

/// Runs a program to its end.
fn call(program: &Path, arguments: &[&str]) -> Result<(), StartError> {
    let output = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .map_err(of_file(program))?;
    if output.status.success() {
        return Ok(());
    }
    Err(StartError::Program {
        program: program.to_owned(),
        arguments: arguments.iter().map(|&word| word.to_owned()).collect(),
        status: output.status,
        said: String::from_utf8_lossy(&output.stderr).into_owned(),
    })
}

/// Copies the files of a folder.
fn copy(from: &Path, to: &Path) -> Result<(), StartError> {
    std::fs::create_dir_all(to).map_err(of_file(to))?;
    for entry in std::fs::read_dir(from).map_err(of_file(from))? {
        let entry = entry.map_err(of_file(from))?;
        if entry.path().is_file() {
            std::fs::copy(entry.path(), to.join(entry.file_name()))
                .map_err(of_file(&entry.path()))?;
        }
    }
    Ok(())
}

/// A configuration that defines nothing: the log has all definitions. The day of the log stays open.
fn venue(path: &Path) -> Result<VenueDir, StartError> {
    let folder = VenueDir::create(path, VenueOptions::default())?;
    let text = format!(
        "[data]\ndirectory = \"data\"\n\n[network]\nlisten = \"127.0.0.1:0\"\n\n\
         [acknowledge]\npolicy = \"local\"\nallow_volatile = true\n\n\
         [day]\nopening = \"operator\"\nafter_outage = \"trade\"\n\n{}\n",
        lockstep_testkit::venue::ONE_THREAD
    );
    let config = folder.config();
    std::fs::write(&config, text).map_err(of_file(&config))?;
    Ok(folder)
}

/// Starts and stops a venue. Returns how long the start took in ms, the number of live orders, and what the process has said.
fn serve_once(program: &Path, folder: &VenueDir) -> Result<(u64, u64, Vec<String>), StartError> {
    let begun = Instant::now();
    // The log's orders are of a past day.
    let mut process = VenueProcess::spawn(program, folder, &["--accept-clock"])?;
    process.wait_listening()?;
    let ms = begun.elapsed().as_millis() as u64;
    let orders = read_counter(&folder.counters(), CounterId::OpenOrders).unwrap_or(0);
    Ok((ms, orders, process.stop()?.lines))
}

/// A start from the snapshot. Returns how long it took in ms, and the number of live orders.
fn start(program: &Path, folder: &VenueDir) -> Result<(u64, u64), StartError> {
    let (ms, orders, said) = serve_once(program, folder)?;
    let mut lines = said.iter();
    if !lines.any(|line| line.contains("from the snapshot after batch")) {
        let (folder, said) = (folder.path.clone(), said.join("\n"));
        return Err(StartError::NoSnapshot { folder, said });
    }
    Ok((ms, orders))
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.setting)?;
        let rows = [
            ("the previous release", &self.from_previous_ms),
            ("this release", &self.from_same_ms),
        ];
        writeln!(f, "{:<24}{:>11}  each start", "snapshot by", "median ms")?;
        for (name, all) in rows {
            let each: Vec<String> = all.iter().map(u64::to_string).collect();
            let middle = median(all.clone());
            writeln!(f, "{name:<24}{middle:>11}  {}", each.join(" "))?;
        }
        writeln!(
            f,
            "{} live orders; the previous release is {}\nratio {:.2}; should be at most {RATIO_MAX}: {}",
            self.live_orders,
            self.previous,
            self.ratio,
            if self.is_good { "good" } else { "too high" }
        )
    }
}
