//! The oracle: a naive reference implementation of the rules, written from `docs/reference/matching.md` and
//! not from the code.
//!
//! It uses ordered maps and a linear search of one list of live orders. A [`Fault`] injects one
//! defect, which the differential test must detect.

mod definition;
mod execution;
mod expiry;
pub mod fault;
mod features;
mod market;
mod options;
mod orders;
mod request;
mod risk;
mod sessions;

use super::*;
use fault::Fault;
use lockstep_core::inspect::{OptionalPrice, Statistics as Prices};
use market::auction::{Only, accumulates};
use market::phase::AuctionParameters;
use options::{Read, read};
use risk::protection::Protection;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug)]
struct Session {
    firm: u32,
    user: [u8; 6],
    permitted: Vec<u32>,
    is_broker: bool,
    order_entry: bool,
    cancel_on_disconnect: bool,
    connected: bool,
    epoch: u32,
    connection: u64,
    next_outbound: u64,
    /// Firms whose entry the client has disabled.
    disabled: Vec<u32>,
    self_trade_group: u32,
    self_trade_mode: u8,
    /// The entry state set by the operator: `E`, `D` or `K`.
    entry: u8,
    /// Its user has changed since the last login.
    has_new_user: bool,
    first_readable: u64,
    /// The letter of a drop copy session's entitlement.
    drop_copy: Option<u8>,
    /// Protocol level.
    level: u8,
    through: Option<sessions::gateway::Through>,
}

#[derive(Clone, Debug)]
pub(crate) struct Instrument {
    symbol: [u8; 8],
    tick_size: i64,
    /// The lowest price, if it is not positive.
    price_min: Option<i64>,
    lot_size: u32,
    units: definition::scale::Units,
    /// The largest quantity in its definition.
    quantity_max: u64,
    limits: risk::instrument_limits::InstrumentLimits,
    /// It has had an order or a position, so its units are fixed.
    is_used: bool,
    state: u8,
    /// (time of day in ms, state)
    schedule: Vec<(u32, u8)>,
    schedule_random_end_ms: u32,
    /// The remainder of today's schedule.
    planned: Vec<(u64, u8)>,
    /// The end of the current call phase, and the state after it.
    call_ends: Option<(u64, u8)>,
    /// Length of the current call phase in ms, if it is timed.
    call_ms: Option<u32>,
    /// The call phase that the end of the day interrupted: state, length, next state.
    interrupted: Option<(u8, Option<u32>, u8)>,
    indicates: Option<u64>,
    parameters: AuctionParameters,
    /// 0 = none.
    reference: Option<i64>,
    /// An operator or a breach has set the reference price since the last trade.
    is_recentred: bool,
    keys: market::band::Keys,
    band: Option<market::band::Band>,
    prices: Prices,
    /// (lowest price, tick size from this price up), by price.
    bands: Vec<(u32, u32)>,
    locate: u32,
    retired: bool,
    expires_at: Option<u64>,
    settlement: Option<i64>,
    /// Price of the last trade; 0 = none.
    last: Option<i64>,
    /// Allocation rule letter, minimum allocation, top order's percentage.
    allocation: (u8, u32, u32),
}

#[derive(Clone, Debug)]
pub(crate) struct Order {
    terms: Terms,
    session: u32,
    firm: u32,
    /// Open quantity, including the reserve.
    open: u32,
    executed: u32,
    /// Open quantity when the order came to rest, or when the feature that needs this was
    /// activated.
    first: u32,
    /// Maximum displayed quantity; 0 = all.
    floor: u32,
    /// Maximum deviation of a refresh from `floor`, in either direction.
    random: u32,
    refreshed: u64,
    /// Currently displayed quantity of a reserve order.
    shown: u32,
    /// What the market sees of a reserve order while all of it is `shown` to an auction, before capping by `open`.
    displayed_in_call: Option<u32>,
    /// The order reference of its last refresh.
    drawn: Option<u64>,
    /// 0 = none.
    deadline: u64,
    by_date: bool,
    only: Only,
    /// If set, the order is not in the book until a trade triggers it.
    stop: Option<orders::stops::Stop>,
    peg: Option<orders::pegs::Peg>,
    /// The price at which it was checked against notional limits.
    valuation: u64,
}

