//! Formats replies as text.

mod bypass;
pub mod cluster;
pub mod detail;
pub mod feature;
pub mod rule;
pub mod site;

use crate::upgrade::restart::summary;
use lockstep_admin_api::protocol::{
    BookView, CapacityView, CommandResult, CounterView, DayView, FeedState, FeedView, FirmView, InstrumentView,
    LedgerFault, LevelView, NodeRole, ObstructedView, OrderView, RecordOutcome, Reply, RestartState, RestartView,
    SessionView, StatusView, TradeView, TransferView,
};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::Table;
use lockstep_runtime::notation::utc::Utc;
use lockstep_runtime::notation::{self, Decimal, escaped};

fn yes(value: bool) -> String {
    if value { "yes" } else { "no" }.to_owned()
}

/// Blank if there is none.
fn optional(value: Option<Decimal>) -> String {
    value.map_or_else(String::new, |value| value.to_string())
}

/// The last line of a view whose figures count orders.
fn removal_note(removing_orders: bool) -> &'static str {
    if removing_orders {
        "note: cancelled or expired orders are being removed. They cannot trade, but these figures may include them\n"
    } else {
        ""
    }
}

/// Formats a reply. One without a text form here is shown as indented JSON.
pub fn render(reply: &Reply) -> String {
    match reply {
        Reply::Status(view) => status(view) + removal_note(view.removing_orders),
        Reply::Day(view) => day(view),
        Reply::Capacity(view) => capacity(view),
        Reply::Counters(list) => counters(list),
        Reply::Firms(list) => firms(list),
        Reply::Sessions(list) => sessions(list) + removal_note(list.iter().any(|it| it.removing_orders)),
        Reply::Instruments(list) => instruments(list),
        Reply::Book(view) => book(view) + removal_note(view.removing_orders),
        Reply::Orders(view) => orders(&view.orders),
        Reply::Firm(view) => detail::firm(view) + removal_note(view.removing_orders),
        Reply::Session(view) => detail::session(view) + removal_note(view.session.removing_orders),
        Reply::Instrument(view) => detail::instrument(view),
        Reply::Positions(list) => detail::positions(list),
        Reply::Accounts(list) => detail::balances(list),
        Reply::StoredTransfer(view) => detail::stored_transfer(view),
        Reply::Statistics(list) => detail::statistics(list),
        Reply::Trade(view) => trade_text(view) + "\n",
        Reply::RestartStatus(status) => {
            let mut rows = vec![("ready", yes(status.ready))];
            rows.push(("last restart", status.last.as_ref().map_or("none".to_owned(), past_restart)));
            let requested =
                |it: &RestartView| format!("{} by {}", Utc(it.id.saturating_mul(1_000_000)), escaped(&it.by));
            rows.extend(status.last.as_ref().map(|it| ("requested", requested(it))));
            rows.extend(status.earlier.as_ref().map(|it| ("before that", past_restart(it))));
            let has_led = status.has_led_on_probation || status.probation.is_some();
            if has_led {
                rows.push(("probation", summary::PASSED.to_owned()));
            }
            pairs(&rows)
        }
        Reply::Bypass(view) => bypass::status(view),
        Reply::Transfer(TransferView { from, to, .. }) if from == to => {
            format!("node {to} is already the leader; nothing was changed\n")
        }
        Reply::Transfer(TransferView { from, to, after_ms }) => {
            format!("node {to} is the leader, {after_ms} ms after the transfer request to node {from}\n")
        }
        _ => serde_json::to_string_pretty(reply).unwrap_or_default() + "\n",
    }
}

pub fn trade_text(trade: &TradeView) -> String {
    format!(
        "trade {}: {} {}, bought by {} of firm {}, sold by {} of firm {}",
        trade.match_number,
        trade.quantity,
        escaped(&trade.symbol),
        escaped(&trade.buyer.user),
        escaped(&trade.buyer.firm_code),
        escaped(&trade.seller.user),
        escaped(&trade.seller.firm_code),
    )
}

