//! Applies a log to a new state machine, for every command that needs the state or the events of a journal.

pub(crate) mod back_out;
pub(crate) mod extent;
pub(crate) mod start;
pub(crate) mod stream_hash;

use crate::print::output::Failure;
use crate::read::cursor::Cursor;
use crate::read::journal_dir::OpenedJournal;
use crate::read::log_end::{self, LogEnd, Outcome};
use crate::read::progress::Progress;
use crate::replay::back_out::BackOut;
use crate::replay::extent::Extent;
use crate::replay::stream_hash::StreamHashes;
use lockstep_cli_common::output::print_error;
use lockstep_core::StateMachine;
use lockstep_feed::{Checkpoint, Discard, Feed};
use lockstep_journal::reader::ReadOptions;
use lockstep_journal::{BatchHeader, BatchView, LogPosition, LogTail};
use lockstep_pipeline::engine::{apply_fatal, batch_info};
use lockstep_pipeline::journal::read_fatal;
use lockstep_record::Record;
use lockstep_record::event::{EventSink, NullSink};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::utc::Utc;
use lockstep_storage::replay::Replayer;
use std::time::Duration;

/// Number of batches between progress updates.
const BATCHES_PER_TICK: u64 = 4096;

/// Receives the events of a replay, and their location in the log.
pub trait LogSink: EventSink {
    /// Called with the state of the snapshot, if the replay begins with one.
    fn begin(&mut self, _: &StateMachine) -> Result<(), Failure> {
        Ok(())
    }
    /// Called after [`Self::begin`], with the feed's checkpoint in that snapshot.
    fn resume(&mut self, _: &StateMachine, _: Checkpoint) {}
    /// Called before [`Self::batch`], with the state that the batch is applied to.
    fn before_batch(&mut self, _: &BatchView<'_>, _: &StateMachine) {}
    /// Called before a batch is applied.
    fn batch(&mut self, _: &BatchHeader) {}
    /// Called after the batch was applied. An error ends the replay.
    fn batch_applied(&mut self, _: &StateMachine) -> Result<(), Failure> {
        Ok(())
    }
    /// Called after each batch. `true` ends the replay without an error.
    fn is_done(&self) -> bool {
        false
    }
}

impl LogSink for NullSink {}

impl LogSink for Feed<Discard> {
    fn resume(&mut self, machine: &StateMachine, checkpoint: Checkpoint) {
        *self = Feed::resume(machine, checkpoint, Discard);
    }

    fn batch(&mut self, header: &BatchHeader) {
        Feed::batch(self, header.timestamp);
    }

    fn batch_applied(&mut self, machine: &StateMachine) -> Result<(), Failure> {
        Feed::batch_applied(self, machine);
        Ok(())
    }
}

impl LogSink for StreamHashes {
    fn begin(&mut self, machine: &StateMachine) -> Result<(), Failure> {
        self.is_partial = machine.day().open;
        Ok(())
    }
}

/// The result of a replay.
pub struct Replayed {
    /// Sequence of the first applied record. If it is above 1, the replay began with a snapshot.
    pub first_sequence: u64,
    pub machine: StateMachine,
    pub batches: u64,
    pub records: u64,
    pub digests_compared: u64,
    pub digests_too_old: u64,
    /// Number of these batches that are only in the log buffer.
    pub log_buffer_batches: u64,
    /// If `--until` split the last batch: how many of its records were applied, and how many it has.
    pub partial_batch: Option<(u32, u32)>,
    /// What was found at the log's end. `None` if the replay ended before it.
    pub log_end: Option<LogEnd>,
    /// Why the state machine stopped before the end of the log.
    pub stopped: Option<Fatal>,
    /// The last batch after which the log's digests confirm the state.
    pub agreed_index: u64,
    /// If it stopped because it differs from the log: the first batch after which that is known.
    pub differing_index: Option<u64>,
    /// True if it stopped because of a back-out, so that another binary is needed and the state must not be shown.
    pub needs_other_binary: bool,
    /// If the replay began at a back-out that the caller did not ask for: what the earlier records need.
    pub omitted: Option<String>,
    pub elapsed: Duration,
}

impl Replayed {
    /// Like [`Self::result`], for results that need the log from its start.
    pub fn full_log_result(&self, opened: &OpenedJournal, extent: &Extent) -> Result<(), Fatal> {
        self.result(extent)?;
        if self.first_sequence > 1 && extent.from_snapshot.is_none() && self.omitted.is_none() {
            return Err(self.incomplete(opened, "the result is valid only"));
        }
        Ok(())
    }

