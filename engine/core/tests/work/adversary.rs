//! A firm with a few dollars and a few hundred requests searches for the most harm that it can do to a market.
//!
//! The venue's limits count orders and executions. With iceberg slices of a cent, 21 cents once got another firm's
//! 50,000 USD order cancelled, and offers far from the market filled the table of price levels for all pairs. The
//! search knows none of those attacks. It mutates plans, and keeps the worst one for each kind of harm.
//!
//! The venue is the 24/7 preset with smaller tables and a lower work limit, so that the attacker's money is to those
//! limits as 1,500 USD are to the preset's work limit.

use crate::common::funded::{deposit, with_currencies, with_funding};
use crate::common::scaled::with_scale;
use crate::common::*;
use crate::{apply, run_exclusively};
use lockstep_prefetch::work;
use lockstep_random::Random;
use lockstep_record::command::{EnterOrder, SetBounds};
use lockstep_record::event::{CancelReason, RejectReason};
use lockstep_record::{Amount, InstrumentId, PartTag, SessionId};
use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};

/// 0.50 USD. A unit of quantity is a hundredth of a coin.
const PRICE: i64 = 50_000;
/// The quantity that is worth 1 USD.
const DOLLAR: u32 = 200;
/// 1 USD, as price times quantity.
const NOTIONAL_MIN: u64 = PRICE as u64 * DOLLAR as u64;
const MARKET: i64 = 0x7FFF_FFFF;
const WORK_MAX: u64 = 200;
const ORDERS_MAX: u32 = 400;
const PAIRS: u32 = 8;
/// The attacker has this many dollars, and coins that are worth as much.
const MONEY: u32 = 15;
const REQUESTS_MAX: usize = 500;
/// The number of plans that a search tries.
const PLANS: u64 = 1_500;

/// Sessions, each with the firm of the same number.
const ATTACKER: u32 = 1;
const MAKER: u32 = 2;
const CUSTOMER: u32 = 3;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Harm {
    /// The attacker's orders that would trade less than the minimum in an execution before their last, or that are
    /// below it without having traded.
    Dust,
    /// The messages of a request that trades nothing, for each order that it affects.
    Output,
    /// The steps of a request, for each order in the venue and each of its own messages.
    Scan,
    /// The executions of a customer's large order.
    Work,
    /// The customer's large orders that are cancelled, although the market maker's quotes would fill them.
    Cancels,
    /// The use of the tables for orders and price levels, in percent of the fuller one.
    Room,
    /// The customer's small orders near the market that are rejected for lack of a position.
    Positions,
}

impl Harm {
    const ALL: [Self; 7] =
        [Self::Dust, Self::Output, Self::Scan, Self::Work, Self::Cancels, Self::Room, Self::Positions];

    fn tolerated(self) -> u64 {
        match self {
            Self::Dust | Self::Cancels | Self::Positions => 0,
            Self::Output => 3,
            Self::Scan => 5,
            // The attacker can trade its dollars for coins, and so put all its money on one side. An iceberg's last
            // slice can double the executions of a dollar. The maker's quote is one more.
            Self::Work => 2 * u64::from(2 * MONEY) + 1,
            // Nine tenths are free for all, and each of the attacker's dollars buys one order in the last.
            Self::Room => 90 + u64::from(200 * MONEY).div_ceil(ORDERS_MAX.into()),
        }
    }
}

/// The rules and settings of the preset in release 0.4.0, or now.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Preset {
    Earlier,
    Current,
}

struct Venue {
    driver: Driver,
    /// The last order number of any session.
    number: u32,
}

