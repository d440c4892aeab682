//! Routes each command to its handler. A command that only appends records needs no entry here: see `translate.rs`.

use crate::admin::commands::{feature, rule, translate};
use crate::admin::context::CommandContext;
use crate::admin::engine_state::EngineState;
use crate::admin::records::{kind_name, kind_of, malformed};
use crate::admin::views;
use crate::admin::views::Page;
use lockstep_admin_api::protocol::{
    Applied, BackupView, Command, CommandResult, CounterView, DayView, LedgerFault, NodeRole, Outcome, Problem,
    ProblemCode, RecordOutcome, Reply, Scope, SetPosition, SetReferencePrice, SetState, SettleInstrument,
    SnapshotState, SnapshotView, State, StatusView,
};
use lockstep_config::AcknowledgementPolicy;
use lockstep_core::{StateMachine, inspect};
use lockstep_pipeline::queries;
use lockstep_record::event::Refusal;
use lockstep_record::{Kind, Term};
use lockstep_runtime::counters::CounterId;
use lockstep_runtime::{counters, event_log};
use lockstep_storage::snapshot::SnapshotRequest;

impl CommandContext {
    /// Executes one command under the operator's identity. For a list, returns the page after id `after`, and the
    /// cursor of the next page.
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

    async fn page(&mut self, command: &Command, after: u32, identity: &str) -> Result<(Reply, Option<u32>), Problem> {
        fn listed<T>(page: Page<T>) -> (Reply, Option<u32>)
        where
            Reply: From<Vec<T>>,
        {
            (page.entries.into(), page.next)
        }
        let queries = &self.queries;
        Ok(match command {
            Command::ShowBalances(show) => {
                let transfer = self.named_transfer(show).await?;
                let mut page = views::accounts(&self.queries, show, after).await?;
                if let Some(account) = page.entries.first_mut() {
                    account.transfer = transfer;
                }
                listed(page)
            }
            Command::ShowFirms => listed(views::firms(queries, after).await?),
            Command::ShowSessions => listed(views::sessions(queries, after).await?),
            Command::ShowInstruments => listed(views::instruments(queries, after).await?),
            Command::ShowPositions(show) => listed(views::positions(queries, show, after).await?),

            Command::ShowStatistics(show) => listed(views::statistics(queries, show, after).await?),
            Command::ShowRuleState(show) => listed(rule::state(queries, show, after).await?),
            Command::ExportDefinition => {
                let (page, next) = self.export_definition(after).await?;
                (page.into(), next)
            }
            Command::ShowBypass => {
                let (status, next) = self.show_bypass(after).await?;
                (status.into(), next)
            }
            _ => {
                let mut reply = self.reply(command, identity).await;
                if let Ok(Reply::Records(result)) = &mut reply
                    && (result.transfer.is_some()
                        || matches!(command, Command::DefineInstrument(_) | Command::ApplyDefinition(_)))
                {
                    result.notes.extend(self.warn_if_funds_are_volatile().await);
                }
                self.unfinished.handle_reply(command, identity, reply.as_ref().ok());
                (reply?, None)
            }
        })
    }

