//! `lockstep order balances`: the balances of a firm, from an Account Query.

use super::link::{Link, Origin};
use super::{firm_query, is_response_on, reply::asset_text, unknown_firm};
use lockstep_record::Amount;
use lockstep_record::event::WithheldBalances;
use lockstep_runtime::fatal::Fatal;
use lockstep_wire::ouch::outbound::Balance;
use lockstep_wire::ouch::{OptionTag, Outbound};
use serde::Serialize;
use serde_json::json;
use std::time::Duration;

/// The pause before a query is repeated whose balances the venue withheld.
const BACKOFF: Duration = Duration::from_millis(50);

/// Amounts are strings, because JSON readers round large numbers.
#[derive(Serialize)]
struct Row {
    asset: String,
    total: String,
    held: String,
    available: String,
}

impl Row {
    fn new(balance: &Balance) -> Self {
        Self {
            asset: asset_text(balance.asset),
            total: balance.total.to_string(),
            held: balance.held.to_string(),
            available: Amount(balance.total.0.saturating_sub(balance.held.0)).to_string(),
        }
    }
}

pub fn show(link: &mut Link, firm: Option<[u8; 4]>, as_json: bool) -> Result<(), Fatal> {
    let mut rows = Vec::new();
    loop {
        let mut refusal = None;
        link.exchange(&[firm_query(OptionTag::BALANCES, firm)], |response, origin| {
            if origin == Origin::Replay {
                rows.clear();
                return false;
            }
            if let Outbound::Balance(balance) = response {
                rows.push(Row::new(&balance.values()));
            }
            refusal = response.appendage().value::<u8>(OptionTag::BALANCES);
            is_response_on(0, response)
        })?;
        match refusal {
            None => break,
            Some(reason) if reason == WithheldBalances::UnknownFirm as u8 => return Err(unknown_firm(firm)),
            Some(_) => std::thread::sleep(BACKOFF),
        }
    }
    if as_json {
        return crate::output::print(&format!("{}\n", json!({ "balances": rows })));
    }
    if rows.is_empty() {
        return crate::output::print("the firm has no balances\n");
    }
    let line = |it: &Row| format!("{}: total {}, held {}, available {}\n", it.asset, it.total, it.held, it.available);
    crate::output::print(&rows.iter().map(line).collect::<String>())
}
