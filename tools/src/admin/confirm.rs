//! Asks for confirmation of commands that cannot be undone, and shows first what they will affect.
//!
//! `--yes` confirms in advance and skips the lookup, which is the quickest way in an emergency.

use super::Reach;
use super::connection::{NodeConnection, not_found};
use lockstep_api::admin::protocol::{
    BookView, ClusterView, Command, FeatureView, FirmDetail, IdOrName, LEVELS_MAX, MassCancel,
    SessionDetail, SessionView, ShowBook, ShowFirm, ShowSession, ShowTrade, StatusView, TradeView,
};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::escaped;
use std::io::{BufRead, IsTerminal, Write};

/// Asks before a command that cannot be undone. Returns an error if it must not be sent.
pub fn confirm(
    reach: &Reach,
    command: &Command,
    connection: &mut NodeConnection<'_>,
) -> Result<(), Fatal> {
    let Some(effect) = command.attributes().confirmation.filter(|_| !reach.yes) else {
        return Ok(());
    };
    let hit = match describe(command, effect, connection) {
        Ok(hit) => hit,
        // The node may be too busy to answer, and this is when such a command is needed. So only the question is asked.
        Err(why) if why.code == ExitCode::Unconfirmed => {
            format!("{effect} (no details: the node did not respond in time)")
        }
        Err(why) => return Err(why),
    };
    // The operator may need more time than the node keeps a silent connection.
    connection.hang_up();
    confirm_hit(&hit)
}

/// Asks before something that cannot be undone. `hit`: what it will do.
pub fn confirm_hit(hit: &str) -> Result<(), Fatal> {
    decide(hit, is_terminal(), ask)
}

/// Whether a person can be asked.
pub fn is_terminal() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

fn decide(hit: &str, is_terminal: bool, ask: impl FnOnce(&str) -> String) -> Result<(), Fatal> {
    if !is_terminal {
        let what = format!(
            "admin: this cannot be taken back: {hit}. Nothing was done; add --yes to do it"
        );
        return Err(Fatal::new(ExitCode::Usage, what));
    }
    if is_yes(&ask(hit)) {
        return Ok(());
    }
    Err(Fatal::new(ExitCode::Usage, "admin: nothing was done"))
}