    /// Fails if a part of the replay needs another binary. Whatever the sink has collected may then be wrong.
    pub fn check_binary(&self) -> Result<(), Fatal> {
        match &self.stopped {
            Some(fatal) if self.needs_other_binary => Err(Fatal::new(fatal.code, fatal.message.clone())),
            _ => Ok(()),
        }
    }

    /// The error for a result that lacks the records before [`Self::first_sequence`].
    pub fn incomplete(&self, opened: &OpenedJournal, message: &str) -> Fatal {
        incomplete(opened, message, self.first_sequence, self.omitted.as_deref())
    }

    /// Says on standard error that the replay began at a back-out, if it did.
    pub fn warn_of_back_out(&self) {
        if let Some(advice) = &self.omitted {
            print_error(format_args!(
                "lockstep: the result begins at sequence {}, because {advice}",
                self.first_sequence
            ));
        }
    }

    /// Warns on standard error if a torn tail was skipped, for commands whose output does not show
    /// that.
    pub fn warn_of_torn_tail(&self) {
        let torn = self.log_end.as_ref();
        if let Some(log_end) = torn.filter(|log_end| log_end.outcome == Outcome::TornTail) {
            let last = self.machine.last_sequence();
            let message = log_end.outcome.meaning();
            print_error(format_args!("{message}. The result is as of record {last}"));
        }
    }

    /// Returns an error unless the requested end was reached and the log is consistent.
    pub fn result(&self, extent: &Extent) -> Result<(), Fatal> {
        if let Some(fatal) = &self.stopped {
            return Err(Fatal::new(fatal.code, fatal.message.clone()));
        }
        if let Some(log_end) = &self.log_end {
            let code = match log_end.outcome {
                Outcome::Damaged => ExitCode::JournalDamaged,
                Outcome::NewerFormat => ExitCode::NewerFormat,
                _ => return self.reached(extent),
            };
            let reason = log_end.findings.first().map(|finding| finding.to_string());
            let message = format!("the log cannot be read to its end: {}", reason.unwrap_or_default());
            return Err(Fatal::new(code, message));
        }
        Ok(())
    }

    /// The sequence number after which no digest has confirmed the replay. `None` if it has confirmed all, or has
    /// failed.
    pub fn not_compared_after(&self, opened: &OpenedJournal) -> Result<Option<u64>, Failure> {
        let is_unconfirmed = self.stopped.is_none() && self.agreed_index < self.machine.last_index().0;
        is_unconfirmed.then(|| self.agreed_sequence(opened)).transpose()
    }

    /// The last record of the batch [`Self::agreed_index`].
    pub fn agreed_sequence(&self, opened: &OpenedJournal) -> Result<u64, Failure> {
        Ok(Cursor::after_index(opened, self.agreed_index)?.tail().next_sequence - 1)
    }

    /// Number of batches at the tail of a cluster node's log that are not known to be committed.
    /// They are not applied.
    pub fn uncommitted_batches(&self) -> u64 {
        let log_end = self.log_end.as_ref();
        log_end.map_or(0, |log_end| log_end.tail.index - log_end.committed_index)
    }

