//! Replays the log after the snapshot: one thread verifies the batches while the calling thread
//! applies them.

use super::RecoveryFailure;
use crate::replay::Replayer;
use crate::stream_agent::{StreamSink, StreamStore};
use lockstep_core::StateMachine;
use lockstep_journal::directory::JournalDirectory;
use lockstep_journal::journal::{Journal, OpenError, StartOptions, VerifiedPosition};
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::recovery::RecoveryError;
use lockstep_journal::storage::Storage;
use lockstep_journal::{BatchView, LogPosition, LogTail};
use lockstep_pipeline::journal::{open_fatal, read_fatal};
use lockstep_pipeline::status::digests::DigestCheck;
use lockstep_record::batch::BatchKind;
use lockstep_runtime::fatal::Fatal;
use lockstep_runtime::platform::Stopwatch;
use std::thread::ScopedJoinHandle;
use std::time::Duration;

/// The sleep of a replay that has caught up with the verifier. That still reads the preallocated segments, which can
/// take a second, and spinning meanwhile would take a core from the other processes of the host.
const VERIFIER_POLL: Duration = Duration::from_micros(200);

type Opened<S> = Result<Journal<S>, OpenError>;

/// The result of a replay.
pub(super) struct Replayed<S: Storage> {
    pub journal: Journal<S>,
    pub machine: StateMachine,
    pub digests: DigestCheck,
    /// Index and term of the first batch of each term that was applied. The first entry is the batch where the replay
    /// began.
    pub terms: Vec<(u64, u64)>,
    pub members: Option<MembersRecord>,
}

/// Index and records of the last batch that changed the cluster's membership. Only consensus reads
/// it.
pub type MembersRecord = (u64, Vec<u8>);

pub(super) struct Replay<'a, T> {
    replayer: Replayer,
    terms: Vec<(u64, u64)>,
    members: Option<MembersRecord>,
    sink: StreamSink<'a, T>,
    progress: Progress,
    report: fn(&str),
}

impl<'a, T: StreamStore> Replay<'a, T> {
    pub fn new(replayer: Replayer, streams: &'a mut T, report: fn(&str), begun: Stopwatch) -> Self {
        Self {
            replayer,
            terms: Vec::new(),
            members: None,
            sink: StreamSink::new(streams),
            progress: Progress::new(begun, report),
            report,
        }
    }

    /// Starts the journal, then applies its batches, on one thread.
    pub fn run_sequential<S: Storage>(
        mut self,
        directory: JournalDirectory<S>,
        options: &StartOptions,
        snapshot_ms: u64,
    ) -> Result<Replayed<S>, RecoveryFailure> {
        self.begin_terms(&options.from);
        let journal = Journal::start(directory, options, None)?;
        self.apply_rest(&journal, options.from)?;
        Ok(self.finish(journal, snapshot_ms)?)
    }

    /// Starts the journal, and applies its batches while they are being verified.
    #[expect(clippy::disallowed_methods, reason = "the simulator calls `run_sequential`")]
    pub fn run<S: Storage>(
        mut self,
        directory: JournalDirectory<S>,
        options: &StartOptions,
        snapshot_ms: u64,
    ) -> Result<Replayed<S>, RecoveryFailure> {
        self.begin_terms(&options.from);
        let verified = VerifiedPosition::new(options.from.position);
        let meta = *directory.meta();
        let read = ReadOptions { from: options.from, until: None, verify: false };
        let mut reader = JournalReader::new(directory.storage().clone(), &meta, read);
        let opened = std::thread::scope(|scope| {
            let verify = scope.spawn(|| Journal::start(directory, options, Some(&verified)));
            // If applying fails, the verifier may still find the root cause.
            let applied = self.apply_verified(&mut reader, &verified, &verify);
            if applied.as_ref().is_err_and(Fatal::is_stop) {
                verified.interrupt();
            }
            verified.set_applied(applied.is_ok());
            let opened = match verify.join() {
                Ok(opened) => opened,
                Err(panic) => std::panic::resume_unwind(panic),
            };
            match opened {
                Err(error @ (OpenError::NotApplied | OpenError::Recovery(RecoveryError::Interrupted))) => {
                    Ok(applied.and(Err(open_fatal(&error)))?)
                }
                Err(error) => Err(RecoveryFailure::from(error)),
                Ok(journal) => Ok(applied.map(|()| journal)?),
            }
        });
        let journal = opened?;
        self.apply_rest(&journal, *reader.tail())?;
        Ok(self.finish(journal, snapshot_ms)?)
    }

    /// The snapshot stores only the term of its last batch.
    fn begin_terms(&mut self, from: &LogTail) {
        self.terms.extend((from.index > 0).then_some((from.index, from.term)));
    }

