//! Signed prices, and their conversion to and from the unsigned ticks of an order book.
//!
//! Prices are in units of 10^-`price_decimals` of their instrument. Zero is a price like any other, so "no price" is an
//! [`OptionalPrice`]. Matching calculates with real prices; only the books and the stop trees are offset, by a
//! [`Grid`].

use crate::book::TICK_MAX;
use core::fmt;
use lockstep_record::{Price, Scale};

/// Hard maximum of a limit price, in its instrument's units. It comes from OUCH, and no feature raises it.
pub const PRICE_CEILING: u64 = 1_999_999_900;

// No limit price is a market value.
const _: () = assert!(PRICE_CEILING.cast_signed() < Price::market(Scale::DEFAULT).0);

/// An `Option` of a price in 4 bytes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct OptionalPrice(pub(crate) i32);

impl OptionalPrice {
    pub const NONE: Self = Self(i32::MIN);

    /// `price` must be within ±(2^31 - 1), as every valid price is.
    #[inline(always)]
    pub const fn some(price: i64) -> Self {
        debug_assert!(price.unsigned_abs() <= i32::MAX as u64);
        Self(price as i32)
    }

    #[inline(always)]
    pub fn get(self) -> Option<i64> {
        (self != Self::NONE).then_some(i64::from(self.0))
    }

    /// This price if there is one, else `other`.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        if self == Self::NONE { other } else { self }
    }
}

impl Default for OptionalPrice {
    fn default() -> Self {
        Self::NONE
    }
}

impl fmt::Debug for OptionalPrice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.get().fmt(f)
    }
}

/// The prices of an instrument: `origin + tick × tick_size`, at most `PRICE_CEILING` above the origin.
///
/// Tick 0 is never a limit, because market sells rest there in an auction. So every instrument has a range of the same
/// width, and `price_min` moves it down.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Grid {
    pub tick_size: u32,
    /// The price of tick 0, one tick below the lowest valid price: 0, or a negative multiple of the tick size.
    pub origin: i32,
}

impl Grid {
    /// `price_min` is `None` for an instrument with only positive prices. Returns `None` if it is not valid.
    pub fn new(tick_size: u32, price_min: Option<i32>) -> Option<Self> {
        let origin = match price_min {
            None => 0,
            Some(..=0) => price_min?.checked_sub_unsigned(tick_size)?,
            Some(_) => return None,
        };
        Some(Self { tick_size, origin }).filter(|grid| grid.is_legal())
    }

    /// Returns whether the origin is on a tick and the range reaches zero.
    pub fn is_legal(self) -> bool {
        let depth = self.origin.unsigned_abs();
        self.origin <= 0 && u64::from(depth) <= PRICE_CEILING && depth.is_multiple_of(self.tick_size)
    }

    /// Returns whether zero, and possibly negative prices, are valid.
    #[inline(always)]
    pub fn is_signed(self) -> bool {
        self.origin != 0
    }

    /// The argument of [`Self::new`].
    pub fn price_min(self) -> Option<i32> {
        self.is_signed().then(|| self.price(1) as i32)
    }

    /// The highest tick of a valid price.
    pub fn tick_max(self) -> u32 {
        (PRICE_CEILING / u64::from(self.tick_size)) as u32
    }

    #[inline(always)]
    pub fn price(self, tick: u32) -> i64 {
        i64::from(tick) * i64::from(self.tick_size) + i64::from(self.origin)
    }

    /// The highest tick that is not above `price`, limited to `0..=TICK_MAX`.
    pub fn tick(self, price: i64) -> u32 {
        let height = price.saturating_sub(self.origin.into()).max(0);
        (height / i64::from(self.tick_size)).min(TICK_MAX.into()) as u32
    }

    /// The lowest tick that is not below `price`, limited to `0..=TICK_MAX`.
    pub fn tick_up(self, price: i64) -> u32 {
        self.tick(price.saturating_add(i64::from(self.tick_size) - 1))
    }

    /// The absolute price of a tick, which notional limits count.
    #[inline(always)]
    pub fn magnitude(self, tick: u32) -> u64 {
        self.price(tick).unsigned_abs()
    }

    /// The distance of a price from the origin. For a price below the origin it wraps to more than `PRICE_CEILING`, so
    /// one comparison checks both ends of the range.
    #[inline(always)]
    pub fn height(self, price: i64) -> u64 {
        price.wrapping_sub(self.origin.into()).cast_unsigned()
    }

    /// Returns whether a price is within the range and on a tick.
    pub fn contains(self, price: i64) -> bool {
        let height = self.height(price);
        (1..=PRICE_CEILING).contains(&height) && height.is_multiple_of(self.tick_size.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn price_min_moves_the_range_without_widening_it() {
        for (price_min, lowest, highest) in [
            (None, 100, 1_999_999_900),
            (Some(0), 0, 1_999_999_800),
            (Some(-5_000_000), -5_000_000, 1_994_999_800),
            (Some(-1_999_999_800), -1_999_999_800, 0),
        ] {
            let grid = Grid::new(100, price_min).unwrap();
            assert_eq!(grid.price_min(), price_min);
            assert_eq!((grid.price(1), grid.price(grid.tick_max())), (lowest, highest));
            assert!(grid.contains(lowest) && grid.contains(highest));
            let wrapped = lowest + (1 << 32);
            for price in [lowest - 100, lowest + 1, highest + 100, wrapped, i64::MIN, i64::MAX] {
                assert!(!grid.contains(price), "{price}");
            }
            assert_eq!((grid.tick(lowest + 1), grid.tick_up(lowest + 1)), (1, 2));
            assert_eq!((grid.tick_up(i64::MIN), grid.tick_up(i64::MAX)), (0, TICK_MAX));
        }
        for price_min in [100, -50, -1_999_999_900, i32::MIN] {
            assert_eq!(Grid::new(100, Some(price_min)), None, "{price_min}");
        }
    }
}
