//! The thread of the first process that starts successors, and decides which worker accepts.
//!
//! The first process stays until the service ends, so systemd or a container watches one process id. A successor may be
//! of any release, so the channel and the upgrade request are frozen (docs/reference/draining.md).

use super::control::{self, Upgrade};
use super::{ACCEPT, DRAIN, POLL_INTERVAL, READY, listeners};
use lockstep_runtime::event_log;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::process::signals;
use sd_notify::NotifyState;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpListener};
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::{Child, Command};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

const WORKERS_MAX: usize = 16;

struct Supervisor {
    sockets: Vec<TcpListener>,
    /// Oldest first.
    workers: Vec<Worker>,
    /// The process id of the worker that last got [`ACCEPT`].
    accepting: Option<u32>,
}

struct Worker {
    channel: UnixStream,
    /// `None` for the worker of this process.
    child: Option<Child>,
}

/// Returns the channel of this process's own worker, and the thread, which ends after the last worker.
pub fn start(
    sockets: &[TcpListener],
    upgrades: Option<UnixListener>,
) -> io::Result<(UnixStream, JoinHandle<Result<(), Fatal>>)> {
    let (channel, theirs) = UnixStream::pair()?;
    channel.set_nonblocking(true)?;
    let sockets = sockets.iter().map(TcpListener::try_clone).collect::<io::Result<_>>()?;
    let supervisor = Supervisor { sockets, workers: vec![Worker { channel, child: None }], accepting: None };
    let thread = thread::Builder::new().name("upgrades".to_owned()).spawn(move || supervisor.run(upgrades))?;
    Ok((theirs, thread))
}

impl Supervisor {
    fn run(mut self, upgrades: Option<UnixListener>) -> Result<(), Fatal> {
        self.choose_accepting();
        notify(NotifyState::Ready);
        while !signals::stop_requested() {
            if self.workers.is_empty() {
                return Err(Fatal::new(ExitCode::Setup, "the last process of the service has ended; see its log"));
            }
            if let Some(Ok((command, _))) = upgrades.as_ref().map(UnixListener::accept) {
                let result = control::read(&command).and_then(|request| self.upgrade(&request));
                if let Err(error) = &result {
                    event_log::print(&format!("warning: an upgrade has failed: {error}"));
                }
                let _ = control::write(&command, &result.map_err(|error| error.to_string()));
            }
            thread::sleep(POLL_INTERVAL);
            self.workers.retain_mut(|worker| {
                let is_running = worker.is_running();
                if !is_running && let Err(failure) = worker.wait() {
                    event_log::print(&format!("warning: {}", failure.message));
                }
                is_running
            });
            self.choose_accepting();
        }
        drop(upgrades);
        for worker in &self.workers {
            let _ = worker.channel.shutdown(Shutdown::Write);
        }
        // Every worker is waited for, also after one has failed.
        let results = Vec::from_iter(self.workers.iter_mut().map(Worker::wait));
        results.into_iter().collect()
    }

    /// Makes the newest worker accept, and the previous one drain. A command to a worker that has just ended is lost.
    /// The next call then chooses another.
    fn choose_accepting(&mut self) {
        let Some(newest) = self.workers.last() else { return };
        if self.accepting == Some(newest.pid()) {
            return;
        }
        let _ = (&newest.channel).write_all(&[ACCEPT]);
        if let Some(previous) = self.workers.iter().find(|it| Some(it.pid()) == self.accepting) {
            let _ = (&previous.channel).write_all(&[DRAIN]);
        }
        // `lockstep-release` reads the process id from this text.
        let status = format!("process {} accepts connections", newest.pid());
        if self.accepting.replace(newest.pid()).is_some() {
            event_log::print(&status);
        }
        notify(NotifyState::Status(&status));
    }

    /// Returns the successor's process id. After an error nothing has changed.
    fn upgrade(&mut self, request: &Upgrade) -> io::Result<u32> {
        if self.workers.len() >= WORKERS_MAX {
            return Err(io::Error::other(format!(
                "{WORKERS_MAX} processes run, which is the limit; send SIGTERM to a draining one other than {}",
                std::process::id()
            )));
        }
        let binary = &request.binary;
        let (channel, theirs) = UnixStream::pair()?;
        channel.set_nonblocking(true)?;
        listeners::send(&channel, &self.sockets)?;
        let child = Command::new(binary)
            .args(std::env::args_os().skip(1))
            .arg("--successor")
            .env_remove("NOTIFY_SOCKET")
            .stdin(OwnedFd::from(theirs))
            .spawn();
        let mut child = child.map_err(|error| io::Error::other(format!("cannot start {binary:?}: {error}")))?;
        if let Err(error) = wait_until_ready(&channel, Duration::from_millis(request.timeout_ms)) {
            let _ = child.kill();
            let status = child.wait()?;
            return Err(io::Error::other(format!("{binary:?} did not become ready ({status}): {error}")));
        }
        let pid = child.id();
        self.workers.push(Worker { channel, child: Some(child) });
        self.choose_accepting();
        Ok(pid)
    }
}

fn wait_until_ready(mut channel: &UnixStream, timeout: Duration) -> io::Result<()> {
    const REASON_BYTES_MAX: u64 = 4096;
    let started = Instant::now();
    let mut received = Vec::new();
    loop {
        let read = (&mut channel).take(REASON_BYTES_MAX - received.len() as u64).read_to_end(&mut received);
        let reason = match (read, &received[..]) {
            (Err(error), [READY]) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            (Err(error), _) if error.kind() == ErrorKind::WouldBlock => {
                if signals::stop_requested() {
                    "the service is stopping".to_owned()
                } else if started.elapsed() >= timeout {
                    format!("--timeout ({timeout:?}) has expired")
                } else {
                    thread::sleep(POLL_INTERVAL);
                    continue;
                }
            }
            (_, [] | [READY, ..]) => "it has exited".to_owned(),
            (_, reason) => String::from_utf8_lossy(reason).into_owned(),
        };
        return Err(io::Error::other(reason));
    }
}

fn notify(state: NotifyState) {
    if let Err(error) = sd_notify::notify(&[state]) {
        event_log::print(&format!("warning: cannot notify the service manager at NOTIFY_SOCKET: {error}"));
    }
}

impl Worker {
    fn pid(&self) -> u32 {
        self.child.as_ref().map_or_else(std::process::id, Child::id)
    }

    /// Whether the worker's channel is still open. Discards what the worker has sent: the reason of a failure is in its
    /// log too.
    fn is_running(&self) -> bool {
        io::copy(&mut &self.channel, &mut io::sink()).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }

    fn wait(&mut self) -> Result<(), Fatal> {
        let how = match self.child.as_mut().map(Child::wait) {
            Some(Ok(status)) if !status.success() => status.to_string(),
            Some(Err(error)) => error.to_string(),
            _ => return Ok(()),
        };
        Err(Fatal::new(ExitCode::Setup, format!("process {} has failed ({how})", self.pid())))
    }
}
