//! Decides whether a start can continue the existing stream files, or must rewrite them from the
//! log.
//!
//! They are never synced, so they are reliable only until a reboot. The file `streams.owner`
//! identifies the boot and the process that wrote them last: by its log buffer while it runs, and
//! by the last batch and its checksum after a clean stop. The files are therefore not reused after
//! a reboot, after an operator has truncated the log, or with a different journal. `streams.owner`
//! is written only when a startup replay or a clean stop is complete.
//!
//! The files also reveal that a standalone node's journal was replaced by an older copy: they are
//! ahead of its log.

use super::retention::days;
use lockstep_journal::directory::{HardState, JournalMeta};
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::storage::{Storage, StorageError, StorageFile, WriteMode, remove_file, replace_file};
use lockstep_journal::stream::{intact_length, stream_name};
use lockstep_journal::{BootId, Checksum, FORMAT_VERSION, LogBufferId};

const NAME: &str = "streams.life";
const PREPARING_NAME: &str = "streams.life.preparing";
const EXTENT_NAME: &str = "streams.extent";

/// How far the stream files reach: a trading session, and the total length of its streams. It grows with the log.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct StreamExtent {
    /// The directory of the latest day. Extents are ordered by this field first.
    day: String,
    bytes: u64,
}

impl StreamExtent {
    /// How far intact packets prove that the trading session `day` had come. Damage proves nothing.
    fn proven<S: Storage>(root: &S, day: String) -> Result<Self, StorageError> {
        Self::sum(root, day, |directory, session| Ok(intact_length(directory, session).unwrap_or(0)))
    }

    /// How far a replay has come. `written_bytes` is what it has written in the trading session `day`; it writes
    /// nothing if it begins after that session's end.
    pub fn replayed<S: Storage>(root: &S, day: String, written_bytes: u64) -> Result<Self, StorageError> {
        let Self { day, bytes } = Self::sum(root, day, |files, session| Ok(files.stat(&stream_name(session))?.length))?;
        Ok(Self { day, bytes: bytes.max(written_bytes) })
    }

    fn sum<S: Storage>(
        root: &S,
        day: String,
        length: impl Fn(&S, u32) -> Result<u64, StorageError>,
    ) -> Result<Self, StorageError> {
        let directory = match root.open_directory(&day) {
            Err(StorageError::NotFound { .. }) => return Ok(Self { day, bytes: 0 }),
            opened => opened?,
        };
        let names = directory.list()?;
        let sessions = names.iter().filter_map(|name| name.strip_suffix(".stream")?.parse().ok());
        let bytes = sessions.map(|session| length(&directory, session)).sum::<Result<_, _>>()?;
        Ok(Self { day, bytes })
    }

    /// The content of the file. The checksum keeps damage from looking like a longer log.
    fn to_text(&self) -> String {
        let text = format!("{} {}", self.day, self.bytes);
        format!("{text} {}", Checksum::of(text.as_bytes()))
    }

    fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        let extent = Self { day: words.next()?.to_owned(), bytes: words.next()?.parse().ok()? };
        (extent.to_text() == text).then_some(extent)
    }
}

/// The record of which process last wrote the stream files.
#[derive(Debug)]
pub struct StreamOwner<S: Storage> {
    /// The data directory.
    directory: S,
    boot_id: BootId,
}

fn running(boot_id: BootId, log_buffer_id: LogBufferId) -> String {
    format!("format {FORMAT_VERSION} boot {boot_id} log buffer {log_buffer_id}\n")
}

fn stopped(boot_id: BootId, index: u64, checksum: Checksum) -> String {
    format!("format {FORMAT_VERSION} boot {boot_id} stopped behind batch {index} {checksum}\n")
}

/// Header checksum of a batch on disk. Checksums are chained, so it covers all earlier batches.
fn checksum_of<S: Storage>(storage: &S, meta: &JournalMeta, index: u64) -> Option<Checksum> {
    let options = ReadOptions { verify: false, ..ReadOptions::ALL };
    let reader = JournalReader::new(storage.clone(), meta, options);
    let mut reader = reader.seek_index(index).ok()?;
    let header = reader.peek().ok()??;
    (header.index == index).then_some(header.header_checksum)
}

impl<S: Storage> StreamOwner<S> {
    /// `directory` is the data directory, and `boot_id` the current boot.
    pub fn new(directory: S, boot_id: BootId) -> Self {
        Self { directory, boot_id }
    }

    /// Fails if the last process wrote stream files of a newer format. They have no header of their own.
    ///
    /// The line has no checksum, so a newer format must also change the word after its version. Otherwise the version
    /// is damaged, and the files are rewritten because the line matches no run.
    pub fn check_format(&self) -> Result<(), StorageError> {
        let parse = || {
            let text = self.directory.map(NAME).ok()?;
            let mut words = str::from_utf8(&text).ok()?.strip_prefix("format ")?.split_whitespace();
            Some((words.next()?.parse::<u32>().ok()?, words.next() == Some("boot")))
        };
        let Some((version, is_damaged)) = parse() else {
            return Ok(());
        };
        if version <= u32::from(FORMAT_VERSION) {
            return Ok(());
        }
        let path = format!("{}/{NAME}", self.directory.describe());
        if !is_damaged {
            return Err(StorageError::OtherFormat { path, version });
        }
        tracing::warn!(version, "recovery: the version in {path} is damaged; it and the stream files are rewritten");
        Ok(())
    }

