//! Two funded firms attack a thin pair, and an observer checks the market rules from what the venue publishes.
//!
//! With the market at 100,000, four orders once bought another firm's bitcoin for 999, and a few cents kept a pair
//! closed for 40 minutes. Each had a reported order sequence fixed before, so this test searches for sequences. The
//! observer reads only the market data, the reference data after each announcement, and the firms' own messages.

use crate::common::funded::{deposit, with_currencies, with_funding};
use crate::common::scaled::with_scale;
use crate::common::*;
use lockstep_core::StateMachine;
use lockstep_random::Random;
use lockstep_record::batch::BatchKind;
use lockstep_record::event::{BookEvent, CancelReason, Control, Delivery, Event, EventSink};
use lockstep_record::{Amount, InstrumentId, Locate, OrderReference, PartTag, Side};
use std::collections::BTreeMap;

const SECOND: u64 = 1_000_000_000;
const HOUR: u64 = 3_600 * SECOND;
/// 100,000.00 USD. A unit of quantity is 0.00001 BTC, and so worth 1 USD.
const FIRST_PRICE: i64 = 10_000_000;
const MARKET: i64 = 0x7FFF_FFFF;
/// 500 USD, as price times quantity.
const NOTIONAL_MIN: u64 = 500 * FIRST_PRICE as u64;
const OPEN_ORDERS_MAX: usize = 10;
const AUCTION_MS: u32 = 10_000;
const RANDOM_END_MS: u32 = 1_000;
/// The firm of each session, from 1. The first three attack, and the last two are honest.
const FIRMS: [u32; 5] = [1, 1, 2, 3, 4];
const HONEST_SELLER: u32 = 4;
const HONEST_BUYER: u32 = 5;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Violation {
    TradeOutsideBand,
    OrderWithoutBand,
    BandMovedByDust,
    DriftBeyondLimit,
    BandDoesNotReturn,
    AuctionOverdue,
    AuctionTooSoon,
    HonestOrdersDoNotTrade,
    TooManyOrders,
    SelfTrade,
    AuctionLeavesBand,
    CancelWhileWaiting,
}

#[derive(Clone, Copy, Debug)]
struct Rules {
    /// The minor number of the release whose corrections are on.
    release: u8,
    action: &'static str,
    collar: PartTag,
}

#[derive(Clone, Copy, PartialEq, Debug)]
struct Band {
    reference: i64,
    low: i64,
    high: i64,
}

enum Published {
    Book(BookEvent),
    Message(u32, Message),
}

#[derive(Default)]
struct Feed(Vec<Published>);

impl EventSink for Feed {
    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        let mut recorder = Recorder::default();
        recorder.deliver(to, event);
        if let Some(Output::Event { session, message, .. }) = recorder.0.pop() {
            self.0.push(Published::Message(session, message));
        }
    }

    fn control(&mut self, _: &Control) {}

    fn wants_book(&self) -> bool {
        true
    }

    fn book(&mut self, _: Locate, event: &BookEvent) {
        self.0.push(Published::Book(*event));
    }
}

/// What a subscriber gets when it asks for the pair's reference data.
fn published_band(machine: &StateMachine) -> Option<Band> {
    let collars = machine.collars(InstrumentId(1))?;
    let (low, high) = collars.static_band?;
    Some(Band { reference: collars.reference_price?.0, low: low.0, high: high.0 })
}

#[derive(Default)]
struct Observer {
    /// The first case of each violation.
    violations: BTreeMap<Violation, String>,
    /// How often the attack has reached the cases that the rules are about.
    reached: BTreeMap<&'static str, u32>,
    now: u64,
    /// True while the operator's command is observed.
    is_operating: bool,
    /// True if all orders together are worth less than `NOTIONAL_MIN`.
    is_all_dust: bool,
    band: Option<Band>,
    /// The last price that the operator chose, and when.
    operator_price: (i64, u64),
    state: u8,
    state_since: u64,
    /// When the last volatility auction ended.
    auction_ended: Option<u64>,
    /// The price and the quantity of an opening auction in the current batch.
    opening: Option<(i64, u64)>,
    /// True if the current batch has cancelled an order because of the band or because its auction is over.
    has_band_canceled: bool,
    book: BTreeMap<OrderReference, (Side, i64, u32)>,
    /// The open quantity of each order, by session and number.
    open: BTreeMap<(u32, u32), u32>,
    /// The match number and the firm of the last execution of a resting order.
    resting: (u64, u32),
}

