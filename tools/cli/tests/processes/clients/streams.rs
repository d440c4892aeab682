//! The outbound streams of a day are complete: for a client that connects late, while others trade, after a crash and
//! after the close.

use crate::support::admin::good;
use crate::support::fixture::{Fixture, LAYOUT, plan, stop_cleanly};
use crate::support::process::from_environment;
use crate::support::raw::{Packet, Raw, Witness, bid, cancel, login_packet, packet, user_ref_of};
use crate::support::wait::wait_until;
use crate::venue::{VenueDir, VenueOptions};
use lockstep_runtime::counters::CounterId;
use lockstep_test_support::sized;
use lockstep_wire::soup::Login;
use std::net::SocketAddr;

/// The number of messages and a hash of all of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct StreamDigest {
    count: u64,
    hash: u64,
}

impl StreamDigest {
    const NOTHING: Self = Self { count: 0, hash: 0 };

    fn add(&mut self, number: u64, payload: &[u8]) {
        assert_eq!(number, self.count + 1, "a gap or a duplicate");
        self.count = number;
        for &byte in payload {
            self.hash = (self.hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01B3);
        }
    }
}

/// Enters and cancels orders until the stream has `messages` messages, and reads all of them.
fn trade(client: &mut Raw, received: &mut StreamDigest, messages: u64) {
    const BURST: u32 = 200;
    let mut user_ref = received.count as u32;
    while received.count < messages {
        let mut bytes = Vec::new();
        for _ in 0..BURST {
            user_ref += 1;
            bytes.extend(packet(&bid(user_ref)));
            bytes.extend(packet(&cancel(user_ref)));
        }
        client.send(&bytes);
        for _ in 0..2 * BURST {
            let (number, payload) = client.receive();
            received.add(number, &payload);
        }
    }
}

/// Reads messages 1 to `last` on a new connection. The login may name the day or not.
fn receive_all(address: SocketAddr, login: &Login, last: u64) -> (Raw, StreamDigest) {
    let mut client = Raw::connect(address);
    client.send(&login_packet(login));
    assert_eq!(client.next_packet(), Packet::Accepted(1));
    let mut received = StreamDigest::NOTHING;
    while received.count < last {
        let (number, payload) = client.receive();
        received.add(number, &payload);
    }
    (client, received)
}

fn login(directory: &VenueDir, session: u32) -> Login {
    directory.login(session, 1).expect("login")
}

/// Additional memory that the venue may use while it serves a lagging client: that client's
/// buffers, and what other clients need meanwhile.
const RESIDENT_MORE_MAX: u64 = 8 << 20;
/// Orders that the late client sends before it has received anything.
const SENT_AHEAD: u32 = 50;

/// A late client reads the whole day from the stream file while another client trades, and sends
/// orders itself. It receives exactly the bytes that the first client received live, followed by
/// the responses to its own orders. Other clients do not wait for it, and the venue's memory does
/// not grow with the length of the day.
#[test]
fn late_client_replays_whole_day_while_others_trade() {
    let messages = from_environment("LOCKSTEP_OPERATIONS", sized(40_000, 100_000));
    // The witness sends nothing while the day is traded, which takes long on a busy machine.
    let network = "peer_timeout = \"1h\"".to_owned();
    let (fixture, venue) = Fixture::serving(VenueOptions { network, ..plan() });
    let directory = &fixture.directory;
    let mut witness = Witness::new(venue.address, directory);
    let mut live = Raw::logged_in(venue.address, directory, 1, 1);
    let mut received = StreamDigest::NOTHING;
    let (number, payload) = live.receive();
    received.add(number, &payload);
    trade(&mut live, &mut received, messages);
    drop(live);
    fixture.wait_for_process_counters();
    let before = fixture.counter(CounterId::ResidentBytes);
    assert!(before > 1 << 20, "resident memory is not counted");
    let address = venue.address;
    let next = 1_000_000_000;
    let (late, most, served) = std::thread::scope(|scope| {
        let late = scope.spawn(|| {
            let mut client = Raw::connect(address);
            client.send(&login_packet(&login(directory, 1)));
            assert_eq!(client.next_packet(), Packet::Accepted(1));
            let ahead = (next..next + SENT_AHEAD).flat_map(|user_ref| packet(&bid(user_ref)));
            client.send(&ahead.collect::<Vec<u8>>());
            let mut all = StreamDigest::NOTHING;
            while all.count < received.count {
                let (number, payload) = client.receive();
                all.add(number, &payload);
            }
            for (user_ref, number) in (next..next + SENT_AHEAD).zip(received.count + 1..) {
                let (found, payload) = client.receive();
                assert_eq!((found, payload[0]), (number, b'A'));
                assert_eq!(user_ref_of(&payload), Some(user_ref));
                client.message(&cancel(user_ref));
            }
            for (user_ref, number) in (next..next + SENT_AHEAD).zip(received.count + 1 + u64::from(SENT_AHEAD)..) {
                let (found, payload) = client.receive();
                assert_eq!((found, payload[0]), (number, b'C'));
                assert_eq!(user_ref_of(&payload), Some(user_ref));
            }
            all
        });
        let mut served = 0;
        let mut most = 0;
        while !late.is_finished() || served < 10 {
            witness.is_served();
            served += 1;
            most = most.max(fixture.counter(CounterId::ResidentBytes));
        }
        (late.join().expect("the whole day"), most, served)
    });
    fixture.wait_for_process_counters();
    let most = most.max(fixture.counter(CounterId::ResidentBytes));
    println!("{} messages; resident {before} bytes, at most {most}; {served} others", late.count);
    assert_eq!(late, received);
    assert!(late.count >= messages);
    assert!(fixture.counter(CounterId::MessagesReplayed) >= messages * 20);
    assert!(most <= before + RESIDENT_MORE_MAX, "{before} bytes became {most} for a day of {messages} messages");
    // After a crash, the venue rebuilds identical stream files from the log.
    venue.kill().expect("an exit");
    let venue = fixture.start();
    let (mut client, again) = receive_all(venue.address, &login(directory, 1), received.count);
    assert_eq!(again, received);
    // The stream continues where it was.
    let next = next + SENT_AHEAD;
    client.message(&bid(next));
    let (number, _) = client.receive_for(b'A', next);
    assert_eq!(number, received.count + u64::from(2 * SENT_AHEAD) + 1);
    stop_cleanly(venue);
}

