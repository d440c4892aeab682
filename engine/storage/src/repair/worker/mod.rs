//! The repair worker of a running node. It works on one file at a time: first those that a reader has reported or whose
//! repair is due again, then old segments that a peer needs, and otherwise the next file of the scrub.
//!
//! The scrub reads at a fixed rate. Everything else takes up to a tenth of the disk's time. No failure here stops the
//! node, but a deleted open segment does, and so does a deleted file that only a restart restores.

mod history;
mod inventory;
mod run_files;

pub use run_files::RunFiles;

use super::RepairParts;
use super::job::{Job, Outcome};
use crate::snapshot::Backoff;
use crate::streams::LiveStreams;
use history::{History, Next};
use inventory::Inventory;
use lockstep_config::JournalConfig;
use lockstep_journal::LogBuffer;
use lockstep_journal::repair::{FileName, READ_LENGTH, Window};
use lockstep_journal::segment::segment_name;
use lockstep_journal::storage::{Storage, StorageError, exists, remove_file};
use lockstep_pipeline::status::repairs::Reports;
use lockstep_runtime::agent::Now;
use lockstep_runtime::counters::{Counter, CounterId, Counters};
use lockstep_runtime::event_log::Warnings;
use lockstep_runtime::worker::{Wake, Worker};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const SECOND_NS: u64 = 1_000_000_000;

/// How often the open segments, the [`RunFiles`] and the open day's directory are looked for, even if the scrub is
/// disabled.
const WATCH_PERIOD: Duration = Duration::from_secs(1);

/// Why a file is being checked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Reason {
    Scrub,
    Damage,
    History,
}

/// A file that is known to be damaged.
#[derive(Debug, Default)]
struct Damaged {
    /// Why the last repair has failed; empty during the first.
    failure: String,
    backoff: Backoff,
}

#[derive(Debug)]
struct Scrub {
    /// The time between two reads; `None`: the scrub is disabled.
    pause_ns: Option<u64>,
    period_ns: u64,
    /// The rest of the pass, the next file last. `None` between two passes.
    files: Option<Vec<FileName>>,
    due_ns: u64,
    next_pass_ns: u64,
}

#[derive(Debug)]
pub struct RepairWorker<S: Storage> {
    files: Inventory<S>,
    run_files: RunFiles,
    window: Window<S::File>,
    job: Option<(Job<S>, Reason)>,
    suspects: BTreeSet<FileName>,
    damaged: BTreeMap<FileName, Damaged>,
    history: Option<History>,
    scrub: Scrub,
    next_watch_ns: u64,
    /// How long the thread may sleep after the last step.
    pause: Duration,
    warnings: Warnings,
    damaged_files: Counter,
    repaired_files: Counter,
    read_bytes: Counter,
    passes: Counter,
}

impl<S: Storage> RepairWorker<S> {
    /// `repaired_files`: how many were repaired before the node started.
    pub fn new(
        parts: RepairParts<S>,
        streams: LiveStreams<S>,
        buffer: Arc<LogBuffer>,
        run_files: RunFiles,
        config: &JournalConfig,
        repaired_files: u64,
        counters: &Counters,
    ) -> Self {
        let worker = Self {
            files: Inventory::new(parts, streams, buffer),
            run_files,
            window: Window::default(),
            job: None,
            suspects: BTreeSet::new(),
            damaged: BTreeMap::new(),
            history: None,
            scrub: Scrub {
                pause_ns: (READ_LENGTH as u64 * SECOND_NS).checked_div(config.scrub_bytes_per_second),
                period_ns: config.scrub_every_seconds.saturating_mul(SECOND_NS),
                files: None,
                due_ns: 0,
                next_pass_ns: 0,
            },
            next_watch_ns: 0,
            pause: Duration::MAX,
            warnings: Warnings::default(),
            damaged_files: counters.counter(CounterId::DamagedFiles),
            repaired_files: counters.counter(CounterId::RepairedFiles),
            read_bytes: counters.counter(CounterId::DiskScrubBytes),
            passes: counters.counter(CounterId::DiskScrubPasses),
        };
        worker.repaired_files.set(repaired_files);
        worker.publish();
        worker
    }

