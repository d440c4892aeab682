//! The order-by-order book of all instruments, built from ITCH.
//!
//! It never matches orders and never guesses. A message that contradicts it is an error, and changes nothing.

use super::event::FeedEvent;
use super::instrument::{InstrumentBook, Level, QueuePosition, RestingOrder};
use lockstep_record::ouch::{flag, side};
use lockstep_record::{MatchNumber, OrderReference, Price, Quantity, Side};
use lockstep_wire::itch::{
    Header, InstrumentReference, ItchError, Message, StockDirectory, TradingAction, parse_scale_field,
};
use std::collections::{BTreeMap, HashMap};
use thiserror::Error;

/// The new total of a price level.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LevelChange {
    /// The side of the level.
    pub side: Side,
    /// Its quantity is 0 if the level was removed.
    pub level: Level,
    /// Whether the level did not exist before the message.
    pub is_new: bool,
}

/// A trade that counts towards the volume. An auction is one trade.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Trade {
    /// The id by which Broken Trade refers to it.
    pub match_number: MatchNumber,
    /// In the instrument's units.
    pub price: Price,
    /// In the instrument's units.
    pub quantity: u64,
    /// The resting order and its side; `None` if it was not displayed, and in an auction.
    pub maker: Option<(OrderReference, Side)>,
}

/// What one message did.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Update {
    /// The message's type, for those without a field here, such as `R`, `H` and `B`.
    pub message_type: u8,
    /// The instrument and the time.
    pub header: Header,
    /// The trade that it reports.
    pub trade: Option<Trade>,
    levels: [Option<LevelChange>; 2],
}

impl Update {
    /// The levels that changed, each once: two if an order was replaced at another price.
    pub fn levels(&self) -> impl Iterator<Item = LevelChange> + use<> {
        self.levels.into_iter().flatten()
    }
}

/// Why a message cannot be applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum BookError {
    /// It is not an ITCH message.
    #[error(transparent)]
    Malformed(#[from] ItchError),
    /// A field has a value that the specification or the instrument does not allow.
    #[error("invalid {field} {value}")]
    Field {
        /// The field's name.
        field: &'static str,
        /// Its value.
        value: i64,
    },
    /// No Stock Directory message has this locate.
    #[error("locate {0} is not in the directory")]
    UnknownLocate(u16),
    /// The message's symbol or order belongs to another instrument than its locate.
    #[error("the symbol or order of a message is not that of locate {0}")]
    WrongInstrument(u16),
    /// A Stock Directory message reassigns the locate or symbol of an instrument with orders, or changes its scale.
    #[error("the instrument at locate {0} is redefined while it has orders")]
    InUse(u16),
    /// No displayed order has this reference.
    #[error("order {0} is not in the book")]
    UnknownOrder(OrderReference),
    /// A displayed order has this reference already.
    #[error("order {0} is in the book already")]
    DuplicateOrder(OrderReference),
    /// More is executed or cancelled than the order displays.
    #[error("order {order} is reduced by {by}, but displays {displayed}")]
    Overdrawn {
        /// The order's reference.
        order: OrderReference,
        /// The quantity in the message.
        by: Quantity,
        /// The quantity in the book.
        displayed: Quantity,
    },
}

/// The displayed orders of a venue.
#[derive(Clone, Debug, Default)]
pub struct Book {
    instruments: BTreeMap<u16, InstrumentBook>,
    locates: BTreeMap<[u8; 8], u16>,
    reference_data: BTreeMap<[u8; 8], InstrumentReference>,
    orders: HashMap<OrderReference, QueuePosition>,
    arrival_count: u64,
}

impl Book {
    /// The instrument that has this locate.
    pub fn instrument(&self, locate: u16) -> Option<&InstrumentBook> {
        self.instruments.get(&locate)
    }

    /// The instrument that has this symbol.
    pub fn find(&self, symbol: &str) -> Option<&InstrumentBook> {
        self.instrument(*self.locates.get(&crate::request::symbol(symbol)?)?)
    }

    /// The tick size, limits, name and currencies of the instrument that has this symbol, from the
    /// last [`FeedEvent::ReferenceData`].
    pub fn reference_data(&self, symbol: &str) -> Option<&InstrumentReference> {
        self.reference_data.get(&crate::request::symbol(symbol)?)
    }

    /// All instruments, by locate. ITCH has no delisting: one stays until its locate or symbol is reused.
    pub fn instruments(&self) -> impl Iterator<Item = &InstrumentBook> {
        self.instruments.values()
    }

    /// The displayed order that has this reference.
    pub fn order(&self, reference: OrderReference) -> Option<&RestingOrder> {
        let at = *self.orders.get(&reference)?;
        self.instrument(at.locate)?.order(at)
    }

