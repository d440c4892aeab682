//! OUCH messages from the client to the venue.

use super::appendage::{APPENDAGE_LENGTH_MAX, Appendage, Block, LENGTH_FIELD};
use super::error::OuchError;
use super::message::{direction, messages};
use crate::soup::{CLIENT_FRAME_LENGTH_MAX, FRAME_HEADER_LENGTH};
use crate::table::layout;
use core::fmt;
use lockstep_record::Price;

/// Length of the longest message that a client may send.
pub const INBOUND_LENGTH_MAX: usize = EnterOrder::FIXED_LENGTH + APPENDAGE_LENGTH_MAX;
const _: () = assert!(CLIENT_FRAME_LENGTH_MAX >= FRAME_HEADER_LENGTH + INBOUND_LENGTH_MAX);

const _: () = {
    let mut at = 0;
    while at < Inbound::MESSAGES.len() {
        assert!(Inbound::MESSAGES[at].1 <= EnterOrder::FIXED_LENGTH);
        at += 1;
    }
};

messages! {
    /// `O`: a new order.
    EnterOrder / EnterOrderView = b'O', 47 bytes, Always appendage {
        1 user_ref_num: u32,
        /// `B` buy, `S` sell, `T` sell short, `E` sell short exempt.
        5 side: u8,
        6 quantity: u32,
        10 symbol: [u8; 8],
        18 price: Price,
        /// `0` day, `1` GTC (as in FIX), `3` IOC, `6` GTT or GTD. OUCH also defines `5` and `E`, which this venue
        /// rejects.
        26 time_in_force: u8,
        27 display: u8,
        28 capacity: u8,
        29 intermarket_sweep: u8,
        30 cross_type: u8,
        31 client_order_id: [u8; 14],
    }

    /// `U`: cancel/replace. The replacement may have another price and quantity, and loses time
    /// priority.
    ReplaceOrder / ReplaceOrderView = b'U', 40 bytes, Always appendage {
        1 original_user_ref_num: u32,
        5 user_ref_num: u32,
        /// Total of the chain, including the executed quantity.
        9 quantity: u32,
        13 price: Price,
        21 time_in_force: u8,
        22 display: u8,
        23 intermarket_sweep: u8,
        24 client_order_id: [u8; 14],
    }

    /// `X`: reduces an order or cancels it.
    CancelOrder / CancelOrderView = b'X', 9 bytes, Optional appendage {
        1 user_ref_num: u32,
        /// New total of the chain; 0 cancels the whole open quantity.
        5 quantity: u32,
    }

    /// `M`: changes a sell order into another kind of sell, or reduces an order.
    ModifyOrder / ModifyOrderView = b'M', 10 bytes, Optional appendage {
        1 user_ref_num: u32,
        5 side: u8,
        /// New total of the chain. It cannot be raised.
        6 quantity: u32,
    }

    /// `C`: cancels many orders.
    MassCancel / MassCancelView = b'C', 19 bytes, Always appendage {
        1 user_ref_num: u32,
        /// Blank = the firm of the port.
        5 firm: [u8; 4],
        /// Blank = all.
        9 symbol: [u8; 8],
    }

    /// `D`: disables order entry for a firm.
    DisableEntry / DisableEntryView = b'D', 11 bytes, Always appendage {
        1 user_ref_num: u32,
        5 firm: [u8; 4],
    }

    /// `E`: enables order entry for a firm.
    EnableEntry / EnableEntryView = b'E', 11 bytes, Always appendage {
        1 user_ref_num: u32,
        5 firm: [u8; 4],
    }

    /// `Q`: requests the next usable UserRefNum.
    AccountQuery / AccountQueryView = b'Q', 1 bytes, Optional appendage {
    }
}

direction! {
    /// A message from a client. Its type is known and its length is valid.
    Inbound:
    EnterOrder / EnterOrderView
    ReplaceOrder / ReplaceOrderView
    CancelOrder / CancelOrderView
    ModifyOrder / ModifyOrderView
    MassCancel / MassCancelView
    DisableEntry / DisableEntryView
    EnableEntry / EnableEntryView
    AccountQuery / AccountQueryView
}
