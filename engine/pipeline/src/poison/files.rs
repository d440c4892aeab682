//! The two text files about poison records in the journal directory (`docs/reference/journal-format.md`,
//! "Poison records").

use crate::journal::storage_fatal;
use hex::FromHex;
use lockstep_journal::directory::SKIPPED_NAME;
use lockstep_journal::storage::{Storage, StorageError, remove_file, replace_file};
use lockstep_journal::{BootId, Checksum};
use lockstep_runtime::fatal::{ExitCode, Fatal};

/// The record whose application aborted the last run.
pub const POISON_NAME: &str = "poison.record";

/// The contents of [`POISON_NAME`], written by the panic hook.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Poison {
    pub sequence: u64,
    /// Identifies the binary (`Platform::binary_hash`). A different binary may not have the bug.
    pub binary_hash: [u8; 16],
    /// After a reboot, the log may have lost the record.
    pub boot: BootId,
    /// The panic message.
    pub why: String,
}

/// A record that an operator has skipped.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Skip {
    pub sequence: u64,
    /// Sequence of the `SkipRecord` that logs the decision; 0 = not logged yet.
    pub logged: u64,
    /// The operator's identity and reason.
    pub by: String,
}

impl Poison {
    fn encode(&self) -> String {
        let binary_hash = hex::encode(self.binary_hash);
        let boot = hex::encode(self.boot.0);
        let sequence = self.sequence;
        let why = self.why.trim_end();
        format!("record {sequence} program {binary_hash} boot {boot}\n{why}\n")
    }

    fn parse(text: &str) -> Option<Self> {
        let (head, why) = text.split_once('\n')?;
        let words: Vec<_> = head.split(' ').collect();
        let ["record", sequence, "program", binary_hash, "boot", boot] = words[..] else {
            return None;
        };
        Some(Self {
            sequence: sequence.parse().ok().filter(|sequence| *sequence != 0)?,
            binary_hash: FromHex::from_hex(binary_hash).ok()?,
            boot: BootId(FromHex::from_hex(boot).ok()?),
            why: why.trim_end().to_owned(),
        })
    }
}

impl Skip {
    fn encode(&self) -> String {
        let by = self.by.replace(char::is_control, " ");
        let line = format!("record {} logged {} by {by}", self.sequence, self.logged);
        format!("{line} crc {:08x}\n", crc32(&line))
    }

    fn parse(line: &str) -> Option<Self> {
        let (line, crc) = line.rsplit_once(" crc ")?;
        if u32::from_str_radix(crc, 16).ok()? != crc32(line) {
            return None;
        }
        let (head, by) = line.split_once(" by ")?;
        let words: Vec<_> = head.split(' ').collect();
        let ["record", sequence, "logged", logged] = words[..] else {
            return None;
        };
        Some(Self { sequence: sequence.parse().ok()?, logged: logged.parse().ok()?, by: by.to_owned() })
    }
}

fn crc32(text: &str) -> u32 {
    let [a, b, c, d, ..] = Checksum::of(text.as_bytes()).0;
    u32::from_le_bytes([a, b, c, d])
}

fn read<S: Storage>(journal: &S, name: &str) -> Result<Option<String>, StorageError> {
    match journal.map(name) {
        Err(StorageError::NotFound { .. }) => Ok(None),
        bytes => Ok(Some(String::from_utf8_lossy(&bytes?).into_owned())),
    }
}

/// The panic hook calls this, before the process aborts.
pub fn write_poison<S: Storage>(journal: &S, poison: &Poison) -> Result<(), StorageError> {
    replace_file(journal, POISON_NAME, poison.encode().as_bytes())
}

/// `None` if no record aborted the last run. A damaged file is ignored: if the record is still in
/// the log, the next abort rewrites the file.
pub fn read_poison<S: Storage>(journal: &S) -> Result<Option<Poison>, StorageError> {
    let text = read(journal, POISON_NAME)?;
    Ok(text.and_then(|text| Poison::parse(&text)))
}

/// Removes the file once the record is resolved.
pub fn remove_poison<S: Storage>(journal: &S) -> Result<(), StorageError> {
    remove_file(journal, POISON_NAME)?;
    journal.sync_directory()
}

