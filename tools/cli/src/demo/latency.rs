//! The demo's latency table: one closed-loop session for each acknowledgement policy.
//!
//! It shows only the order of magnitude. For real measurements use `lockstep bench`, which has an
//! open-loop load and a baseline.

use super::output::{log_line, print_line, print_table};
use super::{BUILD_NOTE, DemoError, log_changes, single_node};
use anyhow::{Result, ensure};
use lockstep_bench::load::options::{LoadOptions, Pace};
use lockstep_bench::load::report::LoadReport;
use lockstep_bench::load::run::run;
use lockstep_bench::measure::latency::us;
use lockstep_bench::measure::pauses::Pauses;
use lockstep_bench::measure::thread::{Idle, in_own_thread};
use lockstep_bench::preset::{HIGH_RATE_LIMIT, Load, ORDER_PATH, Preset};
use lockstep_runtime::notation::Table;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

const WARM_UP: Duration = Duration::from_millis(300);
const DURATION: Duration = Duration::from_millis(1000);

/// Which cores the venue and the load use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cores {
    /// One for the venue, one for the load, both spinning.
    Two,
    /// Both share one core and sleep when they are idle.
    Shared,
}

impl Cores {
    pub fn of_this_machine() -> Self {
        match std::thread::available_parallelism() {
            Ok(cores) if cores.get() >= 2 => Self::Two,
            _ => Self::Shared,
        }
    }

    /// Sets the venue's threads, and a rate limit that one client does not reach.
    pub fn tune(self, venue: &mut Preset) -> Result<()> {
        if self == Self::Two {
            venue.set("thread", &format!(r#"[{{ core = 1, idle = "spin", agents = {ORDER_PATH} }}]"#))?;
        }
        venue.set_all(&[HIGH_RATE_LIMIT])
    }

    pub fn describe(self) -> &'static str {
        match self {
            Self::Two => "venue on core 1, client on core 0, both spinning",
            Self::Shared => "venue and client share the cores and sleep when idle",
        }
    }
}

/// Measures separate venues in the new directory `path`, and prints the table. A failed measurement does not fail the
/// demo.
pub fn print(binary: &Path, path: &Path) -> Result<(), DemoError> {
    let cores = Cores::of_this_machine();
    log_line(cores.describe());
    print_line(&format!("\nRound trip of one order at a time, in microseconds{BUILD_NOTE}:"));
    let mut table = Table::new(["policy", "driver", "orders/s", "p50", "p99", "p99.9", "max"]).align_numbers();
    let mut pauses = Vec::new();
    for policy in ["durable", "local"] {
        match measure_policy(binary, &path.join(policy), policy, cores) {
            Ok((driver, report)) => {
                let times = [report.all.p50, report.all.p99, report.all.p99_9, report.all.max].map(us);
                table.row([policy.to_owned(), driver, report.completed_per_s.to_string()].into_iter().chain(times));
                pauses.push(report.pauses);
            }
            Err(DemoError::Interrupted) => return Err(DemoError::Interrupted),
            Err(error) => {
                print_line(&format!("  `{policy}` could not be measured. The detailed log says why."));
                log_line(&error.to_string());
            }
        }
    }
    print_table(&table);
    print_line(&format!("  {}", explain(Pauses::sum(pauses.into_iter()))));
    Ok(())
}

/// Returns the venue's network driver, and the figures.
fn measure_policy(binary: &Path, path: &Path, policy: &str, cores: Cores) -> Result<(String, LoadReport), DemoError> {
    let mut venue = single_node(binary, path)?;
    venue.set_policy(policy)?;
    cores.tune(&mut venue)?;
    log_changes(&venue);
    venue.start_nodes()?;
    let node = &venue.nodes[0];
    let report = measure(&venue.prepare_load(&node.binary, 1)?, node.address, cores, DURATION)?;
    Ok((node.process.as_ref().expect("it has started").driver.clone(), report))
}

/// One line that explains the table.
fn explain(pauses: Pauses) -> String {
    if pauses.count == 0 {
        return "Half of the orders took longer than p50, and 1 in 100 longer than p99.".to_owned();
    }
    format!("These times include pauses of up to {} ms that this host caused.", pauses.longest_ns.div_ceil(1_000_000))
}

/// Measures a running venue with the one session of `load`. The order books must be empty.
pub fn measure(load: &Load, address: SocketAddr, cores: Cores, duration: Duration) -> Result<LoadReport> {
    let parked = load.options(&[address], Pace::Window { requests: 1 }, duration);
    let parked = LoadOptions { warm_up: WARM_UP, in_flight_max: 64, ..parked };
    let options = match cores {
        Cores::Two => LoadOptions { core: Some(0), idle: Idle::Spin, ..parked },
        Cores::Shared => parked,
    };
    // The CPU affinity ends with that thread.
    let report = in_own_thread(|| run(&options))?.report;
    ensure!(report.is_valid(), "invalid measurement: {}", report.invalid.join("; "));
    Ok(report)
}
