//! The admin socket of a running venue, tested through `lockstep admin`.

use crate::support::admin::{admin, apply, bad, good, json};
use crate::support::fixture::{Fixture, LAYOUT, plan, stop_cleanly};
use crate::support::process::{binary, run};
use crate::support::raw::{Raw, Witness, bid};
use crate::venue::{VenueDir, VenueOptions};
use lockstep_admin_api::client::AdminClient;
use lockstep_admin_api::protocol::{Command, InstrumentView};
use lockstep_venue_runner::child::WithDeadline;
use serde_json::Value;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;

/// Regression: a backend gave its customers numbers as codes, and `kill --firm 1` stopped another customer.
#[test]
fn a_number_that_is_the_code_of_another_firm_is_refused() {
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    good(directory, &["define", "firm", "--id", "5", "--code", "1"]);
    good(directory, &["define", "firm", "--id", "6", "--code", "6"]);
    for line in ["--yes kill --firm 1", "--yes mass-cancel --firm 1", "disable --firm 1", "show balances 1"] {
        bad(directory, &Vec::from_iter(line.split(' ')), 2, "name:1 for the firm with that code, or name:DEMO");
    }
    good(directory, &["--yes", "kill", "--firm", "name:1"]);
    for (firm, entry) in [("name:DEMO", "enabled"), ("5", "killed"), ("6", "enabled")] {
        assert_eq!(json(directory, &["show", "firm", firm])["firm"]["entry"], entry);
    }
    stop_cleanly(venue);
}

#[test]
fn show_commands_report_venue_state() {
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    for user_ref in 1..=70 {
        client.message(&bid(user_ref));
        client.receive_for(b'A', user_ref);
    }
    let status = json(directory, &["show", "status"]);
    assert_eq!(status["pid"], venue.id());
    assert_eq!(status["open_orders"], 70);
    assert_eq!(status["sessions_connected"], 1);
    assert_eq!(status["instruments"], 3);
    assert_eq!(status["day"]["open"], true);
    let book = json(directory, &["show", "book", "AAPL"]);
    assert_eq!(book["bids"][0]["price"], "1.0000");
    assert_eq!(book["bids"][0]["quantity"], "7000");
    assert_eq!(book["bids"][0]["orders"], 70);
    assert_eq!(book["asks"], Value::Array(vec![]));
    // There are more orders than fit in one engine query or one request.
    let orders = json(directory, &["show", "orders", "1"]);
    let orders = orders["orders"].as_array().expect("orders");
    let refs: Vec<u64> = orders.iter().map(|o| o["user_ref"].as_u64().expect("a number")).collect();
    assert_eq!(refs, (1..=70).collect::<Vec<u64>>());
    let few = json(directory, &["show", "orders", "1", "--limit", "33"]);
    assert_eq!(few["orders"].as_array().expect("orders").len(), 33);
    let sessions = json(directory, &["show", "sessions"]);
    assert_eq!(sessions.as_array().expect("sessions").len(), 4);
    assert_eq!(sessions[0]["user"], "T1");
    assert_eq!(sessions[0]["connected"], true);
    assert_eq!(sessions[1]["connected"], false);
    for view in ["day", "capacity", "counters", "firms", "instruments", "sessions", "status"] {
        assert!(good(directory, &["show", view]).lines().count() > 1, "{view}");
    }
    assert!(good(directory, &["show", "book", "AAPL"]).contains("1.0000"));
    bad(directory, &["show", "book", "NONE"], 1, "NONE");
    bad(directory, &["show", "orders", "9"], 1, "session 9");
    bad(directory, &["show", "book", "AAPL", "--levels", "0"], 2, "levels");
    stop_cleanly(venue);
    assert!(!directory.admin_socket().exists(), "the socket is removed at shutdown");
}

#[test]
fn halt_rejects_orders_and_is_journaled_with_operator() {
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    let printed = good(directory, &["--note", "news pending", "halt", "aapl"]);
    assert!(printed.starts_with("AAPL is halted (sequence "), "{printed}");
    assert!(good(directory, &["status"]).starts_with("version"));
    let config = directory.config();
    let counters = run(&["counters", "--config", config.to_str().expect("UTF-8")]);
    assert_eq!(counters.status.code(), Some(0), "{counters:?}");
    client.message(&bid(1));
    let (_, reject) = client.receive_for(b'J', 1);
    assert_eq!(reject[13..15], [0, 0x07], "halted");
    let response = json(directory, &["resume", "--all"]);
    let records = response["records"].as_array().expect("records");
    assert_eq!(records.len(), 3, "every instrument");
    assert!(records.iter().all(|r| r["outcome"] == "applied"));
    client.message(&bid(2));
    client.receive_for(b'A', 2);
    bad(directory, &["halt", "NONE"], 1, "NONE");
    bad(directory, &["halt"], 2, "--all");
    stop_cleanly(venue);
    // The log contains the operator's name and the reason.
    let journal = directory.journal();
    let journal = journal.to_str().expect("UTF-8");
    let kind = ["--kind", "set_instrument_state"];
    let shown = run(&["journal", "inspect", journal, "--show=records", kind[0], kind[1]]);
    let shown = String::from_utf8(shown.stdout).expect("UTF-8");
    assert_eq!(shown.lines().filter(|l| l.contains("(uid ")).count(), 4, "{shown}");
    assert!(shown.contains("news pending"), "{shown}");
}

