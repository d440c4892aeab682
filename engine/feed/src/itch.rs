//! Encodes the state machine's book events as ITCH 5.0 messages.
//!
//! It keeps nothing about orders, and does not allocate per message. **The bytes are a frozen format** (decision 0086).

use lockstep_core::{EntryState, StateMachine};
use lockstep_record::codes::trading_state;
use lockstep_record::event::{BookEvent, DisplayedOrder, Listing};
use lockstep_record::ouch::{flag, imbalance, side};
use lockstep_record::{Locate, OrderReference, Price, Quantity, Side};
use lockstep_wire::itch::{
    AddOrder, BrokenTrade, CrossTrade, Header, NetOrderImbalance, OrderCancel, OrderDelete, OrderExecuted,
    OrderExecutedWithPrice, OrderReplace, StockDirectory, SystemCode, SystemEvent, Trade, TradingAction, action_state,
    authenticity, scale_field,
};

/// Encodes a message of a type on the stack and passes it to `$write`.
macro_rules! emit {
    ($write:ident, $type:ident { $($fields:tt)* }) => {{
        let mut message = [0; $type::LENGTH];
        $type { $($fields)* }.encode(&mut message);
        $write(&message);
    }};
}

/// What the current day has reported of an instrument.
#[derive(Clone, Copy, Debug, Default)]
struct Reported {
    symbol: [u8; 8],
    /// The venue's letter for the trading state; 0 = none yet.
    state: u8,
}

/// A removed order whose replacement may be the next event.
#[derive(Clone, Copy, Debug)]
struct Replacing {
    locate: Locate,
    original: OrderReference,
    replacement: OrderReference,
}

/// What the feature `market_status` adds to the stream. A change takes effect at the end of its batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum MarketStatus {
    /// The feature is not active, so the bytes are those of release 0.1.0.
    #[default]
    Unreported,
    Open,
    /// The venue rejects all new orders.
    CancelOnly,
}

impl MarketStatus {
    #[inline]
    pub fn of(machine: &StateMachine) -> Self {
        if !machine.features().reports_market_status() {
            return Self::Unreported;
        }
        let is_disabled = machine.venue_entry() != EntryState::Enabled || machine.is_cancel_only();
        if is_disabled || machine.cancel_only_until().is_some() { Self::CancelOnly } else { Self::Open }
    }
}

/// Between batches, all of this follows from the state machine.
#[derive(Debug, Default)]
pub(crate) struct Encoder {
    /// By locate.
    instruments: Vec<Reported>,
    replacing: Option<Replacing>,
    pub status: MarketStatus,
    /// Since the day's midnight. Only 48 bits are encoded.
    pub time_ns: u64,
}

impl Encoder {
    pub fn resume(machine: &StateMachine) -> Self {
        let mut encoder = Self { status: MarketStatus::of(machine), ..Self::default() };
        for instrument in machine.instruments() {
            *encoder.reported(instrument.locate) =
                Reported { symbol: instrument.symbol, state: instrument.state as u8 };
        }
        encoder
    }

    /// A day begins. It reports every instrument again, and a locate may have another holder.
    pub fn begin_day(&mut self) {
        self.instruments.clear();
    }

    fn reported(&mut self, locate: Locate) -> &mut Reported {
        let at = locate.0 as usize;
        if self.instruments.len() <= at {
            self.instruments.resize(at + 1, Reported::default());
        }
        &mut self.instruments[at]
    }

    #[inline(always)]
    fn symbol(&self, locate: Locate) -> [u8; 8] {
        self.instruments[locate.0 as usize].symbol
    }

    #[inline(always)]
    pub fn header(&self, locate: Locate) -> Header {
        Header {
            locate: u16::try_from(locate.0).expect("instruments_max is at most 65,535"),
            tracking: 0,
            time_ns: self.time_ns,
        }
    }

    pub fn system(&self, code: SystemCode, write: &mut impl FnMut(&[u8])) {
        let header = self.header(BookEvent::VENUE);
        let code = code as u8;
        emit!(write, SystemEvent { header, code });
    }

