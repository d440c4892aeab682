//! Runs a node or a gateway as a child process.
//!
//! Dropping the guard kills the child by its process id. No other process is ever signalled.

use lockstep_runtime::counters::{CounterId, read_counter};
use lockstep_runtime::process::signals;
use lockstep_runtime::pulse::scheduler_state;
use std::fs::{self, OpenOptions};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufRead, BufReader, Read};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use thiserror::Error;

/// Timeout for start-up, including recovery.
pub const START_MAX: Duration = Duration::from_secs(60);
/// Timeout for a clean shutdown.
pub const STOP_MAX: Duration = Duration::from_secs(30);
/// Number of lines of standard output that are kept, from the end.
const LINES_MAX: usize = 4096;
/// Length of the log text in an error message, in bytes from its end.
const LOG_TAIL_MAX: usize = 2000;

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

/// Adds the action and the path to an I/O error.
pub fn file_error(path: &Path, what: &'static str) -> impl Fn(io::Error) -> VenueError + use<> {
    let path = path.to_owned();
    move |error| VenueError::File { what, path: path.clone(), error }
}

/// Returns distinct free ports on a random loopback address. On 127.0.0.1, another process or an
/// outgoing connection could take a port before its node listens, or while the node is down.
pub fn free_addresses(count: usize) -> io::Result<Vec<SocketAddr>> {
    let [a, b, c, ..] = RandomState::new().hash_one(()).to_le_bytes();
    let host = Ipv4Addr::new(127, a.clamp(1, 254), b, c.clamp(1, 254));
    let listeners = (0..count).map(|_| TcpListener::bind((host, 0)));
    let listeners: Vec<_> = listeners.collect::<io::Result<_>>()?;
    listeners.iter().map(TcpListener::local_addr).collect()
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
        (self.address, self.driver) = self.wait_for_line(limit, listening)?;
        Ok(())
    }

    /// Waits for the line with which the process announces that it listens, and returns what `parse` makes of it.
    pub fn wait_for_line<T>(&mut self, limit: Duration, parse: impl Fn(&str) -> Option<T>) -> Result<T, VenueError> {
        let until = Instant::now() + limit;
        loop {
            if let Some(parsed) = self.lines().iter().find_map(|line| parse(line)) {
                return Ok(parsed);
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

    /// Waits until the feed accepts subscribers. `counters` is the node's metrics file.
    pub fn wait_feed_live(&self, counters: &Path) -> Result<(), VenueError> {
        let until = Instant::now() + START_MAX;
        while !read_counter(counters, CounterId::FeedLive).is_ok_and(|live| live == 1) {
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
