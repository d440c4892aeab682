//! Reads the current definitions, from a state machine or from the running engine.

use crate::config::DayConfig;
use crate::config::definition::{InstrumentDefinition, SessionDefinition};
use lockstep_core::inspect::Schedule;
use lockstep_core::{Limits, StateMachine};
use lockstep_record::command::{DefineFirm, SetBounds, SetDayTimes, SetRiskBounds, SetSchedule};
use lockstep_record::{FirmId, InstrumentId, SessionId};

/// Read access to the definitions. It is async because the admin worker must wait for the engine; a
/// state machine completes immediately.
#[expect(
    async_fn_in_trait,
    reason = "`Send` is inferred for the futures of each implementation"
)]
pub trait VenueState {
    async fn bounds(&self) -> SetBounds;
    async fn risk_bounds(&self) -> SetRiskBounds;
    async fn firm(&self, id: u32) -> Option<DefineFirm>;
    async fn session(&self, id: u32) -> Option<SessionDefinition>;
    async fn instrument(&self, id: u32) -> Option<InstrumentDefinition>;
    /// Returns whether an instrument was removed from trading for the rest of the day.
    async fn is_retired(&self, id: u32) -> bool;
    async fn schedule(&self, id: u32) -> Option<SetSchedule>;
    /// The instrument with this symbol, which must be padded right with spaces.
    async fn find_instrument(&self, symbol: [u8; 8]) -> Option<u32>;
    /// The lowest id of a session with this user, ignoring case.
    async fn find_session(&self, user: &str) -> Option<u32>;
    /// The lowest id of a firm with this code, ignoring case.
    async fn find_firm(&self, code: &str) -> Option<u32>;
    /// Ids of all instruments that are not retired, in ascending order.
    async fn instrument_ids(&self) -> Vec<u32>;
    async fn session_limits(&self, id: u32) -> Option<Limits>;
    async fn firm_limits(&self, id: u32) -> Option<Limits>;
    /// Times of the open day.
    async fn day_times(&self) -> Option<SetDayTimes>;
    /// The calendar; `None` if the log has none, or one that this binary cannot read.
    async fn calendar(&self) -> Option<DayConfig>;
}

/// The record that sets this schedule.
pub fn set_schedule(instrument: u32, schedule: &Schedule) -> SetSchedule {
    let [
        pre_open_ms,
        opening_auction_ms,
        trading_ms,
        closing_auction_ms,
        closed_ms,
    ] = schedule.times_ms;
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
    async fn bounds(&self) -> SetBounds {
        let bounds = Self::bounds(self);
        SetBounds {
            open_orders_max: bounds.open_orders_max,
            instruments_max: bounds.instruments_max,
            sessions_max: bounds.sessions_max,
            firms_max: bounds.firms_max,
            price_levels_max: bounds.price_levels_max,
            _reserved: [0; 12],
        }
    }

    async fn risk_bounds(&self) -> SetRiskBounds {
        let bounds = Self::risk_bounds(self);
        SetRiskBounds {
            positions_max: bounds.positions_max,
            trades_max: bounds.trades_max,
            protections_max: bounds.protections_max,
            _reserved: [0; 4],
        }
    }

    async fn firm(&self, id: u32) -> Option<DefineFirm> {
        let firm = self.firm_of(id)?;
        Some(DefineFirm {
            firm: id,
            code: firm.code,
        })
    }

    async fn session(&self, id: u32) -> Option<SessionDefinition> {
        SessionDefinition::of(self, id)
    }

    async fn instrument(&self, id: u32) -> Option<InstrumentDefinition> {
        InstrumentDefinition::of(self, id)
    }

    async fn is_retired(&self, id: u32) -> bool {
        Self::instrument(self, InstrumentId(id)).is_some_and(|instrument| instrument.retired)
    }

    async fn schedule(&self, id: u32) -> Option<SetSchedule> {
        let current = Self::schedule(self, InstrumentId(id))?;
        Some(set_schedule(id, &current))
    }

    async fn find_instrument(&self, symbol: [u8; 8]) -> Option<u32> {
        Self::find_instrument(self, symbol).map(|id| id.0)
    }

    async fn find_session(&self, user: &str) -> Option<u32> {
        let is_named = |name: &[u8]| name.trim_ascii_end().eq_ignore_ascii_case(user.as_bytes());
        let found = self.sessions().find(|session| is_named(&session.user));
        found.map(|session| session.session.0)
    }

    async fn find_firm(&self, code: &str) -> Option<u32> {
        let is_named = |name: &[u8]| name.trim_ascii_end().eq_ignore_ascii_case(code.as_bytes());
        (1..=Self::bounds(self).firms_max)
            .find(|id| self.firm_of(*id).is_some_and(|firm| is_named(&firm.code)))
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

    async fn day_times(&self) -> Option<SetDayTimes> {
        let day = self.day();
        day.open.then_some(day.times)
    }

    async fn calendar(&self) -> Option<DayConfig> {
        DayConfig::of(Self::calendar(self)?).ok()
    }
}
