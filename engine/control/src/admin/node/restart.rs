//! The admin commands of a restart: the request, the node's readiness, and the turn that the leader grants (decision
//! 0105).
//!
//! The turn is only in the leader's memory, because a restart must not change the log. It protects availability, never
//! safety. A new leader learns it from the reports of its holder.

use super::gateway_keys;
use crate::admin::context::CommandContext;
use crate::admin::context::restart_state::{Grant, ProbationState, Turns};
use crate::admin::records::malformed;
use lockstep_admin_api::protocol::{
    Problem, ProblemCode, RESTART_WAIT_MS_MAX, RestartNode, RestartState, RestartStatus, RestartView, TakeRestartTurn,
    TransferLeadership,
};
use lockstep_cluster::ClusterStatus;
use lockstep_pipeline::status::upgrade_status::short_hash;
use lockstep_raft::{NodeId, Role};

const MS: u64 = 1_000_000;
const LEASE_MS_MAX: u32 = 4 * RESTART_WAIT_MS_MAX;
/// For this long, a new leader assumes that an absent voter has a turn of the previous leader.
const INHERITED_TURN_NS: u64 = 60_000 * MS;

/// Why a node must not stop now. `lockstep upgrade` of other releases parses these texts, so they must not change.
#[derive(Debug, thiserror::Error)]
enum TurnError {
    #[error("node {node} is not a member of the cluster")]
    NotMember { node: u64 },
    #[error(
        "node {holder} is restarting, and only one node restarts at a time: wait until it has rejoined, or for at \
         most {seconds} s"
    )]
    Taken { holder: u64, seconds: u64 },
    #[error(
        "node {holder} is restarting with a turn of an earlier leader: wait until `lockstep admin show restart` there \
         has an outcome, or stop that node"
    )]
    Inherited { holder: u64 },
    #[error(
        "{names} may be restarting with a turn of the previous leader: wait until it has rejoined, or for at most \
         {seconds} s"
    )]
    PossiblyInherited { names: String, seconds: u64 },
    #[error("the membership is changing: wait until that is complete")]
    Reconfiguring,
    #[error("{0}, so trading stops until it has restarted: confirm that with --allow-downtime")]
    Downtime(Downtime),
}

/// Why trading would stop during a node's restart.
#[derive(Debug, thiserror::Error)]
enum Downtime {
    #[error("this is a single node")]
    SingleNode,
    #[error("node {node} is the only voter")]
    OnlyVoter { node: u64 },
    #[error(
        "the cluster would lose its quorum: it needs {needed} voters, and has {present} without node {node}; \
         {remedy}. Otherwise it has no leader"
    )]
    QuorumLost { node: u64, needed: usize, present: usize, remedy: String },
}

/// The leader's view of the cluster, as far as it decides a turn.
#[derive(Debug)]
struct Quorum {
    members: Vec<u64>,
    voters: Vec<u64>,
    /// The members that are disconnected, silent or still catching up.
    absent: Vec<u64>,
    /// The nodes that report a turn.
    restarting: Vec<u64>,
    is_reconfiguring: bool,
}

impl Quorum {
    fn of(status: &ClusterStatus, own_restart_id: u64) -> Self {
        let consensus = &status.consensus;
        let membership = &status.consensus.membership;
        let is_present = |node: NodeId| {
            let is_up = status.links.iter().any(|it| it.node == node && it.is_up);
            let peer = consensus.peers.iter().find(|peer| peer.node == node);
            let counts = peer.is_some_and(|it| it.supports_quorum);
            node == consensus.node || is_up && counts
        };
        let members = membership.nodes();
        let absent = members.iter().filter(|node| !is_present(**node));
        let restarts = status
            .peer_reports
            .iter()
            .filter_map(|peer| Some((peer.node, peer.position?.restart_id)))
            .chain([(consensus.node, own_restart_id)]);
        let restarting = restarts.filter(|(node, id)| *id != 0 && membership.is_member(*node));
        Self {
            restarting: restarting.map(|(node, _)| node.0).collect(),
            members: members.iter().map(|node| node.0).collect(),
            voters: membership.voters.iter().map(|node| node.0).collect(),
            absent: absent.map(|node| node.0).collect(),
            is_reconfiguring: !membership.leaving_voters.is_empty(),
        }
    }
}

