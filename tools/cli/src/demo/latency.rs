//! The demo's latency table: one closed-loop session for each acknowledgement policy.
//!
//! It shows only the order of magnitude. For real measurements use `lockstep bench`, which has an
//! open-loop load and a baseline.

use lockstep_bench::load::error::LoadError;
use lockstep_bench::load::options::{LoadOptions, Pace};
use lockstep_bench::load::report::LoadReport;
use lockstep_bench::load::run::run;
use lockstep_bench::load::schedule::Profile;
use lockstep_bench::load::stream::{Market, Mix};
use lockstep_bench::measure::latency::Summary;
use lockstep_bench::measure::pauses::Pauses;
use lockstep_bench::measure::thread::Idle;
use lockstep_harness::process::VenueError;
use lockstep_net::DriverKind;
use lockstep_testkit::venue::{VenueDir, VenueOptions, format};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thiserror::Error;

const WARM_UP: Duration = Duration::from_millis(300);
const DURATION: Duration = Duration::from_millis(1000);
pub const SYMBOL: &str = "DEMO";

#[derive(Debug, Error)]
pub enum LatencyError {
    #[error(transparent)]
    Venue(#[from] VenueError),
    #[error(transparent)]
    Load(#[from] LoadError),
    #[error("login: {0}")]
    Login(#[from] lockstep_wire::soup::CredentialError),
    #[error("invalid measurement: {}", .0.join("; "))]
    Invalid(Vec<String>),
}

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

    /// The venue's `[[thread]]` tables.
    pub fn layout(self) -> &'static str {
        match self {
            Self::Two => {
                "[[thread]]\ncore = 1\nidle = \"spin\"\n\
                 agents = [\"order_entry\", \"sequencer\", \"consensus\", \"journal\", \"engine\", \"stream\"]"
            }
            Self::Shared => lockstep_testkit::venue::ONE_THREAD,
        }
    }

    pub fn describe(self) -> &'static str {
        match self {
            Self::Two => "venue on core 1, client on core 0, both spinning",
            Self::Shared => "venue and client share the cores and sleep when idle",
        }
    }
}

/// One row of the table.
#[derive(Clone, Debug)]
pub struct Row {
    pub policy: &'static str,
    pub driver: String,
    pub per_s: u64,
    pub summary: Summary,
    pub pauses: Pauses,
}

/// Runs a separate venue in `path` and measures it.
pub fn measure(
    binary: &Path,
    path: &Path,
    policy: &'static str,
    cores: Cores,
    log_buffer: PathBuf,
    allow_volatile: bool,
) -> Result<Row, LatencyError> {
    let plan = VenueOptions {
        policy,
        sessions: 1,
        symbols: vec![SYMBOL.to_owned()],
        more: cores.layout().to_owned(),
        allow_volatile,
        log_buffer: Some(log_buffer),
        ..VenueOptions::default()
    };
    let directory = VenueDir::create(path, plan)?;
    format(binary, &directory)?;
    let venue = directory.start(binary)?;
    let report = load(&directory, venue.address, 1, cores, DURATION)?;
    let driver = venue.driver.clone();
    venue.stop()?;
    Ok(Row { policy, driver, per_s: report.completed_per_s, summary: report.all, pauses: report.pauses })
}

/// One line that explains the table.
pub fn explain(rows: &[Row]) -> String {
    let pauses = Pauses::sum(rows.iter().map(|row| row.pauses));
    if pauses.count == 0 {
        return "Half of the orders took longer than p50, and 1 in 100 longer than p99.".to_owned();
    }
    format!("These times include pauses of up to {} ms that this host caused.", pauses.longest_ns.div_ceil(1_000_000))
}

/// Measures a running venue with one session, which trades in the symbol [`SYMBOL`].
pub fn load(
    directory: &VenueDir,
    address: SocketAddr,
    session: u32,
    cores: Cores,
    duration: Duration,
) -> Result<LoadReport, LatencyError> {
    let (core, idle) = match cores {
        Cores::Two => (Some(0), Idle::Spin),
        Cores::Shared => (None, Idle::Park),
    };
    let options = LoadOptions {
        address,
        other_addresses: Vec::new(),
        driver: DriverKind::Auto,
        logins: vec![directory.login(session, 0)?],
        idle_logins: Vec::new(),
        markets: vec![Market::plain(*b"DEMO    ")], // SYMBOL
        pace: Pace::Window { requests: 1 },
        profile: Profile::Even,
        mix: Mix::default(),
        seed: 1,
        warm_up: WARM_UP,
        duration,
        in_flight_max: 64,
        resting_max: 1000,
        core,
        idle,
        policy: directory.plan.policy.to_owned(),
        server_layout: cores.describe().to_owned(),
        counters: None,
        venue_pid: None,
    };
    // Use a separate thread, so that the CPU affinity ends with the measurement.
    let outcome = std::thread::scope(|scope| scope.spawn(|| run(&options)).join());
    let report = match outcome {
        Ok(outcome) => outcome?.report,
        Err(panic) => std::panic::resume_unwind(panic),
    };
    if !report.is_valid() {
        return Err(LatencyError::Invalid(report.invalid));
    }
    Ok(report)
}