    /// Reports the findings of journal recovery, and applies the batches after `from`.
    fn apply_rest<S: Storage>(&mut self, journal: &Journal<S>, from: LogTail) -> Result<(), Fatal> {
        for finding in &journal.recovery.findings {
            (self.report)(&format!("recovery: {finding}"));
        }
        let mut rest = journal.reader(from);
        while let Some(batch) = rest.next_batch().map_err(|e| read_fatal(&e))? {
            self.apply(&batch)?;
        }
        Ok(())
    }

    #[expect(clippy::disallowed_methods, reason = "the simulator calls `run_sequential`")]
    fn apply_verified<S: Storage>(
        &mut self,
        reader: &mut JournalReader<S>,
        verified: &VerifiedPosition,
        verify: &ScopedJoinHandle<'_, Opened<S>>,
    ) -> Result<(), Fatal> {
        loop {
            // Read this first, so that everything verified before the end is applied below.
            let ended = verified.is_complete() || verify.is_finished();
            let until = verified.get();
            self.apply_until(reader, until)?;
            if ended {
                return Ok(());
            }
            if verified.get() == until {
                self.progress.check_stop()?;
                std::thread::sleep(VERIFIER_POLL);
            }
        }
    }

    fn apply_until<S: Storage>(&mut self, reader: &mut JournalReader<S>, until: LogPosition) -> Result<(), Fatal> {
        while reader.tail().position < until {
            match reader.next_batch().map_err(|e| read_fatal(&e))? {
                Some(batch) => self.apply(&batch)?,
                // The journal's own reader reports the error.
                None => break,
            }
        }
        reader.confirm().map_err(|e| read_fatal(&e))
    }

    fn apply(&mut self, batch: &BatchView<'_>) -> Result<(), Fatal> {
        self.replayer.apply(batch, &mut self.sink)?;
        if let Some(fatal) = self.sink.failure.take() {
            return Err(fatal);
        }
        let header = &batch.header;
        if self.terms.last().is_none_or(|last| last.1 != header.term) {
            self.terms.push((header.index, header.term));
        }
        if header.kind == BatchKind::Membership as u8 {
            self.members = Some((header.index, batch.body().to_vec()));
        }
        self.progress.advance(self.replayer.batches, self.replayer.records)
    }

    fn finish<S: Storage>(mut self, journal: Journal<S>, snapshot_ms: u64) -> Result<Replayed<S>, Fatal> {
        self.sink.flush()?;
        let replayer = self.replayer;
        if let Some(difference) = replayer.difference() {
            let consequence = if replayer.digests.contradiction().is_some() {
                "clients have received other results than this replay gives, so this node serves no clients. If a \
                 quorum has the same state as this node, a new timeline starts. To lose nothing, start the release \
                 that served the clients (docs/how-to/wrong-release.md)"
            } else {
                "comparing digests with the peers will show which state is correct"
            };
            (self.report)(&format!("recovery: {difference}; {consequence}"));
        }
        (self.report)(&format!(
            "recovered {} records in {} batches in {} ms (of them {snapshot_ms} ms until the snapshot was \
             loaded); {} digests compared",
            replayer.records,
            replayer.batches,
            self.progress.begun.elapsed_ms(),
            replayer.digests_compared
        ));
        Ok(Replayed {
            journal,
            machine: replayer.machine,
            digests: replayer.digests,
            terms: self.terms,
            members: self.members,
        })
    }
}

/// Periodically reports the progress of a long recovery.
struct Progress {
    begun: Stopwatch,
    report: fn(&str),
    next_ms: u64,
}

impl Progress {
    const PERIOD_MS: u64 = 2_000;

    fn new(begun: Stopwatch, report: fn(&str)) -> Self {
        Self { begun, report, next_ms: Self::PERIOD_MS }
    }

    /// Fails if a shutdown was requested.
    fn advance(&mut self, batches: u64, records: u64) -> Result<(), Fatal> {
        // Reading the clock is cheaper than a batch, but not free.
        if !batches.is_multiple_of(64) {
            return Ok(());
        }
        self.check_stop()?;
        let elapsed_ms = self.begun.elapsed_ms();
        if elapsed_ms >= self.next_ms {
            self.next_ms = elapsed_ms + Self::PERIOD_MS;
            (self.report)(&format!("replaying: {records} records so far"));
        }
        Ok(())
    }

    /// Recovery may take minutes, and a supervisor kills a process that does not stop promptly.
    fn check_stop(&self) -> Result<(), Fatal> {
        if self.begun.must_stop() {
            Err(Fatal::stop("stopped during startup, before the log was applied; nothing was changed"))
        } else {
            Ok(())
        }
    }
}
