//! Chooses the snapshot from which the publisher continues, and makes the store end exactly there.
//!
//! 1. The newest snapshot that the store reaches, with the same ITCH checksum. Everything after it is removed. If the
//!    previous day is incomplete, a snapshot from which it is rebuilt is preferred.
//! 2. Otherwise the store is empty, too far behind, or from another log. It is cleared, and filled from the last
//!    snapshot before the current day, or else from the oldest one.

use super::catalog::{Catalog, StoredDay};
use super::day::{OpenDay, open_directory, stream_day};
use super::{FeedStore, StoreError, StoreWriter};
use lockstep_config::FEED_DIRECTORY;
use lockstep_core::{Capacity, StateMachine};
use lockstep_feed::{Checkpoint, StreamId};
use lockstep_journal::LogTail;
use lockstep_journal::directory::JournalMeta;
use lockstep_journal::reader::oldest_index;
use lockstep_journal::snapshot::{self, SnapshotFile};
use lockstep_journal::storage::{Storage, remove_file};
use lockstep_journal::stream::{DayEnd, StreamDay, StreamMarks, index_name, matches_mark, truncate_to_mark};
use lockstep_storage::snapshot::{load, read_checkpoint};
use lockstep_storage::streams::day_directories;
use std::sync::Arc;

/// Where the publisher continues.
#[derive(Debug)]
pub struct Resumed<S: Storage> {
    /// The state after `tail`.
    pub machine: StateMachine,
    pub checkpoint: Checkpoint,
    /// The first batch to apply follows this one. Index 0 is the beginning of the log.
    pub tail: LogTail,
    pub writer: StoreWriter<S>,
}

/// A point from which the log can be replayed.
#[derive(Debug, Default)]
struct Start {
    /// `None` for the beginning of the log.
    file: Option<SnapshotFile>,
    index: u64,
    /// The index of the batch that began its day; 0 = none.
    day_index: u64,
    checkpoint: Checkpoint,
}

impl Start {
    fn day(&self) -> Option<StreamDay> {
        self.checkpoint.day.as_ref().map(stream_day)
    }

    fn load(&self, capacity: Capacity) -> Option<(StateMachine, LogTail)> {
        let Some(file) = &self.file else {
            return Some((StateMachine::new(capacity), LogTail::EMPTY));
        };
        let loaded = load(file, capacity);
        let loaded = loaded.inspect_err(|unusable| tracing::warn!("feed store: {unusable}"));
        loaded.ok().map(|loaded| (loaded.machine, loaded.header.info.tail))
    }
}

impl<S: Storage> FeedStore<S> {
    /// Loads a snapshot of `journal`, cuts the store back to it, and opens the store for reading. It blocks on the
    /// disk; after a reboot it reads all files of that snapshot's day. Any earlier writer or queue must have been
    /// dropped.
    pub fn resume(&self, journal: &S, meta: &JournalMeta, capacity: Capacity) -> Result<Resumed<S>, StoreError> {
        self.link.close_writer();
        self.shared.publish(None);
        self.link.reset();
        let root = self.data.create_directory(FEED_DIRECTORY)?;
        let damage = *self.shared.damage();
        if let Some((day, stream)) = damage {
            remove_damage(&root, day, stream)?;
        }
        *self.shared.damage() = None;
        let starts = starts(journal, meta)?;
        let days = day_directories(&root)?;
        let days: Vec<_> = days.iter().filter_map(|name| StreamDay::parse(name)).collect();
        let mut preferred: Vec<&Start> = starts.iter().collect();
        if let Some(&previous) = days.get(1)
            && complete_day(&root, previous)?.is_none()
        {
            preferred.sort_by_key(|start| start.day() > Some(previous));
        }
        match self.continue_store(&root, &days, &preferred, capacity)? {
            Some(resumed) => Ok(resumed),
            None => self.refill(&root, &days, &starts, capacity),
        }
    }

    /// Continues at the first of `starts` that the store reaches. `days` are the stored ones, newest first.
    fn continue_store(
        &self,
        root: &S,
        days: &[StreamDay],
        starts: &[&Start],
        capacity: Capacity,
    ) -> Result<Option<Resumed<S>>, StoreError> {
        for starts in starts.chunk_by(|a, b| a.day() == b.day()) {
            let Some(day) = starts[0].day() else {
                continue;
            };
            let Some(mut open) = OpenDay::open(root, day, self.boot_id)? else {
                continue;
            };
            for start in starts {
                if open.reaches(&start.checkpoint)?
                    && let Some(state) = start.load(capacity)
                {
                    let (later, earlier) = days.split_at(days.partition_point(|other| *other > day));
                    remove_days(root, later)?;
                    open.cut(&start.checkpoint)?;
                    let past = past_days(root, &open.stored(), earlier)?;
                    return Ok(Some(self.resumed(root, start, state, past, Some(open))));
                }
            }
        }
        Ok(None)
    }

