//! The three books of an instrument, and how a book id encodes them.

use crate::book::pool::Order;
use lockstep_record::Locate;

/// Which of an instrument's books an order is in. Auction-only orders have separate books, whose
/// ids are the locate plus this value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u32)]
pub(crate) enum BookKind {
    /// The continuous book.
    Continuous = 0,
    /// Auction-only orders for the current or the next auction.
    Call = 1 << 20,
    /// On-close orders.
    Close = 2 << 20,
}

const KIND_MASK: u32 = 3 << 20;

const _: () = assert!(crate::state::bounds::INSTRUMENTS_MAX < BookKind::Call as u32);

impl BookKind {
    pub const ALL: [Self; 3] = [Self::Continuous, Self::Call, Self::Close];

    pub const fn book_id(self, instrument: u32) -> u32 {
        instrument | self as u32
    }
}

impl Order {
    /// The instrument of a live order, whichever of its books it is in.
    #[inline(always)]
    pub fn instrument(&self) -> Locate {
        Locate(self.book() & !KIND_MASK)
    }

    /// Which of its instrument's books a live order is in.
    #[inline(always)]
    pub fn book_kind(&self) -> BookKind {
        match self.book() & KIND_MASK {
            0 => BookKind::Continuous,
            book_kind if book_kind == BookKind::Call as u32 => BookKind::Call,
            _ => BookKind::Close,
        }
    }
}
