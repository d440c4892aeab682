//! Checks that clients never see a fork, across all histories of a run, including those ended by a
//! promotion or a power cut.

use crate::checks::auditor::Auditor;
use crate::invariant::{Invariant, Violation};
use crate::message::{Key, StreamMessage};
use lockstep_config::JOURNAL_DIRECTORY;
use lockstep_journal::LogTail;
use lockstep_journal::directory::read_meta;
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::recovery::cut_at;
use lockstep_journal::storage::{MemoryStorage, Storage};
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;

/// The first meaning of each key, from clients and from committed logs.
#[derive(Debug, Default)]
pub struct Meanings {
    first: BTreeMap<Key, u64>,
    /// The keys of a recovered node's uncommitted tail, which a lost leader may have replaced (decision 0054).
    exempt: BTreeSet<Key>,
    /// The streams in which an exempt message did get two contents, by trading session name and
    /// session.
    replaced: BTreeSet<([u8; 10], u32)>,
    /// Messages received since the last check. They are checked later because only the log shows
    /// which are exempt.
    received: Vec<StreamMessage>,
}

fn keys(message: &StreamMessage) -> impl Iterator<Item = (Key, u64)> + use<> {
    let key = Key::Message { name: message.name, session: message.session, number: message.number };
    [(key, message.fingerprint)].into_iter().chain(message.id)
}

impl Meanings {
    pub fn receive(&mut self, message: StreamMessage) {
        self.received.push(message);
    }

    /// Checks what the auditor has read and what clients have received since the last call.
    pub fn check(&mut self, auditor: &mut Auditor) -> Result<(), Violation> {
        let tail = auditor.take_fork_tail();
        self.exempt.extend(tail.iter().flat_map(keys).map(|(key, _)| key));
        let messages = [auditor.take_messages(), std::mem::take(&mut self.received)].concat();
        messages.iter().try_for_each(|message| self.check_one(message))
    }

    /// Whether the end of this stream differs from what a lost leader published.
    pub fn is_replaced(&self, name: [u8; 10], session: u32) -> bool {
        self.replaced.contains(&(name, session))
    }

    fn check_one(&mut self, message: &StreamMessage) -> Result<(), Violation> {
        let name = message.name;
        let session = message.session;
        let number = message.number;
        for (key, meaning) in keys(message) {
            if *self.first.entry(key).or_insert(meaning) == meaning {
                continue;
            }
            if self.exempt.contains(&key) {
                if matches!(key, Key::Message { .. }) {
                    self.replaced.insert((name, session));
                }
            } else {
                let what = match key {
                    Key::Message { .. } => "has two contents".to_owned(),
                    id => format!("gives {id:?} a second meaning"),
                };
                let name = String::from_utf8_lossy(&name);
                let what = format!("message {number} of session {session} in {} {what}", name.trim());
                return Err(Violation::new(Invariant::Streams, what));
            }
        }
        Ok(())
    }
}

/// What `journal repair --cut-at` does to a log that is damaged after a power cut.
pub fn cut_at_damage(disk: &MemoryStorage) -> Result<(), Box<dyn Error>> {
    let journal = disk.open_directory(JOURNAL_DIRECTORY)?;
    let meta = read_meta(&journal)?;
    let mut reader = JournalReader::new(journal.clone(), &meta, ReadOptions::ALL);
    while reader.next_batch()?.is_some() {}
    cut_at(&journal, &meta, &LogTail::EMPTY, reader.tail().position, 0)?;
    Ok(())
}
