//! Translates commands into records. Fields that a command omits are taken from the current state.
//!
//! The result depends only on the command and that state. The state machine validates the record, and nothing here may
//! panic because of a command's content.

use super::{define, feature};
use crate::admin::records::{firm_id, malformed, refused, transfer_record, unambiguous_firm_id, unsigned};
use crate::admin::views::{self, not_found};
use lockstep_admin_api::protocol::{
    Auction, Command, Disable, IdOrName, MassCancel, NextState, Problem, Scope, SetLimits, SetSchedule, SetState,
    SettleInstrument, StartAuction, State,
};
use lockstep_admin_api::protocol::{
    BookDifference, CancelTransfer, SetPosition, SetProtection, SetRate, SetReferencePrice, TransferBetween,
    TransferFunds,
};
use lockstep_config::definition::{InstrumentDefinition, Requirement, record};
use lockstep_config::proposals::{self, VenueState};
use lockstep_config::values::real::{common_exponent, exponent_part, units};
use lockstep_config::{LimitsConfig, NotionalConfig, PrecisionConfig};
use lockstep_record::codes::{entry_state, scope};
use lockstep_record::command as body;
use lockstep_record::{Amount, Currency, Direction, FirmId, Price, Scale, TransferTerms};
use lockstep_runtime::notation::{self, Decimal};

/// Whether the command's record takes a free id, omitted fields or a scale from the state. It would overwrite the
/// effect of an earlier record that is not applied yet, or be read in the scale that such a record sets.
pub(crate) fn merges_with_state(command: &Command) -> bool {
    matches!(
        command,
        Command::DefineFirm(_)
            | Command::DefineSession(_)
            | Command::DefineInstrument(_)
            | Command::SetLimits(_)
            | Command::SetPosition(_)
            | Command::SetRate(_)
            | Command::SetReferencePrice(_)
    )
}

/// The records of a command. `None` for a command that has its own handler in `dispatch.rs`.
pub async fn records(command: &Command, known: &impl VenueState) -> Result<Option<Vec<Vec<u8>>>, Problem> {
    if let Some(set) = state_change(command) {
        let (_, records) = set_state(&set, known).await?;
        return Ok(Some(records));
    }
    let record = match command {
        Command::StartAuction(start) => start_auction(start, known).await?,
        Command::SetSchedule(set) => set_schedule(set, known).await?,
        Command::SetReferencePrice(set) => set_reference_price(set, known).await?,
        Command::RetireInstrument(retire) => unsigned(&body::RetireInstrument {
            instrument: instrument_id(&retire.symbol, known).await?,
            _reserved: [0; 4],
        }),
        Command::SettleInstrument(settle) => settle_instrument(settle, known).await?,
        Command::DefineFirm(define) => define::firm(define, known).await?,
        Command::DefineSession(define) => return define::session(define, known).await.map(Some),
        Command::DefineInstrument(define) => define::instrument(define, known).await?,
        Command::Enable(scope) => set_entry(scope, entry_state::ENABLED, known).await?,
        Command::Disable(which) => disable(which, known).await?,
        Command::Kill(scope) => set_entry(scope, entry_state::KILLED, known).await?,
        Command::DisconnectSession(which) => disconnect(session_id(&which.session, known).await?),
        Command::MassCancel(cancel) => mass_cancel(cancel, known).await?,
        Command::CancelOrder(cancel) => unsigned(&body::OperatorCancel {
            reference: cancel.reference,
            session: session_id(&cancel.session, known).await?,
            user_ref_num: cancel.user_ref,
            user_ref_idx: cancel.user_ref_index,
            _reserved: [0; 7],
        }),
        Command::BreakTrade(trade) => unsigned(&body::BreakTrade {
            match_number: trade.match_number,
            reason: letter("reason", trade.reason)?,
            _reserved: [0; 7],
        }),
        Command::SetLimits(set) => set_limits(set, known).await?,
        Command::SetThrottle(set) => unsigned(&body::SetThrottle {
            // Without a limit there is no window, whatever the command's default is.
            window: if set.messages_max == 0 { 0 } else { set.window_ns },
            session: session_id(&set.session, known).await?,
            messages_max: set.messages_max,
        }),
        Command::SetRate(set) => set_rate(set, known).await?,
        Command::SetProtection(set) => set_protection(set, known).await?,
        Command::ResetProtection(reset) => unsigned(&body::ResetProtection {
            session: session_id(&reset.session, known).await?,
            group_id: reset.group_id.unwrap_or(0),
            by_group: reset.group_id.is_some().into(),
            _reserved: 0,
        }),
        Command::SetPosition(set) => set_position(set, known).await?,
        Command::SetGrace(set) => unsigned(&body::SetGrace { grace: set.grace_ns }),
        Command::SetProtocolLevel(set) => unsigned(&body::SetProtocolLevel {
            session: session_id(&set.session, known).await?,
            level: set.level,
            _reserved: [0; 3],
        }),
        Command::Deposit(_) | Command::Withdraw(_) | Command::TransferBetween(_) | Command::BookDifference(_) => {
            transfer_record(&manual_transfer(command, known).await?)
        }
        Command::CancelTransfer(cancel) => cancel_record(cancel, known).await?,
        Command::SetPrecision(set) => {
            let features = known.active_features().await;
            for required in PrecisionConfig::requirements() {
                required.check(&features).map_err(refused)?;
            }
            PrecisionConfig::record(&set.asset.to_ascii_uppercase(), set.decimals, "").map_err(malformed)?
        }
        Command::ActivateFeature(wanted) => {
            feature::activate(wanted, instrument_or_all(wanted.symbol.as_ref(), known).await?)?
        }
        Command::RevertFeature(wanted) => {
            feature::revert(wanted, instrument_or_all(wanted.symbol.as_ref(), known).await?)?
        }
        Command::FinaliseFeature(wanted) => feature::finalise(wanted)?,
        Command::ConfirmFeature(wanted) => feature::confirm(wanted)?,
        Command::SetFeatureOperators(set) => feature::set_operators(*set)?,
        _ => return Ok(None),
    };
    Ok(Some(vec![record]))
}

