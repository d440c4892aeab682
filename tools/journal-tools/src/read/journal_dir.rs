//! Locates a journal directory and reads its metadata, without modifying or locking it.

use super::finding::Finding;
use crate::print::output::{Failure, storage_failure};
use clap::Args;
use lockstep_journal::archive::{Archive, ArchiveKind, LayeredStorage, archive_location};
use lockstep_journal::directory::{HardStateError, HardStateLoad, JournalMeta, LOCK_NAME, META_NAME, read_meta};
use lockstep_journal::journal::own_log_buffer;
use lockstep_journal::log_buffer::ObservedLogBuffer;
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::recovery::CommitMode;
use lockstep_journal::segment::{SegmentHeader, SegmentSource, segment_number};
use lockstep_journal::snapshot::{self, SnapshotFile, SnapshotInfo};
use lockstep_journal::storage::{DirectStorage, StorageError};
use lockstep_journal::{BatchHeader, BootId, HeaderBlockError, LogPosition, LogTail, SEGMENT_DATA_LENGTH_MIN};
use lockstep_pipeline::journal::{directory_fatal, storage_code};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// A journal opened for reading: everything except the log itself.
#[derive(Debug)]
pub struct OpenedJournal {
    pub directory: PathBuf,
    /// The directory, together with the archive's files if the tool reads them.
    pub storage: LayeredStorage,
    pub meta: JournalMeta,
    pub hard_state: Option<HardStateLoad>,
    pub log_buffer: Option<ObservedLogBuffer>,
    /// Why the existing log buffer does not belong to this log.
    pub log_buffer_ignored: Option<String>,
    /// PID of the process that holds the journal's lock.
    pub holder: Option<u32>,
    /// Numbers of the existing segments, in ascending order.
    pub segments: Vec<u64>,
    /// Snapshots in ascending order.
    pub snapshots: Vec<SnapshotEntry>,
    /// The batches after which a release was backed out, in ascending order.
    pub floors: Vec<u64>,
    /// Problems of the meta file, the hard state or the log buffer.
    pub findings: Vec<Finding>,
    /// Why the archive that the journal names was not read.
    pub archive_error: Option<String>,
}

impl ArchiveArguments {
    pub fn named(archive: Option<PathBuf>) -> Self {
        let no_archive = false;
        Self { archive, no_archive }
    }

    pub fn is_named(&self) -> bool {
        self.archive.is_some()
    }
}

/// Where to read the trimmed part of the log.
#[derive(Args, Clone, Default, Debug)]
pub struct ArchiveArguments {
    /// Archive with the trimmed part of the log [default: the one recorded in the journal]
    #[arg(long, value_name = "DIR")]
    archive: Option<PathBuf>,
    /// Read only the journal directory, not the archive
    #[arg(long, conflicts_with = "archive")]
    no_archive: bool,
}

/// A snapshot's index and header.
#[derive(Clone, Debug)]
pub struct SnapshotEntry {
    pub index: u64,
    /// Read on first use, because an archived snapshot must be unpacked for it.
    info: OnceLock<Option<SnapshotInfo>>,
}

/// Opens a journal. `directory` is the data directory or the journal directory in it. `log_buffer`
/// overrides the recorded path of the log buffer. Without it, only this directory's own log buffer
/// is used, so that a tool run on a copy never reads the original.
pub fn open(directory: &Path, log_buffer: Option<&Path>) -> Result<OpenedJournal, Failure> {
    let dir = locate(directory)?;
    let mut storage = LayeredStorage::new(direct(&dir)?);
    if holder(&dir).is_some() {
        storage = storage.pin().map_err(|error| storage_failure(&error))?;
    }
    open_storage(dir, storage, log_buffer)
}

