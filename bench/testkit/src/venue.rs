//! Runs a venue as a child process, with its own directory, for the demo and for tests.
//!
//! Dropping the guard kills the child by its process id. No other process is ever signalled.

use crate::child::WithDeadline;
use crate::time_zone::{noon_zone, with_zone};
use lockstep_api::config::{HashCost, hash_password};
use lockstep_runtime::counters::{CounterId, counters_path, read_counter};
use lockstep_runtime::process::signals;
use lockstep_runtime::pulse::scheduler_state;
use lockstep_wire::soup::{CredentialError, Login, Password};
use std::fmt::Write as _;
use std::fs::{self, OpenOptions};
use std::io::{self, BufRead, BufReader, Read};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use thiserror::Error;

/// A thread layout with all agents on one parked thread, for a venue that shares the host's cores with its clients.
pub const ONE_THREAD: &str = "[[thread]]\nidle = \"park\"\n\
    agents = [\"order_entry\", \"sequencer\", \"consensus\", \"journal\", \"engine\", \"stream\"]";

/// Timeout for start-up, including recovery.
pub const START_MAX: Duration = Duration::from_secs(60);
/// Timeout for a clean shutdown.
pub const STOP_MAX: Duration = Duration::from_secs(30);
/// Number of lines of standard output that are kept, from the end.
const LINES_MAX: usize = 4096;
/// Length of the log text in an error message, in bytes from its end.
const LOG_TAIL_MAX: usize = 2000;
const PASSWORD_LENGTH: usize = 10;