#[test]
fn login_to_closed_day_gets_stream_and_end_of_session() {
    let (fixture, venue) =
        Fixture::serving(VenueOptions { more: format!("{LAYOUT}\n[day]\nopening = \"operator\"\n"), ..plan() });
    let directory = &fixture.directory;
    good(directory, &["open-day"]);
    let mut client = Raw::connect(venue.address);
    client.send(&login_packet(&login(directory, 1)));
    let Packet::Accepted(1) = client.next_packet() else {
        panic!("not accepted");
    };
    let mut received = StreamDigest::NOTHING;
    let (number, payload) = client.receive();
    received.add(number, &payload);
    trade(&mut client, &mut received, 100);
    client.message(&bid(1_000_000));
    good(directory, &["show", "orders", "1"]);
    good(directory, &["--yes", "close-day"]);
    for packet in client.receive_until_closed() {
        match packet {
            Packet::Message(number, payload) => received.add(number, &payload),
            Packet::EndOfSession => {}
            other => panic!("{other:?}"),
        }
    }
    let day = good(directory, &["show", "day"]);
    let name = day.split_whitespace().find(|word| word.len() == 8 && word.starts_with("20")).expect("a date");
    let mut session = [b' '; 10];
    session[2..].copy_from_slice(name.as_bytes());
    let named = Login { session, ..login(directory, 1) };
    let ended = |address| {
        let (mut late, all) = receive_all(address, &named, received.count);
        assert_eq!(all, received);
        late.message(&bid(7));
        assert_eq!(late.receive_until_closed(), [Packet::EndOfSession]);
        // A login without a day's name is a login to trade. There is no open day, so it is refused.
        let mut blank = Raw::connect(address);
        blank.send(&login_packet(&login(directory, 1)));
        assert_eq!(blank.receive_until_closed(), [Packet::Rejected(b'S')]);
    };
    ended(venue.address);
    stop_cleanly(venue);
    // The same is true after a restart and after a crash.
    let venue = fixture.start();
    ended(venue.address);
    venue.kill().expect("an exit");
    let venue = fixture.start();
    ended(venue.address);
    stop_cleanly(venue);
}

/// Returns the name of the day from `show day`, in the format of a login.
fn session_name(directory: &VenueDir) -> [u8; 10] {
    let day = good(directory, &["show", "day"]);
    let name = day.split_whitespace();
    let mut name = name.filter(|word| word.len() == 8 && word.starts_with("20"));
    named(name.next().expect("a date"))
}

fn named(date: &str) -> [u8; 10] {
    let mut session = [b' '; 10];
    session[2..].copy_from_slice(date.as_bytes());
    session
}

/// Logs in with the name of a day, and returns everything the venue sends.
fn ask(address: SocketAddr, login: &Login) -> Vec<Packet> {
    let mut client = Raw::connect(address);
    client.send(&login_packet(login));
    client.receive_until_closed()
}

