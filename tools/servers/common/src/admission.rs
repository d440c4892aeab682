//! The limits on the connections of a listener. At a limit, the client with the most connections makes way.
//!
//! **Invariant:** nothing that an unauthenticated client does ends an authenticated connection, and silent sockets
//! keep no client out.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::{Notify, Semaphore};

/// Whose share of a limit is used.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Client {
    Address(IpAddr),
    /// The application's number for a set of credentials.
    Key(u64),
}

impl Client {
    /// One IPv6 host has a whole /64 network.
    pub fn at(address: IpAddr) -> Self {
        match address.to_canonical() {
            IpAddr::V6(address) => Self::Address(Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into()),
            address => Self::Address(address),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct ConnectionLimits {
    pub connections_max: usize,
    /// This limit includes connections whose credentials are being verified, but no subscribers.
    pub unauthenticated_per_address_max: usize,
    pub subscribers_max: usize,
    pub authenticated_max: usize,
}

impl ConnectionLimits {
    /// Limits only the total.
    pub fn new(connections_max: usize) -> Self {
        Self {
            connections_max,
            unauthenticated_per_address_max: usize::MAX,
            subscribers_max: usize::MAX,
            authenticated_max: usize::MAX,
        }
    }
}

/// The limit at which no connection could be evicted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refused {
    Total,
    PerAddress,
}

#[derive(Debug)]
pub struct Admissions {
    pub limits: ConnectionLimits,
    table: Mutex<Table>,
    closed: Notify,
}

/// A connection's share of the limits, until it is dropped.
#[derive(Debug)]
pub struct Admission {
    /// Another connection was evicted to admit this one.
    pub has_displaced: bool,
    admissions: Arc<Admissions>,
    id: u64,
    eviction: Arc<Semaphore>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Class {
    /// Only these are evicted for a new connection.
    Unauthenticated,
    Verifying,
    Subscriber,
    Authenticated,
}

#[derive(Debug, Default)]
struct Table {
    /// The connections by id, without those that were evicted.
    entries: HashMap<u64, Entry>,
    /// By [`Class`].
    pools: [Pool; 4],
    /// The open connections, including those that were evicted and are not closed yet.
    open_count: usize,
    /// The source of ids and stamps.
    counter: u64,
}

#[derive(Debug)]
struct Entry {
    address: Client,
    class: Class,
    owner: Client,
    /// Orders the entries by when their class was last set.
    stamp: u64,
    /// A semaphore without permits, which an eviction closes.
    eviction: Arc<Semaphore>,
}

/// The connections of one class. No operation scans them, because a flood would repeat it for each new socket.
#[derive(Debug, Default)]
struct Pool {
    /// The ids of each client's connections, by stamp.
    clients: HashMap<Client, BTreeMap<u64, u64>>,
    /// The clients by their number of connections, and then by the age of their oldest.
    ranking: BTreeSet<(usize, Reverse<u64>, Client)>,
    count: usize,
}

impl Admissions {
    pub fn new(limits: ConnectionLimits) -> Arc<Self> {
        Arc::new(Self { limits, table: Mutex::default(), closed: Notify::new() })
    }

    /// Adds an unauthenticated connection. At a limit it evicts the oldest unauthenticated connection of the same
    /// address (limit per address) or of the busiest one (total limit).
    pub fn admit(self: &Arc<Self>, address: IpAddr) -> Result<Admission, Refused> {
        let address = Client::at(address);
        let mut table = self.lock();
        let evictable = table.pool(Class::Unauthenticated);
        let own_count = evictable.count_of(address) + table.pool(Class::Verifying).count_of(address);
        let victim = if own_count >= self.limits.unauthenticated_per_address_max {
            let Some(own) = evictable.clients.get(&address) else { return Err(Refused::PerAddress) };
            Some(oldest(own))
        } else if table.entries.len() >= self.limits.connections_max {
            let Some(busiest) = evictable.busiest() else { return Err(Refused::Total) };
            Some(oldest(busiest))
        } else {
            None
        };
        if let Some(victim) = victim {
            table.evict(victim);
        }
        table.open_count += 1;
        table.counter += 1;
        let id = table.counter;
        let eviction = Arc::new(Semaphore::new(0));
        let class = Class::Unauthenticated;
        table.insert(id, Entry { address, class, owner: address, stamp: id, eviction: Arc::clone(&eviction) });
        assert!(table.entries.len() <= self.limits.connections_max);
        Ok(Admission { has_displaced: victim.is_some(), admissions: Arc::clone(self), id, eviction })
    }

    /// Includes the connections that were evicted and are not closed yet.
    pub fn open_count(&self) -> usize {
        self.lock().open_count
    }

    /// Waits until at most `count` connections are open.
    pub async fn until_at_most(&self, count: usize) {
        loop {
            let closed = pin!(self.closed.notified());
            if self.open_count() <= count {
                return;
            }
            closed.await;
        }
    }

    /// Ends every connection, for a stop.
    pub fn evict_all(&self) {
        let mut table = self.lock();
        for id in Vec::from_iter(table.entries.keys().copied()) {
            table.evict(id);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock().expect("a panic ends the process")
    }
}

impl Admission {
    /// Runs `work` until the connection is evicted. It must then be closed.
    pub async fn unless_evicted<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.evicted() => None,
            result = work => Some(result),
        }
    }

    pub async fn evicted(&self) {
        let _ = self.eviction.acquire().await;
    }

    /// Protects the connection while its credentials are verified. Returns false if it has been evicted.
    pub fn begin_verification(&self) -> bool {
        self.admissions.lock().classify(self.id, Class::Verifying, None)
    }

    /// Protects the connection. Returns false if it has been evicted.
    ///
    /// Beyond `authenticated_max`, the key with the most connections loses the protection of the one that was
    /// authenticated least recently.
    pub fn authenticate(&self, key: u64) -> bool {
        let mut table = self.admissions.lock();
        let is_admitted = table.classify(self.id, Class::Authenticated, Some(Client::Key(key)));
        let pool = table.pool(Class::Authenticated);
        if pool.count > self.admissions.limits.authenticated_max {
            let excess = oldest(pool.busiest().expect("the pool is not empty"));
            table.classify(excess, Class::Unauthenticated, None);
        }
        is_admitted
    }

    /// Protects a connection that follows public data, unless it is protected already. Returns whether it now is.
    ///
    /// At `subscribers_max`, the busiest address loses its newest, if it then still has as many as this address.
    pub fn subscribe(&self) -> bool {
        let mut table = self.admissions.lock();
        let Some(entry) = table.entries.get(&self.id) else { return false };
        if entry.class != Class::Unauthenticated {
            return true;
        }
        let pool = table.pool(Class::Subscriber);
        if pool.count >= self.admissions.limits.subscribers_max {
            let newest = match pool.busiest() {
                Some(ids) if ids.len() > pool.count_of(entry.address) + 1 => {
                    *ids.values().next_back().expect("it has several")
                }
                _ => return false,
            };
            table.evict(newest);
        }
        table.classify(self.id, Class::Subscriber, None)
    }

    /// Makes the connection unauthenticated again, so that it can be evicted.
    pub fn end_protection(&self) {
        self.admissions.lock().classify(self.id, Class::Unauthenticated, None);
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        let mut table = self.admissions.lock();
        table.remove(self.id);
        table.open_count -= 1;
        drop(table);
        self.admissions.closed.notify_waiters();
    }
}

impl Table {
    fn pool(&self, class: Class) -> &Pool {
        &self.pools[class as usize]
    }

    /// Moves a connection to `class`. Without a key, the connection counts for its address. Returns false if it has
    /// been evicted.
    fn classify(&mut self, id: u64, class: Class, key: Option<Client>) -> bool {
        let Some(entry) = self.remove(id) else { return false };
        self.counter += 1;
        self.insert(id, Entry { class, owner: key.unwrap_or(entry.address), stamp: self.counter, ..entry });
        true
    }

    fn evict(&mut self, id: u64) {
        self.remove(id).expect("a pool has only ids of entries").eviction.close();
    }

    fn insert(&mut self, id: u64, entry: Entry) {
        self.pools[entry.class as usize].change(entry.owner, |ids| assert_eq!(ids.insert(entry.stamp, id), None));
        self.entries.insert(id, entry);
        assert_eq!(self.pools.iter().map(|pool| pool.count).sum::<usize>(), self.entries.len());
    }

    fn remove(&mut self, id: u64) -> Option<Entry> {
        let entry = self.entries.remove(&id)?;
        self.pools[entry.class as usize].change(entry.owner, |ids| assert_eq!(ids.remove(&entry.stamp), Some(id)));
        Some(entry)
    }
}

impl Pool {
    fn count_of(&self, client: Client) -> usize {
        self.clients.get(&client).map_or(0, BTreeMap::len)
    }

    /// The connections of the client that has the most.
    fn busiest(&self) -> Option<&BTreeMap<u64, u64>> {
        let (_, _, client) = self.ranking.last()?;
        Some(&self.clients[client])
    }

    /// Changes a client's connections, and keeps `ranking` and `count` consistent with them.
    fn change(&mut self, client: Client, change: impl FnOnce(&mut BTreeMap<u64, u64>)) {
        let mut ids = self.clients.remove(&client).unwrap_or_default();
        if let Some(&stamp) = ids.keys().next() {
            self.ranking.remove(&(ids.len(), Reverse(stamp), client));
            self.count -= ids.len();
        }
        change(&mut ids);
        if let Some(&stamp) = ids.keys().next() {
            self.ranking.insert((ids.len(), Reverse(stamp), client));
            self.count += ids.len();
            self.clients.insert(client, ids);
        }
    }
}

fn oldest(ids: &BTreeMap<u64, u64>) -> u64 {
    *ids.values().next().expect("a client without connections is removed")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admit(admissions: &Arc<Admissions>, host: u8) -> Admission {
        admissions.admit([10, 0, 0, host].into()).unwrap()
    }

    fn evicted(all: &[Admission]) -> Vec<usize> {
        (0..all.len()).filter(|at| all[*at].eviction.is_closed()).collect()
    }

    #[test]
    fn the_busiest_address_loses_its_oldest() {
        for (addresses, victim) in [
            (["1.0.0.1", "1.0.0.2", "1.0.0.2", "1.0.0.3"], 1),
            (["1.0.0.2", "1.0.0.1", "1.0.0.3", "1.0.0.4"], 0),
            (["1:0:0:1::1", "1::1", "1::2", "1::3"], 1),
            (["::ffff:1.0.0.1", "::ffff:1.0.0.2", "1.0.0.2", "1.0.0.3"], 1),
        ] {
            let admissions = Admissions::new(ConnectionLimits::new(3));
            let all = addresses.map(|address| admissions.admit(address.parse().unwrap()).unwrap());
            assert_eq!(evicted(&all), [victim], "{addresses:?}");
            assert!(!all[victim].authenticate(1) && !all[victim].subscribe() && !all[victim].begin_verification());
            drop(all);
            let table = admissions.lock();
            assert!(table.open_count == 0 && table.pools.iter().all(|it| it.clients.len() + it.ranking.len() == 0));
        }
    }

    /// Regression: silent sockets cut signed connections that had orders in flight.
    #[test]
    fn a_flood_from_their_own_address_spares_protected_connections() {
        let admissions = Admissions::new(ConnectionLimits::new(4));
        let honest = [1; 3].map(|host| admit(&admissions, host));
        assert!(honest[0].authenticate(7) && honest[1].subscribe() && honest[2].begin_verification());
        let flood = [1; 3].map(|host| admit(&admissions, host));
        assert_eq!((evicted(&honest), evicted(&flood)), (vec![], vec![0, 1]));
        assert!(flood[2].begin_verification());
        assert_eq!(admissions.admit([10, 0, 0, 2].into()).unwrap_err(), Refused::Total);
        honest[0].end_protection();
        assert!(admit(&admissions, 2).has_displaced);
        assert_eq!(evicted(&honest), [0]);
    }

    #[test]
    fn an_address_at_its_own_limit_displaces_only_itself() {
        let limits = ConnectionLimits { unauthenticated_per_address_max: 1, ..ConnectionLimits::new(9) };
        let admissions = Admissions::new(limits);
        let all = [1, 2, 2].map(|host| admit(&admissions, host));
        assert_eq!(evicted(&all), [1]);
        assert!(all[2].begin_verification());
        assert_eq!(admissions.admit([10, 0, 0, 2].into()).unwrap_err(), Refused::PerAddress);
        assert!(all[2].authenticate(1) && !admit(&admissions, 2).has_displaced);
    }

    #[test]
    fn one_key_cannot_take_all_connections() {
        let admissions = Admissions::new(ConnectionLimits { authenticated_max: 3, ..ConnectionLimits::new(4) });
        let all = [1, 6, 6, 6, 6, 2, 6, 6].map(|key| {
            let admission = admit(&admissions, 1);
            assert!(admission.authenticate(key));
            admission
        });
        assert_eq!(evicted(&all), [1, 2, 3, 4]);
    }

    /// Regression: one address's WebSockets evicted all others, oldest first.
    #[test]
    fn subscribers_share_their_limit_by_address() {
        let admissions = Admissions::new(ConnectionLimits { subscribers_max: 4, ..ConnectionLimits::new(99) });
        let all = [1, 6, 6, 6, 6, 2, 2, 6].map(|host| admit(&admissions, host));
        assert_eq!(all.each_ref().map(Admission::subscribe), [true, true, true, true, false, true, false, false]);
        assert_eq!(evicted(&all), [3]);
    }
}
