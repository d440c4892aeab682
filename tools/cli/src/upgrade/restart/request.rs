//! The node's side of a restart: everything before it stops, and the conclusion after it has started again.
//!
//! Both run on a thread of their own, as clients of the node's admin socket, so the control worker never waits for
//! them.

use super::binary::{Binary, shown};
use super::probation;
use super::{CANDIDATE_VARIABLE, PRIVILEGED, SUPERVISOR_VARIABLE, back_out, record, releases, summary};
use lockstep_admin_api::client::{AdminClient, ClientError};
use lockstep_admin_api::protocol::{
    Command, Reply, RestartNode, RestartState, RestartStatus, RestartView, ReturnRestartTurn, TakeRestartTurn,
};
use lockstep_cluster::BuildVersion;
use lockstep_config::{Config, STREAM_DIRECTORY};
use lockstep_control::admin::{ProbationState, RestartError, Restarter};
use lockstep_journal::storage::DirectStorage;
use lockstep_net::Waker;
use lockstep_pipeline::status::Status;
use lockstep_record::LogIndex;
use lockstep_runtime::event_log;
use lockstep_runtime::platform::system_time_ns;
use lockstep_storage::streams::mark_damaged;
use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::{Duration, Instant};

/// The limit of one admin request, and of the attempts to take or return the turn.
const TURN_TIMEOUT: Duration = Duration::from_secs(10);
/// The running binary has at least this time for a snapshot, and to rejoin, however short the start timeout of the new
/// one was.
const REJOIN_TIMEOUT_MIN: Duration = Duration::from_secs(60);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Executes `restart_node` for the control worker.
#[derive(Debug)]
pub struct NodeRestarter {
    this: Weak<Self>,
    config: PathBuf,
    data: PathBuf,
    socket: PathBuf,
    node: u64,
    log_buffer: Option<PathBuf>,
    /// The last requested restart. It has an outcome only after the turn was returned, so that the caller can go on to
    /// the next node.
    last: Mutex<Option<RestartView>>,
    /// The last restart that has stopped the node.
    executed: Mutex<Option<RestartView>>,
    /// The back-out for which the engine is armed.
    armed: Mutex<Option<RestartView>>,
    probation: Mutex<ProbationState>,
    is_due: AtomicBool,
    /// The main thread, and what the agents share.
    node_parts: OnceLock<(Waker, Arc<Status>)>,
}

impl Restarter for NodeRestarter {
    fn begin(&self, request: &RestartNode, identity: &str) -> Result<RestartView, RestartError> {
        let mut last = lock(&self.last);
        if let Some(last) = last.as_ref()
            && !last.state.is_outcome()
        {
            return Err(RestartError::InProgress { binary: shown(last.binary.as_ref()), by: last.by.clone() });
        }
        let next_id = last.as_ref().map_or(0, |last| last.id.saturating_add(1));
        let restart = RestartView {
            id: next_id.max(system_time_ns() / 1_000_000),
            state: RestartState::Checking,
            reason: None,
            by: identity.to_owned(),
            binary: request.binary.clone(),
            sha256: None,
            version: None,
            previous_version: None,
            start_timeout_ms: request.start_timeout_ms,
            probation_ms: request.probation_ms,
            back_out: None,
        };
        if let Some(previous) = last.as_ref()
            && !matches!(previous.state, RestartState::Checked | RestartState::Refused)
        {
            *lock(&self.executed) = Some(previous.clone());
        }
        let request = request.clone();
        let begun = restart.clone();
        self.spawn(move |this| this.run(&request, begun)).map_err(RestartError::Thread)?;
        Ok(last.insert(restart).clone())
    }

    fn last(&self) -> Option<RestartView> {
        lock(&self.last).clone()
    }

    fn last_executed(&self) -> Option<RestartView> {
        lock(&self.executed).clone()
    }

    fn probation(&self) -> ProbationState {
        *lock(&self.probation)
    }

