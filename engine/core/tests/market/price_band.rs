//! The price band over time: its drift limit, outages, and what operators are shown.

use crate::common::*;
use lockstep_core::inspect::{Obstacle, TradingState};
use lockstep_record::event::Refusal;
use lockstep_record::{InstrumentId, Locate, PartTag};

const SECOND: u64 = 1_000_000_000;
const HOUR: u64 = 3_600 * SECOND;

/// AAAA at 1,000,000, with a band of 5 % that reprices orders.
fn banded() -> Command {
    define_instrument(1, b"AAAA    ", 100, 1)
        .option(PartTag::STATIC_COLLAR, 500u32.to_le_bytes())
        .option(PartTag::COLLAR_ACTION, "P")
        .option(PartTag::INITIAL_REFERENCE_PRICE, 1_000_000i32.to_le_bytes())
}

struct Seller {
    driver: Driver,
    number: u32,
}

impl Seller {
    fn new() -> Self {
        let mut driver = venue();
        driver.send(&[activate("corrections_0_3", 1), activate("corrections_0_4", 1), banded()]);
        Self { driver, number: 0 }
    }

    /// Renews an order every 10 seconds for this long. Returns the reference price.
    fn push(&mut self, side: u8, price: i64, duration: u64) -> i64 {
        for _ in 0..duration / (10 * SECOND) {
            self.number += 1;
            self.driver.send(&[command(1, 1, enter(self.number, side, 1, price))]);
            self.driver.timestamp += 10 * SECOND;
            self.driver.send(&[command(1, 1, cancel(self.number, 0))]);
        }
        self.driver.machine.collars(InstrumentId(1)).unwrap().reference_price.unwrap().0
    }

    fn obstacle(&self) -> Option<Obstacle> {
        self.driver.machine.obstacle_at(Locate(1))
    }
}

#[test]
fn the_band_stops_at_its_drift_limit_for_days_and_can_still_move_back() {
    let mut seller = Seller::new();
    assert_eq!(seller.push(b'S', 100, 600 * SECOND), 750_000);
    for date in 20_250_102..20_250_105 {
        seller.driver.timestamp += 24 * HOUR;
        seller.driver.send(&[roll_day(date)]);
        assert_eq!(seller.push(b'S', 100, 60 * SECOND), 750_000);
        assert_eq!(seller.obstacle(), Some(Obstacle::DriftLimit));
    }
    assert_eq!(seller.push(b'B', 1_000_000, 600 * SECOND) / 10_000, 99);
    assert_eq!(seller.obstacle(), None);
    // The operator's price begins a new range.
    seller.driver.send(&[set_reference(1, 400_000)]);
    assert_eq!(seller.push(b'S', 100, 600 * SECOND), 300_000);
}

/// For the released logs: the band stops at the drift limit of its definition.
pub fn drift_day(driver: Driver) -> Driver {
    let mut driver = venue_of(driver);
    let definition = banded().option(PartTag::REFERENCE_DRIFT_MAX, 700u32.to_le_bytes());
    driver.send(&[activate("corrections_0_3", 1), activate("corrections_0_4", 1), definition]);
    let mut seller = Seller { driver, number: 0 };
    assert_eq!(seller.push(b'S', 100, 180 * SECOND), 930_000);
    assert_eq!(seller.obstacle(), Some(Obstacle::DriftLimit));
    seller.driver
}

/// Only the roll that activates the feature visits the bands.
#[test]
fn a_roll_that_activates_the_band_cancels_the_orders_beyond_it() {
    let mut driver = venue();
    let bid = |number, price| {
        let mut order = enter(number, b'B', 1, price);
        order.time_in_force = b'1';
        command(1, 1, order)
    };
    driver.send(&[
        activate("corrections_0_3", 1),
        define_instrument(1, b"AAAA    ", 100, 1).option(PartTag::STATIC_COLLAR, 500u32.to_le_bytes()),
        bid(1, 2_000_000),
        bid(2, 1_040_000),
        set_reference(1, 1_000_000),
        activate("corrections_0_4", 1).option(PartTag::FEATURE_AT, 0u64.to_le_bytes()),
    ]);
    assert_eq!(driver.machine.open_order_count(), 2);
    for date in [20_250_102, 20_250_103] {
        driver.send(&[roll_day(date)]);
        assert_eq!(driver.machine.open_order_count(), 1);
    }
}

