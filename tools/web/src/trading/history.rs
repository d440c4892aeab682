//! One key's orders and fills, as its OUCH stream reports them. Everything but the live orders has a fixed limit.

use super::products::{Product, Products};
use crate::definition::Time;
use crate::messages::side;
use lockstep_record::event::SystemEventCode;
use lockstep_record::{Amount, Scale};
use lockstep_runtime::notation::Decimal;
use lockstep_translator::terms::{Instructions, tif};
use lockstep_translator::wire_client_id;
use lockstep_wire::ouch::outbound::ExecutedView;
use lockstep_wire::ouch::{Appendage, OptionTag, Outbound};
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

/// The most ended orders, and the most fills.
pub const ENTRIES_MAX: usize = 1_000;
/// The most `client_oid`s of ended orders.
pub const CLIENT_IDS_MAX: usize = 10_000;
const DAY_NS: u64 = 86_400_000_000_000;
/// The reason of the cancel that ends a market buy whose money buys no further lot.
const BUDGET_SPENT: u8 = b'B';
const NO_CLIENT_ID: [u8; 14] = [b' '; 14];

/// A live order's name in OUCH.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct UserRef {
    pub channel: u8,
    pub number: u32,
}

#[derive(Debug)]
pub struct Order {
    /// The order reference with which it was accepted or restated.
    pub id: u64,
    pub user_ref: UserRef,
    /// `None` if it has none, or if the stream has only its hash and no request has named it since. That happens
    /// only without the feature `corrections_0_4`.
    pub client_oid: Option<Box<str>>,
    /// `None` if the instrument no longer exists, and the history lacks its scale. The order is then not shown.
    pub product: Option<Arc<Product>>,
    pub is_buy: bool,
    pub instructions: Instructions,
    /// The limit price of its request, which the venue may have changed since.
    pub entered_price: Option<i64>,
    pub quantity: u32,
    pub open: u32,
    filled: u32,
    /// The sum of prices times quantities, and of the fees in the quote currency. `None` if some fills are not in the
    /// history.
    totals: Option<(i128, u128)>,
    pub created_ns: u64,
    done_ns: Option<u64>,
    /// A cancel has been sent on this connection.
    pub is_canceling: bool,
    /// It is live, and the restatement that is in progress has not listed it yet.
    is_unconfirmed: bool,
}

#[derive(Debug)]
pub struct Fill {
    pub order_id: u64,
    pub product: Arc<Product>,
    pub trade_id: u64,
    pub is_buy: bool,
    pub is_taker: bool,
    pub price: i64,
    pub quantity: u32,
    pub time_ns: u64,
    fee: Amount,
    /// The fee was deducted from the base currency.
    is_fee_in_base: bool,
}

/// An execution of an order that was entered before the history begins, or whose instrument is not known.
#[derive(Debug)]
struct Unattributed {
    user_ref: UserRef,
    time_ns: u64,
    message: Box<[u8]>,
}

/// What a message has done to the order with this id.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    Received(u64),
    /// It is the last of [`History::fills`].
    Filled(u64),
    Reduced(u64),
    Done(u64),
}

#[derive(Debug, Default)]
pub struct History {
    orders: BTreeMap<u64, Order>,
    live: HashMap<UserRef, u64>,
    ended: VecDeque<u64>,
    pub fills: VecDeque<Fill>,
    unattributed: VecDeque<Unattributed>,
    /// The order's id by its ClOrdID. It outlasts the order.
    by_client_id: HashMap<[u8; 14], u64>,
    client_ids: VecDeque<([u8; 14], u64)>,
    /// The scale that the stream has last stated for a symbol. Another instrument may have that symbol now.
    scales: HashMap<[u8; 8], [u8; 2]>,
    /// The origin of the stream's timestamps, in ns since the Unix epoch. Until the first Session Terms it counts from
    /// the history's first day.
    midnight: u64,
    has_midnight: bool,
    /// The time of the last message.
    pub time_ns: u64,
}

impl History {
    pub fn get(&self, id: u64) -> Option<&Order> {
        self.orders.get(&id)
    }

