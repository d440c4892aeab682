//! The WebSockets that follow one key's orders, and the messages of the channel `user`.
//!
//! **Invariant:** on an open connection no message of a subscription is missing.

use super::history::{Change, History};
use super::keys::KeyKind;
use super::products::Products;
use super::rows::Order;
use crate::definition::Time;
use crate::limits::Now;
use crate::messages::{Response, side};
use crate::outbox::{Memory, Outbox, close_code};
use crate::websocket::Socket;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A further connection of a key ends its oldest.
pub const SOCKETS_PER_KEY_MAX: usize = 4;
/// ccxt raises `AuthenticationError` for this message.
pub const AUTHENTICATION_FAILED: &str = "Authentication Failed";

/// The subscriptions that a failed login ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Affected {
    All,
    /// Only the subscriptions that have no confirmed product yet.
    Waiting,
}

struct Subscriber {
    socket: Socket,
    /// The products whose live orders the subscriber has been sent.
    products: BTreeSet<String>,
    /// The products that the subscriber has requested, while the key's login is not complete.
    requested: Option<BTreeSet<String>>,
}

#[derive(Default)]
pub struct Subscribers {
    list: Vec<Subscriber>,
    memory: Memory,
    key_kind: KeyKind,
    sequence: u64,
}

impl Subscribers {
    pub fn new(memory: Memory, key_kind: KeyKind) -> Self {
        Self { memory, key_kind, ..Self::default() }
    }

    /// Removes the subscribers that have disconnected, and returns whether none is left.
    pub fn is_empty(&mut self) -> bool {
        self.list.retain(|it| !it.socket.outbox.is_closed());
        self.list.is_empty()
    }

    /// Changes a socket's products. That takes effect with [`Self::confirm`].
    pub fn request(&mut self, socket: &Socket, change: impl FnOnce(&mut BTreeSet<String>)) {
        self.list.retain(|it| !it.socket.outbox.is_closed());
        let known = self.list.iter().position(|it| Arc::ptr_eq(&it.socket.outbox, &socket.outbox));
        let index = match known {
            Some(index) => index,
            None => {
                if self.list.len() == SOCKETS_PER_KEY_MAX {
                    self.list.remove(0).socket.evict.notify_one();
                }
                self.list.push(Subscriber { socket: socket.clone(), products: BTreeSet::new(), requested: None });
                self.list.len() - 1
            }
        };
        let subscriber = &mut self.list[index];
        change(subscriber.requested.get_or_insert_with(|| subscriber.products.clone()));
    }

    /// Confirms the requests, and sends the live orders of each new product: ccxt ignores the id in the match of an
    /// order that it does not know.
    pub fn confirm(&mut self, history: &History) {
        for subscriber in &mut self.list {
            let Some(requested) = subscriber.requested.take() else { continue };
            let outbox = &subscriber.socket.outbox;
            send(
                outbox,
                &self.memory,
                &json!({"type": "subscriptions", "channels": [{"name": "user", "product_ids": requested}]}),
            );
            let is_new = |id: &String| requested.contains(id) && !subscriber.products.contains(id);
            for order in history.live_orders().filter(|it| it.product.as_ref().is_some_and(|it| is_new(&it.id))) {
                self.sequence += 1;
                send(outbox, &self.memory, &message(&Change::Received(order.id), Some(order), history, self.sequence));
            }
            subscriber.products = requested;
        }
    }

    /// Sends a change to the subscribers of its order's product, or to all confirmed ones if the order is not known.
    pub fn publish(&mut self, change: &Change, history: &History, partition: u8) {
        if self.list.is_empty() {
            return;
        }
        let order = change.order_id().map(|id| history.get(id).expect("an order that has just changed is in memory"));
        let follows = |it: &&Subscriber| match order {
            Some(order) => order.product_id().is_some_and(|id| it.products.contains(id)),
            None => !it.products.is_empty(),
        };
        let mut text = None;
        for subscriber in self.list.iter().filter(follows) {
            let text = text.get_or_insert_with(|| {
                self.sequence += 1;
                let mut message = message(change, order, history, self.sequence);
                if let Some(trade_id) = message["trade_id"].as_u64() {
                    message["trade_id"] = json!(trade_id + self.key_kind.trade_id_offset(partition));
                }
                self.memory.serialise(&message)
            });
            subscriber.socket.outbox.push(text, Now::read().monotonic_ns);
        }
    }