/// Like [`summary::restart`], but an outcome does not claim what runs now: the service may have started another binary
/// since.
fn past_restart(last: &RestartView) -> String {
    let binary = escaped(&last.binary);
    let reason = last.reason.as_deref().unwrap_or("unknown");
    let outcome = match last.state {
        RestartState::Checking | RestartState::Starting | RestartState::RollingBack => return summary::restart(last),
        RestartState::Checked if last.back_out.is_some() => return summary::restart(last),
        RestartState::Checked => return format!("a dry run with {binary} passed"),
        RestartState::Refused => return format!("refused: {reason}"),
        RestartState::Done => {
            format!("completed with {binary}, {}", escaped(last.version.as_deref().unwrap_or("unknown")))
        }
        RestartState::RolledBack => format!("rolled back: {binary} failed to start: {reason}"),
        RestartState::Interrupted => format!("the node was stopped or killed during its restart with {binary}"),
    };
    outcome + ". `lockstep feature nodes` shows which binary runs now"
}

/// A table of names and values.
fn pairs(rows: &[(&str, String)]) -> String {
    let mut table = Table::default();
    table.extend(rows.iter().map(|(name, value)| [*name, value.as_str()]));
    table.to_string()
}

fn status(s: &StatusView) -> String {
    let node = match s.node {
        0 => "single node".to_owned(),
        node => node.to_string(),
    };
    let node = if s.partition == 0 { node } else { format!("{node}, of partition {}", s.partition) };
    pairs(&[
        ("version", s.version.clone()),
        ("node", node),
        ("role", s.role.to_string()),
        ("process", s.pid.to_string()),
        ("data directory", s.data_directory.clone()),
        ("policy", s.policy.clone()),
        ("day", day_line(&s.day)),
        ("term", s.term.to_string()),
        ("index", s.index.to_string()),
        ("sequence", s.sequence.to_string()),
        ("digest", s.digest.clone()),
        ("open orders", s.open_orders.to_string()),
        ("firms", s.firms.to_string()),
        ("sessions", sessions_line(s)),
        ("instruments", instruments_line(s)),
        ("not trading freely", obstructed_line(&s.obstructed)),
        ("order entry", entry_line(s)),
        ("feed", s.feed.as_ref().map_or("off".to_owned(), feed_line)),
        ("disk", disk_line(s)),
        ("backup", s.backup.map_or("not reported by this release".to_owned(), cluster::backup)),
        ("grace", detail::period(s.grace_ns)),
        ("clock", clock_line(s)),
        (
            "ignored records",
            format!(
                "{} from ended connections, {} refused commands, {} requests that need no response",
                s.stale, s.refused, s.silent
            ),
        ),
        ("log lines lost", s.log_lines_lost.to_string()),
    ])
}

fn obstructed_line(all: &[ObstructedView]) -> String {
    let words = |it: &ObstructedView| {
        let more = if it.count as usize > it.symbols.len() { " ..." } else { "" };
        format!("{} {} ({}{more})", it.count, it.cause.replace('_', " "), it.symbols.join(" "))
    };
    if all.is_empty() { "none".to_owned() } else { Vec::from_iter(all.iter().map(words)).join(", ") }
}

fn feed_line(feed: &FeedView) -> String {
    let state = match feed.state {
        FeedState::Live => "live",
        FeedState::CatchingUp => "NOT LIVE (catching up)",
        FeedState::NoLeader => "NOT LIVE (no leader)",
        FeedState::Failed => "NOT LIVE (failed, see the event log)",
        FeedState::Unknown => "NOT LIVE (a state of a later release, see the event log)",
        FeedState::Suppressed => "NOT LIVE (suppressed, see the event log)",
    };
    let mut line = format!("{state} on {}", feed.listen);
    for (name, address) in [("multicast", &feed.multicast), ("drop copy", &feed.drop_copy_listen)] {
        line.extend(address.iter().map(|address| format!(", {name} {address}")));
    }
    format!(
        "{line}; session {}, {} messages, checksum {} at index {}, lag {} batches",
        feed.session_name.as_deref().unwrap_or("none"),
        feed.messages,
        feed.checksum,
        feed.index,
        feed.lag_batches
    )
}

