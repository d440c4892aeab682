//! What the usual venue can no longer do, because it has all firms, tracks risk and depends on its features.

use super::definitions::raise;
use crate::pauses::case::{Case, Start, case};
use crate::pauses::definition::deposit;
use crate::pauses::order::user;
use crate::pauses::size::Size;
use crate::pauses::venue::{OPERATOR, Venue};
use anyhow::{Result, ensure};
use lockstep_config::definition::SessionDefinition;
use lockstep_core::PasswordHash;
use lockstep_record::PartTag;
use lockstep_record::command::AccountQuery;
use lockstep_record::ouch::open_orders;
use lockstep_wire::ouch::outbound::FirmSession;
use serde_json::json;

pub const CASES: &[Case] = &[
    // This case must be the first, because each of the others also starts the tracking of risk.
    case("the venue's first limit", &[], |venue| {
        let limit = json!({"set_limits": {"firm": 1, "open_orders_max": venue.size.orders}});
        venue.measure_items(venue.size.orders, |venue| venue.admin(limit))
    })
    .starting(Start::Bare)
    .atomic("order"),
    case("the venue's first position table", &[], |venue| {
        let capacity = json!({"set_capacity": {"positions_max": venue.size.orders / 2}});
        venue.measure_items(venue.size.orders, |venue| venue.admin(capacity))?;
        ensure!(venue.machine().position_count() != 0, "no order has a position");
        Ok(())
    })
    .starting(Start::Bare)
    .atomic("order"),
    case("revert corrections_0_3", &[], |venue| {
        list_assets(venue)?;
        venue.activate("corrections_0_3", "on")?;
        let firms = venue.size.firms;
        let transfers = 8 * firms;
        deposit(venue, (0..transfers).map(|index| (1 + index % firms, "USD".to_owned())))?;
        venue.measure_items(transfers, |venue| venue.revert("corrections_0_3"))
    })
    .starting(Start::Bare)
    .atomic("stored transfer"),
    case("double firms_max", &[], |venue| {
        list_assets(venue)?;
        raise(venue, "firms_max", venue.size.firms)
    })
    .starting(Start::Bare)
    .atomic("added slot"),
    // This case must be the last, because it activates the corrections.
    case("list the 4,096 sessions of a firm", &[], |venue| {
        for correction in ["corrections_0_3", "corrections_0_4", "corrections_0_5"] {
            venue.activate(correction, "on")?;
        }
        // The last firm has no session yet.
        let Size { firms, sessions, .. } = venue.size;
        let count = sessions.min(4_096);
        let ids = sessions + 1..=sessions + count;
        venue.admin(json!({"set_capacity": {"sessions_max": 2 * venue.machine().bounds().sessions_max}}))?;
        let hash = format!("$argon2id$v=19$m=19456,t=2,p=1,keyid=TEthYmNkZWY${}${}", "s".repeat(22), "h".repeat(43));
        let password = PasswordHash::new(hash.as_bytes()).expect("it is printable");
        let define =
            |id| SessionDefinition { order_entry: false, password, ..SessionDefinition::new(id, firms, user(id)) };
        venue.submit(&Vec::from_iter(ids.clone().map(|id| define(id).record(OPERATOR))))?;
        ids.into_iter().try_for_each(|id| venue.log_in(id))?;
        venue.settle()?;
        let options = [(PartTag::OPEN_ORDERS, vec![open_orders::FIRM_SESSIONS])];
        venue.measure(|venue| venue.request(sessions + 1, &AccountQuery { _reserved: 0 }, &options))?;
        venue.expect_messages(FirmSession::TYPE, count)
    })
    .starting(Start::Bare),
];

/// Lists as many assets as the default capacity allows, unless an earlier case has.
fn list_assets(venue: &mut Venue) -> Result<()> {
    if venue.machine().asset_count() != 0 {
        return Ok(());
    }
    venue.activate("funds", "on")?;
    for asset in (1..venue.size.assets - venue.size.later_assets()).map(|number| format!("A{number}")) {
        let pair = json!({"symbol": asset, "base_currency": asset, "quote_currency": "USD", "funded": true});
        venue.admin(json!({"define_instrument": pair}))?;
    }
    Ok(())
}
