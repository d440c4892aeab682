//! One product's channels: their subscribers, their numbers and their messages.

use crate::definition::{Definition, Status, Time, currency};
use crate::limits::Now;
use crate::messages::{Body, Match, Numbered, Ticker, side};
use crate::outbox::{Memory, Outbox};
use crate::request::Channel;
use crate::subscribers::SubscriberId;
use crate::trades::{Trade, Trades, trade_id};
use axum::body::Bytes;
use lockstep_client::feed::{Book, InstrumentBook, Level, Update};
use lockstep_record::ouch::flag;
use lockstep_record::{MatchNumber, Side};
use lockstep_runtime::notation::Decimal;
use lockstep_wire::itch::{CrossTrade, TradingAction, action_state};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;

/// What every message needs.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub book: &'a Book,
    pub memory: &'a Memory,
    pub all_statuses: &'a BTreeMap<SubscriberId, StatusCursor>,
    pub now: Now,
    /// The last ITCH message that was applied.
    pub itch_number: u64,
    pub time: Time,
}

/// A subscription to the status of all products. It is in no topic, so its memory does not grow with their number.
#[derive(Debug)]
pub(crate) struct StatusCursor {
    pub outbox: Arc<Outbox>,
    /// The instrument id from which on first statuses are still due. The subscriber gets the changes of all lower ids.
    /// `None` once all first statuses are sent.
    pub next_instrument: Option<u32>,
}

type Outboxes = BTreeMap<SubscriberId, Arc<Outbox>>;

#[derive(Debug, Default)]
struct Topic {
    /// Of the last message, whether or not it had subscribers.
    sequence: u64,
    subscribers: Outboxes,
}

/// What has happened to a price level since the last update.
#[derive(Clone, Copy, Debug)]
struct Change {
    /// Whether subscribers lack the level. It must then not be removed: strict clients take that for a corrupt book.
    is_new: bool,
    size: u64,
}

#[derive(Debug)]
pub(crate) struct Product {
    pub definition: Definition,
    pub trades: Trades,
    /// By [`Channel`].
    topics: [Topic; Channel::ALL.len()],
    /// Level 2 subscribers that get no updates before their snapshot.
    awaiting_snapshot: Outboxes,
    /// By (is a bid, price).
    changes: BTreeMap<(bool, i64), Change>,
    is_ticker_due: bool,
    has_trading_action: bool,
    /// The last one on the status channel.
    sent_status: Status,
}

impl Product {
    /// `time` is the time from which it sees every trade.
    pub fn new(definition: Definition, time: Time) -> Self {
        Self {
            definition,
            trades: Trades::new(time.0),
            topics: Default::default(),
            awaiting_snapshot: Outboxes::new(),
            changes: BTreeMap::new(),
            is_ticker_due: false,
            has_trading_action: false,
            sent_status: Status::default(),
        }
    }

    pub fn status(&self, book: &Book) -> Status {
        let instrument = self.instrument(book);
        let quoted = || instrument.and_then(|it| it.best_bid().or_else(|| it.best_offer())).map(|it| it.price.0);
        let price = self.trades.last().map(|it| it.price).or_else(quoted);
        Status {
            state: instrument.map_or(action_state::HALTED, |it| it.state),
            is_cancel_only: instrument.is_some_and(|it| it.is_cancel_only),
            is_retired: self.definition.reference.retired == flag::YES,
            tick_size: self.definition.tick_size_at(price.unwrap_or(0)),
            settlement_price: self.definition.reference.extended.settlement_price,
            collars: self.definition.reference.collars,
        }
    }

    fn status_body(&self) -> Body {
        let currencies = self.definition.currencies().iter().map(|code| currency(code)).collect();
        Body::Status { products: vec![self.definition.json(self.sent_status)], currencies }
    }

    /// The first message for a subscriber to all products, unless that has also named this one.
    pub fn send_first_status(&self, id: SubscriberId, outbox: &Outbox, cx: Context<'_>) {
        if !self.topics[Channel::Status as usize].subscribers.contains_key(&id) {
            outbox.push_snapshot(&self.serialise(Channel::Status, self.status_body(), cx), cx.now.monotonic_ns);
        }
    }