    async fn reply(&mut self, command: &Command, identity: &str) -> Result<Reply, Problem> {
        self.audit(command, identity).await?;
        self.check_suspension(command)?;
        if command.has_effect() {
            self.refresh_markers().await?;
        }
        let queries = &self.queries;
        Ok(match command {
            Command::ShowStatus => self.status().await?.into(),
            Command::ShowDay => {
                let day = views::last_day(queries).await?;
                self.day_view(&day).into()
            }
            Command::ShowCapacity => self.show_capacity().await?.into(),
            Command::ShowCounters => self.counters().into(),
            Command::ShowBook(show) => views::book(queries, show).await?.into(),
            Command::ShowOrders(show) => views::orders(queries, show).await?.into(),
            Command::ShowFirm(show) => views::firm(queries, show).await?.into(),
            Command::ShowSession(show) => views::session(queries, show).await?.into(),
            Command::ShowInstrument(show) => views::instrument(queries, &show.symbol).await?.into(),
            Command::ShowTrade(show) => views::trade(queries, show.match_number).await?.into(),
            Command::ShowFeatures => feature::all(queries).await?.into(),
            Command::ShowFeatureNodes => self.feature_nodes().await?.into(),
            Command::ShowFeatureOrders(show) => self.feature_orders(&show.name).await?.into(),
            Command::ShowFeatureOperators => feature::operators(queries).await?.into(),
            Command::CheckFeature(wanted) => self.check_feature(wanted, identity).await?.into(),
            Command::ActivateFeature(_)
            | Command::RevertFeature(_)
            | Command::FinaliseFeature(_)
            | Command::ConfirmFeature(_)
            | Command::SetFeatureOperators(_) => self.change_feature(command, identity).await?.into(),
            Command::DefineRule(define) => self.define_rule(define, identity).await?.into(),
            Command::SetRuleFields(set) => Box::pin(self.set_rule_fields(set, identity)).await?.into(),
            Command::ShowRules => rule::all(queries).await?.into(),
            Command::Enable(Scope { venue: true, session: None, firm: None }) => {
                let may_have_lost_data = self.ledger_fault() != Some(LedgerFault::Booked);
                let was_suspended = self.end_suspension(identity).await?;
                let mut result = self.append(command, identity).await?;
                if was_suspended {
                    result.notes.extend(self.halted_note().await);
                }
                if was_suspended && may_have_lost_data {
                    result.notes.extend(self.lost_firms_note().await);
                }
                result.into()
            }
            Command::Deposit(_) | Command::Withdraw(_) | Command::TransferBetween(_) | Command::BookDifference(_) => {
                self.transfer_funds(command, identity).await?.into()
            }
            Command::CancelTransfer(cancel) => self.cancel_transfer(cancel, identity).await?.into(),
            Command::Transfers(batch) => self.transfer_batch(batch, identity).await?.into(),
            Command::ShowWithdrawal(wanted) => self.show_withdrawal(wanted).await?.into(),
            Command::OpenDay(open) => self.open_day(open, identity).await?.into(),
            Command::ReopenDay => self.reopen_day(identity).await?.into(),
            Command::CloseDay => self.close_day(identity).await?.into(),
            Command::CloseDayIn(close) => self.close_day_in(close, identity).await?.into(),
            Command::KeepDay => self.keep_day(identity).await?.into(),
            Command::ApplyDefinition(apply) => self.apply_definition(apply, identity).await?.into(),
            Command::UploadDefinition(piece) => Reply::Empty(self.uploads.append(piece)?),
            Command::SetCapacity(set) => self.set_capacity(set, identity).await?.into(),
            Command::TakeSnapshot => {
                let ticket = self.snapshots()?.ask();
                tracing::info!(ticket, identity, "snapshot requested");
                self.snapshot(ticket)?.into()
            }
            Command::ShowSnapshot(show) => self.snapshot(show.ticket)?.into(),
            Command::RestartNode(restart) => self.restart_node(restart, identity)?.into(),
            Command::ShowRestart | Command::ShowLeaderRestart => self.show_restart().await?.into(),
            Command::TakeRestartTurn(turn) => Reply::Empty(self.take_restart_turn(turn, identity).await?),
            Command::ReturnRestartTurn(turn) => Reply::Empty(self.return_restart_turn(turn.node).await?),
            Command::ReportUpgrade(report) => self.report_upgrade(report, identity).await?.into(),
            Command::SetBypass(set) => self.set_bypass(set, identity).await?.into(),
            Command::CapturePackets => self.capture_packets(identity).await?.into(),
            Command::ShowCluster | Command::ShowLeaderView => self.show_cluster().await?.into(),
            Command::AcceptLoss(accept) => Reply::Empty(self.accept_loss(accept.records, identity).await?),
            Command::TransferLeadership(to) => self.transfer_leadership(to, identity).await?.into(),
            Command::SwitchSite(switch) => self.switch_site(*switch, identity).await?.into(),
            Command::PromoteNode(promote) => self.promote(promote, identity).await?.into(),
            Command::ReplaceNode(old) => self.join(Some(old.node), old.by, false).await?.into(),
            Command::AddNode(add) => self.join(None, add.node, add.standby).await?.into(),
            Command::RemoveNode(remove) => self.remove_node(remove.node).await?.into(),
            Command::SetPolicy(set) => self.set_policy(*set, identity).await?.into(),
            Command::SkipPoison(skip) => self.skip_poison(skip.sequence, identity).await?.into(),
            _ => match translate::state_change(command) {
                Some(set) => self.set_state(&set, identity).await?.bounded().into(),
                None => self.append(command, identity).await?.into(),
            },
        })
    }

