//! Fuzz targets for the state machine: arbitrary records, which it may reject, and well-formed
//! client requests, which it must always apply.

pub mod apply_orders;
pub mod apply_raw;

use crate::bytes::{Aligned, Script};
use lockstep_config::date_of;
use lockstep_config::{DayConfig, definition};
use lockstep_core::{ApplyError, Bounds, Capacity, Feature, StateMachine};
use lockstep_record::batch::BatchKind;
use lockstep_record::codes::allocation_method;
use lockstep_record::command::*;
use lockstep_record::event::{Control, Delivery, Event, EventSink, Posting, UserRef};
use lockstep_record::*;
use lockstep_wire::ouch::{Inbound, Outbound, SEQUENCED_LENGTH_MAX, encode_sequenced};
use lockstep_wire::soup::split_server;
use std::collections::BTreeMap;

const SESSIONS: u32 = 3;
const SYMBOLS: [[u8; 8]; 2] = [*b"ACME    ", *b"ZINC    "];
const FUNDED_SYMBOL: [u8; 8] = *b"COIN    ";
const TICK: u32 = 100;
/// Small limits, so that the inputs reach all of them.
const BOUNDS: Bounds =
    Bounds { open_orders_max: 48, instruments_max: 4, sessions_max: 4, firms_max: 4, price_levels_max: 24 };
/// Little memory, so that no input allocates much.
pub const CAPACITY: Capacity = Capacity {
    state_bytes_max: 256 << 10,
    features_max: u32::MAX,
    ignores_order_rule: false,
    forgets_debit: false,
    orders_reserved: None,
};

fn record<B: Body>(body: &B, source: Source) -> Vec<u8> {
    let mut out = vec![0; RECORD_LENGTH_MAX];
    let length = RecordWriter::new(&mut out, source, body).finish();
    out.truncate(length);
    out
}

fn source(session: u32, epoch: u32) -> Source {
    Source { session: SessionId(session), epoch: ConnectionEpoch(epoch), gateway: Gateway(1) }
}

fn user(session: u32) -> [u8; 6] {
    let mut user = *b"U0    ";
    user[1] += session as u8;
    user
}

fn login(session: u32) -> Vec<u8> {
    let body = Login {
        connection: u64::from(session),
        requested_number: 0,
        peer_address: [0; 16],
        peer_port: 0,
        user: user(session),
        requested_session: [b' '; 10],
        _reserved: [0; 14],
    };
    record(&body, source(session, 0))
}

fn day_open(date: u32) -> Vec<u8> {
    let body = DayOpen { midnight: 1, date, session_name: *b"       DAY", _reserved: [0; 10] };
    record(&body, Source::default())
}

fn with_parts<B: Body>(body: &B, parts: &[(PartTag, &[u8])]) -> Vec<u8> {
    record_with(body, Source::default(), parts)
}

fn record_with<B: Body>(body: &B, source: Source, parts: &[(PartTag, &[u8])]) -> Vec<u8> {
    let mut out = vec![0; RECORD_LENGTH_MAX];
    let mut writer = RecordWriter::new(&mut out, source, body);
    for (tag, value) in parts {
        writer.part(*tag, Policy::Reject, value);
    }
    let length = writer.finish();
    out.truncate(length);
    out
}

fn session_definition(session: u32, more: &[(PartTag, &[u8])]) -> Vec<u8> {
    let body = DefineSession {
        session,
        firm: 1 + session % 2,
        user: user(session),
        cancel_on_disconnect: u8::from(session == 3),
        order_entry: 1,
        _reserved: [0; 8],
    };
    with_parts(&body, &[&[(PartTag::PASSWORD_HASH, &b"$hash"[..])], more].concat())
}

fn activation(name: &str) -> Vec<u8> {
    let feature = Feature::of_name(name).expect("a feature");
    with_parts(&feature.activation(1), &feature.activation_parts())
}

/// The definition of the funded instrument. Its prices and its quantities each have this many decimals.
fn funded_instrument(decimals: u8, more: &[(PartTag, &[u8])]) -> Vec<u8> {
    let body =
        DefineInstrument { symbol: FUNDED_SYMBOL, instrument: 3, tick_size: TICK, lot_size: 1, _reserved: [0; 12] };
    let fees = Funding { maker_fee: 333, taker_fee: 777, quote_fee_max: 0 }.to_bytes();
    let parts: [(PartTag, &[u8]); 4] = [
        (PartTag::SCALE, &[decimals, decimals.wrapping_neg()]),
        (PartTag::BASE_CURRENCY, b"BTC"),
        (PartTag::QUOTE_CURRENCY, b"USD"),
        (PartTag::FUNDING, &fees),
    ];
    with_parts(&body, &[&parts[..], more].concat())
}