    /// Sends the status if it has changed.
    pub fn send_status(&mut self, cx: Context<'_>) {
        let status = self.status(cx.book);
        self.has_trading_action = false;
        if std::mem::replace(&mut self.sent_status, status) != status {
            self.publish(Channel::Status, cx, Self::status_body);
        }
    }

    fn instrument<'a>(&self, book: &'a Book) -> Option<&'a InstrumentBook> {
        let symbol = str::from_utf8(self.definition.reference.stock.trim_ascii_end()).ok()?;
        book.find(symbol).filter(|it| self.definition.describes(it))
    }

    pub fn levels<'a>(&self, book: &'a Book, side: Side) -> impl Iterator<Item = Level> + use<'a> {
        self.instrument(book).into_iter().flat_map(move |it| it.levels(side))
    }

    /// Adds a subscriber and sends it the channel's first message. That of level 2 follows in [`Self::send_snapshots`].
    pub fn subscribe(
        &mut self,
        channel: Channel,
        id: SubscriberId,
        outbox: &Arc<Outbox>,
        is_live: bool,
        cx: Context<'_>,
    ) {
        if channel == Channel::Level2 {
            self.awaiting_snapshot.insert(id, Arc::clone(outbox));
            return;
        }
        self.topics[channel as usize].subscribers.insert(id, Arc::clone(outbox));
        let text = match (channel, self.trades.last()) {
            (Channel::Matches, Some(trade)) => {
                let body = Body::LastMatch(Match::new(trade, self.definition.units()));
                let itch_number = trade.itch_number;
                let time = Time(trade.time);
                self.serialise(channel, body, Context { itch_number, time, ..cx })
            }
            (Channel::Ticker, _) if is_live => {
                let body = Body::Ticker(Box::new(self.ticker(cx.book, cx.now)));
                self.serialise(channel, body, cx)
            }
            (Channel::Status, _) => self.serialise(channel, self.status_body(), cx),
            _ => return,
        };
        outbox.push(&text, cx.now.monotonic_ns);
    }

    pub fn unsubscribe(&mut self, channel: Channel, id: SubscriberId) {
        self.topics[channel as usize].subscribers.remove(&id);
        if channel == Channel::Level2 {
            self.awaiting_snapshot.remove(&id);
        }
    }

    /// Sends a trade at once, and keeps level changes for [`Self::flush`].
    pub fn handle_update(&mut self, update: &Update, cx: Context<'_>) {
        for change in update.levels() {
            let key = (change.side == Side::Buy, change.level.price.0);
            self.changes.entry(key).or_insert(Change { is_new: change.is_new, size: 0 }).size = change.level.quantity;
        }
        self.has_trading_action |= update.message_type == TradingAction::TYPE;
        if let Some(trade) = update.trade {
            let trade = Trade {
                match_number: trade_id(trade.match_number),
                price: trade.price.0,
                size: trade.quantity,
                maker: trade.maker.map(|(order, side)| (order.0, side == Side::Buy)),
                is_auction: update.message_type == CrossTrade::TYPE,
                time: cx.time.0,
                itch_number: cx.itch_number,
            };
            self.trades.push(trade);
            self.is_ticker_due = true;
            self.publish(Channel::Matches, cx, |it| Body::Match(Match::new(&trade, it.definition.units())));
        }
    }

    pub fn handle_broken_trade(&mut self, match_number: MatchNumber, cx: Context<'_>) {
        let trade_id = trade_id(match_number);
        let last = self.trades.last().map(|it| it.match_number);
        self.trades.remove(trade_id);
        self.is_ticker_due |= last != self.trades.last().map(|it| it.match_number);
        self.publish(Channel::Matches, cx, |_| Body::BrokenMatch { trade_id });
    }

    pub fn needs_flush(&self) -> bool {
        self.is_ticker_due || self.has_trading_action || !self.changes.is_empty()
    }

    /// Sends the level changes, the ticker and the status, if they are due.
    pub fn flush(&mut self, cx: Context<'_>) {
        let mut changes = std::mem::take(&mut self.changes);
        let units = self.definition.units();
        changes.retain(|_, it| it.size != 0 || !it.is_new);
        if !changes.is_empty() {
            // Removals go first, so that a client that applies the changes one by one never sees a crossed book.
            let removed = changes.iter().filter(|it| it.1.size == 0);
            let others = changes.iter().filter(|it| it.1.size != 0);
            let changes = removed
                .chain(others)
                .map(|(&(is_bid, price), it)| (side(is_bid), units.price(price), units.size(it.size)));
            self.publish(Channel::Level2, cx, |_| Body::L2update { changes: changes.collect() });
        }
        if std::mem::take(&mut self.is_ticker_due) {
            self.publish(Channel::Ticker, cx, |it| Body::Ticker(Box::new(it.ticker(cx.book, cx.now))));
        }
        self.send_status(cx);
    }

    pub fn send_heartbeat(&mut self, cx: Context<'_>) {
        let last_trade_id = self.trades.last().map_or(0, |trade| trade.match_number);
        let time = Time(cx.now.unix_ns);
        self.publish(Channel::Heartbeat, Context { time, ..cx }, |_| Body::Heartbeat { last_trade_id });
    }

    pub fn awaits_snapshot(&self) -> usize {
        self.awaiting_snapshot.len()
    }

    /// Sends one snapshot to all that await it and can take it. Returns the number of levels that it has serialised.
    pub fn send_snapshots(&mut self, cx: Context<'_>) -> usize {
        let ready = self.awaiting_snapshot.extract_if(.., |_, outbox| outbox.accepts_snapshot());
        let ready: Vec<_> = ready.collect();
        if ready.is_empty() {
            return 0;
        }
        self.flush(cx);
        let units = self.definition.units();
        let [bids, asks] = [Side::Buy, Side::Sell].map(|side| {
            let levels = self.levels(cx.book, side);
            levels.map(|it| [units.price(it.price.0), units.size(it.quantity)]).collect::<Vec<_>>()
        });
        let level_count = bids.len() + asks.len();
        let text = self.serialise(Channel::Level2, Body::Snapshot { bids, asks }, cx);
        for (id, outbox) in ready {
            outbox.push_snapshot(&text, cx.now.monotonic_ns);
            self.topics[Channel::Level2 as usize].subscribers.insert(id, outbox);
        }
        level_count
    }

    /// The book was replaced: every level 2 subscriber needs a new snapshot.
    pub fn restart_level2(&mut self) {
        self.changes.clear();
        let topic = &mut self.topics[Channel::Level2 as usize];
        topic.sequence += 1;
        self.awaiting_snapshot.append(&mut topic.subscribers);
    }

    /// Trades may have been missed. The caller restarts [`Self::trades`] once it knows the time.
    pub fn report_gap(&mut self, cx: Context<'_>) {
        self.is_ticker_due = false;
        self.trades.begin_gap();
        self.publish(Channel::Matches, cx, |it| Body::Error {
            message: "Matches may have been missed",
            reason: format!(
                "the feed of {} was interrupted: trades may be missing, or lost by the venue; the channel continues",
                it.definition.id
            ),
            channel: Channel::Matches,
        });
    }

    /// The id is no longer in the reference data. Empties the subscribers' books, and ends their subscriptions.
    pub fn end(mut self, cx: Context<'_>) {
        self.topics[Channel::Level2 as usize].subscribers.append(&mut self.awaiting_snapshot);
        let bids = Vec::new();
        let asks = Vec::new();
        self.publish(Channel::Level2, cx, |_| Body::Snapshot { bids, asks });
        for channel in Channel::ALL {
            self.publish(channel, cx, |it| Body::Error {
                message: "Subscription ended",
                reason: format!("{} was deleted or renamed; GET /products lists the products", it.definition.id),
                channel,
            });
        }
    }

    /// The subscribers of every channel.
    pub fn subscriptions(&self) -> impl Iterator<Item = (Channel, SubscriberId)> {
        let ids = |channel: Channel| self.topics[channel as usize].subscribers.keys().map(move |id| (channel, *id));
        let waiting = self.awaiting_snapshot.keys().map(|id| (Channel::Level2, *id));
        Channel::ALL.into_iter().flat_map(ids).chain(waiting)
    }

    pub fn ticker(&self, book: &Book, now: Now) -> Ticker {
        let units = self.definition.units();
        let last = self.trades.last();
        let [bid, ask] = [Side::Buy, Side::Sell].map(|side| self.levels(book, side).next());
        let (window_start, summary) = self.trades.window(now.unix_ns);
        Ticker {
            trade_id: last.map(|it| it.match_number),
            price: last.map(|it| units.price(it.price)),
            last_size: last.map(|it| units.size(it.size)),
            side: last.and_then(|it| it.maker).map(|(_, is_buy)| side(!is_buy)),
            best_bid: bid.map(|it| units.price(it.price.0)),
            best_bid_size: bid.map(|it| units.size(it.quantity)),
            best_ask: ask.map(|it| units.price(it.price.0)),
            best_ask_size: ask.map(|it| units.size(it.quantity)),
            open_24h: summary.map(|it| units.price(it.open)),
            low_24h: summary.map(|it| units.price(it.low)),
            high_24h: summary.map(|it| units.price(it.high)),
            volume_24h: units.size(summary.map_or(0, |it| it.volume)),
            window_start: Time(window_start),
        }
    }

    /// Copies the best `depth` levels of each side. It flushes first, so that the copy's `sequence` is exact.
    pub fn copy_book(&mut self, depth: usize, cx: Context<'_>) -> BookCopy {
        self.flush(cx);
        let units = self.definition.units();
        let [bids, asks] = [Side::Buy, Side::Sell].map(|side| {
            let levels = self.levels(cx.book, side).take(depth);
            levels.map(|it| (units.price(it.price.0), units.size(it.quantity), it.order_count)).collect()
        });
        BookCopy {
            bids,
            asks,
            sequence: self.topics[Channel::Level2 as usize].sequence,
            itch_sequence: cx.itch_number,
            time: cx.time,
            auction_mode: self.status(cx.book).state == action_state::QUOTATION_ONLY,
        }
    }

    /// Numbers a message, serialises it once if it has subscribers, and queues it for each.
    fn publish(&mut self, channel: Channel, cx: Context<'_>, body: impl FnOnce(&Self) -> Body) {
        self.topics[channel as usize].sequence += 1;
        let subscribers = &self.topics[channel as usize].subscribers;
        let has_cursors = channel == Channel::Status && !cx.all_statuses.is_empty();
        if subscribers.is_empty() && !has_cursors {
            return;
        }
        let text = self.serialise(channel, body(self), cx);
        for outbox in subscribers.values() {
            outbox.push(&text, cx.now.monotonic_ns);
        }
        if has_cursors {
            let instrument = self.definition.reference.instrument;
            for (id, cursor) in cx.all_statuses {
                let has_first_status = cursor.next_instrument.is_none_or(|next| instrument < next);
                if has_first_status && !subscribers.contains_key(id) {
                    // A close changes all products at once, which can exceed the backlog of other messages.
                    cursor.outbox.push_snapshot(&text, cx.now.monotonic_ns);
                }
            }
        }
    }

    fn serialise(&self, channel: Channel, body: Body, cx: Context<'_>) -> Bytes {
        cx.memory.serialise(&Numbered {
            body,
            product_id: &self.definition.id,
            sequence: self.topics[channel as usize].sequence,
            itch_sequence: cx.itch_number,
            time: cx.time,
        })
    }
}

/// The response of `/products/{id}/book`. A level is price, size and number of orders.
#[derive(Serialize)]
pub(crate) struct BookCopy {
    bids: Vec<(Decimal, Decimal, usize)>,
    asks: Vec<(Decimal, Decimal, usize)>,
    sequence: u64,
    itch_sequence: u64,
    time: Time,
    auction_mode: bool,
}
