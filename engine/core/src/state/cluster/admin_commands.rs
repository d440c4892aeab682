//! The most recent admin commands, by idempotency key, so that a retry is not executed again (decision 0072).

use alloc::collections::VecDeque;
use lockstep_record::event::Refusal;
use lockstep_record::{Idempotency, Kind, Sequence};

/// The number of commands that are remembered. The oldest is evicted first.
pub const COMMAND_RESULTS_MAX: usize = 1024;

/// The result of an admin command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CommandResult {
    pub key: u64,
    /// See [`Idempotency::fingerprint`].
    pub fingerprint: u32,
    /// False if a failover or a crash has cut the command short. A retry then sends all of its records again.
    pub is_complete: bool,
    /// The first record that was refused. If there is none, the last record.
    pub sequence: Sequence,
    pub kind: Kind,
    pub refusal: Option<Refusal>,
}

/// Oldest first.
#[derive(Debug, Default)]
pub(crate) struct CommandResults(pub VecDeque<CommandResult>);

impl CommandResults {
    /// Allocates the whole table.
    pub fn reserve(&mut self) {
        self.0.reserve_exact(COMMAND_RESULTS_MAX - self.0.len());
    }

    /// The stored refusals. Reverting a feature replaces those that a release without it could not load.
    pub fn refusals_mut(&mut self) -> impl Iterator<Item = &mut Refusal> {
        self.0.iter_mut().filter_map(|result| result.refusal.as_mut())
    }

    /// The result of the command with this key, if all of its records were applied.
    pub fn completed(&self, key: u64) -> Option<CommandResult> {
        self.begun(key).filter(|result| result.is_complete)
    }

    /// The result so far of the command with this key.
    pub fn begun(&self, key: u64) -> Option<CommandResult> {
        self.0.iter().rfind(|result| result.key == key).copied()
    }

    /// Stores the result of one record of a command that is not complete.
    pub fn insert(&mut self, part: Idempotency, sequence: Sequence, kind: Kind, refusal: Option<Refusal>) {
        let at = self.0.iter().rposition(|other| other.key == part.key);
        let earlier = at.and_then(|at| self.0.remove(at));
        let refused = earlier.filter(|earlier| !part.is_first && earlier.refusal.is_some());
        if self.0.len() == COMMAND_RESULTS_MAX {
            self.0.pop_front();
        }
        let result = refused.unwrap_or(CommandResult {
            key: part.key,
            fingerprint: part.fingerprint,
            is_complete: false,
            sequence,
            kind,
            refusal,
        });
        self.0.push_back(CommandResult { is_complete: part.is_last, ..result });
    }
}
