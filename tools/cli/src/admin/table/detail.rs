//! Prints all details of one entry, and positions, balances and statistics.

use super::{optional, pairs, yes};
use lockstep_admin_api::protocol::{
    AccountView, AssetSupply, Durability, FirmDetail, HaltedAuctionView, InstrumentDetail, LimitsView, PositionView,
    ProtectionView, SessionDetail, StatisticsView, StoredTransferView, SupplyView,
};
use lockstep_config::definition::Expiry;
use lockstep_config::definition::{ScheduleTimes, entries};
use lockstep_record::Amount;
use lockstep_runtime::notation;
use lockstep_runtime::notation::utc::Utc;
use lockstep_runtime::notation::{Decimal, Table};
use serde::Serialize;
use std::collections::BTreeMap;

pub fn period(ns: u64) -> String {
    match ns {
        0 => "unlimited".to_owned(),
        ns => notation::duration(ns),
    }
}

/// A limit, or "-" for none.
fn limit<T: Default + PartialEq + ToString>(value: &T) -> String {
    if *value == T::default() { "-".to_owned() } else { value.to_string() }
}

fn limits(limits: &LimitsView) -> String {
    let used = limits.used.as_ref();
    let orders = used.map_or(String::new(), |used| used.open_orders.to_string());
    let notional = used.and_then(|used| used.open_notional.clone()).unwrap_or_default();
    let row = |name: &str, value: String, used: String| [name.to_owned(), value, used];
    let mut table = Table::new(["limit", "max", "used"]).align_numbers();
    table.extend([
        row("order_quantity_max", limit(&limits.order_quantity_max), String::new()),
        row("order_notional_max", limit(&limits.order_notional_max), String::new()),
        row("open_orders_max", limit(&limits.open_orders_max), orders),
        row("open_notional_max", limit(&limits.open_notional_max), notional),
        row("long_max", limit(&limits.long_max), String::new()),
        row("short_max", limit(&limits.short_max), String::new()),
        row("gross_max", limit(&limits.gross_max), String::new()),
    ]);
    table.to_string()
}

pub fn firm(detail: &FirmDetail) -> String {
    let firm = &detail.firm;
    let head =
        pairs(&[("firm", firm.id.to_string()), ("code", firm.code.clone()), ("order entry", firm.entry.clone())]);
    head + &limits(&detail.limits)
}

pub fn session(detail: &SessionDetail) -> String {
    let session = &detail.session;
    let throttle = detail.throttle.map_or("-".to_owned(), |throttle| {
        format!("{} messages in {}, {} used", throttle.messages_max, period(throttle.window_ns), throttle.messages)
    });
    let drop_copy = session.drop_copy.as_deref().unwrap_or("-");
    let head = pairs(&[
        ("session", session.id.to_string()),
        ("user", session.user.clone()),
        ("firm", format!("{} ({})", session.firm_code, session.firm)),
        ("permitted firms", super::permitted_firms(session)),
        ("connected", super::connection(session)),
        ("next outbound", session.next_outbound.to_string()),
        ("open orders", session.open_orders.to_string()),
        ("entry permitted", yes(session.order_entry)),
        ("order entry", session.entry.clone()),
        ("has a password", yes(session.has_password)),
        ("API master key", session.master_key.as_deref().unwrap_or("-").to_owned()),
        ("cancel on disconnect", yes(session.cancel_on_disconnect)),
        ("self-trade group", limit(&session.self_trade_group)),
        ("self-trade mode", session.self_trade_mode.clone()),
        ("drop copy", drop_copy.to_owned()),
        ("throttle", throttle),
    ]);
    let mut text = head + &limits(&detail.limits);
    if !detail.protections.is_empty() {
        text += &protections(&detail.protections);
    }
    if detail.more_protections {
        text += "and more protections\n";
    }
    text
}

