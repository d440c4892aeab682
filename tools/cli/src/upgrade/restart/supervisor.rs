//! The supervisor: runs a node as its child, and stands in for it towards the service manager.
//!
//! It has no engine and no network socket. It forwards signals to the node, and notifications and the exit code from
//! it.
//!
//! **Invariant:** until the new binary has passed its probation, nothing that it does or omits ends or blocks this
//! process, and no notification of it reaches the service manager but its status line.

use super::binary::{Binary, shown};
use super::request::{POLL_INTERVAL, is_ready};
use super::{
    CANDIDATE_VARIABLE, EXTEND_PREFIX, FAILURE_PREFIX, Launch, PRIVILEGED, RESTART_EXIT_CODE, SUPERVISOR_VARIABLE,
    back_out, record, releases, setup_fatal,
};
use crate::output::print_error;
use lockstep_admin_api::protocol::{RestartState, RestartView};
use lockstep_cluster::BuildVersion;
use lockstep_config::Config;
use lockstep_node::health::Notifier;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::escaped;
use lockstep_runtime::process::{affinity, signals};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{self, Pid, PidfdFlags, Signal, WaitOptions};
use sd_notify::NotifyState;
use std::ffi::CStr;
use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The longest delay of a signal that arrives just before a sleep.
const IDLE_POLL: Duration = Duration::from_millis(250);
/// The limit of notifications between two checks of the deadline.
const NOTIFICATIONS_MAX: usize = 1024;
/// How long the killed descendants of a child may take to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
const PROCESS_NAME: &CStr = c"supervisor";

/// The process that lasts through a node's restart: its supervisor, or the node itself if it has none.
pub struct MainProcess(OwnedFd);

impl MainProcess {
    /// `None` if this process cannot see the node's.
    pub fn of_node(node: i32) -> Option<Self> {
        let status = fs::read_to_string(format!("/proc/{node}/status")).ok()?;
        let parent: i32 = status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().parse().ok()?;
        let name = if parent == 0 { Vec::new() } else { fs::read(format!("/proc/{parent}/comm")).ok()? };
        let main = if name.trim_ascii_end() == PROCESS_NAME.to_bytes() { parent } else { node };
        process::pidfd_open(Pid::from_raw(main)?, PidfdFlags::empty()).ok().map(Self)
    }

    pub fn has_exited(&self) -> bool {
        poll(&mut [PollFd::new(&self.0, PollFlags::IN)], Some(&Timespec::default())) == Ok(1)
    }
}

/// Supervises this binary, until it exits or requests a restart.
pub fn start(launch: &Launch, admin_socket: &Path) -> Result<(), Fatal> {
    let binary = Binary::running();
    let child = binary.and_then(|binary| Child::spawn(launch, binary, admin_socket, false));
    child.map_err(setup_fatal("cannot start the node's process"))?.supervise(launch)
}

/// Supervises the binary to which this one was backed out.
pub fn start_previous(launch: &Launch, restart: &RestartView, data: &Path, admin_socket: &Path) -> Result<(), Fatal> {
    let name = shown(restart.binary.as_ref());
    let binary = open(restart).map_err(|why| cannot_back_out(ExitCode::Configuration, &why, data))?;
    print_error(format_args!(
        "lockstep: warning: this binary was backed out, so {name} runs instead; point the service at that"
    ));
    let child = Child::spawn(launch, binary, admin_socket, false);
    child.map_err(setup_fatal("cannot start the node's process"))?.supervise(launch)
}

fn cannot_back_out(code: ExitCode, why: &str, data: &Path) -> Fatal {
    let what = format!(
        "this binary was backed out, and the previous one cannot start: {why}. Correct that, and start the node again. Only if no \
         node runs the previous release, you may remove {} on all of them to run this one again",
        shown(&data.join(record::NAME))
    );
    Fatal::new(code, what)
}