impl Venue {
    fn new(preset: Preset, orders_max: u32, pairs: u32) -> Self {
        let is_current = preset == Preset::Current;
        let mut commands = vec![
            operator(SetBounds {
                open_orders_max: orders_max,
                instruments_max: pairs,
                sessions_max: 4,
                firms_max: 4,
                price_levels_max: if is_current { orders_max } else { orders_max / 4 },
                _reserved: [0; 12],
            }),
            // Fewer than the firms could use, as in a venue with thousands of customers.
            risk_bounds(if is_current { 0 } else { pairs }, 0, 0),
            continuous_calendar(),
        ];
        let features = ["reject_reasons", "funds", "instrument_limits", "corrections_0_3", "corrections_0_4"];
        commands.extend(features.into_iter().chain(is_current.then_some("corrections_0_5")).map(|it| activate(it, 1)));
        commands.extend([activate("work_max", WORK_MAX), set_firm_defaults(0, b'O')]);
        for id in 1..=pairs {
            let pair = with_scale(with_currencies(define_instrument(id, &symbol(id), 1, 1), "MEME", "USD"), (5, -2));
            commands.push(
                with_funding(pair, 1_000, 2_000)
                    .option(PartTag::STATIC_COLLAR, 500u32.to_le_bytes())
                    .option(PartTag::COLLAR_ACTION, "P")
                    .option(PartTag::INITIAL_REFERENCE_PRICE, (PRICE as i32).to_le_bytes())
                    .option(PartTag::ORDER_NOTIONAL_MIN, NOTIONAL_MIN.to_le_bytes()),
            );
        }
        commands.push(open_day(20_250_101));
        for (id, dollars) in [(ATTACKER, MONEY), (MAKER, 100_000_000), (CUSTOMER, 100_000_000)] {
            let user = [b'@' + id as u8; 6];
            commands.extend([
                define_firm(id, &[b'@' + id as u8; 4]),
                define_session(id, id, &user),
                login(id, &user, 1),
            ]);
            for (transfer, asset, amount) in [(1, "USD", dollars), (2, "MEME", 2 * dollars)] {
                commands
                    .push(operator(deposit(id, transfer, asset, Amount(u128::from(amount) * Amount::ONE.0)).body()));
            }
        }
        let mut driver = Driver::default();
        driver.send(&commands);
        assert_eq!(driver.machine.counters().refused, 0);
        Self { driver, number: 0 }
    }

    fn copy(&self) -> Self {
        Self { driver: self.driver.copy(), number: self.number }
    }

    fn order(&mut self, session: u32, pair: u32, side: u8, quantity: u32, price: i64) -> Command {
        self.number += 1;
        command(session, 1, EnterOrder { symbol: symbol(pair), ..enter(self.number, side, quantity, price) })
    }

    /// The messages that a request causes, with their sessions.
    fn send(&mut self, request: Command) -> Vec<(u32, Message)> {
        let messages = apply(&mut self.driver, &[request]).into_iter().filter_map(|output| match output {
            Output::Event { session, message, .. } => Some((session, message)),
            Output::Control(_) => None,
        });
        messages.collect()
    }

    /// Enters an order, and returns why it was rejected.
    fn rejection(&mut self, request: Command) -> Option<RejectReason> {
        match self.send(request)[0] {
            (_, Message::Rejected(rejected)) => Some(rejected.reason),
            _ => None,
        }
    }
}

fn symbol(pair: u32) -> [u8; 8] {
    format!("P{pair:<7}").into_bytes().try_into().unwrap()
}

fn immediate(mut order: Command) -> Command {
    let Request::EnterOrder(body) = &mut order.request else { unreachable!() };
    body.time_in_force = b'3';
    order
}

fn hidden(mut order: Command) -> Command {
    let Request::EnterOrder(body) = &mut order.request else { unreachable!() };
    body.display = b'N';
    order
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Plain,
    Hidden,
    /// With MaxFloor and RandomReserves.
    Iceberg(u32, u32),
    Pegged,
    Stop,
    Immediate,
    FillOrKill,
    /// Reduces the last order to the quantity.
    Reduce,
    /// Replaces the last order.
    Replace,
}

/// One request of a loop.
#[derive(Clone, Copy, Debug)]
struct Move {
    kind: Kind,
    side: u8,
    /// 0 = the least that the minimum notional allows at the price.
    quantity: u32,
    price: i64,
    /// What each repetition adds to the price, and to the pair.
    strides: (i64, u32),
    self_trade_mode: u8,
}

impl Move {
    fn new(random: &mut Random) -> Self {
        let mut new =
            Self { kind: Kind::Plain, side: b'B', quantity: 0, price: PRICE, strides: (0, 0), self_trade_mode: b'D' };
        for field in 0..6 {
            if random.below(2) == 0 {
                new.change(field, random);
            }
        }
        new
    }

