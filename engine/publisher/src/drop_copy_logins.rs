//! Drop copy logins, on any node and without the log (docs/how-to/drop-copy.md).
//!
//! They use the password workers and the login limits of order entry, but instances of their own, so that a login
//! storm on this port takes neither a queue position nor a failure count from order entry.
//!
//! **Invariant:** no login is decided while the copy of the credentials is behind the applied state, and a connection
//! lasts only as long as the credential against which it was verified.

use crate::server::{Authenticator, Verdict};
use lockstep_config::LoginsConfig;
use lockstep_feed::StreamId;
use lockstep_net::ConnectionId;
use lockstep_order_entry::passwords::{self, Finding, Passwords, Request, Verifier, VerifierParts};
use lockstep_order_entry::{Allowance, LoginLimits};
use lockstep_pipeline::status::Status;
use lockstep_record::Sequence;
use lockstep_runtime::counters::{Counter, CounterId, Counters};
use lockstep_runtime::event_log::Bucket;
use lockstep_runtime::keyed_hash::KeyedHash;
use lockstep_runtime::worker::Worker;
use lockstep_wire::soup::{LoginRequest, User};
use std::collections::VecDeque;
use std::fmt::Display;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// Most connections of one user to one node. A further login ends the oldest, which may be a dead one.
const USER_CONNECTIONS_MAX: usize = 4;

const TOO_MANY: &str = "the user has too many connections to this node";
const CHANGED: &str = "an operator has changed, disabled or disconnected the session";

/// Checks the logins on `feed.drop_copy_listen`.
#[derive(Debug)]
pub struct DropCopyLogins {
    passwords: Passwords,
    status: Arc<Status>,
    verifier: Verifier,
    limits: LoginLimits,
    /// Logins that the verifier has not taken yet; at most one for each connection.
    unverified: VecDeque<Request>,
    verdicts: VecDeque<(ConnectionId, Verdict)>,
    /// The connections that have sent a login and have no verdict yet.
    pending: Vec<(ConnectionId, User, IpAddr)>,
    /// Oldest first.
    grants: Vec<Grant>,
    /// [`Passwords::copied`] when the grants were last checked.
    checked: Sequence,
    warnings: Bucket,
    denied: Counter,
    revoked: Counter,
}

#[derive(Debug)]
struct Grant {
    connection: ConnectionId,
    user: User,
    credential_sequence: u64,
}

impl DropCopyLogins {
    /// Returns it with its password workers, which end when it is dropped. `parts.connections_max` is the number of
    /// the server's connection slots.
    pub fn new(
        mut parts: VerifierParts,
        config: LoginsConfig,
        hash: KeyedHash,
        status: Arc<Status>,
        counters: &Counters,
    ) -> (Self, Vec<Box<dyn Worker>>) {
        parts.passwords = parts.passwords.of_drop_copy();
        let passwords = parts.passwords.clone();
        let (verifier, cache_worker, hash_workers) = Verifier::new(parts);
        let mut workers: Vec<Box<dyn Worker>> = vec![Box::new(cache_worker)];
        for worker in hash_workers {
            workers.push(Box::new(worker));
        }
        let logins = Self {
            passwords,
            status,
            verifier,
            limits: LoginLimits::new(config, 0, hash),
            unverified: VecDeque::new(),
            verdicts: VecDeque::new(),
            pending: Vec::new(),
            grants: Vec::new(),
            checked: Sequence(0),
            warnings: Bucket::new(10, 1_000_000_000),
            denied: counters.counter(CounterId::DropCopyLoginsDenied),
            revoked: counters.counter(CounterId::DropCopyRevoked),
        };
        (logins, workers)
    }

    fn poll_verifier(&mut self, now_ns: u64) {
        while let Some(request) = self.unverified.front()
            && self.verifier.request(request.clone())
        {
            self.unverified.pop_front();
        }
        while let Some(verdict) = self.verifier.poll() {
            self.handle_verdict(&verdict, now_ns);
        }
    }

    fn take_pending(&mut self, id: ConnectionId) -> Option<(ConnectionId, User, IpAddr)> {
        let at = self.pending.iter().position(|it| it.0 == id)?;
        Some(self.pending.swap_remove(at))
    }