    /// Number of displayed orders in all instruments.
    pub fn order_count(&self) -> usize {
        self.orders.len()
    }

    /// Applies an event of an ITCH subscription. Returns what it did if it is a message, also one of a snapshot.
    pub fn handle_event(&mut self, event: &FeedEvent<'_>) -> Result<Option<Update>, BookError> {
        match event {
            FeedEvent::Snapshot(payload) | FeedEvent::Message { payload, .. } => {
                return self.apply(payload).map(Some);
            }
            FeedEvent::Reset { .. } => *self = Self::default(),
            FeedEvent::ReferenceData { instruments, .. } => {
                self.reference_data = instruments.iter().map(|it| (it.stock, *it)).collect();
            }
            _ => {}
        }
        Ok(None)
    }

    /// Applies one ITCH message.
    pub fn apply(&mut self, bytes: &[u8]) -> Result<Update, BookError> {
        let message = Message::parse(bytes)?;
        let mut update = Update { message_type: bytes[0], header: message.header(), ..Update::default() };
        match message {
            Message::StockDirectory(it) => self.list(&it.values())?,
            Message::TradingAction(it) => {
                let instrument = self.listed(update.header.locate, it.stock())?;
                (instrument.state, instrument.is_cancel_only) = (it.state(), it.reason() == TradingAction::CANCEL_ONLY);
            }
            Message::BrokenTrade(it) => {
                if let Some(instrument) = self.instruments.get_mut(&update.header.locate)
                    && instrument.last_match == Some(it.match_number())
                {
                    instrument.last_price = None;
                }
            }
            _ => {
                self.change_orders(&message, &mut update)?;
                update.trade = update.trade.or(self.unattributed_trade(&message)?);
            }
        }
        if let Some(trade) = update.trade
            && let Some(instrument) = self.instruments.get_mut(&update.header.locate)
        {
            instrument.last_price = Some(trade.price);
            instrument.last_match = (!matches!(message, Message::CrossTrade(_))).then_some(trade.match_number);
        }
        Ok(update)
    }

    fn change_orders(&mut self, message: &Message<'_>, update: &mut Update) -> Result<(), BookError> {
        let locate = update.header.locate;
        let change = match message {
            Message::AddOrder(it) => {
                self.listed(locate, it.stock())?;
                let reference = it.order_reference();
                let side = side(it.side())?;
                self.add(self.new_order(locate, reference, side, it.price(), Quantity(it.shares()))?)
            }
            Message::AddAttributedOrder(it) => {
                self.listed(locate, it.stock())?;
                let reference = it.order_reference();
                let side = side(it.side())?;
                self.add(self.new_order(locate, reference, side, it.price(), Quantity(it.shares()))?)
            }
            Message::OrderExecuted(it) => {
                let order = self.resting(locate, it.order_reference())?;
                update.trade = Some(execution(&order, order.price, Quantity(it.shares()), it.match_number()));
                self.reduce(&order, Quantity(it.shares()))?
            }
            Message::OrderExecutedWithPrice(it) => {
                let order = self.resting(locate, it.order_reference())?;
                let price = self.price(locate, it.price())?;
                let trade = execution(&order, price, Quantity(it.shares()), it.match_number());
                update.trade = (it.printable() != flag::NO).then_some(trade);
                self.reduce(&order, Quantity(it.shares()))?
            }
            Message::OrderCancel(it) => {
                self.reduce(&self.resting(locate, it.order_reference())?, Quantity(it.shares()))?
            }
            Message::OrderDelete(it) => {
                let order = self.resting(locate, it.order_reference())?;
                self.reduce(&order, order.quantity)?
            }
            Message::OrderReplace(it) => {
                let old = self.resting(locate, it.original_reference())?;
                let reference = it.order_reference();
                let new = self.new_order(locate, reference, old.side, it.price(), Quantity(it.shares()))?;
                let removal = self.reduce(&old, old.quantity)?;
                update.levels[0] = (old.price != new.price).then_some(removal);
                let added = self.add(new);
                LevelChange { is_new: added.is_new && old.price != new.price, ..added }
            }
            _ => return Ok(()),
        };
        update.levels[1] = Some(change);
        Ok(())
    }

    /// The trade of a hidden order or of an auction. An auction without volume has none.
    fn unattributed_trade(&mut self, message: &Message<'_>) -> Result<Option<Trade>, BookError> {
        let (stock, price, quantity, match_number) = match message {
            Message::Trade(it) => (it.stock(), it.price(), it.shares().into(), it.match_number()),
            Message::CrossTrade(it) => (it.stock(), it.price(), it.shares(), it.match_number()),
            _ => return Ok(None),
        };
        let locate = message.header().locate;
        self.listed(locate, stock)?;
        let trade = Trade { match_number, price: self.price(locate, price)?, quantity, maker: None };
        Ok((quantity > 0).then_some(trade))
    }

