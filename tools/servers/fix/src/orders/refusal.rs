//! The reason and the text with which a request is rejected.

use super::tag;
use crate::fields::Fields;
use lockstep_record::event::RejectReason;

/// The values of OrdRejReason (103). `Pending` exists only as a CxlRejReason.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reason {
    UnknownSymbol = 1,
    Closed = 2,
    ExceedsLimit = 3,
    TooLate = 4,
    UnknownOrder = 5,
    Duplicate = 6,
    Stale = 8,
    Unsupported = 11,
    Quantity = 13,
    UnknownAccount = 15,
    Other = 99,
    Pending,
}

/// Why a request is rejected.
#[derive(Debug)]
pub struct Refusal {
    pub reason: Reason,
    pub text: String,
}

impl Refusal {
    pub fn is_duplicate(&self) -> bool {
        self.reason == Reason::Duplicate
    }

    pub fn new(reason: Reason, text: impl Into<String>) -> Self {
        Self { reason, text: text.into() }
    }

    /// Explains the code of an OUCH Rejected.
    pub fn of_venue(code: u16) -> Self {
        use RejectReason::*;
        let known = RejectReason::from_code(code);
        let reason = match known {
            Some(InvalidSymbol) => Reason::UnknownSymbol,
            Some(DestinationClosed | Halted | CancelOnly | NoReferencePrice) => Reason::Closed,
            Some(SharesExceedThreshold | ExceedsMaxNotional | RiskAggregateExposure) => Reason::ExceedsLimit,
            Some(RiskSingleOrderNotional | RiskMaxQuantity | RiskPortMessageRate) => Reason::ExceedsLimit,
            Some(InsufficientFunds | InstrumentPositionLimit | RiskSymbolMessageRate) => Reason::ExceedsLimit,
            Some(InvalidTimeInForce | UnsupportedOption | IocNotAllowed | LimitRequired) => Reason::Unsupported,
            Some(VenueDisabled | LowDiskSpace) => Reason::Closed,
            Some(FirmNotAuthorized) => Reason::UnknownAccount,
            Some(Stale) => Reason::Stale,
            Some(InvalidQuantity | InvalidMinQuantity | InvalidMaxFloor | NotionalBelowMin) => Reason::Quantity,
            _ => Reason::Other,
        };
        let text = match known {
            Some(Other) => "order entry is disabled, a field is invalid, or the venue is full; ask its operator which",
            Some(FirmNotAuthorized) => "no firm has the code in Account (1), or the session is no longer a broker",
            _ => known.map_or("rejected", RejectReason::text),
        };
        Self::new(reason, format!("{text} (venue code {code:#04x})"))
    }

    /// Adds the reason to an ExecutionReport.
    pub fn write(&self, fields: &mut Fields) {
        fields.uint(tag::ORD_REJ_REASON, self.reason as u8).bytes(tag::TEXT, &self.text);
    }
}
