//! Commands whose reader closes the pipe early, and commands whose output device is full.
//!
//! Regression: `lockstep doctor | head -3` ended with a panic and a backtrace. And output written to a
//! full disk was lost, with exit code 0.

use crate::support::fixture::stopped;
use lockstep_venue_runner::child::{Running, WithDeadline};
use std::fs::{self, OpenOptions};
use std::process::{Command, Output, Stdio};
use tempfile::TempDir;

const COMMANDS: &[&[&str]] = &[
    &["journal", "inspect", "{dir}", "--show=records"],
    &["journal", "inspect", "{dir}"],
    &["journal", "verify", "{dir}"],
    &["journal", "replay", "{dir}", "--show=orders"],
    &["journal", "trace", "{dir}", "1:1"],
    &["journal", "diff", "{dir}", "{dir}"],
    &["snapshot", "list", "{dir}"],
    &["doctor"],
    &["doctor", "--json"],
    &["bench", "replay", "--help"],
];

fn run(directory: &str, arguments: &[&str], stdout: Stdio) -> Output {
    let arguments = arguments.iter().map(|a| a.replace("{dir}", directory));
    let running = Running::spawn(
        Command::new(env!("CARGO_BIN_EXE_lockstep"))
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(stdout)
            .stderr(Stdio::piped()),
    );
    running.unwrap().finish().unwrap()
}

#[test]
fn closed_pipe_ends_every_command_quietly() {
    let fixture = stopped();
    let directory = fixture.directory.path().to_str().unwrap();
    for arguments in COMMANDS {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let output = run(directory, arguments, writer.into());
        let err = String::from_utf8_lossy(&output.stderr);
        // `doctor` exits with 1 if it finds problems on this host.
        let expected = if arguments[0] == "doctor" { 0..=1 } else { 0..=0 };
        let code = output.status.code().unwrap_or(-1);
        assert!(expected.contains(&code), "{arguments:?}: {code} {err}");
        assert!(!err.contains("panic") && !err.contains("pipe"), "{arguments:?}: {err}");
    }
}

#[test]
fn unwritable_output_is_an_error() {
    let fixture = stopped();
    let directory = fixture.directory.path().to_str().unwrap();
    for arguments in COMMANDS.iter().filter(|a| !a.contains(&"--help")) {
        let full = OpenOptions::new().write(true).open("/dev/full").unwrap();
        let output = run(directory, arguments, full.into());
        let err = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(14), "{arguments:?}: {err}");
        assert!(err.contains("cannot write standard output"), "{arguments:?}: {err}");
    }
}

/// Regression: the disk filled up during an export. The incomplete file had its final name and was
/// mistaken for a complete one. Now no file is left, and the error names the file. A file size
/// limit stands in for the full disk.
#[test]
fn failed_export_leaves_no_file() {
    let fixture = stopped();
    for format in ["csv", "parquet", "itch"] {
        let directory = TempDir::new().unwrap();
        let script = "trap '' XFSZ; ulimit -f 8; exec \"$0\" \"$@\"";
        let output = Command::new("sh")
            .args(["-c", script, env!("CARGO_BIN_EXE_lockstep")])
            .args(["journal", "export", "--format", format, "--out"])
            .args([directory.path(), fixture.directory.path()])
            .output_in_time()
            .unwrap();
        let err = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(15), "{format}: {err}");
        assert!(err.contains(".partial: File too large"), "{format}: {err}");
        let left: Vec<_> = fs::read_dir(directory.path()).unwrap().collect();
        assert!(left.is_empty(), "{format}: {left:?}");
    }
}
