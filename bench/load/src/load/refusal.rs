//! The ways in which a venue refuses the load's orders, each with its name and a remedy.

use lockstep_record::event::{CancelReason, RejectReason};
use std::fmt;

/// Why a request failed, or why an order ended without a request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Refusal {
    /// A request was rejected with this OUCH reason.
    Rejected(u16),
    /// A stale or invalid replace has cancelled its original (rows R3 and R7 of the wire protocol).
    ReplaceCanceled,
    /// The venue has cancelled an order with this OUCH reason.
    Canceled(u8),
}

impl Refusal {
    pub const THROTTLED: Self = Self::Rejected(RejectReason::RiskPortMessageRate as u16);
    pub const SELF_TRADE: Self = Self::Canceled(CancelReason::SelfMatch as u8);
    pub const DAY_ENDED: Self = Self::Canceled(CancelReason::Closed as u8);

    /// Whether the same request may succeed a little later.
    pub fn is_temporary(self) -> bool {
        let reasons = [RejectReason::RiskPortMessageRate, RejectReason::Stale, RejectReason::CancelOnly];
        reasons.into_iter().any(|reason| self == Self::Rejected(reason as u16))
    }
}

const USE_PREPARED: &str = "Use the command that `lockstep admin prepare-load` prints";

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Rejected(code) => match RejectReason::from_code(code) {
                Some(reason) => {
                    write!(f, "rejected with {reason:?} ({code:#04x}): {}. {}", reason.text(), remedy(reason))
                }
                None => write!(f, "rejected with the unknown reason {code:#04x}. Use the venue's own release"),
            },
            Self::ReplaceCanceled => f.write_str(
                "cancelled by a stale or invalid replace. Repeat the run without a failover, or check --quantity",
            ),
            Self::SELF_TRADE => write!(
                f,
                "cancelled by self-trade prevention. The first, third, fifth … session buys and the others sell, so \
                 these two groups must have no firm in common. {USE_PREPARED}"
            ),
            Self::Canceled(letter) => {
                let reason =
                    CancelReason::from_u8(letter).map_or("an unknown reason".to_owned(), |it| format!("{it:?}"));
                write!(f, "cancelled by the venue with {reason} ({}). See the venue's log", letter.escape_ascii())
            }
        }
    }
}

fn remedy(reason: RejectReason) -> &'static str {
    use RejectReason::*;
    match reason {
        InsufficientFunds => "Deposit funds, or use the funded firms of `lockstep admin prepare-load`",
        InvalidSymbol => "Choose a --symbol from `lockstep admin show instruments`",
        InvalidPrice | PriceAboveMax => "Set --price to the reference price in `lockstep admin show instrument`",
        NotionalBelowMin => "Raise --quantity, and set --price to the instrument's reference price",
        InvalidQuantity | RiskMaxQuantity | RiskSingleOrderNotional => "Lower --quantity",
        RiskAggregateExposure | ExceedsMaxNotional | BookFull => {
            "Lower --resting-max, or remove earlier runs' orders with `lockstep admin mass-cancel`"
        }
        SharesExceedThreshold | InstrumentPositionLimit => "Raise the limit, or trade less with --mix",
        RiskPortMessageRate => "Lower the rate, or use more sessions",
        NoReferencePrice => "Run `lockstep admin set-reference-price`",
        Stale => "Repeat the run without a failover, or at a lower rate",
        FatFinger | RiskRestrictedStock | RiskSymbolMessageRate => "See `lockstep rule show`",
        _ => "Check `lockstep admin status` and `lockstep admin show instruments`",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a lack of funds was shown as "reason 0x115", with the advice to check the symbol and the price.
    #[test]
    fn a_reject_has_its_name_and_its_own_remedy() {
        let text = Refusal::Rejected(0x115).to_string();
        assert!(text.contains("InsufficientFunds (0x115)") && text.contains("Deposit funds"), "{text}");
        assert!(Refusal::Rejected(0xFFFF).to_string().contains("unknown reason 0xffff"));
        assert!(Refusal::Canceled(b'S').to_string().contains("Supervisory (S)"));
    }
}
