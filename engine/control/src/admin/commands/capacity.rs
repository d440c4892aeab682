//! Raises capacities while the venue trades.
//!
//! Every node grows its tables when it applies the record, and stops if it lacks the memory. So the leader writes the
//! record only if every node has reported enough memory, standbys and stopped nodes included.

use super::apply::read_settings;
use crate::admin::context::CommandContext;
use crate::admin::node::members;
use crate::admin::records::{malformed, refused};
use crate::admin::views;
use lockstep_admin_api::protocol::{
    CapacityUsed, CapacityView, CommandResult, NodeMemory, Problem, ProblemCode, SetCapacity,
};
use lockstep_cluster::ClusterStatus;
use lockstep_config::proposals::{capacity_records, capacity_requirements, staged};
use lockstep_core::{Bounds, Growth, RiskBounds, StateMachine, TooSmall, balances_bytes, state_bytes};
use lockstep_runtime::allocation::{Offer, Prefaulted, use_prefaulted};
use std::time::Duration;

/// Growth below this size is not pre-faulted, because it mostly fits into memory that the allocator has already mapped.
const PREFAULT_BYTES_MIN: u64 = 32 << 20;
/// The time limit for pre-faulting. Orders keep matching meanwhile, but admin commands wait, even `kill`. The engine
/// takes the page faults that remain after this time.
const PREFAULT_NS_MAX: u64 = 250_000_000;

impl CommandContext {
    pub(crate) async fn show_capacity(&mut self) -> Result<CapacityView, Problem> {
        let (bounds, risk) = views::all_bounds(&self.queries).await?;
        let used = self.queries.ask(None, |machine: &StateMachine, used| *used = Some(capacity_used(machine))).await;
        Ok(CapacityView {
            open_orders_max: bounds.open_orders_max,
            instruments_max: bounds.instruments_max,
            sessions_max: bounds.sessions_max,
            firms_max: bounds.firms_max,
            price_levels_max: bounds.price_levels_max,
            positions_max: risk.positions_max,
            trades_max: risk.trades_max,
            protections_max: risk.protections_max,
            assets_max: Some(risk.assets_max),
            used: used.ok_or_else(views::timed_out)?,
            state_bytes: state_bytes(&bounds, &risk),
            balances_bytes: Some(balances_bytes(&bounds, &risk)),
            nodes: self.node_memory().await?,
        })
    }

    pub(crate) async fn set_capacity(&mut self, set: &SetCapacity, identity: &str) -> Result<CommandResult, Problem> {
        let before = read_settings(&self.queries).await?;
        let bounds = before.bounds;
        let risk = before.risk_bounds;
        let bounds = Bounds {
            open_orders_max: set.open_orders_max.unwrap_or(bounds.open_orders_max),
            instruments_max: set.instruments_max.unwrap_or(bounds.instruments_max),
            sessions_max: set.sessions_max.unwrap_or(bounds.sessions_max),
            firms_max: set.firms_max.unwrap_or(bounds.firms_max),
            price_levels_max: set.price_levels_max.unwrap_or(bounds.price_levels_max),
        };
        let risk = RiskBounds {
            positions_max: set.positions_max.unwrap_or(risk.positions_max),
            trades_max: set.trades_max.unwrap_or(risk.trades_max),
            protections_max: set.protections_max.unwrap_or(risk.protections_max),
            assets_max: set.assets_max.unwrap_or(risk.assets_max),
        };
        for required in capacity_requirements(&risk) {
            required.check(&before.features).map_err(refused)?;
        }
        self.check_capacity(&bounds, &risk).await?;
        let records = capacity_records(&bounds, &risk);
        // An earlier raise whose result timed out may still be in the log. Together they could exceed a node's memory,
        // so the commit is refused if the revision has changed.
        let records = staged(records.iter().map(Vec::as_slice), before.revision);
        let _memory = self.prefault((&before.bounds, &before.risk_bounds), (&bounds, &risk)).await;
        let commit = self.apply(&records, identity).await.pop();
        Ok(Vec::from_iter(commit).into())
    }

