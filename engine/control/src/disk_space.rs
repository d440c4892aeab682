//! Watches the free disk space, warns early, and stops new orders before the log has no space left.
//!
//! The operator's thread checks once a second, and up to ten times while the log grows quickly. Below a limit it sends
//! a record in the node's own name that disables order entry ([`lockstep_core::Scope::Node`]), and enables it again
//! when there is space. So every replay gives the same result, and what an operator has disabled stays disabled. The
//! remaining space is for cancels and their answers.

use lockstep_api::config::definition::record;
use lockstep_api::config::{Config, DiskConfig};
use lockstep_journal::LogBuffer;
use lockstep_journal::segment::segment_number;
use lockstep_journal::storage::{DiskRoom, Storage};
use lockstep_record::command::SetEntryState;
use lockstep_runtime::agent::Now;
use lockstep_runtime::counters::{Counter, CounterId, Counters};
use lockstep_storage::recovery::OpenLog;
use lockstep_storage::streams::{date_count, day_bytes, day_directories};
use std::sync::Arc;
use std::time::Duration;

/// The identity in these records.
pub const SPACE: &str = "disk space";
const DAY_NS: u64 = 86_400 * 1_000_000_000;
/// Time between two measurements of what the last day has written. Each reads the length of every file.
const GROWTH_PERIOD_NS: u64 = 300 * 1_000_000_000;
/// The next check comes before the log can write this part of the space that is reserved for cancels.
const PART_BETWEEN_LOOKS: u64 = 8;
/// A warning that still applies is repeated after this time.
const REPEAT_NS: u64 = 3_600 * 1_000_000_000;

/// The limits for free space, in bytes on the disk with less of it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Levels {
    pub warn: u64,
    pub warn_days: u64,
    /// New orders are refused below this limit; 0 = never.
    pub cancel_only: u64,
}

impl Levels {
    /// Limits that the configuration does not set follow from the segment size. The log grows by whole segments, and
    /// one is made in advance. So two segments leave room for it, and for what streams and snapshots write in the
    /// meantime.
    pub fn new(config: &DiskConfig, segment_bytes: u64) -> Self {
        Self {
            warn: config.warn_bytes.unwrap_or(16 * segment_bytes),
            warn_days: u64::from(config.warn_days),
            cancel_only: config.cancel_only_bytes.unwrap_or(2 * segment_bytes),
        }
    }

    /// Returns whether new orders are refused: from the limit on, until the free space is one and a half times the
    /// limit.
    fn keeps_orders_out(&self, is_out: bool, free: u64) -> bool {
        let bound = match is_out {
            true => self.cancel_only.saturating_add(self.cancel_only / 2),
            false => self.cancel_only,
        };
        free < bound
    }
}

/// The present disk space.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Space {
    /// The disk with less free space.
    pub room: DiskRoom,
    /// How long it lasts at the rate of the last 24 hours. `None` if nothing grows, or if this is not known yet.
    pub days_left: Option<u64>,
}

/// A folder whose disk is watched, in any kind of storage.
trait Place: Send + std::fmt::Debug {
    fn describe(&self) -> String;
    fn room(&self) -> Option<DiskRoom>;
    /// Bytes that were added in the last 24 hours and continue to be added.
    fn day_growth(&self, look: &Look) -> u64;
}

/// What is needed to calculate the growth of a folder.
#[derive(Debug)]
struct Look {
    wall_ns: u64,
    /// Length of the log.
    position: u64,
}

#[derive(Debug)]
struct JournalPlace<S> {
    folder: S,
    segment_bytes: u64,
    /// True if segments are moved to an archive, so that the log does not grow without end.
    is_archived: bool,
}

impl<S: Storage> Place for JournalPlace<S> {
    fn describe(&self) -> String {
        self.folder.describe()
    }

    fn room(&self) -> Option<DiskRoom> {
        self.folder.room().ok()
    }

    fn day_growth(&self, look: &Look) -> u64 {
        let since_ns = look.wall_ns.saturating_sub(DAY_NS);
        match self.is_archived {
            true => 0,
            false => log_growth(&self.folder, look.position, self.segment_bytes, since_ns),
        }
    }
}

#[derive(Debug)]
struct StreamsPlace<S> {
    folder: S,
    keep_days: usize,
}

impl<S: Storage> Place for StreamsPlace<S> {
    fn describe(&self) -> String {
        self.folder.describe()
    }

