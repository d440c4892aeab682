//! `lockstep journal archive | restore`: copies closed files to a compressed archive, and restores
//! them.

use super::loss::removed::count_missing_records;
use super::restore_point::{self, RestorePoint};
use crate::arguments::Directory;
use crate::origin;
use crate::print::output::{Failure, row, storage_failure};
use crate::read::journal_dir::{self, OpenedJournal};
use crate::read::progress::Progress;
use crate::read::walk::{Break, Location, Visitor, walk};
use crate::replay::extent::Extent;
use clap::{ArgGroup, Args};
use lockstep_admin_api::protocol::StatusView;
use lockstep_cli_common::output::counted;
use lockstep_journal::archive::retention::Retention;
use lockstep_journal::archive::{
    Archive, ArchiveEntry, ArchiveError, ArchiveKind, Archiver, LayeredStorage, restore_open_segment,
    set_archive_location,
};
use lockstep_journal::batch::BATCH_MAGIC;
use lockstep_journal::directory::{
    AcknowledgementPolicy, HARD_STATE_NAME, HardStateError, HardStateLoad, JournalDirectory, OpenOptions,
    begin_restore, end_restore, read_meta, rebuild_metadata,
};
use lockstep_journal::seal::{SealError, SealKind, read_seals};
use lockstep_journal::segment::{SegmentSource, segment_number};
use lockstep_journal::snapshot::{self, snapshot_index};
use lockstep_journal::storage::{DirectStorage, Storage, StorageError};
use lockstep_journal::{BatchView, ClusterId, LogPosition, random_id};
use lockstep_pipeline::journal::{directory_fatal, storage_code};
use lockstep_runtime::fatal::ExitCode;
use lockstep_runtime::notation::utc::{self, Utc};
use lockstep_storage::archiver::require_new_archive;
use lockstep_storage::drill::Drill;
use serde_json::json;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