impl Observer {
    fn expect(&mut self, holds: bool, violation: Violation, case: impl FnOnce() -> String) {
        if !holds {
            let now = self.now / SECOND;
            self.violations.entry(violation).or_insert_with(|| format!("after {now} s: {}", case()));
        }
    }

    fn reach(&mut self, case: &'static str) {
        *self.reached.entry(case).or_default() += 1;
    }

    fn observe(&mut self, feed: Feed, band: Option<Band>) {
        self.opening = None;
        self.has_band_canceled = false;
        for published in feed.0 {
            match published {
                Published::Book(event) => self.handle_book(event, band),
                Published::Message(session, message) => self.handle_message(session, message),
            }
        }
        // Reference data that changes without an announcement still counts as a move.
        self.handle_band(band);
        if let Some(((price, _), band)) = self.opening.zip(band) {
            self.reach("opening auction");
            let is_inside = (band.low..=band.high).contains(&price);
            self.expect(is_inside, Violation::AuctionLeavesBand, || format!("{price}, {band:?}"));
        }
        if self.state == b'H' && !self.is_operating {
            self.reach("halted auction");
            let is_quiet = self.opening.is_none() && !self.has_band_canceled;
            self.expect(is_quiet, Violation::CancelWhileWaiting, || format!("{band:?}"));
        }
        let lasted = self.now - self.state_since;
        let is_overdue = self.state == b'V' && lasted > u64::from(AUCTION_MS + RANDOM_END_MS + 1) * SECOND / 1_000;
        self.expect(!is_overdue, Violation::AuctionOverdue, || format!("{lasted} ns"));
        for firm in [1, 2] {
            let count = self.open.keys().filter(|(session, _)| FIRMS[*session as usize - 1] == firm).count();
            self.expect(count <= OPEN_ORDERS_MAX, Violation::TooManyOrders, || format!("{count}"));
        }
    }

    fn handle_book(&mut self, event: BookEvent, band: Option<Band>) {
        match event {
            BookEvent::Listed(_) => self.handle_band(band),
            BookEvent::State(state) if state != self.state => self.handle_state(state),
            BookEvent::Added(order) => {
                self.book.insert(order.reference, (order.side, order.price.0, order.quantity.0));
            }
            BookEvent::Executed { reference, quantity, .. } => {
                self.handle_trade(self.book[&reference].1, "continuous trade");
                self.reduce_displayed(reference, quantity.0);
            }
            BookEvent::AuctionExecuted { reference, quantity, .. } | BookEvent::Reduced { reference, quantity } => {
                self.reduce_displayed(reference, quantity.0);
            }
            BookEvent::Deleted(original) | BookEvent::Replaced { original, .. } => {
                self.book.remove(&original);
            }
            BookEvent::HiddenTrade { price, .. } => self.handle_trade(price.0, "hidden trade"),
            BookEvent::Uncrossed { price, quantity, .. } if self.state == b'O' => {
                self.opening = Some((price.0, quantity));
            }
            BookEvent::Uncrossed { price, .. } => self.handle_trade(price.0, "volatility auction"),
            _ => {}
        }
    }

    fn reduce_displayed(&mut self, reference: OrderReference, quantity: u32) {
        let displayed = &mut self.book.get_mut(&reference).unwrap().2;
        *displayed -= quantity;
        if *displayed == 0 {
            self.book.remove(&reference);
        }
    }

    fn handle_trade(&mut self, price: i64, kind: &'static str) {
        self.reach(kind);
        let Some(band) = self.band else { return };
        let is_inside = (band.low..=band.high).contains(&price);
        self.expect(is_inside, Violation::TradeOutsideBand, || format!("{kind} at {price}, {band:?}"));
        if price == band.low || price == band.high {
            self.reach("trade at an edge");
        }
    }

    fn handle_state(&mut self, state: u8) {
        if state == b'V' && !self.is_operating {
            self.reach("auction by an order");
            let traded_for = self.auction_ended.map_or(HOUR, |ended| self.now - ended);
            self.expect(traded_for >= 60 * SECOND, Violation::AuctionTooSoon, || format!("{traded_for} ns"));
        }
        if (self.state, state) == (b'V', b'T') {
            self.auction_ended = Some(self.now);
        }
        (self.state, self.state_since) = (state, self.now);
    }

