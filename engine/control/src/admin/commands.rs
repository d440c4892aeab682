//! Carries out each admin command: it shows a part of the state, or sends records to the log and reports their results.

use super::asked::AskedState;
use super::server::CommandContext;
use super::views::Page;
use super::{feature, translate, views};
use lockstep_api::admin::protocol::{
    Applied, Command, Commanded, CounterView, Outcome, Problem, ProblemCode, RecordOutcome,
    SnapshotState, SnapshotView, StatusView,
};
use lockstep_api::config;
use lockstep_api::config::AcknowledgePolicy;
use lockstep_core::{StateMachine, inspect};
use lockstep_order_entry::credentials;
use lockstep_pipeline::questions;
use lockstep_record::{Kind, RECORD_HEADER_LENGTH};
use lockstep_runtime::{counters, event_log};
use lockstep_storage::snapshot::SnapshotRequest;
use lockstep_wire::soup::User;
use serde::Serialize;

pub type Reply = Result<serde_json::Value, Problem>;

pub(super) fn json(value: &impl Serialize) -> Reply {
    serde_json::to_value(value)
        .map_err(|e| Problem::new(ProblemCode::Unreported, format!("answer: {e}")))
}

impl CommandContext {
    /// Executes one command of the operator with this identity. Of a list, it returns the first page.
    pub async fn execute(&mut self, command: &Command, identity: &str) -> Outcome {
        self.execute_page(command, 0, identity).await.0
    }

    /// The same for the page of a list that follows the id `after`. Also returns the cursor of the next page.
    pub(super) async fn execute_page(
        &mut self,
        command: &Command,
        after: u32,
        identity: &str,
    ) -> (Outcome, Option<u32>) {
        match self.page(command, after, identity).await {
            Ok((value, next)) => (Outcome::Ok(value), next),
            Err(problem) => (Outcome::Error(problem), None),
        }
    }

    async fn page(
        &mut self,
        command: &Command,
        after: u32,
        identity: &str,
    ) -> Result<(serde_json::Value, Option<u32>), Problem> {
        fn listed<T: Serialize>(
            page: &Page<T>,
        ) -> Result<(serde_json::Value, Option<u32>), Problem> {
            Ok((json(&page.entries)?, page.next))
        }
        let queries = &self.queries;
        match command {
            Command::ShowFirms => listed(&views::firms(queries, after).await?),
            Command::ShowSessions => listed(&views::sessions(queries, after).await?),
            Command::ShowInstruments => listed(&views::instruments(queries, after).await?),
            Command::ShowPositions(asked) => {
                listed(&views::positions(queries, asked, after).await?)
            }
            Command::ShowStatistics(asked) => {
                listed(&views::statistics(queries, asked, after).await?)
            }
            Command::ShowCarriers => {
                let (view, next) = self.show_carriers(after).await?;
                Ok((json(&view)?, next))
            }
            _ => {
                let reply = self.reply(command, identity).await;
                self.unfinished.handle_reply(command, identity, &reply);
                Ok((reply?, None))
            }
        }
    }

