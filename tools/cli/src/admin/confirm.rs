//! Previews the effect of irreversible commands, and prompts for confirmation.
//!
//! `--yes` confirms in advance and skips the lookup, which is the quickest way in an emergency.

use super::ClientOptions;
use super::connection::{NodeConnection, not_found};
use super::table::trade_text;
use crate::prompt::{confirm_effect, is_terminal, is_yes, prompt};
use lockstep_admin_api::protocol::{
    BandView, BookView, ClusterView, Command, FeatureView, FirmDetail, IdOrName, InstrumentDetail, LEVELS_MAX,
    MassCancel, SessionDetail, SessionView, ShowBook, ShowFirm, ShowInstrument, ShowSession, ShowTrade, StatusView,
    TradeView,
};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::{Decimal, escaped};

/// Prompts before an irreversible command. Returns an error if it must not be sent.
pub fn confirm(options: &ClientOptions, command: &Command, connection: &mut NodeConnection<'_>) -> Result<(), Fatal> {
    // `set-reference-price` prompts only on a terminal: programs that feed an index price have run it without `--yes`
    // since release 0.1.0.
    if let Command::SetReferencePrice(set) = command
        && !options.yes
        && is_terminal()
        && let Ok(detail) =
            connection.view::<InstrumentDetail>(Command::ShowInstrument(ShowInstrument { symbol: set.symbol.clone() }))
        && let Some(price) = set.price.0
        && let Some(band) = &detail.band
        && let Some(preview) = describe_jump(price, band)
    {
        connection.disconnect();
        return confirm_effect(&preview);
    }
    if options.yes {
        return Ok(());
    }
    let Some(effect) = command.attributes().confirmation else {
        return Ok(());
    };
    let preview = match describe(command, effect, connection) {
        Ok(preview) => preview,
        // An overloaded node may time out exactly when the command is needed, so prompt without a
        // preview.
        Err(why) if why.code == ExitCode::Unconfirmed => {
            format!("{effect} (no details: the node did not respond in time)")
        }
        Err(why) => return Err(why),
    };
    // The operator may take longer than the node's idle timeout.
    connection.disconnect();
    confirm_effect(&preview)
}

/// Prompts before changes that were just shown.
pub fn confirm_changes() -> Result<(), Fatal> {
    if is_terminal() && is_yes(&prompt("Apply these changes? [y/N] ")) {
        return Ok(());
    }
    let what = "admin: nothing was done; answer y on a terminal, or add --yes to confirm";
    Err(Fatal::new(ExitCode::Usage, what))
}

