//! The wall clock of a node in a cluster: it shows cluster time, whatever the host's clock does.
//!
//! Cluster time is kept as an offset from the monotonic clock. While the host's clock is close to it, the host's clock
//! is used, so that timestamps follow time synchronisation. `lockstep_cluster::ClusterTime` decides where the offset
//! comes from, and is the only writer.

use super::{CLOCK_STEP_NS_MAX, DRIFT};
use crate::platform::{Platform, SharedPlatform};
use lockstep_core::Capacity;
use lockstep_journal::BootId;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

/// Two clocks agree if they differ by at most this.
pub const SKEW_NS_MAX: u64 = 1_000_000_000;
/// A host clock that is further from cluster time is ignored. The sequencer exits if the steps that
/// it sees add up to `CLOCK_STEP_NS_MAX`.
pub const OFFSET_NS_MAX: u64 = 4_000_000_000;
const _: () = assert!(OFFSET_NS_MAX < CLOCK_STEP_NS_MAX / 2);
/// Cluster time slews by at most one part in this many, well within what the sequencer takes for drift.
const SLEW: u64 = 2 * DRIFT;
/// No more time than this counts for one adjustment, so that a single late sample cannot move cluster time far.
const SLEW_PERIOD_NS_MAX: u64 = 1_000_000_000;
/// Two clocks that are read within this time show the same moment.
const READ_NS_MAX: u64 = 1_000_000;
const READS_MAX: usize = 8;
/// The node has had no cluster time since its start.
const UNKNOWN: i64 = i64::MIN;

/// Replaces the wall clock of `platform`, and nothing else.
#[derive(Debug)]
pub struct SteadyClock {
    platform: SharedPlatform,
    /// Cluster time minus monotonic time.
    offset_ns: AtomicI64,
    /// Monotonic time of the last adjustment.
    adjusted_ns: AtomicU64,
    /// The host's clock is ignored however close it is.
    is_host_suspect: AtomicBool,
}

impl SteadyClock {
    pub fn new(platform: SharedPlatform) -> Self {
        Self {
            platform,
            offset_ns: AtomicI64::new(UNKNOWN),
            adjusted_ns: AtomicU64::new(0),
            is_host_suspect: AtomicBool::new(false),
        }
    }

    pub fn host_ns(&self) -> u64 {
        self.platform.wall_ns()
    }

    fn offset_ns(&self) -> Option<i64> {
        Some(self.offset_ns.load(Ordering::Relaxed)).filter(|offset| *offset != UNKNOWN)
    }

    pub fn has_cluster_time(&self) -> bool {
        self.offset_ns().is_some()
    }

    /// How far the host's clock is ahead of cluster time; `None` without cluster time.
    pub fn skew_ns(&self) -> Option<i64> {
        let offset_ns = self.offset_ns()?;
        Some(self.read().0.saturating_sub(offset_ns))
    }

    pub fn set_host_suspect(&self, is_suspect: bool) {
        self.is_host_suspect.store(is_suspect, Ordering::Relaxed);
    }

    /// Takes the host's clock as cluster time, unless there is one.
    pub fn establish(&self) {
        let (host_ns, monotonic_ns) = self.read();
        self.adjust(self.offset_ns().unwrap_or(host_ns), monotonic_ns);
    }

    /// Moves cluster time a little towards the host's clock.
    pub fn slew_to_host(&self) {
        let (host_ns, monotonic_ns) = self.read();
        if let Some(offset_ns) = self.offset_ns() {
            let slew_ns = self.slew_ns(monotonic_ns);
            let change_ns = host_ns.saturating_sub(offset_ns).clamp(-slew_ns, slew_ns);
            self.adjust(offset_ns.saturating_add(change_ns), monotonic_ns);
        }
    }

    /// Follows the cluster time that a peer has sent. The message may be late, so it is a lower bound: it moves this
    /// clock forward at once, and back only slowly. Must not be called while the sequencer runs.
    pub fn follow(&self, cluster_ns: u64) {
        let (host_ns, monotonic_ns) = self.read();
        let sample_ns = cluster_ns.wrapping_sub(monotonic_ns).cast_signed();
        let apart_ns = sample_ns.abs_diff(host_ns);
        let is_suspect = self.is_host_suspect.load(Ordering::Relaxed);
        let offset_ns = match self.offset_ns() {
            _ if apart_ns <= SKEW_NS_MAX => host_ns,
            None => sample_ns,
            // A quorum agrees with this host, so the sender's clock has made a small step.
            Some(_) if !is_suspect && apart_ns <= OFFSET_NS_MAX => return,
            Some(offset_ns) => sample_ns.max(offset_ns.saturating_sub(self.slew_ns(monotonic_ns))),
        };
        self.adjust(offset_ns, monotonic_ns);
    }

    fn slew_ns(&self, monotonic_ns: u64) -> i64 {
        let since_ns = monotonic_ns.saturating_sub(self.adjusted_ns.load(Ordering::Relaxed));
        (since_ns.min(SLEW_PERIOD_NS_MAX) / SLEW).cast_signed()
    }

    fn adjust(&self, offset_ns: i64, monotonic_ns: u64) {
        self.offset_ns.store(offset_ns, Ordering::Relaxed);
        self.adjusted_ns.store(monotonic_ns, Ordering::Relaxed);
    }

