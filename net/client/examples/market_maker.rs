//! Quotes both sides around the last trade, within a position limit, while the feed is in sync.
//!
//! `LOCKSTEP_PASSWORD=… cargo run --example market_maker ALFA01 AAPL 127.0.0.1:9001 127.0.0.1:9100`

use lockstep_client::feed::{Book, Subscriber, Subscription};
use lockstep_client::{
    Cause, Change, Login, NewOrder, Price, RejectReason, Scale, Side, Traders, action_state, request,
};
use lockstep_record::Quantity;
use std::{env, error::Error, net::SocketAddr, time::Duration};

const FIRST_PRICE_TICKS: i64 = 10_000;
const HALF_SPREAD_TICKS: i64 = 5;
const QUOTE_LOTS: u32 = 100;
/// A side is quoted while the position is below this many full quotes.
const POSITION_QUOTES_MAX: i64 = 3;

type Outcome = Result<(), Box<dyn Error>>;

fn main() -> Outcome {
    let [_, user, name, venue, feed] = &env::args().collect::<Vec<_>>()[..] else {
        return Err("usage: market_maker USER SYMBOL ORDER_ADDRESS FEED_ADDRESS".into());
    };
    let login = Login::new(user, &env::var("LOCKSTEP_PASSWORD")?, 1)?;
    run(login, name, venue.parse()?, feed.parse()?)
}

/// Trades until the order session ends.
pub fn run(login: Login, name: &str, venue: SocketAddr, feed: SocketAddr) -> Outcome {
    let symbol = request::symbol(name).ok_or("a symbol has 1 to 8 characters")?;
    let mut orders = Traders::open(&[venue], login)?;
    let mut feed = Subscriber::open(Subscription::tcp(&[feed]))?;
    let mut book = Book::default();
    let mut position = 0;
    let mut fair = None;
    while !orders.are_down() {
        feed.wait(Duration::from_millis(10));
        if let Err(error) = feed.poll_book(&mut book) {
            eprintln!("no quotes until the next snapshot: {error}");
        }
        orders.poll(&mut |_, change| match *change {
            Change::Reduced { order, by, cause: Cause::Executed { .. }, .. } if order.symbol == symbol => {
                position += sign(order.side) * i64::from(by);
                println!("position {position}");
            }
            Change::Refused { reason, .. } => {
                let text = reason.and_then(RejectReason::from_code).map_or("unknown reason", RejectReason::text);
                eprintln!("quote refused: {text} ({reason:04X?})");
            }
            _ => {}
        })?;
        let mut quotes = Vec::new();
        if let Some((market, terms)) = book.find(name).zip(book.reference_data(name))
            && feed.is_in_sync()
            && market.state == action_state::TRADING
        {
            let tick = i64::from(terms.tick_size);
            let scale = Scale::new(terms.price_decimals, terms.quantity_exponent);
            let size = QUOTE_LOTS * terms.lot_size;
            // A snapshot has no last trade.
            let best = market.best_bid().or(market.best_offer()).map(|it| it.price);
            let first = best.unwrap_or(Price(FIRST_PRICE_TICKS * tick));
            let last = market.last_price.or(fair).unwrap_or(first);
            fair = Some(last);
            for side in [Side::Buy, Side::Sell] {
                if sign(side) * position < POSITION_QUOTES_MAX * i64::from(size) {
                    let price = Price((last.0 / tick - sign(side) * HALF_SPREAD_TICKS) * tick);
                    quotes.push(NewOrder { scale, ..NewOrder::day(side, Quantity(size), symbol, price) });
                }
            }
        }
        orders.quote(0, symbol, &quotes)?;
    }
    Err(format!("order session ended: {:?}", orders.traders()[0].last_end()).into())
}

fn sign(side: Side) -> i64 {
    if side == Side::Buy { 1 } else { -1 }
}
