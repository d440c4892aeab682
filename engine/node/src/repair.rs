//! Repairs the files of a node whose recovery has failed, so that it can try again.
//!
//! A single node has only its archive, and gives up if that does not help. A cluster node waits for a peer with an
//! intact copy, and meanwhile serves its own intact parts: all nodes may be in this state at once. An end of the log
//! that may be the true one is accepted once enough copies have been asked for more (decisions 0108 and 0126).

use crate::pipeline::Parts;
use lockstep_cluster::FileExchange;
use lockstep_config::{Config, JOURNAL_DIRECTORY};
use lockstep_journal::OpenError;
use lockstep_journal::archive::is_archive_absent;
use lockstep_journal::directory::{HardStateError, LOCK_NAME, read_meta};
use lockstep_journal::storage::Storage;
use lockstep_net::Driver;
use lockstep_order_entry::Network;
use lockstep_pipeline::journal::{directory_fatal, open_fatal, storage_fatal};
use lockstep_runtime::agent::Now;
use lockstep_runtime::counters::{CounterId, Counters};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::health::WAITING;
use lockstep_storage::recovery::{Recovered, RecoveryFailure};
use lockstep_storage::repair::{Asked, Missing, RepairParts, RepairProgress, StartupRepair};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The pause after a failed attempt doubles from the first of these to the second. A new connection ends it.
const RETRY_NS: [u64; 2] = [500_000_000, 30_000_000_000];
/// How long peers get to connect before this node reports that none has a copy.
const QUIET_NS: u64 = 3_000_000_000;
/// How long the peers of an earlier repair get to connect again, even after the deadline.
const RECONNECT_NS: u64 = 1_000_000_000;
/// The longest sleep, so that connections are opened and kept alive.
const WAIT_MAX: Duration = Duration::from_millis(20);

/// What the repairs before a start have done.
#[derive(Clone, Debug, Default)]
pub struct Repaired {
    files: u64,
    duration_ns: u64,
    /// The part of `duration_ns` in which a voter was absent.
    waited_ns: u64,
    /// The peers that have responded.
    responders: BTreeSet<u64>,
}

impl Repaired {
    /// Adds a later repair.
    pub fn add(&mut self, later: Self) {
        self.files += later.files;
        self.duration_ns += later.duration_ns;
        self.waited_ns += later.waited_ns;
        self.responders.extend(later.responders);
    }

    /// Passes the totals on to the node that starts.
    pub fn pass_to<S: Storage>(&self, recovered: &mut Recovered<S>) {
        recovered.repaired_files = self.files;
        recovered.waited_ns = self.waited_ns;
    }
}

/// A node that repairs its files instead of running.
#[derive(Debug)]
pub struct RepairingNode<S: Storage, D> {
    repair: StartupRepair<S>,
    peers: Option<FileExchange<S, D>>,
    /// Why recovery has failed.
    cause: Fatal,
    report: fn(&str),
    repaired_files: u64,
    is_idle: bool,
    pause_ns: u64,
    retry_ns: u64,
    report_ns: u64,
    begun_ns: u64,
    /// The time until which no peer is taken to be absent.
    quiet_until_ns: u64,
    /// The time until which the backup and absent peers are awaited. `None` once that time has passed.
    wait_until_ns: Option<u64>,
    /// The peers that have responded. A batch that is not known to be committed is fetched only when the wait has
    /// ended, so one of them may have offered the only copy.
    responders: BTreeSet<u64>,
    /// Replaces `wait_until_ns` for those peers. It is twice `cluster.peer_wait` after the first repair has begun.
    return_until_ns: Option<u64>,
    /// The journal and its continuous backup, while the backup's disk is awaited.
    absent_backup: Option<(S, S)>,
    has_recorded_lost_writes: bool,
    _lock: S::Lock,
}

