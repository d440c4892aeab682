//! Commands for the whole state machine, from many sessions on many instruments, encoded before the clock starts.
//!
//! Each instrument has its own market from the book bench's generator, and its orders belong to
//! random sessions. A state machine applies each command as it is generated, because a replace must
//! include the quantity that its order chain has executed. Self-trade prevention can make the
//! market diverge from the generator's. Some later commands then refer to orders that no longer
//! exist, as a real client's would; `Counts::silent` counts them.

use super::EngineArgs;
use crate::workload::generate::{Generator, StreamShape};
use crate::workload::record::{Operation, WorkRecord};
use lockstep_core::{ApplyError, Capacity, Feature, StateMachine};
use lockstep_record::Side;
use lockstep_record::batch::BatchKind;
use lockstep_record::codes::scope;
use lockstep_record::command::{
    CancelOrder, DayOpen, DefineFirm, DefineInstrument, DefineRule, DefineSession, EnterOrder, Login, ReplaceOrder,
    SetBounds, SetLimits, SetRiskBounds, SetThrottle,
};
use lockstep_record::event::{Control, Delivery, Event, EventSink};
use lockstep_record::ouch::{capacity, cross, display, flag, self_trade, side, tif};
use lockstep_record::{
    Amount, BatchInfo, Body, ConnectionEpoch, Currency, Direction, FirmId, Funding, LogIndex, PartTag, Policy,
    RECORD_LENGTH_MAX, RecordWriter, Sequence, SessionId, Source, Term, Timestamp, TransferTerms,
};
use lockstep_venue_runner::random::Random;

const MIDNIGHT: u64 = 1_767_312_000_000_000_000;
const BEGIN: u64 = MIDNIGHT + 34_200_000_000_000;
/// Time between two batches, in ns.
const BATCH_NS: u64 = 4_000;
const TICK: u64 = 100;
/// Funded instruments share this number of base currencies, and one quote currency.
const BASE_CURRENCIES: u32 = 100;
const QUOTE_CURRENCY: &[u8] = b"USD";

/// Contiguous records, aligned to 8 bytes, with the end offset of each.
#[derive(Clone, Debug)]
pub struct Records {
    bytes: Vec<u8>,
    skip: usize,
    ends: Vec<usize>,
}

impl Records {
    fn with_capacity(records: usize) -> Self {
        // An order without options has 72 bytes. No record here is longer than 128.
        let bytes = vec![0; records * 128 + RECORD_LENGTH_MAX + 8];
        let skip = bytes.as_ptr().align_offset(8);
        Self { bytes, skip, ends: Vec::with_capacity(records) }
    }

    fn push(&mut self, write: impl FnOnce(&mut [u8]) -> usize) {
        let begin = self.ends.last().copied().unwrap_or(0);
        let length = write(&mut self.bytes[self.skip + begin..]);
        self.ends.push(begin + length);
    }

    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// The bytes of `count` records, starting at `first`.
    #[inline]
    pub fn range(&self, first: usize, count: usize) -> &[u8] {
        let begin = first.checked_sub(1).map_or(0, |before| self.ends[before]);
        let end = self.ends[first + count - 1];
        &self.bytes[self.skip + begin..self.skip + end]
    }
}

/// A state machine's position in its log.
#[derive(Clone, Copy, Debug, Default)]
pub struct Log {
    index: u64,
    sequence: u64,
}

impl Log {
    /// The header of the next batch, with this number of records.
    #[inline]
    pub fn batch(&mut self, records: u32) -> BatchInfo {
        let first_sequence = Sequence(self.sequence + 1);
        self.index += 1;
        self.sequence += u64::from(records);
        BatchInfo {
            kind: BatchKind::Commands,
            term: Term(1),
            index: LogIndex(self.index),
            first_sequence,
            record_count: records,
            timestamp: Timestamp(BEGIN + self.index * BATCH_NS),
            feature_set_version: 0,
        }
    }
}

/// The stream: definitions and logins, orders that prefill the books, and the timed commands.
#[derive(Clone, Debug)]
pub struct Stream {
    pub records: Records,
    /// Number of records before the timed ones.
    pub prefill: usize,
    /// The events of the timed commands, counted while the stream was generated.
    pub counts: Counts,
    /// Number of their trades in funded instruments.
    pub settlements: u64,
}

/// Event counts of a stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, serde::Serialize)]
pub struct Counts {
    pub accepted: u64,
    pub executed: u64,
    pub canceled: u64,
    pub replaced: u64,
    pub rejected: u64,
    pub self_trades_prevented: u64,
    /// Number of requests that the rules ignore without a response.
    pub silent: u64,
}