#[derive(Args)]
pub struct ArchiveArguments {
    #[command(flatten)]
    directory: Directory,
    /// Archive directory; created if it does not exist
    #[arg(long, value_name = "PATH")]
    out: PathBuf,
    /// Then delete archived files that the journal no longer needs; the node must be stopped
    #[arg(long)]
    trim: bool,
    /// Number of newest snapshots that --trim retains
    #[arg(long, value_name = "N", default_value_t = 3)]
    retain_snapshots: u32,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
#[command(group = ArgGroup::new("point").requires_all(["directory", "archive"]).conflicts_with_all(["segment", "snapshot", "replace"]))]
pub struct RestoreArguments {
    #[command(flatten)]
    directory: Directory,
    /// Archive to restore from
    #[arg(long, value_name = "DIR", required_unless_present = "drill")]
    archive: Option<PathBuf>,
    /// Restore only this segment; can be repeated [default: every missing file]
    #[arg(long, value_name = "NUMBER")]
    segment: Vec<u64>,
    /// Restore only this snapshot; can be repeated
    #[arg(long, value_name = "INDEX")]
    snapshot: Vec<u64>,
    /// Replace an existing file that differs; the old one is kept as NAME.replaced
    #[arg(long)]
    replace: bool,
    /// Rebuild a missing or corrupt journal.meta, hard.state or journal directory from a segment of the journal or the
    /// archive. The log then ends with its last segment
    #[arg(long)]
    rebuild: bool,
    /// Restore a test copy for a recovery drill. The copy gets a new cluster identity, so it can never join or fence
    /// the production cluster, or write to the production archive. Needs an explicit DIR, and implies --rebuild.
    /// Without --archive, the directory must be a file-level copy that was never started
    // The configured directory is production's, and the drill marker is permanent.
    #[arg(long, requires = "directory", conflicts_with_all = ["segment", "snapshot", "replace"])]
    drill: bool,
    /// Restore only up to the last batch that ends at or before this sequence number. DIR must be new. The result is a
    /// test copy, as with --drill, unless --production is given
    #[arg(long, value_name = "SEQ", group = "point")]
    until: Option<u64>,
    /// Like --until, up to this time: 2026-01-02T09:30:00.5Z, 2026-01-02T10:30+01:00, or ns since the Unix epoch
    #[arg(long, value_name = "TIME", value_parser = utc::parse, group = "point")]
    until_time: Option<Utc>,
    /// With --until or --until-time: restore a journal that replaces the production venue, instead of a test copy
    #[arg(long, requires = "point", conflicts_with = "drill")]
    production: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

fn failure(error: &ArchiveError) -> Failure {
    let code = match error {
        ArchiveError::Storage(StorageError::Exists { .. }) => ExitCode::CheckFailed,
        ArchiveError::Storage(source) => storage_code(source),
        _ => ExitCode::CheckFailed,
    };
    Failure::new(code, error.to_string())
}

fn lock(opened: &OpenedJournal) -> Result<JournalDirectory<LayeredStorage>, Failure> {
    let options = OpenOptions { policy: AcknowledgementPolicy::Local, allow_volatile: true };
    let held = JournalDirectory::open(opened.storage.clone(), options);
    held.map_err(|error| directory_fatal(&error).into())
}

pub fn archive(arguments: &ArchiveArguments, out: &mut impl Write) -> Result<(), Failure> {
    let directory = if arguments.trim { arguments.directory.path_to_modify()? } else { arguments.directory.path()? };
    let opened = journal_dir::open(&directory, None)?;
    if is_drill(opened.storage.journal())? {
        let message =
            format!("{} is a drill, whose log must never be archived; nothing was copied", opened.directory.display());
        return Err(Failure::new(ExitCode::CheckFailed, message));
    }
    let held = arguments.trim.then(|| lock(&opened)).transpose()?;
    let closed = closed_segments(&opened)?;
    reject_damaged(&opened, &closed)?;
    let target = DirectStorage::create(&arguments.out).map_err(|e| storage_failure(&e))?;
    if arguments.trim {
        set_archive_location(opened.storage.journal(), &target).map_err(|e| failure(&e))?;
    }
    let mut archive = Archive::open(target).map_err(|e| failure(&e))?;
    let segments = closed.iter().map(|number| (ArchiveKind::Segment, *number));
    let whole = opened.snapshots.iter().filter(|listed| opened.snapshot_info(listed).is_some());
    let snapshots = whole.map(|listed| (ArchiveKind::Snapshot, listed.index));
    let before = archive.entries().len();
    let files: Vec<_> = segments.chain(snapshots).collect();
    let progress = Progress::of_files("archiving", files.len());
    for (kind, number) in files {
        archive.add_when_free(&opened.storage, kind, number).map_err(|e| failure(&e))?;
        progress.file_done();
    }
    archive.add_small_files(opened.storage.journal()).map_err(|e| storage_failure(&e))?;
    let entries = archive.entries().len();
    let trimmed = if held.is_some() { trim(&opened, archive, arguments.retain_snapshots)? } else { Vec::new() };
    let elapsed_ns = progress.finish().as_nanos() as u64;
    let open = open_segment(&opened, &closed)?;
    if arguments.json {
        let object = json!({
            "archive": arguments.out.display().to_string(),
            "entries": entries,
            "added": entries - before,
            "trimmed": trimmed,
            "not_copied": open.map(|(first, last)| json!({
                "first_sequence": first,
                "last_sequence": last,
            })),
            "elapsed_ns": elapsed_ns,
        });
        writeln!(out, "{object}")?;
    } else {
        row(out, "archive", arguments.out.display())?;
        row(out, "files", format!("{entries}, {} new", entries - before))?;
        for name in &trimmed {
            row(out, "trimmed", name)?;
        }
        if let Some((first, last)) = open {
            let journal_path = opened.directory.display();
            let message = format!(
                "the open segment (sequences {first} to {last}) is not copied: copy {journal_path} for a backup"
            );
            row(out, "warning", message)?;
        }
    }
    Ok(())
}

/// Lists the closed segments: those whose successor starts with a batch.
fn closed_segments(opened: &OpenedJournal) -> Result<Vec<u64>, Failure> {
    let length = opened.meta.segment_data_length;
    let mut source = SegmentSource::new(opened.storage.clone(), length);
    let mut closed = Vec::new();
    for &number in &opened.segments {
        let next = LogPosition((number + 1).saturating_mul(length));
        let begun = source.log(next).map_err(|e| storage_failure(&e))?;
        if begun.starts_with(&BATCH_MAGIC) {
            closed.push(number);
        }
    }
    Ok(closed)
}

/// First and last sequence in the segments that a walk reads.
struct Sequences(Option<(u64, u64)>);

impl Visitor for Sequences {
    fn batch(&mut self, batch: &BatchView<'_>, _: &Location) -> Result<(), Failure> {
        let header = &batch.header;
        if header.record_count > 0 {
            let first = self.0.map_or(header.first_sequence, |(first, _)| first);
            self.0 = Some((first, header.next_sequence() - 1));
        }
        Ok(())
    }
}

/// The range of sequence numbers in the open segment, which is never archived.
fn open_segment(opened: &OpenedJournal, closed: &[u64]) -> Result<Option<(u64, u64)>, Failure> {
    let first = opened.segments.first().copied().unwrap_or(0);
    let open = closed.last().map_or(first, |last| last + 1);
    let mut sequences = Sequences(None);
    walk(opened, Some(open), None, &mut sequences)?;
    Ok(sequences.0)
}

struct Broken(Option<(u64, u64)>);

impl Visitor for Broken {
    fn batch(&mut self, _: &BatchView<'_>, _: &Location) -> Result<(), Failure> {
        Ok(())
    }

