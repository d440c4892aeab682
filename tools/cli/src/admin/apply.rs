//! `lockstep admin apply` and `lockstep admin export`: the venue's definition as a file.

use super::connection::NodeConnection;
use super::{ClientOptions, confirm, print, table, with_verification_hint};
use crate::output;
use clap::Args;
use lockstep_admin_api::protocol::{
    ApplyDefinition, ChangeKind, Command, CommandResult, DEFINITION_LENGTH_MAX, Difference, ExportedDefinition,
    RecordOutcome,
};
use lockstep_config::DefinitionFile;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::escaped;
use std::io::Read;
use std::path::PathBuf;

#[derive(Args)]
pub struct ApplyArguments {
    /// A file with the venue's definition, such as the output of `export`, or a whole configuration file
    file: PathBuf,
    /// Show the difference and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Retire the instruments that the file omits, and remove the passwords of the sessions that it omits
    #[arg(long)]
    prune: bool,
    /// Apply the changes only if the venue still has the revision that a dry run showed
    #[arg(long, value_name = "N", conflicts_with = "dry_run")]
    revision: Option<u64>,
}

impl ApplyArguments {
    pub fn run(&self, options: &ClientOptions, connection: &mut NodeConnection<'_>) -> Result<(), Fatal> {
        let (request, uploads) = ApplyDefinition::new(&self.file.to_string_lossy(), &self.read()?);
        for upload in uploads {
            connection.execute(Command::UploadDefinition(upload))?;
        }
        let request = ApplyDefinition { prune: self.prune, ..request };
        let dry_run = ApplyDefinition { dry_run: true, ..request.clone() };
        let shown: CommandResult = connection.view(Command::ApplyDefinition(dry_run))?;
        let difference = shown.difference.clone().unwrap_or_default();
        let text = describe(&difference, &shown.notes);
        if self.dry_run || difference.count() == 0 {
            return print(options, &shown, || text);
        }
        if !options.json {
            output::print(&text)?;
        } else if !options.yes {
            output::print_error(format_args!("{}", text.trim_end()));
        }
        if !options.yes {
            // The operator may take longer than the node's idle timeout.
            connection.disconnect();
            confirm::confirm_changes()?;
        }
        let revision = match self.revision {
            Some(revision) => Some(revision),
            // A leader of release 0.3.0 sends no digest, so the dry run's revision detects concurrent changes.
            None if difference.digest.is_none() => Some(difference.revision),
            None => None,
        };
        let command = Command::ApplyDefinition(ApplyDefinition { revision, digest: difference.digest, ..request });
        let hint = with_verification_hint(&command);
        let result: CommandResult = connection.view(command).map_err(&hint)?;
        let is_applied = result.count(RecordOutcome::Applied) != 0;
        if is_applied
            && !options.json
            && let Some(applied) = &result.difference
            && applied.changes != difference.changes
        {
            output::print(&format!("some of these ids were taken meanwhile, so instead:\n{}", describe(applied, &[])))?;
        }
        // Some warnings depend on the state after the change, so the preview did not have them.
        let warnings = result.notes.iter().filter(|note| note.starts_with("warning:") && !shown.notes.contains(note));
        print(options, &result, || warnings.fold(outcome(&result), |text, warning| text + warning + "\n"))?;
        table::verdict(&result).map_err(hint)
    }

    /// Reads the file, and checks what does not depend on the venue.
    fn read(&self) -> Result<String, Fatal> {
        let invalid = |why: String| {
            let path = self.file.to_string_lossy();
            let what = format!("admin: {}: {}. Nothing was changed", escaped(&path), why.trim_end());
            Fatal::new(ExitCode::Configuration, what)
        };
        let mut text = String::new();
        let file = std::fs::File::open(&self.file).map(|it| it.take(DEFINITION_LENGTH_MAX as u64 + 1));
        let length = file.and_then(|mut file| file.read_to_string(&mut text));
        if length.map_err(|e| invalid(e.to_string()))? > DEFINITION_LENGTH_MAX {
            return Err(invalid(format!("longer than the limit of {DEFINITION_LENGTH_MAX} bytes: split it")));
        }
        if DefinitionFile::parse(&text).map_err(|why| invalid(why.to_string()))?.has_node_settings() {
            output::print_error(format_args!(
                "lockstep: only the venue's definition is compared; a node reads its own settings when it starts"
            ));
        }
        Ok(text)
    }
}

fn describe(difference: &Difference, notes: &[String]) -> String {
    let mut text = String::new();
    for change in &difference.changes {
        let (verb, effect) = match (change.kind, change.section.as_str()) {
            (ChangeKind::Add, _) => ("add", ""),
            (ChangeKind::Change, _) => ("change", ""),
            (ChangeKind::Remove, "session") => {
                ("remove", ": it is disconnected and loses its password, which an export does not restore")
            }
            (ChangeKind::Remove, _) => ("remove", ": it is retired and its orders are cancelled"),
        };
        text += &format!("{verb} {}{effect}\n", escaped(&change.title()));
        for field in &change.fields {
            text += &format!("    {}\n", escaped(field));
        }
    }
    let unlisted = (difference.count() as usize).saturating_sub(difference.changes.len());
    if unlisted != 0 {
        text += &format!("{unlisted} more changes are not listed\n");
    }
    for note in notes {
        text += &format!("note: {}\n", escaped(note));
    }
    if difference.count() == 0 {
        return text + "no changes\n";
    }
    let Difference { revision, added, changed, removed, .. } = difference;
    text + &format!("{added} to add, {changed} to change, {removed} to remove, at revision {revision}\n")
}

/// The result of the commit.
fn outcome(result: &CommandResult) -> String {
    let Some(commit) = result.records.last() else {
        return "no changes: the venue already matches the file\n".to_owned();
    };
    match commit.outcome {
        RecordOutcome::Applied => format!("applied: the venue has revision {}\n", commit.sequence),
        RecordOutcome::Refused => {
            let why = escaped(commit.reason.as_deref().unwrap_or_default());
            format!("refused: {why}. Nothing was changed\n")
        }
        _ => "unknown: either all changes take effect or none\n".to_owned(),
    }
}

pub fn export(options: &ClientOptions, connection: &mut NodeConnection<'_>) -> Result<(), Fatal> {
    let export: ExportedDefinition = connection.view(Command::ExportDefinition)?;
    if export.is_torn {
        let what = "admin: the venue's definition changed during the export; repeat the command";
        return Err(Fatal::new(ExitCode::CheckFailed, what));
    }
    print(options, &export, || export.text.clone())
}
