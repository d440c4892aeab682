//! The invariants that every run must keep, and the report of a violation.

use std::fmt;

/// An invariant of the whole venue. [`Invariant::text`] states each.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Invariant {
    TotalOrder,
    Durability,
    DataLoss,
    Streams,
    Feed,
    Requests,
    Connection,
    Stale,
    CancelOnDisconnect,
    Replay,
    Consistency,
    Definition,
    Expiry,
    Bounded,
    Liveness,
    ExpectedExit,
    NoPanic,
}

impl Invariant {
    pub const ALL: &[Self] = &[
        Self::TotalOrder,
        Self::Durability,
        Self::DataLoss,
        Self::Streams,
        Self::Feed,
        Self::Requests,
        Self::Connection,
        Self::Stale,
        Self::CancelOnDisconnect,
        Self::Replay,
        Self::Consistency,
        Self::Definition,
        Self::Expiry,
        Self::Bounded,
        Self::Liveness,
        Self::ExpectedExit,
        Self::NoPanic,
    ];

    /// The name in scripts and in `docs/design/simulator.md`.
    pub fn name(self) -> &'static str {
        match self {
            Self::TotalOrder => "total-order",
            Self::Durability => "durability",
            Self::DataLoss => "data-loss",
            Self::Streams => "streams",
            Self::Feed => "feed",
            Self::Requests => "requests",
            Self::Connection => "connection",
            Self::Stale => "stale",
            Self::CancelOnDisconnect => "cancel-on-disconnect",
            Self::Replay => "replay",
            Self::Consistency => "consistency",
            Self::Definition => "definition",
            Self::Expiry => "expiry",
            Self::Bounded => "bounded",
            Self::Liveness => "liveness",
            Self::ExpectedExit => "expected-exit",
            Self::NoPanic => "no-panic",
        }
    }

    pub fn text(self) -> &'static str {
        match self {
            Self::TotalOrder => "records have one total order, which never changes",
            Self::Durability => "nothing that was acknowledged is lost or executed twice",
            Self::DataLoss => "a loss of which a disk holds proof suspends trading, and nothing else does",
            Self::Streams => "each session's stream has no gap and never changes",
            Self::Feed => "market data and drop copy are what the log yields, on every node and for every subscriber",
            Self::Requests => {
                "a gateway's client has its requests applied once and in order, and all of them if its connection survives"
            }
            Self::Connection => "a gateway keeps a connection unless there is a cause, and never displaces a newer one",
            Self::Stale => "a request that a gateway has held for too long is marked, and adds no risk",
            Self::CancelOnDisconnect => {
                "orders are cancelled when their client has left or its grace period has ended, and not before"
            }
            Self::Replay => "the node's state is what an independent replay of the log gives",
            Self::Consistency => "books, sessions, balances and the totals between them agree",
            Self::Definition => "once the venue is seeded, only operators change its definition",
            Self::Expiry => "a day rolls when it is due, and ends day orders but no GTC order",
            Self::Bounded => "what a node stores does not grow with its uptime",
            Self::Liveness => "once faults end, the node serves again",
            Self::ExpectedExit => "a node exits or refuses to start only because of an injected fault",
            Self::NoPanic => "no external event makes the node panic",
        }
    }
}

/// A violated invariant, with the values that differ.
#[derive(Clone, Debug)]
pub struct Violation {
    pub invariant: Invariant,
    pub what: String,
}

impl Violation {
    pub fn new(invariant: Invariant, what: impl fmt::Display) -> Self {
        let what = what.to_string();
        Self { invariant, what }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}): {}", self.invariant.name(), self.invariant.text(), self.what)
    }
}
