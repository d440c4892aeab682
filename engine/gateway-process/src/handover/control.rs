//! The control socket, on which `lockstep gateway upgrade` reaches a gateway, and the thread that serves it.
//!
//! The thread does all of an upgrade that takes long, while the relay continues. It is not pinned and keeps the
//! capabilities of kernel bypass, because the new process inherits both from it.

use super::channel::Channel;
use super::old_process::{self, Failure, ServiceLost, Successor};
use super::preflight::Upstream;
use super::socket_file::SocketFile;
use super::{parent, probation};
use crate::Host;
use lockstep_control::admin::socket::os::{has_hung_up, own_uid, peer_of};
use lockstep_gateway::handover::{Message, Upgraded};
use lockstep_net::Waker;
use lockstep_node::thread_fatal;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::process::signals;
use std::io;
use std::net::SocketAddr;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

/// For the command's request, and for the response to it.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
/// The command waits this much longer than the gateway does for the new process.
const RESULT_MARGIN: Duration = Duration::from_secs(30);
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The relay thread's end of the control thread.
#[derive(Debug)]
pub struct Control {
    start: Sender<Startup>,
    jobs: Receiver<Job>,
    has_job: Arc<AtomicBool>,
    thread: JoinHandle<Result<Upgraded, ServiceLost>>,
    socket_file: SocketFile,
}

/// What the control thread needs before it can serve.
#[derive(Debug)]
struct Startup {
    listener: UnixListener,
    /// The address on which the gateway accepts clients.
    listen: SocketAddr,
    predecessor: Option<UnixStream>,
}

/// A gateway whose sockets another process has now. Its control thread watches that process.
#[derive(Debug)]
pub struct HandedOver {
    successor: u32,
    thread: JoinHandle<Result<Upgraded, ServiceLost>>,
}

impl HandedOver {
    /// Frees the host, and waits for the successor's probation. Calls `passed` after that.
    ///
    /// If this process must stay as the parent, it returns only when the last gateway has ended, with its exit code.
    pub fn retire(self, host: Host, passed: impl FnOnce(&Upgraded)) -> Result<Option<i32>, Fatal> {
        let sleep = lockstep_net::WaitSet::new(host.waker());
        host.is_retired.store(true, Ordering::Release);
        drop(host);
        let successor = self.successor;
        passed(&self.outcome()?);
        Ok(parent::stay(successor, sleep))
    }

    /// Returns when the successor has passed. If it fails, the control thread replaces this process.
    fn outcome(self) -> Result<Upgraded, Fatal> {
        self.thread.join().expect("a panic aborts").map_err(|why| Fatal::new(ExitCode::Setup, why.to_string()))
    }
}

/// A step that needs the driver or the relay, with the way back for its result.
#[derive(Debug)]
enum Job {
    /// The result is whether there was a bypass.
    DetachBypass(Sender<Result<bool, Failure>>),
    DescribeUpstream(Sender<Result<Upstream, Failure>>),
    /// The result has the number of connections.
    Transfer(Successor, Sender<Result<(Successor, u32), Failure>>),
}

impl Control {
    /// Starts the thread, which waits for its socket. Call it between [`Host::prepare`] and [`Host::begin`].
    pub fn start(host: &Host) -> Result<Self, Fatal> {
        let (start, started) = channel::<Startup>();
        let (submit, jobs) = channel();
        let has_job = Arc::<AtomicBool>::default();
        let server =
            Server { config: host.config.file.clone(), submit, has_job: Arc::clone(&has_job), waker: host.waker() };
        let serve = move || {
            let Startup { listener, listen, predecessor } = started.recv().map_err(|_| ServiceLost::Stopping)?;
            if let Some(predecessor) = predecessor {
                await_end_of_probation(predecessor);
            }
            server.run(&listener, listen)
        };
        let thread = std::thread::Builder::new().name("control".to_owned()).spawn(serve);
        let thread = thread.map_err(|error| thread_fatal("control", &error))?;
        Ok(Self { start, jobs, has_job, thread, socket_file: SocketFile::of(&host.config.file) })
    }

    /// Binds the control socket of a gateway that listens on `listen`. The socket is not a condition of service.
    pub fn bind(&self, listen: SocketAddr) {
        match self.socket_file.bind() {
            Ok(listener) => self.serve(listener, listen, None),
            Err(error) => tracing::warn!(
                %error,
                "cannot create the control socket, so `lockstep gateway upgrade` will not work. Let the gateway's user write one of \
                 these directories, and restart the gateway"
            ),
        }
    }

