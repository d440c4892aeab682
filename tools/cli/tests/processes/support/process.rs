//! Runs the binary and shell scripts.

use lockstep_venue_runner::child::{Running, WithDeadline};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::LazyLock;

/// The binary under test: the one that cargo has built for the tests, unless `LOCKSTEP_TEST_BINARY` has the absolute
/// path of another file named `lockstep`.
pub fn binary() -> &'static Path {
    static BINARY: LazyLock<PathBuf> = LazyLock::new(|| {
        let other = std::env::var_os("LOCKSTEP_TEST_BINARY");
        other.map_or(env!("CARGO_BIN_EXE_lockstep").into(), PathBuf::from)
    });
    &BINARY
}

/// Creates an executable shell script. A child process writes it: a descriptor of this process would leak into the
/// forks of other tests, and until they call `execve`, executing the script would fail with ETXTBSY.
#[track_caller]
pub fn write_script(path: &Path, body: &str) {
    let write = r#"printf '#!/bin/sh\n%s\n' "$1" > "$0" && chmod 755 "$0""#;
    succeed(Command::new("sh").args(["-c", write]).arg(path).arg(body));
}

pub fn run(arguments: &[&str]) -> Output {
    Command::new(binary()).args(arguments).output_in_time().expect("the binary runs")
}

/// A shell script in `directory`, with the binary in its path.
pub fn shell(script: &str, directory: &Path) -> Command {
    let bin = binary().parent().expect("a directory").display();
    let path = std::env::var("PATH").unwrap_or_default();
    let mut command = Command::new("bash");
    command.args(["-e", "-c", script]).current_dir(directory).env("PATH", format!("{bin}:{path}"));
    command
}

/// Runs a command that must succeed. Returns its standard output.
#[track_caller]
pub fn succeed(command: &mut Command) -> String {
    let output = command.output_in_time().expect("the command runs");
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    // The errors come first, because CI's summary has only the beginning of a panic.
    assert!(output.status.success(), "{errors}\n{command:?}\n{printed}");
    printed
}

/// Waits for a command that must succeed.
#[track_caller]
pub fn assert_succeeds(mut running: Running) {
    let output = running.finish().expect("an exit");
    assert!(output.status.success(), "{output:?}");
}

/// Returns a number from the environment, which can make a test run longer.
pub fn from_environment(name: &str, default: u64) -> u64 {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")),
        Err(_) => default,
    }
}
