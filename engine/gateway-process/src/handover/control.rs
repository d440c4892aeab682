//! The control socket, on which `lockstep gateway upgrade` reaches a gateway, and the thread that serves it.
//!
//! The thread does all of an upgrade that takes long, while the relay continues. It is not pinned and keeps the
//! capabilities of kernel bypass, because the new process inherits both from it.

use super::channel::Channel;
use super::old_process::{self, Failure, Successor};
use super::preflight::Upstream;
use super::socket_file::SocketFile;
use crate::Host;
use lockstep_control::admin::os::{has_hung_up, own_uid, peer_of};
use lockstep_gateway::handover::{Message, Upgraded};
use lockstep_net::Waker;
use lockstep_node::thread_fatal;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::signals;
use std::io;
use std::net::SocketAddr;
use std::os::unix::net::UnixListener;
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
    start: Sender<(UnixListener, SocketAddr)>,
    jobs: Receiver<Job>,
    has_job: Arc<AtomicBool>,
    thread: JoinHandle<()>,
    socket_file: SocketFile,
}

/// A step that needs the driver or the relay, with the way back for its result.
#[derive(Debug)]
enum Job {
    /// The result is whether there was a bypass.
    DetachBypass(Sender<Result<bool, Failure>>),
    DescribeUpstream(Sender<Result<Upstream, Failure>>),
    Transfer(Successor, Sender<Result<Upgraded, Failure>>),
}

impl Control {
    /// Starts the thread, which waits for its socket. Call it between [`Host::prepare`] and [`Host::begin`].
    pub fn start(host: &Host) -> Result<Self, Fatal> {
        let (start, started) = channel();
        let (submit, jobs) = channel();
        let has_job = Arc::<AtomicBool>::default();
        let server =
            Server { config: host.config.file.clone(), submit, has_job: Arc::clone(&has_job), waker: host.waker() };
        let serve = move || {
            if let Ok((listener, listen)) = started.recv() {
                server.run(&listener, listen);
            }
        };
        let thread = std::thread::Builder::new().name("control".to_owned()).spawn(serve);
        let thread = thread.map_err(|error| thread_fatal("control", &error))?;
        Ok(Self { start, jobs, has_job, thread, socket_file: SocketFile::of(&host.config.file) })
    }

    /// Binds the control socket of a gateway that listens on `listen`. The socket is not a condition of service.
    pub fn bind(&self, listen: SocketAddr) {
        match self.socket_file.bind() {
            Ok(listener) => self.serve(listener, listen),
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

    pub(super) fn serve(&self, listener: UnixListener, listen: SocketAddr) {
        let _ = self.start.send((listener, listen));
    }

    /// Runs the relay until a stop signal (`None`), or until a new process has taken over.
    ///
    /// # Errors
    /// If the new process took over and did not report that it runs.
    pub fn run(self, host: &mut Host) -> Result<Option<Upgraded>, Fatal> {
        loop {
            host.run(|| self.has_job.load(Ordering::Acquire));
            if signals::stop_requested() {
                self.socket_file.remove();
                return Ok(None);
            }
            self.has_job.store(false, Ordering::Release);
            let (successor, reply) = match self.jobs.recv().expect("the flag follows a job") {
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
            let end = match &result {
                Ok(upgraded) => Some(Ok(Some(upgraded.clone()))),
                Err(Failure::Lost(why)) => Some(Err(Fatal::new(ExitCode::Setup, why))),
                Err(Failure::Aborted(_)) => None,
            };
            let _ = reply.send(result);
            if let Some(end) = end {
                // It ends after it has responded to the command.
                let _ = self.thread.join();
                return end;
            }
        }
    }
}

struct Server {
    config: PathBuf,
    submit: Sender<Job>,
    has_job: Arc<AtomicBool>,
    waker: Waker,
}

impl Server {
    /// Serves one command at a time. Those in the backlog pass to the new process with the socket.
    fn run(&self, listener: &UnixListener, listen: SocketAddr) {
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
            let continues = matches!(result, Err(Failure::Aborted(_)));
            command.allow(COMMAND_TIMEOUT);
            let _ = command.send(&match result {
                Ok(upgraded) => Message::Upgraded(upgraded),
                Err(Failure::Lost(reason)) => Message::Failed { reason },
                Err(Failure::Aborted(why)) => {
                    Message::Failed { reason: format!("{why}; the running gateway continues") }
                }
            });
            if !continues {
                return;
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
            let mut successor = Successor::start(binary, &self.config, timeout)?;
            let upstream = self.on_relay_thread(Job::DescribeUpstream)?;
            successor.check(listener, listen, upstream)?;
            has_detached = self.on_relay_thread(Job::DetachBypass)?;
            successor.prepare()?;
            self.on_relay_thread(|reply| Job::Transfer(successor, reply))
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
        let stopping = |_| Failure::Lost("the gateway is stopping".to_owned());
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
    gateway.allow(Duration::from_millis(timeout_ms.into()) + RESULT_MARGIN);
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
