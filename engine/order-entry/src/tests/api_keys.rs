//! What the keys of the trading API may take from other sessions, and from each other.

use super::*;
use lockstep_api::config::values::api_key;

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
    assert_eq!(harness.order_entry.counters.hashed.get(), u64::from(LoginsConfig::default().address_failures_max));
    assert_eq!(harness.try_login(0, "K0", "secret").unwrap_err(), REJECTED, "a further guess is not checked");
    harness.try_login(1, "K1", "old").unwrap_err();
    harness.try_login(1, "K1", "secret").unwrap();
    harness.try_login(2, "ALICE", "secret").unwrap();
    harness.accept_from(3, "192.0.2.1:9");
    harness.send_login(3, "K0", "secret").unwrap();
}
