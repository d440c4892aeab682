//! For tests: one key's session against a scripted venue.

use super::history::{DAY_NS, History, Owner, Resumption, StreamPosition};
use super::products::{Product, Products};
use super::request::{Entry, NewOrder};
use super::session::{Found, Phase, Session};
use lockstep_record::{MatchNumber, OrderReference, Price, Scale};
use lockstep_server_common::translator::terms::{Terms, push};
use lockstep_server_common::translator::wire_client_id;
use lockstep_wire::ouch::outbound::{
    Accepted, AccountQueryResponse, BrokenTrade, Canceled, Executed, OpenOrder, SessionTerms, SystemEvent, TradingTerms,
};
use lockstep_wire::ouch::{AppendageBuffer, OptionTag};
use serde_json::{Value, json};
use std::sync::Arc;

/// The quantity of every order.
pub const QUANTITY: u32 = 100_000;
/// In the year 2079, so that nothing expires by the host's clock.
const FIRST_MIDNIGHT: u64 = 40_000 * DAY_NS;
const FIRST_DATE: u32 = 20790701;
const SYMBOL: [u8; 8] = *b"BTC-USD ";
pub const MARKER: u8 = 7;

pub fn scale() -> Scale {
    Scale::new(2, -5).unwrap()
}

pub fn terms() -> TradingTerms {
    TradingTerms {
        timestamp: 0,
        symbol: SYMBOL,
        scale: scale().to_bytes(),
        tick_size: 5,
        lot_size: 10,
        price_min: Price(5),
        price_max: Price(1_000_000),
        quantity_max: 1_000_000,
        cancel_on_disconnect: b'N',
    }
}

/// A limit buy of 1 at 100 with these changes. A null removes a field.
pub fn request(changes: &Value) -> Result<NewOrder, String> {
    let mut order = json!({"product_id": "BTC-USD", "side": "buy", "price": "100", "size": "1"});
    order.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    NewOrder::parse(order.to_string().as_bytes()).map_err(|why| why.1)
}

pub fn convert(changes: &Value) -> Result<Entry, String> {
    request(changes)?.convert(&Terms::new(terms(), 0).unwrap()).map_err(|why| why.1)
}

pub struct Script {
    pub session: Session,
    pub products: Arc<Products>,
    pub owner: Owner,
    /// All messages so far.
    pub stream: Vec<Vec<u8>>,
    /// The session does not get the messages.
    pub is_away: bool,
    /// That of the next orders.
    pub symbol: [u8; 8],
    /// The time between two messages.
    pub step_ns: u64,
    timestamp: u64,
    day: u32,
}

impl Script {
    pub fn new() -> Self {
        Self::of_session(1)
    }

    pub fn of_session(session_id: u32) -> Self {
        let product = |(base, instrument): (&str, u32)| Product {
            id: format!("{base}-USD"),
            instrument: Some(instrument),
            symbol: format!("{base}-USD ").as_bytes().try_into().unwrap(),
            scale: scale(),
            base: base.into(),
            quote: "USD".into(),
            fee_rates: None,
        };
        let mut this = Self {
            session: Session::default(),
            products: Arc::new(Products::new([("BTC", 1), ("ETH", 2)].map(product))),
            owner: Owner { session_id, user: *b"BOT1  " },
            stream: Vec::new(),
            is_away: false,
            symbol: SYMBOL,
            step_ns: 1_000,
            timestamp: 0,
            day: 0,
        };
        this.session.restart(History::new(this.owner));
        this.state_terms();
        this.log_in(0);
        this.restate_nothing(1);
        this
    }

    /// Changes the products, as the next reference data does.
    pub fn redefine(&mut self, change: impl FnOnce(&mut Vec<Product>)) {
        let mut all = Vec::from_iter(self.products.all().map(|product| Product::clone(product)));
        all.sort_by_key(|product| product.instrument);
        change(&mut all);
        let mut products = Products::new(all);
        products.revision = self.products.revision + 1;
        self.products = Arc::new(products);
        self.session.follow_products(&self.products);
    }

    /// The time of the next message.
    pub fn now_ns(&self) -> u64 {
        self.midnight() + self.timestamp
    }

    pub fn date(&self) -> u32 {
        FIRST_DATE + self.day
    }

    fn midnight(&self) -> u64 {
        FIRST_MIDNIGHT + u64::from(self.day) * DAY_NS
    }

    /// The next `missed` messages precede the login.
    pub fn log_in(&mut self, missed: u64) {
        self.session.handle_login(position(self.stream.len()).number + missed, MARKER);
    }

    /// Continues with a stored history, and reads the rest of the stream.
    pub fn restart(&mut self, history: History) {
        let read = history.progress.position.map_or(0, |it| it.number as usize - 1);
        self.session = Session::default();
        self.session.follow_products(&self.products);
        self.session.restart(history);
        for (index, message) in self.stream.iter().enumerate().skip(read) {
            self.session.handle_message(position(index), message, &self.products);
        }
    }

    /// Ends an absence with a new day. The venue has trimmed all earlier messages.
    pub fn return_after_trim(&mut self, may_be_renumbered: bool, fork_day: Option<u32>) {
        self.is_away = false;
        self.session.handle_disconnect();
        let position = position(self.stream.len());
        let date = FIRST_DATE + self.day + 1;
        let fork_date = fork_day.map(|day| FIRST_DATE + day);
        self.session.skip_to(&Resumption { position, midnight: self.midnight(), date, may_be_renumbered, fork_date });
        self.roll();
    }

