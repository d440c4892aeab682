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
    assert_eq!(
        readers.read(session, 1, &mut out).unwrap(),
        (0, 0),
        "the reader has not begun the day"
    );
    readers.begin_day(StreamDay::first(b"  20261121"));
    assert_eq!(readers.read(session, 2, &mut out).unwrap(), (126, 2));
    assert_eq!(&out[..63], packet(2));
    assert_eq!(
        readers.read(SessionId(8), 1, &mut out).unwrap(),
        (0, 0),
        "the session has no messages"
    );
    readers.begin_day(StreamDay::first(b"  20261122"));
    assert_eq!(
        readers.read(session, 1, &mut out).unwrap(),
        (0, 0),
        "the store is behind"
    );
    streams.begin_day(StreamDay::first(b"  20261122")).unwrap();
    assert_eq!(
        readers.read(session, 1, &mut out).unwrap(),
        (0, 0),
        "no messages yet"
    );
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
        streams
            .append(SessionId(id), 1, &packet(u64::from(id)))
            .unwrap();
    }
    streams.flush().unwrap();
    let mut readers = streams.readers();
    let mut out = vec![0; 4096];
    for round in 0..2 {
        for id in 1..=300 {
            assert_eq!(
                readers.read(SessionId(id), 1, &mut out).unwrap(),
                (63, 1),
                "{round}"
            );
            assert_eq!(&out[..63], packet(u64::from(id)));
            assert!(readers.open_count() <= OPEN_READERS_MAX);
        }
    }
}