    fn handle_verdict(&mut self, verdict: &passwords::Verdict, now_ns: u64) {
        let id = ConnectionId(verdict.connection);
        let user = verdict.user;
        if self.take_pending(id).is_none() {
            return;
        }
        let outcome = match verdict.finding {
            Finding::Right(session) | Finding::Cached(session) => {
                self.limits.record_success(user.padded(), verdict.address, now_ns);
                let is_current = self.passwords.is_current(&user, verdict.credential_sequence);
                is_current.then_some(session).ok_or("the credential has just changed")
            }
            Finding::Wrong => {
                self.limits.record_failure(user.padded(), verdict.is_known, verdict.address, now_ns);
                Err(if verdict.is_known { "wrong password" } else { "unknown or suspended user" })
            }
            Finding::Limited => Err("too many failed logins"),
            Finding::Revoked => Err("wrong password"),
        };
        match outcome {
            Ok(session) => self.grant(verdict, session),
            Err(why) => self.deny(id, user, verdict.address, why, now_ns),
        }
    }

    fn grant(&mut self, verdict: &passwords::Verdict, session: u32) {
        let connection = ConnectionId(verdict.connection);
        let user = verdict.user;
        let own: Vec<_> = (0..self.grants.len()).filter(|at| self.grants[*at].user == user).collect();
        if own.len() >= USER_CONNECTIONS_MAX {
            let oldest = self.grants.remove(own[0]);
            self.revoke(&oldest, TOO_MANY);
        }
        self.grants.push(Grant { connection, user, credential_sequence: verdict.credential_sequence });
        tracing::info!(user = %name(&user), session, peer = %verdict.address, "drop copy user authenticated");
        self.verdicts.push_back((connection, Verdict::Granted(StreamId(session))));
    }

    /// `why` goes only to the event log.
    fn deny(&mut self, id: ConnectionId, user: User, peer: IpAddr, why: &str, now_ns: u64) {
        self.denied.add(1);
        if let Some(suppressed) = self.warnings.take(now_ns) {
            tracing::warn!(user = %name(&user), %peer, why, suppressed, "drop copy login rejected");
        }
        self.verdicts.push_back((id, Verdict::Denied));
    }

    fn revoke(&mut self, grant: &Grant, why: &'static str) {
        self.revoked.add(1);
        tracing::info!(user = %name(&grant.user), why, "drop copy connection ended");
        self.verdicts.push_back((grant.connection, Verdict::Revoked(why)));
    }

    fn revoke_outdated(&mut self) {
        let is_outdated = |grant: &mut Grant| !self.passwords.is_current(&grant.user, grant.credential_sequence);
        let outdated: Vec<_> = self.grants.extract_if(.., is_outdated).collect();
        for grant in &outdated {
            self.revoke(grant, CHANGED);
        }
    }
}

/// A user name from a client, safe for a terminal.
fn name(user: &User) -> impl Display {
    user.as_bytes().escape_ascii()
}

impl Authenticator for DropCopyLogins {
    fn handle_login(&mut self, id: ConnectionId, peer: SocketAddr, request: &LoginRequest<'_>, now_ns: u64) {
        let user = request.user();
        let address = peer.ip();
        let allowance = self.limits.allowance(user.padded(), address, now_ns);
        if allowance == Allowance::Nothing {
            return self.deny(id, user, address, "too many logins", now_ns);
        }
        self.pending.push((id, user, address));
        self.unverified.push_back(Request {
            connection: id.0,
            address,
            user,
            password: request.password().into(),
            is_limited: allowance == Allowance::CacheOnly,
            is_limited_as_key: allowance == Allowance::CacheOnly,
        });
    }

    fn handle_closed(&mut self, id: ConnectionId, now_ns: u64) {
        self.verifier.cancel(id);
        self.unverified.retain(|request| request.connection != id.0);
        // The cache confirms a password at once, so a client can recognize a wrong guess without waiting for its hash.
        if let Some((_, user, address)) = self.take_pending(id)
            && self.verifier.is_cache_miss(id)
        {
            let is_known = self.passwords.contains(&user);
            self.limits.record_failure(user.padded(), is_known, address, now_ns);
        }
        self.grants.retain(|grant| grant.connection != id);
    }

    fn poll_verdict(&mut self, now_ns: u64) -> Option<(ConnectionId, Verdict)> {
        let copied = self.passwords.copied();
        if copied != self.checked {
            self.checked = copied;
            self.revoke_outdated();
        }
        if copied >= self.status.access_sequence() {
            self.poll_verifier(now_ns);
        }
        self.verdicts.pop_front()
    }
}

#[cfg(test)]
mod tests;
