//! The database of all keys' orders and fills (decision 0147). One thread owns it, and runs writes and queries in the
//! order in which they were submitted, so a query sees every earlier write.
//!
//! ```text
//! worker      the thread: opens the file, commits, and sets a damaged file aside
//! queries     pages, single orders, and the gaps that they reach into; `paging` continues a page by time
//! sources     whose rows a query reads, and whether each of those keys has caught up
//! retention   expiry and the size limit
//! tables      batches, checkpoints and rolling back; `rows` is one table with its index
//! listings    the instrument of each product id in the rows, which follow its renames
//! stored      encodes the values, and checks their ranges
//! file        a checksum for each page
//! ```
//! **Invariants:**
//! - Submitting a write never blocks. If the database fails or falls behind, the key's [`Lease`] ends instead.
//! - Once a batch of a lease is dropped, so are all its later ones. The stored history is a prefix of the key's.

mod file;
mod fuzz;
mod listings;
mod paging;
mod queries;
mod retention;
mod rows;
mod sources;
mod stored;
mod tables;
#[cfg(test)]
mod tests;
mod worker;

pub use fuzz::{FuzzHistory, FuzzStream};
pub use paging::{Cut, Cuts, List};
pub use queries::{Page, QueryError, Reader, Statuses};
pub use rows::Row;
pub use tables::StoredKey;
pub use worker::{Settings, open_lock_file};

use super::history::{Batch, Firm, History, Owner, Progress};
use super::metrics::HistoryMetrics;
use super::products::Products;
use crate::limits::Now;
use redb::ReadableTable;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tables::Tables;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::timeout;
use worker::{Command, Shared, Worker};

/// The most rows that wait for the thread, about 50 MB. A key that writes beyond this limit loses its lease.
const BACKLOG_ROWS_MAX: usize = 150_000;
/// A key that catches up pauses while more rows wait. That keeps the queries of the other keys fast.
const BACKLOG_ROWS_PAUSE: usize = 2_000;
/// The most queries that wait for the thread. Further ones wait outside its queue, where they delay no write.
const QUERIES_MAX: usize = 4;
/// A login continues without the database if the thread has completed nothing for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(4);
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const STALL_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A handle to the database's thread.
#[derive(Clone)]
pub struct Store {
    commands: mpsc::Sender<Command>,
    shared: Arc<Shared>,
    queries: Arc<Semaphore>,
    thread: Arc<JoinHandle<()>>,
}

/// The right to continue one session's stored history. A later lease of that session ends it.
#[derive(Clone)]
pub struct Lease {
    store: Store,
    owner: Owner,
    is_valid: Arc<AtomicBool>,
}

impl Store {
    /// Starts the thread. It opens the file as soon as no other process has it.
    pub fn start(settings: Settings, metrics: HistoryMetrics) -> io::Result<Self> {
        let (commands, queue) = mpsc::channel();
        let shared = Arc::new(Shared {
            settings,
            is_open: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
            backlog_rows: AtomicUsize::new(0),
            active_at_ns: AtomicU64::new(Now::read().monotonic_ns),
            keys: Default::default(),
        });
        let worker = Worker::new(Arc::clone(&shared), queue, metrics);
        let thread = std::thread::Builder::new().name("history".to_owned()).spawn(|| worker.run())?;
        Ok(Self { commands, shared, queries: Arc::new(Semaphore::new(QUERIES_MAX)), thread: Arc::new(thread) })
    }

    /// Commits what has been submitted, and releases the file. It does not wait long for a disk that hangs.
    pub fn stop(&self) {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        self.submit(Command::Stop);
        let deadline = Instant::now() + STOP_TIMEOUT;
        while !self.thread.is_finished() && Instant::now() < deadline {
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    pub fn is_available(&self) -> bool {
        self.shared.is_open.load(Ordering::Relaxed) && !self.is_stalled()
    }

    /// The keys that the file had a few seconds ago.
    pub fn keys(&self) -> Vec<StoredKey> {
        self.shared.keys.lock().expect("a panic ends the process").clone()
    }

    /// Whether a key that has lost its lease could catch up now.
    pub fn has_capacity(&self) -> bool {
        self.is_available() && self.backlog_rows() <= BACKLOG_ROWS_PAUSE
    }

    /// Takes a session's lease, and reads its history. `None` if the database is not available.
    pub async fn attach(&self, owner: Owner, products: Arc<Products>) -> Option<(Lease, History)> {
        if self.is_stalled() {
            return None;
        }
        let lease = Lease { store: self.clone(), owner, is_valid: Arc::new(AtomicBool::new(true)) };
        self.submit(Command::Attach(owner.session_id, Arc::clone(&lease.is_valid)));
        let load = move |tables: &mut Tables<'_>| {
            tables.identify_listings(owner.session_id, &products)?;
            tables.load(owner)
        };
        let history = lease.call(load).await?;
        Some((lease, history))
    }

    /// Waits until fewer than [`QUERIES_MAX`] queries are submitted.
    pub async fn query_permit(&self) -> OwnedSemaphorePermit {
        Arc::clone(&self.queries).acquire_owned().await.expect("it is never closed")
    }

    fn backlog_rows(&self) -> usize {
        self.shared.backlog_rows.load(Ordering::Relaxed)
    }

    fn is_stalled(&self) -> bool {
        Now::read().monotonic_ns > self.shared.active_at_ns.load(Ordering::Relaxed) + STALL_TIMEOUT.as_nanos() as u64
    }

    /// Queues a command. After a stop the command is dropped, and with it any sender of a result.
    fn submit(&self, command: Command) {
        let _ = self.commands.send(command);
    }
}

impl Lease {
    pub fn is_valid(&self) -> bool {
        self.is_valid.load(Ordering::Relaxed)
    }

