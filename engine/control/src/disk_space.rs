//! Monitors free disk space, warns early, and stops new orders before the log runs out of space.
//!
//! The operator worker checks once a second, and up to ten times a second while the log grows
//! quickly. Below a limit it submits a record in the node's own name that disables order entry
//! ([`lockstep_core::Scope::Node`]), and re-enables it when there is space. So every replay gives
//! the same result, and what an operator has disabled stays disabled. The remaining space is for
//! cancels and their responses.

use lockstep_config::definition::record;
use lockstep_config::{Config, DiskConfig, FEED_DIRECTORY};
use lockstep_journal::LogBuffer;
use lockstep_journal::segment::segment_number;
use lockstep_journal::storage::{DiskSpace, Storage};
use lockstep_record::codes::{entry_state, scope};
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
/// Interval between measurements of the last day's growth. Each reads the length of every file.
const GROWTH_PERIOD_NS: u64 = 300 * 1_000_000_000;
/// The next check is due before the log can fill 1/N of the space that is reserved for cancels.
const RESERVE_DIVISOR: u64 = 8;
/// A warning that still applies is repeated after this time.
const REPEAT_NS: u64 = 3_600 * 1_000_000_000;

/// Free space thresholds, in bytes on the fuller disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Levels {
    pub warn: u64,
    pub warn_days: u64,
    /// New orders are refused below this limit; 0 = never.
    pub cancel_only: u64,
}

impl Levels {
    /// Defaults derive from the segment size. The log grows by whole segments, and one is
    /// preallocated. Two segments cover that, and what streams and snapshots write in the meantime.
    pub fn new(config: &DiskConfig, segment_bytes: u64) -> Self {
        Self {
            warn: config.warn_bytes.unwrap_or(16 * segment_bytes),
            warn_days: u64::from(config.warn_days),
            cancel_only: config.cancel_only_bytes.unwrap_or(2 * segment_bytes),
        }
    }

    fn is_low(&self, free: u64, days_left: Option<u64>) -> bool {
        free < self.warn || days_left.is_some_and(|days| days < self.warn_days)
    }

    /// Returns whether new orders are refused. Hysteresis: from below the limit until free space is
    /// 1.5 times the limit.
    fn refuses_orders(&self, is_refusing: bool, free: u64) -> bool {
        let threshold =
            if is_refusing { self.cancel_only.saturating_add(self.cancel_only / 2) } else { self.cancel_only };
        free < threshold
    }
}

/// The current disk space.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Space {
    /// The disk with less free space.
    pub disk: DiskSpace,
    /// How long it lasts at the rate of the last 24 hours. `None` if nothing grows, or if this is not known yet.
    pub days_left: Option<u64>,
}

/// A directory whose disk is monitored, in any kind of storage.
trait Volume: Send + std::fmt::Debug {
    fn describe(&self) -> String;
    fn space(&self) -> Option<DiskSpace>;
    /// Bytes that were added in the last 24 hours and continue to be added.
    fn day_growth(&self, input: &GrowthInput) -> u64;
}

/// Inputs for calculating a directory's growth.
#[derive(Debug)]
struct GrowthInput {
    wall_ns: u64,
    /// Length of the log.
    position: u64,
}

#[derive(Debug)]
struct JournalVolume<S> {
    directory: S,
    segment_bytes: u64,
    /// True if segments are moved to an archive, so that the log does not grow without end.
    is_archived: bool,
}

impl<S: Storage> Volume for JournalVolume<S> {
    fn describe(&self) -> String {
        self.directory.describe()
    }

    fn space(&self) -> Option<DiskSpace> {
        self.directory.space().ok()
    }

    fn day_growth(&self, input: &GrowthInput) -> u64 {
        let since_ns = input.wall_ns.saturating_sub(DAY_NS);
        if self.is_archived { 0 } else { log_growth(&self.directory, input.position, self.segment_bytes, since_ns) }
    }
}

#[derive(Debug)]
struct StreamsVolume<S> {
    directory: S,
    keep_days: usize,
}

impl<S: Storage> Volume for StreamsVolume<S> {
    fn describe(&self) -> String {
        self.directory.describe()
    }

    fn space(&self) -> Option<DiskSpace> {
        self.directory.space().ok()
    }

    /// Streams grow only at first. Later one day is removed for each new one.
    fn day_growth(&self, _: &GrowthInput) -> u64 {
        let days = day_directories(&self.directory).unwrap_or_default();
        match days.first() {
            Some(today) if date_count(&days) <= self.keep_days => day_bytes(&self.directory, today),
            _ => 0,
        }
    }
}

/// The feed store. Its growth counts, but a full disk of its own must not stop trading.
#[derive(Debug)]
struct FeedVolume<S> {
    data: S,
    keep_days: usize,
}

