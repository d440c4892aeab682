//! Derives a snapshot or the messages of one session from the log, in a state machine of its own. Both are functions of
//! the log, so the result is what the file held.

use super::RepairParts;
use crate::replay::Replayer;
use crate::snapshot::{LoadedSnapshot, STREAMS_TAG, SnapshotSink, StreamMarkSink, load, save};
use lockstep_core::StateMachine;
use lockstep_feed::Checkpoint;
use lockstep_journal::archive::LayeredStorage;
use lockstep_journal::reader::{JournalReader, ReadError, ReadOptions};
use lockstep_journal::repair::{Check, FileName};
use lockstep_journal::snapshot::{self, SnapshotError, SnapshotFile, read_back};
use lockstep_journal::storage::{Storage, StorageError};
use lockstep_journal::stream::{StreamDay, StreamMarks};
use lockstep_journal::{ClusterId, LogTail, TimelineId};
use lockstep_pipeline::poison::Exclusions;
use lockstep_pipeline::status::digests::DigestMismatch;
use lockstep_record::event::{Control, Delivery, Event, EventSink};
use lockstep_record::{Record, Sequence};
use lockstep_runtime::fatal::Fatal;
use lockstep_wire::ouch::{SEQUENCED_LENGTH_MAX, encode_sequenced};
use thiserror::Error;

/// A step ends with the batch that reaches this number of records or batches.
const STEP_RECORDS: u64 = 16_384;

/// Why a file cannot be derived from the log.
#[derive(Debug, Error)]
pub(super) enum RebuildError {
    #[error("the release that applied the log up to batch {floor} was backed out")]
    BeforeFloor { floor: u64 },
    /// The list of poison and skipped records cannot be read.
    #[error("{}", .0.message)]
    Exclusions(Fatal),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("batch {index} cannot be read")]
    MissingBatch { index: u64 },
    #[error("{}", .0.message)]
    Apply(Fatal),
    #[error("the log does not have these messages")]
    MissingMessages,
    #[error(transparent)]
    Diverged(DigestMismatch),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    ReadBack(#[from] SnapshotError),
}

#[derive(Debug)]
pub(super) struct Rebuild<S: Storage> {
    file: FileName,
    journal: S,
    reader: JournalReader<LayeredStorage<S>>,
    replayer: Replayer,
    sink: SnapshotSink,
    ids: (ClusterId, TimelineId),
    /// No later batch is applied.
    last_index: u64,
}

impl<S: Storage> Rebuild<S> {
    /// Loads the newest snapshot before the damage, which in a stream is at `offset`. `None`: this kind of file cannot
    /// be derived.
    pub fn begin(
        parts: &RepairParts<S>,
        file: FileName,
        offset: u64,
        commit_index: u64,
    ) -> Result<Option<Self>, RebuildError> {
        let last_index = match file {
            FileName::Segment(_) => return Ok(None),
            FileName::Snapshot(index) => index,
            FileName::Stream { .. } => commit_index,
        };
        let storage = parts.with_archive();
        let meta = &parts.meta;
        let (replayer, sink, from, timeline_id) = match base(parts, &storage, file, offset) {
            Some(LoadedSnapshot { machine, streams, checkpoint, header }) => {
                let sink = SnapshotSink::new(&machine, streams, checkpoint);
                let replayer = Replayer::after_snapshot(machine);
                (replayer, sink, header.info.tail, header.info.timeline_id)
            }
            None => {
                let replayer = Replayer::new(StateMachine::new(parts.capacity));
                let streams = StreamMarkSink::default();
                let sink = SnapshotSink::new(&replayer.machine, streams, Checkpoint::default());
                (replayer, sink, LogTail::EMPTY, meta.timeline_id)
            }
        };
        let floor = snapshot::floor(&parts.journal)?;
        if from.index < floor {
            return Err(RebuildError::BeforeFloor { floor });
        }
        let options = ReadOptions { from, ..ReadOptions::ALL };
        let exclusions = Exclusions::read(&parts.journal).map_err(RebuildError::Exclusions)?;
        Ok(Some(Self {
            file,
            journal: parts.journal.clone(),
            reader: JournalReader::concurrent(storage, meta, options),
            replayer: replayer.clustered(parts.is_clustered).excluding(exclusions),
            sink,
            ids: (meta.cluster_id, timeline_id),
            last_index,
        }))
    }

