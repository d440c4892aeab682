//! Knows which files a running node must have, and how much of each is final.

use crate::repair::RepairParts;
use crate::repair::job::Job;
use crate::streams::{LiveStreams, day_directories};
use lockstep_journal::archive::{ArchiveKind, archive_location};
use lockstep_journal::repair::{FileName, LogEnd, SegmentCheck, SnapshotCheck, StreamCheck, Window};
use lockstep_journal::segment::segment_name;
use lockstep_journal::snapshot::{self, snapshot_name};
use lockstep_journal::storage::{Storage, StorageError, exists};
use lockstep_journal::stream::{DayEnd, StreamDay, Written};
use lockstep_journal::{LogBuffer, LogPosition};
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct Inventory<S: Storage> {
    pub parts: RepairParts<S>,
    pub streams: LiveStreams<S>,
    buffer: Arc<LogBuffer>,
    /// The end of a batch that is committed and durable.
    end: LogPosition,
    /// The end of a committed batch, which becomes `end` when it is durable. The durable position itself may be inside
    /// a batch.
    next_end: LogPosition,
    /// The lowest segment that the journal has had in this run, and that is not archived.
    first_segment: u64,
    /// Retention keeps this segment and all later ones.
    first_retained: u64,
    /// The newest snapshot that the journal has had in this run; retention never removes it. 0 = none.
    newest_snapshot: u64,
    /// One more than the highest segment that [`Self::deleted_open_segment`] has seen.
    seen_segments: u64,
}

impl<S: Storage> Inventory<S> {
    pub fn new(parts: RepairParts<S>, streams: LiveStreams<S>, buffer: Arc<LogBuffer>) -> Self {
        Self {
            parts,
            streams,
            buffer,
            end: LogPosition(0),
            next_end: LogPosition(0),
            first_segment: u64::MAX,
            first_retained: 0,
            newest_snapshot: 0,
            seen_segments: 0,
        }
    }

    /// Follows the end of the log.
    pub fn update_end(&mut self) {
        let committed = self.buffer.commit_position();
        let durable = self.buffer.durable_position();
        if committed <= durable {
            self.end = committed;
            self.next_end = committed;
        } else if self.next_end <= durable {
            self.end = self.next_end;
            self.next_end = committed;
        }
    }

    /// The segment of the last batch that can be checked.
    pub fn last_segment(&self) -> Option<u64> {
        let last = LogPosition(self.end.0.checked_sub(1)?);
        Some(last.segment(self.parts.meta.segment_data_length))
    }

    /// The segment that the journal's writer is in, or the next one, which it opens ahead, if it was deleted.
    pub fn deleted_open_segment(&mut self) -> Option<u64> {
        let length = self.parts.meta.segment_data_length;
        let durable = self.buffer.durable_position();
        let open = durable.segment(length);
        for number in [open, open + 1] {
            let is_written = number == open && durable.offset_in_segment(length) != 0;
            match exists(&self.parts.journal, &segment_name(number)) {
                Ok(true) => self.seen_segments = self.seen_segments.max(number + 1),
                // Otherwise it is not prepared yet.
                Ok(false) if is_written || number < self.seen_segments => {
                    // Retention may have removed it, if the log has moved on meanwhile.
                    let is_open = self.buffer.durable_position().segment(length) <= number;
                    return is_open.then_some(number);
                }
                _ => {}
            }
        }
        None
    }

    /// Returns the snapshots that the journal must have, ascending.
    fn update_files(&mut self) -> Result<Vec<u64>, StorageError> {
        let first = self.parts.first_segment()?;
        self.first_segment = self.first_segment.min(first.unwrap_or(u64::MAX));
        let mut indices = snapshot::list(&self.parts.journal)?;
        let retained = indices.iter().find_map(|i| self.parts.segment_after(*i));
        let unknown = if indices.is_empty() { 0 } else { self.first_segment };
        self.first_retained = self.first_retained.max(retained.unwrap_or(unknown));
        if indices.last().copied().unwrap_or(0) < self.newest_snapshot {
            indices.push(self.newest_snapshot);
        }
        self.newest_snapshot = indices.last().copied().unwrap_or(0);
        Ok(indices)
    }

    /// Leaves archived segments out of later passes, which would otherwise grow with uptime.
    fn pass_archived(&mut self) {
        let Some(archive) = self.parts.open_archive() else {
            return;
        };
        let is_gone = |number: u64| {
            let is_archived = archive.entry(ArchiveKind::Segment, number).is_some();
            (is_archived || self.parts.has_expired(&archive, number))
                && exists(&self.parts.journal, &segment_name(number)) == Ok(false)
        };
        while self.first_segment < self.first_retained && is_gone(self.first_segment) {
            self.first_segment += 1;
        }
    }

