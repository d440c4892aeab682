//! A file seeds a venue once. Afterwards its definition is only in the log, and no tool prints a password hash from
//! there.

use crate::cluster::Cluster;
use crate::support::admin::{admin, bad, good, json};
use crate::support::cluster::{add_standby, await_follower, await_leader, leader, promote, status, three_nodes};
use crate::support::fixture::{Fixture, plan, stop_cleanly};
use crate::support::process::{binary, run};
use crate::support::raw::{Packet, Raw, bid, login_packet};
use crate::support::wait::{TIMEOUT, wait_until};
use crate::venue::VenueDir;
use lockstep_config::{Config, HashCost, hash_password};
use lockstep_venue_runner::child::WithDeadline;
use lockstep_venue_runner::time_zone::noon_zone;
use lockstep_wire::soup::{Login, Password};
use serde_json::Value;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

const WARNING: &str = "differs from the venue's and is not applied; `lockstep admin apply`";

fn hash(password: &str) -> String {
    let password = Password::new(password).expect("a password");
    hash_password(&password, HashCost::CHEAP).expect("a hash")
}

fn edit(directory: &VenueDir, change: impl FnOnce(String) -> String) {
    let text = fs::read_to_string(directory.config()).expect("the file");
    fs::write(directory.config(), change(text)).expect("write");
}

/// Removes firms, sessions and instruments, which are at the end of the file.
fn without_definition(mut text: String) -> String {
    text.truncate(text.find("[[firm]]").expect("a firm"));
    text
}

fn warnings(directory: &VenueDir) -> usize {
    let log = fs::read_to_string(directory.log()).expect("the event log");
    log.matches(WARNING).count()
}

fn is_accepted(address: SocketAddr, user: &str, password: &str) -> bool {
    let mut client = Raw::connect(address);
    let login = Login::new(user, password, 0).expect("a login");
    client.send(&login_packet(&login));
    matches!(client.next_packet(), Packet::Accepted(_))
}

/// Everything that a file could change, except passwords.
fn definition(directory: &VenueDir) -> Vec<Value> {
    let pick = |view: &[&str], keys: &[&str]| -> Value {
        let shown = json(directory, view);
        let entries = shown.as_array().cloned().unwrap_or(vec![shown]);
        let field = |entry: &Value, key: &str| entry.get(key).cloned().expect(key);
        let fields = |entry| keys.iter().map(|key| field(entry, key)).collect::<Value>();
        entries.iter().map(fields).collect()
    };
    vec![
        pick(&["show", "day"], &["opening", "midnight"]),
        pick(&["show", "firms"], &["id", "code"]),
        pick(&["show", "sessions"], &["id", "user", "firm", "has_password"]),
        pick(&["show", "instruments"], &["id", "symbol", "lot_size", "retired"]),
    ]
}

/// Regressions: a restart listed the instruments of its file again, a failover revived a revoked password and changed
/// the calendar, and a promotion applied the standby's stale file.
#[test]
fn definition_survives_restart_failover_and_promotion_with_other_files() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let mut cluster = three_nodes(temporary.path());
    let standby = add_standby(&mut cluster, 4);
    let directories: Vec<_> = cluster.nodes.iter().map(|n| n.directory.clone()).collect();
    let old = directories[0].password.clone();
    cluster.await_converged(TIMEOUT).expect("equal states");
    for directory in &directories {
        // A node compares its file with the seeded venue before it serves the next request.
        status(directory);
        status(directory);
        assert_eq!(warnings(directory), 0);
    }
    for change in [
        &*format!("session --id 1 --password-argon2id {}", hash("new")),
        "session --id 2 --password-argon2id none",
        "instrument --id 1 --lot-size 5",
    ] {
        let words: Vec<_> = ["define"].into_iter().chain(change.split(' ')).collect();
        good(&leader(&cluster).directory, &words);
    }
    let expected = definition(&leader(&cluster).directory);
    cluster.await_converged(TIMEOUT).expect("equal states");

    // One voter has no definition. The other files have the old passwords, another lot size and calendar, and one more
    // instrument. None contradicts an id or a name, because such a file could not be applied anyway.
    let empty = await_follower(&cluster);
    for (at, directory) in directories.iter().enumerate() {
        cluster.stop(at).expect("an exit");
        edit(directory, |text| {
            if at == empty {
                without_definition(text)
            } else {
                let text = text.replace("\"AAPL\"", "\"AAPL\"\nlot_size = 100");
                let text = text + "[[instrument]]\nid = 4\nsymbol = \"RAIN\"\n";
                text.replace(noon_zone(), "Asia/Tokyo").replace("[day]\n", "[day]\nopening = \"operator\"\n")
            }
        });
    }
    let check = |cluster: &Cluster, at: usize| {
        assert_eq!(definition(&directories[at]), expected, "node {}", at + 1);
        let logins = [("T1", "new"), ("T3", &old), ("T1", &old), ("T2", &old)];
        let address = cluster.nodes[at].clients;
        let accepted = logins.map(|(user, password)| is_accepted(address, user, password));
        assert_eq!(accepted, [true, true, false, false], "node {}", at + 1);
    };
    (0..4).for_each(|at| cluster.start(at).expect("a node listens"));
    let first = await_leader(&cluster);
    check(&cluster, first);
    for (at, directory) in directories.iter().enumerate() {
        assert_eq!(warnings(directory), usize::from(at != empty), "node {}", at + 1);
    }

    cluster.kill(first).expect("SIGKILL");
    let next = await_leader(&cluster);
    check(&cluster, next);
    if first != empty && next != empty {
        let to = (empty + 1).to_string();
        let mut transfer = crate::support::cluster::cluster_command(&directories[next], &["transfer", &to]);
        wait_until("the node without a definition leads", || {
            transfer.output_in_time().expect("the binary runs");
            await_leader(&cluster) == empty
        });
        check(&cluster, empty);
    }

    cluster.await_converged(TIMEOUT).expect("equal states");
    (0..4).for_each(|at| cluster.kill(at).expect("SIGKILL"));
    cluster.start(standby).expect("the standby listens");
    promote(&cluster, standby);
    assert_eq!(await_leader(&cluster), standby);
    check(&cluster, standby);
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("a directory");
    let paths = entries.map(|entry| entry.expect("an entry").path());
    let below = |path: PathBuf| {
        if path.is_dir() { files(&path) } else { vec![path] }
    };
    paths.flat_map(below).collect()
}

