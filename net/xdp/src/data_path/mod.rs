//! Tracks whether the kernel or user space serves each connection, and runs the duty cycle of the
//! bypass.
//!
//! ```text
//! kernel ──register──▶ registered ──a data segment──▶ taking over ──driver released it──▶ bypassed
//!    ▲                    │ any other frame              │ not quiescent                     │ any `FallbackReason`
//!    └────────────────────┴──────────────────────────────┴───────────────────────────────────┘
//! ```
//! While a connection is registered, the kernel still serves it. User space takes it only when one of its frames has
//! arrived in our ring, because this proves that NIC, queue and next hop are right. If its frames arrive another way,
//! the connection simply stays with the kernel. Every frame that user space does not handle is passed to the kernel.
//!
//! Either the kernel or user space must serve a connection at all times.

mod arrivals;
pub(crate) mod attachment;
mod path_switch;

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use crate::backoff::{Backoff, PathSwitchLimiter};
use crate::capture::Capture;
use crate::error::BypassError;
use crate::flow::{Flow, FlowLimits};
use crate::frame::{self, FallbackReason, Tuple};
use crate::kernel::injector::Injector;
use crate::kernel::netlink::Routes;
use crate::kernel::queue::{self, Queue};
use crate::requests::BypassRequests;
use crate::self_test;
use crate::setup::{BypassSetup, Traffic};
use crate::status::{BypassReport, BypassStats};
use crate::table::SlotByTuple;
use crate::watcher::{ResetWatcher, Sequences};
use lockstep_net::WaitSet;
use lockstep_net::lending::{Lender, Phase};
use lockstep_net::{BypassLabel, CloseReason, Handler};

use arrivals::{Held, PeerEnd};
use attachment::{Attachment, failed};

/// The path switch state of a connection.
#[derive(Copy, Clone, Eq, PartialEq, Debug, Default)]
pub(crate) enum State {
    #[default]
    Kernel,
    Registered,
    /// A takeover is in progress. The connection's frames wait in `held`.
    TakingOver,
    Bypassed,
}

/// The data of a slot's connection.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) state: State,
    pub(crate) generation: u32,
    /// True if the connection is listed in `logged_in`.
    pub(crate) is_logged_in: bool,
    /// Our address and the peer's.
    pub(crate) addresses: Option<(SocketAddr, SocketAddr)>,
    pub(crate) tuple: Tuple,
    pub(crate) backoff: Backoff,
    /// The reason for the last fallback or failed takeover.
    pub(crate) reason: Option<FallbackReason>,
    pub(crate) flow: Option<Flow>,
    /// The index of its NIC in `nics`, while it is registered.
    pub(crate) nic: usize,
    /// The queue through which its frames arrive. Our frames leave through the same queue.
    pub(crate) queue: usize,
    /// Number of bytes that arrived in this duty cycle.
    pub(crate) stored: usize,
    /// A valid FIN or RST of this duty cycle that the kernel could not take. It is delivered after the stored bytes.
    pub(crate) peer_end: Option<PeerEnd>,
    /// Number of its frames in `held`.
    pub(crate) waiting: u32,
    /// The reason for a pending fallback, and when to try it next.
    pub(crate) pending_fallback: Option<FallbackReason>,
    pub(crate) fallback_at: u64,
    /// The deadline for the driver to release it.
    pub(crate) release_by: u64,
    /// True if the connection is listed in `timed`.
    is_timed: bool,
    /// Number of frames without payload since it was registered.
    pub(crate) passed: u32,
    /// The label that the venue gave the connection.
    pub(crate) label: BypassLabel,
    /// Number of segments that the kernel had received out of order at the last check.
    pub(crate) out_of_order: u32,
    /// Number of segments with payload that the kernel had received when the connection was registered or taken.
    pub(crate) data_segments: u32,
    /// When `TCP_INFO` was last checked for requests that reached the kernel.
    pub(crate) checked_at: u64,
    /// Where the kernel sends its frames.
    pub(crate) next_hop: [u8; 6],
    /// Shortest round trip that any of its sockets measured; `u32::MAX` if none did.
    pub(crate) round_trip_us: u32,
}

