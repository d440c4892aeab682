//! The event log: its content, and that a stalled reader cannot block the venue.

use crate::support::admin::{good, json};
use crate::support::fixture::{Fixture, plan};
use crate::support::process::binary;
use crate::support::raw::{Packet, Raw, bid, login_packet, typed};
use crate::support::wait::{TIMEOUT, wait_for, wait_until};
use crate::venue::{VenueDir, VenueOptions};
use lockstep_runtime::counters::CounterId;
use lockstep_runtime::process::signals::{self, Signal};
use lockstep_venue_runner::process::listening;
use serde_json::Value;
use std::fs::{File, OpenOptions};
use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// A venue whose standard output and standard error the test chooses.
struct Serving(Child);

impl Drop for Serving {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Serving {
    fn start(directory: &VenueDir, out: impl Into<Stdio>, errors: impl Into<Stdio>) -> Self {
        let child = Command::new(binary())
            .args(["serve", "--end-with-parent", "--config"])
            .arg(directory.config())
            .stdin(Stdio::null())
            .stdout(out)
            .stderr(errors)
            .spawn();
        Self(child.expect("the binary runs"))
    }

    fn stop(mut self) -> Option<i32> {
        signals::terminate(self.0.id()).expect("SIGTERM");
        self.end()
    }