fn clock_line(s: &StatusView) -> String {
    match s.clock_ahead_ns / 1_000_000 {
        _ if s.role != NodeRole::Leader => "not measured: this node does not lead".to_owned(),
        0 => "not behind venue time".to_owned(),
        ms => format!(
            "{} behind venue time, which runs slower until the clock has caught up",
            notation::duration(ms * 1_000_000)
        ),
    }
}

fn sessions_line(s: &StatusView) -> String {
    let all = s.sessions;
    let connected = s.sessions_connected;
    match s.sessions_through_gateway {
        0 => format!("{all} ({connected} connected)"),
        through => format!("{all} ({connected} connected, {through} through a gateway)"),
    }
}

fn connection(session: &SessionView) -> String {
    match (session.through_gateway, session.connected) {
        (true, true) => "gateway".to_owned(),
        (true, false) => "resumable".to_owned(),
        (false, connected) => yes(connected),
    }
}

fn entry_line(s: &StatusView) -> String {
    let mut line = s.entry.clone();
    if s.is_cancel_only {
        line += ", but CANCEL-ONLY: the disk is nearly full";
    }
    for warning in LedgerFault::warnings(s.ledger_fault, s.suspended) {
        line += &format!("; {warning}");
    }
    if let Some(until) = s.cancel_only_until {
        line += &format!("; CANCEL-ONLY WINDOW until {}", Utc(until));
    }
    line
}

fn disk_line(s: &StatusView) -> String {
    let Some(free) = s.disk_free_bytes else {
        return "free space cannot be read".to_owned();
    };
    let days = match s.disk_days_left {
        None => String::new(),
        Some(1_000..) => ", years at the rate of the last 24 hours".to_owned(),
        Some(days) => format!(", {days} days at the rate of the last 24 hours"),
    };
    format!("{} MiB free{days}", free >> 20)
}

fn day_line(day: &DayView) -> String {
    match (day.open, day.date) {
        (true, date) => format!("{date} open, session {}", day.session_name),
        (false, 0) => "none yet".to_owned(),
        (false, date) => format!("{date} closed"),
    }
}

fn day(d: &DayView) -> String {
    let mut rows = vec![("day", day_line(d)), ("opening", d.opening.clone())];
    if d.date != 0 {
        rows.push(("midnight", Utc(d.midnight).to_string()));
    }
    if let Some(at) = d.closes_at {
        rows.push(("closes at", Utc(at).to_string()));
    }
    if let Some(at) = d.rolls_at {
        rows.push(("rolls at", Utc(at).to_string()));
    }
    if let Some(at) = d.opens_at {
        rows.push(("next opens at", Utc(at).to_string()));
    }
    pairs(&rows)
}

fn capacity(b: &CapacityView) -> String {
    let balances = match b.balances_bytes {
        Some(bytes) => format!("{} MiB, if every firm holds every asset", bytes.div_ceil(1 << 20)),
        None => "not counted by this node's release".to_owned(),
    };
    let with_use = |max: u32, used: Option<u32>| match used {
        Some(used) => format!("{max} ({used} in use)"),
        None => max.to_string(),
    };
    let limits = pairs(&[
        ("open_orders_max", with_use(b.open_orders_max, b.used.map(|it| it.open_orders))),
        ("instruments_max", with_use(b.instruments_max, b.used.map(|it| it.instruments))),
        ("sessions_max", with_use(b.sessions_max, b.used.map(|it| it.sessions))),
        ("firms_max", with_use(b.firms_max, b.used.map(|it| it.firms))),
        ("price_levels_max", with_use(b.price_levels_max, b.used.map(|it| it.price_levels))),
        ("positions_max", with_use(b.positions_max, b.used.map(|it| it.positions))),
        ("trades_max", b.trades_max.to_string()),
        ("protections_max", b.protections_max.to_string()),
        ("assets_max", with_use(b.assets_max.unwrap_or(lockstep_core::ASSETS_DEFAULT), b.used.map(|it| it.assets))),
        ("memory needed", format!("{} MiB", b.state_bytes.div_ceil(1 << 20))),
        ("of that, balances", balances),
    ]);
    let smallest = b.nodes.iter().map(|node| node.state_bytes_max).min();
    let is_uneven = b.nodes.iter().any(|n| Some(n.state_bytes_max) != smallest);
    let mut nodes = Table::new(["node", "can hold", "note"]);
    nodes.extend(b.nodes.iter().map(|node| {
        let note = match node.state_bytes_max {
            0 => "has not reported: no capacity can be raised until it does",
            bytes if bytes < b.state_bytes => "too small: raise its memory.state_bytes_max",
            bytes if is_uneven && Some(bytes) == smallest => "limits the capacities",
            _ => "",
        };
        let id = (node.node != 0).then(|| node.node.to_string());
        let held = format!("{} MiB", node.state_bytes_max >> 20);
        vec![id.unwrap_or("this".to_owned()), held, note.to_owned()]
    }));
    format!("{limits}\n{nodes}")
}

