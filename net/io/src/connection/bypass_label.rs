//! Names a connection that may bypass the kernel.

/// What a connection that may be bypassed is to the venue.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub enum BypassLabel {
    /// A client's connection, with the id of its session.
    Session(u32),
    /// A connection between two processes of the venue: the id of the other node, or of the session that a gateway
    /// relays on it.
    Link(u64),
}

impl BypassLabel {
    #[must_use]
    pub fn is_link(self) -> bool {
        matches!(self, Self::Link(_))
    }
}