fn protections(protections: &[ProtectionView]) -> String {
    let names = ["protection", "window", "executions", "max", "quantity", "max", "tripped"];
    let mut table = Table::new(names).align_numbers();
    table.extend(protections.iter().map(|p| {
        vec![
            p.group_id.map_or("all orders".to_owned(), |g| format!("group {g}")),
            period(p.window_ns),
            p.executions.to_string(),
            limit(&p.executions_max),
            p.quantity.to_string(),
            limit(&p.quantity_max),
            yes(p.tripped),
        ]
    }));
    table.to_string()
}

/// The fields that are set, with their keys as labels.
pub fn labelled(fields: &impl Serialize) -> Vec<(String, String)> {
    let label = |(key, value): (String, String)| (key.replace('_', " "), value);
    entries(fields).into_iter().map(label).collect()
}

fn schedule(schedule: &ScheduleTimes) -> String {
    let times = labelled(schedule).into_iter();
    let times: Vec<_> = times.map(|(label, time)| format!("{label} {time}")).collect();
    if times.is_empty() { "-".to_owned() } else { times.join(", ") }
}

/// The trading state, and how far an instrument is on its way from listing to settlement.
pub fn life_cycle(
    state: &str,
    is_retired: bool,
    expires_at: Expiry,
    settlement_price: Option<impl std::fmt::Display>,
) -> String {
    match (settlement_price, is_retired, expires_at.0) {
        (Some(price), ..) => format!("{state}, settled at {price}"),
        (None, true, Some(_)) => format!("{state}, unsettled"),
        (None, true, None) => format!("{state}, retired"),
        (None, false, Some(_)) => format!("{state}, expires {expires_at}"),
        (None, false, None) => state.to_owned(),
    }
}

const AFTER_HALTED_AUCTION: &str = "check that price with `admin show book` and other markets, and run `admin \
    set-reference-price`. Then `admin resume` opens the instrument; a closing auction needs `admin start-auction` again";

pub fn instrument(detail: &InstrumentDetail) -> String {
    let definition = &detail.definition;
    let expires_at = definition.fields.expires_at.unwrap_or(Expiry(None));
    let state = life_cycle(&detail.state, detail.retired, expires_at, detail.settlement_price.as_ref());
    let mut rows = vec![
        ("instrument", definition.id.unwrap_or(0).to_string()),
        ("symbol", definition.symbol.clone().unwrap_or_default()),
        ("state", state),
    ];
    let fields = labelled(&definition.fields);
    rows.extend(fields.iter().map(|(label, value)| (label.as_str(), value.clone())));
    rows.push(("schedule", schedule(&detail.schedule)));
    rows.push(("highest price", detail.price_max.to_string()));
    rows.push(("largest quantity", detail.quantity_max.to_string()));
    let reference_price = detail.reference_price.map(|price| price.to_string());
    rows.push(("reference price", reference_price.unwrap_or("none".to_owned())));
    if let Some(band) = &detail.band {
        rows.push(("price band", format!("{} to {}", band.low, band.high)));
        rows.push(("drift limits", format!("{} to {}", band.drift_low, band.drift_high)));
        if let Some(HaltedAuctionView { price, quantity }) = &band.halted_auction {
            let text = match quantity {
                Some(quantity) => format!("{quantity} would have traded at {price}, beyond the drift limits"),
                None => format!("little or nothing would have traded, but orders stood at {price}"),
            };
            rows.push(("halted auction", text));
            rows.push(("to continue", AFTER_HALTED_AUCTION.to_owned()));
        }
    }
    if detail.call_ends != 0 {
        rows.push(("call ends", Utc(detail.call_ends).to_string()));
    }
    if let Some(outcome) = &detail.outcome {
        let text = format!(
            "{} at {}, imbalance {} {}",
            outcome.quantity, outcome.price, outcome.imbalance, outcome.imbalance_side
        );
        rows.push(("indicative match", text));
    }
    pairs(&rows) + &statistics(std::slice::from_ref(&detail.statistics))
}

