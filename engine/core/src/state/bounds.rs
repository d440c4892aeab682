//! The venue's capacity limits, which are in the log and can cause rejects, and the capacity of
//! this process, which is not in the log.

use crate::book::{LEVELS_MAX, ORDERS_MAX};
use crate::error::TooSmall;
use crate::state::features::registry::{Feature, REGISTRY};
use crate::state::risk::RiskBounds;
use lockstep_record::command::ArchivedSetBounds;

/// Highest locate: the ITCH stock locate is a u16.
pub const INSTRUMENTS_MAX: u32 = 65_535;

/// Highest session id: an order stores its owner in 32 bits, of which 8 are the channel.
pub const SESSIONS_MAX: u32 = (1 << 24) - 1;

/// Highest firm id: an order stores it in 16 bits.
pub const FIRMS_MAX: u32 = 65_535;

// The table of positions has a 16-bit count of firms for each 16-bit locate.
const _: () = assert!(FIRMS_MAX <= u16::MAX as u32 && INSTRUMENTS_MAX <= u16::MAX as u32);

/// What this process can hold, and the features of its binary. The node stops at a record or
/// snapshot that needs more.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Capacity {
    /// The highest [`state_bytes_required`] for which tables are allocated.
    pub state_bytes_max: u64,
    /// Number of the last feature that the binary supports. Only the simulator lowers it, to model
    /// earlier releases.
    pub features_max: u32,
    /// Makes the order rule accept every order. Only tests set this field, to model a release that matches differently
    /// once an order rule is deployed. A release build ignores it.
    pub ignores_order_rule: bool,
    /// Makes a payment between accounts credit the payee without debiting the payer. Only tests set this field, to
    /// model a release that invents money. A release build ignores it.
    pub forgets_debit: bool,
    /// `None`: the tables of orders and levels are allocated for the venue's limits. Otherwise they start with space
    /// for this many live orders, and [`reserve_orders`](crate::StateMachine::reserve_orders) must precede each batch.
    pub orders_reserved: Option<u32>,
}

/// Tests with real processes set [`Capacity::ignores_order_rule`] by changing the last byte in a copy of the binary.
static WRONG_RELEASE: [u8; 28] = *b"lockstep:ignore-order-rule=0";
/// The same for [`Capacity::forgets_debit`].
static FORGETFUL_RELEASE: [u8; 23] = *b"lockstep:forget-debit=0";

impl Default for Capacity {
    /// No memory limit. The capacity itself allocates nothing: memory is allocated for the log's [`Bounds`].
    fn default() -> Self {
        let ignores_order_rule = cfg!(debug_assertions) && core::hint::black_box(&WRONG_RELEASE).ends_with(b"1");
        Self {
            state_bytes_max: u64::MAX,
            features_max: REGISTRY.len() as u32,
            ignores_order_rule,
            forgets_debit: cfg!(debug_assertions) && core::hint::black_box(&FORGETFUL_RELEASE).ends_with(b"1"),
            orders_reserved: None,
        }
    }
}

/// An upper estimate of the bytes in the tables of one state machine with these limits. `tests/definition/capacity.rs`
/// compares it with the real allocations.
pub fn state_bytes(bounds: &Bounds, risk: &RiskBounds) -> u64 {
    let position_counts = if risk.positions_max == 0 { 0 } else { 2 * (u64::from(INSTRUMENTS_MAX) + 1) };
    tables_bytes(&tables(bounds, risk)) + positions_bytes(risk) + position_counts + balances_bytes(bounds, risk)
}

/// Upper estimates for the tables that a raise of capacities allocates anew.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Growth {
    /// The tables' address space, without the list of balances, which is mostly unused.
    pub allocated_bytes: u64,
    /// The part of `allocated_bytes` that the raise writes.
    pub written_bytes: u64,
}

impl Growth {
    pub fn between((old_bounds, old_risk): (&Bounds, &RiskBounds), (bounds, risk): (&Bounds, &RiskBounds)) -> Self {
        let mut bytes = 0;
        for (old, new) in tables(old_bounds, old_risk).into_iter().zip(tables(bounds, risk)) {
            if new != old {
                bytes += tables_bytes(&[new]);
            }
        }
        if risk.positions_max != old_risk.positions_max {
            bytes += positions_bytes(risk);
        }
        let mut growth = Self { allocated_bytes: bytes, written_bytes: bytes };
        if risk.assets_max != old_risk.assets_max || bounds.firms_max != old_bounds.firms_max {
            // The index of balances has a row for each asset, which is first written when the asset is listed.
            let row_bytes = size_of::<u32>() as u64 * (u64::from(bounds.firms_max) + 1);
            growth.allocated_bytes += row_bytes * u64::from(risk.assets_max);
            growth.written_bytes += row_bytes * u64::from(old_risk.assets_max);
        }
        growth
    }
}

