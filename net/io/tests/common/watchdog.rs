//! One deadline for a whole test, which covers its blocking reads, joins, child processes and polling loops.

use std::io::Write;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

/// Far longer than the slowest test needs in a debug build on a loaded host.
const DEADLINE: Duration = Duration::from_secs(900);

/// Ends the process with the test's name unless the result is dropped in time. A blocked thread cannot be made to
/// panic.
#[must_use]
pub fn start() -> Sender<()> {
    let test = std::thread::current().name().unwrap_or("?").to_owned();
    let (guard, dropped) = channel();
    std::thread::spawn(move || {
        if dropped.recv_timeout(DEADLINE) == Err(RecvTimeoutError::Timeout) {
            // The test harness would capture `eprintln!`, and never print it.
            let _ = writeln!(std::io::stderr(), "test {test} did not end within {DEADLINE:?}");
            std::process::exit(101);
        }
    });
    guard
}