/// Receives the events while the stream is generated.
#[derive(Default)]
struct Observer {
    counts: Counts,
    settlements: u64,
    /// Executions of the last command: session, user reference and quantity.
    executed: Vec<(u32, u32, u32)>,
}

impl EventSink for Observer {
    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        match event.plain() {
            Event::Accepted(_) => self.counts.accepted += 1,
            Event::Executed(executed) => {
                self.counts.executed += 1;
                let number = executed.user_ref.number;
                self.executed.push((to.session.0, number, executed.quantity.0));
            }
            Event::Canceled(_) => self.counts.canceled += 1,
            Event::Replaced(_) => self.counts.replaced += 1,
            Event::Rejected(_) => self.counts.rejected += 1,
            Event::SelfMatchCanceled(_) => self.counts.self_trades_prevented += 1,
            _ => {}
        }
    }

    fn control(&mut self, control: &Control) {
        self.settlements += u64::from(matches!(control, Control::TradeSettled(_)));
    }
}

/// An order chain as its client tracks it.
#[derive(Clone, Copy, Debug, Default)]
struct Chain {
    session: u32,
    number: u32,
    executed: u32,
}

struct Market {
    generator: Generator,
    /// Indexed by the generator's id, which starts at 1.
    orders: Vec<Chain>,
}

struct StreamBuilder {
    random: Random,
    records: Records,
    machine: StateMachine,
    log: Log,
    observer: Observer,
    markets: Vec<Market>,
    /// Next user reference number of each session. Entry 0 is not used.
    numbers: Vec<u32>,
    /// The order's market and generator id, indexed by session and user reference.
    locations: Vec<Vec<(u32, u32)>>,
}

/// Generates the stream.
pub fn make(arguments: &EngineArgs) -> Result<Stream, ApplyError> {
    let sessions = arguments.sessions;
    let instruments = arguments.instruments;
    let shape =
        StreamShape { live_orders: (arguments.live_orders / instruments).max(1) as usize, ..StreamShape::default() };
    let fill = shape.live_orders * instruments as usize;
    let markets = (0..instruments).map(|at| Market {
        generator: Generator::new(Random::part(arguments.seed, u64::from(at)).next() | 1, shape),
        orders: vec![Chain::default()],
    });
    let deposits = if arguments.funded { arguments.firms() * (BASE_CURRENCIES + 1) } else { 0 };
    let total = (sessions * 4 + instruments * 2 + deposits) as usize + fill + arguments.commands as usize + 64;
    let mut builder = StreamBuilder {
        random: Random::new(arguments.seed),
        records: Records::with_capacity(total),
        machine: StateMachine::new(Capacity::default()),
        log: Log::default(),
        observer: Observer::default(),
        markets: markets.collect(),
        numbers: vec![1; sessions as usize + 1],
        locations: vec![vec![(0, 0)]; sessions as usize + 1],
    };
    builder.define(arguments)?;
    for at in 0..fill {
        builder.command(at % instruments as usize)?;
    }
    let prefill = builder.records.len();
    builder.observer = Observer::default();
    let silent = builder.machine.counters().silent;
    for _ in 0..arguments.commands {
        let market = builder.random.below(u64::from(instruments)) as usize;
        builder.command(market)?;
    }
    builder.observer.counts.silent = builder.machine.counters().silent - silent;
    let Observer { counts, settlements, .. } = builder.observer;
    Ok(Stream { records: builder.records, prefill, counts, settlements })
}

fn symbol(instrument: u32) -> [u8; 8] {
    let mut symbol = *b"E0000   ";
    let digits = [1000, 100, 10, 1].map(|unit| b'0' + (instrument / unit % 10) as u8);
    symbol[1..5].copy_from_slice(&digits);
    symbol
}

fn definition(instrument: u32) -> DefineInstrument {
    DefineInstrument { symbol: symbol(instrument), instrument, tick_size: TICK as u32, lot_size: 1, _reserved: [0; 12] }
}

fn user(session: u32) -> [u8; 6] {
    let mut user = *b"S00000";
    let digits = [10_000, 1000, 100, 10, 1].map(|unit| b'0' + (session / unit % 10) as u8);
    user[1..].copy_from_slice(&digits);
    user
}

impl StreamBuilder {
    /// Writes a record, and applies it as a separate batch.
    fn put<B: Body>(&mut self, source: Source, body: &B, parts: &[(PartTag, &[u8])]) -> Result<(), ApplyError> {
        self.records.push(|out| {
            let mut writer = RecordWriter::new(out, source, body);
            for (tag, value) in parts {
                writer.part(*tag, Policy::Reject, value);
            }
            writer.finish()
        });
        let batch = self.log.batch(1);
        let record = self.records.range(self.records.len() - 1, 1);
        self.machine.apply(&batch, record, &mut self.observer)
    }

