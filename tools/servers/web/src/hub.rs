//! The hub: turns the feed handler's events and the subscribers' requests into queued JSON messages, without I/O.

use crate::catalog::Catalog;
use crate::checkpoint::{Checkpoint, CheckpointError};
use crate::limits::{Limits, Now};
use crate::messages::Response;
use crate::outbox::{Memory, Outbox, close_code};
use crate::product::{BookCopy, Context, Product, StatusCursor};
use crate::request::{ALL_PRODUCTS, Channel, Request, RequestError, SUBSCRIPTIONS_MAX};
use crate::stream::{Status, Stream};
use crate::subscribers::{SubscriberId, Subscribers};
use lockstep_client::feed::{Book, BookError, FeedEvent, Start};
use lockstep_server_common::admission::Client;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use thiserror::Error;

/// The shortest time between two flushes of level changes, and the period of the hub's other work.
const TICK_NS: u64 = 10_000_000;
const HEARTBEAT_NS: u64 = 1_000_000_000;
/// The first statuses that are serialised under one lock.
const STATUS_BATCH: usize = 64;
/// The stream is not resumed from an older checkpoint. It could contain two rolls, and the reference data dates only
/// the last.
const RESUME_AGE_NS_MAX: u64 = 23 * 3600 * 1_000_000_000;

/// The hub has stopped following the stream, and needs a [`FeedEvent::Reset`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum HubError {
    #[error(transparent)]
    Book(#[from] BookError),
    #[error("too many messages wait for reference data")]
    Overflow,
}

/// Keeps a copy of a part of the market, for threads that must not wait for the hub's lock.
pub(crate) trait Observer: std::fmt::Debug + Send + Sync {
    /// `changed` has the products whose book or trades may have changed. It is `None` while the data is not live.
    fn update(&self, hub: &Hub, changed: Option<&[&Product]>);
}

/// The market, and the subscriptions to it. Call [`Self::poll`] after each batch of input.
#[derive(Debug, Default)]
pub struct Hub {
    /// The partition of the market, from a checkpoint or from the first node that has responded.
    pub partition: Option<u8>,
    /// The process also serves the trading API, so the subscribers without a key have further limits.
    pub is_beside_trading: bool,
    limits: Limits,
    market: Market,
    catalog: Catalog,
    subscribers: Subscribers,
    observer: Option<Arc<dyn Observer>>,
    has_reference_data: bool,
    next_flush_ns: u64,
    next_tick_ns: u64,
    next_heartbeat_ns: u64,
}

#[derive(Debug, Default)]
struct Market {
    stream: Stream,
    book: Book,
    memory: Memory,
    all_statuses: BTreeMap<SubscriberId, StatusCursor>,
}

impl Market {
    fn context(&self, now: Now) -> Context<'_> {
        Context {
            book: &self.book,
            memory: &self.memory,
            all_statuses: &self.all_statuses,
            now,
            itch_number: self.stream.last_number(),
            time: self.stream.time(),
        }
    }
}

impl Hub {
    pub fn new(limits: Limits) -> Self {
        Self { limits, ..Self::default() }
    }

    /// Copies the market, if it is live or has been since its snapshot. A stale one is as old as its last message.
    pub fn checkpoint(&self, now: Now) -> Option<Checkpoint> {
        let stream = &self.market.stream;
        let saved_at = match stream.status {
            _ if self.is_live(now) => now.unix_ns,
            Status::Stale if stream.was_in_sync => stream.time().0,
            _ => return None,
        };
        let partition = self.partition.unwrap_or(0);
        Some(Checkpoint::new(partition, stream.position()?, &self.market.book, self.catalog.products(), saved_at))
    }

    /// Gives a new hub the market of a checkpoint. Returns where its subscription must begin.
    pub fn restore(&mut self, checkpoint: Checkpoint, now: Now) -> Result<Start, CheckpointError> {
        let (book, instruments) = checkpoint.market()?;
        let position = checkpoint.header.position;
        self.partition = Some(checkpoint.header.partition);
        (self.market.book, self.market.stream) = (book, Stream::resume(position));
        let cx = self.market.context(now);
        self.catalog.define(instruments, cx);
        self.catalog.restore_trades(checkpoint.header.trades);
        self.catalog.send_statuses(cx);
        self.has_reference_data = true;
        if now.unix_ns.saturating_sub(checkpoint.header.saved_at) > RESUME_AGE_NS_MAX {
            self.market.stream.status = Status::Invalid;
            return Ok(Start::Snapshot);
        }
        Ok(Start::Resume { session: position.session, number: position.next_number })
    }

