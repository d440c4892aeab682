//! The archiver: a worker that seals finished files, archives them, and enforces retention.
//!
//! Without an archive the whole log is retained, and only old snapshots are removed. A venue that
//! rolls its day always has an archive, and a snapshot after each roll. The archiver
//! works in small chunks with pauses, because it shares the disk with the journal. An error never
//! stops the node: it is logged, and that part of the work is retried with backoff.

use super::drill::Drill;
use crate::snapshot::{Backoff, RollSnapshots};
use crate::streams::{StreamDay, awaits_seal, day_directories};
use lockstep_config::{ARCHIVE_DIRECTORY, Config, default_archive_directory, journal_directory};
use lockstep_journal::archive::retention::Retention;
use lockstep_journal::archive::{
    Archive, ArchiveError, Archiver, MANIFEST_NAME, archive_location, set_archive_location,
};
use lockstep_journal::directory::JournalMeta;
use lockstep_journal::seal::{SealKey, SealKind, Sealer};
use lockstep_journal::storage::{DirectStorage, Storage, StorageError, exists, replace_file};
use lockstep_journal::{BootId, LogBuffer, LogPosition};
use lockstep_pipeline::journal::storage_fatal;
use lockstep_runtime::agent::Now;
use lockstep_runtime::counters::Counters;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::platform::SharedPlatform;
use lockstep_runtime::worker::{Wake, Worker};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Pause between two chunks of hashing, which limits it to a tenth of a core.
const PAUSE: Duration = Duration::from_millis(2);
/// Interval between scans for a segment or snapshot to seal. Each scan lists the directory.
const SEAL_PERIOD: Duration = Duration::from_secs(1);
/// Pause between two files that are archived or removed.
const TRIM_PAUSE: Duration = Duration::from_millis(100);
/// Time between two checks for files that may be removed.
const TRIM_PERIOD: Duration = Duration::from_secs(10);
/// Longest wait for the seal of a day's stream files. Sealing may fail because the disk is full,
/// and then only trimming helps. The kernel writes the files back well within this time.
const STREAMS_WAIT_NS_MAX: u64 = 120_000_000_000;

/// See [`require_new_archive`].
const NEEDS_ARCHIVE_NAME: &str = "needs.archive";

/// What the archiver needs from outside the data directory.
#[derive(Debug)]
pub struct ArchiverParts<S: Storage> {
    pub key: Option<SealKey>,
    pub archive: Option<S>,
    /// The data directory, if the archive is the default one. That is created and used from the first day roll on.
    pub default_parent: Option<S>,
}

impl ArchiverParts<DirectStorage> {
    /// Opens the configured key file and archive directory.
    #[expect(clippy::disallowed_methods, reason = "the simulator supplies its own `ArchiverParts`")]
    pub fn open(config: &Config) -> Result<Self, Fatal> {
        let key_file = config.seal.key_file.as_ref();
        let key_file = key_file.filter(|_| config.seal.enabled);
        let drill = Drill::read(&DirectStorage::at(&journal_directory(config)));
        let is_drill = drill.map_err(|e| storage_fatal(&e))?.is_some();
        if is_drill {
            tracing::warn!("this journal is a drill: the node writes to no archive and connects to no other node");
        }
        let default = default_archive_directory(config);
        let (archive, default_parent) = match &config.archive.directory {
            _ if is_drill => (None, None),
            None if !config.archive.continuous => {
                let data = DirectStorage::at(&config.data.directory);
                (Some(DirectStorage::at(&default)), Some(data))
            }
            configured => {
                let archive = DirectStorage::create(configured.as_ref().unwrap_or(&default));
                let archive = archive.map_err(|e| storage_fatal(&e))?;
                check_is_not_ahead(&DirectStorage::at(&journal_directory(config)), &archive)?;
                (Some(archive), None)
            }
        };
        Ok(Self { key: key_file.map(|path| read_key(path)).transpose()?, archive, default_parent })
    }
}

/// Records that the log was cut at a point that its archive goes beyond, so that the node must begin another archive.
pub fn require_new_archive<S: Storage>(journal: &S) -> Result<(), StorageError> {
    replace_file(journal, NEEDS_ARCHIVE_NAME, b"This journal was restored to a point, and needs an empty archive.\n")
}

/// Keeps a journal that was restored to a point from adding its own history to the backup that it came from.
fn check_is_not_ahead<S: Storage>(journal: &S, archive: &S) -> Result<(), Fatal> {
    let fatal = |error| storage_fatal(&error);
    if !exists(journal, NEEDS_ARCHIVE_NAME).map_err(fatal)? {
        return Ok(());
    }
    if archive.list().map_err(fatal)?.iter().any(|name| name.contains(".segment") || name == MANIFEST_NAME) {
        let what = format!(
            "archive.directory: {} has a log, but this journal was restored to an earlier point. Keep that backup, and name an \
             empty directory",
            archive.describe()
        );
        return Err(Fatal::new(ExitCode::Configuration, what));
    }
    journal.delete(NEEDS_ARCHIVE_NAME).and_then(|()| journal.sync_directory()).map_err(fatal)
}

