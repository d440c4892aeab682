use super::*;
use crate::storage::{DirectStorage, Fault, FaultyStorage, MemoryStorage};
use crate::testing::Random;
use std::sync::Arc;

fn packet(session: u32, number: u64) -> Vec<u8> {
    let mut random = Random(u64::from(session) << 32 | number);
    let payload = 1 + random.below(120) as usize;
    let mut bytes = Vec::from(((payload + 1) as u16).to_be_bytes());
    bytes.push(SEQUENCED_DATA);
    bytes.extend((0..payload).map(|_| random.next() as u8));
    bytes
}

fn small() -> StreamOptions {
    StreamOptions { chunk_length: 4096, long_chunks: 0, open_sessions_max: 2 }
}

fn writer<S: Storage>(directory: &S, begin: Begin) -> StreamWriter<S> {
    let mut writer = StreamWriter::new(small());
    writer.begin_day(directory.clone(), begin).unwrap();
    writer
}

fn append<S: Storage>(writer: &mut StreamWriter<S>, session: u32, count: u64) {
    let slot = writer.add_session(session).unwrap();
    for _ in 0..count {
        let number = writer.next_number(slot);
        let appended = writer.append(slot, number, &packet(session, number)).unwrap();
        assert_eq!(appended, Appended::New);
    }
}

fn live<S: Storage>(writer: &StreamWriter<S>, directory: &S, session: u32) -> StreamReader<S> {
    let progress = Arc::clone(writer.progress());
    StreamReader::live(directory, session, progress).unwrap()
}

/// Reads from `number` to the end and checks every packet. Returns the last number.
fn read_all<S: Storage>(reader: &mut StreamReader<S>, session: u32, mut number: u64) -> u64 {
    let mut target = vec![0; 9000];
    loop {
        let read = reader.read(number, &mut target).unwrap();
        if read.count == 0 {
            return number - 1;
        }
        let mut at = 0;
        for expected in read.first..read.first + read.count {
            let bytes = packet(session, expected);
            assert_eq!(target[at..at + bytes.len()], bytes, "packet {expected}");
            at += bytes.len();
        }
        assert_eq!(at, read.length);
        number += read.count;
    }
}

#[test]
fn any_number_of_the_day_reads_back() {
    let directory = MemoryStorage::new();
    let mut writer = writer(&directory, Begin::Fresh);
    for _ in 0..40 {
        for session in [7, 8, 9, 10] {
            append(&mut writer, session, u64::from(session));
        }
    }
    writer.flush_all().unwrap();
    for session in [7, 8, 9, 10] {
        let count = 40 * u64::from(session);
        let mut reader = live(&writer, &directory, session);
        for number in 1..=count {
            let mut target = vec![0; STREAM_PACKET_LENGTH_MAX];
            let read = reader.read(number, &mut target).unwrap();
            assert!(read.count > 0);
            let bytes = packet(session, number);
            assert_eq!(target[..bytes.len()], bytes);
        }
        assert_eq!(read_all(&mut reader, session, 1), count);
        assert_eq!(read_all(&mut reader, session, count + 5), count + 4, "not there yet");
        let mut files = StreamReader::of_files(&directory, session).unwrap();
        assert_eq!(read_all(&mut files, session, 1), count);
        assert_eq!(read_all(&mut files, session, 100), count.max(99));
    }
}

#[test]
fn a_reader_sees_whole_packets_only_while_the_writer_writes() {
    let directory = tempfile::tempdir().unwrap();
    let directory = DirectStorage::open(directory.path()).unwrap();
    let mut writer = writer(&directory, Begin::Fresh);
    // The first flush creates the files.
    append(&mut writer, 3, 1);
    writer.flush_all().unwrap();
    let mut reader = live(&writer, &directory, 3);
    const COUNT: u64 = 20_000;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            append(&mut writer, 3, COUNT - 1);
            writer.flush_all().unwrap();
        });
        let mut next = 1;
        while next <= COUNT {
            next = read_all(&mut reader, 3, next) + 1;
            std::thread::yield_now();
        }
    });
}

