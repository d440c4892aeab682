//! The archive's manifest: its lines, and the parts in which they are stored.

use super::ArchiveError;
use crate::FORMAT_VERSION;
use crate::seal::{Hash, parse_hash};
use crate::segment::segment_name;
use crate::snapshot::snapshot_name;
use crate::storage::{Storage, StorageError, StorageFile, WriteMode, exists, remove_file};
use std::fmt;
use std::ops::Range;

/// Name of the manifest's first part in the archive directory.
pub const MANIFEST_NAME: &str = "archive.manifest";
const PREPARING_NAME: &str = "archive.manifest.preparing";
/// Lines of a full part, about 900 kB. Adding a file rewrites one part. The crate's tests have short parts, so that
/// their faults hit several.
const PART_LINES: usize = if cfg!(test) { 3 } else { 4096 };

/// The kind of an archived file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ArchiveKind {
    /// A log segment.
    Segment,
    /// A snapshot.
    Snapshot,
}

impl ArchiveKind {
    fn word(self) -> &'static str {
        match self {
            Self::Segment => "segment",
            Self::Snapshot => "snapshot",
        }
    }

    /// Name of the file in the journal directory.
    pub fn name(self, number: u64) -> String {
        match self {
            Self::Segment => segment_name(number),
            Self::Snapshot => snapshot_name(number),
        }
    }
}

/// One archived file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ArchiveEntry {
    /// Segment or snapshot.
    pub kind: ArchiveKind,
    /// Number of the segment, or index of the snapshot.
    pub number: u64,
    /// Bytes of the file in the journal directory.
    pub length: u64,
    /// SHA-256 of the original file.
    pub hash: Hash,
    /// Bytes of the compressed copy.
    pub stored_length: u64,
    /// SHA-256 of the compressed copy.
    pub stored_hash: Hash,
}

impl ArchiveEntry {
    /// Name of the file in the journal directory.
    pub fn name(&self) -> String {
        self.kind.name(self.number)
    }

    /// Name of the copy in the archive.
    pub fn stored_name(&self) -> String {
        stored_name(self.kind, self.number)
    }

    /// Parses a manifest line. Returns `None` if its syntax or CRC is invalid.
    pub fn parse(line: &str) -> Option<Self> {
        let words: Vec<&str> = without_crc(line)?.split(' ').collect();
        let [kind, number, "length", length, "sha256", hash, "stored", stored, "stored_sha256", stored_hash] =
            words[..]
        else {
            return None;
        };
        let kinds = [ArchiveKind::Segment, ArchiveKind::Snapshot];
        Some(Self {
            kind: kinds.into_iter().find(|known| known.word() == kind)?,
            number: number.parse().ok()?,
            length: length.parse().ok()?,
            hash: parse_hash(hash)?,
            stored_length: stored.parse().ok()?,
            stored_hash: parse_hash(stored_hash)?,
        })
    }
}

pub(super) fn stored_name(kind: ArchiveKind, number: u64) -> String {
    format!("{}.lz4", kind.name(number))
}

/// Formats the line of the manifest, without the line feed.
impl fmt::Display for ArchiveEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let content = format!(
            "{} {} length {} sha256 {} stored {} stored_sha256 {}",
            self.kind.word(),
            self.number,
            self.length,
            hex::encode(self.hash),
            self.stored_length,
            hex::encode(self.stored_hash)
        );
        f.write_str(&with_crc(&content))
    }
}

fn with_crc(content: &str) -> String {
    format!("{content} crc {:08x}", crc32c::crc32c(content.as_bytes()))
}

/// `None` if the line does not match its CRC.
fn without_crc(line: &str) -> Option<&str> {
    let (content, _) = line.rsplit_once(" crc ")?;
    (with_crc(content) == line).then_some(content)
}

/// The entries of all parts. An entry never moves to another part, and a part is never removed, so each change replaces
/// one file.
#[derive(Debug)]
pub(super) struct Manifest {
    entries: Vec<ArchiveEntry>,
    /// Where each part ends in `entries`. There is at least one, even before its file exists.
    ends: Vec<usize>,
}

impl Manifest {
    pub fn read<A: Storage>(storage: &A) -> Result<Self, ArchiveError> {
        let mut entries = Vec::new();
        let mut ends = Vec::new();
        while let Some(part) = read_part(storage, ends.len())? {
            entries.extend(part);
            ends.push(entries.len());
        }
        if exists(storage, &part_name(ends.len() + 1))? {
            let name = part_name(ends.len());
            return Err(ArchiveError::Manifest { name, line: 1 });
        }
        if ends.is_empty() {
            ends.push(0);
        }
        Ok(Self { entries, ends })
    }

    pub fn entries(&self) -> &[ArchiveEntry] {
        &self.entries
    }

    /// The index of a file in [`Self::entries`]. Recent files are found first.
    pub fn position(&self, kind: ArchiveKind, number: u64) -> Option<usize> {
        let is_match = |entry: &ArchiveEntry| entry.kind == kind && entry.number == number;
        self.entries.iter().rposition(is_match)
    }