    fn publish(&self) {
        let line = |(file, damaged): (&FileName, &Damaged)| match damaged.failure.as_str() {
            "" => format!("{file}: being repaired"),
            failure => format!("{file}: {failure}"),
        };
        let damage = self.damaged.iter().map(line).collect();
        self.damaged_files.set(self.damaged.len() as u64);
        self.files.parts.repairs.publish(damage, self.repaired_files.get());
    }

    fn watch_open_files(&mut self, now_ns: u64) {
        if now_ns < self.next_watch_ns {
            return;
        }
        self.next_watch_ns = now_ns + WATCH_PERIOD.as_nanos() as u64;
        if let Some(number) = self.files.deleted_open_segment() {
            return self.files.parts.repairs.report_deleted_segment(number);
        }
        self.run_files.check(&self.files.parts.journal);
        for day in self.files.streams.take_deleted_days() {
            tracing::warn!(day = day.directory(), "repair: the stream directory of the open day was deleted");
            // After an error, the scrub finds the files.
            self.suspects.extend(self.files.streams_of(day).unwrap_or_default());
        }
    }

    fn handle_reports(&mut self, reports: Reports) {
        // A reader repeats its report for as long as the damage lasts.
        let is_new = |file: &FileName| !self.damaged.contains_key(file);
        self.suspects.extend(reports.suspects.into_iter().filter(is_new));
        if reports.has_new_peer {
            self.suspects.extend(self.damaged.keys());
        }
        if let (Some(index), Some(last)) = (reports.needed_index, self.files.last_segment()) {
            let history =
                self.history.get_or_insert(History { index, segment: last, has_repaired: false, has_failed: false });
            history.index = index;
            history.has_failed = false;
        }
    }

    /// The next file that must be checked at once. Retries come first: while a segment is damaged, its reader keeps
    /// reporting the intact one next to it.
    fn next_suspect(&mut self, now_ns: u64) -> Option<FileName> {
        let mut damaged = self.damaged.iter();
        let due = damaged.find(|(_, damaged)| damaged.backoff.is_due(now_ns));
        let due = due.map(|(file, _)| *file);
        due.or_else(|| self.suspects.pop_first())
    }

    /// Begins the next job, if one is due. Returns whether there was anything to do.
    fn begin_job(&mut self, now_ns: u64) -> Result<bool, StorageError> {
        if let Some(file) = self.next_suspect(now_ns) {
            match self.files.begin(file, true, &mut self.window) {
                Ok(Some(job)) => self.job = Some((job, Reason::Damage)),
                Ok(None) => self.resolve(file),
                Err(error) => self.fail(file, error.to_string(), now_ns),
            }
            return Ok(true);
        }
        if let Some(history) = self.history.filter(|history| !history.has_failed) {
            match history.next(&self.files, &mut self.window) {
                Ok(Next::Check(job)) => self.job = Some((*job, Reason::History)),
                Ok(Next::Archived(first_index)) => self.advance_history(first_index),
                Ok(Next::NoSpace) => self.fail_history("the disk has too little space", now_ns),
                Err(error) => self.fail_history(&error.to_string(), now_ns),
            }
            return Ok(true);
        }
        if self.scrub_due_ns().is_none_or(|due_ns| now_ns < due_ns) {
            return Ok(false);
        }
        let files = match &mut self.scrub.files {
            Some(files) => files,
            none => {
                self.scrub.next_pass_ns = now_ns.saturating_add(self.scrub.period_ns);
                none.insert(self.files.list()?)
            }
        };
        match files.pop() {
            Some(file) if self.damaged.contains_key(&file) => {}
            Some(file) => match self.files.begin(file, false, &mut self.window) {
                Ok(job) => self.job = job.map(|job| (job, Reason::Scrub)),
                Err(error) => {
                    // If the second attempt fails too, the file counts as damaged.
                    if !error.is_out_of_descriptors() {
                        self.suspects.insert(file);
                    }
                    return Err(error);
                }
            },
            None => {
                self.scrub.files = None;
                self.passes.add(1);
            }
        }
        Ok(true)
    }

