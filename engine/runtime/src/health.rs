//! The state of a node, and the health that a reader of its metrics file derives from it.
//!
//! The node's `health` thread writes two cells: the state, and the time of its last heartbeat. Every reader judges them
//! with [`Health::derive`].

use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;

/// The longest interval between two heartbeats of a node whose threads get CPU time.
pub const HEARTBEAT_PERIOD: Duration = Duration::from_secs(1);
/// A node whose last heartbeat is older than this is frozen.
pub const HEARTBEAT_AGE_MAX: Duration = Duration::from_secs(5);

/// Begins the warning with which a node that cannot start yet reports what it waits for. Tools find it in the metrics
/// file.
pub const WAITING: &str = "the start is delayed: ";

/// What a node's process is doing. The discriminant is stored in the metrics file, and never gets a second meaning.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum NodeState {
    /// Checks the host, or starts its threads and listeners.
    Starting = 0,
    /// Copies the files of a peer, or waits for one that offers them.
    StateSync = 1,
    /// Loads a snapshot and replays the log.
    Recovering = 2,
    /// Restores damaged files from the archive or a peer, or waits for an intact copy.
    Repairing = 3,
    /// Recovered and listening, in any role, with or without a quorum.
    Running = 4,
    /// Was running, but a thread of the order path or the control thread makes no progress.
    Stalled = 5,
    /// Shuts down.
    Stopping = 6,
}

impl NodeState {
    pub const ALL: [Self; 7] = [
        Self::Starting,
        Self::StateSync,
        Self::Recovering,
        Self::Repairing,
        Self::Running,
        Self::Stalled,
        Self::Stopping,
    ];

    /// The value of the label `state`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::StateSync => "state_sync",
            Self::Recovering => "recovering",
            Self::Repairing => "repairing",
            Self::Running => "running",
            Self::Stalled => "stalled",
            Self::Stopping => "stopping",
        }
    }

    /// Decodes the cell. `None` if only another release has that state.
    pub fn from_cell(value: u64) -> Option<Self> {
        Self::ALL.into_iter().find(|state| *state as u64 == value)
    }
}

/// Reads the clock of heartbeats: `CLOCK_MONOTONIC` in ns. All processes of a host share it, and it is never stepped.
pub fn heartbeat_clock_ns() -> u64 {
    let time = clock_gettime(ClockId::Monotonic);
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}

/// The health of a node, as seen from another process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Health {
    /// No process holds the metrics file.
    Dead,
    /// The process exists, but its heartbeat is older than [`HEARTBEAT_AGE_MAX`].
    Frozen { heartbeat_age: Duration },
    /// The process exists and its heartbeat is fresh. `state` is `None` if only another release has that state.
    Up { state: Option<NodeState>, heartbeat_age: Duration },
}

impl Health {
    /// Judges the cells of a metrics file, which may hold any values. `is_locked`: a process holds the file's lock.
    /// `now_ns` is from [`heartbeat_clock_ns`].
    pub fn derive(is_locked: bool, state: u64, heartbeat_ns: u64, now_ns: u64) -> Self {
        // The node may write a heartbeat after the reader has read the clock. One far in the future is not fresh.
        let heartbeat_age = Duration::from_nanos(now_ns.saturating_sub(heartbeat_ns));
        let distance = Duration::from_nanos(now_ns.abs_diff(heartbeat_ns));
        if !is_locked {
            Self::Dead
        } else if distance > HEARTBEAT_AGE_MAX {
            Self::Frozen { heartbeat_age }
        } else {
            Self::Up { state: NodeState::from_cell(state), heartbeat_age }
        }
    }

    /// The value of `lockstep_up`.
    pub fn is_up(self) -> bool {
        matches!(self, Self::Up { .. })
    }

    /// The value of `lockstep_ready`: the node has recovered and can serve. It need not lead.
    pub fn is_ready(self) -> bool {
        self.state() == Some(NodeState::Running)
    }

    /// The state of a node that is up.
    pub fn state(self) -> Option<NodeState> {
        match self {
            Self::Up { state, .. } => state,
            Self::Dead | Self::Frozen { .. } => None,
        }
    }

    /// `None` for a dead node.
    pub fn heartbeat_age(self) -> Option<Duration> {
        match self {
            Self::Dead => None,
            Self::Frozen { heartbeat_age } | Self::Up { heartbeat_age, .. } => Some(heartbeat_age),
        }
    }

    /// One word for people: `dead`, `frozen`, the name of the state, or `unknown`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Dead => "dead",
            Self::Frozen { .. } => "frozen",
            Self::Up { state, .. } => state.map_or("unknown", NodeState::name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_live_running_node_with_a_fresh_heartbeat_is_ready() {
        const NOW: u64 = 100_000_000_000;
        let limit = HEARTBEAT_AGE_MAX.as_nanos() as u64;
        let running = NodeState::Running as u64;
        let check = |is_locked, state, heartbeat_ns, expected: (&str, bool, bool)| {
            let health = Health::derive(is_locked, state, heartbeat_ns, NOW);
            assert_eq!((health.name(), health.is_up(), health.is_ready()), expected);
        };
        check(false, running, NOW, ("dead", false, false));
        check(true, running, NOW - limit, ("running", true, true));
        check(true, running, NOW + 1, ("running", true, true));
        check(true, running, NOW - limit - 1, ("frozen", false, false));
        check(true, running, u64::MAX, ("frozen", false, false));
        check(true, u64::MAX, NOW, ("unknown", true, false));
        for state in NodeState::ALL {
            let is_ready = state == NodeState::Running;
            check(true, state as u64, NOW, (state.name(), true, is_ready));
        }
    }
}