/// The effect of a command in the current state. Without a preview here, the declared `effect` is used.
fn describe(command: &Command, effect: &str, connection: &mut NodeConnection<'_>) -> Result<String, Fatal> {
    Ok(match command {
        Command::CloseDay => {
            let status: StatusView = connection.view(Command::ShowStatus)?;
            format!(
                "it closes trading day {}: the day orders among {} open orders are cancelled, and the streams of {} \
                 sessions end ({} connected). {} will not reopen automatically; use reopen-day",
                status.day.date, status.open_orders, status.sessions, status.sessions_connected, status.day.date
            )
        }
        Command::Kill(scope) => {
            let whose = orders_of(scope.session.as_ref(), scope.firm.as_ref(), connection)?;
            let money = if scope.session.is_some() {
                ""
            } else {
                ". If the feature corrections_0_4 is active, it also freezes a wallet's withdrawals"
            };
            format!("it cancels {whose}, and rejects new ones until `enable`{money}")
        }
        Command::MassCancel(cancel) => {
            format!("it cancels {}", selected_orders(cancel, connection)?)
        }
        Command::CancelOrder(cancel) => {
            let SessionView { id, user, .. } = session(&cancel.session, connection)?;
            format!("it cancels the open quantity of order {} of session {id} ({})", cancel.user_ref, escaped(&user))
        }
        Command::BreakTrade(request) => {
            let show = Command::ShowTrade(ShowTrade { match_number: request.match_number });
            let trade: TradeView = connection.view(show)?;
            format!("it breaks {}; both sides are notified", trade_text(&trade))
        }
        Command::RetireInstrument(retire) => {
            let orders = orders_in(&retire.symbol, connection)?;
            let symbol = escaped(&retire.symbol);
            format!("it delists {symbol} permanently and cancels its {orders} open orders")
        }
        Command::SettleInstrument(settle) => {
            let symbol = settle.symbol.clone();
            let detail: InstrumentDetail = connection.view(Command::ShowInstrument(ShowInstrument { symbol }))?;
            let before = detail.settlement_price;
            let before = before.map_or_else(String::new, |price| format!(" instead of {price}"));
            let symbol = escaped(&settle.symbol);
            let price = &settle.price;
            format!("it settles {symbol} at {price}{before}; this is final when the next day begins")
        }
        Command::FinaliseFeature(request) => describe_finalise(&request.name, connection)?,
        Command::ReplaceNode(request) => format!(
            "node {} is removed permanently and its id is never reused{}",
            request.node,
            presence(request.node, connection)?
        ),
        Command::RemoveNode(request) if is_fenced(request.node, connection)? => format!(
            "`lockstep cluster status` no longer lists fenced node {node}. If it returns at its old address, it is still notified \
             that it is fenced",
            node = request.node
        ),
        Command::RemoveNode(request) => format!(
            "node {} is removed permanently, its id is never reused, and the cluster shrinks by one node{}",
            request.node,
            presence(request.node, connection)?
        ),
        Command::SkipPoison(request) => format!(
            "record {} is skipped, now and in every later replay. Its sender gets a reject and may enter no orders until \
             `lockstep admin enable`",
            request.sequence
        ),
        Command::AcceptLoss(_) => {
            let view: ClusterView = connection.view(Command::ShowCluster)?;
            let ends = super::table::cluster::log_ends(&view);
            let loss =
                view.promotion.as_ref().map_or_else(String::new, |it| format!(" ({})", super::table::site::lost(it)));
            format!(
                "the cluster resumes from the longest available log, and any later records are lost{loss}: {ends}. Starting a node \
                 that has them would lose nothing"
            )
        }
        _ => effect.to_owned(),
    })
}

/// The effect of a reference price outside the present band, which may be a typing error. `None` for one inside it.
fn describe_jump(price: Decimal, BandView { low, high, .. }: &BandView) -> Option<String> {
    if (*low..=*high).contains(&price) {
        return None;
    }
    Some(format!(
        "{price} is outside the price band of {low} to {high}. Bids above the new band and offers below it are \
         cancelled, and the next trades are near {price}"
    ))
}

/// Whether the node is listed as fenced.
fn is_fenced(node: u64, connection: &mut NodeConnection<'_>) -> Result<bool, Fatal> {
    let view: ClusterView = connection.view(Command::ShowCluster)?;
    Ok(view.fenced.iter().any(|known| known.node == node))
}

/// Describes the effect of finalising a feature, including its per-instrument overrides.
pub fn describe_finalise(name: &str, connection: &mut NodeConnection<'_>) -> Result<String, Fatal> {
    let features: Vec<FeatureView> = connection.view(Command::ShowFeatures)?;
    let feature = features.into_iter().find(|feature| feature.name == name);
    let own = feature.map_or_else(Vec::new, |feature| feature.instruments);
    let own = own.iter();
    let own: Vec<String> = own.map(|own| format!("{} {}", escaped(&own.symbol), escaped(&own.value))).collect();
    let own = match &own[..] {
        [] => String::new(),
        own => format!(". These instruments keep their overrides until they are retired: {}", own.join(", ")),
    };
    Ok(format!(
        "{} becomes permanent: it cannot be changed or reverted, any scheduled change is dropped, and its guards \
         (automatic reverts) end{own}",
        escaped(name)
    ))
}

