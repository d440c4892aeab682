//! Applies a definition file that an operator has sent, and exports the venue's definition (decision 0070).

use crate::admin::context::CommandContext;
use crate::admin::records::{malformed, refused};
use crate::admin::views;
use lockstep_admin_api::protocol::{
    Applied, ApplyDefinition, CommandResult, Difference, ExportedDefinition, Problem, ProblemCode, RecordOutcome,
};
use lockstep_config::proposals::{self, Export, Firm, Instrument, Plan, Session, Settings, VenueDefinition};
use lockstep_config::{DefinitionFile, Invalid};
use lockstep_core::StateMachine;
use lockstep_pipeline::queries::{EngineQueries, PAGE_SCAN};
use lockstep_record::Sequence;
use lockstep_runtime::notation::escaped;

/// The text in one page of an export, in bytes.
const EXPORT_PAGE_BYTES: usize = 1 << 20;
/// The number of changes of one command that the event log lists, and of ranges in its reply. The journal has all.
const LOGGED_MAX: usize = 100;

impl CommandContext {
    /// Reports how the file differs from the venue and, unless it is a dry run, applies all of it or nothing.
    pub(crate) async fn apply_definition(
        &mut self,
        request: &ApplyDefinition,
        identity: &str,
    ) -> Result<CommandResult, Problem> {
        let text = match (&request.text, &request.upload) {
            (Some(text), None) => text.expose().to_owned(),
            (None, Some(sha256)) => self.uploads.text(sha256)?,
            _ => return Err(malformed("specify exactly one of `text` and `upload`")),
        };
        let in_file = |why: &str| format!("{}: {}", escaped(&request.file), why.trim_end());
        let invalid = |why: String| {
            let what = format!("{}. Nothing was changed", in_file(&why));
            Problem::new(ProblemCode::Configuration, what)
        };
        let file = DefinitionFile::parse(&text).map_err(|why| invalid(why.to_string()))?;
        let venue = read_definition(&self.queries).await?;
        let plan = proposals::plan(&file, &venue, request.prune);
        let mut plan = plan.map_err(|why| invalid(why.in_text(&text)))?;
        let checked = plan.check_features(&venue.settings.features);
        checked.map_err(|why| refused(format!("{}. Nothing was changed", in_file(&why.in_text(&text)))))?;
        self.check_capacity(&plan.bounds, &plan.risk_bounds).await?;
        if let Some(calendar) = &file.day {
            let (schedule, notes) = self.with_calendar(calendar).await?;
            if schedule.is_left_open() {
                plan.keep_day_times();
            }
            plan.notes.extend(notes);
        }
        let difference = Difference::new(plan.revision.0, plan.changes());
        let differs_from_dry_run = request.digest.is_some() && request.digest != difference.digest;
        if differs_from_dry_run && !plan.is_empty() {
            return Err(refused(in_file(
                "its difference from the venue has changed since it was shown. Nothing was changed; repeat the command",
            )));
        }
        let mut result =
            CommandResult { difference: Some(difference), notes: plan.notes.clone(), ..CommandResult::default() };
        result.notes.extend(plan.ranges.values().take(LOGGED_MAX).cloned());
        if plan.ranges.len() > LOGGED_MAX {
            let more = plan.ranges.len() - LOGGED_MAX;
            result.notes.push(format!("`lockstep admin show instrument` has the ranges of {more} more instruments"));
        }
        result.notes.extend(plan.warning.clone());
        if !request.dry_run && !plan.is_empty() {
            // The state machine decides whether the operator's revision is stale.
            plan.revision = request.revision.map_or(plan.revision, Sequence);
            let locate = |why: Invalid| in_file(&why.in_text(&text));
            let capacities = (&venue.settings.bounds, &venue.settings.risk_bounds);
            let _memory = self.prefault(capacities, (&plan.bounds, &plan.risk_bounds)).await;
            result.records = vec![self.commit(&plan, identity, locate).await];
            let ids = changed_instruments(&plan);
            result.notes.extend(views::collar_warning(&self.queries, ids).await);
        }
        Ok(result)
    }

    /// Stages and commits a plan. Returns the result of the commit; a refusal names the entry that caused it.
    async fn commit(&mut self, plan: &Plan, identity: &str, locate: impl FnOnce(Invalid) -> String) -> Applied {
        let mut staged = self.apply(&plan.staged(), identity).await;
        let mut commit = staged.pop().expect("a plan with changes has a commit");
        if commit.outcome == RecordOutcome::Applied {
            log_changes(&self.queries, plan, commit.sequence).await;
        } else if let Some(reason) = commit.reason.take() {
            let position = self.queries.ask(None, |machine: &StateMachine, position| {
                *position = machine.refused_definition();
            });
            commit.reason = Some(match position.await.flatten() {
                Some(position) => locate(plan.refused(position, &reason)),
                // If staging failed, the commit only reports that records are missing.
                None => staged.into_iter().find_map(|it| it.reason).unwrap_or(reason),
            });
        }
        commit
    }