    /// Reads the parts again in which another process may have added or changed this file. The caller holds the
    /// archive's lock.
    pub fn refresh<A: Storage>(&mut self, storage: &A, kind: ArchiveKind, number: u64) -> Result<(), ArchiveError> {
        let last = self.ends.len() - 1;
        let has_next = exists(storage, &part_name(last + 1))?;
        let own = self.position(kind, number).map(|at| self.part_of(at));
        for part in own.filter(|own| *own != last).into_iter().chain([last]) {
            match read_part(storage, part)? {
                Some(entries) if !has_next && (part != last || entries.len() < PART_LINES) => {
                    self.set(part, entries);
                }
                // Once per part. This also drops the entries that have expired meanwhile.
                _ => {
                    *self = Self::read(storage)?;
                    break;
                }
            }
        }
        Ok(())
    }

    /// Adds or replaces an entry, durably. Call it after [`Self::refresh`], under the same lock.
    pub fn insert<A: Storage>(&mut self, storage: &A, entry: ArchiveEntry) -> Result<(), ArchiveError> {
        let last = self.ends.len() - 1;
        let part = match self.position(entry.kind, entry.number) {
            Some(at) => self.part_of(at),
            None if self.range(last).len() < PART_LINES => last,
            None => {
                write_part(storage, last + 1, &[entry])?;
                self.entries.push(entry);
                self.ends.push(self.entries.len());
                return Ok(());
            }
        };
        let mut entries = self.entries[self.range(part)].to_vec();
        entries.retain(|known| (known.kind, known.number) != (entry.kind, entry.number));
        entries.push(entry);
        write_part(storage, part, &entries)?;
        self.set(part, entries);
        Ok(())
    }

    /// Removes the other entries, durably, from the oldest part on. Call it after [`Self::read`], under the same lock.
    pub fn retain<A: Storage>(
        &mut self,
        storage: &A,
        is_kept: impl Fn(&ArchiveEntry) -> bool,
    ) -> Result<(), ArchiveError> {
        for part in 0..self.ends.len() {
            let mut entries = self.entries[self.range(part)].to_vec();
            entries.retain(&is_kept);
            if entries.len() != self.range(part).len() {
                write_part(storage, part, &entries)?;
                self.set(part, entries);
            }
        }
        Ok(())
    }

    fn part_of(&self, position: usize) -> usize {
        self.ends.partition_point(|end| *end <= position)
    }

    fn range(&self, part: usize) -> Range<usize> {
        self.ends[..part].last().copied().unwrap_or(0)..self.ends[part]
    }

    fn set(&mut self, part: usize, entries: Vec<ArchiveEntry>) {
        let old = self.range(part);
        for end in &mut self.ends[part..] {
            *end = *end - old.len() + entries.len();
        }
        self.entries.splice(old, entries);
    }
}

fn part_name(part: usize) -> String {
    match part {
        0 => MANIFEST_NAME.to_owned(),
        _ => format!("{MANIFEST_NAME}.{part}"),
    }
}

/// `None` if the part does not exist.
fn read_part<A: Storage>(storage: &A, part: usize) -> Result<Option<Vec<ArchiveEntry>>, ArchiveError> {
    let name = part_name(part);
    let text = match storage.map(&name) {
        Err(StorageError::NotFound { .. }) => return Ok(None),
        other => other?.to_vec(),
    };
    let lines = text.split_inclusive(|byte| *byte == b'\n');
    let mut lines = lines.map(|line| str::from_utf8(line.strip_suffix(b"\n")?).ok());
    let damaged = |line| {
        let name = name.clone();
        ArchiveError::Manifest { name, line }
    };
    let version = |line| without_crc(line)?.strip_prefix("format ")?.parse().ok();
    let version: u32 = lines.next().flatten().and_then(version).ok_or_else(|| damaged(1))?;
    if version != u32::from(FORMAT_VERSION) {
        let path = format!("{}/{name}", storage.describe());
        return Err(StorageError::OtherFormat { path, version }.into());
    }
    let parse = |(number, line): (usize, Option<&str>)| {
        let entry = line.and_then(ArchiveEntry::parse);
        entry.ok_or_else(|| damaged(number))
    };
    let entries: Result<_, _> = (2..).zip(lines).map(parse).collect();
    entries.map(Some)
}

/// Replaces a part atomically. An append in place would let a misdirected write destroy earlier lines.
fn write_part<A: Storage>(storage: &A, part: usize, entries: &[ArchiveEntry]) -> Result<(), ArchiveError> {
    let name = part_name(part);
    let mut text = with_crc(&format!("format {FORMAT_VERSION}")) + "\n";
    text.extend(entries.iter().map(|entry| format!("{entry}\n")));
    remove_file(storage, PREPARING_NAME)?;
    let file = storage.create(PREPARING_NAME, WriteMode::Buffered)?;
    file.write_at(0, text.as_bytes())?;
    file.sync()?;
    drop(file);
    if storage.map(PREPARING_NAME)?[..] != *text.as_bytes() {
        return Err(ArchiveError::ReadBackMismatch { name });
    }
    storage.rename(PREPARING_NAME, &name)?;
    Ok(storage.sync_directory()?)
}
