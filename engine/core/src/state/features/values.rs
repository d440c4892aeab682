//! The parameters of matching and order entry that a venue may choose or change, as one value in the state.
//!
//! The parameters are in the state and not in the configuration, because a replay must use the values that
//! were in force at the time. Only the log can change them (`matching/features/feature.rs`), and only those in
//! the registry (`registry.rs`).
//!
//! These values apply to new requests. Existing orders are checked against `PRICE_CEILING` and
//! `QUANTITY_CEILING`.

use crate::state::price::PRICE_CEILING;

/// Hard maximum of an order's quantity over its replace chain, in its instrument's units. Rankings store it as an
/// `i32`.
pub const QUANTITY_CEILING: u32 = i32::MAX as u32;
/// The largest quantity that OUCH 5.0 allows, and so the default for an instrument with the default scale.
pub const OUCH_QUANTITY_MAX: u32 = 999_999;
/// Maximum number of order rules in force.
pub const RULE_SLOTS: usize = 4;

/// The feature values in force.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Features {
    /// Hash of the active features and their values; 0 = none is active (`active.rs`).
    pub set_version: u64,
    /// Highest limit price of a new order, in 1/10,000.
    pub price_max: u64,
    /// Maximum quantity of a new order.
    pub quantity_max: u32,
    /// Maximum number of tranches that a reserve order may need. This limits how many trades one
    /// aggressor can cause.
    pub displays_max: u32,
    /// Scan limit of a minimum-quantity check: the number of price levels, or of orders where they
    /// are scanned individually.
    pub scan_limit: u32,
    /// Maximum number of orders that the first slice of a sweep may visit or cancel.
    pub sweep_first: u32,
    /// Budget of each later slice. Visiting an order costs 1, and cancelling one costs
    /// `sweep_cancel_cost`.
    pub sweep_slice: u32,
    pub sweep_cancel_cost: u32,
    /// Maximum numbers of sweeps in progress, per session and in total. At the limit a Mass Cancel
    /// is rejected, and cancel-on-disconnect cancels all orders in one step. With `corrections_0_4` they limit only
    /// the pending Mass Cancels.
    pub sweeps_of_session_max: u32,
    pub sweeps_max: u32,
    /// A post-only order that would trade rests at the next price, instead of being cancelled.
    pub post_only_reprice: bool,
    /// An instrument's allocation may change on an open day while it has orders.
    pub live_allocation: bool,
    /// The smallest percentage of its initial quantity to which a client may reduce an order; below
    /// it, the order is cancelled. 0 = no limit.
    pub reduced_percent_min: u32,
    /// Maximum number of ticks by which a post-only order may be repriced.
    pub reprice_ticks_max: u32,
    /// Orders can have the customer type `P`. Without this there are no such orders.
    pub professional_customers: bool,
    /// Orders can show their firm to the other side of a trade, and sessions can have a protocol level above 0.
    pub attribution: bool,
    /// Maximum number of executions per aggressor, including prevented self-trades. Also the work
    /// budget after which a record activates no further triggered order (`matching/execution/cascade.rs`).
    pub work_max: u32,
    /// Operators can define order rules (`matching/features/deployment.rs`).
    pub rules: bool,
    /// The number of the order rule in force in each slot; 0 = none.
    pub order_rules: [u32; RULE_SLOTS],
    /// Derived: whether any slot has a rule, so that an order without rules needs one comparison.
    pub(crate) has_order_rule: bool,
    /// Rejected has a distinct reason instead of `Other` (`matching/request/reject.rs`).
    pub reject_reasons: bool,
    /// The market data feed reports the venue's status. Matching does not depend on it.
    pub market_status: bool,
    /// Firms can have balances, and instruments can be funded.
    pub funds: bool,
    /// Instruments can have a position limit, a highest price and a minimum notional.
    pub instrument_limits: bool,
    /// The price grid of a live book can be extended, settlement prices are published, and a broken trade is no last
    /// price.
    pub live_prices: bool,
    /// The top 8 bits of order references and match numbers (`matching/cluster/partition.rs`); 0 = the venue is one
    /// cluster.
    pub partition: u8,
    /// All changes of matching in release 0.3.0 (decision 0129).
    pub corrections_0_3: bool,
    /// Order rules can have version 2 of the language (decision 0137).
    pub rules_2: bool,
    /// All changes of matching in release 0.4.0 (decisions 0141, 0142 and 0146).
    pub corrections_0_4: bool,
    /// All changes of matching in release 0.5.0 (decision 0166).
    pub corrections_0_5: bool,
    /// Order rules can have names, and operators can set their fields (decision 0175).
    pub named_rules: bool,
    #[cfg(feature = "future")]
    pub orders_max: u32,
    /// Derived fast-path limits: at most the limit of any instrument, in its units. An order
    /// within them needs one comparison and no override lookup.
    pub(crate) fast_quantity_max: u32,
    pub(crate) fast_price_max: u64,
}

impl Features {
    /// Sets the fast-path limits of a venue without instruments.
    pub(crate) fn reset_fast_limits(&mut self) {
        (self.fast_price_max, self.fast_quantity_max) = (self.price_max, self.quantity_max);
    }
}

impl Default for Features {
    fn default() -> Self {
        Self {
            set_version: 0,
            // OUCH 5.0: 199,999.9900.
            price_max: PRICE_CEILING,
            quantity_max: OUCH_QUANTITY_MAX,
            displays_max: 100,
            scan_limit: 1_000,
            sweep_first: 1_000,
            sweep_slice: 1_000,
            sweep_cancel_cost: 10,
            sweeps_of_session_max: 8,
            sweeps_max: 1_024,
            post_only_reprice: false,
            live_allocation: false,
            reduced_percent_min: 0,
            reprice_ticks_max: PRICE_CEILING as u32,
            professional_customers: false,
            attribution: false,
            work_max: 10_000,
            rules: false,
            order_rules: [0; RULE_SLOTS],
            has_order_rule: false,
            reject_reasons: false,
            market_status: false,
            funds: false,
            instrument_limits: false,
            live_prices: false,
            partition: 0,
            corrections_0_3: false,
            rules_2: false,
            corrections_0_4: false,
            corrections_0_5: false,
            named_rules: false,
            #[cfg(feature = "future")]
            orders_max: u32::MAX,
            fast_quantity_max: OUCH_QUANTITY_MAX,
            fast_price_max: PRICE_CEILING,
        }
    }
}

const _: () = assert!(PRICE_CEILING <= crate::book::TICK_MAX as u64);