/// Regression: the disk was briefly full during a flush, and the next flush skipped the stream that
/// had failed. Its client waited until the next message for it, and at the end of the day its last
/// messages were lost.
#[test]
fn flush_retries_after_full_disk() {
    let with_packets = |operation| {
        let directory = FaultyStorage::new(MemoryStorage::new(), Fault::NoSpace, operation);
        let mut writer = writer(&directory, Begin::Fresh);
        append(&mut writer, 3, 5);
        append(&mut writer, 4, 5);
        (directory, writer)
    };
    let before_the_flush = with_packets(0).0.operation_count();
    let mut failures = 0;
    for operation in before_the_flush + 1.. {
        let (directory, mut writer) = with_packets(operation);
        if writer.flush_all().is_ok() {
            break;
        }
        failures += 1;
        writer.flush_all().unwrap();
        for session in [3, 4] {
            let mut reader = live(&writer, &directory, session);
            assert_eq!(read_all(&mut reader, session, 1), 5, "{operation}");
        }
    }
    assert!(failures >= 4, "{failures}");
}

#[test]
fn unflushed_packets_are_invisible_and_bounded() {
    let directory = MemoryStorage::new();
    let mut writer = writer(&directory, Begin::Fresh);
    append(&mut writer, 5, 1);
    assert!(directory.list().unwrap().is_empty());
    writer.flush_all().unwrap();
    append(&mut writer, 5, 9);
    let mut reader = live(&writer, &directory, 5);
    assert_eq!(read_all(&mut reader, 5, 1), 1);
    assert_eq!(writer.do_work().unwrap(), 1);
    assert_eq!(read_all(&mut reader, 5, 1), 10);
    let slot = writer.slot(5).unwrap();
    let before = writer.capacity(slot);
    append(&mut writer, 5, 5000);
    assert_eq!(writer.capacity(slot), before, "never grown");
    assert_eq!(writer.do_work().unwrap() + writer.do_work().unwrap(), 1);
}

fn writer_with_long_chunk<S: Storage>(directory: &S) -> StreamWriter<S> {
    let mut writer = StreamWriter::new(StreamOptions { long_chunks: 1, ..small() });
    writer.begin_day(directory.clone(), Begin::Fresh).unwrap();
    writer
}

#[test]
fn a_long_chunk_saves_writes_and_changes_no_file() {
    let disks = [(); 2].map(|()| FaultyStorage::new(MemoryStorage::new(), Fault::Fail, 0));
    for mut writer in [writer(&disks[0], Begin::Fresh), writer_with_long_chunk(&disks[1])] {
        // The second stream can borrow the chunk only if the first has returned it.
        for session in [3, 4] {
            append(&mut writer, session, 5000);
            writer.flush_all().unwrap();
        }
    }
    for name in [stream_name(3), index_name(3), stream_name(4), index_name(4)] {
        assert!(disks[0].inner().get(&name).unwrap() == disks[1].inner().get(&name).unwrap(), "{name}");
    }
    let [short, long] = disks.map(|disk| disk.operation_count());
    assert!(long * 4 < short, "{long} against {short} operations");
}

#[test]
fn a_long_chunk_survives_a_failed_write() {
    let mut failures = 0;
    for operation in 2..40 {
        let directory = FaultyStorage::new(MemoryStorage::new(), Fault::NoSpace, operation);
        let mut writer = writer_with_long_chunk(&directory);
        // Two streams compete for the chunk.
        for (number, session) in (1..=1500).flat_map(|number| [(number, 3), (number, 4)]) {
            let slot = writer.add_session(session).unwrap();
            while writer.append(slot, number, &packet(session, number)).is_err() {
                failures += 1;
                assert!(failures < 40, "each fault fires once");
            }
        }
        writer.flush_all().unwrap();
        for session in [3, 4] {
            let mut reader = live(&writer, &directory, session);
            assert_eq!(read_all(&mut reader, session, 1), 1500, "{operation}");
            assert_eq!(read_all(&mut reader, session, 700), 1500, "{operation}");
        }
    }
    assert!(failures >= 30, "{failures}");
}

#[test]
fn wrong_numbers_and_packets_are_refused() {
    let directory = MemoryStorage::new();
    let mut writer = writer(&directory, Begin::Fresh);
    append(&mut writer, 1, 3);
    let slot = writer.slot(1).unwrap();
    let good = packet(1, 9);
    let gap = StreamError::Gap { session: 1, last: 3, number: 5 };
    assert_eq!(writer.append(slot, 5, &good), Err(gap));
    assert_eq!(writer.append(slot, 2, &good), Ok(Appended::Known));
    let refused = Err(StreamError::Packet { session: 1 });
    for bad in [&good[..good.len() - 1], &[0, 1, b'+'], &[0, 0], &[]] {
        assert_eq!(writer.append(slot, 4, bad), refused);
    }
    let long = [&(5000u16).to_be_bytes()[..], b"S", &[0; 4999]].concat();
    assert_eq!(writer.append(slot, 4, &long), refused);
    let session = STREAM_SESSIONS_MAX as u32;
    assert_eq!(writer.add_session(session), Err(StreamError::UnknownSession { session }));
    let none = StreamWriter::<MemoryStorage>::new(small()).add_session(1);
    assert_eq!(none, Err(StreamError::NoDay));
}

