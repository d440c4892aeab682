//! The named fields of an event, for text and JSON output.

use super::fields::{Fields, part_name, part_value, text, trimmed};
use lockstep_record::event::{Event, Executed, OrderTerms, UserRef};
use serde_json::Value;

/// The event's name, which is that of its OUCH message.
pub fn event_name(event: &Event<'_>) -> &'static str {
    match event {
        Event::System(_) => "system",
        Event::Accepted(_) => "accepted",
        Event::Replaced(_) => "replaced",
        Event::Canceled(_) => "canceled",
        Event::SelfMatchCanceled(_) => "self_match_canceled",
        Event::Executed(_) | Event::ExecutedWith(_) | Event::ExecutedWithFee(_) => "executed",
        Event::Broken(_) => "broken",
        Event::Rejected(_) => "rejected",
        Event::CancelPending(_) => "cancel_pending",
        Event::CancelReject(_) => "cancel_reject",
        Event::PriorityUpdate(_) => "priority_update",
        Event::Modified(_) => "modified",
        Event::Restated(_) => "restated",
        Event::MassCancelResponse(_) => "mass_cancel_response",
        Event::DisableResponse(_) => "disable_response",
        Event::EnableResponse(_) => "enable_response",
        Event::AccountQueryResponse(_) => "account_query_response",
        Event::OpenOrder(_) => "open_order",
        Event::TradingTerms(_) => "trading_terms",
        Event::SessionTerms(_) => "session_terms",
        Event::Balance(_) => "balance",
        Event::FirmSession(_) => "firm_session",
    }
}

/// The order or request to which an event belongs.
pub fn event_user_ref(event: &Event<'_>) -> Option<UserRef> {
    Some(match event {
        Event::System(_)
        | Event::TradingTerms(_)
        | Event::SessionTerms(_)
        | Event::Balance(_)
        | Event::FirmSession(_) => return None,
        Event::Accepted(e) => e.terms.user_ref,
        Event::Replaced(e) => e.terms.user_ref,
        Event::Canceled(e) => e.user_ref,
        Event::SelfMatchCanceled(e) => e.user_ref,
        Event::Executed(e) => e.user_ref,
        Event::ExecutedWith(e) => e.executed.user_ref,
        Event::ExecutedWithFee(e) => e.executed.user_ref,
        Event::Broken(e) => e.user_ref,
        Event::Rejected(e) => e.user_ref,
        Event::CancelPending(user_ref) | Event::CancelReject(user_ref) => *user_ref,
        Event::PriorityUpdate(e) => e.user_ref,
        Event::Modified(e) => e.user_ref,
        Event::Restated(e) => e.user_ref,
        Event::MassCancelResponse(e) => e.user_ref,
        Event::DisableResponse(e) | Event::EnableResponse(e) => e.user_ref,
        Event::AccountQueryResponse(e) => e.next,
        Event::OpenOrder(e) => e.terms.user_ref,
    })
}

fn letter(byte: u8) -> Value {
    text(&[byte]).into()
}

fn terms(fields: &mut Fields, terms: &OrderTerms<'_>) {
    fields.extend([
        ("order_reference", terms.order_reference.to_string().into()),
        ("side", letter(terms.side as u8)),
        ("quantity", terms.quantity.0.into()),
        ("symbol", trimmed(&terms.symbol).into()),
        ("price", terms.price.0.into()),
        ("time_in_force", letter(terms.time_in_force as u8)),
        ("display", letter(terms.display as u8)),
        ("capacity", letter(terms.capacity as u8)),
        ("state", letter(terms.state as u8)),
        ("client_order_id", trimmed(&terms.client_order_id).into()),
    ]);
    let options = terms.options.map(|part| {
        let name = part_name(part.tag);
        let value = part_value(&part);
        (name, value)
    });
    let options: serde_json::Map<String, Value> = options.collect();
    if !options.is_empty() {
        fields.push(("options", options.into()));
    }
}

fn execution(fields: &mut Fields, executed: &Executed, counterparty: Option<[u8; 4]>) {
    fields.extend([
        ("quantity", executed.quantity.0.into()),
        ("price", executed.price.0.into()),
        ("liquidity", letter(executed.liquidity)),
        ("match_number", executed.match_number.to_string().into()),
    ]);
    fields.extend(counterparty.map(|firm| ("counterparty", trimmed(&firm).into())));
}

/// The fields with their names. The user reference comes first.
pub fn event_fields(event: &Event<'_>) -> Fields {
    let mut fields = Fields::new();
    if let Some(user_ref) = event_user_ref(event) {
        fields.push(("user_ref_num", user_ref.number.into()));
        if user_ref.index != 0 {
            fields.push(("user_ref_idx", user_ref.index.into()));
        }
    }
    match event {
        Event::System(code) => fields.push(("code", letter(*code as u8))),
        Event::Accepted(e) => terms(&mut fields, &e.terms),
        Event::Replaced(e) => {
            fields.push(("original_user_ref_num", e.original.into()));
            terms(&mut fields, &e.terms);
        }
        Event::Canceled(e) => fields.extend([("quantity", e.quantity.0.into()), ("reason", letter(e.reason as u8))]),
        Event::SelfMatchCanceled(e) => fields.extend([
            ("decrement", e.decrement.0.into()),
            ("quantity_prevented", e.quantity_prevented.0.into()),
            ("price", e.price.0.into()),
            ("liquidity", letter(e.liquidity)),
            ("strategy", letter(e.strategy)),
        ]),
        Event::Executed(e) => execution(&mut fields, e, None),
        Event::ExecutedWith(e) => execution(&mut fields, &e.executed, Some(e.counterparty)),
        Event::ExecutedWithFee(e) => {
            execution(&mut fields, &e.executed, e.counterparty);
            fields.extend([("fee", e.fee.to_string().into()), ("fee_asset", e.asset.as_str().into())]);
        }
        Event::Balance(e) => fields.extend([
            ("firm", trimmed(&e.firm).into()),
            ("asset", e.asset.as_str().into()),
            ("total", e.total.to_string().into()),
            ("held", e.held.to_string().into()),
        ]),
        Event::Broken(e) => {
            fields.extend([("match_number", e.match_number.to_string().into()), ("reason", letter(e.reason))])
        }
        Event::Rejected(e) => fields.extend([
            ("reason", format!("0x{:02X}", e.reason as u16).into()),
            ("reason_name", format!("{:?}", e.reason).into()),
            ("client_order_id", trimmed(&e.client_order_id).into()),
        ]),
        Event::CancelPending(_) | Event::CancelReject(_) => {}
        Event::AccountQueryResponse(e) => {
            fields.extend(e.restatement.map(|mark| ("open_orders", letter(mark as u8))));
            let until = e.cancel_only_until;
            fields.extend(until.map(|until| ("cancel_only_until", until.into())));
            fields.extend(e.withheld_balances.map(|why| ("balances", letter(why as u8))));
            fields.extend(e.customer.map(|code| ("firm", trimmed(&code).into())));
        }
        Event::FirmSession(e) => fields.push(("user", trimmed(&e.user).into())),
        Event::SessionTerms(e) => fields.push(("date", u64::from(e.date).into())),
        Event::TradingTerms(e) => fields.push(("symbol", trimmed(&e.symbol).into())),
        Event::OpenOrder(e) => {
            terms(&mut fields, &e.terms);
            fields.push(("executed", e.executed.0.into()));
        }
        Event::PriorityUpdate(e) => fields.extend([
            ("price", e.price.0.into()),
            ("display", letter(e.display as u8)),
            ("order_reference", e.order_reference.to_string().into()),
        ]),
        Event::Modified(e) => {
            fields.extend([("side", letter(e.side as u8)), ("quantity", e.quantity.0.into())]);
        }
        Event::Restated(e) => fields.extend(
            [
                ("reason", letter(e.reason)),
                ("display_quantity", e.display_quantity.map(|quantity| quantity.0).into()),
                ("display_price", e.display_price.map(|price| price.0).into()),
                ("secondary_reference", e.secondary_reference.map(|reference| reference.to_string()).into()),
            ]
            .into_iter()
            .chain(e.open_quantity.map(|open| ("open_quantity", open.0.into()))),
        ),
        Event::MassCancelResponse(e) => {
            fields.extend([("firm", trimmed(&e.firm).into()), ("symbol", trimmed(&e.symbol).into())])
        }
        Event::DisableResponse(e) | Event::EnableResponse(e) => {
            fields.push(("firm", trimmed(&e.firm).into()));
        }
    }
    fields
}
