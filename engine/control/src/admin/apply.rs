//! Applies a definition file that an operator has sent, and exports the venue's definition (decision 0070).

use super::context::CommandContext;
use super::records::malformed;
use super::views::{self, Page};
use lockstep_api::admin::protocol::{
    Applied, ApplyDefinition, CommandResult, DEFINITION_LENGTH_MAX, Difference, ExportedDefinition,
    Problem, ProblemCode, RecordOutcome, UploadDefinition, upload_name,
};
use lockstep_api::config::{DefinitionFile, Invalid};
use lockstep_api::proposals::{self, Firm, Instrument, Plan, Session, Settings, VenueDefinition};
use lockstep_core::StateMachine;
use lockstep_pipeline::queries::EngineQueries;
use lockstep_record::Sequence;
use lockstep_runtime::event_log;
use lockstep_runtime::notation::escaped;
use std::collections::VecDeque;

/// The number of uploaded files that a node retains. A further one replaces the oldest.
const UPLOADS_MAX: usize = 2;
/// The text in one page of an export, in bytes.
const EXPORT_PAGE_BYTES: usize = 1 << 20;
/// The number of changes of one command that the event log lists. The journal has all.
const LOGGED_MAX: usize = 100;

impl CommandContext {
    /// Reports how the file differs from the venue and, unless it is a dry run, applies all of it or nothing.
    pub(super) async fn apply_definition(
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
        let file = DefinitionFile::parse(&text).map_err(invalid)?;
        let venue = read_definition(&self.queries).await?;
        let plan = proposals::plan(&file, &venue, request.prune);
        let mut plan = plan.map_err(|why| invalid(why.in_text(&text)))?;
        self.check_capacity(&plan.bounds, &plan.risk_bounds).await?;
        if let Some(calendar) = &file.day {
            let (schedule, notes) = self.with_calendar(calendar).await?;
            if schedule.is_left_open() {
                plan.keep_day_times();
            }
            plan.notes.extend(notes);
        }
        let mut result = CommandResult {
            difference: Some(Difference::new(plan.revision.0, plan.changes())),
            notes: plan.notes.clone(),
            ..CommandResult::default()
        };
        if !request.dry_run && !plan.is_empty() {
            // The state machine decides whether the operator's revision is stale.
            plan.revision = request.revision.map_or(plan.revision, Sequence);
            let locate = |why: Invalid| in_file(&why.in_text(&text));
            result.records = vec![self.commit(&plan, identity, locate).await];
            let instruments = plan.changes().filter(|it| it.section == "instrument");
            let ids = instruments.filter_map(|it| it.id).collect();
            result
                .notes
                .extend(views::collar_warning(&self.queries, ids).await);
        }
        Ok(result)
    }

    /// Stages and commits a plan. Returns the result of the commit; a refusal names the entry that caused it.
    async fn commit(
        &mut self,
        plan: &Plan,
        identity: &str,
        locate: impl FnOnce(Invalid) -> String,
    ) -> Applied {
        let mut staged = self.apply(&plan.staged(), identity).await;
        let mut commit = staged.pop().expect("a plan with changes has a commit");
        if commit.outcome == RecordOutcome::Applied {
            log_changes(plan, commit.sequence);
        } else if let Some(reason) = commit.reason.take() {
            let position = self.queries.ask(None, |machine: &StateMachine, position| {
                *position = machine.refused_definition();
            });
            commit.reason = Some(match position.await.flatten() {
                Some(position) => locate(plan.refused(position, &reason)),
                // If staging failed, the commit only reports that records are missing.
                None => staged
                    .into_iter()
                    .find_map(|it| it.reason)
                    .unwrap_or(reason),
            });
        }
        commit
    }

    /// The page of the export that begins at the byte `offset`, and the offset of the next one.
    pub(super) async fn export_definition(
        &mut self,
        offset: u32,
    ) -> Result<(ExportedDefinition, Option<u32>), Problem> {
        let venue = read_definition(&self.queries).await?;
        let text = venue.export();
        // The offset may be from another revision; the client detects that.
        let start = text.floor_char_boundary(offset as usize);
        let end = text.floor_char_boundary(start + EXPORT_PAGE_BYTES);
        let page = ExportedDefinition {
            revision: venue.settings.revision.0,
            text: text[start..end].to_owned(),
            is_torn: false,
        };
        Ok((page, (end < text.len()).then_some(end as u32)))
    }
}

/// Reports an applied plan in the event log, and registers its symbols there.
pub(super) fn log_changes(plan: &Plan, sequence: u64) {
    let instruments = plan.changes().filter(|it| it.section == "instrument");
    let symbols = instruments.filter_map(|it| it.id.zip(it.name.clone()));
    event_log::name_instruments(symbols.collect());
    for change in plan.changes().take(LOGGED_MAX) {
        let (kind, fields) = (views::lower(change.kind), change.fields.join(", "));
        tracing::info!(
            sequence,
            kind,
            entry = change.title(),
            fields,
            "definition changed"
        );
    }
}

