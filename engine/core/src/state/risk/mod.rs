//! Limits, positions and protections of sessions, firms and the venue, and the totals that are checked against them.
//!
//! The totals of live orders are kept only while a limit, a position or a balance needs them (`tracking`), and change
//! only through `exposure.rs`. They must always equal the sum over the live orders; `check_invariants` verifies this.

pub(crate) mod bounds;
pub(crate) mod conversion;
pub(crate) mod exposure;
pub(crate) mod funds;
pub(crate) mod instrument_limits;
pub(crate) mod limits;
mod order_risk;
pub(crate) mod position;
pub(crate) mod protection;
pub(crate) mod rates;
pub(crate) mod throttle;
pub(crate) mod trade;

use crate::state::NEVER;
use crate::table::{Progress, grow_in_steps};
use alloc::vec::Vec;
use conversion::{Conversion, Notional, Totals};
use exposure::Tracking;
use funds::Ledger;
use limits::Limits;
use lockstep_prefetch::{prefetch, prefetch_line};
use lockstep_record::codes::{entry_state, scope};
use lockstep_record::event::{CancelReason, RejectReason};
use lockstep_record::{FirmId, Locate, Quantity, SessionId, Timestamp};
pub(crate) use order_risk::OrderRisk;
use position::Positions;
use protection::Protections;
use throttle::Throttle;
use trade::Trades;

/// Reason that is reported for orders cancelled by a tripped protection or at the end of a grace period.
pub(crate) const BY_SYSTEM: CancelReason = CancelReason::System;

/// The order entry state of a session, a firm or the venue. The value is the code in
/// `SetEntryState`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[repr(u8)]
pub enum EntryState {
    #[default]
    Enabled = entry_state::ENABLED,
    /// No new orders and no replacements. Live orders stay.
    Disabled = entry_state::DISABLED,
    /// No new orders and no replacements. The live orders were cancelled.
    Killed = entry_state::KILLED,
}

impl EntryState {
    pub(crate) fn from_u8(letter: u8) -> Option<Self> {
        match letter {
            entry_state::ENABLED => Some(Self::Enabled),
            entry_state::DISABLED => Some(Self::Disabled),
            entry_state::KILLED => Some(Self::Killed),
            _ => None,
        }
    }
}

/// What an operator command applies to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    Session(SessionId),
    Firm(FirmId),
    Venue,
    /// The venue, as restricted by the node itself when disk space is low. It is separate from
    /// `Venue`, so that clearing one does not clear the other.
    Node,
}

impl Scope {
    pub(crate) fn read(letter: u8, id: u32) -> Option<Self> {
        match letter {
            scope::SESSION => Some(Self::Session(SessionId(id))),
            scope::FIRM => Some(Self::Firm(FirmId(id))),
            scope::VENUE if id == 0 => Some(Self::Venue),
            scope::NODE if id == 0 => Some(Self::Node),
            _ => None,
        }
    }
}

/// The totals over the live orders of a session or a firm.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Exposure {
    pub open_orders: u32,
    /// Sum of price times open quantity, in 1/10,000, over the orders in plain instruments (`conversion.rs`).
    pub open_notional: u128,
}

/// Limits and totals of a session or a firm.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[repr(C)]
pub(crate) struct LimitUsage {
    /// Correct only while `tracking` is on.
    pub exposure: Exposure,
    pub limits: Limits,
    /// The limit in force: that of `limits`, or else for a firm the venue's default. It is derived.
    pub open_orders_max: u32,
}

/// Risk data of a session. It shares no cache line with another session.
#[derive(Clone, Copy, Debug, Default)]
#[repr(C, align(64))]
pub(crate) struct SessionRisk {
    pub usage: LimitUsage,
    pub throttle: Throttle,
}

const _: () = assert!(size_of::<SessionRisk>() == 128);

/// Risk data of a firm. It shares no cache line with another firm.
#[derive(Clone, Copy, Debug, Default)]
#[repr(C, align(64))]
pub(crate) struct Firm {
    pub usage: LimitUsage,
    pub entry: EntryState,
}