/// Regression: a client lost its connection a minute before midnight. When it reconnected, the next day had opened, and
/// the venue refused the login to the earlier day. The client had no way to learn what had happened to its orders.
#[test]
fn stream_of_earlier_day_can_be_fetched() {
    let (fixture, venue) = Fixture::serving(VenueOptions {
        more: format!("{LAYOUT}\n[day]\nopening = \"operator\"\n[streams]\nkeep_days = 2\n"),
        ..plan()
    });
    let directory = &fixture.directory;
    good(directory, &["open-day", "--date", "20260105"]);
    let monday = session_name(directory);
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    let mut received = StreamDigest::NOTHING;
    let (number, payload) = client.receive();
    received.add(number, &payload);
    trade(&mut client, &mut received, 5_000);
    client.message(&bid(1_000_000));
    let (number, payload) = client.receive();
    received.add(number, &payload);
    drop(client);
    // The order and the stream end with the day, while the client is disconnected.
    good(directory, &["--yes", "close-day"]);
    good(directory, &["open-day", "--date", "20260106"]);

    let login = |day, number| Login { session: day, ..directory.login(1, number).expect("login") };
    let all = |address: SocketAddr| {
        let packets = ask(address, &login(monday, 1));
        assert_eq!(packets.first(), Some(&Packet::Accepted(1)));
        assert_eq!(packets.last(), Some(&Packet::EndOfSession), "it is complete");
        let mut all = StreamDigest::NOTHING;
        assert_eq!(packets[packets.len() - 2], Packet::Debug("next session 20260106".to_owned()));
        for packet in &packets[1..packets.len() - 2] {
            let Packet::Message(number, payload) = packet else {
                panic!("{packet:?}");
            };
            if *number == received.count + 1 {
                assert_eq!(all, received, "the messages received live, byte for byte");
                assert_eq!(payload[0], b'C', "the expiry of its order");
            }
            all.add(*number, payload);
        }
        assert_eq!(all.count, received.count + 2);
        all
    };
    let complete = all(venue.address);

    // In the meantime, the same session trades on the current day, with orders that are cancelled if the connection is
    // lost. The reader of the earlier day must not affect it.
    let mut live = Raw::logged_in(venue.address, directory, 1, 1);
    live.receive();
    live.message(&bid(1));
    live.receive_for(b'A', 1);
    let mut reader = Raw::connect(venue.address);
    reader.send(&login_packet(&login(monday, received.count)));
    // The venue ignores requests on the reader's connection, so it cannot trade.
    reader.send(&packet(&bid(77)));
    let packets = reader.receive_until_closed();
    let numbers = packets.iter().filter_map(|packet| match packet {
        Packet::Message(number, _) => Some(*number),
        _ => None,
    });
    assert!(numbers.eq(received.count..=complete.count), "{packets:?}");
    live.message(&cancel(1));
    assert_eq!(live.receive_for(b'C', 1).0, 3, "only its own order was entered");

    // A client that requests the number after the last message receives no message. A
    // higher number or another day is rejected.
    let next = complete.count + 1;
    let notice = Packet::Debug("next session 20260106".to_owned());
    assert_eq!(ask(venue.address, &login(monday, 0)), [Packet::Accepted(next), notice, Packet::EndOfSession]);
    let refused = [Packet::Rejected(b'S')];
    assert_eq!(ask(venue.address, &login(monday, next + 1)), refused);
    for never in ["20260104", "20260107", "20990101"] {
        assert_eq!(ask(venue.address, &login(named(never), 1)), refused, "{never}");
    }

    // The same is true after a clean stop, and after a crash of the next run.
    stop_cleanly(venue);
    let venue = fixture.start();
    assert_eq!(all(venue.address), complete);
    venue.kill().expect("an exit");
    let venue = fixture.start();
    assert_eq!(all(venue.address), complete);

    // If the file is damaged on disk, the request is refused until it is rebuilt. The client never receives a part of
    // the stream or wrong messages.
    let file = directory.data().join("streams/20260105/1.stream");
    wait_until("the day is sealed", || {
        let end = std::fs::read(directory.data().join("streams/20260105/ended"));
        end.is_ok_and(|bytes| bytes[16..32] == [0; 16])
    });
    let whole = std::fs::read(&file).expect("a stream file");
    let mut wrong = whole.clone();
    wrong[whole.len() / 2] ^= 1;
    for damaged in [&wrong[..], &whole[..whole.len() / 2], &[]] {
        std::fs::write(&file, damaged).expect("write");
        assert_eq!(ask(venue.address, &login(monday, 1)), refused);
        wait_until("the rebuild", || std::fs::read(&file).is_ok_and(|bytes| bytes == whole));
    }
    assert_eq!(all(venue.address), complete);

    // The venue keeps the two days before the current one.
    for day in ["20260107", "20260108"] {
        good(directory, &["--yes", "close-day"]);
        good(directory, &["open-day", "--date", day]);
    }
    wait_until("the day is removed", || !file.exists());
    assert_eq!(ask(venue.address, &login(monday, 1)), refused);
    stop_cleanly(venue);
}
