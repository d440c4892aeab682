//! Holds the audit entry of a cluster command until a leader can write it to the log.
//!
//! `cluster recover` is given while no node leads, and any node may win the election that follows. So the node that
//! accepts the command sends its audit entry to its peers, and the first leader that starts to serve writes it
//! (decision 0061). So does a leader that transfers leadership while its log buffer is full.

use lockstep_record::Term;
use std::sync::{Mutex, MutexGuard};

/// Bytes of an entry in one control message.
pub const FRAGMENT_LENGTH: usize = 56;
/// Enough for an identity with its note, and a command.
const FRAGMENTS_MAX: usize = 8;

/// A cluster command and the identity that issued it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AuditEntry {
    /// The node that received it.
    pub node: u64,
    pub command: String,
    pub identity: String,
}

/// A part of the text `command \n identity \0`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fragment {
    pub index: u8,
    /// The term of the last batch in the sender's log, which is the longest one.
    pub last_term: u32,
    pub bytes: [u8; FRAGMENT_LENGTH],
}

/// Shared by the control thread and consensus. Neither uses it while orders are served.
#[derive(Debug, Default)]
pub struct PendingAudit(Mutex<Pending>);

#[derive(Debug, Default)]
struct Pending {
    /// The entry of the command that consensus is evaluating.
    offered: Option<AuditEntry>,
    /// The sender and the fragments so far.
    received: (u64, Vec<u8>),
    accepted: Option<(AuditEntry, u32)>,
}

impl PendingAudit {
    fn lock(&self) -> MutexGuard<'_, Pending> {
        self.0.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// Call this before passing the command to consensus. `None`: its record is already in the log.
    pub fn offer(&self, entry: Option<AuditEntry>) {
        self.lock().offered = entry;
    }

    /// Consensus has accepted the command. Returns what to send to each peer.
    pub fn accept(&self, last_term: u32) -> Vec<Fragment> {
        let mut pending = self.lock();
        let Some(entry) = pending.offered.take() else {
            return Vec::new();
        };
        let mut text = format!("{}\n{}", entry.command, entry.identity).into_bytes();
        text.truncate(FRAGMENTS_MAX * FRAGMENT_LENGTH - 1);
        text.resize((text.len() + 1).next_multiple_of(FRAGMENT_LENGTH), 0);
        pending.accepted = Some((entry, last_term));
        let fragment = |(bytes, index): (&[u8; FRAGMENT_LENGTH], u8)| Fragment { index, last_term, bytes: *bytes };
        text.as_chunks().0.iter().zip(0..).map(fragment).collect()
    }

    pub fn handle_fragment(&self, from: u64, fragment: &Fragment) {
        let mut pending = self.lock();
        let index = usize::from(fragment.index);
        if index == 0 {
            pending.received = (from, Vec::new());
        }
        let (sender, text) = &mut pending.received;
        if *sender != from || text.len() != index * FRAGMENT_LENGTH || index >= FRAGMENTS_MAX {
            return;
        }
        text.extend(fragment.bytes);
        let whole = String::from_utf8_lossy(text);
        let lines = whole.split_once('\0').and_then(|(text, _)| text.split_once('\n'));
        if let Some((command, identity)) = lines {
            let entry = AuditEntry { node: from, command: command.to_owned(), identity: identity.to_owned() };
            pending.accepted = Some((entry, fragment.last_term));
        }
    }

    /// The entry that a new leader must write. `served` is the last term whose leader wrote its
    /// handover. If that term began after the command, its leader has already written the entry.
    pub fn due(&self, served: Term) -> Option<AuditEntry> {
        let (entry, last_term) = self.lock().accepted.clone()?;
        (served.0 <= u64::from(last_term)).then_some(entry)
    }
}