    pub fn answer_query(&mut self, tag: OptionTag, value: u8, next_user_ref_num: u32) {
        let mut options = AppendageBuffer::new();
        push(&mut options, tag, value);
        let response = AccountQueryResponse { timestamp: 0, next_user_ref_num };
        self.receive(|bytes| response.encode(options.appendage(), bytes));
    }

    pub fn restate_nothing(&mut self, next_user_ref_num: u32) {
        self.restate(next_user_ref_num, &[]);
    }

    /// `orders` has each one's number, id and executed quantity.
    pub fn restate(&mut self, next_user_ref_num: u32, orders: &[(u32, u64, u32)]) {
        self.answer_query(OptionTag::USER_REF_IDX, MARKER, 1);
        self.answer_query(OptionTag::OPEN_ORDERS, b'B', next_user_ref_num);
        for &(number, id, executed) in orders {
            let order = OpenOrder {
                timestamp: 0,
                user_ref_num: number,
                side: b'B',
                quantity: QUANTITY - executed,
                symbol: self.symbol,
                price: Price(10_000),
                time_in_force: b'1',
                display: b'Y',
                order_reference: OrderReference(id),
                capacity: b'P',
                cross_type: b'N',
                executed,
                client_order_id: wire_client_id(&number.to_string()),
            };
            self.receive(|bytes| order.encode(AppendageBuffer::new().appendage(), bytes));
        }
        self.answer_query(OptionTag::OPEN_ORDERS, b'E', next_user_ref_num);
        assert_eq!(self.session.phase, Phase::Ready);
        self.session.output.clear();
    }

    /// Appends a message, with the script's time.
    pub fn receive(&mut self, encode: impl FnOnce(&mut [u8]) -> usize) {
        let mut bytes = [0; 256];
        let length = encode(&mut bytes);
        bytes[1..9].copy_from_slice(&self.timestamp.to_be_bytes());
        self.timestamp += self.step_ns;
        if !self.is_away {
            self.session.handle_message(position(self.stream.len()), &bytes[..length], &self.products);
        }
        self.stream.push(bytes[..length].to_vec());
    }

    pub fn roll(&mut self) {
        self.day += 1;
        self.timestamp = 0;
        self.receive(|bytes| {
            SystemEvent { timestamp: 0, code: b'S' }.encode(AppendageBuffer::new().appendage(), bytes)
        });
        self.state_terms();
    }

    pub fn state_terms(&mut self) {
        let terms = SessionTerms {
            timestamp: 0,
            session_id: self.owner.session_id,
            firm: *b"ALFA",
            partition: 0,
            timeline: 0,
            date: self.date(),
            midnight: self.midnight(),
        };
        self.receive(|bytes| terms.encode(AppendageBuffer::new().appendage(), bytes));
    }

    /// The order's id is `100 + number`.
    pub fn accept(&mut self, number: u32, client_oid: &str) {
        let accepted = Accepted {
            timestamp: 0,
            user_ref_num: number,
            side: b'B',
            quantity: QUANTITY,
            symbol: self.symbol,
            price: Price(10_000),
            time_in_force: b'1',
            display: b'Y',
            order_reference: OrderReference(100 + u64::from(number)),
            capacity: b'P',
            intermarket_sweep: b'N',
            cross_type: b'N',
            state: b'L',
            client_order_id: wire_client_id(client_oid),
        };
        self.receive(|bytes| accepted.encode(AppendageBuffer::new().appendage(), bytes));
    }

    /// Returns the trade's id.
    pub fn execute(&mut self, number: u32, quantity: u32) -> u64 {
        let match_number = MatchNumber(self.stream.len() as u64);
        let executed = Executed {
            timestamp: 0,
            user_ref_num: number,
            quantity,
            price: Price(9_000),
            liquidity: b'R',
            match_number,
        };
        self.receive(|bytes| executed.encode(AppendageBuffer::new().appendage(), bytes));
        match_number.0
    }

    pub fn cancel(&mut self, number: u32, quantity: u32) {
        let canceled = Canceled { timestamp: 0, user_ref_num: number, quantity, reason: b'U' };
        self.receive(|bytes| canceled.encode(AppendageBuffer::new().appendage(), bytes));
    }

    pub fn break_trade(&mut self, number: u32, trade_id: u64) {
        let match_number = MatchNumber(trade_id);
        let broken =
            BrokenTrade { timestamp: 0, user_ref_num: number, match_number, reason: b'E', client_order_id: [b' '; 14] };
        self.receive(|bytes| broken.encode(AppendageBuffer::new().appendage(), bytes));
    }

    /// Returns the order's id if it is known at once, and whether anything was sent.
    pub fn enter(&mut self, client_oid: &str) -> (Option<u64>, bool) {
        let id = match self.session.enter(&convert(&json!({})).unwrap(), Some(client_oid)) {
            Found::InMemory(slot) => slot.get().map(|watch| watch.clone().unwrap().id),
            Found::Stored(id) => Some(id),
        };
        (id, !std::mem::take(&mut self.session.output).is_empty())
    }

    pub fn order(&self, id: u64) -> Value {
        json!(self.session.history.get(id).unwrap().json())
    }
}

fn position(index: usize) -> StreamPosition {
    StreamPosition { session_name: *b"  20790701", number: index as u64 + 1 }
}
