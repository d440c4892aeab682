//! The checks that new orders and replacements share.
//!
//! The first check that fails determines the reject reason. `docs/reference/matching.md`, "Order entry",
//! lists them in order.

use crate::book::Limit;
use crate::book::ladder::market_tick;
use crate::book::pool::lane;
use crate::matching::request::options::{Options, StopKind};
use crate::matching::request::reject::cold;
use crate::state::definition::instrument::Instrument;
use crate::state::features::registry::FeatureId;
use crate::state::features::values::Features;
use crate::state::machine::StateMachine;
use crate::state::market::book_kind::BookKind;
use crate::state::market::trading_state::TradingState;
use core::hint::select_unpredictable;
use lockstep_record::event::RejectReason;
use lockstep_record::ouch::{
    BLANK, CrossType, OrderCapacity, OrderDisplay, OrderSide, TimeInForce, cross, customer, display, flag, post_only,
    price_type, self_trade, tif,
};
use lockstep_record::{Locate, PartTag, Price, Quantity, Side, Timestamp};

/// Seconds in a day. ExpireTime must be lower.
const SECONDS_PER_DAY: u32 = 86_400;

/// The values that a new order and a replacement have in common, before validation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OrderRequest {
    pub price: i64,
    /// Total quantity of the replace chain.
    pub quantity: Quantity,
    pub side: u8,
    pub time_in_force: u8,
    pub display: u8,
    pub capacity: u8,
    pub intermarket_sweep: u8,
    pub cross_type: u8,
    /// True for a replacement. It keeps its cross type in every trading state.
    pub replaces: bool,
    /// The original order's deadline, for a replacement with time in force `6` that specifies no
    /// new one.
    pub inherited_deadline: Option<Timestamp>,
}

/// The letters of an [`OrderRequest`] that has passed the checks. They are not in [`Admitted`], which is copied on the
/// order path, because only the order's `Detail` needs them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Letters {
    pub side: OrderSide,
    pub time_in_force: TimeInForce,
    pub display: OrderDisplay,
    pub capacity: OrderCapacity,
    pub cross_type: CrossType,
}

/// An order that has passed the checks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Admitted {
    pub side: Side,
    pub limit: Limit,
    /// The tick at which a remainder rests. `None` if the order may not rest.
    pub rests_at: Option<u32>,
    pub hidden: bool,
    /// The book in which it rests.
    pub book: BookKind,
    /// True if the order trades with the book before it rests. Otherwise it can first trade in the next auction.
    pub takes: bool,
    /// True if the order is cancelled whole instead of taking from the book.
    pub post_only: bool,
    /// When the order expires; 0 = no expiry time.
    pub deadline: Timestamp,
    /// Maximum displayed quantity; 0 = fully displayed.
    pub max_floor: Quantity,
    /// Maximum random deviation of the displayed quantity from `max_floor`, in either direction.
    pub random_reserves: Quantity,
    /// True for a stop order, which is held until it triggers.
    pub stop: bool,
    /// True for a pegged order, which follows the displayed quote.
    pub peg: bool,
}

impl Admitted {
    /// The side, if it is a stop order.
    #[inline(always)]
    pub fn stop_side(&self) -> Option<Side> {
        self.stop.then_some(self.side)
    }

    /// Returns whether the order needs an extension or a deadline when it rests.
    #[inline(always)]
    pub fn is_extended(&self) -> bool {
        self.deadline != Timestamp(0) || !self.max_floor.is_zero()
    }

    /// The least that an iceberg order displays, apart from its last slice; 0 for any other order.
    #[inline(always)]
    pub fn slice_min(&self) -> Quantity {
        self.max_floor - self.random_reserves
    }

    /// The ladder on which the order would rest.
    #[inline(always)]
    pub fn lane(&self) -> usize {
        lane(self.side, self.hidden)
    }
}

