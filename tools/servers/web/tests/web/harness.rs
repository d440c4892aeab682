//! A scripted venue that feeds a hub, and a subscriber that checks every number.

use lockstep_client::feed::FeedEvent;
use lockstep_record::{MatchNumber, OrderReference, Scale};
use lockstep_web::{Frame, Limits, Now, Outbox, Request, SharedHub, SubscriberId};
use lockstep_wire::itch::{self, Header, InstrumentReference, TickBands, scale_field};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

pub const SECOND: u64 = 1_000_000_000;
pub const HOUR: u64 = 3600 * SECOND;
/// 2026-01-02T00:00:00Z.
pub const MIDNIGHT: u64 = 1_767_312_000 * SECOND;
pub const SESSION: [u8; 10] = *b"  20260102";
pub const BTC: &str = "BTC-USD";

/// Encodes an ITCH message.
macro_rules! encode {
    ($message:expr) => {{
        let mut bytes = [0; lockstep_wire::itch::MESSAGE_LENGTH_MAX];
        let length = $message.encode(&mut bytes);
        bytes[..length].to_vec()
    }};
}
pub(crate) use encode;

pub fn padded<const N: usize>(text: &str) -> [u8; N] {
    format!("{text:N$}").as_bytes().try_into().unwrap()
}

/// An instrument with two price decimals, three quantity decimals and negative prices. Its locate is its id.
pub fn instrument(id: u16, symbol: &str) -> InstrumentReference {
    InstrumentReference {
        header: Header { locate: id, ..Header::default() },
        instrument: id.into(),
        stock: padded(symbol),
        name: padded(""),
        base_currency: padded(""),
        quote_currency: padded(""),
        isin: padded(""),
        price_decimals: 2,
        quantity_exponent: -3,
        tick_size: 1,
        lot_size: 1,
        price_min: -1000,
        price_max: 1_000_000_000,
        quantity_max: 1_000_000,
        state: b'T',
        retired: b'N',
        expires_at: 0,
        date: 20260102,
        midnight: MIDNIGHT,
        tick_bands: TickBands::default(),
        extended: itch::ExtendedTerms::default(),
        collars: None,
    }
}

/// Orders are those of the first instrument.
pub struct Venue {
    pub hub: SharedHub,
    pub instruments: Vec<InstrumentReference>,
    pub next_number: u64,
    pub midnight: u64,
    pub time_ns: u64,
    /// `None`: the real clock, which a server uses too.
    pub monotonic_ns: Option<u64>,
    next_order: u64,
    next_match: u64,
}

impl Venue {
    /// A venue that has sent nothing.
    pub fn new(limits: Limits, instruments: Vec<InstrumentReference>) -> Self {
        Self {
            hub: SharedHub::new(limits),
            instruments,
            next_number: 0,
            midnight: MIDNIGHT,
            time_ns: 10 * HOUR,
            monotonic_ns: Some(0),
            next_order: 1,
            next_match: 1,
        }
    }

    pub fn live_with(limits: Limits, instruments: Vec<InstrumentReference>) -> Self {
        let mut venue = Self::new(limits, instruments);
        venue.join(SESSION, 100, &[]);
        venue
    }

    pub fn live() -> Self {
        Self::live_with(Limits::default(), vec![instrument(1, BTC), instrument(2, "ETH-USD")])
    }

    pub fn now(&self) -> Now {
        self.monotonic_ns
            .map_or_else(Now::read, |monotonic_ns| Now { monotonic_ns, unix_ns: self.midnight + self.time_ns })
    }

    pub fn event(&self, event: FeedEvent<'_>) {
        self.hub.lock().handle_event(&event, self.now()).unwrap();
    }

    /// A reset with a snapshot of these (side, price, size), then reference data.
    pub fn join(&mut self, session: [u8; 10], next_number: u64, orders: &[(u8, i32, u32)]) {
        self.reset(session, next_number, orders);
        self.reference_data();
        self.event(FeedEvent::InSync);
    }

    pub fn reset(&mut self, session: [u8; 10], next_number: u64, orders: &[(u8, i32, u32)]) {
        self.next_number = next_number;
        self.event(FeedEvent::Reset { session, next_number });
        for at in 0..self.instruments.len() {
            self.event(FeedEvent::Snapshot(&self.directory(at)));
        }
        self.event(FeedEvent::Snapshot(&self.action(b'T')));
        for &(side, price, size) in orders {
            let message = self.add_order(side, price, size);
            self.event(FeedEvent::Snapshot(&message));
        }
        self.event(FeedEvent::SnapshotEnd);
    }