    /// Applies an event of an ITCH subscription with reference data.
    ///
    /// # Errors
    /// The data is then stale, and the caller must request a new snapshot.
    pub fn handle_event(&mut self, event: &FeedEvent<'_>, now: Now) -> Result<(), HubError> {
        let is_reset = matches!(event, FeedEvent::Reset { .. });
        if self.market.stream.status == Status::Invalid && !is_reset {
            return Ok(());
        }
        let result = self.apply_event(event, now);
        if result.is_err() {
            self.market.stream.status = Status::Invalid;
        }
        result
    }

    fn apply_event(&mut self, event: &FeedEvent<'_>, now: Now) -> Result<(), HubError> {
        let stream = &mut self.market.stream;
        match *event {
            FeedEvent::Reset { session, next_number } => self.reset(session, next_number, now),
            FeedEvent::Snapshot(payload) => stream.time_ns = self.market.book.apply(payload)?.header.time_ns,
            FeedEvent::Message { number, payload } => {
                if stream.accept(number, payload, now) {
                    self.apply_message(payload, now)?;
                } else if stream.is_overflowing() {
                    return Err(HubError::Overflow);
                }
            }
            FeedEvent::ReferenceData { next_number, instruments } => {
                stream.handle_reference_data(next_number, instruments);
                self.apply_reference_data(now);
                while let Some(payload) = self.market.stream.release() {
                    self.apply_message(&payload, now)?;
                    self.clear_if_ended(now);
                }
            }
            FeedEvent::InSync => (stream.status, stream.was_in_sync) = (Status::InSync, true),
            FeedEvent::Stale => stream.status = Status::Stale,
            FeedEvent::SessionEnd { next_number } => {
                stream.status = Status::Ended(next_number);
                stream.contact_ns = now.monotonic_ns;
                self.clear_if_ended(now);
            }
            FeedEvent::SnapshotEnd | FeedEvent::Lost { .. } => {}
        }
        Ok(())
    }

    /// A node has confirmed that no later session has begun. Between sessions this takes the place of its heartbeats.
    pub fn handle_contact(&mut self, now: Now) {
        self.market.stream.contact_ns = now.monotonic_ns;
    }

    fn reset(&mut self, session: [u8; 10], next_number: u64, now: Now) {
        let cx = self.market.context(now);
        self.catalog.flush(cx);
        let itch_number = cx.itch_number;
        let time = cx.time;
        let is_continuous = self.market.stream.reset(session, next_number);
        self.market.book = Book::default();
        let cx = self.market.context(now);
        self.catalog.handle_reset(is_continuous, Context { itch_number, time, ..cx });
    }

    /// There is no book between sessions, as in GLIMPSE. Without one, every product counts as halted.
    fn clear_if_ended(&mut self, now: Now) {
        if self.market.stream.is_finished() {
            self.catalog.flush(self.market.context(now));
            self.market.book = Book::default();
            self.catalog.handle_reset(true, self.market.context(now));
            self.catalog.send_statuses(self.market.context(now));
        }
    }

    fn apply_message(&mut self, payload: &[u8], now: Now) -> Result<(), BookError> {
        let update = self.market.book.apply(payload)?;
        self.market.stream.time_ns = update.header.time_ns;
        self.catalog.handle_update(&update, payload, self.market.context(now));
        self.apply_reference_data(now);
        Ok(())
    }

    fn apply_reference_data(&mut self, now: Now) {
        let Some(instruments) = self.market.stream.take_reference_data() else {
            return;
        };
        self.has_reference_data = true;
        let cx = self.market.context(now);
        for product in self.catalog.define(instruments, cx) {
            for (channel, id) in product.subscriptions() {
                let subscriber = self.subscribers.by_id.get_mut(&id).expect("a disconnect unsubscribes");
                subscriber.subscriptions.remove(&(channel, product.definition.id.clone()));
            }
            product.end(cx);
        }
    }