impl StateMachine {
    /// Checks the values that orders and replacements share.
    #[inline(always)]
    pub(crate) fn check_request(
        &self,
        id: Locate,
        request: &OrderRequest,
        options: &Options,
    ) -> Result<(Admitted, Letters), RejectReason> {
        let instrument = self.instruments.get(id);
        let Some(order_side) = OrderSide::from_u8(request.side) else {
            return Err(RejectReason::InvalidSide);
        };
        let buys = order_side == OrderSide::Buy;
        // There is no branch on the side, because it would be unpredictable.
        let side = select_unpredictable(buys, Side::Buy, Side::Sell);
        if options.has(PartTag::CASH_ORDER_QUANTITY) {
            self.check_amount(id, request.price, buys && !request.replaces, options)?;
        }
        let lot = instrument.lot_size;
        let in_range = (1..=self.features.fast_quantity_max).contains(&request.quantity.0)
            || self.takes_quantity(id, request.quantity);
        if !in_range || (lot != Quantity(1) && !request.quantity.is_multiple_of(lot)) {
            return Err(RejectReason::InvalidQuantity);
        }
        let Some(time_in_force) = TimeInForce::from_u8(request.time_in_force) else {
            return Err(cold(RejectReason::InvalidTimeInForce));
        };
        let immediate = time_in_force == TimeInForce::Ioc;
        if immediate && instrument.state.accumulates() {
            return Err(cold(RejectReason::IocNotAllowed));
        }
        let Some(deadline) = self.deadline_of(time_in_force, request, options) else {
            return Err(cold(RejectReason::InvalidExpiry));
        };
        let Some(capacity) = OrderCapacity::from_u8(request.capacity) else {
            return Err(cold(RejectReason::InvalidCapacity));
        };
        let cross_type = if request.cross_type == cross::CONTINUOUS {
            CrossType::Continuous
        } else {
            auction_cross_type(instrument.state, *request, options).ok_or(RejectReason::InvalidCrossOrder)?
        };
        let Some(display) = OrderDisplay::from_u8(request.display) else {
            return Err(RejectReason::InvalidDisplay);
        };
        if request.intermarket_sweep != flag::NO || options.any() {
            self.check_options(instrument, *request, options)?;
        }
        let (limit, tick) = self.check_price(instrument, request, options)?;
        let stop = options.any() && self.check_stop(instrument, request, options)?;
        let continuous = instrument.state == TradingState::Trading && cross_type == CrossType::Continuous;
        if instrument.collared {
            let plain = !stop && options.price_type == price_type::LIMIT;
            self.check_collar(id, side, plain.then_some(limit), cross_type)?;
        }
        let (rests_at, book) = if continuous {
            (tick.filter(|_| !immediate), BookKind::Continuous)
        } else {
            // A market order without a tick waits for the auction.
            let tick = tick.unwrap_or(market_tick(side));
            (Some(tick), auction_book(instrument.state, cross_type, limit))
        };
        let admitted = Admitted {
            side,
            limit,
            rests_at,
            hidden: display == OrderDisplay::Hidden,
            book,
            takes: continuous,
            post_only: options.post_only == post_only::YES,
            deadline,
            max_floor: options.max_floor,
            random_reserves: options.random_reserves,
            stop,
            peg: options.price_type != price_type::LIMIT,
        };
        Ok((admitted, Letters { side: order_side, time_in_force, display, capacity, cross_type }))
    }

    /// Returns whether the client has stated another scale than the instrument's. Then none of its numbers means what
    /// it should.
    #[inline(always)]
    pub(crate) fn has_other_scale(&self, id: Locate, options: &Options) -> bool {
        options.has(PartTag::ORDER_SCALE) && options.scale != self.directory.get(id).data.scale.to_bytes()
    }

    /// When the order expires. 0 unless its time in force is `6`, which needs exactly one of
    /// ExpireTime and the venue's ExpireDateTime. `None` if the options contradict the time in
    /// force.
    #[inline(always)]
    fn deadline_of(&self, time_in_force: TimeInForce, request: &OrderRequest, options: &Options) -> Option<Timestamp> {
        match time_in_force {
            TimeInForce::Day | TimeInForce::Gtc | TimeInForce::Ioc if !options.any() => Some(Timestamp(0)),
            TimeInForce::Day | TimeInForce::Gtc | TimeInForce::Ioc => {
                let none = options.expire_time == 0 && options.expire_date_time == 0;
                none.then_some(Timestamp(0))
            }
            TimeInForce::Gtd => self.good_till(request, options),
        }
    }

