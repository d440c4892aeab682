//! Operator's commands in an emergency: they must work while something else is broken, and must be hard to misuse in a
//! hurry.

use crate::admin::{admin, bad, good, json, socket};
use crate::common::{Fixture, plan, stop_in_order};
use crate::raw::{Raw, bid, order};
use crate::venue::VenuePlan;
use lockstep_record::Side;
use std::os::unix::net::UnixStream;
use std::process::Output;

fn said(output: &Output) -> (String, String) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (text(&output.stdout), text(&output.stderr))
}

/// Story: a halt was needed while the configuration file was half edited. The command refused to run, because it could
/// not read the file.
#[test]
fn a_halt_works_with_a_broken_configuration_file() {
    let (fixture, venue) = Fixture::serving(plan());
    let folder = &fixture.folder;
    let text = std::fs::read_to_string(folder.config()).expect("read");
    std::fs::write(folder.config(), format!("{text}\n[[session]\nid = ")).expect("write");
    let halted = admin(folder, &["halt", "--all"]);
    let (_, log) = said(&halted);
    assert_eq!(halted.status.code(), Some(0), "{log}");
    assert!(
        log.contains("admin.sock"),
        "it says which socket it used: {log}"
    );
    assert_eq!(json(folder, &["show", "instruments"])[0]["state"], "halted");
    // A reload needs the file, so it ends with the file's error. Earlier, it printed the error twice, with "going on"
    // in between.
    let (_, log) = said(&admin(folder, &["reload"]));
    assert_eq!(log.matches("TOML parse error").count(), 1, "{log}");
    assert!(
        log.contains("nothing was reloaded") && !log.contains("going on"),
        "{log}"
    );
    std::fs::remove_file(folder.config()).expect("remove");
    bad(folder, &["resume", "--all"], 10, "--socket PATH");
    stop_in_order(venue);
}

/// Story: silent connections used all places at the admin socket, and a halt had to wait for half a minute.
#[test]
fn silent_connections_keep_no_operator_out() {
    let (fixture, venue) = Fixture::serving(plan());
    let folder = &fixture.folder;
    let connect = |_| UnixStream::connect(socket(folder)).expect("connect");
    let silent: Vec<_> = (0..300).map(connect).collect();
    std::thread::scope(|scope| {
        let halt = |symbol| move || good(folder, &["--timeout", "20s", "halt", symbol]);
        let operators: Vec<_> = ["AAPL", "MSFT", "AMZN"].map(halt).into();
        let operators: Vec<_> = operators
            .into_iter()
            .map(|halt| scope.spawn(halt))
            .collect();
        for operator in operators {
            assert!(operator.join().expect("a halt").starts_with("applied"));
        }
    });
    drop(silent);
    stop_in_order(venue);
}

/// Story: a node did not respond. The halt command waited without a message, so the operator interrupted it, halted
/// trading by other means, and later resumed. Then the node responded again and executed the old halt.
#[test]
fn a_command_to_a_node_that_hangs_says_what_is_known_and_is_not_carried_out_later() {
    let (fixture, venue) = Fixture::serving(plan());
    let folder = &fixture.folder;
    venue.freeze().expect("SIGSTOP");
    let halted = admin(folder, &["--timeout", "200ms", "halt", "--all"]);
    venue.thaw().expect("SIGCONT");
    let (_, log) = said(&halted);
    assert_eq!(halted.status.code(), Some(26), "{log}");
    for part in [
        "not yet confirmed",
        "sequence is not known",
        "lockstep admin show instruments",
    ] {
        assert!(log.contains(part), "{log} should say {part:?}");
    }
    assert_eq!(
        json(folder, &["show", "instruments"])[0]["state"],
        "trading"
    );
    stop_in_order(venue);
}

/// Operators know members by name, and can easily confuse their ids. So commands accept names, and a kill shows first
/// what it will affect.
#[test]
fn members_are_named_and_a_kill_says_what_it_hits_first() {
    let (fixture, venue) = Fixture::serving(VenuePlan {
        bounds: "trades_max = 64".to_owned(),
        ..plan()
    });
    let folder = &fixture.folder;
    let mut client = Raw::logged_in(venue.address, folder, 1, 1);
    let mut other = Raw::logged_in(venue.address, folder, 2, 1);
    client.message(&bid(1));
    client.hear_of(b'A', 1);
    client.message(&bid(2));
    client.hear_of(b'A', 2);
    // Without a terminal and without `--yes`, the command does nothing and says what it would do.
    bad(
        folder,
        &["kill", "--session", "t1"],
        2,
        "every open order of session 1 (T1): 2",
    );
    bad(
        folder,
        &["kill", "--firm", "demo"],
        2,
        "firm 1 (DEMO), entered by 4 sessions with 2 open orders",
    );
    bad(folder, &["kill", "--venue"], 2, "--yes");
    bad(folder, &["close-day"], 2, "2 open orders");
    bad(
        folder,
        &["mass-cancel", "--firm", "DEMO", "--side", "B"],
        2,
        "of these only those of side B",
    );
    bad(folder, &["retire", "AAPL"], 2, "its 2 open orders");
    bad(folder, &["kill", "--firm", "NONE"], 1, "no firm NONE");
    assert_eq!(json(folder, &["show", "status"])["open_orders"], 2);
    other.message(&order(1, Side::Sell, 10_000));
    other.hear_of(b'E', 1);
    bad(
        folder,
        &["break-trade", "1"],
        2,
        "trade 1: 100 AAPL, bought by T1 of firm DEMO, sold by T2 of firm DEMO",
    );
    bad(folder, &["break-trade", "7"], 1, "match number 7");
    good(folder, &["--yes", "break-trade", "1"]);
    bad(folder, &["show", "trade", "1"], 1, "this trade was broken");
    good(folder, &["--yes", "kill", "--firm", "demo"]);
    client.hear_of(b'C', 2);
    good(folder, &["enable", "--firm", "DEMO"]);
    good(folder, &["disable", "--session", "T2"]);
    assert_eq!(
        json(folder, &["show", "session", "t2"])["session"]["entry"],
        "disabled"
    );
    stop_in_order(venue);
}

/// Story: a client order id of `ESC [2J` cleared the screen of the operator who looked at the member's orders.
#[test]
fn a_client_s_text_does_not_steer_the_operator_s_terminal() {
    let (fixture, venue) = Fixture::serving(plan());
    let folder = &fixture.folder;
    let mut client = Raw::logged_in(venue.address, folder, 1, 1);
    let mut message = bid(1);
    // The bytes of the client order id in an order.
    message[31..38].copy_from_slice(b"\x1b[2J\nXY");
    client.message(&message);
    client.hear_of(b'A', 1);
    let shown = good(folder, &["show", "orders", "T1"]);
    assert!(
        !shown.contains('\x1b') && shown.contains("\\x1b[2J\\x0aXY"),
        "{shown:?}"
    );
    assert_eq!(shown.lines().count(), 2, "{shown:?}");
    stop_in_order(venue);
}