#[test]
fn a_new_day_begins_at_number_one_and_ends_old_readers() {
    let monday = MemoryStorage::new();
    let tuesday = MemoryStorage::new();
    let mut writer = writer(&monday, Begin::Fresh);
    append(&mut writer, 4, 100);
    let mut reader = live(&writer, &monday, 4);
    writer.begin_day(tuesday.clone(), Begin::Fresh).unwrap();
    let mut target = vec![0; STREAM_PACKET_LENGTH_MAX];
    assert_eq!(reader.read(1, &mut target), Err(StreamError::DayOver));
    assert_eq!(reader.read(1, &mut target[..100]), Err(StreamError::TargetTooSmall));
    let slot = writer.add_session(4).unwrap();
    assert_eq!(writer.next_number(slot), 1);
    append(&mut writer, 4, 10);
    writer.flush_all().unwrap();
    assert_eq!(read_all(&mut live(&writer, &tuesday, 4), 4, 1), 10);
    // Monday's messages were flushed before the day ended, and can be read as long as its files exist.
    assert_eq!(read_all(&mut StreamReader::of_files(&monday, 4).unwrap(), 4, 1), 100);
}

/// A crash may truncate either file at any length. The writer continues after the last complete
/// packet, and the replay adds the rest.
#[test]
fn every_length_of_the_files_resumes() {
    let directory = MemoryStorage::new();
    let mut first = writer(&directory, Begin::Fresh);
    append(&mut first, 2, 300);
    first.flush_all().unwrap();
    let stream = directory.get("2.stream").unwrap();
    let index = directory.get("2.index").unwrap();
    assert_eq!(index.len() as u64, 300u64.div_ceil(STREAM_INDEX_INTERVAL) * INDEX_ENTRY_LENGTH);
    let mut random = Random(5);
    for round in 0..400 {
        let bytes = random.below(stream.len() as u64 + 1) as usize;
        let entries = random.below(index.len() as u64 + 1) as usize;
        let (bytes, entries) = match round % 3 {
            0 => (bytes, entries),
            1 => (bytes, index.len()),
            _ => (stream.len(), entries),
        };
        let directory = MemoryStorage::new();
        directory.put("2.stream", &stream[..bytes]);
        directory.put("2.index", &index[..entries]);
        let mut writer = writer(&directory, Begin::Resume);
        let slot = writer.add_session(2).unwrap();
        if bytes == stream.len() {
            assert_eq!(writer.next_number(slot), 301, "a short index costs no packet");
        }
        for number in 1..=300 {
            writer.append(slot, number, &packet(2, number)).unwrap();
        }
        writer.flush_all().unwrap();
        assert_eq!(writer.checksum(), checksum_of(2, 300), "{bytes} {entries}");
        assert_eq!(directory.get("2.stream").unwrap(), stream, "{bytes} {entries}");
        assert_eq!(directory.get("2.index").unwrap(), index, "{bytes} {entries}");
    }
}

