//! Turns commands into records. Fields that a command does not name are taken from the present state.
//!
//! The result depends only on the command and the known state. The state machine judges the record, and nothing here
//! may panic because of a command's content.

use super::views::{self, not_found};
use super::{auction, define, feature, supervise};
use lockstep_api::admin::protocol::{Command, Problem, ProblemCode, SetState};
use lockstep_api::config::definition;
use lockstep_api::config::definition::padded;
use lockstep_api::proposals::Known;
use lockstep_record::command as body;

/// The records of a command. `None` for commands that are not only records: views, reload, snapshots and days.
pub async fn records(
    command: &Command,
    known: &impl Known,
) -> Result<Option<Vec<Vec<u8>>>, Problem> {
    let record = match command {
        Command::ShowStatus
        | Command::ShowDay
        | Command::ShowBounds
        | Command::ShowCounters
        | Command::ShowFirms
        | Command::ShowSessions
        | Command::ShowInstruments
        | Command::ShowFirm(_)
        | Command::ShowSession(_)
        | Command::ShowInstrument(_)
        | Command::ShowBook(_)
        | Command::ShowOrders(_)
        | Command::ShowPositions(_)
        | Command::ShowStatistics(_)
        | Command::ShowTrade(_)
        | Command::ShowFeatures
        | Command::ShowFeatureMembers
        | Command::ShowFeatureOrders(_)
        | Command::ShowFeatureOperators
        | Command::CheckFeature(_)
        | Command::OpenDay
        | Command::OpenDayOf(_)
        | Command::ReopenDay
        | Command::CloseDay
        | Command::CloseDayIn(_)
        | Command::KeepDay
        | Command::Reload(_)
        | Command::TakeSnapshot
        | Command::ShowSnapshot(_)
        | Command::ShowCarriers
        | Command::SetBypass(_)
        | Command::CapturePackets
        | Command::ShowCluster
        | Command::TransferLeadership(_)
        | Command::ReplaceNode(_)
        | Command::AddNode(_)
        | Command::RemoveNode(_)
        | Command::SetPolicy(_)
        | Command::SwitchSite(_)
        | Command::PromoteNode(_)
        | Command::SkipPoison(_)
        | Command::AcceptLoss(_) => return Ok(None),
        Command::SetState(set) => return set_state(set, known).await.map(Some),
        Command::StartAuction(start) => auction::start_auction(start, known).await?,
        Command::SetSchedule(set) => auction::set_schedule(set, known).await?,
        Command::SetReferencePrice(set) => auction::set_reference_price(set, known).await?,
        Command::DefineFirm(define) => define::firm(define)?,
        Command::DefineSession(define) => define::session(define, known).await?,
        Command::DefineInstrument(define) => define::instrument(define, known).await?,
        Command::SetEntry(set) => unsigned(&supervise::set_entry(set)),
        Command::DisconnectSession(session) => disconnect(session.id),
        Command::MassCancel(cancel) => unsigned(&supervise::mass_cancel(cancel, known).await?),
        Command::CancelOrder(cancel) => unsigned(&supervise::cancel_order(cancel)),
        Command::BreakTrade(trade) => unsigned(&supervise::break_trade(trade)?),
        Command::SetLimits(set) => unsigned(&supervise::set_limits(set, known).await?),
        Command::SetThrottle(set) => unsigned(&supervise::set_throttle(set)),
        Command::SetProtection(set) => unsigned(&supervise::set_protection(set)),
        Command::ResetProtection(reset) => unsigned(&supervise::reset_protection(reset)),
        Command::SetPosition(set) => unsigned(&supervise::set_position(set, known).await?),
        Command::RetireInstrument(retire) => unsigned(&body::RetireInstrument {
            instrument: instrument_of(&retire.symbol, known).await?,
            _reserved: [0; 4],
        }),
        Command::SetGrace(set) => unsigned(&body::SetGrace {
            grace: set.grace_ns,
        }),
        Command::SetProtocolLevel(set) => unsigned(&body::SetProtocolLevel {
            session: set.session,
            level: set.level,
            _reserved: [0; 3],
        }),
        Command::ActivateFeature(wanted) => {
            feature::activate(wanted, instrument_if(wanted.symbol.as_ref(), known).await?)?
        }
        Command::RevertFeature(wanted) => {
            feature::revert(wanted, instrument_if(wanted.symbol.as_ref(), known).await?)?
        }
        Command::FinaliseFeature(wanted) => feature::finalise(wanted)?,
        Command::ConfirmFeature(wanted) => feature::confirm(wanted)?,
        Command::SetFeatureOperators(set) => feature::set_operators(*set)?,
    };
    Ok(Some(vec![record]))
}

/// A record without an operator. The identity is added when the record is sent to the log.
pub(super) fn unsigned<B: lockstep_record::Body>(body: &B) -> Vec<u8> {
    definition::record(body, &[], "")
}

pub(super) fn disconnect(session: u32) -> Vec<u8> {
    unsigned(&body::OperatorDisconnect {
        session,
        _reserved: [0; 4],
    })
}

async fn set_state(set: &SetState, known: &impl Known) -> Result<Vec<Vec<u8>>, Problem> {
    let ids = match &set.symbol {
        Some(symbol) => vec![instrument_of(symbol, known).await?],
        None => known.instrument_ids().await,
    };
    let record = |instrument| {
        unsigned(&body::SetInstrumentState {
            instrument,
            state: set.state.letter(),
            _reserved: [0; 3],
        })
    };
    Ok(ids.into_iter().map(record).collect())
}

pub(super) fn malformed(what: impl Into<String>) -> Problem {
    Problem::new(ProblemCode::Malformed, what)
}

/// The instrument with this symbol, or 0 for the whole venue.
async fn instrument_if(symbol: Option<&String>, known: &impl Known) -> Result<u32, Problem> {
    match symbol {
        Some(symbol) => instrument_of(symbol, known).await,
        None => Ok(0),
    }
}

/// The instrument with this symbol.
pub(super) async fn instrument_of(symbol: &str, known: &impl Known) -> Result<u32, Problem> {
    let found = known.find_instrument(views::symbol(symbol)?).await;
    found.ok_or_else(|| not_found(format!("no instrument {symbol:?}")))
}

/// Text as a field of fixed length. The state machine checks its content.
pub(super) fn field<const N: usize>(name: &str, value: &str) -> Result<[u8; N], Problem> {
    let graphic = value.bytes().all(|b| b.is_ascii_graphic());
    if value.is_empty() || value.len() > N || !graphic {
        let what = format!("{name} {value:?}: must be 1 to {N} printable characters");
        return Err(malformed(what));
    }
    Ok(padded(value))
}