impl Entry {
    pub(crate) fn new() -> Self {
        Self {
            state: State::Kernel,
            generation: 0,
            is_logged_in: false,
            addresses: None,
            tuple: Tuple([0; 12]),
            backoff: Backoff::default(),
            reason: None,
            flow: None,
            nic: 0,
            queue: 0,
            stored: 0,
            peer_end: None,
            waiting: 0,
            pending_fallback: None,
            fallback_at: 0,
            release_by: 0,
            is_timed: false,
            passed: 0,
            label: BypassLabel::Session(u32::MAX),
            out_of_order: 0,
            data_segments: 0,
            checked_at: 0,
            next_hop: [0; 6],
            round_trip_us: u32::MAX,
        }
    }

    /// The connection's next timer deadline.
    fn deadline(&self) -> u64 {
        let Some(flow) = &self.flow else {
            return u64::MAX;
        };
        let fallback_at = self.pending_fallback.map_or(u64::MAX, |_| self.fallback_at);
        flow.next_deadline().min(fallback_at)
    }
}

/// Highest number of segments that one connection sends in a duty cycle.
const SEGMENTS_PER_FLUSH_MAX: usize = 12;
/// Reading the clock costs more than polling the rings, so it is read again only after this many
/// TSC ticks: 10 to 25 µs.
const CLOCK_TICKS: u64 = 50_000;
/// Time between two scans of the logged-in connections. Each scan covers only some of them.
const SCAN_INTERVAL_US: u64 = 1_000;
pub(crate) const SCAN_BATCH: usize = 16;
/// Highest number of path switches in one duty cycle. Each blocks the thread for about 50 µs.
const PATH_SWITCHES_PER_POLL_MAX: u32 = 4;
/// With a longer round trip, the bypass is not worth the effort.
pub(crate) const ROUND_TRIP_US_MAX: u32 = 2_000;

/// The bypass of one driver.
#[derive(Debug)]
pub(crate) struct DataPath {
    /// Empty after `detach`. Only the first one may be shared with another data path.
    pub(crate) nics: Vec<Rc<Attachment>>,
    /// The queues of all `nics`, in that order.
    pub(crate) queues: Vec<Rc<Queue>>,
    /// The queue that is polled next. `None` if frames arrive by interrupt.
    polled_queue: Option<usize>,
    /// Describes the first NIC.
    pub(crate) report: BypassReport,
    pub(crate) traffic: Traffic,
    pub(crate) limits: &'static FlowLimits,
    pub(crate) returned: Injector,
    pub(crate) routes: Routes,
    pub(crate) is_conntrack_strict: bool,
    pub(crate) bypasses_all: bool,
    pub(crate) bypassed_max: u64,
    /// True if an operator has disabled the bypass for all connections, including new ones.
    pub(crate) is_off: bool,
    requests: BypassRequests,
    pub(crate) watcher: ResetWatcher,
    pub(crate) capture: Capture,
    pub(crate) entries: Box<[Entry]>,
    pub(crate) by_tuple: SlotByTuple,
    /// Frames that wait for a later duty cycle, in order of arrival. While it is full, no others are read.
    pub(crate) held: Vec<Held>,
    pub(crate) held_max: usize,
    /// Empty between calls. Exchanged with `held` while that is handled.
    pub(crate) spare_held: Vec<Held>,
    /// Connections with bytes or a `peer_end` that arrived in this duty cycle, each once.
    pub(crate) fresh: Vec<u32>,
    /// Connections that are logged in, each once. They are checked round-robin.
    pub(crate) logged_in: Vec<u32>,
    /// Connections with a pending timer.
    timed: Vec<u32>,
    next_deadline: u64,
    dirty: Vec<u32>,
    scanned_at: u64,
    pub(crate) scan_next: usize,
    pub(crate) limiter: PathSwitchLimiter,
    started: Instant,
    /// The cached clock, at most about 20 µs old.
    pub(crate) now: u64,
    /// The thread may have slept since `now` was read.
    is_now_stale: bool,
    /// The TSC at that time.
    now_ticks: u64,
    /// Number of path switches or route lookups that this duty cycle may still make.
    pub(crate) path_switches_left: u32,
    /// True if any peer has acknowledged bytes that user space sent, so that the NIC sends our frames.
    pub(crate) has_seen_ack: bool,
    /// True during shutdown, when nothing can be retried.
    pub(crate) is_ending: bool,
    pub(crate) stats: BypassStats,
}

