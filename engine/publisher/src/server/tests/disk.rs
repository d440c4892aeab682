//! A disk that stalls delays only those who need its files.

use super::retransmission::{numbers, request, responses};
use super::*;
use crate::store::TAIL_MESSAGES;

/// Regression: live subscribers were served from the files, on the thread that also read them for replays.
#[test]
fn live_subscribers_continue_while_readers_of_the_files_wait() {
    let mut node = Harness::new();
    node.publish(ITCH, 5_000);
    node.forget_live_messages();
    let mut live = node.login("ANY", FIRST, 0);
    let socket = node.bind(2, 0);
    node.is_disk_stalled = true;
    let mut replay = node.login("ANY", FIRST, 1);
    assert!(node.ask(&socket, &request(FIRST, 7, 2)).is_empty());

    // 300 ms at 20,000 orders/s, with a roll.
    node.publish(ITCH, 3_000);
    node.begin_day(FIRST, 20_261_218, true);
    node.publish(ITCH, 3_000);
    assert!(node.writer.has_space() && !node.writer.is_written());
    assert_eq!(node.drain(&mut live), [accepted(FIRST, 5_001), itch(5_001..11_001)]);
    assert_eq!(node.replay(FIRST, 10_000), [accepted(FIRST, 10_000), itch(10_000..11_001)]);
    assert_eq!(numbers(&node.ask(&socket, &request(FIRST, 9_000, 2))[0]), 9_000..9_002);
    assert_eq!(node.drain(&mut replay), [accepted(FIRST, 1)]);

    node.is_disk_stalled = false;
    assert_eq!(node.drain(&mut replay), [itch(1..11_001)]);
    assert_eq!(numbers(&responses(&socket)[0]), 7..9);
}

/// The subscriber does not read, so some of its messages are for a while neither in memory nor in a file.
#[test]
fn a_long_stall_stops_the_publisher_and_leaves_no_gap() {
    let mut node = Harness::new();
    let mut slow = node.login("ANY", FIRST, 1);
    node.is_disk_stalled = true;
    let mut end = 1;
    while node.writer.has_space() {
        node.publish(ITCH, TAIL_MESSAGES / 4);
        node.run_until_idle();
        end += TAIL_MESSAGES / 4;
        assert!(end < 10 * TAIL_MESSAGES, "the queue has no limit");
    }
    let [Seen::Accepted(..), Seen::Messages(_, first)] = &node.drain(&mut slow)[..] else {
        panic!("it gets its first messages from memory");
    };
    assert!(first.start == 1 && first.end < end - 2 * TAIL_MESSAGES, "{first:?} of {end}");
    node.is_disk_stalled = false;
    assert_eq!(node.drain(&mut slow), [itch(first.end..end)]);
    node.flush();
    assert!(node.writer.has_space() && node.writer.is_written());
}

#[test]
fn replays_use_the_disk_in_turn_and_survive_each_other() {
    let mut node = Harness::new();
    node.publish(ITCH, 4_000);
    node.forget_live_messages();
    node.is_disk_stalled = true;
    let mut replays = Vec::from_iter((0..5).map(|_| node.login("ANY", FIRST, 1)));
    // The worker has the query of the first, and the others wait for it.
    replays.drain(..2);
    node.run_until_idle();
    node.is_disk_stalled = false;
    for replay in &mut replays {
        assert_eq!(node.drain(replay), [accepted(FIRST, 1), itch(1..4_001)]);
    }
}

#[test]
fn a_resume_discards_the_messages_in_memory() {
    let mut node = Harness::new();
    node.publish(ITCH, 100);
    node.run_until_idle();
    let journal = MemoryStorage::new();
    let meta = format(&journal, &FormatOptions::new_cluster(0).unwrap()).unwrap();
    let resumed = node.store.resume(&journal, &meta, Capacity::default()).unwrap();
    node.writer = node.store.queue(resumed.writer);
    node.checkpoint = resumed.checkpoint;
    node.begin_day(FIRST, 20_261_217, false);
    assert_eq!(node.replay(FIRST, 1), [accepted(FIRST, 1)]);
}
