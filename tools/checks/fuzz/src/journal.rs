//! Fuzz targets for the journal: batch headers, header blocks, recovery of a damaged directory, stream files.

use crate::bytes::Script;
use lockstep_journal::directory::{
    self, AcknowledgementPolicy, FormatOptions, HARD_STATE_NAME, HardState, HardStateFile, HardStateLoad,
    JournalDirectory, JournalMeta, META_NAME, OpenOptions,
};
use lockstep_journal::log_buffer::{LogBufferImage, Owner, PreviousLogBuffer};
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::recovery::{CommitMode, RecoveryOptions, recover};
use lockstep_journal::segment::{SegmentHeader, SegmentPreparer, SegmentSupply, prepare_now, segment_name};
use lockstep_journal::storage::{FileId, MemoryStorage};
use lockstep_journal::writer::JournalWriter;
use lockstep_journal::{
    BATCH_HEADER_LENGTH, BatchHeader, BatchView, BootId, Checksum, ClusterId, JournalId, LogBuffer, LogBufferId,
    LogBufferOptions, LogPosition, LogTail, RING_LENGTH_MIN, SealFields, TimelineId,
};
use lockstep_wire::soup::packet_type;
use std::sync::{Arc, OnceLock};

const DATA_LENGTH: u64 = 8192;
const BATCHES: u64 = 16;
/// Number of trailing batches that are only in the log buffer.
const UNDRAINED: u64 = 3;
/// Batch *i* carries the commit index *i − lag*.
const LAG: u64 = 2;
/// The last committed batch according to the log buffer and the hard state.
const COMMITTED: u64 = BATCHES - 1;
const COMMITTED_ON_DISK: u64 = 8;

/// A small journal after a crash.
struct Crashed {
    storage: MemoryStorage,
    meta: JournalMeta,
    boot_id: BootId,
    image: LogBufferImage<'static>,
    /// Header checksums of all batches, in order.
    checksums: Vec<Checksum>,
}

fn crashed() -> &'static Crashed {
    static CRASHED: OnceLock<Crashed> = OnceLock::new();
    CRASHED.get_or_init(|| {
        let path = std::env::temp_dir().join(format!("lockstep-fuzz-{}.log", std::process::id()));
        let made = make(&path);
        // The file stays mapped until the process ends, so its name is not needed.
        let _ = std::fs::remove_file(&path);
        made
    })
}

