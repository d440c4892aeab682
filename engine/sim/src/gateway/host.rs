//! A host with a gateway process: the production relay on the in-memory driver.

use super::{GRACE_NS, MS, RESUMES_WITHIN_NS, STALE_AFTER_NS};
use crate::random::Random;
use crate::venue;
use lockstep_gateway::{REQUEST_BUFFER_BYTES_MIN, Relay, SEND_BUFFER_BYTES_MIN, Settings};
use lockstep_net::{Driver, Handover, MemoryDriver, MemoryListener, MemoryNetwork, MemoryStream, Sockets};
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::time::Duration;

/// How a handover ends. Whichever process is killed at whichever step, it is one of these.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HandoverEnd {
    /// The new process serves, even if the old one is killed after it has sent its state.
    Committed,
    /// The new process is killed before its commit, and the old one adopts its sockets again.
    Aborted,
    /// The old process is killed before it has sent its state, or the new one just after its commit.
    Lost,
}

/// All times are those of [`super::Checker::time_of`].
#[derive(Debug)]
pub struct GatewayHost {
    pub address: SocketAddr,
    pub settings: Settings,
    /// `None` while it is down.
    process: Option<Process>,
    /// Present during the pause of a handover.
    handover: Option<(Sockets<MemoryStream, MemoryListener>, HandoverEnd)>,
    /// When its supervisor starts it.
    pub start_ns: u64,
    crashes_ns: Vec<u64>,
    /// When its process did not run, in order. The last one may not have ended.
    pub freezes: Vec<Range<u64>>,
    /// When it could not have had a working link, in order. Outages without enough time to resume between them are one.
    outages: Vec<Range<u64>>,
    /// Whether it had no work in the last step.
    pub is_quiet: bool,
    network: MemoryNetwork,
    random: Random,
}

#[derive(Debug)]
struct Process {
    driver: MemoryDriver,
    relay: Relay,
    /// The origin of its monotonic clock, which differs from its predecessor's.
    started_ns: u64,
    /// Its last duty cycle.
    ran_ns: u64,
}

impl GatewayHost {
    pub fn new(number: u8, nodes: &[SocketAddr], network: &MemoryNetwork, random: Random) -> Self {
        let nodes = nodes.iter().map(|node| (*node).into()).collect();
        Self {
            address: SocketAddr::from(([10, 3, 0, number], 9002)),
            settings: Settings {
                stale_after: Duration::from_nanos(STALE_AFTER_NS),
                grace: Duration::from_nanos(GRACE_NS),
                clients_max: 16,
                request_buffer_bytes: REQUEST_BUFFER_BYTES_MIN,
                send_buffer_bytes: SEND_BUFFER_BYTES_MIN,
                ..Settings::new(nodes, venue::gateway_key(number))
            },
            process: None,
            handover: None,
            start_ns: 0,
            crashes_ns: Vec::new(),
            freezes: Vec::new(),
            outages: Vec::new(),
            is_quiet: true,
            network: network.clone(),
            random,
        }
    }

    pub fn host(&self) -> IpAddr {
        self.address.ip()
    }

    /// Runs one duty cycle, unless it is down or frozen. Returns the work count.
    pub fn step(&mut self, now_ns: u64) -> usize {
        if self.process.is_none() && now_ns >= self.start_ns {
            self.start(now_ns);
        }
        self.continue_handover(now_ns);
        let is_running = self.is_running(now_ns);
        let process = self.process.as_mut().filter(|_| is_running);
        let work = process.map_or(0, |it| {
            it.ran_ns = now_ns;
            it.relay.do_work(&mut it.driver, now_ns - it.started_ns)
        });
        self.is_quiet = work == 0;
        work
    }

    fn start(&mut self, now_ns: u64) {
        let mut driver = self.new_driver();
        let listening = driver.listen(self.address, self.settings.backlog());
        listening.expect("the port is free");
        self.process = Some(Process {
            driver,
            relay: Relay::new(self.settings.clone(), self.new_seed(), 0),
            started_ns: now_ns,
            ran_ns: now_ns,
        });
    }

    fn new_driver(&self) -> MemoryDriver {
        let driver = self.network.driver(self.host(), &self.settings.limits());
        driver.expect("the relay's limits are valid")
    }