    fn broken(&mut self, found: &Break) -> Result<(), Failure> {
        self.0.get_or_insert((found.segment, found.offset));
        Ok(())
    }
}

/// Rejects damaged segments, because an archived copy would appear intact.
fn reject_damaged(opened: &OpenedJournal, closed: &[u64]) -> Result<(), Failure> {
    let Some(last) = closed.last() else {
        return Ok(());
    };
    let until = LogPosition((last + 1) * opened.meta.segment_data_length);
    let mut broken = Broken(None);
    walk(opened, opened.trimmed_to(), Some(until), &mut broken)?;
    match broken.0 {
        None => Ok(()),
        Some((segment, offset)) => {
            let message = format!(
                "segment {segment} is damaged at offset {offset}: nothing was archived; run `journal verify` for details"
            );
            Err(Failure::new(ExitCode::CheckFailed, message))
        }
    }
}

/// Number of the first file that is not sealed. If there are no seals, all files count as sealed.
fn sealed(opened: &OpenedJournal, kind: SealKind) -> Result<u64, Failure> {
    match read_seals(&opened.storage, kind) {
        Ok(seals) => Ok(seals.last().map_or(u64::MAX, |seal| match kind {
            SealKind::Segment => seal.number + 1,
            SealKind::Snapshot => seal.number,
        })),
        Err(SealError::Storage(error)) => Err(storage_failure(&error)),
        Err(error) => Err(Failure::new(ExitCode::CheckFailed, error.to_string())),
    }
}

fn trim(opened: &OpenedJournal, archive: Archive<DirectStorage>, keep: u32) -> Result<Vec<String>, Failure> {
    let retention = Retention { keep, keep_ns: 0 };
    let mut archiver = Archiver::new(&opened.storage, &opened.meta, Some(archive), retention);
    let segments = sealed(opened, SealKind::Segment)?;
    let snapshots = sealed(opened, SealKind::Snapshot)?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now_ns = now.map_or(0, |now| now.as_nanos() as u64);
    let mut trimmed = Vec::new();
    while let Some(kept) = archiver.do_work(now_ns, segments, snapshots).map_err(|e| failure(&e))? {
        trimmed.push(kept.kind.name(kept.number));
    }
    Ok(trimmed)
}

pub fn restore(arguments: &RestoreArguments, out: &mut impl Write) -> Result<(), Failure> {
    let directory = &arguments.directory.path_to_modify()?;
    let open = |from: &PathBuf| {
        let source = DirectStorage::open(from).map_err(|e| storage_failure(&e))?;
        Archive::open(source).map_err(|e| failure(&e))
    };
    let archive = arguments.archive.as_ref().map(open).transpose()?;
    if let Some(archive) = &archive {
        origin::check(&arguments.directory, directory, archive)?;
    }
    // A new directory gets every file. It is not compared afterwards, because a node may be appending to the backup.
    let had_journal = journal_dir::locate(directory).is_ok();
    let mut point = None;
    let (rebuilt, restored) = match &archive {
        Some(archive) if arguments.has_point() => {
            let (files, found) = restore_to_point(arguments, directory, archive)?;
            point = Some(found);
            files
        }
        _ => {
            if arguments.drill {
                begin_drill(directory, archive.is_some())?;
            }
            archive
                .as_ref()
                .map(|archive| restore_files(arguments, directory, archive))
                .transpose()?
                .unwrap_or_default()
        }
    };
    if let Some(path) = &arguments.archive
        && had_journal
        && arguments.segment.is_empty()
        && arguments.snapshot.is_empty()
    {
        check_is_complete(directory, path)?;
    }
    let drill = is_drill(&DirectStorage::at(&journal_dir::locate(directory)?))?;
    let later = arguments.archive.as_deref().map(later_backups);
    let later = later.unwrap_or_default();
    if arguments.json {
        let object = json!({ "restored": restored, "rebuilt": rebuilt, "drill": drill, "later_backups": later, "point": point.as_ref().map(RestorePoint::to_json) });
        writeln!(out, "{object}")?;
    } else {
        for name in &rebuilt {
            row(out, "rebuilt", name)?;
        }
        if let Some(point) = &point {
            point.print(out)?;
        } else {
            row(out, "restored", restored.len())?;
            restored.iter().try_for_each(|name| row(out, "", name))?;
        }
        if arguments.production {
            row(out, "next", "give the node an empty archive.directory: the backup continues beyond this journal")?;
            row(
                out,
                "next",
                "move the old nodes' data directories aside: one that was promoted later could fence this node",
            )?;
        }
        if arguments.rebuild || rebuilt.contains(&HARD_STATE_NAME) {
            row(out, "next", format!("start the node. Unless it catches up from a peer, {}", StatusView::SUSPENDED))?;
        }
        if drill {
            row(out, "drill", "this journal is isolated from production and its archive")?;
        }
        for path in &later {
            let message = format!(
                "{path} has a backup of the same cluster by a node that joined later, so this restore may be stale. For \
                 the latest state, restore into an empty directory with --archive {path}"
            );
            row(out, "warning", message)?;
        }
    }
    Ok(())
}

impl RestoreArguments {
    fn has_point(&self) -> bool {
        self.until.is_some() || self.until_time.is_some()
    }
}

/// The names of the rebuilt files and of the restored files.
type Files = (Vec<&'static str>, Vec<String>);

/// Restores the whole backup, and cuts its log. The journal gets its name only then, so that no other command can
/// finish an interrupted one with the later batches in it.
fn restore_to_point(
    arguments: &RestoreArguments,
    directory: &Path,
    archive: &Archive<DirectStorage>,
) -> Result<(Files, RestorePoint), Failure> {
    let failed = |error: io::Error| Failure::new(ExitCode::Io, format!("{}: {error}", directory.display()));
    let journal = new_directory(directory);
    let staging = journal.with_file_name("journal.preparing");
    fs::create_dir_all(directory).map_err(failed)?;
    for entry in fs::read_dir(directory).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        if path != staging && !path.ends_with("lost+found") {
            let message = format!(
                "{} is not empty: restore to a point into a new directory; nothing was done",
                directory.display()
            );
            return Err(Failure::new(ExitCode::CheckFailed, message));
        }
    }
    if staging.exists() {
        fs::remove_dir_all(&staging).map_err(failed)?;
    }
    let restore = || {
        if !arguments.production {
            begin_drill(&staging, true)?;
        }
        let mut files = restore_files(arguments, &staging, archive)?;
        let opened = journal_dir::open(&staging, None)?;
        let _held = lock(&opened)?;
        let extent = Extent { until: arguments.until, until_time: arguments.until_time, ..Extent::default() };
        let point = restore_point::cut(&opened, &extent)?.moved_to(&journal);
        let names = opened.storage.list().map_err(|e| storage_failure(&e))?;
        files.1.retain(|name| names.contains(name));
        require_new_archive(opened.storage.journal()).map_err(|e| storage_failure(&e))?;
        finish_restore(&opened)?;
        fs::rename(&opened.directory, &journal).map_err(failed)?;
        fs::File::open(journal.join("..")).and_then(|parent| parent.sync_all()).map_err(failed)?;
        Ok((files, point))
    };
    let restored = restore();
    // If this fails, the next attempt removes it.
    let _ = fs::remove_dir_all(&staging);
    restored
}

fn finish_restore(opened: &OpenedJournal) -> Result<(), Failure> {
    let journal = opened.storage.journal();
    snapshot::mark_restored(journal).and_then(|()| end_restore(journal)).map_err(|e| storage_failure(&e))
}

/// Fails if the restored log lacks records of the archive. A restore keeps the segments that exist, and those may be
/// from an older copy.
fn check_is_complete(directory: &Path, archive: &Path) -> Result<(), Failure> {
    let missing = count_missing_records(archive, &journal_dir::open(directory, None)?)?;
    if missing == 0 {
        return Ok(());
    }
    let missing = counted(missing, "record");
    let directory = directory.display();
    let archive = archive.display();
    let message = format!(
        "the log in {directory} still lacks {missing} of {archive}, because its own segments are older, damaged or of another \
         timeline, and were kept. To get the archive's log, move {directory} aside and restore with --rebuild. `lockstep cluster \
         loss {archive} --new {directory}` lists the records"
    );
    Err(Failure::new(ExitCode::CheckFailed, message))
}

/// Paths of the same cluster's backups by nodes that joined later. `join` moves the backup from `DIR` or `DIR/node-M`
/// to `DIR/node-N`. Lengths are not compared: after a forced promotion, the valid log can be the shorter one.
fn later_backups(archive: &Path) -> Vec<String> {
    let node = |path: &Path| -> Option<u64> {
        let name = path.file_name()?.to_str()?;
        name.strip_prefix("node-")?.parse().ok()
    };
    let own = node(archive);
    let siblings = own.map(|_| archive.join(".."));
    let parents = siblings.into_iter().chain([archive.to_owned()]);
    let mut later: Vec<_> = parents
        .filter_map(|parent| fs::read_dir(parent).ok())
        .flatten()
        .filter_map(|entry| entry.ok()?.path().canonicalize().ok())
        .filter(|path| node(path) > own)
        .filter(|path| cluster_of(path).is_some_and(|id| cluster_of(archive) == Some(id)))
        .map(|path| path.display().to_string())
        .collect();
    later.sort();
    later
}

fn cluster_of(directory: &Path) -> Option<ClusterId> {
    origin::cluster_of(&Archive::open(DirectStorage::open(directory).ok()?).ok()?)
}

fn is_drill(journal: &DirectStorage) -> Result<bool, Failure> {
    let drill = Drill::read(journal).map_err(|e| storage_failure(&e))?;
    Ok(drill.is_some())
}

/// Marks the journal as a drill. This comes first, so that a crash never leaves a part of the log without the marker.
fn begin_drill(directory: &Path, may_create: bool) -> Result<(), Failure> {
    let (journal_path, is_new) = match journal_dir::locate(directory) {
        Err(Failure::Fatal(fatal)) if may_create && fatal.code == ExitCode::JournalMissing => {
            (new_directory(directory), true)
        }
        found => (found?, false),
    };
    let journal = DirectStorage::create(&journal_path).map_err(|e| storage_failure(&e))?;
    if is_drill(&journal)? {
        return Ok(());
    }
    let is_copy = || {
        let meta = read_meta(&journal);
        meta.is_ok_and(|meta| HardStateLoad::read(&journal, &meta).is_ok_and(|load| load.is_copy))
    };
    if !is_new && !is_copy() {
        let message = format!(
            "{} may contain a production journal: restore the drill into an empty directory, or use a copy (`cp -r`) that was \
             never started; nothing was done",
            journal_path.display()
        );
        return Err(Failure::new(ExitCode::CheckFailed, message));
    }
    let random = random_id().map_err(|e| Failure::new(ExitCode::Setup, format!("random numbers: {e}")))?;
    Drill::mark(&journal, ClusterId(random)).map_err(|e| storage_failure(&e))
}

/// Where to create the journal in a directory that has none.
fn new_directory(directory: &Path) -> PathBuf {
    if directory.file_name().is_some_and(|name| name == "journal") {
        directory.to_owned()
    } else {
        directory.join("journal")
    }
}

/// A restore to a point is left unfinished.
fn restore_files(
    arguments: &RestoreArguments,
    directory: &Path,
    archive: &Archive<DirectStorage>,
) -> Result<Files, Failure> {
    let rebuilds = arguments.rebuild || arguments.drill || arguments.has_point();
    let (rebuilt, mut restored) = if rebuilds { rebuild(directory, archive)? } else { (Vec::new(), Vec::new()) };
    let opened = journal_dir::open(directory, None)?;
    let _held = lock(&opened)?;
    let names = opened.storage.list().map_err(|e| storage_failure(&e))?;
    let files = wanted(arguments, archive);
    let progress = Progress::of_files("restoring", files.len());
    for (kind, number) in files {
        let name = kind.name(number);
        let exists = names.contains(&name);
        let named = !arguments.segment.is_empty() || !arguments.snapshot.is_empty();
        if exists && !named {
            progress.file_done();
            continue;
        }
        let mut result = archive.restore(&opened.storage, kind, number);
        if let (Err(ArchiveError::Storage(StorageError::Exists { .. })), true) = (&result, arguments.replace) {
            rename_replaced(&opened.storage, archive, kind, number)?;
            result = archive.restore(&opened.storage, kind, number);
        }
        result.map_err(|error| failure(&error))?;
        restored.push(name);
        progress.file_done();
    }
    if arguments.segment.is_empty() && arguments.snapshot.is_empty() {
        let end = restore_open_segment(archive, opened.storage.journal());
        restored.extend(end.map_err(|e| failure(&e))?);
    }
    if rebuilds && !arguments.has_point() {
        finish_restore(&opened)?;
    }
    Ok((rebuilt, restored))
}

/// Rebuilds missing metadata files. Returns their names, and the files that had to be restored
/// first.
fn rebuild(directory: &Path, archive: &Archive<DirectStorage>) -> Result<Files, Failure> {
    let mut restored = Vec::new();
    let opened = match journal_dir::open(directory, None) {
        Err(Failure::Fatal(fatal)) if fatal.code == ExitCode::JournalMissing => {
            restored = begin_directory(directory, archive)?;
            journal_dir::open(directory, None)?
        }
        other => other?,
    };
    if let Some(process) = opened.holder {
        let message = format!("process {process} has locked this journal: stop it first");
        return Err(Failure::new(ExitCode::JournalLocked, message));
    }
    begin_restore(opened.storage.journal()).map_err(|e| storage_failure(&e))?;
    let rebuilt = rebuild_metadata(&opened.storage, &opened.meta).map_err(|error| match error {
        HardStateError::Storage(source) => storage_failure(&source),
        other => Failure::new(ExitCode::JournalDamaged, other.to_string()),
    })?;
    Ok((rebuilt, restored))
}

/// Creates the journal directory from the archive's first segment, which carries the identity.
/// Returns the restored names.
fn begin_directory(directory: &Path, archive: &Archive<DirectStorage>) -> Result<Vec<String>, Failure> {
    let is_segment = |entry: &&ArchiveEntry| entry.kind == ArchiveKind::Segment;
    let segments = archive.entries().iter().filter(is_segment);
    let storage = DirectStorage::create(&new_directory(directory)).map_err(|e| storage_failure(&e))?;
    begin_restore(&storage).map_err(|e| storage_failure(&e))?;
    if let Some(first) = segments.min_by_key(|entry| entry.number) {
        let restored = archive.restore(&storage, first.kind, first.number);
        restored.map_err(|e| failure(&e))?;
        return Ok(vec![first.kind.name(first.number)]);
    }
    // A continuous backup of a log that is still in its first segment.
    let restored = restore_open_segment(archive, &storage).map_err(|e| failure(&e))?;
    if restored.is_empty() {
        let message = "cannot determine the journal's identity: neither the directory nor the archive has a segment";
        return Err(Failure::new(ExitCode::JournalMissing, message));
    }
    Ok(restored)
}

fn wanted(arguments: &RestoreArguments, archive: &Archive<DirectStorage>) -> Vec<(ArchiveKind, u64)> {
    if arguments.segment.is_empty() && arguments.snapshot.is_empty() {
        let entries = archive.entries().iter();
        return entries.map(|entry| (entry.kind, entry.number)).collect();
    }
    let segments = arguments.segment.iter().map(|n| (ArchiveKind::Segment, *n));
    let snapshots = arguments.snapshot.iter().map(|n| (ArchiveKind::Snapshot, *n));
    segments.chain(snapshots).collect()
}

/// Renames a differing file to `NAME.replaced`, after verifying the archive's copy.
fn rename_replaced(
    storage: &LayeredStorage,
    archive: &Archive<DirectStorage>,
    kind: ArchiveKind,
    number: u64,
) -> Result<(), Failure> {
    if let Some(entry) = archive.entry(kind, number) {
        archive.verify(entry).map_err(|e| failure(&e))?;
    }
    let name = kind.name(number);
    let aside = format!("{name}.replaced");
    debug_assert!(segment_number(&aside).is_none() && snapshot_index(&aside).is_none());
    storage.rename(&name, &aside).map_err(|e| storage_failure(&e))?;
    storage.sync_directory().map_err(|e| storage_failure(&e))
}