/// Starts the binary in the record, and supervises it if it passes its probation. Otherwise this process becomes the
/// node again, except in a back-out.
pub fn restart(launch: &Launch, data: &Path, admin_socket: &Path) -> Result<(), Fatal> {
    let mut restart = match record::read(data) {
        Ok(restart) => restart,
        Err(error) => {
            print_error(format_args!("lockstep: restart: cannot read its record: {error}"));
            return Err(launch.execute(Binary::running(), false));
        }
    };
    let why = match spawn_candidate(launch, &restart, data, admin_socket) {
        Ok(mut child) => match child.await_probation(&restart, data, admin_socket) {
            Ok(()) => return child.supervise(launch),
            Err(why) => {
                child.kill();
                await_journal_lock(launch);
                why
            }
        },
        Err(why) => why,
    };
    if signals::stop_requested() {
        return Ok(());
    }
    if restart.back_out.is_some() {
        // The other nodes may run the previous release by now, and this one could become their leader.
        return Err(cannot_back_out(ExitCode::Setup, &why, data));
    }
    (restart.state, restart.reason) = (RestartState::RollingBack, Some(why));
    // Without the record, the node reports the restart as interrupted.
    let _ = record::write(data, &restart);
    Err(launch.execute(Binary::running(), false))
}

/// A killed process holds the journal's lock until its memory is freed, and the previous binary would refuse to start
/// beside it. Only a child can be awaited with `wait`.
fn await_journal_lock(launch: &Launch) {
    // The node reports an invalid configuration, and a lock that is not released.
    let Ok(config) = Config::load(&launch.config) else { return };
    let until = Instant::now() + EXIT_TIMEOUT;
    while lockstep_node::refuse_second_start(&config).is_err() && Instant::now() < until {
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// The path is checked again: a node that has been compromised must not obtain this process's capabilities.
fn open(restart: &RestartView) -> Result<Binary, String> {
    let binary = Binary::open(restart.binary.as_ref(), is_privileged())?;
    binary.verify(restart.sha256.as_deref())?;
    Ok(binary)
}

fn spawn_candidate(launch: &Launch, restart: &RestartView, data: &Path, admin_socket: &Path) -> Result<Child, String> {
    // The command that waits for the outcome finds this process by its name.
    let _ = rustix::thread::set_name(PROCESS_NAME);
    if let Some(last_index) = restart.back_out.as_ref().and_then(|it| it.last_index) {
        let raised = feeding_watchdog(|| back_out::raise_floor(data, last_index).map_err(|why| why.to_string()));
        raised.map_err(|why| format!("no snapshot could be taken for it: {why}"))?;
    } else if is_older_release(restart) {
        // After a power loss, the restart's snapshot is usable only with its messages, and an older release may be
        // unable to replay from an earlier one. Only the node's stop has written them all.
        if let Err(why) = feeding_watchdog(|| back_out::sync_messages(data)) {
            print_error(format_args!("lockstep: warning: restart: continuing with unsynced stream files: {why}"));
        }
    }
    Child::spawn(launch, open(restart)?, admin_socket, true).map_err(|error| format!("cannot execute it: {error}"))
}

fn is_older_release(restart: &RestartView) -> bool {
    let candidate = restart.version.as_deref().and_then(|printed| releases::of_binary(printed).ok());
    candidate.is_some_and(|candidate| candidate.0 < BuildVersion::of_this_binary().0)
}

/// Runs `work`, which may take longer than the service manager's watchdog allows.
fn feeding_watchdog<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| {
        let worker = scope.spawn(work);
        while !worker.is_finished() {
            if sd_notify::watchdog_enabled().is_some() {
                let _ = sd_notify::notify(&[NotifyState::Watchdog]);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Whether a child inherits a capability that the node drops.
fn is_privileged() -> bool {
    use rustix::thread::{CapabilitySet, capability_is_in_ambient_set};
    let is_inherited = |capability| capability_is_in_ambient_set(capability).unwrap_or(false);
    [CapabilitySet::BPF, CapabilitySet::NET_ADMIN].into_iter().any(is_inherited)
}

/// The socket on which the child sends its notifications (sd_notify(3)). Dropping it removes the file.
struct NotifySocket {
    socket: UnixDatagram,
    path: PathBuf,
}

impl NotifySocket {
    /// The admin socket's directory is writable, and its name is short enough and unique to the node.
    fn bind(admin_socket: &Path) -> io::Result<Self> {
        let path = admin_socket.with_extension("sup");
        // Some senders accept only an absolute path.
        let absolute = std::path::absolute(&path)?;
        let _ = fs::remove_file(&path);
        let (socket, path) = match UnixDatagram::bind(&absolute) {
            Ok(socket) => (socket, absolute),
            Err(_) => (UnixDatagram::bind(&path)?, path),
        };
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
        socket.set_nonblocking(true)?;
        Ok(Self { socket, path })
    }
}

impl Drop for NotifySocket {
    fn drop(&mut self) {
        // If this fails, the next supervisor removes the file.
        let _ = fs::remove_file(&self.path);
    }
}

struct Child {
    binary: Binary,
    /// Also the id of its process group.
    pid: Pid,
    /// Readable when it has exited.
    exited: Option<OwnedFd>,
    status: Option<ExitStatus>,
    notifications: NotifySocket,
    manager: Option<Notifier>,
    is_on_probation: bool,
    /// The fatal error that it has reported.
    failure: Option<String>,
    /// The child has asked not to be killed before this time.
    needed_until: Instant,
    is_terminated: bool,
}

impl Child {
    fn spawn(launch: &Launch, binary: Binary, admin_socket: &Path, is_candidate: bool) -> io::Result<Self> {
        let _ = rustix::thread::set_name(PROCESS_NAME);
        let notifications = NotifySocket::bind(admin_socket)?;
        let mut command = launch.serve(&binary, true)?;
        command
            .args((launch.accepts_clock && !is_candidate).then_some("--accept-clock"))
            .env(SUPERVISOR_VARIABLE, if is_privileged() { PRIVILEGED } else { "plain" })
            .envs(is_candidate.then_some((CANDIDATE_VARIABLE, "1")))
            .env("NOTIFY_SOCKET", &notifications.path)
            .env_remove("WATCHDOG_PID");
        if sd_notify::watchdog_enabled().is_none() {
            command.env_remove("WATCHDOG_USEC");
        }
        // `wait` reaps it.
        let pid = Pid::from_child(&command.process_group(0).spawn()?);
        if let Ok(config) = Config::load(&launch.config) {
            // This process rarely runs, so it may also stay on their cores.
            let _ = affinity::keep_off(&config.pinned_cores());
        }
        let manager = std::env::var_os("NOTIFY_SOCKET");
        Ok(Self {
            binary,
            pid,
            exited: process::pidfd_open(pid, PidfdFlags::empty()).ok(),
            status: None,
            notifications,
            manager: manager.and_then(|address| Notifier::new(&address).ok()),
            is_on_probation: is_candidate,
            failure: None,
            needed_until: Instant::now(),
            is_terminated: false,
        })
    }

    /// Waits until the child has been ready for the time of its probation, and records that. The error is the reason
    /// why it failed.
    fn await_probation(&mut self, restart: &RestartView, data: &Path, admin_socket: &Path) -> Result<(), String> {
        let [timeout, probation] =
            [restart.start_timeout_ms, restart.probation_ms].map(|ms| Duration::from_millis(ms.into()));
        let has_passed = probe(admin_socket, probation).map_err(|error| format!("cannot start a thread: {error}"))?;
        let until = Instant::now() + timeout + probation;
        loop {
            let status = self.wait(POLL_INTERVAL);
            let failure = self.failure.as_ref().map(|it| format!(": {}", escaped(it))).unwrap_or_default();
            if let Some(status) = status {
                return Err(format!("it ended with {status}{failure}"));
            }
            if has_passed.load(Ordering::Acquire) {
                let done = RestartView { state: RestartState::Done, ..restart.clone() };
                record::write(data, &done).map_err(|error| format!("cannot record the outcome: {error}"))?;
                self.is_on_probation = false;
                // The service may have started in the middle of a back-out, and the child's own notification was
                // withheld.
                if restart.back_out.is_some()
                    && let Some(manager) = &mut self.manager
                {
                    manager.send(&NotifyState::Ready);
                }
                return Ok(());
            }
            // After a back-out, a node that waits for its peers must not return to the wrong release.
            if Instant::now() >= until.max(self.needed_until) && restart.back_out.is_none() {
                return Err(match self.failure {
                    Some(_) => format!("it was killed{failure}"),
                    None => {
                        format!("it did not recover and rejoin within {timeout:?} (--start-timeout), and was killed")
                    }
                });
            }
        }
    }

    /// Kills the child and its descendants, which may hold the journal's lock.
    fn kill(&mut self) {
        // These fail only if no such process is left.
        let _ = process::kill_process_group(self.pid, Signal::KILL);
        self.signal(Signal::KILL);
        while self.wait(POLL_INTERVAL).is_none() {}
    }

    /// Ends as the child does, or continues with the restart that it requests.
    fn supervise(mut self, launch: &Launch) -> Result<(), Fatal> {
        let status = loop {
            if let Some(status) = self.wait(IDLE_POLL) {
                break status;
            }
        };
        drop(self.notifications);
        let code = match (status.code(), status.signal()) {
            // It supervises its successor itself, so a supervisor is never older than the previous binary.
            (Some(RESTART_EXIT_CODE), _) if !signals::stop_requested() => {
                return Err(launch.execute(Ok(self.binary), true));
            }
            (Some(RESTART_EXIT_CODE), _) | (_, Some(libc::SIGTERM)) => 0,
            (Some(code), _) => code,
            // As a shell reports it.
            (None, signal) => 128 + signal.unwrap_or(0),
        };
        std::process::exit(code)
    }

    /// Sleeps for at most `timeout`, and forwards signals and notifications. Returns the child's status once it has
    /// exited.
    fn wait(&mut self, timeout: Duration) -> Option<ExitStatus> {
        if self.status.is_none() {
            let mut ready = vec![PollFd::new(&self.notifications.socket, PollFlags::IN)];
            ready.extend(self.exited.iter().map(|it| PollFd::new(it, PollFlags::IN)));
            // A signal ends the sleep with an error.
            let _ = poll(&mut ready, Timespec::try_from(timeout).ok().as_ref());
        }
        if signals::stop_requested() && !std::mem::replace(&mut self.is_terminated, true) {
            self.signal(Signal::TERM);
        }
        if signals::take_reopen_request() {
            self.signal(Signal::USR1);
        }
        // The reset watcher of the node that this process was is a child too.
        while let Ok(Some((pid, status))) = process::wait(WaitOptions::NOHANG) {
            if pid == self.pid {
                self.status = Some(ExitStatus::from_raw(status.as_raw()));
            }
        }
        self.forward_notifications();
        self.status
    }

    fn signal(&self, signal: Signal) {
        // After it was reaped, its id may belong to another process.
        if self.status.is_none() {
            let _ = process::kill_process(self.pid, signal);
        }
    }

    fn forward_notifications(&mut self) {
        let mut bytes = [0; 4096];
        let mut send = |state: NotifyState<'_>| self.manager.as_mut().map(|it| it.send(&state));
        for _ in 0..NOTIFICATIONS_MAX {
            let Ok(length) = self.notifications.socket.recv(&mut bytes) else {
                break;
            };
            for line in String::from_utf8_lossy(&bytes[..length]).lines() {
                if let Some(failure) = line.strip_prefix(FAILURE_PREFIX) {
                    self.failure = Some(failure.to_owned());
                } else if self.is_on_probation
                    && let Some(time) = line.strip_prefix(EXTEND_PREFIX)
                {
                    self.needed_until = Instant::now() + Duration::from_micros(time.parse::<u32>().unwrap_or(0).into());
                } else if !self.is_on_probation || line.starts_with("STATUS=") {
                    send(NotifyState::Custom(line));
                }
            }
        }
        // The start timeout takes the place of the watchdog, which would end this process too.
        if self.is_on_probation && sd_notify::watchdog_enabled().is_some() {
            send(NotifyState::Watchdog);
        }
    }
}

/// Returns a flag that is set once the node has been ready for `probation`. A separate thread polls the node, which may
/// never respond.
fn probe(admin_socket: &Path, probation: Duration) -> io::Result<Arc<AtomicBool>> {
    let has_passed = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&has_passed);
    let socket = admin_socket.to_owned();
    std::thread::Builder::new().spawn(move || {
        while !is_ready(&socket) {
            std::thread::sleep(POLL_INTERVAL);
        }
        std::thread::sleep(probation);
        // An election in between is not its failure.
        while !is_ready(&socket) {
            std::thread::sleep(POLL_INTERVAL);
        }
        flag.store(true, Ordering::Release);
    })?;
    Ok(has_passed)
}
