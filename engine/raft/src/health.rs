//! The conditions that keep a node from leading, voting or counting towards a quorum.

/// A node is healthy if all fields are false. An unhealthy leader transfers leadership to a healthy
/// node. An unhealthy node campaigns only if no healthy one does.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Health {
    /// The state machine lags far behind the commit index, so its clients would have to wait.
    pub engine_lags: bool,
    /// The control thread is stuck, so the node can neither take over nor execute commands. Version 0 of the cluster
    /// protocol has no bit for it, so peers receive this as `engine_lags`.
    pub control_is_stalled: bool,
    /// Writes to the journal or the stream files hang.
    pub disk_is_stalled: bool,
    /// The disk has too little free space for new orders.
    pub disk_is_full: bool,
    /// The interface for clients has lost its address or its carrier.
    pub client_interface_is_down: bool,
    /// The clock has stepped, or is skewed from that of a quorum.
    pub clock_is_wrong: bool,
    /// No peer confirms the node's clock. The node votes and counts towards a quorum, but never
    /// leads.
    pub lacks_cluster_time: bool,
    /// The node does not have the whole log yet. It never leads, votes or counts towards a quorum.
    pub is_catching_up: bool,
    /// The node has never connected to some of the voters, so it cannot detect that it has lost its
    /// journal. It never leads, votes or counts towards a quorum.
    pub is_bootstrapping: bool,
}

impl Health {
    pub fn is_healthy(&self) -> bool {
        *self == Self::default()
    }

    /// Whether the node's votes and acknowledgements count towards a quorum.
    pub fn counts(&self) -> bool {
        !self.is_catching_up && !self.is_bootstrapping
    }

    pub(crate) fn to_bits(self) -> u16 {
        u16::from(self.engine_lags || self.control_is_stalled)
            | u16::from(self.disk_is_stalled) << 1
            | u16::from(self.clock_is_wrong) << 2
            | u16::from(self.is_catching_up) << 3
            | u16::from(self.is_bootstrapping) << 4
            | u16::from(self.lacks_cluster_time) << 5
            | u16::from(self.client_interface_is_down) << 8
            | u16::from(self.disk_is_full) << 9
    }

    pub(crate) fn from_bits(bits: u16) -> Option<Self> {
        let health = Self {
            engine_lags: bits & 1 != 0,
            control_is_stalled: false,
            disk_is_stalled: bits & 2 != 0,
            clock_is_wrong: bits & 4 != 0,
            is_catching_up: bits & 8 != 0,
            is_bootstrapping: bits & 16 != 0,
            lacks_cluster_time: bits & 32 != 0,
            client_interface_is_down: bits & 256 != 0,
            disk_is_full: bits & 512 != 0,
        };
        (health.to_bits() == bits).then_some(health)
    }
}

/// Why a node is restricted (decision 0056), in ascending order of severity.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Restriction {
    /// Recovery truncated the log. This was probably a torn write that was never acknowledged, but
    /// corruption of an acknowledged batch is indistinguishable. All nodes can be in this state after a
    /// power loss.
    TruncatedTail = 1,
    /// The node had unsynced acknowledgements at a power loss, or its disk was rolled back. If a quorum
    /// is in this state, a committed batch may have no copy left, so no election succeeds until an
    /// operator accepts the loss.
    DataLoss = 2,
}