/// The skipped records, in ascending order.
pub fn read_skips<S: Storage>(journal: &S) -> Result<Vec<Skip>, Fatal> {
    let text = read(journal, SKIPPED_NAME).map_err(|e| storage_fatal(&e))?;
    let text = text.unwrap_or_default();
    let damaged = || {
        let what = format!(
            "{}/{SKIPPED_NAME} is damaged: copy it from another node or from a backup, or remove it; then the node aborts \
             once at each skipped record, and finds the operator's decision in the log",
            journal.describe()
        );
        Fatal::new(ExitCode::JournalDamaged, what)
    };
    let skips = text.lines().map(|line| Skip::parse(line).ok_or_else(damaged));
    let mut skips = skips.collect::<Result<Vec<_>, _>>()?;
    skips.sort_by_key(|skip| skip.sequence);
    Ok(skips)
}

fn write_skips<S: Storage>(journal: &S, skips: &[Skip]) -> Result<(), Fatal> {
    let text: String = skips.iter().map(Skip::encode).collect();
    replace_file(journal, SKIPPED_NAME, text.as_bytes()).map_err(|e| storage_fatal(&e))
}

/// Persists a decision for all later replays. It is durable when this returns.
pub fn add_skip<S: Storage>(journal: &S, skip: &Skip) -> Result<(), Fatal> {
    let mut skips = read_skips(journal)?;
    skips.retain(|known| known.sequence != skip.sequence);
    skips.push(skip.clone());
    write_skips(journal, &skips)
}

/// Forgets what the log had after the record `sequence`, where it was cut. Later records will reuse those sequences.
pub fn cut_skips<S: Storage>(journal: &S, sequence: u64) -> Result<(), Fatal> {
    let mut skips = read_skips(journal)?;
    if skips.is_empty() {
        return Ok(());
    }
    skips.retain(|skip| skip.sequence <= sequence);
    skips.iter_mut().filter(|skip| skip.logged > sequence).for_each(|skip| skip.logged = 0);
    write_skips(journal, &skips)
}

/// Records that decisions are in the log. Each pair holds the sequences of the skipped record and
/// of its `SkipRecord`.
pub fn mark_logged<S: Storage>(journal: &S, logged: &[(u64, u64)]) -> Result<(), Fatal> {
    let mut skips = read_skips(journal)?;
    for skip in &mut skips {
        let found = logged.iter().find(|(sequence, _)| *sequence == skip.sequence);
        skip.logged = found.map_or(skip.logged, |(_, by)| *by);
    }
    write_skips(journal, &skips)
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_journal::storage::MemoryStorage;

    #[test]
    fn poison_and_skip_files_round_trip() {
        let journal = MemoryStorage::new();
        assert_eq!(read_poison(&journal).unwrap(), None);
        assert!(read_skips(&journal).unwrap().is_empty());
        let poison = Poison {
            sequence: 1234,
            binary_hash: [0xA5; 16],
            boot: BootId([7; 16]),
            why: "thread engine panicked at book.rs:7:\nindex out of bounds".to_owned(),
        };
        write_poison(&journal, &poison).unwrap();
        assert_eq!(read_poison(&journal).unwrap(), Some(poison));
        remove_poison(&journal).unwrap();
        assert_eq!(read_poison(&journal).unwrap(), None);

        let skip = |sequence, by: &str| Skip { sequence, logged: 0, by: by.to_owned() };
        add_skip(&journal, &skip(20, "uid 7 pid 8: by chance\nrecord 9")).unwrap();
        add_skip(&journal, &skip(10, "operator")).unwrap();
        mark_logged(&journal, &[(10, 31)]).unwrap();
        let skips = read_skips(&journal).unwrap();
        let logged = |skip: &Skip| (skip.sequence, skip.logged);
        assert_eq!(skips.iter().map(logged).collect::<Vec<_>>(), [(10, 31), (20, 0)]);
        assert_eq!(skips[1].by, "uid 7 pid 8: by chance record 9");
    }

    #[test]
    fn rejects_damaged_skip_list() {
        let journal = MemoryStorage::new();
        let damaged = b"record 7 logged 8 by x crc 00000000\n";
        replace_file(&journal, SKIPPED_NAME, damaged).unwrap();
        let fatal = read_skips(&journal).expect_err("refused");
        assert_eq!(fatal.code, ExitCode::JournalDamaged);
    }
}
