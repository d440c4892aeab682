//! Startup handling of a record that aborted the last run (`lockstep_pipeline::poison`).

use lockstep_journal::directory::{AcknowledgementPolicy, HardStateLoad, JournalDirectory, JournalMeta, OpenOptions};
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::recovery::CommitMode;
use lockstep_journal::storage::Storage;
use lockstep_journal::{BootId, LogTail};
use lockstep_pipeline::journal::{directory_fatal, read_fatal, storage_fatal};
use lockstep_pipeline::poison::{
    Decision, Exclusions, Hold, Poison, Skip, add_skip, mark_logged, read_poison, read_skips, remove_poison, skip_in,
};
use lockstep_record::{Record, Sequence};
use lockstep_runtime::fatal::{ExitCode, Fatal};

/// Most characters of the operator's identity and reason that a record holds.
const BY_LENGTH_MAX: usize = 500;

/// The properties of this start that decide how a poison record is handled.
pub(super) struct Start<'a> {
    pub commit_mode: CommitMode,
    pub boot: BootId,
    pub binary_hash: &'a dyn Fn() -> [u8; 16],
    pub report: fn(&str),
}

/// Skips that were made while the node was stopped, and are not yet in the log.
#[derive(Debug)]
pub struct Unlogged<S> {
    pub skips: Vec<Skip>,
    journal: S,
}

impl<S: Storage> Unlogged<S> {
    /// Records that the skips are in the log. Each pair holds the sequences of the skipped record
    /// and of its `SkipRecord`.
    pub fn mark_logged(&self, logged: &[(u64, u64)]) -> Result<(), Fatal> {
        mark_logged(&self.journal, logged)
    }
}

/// The result of searching the log for a record.
#[derive(Default)]
struct Found {
    /// Kind and sender; `None` if the record is not in the log on disk.
    what: Option<String>,
    skip: Option<Skip>,
}

fn find<S: Storage>(journal: &S, meta: &JournalMeta, sequence: u64) -> Result<Found, Fatal> {
    let committed = match HardStateLoad::read(journal, meta) {
        Ok(load) => load.state.commit_index,
        // Recovery reports this error.
        Err(_) => 0,
    };
    let reader = JournalReader::new(journal.clone(), meta, ReadOptions::ALL);
    let mut reader = reader.seek_sequence(sequence).map_err(|e| read_fatal(&e))?;
    let mut found = Found::default();
    let mut committed = committed;
    let mut logged_in = 0;
    while let Some(batch) = reader.next_batch().map_err(|e| read_fatal(&e))? {
        committed = committed.max(batch.header.commit_index);
        let first = Sequence(batch.header.first_sequence);
        if found.what.is_none() {
            found.what = describe(batch.body(), first, sequence);
        } else if found.skip.is_none() {
            found.skip = skip_in(batch.body(), first, sequence);
            logged_in = batch.header.index;
        }
        if found.skip.is_some() && committed >= logged_in {
            return Ok(found);
        }
    }
    // The skip is not known to be committed, so the cluster may still truncate it.
    found.skip = None;
    Ok(found)
}

fn describe(records: &[u8], first: Sequence, wanted: u64) -> Option<String> {
    let mut rest = records;
    let mut sequence = first.0;
    while let Ok((record, after)) = Record::parse(rest) {
        if sequence == wanted {
            let header = record.header();
            let kind = header.kind.name().unwrap_or("unknown kind");
            return Some(match header.source.session.0 {
                0 => format!("{kind} by the operator or the node"),
                session => format!("{kind} of session {session}"),
            });
        }
        rest = after;
        sequence += 1;
    }
    None
}

/// Whether the stream files may have messages that a record caused before it aborted the process. If it is skipped,
/// other messages get their numbers.
pub(super) fn may_have_left_messages<S: Storage>(journal: &S) -> bool {
    // `exclusions` reports the errors.
    let has_unlogged = |skips: Vec<Skip>| skips.iter().any(|skip| skip.logged == 0);
    read_poison(journal) != Ok(None) || read_skips(journal).is_ok_and(has_unlogged)
}