impl Turns {
    /// Succeeds only if the node may stop now: no other one restarts, and the quorum survives or downtime is allowed.
    fn check(&self, request: &TakeRestartTurn, quorum: &Quorum, now_ns: u64) -> Result<(), TurnError> {
        let node = request.node;
        let seconds_until = |until_ns: u64| (until_ns - now_ns).div_ceil(1_000 * MS);
        if !quorum.members.contains(&node) {
            return Err(TurnError::NotMember { node });
        }
        if let Some(Grant { holder, until_ns }) = self.granted
            && holder != node
            && now_ns < until_ns
            && quorum.members.contains(&holder)
        {
            return Err(TurnError::Taken { holder, seconds: seconds_until(until_ns) });
        }
        let is_inherited = |holder: &&u64| **holder != node && !self.known.contains(holder);
        if let Some(holder) = quorum.restarting.iter().find(is_inherited) {
            return Err(TurnError::Inherited { holder: *holder });
        }
        if quorum.is_reconfiguring {
            return Err(TurnError::Reconfiguring);
        }
        if quorum.voters == [node] {
            return check_downtime(Downtime::OnlyVoter { node }, request);
        }
        let others = quorum.voters.iter().filter(|voter| **voter != node);
        let (absent, present): (Vec<u64>, Vec<u64>) = others.partition(|voter| quorum.absent.contains(voter));
        let names = Vec::from_iter(absent.iter().map(|voter| format!("node {voter}"))).join(", ");
        let needed = quorum.voters.len() / 2 + 1;
        if present.len() < needed {
            let remedy = match absent[..] {
                [] => "add a voter first".to_owned(),
                _ => format!("first bring back {names}"),
            };
            return check_downtime(Downtime::QuorumLost { node, needed, present: present.len(), remedy }, request);
        }
        let until_ns = self.since_ns + INHERITED_TURN_NS;
        if !absent.is_empty() && now_ns < until_ns {
            return Err(TurnError::PossiblyInherited { names, seconds: seconds_until(until_ns) });
        }
        Ok(())
    }
}

fn check_downtime(why: Downtime, request: &TakeRestartTurn) -> Result<(), TurnError> {
    if request.allow_downtime {
        return Ok(());
    }
    Err(TurnError::Downtime(why))
}

fn refused(why: impl std::fmt::Display) -> Problem {
    Problem::new(ProblemCode::Refused, why.to_string())
}

fn check_range(field: &str, value_ms: u32, min_ms: u32, max_ms: u32) -> Result<(), Problem> {
    if (min_ms..=max_ms).contains(&value_ms) {
        return Ok(());
    }
    Err(malformed(format!("{field}: {value_ms} ms is out of range; choose {min_ms} to {max_ms} ms")))
}

impl CommandContext {
    /// Publishes whether this node has a turn. Consensus reports that to the peers, and order entry to the hosts of
    /// gateways.
    pub(crate) fn report_restart(&self) {
        let Some(restarter) = &self.restarts.restarter else { return };
        let id = match restarter.last() {
            Some(RestartView { id, state: RestartState::Starting | RestartState::RollingBack, .. }) => id,
            _ => 0,
        };
        self.status.set_restart_id(id);
        self.status.upgrade.set_binary(short_hash(&self.platform.binary_hash()), id != 0);
    }

    /// Begins a restart, without waiting for its outcome. The admin server has already checked the caller's user.
    pub(crate) fn restart_node(&self, request: &RestartNode, identity: &str) -> Result<RestartView, Problem> {
        let max_ms = RESTART_WAIT_MS_MAX;
        check_range("start_timeout_ms", request.start_timeout_ms, 1, max_ms)?;
        check_range("probation_ms", request.probation_ms, 0, max_ms)?;
        let restarter = self.restarts.restarter.as_ref();
        let restarter = restarter.ok_or_else(|| refused("this node has no process of its own"))?;
        let begun = restarter.begin(request, identity);
        begun.map_err(|why| refused(format!("{why}; nothing was done")))
    }

    pub(crate) async fn show_restart(&mut self) -> Result<RestartStatus, Problem> {
        let has_rejoined = self.cluster.is_none() || self.has_rejoined().await?;
        let rejoined = has_rejoined && self.status.listening().is_some();
        let (probation, last, last_executed) = match &self.restarts.restarter {
            Some(restarter) => (restarter.probation(), restarter.last(), restarter.last_executed()),
            None => (ProbationState::NotNeeded, None, None),
        };
        let earlier = match (&last, last_executed) {
            (Some(last), Some(executed)) if last.id != executed.id => Some(executed),
            _ => None,
        };
        Ok(RestartStatus {
            ready: rejoined && probation != ProbationState::Pending,
            rejoined,
            has_led_on_probation: probation == ProbationState::Passed,
            probation: None,
            earlier,
            last,
        })
    }

