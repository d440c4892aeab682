//! The neighbours. Each fails if it cannot do its work, because it would then pass for a harmless one.

use super::crowd::{Crowd, Order};
use super::quiet::Samples;
use super::venue::{MAKER_ORDERS, STALL, STEADY_ORDERS_PER_S, Scene, Venue, bid, cancelled_bid};
use anyhow::{Context, Result};
use lockstep_client::Login;
use lockstep_record::ouch::{display, post_only, price_type, self_trade, side, tif};
use lockstep_runtime::counters::CounterId;
use lockstep_wire::ouch::OptionTag;
use std::time::Duration;

/// A flooder's orders in flight: the burst that the preset's rate limit allows.
const FLOOD_WINDOW: usize = 2_000;
const FOK_WINDOW: usize = 12_000;
const QUOTES: usize = 200;
/// The follower misses this many orders for each flooder.
const MISSED_ORDERS: usize = 2_500;
const FOK_CONTROL: &str = "FOK orders against 10 plain bids";

type Outcome = Result<(Samples, f64)>;

pub struct Case {
    pub name: &'static str,
    /// What the neighbour counts.
    pub unit: &'static str,
    pub bound: Bound,
    pub run: fn(&Venue) -> Outcome,
}

/// The kind of a case's target.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bound {
    None,
    /// The requests that are matched while the quiet client waits.
    Matched,
    /// Its waits, against those in this case.
    Control(&'static str),
    /// Its longest wait, against the stall of the disk.
    Stall,
}

const fn case(name: &'static str, unit: &'static str, bound: Bound, run: fn(&Venue) -> Outcome) -> Case {
    Case { name, unit, bound, run }
}

pub const CASES: &[Case] = &[
    case("none", "", Bound::None, |venue| venue.measure(Scene::Idle, idle)),
    case("a flood from 200 sessions", "orders", Bound::Matched, |venue| flood(venue, Scene::Idle)),
    case("the flood and the quiet client behind a gateway", "orders", Bound::Matched, |venue| {
        flood(venue, Scene::Gateway)
    }),
    case(FOK_CONTROL, "orders", Bound::None, |venue| {
        fill_or_kill(venue, &plain_bids(venue), 110, self_trade::DECREMENT)
    }),
    case("FOK orders against 10 icebergs", "orders", Bound::Control(FOK_CONTROL), |venue| {
        fill_or_kill(venue, &icebergs(venue)?, 110, self_trade::DECREMENT)
    }),
    case("FOK orders against 1,000 pegged bids", "orders", Bound::Control(FOK_CONTROL), |venue| {
        fill_or_kill(venue, &pegged_bids(venue)?, 2, self_trade::CANCEL_OLDEST)
    }),
    case("200 post-only quotes in flight", "quotes", Bound::None, quotes),
    case("20,000 requests/s", "", Bound::None, |venue| venue.measure(Scene::Steady, idle)),
    case("20,000/s and GLIMPSE snapshots", "snapshots", Bound::None, |venue| {
        let login = [Login::new("GLIMPS", "none", 1)?];
        repeat(venue, 1, || Crowd::read(venue.feed, &login, MAKER_ORDERS * venue.makers.len() as u64))
    }),
    case("20,000/s and replays at logins", "messages", Bound::None, |venue| {
        let messages = MAKER_ORDERS * venue.makers.len() as u64;
        repeat(venue, messages, || Crowd::read(venue.leader().address, &venue.makers, messages))
    }),
    case("20,000/s and a login storm", "logins", Bound::None, |venue| {
        repeat(venue, venue.flooders.len() as u64, || Crowd::log_in(venue.leader().address, &venue.flooders).map(drop))
    }),
    case("20,000/s and a client that never reads", "orders", Bound::None, never_reads),
    case("20,000/s and a follower that catches up", "records", Bound::None, catch_up),
    case("20,000/s and disk stalls of 300 ms", "stalls", Bound::Stall, |venue| {
        repeat(venue, 1, || venue.stall_disk().map(|()| std::thread::sleep(STALL)))
    }),
];

fn idle(is_over: &dyn Fn() -> bool) -> Result<u64> {
    while !is_over() {
        std::thread::sleep(Duration::from_millis(10));
    }
    Ok(1)
}

/// Repeats `work`, which counts `weight` times, beside the steady load.
fn repeat(venue: &Venue, weight: u64, work: impl Fn() -> Result<()>) -> Outcome {
    venue.measure(Scene::Steady, |is_over| {
        let mut count = 0;
        while !is_over() {
            work()?;
            count += weight;
        }
        Ok(count)
    })
}

/// An order that neither trades nor rests.
fn flood_order(venue: &Venue) -> Order {
    let mut order = bid(&venue.market, 97, 0);
    order.fields.time_in_force = tif::IOC;
    order
}

