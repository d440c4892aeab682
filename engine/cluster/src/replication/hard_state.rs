//! The worker that writes the hard state, so that a slow disk does not delay Raft messages.

use crate::fencing::fenced_nodes::CutOff;
use crate::mailbox::{self, Answering, Asking};
use lockstep_journal::folder::{
    self, AcknowledgementPolicy, GroupMembers, HardStateFile, MemberJournals,
};
use lockstep_journal::storage::{Storage, StorageError};
use lockstep_raft::{HardState, Restriction};
use lockstep_runtime::agent::Now;
use lockstep_runtime::helper::{Helper, Turn};

/// What a member must remember over a restart.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Memory {
    pub hard_state: HardState,
    /// Why this node may lack batches that it acknowledged.
    pub restriction: Option<Restriction>,
    /// Whether others may rely on batches that only its log buffer has.
    pub may_forget: bool,
    /// See [`folder::HardState::loss_term`]. A node that accepts a loss stores it in the same write as the end of its `restriction`.
    pub loss_term: u64,
    /// Of the others.
    pub journals: MemberJournals,
    /// Who belongs to the group. Without voters: this node has not met all of them yet.
    pub group: GroupMembers,
    /// Nodes that must hear that the group has gone on without them.
    pub cut_off: CutOff,
}

/// What was stored, or why it was not.
pub type Stored = Result<Memory, StorageError>;

/// Writes each state that consensus asks for, and reports the result.
#[derive(Debug)]
pub struct HardStateHelper<S: Storage> {
    file: HardStateFile<S>,
    journal: S,
    /// As the disk has it.
    cut_off: CutOff,
    requests: Answering<Memory, Stored>,
}

impl<S: Storage> HardStateHelper<S> {
    /// `cut_off`: as the journal's folder has it.
    pub fn new(
        file: HardStateFile<S>,
        journal: S,
        cut_off: CutOff,
    ) -> (Self, Asking<Memory, Stored>) {
        let (asking, requests) = mailbox::create();
        let helper = Self {
            file,
            journal,
            cut_off,
            requests,
        };
        (helper, asking)
    }

    fn store(&mut self, memory: Memory) -> Stored {
        // First the list of nodes that were cut off, then the new lineage. After a crash in between, none of them is forgotten.
        if memory.cut_off != self.cut_off {
            memory.cut_off.write(&self.journal)?;
            self.cut_off = memory.cut_off;
        }
        let before = *self.file.state();
        let owed_index = match memory.restriction {
            None => 0,
            Some(Restriction::TruncatedTail) => before.owed_index,
            Some(Restriction::DataLoss) => folder::OWED_UNKNOWN,
        };
        self.file.store(&folder::HardState {
            term: memory.hard_state.term.0,
            vote: memory.hard_state.vote.map_or(0, |node| node.0),
            owed_index,
            has_truncated_tail: memory.restriction == Some(Restriction::TruncatedTail),
            loss_term: memory.loss_term,
            members: memory.journals,
            group: memory.group,
            policy: Some(match memory.may_forget {
                true => AcknowledgementPolicy::Replicated,
                false => AcknowledgementPolicy::Durable,
            }),
            ..before
        })?;
        Ok(memory)
    }
}

impl<S: Storage> Helper for HardStateHelper<S>
where
    HardStateFile<S>: Send,
{
    fn name(&self) -> &'static str {
        "votes"
    }

    fn begin(&mut self) {
        self.requests.wake_this_thread();
    }

    fn do_work(&mut self, _: Now) -> Turn {
        if let Some(memory) = self.requests.take() {
            let stored = self.store(memory);
            self.requests.answer(stored);
        }
        Turn::WhenCalled
    }
}