fn make(path: &std::path::Path) -> Crashed {
    let storage = MemoryStorage::new();
    let format = FormatOptions {
        cluster_id: ClusterId([1; 16]),
        journal_id: JournalId([2; 16]),
        timeline_id: TimelineId([3; 16]),
        segment_data_length: DATA_LENGTH,
        created: 4,
    };
    directory::format(&storage, &format).expect("a new journal");
    let policy = AcknowledgementPolicy::Local;
    let options = OpenOptions { policy, allow_volatile: true };
    let directory = JournalDirectory::open(storage.clone(), options).expect("the new journal");
    let meta = *directory.meta();
    prepare_now(&storage, &meta, 0).expect("a first segment");
    let options = LogBufferOptions {
        path: path.to_owned(),
        log_buffer_id: LogBufferId([5; 16]),
        owner: Owner { directory: "memory".into(), hard_state: FileId::default() },
        ring_length: RING_LENGTH_MIN,
        ring_length_min: RING_LENGTH_MIN,
        cluster_id: meta.cluster_id,
        journal_id: meta.journal_id,
        segment_data_length: meta.segment_data_length,
        boot_id: BootId::current().expect("a boot"),
    };
    let buffer = LogBuffer::create(&options, &LogTail::EMPTY, &[]).expect("a log buffer");
    let mut appender = buffer.appender(meta.timeline_id).expect("its appender");
    let supply = SegmentSupply::new(1);
    let mut writer = JournalWriter::new(&directory, Arc::clone(&buffer), policy, Arc::clone(&supply));
    let mut preparer = SegmentPreparer::new(storage.clone(), meta, supply);
    let mut checksums = Vec::new();
    for index in 1..=BATCHES {
        let length = [0, 48, 1000, 72, 2200][index as usize % 5];
        appender.begin(length).expect("capacity");
        if length > 0 {
            appender.push(&vec![index as u8; length]).expect("capacity");
        }
        let tail = *appender.tail();
        let published = appender.seal(&SealFields {
            kind: 1,
            term: 1,
            index,
            first_sequence: tail.next_sequence,
            timestamp: index,
            commit_index: index.saturating_sub(LAG),
            digest_index: 0,
            digest: 0,
            feature_set_version: 0,
        });
        checksums.push(published.header_checksum);
        if index == COMMITTED {
            buffer.publish_commit(index, appender.tail().position);
        }
        while index + UNDRAINED <= BATCHES && !writer.is_drained() {
            preparer.do_work();
            writer.do_work().expect("a write to memory");
        }
    }
    let copy = storage.copy();
    let boot_id = buffer.identity().boot_id;
    let state = HardState {
        term: 1,
        commit_index: COMMITTED_ON_DISK,
        log_buffer_id: buffer.identity().log_buffer_id,
        boot_id,
        ..HardState::default()
    };
    let mut hard_state = HardStateFile::open(&copy, &meta).expect("the new hard state");
    hard_state.store(&state).expect("a write to memory");
    drop((writer, appender, buffer, directory));
    // Never freed, because the image is used until the process ends.
    let previous = PreviousLogBuffer::open(path).expect("the log buffer's file");
    let previous = Box::leak(Box::new(previous.expect("the log buffer's file")));
    let image = previous.image().expect("an intact log buffer");
    Crashed { storage: copy, meta, boot_id, image, checksums }
}

/// The batches of a leader, in the order of its log.
pub fn leaders_batches() -> &'static [&'static [u8]] {
    static BATCHES: OnceLock<Vec<&'static [u8]>> = OnceLock::new();
    BATCHES.get_or_init(|| {
        let crashed = crashed();
        let storage = crashed.storage.clone();
        let mut reader = JournalReader::new(storage, &crashed.meta, ReadOptions::ALL);
        let mut batches = Vec::new();
        while let Ok(Some(batch)) = reader.next_batch() {
            batches.push(&*batch.bytes().to_vec().leak());
        }
        batches
    })
}

/// Overwrites and truncates files as the input directs. Returns the names of the changed files.
fn damage(storage: &MemoryStorage, ring: &mut [u8], script: &mut Script<'_>) -> Vec<String> {
    let names = [segment_name(0), segment_name(1), segment_name(2), HARD_STATE_NAME.to_owned()];
    let mut touched = Vec::new();
    for _ in 0..script.u8() % 8 {
        let which = usize::from(script.u8() % 5);
        let offset = usize::from(script.u16());
        let length = usize::from(script.u8());
        let how = script.u8() % 8;
        let Some(name) = names.get(which) else {
            if how < 6 {
                overwrite(ring, offset, script.take(length));
            } else {
                let end = (offset + length * 64).min(ring.len());
                ring[offset.min(end)..end].fill(0);
            }
            continue;
        };
        let Some(mut bytes) = storage.get(name) else {
            continue;
        };
        match how {
            0..=4 => overwrite(&mut bytes, offset, script.take(length)),
            5 => bytes.truncate(offset),
            6 => {
                let end = (offset + length * 64).min(bytes.len());
                bytes[offset.min(end)..end].fill(0);
            }
            _ => {
                // Copies a block within the file, so that valid batches appear at wrong offsets.
                let block: Vec<u8> = bytes.iter().copied().skip(offset).take(length * 64).collect();
                overwrite(&mut bytes, usize::from(script.u16()), &block);
            }
        }
        storage.put(name, &bytes);
        touched.push(name.clone());
    }
    touched
}

fn overwrite(bytes: &mut [u8], offset: usize, with: &[u8]) {
    for (byte, new) in bytes.iter_mut().skip(offset).zip(with) {
        *byte = *new;
    }
}

