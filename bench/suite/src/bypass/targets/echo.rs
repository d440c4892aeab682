//! A plain echo server that the bench controls from another thread.
//!
//! The server of `bench bypass` looks up its data path for every message, because its client may be on another host.
//! That would count against the comparison with raw frames.

use crate::bypass::TIMEOUT;
use crate::bypass::server::driver;
use crate::measure::thread::pin;
use anyhow::{Result, anyhow};
use lockstep_net::{CloseReason, ConnectionId, Connections, Driver, DriverKind, Handler, Limits, ListenerId};
use lockstep_xdp::{BypassCommand, BypassRequests, BypassView, FallbackReason, HostDriver, VirtualWire};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};

/// A thread that spins until it is dropped.
pub(super) struct Spinner {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Spinner {
    /// Runs `setup` on a new thread on `core`. It returns a value for the caller, and the duty cycle.
    pub fn start<T: Send + 'static, F: FnMut()>(
        core: usize,
        setup: impl FnOnce() -> Result<(T, F)> + Send + 'static,
    ) -> Result<(Self, T)> {
        let stop = Arc::new(AtomicBool::new(false));
        let (sender, ready) = mpsc::channel();
        let stopped = Arc::clone(&stop);
        let thread = thread::spawn(move || match pin(core).map_err(Into::into).and_then(|()| setup()) {
            Ok((value, mut cycle)) => {
                let _ = sender.send(Ok(value));
                while !stopped.load(Ordering::Relaxed) {
                    cycle();
                }
            }
            Err(error) => drop(sender.send(Err(error))),
        });
        Ok((Self { stop, thread: Some(thread) }, ready.recv()??))
    }
}

impl Drop for Spinner {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        // A panic has already been printed.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

pub(super) struct EchoServer {
    pub address: SocketAddr,
    requests: BypassRequests,
    _thread: Spinner,
}

impl EchoServer {
    /// Without `has_bypass`, the NIC gets no XDP program.
    pub fn start(core: usize, has_bypass: bool) -> Result<Self> {
        let requests = BypassRequests::default();
        let shared = requests.clone();
        let (_thread, address) = Spinner::start(core, move || {
            let limits = Limits::default();
            let mut driver = if has_bypass {
                driver(VirtualWire::NIC, &limits, shared)?
            } else {
                HostDriver::new(DriverKind::Auto, &limits)?
            };
            let (_, address) = driver.listen(SocketAddr::new(VirtualWire::VENUE.parse()?, 0), 1024)?;
            Ok((address, move || {
                driver.poll(&mut Echo);
                driver.flush();
            }))
        })?;
        Ok(Self { address, requests, _thread })
    }

    fn request(&self, command: BypassCommand) -> Result<BypassView> {
        self.requests.ask(command, TIMEOUT).ok_or_else(|| anyhow!("the echo server did not respond within {TIMEOUT:?}"))
    }

    pub fn set_bypass(&self, is_enabled: bool) -> Result<()> {
        let command = if is_enabled { BypassCommand::Enable(None) } else { BypassCommand::FallBack(None) };
        self.request(command).map(drop)
    }

    /// The number of bypassed connections.
    pub fn bypassed(&self) -> Result<u64> {
        Ok(self.request(BypassCommand::Query)?.stats.bypassed)
    }

    /// Why the last connection is in the kernel.
    pub fn fallback_reason(&self) -> Result<&'static str> {
        let sessions = self.request(BypassCommand::Query)?.sessions;
        let reason = sessions.last().and_then(|(_, status)| status.reason);
        Ok(reason.map_or("no reason", FallbackReason::text))
    }
}

struct Echo;

impl Handler for Echo {
    fn accepted(&mut self, _: &mut Connections, _: ListenerId, _: ConnectionId, _: SocketAddr) {}

    fn connected(&mut self, _: &mut Connections, _: ConnectionId, _: Result<(), ErrorKind>) {}

    fn received(&mut self, to: &mut Connections, id: ConnectionId, bytes: &[u8]) -> usize {
        to.send(id, bytes);
        bytes.len()
    }

    fn sendable(&mut self, _: &mut Connections, _: ConnectionId) {}

    fn closed(&mut self, _: &mut Connections, _: ConnectionId, _: CloseReason) {}
}
