//! The limits on connections. At a limit, a connection that is not being authenticated makes way for the new one, so
//! that silent sockets cannot keep a client out.

use crate::shared::Shared;
use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::Notify;

#[derive(Debug, Default)]
pub struct Admissions(Mutex<Counts>);

#[derive(Debug, Default)]
struct Counts {
    /// Without those that were evicted.
    connections: u64,
    next_id: u64,
    /// The unauthenticated connections of each source, by id. One that can be evicted has its signal.
    logons: HashMap<IpAddr, BTreeMap<u64, Option<Arc<Notify>>>>,
}

/// A connection's share of the limits, until it is dropped.
pub struct Admission {
    shared: Arc<Shared>,
    admissions: Arc<Admissions>,
    id: u64,
    source: IpAddr,
    is_authenticated: bool,
    eviction: Arc<Notify>,
}

impl Admission {
    /// The error is the key of the limit.
    pub fn new(shared: &Arc<Shared>, admissions: &Arc<Admissions>, address: IpAddr) -> Result<Self, &'static str> {
        // One IPv6 host has a whole /64 network.
        let source = match address.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            address => address,
        };
        let mut counts = admissions.lock();
        if counts.logons.get(&source).map_or(0, BTreeMap::len) as u64 >= shared.config.logons_per_address_max {
            counts.evict(source).ok_or("logons_per_address_max")?;
            shared.metrics.count_refusal("limit");
        } else if counts.connections >= shared.config.connections_max {
            let candidates = counts.logons.iter().filter(|(_, logons)| logons.values().any(Option::is_some));
            let busiest = candidates.max_by_key(|(_, logons)| logons.len()).map(|(source, _)| *source);
            busiest.and_then(|source| counts.evict(source)).ok_or("connections_max")?;
            shared.metrics.count_refusal("limit");
        }
        let id = counts.next_id;
        let eviction = Arc::new(Notify::new());
        counts.next_id += 1;
        counts.connections += 1;
        counts.logons.entry(source).or_default().insert(id, Some(Arc::clone(&eviction)));
        shared.metrics.connections.inc();
        Ok(Self {
            shared: Arc::clone(shared),
            admissions: Arc::clone(admissions),
            id,
            source,
            is_authenticated: false,
            eviction,
        })
    }

    /// Runs `work`, during which the connection can be evicted. It must then be closed.
    pub async fn unless_evicted<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.set_signal(Some(Arc::clone(&self.eviction)))?;
        let result = tokio::select! {
            result = work => result,
            () = self.eviction.notified() => return None,
        };
        self.set_signal(None).map(|()| result)
    }

    pub fn end_logon(&mut self) {
        self.is_authenticated = self.admissions.lock().remove(self.source, self.id).is_some();
    }

    fn set_signal(&self, signal: Option<Arc<Notify>>) -> Option<()> {
        *self.admissions.lock().logons.get_mut(&self.source)?.get_mut(&self.id)? = signal;
        Some(())
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        let mut counts = self.admissions.lock();
        if self.is_authenticated || counts.remove(self.source, self.id).is_some() {
            counts.connections -= 1;
        }
        self.shared.metrics.connections.dec();
    }
}

impl Admissions {
    fn lock(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().expect("a panic ends the process")
    }
}

impl Counts {
    /// Evicts the oldest connection of a source, if any can be.
    fn evict(&mut self, source: IpAddr) -> Option<()> {
        let (id, signal) = self.logons.get(&source)?.iter().find_map(|(id, signal)| Some((*id, signal.as_ref()?)))?;
        signal.notify_one();
        self.connections -= 1;
        self.remove(source, id)
    }

    fn remove(&mut self, source: IpAddr, id: u64) -> Option<()> {
        let logons = self.logons.get_mut(&source)?;
        logons.remove(&id)?;
        if logons.is_empty() {
            self.logons.remove(&source);
        }
        Some(())
    }
}
