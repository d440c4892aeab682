//! Views return a limited number of entries.

use crate::common::*;
use lockstep_record::*;

#[test]
fn depth_beyond_a_price_visits_a_limited_number_of_orders() {
    let mut driver = venue();
    let mut number = 0;
    for (price, count) in [(10_000, 5), (9_900, 3), (9_800, 1)] {
        for _ in 0..count {
            number += 1;
            driver.send(&[command(1, 1, enter(number, b'B', 7, price))]);
        }
    }
    let machine = &driver.machine;
    let levels_after = |behind: Option<i64>, orders_max| -> Vec<(i64, u64, Option<u32>)> {
        let levels = machine.depth_after(InstrumentId(1), Side::Buy, behind.map(Price), orders_max);
        levels.map(|level| (level.price.0, level.quantity, level.order_count)).collect()
    };
    let all = [(10_000, 35, Some(5)), (9_900, 21, Some(3)), (9_800, 7, Some(1))];
    assert_eq!(levels_after(None, 9), all);
    assert_eq!(levels_after(None, 8), all[..2], "the scan uses its whole budget");
    assert_eq!(levels_after(None, 7), all[..1], "a level is counted in full or omitted");
    assert_eq!(levels_after(None, 4), [(10_000, 35, None)], "the first level is always returned");
    assert_eq!(levels_after(None, 0), []);
    assert_eq!(levels_after(Some(10_000), 9), all[1..]);
    assert_eq!(levels_after(Some(9_950), 9), all[1..], "no level at this price");
    assert_eq!(levels_after(Some(i64::MAX), 9), all);
    assert_eq!(levels_after(Some(0), 9), []);
    let asks = |behind| machine.depth_after(InstrumentId(1), Side::Sell, Some(Price(behind)), 9);
    assert_eq!(asks(0).count() + asks(i64::MAX).count(), 0);
    let nothing = machine.depth_after(InstrumentId(99), Side::Buy, None, 9);
    assert_eq!(nothing.count(), 0, "no such instrument");
    assert_eq!(machine.position(FirmId(0), InstrumentId(0)), None);
}
