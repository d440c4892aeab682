//! The old process's side of a handover. Until it has read `Commit`, every failure leaves it serving.

use super::channel::Channel;
use super::preflight::Upstream;
use super::{RELEASE, is_this_binary, parent, probation, reach};
use crate::Host;
use lockstep_gateway::handover::{DESCRIPTORS_MAX, Message, Upgraded, VERSIONS, encode_connections};
use lockstep_net::{Handover, NetError, Sockets};
use lockstep_runtime::health::heartbeat_clock_ns;
use lockstep_runtime::process::signals;
use sd_notify::NotifyState;
use std::io::{self, ErrorKind};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::time::{Duration, Instant};

/// How long clients wait at most for a new process that hangs after it was ready.
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// How long the new process may take from `Commit` to `Running`.
const RUNNING_TIMEOUT: Duration = Duration::from_secs(10);
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);
const EXIT_POLL: Duration = Duration::from_micros(200);

/// Why an upgrade has failed.
#[derive(Debug)]
pub(super) enum Failure {
    /// This process still has all its sockets.
    Aborted(String),
    /// This process has no sockets any more, and must exit.
    Lost(ServiceLost),
    /// The new process has failed after it took over, and is gone. This process must start again as a gateway.
    RolledBack(String),
}

/// Why this process must exit although no successor is known to serve.
#[derive(Debug, thiserror::Error)]
pub(super) enum ServiceLost {
    #[error("the gateway is stopping")]
    Stopping,
    #[error("after a failed upgrade: {0}")]
    SocketsNotAdopted(NetError),
    #[error(
        "process {pid} took over, but did not report that it runs ({error}); if it has ended, start the gateway again"
    )]
    SuccessorSilent { pid: u32, error: io::Error },
    /// `why` is the reason for the rollback.
    #[error("{why}; cannot start this binary again: {error}")]
    RollbackFailed { why: String, error: io::Error },
}

/// The new process. Dropping it before its commit kills it.
#[derive(Debug)]
pub(super) struct Successor {
    child: Child,
    channel: Channel,
    binary: PathBuf,
    /// From its `Hello`.
    release: String,
    version: u32,
    has_committed: bool,
    /// False if the new process runs this process's own binary.
    needs_probation: bool,
}

/// Frees the NIC for the new process. Returns whether this one has kernel bypass.
pub(super) fn detach_bypass(host: &mut Host) -> Result<bool, Failure> {
    let started = Instant::now();
    host.driver.detach_bypass().map_err(|error| Failure::Aborted(error.to_string()))?;
    let has_bypass = host.driver.bypass_stats().is_some();
    if has_bypass {
        let pause_us = started.elapsed().as_micros() as u64;
        tracing::info!(pause_us, "kernel bypass is detached for the upgrade");
    }
    Ok(has_bypass)
}

impl Successor {
    /// Starts `binary` with the channel as its standard input, and agrees on a version. `timeout` also covers
    /// [`Self::check`] and [`Self::prepare`].
    pub fn start(binary: &Path, config: &Path, timeout: Duration) -> Result<Self, Failure> {
        let failed = |error| Failure::Aborted(format!("cannot start {binary:?}: {error}"));
        let (ours, theirs) = UnixStream::pair().map_err(failed)?;
        let mut command = Command::new(binary);
        parent::prepare(&mut command).map_err(failed)?;
        let child = command
            .args(["gateway", "--successor", "--config"])
            .arg(config)
            // With it, only this process would feed the watchdog (sd_watchdog_enabled(3)).
            .env_remove("WATCHDOG_PID")
            .stdin(OwnedFd::from(theirs))
            .spawn();
        // It holds the child's end of the channel, which would hide the child's exit.
        drop(command);
        let mut successor = Self {
            child: child.map_err(failed)?,
            channel: Channel::new(ours),
            binary: binary.to_owned(),
            release: String::new(),
            version: 0,
            has_committed: false,
            needs_probation: !is_this_binary(binary),
        };
        successor.channel.allow(timeout);
        reach("spawned");
        match successor.read_hello() {
            Ok(()) => Ok(successor),
            Err(error) => Err(successor.abort("did not start as a Lockstep gateway", &error)),
        }
    }

    fn read_hello(&mut self) -> io::Result<()> {
        let frame = self.channel.receive_known()?;
        let Message::Hello { versions, release, pid } = frame.message else {
            return Err(frame.unexpected());
        };
        self.version = VERSIONS.common(versions).ok_or_else(|| {
            io::Error::other(format!(
                "its release {release:?} has handover {versions}, but the running release {RELEASE:?} has {VERSIONS}; \
                 upgrade through a release that has both, or restart the gateway"
            ))
        })?;
        super::check_release(&release)?;
        self.release = release;
        // A kill reaches only the direct child.
        if pid != self.child.id() {
            return Err(io::Error::other("the gateway is a child of it; a wrapper must use `exec`"));
        }
        Ok(())
    }

    /// Waits until the new process has made the checks that need no NIC.
    pub fn check(&mut self, control: &UnixListener, listen: SocketAddr, upstream: Upstream) -> Result<(), Failure> {
        let prepare = Message::Prepare {
            version: self.version,
            release: RELEASE.to_owned(),
            listen,
            key_fingerprint: upstream.key_fingerprint,
            nodes: upstream.nodes,
        };
        let sent = self.channel.send_with(&prepare, &[], &[control.as_fd()]);
        sent.and_then(|()| self.expect(&Message::Checked)).map_err(|error| self.abort("did not become ready", &error))
    }