    /// Ends subscriptions with an error.
    pub fn fail(&mut self, affected: Affected, message: &'static str, reason: &str) {
        for subscriber in self.list.extract_if(.., |it| affected == Affected::All || it.products.is_empty()) {
            fail(&subscriber.socket, &self.memory, message, reason);
        }
    }

    /// Ends the subscriptions that have been sent orders, because their stream cannot be continued.
    pub fn interrupt(&mut self, reason: &str) {
        for subscriber in self.list.extract_if(.., |it| !it.products.is_empty()) {
            fail(&subscriber.socket, &self.memory, "Subscription ended", reason);
        }
    }

    /// Ends the subscriptions to products that have another id now. A client would not know that id in a message.
    pub fn end_renamed(&mut self, earlier: &Products, products: &Products) {
        for subscriber in std::mem::take(&mut self.list) {
            let mut ids = subscriber.products.iter().chain(subscriber.requested.iter().flatten());
            let reason = ids.find_map(|id| {
                let product = earlier.find(id)?;
                let renamed = products.renamed(product, product.instrument).filter(|it| it.id != *id)?;
                Some(format!("{id} is now {}: fetch the products, and subscribe again", renamed.id))
            });
            match reason {
                Some(reason) => fail(&subscriber.socket, &self.memory, "Subscription ended", &reason),
                None => self.list.push(subscriber),
            }
        }
    }

    pub fn close(&mut self) {
        for subscriber in self.list.drain(..) {
            subscriber.socket.outbox.close(close_code::GOING_AWAY, "the server is stopping".to_owned());
        }
    }
}

/// Sends an error, and then closes the connection.
pub fn fail(socket: &Socket, memory: &Memory, message: &'static str, reason: &str) {
    send(&socket.outbox, memory, &Response::Error { message, reason: reason.to_owned() });
    socket.outbox.finish(close_code::POLICY_VIOLATION, message.to_owned());
}

pub fn send(outbox: &Outbox, memory: &Memory, message: &impl Serialize) {
    outbox.push(&memory.serialise(message), Now::read().monotonic_ns);
}

/// Builds the message for a change. The order must have a product. Only a broken trade can lack its order.
fn message(change: &Change, order: Option<&Order>, history: &History, sequence: u64) -> Value {
    let mut time_ns = history.progress.time_ns;
    if let Change::Broken { trade_id, order_id } = change {
        return json!({
            "type": "broken_match",
            "trade_id": trade_id,
            "order_id": order_id.map(|id| id.to_string()),
            "product_id": order.and_then(Order::product_id),
            "time": Time(time_ns),
            "sequence": sequence,
        });
    }
    let order = order.expect("every other change has an order");
    let product = order.product.as_ref().expect("only orders of a product are published");
    let id = order.id.to_string();
    let mut is_buy = order.terms.is_buy;
    let mut message = match change {
        Change::Received(_) => {
            time_ns = order.created_ns;
            json!({
                "type": "received",
                "order_id": id,
                "client_oid": order.client_oid,
                "order_type": order.type_name(),
                "price": order.price.map(|units| product.price(units)),
                "size": product.size(order.size()),
                "remaining_size": product.size(order.open),
            })
        }
        Change::Filled(fill) => {
            // `side` is the maker's. Without both order ids, ccxt reverses it.
            if fill.is_taker {
                is_buy = !is_buy;
            }
            let [own, other] = if fill.is_taker { ["taker", "maker"] } else { ["maker", "taker"] };
            json!({
                "type": "match",
                "trade_id": fill.trade_id,
                "price": product.price(fill.price),
                "size": product.size(fill.quantity),
                format!("{own}_order_id"): id,
                format!("{other}_order_id"): "0",
                format!("{own}_fee_rate"): fill.fee_rate(),
            })
        }
        // ccxt calculates the filled quantity from both sizes, and that of a buy by `funds` was only an estimate.
        Change::Done(_) => json!({
            "type": "done",
            "order_id": id,
            "reason": order.done_reason(),
            "size": product.size(order.size()),
            "remaining_size": product.size(order.unfilled()),
        }),
        _ => json!({"type": "change", "order_id": id, "new_size": product.size(order.open)}),
    };
    message["product_id"] = json!(product.id);
    message["side"] = json!(side(is_buy));
    message["time"] = json!(Time(time_ns));
    message["sequence"] = json!(sequence);
    message
}