impl<S: Storage> Volume for FeedVolume<S> {
    fn describe(&self) -> String {
        self.data.describe()
    }

    fn space(&self) -> Option<DiskSpace> {
        None
    }

    fn day_growth(&self, input: &GrowthInput) -> u64 {
        let keep_days = self.keep_days;
        let directory = self.data.open_directory(FEED_DIRECTORY);
        directory.map_or(0, |directory| StreamsVolume { directory, keep_days }.day_growth(input))
    }
}

/// The result of a check: the volume with the least free space, and how long that lasts.
#[derive(Clone, Copy, Debug)]
struct Measurement {
    fullest: usize,
    free: u64,
    days_left: Option<u64>,
}

/// The order entry state in the log. In a cluster, another node's disks may have caused it.
#[derive(Debug)]
struct Entry {
    is_cancel_only: bool,
    is_cluster: bool,
    /// The disks were full at the last check of this term.
    had_time: bool,
}

impl Entry {
    fn begin_term(&mut self, is_cancel_only: bool) {
        self.is_cancel_only = is_cancel_only;
        self.had_time = false;
    }

    /// Returns whether a record must be submitted. A cluster leader has until the next check to
    /// transfer leadership to a node with more space, so that no order is refused.
    fn must_change(&mut self, is_full: bool) -> bool {
        let had_time = std::mem::replace(&mut self.had_time, is_full);
        let waits = is_full && self.is_cluster && !had_time;
        let must_change = is_full != self.is_cancel_only && !waits;
        self.is_cancel_only ^= must_change;
        must_change
    }
}

/// Monitors the disks of journal and streams, which may be the same disk.
#[derive(Debug)]
pub struct SpaceMonitor {
    levels: Levels,
    volumes: Vec<Box<dyn Volume>>,
    buffer: Arc<LogBuffer>,
    /// According to this node's disks.
    is_cancel_only: bool,
    entry: Entry,
    growth: u64,
    next_growth_ns: u64,
    next_warning_ns: u64,
    /// Time of the last check, and the log's length at that time.
    last_check: (Now, u64),
    /// Time from the last check to the next one.
    next_check: Duration,
    space: Option<Space>,
    gauges: SpaceGauges,
}

#[derive(Debug)]
struct SpaceGauges {
    free: Counter,
    size: Counter,
    remaining: Counter,
    is_low: Counter,
    is_cancel_only: Counter,
}

impl SpaceMonitor {
    /// `streams` is the streams directory. `is_cancel_only` is the current state in the log.
    pub fn new<S: Storage>(
        config: &Config,
        log: &OpenLog<S>,
        streams: &S,
        is_cancel_only: bool,
        counters: &Counters,
    ) -> Self {
        let segment_bytes = log.meta.segment_data_length;
        let volumes: [Box<dyn Volume>; 2] = [
            Box::new(JournalVolume {
                directory: log.storage.clone(),
                segment_bytes,
                is_archived: config.archive.directory.is_some(),
            }),
            Box::new(StreamsVolume { directory: streams.clone(), keep_days: config.streams.keep_days as usize }),
        ];
        Self {
            levels: Levels::new(&config.disk, segment_bytes),
            volumes: volumes.into_iter().filter(|p| is_watched(&**p)).collect(),
            buffer: Arc::clone(&log.buffer),
            is_cancel_only,
            entry: Entry { is_cancel_only, is_cluster: config.cluster.is_enabled(), had_time: false },
            growth: 0,
            next_growth_ns: 0,
            next_warning_ns: 0,
            last_check: (Now { monotonic_ns: 0 }, 0),
            next_check: Duration::ZERO,
            space: None,
            gauges: SpaceGauges {
                free: counters.counter(CounterId::DiskFreeBytes),
                size: counters.counter(CounterId::DiskSizeBytes),
                remaining: counters.counter(CounterId::DiskRemaining),
                is_low: counters.counter(CounterId::DiskLow),
                is_cancel_only: counters.counter(CounterId::DiskCancelOnly),
            },
        }
    }

    /// Also counts the growth of the feed store in the data directory, if the feed is on.
    pub fn with_feed<S: Storage>(mut self, config: &Config, data: &S) -> Self {
        if config.feed.is_some() {
            self.volumes
                .push(Box::new(FeedVolume { data: data.clone(), keep_days: config.streams.keep_days as usize }));
        }
        self
    }

    /// The result of the last check. `None` if it failed.
    pub fn space(&self) -> Option<Space> {
        self.space
    }

    /// Time until the next check. It follows from how fast the log grew between the last two checks.
    pub fn next_check(&self) -> Duration {
        self.next_check
    }