/// The general form of a command that changes trading states.
pub(crate) fn state_change(command: &Command) -> Option<SetState> {
    let (state, instruments) = match command {
        Command::SetState(set) => return Some(set.clone()),
        Command::Halt(instruments) => (State::Halted, instruments),
        Command::Resume(instruments) => (State::Trading, instruments),
        Command::Close(instruments) => (State::Closed, instruments),
        _ => return None,
    };
    Some(SetState { state, symbol: instruments.symbol.clone(), all: instruments.all })
}

/// The selected instruments, and one record for each.
pub(crate) async fn set_state(set: &SetState, known: &impl VenueState) -> Result<(Vec<u32>, Vec<Vec<u8>>), Problem> {
    let ids = match (&set.symbol, set.all) {
        (Some(symbol), false) => vec![instrument_id(symbol, known).await?],
        (None, true) => known.instrument_ids().await,
        _ => return Err(malformed("specify exactly one of `symbol` and `all`")),
    };
    let record = |&instrument: &u32| {
        unsigned(&body::SetInstrumentState { instrument, state: set.state.letter(), _reserved: [0; 3] })
    };
    let records = ids.iter().map(record).collect();
    Ok((ids, records))
}

async fn start_auction(start: &StartAuction, known: &impl VenueState) -> Result<Vec<u8>, Problem> {
    let (state, default_next) = match start.auction {
        Auction::Opening => (State::OpeningAuction, NextState::Trading),
        Auction::Volatility => (State::VolatilityAuction, NextState::Trading),
        Auction::Closing => (State::ClosingAuction, NextState::Closed),
    };
    let next_state = match start.next_state.unwrap_or(default_next) {
        NextState::Trading => State::Trading,
        NextState::Closed => State::Closed,
    };
    Ok(unsigned(&body::StartAuction {
        instrument: instrument_id(&start.symbol, known).await?,
        duration_ms: start.duration_ms,
        random_end_ms: start.random_end_ms,
        state: state.letter(),
        next_state: next_state.letter(),
        _reserved: [0; 2],
    }))
}

async fn set_schedule(set: &SetSchedule, known: &impl VenueState) -> Result<Vec<u8>, Problem> {
    // An empty schedule is valid, but must be requested explicitly.
    if set.schedule.is_empty() != set.none {
        return Err(malformed("set_schedule: specify either a time or `none`"));
    }
    let instrument = instrument_id(&set.symbol, known).await?;
    Ok(unsigned(&proposals::set_schedule(instrument, &set.schedule.schedule())))
}

