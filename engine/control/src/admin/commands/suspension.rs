//! Keeps a suspended venue from trading, and resumes it (docs/decisions/0109).
//!
//! Disabled order entry stops only new orders. Resting ones still trade when an auction ends, or when a cancel moves
//! the quote of a pegged order. So the instruments that have such orders are halted, each with a marker of the state
//! that it had.

use super::translate::state_change;
use crate::admin::context::CommandContext;
use crate::admin::views;
use lockstep_admin_api::protocol::{Command, LedgerFault, Problem, ProblemCode, SetState, State};
use lockstep_config::AgentName;
use lockstep_config::definition::record;
use lockstep_core::inspect::{PhaseView, TradingState};
use lockstep_core::{EntryState, StateMachine};
use lockstep_pipeline::suspension::{end_record, halt_record, halted_record};
use lockstep_pipeline::timeline::IDENTITY;
use lockstep_record::command::{SetInstrumentState, StartAuction};
use lockstep_record::event::Refusal;
use lockstep_record::{FirmId, Locate, Term, TransferTerms};
use lockstep_runtime::counters::CounterId;

/// The length of a repeated auction, unless the instrument has its own.
const AUCTION_MS: u32 = 60_000;

/// A suspended venue.
struct Suspended {
    entry: EntryState,
    /// The instruments that could trade or have a marker.
    instruments: Vec<(PhaseView, Option<u32>)>,
}

impl CommandContext {
    /// If venue time is frozen, halts the instruments and releases it. The term's first batch must be applied. Returns
    /// false if that has failed; time then stays frozen.
    pub(crate) async fn establish_suspension(&mut self, term: Term) -> bool {
        if !self.status.suspension.is_time_frozen(term) {
            return true;
        }
        let Ok(halts) = self.halts().await else {
            return false;
        };
        let results = self.submitter.submit_at_start(&halts, IDENTITY).await;
        if results.iter().any(Option::is_none) {
            return false;
        }
        self.status.suspension.release_time(term);
        self.status.wakers.wake(AgentName::Sequencer);
        true
    }

    /// Repeats the halts of a suspension. Call it before a record that opens or rolls a day: a schedule ends a halt at
    /// its close, and would reopen the instrument.
    pub(crate) async fn renew_suspension(&mut self) -> Result<(), Problem> {
        let halts = self.halts().await?;
        self.submitter.push(&halts);
        Ok(())
    }

    /// Renews the halt markers if they are close to eviction. Call it before a command that may evict an entry from the
    /// cache of admin commands. Without the feature `corrections_0_4` the markers are such entries.
    pub(crate) async fn refresh_markers(&mut self) -> Result<(), Problem> {
        if !self.status.suspension.is_suspended() || self.status.leading().is_none() {
            return Ok(());
        }
        let query = self.queries.ask(false, |machine: &StateMachine, result| *result = machine.are_markers_aging());
        if query.await.ok_or_else(views::timed_out)? {
            self.renew_suspension().await?;
        }
        Ok(())
    }

    /// Call it before an operator halts these instruments, so that the end of the suspension does not resume them.
    pub(crate) async fn keep_halted(&mut self, ids: &[u32]) -> Result<(), Problem> {
        let instruments = self.suspended().await?.into_iter().flat_map(|it| it.instruments);
        let marked = instruments.filter(|(it, marker)| marker.is_some() && ids.contains(&it.instrument.0));
        let halts: Vec<_> =
            marked.map(|(it, _)| halt_record(it.instrument, Some(TradingState::Halted as u32))).collect();
        self.submitter.push(&halts);
        Ok(())
    }

    /// Resumes the instruments, then enables the venue, so that an interrupted command can be repeated. Returns whether
    /// the venue was suspended.
    pub(crate) async fn end_suspension(&mut self, identity: &str) -> Result<bool, Problem> {
        if self.ledger_fault() == Some(LedgerFault::Frozen) {
            let query =
                self.queries.ask(true, |machine: &StateMachine, result| *result = machine.must_book_difference());
            if query.await.ok_or_else(views::timed_out)? {
                return Err(Problem::new(ProblemCode::Refused, Refusal::LedgerMismatch.text()));
            }
        }
        let Some(Suspended { instruments, .. }) = self.suspended().await? else {
            return Ok(false);
        };
        let halted = instruments.iter().filter(|(it, _)| it.state == TradingState::Halted);
        let resumed = halted.filter_map(|(it, marker)| resume_record(it, (*marker)?, identity));
        let records: Vec<_> = resumed.chain([end_record(identity)]).collect();
        self.submitter.push(&records);
        Ok(true)
    }

    /// Refuses a command that would let resting orders trade in a suspended venue.
    pub(crate) fn check_suspension(&self, command: &Command) -> Result<(), Problem> {
        let opens = |set: SetState| !matches!(set.state, State::Halted | State::Closed);
        let may_trade = matches!(command, Command::StartAuction(_)) || state_change(command).is_some_and(opens);
        if may_trade && self.status.suspension.is_suspended() {
            return Err(Problem::new(ProblemCode::Refused, self.suspension_text()));
        }
        Ok(())
    }

    /// The state machine's fault comes before that of this node's scan.
    pub(crate) fn ledger_fault(&self) -> Option<LedgerFault> {
        let has_scan_failed = self.counters.counter(CounterId::LedgerScanFailed).get() != 0;
        self.status.suspension.ledger_fault().or(has_scan_failed.then_some(LedgerFault::ScanFailed))
    }