    fn update_interval(&mut self, now: Now) {
        let position = self.buffer.published_position().0;
        let (then, before) = std::mem::replace(&mut self.last_check, (now, position));
        let space = self.levels.cancel_only / RESERVE_DIVISOR;
        let elapsed = now.monotonic_ns.saturating_sub(then.monotonic_ns);
        let grown = position.saturating_sub(before);
        self.next_check = time_to_fill(space, grown, Duration::from_nanos(elapsed));
    }

    /// Whether this node has too little space for new orders.
    pub fn is_nearly_full(&self) -> bool {
        self.is_cancel_only
    }

    /// Called when this node becomes leader. `is_cancel_only` is the current state in the log.
    pub fn begin_term(&mut self, is_cancel_only: bool) {
        self.entry.begin_term(is_cancel_only);
    }

    /// Checks the disks, logs warnings for the operator, and returns the record that is due.
    pub fn check(&mut self, now: Now, wall_ns: u64) -> Option<Vec<u8>> {
        let measurement = self.measure(now, wall_ns)?;
        let has_changed = self.entry.must_change(self.is_cancel_only);
        if self.entry.is_cancel_only != self.is_cancel_only {
            return None; // Another node may take over.
        }
        self.log_status(&measurement, has_changed, now);
        has_changed.then(|| entry_record(self.is_cancel_only))
    }

    /// Checks the disks while another node leads, and logs warnings for the operator.
    pub fn check_as_follower(&mut self, now: Now, wall_ns: u64) {
        let before = self.is_cancel_only;
        let Some(measurement) = self.measure(now, wall_ns) else {
            return;
        };
        let has_changed = self.is_cancel_only != before;
        if self.is_cancel_only && (has_changed || now.monotonic_ns >= self.next_warning_ns) {
            self.next_warning_ns = now.monotonic_ns + REPEAT_NS;
            tracing::error!(
                directory = %self.volumes[measurement.fullest].describe(),
                free_mib = measurement.free >> 20,
                "disk space: this node will stop when its disk is full, and would refuse new orders as leader; free space now \
                 (docs/how-to/disk-space.md)"
            );
        } else if !self.is_cancel_only {
            self.log_status(&measurement, false, now);
        }
    }

    /// Measures the free space, and decides whether this node has too little for new orders.
    fn measure(&mut self, now: Now, wall_ns: u64) -> Option<Measurement> {
        self.update_interval(now);
        let disks = self.volumes.iter().enumerate();
        let disks = disks.filter_map(|(at, volume)| Some((volume.space()?, at)));
        let Some((disk, fullest)) = disks.min_by_key(|(disk, _)| disk.free) else {
            self.publish(None);
            return None;
        };
        let free = disk.free;
        if now.monotonic_ns >= self.next_growth_ns {
            self.next_growth_ns = now.monotonic_ns + GROWTH_PERIOD_NS;
            let position = self.buffer.published_position().0;
            let input = GrowthInput { wall_ns, position };
            let growth = self.volumes.iter().map(|volume| volume.day_growth(&input));
            self.growth = growth.sum();
        }
        let days_left = disk.free.checked_div(self.growth);
        self.space = Some(Space { disk, days_left });
        self.is_cancel_only = self.levels.refuses_orders(self.is_cancel_only, free);
        self.publish(self.space);
        Some(Measurement { fullest, free, days_left })
    }

    fn publish(&self, space: Option<Space>) {
        let gauges = &self.gauges;
        let free = space.map(|space| space.disk.free);
        gauges.free.set_optional(free);
        gauges.size.set_optional(space.map(|space| space.disk.size));
        let seconds = |free| (u128::from(free) * 86_400).checked_div(self.growth.into());
        let seconds = free.and_then(seconds).and_then(|it| u64::try_from(it).ok());
        gauges.remaining.set_optional(seconds);
        let is_low = space.is_some_and(|it| self.levels.is_low(it.disk.free, it.days_left));
        gauges.is_low.set(is_low.into());
        gauges.is_cancel_only.set(self.is_cancel_only.into());
    }

    fn log_status(&mut self, measurement: &Measurement, changed: bool, now: Now) {
        let Measurement { fullest, free, days_left } = *measurement;
        // Formatted only if it is logged, so that a check allocates nothing.
        let directory = || self.volumes[fullest].describe();
        let is_low = self.levels.is_low(free, days_left);
        let free_mib = free >> 20;
        if changed && !self.is_cancel_only {
            tracing::warn!(
                directory = %directory(),
                free_mib,
                "disk space: recovered, accepting new orders again"
            );
        }
        if !(is_low || self.is_cancel_only) {
            self.next_warning_ns = now.monotonic_ns;
        } else if changed || now.monotonic_ns >= self.next_warning_ns {
            self.next_warning_ns = now.monotonic_ns + REPEAT_NS;
            if self.is_cancel_only {
                let wanted_mib = (self.levels.cancel_only + self.levels.cancel_only / 2) >> 20;
                tracing::error!(
                    directory = %directory(),
                    free_mib,
                    wanted_mib,
                    "disk space: CANCEL-ONLY, new orders are refused until space is available; free space now \
                     (docs/how-to/disk-space.md)"
                );
            } else {
                tracing::warn!(
                    directory = %directory(),
                    free_mib,
                    days_left,
                    "disk space is running out; free space, or configure `[archive]` to move old segments \
                     (docs/how-to/disk-space.md)"
                );
            }
        }
    }
}