impl DataPath {
    /// Serves at most `connections_max` connections through `attachment`.
    pub(crate) fn new(
        setup: &BypassSetup,
        attachment: Rc<Attachment>,
        connections_max: u32,
    ) -> Result<Self, BypassError> {
        let held_max = attachment.ring_length;
        let count = connections_max as usize;
        Ok(Self {
            queues: attachment.queues.clone(),
            polled_queue: None,
            report: attachment.report(),
            nics: vec![attachment],
            traffic: setup.traffic,
            limits: match setup.traffic {
                Traffic::Clients => &FlowLimits::CLIENT,
                Traffic::Peers => &FlowLimits::PEER,
            },
            returned: Injector::new().map_err(failed(&setup.nic, "open a raw socket"))?,
            routes: Routes::new().map_err(failed(&setup.nic, "query routes"))?,
            is_conntrack_strict: self_test::is_conntrack_strict(),
            bypasses_all: setup.bypasses_all,
            bypassed_max: setup.bypassed_max.into(),
            is_off: false,
            requests: setup.requests.clone(),
            watcher: setup.requests.reset_watcher(),
            capture: Capture::new(),
            entries: (0..count).map(|_| Entry::new()).collect(),
            by_tuple: SlotByTuple::with_capacity_and_hasher(2 * count, Default::default()),
            held: Vec::with_capacity(held_max),
            held_max,
            spare_held: Vec::with_capacity(held_max),
            fresh: Vec::with_capacity(count),
            logged_in: Vec::with_capacity(count),
            timed: Vec::with_capacity(count),
            next_deadline: u64::MAX,
            dirty: Vec::with_capacity(count),
            scanned_at: 0,
            scan_next: 0,
            limiter: PathSwitchLimiter::new(),
            started: Instant::now(),
            now: 0,
            is_now_stale: false,
            now_ticks: 0,
            path_switches_left: 0,
            has_seen_ack: false,
            is_ending: false,
            stats: BypassStats::default(),
        })
    }

    /// Passes the frames that are still in the rings to the kernel, which saves their retransmission. No connection may
    /// be registered.
    pub(crate) fn drain<D: Lender>(&mut self, driver: &mut D) {
        while self.poll_queues(driver) > 0 {}
        self.flush(driver);
    }

    /// Closes the XDP link and the AF_XDP sockets. No connection may be registered.
    pub(crate) fn detach(&mut self) {
        assert_eq!(self.stats.bypassed, 0, "connections fall back first");
        self.is_off = true;
        self.held.clear();
        self.nics.clear();
        self.queues.clear();
    }

    /// Also serves the connections of another NIC.
    pub(crate) fn add_nic(&mut self, attachment: Rc<Attachment>) {
        assert!(!self.nics[0].is_shared(), "a mailbox has only the queue indices of the first NIC");
        self.queues.extend(attachment.queues.iter().cloned());
        self.nics.push(attachment);
    }