    fn room(&self) -> Option<DiskRoom> {
        self.folder.room().ok()
    }

    /// Streams grow only at first. Later one day is removed for each new one.
    fn day_growth(&self, _: &Look) -> u64 {
        let days = day_directories(&self.folder).unwrap_or_default();
        match days.first() {
            Some(today) if date_count(&days) <= self.keep_days => day_bytes(&self.folder, today),
            _ => 0,
        }
    }
}

/// The result of a check: the place with the least free space, and how long that lasts.
#[derive(Clone, Copy, Debug)]
struct Seen {
    fullest: usize,
    free: u64,
    days_left: Option<u64>,
}

/// Order entry as the log has it. In a group, another node's disks may have been the reason.
#[derive(Debug)]
struct Entry {
    is_cancel_only: bool,
    is_of_group: bool,
    /// The disks were full at the last check of this term.
    had_time: bool,
}

impl Entry {
    fn begin_term(&mut self, is_cancel_only: bool) {
        (self.is_cancel_only, self.had_time) = (is_cancel_only, false);
    }

    /// Returns whether the log must be told. A leader of a group has the time until the next check to hand over to a node with
    /// more room. Then no order is refused.
    fn must_change(&mut self, is_full: bool) -> bool {
        let had_time = std::mem::replace(&mut self.had_time, is_full);
        let waits = is_full && self.is_of_group && !had_time;
        let must_change = is_full != self.is_cancel_only && !waits;
        self.is_cancel_only ^= must_change;
        must_change
    }
}

/// Watches the disks of journal and streams, which may be the same disk.
#[derive(Debug)]
pub struct SpaceWatch {
    levels: Levels,
    places: Vec<Box<dyn Place>>,
    buffer: Arc<LogBuffer>,
    /// By this node's disks.
    is_cancel_only: bool,
    entry: Entry,
    growth: u64,
    next_growth_ns: u64,
    next_warning_ns: u64,
    /// Time of the last check, and the log's length at that time.
    looked: (Now, u64),
    /// Time from the last check to the next one.
    next_look: Duration,
    space: Option<Space>,
    free: Counter,
    days: Counter,
}

impl SpaceWatch {
    /// `streams` is the folder of streams. `is_cancel_only` is the present state in the log.
    pub fn new<S: Storage>(
        config: &Config,
        log: &OpenLog<S>,
        streams: &S,
        is_cancel_only: bool,
        counters: &Counters,
    ) -> Self {
        let segment_bytes = log.meta.segment_data_length;
        let places: [Box<dyn Place>; 2] = [
            Box::new(JournalPlace {
                folder: log.storage.clone(),
                segment_bytes,
                is_archived: config.archive.directory.is_some(),
            }),
            Box::new(StreamsPlace {
                folder: streams.clone(),
                keep_days: config.streams.keep_days as usize,
            }),
        ];
        Self {
            levels: Levels::new(&config.disk, segment_bytes),
            places: places.into_iter().filter(|p| is_watched(&**p)).collect(),
            buffer: Arc::clone(&log.buffer),
            is_cancel_only,
            entry: Entry {
                is_cancel_only,
                is_of_group: config.cluster.is_enabled(),
                had_time: false,
            },
            growth: 0,
            next_growth_ns: 0,
            next_warning_ns: 0,
            looked: (Now { monotonic_ns: 0 }, 0),
            next_look: Duration::ZERO,
            space: None,
            free: counters.counter(CounterId::DiskFreeBytes),
            days: counters.counter(CounterId::DiskDaysLeft),
        }
    }

    /// The result of the last check. `None` if it failed.
    pub fn space(&self) -> Option<Space> {
        self.space
    }

    /// Time until the next check. It follows from how fast the log grew between the last two checks.
    pub fn next_look(&self) -> Duration {
        self.next_look
    }

    fn note_pace(&mut self, now: Now) {
        let position = self.buffer.published_position().0;
        let (then, before) = std::mem::replace(&mut self.looked, (now, position));
        let room = self.levels.cancel_only / PART_BETWEEN_LOOKS;
        let elapsed = now.monotonic_ns.saturating_sub(then.monotonic_ns);
        let grown = position.saturating_sub(before);
        self.next_look = time_to_fill(room, grown, Duration::from_nanos(elapsed));
    }

