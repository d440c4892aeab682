//! Order entry in front of a model of the order path, in simulated time. The tests count requests.

use super::*;
use crate::limits::turns::{LIMIT_MIN, QUIET_REQUESTS, TURN_REQUESTS};
use lockstep_record::LogIndex;
use std::ops::Range;
use std::time::Duration;

const CYCLE: Duration = Duration::from_micros(500);
/// The engine matches 500,000 requests a second.
const MATCHED_PER_CYCLE: u64 = 250;
const NEARBY: Duration = CYCLE;
const DISTANT: Duration = Duration::from_millis(20);
/// What the driver reads from one connection at a time: 2 KiB of orders.
const READ_REQUESTS: usize = 41;

#[derive(Clone, Copy)]
enum Client {
    /// Its socket is never empty.
    Flooding,
    /// Keeps this many requests unanswered.
    Closed(u64),
}

#[derive(Default)]
struct Progress {
    sent: u64,
    /// The requests that the driver has read and order entry has not consumed.
    kept: usize,
    taken: u64,
    answered: u64,
    /// The venue's count of answers when the client last had no unanswered request.
    idle_at: u64,
    /// The most requests that were answered between two such times.
    longest_wait: u64,
}

struct Batch {
    index: LogIndex,
    slots: Vec<usize>,
    commit_at: Duration,
}

struct Venue {
    harness: Harness,
    clients: Vec<(Client, Progress)>,
    commit_time: Duration,
    /// The time for which a request occupies the link to the followers.
    replication_time: Duration,
    link_free_at: Duration,
    now: Duration,
    next_index: u64,
    unanswered: VecDeque<Batch>,
    answered: u64,
}

impl Venue {
    fn new(clients: impl IntoIterator<Item = Client>, commit_time: Duration) -> Self {
        let clients = Vec::from_iter(clients.into_iter().map(|client| (client, Progress::default())));
        let mut harness = Harness::sized(clients.len(), 4 << 20, 0, on_threads);
        for slot in 0..clients.len() as u64 {
            harness.accept(slot);
            let connection = harness.order_entry.connection(id(slot)).unwrap();
            connection.soup.skip_login();
            assert!(connection.soup.begin(0));
            connection.session = SessionId(slot as u32 + 1);
        }
        Self {
            harness,
            clients,
            commit_time,
            replication_time: Duration::ZERO,
            link_free_at: Duration::ZERO,
            now: Duration::ZERO,
            next_index: 1,
            unanswered: VecDeque::new(),
            answered: 0,
        }
    }

    /// Runs for this many ms, and returns the number of answers as a percentage of what the engine could match.
    fn run_ms(&mut self, ms: u64) -> u64 {
        let before = self.answered;
        self.clients.iter_mut().for_each(|(_, progress)| progress.longest_wait = 0);
        for _ in 0..2 * ms {
            self.harness.work();
            self.read();
            self.sequence();
            self.now += CYCLE;
            self.harness.clock.advance(CYCLE);
            self.commit_and_match();
        }
        100 * (self.answered - before) / (2 * ms * MATCHED_PER_CYCLE)
    }

    fn read(&mut self) {
        for (slot, (client, progress)) in (0..).zip(&mut self.clients) {
            if progress.sent == progress.answered {
                progress.longest_wait = progress.longest_wait.max(self.answered - progress.idle_at);
                progress.idle_at = self.answered;
            }
            progress.sent = match *client {
                Client::Flooding => u64::MAX,
                Client::Closed(count) => progress.answered + count,
            };
            if self.harness.is_paused(slot) {
                continue;
            }
            if progress.kept == 0 {
                progress.kept = READ_REQUESTS.min((progress.sent - progress.taken) as usize);
            }
            let taken = self.harness.feed(slot, &QUERY.repeat(progress.kept)) / QUERY.len();
            progress.kept -= taken;
            progress.taken += taken as u64;
        }
    }

    fn sequence(&mut self) {
        loop {
            let first = self.harness.records.frames();
            let records = std::iter::from_fn(|| self.harness.next_record()).take(MATCHED_PER_CYCLE as usize / 5);
            let slots = Vec::from_iter(records.map(|(_, session, _)| session as usize - 1));
            if slots.is_empty() {
                return;
            }
            let index = LogIndex(self.next_index);
            self.next_index += 1;
            let frames: Range<u64> = first..self.harness.records.frames();
            let now = self.harness.clock.now();
            self.harness.times.handle_sequenced(index, frames, now.monotonic_ns, now);
            self.link_free_at = self.link_free_at.max(self.now) + self.replication_time * slots.len() as u32;
            self.unanswered.push_back(Batch { index, slots, commit_at: self.link_free_at + self.commit_time });
        }
    }

    fn commit_and_match(&mut self) {
        let committed = self.unanswered.partition_point(|batch| batch.commit_at <= self.now);
        if let Some(last) = committed.checked_sub(1) {
            self.harness.times.handle_committed(self.unanswered[last].index, self.harness.clock.now());
        }
        let end = self.answered + MATCHED_PER_CYCLE;
        for _ in 0..committed {
            if self.answered >= end {
                break;
            }
            let batch = self.unanswered.pop_front().unwrap();
            self.harness.times.handle_applied(batch.index, 0);
            self.answered += batch.slots.len() as u64;
            batch.slots.iter().for_each(|slot| self.clients[*slot].1.answered += 1);
        }
    }