/// Like [`open`], including the archived part of the log, for tools that need the log from its
/// start.
pub fn open_with_archive(
    directory: &Path,
    log_buffer: Option<&Path>,
    wanted: &ArchiveArguments,
) -> Result<OpenedJournal, Failure> {
    let mut opened = open(directory, log_buffer)?;
    if wanted.no_archive {
        return Ok(opened);
    }
    let journal = opened.storage.clone();
    if let Some(dir) = &wanted.archive {
        let storage = layered(journal, dir, &opened.meta)?;
        return open_storage(opened.directory, storage, log_buffer);
    }
    if opened.segments.first().is_none_or(|first| *first == 0) && !opened.lacks_floor_snapshot() {
        return Ok(opened);
    }
    let noted = archive_location(journal.journal());
    let noted = noted.map_err(|error| storage_failure(&error))?;
    let Some(dir) = noted else {
        return Ok(opened);
    };
    match layered(journal, &dir, &opened.meta) {
        Ok(storage) => open_storage(opened.directory, storage, log_buffer),
        Err(failure) => {
            opened.archive_error = Some(failure.to_string());
            Ok(opened)
        }
    }
}

fn direct(directory: &Path) -> Result<DirectStorage, Failure> {
    DirectStorage::open(directory).map_err(|error| storage_failure(&error))
}

/// The journal together with an archive, which must belong to it.
fn layered(journal: LayeredStorage, directory: &Path, meta: &JournalMeta) -> Result<LayeredStorage, Failure> {
    let wrong = |message: String| {
        let message = format!("archive {}: {message}", directory.display());
        Failure::new(ExitCode::CheckFailed, message)
    };
    let storage = DirectStorage::open(directory).map_err(|error| {
        Failure::new(storage_code(&error), format!("cannot open the archive: {error}; check its path"))
    })?;
    let archive = Archive::open(storage).map_err(|error| wrong(error.to_string()))?;
    let entries = archive.entries().iter();
    let segments = entries.filter(|entry| entry.kind == ArchiveKind::Segment);
    let Some(first) = segments.min_by_key(|entry| entry.number) else {
        // Snapshots are archived first.
        let snapshot = archive.entries().first().and_then(|entry| archive.snapshot_info(entry.number));
        if snapshot.is_some_and(|info| info.cluster_id == meta.cluster_id) {
            return Ok(journal.and_archive(archive));
        }
        return Err(wrong("it contains no segment".to_owned()));
    };
    let bytes = archive.content(first.kind, first.number);
    let bytes = bytes.map_err(|error| wrong(error.to_string()))?;
    match SegmentHeader::decode(&bytes) {
        Ok(header) if header.cluster_id == meta.cluster_id => Ok(journal.and_archive(archive)),
        Ok(header) => Err(wrong(format!("it belongs to cluster {}", header.cluster_id))),
        Err(error) => Err(wrong(format!("segment {}: {error}", first.number))),
    }
}

fn open_storage(
    directory: PathBuf,
    storage: LayeredStorage,
    log_buffer: Option<&Path>,
) -> Result<OpenedJournal, Failure> {
    let mut findings = Vec::new();
    let segments = numbers(&storage)?;
    let meta = meta(&storage, &segments, &mut findings)?;
    let hard_state = hard_state(&storage, &meta, &segments, &mut findings)?;
    let holder = holder(&directory);
    let snapshots = snapshots(&storage)?;
    let floors = snapshot::floors(&storage).map_err(|error| storage_failure(&error))?;
    let mut opened = OpenedJournal {
        directory,
        storage,
        meta,
        hard_state,
        log_buffer: None,
        log_buffer_ignored: None,
        holder,
        segments,
        snapshots,
        floors,
        findings,
        archive_error: None,
    };
    match log_buffer {
        Some(path) => opened.observe(path, true)?,
        None => opened.observe_own()?,
    }
    Ok(opened)
}

impl OpenedJournal {
    /// Returns whether a process is writing this journal. An incomplete tail is then normal, not
    /// torn.
    pub fn is_live(&self) -> bool {
        self.holder.is_some()
    }

    /// How commitment is decided. In a cluster, a leader may still overwrite the tail of a node's
    /// log.
    pub fn commit_mode(&self) -> CommitMode {
        let load = self.hard_state.as_ref();
        if load.is_some_and(|load| load.state.membership.is_cluster()) {
            CommitMode::Cluster
        } else {
            CommitMode::SingleNode
        }
    }

    /// A log reader that is safe to use beside a writer.
    pub fn reader(&self, options: ReadOptions) -> JournalReader<LayeredStorage> {
        let storage = self.storage.clone();
        if self.is_live() {
            JournalReader::concurrent(storage, &self.meta, options)
        } else {
            JournalReader::new(storage, &self.meta, options)
        }
    }

