//! The `[[thread]]` entries, which assign agents to threads, and the `[memory]` section.

use crate::error::SettingError;
use crate::values::units::{Bytes, Unit};
use crate::values::validate;
use lockstep_runtime::process::host_memory;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Idle {
    Spin,
    Yield,
    Backoff,
    Park,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum AgentName {
    OrderEntry,
    Sequencer,
    Consensus,
    Journal,
    Engine,
    /// Writes the stream files, and may block on the disk. If you list it together with other agents, it gets a
    /// separate thread with the idle strategy `park`.
    Stream,
    /// Optional, but always present with `[feed]`. It may block on the disk, so it needs a dedicated thread.
    Snapshot,
    /// Only with `[feed]`: turns the log into market data and multicasts it. It may block on the disk, so it never
    /// shares a thread with the order path.
    Publisher,
    /// Only with `[feed]`: serves market data and drop copy to subscribers. It may share a thread only with
    /// `publisher`.
    FeedServer,
}

impl AgentName {
    /// The mandatory agents in data-flow order. Agents that share a thread run and stop in this order.
    pub const ALL: [Self; 6] =
        [Self::OrderEntry, Self::Sequencer, Self::Consensus, Self::Journal, Self::Engine, Self::Stream];

    /// The agents that a node may lack, in the order in which they run and stop.
    pub const OPTIONAL: [Self; 3] = [Self::Snapshot, Self::Publisher, Self::FeedServer];

    /// The agents of `[feed]`.
    pub const FEED: [Self; 2] = [Self::Publisher, Self::FeedServer];
}

/// The name in the configuration.
impl std::fmt::Display for AgentName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::OrderEntry => "order_entry",
            Self::Sequencer => "sequencer",
            Self::Consensus => "consensus",
            Self::Journal => "journal",
            Self::Engine => "engine",
            Self::Stream => "stream",
            Self::Snapshot => "snapshot",
            Self::Publisher => "publisher",
            Self::FeedServer => "feed_server",
        })
    }
}

/// A thread and the agents that it runs. Without any entry, one thread runs the order path with the idle strategy
/// `park`.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ThreadConfig {
    /// The core to which the thread is pinned. By default it is not pinned.
    #[serde(default)]
    pub core: Option<u32>,
    /// What the thread does without work. `spin` has the lowest latency and needs a core of its own. `yield` and
    /// `backoff` poll too, but let other threads run. `park` sleeps until a socket, the disk or another thread has work
    /// for it.
    pub idle: Idle,
    /// Nice value, -20 to 19, for cores that are not isolated; by default that of the process. Applied only if the host
    /// allows it: a negative value needs CAP_SYS_NICE or `ulimit -e`.
    #[serde(default)]
    pub nice: Option<i32>,
    /// Each agent must be on exactly one thread.
    pub agents: Vec<AgentName>,
}

/// Memory of this node.
#[derive(Clone, Debug, Default, Deserialize, Serialize, PartialEq)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct MemoryConfig {
    /// Lock each page in memory on first use, so that it is never swapped out. The node does not start unless it has an
    /// unlimited `ulimit -l` or CAP_IPC_LOCK.
    pub lock: bool,
    /// Maximum memory for the tables of the state. A command that would raise a capacity beyond it is refused, and the
    /// node stops if the capacities in its log need more. 0 means 40% of the host's memory or of the cgroup's limit,
    /// because snapshots need a second copy of the state. With `[feed]`, 0 means 26%, because the publisher needs a
    /// third copy.
    #[serde(with = "Bytes")]
    pub state_bytes_max: u64,
}

impl MemoryConfig {
    /// The configured limit, or the default with which `copies` of the state take 80% of this host's memory.
    pub(crate) fn state_bytes_max(&self, copies: u64) -> u64 {
        match self.state_bytes_max {
            0 => host_memory::limit_bytes().map_or(u64::MAX, |bytes| bytes / 5 * 4 / copies),
            bytes => bytes,
        }
    }
}

