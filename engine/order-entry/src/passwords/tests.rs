//! Tests of `network_of`, and a threaded verifier for other tests.

use super::*;
use lockstep_runtime::platform::ThisMachine;
use lockstep_runtime::worker::start_worker;

/// Runs a verifier's workers on threads, as in a venue. The threads end with the verifier.
pub(crate) fn on_threads(parts: VerifierParts) -> Verifier {
    let (verifier, cache_worker, hash_workers) = Verifier::new(parts);
    let platform = ThisMachine::shared();
    start_worker(cache_worker, &platform, &Arc::default()).unwrap();
    for worker in hash_workers {
        start_worker(worker, &platform, &Arc::default()).unwrap();
    }
    verifier
}

#[test]
fn groups_ipv6_by_prefix_and_unmaps_ipv4() {
    use std::net::{Ipv4Addr, Ipv6Addr};
    let v6 = |low: u16| IpAddr::from(Ipv6Addr::new(0x2001, 0xdb8, 1, 2, 0, 0, 0, low));
    let v4 = |last: u8| Ipv4Addr::new(10, 0, 0, last);
    assert_eq!(network_of(v6(1)), network_of(v6(2)));
    let mapped = IpAddr::from(v4(1).to_ipv6_mapped());
    assert_eq!(network_of(mapped), network_of(v4(1).into()));
    assert_ne!(network_of(v4(1).into()), network_of(v4(2).into()));
}

/// Credentials are copied page by page, so a user may appear at its new session before it has left the old one.
#[test]
fn user_that_moves_to_another_session_keeps_its_login() {
    let logged = |session, user: &[u8; 6], hash: &[u8]| lockstep_core::Credential {
        access: Access::OrderEntry,
        other_user_until: 0,
        session: lockstep_record::SessionId(session),
        user: *user,
        password: lockstep_core::PasswordHash::new(hash).unwrap_or(lockstep_core::PasswordHash::NONE),
        sequence: Sequence(1),
    };
    let passwords = Passwords::default();
    let session_of = |user| Some(passwords.find(&User::new(user).unwrap())?.session);
    passwords.update(&logged(2, b"ALICE ", b"$a"));
    passwords.update(&logged(1, b"ALICE ", b"$a"));
    passwords.update(&logged(2, b"BOB   ", b"$b"));
    assert_eq!(["ALICE", "BOB"].map(session_of), [Some(1), Some(2)]);
    passwords.update(&logged(1, b"CAROL ", b"$a"));
    passwords.update(&logged(2, b"BOB   ", b""));
    assert_eq!(["ALICE", "BOB", "CAROL"].map(session_of), [None, None, Some(1)]);
}