impl<S: Storage, D: Driver> RepairingNode<S, D> {
    /// Returns the error of `failure` if no repair can help. The time of `earlier` repairs counts towards
    /// `cluster.peer_wait`.
    pub fn new<N: Network<Driver = D>>(
        config: &Config,
        parts: &Parts<N>,
        data: &S,
        archive: Option<S>,
        (failure, earlier): (RecoveryFailure, Repaired),
        counters: &Counters,
    ) -> Result<Self, Fatal> {
        let Some(missing) = failure.missing else {
            return Err(failure.fatal);
        };
        let journal = data.open_directory(JOURNAL_DIRECTORY);
        let journal = journal.map_err(|e| storage_fatal(&e))?;
        let lock = journal.lock(LOCK_NAME).map_err(|e| storage_fatal(&e))?;
        let mut files = RepairParts {
            meta: read_meta(&journal).map_err(|e| directory_fatal(&e))?,
            journal,
            archive,
            expires_archive: config.archive.keep_days != 0,
            is_clustered: false,
            capacity: parts.platform.capacity(),
            repairs: Arc::default(),
        };
        let driver = |limits: &_| {
            let driver = parts.network.for_background().driver(limits);
            driver.map_err(|e| Fatal::new(ExitCode::Setup, format!("network driver: {e}")))
        };
        let peers = match &parts.cluster_key {
            Some(keys) => {
                FileExchange::new(config, &files, Arc::clone(&parts.platform), keys.clone(), counters, driver)?
            }
            None => None,
        };
        files.is_clustered = peers.is_some();
        counters.counter(CounterId::DamagedFiles).set(1);
        if matches!(&missing, Missing::Tail(tail) if tail.cut.is_none()) {
            (parts.report)(
                "recovery: the end of the log may be missing; asking the backup and the standbys for later records",
            );
        } else if matches!(missing, Missing::Tail(_)) {
            (parts.report)("recovery: the end of the log is torn or damaged; looking for an intact copy");
        } else if files.is_clustered || files.archive.is_some() {
            (parts.report)("recovery: the journal is damaged; looking for an intact copy");
        }
        let absent = absent_backup(config, &files, &missing, parts.report);
        let begun_ns = parts.platform.monotonic_ns();
        let quiet_until_ns = begun_ns + QUIET_NS;
        let peer_wait_ns = config.cluster.peer_wait_ms.saturating_mul(1_000_000);
        // Earlier repairs may have used up the wait, but peers still get the time to connect again.
        let end_of_wait = |total_ns: u64| {
            let remaining_ns = total_ns.saturating_sub(earlier.duration_ns);
            begun_ns.saturating_add(remaining_ns.max(peer_wait_ns.min(RECONNECT_NS)))
        };
        let is_sole_voter = peers.as_ref().is_none_or(FileExchange::is_sole_voter);
        Ok(Self {
            absent_backup: absent.map(|archive| (files.journal.clone(), archive)),
            repair: StartupRepair::new(files, missing, is_sole_voter),
            wait_until_ns: Some(end_of_wait(peer_wait_ns)),
            return_until_ns: Some(end_of_wait(peer_wait_ns.saturating_mul(2))),
            responders: earlier.responders,
            has_recorded_lost_writes: false,
            peers,
            cause: failure.fatal,
            report: parts.report,
            repaired_files: 0,
            is_idle: false,
            pause_ns: RETRY_NS[0],
            retry_ns: 0,
            report_ns: quiet_until_ns,
            begun_ns,
            quiet_until_ns,
            _lock: lock,
        })
    }

    /// Runs one step. When the repair is over, returns its result; then drop this value, and recover again.
    pub fn do_work(&mut self, now: Now) -> Result<Option<Repaired>, Fatal> {
        let now_ns = now.monotonic_ns;
        let progress = self.step(now_ns).map_err(|e| open_fatal(&OpenError::HardState(e)))?;
        self.is_idle = progress == RepairProgress::Waiting;
        match progress {
            RepairProgress::Busy | RepairProgress::Waiting => {}
            RepairProgress::Repaired(file, source) => {
                self.repaired_files += 1;
                (self.report)(&format!("recovery: restored {file} from {source}"));
            }
            RepairProgress::Done if self.repaired_files == 0 => {
                return Err(Fatal::new(self.cause.code, self.cause.message.clone()));
            }
            RepairProgress::Done | RepairProgress::NoContinuation => {
                // A voter that has connected may still be starting, so the election waits for it in full.
                let has_waited = self.peers.as_ref().is_some_and(FileExchange::has_absent_voter);
                let duration_ns = now_ns.saturating_sub(self.begun_ns);
                let waited_ns = if has_waited { duration_ns } else { 0 };
                let responders = std::mem::take(&mut self.responders);
                return Ok(Some(Repaired { files: self.repaired_files, duration_ns, waited_ns, responders }));
            }
            RepairProgress::Failed(why) => self.handle_failure(&why, now_ns)?,
        }
        if let Some(peers) = &mut self.peers {
            self.is_idle &= peers.do_work(now) == 0;
            if peers.take_has_new_peer() {
                self.retry_ns = 0;
                self.pause_ns = RETRY_NS[0];
            }
        }
        Ok(None)
    }