    /// The host's clock as an offset from monotonic time, and monotonic time. Between two reads, a process may stall
    /// for seconds, which would look like a clock step.
    fn read(&self) -> (i64, u64) {
        let mut host_ns = 0;
        let mut monotonic_ns = self.platform.monotonic_ns();
        for _ in 0..READS_MAX {
            let before_ns = monotonic_ns;
            (host_ns, monotonic_ns) = (self.host_ns(), self.platform.monotonic_ns());
            if monotonic_ns.saturating_sub(before_ns) <= READ_NS_MAX {
                break;
            }
        }
        (host_ns.wrapping_sub(monotonic_ns).cast_signed(), monotonic_ns)
    }
}

impl Platform for SteadyClock {
    fn wall_ns(&self) -> u64 {
        let host_ns = self.host_ns();
        let Some(offset_ns) = self.offset_ns() else {
            return host_ns;
        };
        let cluster_ns = self.monotonic_ns().wrapping_add_signed(offset_ns);
        let is_suspect = self.is_host_suspect.load(Ordering::Relaxed);
        if is_suspect || host_ns.abs_diff(cluster_ns) > OFFSET_NS_MAX {
            return cluster_ns;
        }
        host_ns
    }

    fn monotonic_ns(&self) -> u64 {
        self.platform.monotonic_ns()
    }

    fn random_id(&self) -> io::Result<[u8; 16]> {
        self.platform.random_id()
    }

    fn boot_id(&self) -> io::Result<BootId> {
        self.platform.boot_id()
    }

    fn binary_hash(&self) -> [u8; 16] {
        self.platform.binary_hash()
    }

    fn memory_directory(&self) -> &Path {
        self.platform.memory_directory()
    }

    fn resolve(&self, name: &str) -> io::Result<Vec<std::net::IpAddr>> {
        self.platform.resolve(name)
    }

    fn interfaces(&self) -> io::Result<Vec<crate::platform::Interface>> {
        self.platform.interfaces()
    }

    fn must_stop(&self) -> bool {
        self.platform.must_stop()
    }

    fn capacity(&self) -> Capacity {
        self.platform.capacity()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::platform::SimulatedMachine;
    use std::sync::Arc;
    use std::time::Duration;

    const S: u64 = 1_000_000_000;
    const HOUR: u64 = 3_600 * S;

    struct Fixture {
        machine: Arc<SimulatedMachine>,
        clock: SteadyClock,
    }

    impl Fixture {
        fn new() -> Self {
            let machine = SimulatedMachine::new(1, 100 * HOUR, Path::new("none"));
            let machine = Arc::new(machine);
            let clock = SteadyClock::new(Arc::clone(&machine) as _);
            Self { machine, clock }
        }

        fn step(&self, forward_ns: i64) {
            let wall_ns = self.machine.wall_ns().wrapping_add_signed(forward_ns);
            self.machine.set_wall_ns(wall_ns);
        }

        fn pass(&self, ns: u64) {
            self.machine.advance(Duration::from_nanos(ns));
        }
    }

    /// Regression: time synchronisation set the clocks of all nodes three hours forward. The leader ended its process,
    /// and the next one wrote the new time into the log. The trading day closed at noon, and venue time can never go
    /// back.
    #[test]
    fn cluster_time_ignores_a_clock_step() {
        let fixture = Fixture::new();
        fixture.clock.establish();
        for step_ns in [3 * HOUR.cast_signed(), -7 * HOUR.cast_signed()] {
            fixture.pass(HOUR);
            let right = fixture.machine.wall_ns();
            fixture.step(step_ns);
            assert_eq!((fixture.clock.wall_ns(), fixture.clock.skew_ns()), (right, Some(step_ns)));
            fixture.pass(S);
            fixture.clock.follow(right + S);
            fixture.clock.establish();
            assert_eq!(fixture.clock.wall_ns(), right + S);
            fixture.step(-step_ns);
            assert_eq!((fixture.clock.wall_ns(), fixture.clock.skew_ns()), (right + S, Some(0)));
        }
    }

    /// A node that has stalled reads messages that are seconds old.
    #[test]
    fn a_late_sample_does_not_set_cluster_time_back() {
        let fixture = Fixture::new();
        fixture.clock.follow(90 * HOUR);
        fixture.pass(HOUR);
        fixture.clock.follow(90 * HOUR);
        assert_eq!(fixture.clock.wall_ns(), 91 * HOUR - S / SLEW);
        fixture.clock.follow(91 * HOUR);
        assert_eq!(fixture.clock.wall_ns(), 91 * HOUR);
    }

    /// The monotonic clock of a suspended machine stops, so its wall clock seems to have made a step.
    #[test]
    fn a_machine_that_was_suspended_gets_cluster_time_from_the_leader() {
        let fixture = Fixture::new();
        fixture.clock.establish();
        fixture.step(HOUR.cast_signed());
        assert_eq!(fixture.clock.wall_ns(), 100 * HOUR);
        fixture.clock.follow(101 * HOUR - S / 10);
        assert_eq!(fixture.clock.skew_ns(), Some(0));
    }

    /// A leader's own timestamps always agree with its clock, so many small steps must count like
    /// one large step.
    #[test]
    fn small_steps_of_a_leader_s_clock_add_up() {
        let fixture = Fixture::new();
        fixture.clock.establish();
        for _ in 0..3 {
            fixture.pass(S);
            fixture.step(1_500_000_000);
            fixture.clock.slew_to_host();
        }
        fixture.pass(HOUR);
        assert_eq!(fixture.clock.wall_ns() / S, (101 * HOUR + 3 * S) / S);
    }
}
