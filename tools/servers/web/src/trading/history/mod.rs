//! Turns one key's OUCH stream into rows for the database, without I/O.
//!
//! Only what an order or a cancel needs stays in memory: the live orders, and the recent `client_oid`s.
//!
//! **Invariant:** the rows of all batches so far, with the last batch's [`Progress`], are the key's state after one
//! message. So the database can lose any suffix of the batches, and the stream supplies it again.

mod messages;
mod progress;

pub use messages::is_start_of_day;
pub use progress::{DAY_NS, Firm, Gap, Owner, Progress, Resumption, StreamPosition, timeline, utc_midnight};

use super::products::Products;
use super::rows::{ClientId, Fill, Listing, Order, Status, UserRef};
use lockstep_record::Quantity;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::{Arc, OnceLock};

/// A retry is recognised if its order is live, or among so many of the key's last orders.
pub const CLIENT_IDS_MAX: usize = 10_000;
/// The number of ended orders that stay in memory. Bots often query or cancel an order that has just ended.
const RECENT_MAX: usize = 32;
/// The least number of messages between two periodic checkpoints. A recovery from possible data loss reads the messages
/// since a checkpoint again.
const CHECKPOINT_MESSAGES_MIN: u64 = 1_000;
/// A checkpoint copies the live orders, so a key that has many gets fewer checkpoints.
const CHECKPOINT_MESSAGES_PER_ORDER: u64 = 20;

/// A key's state after one message, to which its history can be rolled back.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Checkpoint {
    pub progress: Progress,
    pub live: Vec<Order>,
}

/// One change to the database.
#[derive(Debug)]
pub enum Write {
    Order(Box<Order>),
    Fill(Fill),
    BrokenTrade { trade_id: u64, message_count: u64 },
    Checkpoint { checkpoint: Box<Checkpoint>, is_end_of_day: bool },
}

/// Writes that the database applies together.
#[derive(Debug)]
pub struct Batch {
    pub writes: Vec<Write>,
    pub progress: Progress,
}

/// What a message has done to the order with this id.
#[derive(Clone, Debug)]
pub enum Change {
    Received(u64),
    Filled(Fill),
    Reduced(u64),
    Done(u64),
    /// The order is `None` if it is no longer in memory.
    Broken {
        trade_id: u64,
        order_id: Option<u64>,
    },
}

/// Follows one order, and keeps its final state for a request that waits, however many other orders end meanwhile.
#[derive(Clone, Debug)]
pub struct Watch {
    pub id: u64,
    end: Arc<OnceLock<Box<Order>>>,
}

/// An order that has not ended.
#[derive(Debug)]
struct Live {
    order: Order,
    watch: Watch,
    /// A cancel has been sent on this connection.
    is_canceling: bool,
    /// The restatement that is in progress has not listed the order yet.
    is_unconfirmed: bool,
}

/// The part of one key's history that is in memory, with the rows that it has not passed to the database yet.
#[derive(Debug, Default)]
pub struct History {
    pub progress: Progress,
    /// The live orders by id.
    live: BTreeMap<u64, Box<Live>>,
    /// The id of each live order whose `user_ref` is set.
    by_user_ref: HashMap<UserRef, u64>,
    /// The orders that have ended last, oldest first.
    recent: VecDeque<Watch>,
    /// The order's id by its ClOrdID. An entry outlasts its order.
    by_client_id: HashMap<ClientId, u64>,
    /// The entries of `by_client_id` in the order in which they expire, including some that have been overwritten.
    client_ids: VecDeque<(ClientId, u64)>,
    /// The scale that the stream has last stated for a symbol. Another instrument may have that symbol now.
    scales: HashMap<[u8; 8], [u8; 2]>,
    /// The writes of the next batch, except those of live orders.
    writes: Vec<Write>,
    /// The live orders that have changed since the last batch.
    changed: BTreeSet<u64>,
    /// The `message_count` at the last batch.
    saved_at: u64,
    /// The `message_count` at the last checkpoint.
    checkpoint_at: u64,
}

impl Batch {
    /// A measure of the batch's memory, and of the work of writing it.
    pub fn row_count(&self) -> usize {
        let rows = self.writes.iter().map(|write| match write {
            Write::Checkpoint { checkpoint, .. } => 1 + checkpoint.live.len(),
            _ => 1,
        });
        1 + rows.sum::<usize>()
    }
}

impl Change {
    pub fn order_id(&self) -> Option<u64> {
        match self {
            Self::Received(id) | Self::Reduced(id) | Self::Done(id) => Some(*id),
            Self::Filled(fill) => Some(fill.order_id),
            Self::Broken { order_id, .. } => *order_id,
        }
    }
}

impl Watch {
    /// The order's final state. `None` while it is live.
    pub fn ended(&self) -> Option<&Order> {
        self.end.get().map(Box::as_ref)
    }
}

impl History {
    pub fn new(owner: Owner) -> Self {
        Self { progress: Progress::new(owner), ..Self::default() }
    }

