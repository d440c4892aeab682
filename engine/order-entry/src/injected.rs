//! The faults of order entry that [`lockstep_runtime::injected`] can select. Only a debug build has this module.

use lockstep_runtime::injected::has;
use lockstep_wire::ouch::inbound;
use std::borrow::Cow;

/// The price in an Enter Order message.
const PRICE: std::ops::Range<usize> = 18..26;
/// The UserRefNum in a Cancel Order message.
const USER_REF_NUM: std::ops::Range<usize> = 1..5;

/// The message as this release reads it.
pub(crate) fn misread(message: &[u8]) -> Cow<'_, [u8]> {
    let is_order = message.len() >= PRICE.end && message[0] == inbound::EnterOrder::TYPE;
    let is_cancel = message.len() >= USER_REF_NUM.end && message[0] == inbound::CancelOrder::TYPE;
    let mut message = Cow::Borrowed(message);
    if is_order && has("misreads-prices") {
        message.to_mut()[PRICE].reverse();
    } else if is_order && has("disconnects") {
        message.to_mut().truncate(1);
    } else if is_order && has("crashes") {
        std::process::abort();
    } else if is_cancel && has("ignores-cancels") {
        message.to_mut()[USER_REF_NUM].reverse();
    }
    while is_order && has("hangs") {
        std::thread::park();
    }
    message
}