/// Regression: after a power loss, zeros followed the synced packets of a file. Up to 63 of those packets were
/// discarded with the zeros, so the feed store no longer reached the snapshot that was taken at the sync.
#[test]
fn every_intact_packet_before_damage_is_kept() {
    let directory = MemoryStorage::new();
    let mut first = writer(&directory, Begin::Fresh);
    append(&mut first, 2, 150);
    first.flush_all().unwrap();
    let stream = directory.get("2.stream").unwrap();
    let index = directory.get("2.index").unwrap();
    let mut intact_length = 0;
    for count in 0..150 {
        let next_length = packet(2, count + 1).len() + CHECKSUM_LENGTH;
        let zeroed = [&stream[..intact_length], &[0; 300]].concat();
        let mut flipped = stream[..intact_length + next_length].to_vec();
        flipped[intact_length + 3] ^= 1;
        for (damaged, index) in [(&zeroed, &index[..]), (&zeroed, &[]), (&flipped, &index[..]), (&flipped, &[])] {
            directory.put("2.stream", damaged);
            directory.put("2.index", index);
            let mut writer = writer_resumed(&directory);
            let slot = writer.add_session(2).unwrap();
            assert_eq!((writer.next_number(slot), writer.checksum()), (count + 1, checksum_of(2, count)));
            assert_eq!(read_all(&mut live(&writer, &directory, 2), 2, 1), count);
        }
        intact_length += next_length;
    }
    // An index entry of earlier content may point into a packet. That is no damage of the stream.
    let stale = Prefix { count: STREAM_INDEX_INTERVAL, bytes: 1, sum: 0 }.index_entry(2);
    directory.put("2.stream", &stream);
    directory.put("2.index", &[&index[..stale.len()], &stale].concat());
    let mut writer = writer_resumed(&directory);
    let slot = writer.add_session(2).unwrap();
    assert_eq!(writer.next_number(slot), 151);
}

/// The checksum that a snapshot has for the first `count` packets.
fn checksum_of(session: u32, count: u64) -> u32 {
    let mut mark = StreamMark::default();
    (1..=count).for_each(|number| mark.append(session, &packet(session, number)));
    mark.checksum
}

/// A wrong checksum would make the peers halt a node whose streams are right.
#[test]
fn a_damaged_index_does_not_change_the_checksum() {
    let directory = MemoryStorage::new();
    let mut first = writer(&directory, Begin::Fresh);
    append(&mut first, 2, 200);
    first.flush_all().unwrap();
    let index = directory.get("2.index").unwrap();
    for at in 0..index.len() {
        let mut damaged = index.clone();
        damaged[at] ^= 1;
        directory.put("2.index", &damaged);
        let mut writer = writer_resumed(&directory);
        writer.add_session(2).unwrap();
        assert_eq!(writer.checksum(), checksum_of(2, 200), "byte {at}");
    }
}

/// Regression: a power cut left an index of zeros without its stream, and the writer took 128 packets to be in the
/// empty file.
#[test]
fn index_entry_without_a_packet_is_not_trusted() {
    let directory = MemoryStorage::new();
    directory.put("2.index", &[0; 48]);
    let mut writer = writer_resumed(&directory);
    let slot = writer.add_session(2).unwrap();
    assert_eq!(writer.next_number(slot), 1);
    assert_eq!(writer.marks().get(2), StreamMark::default());
}

#[test]
fn appends_after_truncation_at_any_number() {
    let directory = MemoryStorage::new();
    let mut writer = writer(&directory, Begin::Fresh);
    append(&mut writer, 6, 200);
    writer.flush_all().unwrap();
    let stream = directory.get("6.stream").unwrap();
    let slot = writer.slot(6).unwrap();
    for count in (0..=200).rev() {
        writer.cut(slot, count).unwrap();
        assert_eq!(writer.next_number(slot), count + 1);
        assert_eq!(writer.checksum(), checksum_of(6, count));
        assert_eq!(read_all(&mut live(&writer, &directory, 6), 6, 1), count);
    }
    for kept in [130, 64, 65, 1] {
        append(&mut writer, 6, 200);
        writer.cut(slot, kept).unwrap();
        append(&mut writer, 6, 200 - kept);
        writer.flush_all().unwrap();
        assert_eq!(directory.get("6.stream").unwrap(), stream);
        writer.cut(slot, 0).unwrap();
    }
    append(&mut writer, 6, 200);
    writer.flush_all().unwrap();
    assert_eq!(directory.get("6.stream").unwrap(), stream);
}

