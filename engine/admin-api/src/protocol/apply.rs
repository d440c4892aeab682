//! The arguments and replies of the commands that apply and export a definition file.

use super::ENTRIES_MAX;
use crate::protocol::{Change, ChangeKind};
use clap::Args;
use lockstep_config::Secret;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The maximum length of a definition file, in bytes.
pub const DEFINITION_LENGTH_MAX: usize = 64 << 20;
/// The text that one request carries, in bytes. JSON escapes at most double the length of valid TOML.
const TEXT_LENGTH_MAX: usize = 24 << 10;
const _: () = assert!(2 * TEXT_LENGTH_MAX + 8192 <= crate::frame::REQUEST_LENGTH_MAX);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ApplyDefinition {
    /// The file's name, for error messages.
    pub file: String,
    /// The file's TOML. For one that does not fit into a request, specify `upload` instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<Secret>,
    /// The `sha256` under which the file was uploaded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upload: Option<String>,
    /// Retire the instruments that the file omits, and remove the passwords of the sessions that it omits.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub prune: bool,
    /// Only report the difference.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// Apply the changes only if the venue still has this revision, as reported by a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// Apply the changes only if they still have this `digest`, as reported by a dry run. Unlike `revision`, it
    /// tolerates unrelated changes of the venue, such as sign-ups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct UploadDefinition {
    /// SHA-256 of the whole file, in lower-case hexadecimal.
    pub sha256: String,
    /// The number of bytes before this piece. Send the pieces in order.
    pub offset: u32,
    /// A piece of the file.
    pub text: Secret,
}

impl ApplyDefinition {
    /// A request that applies `text`, and the uploads that must precede it.
    pub fn new(file: &str, text: &str) -> (Self, Vec<UploadDefinition>) {
        let is_inline = text.len() <= TEXT_LENGTH_MAX;
        let request = Self {
            file: file.to_owned(),
            text: is_inline.then(|| text.to_owned().into()),
            upload: (!is_inline).then(|| upload_name(text)),
            prune: false,
            dry_run: false,
            revision: None,
            digest: None,
        };
        let mut uploads = Vec::new();
        let mut offset = 0;
        while offset < text.len()
            && let Some(sha256) = request.upload.clone()
        {
            let end = text.floor_char_boundary(offset + TEXT_LENGTH_MAX);
            uploads.push(UploadDefinition { sha256, offset: offset as u32, text: text[offset..end].to_owned().into() });
            offset = end;
        }
        (request, uploads)
    }
}

/// The `sha256` of an upload with this text.
pub fn upload_name(text: &str) -> String {
    hex::encode(Sha256::digest(text))
}

/// The difference between a file and the venue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Difference {
    /// The revision that was compared: the sequence of the last record that changed the venue's definition.
    pub revision: u64,
    /// At most 1,000 changes. If there are more, removals are listed first and additions last.
    pub changes: Vec<Change>,
    /// The number of additions, listed or not.
    pub added: u32,
    /// The number of changed entries and sections, listed or not.
    pub changed: u32,
    /// The number of removals, listed or not.
    pub removed: u32,
    /// A hash of all changes, listed or not, without the ids of additions. Release 0.3.0 omits it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
}

impl Difference {
    pub fn new<'a>(revision: u64, changes: impl Iterator<Item = &'a Change>) -> Self {
        let mut changes: Vec<_> = changes.collect();
        if changes.len() > ENTRIES_MAX {
            changes.sort_by_key(|change| change.kind);
        }
        let count = |kind| changes.iter().filter(|it| it.kind == kind).count() as u32;
        Self {
            revision,
            digest: Some(digest_of(&changes)),
            added: count(ChangeKind::Add),
            changed: count(ChangeKind::Change),
            removed: count(ChangeKind::Remove),
            changes: changes.into_iter().take(ENTRIES_MAX).cloned().collect(),
        }
    }

    /// The number of changes, listed or not.
    pub fn count(&self) -> u32 {
        self.added + self.changed + self.removed
    }
}

fn digest_of(changes: &[&Change]) -> String {
    let mut hash = Sha256::new();
    for Change { kind, section, name, id, fields } in changes {
        // The id of an addition is left out, because every concurrent sign-up changes the next free id.
        let id = if *kind == ChangeKind::Add { None } else { *id };
        hash.update(serde_json::to_vec(&(kind, section, name, id, fields)).expect("JSON can express a change"));
    }
    hex::encode(hash.finalize())
}

/// The venue's definition as a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ExportedDefinition {
    /// The sequence of the last record that changed the definition. Pages of different revisions do not fit together.
    pub revision: u64,
    /// TOML without password hashes; at most 1 MiB in each page.
    pub text: String,
    /// Set when pages of different revisions were joined.
    #[serde(skip)]
    pub is_torn: bool,
}
