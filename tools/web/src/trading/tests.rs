//! A session against a scripted venue. `tools/checks/interop/trading.py` tests the whole API with ccxt.

use super::history::{CLIENT_IDS_MAX, ENTRIES_MAX};
use super::products::{Product, Products};
use super::request::{Entry, NewOrder};
use super::session::{Phase, Position, Session};
use lockstep_record::{MatchNumber, OrderReference, Price, Scale};
use lockstep_translator::terms::{Terms, push};
use lockstep_translator::wire_client_id;
use lockstep_wire::ouch::outbound::{
    Accepted, AccountQueryResponse, Canceled, Executed, Rejected, SystemEvent, TradingTerms,
};
use lockstep_wire::ouch::{AppendageBuffer, OptionTag};
use serde_json::{Value, json};

const SYMBOL: [u8; 8] = *b"BTC-USD ";
const MARKER: u8 = 7;

fn scale() -> Scale {
    Scale::new(2, -5).unwrap()
}

fn terms() -> TradingTerms {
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

/// Converts a limit buy of 1 at 100 with these changes. A null removes a field.
fn convert(changes: &Value) -> Result<Entry, String> {
    let mut order = json!({"product_id": "BTC-USD", "side": "buy", "price": "100", "size": "1"});
    order.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    let order = NewOrder::parse(order.to_string().as_bytes());
    order.and_then(|order| order.convert(&Terms::new(terms(), 0).unwrap())).map_err(|why| why.1)
}

struct Script {
    session: Session,
    products: Products,
    next_message: u64,
}

impl Script {
    fn new() -> Self {
        let product = Product {
            id: "BTC-USD".into(),
            symbol: SYMBOL,
            scale: scale(),
            base: "BTC".into(),
            quote: "USD".into(),
            fee_rates: None,
        };
        let mut this = Self { session: Session::default(), products: Products::new([product]), next_message: 1 };
        this.log_in(0);
        this.restate_nothing(1);
        this
    }

    /// The next `missed` messages precede the login.
    fn log_in(&mut self, missed: u64) {
        let position = Position { session_id: 1, session_name: [b' '; 10], number: self.next_message };
        self.session.handle_login(position, self.next_message + missed, MARKER);
    }

    fn answer_query(&mut self, tag: OptionTag, value: u8, next_user_ref_num: u32) {
        let mut options = AppendageBuffer::new();
        push(&mut options, tag, value);
        let response = AccountQueryResponse { timestamp: 0, next_user_ref_num };
        self.receive(|bytes| response.encode(options.appendage(), bytes));
    }

    fn restate_nothing(&mut self, next_user_ref_num: u32) {
        self.answer_query(OptionTag::USER_REF_IDX, MARKER, 1);
        for mark in [b'B', b'E'] {
            self.answer_query(OptionTag::OPEN_ORDERS, mark, next_user_ref_num);
        }
        assert_eq!(self.session.phase, Phase::Ready);
        self.session.output.clear();
    }

    fn receive(&mut self, encode: impl FnOnce(&mut [u8]) -> usize) {
        let mut bytes = [0; 256];
        let length = encode(&mut bytes);
        self.session.handle_message(self.next_message, &bytes[..length], &self.products);
        self.next_message += 1;
    }

    /// The order's id is `100 + number`.
    fn accept(&mut self, number: u32, client_oid: &str) {
        let accepted = Accepted {
            timestamp: 0,
            user_ref_num: number,
            side: b'B',
            quantity: 100_000,
            symbol: SYMBOL,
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

    fn execute(&mut self, number: u32, quantity: u32) {
        let match_number = MatchNumber(self.next_message);
        let executed = Executed {
            timestamp: 0,
            user_ref_num: number,
            quantity,
            price: Price(9_000),
            liquidity: b'R',
            match_number,
        };
        self.receive(|bytes| executed.encode(AppendageBuffer::new().appendage(), bytes));
    }

    /// Returns the order's id if it is known at once, and whether anything was sent.
    fn enter(&mut self, client_oid: &str) -> (Option<u64>, bool) {
        let slot = self.session.enter(&convert(&json!({})).unwrap(), Some(client_oid));
        (slot.get().map(|id| id.clone().unwrap()), !std::mem::take(&mut self.session.output).is_empty())
    }

    fn order(&self, id: u64) -> Value {
        self.session.history.get(id).unwrap().json().unwrap()
    }
}

#[test]
fn an_order_is_taken_exactly_or_refused_with_its_field() {
    let entry = convert(&json!({"price": "100.050", "size": "0.0001"})).unwrap();
    assert_eq!((entry.instructions.price, entry.quantity), (Some(10_005), 10));
    for (changes, reason) in [
        (json!({"price": "100.01"}), "price 100.01 must be a multiple of the tick size 0.05"),
        (json!({"price": "100.051"}), "price 100.051 must be"),
        (json!({"price": "-1"}), "price -1 must be"),
        (json!({"price": 100}), "expected a string"),
        (json!({"size": "0.00011"}), "size 0.00011 must be a multiple of the lot size"),
        (json!({"size": "0"}), "size 0 must be"),
        (json!({"size": "42949.6730"}), "size 42949.6730 must be"),
        (json!({"price": null}), "`price` is required"),
        (json!({"type": "market"}), "`price` is required with type limit, and allowed with no other"),
        (json!({"funds": "5"}), "`funds` is only for a market order"),
        (json!({"post_only": true, "time_in_force": "IOC"}), "post-only"),
        (json!({"stop": "loss", "stop_price": "90"}), "entry for a buy"),
        (json!({"client_oid": ""}), "1 to 64 bytes"),
        (json!({"stp": "dc"}), "unknown field `stp`"),
    ] {
        let why = convert(&changes).unwrap_err();
        assert!(why.contains(reason), "{changes}: {why}");
    }
}

#[test]
fn a_retry_sends_nothing_whether_its_order_is_in_flight_live_or_done() {
    let mut script = Script::new();
    assert_eq!(script.enter("a"), (None, true));
    assert_eq!(script.enter("a"), (None, false));
    script.accept(1, "a");
    assert_eq!(script.enter("a"), (Some(101), false));
    script.execute(1, 100_000);
    assert_eq!(script.enter("a"), (Some(101), false));
    assert_eq!(script.enter("b"), (None, true));
}

#[test]
fn after_a_lost_connection_a_retry_is_sent_only_if_the_stream_lacks_its_order() {
    let long = "0b1f6a52-7c1e-4a0f-9d55-6f1d2c3b4a59";
    let mut script = Script::new();
    script.enter(long);
    script.enter("lost");
    script.session.handle_disconnect();
    script.log_in(2);
    script.accept(1, long);
    script.execute(1, 100_000);
    script.restate_nothing(2);
    assert_eq!(script.enter(long), (Some(101), false));
    assert_eq!(script.enter("lost"), (None, true));
}

/// Regression: it took orders before it had read those of an instance that had logged in just before it.
#[test]
fn another_instances_restatement_does_not_complete_the_history() {
    let mut script = Script::new();
    script.session.handle_disconnect();
    script.log_in(0);
    script.answer_query(OptionTag::USER_REF_IDX, MARKER + 1, 1);
    for mark in [b'B', b'E'] {
        script.answer_query(OptionTag::OPEN_ORDERS, mark, 1);
    }
    assert_ne!(script.session.phase, Phase::Ready);
    script.accept(1, "a");
    script.restate_nothing(2);
    assert_eq!(script.enter("a"), (Some(101), false));
}

/// Regression: after a restart, the fills of a deleted instrument were left out without a word.
#[test]
fn a_fill_of_a_deleted_instrument_is_listed_if_its_scale_is_known_and_else_counted() {
    let mut script = Script::new();
    script.products = Products::default();
    script.accept(1, "a");
    script.execute(1, 100_000);
    script.receive(|bytes| terms().encode(AppendageBuffer::new().appendage(), bytes));
    script.accept(2, "b");
    script.execute(2, 100_000);
    let history = &script.session.history;
    assert_eq!([history.unattributed_times().count(), history.fills.len()], [1, 1]);
    assert_eq!(history.fills[0].json()["price"], "90.00");
}

#[test]
fn a_rejected_order_may_be_sent_again() {
    let mut script = Script::new();
    script.enter("a");
    let rejected = Rejected { timestamp: 0, user_ref_num: 1, reason: 1, client_order_id: wire_client_id("a") };
    script.receive(|bytes| rejected.encode(AppendageBuffer::new().appendage(), bytes));
    assert_eq!(script.enter("a"), (None, true));
}

#[test]
fn an_order_sums_its_fills_and_states_no_totals_if_some_are_missing() {
    let mut script = Script::new();
    script.accept(1, "a");
    script.accept(2, "b");
    script.execute(1, 40_000);
    let canceled = Canceled { timestamp: 0, user_ref_num: 1, quantity: 60_000, reason: b'U' };
    script.receive(|bytes| canceled.encode(AppendageBuffer::new().appendage(), bytes));
    let order = script.order(101);
    assert_eq!([&order["done_reason"], &order["filled_size"]], ["canceled", "0.40000"]);
    assert_eq!(order["executed_value"].as_str().unwrap().parse(), Ok(36.0));

    script.session.handle_disconnect();
    script.log_in(0);
    script.restate_nothing(3);
    let order = script.order(102);
    assert_eq!([&order["status"], &order["executed_value"]], [&json!("done"), &Value::Null]);
}

/// Regression: after a restart of the API, the fills of an order that was older than the venue's streams were missing.
#[test]
fn open_orders_are_restated_after_each_roll_until_the_venue_agrees() {
    let mut script = Script::new();
    let asks = |script: &mut Script| {
        script.session.handle_tick();
        !std::mem::take(&mut script.session.output).is_empty()
    };
    script.accept(1, "a");
    assert!(!asks(&mut script));
    script.receive(|bytes| SystemEvent { timestamp: 0, code: b'S' }.encode(AppendageBuffer::new().appendage(), bytes));
    assert!(asks(&mut script) && asks(&mut script));
    script.restate_nothing(2);
    assert!(!asks(&mut script));
}

#[test]
fn the_history_is_bounded_and_never_forgets_a_live_order() {
    let mut script = Script::new();
    script.accept(1, "live");
    let last = CLIENT_IDS_MAX as u32 + 10;
    for number in 2..=last {
        script.accept(number, &number.to_string());
        script.execute(number, 100_000);
    }
    let history = &script.session.history;
    assert_eq!([history.orders().count(), history.fills.len()], [ENTRIES_MAX + 1, ENTRIES_MAX]);
    assert_eq!(script.enter("live"), (Some(101), false));
    let oldest = last + 1 - CLIENT_IDS_MAX as u32;
    assert_eq!(script.enter(&oldest.to_string()), (Some(100 + u64::from(oldest)), false));
    assert_eq!(script.enter("2"), (None, true));
}