async fn disable(disable: &Disable, known: &impl VenueState) -> Result<Vec<u8>, Problem> {
    let Disable { session, firm, venue, duration_ms } = disable.clone();
    let Some(duration_ms) = duration_ms else {
        return set_entry(&Scope { session, firm, venue }, entry_state::DISABLED, known).await;
    };
    if !venue || session.is_some() || firm.is_some() {
        return Err(malformed(
            "a cancel-only window applies to the whole venue: specify `duration_ms` only with `venue`",
        ));
    }
    let duration = duration_ms.saturating_mul(1_000_000);
    let limit = body::StartCancelOnly::DURATION_MAX;
    if !(1..=limit).contains(&duration) {
        return Err(malformed(format!(
            "the duration of a cancel-only window must be from 1ms to {}, not {duration_ms}ms: omit it to disable order \
             entry without an end, or end a window with `enable --venue`",
            notation::duration(limit)
        )));
    }
    Ok(unsigned(&body::StartCancelOnly { duration, _reserved: 0 }))
}

async fn set_entry(scope: &Scope, state: u8, known: &impl VenueState) -> Result<Vec<u8>, Problem> {
    let (id, scope) = match (&scope.session, &scope.firm, scope.venue) {
        (Some(session), None, false) => (session_id(session, known).await?, scope::SESSION),
        (None, Some(firm), false) => (firm_id(firm, known).await?, scope::FIRM),
        (None, None, true) => (0, scope::VENUE),
        _ => {
            return Err(malformed("specify exactly one of `session`, `firm` and `venue`"));
        }
    };
    Ok(unsigned(&body::SetEntryState { id, scope, state, _reserved: [0; 2] }))
}

fn disconnect(session: u32) -> Vec<u8> {
    unsigned(&body::OperatorDisconnect { session, _reserved: [0; 4] })
}

async fn mass_cancel(cancel: &MassCancel, known: &impl VenueState) -> Result<Vec<u8>, Problem> {
    let has_filter = cancel.session.is_some()
        || cancel.firm.is_some()
        || cancel.symbol.is_some()
        || cancel.side.is_some()
        || cancel.group_id.is_some();
    // A record without a filter cancels every order of the venue, which must be requested explicitly.
    if has_filter == cancel.all {
        return Err(malformed("mass_cancel: specify either a filter or `all`"));
    }
    if [&cancel.session, &cancel.firm].contains(&&Some(IdOrName::Id(0))) {
        return Err(malformed("mass_cancel: session and firm ids begin at 1"));
    }
    Ok(unsigned(&body::OperatorMassCancel {
        session: match &cancel.session {
            Some(session) => session_id(session, known).await?,
            None => 0,
        },
        firm: match &cancel.firm {
            Some(firm) => firm_id(firm, known).await?,
            None => 0,
        },
        instrument: instrument_or_all(cancel.symbol.as_ref(), known).await?,
        group_id: cancel.group_id.unwrap_or(0),
        by_group: cancel.group_id.is_some().into(),
        side: cancel.side.map_or(Ok(0), |side| letter("side", side))?,
    }))
}

/// A record always sets all limits, so those that the command omits are repeated.
async fn set_limits(set: &SetLimits, known: &impl VenueState) -> Result<Vec<u8>, Problem> {
    let (id, scope, kind, before) = match (&set.session, &set.firm) {
        (Some(session), None) => {
            let id = session_id(session, known).await?;
            (id, scope::SESSION, "session", known.session_limits(id).await)
        }
        (None, Some(firm)) => {
            let id = firm_id(firm, known).await?;
            (id, scope::FIRM, "firm", known.firm_limits(id).await)
        }
        _ => {
            return Err(malformed("set_limits: specify exactly one of `session` and `firm`"));
        }
    };
    let before = before.ok_or_else(|| not_found(format!("no {kind} {id}")))?;
    let before = LimitsConfig::from(before);
    let limits = LimitsConfig {
        order_notional_max: set.order_notional_max.unwrap_or(before.order_notional_max),
        open_notional_max: set.open_notional_max.unwrap_or(before.open_notional_max),
        long_max: set.long_max.unwrap_or(before.long_max),
        short_max: set.short_max.unwrap_or(before.short_max),
        gross_max: set.gross_max.unwrap_or(before.gross_max),
        order_quantity_max: set.order_quantity_max.unwrap_or(before.order_quantity_max),
        open_orders_max: set.open_orders_max.unwrap_or(before.open_orders_max),
    };
    limits.record(scope, id, "").map_err(malformed)
}