    fn scrub_due_ns(&self) -> Option<u64> {
        let scrub = &self.scrub;
        scrub.pause_ns.map(|_| match scrub.files {
            Some(_) => scrub.due_ns,
            None => scrub.due_ns.max(scrub.next_pass_ns),
        })
    }

    fn delay_scrub(&mut self, now_ns: u64) {
        self.scrub.due_ns = now_ns + self.scrub.pause_ns.unwrap_or(0);
    }

    fn step(&mut self, mut job: Job<S>, mut reason: Reason, now_ns: u64) -> Wake {
        let outcome = job.step(&self.files.parts, &mut self.window);
        let file = job.file;
        self.read_bytes.set(self.window.read_bytes());
        self.delay_scrub(now_ns);
        if job.is_damaged() && reason != Reason::History {
            reason = Reason::Damage;
            if let Entry::Vacant(entry) = self.damaged.entry(file) {
                tracing::warn!(%file, "repair: a file is damaged or missing");
                entry.insert(Damaged::default());
                self.publish();
            }
        }
        if matches!(outcome, Outcome::Busy | Outcome::Waiting) {
            self.job = Some((job, reason));
        } else {
            self.window.open(None);
        }
        match (outcome, reason) {
            (Outcome::Waiting, _) => return Wake::WhenWoken,
            (Outcome::Busy, _) | (Outcome::Intact, Reason::Scrub) => {}
            (Outcome::Failed(why), Reason::History) => self.fail_history(&why, now_ns),
            (Outcome::Failed(why), Reason::Damage) => self.fail(file, why, now_ns),
            (Outcome::Failed(why), Reason::Scrub) => {
                let warning = format_args!("repair: cannot check {file}: {why}");
                self.warnings.warn(now_ns, warning);
                self.suspects.insert(file);
            }
            (Outcome::Intact, _) => self.finish(file, reason),
            (Outcome::Repaired(source), _) => {
                tracing::warn!(%file, source, "repair: a file was restored");
                self.handle_repaired(file, reason);
                self.finish(file, reason);
            }
        }
        match reason {
            Reason::Scrub => self.sleep_until_due(now_ns),
            _ => Wake::Paced,
        }
    }

    fn handle_repaired(&mut self, file: FileName, reason: Reason) {
        self.repaired_files.add(1);
        let FileName::Segment(number) = file else {
            return;
        };
        match self.history.as_mut().filter(|_| reason == Reason::History) {
            Some(history) => history.has_repaired = true,
            None => {
                let parts = &self.files.parts;
                parts.repairs.advance_log_version();
                // Only this segment's first batch shows whether the previous one has lost its last.
                let is_there = |number: &u64| exists(&parts.journal, &segment_name(*number)) == Ok(true);
                let previous = number.checked_sub(1).filter(is_there);
                self.suspects.extend(previous.map(FileName::Segment));
            }
        }
    }

    /// The file is intact now.
    fn finish(&mut self, file: FileName, reason: Reason) {
        self.resolve(file);
        if let Some(history) = self.history.filter(|_| reason == Reason::History) {
            self.advance_history(history.first_index(&self.files));
        }
    }

    /// The file is intact, or is no longer needed.
    fn resolve(&mut self, file: FileName) {
        self.damaged.remove(&file);
        self.suspects.remove(&file);
        if matches!(file, FileName::Stream { .. }) {
            self.files.streams.reopen_files();
        }
        self.publish();
    }