/// Repairs a damaged segment from a damaged copy, whose server also gets an arbitrary request. Each byte that the
/// repair changes must get its original value.
pub mod repair {
    use super::*;
    use lockstep_journal::repair::{Check, FileServer, LogEnd, Remote, SegmentCheck, Step, Window};
    use lockstep_journal::state_sync::ChunkPosition;

    pub fn run(bytes: &[u8]) {
        let crashed = crashed();
        let mut script = Script(bytes);
        let [own, source] = [(); 2].map(|()| {
            let copy = crashed.storage.copy();
            damage(&copy, &mut [], &mut script);
            copy
        });
        let mut server = FileServer::new(Some(source.clone()), Some(source), None, DATA_LENGTH);
        let [list, file, offset] = [(); 3].map(|()| script.u64());
        let all = LogPosition(u64::MAX);
        let _ = server.read(ChunkPosition { list, file, offset }, 0, all);
        let end = LogEnd::Stopped { index: BATCHES - UNDRAINED, position: LogPosition(0), is_final: true };
        let name = segment_name(0);
        let mut window = Window::default();
        let mut remote = Remote::default();
        let before = own.get(&name).expect("a segment");
        let check = SegmentCheck::new(&own, &crashed.meta, 0, end, &mut window);
        let mut check = check.expect("a read from memory");
        loop {
            match check.step(&mut window, &mut remote).expect("a write to memory") {
                Step::Continue => {}
                Step::Fetch(at) => {
                    let chunk = server.read(at, COMMITTED, all);
                    remote.handle_chunk(&chunk.expect("a read from memory"));
                }
                Step::SourceFailed(_) => break drop(check.missing(&mut window)),
                Step::Intact | Step::Repaired => break,
            }
        }
        let original = crashed.storage.get(&name).expect("a segment");
        for (at, byte) in own.get(&name).expect("a segment").iter().enumerate() {
            let is_unchanged = *byte == before.get(at).copied().unwrap_or(0);
            assert!(is_unchanged || *byte == original[at], "offset {at}");
        }
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        // One byte of the first batch is overwritten, here and then also in the source.
        let flipped = [1, 0, 0x20, 0x10, 1, 0, 0xFF];
        vec![flipped.to_vec(), flipped.repeat(2)]
    }
}

/// Checks that a reader finds a prefix of the batches that were written, byte for byte.
fn check_prefix(storage: &MemoryStorage, meta: &JournalMeta, options: ReadOptions) -> u64 {
    let mut reader = JournalReader::new(storage.clone(), meta, options);
    let mut count = 0;
    while let Ok(Some(batch)) = reader.next_batch() {
        assert_eq!(Some(&batch.header.header_checksum), crashed().checksums.get(count as usize));
        count += 1;
    }
    assert_eq!(reader.tail().index, count);
    count
}

/// Arbitrary bytes as a batch, and arbitrary values in the fields of a header.
pub mod batch {
    use super::*;

    fn header(script: &mut Script<'_>) -> BatchHeader {
        let id = |script: &mut Script<'_>| [script.u8(); 16];
        BatchHeader {
            kind: script.u8() % 6,
            cluster_id: ClusterId(id(script)),
            timeline_id: TimelineId(id(script)),
            term: script.u64(),
            index: script.u64(),
            first_sequence: script.u64(),
            record_count: script.u32(),
            body_length: script.u32(),
            timestamp: script.u64(),
            commit_index: script.u64(),
            digest_index: script.u64(),
            digest: script.u64(),
            feature_set_version: script.u64(),
            body_checksum: Checksum::of(&[script.u8()]),
            previous_checksum: Checksum(id(script)),
            header_checksum: Checksum::ZERO,
            position: LogPosition(script.u64()),
        }
    }

