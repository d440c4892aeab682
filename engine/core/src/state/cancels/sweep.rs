//! Sweeps (incremental mass cancels) in progress, oldest first. `matching/cancels/sweep.rs` advances them.

use crate::state::features::values::Features;
use crate::state::orders::order::Detail;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use lockstep_record::event::CancelReason;
use lockstep_record::{FirmId, Locate, SessionId};

/// Selects the orders of a session for a mass cancel; `None` matches any value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct OrderFilter {
    pub firm: Option<FirmId>,
    pub instrument: Option<Locate>,
    /// The exact OUCH side: `S` selects neither `T` nor `E`.
    pub side: Option<u8>,
    /// 0 = orders without a group.
    pub group_id: Option<u16>,
}

impl OrderFilter {
    pub const ALL: Self = Self { firm: None, instrument: None, side: None, group_id: None };

    pub fn matches(&self, instrument: Locate, order: &Detail) -> bool {
        self.firm.is_none_or(|wanted| wanted == order.firm())
            && self.instrument.is_none_or(|wanted| wanted == instrument)
            && self.side.is_none_or(|wanted| wanted == order.side as u8)
            && self.group_id.is_none_or(|wanted| wanted == order.group_id)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Sweep {
    /// The session whose orders are visited. For a sweep that visits all sessions in turn, the current one.
    pub session: SessionId,
    pub filter: OrderFilter,
    /// `Withdrawn`: the sweep is a revert sweep (`matching/features/dependent_orders.rs`). `Closed`: it removes the day
    /// orders that a roll has expired (`matching/cancels/expiry.rs`). `Supervisory`: see [`Self::cancel_cursor`].
    pub reason: CancelReason,
    /// Orders with a higher reference came later and are not selected.
    pub last_reference: u64,
    /// The next order to visit, or `NONE`.
    pub slot: u32,
}

impl Sweep {
    /// The position of the oldest pending cancel (`matching/cancels/pending_cancels.rs`). It selects no order itself.
    /// As a sweep it moves on when its next order is removed, without another test on the hot path.
    pub fn cancel_cursor(session: SessionId, slot: u32) -> Self {
        Self { session, filter: OrderFilter::ALL, reason: CancelReason::Supervisory, last_reference: 0, slot }
    }

    pub fn is_cancel_cursor(&self) -> bool {
        self.reason == CancelReason::Supervisory
    }

    /// Returns whether the sweep cancels the feature-only orders of all sessions.
    pub fn is_withdrawal(&self) -> bool {
        self.reason == CancelReason::Withdrawn
    }

    /// Returns whether the sweep removes the expired day orders of all sessions.
    pub fn is_expiry(&self) -> bool {
        self.reason == CancelReason::Closed
    }

    /// Returns whether the sweep visits all sessions in turn.
    pub fn is_venue_wide(&self) -> bool {
        self.is_withdrawal() || self.is_expiry() || self.is_cancel_cursor()
    }
}

/// Maximum number of restatements in progress. Each removal of an order visits all of them.
pub(crate) const RESTATEMENTS_MAX: usize = 16;

/// A restatement of a session's open orders that is in progress (`matching/orders/account_query.rs`).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Restatement {
    /// The session and channel of the query.
    pub owner: u32,
    /// Set if a broker session asked for the orders of one firm.
    pub customer: Option<FirmId>,
    /// The next order to restate, or `NONE`.
    pub slot: u32,
}

/// All sweeps in progress, oldest first. At most one is a revert sweep, one an expiry, and one a cancel cursor.
#[derive(Debug)]
pub(crate) struct Sweeps {
    pub queue: Vec<Sweep>,
    /// At most one per session and customer. They take turns, in the slices that no sweep needs.
    pub restatements: VecDeque<Restatement>,
    /// Scratch space for cancels of few orders: order references and slots of the selected orders.
    pub few: Vec<(u64, u32)>,
}

impl Sweeps {
    pub fn new() -> Self {
        Self { queue: Vec::new(), restatements: VecDeque::new(), few: Vec::new() }
    }

    pub fn grow(&mut self, features: &Features) {
        // Three extra slots are reserved for the venue-wide sweeps.
        let additional = features.sweeps_max as usize + 3 - self.queue.len();
        self.queue.reserve_exact(additional);
        self.restatements.reserve_exact(RESTATEMENTS_MAX - self.restatements.len());
        self.few.reserve_exact(features.sweep_first as usize);
    }

    #[inline(always)]
    pub fn any(&self) -> bool {
        self.queue.len() | self.restatements.len() != 0
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Sweep> {
        self.queue.iter()
    }

    pub fn add(&mut self, sweep: Sweep) {
        self.queue.push(sweep);
    }

    /// Ends the revert sweep in progress, because a new one visits its orders too.
    pub fn end_withdrawal(&mut self) {
        self.queue.retain(|sweep| !sweep.is_withdrawal());
    }

    /// Must be called when an order leaves its session's list: a sweep that would visit it next continues at `next`.
    #[cold]
    pub fn skip(&mut self, slot: u32, next: u32) {
        for sweep in self.queue.iter_mut().filter(|sweep| sweep.slot == slot) {
            sweep.slot = next;
        }
        for restatement in self.restatements.iter_mut().filter(|it| it.slot == slot) {
            restatement.slot = next;
        }
    }
}