const _: () = assert!(size_of::<Firm>() == 128);

/// Capacity limits of the risk tables.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RiskBounds {
    /// Highest number of pairs of firm and instrument with a position.
    pub positions_max: u32,
    /// Number of the latest trades that can be broken.
    pub trades_max: u32,
    /// Highest number of market-maker protections of all sessions together.
    pub protections_max: u32,
    /// Highest number of assets, and of their precisions.
    pub assets_max: u32,
}

/// How long sessions have to reconnect after a leader change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Grace {
    /// In ns; 0 = until the next day opens or rolls.
    pub period: u64,
    /// No `Session::reconnect_by` is earlier. It stays when that session reconnects, as in the images of all
    /// releases. [`NEVER`] = no grace period is running.
    pub deadline: Timestamp,
}

#[derive(Debug)]
pub(crate) struct Risk {
    /// Entry state of the whole venue.
    pub entry: EntryState,
    /// The entry state that the node itself has set ([`Scope::Node`]); never `Killed`.
    pub node_entry: EntryState,
    /// The end of the cancel-only window; [`NEVER`] = there is no window.
    pub cancel_only_until: Timestamp,
    pub bounds: RiskBounds,
    pub tracking: Tracking,
    /// True once an instrument or a limit has had other units than the default ones. It cannot influence an outcome:
    /// until then a conversion would change nothing.
    pub converts: bool,
    pub conversion: Conversion,
    /// True if the current request may not add risk (`matching/risk/screening.rs`), for the reason `restriction`. They
    /// are not an `Option`, so that the hot path writes and tests one byte.
    pub is_restricted: bool,
    pub restriction: RejectReason,
    pub grace: Grace,
    /// By session id; entry 0 is never used.
    pub sessions: Vec<SessionRisk>,
    /// By firm id; entry 0 is never used.
    pub firms: Vec<Firm>,
    pub positions: Positions,
    pub trades: Trades,
    pub protections: Protections,
    pub ledger: Ledger,
}

impl Risk {
    pub fn new() -> Self {
        Self {
            entry: EntryState::Enabled,
            node_entry: EntryState::Enabled,
            cancel_only_until: NEVER,
            bounds: RiskBounds::default(),
            tracking: Tracking::default(),
            converts: false,
            conversion: Conversion::default(),
            is_restricted: false,
            restriction: RejectReason::Other,
            grace: Grace { period: 0, deadline: NEVER },
            sessions: Vec::new(),
            firms: Vec::new(),
            positions: Positions::new(),
            trades: Trades::new(),
            protections: Protections::new(),
            ledger: Ledger::default(),
        }
    }

    pub fn grow(&mut self, instruments_max: u32, sessions_max: u32, firms_max: u32, progress: Progress<'_>) {
        let ids_max = [instruments_max, sessions_max, firms_max];
        let [instruments, sessions, firms] = ids_max.map(|id_max| id_max as usize + 1);
        self.conversion.grow(instruments, sessions, firms, progress);
        grow_in_steps(&mut self.sessions, sessions, SessionRisk::default(), progress);
        grow_in_steps(&mut self.firms, firms, Firm::default(), progress);
        self.ledger.grow(self.bounds.assets_max, firms, progress);
    }

    pub fn grow_assets(&mut self, assets_max: u32, progress: Progress<'_>) {
        self.bounds.assets_max = assets_max;
        self.ledger.grow(assets_max, self.firms.len(), progress);
    }

    /// Prefetches a session's limits and totals; see `apply/look_ahead.rs`.
    #[inline(always)]
    pub fn warm_session(&self, id: SessionId) {
        if let Some(session) = self.sessions.get(id.0 as usize) {
            prefetch_line(&session.usage.exposure);
            prefetch_line(&session.usage.limits.gross_max);
        }
    }

    /// Prefetches a firm's limits and its position in an instrument.
    #[inline(always)]
    pub fn warm_firm(&self, firm: FirmId, instrument: Locate) {
        prefetch(&self.firms, firm.0 as usize);
        self.positions.warm(firm, instrument);
    }

