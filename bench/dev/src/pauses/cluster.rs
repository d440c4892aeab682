//! The cases of replication. They run on the simulated cluster of `bench path`, whose clients send through order entry.

use super::agents::Cycles;
use super::thread_time::thread_time_ns;
use crate::path::clients::{Clients, SATURATED};
use crate::path::cluster::Cluster;
use anyhow::{Result, ensure};
use lockstep_config::AgentName;
use lockstep_runtime::counters::CounterId;
use std::cell::RefCell;
use std::rc::Rc;

/// Their log is larger than the cluster's log buffer, so a follower that has missed them is served from segments.
pub const REQUESTS: u32 = 100_000;

pub struct ClusterCase {
    pub name: &'static str,
    script: fn(&mut Cluster, &mut Clients, u64) -> Result<()>,
}

pub const CASES: &[ClusterCase] = &[
    ClusterCase {
        name: "a saturated cluster",
        script: |cluster, clients, requests| clients.trade(cluster, requests, SATURATED).map(drop),
    },
    ClusterCase { name: "a follower catches up", script: catch_up },
    ClusterCase { name: "the leader is cut off", script: fail_over },
];

impl ClusterCase {
    /// Returns the duty cycles of all three nodes.
    pub fn run(&self, requests: u64) -> Result<Cycles> {
        let mut cluster = Cluster::start()?;
        let mut clients = Clients::log_in(&mut cluster)?;
        let cycles = Rc::new(RefCell::new(Cycles::default()));
        let timed = Rc::clone(&cycles);
        cluster.run_agent = Some(Box::new(move |name, duty_cycle| {
            let before_ns = thread_time_ns();
            duty_cycle();
            let took_ns = thread_time_ns() - before_ns;
            let mut cycles = timed.borrow_mut();
            match name {
                AgentName::Consensus => cycles.order_path_ns.push(took_ns),
                AgentName::OrderEntry => cycles.order_entry_ns.push(took_ns),
                AgentName::Publisher => cycles.publisher_ns.push(took_ns),
                _ => {}
            }
        }));
        (self.script)(&mut cluster, &mut clients, requests)?;
        Ok(cycles.take())
    }
}

fn catch_up(cluster: &mut Cluster, clients: &mut Clients, requests: u64) -> Result<()> {
    let applied = |cluster: &Cluster, node: usize| cluster.nodes()[node].counter(CounterId::AppliedSequence);
    cluster.cut_off(2);
    clients.trade(cluster, requests, SATURATED)?;
    let goal = applied(cluster, 0);
    ensure!(goal - applied(cluster, 2) >= requests, "the follower has missed nothing");
    cluster.network.heal_all();
    cluster.wait_for("the follower", |cluster| Ok((applied(cluster, 2) >= goal).then_some(())))
}

fn fail_over(cluster: &mut Cluster, clients: &mut Clients, requests: u64) -> Result<()> {
    clients.trade(cluster, requests / 4, SATURATED)?;
    cluster.cut_off(0);
    cluster.wait_for("a new leader", |cluster| Ok(cluster.nodes()[1..].iter().any(|it| it.is_serving()).then_some(())))
}