    /// Continues from a stored state. `client_ids` has the ClOrdID and the id of the last orders, oldest first.
    pub fn restore(Checkpoint { progress, live }: Checkpoint, client_ids: Vec<(ClientId, u64)>) -> Self {
        let mut this = Self { saved_at: progress.message_count, progress, ..Self::default() };
        for (client_id, id) in client_ids {
            this.register(client_id, id);
        }
        for order in live {
            this.insert(order);
        }
        this.changed.clear();
        this
    }

    /// An order that is live or has just ended.
    pub fn get(&self, id: u64) -> Option<&Order> {
        match self.live.get(&id) {
            Some(live) => Some(&live.order),
            None => self.watch(id)?.ended(),
        }
    }

    /// Follows an order that is live or has just ended.
    pub fn watch(&self, id: u64) -> Option<&Watch> {
        match self.live.get(&id) {
            Some(live) => Some(&live.watch),
            None => self.recent.iter().rev().find(|watch| watch.id == id),
        }
    }

    /// Returns a live order, and marks it as changed, so that the next batch writes it.
    pub fn live_mut(&mut self, id: u64) -> Option<&mut Order> {
        let live = self.live.get_mut(&id)?;
        self.changed.insert(id);
        Some(&mut live.order)
    }

    /// The id of the live or recent order that has this ClOrdID.
    pub fn find(&self, client_id: &ClientId) -> Option<u64> {
        self.by_client_id.get(client_id).copied()
    }

    /// The live orders, oldest first.
    pub fn live_orders(&self) -> impl DoubleEndedIterator<Item = &Order> {
        self.live.values().map(|live| &live.order)
    }

    pub fn live_count(&self) -> usize {
        self.live.len()
    }

    pub fn is_live(&self, user_ref: UserRef) -> bool {
        self.by_user_ref.contains_key(&user_ref)
    }

    /// Returns the `UserRef` with which to cancel an order. `None` if no cancel must be sent: the order has ended, its
    /// number is not known, or this connection has sent its cancel already.
    pub fn begin_cancel(&mut self, id: u64) -> Option<UserRef> {
        let live = self.live.get_mut(&id)?;
        if live.is_canceling {
            return None;
        }
        live.is_canceling = true;
        live.order.user_ref
    }

    /// Gives the orders in memory the present names of their products.
    pub fn follow_renames(&mut self, products: &Products) {
        let renamed = |order: &Order| {
            let earlier = order.product.as_ref()?;
            products.renamed(earlier, earlier.instrument).cloned().map(Listing)
        };
        for live in self.live.values_mut() {
            if let Some(listing) = renamed(&live.order) {
                live.order.product = Some(listing);
                self.changed.insert(live.order.id);
            }
        }
        for watch in &mut self.recent {
            if let Some(order) = watch.ended()
                && let Some(listing) = renamed(order)
            {
                watch.end = Arc::new(OnceLock::from(Box::new(Order { product: Some(listing), ..order.clone() })));
            }
        }
    }

    /// Continues after messages that cannot be read. The next restatement decides whether they leave a gap.
    pub fn skip_to(&mut self, resumption: &Resumption) {
        // The skipped messages include the end of the day, so this checkpoint is kept in place of that day's last.
        self.add_checkpoint(true);
        self.progress.begin_skip(resumption);
        self.scales.clear();
        // Only the database knows which ended orders are in doubt.
        self.recent.clear();
        // A new timeline gives the numbers of lost orders to new ones. Only order references are never reused.
        if resumption.may_be_renumbered || resumption.fork_date.is_some() {
            self.by_user_ref.clear();
            for live in self.live.values_mut() {
                let order = &mut live.order;
                let former = order.user_ref.take().or(order.former_user_ref);
                order.former_user_ref = if resumption.may_be_renumbered { None } else { former };
                self.changed.insert(order.id);
            }
        }
    }

    /// Begins the restatement of a new connection. Each live order is unconfirmed until the venue lists it.
    pub fn begin_restatement(&mut self) {
        for live in self.live.values_mut() {
            live.is_unconfirmed = true;
            live.is_canceling = false;
        }
    }

    /// Ends the orders that the venue does not have. Returns the gap that skipped messages have left, if any.
    pub fn end_restatement(&mut self) -> Option<Gap> {
        let missing = Vec::from_iter(self.live.values().filter(|live| live.is_unconfirmed).map(|live| live.order.id));
        for id in missing {
            self.end_in_gap(id);
        }
        assert_eq!(self.live.len(), self.by_user_ref.len(), "each live order can be cancelled");
        self.progress.end_skip()
    }

    /// The rows that the next batch has at least.
    pub fn unsaved_count(&self) -> usize {
        self.writes.len()
    }

    /// Returns everything that has changed since the last call, or `None` if nothing has.
    pub fn take_batch(&mut self) -> Option<Batch> {
        if self.saved_at == self.progress.message_count && self.changed.is_empty() {
            return None;
        }
        self.saved_at = self.progress.message_count;
        let mut writes = std::mem::take(&mut self.writes);
        for id in std::mem::take(&mut self.changed) {
            writes.push(Write::Order(Box::new(self.live[&id].order.clone())));
        }
        Some(Batch { writes, progress: self.progress.clone() })
    }

