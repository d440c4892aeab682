//! Repairs between copies of one small journal.

use super::*;
use crate::archive::{Archive, ArchiveKind};
use crate::directory::{Acknowledged, AcknowledgementPolicy, HardStateLoad, JournalMeta};
use crate::recovery::{CommitMode, RecoveryError, RecoveryOptions, recover};
use crate::seal::Sealer;
use crate::storage::{MemoryStorage, StorageFile, WriteMode};
use crate::stream::{Begin, StreamDay, StreamOptions, StreamWriter};
use crate::testing::{DATA_LENGTH, Harness};
use crate::{BootId, LogPosition, LogTail};

/// A journal of several segments.
struct Log {
    storage: MemoryStorage,
    meta: JournalMeta,
    tail: LogTail,
}

impl Log {
    /// Logs with different `diverging_at` have the same batches before the lower of both, and other ones from there on.
    fn new(diverging_at: u64) -> Self {
        Self::of(40, |index| (1 + u64::from(index >= diverging_at), 1_496))
    }

    /// `batch` returns the term of a batch, and the length of its record.
    fn of(last: u64, batch: impl Fn(u64) -> (u64, usize)) -> Self {
        let mut harness = Harness::new(MemoryStorage::new(), AcknowledgementPolicy::Durable);
        for index in 1..=last {
            let (term, length) = batch(index);
            harness.term = term;
            harness.append(1, &[length], index - 1);
            harness.drain().unwrap();
        }
        Self { storage: harness.storage.copy(), meta: harness.meta, tail: *harness.appender.tail() }
    }

    fn end(&self) -> LogEnd {
        LogEnd::Running(self.tail.position)
    }

    /// Checks a segment of `own`. Each source has committed the batches up to its index. The error describes what is
    /// missing.
    fn repair(
        &self,
        own: &MemoryStorage,
        number: u64,
        end: LogEnd,
        sources: &[(&MemoryStorage, u64)],
    ) -> Result<Step, String> {
        let mut window = Window::default();
        let check = SegmentCheck::new(own, &self.meta, number, end, &mut window).unwrap();
        run(check, window, sources)
    }
}

fn run(
    mut check: impl Check<MemoryStorage>,
    mut window: Window<<MemoryStorage as Storage>::File>,
    mut sources: &[(&MemoryStorage, u64)],
) -> Result<Step, String> {
    let mut remote = Remote::default();
    let mut failure = "";
    loop {
        let step = check.step(&mut window, &mut remote);
        match (step.map_err(|e| e.to_string())?, sources.first()) {
            (Step::Continue, _) => {}
            (Step::Fetch(_), None) => {
                return Err(format!("{failure}: {}", check.missing(&mut window)));
            }
            (Step::Fetch(at), Some((source, commit_index))) => {
                let source = Some((*source).clone());
                let mut server = FileServer::new(source.clone(), source, None, DATA_LENGTH);
                let chunk = server.read(at, *commit_index, LogPosition(u64::MAX));
                remote.handle_chunk(&chunk.unwrap());
            }
            (Step::SourceFailed(why), _) => {
                remote = Remote::default();
                failure = why;
                sources = &sources[1..];
            }
            (step, _) => return Ok(step),
        }
    }
}

/// A copy of `storage` with one bit flipped in a file.
fn flipped(storage: &MemoryStorage, name: &str, offset: usize) -> MemoryStorage {
    let copy = storage.copy();
    let mut bytes = storage.get(name).unwrap();
    bytes[offset] ^= 0x10;
    copy.put(name, &bytes);
    copy
}

fn without(storage: &MemoryStorage, number: u64) -> MemoryStorage {
    let copy = storage.copy();
    copy.delete(&segment_name(number)).unwrap();
    copy
}

const ALL: u64 = u64::MAX;