    pub fn get_mut(&mut self, id: u64) -> Option<&mut Order> {
        self.orders.get_mut(&id)
    }

    /// The id of the order that has this ClOrdID. The order itself may have left the history.
    pub fn find(&self, client_id: &[u8; 14]) -> Option<u64> {
        self.by_client_id.get(client_id).copied()
    }

    /// Oldest first.
    pub fn orders(&self) -> impl DoubleEndedIterator<Item = &Order> {
        self.orders.values()
    }

    pub fn live_count(&self) -> usize {
        self.live.len()
    }

    pub fn is_live(&self, user_ref: UserRef) -> bool {
        self.live.contains_key(&user_ref)
    }

    /// The times of the fills that cannot be listed, because their order was entered before the history begins and has
    /// ended. An execution names neither instrument nor side.
    pub fn unattributed_times(&self) -> impl Iterator<Item = u64> {
        self.unattributed.iter().map(|it| it.time_ns)
    }

    /// Applies the next message of the stream, whose bytes are `payload`.
    pub fn handle(&mut self, message: &Outbound<'_>, payload: &[u8], products: &Products, changes: &mut Vec<Change>) {
        let user_ref = |number| UserRef { channel: message.appendage().user_ref_idx(), number };
        // Every message has its timestamp after its type.
        let timestamp = payload[1..].first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes));
        self.time_ns = self.midnight.saturating_add(timestamp);
        // Accepted, Replaced and Open Order have these fields in common, but no common type.
        macro_rules! add {
            ($it:expr, $filled:expr) => {{
                self.scales.extend($it.appendage().value(OptionTag::SCALE).map(|scale| ($it.symbol(), scale)));
                let order = Order {
                    id: $it.order_reference().0,
                    user_ref: user_ref($it.user_ref_num()),
                    client_oid: None,
                    product: self.product($it.symbol(), products),
                    is_buy: $it.side() == b'B',
                    instructions: Instructions::from_wire(
                        $it.quantity(),
                        $it.price(),
                        $it.time_in_force(),
                        $it.appendage(),
                    ),
                    entered_price: (!$it.price().is_market()).then_some($it.price().0),
                    quantity: $it.quantity().saturating_add($filled),
                    open: $it.quantity(),
                    filled: $filled,
                    totals: ($filled == 0).then_some((0, 0)),
                    created_ns: self.time_ns,
                    done_ns: None,
                    is_canceling: false,
                    is_unconfirmed: false,
                };
                self.add(order, $it.client_order_id(), $it.appendage(), changes)
            }};
        }
        match message {
            Outbound::Accepted(it) => add!(it, 0),
            // A replace that has kept its priority, which another client of this user can send.
            Outbound::Replaced(it)
                if self.live.get(&user_ref(it.original_user_ref_num())) == Some(&it.order_reference().0) =>
            {
                let id = it.order_reference().0;
                self.live.remove(&user_ref(it.original_user_ref_num()));
                self.live.insert(user_ref(it.user_ref_num()), id);
                let client_oid = self.register(id, it.client_order_id(), it.appendage());
                let order = self.orders.get_mut(&id).expect("a live order is kept");
                order.user_ref = user_ref(it.user_ref_num());
                order.client_oid = client_oid;
                order.open = it.quantity();
                changes.push(Change::Reduced(id));
            }
            Outbound::Replaced(it) => {
                self.reduce(user_ref(it.original_user_ref_num()), u32::MAX, changes);
                add!(it, 0);
            }
            Outbound::OpenOrder(it) => match self.live_mut(user_ref(it.user_ref_num())) {
                Some(order) => {
                    order.is_unconfirmed = false;
                    order.open = it.quantity();
                }
                None => {
                    add!(it, it.executed());
                    self.attribute(user_ref(it.user_ref_num()));
                }
            },
            Outbound::Executed(it) => self.execute(user_ref(it.user_ref_num()), it, payload, changes),
            Outbound::Canceled(it) => {
                // The quantity of a buy for an amount of money is the venue's estimate. It is filled once that is
                // spent.
                let is_spent = |order: &&mut Order| {
                    order.instructions.cash.is_some() && order.filled != 0 && it.reason() == BUDGET_SPENT
                };
                if let Some(order) = self.live_mut(user_ref(it.user_ref_num())).filter(is_spent) {
                    order.quantity = order.filled;
                }
                self.reduce(user_ref(it.user_ref_num()), it.quantity(), changes);
            }
            Outbound::SelfMatchCanceled(it) => self.reduce(user_ref(it.user_ref_num()), it.decrement(), changes),
            Outbound::Modified(it) => {
                let open = self.live_mut(user_ref(it.user_ref_num())).map_or(0, |order| order.open);
                self.reduce(user_ref(it.user_ref_num()), open.saturating_sub(it.quantity()), changes);
            }
            Outbound::PriorityUpdate(it) if !it.price().is_market() => {
                if let Some(order) = self.live_mut(user_ref(it.user_ref_num()))
                    && order.instructions.price.is_some_and(|price| price != it.price().0)
                {
                    order.instructions.price = Some(it.price().0);
                    // ccxt takes a new price from `received`, and ignores it in `change`.
                    changes.push(Change::Received(order.id));
                }
            }
            Outbound::BrokenTrade(it) => self.break_trade(it.match_number().0),
            Outbound::TradingTerms(it) => drop(self.scales.insert(it.symbol(), it.scale())),
            Outbound::SessionTerms(it) => self.set_midnight(it.midnight()),
            Outbound::SystemEvent(it) if it.code() == SystemEventCode::StartOfDay as u8 => {
                self.midnight += DAY_NS;
                self.scales.clear();
            }
            _ => {}
        }
    }

    pub fn begin_restatement(&mut self) {
        for order in self.orders.values_mut() {
            order.is_unconfirmed = !order.is_done();
            order.is_canceling = false;
        }
    }

    /// Ends the orders that the venue does not have, although the history lacks their end.
    pub fn end_restatement(&mut self, changes: &mut Vec<Change>) {
        let missing = self.orders.values_mut().filter(|order| order.is_unconfirmed && !order.is_done());
        let missing = missing.map(|order| {
            order.totals = None;
            order.user_ref
        });
        Vec::from_iter(missing).into_iter().for_each(|user_ref| self.reduce(user_ref, u32::MAX, changes));
    }

    /// Drops the oldest entries. Call it after the changes have been reported, which needs their orders.
    pub fn trim(&mut self) {
        for id in self.ended.drain(..self.ended.len().saturating_sub(ENTRIES_MAX)) {
            self.orders.remove(&id);
        }
        self.fills.drain(..self.fills.len().saturating_sub(ENTRIES_MAX));
        self.unattributed.drain(..self.unattributed.len().saturating_sub(ENTRIES_MAX));
        while self.client_ids.len() > CLIENT_IDS_MAX + self.live.len()
            && let Some((client_id, id)) = self.client_ids.pop_front()
        {
            if self.get(id).is_some_and(|order| !order.is_done()) {
                self.client_ids.push_back((client_id, id));
            } else if self.find(&client_id) == Some(id) {
                self.by_client_id.remove(&client_id);
            }
        }
    }

    fn product(&self, symbol: [u8; 8], products: &Products) -> Option<Arc<Product>> {
        let has_scale = |it: &&Arc<Product>| self.scales.get(&symbol).is_none_or(|scale| *scale == it.scale.to_bytes());
        let former = || Some(Arc::new(Product::former(symbol, Scale::from_bytes(*self.scales.get(&symbol)?)?)));
        products.of_symbol(symbol).filter(has_scale).cloned().or_else(former)
    }

    fn live_mut(&mut self, user_ref: UserRef) -> Option<&mut Order> {
        self.orders.get_mut(self.live.get(&user_ref)?)
    }

    /// Makes an order's name known, and returns its `client_oid`.
    fn register(&mut self, id: u64, client_id: [u8; 14], options: Appendage<'_>) -> Option<Box<str>> {
        let long_id = options.long_client_order_id();
        let long_text = str::from_utf8(long_id.as_bytes()).ok().filter(|text| !text.is_empty());
        let client_id = long_text.map_or(client_id, wire_client_id);
        if client_id == NO_CLIENT_ID {
            return None;
        }
        self.by_client_id.insert(client_id, id);
        self.client_ids.push_back((client_id, id));
        let short_text = str::from_utf8(client_id.trim_ascii_end()).ok().filter(|text| !text.starts_with('#'));
        long_text.or(short_text).map(Box::from)
    }

    fn add(&mut self, mut order: Order, client_id: [u8; 14], options: Appendage<'_>, changes: &mut Vec<Change>) {
        // The number is used again, so its earlier order has ended.
        self.reduce(order.user_ref, u32::MAX, changes);
        order.client_oid = self.register(order.id, client_id, options);
        changes.push(Change::Received(order.id));
        self.live.insert(order.user_ref, order.id);
        self.orders.insert(order.id, order);
    }

    fn reduce(&mut self, user_ref: UserRef, quantity: u32, changes: &mut Vec<Change>) {
        let time_ns = self.time_ns;
        let Some(order) = self.live_mut(user_ref) else { return };
        let id = order.id;
        order.open = order.open.saturating_sub(quantity);
        if order.open == 0 {
            order.done_ns = Some(time_ns);
            self.live.remove(&user_ref);
            self.ended.push_back(id);
            changes.push(Change::Done(id));
        } else if changes.last() != Some(&Change::Filled(id)) {
            changes.push(Change::Reduced(id));
        }
    }

    fn execute(&mut self, user_ref: UserRef, message: &ExecutedView<'_>, payload: &[u8], changes: &mut Vec<Change>) {
        let time_ns = self.time_ns;
        let Some(order) = self.live_mut(user_ref) else {
            return self.unattributed.push_back(Unattributed { user_ref, time_ns, message: payload.into() });
        };
        order.filled = order.filled.saturating_add(message.quantity());
        if let Some(fill) = Fill::new(order, message, time_ns) {
            let sum = |(value, fees): (i128, u128)| (value + fill.value(), fees.saturating_add(fill.fee_in_quote()));
            order.totals = order.totals.map(sum);
            changes.push(Change::Filled(order.id));
            self.fills.push_back(fill);
        } else {
            order.totals = None;
            self.unattributed.push_back(Unattributed { user_ref, time_ns, message: payload.into() });
        }
        self.reduce(user_ref, message.quantity(), changes);
    }

    /// Lists the earlier executions of an order that has just been restated.
    fn attribute(&mut self, user_ref: UserRef) {
        let Some(order) = self.live.get(&user_ref).map(|id| &self.orders[id]) else { return };
        let count = self.fills.len();
        self.unattributed.retain(|it| {
            if let (true, Ok(Outbound::Executed(message))) = (it.user_ref == user_ref, Outbound::parse(&it.message)) {
                self.fills.extend(Fill::new(order, &message, it.time_ns));
            }
            it.user_ref != user_ref
        });
        if self.fills.len() != count {
            self.fills.make_contiguous().sort_by_key(|fill| fill.trade_id);
        }
    }

    fn break_trade(&mut self, trade_id: u64) {
        for fill in self.fills.iter().filter(|fill| fill.trade_id == trade_id) {
            if let Some(order) = self.orders.get_mut(&fill.order_id) {
                order.filled = order.filled.saturating_sub(fill.quantity);
                order.totals = order.totals.map(|(value, fees)| (value - fill.value(), fees));
            }
        }
        self.fills.retain(|fill| fill.trade_id != trade_id);
        let is_broken = |message: &[u8]| matches!(Outbound::parse(message), Ok(Outbound::Executed(it)) if it.match_number().0 == trade_id);
        self.unattributed.retain(|it| !is_broken(&it.message));
    }

    fn set_midnight(&mut self, midnight: u64) {
        if !std::mem::replace(&mut self.has_midnight, true) {
            let shift = midnight.saturating_sub(self.midnight);
            let orders = self.orders.values_mut().flat_map(|it| [Some(&mut it.created_ns), it.done_ns.as_mut()]);
            let fills = self.fills.iter_mut().map(|it| &mut it.time_ns);
            let others = self.unattributed.iter_mut().map(|it| &mut it.time_ns);
            orders.flatten().chain(fills).chain(others).for_each(|time_ns| *time_ns += shift);
        }
        self.midnight = midnight;
    }
}