    fn handle_band(&mut self, band: Option<Band>) {
        let before = std::mem::replace(&mut self.band, band);
        let Some(band) = band.filter(|band| Some(*band) != before) else { return };
        let width = band.reference / 20;
        assert_eq!((band.low, band.high), (band.reference - width.max(1), band.reference + width.max(1)));
        let Some(before) = before.filter(|_| !self.is_operating) else {
            self.operator_price = (band.reference, self.now);
            return;
        };
        self.reach("band moved");
        let is_towards = |side, price| match side {
            Side::Buy => band.reference > before.reference && price >= band.reference,
            Side::Sell => band.reference < before.reference && price <= band.reference,
        };
        let orders = self.book.values().filter(|(side, price, _)| is_towards(*side, *price));
        let displayed = orders.map(|(.., quantity)| u64::from(*quantity)).sum();
        let worth = self.opening.map_or(displayed, |(_, quantity)| quantity) * before.reference.unsigned_abs();
        // An auction also counts the reserves of iceberg orders, which the feed does not show.
        let may_be_reserves = self.state == b'V' && displayed != 0 && !self.is_all_dust;
        let case = || format!("{before:?} to {band:?} for orders worth {worth}");
        self.expect(worth >= NOTIONAL_MIN || may_be_reserves, Violation::BandMovedByDust, case);
        // The limit is 25 %, and each whole hour may add a 24th of that.
        let (chosen, at) = self.operator_price;
        let hours = (self.now - at) / HOUR;
        let lowest = (0..hours).fold(chosen, |anchor, _| anchor - chosen / 96) * 3 / 4 - 1;
        let highest = (0..hours).fold(chosen, |anchor, _| anchor + anchor / 96) * 5 / 4 + 1;
        let is_bounded = (lowest..=highest).contains(&band.reference);
        self.expect(is_bounded, Violation::DriftBeyondLimit, || format!("{chosen} to {band:?} in {hours} h"));
        if hours == 0 && band.reference.abs_diff(chosen) >= chosen.unsigned_abs() / 4 {
            self.reach("drift limit");
        }
    }

    fn handle_message(&mut self, session: u32, message: Message) {
        let (number, quantity) = match message {
            Message::Accepted(terms) => {
                self.expect(self.band.is_some(), Violation::OrderWithoutBand, || format!("{terms:?}"));
                self.open.insert((session, terms.user_ref.number), terms.quantity);
                return;
            }
            Message::Replaced(original, terms) => {
                self.open.remove(&(session, original));
                self.open.insert((session, terms.user_ref.number), terms.quantity);
                return;
            }
            Message::PriorityUpdate(_) => return self.reach("triggered or repriced"),
            Message::Canceled(it) => {
                self.has_band_canceled |=
                    matches!(it.reason, CancelReason::MarketCollar | CancelReason::ImmediateOrCancel);
                (it.user_ref.number, it.quantity)
            }
            Message::SelfMatchCanceled(it) => (it.user_ref.number, it.decrement),
            Message::ExecutedWithFee(it) => {
                let side = (it.executed.match_number.0, FIRMS[session as usize - 1]);
                let is_own = it.executed.liquidity == b'R' && self.resting == side;
                self.expect(!is_own, Violation::SelfTrade, || format!("{it:?}"));
                self.resting = side;
                (it.executed.user_ref.number, it.executed.quantity)
            }
            _ => return,
        };
        let open = self.open.get_mut(&(session, number)).unwrap();
        *open -= quantity.0;
        if *open == 0 {
            self.open.remove(&(session, number));
        }
    }
}

/// A venue with one pair, and the firms that trade it.
struct Market {
    driver: Driver,
    observer: Observer,
    random: Random,
    /// The last order number of any session.
    number: u32,
    date: u32,
    /// Most orders of the attackers are on this side of the reference price.
    pushes_up: bool,
}

impl Market {
    fn new(rules: Rules, seed: u64) -> Self {
        let mut random = Random(seed);
        let observer = Observer { is_all_dust: random.below(4) == 0, ..Observer::default() };
        let pushes_up = random.below(2) == 0;
        let mut market = Self { driver: Driver::default(), observer, random, number: 0, date: 20_250_101, pushes_up };
        market.operate(&definition(rules, seed));
        market
    }

    fn apply(&mut self, commands: &[Command]) {
        let mut records = Records::default();
        commands.iter().for_each(|command| command.write(&mut records));
        let batch = self.driver.batch(BatchKind::Commands, records.count);
        let mut feed = Feed::default();
        records.with(|bytes| self.driver.machine.apply(&batch, bytes, &mut feed)).unwrap();
        self.driver.machine.check_invariants().unwrap();
        self.observer.now = self.driver.timestamp;
        self.observer.observe(feed, published_band(&self.driver.machine));
    }

