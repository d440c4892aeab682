//! Passes queries and commands from other threads to the bypass of a running driver.
//!
//! Only one is handled at a time. The driver checks one flag in each duty cycle, and writes its
//! response into memory of the requesting thread.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use lockstep_net::BypassLabel;

use crate::capture::CAPTURE_BYTES;
use crate::status::{BypassReport, BypassStats, PathStatus};
use crate::watcher::ResetWatcher;

/// The possible requests. A session is the number given to [`lockstep_net::Connections::allow_bypass`]; `None` means
/// all connections, including later ones.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub enum BypassCommand {
    /// Only returns the current state.
    Query,
    /// Falls back to the kernel, and stays there.
    FallBack(Option<u32>),
    /// Makes the session eligible for bypass again.
    Enable(Option<u32>),
    /// Returns copies of the packets since the last such request, and keeps capturing. The capture
    /// stops after five seconds without a request.
    Capture,
}

/// The state after the request.
#[derive(Clone, Eq, PartialEq, Debug, Default)]
pub struct BypassView {
    /// Counters since the start.
    pub stats: BypassStats,
    /// Number of received frames that were dropped because the venue was slow or a ring was full.
    pub frames_lost: u64,
    /// The logged-in sessions and the links, with their data paths.
    pub connections: Vec<(BypassLabel, PathStatus)>,
    /// For [`BypassCommand::Capture`]: records of a pcap file, which begins with [`crate::pcap_header`].
    pub packets: Vec<u8>,
    /// Number of packets dropped since the last request because the capture buffer was full.
    pub packets_missed: u64,
}

#[derive(Debug)]
struct Request {
    command: BypassCommand,
    view: BypassView,
    is_done: bool,
}

#[derive(Debug, Default)]
struct Shared {
    is_pending: AtomicBool,
    request: Mutex<Option<Request>>,
    report: OnceLock<BypassReport>,
    watcher: OnceLock<ResetWatcher>,
}

/// Sends requests to the bypass. Cheap to clone. Create it first, then create the driver with it.
#[derive(Clone, Debug, Default)]
pub struct BypassRequests {
    shared: Arc<Shared>,
}

/// Highest number of connections in a response.
const CONNECTIONS_MAX: usize = 10_000;
const PAUSE: Duration = Duration::from_micros(50);

impl BypassRequests {
    /// Submits a request to the driver. Only one thread may do so at a time: a request replaces the
    /// last one.
    pub fn put(&self, command: BypassCommand) {
        let mut view = BypassView { connections: Vec::with_capacity(CONNECTIONS_MAX), ..BypassView::default() };
        if command == BypassCommand::Capture {
            // This touches the memory here, so that the driver's thread has no page faults.
            view.packets.resize(CAPTURE_BYTES, u8::MAX);
            view.packets.clear();
        }
        let request = Request { command, view, is_done: false };
        *self.slot() = Some(request);
        self.shared.is_pending.store(true, Ordering::Release);
    }

    /// The response, if the driver has handled the request.
    #[must_use]
    pub fn take(&self) -> Option<BypassView> {
        let done = self.slot().take_if(|request| request.is_done);
        done.map(|request| request.view)
    }

    /// Cancels the request. If the driver has not handled it yet, it never will.
    pub fn cancel(&self) {
        self.shared.is_pending.store(false, Ordering::Release);
        *self.slot() = None;
    }

    /// Like [`BypassRequests::put`], and waits for the response. `None` if it does not come within `timeout`.
    #[must_use]
    pub fn ask(&self, command: BypassCommand, timeout: Duration) -> Option<BypassView> {
        self.put(command);
        let start = Instant::now();
        loop {
            std::thread::sleep(PAUSE);
            let response = self.take();
            if response.is_some() {
                return response;
            }
            if start.elapsed() > timeout {
                self.cancel();
                return None;
            }
        }
    }

    /// Forks a process that resets the bypassed connections when this one dies. Without it, the other ends notice a
    /// kill only at their next request, heartbeat or timeout. It serves each of `drivers` in turn: its handle, and its
    /// highest number of connections.
    ///
    /// Call it once, on the main thread, before the drivers are created and while the process is still small: the fork
    /// makes all memory copy-on-write, so each existing page causes a page fault when it is next written.
    ///
    /// # Errors
    /// If the system refuses it, for example without `CAP_NET_RAW`.
    pub fn start_reset_watcher(drivers: &[(Self, u32)]) -> io::Result<()> {
        let watchers = ResetWatcher::start(&Vec::from_iter(drivers.iter().map(|(_, count)| *count)))?;
        for ((requests, _), watcher) in drivers.iter().zip(watchers) {
            let _ = requests.shared.watcher.set(watcher);
        }
        Ok(())
    }

    pub(crate) fn reset_watcher(&self) -> ResetWatcher {
        self.shared.watcher.get().copied().unwrap_or_default()
    }

    /// How the bypass is attached. `None` until the driver exists, and if the host does not allow the bypass.
    #[must_use]
    pub fn report(&self) -> Option<&BypassReport> {
        self.shared.report.get()
    }

    pub(crate) fn set_report(&self, report: BypassReport) {
        let _ = self.shared.report.set(report);
    }

    fn slot(&self) -> std::sync::MutexGuard<'_, Option<Request>> {
        let slot = self.shared.request.lock();
        slot.unwrap_or_else(PoisonError::into_inner)
    }

    /// Called by the driver: returns whether a request waits.
    #[inline]
    pub(crate) fn is_pending(&self) -> bool {
        self.shared.is_pending.load(Ordering::Relaxed)
    }

    /// Called by the driver: handles a waiting request. `execute` returns false if it needs another duty cycle.
    #[cold]
    pub(crate) fn serve(&self, execute: impl FnOnce(BypassCommand, &mut BypassView) -> bool) {
        // The requesting thread holds the lock only for a moment. The next duty cycle tries again.
        let Ok(mut slot) = self.shared.request.try_lock() else {
            return;
        };
        let request = slot.as_mut().filter(|request| !request.is_done);
        let is_done = request.is_none_or(|request| {
            request.is_done = execute(request.command, &mut request.view);
            request.is_done
        });
        // The requesting thread needs the lock for a new request, so none is missed here.
        self.shared.is_pending.store(!is_done, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_executed_until_it_is_done_and_cancelled_if_no_driver_takes_it() {
        const CYCLES: u32 = 3;
        let requests = BypassRequests::default();
        let timeout = Duration::from_millis(5);
        assert_eq!(requests.ask(BypassCommand::Query, timeout), None);
        requests.serve(|_, _| panic!("it was withdrawn"));
        let driver = requests.clone();
        let requester =
            std::thread::spawn(move || requests.ask(BypassCommand::FallBack(Some(3)), Duration::from_secs(20)));
        let mut served = 0;
        while !requester.is_finished() {
            driver.serve(|command, view| {
                assert_eq!(command, BypassCommand::FallBack(Some(3)));
                view.stats.returned = 7;
                served += 1;
                served == CYCLES
            });
            std::thread::yield_now();
        }
        assert_eq!(requester.join().unwrap().unwrap().stats.returned, 7);
        assert_eq!(served, CYCLES);
    }
}
