//! Upgrades `lockstep fix` and `lockstep feed` by draining (decision 0135; docs/reference/draining.md).
//!
//! ```text
//! first process   supervisor thread ── one channel each ──▶ its own worker, and each successor's
//! worker          runs the service; accepts or drains as the supervisor commands; responds on its control socket
//! ```
//! **Invariant:** the newest worker that has become ready and still runs accepts connections. Every other one drains:
//! it keeps its connections, and ends with the last. The listeners stay open meanwhile, so no connection is refused.

pub mod command;
mod control;
mod listeners;
mod reach;
mod supervisor;

pub use control::{Directory, Response, State};
pub use listeners::Listeners;

use lockstep_runtime::event_log;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::process::signals;
use lockstep_server_common::translator::login::Gateways;
use serde_json::Value;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpListener;
use std::os::fd::AsFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often a worker and the supervisor check their sockets and the stop signal.
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A worker's only message, unless it fails to start: then it sends the reason, and exits.
const READY: u8 = 0;
/// The supervisor's commands. The end of the channel means stop.
const ACCEPT: u8 = b'A';
const DRAIN: u8 = b'D';

/// Responds to a request on the control socket. It runs on a thread of its own, so it may block.
pub type Handler = Arc<dyn Fn(Value, State) -> Value + Send + Sync>;

pub trait Service {
    /// Runs one duty cycle, and waits for about [`POLL_INTERVAL`] at most.
    fn poll(&mut self) -> Result<(), Fatal>;
    /// Whether this process can replace the process that accepts now.
    fn is_ready(&self) -> bool;
    /// Begins to accept, also after [`Self::drain`]. `listeners` has the order of [`Listeners::open`].
    fn accept(&mut self, listeners: &[TcpListener]) -> io::Result<()>;
    /// Stops accepting. After it, [`Self::connections`] must not grow.
    fn drain(&mut self);
    fn connections(&self) -> u64;
    fn handler(&self) -> Handler;
    /// Closes the remaining connections cleanly.
    fn stop(self);
}

/// Runs `service` until SIGTERM or SIGINT, or until it has drained. The first process also waits for its successors.
///
/// Without a control directory there is no upgrade. `announcement` is printed when commands can reach the process.
/// `gateways` is a translator's way to the venue.
pub fn run(
    service: impl Service,
    gateways: Option<Gateways>,
    listeners: Listeners,
    directory: Option<&Directory>,
    announcement: &str,
) -> Result<(), Fatal> {
    let Listeners { sockets, channel } = listeners;
    if let (Some(gateways), Some(directory), Some(_)) = (&gateways, directory, &channel) {
        reach::check(gateways, directory)?;
    }
    let control = directory.map(Directory::bind_worker).transpose()?;
    let (channel, supervisor) = match channel {
        Some(channel) => (channel, None),
        None => {
            let upgrades = directory.map(Directory::bind_supervisor).transpose()?;
            let (channel, thread) = supervisor::start(&sockets, upgrades).map_err(setup("the supervisor thread"))?;
            (channel, Some(thread))
        }
    };
    channel.set_nonblocking(true).map_err(setup("the supervisor's channel"))?;
    event_log::print(announcement);
    let is_successor = supervisor.is_none();
    let gateways = gateways.map(Arc::new);
    let worker_result =
        Worker { service, gateways, sockets, channel, control, state: State::Starting }.run(is_successor);
    // The first process waits for its successors even if its own worker has failed.
    let supervisor_result = match supervisor {
        Some(thread) => thread.join().expect("a panic ends the process"),
        None => Ok(()),
    };
    worker_result?;
    supervisor_result?;
    event_log::print("stopped cleanly");
    event_log::finish(event_log::FLUSH_TIMEOUT);
    Ok(())
}

/// Passes a successor's error to the upgrade command.
pub fn report(failure: &Fatal) {
    let _ = successor_channel().and_then(|mut channel| channel.write_all(failure.message.as_bytes()));
}

fn successor_channel() -> io::Result<UnixStream> {
    Ok(io::stdin().as_fd().try_clone_to_owned()?.into())
}

fn setup(what: &str) -> impl FnOnce(io::Error) -> Fatal {
    move |error| Fatal::new(ExitCode::Setup, format!("cannot use {what}: {error}"))
}

struct Worker<S> {
    service: S,
    gateways: Option<Arc<Gateways>>,
    sockets: Vec<TcpListener>,
    channel: UnixStream,
    control: Option<UnixListener>,
    state: State,
}

impl<S: Service> Worker<S> {
    fn run(mut self, is_successor: bool) -> Result<(), Fatal> {
        let mut must_report = is_successor;
        let mut next_check = Instant::now();
        while !signals::stop_requested() {
            if Instant::now() >= next_check {
                next_check = Instant::now() + POLL_INTERVAL;
                if must_report && self.service.is_ready() {
                    must_report = false;
                    self.channel.write_all(&[READY]).map_err(setup("the supervisor's channel"))?;
                }
                if !self.poll_sockets()? {
                    break;
                }
            }
            self.service.poll()?;
        }
        self.control = None;
        self.service.stop();
        Ok(())
    }

    /// Returns whether the worker continues.
    fn poll_sockets(&mut self) -> Result<bool, Fatal> {
        // Requests are accepted before the commands are read, so that a response reflects every command that preceded
        // its request.
        let requests = Vec::from_iter(self.control.iter().flat_map(|it| it.incoming().map_while(Result::ok)));
        loop {
            let mut command = [0];
            match (self.channel.read(&mut command), command) {
                (Ok(1), [ACCEPT]) => {
                    self.service.accept(&self.sockets).map_err(setup("the listeners"))?;
                    self.state = State::Serving;
                }
                (Ok(1), [DRAIN]) => {
                    self.service.drain();
                    self.state = State::Draining;
                }
                // A command of a later release.
                (Ok(1), _) => {}
                (Err(error), _) if error.kind() == ErrorKind::WouldBlock => break,
                _ => return Ok(false),
            }
        }
        let connections = self.service.connections();
        if self.state == State::Draining && connections == 0 {
            event_log::print(&format!("process {} has drained", std::process::id()));
            return Ok(false);
        }
        for request in requests {
            let handler = reach::with_probe(self.service.handler(), self.gateways.clone());
            control::respond(request, self.state, connections, handler);
        }
        Ok(true)
    }
}
