//! The thread that owns the database. It always has one write transaction open, in which it also runs the queries.

use super::file::{BLOCK_BYTES, CheckedFile, open_private};
use super::tables::{StoredKey, Tables};
use crate::limits::Now;
use crate::trading::history::DAY_NS;
use crate::trading::metrics::HistoryMetrics;
use redb::{Database, Error};
use std::cell::OnceCell;
use std::collections::{BTreeSet, HashMap};
use std::fs::{File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, Mutex, Once};
use std::time::{Duration, Instant};

const CACHE_BYTES: usize = 32 << 20;
/// A file up to this size is verified as a whole whenever it is opened. For a larger one that takes longer than a
/// restart may, so it is verified only if it has been replaced, or its disk has failed.
const VERIFIED_BYTES_MAX: u64 = 512 << 20;
/// A crash loses the rows of this period, and the venue's streams supply them again.
const COMMIT_INTERVAL: Duration = Duration::from_secs(5);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(3600);
/// How often [`Shared::keys`] is read again.
const KEYS_INTERVAL: Duration = Duration::from_secs(5);
const IDLE_INTERVAL: Duration = Duration::from_millis(250);
const LOCK_INTERVAL: Duration = Duration::from_millis(20);
/// A predecessor releases the file sooner, so a longer wait is logged.
const LOCK_WARNING_DELAY: Duration = Duration::from_secs(5);
/// The pause before the file is opened again. Each key then logs in again, so it grows while the failures continue.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// The free space that the database needs to be opened again after a failure.
const PROBE_BYTES: usize = 4 << 20;
/// A changed row can copy a page. A transaction ends before its copies could exceed the size limit divided by this.
const TRANSACTION_SHARE: u64 = 16;

#[derive(Clone, Debug)]
pub struct Settings {
    pub path: PathBuf,
    pub days: u32,
    pub bytes_max: u64,
}

/// The state that the thread shares with the handles of the store.
pub struct Shared {
    pub settings: Settings,
    pub is_open: AtomicBool,
    pub is_stopping: AtomicBool,
    /// The rows in the queue.
    pub backlog_rows: AtomicUsize,
    /// The monotonic time at which the thread was last ready for a command.
    pub active_at_ns: AtomicU64,
    /// A recent copy of [`Tables::keys`].
    pub keys: Mutex<Vec<StoredKey>>,
}