    fn define(&mut self, arguments: &EngineArgs) -> Result<(), ApplyError> {
        let system = Source::default();
        let bounds = SetBounds {
            open_orders_max: arguments.live_orders * 2,
            instruments_max: arguments.instruments,
            sessions_max: arguments.sessions,
            firms_max: arguments.firms(),
            price_levels_max: arguments.live_orders * 2,
            _reserved: [0; 12],
        };
        self.put(system, &bounds, &[])?;
        for firm in 1..=arguments.firms() {
            let mut code = *b"F   ";
            code[1..].copy_from_slice(&user(firm)[3..]);
            self.put(system, &DefineFirm { firm, code }, &[])?;
        }
        for instrument in 1..=arguments.instruments {
            self.put(system, &definition(instrument), &[])?;
        }
        if arguments.funded {
            self.fund(arguments)?;
        }
        for session in 1..=arguments.sessions {
            self.define_session(session, arguments)?;
        }
        if arguments.protections {
            self.protect(arguments)?;
        }
        if let Some(version) = arguments.rule {
            self.deploy_rule(version)?;
        }
        let day = DayOpen { midnight: MIDNIGHT, date: 20_260_102, session_name: *b"    ENGINE", _reserved: [0; 10] };
        self.put(system, &day, &[])?;
        for session in 1..=arguments.sessions {
            self.log_in(session)?;
        }
        Ok(())
    }

    fn define_session(&mut self, session: u32, arguments: &EngineArgs) -> Result<(), ApplyError> {
        let defined = DefineSession {
            session,
            firm: arguments.firm_of(session),
            user: user(session),
            cancel_on_disconnect: 0,
            order_entry: 1,
            _reserved: [0; 8],
        };
        let newest: &[u8] = &[self_trade::CANCEL_NEWEST];
        self.put(Source::default(), &defined, &[(PartTag::SELF_TRADE_MODE, newest)])
    }

    /// Sets limits that are checked for every order but never reached.
    fn protect(&mut self, arguments: &EngineArgs) -> Result<(), ApplyError> {
        let system = Source::default();
        let bounds = SetRiskBounds {
            positions_max: arguments.firms() * arguments.instruments,
            trades_max: 1,
            protections_max: 1,
            _reserved: [0; 4],
        };
        self.put(system, &bounds, &[])?;
        let limits = |scope, id| SetLimits {
            order_notional_max: 1 << 50,
            open_notional_max: 1 << 60,
            long_max: if scope == scope::FIRM { 1 << 40 } else { 0 },
            short_max: if scope == scope::FIRM { 1 << 40 } else { 0 },
            gross_max: if scope == scope::FIRM { 1 << 50 } else { 0 },
            order_quantity_max: 999_999,
            open_orders_max: 1 << 30,
            id,
            scope,
            _reserved: [0; 3],
        };
        for firm in 1..=arguments.firms() {
            self.put(system, &limits(scope::FIRM, firm), &[])?;
        }
        for session in 1..=arguments.sessions {
            self.put(system, &limits(scope::SESSION, session), &[])?;
            let throttle = SetThrottle { window: 1_000_000_000, session, messages_max: 1 << 30 };
            self.put(system, &throttle, &[])?;
        }
        Ok(())
    }

    /// Funds all instruments, and deposits more of each asset than a firm can spend.
    fn fund(&mut self, arguments: &EngineArgs) -> Result<(), ApplyError> {
        let system = Source::default();
        let funds = Feature::of_name("funds").expect("a feature");
        self.put(system, &funds.activation(1), &funds.activation_parts())?;
        let fees = Funding { maker_fee: 1_000, taker_fee: 2_000, quote_fee_max: 0 }.to_bytes();
        for instrument in 1..=arguments.instruments {
            let base = symbol(instrument % BASE_CURRENCIES);
            let parts = [
                (PartTag::BASE_CURRENCY, base.trim_ascii_end()),
                (PartTag::QUOTE_CURRENCY, QUOTE_CURRENCY),
                (PartTag::FUNDING, &fees[..]),
            ];
            self.put(system, &definition(instrument), &parts)?;
        }
        let assets: Vec<Currency> = self.machine.assets().map(|view| view.asset).collect();
        let amount = Amount(Amount::MAX.0 / u128::from(arguments.firms()));
        for firm in (1..=arguments.firms()).map(FirmId) {
            for (id, &asset) in (1..).zip(&assets) {
                self.put(system, &TransferTerms::manual(firm, id, asset, Direction::Deposit, amount).body(), &[])?;
            }
        }
        Ok(())
    }