    async fn reply(&mut self, command: &Command, identity: &str) -> Reply {
        self.check_leads(command)?;
        self.audit(command, identity).await?;
        let queries = &self.queries;
        match command {
            Command::ShowStatus => json(&self.status().await?),
            Command::ShowDay => json(&views::day(queries, &self.config.day, &self.schedule).await?),
            Command::ShowBounds => json(&views::bounds(queries).await?),
            Command::ShowCounters => json(&self.counters()?),
            Command::ShowBook(asked) => json(&views::book(queries, asked).await?),
            Command::ShowOrders(asked) => json(&views::orders(queries, asked).await?),
            Command::ShowFirm(asked) => json(&views::firm(queries, asked).await?),
            Command::ShowSession(asked) => json(&views::session(queries, asked).await?),
            Command::ShowInstrument(asked) => {
                json(&views::instrument(queries, &asked.symbol).await?)
            }
            Command::ShowTrade(asked) => json(&views::trade(queries, asked.match_number).await?),
            Command::ShowFeatures => json(&feature::all(queries).await?),
            Command::ShowFeatureMembers => json(&self.feature_members().await?),
            Command::ShowFeatureOrders(asked) => json(&self.feature_orders(&asked.name).await?),
            Command::ShowFeatureOperators => json(&feature::operators(queries).await?),
            Command::CheckFeature(wanted) => json(&self.check_feature(wanted, identity).await?),
            Command::ActivateFeature(_)
            | Command::RevertFeature(_)
            | Command::FinaliseFeature(_)
            | Command::ConfirmFeature(_)
            | Command::SetFeatureOperators(_) => self.change_feature(command, identity).await,
            Command::OpenDay => self.open_day(None, identity).await,
            Command::OpenDayOf(day) => self.open_day(Some(day.date), identity).await,
            Command::ReopenDay => self.reopen_day(identity).await,
            Command::CloseDay => self.close_day(identity).await,
            Command::CloseDayIn(asked) => self.close_day_in(asked, identity).await,
            Command::KeepDay => self.keep_day(identity).await,
            Command::Reload(asked) => json(&self.reload(asked.apply, identity).await?.bounded()),
            Command::TakeSnapshot => {
                let ticket = self.snapshots()?.ask();
                tracing::info!(ticket, identity, "a snapshot was asked for");
                json(&self.snapshot(ticket)?)
            }
            Command::ShowSnapshot(asked) => json(&self.snapshot(asked.ticket)?),
            Command::SetBypass(set) => self.set_bypass(*set, identity).await,
            Command::CapturePackets => self.capture_packets(identity).await,
            Command::ShowCluster => self.show_cluster().await,
            Command::AcceptLoss(asked) => self.accept_loss(asked.records, identity).await,
            Command::TransferLeadership(asked) => self.transfer_leadership(asked, identity).await,
            Command::SwitchSite(asked) => self.switch_site(asked.to, identity).await,
            Command::PromoteNode(asked) => self.promote(asked, identity).await,
            Command::ReplaceNode(asked) => self.join(Some(asked.node), asked.by, false).await,
            Command::AddNode(asked) => self.join(None, asked.node, asked.standby).await,
            Command::RemoveNode(asked) => self.remove_node(asked.node).await,
            Command::SetPolicy(asked) => self.set_policy(*asked, identity).await,
            Command::SkipPoison(asked) => self.skip_poison(asked.sequence, identity).await,
            other => self.carry_out(other, identity).await,
        }
    }

    /// Sends the records of a command to the log. Returns what became of each.
    pub(super) async fn log(
        &mut self,
        command: &Command,
        identity: &str,
    ) -> Result<Vec<Applied>, Problem> {
        let state = AskedState::new(&self.queries);
        let records = translate::records(command, &state).await;
        if state.has_failed() {
            return Err(views::timed_out());
        }
        Ok(self.apply(&records?.unwrap_or_default(), identity).await)
    }

    async fn carry_out(&mut self, command: &Command, identity: &str) -> Reply {
        if let Command::SetSchedule(set) = command {
            let checked = self.config.day.check_schedule(&set.schedule.schedule());
            checked.map_err(|what| Problem::new(ProblemCode::Malformed, what))?;
        }
        let applied = self.log(command, identity).await?;
        if applied
            .iter()
            .all(|record| record.outcome == RecordOutcome::Applied)
        {
            self.rename_login(command);
        }
        let commanded = Commanded {
            records: applied,
            ..Commanded::default()
        };
        let mut commanded = commanded.bounded();
        self.name_instruments(&mut commanded.records).await;
        json(&commanded)
    }

    /// Adds symbols to changes of the trading state. They have taken effect, so a failed lookup is no error.
    async fn name_instruments(&mut self, records: &mut [Applied]) {
        let ids: Vec<u32> = records.iter().filter_map(state_changed).collect();
        let mut symbols = views::symbols(&self.queries, &ids)
            .await
            .unwrap_or_default();
        for record in records {
            record.symbol = state_changed(record).and_then(|id| symbols.remove(&id));
        }
    }

    /// After a change of a session's user, lets the new user log in with the session's password.
    fn rename_login(&self, command: &Command) {
        if let Command::DefineSession(define) = command
            && let Some(user) = define.user.as_deref().and_then(|user| User::new(user).ok())
        {
            let counting = credentials::renamed(&self.passwords.all(), define.id, user);
            self.passwords.replace(counting);
        }
    }