fn contains(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|it| it == text.as_bytes())
}

/// Whether `bytes` has the digest of one of these PHC strings, as text or in hexadecimal.
fn reveals(bytes: &[u8], hashes: &[String]) -> bool {
    let mut digests = hashes.iter().filter_map(|hash| hash.rsplit('$').next());
    digests.any(|digest| contains(bytes, digest) || contains(bytes, &hex::encode(digest)))
}

#[test]
fn no_tool_prints_a_password_hash() {
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    let config = Config::load(&directory.config()).expect("the file");
    let seeded = config.sessions[0].password_argon2id.as_ref();
    let hashes = [seeded.expect("a hash").expose().to_owned(), hash("new")];
    assert!(!reveals(format!("{config:?}").as_bytes(), &hashes));
    let check = |what: &str, output: Output| {
        let printed = [output.stdout, output.stderr].concat();
        let printed = String::from_utf8_lossy(&printed).into_owned();
        assert!(!reveals(printed.as_bytes(), &hashes), "{what}: {printed}");
        (output.status.success(), printed)
    };
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    client.message(&bid(1));
    client.receive_for(b'A', 1);

    let define = ["define", "session", "--id", "2", "--password-argon2id"];
    let set = [&define[..], &[&hashes[1]]].concat();
    let views = [&["show", "sessions"][..], &["show", "session", "T2"]];
    for command in views.into_iter().chain([&set[..]]) {
        for format in [&[][..], &["--json"]] {
            let (is_ok, printed) = check(command[0], admin(directory, &[format, command].concat()));
            assert!(is_ok, "{command:?}: {printed}");
        }
    }
    let costly = hashes[1].replace("m=64,", "m=4000000,");
    let refused = [&define[..], &[&costly]].concat();
    check("a refused hash", admin(directory, &refused));
    bad(directory, &refused, 2, "at most m=262144");
    assert!(is_accepted(venue.address, "T2", "new"));
    let exported = good(directory, &["export"]);
    let applied = crate::support::admin::apply(directory, &["--yes"]);
    assert!(exported.contains("T2") && applied.contains("password"));
    assert!(!reveals((exported + &applied).as_bytes(), &hashes));

    let text = |path: PathBuf| path.to_str().expect("UTF-8").to_owned();
    let data = text(directory.data());
    let out = text(directory.path.join("export"));
    let file = text(directory.config());
    assert!(run(&["snapshot", "take", &data]).status.success());
    let log = stop_cleanly(venue).log;
    assert!(log.contains("define_session") && !reveals(log.as_bytes(), &hashes), "{log}");
    let commands = [
        &["journal", "inspect", &data, "--show=records"][..],
        &["journal", "inspect", &data, "--show=records", "--json"],
        &["journal", "replay", &data, "--json"],
        &["journal", "trace", &data, "1"],
        &["journal", "export", &data, "--format", "csv", "--out", &out],
        &["snapshot", "show", &data],
        &["snapshot", "show", &data, "--json"],
        &["serve", "--check-config", "--config", &file],
    ];
    for command in commands {
        let (is_ok, printed) = check(command[1], run(command));
        assert!(is_ok, "{command:?}: {printed}");
        let shows_records = command[1] == "inspect";
        assert!(!shows_records || printed.contains("(withheld)"), "{printed}");
    }
    for path in files(Path::new(&out)) {
        assert!(!reveals(&fs::read(&path).expect("read"), &hashes), "{path:?}");
    }

    // Only the journal and the snapshot have hashes, and other users cannot read them.
    let has_hash = |path: &PathBuf| path.is_file() && reveals(&fs::read(path).expect("read"), &hashes);
    let secret: Vec<_> = files(&directory.data()).into_iter().filter(has_hash).collect();
    let mut kinds: Vec<_> = secret.iter().filter_map(|path| path.extension()).collect();
    kinds.sort();
    assert_eq!(kinds, ["segment", "snapshot"]);
    for path in secret {
        let mode = fs::metadata(&path).expect("metadata").permissions().mode();
        assert_eq!(mode & 0o027, 0, "{path:?}: {mode:o}");
    }
}

#[test]
fn password_from_standard_input_survives_a_restart_without_a_definition() {
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    let script =
        "echo typed | \"$0\" admin --config \"$1\" define session --id 5 --user NEW --firm DEMO --password-stdin";
    let mut define = Command::new("bash");
    define.args(["-c", script]).arg(binary());
    crate::support::process::succeed(define.arg(directory.config()));
    assert!(is_accepted(venue.address, "NEW", "typed"));
    venue.kill().expect("SIGKILL");
    edit(directory, without_definition);
    let venue = fixture.start();
    assert!(is_accepted(venue.address, "NEW", "typed"));
    assert!(is_accepted(venue.address, "T1", &directory.password));
    stop_cleanly(venue);
    assert_eq!(warnings(directory), 0);
}
