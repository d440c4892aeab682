//! Reads definitions from the running engine, with one small query per entry.

use super::views;
use lockstep_config::definition::{InstrumentDefinition, SessionDefinition};
use lockstep_config::proposals::{InstrumentIds, Table, VenueState};
use lockstep_core::{Features, Limits, Rates, StateMachine};
use lockstep_pipeline::queries::EngineQueries;
use lockstep_record::command::DefineFirm;
use lockstep_runtime::task::at_once;
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Debug)]
pub(super) struct EngineState<'a> {
    queries: &'a EngineQueries,
    failed: AtomicBool,
}

impl<'a> EngineState<'a> {
    pub fn new(queries: &'a EngineQueries) -> Self {
        Self { queries, failed: AtomicBool::new(false) }
    }

    /// Whether a query has timed out. If so, results derived from this state must not be used.
    pub fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Relaxed)
    }

    async fn ask<R: Send + 'static>(&self, read: impl Fn(&StateMachine) -> Option<R> + Send + 'static) -> Option<R> {
        if self.has_failed() {
            return None;
        }
        let result = self
            .queries
            .ask(None, move |machine, result| {
                *result = Some(read(machine));
            })
            .await;
        self.failed.store(result.is_none(), Ordering::Relaxed);
        result.flatten().flatten()
    }
}

impl VenueState for EngineState<'_> {
    async fn free_id(&self, table: Table) -> Option<u32> {
        self.ask(move |machine| at_once(machine.free_id(table))).await
    }

    async fn may_lack_accounts(&self) -> bool {
        self.ask(|machine| Some(at_once(machine.may_lack_accounts()))).await.unwrap_or(true)
    }

    async fn used_instrument_ids(&self) -> InstrumentIds {
        let ids = self.ask(|machine| Some(InstrumentIds::of(machine)));
        ids.await.unwrap_or_default()
    }

    async fn firm(&self, id: u32) -> Option<DefineFirm> {
        self.ask(move |machine| at_once(VenueState::firm(machine, id))).await
    }

    async fn session(&self, id: u32) -> Option<SessionDefinition> {
        self.ask(move |machine| at_once(VenueState::session(machine, id))).await
    }

    async fn instrument(&self, id: u32) -> Option<InstrumentDefinition> {
        self.ask(move |machine| at_once(VenueState::instrument(machine, id))).await
    }

    async fn rates(&self) -> Option<Rates> {
        self.ask(|machine| Some(machine.rates())).await
    }

    async fn active_features(&self) -> Features {
        self.ask(|machine| Some(machine.features())).await.unwrap_or_default()
    }

    async fn find_instrument(&self, symbol: [u8; 32]) -> Option<u32> {
        self.ask(move |machine| views::instrument_named(machine, symbol).map(|id| id.0)).await
    }

    async fn find_session(&self, user: &str) -> Option<u32> {
        let found = views::find_session(self.queries, user).await;
        self.failed.fetch_or(found.is_err(), Ordering::Relaxed);
        found.ok().flatten()
    }

    async fn find_firm(&self, code: &str) -> Option<u32> {
        let found = views::find_firm(self.queries, code).await;
        self.failed.fetch_or(found.is_err(), Ordering::Relaxed);
        found.ok().flatten()
    }

    async fn instrument_ids(&self) -> Vec<u32> {
        let all = views::instrument_ids(self.queries, |it| !it.retired).await;
        self.failed.fetch_or(all.is_err(), Ordering::Relaxed);
        all.unwrap_or_default()
    }

    async fn session_limits(&self, id: u32) -> Option<Limits> {
        self.ask(move |machine| at_once(VenueState::session_limits(machine, id))).await
    }

    async fn firm_limits(&self, id: u32) -> Option<Limits> {
        self.ask(move |machine| at_once(VenueState::firm_limits(machine, id))).await
    }
}