    /// Deploys a rule whose `reject` statements never apply.
    fn deploy_rule(&mut self, language: u16) -> Result<(), ApplyError> {
        const BAND: &str = "state count: number = 0
            reject fat_finger if has_price and has_last and abs(price - last) > last * 0.9
            reject restricted if quantity > 1000000 or quantity < 1
            next count = count + 1";
        let throttle =
            include_str!("../../../../engine/rule/examples/firm-throttle.rule").replace("0.95", "9999999.95");
        let ratio = include_str!("../../../../engine/rule/examples/order-to-trade-ratio.rule")
            .replace("1_000", "1_000_000_000");
        let source = if language == 1 { BAND.to_owned() } else { throttle + &ratio.replace("version 2", "") };
        let [rules, rules_2, order_rule] =
            ["rules", "rules_2", "order_rule"].map(|name| Feature::of_name(name).expect("a feature"));
        let system = Source::default();
        let definition = DefineRule { rule: 1, language, _reserved: [0; 2] };
        self.put(system, &rules.activation(1), &rules.activation_parts())?;
        self.put(system, &rules_2.activation(1), &rules_2.activation_parts())?;
        self.put(system, &definition, &[(PartTag::RULE_SOURCE, source.as_bytes())])?;
        self.put(system, &order_rule.activation(1), &order_rule.activation_parts())
    }

    fn log_in(&mut self, session: u32) -> Result<(), ApplyError> {
        let login = Login {
            connection: u64::from(session),
            requested_number: 0,
            peer_address: [0; 16],
            peer_port: 0,
            user: user(session),
            requested_session: [b' '; 10],
            _reserved: [0; 14],
        };
        let source = Source { session: SessionId(session), ..Source::default() };
        self.put(source, &login, &[])
    }

    /// Writes the next command of a market.
    fn command(&mut self, market: usize) -> Result<(), ApplyError> {
        let record = self.markets[market].generator.next_record();
        match record.operation {
            Operation::Add | Operation::Aggress => self.enter(market, &record)?,
            Operation::Cancel => self.cancel(market, &record)?,
            Operation::Replace => self.replace(market, &record)?,
        }
        for (session, number, quantity) in std::mem::take(&mut self.observer.executed) {
            let (market, id) = self.locations[session as usize][number as usize];
            self.markets[market as usize].orders[id as usize].executed += quantity;
        }
        Ok(())
    }

    fn source(session: u32) -> Source {
        Source { session: SessionId(session), epoch: ConnectionEpoch(1), ..Source::default() }
    }

    /// Allocates a session's next user reference for an order in a market.
    fn number(&mut self, session: u32, market: usize, id: u64) -> u32 {
        let number = &mut self.numbers[session as usize];
        self.locations[session as usize].push((market as u32, id as u32));
        *number += 1;
        *number - 1
    }

    fn enter(&mut self, market: usize, record: &WorkRecord) -> Result<(), ApplyError> {
        let session = 1 + self.random.below(self.numbers.len() as u64 - 1) as u32;
        let user_ref_num = self.number(session, market, record.id);
        // Ids have no gaps, so this order's id is the next one.
        self.markets[market].orders.push(Chain { session, number: user_ref_num, executed: 0 });
        let order = EnterOrder {
            price: record.price * TICK.cast_signed(),
            symbol: symbol(market as u32 + 1),
            user_ref_num,
            quantity: record.quantity,
            side: if record.side == Side::Buy { side::BUY } else { side::SELL },
            time_in_force: tif::DAY,
            display: display::VISIBLE,
            capacity: capacity::AGENCY,
            intermarket_sweep: flag::NO,
            cross_type: cross::CONTINUOUS,
            client_order_id: *b"BENCH ENGINE  ",
            _reserved: [0; 4],
        };
        self.put(Self::source(session), &order, &[])
    }

    fn cancel(&mut self, market: usize, record: &WorkRecord) -> Result<(), ApplyError> {
        let chain = self.markets[market].orders[record.id as usize];
        let cancel = CancelOrder { user_ref_num: chain.number, quantity: 0 };
        self.put(Self::source(chain.session), &cancel, &[])
    }

    fn replace(&mut self, market: usize, record: &WorkRecord) -> Result<(), ApplyError> {
        let chain = self.markets[market].orders[record.id as usize];
        let user_ref_num = self.number(chain.session, market, record.id);
        self.markets[market].orders[record.id as usize].number = user_ref_num;
        let replace = ReplaceOrder {
            price: record.price * TICK.cast_signed(),
            original_user_ref_num: chain.number,
            user_ref_num,
            quantity: chain.executed + record.quantity,
            time_in_force: tif::DAY,
            display: display::VISIBLE,
            intermarket_sweep: flag::NO,
            client_order_id: *b"BENCH ENGINE  ",
            _reserved: [0; 3],
        };
        self.put(Self::source(chain.session), &replace, &[])
    }
}
