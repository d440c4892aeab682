//! The rules of matching and order entry that a venue may choose or change, as one value in the state.
//!
//! They are in the state and not in the configuration, because a replay must use the rules of that time. Only the log
//! can change them (`rules/feature.rs`), and only those in the registry (`registry.rs`).
//!
//! These values judge new requests. What exists already is compared with `PRICE_CEILING` and `QUANTITY_CEILING`.

use crate::state::registry::{PRICE_CEILING, QUANTITY_CEILING};

/// The rules in force.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Features {
    /// Names the set of active features and their values; 0 = none is active (`active.rs`).
    pub set_version: u64,
    /// Highest limit price of a new order, in 1/10,000.
    pub price_max: u64,
    /// Most shares of a new order.
    pub quantity_max: u32,
    /// Highest number of displays that a reserve order may need. This bounds how many trades one aggressor can cause.
    pub displays_max: u32,
    /// Highest number of price levels that an order with a minimum quantity may visit. Where single orders matter, the
    /// highest number of orders.
    pub looks_max: u32,
    /// Highest number of orders that a request may visit, or cancel, before other records have their turn.
    pub sweep_first: u32,
    /// The cost that each later slice may have: 1 for an order that is visited, `sweep_cancel_cost` for one that is
    /// cancelled.
    pub sweep_slice: u32,
    pub sweep_cancel_cost: u32,
    /// Highest numbers of such cancels in progress: of one session, and of all sessions. If they are reached, a Mass
    /// Cancel is rejected, and a connection that ends has its orders cancelled at once.
    pub sweeps_of_session_max: u32,
    pub sweeps_max: u32,
    /// A post-only order that would trade rests at the next price, instead of being cancelled.
    pub post_only_reprice: bool,
    /// An instrument's allocation may change on an open day while it has orders.
    pub live_allocation: bool,
    /// The smallest percentage of its first quantity to which a client may reduce an order; below it, the order is
    /// cancelled. 0 = no limit.
    pub reduced_percent_min: u32,
    /// Most ticks by which a post-only order may be repriced.
    pub reprice_ticks_max: u32,
    /// Orders can have the customer type `P`. Without this there are no such orders.
    pub professional_customers: bool,
    /// Orders can show their firm to the other side of a trade, and sessions can have a protocol level above 0.
    pub attribution: bool,
    /// Most executions of one aggressor, including those that self-trade prevention replaces. Also the work after which
    /// a record starts no further triggered order (`rules/settle.rs`).
    pub work_max: u32,
    #[cfg(feature = "future")]
    pub orders_max: u32,
    /// Quantities and prices up to these are below the highest values of the venue and of all instruments. So an order needs
    /// one comparison, and a search for its instrument's own value only above them. Calculated.
    pub(crate) quantity_passes: u32,
    pub(crate) price_passes: u64,
}

impl Default for Features {
    fn default() -> Self {
        Self {
            set_version: 0,
            // OUCH 5.0: 199,999.9900.
            price_max: PRICE_CEILING,
            quantity_max: QUANTITY_CEILING,
            displays_max: 100,
            looks_max: 1_000,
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
            #[cfg(feature = "future")]
            orders_max: u32::MAX,
            quantity_passes: QUANTITY_CEILING,
            price_passes: PRICE_CEILING,
        }
    }
}

const _: () = assert!(PRICE_CEILING <= crate::book::TICK_MAX as u64);
