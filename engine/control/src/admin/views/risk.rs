//! Shows the limits of firms, how much of them is used, and positions.

use super::{
    Page, by_id, capacity, find_instrument, firm_view, id_named, not_found, refusal_text, text, timed_out, unknown_firm,
};
use lockstep_admin_api::protocol::{
    ExposureView, FirmDetail, IdOrName, LimitsView, PositionView, Problem, ProblemCode, ShowFirm, ShowPositions,
    TradeSideView, TradeView,
};
use lockstep_config::LimitsConfig;
use lockstep_core::{Exposure, Limits, Notional, Scope, StateMachine, inspect};
use lockstep_pipeline::queries::{EngineQueries, PAGE_ENTRIES};
use lockstep_record::Scale;
use lockstep_record::event::Refusal;
use lockstep_record::{FirmId, InstrumentId, Locate, MatchNumber, SessionId};
use lockstep_runtime::notation::Decimal;

/// Limits of a session or a firm, and the totals that count against them.
#[derive(Clone, Copy, Default)]
pub struct LimitUsage {
    pub limits: Option<Limits>,
    pub used: Option<Exposure>,
    pub notional: Option<Notional>,
}

pub fn limits_view(usage: &LimitUsage) -> LimitsView {
    let limits = LimitsConfig::from(usage.limits.unwrap_or_default());
    let amount = |units: u64| Decimal::notional(units, Scale::DEFAULT);
    LimitsView {
        order_quantity_max: limits.order_quantity_max,
        order_notional_max: amount(limits.order_notional_max),
        open_orders_max: limits.open_orders_max,
        open_notional_max: amount(limits.open_notional_max),
        long_max: limits.long_max,
        short_max: limits.short_max,
        gross_max: limits.gross_max,
        used: usage.used.map(|used| ExposureView {
            open_orders: used.open_orders,
            open_notional: usage.notional.map(|notional| notional.to_string()),
        }),
    }
}

pub async fn find_firm(queries: &EngineQueries, code: &str) -> Result<Option<u32>, Problem> {
    id_named(queries, code, |machine, code| Some(machine.find_firm(code)?.0)).await
}

pub(super) async fn firm_id(queries: &EngineQueries, firm: &IdOrName) -> Result<u32, Problem> {
    match firm {
        IdOrName::Id(id) => Ok(*id),
        IdOrName::Name(code) => find_firm(queries, code).await?.ok_or_else(|| unknown_firm(code)),
    }
}

pub async fn firm(queries: &EngineQueries, request: &ShowFirm) -> Result<FirmDetail, Problem> {
    let id = firm_id(queries, &request.firm).await?;
    let details = (None, LimitUsage::default(), false);
    let details = queries
        .ask(details, move |machine: &StateMachine, (firm, usage, removing_orders)| {
            *firm = machine.firm_of(id);
            *removing_orders = machine.is_removing_orders();
            usage.limits = machine.firm_limits_in_force(FirmId(id));
            usage.used = machine.tracked_firm_exposure(FirmId(id));
            usage.notional = machine.open_notional(Scope::Firm(FirmId(id)));
        })
        .await;
    let (firm, usage, removing_orders) = details.ok_or_else(timed_out)?;
    let firm = firm.ok_or_else(|| not_found(format!("no firm {id}")))?;
    let sessions = sessions_of(queries, FirmId(id)).await?;
    let open_orders = match usage.used {
        // Most orders of a broker belong to other customers.
        Some(used) if sessions.iter().any(|it| it.is_broker) => used.open_orders.into(),
        _ => sessions.iter().map(|it| u64::from(it.open_orders)).sum(),
    };
    Ok(FirmDetail {
        sessions: sessions.len() as u32,
        open_orders,
        removing_orders,
        firm: firm_view(&firm),
        limits: limits_view(&usage),
    })
}

/// The sessions that act for a firm.
async fn sessions_of(queries: &EngineQueries, firm: FirmId) -> Result<Vec<inspect::SessionView>, Problem> {
    let mut sessions: Vec<inspect::SessionView> = Vec::new();
    loop {
        let after = sessions.last().map_or(SessionId::NONE, |last| last.session);
        let query = queries.ask(Vec::with_capacity(PAGE_ENTRIES), move |machine, page| {
            let next = |last: &inspect::SessionView| machine.next_session_of(firm, last.session);
            page.extend(std::iter::successors(machine.next_session_of(firm, after), next).take(PAGE_ENTRIES));
        });
        let page = query.await.ok_or_else(timed_out)?;
        sessions.extend_from_slice(&page);
        if page.len() < PAGE_ENTRIES {
            return Ok(sessions);
        }
    }
}

