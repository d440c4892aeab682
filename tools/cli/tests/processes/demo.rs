//! Runs the demo as a new user would.

use crate::support::process::run;
use crate::support::wait::wait_until;
use lockstep_journal::log_buffer;
use lockstep_runtime::counters::{CountersView, counters_path};
use lockstep_venue_runner::child::WithDeadline;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The log buffers in shared memory whose journal is, or was, below `directory`.
fn log_buffers(directory: &Path) -> Vec<PathBuf> {
    let all = log_buffer::list(Path::new(log_buffer::DEFAULT_DIRECTORY)).into_iter();
    all.filter(|buffer| buffer.directory.starts_with(directory)).map(|buffer| buffer.path).collect()
}

fn read_log(directory: &Path) -> String {
    std::fs::read_to_string(directory.join("demo.log")).expect("the demo's log")
}

#[test]
fn demo_passes_its_audit_and_names_its_files() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let directory = temporary.path().join("demo");
    let directory = directory.to_str().expect("UTF-8");
    let output = run(&["demo", "--duration", "2s", "--keep", "--dir", directory]);
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{text}{errors}");
    for part in ["Killed the venue", "gives the venue's final state", "p99", "Result: passed", "demo.log", directory] {
        assert!(text.contains(part), "{part:?} is missing: {text}");
    }
    // Regression: the demo verified a venue without the corrections that every new venue has.
    let features = run(&["feature", "list", "--dir", &format!("{directory}/venue/data")]).stdout;
    let features = String::from_utf8_lossy(&features);
    let wanted =
        Vec::from_iter(features.lines().filter(|line| line.starts_with("corrections_") || line.starts_with("funds ")));
    assert!(wanted.len() >= 3 && wanted.iter().all(|line| line.split_whitespace().nth(1) == Some("on")), "{features}");
    assert!(read_log(directory.as_ref()).contains("changes to the 24/7 preset: "));
    assert!(read_log(directory.as_ref()).contains("state hash"));
    // An existing directory is not changed.
    assert_eq!(run(&["demo", "--dir", directory]).status.code(), Some(1));
}

#[test]
fn a_failed_demo_keeps_its_log() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let directory = temporary.path().join("demo");
    let path = directory.to_str().expect("UTF-8");
    let output = run(&["demo", "--upgrade", "--old-binary", "/bin/false", "--dir", path]);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stdout).contains(path), "{output:?}");
    let log = read_log(&directory);
    assert!(log.split_once("Result: failed. ").is_some_and(|(_, why)| why.contains(r#""/bin/false" "init""#)), "{log}");
}

/// The demo prints what to run next. That must work when pasted. tools/checks/interop/trading.py runs its bot.
#[test]
#[ignore = "starts full-size nodes; `cargo xtask ci demos` runs it with the release binary"]
fn demo_with_stay_shows_a_book_and_stops_cleanly() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let directory = temporary.path().join("demo");
    let mut demo = Command::new(crate::support::process::binary())
        .args(["demo", "--duration", "2s", "--stay", "--dir"])
        .arg(&directory)
        .start()
        .expect("the binary runs");
    let console = demo.wait_for_line("console of node 1 ").expect("a URL");
    let (_, address) = console.split_once("http://").expect("a URL");
    let address = address.trim_end_matches('/');
    std::net::TcpStream::connect(address).expect("the monitor listens");
    let text = demo.stdout();
    let (_, instructions) = text.split_once("another terminal.\n").expect("instructions");
    let (change_directory, commands) = instructions.split_once('\n').expect("commands");
    assert!(commands.lines().count() < 22 && commands.lines().all(|line| line.len() <= 80), "{commands}");
    let commands = commands.replace("\\\n", "");
    for (part, expected) in [("show book", "bid"), (" order --address ", "executed: ")] {
        let line = commands.lines().find(|line| line.contains(part)).expect("a command");
        let script = format!("{change_directory} && {line}");
        let output = Command::new("sh").args(["-c", &script]).output_in_time().expect("the command runs");
        assert!(String::from_utf8_lossy(&output.stdout).contains(expected), "{line}: {output:?}");
    }
    let (_, fix) = text.split_once("fix.md): ").expect("how to connect with FIX");
    let words: Vec<_> = fix.split([' ', ',', '\n']).filter(|word| !word.is_empty()).collect();
    let mut client = lockstep_fix::testing::Client::connect(words[1].parse().expect("an address"), words[3]);
    client.log_on(words[7]).assert_has("35=A");
    client.send("35=H|11=a|55=BTC-USD|54=1");
    client.receive().assert_has("35=8|11=a|150=I");
    drop(client);
    lockstep_runtime::process::signals::terminate(demo.id()).expect("signal");
    assert_eq!(demo.finish().expect("an exit").status.code(), Some(0));
    assert!(demo.stdout().contains("stopped cleanly"), "{}", demo.stdout());
    // Regression: three demos left 319 MB in the user's directory.
    assert!(!directory.exists());
}

#[test]
fn interrupted_demo_stops_venue_and_removes_log_buffer() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let directory = temporary.path().join("demo");
    let mut demo = Command::new(crate::support::process::binary())
        .args(["demo", "--duration", "60s", "--dir"])
        .arg(&directory)
        .start()
        .expect("the binary runs");
    let id = demo.id();
    wait_until("the venue runs", || !log_buffers(&directory).is_empty());
    lockstep_runtime::process::signals::terminate(id).expect("signal");
    let output = demo.finish().expect("an exit");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{errors}");
    assert!(errors.contains("interrupted"), "{errors}");
    assert!(!counters_path(&directory.join("venue/data"), None).exists());
    assert_eq!(log_buffers(&directory), [] as [PathBuf; 0]);
    assert!(!directory.exists());
}