    fn back_out_after(&self) -> Option<u64> {
        Some(lock(&self.armed).as_ref()?.back_out.as_ref()?.checked_index)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl NodeRestarter {
    /// `path` is the file of `config`.
    pub fn new(path: &Path, config: &Config) -> Arc<Self> {
        let data = &config.data.directory;
        let last = record::read(data).inspect_err(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                event_log::print(&format!("warning: cannot read the record of the last restart: {error}"));
            }
        });
        let mut last = last.ok();
        // The outcome has to wait until the node has rejoined, which needs a quorum.
        let is_candidate = std::env::var_os(CANDIDATE_VARIABLE).is_some();
        if !is_candidate
            && let Some(restart) = &mut last
            && restart.state == RestartState::Starting
        {
            restart.reason = Some(summary::INTERRUPTED.to_owned());
        }
        let is_requested = |it: &RestartView| it.state == RestartState::Starting && probation::requested(it).is_some();
        let is_pending = is_candidate && config.cluster.is_enabled() && last.as_ref().is_some_and(is_requested);
        Arc::new_cyclic(|this| Self {
            this: this.clone(),
            config: path.to_owned(),
            data: data.clone(),
            socket: config.admin.socket_path(data),
            node: config.cluster.node,
            log_buffer: config.data.log_buffer.clone(),
            executed: Mutex::default(),
            armed: Mutex::new(last.clone().filter(back_out::is_armed)),
            last: Mutex::new(last),
            probation: Mutex::new(if is_pending { ProbationState::Pending } else { ProbationState::NotNeeded }),
            is_due: AtomicBool::new(false),
            node_parts: OnceLock::new(),
        })
    }

    /// Call it when the node has started. Concludes the restart that has led to this start, if any.
    pub fn attach(&self, main_thread: Waker, status: Arc<Status>) -> io::Result<()> {
        let _ = self.node_parts.set((main_thread, status));
        let Some(restart) = self.last() else { return Ok(()) };
        let is_unfinished = matches!(restart.state, RestartState::Starting | RestartState::RollingBack);
        // A restart that is due was requested from this process, so it has not led to this start.
        if is_unfinished && !self.is_due() {
            self.spawn(move |this| this.conclude(restart))?;
        }
        Ok(())
    }

    /// Whether the node has its turn, and must stop for the restart now.
    pub fn is_due(&self) -> bool {
        self.is_due.load(Ordering::SeqCst)
    }

    /// Makes the restart due if the engine has applied a back-out record. Call it on the main thread whenever that
    /// wakes.
    pub fn poll_back_out(&self) -> io::Result<()> {
        let Some((_, status)) = self.node_parts.get() else { return Ok(()) };
        let Some(index) = status.back_out.reached() else { return Ok(()) };
        let mut restart = lock(&self.armed).clone().expect("only an armed engine holds");
        restart.state = RestartState::Starting;
        if let Some(back_out) = &mut restart.back_out {
            back_out.last_index = Some(index.0);
        }
        if status.applied_index() > index {
            // A recovery has replayed later batches too. The previous binary must write their messages itself.
            mark_damaged(&DirectStorage::at(&self.data.join(STREAM_DIRECTORY))).map_err(io::Error::other)?;
        }
        record::write(&self.data, &restart)?;
        self.is_due.store(true, Ordering::SeqCst);
        self.publish(restart);
        Ok(())
    }

    fn spawn(&self, work: impl FnOnce(&Self) + Send + 'static) -> io::Result<()> {
        let this = self.this.upgrade().expect("the caller has a reference");
        let thread = std::thread::Builder::new().name("restart".into());
        thread.spawn(move || work(&this)).map(drop)
    }

    fn publish(&self, restart: RestartView) {
        event_log::print(&format!("restart: {}", summary::restart(&restart)));
        *lock(&self.last) = Some(restart);
    }

    fn run(&self, request: &RestartNode, mut restart: RestartView) {
        if let Err(why) = self.prepare(request, &mut restart) {
            let is_recorded = restart.state == RestartState::Starting;
            (restart.state, restart.reason) = (RestartState::Refused, Some(why));
            if is_recorded {
                // If this write fails, the next start reports the restart as interrupted.
                let _ = record::write(&self.data, &restart);
            }
        }
        if restart.state == RestartState::Starting {
            self.is_due.store(true, Ordering::SeqCst);
        }
        self.publish(restart);
        if let Some((main_thread, _)) = self.node_parts.get() {
            main_thread.wake();
        }
    }

