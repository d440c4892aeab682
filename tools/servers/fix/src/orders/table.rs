//! A session's orders: all live ones, and the last that have ended.
//!
//! **Invariant:** memory is proportional to the live orders plus [`RETIRED_MAX`], plus a bounded set of the day's
//! ClOrdIDs.

use super::exec_id::ExecId;
use super::request::ClientId;
use super::used_ids::UsedIds;
use lockstep_record::Quantity;
use lockstep_server_common::translator::stored_quantity;
use lockstep_server_common::translator::terms::Instructions;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::ops::{Index, IndexMut};

/// How many ClOrdIDs are kept after they have stopped naming a live order, for status requests.
pub const RETIRED_MAX: usize = 4096;

/// Identifies an order with all its replacements. Keys ascend, and are never reused.
pub type Key = u64;

/// The values of OrdStatus (39).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[repr(u8)]
pub enum Status {
    PendingNew = b'A',
    New = b'0',
    PartiallyFilled = b'1',
    Filled = b'2',
    Canceled = b'4',
    Rejected = b'8',
    Expired = b'C',
}

/// Prices and quantities are in the instrument's units.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Order {
    pub id: ClientId,
    /// UserRefIdx × 2^32 + UserRefNum.
    pub user_ref: u64,
    /// OrderID: the order reference of the first acceptance; 0 before it.
    pub reference: u64,
    /// The instrument as the client names it.
    pub name: String,
    pub symbol: [u8; 8],
    /// `None` for an order that was learned from the venue, until its Trading Terms arrive. It cannot be reported until
    /// then.
    pub scale: Option<[u8; 2]>,
    /// The OUCH letter.
    pub side: u8,
    pub instructions: Instructions,
    pub status: Status,
    /// `executed + open` while the order is live.
    #[serde(with = "stored_quantity")]
    pub quantity: Quantity,
    #[serde(with = "stored_quantity")]
    pub executed: Quantity,
    #[serde(with = "stored_quantity")]
    pub open: Quantity,
    /// The sum of price × quantity over the executions; `None` if some were missed.
    pub notional: Option<i64>,
    /// The unanswered replace, with its UserRefNum. That is 0 if it was sent as a cancel.
    pub replace: Option<(u32, ClientId)>,
    /// The total quantity of the unanswered replace.
    #[serde(default, with = "stored_quantity::optional")]
    pub replace_quantity: Option<Quantity>,
    /// The message that cancelled the order, and the ClOrdID before a requested cancel. Data loss at the venue can undo
    /// both.
    #[serde(default)]
    pub canceled: Option<(ExecId, Option<ClientId>)>,
    /// The unanswered cancel.
    pub cancel: Option<ClientId>,
    /// The restatement in progress has not listed it yet.
    pub is_unconfirmed: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Table {
    orders: BTreeMap<Key, Box<Order>>,
    next_key: Key,
    /// Live orders only.
    by_user_ref: HashMap<u64, Key>,
    /// Unanswered replaces, by their UserRefNum.
    by_replace: HashMap<u32, Key>,
    /// The current, pending and retired ClOrdIDs.
    by_id: HashMap<u128, Key>,
    /// Oldest first.
    retired: VecDeque<Retired>,
    #[serde(default)]
    used_ids: UsedIds,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Retired {
    id: u128,
    key: Key,
    /// The order ended with this id, and is removed with it.
    is_last: bool,
}

impl Order {
    pub fn is_live(&self) -> bool {
        matches!(self.status, Status::PendingNew | Status::New | Status::PartiallyFilled)
    }

    pub fn has_unanswered(&self) -> bool {
        self.status == Status::PendingNew || self.cancel.is_some() || self.replace.is_some()
    }

    fn has_id(&self, index: u128) -> bool {
        let ids = [Some(&self.id), self.cancel.as_ref(), self.replace.as_ref().map(|it| &it.1)];
        ids.into_iter().flatten().any(|id| index_of(id) == index)
    }

    /// Takes the quantities of an order that is open at the venue.
    pub fn set_open(&mut self, executed: Quantity, open: Quantity) {
        if executed != self.executed {
            self.notional = None;
        }
        (self.executed, self.open, self.quantity) = (executed, open, executed.saturating_add(open));
        self.status = if executed.is_zero() { Status::New } else { Status::PartiallyFilled };
    }
}

impl Table {
    pub fn insert(&mut self, order: Order) -> Key {
        let key = self.next_key;
        self.next_key += 1;
        self.by_user_ref.insert(order.user_ref, key);
        self.add_id(&order.id, key);
        self.orders.insert(key, Box::new(order));
        key
    }

    /// `None` if the order is no longer kept, or cannot be reported.
    pub fn get(&self, key: Key) -> Option<&Order> {
        self.orders.get(&key).map(|order| &**order).filter(|order| order.scale.is_some())
    }

    /// The order that has, had or is about to have this ClOrdID.
    pub fn find(&self, id: &ClientId) -> Option<Key> {
        self.by_id.get(&index_of(id)).copied().filter(|key| self.get(*key).is_some())
    }

    /// As [`Self::find`], but without the ClOrdIDs of earlier trading days that are free again.
    pub fn find_today(&self, id: &ClientId) -> Option<Key> {
        let index = index_of(id);
        let key = self.find(id)?;
        if self.used_ids.contains(index) {
            return Some(key);
        }
        let order = &self[key];
        if order.is_live() && order.has_id(index) { Some(key) } else { None }
    }

    pub fn is_used(&self, id: &ClientId) -> bool {
        self.used_ids.contains(index_of(id)) || self.find_today(id).is_some()
    }

    /// Reserves the ClOrdID of a request that names no order.
    pub fn mark_used(&mut self, id: &ClientId) {
        self.by_id.remove(&index_of(id));
        self.used_ids.insert(index_of(id));
    }

    pub fn mark_all_used(&mut self) {
        self.by_id.keys().for_each(|id| self.used_ids.insert(*id));
    }

    pub fn begin_day(&mut self) {
        self.used_ids = UsedIds::default();
    }

    pub fn find_live(&self, user_ref: u64) -> Option<Key> {
        self.by_user_ref.get(&user_ref).copied()
    }

    pub fn find_replace(&self, number: u32) -> Option<Key> {
        self.by_replace.get(&number).copied()
    }

    /// Oldest first.
    pub fn iter(&self) -> impl Iterator<Item = (Key, &Order)> {
        self.orders.iter().map(|(key, order)| (*key, &**order))
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Order> {
        self.orders.values_mut().map(|order| &mut **order)
    }

    /// The live orders that match, oldest first.
    pub fn select(&self, matches: impl Fn(&Order) -> bool) -> Vec<Key> {
        self.iter().filter(|(_, order)| order.is_live() && matches(order)).map(|(key, _)| key).collect()
    }

    pub fn begin_cancel(&mut self, key: Key, mut id: ClientId) {
        id.echo.inherit(&self[key].id.echo);
        self.add_id(&id, key);
        self[key].cancel = Some(id);
    }

    pub fn begin_replace(&mut self, key: Key, number: u32, quantity: Quantity, mut id: ClientId) {
        id.echo.inherit(&self[key].id.echo);
        self.add_id(&id, key);
        self[key].replace_quantity = Some(quantity);
        self.by_replace.insert(number, key);
        self[key].replace = Some((number, id));
    }

    /// The caller passes the id on to [`Self::rename`] or [`Self::retire`].
    pub fn take_replace(&mut self, key: Key) -> Option<ClientId> {
        let (number, id) = self[key].replace.take()?;
        self.by_replace.remove(&number);
        Some(id)
    }

    /// Gives the order a new current ClOrdID, and returns the previous one.
    pub fn rename(&mut self, key: Key, mut id: ClientId) -> ClientId {
        id.echo.inherit(&self[key].id.echo);
        self.add_id(&id, key);
        let previous = std::mem::replace(&mut self[key].id, id);
        self.retire(key, &previous);
        previous
    }

    pub fn renumber(&mut self, key: Key, user_ref: u64) {
        let previous = std::mem::replace(&mut self[key].user_ref, user_ref);
        self.by_user_ref.remove(&previous);
        self.by_user_ref.insert(user_ref, key);
    }

    /// Records that an id of the order is neither current nor pending any more.
    pub fn retire(&mut self, key: Key, id: &ClientId) {
        self.push_retired(Retired { id: index_of(id), key, is_last: false });
    }

    /// Records that the order has ended, and that all requests about it are answered.
    pub fn end(&mut self, key: Key) {
        let order = &self[key];
        debug_assert!(!order.is_live() && order.cancel.is_none() && order.replace.is_none());
        let user_ref = order.user_ref;
        let id = index_of(&order.id);
        self.by_user_ref.remove(&user_ref);
        self.push_retired(Retired { id, key, is_last: true });
    }

    /// Makes everything open that is not executed, also if the order has ended.
    pub fn revive(&mut self, key: Key) {
        if let Some((_, Some(id))) = self[key].canceled.take() {
            self.rename(key, id);
        }
        let order = &mut self[key];
        order.set_open(order.executed, order.quantity.saturating_sub(order.executed));
        let user_ref = order.user_ref;
        self.by_user_ref.insert(user_ref, key);
    }

    fn add_id(&mut self, id: &ClientId, key: Key) {
        self.by_id.insert(index_of(id), key);
        self.used_ids.insert(index_of(id));
    }

    fn push_retired(&mut self, retired: Retired) {
        if self.retired.len() >= RETIRED_MAX
            && let Some(oldest) = self.retired.pop_front()
        {
            // The order may have been revived, and the id may have been used again.
            let live = self.orders.get(&oldest.key).filter(|order| order.is_live() || retired.key == oldest.key);
            let is_still_in_use = live.is_some_and(|order| order.has_id(oldest.id));
            let names_same_order = self.by_id.get(&oldest.id) == Some(&oldest.key);
            if names_same_order && !is_still_in_use {
                self.by_id.remove(&oldest.id);
            }
            if oldest.is_last && live.is_none() {
                self.orders.remove(&oldest.key);
            }
        }
        self.retired.push_back(retired);
    }
}

impl Index<Key> for Table {
    type Output = Order;

    fn index(&self, key: Key) -> &Order {
        &self.orders[&key]
    }
}

impl IndexMut<Key> for Table {
    fn index_mut(&mut self, key: Key) -> &mut Order {
        self.orders.get_mut(&key).expect("an order is removed only after it has ended")
    }
}

/// An integer, because the state is stored as JSON.
fn index_of(id: &ClientId) -> u128 {
    id.wire.iter().fold(0, |index, byte| (index << 8) | u128::from(*byte))
}
