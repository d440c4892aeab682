//! What each OUCH message does to a history. The stream is input, so its values are never asserted.

use super::progress::Unattributed;
use super::{Change, DAY_NS, History, Position, Write};
use crate::trades::trade_id;
use crate::trading::products::{Product, Products};
use crate::trading::rows::{ClientId, Fill, Listing, Order, OrderTerms, Status, Totals, UserRef};
use lockstep_record::event::SystemEventCode;
use lockstep_record::{Price, Scale};
use lockstep_translator::terms::Instructions;
use lockstep_translator::wire_client_id;
use lockstep_wire::ouch::outbound::{BrokenTradeView, ExecutedView};
use lockstep_wire::ouch::{Appendage, OptionTag, Outbound};
use std::sync::Arc;

const BUY: u8 = b'B';
/// The reason of the cancel that ends a market buy whose money buys no further lot.
const BUDGET_SPENT: u8 = b'B';
const NO_CLIENT_ID: ClientId = [b' '; 14];

/// The fields that Accepted, Replaced and Open Order have in common.
struct Stated<'a> {
    user_ref: UserRef,
    reference: u64,
    symbol: [u8; 8],
    is_buy: bool,
    open: u32,
    price: Price,
    time_in_force: u8,
    client_id: ClientId,
    options: Appendage<'a>,
}

/// Reads one of those three messages, which have no common type.
macro_rules! stated {
    ($message:expr) => {
        Stated {
            user_ref: UserRef { channel: $message.appendage().user_ref_idx(), number: $message.user_ref_num() },
            reference: $message.order_reference().0,
            symbol: $message.symbol(),
            is_buy: $message.side() == BUY,
            open: $message.quantity(),
            price: $message.price(),
            time_in_force: $message.time_in_force(),
            client_id: $message.client_order_id(),
            options: $message.appendage(),
        }
    };
}