    async fn status(&mut self) -> Result<StatusView, Problem> {
        struct Seen {
            term: u64,
            index: u64,
            sequence: u64,
            timestamp: u64,
            digest: u64,
            open_orders: u32,
            counters: lockstep_core::Counters,
            entry: inspect::EntryState,
            is_cancel_only: bool,
            grace_ns: u64,
            day: inspect::DayView,
        }
        let seen = self
            .queries
            .ask(None, |machine: &StateMachine, seen| {
                *seen = Some(Seen {
                    term: machine.last_term().0,
                    index: machine.last_index().0,
                    sequence: machine.last_sequence().0,
                    timestamp: machine.last_timestamp().0,
                    digest: machine.digest(),
                    open_orders: machine.open_order_count(),
                    counters: machine.counters(),
                    entry: machine.venue_entry(),
                    is_cancel_only: machine.is_cancel_only(),
                    grace_ns: machine.grace_period(),
                    day: machine.day(),
                });
            })
            .await;
        let seen = seen.flatten().ok_or_else(views::timed_out)?;
        let counts = views::counts(&self.queries).await?;
        let space = self.space.space();
        Ok(StatusView {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            pid: std::process::id(),
            data_directory: self.config.data.directory.display().to_string(),
            policy: match self.config.acknowledge.policy {
                // The configuration only says what a new group begins with.
                _ if self.group.is_some() => match self.status.may_write_late() {
                    true => "replicated".to_owned(),
                    false => "durable".to_owned(),
                },
                AcknowledgePolicy::Durable => "durable".to_owned(),
                AcknowledgePolicy::Local => "local".to_owned(),
                AcknowledgePolicy::Replicated => "replicated".to_owned(),
            },
            term: seen.term,
            index: seen.index,
            sequence: seen.sequence,
            timestamp: seen.timestamp,
            digest: format!("{:016x}", seen.digest),
            open_orders: seen.open_orders,
            firms: counts.firms,
            sessions: counts.sessions,
            sessions_connected: counts.sessions_connected,
            instruments: counts.instruments,
            stale: seen.counters.stale,
            refused: seen.counters.refused,
            silent: seen.counters.silent,
            entry: views::lower(seen.entry),
            is_cancel_only: seen.is_cancel_only,
            disk_free_bytes: space.map(|space| space.room.free),
            disk_days_left: space.and_then(|space| space.days_left),
            grace_ns: seen.grace_ns,
            clock_ahead_ns: self.clock_ahead_ns(),
            log_lines_lost: event_log::lost(),
            day: views::day_view(&seen.day, &self.config.day, &self.schedule),
        })
    }

    fn snapshots(&self) -> Result<&SnapshotRequest, Problem> {
        let none = || views::not_found("this node runs no agent `snapshot`".to_owned());
        self.snapshots.as_deref().ok_or_else(none)
    }

    /// The state of a requested snapshot. The node does not wait for it; the client asks again.
    fn snapshot(&self, ticket: u64) -> Result<SnapshotView, Problem> {
        let request = self.snapshots()?;
        let (state, index) = match request.result(ticket) {
            None => (SnapshotState::Waiting, 0),
            Some(Some(index)) => (SnapshotState::Taken, index),
            Some(None) => (SnapshotState::Failed, 0),
        };
        Ok(SnapshotView {
            ticket,
            state,
            index,
        })
    }

    fn counters(&self) -> Result<Vec<CounterView>, Problem> {
        let path = config::counters_file(&self.config);
        let values = counters::read_counters(&path)
            .map_err(|e| views::not_found(format!("{}: {e}", path.display())))?;
        let view = |c: counters::CounterValue| CounterView {
            id: c.id,
            name: c.name,
            value: c.value,
        };
        Ok(values.into_iter().map(view).collect())
    }

    /// Sends records to the log and returns the result of each.
    pub(super) async fn apply(&mut self, records: &[Vec<u8>], identity: &str) -> Vec<Applied> {
        let results = self.submitter.submit(records, identity).await;
        let mut all = Vec::with_capacity(results.len());
        for (record, result) in results {
            let reason = match result.and_then(|result| result.refusal) {
                Some(why) => Some(views::refusal_text(&self.queries, why).await),
                None => None,
            };
            all.push(applied(&record, result, reason));
        }
        all
    }
}

/// A record and its result, as the operator sees them.
fn applied(
    record: &[u8],
    result: Option<questions::RecordResult>,
    reason: Option<String>,
) -> Applied {
    Applied {
        kind: kind_name(record),
        sequence: result.map_or(0, |result| result.sequence.0),
        outcome: match (result, &reason) {
            (None, _) => RecordOutcome::Unknown,
            (Some(_), None) => RecordOutcome::Applied,
            (Some(_), Some(_)) => RecordOutcome::Refused,
        },
        reason,
        changes: Vec::new(),
        symbol: None,
        record: hex::encode(record),
    }
}

/// The instrument whose trading state a record sets. Its id is the first field of the body.
fn state_changed(record: &Applied) -> Option<u32> {
    let digits = record.record.get(2 * RECORD_HEADER_LENGTH..)?.get(..8)?;
    let id = u32::from_str_radix(digits, 16).ok()?.swap_bytes();
    (Kind::SET_INSTRUMENT_STATE.name() == Some(&*record.kind)).then_some(id)
}

pub(super) fn kind_of(record: &[u8]) -> Kind {
    match record {
        [_, _, _, _, low, high, ..] => Kind(u16::from_le_bytes([*low, *high])),
        _ => Kind(0),
    }
}

pub(super) fn kind_name(record: &[u8]) -> String {
    let kind = kind_of(record);
    kind.name()
        .map_or_else(|| format!("kind_{}", kind.0), str::to_owned)
}
