//! The errors of the trading API. ccxt chooses its exception by the status, and with 400 and 404 by these words.

use super::history::Gap;
use super::rows::Order;
use crate::definition::Time;
use crate::rest::{Failure, bad_request, unavailable};
use axum::http::StatusCode;
use lockstep_record::event::RejectReason;
use std::fmt::Display;

const MILLISECOND_NS: u64 = 1_000_000;

pub fn unauthorized() -> Failure {
    let message = "invalid signature: check the key, the secret, the passphrase, and that the clock is within 30 s";
    Failure(StatusCode::UNAUTHORIZED, message.to_owned())
}

pub fn revoked() -> Failure {
    let message = "Invalid API Key: it has been revoked, or the venue limits the logins of this key or address";
    Failure(StatusCode::UNAUTHORIZED, message.to_owned())
}

pub fn read_only() -> Failure {
    Failure(
        StatusCode::FORBIDDEN,
        "Forbidden: this key is read-only, and can neither enter nor cancel orders".to_owned(),
    )
}

pub fn rate_limited(why: impl Display) -> Failure {
    Failure(StatusCode::TOO_MANY_REQUESTS, format!("Private rate limit exceeded: {why}"))
}

pub fn not_sent(why: impl Display) -> Failure {
    unavailable(&format!("nothing was sent: {why}"))
}

pub fn closed() -> Failure {
    not_sent("this process is being replaced or stopped")
}

pub fn never_live() -> Failure {
    not_sent("the market data has not been live yet")
}

pub fn unknown_outcome() -> Failure {
    let message = "the outcome is unknown: repeat the request, an order with the same client_oid";
    Failure(StatusCode::GATEWAY_TIMEOUT, message.to_owned())
}

fn time_text(time_ns: u64) -> String {
    serde_json::json!(Time(time_ns)).as_str().unwrap_or_default().to_owned()
}

/// `from TIME to TIME`.
pub fn gap_period(gap: Gap) -> String {
    // Both are the next milliseconds outside the gap, so that they can be used as they are.
    let from = match (gap.from_ns / MILLISECOND_NS).checked_sub(1) {
        Some(milliseconds) => time_text(milliseconds * MILLISECOND_NS),
        None => "the first order".to_owned(),
    };
    let to = time_text((gap.to_ns / MILLISECOND_NS + 1) * MILLISECOND_NS);
    format!("from {from} to {to}")
}

/// ccxt takes this status neither for a missing order, nor for a network error that a bot would retry for ever.
pub fn history_gap(gap: Gap) -> Failure {
    let message = format!(
        "history gap {}: orders and fills of that period may be missing. Exclude it with start_date or end_date, and ask \
         the operator for its export",
        gap_period(gap)
    );
    Failure(StatusCode::UNPROCESSABLE_ENTITY, message)
}

/// For a read-only key, when another key of its firm may have orders and fills that the history lacks.
pub fn behind(user: [u8; 6], since_ns: u64) -> Failure {
    let user = user.trim_ascii_end().escape_ascii();
    let since =
        if since_ns == 0 { "its first order".to_owned() } else { time_text(since_ns - since_ns % MILLISECOND_NS) };
    let message = format!(
        "history gap: the orders and fills of the key {user} since {since} may be missing. Send any request with that \
         key. If it is no longer used, ask the operator to revoke it and to cancel its orders"
    );
    Failure(StatusCode::UNPROCESSABLE_ENTITY, message)
}

/// For a read-only key, when the venue does not list its firm's keys. No retry can succeed.
pub fn firm_unknown(why: &str) -> Failure {
    let message = format!("history gap: a read-only key cannot list the keys of its firm, because {why}");
    Failure(StatusCode::UNPROCESSABLE_ENTITY, message)
}

/// For an order whose product or outcome the history lacks.
pub fn order_in_gap(order: &Order) -> Failure {
    history_gap(Gap { from_ns: order.created_ns, to_ns: order.done_ns().unwrap_or(order.created_ns) })
}

/// For a retry whose order has left the history, or may be void. Success could be false, and so could a refusal.
pub fn uncompared(id: u64) -> Failure {
    let message =
        format!("history gap: order {id} has this client_oid, and cannot be verified; no second order was entered");
    Failure(StatusCode::UNPROCESSABLE_ENTITY, message)
}

pub fn history_unavailable() -> Failure {
    unavailable("the history is not available now; orders, cancels and the list of open orders are")
}

pub fn order_not_found() -> Failure {
    Failure(StatusCode::NOT_FOUND, "NotFound".to_owned())
}

pub fn already_done() -> Failure {
    bad_request("Order already done".to_owned())
}

pub fn product_not_found() -> Failure {
    bad_request("Product not found".to_owned())
}

pub fn invalid_price(why: impl Display) -> Failure {
    bad_request(format!("price too precise or out of range: {why}"))
}

pub fn invalid_size(why: impl Display) -> Failure {
    bad_request(format!("size is too small, too large or too precise: {why}"))
}

pub fn insufficient_funds() -> Failure {
    bad_request("Insufficient funds".to_owned())
}

/// Explains the code of an OUCH Rejected.
pub fn rejected(code: u16) -> Failure {
    use RejectReason::*;
    let reason = RejectReason::from_code(code);
    let why = format!("{} (venue code {code:#04x})", reason.map_or("rejected", RejectReason::text));
    match reason {
        Some(InsufficientFunds) => insufficient_funds(),
        Some(InvalidSymbol) => product_not_found(),
        Some(InvalidPrice | PriceAboveMax | FatFinger) => invalid_price(why),
        Some(InvalidQuantity | InvalidMinQuantity | NotionalBelowMin | RiskMaxQuantity) => invalid_size(why),
        Some(DestinationClosed | Halted | CancelOnly | VenueDisabled | LowDiskSpace) => {
            bad_request(format!("Cancel only mode: {why}"))
        }
        Some(RiskPortMessageRate | RiskSymbolMessageRate) => rate_limited(why),
        Some(Stale | ScaleMismatch) => unavailable(&format!("nothing was executed: {why}")),
        _ => bad_request(why),
    }
}