    /// Runs one duty cycle, with at most one `received` for each connection.
    pub(crate) fn poll<D: Lender, H: Handler>(&mut self, driver: &mut D, handler: &mut H) -> usize {
        self.path_switches_left = PATH_SWITCHES_PER_POLL_MAX;
        let ticks = queue::ticks();
        let has_time = ticks.wrapping_sub(self.now_ticks) >= CLOCK_TICKS;
        if has_time {
            self.now = self.started.elapsed().as_micros() as u64;
            self.now_ticks = ticks;
        }
        let mut work = 0;
        if !self.held.is_empty() {
            let before = self.held.len();
            self.handle_held(driver);
            work += before.saturating_sub(self.held.len());
        }
        work += self.poll_queues(driver);
        if work == 0 && self.poll_next_nic_queue() {
            work += self.poll_queues(driver);
        }
        self.offer_fresh(driver, handler);
        // The remaining work can wait until the clock is next read.
        if !has_time {
            return work;
        }
        if self.now >= self.next_deadline {
            self.handle_time(driver);
        }
        if self.requests.is_pending() {
            let requests = self.requests.clone();
            requests.serve(|command, view| self.execute(driver, command, view));
        }
        if self.now >= self.scanned_at + SCAN_INTERVAL_US {
            self.scanned_at = self.now;
            self.scan(driver);
        }
        work
    }

    /// From now on, a duty cycle without frames polls the NIC.
    pub(crate) fn start_polling(&mut self) {
        self.queues.iter().for_each(|queue| queue.allow_polling());
        self.polled_queue = Some(0);
    }

    /// Polls one queue, so that the thread's other agents wait for only one system call. Returns false if polling is
    /// off.
    fn poll_next_nic_queue(&mut self) -> bool {
        let Some(at) = self.polled_queue.filter(|_| !self.queues.is_empty()) else {
            return false;
        };
        self.queues[at].poll_nic();
        self.polled_queue = Some((at + 1) % self.queues.len());
        self.stats.nic_polls += 1;
        true
    }

    /// Adds the connection to those with a pending timer.
    pub(crate) fn arm_timer(&mut self, index: u32) {
        let entry = &mut self.entries[index as usize];
        let deadline = entry.deadline();
        self.next_deadline = self.next_deadline.min(deadline);
        if deadline != u64::MAX && !entry.is_timed {
            entry.is_timed = true;
            self.timed.push(index);
        }
    }

    fn handle_time<D: Lender>(&mut self, driver: &mut D) {
        self.next_deadline = u64::MAX;
        let mut at = 0;
        while let Some(&index) = self.timed.get(at) {
            let entry = &mut self.entries[index as usize];
            let deadline = entry.deadline();
            if deadline == u64::MAX {
                entry.is_timed = false;
                self.timed.swap_remove(at);
                continue;
            }
            at += 1;
            if deadline <= self.now {
                self.handle_timer(driver, index);
            }
            let next = self.entries[index as usize].deadline();
            self.next_deadline = self.next_deadline.min(next);
        }
    }

    fn handle_timer<D: Lender>(&mut self, driver: &mut D, index: u32) {
        let entry = &mut self.entries[index as usize];
        let flow = entry.flow.as_mut().expect("it has a deadline");
        let silent = flow.handle_time(self.now).err();
        let is_route_suspect = flow.is_route_suspect();
        let is_due = entry.fallback_at <= self.now;
        // The flush sends what is due, and sets the next time.
        driver.parts().0.mark_dirty(index);
        if let Some(reason) = silent.or(entry.pending_fallback.filter(|_| is_due)) {
            self.fall_back_soon(driver, index, reason);
        } else if is_route_suspect && self.path_switches_left > 0 {
            self.path_switches_left -= 1;
            self.refresh_route(driver, index);
        }
    }

    /// Sends the waiting bytes of connections in user space.
    pub(crate) fn flush<D: Lender>(&mut self, driver: &mut D) {
        // Responses may be sent before the next `poll`. Their deadlines must not start before the wait.
        if std::mem::take(&mut self.is_now_stale) {
            self.now = self.started.elapsed().as_micros() as u64;
        }
        let mut dirty = std::mem::take(&mut self.dirty);
        driver.parts().0.take_lent_dirty(&mut dirty);
        for index in dirty.drain(..) {
            match self.entries[index as usize].state {
                State::Bypassed => self.send(driver, index),
                // It waits until the driver has released the connection, unless the connection ends.
                State::TakingOver if driver.parts().0.phase(index) == Phase::Open => {}
                State::TakingOver => self.cancel_takeover(driver, index, FallbackReason::Closing),
                State::Kernel | State::Registered => driver.parts().0.mark_dirty(index),
            }
        }
        self.dirty = dirty;
        for queue in &self.queues {
            queue.kick();
        }
    }

