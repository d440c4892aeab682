//! The agent `publisher`: applies the log to a state machine of its own, and publishes the feed's streams (decision
//! 0088).
//!
//! ```text
//! log buffer or segments ─▶ state machine ─▶ Feed ─┬─▶ multicast
//!                                                  └─▶ store ─▶ feed server
//! ```
//! While the feed has no receivers, the publisher advances in steps, and no batch wakes it (decision 0136).
//!
//! **Invariants:** it applies only what the engine has applied. Nothing waits for it. While it keeps up, it touches no
//! file on a disk. It never returns an error: after a failure it resumes from a snapshot, with backoff.

mod follower;
mod lag;
mod multicast;
mod source;

pub use multicast::MulticastSocket;
pub use source::Log;

use crate::shared::Shared;
use crate::store::{FeedStore, StoreError};
use follower::{Follower, Muted};
use lag::Lag;
use lockstep_admin_api::protocol::FeedState;
use lockstep_feed::StreamId;
use lockstep_journal::storage::Storage;
use lockstep_pipeline::status::Status;
use lockstep_pipeline::status::feed_status::FeedReport;
use lockstep_runtime::agent::{Agent, Now, WaitSet};
use lockstep_runtime::counters::{Counter, CounterId, Counters};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::platform::SharedPlatform;
use lockstep_storage::snapshot::Backoff;
use multicast::Multicast;
use std::sync::Arc;
use std::time::Duration;

/// A publisher that is catching up multicasts no batch that is older than this. Receivers recover from another node or
/// from a snapshot, instead of being flooded.
const MULTICAST_AGE_NS_MAX: u64 = 5_000_000_000;
/// Without receivers, the publisher pauses for at least this time whenever it has caught up.
const STEP_NS: u64 = 20_000_000;
/// How often a parked publisher checks a full queue. The store's worker does not wake it.
const STORE_POLL: Duration = Duration::from_millis(1);
/// How long a shutdown waits for a publisher that lags. The next start derives the rest.
const STOP_NS_MAX: u64 = 1_000_000_000;

/// What the publisher needs from its node.
#[derive(Debug)]
pub struct PublisherParts<S: Storage> {
    pub log: Log<S>,
    pub store: FeedStore<S>,
    pub shared: Arc<Shared>,
    pub status: Arc<Status>,
    pub platform: SharedPlatform,
    pub is_clustered: bool,
    /// A catch-up fails if the store's disk has less free space.
    pub catch_up_free_bytes_min: u64,
}

#[derive(Debug)]
struct PublisherCounters {
    index: Counter,
    messages: Counter,
    live: Counter,
    segment_batches: Counter,
    failures: Counter,
}

#[derive(Debug)]
pub struct PublisherAgent<S: Storage> {
    parts: PublisherParts<S>,
    /// `None` before the first duty cycle, and after a failure until the next attempt.
    follower: Option<Follower<S>>,
    /// The follower has it while there is one.
    multicast: Option<Multicast>,
    /// Batches up to this one were published before, or applied before this process started.
    published_index: u64,
    lag: Lag,
    backoff: Backoff,
    report: FeedReport,
    now_ns: u64,
    /// When the next step is due, unless there are receivers.
    step_due_ns: u64,
    is_stopping: bool,
    stop_began_ns: Option<u64>,
    counters: PublisherCounters,
}

impl<S: Storage> PublisherAgent<S> {
    /// Touches no file. Call it before the engine runs.
    pub fn new(parts: PublisherParts<S>, socket: Option<MulticastSocket>, counters: &Counters) -> Self {
        Self {
            follower: None,
            multicast: socket.map(|socket| Multicast::new(socket, counters)),
            published_index: parts.status.applied_index().0,
            parts,
            lag: Lag::default(),
            backoff: Backoff::default(),
            report: FeedReport::default(),
            now_ns: 0,
            step_due_ns: 0,
            is_stopping: false,
            stop_began_ns: None,
            counters: PublisherCounters {
                index: counters.counter(CounterId::FeedIndex),
                messages: counters.counter(CounterId::FeedMessages),
                live: counters.counter(CounterId::FeedLive),
                segment_batches: counters.counter(CounterId::FeedSegmentBatches),
                failures: counters.counter(CounterId::FeedFailures),
            },
        }
    }