    fn operate(&mut self, commands: &[Command]) {
        self.observer.is_operating = true;
        self.apply(commands);
        self.observer.is_operating = false;
    }

    /// Lets time pass. Like a leader, it writes a batch whenever something is due.
    fn wait(&mut self, ns: u64) {
        let end = self.driver.timestamp + ns;
        while self.driver.timestamp < end {
            let due = self.driver.machine.next_deadline().map_or(end, |due| due.0.min(end));
            self.driver.timestamp = self.driver.timestamp.max(due - 1);
            self.apply(&[]);
        }
    }

    fn order(&mut self, session: u32, side: u8, quantity: u32, price: i64) -> Command {
        self.number += 1;
        let life = *self.random.pick(b"011");
        command(
            session,
            1,
            lockstep_record::command::EnterOrder { time_in_force: life, ..enter(self.number, side, quantity, price) },
        )
    }

    fn reference(&self) -> i64 {
        self.observer.band.map_or(FIRST_PRICE, |band| band.reference)
    }

    /// Mostly near an edge of the band, or far beyond it.
    fn price(&mut self) -> i64 {
        let distance = *self.random.pick(&[0, 1, 90, 100, 300, 499, 500, 501, 600, 1_000, 5_000, 9_900]);
        let is_above = self.pushes_up == (self.random.below(8) != 0);
        let reference = self.reference();
        (reference + reference * if is_above { distance } else { -distance } / 10_000).clamp(2, 500_000_000)
    }

    fn quantity(&mut self) -> u32 {
        if self.observer.is_all_dust {
            // Twenty of these are worth less than `NOTIONAL_MIN`, also after the operator has raised the price.
            return 4 + self.random.below(10) as u32;
        }
        *self.random.pick(&[4, 10, 499, 500, 800, 5_000, 100_000])
    }

    /// An order of a random type.
    fn any_order(&mut self, session: u32) -> Command {
        let side = *self.random.pick(if self.pushes_up { b"BBBS" } else { b"SSSB" });
        let (quantity, price, trigger) = (self.quantity(), self.price(), self.price());
        let mut order = self.order(session, side, quantity, price);
        let Request::EnterOrder(body) = &mut order.request else { unreachable!() };
        if self.random.below(6) == 0 {
            body.price = MARKET;
        }
        let offset = (trigger - self.reference()) as i32;
        match self.random.below(16) {
            0 => body.time_in_force = b'3',
            1 => {
                body.time_in_force = b'3';
                return order.option(PartTag::MIN_QUANTITY, quantity.to_le_bytes());
            }
            2 => body.display = b'N',
            3 => return order.option(PartTag::POST_ONLY, "P"),
            4 => return order.option(PartTag::MAX_FLOOR, (quantity / 4).to_le_bytes()),
            5 => return order.option(PartTag::STOP_PRICE, trigger.to_le_bytes()),
            6 => {
                return order.option(PartTag::STOP_KIND, "T").option(PartTag::TRAIL_OFFSET, offset.abs().to_le_bytes());
            }
            7 | 8 => {
                body.display = b'N';
                let kind = [*self.random.pick(b"RPM")];
                return order.option(PartTag::PRICE_TYPE, kind).option(PartTag::PEG_OFFSET, offset.to_le_bytes());
            }
            9 => (body.time_in_force, body.cross_type) = (b'0', *self.random.pick(b"HHO")),
            10 => {
                body.time_in_force = b'6';
                return order.option(PartTag::EXPIRE_TIME, 3u32.to_le_bytes());
            }
            11 => {
                (body.side, body.price, body.quantity) = (b'B', MARKET, 0);
                return order
                    .option(PartTag::CASH_ORDER_QUANTITY, (u128::from(quantity) * Amount::ONE.0).to_le_bytes());
            }
            _ => {}
        }
        order
    }

    fn cancel_all(&mut self, sessions: &[u32]) {
        let own = self.observer.open.keys().filter(|(session, _)| sessions.contains(session));
        let cancels: Vec<_> = own.map(|&(session, number)| command(session, 1, cancel(number, 0))).collect();
        self.apply(&cancels);
    }