    /// Returns whether the process that `state` describes wrote the stream files, in this boot.
    pub fn wrote_last(&self, state: &HardState, storage: &S, meta: &JournalMeta) -> bool {
        let Ok(known) = self.directory.map(NAME) else {
            return false;
        };
        if self.boot_id != state.boot_id {
            return false;
        }
        if state.log_buffer_id != LogBufferId::ZERO {
            return known[..] == *running(state.boot_id, state.log_buffer_id).as_bytes();
        }
        let index = state.commit_index;
        let last = checksum_of(storage, meta, index);
        last.is_some_and(|checksum| known[..] == *stopped(state.boot_id, index, checksum).as_bytes())
    }

    /// Records that this process writes the files from now on. Without this record, the next start
    /// rewrites them.
    pub fn begin(&self, log_buffer_id: LogBufferId) -> Result<(), StorageError> {
        self.write(&running(self.boot_id, log_buffer_id))
    }

    /// Records that the files are complete up to the end of the log, batch `index`.
    pub fn end(&self, storage: &S, meta: &JournalMeta, index: u64) -> Result<(), StorageError> {
        let not_found = || StorageError::NotFound { path: format!("{}: batch {index}", storage.describe()) };
        let checksum = checksum_of(storage, meta, index).ok_or_else(not_found)?;
        self.write(&stopped(self.boot_id, index, checksum))
    }

    /// The extent of the files in `root` before a replay truncates them. It is stored until
    /// [`Self::clear_extent`], so that it survives an interrupted start.
    pub fn keep_extent(&self, root: &S) -> Result<StreamExtent, StorageError> {
        let stored = || StreamExtent::parse(str::from_utf8(&self.directory.map(EXTENT_NAME).ok()?).ok()?);
        let mut extent = match days(root)?.into_iter().next() {
            Some(latest) => StreamExtent::proven(root, latest)?,
            None => StreamExtent::default(),
        };
        // An interrupted start may already have truncated the files.
        if let Some(stored) = stored() {
            extent = extent.max(stored);
        }
        // A full disk must not prevent the start.
        let _ = replace_file(&self.directory, EXTENT_NAME, extent.to_text().as_bytes());
        Ok(extent)
    }

    /// Call it when the hard state has the result of the comparison.
    pub fn clear_extent(&self) {
        // If this fails, the next start compares with the same extent again.
        let _ = self.directory.delete(EXTENT_NAME);
    }

    /// The file is not synced: after a power failure the stream files are not reused, whatever it
    /// contains.
    fn write(&self, text: &str) -> Result<(), StorageError> {
        remove_file(&self.directory, PREPARING_NAME)?;
        let file = self.directory.create(PREPARING_NAME, WriteMode::Buffered)?;
        file.write_at(0, text.as_bytes())?;
        self.directory.rename(PREPARING_NAME, NAME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_journal::directory::{FormatOptions, format, read_meta};
    use lockstep_journal::storage::MemoryStorage;

    /// Regression: a power loss during a start could erase this evidence of data loss, and keep the truncation of the
    /// stream files.
    #[test]
    fn the_extent_is_durable_before_a_replay_truncates_the_files() {
        let data = MemoryStorage::new();
        let extent = StreamOwner::new(data.clone(), BootId([5; 16])).keep_extent(&MemoryStorage::new()).unwrap();
        assert_eq!(data.power_cut(|| false).get(EXTENT_NAME), Some(extent.to_text().into_bytes()));
    }

    /// For the state after a clean stop see `recovery/tests.rs`.
    #[test]
    fn only_the_latest_process_is_the_last_writer() {
        let boot_id = BootId([5; 16]);
        let mine = LogBufferId([7; 16]);
        let owner = StreamOwner::new(MemoryStorage::new(), boot_id);
        let of = |boot_id, log_buffer_id| HardState { boot_id, log_buffer_id, ..HardState::default() };
        let storage = MemoryStorage::new();
        format(&storage, &FormatOptions::new_cluster(0).unwrap()).unwrap();
        let meta = read_meta(&storage).unwrap();
        let wrote_last = |state: HardState| owner.wrote_last(&state, &storage, &meta);
        assert!(!wrote_last(of(boot_id, mine)), "nothing is written");
        owner.begin(mine).unwrap();
        assert!(wrote_last(of(boot_id, mine)));
        assert!(!wrote_last(of(boot_id, LogBufferId([8; 16]))));
        assert!(!wrote_last(of(BootId([9; 16]), mine)));
        // A stop whose end was not recorded, with a log that has no batch.
        owner.begin(LogBufferId::ZERO).unwrap();
        assert!(!wrote_last(of(boot_id, LogBufferId::ZERO)));
        assert!(owner.end(&storage, &meta, 0).is_err());
    }
}
