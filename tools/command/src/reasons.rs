//! The reasons for a cancel or a reject, in words.

use lockstep_record::event::RejectReason;

pub fn cancel_reason(letter: u8) -> &'static str {
    match letter {
        b'U' => "as requested",
        b'I' => "no further quantity could trade immediately",
        b'B' => "the remaining money does not buy another lot",
        b'K' => "a price collar stopped it",
        b'L' => "it reached the work limit",
        b'N' => "it would exceed a notional limit",
        b'Q' => "by self-trade prevention",
        b'E' => "the trading day has ended",
        b'T' => "it has expired",
        b'S' => "by an operator",
        b'Z' => "by cancel-on-disconnect or market-maker protection",
        _ => "by the venue",
    }
}

pub fn reject_reason(code: u16) -> String {
    RejectReason::from_code(code).map_or("unknown reason", RejectReason::text).to_owned()
}