impl Order {
    pub fn is_done(&self) -> bool {
        self.done_ns.is_some()
    }

    /// Whether it ends in the step in which the venue accepts it.
    pub fn is_immediate(&self) -> bool {
        matches!(self.instructions.time_in_force, tif::IOC | tif::FOK)
    }

    pub fn unfilled(&self) -> u32 {
        self.quantity.saturating_sub(self.filled)
    }

    pub fn done_reason(&self) -> &'static str {
        if self.unfilled() == 0 { "filled" } else { "canceled" }
    }

    pub fn type_name(&self) -> &'static str {
        if self.instructions.price.is_some() { "limit" } else { "market" }
    }

    pub fn json(&self) -> Option<Value> {
        let product = self.product.as_ref()?;
        let time_in_force = match self.instructions.time_in_force {
            tif::IOC => "IOC",
            tif::FOK => "FOK",
            tif::GTC => "GTC",
            _ => "GTT",
        };
        Some(json!({
            "id": self.id.to_string(),
            "client_oid": self.client_oid,
            "product_id": product.id,
            "side": side(self.is_buy),
            "type": self.type_name(),
            "price": self.instructions.price.map(|units| product.price(units)),
            "size": product.size(self.quantity),
            "funds": self.instructions.cash.map(amount),
            "stop_price": self.instructions.stop_price.map(|units| product.price(units)),
            "time_in_force": time_in_force,
            "post_only": self.instructions.is_post_only,
            "created_at": Time(self.created_ns),
            "status": if self.is_done() { "done" } else { "open" },
            "done_at": self.done_ns.map(Time),
            "done_reason": self.is_done().then(|| self.done_reason()),
            "filled_size": product.size(self.filled),
            "executed_value": self.totals.map(|(value, _)| Decimal::notional(value, product.scale)),
            "fill_fees": self.totals.map(|(_, fees)| amount(fees)),
        }))
    }
}

