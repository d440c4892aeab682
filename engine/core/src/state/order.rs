//! The fields of an order that the book does not need, but events and rules do.

use crate::table::NONE;
use lockstep_record::FirmId;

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
    /// OUCH side: `B`, `S`, `T` or `E`.
    pub side: u8,
    pub time_in_force: u8,
    pub display: u8,
    pub capacity: u8,
    /// OUCH cross type: `N`, or the code of the order's auction.
    pub cross_type: u8,
    pub customer_type: u8,
    pub trade_now: u8,
    /// `P` if the order may only add liquidity.
    pub post_only: u8,
    /// Self-trade prevention mode of the order: `N`, `O`, `B`, `D`; 0 = the session's mode.
    pub self_trade: u8,
    /// Index of its extension, or `NONE`.
    pub extension: u32,
}

const _: () = assert!(size_of::<Detail>() == 56 - 8);

pub(crate) const FREE_DETAIL: Detail = Detail {
    reference: 0,
    next: NONE,
    prev: NONE,
    client_order_id: [b' '; 14],
    firm: 0,
    group_id: 0,
    kept: 0,
    side: 0,
    time_in_force: 0,
    display: 0,
    capacity: 0,
    cross_type: 0,
    customer_type: 0,
    trade_now: 0,
    post_only: 0,
    self_trade: 0,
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
}