    /// Whether this node has too little room for new orders.
    pub fn is_nearly_full(&self) -> bool {
        self.is_cancel_only
    }

    /// This node begins to lead. `is_cancel_only` is the present state in the log.
    pub fn begin_term(&mut self, is_cancel_only: bool) {
        self.entry.begin_term(is_cancel_only);
    }

    /// Checks the disks, logs warnings for the operator, and returns the record that is due.
    pub fn look(&mut self, now: Now, wall_ns: u64) -> Option<Vec<u8>> {
        let seen = self.measure(now, wall_ns)?;
        let has_changed = self.entry.must_change(self.is_cancel_only);
        if self.entry.is_cancel_only != self.is_cancel_only {
            return None; // Another node may take over.
        }
        self.say(&seen, has_changed, now);
        has_changed.then(|| entry_record(self.is_cancel_only))
    }

    /// Checks the disks while another node leads, and logs warnings for the operator.
    pub fn watch(&mut self, now: Now, wall_ns: u64) {
        let before = self.is_cancel_only;
        let Some(seen) = self.measure(now, wall_ns) else {
            return;
        };
        let has_changed = self.is_cancel_only != before;
        if self.is_cancel_only && (has_changed || now.monotonic_ns >= self.next_warning_ns) {
            self.next_warning_ns = now.monotonic_ns + REPEAT_NS;
            tracing::error!(
                folder = %self.places[seen.fullest].describe(),
                free_mib = seen.free >> 20,
                "disk space: this node will stop when its disk is full, and would refuse new orders if it led; make room now \
                 (operations.md, \"Alarm: disk space\")"
            );
        } else if !self.is_cancel_only {
            self.say(&seen, false, now);
        }
    }

    /// Measures the free space, and decides whether this node has too little for new orders.
    fn measure(&mut self, now: Now, wall_ns: u64) -> Option<Seen> {
        self.note_pace(now);
        let rooms = self.places.iter().enumerate();
        let rooms = rooms.filter_map(|(at, place)| Some((place.room()?, at)));
        let (room, fullest) = rooms.min_by_key(|(room, _)| room.free)?;
        let free = room.free;
        if now.monotonic_ns >= self.next_growth_ns {
            self.next_growth_ns = now.monotonic_ns + GROWTH_PERIOD_NS;
            let position = self.buffer.published_position().0;
            let look = Look { wall_ns, position };
            let growth = self.places.iter().map(|place| place.day_growth(&look));
            self.growth = growth.sum();
        }
        let days_left = room.free.checked_div(self.growth);
        self.space = Some(Space { room, days_left });
        self.free.set(room.free);
        self.days.set(days_left.unwrap_or(u64::MAX));
        self.is_cancel_only = self.levels.keeps_orders_out(self.is_cancel_only, free);
        Some(Seen {
            fullest,
            free,
            days_left,
        })
    }

    fn say(&mut self, seen: &Seen, changed: bool, now: Now) {
        let Seen {
            fullest,
            free,
            days_left,
        } = *seen;
        // Formatted only if it is logged, so that a check allocates nothing.
        let folder = || self.places[fullest].describe();
        let few_days = days_left.is_some_and(|days| days < self.levels.warn_days);
        let is_low = free < self.levels.warn || few_days;
        let free_mib = free >> 20;
        if changed && !self.is_cancel_only {
            tracing::warn!(
                folder = %folder(),
                free_mib,
                "disk space: there is room again, orders are taken"
            );
        }
        if !(is_low || self.is_cancel_only) {
            self.next_warning_ns = now.monotonic_ns;
        } else if changed || now.monotonic_ns >= self.next_warning_ns {
            self.next_warning_ns = now.monotonic_ns + REPEAT_NS;
            if self.is_cancel_only {
                let wanted_mib = (self.levels.cancel_only + self.levels.cancel_only / 2) >> 20;
                tracing::error!(
                    folder = %folder(),
                    free_mib,
                    wanted_mib,
                    "disk space: CANCEL-ONLY, new orders are refused until there is room; make room now \
                     (operations.md, \"Alarm: disk space\")"
                );
            } else {
                tracing::warn!(
                    folder = %folder(),
                    free_mib,
                    days_left,
                    "disk space is running out; make room, or let `[archive]` take old segments away \
                     (operations.md, \"Alarm: disk space\")"
                );
            }
        }
    }
}