    /// The control socket of a successor. If links lead to the configuration, its names may have changed, so it is
    /// bound again.
    pub(super) fn rebind(&self, inherited: UnixListener) -> UnixListener {
        if self.socket_file.has_links() { self.socket_file.bind().unwrap_or(inherited) } else { inherited }
    }

    /// `predecessor` is the channel to the process from which this one has taken over.
    pub(super) fn serve(&self, listener: UnixListener, listen: SocketAddr, predecessor: Option<UnixStream>) {
        let _ = self.start.send(Startup { listener, listen, predecessor });
    }

    /// Runs the relay until a stop signal (`None`), or until a new process has taken over.
    ///
    /// # Errors
    /// If a failed upgrade has cost this process its sockets.
    pub fn run(self, host: &mut Host) -> Result<Option<HandedOver>, Fatal> {
        loop {
            host.run(|| self.has_job.load(Ordering::Acquire));
            if signals::stop_requested() {
                self.socket_file.remove();
                return Ok(None);
            }
            self.has_job.store(false, Ordering::Release);
            let (mut successor, reply) = match self.jobs.recv().expect("the flag follows a job") {
                Job::Transfer(successor, reply) => (successor, reply),
                Job::DescribeUpstream(reply) => {
                    let _ = reply.send(Ok(Upstream::of(host)));
                    continue;
                }
                Job::DetachBypass(reply) => {
                    let _ = reply.send(old_process::detach_bypass(host));
                    continue;
                }
            };
            let result = successor.transfer(host);
            let pid = successor.id();
            let is_aborted = matches!(result, Err(Failure::Aborted(_)));
            let is_lost = result.is_err();
            let _ = reply.send(result.map(|connections| (successor, connections)));
            if is_aborted {
                continue;
            }
            let handed_over = HandedOver { successor: pid, thread: self.thread };
            if is_lost {
                // The control thread ends with the error, after it has responded to the command.
                handed_over.outcome()?;
                return Ok(None);
            }
            return Ok(Some(handed_over));
        }
    }
}

/// The predecessor closes the channel when this process has passed. A further upgrade must wait for that, because only
/// the main process can name its successor to systemd.
fn await_end_of_probation(mut channel: UnixStream) {
    let _ = channel.set_read_timeout(Some(2 * probation::PROBATION));
    let _ = io::Read::read(&mut channel, &mut [0]);
}

struct Server {
    config: PathBuf,
    submit: Sender<Job>,
    has_job: Arc<AtomicBool>,
    waker: Waker,
}

impl Server {
    /// Serves one command at a time. Those in the backlog pass to the new process with the socket.
    fn run(&self, listener: &UnixListener, listen: SocketAddr) -> Result<Upgraded, ServiceLost> {
        loop {
            let Ok((stream, _)) = listener.accept() else {
                std::thread::sleep(ACCEPT_BACKOFF);
                continue;
            };
            let mut command = Channel::new(stream);
            command.allow(COMMAND_TIMEOUT);
            let result = match read_request(&command) {
                Ok((binary, timeout)) => self.upgrade(&binary, timeout, listener, listen),
                Err(error) => Err(Failure::Aborted(error.to_string())),
            };
            let failed = |reason| Message::Failed { reason };
            command.allow(COMMAND_TIMEOUT);
            match result {
                Ok(upgraded) => {
                    let _ = command.send(&Message::Upgraded(upgraded.clone()));
                    return Ok(upgraded);
                }
                Err(Failure::Aborted(why)) => {
                    let _ = command.send(&failed(format!("{why}; the running gateway continues")));
                }
                Err(Failure::Lost(why)) => {
                    let _ = command.send(&failed(why.to_string()));
                    return Err(why);
                }
                Err(Failure::RolledBack(why)) => {
                    tracing::error!("the upgrade failed, and this binary starts again: {why}");
                    let _ = command.send(&failed(format!(
                        "{why}; its clients were disconnected, and the previous binary runs again"
                    )));
                    return Err(ServiceLost::RollbackFailed { why, error: probation::start_again() });
                }
            }
        }
    }