/// The archiver. Sealing and archiving are both optional.
#[derive(Debug)]
pub struct ArchiverWorker<S: Storage = DirectStorage> {
    sealer: Option<Sealer<S>>,
    archiver: Archiver<S, S>,
    /// The configured archive, until the worker has read its manifest. That grows with uptime, so a start does not wait
    /// for it.
    unopened: Option<S>,
    journal: S,
    /// [`ArchiverParts::default_parent`], until the default archive is in use.
    default_parent: Option<S>,
    /// `None` if the node has a snapshot agent.
    roll_snapshots: Option<RollSnapshots<S>>,
    /// `archive.keep_days`.
    keep_days: u32,
    /// Whether the archive has grown since its retention was last applied.
    must_expire: bool,
    seal_backoff: Backoff,
    trim_backoff: Backoff,
    /// The streams directory.
    streams: S,
    boot_id: BootId,
    /// The day for whose seal trimming waits, and since when.
    unsealed: Option<(String, u64)>,
    buffer: Arc<LogBuffer>,
    platform: SharedPlatform,
    next_trim_ns: u64,
}

impl<S: Storage> ArchiverWorker<S> {
    pub fn new(
        config: &Config,
        parts: ArchiverParts<S>,
        storage: &S,
        meta: &JournalMeta,
        buffer: Arc<LogBuffer>,
        platform: SharedPlatform,
        (streams, boot_id): (S, BootId),
    ) -> Result<Self, Fatal> {
        let sealer = config.seal.enabled.then(|| sealer(parts.key, storage, meta, &buffer));
        let archive = parts.archive.filter(|_| parts.default_parent.is_none());
        Ok(Self {
            sealer,
            archiver: archiver(config, storage, meta),
            unopened: archive,
            journal: storage.clone(),
            default_parent: parts.default_parent,
            roll_snapshots: None,
            keep_days: config.archive.keep_days,
            must_expire: true,
            seal_backoff: Backoff::default(),
            trim_backoff: Backoff::default(),
            streams,
            boot_id,
            unsealed: None,
            buffer,
            platform,
            next_trim_ns: 0,
        })
    }

    /// Makes the worker take the snapshot after each day roll. Call it if the node has no snapshot agent.
    pub fn take_roll_snapshots(&mut self, meta: &JournalMeta, is_clustered: bool, counters: &Counters) {
        let capacity = self.platform.capacity();
        let snapshots = RollSnapshots::new(&self.journal, meta, capacity, is_clustered, counters);
        self.roll_snapshots = Some(snapshots);
    }

    /// Seals one chunk. Returns false if there was nothing to do.
    fn seal(&mut self, now_ns: u64) -> bool {
        let backoff = &mut self.seal_backoff;
        let may_try = !backoff.is_pending() || backoff.is_due(now_ns);
        let Some(sealer) = self.sealer.as_mut().filter(|_| may_try) else {
            return false;
        };
        let committed = self.buffer.commit_position();
        let committed = committed.min(self.buffer.durable_position());
        let worked = sealer.do_work(LogPosition(committed.0));
        for loss in sealer.take_losses() {
            tracing::error!("seals: {loss}");
        }
        match worked {
            // Reset the backoff only when everything is sealed, because an error may recur at the
            // end of a long file.
            Ok(0) => backoff.on_success(),
            Ok(_) => return true,
            Err(error) => {
                let again_in_seconds = backoff.on_failure(now_ns);
                tracing::error!(again_in_seconds, "sealing failed: {error}");
            }
        }
        false
    }

    /// Archives and removes one file. Returns the time until the next attempt.
    fn trim(&mut self, now_ns: u64) -> Duration {
        match self.try_trim(now_ns) {
            Ok(pause) => {
                self.trim_backoff.on_success();
                pause
            }
            Err(error) => {
                let again_in_seconds = self.trim_backoff.on_failure(now_ns);
                tracing::error!(again_in_seconds, "archiving failed, nothing is trimmed: {error}");
                Duration::from_secs(again_in_seconds)
            }
        }
    }

    fn try_trim(&mut self, now_ns: u64) -> Result<Duration, ArchiveError> {
        let days = day_directories(&self.streams)?;
        let open_day = days.first().and_then(|name| StreamDay::parse(name));
        let rolled = open_day.filter(StreamDay::is_rolled);
        if let Some((snapshots, day)) = self.roll_snapshots.as_mut().zip(rolled) {
            snapshots.request(day, now_ns);
        }
        self.open_default_archive(rolled.is_some())?;
        if let Some(directory) = self.unopened.clone() {
            self.archiver.set_archive(Archive::open(directory)?);
            self.unopened = None;
        }
        if self.waits_for_streams(days, now_ns)? {
            return Ok(SEAL_PERIOD);
        }
        // If seals are on, only sealed files may be moved.
        let (segments, snapshots) = match &self.sealer {
            Some(sealer) => (sealer.sealed_segments(), sealer.sealed_snapshots()),
            None => (u64::MAX, u64::MAX),
        };
        let wall_ns = self.platform.wall_ns();
        let Some(kept) = self.archiver.do_work(wall_ns, segments, snapshots)? else {
            self.expire()?;
            return Ok(TRIM_PERIOD);
        };
        self.must_expire = true;
        let done = if kept.stored_length == 0 { "removed" } else { "archived" };
        tracing::info!("{done} {}", kept.kind.name(kept.number));
        Ok(TRIM_PAUSE)
    }

