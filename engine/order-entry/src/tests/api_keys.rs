//! What the keys of the trading API may take from other sessions, and from each other.

use super::gateway::{WATCH, encoded, open};
use super::*;
use lockstep_config::values::api_key;
use lockstep_wire::link::{GatewayPacket, Refusal, Request};

/// The keys `K0` to `K9` have the sessions from this one on, and the password `secret`.
const FIRST_KEY: u32 = 10;
const REJECTED: &[u8] = b"\0\x02JA";

/// Has ALICE, the ten keys, and the revoked key GONE.
fn with_keys(connections_max: usize) -> Harness {
    let hash = hash_password(&Password::new("secret").unwrap(), HashCost::CHEAP).unwrap();
    // The mark does not enter the calculation.
    let marked = hash.replace(",p=1$", ",p=1,keyid=TEthYmNkZWY$");
    let revoked = String::from_utf8(api_key::revoked_hash(None).expose().to_vec()).unwrap();
    let credential = |user: &str, session, hash: &str| Credential {
        other_user_until: 0,
        user: User::new(user).unwrap(),
        session,
        password_argon2id: hash.to_owned().into(),
        sequence: 7,
    };
    let mut all = Vec::from_iter((0..10).map(|key| credential(&format!("K{key}"), FIRST_KEY + key, &marked)));
    all.extend([credential("ALICE", SESSION.0, &hash), credential("GONE", 9, &revoked)]);
    Harness::sized(connections_max, 64 << 10, 0, |parts| {
        on_threads(VerifierParts { passwords: Passwords::new(all), ..parts })
    })
}

impl Harness {
    /// Logs in on a connection that is open already. The error is what the client gets before it is closed.
    fn send_login(&mut self, slot: u64, user: &str, password: &str) -> Result<(), Vec<u8>> {
        self.feed(slot, &login_packet(user, password, 1));
        loop {
            self.work();
            if let Some((Kind::LOGIN, number, _)) = self.next_record() {
                let mut control = accepted(slot, 1, 1, 1);
                if let Control::LoginAccepted { session, .. } = &mut control {
                    *session = SessionId(number);
                }
                self.control(&control);
                self.sent(slot);
                return Ok(());
            }
            if self.out.closed.remove(&id(slot).0).is_some() {
                self.order_entry.handle_closed(id(slot), false);
                return Err(self.sent(slot));
            }
            std::thread::yield_now();
        }
    }

    fn try_login(&mut self, slot: u64, user: &str, password: &str) -> Result<(), Vec<u8>> {
        self.accept(slot);
        self.send_login(slot, user, password)
    }
}

/// Regression: their failures counted against the address, so a new key behind the same proxy was rejected.
#[test]
fn revoked_and_replaced_keys_lock_nobody_out_and_guesses_stay_limited() {
    let mut harness = with_keys(8);
    for _ in 0..200 {
        assert_eq!(harness.try_login(0, "GONE", "secret").unwrap_err(), REJECTED);
    }
    assert_eq!(harness.order_entry.counters.hashed.get(), 0);
    for _ in 0..200 {
        assert_eq!(harness.try_login(0, "K0", "old").unwrap_err(), REJECTED);
    }
    assert_eq!(harness.order_entry.counters.hashed.get(), 10);
    assert_eq!(harness.try_login(0, "K0", "secret").unwrap_err(), REJECTED, "a further guess is not checked");
    harness.try_login(1, "K1", "old").unwrap_err();
    harness.try_login(1, "K1", "secret").unwrap();
    harness.try_login(2, "ALICE", "secret").unwrap();
    harness.accept_from(3, "192.0.2.1:9");
    harness.send_login(3, "K0", "secret").unwrap();
}

#[track_caller]
fn assert_has(sent: &[u8], text: &str) {
    assert!(String::from_utf8_lossy(sent).contains(text), "{}", sent.escape_ascii());
}

/// Regression: idle keys took every connection, and the exchange's backend could not log in.
#[test]
fn keys_get_only_the_connections_that_other_sessions_leave() {
    let limit = "network.connections_max of the node is 4";
    let mut harness = with_keys(4);
    for slot in 0..3 {
        harness.try_login(slot, &format!("K{slot}"), "secret").unwrap();
    }
    let refusal = harness.try_login(3, "K3", "secret").unwrap_err();
    assert_has(&refusal, limit);
    assert!(refusal.ends_with(b"JS"));

    harness.try_login(3, "K0", "secret").expect("a key may replace its own connection");
    harness.order_entry.handle_closed(id(0), false);

    harness.try_login(0, "ALICE", "secret").unwrap();
    assert_eq!(Vec::from_iter(harness.out.closed.keys().copied()), [id(3).0], "only the newest key is disconnected");
    assert_has(&harness.sent(3), limit);
    harness.order_entry.handle_closed(id(3), false);
    assert_has(&harness.try_login(4, "K0", "secret").unwrap_err(), limit);

    harness.order_entry.handle_closed(id(0), false);
    harness.try_login(4, "K0", "secret").unwrap();
}

#[test]
fn keys_leave_room_at_a_gateway_that_has_fewer_connections_than_the_node() {
    let limit = "network.connections_max of the gateway is 3";
    let mut harness = with_keys(8);
    harness.request(WATCH, &Request::Watch);
    harness.feed(WATCH, &encoded(|out| GatewayPacket::ClientsMax(3).encode(out)));
    let through_gateway = |harness: &mut Harness, slot, user| {
        harness.request(slot, &open());
        harness.send_login(slot, user, "secret")
    };
    through_gateway(&mut harness, 0, "K0").unwrap();
    through_gateway(&mut harness, 1, "K1").unwrap();
    assert_has(&through_gateway(&mut harness, 2, "K2").unwrap_err(), limit);
    harness.try_login(2, "K2", "secret").expect("the node has room");

    harness.request(3, &open());
    harness.feed(3, &login_packet("ALICE", "secret", 1));
    while harness.out.closed.is_empty() {
        harness.work();
    }
    harness.assert_refused(1, Refusal::Session(9), limit);
    assert_ne!(harness.disconnect_reason(), DisconnectReason::LinkLost, "the gateway must not resume it");
    assert_eq!(harness.wait_record(), (Kind::LOGIN, SESSION.0, 0));
}