impl Order {
    /// The price at which the order rests, or its limit.
    fn price(&self) -> i64 {
        let pegged = self.peg.and_then(|peg| peg.at);
        pegged.unwrap_or(self.terms.price)
    }

    /// Returns whether the order is currently outside the book.
    fn waits(&self) -> bool {
        self.stop.is_some() || self.peg.is_some_and(|peg| peg.at.is_none())
    }

    fn shown(&self) -> u32 {
        if self.floor == 0 { self.open } else { self.shown }
    }
}

/// A live order, for comparison: session, number, channel, price, (open, displayed), executed, reference.
pub type Resting = (u32, u32, u8, i64, (u32, u32), u32, u64);

pub struct Oracle {
    pub fault: Fault,
    bounds: [u32; 5],
    features: features::Features,
    day_open: bool,
    has_rolled: bool,
    date: u32,
    session_name: [u8; 10],
    midnight: u64,
    times: SetDayTimes,
    after_outage: bool,
    /// The end of the last reconnect period.
    auctions_from: u64,
    now: u64,
    /// The ids of all deleted instruments.
    deleted: BTreeSet<u32>,
    firms: BTreeMap<u32, [u8; 4]>,
    sessions: BTreeMap<u32, Session>,
    instruments: BTreeMap<u32, Instrument>,
    /// Live orders, oldest first.
    orders: Vec<Order>,
    numbers: BTreeMap<(u32, u8), u64>,
    never_closes: bool,
    /// The end of the cancel-only window.
    window: Option<u64>,
    /// When each session may have its orders restated again.
    restate_from: BTreeMap<u32, u64>,
    balances_paid_at: BTreeMap<u32, u64>,
    /// Former symbols of the open day and former firm codes, each with its last holder.
    reserved_symbols: BTreeMap<[u8; 8], u32>,
    reserved_codes: BTreeMap<[u8; 4], u32>,
    references: u64,
    seed: u64,
    matches: u64,
    random: u64,
    /// References of triggered stops that have not been activated yet.
    triggered: std::collections::VecDeque<u64>,
    /// Executions, stop triggers and stop activations in the current record.
    work: u64,
    /// Stops that the current record has triggered.
    triggers: u64,
    /// The open batch has had a record.
    has_record: bool,
    /// How often an order outside the band was refused the last tenth of a table.
    pub last_tenth: std::cell::Cell<usize>,
    /// Remaining execution budget of the current order.
    executions_left: u64,
    /// The work limit kept the last order from trading.
    limited: bool,
    /// Number of allocation rounds that partly filled more than one order.
    pub rounds: usize,
    /// Number of trades with pegged orders.
    pub pegged: usize,
    protection: Protection,
    ledger: risk::funds::Ledger,
    /// The budget of the market buy which is executing.
    budget: Option<risk::market_buy::Budget>,
    pub expiry: expiry::Expiry,
    pub live_prices: market::live_prices::LivePrices,
    /// Moves of a collar, market orders kept out of an auction, reductions that cancelled an order, and extended
    /// auctions.
    pub corrected: [std::cell::Cell<usize>; 4],
    /// How often each rule of the price band has applied.
    pub band_events: BTreeMap<&'static str, usize>,
    /// The open orders and the self-trade mode of firms without their own.
    firm_defaults: (u32, u8),
    /// Prices at which the current order has traded.
    prices: Vec<i64>,
    output: Vec<Output>,
}

const MARKET: i64 = 2_000_000_000;

impl Instrument {
    /// The value that is reported for a market order in an auction.
    fn market(&self) -> i64 {
        match self.units.scale().price_decimals() {
            4 => MARKET,
            _ => 0x7FFF_FFFF,
        }
    }

    fn reported(&self, price: i64) -> i64 {
        if price < MARKET { price } else { self.market() }
    }

