//! The operations in progress: how a completion names its operation, what the kernel uses of a slot, and how many
//! operations there may be.

use crate::limits::{CONNECTIONS_MAX_MAX, LISTENERS_MAX_MAX};

/// Kind of an operation. It is in the top byte of `user_data`; the slot or listener is in the low four bytes.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
#[repr(u8)]
pub(super) enum Kind {
    Accept = 1,
    Connect = 2,
    Receive = 3,
    Send = 4,
    Cancel = 5,
    Wake = 6,
    CancelAccept = 7,
}

impl Kind {
    pub(super) const fn tag(self, index: u32) -> u64 {
        (self as u64) << 56 | index as u64
    }

    pub(super) fn of(user_data: u64) -> Self {
        match user_data >> 56 {
            1 => Self::Accept,
            2 => Self::Connect,
            3 => Self::Receive,
            4 => Self::Send,
            5 => Self::Cancel,
            6 => Self::Wake,
            7 => Self::CancelAccept,
            _ => unreachable!("a completion has an unknown tag"),
        }
    }
}

/// What the kernel uses of a slot. `user_data` needs no generation: while anything here is set, the slot cannot be
/// freed and used again.
#[derive(Copy, Clone, Default, Debug)]
pub(super) struct Outstanding {
    pub(super) connecting: bool,
    pub(super) receiving: bool,
    pub(super) cancelling: bool,
    /// True if the last receive emptied the socket. Then the next one should wait for new bytes first.
    pub(super) drained: bool,
    pub(super) sending: bool,
}

impl Outstanding {
    /// Records that an operation was completed.
    pub(super) fn ended(&mut self, kind: Kind) {
        match kind {
            Kind::Accept | Kind::Wake | Kind::CancelAccept => {}
            Kind::Connect => self.connecting = false,
            Kind::Receive => self.receiving = false,
            Kind::Send => self.sending = false,
            Kind::Cancel => self.cancelling = false,
        }
    }

    /// The operation to cancel now. A slot has one cancel at a time, so call this again when that has completed.
    pub(super) fn next_to_cancel(self) -> Option<Kind> {
        // The send precedes the receive, because its bytes must not leave after an abort.
        let operations =
            [(self.connecting, Kind::Connect), (self.sending, Kind::Send), (self.receiving, Kind::Receive)];
        operations.into_iter().find_map(|(is_outstanding, kind)| (is_outstanding && !self.cancelling).then_some(kind))
    }

    pub(super) fn uses_slot(self) -> bool {
        self.connecting || self.receiving || self.sending || self.cancelling
    }
}

/// Highest number of operations of a slot: a queued receive, a queued send, and the cancel of one of them.
const OPERATIONS_PER_SLOT_MAX: u32 = 3;
/// The kernel's limits for a ring (IORING_MAX_ENTRIES, IORING_MAX_CQ_ENTRIES).
const SUBMISSIONS_MAX: u32 = 32_768;
const COMPLETIONS_MAX: u32 = 65_536;

/// Highest number of operations at the same time, including the waker and the final cancel. Both
/// queues can hold all of them, so neither can overflow, and queueing cannot fail.
pub(super) const fn operations_max(connections_max: u32, listeners_max: u32) -> u32 {
    connections_max * OPERATIONS_PER_SLOT_MAX + listeners_max + WAKE_SOURCES_MAX as u32 + 1
}

/// The descriptors that a ring polls while its thread waits in it: the waker, and the driver of another agent.
pub(super) const WAKE_SOURCES_MAX: usize = 2;

const _: () = assert!(operations_max(CONNECTIONS_MAX_MAX, LISTENERS_MAX_MAX) <= SUBMISSIONS_MAX);
const _: () = assert!(SUBMISSIONS_MAX <= COMPLETIONS_MAX);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_names_its_operation() {
        for kind in
            [Kind::Accept, Kind::Connect, Kind::Receive, Kind::Send, Kind::Cancel, Kind::Wake, Kind::CancelAccept]
        {
            for index in [0, 7, u32::MAX] {
                let tag = kind.tag(index);
                assert_eq!((Kind::of(tag), tag as u32), (kind, index));
            }
        }
    }
}