    /// Makes all checks, and leaves `restart` as `Starting` if the node must stop now, or else as `Checked`. The turn
    /// comes last, so that the node stops as soon as it is granted.
    fn prepare(&self, request: &RestartNode, restart: &mut RestartView) -> Result<(), String> {
        let is_privileged = std::env::var_os(SUPERVISOR_VARIABLE).is_some_and(|it| it == PRIVILEGED);
        let binary = Binary::open(request.binary.as_ref(), is_privileged)?;
        restart.sha256 = Some(binary.verify(request.sha256.as_deref())?);
        let version = restart.version.insert(binary.check(&self.config)?);
        let candidate = releases::of_binary(version)?;
        let previous = self.check_way_back();
        restart.previous_version =
            Some(previous.map_err(|why| format!("the running binary could not start again: {why}"))?);
        self.check_releases(candidate)?;
        let timeout = Duration::from_millis(request.start_timeout_ms.into()).max(REJOIN_TIMEOUT_MIN);
        if request.back_out {
            restart.state = RestartState::Checked;
            return if request.dry_run { Ok(()) } else { self.arm(&binary, restart, timeout) };
        }
        let mut turn = TakeRestartTurn {
            node: self.node,
            lease_ms: request.lease_ms(),
            allow_downtime: request.allow_downtime,
            dry_run: true,
        };
        send(&self.socket, Command::TakeRestartTurn(turn)).map_err(|error| error.to_string())?;
        if request.dry_run {
            restart.state = RestartState::Checked;
            return Ok(());
        }
        // The restart may be the remedy for failing snapshots. If the new binary cannot start without this snapshot,
        // the previous binary runs again.
        if let Err(why) = self.take_snapshot(timeout) {
            event_log::print(&format!("warning: restart: continuing without a new snapshot: {why}"));
        }
        restart.state = RestartState::Starting;
        record::write(&self.data, restart)
            .map_err(|error| format!("cannot write to {}: {error}", shown(&self.data)))?;
        turn.dry_run = false;
        // The successor of a leader needs a moment until every voter has responded to it.
        self.send_until_accepted(&Command::TakeRestartTurn(turn))
    }

    /// Prepares a back-out to `previous`. The preparation is stored in `restart.json`, so that a node which is killed
    /// still takes part.
    fn arm(&self, previous: &Binary, restart: &mut RestartView, timeout: Duration) -> Result<(), String> {
        let (_, status) = self.node_parts.get().ok_or("the node is still starting")?;
        self.take_snapshot(timeout).map_err(|why| format!("{why}. {}", summary::OTHER_WAY))?;
        let view = back_out::prepare(previous, &self.data, timeout).map_err(|why| why.to_string())?;
        let after = LogIndex(view.checked_index);
        restart.back_out = Some(view);
        let mut armed = lock(&self.armed);
        if status.back_out.reached().is_some() {
            return Err("the node is already backing out".to_owned());
        }
        record::write(&self.data, restart)
            .map_err(|error| format!("cannot write to {}: {error}", shown(&self.data)))?;
        *armed = Some(restart.clone());
        status.back_out.arm(after);
        Ok(())
    }

    /// A restart within the running minor release always passes, because it may be the remedy for an incident.
    fn check_releases(&self, candidate: BuildVersion) -> Result<(), String> {
        let running = BuildVersion::of_this_binary();
        if candidate.minor_release() == running.minor_release() {
            return Ok(());
        }
        if self.node == 0 {
            return releases::check(candidate, &[(0, Some(running.to_string()))]);
        }
        let mut client = AdminClient::connect_within(&self.socket, TURN_TIMEOUT).map_err(|error| error.to_string())?;
        let cluster = client.ask(Command::ShowCluster, None).map_err(|error| error.to_string())?;
        releases::check(candidate, &releases::of_members(cluster))
    }