    fn is_checkpoint_due(&self) -> bool {
        let interval = CHECKPOINT_MESSAGES_MIN.max(CHECKPOINT_MESSAGES_PER_ORDER * self.live.len() as u64);
        self.progress.message_count >= self.checkpoint_at + interval
    }

    /// Adds the present state to the next batch, unless it has a checkpoint already. The database keeps a checkpoint
    /// with `is_end_of_day` as long as the rows of its time, and only the newest of the others.
    fn add_checkpoint(&mut self, is_end_of_day: bool) {
        if self.checkpoint_at == self.progress.message_count {
            return;
        }
        self.checkpoint_at = self.progress.message_count;
        let checkpoint = Checkpoint { progress: self.progress.clone(), live: self.live_orders().cloned().collect() };
        self.writes.push(Write::Checkpoint { checkpoint: Box::new(checkpoint), is_end_of_day });
    }

    /// Adds a live order. A live order with the same id or `UserRef` must have ended unnoticed, so it ends in a gap.
    fn insert(&mut self, mut order: Order) {
        let Order { id, client_id, .. } = order;
        let user_ref = order.user_ref.take();
        if self.live.contains_key(&id) {
            self.end_in_gap(id);
        }
        let watch = Watch { id, end: Arc::default() };
        self.live.insert(id, Box::new(Live { order, watch, is_canceling: false, is_unconfirmed: false }));
        self.changed.insert(id);
        self.progress.order_id_max = self.progress.order_id_max.max(id);
        if let Some(user_ref) = user_ref {
            self.number(id, user_ref);
        }
        if let Some(client_id) = client_id {
            self.register(client_id, id);
        }
    }

    /// Gives a live order its `UserRef`. Another order that has this one must have ended unnoticed, so it ends in a
    /// gap.
    fn number(&mut self, id: u64, user_ref: UserRef) {
        let order = self.live_mut(id).expect("only a live order gets a number");
        if let Some(earlier) = order.user_ref.replace(user_ref) {
            self.by_user_ref.remove(&earlier);
        }
        if let Some(&other) = self.by_user_ref.get(&user_ref) {
            self.end_in_gap(other);
        }
        self.by_user_ref.insert(user_ref, id);
    }

    /// Makes [`Self::find`] return `id` for `client_id`.
    fn register(&mut self, client_id: ClientId, id: u64) {
        if self.by_client_id.insert(client_id, id) == Some(id) {
            return;
        }
        self.client_ids.push_back((client_id, id));
        self.expire_client_ids();
    }

    /// Removes the oldest ClOrdIDs beyond [`CLIENT_IDS_MAX`], but never the one that a live order has.
    fn expire_client_ids(&mut self) {
        // Each live order is queued again once at most, because replaces can give it several entries.
        let mut requeued = BTreeSet::new();
        while self.client_ids.len() > CLIENT_IDS_MAX + self.live.len() {
            let (oldest, id) = self.client_ids.pop_front().expect("it is not empty");
            let is_overwritten = self.find(&oldest) != Some(id);
            if is_overwritten {
                continue;
            }
            let is_live = self.live.get(&id).is_some_and(|live| live.order.client_id == Some(oldest));
            if !is_live {
                self.by_client_id.remove(&oldest);
            } else if requeued.insert(id) {
                self.client_ids.push_back((oldest, id));
            }
        }
    }

    /// Ends a live order whose last messages are missing, and records the gap.
    fn end_in_gap(&mut self, id: u64) {
        let order = self.live_mut(id).expect("it is live");
        order.totals = None;
        let created_ns = order.created_ns;
        let end_ns = self.progress.mark_missing(created_ns);
        self.end(id, Status::EndedInGap(end_ns));
    }

    /// Ends a live order, and passes its final state to the next batch and to every [`Watch`] of it.
    fn end(&mut self, id: u64, status: Status) {
        let Live { mut order, watch, .. } = *self.live.remove(&id).expect("it is live");
        self.changed.remove(&id);
        if let Some(user_ref) = order.user_ref {
            assert_eq!(self.by_user_ref.remove(&user_ref), Some(id));
        }
        order.open = Quantity::ZERO;
        order.status = status;
        self.writes.push(Write::Order(Box::new(order.clone())));
        watch.end.set(Box::new(order)).expect("an order ends once");
        if self.recent.len() == RECENT_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back(watch);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trading::script::Script;
    use lockstep_server_common::translator::wire_client_id;

    /// Regression: replaces can move a ClOrdID between two live orders. Each move queued it again, and once the queue
    /// had only such entries, trimming it never ended.
    #[test]
    fn a_client_id_that_moves_between_live_orders_does_not_fill_the_window() {
        let mut script = Script::new();
        script.accept(1, "a");
        script.accept(2, "a");
        let history = &mut script.session.history;
        let client_id = wire_client_id("a");
        history.client_ids.extend(std::iter::repeat_n((client_id, 101), 2 * CLIENT_IDS_MAX));
        history.register(client_id, 101);
        assert_eq!(history.client_ids.len(), CLIENT_IDS_MAX + 2);
        assert_eq!(history.find(&client_id), Some(101));
    }
}