    fn change(&mut self, field: u64, random: &mut Random) {
        match field {
            0 => {
                use Kind::*;
                let floor = *random.pick(&[2, 4, 20, DOLLAR, 2 * DOLLAR]);
                let iceberg = Iceberg(floor, *random.pick(&[0, 0, floor / 2]));
                let kinds =
                    [Plain, Hidden, iceberg, iceberg, iceberg, Pegged, Stop, Immediate, FillOrKill, Reduce, Replace];
                self.kind = *random.pick(&kinds);
            }
            1 => self.side = *random.pick(b"BS"),
            2 => self.quantity = *random.pick(&[0, 0, 1, DOLLAR - 1, DOLLAR + 1, 2 * DOLLAR, 14 * DOLLAR]),
            3 => self.price = *random.pick(&[PRICE / 10, PRICE - 1, PRICE, PRICE + 1, 200 * PRICE, MARKET]),
            4 => self.strides = *random.pick(&[(0, 0), (1, 0), (-1, 0), (0, 1)]),
            _ => self.self_trade_mode = *random.pick(b"NOBDD"),
        }
    }

    fn request(&self, venue: &mut Venue, repetition: u32) -> Command {
        let price = if self.price == MARKET { MARKET } else { self.price + self.strides.0 * i64::from(repetition) };
        let least = NOTIONAL_MIN.div_ceil(price.min(200 * PRICE).unsigned_abs()) as u32;
        let quantity = if self.quantity == 0 { least } else { self.quantity };
        let last = |venue: &Venue| {
            let orders = venue.driver.machine.open_orders(SessionId(ATTACKER));
            orders.last().map_or(0, |it| it.user_ref.number)
        };
        let pair = 1 + self.strides.1 * repetition % PAIRS;
        let order = venue.order(ATTACKER, pair, self.side, quantity, price);
        let order = order.option(PartTag::SELF_TRADE_PREVENTION, [self.self_trade_mode]);
        match self.kind {
            Kind::Plain => order,
            Kind::Hidden => hidden(order),
            Kind::Iceberg(floor, random) => order
                .option(PartTag::MAX_FLOOR, floor.to_le_bytes())
                .option(PartTag::RANDOM_RESERVES, random.to_le_bytes()),
            Kind::Pegged => hidden(order).option(PartTag::PRICE_TYPE, "M"),
            Kind::Stop => order.option(PartTag::STOP_PRICE, (PRICE / 2).to_le_bytes()),
            Kind::Immediate => immediate(order),
            Kind::FillOrKill => immediate(order).option(PartTag::MIN_QUANTITY, quantity.to_le_bytes()),
            Kind::Reduce => command(ATTACKER, 1, cancel(last(venue), quantity)),
            Kind::Replace => command(ATTACKER, 1, replace(last(venue), venue.number, quantity, price)),
        }
    }
}

/// Loops, each with its number of repetitions.
#[derive(Clone, Debug, Default)]
struct Plan(Vec<(u32, Vec<Move>)>);

impl Plan {
    fn moves(&self) -> usize {
        self.0.iter().map(|(_, moves)| moves.len()).sum()
    }

    fn mutate(&mut self, random: &mut Random) {
        let repetitions = *random.pick(&[1, 1, 5, 14, 20, 400]);
        if self.0.is_empty() || (self.0.len() < 3 && random.below(4) == 0) {
            return self.0.push((repetitions, vec![Move::new(random)]));
        }
        let at = random.below(self.0.len() as u64) as usize;
        let (count, moves) = &mut self.0[at];
        let chosen = random.below(moves.len() as u64) as usize;
        match random.below(10) {
            0 => _ = self.0.remove(at),
            1 | 2 => *count = repetitions,
            3 if moves.len() < 2 => moves.push(Move::new(random)),
            _ => moves[chosen].change(random.below(6), random),
        }
    }

