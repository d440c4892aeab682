//! A file seeds a venue once. Afterwards its definition is only in the log, and no tool prints a password hash from
//! there.

use crate::cluster::Cluster;
use crate::support::admin::{admin, bad, good};
use crate::support::cluster::{add_standby, await_leader, status, three_nodes};
use crate::support::fixture::{Fixture, plan, stop_cleanly};
use crate::support::process::{binary, run};
use crate::support::raw::{Packet, Raw, bid, login_packet};
use crate::support::wait::TIMEOUT;
use crate::venue::VenueDir;
use lockstep_config::{Config, HashCost, hash_password};
use lockstep_wire::soup::{Login, Password};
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

#[test]
fn each_node_warns_once_if_its_file_differs_from_the_venue() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let mut cluster = three_nodes(temporary.path());
    add_standby(&mut cluster, 4);
    let warnings_by_node = |cluster: &mut Cluster| {
        await_leader(cluster);
        cluster.await_converged(TIMEOUT).expect("equal states");
        Vec::from_iter(cluster.nodes.iter().map(|node| {
            // A node compares its file with the seeded venue before it serves the next request.
            status(&node.directory);
            status(&node.directory);
            warnings(&node.directory)
        }))
    };
    assert_eq!(warnings_by_node(&mut cluster), [0; 4]);

    (0..4).for_each(|at| drop(cluster.stop(at).expect("an exit")));
    edit(&cluster.nodes[0].directory, without_definition);
    for node in &cluster.nodes[1..] {
        edit(&node.directory, |text| text.replace("\"AAPL\"", "\"AAPL\"\nlot_size = 100"));
    }
    (0..4).for_each(|at| cluster.start(at).expect("a node listens"));
    assert_eq!(warnings_by_node(&mut cluster), [0, 1, 1, 1]);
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
