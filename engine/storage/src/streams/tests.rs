use super::*;
use lockstep_journal::storage::MemoryStorage;

fn packet(number: u64) -> Vec<u8> {
    let mut packet = vec![0, 61, b'S'];
    packet.resize(63, number as u8);
    packet
}

/// If order entry begins a new day before the stream store does, it must not read the old day's
/// messages under the new day's numbers, nor the reverse.
#[test]
fn days_are_never_mixed() {
    let mut streams = DayStreams::new(MemoryStorage::new(), BootId::ZERO).unwrap();
    let mut readers = streams.readers();
    let mut out = vec![0; 8192];
    let session = SessionId(7);
    streams.begin_day(StreamDay::first(b"  20261121")).unwrap();
    for number in 1..=3 {
        streams.append(session, number, &packet(number)).unwrap();
    }
    streams.flush().unwrap();
    assert_eq!(readers.read(session, 1, &mut out).unwrap(), (0, 0), "the reader has not begun the day");
    readers.begin_day(StreamDay::first(b"  20261121"));
    assert_eq!(readers.read(session, 2, &mut out).unwrap(), (126, 2));
    assert_eq!(&out[..63], packet(2));
    assert_eq!(readers.read(SessionId(8), 1, &mut out).unwrap(), (0, 0), "the session has no messages");
    readers.begin_day(StreamDay::first(b"  20261122"));
    assert_eq!(readers.read(session, 1, &mut out).unwrap(), (0, 0), "the store is behind");
    streams.begin_day(StreamDay::first(b"  20261122")).unwrap();
    assert_eq!(readers.read(session, 1, &mut out).unwrap(), (0, 0), "no messages yet");
    streams.append(session, 1, &packet(77)).unwrap();
    streams.flush().unwrap();
    assert_eq!(readers.read(session, 1, &mut out).unwrap(), (63, 1));
    assert_eq!(&out[..63], packet(77));
}

/// Regression: the tables had 4,096 entries, and the file that ends a day had room for 5,459 sessions. A longer one
/// counted as damaged.
#[test]
fn holds_thousands_of_sessions_and_the_highest_id() {
    let root = MemoryStorage::new();
    let mut streams = DayStreams::new(root.clone(), BootId::ZERO).unwrap();
    let mut readers = streams.readers();
    streams.begin_day(StreamDay::first(b"  20261121")).unwrap();
    readers.begin_day(StreamDay::first(b"  20261121"));
    let ids = || (1..=6_000).chain([70_000, lockstep_core::SESSIONS_MAX]);
    let mut out = vec![0; 4096];
    for id in ids() {
        let packet = packet(u64::from(id));
        streams.append(SessionId(id), 1, &packet).unwrap();
        streams.flush().unwrap();
        assert_eq!(readers.read(SessionId(id), 1, &mut out).unwrap(), (63, 1));
        assert_eq!(&out[..63], packet);
    }
    streams.begin_day(StreamDay::first(b"  20261122")).unwrap();
    let day = root.open_directory("20261121").unwrap();
    let end = DayEnd::read(&day).unwrap().expect("the day's end");
    assert!(ids().all(|id| end.of(id).packets == 1));
}

/// If more sessions read than files may be open, each still gets its own messages.
#[test]
fn readers_are_bounded() {
    let mut streams = DayStreams::new(MemoryStorage::new(), BootId::ZERO).unwrap();
    streams.begin_day(StreamDay::first(b"  20261121")).unwrap();
    for id in 1..=300 {
        streams.append(SessionId(id), 1, &packet(u64::from(id))).unwrap();
    }
    streams.flush().unwrap();
    let mut readers = streams.readers();
    let mut out = vec![0; 4096];
    for round in 0..2 {
        for id in 1..=300 {
            assert_eq!(readers.read(SessionId(id), 1, &mut out).unwrap(), (63, 1), "{round}");
            assert_eq!(&out[..63], packet(u64::from(id)));
            assert!(readers.open_count() <= OPEN_READERS_MAX);
        }
    }
}

/// Regression: a former leader kept the files of its last replay open, and so their disk space, after their deletion.
#[test]
fn an_idle_replay_worker_closes_the_files_of_a_past_day() {
    use lockstep_runtime::{agent::Now, worker::Worker};

    let mut streams = DayStreams::new(MemoryStorage::new(), BootId::ZERO).unwrap();
    streams.begin_day(StreamDay::first(b"  20261121")).unwrap();
    streams.append(SessionId(1), 1, &packet(1)).unwrap();
    streams.flush().unwrap();
    let mut readers = streams.readers();
    assert_eq!(readers.read(SessionId(1), 1, &mut [0; 4096]).unwrap(), (63, 1));
    let status = lockstep_pipeline::status::Status::new(Default::default(), lockstep_record::LogIndex(0));
    let (_replays, mut worker) = Replays::new(readers, &Arc::new(status));
    worker.do_work(Now { monotonic_ns: 0 });
    assert_eq!(worker.readers.open_count(), 1);
    streams.begin_day(StreamDay::first(b"  20261122")).unwrap();
    worker.do_work(Now { monotonic_ns: 0 });
    assert_eq!(worker.readers.open_count(), 0);
}

