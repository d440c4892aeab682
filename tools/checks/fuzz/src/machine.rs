//! Fuzz targets for the state machine: arbitrary records, which it may reject, and well-formed
//! client requests, which it must always apply.

use crate::bytes::{Aligned, Script};
use lockstep_api::config::date_of;
use lockstep_api::config::{DayConfig, definition};
use lockstep_core::{ApplyError, Bounds, Capacity, Feature, StateMachine};
use lockstep_record::batch::BatchKind;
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
pub const CAPACITY: Capacity =
    Capacity { state_bytes_max: 256 << 10, features_max: u32::MAX, ignores_order_rule: false, orders_reserved: None };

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
    [b'U', b'0' + session as u8, b' ', b' ', b' ', b' ']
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
    let mut out = vec![0; RECORD_LENGTH_MAX];
    let mut writer = RecordWriter::new(&mut out, Source::default(), body);
    for (tag, value) in parts {
        writer.part(*tag, Policy::Reject, value);
    }
    let length = writer.finish();
    out.truncate(length);
    out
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
        all.push(transfer(firm, 1, b"BTC     ", b'D', 200_000_000_000));
        all.push(transfer(firm, 2, b"USD     ", b'D', 200_000_000));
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
    for session in 1..=SESSIONS {
        let body = DefineSession {
            session,
            firm: 1 + session % 2,
            user: user(session),
            cancel_on_disconnect: u8::from(session == 3),
            order_entry: 1,
            _reserved: [0; 8],
        };
        let password = (PartTag::PASSWORD_HASH, b"$hash".to_vec());
        all.push(definition::record(&body, &[password], ""));
    }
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
            writer.part(PartTag::ALLOCATION, Policy::Halt, b"P");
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

/// Checks all events: message numbers have no gaps, messages decode, trades have two sides, postings add up
/// to the balances that they report, and no order spends more than its amount.
#[derive(Default)]
struct Checker {
    numbers: BTreeMap<u32, u64>,
    /// Maps a match number to (number of sides, quantity, price).
    trades: BTreeMap<u64, (u32, u32, i64)>,
    epochs: [u32; SESSIONS as usize + 1],
    balances: BTreeMap<(u32, Currency), u128>,
    /// The latest order if it has an amount, and what is left of that.
    budget: Option<((SessionId, UserRef), u128)>,
    /// What the buyer of the latest trade has paid in the quote currency.
    paid: u128,
    executions_by_amount: u32,
}