/// A record always sets all rates, so the others are repeated.
async fn set_rate(set: &SetRate, known: &impl VenueState) -> Result<Vec<u8>, Problem> {
    let mut all = NotionalConfig::from(known.rates().await.ok_or_else(views::timed_out)?);
    let currency = set.currency.to_ascii_uppercase();
    if let Some(rate) = set.rate.0 {
        all.rates.insert(currency, rate);
    } else if all.rates.remove(&currency).is_none() {
        return Err(not_found(format!("{currency:?} has no rate")));
    }
    all.record("").map_err(malformed)
}

async fn set_protection(set: &SetProtection, known: &impl VenueState) -> Result<Vec<u8>, Problem> {
    let exponent = common_exponent(&[("quantity_max", set.quantity_max, u64::MAX)]).map_err(malformed)?;
    // The state machine refuses a removal with a window, and the command line always has one.
    let is_removal = set.executions_max == 0 && set.quantity_max.is_zero();
    let body = body::SetProtection {
        window: if is_removal { 0 } else { set.window_ns },
        quantity_max: units("quantity_max", set.quantity_max, exponent).map_err(malformed)?,
        session: session_id(&set.session, known).await?,
        executions_max: set.executions_max,
        group_id: set.group_id.unwrap_or(0),
        by_group: set.group_id.is_some().into(),
        _reserved: [0; 5],
    };
    Ok(record(&body, &exponent_part(exponent), ""))
}

async fn set_position(set: &SetPosition, known: &impl VenueState) -> Result<Vec<u8>, Problem> {
    let firm = firm_id(&set.firm, known).await?;
    let definition = instrument_definition(&set.symbol, known).await?;
    let exponent = definition.scale().quantity_exponent();
    Ok(unsigned(&body::SetPosition {
        position: units("position", set.position, exponent).map_err(malformed)?,
        firm,
        instrument: definition.id,
    }))
}

async fn set_reference_price(set: &SetReferencePrice, known: &impl VenueState) -> Result<Vec<u8>, Problem> {
    let definition = instrument_definition(&set.symbol, known).await?;
    let mut price = Price::NONE.0;
    if let Some(value) = set.price.0 {
        price = price_units(value, definition.scale())?;
        definition.check_tick(price).map_err(malformed)?;
        definition.check_range("price", price).map_err(malformed)?;
    }
    Ok(unsigned(&body::SetReferencePrice { price, instrument: definition.id, _reserved: 0 }))
}

/// The terms of `deposit`, `withdraw`, `transfer_between` or `book_difference`.
pub(super) async fn manual_transfer(command: &Command, known: &impl VenueState) -> Result<TransferTerms, Problem> {
    match command {
        Command::Deposit(transfer) => transfer_terms(transfer, Direction::Deposit, known).await,
        Command::Withdraw(transfer) => transfer_terms(transfer, Direction::Withdrawal, known).await,
        Command::TransferBetween(transfer) => {
            let TransferBetween { from, to, amount, asset, id } = transfer.clone();
            let debit = TransferFunds { firm: from, amount, asset, id };
            let terms = transfer_terms(&debit, Direction::Withdrawal, known).await?;
            let payee = account(&to, known).await?;
            if payee == terms.firm {
                return Err(malformed(format!("to = {to}: this is the firm that pays; nothing was done")));
            }
            let required = Requirement::new("a transfer between firms", "corrections_0_3");
            required.check(&known.active_features().await).map_err(refused)?;
            Ok(TransferTerms { payee: Some(payee), ..terms })
        }
        Command::BookDifference(booking) => {
            let BookDifference { firm, amount, asset, id } = booking.clone();
            let (direction, amount) = match amount.strip_prefix('-') {
                Some(amount) => (Direction::BookedDebit, amount),
                None => (Direction::BookedCredit, amount.strip_prefix('+').unwrap_or(&amount)),
            };
            let required = Requirement::new("booking a difference", "corrections_0_5");
            required.check(&known.active_features().await).map_err(refused)?;
            transfer_terms(&TransferFunds { firm, amount: amount.to_owned(), asset, id }, direction, known).await
        }
        _ => Err(malformed("the command is no transfer")),
    }
}

