//! `lockstep order list`: the session's open orders, from a restatement.

use super::link::{Link, Origin};
use super::reply::time_in_force;
use super::{ask_terms, failed, firm_query, firm_text, of_firm, unknown_firm};
use lockstep_record::event::RestatementMark;
use lockstep_record::ouch::side;
use lockstep_runtime::fatal::Fatal;
use lockstep_wire::ouch::outbound::OpenOrder;
use lockstep_wire::ouch::{OptionTag, Outbound};
use serde_json::json;
use std::collections::btree_map::{BTreeMap, Entry};
use std::time::Duration;

/// The pause before a query is repeated that the venue has refused, because it limits restatements.
const BACKOFF: Duration = Duration::from_millis(100);

pub struct Listed {
    pub channel: u8,
    /// The order's client order id.
    name: String,
    firm: Option<[u8; 4]>,
    pub order: OpenOrder,
}

/// The open orders, or those that name `firm`.
pub fn fetch(link: &mut Link, firm: Option<[u8; 4]>) -> Result<Vec<Listed>, Fatal> {
    loop {
        let mut orders = None;
        let mut is_unknown_firm = false;
        let mut listed_firm = None;
        link.exchange(&[firm_query(OptionTag::OPEN_ORDERS, firm)], |response, origin| {
            // A replayed restatement may be older than this command's last request. The query is sent again.
            if origin == Origin::Replay {
                orders = None;
                return false;
            }
            let options = response.appendage();
            let named = options.value(OptionTag::FIRM);
            if let (Outbound::OpenOrder(order), Some(orders)) = (response, &mut orders)
                && (firm.is_none() || named == firm)
            {
                let name = options.long_client_order_id().or(&order.client_order_id()).escape_ascii().to_string();
                Vec::push(orders, Listed { channel: options.user_ref_idx(), name, firm: named, order: order.values() });
            }
            match options.value::<u8>(OptionTag::OPEN_ORDERS).and_then(RestatementMark::from_u8) {
                Some(RestatementMark::Begin) => {
                    orders = Some(Vec::new());
                    listed_firm = named;
                }
                Some(RestatementMark::Limited) => return orders.is_none(),
                // An end mark that precedes the beginning, or names another firm, belongs to an earlier connection's
                // restatement.
                Some(RestatementMark::End) => return orders.is_some() && named == listed_firm,
                Some(RestatementMark::UnknownFirm) => {
                    is_unknown_firm = true;
                    return true;
                }
                _ => {}
            }
            false
        })?;
        match orders {
            Some(orders) => return Ok(orders),
            None if is_unknown_firm => return Err(unknown_firm(firm)),
            None => std::thread::sleep(BACKOFF),
        }
    }
}

pub fn show(link: &mut Link, firm: Option<[u8; 4]>, as_json: bool) -> Result<(), Fatal> {
    let mut orders = fetch(link, firm)?;
    orders.sort_by_key(|it| (it.channel, it.order.user_ref_num));
    // An earlier connection's listing may have repeated an order.
    orders.dedup_by_key(|it| (it.channel, it.order.user_ref_num));
    let mut terms = BTreeMap::new();
    let mut rows = Vec::new();
    let mut text = String::new();
    for Listed { channel, name, firm, order } in orders {
        let terms = match terms.entry(order.symbol) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let asked = ask_terms(String::from_utf8_lossy(&order.symbol).trim_end(), link);
                new.insert(asked.map_err(|why| failed(why.message))?.0)
            }
        };
        let number = order.user_ref_num;
        let side = if order.side == side::BUY { "buy" } else { "sell" };
        let symbol = terms.symbol_text();
        let [open, executed] = [order.quantity, order.executed].map(|units| terms.quantity(units).to_string());
        let price = (!order.price.is_market()).then(|| terms.price(order.price).to_string());
        let time_in_force = time_in_force(order.time_in_force);
        let of_channel = if channel == 0 { String::new() } else { format!(" of channel {channel}") };
        let of_firm = of_firm(firm);
        let at = price.as_deref().unwrap_or("market");
        text += &format!(
            "order {number}{of_channel}{of_firm}: {side} {open} {symbol} at {at}, {time_in_force}, \
             {executed} executed\n"
        );
        rows.push(json!({
            "number": number, "channel": channel, "side": side, "symbol": symbol, "open": open, "executed": executed,
            "price": price, "time_in_force": time_in_force, "order_reference": order.order_reference.to_string(),
            "client_order_id": name, "firm": firm.map(firm_text),
        }));
    }
    if as_json {
        text = format!("{}\n", json!({ "orders": rows }));
    } else if rows.is_empty() {
        text += &format!("the session has no open orders{}\n", of_firm(firm));
    }
    crate::output::print(&text)
}