/// A problem with the child process.
#[derive(Debug, Error)]
pub enum VenueError {
    #[error("{what} {}: {error}", path.display())]
    File { what: &'static str, path: PathBuf, error: io::Error },
    #[error("password: {0}")]
    Password(String),
    #[error("the venue exited with {status} before it listened; its log ends:\n{log}")]
    Ended { status: ExitStatus, log: String },
    #[error("`lockstep format` failed with {status}:\n{log}")]
    Format { status: ExitStatus, log: String },
    #[error("the venue did not {what} within {} s; its log ends:\n{log}", timeout.as_secs())]
    Timeout { what: &'static str, timeout: Duration, log: String },
    #[error("the venue's process: {0}")]
    Process(#[from] io::Error),
}

/// The values for the configuration.
#[derive(Clone, Debug)]
pub struct VenueOptions {
    /// `durable` or `local`.
    pub policy: &'static str,
    pub sessions: u32,
    pub symbols: Vec<String>,
    /// More lines for `[journal]`, then other tables: layout, day. The default time zone is [`noon_zone`].
    pub more: String,
    /// Start-up prefaults the tables for all orders and price levels.
    pub open_orders_max: u32,
    pub price_levels_max: u32,
    /// More lines for `[capacity]`.
    pub bounds: String,
    /// More lines for `[network]`.
    pub network: String,
    /// More lines for the `[[firm]]`, and for each `[[session]]`.
    pub firm: String,
    pub session: String,
    /// Enables the feed, with these further lines for `[feed]`.
    pub feed: Option<String>,
    /// `feed.listen`. [`VenueProcess::feed`] has the bound address.
    pub feed_listen: String,
    pub allow_volatile: bool,
    pub segment_bytes: u64,
    pub log_buffer_bytes: u64,
    pub listen: String,
    /// Path of the log buffer, instead of the file `log-buffer` in the directory.
    pub log_buffer: Option<PathBuf>,
    /// Whether the node chooses the path of the log buffer.
    pub default_log_buffer: bool,
    /// Hash cost of the password, which is the same for all sessions.
    pub hash_cost: HashCost,
}

impl Default for VenueOptions {
    fn default() -> Self {
        Self {
            policy: "durable",
            sessions: 4,
            symbols: ["AAPL", "MSFT", "AMZN"].map(str::to_owned).into(),
            more: String::new(),
            open_orders_max: 1 << 20,
            price_levels_max: 1 << 18,
            bounds: String::new(),
            network: String::new(),
            firm: String::new(),
            session: String::new(),
            feed: None,
            feed_listen: "127.0.0.1:0".to_owned(),
            allow_volatile: false,
            segment_bytes: 8 << 20,
            log_buffer_bytes: 4 << 20,
            listen: "127.0.0.1:0".to_owned(),
            log_buffer: None,
            default_log_buffer: false,
            hash_cost: HashCost::CHEAP,
        }
    }
}

/// A directory with a configuration. Dropping this value does not remove the directory.
#[derive(Clone, Debug)]
pub struct VenueDir {
    pub path: PathBuf,
    pub password: String,
    password_hash: String,
    pub plan: VenueOptions,
}

impl VenueDir {
    /// Chooses a password and writes the configuration into the existing directory `path`.
    pub fn create(path: &Path, plan: VenueOptions) -> Result<Self, VenueError> {
        let password = random_password()?;
        let checked = Password::new(&password).map_err(|e| VenueError::Password(e.to_string()))?;
        let password_hash = hash_password(&checked, plan.hash_cost).map_err(|e| VenueError::Password(e.to_string()))?;
        let path = path.to_owned();
        let directory = Self { path, password, password_hash, plan };
        directory.write_config()?;
        Ok(directory)
    }

    /// Returns the configuration of this venue for another existing directory.
    pub fn at(&self, path: PathBuf) -> Self {
        Self { path, ..self.clone() }
    }

    pub fn config(&self) -> PathBuf {
        self.path.join("venue.toml")
    }

    /// `data.directory`.
    pub fn data(&self) -> PathBuf {
        self.path.join("data")
    }

    pub fn journal(&self) -> PathBuf {
        self.data().join("journal")
    }

    pub fn admin_socket(&self) -> PathBuf {
        self.data().join("admin.sock")
    }

    /// The metrics file.
    pub fn counters(&self) -> PathBuf {
        let log_buffer = (!self.plan.default_log_buffer).then(|| self.log_buffer());
        counters_path(&self.data(), log_buffer.as_deref())
    }

    /// Standard error of all runs, one after the other.
    pub fn log(&self) -> PathBuf {
        self.path.join("serve.log")
    }

    /// Path of the log buffer.
    pub fn log_buffer(&self) -> PathBuf {
        let log_buffer = self.plan.log_buffer.clone();
        log_buffer.unwrap_or_else(|| self.path.join("log-buffer"))
    }

    /// Writes the configuration for the current options.
    pub fn write_config(&self) -> Result<(), VenueError> {
        fs::write(self.config(), self.text()).map_err(file_error(&self.config(), "write"))
    }

    pub fn user(session: u32) -> String {
        format!("T{session}")
    }

    /// The login of a session (counted from 1), from message `number` on.
    pub fn login(&self, session: u32, number: u64) -> Result<Login, CredentialError> {
        Login::new(&Self::user(session), &self.password, number)
    }

    fn text(&self) -> String {
        let plan = &self.plan;
        let mut text = String::new();
        let log_buffer = if plan.default_log_buffer {
            String::new()
        } else {
            format!("log_buffer = {:?}", self.log_buffer().display().to_string())
        };
        // Writing to a string cannot fail.
        let _ = write!(
            text,
            "[data]\ndirectory = \"data\"\n{log_buffer}\n\n\
             [acknowledge]\npolicy = \"{policy}\"\nallow_volatile = {volatile}\n\n\
             [network]\nlisten = \"{listen}\"\n{network}\n\n\
             [capacity]\nopen_orders_max = {orders}\nprice_levels_max = {levels}\n{bounds}\n\n\
             [journal]\nsegment_bytes = {segment}\nlog_buffer_bytes = {ring}\n\n{more}\n\n\
             [[firm]]\nid = 1\ncode = \"DEMO\"\n{firm}",
            log_buffer = log_buffer,
            policy = plan.policy,
            volatile = plan.allow_volatile,
            listen = plan.listen,
            network = plan.network,
            segment = plan.segment_bytes,
            ring = plan.log_buffer_bytes,
            orders = plan.open_orders_max,
            levels = plan.price_levels_max,
            bounds = plan.bounds,
            more = with_zone(&plan.more, noon_zone()),
            firm = plan.firm,
        );
        if let Some(feed) = &plan.feed {
            let _ = write!(text, "\n[feed]\nlisten = \"{}\"\n{feed}\n", plan.feed_listen);
        }
        for session in 1..=plan.sessions {
            let _ = write!(
                text,
                "\n[[session]]\nid = {session}\nuser = \"{user}\"\nfirm = \"DEMO\"\n\
                 password_argon2id = \"{hash}\"\n{more}",
                user = Self::user(session),
                hash = self.password_hash,
                more = plan.session,
            );
        }
        for (id, symbol) in (1..).zip(&plan.symbols) {
            let _ = write!(text, "\n[[instrument]]\nid = {id}\nsymbol = \"{symbol}\"\n");
        }
        text
    }
}

/// Creates the directory for one run: `dir`, which must not exist, or else `NAME-TIME` in the build's target directory.
/// An installed binary uses `lockstep-NAME-TIME` in the current directory.
pub fn create_run_dir(dir: Option<&Path>, name: &str) -> Result<PathBuf, VenueError> {
    let create = |path: &Path| fs::create_dir(path).map_err(file_error(path, "cannot create the new directory"));
    if let Some(dir) = dir {
        // Configurations name files below it, and a node resolves a relative path against its own directory.
        let path = std::path::absolute(dir)?;
        return create(&path).map(|()| path);
    }
    let ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    let binary = std::env::current_exe()?;
    let path = match binary.ancestors().find(|dir| dir.ends_with("target")) {
        Some(target) => target.join(format!("{name}-{ms}")),
        None => std::env::current_dir()?.join(format!("lockstep-{name}-{ms}")),
    };
    create(&path).map(|()| path)
}

fn file_error(path: &Path, what: &'static str) -> impl Fn(io::Error) -> VenueError + use<> {
    let path = path.to_owned();
    move |error| VenueError::File { what, path: path.clone(), error }
}

/// A random password. There are 32 letters and digits, so that each has the same probability for a random byte.
fn random_password() -> io::Result<String> {
    const LETTERS: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
    let mut bytes = [0; PASSWORD_LENGTH];
    getrandom::fill(&mut bytes).map_err(io::Error::from)?;
    Ok(bytes.iter().map(|byte| char::from(LETTERS[usize::from(byte % 32)])).collect())
}

/// The child's standard output.
type Lines = Arc<Mutex<Vec<String>>>;

fn lock(lines: &Lines) -> MutexGuard<'_, Vec<String>> {
    // If the reading thread panicked, the lines are still complete.
    lines.lock().unwrap_or_else(|e| e.into_inner())
}

/// How a child ended, with its output.
#[derive(Debug)]
pub struct Ended {
    pub status: ExitStatus,
    /// Standard output of this run.
    pub lines: Vec<String>,
    /// Standard error of this run.
    pub log: String,
}

impl Ended {
    /// Exit code; `None` if a signal ended it.
    pub fn code(&self) -> Option<i32> {
        self.status.code()
    }

    /// Hash and sequence in the last line `state hash … sequence …`. A node also prints one before each restart.
    pub fn state(&self) -> Option<(String, u64)> {
        self.lines.iter().rev().find_map(|line| {
            let (hash, sequence) = line.strip_prefix("state hash ")?.split_once(" sequence ")?;
            Some((hash.to_owned(), sequence.parse().ok()?))
        })
    }
}

/// A node or a gateway as a child process.
#[derive(Debug)]
pub struct VenueProcess {
    child: Child,
    lines: Lines,
    reader: Option<JoinHandle<()>>,
    log: PathBuf,
    /// Where the output of this run begins in the log.
    log_from: u64,
    /// `127.0.0.1:0` until it listens.
    pub address: SocketAddr,
    pub driver: String,
}

impl Drop for VenueProcess {
    fn drop(&mut self) {
        // Both calls fail only if the child has already ended and was waited for.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if let Some(reader) = self.reader.take() {
            let _ = reader.join();
        }
    }
}

impl VenueProcess {
    /// Runs `binary serve` and waits until it listens.
    pub fn start(binary: &Path, directory: &VenueDir) -> Result<Self, VenueError> {
        let mut process = Self::spawn(binary, directory, &[])?;
        process.wait_listening()?;
        Ok(process)
    }