    /// Appends the records of a command to the log, and returns the result of each.
    pub(crate) async fn log(&mut self, command: &Command, identity: &str) -> Result<Vec<Applied>, Problem> {
        if translate::merges_with_state(command) && self.submitter.has_records_in_flight() {
            let what = "an earlier command has timed out and may still take effect, and this one depends on its result";
            return Err(Problem::new(ProblemCode::TimedOut, what));
        }
        let state = EngineState::new(&self.queries);
        let records = translate::records(command, &state).await;
        if state.has_failed() {
            return Err(views::timed_out());
        }
        let unhandled = || malformed(format!("{} has no handler", command.declaration().variant));
        Ok(self.apply(&records?.ok_or_else(unhandled)?, identity).await)
    }

    async fn set_state(&mut self, set: &SetState, identity: &str) -> Result<CommandResult, Problem> {
        let state = EngineState::new(&self.queries);
        let selected = translate::set_state(set, &state).await;
        if state.has_failed() {
            return Err(views::timed_out());
        }
        let (ids, records) = selected?;
        if set.state == State::Halted {
            self.keep_halted(&ids).await?;
        } else if set.all {
            let may_uncross = views::may_uncross(&self.queries, &ids).await?;
            self.submitter.expect_uncrossings(may_uncross);
        }
        let mut records = self.apply(&records, identity).await;
        // The records have taken effect, so a failed lookup is not an error.
        let mut symbols = views::symbols(&self.queries, &ids).await.unwrap_or_default();
        for (record, id) in records.iter_mut().zip(&ids) {
            record.symbol = symbols.remove(id);
        }
        Ok(records.into())
    }

    async fn append(&mut self, command: &Command, identity: &str) -> Result<CommandResult, Problem> {
        if let Command::SetSchedule(set) = command {
            let checked = self.schedule.calendar().check_schedule(&set.schedule.schedule());
            checked.map_err(malformed)?;
        }
        let applied = self.log(command, identity).await?;
        let mut result = CommandResult::from(applied);
        if let Command::SetReferencePrice(SetReferencePrice { symbol, .. })
        | Command::SetPosition(SetPosition { symbol, .. })
        | Command::SettleInstrument(SettleInstrument { symbol, .. }) = command
            && let Ok(id) = views::find_instrument(&self.queries, symbol).await
            && let Some((definition, _)) = views::definition(&self.queries, id.0).await
        {
            let scale = definition.scale().to_bytes().map(u8::cast_signed);
            for record in &mut result.records {
                record.scale = Some(scale.to_vec());
            }
        }
        if let Command::DefineInstrument(define) = command {
            let mut id = define.id;
            let name = define.fields.name.as_ref().filter(|_| id.is_none());
            if let Some(symbol) = define.symbol.as_ref().or(name)
                && let Ok(found) = views::find_instrument(&self.queries, symbol).await
            {
                views::name_in_event_log(&self.queries, &[found.0]).await;
                id = Some(found.0);
            }
            if let Some(id) = id.filter(|_| result.count(RecordOutcome::Applied) != 0)
                && let Some((definition, limits)) = views::definition(&self.queries, id).await
            {
                result.notes.push(definition.range_text(limits));
                if definition.is_unfunded_spot()
                    && crate::admin::commands::apply::read_settings(&self.queries)
                        .await
                        .is_ok_and(|it| it.features.funds)
                {
                    result.notes.push("it is not funded: firms can trade it without a balance".to_owned());
                }
            }
            let warning = views::collar_warning(&self.queries, Vec::from_iter(id)).await;
            result.notes.extend(warning);
        }
        Ok(result)
    }