    /// The log buffer, if its content continues this journal.
    pub fn usable_log_buffer(&self) -> Option<&ObservedLogBuffer> {
        self.log_buffer.as_ref().filter(|_| self.log_buffer_ignored.is_none())
    }

    /// The start of the available log. Earlier segments may have been trimmed after a snapshot.
    pub fn first_tail(&self) -> LogTail {
        let first = match self.segments.first() {
            Some(first) if *first > 0 && self.is_trimmed(*first) => *first,
            _ => return LogTail::EMPTY,
        };
        let position = LogPosition(first.saturating_mul(self.meta.segment_data_length));
        let mut source = SegmentSource::new(self.storage.clone(), self.meta.segment_data_length);
        let bytes = source.log(position).unwrap_or_default();
        match BatchHeader::decode(bytes) {
            Ok(header) => LogTail {
                position,
                index: header.index - 1,
                term: header.term,
                next_sequence: header.first_sequence,
                timestamp: header.timestamp.saturating_sub(1),
                header_checksum: header.previous_checksum,
            },
            Err(_) => LogTail::EMPTY,
        }
    }

    /// Returns whether a snapshot replaces everything before this segment.
    fn is_trimmed(&self, first: u64) -> bool {
        let length = self.meta.segment_data_length;
        let mut info = self.snapshots.iter().rev().filter_map(|entry| self.snapshot_info(entry));
        info.any(|info| info.tail.position.segment(length) >= first)
    }

    /// The first segment, if earlier ones were trimmed.
    pub fn trimmed_to(&self) -> Option<u64> {
        let first = self.segments.first().copied()?;
        (first > 0 && self.is_trimmed(first)).then_some(first)
    }

    /// First sequence that can be read. If it is above 1, earlier ones were trimmed and are in no archive.
    pub fn first_sequence(&self) -> u64 {
        self.first_tail().next_sequence
    }

    /// The error for a result that does not cover the whole log, with the first sequence number
    /// that it covers.
    pub fn incomplete(&self, message: &str, from_sequence: u64) -> Fatal {
        let unread = match &self.archive_error {
            Some(reason) => format!(" ({reason})"),
            None => String::new(),
        };
        let message = format!(
            "{message} from sequence {from_sequence} on; this node's history begins at sequence {}{unread}. If the node \
             joined by state sync, older history is in the archives of the other nodes or of its predecessor. \
             Otherwise specify the archive with --archive DIR",
            self.first_sequence()
        );
        Fatal::new(ExitCode::Incomplete, message)
    }

    /// A snapshot's header; `None` if it is damaged.
    pub fn snapshot_info<'a>(&self, entry: &'a SnapshotEntry) -> Option<&'a SnapshotInfo> {
        let read = || {
            let file = SnapshotFile::open(&self.storage, entry.index, self.meta.cluster_id);
            file.ok().map(|file| file.header().info.clone())
        };
        entry.info.get_or_init(read).as_ref()
    }

    /// The newest snapshot according to the headers.
    pub fn newest_snapshot(&self) -> Option<&SnapshotInfo> {
        self.snapshots.iter().rev().find_map(|entry| self.snapshot_info(entry))
    }

    /// Returns whether the log begins at its start, but the snapshot of one of its back-outs is gone.
    pub fn lacks_floor_snapshot(&self) -> bool {
        self.trimmed_to().is_none()
            && self.floors.iter().any(|floor| self.snapshots.iter().all(|it| it.index != *floor))
    }

    fn observe_own(&mut self) -> Result<(), Failure> {
        let Some(load) = &self.hard_state else {
            return Ok(());
        };
        match own_log_buffer(load, None) {
            Ok(Some(path)) => self.observe(&path, false),
            Ok(None) => {
                self.report_missing_log_buffer();
                Ok(())
            }
            Err(error) => {
                let finding = Finding::note("log_buffer_ignored", error.to_string()).row("R14");
                self.findings.push(finding);
                Ok(())
            }
        }
    }

    fn observe(&mut self, path: &Path, named: bool) -> Result<(), Failure> {
        match ObservedLogBuffer::open(path) {
            Ok(Some(observed)) => {
                self.log_buffer_ignored = ignored(&observed, &self.meta, self.hard_state.as_ref());
                if let Some(reason) = &self.log_buffer_ignored {
                    let message = format!("{}: {reason}", path.display());
                    let finding = Finding::note("log_buffer_ignored", message).row("R14");
                    self.findings.push(finding);
                }
                self.log_buffer = Some(observed);
            }
            Ok(None) if named => {
                let message = format!("log buffer {} does not exist", path.display());
                return Err(Failure::new(ExitCode::JournalMissing, message));
            }
            Ok(None) => self.report_missing_log_buffer(),
            Err(error) => {
                let finding = Finding::note("log_buffer_ignored", error.to_string()).row("R14");
                self.findings.push(finding);
            }
        }
        Ok(())
    }

    fn report_missing_log_buffer(&mut self) {
        let Some(state) = self.hard_state.as_ref().map(|load| load.state) else {
            return;
        };
        let this_boot = BootId::current().is_ok_and(|boot| boot == state.boot_id);
        if state.log_buffer_id != lockstep_journal::LogBufferId::ZERO && this_boot {
            let message = format!(
                "the last run's log buffer {} is missing although the host was not rebooted: specify it with \
                 --log-buffer, or the batches that were only in it are lost",
                state.log_buffer_id
            );
            let finding = Finding::note("log_buffer_missing", message).row("R15");
            self.findings.push(finding);
        }
    }
}