    #[inline(always)]
    fn good_till(&self, request: &OrderRequest, options: &Options) -> Option<Timestamp> {
        let now = self.applied.timestamp.0;
        if let Some(inherited) = request.inherited_deadline {
            return Some(inherited);
        }
        let deadline = match (options.expire_time, options.expire_date_time) {
            (seconds @ 1..SECONDS_PER_DAY, 0) => now.saturating_add(u64::from(seconds) * 1_000_000_000),
            (0, date_time) if date_time > now => date_time,
            _ => return None,
        };
        Some(Timestamp(deadline))
    }

    /// The checks that only an order with options or an intermarket sweep can fail.
    fn check_options(
        &self,
        instrument: &Instrument,
        request: OrderRequest,
        options: &Options,
    ) -> Result<(), RejectReason> {
        let lot = instrument.lot_size;
        let id = Locate(instrument.book.id);
        let floor = options.max_floor;
        let market = Price(request.price).is_market();
        let auction = request.cross_type != cross::CONTINUOUS;
        let plain = request.time_in_force == tif::IOC || request.display == display::HIDDEN || market || auction;
        let random = options.random_reserves;
        // The largest total quantity that `displays_max` refreshes of the smallest size can cover.
        let shown = u64::from(floor.saturating_sub(random)) * self.value_at(FeatureId::DisplaysMax, id);
        let bad = plain || !floor.is_multiple_of(lot) || shown < u64::from(request.quantity);
        let odd = !random.is_zero() && (random >= floor || !random.is_multiple_of(lot));
        if (!floor.is_zero() && bad) || odd {
            return Err(RejectReason::InvalidMaxFloor);
        }
        let continuous = instrument.state == TradingState::Trading && !auction;
        self.check_peg(&request, options, instrument.tick_size, continuous)?;
        if options.has(PartTag::ROUTE) {
            return Err(RejectReason::RoutingNotAllowed);
        }
        if request.intermarket_sweep != flag::NO {
            return Err(RejectReason::IsoNotAllowed);
        }
        if options.post_only == post_only::YES && (request.time_in_force == tif::IOC || auction) {
            return Err(cold(RejectReason::InvalidPostOnly));
        }
        let min = options.min_quantity;
        let immediate = request.time_in_force == tif::IOC;
        if !min.is_zero() && (!immediate || min > request.quantity || !min.is_multiple_of(lot)) {
            return Err(RejectReason::InvalidMinQuantity);
        }
        Ok(())
    }

    /// Returns whether an instrument's own limit allows a quantity that failed the fast-path check.
    #[cold]
    fn takes_quantity(&self, id: Locate, quantity: Quantity) -> bool {
        !quantity.is_zero() && quantity <= self.quantity_max_at(id)
    }

    /// Returns whether a price is on the instrument's grid and at most its `price_max`. Ignores tick bands.
    #[cold]
    pub(crate) fn is_valid_price(&self, instrument: &Instrument, price: i64) -> bool {
        let price_max = self.price_max_at(Locate(instrument.book.id));
        instrument.grid().contains(price) && price <= price_max.cast_signed()
    }

    /// Returns the limit, and its tick unless it is a market order.
    #[inline(always)]
    fn check_price(
        &self,
        instrument: &Instrument,
        request: &OrderRequest,
        options: &Options,
    ) -> Result<(Limit, Option<u32>), RejectReason> {
        // The origin is not positive, so a price is never above its height.
        let height = instrument.grid().height(request.price);
        if height > self.features.fast_price_max {
            let scale = self.directory.get(Locate(instrument.book.id)).data.scale;
            if Price(request.price).means_market(scale) && options.post_only != post_only::YES {
                return Ok((Limit::Market, None));
            }
            if !self.is_valid_price(instrument, request.price) {
                return Err(RejectReason::InvalidPrice);
            }
        }
        let tick_size = u64::from(instrument.tick_size);
        let bands = || self.ticks.get(Locate(instrument.book.id));
        if height == 0 || !height.is_multiple_of(tick_size) || (instrument.banded && !bands().allows(request.price)) {
            return Err(RejectReason::InvalidPrice);
        }
        // PRICE_CEILING is within a tick's range.
        let tick = (height / tick_size) as u32;
        Ok((Limit::Tick(tick), Some(tick)))
    }
}