    fn lowest(&self) -> i64 {
        self.price_min.unwrap_or(self.tick_size)
    }

    /// The range has the same number of prices wherever it begins.
    fn highest(&self) -> i64 {
        self.lowest() + (1_999_999_900 / self.tick_size - 1) * self.tick_size
    }

    fn has_price(&self, price: i64) -> bool {
        (self.lowest()..=self.highest()).contains(&price) && price % self.tick_size == 0
    }

    /// The valid price that replaces the reference price in an auction.
    fn auction_reference(&self) -> Option<i64> {
        let price = self.reference? - self.reference?.rem_euclid(self.tick_size);
        Some(price.min(self.highest_traded()).max(self.lowest()))
    }
}

fn is_buy(side: u8) -> bool {
    side == b'B'
}

fn times_of_midnight(date: u32, midnight: u64) -> SetDayTimes {
    SetDayTimes {
        times_from: midnight,
        evening_times_from: midnight,
        date,
        evening_ms: u32::MAX,
        early_ms: 0,
        _reserved: 0,
    }
}

impl Oracle {
    pub fn new(fault: Fault) -> Self {
        Self {
            fault,
            bounds: [0; 5],
            features: Default::default(),
            day_open: false,
            has_rolled: false,
            date: 0,
            session_name: [b' '; 10],
            midnight: 0,
            times: times_of_midnight(0, 0),
            after_outage: false,
            auctions_from: 0,
            now: 0,
            deleted: BTreeSet::new(),
            band_events: BTreeMap::new(),
            firm_defaults: (0, 0),
            firms: BTreeMap::new(),
            sessions: BTreeMap::new(),
            instruments: BTreeMap::new(),
            orders: Vec::new(),
            numbers: BTreeMap::new(),
            never_closes: false,
            window: None,
            restate_from: BTreeMap::new(),
            balances_paid_at: BTreeMap::new(),
            reserved_symbols: BTreeMap::new(),
            reserved_codes: BTreeMap::new(),
            references: 0,
            seed: 0,
            matches: 0,
            random: 0,
            triggered: Default::default(),
            work: 0,
            triggers: 0,
            has_record: false,
            executions_left: 0,
            limited: false,
            rounds: 0,
            pegged: 0,
            protection: Protection::default(),
            ledger: Default::default(),
            budget: None,
            last_tenth: Default::default(),
            expiry: Default::default(),
            live_prices: Default::default(),
            corrected: Default::default(),
            prices: Vec::new(),
            output: Vec::new(),
        }
    }

    /// Handles one command as a separate batch. Returns its events.
    pub fn apply(&mut self, now: u64, command: &Command) -> Vec<Output> {
        let mut output = self.begin_batch(now);
        output.extend(self.apply_next(command));
        output.extend(self.end_batch());
        output
    }

    /// Begins a batch. Everything that is due by the batch's time happens before its first record.
    pub fn begin_batch(&mut self, now: u64) -> Vec<Output> {
        self.now = now;
        self.has_record = false;
        self.work = 0;
        self.triggers = 0;
        self.end_due_window();
        self.change_due_features(false);
        self.expire();
        self.finish();
        std::mem::take(&mut self.output)
    }

    /// Handles the batch's next record.
    pub fn apply_next(&mut self, command: &Command) -> Vec<Output> {
        if std::mem::replace(&mut self.has_record, true) && self.fault == Fault::DueBetweenRecords {
            self.expire();
            self.finish();
        }
        self.protection.risk.over_rate = false;
        self.work = 0;
        self.triggers = 0;
        let options = read(&command.parts, self.feature("attribution") == 1, self.has_feature("corrections_0_3"));
        if command.session == 0 {
            self.operate(command);
        } else if let Request::Login(body) = &command.request {
            self.login(command.session, body, sessions::gateway::Through::of(command));
        } else if let Request::Resume(body) = &command.request {
            self.resume(command.session, body);
        } else if self.is_current(command) {
            self.request(command.session, &command.request, &options);
        }
        if self.fault != Fault::CascadeWithTheBatch {
            self.finish();
        }
        std::mem::take(&mut self.output)
    }

