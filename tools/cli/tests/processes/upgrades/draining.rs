//! `lockstep fix upgrade` and the operator's commands. Both services share the mechanism; `json_feed.rs` has the feed's
//! part.

use crate::support::fix::{Setup, assert_logout, buy, tls_client, tls_settings};
use crate::support::process::binary;
use crate::support::wait::wait_until;
use lockstep_runtime::process::signals;
use lockstep_venue_runner::child::WithDeadline;
use serde_json::Value;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

/// Runs `lockstep fix ARGUMENTS`, which must exit with `code`. Returns all its output.
#[track_caller]
fn fix(setup: &Setup, arguments: &[&str], code: i32) -> String {
    let mut command = Command::new(binary());
    let output = command.arg("fix").args(arguments).arg("--config").arg(&setup.translator.config).output_in_time();
    let output = output.expect("an exit");
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

/// Returns the new process's id.
#[track_caller]
fn upgrade(setup: &Setup) -> u32 {
    let text = fix(setup, &["upgrade"], 0);
    text.split(' ').nth(2).and_then(|pid| pid.parse().ok()).expect(&text)
}

/// The state and the users of each process, sorted.
fn processes(setup: &Setup) -> Vec<String> {
    let status: Value = serde_json::from_str(&fix(setup, &["status", "--json"], 0)).expect("JSON");
    let describe = |process: &Value| {
        let users = process["result"]["connected"].as_object().into_iter().flat_map(|users| users.keys());
        users.fold(process["state"].as_str().expect("a state").to_owned(), |text, user| format!("{text} {user}"))
    };
    let mut all = Vec::from_iter(status["processes"].as_array().expect("a list").iter().map(describe));
    all.sort();
    all
}

/// A new binary needed a restart, which logged every client out and so triggered cancel-on-disconnect.
#[test]
fn tls_clients_stay_through_two_upgrades_and_a_stop_reaches_every_process() {
    let mut setup = Setup::new(&tls_settings());
    let log_on = |user| {
        let mut client = tls_client(&setup, user);
        client.log_on(setup.password()).assert_has("35=A");
        client
    };
    let mut first = log_on("T1");
    buy(&mut first, "a");
    upgrade(&setup);
    let mut second = log_on("T2");
    let middle = upgrade(&setup);
    let mut third = log_on("T3");
    upgrade(&setup);
    assert_eq!(processes(&setup), ["draining T1", "draining T2", "draining T3", "serving"]);
    assert_eq!(setup.translator.metric(&format!("sessions{{draining=\"{middle}\"}}")), 1);
    setup.sell();
    first.receive().assert_has("11=a|150=F");

    // The first process has drained, but must still take upgrades and the stop signal.
    first.log_out();
    drop(first);
    wait_until("it has drained", || processes(&setup).len() == 3);
    upgrade(&setup);
    buy(&mut second, "b");
    buy(&mut third, "c");
    setup.translator.stop();
    assert_logout(&second.receive(), "stopping");
    assert_logout(&third.receive(), "stopping");
    fix(&setup, &["status"], 24);
}

#[test]
fn a_successor_that_fails_leaves_the_old_process_serving() {
    let mut setup = Setup::new("");
    let mut client = setup.log_on("T1");
    let hangs = setup.fixture.directory.path.join("hangs");
    fs::write(&hangs, "#!/bin/sh\nexec sleep 600\n").expect("a write");
    fs::set_permissions(&hangs, PermissionsExt::from_mode(0o755)).expect("a mode");
    let mut text = String::new();
    // Another test's child may hold the script open for writing until its own `exec`.
    wait_until("the script runs", || {
        text = fix(&setup, &["upgrade", "--timeout", "100ms", "--binary", hangs.to_str().expect("UTF-8")], 1);
        !text.contains("busy")
    });
    assert!(text.contains("--timeout"), "{text}");
    for (binary, expected) in [("/bin/false", "has exited"), ("/no/such/file", "cannot start")] {
        let text = fix(&setup, &["upgrade", "--binary", binary], 1);
        assert!(text.contains(expected), "{text}");
    }
    let config = fs::read_to_string(&setup.translator.config).expect("a file");
    fs::write(&setup.translator.config, config.replacen("127.", "126.", 1)).expect("a write");
    assert!(fix(&setup, &["upgrade"], 1).contains("undo the change, or restart it"));
    // Regression: it took every new logon, and refused each.
    let astray = config.replace(&setup.venue.address.to_string(), "127.0.0.1:1");
    fs::write(&setup.translator.config, astray).expect("a write");
    let text = fix(&setup, &["upgrade"], 1);
    assert!(text.contains("cannot reach the venue"), "{text}");
    fs::write(&setup.translator.config, config).expect("a write");
    assert_eq!(processes(&setup), ["serving T1"]);

    signals::kill(upgrade(&setup)).expect("a signal");
    wait_until("the old process accepts again", || processes(&setup) == ["serving T1"]);
    buy(&mut setup.log_on("T2"), "a");
    buy(&mut client, "a");

    // Without a process to fall back on, the service manager must restart it.
    let last = upgrade(&setup);
    drop(client);
    wait_until("it has drained", || processes(&setup) == ["serving"]);
    signals::kill(last).expect("a signal");
    assert_eq!(setup.translator.process.finish().expect("an exit").status.code(), Some(21));
}

/// The new process may be the remedy.
#[test]
fn an_upgrade_succeeds_while_neither_process_reaches_the_venue() {
    let setup = Setup::new("");
    setup.venue.freeze().expect("a signal");
    upgrade(&setup);
    setup.venue.thaw().expect("a signal");
    buy(&mut setup.log_on("T1"), "a");
}

#[test]
fn commands_and_a_new_logon_reach_the_sessions_of_a_draining_process() {
    let setup = Setup::new("");
    let mut client = setup.log_on("T1");
    let mut silent = setup.log_on("T2");
    buy(&mut silent, "a");
    upgrade(&setup);
    let set_numbers = ["set-numbers", "t1", "--next-inbound", "70", "--next-outbound", "90"];
    assert!(fix(&setup, &set_numbers, 1).contains("lockstep fix disconnect T1"));
    fix(&setup, &["disconnect", "t1"], 0);
    assert_logout(&client.receive(), "operator");
    assert!(fix(&setup, &["disconnect", "T1"], 1).contains("not logged on"));
    fix(&setup, &set_numbers, 0);
    assert!(fix(&setup, &["status", "T1"], 0).contains("next inbound 70, next outbound 90"));
    client.next_seq_num = 70;
    setup.log_on_again(&mut client).assert_has("35=A|34=90");

    // Its connection stays open, and responds to no TestRequest.
    let mut backup = setup.connect("T2");
    backup.next_seq_num = silent.next_seq_num;
    backup.log_on(setup.password()).assert_has("35=A");
    setup.sell();
    backup.receive().assert_has("11=a|150=F");
    wait_until("it has drained", || processes(&setup) == ["serving T1 T2"]);
}
