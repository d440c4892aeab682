//! Decides where the replay begins: after the newest usable snapshot, or at the beginning of the log
//! (docs/reference/journal-format.md, rows R21 to R27).

use crate::replay::Replayer;
use crate::snapshot::{LoadedSnapshot, STREAMS_TAG, Unusable, check_no_floor, load};
use crate::streams::DayStreams;
use lockstep_core::{Capacity, StateMachine};
use lockstep_journal::directory::JournalMeta;
use lockstep_journal::segment::{SegmentSource, segment_number};
use lockstep_journal::snapshot::{self, SnapshotError, SnapshotFile};
use lockstep_journal::storage::Storage;
use lockstep_journal::stream::StreamMarks;
use lockstep_journal::{BATCH_HEADER_LENGTH, HeaderBlockError, LogPosition, LogTail};
use lockstep_pipeline::journal::{storage_code, storage_fatal};
use lockstep_runtime::fatal::{ExitCode, Fatal};

/// Where the replay begins.
#[derive(Debug)]
pub(super) struct StartPoint {
    pub replayer: Replayer,
    pub from: LogTail,
    /// The highest batch index recorded in a valid snapshot header; 0 = none.
    pub witness_index: u64,
}

/// Chooses and loads a snapshot, and truncates the day's stream files to their length at that
/// snapshot. The caller holds the journal lock.
pub(super) fn choose<S: Storage>(
    storage: &S,
    meta: &JournalMeta,
    streams: &mut DayStreams<S>,
    capacity: Capacity,
    report: &dyn Fn(&str),
) -> Result<StartPoint, Fatal> {
    let first = first_segment(storage, meta)?;
    let index_max = rebuild_from(storage, meta, first, streams, report)?;
    match choose_at_most(storage, meta, first, index_max, streams, capacity, report) {
        // The streams of an earlier day must not prevent the start.
        Err(_) if index_max != u64::MAX => choose_at_most(storage, meta, first, u64::MAX, streams, capacity, report),
        begun => begun,
    }
}

/// Row R32: the newest snapshot from which a replay rebuilds the earlier days that a crash left
/// incomplete. 0: the beginning of the log. `u64::MAX`: there is no such day, or its log is gone.
/// `first` is the oldest segment.
fn rebuild_from<S: Storage>(
    storage: &S,
    meta: &JournalMeta,
    first: Option<u64>,
    streams: &mut DayStreams<S>,
    report: &dyn Fn(&str),
) -> Result<u64, Fatal> {
    let first = first.unwrap_or(0);
    let floor = snapshot::floor(storage).map_err(|e| storage_fatal(&e))?;
    let indices = snapshot::list_from_floor(storage).map_err(|e| storage_fatal(&e))?;
    // Newest first, opened lazily: usually only the first is needed.
    let snapshots = || {
        indices.iter().rev().filter_map(|index| {
            let file = SnapshotFile::open(storage, *index, meta.cluster_id).ok()?;
            let position = file.header().info.tail.position;
            let marks = StreamMarks::decode(file.verified_section(STREAMS_TAG)?)?;
            (position.segment(meta.segment_data_length) >= first).then_some((*index, marks))
        })
    };
    let Some((_, newest)) = snapshots().next() else {
        return Ok(u64::MAX);
    };
    for day in streams.incomplete_days(newest.day())? {
        let mut from = (first == 0 && floor == 0).then_some(0);
        for (index, marks) in snapshots() {
            let its_day = marks.day().directory();
            if its_day == day {
                streams.rewrite_files();
            }
            if its_day < day || its_day == day && streams.incomplete(&marks)?.is_none() {
                from = Some(index);
                break;
            }
        }
        if let Some(index) = from {
            streams.rewrite_files();
            report(&format!(
                "recovery: the stream files of the earlier day {day} are incomplete; rebuilding them from the log after batch {index}"
            ));
            return Ok(index);
        }
    }
    Ok(u64::MAX)
}