    /// The page of the export that begins at the byte `offset`, and the offset of the next one.
    pub(crate) async fn export_definition(
        &mut self,
        offset: u32,
    ) -> Result<(ExportedDefinition, Option<u32>), Problem> {
        // Later pages come from the first one's copy. Otherwise every sign-up would tear a long export.
        let mut export = match self.export.take() {
            Some(export) if offset != 0 => export,
            _ => Box::new(Export::new(read_definition(&self.queries).await?)),
        };
        let revision = export.revision().0;
        // Other commands wait meanwhile, so only this page is rendered.
        let text = export.render_beyond(offset as usize + EXPORT_PAGE_BYTES);
        // The offset may be from another revision; the client detects that.
        let start = text.floor_char_boundary(offset as usize);
        let end = text.floor_char_boundary(start + EXPORT_PAGE_BYTES);
        let page = ExportedDefinition { revision, text: text[start..end].to_owned(), is_torn: false };
        if end == text.len() {
            return Ok((page, None));
        }
        self.export = Some(export);
        Ok((page, Some(end as u32)))
    }
}

fn changed_instruments(plan: &Plan) -> Vec<u32> {
    let instruments = plan.changes().filter(|it| it.section == "instrument");
    instruments.filter_map(|it| it.id).collect()
}

/// Reports an applied plan in the event log, and registers its symbols there.
pub(super) async fn log_changes(queries: &EngineQueries, plan: &Plan, sequence: u64) {
    views::name_in_event_log(queries, &changed_instruments(plan)).await;
    if let Some(warning) = &plan.warning {
        tracing::warn!(sequence, "{warning}");
    }
    for change in plan.changes().take(LOGGED_MAX) {
        let kind = views::lower(change.kind);
        let fields = change.fields.join(", ");
        let instrument = change.id.filter(|_| change.section == "instrument");
        let range = instrument.and_then(|id| plan.ranges.get(&id));
        tracing::info!(
            sequence,
            kind,
            entry = change.title(),
            fields,
            range = range.map(String::as_str),
            "definition changed"
        );
    }
}

/// Copies the definition from the engine, in many small queries. Fails if it changes meanwhile, as it can on a
/// follower.
pub(crate) async fn read_definition(queries: &EngineQueries) -> Result<VenueDefinition, Problem> {
    let settings = read_settings(queries).await?;
    let bounds = settings.bounds;
    let read = |machine: &StateMachine, all: &mut Vec<_>| all.extend(machine.precisions());
    let precisions = queries.ask(Vec::with_capacity(lockstep_core::ASSETS_MAX as usize), read).await;
    let mut venue = VenueDefinition {
        settings,
        precisions: precisions.ok_or_else(views::timed_out)?,
        firms: read_all(queries, bounds.firms_max, Firm::of).await?,
        sessions: read_all(queries, bounds.sessions_max, Session::of).await?,
        instruments: read_all(queries, bounds.instruments_max, Instrument::at).await?,
    };
    venue.instruments.sort_by_key(Instrument::id);
    if read_settings(queries).await?.revision != settings.revision {
        let what =
            "the venue's definition changed while it was being read; repeat the command, on the leader if that recurs";
        return Err(Problem::new(ProblemCode::Refused, what));
    }
    Ok(venue)
}

pub(crate) async fn read_settings(queries: &EngineQueries) -> Result<Settings, Problem> {
    let settings = queries.ask(None, |machine: &StateMachine, settings| {
        *settings = Some(Settings::of(machine));
    });
    settings.await.flatten().ok_or_else(views::timed_out)
}

/// Reads the entries with the ids 1 to `last`. Each query copies more entries than that of a list, because other
/// commands wait until all are read.
async fn read_all<R: Send + Copy + 'static>(
    queries: &EngineQueries,
    last: u32,
    read: fn(&StateMachine, u32) -> Option<R>,
) -> Result<Vec<R>, Problem> {
    let mut all = Vec::new();
    for first in (1..=last).step_by(PAGE_SCAN as usize) {
        let ids = first..=last.min(first + PAGE_SCAN - 1);
        let copy = move |machine: &StateMachine, id, page: &mut Vec<R>| page.extend(read(machine, id));
        all.extend(views::scan(queries, ids, Vec::with_capacity(PAGE_SCAN as usize), copy).await?);
    }
    Ok(all)
}
