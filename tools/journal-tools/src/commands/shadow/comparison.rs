//! Applies the log in step with the checksums that the node has published.
//!
//! The node's rings hold only recent batches, advance independently, and omit some batches. So samples are queued until
//! the replay reaches them, and the replay never passes the slowest ring. Every batch in a ring is committed.

use super::REMEDY;
use super::days::PastDays;
use super::report::{Compared, Coverage, Report, title};
use lockstep_core::Capacity;
use lockstep_journal::directory::read_meta;
use lockstep_journal::storage::DirectStorage;
use lockstep_pipeline::journal::{directory_fatal, storage_fatal};
use lockstep_runtime::counters::{ChecksumKind, CounterId, CountersView};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::escaped;
use lockstep_storage::snapshot::{MessageTypes, StateCopy};
use std::collections::VecDeque;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The batches of one step. The node's rings are read again between two steps.
const BATCHES_MAX: u64 = 1024;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    Applied,
    /// The node has published nothing further, or its segments lack the next batch.
    Waiting,
    Done,
}

pub struct Comparison {
    shadow: StateCopy<DirectStorage>,
    metrics: PathBuf,
    /// The metrics file of the node's latest run.
    node: CountersView,
    /// The releases of those runs.
    releases: Vec<String>,
    has_feed: bool,
    /// In the order of [`ChecksumKind::ALL`].
    checks: [Check; 3],
    past_days: PastDays,
    from_index: u64,
    /// The last batch to compare, once the comparison is ending.
    goal: Option<u64>,
}

/// The comparison of one checksum.
#[derive(Default)]
struct Check {
    /// The node's samples that the replay has not reached: batch index and value.
    queue: VecDeque<(u64, u64)>,
    /// No further sample will come for this batch or an earlier one.
    frontier: u64,
    /// Accepted orders that the next sample covers.
    pending_orders: u64,
    orders: u64,
    /// The types of the OUCH or ITCH messages that were compared.
    types: MessageTypes,
    samples: u64,
    last_index: u64,
}

impl Comparison {
    /// `node` is the file at `metrics`. The replay omits as much as it can of the log before the time `since_ns`.
    pub fn start(
        journal: &Path,
        streams: PathBuf,
        metrics: PathBuf,
        node: CountersView,
        since_ns: u64,
    ) -> Result<Self, Fatal> {
        let storage = DirectStorage::open(journal).map_err(|e| storage_fatal(&e))?;
        let meta = read_meta(&storage).map_err(|e| directory_fatal(&e))?;
        // The node's digests decide. Those in the log may be of an earlier leader that was wrong.
        let shadow = StateCopy::start_since(&storage, &meta, Capacity::default(), since_ns)?.clustered(true);
        Ok(Self {
            from_index: shadow.tail().index,
            past_days: PastDays::new(streams, &shadow.sink().streams.marks),
            shadow,
            metrics,
            releases: vec![release(&node)],
            node,
            has_feed: false,
            checks: Default::default(),
            goal: None,
        })
    }

    /// Applies and compares some batches. With `is_ending`, the node's present batch becomes the last one.
    pub fn step(&mut self, is_ending: bool) -> Result<Step, Fatal> {
        let sets_goal = is_ending && self.goal.is_none();
        self.read_node(sets_goal).map_err(|e| Fatal::new(ExitCode::Io, format!("the node's metrics file: {e}")))?;
        let before = self.index();
        let frontier = self.frontier();
        // A node that is recovering has published nothing yet.
        if sets_goal && self.node_index() >= before.max(1) {
            self.goal = Some(self.node_index());
        }
        let until = frontier.min(self.goal.unwrap_or(u64::MAX)).min(before + BATCHES_MAX);
        self.compare()?;
        while self.index() < until && self.apply(frontier)? {
            self.compare()?;
        }
        if self.goal.is_some_and(|goal| self.index().min(frontier) >= goal) {
            return Ok(Step::Done);
        }
        if self.index() > before {
            return Ok(Step::Applied);
        }
        if before < until && self.shadow.is_trimmed()? {
            let what = format!("the log after batch {before} was trimmed during the replay; run the command again");
            return Err(Fatal::new(ExitCode::Incomplete, what));
        }
        Ok(Step::Waiting)
    }

    /// The last batch that was applied.
    pub fn index(&self) -> u64 {
        self.shadow.tail().index
    }

    /// The last batch that the node is known to have applied.
    pub fn node_index(&self) -> u64 {
        self.checks[ChecksumKind::Digest as usize].frontier
    }

    pub fn has_compared(&self) -> bool {
        self.checks.iter().any(|check| check.samples > 0)
    }

    /// What a [`Step::Waiting`] waits for.
    pub fn awaited(&self) -> String {
        let index = self.index();
        let is_late = |kind: &ChecksumKind| self.checks[*kind as usize].frontier == self.frontier();
        match (self.shadow.end_reason(), ChecksumKind::ALL.into_iter().find(is_late)) {
            (Some(reason), _) if index < self.frontier() => format!(
                "the segments have no batch after batch {index} ({reason}), although the node has applied more; run \
                 `lockstep journal verify`"
            ),
            (_, kind) => format!(
                "the node has published no {} after batch {}; read its event log",
                title(kind.map_or("", name)),
                self.frontier()
            ),
        }
    }