    /// Reports a replaced order as deleted, if its replacement has not followed. Call it before any other message, and
    /// at the end of a batch.
    #[inline(always)]
    pub fn flush(&mut self, write: &mut impl FnMut(&[u8])) {
        if let Some(replacing) = self.replacing.take() {
            self.delete(replacing.locate, replacing.original, write);
        }
    }

    #[inline]
    pub fn encode(&mut self, locate: Locate, event: &BookEvent, write: &mut impl FnMut(&[u8])) {
        if let BookEvent::Added(order) = event {
            return self.add(locate, order, write);
        }
        self.flush(write);
        match *event {
            BookEvent::Deleted(reference) => self.delete(locate, reference, write),
            BookEvent::Replaced { original, replacement } => {
                self.replacing = Some(Replacing { locate, original, replacement });
            }
            BookEvent::Executed { reference, quantity, match_number } => emit!(
                write,
                OrderExecuted {
                    header: self.header(locate),
                    order_reference: reference,
                    shares: quantity.0,
                    match_number,
                }
            ),
            BookEvent::Reduced { reference, quantity } => {
                emit!(
                    write,
                    OrderCancel { header: self.header(locate), order_reference: reference, shares: quantity.0 }
                )
            }
            BookEvent::HiddenTrade { quantity, price, match_number } => emit!(
                write,
                Trade {
                    header: self.header(locate),
                    order_reference: OrderReference(0),
                    side: side::BUY,
                    shares: quantity.0,
                    stock: self.symbol(locate),
                    price: narrow(price),
                    match_number,
                }
            ),
            _ => self.encode_rare(locate, event, write),
        }
    }

    #[inline(always)]
    fn add(&mut self, locate: Locate, order: &DisplayedOrder, write: &mut impl FnMut(&[u8])) {
        let header = self.header(locate);
        let order_reference = order.reference;
        let shares = order.quantity.0;
        let price = narrow(order.price);
        let replaced = self.replacing.take_if(|it| it.replacement == order_reference);
        if let Some(replaced) = replaced {
            return emit!(
                write,
                OrderReplace { header, original_reference: replaced.original, order_reference, shares, price }
            );
        }
        self.flush(write);
        emit!(
            write,
            AddOrder {
                header,
                order_reference,
                side: if order.side == Side::Buy { side::BUY } else { side::SELL },
                shares,
                stock: self.symbol(locate),
                price,
            }
        );
    }

    #[inline(always)]
    fn delete(&self, locate: Locate, order: OrderReference, write: &mut impl FnMut(&[u8])) {
        emit!(write, OrderDelete { header: self.header(locate), order_reference: order });
    }

    /// The events that continuous trading does not cause.
    #[inline(never)]
    fn encode_rare(&mut self, locate: Locate, event: &BookEvent, write: &mut impl FnMut(&[u8])) {
        let header = self.header(locate);
        match *event {
            BookEvent::Listed(listing) => self.directory(locate, &listing, write),
            BookEvent::State(state) => self.trading_action(locate, state, write),
            BookEvent::Opened => self.system(SystemCode::StartOfMarketHours, write),
            BookEvent::Broken(match_number) => emit!(write, BrokenTrade { header, match_number }),
            BookEvent::AuctionExecuted { reference, quantity, price, match_number } => emit!(
                write,
                OrderExecutedWithPrice {
                    header,
                    order_reference: reference,
                    shares: quantity.0,
                    match_number,
                    // The volume comes with the Cross Trade message.
                    printable: flag::NO,
                    price: narrow(price),
                }
            ),
            BookEvent::Uncrossed { quantity, price, match_number, cross_type } => emit!(
                write,
                CrossTrade {
                    header,
                    shares: quantity,
                    stock: self.symbol(locate),
                    price: narrow(price),
                    match_number,
                    cross_type,
                }
            ),
            BookEvent::Indication { price, quantity, imbalance, imbalance_side, cross_type } => emit!(
                write,
                NetOrderImbalance {
                    header,
                    paired_shares: quantity,
                    imbalance_shares: imbalance,
                    // `O`: there are too few orders for a price.
                    imbalance_direction: if quantity == 0 { imbalance::INSUFFICIENT_ORDERS } else { imbalance_side },
                    stock: self.symbol(locate),
                    far_price: narrow(price),
                    near_price: narrow(price),
                    reference_price: narrow(price),
                    cross_type,
                    // Not available.
                    price_variation: b' ',
                }
            ),
            BookEvent::Added(_)
            | BookEvent::Deleted(_)
            | BookEvent::Replaced { .. }
            | BookEvent::Executed { .. }
            | BookEvent::Reduced { .. }
            | BookEvent::HiddenTrade { .. } => unreachable!("`encode` handles {event:?}"),
        }
    }

