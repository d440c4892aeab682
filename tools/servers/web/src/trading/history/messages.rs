//! What each OUCH message does to a history.
//!
//! The stream is input, so its values are never asserted. After skipped messages, they can even disagree with the
//! history although nothing is faulty. Arithmetic on them therefore saturates. The restatement at each login then
//! compares every live order with the venue's, and records a difference as a gap.

use super::progress::Unattributed;
use super::{Change, DAY_NS, History, StreamPosition, Write};
use crate::trades::trade_id;
use crate::trading::products::{Product, Products};
use crate::trading::rows::{ClientId, Fill, Listing, Order, OrderTerms, Status, Totals, UserRef};
use lockstep_record::event::{CancelReason, SystemEventCode};
use lockstep_record::ouch::side;
use lockstep_record::{Price, Quantity, Scale};
use lockstep_server_common::translator::terms::Instructions;
use lockstep_server_common::translator::wire_client_id;
use lockstep_wire::ouch::outbound::{BrokenTradeView, CanceledView, ExecutedView, ModifiedView, PriorityUpdateView};
use lockstep_wire::ouch::{Appendage, OptionTag, Outbound};
use std::sync::{Arc, OnceLock};

const NO_CLIENT_ID: ClientId = [b' '; 14];

/// The fields that Accepted, Replaced and Open Order have in common.
struct Stated<'a> {
    user_ref: UserRef,
    reference: u64,
    symbol: [u8; 8],
    is_buy: bool,
    open: Quantity,
    price: Price,
    time_in_force: u8,
    client_id: ClientId,
    options: Appendage<'a>,
}

