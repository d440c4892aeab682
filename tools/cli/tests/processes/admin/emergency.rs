//! Emergency commands: they must work while something else is broken, and must be hard to misuse
//! under pressure.

use crate::support::admin::{admin, bad, good, json};
use crate::support::fixture::{Fixture, plan, stop_cleanly};
use crate::support::process::{binary, run};
use crate::support::raw::{Packet, Raw, bid, login_packet, order};
use crate::support::wait::wait_until;
use crate::venue::VenueOptions;
use lockstep_record::Side;
use lockstep_runtime::counters::CounterId;
use std::assert_matches;
use std::os::unix::net::UnixStream;
use std::process::Output;

fn stdout_and_stderr(output: &Output) -> (String, String) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (text(&output.stdout), text(&output.stderr))
}

/// Regression: a halt was needed while the configuration file was half edited. The command refused to run, because it
/// could not read the file.
#[test]
fn a_halt_works_with_a_broken_configuration_file() {
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    let text = std::fs::read_to_string(directory.config()).expect("read");
    std::fs::write(directory.config(), format!("{text}\n[[session]\nid = ")).expect("write");
    let halted = admin(directory, &["halt", "--all"]);
    let (_, log) = stdout_and_stderr(&halted);
    assert_eq!(halted.status.code(), Some(0), "{log}");
    assert!(log.contains("admin.sock"), "the output names the socket: {log}");
    assert_eq!(json(directory, &["show", "instruments"])[0]["state"], "halted");
    std::fs::remove_file(directory.config()).expect("remove");
    bad(directory, &["resume", "--all"], 10, "--socket PATH");
    stop_cleanly(venue);
}

/// Regression: idle connections used all slots of the admin socket, and a halt had to wait for half a
/// minute.
#[test]
fn idle_connections_do_not_block_operators() {
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    let connect = |_| UnixStream::connect(directory.admin_socket()).expect("connect");
    let silent: Vec<_> = (0..300).map(connect).collect();
    std::thread::scope(|scope| {
        let halt = |symbol| move || good(directory, &["--timeout", "20s", "halt", symbol]);
        let operators: Vec<_> = ["AAPL", "MSFT", "AMZN"].map(halt).into();
        let operators: Vec<_> = operators.into_iter().map(|halt| scope.spawn(halt)).collect();
        for operator in operators {
            assert!(operator.join().expect("a halt").contains(" is halted "));
        }
    });
    drop(silent);
    stop_cleanly(venue);
}

/// Regression: a node did not respond. The halt command waited without a message, so the operator interrupted it,
/// halted trading by other means, and later resumed. Then the node responded again and executed the old halt.
#[test]
fn timed_out_command_is_reported_and_never_executed_later() {
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    venue.freeze().expect("SIGSTOP");
    let halted = admin(directory, &["--timeout", "200ms", "halt", "--all"]);
    venue.thaw().expect("SIGCONT");
    let (_, log) = stdout_and_stderr(&halted);
    assert_eq!(halted.status.code(), Some(26), "{log}");
    for part in ["not yet confirmed", "sequence is unknown", "lockstep admin show instruments"] {
        assert!(log.contains(part), "{log} should contain {part:?}");
    }
    assert_eq!(json(directory, &["show", "instruments"])[0]["state"], "trading");
    stop_cleanly(venue);
}