/// A funded instrument whose fees are rounded, and balances that a few orders exhaust.
fn funds() -> Vec<Vec<u8>> {
    // A price times a quantity is an amount in units of 10^-18.
    let mut all = vec![activation("funds"), funded_instrument(9, &[])];
    for firm in [1, 2] {
        all.push(transfer(firm, 1, b"BTC     ", Direction::Deposit as u8, 200_000_000_000));
        all.push(transfer(firm, 2, b"USD     ", Direction::Deposit as u8, 200_000_000));
    }
    all
}

fn transfer(firm: u32, id: u64, asset: &[u8; 8], direction: u8, amount: u128) -> Vec<u8> {
    let body = Transfer { amount: amount.to_le_bytes(), id, asset: *asset, firm, direction, _reserved: [0; 3] };
    record(&body, Source::default())
}

/// The first records of every run: limits, firms, sessions, instruments, balances, an open day and logins.
pub fn prelude_records() -> Vec<Vec<u8>> {
    let operator = Source::default();
    let mut all = vec![record(
        &SetBounds {
            open_orders_max: BOUNDS.open_orders_max,
            instruments_max: BOUNDS.instruments_max,
            sessions_max: BOUNDS.sessions_max,
            firms_max: BOUNDS.firms_max,
            price_levels_max: BOUNDS.price_levels_max,
            _reserved: [0; 12],
        },
        operator,
    )];
    for (firm, code) in [(1, *b"ALFA"), (2, *b"BRVO")] {
        all.push(record(&DefineFirm { firm, code }, operator));
    }
    all.extend((1..=SESSIONS).map(|session| session_definition(session, &[])));
    for (instrument, symbol) in (1..).zip(SYMBOLS) {
        let body = DefineInstrument {
            symbol,
            instrument,
            tick_size: TICK,
            lot_size: if instrument == 2 { 10 } else { 1 },
            _reserved: [0; 12],
        };
        let mut out = vec![0; RECORD_LENGTH_MAX];
        let mut writer = RecordWriter::new(&mut out, operator, &body);
        if instrument == 2 {
            // This instrument has a quantity decimal, so it takes the largest quantities, and uses pro-rata allocation.
            writer.part(PartTag::SCALE, Policy::Halt, &[4, 0xFF]);
            writer.part(PartTag::ALLOCATION, Policy::Halt, &[allocation_method::PRO_RATA]);
            writer.part(PartTag::ALLOCATION_MINIMUM, Policy::Halt, &20u32.to_le_bytes());
        }
        let length = writer.finish();
        out.truncate(length);
        all.push(out);
    }
    all.extend(funds());
    let bounds = SetRiskBounds { positions_max: 6, trades_max: 8, protections_max: 4, _reserved: [0; 4] };
    all.push(record(&bounds, operator));
    let calendar = DayConfig { holidays: date_of(20_261_225).into_iter().collect(), ..DayConfig::default() };
    all.push(calendar.record(""));
    all.push(day_open(1));
    all.extend((1..=SESSIONS).map(login));
    all
}

/// Records that follow the prelude: the corrections of a new venue, a price band, defaults for firms and a broker.
pub fn corrections_records() -> Vec<Vec<u8>> {
    let band: [(PartTag, &[u8]); 2] = [
        (PartTag::STATIC_COLLAR, &500u32.to_le_bytes()),
        (PartTag::INITIAL_REFERENCE_PRICE, &1_000_000i32.to_le_bytes()),
    ];
    vec![
        activation("corrections_0_3"),
        activation("corrections_0_4"),
        funded_instrument(9, &band),
        with_parts(&SetFirmDefaults { open_orders_max: 20, self_trade_mode: 0, _reserved: [0; 3] }, &[]),
        session_definition(2, &[(PartTag::BROKER, &[1])]),
    ]
}

/// Checks all events: message numbers have no gaps, messages decode, trades have two sides, postings add up
/// to the balances that they report, and no order spends more than its amount.
#[derive(Default)]
struct Checker {
    numbers: BTreeMap<u32, u64>,
    /// Maps a match number to (number of sides, quantity, price).
    trades: BTreeMap<u64, (u32, u32, i64)>,
    epochs: [u32; SESSIONS as usize + 1],
    balances: BTreeMap<(u32, Currency), u128>,
    /// The budget of the latest order, if that has an amount.
    budget: Option<Budget>,
    /// What the buyer of the latest trade has paid in the quote currency.
    paid: u128,
    executions_by_amount: u32,
}