/// Like [`choose`], but ignores snapshots after batch `index_max`.
fn choose_at_most<S: Storage>(
    storage: &S,
    meta: &JournalMeta,
    first: Option<u64>,
    index_max: u64,
    streams: &mut DayStreams<S>,
    capacity: Capacity,
    report: &dyn Fn(&str),
) -> Result<StartPoint, Fatal> {
    let mut witness_index = 0;
    let mut cause = None;
    // The last batch that is known to have opened or rolled a day.
    let mut day_index = 0;
    // The newest snapshot that lacks only its stream files.
    let mut without_streams = None;
    let indices = snapshot::list_from_floor(storage).map_err(|e| storage_fatal(&e))?;
    for index in indices.into_iter().rev() {
        let opened = SnapshotFile::open(storage, index, meta.cluster_id);
        if let Ok(file) = &opened {
            witness_index = witness_index.max(file.header().info.tail.index);
            day_index = day_index.max(file.header().info.stream_index);
            let needed = file.header().info.tail.position;
            let needed = needed.segment(meta.segment_data_length);
            if first.is_some_and(|first| needed < first) {
                report(&format!("recovery: {}: the log after it is missing (segment {needed})", file.name()));
                continue;
            }
        }
        if index > index_max {
            continue;
        }
        let is_day_over = index < day_index;
        let fitting = match opened {
            // The stream files are checked first, because loading the snapshot takes much longer.
            Ok(file) if !is_day_over => incomplete_stream(streams, &file)?.map_or(Ok(file), Err),
            other => other.map_err(Unusable::from),
        };
        let loaded = fitting.and_then(|file| load(&file, capacity));
        let resumed = loaded.map(|loaded| {
            if is_day_over {
                resume_streams_of_earlier_day(streams, loaded, report).map(Ok)
            } else {
                resume_streams(streams, loaded)
            }
        });
        match resumed {
            Ok(Ok(Ok(loaded))) => return Ok(after_snapshot(loaded, witness_index, report)),
            Ok(Ok(Err(unusable))) | Err(unusable) => {
                unusable.check_supported()?;
                if matches!(unusable, Unusable::StreamFile { .. } | Unusable::StreamFileAbsent { .. }) {
                    without_streams.get_or_insert(index);
                }
                cause = cause.or(non_damage_cause(&unusable));
                report(&format!("recovery: {unusable}; trying an older one"));
            }
            Ok(Err(fatal)) => return Err(fatal),
        }
    }
    if let Err(fatal) = check_no_floor(storage) {
        // A restored venue begins a new trading session, so no client needs the messages that cannot be rebuilt.
        if let Some(index) = without_streams
            && snapshot::is_restored(storage).map_err(|e| storage_fatal(&e))?
            && let Ok(file) = SnapshotFile::open(storage, index, meta.cluster_id)
            && let Ok(loaded) = load(&file, capacity)
        {
            let loaded = resume_streams_of_earlier_day(streams, loaded, report)?;
            return Ok(after_snapshot(loaded, witness_index, report));
        }
        return Err(cause.unwrap_or(fatal));
    }
    from_log_start(first, meta, capacity, witness_index, cause)
}

fn after_snapshot(loaded: LoadedSnapshot, witness_index: u64, report: &dyn Fn(&str)) -> StartPoint {
    let info = &loaded.header.info;
    report(&format!(
        "recovery: from the snapshot after batch {}, record {}",
        info.tail.index,
        info.tail.next_sequence - 1,
    ));
    StartPoint { from: info.tail, replayer: Replayer::after_snapshot(loaded.machine), witness_index }
}

/// Row R24: removed segments cannot be replayed.
fn from_log_start(
    first: Option<u64>,
    meta: &JournalMeta,
    capacity: Capacity,
    witness_index: u64,
    cause: Option<Fatal>,
) -> Result<StartPoint, Fatal> {
    if let Some(first) = first.filter(|first| *first > 0) {
        if let Some(cause) = cause {
            return Err(cause);
        }
        let what = format!(
            "no snapshot can be used, and the log starts at segment {first} (position {}): restore \
             snapshots, or the segments from 0, from the archive",
            first * meta.segment_data_length
        );
        return Err(Fatal::new(ExitCode::JournalDamaged, what));
    }
    Ok(StartPoint { replayer: Replayer::new(StateMachine::new(capacity)), from: LogTail::EMPTY, witness_index })
}

/// The error to report if no snapshot is usable and this one is not known to be damaged: it has a
/// newer format, or could not be read.
fn non_damage_cause(unusable: &Unusable) -> Option<Fatal> {
    let code = match unusable {
        Unusable::File(SnapshotError::Header { source: HeaderBlockError::OtherFormat { .. }, .. }) => {
            ExitCode::NewerFormat
        }
        Unusable::File(SnapshotError::Storage(error)) => storage_code(error),
        _ => return None,
    };
    let what = format!("{unusable}, and no other snapshot can be used");
    Some(Fatal::new(code, what))
}