/// The band's edge is 1,050,000, unless `price_max` is lower.
#[test]
fn a_bid_above_price_max_gets_that_reason_unless_it_is_beyond_the_collar() {
    let mut driver = venue();
    driver.send(&["instrument_limits", "corrections_0_3", "corrections_0_4"].map(|feature| activate(feature, 1)));
    driver.send(&[define_instrument(1, b"AAAA    ", 100, 1)
        .option(PartTag::STATIC_COLLAR, 500u32.to_le_bytes())
        .option(PartTag::COLLAR_ACTION, "R")
        .option(PartTag::INITIAL_REFERENCE_PRICE, 1_000_000i32.to_le_bytes())
        .option(PartTag::PRICE_MAX, 1_020_000u32.to_le_bytes())]);
    let mut bid = |number, price| lines(&driver.send(&[command(1, 1, enter(number, b'B', 1, price))]));
    assert!(bid(1, 1_020_000)[0].starts_with("1: accepted #1"));
    assert_eq!(bid(2, 1_020_100), ["1: rejected #2 0x119"]);
    assert_eq!(bid(3, 1_050_000), ["1: rejected #3 0x119"]);
    assert_eq!(bid(4, 1_050_100), ["1: rejected #4 0x1D"]);
}

#[test]
fn a_slow_trend_never_reaches_the_drift_limit() {
    let mut seller = Seller::new();
    let mut price = 1_000_000;
    for _ in 0..10 * 24 {
        price = price * 995 / 1_000 / 100 * 100;
        seller.driver.timestamp += HOUR;
        let reference = seller.push(b'S', price, 20 * SECOND);
        assert!(reference < price * 102 / 100 && seller.obstacle().is_none(), "{reference} at {price}");
    }
    assert!(price < 310_000);
}

/// Regression: the limits were those of the band's last move, a whole limit away from the real ones.
#[test]
fn the_shown_drift_limits_follow_the_anchor() {
    let mut seller = Seller::new();
    let range = |seller: &Seller| seller.driver.machine.collars(InstrumentId(1)).unwrap().drift_range.unwrap();
    let reference = seller.push(b'S', 800_000, 600 * SECOND);
    assert_eq!(range(&seller).0.0, 750_000);
    seller.driver.timestamp += 24 * HOUR;
    seller.driver.send(&[]);
    let lowest = range(&seller).0.0;
    assert!(lowest.abs_diff(reference * 3 / 4) < 100, "{lowest} for {reference}");
    assert_eq!(seller.push(b'S', 100, 600 * SECOND), lowest);
}

#[test]
fn the_band_stands_still_while_nobody_can_trade() {
    let mut seller = Seller::new();
    seller.driver.send(&[command(2, 1, enter(1, b'S', 1, 100)), set_entry_state(b'V', 0, b'D')]);
    assert_eq!(seller.obstacle(), Some(Obstacle::BandEdge));
    assert_eq!(seller.push(b'S', 100, 60 * SECOND), 1_000_000);
    seller.driver.send(&[set_entry_state(b'V', 0, b'E')]);
    assert_eq!(seller.push(b'B', 100, 10 * SECOND), 990_000);
}

/// Each side, its opposite, and the price of a market that has left the band by 12 % through that side's edge.
const GAPS: [(u8, u8, i64); 2] = [(b'S', b'B', 880_000), (b'B', b'S', 1_120_000)];

/// A pair with this action, in which fewer than 10 units are dust.
fn thin(action: &str) -> Seller {
    let mut definition = banded().option(PartTag::REFERENCE_NOTIONAL_MIN, 9_000_000u64.to_le_bytes());
    definition.parts.retain(|part| part.0 != PartTag::COLLAR_ACTION.0);
    let mut seller = Seller::new();
    seller.driver.send(&[definition.option(PartTag::COLLAR_ACTION, action)]);
    seller
}

/// Regression: a repriced order stayed where it was, or every order was rejected, and the status showed nothing.
#[test]
fn a_band_that_its_market_has_left_is_an_obstacle_until_orders_can_trade_again() {
    for ((side, opposite, market), action) in GAPS.into_iter().flat_map(|gap| [(gap, "P"), (gap, "R")]) {
        let mut pair = thin(action);
        pair.driver.send(&[command(2, 1, enter(1, opposite, 20, market))]);
        assert_eq!(pair.obstacle(), None, "a distant order alone is no sign of a gap");
        pair.driver.send(&[command(3, 1, enter(1, side, 20, market))]);
        pair.push(b'B', 100, 120 * SECOND);
        assert_eq!(pair.obstacle(), Some(Obstacle::BandEdge), "{action} to {market}");
        assert_eq!(pair.driver.copy().machine.obstacle_at(Locate(1)), Some(Obstacle::BandEdge));

        pair.driver.send(&[command(3, 1, cancel(1, 0)), set_reference(1, market)]);
        assert_eq!(pair.obstacle(), None, "{action} to {market}");
    }
}