impl Checker {
    fn check_budget(&mut self, session: SessionId, event: Event<'_>) {
        match (event, &mut self.budget) {
            (Event::Accepted(accepted), budget) => {
                let amount = accepted.terms.options.find(PartTag::CASH_ORDER_QUANTITY).and_then(|part| part.alpha());
                *budget = amount.map(|bytes| ((session, accepted.terms.user_ref), u128::from_le_bytes(bytes)));
            }
            (Event::Replaced(_), budget) => *budget = None,
            (Event::ExecutedWithFee(it), Some((order, left))) if *order == (session, it.executed.user_ref) => {
                *left = left.checked_sub(self.paid).expect("a market buy has spent more than its amount");
                self.executions_by_amount += 1;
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
            let seen = (trade.quantity, trade.price.0);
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

/// Arbitrary records are applied, or fail with an error that stops the state machine.
pub mod apply_raw {
    use super::*;

    const KINDS: &[u16] = &[
        1, 2, 3, 16, 17, 18, 19, 20, 21, 22, 23, 64, 65, 66, 67, 68, 69, 70, 71, 72, 73, 79, 80, 81, 82, 83, 84, 85,
        86, 87, 88, 89, 90, 91, 99, 102, 104, 131, 133,
    ];

    fn body_length(kind: u16) -> usize {
        match kind {
            1 => Login::LENGTH,
            16 => EnterOrder::LENGTH,
            17 => ReplaceOrder::LENGTH,
            64 | 67 | 68 | 72 => SetBounds::LENGTH,
            66 => DefineSession::LENGTH,
            3 | 19 | 20 | 71 | 73 | 81 | 83 | 85 | 88 | 90 | 102 => ModifyOrder::LENGTH,
            82 => OperatorCancel::LENGTH,
            84 => SetLimits::LENGTH,
            86 => SetProtection::LENGTH,
            131 => Transfer::LENGTH,
            _ => 8,
        }
    }

    /// Returns a record with a mostly valid frame and values from the input.
    fn framed(script: &mut Script<'_>) -> Vec<u8> {
        let shape = script.u8();
        let kind = script.pick(KINDS);
        let body = match shape & 7 {
            7 => 8 * usize::from(script.u8() % 9),
            _ => body_length(kind),
        };
        let mut out = vec![0; RECORD_HEADER_LENGTH];
        let mut body_bytes = script.take(body).to_vec();
        body_bytes.resize(body, 0);
        out.extend_from_slice(&body_bytes);
        for _ in 0..shape >> 6 {
            // Logins and operators' records have tags from 256 on.
            let first_tag = if kind == 1 || kind >= 64 { 256 } else { 0 };
            let tag = first_tag + u16::from(script.u8());
            let value = script.u8() % 17;
            let mut part = [0; 32];
            let policy = script.pick(&[Policy::Ignore, Policy::Reject, Policy::Halt]);
            let value = script.take(usize::from(value));
            let length = write_part(&mut part, PartTag(tag), policy, value);
            out.extend_from_slice(&part[..length]);
        }
        let length = out.len() as u32;
        out[0..4].copy_from_slice(&length.to_le_bytes());
        out[4..6].copy_from_slice(&kind.to_le_bytes());
        out[6] = if shape & 8 == 0 { 1 } else { script.u8() };
        out[7] = script.u8() % 4;
        let session = u32::from(if kind < 64 { script.u8() % 5 } else { shape >> 4 & 1 });
        out[8..12].copy_from_slice(&session.to_le_bytes());
        out[12..16].copy_from_slice(&u32::from(script.u8() % 3).to_le_bytes());
        out[20..22].copy_from_slice(&(body as u16).to_le_bytes());
        out
    }

    pub fn run(data: &[u8]) {
        let mut run = Run::new();
        let mut script = Script(data);
        while !script.is_empty() {
            let mut records = Vec::new();
            let mut count = 0;
            let batch = script.u8();
            let is_staged = batch & 12 == 4;
            for _ in 0..=batch & 3 {
                let record = framed(&mut script);
                records.extend(if is_staged { definition::staged(&record, count) } else { record });
                count += 1;
            }
            if is_staged {
                // The commit asserts that every record that passed its check can be applied.
                let commit =
                    CommitDefinition { revision: run.machine.definition_revision().0, records: count, _reserved: 0 };
                records.extend(record(&commit, Source::default()));
                count += 1;
            }
            if batch & 4 != 0 && batch & 8 != 0 {
                records.extend_from_slice(script.take(24));
            }
            let kind = if batch >= 0xf0 { BatchKind::TermStart } else { BatchKind::Commands };
            if let Err(error) = run.apply(kind, &records, count, 1 + u64::from(batch >> 4)) {
                assert_ne!(error, ApplyError::Stopped);
                let again = run.apply(BatchKind::Commands, &[], 0, 1);
                assert_eq!(again, Err(ApplyError::Stopped));
                return;
            }
        }
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        let mut all = vec![vec![0; 64], (0..=255).collect(), vec![0, 7, 16]];
        for kind in 0..KINDS.len() as u8 {
            let mut seed = vec![0, 0, kind];
            seed.extend((0..64).map(|at: u8| u8::from(at.is_multiple_of(4))));
            seed.extend([1, 3, 0]);
            all.push(seed.repeat(3));
        }
        all
    }
}

/// Well-formed orders, cancels, replaces, logins and operator commands are always applied, whatever
/// their values. All invariants hold, and the streams are correct.
pub mod apply_orders {
    use super::*;
    use lockstep_wire::ouch::inbound;
    use lockstep_wire::ouch::{Appendage, AppendageBuffer, OptionTag};

    const SIDES: &[u8] = b"BSBSBSTEQ";
    const QUANTITIES: &[u32] = &[1, 10, 10, 20, 50, 100, 999_990, 0, 1_000_000, 2_147_483_640, u32::MAX];
    const MARKET: i64 = 2_000_000_000;

    fn price(script: &mut Script<'_>) -> i64 {
        match script.u8() {
            choice @ 0..=199 => 1_000_000 + i64::from(TICK) * i64::from(choice % 24),
            choice @ 200..=239 => i64::from(TICK) * (i64::from(choice % 24) - 12),
            240..=245 => MARKET,
            246..=250 => i64::from(script.u32()),
            251 => MARKET - i64::from(TICK),
            252 => i64::from(TICK),
            _ => script.u64().cast_signed(),
        }
    }

    /// Mostly a few ticks up or down.
    fn offset(script: &mut Script<'_>) -> i32 {
        match script.u8() {
            choice @ 0..=239 => (i32::from(choice % 9) - 4) * TICK as i32,
            _ => script.u32().cast_signed(),
        }
    }

    fn options(script: &mut Script<'_>, quantity: u32) -> AppendageBuffer {
        let mut buffer = AppendageBuffer::new();
        for _ in 0..script.u8() / 48 {
            let pushed = match script.u8() % 13 {
                0 => buffer.push(OptionTag(3), script.pick(&[quantity, 1, 10])),
                1 => buffer.push(OptionTag(28), script.u8() % 3),
                2 => buffer.push_bytes(OptionTag(2), script.pick(&[b"ALFA", b"BRVO", b"NONE"])),
                3 => buffer.push(OptionTag(12), b'N'),
                4 => buffer.push(OptionTag(27), script.pick(SIDES)),
                // Stops: price, kind, offset.
                5 => buffer.push_bytes(OptionTag(200), &price(script).to_be_bytes()),
                6 => buffer.push(OptionTag(201), script.pick(b"SSTTTNX")),
                7 => buffer.push_bytes(OptionTag(202), &offset(script).to_be_bytes()),
                // Pegs: kind, offset.
                8 => buffer.push(OptionTag(6), script.pick(b"RPMmRPQL")),
                9 => buffer.push_bytes(OptionTag(7), &offset(script).to_be_bytes()),
                // Iceberg orders: display quantity and its random variation.
                10 => buffer.push(OptionTag(5), script.pick(&[1, 2, 10, 20, quantity])),
                11 => buffer.push(OptionTag(13), script.pick(&[1u32, 10, 5, 0])),
                _ => {
                    let tag = script.u8();
                    let length = script.u8() % 9;
                    buffer.push_bytes(OptionTag(tag), script.take(usize::from(length)))
                }
            };
            if pushed.is_err() {
                break;
            }
        }
        buffer
    }

    /// Mostly a small value, sometimes an extreme one.
    fn amount(script: &mut Script<'_>) -> u64 {
        match script.u8() {
            choice @ 0..=199 => u64::from(choice % 50),
            200..=239 => u64::from(script.u32()),
            240..=247 => script.u64(),
            _ => u64::MAX,
        }
    }

    fn small(script: &mut Script<'_>) -> u32 {
        amount(script).try_into().unwrap_or(u32::MAX)
    }

    /// An operator's risk control command, with arbitrary values.
    fn protection(session: u32, script: &mut Script<'_>) -> Vec<u8> {
        let operator = Source::default();
        let session = if script.u8() < 8 { small(script) } else { session };
        let firm = u32::from(script.u8() % 4);
        let instrument = u32::from(script.u8() % 5);
        let by_group = script.pick(&[0, 0, 1, 2]);
        let group_id = script.pick(&[0, 0, 1, 7]);
        let choice = script.u8();
        match choice % 11 {
            0 => {
                let scope = script.pick(b"SSFV");
                let id = [session, firm, 0][usize::from(choice / 11 % 3)];
                let state = script.pick(b"EEEDK");
                let body = SetEntryState { id, scope, state, _reserved: [0; 2] };
                record(&body, operator)
            }
            1 => {
                let side = script.pick(b"\0\0BSTX");
                let body = OperatorMassCancel { session, firm, instrument, group_id, by_group, side };
                record(&body, operator)
            }
            2 => {
                let body = OperatorCancel {
                    reference: amount(script) % 4,
                    session,
                    user_ref_num: small(script),
                    user_ref_idx: script.u8() % 3,
                    _reserved: [0; 7],
                };
                record(&body, operator)
            }
            3 => {
                let match_number = amount(script);
                let reason = script.pick(b"ECSX?");
                record(&BreakTrade { match_number, reason, _reserved: [0; 7] }, operator)
            }
            4 | 5 => {
                let scope = script.pick(b"SF");
                let body = SetLimits {
                    order_notional_max: amount(script).saturating_mul(1_000_000),
                    open_notional_max: amount(script).saturating_mul(1_000_000),
                    long_max: amount(script),
                    short_max: amount(script),
                    gross_max: amount(script),
                    order_quantity_max: small(script),
                    open_orders_max: small(script),
                    id: if scope == b'S' { session } else { firm },
                    scope,
                    _reserved: [0; 3],
                };
                record(&body, operator)
            }
            6 => {
                let window = amount(script);
                let messages_max = small(script);
                record(&SetThrottle { window, session, messages_max }, operator)
            }
            7 => {
                let body = SetProtection {
                    window: amount(script),
                    quantity_max: amount(script),
                    session,
                    executions_max: small(script),
                    group_id,
                    by_group,
                    _reserved: [0; 5],
                };
                record(&body, operator)
            }
            8 => {
                let body = ResetProtection { session, group_id, by_group, _reserved: 0 };
                record(&body, operator)
            }
            9 => {
                let position = amount(script).cast_signed().wrapping_neg();
                record(&SetPosition { position, firm, instrument }, operator)
            }
            _ if choice < 20 => {
                record(&SettleInstrument { price: amount(script).cast_signed(), instrument, _reserved: 0 }, operator)
            }
            _ if choice < 40 => record(&RetireInstrument { instrument, _reserved: [0; 4] }, operator),
            _ => record(&SetGrace { grace: amount(script) }, operator),
        }
    }

    struct Clients {
        /// The last order number of each session.
        refs: [u32; SESSIONS as usize + 1],
        date: u32,
    }

    impl Clients {
        /// Often the number of a live order, sometimes any number.
        fn known(&self, session: u32, script: &mut Script<'_>) -> u32 {
            self.refs[session as usize].wrapping_sub(u32::from(script.u8() % 12))
        }

        fn next(&mut self, session: u32, script: &mut Script<'_>) -> u32 {
            let next = &mut self.refs[session as usize];
            *next = next.saturating_add(u32::from(!script.u8().is_multiple_of(8)));
            *next
        }

        fn message(&mut self, session: u32, kind: u8, script: &mut Script<'_>) -> Vec<u8> {
            let mut out = vec![0; 1024];
            let quantity = script.pick(QUANTITIES);
            let length = match kind {
                0..=5 => {
                    let order = inbound::EnterOrder {
                        user_ref_num: self.next(session, script),
                        side: script.pick(SIDES),
                        quantity,
                        symbol: script.pick(&[
                            SYMBOLS[0],
                            FUNDED_SYMBOL,
                            SYMBOLS[0],
                            FUNDED_SYMBOL,
                            SYMBOLS[1],
                            *b"NONE    ",
                        ]),
                        price: Price(price(script)),
                        time_in_force: script.pick(b"0000011336"),
                        display: script.pick(b"YYYYYANNN"),
                        capacity: script.pick(b"PPPAROX"),
                        intermarket_sweep: script.pick(b"NNNNNNY"),
                        cross_type: script.pick(b"NNNNNNNNOCHZ"),
                        client_order_id: [b'c'; 14],
                    };
                    order.encode(options(script, quantity).appendage(), &mut out)
                }
                26 | 27 => {
                    let order = inbound::EnterOrder {
                        user_ref_num: self.next(session, script),
                        side: b'B',
                        quantity,
                        symbol: FUNDED_SYMBOL,
                        price: Price::MARKET,
                        time_in_force: b'3',
                        display: b'Y',
                        capacity: b'P',
                        intermarket_sweep: b'N',
                        cross_type: b'N',
                        client_order_id: [b'm'; 14],
                    };
                    let mut options = options(script, quantity);
                    if kind == 27 {
                        let unit = script.pick(&[1_000_000, 1_000_000_000_000, 1, 1 << 64]);
                        let budget = Amount(u128::from(amount(script)) * unit);
                        options.push(OptionTag::CASH_ORDER_QUANTITY, budget).expect("a few options fit");
                    }
                    order.encode(options.appendage(), &mut out)
                }
                6 | 7 => {
                    let order = inbound::ReplaceOrder {
                        original_user_ref_num: self.known(session, script),
                        user_ref_num: self.next(session, script),
                        quantity,
                        price: Price(price(script)),
                        time_in_force: script.pick(b"00013"),
                        display: b'Y',
                        intermarket_sweep: b'N',
                        client_order_id: [b'r'; 14],
                    };
                    order.encode(options(script, quantity).appendage(), &mut out)
                }
                8 | 9 => {
                    let user_ref_num = self.known(session, script);
                    let cancel = inbound::CancelOrder { user_ref_num, quantity: quantity / 2 };
                    cancel.encode(options(script, 1).appendage(), &mut out)
                }
                10 => {
                    let user_ref_num = self.known(session, script);
                    let side = script.pick(SIDES);
                    let modify = inbound::ModifyOrder { user_ref_num, quantity, side };
                    modify.encode(Appendage::ABSENT, &mut out)
                }
                _ => {
                    let length = usize::from(script.u8());
                    let payload = script.take(length);
                    return if Inbound::parse(payload).is_ok() { payload.to_vec() } else { vec![b'Q'] };
                }
            };
            out.truncate(length);
            out
        }

        /// Returns one record of a client or of the operator.
        fn record(&mut self, run: &Run, script: &mut Script<'_>) -> Vec<u8> {
            let kind = script.u8() % 29;
            let session = 1 + u32::from(script.u8()) % SESSIONS;
            let from = source(session, run.checker.epochs[session as usize]);
            let connection = u64::from(session);
            match kind {
                12 => login(session),
                13 => gateway(session, script),
                14 => record(&Logout { connection }, from),
                15 => record(
                    &Disconnect {
                        connection,
                        reason: script.pick(&[1, Disconnect::LINK_LOST, Disconnect::NODE_STOP]),
                        _reserved: [0; 7],
                    },
                    from,
                ),
                16 => {
                    let state = script.pick(b"TTTHCPOVLX");
                    let instrument = u32::from(script.u8() % 4);
                    let body = SetInstrumentState { instrument, state, _reserved: [0; 3] };
                    record(&body, Source::default())
                }
                19 => {
                    let instrument = u32::from(script.u8() % 4);
                    match script.u8() % 3 {
                        0 => {
                            let body = StartAuction {
                                instrument,
                                duration_ms: script.pick(&[0, 1, 86_400_000, u32::MAX]),
                                random_end_ms: script.pick(&[0, 1, 3_600_000, u32::MAX]),
                                state: script.pick(b"OVLVLT"),
                                next_state: script.pick(b"TTCX"),
                                _reserved: [0; 2],
                            };
                            record(&body, Source::default())
                        }
                        1 => {
                            let times = [0, 1, 2, 1_000, 172_799_999, u32::MAX];
                            let body = SetSchedule {
                                instrument,
                                pre_open_ms: script.pick(&times),
                                opening_auction_ms: script.pick(&times),
                                trading_ms: script.pick(&times),
                                closing_auction_ms: script.pick(&times),
                                closed_ms: script.pick(&times),
                                random_end_ms: script.pick(&[0, 5, 3_600_000]),
                                _reserved: 0,
                            };
                            record(&body, Source::default())
                        }
                        _ => {
                            let body = SetReferencePrice { price: price(script), instrument, _reserved: 0 };
                            record(&body, Source::default())
                        }
                    }
                }
                17 if script.u8().is_multiple_of(4) => {
                    self.refs = [0; SESSIONS as usize + 1];
                    record(&DayClose { _reserved: 0 }, Source::default())
                }
                18 if script.u8().is_multiple_of(2) => {
                    self.date += 1;
                    let body = DayRoll {
                        midnight: 1,
                        times_from: 1,
                        evening_times_from: 1,
                        date: self.date,
                        evening_ms: u32::MAX,
                    };
                    record(&body, Source::default())
                }
                18 => {
                    self.date += 1;
                    day_open(self.date)
                }
                20..=23 => protection(session, script),
                24 => {
                    let firm = u32::from(script.u8() % 4);
                    let id = amount(script);
                    let asset = script.pick(&[b"BTC     ", b"USD     ", b"USD     ", b"NONE    "]);
                    let unit = script.pick(&[1, 10_000_000, 10_000_000_000, 1 << 62, 1 << 64]);
                    transfer(firm, id, asset, script.pick(b"DDWW?"), u128::from(amount(script)) * unit)
                }
                25 => match script.u8() % 4 {
                    0 => activation("corrections_0_3"),
                    _ => {
                        let quote_fee_max = script.pick(&[0u32, 777, 100_000, 776]).to_le_bytes();
                        let collar = script.pick(&[5_000u32, 10, 0]).to_le_bytes();
                        let parts: [(PartTag, &[u8]); 3] = [
                            (PartTag::QUOTE_FEE_MAX, &quote_fee_max),
                            (PartTag::DYNAMIC_COLLAR, &collar),
                            (PartTag::COLLAR_ACTION, script.pick(&[b"R", b"V"])),
                        ];
                        funded_instrument(script.pick(&[9, 6]), &parts)
                    }
                },
                28 => price_band(script),
                _ => {
                    let message = self.message(session, kind, script);
                    let parsed = Inbound::parse(&message).expect("our own message");
                    let mut out = vec![0; RECORD_LENGTH_MAX];
                    let mut length = parsed.write_record(from, &mut out);
                    if script.u8() % 16 == 15 {
                        length = mark_stale(&mut out, length);
                    }
                    out.truncate(length);
                    out
                }
            }
        }
    }

    /// The feature `corrections_0_4`, or a definition that uses it. Most bands are narrower than the usual prices.
    fn price_band(script: &mut Script<'_>) -> Vec<u8> {
        let choice = script.u8() % 8;
        let collar = script.pick(&[5u32, 5, 1, 10, 5_000, 10_000, 0]).to_le_bytes();
        let first_price = (price(script) as i32).to_le_bytes();
        let notional_min = amount(script).saturating_mul(1_000_000).to_le_bytes();
        let drift_max = script.pick(&[0u32, 1, 10, 10_000, 10_001]).to_le_bytes();
        let parts: [(PartTag, &[u8]); 5] = [
            (script.pick(&[PartTag::STATIC_COLLAR, PartTag::DYNAMIC_COLLAR]), &collar),
            (PartTag::COLLAR_ACTION, script.pick(&[b"P", b"V", b"R"])),
            (PartTag::INITIAL_REFERENCE_PRICE, &first_price),
            (PartTag::REFERENCE_NOTIONAL_MIN, &notional_min),
            (PartTag::REFERENCE_DRIFT_MAX, &drift_max),
        ];
        let parts = &parts[..if choice == 7 { 2 } else { parts.len() }];
        match choice {
            0 => activation("corrections_0_4"),
            1 => {
                let self_trade_mode = script.pick(b"\0NOBD?");
                let body = SetFirmDefaults { open_orders_max: small(script), self_trade_mode, _reserved: [0; 3] };
                record(&body, Source::default())
            }
            2..=4 => funded_instrument(9, parts),
            _ => {
                let body = DefineInstrument {
                    symbol: SYMBOLS[0],
                    instrument: 1,
                    tick_size: TICK,
                    lot_size: 1,
                    _reserved: [0; 12],
                };
                with_parts(&body, parts)
            }
        }
    }

    /// A login through a gateway, a resume, or the start of a cancel-only window.
    fn gateway(session: u32, script: &mut Script<'_>) -> Vec<u8> {
        let token = script.pick(&[1, 1, 2, 0]);
        let time_ns = script.pick(&[5, 1_000_000, 0, u64::MAX]);
        match script.u8() % 8 {
            0..=3 => {
                let mut out = login(session);
                let mut part = [0; 24];
                let value = GatewayLogin { token, grace_ns: time_ns }.encode();
                write_part(&mut part, PartTag::GATEWAY_LOGIN, Policy::Halt, &value);
                out.extend(part);
                let length = out.len() as u32;
                out[..4].copy_from_slice(&length.to_le_bytes());
                out
            }
            4..=6 => {
                let body = Resume {
                    connection: u64::from(session),
                    requested_number: script.pick(&[1, 2, 0, u64::MAX]),
                    peer_address: [0; 16],
                    peer_port: 0,
                    _reserved: [0; 6],
                    token,
                };
                record(&body, source(session, 0))
            }
            _ => record(&StartCancelOnly { duration: time_ns, _reserved: 0 }, Source::default()),
        }
    }

    pub fn run(data: &[u8]) {
        play(data);
    }

    fn play(data: &[u8]) -> Run {
        let mut run = Run::new();
        let mut script = Script(data);
        let mut clients = Clients { refs: [0; SESSIONS as usize + 1], date: 1 };
        while !script.is_empty() {
            let mut records = Vec::new();
            let mut count = 0;
            let batch = script.u8();
            for _ in 0..=batch & 3 {
                records.extend_from_slice(&clients.record(&run, &mut script));
                count += 1;
            }
            let kind = if batch >= 0xfc { BatchKind::TermStart } else { BatchKind::Commands };
            // A price band moves only after seconds.
            let later = if (0xe0..0xf0).contains(&batch) { 8_000_000_000 } else { 1 + u64::from(batch) };
            let applied = run.apply(kind, &records, count, later);
            assert_eq!(applied, Ok(()), "a client or operator stopped the venue");
        }
        run
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        let mut random = lockstep_random::Random(7);
        let mut seed = |length: usize| (0..length).map(|_| random.next() as u8).collect();
        vec![
            vec![0; 40],
            funded_trades(),
            market_buys(false),
            market_buys(true),
            moving_band(),
            [moving_band(), seed(2048)].concat(),
            seed(64),
            seed(256),
            seed(1024),
            seed(2048),
        ]
    }

    /// Offers, and market buys by quantity and by amount.
    fn market_buys(has_quote_fees: bool) -> Vec<u8> {
        let mode = u8::from(has_quote_fees);
        let definition = [0, 25, 0, 0, 0, 25, 0, 1, mode, 0, 0, mode];
        let deposit = |firm: u8, asset: u8| [0, 24, 0, firm, 3 + asset, asset, 3, 0, 40];
        let deposits = [deposit(1, 0), deposit(1, 1), deposit(2, 0), deposit(2, 1)].concat();
        let round = |at: u8| {
            let offer = [0, 0, 0, 1, 1, 1, 1, at, 0, 0, 0, 0, 0, 0, 0];
            [&offer[..], &[0, 26, 1, 0, 1, 0, 0], &[0, 27, 1, 7, 1, 0, mode, 2 + at, 0]].concat()
        };
        let input: Vec<u8> = definition.into_iter().chain(deposits).chain((0..12).flat_map(round)).collect();
        let run = play(&input);
        assert_ne!(run.checker.executions_by_amount, 0, "the seed executes no order by amount");
        assert_eq!(run.machine.funding(InstrumentId(3)).map(|it| it.quote_fee_max != 0), Some(has_quote_fees));
        input
    }

    /// Bands for two instruments, and offers below one of them that move it.
    fn moving_band() -> Vec<u8> {
        let define = |choice: u8| [0, 28, 0, choice, 0, 12, 0, 0, 0, 0];
        let offer = [0xe0, 0, 0, 1, 1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        let input = [&[0, 25, 0, 0][..], &define(0), &define(2), &define(5), &offer.repeat(3)].concat();
        let reference = |id| play(&input).machine.collars(InstrumentId(id)).and_then(|it| it.reference_price);
        assert_eq!([1, 3].map(reference), [1_001_000, 1_001_200].map(|it| Some(Price(it))), "the seed moves no band");
        input
    }

    /// Deposits, withdrawals and crossing orders in the funded instrument, which random bytes rarely produce.
    fn funded_trades() -> Vec<u8> {
        let round = |at: u8| {
            let order = |side: u8| [0, 0, at + side, (at + side) % 5, 1, side, 1, at % 3, 0, 0, 0, 0, 0, 0, 0];
            let transfer = [0, 24, 0, 1 + at % 2, 3 + at, 1, 1, at, 9];
            [&order(0)[..], &order(1), &transfer].concat()
        };
        let input: Vec<u8> = (0..24).flat_map(round).collect();
        assert_eq!(play(&input).machine.balances_of(FirmId::FEES).count(), 2, "the seed settles no trade");
        input
    }
}
