//! Translates the `define_*` commands into records. Fields that a command omits keep their current values.

use super::records::{field, firm_id, malformed, unsigned};
use lockstep_api::admin::protocol::{
    DefineFirm, DefineInstrument, DefineSession, IdOrName, Problem,
};
use lockstep_api::config::definition::{
    InstrumentDefinition, PermittedFirms, SessionDefinition, permitted_firms,
};
use lockstep_api::config::{Secret, parse_hash};
use lockstep_api::proposals::VenueState;
use lockstep_core::{PERMITTED_FIRMS_MAX, PasswordHash};
use lockstep_record::command as body;

pub(super) fn firm(define: &DefineFirm) -> Result<Vec<u8>, Problem> {
    Ok(unsigned(&body::DefineFirm {
        firm: define.id,
        code: field("code", &define.code)?,
    }))
}

/// Unwraps a field that a new entry must have.
fn required<T>(value: Option<T>, entry: &str, id: u32, name: &str) -> Result<T, Problem> {
    value.ok_or_else(|| {
        malformed(format!(
            "{entry} {id} does not exist: a {name} is required to create it"
        ))
    })
}

pub(super) async fn session(
    define: &DefineSession,
    known: &impl VenueState,
) -> Result<Vec<u8>, Problem> {
    let id = define.id;
    let user = define.user.as_ref().map(|user| user.to_ascii_uppercase());
    let user = user.map(|user| field("user", &user)).transpose()?;
    let firm = match &define.firm {
        Some(firm) => Some(firm_id(firm, known).await?),
        None => None,
    };
    let permitted = match &define.permitted_firms {
        Some(firms) => Some(permitted(firms, known).await?),
        None => None,
    };
    let current = known.session(id).await;
    let firm = required(firm.or(current.map(|c| c.firm)), "session", id, "firm")?;
    let user = required(user.or(current.map(|c| c.user)), "session", id, "user")?;
    let current = current.unwrap_or(SessionDefinition::new(id, firm, user));
    let password = match define.password_argon2id.as_ref().map(Secret::expose) {
        None => current.password,
        Some("none") => PasswordHash::NONE,
        Some(text) => parse_hash(text).map_err(malformed)?,
    };
    let definition = SessionDefinition {
        firm,
        user,
        password,
        permitted_firms: permitted.unwrap_or(current.permitted_firms),
        ..current.with(&define.fields)
    };
    Ok(definition.record(""))
}

async fn permitted(firms: &[IdOrName], known: &impl VenueState) -> Result<PermittedFirms, Problem> {
    let too_many = || malformed(format!("permitted_firms: at most {PERMITTED_FIRMS_MAX}"));
    // Checked first, because each name costs a query to the engine.
    if firms.len() > PERMITTED_FIRMS_MAX {
        return Err(too_many());
    }
    let mut ids = Vec::new();
    for firm in firms {
        ids.push(firm_id(firm, known).await?);
    }
    if ids.contains(&0) {
        return Err(malformed("permitted_firms: ids begin at 1"));
    }
    permitted_firms(ids).ok_or_else(too_many)
}

pub(super) async fn instrument(
    define: &DefineInstrument,
    known: &impl VenueState,
) -> Result<Vec<u8>, Problem> {
    let id = define.id;
    let symbol = define.symbol.as_ref();
    let symbol = symbol.map(|symbol| field("symbol", symbol)).transpose()?;
    let current = known.instrument(id).await;
    let symbol = required(
        symbol.or(current.map(|c| c.symbol)),
        "instrument",
        id,
        "symbol",
    )?;
    let current = current.unwrap_or(InstrumentDefinition::new(id, symbol));
    let definition = InstrumentDefinition { symbol, ..current }.with(&define.fields);
    Ok(definition.map_err(malformed)?.record(""))
}