/// Operators identify participants by name and can easily confuse ids. So commands accept names,
/// and a kill first shows what it will affect.
#[test]
fn destructive_commands_accept_names_and_preview_their_effect() {
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    let mut other = Raw::logged_in(venue.address, directory, 2, 1);
    client.message(&bid(1));
    client.receive_for(b'A', 1);
    client.message(&bid(2));
    client.receive_for(b'A', 2);
    // Without a terminal and without `--yes`, the command only prints what it would do.
    bad(directory, &["kill", "--session", "t1"], 2, "every open order of session 1 (T1): 2");
    bad(directory, &["kill", "--firm", "demo"], 2, "firm 1 (DEMO), entered by 4 sessions with 2 open orders");
    bad(directory, &["kill", "--venue"], 2, "--yes");
    bad(directory, &["close-day"], 2, "2 open orders");
    bad(directory, &["mass-cancel", "--firm", "DEMO", "--side", "B"], 2, "limited to those of side B");
    bad(directory, &["retire", "AAPL"], 2, "its 2 open orders");
    bad(directory, &["kill", "--firm", "NONE"], 1, "no firm NONE");
    assert_eq!(json(directory, &["show", "status"])["open_orders"], 2);
    other.message(&order(1, Side::Sell, 10_000));
    other.receive_for(b'E', 1);
    bad(directory, &["break-trade", "1"], 2, "trade 1: 100 AAPL, bought by T1 of firm DEMO, sold by T2 of firm DEMO");
    bad(directory, &["break-trade", "7"], 1, "match number 7");
    good(directory, &["--yes", "break-trade", "1"]);
    bad(directory, &["show", "trade", "1"], 1, "this trade is already broken");
    good(directory, &["--yes", "kill", "--firm", "demo"]);
    client.receive_for(b'C', 2);
    good(directory, &["enable", "--firm", "DEMO"]);
    good(directory, &["disable", "--session", "T2"]);
    assert_eq!(json(directory, &["show", "session", "t2"])["session"]["entry"], "disabled");
    stop_cleanly(venue);
}

/// Regression: a client order id of `ESC [2J` cleared the screen of the operator who listed the
/// participant's orders.
#[test]
fn client_text_is_escaped_on_operator_terminal() {
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    let mut message = bid(1);
    // The bytes of the client order id in an order.
    message[31..38].copy_from_slice(b"\x1b[2J\nXY");
    client.message(&message);
    client.receive_for(b'A', 1);
    let shown = good(directory, &["show", "orders", "T1"]);
    assert!(!shown.contains('\x1b') && shown.contains("\\x1b[2J\\x0aXY"), "{shown:?}");
    assert_eq!(shown.lines().count(), 2, "{shown:?}");
    stop_cleanly(venue);
}

const RUNBOOK: &str = include_str!("../../../../../docs/how-to/emergency.md");

/// The arguments of each command in the runbook, in the order of the page. `…` repeats those of the row's commands.
fn runbook_commands() -> Vec<String> {
    let mut commands = Vec::new();
    for line in RUNBOOK.lines() {
        let spans = line.split('`').skip(1).step_by(2);
        let typed: Vec<_> = spans.filter_map(|span| span.strip_prefix("V ")).collect();
        for (at, command) in typed.iter().enumerate() {
            let Some(verb) = command.strip_suffix(" …") else {
                commands.push((*command).to_owned());
                continue;
            };
            let arguments = typed[..at].iter().filter_map(|other| other.split_once(' '));
            commands.extend(arguments.map(|(_, arguments)| format!("{verb} {arguments}")));
        }
    }
    commands
}

/// Regression: on the venue of `lockstep init`, `break-trade` refused a trade of a second ago, and position limits and
/// protections failed too: their capacities were 0 by default. All tests had set them.
#[test]
fn every_command_of_the_runbook_works_on_a_default_venue() {
    let (fixture, logins) = Fixture::initialized();
    let directory = &fixture.directory;
    let venue = fixture.start();
    let [mut buyer, mut seller] = logins.map(|login| {
        let mut client = Raw::connect(venue.address);
        client.send(&login_packet(&login));
        assert_matches!(client.next_packet(), Packet::Accepted(_));
        client
    });
    for user_ref in 1..=2 {
        buyer.message(&bid(user_ref));
        buyer.receive_for(b'A', user_ref);
    }
    seller.message(&order(1, Side::Sell, 10_000));
    buyer.receive_for(b'E', 1);

    let commands = runbook_commands();
    assert!(commands.len() >= 20, "only {commands:?} were found");
    for command in commands {
        // The page's examples stand for the names of this venue. A test has no terminal to confirm in.
        let command = command.replace("GAMA", "ALFA").replace("T1", "ALFA01");
        let command = command.replace("1234", "1").replace("--yes ", "");
        let arguments: Vec<_> = ["--yes"].into_iter().chain(command.split(' ')).collect();
        good(directory, &arguments);
    }
    let status = json(directory, &["show", "status"]);
    assert_eq!(status["open_orders"], 0);
    bad(directory, &["show", "trade", "1"], 1, "already broken");
    let firm = json(directory, &["show", "firm", "ALFA"]);
    assert_eq!(firm["limits"]["long_max"], "5000");
    stop_cleanly(venue);
}

