//! Views of live orders: by price level, by book and by session.

use crate::book::TICK_MAX;
use crate::book::pool::lane;
use crate::state::machine::StateMachine;
use crate::state::market::book_kind::BookKind;
use crate::state::sessions::session::{owner_ref, owner_session};
use lockstep_record::event::UserRef;
use lockstep_record::{
    ClientOrderId, FirmId, InstrumentId, Locate, OrderReference, Price, Quantity, SessionId, Side, Timestamp,
};

/// One price level.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LevelView {
    pub price: Price,
    /// Open quantity.
    pub quantity: u64,
    pub order_count: u32,
}

/// One price level, whose orders are counted only up to a limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DepthView {
    pub price: Price,
    /// Open quantity.
    pub quantity: u64,
    /// Number of orders. `None` if there are more than the limit.
    pub order_count: Option<u32>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OrderView {
    pub session: SessionId,
    pub user_ref: UserRef,
    pub instrument: InstrumentId,
    pub reference: OrderReference,
    /// OUCH side: `B`, `S`, `T` or `E`.
    pub side: u8,
    /// 200,000: a market order that waits for an auction.
    pub price: Price,
    /// Open quantity, including the reserve.
    pub open: Quantity,
    /// Open quantity that can trade now; the rest is the reserve.
    pub shown: Quantity,
    /// Quantity that is visible to the market: 0 for hidden, auction-only and market orders and for
    /// waiting stops. A reserve is not displayed even during an auction, in which it takes part.
    pub displayed: Quantity,
    /// The reference on the market data feed. It differs from `reference` once an iceberg order has been refreshed.
    pub display_reference: OrderReference,
    /// Maximum displayed quantity; 0 = fully displayed.
    pub max_floor: Quantity,
    /// Executed quantity, cumulative over the replace chain.
    pub executed: Quantity,
    pub time_in_force: u8,
    pub display: u8,
    /// OUCH cross type: `N`, or the code of the order's auction.
    pub cross_type: u8,
    pub firm: FirmId,
    pub client_order_id: [u8; 14],
    /// The OUCH option LongClOrdID.
    pub long_client_order_id: ClientOrderId,
    /// When it expires; 0 = no expiry time.
    pub deadline: Timestamp,
    /// True for GTC and GTD orders.
    pub outlives_day: bool,
    /// True if it has expired or was cancelled, and only waits for its removal.
    pub has_expired: bool,
    /// The current trigger price, if it is a waiting stop.
    pub trigger: Option<Price>,
}

impl StateMachine {
    /// Returns whether the removal of cancelled or expired orders is in progress anywhere in the venue. Meanwhile
    /// counts, price levels and holds may include orders that can no longer trade.
    pub fn is_removing_orders(&self) -> bool {
        let has_canceled = self.pending_cancels.any() || self.may_have_overdue_sessions();
        let has_expired = self.expiry.day_reference != 0
            || self.first_timed_out().is_some()
            || self.expiry.draining().any(|id| self.is_draining(id));
        self.day.open && (has_canceled || has_expired)
    }