    /// All files of a scrub pass. Those that a start needs come last, and are checked first.
    pub fn list(&mut self) -> Result<Vec<FileName>, StorageError> {
        let snapshots = self.update_files()?;
        self.pass_archived();
        let mut files = Vec::new();
        for name in day_directories(&self.streams.root)?.iter().rev() {
            if let Some(day) = StreamDay::parse(name) {
                files.extend(self.streams_of(day)?);
            }
        }
        if let Some(last) = self.last_segment() {
            let first = self.first_segment.min(self.first_retained);
            files.extend((first..=last).map(FileName::Segment));
        }
        files.extend(snapshots.into_iter().map(FileName::Snapshot));
        Ok(files)
    }

    /// The stream files that a day must have.
    pub fn streams_of(&self, day: StreamDay) -> Result<Vec<FileName>, StorageError> {
        // A day that ends in between has its marker by then.
        let live = self.streams.sessions(&day);
        let sessions = self.day_end(&day)?.map_or(live, |(_, end)| end.sessions().collect());
        Ok(sessions.into_iter().map(|session| FileName::Stream { day, session }).collect())
    }

    /// The directory of a trading day that is over, and what it must hold.
    fn day_end(&self, day: &StreamDay) -> Result<Option<(S, DayEnd)>, StorageError> {
        match self.streams.root.open_directory(&day.directory()) {
            Err(StorageError::NotFound { .. }) => Ok(None),
            Err(error) => Err(error),
            Ok(directory) => Ok(DayEnd::read(&directory)?.map(|end| (directory, end))),
        }
    }

    /// Begins the check of a file. `None`: this node need not have it. `is_needed`: a reader wants it, even if it is
    /// archived.
    pub fn begin(
        &mut self,
        file: FileName,
        is_needed: bool,
        window: &mut Window<S::File>,
    ) -> Result<Option<Job<S>>, StorageError> {
        match file {
            FileName::Segment(number) if self.must_have(number, is_needed)? => {
                self.begin_segment(number, window).map(Some)
            }
            FileName::Segment(_) => Ok(None),
            FileName::Snapshot(index) => {
                let is_there = exists(&self.parts.journal, &snapshot_name(index))?;
                if !is_there && !self.update_files()?.contains(&index) {
                    return Ok(None);
                }
                let parts = &self.parts;
                let check = SnapshotCheck::new(&parts.journal, &parts.meta, index, window)?;
                Ok(Some(Job::new(parts, file, check, index)))
            }
            FileName::Stream { day, session } => {
                let (directory, end, is_synced) = match self.streams.written(&day, session) {
                    Some(end) => (self.streams.directory(day)?, end, false),
                    None => {
                        let Some((directory, end)) = self.day_end(&day)? else {
                            return Ok(None);
                        };
                        let mark = end.of(session);
                        let count = mark.packets;
                        let bytes = mark.stored_length();
                        (directory, Written { count, bytes }, end.is_sealed())
                    }
                };
                let check = StreamCheck::new(directory, (day, session), end, is_synced, window)?;
                // Read after `end`, so that it covers the batches of all those messages.
                let commit_index = self.buffer.commit_index();
                Ok(Some(Job::new(&self.parts, file, check, commit_index)))
            }
        }
    }

    /// Begins the check of a segment up to [`Self::last_segment`], whether or not this node has ever had it.
    pub fn begin_segment(&self, number: u64, window: &mut Window<S::File>) -> Result<Job<S>, StorageError> {
        let parts = &self.parts;
        let end = LogEnd::Running(self.end);
        let check = SegmentCheck::new(&parts.journal, &parts.meta, number, end, window)?;
        Ok(Job::new(parts, FileName::Segment(number), check, 0))
    }

    fn must_have(&mut self, number: u64, is_needed: bool) -> Result<bool, StorageError> {
        if self.last_segment().is_none_or(|last| number > last) {
            return Ok(false);
        }
        if exists(&self.parts.journal, &segment_name(number))? {
            return Ok(true);
        }
        // Retention removes the snapshots first, and archives a segment before it removes it. So both are read after
        // the absence.
        self.update_files()?;
        if number >= self.first_retained {
            return Ok(true);
        }
        Ok(match self.parts.open_archive() {
            Some(archive) if archive.entry(ArchiveKind::Segment, number).is_some() => is_needed,
            Some(archive) => number >= self.first_segment && !self.parts.has_expired(&archive, number),
            // `journal archive` may have moved it to an archive that the node does not know.
            None => number >= self.first_segment && archive_location(&self.parts.journal)?.is_none(),
        })
    }

    /// Whether neither a start nor a rebuild of the day's streams can need this snapshot, because a later one precedes
    /// the day.
    pub fn is_superseded(&self, index: u64) -> bool {
        let indices = snapshot::list(&self.parts.journal).unwrap_or_default();
        let later = indices.into_iter().filter(|other| *other > index);
        let later: Vec<_> = later.filter_map(|i| self.parts.snapshot_info(i)).collect();
        let opened = later.last().map_or(0, |newest| newest.stream_index);
        later.iter().any(|info| info.tail.index < opened)
    }
}
