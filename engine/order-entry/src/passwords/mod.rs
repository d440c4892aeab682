//! Keeps a copy of the credentials in the state, and checks the passwords that clients send.
//!
//! An argon2id hash takes tens of milliseconds, so it must never run on an agent's thread.
//! `verifier` runs the workers, `queue` schedules the hashes, and `cache` stores verified
//! passwords.

mod cache;
mod queue;
mod verifier;

pub use cache::{LoginCache, LoginCacheFile};
pub use verifier::{CacheWorker, Finding, HashWorker, Verdict, Verifier, VerifierParts};

use argon2::Argon2;
use argon2::password_hash::PasswordVerifier;
use argon2::password_hash::phc::PasswordHash;
use lockstep_config::Secret;
use lockstep_config::values::api_key::KeyMark;
use lockstep_core::Access;
use lockstep_record::Sequence;
use lockstep_wire::soup::{Password, User};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use zeroize::Zeroizing;

/// A user's session and password hash.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Credential {
    pub user: User,
    pub session: u32,
    pub password_argon2id: Secret,
    /// The record that set it. A login carries this into the log, so the state machine detects a stale copy.
    pub sequence: u64,
    /// See [`lockstep_core::Credential::other_user_until`].
    pub other_user_until: u32,
}

impl Credential {
    /// Converts a credential of the state. `None` if the session cannot log in.
    fn of(logged: &lockstep_core::Credential) -> Option<Self> {
        let may_log_in = logged.password.is_set() && logged.access != Access::Suspended;
        let password = may_log_in.then(|| logged.password.expose())?;
        Some(Self {
            user: User::new(str::from_utf8(&logged.user).ok()?.trim_end()).ok()?,
            session: logged.session.0,
            password_argon2id: String::from_utf8_lossy(password).into_owned().into(),
            sequence: logged.sequence.0,
            other_user_until: logged.other_user_until,
        })
    }

    /// `None` unless the session is a key of the trading API.
    fn key_mark(&self) -> Option<KeyMark> {
        KeyMark::parse(self.password_argon2id.expose())
    }
}

/// A copy of the state's credentials. The control worker updates it on every node, and the password workers read it. No
/// agent of the order path waits for the lock.
///
/// A handle finds only the users of one service: by default those of order entry. To it, any other user does not exist.
#[derive(Clone, Debug, Default)]
pub struct Passwords {
    tables: Arc<Tables>,
    is_drop_copy: bool,
}

#[derive(Debug, Default)]
struct Tables {
    order_entry: Mutex<Table>,
    drop_copy: Mutex<Table>,
    /// See [`Passwords::copied`].
    copied: AtomicU64,
}

#[derive(Debug, Default)]
struct Table {
    by_user: BTreeMap<[u8; 6], Credential>,
    /// The key of each session in `by_user`.
    users: BTreeMap<u32, [u8; 6]>,
    /// The sessions that are keys of the trading API.
    api_keys: BTreeSet<u32>,
}

impl Table {
    fn remove(&mut self, session: u32) {
        self.api_keys.remove(&session);
        if let Some(user) = self.users.remove(&session) {
            self.by_user.remove(&user);
        }
    }

    fn insert(&mut self, credential: Credential) {
        let session = credential.session;
        let user = *credential.user.padded();
        self.remove(session);
        self.users.insert(session, user);
        if credential.key_mark().is_some() {
            self.api_keys.insert(session);
        }
        // A user that moves to another session may arrive there before it has left the first.
        if let Some(former) = self.by_user.insert(user, credential) {
            self.users.remove(&former.session);
        }
    }
}

impl Passwords {
    #[cfg(test)]
    pub(crate) fn new(credentials: Vec<Credential>) -> Self {
        let passwords = Self::default();
        let insert = |credential| passwords.lock().insert(credential);
        credentials.into_iter().for_each(insert);
        passwords
    }

    /// Replaces the credential of one session by that in the state.
    pub fn update(&self, logged: &lockstep_core::Credential) {
        let mut table = self.table(logged.access != Access::OrderEntry);
        match Credential::of(logged) {
            Some(credential) => table.insert(credential),
            None => table.remove(logged.session.0),
        }
    }

    /// A handle to the same copy that finds the drop copy users.
    pub fn of_drop_copy(&self) -> Self {
        Self { tables: Arc::clone(&self.tables), is_drop_copy: true }
    }

    /// The copy has all changes up to this record.
    pub fn copied(&self) -> Sequence {
        Sequence(self.tables.copied.load(Ordering::Acquire))
    }

    /// Call it after the updates up to this record.
    pub fn set_copied(&self, sequence: Sequence) {
        self.tables.copied.store(sequence.0, Ordering::Release);
    }

    /// Whether the user may still log in with the credential that has this [`Credential::sequence`].
    pub fn is_current(&self, user: &User, sequence: u64) -> bool {
        let table = self.lock();
        let credential = table.by_user.get(user.padded());
        credential.is_some_and(|credential| credential.sequence == sequence)
    }

    /// Whether the user exists and may log in.
    pub fn contains(&self, user: &User) -> bool {
        self.lock().by_user.contains_key(user.padded())
    }

    /// Passes the sessions that are API keys to `read`. `None` if a worker has the lock.
    pub(crate) fn try_with_api_keys<T>(&self, read: impl FnOnce(&BTreeSet<u32>) -> T) -> Option<T> {
        let table = self.tables.order_entry.try_lock().ok()?;
        Some(read(&table.api_keys))
    }

    fn find(&self, user: &User) -> Option<Credential> {
        self.lock().by_user.get(user.padded()).cloned()
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table(self.is_drop_copy)
    }

    fn table(&self, is_drop_copy: bool) -> MutexGuard<'_, Table> {
        let table = if is_drop_copy { &self.tables.drop_copy } else { &self.tables.order_entry };
        table.lock().unwrap_or_else(|e| e.into_inner())
    }
}

/// A login whose password has to be verified.
#[derive(Clone, Debug)]
pub struct Request {
    pub connection: u64,
    pub address: IpAddr,
    pub user: User,
    pub password: Zeroizing<Password>,
    /// True if there were too many failures. No hash is then calculated, and only a cache hit from
    /// the user's usual network is accepted.
    pub is_limited: bool,
    /// It takes the place of `is_limited` if the user is an API key.
    pub is_limited_as_key: bool,
}

/// The unit in which addresses are counted: an IPv4 address, or an IPv6 /64.
pub fn network_of(address: IpAddr) -> u64 {
    match address.to_canonical() {
        // No IPv6 /64 in use begins with these bits.
        IpAddr::V4(v4) => 0xFFFF_FFFF_0000_0000 | u64::from(v4.to_bits()),
        IpAddr::V6(v6) => (v6.to_bits() >> 64) as u64,
    }
}

/// Returns whether `password` matches this PHC string. Costs one hash.
fn is_right(password: &Password, phc: &str) -> bool {
    PasswordHash::new(phc).is_ok_and(|hash| Argon2::default().verify_password(password.as_bytes(), &hash).is_ok())
}

#[cfg(test)]
pub(crate) mod tests;