    /// Runs `binary serve` without waiting.
    pub fn spawn(binary: &Path, directory: &VenueDir, arguments: &[&str]) -> Result<Self, VenueError> {
        Self::spawn_command(Command::new(binary), directory, arguments)
    }

    /// As [`Self::spawn`]. `command` is the binary, or a wrapper that executes it, such as `setpriv … lockstep`.
    pub fn spawn_command(mut command: Command, directory: &VenueDir, arguments: &[&str]) -> Result<Self, VenueError> {
        command.args(["serve", "--end-with-parent", "--config"]);
        command.arg(directory.config()).args(arguments);
        Self::spawn_logged(&mut command, directory.log())
    }

    /// Runs a complete command line, and appends its standard error to `log`.
    pub fn spawn_logged(command: &mut Command, log: PathBuf) -> Result<Self, VenueError> {
        let file = OpenOptions::new().create(true).append(true).open(&log);
        let file = file.map_err(file_error(&log, "open"))?;
        let log_from = file.metadata().map_err(file_error(&log, "stat"))?.len();
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(file).spawn()?;
        let lines = Lines::default();
        let reader = child.stdout.take().map(|out| {
            let sink = Arc::clone(&lines);
            std::thread::spawn(move || collect(out, &sink))
        });
        Ok(Self {
            child,
            lines,
            reader,
            log,
            log_from,
            address: SocketAddr::from(([127, 0, 0, 1], 0)),
            driver: String::new(),
        })
    }

