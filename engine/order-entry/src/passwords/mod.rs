//! Stores the configured passwords, and checks the passwords that clients send.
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
use lockstep_api::config::{Config, SessionConfig};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_wire::soup::{Password, User};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use zeroize::Zeroizing;

/// A user's session and password hash.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Credential {
    pub user: User,
    pub session: u32,
    pub password_argon2id: String,
}

/// The sessions of a configuration as credentials.
pub fn credentials(config: &Config) -> Result<Vec<Credential>, Fatal> {
    let credential = |session: &SessionConfig| {
        let user = User::new(&session.user).map_err(|e| {
            Fatal::new(
                ExitCode::Configuration,
                format!("session {}: user: {e}", session.id),
            )
        })?;
        Ok(Credential {
            user,
            session: session.id,
            password_argon2id: session.password_argon2id.clone(),
        })
    };
    config.sessions.iter().map(credential).collect()
}

/// The credentials in effect. Workers read them, and a reload replaces them. No agent ever waits
/// for the lock.
#[derive(Clone, Debug, Default)]
pub struct Passwords {
    /// Sorted by user, each with the generation since which it is unchanged.
    credentials: Arc<Mutex<Vec<(Credential, u64)>>>,
    generation: Arc<AtomicU64>,
}

impl Passwords {
    pub fn new(credentials: Vec<Credential>) -> Self {
        let passwords = Self::default();
        passwords.replace(credentials);
        passwords
    }

    /// Replaces the credentials, also for logins in progress. Logged-in connections are not
    /// affected.
    pub fn replace(&self, mut credentials: Vec<Credential>) {
        credentials.sort_unstable_by_key(|c| *c.user.padded());
        let mut current = self.lock();
        if current.iter().map(|(c, _)| c).eq(&credentials) {
            return;
        }
        let generation = self.generation() + 1;
        let dated = credentials.into_iter().map(|new| {
            let same = entry(&current, &new.user).filter(|(old, _)| *old == new);
            let since = same.map_or(generation, |(_, since)| *since);
            (new, since)
        });
        *current = dated.collect();
        self.generation.store(generation, Ordering::Release);
    }

    /// The credentials in effect, sorted by user.
    pub fn all(&self) -> Vec<Credential> {
        self.lock().iter().map(|(c, _)| c.clone()).collect()
    }

    /// A number that increases whenever the credentials change.
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Returns whether a user's credential was removed or changed after `generation`. It takes the lock only if some
    /// credential has changed since then.
    pub fn is_revoked(&self, user: &User, generation: u64) -> bool {
        self.generation() != generation
            && entry(&self.lock(), user).is_none_or(|(_, since)| *since > generation)
    }

    fn find(&self, user: &User) -> Option<Credential> {
        entry(&self.lock(), user).map(|(c, _)| c.clone())
    }

    fn lock(&self) -> MutexGuard<'_, Vec<(Credential, u64)>> {
        self.credentials.lock().unwrap_or_else(|e| e.into_inner())
    }
}

fn entry<'a>(sorted: &'a [(Credential, u64)], user: &User) -> Option<&'a (Credential, u64)> {
    let found = sorted.binary_search_by_key(user.padded(), |(c, _)| *c.user.padded());
    found.ok().map(|at| &sorted[at])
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
