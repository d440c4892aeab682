//! Starts a venue for one test, and reads its counters.

use crate::support::calendar::set_noon_zone;
use crate::support::process::{binary, shell, succeed};
use crate::support::wait::{TIMEOUT, wait_until};
use crate::venue::{VenueDir, VenueOptions, format};
use lockstep_runtime::counters::{CounterId, read_counter};
use lockstep_test_support::sized;
use lockstep_venue_runner::process::{Ended, VenueProcess};
use lockstep_venue_runner::time_zone::noon_zone;
use lockstep_wire::soup::Login;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// All agents on one thread that parks when idle, because the tests share two cores.
pub const LAYOUT: &str = "[[thread]]\nidle = \"park\"\n\
    agents = [\"order_entry\", \"sequencer\", \"consensus\", \"journal\", \"engine\", \"stream\"]";

/// Two threads that yield or park when idle, with the agents divided as in a low-latency layout.
pub const TWO_THREADS: &str = "[[thread]]\nidle = \"yield\"\n\
    agents = [\"order_entry\", \"sequencer\", \"consensus\", \"engine\"]\n\
    [[thread]]\nidle = \"park\"\nagents = [\"journal\", \"stream\"]";

/// Small limits, for a fast start-up. The default of a million orders would prefault hundreds of
/// megabytes.
pub fn plan() -> VenueOptions {
    VenueOptions {
        open_orders_max: 1 << 14,
        price_levels_max: 1 << 14,
        bounds: "positions_max = 4096\ntrades_max = 4096".to_owned(),
        network: "connections_max = 256\ningress_ring_bytes = \"1MiB\"\negress_ring_bytes = \"2MiB\"".to_owned(),
        // The temporary directory may be on tmpfs. A test that needs a real disk overrides this.
        allow_volatile: true,
        more: LAYOUT.to_owned(),
        ..VenueOptions::default()
    }
}

/// Arguments for `lockstep init --hosts`, with the time zone and small limits. A long run keeps the default limits.
pub fn init_settings() -> String {
    let small = "--set capacity.open_orders_max=16384 --set capacity.price_levels_max=16384 --set capacity.trades_max=4096 \
        --set journal.segment_bytes=8388608 --set journal.log_buffer_bytes=4194304";
    format!("--set day.time_zone={} {}", noon_zone(), sized(small, ""))
}

/// A venue's directory, removed at the end of the test.
pub struct Fixture {
    _temporary: TempDir,
    pub directory: VenueDir,
}

impl Fixture {
    /// Creates a directory with a configuration but no journal.
    pub fn new(plan: VenueOptions) -> Self {
        let temporary = tempfile::tempdir().expect("temporary directory");
        Self::in_directory(temporary, plan)
    }

    pub fn in_directory(temporary: TempDir, plan: VenueOptions) -> Self {
        let directory = VenueDir::create(temporary.path(), plan).expect("configuration");
        Self { _temporary: temporary, directory }
    }

    /// Creates a directory with a configuration and an empty journal.
    pub fn formatted(plan: VenueOptions) -> Self {
        let fixture = Self::new(plan);
        format(binary(), &fixture.directory).expect("format");
        fixture
    }

    /// Creates a directory with the configuration of `lockstep init` and an empty journal. Returns the logins of ALFA01
    /// and BETA01.
    pub fn initialized() -> (Self, [Login; 2]) {
        let (fixture, users) = Self::initialized_with(&[]);
        (fixture, users.map(|(user, password)| Login::new(user, &password, 1).expect("login")))
    }

    /// The same with further options of `init`. Returns the users with their passwords.
    pub fn initialized_with(options: &[&str]) -> (Self, [(&'static str, String); 2]) {
        let fixture = Self::new(plan());
        let file = fixture.directory.config();
        std::fs::remove_file(&file).expect("remove");
        let printed = succeed(Command::new(binary()).args(["init", "--config"]).arg(&file).args(options));
        succeed(&mut shell(&set_noon_zone("venue.toml"), &fixture.directory.path));
        // Otherwise only host-specific settings are changed: ports, disk, shared memory and cores.
        let log_buffer = format!("[data]\nlog_buffer = {:?}", fixture.directory.log_buffer());
        let text = std::fs::read_to_string(&file)
            .expect("read")
            .replace(":9001", ":0")
            .replace(":9100", ":0")
            .replace("[acknowledge]", "[acknowledge]\nallow_volatile = true")
            .replace("[data]", &log_buffer);
        std::fs::write(&file, format!("{text}\n{LAYOUT}")).expect("write");
        succeed(Command::new(binary()).args(["format", "--config"]).arg(&file));
        let users = ["ALFA01", "BETA01"].map(|user| {
            let mut words = printed.split_whitespace().skip_while(|word| *word != user);
            (user, words.nth(1).expect("a password").to_owned())
        });
        (fixture, users)
    }

    /// Creates a directory with an empty journal and starts a venue on it.
    pub fn serving(plan: VenueOptions) -> (Self, VenueProcess) {
        let fixture = Self::formatted(plan);
        let venue = fixture.start();
        (fixture, venue)
    }

    pub fn start(&self) -> VenueProcess {
        self.directory.start(binary()).expect("the venue listens")
    }

    /// Runs `serve` and expects it to exit on its own.
    pub fn serve_until_exit(&self) -> Ended {
        self.serve_until_exit_with(binary())
    }

    pub fn serve_until_exit_with(&self, binary: &Path) -> Ended {
        let venue = self.directory.spawn(binary, &[]).expect("a process");
        venue.ended(TIMEOUT).expect("an exit")
    }

    pub fn counter(&self, id: CounterId) -> u64 {
        read_counter(&self.directory.counters(), id).expect("metrics file")
    }

    /// Waits until the counters of the process (allocations, memory) are newer than this call. The venue updates them
    /// once a second.
    pub fn wait_for_process_counters(&self) {
        // The uptime is written first, so one update is complete after its second change.
        for _ in 0..2 {
            let before = self.counter(CounterId::UptimeMs);
            wait_until("process counters", || self.counter(CounterId::UptimeMs) != before);
        }
    }
}

/// Stops the venue and checks that it stopped cleanly.
pub fn stop_cleanly(venue: VenueProcess) -> Ended {
    let ended = venue.stop().expect("an exit");
    assert_eq!(ended.code(), Some(0), "log: {}", ended.log);
    assert!(ended.state().is_some(), "no state hash in {:?}", ended.lines);
    assert_eq!(ended.lines.last().map(String::as_str), Some("stopped cleanly"));
    ended
}

/// Checks that the process exited with `code` and that its log contains all of `names`.
#[track_caller]
pub fn assert_exit(ended: &Ended, code: i32, names: &[&str]) {
    assert_eq!(ended.code(), Some(code), "log: {} lines: {:?}", ended.log, ended.lines);
    for name in names {
        assert!(ended.log.contains(name), "the message should name {name:?}: {}", ended.log);
    }
}

/// Returns the segment files of a venue in their order, including the prepared one.
pub fn segments(directory: &VenueDir) -> Vec<PathBuf> {
    let names = std::fs::read_dir(directory.journal()).expect("journal directory");
    let mut segments: Vec<_> = names
        .map(|entry| entry.expect("entry").path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "segment"))
        .collect();
    segments.sort();
    segments
}

pub fn with_feed() -> VenueOptions {
    VenueOptions { feed: Some(String::new()), ..plan() }
}