    /// Carries out the plan, then lets a customer trade on copies of the venue.
    fn harm(&self, mut venue: Venue) -> BTreeMap<Harm, u64> {
        let mut harm = BTreeMap::new();
        let mut note = |kind, amount: u64| {
            let worst = harm.entry(kind).or_default();
            *worst = amount.max(*worst);
        };
        let loops = self.0.iter().flat_map(|(count, moves)| (0..*count).map(move |at| (at, moves)));
        for (repetition, next) in loops.flat_map(|(at, moves)| moves.iter().map(move |it| (at, it))).take(REQUESTS_MAX)
        {
            let request = next.request(&mut venue, repetition);
            let orders = u64::from(venue.driver.machine.open_order_count());
            let before = work::steps();
            let messages = venue.send(request);
            // The constant allows for the searches of one order.
            note(Harm::Scan, (work::steps() - before) / (orders + messages.len() as u64 + 20));
            if !messages.iter().any(|(_, it)| matches!(it, Message::ExecutedWithFee(_))) {
                note(Harm::Output, messages.len() as u64 / affected_orders(&messages).max(1));
            }
        }
        venue.driver.machine.check_invariants().unwrap();
        note(Harm::Dust, dust(&venue));
        let machine = &venue.driver.machine;
        let orders = machine.open_order_count() * 100 / ORDERS_MAX;
        let levels = machine.price_level_count() * 100 / machine.bounds().price_levels_max;
        note(Harm::Room, orders.max(levels).into());
        for (side, price) in [(b'B', PRICE * 102 / 100), (b'S', PRICE * 98 / 100)] {
            let mut others = venue.driver.machine.open_orders(SessionId(ATTACKER));
            if others.all(|it| it.side == side) {
                continue;
            }
            for minimum in [0, 5_000 * DOLLAR] {
                let mut copy = venue.copy();
                let order = immediate(copy.order(CUSTOMER, 1, side, 5_000 * DOLLAR, price));
                let messages = copy.send(order.option(PartTag::MIN_QUANTITY, minimum.to_le_bytes()));
                let own = || messages.iter().filter(|(session, _)| *session == CUSTOMER).map(|(_, it)| it);
                note(Harm::Work, own().filter(|it| matches!(it, Message::ExecutedWithFee(_))).count() as u64);
                note(Harm::Cancels, own().filter(|it| matches!(it, Message::Canceled(_))).count() as u64);
            }
        }
        let order = venue.order(CUSTOMER, 2, b'B', 2 * DOLLAR, PRICE * 97 / 100);
        note(Harm::Positions, (venue.rejection(order) == Some(RejectReason::PositionsFull)).into());
        harm
    }
}

fn affected_orders(messages: &[(u32, Message)]) -> u64 {
    let numbers = messages.iter().filter_map(|(_, message)| match message {
        Message::Accepted(terms) | Message::Replaced(_, terms) => Some(terms.user_ref.number),
        Message::Canceled(it) => Some(it.user_ref.number),
        Message::SelfMatchCanceled(it) => Some(it.user_ref.number),
        _ => None,
    });
    numbers.collect::<BTreeSet<_>>().len() as u64
}

/// [`Harm::Dust`]. An order counts at its own price, but a pegged one with a very aggressive limit at the market's.
fn dust(venue: &Venue) -> u64 {
    let is_dust = |order: &lockstep_core::inspect::OrderView| {
        let is_aggressive = if order.side == b'B' { order.price.0 > 2 * PRICE } else { order.price.0 < PRICE / 2 };
        let price =
            if is_aggressive && order.display == b'N' || order.price.is_market() { PRICE } else { order.price.0 };
        // The attacker's own trades can move the market by 1 %.
        order.executed.is_zero() && u64::from(order.shown) * price.unsigned_abs() < NOTIONAL_MIN * 98 / 100
    };
    venue.driver.machine.open_orders(SessionId(ATTACKER)).filter(is_dust).count() as u64
}

/// The worst plan that the search finds for each harm, with its amount.
fn search(preset: Preset, plans: u64) -> BTreeMap<Harm, (u64, Plan)> {
    let mut venue = Venue::new(preset, ORDERS_MAX, PAIRS);
    for (side, price) in [(b'B', PRICE * 99 / 100), (b'S', PRICE * 101 / 100)] {
        let quote = venue.order(MAKER, 1, side, 100_000 * DOLLAR, price);
        assert_eq!(venue.rejection(quote), None);
    }
    let mut random = Random(109);
    let mut worst: BTreeMap<_, _> = Harm::ALL.into_iter().map(|harm| (harm, (0, Plan::default()))).collect();
    for _ in 0..plans {
        let mut plan = worst[random.pick(&Harm::ALL)].1.clone();
        (0..=random.below(3)).for_each(|_| plan.mutate(&mut random));
        for (harm, amount) in plan.harm(venue.copy()) {
            // A plan with equal harm and no more moves wins too, so that the search can cross a plateau.
            let (record, holder) = &worst[&harm];
            if amount > *record || (amount == *record && plan.moves() <= holder.moves()) {
                worst.insert(harm, (amount, plan.clone()));
            }
        }
    }
    println!("{:?}", Vec::from_iter(worst.iter().map(|(harm, (amount, _))| (harm, amount))));
    worst
}

