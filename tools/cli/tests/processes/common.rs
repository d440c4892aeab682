//! Starts a venue for one test, and reads its counters.

use crate::venue::{Ended, VenueDir, VenueOptions, VenueProcess, format};
use lockstep_runtime::counters::{CounterId, read_counter};
use lockstep_testkit::child::{Running, WithDeadline};
use lockstep_testkit_base::sized;
use lockstep_wire::soup::Login;
use std::cell::Cell;
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant};
use tempfile::TempDir;

pub const TIMEOUT: Duration = Duration::from_secs(60);

/// All agents on one thread that parks when idle, because the tests share two cores.
pub const LAYOUT: &str = "[[thread]]\nidle = \"park\"\n\
    agents = [\"order_entry\", \"sequencer\", \"consensus\", \"journal\", \"engine\", \"stream\"]";

/// Two threads that yield or park when idle, with the agents divided as in a low-latency layout.
pub const TWO_THREADS: &str = "[[thread]]\nidle = \"yield\"\n\
    agents = [\"order_entry\", \"sequencer\", \"consensus\", \"engine\"]\n\
    [[thread]]\nidle = \"park\"\nagents = [\"journal\", \"stream\"]";

pub fn binary() -> &'static Path {
    avoid_midnight();
    Path::new(env!("CARGO_BIN_EXE_lockstep"))
}

