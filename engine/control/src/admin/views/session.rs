//! Shows sessions: a list by id, and one with its limits and their use.

use super::risk::{LimitUsage, limits_view};
use super::{Page, by_id, capacity, id_named, lower, names, not_found, text, timed_out, unknown_user};
use lockstep_admin_api::protocol::{
    IdOrName, Problem, ProtectionView, SessionDetail, SessionView, ShowSession, ThrottleView,
};
use lockstep_config::definition::SelfTradeMode;
use lockstep_core::{PERMITTED_FIRMS_MAX, StateMachine, inspect};
use lockstep_core::{QUANTITY_DECIMALS, Scope};
use lockstep_pipeline::queries::{EngineQueries, PAGE_SCAN};
use lockstep_record::SessionId;
use lockstep_runtime::notation::Decimal;

use lockstep_config::values::api_key::KeyMark;
use std::collections::BTreeMap;

#[derive(Clone, Copy)]
struct SessionEntry {
    session: inspect::SessionView,
    password: lockstep_core::PasswordHash,
    firm_code: [u8; 4],
    permitted: [u32; PERMITTED_FIRMS_MAX],
    permitted_count: usize,
    removing_orders: bool,
}

fn session_entry(machine: &StateMachine, id: u32) -> Option<SessionEntry> {
    let session = machine.session(SessionId(id))?;
    let mut permitted = [0; PERMITTED_FIRMS_MAX];
    let mut count = 0;
    for (to, firm) in permitted.iter_mut().zip(machine.session_permitted_firms(SessionId(id))) {
        *to = firm.0;
        count += 1;
    }
    let firm = machine.firm_of(session.firm.0);
    Some(SessionEntry {
        session,
        password: machine.credential(SessionId(id))?.password,
        firm_code: firm.map_or([b' '; 4], |firm| firm.code),
        permitted,
        permitted_count: count,
        removing_orders: machine.is_removing_orders(),
    })
}

fn session_view(entry: &SessionEntry) -> SessionView {
    let session = &entry.session;
    let key = KeyMark::of(&entry.password);
    SessionView {
        id: session.session.0,
        user: text(&session.user),
        firm: session.firm.0,
        firm_code: text(&entry.firm_code),
        permitted_firms: entry.permitted[..entry.permitted_count].to_vec(),
        has_password: session.has_password && !key.is_some_and(|key| key.is_revoked),
        connected: session.connected,
        through_gateway: session.gateway_requests.is_some(),
        epoch: session.epoch.0,
        next_outbound: session.next_outbound.0,
        open_orders: session.open_orders,
        removing_orders: entry.removing_orders,
        order_entry: session.order_entry,
        entry: lower(session.entry),
        cancel_on_disconnect: session.cancel_on_disconnect,
        broker: session.is_broker,
        self_trade_group: session.self_trade_group,
        self_trade_mode: lower(SelfTradeMode::from_letter(session.self_trade_mode)),
        protocol_level: session.protocol_level,
        drop_copy: session.drop_copy.map(lower),
        master_key: key.map(KeyMark::master_key_text),
    }
}

pub async fn sessions(queries: &EngineQueries, after: u32) -> Result<Page<SessionView>, Problem> {
    let last = capacity(queries).await?.sessions_max;
    let sessions = by_id(queries, (after, last), session_entry).await?;
    Ok(sessions.map(session_view))
}

fn user_of(machine: &StateMachine, id: u32) -> Option<[u8; 6]> {
    Some(machine.session(SessionId(id))?.user)
}

/// The users of these sessions.
pub async fn users(queries: &EngineQueries, ids: &[u32]) -> Result<BTreeMap<u32, String>, Problem> {
    names(queries, ids, user_of).await
}

pub async fn find_session(queries: &EngineQueries, user: &str) -> Result<Option<u32>, Problem> {
    id_named(queries, user, |machine, user| Some(machine.find_session(user)?.0)).await
}

pub async fn session_id(queries: &EngineQueries, session: &IdOrName) -> Result<u32, Problem> {
    match session {
        IdOrName::Id(id) => Ok(*id),
        IdOrName::Name(user) => find_session(queries, user).await?.ok_or_else(|| unknown_user(user)),
    }
}

struct Details {
    session: Option<SessionEntry>,
    usage: LimitUsage,
    throttle: Option<inspect::ThrottleView>,
    protections: Vec<inspect::ProtectionView>,
    more: bool,
}

pub async fn session(queries: &EngineQueries, request: &ShowSession) -> Result<SessionDetail, Problem> {
    let id = session_id(queries, &request.session).await?;
    let most = PAGE_SCAN as usize;
    let details = Details {
        session: None,
        usage: LimitUsage::default(),
        throttle: None,
        protections: Vec::with_capacity(most),
        more: false,
    };
    let details = queries
        .ask(details, move |machine: &StateMachine, details| {
            let session = SessionId(id);
            details.session = session_entry(machine, id);
            details.usage.limits = machine.session_limits(session);
            details.usage.used = machine.tracked_session_exposure(session);
            details.usage.notional = machine.open_notional(Scope::Session(session));
            details.throttle = machine.throttle(session);
            let mut protections = machine.protections(session);
            details.protections.extend(protections.by_ref().take(most));
            details.more = protections.next().is_some();
        })
        .await;
    let details = details.ok_or_else(timed_out)?;
    let session = details.session.ok_or_else(|| not_found(format!("no session {id}")))?;
    Ok(SessionDetail {
        session: session_view(&session),
        limits: limits_view(&details.usage),
        throttle: details.throttle.map(|throttle| ThrottleView {
            messages_max: throttle.messages_max,
            window_ns: throttle.window,
            messages: throttle.count,
            window_start: throttle.start.0,
        }),
        protections: details.protections.iter().map(protection_view).collect(),
        more_protections: details.more,
    })
}

fn protection_view(protection: &inspect::ProtectionView) -> ProtectionView {
    let real = |units: u128| {
        let units = i128::try_from(units).unwrap_or(i128::MAX);
        Decimal::new(units, -(QUANTITY_DECIMALS as i8)).trimmed()
    };
    ProtectionView {
        group_id: protection.group_id,
        window_ns: protection.window,
        executions_max: protection.executions_max,
        quantity_max: real(protection.quantity_max),
        executions: protection.executions,
        quantity: real(protection.quantity),
        window_start: protection.start.0,
        tripped: protection.tripped,
    }
}
