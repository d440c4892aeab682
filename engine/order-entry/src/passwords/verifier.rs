//! The workers that verify passwords: one serves hits in the login cache at once, and the rest
//! calculate hashes.
//!
//! Order entry never blocks and takes no lock. If the queue to the workers is full, only new logins
//! wait.

use super::queue::{HashQueue, Taken};
use super::{Credential, LoginCache, Passwords, Request, is_right};
use crate::passwords::cache::Lookup;
use lockstep_config::{HashCost, hash_password};
use lockstep_net::{ConnectionId, Waker};
use lockstep_runtime::agent::Now;
use lockstep_runtime::worker::{Wake, Worker};
use lockstep_wire::soup::{Password, User};
use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, SyncSender, TryRecvError, channel, sync_channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

/// Capacity of the queue to the cache worker. Logins waiting for a hash are limited by the number
/// of connections.
const REQUESTS_MAX: usize = 256;

/// The response to one request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Verdict {
    pub connection: u64,
    pub address: IpAddr,
    pub user: User,
    /// True if the user exists.
    pub is_known: bool,
    /// True if the user is a key of the trading API.
    pub is_api_key: bool,
    pub finding: Finding,
    /// [`Credential::sequence`] of the credential that was checked; 0 if the user does not exist.
    pub credential_sequence: u64,
    /// [`Credential::other_user_until`] of the same credential.
    pub other_user_until: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Finding {
    /// The login cache confirmed the password. Holds the user's session.
    Cached(u32),
    /// A hash confirmed the password. Holds the user's session.
    Right(u32),
    /// The password is wrong, or the user does not exist. A hash was calculated in both cases.
    Wrong,
    /// There were too many failures and no cache hit, so no hash was calculated.
    Limited,
    /// The user is a revoked API key. It has no password that could be guessed, so no hash was calculated.
    Revoked,
}

/// The parts from which a verifier is built.
#[derive(Debug)]
pub struct VerifierParts {
    pub passwords: Passwords,
    pub cache: LoginCache,
    pub connections_max: usize,
    /// Number of hash workers, at least one.
    pub hash_threads: usize,
    /// Wakes the thread that polls the verdicts, if it may park.
    pub waker: Option<Waker>,
}

/// The state that the workers share.
#[derive(Debug)]
struct Shared {
    passwords: Passwords,
    cache: LoginCache,
    unhashed: Mutex<Unhashed>,
    /// Signals that there is something to hash, or that the workers must stop.
    changed: Condvar,
    live: Arc<[AtomicU32]>,
    cache_miss: Arc<[AtomicU32]>,
    unread: Arc<AtomicUsize>,
    responses: Sender<Verdict>,
    waker: Option<Waker>,
}

#[derive(Debug, Default)]
struct Unhashed {
    queue: HashQueue,
    /// Other logins of a user whose password was just verified. The cache serves them.
    verified: VecDeque<Request>,
    is_closed: bool,
}

/// Order entry's handle to the workers. Dropping it stops them.
#[derive(Debug)]
pub struct Verifier {
    pub(crate) passwords: Passwords,
    requests: SyncSender<Request>,
    verdicts: Receiver<Verdict>,
    /// By slot: generation of the connection whose login is being verified; 0 = none.
    live: Arc<[AtomicU32]>,
    /// By slot: generation of the last connection whose login missed the cache.
    cache_miss: Arc<[AtomicU32]>,
    /// Number of verdicts that order entry has not read yet.
    unread: Arc<AtomicUsize>,
}

/// The worker that looks logins up in the cache.
#[derive(Debug)]
pub struct CacheWorker {
    shared: Arc<Shared>,
    incoming: Receiver<Request>,
    /// A login that arrived while the worker slept.
    next: Option<Request>,
}

/// A worker that hashes passwords, at about 50 ms each.
#[derive(Debug)]
pub struct HashWorker {
    shared: Arc<Shared>,
    /// Decoy hash, so that an unknown user takes as long as a wrong password. Created on first use.
    decoy: Option<String>,
}

