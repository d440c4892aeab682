//! Reloading the configuration file, and which users can log in afterwards.
//!
//! Users T1 to T4 have different passwords here, so a successful login shows which password is valid.

use crate::admin::{admin, good, json};
use crate::common::{Fixture, plan, stop_cleanly};
use crate::raw::{Packet, Raw, bid, login_packet};
use crate::venue::{VenueDir, VenueProcess};
use lockstep_api::config::{HashCost, hash_password};
use lockstep_wire::soup::{Login, Password};
use std::net::SocketAddr;

/// Session id, user name and password.
type Entry<'a> = (u32, &'a str, &'a str);

const USERS: [Entry<'_>; 4] = [
    (1, "T1", "ONE"),
    (2, "T2", "TWO"),
    (3, "T3", "THREE"),
    (4, "T4", "FOUR"),
];

/// Rewrites the sessions in the configuration file. Hashes are salted, so each password is hashed
/// only once to keep its entry unchanged.
struct File<'a> {
    directory: &'a VenueDir,
    rest: String,
    hashes: Vec<(String, String)>,
}

impl<'a> File<'a> {
    fn new(directory: &'a VenueDir) -> Self {
        let text = std::fs::read_to_string(directory.config()).expect("read");
        let (before, sessions) = text.split_once("\n[[session]]").expect("sessions");
        let instruments = sessions.find("\n[[instrument]]").expect("instruments");
        Self {
            directory,
            rest: format!("{before}{}", &sessions[instruments..]),
            hashes: Vec::new(),
        }
    }

    fn hash(&mut self, password: &str) -> String {
        if let Some((_, hash)) = self.hashes.iter().find(|(known, _)| known == password) {
            return hash.clone();
        }
        let checked = Password::new(password).expect("a password");
        let hash = hash_password(&checked, HashCost::CHEAP).expect("a hash");
        self.hashes.push((password.to_owned(), hash.clone()));
        hash
    }