    /// Ends a batch, which has no effect.
    pub fn end_batch(&mut self) -> Vec<Output> {
        if self.fault == Fault::CascadeWithTheBatch {
            self.finish();
        }
        std::mem::take(&mut self.output)
    }

    /// Completes the consequences of a record before the next one.
    fn finish(&mut self) {
        loop {
            self.run_cascades();
            let before = self.output.len();
            self.cancel_protected_orders();
            if self.output.len() == before {
                break;
            }
        }
        if self.revert_exceeded() {
            // Cancelled orders may have changed the quote.
            self.finish();
        }
    }

    /// Begins a term with a new leader.
    pub fn term_start(&mut self, now: u64, after_outage: bool) -> Vec<Output> {
        self.now = now;
        self.work = 0;
        self.triggers = 0;
        self.begin_grace();
        if after_outage && self.has_bands() {
            self.begin_reconnect_period();
        }
        self.end_due_window();
        self.change_due_features(false);
        self.after_outage = after_outage && self.fault != Fault::OutageIgnored;
        self.expire();
        self.after_outage = false;
        self.finish();
        std::mem::take(&mut self.output)
    }

    /// Returns the time of the next timer event.
    pub fn next_deadline(&self) -> Option<u64> {
        if self.has_backlog() || self.is_expiring() {
            return Some(self.now);
        }
        let timer = self.next_timer().map(|(time, ..)| time);
        let deadlines = self.orders.iter().map(|order| order.deadline);
        let deadlines = deadlines.filter(|deadline| *deadline != 0 && self.day_open);
        deadlines.chain(timer).chain(self.next_change()).chain(self.window).min()
    }

    pub fn prices(&self, instrument: u32) -> Option<Prices> {
        let instrument = self.instruments.get(&instrument)?;
        Some(instrument.prices)
    }

    pub fn reference_price(&self, instrument: u32) -> Option<Price> {
        self.instruments.get(&instrument)?.reference.map(Price)
    }

    pub fn state(&self, instrument: u32) -> Option<u8> {
        let instrument = self.instruments.get(&instrument)?;
        Some(instrument.state)
    }

    /// Ends all connections.
    fn disconnect_all(&mut self) {
        for session in self.sessions.values_mut() {
            session.connected = false;
        }
    }

    fn is_current(&self, command: &Command) -> bool {
        self.sessions.get(&command.session).is_some_and(|session| {
            let epoch = session.epoch == command.epoch || self.fault == Fault::StaleAccepted;
            session.connected && epoch
        })
    }

    fn emit(&mut self, session: u32, message: Message) {
        let stream = &mut self.sessions.get_mut(&session).unwrap().next_outbound;
        let number = *stream;
        *stream += 1;
        let time_ns = self.now - self.midnight;
        self.output.push(Output::Event { session, number, time_ns, message });
    }

    fn is_idle(&self, session: u32) -> bool {
        self.feature("corrections_0_4") == 1 && self.sessions[&session].epoch == 0
    }

    fn broadcast(&mut self, code: SystemEventCode) {
        for session in self.sessions.keys().copied().collect::<Vec<_>>() {
            let begins = code == SystemEventCode::StartOfDay || self.sessions[&session].next_outbound == 1;
            if self.sessions[&session].drop_copy.is_none() && !(begins && self.is_idle(session)) {
                self.emit(session, Message::System(code));
            }
        }
    }

