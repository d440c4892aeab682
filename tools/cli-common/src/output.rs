//! Standard output and standard error of all commands.
//!
//! On a broken pipe (`… | head`), the command exits silently with success. A full disk is reported
//! as an error. `println!` and `eprintln!` would panic in both cases, so clippy forbids them in the
//! crates of the command line.

use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::escaped;
use std::fmt::Display;
use std::io::{self, Write};
use std::path::Path;

/// The exit code for a failed write.
pub fn write_code(error: &io::Error) -> ExitCode {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => ExitCode::DiskFull,
        _ => ExitCode::Io,
    }
}

/// Converts the result of a write to standard output. A broken pipe counts as success.
pub fn printed(result: io::Result<()>) -> Result<(), Fatal> {
    match result {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            let message = format!("cannot write standard output: {error}");
            Err(Fatal::new(write_code(&error), message))
        }
        _ => Ok(()),
    }
}

/// Prints a command's whole output.
pub fn print(text: &str) -> Result<(), Fatal> {
    let mut out = io::stdout().lock();
    printed(out.write_all(text.as_bytes()).and_then(|()| out.flush()))
}

/// Reports which directory a destructive command is about to modify. The operator may not have typed it.
pub fn announce_target(directory: &Path) {
    let absolute = std::path::absolute(directory).unwrap_or_else(|_| directory.to_owned());
    print_error(format_args!("lockstep: acting on {}", absolute.display()));
}

/// Prints a line on standard error. A failure is ignored, because it cannot be reported.
pub fn print_error(line: impl Display) {
    let _ = writeln!(io::stderr().lock(), "{line}");
}

/// A path that is safe to print.
pub fn shown(path: &Path) -> String {
    escaped(&path.display().to_string()).into_owned()
}

/// `1 order`, `2 orders`.
pub fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