/// What the three slots for named rules, which release 0.4.0 lacks, take for each instrument and each firm.
const RULE_SLOTS_INSTRUMENT_BYTES: u64 = 3 * 105;
const RULE_SLOTS_FIRM_BYTES: u64 = 3 * 81;

/// The tables whose size is proportional to one capacity, for [`tables_bytes`].
fn tables(bounds: &Bounds, risk: &RiskBounds) -> [(u32, u64); 7] {
    [
        (bounds.open_orders_max, 275),
        (bounds.price_levels_max, 540),
        (bounds.instruments_max, 1_853 + RULE_SLOTS_INSTRUMENT_BYTES),
        (bounds.sessions_max, 2_288),
        (bounds.firms_max, 817 + RULE_SLOTS_FIRM_BYTES),
        (risk.trades_max, 80),
        (risk.protections_max, 96),
    ]
}

/// Each table is given as its number of entries, and the bytes of one.
fn tables_bytes(tables: &[(u32, u64)]) -> u64 {
    tables.iter().map(|&(entries, entry_bytes)| u64::from(entries) * entry_bytes).sum()
}

/// The position table has a power of two of entries, and is at most half full.
fn positions_bytes(risk: &RiskBounds) -> u64 {
    64 * (2 * u64::from(risk.positions_max)).next_power_of_two()
}

/// The part of [`state_bytes`] for balances. It is reached only if every account has held every asset.
pub fn balances_bytes(bounds: &Bounds, risk: &RiskBounds) -> u64 {
    const BALANCE_BYTES: u64 = 37;
    const ASSET_BYTES: u64 = 128;
    let accounts = u64::from(bounds.firms_max) + 1;
    u64::from(risk.assets_max) * (ASSET_BYTES + accounts * BALANCE_BYTES)
}

/// The memory without which a node stops at these limits. An upgraded node must accept every log that release 0.3.0
/// accepted, so this is that release's estimate, or that of 0.4.0 once `assets_max` has been raised. Never raise it.
pub fn state_bytes_required(bounds: &Bounds, risk: &RiskBounds) -> u64 {
    if risk.has_raised_assets() {
        let rule_slots =
            [(bounds.instruments_max, RULE_SLOTS_INSTRUMENT_BYTES), (bounds.firms_max, RULE_SLOTS_FIRM_BYTES)];
        return state_bytes(bounds, risk) - tables_bytes(&rule_slots);
    }
    let tables = [
        (bounds.open_orders_max, 190),
        (bounds.price_levels_max, 540),
        (bounds.instruments_max, 1_650),
        (bounds.sessions_max, 2_128),
        (bounds.firms_max, 741),
        (risk.trades_max, 80),
        (risk.protections_max, 96),
    ];
    tables_bytes(&tables) + positions_bytes(risk)
}

impl Capacity {
    /// Checks that the tables for these limits fit.
    pub fn check(&self, bounds: &Bounds, risk: &RiskBounds) -> Result<(), TooSmall> {
        let needed_bytes = state_bytes_required(bounds, risk);
        let held_bytes = self.state_bytes_max;
        if needed_bytes > held_bytes {
            return Err(TooSmall { needed_bytes, held_bytes });
        }
        Ok(())
    }

    /// The feature with this number and name, if the binary supports it.
    pub(crate) fn feature(&self, number: u32, name: &[u8]) -> Option<&'static Feature> {
        let feature = Feature::of_number(number).filter(|_| number <= self.features_max);
        feature.filter(|feature| feature.name.as_bytes() == name)
    }
}

/// The venue's capacity limits, as set in the log; all 0 before the first `SetBounds`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Bounds {
    pub open_orders_max: u32,
    pub instruments_max: u32,
    pub sessions_max: u32,
    pub firms_max: u32,
    pub price_levels_max: u32,
}

impl Bounds {
    pub(crate) fn of(body: &ArchivedSetBounds) -> Self {
        Self {
            open_orders_max: body.open_orders_max.to_native(),
            instruments_max: body.instruments_max.to_native(),
            sessions_max: body.sessions_max.to_native(),
            firms_max: body.firms_max.to_native(),
            price_levels_max: body.price_levels_max.to_native(),
        }
    }

    /// Each limit as (name, value, hard maximum).
    pub fn rows(&self) -> [(&'static str, u32, u32); 5] {
        [
            ("open_orders_max", self.open_orders_max, ORDERS_MAX),
            ("instruments_max", self.instruments_max, INSTRUMENTS_MAX),
            ("sessions_max", self.sessions_max, SESSIONS_MAX),
            ("firms_max", self.firms_max, FIRMS_MAX),
            ("price_levels_max", self.price_levels_max, LEVELS_MAX),
        ]
    }

    /// Returns whether these limits may replace `before`: none may be 0, above its hard maximum, or
    /// lower than before.
    pub(crate) fn may_follow(&self, before: &Self) -> bool {
        let mut rows = self.rows().into_iter().zip(before.rows());
        rows.all(|((_, now, max), (_, then, _))| (then.max(1)..=max).contains(&now))
    }
}