fn counters(values: &[CounterView]) -> String {
    super::counters::table(values.iter().map(|c| (c.name.as_str(), c.value, c.decimals)))
}

fn firms(firms: &[FirmView]) -> String {
    let mut table = Table::new(["id", "code", "entry"]).align_numbers();
    let row = |f: &FirmView| vec![f.id.to_string(), f.code.clone(), f.entry.clone()];
    table.extend(firms.iter().map(row));
    table.to_string()
}

fn sessions(sessions: &[SessionView]) -> String {
    let names = [
        "id",
        "user",
        "firm",
        "permitted",
        "password",
        "connected",
        "epoch",
        "next",
        "orders",
        "entry permitted",
        "entry",
        "cancel on disconnect",
        "self-trade group",
        "mode",
        "drop copy",
    ];
    let mut table = Table::new(names).align_numbers();
    table.extend(sessions.iter().map(|s| {
        vec![
            s.id.to_string(),
            s.user.clone(),
            s.firm_code.clone(),
            permitted_firms(s),
            match &s.master_key {
                Some(fingerprint) if s.has_password => format!("key:{fingerprint}"),
                Some(_) => "key:REVOKED".to_owned(),
                None if s.has_password => "set".to_owned(),
                None => "NONE".to_owned(),
            },
            connection(s),
            s.epoch.to_string(),
            s.next_outbound.to_string(),
            s.open_orders.to_string(),
            yes(s.order_entry),
            s.entry.clone(),
            yes(s.cancel_on_disconnect),
            s.self_trade_group.to_string(),
            s.self_trade_mode.clone(),
            s.drop_copy.as_deref().unwrap_or("-").to_owned(),
        ]
    }));
    table.to_string()
}

fn permitted_firms(session: &SessionView) -> String {
    if session.broker {
        return "any (broker)".to_owned();
    }
    Vec::from_iter(session.permitted_firms.iter().map(u32::to_string)).join(",")
}

fn instruments_line(status: &StatusView) -> String {
    match (status.instruments, status.contracts_unsettled) {
        (all, 0) => all.to_string(),
        (all, unsettled) => format!("{all} ({unsettled} unsettled: run `lockstep admin settle`)"),
    }
}

fn instruments(instruments: &[InstrumentView]) -> String {
    let mut table = Table::new(["id", "symbol", "name", "tick", "lot", "funded", "state"]).align_numbers();
    table.extend(instruments.iter().map(|i| {
        vec![
            i.id.to_string(),
            i.symbol.clone(),
            i.name.clone().unwrap_or_default(),
            i.tick_size.to_string(),
            i.lot_size.to_string(),
            match i.funded {
                Some(true) => "yes".to_owned(),
                Some(false) => "no".to_owned(),
                None => "-".to_owned(),
            },
            detail::life_cycle(&i.state, i.retired, i.expires_at, i.settlement_price.as_ref()),
        ]
    }));
    table.to_string()
}