#[test]
fn a_flipped_bit_anywhere_in_a_segment_is_repaired() {
    let log = Log::new(ALL);
    let name = segment_name(1);
    let intact = log.storage.get(&name).unwrap();
    assert_eq!(log.repair(&log.storage, 1, log.end(), &[]), Ok(Step::Intact));
    // The header block, batch headers, records, padding and the gap.
    for offset in (0..intact.len()).step_by(37) {
        let own = flipped(&log.storage, &name, offset);
        // The chain proves the batch, so the source need not have committed it.
        let step = log.repair(&own, 1, log.end(), &[(&log.storage, 0)]);
        assert_eq!(step, Ok(Step::Repaired), "offset {offset}");
        assert!(own.power_cut(|| false).get(&name).unwrap() == intact, "offset {offset}");
    }
}

#[test]
fn a_missing_or_short_segment_is_assembled_from_two_damaged_copies() {
    let log = Log::new(ALL);
    let name = segment_name(1);
    let intact = log.storage.get(&name).unwrap();
    let [early, late] = [6_000, 15_000].map(|offset| flipped(&log.storage, &name, offset));
    let short = log.storage.copy();
    short.put(&name, &intact[..5_000]);
    for own in [without(&log.storage, 1), short] {
        let step = log.repair(&own, 1, log.end(), &[(&late, ALL), (&early, ALL)]);
        assert_eq!(step, Ok(Step::Repaired));
        assert!(own.get(&name).unwrap() == intact);
    }
}

#[test]
fn a_source_with_damaged_padding_still_has_the_batch() {
    let log = Log::new(ALL);
    let name = segment_name(1);
    let own = flipped(&log.storage, &name, 6_100);
    let source = flipped(&log.storage, &name, 7_551);
    assert_eq!(log.repair(&own, 1, log.end(), &[(&source, ALL)]), Ok(Step::Repaired));
    assert!(own.get(&name) == log.storage.get(&name));
}

#[test]
fn without_an_intact_copy_nothing_is_written_and_the_range_is_named() {
    let log = Log::new(ALL);
    let name = segment_name(1);
    let own = flipped(&log.storage, &name, 6_100);
    let before = own.get(&name);
    let missing = log.repair(&own, 1, log.end(), &[(&own.copy(), ALL)]);
    // A batch has 1,728 bytes, and nine fit into a segment.
    let range = "from batch 11 (record 11) to batch 11 (record 11), at offsets 5824 to 7552";
    assert_eq!(missing, Err(format!("{NO_COPY}: the log is missing {range}")));
    assert!(own.get(&name) == before);
    let missing = log.repair(&without(&own, 1), 1, log.end(), &[]).unwrap_err();
    assert!(missing.contains("from batch 10 (record 10) to batch 18 (record 18)"), "{missing}");
}

/// The other log's batches verify and continue ours, and their node claims that they are committed.
#[test]
fn batches_of_a_diverged_log_are_refused() {
    let log = Log::new(ALL);
    let other = Log::new(11);
    let name = segment_name(1);
    for own in [flipped(&log.storage, &name, 6_100), without(&log.storage, 1)] {
        let before = own.get(&name);
        let refused = log.repair(&own, 1, log.end(), &[(&other.storage, ALL)]);
        assert!(refused.unwrap_err().starts_with("has other batches"));
        assert!(own.get(&name) == before);
        let sources = [(&other.storage, ALL), (&log.storage, 0)];
        assert_eq!(log.repair(&own, 1, log.end(), &sources), Ok(Step::Repaired));
        assert!(own.get(&name) == log.storage.get(&name));
    }
}

fn stopped_at(index: u64) -> LogEnd {
    LogEnd::Stopped { index, position: LogPosition(0), is_final: true }
}