    /// Begins to use the default archive if it exists, or if the day has rolled.
    fn open_default_archive(&mut self, has_rolled: bool) -> Result<(), ArchiveError> {
        let Some(data) = &self.default_parent else {
            return Ok(());
        };
        let directory = match data.open_directory(ARCHIVE_DIRECTORY) {
            Err(StorageError::NotFound { .. }) if !has_rolled => return Ok(()),
            Err(StorageError::NotFound { .. }) => match archive_location(&self.journal)? {
                // A second archive would lack the beginning of the log.
                Some(path) => {
                    let directory = path.display().to_string();
                    return Err(ArchiveError::NotConfigured { directory });
                }
                None => data.create_directory(ARCHIVE_DIRECTORY)?,
            },
            opened => opened?,
        };
        set_archive_location(&self.journal, &directory)?;
        self.archiver.set_archive(Archive::open(directory)?);
        self.default_parent = None;
        Ok(())
    }

    /// Applies `archive.keep_days`.
    fn expire(&mut self) -> Result<(), ArchiveError> {
        if self.keep_days == 0 || !self.must_expire {
            return Ok(());
        }
        match self.archiver.expire(self.keep_days) {
            // Another process is adding a file.
            Err(ArchiveError::Storage(StorageError::Locked { .. })) => return Ok(()),
            Err(error) => return Err(error),
            Ok(0) => {}
            Ok(files) => tracing::info!(files, "deleted archived files beyond `archive.keep_days`"),
        }
        self.must_expire = false;
        Ok(())
    }

    /// Whether the stream files of a past day are still unsynced. After a power loss, rebuilding
    /// them would need that day's log and snapshots.
    fn waits_for_streams(&mut self, days: Vec<String>, now_ns: u64) -> Result<bool, StorageError> {
        let Some(day) = awaits_seal(&self.streams, days, self.boot_id)? else {
            return Ok(false);
        };
        self.unsealed.take_if(|(known, _)| *known != day);
        let (_, since_ns) = self.unsealed.get_or_insert((day, now_ns));
        Ok(now_ns - *since_ns < STREAMS_WAIT_NS_MAX)
    }
}

fn sealer<S: Storage>(key: Option<SealKey>, storage: &S, meta: &JournalMeta, buffer: &LogBuffer) -> Sealer<S> {
    let is_new = SealKind::ALL.iter().all(|kind| exists(storage, kind.file_name()) == Ok(false));
    if is_new && buffer.commit_position().segment(meta.segment_data_length) > 0 {
        tracing::warn!(
            "the journal has finished segments but no seals, so they are sealed as they are now. Unless this node is new, was \
             restored, or `[seal]` was just enabled, the seals were deleted: run `lockstep journal verify --anchors FILE`"
        );
    }
    Sealer::new(storage, meta, key)
}

/// Reads the key for seals from a file.
#[expect(clippy::disallowed_methods, reason = "the key file is not part of the node's data")]
pub fn read_key(path: &Path) -> Result<SealKey, Fatal> {
    let wrong = |what: String| {
        let what = format!("seal key {}: {what}", path.display());
        Fatal::new(ExitCode::Configuration, what)
    };
    let bytes = std::fs::read(path).map(zeroize::Zeroizing::new).map_err(|e| wrong(e.to_string()))?;
    SealKey::new(&bytes).map_err(|e| wrong(e.to_string()))
}

fn archiver<S: Storage>(config: &Config, storage: &S, meta: &JournalMeta) -> Archiver<S, S> {
    let retention =
        Retention { keep: config.snapshot.keep, keep_ns: config.snapshot.keep_seconds.saturating_mul(1_000_000_000) };
    Archiver::new(storage, meta, None, retention)
}

impl<S: Storage> Worker for ArchiverWorker<S> {
    fn name(&self) -> &'static str {
        "archiver"
    }

    fn do_work(&mut self, now: Now) -> Wake {
        let now_ns = now.monotonic_ns;
        if self.seal(now_ns) {
            return Wake::After(PAUSE);
        }
        if now_ns >= self.next_trim_ns {
            self.next_trim_ns = now_ns + self.trim(now_ns).as_nanos() as u64;
        }
        if let Some(snapshots) = &mut self.roll_snapshots
            && snapshots.do_work(self.buffer.commit_index(), now_ns)
        {
            return Wake::After(PAUSE);
        }
        let pause = Duration::from_nanos(self.next_trim_ns - now_ns);
        let seals = self.sealer.is_some();
        Wake::After(if seals { pause.min(SEAL_PERIOD) } else { pause })
    }
}
