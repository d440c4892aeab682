//! The hub: turns the feed handler's events and the subscribers' requests into queued JSON messages, without I/O.

use crate::catalog::Catalog;
use crate::checkpoint::{Checkpoint, CheckpointError};
use crate::limits::{Limits, Now};
use crate::messages::Response;
use crate::outbox::{Memory, Outbox, close_code};
use crate::product::{BookCopy, Context, Product};
use crate::request::{ALL_PRODUCTS, Channel, Request, RequestError, SUBSCRIPTIONS_MAX};
use crate::stream::{Status, Stream};
use crate::subscribers::{SubscriberId, Subscribers};
use lockstep_client::feed::{Book, BookError, FeedEvent, Start};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use thiserror::Error;

/// The shortest time between two flushes of level changes, and the period of the hub's other work.
const TICK_NS: u64 = 10_000_000;
const HEARTBEAT_NS: u64 = 1_000_000_000;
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

/// The market, and the subscriptions to it. Call [`Self::poll`] after each batch of input.
#[derive(Debug, Default)]
pub struct Hub {
    /// The partition of the market, from a checkpoint or from the first node that has responded.
    pub partition: Option<u8>,
    limits: Limits,
    market: Market,
    catalog: Catalog,
    subscribers: Subscribers,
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
}

impl Market {
    fn context(&self, now: Now) -> Context<'_> {
        Context {
            book: &self.book,
            memory: &self.memory,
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

    /// Adds a subscriber. The caller sends what appears in its queue, and finally calls [`Self::disconnect`].
    pub fn connect(&mut self) -> (SubscriberId, Arc<Outbox>) {
        self.subscribers.connect(&self.limits)
    }

    pub fn disconnect(&mut self, id: SubscriberId) {
        let subscriber = self.subscribers.by_id.remove(&id);
        for (channel, product) in subscriber.into_iter().flat_map(|it| it.subscriptions) {
            self.catalog.change(&product, |product| product.unsubscribe(channel, id));
        }
    }

    /// Responds to the result of [`Request::parse`], with `subscriptions` or `error`.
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

    fn subscribe(
        &mut self,
        id: SubscriberId,
        mut pairs: BTreeSet<(Channel, String)>,
        now: Now,
    ) -> Result<(), RequestError> {
        if self.has_reference_data && pairs.remove(&(Channel::Status, ALL_PRODUCTS.to_owned())) {
            let products = self.products().take(SUBSCRIPTIONS_MAX + 1);
            pairs.extend(products.map(|it| (Channel::Status, it.definition.id.clone())));
        }
        self.check_products(pairs.iter().map(|(_, product)| product))?;
        let Some(subscriber) = self.subscribers.by_id.get_mut(&id) else {
            return Ok(());
        };
        pairs.retain(|pair| !subscriber.subscriptions.contains(pair));
        if subscriber.subscriptions.len() + pairs.len() > SUBSCRIPTIONS_MAX {
            return Err(RequestError::TooMany);
        }
        subscriber.subscriptions.extend(pairs.iter().cloned());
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
        self.check_products(pairs.iter().filter_map(|(_, product)| product.as_ref()))?;
        let Some(subscriber) = self.subscribers.by_id.get_mut(&id) else {
            return Ok(());
        };
        let is_named = |(channel, product): &(Channel, String)| {
            pairs.contains(&(*channel, None)) || pairs.contains(&(*channel, Some(product.clone())))
        };
        for (channel, product) in subscriber.subscriptions.extract_if(.., is_named) {
            self.catalog.change(&product, |it| it.unsubscribe(channel, id));
        }
        subscriber.send_subscriptions(&self.market.memory, now);
        Ok(())
    }

    fn check_products<'a>(&self, mut ids: impl Iterator<Item = &'a String>) -> Result<(), RequestError> {
        match ids.find(|id| self.catalog.get(id).is_none()) {
            None => Ok(()),
            Some(id) if self.has_reference_data => Err(RequestError::Product(id.clone())),
            Some(_) => Err(RequestError::NotReady),
        }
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

    pub(crate) fn try_lock(&self) -> Option<MutexGuard<'_, Hub>> {
        self.0.try_lock().ok()
    }

    pub fn lock(&self) -> MutexGuard<'_, Hub> {
        self.0.lock().expect("a panic ends the process")
    }
}