    /// Adds an instrument or updates it. A previous holder of the locate or of the symbol is removed.
    fn list(&mut self, entry: &StockDirectory) -> Result<(), BookError> {
        let locate = entry.header.locate;
        let symbol = entry.stock;
        let (scale, is_signed) = parse_scale_field(entry.etp_leverage).ok_or(invalid("scale", entry.etp_leverage))?;
        let holders = [Some(locate), self.locates.get(&symbol).copied()];
        let replaced = holders.map(|holder| {
            let holder = self.instruments.get(&holder?)?;
            let is_same = (holder.locate, holder.symbol, holder.scale) == (locate, symbol, scale);
            (!is_same).then(|| (holder.locate, holder.symbol, holder.is_empty()))
        });
        if let Some((locate, ..)) = replaced.iter().flatten().find(|(.., is_empty)| !is_empty) {
            return Err(BookError::InUse(*locate));
        }
        for (old_locate, old_symbol, _) in replaced.into_iter().flatten() {
            // A new scale alone keeps the trading state.
            if (old_locate, old_symbol) != (locate, symbol) {
                self.instruments.remove(&old_locate);
                self.locates.remove(&old_symbol);
            }
        }
        self.locates.insert(symbol, locate);
        let listed = self.instruments.entry(locate).or_insert_with(|| InstrumentBook::new(locate, symbol));
        listed.scale = scale;
        listed.is_signed = is_signed;
        listed.lot_size = Quantity(entry.round_lot_size);
        Ok(())
    }

    fn listed(&mut self, locate: u16, symbol: [u8; 8]) -> Result<&mut InstrumentBook, BookError> {
        match self.instruments.get_mut(&locate) {
            Some(instrument) if instrument.symbol == symbol => Ok(instrument),
            Some(_) => Err(BookError::WrongInstrument(locate)),
            None => Err(BookError::UnknownLocate(locate)),
        }
    }

    fn resting(&self, locate: u16, reference: OrderReference) -> Result<RestingOrder, BookError> {
        match self.order(reference) {
            Some(order) if order.locate == locate => Ok(*order),
            Some(_) => Err(BookError::WrongInstrument(locate)),
            None => Err(BookError::UnknownOrder(reference)),
        }
    }

    fn price(&self, locate: u16, price: i32) -> Result<Price, BookError> {
        if price < 0 && !self.instrument(locate).is_some_and(|it| it.is_signed) {
            return Err(invalid("price", price));
        }
        Ok(Price(price.into()))
    }

    fn new_order(
        &self,
        locate: u16,
        reference: OrderReference,
        side: Side,
        price: i32,
        quantity: Quantity,
    ) -> Result<RestingOrder, BookError> {
        if quantity.is_zero() {
            return Err(invalid("quantity", 0));
        }
        if self.orders.contains_key(&reference) {
            return Err(BookError::DuplicateOrder(reference));
        }
        Ok(RestingOrder { reference, locate, side, price: self.price(locate, price)?, quantity })
    }

    fn add(&mut self, order: RestingOrder) -> LevelChange {
        self.arrival_count += 1;
        let at =
            QueuePosition { locate: order.locate, side: order.side, price: order.price, arrival: self.arrival_count };
        self.orders.insert(order.reference, at);
        let level = self.instrument_of(&order).push(order, at.arrival);
        LevelChange { side: order.side, level, is_new: level.order_count == 1 }
    }

    fn reduce(&mut self, order: &RestingOrder, by: Quantity) -> Result<LevelChange, BookError> {
        if by.is_zero() {
            return Err(invalid("quantity", 0));
        }
        if by > order.quantity {
            return Err(BookError::Overdrawn { order: order.reference, by, displayed: order.quantity });
        }
        let at = self.orders[&order.reference];
        if by == order.quantity {
            self.orders.remove(&order.reference);
        }
        Ok(LevelChange { side: order.side, level: self.instrument_of(order).reduce(at, by), is_new: false })
    }

    fn instrument_of(&mut self, order: &RestingOrder) -> &mut InstrumentBook {
        self.instruments.get_mut(&order.locate).expect("an instrument with orders stays listed")
    }
}

fn side(letter: u8) -> Result<Side, BookError> {
    match letter {
        side::BUY => Ok(Side::Buy),
        side::SELL => Ok(Side::Sell),
        other => Err(invalid("side", other)),
    }
}

fn execution(order: &RestingOrder, price: Price, quantity: Quantity, number: MatchNumber) -> Trade {
    Trade { match_number: number, price, quantity: quantity.into(), maker: Some((order.reference, order.side)) }
}

fn invalid(field: &'static str, value: impl Into<i64>) -> BookError {
    let value = value.into();
    BookError::Field { field, value }
}