struct Budget {
    session: SessionId,
    order: UserRef,
    /// What the order may still spend.
    left: u128,
}

impl Checker {
    fn check_budget(&mut self, session: SessionId, event: Event<'_>) {
        match event {
            Event::Accepted(accepted) => {
                let amount = accepted.terms.options.find(PartTag::CASH_ORDER_QUANTITY).and_then(|part| part.alpha());
                let order = accepted.terms.user_ref;
                self.budget = amount.map(|bytes| Budget { session, order, left: u128::from_le_bytes(bytes) });
            }
            Event::Replaced(_) => self.budget = None,
            Event::ExecutedWithFee(execution) => {
                if let Some(budget) = &mut self.budget
                    && budget.session == session
                    && budget.order == execution.executed.user_ref
                {
                    budget.left =
                        budget.left.checked_sub(self.paid).expect("a market buy has spent more than its amount");
                    self.executions_by_amount += 1;
                }
            }
            _ => {}
        }
    }

    fn post(&mut self, posting: Posting) {
        let total = self.balances.entry((posting.firm.0, posting.asset)).or_default();
        assert_eq!(total.checked_add_signed(posting.change), Some(posting.total.0), "{posting:?}");
        *total = posting.total.0;
    }
}

impl EventSink for Checker {
    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        let last = self.numbers.entry(to.session.0).or_default();
        assert_eq!(to.number.0, *last + 1, "a gap on the stream of {:?}", to.session);
        *last = to.number.0;
        self.check_budget(to.session, event);
        if let Event::Executed(trade) = event.plain() {
            let seen = (trade.quantity.0, trade.price.0);
            let entry = self.trades.entry(trade.match_number.0);
            let (sides, quantity, price) = entry.or_insert((0, seen.0, seen.1));
            *sides += 1;
            assert_eq!((*quantity, *price), seen, "two sides of one trade differ");
        }
        let mut out = [0; SEQUENCED_LENGTH_MAX];
        let length = encode_sequenced(to, &event, &mut out);
        let Ok(Some(frame)) = split_server(&out[..length]) else {
            panic!("the event does not encode to a packet: {event:?}");
        };
        assert_eq!(frame.length(), length);
        assert!(Outbound::parse(frame.payload).is_ok(), "{event:?} does not parse");
    }

    fn control(&mut self, control: &Control) {
        match control {
            Control::DayOpened { .. } => self.numbers.clear(),
            Control::TradeSettled(settlement) => {
                self.paid = settlement.quote.amount.0 + settlement.quote_fee.unwrap_or_default().0;
                settlement.postings().for_each(|posting| self.post(posting));
            }
            Control::Transferred(transferred) => transferred.postings().for_each(|posting| self.post(posting)),
            Control::LoginAccepted { session, epoch, .. } | Control::Resumed { session, epoch, .. } => {
                if let Some(known) = self.epochs.get_mut(session.0 as usize) {
                    *known = epoch.0;
                }
            }
            _ => {}
        }
    }
}

struct Run {
    machine: StateMachine,
    checker: Checker,
    index: u64,
    timestamp: u64,
}

impl Run {
    fn new() -> Self {
        let mut run =
            Self { machine: StateMachine::new(CAPACITY), checker: Checker::default(), index: 0, timestamp: 0 };
        let records = prelude_records();
        let applied = run.apply(BatchKind::Commands, &records.concat(), records.len() as u32, 1);
        assert_eq!(applied, Ok(()));
        assert_eq!(run.machine.balances().count(), 4, "the deposits of the prelude");
        run
    }

    fn apply(&mut self, kind: BatchKind, records: &[u8], count: u32, later: u64) -> Result<(), ApplyError> {
        self.index += 1;
        self.timestamp += later;
        let batch = BatchInfo {
            kind,
            term: Term(1),
            index: LogIndex(self.index),
            first_sequence: Sequence(self.machine.last_sequence().0 + 1),
            record_count: count,
            timestamp: Timestamp(self.timestamp),
            feature_set_version: 0,
        };
        let aligned = Aligned::copy(records);
        let applied = self.machine.apply(&batch, aligned.bytes(), &mut self.checker);
        if applied.is_ok() {
            self.machine.check_invariants().expect("the invariants");
            let one_sided = self.checker.trades.iter().find(|(_, trade)| trade.0 != 2);
            assert_eq!(one_sided, None, "a trade without two sides");
            self.checker.trades.clear();
        }
        applied
    }
}
