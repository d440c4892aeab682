//! Checks that clients never see a fork, over all histories of a run: also those that a promotion or a power cut has ended.

use crate::auditor::Told;
use crate::rule::{Broken, Rule};
use lockstep_journal::folder::read_meta;
use lockstep_journal::recovery::{Decides, RecoveryError, RecoveryOptions, cut_at, recover};
use lockstep_journal::storage::{MemoryStorage, Storage};
use lockstep_journal::{BootId, LogTail};
use lockstep_node::config::JOURNAL_FOLDER;
use std::collections::BTreeMap;
use std::error::Error;

/// Something that the venue must give only one meaning.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Key {
    Message {
        name: [u8; 10],
        session: u32,
        number: u64,
    },
    OrderReference(u64),
    MatchNumber(u64),
}

/// The first meaning of each key, from clients and from committed logs.
#[derive(Debug, Default)]
pub struct Meanings(BTreeMap<Key, u64>);

impl Meanings {
    pub fn check(&mut self, told: &Told) -> Result<(), Broken> {
        let (name, session, number) = (told.name, told.session, told.number);
        let message = Key::Message {
            name,
            session,
            number,
        };
        for (key, meaning) in [(message, told.fingerprint)].into_iter().chain(told.id) {
            if *self.0.entry(key).or_insert(meaning) != meaning {
                let what = match key {
                    Key::Message { .. } => "has two contents".to_owned(),
                    id => format!("gives {id:?} a second meaning"),
                };
                let name = String::from_utf8_lossy(&name);
                let what = format!(
                    "message {number} of session {session} in {} {what}",
                    name.trim()
                );
                return Err(Broken::new(Rule::Streams, what));
            }
        }
        Ok(())
    }
}

/// What `journal repair --cut-at` does to a single node's log that is damaged after a power cut.
pub fn cut_at_damage(disk: &MemoryStorage) -> Result<(), Box<dyn Error>> {
    let journal = disk.open_folder(JOURNAL_FOLDER)?;
    let meta = read_meta(&journal)?;
    let options = RecoveryOptions {
        from: LogTail::EMPTY,
        witness_index: 0,
        decides: Decides::Alone,
        held_sequence: u64::MAX,
        boot_id: BootId::ZERO,
        log_buffer: None,
    };
    let Err(RecoveryError::Damaged(damage)) = recover(&journal, &meta, &options) else {
        return Err("no batch is damaged".into());
    };
    cut_at(&journal, &meta, &LogTail::EMPTY, damage.position, 0)?;
    Ok(())
}