fn book(book: &BookView) -> String {
    let mut table = Table::new(["orders", "bid size", "bid", "ask", "ask size", "orders"]).align_numbers();
    let side = |level: Option<&LevelView>| match level {
        Some(l) => {
            let orders = l.orders.map_or("many".to_owned(), |n| n.to_string());
            [orders, l.quantity.to_string(), l.price.to_string()]
        }
        None => [String::new(), String::new(), String::new()],
    };
    for i in 0..book.bids.len().max(book.asks.len()) {
        let [bid_orders, bid_size, bid] = side(book.bids.get(i));
        let [ask_orders, ask_size, ask] = side(book.asks.get(i));
        table.row([bid_orders, bid_size, bid, ask, ask_size, ask_orders]);
    }
    let title = format!("{} {} at sequence {}\n", escaped(&book.symbol), book.state, book.sequence);
    title + &table.to_string()
}

fn orders(orders: &[OrderView]) -> String {
    let names = [
        "reference",
        "user ref",
        "index",
        "symbol",
        "side",
        "price",
        "open",
        "shown",
        "executed",
        "tif",
        "cross",
        "trigger",
        "firm",
        "client order id",
    ];
    let mut table = Table::new(names).align_numbers();
    table.extend(orders.iter().map(|o| {
        vec![
            o.reference.to_string(),
            o.user_ref.to_string(),
            o.user_ref_index.to_string(),
            o.symbol.clone(),
            o.side.clone(),
            o.price.map_or("market".to_owned(), |price| price.to_string()),
            if o.being_removed { format!("{} (being removed)", o.open) } else { o.open.to_string() },
            o.shown.to_string(),
            o.executed.to_string(),
            o.time_in_force.clone(),
            o.cross_type.clone(),
            optional(o.trigger),
            o.firm.to_string(),
            o.client_order_id.clone(),
        ]
    }));
    table.to_string()
}

pub fn outcome(result: RecordOutcome) -> &'static str {
    match result {
        RecordOutcome::Applied => "applied",
        RecordOutcome::Refused => "refused",
        RecordOutcome::Reverted => "reverted",
        RecordOutcome::Unknown => "unknown",
    }
}

/// Returns an error with exit code 1 unless every record was applied.
pub fn verdict(command_result: &CommandResult) -> Result<(), Fatal> {
    let count = |result| command_result.count(result);
    let refused = count(RecordOutcome::Refused) + count(RecordOutcome::Reverted);
    let unknown = count(RecordOutcome::Unknown);
    if refused + unknown == 0 {
        return Ok(());
    }
    if command_result.pending {
        return Err(Fatal::new(ExitCode::CheckFailed, "admin: pending: not applied yet"));
    }
    let code = match unknown {
        0 => ExitCode::CheckFailed,
        _ => ExitCode::Unconfirmed,
    };
    let count = command_result.records.len() as u64 + command_result.more_records.values().sum::<u64>();
    let what = match (refused, unknown) {
        (_, 0) => format!("admin: refused: {refused} of {count} records"),
        (0, _) => format!("admin: result unknown for {unknown} of {count} records"),
        _ => format!("admin: refused: {refused} of {count} records; result unknown for {unknown}"),
    };
    Err(Fatal::new(code, what))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: after a large kill, the book showed the killed orders as if they could trade.
    #[test]
    fn a_book_says_when_it_may_include_cancelled_orders() {
        for (field, has_note) in [("", false), (r#","removing_orders":true"#, true)] {
            let json = format!(r#"{{"symbol":"A","state":"trading","sequence":1,"bids":[],"asks":[]{field}}}"#);
            let text = render(&Reply::Book(serde_json::from_str(&json).unwrap()));
            assert_eq!(text.contains("being removed"), has_note, "{text}");
        }
    }

    /// Regression: a guard reverted an activation before the reply was sent. Reporting "applied"
    /// misled a script, and reporting "refused" made the demo treat its own guard as a failure.
    #[test]
    fn reverted_change_has_its_own_outcome() {
        let command_result = |outcome: &str| -> CommandResult {
            let record = format!(r#"{{"kind":"activate_feature","sequence":7,"outcome":"{outcome}","record":""}}"#);
            serde_json::from_str(&format!(r#"{{"records":[{record}]}}"#)).unwrap()
        };
        assert!(verdict(&command_result("applied")).is_ok());
        let reverted = command_result("reverted");
        assert_eq!(verdict(&reverted).unwrap_err().code, ExitCode::CheckFailed);
        assert_eq!(outcome(reverted.records[0].outcome), "reverted");
    }
}