/// Regression: a new instrument with a collar of 10% traded at 100 and then at 5,000, and nothing had warned of it.
#[test]
fn static_collar_without_reference_price_gets_a_warning() {
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    let define = |collar| {
        let arguments = ["define", "instrument", "--id", "1", "--static-collar", collar];
        good(directory, &arguments).contains("AAPL: the static collar limits no price")
    };
    assert!(define("10%"));
    let file = directory.config().with_file_name("collar.toml");
    std::fs::write(&file, "[[instrument]]\nsymbol = \"AAPL\"\nstatic_collar = \"8%\"\n").unwrap();
    let applied = good(directory, &["--yes", "apply", file.to_str().unwrap()]);
    assert!(applied.contains("AAPL: the static collar limits no price"), "{applied}");
    good(directory, &["set-reference-price", "AAPL", "100"]);
    assert!(!define("5%"));
    stop_cleanly(venue);
}

#[test]
fn open_day_and_close_day_report_rejections() {
    let (fixture, venue) =
        Fixture::serving(VenueOptions { more: format!("{LAYOUT}\n[day]\nopening = \"operator\"\n"), ..plan() });
    let directory = &fixture.directory;
    assert_eq!(json(directory, &["show", "day"])["open"], false);
    bad(directory, &["--yes", "close-day"], 1, "refused: 1 of 1");
    assert!(good(directory, &["open-day"]).starts_with("trading day 2"));
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    client.message(&bid(1));
    client.receive_for(b'A', 1);
    // Regression: the day's times were applied, and only the opening was refused.
    bad(directory, &["open-day"], 1, "refused: 1 of 1");
    let again = admin(directory, &["open-day"]);
    assert_eq!(again.status.code(), Some(1));
    let printed = String::from_utf8(again.stdout).expect("UTF-8");
    assert!(printed.contains("a day is open"), "{printed}");
    assert!(good(directory, &["--yes", "close-day"]).starts_with("the trading day is closed; 1 order cancelled"));
    client.receive_for(b'C', 1);
    let reopened = admin(directory, &["open-day"]);
    let printed = String::from_utf8(reopened.stdout).expect("UTF-8");
    assert!(printed.contains("the date is not after the last day's") && printed.contains("reopen-day"), "{printed}");
    stop_cleanly(venue);
}

#[test]
fn a_kill_switch_cancels_and_blocks_until_it_is_released() {
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    let mut witness = Witness::new(venue.address, directory);
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    for user_ref in 1..=3 {
        client.message(&bid(user_ref));
        client.receive_for(b'A', user_ref);
    }
    good(directory, &["--yes", "cancel-order", "1", "2"]);
    let (_, canceled) = client.receive_for(b'C', 2);
    assert_eq!(canceled.last(), Some(&b'S'), "supervisory: {canceled:?}");
    // The count includes neither the earlier cancel nor the witness's order.
    let printed = good(directory, &["--yes", "kill", "--session", "1"]);
    assert!(printed.contains("disabled for session T1 until `enable`; 2 orders cancelled"), "{printed}");
    client.receive_for(b'C', 1);
    client.receive_for(b'C', 3);
    client.message(&bid(4));
    client.receive_for(b'J', 4);
    witness.is_served();
    assert_eq!(json(directory, &["show", "sessions"])[0]["entry"], "killed");
    good(directory, &["enable", "--session", "1"]);
    client.message(&bid(5));
    client.receive_for(b'A', 5);
    good(directory, &["--yes", "mass-cancel", "--symbol", "AAPL", "--session", "1"]);
    client.receive_for(b'C', 5);
    assert_eq!(json(directory, &["show", "status"])["open_orders"], 1, "the witness's");
    bad(directory, &["--yes", "mass-cancel"], 2, "--all");
    bad(directory, &["--yes", "kill"], 2, "--venue");
    let missing = admin(directory, &["--yes", "cancel-order", "1", "77"]);
    let printed = String::from_utf8(missing.stdout).expect("UTF-8");
    assert!(printed.contains("no such order is live"), "{printed}");
    stop_cleanly(venue);
}

