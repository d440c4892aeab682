//! Reasons why a node should not lead, although it could.

/// If all are false, the node is fit to lead. An unfit leader hands leadership to a fit node. An unfit node begins an
/// election only if no fit one does.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Health {
    /// The state machine is far behind the committed end of the log, so its clients would have to wait.
    pub engine_lags: bool,
    /// Writes to the disk hang, or the disk is full.
    pub disk_fails: bool,
    /// The clock jumped, or differs from that of the majority.
    pub clock_is_wrong: bool,
    /// Nothing confirms the node's clock. It votes and counts, but never leads.
    pub lacks_cluster_time: bool,
    /// The node does not yet have the whole log. It never leads, votes or counts.
    pub is_catching_up: bool,
    /// The node has never met some of the voters, so it cannot know whether it has lost its journal: it never leads, votes or
    /// counts.
    pub is_bootstrapping: bool,
}

impl Health {
    pub fn is_healthy(&self) -> bool {
        *self == Self::default()
    }

    /// Whether others may rely on what the node has and says.
    pub fn counts(&self) -> bool {
        !self.is_catching_up && !self.is_bootstrapping
    }

    pub(crate) fn to_bits(self) -> u8 {
        u8::from(self.engine_lags)
            | u8::from(self.disk_fails) << 1
            | u8::from(self.clock_is_wrong) << 2
            | u8::from(self.is_catching_up) << 3
            | u8::from(self.is_bootstrapping) << 4
            | u8::from(self.lacks_cluster_time) << 5
    }

    pub(crate) fn from_bits(bits: u8) -> Option<Self> {
        (bits < 64).then_some(Self {
            engine_lags: bits & 1 != 0,
            disk_fails: bits & 2 != 0,
            clock_is_wrong: bits & 4 != 0,
            is_catching_up: bits & 8 != 0,
            is_bootstrapping: bits & 16 != 0,
            lacks_cluster_time: bits & 32 != 0,
        })
    }
}