impl Verifier {
    /// Creates the handle and its workers.
    pub fn new(parts: VerifierParts) -> (Self, CacheWorker, Vec<HashWorker>) {
        let by_slot = || -> Arc<[AtomicU32]> {
            let slots = 0..parts.connections_max;
            slots.map(|_| AtomicU32::new(0)).collect()
        };
        let live = by_slot();
        let cache_miss = by_slot();
        let unread = Arc::default();
        let (requests, incoming) = sync_channel(REQUESTS_MAX);
        let hash_threads = parts.hash_threads.max(1);
        // This channel can be unbounded: there is at most one verdict per login, and order entry
        // drains it in every duty cycle.
        let (responses, verdicts) = channel();
        let shared = Arc::new(Shared {
            passwords: parts.passwords.clone(),
            cache: parts.cache,
            unhashed: Mutex::default(),
            changed: Condvar::new(),
            live: Arc::clone(&live),
            cache_miss: Arc::clone(&cache_miss),
            unread: Arc::clone(&unread),
            responses,
            waker: parts.waker,
        });
        let hashing = || HashWorker { shared: Arc::clone(&shared), decoy: None };
        let hashing = (0..hash_threads).map(|_| hashing()).collect();
        let cache_worker = CacheWorker { shared, incoming, next: None };
        let verifier = Self { passwords: parts.passwords, requests, verdicts, live, cache_miss, unread };
        (verifier, cache_worker, hashing)
    }

    /// Requests a verdict. Returns false if the queue is full; retry later.
    pub fn request(&mut self, request: Request) -> bool {
        let id = ConnectionId(request.connection);
        if let Some(live) = self.live.get(id.slot() as usize) {
            live.store(id.generation(), Ordering::Release);
        }
        self.requests.try_send(request).is_ok()
    }

    /// Reports that a connection is closed, so that no hash is calculated for its login.
    pub fn cancel(&self, connection: ConnectionId) {
        if let Some(live) = self.live.get(connection.slot() as usize) {
            live.store(0, Ordering::Release);
        }
    }

    /// Returns whether the connection's login missed the cache, and so needs or needed a hash.
    pub fn is_cache_miss(&self, connection: ConnectionId) -> bool {
        let cache_miss = self.cache_miss.get(connection.slot() as usize);
        cache_miss.is_some_and(|u| u.load(Ordering::Acquire) == connection.generation())
    }

    /// The next verdict, if there is one. It may be for a connection that was closed while the hash was calculated.
    #[inline]
    pub fn poll(&mut self) -> Option<Verdict> {
        if self.unread.load(Ordering::Acquire) == 0 {
            return None;
        }
        let verdict = self.verdicts.try_recv().ok()?;
        self.unread.fetch_sub(1, Ordering::AcqRel);
        Some(verdict)
    }
}

impl Shared {
    fn unhashed(&self) -> MutexGuard<'_, Unhashed> {
        self.unhashed.lock().unwrap_or_else(|e| e.into_inner())
    }

    fn is_live(&self, connection: u64) -> bool {
        let id = ConnectionId(connection);
        let live = self.live.get(id.slot() as usize);
        live.is_some_and(|live| live.load(Ordering::Acquire) == id.generation())
    }

    /// Serves a login from the cache, or queues it for a hash.
    fn receive(&self, request: Request) {
        let credential = self.passwords.find(&request.user);
        let key_mark = credential.as_ref().and_then(Credential::key_mark);
        if key_mark.is_some_and(|mark| mark.is_revoked) {
            return self.respond(&request, credential.as_ref(), Finding::Revoked);
        }
        let is_limited = if key_mark.is_some() { request.is_limited_as_key } else { request.is_limited };
        if let Some(credential) = &credential {
            let password = &request.password;
            let address = request.address;
            let lookup = self.cache.check(credential, password, address);
            if lookup == Lookup::HitFromUsualNetwork || lookup == Lookup::Hit && !is_limited {
                self.cache.insert(credential, password, address);
                return self.respond(&request, Some(credential), Finding::Cached(credential.session));
            }
        }
        if is_limited {
            return self.respond(&request, credential.as_ref(), Finding::Limited);
        }
        let id = ConnectionId(request.connection);
        if let Some(cache_miss) = self.cache_miss.get(id.slot() as usize) {
            cache_miss.store(id.generation(), Ordering::Release);
        }
        self.unhashed().queue.push(request, credential.is_some(), key_mark.is_some());
        self.changed.notify_one();
    }

    fn respond(&self, request: &Request, known: Option<&Credential>, finding: Finding) {
        let verdict = Verdict {
            connection: request.connection,
            address: request.address,
            user: request.user,
            is_known: known.is_some(),
            is_api_key: known.and_then(Credential::key_mark).is_some(),
            finding,
            credential_sequence: known.map_or(0, |credential| credential.sequence),
            other_user_until: known.map_or(0, |credential| credential.other_user_until),
        };
        // Increment the count first, because order entry reads no more verdicts than it counts.
        // Sending fails only after order entry has stopped.
        self.unread.fetch_add(1, Ordering::AcqRel);
        let _ = self.responses.send(verdict);
        if let Some(waker) = &self.waker {
            waker.wake();
        }
    }

    fn hash(&self, taken: &Taken, decoy: &mut Option<String>) {
        let request = &taken.request;
        let known = self.passwords.find(&request.user);
        let phc = match &known {
            Some(credential) => credential.password_argon2id.expose(),
            None => decoy.get_or_insert_with(decoy_hash).as_str(),
        };
        let is_right = is_right(&request.password, phc);
        let right = known.as_ref().filter(|_| is_right);
        if let Some(credential) = right {
            // Cache it before responding, even if the connection is closed: the next login then
            // needs no hash.
            self.cache.insert(credential, &request.password, request.address);
        }
        let mut unhashed = self.unhashed();
        let others = unhashed.queue.finish(taken, right.is_some());
        unhashed.verified.extend(others);
        drop(unhashed);
        let finding = right.map_or(Finding::Wrong, |c| Finding::Right(c.session));
        self.respond(request, known.as_ref(), finding);
    }
}