    fn upgrade(
        &self,
        binary: &Path,
        timeout: Duration,
        listener: &UnixListener,
        listen: SocketAddr,
    ) -> Result<Upgraded, Failure> {
        let mut has_detached = false;
        let mut steps = || {
            probation::check_rollback(binary, &self.config).map_err(|error| Failure::Aborted(error.to_string()))?;
            let mut successor = Successor::start(binary, &self.config, timeout)?;
            let upstream = self.on_relay_thread(Job::DescribeUpstream)?;
            successor.check(listener, listen, upstream)?;
            has_detached = self.on_relay_thread(Job::DetachBypass)?;
            successor.prepare()?;
            let (mut successor, connections) = self.on_relay_thread(|reply| Job::Transfer(successor, reply))?;
            successor.finish(connections, &self.config)
        };
        let mut result = steps();
        if let Err(Failure::Aborted(why)) = &mut result {
            if has_detached {
                why.push_str("; kernel bypass is off until an upgrade succeeds");
            }
            tracing::warn!(?binary, "the upgrade failed, and this process continues: {why}");
        }
        result
    }

    fn on_relay_thread<T>(&self, job: impl FnOnce(Sender<Result<T, Failure>>) -> Job) -> Result<T, Failure> {
        let (reply, result) = channel();
        if self.submit.send(job(reply)).is_ok() {
            self.has_job.store(true, Ordering::Release);
            self.waker.wake();
        }
        let stopping = |_| Failure::Lost(ServiceLost::Stopping);
        result.recv().map_err(stopping)?
    }
}

/// Checks the user before it reads, so that other users cannot occupy the thread.
fn read_request(command: &Channel) -> io::Result<(PathBuf, Duration)> {
    let peer = peer_of(&command.stream)?;
    let own = own_uid();
    if !may_upgrade(peer.uid, own) {
        let uid = peer.uid;
        return Err(io::Error::other(format!(
            "uid {uid} may not upgrade this gateway; run the command as root or as uid {own}"
        )));
    }
    let frame = command.receive()?;
    let Message::Upgrade { binary, timeout_ms } = frame.message else {
        return Err(io::Error::other(format!("release {} does not know this command", super::RELEASE)));
    };
    if has_hung_up(&command.stream) {
        return Err(io::Error::other("the command has ended"));
    }
    if !binary.is_absolute() {
        return Err(io::Error::other(format!("{binary:?} is not an absolute path")));
    }
    tracing::info!(?binary, uid = peer.uid, pid = peer.pid, "upgrade requested");
    Ok((binary, Duration::from_millis(timeout_ms.into())))
}

fn may_upgrade(uid: u32, gateway_uid: u32) -> bool {
    uid == 0 || uid == gateway_uid
}

/// Makes the gateway of the file `config` hand over to `binary`, an absolute path, which has `timeout_ms` to become
/// ready.
///
/// # Errors
/// [`ExitCode::NotRunning`], [`ExitCode::NotPermitted`], [`ExitCode::CheckFailed`] with the gateway's reason, or
/// [`ExitCode::Unconfirmed`] if it did not respond.
pub fn request_upgrade(config: &Path, binary: PathBuf, timeout_ms: u32) -> Result<Upgraded, Fatal> {
    let mut gateway = Channel::new(SocketFile::of(config).connect().map_err(|error| {
        if error.kind() == io::ErrorKind::PermissionDenied {
            let what = format!("{error}; run the command as root or as the gateway's user");
            return Fatal::new(ExitCode::NotPermitted, what);
        }
        let what = format!("no gateway with {config:?} runs, or it has no control socket ({error})");
        Fatal::new(ExitCode::NotRunning, what)
    })?);
    gateway.allow(Duration::from_millis(timeout_ms.into()) + RESULT_MARGIN + 2 * probation::PROBATION);
    // A refusal may come before the request is sent.
    let sent = gateway.send(&Message::Upgrade { binary, timeout_ms });
    let is_refused = peer_of(&gateway.stream).is_ok_and(|peer| !may_upgrade(own_uid(), peer.uid));
    let error = match gateway.receive_known() {
        Ok(frame) => match frame.message {
            // No gateway of another user would have obeyed.
            Message::Upgraded(upgraded) if !is_refused => return Ok(upgraded),
            Message::Failed { reason } if is_refused => {
                return Err(Fatal::new(ExitCode::NotPermitted, reason));
            }
            Message::Failed { reason } => {
                return Err(Fatal::new(ExitCode::CheckFailed, format!("the upgrade failed: {reason}")));
            }
            _ => frame.unexpected(),
        },
        Err(error) => sent.err().unwrap_or(error),
    };
    let what = format!("the gateway did not report a result ({error}); its log shows which process serves");
    Err(Fatal::new(ExitCode::Unconfirmed, what))
}