    /// Refuses payouts from a ledger that does not add up, if the state machine does not do so itself. Unlike that,
    /// this check misses the payouts that are sequenced together with the faulty record.
    pub(crate) fn check_payouts(&self, transfers: &[TransferTerms]) -> Result<(), Problem> {
        if self.ledger_fault() == Some(LedgerFault::Trading) && transfers.iter().any(TransferTerms::is_payout) {
            return Err(Problem::new(ProblemCode::Refused, Refusal::LedgerMismatch.text()));
        }
        Ok(())
    }

    /// Why a suspended venue is suspended, and the remedy.
    fn suspension_text(&self) -> &'static str {
        LedgerFault::warnings(self.ledger_fault(), true).next().expect("a suspension has a cause")
    }

    /// What the operator must know after [`Self::end_suspension`].
    pub(crate) async fn halted_note(&mut self) -> Option<String> {
        let halted = views::instrument_ids(&self.queries, |it| it.state == TradingState::Halted).await.ok()?;
        let count = Some(halted.len()).filter(|count| *count != 0)?;
        Some(format!("instruments that stay halted: {count}. `lockstep admin show instruments` lists them"))
    }

    /// Names the first firm id that the venue would assign now. Only the operator can tell whether a lost firm had it.
    pub(crate) async fn lost_firms_note(&mut self) -> Option<String> {
        let query = self.queries.ask(None, |machine: &StateMachine, result| {
            *result = machine.free_firm_id().filter(|_| machine.features().funds);
        });
        let FirmId(id) = query.await??;
        Some(format!(
            "the next new firm gets id {id}. If your own records have firms with that id or a higher one, the venue \
             has lost them: define them again with --id now. Otherwise new customers get those ids, and the deposits \
             meant for the lost firms"
        ))
    }

    /// Warns if the venue is suspended, and returns whether it is.
    pub(super) fn warn_if_suspended(&self) -> bool {
        let is_suspended = self.status.suspension.is_suspended();
        if is_suspended {
            tracing::warn!("{}", self.suspension_text());
        }
        is_suspended
    }

    /// The records that halt every instrument that could trade. That includes halted ones, which a timer may close
    /// first. They repeat the markers of all halted instruments, so that none is much older than the venue's.
    async fn halts(&mut self) -> Result<Vec<Vec<u8>>, Problem> {
        let Some(Suspended { entry, instruments }) = self.suspended().await? else {
            return Ok(Vec::new());
        };
        let needs_halt = |it: &PhaseView| it.may_trade_without_orders || it.state == TradingState::Halted;
        let halts = instruments.iter().filter(|(it, _)| needs_halt(it)).map(|(it, marker)| {
            halt_record(it.instrument, if it.state == TradingState::Halted { *marker } else { Some(it.halt_marker()) })
        });
        Ok(halts.chain([halted_record(entry)]).collect())
    }

    /// Does not query the engine unless it has reported a suspension.
    async fn suspended(&mut self) -> Result<Option<Suspended>, Problem> {
        if !self.status.suspension.is_suspended() {
            return Ok(None);
        }
        let query = self.queries.ask(None, |machine: &StateMachine, result| {
            *result = machine.is_suspended().then(|| (machine.venue_entry(), machine.bounds().instruments_max));
        });
        let Some((entry, last)) = query.await.ok_or_else(views::timed_out)? else {
            return Ok(None);
        };
        let add = |machine: &StateMachine, locate, found: &mut Vec<_>| {
            let Some(it) = machine.phase_at(Locate(locate)) else { return };
            let marker = machine.halt_marker(it.instrument);
            if it.may_trade_without_orders || marker.is_some() {
                found.push((it, marker));
            }
        };
        let instruments = views::scan(&self.queries, 1..=last, Vec::with_capacity(last as usize), add).await?;
        Ok(Some(Suspended { entry, instruments }))
    }
}

/// The record that returns a halted instrument to the state in its marker or, if its schedule has advanced since, to
/// the scheduled one. An auction that was cut short is repeated, because participants could not enter orders. `None`:
/// an operator has halted it too.
fn resume_record(it: &PhaseView, marker: u32, identity: &str) -> Option<Vec<u8>> {
    let before = TradingState::from_u8(marker as u8).filter(|state| *state != TradingState::Halted)?;
    let state = match it.scheduled.filter(|_| marker >> 8 != it.schedule_position).unwrap_or(before) {
        TradingState::Trading if it.is_crossed => TradingState::VolatilityAuction,
        state => state,
    };
    let instrument = it.instrument.0;
    if !state.is_auction() || it.scheduled == Some(state) {
        return Some(record(&SetInstrumentState { instrument, state: state as u8, _reserved: [0; 3] }, &[], identity));
    }
    let next = if state == TradingState::ClosingAuction { TradingState::Closed } else { TradingState::Trading };
    let auction = StartAuction {
        instrument,
        duration_ms: if it.parameters.duration_ms == 0 { AUCTION_MS } else { it.parameters.duration_ms },
        random_end_ms: it.parameters.random_end_ms,
        state: state as u8,
        next_state: next as u8,
        _reserved: [0; 2],
    };
    Some(record(&auction, &[], identity))
}