    /// Waits for `listening on ADDRESS driver DRIVER`.
    pub fn wait_listening(&mut self) -> Result<(), VenueError> {
        self.wait_listening_for(START_MAX)
    }

    /// [`Self::wait_listening`] for a process that is known to start slowly.
    pub fn wait_listening_for(&mut self, limit: Duration) -> Result<(), VenueError> {
        let until = Instant::now() + limit;
        loop {
            if let Some((address, driver)) = self.lines().iter().find_map(|l| listening(l)) {
                self.address = address;
                self.driver = driver;
                return Ok(());
            }
            if let Some(status) = self.child.try_wait()? {
                return Err(VenueError::Ended { status, log: self.log_tail() });
            }
            if Instant::now() >= until {
                return Err(self.timed_out("listen", limit));
            }
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// The address of the TCP feed, once the venue listens. `None` if the feed is off.
    pub fn feed(&self) -> Option<SocketAddr> {
        self.feed_address("on")
    }

    /// The address for drop copy, once the venue listens. `None` without `feed.drop_copy_listen`.
    pub fn drop_copy(&self) -> Option<SocketAddr> {
        self.feed_address("drop-copy")
    }

    /// The address after `word` in the line `feed on ADDRESS …`.
    fn feed_address(&self, word: &str) -> Option<SocketAddr> {
        let lines = lock(&self.lines);
        let line = lines.iter().find(|line| line.starts_with("feed on "))?;
        line.split(' ').skip_while(|it| *it != word).nth(1)?.parse().ok()
    }

    /// Waits until the feed accepts subscribers.
    pub fn wait_feed_live(&self, directory: &VenueDir) -> Result<(), VenueError> {
        let until = Instant::now() + START_MAX;
        while !read_counter(&directory.counters(), CounterId::FeedLive).is_ok_and(|live| live == 1) {
            if Instant::now() >= until {
                return Err(self.timed_out("publish", START_MAX));
            }
            std::thread::sleep(Duration::from_millis(2));
        }
        Ok(())
    }

    /// The child's standard output so far.
    pub fn lines(&self) -> Vec<String> {
        lock(&self.lines).clone()
    }

    /// Kills the child with SIGKILL, without waiting.
    pub fn kill_now(&mut self) -> Result<(), VenueError> {
        Ok(self.child.kill()?)
    }

    /// Suspends the process until [`Self::thaw`]. Its connections stay open.
    pub fn freeze(&self) -> Result<(), VenueError> {
        signals::freeze(self.child.id())?;
        // The other threads run on until the main thread is scheduled and takes the signal.
        let stat = format!("/proc/{}/stat", self.child.id());
        let until = Instant::now() + STOP_MAX;
        while matches!(scheduler_state(&stat), Some('R' | 'S' | 'D')) {
            if Instant::now() >= until {
                return Err(self.timed_out("freeze", STOP_MAX));
            }
            std::thread::sleep(Duration::from_micros(100));
        }
        Ok(())
    }

    pub fn thaw(&self) -> Result<(), VenueError> {
        Ok(signals::thaw(self.child.id())?)
    }

    /// Kills the child with SIGKILL and waits for it to exit.
    pub fn kill(mut self) -> Result<Ended, VenueError> {
        self.child.kill()?;
        self.wait_end(STOP_MAX)
    }

    /// Sends SIGTERM and waits for a clean shutdown.
    pub fn stop(mut self) -> Result<Ended, VenueError> {
        signals::terminate(self.child.id())?;
        self.wait_end(STOP_MAX)
    }

    /// Waits until the child exits on its own.
    pub fn ended(mut self, timeout: Duration) -> Result<Ended, VenueError> {
        self.wait_end(timeout)
    }

    pub fn is_running(&mut self) -> Result<bool, VenueError> {
        Ok(self.child.try_wait()?.is_none())
    }

    fn wait_end(&mut self, timeout: Duration) -> Result<Ended, VenueError> {
        let until = Instant::now() + timeout;
        let status = loop {
            if let Some(status) = self.child.try_wait()? {
                break status;
            }
            if Instant::now() >= until {
                return Err(self.timed_out("exit", timeout));
            }
            std::thread::sleep(Duration::from_millis(2));
        };
        // The pipe closes when the process exits, so the output is complete after the join.
        if let Some(reader) = self.reader.take() {
            let _ = reader.join();
        }
        Ok(Ended { status, lines: self.lines(), log: self.last_log_bytes(usize::MAX) })
    }

    fn timed_out(&self, what: &'static str, timeout: Duration) -> VenueError {
        VenueError::Timeout { what, timeout, log: self.log_tail() }
    }

    /// The end of this run's standard error.
    pub fn log_tail(&self) -> String {
        self.last_log_bytes(LOG_TAIL_MAX)
    }

    fn last_log_bytes(&self, length_max: usize) -> String {
        let bytes = fs::read(&self.log).unwrap_or_default();
        let from = usize::try_from(self.log_from).unwrap_or(0).min(bytes.len());
        let from = from.max(bytes.len().saturating_sub(length_max));
        String::from_utf8_lossy(&bytes[from..]).into_owned()
    }
}

fn collect(out: impl Read, lines: &Lines) {
    for line in BufReader::new(out).lines().map_while(Result::ok) {
        let mut lines = lock(lines);
        if lines.len() == LINES_MAX {
            lines.remove(0);
        }
        lines.push(line);
    }
}

/// Address and driver in the line that reports them.
pub fn listening(line: &str) -> Option<(SocketAddr, String)> {
    let (address, driver) = line.strip_prefix("listening on ")?.split_once(" driver ")?;
    Some((address.parse().ok()?, driver.to_owned()))
}

/// Runs `binary format` to create the venue's journal.
pub fn format(binary: &Path, directory: &VenueDir) -> Result<(), VenueError> {
    let output = Command::new(binary).args(["format", "--config"]).arg(directory.config()).output_in_time()?;
    if output.status.success() {
        return Ok(());
    }
    let log = String::from_utf8_lossy(&output.stderr).into_owned();
    Err(VenueError::Format { status: output.status, log })
}