/// Describes the connection state of a node that is about to be removed.
fn presence(node: u64, connection: &mut NodeConnection<'_>) -> Result<&'static str, Fatal> {
    let view: ClusterView = connection.view(Command::ShowCluster)?;
    let member = view.members.iter().find(|member| member.node == node);
    Ok(match member.map(|member| member.connected) {
        Some(true) => ". It is STILL CONNECTED",
        Some(false) => ". It is not connected",
        None => ". It is not a member",
    })
}

fn session(session: &IdOrName, connection: &mut NodeConnection<'_>) -> Result<SessionView, Fatal> {
    let found = connection.view::<SessionDetail>(Command::ShowSession(ShowSession { session: session.clone() }));
    Ok(found.map_err(not_found)?.session)
}

/// Describes the open orders of a session, or else of a firm, or else of the venue.
fn orders_of(
    session: Option<&IdOrName>,
    firm: Option<&IdOrName>,
    connection: &mut NodeConnection<'_>,
) -> Result<String, Fatal> {
    match (session, firm) {
        (Some(session), _) => of_session(session, connection),
        (None, Some(firm)) => of_firm(firm, connection),
        (None, None) => of_venue(connection),
    }
}

fn of_session(which: &IdOrName, connection: &mut NodeConnection<'_>) -> Result<String, Fatal> {
    let session = session(which, connection)?;
    let id = session.id;
    let orders = session.open_orders;
    let user = escaped(&session.user);
    Ok(format!("every open order of session {id} ({user}): {orders}"))
}

/// Describes what a command for a firm affects. Sessions of other firms may have entered orders for it; those are
/// counted with their sessions.
fn of_firm(firm: &IdOrName, connection: &mut NodeConnection<'_>) -> Result<String, Fatal> {
    let found = connection.view::<FirmDetail>(Command::ShowFirm(ShowFirm { firm: firm.clone() }));
    let found = found.map_err(not_found)?;
    let id = found.firm.id;
    let code = escaped(&found.firm.code);
    let count = found.sessions;
    let orders = found.open_orders;
    Ok(format!("all open orders of firm {id} ({code}), entered by {count} sessions with {orders} open orders"))
}

fn of_venue(connection: &mut NodeConnection<'_>) -> Result<String, Fatal> {
    let status: StatusView = connection.view(Command::ShowStatus)?;
    let orders = status.open_orders;
    let firms = status.firms;
    let sessions = status.sessions;
    Ok(format!("every open order of the venue: {orders}, of {firms} firms and {sessions} sessions"))
}

/// Describes the orders from which a mass cancel selects, then the filters.
fn selected_orders(cancel: &MassCancel, connection: &mut NodeConnection<'_>) -> Result<String, Fatal> {
    let mut text = orders_of(cancel.session.as_ref(), cancel.firm.as_ref(), connection)?;
    let mut only = Vec::new();
    if let (Some(_), Some(firm)) = (&cancel.session, &cancel.firm) {
        only.push(format!("of firm {firm}"));
    }
    only.extend(cancel.symbol.as_ref().map(|symbol| format!("in {}", escaped(symbol))));
    only.extend(cancel.side.map(|side| format!("of side {}", escaped(&side.to_string()))));
    only.extend(cancel.group_id.map(|group| format!("of group {group}")));
    if !only.is_empty() {
        text += &format!("; limited to those {}", only.join(", "));
    }
    Ok(text)
}

/// The number of orders in an instrument's book, as text. Orders at very long levels are not counted.
fn orders_in(symbol: &str, connection: &mut NodeConnection<'_>) -> Result<String, Fatal> {
    let book: BookView = connection.view(Command::ShowBook(ShowBook {
        symbol: symbol.to_owned(),
        levels: LEVELS_MAX,
        bids_below: None,
        asks_above: None,
    }))?;
    let levels = || book.bids.iter().chain(&book.asks);
    let counted: u32 = levels().filter_map(|level| level.orders).sum();
    let is_whole =
        levels().all(|level| level.orders.is_some()) && book.bids.len().max(book.asks.len()) < LEVELS_MAX as usize;
    Ok(if is_whole { counted.to_string() } else { format!("more than {counted}") })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a dropped zero cancelled every bid, and the next sell lost 90 %.
    #[test]
    fn only_a_reference_price_outside_the_band_needs_confirmation() {
        let [low, high] = [9_500_000, 10_500_000].map(|cents| Decimal::new(cents, -2));
        let band = BandView { low, high, drift_low: low, drift_high: high, halted_auction: None };
        let prompts = |price: u64| describe_jump(price.into(), &band).is_some();
        assert_eq!([10_000, 95_000, 105_000, 1_000_000].map(prompts), [true, false, false, true]);
    }
}
