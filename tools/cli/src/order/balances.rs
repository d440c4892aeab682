//! `lockstep order balances`: the balances of the session's firm, from an Account Query.

use super::link::{Link, Origin};
use super::{encoded, is_response_on, reply::asset_text};
use lockstep_client::request::encode_balances_query;
use lockstep_record::Amount;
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

pub fn show(link: &mut Link, as_json: bool) -> Result<(), Fatal> {
    let mut rows = Vec::new();
    loop {
        let mut is_withheld = false;
        link.exchange(&[encoded(encode_balances_query)], |response, origin| {
            if origin == Origin::Replay {
                rows.clear();
                return false;
            }
            if let Outbound::Balance(balance) = response {
                rows.push(Row::new(&balance.values()));
            }
            is_withheld = response.appendage().find(OptionTag::BALANCES).is_some();
            is_response_on(0, response)
        })?;
        if !is_withheld {
            break;
        }
        std::thread::sleep(BACKOFF);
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