/// A roll sends a message to every session, and the stream agent may share its thread with the order path.
#[test]
fn a_roll_of_many_sessions_does_little_file_work_per_duty_cycle() {
    use crate::stream_agent::StreamAgent;
    use lockstep_journal::storage::{Fault, FaultyStorage};
    use lockstep_pipeline::egress::{self, MESSAGE_HEADER, TAG_CONTROL, TAG_MESSAGE};
    use lockstep_record::{StreamNumber, event::Control};
    use lockstep_runtime::agent::{Agent, Now};

    const SESSIONS: u32 = 1_000;
    let session_name = *b"  20261121";
    let date = 20_261_122;
    let disk = FaultyStorage::new(MemoryStorage::new(), Fault::Fail, 0);
    let mut streams = DayStreams::new(disk.clone(), BootId::ZERO).unwrap();
    streams.begin_day(StreamDay::first(&session_name)).unwrap();
    let readers = streams.readers();
    let (mut engine, mut egress) = lockstep_runtime::ring::create(1 << 20, 1).unwrap();
    for number in [1, 2] {
        for id in 1..=SESSIONS {
            let mut frame = vec![0; MESSAGE_HEADER];
            egress::write_message_header(&mut frame, SessionId(id), StreamNumber(number), 63);
            assert!(engine.push(TAG_MESSAGE, &[frame, packet(number)].concat()));
        }
        if number == 1 {
            let midnight = 0;
            let roll = Control::DayRolled { date, midnight, session_name };
            assert!(engine.push(TAG_CONTROL, &egress::write_control(&roll)));
        }
    }
    let directory = tempfile::tempdir().unwrap();
    let counters = lockstep_runtime::counters::Counters::create(&directory.path().join("counters"));
    let egress = egress.pop().unwrap();
    let status = lockstep_pipeline::status::Status::new(Default::default(), lockstep_record::LogIndex(0));
    let status = Arc::new(status);
    let (mut replays, mut worker) = Replays::new(readers, &status);
    let mut agent = StreamAgent::new(egress, streams, status, &counters.unwrap());
    for ms in 0..1_000 {
        let before = disk.operation_count();
        let monotonic_ns = ms * 1_000_000;
        agent.do_work(Now { monotonic_ns }).unwrap();
        let operations = disk.operation_count() - before;
        assert!(operations < 100, "{operations} file operations in cycle {ms}");
    }
    replays.begin_day(StreamDay::first(&session_name).rolled(date));
    for session in (1..=SESSIONS).map(SessionId) {
        let before = disk.operation_count();
        assert_eq!(replays.rolled_past(session, 1), Some(session_name));
        assert!(replays.poll_written(session, 2) && !replays.poll_written(session, 3));
        replays.request(Chunk { reader: 0, session, from: 2, length_max: 4096, buffer: vec![0; 4096].into() });
        assert!(replays.poll_read().is_none());
        assert_eq!(disk.operation_count(), before, "only the worker touches the disk");
        lockstep_runtime::worker::Worker::do_work(&mut worker, Now { monotonic_ns: 0 });
        let (chunk, read) = replays.poll_read().unwrap();
        assert_eq!((read.unwrap(), &chunk.buffer[..63]), ((63, 1), &packet(2)[..]));
    }
}

/// The day stays readable until the next one begins, and its end is never recorded with only a part of the streams.
#[test]
fn a_day_ends_in_slices_with_the_same_result_as_at_once() {
    let first = StreamDay::first(b"  20261121");
    let next = first.rolled(20_261_122);
    let mut out = vec![0; 4096];
    for slices in 0..=4 {
        let mut streams = DayStreams::new(MemoryStorage::new(), BootId([1; 16])).unwrap();
        streams.begin_day(first).unwrap();
        let mut readers = streams.readers();
        let directory = streams.root().open_directory(&first.directory()).unwrap();
        let sessions = [4, 1, 5, 3, 2];
        for id in sessions {
            (1..=id.into()).for_each(|number| streams.append(SessionId(id), number, &packet(number)).unwrap());
        }
        let checksum = streams.checksum();
        for slice in 1..=slices {
            assert_eq!(streams.end_day_slice(next, 2).unwrap(), slice <= 3);
            assert_eq!(streams.writer.written().count(), sessions.len().saturating_sub(2 * slice));
            assert_eq!(DayEnd::read(&directory).unwrap().is_some(), slice >= 3);
            assert_eq!(streams.checksum(), checksum);
            assert_eq!(readers.read(SessionId(2), 1, &mut out).unwrap(), (126, 2));
        }
        streams.begin_day(next).unwrap();
        readers.begin_day(next);
        let end = DayEnd::read(&directory).unwrap().unwrap();
        for id in sessions {
            let sent = u64::from(id);
            assert_eq!(end.of(id).packets, sent);
            streams.append(SessionId(id), sent + 1, &packet(0)).unwrap();
            streams.flush().unwrap();
            assert_eq!(readers.read(SessionId(id), sent + 1, &mut out).unwrap(), (63, 1));
        }
    }
}

/// Regression: each roll synced the streams directory on the thread of the order path.
#[test]
fn a_roll_leaves_the_sync_of_its_directory_to_the_worker() {
    use lockstep_pipeline::status::Status;
    use lockstep_runtime::{agent::Now, worker::Worker};

    let root = MemoryStorage::new();
    let durable = || day_directories(&root.power_cut(|| false)).unwrap().len();
    let mut streams = DayStreams::new(root.clone(), BootId::ZERO).unwrap();
    let (_history, worker) = StreamHistory::new(root.clone(), &StreamsConfig::default());
    let status = Status::new(Default::default(), Default::default());
    let mut worker = worker.in_node(&streams.live(), Arc::new(status));
    let first = StreamDay::first(b"  20261121");
    streams.begin_day(first).unwrap();
    streams.begin_day(first.rolled(20_261_122)).unwrap();
    assert_eq!(durable(), 1);
    worker.do_work(Now { monotonic_ns: 0 });
    assert_eq!(durable(), 2);
    streams.begin_day(first.rolled(20_261_123)).unwrap();
    assert_eq!(durable(), 2);
    streams.begin_day(first.rolled(20_261_124)).unwrap();
    assert_eq!(durable(), 3, "only the newest day can be lost");
}
