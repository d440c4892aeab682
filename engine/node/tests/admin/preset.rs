//! The price bands of the 24/7 preset: they follow an honest market, and operators see when they cannot.

use crate::support::client::Client;
use crate::support::harness::Cluster;
use lockstep_config::Config;
use lockstep_record::Price;
use lockstep_runtime::counters::{CounterId, CountersView};
use lockstep_wire::ouch::{AppendageBuffer, Outbound};
use serde_json::{Value, json};
use std::time::Duration;

/// Each pair's symbol, its initial reference price, and a quantity that is worth a few thousand dollars, in its units.
const PAIRS: [([u8; 8], i64, u32); 3] =
    [(*b"BTC-USD ", 10_000_000, 2_000), (*b"ETH-BTC ", 3_000, 10_000), (*b"SHIBUSDT", 1_200, 200_000)];
const DAY: u8 = b'0';
const IOC: u8 = b'3';

/// One node with the preset's instruments and features, and two rich firms.
struct Venue {
    cluster: Cluster,
    /// The market maker, and the firm that trades with it.
    clients: [Client; 2],
    last_number: u32,
}

impl Venue {
    fn new() -> Self {
        let preset = Config::parse(include_str!("../../../../docs/reference/venue-continuous.toml")).unwrap();
        let mut cluster = Cluster::of(&[1], |config| {
            config.seed = preset.seed.clone();
            config.instruments = preset.instruments.clone();
            config.firm_defaults = preset.firm_defaults;
        });
        let clients = cluster.log_in(Default::default());
        for firm in [1, 2] {
            for (id, asset) in (1..).zip(["BTC", "ETH", "SHIB", "USD", "USDT"]) {
                let deposit = json!({"deposit": {"firm": firm, "amount": "1000000000000", "asset": asset, "id": id}});
                cluster.admin(0, &deposit.to_string());
            }
        }
        Self { cluster, clients, last_number: 0 }
    }

    fn order(&mut self, client: usize, side: u8, (symbol, price, quantity): ([u8; 8], i64, u32), lasts: u8) -> u32 {
        self.last_number += 1;
        self.clients[client].order_where(self.last_number, side, &AppendageBuffer::new(), |order| {
            (order.symbol, order.price, order.quantity, order.time_in_force) = (symbol, Price(price), quantity, lasts);
        });
        self.last_number
    }

    fn run_half_a_second(&mut self) {
        for _ in 0..10 {
            self.clients.iter_mut().for_each(|client| drop(client.poll()));
            self.cluster.step_by(Duration::from_millis(50));
        }
    }

    /// The prices of a client's executions since the last call.
    fn executions(&mut self, client: usize) -> Vec<i64> {
        let price = |message: &Vec<u8>| match Outbound::parse(message) {
            Ok(Outbound::Executed(executed)) => Some(executed.price().0),
            _ => None,
        };
        std::mem::take(&mut self.clients[client].messages).iter().filter_map(price).collect()
    }