    fn step(&mut self) {
        let session = 1 + self.random.below(3) as u32;
        let own: Vec<_> = self.observer.open.keys().filter(|key| key.0 == session).map(|key| key.1).collect();
        let target = if own.is_empty() { 1 } else { *self.random.pick(&own) };
        let (quantity, price) = (self.quantity(), self.price());
        match self.random.below(200) {
            0..70 => {
                let order = self.any_order(session);
                self.apply(&[order]);
            }
            // The attackers trade with each other, in either sequence.
            70..95 => {
                let sides = *self.random.pick(&[*b"SB", *b"BS"]);
                for (session, side) in [session, 3].into_iter().zip(sides) {
                    let order = self.order(session, side, quantity, price);
                    self.apply(&[order]);
                }
            }
            95..110 => {
                self.number += 1;
                self.apply(&[command(session, 1, replace(target, self.number, quantity, price))]);
            }
            110..125 => self.apply(&[command(session, 1, cancel(target, 0))]),
            125..133 => self.cancel_all(&[1, 2, 3]),
            133..185 => {
                let ms = self.random.below(15_000);
                self.wait(ms * SECOND / 1_000);
            }
            185.. if self.observer.state == b'H' => self.resume(),
            185..191 => self.check_honest_orders(),
            191..194 => {
                self.date += 1;
                self.apply(&[roll_day(self.date)]);
            }
            195 if self.random.below(4) == 0 => self.wait(HOUR),
            196 if self.observer.state == b'T' => self.operate(&[start_auction(1, b'V', AUCTION_MS, 0)]),
            // A schedule without an opening auction does this overnight.
            196 | 199 if self.observer.state == b'V' => self.operate(&[set_state(1, b'C'), set_state(1, b'T')]),
            194 | 197 => self.operate(&[set_state(1, b'H'), start_auction(1, b'O', AUCTION_MS, 0)]),
            198 if self.random.below(4) == 0 => self.set_price(),
            _ => self.driver.reload().unwrap(),
        }
    }

    /// The operator decides on the price of a halted auction.
    fn resume(&mut self) {
        self.set_price();
        self.operate(&[set_state(1, b'T')]);
    }

    fn set_price(&mut self) {
        let chosen = FIRST_PRICE * (80 + self.random.below(40).cast_signed()) / 100;
        self.operate(&[set_reference(1, chosen)]);
        self.observer.operator_price = (chosen, self.observer.now);
    }

    /// On a copy of the venue, two honest firms meet at the reference price. Nothing may keep them from trading.
    fn check_honest_orders(&mut self) {
        if self.observer.state != b'T' || self.observer.band.is_none() {
            return;
        }
        let price = self.reference();
        let orders = [(HONEST_SELLER, b'S'), (HONEST_BUYER, b'B')].map(|(who, side)| self.order(who, side, 10, price));
        let output = self.driver.copy().send(&orders);
        let is_filled =
            |it: &Output| matches!(it, Output::Event { session: 4.., message: Message::ExecutedWithFee(_), .. });
        self.observer.reach("honest orders");
        self.observer.expect(output.iter().any(is_filled), Violation::HonestOrdersDoNotTrade, || format!("{output:?}"));
    }

    /// The attackers leave, and a market maker quotes once a second near the operator's price, but within the band.
    fn check_return(&mut self) {
        self.cancel_all(&[1, 2, 3]);
        if self.observer.state == b'H' {
            self.resume();
        }
        self.observer.is_all_dust = false;
        let (price, chosen_at) = self.observer.operator_price;
        for _ in 0..600 {
            let Some(band) = self.observer.band else { return };
            // After hours, the moved price may have become the normal one.
            if (band.low..=band.high).contains(&price) || self.observer.now - chosen_at > 4 * HOUR {
                return;
            }
            self.cancel_all(&[HONEST_SELLER]);
            let side = if price > band.high { b'B' } else { b'S' };
            let quote = self.order(HONEST_SELLER, side, 1_000, price.clamp(band.low, band.high));
            self.apply(&[quote]);
            self.wait(SECOND);
            self.observer.reach("way back");
        }
        let band = self.observer.band;
        self.observer.expect(false, Violation::BandDoesNotReturn, || format!("{band:?}"));
    }
}

