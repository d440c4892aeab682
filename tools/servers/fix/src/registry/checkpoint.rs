//! A user's state as a file.
//!
//! ```text
//! lockstep-fix-state 2 CRC-32C-of-the-rest-in-hex \n  JSON: [mark, state] \n  the resend buffer's messages
//! lockstep-fix-state 1 CRC-32C-of-the-rest-in-hex \n  JSON: { "USER": [password hash, state], ... }  (0.2.0)
//! ```

use crate::bridge::UserState;
use lockstep_server_common::state_file;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

/// The point in a journal that a checkpoint stands for.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Mark {
    /// Rises each time the journal is emptied.
    pub generation: u64,
    pub offset: u64,
}

/// Replaces the file atomically and durably. Returns its size.
pub fn write(path: &Path, mark: Mark, state: &UserState) -> io::Result<u64> {
    let mut body = serde_json::to_vec(&(mark, state))?;
    body.push(b'\n');
    state.session.sent.write_messages(&mut body);
    state_file::replace(path, &[first_line(2, &body).as_bytes(), b"\n", &body].concat(), 0o600)?;
    Ok(body.len() as u64)
}

/// Reads a checkpoint. `None` if it is damaged or has another version.
pub fn decode(text: &[u8]) -> Option<(Mark, UserState)> {
    let (json, messages) = split_line(body(2, text)?)?;
    let (mark, mut state): (Mark, UserState) = serde_json::from_slice(json).ok()?;
    state.session.sent.read_messages(messages)?;
    Some((mark, state))
}

/// Reads the single state file of release 0.2.0, and returns each user's name and state.
pub fn decode_version_1(text: &[u8]) -> Option<Vec<(String, UserState)>> {
    #[derive(Deserialize)]
    struct State {
        orders: Orders,
    }
    /// Messages that were read but not reported yet.
    #[derive(Deserialize)]
    struct Orders {
        deferred: Vec<IgnoredAny>,
    }
    let json = body(1, text)?;
    let states: BTreeMap<String, (IgnoredAny, UserState)> = serde_json::from_slice(json).ok()?;
    let probes: BTreeMap<String, (IgnoredAny, State)> = serde_json::from_slice(json).ok()?;
    let mut imported = Vec::new();
    for (user, (_password_hash, mut state)) in states {
        let (_, probe) = probes.get(&user)?;
        if probe.orders.deferred.is_empty() {
            state.orders.handle_import();
        } else {
            // This release cannot report those messages, so the client must be told of a gap.
            state = UserState::lost();
        }
        imported.push((user, state));
    }
    Some(imported)
}

/// The bytes after the first line, if that line has this version and their checksum.
fn body(version: u8, text: &[u8]) -> Option<&[u8]> {
    let (line, body) = split_line(text)?;
    if line == first_line(version, body).as_bytes() { Some(body) } else { None }
}

fn split_line(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let end = text.iter().position(|byte| *byte == b'\n')?;
    Some((&text[..end], &text[end + 1..]))
}

fn first_line(version: u8, body: &[u8]) -> String {
    format!("lockstep-fix-state {version} {:08x}", crc32c::crc32c(body))
}
