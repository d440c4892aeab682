//! A killed process's connections close at once, even if another process still holds them.

use crate::support::environment::config_text;
use lockstep_config::{Config, journal_directory};
use lockstep_journal::directory::LOCK_NAME;
use lockstep_journal::storage::{DirectStorage, Storage};
use lockstep_node::refuse_second_start;
use lockstep_runtime::fatal::ExitCode;
use lockstep_runtime::process::quick_close;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const ADDRESS: &str = "LOCKSTEP_TEST_ADDRESS";
const TIMEOUT: Duration = Duration::from_secs(60);

#[track_caller]
fn wait_for<T>(what: &str, mut result: impl FnMut() -> Option<T>) -> T {
    let until = Instant::now() + TIMEOUT;
    loop {
        if let Some(result) = result() {
            return result;
        }
        assert!(Instant::now() < until, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// The next test runs this as a child process, and kills it.
#[test]
#[ignore = "the child process of the next test"]
fn a_process_to_be_killed() {
    let address = std::env::var(ADDRESS).unwrap();
    quick_close::start(Vec::new()).unwrap();
    let mut connection = TcpStream::connect(address).unwrap();
    // A second process holds the socket until the connection closes.
    let shared = OwnedFd::from(connection.try_clone().unwrap());
    let mut other = Command::new("cat");
    let other = other.stdin(Stdio::from(shared)).stdout(Stdio::null());
    let mut other = other.spawn().unwrap();
    connection.write_all(b"x").unwrap();
    other.wait().unwrap();
}

/// Regression: a killed leader was detected late. The kernel freed its memory first, and an
/// io_uring kept the client sockets open. Here another process holds the socket, and the connection
/// must still close.
#[test]
#[ignore = "depends on the host: kills a process"]
fn connections_of_killed_process_close_at_once() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let part = ["--exact", "quick_close::a_process_to_be_killed", "--ignored"];
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(part)
        .env(ADDRESS, listener.local_addr().unwrap().to_string())
        .spawn()
        .unwrap();
    listener.set_nonblocking(true).unwrap();
    let (mut connection, _) = wait_for("the child to connect", || listener.accept().ok());
    connection.set_read_timeout(Some(TIMEOUT)).unwrap();
    connection.read_exact(&mut [0]).unwrap();
    child.kill().unwrap();
    // It may also be a reset.
    let ended = connection.read(&mut [0]);
    let is_open = |e: &std::io::Error| e.kind() == std::io::ErrorKind::WouldBlock;
    assert!(!ended.as_ref().is_err_and(is_open), "{ended:?}");
    child.wait().unwrap();
}

/// Regression: a supervisor restarted a killed node at once. The `quick_close` process still held
/// the journal lock, and the start failed with exit code 12: "already running as" a dead process.
#[test]
#[ignore = "depends on the host: kills a process"]
fn startup_waits_only_for_lock_of_dead_process() {
    let data = tempfile::tempdir().unwrap();
    let mut config = Config::parse(&config_text(Ipv4Addr::LOCALHOST.into(), "")).unwrap();
    data.path().clone_into(&mut config.data.directory);
    let journal = journal_directory(&config);
    let storage = DirectStorage::create(&journal).unwrap();
    let hold = |process: u32| {
        let lock = storage.lock(LOCK_NAME).unwrap();
        std::fs::write(journal.join(LOCK_NAME), format!("{process}\n")).unwrap();
        lock
    };
    let mut live = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
    let process = live.id();
    // `spawn` can return before `exec` has set the child's name, and its arguments appear even
    // later.
    let name = || std::fs::read(format!("/proc/{process}/cmdline")).unwrap();
    wait_for("its name", || (name() == b"cat\0").then_some(()));
    let lock = hold(process);
    let refused = refuse_second_start(&config).unwrap_err();
    assert_eq!(refused.code, ExitCode::JournalLocked);
    assert!(refused.message.contains(&format!("process {process} (cat)")));
    drop(lock);

    // Killed but not reaped: the process is a zombie.
    live.kill().unwrap();
    let stat = || std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap();
    wait_for("the zombie", || stat().find(") Z"));
    let is_awaited = || {
        let lock = hold(process);
        let ending = std::thread::spawn(move || {
            std::thread::sleep(Duration::from_millis(100));
            drop(lock);
        });
        let started = refuse_second_start(&config);
        ending.join().unwrap();
        started.is_ok()
    };
    assert!(is_awaited());
    live.wait().unwrap();
    assert!(is_awaited(), "the process has been reaped");
}