    pub fn run(data: &[u8]) {
        if let Ok(header) = BatchHeader::decode(data) {
            assert_eq!(header.encode(), data[..BATCH_HEADER_LENGTH]);
        }
        let position = |bytes| BatchHeader::decode(bytes).map_or(LogPosition(0), |h| h.position);
        if let Ok(view) = BatchView::verified(data, position(data)) {
            assert_eq!(view.bytes().len() as u64, view.header.length());
            let _ = (view.body(), view.end());
        }
        let mut script = Script(data);
        let header = header(&mut script);
        let mut bytes = header.encode().to_vec();
        if let Ok(again) = BatchHeader::decode(&bytes) {
            assert_eq!(again.encode().as_slice(), bytes);
            assert_eq!(again.index, header.index);
            let _ = (again.follows(&LogTail::EMPTY, again.cluster_id), again.length());
            let _ = (again.next_sequence(), LogTail::after(&again, LogPosition(0)));
        }
        bytes.extend_from_slice(script.0);
        let _ = BatchView::verified(&bytes, LogPosition(0));
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        let mut all = vec![vec![1; 128]];
        let crashed = crashed();
        let mut reader = JournalReader::new(crashed.storage.clone(), &crashed.meta, ReadOptions::ALL);
        while let Ok(Some(batch)) = reader.next_batch() {
            all.push(batch.bytes().to_vec());
        }
        assert!(all.len() > 10);
        all
    }
}

/// Arbitrary bytes as `journal.meta`, as the hard state and as a segment header.
pub mod headers {
    use super::*;

    pub fn run(data: &[u8]) {
        let storage = MemoryStorage::new();
        storage.put(META_NAME, data);
        storage.put(HARD_STATE_NAME, data);
        let meta = directory::read_meta(&storage).unwrap_or(crashed().meta);
        let _ = HardStateLoad::read(&storage, &meta);
        if let Ok(header) = SegmentHeader::decode(data) {
            let _ = header.first_position();
            let encoded = header.encode();
            assert_eq!(SegmentHeader::decode(&encoded).as_ref(), Ok(&header));
        }
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        let storage = &crashed().storage;
        let names = [META_NAME.to_owned(), HARD_STATE_NAME.to_owned(), segment_name(0)];
        let file = |name: &String| storage.get(name).expect("a file of a journal");
        names.iter().map(|name| file(name)[..4096.min(file(name).len())].to_vec()).collect()
    }
}

/// A damaged journal, with and without its log buffer, is refused or recovered. After a recovery, the log is a prefix
/// of what was written and contains everything that is proven to be committed. A second recovery gives the same result.
pub mod recovery {
    use super::*;

    pub fn run(data: &[u8]) {
        let base = crashed();
        let mut script = Script(data);
        let storage = base.storage.copy();
        let mut ring = base.image.ring.to_vec();
        let with_ring = script.u8() % 2 == 0;
        let touched = damage(&storage, &mut ring, &mut script);
        check_prefix(&storage, &base.meta, ReadOptions::ALL);
        let image = LogBufferImage { ring: &ring, ..base.image };
        let log_buffer = with_ring.then_some(image);
        let options = |log_buffer| RecoveryOptions {
            from: LogTail::EMPTY,
            witness_index: 0,
            held_sequence: u64::MAX,
            commit_mode: CommitMode::SingleNode,
            boot_id: base.boot_id,
            log_buffer,
        };
        let Ok(recovery) = recover(&storage, &base.meta, &options(log_buffer)) else {
            assert!(!touched.is_empty() || ring != base.image.ring, "refused without damage");
            return;
        };
        if with_ring {
            // A damaged log buffer may lose batches that are stored nowhere else and whose commit
            // was never recorded.
            let proven = if ring == base.image.ring { BATCHES } else { COMMITTED };
            assert!(recovery.tail.index >= proven, "the log buffer proves {proven} batches");
        }
        if !touched.iter().any(|name| name == HARD_STATE_NAME) {
            assert!(recovery.tail.index >= COMMITTED_ON_DISK, "the hard state proves them");
        }
        recovery.apply(&storage, &base.meta, log_buffer).expect("writes to memory");
        let position = recovery.tail.position;
        let until = ReadOptions { until: Some(position), ..ReadOptions::ALL };
        assert_eq!(check_prefix(&storage, &base.meta, until), recovery.tail.index);
        let again = recover(&storage, &base.meta, &options(None)).expect("recovered already");
        assert_eq!(again.tail, recovery.tail);
        assert_eq!((again.pending_batches, again.cut()), (0, None));
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        let mut all = vec![vec![0, 0], vec![1, 0]];
        for file in 0..5u8 {
            for how in [0, 5, 6, 7] {
                for ring in 0..2 {
                    all.push(vec![ring, 1, file, 0, 17, 4, how, 9, 9, 9, 9, 0, 18]);
                    all.push(vec![ring, 2, file, 64, 16, 2, how, 1, 1, file, 0, 30, 8, 6]);
                }
            }
        }
        all
    }
}