/// Regression: one bit of a message was flipped on disk while its day was open. Only message
/// lengths were checked, so the retransmission showed the client an order at another price.
#[test]
fn a_damaged_message_is_never_sent() {
    let directory = MemoryStorage::new();
    let mut writer = writer(&directory, Begin::Fresh);
    append(&mut writer, 2, 100);
    append(&mut writer, 3, 100);
    writer.flush_all().unwrap();
    let good = directory.get("2.stream").unwrap();
    let mut sent = Vec::new();
    let mut read = |bytes: &[u8]| {
        directory.put("2.stream", bytes);
        let mut reader = live(&writer, &directory, 2);
        sent.clear();
        let mut next = 1;
        let mut target = vec![0; STREAM_PACKET_LENGTH_MAX];
        while next <= 100 {
            let read = reader.read(next, &mut target)?;
            sent.extend_from_slice(&target[..read.length]);
            next += read.count;
        }
        Ok(sent.clone())
    };
    let all: Vec<u8> = (1..=100).flat_map(|number| packet(2, number)).collect();
    assert_eq!(read(&good), Ok(all));
    let is_damaged = |read| matches!(read, Err(StreamError::Damaged { session: 2, .. }));
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 1 << (at % 8);
        assert!(is_damaged(read(&bad)), "byte {at}");
    }
    for length in [0, 1, good.len() / 2, good.len() - 1] {
        assert!(is_damaged(read(&good[..length])), "{length} bytes");
    }
    // Messages of another session have valid checksums, but not here. Neither has an older message.
    assert!(is_damaged(read(&directory.get("3.stream").unwrap())));
    let first = packet(2, 1).len() + CHECKSUM_LENGTH;
    assert!(is_damaged(read(&[&good[first..], &good[..first]].concat())));
}

#[test]
fn damaged_framing_is_reported_not_served() {
    let directory = MemoryStorage::new();
    let mut writer = writer(&directory, Begin::Fresh);
    append(&mut writer, 2, 100);
    writer.flush_all().unwrap();
    let good = directory.get("2.stream").unwrap();
    let at = packet(2, 1).len() + CHECKSUM_LENGTH;
    let mut bad = good.clone();
    bad[at + 2] = b'X';
    directory.put("2.stream", &bad);
    let mut reader = live(&writer, &directory, 2);
    let mut target = vec![0; STREAM_PACKET_LENGTH_MAX];
    let damaged = StreamError::Damaged { session: 2, offset: at as u64 };
    assert_eq!(reader.read(1, &mut target), Err(damaged));
    // When a writer continues a file, it checks only what follows the last index entry, and truncates it at the first
    // damage. Other damage is reported by the reader, and repaired by writing the file again.
    let mut bad = good.clone();
    let last = bad.len() - packet(2, 100).len() - CHECKSUM_LENGTH;
    bad[last + 2] = b'X';
    directory.put("2.stream", &bad);
    let mut again = writer_resumed(&directory);
    let slot = again.add_session(2).unwrap();
    for number in 1..=100 {
        again.append(slot, number, &packet(2, number)).unwrap();
    }
    again.flush_all().unwrap();
    assert_eq!(read_all(&mut live(&again, &directory, 2), 2, 1), 100);
}

fn writer_resumed(directory: &MemoryStorage) -> StreamWriter<MemoryStorage> {
    writer(directory, Begin::Resume)
}

#[test]
fn failures_are_reported_and_nothing_unwritten_is_published() {
    let run = |storage: &FaultyStorage| -> Result<(), StreamError> {
        let mut writer = StreamWriter::new(small());
        writer.begin_day(storage.clone(), Begin::Fresh)?;
        for session in [1, 2, 3] {
            let slot = writer.add_session(session)?;
            let result =
                (1..=150).try_for_each(|number| writer.append(slot, number, &packet(session, number)).map(|_| ()));
            let day = writer.progress().day();
            let written = writer.progress().written(session, day).unwrap();
            let mut reader = StreamReader::of_files(storage.inner(), session)?;
            assert!(read_all(&mut reader, session, 1) >= written.count);
            result?;
        }
        writer.flush_all()
    };
    let count = FaultyStorage::new(MemoryStorage::new(), Fault::Fail, 0);
    run(&count).unwrap();
    for operation in 1..=count.operation_count() {
        for fault in [Fault::Fail, Fault::NoSpace, Fault::ShortWrite, Fault::PowerCut] {
            let storage = FaultyStorage::new(MemoryStorage::new(), fault, operation);
            assert!(run(&storage).is_err(), "{fault:?} at {operation}");
        }
    }
}

#[test]
fn a_thousand_sessions_with_few_open_files() {
    let directory = tempfile::tempdir().unwrap();
    let storage = DirectStorage::open(directory.path()).unwrap();
    let options = StreamOptions { open_sessions_max: 16, ..small() };
    let mut writer = StreamWriter::new(options);
    writer.begin_day(storage.clone(), Begin::Fresh).unwrap();
    for session in 1..=1000 {
        append(&mut writer, session, 70);
    }
    writer.flush_all().unwrap();
    for session in (1..=1000).step_by(37) {
        assert_eq!(read_all(&mut live(&writer, &storage, session), session, 60), 70);
    }
}