    /// Returns the live orders of one side: displayed orders by priority, then hidden,
    /// auction-only, and currently priced pegged orders.
    pub fn side(&self, instrument: u32, buy: bool) -> Vec<Resting> {
        let own = |order: &&Order| order.terms.instrument == instrument && is_buy(order.terms.side) == buy;
        let priced = self.orders.iter().filter(own).cloned().map(|mut order| {
            let price = order.peg.as_ref().and_then(|_| self.peg_price(&order));
            if let Some(peg) = &mut order.peg {
                (peg.at, peg.wants) = (price.map(|p| p.1), price.map_or(0, |p| p.0));
            }
            order
        });
        let mut orders: Vec<Order> = priced.filter(|order| !order.waits()).collect();
        // The sort is stable, so orders at one price stay in time order.
        orders.sort_by_key(|o| {
            let price = match o.price() {
                MARKET.. => i64::MIN,
                price if buy => -price,
                price => price,
            };
            let wants = o.peg.map(|peg| -peg.wants);
            (wants.is_some(), o.only, hidden(&o.terms), price, wants)
        });
        let view = |o: &Order| {
            let UserRef { number, index } = o.terms.user_ref;
            let reference = o.terms.order_reference;
            (
                o.session,
                number,
                index,
                self.instruments[&instrument].reported(o.price()),
                (o.open, o.shown()),
                o.executed,
                reference,
            )
        };
        orders.iter().map(view).collect()
    }

    pub fn is_in_auction(&self) -> bool {
        (1..=3).any(|id| matches!(self.state(id), Some(b'O' | b'V' | b'L')))
    }

    pub fn is_day_open(&self) -> bool {
        self.day_open
    }

    pub fn date(&self) -> u32 {
        self.date
    }

    pub fn now(&self) -> u64 {
        self.now
    }

    pub fn live(&self) -> usize {
        self.orders.len()
    }

    pub fn epoch(&self, session: u32) -> u32 {
        self.sessions.get(&session).map_or(0, |session| session.epoch)
    }

    /// Whether there are untriggered stops, an open call phase and partly filled orders.
    pub fn situation(&self) -> [bool; 3] {
        let any = |is_one: fn(&Order) -> bool| self.orders.iter().any(is_one);
        let called = self.instruments.values().any(|i| accumulates(i.state));
        [any(|o| o.stop.is_some()), called, any(|o| o.executed != 0)]
    }

    pub fn has_feature(&self, name: &str) -> bool {
        self.feature(name) != Feature::of_name(name).unwrap().default
    }

    /// Reports an execution. Sessions at protocol level 1 receive the firm of the `other` order if
    /// it is attributable.
    fn emit_executed(&mut self, session: u32, executed: Executed, other: &Order) {
        let has_level = self.sessions[&session].level != 0 || self.fault == Fault::LevelIgnored;
        let shows = other.terms.options.contains(&(205, b"Y".to_vec()));
        let counterparty =
            if shows || self.fault == Fault::FirmAlwaysShown { self.firms[&other.firm] } else { *b"    " };
        let message = match self.ledger.fee(executed.match_number, !is_buy(other.terms.side)) {
            Some((fee, asset)) => {
                let counterparty = has_level.then_some(counterparty);
                Message::ExecutedWithFee(ExecutedWithFee { executed, counterparty, fee, asset })
            }
            None if has_level => Message::ExecutedWith(ExecutedWith { executed, counterparty }),
            None => Message::Executed(executed),
        };
        self.emit(session, message);
    }

    /// Returns the numbers of some live orders of a session, so that the generator can refer to them.
    pub fn live_numbers(&self, session: u32) -> Vec<UserRef> {
        let own = self.orders.iter().filter(|order| order.session == session);
        own.map(|order| order.terms.user_ref).collect()
    }

    pub fn last_number(&self, session: u32, channel: u8) -> u32 {
        self.last(session, channel) as u32
    }
}

fn hidden(terms: &Terms) -> bool {
    terms.display == b'N'
}

/// Returns whether an order with these terms may rest in an instrument with this state.
fn rests(terms: &Terms, state: u8) -> bool {
    let waits = accumulates(state) || terms.cross_type != b'N';
    terms.time_in_force != b'3' && (terms.price < MARKET || waits)
}

fn trimmed(name: &[u8; 10]) -> String {
    let text = String::from_utf8_lossy(name).to_string();
    text.trim_matches([' ', '\0']).to_string()
}
