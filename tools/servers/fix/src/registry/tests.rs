//! What a crash, a power loss and an upgrade leave of a user's state. Dropping a store is a crash.

use super::*;
use crate::bridge::{Bridge, StreamPosition, UserState};
use crate::session::Logon;
use crate::testing::{Harness, Received, decode, encode_from, settings};
use std::os::unix::fs::FileExt;

struct Rig {
    directory: tempfile::TempDir,
    registry: Registry,
}

/// A connection without a venue. Each request is answered with a stored BusinessMessageReject.
struct Connection {
    store: Store,
    bridge: Bridge,
}

fn now() -> Now {
    Harness::default().now
}

impl Rig {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        Self { registry: Registry::open(&directory.path().join("fix.state")).unwrap(), directory }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join("fix.state.d").join(name)
    }

    fn attach(&self) -> (Store, UserState) {
        self.registry.attach(User::new("a/1").unwrap()).unwrap().or_busy().unwrap()
    }

    fn log_on(&self, seq_num: u64) -> Connection {
        let (mut store, state) = self.attach();
        store.begin(&state, b"a/1", &settings()).unwrap();
        let logon = encode_from("a/1", seq_num, now().unix_ns, "35=A|98=0|108=30");
        let logon = Logon::parse(&decode(&logon), b"LOCKSTEP", now()).unwrap();
        let mut connection = Connection { store, bridge: Bridge::new(state, &logon, &settings(), now()) };
        connection.commit();
        connection
    }

    fn numbers(&self) -> Option<(u64, u64)> {
        let summary = self.registry.summary("A/1").unwrap().unwrap();
        summary.next_inbound.zip(summary.next_outbound)
    }
}

impl Connection {
    fn send(&mut self, seq_num: u64, fields: &str) -> Vec<Received> {
        self.bridge.handle_client_bytes(&encode_from("a/1", seq_num, now().unix_ns, fields), 0, now());
        self.commit()
    }

    fn commit(&mut self) -> Vec<Received> {
        self.bridge.session.commit(now(), |block| self.store.append(block));
        Received::all(&self.bridge.session.sender.take_unwritten(now()))
    }
}

#[test]
fn crash_keeps_numbers_and_stored_messages_also_across_a_background_checkpoint() {
    let rig = Rig::new();
    let mut connection = rig.log_on(1);
    connection.send(2, "35=BE|554=secret");
    assert!(!fs::read(rig.file("A 1.journal")).unwrap().windows(6).any(|it| it == b"secret"));
    let size = || fs::metadata(rig.file("A 1.state")).unwrap().len();
    let before = size();
    connection.store.start_checkpoint(connection.bridge.state());
    connection.send(3, "35=1|112=x");
    connection.send(4, "35=S");
    drop(connection);
    assert!(size() > before);

    let resent = rig.log_on(5).send(6, "35=2|7=2|16=4");
    for (message, expected) in resent.iter().zip(["34=2|372=BE", "34=3|123=Y", "34=4|372=S"]) {
        message.assert_has(expected);
    }
    assert_eq!((resent.len(), rig.numbers()), (3, Some((7, 6))));
}

#[test]
fn numbers_are_kept_only_if_the_journal_is_known_to_be_complete() {
    type Fault = fn(&Path);
    fn open(path: &Path) -> File {
        create(path).unwrap()
    }
    let faults: [(&str, Fault, _); 6] = [
        (
            "a write that the kill cut short",
            |it| open(it).set_len(it.metadata().unwrap().len() - 1).unwrap(),
            Some((2, 2)),
        ),
        ("a damaged block", |it| open(it).write_all_at(b"??", it.metadata().unwrap().len() - 2).unwrap(), None),
        ("an empty journal", |it| open(it).set_len(0).unwrap(), None),
        ("a damaged checkpoint", |it| open(&it.with_extension("state")).write_all_at(b"?", 40).unwrap(), None),
        (
            "a copy",
            |it| fs::copy(it, it.with_extension("copy")).and(fs::rename(it.with_extension("copy"), it)).unwrap(),
            None,
        ),
        (
            "another boot",
            |it| {
                let at = fs::read(it).unwrap().windows(9).position(|it| it == b"origin\":\"").unwrap();
                open(it).write_all_at(b"x", at as u64 + 9).unwrap();
            },
            None,
        ),
    ];
    for (name, fault, expected) in faults {
        let rig = Rig::new();
        rig.log_on(1).send(2, "35=1|112=x");
        assert_eq!(rig.numbers(), Some((3, 3)));
        fault(&rig.file("A 1.journal"));
        assert_eq!(rig.numbers(), expected, "{name}");
    }
}

#[test]
fn user_belongs_to_one_process_at_a_time() {
    let rig = Rig::new();
    let other = Registry::open(&rig.directory.path().join("fix.state")).unwrap();
    let mut connection = rig.log_on(1);
    assert!(other.summary("a/1").unwrap().unwrap().is_attached);
    assert_eq!(other.set_numbers("a/1", Some(9), None).unwrap_err().kind(), ErrorKind::WouldBlock);
    assert!(!connection.store.is_wanted());
    other.request_takeover(User::new("a/1").unwrap()).unwrap();
    assert!(connection.store.is_wanted() && !rig.registry.close());

    connection.store.save(&connection.bridge.state()).unwrap();
    drop(connection);
    assert!(rig.registry.close());
    other.set_numbers("a/1", Some(9), None).unwrap();
    assert_eq!((rig.numbers(), other.users().unwrap()), (Some((9, 2)), vec!["A/1".to_owned()]));
    assert_eq!(other.set_numbers("a/1", None, Some(0)).unwrap_err().kind(), ErrorKind::InvalidInput);
}

/// Release 0.2.0 wrote the file after A1 had entered a GTC order and logged out.
#[test]
fn state_file_of_0_2_0_is_imported_once() {
    let rig = Rig::new();
    let path = rig.directory.path().join("fix.state");
    let golden = include_str!("fix-0.2.0.state");
    fs::write(&path, golden.replace("first_day", "first_dax")).unwrap();
    assert!(Registry::open(&path).unwrap_err().to_string().contains("damaged"));
    fs::write(&path, golden).unwrap();
    let registry = Registry::open(&path).unwrap();
    assert!(!path.exists());
    let (_, state) = registry.attach(User::new("A1").unwrap()).unwrap().or_busy().unwrap();
    assert_eq!((state.session.next_numbers(), state.orders.open_count()), (Some((4, 4)), 1));
    assert!(state.session.sent.first_from(2).is_some() && matches!(state.position, StreamPosition::At { .. }));
}
