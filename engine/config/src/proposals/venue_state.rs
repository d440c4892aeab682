//! Reads the current definitions, from a state machine or from the running engine.

use super::ids::{InstrumentIds, may_lack_accounts};
use crate::definition::{InstrumentDefinition, SessionDefinition, padded};
use lockstep_core::inspect::Schedule;
use lockstep_core::{Features, Limits, Rates, StateMachine};
use lockstep_record::command::{DefineFirm, SetSchedule};
use lockstep_record::{FirmId, InstrumentId, InstrumentName, SessionId};

/// Read access to the definitions. It is async because the admin worker must wait for the engine; a
/// state machine completes immediately.
#[expect(async_fn_in_trait, reason = "`Send` is inferred for the futures of each implementation")]
pub trait VenueState {
    /// The id for a new entry; `None` if all are in use.
    async fn free_id(&self, table: Table) -> Option<u32>;
    /// Whether possible data loss may have undone firms that have money, so that a new firm must be given its id.
    async fn may_lack_accounts(&self) -> bool;
    async fn used_instrument_ids(&self) -> InstrumentIds;
    async fn firm(&self, id: u32) -> Option<DefineFirm>;
    async fn session(&self, id: u32) -> Option<SessionDefinition>;
    async fn instrument(&self, id: u32) -> Option<InstrumentDefinition>;
    /// See [`instrument_named`].
    async fn find_instrument(&self, name: [u8; 32]) -> Option<u32>;
    async fn rates(&self) -> Option<Rates>;
    async fn active_features(&self) -> Features;
    /// The lowest id of a session with this user, ignoring case.
    async fn find_session(&self, user: &str) -> Option<u32>;
    /// The lowest id of a firm with this code, ignoring case.
    async fn find_firm(&self, code: &str) -> Option<u32>;
    /// Ids of all instruments that are not retired, in ascending order.
    async fn instrument_ids(&self) -> Vec<u32>;
    async fn session_limits(&self, id: u32) -> Option<Limits>;
    async fn firm_limits(&self, id: u32) -> Option<Limits>;
}

/// A kind of entry whose ids index a table.
#[derive(Clone, Copy, Debug)]
pub enum Table {
    Firm,
    Session,
}

/// The instrument with this symbol or name, which is padded right with spaces. If there is none, the only one whose
/// symbol or name differs just in upper and lower case.
pub fn instrument_named(machine: &StateMachine, name: [u8; 32]) -> Option<InstrumentId> {
    let symbol = name.first_chunk().copied();
    let symbol = symbol.filter(|_| name.trim_ascii_end().len() <= 8);
    let exact = symbol.and_then(|symbol| machine.find_instrument(symbol));
    let alike = || {
        let symbol = symbol?;
        let mut alike = machine.instruments_alike(symbol).filter(|item| !item.retired);
        let only = alike.next()?;
        alike.next().is_none().then_some(only.instrument)
    };
    let by_name = || {
        let name = InstrumentName::from_padded(name.map(|c| c.to_ascii_uppercase()))?;
        let id = machine.find_instrument_by_name(&name)?;
        (machine.reference_data(id)?.name == name).then_some(id)
    };
    exact.or_else(by_name).or_else(alike)
}

/// The record that sets this schedule.
pub fn set_schedule(instrument: u32, schedule: &Schedule) -> SetSchedule {
    let [pre_open_ms, opening_auction_ms, trading_ms, closing_auction_ms, closed_ms] = schedule.times_ms;
    SetSchedule {
        instrument,
        pre_open_ms,
        opening_auction_ms,
        trading_ms,
        closing_auction_ms,
        closed_ms,
        random_end_ms: schedule.random_end_ms,
        _reserved: 0,
    }
}

impl VenueState for StateMachine {
    async fn free_id(&self, table: Table) -> Option<u32> {
        match table {
            Table::Firm => self.free_firm_id().map(|id| id.0),
            Table::Session => self.free_session_id().map(|id| id.0),
        }
    }

    async fn may_lack_accounts(&self) -> bool {
        may_lack_accounts(self)
    }

    async fn used_instrument_ids(&self) -> InstrumentIds {
        InstrumentIds::of(self)
    }

    async fn firm(&self, id: u32) -> Option<DefineFirm> {
        let firm = self.firm_of(id)?;
        Some(DefineFirm { firm: id, code: firm.code })
    }

    async fn session(&self, id: u32) -> Option<SessionDefinition> {
        SessionDefinition::of(self, id)
    }

    async fn instrument(&self, id: u32) -> Option<InstrumentDefinition> {
        InstrumentDefinition::of(self, id)
    }

    async fn find_instrument(&self, name: [u8; 32]) -> Option<u32> {
        instrument_named(self, name).map(|id| id.0)
    }

    async fn rates(&self) -> Option<Rates> {
        Some(Self::rates(self))
    }

    async fn active_features(&self) -> Features {
        self.features()
    }

    async fn find_session(&self, user: &str) -> Option<u32> {
        Some(Self::find_session(self, padded_if_fits(user)?)?.0)
    }

    async fn find_firm(&self, code: &str) -> Option<u32> {
        Some(Self::find_firm(self, padded_if_fits(code)?)?.0)
    }

    async fn instrument_ids(&self) -> Vec<u32> {
        let live = self.instruments().filter(|instrument| !instrument.retired);
        live.map(|instrument| instrument.instrument.0).collect()
    }

    async fn session_limits(&self, id: u32) -> Option<Limits> {
        Self::session_limits(self, SessionId(id))
    }

    async fn firm_limits(&self, id: u32) -> Option<Limits> {
        Self::firm_limits(self, FirmId(id))
    }
}

fn padded_if_fits<const N: usize>(name: &str) -> Option<[u8; N]> {
    (name.len() <= N).then(|| padded(name))
}