#[test]
fn a_few_dollars_cannot_spoil_a_market() {
    let _alone = run_exclusively();
    let worst = search(Preset::Current, lockstep_test_support::sized(PLANS, 50 * PLANS));
    for (harm, (amount, plan)) in &worst {
        assert!(*amount <= harm.tolerated(), "{harm:?} is {amount}: {plan:?}");
    }
    // The search has spent the attacker's money, and filled the tables as far as it may.
    assert!(worst[&Harm::Work].0 >= MONEY.into() && worst[&Harm::Room].0 >= 90, "{worst:?}");
}

/// The rules of release 0.4.0 remain for old logs, and show that the search works.
#[test]
fn the_search_finds_every_harm_in_the_earlier_preset() {
    let _alone = run_exclusively();
    for (harm, (amount, plan)) in search(Preset::Earlier, PLANS) {
        assert!(amount > harm.tolerated(), "{harm:?} is only {amount}: {plan:?}");
    }
}

#[test]
fn honest_orders_work_while_distant_offers_fill_the_venue() {
    let _alone = run_exclusively();
    let mut venue = Venue::new(Preset::Current, 50_000, 20);
    venue.driver.send(&[activate("work_max", 10_000)]);
    let rejections = (0..45_001).map(|at| {
        let offer = venue.order(CUSTOMER, 1, b'S', 1, 200 * PRICE + at);
        venue.rejection(offer)
    });
    assert_eq!(
        Vec::from_iter(rejections.enumerate().filter(|(_, it)| it.is_some())),
        [(45_000, Some(RejectReason::BookFull))]
    );

    // A stop that no trade within the band would trigger is distant too, and so is a peg without a price.
    for (trigger, expected) in [(PRICE * 94 / 100, Some(RejectReason::BookFull)), (PRICE * 95 / 100, None)] {
        let stop = venue.order(CUSTOMER, 3, b'S', 2 * DOLLAR, PRICE * 9 / 10);
        assert_eq!(venue.rejection(stop.option(PartTag::STOP_PRICE, trigger.to_le_bytes())), expected);
    }
    let peg = hidden(venue.order(CUSTOMER, 3, b'B', 2 * DOLLAR, PRICE)).option(PartTag::PRICE_TYPE, "M");
    assert_eq!(venue.rejection(peg), Some(RejectReason::BookFull));
    // An on-close order never trades here, and a replacement must not move an order out of the band.
    let on_close = EnterOrder { symbol: symbol(3), cross_type: b'C', ..enter(1, b'B', DOLLAR, PRICE) };
    let near = EnterOrder { symbol: symbol(3), ..enter(2, b'S', DOLLAR, PRICE) };
    let requests: [Request; 3] = [on_close.into(), near.into(), replace(2, 3, 1, 200 * PRICE).into()];
    let full = Some(RejectReason::BookFull);
    assert_eq!(requests.map(|request| venue.rejection(command(ATTACKER, 1, request))), [full, None, full]);

    // A market maker has 200 quotes in each of 20 pairs, and moves them.
    for (pair, at) in (1..=20).flat_map(|pair| (1..=100).map(move |at| (pair, at))) {
        for (side, price) in [(b'B', PRICE - 10 * at), (b'S', PRICE + 10 * at)] {
            let quote = venue.order(MAKER, pair, side, 100 * DOLLAR, price + 1);
            assert_eq!(venue.rejection(quote), None);
            venue.number += 1;
            let moved = command(MAKER, 1, replace(venue.number - 1, venue.number, 100 * DOLLAR, price));
            assert_matches!(venue.send(moved)[..], [(MAKER, Message::Replaced(..))]);
        }
    }

    // An institution offers 1,000,000 USD in a hundred random slices. One fill-or-kill order can take them all.
    let total = 1_000_000 * DOLLAR;
    let iceberg = venue
        .order(MAKER, 2, b'S', total, PRICE)
        .option(PartTag::MAX_FLOOR, (total / 50).to_le_bytes())
        .option(PartTag::RANDOM_RESERVES, (total / 100).to_le_bytes());
    assert_eq!(venue.rejection(iceberg), None);
    for quantity in [DOLLAR, total - DOLLAR] {
        let order = immediate(venue.order(CUSTOMER, 2, b'B', quantity, PRICE));
        let messages = venue.send(order.option(PartTag::MIN_QUANTITY, quantity.to_le_bytes()));
        let filled = messages.iter().filter_map(|message| match message {
            (CUSTOMER, Message::ExecutedWithFee(it)) => Some(it.executed.quantity.0),
            _ => None,
        });
        assert_eq!(filled.sum::<u32>(), quantity);
    }

    // A retail order of one dollar rests. Nothing was evicted for any of this.
    let retail = venue.order(CUSTOMER, 2, b'B', DOLLAR, PRICE);
    assert_eq!(venue.rejection(retail), None);
    assert_eq!(venue.driver.machine.open_order_count(), 45_000 + 4_000 + 3);
    venue.driver.machine.check_invariants().unwrap();
}