/// Regression: a deposed leader's uncommitted batch had not fitted into the segment. Its gap was copied over the
/// damaged batch, and over the acknowledged ones after it.
#[test]
fn the_gap_before_an_uncommitted_batch_is_not_copied() {
    let log = Log::of(17, |index| (1 + u64::from(index >= 15), 1_496));
    let deposed = Log::of(15, |index| (1, if index == 15 { 8_000 } else { 1_496 }));
    assert_eq!(deposed.tail.position.segment(DATA_LENGTH), 2);
    let name = segment_name(1);
    for end in [log.end(), stopped_at(17)] {
        // A node of another timeline may even have committed it.
        for commit_index in [14, ALL] {
            let own = flipped(&log.storage, &name, 13_000);
            let sources = [(&deposed.storage, commit_index), (&log.storage, 17)];
            assert_eq!(log.repair(&own, 1, end, &sources), Ok(Step::Repaired));
            assert!(own.get(&name) == log.storage.get(&name));
        }
    }
}

/// Regression: a diverged log was noticed only if its batches had the same lengths. Otherwise they overwrote intact
/// ones.
#[test]
fn only_a_later_term_overwrites_intact_batches() {
    let earlier = Log::new(ALL);
    let name = segment_name(1);
    let later = Log::of(40, |index| if index < 11 { (1, 1_496) } else { (2, 2_000) });
    let own = flipped(&later.storage, &name, 6_100);
    let before = own.get(&name);
    let refused = later.repair(&own, 1, stopped_at(13), &[(&earlier.storage, ALL)]);
    assert!(refused.unwrap_err().starts_with("has other batches"));
    assert!(own.get(&name) == before);
    let own = flipped(&earlier.storage, &name, 6_100);
    let step = earlier.repair(&own, 1, stopped_at(13), &[(&later.storage, ALL)]);
    assert_eq!(step, Ok(Step::Repaired));
}

/// With the next segment missing too, no batch of this journal contradicts the other log.
#[test]
fn a_segment_that_does_not_match_its_seal_is_refused() {
    let log = Log::new(ALL);
    let other = Log::new(11);
    let mut sealer = Sealer::new(&log.storage, &log.meta, None);
    while sealer.do_work(log.tail.position).unwrap() != 0 {}
    let own = without(&without(&log.storage, 1), 2);
    let refused = log.repair(&own, 1, log.end(), &[(&other.storage, ALL)]);
    assert!(refused.unwrap_err().starts_with("does not match the segment's seal"));
    assert_eq!(log.repair(&own, 1, log.end(), &[(&log.storage, ALL)]), Ok(Step::Repaired));
}

/// Nothing is chained to the last batch.
#[test]
fn the_last_batch_needs_a_source_that_has_committed_it_and_a_stopped_writer() {
    let log = Log::new(ALL);
    let name = segment_name(4);
    let offset = 4_096 + log.tail.position.offset_in_segment(DATA_LENGTH) as usize - 100;
    let stopped = |is_final| LogEnd::Stopped { index: 40, position: LogPosition(0), is_final };
    let loss_term = |own| HardStateLoad::read(own, &log.meta).unwrap().state.loss_term;
    let own = flipped(&log.storage, &name, offset);
    let in_use = Err(RepairError::InUse.to_string());
    assert_eq!(log.repair(&own, 4, log.end(), &[(&log.storage, 40)]), in_use);
    assert_eq!(log.repair(&without(&own, 4), 4, log.end(), &[(&log.storage, 40)]), in_use);
    assert!(log.repair(&own, 4, stopped(true), &[(&log.storage, 39)]).is_err());
    let after_power_loss = own.copy();
    assert_eq!(log.repair(&own, 4, stopped(true), &[(&log.storage, 40)]), Ok(Step::Repaired));
    assert_eq!(loss_term(&own), 0);
    // Later batches may have been acknowledged, and lost with the same damage.
    let step = log.repair(&after_power_loss, 4, stopped(false), &[(&log.storage, 40)]);
    assert_eq!(step, Ok(Step::Repaired));
    assert_ne!(loss_term(&after_power_loss), 0);
}

