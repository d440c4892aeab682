//! A state sync while the day rolls: a spare host copies the leader's files, one chunk in each step, and recovers from
//! them.
//!
//! The transport of a state sync has its own threads, so the simulator connects sender and receiver itself. The spare
//! host never joins the cluster.

use super::World;
use crate::invariant::{Invariant, Violation};
use crate::machine::{Machine, SEGMENT_BYTES};
use crate::plan::fault::FaultKind;
use crate::random::Random;
use crate::world::feed::compare_checksum;
use lockstep_config::{JOURNAL_DIRECTORY, STREAM_DIRECTORY};
use lockstep_journal::directory::read_meta;
use lockstep_journal::state_sync::{StateSyncReceiver, StateSyncSender};
use lockstep_journal::storage::{FaultPlan, MemoryStorage, Storage};
use std::error::Error;

/// Host number and node id of the spare host.
const SPARE: u8 = 9;
/// A transfer takes only a few steps, so it pauses for this long while the order rule is swapped.
const SWAP_NS: u64 = 50_000_000;

#[derive(Debug)]
pub(super) struct StateSync {
    spare: Machine,
    sender: StateSyncSender<MemoryStorage>,
    receiver: StateSyncReceiver<MemoryStorage>,
    pub swap: Swap,
}

/// A swap of the order rule during the transfer.
#[derive(Clone, Copy, Debug)]
pub(super) enum Swap {
    None,
    /// The source, which is this host, gets the command after the first chunk.
    Due(usize),
    Sent {
        source: usize,
        swaps_before: u64,
        resume_ns: u64,
    },
}

fn failed(why: impl std::fmt::Display) -> Violation {
    Violation::new(Invariant::Replay, format!("state sync at a roll: {why}"))
}

impl World {
    /// Whether a snapshot may still lie in the first segment. Until a day begins beyond it, a state sync copies
    /// nothing.
    pub(super) fn is_log_short(&self) -> bool {
        let mut logs = self.machines.iter().filter_map(|it| it.log.as_ref());
        logs.all(|log| log.last().position.0 < SEGMENT_BYTES * 3 / 2)
    }

    pub(super) fn begin_state_sync(&self, from: usize, seed: u64) -> Result<Box<StateSync>, Violation> {
        self.connect_spare(&self.machines[from], seed).map(Box::new).map_err(failed)
    }

    fn connect_spare(&self, source: &Machine, seed: u64) -> Result<StateSync, Box<dyn Error>> {
        let disk = source.disk.inner();
        let journal = disk.open_directory(JOURNAL_DIRECTORY)?;
        let meta = read_meta(&journal)?;
        let streams = disk.open_directory(STREAM_DIRECTORY)?;
        let buffer = source.log.as_ref().ok_or("the leader is down")?.buffer();
        let sender = StateSyncSender::new(journal, Some(streams), meta, buffer);

        let nodes = self.machines.len() as u8;
        let policy = source.config.acknowledge.policy;
        let mut config = crate::venue::on_host(SPARE, nodes, policy, &source.config);
        config.cluster.node = 0;
        let member = crate::venue::member(SPARE.into(), SPARE);
        config.cluster.nodes.push(member);
        let random = Random::new(seed, "spare host");
        let mut spare = Machine::new(SPARE, config, &self.network, FaultPlan::default(), random)?;
        spare.reformat(SPARE.into())?;
        let disk = spare.disk.inner();
        let journal = disk.open_directory(JOURNAL_DIRECTORY)?;
        let streams = disk.create_directory(STREAM_DIRECTORY)?;
        let receiver = StateSyncReceiver::begin(&journal, &streams, &read_meta(&journal)?)?;
        let receiver = receiver.ok_or("the new journal is not empty")?;
        Ok(StateSync { spare, sender, receiver, swap: Swap::None })
    }

    /// Copies one chunk. After the last one, compares the recovered state with the log. Returns the transfer if it
    /// continues.
    pub(super) fn continue_state_sync(
        &mut self,
        mut sync: Box<StateSync>,
    ) -> Result<Option<Box<StateSync>>, Violation> {
        if let Swap::Sent { source, resume_ns, .. } = sync.swap
            && self.now_ns < resume_ns
        {
            // A transfer ends with its source.
            return Ok(self.machines[source].node.is_some().then_some(sync));
        }
        if let Some(wanted) = sync.receiver.wanted() {
            let Some(chunk) = sync.sender.read(0, wanted, self.now_ns).map_err(failed)? else {
                self.trace.note("a file of the state sync was trimmed meanwhile");
                return Ok(None);
            };
            sync.receiver.take(&chunk).map_err(failed)?;
            if let Swap::Due(source) = sync.swap
                && let Some(swaps_before) = self.send_swap(source)?
            {
                sync.swap = Swap::Sent { source, swaps_before, resume_ns: self.now_ns + SWAP_NS };
            }
            return Ok(Some(sync));
        }
        if !sync.receiver.finish().map_err(failed)? {
            self.trace.note("the leader has nothing for a state sync yet");
            return Ok(None);
        }
        self.read_log()?;
        let StateSync { mut spare, swap, .. } = *sync;
        spare.set_wall_ns(self.true_ns());
        let recovery = spare.start().map_err(failed)?;
        let recovery = recovery.ok_or_else(|| failed("the copy needs a repair"))?;
        self.trace.note(format_args!("the spare host recovers batch {}", recovery.index));
        if recovery.index == 0 {
            return Err(failed("the copy has no batch"));
        }
        self.auditor.compare_cluster_node(spare.disk.inner(), &recovery)?;
        spare.run_publisher().map_err(failed)?;
        if let Some(position) = spare.feed_position() {
            if position.0 != recovery.index {
                return Err(failed(format!("the publisher stops at batch {}", position.0)));
            }
            compare_checksum(position, &self.auditor, "the spare host")?;
        }
        match swap {
            Swap::None => self.trace.count_fault(FaultKind::RollStateSync),
            Swap::Sent { swaps_before, .. } if self.auditor.rule_swaps() > swaps_before => {
                self.trace.count_fault(FaultKind::RuleStateSync);
            }
            _ => {}
        }
        Ok(None)
    }
}
