//! The feature `live_prices`: its refusals, full capacities and images. `scenarios/live-prices.txt` has its rules.

use crate::common::*;
use lockstep_record::command::CommitDefinition;
use lockstep_record::event::Refusal;
use lockstep_record::*;

const AAAA: InstrumentId = InstrumentId(1);

fn define(tick_size: u32) -> Command {
    define_instrument(1, b"AAAA    ", tick_size, 1)
}

fn with_floor(price_min: i32) -> Command {
    define(100).option(PartTag::PRICE_MIN, price_min.to_le_bytes())
}

#[test]
fn a_grid_that_an_order_does_not_fit_is_refused() {
    for (order, misfit) in [
        ("B 1 AAAA @10100", define(200)),
        ("S 1 AAAA @1999999900 cross=C", with_floor(0)),
        ("S 1 AAAA @market stop=10100", define(200)),
        ("B 1 AAAA @market stop=1999999900", with_floor(0)),
        ("S 1 AAAA @10100 stop=10000", define(200)),
        ("S 1 AAAA @market stop=10000 stop-kind=T trail=100", define(200)),
        ("B 1 AAAA @10100 hidden price-type=M", define(200)),
        ("B 1 AAAA @market hidden price-type=R peg-offset=-100", define(200)),
    ] {
        let mut driver = venue();
        let Ok(script::Line::Command(command)) = script::parse(&format!("1 enter #1 {order}")) else {
            panic!("{order}")
        };
        driver.send(&[Command { epoch: 1, ..command }]);
        assert_eq!(refusal(&mut driver, define(50)), Some(Refusal::LiveOrders), "{order}");
        driver.send(&[activate("live_prices", 1)]);
        assert_eq!(refusal(&mut driver, misfit), Some(Refusal::OrdersOffGrid), "{order}");
        assert_eq!(refusal(&mut driver, define(50)), None, "{order}");
    }
    assert!(Refusal::LiveOrders.text().contains("live_prices"));
}

/// Neighbouring levels share storage, and on a finer tick each needs its own. Both records of the commit are checked
/// against the grid from before it.
#[test]
fn a_commit_changes_the_grid_of_a_full_book_twice() {
    let mut driver = venue();
    driver.send(&[activate("live_prices", 1)]);
    let bid = |number: u32| command(1, 1, enter(number, b'B', 1, 10_000 + i64::from(number % 32) * 100));
    driver.send(&(1..=64).map(bid).collect::<Vec<_>>());
    assert!(lines(&driver.send(&[bid(65)]))[0].contains("rejected"));
    let orders = |driver: &Driver| driver.machine.displayed_orders(AAAA, Side::Buy).collect::<Vec<_>>();
    let before = orders(&driver);
    let commit = CommitDefinition { revision: driver.machine.definition_revision().0, records: 2, _reserved: 0 };
    let staged = |command: Command, at: u32| command.option(PartTag::STAGED, at.to_le_bytes());
    driver.send(&[staged(define(1), 0), staged(with_floor(-500), 1)]);
    assert_eq!(refusal(&mut driver, operator(commit)), None);
    assert_eq!(driver.machine.instrument(AAAA).unwrap().price_min, Some(-500));
    assert_eq!((before.len(), orders(&driver)), (64, before));
    driver.reload().unwrap();
}

/// A node that started from a snapshot lacks the prices of trades from before the activation, so no node may use them.
#[test]
fn only_prices_since_the_activation_are_restored() {
    for (activated_at, restored) in [(1, Some(10_000)), (2, None)] {
        let mut driver = venue();
        driver.send(&[risk_bounds(8, 8, 0)]);
        for (number, price) in [(1, 10_000), (2, 100)] {
            if number == activated_at {
                driver.send(&[activate("live_prices", 1)]);
            }
            driver.send(&[command(1, 1, enter(number, b'B', 1, price)), command(2, 1, enter(number, b'S', 1, price))]);
        }
        let mut loaded = driver.copy();
        for driver in [&mut driver, &mut loaded] {
            driver.send(&[break_trade(2)]);
            assert_eq!(driver.machine.statistics(AAAA).unwrap().last_price.get(), restored);
        }
        assert_eq!(driver.machine.state_hash(), loaded.machine.state_hash());
    }
}