/// Reads [`Stated`] from an Accepted, a Replaced or an Open Order, whose views share no trait.
macro_rules! stated {
    ($message:expr) => {
        Stated {
            user_ref: UserRef { channel: $message.appendage().user_ref_idx(), number: $message.user_ref_num() },
            reference: $message.order_reference().0,
            symbol: $message.symbol(),
            is_buy: $message.side() == side::BUY,
            open: Quantity($message.quantity()),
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
        position: StreamPosition,
        payload: &'a [u8],
        products: &Products,
        changes: &mut Vec<Change>,
    ) -> Option<Outbound<'a>> {
        let message = Outbound::parse(payload).ok();
        let is_new_day = message.as_ref().is_some_and(is_start_of_day);
        if is_new_day || self.is_checkpoint_due() {
            self.add_checkpoint(is_new_day);
        }
        self.progress.position = Some(StreamPosition { number: position.number + 1, ..position });
        self.progress.checksum = crc32c::crc32c(payload);
        self.progress.message_count += 1;
        let message = message?;
        if is_new_day {
            // Session Terms follow with the exact value, unless the key had never logged in through the API.
            self.progress.midnight = self.progress.midnight.saturating_add(DAY_NS);
            self.progress.day_count += 1;
            self.scales.clear();
            return Some(message);
        }
        if let Outbound::SessionTerms(terms) = &message {
            self.progress.midnight = terms.midnight();
            self.progress.date = terms.date();
        }
        // Every message has its timestamp after its type.
        let timestamp = payload[1..].first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes));
        self.progress.set_time(timestamp);
        self.follow_user_refs(&message);
        self.apply(&message, payload, products, changes);
        Some(message)
    }

    /// Tracks the last UserRefNum of channel 0, which shows whether an order was entered during a skip.
    fn follow_user_refs(&mut self, message: &Outbound<'_>) {
        if message.appendage().user_ref_idx() != 0 {
            return;
        }
        let used = match message {
            Outbound::Accepted(it) => it.user_ref_num(),
            Outbound::Replaced(it) => it.user_ref_num(),
            Outbound::Rejected(it) => it.user_ref_num(),
            Outbound::AccountQueryResponse(it) => {
                self.progress.observe_user_ref(it.next_user_ref_num().wrapping_sub(1));
                return;
            }
            _ => return,
        };
        self.progress.observe_user_ref(used.wrapping_sub(1));
        self.progress.last_user_ref = used;
    }

    /// Applies a message to the order that it concerns, and appends to `changes` what subscribers must be sent.
    fn apply(&mut self, message: &Outbound<'_>, payload: &[u8], products: &Products, changes: &mut Vec<Change>) {
        let user_ref = |number| UserRef { channel: message.appendage().user_ref_idx(), number };
        match message {
            Outbound::Accepted(accepted) => self.accept(&stated!(accepted), products, changes),
            Outbound::Replaced(replaced) => {
                self.replace(user_ref(replaced.original_user_ref_num()), &stated!(replaced), products, changes);
            }
            Outbound::OpenOrder(open) => self.restate(&stated!(open), Quantity(open.executed()), products),
            Outbound::Restated(restated) => {
                if let Some(reference) = restated.appendage().value(OptionTag::SECONDARY_ORDER_REFERENCE) {
                    self.recognise(user_ref(restated.user_ref_num()), |order| has_had_reference(order, reference));
                }
            }
            Outbound::Executed(executed) => self.execute(user_ref(executed.user_ref_num()), executed, payload, changes),
            Outbound::Canceled(canceled) => self.cancel(user_ref(canceled.user_ref_num()), canceled, changes),
            Outbound::SelfMatchCanceled(canceled) => {
                self.reduce(user_ref(canceled.user_ref_num()), Quantity(canceled.decrement()), changes);
            }
            Outbound::Modified(modified) => self.modify(user_ref(modified.user_ref_num()), modified, changes),
            Outbound::PriorityUpdate(update) => self.update_priority(user_ref(update.user_ref_num()), update, changes),
            Outbound::BrokenTrade(broken) => self.break_trade(user_ref(broken.user_ref_num()), broken, changes),
            Outbound::TradingTerms(terms) => {
                self.scales.insert(terms.symbol(), terms.scale());
            }
            _ => {}
        }
    }

    /// Returns the live order that has this `UserRef`, and marks it as changed.
    fn numbered_mut(&mut self, user_ref: UserRef) -> Option<&mut Order> {
        self.live_mut(*self.by_user_ref.get(&user_ref)?)
    }

    /// Builds a live order without fills. An order whose product is not known cannot be listed, which leaves a gap.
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
            filled: Quantity::ZERO,
            totals: Some(Totals::default()),
            has_broken_trade: false,
            created_ns: self.progress.time_ns,
            is_restated: false,
            status: Status::Live,
            decrement: Quantity::ZERO,
            former_user_ref: None,
        }
    }

    /// The product that `symbol` meant at this point of the stream. `None` if its scale is not known.
    fn product(&self, symbol: [u8; 8], products: &Products) -> Option<Arc<Product>> {
        let current = products.of_symbol(symbol).cloned();
        let Some(&stated_scale) = self.scales.get(&symbol) else { return current };
        if current.as_ref().is_some_and(|product| product.scale.to_bytes() == stated_scale) {
            return current;
        }
        // The instrument has been deleted since, and another one may have its symbol.
        let scale = Scale::from_bytes(stated_scale)?;
        Some(Arc::new(Product::former(symbol, scale)))
    }

    fn accept(&mut self, stated: &Stated<'_>, products: &Products, changes: &mut Vec<Change>) {
        let order = self.new_order(stated, products);
        changes.push(Change::Received(order.id));
        self.insert(order);
    }

    /// Changes the original order if it keeps its priority, and else ends it and adds the replacement. The API sends no
    /// replace, but a key of release 0.3.0 can also log in over OUCH.
    fn replace(&mut self, original: UserRef, stated: &Stated<'_>, products: &Products, changes: &mut Vec<Change>) {
        match self.numbered_mut(original) {
            // An order that keeps its priority keeps its reference.
            Some(order) if order.reference == stated.reference => {
                (order.client_id, order.client_oid) = stated.names();
                let decrement = order.open.saturating_sub(stated.open);
                let Order { id, client_id, .. } = *order;
                self.number(id, stated.user_ref);
                if let Some(client_id) = client_id {
                    self.register(client_id, id);
                }
                self.reduce(stated.user_ref, decrement, changes);
            }
            _ => {
                self.reduce(original, Quantity(u32::MAX), changes);
                self.accept(stated, products, changes);
            }
        }
    }

    /// Gives `user_ref` to the live order that `is_same` selects, if that order has lost its number in a skip.
    fn recognise(&mut self, user_ref: UserRef, is_same: impl Fn(&Order) -> bool) {
        let are_all_numbered = self.live.len() == self.by_user_ref.len();
        if are_all_numbered {
            return;
        }
        let found = self.live_orders().find(|order| order.user_ref.is_none() && is_same(order));
        if let Some(id) = found.map(|order| order.id) {
            self.number(id, user_ref);
        }
    }

    /// Confirms the order of an Open Order, which is live afterwards, with the venue's open quantity. If the history
    /// lacked the order or had another quantity, messages are missing, and a gap is recorded.
    fn restate(&mut self, stated: &Stated<'_>, executed: Quantity, products: &Products) {
        self.recognise(stated.user_ref, |order| has_had_reference(order, stated.reference));
        if !self.is_live(stated.user_ref) {
            self.recognise(stated.user_ref, |order| stated.is_triggered_from(order, executed));
        }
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
            order.price = if stated.price.is_market() { None } else { Some(stated.price.0) };
            self.changed.insert(id);
        }
        // The symbol of a live order cannot change, so it also identifies a product whose instrument is not known.
        if let Some(product) = products.of_symbol(order.symbol)
            && order.product.as_ref().is_none_or(|it| it.instrument.is_none() && it.scale == product.scale)
        {
            order.product = Some(Listing(Arc::clone(product)));
            self.changed.insert(id);
        }
        let lacks_fills = order.is_restated && order.filled != executed;
        if order.open != stated.open || lacks_fills {
            self.progress.mark_missing(order.created_ns);
            order.open = stated.open;
            order.filled = executed;
            order.decrement = order.quantity.saturating_sub(stated.open.saturating_add(executed));
            order.totals = None;
            self.changed.insert(id);
        }
        if order.product.is_some() {
            self.attribute_held(id, stated.user_ref);
        }
    }

    /// Writes the fills for the executions that have waited for this live order's restatement.
    fn attribute_held(&mut self, id: u64, user_ref: UserRef) {
        let order = &self.live[&id].order;
        for held in self.progress.take_held(|held| held.user_ref == user_ref) {
            let Ok(Outbound::Executed(message)) = Outbound::parse(&held.message) else { continue };
            match Fill::new(order, &message, held.time_ns) {
                Some(fill) => self.writes.push(Write::Fill(fill)),
                None => self.progress.hold(held),
            }
        }
    }

    fn cancel(&mut self, user_ref: UserRef, message: &CanceledView<'_>, changes: &mut Vec<Change>) {
        let Some(order) = self.numbered_mut(user_ref) else { return };
        // The quantity of a buy for an amount of money is an estimate. The order is filled once the money is spent.
        let has_spent_funds = message.reason() == CancelReason::BudgetSpent as u8
            && order.terms.cash.is_some()
            && !order.filled.is_zero();
        if has_spent_funds {
            order.quantity = order.filled.saturating_add(order.decrement);
        }
        self.reduce(user_ref, Quantity(message.quantity()), changes);
    }

    /// Lowers an order's open quantity to that of the message. It never raises it.
    fn modify(&mut self, user_ref: UserRef, message: &ModifiedView<'_>, changes: &mut Vec<Change>) {
        let Some(order) = self.numbered_mut(user_ref) else { return };
        let decrement = order.open.saturating_sub(Quantity(message.quantity()));
        self.reduce(user_ref, decrement, changes);
    }

    /// Gives an order its new reference, and a limit order its new price. The order's id does not change.
    fn update_priority(&mut self, user_ref: UserRef, message: &PriorityUpdateView<'_>, changes: &mut Vec<Change>) {
        let Some(order) = self.numbered_mut(user_ref) else { return };
        order.reference = message.order_reference().0;
        let new_price = message.price();
        let is_repriced = !new_price.is_market() && order.price.is_some_and(|price| price != new_price.0);
        if is_repriced {
            order.price = Some(new_price.0);
            // ccxt takes a new price from `received`, and ignores it in `change`.
            changes.push(Change::Received(order.id));
        }
    }

    /// Cancels up to `quantity` of an order. If a part stays open, the order's size falls.
    fn reduce(&mut self, user_ref: UserRef, quantity: Quantity, changes: &mut Vec<Change>) {
        let Some(order) = self.numbered_mut(user_ref) else { return };
        if quantity < order.open {
            order.decrement = order.decrement.saturating_add(quantity);
            // ccxt ignores `change`, and takes the new size from `received`.
            changes.extend([Change::Reduced(order.id), Change::Received(order.id)]);
        }
        self.take_open(user_ref, quantity, changes);
    }

    /// Takes up to `quantity` from an order's open quantity, and ends the order if nothing is left.
    fn take_open(&mut self, user_ref: UserRef, quantity: Quantity, changes: &mut Vec<Change>) {
        let Some(order) = self.numbered_mut(user_ref) else { return };
        let id = order.id;
        order.open = order.open.saturating_sub(quantity);
        if order.open.is_zero() {
            self.end(id, Status::Done(self.progress.time_ns));
            changes.push(Change::Done(id));
        }
    }

    /// Writes the fill of an execution, and adds it to its order. An execution that cannot become a fill is held for
    /// the restatement or leaves a gap, so it is never dropped silently.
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
            self.progress.hold(Unattributed { user_ref, time_ns, day, trade_id, message: payload.into() });
            return;
        };
        order.filled = order.filled.saturating_add(Quantity(message.quantity()));
        if let Some(fill) = Fill::new(order, message, time_ns) {
            if let Some(totals) = &mut order.totals {
                totals.value += fill.value();
                totals.fees = totals.fees.saturating_add(fill.fee_in_quote());
            }
            changes.push(Change::Filled(fill.clone()));
            self.writes.push(Write::Fill(fill));
        } else {
            order.totals = None;
            if Quantity(message.quantity()) < order.open {
                changes.push(Change::Reduced(order.id));
            }
            self.progress.mark_unlisted();
        }
        self.take_open(user_ref, Quantity(message.quantity()), changes);
    }

    /// Makes the database remove a fill. Memory lacks the fill, and cannot subtract it from the order. So the order is
    /// marked, and queries read it from the database from now on.
    fn break_trade(&mut self, user_ref: UserRef, message: &BrokenTradeView<'_>, changes: &mut Vec<Change>) {
        let trade_id = trade_id(message.match_number());
        self.progress.take_held(|it| it.trade_id == trade_id);
        self.writes.push(Write::BrokenTrade { trade_id, message_count: self.progress.message_count });
        let order_id = self.mark_broken(user_ref);
        changes.push(Change::Broken { trade_id, order_id });
    }

    /// Sets `has_broken_trade` in a live or recent order, and returns its id. `None` if the order is not in memory.
    fn mark_broken(&mut self, user_ref: UserRef) -> Option<u64> {
        if let Some(order) = self.numbered_mut(user_ref) {
            order.has_broken_trade = true;
            return Some(order.id);
        }
        for watch in self.recent.iter_mut().rev() {
            if let Some(order) = watch.ended()
                && order.user_ref == Some(user_ref)
            {
                // A final state is immutable, so requests that already wait for this one keep it.
                let marked = Order { has_broken_trade: true, ..order.clone() };
                watch.end = Arc::new(OnceLock::from(Box::new(marked)));
                return Some(watch.id);
            }
        }
        None
    }
}

