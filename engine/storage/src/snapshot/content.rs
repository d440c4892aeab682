//! The content of a snapshot: the sections of the state image, the length of each outbound stream, and the feed's
//! checkpoint.

use super::coverage::MessageTypes;
use crate::stream_agent::begun_day;
use lockstep_core::image::{IMAGE_VERSION, ImageHash, ImageSink, LoadError, Section};
use lockstep_core::{Capacity, Part, PartTotals, StateMachine};
use lockstep_feed::Checkpoint;
use lockstep_journal::snapshot::{self, SnapshotError, SnapshotFile, SnapshotHeader, SnapshotInfo, SnapshotWriter};
use lockstep_journal::storage::{Storage, StorageError};
use lockstep_journal::stream::StreamMarks;
use lockstep_journal::{ClusterId, LogTail, TimelineId};
use lockstep_pipeline::journal::storage_fatal;
use lockstep_pipeline::poison::mark;
use lockstep_record::event::{Control, Delivery, Event, EventSink};
use lockstep_record::{Record, Sequence};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_wire::ouch::{SEQUENCED_LENGTH_MAX, encode_sequenced};
use lockstep_wire::soup::FRAME_HEADER_LENGTH;
use thiserror::Error;

/// Tag of the section for streams. The sections of the state image have lower tags.
pub const STREAMS_TAG: u32 = 16;
/// Tag of the section for the feed's [`Checkpoint`].
pub const FEED_TAG: u32 = 17;

/// Keeps the length of every outbound stream up to date while the state machine reports events.
#[derive(Clone, Default, Debug)]
pub struct StreamMarkSink {
    pub marks: StreamMarks,
    /// Index of the batch that opened or rolled to the current or most recent day; 0 = none yet.
    pub stream_index: u64,
    /// Index of the batch that is being applied.
    pub index: u64,
    /// The types of the messages that this sink has encoded on that day.
    pub types: MessageTypes,
}

impl EventSink for StreamMarkSink {
    #[inline]
    fn record(&mut self, sequence: Sequence, record: &Record<'_>) {
        mark::begin(sequence, record);
    }

    #[inline]
    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        let mut packet = [0; SEQUENCED_LENGTH_MAX];
        let length = encode_sequenced(to, &event, &mut packet);
        self.types.insert(packet[FRAME_HEADER_LENGTH]);
        if let Some(mark) = self.marks.of(to.session.0) {
            mark.append(to.session.0, &packet[..length]);
        }
    }

    fn control(&mut self, control: &Control) {
        // The streams of a past day can still be requested until the next day opens.
        if let Some(day) = begun_day(control) {
            self.marks.begin_day(day);
            self.stream_index = self.index;
            self.types = MessageTypes::default();
        }
    }
}

/// Writes the image to the file and the hash. It stores the first error, because `ImageSink` is
/// infallible.
struct FileSink<S: Storage> {
    writer: SnapshotWriter<S>,
    hash: ImageHash,
    failure: Option<StorageError>,
}

impl<S: Storage> FileSink<S> {
    fn record_error(&mut self, result: Result<(), StorageError>) {
        if let Err(error) = result {
            self.failure.get_or_insert(error);
        }
    }
}

impl<S: Storage> ImageSink for FileSink<S> {
    fn section(&mut self, section: Section) {
        if self.failure.is_none() {
            self.hash.section(section);
            let result = self.writer.section(section as u32);
            self.record_error(result);
        }
    }

    fn bytes(&mut self, bytes: &[u8]) {
        if self.failure.is_none() {
            self.hash.bytes(bytes);
            let result = self.writer.bytes(bytes);
            self.record_error(result);
        }
    }
}

/// Writes a snapshot of the state after `tail`. When this returns, it is on the disk.
pub fn save<S: Storage>(
    storage: &S,
    machine: &StateMachine,
    streams: &StreamMarkSink,
    checkpoint: &Checkpoint,
    tail: &LogTail,
    (cluster_id, timeline_id): (ClusterId, TimelineId),
) -> Result<SnapshotHeader, StorageError> {
    assert_eq!(tail.index, machine.last_index().0, "the state is not at the log tail");
    let mut sink =
        FileSink { writer: SnapshotWriter::create(storage, tail.index)?, hash: ImageHash::default(), failure: None };
    machine.write_image(&mut sink);
    let FileSink { mut writer, hash, failure } = sink;
    if let Some(error) = failure {
        return Err(error);
    }
    writer.section(STREAMS_TAG)?;
    writer.bytes(&streams.marks.encode())?;
    writer.section(FEED_TAG)?;
    writer.bytes(&checkpoint.encode())?;
    if let Some(unbalanced) = machine.find_unbalanced_asset() {
        writer.section(snapshot::UNBALANCED_TAG)?;
        writer.bytes(&unbalanced.asset.padded())?;
    }
    writer.finish(&SnapshotInfo {
        cluster_id,
        timeline_id,
        tail: *tail,
        digest: machine.digest(),
        feature_set_version: machine.features().set_version,
        image_version: IMAGE_VERSION,
        state_hash: hash.finish(),
        stream_index: streams.stream_index,
    })
}

