//! Translates the `define_*` commands into records. Fields that a command omits keep their current values.

use crate::admin::records::{field, malformed, refused, unambiguous_firm_id, unsigned};
use crate::admin::views;
use lockstep_admin_api::protocol::{DefineFirm, DefineInstrument, DefineSession, IdOrName, Problem};
use lockstep_config::definition::{
    InstrumentDefinition, PermittedFirms, SessionDefinition, padded, permitted_firms, trimmed,
};
use lockstep_config::proposals::{InstrumentIds, Table, VenueState};
use lockstep_config::values::api_key::{self, KeyMark};
use lockstep_config::{DefinitionError, Secret, parse_hash};
use lockstep_core::{FeatureLimits, PERMITTED_FIRMS_MAX, PasswordHash};
use lockstep_record::command as body;

pub(crate) async fn firm(define: &DefineFirm, known: &impl VenueState) -> Result<Vec<u8>, Problem> {
    let code = field("code", &define.code)?;
    let given = define.id.or(known.find_firm(&define.code).await);
    let id = id_of(Table::Firm, given, known).await?;
    if given.is_none() && known.may_lack_accounts().await {
        return Err(refused(DefinitionError::PossiblyLostId { id }));
    }
    let current = known.firm(id).await.map(|firm| firm.code);
    check_name("firm", id, current.zip(Some(code)), define.rename)?;
    // Commands find a firm whatever the case, so `acme` would take over the meaning of a reserved `ACME`.
    if current != Some(code)
        && code.iter().any(u8::is_ascii_lowercase)
        && known.active_features().await.refuses_lower_case_firm_codes()
    {
        return Err(malformed(format!("code {:?}: must be in upper case", define.code)));
    }
    Ok(unsigned(&body::DefineFirm { firm: id, code }))
}

/// The id that the command gives or names, or else a free one.
async fn id_of(table: Table, id: Option<u32>, known: &impl VenueState) -> Result<u32, Problem> {
    let id = match id {
        None => known.free_id(table).await,
        id => id,
    };
    id.ok_or_else(|| {
        let entry = views::lower(table);
        malformed(format!("all {entry} ids are in use: raise capacity.{entry}s_max"))
    })
}

/// Checks that an id gets another name only on request. `names` are the current and the given one.
fn check_name<const N: usize>(
    entry: &str,
    id: u32,
    names: Option<([u8; N], [u8; N])>,
    may_rename: bool,
) -> Result<(), Problem> {
    match names {
        Some((current, given)) if current != given && !may_rename => Err(malformed(format!(
            "{entry} id {id} belongs to {}: omit the id to define {} under a free one, or add --rename",
            trimmed(&current),
            trimmed(&given),
        ))),
        _ => Ok(()),
    }
}

/// Unwraps a field that a new entry must have.
fn required<T>(value: Option<T>, entry: &str, id: u32, name: &str) -> Result<T, Problem> {
    value.ok_or_else(|| malformed(format!("{entry} {id} does not exist: a {name} is required to create it")))
}

pub(crate) async fn session(define: &DefineSession, known: &impl VenueState) -> Result<Vec<Vec<u8>>, Problem> {
    let named = match (define.id, &define.user) {
        (None, Some(user)) => known.find_session(user).await,
        (id, _) => id,
    };
    let id = id_of(Table::Session, named, known).await?;
    let user = define.user.as_ref().map(|user| user.to_ascii_uppercase());
    let user = user.map(|user| field("user", &user)).transpose()?;
    let firm = match &define.firm {
        Some(firm) => Some(unambiguous_firm_id(firm, known).await?),
        None => None,
    };
    let permitted = match &define.permitted_firms {
        Some(firms) => Some(permitted(firms, known).await?),
        None => None,
    };
    let current = known.session(id).await;
    let names = current.map(|it| it.user).zip(user);
    check_name("session", id, names, define.rename)?;
    let firm = required(firm.or(current.map(|c| c.firm)), "session", id, "firm")?;
    let user = required(user.or(current.map(|c| c.user)), "session", id, "user")?;
    let current = current.unwrap_or(SessionDefinition::new(id, firm, user));
    current.check_firm(firm).map_err(malformed)?;
    let given = define.password_argon2id.as_ref().map(Secret::expose);
    let password = match given {
        None => current.password,
        Some("none" | api_key::REVOKED) => PasswordHash::NONE,
        Some(text) => parse_hash(text).map_err(malformed)?,
    };
    let definition = SessionDefinition {
        user,
        password,
        permitted_firms: permitted.unwrap_or(current.permitted_firms),
        ..current.with(&define.fields)
    };
    definition.check_broker(&current).map_err(refused)?;
    for required in definition.required_features() {
        required.check(&known.active_features().await).map_err(refused)?;
    }
    let key = KeyMark::of(&current.password);
    if let Some(key) = key {
        check_key_change(key, &current, &definition)?;
    }
    let mut records = vec![definition.record("")];
    let is_api_key = key.is_some() || given == Some(api_key::REVOKED);
    if is_api_key && !password.is_set() {
        // Only the loss of its password disconnects a session, so the mark follows in a second record.
        let password = api_key::revoked_hash(key.and_then(|key| key.master_key));
        records.push(SessionDefinition { password, ..definition }.record(""));
    }
    Ok(records)
}