    /// Takes the snapshot from which the next binary starts.
    ///
    /// An older binary stops at the activation of a feature that it lacks, even if a revert follows. It can only start
    /// from a snapshot after the revert. A binary that matches differently must not replay what this one has answered
    /// either.
    ///
    /// Another process takes the snapshot, so that a release which crashes there can still be replaced.
    fn take_snapshot(&self, timeout: Duration) -> Result<(), String> {
        let mut arguments = ["snapshot", "take", "--in-process"].map(OsStr::new).to_vec();
        arguments.push(self.data.as_os_str());
        arguments.extend(self.log_buffer.iter().flat_map(|path| ["--log-buffer".as_ref(), path.as_os_str()]));
        Binary::running().map_err(|error| error.to_string())?.run_tool(&arguments, timeout).map(drop)
    }

    /// Returns the version of the running binary.
    fn check_way_back(&self) -> Result<String, String> {
        let running = Binary::running().map_err(|error| error.to_string())?;
        let version = running.check(&self.config)?;
        let config = Config::load(&self.config).map_err(|fatal| fatal.message)?;
        let data = &config.data.directory;
        if !config.admin.enabled || *data != self.data || config.admin.socket_path(data) != self.socket {
            return Err(
                "data.directory or the admin socket has changed in the configuration; stop and start the node for that"
                    .to_owned(),
            );
        }
        Ok(version)
    }

    fn send_until_accepted(&self, command: &Command) -> Result<(), String> {
        let until = Instant::now() + TURN_TIMEOUT;
        loop {
            match send(&self.socket, command.clone()) {
                Ok(_) => return Ok(()),
                Err(error) if Instant::now() >= until => return Err(error.to_string()),
                Err(_) => std::thread::sleep(POLL_INTERVAL),
            }
        }
    }

    /// Returns only if the node has passed, or needs no probation.
    fn serve_probation(&self, restart: &RestartView) {
        if self.probation() != ProbationState::Pending {
            return;
        }
        let Some(duration) = probation::requested(restart) else { return };
        let listen = || {
            let (_, status) = self.node_parts.get()?;
            status.listening().map(|(address, ..)| address)
        };
        let failed = |why| *lock(&self.last) = Some(RestartView { reason: Some(why), ..restart.clone() });
        let has_led = probation::run(&self.config, &self.socket, &listen, self.node, duration, failed);
        if has_led {
            event_log::print(&format!("restart: {}", summary::PASSED));
        }
        *lock(&self.probation) = if has_led { ProbationState::Passed } else { ProbationState::NotNeeded };
    }

    /// Waits for the outcome, and returns the turn.
    fn conclude(&self, mut restart: RestartView) {
        if std::env::var_os(CANDIDATE_VARIABLE).is_some() {
            self.serve_probation(&restart);
            while !restart.state.is_outcome() {
                std::thread::sleep(POLL_INTERVAL);
                restart = record::read(&self.data).unwrap_or(restart);
            }
        } else {
            // The wait is limited: without a quorum the node never becomes ready, and a restart without an outcome
            // would prevent the next one.
            let until = Instant::now() + Duration::from_millis(restart.start_timeout_ms.into()).max(REJOIN_TIMEOUT_MIN);
            while !is_ready(&self.socket) && Instant::now() < until {
                std::thread::sleep(POLL_INTERVAL);
            }
            restart.state = match restart.state {
                RestartState::RollingBack => RestartState::RolledBack,
                _ => RestartState::Interrupted,
            };
            // If this write fails, the next start concludes the restart again.
            let _ = record::write(&self.data, &restart);
        }
        let turn = Command::ReturnRestartTurn(ReturnRestartTurn { node: self.node });
        if let Err(why) = self.send_until_accepted(&turn) {
            event_log::print(&format!("warning: restart: cannot return the turn, which will expire: {why}"));
        }
        self.publish(restart);
    }
}

fn send(socket: &Path, command: Command) -> Result<Reply, ClientError> {
    AdminClient::connect_within(socket, TURN_TIMEOUT)?.execute(command, None)
}

/// Whether the node at this admin socket has recovered and rejoined its cluster.
pub(super) fn is_ready(socket: &Path) -> bool {
    let reply = send(socket, Command::ShowRestart);
    matches!(reply, Ok(Reply::RestartStatus(RestartStatus { ready: true, .. })))
}
