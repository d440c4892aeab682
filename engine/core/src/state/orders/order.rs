//! The fields of an order that the book does not need, but events and `matching` do.

use crate::table::NONE;
use lockstep_record::FirmId;
use lockstep_record::ouch::{
    BLANK, CrossType, OrderCapacity, OrderDisplay, OrderSide, TimeInForce, customer, flag, post_only, self_trade,
};

/// The cold half of a live order. It has the same slot index as the hot half in the pool.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub(crate) struct Detail {
    /// Order reference. Each replacement gets a new one.
    pub reference: u64,
    /// Next order in its session's list.
    pub next: u32,
    /// Previous order in its session's list.
    pub prev: u32,
    pub client_order_id: [u8; 14],
    pub firm: u16,
    /// OUCH GroupID; 0 = none.
    pub group_id: u16,
    /// Bit set (`KEPT_*`) of the inheritable options that the client specified.
    pub kept: u8,
    pub side: OrderSide,
    pub time_in_force: TimeInForce,
    pub display: OrderDisplay,
    pub capacity: OrderCapacity,
    pub cross_type: CrossType,
    pub options: PackedOptions,
    /// Index of its extension, or `NONE`.
    pub extension: u32,
}

const _: () = assert!(size_of::<Detail>() == 48);

/// The content of an unused slot. Its letters have no meaning.
pub(crate) const FREE_DETAIL: Detail = Detail {
    reference: 0,
    next: NONE,
    prev: NONE,
    client_order_id: [b' '; 14],
    firm: 0,
    group_id: 0,
    kept: 0,
    side: OrderSide::Buy,
    time_in_force: TimeInForce::Day,
    display: OrderDisplay::Visible,
    capacity: OrderCapacity::Agency,
    cross_type: CrossType::Continuous,
    options: PackedOptions(0),
    extension: NONE,
};

pub(crate) const KEPT_FIRM: u8 = 1;

pub(crate) const KEPT_GROUP_ID: u8 = 2;

pub(crate) const KEPT_CUSTOMER_TYPE: u8 = 4;

pub(crate) const KEPT_TRADE_NOW: u8 = 8;

pub(crate) const KEPT_POST_ONLY: u8 = 16;

pub(crate) const KEPT_SELF_TRADE: u8 = 32;

/// The order discloses its firm to the counterparty. If the feature `attribution` is reverted, the
/// bit stays set and is ignored, as in a binary without the feature.
pub(crate) const KEPT_ATTRIBUTED: u8 = 64;

impl Detail {
    pub fn firm(&self) -> FirmId {
        FirmId(u32::from(self.firm))
    }

    /// Returns whether the order is GTT or GTD. Then it has an entry in `Deadlines`.
    #[inline(always)]
    pub fn has_deadline(&self) -> bool {
        self.time_in_force == TimeInForce::Gtd
    }

    /// Returns whether the order is GTC or GTD, so that neither the close nor the roll of a day ends it.
    pub fn outlives_day(&self) -> bool {
        self.time_in_force == TimeInForce::Gtc || (self.has_deadline() && self.options.expire_time() == 0)
    }
}

/// The codes that CustomerType, TradeNow, PostOnly and the self-trade prevention mode can have in a live order. 0: the
/// order has no options, or it uses the session's mode.
const CODES: [&[u8]; 4] = [
    &[0, BLANK, customer::RETAIL, customer::NOT_RETAIL, customer::PROFESSIONAL],
    &[0, BLANK, flag::YES, flag::NO],
    &[0, post_only::NO, post_only::YES],
    &[0, self_trade::CANCEL_NEWEST, self_trade::CANCEL_OLDEST, self_trade::CANCEL_BOTH, self_trade::DECREMENT],
];
const CODE_BITS: usize = 3;
const EXPIRE_TIME_SHIFT: usize = CODES.len() * CODE_BITS;

/// Rarely used options in 32 bits: four indices into [`CODES`], then ExpireTime.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PackedOptions(u32);

impl PackedOptions {
    /// `None` if a code is not in [`CODES`], or if `expire_time` has more than 20 bits.
    pub fn new(codes: [u8; 4], expire_time: u32) -> Option<Self> {
        let mut bits = expire_time.checked_mul(1 << EXPIRE_TIME_SHIFT)?;
        for (at, (code, known)) in codes.into_iter().zip(CODES).enumerate() {
            let index = known.iter().position(|&known| known == code)?;
            bits |= (index as u32) << (at * CODE_BITS);
        }
        Some(Self(bits))
    }

    /// CustomerType, TradeNow, PostOnly and the self-trade prevention mode.
    pub fn codes(self) -> [u8; 4] {
        core::array::from_fn(|at| CODES[at][(self.0 >> (at * CODE_BITS)) as usize % (1 << CODE_BITS)])
    }

    pub fn customer_type(self) -> u8 {
        self.codes()[0]
    }

    pub fn trade_now(self) -> u8 {
        self.codes()[1]
    }

    /// `P` if the order may only add liquidity.
    pub fn post_only(self) -> u8 {
        self.codes()[2]
    }

    /// `N`, `O`, `B`, `D`; 0 = the session's mode.
    pub fn self_trade(self) -> u8 {
        self.codes()[3]
    }

    /// OUCH ExpireTime in seconds; 0 unless the order is GTT.
    pub fn expire_time(self) -> u32 {
        self.0 >> EXPIRE_TIME_SHIFT
    }
}