    /// Takes the page faults of the engine's new tables on this thread, because they are most of a raise's pause. Keep
    /// the result until the raise is applied.
    pub(super) async fn prefault(&mut self, old: (&Bounds, &RiskBounds), new: (&Bounds, &RiskBounds)) -> Option<Offer> {
        let growth = Growth::between(old, new);
        // The old tables exist until the raise, and count towards the node's memory limit. If they reach it, nothing is
        // spare.
        let spare_bytes = self.platform.capacity().state_bytes_max.saturating_sub(state_bytes(old.0, old.1));
        let bytes = growth.written_bytes.min(spare_bytes);
        if bytes < PREFAULT_BYTES_MIN {
            return None;
        }
        // The publisher and the snapshot writer grow their states too, but no order waits for them.
        self.queries.ask((), |_, ()| use_prefaulted()).await?;
        let mut memory = Prefaulted::new(growth.allocated_bytes as usize)?;
        let steps = self.queries.steps();
        let until_ns = steps.now_ns() + PREFAULT_NS_MAX;
        while memory.resident_bytes() < bytes as usize && steps.now_ns() < until_ns {
            memory.advance();
            steps.beat();
            steps.pause(Duration::ZERO).await;
        }
        Some(memory.offer())
    }

    /// Checks that these capacities may replace those in force, and that every node can hold them. Call it before
    /// submitting a record that sets them.
    pub(super) async fn check_capacity(&mut self, bounds: &Bounds, risk: &RiskBounds) -> Result<(), Problem> {
        let before = views::all_bounds(&self.queries).await?;
        if before == (*bounds, *risk) {
            return Ok(());
        }
        let wanted = bounds.rows().into_iter().chain(risk.rows());
        let current = before.0.rows().into_iter().chain(before.1.rows());
        for ((key, wanted, max), (_, current, _)) in wanted.zip(current) {
            if !(current..=max).contains(&wanted) {
                return Err(malformed(format!(
                    "capacity.{key} = {wanted}: must be {current} to {max}; a capacity is never lowered"
                )));
            }
        }
        let needed_bytes = state_bytes(bounds, risk);
        let obstacle = |node: &NodeMemory| {
            let why = match node.state_bytes_max {
                0 => "it has not reported its memory yet: start it, or remove it from the cluster".to_owned(),
                held_bytes => too_small(held_bytes, needed_bytes)?.to_string(),
            };
            Some(match node.node {
                0 => why,
                id => format!("node {id}: {why}"),
            })
        };
        let nodes = self.node_memory().await?;
        let obstacles: Vec<_> = nodes.iter().filter_map(obstacle).collect();
        if obstacles.is_empty() {
            return Ok(());
        }
        let what = format!("{}. Nothing was changed", obstacles.join(". "));
        Err(Problem::new(ProblemCode::Refused, what))
    }

    /// Why a peer has stopped, or will stop, if its last report is too small for the capacities. It needs no query, so
    /// that the cluster's status is available while the engine is not.
    pub(crate) fn memory_problem(&self, status: &ClusterStatus, node: u64) -> Option<String> {
        let link = status.links.iter().find(|link| link.node.0 == node)?;
        let why = too_small(link.report?.state_bytes_max, self.monitor.as_ref()?.state_bytes)?;
        Some(format!("too small: {why}"))
    }

    /// What each node can hold. A report on a connection is newer than the one in the log, and that of a closed
    /// connection may be older.
    async fn node_memory(&mut self) -> Result<Vec<NodeMemory>, Problem> {
        if self.cluster.is_none() {
            let state_bytes_max = self.platform.capacity().state_bytes_max;
            return Ok(vec![NodeMemory { node: 0, state_bytes_max }]);
        }
        let status = self.cluster_status().await?;
        let logged = members::known(&self.queries).await?;
        let memory = |node| {
            let closed = status.links.iter().filter_map(|link| link.report);
            let logged = logged.iter().filter(|member| member.since.sequence.0 != 0);
            let mut reports = status.reports().chain(logged.map(|m| m.report)).chain(closed);
            let report = reports.find(|report| report.node == node);
            let state_bytes_max = report.map_or(0, |report| report.state_bytes_max);
            NodeMemory { node, state_bytes_max }
        };
        let nodes = status.consensus.membership.nodes().into_iter();
        Ok(nodes.map(|node| memory(node.0)).collect())
    }
}

fn capacity_used(machine: &StateMachine) -> CapacityUsed {
    CapacityUsed {
        open_orders: machine.open_order_count(),
        instruments: machine.instrument_count(),
        sessions: machine.session_count(),
        firms: machine.firm_count(),
        price_levels: machine.price_level_count(),
        positions: machine.position_count(),
        assets: machine.asset_count() as u32,
    }
}

fn too_small(held_bytes: u64, needed_bytes: u64) -> Option<TooSmall> {
    (held_bytes < needed_bytes).then_some(TooSmall { needed_bytes, held_bytes })
}