    pub fn reference_data(&mut self) {
        for instrument in &mut self.instruments {
            instrument.midnight = self.midnight;
            instrument.header.time_ns = self.time_ns;
        }
        self.event(FeedEvent::ReferenceData { next_number: self.next_number, instruments: &self.instruments });
    }

    pub fn send(&mut self, payload: &[u8]) {
        let number = self.next_number;
        self.next_number += 1;
        self.event(FeedEvent::Message { number, payload });
    }

    /// Announces a change of `instruments[at]` in the stream.
    pub fn list(&mut self, at: usize) {
        self.send(&self.directory(at));
    }

    pub fn header(&self) -> Header {
        Header { locate: self.instruments[0].header.locate, tracking: 0, time_ns: self.time_ns }
    }

    pub fn stock(&self) -> [u8; 8] {
        self.instruments[0].stock
    }

    fn directory(&self, at: usize) -> Vec<u8> {
        let instrument = &self.instruments[at];
        let scale = Scale::new(instrument.price_decimals, instrument.quantity_exponent).unwrap();
        encode!(itch::StockDirectory {
            header: Header { locate: instrument.header.locate, ..self.header() },
            stock: instrument.stock,
            market_category: b' ',
            financial_status: b' ',
            round_lot_size: 1,
            round_lots_only: b'N',
            issue_classification: b' ',
            issue_sub_type: *b"  ",
            authenticity: b'P',
            short_sale_threshold: b' ',
            ipo_flag: b' ',
            luld_tier: b' ',
            etp_flag: b' ',
            etp_leverage: scale_field(scale, true),
            inverse: b'N',
        })
    }

    pub fn action(&self, state: u8) -> Vec<u8> {
        let header = self.header();
        let stock = self.stock();
        encode!(itch::TradingAction { header, stock, state, reserved: b' ', reason: *b"    " })
    }

    fn add_order(&mut self, side: u8, price: i32, shares: u32) -> Vec<u8> {
        let order_reference = OrderReference(self.next_order);
        self.next_order += 1;
        let header = self.header();
        let stock = self.stock();
        encode!(itch::AddOrder { header, order_reference, side, shares, stock, price })
    }

    pub fn add(&mut self, side: u8, price: i32, shares: u32) -> OrderReference {
        let message = self.add_order(side, price, shares);
        self.send(&message);
        OrderReference(self.next_order - 1)
    }

    pub fn delete(&mut self, order_reference: OrderReference) {
        self.send(&encode!(itch::OrderDelete { header: self.header(), order_reference }));
    }

    pub fn replace(&mut self, original_reference: OrderReference, price: i32, shares: u32) -> OrderReference {
        let header = self.header();
        let order_reference = OrderReference(self.next_order);
        self.next_order += 1;
        self.send(&encode!(itch::OrderReplace { header, original_reference, order_reference, shares, price }));
        order_reference
    }

    pub fn match_number(&mut self) -> MatchNumber {
        self.next_match += 1;
        MatchNumber(self.next_match - 1)
    }

    pub fn execute(&mut self, order_reference: OrderReference, shares: u32) {
        let header = self.header();
        let match_number = self.match_number();
        self.send(&encode!(itch::OrderExecuted { header, order_reference, shares, match_number }));
    }

    pub fn trade_hidden(&mut self, price: i32, shares: u32) {
        let header = self.header();
        let stock = self.stock();
        let match_number = self.match_number();
        let order_reference = OrderReference(0);
        self.send(&encode!(itch::Trade { header, order_reference, side: b'B', shares, stock, price, match_number }));
    }

    pub fn advance(&mut self, ns: u64) {
        self.monotonic_ns = self.monotonic_ns.map(|now_ns| now_ns + ns);
        self.hub.lock().poll(self.now());
    }

    /// Lets everything that is due happen.
    pub fn tick(&mut self) {
        self.advance(SECOND / 100);
    }

    pub fn connect(&self) -> Client {
        self.connect_from(1)
    }

