use super::*;
use lockstep_config::{HashCost, hash_password};
use lockstep_core::{Access, Credential, PasswordHash};
use lockstep_order_entry::passwords::LoginCache;
use lockstep_pipeline::status::AppliedDigest;
use lockstep_record::{LogIndex, SessionId};
use lockstep_runtime::agent::Now;
use lockstep_runtime::platform::ThisMachine;
use lockstep_runtime::worker::Wake;
use lockstep_wire::soup::{self, ClientPacket, Password};

const GRANTED: Verdict = Verdict::Granted(StreamId(5));

/// The logins with stepped workers. Session 5 is the drop copy user CLEAR, and session 1 the order entry user ALICE.
struct Harness {
    logins: DropCopyLogins,
    workers: Vec<Box<dyn Worker>>,
    passwords: Passwords,
    _directory: tempfile::TempDir,
}

impl Harness {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let counters = Counters::create(&directory.path().join("counters")).unwrap();
        let passwords = Passwords::default();
        let parts = VerifierParts {
            passwords: passwords.clone(),
            cache: LoginCache::ephemeral(ThisMachine::shared()).unwrap(),
            connections_max: 16,
            hash_threads: 1,
            waker: None,
        };
        let config = LoginsConfig { user_failures_max: 2, ..LoginsConfig::default() };
        let status = Arc::new(Status::new(AppliedDigest::default(), LogIndex(0)));
        let (logins, workers) = DropCopyLogins::new(parts, config, KeyedHash([7; 16]), status, &counters);
        let harness = Self { logins, workers, passwords, _directory: directory };
        harness.define(1, b"ALICE ", "secret", Access::OrderEntry);
        harness.define(5, b"CLEAR ", "secret", Access::DropCopy);
        harness
    }

    /// Applies a change and copies it, as the engine and the control worker do.
    fn define(&self, session: u32, user: &[u8; 6], password: &str, access: Access) {
        let sequence = Sequence(self.passwords.copied().0 + 1);
        let hash = hash_password(&Password::new(password).unwrap(), HashCost::CHEAP).unwrap();
        self.logins.status.set_access_sequence(sequence);
        self.passwords.update(&Credential {
            session: SessionId(session),
            user: *user,
            password: PasswordHash::new(hash.as_bytes()).unwrap(),
            sequence,
            other_user_until: 0,
            access,
        });
        self.passwords.set_copied(sequence);
    }

    fn send(&mut self, slot: u64, user: &str, password: &str) {
        let packet = format!("\0\x2fL{user:<6}{password:<10}{:10}{:>20}", "", 1);
        let frame = soup::split_client(packet.as_bytes()).unwrap().unwrap();
        let Ok(ClientPacket::Login(request)) = ClientPacket::from_frame(&frame) else {
            panic!("not a login");
        };
        let peer = "10.0.0.1:5000".parse().unwrap();
        self.logins.handle_login(ConnectionId(1 << 32 | slot), peer, &request, 0);
    }

    /// Runs the workers until they are idle, and returns the verdicts with their slots.
    fn verdicts(&mut self) -> Vec<(u32, Verdict)> {
        let mut all = Vec::new();
        for _ in 0..2 {
            let polled = std::iter::from_fn(|| self.logins.poll_verdict(0));
            all.extend(polled.map(|(id, verdict)| (id.slot(), verdict)));
            for worker in &mut self.workers {
                while worker.do_work(Now { monotonic_ns: 0 }) == Wake::AtOnce {}
            }
        }
        all
    }

    fn log_in(&mut self, slot: u64, user: &str, password: &str) -> Vec<(u32, Verdict)> {
        self.send(slot, user, password);
        self.verdicts()
    }
}

#[test]
fn every_wrong_login_gets_the_same_verdict() {
    let mut harness = Harness::new();
    harness.define(6, b"OFF   ", "secret", Access::Suspended);
    for (user, password) in [("CLEAR", "wrong"), ("ALICE", "secret"), ("OFF", "secret")] {
        assert_eq!(harness.log_in(1, user, password), [(1, Verdict::Denied)], "{user}");
    }
    assert_eq!(harness.log_in(1, "clear", "secret"), [(1, GRANTED)]);
    let clear = User::new("CLEAR").unwrap();
    assert!(harness.logins.passwords.is_current(&clear, 2));
    assert!(!harness.passwords.is_current(&clear, 2), "order entry knows the user");
}

#[test]
fn guesses_are_limited_even_if_their_connections_are_closed() {
    // The first worker looks the login up in the cache, and the second hashes it.
    for workers_before_close in [1, 2] {
        let mut harness = Harness::new();
        for slot in 0..2 {
            harness.send(slot, "CLEAR", "wrong");
            assert_eq!(harness.logins.poll_verdict(0), None);
            for worker in &mut harness.workers[..workers_before_close] {
                worker.do_work(Now { monotonic_ns: 0 });
            }
            harness.logins.handle_closed(ConnectionId(1 << 32 | slot), 0);
            assert_eq!(harness.verdicts(), []);
        }
        assert_eq!(harness.log_in(2, "CLEAR", "secret"), [(2, Verdict::Denied)]);
    }
}

#[test]
fn connection_ends_with_its_credential_only() {
    let mut harness = Harness::new();
    for (slot, password, access) in [(1, "secret", Access::DropCopy), (2, "new", Access::Suspended)] {
        assert_eq!(harness.log_in(slot, "CLEAR", password), [(slot as u32, GRANTED)]);
        harness.define(1, b"ALICE ", "other", Access::OrderEntry);
        assert_eq!(harness.verdicts(), []);
        harness.define(5, b"CLEAR ", "new", access);
        assert_eq!(harness.verdicts(), [(slot as u32, Verdict::Revoked(CHANGED))]);
    }
}

/// The engine has applied a new password, and the control worker has not copied it yet.
#[test]
fn old_password_is_not_accepted_by_a_stale_copy() {
    let mut harness = Harness::new();
    harness.send(1, "CLEAR", "secret");
    assert_eq!(harness.logins.poll_verdict(0), None);
    harness.logins.status.set_access_sequence(Sequence(3));
    assert_eq!(harness.verdicts(), []);
    harness.define(5, b"CLEAR ", "new", Access::DropCopy);
    assert_eq!(harness.verdicts(), [(1, Verdict::Denied)]);
}

#[test]
fn login_above_the_limit_ends_the_oldest_connection() {
    let mut harness = Harness::new();
    for slot in 0..USER_CONNECTIONS_MAX as u32 {
        assert_eq!(harness.log_in(slot.into(), "CLEAR", "secret"), [(slot, GRANTED)]);
    }
    harness.logins.handle_closed(ConnectionId(1 << 32), 0);
    assert_eq!(harness.log_in(10, "CLEAR", "secret"), [(10, GRANTED)]);
    assert_eq!(harness.log_in(11, "CLEAR", "secret"), [(1, Verdict::Revoked(TOO_MANY)), (11, GRANTED)]);
}