    /// Clears the store, and begins where as much of the current day as possible can be derived again.
    fn refill(
        &self,
        root: &S,
        days: &[StreamDay],
        starts: &[Start],
        capacity: Capacity,
    ) -> Result<Resumed<S>, StoreError> {
        let day_index = starts.first().map_or(0, |newest| newest.day_index);
        let within_day = starts.partition_point(|start| day_index != 0 && start.index >= day_index);
        let (within, before) = starts.split_at(within_day);
        let mut starts = before.iter().chain(within.iter().rev());
        let loaded = starts.find_map(|start| Some((start, start.load(capacity)?)));
        let (start, state) = loaded.ok_or(StoreError::NoSnapshot)?;
        remove_days(root, days)?;
        let itch = start.checkpoint.mark(StreamId::ITCH);
        tracing::info!(
            after_batch = start.index,
            first_number = itch.count + 1,
            "the feed store reaches no snapshot; filling it from the log"
        );
        let counts = start.checkpoint.marks().map(|(id, mark)| (id.0, mark.count));
        let create = |day| OpenDay::create(root, day, self.boot_id, itch, counts);
        let open = start.day().map(create).transpose()?;
        Ok(self.resumed(root, start, state, Vec::new(), open))
    }

    fn resumed(
        &self,
        root: &S,
        start: &Start,
        (machine, tail): (StateMachine, LogTail),
        days: Vec<Arc<StoredDay>>,
        open: Option<OpenDay<S>>,
    ) -> Resumed<S> {
        let catalog = Catalog { root: root.clone(), days, has_ended: !start.checkpoint.is_open };
        Resumed {
            machine,
            checkpoint: start.checkpoint.clone(),
            tail,
            writer: StoreWriter::new(Arc::clone(&self.shared), self.boot_id, catalog, open),
        }
    }
}

/// The points from the replay floor on after which the journal has the whole log, newest first.
fn starts<S: Storage>(journal: &S, meta: &JournalMeta) -> Result<Vec<Start>, StoreError> {
    let indices = snapshot::list(journal)?;
    // A journal without a batch continues its newest snapshot.
    let newest = indices.last().copied().unwrap_or(0);
    let index_min = oldest_index(journal, meta)?.map_or(newest, |oldest| oldest.saturating_sub(1));
    let index_min = index_min.max(snapshot::floor(journal)?);
    let snapshots = indices.into_iter().rev().filter_map(|index| {
        let file = SnapshotFile::open(journal, index, meta.cluster_id).ok()?;
        Some(Start {
            index,
            day_index: file.header().info.stream_index,
            checkpoint: read_checkpoint(&file)?,
            file: Some(file),
        })
    });
    let all = snapshots.chain([Start::default()]);
    Ok(all.take_while(|start| start.index >= index_min).collect())
}

/// Makes a damaged stream end before its damage. A damaged index is only rebuilt.
fn remove_damage<S: Storage>(root: &S, day: StreamDay, stream: StreamId) -> Result<(), StoreError> {
    let Some(directory) = open_directory(root, day)? else {
        return Ok(());
    };
    if let Some(end) = DayEnd::read(&directory)? {
        truncate_to_mark(&directory, stream.0, &end.of(stream.0))?;
    } else {
        // Without its index, a stream is verified from its beginning when its day is opened.
        remove_file(&directory, &index_name(stream.0))?;
    }
    Ok(())
}

/// Removes days durably. `days` are newest first, so that an interrupted removal leaves a prefix of the log.
fn remove_days<S: Storage>(root: &S, days: &[StreamDay]) -> Result<(), StoreError> {
    for day in days {
        root.remove_directory(&day.directory())?;
    }
    Ok(root.sync_directory()?)
}

/// The marks of a day that has ended, if its files have their full length.
fn complete_day<S: Storage>(root: &S, day: StreamDay) -> Result<Option<StreamMarks>, StoreError> {
    let Some(directory) = open_directory(root, day)? else {
        return Ok(None);
    };
    let Some(end) = DayEnd::read(&directory)?.filter(|end| end.marks().day() == day) else {
        return Ok(None);
    };
    for (stream, mark) in end.marks().iter() {
        if !matches_mark(&directory, stream, mark, false)? {
            return Ok(None);
        }
    }
    Ok(Some(end.marks().clone()))
}

/// The complete days that lead up to `open` without a gap, oldest first. `days` are newest first.
fn past_days<S: Storage>(root: &S, open: &StoredDay, days: &[StreamDay]) -> Result<Vec<Arc<StoredDay>>, StoreError> {
    let mut past: Vec<Arc<StoredDay>> = Vec::new();
    for &day in days.iter().filter(|day| **day < open.day()) {
        let next = past.last().map_or(open, |next| next);
        let leads_up = |marks: &StreamMarks| {
            let next_number = marks.get(StreamId::ITCH.0).last() + 1;
            !day.is_of(&next.day().session_name) || next_number == next.numbers(StreamId::ITCH).start
        };
        let Some(marks) = complete_day(root, day)?.filter(leads_up) else {
            tracing::warn!(
                day = day.directory(),
                "a day of the feed store is incomplete; it and earlier days are not served"
            );
            break;
        };
        past.push(StoredDay::new(marks, None));
    }
    past.reverse();
    Ok(past)
}