    /// Sends the updates, snapshots and heartbeats that are due. Returns the longest time until the next call.
    pub fn poll(&mut self, now: Now) -> Duration {
        self.update_observer(now);
        let cx = self.market.context(now);
        let now_ns = now.monotonic_ns;
        if self.catalog.needs_flush() && now_ns >= self.next_flush_ns {
            self.next_flush_ns = now_ns + TICK_NS;
            self.catalog.flush(cx);
        }
        if now_ns >= self.next_tick_ns {
            self.next_tick_ns = now_ns + TICK_NS;
            self.subscribers.limit_memory(cx.memory, self.limits.memory_bytes_max);
            if self.market.stream.is_live(now) {
                self.catalog.send_snapshots(cx);
                if now_ns >= self.next_heartbeat_ns {
                    self.next_heartbeat_ns = now_ns + HEARTBEAT_NS;
                    self.catalog.send_heartbeats(cx);
                }
            }
        }
        let flush_ns = if self.catalog.needs_flush() { self.next_flush_ns } else { u64::MAX };
        Duration::from_nanos(flush_ns.min(self.next_tick_ns) - now_ns)
    }

    /// Replaces the observer. It is updated now, and by each [`Self::poll`].
    pub(crate) fn set_observer(&mut self, observer: Arc<dyn Observer>, now: Now) {
        self.observer = Some(observer);
        self.catalog.mark_all_unobserved();
        self.update_observer(now);
    }

    fn update_observer(&mut self, now: Now) {
        let Some(observer) = &self.observer else { return };
        if !self.is_live(now) {
            return observer.update(self, None);
        }
        let changed = std::mem::take(&mut self.catalog.unobserved);
        let changed: Vec<_> = changed.into_iter().map(|at| &self.catalog.products()[at]).collect();
        observer.update(self, Some(&changed));
    }

    /// Adds a subscriber. The caller sends what appears in its queue, and finally calls [`Self::disconnect`].
    pub fn connect(&mut self, address: IpAddr) -> (SubscriberId, Arc<Outbox>) {
        self.subscribers.connect(Client::at(address), &self.limits)
    }

    pub fn disconnect(&mut self, id: SubscriberId) {
        self.market.all_statuses.remove(&id);
        let subscriber = self.subscribers.by_id.remove(&id);
        for (channel, product) in subscriber.into_iter().flat_map(|it| it.subscriptions) {
            self.catalog.change(&product, |product| product.unsubscribe(channel, id));
        }
    }

    /// Responds to the result of [`Request::parse`], with `subscriptions` or `error`. Call
    /// [`Self::send_first_statuses`] afterwards.
    pub fn handle_request(&mut self, id: SubscriberId, request: Result<Request, RequestError>, now: Now) {
        let (message, result) = match request {
            Ok(Request::Subscribe(pairs)) => ("Failed to subscribe", self.subscribe(id, pairs, now)),
            Ok(Request::Unsubscribe(pairs)) => ("Failed to unsubscribe", self.unsubscribe(id, &pairs, now)),
            Err(error) => ("Invalid request", Err(error)),
        };
        if let (Err(error), Some(subscriber)) = (result, self.subscribers.by_id.get(&id)) {
            let reason = error.to_string();
            let text = self.market.memory.serialise(&Response::Error { message, reason });
            subscriber.outbox.push(&text, now.monotonic_ns);
        }
    }

    /// Continues a subscription to the status of all products, if the queue has space. Returns whether more are due.
    pub fn send_first_statuses(&mut self, id: SubscriberId, now: Now) -> bool {
        let Some(StatusCursor { outbox, next_instrument: Some(next) }) = self.market.all_statuses.get(&id) else {
            return false;
        };
        if !outbox.accepts_snapshot() {
            return true;
        }
        let instrument = |product: &Product| product.definition.reference.instrument;
        let products = self.catalog.products();
        let due = &products[products.partition_point(|product| instrument(product) < *next)..];
        for product in due.iter().take(STATUS_BATCH) {
            product.send_first_status(id, outbox, self.market.context(now));
        }
        let next = due.get(STATUS_BATCH).map(instrument);
        self.market.all_statuses.get_mut(&id).expect("it was found above").next_instrument = next;
        next.is_some()
    }