/// Regression: hidden dust had every post-only order cancelled, so nothing moved the band, and the status showed
/// nothing.
#[test]
fn trades_with_dust_do_not_hide_a_band_that_stops_all_takers() {
    for (side, opposite, market) in GAPS {
        let mut pair = thin("P");
        pair.driver.send(&[command(2, 1, enter(1, opposite, 20, market))]);
        for number in 1..4 {
            let (mut dust, mut taker) = (enter(number, opposite, 1, 1_000_000), enter(number, side, 2, market));
            (dust.display, taker.time_in_force) = (b'N', b'3');
            pair.driver.send(&[command(1, 1, dust), command(3, 1, taker)]);
            assert_eq!(pair.obstacle(), Some(Obstacle::BandEdge));
        }
        pair.driver.send(&[command(1, 1, enter(4, opposite, 1, 1_000_000)), command(3, 1, enter(4, side, 1, market))]);
        assert_eq!(pair.obstacle(), Some(Obstacle::BandEdge));
    }
}

#[test]
fn a_mistyped_price_is_no_obstacle_in_a_market_within_its_band() {
    for (side, opposite, mistyped) in GAPS {
        let mut pair = thin("R");
        let quote = command(2, 1, enter(1, opposite, 20, 1_000_000));
        pair.driver.send(&[quote, command(3, 1, enter(1, side, 20, mistyped))]);
        assert_eq!(pair.obstacle(), None);
        pair.driver
            .send(&[command(2, 1, enter(2, opposite, 20, mistyped)), command(3, 1, enter(2, side, 20, 1_000_000))]);
        assert_eq!(pair.obstacle(), None, "only a distant order is left, but the pair has traded since");
    }
}

#[test]
fn an_idle_pair_has_no_timer() {
    let mut driver = Seller::new().driver;
    driver.send(&[command(1, 1, enter(1, b'B', 1, 1_009_000)), command(2, 1, enter(1, b'S', 1, 1_009_100))]);
    assert_eq!(driver.machine.next_deadline(), None);
}

/// A reboot during a collar's auction left the pair halted until an operator noticed.
#[test]
fn an_outage_repeats_a_volatility_auction_whether_or_not_it_is_overdue() {
    for (duration_ms, outage, repeat) in [(10_000, 9, 30), (10_000, 100, 30), (60_000, 9, 60), (60_000, 100, 60)] {
        let mut driver = Seller::new().driver;
        driver.send(&[start_auction(1, b'V', duration_ms, 0)]);
        driver.send(&[command(1, 1, enter(1, b'B', 1, 1_000_000)), command(2, 1, enter(1, b'S', 1, 1_000_000))]);
        driver.timestamp += outage * SECOND;
        driver.term_start_after_outage();
        let auction = driver.machine.auction(InstrumentId(1)).unwrap();
        assert_eq!(
            (auction.state, auction.call_ends.0),
            (TradingState::VolatilityAuction, driver.timestamp + repeat * SECOND)
        );
        assert_eq!(driver.machine.obstacle_at(Locate(1)), Some(Obstacle::Auction));
        driver.timestamp += repeat * SECOND;
        assert!(lines(&driver.send(&[])).contains(&"-: 1 is T".to_owned()));
        assert_eq!(driver.machine.statistics(InstrumentId(1)).unwrap().volume, 1);
    }
}

#[test]
fn a_scheduled_auction_is_no_obstacle_but_a_halt_is() {
    let mut driver = venue();
    driver.send(&[set_schedule(1, [0, 0, 0, 1_000, 2_000], 500), set_state(2, b'H')]);
    for ms in [1_000, 2_000] {
        driver.timestamp = ms * SECOND / 1_000;
        driver.send(&[]);
        assert_eq!(driver.machine.auction(InstrumentId(1)).unwrap().state, TradingState::ClosingAuction);
        let obstacles = Vec::from_iter(driver.machine.obstacles(0).map(|(_, obstacle)| obstacle));
        assert_eq!(obstacles, [None, Some(Obstacle::Halted)]);
    }
}

#[test]
fn a_revert_waits_for_the_definition_and_leaves_no_trace_of_the_feature() {
    let mut driver = Seller::new().driver;
    assert_eq!(refusal(&mut driver, set_reference(1, i64::MIN)), Some(Refusal::ReferencePriceNeeded));
    assert_eq!(refusal(&mut driver, revert("corrections_0_3")), Some(Refusal::FeatureNeeded));
    assert_eq!(refusal(&mut driver, revert("corrections_0_4")), Some(Refusal::KeysInUse));
    let plain = define_instrument(1, b"AAAA    ", 100, 1).option(PartTag::STATIC_COLLAR, 500u32.to_le_bytes());
    driver.send(&[plain, set_firm_defaults(5, 0), command(1, 1, enter(1, b'S', 1, 950_000))]);
    assert_eq!(refusal(&mut driver, revert("corrections_0_4")), Some(Refusal::KeysInUse));
    driver.send(&[set_firm_defaults(0, 0)]);
    assert_eq!(refusal(&mut driver, revert("corrections_0_4")), None);
    assert_eq!(driver.machine.next_deadline(), None);
    driver.reload().unwrap();
    assert_eq!(refusal(&mut driver, set_firm_defaults(5, 0)), Some(Refusal::UnknownKind));
    assert_eq!(refusal(&mut driver, banded()), Some(Refusal::UnknownPart));
}