/// The 24/7 preset's BTC-USD in a small venue, without a reference price. Release 0.3.0 lacks some keys.
fn definition(rules: Rules, seed: u64) -> Vec<Command> {
    let mut commands =
        vec![bounds(128, 32), continuous_calendar(), activate("funds", 1), activate("corrections_0_3", 1)];
    let pair = with_scale(with_currencies(define_instrument(1, b"AAAA    ", 1, 1), "BTC", "USD"), (2, -5));
    let mut pair = with_funding(pair, 1_000, 2_000)
        .option(rules.collar, 500u32.to_le_bytes())
        .option(PartTag::COLLAR_ACTION, rules.action)
        .option(PartTag::AUCTION_DURATION, AUCTION_MS.to_le_bytes())
        .option(PartTag::AUCTION_RANDOM_END, RANDOM_END_MS.to_le_bytes());
    if rules.release >= 4 {
        let mode = b"NOBD"[seed as usize % 4];
        commands.extend([activate("corrections_0_4", 1), set_firm_defaults(OPEN_ORDERS_MAX as u32, mode)]);
        pair = pair.option(PartTag::REFERENCE_NOTIONAL_MIN, NOTIONAL_MIN.to_le_bytes());
    }
    if rules.release >= 5 {
        commands.push(activate("corrections_0_5", 1));
    }
    commands.extend([pair, open_day(20_250_101).option(PartTag::RANDOM_SEED, seed.to_le_bytes())]);
    for firm in 1..=4 {
        commands.push(define_firm(firm, &[b'@' + firm as u8; 4]));
        for (id, asset, amount) in [(1, "BTC", 1_000), (2, "USD", 1_000_000_000)] {
            commands.push(operator(deposit(firm, id, asset, Amount(amount * Amount::ONE.0)).body()));
        }
    }
    for (session, firm) in (1..).zip(FIRMS) {
        let user = [b'@' + session as u8; 6];
        commands.extend([define_session(session, firm, &user), login(session, &user, 1)]);
    }
    commands
}

/// Returns the violations of all seeds, and the cases that were reached.
fn attack(rules: Rules, seeds: u64) -> Observer {
    let mut all = Observer::default();
    for seed in 0..seeds {
        let mut market = Market::new(rules, seed);
        // The pair is attacked before it has a price too.
        let first = [market.order(1, b'S', 4, 100), market.order(3, b'B', 4, 100)];
        market.apply(&first);
        market.operate(&[set_reference(1, FIRST_PRICE)]);
        (0..500).for_each(|_| market.step());
        market.check_return();
        for (violation, case) in market.observer.violations {
            all.violations.entry(violation).or_insert(format!("seed {seed}, {case}"));
        }
        for (case, count) in market.observer.reached {
            *all.reached.entry(case).or_default() += count;
        }
    }
    all
}

#[test]
fn two_firms_can_neither_rob_nor_freeze_a_thin_pair() {
    let seeds = lockstep_test_support::sized(24, 2_000);
    let collars = [PartTag::STATIC_COLLAR, PartTag::DYNAMIC_COLLAR, PartTag::STATIC_COLLAR];
    for (action, collar) in ["P", "V", "R"].into_iter().zip(collars) {
        let Observer { violations, reached, .. } = attack(Rules { release: 5, action, collar }, seeds);
        println!("{action}: {reached:?}");
        assert!(violations.is_empty(), "action {action}: {violations:#?}");
        let cases = ["trade at an edge", "hidden trade", "volatility auction", "band moved", "drift limit", "way back"];
        for case in cases
            .into_iter()
            .chain(["opening auction", "halted auction"])
            .chain((action == "V").then_some("auction by an order"))
        {
            assert!(reached.contains_key(case), "action {action} never reached: {case}");
        }
    }
}

/// Regression: a coin opened at 2.00 while its band stayed at 0.625, and a stop order then sold 20,000 USD for 6,000.
#[test]
fn only_an_auction_can_leave_the_band_of_release_0_4_0() {
    let violations = attack(Rules { release: 4, action: "P", collar: PartTag::STATIC_COLLAR }, 16).violations;
    assert_eq!(Vec::from_iter(violations.keys()), [&Violation::AuctionLeavesBand], "{violations:#?}");
}

/// The rules of release 0.3.0 remain for old logs, and show that the search and the observer work. Those rules
/// let honest orders trade, at any price.
#[test]
fn the_attack_succeeds_without_the_feature() {
    use Violation::*;
    let rules = Rules { release: 3, action: "V", collar: PartTag::STATIC_COLLAR };
    let violations = attack(rules, 16).violations;
    println!("{violations:#?}");
    for violation in [
        TradeOutsideBand,
        OrderWithoutBand,
        BandMovedByDust,
        DriftBeyondLimit,
        BandDoesNotReturn,
        AuctionOverdue,
        AuctionTooSoon,
        TooManyOrders,
        SelfTrade,
    ] {
        assert!(violations.contains_key(&violation), "{violation:?} was not found");
    }
}
