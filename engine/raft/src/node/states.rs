//! The small state machines of a [`RaftNode`](super::RaftNode). Each one survives a change of role.

/// When a follower sends its next `AppendReply`. A reply carries the follower's whole state, so one reply serves all
/// reasons to send one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum NextReply {
    /// There is nothing to report.
    None,
    /// The log has progress that no commit waits for.
    AtHeartbeat,
    /// This node's health or restriction has changed.
    AtTick,
    /// Both the log and the node have changed, so the earlier of the two events triggers the reply.
    AtTickOrHeartbeat,
    /// The reply is sent as soon as this node follows a known leader.
    Now,
}

impl NextReply {
    /// Makes the reply due at the leader's next heartbeat, at the latest.
    #[inline]
    pub fn schedule_at_heartbeat(&mut self) {
        *self = match *self {
            Self::None | Self::AtHeartbeat => Self::AtHeartbeat,
            Self::AtTick | Self::AtTickOrHeartbeat => Self::AtTickOrHeartbeat,
            Self::Now => Self::Now,
        };
    }

    /// Makes the reply due at the next tick, at the latest.
    pub fn schedule_at_tick(&mut self) {
        *self = match *self {
            Self::None | Self::AtTick => Self::AtTick,
            Self::AtHeartbeat | Self::AtTickOrHeartbeat => Self::AtTickOrHeartbeat,
            Self::Now => Self::Now,
        };
    }

    pub fn handle_heartbeat(&mut self) {
        if matches!(self, Self::AtHeartbeat | Self::AtTickOrHeartbeat) {
            *self = Self::Now;
        }
    }

    pub fn handle_tick(&mut self) {
        if matches!(self, Self::AtTick | Self::AtTickOrHeartbeat) {
            *self = Self::Now;
        }
    }
}

/// The removal of uncommitted batches from the caller's log. During a truncation, the node accepts no batch and does
/// not campaign.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Truncation {
    None,
    /// The batches after this index must be removed, and the caller has not polled that yet.
    Due {
        after: u64,
    },
    /// The caller is removing the batches.
    InProgress,
}

/// Whether the caller's sequencer can still add batches to the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Sequencer {
    Stopped,
    /// The sequencer was allowed to append, and has not reported that it stopped. The leadership may have ended since.
    Running,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Lifecycle {
    Running,
    /// The node is shutting down, and does not campaign. This state is final.
    Stopping,
}

/// Where a batch must be before this node's copy counts towards a quorum.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum AckSource {
    Disk,
    /// The log buffer suffices under the policy `replicated`, because the hard state records the risk.
    Memory,
}

/// What a power loss does to this node's storage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum StorageKind {
    /// The storage survives a power loss, or the configuration accepts that it does not.
    Stable,
    Volatile,
}