fn more_definitions(directory: &VenueDir) -> String {
    let text = std::fs::read_to_string(directory.config()).expect("read");
    let hash_line = text.lines().find(|line| line.starts_with("password_argon2id")).expect("a session").to_owned();
    format!(
        "{text}\n[[firm]]\nid = 2\ncode = \"NEWF\"\n[[session]]\nid = 9\nuser = \"T9\"\nfirm = \"NEWF\"\n\
         {hash_line}\n[[instrument]]\nid = 9\nsymbol = \"NEWI\"\n"
    )
}

#[test]
fn apply_shows_the_difference_then_applies_it() {
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    let mut witness = Witness::new(venue.address, directory);
    assert_eq!(apply(directory, &[]), "no changes\n");
    let config = directory.config();
    let config = config.to_str().expect("UTF-8");
    std::fs::write(config, more_definitions(directory)).expect("write");
    let shown = apply(directory, &["--dry-run"]);
    let added = "add firm NEWF (id 2)\nadd session T9 (id 9)\nadd instrument NEWI (id 9)\n\
        note: NEWI can carry prices from 0.01 to 199999.99 and quantities from 1 to 999999\n3 to add";
    assert!(shown.starts_with(added), "{shown}");
    bad(directory, &["apply", config], 2, "--yes");
    assert_eq!(json(directory, &["show", "instruments"]).as_array().expect("all").len(), 3);
    let applied = apply(directory, &["--yes"]);
    assert!(applied.starts_with(&format!("{shown}applied")), "{applied}");
    let mut operator = AdminClient::connect(&directory.admin_socket()).expect("a socket");
    let all: Vec<InstrumentView> = operator.ask(Command::ShowInstruments, None).expect("all");
    assert_eq!(all.last().map(|i| i.symbol.as_str()), Some("NEWI"));
    let mut client = Raw::logged_in(venue.address, directory, 9, 1);
    client.message(&bid(1));
    client.receive_for(b'A', 1);
    witness.is_served();
    // A file with an error changes nothing.
    std::fs::write(directory.config(), "speed = 1").expect("write");
    let path = directory.admin_socket();
    let output = run(&["admin", "--socket", path.to_str().expect("UTF-8"), "apply", config]);
    assert_eq!(output.status.code(), Some(10));
    witness.is_served();
    stop_cleanly(venue);
}

#[test]
fn client_explains_unreachable_node() {
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    good(directory, &["show", "day"]);
    venue.kill().expect("an exit");
    bad(directory, &["show", "day"], 24, "connection refused");
    std::fs::remove_file(directory.admin_socket()).expect("it was left behind");
    bad(directory, &["show", "day"], 24, "no such socket");
    assert_eq!(run(&["admin", "show", "day"]).status.code(), Some(2));
    // A stale socket file from a killed node does not prevent the next start.
    let venue = fixture.start();
    good(directory, &["show", "day"]);
    venue.kill().expect("an exit");
    let venue = fixture.start();
    good(directory, &["show", "day"]);
    stop_cleanly(venue);
}

#[test]
fn roles_come_from_peer_credentials() {
    let can_run_as = |uid| {
        let probe = std::process::Command::new("true").uid(uid).output_in_time();
        probe.is_ok_and(|output| output.status.success())
    };
    // Both, because the tests themselves may run as 65534.
    if !(can_run_as(0) && can_run_as(65_534)) {
        println!("SKIP: only root may run a process as another user");
        return;
    }
    let open = tempfile::tempdir().expect("directory");
    let mode: std::fs::Permissions = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(open.path(), mode.clone()).expect("permissions");
    // Another user may have no access to the build directory. A child process copies the binary, because a descriptor
    // for writing would leak into the forks of other tests, and executing the copy would fail with ETXTBSY.
    let copy = open.path().join("lockstep");
    let mut cp = std::process::Command::new("cp");
    crate::support::process::succeed(cp.arg(binary()).arg(&copy));
    std::fs::set_permissions(&copy, mode).expect("permissions");
    let path = open.path().join("venue.sock");
    let path = path.to_str().expect("UTF-8");
    let admin_section = |more: &str| format!("{LAYOUT}\n[admin]\nsocket = \"{path}\"\n{more}\n");
    let as_other_user = |arguments: &[&str]| {
        let mut all = vec!["admin", "--socket", path];
        all.extend(arguments);
        std::process::Command::new(&copy).args(all).uid(65_534).gid(65_534).output_in_time()
    };
    let (mut fixture, venue) = Fixture::serving(VenueOptions { more: admin_section(""), ..plan() });
    let refused = as_other_user(&["show", "day"]).expect("a process");
    assert_eq!(refused.status.code(), Some(25), "only the owner has access");
    stop_cleanly(venue);
    fixture.directory.plan.more = admin_section("view_gids = [65534]");
    fixture.directory.write_config().expect("write");
    let venue = fixture.start();
    let viewed = as_other_user(&["show", "day"]).expect("a process");
    assert_eq!(viewed.status.code(), Some(0));
    let export = as_other_user(&["export"]).expect("a process");
    assert_eq!(export.status.code(), Some(0), "an export needs only the view role");
    for command in [&["halt", "--all"][..], &["--yes", "close-day"], &["apply", "/dev/null"]] {
        let refused = as_other_user(command).expect("a process");
        assert_eq!(refused.status.code(), Some(25), "{command:?}");
        let printed = String::from_utf8_lossy(&refused.stderr).into_owned();
        assert!(printed.contains("user 65534 is not permitted"), "{printed}");
    }
    assert_eq!(json(&fixture.directory, &["show", "day"])["open"], true);
    stop_cleanly(venue);
}