/// A trade that can be broken, with names instead of ids.
pub async fn trade(queries: &EngineQueries, match_number: u64) -> Result<TradeView, Problem> {
    struct Details {
        trade: inspect::TradeView,
        symbol: [u8; 8],
        scale: Scale,
        names: [([u8; 6], [u8; 4]); 2],
    }
    let details = queries
        .ask(Err(Refusal::UnknownTrade), move |machine: &StateMachine, details| {
            let names = |side: inspect::TradeSideView| {
                let user = machine.session(side.session).map(|session| session.user);
                let code = machine.firm_of(side.firm.0).map(|firm| firm.code);
                (user.unwrap_or_default(), code.unwrap_or_default())
            };
            *details = machine.breakable_trade(MatchNumber(match_number)).map(|trade| Details {
                trade,
                symbol: machine.instrument(trade.instrument).map(|instrument| instrument.symbol).unwrap_or_default(),
                scale: machine.reference_data(trade.instrument).unwrap_or_default().scale,
                names: [names(trade.buyer), names(trade.seller)],
            });
        })
        .await;
    let details = match details.ok_or_else(timed_out)? {
        Ok(details) => details,
        Err(why) => {
            let why = refusal_text(queries, why).await;
            return Err(not_found(format!("match number {match_number}: {why}")));
        }
    };
    let side = |side: inspect::TradeSideView, (user, code): &([u8; 6], [u8; 4])| TradeSideView {
        session: side.session.0,
        user: text(user),
        firm: side.firm.0,
        firm_code: text(code),
        user_ref: side.user_ref.number,
    };
    let [buyer, seller] = &details.names;
    Ok(TradeView {
        match_number,
        symbol: text(&details.symbol),
        quantity: Decimal::quantity(details.trade.quantity, details.scale),
        buyer: side(details.trade.buyer, buyer),
        seller: side(details.trade.seller, seller),
    })
}

/// Which positions are wanted: of one firm, or in one instrument. The firm id or the locate runs over all values.
#[derive(Clone, Copy)]
enum Pairs {
    OfFirm(FirmId),
    OfInstrument(InstrumentId),
    One(FirmId, InstrumentId),
}

impl Pairs {
    fn at(self, machine: &StateMachine, id: u32) -> Option<(FirmId, InstrumentId)> {
        Some(match self {
            Self::OfFirm(firm) => (firm, machine.instrument_at(Locate(id))?),
            Self::OfInstrument(instrument) => (FirmId(id), instrument),
            Self::One(firm, instrument) => (firm, instrument),
        })
    }
}

/// A position, its instrument and its firm's code.
type Details = (inspect::PositionView, inspect::InstrumentView, [u8; 4]);

fn position_at(machine: &StateMachine, pairs: Pairs, id: u32) -> Option<Details> {
    let (firm, instrument) = pairs.at(machine, id)?;
    let position = machine.position(firm, instrument)?;
    let code = machine.firm_of(firm.0)?.code;
    Some((position, machine.instrument(instrument)?, code))
}

pub async fn positions(
    queries: &EngineQueries,
    request: &ShowPositions,
    after: u32,
) -> Result<Page<PositionView>, Problem> {
    let bounds = capacity(queries).await?;
    let firm = match &request.firm {
        Some(firm) => Some(firm_id(queries, firm).await?),
        None => None,
    };
    if let Some(id) = firm {
        let exists = queries.ask(false, move |machine, exists| *exists = machine.firm_of(id).is_some());
        if !exists.await.ok_or_else(timed_out)? {
            return Err(not_found(format!("no firm {id}")));
        }
    }
    let symbol = request.symbol.as_deref();
    let instrument = match symbol {
        Some(symbol) => Some(find_instrument(queries, symbol).await?),
        None => None,
    };
    let (pairs, last) = match (firm.map(FirmId), instrument) {
        (Some(firm), Some(instrument)) => (Pairs::One(firm, instrument), 1),
        (Some(firm), None) => (Pairs::OfFirm(firm), bounds.instruments_max),
        (None, Some(instrument)) => (Pairs::OfInstrument(instrument), bounds.firms_max),
        (None, None) => {
            let what = "show_positions: specify a firm, a symbol, or both";
            return Err(Problem::new(ProblemCode::Malformed, what));
        }
    };
    let read = move |machine: &StateMachine, id| position_at(machine, pairs, id);
    Ok(by_id(queries, (after, last), read).await?.map(position_view))
}

fn position_view((position, instrument, code): &Details) -> PositionView {
    let quantity = |units: u64| Decimal::quantity(units, instrument.scale);
    PositionView {
        firm: position.firm.0,
        firm_code: text(code),
        symbol: text(&instrument.symbol),
        net: Decimal::quantity(position.net, instrument.scale),
        bought: quantity(position.bought),
        sold: quantity(position.sold),
        open_buy: quantity(position.open_buy),
        open_sell: quantity(position.open_sell),
    }
}