    /// Waits until the new process is initialised. Call [`detach_bypass`] first.
    pub fn prepare(&mut self) -> Result<(), Failure> {
        let sent = self.channel.send(&Message::Detached);
        sent.and_then(|()| self.expect(&Message::Ready)).map_err(|error| self.abort("did not become ready", &error))
    }

    /// Pauses the relay, and passes its sockets and state. Returns the number of connections; [`Self::finish`] must
    /// follow.
    pub fn transfer(&mut self, host: &mut Host) -> Result<u32, Failure> {
        let paused_at_ns = heartbeat_clock_ns();
        host.run_cycle();
        let sockets = host.driver.release();
        let sockets = sockets.map_err(|error| Failure::Aborted(error.to_string()))?;
        reach("released");
        self.channel.allow(PAUSE_MAX);
        let sent = self.send_state(host, &sockets, paused_at_ns);
        if let Err(error) = sent.and_then(|()| self.expect(&Message::Commit))
            && let Some(error) = self.revoke(error)
        {
            let failure = self.abort("did not take over", &error);
            let lost = |error| Failure::Lost(ServiceLost::SocketsNotAdopted(error));
            host.driver.adopt(sockets).map_err(lost)?;
            return Err(failure);
        }
        self.has_committed = true;
        let connections = sockets.connections.len() as u32;
        // Until now, a close in the new process has no effect on the wire.
        drop(sockets);
        reach("relieved");
        Ok(connections)
    }

    fn send_state(&self, host: &Host, sockets: &Sockets<TcpStream, OwnedFd>, paused_at_ns: u64) -> io::Result<()> {
        for batch in sockets.connections.chunks(DESCRIPTORS_MAX) {
            let (message, payload) = encode_connections(batch);
            let descriptors = Vec::from_iter(batch.iter().flat_map(|it| &it.socket).map(AsFd::as_fd));
            self.channel.send_with(&message, &payload, &descriptors)?;
        }
        reach("sent-connections");
        let state = host.relay.export().encode();
        let listeners = Vec::from_iter(sockets.listeners.iter().map(AsFd::as_fd));
        self.channel.send_with(&Message::State { paused_at_ns }, &state, &listeners)?;
        reach("sent-state");
        Ok(())
    }

    fn expect(&self, expected: &Message) -> io::Result<()> {
        let frame = self.channel.receive_known()?;
        if frame.message == *expected { Ok(()) } else { Err(frame.unexpected()) }
    }

    /// Makes a commit impossible from now on. Returns `None` if one has arrived before, otherwise the best explanation.
    fn revoke(&self, mut error: io::Error) -> Option<io::Error> {
        self.channel.stream.shutdown(Shutdown::Read).expect("a Unix socket can be shut down");
        while let Ok(frame) = self.channel.receive() {
            match frame.message {
                Message::Commit => return None,
                Message::Failed { reason } => error = io::Error::other(reason),
                _ => {}
            }
        }
        Some(error)
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Waits until the new process runs and has passed its probation, and makes it the service's main process. The
    /// process is not reaped here, so that systemd or the first process gets its exit status.
    pub fn finish(&mut self, connections: u32, config: &Path) -> Result<Upgraded, Failure> {
        let pid = self.child.id();
        if !self.needs_probation {
            report_main_process(pid);
        }
        self.channel.allow(RUNNING_TIMEOUT);
        let report = self.channel.receive_known().and_then(|frame| match frame.message {
            Message::Running { pause_us } => Ok(pause_us),
            _ => Err(frame.unexpected()),
        });
        if self.needs_probation {
            let rollback_reason = match &report {
                Ok(_) => probation::watch(&self.child, config).err().map(|error| error.to_string()),
                Err(error) => Some(format!("it did not report that it runs ({error})")),
            };
            if let Some(why) = rollback_reason
                && !signals::stop_requested()
            {
                self.kill();
                return Err(Failure::RolledBack(format!("{:?} took over, but {why}", self.binary)));
            }
            report_main_process(pid);
        }
        if signals::stop_requested() {
            // The signal was meant for the gateway.
            let _ = signals::terminate(pid);
        }
        let pause_us = report.map_err(|error| Failure::Lost(ServiceLost::SuccessorSilent { pid, error }))?;
        Ok(Upgraded { old_release: RELEASE.to_owned(), new_release: self.release.clone(), pid, connections, pause_us })
    }

    /// Kills the new process, and explains its failure.
    fn abort(&mut self, what: &str, error: &io::Error) -> Failure {
        let has_closed =
            matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::BrokenPipe | ErrorKind::ConnectionReset);
        let cause = match self.kill() {
            Some(status) if has_closed => format!("it ended ({status})"),
            _ => error.to_string(),
        };
        Failure::Aborted(format!("{:?} {what}: {cause}", self.binary))
    }

    /// Also waits for the exit, because a last system call could still change a socket's blocking mode.
    fn kill(&mut self) -> Option<ExitStatus> {
        let _ = self.child.kill();
        let started = Instant::now();
        loop {
            match self.child.try_wait() {
                Ok(None) if started.elapsed() < EXIT_TIMEOUT => std::thread::sleep(EXIT_POLL),
                status => return status.ok().flatten(),
            }
        }
    }
}

fn report_main_process(pid: u32) {
    if let Err(error) = sd_notify::notify(&[NotifyState::MainPid(pid)]) {
        tracing::warn!(%error, "cannot report the new process to the service manager");
    }
}

impl Drop for Successor {
    fn drop(&mut self) {
        if !self.has_committed {
            self.kill();
        }
    }
}