type Job = Box<dyn FnOnce(&mut Tables<'_>) -> Result<(), Error> + Send>;

pub enum Command {
    /// Gives a session's lease to the holder of this flag.
    Attach(u32, Arc<AtomicBool>),
    /// The job is dropped if its lease has ended.
    Run {
        is_valid: Arc<AtomicBool>,
        rows: usize,
        job: Job,
    },
    Stop,
}

#[derive(PartialEq, Eq)]
enum Next {
    Continue,
    Stop,
}

pub struct Worker {
    shared: Arc<Shared>,
    queue: Receiver<Command>,
    metrics: HistoryMetrics,
    /// The validity flag of each session's newest lease, by session id.
    leases: HashMap<u32, Arc<AtomicBool>>,
    /// The session id at which a pass of expiry continues.
    expiring: Option<u32>,
    expiry_due: Instant,
    keys_due: Instant,
}

impl Settings {
    /// The time before which ended rows have expired. It is 0 if the retention reaches back beyond the Unix epoch.
    pub fn horizon_ns(&self, now_ns: u64) -> u64 {
        now_ns.saturating_sub(u64::from(self.days) * DAY_NS)
    }
}

/// The file whose lock protects the database, also while that is being replaced. It holds the receipt.
pub fn open_lock_file(database: &Path) -> io::Result<File> {
    open_private(&database.with_added_extension("lock"))
}

/// Opens or creates the database. The whole file is verified if it has at most `verified_bytes_max` bytes, or does not
/// match its receipt.
pub fn open_database(path: &Path, verified_bytes_max: u64) -> Result<Database, Error> {
    let checked = CheckedFile::open(path)?;
    let lock_file = open_lock_file(path)?;
    let is_small = checked.file.metadata()?.len() <= verified_bytes_max;
    let is_replaced = !checked.matches(&lock_file);
    if is_replaced && !is_small {
        tracing::warn!("trading: verifying the history {path:?}, which may be a copy. Orders continue without it");
    }
    let receipt_file = Arc::clone(&checked.receipt_file);
    let mut builder = Database::builder();
    builder.set_cache_size(CACHE_BYTES);
    builder.set_check_integrity_on_open(is_small || is_replaced);
    let database = builder.create_with_backend(checked)?;
    receipt_file.set(lock_file).expect("it is set only here");
    Ok(database)
}

/// Whether the file's content is wrong. Any other error, such as a full disk, leaves the last commit intact.
pub fn is_damage(error: &Error) -> bool {
    match error {
        Error::Io(error) => error.kind() == ErrorKind::InvalidData,
        Error::Corrupted(_) | Error::UpgradeRequired(_) | Error::TableTypeMismatch(_) => true,
        _ => false,
    }
}

impl Worker {
    pub fn new(shared: Arc<Shared>, queue: Receiver<Command>, metrics: HistoryMetrics) -> Self {
        let now = Instant::now();
        Self { shared, queue, metrics, leases: HashMap::new(), expiring: None, expiry_due: now, keys_due: now }
    }

    /// Serves commands until a stop. A failure ends all leases, and the file is opened again after a backoff.
    pub fn run(mut self) {
        let path = self.shared.settings.path.clone();
        set_aside_on_panic(&path);
        let Some(lock) = self.lock(&path) else { return };
        let mut backoff = Duration::ZERO;
        loop {
            let opened_at = Instant::now();
            let probed = if backoff.is_zero() { Ok(()) } else { probe_disk(&lock) };
            let result = probed.and_then(|()| self.serve(&path));
            self.shared.is_open.store(false, Ordering::Relaxed);
            for (_, is_valid) in self.leases.drain() {
                is_valid.store(false, Ordering::Relaxed);
            }
            let Err(error) = result else { return };
            self.report(&path, &error);
            if opened_at.elapsed() > BACKOFF_MAX {
                backoff = Duration::ZERO;
            }
            if self.refuse_commands(backoff) == Next::Stop {
                return;
            }
            backoff = (2 * backoff).clamp(BACKOFF_MIN, BACKOFF_MAX);
        }
    }

    /// Waits until no other process has the database. `None` if this one stops first.
    fn lock(&self, path: &Path) -> Option<File> {
        let mut warn_at = Instant::now() + LOCK_WARNING_DELAY;
        while !self.shared.is_stopping.load(Ordering::Relaxed) {
            let why = match open_lock_file(path) {
                Ok(file) => match file.try_lock() {
                    Ok(()) => return Some(file),
                    Err(TryLockError::WouldBlock) => "another process has it; stop that one".to_owned(),
                    Err(TryLockError::Error(error)) => error.to_string(),
                },
                Err(error) => error.to_string(),
            };
            if Instant::now() >= warn_at {
                tracing::warn!("trading: cannot lock the history {path:?}: {why}. Orders continue without it");
                warn_at += BACKOFF_MAX;
            }
            std::thread::sleep(LOCK_INTERVAL);
        }
        None
    }

    /// Logs a failure, and renames a damaged file, so that the next attempt creates a new one.
    fn report(&self, path: &Path, error: &Error) {
        if !is_damage(error) {
            tracing::error!("trading: cannot use the history {path:?}: {error}. Orders continue without it");
            return;
        }
        match set_aside(path) {
            Ok(aside) => {
                self.metrics.rebuilds.inc();
                tracing::error!(
                    "trading: the history is damaged: {error}. It is now {aside:?}, and each key's next login rebuilds \
                     the days that the venue retains"
                );
            }
            Err(why) => {
                tracing::error!("trading: the history {path:?} is damaged ({error}), and cannot be renamed: {why}")
            }
        }
    }

    /// Opens the database, and runs one transaction after another. Returns `Ok` after the commit that follows a stop.
    fn serve(&mut self, path: &Path) -> Result<(), Error> {
        let database = open_database(path, VERIFIED_BYTES_MAX)?;
        let mut identified = BTreeSet::new();
        loop {
            let mut transaction = database.begin_write()?;
            // Without redb's quick repair, the start after a crash would read the whole file.
            transaction.set_quick_repair(true);
            let mut tables = Tables::open(&transaction)?;
            tables.identified = identified;
            // The first transaction only shows that the file can be written.
            let is_open = self.shared.is_open.load(Ordering::Relaxed);
            if !is_open {
                self.copy_keys(&tables)?;
            }
            let next = if is_open { self.run_commands(&mut tables)? } else { Next::Continue };
            identified = std::mem::take(&mut tables.identified);
            drop(tables);
            transaction.commit()?;
            self.shared.is_open.store(true, Ordering::Relaxed);
            if next == Next::Stop {
                return Ok(());
            }
        }
    }

    /// Runs commands in one transaction, until a commit is due or the thread must stop.
    fn run_commands(&mut self, tables: &mut Tables<'_>) -> Result<Next, Error> {
        if self.expiring.is_none() && Instant::now() >= self.expiry_due {
            self.expiring = Some(0);
            self.expiry_due = Instant::now() + EXPIRY_INTERVAL;
        }
        let commit_at = Instant::now() + COMMIT_INTERVAL;
        let changes_max = self.shared.settings.bytes_max / TRANSACTION_SHARE / BLOCK_BYTES as u64;
        let is_commit_due = |changes: u64| changes != 0 && (Instant::now() >= commit_at || changes >= changes_max);
        while !is_commit_due(tables.change_count) {
            let wait_max = if self.expiring.is_some() { Duration::ZERO } else { IDLE_INTERVAL };
            match self.receive(wait_max) {
                Some(Command::Attach(session, is_valid)) => {
                    if let Some(earlier) = self.leases.insert(session, is_valid) {
                        earlier.store(false, Ordering::Relaxed);
                    }
                }
                Some(Command::Run { is_valid, rows, job }) => {
                    if is_valid.load(Ordering::Relaxed) {
                        job(tables)?;
                        // Evicting more rows than were added shrinks the history to a lowered limit.
                        self.evict(tables, 2 * rows)?;
                    }
                }
                Some(Command::Stop) => return Ok(Next::Stop),
                None => self.expire(tables)?,
            }
            self.metrics.bytes.set(tables.reserved_bytes() as i64);
            if Instant::now() >= self.keys_due {
                self.copy_keys(tables)?;
            }
        }
        Ok(Next::Continue)
    }

    fn copy_keys(&mut self, tables: &Tables<'_>) -> Result<(), Error> {
        let keys = tables.keys()?;
        *self.shared.keys.lock().expect("a panic ends the process") = keys;
        self.keys_due = Instant::now() + KEYS_INTERVAL;
        Ok(())
    }

    /// Removes rows in steps, until the database fits its size limit or at least `rows_max` are removed.
    fn evict(&self, tables: &mut Tables<'_>, rows_max: usize) -> Result<(), Error> {
        let mut evicted = 0;
        while evicted < rows_max && tables.reserved_bytes() > self.shared.settings.bytes_max {
            match tables.evict()? {
                0 => break,
                count => evicted += count,
            }
        }
        self.metrics.evictions.inc_by(evicted as u64);
        Ok(())
    }

    /// Runs one step of the pass of expiry, if one is in progress.
    fn expire(&mut self, tables: &mut Tables<'_>) -> Result<(), Error> {
        if let Some(session) = self.expiring {
            self.expiring = tables.expire(session, self.shared.settings.horizon_ns(Now::read().unix_ns))?;
        }
        Ok(())
    }

    /// Drops the commands of the next `pause`, so that no login waits for it.
    fn refuse_commands(&mut self, pause: Duration) -> Next {
        let end = Instant::now() + pause;
        while Instant::now() < end {
            match self.receive(IDLE_INTERVAL) {
                Some(Command::Attach(_, is_valid) | Command::Run { is_valid, .. }) => {
                    is_valid.store(false, Ordering::Relaxed)
                }
                Some(Command::Stop) => return Next::Stop,
                None => {}
            }
        }
        if self.shared.is_stopping.load(Ordering::Relaxed) { Next::Stop } else { Next::Continue }
    }

    /// Records that the thread is not stalled, and takes the next command. `None` if none arrives within `time_max`.
    fn receive(&self, time_max: Duration) -> Option<Command> {
        self.shared.active_at_ns.store(Now::read().monotonic_ns, Ordering::Relaxed);
        let command = match self.queue.recv_timeout(time_max) {
            Ok(command) => command,
            Err(RecvTimeoutError::Timeout) => return None,
            Err(RecvTimeoutError::Disconnected) => Command::Stop,
        };
        if let Command::Run { rows, .. } = &command {
            let before = self.shared.backlog_rows.fetch_sub(*rows, Ordering::Relaxed);
            assert!(before >= *rows, "rows are counted before they are submitted");
        }
        Some(command)
    }
}

/// Checks that the disk has free space, because the database can be opened even on a full disk. Every key would then
/// interrupt its trading to catch up, in vain.
fn probe_disk(scratch: &File) -> Result<(), Error> {
    let written = scratch.write_all_at(&vec![1; PROBE_BYTES], 0).and_then(|()| scratch.sync_data());
    scratch.set_len(0)?;
    Ok(written?)
}

/// Renames the file, in place of an earlier damaged one. Returns its new name.
fn set_aside(path: &Path) -> io::Result<PathBuf> {
    let aside = path.with_added_extension("damaged");
    std::fs::rename(path, &aside)?;
    Ok(aside)
}

/// Makes a panic of redb on this thread rename the file. If a disk drops a write, the page's old content has a valid
/// checksum, and redb may panic. A panic ends the process, and the next one must not read the same page.
fn set_aside_on_panic(path: &Path) {
    thread_local!(static DATABASE: OnceCell<PathBuf> = const { OnceCell::new() });
    static INSTALL: Once = Once::new();
    DATABASE.with(|own| own.set(path.to_owned())).expect("a thread has one database");
    INSTALL.call_once(|| {
        let previous = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if let Ok(Some(path)) = DATABASE.try_with(|own| own.get().cloned())
                && panic.location().is_some_and(|location| location.file().contains("redb"))
            {
                let _ = set_aside(&path);
            }
            previous(panic);
        }));
    });
}