    /// Whether this node's output may be wrong, so that nothing at all is published.
    fn is_suppressed(&self) -> bool {
        self.parts.status.is_silent() || self.parts.status.feed.is_outvoted()
    }

    /// The last batch that is known to be committed anywhere, and the time of that knowledge, which stops if consensus
    /// hangs. `None` without a working leader, and while a single node starts.
    fn committed(&self) -> Option<(u64, u64)> {
        let status = &self.parts.status;
        let (index, known_ns) = if self.parts.is_clustered {
            status.feed.leader_index()
        } else {
            status.is_started().then_some((0, self.now_ns))
        }?;
        Some((index.max(status.commit_index().0), known_ns))
    }

    fn resume(&mut self) -> Result<usize, Fatal> {
        if self.is_stopping || self.backoff.is_pending() && !self.backoff.is_due(self.now_ns) {
            return Ok(0);
        }
        let segment_batches = self.counters.segment_batches.clone();
        let follower = Follower::resume(&self.parts, &mut self.multicast, segment_batches)?;
        tracing::debug!(index = follower.index(), "feed: the publisher has resumed");
        self.follower = Some(follower);
        Ok(1)
    }

    fn publish(&mut self) -> Result<usize, Fatal> {
        let now_ns = self.now_ns;
        let committed = self.committed();
        let Some(follower) = &mut self.follower else {
            return self.resume();
        };
        // The clock matters only during a catch-up, so a wrong one cannot mute a publisher that keeps up.
        let is_catching_up = self.lag.current_until_ns(now_ns).is_none();
        let before_ns = if is_catching_up {
            let now = self.parts.platform.wall_ns();
            now.saturating_sub(MULTICAST_AGE_NS_MAX)
        } else {
            0
        };
        let is_prompt = self.parts.status.feed.has_receivers() || is_catching_up || self.is_stopping;
        if !is_prompt && now_ns < self.step_due_ns {
            return Ok(0);
        }
        let step_end = self.parts.status.applied_index().0;
        let muted = Muted { index: self.published_index, before_ns };
        let mut batches = 0;
        if follower.multicast().is_none_or(|it| it.poll_ready(now_ns)) && follower.store().has_space() {
            batches = follower.follow(&self.parts, muted)?;
        }
        // Those who wait for live data come first.
        follower.multicast().into_iter().for_each(Multicast::flush);
        follower.store().flush_live();
        if is_prompt && batches != 0 {
            self.parts.shared.wake_server();
        }
        let flushed = follower.store().flush();
        self.published_index = self.published_index.max(follower.index());
        flushed.map_err(|e| failure(&e))?;
        if is_catching_up && batches != 0 && follower.index() < self.parts.status.applied_index().0 {
            check_free_space(&self.parts)?;
        }
        if let Some((committed, known_ns)) = committed {
            self.lag.update(known_ns, follower.index(), committed);
        }
        if !is_prompt && follower.index() >= step_end {
            // Reporting work would shorten the thread's next parks.
            self.step_due_ns = now_ns + STEP_NS;
            return Ok(0);
        }
        Ok(batches)
    }

    #[cold]
    fn handle_failure(&mut self, why: &Fatal) {
        if let Some(follower) = self.follower.take() {
            self.multicast = follower.into_multicast();
        }
        self.lag = Lag::default();
        self.counters.failures.add(1);
        // The attempt may have taken longer than the backoff.
        let retry_s = self.backoff.on_failure(self.parts.platform.monotonic_ns());
        tracing::error!(retry_s, "feed: the publisher has failed, and trading continues: {}", why.message);
    }

    fn state(&self) -> FeedState {
        if self.is_suppressed() {
            FeedState::Suppressed
        } else if self.follower.is_none() && self.backoff.is_pending() {
            FeedState::Failed
        } else if self.parts.is_clustered && self.committed().is_none() {
            FeedState::NoLeader
        } else if self.lag.current_until_ns(self.now_ns).is_none() {
            FeedState::CatchingUp
        } else {
            FeedState::Live
        }
    }