#[test]
fn venue_exits_when_demo_is_killed() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let directory = temporary.path().join("demo");
    let mut demo = Command::new(crate::support::process::binary())
        .args(["demo", "--duration", "60s", "--dir"])
        .arg(&directory)
        .stdout(Stdio::null())
        .spawn()
        .expect("the binary runs");
    let counters = counters_path(&directory.join("venue/data"), None);
    let pid = || {
        let sample = CountersView::open(&counters).and_then(|view| view.sample());
        Some(sample.ok()?.process)
    };
    wait_until("the venue runs", || pid().is_some_and(|pid| pid != 0));
    let child = pid().expect("a process id");
    let status = format!("/proc/{child}/status");
    assert!(std::fs::read_to_string(&status).is_ok_and(|s| s.contains("lockstep")));
    demo.kill().expect("kill");
    demo.wait().expect("wait");
    wait_until("the venue is gone", || {
        // A zombie counts as exited.
        std::fs::read_to_string(&status).map_or(true, |s| s.contains("State:\tZ"))
    });
    std::fs::remove_file(&counters).expect("the metrics file outlives the node");
    for path in log_buffers(&directory) {
        std::fs::remove_file(path).expect("remove what the killed demo could not");
    }
}

#[test]
#[ignore = "starts full-size nodes; `cargo xtask ci demos` runs it with the release binary"]
fn upgrade_demo_replaces_every_binary_on_the_same_connections() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let directory = temporary.path().join("demo");
    let output = run(&["demo", "--upgrade", "--duration", "2s", "--keep", "--dir", directory.to_str().expect("UTF-8")]);
    let text = read_log(&directory);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{text}{errors}");
    let words = Vec::from_iter(text.split_whitespace()).join(" ");
    let mut rest = &words[..];
    for part in [
        "a copy of the running one",
        "$ lockstep feature rehearse",
        "the node runs",
        "passed its probation as the leader",
        "the node runs",
        "the node runs",
        "took over",
        "quantity_max for SHIBUSDT is 50000000",
        "reverted by its guard: 1000",
        "size.rule is stored as rule 1",
        "credit.rule is stored as rule 2",
        "limit of credit is 25000000 for firm",
        "symbol volume BTC-USD",
        "error: expected a number, found a bool --> mistake.rule:2:33",
        "liquid.rule is stored as rule 3",
        "with the state migrated from rule 1",
        "also in force, and unchanged: rule 2 (credit)",
        "symbol volume is_liquid BTC-USD",
        "credit 2 in force",
        "firm orders limit",
        "25000000",
        "gives each node's final state",
        "orders was lost or duplicated",
        "No client was disconnected",
    ] {
        rest = rest.split_once(part).unwrap_or_else(|| panic!("{part:?} is missing or out of order: {text}")).1;
    }
}