impl Stated<'_> {
    /// Whether this is `stop` after a trigger that the history lacks. The trigger has replaced its reference, so its
    /// number and its terms must agree. Only a ClOrdID identifies it at another price, which the price band can set.
    fn is_triggered_from(&self, stop: &Order, executed: Quantity) -> bool {
        if stop.former_user_ref != Some(self.user_ref) || stop.terms.stop_price.is_none() {
            return false;
        }
        let present = Instructions::from_wire(self.open, self.price, self.time_in_force, self.options);
        let (client_id, _) = self.names();
        present.stop_price.is_none()
            && (self.symbol, self.is_buy, client_id) == (stop.symbol, stop.terms.is_buy, stop.client_id)
            && self.open.saturating_add(executed) == stop.size()
            && (client_id.is_some() || present.price == stop.price)
    }

    /// The order's ClOrdID and `client_oid`. The `client_oid` is `None` if the message has only its hash.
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

/// A stop whose trigger was lost has its first reference again, which is its id.
fn has_had_reference(order: &Order, reference: u64) -> bool {
    reference == order.reference || reference == order.id
}

pub fn is_start_of_day(message: &Outbound<'_>) -> bool {
    matches!(message, Outbound::SystemEvent(event) if event.code() == SystemEventCode::StartOfDay as u8)
}