fn is_watched(place: &dyn Place) -> bool {
    let is_watched = place.room().is_some();
    if !is_watched {
        let folder = place.describe();
        tracing::warn!(%folder, "its free space cannot be read and is not watched");
    }
    is_watched
}

/// How long `room` bytes last if `grown` bytes took `elapsed`. If `room` is 0, there is no limit to watch.
fn time_to_fill(room: u64, grown: u64, elapsed: Duration) -> Duration {
    if room == 0 || grown == 0 {
        return Duration::MAX;
    }
    let ns = elapsed.as_nanos() * u128::from(room) / u128::from(grown);
    Duration::from_nanos(u64::try_from(ns).unwrap_or(u64::MAX))
}

/// Bytes of the log in segments written since then. Segments made in advance do not count.
fn log_growth<S: Storage>(folder: &S, position: u64, segment_bytes: u64, since_ns: u64) -> u64 {
    let names = folder.list().unwrap_or_default();
    let written = names.iter().filter_map(|name| {
        let begin = segment_number(name)? * segment_bytes;
        let modified_ns = folder.examine(name).ok()?.modified_ns;
        (modified_ns >= since_ns).then(|| position.saturating_sub(begin).min(segment_bytes))
    });
    written.sum()
}

fn entry_record(keeps_out: bool) -> Vec<u8> {
    let body = SetEntryState {
        id: 0,
        scope: b'N',
        state: if keeps_out { b'D' } else { b'E' },
        _reserved: [0; 2],
    };
    record(&body, &[], SPACE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_journal::storage::MemoryStorage;

    const SEGMENT: u64 = 64 << 20;

    #[test]
    fn orders_stay_out_until_there_is_clearly_room_again() {
        let levels = Levels::new(&DiskConfig::default(), SEGMENT);
        assert_eq!(
            (levels.cancel_only, levels.warn),
            (2 * SEGMENT, 16 * SEGMENT)
        );
        let mut is_out = false;
        let mut at = |free| {
            is_out = levels.keeps_orders_out(is_out, free);
            is_out
        };
        assert!(!at(2 * SEGMENT));
        assert!(at(2 * SEGMENT - 1));
        assert!(at(2 * SEGMENT + 1), "a few bytes more are no room");
        assert!(!at(3 * SEGMENT));
        assert!(!at(2 * SEGMENT));
        let never = DiskConfig {
            cancel_only_bytes: Some(0),
            ..DiskConfig::default()
        };
        assert!(!Levels::new(&never, SEGMENT).keeps_orders_out(false, 0));
    }

    /// Story: a leader with a full disk handed over. When it led again it refused orders at once, although another node had
    /// room.
    #[test]
    fn a_full_leader_has_time_to_hand_over_in_each_term() {
        let mut entry = Entry {
            is_cancel_only: false,
            is_of_group: true,
            had_time: false,
        };
        assert!(!entry.must_change(true));
        entry.begin_term(false);
        assert!(!entry.must_change(true));
        assert!(entry.must_change(true), "no other node has taken over");
        assert!(!entry.must_change(true));
        assert!(entry.must_change(false));
        entry.is_of_group = false;
        assert!(entry.must_change(true), "a node that runs alone");
    }

    #[test]
    fn the_disks_are_looked_at_more_often_while_the_log_grows_quickly() {
        let second = Duration::from_secs(1);
        assert_eq!(time_to_fill(16 << 20, 4 << 20, second), 4 * second);
        assert_eq!(time_to_fill(16 << 20, 160 << 20, second), second / 10);
        assert_eq!(time_to_fill(16 << 20, 0, second), Duration::MAX);
        assert_eq!(time_to_fill(0, 160 << 20, second), Duration::MAX);
    }

    /// Story: a default venue keeps its whole log, and nobody was warned that the disk would be full in a week.
    #[test]
    fn the_pace_counts_what_the_log_wrote_and_not_what_was_made_ahead() {
        let folder = MemoryStorage::new();
        folder.set_now_ns(3 * DAY_NS);
        for name in [0, 1, 2, 3].map(lockstep_journal::segment::segment_name) {
            folder.put(&name, b"");
        }
        folder.put("hard.state", b"");
        let growth = |since_ns| log_growth(&folder, 2_500, 1_000, since_ns);
        assert_eq!(growth(2 * DAY_NS), 2_500);
        assert_eq!(growth(4 * DAY_NS), 0);
    }
}
