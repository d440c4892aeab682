//! The event log: one line per event, as text or JSON, to standard error or a file.
//!
//! All threads put their messages into one bounded queue, and one thread writes them. So a stalled
//! reader, a full disk or a closed terminal only drops lines, which are counted, and never delays
//! trading. Any code can log through the macros of `tracing`; the order path uses [`LogEvent`],
//! which does not allocate.
#![expect(clippy::disallowed_methods, reason = "the event log only writes; nothing in the node depends on it")]

mod bucket;
mod event;
mod filter;
mod line;
mod recent;
mod subscriber;
mod target;
mod warnings;
mod writer;

pub use bucket::Bucket;
pub use event::{DisconnectCause, LogEvent, LoginRefusal};
pub use line::{Level, Line, Value};
pub use warnings::Warnings;

use crate::counters::WarningWriter;
use crate::fatal::{ExitCode, Fatal};
use crate::process::capabilities::{self, Retain};
use lockstep_record::{InstrumentId, Locate};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};
use writer::Writer;

/// Maximum number of queued lines.
const QUEUE_LENGTH: usize = 4096;
/// How long an exiting process waits for the last lines to be written.
pub const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq, Default)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum LogFormat {
    #[default]
    Text,
    /// One object per line.
    Json,
}

/// The event log ([operations.md](../reference/operations.md#event-log)).
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq, Default)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct LogConfig {
    /// Output format.
    pub format: LogFormat,
    /// Append to this file instead of standard error. SIGUSR1 reopens it, for logrotate.
    pub file: Option<PathBuf>,
}

/// An entry of the queue.
#[derive(Debug)]
enum Entry {
    /// A line for standard output, verbatim.
    Stdout(String),
    /// A line for standard error, verbatim: the reason why the process exits.
    ExitMessage(String),
    Line(Line),
    LogEvent(SystemTime, LogEvent),
    /// Symbols of instruments by their ids, for lines that only know the id.
    Symbols(Vec<(InstrumentId, Locate, [u8; 8])>),
    /// Cores of agents, which the writer must avoid.
    KeepOff(Vec<u32>),
    /// The ring in the metrics file, for warnings and errors.
    Ring(WarningWriter),
    /// Requests a signal once everything before it has been written or dropped.
    Written(SyncSender<()>),
    /// Only wakes the writer.
    Wake,
}

#[derive(Debug)]
struct Queue {
    sender: SyncSender<Entry>,
    shared: Arc<Shared>,
}

/// Data that the writer shares with the threads that report.
#[derive(Debug, Default)]
struct Shared {
    /// Number of lost lines: the queue was full, or the target could not be written.
    lost: AtomicU64,
    reopen: AtomicBool,
}

static QUEUE: OnceLock<Queue> = OnceLock::new();

/// Starts the writer of this process. Call it once, before anything is reported. Without it nothing is written.
pub fn start(config: &LogConfig) -> Result<(), Fatal> {
    let levels = std::env::var_os("RUST_LOG").unwrap_or_default();
    let filter = filter::parse(&levels.to_string_lossy())?;
    let (sender, entries) = sync_channel(QUEUE_LENGTH);
    let shared = Arc::new(Shared::default());
    let writer = Writer::new(config, filter.clone(), Arc::clone(&shared)).map_err(|(path, error)| {
        let what = format!("log.file {}: {error}", path.display());
        Fatal::new(ExitCode::Configuration, what)
    })?;
    std::thread::Builder::new()
        .name("log".into())
        .spawn(move || {
            capabilities::restrict(Retain::Nothing);
            writer.run(&entries);
        })
        .map_err(|error| Fatal::new(ExitCode::Setup, format!("thread log: {error}")))?;
    if QUEUE.set(Queue { sender, shared }).is_ok() {
        subscriber::install(filter);
    }
    Ok(())
}

fn put(entry: Entry) {
    let Some(queue) = QUEUE.get() else { return };
    if queue.sender.try_send(entry).is_err() {
        queue.shared.lost.fetch_add(1, Ordering::Relaxed);
    }
}

/// Prints a line on standard output, and writes it to the log file.
pub fn print(line: &str) {
    put(Entry::Stdout(line.to_owned()));
}

/// Reports an event of a client or of the market. Allocates nothing and never waits.
pub fn emit(event: LogEvent) {
    put(Entry::LogEvent(SystemTime::now(), event));
}

/// Sets the symbols of instruments. Each replaces that of the instrument that had its locate before.
pub fn name_instruments(symbols: Vec<(InstrumentId, Locate, [u8; 8])>) {
    put(Entry::Symbols(symbols));
}

/// Copies warnings and errors into the metrics file, beginning with those that were already logged.
pub fn copy_warnings_to(ring: WarningWriter) {
    put(Entry::Ring(ring));
}

/// Keeps the writer off the cores of agents. It was started before these are known.
pub fn keep_off(cores: &[u32]) {
    put(Entry::KeepOff(cores.to_owned()));
}

/// Number of lines that were not written since the start.
pub fn lost() -> u64 {
    let queue = QUEUE.get();
    queue.map_or(0, |queue| queue.shared.lost.load(Ordering::Relaxed))
}

/// Opens the log file again, because the old one was renamed.
pub fn reopen() {
    if let Some(queue) = QUEUE.get() {
        queue.shared.reopen.store(true, Ordering::Release);
        // If the queue is full, the writer checks soon in any case.
        let _ = queue.sender.try_send(Entry::Wake);
    }
}

/// Prints on standard error why the process ends. Waits until it is written, but only for a limited time, because the
/// reader may have stalled.
pub fn exit_message(text: &str) {
    if QUEUE.get().is_none() {
        use std::io::Write;
        let _ = writeln!(std::io::stderr(), "{text}");
        return;
    }
    put(Entry::ExitMessage(text.to_owned()));
    finish(FLUSH_TIMEOUT);
}

/// Waits until everything reported before is written or dropped, at most `timeout`.
pub fn finish(timeout: Duration) {
    let Some(queue) = QUEUE.get() else { return };
    let until = Instant::now() + timeout;
    let (written, wait) = sync_channel(1);
    let mut entry = Entry::Written(written);
    while let Err(TrySendError::Full(back)) = queue.sender.try_send(entry) {
        if Instant::now() >= until {
            return;
        }
        entry = back;
        std::thread::sleep(Duration::from_millis(5));
    }
    // The process exits whether or not the writer confirms.
    let _ = wait.recv_timeout(until.saturating_duration_since(Instant::now()));
}