    fn write(&mut self, sessions: &[Entry<'_>]) {
        let mut text = self.rest.clone();
        for (id, user, password) in sessions {
            let hash = self.hash(password);
            text += &format!(
                "\n[[session]]\nid = {id}\nuser = \"{user}\"\nfirm = \"DEMO\"\npassword_argon2id = \"{hash}\"\n"
            );
        }
        std::fs::write(self.directory.config(), text).expect("write");
    }
}

fn can_log_in(address: SocketAddr, user: &str, password: &str) -> bool {
    let mut client = Raw::connect(address);
    client.send(&login_packet(
        &Login::new(user, password, 1).expect("a login"),
    ));
    match client.next_packet() {
        Packet::Accepted(_) => true,
        Packet::Rejected(_) => false,
        other => panic!("expected a login response: {other:?}"),
    }
}

#[track_caller]
fn assert_logins(venue: &VenueProcess, good: &[(&str, &str)], bad: &[(&str, &str)]) {
    for (user, password) in good {
        assert!(
            can_log_in(venue.address, user, password),
            "{user} with {password} was refused"
        );
    }
    for (user, password) in bad {
        assert!(
            !can_log_in(venue.address, user, password),
            "{user} with {password} was accepted"
        );
    }
}

/// Regression: an operator swapped two users in the file by mistake and reloaded it. The state machine
/// rejected both changes, but the file's passwords were applied anyway, so neither user could log
/// in. Valid changes for other users in the same file must still take effect.
#[test]
fn rejected_user_change_locks_no_user_out() {
    let fixture = Fixture::formatted(plan());
    let directory = &fixture.directory;
    let mut file = File::new(directory);
    file.write(&USERS);
    let venue = fixture.start();
    assert_eq!(good(directory, &["reload"]), "no changes\n");
    let mixed = [
        (1, "T2", "ONE"),
        (2, "T1", "TWO"),
        (3, "T3", "NEW"),
        (4, "T4", "FOUR"),
    ];
    file.write(&mixed);
    let applied = admin(directory, &["reload", "--apply"]);
    let printed = String::from_utf8_lossy(&applied.stdout).into_owned();
    assert_eq!(applied.status.code(), Some(1), "{printed}");
    assert_eq!(
        printed.matches("the name is already in use").count(),
        2,
        "{printed}"
    );
    assert!(
        printed.contains("applied  login T3 of session 3: password changed"),
        "{printed}"
    );
    assert!(printed.contains("refused  login T1 "), "{printed}");
    assert_logins(
        &venue,
        &[("T1", "ONE"), ("T2", "TWO"), ("T3", "NEW")],
        &[("T1", "TWO"), ("T2", "ONE"), ("T3", "THREE")],
    );
    // After a restart with this file, only its passwords exist. Each user gets the password under
    // its name, on the session that the log assigns to it.
    stop_cleanly(venue);
    let venue = fixture.start();
    assert_logins(
        &venue,
        &[("T1", "TWO"), ("T2", "ONE"), ("T3", "NEW")],
        &[("T1", "ONE")],
    );
    let ended = stop_cleanly(venue);
    assert!(
        ended.log.contains("configured login ignored"),
        "{}",
        ended.log
    );
}

/// Regression: `reload` printed "no changes" although it changed which users could log in.
#[test]
fn a_reload_shows_changed_logins_but_never_a_hash() {
    let fixture = Fixture::formatted(plan());
    let directory = &fixture.directory;
    let mut file = File::new(directory);
    file.write(&USERS);
    let venue = fixture.start();
    // One password is changed, and one user is removed.
    file.write(&[(1, "T1", "NEW"), (2, "T2", "TWO"), (3, "T3", "THREE")]);
    let shown = good(directory, &["reload"]);
    let lines: Vec<_> = shown.lines().collect();
    assert_eq!(
        lines,
        [
            "proposed  login T1 of session 1: password changed",
            "proposed  login T4 of session 4: removed; the user can no longer log in",
        ]
    );
    let response = json(directory, &["reload"]).to_string();
    assert!(
        !response.contains("argon2") && response.contains("password_changed"),
        "{response}"
    );
    assert_logins(&venue, &[("T1", "ONE"), ("T4", "FOUR")], &[("T1", "NEW")]);
    good(directory, &["reload", "--apply"]);
    assert_eq!(good(directory, &["reload"]), "no changes\n");
    assert_logins(
        &venue,
        &[("T1", "NEW"), ("T2", "TWO")],
        &[("T1", "ONE"), ("T4", "FOUR")],
    );
    stop_cleanly(venue);
}

/// In one reload, a user is renamed and another user takes over the freed name.
#[test]
fn users_are_renamed_and_move_in_one_reload() {
    let fixture = Fixture::formatted(plan());
    let directory = &fixture.directory;
    let mut file = File::new(directory);
    file.write(&USERS);
    let venue = fixture.start();
    // T1 takes the name that T2 gives up. If the changes were applied in file order, the first
    // would be rejected.
    file.write(&[
        (1, "T2", "ONE"),
        (2, "NEWBIE", "TWO"),
        (3, "T3", "THREE"),
        (4, "T4", "FOUR"),
    ]);
    good(directory, &["reload", "--apply"]);
    assert_logins(
        &venue,
        &[("T2", "ONE"), ("NEWBIE", "TWO")],
        &[("T1", "ONE"), ("T2", "TWO")],
    );
    // If only a user's id changes in the file, the user keeps the session that the log assigns to
    // its name.
    file.write(&[
        (1, "T2", "ONE"),
        (2, "NEWBIE", "TWO"),
        (9, "T3", "THREE"),
        (4, "T4", "FOUR"),
    ]);
    let moved = admin(directory, &["reload", "--apply"]);
    assert_eq!(moved.status.code(), Some(1));
    assert_logins(&venue, &[("T3", "THREE")], &[]);
    // An operator command can rename a user too. The user keeps its password.
    good(
        directory,
        &["define", "session", "--id", "4", "--user", "OTHER"],
    );
    assert_logins(&venue, &[("OTHER", "FOUR")], &[("T4", "FOUR")]);
    stop_cleanly(venue);
}

/// Regression: a user that was removed, or whose session was reassigned, stayed connected and kept
/// trading. No command could disconnect it.
#[test]
fn a_removed_reassigned_or_disconnected_user_loses_its_connection() {
    let fixture = Fixture::formatted(plan());
    let directory = &fixture.directory;
    let mut file = File::new(directory);
    file.write(&USERS);
    let venue = fixture.start();
    let log_in = |user, password| {
        let mut client = Raw::connect(venue.address);
        client.send(&login_packet(
            &Login::new(user, password, 1).expect("a login"),
        ));
        assert!(matches!(client.next_packet(), Packet::Accepted(_)));
        client
    };
    let is_closed = |client: &mut Raw| {
        // The trading session is not over, so there is no End of Session.
        assert!(
            !client
                .receive_until_closed()
                .contains(&Packet::EndOfSession)
        );
    };
    let [mut one, mut two, mut three, mut four] =
        USERS.map(|(_, user, password)| log_in(user, password));
    file.write(&[(1, "T1", "NEW"), (2, "OTHER", "TWO"), (3, "T3", "THREE")]);
    good(directory, &["reload", "--apply"]);
    let sessions = json(directory, &["show", "sessions"]);
    let connected = [0, 1, 2, 3].map(|at| sessions[at]["connected"] == true);
    assert_eq!(connected, [true, false, true, false], "{sessions}");
    good(
        directory,
        &["define", "session", "--id", "3", "--user", "THIRD"],
    );
    for client in [&mut two, &mut three, &mut four] {
        is_closed(client);
    }
    // A password change does not disconnect the user.
    good(
        directory,
        &["define", "session", "--id", "1", "--cancel-on-disconnect"],
    );
    one.message(&bid(1));
    one.receive_for(b'A', 1);
    for _ in 0..2 {
        good(directory, &["disconnect", "--session", "T1"]);
    }
    is_closed(&mut one);
    log_in("T1", "NEW").receive_for(b'C', 1);
    stop_cleanly(venue);
}