pub fn positions(positions: &[PositionView]) -> String {
    let names = ["firm", "symbol", "net", "bought", "sold", "open buy", "open sell"];
    let mut table = Table::new(names).align_numbers();
    table.extend(positions.iter().map(|p| {
        vec![
            p.firm_code.clone(),
            p.symbol.clone(),
            p.net.to_string(),
            p.bought.to_string(),
            p.sold.to_string(),
            p.open_buy.to_string(),
            p.open_sell.to_string(),
        ]
    }));
    table.to_string()
}

pub fn balances(accounts: &[AccountView]) -> String {
    let mut table = Table::new(["firm", "asset", "total", "held", "available", "last transfer"]).align_numbers();
    for account in accounts {
        let mut row = |asset: &str, amounts: [Decimal; 3]| {
            let names = [account.firm_code.clone(), asset.to_owned()].into_iter();
            table.row(names.chain(amounts.map(|it| it.to_string())).chain([account.last_transfer_id.to_string()]));
        };
        if account.balances.is_empty() {
            row("-", [Decimal::ZERO; 3]);
        }
        account.balances.iter().for_each(|it| row(&it.asset, [it.total, it.held, it.available]));
    }
    let mut text = table.to_string();
    for account in accounts {
        text.extend(account.transfer.as_ref().map(stored_transfer));
        text.extend(account.supply.as_ref().map(|view| supply(view, accounts)));
    }
    text
}

/// The supply, and whether the balances add up to it. Unless `accounts` are all of them, the node's running sums tell.
fn supply(view: &SupplyView, accounts: &[AccountView]) -> String {
    let mut listed = BTreeMap::<&str, i128>::new();
    for balance in accounts.iter().flat_map(|account| &account.balances) {
        let sum = listed.entry(&balance.asset).or_default();
        *sum = sum.saturating_add(units(balance.total));
    }
    let mut table = Table::new(["asset", "supply"]).align_numbers();
    let mut verdict = String::new();
    for AssetSupply { asset, total, sum } in &view.assets {
        table.row([asset.clone(), total.to_string()]);
        let sum =
            if view.consistent { listed.get(&**asset).copied().unwrap_or(0) } else { units(sum.unwrap_or(*total)) };
        let difference = sum.saturating_sub(units(*total));
        if difference != 0 {
            let [sum, by] = [sum, difference.saturating_abs()].map(|units| Decimal::new(units, EXPONENT).trimmed());
            let way = if difference > 0 { "much" } else { "little" };
            verdict +=
                &format!("THE LEDGER DOES NOT ADD UP: the balances have {sum} {asset}, which is {by} too {way}\n");
        }
    }
    if !view.consistent {
        verdict += "do not add up the balances above: they are not those of all accounts at one moment\n";
    } else if verdict.is_empty() {
        verdict += "the balances above add up to it\n";
    }
    format!("\n{table}the supply is deposits minus withdrawals up to sequence {}\n{verdict}", view.sequence)
}

/// The power of ten of the smallest amount.
const EXPONENT: i8 = -(Amount::DECIMALS as i8);

/// An amount in those units. One that no node can have is above every supply.
fn units(amount: Decimal) -> i128 {
    amount.to_string().parse().map_or(i128::MAX, |Amount(units)| units.cast_signed())
}

pub fn stored_transfer(view: &StoredTransferView) -> String {
    let place = match view.durability {
        Durability::Standby => "on the disk of a standby",
        Durability::Disk => {
            "on disk, but only at this site: the venue has no standby, so the loss of the site can undo it"
        }
        Durability::Memory => "perhaps only in memory",
    };
    format!("{} is applied, and {place}\n", view.transfer)
}

pub fn statistics(days: &[StatisticsView]) -> String {
    let names = ["symbol", "open", "high", "low", "last", "closing", "previous", "trades", "volume"];
    let mut table = Table::new(names).align_numbers();
    table.extend(days.iter().map(|day| {
        vec![
            day.symbol.clone(),
            optional(day.open_price),
            optional(day.high_price),
            optional(day.low_price),
            optional(day.last_price),
            optional(day.closing_price),
            optional(day.previous_close_price),
            day.trade_count.to_string(),
            day.volume.to_string(),
        ]
    }));
    table.to_string()
}
