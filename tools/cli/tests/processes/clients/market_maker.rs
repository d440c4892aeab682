//! The Rust client's market-maker example, on the venue that `lockstep init` writes.

#[expect(dead_code, reason = "its `main` only reads the command line")]
#[path = "../../../../../net/client/examples/market_maker.rs"]
mod example;

use crate::support::admin::good;
use crate::support::fixture::{Fixture, stop_cleanly};
use crate::support::wait::wait_until;
use lockstep_client::feed::{Book, Subscriber, Subscription};
use lockstep_client::{Change, NewOrder, Price, Side, Traders};
use lockstep_net::EpollDriver;
use lockstep_record::Quantity;
use std::assert_matches;
use std::time::{Duration, Instant};

/// One tick of AAPL, 0.01.
const CENT: i64 = 100;

/// Another participant, who sees the market maker only on the feed.
struct Customer {
    orders: Traders<EpollDriver>,
    feed: Subscriber,
    book: Book,
}

impl Customer {
    /// Waits until the book has exactly these bids and offers, as (cents, quantity).
    fn sees(&mut self, bids: &[(i64, u32)], offers: &[(i64, u32)]) {
        wait_until(&format!("bids {bids:?} and offers {offers:?}"), || {
            self.orders.poll(&mut |_, _| {}).expect("valid responses");
            self.feed.poll_book(&mut self.book).expect("a valid feed");
            let side = |side| -> Vec<_> {
                let orders = self.book.find("AAPL").into_iter().flat_map(|it| it.orders(side));
                orders.map(|it| (it.price.0 / CENT, it.quantity.0)).collect()
            };
            let is_ready = self.orders.are_ready() && self.feed.is_in_sync();
            is_ready && side(Side::Buy) == bids && side(Side::Sell) == offers
        });
    }

    fn buy(&mut self, quantity: u32, cents: i64) {
        let order = NewOrder::day(Side::Buy, Quantity(quantity), *b"AAPL    ", Price(cents * CENT));
        self.orders.enter(0, &order).expect("a ready session");
    }
}

#[test]
fn rust_example_follows_the_market_and_keeps_its_position_limit() {
    let (fixture, [maker, customer]) = Fixture::initialized();
    let venue = fixture.start();
    let orders = venue.address;
    let feed = venue.feed().expect("init enables the feed");
    let example =
        std::thread::spawn(move || example::run(maker, "AAPL", orders, feed).map_err(|error| error.to_string()));
    let subscribe = || Subscriber::open(Subscription::tcp(&[feed])).expect("a driver");
    let mut customer = Customer {
        orders: Traders::open(&[orders], customer).expect("a driver"),
        feed: subscribe(),
        book: Book::default(),
    };
    customer.sees(&[(9_995, 100)], &[(10_005, 100)]);
    customer.buy(99, 10_005);
    customer.sees(&[(10_000, 100)], &[(10_010, 100)]);

    good(&fixture.directory, &["halt", "AAPL"]);
    customer.sees(&[], &[]);
    good(&fixture.directory, &["resume", "AAPL"]);
    customer.sees(&[(10_000, 100)], &[(10_010, 100)]);

    for (quantity, cents) in [(98, 10_010), (97, 10_015)] {
        customer.buy(quantity, cents);
        customer.sees(&[(cents - 5, 100)], &[(cents + 5, 100)]);
    }
    // It is now short 300, and only bids.
    customer.buy(6, 10_020);
    customer.sees(&[(10_015, 100)], &[]);
    // A late join has the same book, from a snapshot.
    customer.feed = subscribe();
    customer.sees(&[(10_015, 100)], &[]);
    assert_eq!(customer.feed.handler().stats().snapshots, 1);

    stop_cleanly(venue);
    let error = example.join().expect("no panic").expect_err("it runs until the end");
    assert!(error.starts_with("order session ended"), "{error}");
}

#[test]
fn refused_quote_is_repeated_only_after_a_pause() {
    let (fixture, [maker, _]) = Fixture::initialized();
    let venue = fixture.start();
    let mut orders = Traders::open(&[venue.address], maker).expect("a driver");
    let off_tick = NewOrder::day(Side::Buy, Quantity(100), *b"AAPL    ", Price(10_000 * CENT + 1));
    let mut refusals = Vec::new();
    wait_until("two refusals", || {
        let before = Instant::now();
        let observe = &mut |_, change: &Change| {
            assert_matches!(change, Change::Refused { .. });
            refusals.push(before..Instant::now());
        };
        orders.poll(observe).expect("valid responses");
        orders.quote(0, off_tick.symbol, &[off_tick]).expect("a ready session");
        refusals.len() == 2
    });
    assert!(refusals[1].end - refusals[0].start > Duration::from_millis(900));
    stop_cleanly(venue);
}

#[test]
fn rust_example_joins_a_market_at_its_price() {
    let (fixture, [maker, customer]) = Fixture::initialized();
    let venue = fixture.start();
    let orders = venue.address;
    let feed = venue.feed().expect("init enables the feed");
    let mut customer = Customer {
        orders: Traders::open(&[orders], customer).expect("a driver"),
        feed: Subscriber::open(Subscription::tcp(&[feed])).expect("a driver"),
        book: Book::default(),
    };
    customer.sees(&[], &[]);
    customer.buy(7, 18_700);
    customer.sees(&[(18_700, 7)], &[]);
    let example = std::thread::spawn(move || example::run(maker, "AAPL", orders, feed).is_err());
    customer.sees(&[(18_700, 7), (18_695, 100)], &[(18_705, 100)]);
    stop_cleanly(venue);
    assert!(example.join().expect("no panic"));
}