    /// Displayed price levels of one side, best first. Empty if the instrument is not defined.
    pub fn depth(&self, id: InstrumentId, side: Side) -> impl Iterator<Item = LevelView> + '_ {
        let id = self.instruments.locate(id);
        let defined = self.instruments.in_bounds(id).then(|| self.instruments.get(id));
        defined.into_iter().flat_map(move |instrument| {
            let levels = crate::book::depth(&self.pool, &instrument.book, lane(side, false));
            levels.map(|(tick, quantity, order_count)| LevelView {
                price: Price(instrument.grid().price(tick)),
                quantity,
                order_count,
            })
        })
    }

    /// Displayed price levels of one side that are worse than a price, best first (`None`: all levels). There need not
    /// be a level at that price. At most `orders_max` orders are visited to count them: the list ends before a level
    /// that would need more, but has at least one level.
    pub fn depth_after(
        &self,
        id: InstrumentId,
        side: Side,
        behind: Option<Price>,
        orders_max: u32,
    ) -> impl Iterator<Item = DepthView> + '_ {
        let id = self.instruments.locate(id);
        let instrument = self.instruments.is_defined(id).then(|| self.instruments.get(id));
        let lane = lane(side, false);
        let mut left = orders_max;
        let mut at = None;
        let mut behind = behind.zip(instrument).map(|(price, instrument)| match side {
            Side::Buy => instrument.grid().tick_up(price.0),
            Side::Sell => instrument.grid().tick(price.0),
        });
        core::iter::from_fn(move || {
            let book = &instrument?.book;
            let (level, tick) = match behind.take() {
                // No bid is below tick 0, and no ask is above the highest price.
                Some(0) if side == Side::Buy => return None,
                Some(tick) if tick < TICK_MAX => self.pool.level_behind(book, lane, tick)?,
                Some(_) if side == Side::Sell => return None,
                _ => self.pool.next_level(book, lane, at)?,
            };
            let is_first = left == orders_max;
            let orders = self.pool.level_orders(level).take(left as usize + 1);
            let walked = orders.count() as u32;
            if left == 0 || (walked > left && !is_first) {
                return None;
            }
            let order_count = (walked <= left).then_some(walked);
            left -= walked.min(left);
            at = Some(level);
            Some(DepthView {
                price: Price(instrument?.grid().price(tick)),
                quantity: self.pool.level(level).quantity,
                order_count,
            })
        })
    }

    /// Live orders of one side in order of priority: displayed ones, then hidden ones; then in the same way those for
    /// the next auction only, and those for the closing auction only. At the end, the pegged orders that have a price
    /// now, with that price. Empty if the instrument is not defined.
    pub fn book_orders(&self, id: InstrumentId, side: Side) -> impl Iterator<Item = OrderView> + '_ {
        let id = self.instruments.locate(id);
        let defined = self.instruments.in_bounds(id).then(|| self.instruments.get(id));
        let ladders = defined.into_iter().flat_map(move |instrument| {
            let id = Locate(instrument.book.id);
            BookKind::ALL.into_iter().flat_map(move |book_kind| {
                let book = self.instruments.book(id, book_kind);
                [false, true].map(|hidden| (book, lane(side, hidden)))
            })
        });
        ladders
            .flat_map(move |(book, lane)| {
                let mut at = None;
                let levels = core::iter::from_fn(move || {
                    let (level, _) = self.pool.next_level(book, lane, at)?;
                    at = Some(level);
                    Some(level)
                });
                levels.flat_map(|level| self.pool.level_orders(level)).map(|slot| self.order_view(slot))
            })
            .chain(self.pegged_orders(id, side))
    }

    fn pegged_orders(&self, id: Locate, side: Side) -> impl Iterator<Item = OrderView> + '_ {
        let pegged = self.instruments.is_defined(id) && self.pegs.any_of(id.0);
        let mut walk = pegged.then(|| self.pegs.walk(id.0, self.peg_inputs(id, side)));
        core::iter::from_fn(move || {
            let priced = self.pegs.next(walk.as_mut()?)?;
            Some(OrderView {
                price: Price(self.instruments.get(id).grid().price(priced.tick)),
                ..self.order_view(priced.slot)
            })
        })
    }

    /// The live order of a session with this user reference.
    pub fn open_order(&self, id: SessionId, user_ref: UserRef) -> Option<OrderView> {
        self.sessions.find(id)?;
        let owner = crate::state::sessions::session::owner(id, user_ref.index);
        let slot = self.pool.find(owner, user_ref.number);
        (slot != crate::table::NONE).then(|| self.order_view(slot))
    }

    /// A session's live orders, oldest order reference first.
    pub fn open_orders(&self, id: SessionId) -> impl Iterator<Item = OrderView> + '_ {
        let mut slot = self.sessions.find(id).map_or(crate::table::NONE, |session| session.first_order);
        core::iter::from_fn(move || {
            if slot == crate::table::NONE {
                return None;
            }
            let view = self.order_view(slot);
            slot = self.details[slot as usize].next;
            Some(view)
        })
    }

    /// The session's live orders after a given one. If there is none, or it is no longer live, from the oldest on.
    pub fn open_orders_after(&self, id: SessionId, at: Option<UserRef>) -> impl Iterator<Item = OrderView> + '_ {
        let defined = self.sessions.find(id);
        let at = match at {
            Some(at) if defined.is_some() => {
                self.pool.find(crate::state::sessions::session::owner(id, at.index), at.number)
            }
            _ => crate::table::NONE,
        };
        let mut slot = if at == crate::table::NONE {
            defined.map_or(crate::table::NONE, |session| session.first_order)
        } else {
            self.details[at as usize].next
        };
        core::iter::from_fn(move || {
            if slot == crate::table::NONE {
                return None;
            }
            let view = self.order_view(slot);
            slot = self.details[slot as usize].next;
            Some(view)
        })
    }

    pub(super) fn order_view(&self, slot: u32) -> OrderView {
        let order = self.pool.order(slot);
        let detail = &self.details[slot as usize];
        let instrument = self.instruments.id(order.instrument());
        let max_floor = self.extensions.of(detail.extension).max_floor;
        OrderView {
            session: owner_session(order.owner),
            user_ref: owner_ref(order.owner, order.number),
            instrument,
            reference: OrderReference(detail.reference),
            side: detail.side as u8,
            price: Price(self.price_of(slot)),
            open: self.open_of(slot),
            shown: order.open,
            displayed: self.displayed_of(slot),
            display_reference: self.display_reference(slot),
            max_floor,
            executed: order.executed,
            time_in_force: detail.time_in_force as u8,
            display: detail.display as u8,
            cross_type: detail.cross_type as u8,
            firm: detail.firm(),
            client_order_id: detail.client_order_id,
            long_client_order_id: self.client_order_id_of(slot),
            deadline: self.deadline_at(slot),
            outlives_day: detail.outlives_day(),
            has_expired: self.is_expired(slot),
            trigger: self.trigger_price(slot),
        }
    }
}
