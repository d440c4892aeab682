//! Converts an order to its instrument's units, without rounding, and checks it.
//!
//! The venue repeats these checks. They are made here too because an invalid OUCH replace cancels its original, and so
//! that a reject can name the limit.

use super::refusal::{Reason, Refusal};
use super::request::OrderRequest;
use lockstep_record::ouch::side;

use lockstep_record::{Amount, Quantity};
use lockstep_runtime::notation::Decimal;
use lockstep_server_common::translator::terms::{Instructions, Terms, order_type, tif};

/// The checks that need no Trading Terms.
pub fn check_combination(order: &OrderRequest, now_ns: u64) -> Result<(), Refusal> {
    use order_type::*;
    if let Some(field) = &order.unsupported {
        return Err(Refusal::new(Reason::Unsupported, format!("{field} is not supported")));
    }
    let kind = order.order_type;
    let lifetime = order.time_in_force;
    let has_limit = matches!(kind, LIMIT | STOP_LIMIT);
    let is_stop = matches!(kind, STOP | STOP_LIMIT);
    let is_immediate = matches!(lifetime, tif::IOC | tif::FOK);
    let may_rest = has_limit && !is_immediate;
    let rules = [
        (has_limit || matches!(kind, MARKET | STOP), "OrdType (40) must be 1 market, 2 limit, 3 stop or 4 stop limit"),
        (
            is_immediate || matches!(lifetime, tif::DAY | tif::GTC | tif::GTD),
            "TimeInForce (59) must be 0 day, 1 GTC, 3 IOC, 4 FOK or 6 GTD",
        ),
        (has_limit == order.price.is_some(), "Price (44) is required with OrdType 2 and 4, and allowed with no other"),
        (
            is_stop == order.stop_price.is_some(),
            "StopPx (99) is required with OrdType 3 and 4, and allowed with no other",
        ),
        (
            (lifetime == tif::GTD) == order.expire_ns.is_some(),
            "ExpireTime (126) is required with TimeInForce 6, and allowed with no other",
        ),
        (order.expire_ns.is_none_or(|at| at > now_ns), "ExpireTime (126) has passed"),
        (!(is_stop && is_immediate), "a stop order cannot be IOC or FOK"),
        (may_rest || !order.is_post_only, "a post-only order needs a limit price, and cannot be IOC or FOK"),
        (may_rest || order.max_floor.is_none(), "an iceberg order needs a limit price, and cannot be IOC or FOK"),
        (lifetime == tif::IOC || order.min_quantity.is_none(), "MinQty (110) is allowed only with TimeInForce 3"),
        (
            order.cash.is_none() || (order.side, kind) == (side::BUY, MARKET),
            "CashOrderQty (152) is allowed only with Side 1 and OrdType 1",
        ),
        (
            order.cash.is_none() || (lifetime != tif::FOK && order.min_quantity.is_none()),
            "an order with CashOrderQty (152) cannot be FOK or have MinQty (110)",
        ),
    ];
    rules.iter().find(|rule| !rule.0).map_or(Ok(()), |rule| Err(Refusal::new(Reason::Unsupported, rule.1)))
}

/// Returns the total quantity and the instructions of an order whose chain has `executed` so far. The quantity is 0
/// if only CashOrderQty limits it.
pub fn convert(terms: &Terms, order: &OrderRequest, executed: Quantity) -> Result<(Quantity, Instructions), Refusal> {
    let quantity = |field: &str, value, max| {
        terms.quantity(value, max).map_err(|why| Refusal::new(Reason::Quantity, format!("{field} {why}")))
    };
    let price =
        |field: &str, value| terms.price(value).map_err(|why| Refusal::new(Reason::Other, format!("{field} {why}")));
    let real = |units: Quantity| Decimal::quantity(units, terms.scale()).trimmed();
    let total = order.quantity.map(|it| quantity("OrderQty", it, terms.quantity_max)).transpose()?;
    let total = total.unwrap_or(Quantity::ZERO);
    // A client may replace an order to less than it has executed.
    let open = total.saturating_sub(executed);
    let max_floor = order.max_floor.map(|it| quantity("MaxFloor", it, terms.quantity_max)).transpose()?;
    if let Some(floor) = max_floor.filter(|floor| u64::from(*floor) * 100 < u64::from(total)) {
        let text = format!("MaxFloor {} must be at least a hundredth of OrderQty {}", real(floor), real(total));
        return Err(Refusal::new(Reason::Quantity, text));
    }
    let min_quantity = order.min_quantity.map(|it| quantity("MinQty", it, open)).transpose()?;
    let instructions = Instructions {
        price: order.price.map(|it| price("Price", it)).transpose()?,
        stop_price: order.stop_price.map(|it| price("StopPx", it)).transpose()?,
        time_in_force: order.time_in_force,
        expire_ns: order.expire_ns,
        max_floor: max_floor.unwrap_or(Quantity::ZERO),
        min_quantity: if order.time_in_force == tif::FOK { open } else { min_quantity.unwrap_or(Quantity::ZERO) },
        is_post_only: order.is_post_only,
        cash: order.cash.map(cash_units).transpose()?,
        self_trade: order.self_trade,
    };
    Ok((total, instructions))
}

fn cash_units(value: Decimal) -> Result<u128, Refusal> {
    if let Ok(units) = value.to_units(-(Amount::DECIMALS as i8))
        && (1..=Amount::MAX.0).contains(&units)
    {
        return Ok(units);
    }
    let text = format!("CashOrderQty {value} must be above 0, with at most 20 digits before the point and 18 after it");
    Err(Refusal::new(Reason::Quantity, text))
}
