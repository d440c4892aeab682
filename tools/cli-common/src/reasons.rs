//! The reasons for a cancel or a reject, in words.

use lockstep_record::event::{CancelReason, RejectReason};

pub fn cancel_reason(letter: u8) -> &'static str {
    match CancelReason::from_u8(letter) {
        Some(CancelReason::User) => "as requested",
        Some(CancelReason::ImmediateOrCancel) => "no further quantity could trade immediately",
        Some(CancelReason::BudgetSpent) => "the remaining money does not buy another lot",
        Some(CancelReason::MarketCollar) => "a price collar stopped it",
        Some(CancelReason::WorkLimit) => "it reached the work limit",
        Some(CancelReason::NotionalLimit) => "it would exceed a notional limit",
        Some(CancelReason::SelfMatch) => "by self-trade prevention",
        Some(CancelReason::Closed) => "the trading day has ended",
        Some(CancelReason::Timeout) => "it has expired",
        Some(CancelReason::Supervisory) => "by an operator",
        Some(CancelReason::System) => "by cancel-on-disconnect or market-maker protection",
        Some(CancelReason::PostOnlyNms | CancelReason::PostOnlyContra) => "it is post-only, and would have traded",
        Some(CancelReason::Halted) => "the instrument is not trading",
        _ => "by the venue",
    }
}

pub fn reject_reason(code: u16) -> String {
    RejectReason::from_code(code).map_or("unknown reason", RejectReason::text).to_owned()
}