    fn reached(&self, extent: &Extent) -> Result<(), Fatal> {
        let last = self.machine.last_sequence().0;
        match extent.until {
            Some(until) if until > last && self.uncommitted_batches() > 0 => {
                let message = format!(
                    "the log is known to be committed only up to sequence {last}, before {until}; later records may still be overwritten"
                );
                Err(Fatal::new(ExitCode::CheckFailed, message))
            }
            Some(until) if until > last => {
                let message = format!("the log ends at sequence {last}, before {until}");
                Err(Fatal::new(ExitCode::CheckFailed, message))
            }
            _ => Ok(()),
        }
    }
}

/// The error for a result that begins at `from_sequence`. `omitted` is as in [`Replayed`].
pub fn incomplete(opened: &OpenedJournal, message: &str, from_sequence: u64, omitted: Option<&str>) -> Fatal {
    match omitted {
        Some(advice) => {
            Fatal::new(ExitCode::Incomplete, format!("{message} from sequence {from_sequence} on: {advice}"))
        }
        None => opened.incomplete(message, from_sequence),
    }
}

/// Begins `extent` at its last back-out up to which this binary replays the log differently, unless the caller has
/// chosen where it begins. Also returns what the earlier records need.
pub fn after_back_out(opened: &OpenedJournal, extent: &Extent) -> Result<(Extent, Option<String>), Failure> {
    let all = if extent.from_snapshot.is_none() { BackOut::all(opened) } else { Vec::new() };
    for (at, back_out) in all.iter().enumerate().rev() {
        let is_needed = extent.needed_after.is_some_and(|after| after < back_out.sequence());
        let is_end = extent.until == Some(back_out.sequence()) || extent.until_index == Some(back_out.index());
        if is_needed || is_end || !start::is_within(back_out.info, extent) {
            continue;
        }
        let from_snapshot = at.checked_sub(1).map(|earlier| all[earlier].index());
        let before = Extent { from_snapshot, until_index: Some(back_out.index()), ..Extent::default() };
        // If that part cannot be replayed for another reason, the caller's own replay reports it.
        if run(opened, &before, NullSink, u64::MAX).is_ok_and(|(replayed, _)| replayed.needs_other_binary) {
            return Ok((Extent { from_snapshot: Some(back_out.index()), ..*extent }, Some(back_out.advice())));
        }
    }
    Ok((*extent, None))
}

/// Applies the log to a new state machine, within `extent`.
pub fn replay<S: LogSink>(opened: &OpenedJournal, extent: &Extent, sink: S) -> Result<(Replayed, S), Failure> {
    let (extent, omitted) = after_back_out(opened, extent)?;
    let (mut replayed, sink) = run(opened, &extent, sink, u64::MAX)?;
    replayed.omitted = omitted;
    // Only a later batch has the digest of the last ones, and a release that was backed out may differ just there.
    let last_index = replayed.machine.last_index().0;
    if replayed.stopped.is_none() && opened.floors.iter().any(|floor| *floor > last_index) {
        let agreed = Extent { until_index: Some(replayed.agreed_index), ..Extent::default() };
        let from_snapshot = start::newest_snapshot(opened, &agreed, |_| true).max(extent.from_snapshot);
        let (rest, _) = run(opened, &Extent { from_snapshot, ..Extent::default() }, NullSink, last_index)?;
        if rest.needs_other_binary {
            (replayed.stopped, replayed.agreed_index) = (rest.stopped, rest.agreed_index);
            (replayed.differing_index, replayed.needs_other_binary) = (rest.differing_index, true);
        }
    }
    Ok((replayed, sink))
}

/// Like [`replay`], but begins where [`start::begin`] does. It also ends once the log has confirmed the state after the
/// batch `until_agreed`.
fn run<S: LogSink>(
    opened: &OpenedJournal,
    extent: &Extent,
    sink: S,
    until_agreed: u64,
) -> Result<(Replayed, S), Failure> {
    let begin = start::begin(opened, extent)?;
    let back_outs = BackOut::all(opened);
    let mut sink = sink;
    if begin.tail.index > 0 {
        sink.begin(&begin.replayer.machine)?;
        sink.resume(&begin.replayer.machine, begin.checkpoint);
    }
    let from = begin.tail;
    let first_sequence = begin.tail.next_sequence;
    let committed_index = log_end::committed_index(opened)?;
    let mut run = Run {
        replayer: begin.replayer,
        sink,
        until: extent.until.unwrap_or(u64::MAX),
        until_time: extent.until_time.unwrap_or(Utc(u64::MAX)),
        until_index: extent.until_index.unwrap_or(u64::MAX),
        last_index: if extent.with_uncommitted { u64::MAX } else { committed_index },
        is_at_uncommitted: false,
        partial_batch: None,
        done: extent.until.is_some_and(|until| until < first_sequence),
        stopped: None,
        until_agreed,
        newest_snapshot: opened.newest_snapshot().map(|info| (info.tail.index, info.digest)),
        back_outs: &back_outs[back_outs.partition_point(|it| it.index() <= from.index)..],
    };
    let progress = Progress::of_log("replaying", opened);
    let tail = segments(opened, from, &mut run, &progress)?;
    let mut log_end = None;
    let mut log_buffer_batches = 0;
    if !run.done || run.is_at_uncommitted {
        let classified = log_end::classify(opened, &tail, committed_index)?;
        if !extent.segments_only {
            let last_index = classified.tail.index;
            let reached = log_end::for_each_batch(opened, tail, last_index, |batch| {
                let before = run.replayer.batches;
                if !run.done {
                    run.apply(batch)?;
                }
                log_buffer_batches += run.replayer.batches - before;
                Ok(())
            })?;
            if !run.done && reached.index < last_index {
                run.stopped = Some(unreachable_fatal(opened, &reached, &classified));
            }
        }
        log_end = Some(classified);
    }
    let elapsed = progress.finish();
    let differs = run.stopped.as_ref().is_some_and(|it| matches!(it.code, ExitCode::Diverged | ExitCode::NewerFormat));
    let other_binary = differs.then(|| other_binary(&back_outs, run.back_outs.len())).flatten();
    let replayed = Replayed {
        agreed_index: run.replayer.agreed_index,
        differing_index: differs
            .then(|| run.replayer.difference().map_or(run.replayer.machine.last_index().0, |it| it.index)),
        needs_other_binary: other_binary.is_some(),
        omitted: None,
        first_sequence,
        batches: run.replayer.batches,
        records: run.replayer.records,
        digests_compared: run.replayer.digests_compared,
        digests_too_old: run.replayer.digests_too_old,
        machine: run.replayer.machine,
        log_buffer_batches,
        partial_batch: run.partial_batch,
        log_end,
        stopped: other_binary.or(run.stopped),
        elapsed,
    };
    Ok((replayed, run.sink))
}

/// The error for a difference that a back-out explains. The replay had not reached the last `ahead` of `all`.
fn other_binary(all: &[BackOut<'_>], ahead: usize) -> Option<Fatal> {
    match all.split_at(all.len() - ahead) {
        (_, [next, ..]) if !next.is_of_this_binary() => Some(next.needs_earlier_binary()),
        ([.., last], _) if last.is_of_this_binary() => Some(last.needs_later_binary()),
        _ => None,
    }
}

/// The error for a log that is damaged before the snapshot from which recovery would start.
fn unreachable_fatal(opened: &OpenedJournal, reached: &LogTail, log_end: &LogEnd) -> Fatal {
    let message = format!(
        "the log is damaged after sequence {} and continues to {}: `journal verify` shows where; \
         --from-snapshot {} begins after the damage",
        reached.next_sequence - 1,
        log_end.tail.next_sequence - 1,
        opened.newest_snapshot().map_or(0, |info| info.tail.index)
    );
    Fatal::new(ExitCode::JournalDamaged, message)
}

/// Applies everything in the segments. Returns where they end.
fn segments<S: LogSink>(
    opened: &OpenedJournal,
    from: LogTail,
    run: &mut Run<'_, S>,
    progress: &Progress,
) -> Result<LogTail, Failure> {
    let durable = opened.is_live().then(|| opened.usable_log_buffer()).flatten();
    let until = durable.map_or(LogPosition(u64::MAX), |buffer| buffer.durable_position);
    let options = ReadOptions { from, ..ReadOptions::ALL };
    let mut reader = opened.reader(options);
    let mut count = 0u64;
    let mut tail = from;
    while !run.done {
        let next = reader.next_batch().map_err(|e| read_fatal(&e))?;
        // What a running node has not yet synced is read from its log buffer.
        let Some(batch) = next.filter(|batch| batch.end() <= until) else {
            break;
        };
        run.apply(&batch)?;
        tail = LogTail::after(&batch.header, batch.position);
        count += 1;
        if count.is_multiple_of(BATCHES_PER_TICK) {
            progress.reach(tail.position.0);
        }
    }
    Ok(tail)
}

struct Run<'a, S> {
    replayer: Replayer,
    sink: S,
    /// The last sequence to apply.
    until: u64,
    /// The latest time of a batch to apply.
    until_time: Utc,
    /// Index of the last batch to apply.
    until_index: u64,
    /// Later batches are not applied, because they are not known to be committed.
    last_index: u64,
    /// True if the replay ended because the next batch is not known to be committed.
    is_at_uncommitted: bool,
    partial_batch: Option<(u32, u32)>,
    done: bool,
    stopped: Option<Fatal>,
    until_agreed: u64,
    /// Its index and its digest. It may be the only witness of the last batches, because each has an earlier one's
    /// digest.
    newest_snapshot: Option<(u64, u64)>,
    /// Those that the replay has not passed yet.
    back_outs: &'a [BackOut<'a>],
}

