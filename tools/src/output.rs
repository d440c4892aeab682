//! Standard output and standard error of all commands.
//!
//! If the reader of a pipe has stopped (`… | head`), the command ends quietly and with success. If the disk is full,
//! that is reported as an error. The macros `println!` and `eprintln!` would panic in both cases, so clippy forbids
//! them in the binary (`main.rs`).

use lockstep_runtime::fatal::{ExitCode, Fatal};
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

/// Converts the result of writing to standard output. If the reader of a pipe has gone, this is success.
pub fn printed(result: io::Result<()>) -> Result<(), Fatal> {
    match result {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            let what = format!("cannot write standard output: {error}");
            Err(Fatal::new(write_code(&error), what))
        }
        _ => Ok(()),
    }
}

/// Prints a command's whole answer.
pub fn print(text: &str) -> Result<(), Fatal> {
    let mut out = io::stdout().lock();
    printed(out.write_all(text.as_bytes()).and_then(|()| out.flush()))
}

/// Reports which directory a destructive command is about to modify. The operator may not have typed it.
pub fn announce_target(directory: &Path) {
    let absolute = std::path::absolute(directory).unwrap_or_else(|_| directory.to_owned());
    complain(format_args!("lockstep: acting on {}", absolute.display()));
}

/// Prints a line on standard error. If this fails, nobody can be told.
pub fn complain(line: impl Display) {
    let _ = writeln!(io::stderr().lock(), "{line}");
}
