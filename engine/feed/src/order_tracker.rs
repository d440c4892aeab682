//! Reconstructs the live orders from the events of the state machine.
//!
//! An event identifies an order only by its session and user reference. The tracker adds the order's
//! instrument, side, price and originating record. It must never apply matching logic: the events
//! alone determine which orders are live, and their quantities.

use crate::Scales;
use lockstep_core::StateMachine;
use lockstep_record::event::{Delivery, Event, OrderState, OrderTerms, UserRef};
use lockstep_record::{ClientOrderId, InstrumentId, Locate, OrderReference, PartTag, Price, Quantity, Record, Scale};
use std::collections::HashMap;

/// Identifies an order by its session and user reference.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct OrderKey {
    pub session: u32,
    /// UserRefIdx; 0 if the client does not use it.
    pub index: u8,
    pub number: u32,
}

impl OrderKey {
    pub fn new(session: u32, user_ref: UserRef) -> Self {
        Self { session, index: user_ref.index, number: user_ref.number }
    }
}

impl OrderKey {
    /// `SESSION:NUMBER` or `SESSION:USER-REF-IDX:NUMBER`.
    pub fn parse(text: &str) -> Option<Self> {
        let words: Vec<&str> = text.split(':').collect();
        let (session, index, number) = match words[..] {
            [session, number] => (session, "0", number),
            [session, index, number] => (session, index, number),
            _ => return None,
        };
        Some(Self { session: session.parse().ok()?, index: index.parse().ok()?, number: number.parse().ok()? })
    }
}

impl std::fmt::Display for OrderKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.index {
            0 => write!(f, "{}:{}", self.session, self.number),
            index => write!(f, "{}:{index}:{}", self.session, self.number),
        }
    }
}

/// One live order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LiveOrder {
    pub key: OrderKey,
    /// Sequence of the record that entered the first order of its replace chain.
    pub life: u64,
    pub reference: OrderReference,
    pub instrument: InstrumentId,
    pub symbol: [u8; 8],
    /// The units of its price and quantities.
    pub scale: Scale,
    /// OUCH side: `B`, `S`, `T` or `E`.
    pub side: u8,
    pub price: Price,
    /// Open quantity, including the reserve.
    pub open: Quantity,
    /// Executed quantity of this order, excluding the orders that it replaced.
    pub executed: Quantity,
    pub time_in_force: u8,
    pub display: u8,
    pub capacity: u8,
    /// The firm that the order names; spaces = its session's own.
    pub firm: [u8; 4],
    pub client_order_id: [u8; 14],
    pub long_client_order_id: ClientOrderId,
}

impl LiveOrder {
    /// The client's name for the order: its LongClOrdID, or else its ClOrdID.
    pub fn name(&self) -> &[u8] {
        self.long_client_order_id.or(&self.client_order_id)
    }
}

/// How an event changed an order.
#[derive(Clone, Copy, Debug)]
pub struct Touched {
    /// The order that was replaced, if the event is a replacement.
    pub original: Option<LiveOrder>,
    /// `None` if the event created this order.
    pub before: Option<LiveOrder>,
    /// If `open` is 0, the order has ended.
    pub after: LiveOrder,
}

#[derive(Debug, Default)]
pub struct OrderTracker {
    live: HashMap<OrderKey, LiveOrder>,
    /// Sequence of the current record.
    sequence: u64,
    scales: Scales,
}

/// If an order is older than the available log, its `life` is this value plus its order reference.
pub const LIFE_BEFORE: u64 = 1 << 63;

impl OrderTracker {
    /// Initializes from the live orders of a state. Used after a snapshot, if the log before it is
    /// not available.
    pub fn begin(&mut self, machine: &StateMachine) {
        self.scales.begin(machine);
        let symbols: HashMap<u32, [u8; 8]> =
            machine.instruments().map(|instrument| (instrument.instrument.0, instrument.symbol)).collect();
        for session in machine.sessions() {
            for order in machine.open_orders(session.session) {
                let key = OrderKey::new(session.session.0, order.user_ref);
                let live = LiveOrder {
                    key,
                    life: LIFE_BEFORE | order.reference.0,
                    reference: order.reference,
                    instrument: order.instrument,
                    symbol: symbols.get(&order.instrument.0).copied().unwrap_or([b' '; 8]),
                    scale: self.scales.of(order.instrument).unwrap_or_default(),
                    side: order.side,
                    price: order.price,
                    open: order.open,
                    executed: order.executed,
                    time_in_force: order.time_in_force,
                    display: order.display,
                    capacity: b' ',
                    firm: machine.firm_of(order.firm.0).map_or([b' '; 4], |firm| firm.code),
                    client_order_id: order.client_order_id,
                    long_client_order_id: order.long_client_order_id,
                };
                self.live.insert(key, live);
            }
        }
    }