    /// The risk data of a firm. The caller has checked that the id is in range.
    #[inline(always)]
    pub fn firm(&self, id: FirmId) -> &Firm {
        &self.firms[id.0 as usize]
    }

    pub fn firm_mut(&mut self, id: FirmId) -> &mut Firm {
        &mut self.firms[id.0 as usize]
    }

    /// The risk data of a session. The caller has checked that the id is in range.
    #[inline(always)]
    pub fn session(&self, id: SessionId) -> &LimitUsage {
        &self.sessions[id.0 as usize].usage
    }

    pub fn session_mut(&mut self, id: SessionId) -> &mut LimitUsage {
        &mut self.sessions[id.0 as usize].usage
    }

    pub fn throttle(&self, id: SessionId) -> &Throttle {
        &self.sessions[id.0 as usize].throttle
    }

    #[inline(always)]
    pub fn throttle_mut(&mut self, id: SessionId) -> &mut Throttle {
        &mut self.sessions[id.0 as usize].throttle
    }

    /// The limit usage of a session and a firm, each with its totals by currency.
    pub fn usages(&self, session: SessionId, firm: FirmId) -> [(&LimitUsage, &Totals); 2] {
        [
            (self.session(session), self.conversion.of_session(session)),
            (&self.firm(firm).usage, self.conversion.of_firm(firm)),
        ]
    }

    /// Counts an execution for a session's protections. `first` is the first of them.
    #[inline(never)]
    pub fn count_execution(
        &mut self,
        first: u32,
        group_id: u16,
        instrument: Locate,
        quantity: Quantity,
        now: Timestamp,
    ) {
        let unit = if self.converts {
            self.conversion.units(instrument).quantity_unit()
        } else {
            const { 10u64.pow(conversion::QUANTITY_DECIMALS as u32) }
        };
        let quantity = u128::from(unit) * u128::from(quantity);
        self.protections.executed(first, group_id, quantity, now);
    }

    /// The highest price at which an order's `open` quantity fits the notional limits of its session and its firm.
    /// `order.price` is the price at which the totals include it now; 0 if they do not.
    pub fn price_cap(&self, order: &OrderRisk, open: Quantity, executed: Quantity) -> u64 {
        if self.converts {
            return self.converted_price_cap(order, open, executed);
        }
        let cap = |LimitUsage { exposure, limits, .. }: &LimitUsage| {
            let by_order = match limits.order_notional_max {
                0 => u64::MAX,
                limit => limit / u64::from(open + executed),
            };
            let others = exposure.open_notional - notional(order.price, open);
            let by_open = match limits.open_notional_max {
                0 => u64::MAX,
                limit => u128::from(limit).saturating_sub(others) as u64 / u64::from(open),
            };
            by_order.min(by_open)
        };
        cap(self.session(order.session)).min(cap(&self.firm(order.firm).usage))
    }

    #[cold]
    fn converted_price_cap(&self, order: &OrderRisk, open: Quantity, executed: Quantity) -> u64 {
        let conversion = &self.conversion;
        let id = order.instrument;
        let own = conversion.value(id, notional(order.price, open));
        let mut cap = u64::MAX;
        for (LimitUsage { exposure, limits, .. }, totals) in self.usages(order.session, order.firm) {
            if limits.order_notional_max != 0 {
                let budget = Notional::plain(limits.order_notional_max.into());
                cap = cap.min(conversion.price_within(id, open + executed, budget));
            }
            if limits.open_notional_max != 0 {
                let all = conversion.sum(exposure.open_notional, totals);
                let budget = Notional::plain(limits.open_notional_max.into()).plus(own);
                cap = cap.min(conversion.price_within(id, open, budget.saturating_minus(all)));
            }
        }
        cap
    }
}

/// Price times quantity.
#[inline(always)]
pub(crate) fn notional(price: u64, quantity: Quantity) -> u128 {
    u128::from(price) * u128::from(quantity)
}