/// The default calendar closes the day at midnight UTC, which cancels all orders and ends all sessions. So a test that would
/// begin in the last minute of a day begins on the next one.
fn avoid_midnight() {
    const DAY_S: i64 = 86_400;
    thread_local!(static HAS_BEGUN: Cell<bool> = const { Cell::new(false) });
    // Each test has a named thread. Those that it spawns later have no name, and must not wait.
    if HAS_BEGUN.replace(true) || std::thread::current().name().is_none() {
        return;
    }
    while jiff::Timestamp::now().as_second() % DAY_S >= DAY_S - 60 {
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Creates an executable shell script. A child process writes it: a descriptor of this process would leak into the forks of
/// other tests, and until they call `execve`, executing the script would fail with ETXTBSY.
#[track_caller]
pub fn write_script(path: &Path, body: &str) {
    let write = r#"printf '#!/bin/sh\n%s\n' "$1" > "$0" && chmod 755 "$0""#;
    succeed(Command::new("sh").args(["-c", write]).arg(path).arg(body));
}

/// Small limits, for a fast start-up. The default of a million orders would prefault hundreds of
/// megabytes.
pub fn plan() -> VenueOptions {
    VenueOptions {
        open_orders_max: 1 << 14,
        price_levels_max: 1 << 14,
        bounds: "positions_max = 4096\ntrades_max = 4096".to_owned(),
        // The temporary directory may be on tmpfs. A test that needs a real disk overrides this.
        allow_volatile: true,
        more: LAYOUT.to_owned(),
        ..VenueOptions::default()
    }
}

/// Arguments for `lockstep init --hosts`, for the same reason. A long run keeps the defaults.
pub fn small_sizes() -> &'static str {
    let small = "--set capacity.open_orders_max=16384 --set capacity.price_levels_max=16384 --set capacity.trades_max=4096 \
        --set journal.segment_bytes=8388608 --set journal.log_buffer_bytes=4194304";
    sized(small, "")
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
        // Only host-specific settings are changed: ports, disk, shared memory and cores.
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
        VenueProcess::start(binary(), &self.directory).expect("the venue listens")
    }

    /// Runs `serve` and expects it to exit on its own.
    pub fn serve_until_exit(&self) -> Ended {
        self.serve_until_exit_with(binary())
    }

    pub fn serve_until_exit_with(&self, binary: &Path) -> Ended {
        let venue = VenueProcess::spawn(binary, &self.directory, &[]).expect("a process");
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

pub fn run(arguments: &[&str]) -> Output {
    Command::new(binary()).args(arguments).output_in_time().expect("the binary runs")
}

/// A section of a guide in docs/how-to, from its title or a second-level heading, whose commands are run as written.
pub struct Page {
    heading: &'static str,
    blocks: VecDeque<String>,
}

impl Page {
    #[track_caller]
    pub fn open(heading: &'static str) -> Self {
        let guides = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/how-to");
        let guides = std::fs::read_dir(guides).expect("the guides");
        let read = |entry: std::io::Result<std::fs::DirEntry>| std::fs::read_to_string(entry?.path());
        let guides: Vec<_> = guides.map(|entry| read(entry).expect("a guide")).collect();
        let sections = guides.iter().flat_map(|guide| guide.trim_start_matches("# ").split("\n## "));
        let found: Vec<_> = sections.filter(|it| it.lines().next() == Some(heading)).collect();
        let [page] = found[..] else {
            panic!("{} sections of docs/how-to have the heading {heading:?}", found.len());
        };
        let mut blocks = VecDeque::new();
        let mut lines = page.lines().map(str::trim);
        while lines.any(|line| line == "```sh") {
            let block = lines.by_ref().take_while(|line| *line != "```");
            blocks.push_back(block.collect::<Vec<_>>().join("\n"));
        }
        assert!(!blocks.is_empty(), "{heading:?} has no commands");
        Self { heading, blocks }
    }

    /// Replaces a text in all blocks, such as an address.
    pub fn replacing(mut self, from: &str, to: &str) -> Self {
        for block in &mut self.blocks {
            *block = block.replace(from, to);
        }
        self
    }

    /// Returns the next block as a command in a node's directory.
    #[track_caller]
    pub fn next(&mut self, node: &str, directory: &VenueDir) -> Command {
        self.next_in(node, &directory.path)
    }

    #[track_caller]
    pub fn next_in(&mut self, node: &str, directory: &Path) -> Command {
        shell(&self.next_text(node), directory)
    }

    /// Returns the next block. `node` must match its first line, `# on NODE`.
    #[track_caller]
    pub fn next_text(&mut self, node: &str) -> String {
        let block = self.blocks.pop_front();
        let block = block.unwrap_or_else(|| panic!("{:?} has no further commands", self.heading));
        let first = block.lines().next();
        assert_eq!(first, Some(&*format!("# on {node}")), "{block}");
        block
    }

    /// Checks that every block was run.
    #[track_caller]
    pub fn close(self) {
        assert!(self.blocks.is_empty(), "blocks were not run: {:?}", self.blocks);
    }
}

/// A shell script in `directory`, with the binary in its path.
pub fn shell(script: &str, directory: &Path) -> Command {
    let bin = binary().parent().expect("a directory").display();
    let path = std::env::var("PATH").unwrap_or_default();
    let mut command = Command::new("bash");
    command.args(["-e", "-c", script]).current_dir(directory).env("PATH", format!("{bin}:{path}"));
    command
}

/// Runs all blocks of a page in a venue's directory. Returns what they printed.
#[track_caller]
pub fn run_page(heading: &'static str, directory: &Path) -> String {
    let blocks = Page::open(heading).blocks;
    let run = |block: &String| succeed(&mut shell(block, directory));
    blocks.iter().map(run).collect()
}

/// Runs a command that must succeed. Returns its standard output.
#[track_caller]
pub fn succeed(command: &mut Command) -> String {
    let output = command.output_in_time().expect("the command runs");
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}\n{printed}\n{errors}");
    printed
}

/// Waits for a command that must succeed.
#[track_caller]
pub fn assert_succeeds(mut running: Running) {
    let output = running.finish().expect("an exit");
    assert!(output.status.success(), "{output:?}");
}

/// Repeats `done` until it returns true.
#[track_caller]
pub fn wait_until(what: &str, mut done: impl FnMut() -> bool) {
    let until = Instant::now() + TIMEOUT;
    while !done() {
        assert!(Instant::now() < until, "timed out waiting for: {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Returns a number from the environment, which can make a test run longer.
pub fn from_environment(name: &str, default: u64) -> u64 {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")),
        Err(_) => default,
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