    /// Returns whether a NIC cannot send for now. Waiting bytes are then no reason to stay awake.
    pub(crate) fn is_stuck(&self) -> bool {
        self.queues.iter().any(|queue| queue.is_stuck())
    }

    /// Makes `wait` end when a frame arrives or a connection's timer expires.
    pub(crate) fn prepare_wait(&mut self, wait: &mut WaitSet) {
        let has_mail = self.nics.first().is_some_and(|first| !first.mailbox(self.traffic).borrow().is_empty());
        if has_mail || !self.held.is_empty() || self.queues.iter().any(|queue| queue.is_sending()) {
            wait.skip();
        }
        let now = self.started.elapsed().as_micros() as u64;
        wait.limit(Duration::from_micros(self.next_deadline.saturating_sub(now)));
        for queue in &self.queues {
            wait.watch(queue.descriptor());
        }
        self.is_now_stale = true;
    }

    fn send<D: Lender>(&mut self, driver: &mut D, index: u32) {
        let connections = driver.parts().0;
        let queued = connections.out_length(index);
        let entry = &self.entries[index as usize];
        let flow = entry.flow.as_ref().expect("a bypassed connection has a flow");
        let reason = if connections.phase(index) != Phase::Open {
            Some(FallbackReason::Closing)
        } else if queued > self.limits.queued_bytes_max {
            Some(FallbackReason::Heavy)
        } else if flow.is_link && !self.queues[entry.queue].can_send() {
            Some(FallbackReason::Ring)
        } else {
            flow.due_fallback(self.now)
        };
        if let Some(reason) = reason
            && self.fall_back_soon(driver, index, reason)
        {
            return;
        }
        let connections = driver.parts().0;
        let entry = &mut self.entries[index as usize];
        match connections.phase(index) {
            // This duty cycle's budget of path switches is spent.
            Phase::Aborting => return connections.mark_dirty(index),
            // The kernel cannot close it gracefully. The peer has acknowledged every byte, so an RST loses nothing.
            Phase::Draining if queued == 0 && entry.fallback_at > self.now => {
                return connections.abort(index, CloseReason::Local);
            }
            _ => {}
        }
        let flow = entry.flow.as_mut().expect("it has not fallen back");
        let queue = &self.queues[entry.queue];
        let flushed = flow.sequences().next;
        for _ in 0..SEGMENTS_PER_FLUSH_MAX {
            if !queue.can_send() {
                connections.mark_dirty(index);
                break;
            }
            let Some(segment) = flow.poll_segment(queued, self.now) else {
                return self.arm_timer(index);
            };
            let sequences = Sequences { flushed, ..flow.sequences() };
            self.watcher.record(index, self.nics[entry.nic].nic.index, &flow.route, sequences);
            let payload = connections.out_bytes(index, segment.offset, segment.length);
            let mut write = |out: &mut [u8]| {
                let length = frame::write(out, &flow.route, &segment.header, payload);
                self.capture.add(&out[..length], self.now);
                length
            };
            if flow.needs_kernel_route() {
                let mut out = [0; queue::SEND_BYTES_MAX];
                let length = write(&mut out);
                // If the kernel refuses it, the frame counts as lost.
                let _ = self.returned.inject(&out[..length]);
            } else {
                queue.send(write);
            }
            self.stats.frames_sent += 1;
            if flow.has_sent(queued) {
                return self.arm_timer(index);
            }
        }
        connections.mark_dirty(index);
        self.arm_timer(index);
    }
}