    /// Applies some batches, and offers a stream's messages to `check`. Returns true when a snapshot has been written.
    pub fn step(&mut self, check: &mut dyn Check<S>) -> Result<bool, RebuildError> {
        let mut records = 0;
        while records < STEP_RECORDS {
            let Some(batch) = self.reader.next_committed(self.last_index)? else {
                return if records == 0 { self.finish() } else { Ok(false) };
            };
            self.ids.1 = batch.header.timeline_id;
            records += u64::from(batch.header.record_count).max(1);
            let applied = match self.file {
                FileName::Stream { day, session } => {
                    let mut sink = StreamSink { day, session, streams: &mut self.sink.streams, check: &mut *check };
                    self.replayer.apply(&batch, &mut sink)
                }
                _ => self.sink.apply(&mut self.replayer, &batch),
            };
            applied.map_err(RebuildError::Apply)?;
        }
        Ok(false)
    }

    /// Writes the snapshot after the last batch. For a stream this fails, because a complete stream would have ended
    /// the job earlier.
    fn finish(&self) -> Result<bool, RebuildError> {
        let tail = self.reader.tail();
        if tail.index < self.last_index {
            return Err(RebuildError::MissingBatch { index: tail.index + 1 });
        }
        if !matches!(self.file, FileName::Snapshot(_)) {
            return Err(RebuildError::MissingMessages);
        }
        if let Some(difference) = self.replayer.difference() {
            return Err(RebuildError::Diverged(*difference));
        }
        let machine = &self.replayer.machine;
        let header = save(&self.journal, machine, &self.sink.streams, self.sink.checkpoint(), tail, self.ids)?;
        read_back(&self.journal, &header)?;
        Ok(true)
    }
}

/// The newest intact snapshot from which a replay reaches the damage.
fn base<S: Storage>(
    parts: &RepairParts<S>,
    storage: &LayeredStorage<S>,
    file: FileName,
    offset: u64,
) -> Option<LoadedSnapshot> {
    let indices = snapshot::list(storage).ok()?.into_iter().rev();
    let mut indices = indices.filter(|index| !matches!(file, FileName::Snapshot(own) if *index >= own));
    indices.find_map(|index| {
        let snapshot = SnapshotFile::open(storage, index, parts.meta.cluster_id).ok()?;
        if let FileName::Stream { day, session } = file {
            let marks = StreamMarks::decode(snapshot.verified_section(STREAMS_TAG)?)?;
            if (marks.day(), marks.get(session).stored_length()) > (day, offset) {
                return None;
            }
        }
        load(&snapshot, parts.capacity).ok()
    })
}

/// Passes on the messages of one stream.
struct StreamSink<'a, S: Storage> {
    day: StreamDay,
    session: u32,
    streams: &'a mut StreamMarkSink,
    check: &'a mut dyn Check<S>,
}

impl<S: Storage> EventSink for StreamSink<'_, S> {
    fn record(&mut self, sequence: Sequence, record: &Record<'_>) {
        self.streams.record(sequence, record);
    }

    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        let day = self.day;
        let session = self.session;
        if to.session.0 != session {
            return;
        }
        // Its messages of earlier days are counted too, because they determine the day's first number.
        self.streams.deliver(to, event);
        let marks = &self.streams.marks;
        if marks.day() == day {
            let mut packet = [0; SEQUENCED_LENGTH_MAX];
            let length = encode_sequenced(to, &event, &mut packet);
            let number = marks.get(session).packets;
            self.check.handle_packet(number, &packet[..length]);
        }
    }

    fn control(&mut self, control: &Control) {
        self.streams.control(control);
    }
}