impl<S: LogSink> Run<'_, S> {
    #[inline]
    fn apply(&mut self, batch: &BatchView<'_>) -> Result<(), Failure> {
        let header = &batch.header;
        if Utc(header.timestamp) > self.until_time || header.index > self.until_index {
            self.done = true;
            return Ok(());
        }
        if header.index > self.last_index {
            self.done = true;
            self.is_at_uncommitted = true;
            return Ok(());
        }
        self.sink.before_batch(batch, &self.replayer.machine);
        self.sink.batch(header);
        let whole = header.next_sequence() - 1 <= self.until;
        let result = if whole { self.replayer.apply(batch, &mut self.sink) } else { self.apply_prefix(batch) };
        let result = result.and_then(|()| if whole { self.pass_snapshot(header.index) } else { Ok(()) });
        self.done = header.next_sequence() > self.until || self.replayer.agreed_index >= self.until_agreed;
        if let Err(fatal) = result {
            self.stopped = Some(fatal);
            self.done = true;
            return Ok(());
        }
        self.sink.batch_applied(&self.replayer.machine)?;
        self.done |= self.sink.is_done();
        Ok(())
    }

    #[inline]
    fn pass_snapshot(&mut self, index: u64) -> Result<(), Fatal> {
        if let [next, later @ ..] = self.back_outs
            && next.index() == index
        {
            next.check(&self.replayer.machine)?;
            (self.back_outs, self.replayer.agreed_index) = (later, index);
        } else if let Some((_, digest)) = self.newest_snapshot.filter(|it| it.0 == index) {
            if digest != self.replayer.machine.digest() {
                let message = format!("replay diverged: the digest after batch {index} differs from its snapshot's");
                return Err(Fatal::new(ExitCode::Diverged, message));
            }
            self.replayer.agreed_index = index;
        }
        Ok(())
    }

    /// Applies the first records of a batch as a separate batch with the same index and time. The result is the
    /// machine's state between two records.
    fn apply_prefix(&mut self, batch: &BatchView<'_>) -> Result<(), Fatal> {
        let header = &batch.header;
        let wanted = (self.until + 1 - header.first_sequence.min(self.until + 1)) as u32;
        if wanted == 0 {
            return Ok(());
        }
        let mut info = batch_info(header)?;
        info.record_count = wanted;
        let mut rest = batch.body();
        for _ in 0..wanted {
            let parsed = Record::parse(rest);
            let malformed = |error| {
                let message = format!("batch {}: {error}; verify the journal", header.index);
                Fatal::new(ExitCode::JournalDamaged, message)
            };
            rest = parsed.map_err(malformed)?.1;
        }
        let prefix = &batch.body()[..batch.body().len() - rest.len()];
        let applied = self.replayer.machine.apply(&info, prefix, &mut self.sink);
        applied.map_err(|error| apply_fatal(&error))?;
        self.replayer.batches += 1;
        self.replayer.records += u64::from(wanted);
        self.partial_batch = Some((wanted, header.record_count));
        Ok(())
    }
}