    pub fn report(&self) -> Report {
        let compared = |kind: ChecksumKind| {
            let Check { orders, samples, last_index, .. } = self.checks[kind as usize];
            let is_enabled = kind != ChecksumKind::Feed || self.has_feed;
            let why =
                if is_enabled { "the node has published none for these batches" } else { "the node has no [feed]" };
            let not_compared = (samples == 0).then(|| why.to_owned());
            Compared { name: name(kind).to_owned(), is_enabled, samples, last_index, orders, not_compared }
        };
        let types = |kind: ChecksumKind| self.checks[kind as usize].types;
        Report {
            from_index: self.from_index,
            to_index: self.index(),
            releases: self.releases.clone(),
            checksums: ChecksumKind::ALL.map(compared).into(),
            coverage: Coverage::new(self.past_days.report(), types(ChecksumKind::Streams), types(ChecksumKind::Feed)),
            requests: None,
            way_back: None,
        }
    }

    /// Returns the state, and the id of the node's process.
    pub fn finish(self) -> (StateCopy<DirectStorage>, u64) {
        (self.shadow, self.node.sample().map_or(0, |sample| sample.process))
    }

    fn frontier(&self) -> u64 {
        self.checks.iter().map(|check| check.frontier).fold(u64::MAX, u64::min)
    }

    /// Refills the empty queues, or all of them for the last time. So they stay short however far the replay lags.
    fn read_node(&mut self, is_last: bool) -> io::Result<()> {
        if std::fs::metadata(&self.metrics).is_ok_and(|file| file.ino() != self.node.run_id()) {
            self.node = CountersView::open(&self.metrics)?;
            self.releases.push(release(&self.node));
            self.releases.dedup();
        }
        let index = self.index();
        let gauge = |id| self.node.find(id).map_or(0, |offset| self.node.value(offset));
        for kind in ChecksumKind::ALL {
            // A publisher that has resumed from a snapshot has no sample until the next batch. Its index is read before
            // its ring.
            let frontier = match kind {
                ChecksumKind::Feed if gauge(CounterId::FeedEnabled) == 0 => self.node_index(),
                ChecksumKind::Feed => {
                    self.has_feed = true;
                    gauge(CounterId::FeedIndex)
                }
                _ => 0,
            };
            let check = &mut self.checks[kind as usize];
            if check.queue.is_empty() || is_last {
                let samples = self.node.checksums(kind)?;
                let newest = samples.last().map_or(0, |sample| sample.0);
                let first = index.max(check.frontier + 1);
                check.queue.extend(samples.into_iter().filter(|sample| sample.0 >= first));
                check.frontier = check.frontier.max(newest).max(frontier);
            }
        }
        Ok(())
    }

    /// Applies the next batch, if the segments have it.
    fn apply(&mut self, commit_index: u64) -> Result<bool, Fatal> {
        let before = self.shadow.sink().orders;
        if self.shadow.follow(commit_index, 1)? == 0 {
            return Ok(false);
        }
        // The node has recorded the end of these days, because its stream checksum has reached this batch.
        let streams = &mut self.checks[ChecksumKind::Streams as usize];
        for day in &self.shadow.sink().ended {
            let orders = std::mem::take(&mut streams.pending_orders);
            if self.past_days.compare(&day.marks)? {
                streams.orders += orders;
                streams.types |= day.types;
            }
        }
        let begins_day = self.shadow.sink().streams.stream_index == self.index();
        for (kind, check) in ChecksumKind::ALL.into_iter().zip(&mut self.checks) {
            check.pending_orders += self.shadow.sink().orders - before;
            let is_reset = match kind {
                ChecksumKind::Digest => false,
                ChecksumKind::Streams => begins_day,
                ChecksumKind::Feed => begins_day && !self.shadow.day().is_rolled(),
            };
            if is_reset {
                check.pending_orders = 0;
            }
        }
        Ok(true)
    }

    /// Compares the samples of the last applied batch.
    fn compare(&mut self) -> Result<(), Fatal> {
        let index = self.index();
        for (kind, check) in ChecksumKind::ALL.into_iter().zip(&mut self.checks) {
            let Some(&(_, expected)) = check.queue.front().filter(|sample| sample.0 == index) else {
                continue;
            };
            let own = checksum(&self.shadow, kind);
            if own != expected {
                let what = format!(
                    "the {} differs after batch {index}: release {} has {expected:016x}, and this binary {own:016x}. \
                     The difference arose after batch {}. {REMEDY}",
                    title(name(kind)),
                    self.releases.join(", "),
                    check.last_index.max(self.from_index),
                );
                return Err(Fatal::new(ExitCode::CheckFailed, what));
            }
            check.queue.pop_front();
            match kind {
                ChecksumKind::Digest => {}
                ChecksumKind::Streams => check.types |= self.shadow.sink().streams.types,
                ChecksumKind::Feed => check.types |= self.shadow.sink().itch_types(),
            }
            check.orders += std::mem::take(&mut check.pending_orders);
            check.samples += 1;
            check.last_index = index;
        }
        Ok(())
    }
}

pub(super) fn checksum(shadow: &StateCopy<DirectStorage>, kind: ChecksumKind) -> u64 {
    match kind {
        ChecksumKind::Digest => shadow.machine().digest(),
        ChecksumKind::Streams => shadow.sink().streams.marks.checksum().into(),
        ChecksumKind::Feed => shadow.sink().checkpoint().checksum(),
    }
}

fn name(kind: ChecksumKind) -> &'static str {
    match kind {
        ChecksumKind::Digest => "digest",
        ChecksumKind::Streams => "stream",
        ChecksumKind::Feed => "feed",
    }
}

fn release(node: &CountersView) -> String {
    let sample = node.sample().ok();
    let series = sample.as_ref().and_then(|it| it.metric(CounterId::BuildInfo)?.series.first());
    escaped(series.map_or("unknown", |it| &it.label_value)).into_owned()
}
