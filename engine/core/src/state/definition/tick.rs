//! Tick tables: the prices that an instrument allows, by price band.
//!
//! The instrument's own tick size applies below the first band. It is the smallest one, divides the tick size of every
//! band, and is the unit of the order book. A price that does not fit its band is rejected at entry, so the book needs
//! no bands. A new table does not affect resting orders. Bands apply to the absolute price, so the table is symmetric
//! around zero.

use crate::table::{Progress, grow_in_steps};
use alloc::vec::Vec;
use lockstep_record::{Locate, PartTag, Record};

/// Highest number of bands above the lowest one. The widest tables in use have 19.
pub const TICK_BANDS_MAX: usize = 20;

/// The tick size from a price up to the next band.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TickBand {
    pub from_price: u32,
    pub tick_size: u32,
}

/// The bands of an instrument, by price.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct TickTable {
    pub bands: [TickBand; TICK_BANDS_MAX],
    pub count: u8,
}

impl TickTable {
    pub fn bands(&self) -> &[TickBand] {
        &self.bands[..usize::from(self.count)]
    }

    /// The table in an instrument's definition. `None` if the definition is not valid.
    pub fn read(record: &Record<'_>, tick_size: u32, price_max: u64) -> Option<Self> {
        let mut table = Self::default();
        for part in record.parts().filter(|part| part.tag == PartTag::TICK_BAND) {
            let value = part.u64()?;
            let band = TickBand { from_price: value as u32, tick_size: (value >> 32) as u32 };
            *table.bands.get_mut(usize::from(table.count))? = band;
            table.count += 1;
        }
        table.is_legal(tick_size, price_max).then_some(table)
    }

    /// Returns whether the bands have ascending legal prices and the smallest tick divides all their tick sizes.
    pub fn is_legal(&self, tick_size: u32, price_max: u64) -> bool {
        let mut last = 0;
        self.bands().iter().all(|band| {
            let ascends = band.from_price > last && u64::from(band.from_price) <= price_max;
            last = band.from_price;
            ascends && band.tick_size != 0 && band.tick_size.is_multiple_of(tick_size)
        })
    }

    /// Returns whether the tick size of its band allows a price. The price must be a multiple of the smallest tick.
    pub fn allows(&self, price: i64) -> bool {
        self.allows_absolute(price.unsigned_abs())
    }

    fn allows_absolute(&self, price: u64) -> bool {
        let band = self.bands().iter().rfind(|band| price >= u64::from(band.from_price));
        band.is_none_or(|band| price.is_multiple_of(u64::from(band.tick_size)))
    }

    /// The nearest allowed price that is not above (`down`) or not below `price`, a multiple of the smallest tick.
    pub fn nearest(&self, price: i64, smallest: u32, down: bool) -> i64 {
        let towards_zero = down != (price < 0);
        let nearest = self.nearest_absolute(price.unsigned_abs(), smallest.into(), towards_zero);
        nearest.cast_signed() * price.signum()
    }

    fn nearest_absolute(&self, mut price: u64, smallest: u64, down: bool) -> u64 {
        // Each iteration rounds the price within its band or leaves the band, so there are at most
        // two per band.
        while !self.allows_absolute(price) {
            let is_here = |band: &&TickBand| price >= u64::from(band.from_price);
            let Some(band) = self.bands().iter().rfind(is_here) else {
                break;
            };
            let (from, tick) = (u64::from(band.from_price), u64::from(band.tick_size));
            let fitted = price - price % tick;
            price = match down {
                false => fitted + tick,
                true if fitted >= from => fitted,
                // Below the band another tick applies.
                true => (from - 1) - (from - 1) % smallest,
            };
        }
        price
    }
}

/// By locate.
#[derive(Debug)]
pub(crate) struct TickTables {
    tables: Vec<TickTable>,
}

impl TickTables {
    pub fn new() -> Self {
        Self { tables: Vec::new() }
    }

    pub fn grow(&mut self, instruments_max: u32, progress: Progress<'_>) {
        let length = instruments_max as usize + 1;
        grow_in_steps(&mut self.tables, length, TickTable::default(), progress);
    }

    pub fn get(&self, id: Locate) -> &TickTable {
        &self.tables[id.0 as usize]
    }

    pub fn get_mut(&mut self, id: Locate) -> &mut TickTable {
        &mut self.tables[id.0 as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares with a tick-by-tick search.
    #[test]
    fn nearest_matches_linear_search() {
        let mut table = TickTable::default();
        for (at, (from_price, tick_size)) in [(105, 10), (1_012, 25), (1_500, 100)].iter().enumerate() {
            table.bands[at].from_price = *from_price;
            table.bands[at].tick_size = *tick_size;
        }
        table.count = 3;
        for start in (-2_500..2_500).step_by(5) {
            let mut up = start;
            while !table.allows(up) {
                up += 5;
            }
            assert_eq!(table.nearest(start, 5, false), up, "up from {start}");
            let mut down = start;
            while !table.allows(down) {
                down -= 5;
            }
            assert_eq!(table.nearest(start, 5, true), down, "down from {start}");
        }
    }

    #[test]
    fn the_highest_band_at_or_below_a_price_decides() {
        let mut table = TickTable::default();
        let bands = [(10_000, 100), (50_000, 500)];
        for (band, (from_price, tick_size)) in table.bands.iter_mut().zip(bands) {
            *band = TickBand { from_price, tick_size };
        }
        table.count = 2;
        let cases = [
            (1, true),
            (9_999, true),
            (10_000, true),
            (10_050, false),
            (49_900, true),
            (50_000, true),
            (50_100, false),
            (1_999_999_500, true),
            (1_999_999_900, false),
        ];
        for (price, allowed) in cases {
            assert_eq!(table.allows(price), allowed, "{price}");
        }
        assert!(table.is_legal(1, 2_000_000_000) && table.is_legal(100, 2_000_000_000));
        assert!(!table.is_legal(200, 2_000_000_000) && !table.is_legal(1, 49_999));
        table.bands.swap(0, 1);
        assert!(!table.is_legal(1, 2_000_000_000));
    }
}