fn flood(venue: &Venue, scene: Scene) -> Outcome {
    let address = if scene == Scene::Gateway { venue.preset.gateway.address } else { venue.leader().address };
    let mut crowd = Crowd::log_in(address, &venue.flooders)?;
    let outcome = venue.measure(scene, |is_over| crowd.flood(&flood_order(venue), FLOOD_WINDOW, is_over))?;
    crowd.await_responses()?;
    Ok(outcome)
}

/// One firm rests `bids`, and sends sells that visit all of them without trading. `self_trade_mode` is that option's
/// value.
fn fill_or_kill(venue: &Venue, bids: &[Order], quantity: u32, self_trade_mode: u8) -> Outcome {
    let best_other = bid(&venue.market, 99, 0);
    let mut sell = Order::bid(venue.market.symbol, quantity, best_other.fields.price.0 as u64 + venue.market.tick);
    sell.fields.side = side::SELL;
    sell.fields.time_in_force = tif::IOC;
    sell.options.push(OptionTag::MIN_QUANTITY, quantity)?.push(OptionTag::SELF_TRADE_PREVENTION, self_trade_mode)?;
    let log_in = || Crowd::log_in(venue.leader().address, &venue.flooders[..1]);
    let mut crowd = log_in()?;
    let resting = crowd.enter(&[&[best_other], bids].concat())?;
    let outcome = venue.measure(Scene::Idle, |is_over| crowd.flood(&sell, FOK_WINDOW, is_over))?;
    // The new login discards the orders that still wait.
    let mut crowd = log_in()?;
    crowd.cancel(&Vec::from_iter(resting.into_iter().rev()))?;
    Ok(outcome)
}

fn plain_bids(venue: &Venue) -> [Order; 10] {
    std::array::from_fn(|at| Order::bid(venue.market.symbol, if at == 0 { 100 } else { 1 }, venue.market.price))
}

/// A dry run visits the first one 100 times.
fn icebergs(venue: &Venue) -> Result<[Order; 10]> {
    let mut bids = plain_bids(venue);
    bids[0].options.push(OptionTag::MAX_FLOOR, 1_u32)?;
    for bid in &mut bids[1..] {
        bid.options.push(OptionTag::MAX_FLOOR, 2_u32)?.push(OptionTag::RANDOM_RESERVES, 1_u32)?;
    }
    Ok(bids)
}

fn pegged_bids(venue: &Venue) -> Result<Vec<Order>> {
    let pegged = |offset: u32| {
        let mut bid = Order::bid(venue.market.symbol, 1, venue.market.price);
        bid.fields.display = display::HIDDEN;
        bid.options.push(OptionTag::PRICE_TYPE, price_type::PRIMARY_PEG)?.push(OptionTag::PEG_OFFSET, offset)?;
        Ok(bid)
    };
    (1..=1_000).map(pegged).collect()
}

fn quotes(venue: &Venue) -> Outcome {
    let mut quote = cancelled_bid(&venue.market);
    // 0.1 BTC, which would weigh much if the order could trade.
    quote.fields.quantity = 10_000;
    quote.options.push(OptionTag::POST_ONLY, post_only::YES)?;
    let mut crowd = Crowd::log_in(venue.leader().address, &venue.flooders[..1])?;
    let outcome = venue.measure(Scene::Idle, |is_over| crowd.flood(&quote, QUOTES, is_over))?;
    crowd.await_responses()?;
    Ok(outcome)
}

fn never_reads(venue: &Venue) -> Outcome {
    let leader = venue.leader();
    let mut crowd = Crowd::log_in(leader.address, &venue.flooders[..1])?;
    crowd.stop_reading();
    let order = flood_order(venue);
    // The kernel's buffers hold megabytes.
    let before = leader.counter(CounterId::SendBufferFull);
    crowd.send_steadily(&order, 2 * STEADY_ORDERS_PER_S, &|| leader.counter(CounterId::SendBufferFull) != before)?;
    venue.measure(Scene::Steady, |is_over| crowd.send_steadily(&order, STEADY_ORDERS_PER_S, is_over))
}

fn catch_up(venue: &Venue) -> Outcome {
    let follower = venue.preset.nodes.last().context("no follower")?;
    let process = follower.process.as_ref().context("the follower does not run")?;
    process.freeze()?;
    Crowd::log_in(venue.leader().address, &venue.flooders)?.enter(&vec![flood_order(venue); MISSED_ORDERS])?;
    let applied = || follower.counter(CounterId::AppliedSequence);
    venue.measure(Scene::Steady, |is_over| {
        let before = applied();
        process.thaw()?;
        idle(is_over)?;
        Ok(applied() - before)
    })
}