    fn subscribe(
        &mut self,
        id: SubscriberId,
        mut pairs: BTreeSet<(Channel, String)>,
        now: Now,
    ) -> Result<(), RequestError> {
        self.check_products(pairs.iter().map(|(channel, product)| (*channel, product)))?;
        let Some(subscriber) = self.subscribers.by_id.get(&id) else {
            return Ok(());
        };
        pairs.retain(|pair| !subscriber.subscriptions.contains(pair));
        let count = subscriber.subscriptions.len() + pairs.len();
        if count > SUBSCRIPTIONS_MAX {
            return Err(RequestError::TooMany);
        }
        if self.is_beside_trading {
            self.subscribers.check_without_key(id, count)?;
        }
        let subscriber = self.subscribers.by_id.get_mut(&id).expect("it was found above");
        subscriber.subscriptions.extend(pairs.iter().cloned());
        if pairs.remove(&(Channel::Status, ALL_PRODUCTS.to_owned())) {
            let cursor = StatusCursor { outbox: Arc::clone(&subscriber.outbox), next_instrument: Some(0) };
            self.market.all_statuses.insert(id, cursor);
        }
        let cx = self.market.context(now);
        let is_live = self.market.stream.is_live(now);
        subscriber.send_subscriptions(cx.memory, now);
        for (channel, product) in pairs {
            self.catalog.change(&product, |it| it.subscribe(channel, id, &subscriber.outbox, is_live, cx));
        }
        Ok(())
    }

    fn unsubscribe(
        &mut self,
        id: SubscriberId,
        pairs: &BTreeSet<(Channel, Option<String>)>,
        now: Now,
    ) -> Result<(), RequestError> {
        self.check_products(pairs.iter().filter_map(|(channel, product)| Some((*channel, product.as_ref()?))))?;
        let Some(subscriber) = self.subscribers.by_id.get_mut(&id) else {
            return Ok(());
        };
        let is_named = |(channel, product): &(Channel, String)| {
            pairs.contains(&(*channel, None)) || pairs.contains(&(*channel, Some(product.clone())))
        };
        for (channel, product) in subscriber.subscriptions.extract_if(.., is_named) {
            if product == ALL_PRODUCTS {
                self.market.all_statuses.remove(&id);
            }
            self.catalog.change(&product, |it| it.unsubscribe(channel, id));
        }
        subscriber.send_subscriptions(&self.market.memory, now);
        Ok(())
    }

    fn check_products<'a>(&self, pairs: impl Iterator<Item = (Channel, &'a String)>) -> Result<(), RequestError> {
        for (channel, id) in pairs {
            if !self.has_reference_data {
                return Err(RequestError::NotReady);
            }
            let is_all_statuses = channel == Channel::Status && id == ALL_PRODUCTS;
            if !is_all_statuses && self.catalog.get(id).is_none() {
                return Err(RequestError::Product(id.clone()));
            }
        }
        Ok(())
    }

    pub(crate) fn close_all(&mut self) {
        for subscriber in self.subscribers.by_id.values() {
            subscriber.outbox.close(close_code::GOING_AWAY, "the server is stopping".to_owned());
        }
    }

    /// Whether the book is current, or the venue is known to be closed.
    pub fn is_live(&self, now: Now) -> bool {
        self.has_reference_data && self.market.stream.is_live(now)
    }

    /// The bytes of all unsent WebSocket messages. A message that several subscribers share counts once.
    pub fn unsent_bytes(&self) -> usize {
        self.market.memory.bytes()
    }

    pub(crate) fn limits(&self) -> Limits {
        self.limits
    }

    pub(crate) fn memory(&self) -> Memory {
        self.market.memory.clone()
    }

    /// Changes whenever a product's definition may have. 0 before the first reference data.
    pub(crate) fn revision(&self) -> u64 {
        self.catalog.revision
    }

    pub(crate) fn has_reference_data(&self) -> bool {
        self.has_reference_data
    }

    pub(crate) fn book(&self) -> &Book {
        &self.market.book
    }

    pub(crate) fn products(&self) -> impl Iterator<Item = &Product> {
        self.catalog.products().iter()
    }

    pub(crate) fn product(&self, id: &str) -> Option<&Product> {
        self.catalog.get(id)
    }

    pub(crate) fn copy_book(&mut self, id: &str, depth: usize, now: Now) -> Option<BookCopy> {
        let cx = self.market.context(now);
        self.catalog.change(id, |product| product.copy_book(depth, cx))
    }
}

/// A hub that the upstream thread and the connections share. Sending needs only a subscriber's queue, not this lock.
#[derive(Clone, Debug)]
pub struct SharedHub(Arc<Mutex<Hub>>);

impl SharedHub {
    pub fn new(limits: Limits) -> Self {
        Self(Arc::new(Mutex::new(Hub::new(limits))))
    }

    pub(crate) fn connections_max(&self) -> u32 {
        self.lock().limits.connections_max
    }

    pub fn lock(&self) -> MutexGuard<'_, Hub> {
        self.0.lock().expect("a panic ends the process")
    }
}
