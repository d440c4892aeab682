//! The evaluator's registers, for 64-bit and for 512-bit numbers. A boolean is the number 0 or 1, and a text is its
//! bytes as an integer.

use crate::number::{Exact, Narrow};
use crate::wide::Wide;

use core::cmp::Ordering;

/// An index into a [`Bank`].
pub(crate) type Register = u8;

pub(crate) const REGISTERS: usize = 1 << Register::BITS;

pub(crate) trait Bank {
    type Number: Exact;

    fn get(&self, register: Register) -> Self::Number;
    fn set(&mut self, register: Register, number: Self::Number);
    fn is_true(&self, register: Register) -> bool;
    /// Only for a register that holds nothing but booleans.
    fn set_bool(&mut self, register: Register, value: bool);

    #[inline(always)]
    fn compare(&self, left: Register, right: Register) -> Option<Ordering> {
        self.get(left).compare(&self.get(right))
    }
}

/// Every [`Register`] is in bounds, and the processor scales it to an address. That saves a fifth of the instructions.
#[derive(Clone)]
pub(crate) struct NarrowBank {
    units: [i64; REGISTERS],
    places: [u32; REGISTERS],
}

impl NarrowBank {
    pub const ZEROS: Self = Self { units: [0; REGISTERS], places: [0; REGISTERS] };
}

impl Bank for NarrowBank {
    type Number = Narrow;

    #[inline(always)]
    fn get(&self, register: Register) -> Narrow {
        Narrow { units: self.units[usize::from(register)], places: self.places[usize::from(register)] }
    }

    #[inline(always)]
    fn set(&mut self, register: Register, number: Narrow) {
        self.units[usize::from(register)] = number.units;
        self.places[usize::from(register)] = number.places;
    }

    #[inline(always)]
    fn is_true(&self, register: Register) -> bool {
        self.units[usize::from(register)] != 0
    }

    #[inline(always)]
    fn set_bool(&mut self, register: Register, value: bool) {
        self.units[usize::from(register)] = value.into();
    }
}

impl Bank for [Wide; REGISTERS] {
    type Number = Wide;

    fn get(&self, register: Register) -> Wide {
        self[usize::from(register)]
    }

    fn set(&mut self, register: Register, number: Wide) {
        self[usize::from(register)] = number;
    }

    fn is_true(&self, register: Register) -> bool {
        self[usize::from(register)].is_true()
    }

    fn set_bool(&mut self, register: Register, value: bool) {
        self.set(register, Wide::new(value.into(), 0));
    }
}
