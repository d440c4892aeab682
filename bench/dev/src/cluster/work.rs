//! Measures the time per record on the consensus thread of a three-node cluster's leader: from the
//! batch in the log buffer, through replication to two followers and their acknowledgements, to the
//! commit. Network and disks are in memory.

use super::node::{Node, config};
use super::{LEADER_CHANGED, LIVE_ORDERS, NO_LEADER};
use crate::harness;
use anyhow::{Result, bail};
use lockstep_bench::engine::stream::Stream;
use lockstep_bench::measure::stats::median;
use lockstep_journal::storage::MemoryStorage;
use lockstep_net::MemoryNetwork;
use lockstep_order_entry::MemoryHost;
use lockstep_runtime::platform::SimulatedMachine;
use serde::Serialize;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

const NODES: usize = 3;
/// Records per batch. One batch per step equals a million records per second.
const BATCH_RECORDS: usize = 100;
const STEP: Duration = Duration::from_micros(100);
/// 2026-12-17, 10:00 UTC.
const BEGIN_NS: u64 = 1_797_501_600_000_000_000;
/// Election timeout of a new cluster, in steps.
const TIMEOUT: usize = 100_000;

#[derive(Clone, Debug, Serialize)]
pub struct Work {
    pub batches: u64,
    pub records_per_batch: usize,
    pub ns_per_batch: f64,
    pub ns_per_record: f64,
}

struct Trio {
    network: MemoryNetwork,
    machines: Vec<Arc<SimulatedMachine>>,
    nodes: Vec<Node<MemoryStorage>>,
    now: Duration,
    /// Time that the leader's consensus took in each step, in ns.
    spent_ns: Vec<u64>,
}

pub(super) fn measure(directory: &Path, batches: u32) -> Result<Work> {
    let records = batches as usize * BATCH_RECORDS;
    let stream = harness::commands(records as u32, LIVE_ORDERS, 1)?;
    let mut trio = Trio::new(directory)?;
    let leader = trio.await_leader()?;
    let prefill = stream.prefill;
    trio.run(leader, &stream, 0, prefill)?;
    trio.spent_ns.clear();
    let before = trio.nodes[leader].buffer.published_index();
    trio.run(leader, &stream, prefill, stream.records.len())?;
    let batches = trio.nodes[leader].buffer.published_index() - before;
    // There is one batch per step. The median excludes steps in which the host preempted the
    // thread.
    let ns_per_batch = median(trio.spent_ns) as f64;
    Ok(Work {
        batches,
        records_per_batch: BATCH_RECORDS,
        ns_per_batch,
        ns_per_record: ns_per_batch / BATCH_RECORDS as f64,
    })
}

fn host(at: usize) -> IpAddr {
    Ipv4Addr::new(10, 0, 0, at as u8 + 1).into()
}

impl Trio {
    fn new(directory: &Path) -> Result<Self> {
        let network = MemoryNetwork::new(1);
        let nodes: Vec<_> = (0..NODES).map(|at| SocketAddr::new(host(at), 9)).collect();
        let mut trio =
            Self { network, machines: Vec::new(), nodes: Vec::new(), now: Duration::ZERO, spent_ns: Vec::new() };
        for at in 0..NODES {
            let directory = directory.join(format!("work-{}", at + 1));
            std::fs::create_dir(&directory)?;
            let config = config(&directory, at + 1, &nodes, "replicated")?;
            let machine = Arc::new(SimulatedMachine::new(at as u64 + 1, BEGIN_NS, &directory));
            let network = MemoryHost { network: trio.network.clone(), address: host(at) };
            let disk = MemoryStorage::new();
            let node = Node::new(&config, &disk, network, Arc::clone(&machine) as _, &directory)?;
            trio.machines.push(machine);
            trio.nodes.push(node);
        }
        Ok(trio)
    }

    fn pass(&mut self) {
        self.now += STEP;
        self.network.advance(self.now);
        self.machines.iter().for_each(|machine| machine.advance(STEP));
    }

    fn await_leader(&mut self) -> Result<usize> {
        for _ in 0..TIMEOUT {
            if let Some(leader) = self.nodes.iter().position(Node::leads) {
                return Ok(leader);
            }
            self.pass();
            for node in &mut self.nodes {
                node.cycle()?;
                node.run_workers();
            }
        }
        bail!(NO_LEADER)
    }

    /// Sends the records `from..to` through the cluster.
    fn run(&mut self, leader: usize, stream: &Stream, from: usize, to: usize) -> Result<()> {
        let mut next = from;
        while next < to || !self.nodes[leader].is_committed() {
            self.pass();
            for at in 0..NODES {
                let node = &mut self.nodes[at];
                if at == leader {
                    let until = (next + BATCH_RECORDS).min(to);
                    while next < until && node.ends.push(stream.records.range(next, 1)) {
                        next += 1;
                    }
                    let now = node.now();
                    node.sequencer.do_work(now)?;
                    let begun = Instant::now();
                    node.consensus.do_work(now)?;
                    self.spent_ns.push(begun.elapsed().as_nanos() as u64);
                    node.store_and_apply(now)?;
                } else {
                    node.cycle()?;
                }
                node.run_workers();
            }
            if !self.nodes[leader].leads() {
                bail!(LEADER_CHANGED);
            }
        }
        Ok(())
    }
}
