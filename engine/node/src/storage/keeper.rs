//! The keeper: a helper that seals finished files, archives them, and removes what is no longer needed.
//!
//! Without an archive the whole log stays, and only old snapshots are removed. The keeper works in small pieces with
//! pauses, because it reads the disk that the journal writes to. An error never ends the node: it is reported, and that
//! part of the work stops until the next start.

use super::drill::Drill;
use crate::config::{Config, journal_folder};
use crate::pipeline::journal::storage_fatal;
use crate::runtime::agent::Now;
use crate::runtime::fatal::{ExitCode, Fatal};
use crate::runtime::helper::{Helper, Turn};
use crate::runtime::platform::SharedPlatform;
use lockstep_journal::archive::retention::Retention;
use lockstep_journal::archive::{Archive, Keeper};
use lockstep_journal::folder::JournalMeta;
use lockstep_journal::seal::{SealKey, Sealer};
use lockstep_journal::storage::{DirectStorage, Storage};
use lockstep_journal::{LogBuffer, LogPosition};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Pause between two pieces of hashing, so that it uses at most a tenth of a core.
const PAUSE: Duration = Duration::from_millis(2);
/// Time between two searches for a segment or snapshot to seal. Each search lists the folder.
const SEAL_PERIOD: Duration = Duration::from_secs(1);
/// Pause between two files that are archived or removed.
const TRIM_PAUSE: Duration = Duration::from_millis(100);
/// Time between two checks for files that may be removed.
const TRIM_PERIOD: Duration = Duration::from_secs(10);

/// What the keeper needs from outside the data folder.
#[derive(Debug)]
pub struct KeeperParts<S: Storage> {
    pub key: Option<SealKey>,
    pub archive: Option<S>,
}

impl KeeperParts<DirectStorage> {
    /// Opens the files and folders that the configuration names.
    #[expect(
        clippy::disallowed_methods,
        reason = "the simulator supplies its own `KeeperParts`"
    )]
    pub fn open(config: &Config) -> Result<Self, Fatal> {
        let key_file = config.seal.key_file.as_ref();
        let key_file = key_file.filter(|_| config.seal.enabled);
        let drill = Drill::read(&DirectStorage::at(&journal_folder(config)));
        let is_drill = drill.map_err(|e| storage_fatal(&e))?.is_some();
        if is_drill {
            tracing::warn!(
                "this journal is a drill: the node writes to no archive and connects to no other node"
            );
        }
        let archive = config.archive.directory.as_deref().filter(|_| !is_drill);
        let archive = archive.map(DirectStorage::create).transpose();
        Ok(Self {
            key: key_file.map(|path| read_key(path)).transpose()?,
            archive: archive.map_err(|e| storage_fatal(&e))?,
        })
    }
}

/// The work that the configuration asks for. Both parts are optional.
#[derive(Debug)]
pub struct KeeperWork<S: Storage = DirectStorage> {
    sealer: Option<Sealer<S>>,
    /// `None` after a failure.
    keeper: Option<Keeper<S, S>>,
    seals: bool,
    buffer: Arc<LogBuffer>,
    platform: SharedPlatform,
    next_trim_ns: u64,
}

impl<S: Storage> KeeperWork<S> {
    pub fn new(
        config: &Config,
        parts: KeeperParts<S>,
        storage: &S,
        meta: &JournalMeta,
        buffer: Arc<LogBuffer>,
        platform: SharedPlatform,
    ) -> Result<Self, Fatal> {
        let sealer = match config.seal.enabled {
            true => Some(sealer(parts.key, storage, meta)?),
            false => None,
        };
        Ok(Self {
            seals: sealer.is_some(),
            sealer,
            keeper: Some(keeper(config, parts.archive, storage, meta)?),
            buffer,
            platform,
            next_trim_ns: 0,
        })
    }

    /// Seals one piece. Returns false if there was nothing to do.
    fn seal(&mut self) -> bool {
        let Some(sealer) = &mut self.sealer else {
            return false;
        };
        let committed = self.buffer.commit_position();
        let committed = committed.min(self.buffer.durable_position());
        match sealer.do_work(LogPosition(committed.0)) {
            Ok(work) => work != 0,
            Err(error) => {
                tracing::error!("sealing ends until the next start: {error}");
                self.sealer = None;
                false
            }
        }
    }

    /// Archives and removes one file. Returns false if there was nothing to do.
    fn trim(&mut self) -> bool {
        let Some(keeper) = &mut self.keeper else {
            return false;
        };
        // If seals are on, only sealed files may be moved. If the sealer has failed, no file is moved.
        let (segments, snapshots) = match (&self.sealer, self.seals) {
            (Some(sealer), _) => (sealer.sealed_segments(), sealer.sealed_snapshots()),
            (None, true) => (0, 0),
            (None, false) => (u64::MAX, u64::MAX),
        };
        match keeper.do_work(self.platform.wall_ns(), segments, snapshots) {
            Ok(Some(kept)) => {
                let done = if kept.stored_length == 0 {
                    "removed"
                } else {
                    "archived"
                };
                tracing::info!("{done} {}", kept.kind.name(kept.number));
                true
            }
            Ok(None) => false,
            Err(error) => {
                tracing::error!("archiving ends until the next start, nothing is trimmed: {error}");
                self.keeper = None;
                false
            }
        }
    }
}

fn sealer<S: Storage>(
    key: Option<SealKey>,
    storage: &S,
    meta: &JournalMeta,
) -> Result<Sealer<S>, Fatal> {
    Sealer::new(storage, meta, key)
        .map_err(|e| Fatal::new(ExitCode::JournalDamaged, format!("seals: {e}")))
}

/// Reads the key for seals from a file.
#[expect(
    clippy::disallowed_methods,
    reason = "the key file is not part of the node's data"
)]
pub fn read_key(path: &Path) -> Result<SealKey, Fatal> {
    let wrong = |what: String| {
        let what = format!("seal key {}: {what}", path.display());
        Fatal::new(ExitCode::Configuration, what)
    };
    let bytes = std::fs::read(path).map_err(|e| wrong(e.to_string()))?;
    SealKey::new(&bytes).map_err(|e| wrong(e.to_string()))
}

fn keeper<S: Storage>(
    config: &Config,
    archive: Option<S>,
    storage: &S,
    meta: &JournalMeta,
) -> Result<Keeper<S, S>, Fatal> {
    let open = |folder: S| {
        Archive::open(folder)
            .map_err(|e| Fatal::new(ExitCode::JournalDamaged, format!("archive: {e}")))
    };
    let archive = archive.map(open).transpose()?;
    let retention = Retention {
        keep: config.snapshot.keep,
        keep_ns: config.snapshot.keep_seconds.saturating_mul(1_000_000_000),
    };
    Ok(Keeper::new(storage, meta, archive, retention))
}

impl<S: Storage> Helper for KeeperWork<S> {
    fn name(&self) -> &'static str {
        "keeper"
    }

    fn do_work(&mut self, now: Now) -> Turn {
        if self.seal() {
            return Turn::After(PAUSE);
        }
        let pause = if now.monotonic_ns < self.next_trim_ns {
            Duration::from_nanos(self.next_trim_ns - now.monotonic_ns)
        } else if self.trim() {
            TRIM_PAUSE
        } else {
            self.next_trim_ns = now.monotonic_ns + TRIM_PERIOD.as_nanos() as u64;
            TRIM_PERIOD
        };
        let seals = self.sealer.is_some();
        Turn::After(if seals { pause.min(SEAL_PERIOD) } else { pause })
    }
}
