//! The checks that apply to every inbound message. There is no data dictionary: unknown tags are ignored.

use crate::message::{Message, Reject, RejectReason, tag};
use crate::time::{Now, SECOND_NS, parse_timestamp};
use crate::values::msg_type;

pub const CLOCK_SKEW_S_MAX: u64 = 120;
/// Every tag of FIX 4.4 is below this. Higher ones belong to later versions or are user-defined.
const STANDARD_TAGS_END: usize = 1024;

/// A failure here ends the connection. Missing and malformed fields are left to [`structure`].
pub fn origin(message: &Message, (venue, client): (&[u8], &[u8]), now: Now) -> Result<(), Reject> {
    let differs = |tag, expected: &[u8]| message.get(tag).is_some_and(|it| !it.is_empty() && it != expected);
    if differs(tag::SENDER_COMP_ID, client) || differs(tag::TARGET_COMP_ID, venue) {
        return Err(Reject { reason: RejectReason::CompId, tag: None });
    }
    let time = |tag| message.get(tag).and_then(parse_timestamp);
    let is_inaccurate = |sent_ns| !is_recent(sent_ns, now) || time(tag::ORIG_SENDING_TIME) > Some(sent_ns);
    if time(tag::SENDING_TIME).is_some_and(is_inaccurate) {
        return Err(Reject { reason: RejectReason::SendingTimeAccuracy, tag: None });
    }
    Ok(())
}

pub fn is_recent(unix_ns: u64, now: Now) -> bool {
    unix_ns.abs_diff(now.unix_ns) <= CLOCK_SKEW_S_MAX * SECOND_NS
}

/// A failure here rejects the message.
pub fn structure(message: &Message) -> Result<(), Reject> {
    let mut seen = [0_u64; STANDARD_TAGS_END / 64];
    let mut is_in_body = false;
    for &(tag, value) in message.fields() {
        let word = seen.get_mut(tag as usize / 64);
        let bit = 1 << (tag % 64);
        let is_repeated = word.is_some_and(|word| std::mem::replace(word, *word | bit) & bit != 0);
        let reason = if tag == tag::INVALID {
            return Err(Reject { reason: RejectReason::InvalidTag, tag: None });
        } else if value.is_empty() {
            RejectReason::TagWithoutValue
        } else if is_repeated && !is_in_group(tag) {
            RejectReason::RepeatedTag
        } else if is_in_body && is_in_header(tag) {
            RejectReason::TagOutOfOrder
        } else {
            is_in_body |= !is_in_header(tag);
            continue;
        };
        return Err(Reject::new(reason, tag));
    }
    if !message.msg_type().iter().all(u8::is_ascii_alphanumeric) {
        return Err(Reject { reason: RejectReason::InvalidMsgType, tag: None });
    }
    message.required(tag::SENDER_COMP_ID)?;
    message.required(tag::TARGET_COMP_ID)?;
    message.required_timestamp(tag::SENDING_TIME)?;
    possible_duplicate(message)
}

/// A resent message must have its original time. Engines differ on whether a gap fill has one.
pub fn possible_duplicate(message: &Message) -> Result<(), Reject> {
    if message.flag(tag::POSS_DUP_FLAG) && message.msg_type() != msg_type::SEQUENCE_RESET {
        message.required_timestamp(tag::ORIG_SENDING_TIME)?;
    }
    Ok(())
}

fn is_in_header(tag: u32) -> bool {
    matches!(tag, 8 | 9 | 34 | 35 | 43 | 49 | 50 | 52 | 56 | 57 | 90 | 91 | 97 | 115 | 116 | 122 | 128 | 129)
        || matches!(tag, 142..=145 | 212 | 213 | 347 | 369 | 627..=630)
}

/// The repeating groups that a Logon or an order may have. The translator reads none of them.
fn is_in_group(tag: u32) -> bool {
    let is_party = matches!(tag, 447 | 448 | 452 | 523 | 802 | 803);
    let is_allocation = matches!(tag, 79 | 80 | 467 | 524 | 525 | 538 | 539 | 545 | 661 | 736 | 804 | 805);
    let is_instrument_detail = matches!(tag, 233 | 234 | 455 | 456 | 865..=868);
    let is_trading_session = matches!(tag, 336 | 625);
    let is_hop_or_msg_type = matches!(tag, 628..=630 | 372 | 385);
    is_party || is_allocation || is_instrument_detail || is_trading_session || is_hop_or_msg_type
}