/// Regression: after a power loss, only the damaged node knew that its last batch was committed. It refused a peer's
/// intact copy, and that peer could not learn of the commit, because no election succeeded without the damaged node.
#[test]
fn a_batch_that_this_node_has_stored_as_committed_needs_no_commit_at_its_source() {
    let (log, diverged) = (Log::new(ALL), Log::new(40));
    let offset = 4_096 + log.tail.position.offset_in_segment(DATA_LENGTH) as usize - 100;
    let is_repaired = |source: &Log, term, index| {
        let (own, mut window) = (flipped(&log.storage, &segment_name(4), offset), Window::default());
        let check = SegmentCheck::new(&own, &log.meta, 4, stopped_at(40), &mut window).unwrap();
        run(check.knowing(Acknowledged { term, index }), window, &[(&source.storage, 39)]) == Ok(Step::Repaired)
    };
    assert!(is_repaired(&log, 1, 40));
    assert!(!is_repaired(&log, 1, 39), "nothing proves the commit of batch 40");
    assert!(!is_repaired(&diverged, 1, 40), "the source has the batch 40 of another term");
}

/// Regression: after a power failure, a replica took any damage for a torn write, and truncated all later segments. If
/// that happened on each node, acknowledged orders were lost, although every batch had two intact copies.
#[test]
fn a_replica_does_not_truncate_at_damage_before_its_last_segment() {
    let log = Log::new(ALL);
    let options = RecoveryOptions {
        from: LogTail::EMPTY,
        witness_index: 0,
        commit_mode: CommitMode::Cluster,
        held_sequence: u64::MAX,
        boot_id: BootId::ZERO,
        log_buffer: None,
    };
    let own = flipped(&log.storage, &segment_name(1), 6_100);
    let Err(RecoveryError::Damaged(damage)) = recover(&own, &log.meta, &options) else {
        panic!("the log was truncated");
    };
    let step = log.repair(&own, damage.tail_segment, damage.end(), &[(&log.storage, 0)]);
    assert_eq!(step, Ok(Step::Repaired));
    assert_eq!(recover(&own, &log.meta, &options).unwrap().tail, log.tail);
    let torn = flipped(&log.storage, &segment_name(4), 4_200);
    assert_eq!(recover(&torn, &log.meta, &options).unwrap().tail.index, 36);
}

/// Regression: a segment that was repaired after the continuous backup had copied it counted as one of another log, and
/// nothing was trimmed any more.
#[test]
fn a_repaired_segment_replaces_its_damaged_copy_in_the_archive() {
    let log = Log::new(ALL);
    let name = segment_name(1);
    let mut archive = Archive::open(MemoryStorage::new()).unwrap();
    let mut add = |journal: &MemoryStorage| archive.add(journal, ArchiveKind::Segment, 1).is_ok();
    assert!(add(&flipped(&log.storage, &name, 6_100)));
    assert!(add(&log.storage));
    assert!(!add(&flipped(&log.storage, &name, 6_100)));
    assert!(!add(&Log::new(11).storage));
}