/// The cross type of an order for one auction. `None` if the letter is unknown, or if the order's other values or the
/// trading state rule it out.
#[cold]
fn auction_cross_type(state: TradingState, request: OrderRequest, options: &Options) -> Option<CrossType> {
    let cross_type = CrossType::from_u8(request.cross_type)?;
    let waits = options.stop_kind() != Some(StopKind::None);
    let plain = request.time_in_force == tif::DAY && !waits;
    (plain && (request.replaces || state.takes_cross_type(cross_type))).then_some(cross_type)
}

/// The book for an order that cannot trade immediately.
#[cold]
fn auction_book(state: TradingState, cross_type: CrossType, limit: Limit) -> BookKind {
    match cross_type {
        CrossType::Closing => BookKind::Close,
        CrossType::Opening | CrossType::Halt => BookKind::Call,
        CrossType::Continuous if limit != Limit::Market => BookKind::Continuous,
        CrossType::Continuous if state == TradingState::ClosingAuction => BookKind::Close,
        CrossType::Continuous => BookKind::Call,
    }
}

impl Options<'_> {
    /// Returns whether an option is unsupported, or needs a feature that is not active.
    #[inline(always)]
    pub(crate) fn unsupported(&self, features: &Features) -> bool {
        self.any() && self.has_unsupported_value(features)
    }

    /// This is a function of its own, so that an order without options makes no call.
    fn has_unsupported_value(&self, features: &Features) -> bool {
        // The pattern has no `..`, so that a new option does not compile until it is in one of these groups.
        let Self {
            // These are checked here.
            customer_type,
            discretion_price,
            discretion_price_type,
            discretion_peg_offset,
            post_only,
            trade_now,
            handle_inst,
            shares_located,
            self_trade_prevention,
            attributed,
            keep_priority,
            stop_kind: _,
            // The others allow any value, or are checked together with the order, as in `check_options`.
            firm: _,
            min_quantity: _,
            max_floor: _,
            price_type: _,
            peg_offset: _,
            random_reserves: _,
            route: _,
            expire_time: _,
            group_id: _,
            locate_broker: _,
            side: _,
            user_ref_idx: _,
            stop_price: _,
            trail_offset: _,
            expire_date_time: _,
            cash_order_quantity: _,
            scale: _,
            long_client_order_id: _,
            present: _,
            faulty: _,
        } = self;
        *discretion_price != 0
            || *discretion_price_type != price_type::LIMIT
            || *discretion_peg_offset != 0
            || !matches!(*post_only, post_only::YES | post_only::NO)
            || !matches!(
                *self_trade_prevention,
                0 | self_trade::CANCEL_NEWEST
                    | self_trade::CANCEL_OLDEST
                    | self_trade::CANCEL_BOTH
                    | self_trade::DECREMENT
            )
            || (self.has(PartTag::SELF_TRADE_PREVENTION) && *self_trade_prevention == 0)
            || *handle_inst != BLANK
            || !(matches!(*customer_type, customer::RETAIL | customer::NOT_RETAIL | BLANK)
                || (*customer_type == customer::PROFESSIONAL && features.professional_customers))
            || !matches!(*trade_now, flag::YES | flag::NO | BLANK)
            || !matches!(*shares_located, flag::YES | flag::NO)
            || !matches!(*attributed, flag::YES | flag::NO)
            || !matches!(*keep_priority, flag::YES | flag::NO)
            || self.stop_kind().is_none()
    }
}