    async fn has_rejoined(&mut self) -> Result<bool, Problem> {
        let status = self.cluster_status().await?;
        let consensus = &status.consensus;
        if consensus.role == Role::Leader {
            return Ok(self.status.is_serving());
        }
        let mut reports = status.peer_reports.iter();
        let leader = reports.find(|report| Some(report.node) == consensus.leader);
        let Some(state) = leader.and_then(|leader| leader.state) else {
            return Ok(false);
        };
        let index = *self.restarts.catch_up_index.get_or_insert(state.index);
        Ok(consensus.role != Role::Recovering
            && consensus.health.counts()
            && self.status.applied_index().0 >= index
            && self.status.confirmed_index().0 >= index)
    }

    pub(crate) async fn take_restart_turn(&mut self, request: &TakeRestartTurn, identity: &str) -> Result<(), Problem> {
        check_range("lease_ms", request.lease_ms, 1, LEASE_MS_MAX)?;
        if self.cluster.is_none() {
            return check_downtime(Downtime::SingleNode, request).map_err(refused);
        }
        let status = self.cluster_status().await?;
        if status.consensus.role != Role::Leader {
            return Err(self.no_leader());
        }
        let quorum = Quorum::of(&status, self.status.restart_id());
        let now_ns = self.queries.steps().now_ns();
        let turns = &mut self.restarts.turns;
        turns.check(request, &quorum, now_ns).map_err(refused)?;
        if request.node == status.consensus.node.0 {
            gateway_keys::check_transfer(&status, None)?;
        }
        if request.dry_run {
            return Ok(());
        }
        let node = request.node;
        if node != status.consensus.node.0 || quorum.voters == [node] {
            turns.granted = Some(Grant { holder: node, until_ns: now_ns + u64::from(request.lease_ms) * MS });
            turns.known.insert(node);
            return Ok(());
        }
        // A turn would end with this process. After this error, the request goes to the successor.
        self.transfer_leadership(&TransferLeadership::default(), identity).await?;
        Err(self.no_leader())
    }

    pub(crate) async fn return_restart_turn(&mut self, node: u64) -> Result<(), Problem> {
        self.restarts.turns.known.insert(node);
        let is_holder = self.restarts.turns.granted.is_some_and(|grant| grant.holder == node);
        if !is_holder {
            return Ok(());
        }
        let quorum = Quorum::of(&self.cluster_status().await?, self.status.restart_id());
        if quorum.absent.contains(&node) {
            return Err(refused(format!("node {node} has not rejoined yet")));
        }
        self.restarts.turns.granted = None;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LATER_NS: u64 = INHERITED_TURN_NS;

    /// Nodes 1 to `voters` vote, and node 9 is a standby.
    fn check(turns: &Turns, node: u64, voters: u64, absent: &[u64], now_ns: u64) -> String {
        let request = TakeRestartTurn { node, lease_ms: 1, allow_downtime: false, dry_run: false };
        let quorum = Quorum {
            members: (1..=voters).chain([9]).collect(),
            voters: (1..=voters).collect(),
            absent: absent.to_vec(),
            restarting: Vec::new(),
            is_reconfiguring: false,
        };
        let checked = turns.check(&request, &quorum, now_ns);
        checked.err().map_or("granted".to_owned(), |why| why.to_string())
    }

    #[test]
    fn a_turn_never_costs_the_quorum() {
        for (node, voters, absent, now_ns, expected) in [
            (2, 3, &[][..], 0, "granted"),
            (2, 3, &[9], 0, "granted"),
            (2, 3, &[2], 0, "granted"),
            (2, 3, &[3], LATER_NS, "first bring back node 3"),
            (2, 2, &[], LATER_NS, "add a voter"),
            (1, 1, &[], LATER_NS, "--allow-downtime"),
            (9, 1, &[], 0, "granted"),
            (2, 5, &[3], LATER_NS - 1, "node 3 may be restarting"),
            (2, 5, &[3], LATER_NS, "granted"),
            (2, 5, &[3, 4], LATER_NS, "node 3, node 4"),
            (7, 3, &[], 0, "not a member"),
        ] {
            let found = check(&Turns::default(), node, voters, absent, now_ns);
            assert!(found.contains(expected), "{node} of {voters}: {found}");
        }
    }

    #[test]
    fn a_turn_excludes_other_nodes_until_it_expires_or_its_node_is_removed() {
        let turns = Turns { since_ns: 0, granted: Some(Grant { holder: 4, until_ns: 100 }), known: [4].into() };
        assert!(check(&turns, 2, 5, &[], 99).contains("node 4 is restarting"));
        for (node, voters, now_ns) in [(2, 5, 100), (4, 5, 99), (2, 3, 99)] {
            assert_eq!(check(&turns, node, voters, &[], now_ns), "granted");
        }
    }
}