/// Copies the definition from the engine, in many small queries. Fails if it changes meanwhile, as it can on a follower.
pub(super) async fn read_definition(queries: &EngineQueries) -> Result<VenueDefinition, Problem> {
    let settings = read_settings(queries).await?;
    let bounds = settings.bounds;
    let venue = VenueDefinition {
        settings,
        firms: read_all(queries, bounds.firms_max, Firm::of).await?,
        sessions: read_all(queries, bounds.sessions_max, Session::of).await?,
        instruments: read_all(queries, bounds.instruments_max, Instrument::of).await?,
    };
    if read_settings(queries).await?.revision != settings.revision {
        let what = "the venue's definition changed while it was being read; repeat the command";
        return Err(Problem::new(ProblemCode::Refused, what));
    }
    Ok(venue)
}

pub(super) async fn read_settings(queries: &EngineQueries) -> Result<Settings, Problem> {
    let settings = queries.ask(None, |machine: &StateMachine, settings| {
        *settings = Some(Settings::of(machine));
    });
    settings.await.flatten().ok_or_else(views::timed_out)
}

async fn read_all<R: Send + Copy + 'static>(
    queries: &EngineQueries,
    last: u32,
    read: fn(&StateMachine, u32) -> Option<R>,
) -> Result<Vec<R>, Problem> {
    let (mut all, mut cursor) = (Vec::new(), Some(0));
    while let Some(after) = cursor {
        let Page { entries, next } = views::by_id(queries, (after, last), read).await?;
        all.extend(entries);
        cursor = next;
    }
    Ok(all)
}

/// Definition files that are too long for one request, by their SHA-256, oldest first.
#[derive(Default)]
pub struct Uploads(VecDeque<(String, String)>);

/// Omits the texts, which contain password hashes.
impl std::fmt::Debug for Uploads {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Uploads").field(&self.0.len()).finish()
    }
}

impl Uploads {
    /// Appends a piece. One that has arrived before is ignored, so that a request can be repeated.
    pub(super) fn append(&mut self, piece: &UploadDefinition) -> Result<(), Problem> {
        let (offset, added) = (piece.offset as usize, piece.text.expose());
        if offset + added.len() > DEFINITION_LENGTH_MAX {
            return Err(malformed(format!(
                "the file is longer than the limit of {DEFINITION_LENGTH_MAX} bytes: split it"
            )));
        }
        match self.0.iter_mut().find(|(name, _)| *name == piece.sha256) {
            Some((_, text)) if offset == text.len() => text.push_str(added),
            Some((_, text)) if offset + added.len() <= text.len() => {}
            None if offset == 0 => {
                if self.0.len() == UPLOADS_MAX {
                    self.0.pop_front();
                }
                self.0.push_back((piece.sha256.clone(), added.to_owned()));
            }
            _ => return Err(self.discard(&piece.sha256)),
        }
        Ok(())
    }

    fn text(&mut self, sha256: &str) -> Result<String, Problem> {
        match self.0.iter().find(|(name, _)| name == sha256) {
            Some((_, text)) if upload_name(text) == sha256 => Ok(text.clone()),
            _ => Err(self.discard(sha256)),
        }
    }

    fn discard(&mut self, sha256: &str) -> Problem {
        self.0.retain(|(name, _)| name != sha256);
        views::not_found(
            "the leader does not have the whole file: the leader has changed, or other uploads have replaced it. \
             Nothing was changed; repeat the command",
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uploads_are_verified_repeatable_and_bounded() {
        let file = |line: &str| {
            let text = line.repeat(20_000);
            let (request, pieces) = ApplyDefinition::new("venue.toml", &text);
            (text, request.upload.unwrap(), pieces)
        };
        let (text, name, pieces) = file("# é\n");
        let mut uploads = Uploads::default();
        uploads.append(&pieces[0]).unwrap();
        assert!(uploads.append(&pieces[2]).is_err(), "a piece is missing");
        uploads.append(&pieces[0]).unwrap();
        assert!(uploads.text(&name).is_err(), "the end is missing");
        for piece in pieces.iter().flat_map(|piece| [piece, piece]) {
            uploads.append(piece).unwrap();
        }
        assert!(uploads.text(&name) == Ok(text));
        for other in ["# a\n", "# b\n"] {
            uploads.append(&file(other).2[0]).unwrap();
        }
        assert!(uploads.text(&name).is_err(), "it was replaced");
        let beyond = UploadDefinition {
            offset: DEFINITION_LENGTH_MAX as u32,
            ..pieces[0].clone()
        };
        assert_eq!(
            uploads.append(&beyond).unwrap_err().code,
            ProblemCode::Malformed
        );
    }
}