    fn step(&mut self, now_ns: u64) -> Result<RepairProgress, HardStateError> {
        if let (Some(peers), Some(tail)) = (&self.peers, self.repair.ambiguous_tail()) {
            // Dropped writes are recorded now, because a repair would hide them from the check at each handshake.
            let ends_cleanly = tail.written_end() == tail.tail.position;
            if ends_cleanly && !self.has_recorded_lost_writes && peers.has_acknowledged_after(&tail.tail) {
                self.repair.record_lost_writes()?;
                self.has_recorded_lost_writes = true;
            }
            // Raft can replace the tail, unless that would destroy intact batches that this node may have acknowledged.
            let may_truncate = tail.is_torn || !tail.has_later_batch;
            if may_truncate && peers.has_cluster_moved_on() {
                return self.repair.stop_asking();
            }
        }
        if self.wait_until_ns.is_some_and(|until_ns| now_ns >= until_ns) {
            // The wait is over, so the next attempt begins at once, with the copies that are there.
            self.wait_until_ns = None;
            self.absent_backup = None;
            self.retry_ns = 0;
        }
        if self.return_until_ns.take_if(|until_ns| now_ns >= *until_ns).is_some() {
            self.retry_ns = 0;
        }
        if let Some((journal, archive)) = &self.absent_backup
            && !is_archive_absent(journal, archive)
        {
            self.absent_backup = None;
        }
        if now_ns < self.retry_ns || self.absent_backup.is_some() {
            return Ok(RepairProgress::Waiting);
        }
        let is_waiting = self.wait_until_ns.is_some();
        // This node has not acknowledged the batches of a torn write, so absent voters are awaited for them only until
        // `cluster.peer_wait` has passed.
        let is_expendable = !is_waiting && self.repair.ambiguous_tail().is_some_and(|tail| tail.is_torn);
        self.repair.step(&mut |asked, has_later_batch| {
            self.responders.extend(asked);
            let may_wait = |peer| is_waiting || self.return_until_ns.is_some() && self.responders.contains(&peer);
            let has_later_batch = has_later_batch && !is_expendable;
            match &self.peers {
                Some(peers) if !peers.has_asked_enough(asked, has_later_batch, may_wait) => Asked::TooFew,
                Some(peers) if peers.has_asked_quorum(asked) => Asked::Quorum,
                _ => Asked::Enough,
            }
        })
    }

    fn handle_failure(&mut self, why: &str, now_ns: u64) -> Result<(), Fatal> {
        let cause = &self.cause.message;
        let Some(peers) = &self.peers else {
            return Err(Fatal::new(self.cause.code, format!("cannot restore {why}. {cause}")));
        };
        if now_ns >= self.quiet_until_ns {
            peers.check_removed()?;
        }
        if now_ns >= self.report_ns {
            self.report_ns = now_ns + RETRY_NS[1];
            tracing::warn!("{WAITING}no intact copy of {why}");
            let is_undamaged = self.repair.ambiguous_tail().is_some_and(|tail| tail.cut.is_none() || tail.is_torn);
            let may_await_responder = self.return_until_ns.is_some() && !self.responders.is_empty();
            (self.report)(&if is_undamaged && (self.wait_until_ns.is_some() || may_await_responder) {
                format!(
                    "recovery: no copy with later records has been found yet ({why}). Start all nodes and standbys \
                     now: after `cluster.peer_wait`, this node continues without any records that only the absent \
                     nodes have"
                )
            } else {
                format!(
                    "recovery: cannot restore {why}. This node waits for a peer with an intact copy: start all nodes. If none has one, \
                     stop this node and follow this message: {cause}"
                )
            });
        }
        self.retry_ns = now_ns + self.pause_ns;
        self.pause_ns = (2 * self.pause_ns).min(RETRY_NS[1]);
        Ok(())
    }

    /// Whether the last step had nothing to do.
    pub fn is_idle(&self) -> bool {
        self.is_idle
    }

    /// Blocks until there may be work.
    pub fn wait(&mut self) {
        if !self.is_idle {
            return;
        }
        match &mut self.peers {
            Some(peers) => peers.wait(WAIT_MAX),
            None => std::thread::park_timeout(WAIT_MAX),
        }
    }
}

/// Returns the continuous backup, and reports it, if the repair needs it and its disk is not mounted.
fn absent_backup<S: Storage>(
    config: &Config,
    files: &RepairParts<S>,
    missing: &Missing,
    report: fn(&str),
) -> Option<S> {
    let archive = files.archive.as_ref()?;
    // A peer can supply whatever is known to be missing. Only the end of the log may be in the backup alone.
    let can_peer_supply = files.is_clustered && !matches!(missing, Missing::Tail(_));
    let needs_backup = config.archive.continuous && !can_peer_supply;
    if !needs_backup || !is_archive_absent(&files.journal, archive) {
        return None;
    }
    let what = format!(
        "the backup in {} is not there: is its disk mounted? This node waits for it up to `cluster.peer_wait` ({} ms)",
        archive.describe(),
        config.cluster.peer_wait_ms
    );
    tracing::warn!("{WAITING}{what}");
    report(&format!("recovery: {what}"));
    Some(archive.clone())
}
