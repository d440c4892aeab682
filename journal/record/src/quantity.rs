//! Arithmetic on [`Quantity`]. Overflow behaves as it does for `u32`.

use crate::Quantity;
use core::ops::{Add, AddAssign, Sub, SubAssign};

impl Quantity {
    /// The open quantity of an order that is no longer live.
    pub const ZERO: Self = Self(0);

    /// Returns whether the quantity is 0.
    #[inline(always)]
    pub const fn is_zero(self) -> bool {
        self.0 == 0
    }

    /// Returns whether the quantity is a whole number of lots.
    #[inline(always)]
    pub const fn is_multiple_of(self, lot_size: Self) -> bool {
        self.0.is_multiple_of(lot_size.0)
    }

    /// The sum, or `u32::MAX` units if it overflows.
    #[inline(always)]
    #[must_use]
    pub const fn saturating_add(self, other: Self) -> Self {
        Self(self.0.saturating_add(other.0))
    }

    /// The difference, or `None` if `other` is larger.
    #[inline(always)]
    pub fn checked_sub(self, other: Self) -> Option<Self> {
        self.0.checked_sub(other.0).map(Self)
    }

    /// The difference, or zero if `other` is larger.
    #[inline(always)]
    #[must_use]
    pub const fn saturating_sub(self, other: Self) -> Self {
        Self(self.0.saturating_sub(other.0))
    }
}

impl Add for Quantity {
    type Output = Self;

    #[inline(always)]
    fn add(self, other: Self) -> Self {
        Self(self.0 + other.0)
    }
}

impl Sub for Quantity {
    type Output = Self;

    #[inline(always)]
    fn sub(self, other: Self) -> Self {
        Self(self.0 - other.0)
    }
}

impl AddAssign for Quantity {
    #[inline(always)]
    fn add_assign(&mut self, other: Self) {
        self.0 += other.0;
    }
}

impl SubAssign for Quantity {
    #[inline(always)]
    fn sub_assign(&mut self, other: Self) {
        self.0 -= other.0;
    }
}

/// Sums of quantities, positions and notionals are wider integers.
macro_rules! widen {
    ($($wide:ty),*) => {$(
        impl From<Quantity> for $wide {
            #[inline(always)]
            fn from(quantity: Quantity) -> Self {
                quantity.0.into()
            }
        }
    )*};
}
widen!(u64, i64, u128, i128);