fn is_watched(volume: &dyn Volume) -> bool {
    let is_watched = volume.space().is_some();
    if !is_watched {
        let directory = volume.describe();
        tracing::warn!(%directory, "cannot read free disk space; this directory is not monitored");
    }
    is_watched
}

/// How long `space` bytes last if `grown` bytes took `elapsed`. 0 bytes means no limit.
fn time_to_fill(space: u64, grown: u64, elapsed: Duration) -> Duration {
    if space == 0 || grown == 0 {
        return Duration::MAX;
    }
    let ns = elapsed.as_nanos() * u128::from(space) / u128::from(grown);
    Duration::from_nanos(u64::try_from(ns).unwrap_or(u64::MAX))
}

/// Bytes of the log in segments written since `since_ns`, excluding preallocated segments.
fn log_growth<S: Storage>(directory: &S, position: u64, segment_bytes: u64, since_ns: u64) -> u64 {
    let names = directory.list().unwrap_or_default();
    let written = names.iter().filter_map(|name| {
        let begin = segment_number(name)? * segment_bytes;
        let modified_ns = directory.stat(name).ok()?.modified_ns;
        (modified_ns >= since_ns).then(|| position.saturating_sub(begin).min(segment_bytes))
    });
    written.sum()
}

fn entry_record(is_cancel_only: bool) -> Vec<u8> {
    let body = SetEntryState {
        id: 0,
        scope: scope::NODE,
        state: if is_cancel_only { entry_state::DISABLED } else { entry_state::ENABLED },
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
    fn cancel_only_has_hysteresis() {
        let levels = Levels::new(&DiskConfig::default(), SEGMENT);
        assert_eq!((levels.cancel_only, levels.warn), (2 * SEGMENT, 16 * SEGMENT));
        let mut is_refusing = false;
        let mut at = |free| {
            is_refusing = levels.refuses_orders(is_refusing, free);
            is_refusing
        };
        assert!(!at(2 * SEGMENT));
        assert!(at(2 * SEGMENT - 1));
        assert!(at(2 * SEGMENT + 1), "a few more bytes are not enough");
        assert!(!at(3 * SEGMENT));
        assert!(!at(2 * SEGMENT));
        let never = DiskConfig { cancel_only_bytes: Some(0), ..DiskConfig::default() };
        assert!(!Levels::new(&never, SEGMENT).refuses_orders(false, 0));
    }

    /// Regression: a leader with a full disk transferred leadership. When re-elected it refused
    /// orders at once, although another node had space.
    #[test]
    fn a_full_leader_has_time_to_hand_over_in_each_term() {
        let mut entry = Entry { is_cancel_only: false, is_cluster: true, had_time: false };
        assert!(!entry.must_change(true));
        entry.begin_term(false);
        assert!(!entry.must_change(true));
        assert!(entry.must_change(true), "no other node has taken over");
        assert!(!entry.must_change(true));
        assert!(entry.must_change(false));
        entry.is_cluster = false;
        assert!(entry.must_change(true), "single node");
    }

    #[test]
    fn checks_more_often_while_the_log_grows_quickly() {
        let second = Duration::from_secs(1);
        assert_eq!(time_to_fill(16 << 20, 4 << 20, second), 4 * second);
        assert_eq!(time_to_fill(16 << 20, 160 << 20, second), second / 10);
        assert_eq!(time_to_fill(16 << 20, 0, second), Duration::MAX);
        assert_eq!(time_to_fill(0, 160 << 20, second), Duration::MAX);
    }

    /// Regression: a default venue keeps its whole log, and there was no warning that the disk
    /// would be full in a week.
    #[test]
    fn growth_excludes_preallocated_segments() {
        let directory = MemoryStorage::new();
        directory.set_now_ns(3 * DAY_NS);
        for name in [0, 1, 2, 3].map(lockstep_journal::segment::segment_name) {
            directory.put(&name, b"");
        }
        directory.put("hard.state", b"");
        let growth = |since_ns| log_growth(&directory, 2_500, 1_000, since_ns);
        assert_eq!(growth(2 * DAY_NS), 2_500);
        assert_eq!(growth(4 * DAY_NS), 0);
    }
}
