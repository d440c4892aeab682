//! Reads a session's password from the operator, and hashes it for `lockstep admin hash-password`.

use lockstep_config::{HashCost, hash_password};
use lockstep_journal::random_id;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_wire::soup::Password;
use std::io::{BufRead, IsTerminal};

const PROMPT: &str = "password (up to 10 characters, case-insensitive): ";
/// Characters that are hard to confuse. Passwords are case-insensitive.
const LETTERS: &[u8; 32] = b"abcdefghjkmnpqrstuvwxyz23456789x";
const LENGTH: usize = 10;

/// Returns a random password, and its hash as a PHC string.
pub fn generate() -> Result<(String, String), Fatal> {
    let text = random()?;
    let hash = hash_password(&Password::new(&text).map_err(invalid)?, HashCost::DEFAULT).map_err(invalid)?;
    Ok((text, hash))
}

/// A password with 50 random bits.
pub fn random() -> Result<String, Fatal> {
    let bytes = random_id().map_err(|e| Fatal::new(ExitCode::Setup, format!("random numbers: {e}")))?;
    Ok(bytes.iter().take(LENGTH).map(|byte| char::from(LETTERS[usize::from(byte % 32)])).collect())
}

pub fn print_hash() -> Result<(), Fatal> {
    crate::output::print(&format!("{}\n", read_and_hash()?))
}

/// Reads a password, and returns its hash as a PHC string.
pub fn read_and_hash() -> Result<String, Fatal> {
    hash_password(&read()?, HashCost::DEFAULT).map_err(invalid)
}

pub fn invalid(why: impl std::fmt::Display) -> Fatal {
    Fatal::new(ExitCode::Usage, format!("password: {why}"))
}

/// Reads a password from the terminal or from standard input.
pub fn read() -> Result<Password, Fatal> {
    // With spare capacity, because a reallocation would leave a copy.
    let mut line = zeroize::Zeroizing::new(String::with_capacity(256));
    let read = if std::io::stdin().is_terminal() {
        // Read without echo.
        rpassword::prompt_password(PROMPT).map(|typed| line = typed.into())
    } else {
        std::io::stdin().lock().read_line(&mut line).map(|_| ())
    };
    read.map_err(|e| Fatal::new(ExitCode::Io, format!("password: {e}")))?;
    Password::new(line.trim_end_matches(['\r', '\n'])).map_err(invalid)
}