    fn last(&self) -> &Progress {
        &self.clients.last().unwrap().1
    }
}

fn flood_and(count: usize, other: Client) -> impl Iterator<Item = Client> {
    std::iter::repeat_n(Client::Flooding, count).chain([other])
}

/// Regression: a quiet session's cancel waited behind up to 216,000 requests of 200 others, because only the size of
/// the rings limited the queue.
#[test]
fn a_quiet_session_waits_only_for_the_limit_however_many_sessions_flood() {
    for flooders in [8, 200, 1_000] {
        let mut venue = Venue::new(flood_and(flooders, Client::Closed(1)), NEARBY);
        venue.run_ms(100);
        let at_first = venue.last().longest_wait;
        assert!(at_first <= 5_000 + flooders as u64 * u64::from(QUIET_REQUESTS), "{flooders}: {at_first}");
        assert!(venue.run_ms(200) >= 99);
        let wait = venue.last().longest_wait;
        assert!((LIMIT_MIN / 2..=5_000).contains(&wait), "{flooders}: {wait}");
    }
}

#[test]
fn a_burst_of_a_quiet_session_waits_for_one_round_of_turns() {
    let mut venue = Venue::new(flood_and(200, Client::Closed(TURN_REQUESTS.into())), NEARBY);
    venue.run_ms(300);
    assert!(venue.last().answered != 0 && venue.last().longest_wait <= 20_000, "{}", venue.last().longest_wait);
}

#[test]
fn a_busy_broker_gets_the_same_share_as_each_flooding_session() {
    let mut venue = Venue::new(flood_and(200, Client::Closed(1_000)), NEARBY);
    venue.run_ms(500);
    let shares = Vec::from_iter(venue.clients.iter().map(|(_, progress)| progress.answered));
    let spread = shares.iter().max().unwrap() - shares.iter().min().unwrap();
    assert!(spread <= 2 * u64::from(TURN_REQUESTS), "{shares:?}");
}

/// Together the quiet sessions exceed the limit.
#[test]
fn quiet_sessions_do_not_starve_a_busy_one() {
    let quiet = std::iter::repeat_n(Client::Closed(7), 800);
    let mut venue = Venue::new(quiet.chain([Client::Flooding]), NEARBY);
    venue.run_ms(300);
    assert!(venue.last().answered >= venue.clients[0].1.answered, "{}", venue.last().answered);
}

#[test]
fn below_the_limit_no_connection_is_paused_and_requests_keep_their_order() {
    let mut harness = Harness::sized(8, 4 << 20, 0, on_threads);
    (0..3).for_each(|slot| harness.log_in_as(slot, slot as u32 + 1));
    let arrivals = [(0, 2_000), (1, 1), (2, 2_000), (1, 1)];
    for (slot, count) in arrivals {
        assert_eq!(harness.feed(slot, &QUERY.repeat(count)), count * QUERY.len());
    }
    let sessions = std::iter::from_fn(|| harness.next_record()).map(|(_, session, _)| session);
    assert!(sessions.eq(arrivals.into_iter().flat_map(|(slot, count)| vec![slot as u32 + 1; count])));
}

/// With the lowest limit, the engine would be idle for 60 % of the time.
#[test]
fn the_limit_follows_the_duration_of_a_commit() {
    let mut venue = Venue::new(flood_and(20, Client::Closed(1)), NEARBY);
    venue.run_ms(50);
    venue.commit_time = DISTANT;
    assert!(venue.run_ms(200) < 50);
    venue.run_ms(1_000);
    assert!(venue.run_ms(300) >= 99);
    venue.commit_time = NEARBY;
    venue.run_ms(200);
    venue.run_ms(100);
    assert!(venue.last().longest_wait <= 5_000, "{}", venue.last().longest_wait);
}

/// Regression: the limit was sized for the fastest engine. With voters 20 ms apart, a quiet request waited behind
/// 40,000 others, however few the venue could match in that time.
#[test]
fn with_distant_voters_a_quiet_session_waits_for_little_more_than_two_commits() {
    let mut venue = Venue::new(flood_and(200, Client::Closed(1)), DISTANT);
    venue.run_ms(2_000);
    assert!(venue.run_ms(500) >= 99);
    let per_commit = MATCHED_PER_CYCLE * (DISTANT.as_micros() / CYCLE.as_micros()) as u64;
    let wait = venue.last().longest_wait;
    assert!((per_commit..=2 * per_commit + LIMIT_MIN).contains(&wait), "{wait}");
}

/// Each commit is slow because it waits for earlier ones. A higher limit would make it slower still.
#[test]
fn a_queue_in_front_of_slow_followers_does_not_raise_the_limit() {
    let mut venue = Venue::new(flood_and(20, Client::Closed(1)), NEARBY);
    venue.replication_time = Duration::from_micros(4);
    assert!(venue.run_ms(1_500) >= 48);
    assert!(venue.last().longest_wait <= 10_000, "{}", venue.last().longest_wait);
}