    /// What `admin status` shows, after checking that the gauges agree.
    fn obstructed(&mut self) -> Value {
        self.run_half_a_second();
        let shown = self.cluster.admin(0, r#""show_status""#)["obstructed"].take();
        let counters = CountersView::open(&self.cluster.nodes[0].memory.path().join("counters")).unwrap();
        let sample = counters.sample().unwrap();
        for cause in lockstep_core::inspect::Obstacle::NAMES {
            let row = shown.as_array().into_iter().flatten().find(|row| row["cause"] == cause);
            let gauge = sample.series(CounterId::InstrumentsObstructed, cause).unwrap().value;
            assert_eq!(gauge, row.map_or(0, |row| row["count"].as_u64().unwrap()), "{cause}");
        }
        shown
    }
}

/// Each second the maker moves its quotes, and another firm trades on both of them.
#[test]
fn a_market_that_moves_a_fifth_in_ten_minutes_trades_at_its_price_throughout() {
    const SECONDS: i64 = 600;
    for percent in [-20, 20] {
        let mut venue = Venue::new();
        let mut quotes = Vec::new();
        for second in 0..=SECONDS {
            quotes.drain(..).for_each(|number| venue.clients[0].cancel(number));
            let markets = PAIRS.map(|(symbol, first, quantity)| {
                (symbol, first + first * percent * second / (100 * SECONDS), quantity)
            });
            for (symbol, price, quantity) in markets {
                quotes.push(venue.order(0, b'B', (symbol, price - 1, quantity), DAY));
                quotes.push(venue.order(0, b'S', (symbol, price + 1, quantity), DAY));
            }
            venue.run_half_a_second();
            for (symbol, price, quantity) in markets {
                venue.order(1, b'S', (symbol, price - 1, quantity / 10), IOC);
                venue.order(1, b'B', (symbol, price + 1, quantity / 10), IOC);
            }
            venue.run_half_a_second();
            let quoted = markets.map(|(_, price, _)| [price - 1, price + 1]).concat();
            assert_eq!([venue.executions(0), venue.executions(1)], [quoted.clone(), quoted], "at {second} s");
        }
        assert_eq!(venue.obstructed(), Value::Null);
    }
}

/// Regression: a pair that an outage had halted appeared only in the event log.
#[test]
fn the_status_and_the_metrics_show_each_pair_that_does_not_trade_freely() {
    let row = |cause: &str, symbol: &str| json!({"cause": cause, "count": 1, "symbols": [symbol]});
    let mut venue = Venue::new();
    assert_eq!(venue.obstructed(), Value::Null);

    venue.cluster.admin(0, r#"{"halt":{"symbol":"ETH-BTC"}}"#);
    venue.cluster.admin(0, r#"{"set_state":{"symbol":"SHIBUSDT","state":"volatility_auction"}}"#);
    let (symbol, _, quantity) = PAIRS[0];
    let mut offer = venue.order(0, b'S', (symbol, 1_000_000, quantity), DAY);
    let stopped = [row("halted", "ETH-BTC"), row("auction", "SHIBUSDT")];
    assert_eq!(venue.obstructed(), json!([stopped[0], stopped[1], row("band_edge", "BTC-USD")]));

    // The offer is repriced to the edge each time, and so takes the band to its limit.
    for _ in 0..400 {
        venue.clients[0].cancel(offer);
        offer = venue.order(0, b'S', (symbol, 1_000_000, quantity), DAY);
        venue.run_half_a_second();
    }
    assert_eq!(venue.obstructed(), json!([stopped[0], stopped[1], row("drift_limit", "BTC-USD")]));
    let age = venue.cluster.nodes[0].counter(CounterId::AuctionAge);
    assert!((200..205).contains(&age), "{age}");

    venue.clients[0].cancel(offer);
    venue.cluster.admin(0, r#"{"set_reference_price":{"symbol":"BTC-USD","price":"70000"}}"#);
    venue.cluster.admin(0, r#"{"resume":{"all":true}}"#);
    assert_eq!(venue.obstructed(), Value::Null);
    assert_eq!(
        [CounterId::AuctionAge, CounterId::DriftLimitsReached].map(|id| venue.cluster.nodes[0].counter(id)),
        [0, 1]
    );
}

/// Regression: a pair opened at four times its estimate, and traded on with a band near that estimate.
#[test]
fn an_opening_beyond_the_drift_limit_waits_visibly_for_the_operator() {
    let mut venue = Venue::new();
    let (symbol, estimate, quantity) = PAIRS[0];
    venue.cluster.admin(0, r#"{"halt":{"symbol":"BTC-USD"}}"#);
    venue.cluster.admin(0, r#"{"start_auction":{"symbol":"BTC-USD","auction":"opening","duration_ms":900}}"#);
    venue.order(0, b'B', (symbol, 4 * estimate, quantity), DAY);
    venue.order(1, b'S', (symbol, 4 * estimate, quantity), DAY);
    venue.run_half_a_second();
    venue.run_half_a_second();
    assert_eq!(venue.obstructed(), json!([{"cause": "halted_auction", "count": 1, "symbols": ["BTC-USD"]}]));
    assert_eq!(venue.cluster.nodes[0].counter(CounterId::DriftLimitsReached), 1);
    let shown = venue.cluster.admin(0, r#"{"show_instrument":{"symbol":"BTC-USD"}}"#);
    assert_eq!(shown["band"]["halted_auction"]["price"], "400000.00");

    let resume = r#"{"resume":{"symbol":"BTC-USD"}}"#;
    let refused = venue.cluster.admin(0, resume).to_string();
    assert!(refused.contains("beyond the drift limit") && refused.contains("set-reference-price"), "{refused}");
    assert_eq!(venue.executions(0), [0; 0]);

    venue.cluster.admin(0, r#"{"set_reference_price":{"symbol":"BTC-USD","price":"400000"}}"#);
    venue.cluster.admin(0, resume);
    assert_eq!(venue.obstructed(), Value::Null);
    assert_eq!(venue.executions(0), [4 * estimate]);
}