/// Why a snapshot cannot be used.
#[derive(Clone, PartialEq, Debug, Error)]
pub enum Unusable {
    #[error(transparent)]
    File(#[from] SnapshotError),
    #[error("{name}: {source}")]
    Image { name: String, source: LoadError },
    #[error("{name}: the state hash does not match its header")]
    Hash { name: String },
    #[error("{name}: {what} in its state differs from its header")]
    Facts { name: String, what: &'static str },
    #[error("{name}: its streams section is malformed")]
    Streams { name: String },
    #[error("{name}: its feed checkpoint is missing, malformed or of another day")]
    Feed { name: String },
    #[error("{name}: the stream file of session {session} differs from the messages sent to it")]
    StreamFile { name: String, session: u32 },
    #[error("{name}: the stream file of session {session} does not exist, which is normal after a state sync")]
    StreamFileAbsent { name: String, session: u32 },
}

impl Unusable {
    /// An error if the snapshot's state has a feature that this binary lacks, or is too large. An older snapshot would
    /// not help: the log after it has the same change, and the state machine would stop there.
    pub(crate) fn check_supported(&self) -> Result<(), Fatal> {
        match self {
            Self::Image { source: LoadError::Feature { .. }, .. } => {
                Err(Fatal::new(ExitCode::NewerFormat, self.to_string()))
            }
            Self::Image { source: LoadError::Capacity(_), .. } => {
                Err(Fatal::new(ExitCode::BoundsExceedNode, self.to_string()))
            }
            _ => Ok(()),
        }
    }
}

/// A state that was loaded from a snapshot.
#[derive(Debug)]
pub struct LoadedSnapshot {
    pub machine: StateMachine,
    pub streams: StreamMarkSink,
    pub checkpoint: Checkpoint,
    pub header: SnapshotHeader,
}

/// Verifies a snapshot and loads its state. Another thread calculates the hash concurrently.
#[expect(clippy::disallowed_methods, reason = "joins a pure computation, so scheduling cannot change the result")]
pub fn load(file: &SnapshotFile, capacity: Capacity) -> Result<LoadedSnapshot, Unusable> {
    file.verify()?;
    let name = || file.name().to_owned();
    let sections: Vec<(Section, &[u8])> =
        file.sections().filter_map(|(tag, bytes)| Some((Section::from_u32(tag)?, bytes))).collect();
    let (machine, hash) = std::thread::scope(|scope| {
        let hash = scope.spawn(|| image_hash(&sections));
        let machine = StateMachine::load_image_with(capacity, &sections, both_at_once);
        (machine, hash.join())
    });
    let machine = machine.map_err(|source| Unusable::Image { name: name(), source })?;
    let header = file.header().clone();
    if !hash.is_ok_and(|hash| hash == header.info.state_hash) {
        return Err(Unusable::Hash { name: name() });
    }
    if let Some(what) = contradiction(&machine, &header) {
        return Err(Unusable::Facts { name: name(), what });
    }
    let marks = file.section(STREAMS_TAG).and_then(StreamMarks::decode);
    let marks = marks.filter(|marks| agree(marks, &machine));
    let Some(marks) = marks else {
        return Err(Unusable::Streams { name: name() });
    };
    let checkpoint = read_checkpoint(file).filter(|checkpoint| is_of_day(checkpoint, &machine));
    let checkpoint = checkpoint.ok_or_else(|| Unusable::Feed { name: name() })?;
    file.check_readable()?;
    let streams = StreamMarkSink {
        marks,
        stream_index: header.info.stream_index,
        index: header.info.tail.index,
        types: MessageTypes::default(),
    };
    Ok(LoadedSnapshot { machine, streams, checkpoint, header })
}

/// The feed's checkpoint in a snapshot, without loading its state. `None` if it is missing or damaged.
pub fn read_checkpoint(file: &SnapshotFile) -> Option<Checkpoint> {
    // The copy is made first, because a mapped block can become unreadable after its verification.
    let copy = file.section(FEED_TAG)?.to_vec();
    let checkpoint = Checkpoint::decode(&copy).ok()?;
    let is_intact = file.verified_section(FEED_TAG) == Some(&copy);
    if is_intact { Some(checkpoint) } else { None }
}

fn is_of_day(checkpoint: &Checkpoint, machine: &StateMachine) -> bool {
    let day = machine.day();
    let own = checkpoint.day.unwrap_or_default();
    checkpoint.is_open == day.open && (!day.open || (own.session_name, own.date) == (day.session_name, day.date))
}

#[expect(clippy::disallowed_methods, reason = "joins a pure computation, so scheduling cannot change the result")]
fn both_at_once(one: Part<'_>, other: Part<'_>) -> (PartTotals, PartTotals) {
    std::thread::scope(|scope| {
        let one = scope.spawn(one);
        let other = other();
        match one.join() {
            Ok(one) => (one, other),
            Err(panic) => std::panic::resume_unwind(panic),
        }
    })
}

fn image_hash(sections: &[(Section, &[u8])]) -> [u8; 32] {
    let mut hash = ImageHash::default();
    for (section, bytes) in sections {
        hash.section(*section);
        hash.bytes(bytes);
    }
    hash.finish()
}

fn contradiction(machine: &StateMachine, header: &SnapshotHeader) -> Option<&'static str> {
    let info = &header.info;
    let tail = &header.info.tail;
    let rows = [
        (machine.last_index().0 == tail.index, "index"),
        (machine.last_term().0 == tail.term, "term"),
        (machine.last_sequence().0.checked_add(1) == Some(tail.next_sequence), "sequence"),
        (machine.last_timestamp().0 == tail.timestamp, "timestamp"),
        (machine.digest() == info.digest, "digest"),
        (machine.features().set_version == info.feature_set_version, "feature set"),
        (!machine.day().open || info.stream_index != 0, "trading day"),
    ];
    rows.into_iter().find(|(same, _)| !same).map(|row| row.1)
}

/// Checks that each stream's length agrees with the next message number in the state.
fn agree(marks: &StreamMarks, machine: &StateMachine) -> bool {
    let known = |session: u32| machine.session(lockstep_record::SessionId(session)).is_some();
    let all_known = marks.all().all(|(session, _)| known(session));
    let same = |session: lockstep_core::inspect::SessionView| {
        session.next_outbound.0 == marks.get(session.session.0).last() + 1
    };
    let day = machine.day();
    let own = marks.day();
    let roll_is_same =
        if own.is_rolled() { own.roll_date == day.date } else { marks.all().all(|(_, mark)| mark.before == 0) };
    let name_is_same = day.session_name == own.session_name && roll_is_same;
    // The log has no day yet, or an earlier version wrote the snapshot and did not keep the streams of a past day.
    let none_kept = marks.all().next().is_none() && own.session_name == [0; 10];
    all_known && ((none_kept && !day.open) || (name_is_same && machine.sessions().all(same)))
}

/// For a replay that has found no usable snapshot: fails if it must not begin at the start of the log either.
pub fn check_no_floor<S: Storage>(storage: &S) -> Result<(), Fatal> {
    let floor = snapshot::floor(storage).map_err(|e| storage_fatal(&e))?;
    if floor == 0 {
        return Ok(());
    }
    let what = format!(
        "a release was backed out after batch {floor}, and no snapshot from there on is usable. This release may \
         replay the earlier batches differently: replace this node. If this node has the last copy of the log, \
         remove {}/{} and start the node; it then reports any difference in the replay \
         (docs/how-to/wrong-release.md)",
        storage.describe(),
        snapshot::floor_name(floor)
    );
    Err(Fatal::new(ExitCode::JournalDamaged, what))
}

/// Loads the newest usable snapshot, for callers that do not need stream files. `report` is called
/// for each unusable one.
pub fn open_newest<S: Storage>(
    storage: &S,
    cluster_id: ClusterId,
    capacity: Capacity,
    report: &mut dyn FnMut(&Unusable),
) -> Result<Option<LoadedSnapshot>, StorageError> {
    for index in snapshot::list_from_floor(storage)?.into_iter().rev() {
        let file = SnapshotFile::open(storage, index, cluster_id).map_err(Unusable::from);
        match file.and_then(|file| load(&file, capacity)) {
            Ok(loaded) => return Ok(Some(loaded)),
            Err(unusable) => report(&unusable),
        }
    }
    Ok(None)
}