    /// Submits a batch without waiting. The batch is dropped if the lease has ended, and a full backlog ends the lease.
    pub fn write(&self, batch: Batch) {
        assert_eq!(batch.progress.owner.session_id, self.owner.session_id);
        let backlog_rows = &self.store.shared.backlog_rows;
        if backlog_rows.load(Ordering::Relaxed) > BACKLOG_ROWS_MAX {
            self.end();
        }
        if self.is_valid() {
            let rows = batch.row_count();
            backlog_rows.fetch_add(rows, Ordering::Relaxed);
            let job = Box::new(move |tables: &mut Tables<'_>| tables.write(&batch));
            self.store.submit(Command::Run { is_valid: Arc::clone(&self.is_valid), rows, job });
        }
    }

    /// If the thread is behind, waits until it has written this key's rows, and its queue has room for the others.
    pub async fn pace(&self) {
        let mut rows_max = BACKLOG_ROWS_PAUSE;
        while self.is_valid() && self.store.backlog_rows() > rows_max {
            // Jobs run in order, so an empty one completes after this key's writes.
            self.call(|_| Ok(())).await;
            rows_max = BACKLOG_ROWS_MAX / 3;
        }
    }

    /// Submits a query of the key's rows, or of those of `firm`. The receiver fails if the lease ends first.
    pub fn query<T: Send + 'static>(
        &self,
        permit: OwnedSemaphorePermit,
        products: Arc<Products>,
        firm: Option<Firm>,
        query: impl FnOnce(&Reader<'_, '_>) -> Result<T, QueryError> + Send + 'static,
    ) -> oneshot::Receiver<Result<T, QueryError>> {
        let session = self.owner.session_id;
        let now_ns = Now::read().unix_ns;
        let horizon_ns = self.store.shared.settings.horizon_ns(now_ns);
        self.submit(move |tables| {
            let _permit = permit;
            let reader = match &firm {
                Some(firm) => Reader::of_firm(tables, firm, products, now_ns, horizon_ns)?,
                None => Reader::new(tables, session, products, now_ns, horizon_ns)?,
            };
            match query(&reader) {
                Err(QueryError::Database(error)) => Err(error),
                result => Ok(result),
            }
        })
    }

    /// Stores the key's cuts for the next process, without waiting.
    pub fn write_cuts(&self, cuts: &Cuts) {
        let session = self.owner.session_id;
        let bytes = stored::encode(cuts);
        let receiver = self.submit(move |tables| {
            tables.cuts.insert(session, &bytes[..])?;
            Ok(())
        });
        drop(receiver);
    }

    /// The cuts that a predecessor has stored.
    pub async fn read_cuts(&self) -> Option<Cuts> {
        let session = self.owner.session_id;
        let cuts = self.call(move |tables| tables.cuts.get(session)?.map(|it| stored::decode(it.value())).transpose());
        cuts.await.flatten()
    }

    /// Removes the stored cuts without waiting, because a later process would take outdated cuts for current ones.
    pub fn remove_cuts(&self) {
        let session = self.owner.session_id;
        drop(self.submit(move |tables| Ok(tables.cuts.remove(session).map(drop)?)));
    }

    /// See [`Tables::checkpoints`].
    pub async fn checkpoints(&self) -> Option<Vec<Progress>> {
        let session = self.owner.session_id;
        self.call(move |tables| tables.checkpoints(session)).await
    }

    /// See [`Tables::roll_back`].
    pub async fn roll_back(&self, message_count: u64) -> Option<History> {
        let owner = self.owner;
        self.call(move |tables| tables.roll_back(owner, message_count)).await
    }

    /// Waits for a job while the thread makes progress. Without a result, the lease has ended.
    async fn call<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut Tables<'_>) -> Result<T, redb::Error> + Send + 'static,
    ) -> Option<T> {
        let mut receiver = self.submit(job);
        loop {
            match timeout(STALL_POLL_INTERVAL, &mut receiver).await {
                Ok(Ok(result)) => return Some(result),
                Err(_elapsed) if !self.store.is_stalled() => {}
                // The job was dropped or has failed, or the thread has stalled.
                Ok(Err(_)) | Err(_) => {
                    self.end();
                    return None;
                }
            }
        }
    }

    /// Queues a job. The receiver fails if the job does, or if the lease has ended before the job runs.
    fn submit<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut Tables<'_>) -> Result<T, redb::Error> + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (sender, receiver) = oneshot::channel();
        let job = Box::new(move |tables: &mut Tables<'_>| {
            let _ = sender.send(job(tables)?);
            Ok(())
        });
        self.store.submit(Command::Run { is_valid: Arc::clone(&self.is_valid), rows: 0, job });
        receiver
    }

    fn end(&self) {
        self.is_valid.store(false, Ordering::Relaxed);
    }
}