/// An API key keeps its name, and until it is revoked also its password and its permission to trade.
fn check_key_change(key: KeyMark, before: &SessionDefinition, after: &SessionDefinition) -> Result<(), Problem> {
    let user = trimmed(&before.user);
    let has_new_password = after.password.is_set() && after.password != before.password;
    let why = if after.user != before.user {
        "its secret depends on its name; issue another key"
    } else if has_new_password && !after.is_api_key() && key.master_key.is_some() {
        // A key without a fingerprint is exempt, because it may be an ordinary session that `revoke-key` was given by
        // mistake.
        "it takes no password; use `revoke-key` and `issue-key`, or define another user"
    } else if has_new_password && !key.is_revoked {
        "to replace it, run `revoke-key` first"
    } else if after.order_entry != before.order_entry && !key.is_revoked {
        "only `issue-key` sets its order_entry; to stop its orders, use `disable --session`"
    } else {
        return Ok(());
    };
    Err(refused(format!("{user} is an API key: {why}")))
}

async fn permitted(firms: &[IdOrName], known: &impl VenueState) -> Result<PermittedFirms, Problem> {
    let too_many = || malformed(format!("permitted_firms: at most {PERMITTED_FIRMS_MAX}"));
    // Checked first, because each name costs a query to the engine.
    if firms.len() > PERMITTED_FIRMS_MAX {
        return Err(too_many());
    }
    let mut ids = Vec::new();
    for firm in firms {
        ids.push(unambiguous_firm_id(firm, known).await?);
    }
    if ids.contains(&0) {
        return Err(malformed("permitted_firms: ids begin at 1"));
    }
    permitted_firms(ids).ok_or_else(too_many)
}

pub(crate) async fn instrument(define: &DefineInstrument, known: &impl VenueState) -> Result<Vec<u8>, Problem> {
    let symbol = define.symbol.as_ref();
    let named = match (define.id, symbol.or(define.fields.name.as_ref())) {
        (None, Some(text)) if text.len() <= 32 => known.find_instrument(padded(text)).await,
        (id, _) => id,
    };
    let symbol = symbol.map(|symbol| field("symbol", symbol)).transpose();
    let symbol = symbol.map_err(|it| malformed(format!("{}; a longer name goes into --name", it.message)))?;
    let ids = known.used_instrument_ids().await;
    let id = named.or_else(|| ids.free(0).next());
    let id = id.ok_or_else(|| malformed(InstrumentIds::EXHAUSTED))?;
    let current = known.instrument(id).await;
    if current.is_none() && define.id.is_some() {
        ids.check_chosen(id).map_err(malformed)?;
    }
    let names = current.map(|it| it.symbol).zip(symbol);
    check_name("instrument", id, names, define.rename)?;
    let symbol = required(symbol.or(current.map(|c| c.symbol)), "instrument", id, "symbol")?;
    let is_new = current.is_none();
    let current = current.unwrap_or(InstrumentDefinition::new(id, symbol));
    let definition = InstrumentDefinition { symbol, ..current }.with(&define.fields);
    let definition = definition.map_err(malformed)?;
    let active = known.active_features().await;
    for required in definition.required_features() {
        required.check(&active).map_err(refused)?;
    }
    let becomes_pair = definition.is_unfunded_pair() && !current.is_unfunded_pair();
    // A symbol such as SOL-USD whose currencies were omitted could never be funded after its first order.
    let looks_like_pair = is_new && definition.is_unfunded_spot() && (symbol.contains(&b'-') || symbol.contains(&b'/'));
    if active.funds && define.fields.funded.is_none() && (becomes_pair || looks_like_pair) {
        return Err(refused(format!(
            "{} is a new pair on a venue with funds: add --funded, or --funded=false to let firms trade it without a balance",
            trimmed(&symbol)
        )));
    }
    // The state machine's refusal would name neither the field nor its limit in this scale.
    definition.check(FeatureLimits::NONE).map_err(malformed)?;
    Ok(definition.record(""))
}