/// The state machine checks the asset, the id and the balance.
pub(super) async fn transfer_terms(
    transfer: &TransferFunds,
    direction: Direction,
    known: &impl VenueState,
) -> Result<TransferTerms, Problem> {
    let TransferFunds { firm, amount, asset, id } = transfer;
    let invalid = |why: &str| malformed(format!("amount = {amount:?}: {why}; nothing was done"));
    let amount = match amount.parse() {
        Ok(Amount::ZERO) => return Err(invalid("an amount is above 0")),
        Ok(amount) => amount,
        Err(_) if amount.starts_with('-') => {
            return Err(invalid("an amount is above 0: `deposit` raises a balance, and `withdraw` lowers it"));
        }
        Err(why) => return Err(invalid(&why.to_string())),
    };
    let asset = parse_asset(asset).map_err(malformed)?;
    if *id == 0 {
        return Err(malformed("id = 0: the ids of transfers begin at 1"));
    }
    let firm = account(firm, known).await?;
    Requirement::new("a transfer", "funds").check(&known.active_features().await).map_err(refused)?;
    Ok(TransferTerms::manual(firm, *id, asset, direction, amount))
}

/// The state machine checks that the transfer awaits a second operator.
pub(super) async fn cancel_record(cancel: &CancelTransfer, known: &impl VenueState) -> Result<Vec<u8>, Problem> {
    let firm = account(&cancel.firm, known).await?;
    let required = Requirement::new("cancelling a transfer", "corrections_0_4");
    required.check(&known.active_features().await).map_err(refused)?;
    Ok(unsigned(&body::CancelTransfer { id: cancel.id, firm: firm.0, _reserved: [0; 4] }))
}

/// Why text does not name an asset.
#[derive(Debug, thiserror::Error)]
pub(super) enum AssetError {
    #[error("asset = {asset:?}: must be 1 to 8 letters or digits, such as USD")]
    InvalidCode { asset: String },
}

pub(super) fn parse_asset(asset: &str) -> Result<Currency, AssetError> {
    let code = Currency::new(asset.to_ascii_uppercase().as_bytes());
    code.ok_or_else(|| AssetError::InvalidCode { asset: asset.to_owned() })
}

async fn account(firm: &IdOrName, known: &impl VenueState) -> Result<FirmId, Problem> {
    let is_named_fees = matches!(firm, IdOrName::Name(_)) && firm.is_fee_account();
    let firm = if is_named_fees { FirmId::FEES } else { FirmId(unambiguous_firm_id(firm, known).await?) };
    if firm != FirmId::FEES && known.firm(firm.0).await.is_none() {
        return Err(not_found(format!("no firm {}", firm.0)));
    }
    Ok(firm)
}

/// Every valid price fits 32 bits, and no such value is [`Price::NONE`].
fn price_units(price: Decimal, scale: Scale) -> Result<i64, Problem> {
    let price = units::<i32>("price", price, scale.price_exponent());
    price.map(i64::from).map_err(malformed)
}

/// The instrument with this symbol or name.
async fn instrument_definition(symbol: &str, known: &impl VenueState) -> Result<InstrumentDefinition, Problem> {
    let id = instrument_id(symbol, known).await?;
    let definition = known.instrument(id).await;
    definition.ok_or_else(|| not_found(format!("no instrument {symbol:?}")))
}

/// Checks a one-letter code of the wire protocol.
fn letter(name: &str, value: char) -> Result<u8, Problem> {
    let byte = u8::try_from(value).ok().filter(u8::is_ascii_graphic);
    byte.ok_or_else(|| malformed(format!("{name} {value:?}: must be a printable ASCII character")))
}

async fn session_id(session: &IdOrName, known: &impl VenueState) -> Result<u32, Problem> {
    match session {
        IdOrName::Id(id) => Ok(*id),
        IdOrName::Name(user) => known.find_session(user).await.ok_or_else(|| views::unknown_user(user)),
    }
}

async fn settle_instrument(settle: &SettleInstrument, known: &impl VenueState) -> Result<Vec<u8>, Problem> {
    let definition = instrument_definition(&settle.symbol, known).await?;
    let price = units("price", settle.price, definition.scale().price_exponent()).map_err(malformed)?;
    definition.check_settlement_price(price, settle.force).map_err(malformed)?;
    Ok(unsigned(&body::SettleInstrument { price, instrument: definition.id, _reserved: 0 }))
}

async fn instrument_id(symbol: &str, known: &impl VenueState) -> Result<u32, Problem> {
    let found = known.find_instrument(views::symbol(symbol)?).await;
    found.ok_or_else(|| not_found(format!("no instrument {symbol:?}")))
}

/// The instrument with this symbol, or 0 for the whole venue.
async fn instrument_or_all(symbol: Option<&String>, known: &impl VenueState) -> Result<u32, Problem> {
    match symbol {
        Some(symbol) => instrument_id(symbol, known).await,
        None => Ok(0),
    }
}