    async fn status(&mut self) -> Result<StatusView, Problem> {
        let summary =
            self.queries.ask(None, |machine: &StateMachine, summary| *summary = Some(Summary::of(machine))).await;
        let summary = summary.flatten().ok_or_else(views::timed_out)?;
        let counts = views::counts(&self.queries).await?;
        let space = self.space.space();
        let (node, role) = if self.cluster.is_some() {
            let consensus = self.cluster_status().await?.consensus;
            (consensus.node.0, crate::admin::node::cluster::role(consensus.role))
        } else {
            (0, NodeRole::Leader)
        };
        Ok(StatusView {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            pid: std::process::id(),
            node,
            role,
            partition: self.config.cluster.partition,
            data_directory: self.config.data.directory.display().to_string(),
            policy: self.policy_name().to_owned(),
            term: summary.term.0,
            index: summary.index,
            sequence: summary.sequence,
            timestamp: summary.timestamp,
            digest: format!("{:016x}", summary.digest),
            open_orders: summary.open_orders,
            removing_orders: summary.removing_orders,
            firms: counts.firms,
            sessions: counts.sessions,
            sessions_connected: counts.sessions_connected,
            sessions_through_gateway: counts.sessions_through_gateway,
            instruments: counts.instruments,
            contracts_unsettled: counts.contracts_unsettled,
            obstructed: counts.obstructed(),
            stale: summary.counters.stale,
            refused: summary.counters.refused,
            silent: summary.counters.silent,
            entry: views::lower(summary.entry),
            is_cancel_only: summary.is_cancel_only,
            suspended: self.status.suspension.is_suspended(),
            ledger_fault: self.ledger_fault(),
            cancel_only_until: summary.cancel_only_until,
            disk_free_bytes: space.map(|space| space.disk.free),
            disk_days_left: space.and_then(|space| space.days_left),
            grace_ns: summary.grace_ns,
            clock_ahead_ns: self.clock_ahead_ns(),
            log_lines_lost: event_log::lost(),
            day: self.day_view(&summary.day),
            feed: self.config.feed.as_ref().and_then(|config| {
                let status = &self.status;
                let now_ns = self.platform.monotonic_ns();
                status.feed.view(config, status.commit_index().0, now_ns)
            }),
            backup: Some(self.backup_view()),
        })
    }