    fn end(&mut self) -> Option<i32> {
        let until = Instant::now() + TIMEOUT;
        while Instant::now() < until {
            if let Some(status) = self.0.try_wait().expect("a child") {
                return status.code();
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        panic!("the process did not exit");
    }

    fn signal(&self, signal: Signal) {
        signals::send(self.0.id(), signal).expect("a signal");
    }
}

fn full() -> File {
    let full = OpenOptions::new().write(true).open("/dev/full");
    full.expect("/dev/full")
}

/// Regression: the venue aborted when it could not write the first line of its log, for example with
/// `lockstep serve 2>/dev/full`, after the terminal was closed, or when the process that read the log had ended.
#[test]
fn unwritable_log_only_loses_lines() {
    let fixture = Fixture::formatted(plan());
    let (out, theirs) = UnixStream::pair().expect("a socket pair");
    out.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    let serving = Serving::start(&fixture.directory, OwnedFd::from(theirs), full());
    let mut out = BufReader::new(out);
    let mut line = String::new();
    let address = loop {
        line.clear();
        assert!(out.read_line(&mut line).expect("a line") > 0, "no address");
        if let Some((address, _)) = listening(line.trim_end()) {
            break address;
        }
    };
    // From now on, nothing reads the standard output.
    drop(out);
    serving.signal(Signal::HUP);
    let mut client = Raw::logged_in(address, &fixture.directory, 1, 1);
    wait_until("lines are lost", || fixture.counter(CounterId::LogLinesLost) > 0);
    client.message(&bid(1));
    client.receive_for(b'A', 1);
    let status = json(&fixture.directory, &["show", "status"]);
    assert!(status["log_lines_lost"].as_u64() > Some(0), "{status}");
    assert_eq!(serving.stop(), Some(0));
}

/// Regression: the exit code, on which supervisors act, was wrong (101) if the error message could not
/// be written.
#[test]
fn exit_code_is_independent_of_stderr() {
    let fixture = Fixture::new(plan());
    let mut serving = Serving::start(&fixture.directory, full(), full());
    assert_eq!(serving.end(), Some(11));
}

/// Returns a full pipe whose reader never reads.
fn stalled() -> (std::io::PipeReader, std::io::PipeWriter) {
    let (reader, mut writer) = std::io::pipe().expect("a pipe");
    writer.write_all(&[b'.'; 64 << 10]).expect("its capacity");
    (reader, writer)
}

fn entries(directory: &VenueDir, name: &str) -> Vec<Value> {
    let text = std::fs::read_to_string(directory.path.join(name)).unwrap_or_default();
    // A read can see a part of the line that is being written.
    let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n')).map(serde_json::from_str);
    lines.map(|line| line.expect("JSON")).collect()
}

fn with_log_file(more: &str) -> VenueOptions {
    let plan = plan();
    VenueOptions { more: format!("{}\n[log]\nfile = \"events.log\"\nformat = \"json\"\n{more}", plan.more), ..plan }
}

fn address(directory: &VenueDir) -> SocketAddr {
    wait_for("the log names the address", || {
        let listens = |entry: &Value| Some(listening(entry["event"].as_str()?)?.0);
        entries(directory, "events.log").iter().find_map(listens)
    })
}

/// Regression: with `serve | less`, the operator thread blocked until the reader continued, and so did
/// all admin commands, even the kill switch.
#[test]
fn a_log_reader_that_stalls_does_not_delay_the_venue() {
    let fixture = Fixture::formatted(with_log_file(""));
    let (_reader, out) = stalled();
    let (_other_reader, errors) = stalled();
    let serving = Serving::start(&fixture.directory, out, errors);
    let mut client = Raw::logged_in(address(&fixture.directory), &fixture.directory, 1, 1);
    for _ in 0..3 {
        serving.signal(Signal::HUP);
        good(&fixture.directory, &["halt", "AAPL"]);
        good(&fixture.directory, &["resume", "AAPL"]);
    }
    client.message(&bid(1));
    client.receive_for(b'A', 1);
    assert_eq!(serving.stop(), Some(0));
}

/// Returns whether an entry has all of these fields.
fn has(entry: &Value, fields: &[(&str, &str)]) -> bool {
    fields.iter().all(|(name, part)| {
        let value = &entry[*name];
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        text.contains(part)
    })
}

/// Regression: a day was closed by mistake and opened again, and no client could fetch the stream of its first session.
/// The log also omitted clients that fetched an earlier day or were refused it.
#[test]
fn fetch_of_earlier_session_is_logged() {
    let fixture = Fixture::formatted(with_log_file(""));
    let directory = &fixture.directory;
    let serving = Serving::start(directory, Stdio::null(), Stdio::null());
    let address = address(directory);
    let date = json(directory, &["show", "day"])["date"].to_string();
    good(directory, &["--yes", "close-day"]);
    good(directory, &["reopen-day"]);
    let ask = |number| {
        let mut login = directory.login(1, number).expect("a login");
        login.session[2..].copy_from_slice(date.as_bytes());
        let mut client = Raw::connect(address);
        client.send(&login_packet(&login));
        client.receive_until_closed()
    };
    let packets = ask(1);
    assert_eq!(packets.first(), Some(&Packet::Accepted(1)));
    assert_eq!(packets.last(), Some(&Packet::EndOfSession));
    assert_eq!(ask(1_000), [Packet::Rejected(b'S')]);
    let wanted: [&[(&str, &str)]; 2] = [
        &[("event", "earlier day"), ("user", "T1"), ("trading_session", &date)],
        &[("event", "login refused"), ("user", "T1")],
    ];
    for fields in wanted {
        wait_until(&format!("{fields:?}"), || {
            let entries = entries(directory, "events.log");
            entries.iter().any(|entry| has(entry, fields))
        });
    }
    assert_eq!(serving.stop(), Some(0));
}

#[test]
fn logs_client_operator_and_market_events() {
    let fixture = Fixture::formatted(with_log_file(""));
    let directory = &fixture.directory;
    let serving = Serving::start(directory, Stdio::null(), Stdio::null());
    let address = address(directory);
    Raw::logged_in(address, directory, 1, 1).hang_up();
    // Logins with control characters in the name, and far more of them than the log should show.
    let bad_login = |user: &[u8; 6]| {
        let mut client = Raw::connect(address);
        let login = [&user[..], b"WRONG     ", &[b' '; 10], &[b' '; 19], b"1"].concat();
        client.try_send(&typed(b'L', &login));
        client.next_packet()
    };
    let begun = Instant::now();
    assert_eq!(bad_login(b"T2    "), Packet::Rejected(b'A'));
    for _ in 0..150 {
        bad_login(b"X\x1b[2J\n");
    }
    good(directory, &["--note", "fat finger", "halt", "AAPL"]);
    let wanted: &[&[(&str, &str)]] = &[
        &[("event", "day opened")],
        &[("event", "logged in"), ("user", "T1"), ("address", "127.0.0.1:")],
        &[("event", "disconnected"), ("user", "T1"), ("reason", "client closed")],
        &[("event", "login refused"), ("user", "T2"), ("reason", "wrong password")],
        &[("event", "admin command executed"), ("command", "AAPL"), ("identity", "fat finger")],
        &[("event", "trading state"), ("symbol", "AAPL"), ("state", "halted")],
    ];
    for fields in wanted {
        wait_until(&format!("{fields:?}"), || entries(directory, "events.log").iter().any(|entry| has(entry, fields)));
    }
    let rejected_login = [("user", "X"), ("event", "refused")];
    let lines = entries(directory, "events.log");
    let lines = lines.iter().filter(|entry| has(entry, &rejected_login)).count();
    // The rate limit is a burst of 50 lines and then one per second, so the maximum depends on the
    // elapsed time.
    let most = 51 + begun.elapsed().as_secs() as usize;
    assert!((1..=most).contains(&lines), "{lines} lines for one unauthenticated client");
    let text = std::fs::read(directory.path.join("events.log")).expect("the log");
    assert!(!text.contains(&0x1b));
    // Renames the file, as logrotate does.
    let renamed = directory.path.join("events.log.1");
    std::fs::rename(directory.path.join("events.log"), renamed).expect("rename");
    serving.signal(Signal::USR1);
    wait_until("a new file", || directory.path.join("events.log").exists());
    let before = entries(directory, "events.log.1").len();
    good(directory, &["resume", "AAPL"]);
    wait_until("the new file is written", || {
        let resumed = [("event", "trading state"), ("state", "trading")];
        entries(directory, "events.log").iter().any(|entry| has(entry, &resumed))
    });
    assert_eq!(entries(directory, "events.log.1").len(), before);
    // SIGHUP, as from a closed terminal, does the same and nothing else.
    std::fs::remove_file(directory.path.join("events.log")).expect("remove");
    serving.signal(Signal::HUP);
    wait_until("a third file", || directory.path.join("events.log").exists());
    assert_eq!(serving.stop(), Some(0));
}

#[test]
fn rust_log_sets_the_level_by_target() {
    let fixture = Fixture::formatted(plan());
    let directory = &fixture.directory;
    let path = directory.config().with_extension("log");
    let child = Command::new(binary())
        .args(["serve", "--end-with-parent", "--config"])
        .arg(directory.config())
        .env("RUST_LOG", "lockstep_storage=debug,lockstep_events=warn")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(File::create(&path).expect("a file"))
        .spawn();
    let mut serving = Serving(child.expect("the binary runs"));
    let out = BufReader::new(serving.0.stdout.take().expect("a pipe"));
    let mut lines = out.lines().map(|line| line.expect("a line"));
    let address = lines.find_map(|line| listening(&line).map(|(address, _)| address));
    drop(Raw::logged_in(address.expect("an address"), directory, 1, 1));
    assert_eq!(serving.stop(), Some(0));
    let log = std::fs::read_to_string(&path).expect("the log");
    assert!(log.contains(" DEBUG recovery: log opened"), "{log}");
    assert!(!log.contains("file descriptor limit set"), "{log}");
    assert!(!log.contains("logged in"), "{log}");
}
