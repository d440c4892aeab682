//! Decimals of 512 bits, for an evaluation that overflows 64. The checker admits only expressions that fit
//! (`Bound::fits`), so no operation here checks for overflow.

use crate::number::{Exact, Number, POWERS_OF_TEN};
use core::cmp::Ordering;

const LIMBS: usize = 8;

/// `limbs` × 10^-`places`. The limbs are in two's complement, the least significant first.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Wide {
    limbs: [u64; LIMBS],
    places: u32,
}

impl Wide {
    pub fn new(units: i128, places: u32) -> Self {
        let mut limbs = [if units < 0 { u64::MAX } else { 0 }; LIMBS];
        (limbs[0], limbs[1]) = (units as u64, (units >> 64) as u64);
        Self { limbs, places }
    }

    pub fn is_true(&self) -> bool {
        self.limbs[0] != 0
    }

    /// The nearest number toward zero that the state can hold.
    pub fn to_number(self) -> Number {
        let sign = if self.is_negative() { -1 } else { 1 };
        let mut magnitude = if self.is_negative() { self.negative() } else { self };
        loop {
            let [low, high, rest @ ..] = magnitude.limbs;
            if let (Ok(units), Ok(places)) =
                (i128::try_from((u128::from(high) << 64) | u128::from(low)), u8::try_from(magnitude.places))
                && rest == [0; LIMBS - 2]
                && let Some(number) = Number::new(sign * units, places)
            {
                return number;
            }
            if magnitude.places == 0 {
                return Number::trimmed(sign * Number::UNITS_MAX, 0);
            }
            magnitude.drop_last_place();
        }
    }

    /// The number must not be negative.
    fn drop_last_place(&mut self) {
        let mut remainder = 0;
        for limb in self.limbs.iter_mut().rev().skip_while(|limb| **limb == 0) {
            let dividend = (remainder << 64) | u128::from(*limb);
            *limb = (dividend / 10) as u64;
            remainder = dividend % 10;
        }
        self.places -= 1;
    }

    fn negative(mut self) -> Self {
        let mut carry = true;
        for limb in &mut self.limbs {
            (*limb, carry) = (!*limb).overflowing_add(carry.into());
        }
        self
    }

    /// The same value with at least `places` decimal places.
    fn extended(mut self, places: u32) -> Self {
        while self.places < places {
            let step = (places - self.places).min(POWERS_OF_TEN.len() as u32 - 1);
            let factor = POWERS_OF_TEN[step as usize].unsigned_abs();
            let mut carry = 0;
            for limb in &mut self.limbs {
                (*limb, carry) = limb.carrying_mul(factor, carry);
            }
            self.places += step;
        }
        self
    }
}

impl Exact for Wide {
    fn sum(&self, other: &Self) -> Option<Self> {
        let mut sum = self.extended(other.places);
        let mut carry = false;
        for (limb, addend) in sum.limbs.iter_mut().zip(other.extended(self.places).limbs) {
            (*limb, carry) = limb.carrying_add(addend, carry);
        }
        Some(sum)
    }

    fn difference(&self, other: &Self) -> Option<Self> {
        self.sum(&other.negative())
    }

    /// Modulo 2^512, the product of two's complements is the two's complement of the product.
    fn product(&self, other: &Self) -> Option<Self> {
        let mut limbs = [0; LIMBS];
        for (shift, left) in self.limbs.into_iter().enumerate().filter(|(_, left)| *left != 0) {
            let mut carry = 0;
            for (limb, right) in limbs[shift..].iter_mut().zip(other.limbs) {
                (*limb, carry) = left.carrying_mul_add(right, *limb, carry);
            }
        }
        Some(Self { limbs, places: self.places + other.places })
    }

    fn negated(&self) -> Option<Self> {
        Some(self.negative())
    }

    fn compare(&self, other: &Self) -> Option<Ordering> {
        let difference = self.difference(other)?;
        Some(if difference.is_negative() { Ordering::Less } else { difference.limbs.cmp(&[0; LIMBS]) })
    }

    fn is_negative(&self) -> bool {
        self.limbs[LIMBS - 1].cast_signed() < 0
    }
}