    /// Publishes the state to receivers, to the feed server and to operators.
    fn announce(&mut self) {
        let state = self.state();
        let before = self.report.state;
        let is_live = state == FeedState::Live;
        if state != before && (is_live || before == FeedState::Live) && !self.is_stopping {
            tracing::info!(state = state.name(), "feed: the state has changed");
        }
        if (state == FeedState::Suppressed) != (before == FeedState::Suppressed) {
            // Its last messages may be wrong, and must not be retransmitted either.
            self.parts.store.set_withheld(state == FeedState::Suppressed);
        }
        let report = &mut self.report;
        report.state = state;
        report.expires_ns = self.lag.current_until_ns(self.now_ns).filter(|_| is_live).unwrap_or(0);
        if let Some(follower) = &mut self.follower {
            if is_live {
                self.backoff.on_success();
                follower.multicast().into_iter().for_each(Multicast::send_heartbeat);
            }
            let checkpoint = follower.checkpoint();
            report.session = checkpoint.day.map(|day| day.session_name);
            report.messages = checkpoint.mark(StreamId::ITCH).count;
            (report.index, report.checksum) = (follower.index(), checkpoint.checksum());
        }
        self.parts.shared.set_live_until(report.expires_ns);
        self.parts.status.feed.set_report(*report);
        self.counters.index.set(report.index);
        self.counters.messages.set(report.messages);
        self.counters.live.set(is_live.into());
    }
}

impl<S: Storage> Agent for PublisherAgent<S> {
    fn name(&self) -> &'static str {
        "publisher"
    }

    fn do_work(&mut self, now: Now) -> Result<usize, Fatal> {
        self.now_ns = now.monotonic_ns;
        let published = if self.is_suppressed() { Ok(0) } else { self.publish() };
        let work = published.inspect_err(|why| self.handle_failure(why)).unwrap_or(1);
        self.announce();
        Ok(work)
    }

    fn prepare_wait(&mut self, wait: &mut WaitSet) {
        let is_suppressed = self.is_suppressed();
        let Some(follower) = self.follower.as_mut().filter(|_| !is_suppressed) else {
            return;
        };
        if !follower.store().has_space() {
            wait.limit(STORE_POLL);
        }
        let is_live = self.report.state == FeedState::Live;
        if let Some(timeout_ns) = follower.multicast().and_then(|it| it.timeout_ns(is_live)) {
            wait.limit(Duration::from_nanos(timeout_ns));
        }
    }

    fn on_stop_requested(&mut self) {
        self.is_stopping = true;
    }

    /// The engine has stopped, so its applied index is final. The session has not ended, so no End of Session is sent.
    fn on_stop(&mut self, now: Now) -> Result<bool, Fatal> {
        let began_ns = *self.stop_began_ns.get_or_insert(now.monotonic_ns);
        let applied = self.parts.status.applied_index().0;
        let has_work = self.follower.as_mut().is_some_and(|follower| {
            follower.index() < applied
                || !follower.store().is_written()
                || follower.multicast().is_some_and(|it| !it.poll_ready(now.monotonic_ns))
        });
        let is_done = !has_work || self.is_suppressed() || now.monotonic_ns - began_ns >= STOP_NS_MAX;
        if is_done {
            self.counters.live.set(0);
        }
        Ok(is_done)
    }

    fn awaits(&self) -> String {
        "the last batches to be published".to_owned()
    }
}

/// A catch-up writes much faster than trading does, and would use up the space that is reserved for cancels.
fn check_free_space<S: Storage>(parts: &PublisherParts<S>) -> Result<(), Fatal> {
    let bytes_min = parts.catch_up_free_bytes_min;
    let Some(free) = parts.store.free_bytes().filter(|free| *free < bytes_min) else {
        return Ok(());
    };
    let what = format!(
        "the feed store's disk has {} MiB free, and a catch-up must leave {} MiB for trading; free space \
         (docs/how-to/disk-space.md)",
        free >> 20,
        bytes_min >> 20
    );
    Err(Fatal::new(ExitCode::Io, what))
}

fn failure(error: &StoreError) -> Fatal {
    Fatal::new(ExitCode::Io, error.to_string())
}