    fn fail(&mut self, file: FileName, why: String, now_ns: u64) {
        if let FileName::Snapshot(index) = file
            && self.damaged.contains_key(&file)
            && self.files.is_superseded(index)
            && remove_file(&self.files.parts.journal, &file.to_string()).is_ok()
        {
            tracing::warn!(%file, "repair: removed a damaged snapshot that is no longer needed");
            return self.resolve(file);
        }
        let damaged = self.damaged.entry(file).or_default();
        let again_in_seconds = damaged.backoff.on_failure(now_ns);
        tracing::error!(again_in_seconds, "repair: cannot restore {file}: {why}. See docs/how-to/damaged-node.md");
        damaged.failure = why;
        self.publish();
    }

    fn advance_history(&mut self, first_index: u64) {
        let Some(mut history) = self.history.take() else {
            return;
        };
        let repairs = &self.files.parts.repairs;
        if history.advance(first_index) {
            self.history = Some(history);
        } else {
            repairs.set_history_missing(false);
            repairs.advance_log_version();
        }
    }

    fn fail_history(&mut self, why: &str, now_ns: u64) {
        let Some(history) = &mut self.history else {
            return;
        };
        history.has_failed = true;
        let index = history.index;
        let name = segment_name(history.segment);
        let repairs = &self.files.parts.repairs;
        repairs.set_history_missing(true);
        if std::mem::take(&mut history.has_repaired) {
            repairs.advance_log_version();
        }
        let warning = format_args!(
            "cluster: a node needs the log after batch {index}, but this leader cannot get {name}: {why}. See docs/reference/cluster.md, \"A node \
             cannot catch up\""
        );
        self.warnings.warn(now_ns, warning);
    }

    /// Reports wake the worker earlier, so the pause is not returned as [`Wake::After`], which a stepped node would
    /// wait out.
    fn sleep_until_due(&mut self, now_ns: u64) -> Wake {
        let retries = self.damaged.values().filter_map(|d| d.backoff.due_ns());
        let suspects = self.suspects.first().map(|_| now_ns);
        let due_ns = retries.chain(suspects).chain(self.scrub_due_ns()).min();
        let pause_ns = due_ns.map_or(u64::MAX, |due_ns| due_ns.saturating_sub(now_ns));
        self.pause = Duration::from_nanos(pause_ns);
        Wake::WhenWoken
    }

    fn has_urgent_work(&self, now_ns: u64) -> bool {
        !self.suspects.is_empty()
            || self.history.is_some_and(|history| !history.has_failed)
            || self.damaged.values().any(|d| d.backoff.is_due(now_ns))
    }
}

impl<S: Storage> Worker for RepairWorker<S> {
    fn name(&self) -> &'static str {
        "repair"
    }

    fn begin(&mut self) {
        self.files.parts.repairs.wake_this_thread();
    }

    fn do_work(&mut self, now: Now) -> Wake {
        let now_ns = now.monotonic_ns;
        self.pause = Duration::MAX;
        self.watch_open_files(now_ns);
        self.files.update_end();
        if let Some(reports) = self.files.parts.repairs.take_reports() {
            self.handle_reports(reports);
        }
        let is_urgent = self.has_urgent_work(now_ns);
        if let Some((job, _)) = self.job.take_if(|(_, why)| is_urgent && *why == Reason::Scrub) {
            self.scrub.files.get_or_insert_default().push(job.file);
        }
        if self.job.is_none() {
            match self.begin_job(now_ns) {
                Ok(true) if self.job.is_none() => return Wake::AtOnce,
                Ok(_) => {}
                Err(error) => {
                    let warning = format_args!("repair: the scrub cannot read a file: {error}");
                    self.warnings.warn(now_ns, warning);
                    self.delay_scrub(now_ns);
                }
            }
        }
        let is_scrub_due = now_ns >= self.scrub.due_ns;
        match self.job.take_if(|(_, why)| is_scrub_due || *why != Reason::Scrub) {
            Some((job, reason)) => self.step(job, reason, now_ns),
            None => self.sleep_until_due(now_ns),
        }
    }

    fn sleep(&mut self, timeout: Duration) {
        std::thread::park_timeout(timeout.min(self.pause).min(WATCH_PERIOD));
    }
}
