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
use lockstep_api::config::Secret;
use lockstep_wire::soup::{Password, User};
use std::collections::BTreeMap;
use std::net::IpAddr;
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
        let password = logged.password.is_set().then(|| logged.password.expose())?;
        Some(Self {
            user: User::new(str::from_utf8(&logged.user).ok()?.trim_end()).ok()?,
            session: logged.session.0,
            password_argon2id: String::from_utf8_lossy(password).into_owned().into(),
            sequence: logged.sequence.0,
            other_user_until: logged.other_user_until,
        })
    }
}

/// A copy of the state's credentials. The control worker updates it on every node, and the password workers read it. No
/// agent takes the lock.
#[derive(Clone, Debug, Default)]
pub struct Passwords(Arc<Mutex<Table>>);

#[derive(Debug, Default)]
struct Table {
    by_user: BTreeMap<[u8; 6], Credential>,
    /// The key of each session in `by_user`.
    users: BTreeMap<u32, [u8; 6]>,
}

impl Table {
    fn remove(&mut self, session: u32) {
        if let Some(user) = self.users.remove(&session) {
            self.by_user.remove(&user);
        }
    }

    fn insert(&mut self, credential: Credential) {
        let (session, user) = (credential.session, *credential.user.padded());
        self.remove(session);
        self.users.insert(session, user);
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
        match Credential::of(logged) {
            Some(credential) => self.lock().insert(credential),
            None => self.lock().remove(logged.session.0),
        }
    }

    fn find(&self, user: &User) -> Option<Credential> {
        self.lock().by_user.get(user.padded()).cloned()
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(|e| e.into_inner())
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
    PasswordHash::new(phc).is_ok_and(|hash| {
        Argon2::default()
            .verify_password(password.as_bytes(), &hash)
            .is_ok()
    })
}

#[cfg(test)]
pub(crate) mod tests;