    /// Call this for every instrument that gets a locate.
    pub fn listed(&mut self, instrument: InstrumentId, locate: Locate) {
        self.scales.listed(instrument, locate);
    }

    /// Call this for every definition that takes effect.
    pub fn defined(&mut self, record: &Record<'_>) {
        self.scales.defined(record);
    }

    pub fn scales(&self) -> &Scales {
        &self.scales
    }

    /// Call this for every record, before its events.
    pub fn record(&mut self, sequence: u64) {
        self.sequence = sequence;
    }

    /// Live orders, in no particular order.
    pub fn live(&self) -> impl Iterator<Item = &LiveOrder> {
        self.live.values()
    }

    pub fn get(&self, key: &OrderKey) -> Option<&LiveOrder> {
        self.live.get(key)
    }

    /// Handles an event. `None` if it does not concern a known live order.
    pub fn event(&mut self, to: &Delivery, event: &Event<'_>) -> Option<Touched> {
        let session = to.session.0;
        let key = |user_ref| OrderKey::new(session, user_ref);
        match &event.plain() {
            Event::Accepted(accepted) => {
                let opened = self.order(session, accepted.instrument, &accepted.terms);
                self.open(opened, None)
            }
            Event::Replaced(replaced) => {
                let user_ref = UserRef { number: replaced.original, index: replaced.terms.user_ref.index };
                let original = self.live.remove(&key(user_ref));
                let mut opened = self.order(session, replaced.instrument, &replaced.terms);
                if let Some(original) = &original {
                    opened.life = original.life;
                }
                self.open(opened, original)
            }
            Event::Executed(e) => self.change(key(e.user_ref), |order| {
                order.open = order.open.saturating_sub(e.quantity);
                order.executed = order.executed.saturating_add(e.quantity);
            }),
            Event::Canceled(c) => self.change(key(c.user_ref), |order| {
                order.open = order.open.saturating_sub(c.quantity);
            }),
            Event::SelfMatchCanceled(c) => self.change(key(c.user_ref), |order| {
                order.open = order.open.saturating_sub(c.decrement);
            }),
            Event::Modified(m) => self.change(key(m.user_ref), |order| {
                order.side = m.side as u8;
                order.open = m.quantity;
            }),
            Event::PriorityUpdate(p) => self.change(key(p.user_ref), |order| {
                order.price = p.price;
                order.display = p.display as u8;
                order.reference = p.order_reference;
            }),
            Event::Restated(r) => self.change(key(r.user_ref), |order| {
                if let Some(price) = r.display_price {
                    order.price = price;
                }
            }),
            Event::CancelPending(user_ref) | Event::CancelReject(user_ref) => self.change(key(*user_ref), |_| {}),
            _ => None,
        }
    }

    fn order(&self, session: u32, instrument: InstrumentId, terms: &OrderTerms<'_>) -> LiveOrder {
        let firm = terms.options.find(PartTag::FIRM);
        let firm = firm.and_then(|part| part.value.try_into().ok());
        let dead = terms.state == OrderState::Dead;
        LiveOrder {
            key: OrderKey::new(session, terms.user_ref),
            life: self.sequence,
            reference: terms.order_reference,
            instrument,
            symbol: terms.symbol,
            scale: self.scales.of(instrument).unwrap_or_default(),
            side: terms.side as u8,
            price: terms.price,
            open: if dead { Quantity::ZERO } else { terms.quantity },
            executed: Quantity::ZERO,
            time_in_force: terms.time_in_force as u8,
            display: terms.display as u8,
            capacity: terms.capacity as u8,
            firm: firm.unwrap_or([b' '; 4]),
            client_order_id: terms.client_order_id,
            long_client_order_id: ClientOrderId::of_parts(terms.options),
        }
    }

    fn open(&mut self, opened: LiveOrder, original: Option<LiveOrder>) -> Option<Touched> {
        if !opened.open.is_zero() {
            self.live.insert(opened.key, opened);
        }
        Some(Touched { original, before: None, after: opened })
    }

    fn change(&mut self, key: OrderKey, change: impl FnOnce(&mut LiveOrder)) -> Option<Touched> {
        let order = self.live.get_mut(&key)?;
        let before = *order;
        change(order);
        let after = *order;
        if after.open.is_zero() {
            self.live.remove(&key);
        }
        Some(Touched { original: None, before: Some(before), after })
    }
}
