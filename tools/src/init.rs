//! `lockstep init`: writes a complete first configuration with new passwords.

use crate::config_file::{ConfigFile, DEFAULT_PATHS};
use clap::Args;
use lockstep_api::config::{HashCost, hash_password};
use lockstep_journal::random_id;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_wire::soup::Password;
use std::fmt::Write as _;
use std::fs::OpenOptions;
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt;

/// The commented example of the documents. Its users all have the password `test-only`.
const EXAMPLE: &str = include_str!("../../docs/venue.toml");
/// The example's comment about its passwords, which is wrong for the copy.
const PASSWORD_COMMENT: &str =
    "# The password of both members is `test-only`. Replace it before anybody else can connect:
# `lockstep admin hash-password` reads one and prints its hash.
";
const NEW_COMMENT: &str =
    "# Only hashes of passwords stand here. `lockstep admin hash-password` reads a password and prints its hash.
";
const CALENDAR_COMMENT: &str =
    "# When the venue trades. Times of day are those of the clocks in this zone.
";
/// Replaces the example's calendar, because people try a venue at any time of day.
const NEW_CALENDAR_COMMENT: &str = "# When the venue trades. Without these lines: at any hour, each day from midnight to midnight UTC.
";
/// Letters that cannot be confused with each other. Case does not matter in a password.
const LETTERS: &[u8; 32] = b"abcdefghjkmnpqrstuvwxyz23456789x";
const PASSWORD_LENGTH: usize = 10;

#[derive(Args)]
pub struct InitArguments {
    #[command(flatten)]
    config: ConfigFile,
}

pub fn run(arguments: &InitArguments) -> Result<(), Fatal> {
    let (text, passwords) = configuration()?;
    let path = arguments.config.named().unwrap_or(DEFAULT_PATHS[0].into());
    // Only the owner may read the hashes.
    let mut options = OpenOptions::new();
    let file = options.write(true).create_new(true).mode(0o600).open(&path);
    let written = file.and_then(|mut file| file.write_all(text.as_bytes()));
    written.map_err(|e| {
        let advice = match e.kind() {
            ErrorKind::AlreadyExists => "name a file that does not exist yet with --config FILE",
            ErrorKind::NotFound => "create its directory first",
            _ => "name a file that you may write",
        };
        let what = format!("{}: {e}; {advice}", path.display());
        Fatal::new(ExitCode::Usage, what)
    })?;
    let mut said = format!(
        "wrote {}\n\nusers and their passwords (shown only now):\n",
        path.display()
    );
    for (user, password) in passwords {
        let _ = writeln!(said, "  {user}  {password}");
    }
    let file = path.display();
    let _ = write!(
        said,
        "\nnext:\n  lockstep format --config {file}    # makes the journal, once\n  lockstep serve --config {file}     # runs the venue\n"
    );
    crate::output::print(&said)
}

/// The example with a new password for each user, and these passwords.
fn configuration() -> Result<(String, Vec<(String, String)>), Fatal> {
    let failed = |what: String| Fatal::new(ExitCode::Setup, what);
    let mut text = String::with_capacity(EXAMPLE.len());
    let mut passwords = Vec::new();
    let mut user = String::new();
    let mut section = "";
    let example = EXAMPLE
        .replace(PASSWORD_COMMENT, NEW_COMMENT)
        .replace(CALENDAR_COMMENT, NEW_CALENDAR_COMMENT);
    for line in example.lines() {
        if line.starts_with('[') {
            section = line;
        }
        if section == "[day]" && line.contains('=') {
            let _ = writeln!(text, "#{line}");
            continue;
        }
        if let Some(name) = line.strip_prefix("user = ") {
            user = name.trim_matches('"').to_owned();
        }
        if line.starts_with("password_argon2id = ") {
            let random = random_id().map_err(|e| failed(format!("random numbers: {e}")))?;
            let letter = |byte: &u8| char::from(LETTERS[usize::from(byte % 32)]);
            let chosen: String = random.iter().take(PASSWORD_LENGTH).map(letter).collect();
            let password = Password::new(&chosen).map_err(|e| failed(e.to_string()))?;
            let hash = hash_password(&password, HashCost::DEFAULT).map_err(failed)?;
            let _ = writeln!(text, "password_argon2id = \"{hash}\"");
            passwords.push((user.clone(), chosen));
        } else {
            let _ = writeln!(text, "{line}");
        }
    }
    Ok((text, passwords))
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_api::config::Config;

    const MINIMAL: &str = "[data]\ndirectory = \"d\"\n[network]\nlisten = \"127.0.0.1:0\"";

    #[test]
    fn each_file_is_a_configuration_with_passwords_of_its_own() {
        let (text, passwords) = configuration().unwrap();
        let config = Config::parse(&text).unwrap();
        assert_eq!(config.sessions.len(), passwords.len());
        assert!(!text.contains("test-only"), "{text}");
        assert!(text.contains(NEW_CALENDAR_COMMENT) && text.contains(NEW_COMMENT));
        assert_eq!(
            config.day,
            Config::parse(MINIMAL).unwrap().day,
            "open at any hour"
        );
        let mut all: Vec<_> = passwords
            .into_iter()
            .map(|(_, password)| password)
            .collect();
        all.extend(configuration().unwrap().1.into_iter().map(|(_, p)| p));
        let count = all.len();
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), count, "a password came twice");
    }
}