/// Why a log buffer does not continue this journal's log. `None` if it does.
fn ignored(observed: &ObservedLogBuffer, meta: &JournalMeta, hard_state: Option<&HardStateLoad>) -> Option<String> {
    let identity = &observed.identity;
    if (identity.cluster_id, identity.journal_id) != (meta.cluster_id, meta.journal_id) {
        return Some(format!("it belongs to journal {}", identity.journal_id));
    }
    let named = hard_state.map(|load| load.log_buffer.as_ref().or(load.original_log_buffer.as_ref()));
    if named.is_some_and(|named| named.map(|named| named.id) != Some(identity.log_buffer_id)) {
        return Some("the journal does not reference it: it belongs to another run or to a copy".to_owned());
    }
    if !BootId::current().is_ok_and(|boot| boot == identity.boot_id) {
        return Some("it was created before the last reboot".to_owned());
    }
    let ordered = identity.base_position <= observed.durable_position
        && observed.durable_position <= observed.published_position
        && observed.published_position.0 < u64::MAX / 2;
    if identity.segment_data_length != meta.segment_data_length || !ordered {
        return Some("its header is inconsistent or does not match the journal".to_owned());
    }
    None
}

pub fn locate(directory: &Path) -> Result<PathBuf, Failure> {
    let nested = directory.join("journal");
    for dir in [directory, &nested] {
        if dir.join(META_NAME).is_file() {
            return Ok(dir.to_owned());
        }
    }
    for dir in [directory, &nested] {
        let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
        let mut names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        if names.any(|name| segment_number(&name).is_some()) {
            return Ok(dir.to_owned());
        }
    }
    for dir in [directory, &nested] {
        let meta = std::fs::metadata(dir.join(META_NAME)).err();
        let listed = std::fs::read_dir(dir).err();
        let mut errors = [meta, listed].into_iter().flatten();
        if let Some(error) = errors.find(|error| error.kind() == ErrorKind::PermissionDenied) {
            let message = format!("{} cannot be read: {error}; run this command as the node's user", dir.display());
            return Err(Failure::new(ExitCode::Io, message));
        }
    }
    let message = format!(
        "{} is not a journal: neither it nor its subdirectory `journal` has {META_NAME} or a segment",
        directory.display()
    );
    Err(Failure::new(ExitCode::JournalMissing, message))
}

fn snapshots(storage: &LayeredStorage) -> Result<Vec<SnapshotEntry>, Failure> {
    let indices = snapshot::list(storage).map_err(|error| storage_failure(&error))?;
    let entries = indices.into_iter().map(|index| SnapshotEntry { index, info: OnceLock::new() });
    Ok(entries.collect())
}