/// Regression: the errors were "a value is not allowed" and "a bound of the log is reached".
#[test]
fn capacity_error_names_key_value_and_remedy() {
    let (fixture, venue) = Fixture::serving(VenueOptions {
        bounds: "positions_max = 0\ntrades_max = 1\nprotections_max = 0\nfirms_max = 3".to_owned(),
        ..plan()
    });
    let directory = &fixture.directory;
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    for user_ref in [1, 3] {
        client.message(&bid(user_ref));
        client.message(&order(user_ref + 1, Side::Sell, 10_000));
    }
    wait_until("two trades", || json(directory, &["show", "statistics", "AAPL"])[0]["trade_count"] == 2);
    for (command, capacity) in [
        ("--yes break-trade 1", "trades_max (1)"),
        ("break-trade 1", "trades_max (1)"),
        ("set-limits --firm DEMO --long-max 5", "positions_max (0)"),
        ("set-position DEMO AAPL 5", "positions_max (0)"),
        ("set-protection T1 --executions-max 5", "protections_max (0)"),
        ("define firm --id 4 --code FOUR", "firms_max (3)"),
    ] {
        let output = admin(directory, &command.split(' ').collect::<Vec<_>>());
        let (out, log) = stdout_and_stderr(&output);
        let text = out + &log;
        assert_eq!(output.status.code(), Some(1), "{command}: {text}");
        let is_named = text.contains(&format!("capacity.{capacity}"));
        assert!(is_named && text.contains("set-capacity"), "{command}: {text}");
    }
    good(directory, &["--yes", "break-trade", "2"]);
    stop_cleanly(venue);
}

/// Regression: `halt --all` halted 20,000 instruments and ended with the exit code for "nothing was done", because its
/// response was too long. Halting one of them fetched all.
#[test]
fn commands_on_20_000_instruments_report_success() {
    let fixture = Fixture::formatted(VenueOptions {
        symbols: (1..=20_000).map(|id| format!("C{id}")).collect(),
        bounds: "instruments_max = 20000".to_owned(),
        ..plan()
    });
    let directory = &fixture.directory;
    // The first start lists each instrument, which takes a debug build up to half a minute of processor time.
    let mut venue = directory.spawn(binary(), &[]).expect("the binary runs");
    venue.wait_listening_for(std::time::Duration::from_secs(300)).expect("the venue listens");
    let with_long_timeout = |arguments: &[&str]| good(directory, &[&["--timeout", "200s"], arguments].concat());
    for (command, state) in [("halt", "halted"), ("resume", "trading")] {
        let printed = with_long_timeout(&[command, "--all"]);
        assert!(printed.starts_with(&format!("20000 instruments are {state}")), "{printed}");
        let shown = with_long_timeout(&["show", "instruments"]);
        assert_eq!(shown.matches(state).count(), 20_000);
        assert!(shown.lines().last().is_some_and(|line| line.contains("C20000")));
    }
    assert!(with_long_timeout(&["halt", "C20000"]).starts_with("C20000 is halted "));
    assert_eq!(json(directory, &["status"])["instruments"], 20_000);
    stop_cleanly(venue);
}