    pub fn connect_from(&self, host: u8) -> Client {
        let (id, outbox) = self.hub.lock().connect([10, 0, 0, host].into());
        Client { id, outbox, partial: Vec::new(), close: None, view: View::default() }
    }

    pub fn request(&self, client: &Client, text: &str) {
        self.hub.lock().handle_request(client.id, Request::parse(text.as_bytes()), self.now());
        self.hub.lock().send_first_statuses(client.id, self.now());
    }

    /// A subscriber of the first instrument that has read its first messages.
    pub fn subscriber(&mut self, channels: &[&str]) -> Client {
        let mut client = self.connect();
        let product = String::from_utf8_lossy(self.stock().trim_ascii_end()).into_owned();
        self.request(&client, &subscribe(&product, channels));
        self.tick();
        assert_eq!(client.read()[0]["type"], "subscriptions");
        client
    }
}

pub fn subscribe(product: &str, channels: &[&str]) -> String {
    json!({ "type": "subscribe", "product_ids": [product], "channels": channels }).to_string()
}

pub struct Client {
    pub id: SubscriberId,
    pub outbox: Arc<Outbox>,
    partial: Vec<u8>,
    pub close: Option<(u16, String)>,
    pub view: View,
}

impl Client {
    /// Takes all queued messages, and applies them to the view.
    pub fn read(&mut self) -> Vec<Value> {
        let mut messages = Vec::new();
        let mut frames = Vec::new();
        loop {
            self.outbox.take(&mut frames);
            if frames.is_empty() {
                return messages;
            }
            for frame in frames.drain(..) {
                assert_eq!(self.close, None, "a frame follows Close");
                match frame {
                    Frame::Text { bytes, is_first, is_last } => {
                        assert_eq!(is_first, self.partial.is_empty());
                        self.partial.extend(&bytes);
                        if is_last {
                            let message = serde_json::from_slice(&std::mem::take(&mut self.partial)).unwrap();
                            self.view.apply(&message);
                            messages.push(message);
                        }
                    }
                    Frame::Close { code, reason } => self.close = Some((code, reason)),
                    Frame::Ping => unreachable!("only a connection pings"),
                }
            }
        }
    }

    pub fn read_types(&mut self) -> Vec<String> {
        self.read().iter().map(|message| text(&message["type"])).collect()
    }
}

pub fn text(value: &Value) -> String {
    value.as_str().unwrap().to_owned()
}

/// What a subscriber knows. Levels are keyed by the text of their price, as in many real clients.
#[derive(Default, Debug)]
pub struct View {
    sequences: BTreeMap<(String, String), u64>,
    /// The size, by side and price.
    pub levels: BTreeMap<(String, String), String>,
    pub match_count: usize,
}

impl View {
    /// Panics at a gap.
    pub fn apply(&mut self, message: &Value) {
        let Some(sequence) = message["sequence"].as_u64() else {
            return;
        };
        let kind = text(&message["type"]);
        let channel = match &*kind {
            "snapshot" | "l2update" => "level2".to_owned(),
            "match" | "last_match" | "broken_match" => "matches".to_owned(),
            "error" => text(&message["channel"]),
            other => other.to_owned(),
        };
        let previous = self.sequences.insert((channel, text(&message["product_id"])), sequence);
        match previous {
            Some(previous) if kind != "snapshot" => assert_eq!(sequence, previous + 1, "{message}"),
            _ => assert_ne!(kind, "l2update", "an update before the snapshot"),
        }
        self.match_count += usize::from(kind == "match");
        if kind == "snapshot" {
            self.levels.clear();
            for (side, name) in [("buy", "bids"), ("sell", "asks")] {
                for level in message[name].as_array().unwrap() {
                    self.levels.insert((side.to_owned(), text(&level[0])), text(&level[1]));
                }
            }
        }
        for change in message["changes"].as_array().into_iter().flatten() {
            let key = (text(&change[0]), text(&change[1]));
            let size = text(&change[2]);
            if size.bytes().all(|byte| b"0.".contains(&byte)) {
                assert!(self.levels.remove(&key).is_some(), "an unknown level is removed: {message}");
            } else {
                self.levels.insert(key, size);
            }
        }
    }

    /// As "side price size".
    pub fn book(&self) -> Vec<String> {
        self.levels.iter().map(|((side, price), size)| format!("{side} {price} {size}")).collect()
    }
}
