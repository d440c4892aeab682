//! A reload of a changed configuration file, and which users can log in after it.
//!
//! Users T1 to T4 have different passwords here, so a successful login shows which password is valid.

use crate::admin::{admin, good, json};
use crate::common::{Fixture, plan, stop_in_order};
use crate::raw::{Raw, Said, bid, login_packet};
use crate::venue::{VenueDir, VenueProcess};
use lockstep_api::config::{HashCost, hash_password};
use lockstep_wire::soup::{Login, Password};
use std::net::SocketAddr;

/// Session id, user name and password.
type Entry<'a> = (u32, &'a str, &'a str);

const MEMBERS: [Entry<'_>; 4] = [
    (1, "T1", "ONE"),
    (2, "T2", "TWO"),
    (3, "T3", "THREE"),
    (4, "T4", "FOUR"),
];

/// Writes the configuration file with other sessions and no other change. Each hash of the same password is different,
/// so each hash is calculated only once.
struct File<'a> {
    folder: &'a VenueDir,
    rest: String,
    hashes: Vec<(String, String)>,
}

impl<'a> File<'a> {
    fn new(folder: &'a VenueDir) -> Self {
        let text = std::fs::read_to_string(folder.config()).expect("read");
        let (before, sessions) = text.split_once("\n[[session]]").expect("sessions");
        let instruments = sessions.find("\n[[instrument]]").expect("instruments");
        Self {
            folder,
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
        std::fs::write(self.folder.config(), text).expect("write");
    }
}

fn is_let_in(address: SocketAddr, user: &str, password: &str) -> bool {
    let mut client = Raw::connect(address);
    client.send(&login_packet(
        &Login::new(user, password, 1).expect("a login"),
    ));
    match client.said() {
        Said::Accepted(_) => true,
        Said::Rejected(_) => false,
        other => panic!("an answer to the login was due: {other:?}"),
    }
}

#[track_caller]
fn are_let_in(venue: &VenueProcess, good: &[(&str, &str)], bad: &[(&str, &str)]) {
    for (user, password) in good {
        assert!(
            is_let_in(venue.address, user, password),
            "{user} with {password} was refused"
        );
    }
    for (user, password) in bad {
        assert!(
            !is_let_in(venue.address, user, password),
            "{user} with {password} was let in"
        );
    }
}

/// Story: an operator exchanged two users in the file by mistake and reloaded it. The state machine refused both
/// changes, but the passwords of the file were used anyway, so neither member could log in. Correct changes for other
/// users in the same file must still take effect.
#[test]
fn a_refused_change_of_users_locks_no_member_out() {
    let fixture = Fixture::formatted(plan());
    let folder = &fixture.folder;
    let mut file = File::new(folder);
    file.write(&MEMBERS);
    let venue = fixture.start();
    assert_eq!(good(folder, &["reload"]), "nothing differs\n");
    let mixed = [
        (1, "T2", "ONE"),
        (2, "T1", "TWO"),
        (3, "T3", "NEW"),
        (4, "T4", "FOUR"),
    ];
    file.write(&mixed);
    let applied = admin(folder, &["reload", "--apply"]);
    let said = String::from_utf8_lossy(&applied.stdout).into_owned();
    assert_eq!(applied.status.code(), Some(1), "{said}");
    assert_eq!(
        said.matches("another entry has that name").count(),
        2,
        "{said}"
    );
    assert!(
        said.contains("applied  login T3 of session 3: password changed"),
        "{said}"
    );
    assert!(said.contains("refused  login T1 "), "{said}");
    are_let_in(
        &venue,
        &[("T1", "ONE"), ("T2", "TWO"), ("T3", "NEW")],
        &[("T1", "TWO"), ("T2", "ONE"), ("T3", "THREE")],
    );
    // After a start with this file, only the passwords in the file exist. Each user keeps his own password, on the
    // session which the log has for him.
    stop_in_order(venue);
    let venue = fixture.start();
    are_let_in(
        &venue,
        &[("T1", "TWO"), ("T2", "ONE"), ("T3", "NEW")],
        &[("T1", "ONE")],
    );
    let ended = stop_in_order(venue);
    assert!(
        ended.log.contains("the file's login does not count"),
        "{}",
        ended.log
    );
}

/// Story: `reload` said "nothing differs" although it changed which users could log in.
#[test]
fn a_reload_shows_changed_logins_but_never_a_hash() {
    let fixture = Fixture::formatted(plan());
    let folder = &fixture.folder;
    let mut file = File::new(folder);
    file.write(&MEMBERS);
    let venue = fixture.start();
    // One password is new, and one member is removed.
    file.write(&[(1, "T1", "NEW"), (2, "T2", "TWO"), (3, "T3", "THREE")]);
    let shown = good(folder, &["reload"]);
    let lines: Vec<_> = shown.lines().collect();
    assert_eq!(
        lines,
        [
            "proposed  login T1 of session 1: password changed",
            "proposed  login T4 of session 4: removed; he may not log in any more",
        ]
    );
    let answer = json(folder, &["reload"]).to_string();
    assert!(
        !answer.contains("argon2") && answer.contains("password_changed"),
        "{answer}"
    );
    are_let_in(&venue, &[("T1", "ONE"), ("T4", "FOUR")], &[("T1", "NEW")]);
    good(folder, &["reload", "--apply"]);
    assert_eq!(good(folder, &["reload"]), "nothing differs\n");
    are_let_in(
        &venue,
        &[("T1", "NEW"), ("T2", "TWO")],
        &[("T1", "ONE"), ("T4", "FOUR")],
    );
    stop_in_order(venue);
}

/// In one reload, a user gets another name, and another user takes over a name which becomes free.
#[test]
fn users_are_renamed_and_move_in_one_reload() {
    let fixture = Fixture::formatted(plan());
    let folder = &fixture.folder;
    let mut file = File::new(folder);
    file.write(&MEMBERS);
    let venue = fixture.start();
    // T1 takes the name which T2 gives up. If the changes were sent in the order of the file, the log would refuse the
    // first one.
    file.write(&[
        (1, "T2", "ONE"),
        (2, "NEWBIE", "TWO"),
        (3, "T3", "THREE"),
        (4, "T4", "FOUR"),
    ]);
    good(folder, &["reload", "--apply"]);
    are_let_in(
        &venue,
        &[("T2", "ONE"), ("NEWBIE", "TWO")],
        &[("T1", "ONE"), ("T2", "TWO")],
    );
    // If only the id of a user changes in the file, he keeps his session, because the log has his name there.
    file.write(&[
        (1, "T2", "ONE"),
        (2, "NEWBIE", "TWO"),
        (9, "T3", "THREE"),
        (4, "T4", "FOUR"),
    ]);
    let moved = admin(folder, &["reload", "--apply"]);
    assert_eq!(moved.status.code(), Some(1));
    are_let_in(&venue, &[("T3", "THREE")], &[]);
    // An operator's command can rename a user, too. The user keeps his password.
    good(
        folder,
        &["define", "session", "--id", "4", "--user", "OTHER"],
    );
    are_let_in(&venue, &[("OTHER", "FOUR")], &[("T4", "FOUR")]);
    stop_in_order(venue);
}

/// Story: a user that was removed, or whose session went to another user, stayed connected and went on trading. No
/// command could disconnect it.
#[test]
fn a_removed_reassigned_or_disconnected_user_loses_its_connection() {
    let fixture = Fixture::formatted(plan());
    let folder = &fixture.folder;
    let mut file = File::new(folder);
    file.write(&MEMBERS);
    let venue = fixture.start();
    let log_in = |user, password| {
        let mut client = Raw::connect(venue.address);
        client.send(&login_packet(
            &Login::new(user, password, 1).expect("a login"),
        ));
        assert!(matches!(client.said(), Said::Accepted(_)));
        client
    };
    let is_closed = |client: &mut Raw| {
        // The trading session is not over, so there is no End of Session.
        assert!(!client.said_to_the_end().contains(&Said::EndOfSession));
    };
    let [mut one, mut two, mut three, mut four] =
        MEMBERS.map(|(_, user, password)| log_in(user, password));
    file.write(&[(1, "T1", "NEW"), (2, "OTHER", "TWO"), (3, "T3", "THREE")]);
    good(folder, &["reload", "--apply"]);
    let sessions = json(folder, &["show", "sessions"]);
    let connected = [0, 1, 2, 3].map(|at| sessions[at]["connected"] == true);
    assert_eq!(connected, [true, false, true, false], "{sessions}");
    good(
        folder,
        &["define", "session", "--id", "3", "--user", "THIRD"],
    );
    for client in [&mut two, &mut three, &mut four] {
        is_closed(client);
    }
    // A new password alone ends no connection.
    good(
        folder,
        &["define", "session", "--id", "1", "--cancel-on-disconnect"],
    );
    one.message(&bid(1));
    one.hear_of(b'A', 1);
    for _ in 0..2 {
        good(folder, &["disconnect", "--session", "T1"]);
    }
    is_closed(&mut one);
    log_in("T1", "NEW").hear_of(b'C', 1);
    stop_in_order(venue);
}