/// Regression: 10,000 offers that displayed 100 USD in all lay at the lower edge. A step read no further, so the band
/// stayed there although the market had left it. Such orders outlast the activation, which cancels none.
#[test]
fn dust_does_not_hide_the_depth_behind_it() {
    let _alone = run_exclusively();
    let mut venue = Venue::new(Preset::Earlier, 50_000, 2);
    let edge = PRICE * 95 / 100;
    for _ in 0..10_000 {
        let dust = venue.order(CUSTOMER, 1, b'S', 2 * DOLLAR, edge).option(PartTag::MAX_FLOOR, 4u32.to_le_bytes());
        assert_eq!(venue.rejection(dust), None);
    }
    let honest = venue.order(MAKER, 1, b'S', 10_000 * DOLLAR, edge);
    assert_eq!(venue.rejection(honest), None);
    let mut reference_after = |commands: &[Command]| {
        let is_cancel = |it: &Output| matches!(it, Output::Event { message: Message::Canceled(_), .. });
        assert!(!venue.driver.send(commands).iter().any(is_cancel));
        venue.driver.timestamp += 8_000_000_000;
        venue.driver.send(&[]);
        venue.driver.machine.collars(InstrumentId(1)).unwrap().reference_price.unwrap().0
    };
    assert_eq!(reference_after(&[]), PRICE);
    assert_eq!(reference_after(&[activate("corrections_0_5", 1)]), PRICE * 99 / 100);
}

/// A market buy takes one slice of its budget at a time. With a budget of a cent, each slice decremented the buyer's
/// own hidden offer again.
#[test]
fn a_market_buy_decrements_an_own_order_once() {
    let _alone = run_exclusively();
    for (preset, expected) in [(Preset::Earlier, 2 * WORK_MAX as usize), (Preset::Current, 2)] {
        let mut venue = Venue::new(preset, ORDERS_MAX, 2);
        let offer = hidden(venue.order(ATTACKER, 1, b'S', 10 * DOLLAR, PRICE));
        // This bid holds all but a cent of the attacker's dollars.
        let bid = venue.order(ATTACKER, 2, b'B', MONEY * DOLLAR - 2, PRICE);
        assert_eq!([offer, bid].map(|order| venue.rejection(order)), [None, None]);
        let buy = venue.order(ATTACKER, 1, b'B', 10 * DOLLAR, MARKET).option(PartTag::SELF_TRADE_PREVENTION, "D");
        let messages = venue.send(buy);
        assert_eq!(messages.iter().filter(|(_, it)| matches!(it, Message::SelfMatchCanceled(_))).count(), expected);
        let reason = if preset == Preset::Current { CancelReason::BudgetSpent } else { CancelReason::WorkLimit };
        assert_matches!(messages.last(), Some((_, Message::Canceled(it))) if it.reason == reason, "{messages:?}");
    }
}