#[test]
fn a_stream_and_its_index_are_repaired_in_place() {
    let day = StreamDay::first(b"  20261217");
    let session = 7;
    let root = MemoryStorage::new();
    let mut writer = StreamWriter::new(StreamOptions::default());
    let directory = root.create_directory("20261217").unwrap();
    writer.begin_day(directory.clone(), Begin::Fresh).unwrap();
    let slot = writer.add_session(session).unwrap();
    for number in 1..=2_000 {
        let mut packet = vec![0, 61, b'S'];
        packet.resize(63, number as u8);
        writer.append(slot, number, &packet).unwrap();
    }
    writer.flush_all().unwrap();
    let (_, end) = writer.written().next().unwrap();
    for (name, offset) in [("7.stream", Some(0)), ("7.stream", Some(133_999)), ("7.index", Some(9)), ("7.stream", None)]
    {
        let own = root.copy().open_directory("20261217").unwrap();
        match offset {
            Some(offset) => own.open(name, WriteMode::Buffered).unwrap().write_at(offset, b"?").unwrap(),
            None => own.delete(name).unwrap(),
        }
        for expected in [Step::Repaired, Step::Intact] {
            let mut window = Window::default();
            let check = StreamCheck::new(own.clone(), (day, session), end, false, &mut window);
            assert_eq!(run(check.unwrap(), window, &[(&root, 0)]), Ok(expected), "{name}");
        }
        assert!(own.get(name) == directory.get(name), "{name}");
    }
    for (name, offset) in [("7.stream", 0), ("7.stream", 65_536), ("7.stream", 133_999), ("7.index", 0)] {
        let own = root.copy().open_directory("20261217").unwrap();
        assert!(own.make_unreadable(name, offset));
        let mut window = Window::default();
        let check = StreamCheck::new(own.clone(), (day, session), end, false, &mut window);
        assert_eq!(run(check.unwrap(), window, &[(&root, 0)]), Ok(Step::Repaired), "{name} {offset}");
        assert!(own.get(name) == directory.get(name), "{name} {offset}");
    }
}

#[test]
fn a_position_names_one_file_and_none_outside_the_directories() {
    let stream = |day: &[u8; 10]| FileName::Stream { day: StreamDay::first(day), session: 70_000 };
    for name in [
        FileName::Segment(3),
        FileName::Snapshot(u64::MAX),
        stream(b" 20261217Z"),
        stream(b"ZZZZZZZZZZ"),
        FileName::Stream { day: StreamDay::first(b"  20261217").rolled(20_270_101), session: 3 },
    ] {
        assert_eq!(FileName::of(name.at(8_192)), Some(name));
    }
    assert_eq!(FileName::of(ChunkPosition::default()), None);
    assert_eq!(stream(b"../../ETC/").to_string(), "ETC/70000.stream");
}

/// Nodes of different releases must agree on these numbers (docs/reference/compatibility.md).
#[test]
fn golden_positions() {
    let stream = FileName::Stream { day: StreamDay::first(b" 20261217Z").rolled(4), session: 3 };
    for (name, list, file) in [
        (FileName::Segment(1), 8 << 60, 1),
        (FileName::Snapshot(2), 9 << 60, 2),
        (stream, 0xa012_4125_9149_15fa, 0x4_0000_0003),
    ] {
        let offset = 5;
        assert_eq!(name.at(offset), ChunkPosition { list, file, offset });
    }
    let later = ChunkPosition { list: 11 << 60, ..ChunkPosition::default() };
    assert_eq!(FileName::of(later), None);
}

/// Regression: the block with the end of the log could not be repaired, and a source served nothing near its own bad
/// sector.
#[test]
fn an_unreadable_block_anywhere_in_the_log_is_repaired() {
    let log = Log::new(ALL);
    let last = log.tail.position.segment(DATA_LENGTH);
    let stopped = LogEnd::Stopped { index: log.tail.index, position: log.tail.position, is_final: true };
    for (number, end) in [(1, log.end()), (last, stopped)] {
        let name = segment_name(number);
        let used = 4096 + DATA_LENGTH.min(log.tail.position.0 - number * DATA_LENGTH) as usize;
        for offset in (0..used as u64).step_by(4096) {
            let own = log.storage.copy();
            let source = log.storage.copy();
            assert!(own.make_unreadable(&name, offset));
            assert!(source.make_unreadable(&name, if offset == 0 { 4096 } else { 0 }));
            assert_eq!(log.repair(&own, number, end, &[(&source, ALL)]), Ok(Step::Repaired), "{name} {offset}");
            assert!(own.get(&name).unwrap()[..used] == log.storage.get(&name).unwrap()[..used], "{name} {offset}");
        }
    }
}
