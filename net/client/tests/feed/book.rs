//! The book, against ITCH messages written by hand from the specification.

use lockstep_client::feed::{Book, BookError, FeedEvent, Trade, Update};
use lockstep_client::{Price, Side};
use lockstep_record::{MatchNumber, OrderReference, Quantity, Scale};
use lockstep_wire::itch::{ItchError, scale_field};

const AAPL: (u16, &[u8; 8]) = (1, b"AAPL    ");
const POWER: (u16, &[u8; 8]) = (2, b"POWER   ");

type Instrument = (u16, &'static [u8; 8]);

fn message(message_type: u8, locate: u16, fields: &[&[u8]]) -> Vec<u8> {
    let header = [&[message_type][..], &locate.to_be_bytes(), &[0; 8]];
    [header.concat(), fields.concat()].concat()
}

fn directory((locate, symbol): Instrument, scale: u32) -> Vec<u8> {
    let lot = 1u32.to_be_bytes();
    let scale = scale.to_be_bytes();
    let fields: &[&[u8]] = &[symbol, b"  ", &lot, &[b' '; 9], &scale, b"N"];
    message(b'R', locate, fields)
}

fn add((locate, symbol): Instrument, order: u64, side: u8, quantity: u32, price: i32) -> Vec<u8> {
    let order = order.to_be_bytes();
    let quantity = quantity.to_be_bytes();
    let fields: &[&[u8]] = &[&order, &[side], &quantity, symbol, &price.to_be_bytes()];
    message(b'A', locate, fields)
}

/// `rest` has the fields after the quantity.
fn reduce(message_type: u8, order: u64, quantity: u32, rest: &[&[u8]]) -> Vec<u8> {
    let fields: &[&[u8]] = &[&order.to_be_bytes(), &quantity.to_be_bytes(), &rest.concat()];
    message(message_type, 1, fields)
}

fn replace(old: u64, new: u64, quantity: u32, price: i32) -> Vec<u8> {
    let old = old.to_be_bytes();
    let new = new.to_be_bytes();
    let fields: &[&[u8]] = &[&old, &new, &quantity.to_be_bytes(), &price.to_be_bytes()];
    message(b'U', 1, fields)
}

fn delete(locate: u16, order: u64) -> Vec<u8> {
    message(b'D', locate, &[&order.to_be_bytes()])
}

/// AAPL has the bids 2 and 3 at 101 and 1 at 100, and the offers 5 at 102 and 4 at 103, of 10 each.
fn book() -> Book {
    let mut book = Book::default();
    let signed = scale_field(Scale::new(2, -1).unwrap(), true);
    book.apply(&directory(AAPL, 1)).unwrap();
    book.apply(&directory(POWER, signed)).unwrap();
    for (order, (side, price)) in (1..).zip(b"BBBSS".iter().zip([100, 101, 101, 103, 102])) {
        book.apply(&add(AAPL, order, *side, 10, price)).unwrap();
    }
    book
}

fn queue(book: &Book, symbol: &str, side: Side) -> Vec<(u64, u32)> {
    let orders = book.find(symbol).unwrap().orders(side);
    orders.map(|it| (it.reference.0, it.quantity.0)).collect()
}

fn levels(update: Update) -> Vec<(i64, u64, usize)> {
    let levels = update.levels().map(|it| it.level);
    levels.map(|it| (it.price.0, it.quantity, it.order_count)).collect()
}

#[test]
fn reduction_keeps_priority_and_replacement_loses_it() {
    let mut book = book();
    assert_eq!(queue(&book, "AAPL", Side::Sell), [(5, 10), (4, 10)]);
    let mut apply = |message: Vec<u8>| levels(book.apply(&message).unwrap());
    assert_eq!(apply(replace(2, 6, 7, 101)), [(101, 17, 2)]);
    assert_eq!(apply(reduce(b'X', 3, 4, &[])), [(101, 13, 2)]);
    assert_eq!(apply(replace(5, 7, 1, 103)), [(102, 0, 0), (103, 11, 2)]);
    assert_eq!(apply(delete(1, 4)), [(103, 1, 1)]);
    assert_eq!(queue(&book, "AAPL", Side::Buy), [(3, 6), (6, 7), (1, 10)]);
    let apple = book.instrument(1).unwrap();
    let best = [apple.best_bid(), apple.best_offer()].map(|it| it.unwrap().price.0);
    assert_eq!((best, book.order_count()), ([101, 103], 4));
}

#[test]
fn each_trade_is_counted_once() {
    let mut book = book();
    let number = 9u64.to_be_bytes();
    let price = 99i32.to_be_bytes();
    let maker = Some((OrderReference(2), Side::Buy));
    let hidden: &[&[u8]] = &[&[0; 8], b"B", &[0, 0, 0, 5], AAPL.1, &price, &number];
    let cross = |volume: u64| [&volume.to_be_bytes()[..], AAPL.1, &price, &number, b"O"].concat();
    for (message, expected) in [
        (reduce(b'E', 2, 3, &[&number]), Some((101, 3, maker))),
        (reduce(b'C', 2, 2, &[&number, b"Y", &price]), Some((99, 2, maker))),
        (reduce(b'C', 2, 5, &[&number, b"N", &price]), None),
        (message(b'Q', 1, &[&cross(5)]), Some((99, 5, None))),
        (message(b'Q', 1, &[&cross(0)]), None),
        (message(b'P', 1, hidden), Some((99, 5, None))),
    ] {
        let expected = expected.map(|(price, quantity, maker)| Trade {
            match_number: MatchNumber(9),
            price: Price(price),
            quantity,
            maker,
        });
        assert_eq!(book.apply(&message).unwrap().trade, expected);
    }
    assert_eq!(queue(&book, "AAPL", Side::Buy), [(3, 10), (1, 10)]);
    for (broken, last_price) in [(8u64, Some(Price(99))), (9, None)] {
        book.apply(&message(b'B', 1, &[&broken.to_be_bytes()])).unwrap();
        assert_eq!(book.find("AAPL").unwrap().last_price, last_price);
    }
}

#[test]
fn negative_and_zero_prices_sort_like_others() {
    let mut book = book();
    for (order, price) in [(11, -525), (12, 0), (13, -1), (14, 3)] {
        book.apply(&add(POWER, order, b'B', 1, price)).unwrap();
    }
    let power = book.find("POWER").unwrap();
    let prices: Vec<_> = power.levels(Side::Buy).map(|it| it.price.0).collect();
    assert_eq!(prices, [3, 0, -1, -525]);
    assert_eq!(Some(power.scale), Scale::new(2, -1));
}

#[test]
fn locates_and_symbols_are_reused() {
    let mut book = book();
    book.apply(&directory(AAPL, 1)).unwrap();
    assert_eq!(book.order_count(), 5, "a roll repeats the directory");
    book.apply(&directory((2, b"RAIN    "), 1)).unwrap();
    assert!(book.find("POWER").is_none());
    assert_eq!(book.find("RAIN").unwrap().scale, Scale::DEFAULT);
    book.apply(&directory((3, b"RAIN    "), 1)).unwrap();
    let locates: Vec<_> = book.instruments().map(|it| it.locate).collect();
    assert_eq!((locates, book.find("RAIN").unwrap().locate), (vec![1, 3], 3));
}

#[test]
fn inconsistent_message_is_an_error_and_changes_nothing() {
    use BookError::{DuplicateOrder, InUse, Malformed, UnknownLocate, UnknownOrder, WrongInstrument};
    let field = |field, value| BookError::Field { field, value };
    let overdrawn = BookError::Overdrawn { order: OrderReference(1), by: Quantity(11), displayed: Quantity(10) };
    let mut book = book();
    let before = format!("{book:?}");
    for (message, error) in [
        (vec![], Malformed(ItchError::Empty)),
        (add((7, AAPL.1), 9, b'B', 1, 1), UnknownLocate(7)),
        (add((2, AAPL.1), 9, b'B', 1, 1), WrongInstrument(2)),
        (add(AAPL, 1, b'B', 1, 1), DuplicateOrder(OrderReference(1))),
        (add(AAPL, 9, b'T', 1, 1), field("side", 84)),
        (add(AAPL, 9, b'B', 0, 1), field("quantity", 0)),
        (add(AAPL, 9, b'B', 1, -1), field("price", -1)),
        (delete(1, 9), UnknownOrder(OrderReference(9))),
        (delete(2, 1), WrongInstrument(2)),
        (reduce(b'X', 1, 11, &[]), overdrawn),
        (reduce(b'E', 1, 11, &[&[0; 8]]), overdrawn),
        (replace(1, 2, 1, 1), DuplicateOrder(OrderReference(2))),
        (directory((1, b"RAIN    "), 1), InUse(1)),
        (directory((2, AAPL.1), 1), InUse(1)),
        (directory(AAPL, 0x5502_0000), InUse(1)),
        (directory(POWER, 0x55FF_0000), field("scale", 0x55FF_0000)),
    ] {
        assert_eq!(book.apply(&message), Err(error));
        assert_eq!(format!("{book:?}"), before, "{error}");
    }
}

#[test]
fn nothing_survives_a_reset() {
    let mut book = book();
    let reset = FeedEvent::Reset { session: *b"  20261217", next_number: 1 };
    assert_eq!(book.handle_event(&reset), Ok(None));
    assert_eq!((book.order_count(), book.instruments().count()), (0, 0));
}
