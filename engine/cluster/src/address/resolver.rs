//! Resolves host names on a worker thread, because a lookup may block for many seconds.
//!
//! **Invariant:** a failed lookup keeps the previous result, so an outage of DNS never separates two running nodes.

use crate::mailbox::{self, Requester, Responder};
use lockstep_config::HostPort;
use lockstep_net::Waker;
use lockstep_runtime::agent::Now;
use lockstep_runtime::platform::SharedPlatform;
use lockstep_runtime::worker::{Wake, Worker};
use std::io;
use std::net::SocketAddr;

/// The interval between lookups of a name whose node is disconnected.
const DISCONNECTED_NS: u64 = 1_000_000_000;
/// The interval between lookups of any other name.
const CONNECTED_NS: u64 = 30_000_000_000;
/// Further addresses of a name are ignored.
pub const RESULTS_MAX: usize = 4;

type Lookup = (HostPort, io::Result<Vec<SocketAddr>>);

/// The names in use, and their latest addresses.
#[derive(Debug)]
pub struct Names {
    names: Vec<Name>,
    worker: Requester<HostPort, Lookup>,
}

#[derive(Debug)]
struct Name {
    name: HostPort,
    addresses: Vec<SocketAddr>,
    /// When the last lookup ended; `None`: none has.
    resolved_ns: Option<u64>,
    has_failed: bool,
    /// A node with this name is disconnected.
    is_urgent: bool,
}

impl Names {
    pub fn new(platform: SharedPlatform) -> (Self, Resolver) {
        let (worker, requests) = mailbox::create();
        let names = Vec::new();
        (Self { names, worker }, Resolver { platform, requests })
    }

    /// `waker` is called after each lookup.
    pub fn set_waker(&self, waker: &Waker) {
        self.worker.set_waker(waker);
    }

    /// Sets the addresses in use, each with whether its node is disconnected.
    pub fn set(&mut self, wanted: &[(HostPort, bool)]) {
        let is_wanted = |known: &Name| wanted.iter().any(|(name, _)| *name == known.name);
        self.names.retain(is_wanted);
        for (name, _) in wanted {
            if name.socket_addr().is_none() && self.find(name).is_none() {
                self.names.push(Name {
                    name: name.clone(),
                    addresses: Vec::new(),
                    resolved_ns: None,
                    has_failed: false,
                    is_urgent: false,
                });
            }
        }
        for known in &mut self.names {
            known.is_urgent = wanted.contains(&(known.name.clone(), true));
        }
    }

    fn find(&self, name: &HostPort) -> Option<&Name> {
        self.names.iter().find(|known| known.name == *name)
    }

    /// Empty for a name that has never resolved.
    pub fn addresses(&self, of: &HostPort) -> Vec<SocketAddr> {
        match self.find(of) {
            Some(known) => known.addresses.clone(),
            None => of.socket_addr().into_iter().collect(),
        }
    }

    /// Whether the first lookup of a name has yet to end.
    pub fn is_pending(&self, name: &HostPort) -> bool {
        self.find(name).is_some_and(|known| known.resolved_ns.is_none())
    }

    /// Whether the last lookup of a name has failed.
    pub fn has_failed(&self, name: &HostPort) -> bool {
        self.find(name).is_some_and(|known| known.has_failed)
    }

    /// Handles a finished lookup, and requests the one that is most overdue. Returns whether the addresses of a name
    /// have changed.
    pub fn poll(&mut self, now_ns: u64) -> bool {
        let finished = self.worker.poll();
        let has_changed = finished.is_some_and(|lookup| self.handle(lookup, now_ns));
        if !self.worker.is_waiting()
            && let Some(next) = self.names.iter().min_by_key(|known| known.due_ns())
            && now_ns >= next.due_ns()
        {
            self.worker.send(next.name.clone());
        }
        has_changed
    }

    #[cold]
    fn handle(&mut self, (name, result): Lookup, now_ns: u64) -> bool {
        let Some(known) = self.names.iter_mut().find(|known| known.name == name) else {
            return false;
        };
        known.resolved_ns = Some(now_ns);
        let had_failed = std::mem::replace(&mut known.has_failed, result.is_err());
        let mut addresses = match result {
            Ok(addresses) => addresses,
            Err(_) if had_failed => return false,
            Err(error) => {
                tracing::warn!(%name, %error, "cluster: a host name does not resolve; the lookup is repeated");
                return false;
            }
        };
        addresses.truncate(RESULTS_MAX);
        // Round-robin DNS changes only the order.
        let has_changed =
            addresses.len() != known.addresses.len() || addresses.iter().any(|new| !known.addresses.contains(new));
        if has_changed || had_failed {
            let list = Vec::from_iter(addresses.iter().map(ToString::to_string)).join(",");
            tracing::info!(%name, addresses = list, "cluster: host name resolved");
            known.addresses = addresses;
        }
        has_changed
    }
}

impl Name {
    fn due_ns(&self) -> u64 {
        let period_ns = if self.is_urgent { DISCONNECTED_NS } else { CONNECTED_NS };
        self.resolved_ns.map_or(0, |at_ns| at_ns + period_ns)
    }
}

/// The worker that runs the lookups.
#[derive(Debug)]
pub struct Resolver {
    platform: SharedPlatform,
    requests: Responder<HostPort, Lookup>,
}

impl Worker for Resolver {
    fn name(&self) -> &'static str {
        "resolver"
    }

    fn begin(&mut self) {
        self.requests.wake_this_thread();
    }

    fn do_work(&mut self, _: Now) -> Wake {
        if let Some(name) = self.requests.take() {
            let result = name.resolve(&*self.platform);
            self.requests.respond((name, result));
        }
        Wake::WhenWoken
    }

    fn is_awaited_at_stop(&self) -> bool {
        false
    }
}