/// Invalid input on the admin socket closes that connection and has no other effect.
/// Regression: a connection's pipelined requests were all executed first, so a viewer could delay a halt by seconds.
#[test]
fn pipelined_requests_do_not_starve_another_connection() {
    const PIPELINED: usize = 20;
    let (fixture, venue) = Fixture::serving(plan());
    let send = |mut stream: &UnixStream, count: usize| {
        let request = br#"{"version":0,"command":{"set_grace":{"grace_ns":1000000000}}}"#;
        let mut frames = Vec::new();
        (0..count).for_each(|_| lockstep_admin_api::frame::write_frame(&mut frames, request));
        stream.write_all(&frames).expect("write");
    };
    let next_sequence = |mut stream: &UnixStream| {
        let mut length = [0; 4];
        stream.read_exact(&mut length).expect("a length");
        let mut content = vec![0; u32::from_le_bytes(length) as usize];
        stream.read_exact(&mut content).expect("a response");
        let response: Value = serde_json::from_slice(&content).expect("JSON");
        let sequence = response["ok"]["records"][0]["sequence"].as_u64();
        sequence.unwrap_or_else(|| panic!("{response}"))
    };
    let [busy, urgent] = [(); 2].map(|()| {
        let stream = UnixStream::connect(fixture.directory.admin_socket()).expect("connect");
        let timeout = Some(crate::support::wait::TIMEOUT);
        stream.set_read_timeout(timeout).expect("a timeout");
        send(&stream, 1);
        next_sequence(&stream);
        stream
    });
    venue.freeze().expect("SIGSTOP");
    send(&busy, PIPELINED);
    send(&urgent, 1);
    venue.thaw().expect("SIGCONT");
    let sequences: Vec<_> = (0..PIPELINED).map(|_| next_sequence(&busy)).collect();
    assert!(next_sequence(&urgent) < sequences[PIPELINED - 1]);
}

#[test]
fn garbage_on_the_admin_socket_closes_only_that_connection() {
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    let mut witness = Witness::new(venue.address, directory);
    let path = directory.admin_socket();
    let cases: [&[u8]; 6] = [
        &[0xFF; 64],
        &[4, 0, 0, 0, b'n', b'u', b'l', b'l'],
        &[0, 0, 0, 0],
        &[2, 0, 0, 0, 0xC3, 0x28],
        &[9, 0],
        b"GET / HTTP/1.1\r\n\r\n",
    ];
    for case in cases {
        let mut stream = UnixStream::connect(&path).expect("connect");
        stream.write_all(case).expect("write");
        stream.shutdown(std::net::Shutdown::Write).expect("shutdown");
        let mut response = Vec::new();
        stream.set_read_timeout(Some(crate::support::wait::TIMEOUT)).expect("a timeout");
        // A reset also counts as a close.
        let ended = stream.read_to_end(&mut response).map_err(|error| error.kind());
        assert_ne!(ended, Err(std::io::ErrorKind::WouldBlock), "{case:?}");
        assert!(response.is_empty() || response.windows(9).any(|w| w == b"malformed"), "{case:?}");
        witness.is_served();
    }
    // Opens more idle connections than are served at once, and one that sends requests but never
    // reads.
    let silent: Vec<_> = (0..12).map(|_| UnixStream::connect(&path).expect("connect")).collect();
    witness.is_served();
    drop(silent);
    let mut greedy = UnixStream::connect(&path).expect("connect");
    greedy.set_nonblocking(true).expect("option");
    let request = br#"{"version":0,"command":"show_counters"}"#;
    let frame = [&(request.len() as u32).to_le_bytes()[..], request].concat();
    for _ in 0..20_000 {
        if greedy.write(&frame).is_err() {
            break;
        }
    }
    good(directory, &["show", "day"]);
    witness.is_served();
    stop_cleanly(venue);
}