    fn new_seed(&mut self) -> [u8; 16] {
        (u128::from(self.random.next()) << 64 | u128::from(self.random.next())).to_le_bytes()
    }

    /// Releases the sockets. No process uses them for `pause_ns`.
    pub fn hand_over(&mut self, now_ns: u64, pause_ns: u64, end: HandoverEnd) {
        let old = self.process.as_mut().expect("it is running");
        let sockets = old.driver.release().expect("no operation is in flight");
        self.handover = Some((sockets, end));
        if pause_ns > 0 {
            self.freezes.push(now_ns..now_ns + pause_ns);
        }
        self.continue_handover(now_ns);
        // The process that continues may have work, although no packet arrives.
        self.is_quiet = false;
    }

    /// Ends a handover whose pause is over.
    fn continue_handover(&mut self, now_ns: u64) {
        let is_due = self.is_running(now_ns);
        let Some((sockets, end)) = self.handover.take_if(|_| is_due) else {
            return;
        };
        let old = self.process.take().expect("it is running");
        let mut next = match end {
            HandoverEnd::Committed => {
                let state = old.relay.export().encode();
                let state = lockstep_gateway::State::decode(&state).expect("just written");
                let elapsed = Duration::from_nanos(now_ns - old.ran_ns);
                let uptime_ns = self.random.below(100 * MS);
                let settings = self.settings.clone();
                let seed = self.new_seed();
                let relay = Relay::import(settings, seed, uptime_ns, &state, elapsed);
                Process {
                    driver: self.new_driver(),
                    relay: relay.expect("the same version"),
                    started_ns: now_ns - uptime_ns,
                    ran_ns: now_ns,
                }
            }
            HandoverEnd::Aborted => old,
            HandoverEnd::Lost => return self.crash(now_ns, true),
        };
        next.driver.adopt(sockets).expect("the same limits");
        self.process = Some(next);
    }

    /// Ends the process. Without power, its connections vanish silently.
    pub fn crash(&mut self, now_ns: u64, has_power: bool) {
        if !has_power {
            self.network.power_off(self.host());
        }
        self.process = None;
        self.crashes_ns.push(now_ns);
        self.start_ns = now_ns + self.random.around(Duration::from_secs(1));
    }

    pub fn is_running(&self, now_ns: u64) -> bool {
        self.process.is_some() && !self.was_frozen_since(now_ns)
    }

    pub fn has_crashed_since(&self, since_ns: u64) -> bool {
        self.crashes_ns.last().is_some_and(|at| *at >= since_ns)
    }

    /// Whether it crashed in this time.
    pub fn has_crashed_in(&self, time: &Range<u64>) -> bool {
        self.crashes_ns.iter().any(|at| time.contains(at))
    }

    pub fn was_frozen_since(&self, since_ns: u64) -> bool {
        self.freezes.last().is_some_and(|it| it.end > since_ns)
    }

    /// How long the present freeze has lasted; 0 if there is none.
    pub fn frozen_for_ns(&self, now_ns: u64) -> u64 {
        let freeze = self.freezes.last().filter(|it| it.contains(&now_ns));
        freeze.map_or(0, |it| now_ns - it.start)
    }

    /// Records that no link could work from `since_ns` until now.
    pub fn note_outage(&mut self, since_ns: u64, now_ns: u64) {
        let end_ns = now_ns + RESUMES_WITHIN_NS;
        match self.outages.last_mut() {
            Some(last) if since_ns <= last.end => *last = last.start.min(since_ns)..end_ns,
            _ => self.outages.push(since_ns..end_ns),
        }
    }

    /// Whether an outage was recorded in the step at this time.
    pub fn has_outage(&self, now_ns: u64) -> bool {
        self.outages.last().is_some_and(|it| it.end == now_ns + RESUMES_WITHIN_NS)
    }

    /// The length of the longest outage that overlaps this time, with the time to resume after it; 0 if there is none.
    pub fn longest_outage_ns(&self, time: &Range<u64>) -> u64 {
        let overlaps = |it: &&Range<u64>| it.start <= time.end && time.start <= it.end;
        let lengths = self.outages.iter().filter(overlaps).map(|it| it.end - it.start);
        lengths.max().unwrap_or(0)
    }
}