/// Determines which records a replay must exclude. A standalone node cannot start with an
/// unresolved poison record.
pub(super) fn exclusions<S: Storage>(
    journal: &S,
    meta: &JournalMeta,
    from: &LogTail,
    start: &Start<'_>,
) -> Result<Exclusions, Fatal> {
    let mut exclusions = Exclusions { skips: read_skips(journal)?, poison: None };
    let poison = read_poison(journal).map_err(|e| storage_fatal(&e))?;
    let Some(poison) = poison else {
        return Ok(exclusions);
    };
    let sequence = poison.sequence;
    let remove = || remove_poison(journal).map_err(|e| storage_fatal(&e));
    let is_decided = exclusions.skips.iter().any(|skip| skip.sequence == sequence);
    if is_decided || sequence < from.next_sequence {
        remove()?;
        return Ok(exclusions);
    }
    let found = find(journal, meta, sequence)?;
    if let Some(skip) = found.skip {
        (start.report)(&format!("recovery: record {sequence} was skipped by {}", skip.by));
        add_skip(journal, &skip)?;
        remove()?;
        exclusions.skips = read_skips(journal)?;
        return Ok(exclusions);
    }
    if found.what.is_none() && poison.boot != start.boot {
        (start.report)(&format!("recovery: record {sequence} aborted the last run, and the log has lost it since"));
        remove()?;
        return Ok(exclusions);
    }
    if poison.binary_hash != (start.binary_hash)() {
        (start.report)(&format!(
            "recovery: record {sequence} aborted the last run of a different binary; applying it again"
        ));
        remove()?;
        return Ok(exclusions);
    }
    let what = found.what.unwrap_or_else(|| "in the log buffer".to_owned());
    let line = described(journal, &poison, &what, start.commit_mode);
    if start.commit_mode == CommitMode::SingleNode {
        return Err(Fatal::new(ExitCode::PoisonRecord, line));
    }
    (start.report)(&format!("recovery: {line}"));
    exclusions.poison = Some(poison);
    Ok(exclusions)
}

fn described<S: Storage>(journal: &S, poison: &Poison, what: &str, commit_mode: CommitMode) -> String {
    let sequence = poison.sequence;
    let directory = journal.describe();
    let (does, place) = match commit_mode {
        CommitMode::SingleNode => ("The venue cannot start with it", "here"),
        CommitMode::Cluster => ("This node pauses before applying it, and serves no clients", "on any node"),
    };
    format!(
        "record {sequence} ({what}) aborted the last run: {}\n{does}. To continue without it, run `lockstep cluster skip {sequence}` \
         {place}. A fixed release retries it automatically. If the machine was at fault, for example its memory, remove \
         {directory}/{} and restart (docs/how-to/poison-record.md)",
        poison.why,
        lockstep_pipeline::poison::POISON_NAME,
    )
}

/// The engine's hold before an unresolved poison record. Cluster only.
pub(super) fn hold<S: Storage>(journal: &S, exclusions: &Exclusions) -> Option<Hold> {
    let sequence = Sequence(exclusions.poison.as_ref()?.sequence);
    let journal = journal.clone();
    let persist = move |decision: Decision<'_>| {
        if let Decision::Skip(skip) = decision {
            add_skip(&journal, skip)?;
        }
        remove_poison(&journal).map_err(|e| storage_fatal(&e))
    };
    Some(Hold::new(sequence, Box::new(persist)))
}

/// The skips that were made while this standalone node was stopped.
pub(super) fn unlogged<S: Storage>(
    journal: &S,
    meta: &JournalMeta,
    exclusions: &Exclusions,
) -> Result<Unlogged<S>, Fatal> {
    let mut skips = Vec::new();
    let mut logged = Vec::new();
    for skip in exclusions.skips.iter().filter(|skip| skip.logged == 0) {
        // The previous start may have been interrupted after logging the skip.
        match find(journal, meta, skip.sequence)?.skip {
            Some(found) => logged.push((skip.sequence, found.logged)),
            None => skips.push(skip.clone()),
        }
    }
    if !logged.is_empty() {
        mark_logged(journal, &logged)?;
    }
    let journal = journal.clone();
    Ok(Unlogged { skips, journal })
}

/// Skips the poison record of a stopped standalone node. `by` is the operator's identity and
/// reason. The next start writes the decision to the log.
pub fn skip_while_stopped<S: Storage>(journal: &S, sequence: u64, by: &str) -> Result<(), Fatal> {
    let open = OpenOptions { policy: AcknowledgementPolicy::Local, allow_volatile: true };
    let directory = JournalDirectory::open(journal.clone(), open).map_err(|e| directory_fatal(&e))?;
    let poison = read_poison(journal).map_err(|e| storage_fatal(&e))?;
    let named = poison.map(|poison| poison.sequence);
    if named != Some(sequence) {
        let what = match (find(journal, directory.meta(), sequence)?.what, named) {
            (None, _) => format!("the log has no record {sequence}"),
            (Some(what), Some(named)) => {
                format!("record {sequence} ({what}) is not the one that aborted the last run; record {named} is")
            }
            (Some(what), None) => {
                format!("record {sequence} ({what}) was applied, and no record has aborted the last run")
            }
        };
        let what = format!("{what}; nothing was done");
        return Err(Fatal::new(ExitCode::CheckFailed, what));
    }
    let skip = Skip { sequence, logged: 0, by: by.chars().take(BY_LENGTH_MAX).collect() };
    add_skip(journal, &skip)?;
    remove_poison(journal).map_err(|e| storage_fatal(&e))
}
