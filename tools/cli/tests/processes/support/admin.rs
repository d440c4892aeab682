//! Runs `lockstep admin`, and reads from the admin socket.

use crate::support::process::run;
use crate::support::wait::TIMEOUT;
use crate::venue::VenueDir;
use serde_json::Value;
use std::io::{self, Read};
use std::os::unix::net::UnixStream;
use std::process::Output;

pub fn read_frame(stream: &mut UnixStream) -> io::Result<Vec<u8>> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut content = vec![0; u32::from_le_bytes(length) as usize];
    stream.read_exact(&mut content)?;
    Ok([&length[..], &content].concat())
}

/// Runs `lockstep admin --config … ARGUMENTS`.
pub fn admin(directory: &VenueDir, arguments: &[&str]) -> Output {
    let config = directory.config();
    let mut all = vec!["admin", "--config", config.to_str().expect("UTF-8")];
    all.extend(arguments);
    run(&all)
}

/// Runs a command that must succeed, and returns its standard output.
#[track_caller]
pub fn good(directory: &VenueDir, arguments: &[&str]) -> String {
    let output = admin(directory, arguments);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{arguments:?}: {error}");
    String::from_utf8(output.stdout).expect("UTF-8")
}

/// Runs `admin apply` with the venue's configuration file, which must succeed, and returns its standard output.
#[track_caller]
pub fn apply(directory: &VenueDir, flags: &[&str]) -> String {
    let config = directory.config();
    let command = ["apply", config.to_str().expect("UTF-8")];
    good(directory, &[&command, flags].concat())
}

#[track_caller]
pub fn json(directory: &VenueDir, arguments: &[&str]) -> Value {
    let mut all = vec!["--json"];
    all.extend(arguments);
    serde_json::from_str(&good(directory, &all)).expect("JSON")
}

#[track_caller]
pub fn bad(directory: &VenueDir, arguments: &[&str], code: i32, names: &str) {
    let output = admin(directory, arguments);
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(code), "{arguments:?}: {error}");
    assert!(error.contains(names), "{error} should name {names:?}");
}