pub fn is_yes(answer: &str) -> bool {
    ["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str())
}

fn ask(hit: &str) -> String {
    answer(&format!("This cannot be taken back: {hit}.\nDo it? [y/N] "))
}

/// Asks a person in a terminal. If the answer cannot be read, it is empty, which is no "yes".
pub fn answer(question: &str) -> String {
    let mut line = String::new();
    eprint!("{question}");
    let _ = std::io::stderr().flush();
    let _ = std::io::stdin().lock().read_line(&mut line);
    line.trim().to_owned()
}

/// The effect of a command in the current state. Without a preview here, the declared `effect` is used.
fn describe(
    command: &Command,
    effect: &str,
    connection: &mut NodeConnection<'_>,
) -> Result<String, Fatal> {
    Ok(match command {
        Command::CloseDay => {
            let status: StatusView = connection.view(Command::ShowStatus)?;
            format!(
                "it closes trading day {}: the day orders among {} open orders are cancelled, and the streams of {} \
                 sessions end ({} connected). {} will not open again by itself; use reopen-day",
                status.day.date,
                status.open_orders,
                status.sessions,
                status.sessions_connected,
                status.day.date
            )
        }
        Command::Kill(scope) => {
            let whose = orders_of(scope.session.as_ref(), scope.firm.as_ref(), connection)?;
            format!("it cancels {whose}, and refuses new ones until `enable`")
        }
        Command::MassCancel(cancel) => format!("it cancels {}", chosen(cancel, connection)?),
        Command::CancelOrder(cancel) => {
            let SessionView { id, user, .. } = session(&cancel.session, connection)?;
            format!(
                "it cancels what is open of order {} of session {id} ({})",
                cancel.user_ref,
                escaped(&user)
            )
        }
        Command::BreakTrade(asked) => {
            let show = Command::ShowTrade(ShowTrade {
                match_number: asked.match_number,
            });
            let trade: TradeView = connection.view(show)?;
            format!("it breaks {}; both sides hear so", trade_text(&trade))
        }
        Command::RetireInstrument(retire) => {
            let orders = orders_in(&retire.symbol, connection)?;
            let symbol = escaped(&retire.symbol);
            format!(
                "it takes {symbol} out of trading for good and cancels its {orders} open orders"
            )
        }
        Command::FinaliseFeature(asked) => for_ever(&asked.name, connection)?,
        Command::ReplaceNode(asked) => format!(
            "node {} loses its vote and never comes back under its number{}",
            asked.node,
            presence(asked.node, connection)?
        ),
        Command::RemoveNode(asked) if is_cut_off(asked.node, connection)? => format!(
            "`lockstep cluster status` does not name node {node} any more, which was cut off. If it comes back at its old address, it is still told \
             that the group has gone on",
            node = asked.node
        ),
        Command::RemoveNode(asked) => format!(
            "node {} loses its vote and never comes back under its number, and the group has one node less{}",
            asked.node,
            presence(asked.node, connection)?
        ),
        Command::SkipPoison(asked) => format!(
            "record {} is never applied, now or in any later replay. Its sender gets a reject and may enter no orders until \
             `lockstep admin enable`",
            asked.sequence
        ),
        Command::AcceptLoss(_) => {
            let view: ClusterView = connection.view(Command::ShowCluster)?;
            let ends = super::table::cluster::log_ends(&view);
            format!(
                "the group goes on with the longest log that is there, and forgets the rest: {ends}"
            )
        }
        _ => effect.to_owned(),
    })
}

/// Whether the node belongs to a site that was cut off, and has still to be told.
fn is_cut_off(node: u64, connection: &mut NodeConnection<'_>) -> Result<bool, Fatal> {
    let view: ClusterView = connection.view(Command::ShowCluster)?;
    Ok(view.fenced.iter().any(|known| known.node == node))
}

/// What it means that a feature becomes final, also for instruments with a value of their own.
pub fn for_ever(name: &str, connection: &mut NodeConnection<'_>) -> Result<String, Fatal> {
    let features: Vec<FeatureView> = connection.view(Command::ShowFeatures)?;
    let feature = features.into_iter().find(|feature| feature.name == name);
    let own = feature.map_or_else(Vec::new, |feature| feature.instruments);
    let own = own.iter();
    let own: Vec<String> = own
        .map(|own| format!("{} {}", escaped(&own.symbol), escaped(&own.value)))
        .collect();
    let own = match &own[..] {
        [] => String::new(),
        own => format!(
            ". These instruments keep another value until they are retired: {}",
            own.join(", ")
        ),
    };
    Ok(format!(
        "{} keeps its value for ever: nobody can change or revert it, a planned change is dropped, and its guards end{own}",
        escaped(name)
    ))
}

/// Whether a node that is to go is alive.
fn presence(node: u64, connection: &mut NodeConnection<'_>) -> Result<&'static str, Fatal> {
    let view: ClusterView = connection.view(Command::ShowCluster)?;
    let member = view.members.iter().find(|member| member.node == node);
    Ok(match member.map(|member| member.connected) {
        Some(true) => ". It is ALIVE now",
        Some(false) => ". It is not connected now",
        None => ". It is no member now",
    })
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

fn session(session: &IdOrName, connection: &mut NodeConnection<'_>) -> Result<SessionView, Fatal> {
    let found = connection.view::<SessionDetail>(Command::ShowSession(ShowSession {
        session: session.clone(),
    }));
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
    let (id, orders, user) = (session.id, session.open_orders, escaped(&session.user));
    Ok(format!(
        "every open order of session {id} ({user}): {orders}"
    ))
}

/// Describes what a command for a firm affects. Sessions of other firms may have entered orders for it; those are
/// counted with their sessions.
fn of_firm(firm: &IdOrName, connection: &mut NodeConnection<'_>) -> Result<String, Fatal> {
    let found = connection.view::<FirmDetail>(Command::ShowFirm(ShowFirm { firm: firm.clone() }));
    let found = found.map_err(not_found)?;
    let id = found.firm.id;
    let (code, count, orders) = (escaped(&found.firm.code), found.sessions, found.open_orders);
    Ok(format!(
        "all open orders of firm {id} ({code}), entered by {count} sessions with {orders} open orders"
    ))
}

fn of_venue(connection: &mut NodeConnection<'_>) -> Result<String, Fatal> {
    let status: StatusView = connection.view(Command::ShowStatus)?;
    let (orders, firms, sessions) = (status.open_orders, status.firms, status.sessions);
    Ok(format!(
        "every open order of the venue: {orders}, of {firms} firms and {sessions} sessions"
    ))
}

/// Describes the orders from which a mass cancel selects, then the filters.
fn chosen(cancel: &MassCancel, connection: &mut NodeConnection<'_>) -> Result<String, Fatal> {
    let mut text = orders_of(cancel.session.as_ref(), cancel.firm.as_ref(), connection)?;
    let mut only = Vec::new();
    if let (Some(_), Some(firm)) = (&cancel.session, &cancel.firm) {
        only.push(format!("of firm {firm}"));
    }
    only.extend(
        cancel
            .symbol
            .as_ref()
            .map(|symbol| format!("in {}", escaped(symbol))),
    );
    only.extend(
        cancel
            .side
            .map(|side| format!("of side {}", escaped(&side.to_string()))),
    );
    only.extend(cancel.group_id.map(|group| format!("of group {group}")));
    if !only.is_empty() {
        text += &format!("; of these only those {}", only.join(", "));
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
    let is_whole = levels().all(|level| level.orders.is_some())
        && book.bids.len().max(book.asks.len()) < LEVELS_MAX as usize;
    Ok(if is_whole {
        counted.to_string()
    } else {
        format!("more than {counted}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Story: `kill --venue` was typed into the wrong window, and cancelled every order at once.
    #[test]
    fn only_a_yes_on_a_terminal_confirms() {
        let never = |_: &str| unreachable!("nobody is there to answer");
        let refused = decide("it cancels 7 orders", false, never).unwrap_err();
        assert_eq!(refused.code, ExitCode::Usage);
        for part in ["7 orders", "--yes", "Nothing was done"] {
            assert!(refused.message.contains(part), "{refused}");
        }
        for answer in ["y\n", " YES \n"] {
            assert!(
                decide("", true, |_| answer.to_owned()).is_ok(),
                "{answer:?}"
            );
        }
        for answer in ["", "\n", "n\n", "yess\n", "\u{4}"] {
            let refused = decide("", true, |_| answer.to_owned()).unwrap_err();
            assert_eq!(refused.code, ExitCode::Usage, "{answer:?}");
        }
    }
}