fn decoy_hash() -> String {
    let decoy = Password::new("decoy").ok();
    let hash = decoy.and_then(|password| hash_password(&password, HashCost::DEFAULT).ok());
    hash.unwrap_or_default()
}

/// Stops the hash workers however this worker ends. Otherwise a shutdown would wait for them
/// forever.
impl Drop for CacheWorker {
    fn drop(&mut self) {
        self.shared.unhashed().is_closed = true;
        self.shared.changed.notify_all();
    }
}

impl Worker for CacheWorker {
    fn name(&self) -> &'static str {
        "logins"
    }

    fn do_work(&mut self, _: Now) -> Wake {
        match self.next.take().map_or_else(|| self.incoming.try_recv(), Ok) {
            Ok(request) => {
                self.shared.receive(request);
                Wake::AtOnce
            }
            Err(TryRecvError::Empty) => Wake::WhenWoken,
            Err(TryRecvError::Disconnected) => Wake::Over,
        }
    }

    /// A new login ends the sleep.
    fn sleep(&mut self, timeout: Duration) {
        if self.next.is_none() {
            self.next = self.incoming.recv_timeout(timeout).ok();
        }
    }
}

impl Worker for HashWorker {
    fn name(&self) -> &'static str {
        "passwords"
    }

    fn do_work(&mut self, _: Now) -> Wake {
        let mut unhashed = self.shared.unhashed();
        if unhashed.is_closed {
            return Wake::Over;
        }
        if let Some(request) = unhashed.verified.pop_front() {
            drop(unhashed);
            self.shared.receive(request);
            return Wake::AtOnce;
        }
        let is_live = |connection| self.shared.is_live(connection);
        let Some(taken) = unhashed.queue.take(is_live) else {
            return Wake::WhenWoken;
        };
        drop(unhashed);
        self.shared.hash(&taken, &mut self.decoy);
        Wake::AtOnce
    }

    /// A login that waits for a hash ends the sleep, unless another login of the same user is being hashed.
    fn sleep(&mut self, timeout: Duration) {
        let unhashed = self.shared.unhashed();
        let has_nothing =
            |u: &mut Unhashed| !u.is_closed && u.verified.is_empty() && !u.queue.has_free(|c| self.shared.is_live(c));
        let woken = self.shared.changed.wait_timeout_while(unhashed, timeout, has_nothing);
        drop(woken);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::passwords::tests::on_threads;
    use lockstep_runtime::platform::ThisMachine;

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);
    const REMOTE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

    fn credential(user: &str, password: &str, session: u32) -> Credential {
        let password = Password::new(password).unwrap();
        Credential {
            other_user_until: 0,
            user: User::new(user).unwrap(),
            session,
            password_argon2id: hash_password(&password, HashCost::CHEAP).unwrap().into(),
            sequence: 1,
        }
    }

    fn start(passwords: &Passwords) -> Verifier {
        on_threads(parts(passwords))
    }

    fn parts(passwords: &Passwords) -> VerifierParts {
        VerifierParts {
            passwords: passwords.clone(),
            cache: LoginCache::ephemeral(ThisMachine::shared()).unwrap(),
            connections_max: 100,
            hash_threads: 1,
            waker: None,
        }
    }

    fn request(slot: u64, user: &str, password: &str) -> Request {
        Request {
            connection: 1 << 32 | slot,
            address: HERE,
            user: User::new(user).unwrap(),
            password: Password::new(password).unwrap().into(),
            is_limited: false,
            is_limited_as_key: false,
        }
    }

    fn verdict(verifier: &mut Verifier) -> Verdict {
        loop {
            if let Some(verdict) = verifier.poll() {
                return verdict;
            }
            std::thread::yield_now();
        }
    }

    fn finding(verifier: &mut Verifier, user: &str, password: &str) -> Finding {
        assert!(verifier.request(request(9, user, password)));
        let verdict = verdict(verifier);
        assert_eq!(verdict.connection, 1 << 32 | 9);
        verdict.finding
    }

    #[test]
    fn right_wrong_and_unknown() {
        let mut verifier = start(&Passwords::new(vec![credential("ALICE", "Secret1", 5)]));
        for expected in [Finding::Right(5), Finding::Cached(5)] {
            let right = finding(&mut verifier, "alice", "sECRET1");
            assert_eq!(right, expected, "case does not matter");
            assert_eq!(finding(&mut verifier, "ALICE", "Secret2"), Finding::Wrong);
            assert_eq!(finding(&mut verifier, "BOB", "Secret1"), Finding::Wrong);
        }
    }

    /// An operator can replace passwords while the node runs.
    #[test]
    fn replaced_passwords_take_effect_at_once() {
        let passwords = Passwords::new(vec![credential("ALICE", "first", 1)]);
        let mut verifier = start(&passwords);
        let mut find = |password: &str| finding(&mut verifier, "alice", password);
        assert_eq!(find("first"), Finding::Right(1));
        passwords.lock().insert(credential("ALICE", "second", 2));
        assert_eq!(find("first"), Finding::Wrong);
        assert_eq!(find("second"), Finding::Right(2));
    }

    /// Many participants log in at once, without sockets. Each client times out before it is served
    /// and retries. Every hash must admit one participant.
    #[test]
    fn no_hash_is_wasted_on_timed_out_clients() {
        const CLIENTS: u64 = 60;
        let user = |client: u64| format!("M{client}");
        let all = (0..CLIENTS).map(|c| credential(&user(c), "x", c as u32 + 1));
        let (mut verifier, mut cache_worker, mut hashing) = Verifier::new(parts(&Passwords::new(all.collect())));
        let now = Now { monotonic_ns: 0 };
        let mut is_in = [false; CLIENTS as usize];
        for round in 1..=CLIENTS + 1 {
            let waiting = Vec::from_iter((0..CLIENTS).filter(|client| !is_in[*client as usize]));
            for client in &waiting {
                let connection = round << 32 | client;
                assert!(verifier.request(Request { connection, ..request(*client, &user(*client), "x") }));
                cache_worker.do_work(now);
            }
            while let Some(verdict) = verifier.poll() {
                assert_ne!(verdict.finding, Finding::Wrong);
                is_in[verdict.connection as u32 as usize] |= verdict.connection >> 32 == round;
            }
            assert_eq!(is_in.iter().filter(|is_in| **is_in).count() as u64, round - 1);
            // One password is hashed, and all clients time out before its verdict is read.
            hashing[0].do_work(now);
            waiting.iter().for_each(|client| verifier.cancel(ConnectionId(round << 32 | client)));
        }
    }

    /// Regression: a shutdown at the wrong moment hung, because a sleeping hash worker was not
    /// woken.
    #[test]
    fn hash_worker_stops_with_cache_worker() {
        let parts = VerifierParts {
            passwords: Passwords::new(Vec::new()),
            cache: LoginCache::ephemeral(ThisMachine::shared()).unwrap(),
            connections_max: 1,
            hash_threads: 1,
            waker: None,
        };
        let (_verifier, cache_worker, mut hashing) = Verifier::new(parts);
        let mut hashing = hashing.remove(0);
        let now = Now { monotonic_ns: 0 };
        assert_eq!(hashing.do_work(now), Wake::WhenWoken);
        let sleeping = std::thread::spawn(move || {
            hashing.sleep(Duration::from_secs(3_600));
            hashing.do_work(now)
        });
        drop(cache_worker);
        assert_eq!(sleeping.join().unwrap(), Wake::Over);
    }

    /// Regression: an attacker's wrong passwords locked out a participant with the same address.
    #[test]
    fn limited_login_needs_cache_hit_from_usual_network() {
        let mut verifier = start(&Passwords::new(vec![credential("ALICE", "right", 5)]));
        let limited = |verifier: &mut Verifier, password: &str, address| {
            let mut request = request(3, "ALICE", password);
            request.address = address;
            request.is_limited = true;
            assert!(verifier.request(request));
            verdict(verifier).finding
        };
        assert_eq!(limited(&mut verifier, "right", HERE), Finding::Limited);
        assert_eq!(finding(&mut verifier, "ALICE", "right"), Finding::Right(5));
        assert_eq!(limited(&mut verifier, "right", HERE), Finding::Cached(5));
        assert_eq!(limited(&mut verifier, "wrong", HERE), Finding::Limited);
        assert_eq!(limited(&mut verifier, "right", REMOTE), Finding::Limited);
    }
}