/// Adds the default threads: one for all mandatory agents, and one for each of `optional`.
pub(crate) fn add_defaults(threads: &mut Vec<ThreadConfig>, optional: &[AgentName]) {
    if threads.is_empty() {
        threads.push(ThreadConfig { core: None, idle: Idle::Park, nice: None, agents: AgentName::ALL.to_vec() });
    }
    for name in optional {
        if threads.iter().any(|thread| thread.agents.contains(name)) {
            continue;
        }
        threads.push(ThreadConfig { core: None, idle: Idle::Park, nice: None, agents: vec![*name] });
    }
}

/// The stream store leaves a thread that it shares, because files of earlier releases put it on the order path. The
/// feed needs the snapshot agent for GLIMPSE.
pub(crate) fn running(configured: &[ThreadConfig], has_feed: bool) -> Vec<ThreadConfig> {
    let mut threads = configured.to_vec();
    for thread in threads.iter_mut().filter(|thread| thread.agents.len() > 1) {
        thread.agents.retain(|agent| *agent != AgentName::Stream);
    }
    add_defaults(&mut threads, &[AgentName::Stream]);
    if has_feed {
        add_defaults(&mut threads, &[AgentName::Snapshot]);
    }
    threads
}

pub(crate) fn check(threads: &[ThreadConfig], has_feed: bool) -> Result<(), SettingError> {
    for name in AgentName::ALL {
        let agents = threads.iter().flat_map(|t| &t.agents);
        let n = agents.filter(|a| **a == name).count();
        if n != 1 {
            return Err(SettingError::AgentThreadCount { name: format!("{name:?}"), count: n });
        }
    }
    let snapshot = |thread: &&ThreadConfig| thread.agents.contains(&AgentName::Snapshot);
    let mut with_snapshot = threads.iter().filter(snapshot);
    let is_dedicated = with_snapshot.next().is_none_or(|thread| thread.agents.len() == 1);
    if !is_dedicated || with_snapshot.next().is_some() {
        return Err(SettingError::SharedSnapshotThread);
    }
    AgentName::FEED.into_iter().try_for_each(|name| check_feed_agent(threads, name, has_feed))?;
    for (thread, number) in threads.iter().zip(1..) {
        let nice = thread.nice.unwrap_or(0);
        validate::range(&format!("[[thread]] {number}: nice"), nice, -20..=19)?;
    }
    validate::unique("[[thread]]: core", threads.iter().filter_map(|t| t.core))
}

fn check_feed_agent(threads: &[ThreadConfig], name: AgentName, has_feed: bool) -> Result<(), SettingError> {
    let agents = threads.iter().flat_map(|thread| &thread.agents);
    let count = agents.filter(|agent| **agent == name).count();
    let is_shared = |thread: &ThreadConfig| {
        thread.agents.contains(&name) && !thread.agents.iter().all(|it| AgentName::FEED.contains(it))
    };
    if count != 0 && !has_feed {
        Err(SettingError::AgentWithoutFeed { name: format!("{name:?}") })
    } else if count > 1 || threads.iter().any(is_shared) {
        Err(SettingError::SharedFeedThread { name: format!("{name:?}") })
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use AgentName::{Journal, Snapshot, Stream};

    /// Regression: the stream store shared the journal's thread, so commits waited for its buffered writes.
    #[test]
    fn the_stream_store_never_shares_a_thread() {
        let pinned = |agents| ThreadConfig { core: Some(1), idle: Idle::Spin, nice: None, agents };
        let parked = |agent| ThreadConfig { core: None, idle: Idle::Park, nice: None, agents: vec![agent] };
        let shared = [pinned(vec![Journal, Stream])];
        assert_eq!(running(&shared, false), [pinned(vec![Journal]), parked(Stream)]);
        let alone = [pinned(vec![Stream])];
        assert_eq!(running(&alone, false), alone);
        assert_eq!(running(&alone, true), [pinned(vec![Stream]), parked(Snapshot)]);
    }
}
