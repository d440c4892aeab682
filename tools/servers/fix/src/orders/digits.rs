//! Prints decimals without allocating. A report has five or more, so this is much of its cost.

use lockstep_record::{Quantity, Scale};

/// A sign, 19 digits, and up to nine zeros after them or a point among them.
const LENGTH_MAX: usize = 32;

/// The shortest exact text of a decimal.
pub struct Digits {
    bytes: [u8; LENGTH_MAX],
    start: usize,
}

impl Digits {
    pub fn price(units: i64, scale: Scale) -> Self {
        Self::new(units, scale.price_exponent())
    }

    pub fn quantity(units: Quantity, scale: Scale) -> Self {
        Self::new(units.into(), scale.quantity_exponent())
    }

    /// `units` × 10^`exponent`, for an exponent from -18 to 9.
    pub fn new(units: i64, exponent: i8) -> Self {
        let mut this = Self { bytes: [b'0'; LENGTH_MAX], start: LENGTH_MAX };
        let mut rest = units.unsigned_abs();
        if exponent > 0 && rest != 0 {
            this.start -= usize::from(exponent.unsigned_abs());
        }
        for place in exponent..0 {
            if this.start < LENGTH_MAX || !rest.is_multiple_of(10) {
                this.prepend(b'0' + (rest % 10) as u8);
                if place == -1 {
                    this.prepend(b'.');
                }
            }
            rest /= 10;
        }
        loop {
            this.prepend(b'0' + (rest % 10) as u8);
            rest /= 10;
            if rest == 0 {
                break;
            }
        }
        if units < 0 {
            this.prepend(b'-');
        }
        this
    }

    fn prepend(&mut self, byte: u8) {
        self.start -= 1;
        self.bytes[self.start] = byte;
    }
}

impl AsRef<[u8]> for Digits {
    fn as_ref(&self) -> &[u8] {
        &self.bytes[self.start..]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_runtime::notation::Decimal;

    #[test]
    fn equals_the_notation_of_the_other_tools() {
        for units in [0, 1, -1, 10, 1_012_500, -500, 1_000_000_007, i64::MAX, i64::MIN] {
            for exponent in -18..=9 {
                let expected = Decimal::new(units.into(), exponent).trimmed().to_string();
                assert_eq!(str::from_utf8(Digits::new(units, exponent).as_ref()), Ok(&*expected));
            }
        }
    }
}