    /// Fields that this venue lacks are "not available".
    fn directory(&mut self, locate: Locate, listing: &Listing, write: &mut impl FnMut(&[u8])) {
        self.reported(locate).symbol = listing.symbol;
        emit!(
            write,
            StockDirectory {
                header: self.header(locate),
                stock: listing.symbol,
                market_category: b' ',
                financial_status: b' ',
                round_lot_size: listing.lot_size.0,
                round_lots_only: if listing.lot_size > Quantity(1) { flag::YES } else { flag::NO },
                issue_classification: b' ',
                issue_sub_type: *b"  ",
                authenticity: authenticity::PRODUCTION,
                short_sale_threshold: b' ',
                ipo_flag: b' ',
                luld_tier: b' ',
                etp_flag: b' ',
                etp_leverage: scale_field(listing.scale, listing.is_signed),
                inverse: flag::NO,
            }
        );
    }

    /// Reports a trading state, unless it is the current one.
    fn trading_action(&mut self, locate: Locate, state: u8, write: &mut impl FnMut(&[u8])) {
        if std::mem::replace(&mut self.reported(locate).state, state) != state {
            self.write_action(locate, state, write);
        }
    }

    /// Changes the status during a session, and reports the instruments whose Trading Action changes with it.
    #[cold]
    pub fn change_status(&mut self, status: MarketStatus, machine: &StateMachine, write: &mut impl FnMut(&[u8])) {
        let before = std::mem::replace(&mut self.status, status);
        for view in machine.instruments() {
            let state = view.state as u8;
            if action(state, before) != action(state, status) {
                self.write_action(view.locate, state, write);
            }
        }
    }

    fn write_action(&self, locate: Locate, state: u8, write: &mut impl FnMut(&[u8])) {
        let header = self.header(locate);
        let stock = self.symbol(locate);
        let (state, reason) = action(state, self.status);
        emit!(write, TradingAction { header, stock, state, reserved: b' ', reason });
    }
}

/// ITCH's state and reason for the venue's letter. Call phases are "quotation only", and cancel-only trading is
/// "paused".
fn action(state: u8, status: MarketStatus) -> (u8, [u8; 4]) {
    const NO_REASON: [u8; 4] = *b"    ";
    match (state, status) {
        (trading_state::HALTED | trading_state::CLOSED, _) => (action_state::HALTED, NO_REASON),
        (trading_state::TRADING, MarketStatus::CancelOnly) => (action_state::PAUSED, TradingAction::CANCEL_ONLY),
        (_, MarketStatus::CancelOnly) => (action_state::QUOTATION_ONLY, TradingAction::CANCEL_ONLY),
        (trading_state::TRADING, _) => (action_state::TRADING, NO_REASON),
        _ => (action_state::QUOTATION_ONLY, NO_REASON),
    }
}

/// A price on an instrument's grid, which always fits ITCH's 32 bits.
#[inline(always)]
pub(crate) fn narrow(price: Price) -> i32 {
    i32::try_from(price.0).expect("the price is on an instrument's grid")
}