/// Runs a command against a fake node that sends these responses and then disconnects. Returns the
/// exit code, the error and the requests.
fn against(responses: &[&str], arguments: &[&str]) -> (Option<i32>, String, Vec<String>) {
    use std::io::{Read, Write};
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("admin.sock");
    let listener = std::os::unix::net::UnixListener::bind(&path).expect("a socket");
    let path = path.to_str().expect("UTF-8");
    std::thread::scope(|scope| {
        let node = scope.spawn(move || {
            let (mut stream, _) = listener.accept().expect("a connection");
            let mut requests = Vec::new();
            let mut length = [0; 4];
            let mut responses = responses.iter();
            while stream.read_exact(&mut length).is_ok() {
                let mut request = vec![0; u32::from_le_bytes(length) as usize];
                stream.read_exact(&mut request).expect("a request");
                requests.push(String::from_utf8(request).expect("UTF-8"));
                let Some(response) = responses.next() else {
                    break;
                };
                let response = format!(r#"{{"version":0,"id":1,{response}}}"#);
                let frame = [&(response.len() as u32).to_le_bytes(), response.as_bytes()].concat();
                stream.write_all(&frame).expect("a response");
            }
            requests
        });
        let output = run(&[arguments, &["--yes", "--socket", path]].concat());
        // Ends the thread if the command never connected.
        drop(UnixStream::connect(path));
        let requests = node.join().expect("the node");
        (output.status.code(), stdout_and_stderr(&output).1, requests)
    })
}

/// Regression: a command took effect, a later step failed, and the exit code meant "nothing was done".
#[test]
fn failure_after_sending_reports_unknown_outcome() {
    let changing = r#""ok":{"node":3,"state":"reconfiguring"}"#;
    let error = |code: &str| format!(r#""error":{{"code":"{code}","message":"no; nothing was done"}}"#);
    let halt = ["admin", "halt", "AAPL"];
    let remove = ["cluster", "remove", "3"];
    for (responses, arguments) in [
        (&[r#""ok":7"#][..], halt),
        (&["not JSON"], halt),
        (&[changing, &error("malformed")], remove),
        (&[changing, &error("not_leader")], remove),
    ] {
        let (code, error, _) = against(responses, &arguments);
        assert_eq!(code, Some(26), "{responses:?}: {error}");
        assert!(!error.contains("nothing was done"), "{error}");
    }
    assert_eq!(against(&[&error("not_leader")], &remove).0, Some(1));
    // A command for one instrument is one request.
    let (code, _, requests) = against(&[r#""ok":{"records":[]}"#], &halt);
    assert_eq!((code, requests.len()), (Some(0), 1), "{requests:?}");
}

/// No request arrives during the second window, so the leader must end it with an empty batch.
/// Regression: clients could not learn when a window ends (row X13).
#[test]
fn an_account_query_returns_the_end_of_a_cancel_only_window_on_request() {
    const OPTION: &[u8] = b"\0\x0a\x09\xd3";
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    let mut query = |options: &[u8]| {
        client.message(&[b"Q", options].concat());
        let mut messages = std::iter::repeat_with(|| client.receive().1);
        messages.find(|it| it[0] == b'Q').expect("a response")[13..].to_vec()
    };
    let option = |until: u64| [OPTION, &until.to_be_bytes()].concat();
    assert_eq!(query(&option(0)), option(0));
    for duration in ["1h", "2h"] {
        good(directory, &["disable", "--venue", "--duration", duration]);
        let until = json(directory, &["show", "status"])["cancel_only_until"].as_u64();
        assert_eq!(query(&option(0)), option(until.expect("a window")));
        // A standard client gets a standard response.
        assert_eq!(query(b""), b"");
    }
    good(directory, &["enable", "--venue"]);
    assert_eq!(query(&option(0)), option(0));
    stop_cleanly(venue);
}

#[test]
fn a_cancel_only_window_is_announced_and_ends_by_itself_or_by_command() {
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    let next = |client: &mut Raw, kind: u8| {
        let (_, message) = client.receive();
        assert_eq!(message[0], kind, "{message:?}");
        message
    };
    let window = |duration| ["disable", "--venue", "--duration", duration];
    assert_eq!(next(&mut client, b'S')[9], b'S');
    bad(directory, &window("25h"), 2, "must be from 1ms to");
    bad(directory, &["disable", "--firm", "DEMO", "--duration", "1s"], 2, "cannot be used with");

    good(directory, &window("1h"));
    assert_eq!(next(&mut client, b'S')[9], b'C');
    client.message(&bid(1));
    assert_eq!(next(&mut client, b'J')[13..15], [1, 2]);
    let status = good(directory, &["show", "status"]);
    assert!(status.contains("CANCEL-ONLY WINDOW until"), "{status}");
    let gauge = || fixture.counter(CounterId::CancelOnlyWindow);
    wait_until("the gauge", || gauge() == 1);
    good(directory, &["enable", "--venue"]);
    assert_eq!(next(&mut client, b'S')[9], b'R');
    wait_until("the gauge", || gauge() == 0);

    good(directory, &window("50ms"));
    assert_eq!([(); 2].map(|()| next(&mut client, b'S')[9]), *b"CR");
    client.message(&bid(2));
    next(&mut client, b'A');
    assert!(json(directory, &["show", "status"])["cancel_only_until"].is_null());
    stop_cleanly(venue);
}