/// Row R27, if the snapshot's list of streams is readable. Damage is detected when the snapshot is
/// loaded.
fn incomplete_stream<S: Storage>(streams: &DayStreams<S>, file: &SnapshotFile) -> Result<Option<Unusable>, Fatal> {
    let marks = file.verified_section(STREAMS_TAG).and_then(StreamMarks::decode);
    let Some(marks) = marks.filter(|_| file.header().info.stream_index != 0) else {
        return Ok(None);
    };
    let incomplete = streams.incomplete(&marks)?;
    Ok(incomplete.map(|session| {
        let name = file.name().to_owned();
        if streams.is_absent(&marks, session) {
            Unusable::StreamFileAbsent { name, session }
        } else {
            Unusable::StreamFile { name, session }
        }
    }))
}

fn resume_streams<S: Storage>(
    streams: &mut DayStreams<S>,
    loaded: LoadedSnapshot,
) -> Result<Result<LoadedSnapshot, Unusable>, Fatal> {
    if loaded.header.info.stream_index == 0 {
        // No day has been opened yet, so no messages were sent.
        return Ok(Ok(loaded));
    }
    Ok(match streams.resume(&loaded.streams.marks)? {
        None => Ok(loaded),
        Some(session) => {
            Err(Unusable::StreamFile { name: snapshot::snapshot_name(loaded.header.info.tail.index), session })
        }
    })
}

/// Uses a snapshot of a day that, according to a later snapshot, has ended. Its stream files may
/// have been unsynced at a power loss, and there may be no earlier snapshot, so missing stream
/// files must not prevent the start.
fn resume_streams_of_earlier_day<S: Storage>(
    streams: &mut DayStreams<S>,
    loaded: LoadedSnapshot,
    report: &dyn Fn(&str),
) -> Result<LoadedSnapshot, Fatal> {
    let marks = &loaded.streams.marks;
    if loaded.header.info.stream_index == 0 {
        return Ok(loaded);
    }
    if streams.incomplete(marks)?.is_some() || streams.resume(marks)?.is_some() {
        streams.abandon_day(marks);
        let day = marks.day().directory();
        report(&format!(
            "recovery: the stream files of the earlier day {day} are not complete: logins that request them are rejected"
        ));
    }
    Ok(loaded)
}

/// A sole segment without a batch was only prepared. The log then ends in the one before, and the journal's recovery
/// finds out what is missing of it.
fn first_segment<S: Storage>(storage: &S, meta: &JournalMeta) -> Result<Option<u64>, Fatal> {
    let names = storage.list().map_err(|e| storage_fatal(&e))?;
    let numbers: Vec<_> = names.iter().filter_map(|name| segment_number(name)).collect();
    let is_empty = |number: u64| {
        let mut source = SegmentSource::new(storage.clone(), meta.segment_data_length);
        let log = source.log(LogPosition(number * meta.segment_data_length));
        log.is_ok_and(|log| log.starts_with(&[0; BATCH_HEADER_LENGTH]))
    };
    Ok(match numbers[..] {
        [sole] if sole > 0 && is_empty(sole) => Some(sole - 1),
        _ => numbers.into_iter().min(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_core::ShortText;
    use lockstep_core::image::LoadError;
    use lockstep_record::Sequence;

    /// Regression: after a downgrade, the old binary loaded the new state and crash-looped with a
    /// message about damage (strimzi#10735). It must exit at once and name the required release.
    #[test]
    fn unknown_feature_error_names_required_release() {
        let unusable = |source| Unusable::Image { name: "7.snapshot".to_owned(), source };
        let incomplete = unusable(LoadError::Feature {
            number: 99,
            name: ShortText::new(b"speed_bump"),
            release: ShortText::new(b"7.1"),
            since: Sequence(1234),
        });
        let fatal = incomplete.check_supported().expect_err("refused");
        assert_eq!(fatal.code, ExitCode::NewerFormat);
        for part in ["speed_bump", "release 7.1", "record 1234"] {
            assert!(fatal.message.contains(part), "{fatal}");
        }
        let other = unusable(LoadError::Version { found: 1 });
        assert!(other.check_supported().is_ok());
    }
}