impl Fill {
    fn new(order: &Order, message: &ExecutedView<'_>, time_ns: u64) -> Option<Self> {
        let fee = message.fee();
        // A fee cannot be valued without the currencies.
        let product = order.product.clone().filter(|product| fee.is_none() || !product.quote.is_empty())?;
        Some(Self {
            order_id: order.id,
            trade_id: message.match_number().0,
            is_buy: order.is_buy,
            is_taker: message.liquidity() == b'R',
            price: message.price().0,
            quantity: message.quantity(),
            time_ns,
            fee: fee.map_or(Amount(0), |fee| fee.amount),
            is_fee_in_base: fee.is_some_and(|fee| fee.asset.trim_ascii_end() != product.quote.as_bytes()),
            product,
        })
    }

    fn value(&self) -> i128 {
        i128::from(self.price) * i128::from(self.quantity)
    }

    /// ccxt takes every fee to be in the quote currency, so one in the base currency is valued at the trade's price.
    fn fee_in_quote(&self) -> u128 {
        if !self.is_fee_in_base {
            return self.fee.0;
        }
        let unit = 10u128.pow(self.product.scale.price_decimals().into());
        let price = u128::from(self.price.unsigned_abs());
        (self.fee.0 / unit).saturating_mul(price).saturating_add(self.fee.0 % unit * price / unit)
    }

    pub fn json(&self) -> Value {
        let product = &self.product;
        json!({
            "trade_id": self.trade_id,
            "order_id": self.order_id.to_string(),
            "product_id": product.id,
            "side": side(self.is_buy),
            "price": product.price(self.price),
            "size": product.size(self.quantity),
            "fee": amount(self.fee_in_quote()),
            "paid_fee": amount(self.fee.0),
            "paid_fee_currency": if self.is_fee_in_base { &product.base } else { &product.quote },
            "liquidity": if self.is_taker { "T" } else { "M" },
            "created_at": Time(self.time_ns),
        })
    }
}

/// The real value of an [`Amount`]'s units.
pub fn amount(units: u128) -> Decimal {
    Decimal::new(units.try_into().unwrap_or(i128::MAX), -(Amount::DECIMALS as i8)).trimmed()
}