/// Reading damaged stream files returns the packets that were written or an error, never other
/// data.
pub mod stream {
    use super::*;
    use lockstep_journal::stream::{
        Begin, STREAM_PACKET_LENGTH_MAX, StreamDay, StreamMarks, StreamOptions, StreamReader, StreamWriter,
    };

    /// Writes stream files with packets that are derived from the input.
    fn written(script: &mut Script<'_>) -> (MemoryStorage, Vec<Vec<u8>>) {
        let storage = MemoryStorage::new();
        let mut writer = StreamWriter::new(StreamOptions::default());
        writer.begin_day(storage.clone(), Begin::Fresh).unwrap();
        let slot = writer.add_session(1).unwrap();
        let count = u64::from(script.u8());
        let packet = |number: u64| {
            let payload = vec![number as u8; usize::from(script.u8() % 80)];
            let length = (payload.len() as u16 + 1).to_be_bytes();
            [&length[..], &[packet_type::SEQUENCED_DATA], &payload].concat()
        };
        let packets: Vec<_> = (1..=count).map(packet).collect();
        for (number, packet) in (1..).zip(&packets) {
            writer.append(slot, number, packet).unwrap();
        }
        writer.flush_all().unwrap();
        (storage, packets)
    }

    pub fn run(data: &[u8]) {
        if let Some(marks) = StreamMarks::decode(data) {
            assert_eq!(marks.encode(), data);
        }
        let files = MemoryStorage::new();
        for name in ["ended", lockstep_journal::archive::MANIFEST_NAME] {
            files.put(name, data);
        }
        let _ = lockstep_journal::stream::DayEnd::read(&files);
        let _ = lockstep_journal::archive::Archive::open(files);
        let name = String::from_utf8_lossy(data);
        assert!(StreamDay::parse(&name).is_none_or(|day| day.directory() == name));
        let mut script = Script(data);
        let number = script.u64() % 300;
        let (storage, packets) = written(&mut script);
        for name in ["1.index", "1.stream"] {
            // A stream without packets has no files.
            let mut bytes = storage.get(name).unwrap_or_default();
            for _ in 0..script.u8() % 4 {
                let at = usize::from(script.u16());
                match bytes.get_mut(at) {
                    Some(byte) => *byte ^= script.u8(),
                    None => bytes.truncate(at / 2),
                }
            }
            storage.put(name, &bytes);
        }
        let Ok(mut reader) = StreamReader::of_files(&storage, 1) else {
            return;
        };
        let mut target = vec![0; 2 * STREAM_PACKET_LENGTH_MAX];
        for number in [number, 1] {
            if let Ok(read) = reader.read(number, &mut target)
                && read.count > 0
            {
                let first = read.first as usize - 1;
                let expected = packets[first..first + read.count as usize].concat();
                assert_eq!(target[..read.length], expected);
            }
        }
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        let whole = vec![70, 0, 0, 0, 0, 0, 0, 0, 200];
        let mut flipped = whole.clone();
        flipped.extend([33; 200]);
        flipped.extend([1, 8, 0, 1, 2, 90, 1, 4, 255, 255]);
        vec![whole, flipped]
    }
}
