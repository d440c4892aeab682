//! The limits of the public order book. `bench/dev/src/workload/generate.rs` compares it with a reference book on long
//! streams.

use lockstep_core::book::{BookCapacity, BookError, LiveOrder, OrderBook, OrderKey, Side, Trade};
use lockstep_record::Quantity;

/// A refused operation leaves the book as it was.
#[test]
fn the_book_refuses_what_it_cannot_hold() {
    let mut book = OrderBook::new(BookCapacity { orders_max: 2, levels_max: 1 });
    let mut silent = |_: &Trade| panic!("nothing trades here");
    let key = |number| OrderKey { owner: u32::MAX, number };
    assert_eq!(book.add(key(0), Side::Buy, 5, Quantity(1), &mut silent), Err(BookError::Zero));
    assert_eq!(book.add(key(1), Side::Buy, 5, Quantity::ZERO, &mut silent), Err(BookError::Zero));
    assert_eq!(book.add(key(1), Side::Buy, 1 << 31, Quantity(1), &mut silent), Err(BookError::Tick(1 << 31)));
    assert_eq!(book.add(key(u32::MAX), Side::Buy, 5, Quantity(7), &mut silent), Ok(Quantity(7)));
    assert_eq!(book.add(key(2), Side::Buy, 6, Quantity(1), &mut silent), Err(BookError::LevelsFull));
    assert_eq!(book.replace(key(3), key(4), 6, Quantity(1), &mut silent), Err(BookError::NotLive));
    assert_eq!(book.add(key(2), Side::Buy, 5, Quantity(1), &mut silent), Ok(Quantity(1)));
    assert_eq!(book.add(key(3), Side::Buy, 5, Quantity(1), &mut silent), Err(BookError::OrdersFull));
    assert_eq!(book.replace(key(2), key(3), 6, Quantity(1), &mut silent), Err(BookError::LevelsFull));
    assert_eq!(book.reduce(key(2), Quantity(1)), Ok(Quantity::ZERO));
    assert_eq!(book.reduce(key(u32::MAX), Quantity(3)), Ok(Quantity(4)));
    assert_eq!(book.reduce(key(u32::MAX), Quantity::ZERO), Ok(Quantity(3)));
    assert_eq!(book.cancel(key(u32::MAX)), None);
    assert_eq!(book.replace(key(2), key(3), (1 << 31) - 1, Quantity(9), &mut silent), Ok(Quantity(9)));
    assert_eq!(book.depth(Side::Buy).collect::<Vec<_>>(), [((1 << 31) - 1, 9, 1)]);
    let rests = LiveOrder { side: Side::Buy, tick: (1 << 31) - 1, quantity: Quantity(9) };
    assert_eq!(book.order(key(3)), Some(rests));
    book.check_invariants().unwrap();
}