impl History {
    /// Applies the message at `position`, and returns it. `None` for a message of a later release, which is ignored.
    pub fn handle<'a>(
        &mut self,
        position: Position,
        payload: &'a [u8],
        products: &Products,
        changes: &mut Vec<Change>,
    ) -> Option<Outbound<'a>> {
        let message = Outbound::parse(payload).ok();
        let is_new_day = message.as_ref().is_some_and(is_start_of_day);
        if is_new_day || self.is_checkpoint_due() {
            self.add_checkpoint(is_new_day);
        }
        self.progress.position = Some(Position { number: position.number + 1, ..position });
        self.progress.checksum = crc32c::crc32c(payload);
        self.progress.message_count += 1;
        let message = message?;
        if is_new_day {
            // Session Terms follow with the exact value, unless the key had never logged in through the API.
            self.progress.midnight += DAY_NS;
            self.progress.day_count += 1;
            self.scales.clear();
            return Some(message);
        }
        if let Outbound::SessionTerms(terms) = &message {
            self.progress.midnight = terms.midnight();
            self.progress.date = terms.date();
        }
        // Every message has its timestamp after its type.
        self.progress.set_time(payload[1..].first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes)));
        self.follow_user_refs(&message);
        self.apply(&message, payload, products, changes);
        Some(message)
    }

    fn follow_user_refs(&mut self, message: &Outbound<'_>) {
        if message.appendage().user_ref_idx() != 0 {
            return;
        }
        let used = match message {
            Outbound::Accepted(it) => it.user_ref_num(),
            Outbound::Replaced(it) => it.user_ref_num(),
            Outbound::Rejected(it) => it.user_ref_num(),
            Outbound::AccountQueryResponse(it) => {
                return self.progress.observe_user_ref(it.next_user_ref_num().wrapping_sub(1));
            }
            _ => return,
        };
        self.progress.observe_user_ref(used.wrapping_sub(1));
        self.progress.last_user_ref = used;
    }

    fn apply(&mut self, message: &Outbound<'_>, payload: &[u8], products: &Products, changes: &mut Vec<Change>) {
        let user_ref = |number| UserRef { channel: message.appendage().user_ref_idx(), number };
        match message {
            Outbound::Accepted(it) => self.accept(&stated!(it), products, changes),
            Outbound::Replaced(it) => {
                self.replace(user_ref(it.original_user_ref_num()), &stated!(it), products, changes)
            }
            Outbound::OpenOrder(it) => self.restate(&stated!(it), it.executed(), products),
            Outbound::Restated(it) => {
                if let Some(reference) = it.appendage().value(OptionTag::SECONDARY_ORDER_REFERENCE) {
                    self.recognise(user_ref(it.user_ref_num()), reference);
                }
            }
            Outbound::Executed(it) => self.execute(user_ref(it.user_ref_num()), it, payload, changes),
            Outbound::Canceled(it) => {
                // The quantity of a buy for an amount of money is an estimate. It is filled once the money is spent.
                if let Some(order) = self.numbered_mut(user_ref(it.user_ref_num()))
                    && it.reason() == BUDGET_SPENT
                    && order.terms.cash.is_some()
                    && order.filled != 0
                {
                    order.quantity = order.filled;
                }
                self.reduce(user_ref(it.user_ref_num()), it.quantity(), changes);
            }
            Outbound::SelfMatchCanceled(it) => self.reduce(user_ref(it.user_ref_num()), it.decrement(), changes),
            Outbound::Modified(it) => {
                let open = self.numbered_mut(user_ref(it.user_ref_num())).map_or(0, |order| order.open);
                self.reduce(user_ref(it.user_ref_num()), open.saturating_sub(it.quantity()), changes);
            }
            Outbound::PriorityUpdate(it) => {
                let Some(order) = self.numbered_mut(user_ref(it.user_ref_num())) else { return };
                order.reference = it.order_reference().0;
                if !it.price().is_market() && order.price.is_some_and(|price| price != it.price().0) {
                    order.price = Some(it.price().0);
                    // ccxt takes a new price from `received`, and ignores it in `change`.
                    changes.push(Change::Received(order.id));
                }
            }
            Outbound::BrokenTrade(it) => self.break_trade(user_ref(it.user_ref_num()), it, changes),
            Outbound::TradingTerms(it) => drop(self.scales.insert(it.symbol(), it.scale())),
            _ => {}
        }
    }

    fn numbered_mut(&mut self, user_ref: UserRef) -> Option<&mut Order> {
        self.live_mut(*self.by_user_ref.get(&user_ref)?)
    }

    fn new_order(&mut self, stated: &Stated<'_>, products: &Products) -> Order {
        if let Some(scale) = stated.options.value(OptionTag::SCALE) {
            self.scales.insert(stated.symbol, scale);
        }
        let product = self.product(stated.symbol, products).map(Listing);
        if product.is_none() {
            self.progress.mark_unlisted();
        }
        let instructions = Instructions::from_wire(stated.open, stated.price, stated.time_in_force, stated.options);
        let (client_id, client_oid) = stated.names();
        Order {
            id: stated.reference,
            reference: stated.reference,
            user_ref: Some(stated.user_ref),
            client_id,
            client_oid,
            symbol: stated.symbol,
            product,
            terms: OrderTerms::new(stated.is_buy, &instructions),
            requested: None,
            price: instructions.price,
            quantity: stated.open,
            open: stated.open,
            filled: 0,
            totals: Some(Totals::default()),
            has_broken_trade: false,
            created_ns: self.progress.time_ns,
            is_restated: false,
            status: Status::Live,
        }
    }

    fn product(&self, symbol: [u8; 8], products: &Products) -> Option<Arc<Product>> {
        let current = products.of_symbol(symbol).cloned();
        let Some(&scale) = self.scales.get(&symbol) else { return current };
        match current {
            Some(product) if product.scale.to_bytes() == scale => Some(product),
            _ => Some(Arc::new(Product::former(symbol, Scale::from_bytes(scale)?))),
        }
    }

    fn accept(&mut self, stated: &Stated<'_>, products: &Products, changes: &mut Vec<Change>) {
        let order = self.new_order(stated, products);
        changes.push(Change::Received(order.id));
        self.insert(order);
    }

    /// The API sends no replace, but a key of release 0.3.0 can also log in over OUCH.
    fn replace(&mut self, original: UserRef, stated: &Stated<'_>, products: &Products, changes: &mut Vec<Change>) {
        match self.numbered_mut(original) {
            // It has kept its priority.
            Some(order) if order.reference == stated.reference => {
                (order.client_id, order.client_oid) = stated.names();
                order.open = stated.open;
                let Order { id, client_id, .. } = *order;
                self.number(id, stated.user_ref);
                if let Some(client_id) = client_id {
                    self.register(client_id, id);
                }
                changes.push(Change::Reduced(id));
            }
            _ => {
                self.reduce(original, u32::MAX, changes);
                self.accept(stated, products, changes);
            }
        }
    }

    /// Returns its number to an order that has lost it in a gap.
    fn recognise(&mut self, user_ref: UserRef, reference: u64) {
        if self.live.len() == self.by_user_ref.len() {
            return;
        }
        let found = self.live_orders().find(|order| order.user_ref.is_none() && order.reference == reference);
        if let Some(id) = found.map(|order| order.id) {
            self.number(id, user_ref);
        }
    }

    /// Compares an Open Order with the history. A difference means that messages are missing.
    fn restate(&mut self, stated: &Stated<'_>, executed: u32, products: &Products) {
        self.recognise(stated.user_ref, stated.reference);
        if !self.is_live(stated.user_ref) {
            let mut order = self.new_order(stated, products);
            order.quantity = stated.open.saturating_add(executed);
            order.created_ns = self.progress.mark_missing(0);
            order.is_restated = true;
            self.insert(order);
        }
        let id = self.by_user_ref[&stated.user_ref];
        let live = self.live.get_mut(&id).expect("only live orders have a number");
        live.is_unconfirmed = false;
        let order = &mut live.order;
        // After a skip, the order may have been triggered or repriced unnoticed.
        if self.progress.skip.is_some() {
            order.reference = stated.reference;
            order.price = (!stated.price.is_market()).then_some(stated.price.0);
            self.changed.insert(id);
        }
        if order.product.is_none() {
            order.product = products.of_symbol(order.symbol).cloned().map(Listing);
            self.changed.insert(id);
        }
        if order.open != stated.open || order.is_restated && order.filled != executed {
            self.progress.mark_missing(order.created_ns);
            order.open = stated.open;
            order.filled = executed;
            order.totals = None;
            self.changed.insert(id);
        }
        if order.product.is_some() {
            for held in self.progress.take_held(|it| it.user_ref == stated.user_ref) {
                if let Ok(Outbound::Executed(message)) = Outbound::parse(&held.message) {
                    match Fill::new(order, &message, held.time_ns) {
                        Some(fill) => self.writes.push(Write::Fill(fill)),
                        None => self.progress.hold(held),
                    }
                }
            }
        }
    }

    fn reduce(&mut self, user_ref: UserRef, quantity: u32, changes: &mut Vec<Change>) {
        let Some(order) = self.numbered_mut(user_ref) else { return };
        let id = order.id;
        order.open = order.open.saturating_sub(quantity);
        if order.open == 0 {
            self.end(id, Status::Done(self.progress.time_ns));
            changes.push(Change::Done(id));
        } else if !matches!(changes.last(), Some(Change::Filled(_))) {
            changes.push(Change::Reduced(id));
        }
    }

    fn execute(&mut self, user_ref: UserRef, message: &ExecutedView<'_>, payload: &[u8], changes: &mut Vec<Change>) {
        let time_ns = self.progress.time_ns;
        let day = self.progress.day_count;
        let trade_id = trade_id(message.match_number());
        self.progress.trade_id_max = self.progress.trade_id_max.max(trade_id);
        // A funded trade, which always states a fee, cannot be broken.
        if message.fee().is_none() {
            self.progress.breakable_day = Some(day);
        }
        let Some(order) = self.numbered_mut(user_ref) else {
            return self.progress.hold(Unattributed { user_ref, time_ns, day, trade_id, message: payload.into() });
        };
        order.filled = order.filled.saturating_add(message.quantity());
        if let Some(fill) = Fill::new(order, message, time_ns) {
            if let Some(totals) = &mut order.totals {
                totals.value += fill.value();
                totals.fees = totals.fees.saturating_add(fill.fee_in_quote());
            }
            changes.push(Change::Filled(fill.clone()));
            self.writes.push(Write::Fill(fill));
        } else {
            order.totals = None;
            self.progress.mark_unlisted();
        }
        self.reduce(user_ref, message.quantity(), changes);
    }

    /// Only the database has the fill. So it must also answer for the order from now on.
    fn break_trade(&mut self, user_ref: UserRef, message: &BrokenTradeView<'_>, changes: &mut Vec<Change>) {
        let trade_id = trade_id(message.match_number());
        self.progress.take_held(|it| it.trade_id == trade_id);
        self.writes.push(Write::BrokenTrade { trade_id, message_count: self.progress.message_count });
        let mut order_id = None;
        if let Some(order) = self.numbered_mut(user_ref) {
            order.has_broken_trade = true;
            order_id = Some(order.id);
        } else {
            for watch in self.recent.iter_mut().rev() {
                if let Some(order) = watch.ended().filter(|order| order.user_ref == Some(user_ref)) {
                    order_id = Some(order.id);
                    watch.end = Arc::new(Box::new(Order { has_broken_trade: true, ..order.clone() }).into());
                    break;
                }
            }
        }
        changes.push(Change::Broken { trade_id, order_id });
    }
}

impl Stated<'_> {
    /// The order's ClOrdID and `client_oid`.
    fn names(&self) -> (Option<ClientId>, Option<Box<str>>) {
        let long_id = self.options.long_client_order_id();
        if let Ok(text) = str::from_utf8(long_id.as_bytes())
            && !text.is_empty()
        {
            return (Some(wire_client_id(text)), Some(text.into()));
        }
        if self.client_id == NO_CLIENT_ID {
            return (None, None);
        }
        let is_hash = self.client_id.starts_with(b"#");
        let text = if is_hash { None } else { str::from_utf8(self.client_id.trim_ascii_end()).ok() };
        (Some(self.client_id), text.map(Box::from))
    }
}

pub fn is_start_of_day(message: &Outbound<'_>) -> bool {
    matches!(message, Outbound::SystemEvent(event) if event.code() == SystemEventCode::StartOfDay as u8)
}
