//! `lockstep admin apply` and `export`, and which users can log in afterwards.
//!
//! Users T1 to T4 have different passwords here, so a successful login shows which password is valid.

use crate::support::admin::{admin, apply, bad, good, json};
use crate::support::fixture::{Fixture, plan, stop_cleanly};
use crate::support::process::run;
use crate::support::raw::{Packet, Raw, bid, login_packet};
use crate::venue::VenueDir;
use lockstep_admin_api::client::AdminClient;
use lockstep_admin_api::protocol::{Command, ExportedDefinition, Request};
use lockstep_config::{HashCost, hash_password};
use lockstep_venue_runner::process::VenueProcess;
use lockstep_wire::soup::{Login, Password};
use std::net::SocketAddr;

/// Session id, user name and password.
type Entry<'a> = (u32, &'a str, &'a str);

const USERS: [Entry<'_>; 4] = [(1, "T1", "ONE"), (2, "T2", "TWO"), (3, "T3", "THREE"), (4, "T4", "FOUR")];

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
        Self { directory, rest: format!("{before}{}", &sessions[instruments..]), hashes: Vec::new() }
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
    client.send(&login_packet(&Login::new(user, password, 1).expect("a login")));
    match client.next_packet() {
        Packet::Accepted(_) => true,
        Packet::Rejected(_) => false,
        other => panic!("expected a login response: {other:?}"),
    }
}

#[track_caller]
fn assert_logins(venue: &VenueProcess, good: &[(&str, &str)], bad: &[(&str, &str)]) {
    for (user, password) in good {
        assert!(can_log_in(venue.address, user, password), "{user} with {password} was refused");
    }
    for (user, password) in bad {
        assert!(!can_log_in(venue.address, user, password), "{user} with {password} was accepted");
    }
}

/// Regression: the difference was empty although the file changed which users could log in.
#[test]
fn changed_logins_are_shown_but_never_a_hash() {
    let fixture = Fixture::formatted(plan());
    let directory = &fixture.directory;
    let mut file = File::new(directory);
    file.write(&USERS);
    let venue = fixture.start();
    // One password is changed, and one user is omitted.
    file.write(&[(1, "T1", "NEW"), (2, "T2", "TWO"), (3, "T3", "THREE")]);
    let shown = apply(directory, &["--dry-run", "--prune"]);
    let changes = "change session T1 (id 1)\n    password changed\nremove session T4 (id 4)";
    assert!(shown.starts_with(changes), "{shown}");
    assert_logins(&venue, &[("T1", "ONE")], &[("T1", "NEW")]);
    let response = apply(directory, &["--yes", "--json"]);
    assert_logins(&venue, &[("T1", "NEW"), ("T4", "FOUR")], &[("T1", "ONE")]);
    apply(directory, &["--yes", "--prune"]);
    assert_logins(&venue, &[("T2", "TWO")], &[("T4", "FOUR")]);
    let export = good(directory, &["export"]);

    // The ids contradict the venue, so the node refuses the file.
    file.write(&[(1, "T2", "ONE"), (2, "T1", "TWO")]);
    bad(directory, &["--yes", "apply", directory.config().to_str().expect("UTF-8")], 10, "venue.toml: line ");
    let log = stop_cleanly(venue).log;
    for text in [shown, response, export, log] {
        assert!(!text.contains("$argon2"), "{text}");
    }
}

/// The file needs many requests and batches, and its export several pages.
#[test]
fn a_large_file_is_applied_entirely_or_not_at_all() {
    const COUNT: u64 = 5_000;
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    client.message(&bid(1));
    client.receive_for(b'A', 1);
    let instruments = || json(directory, &["status"])["instruments"].as_u64();
    let before = instruments().expect("a count");
    let entry = |number| format!("[[instrument]]\nsymbol = \"N{number}\"\n");
    let mut text = format!("[capacity]\ninstruments_max = {}\n", before + COUNT);
    text.extend((0..COUNT).map(entry));
    let path = directory.config().with_file_name("large.toml");
    let command = ["--yes", "apply", path.to_str().expect("UTF-8")];
    // Only the state machine knows that the last entry has a live order.
    let new_tick = "[[instrument]]\nsymbol = \"AAPL\"\ntick_size = 0.5\n";
    std::fs::write(&path, format!("{text}{new_tick}")).expect("write");
    let refused = admin(directory, &command);
    let printed = String::from_utf8_lossy(&refused.stdout);
    let last = printed.lines().last().unwrap_or_default();
    let location = format!("large.toml: line {}: instrument AAPL", 2 * COUNT + 5);
    assert!(last.contains(&location), "{last}");
    assert!(last.contains("live orders"), "{last}");
    assert_eq!((refused.status.code(), instruments()), (Some(1), Some(before)));
    std::fs::write(&path, text).expect("write");
    good(directory, &command);
    assert_eq!(instruments(), Some(before + COUNT));
    // Regression: a sign-up between two pages tore the export.
    let mut pages = AdminClient::connect(&directory.admin_socket()).expect("the socket");
    let mut request = Request::new(Command::ExportDefinition);
    let first = ExportedDefinition::try_from(pages.exchange(&mut request).expect("a page")).expect("an export");
    good(directory, &["define", "firm", "--code", "LATE"]);
    let second = ExportedDefinition::try_from(pages.exchange(&mut request).expect("a page")).expect("an export");
    assert_eq!(second.revision, first.revision);
    let export = good(directory, &["export"]);
    assert!(export.len() > 1 << 20 && export.contains("LATE"), "{}", export.len());
    std::fs::write(&path, export).expect("write");
    let again = good(directory, &[&command[..], &["--prune"]].concat());
    assert_eq!(again, "no changes\n");
    stop_cleanly(venue);
}

/// Regression: the check passed, and the venue then started without the instrument.
#[test]
fn check_config_refuses_what_the_state_machine_would() {
    let fixture = Fixture::formatted(plan());
    let config = fixture.directory.config();
    let text = std::fs::read_to_string(&config).expect("read");
    let line = text.lines().count() + 3;
    let entry = "[[instrument]]\nsymbol = \"BIG\"\nlot_size = 1000000\n";
    std::fs::write(&config, text + entry).expect("write");
    let serve = ["serve", "--config", config.to_str().expect("UTF-8")];
    for more in [&["--check-config"][..], &[]] {
        let output = run(&[&serve, more].concat());
        let printed = String::from_utf8_lossy(&output.stderr);
        let error = format!("line {line}: instrument BIG: lot_size = 1000000: must be 1 to 999999");
        assert_eq!(output.status.code(), Some(10), "{printed}");
        assert!(printed.contains(&error), "{printed}");
    }
}