    /// The acknowledgement policy in force.
    fn policy_name(&self) -> &'static str {
        if self.cluster.is_some() {
            // The configuration only sets a new cluster's initial policy.
            return if self.status.may_defer_writes() { "replicated" } else { "durable" };
        }
        match self.config.acknowledge.policy {
            AcknowledgementPolicy::Durable => "durable",
            AcknowledgementPolicy::Local => "local",
            AcknowledgementPolicy::Replicated => "replicated",
        }
    }

    pub(crate) fn backup_view(&self) -> BackupView {
        // An optional metric without a series reads as `u64::MAX`.
        let value = |id| Some(self.counters.counter(id).get()).filter(|value| *value != u64::MAX);
        let sequence = value(CounterId::BackupSequence);
        let applied = value(CounterId::AppliedSequence);
        let lag_records = match (sequence, applied) {
            // The backup does not wait for the engine, so it can be ahead.
            (Some(sequence), Some(applied)) => applied.saturating_sub(sequence),
            _ => 0,
        };
        BackupView { sequence, lag_records }
    }

    /// The leader shows the schedule on which it acts. That of another node does not follow the day.
    fn day_view(&self, day: &inspect::DayView) -> DayView {
        if self.status.leading().is_some() {
            views::day_view(day, &self.schedule)
        } else {
            views::day_view(day, &self.schedule.for_state(day.open, day.date))
        }
    }

    fn snapshots(&self) -> Result<&SnapshotRequest, Problem> {
        let none = || views::not_found("the `snapshot` agent is not running on this node".to_owned());
        self.snapshots.as_deref().ok_or_else(none)
    }

    /// The state of a requested snapshot. Does not wait: the client polls.
    fn snapshot(&self, ticket: u64) -> Result<SnapshotView, Problem> {
        let request = self.snapshots()?;
        let (state, index) = match request.result(ticket) {
            None => (SnapshotState::Waiting, 0),
            Some(Some(index)) => (SnapshotState::Taken, index),
            Some(None) => (SnapshotState::Failed, 0),
        };
        Ok(SnapshotView { ticket, state, index })
    }

    fn counters(&self) -> Vec<CounterView> {
        let values = self.counters.sample().values();
        let view =
            |c: counters::CounterValue| CounterView { id: c.id, name: c.name, value: c.value, decimals: c.decimals };
        values.into_iter().map(view).collect()
    }

    /// Sends records to the log and returns the result of each.
    pub(crate) async fn apply(&mut self, records: &[Vec<u8>], identity: &str) -> Vec<Applied> {
        self.apply_with_refusals(records, identity).await.into_iter().map(|(applied, _)| applied).collect()
    }

    /// Like [`Self::apply`], for a caller that depends on the reason of a refusal.
    pub(crate) async fn apply_with_refusals(
        &mut self,
        records: &[Vec<u8>],
        identity: &str,
    ) -> Vec<(Applied, Option<Refusal>)> {
        let results = self.submitter.submit(records, identity).await;
        // A new password or calendar is in effect before the operator gets the reply.
        if results.iter().all(|(_, result)| result.is_some()) {
            self.follow_state().await;
        }
        let mut all = Vec::with_capacity(results.len());
        for (record, result) in results {
            let refusal = result.and_then(|result| result.refusal);
            let reason = match refusal {
                Some(why) => Some(views::refusal_text(&self.queries, why).await),
                None => None,
            };
            all.push((applied(&record, result, reason), refusal));
        }
        all
    }
}

/// What `show_status` copies from the state in one query.
struct Summary {
    term: Term,
    index: u64,
    sequence: u64,
    timestamp: u64,
    digest: u64,
    open_orders: u32,
    removing_orders: bool,
    counters: lockstep_core::Counters,
    entry: inspect::EntryState,
    is_cancel_only: bool,
    cancel_only_until: Option<u64>,
    grace_ns: u64,
    day: inspect::DayView,
}

impl Summary {
    fn of(machine: &StateMachine) -> Self {
        Self {
            term: machine.last_term(),
            index: machine.last_index().0,
            sequence: machine.last_sequence().0,
            timestamp: machine.last_timestamp().0,
            digest: machine.digest(),
            open_orders: machine.open_order_count(),
            removing_orders: machine.is_removing_orders(),
            counters: machine.counters(),
            entry: machine.venue_entry(),
            is_cancel_only: machine.is_cancel_only(),
            cancel_only_until: machine.cancel_only_until().map(|until| until.0),
            grace_ns: machine.grace_period(),
            day: machine.day(),
        }
    }
}

/// A record and its result, as the operator sees them.
fn applied(record: &[u8], result: Option<queries::RecordResult>, reason: Option<String>) -> Applied {
    // A delisting, a roll and a disconnect cancel in slices, which continue after the result.
    let at_once = [Kind::SET_ENTRY_STATE, Kind::OPERATOR_MASS_CANCEL, Kind::DAY_CLOSE, Kind::SET_REFERENCE_PRICE];
    let cancels_at_once = at_once.contains(&kind_of(record));
    Applied {
        kind: kind_name(record),
        sequence: result.map_or(0, |result| result.sequence.0),
        outcome: match (result, &reason) {
            (None, _) => RecordOutcome::Unknown,
            (Some(_), None) => RecordOutcome::Applied,
            (Some(_), Some(_)) => RecordOutcome::Refused,
        },
        reason,
        symbol: None,
        scale: None,
        orders_canceled: match result {
            Some(result) if cancels_at_once && result.refusal.is_none() => result.orders_canceled,
            _ => None,
        },
        record: hex::encode(lockstep_config::definition::redacted(record)),
    }
}
