//! The successive runs of one venue. Each run is a process with its own acknowledgement policy, thread layout and
//! network driver.

use crate::binary;
use crate::venue::{VenueDir, VenueOptions, VenueProcess, format};
use lockstep_net::probe;
use lockstep_testkit::child::WithDeadline;
use lockstep_testkit::random::Random;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;

/// No layout spins, because tests share two cores.
const LAYOUTS: [(&str, &str); 4] = [
    (
        "one thread",
        "[[thread]]\nidle = \"park\"\n\
         agents = [\"order_entry\", \"sequencer\", \"consensus\", \"journal\", \"engine\", \"stream\"]",
    ),
    (
        "separate disk thread",
        "[[thread]]\nidle = \"yield\"\nagents = [\"order_entry\", \"sequencer\", \"consensus\", \"engine\"]\n\
         [[thread]]\nidle = \"park\"\nagents = [\"journal\", \"stream\"]",
    ),
    (
        "separate order entry thread",
        "[[thread]]\nidle = \"yield\"\nagents = [\"order_entry\"]\n[[thread]]\nidle = \"park\"\n\
         agents = [\"sequencer\", \"consensus\", \"journal\", \"engine\", \"stream\"]",
    ),
    (
        "a thread each",
        "[[thread]]\nidle = \"park\"\nagents = [\"order_entry\"]\n[[thread]]\nidle = \"park\"\nagents = [\"sequencer\"]\n\
         [[thread]]\nidle = \"park\"\nagents = [\"consensus\"]\n[[thread]]\nidle = \"park\"\nagents = [\"journal\"]\n\
         [[thread]]\nidle = \"park\"\nagents = [\"engine\"]\n[[thread]]\nidle = \"park\"\nagents = [\"stream\"]",
    ),
];
/// The operator opens and closes days. Segments are small, so that a soak test uses many.
const DAY: &str = "[day]\nopening = \"operator\"\n";
/// Dates of the days. They are in January 2020, before the time of any system clock. The log only requires that they
/// increase.
const FIRST_DATE: u32 = 20_200_101;

/// A venue's directory, with a description of each run.
pub struct Venues {
    pub directory: VenueDir,
    runs: Vec<String>,
    last_state: Option<(String, u64)>,
    has_io_uring: bool,
    _temporary: TempDir,
}

impl Venues {
    pub fn new(sessions: u32) -> Self {
        let temporary = tempfile::tempdir().expect("temporary directory");
        let plan = VenueOptions {
            allow_volatile: true,
            sessions,
            open_orders_max: 1 << 15,
            // Snapshots grow until the table of trades is full.
            bounds: "trades_max = 4096".to_owned(),
            price_levels_max: 1 << 14,
            segment_bytes: 4 << 20,
            log_buffer_bytes: 4 << 20,
            more: format!("{}\n{DAY}", LAYOUTS[0].1),
            ..VenueOptions::default()
        };
        let directory = VenueDir::create(temporary.path(), plan).expect("configuration");
        format(binary(), &directory).expect("format");
        Self {
            directory,
            runs: Vec::new(),
            last_state: None,
            has_io_uring: probe().io_uring.is_ok(),
            _temporary: temporary,
        }
    }

    /// Starts another run with a random configuration.
    pub fn start(&mut self, random: &mut Random) -> Run {
        let policy = if random.chance(500) { "durable" } else { "local" };
        let (layout, threads) = LAYOUTS[random.below(LAYOUTS.len() as u64) as usize];
        let driver = if self.has_io_uring && random.chance(500) { "io_uring" } else { "epoll" };
        self.directory.plan.policy = policy;
        self.directory.plan.more = format!("{threads}\n{DAY}");
        self.directory.plan.network = format!("driver = \"{driver}\"\nsend_buffer_bytes = 16384");
        self.directory.write_config().expect("configuration");
        self.runs.push(format!("{policy} {layout} {driver}"));
        let process = VenueProcess::start(binary(), &self.directory).expect("the venue listens");
        Run { process, config: self.directory.config() }
    }

    /// Stops the venue cleanly.
    pub fn stop(&mut self, run: Run) {
        let ended = run.process.stop().expect("an exit");
        assert_eq!(ended.code(), Some(0), "log: {}", ended.log);
        self.last_state = ended.state();
    }

    /// Returns the state hash and the sequence that the last clean stop printed.
    pub fn last_state(&self) -> Option<(String, u64)> {
        self.last_state.clone()
    }

    pub fn described(&self) -> String {
        self.runs.join(", ")
    }
}

/// One run of the venue.
pub struct Run {
    process: VenueProcess,
    config: PathBuf,
}

impl Run {
    pub fn address(&self) -> SocketAddr {
        self.process.address
    }

    pub fn kill(self) {
        self.process.kill().expect("an exit");
    }

    pub fn open_day(&self, day: u32) {
        let date = (FIRST_DATE + day).to_string();
        self.admin(&["open-day", "--date", &date]);
    }

    pub fn close_day(&self) {
        self.admin(&["--yes", "close-day"]);
    }

    fn admin(&self, arguments: &[&str]) {
        let output = Command::new(binary())
            .args(["admin", "--config"])
            .arg(&self.config)
            .args(arguments)
            .output_in_time()
            .expect("the binary runs");
        assert!(
            output.status.success(),
            "{arguments:?}: {}{}",
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
    }
}