fn numbers(storage: &LayeredStorage) -> Result<Vec<u64>, Failure> {
    // Any length is valid here, because only names are read.
    SegmentSource::new(storage.clone(), SEGMENT_DATA_LENGTH_MIN).numbers().map_err(|error| storage_failure(&error))
}

/// Reads the journal's identity from the meta file, or failing that from a segment header.
fn meta(storage: &LayeredStorage, segments: &[u64], findings: &mut Vec<Finding>) -> Result<JournalMeta, Failure> {
    let error = match read_meta(storage) {
        Ok(meta) => return Ok(meta),
        Err(error) => error,
    };
    let fatal = directory_fatal(&error);
    if fatal.code == ExitCode::NewerFormat {
        return Err(fatal.into());
    }
    let mut source = SegmentSource::new(storage.clone(), SEGMENT_DATA_LENGTH_MIN);
    for &number in segments {
        let file = source.file(number).ok().flatten().unwrap_or_default();
        if let Ok(header) = SegmentHeader::decode(file)
            && let Some(meta) = header.journal_meta()
        {
            let message = format!("{error}; the identity is taken from segment {number}");
            findings.push(Finding::damage("meta", message).row("R13"));
            return Ok(meta);
        }
    }
    Err(fatal.into())
}

fn hard_state(
    storage: &LayeredStorage,
    meta: &JournalMeta,
    segments: &[u64],
    findings: &mut Vec<Finding>,
) -> Result<Option<HardStateLoad>, Failure> {
    match HardStateLoad::read(storage, meta) {
        Ok(load) => {
            if let Some(error) = load.slot_damaged {
                let message = format!("one slot of the hard state is damaged ({error}); the other one is used");
                findings.push(Finding::note("hard_state_slot", message).row("R16"));
            }
            Ok(Some(load))
        }
        // It is written before the meta file, so it is missing only if it was lost.
        Err(HardStateError::Storage(StorageError::NotFound { path })) => {
            let message = format!("{path} does not exist");
            let finding = match segments {
                [] => Finding::note("hard_state", message),
                _ => Finding::damage("hard_state", message).row("R17"),
            };
            findings.push(finding);
            Ok(None)
        }
        Err(error @ HardStateError::Unusable(HeaderBlockError::OtherFormat { .. })) => {
            Err(Failure::new(ExitCode::NewerFormat, error.to_string()))
        }
        Err(error) => {
            findings.push(Finding::damage("hard_state", error.to_string()).row("R17"));
            Ok(None)
        }
    }
}

/// The process that holds the journal's lock, found without touching the lock: `journal.lock`
/// contains the PID, and `/proc/locks` shows whether the lock is still held.
fn holder(directory: &Path) -> Option<u32> {
    let path = directory.join(LOCK_NAME);
    let process = std::fs::read_to_string(&path).ok()?.trim().parse().ok()?;
    let inode = std::fs::metadata(&path).ok()?.ino();
    let locks = std::fs::read_to_string("/proc/locks").ok()?;
    locks.lines().any(|line| names_lock(line, process, inode)).then_some(process)
}

/// Returns whether a line such as `1: FLOCK  ADVISORY  WRITE 4242 08:01:131 0 EOF` describes this lock.
fn names_lock(line: &str, process: u32, inode: u64) -> bool {
    let mut words = line.split_whitespace().skip(1);
    let kind = words.next();
    let holder = words.nth(2);
    let file = words.next();
    kind == Some("FLOCK")
        && holder.and_then(|holder| holder.parse().ok()) == Some(process)
        && file.and_then(|file| file.rsplit(':').next()?.parse().ok()).is_some_and(|found: u64| found == inode)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_lock_by_pid_and_inode() {
        let line = "4: FLOCK  ADVISORY  WRITE 4242 08:01:131 0 EOF";
        assert!(names_lock(line, 4242, 131));
        assert!(!names_lock(line, 4243, 131));
        assert!(!names_lock(line, 4242, 132));
        assert!(!names_lock("4: -> FLOCK ADVISORY WRITE 4242 08:01:131 0 EOF", 4242, 131));
        assert!(!names_lock("4: POSIX  ADVISORY  WRITE 4242 08:01:131 0 EOF", 4242, 131));
        assert!(!names_lock("", 4242, 131));
    }
}
