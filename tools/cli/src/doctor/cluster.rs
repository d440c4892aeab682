//! Checks whether a cluster would survive the loss of one node or of the whole site.
//!
//! Peer status comes from the running node. The time of the last site switchover comes from its
//! journal.

use super::distance;
use super::finding::Finding;
use super::host::Host;
use crate::admin::cluster::leader_view;
use crate::admin::table::site;
use jiff::Timestamp;
use lockstep_admin_api::client::AdminClient;
use lockstep_admin_api::protocol::{ClusterView, Command, MemberView};
use lockstep_cluster::protocol::members;
use lockstep_config::{Config, JOURNAL_DIRECTORY};
use lockstep_journal::LogTail;
use lockstep_journal::directory::{HardStateLoad, read_meta};
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::storage::DirectStorage;
use lockstep_record::batch::BatchKind;
use lockstep_runtime::notation::utc::Utc;
use std::path::{Path, PathBuf};
use std::time::Duration;

const CLUSTER: &str = "cluster";
const SWITCHOVER: &str = "site switchover";
const DRILL: &str = "switchover drill";
/// A healthy node responds immediately.
const TIMEOUT: Duration = Duration::from_secs(3);
/// docs/how-to/switch-site.md recommends a monthly drill.
const DRILL_AGE_DAYS_MAX: u64 = 40;
/// A switchover writes two membership batches. This bounds the number of batches between them.
const SWITCHOVER_BATCHES_MAX: u64 = 1 << 14;
const DAY_NS: u64 = 86_400_000_000_000;

/// What the checks need from the configuration of a cluster node.
#[derive(Debug)]
pub struct ClusterPlan {
    socket: PathBuf,
    journal: PathBuf,
    redirect_warning: Option<String>,
}

impl ClusterPlan {
    pub fn of_venue(config: &Config) -> Option<Self> {
        let data = &config.data.directory;
        config.cluster.is_enabled().then(|| Self {
            socket: config.admin.socket_path(data),
            journal: data.join(JOURNAL_DIRECTORY),
            redirect_warning: config.redirect_warning(),
        })
    }
}

pub fn check(host: &Host, plan: Option<&ClusterPlan>, findings: &mut Vec<Finding>) {
    let Some(plan) = plan else {
        return;
    };
    if let Some(warning) = &plan.redirect_warning {
        let remedy = "without NAT, set both to the same address and restart the node";
        findings.push(Finding::warn("client address", warning.clone(), remedy));
    }
    let client = AdminClient::connect_within(&plan.socket, TIMEOUT);
    let view = client.and_then(|mut node| node.ask::<ClusterView>(Command::ShowCluster, None));
    let view = match view {
        Ok(view) => site::with_staleness(&view, &view),
        Err(error) => {
            let message = format!("peer status requires a running node: {error}");
            return findings.push(Finding::unknown(CLUSTER, message));
        }
    };
    distance::check(host, &view.members, findings);
    let leader_view = leader_view(&plan.socket, &view);
    findings.push(quorum(leader_view.as_ref().unwrap_or(&view)));
    let has_problems = |member: &&MemberView| !member.problems.is_empty();
    // The leader reports standbys below.
    let is_listed = |member: &&MemberView| !member.standby || member.node == view.node;
    findings.extend(view.members.iter().filter(has_problems).filter(is_listed).map(unhealthy));
    if view.leader != Some(view.node) {
        return;
    }
    let standbys: Vec<_> = view.members.iter().filter(|member| member.standby).collect();
    if standbys.is_empty() {
        let message = "no standby: if this site is lost, only backups remain";
        return findings.push(Finding::pass(SWITCHOVER, message));
    }
    findings.extend(standbys.iter().map(|member| standby(&view, member)));
    findings.push(match &view.switch_refused {
        None => Finding::pass(SWITCHOVER, "ready"),
        Some(reason) => {
            let remedy = "fix the cause and run `doctor` again; `lockstep cluster status` shows all nodes";
            Finding::warn(SWITCHOVER, format!("not ready: {reason}"), remedy)
        }
    });
    let now_ns = u64::try_from(Timestamp::now().as_nanosecond()).unwrap_or(0);
    findings.push(match last_switchover(&plan.journal) {
        Ok(at) => drill(at, now_ns),
        Err(error) => Finding::unknown(DRILL, error),
    });
}

/// Checks that the cluster keeps its quorum after the loss of any one node.
fn quorum(view: &ClusterView) -> Finding {
    if view.is_isolated() {
        return Finding::fail(CLUSTER, "no peer is connected", ClusterView::ISOLATED);
    }
    let Some(leader) = view.leader else {
        let remedy = "`lockstep cluster status` shows which nodes are unreachable";
        return Finding::fail(CLUSTER, "no leader, so nothing is acknowledged", remedy);
    };
    if leader != view.node {
        let message = format!("the leader has not reported the status of its peers: run `doctor` on node {leader}");
        return Finding::unknown(CLUSTER, message);
    }
    if site::lacks_quorum_with_progress(view) {
        return Finding::fail(CLUSTER, site::NO_QUORUM_WITH_PROGRESS, site::NO_QUORUM_WITH_PROGRESS_REMEDY);
    }
    let critical = view.members.iter().filter(|m| m.quorum_survives == Some(false));
    let critical: Vec<_> = critical.map(|member| member.node.to_string()).collect();
    if critical.is_empty() {
        Finding::pass(CLUSTER, "quorum survives the loss of any one node")
    } else {
        Finding::warn(
            CLUSTER,
            format!("quorum is lost if one of these nodes fails: {}", critical.join(", ")),
            "start the nodes that are down, repair those that lag or make no progress, or add nodes (`lockstep cluster add`)",
        )
    }
}

fn unhealthy(member: &MemberView) -> Finding {
    let remedies: Vec<_> = member.problems.iter().map(|problem| site::remedy(problem)).collect();
    Finding::warn(format!("node {}", member.node), member.problems.join(", "), remedies.join("; "))
}

fn standby(view: &ClusterView, member: &MemberView) -> Finding {
    let name = format!("standby {}", member.node);
    let all = site::failover_blockers(view, member);
    if all.is_empty() {
        let message = format!("if this site were lost now, {}", site::loss(member));
        return Finding::pass(name, message);
    }
    let join = |texts: Vec<&str>| texts.join("; ");
    Finding::warn(
        name,
        format!("not ready for promotion: {}", join(all.iter().map(|h| h.what.as_str()).collect())),
        join(all.iter().map(|h| h.remedy).collect()),
    )
}

/// `at` is the time of the last site switchover, if there was one since the last other membership
/// change.
fn drill(at: Option<u64>, now_ns: u64) -> Finding {
    let remedy = "in a quiet hour, switch over to the standbys and back: `lockstep cluster switch-site NODE` (docs/how-to/switch-site.md)";
    let Some(at) = at else {
        let message = "no switchover with the current membership: clients, firewalls and operators are untested";
        return Finding::warn(DRILL, message, remedy);
    };
    let message = format!("last switchover at {}", Utc(at));
    if now_ns.saturating_sub(at) / DAY_NS <= DRILL_AGE_DAYS_MAX {
        Finding::pass(DRILL, message)
    } else {
        Finding::warn(DRILL, message, remedy)
    }
}

/// Returns the time of the last membership change if that was a site switchover.
fn last_switchover(journal: &Path) -> Result<Option<u64>, String> {
    let text = |e: &dyn std::fmt::Display| format!("{}: {e}", journal.display());
    let storage = DirectStorage::open(journal).map_err(|e| text(&e))?;
    let meta = read_meta(&storage).map_err(|e| text(&e))?;
    let load = HardStateLoad::read(&storage, &meta).map_err(|e| text(&e))?;
    let changed = load.state.membership.index;
    let first = changed.saturating_sub(SWITCHOVER_BATCHES_MAX).max(1);
    let all = ReadOptions { from: LogTail::EMPTY, ..ReadOptions::ALL };
    let reader = JournalReader::concurrent(storage, &meta, all).seek_index(first);
    let mut reader = reader.map_err(|e| text(&e))?;
    let mut moved = None;
    while let Some(batch) = reader.next_batch().map_err(|e| text(&e))? {
        let header = batch.header;
        if header.index > changed {
            break;
        }
        if header.kind != BatchKind::Membership as u8 {
            continue;
        }
        let membership = members::of_batch(header.kind, batch.body()).map_err(|e| text(&e))?;
        if let Some(membership) = membership {
            // The second batch either completes the switchover or is an unrelated change.
            let completes = header.index == changed && moved.is_some() && !membership.is_joint();
            if !completes {
                moved = membership.leaving_stay.then_some(header.timestamp);
            }
        }
    }
    Ok(moved)
}

#[cfg(test)]
mod tests {
    use super::super::finding::Status;
    use super::*;

    #[test]
    fn reports_isolation_and_stalled_replicas() {
        let view = |leader: Option<u64>, connected: bool| -> ClusterView {
            let view = serde_json::json!({
                "node": 1, "role": "follower", "term": 1, "leader": leader, "policy": "durable", "committed": 1, "applied": 1,
                "members": [
                    { "node": 1, "clients": "", "voter": true, "connected": true, "quorum_survives": false },
                    { "node": 2, "clients": "", "voter": true, "connected": connected, "problems": ["no progress"] },
                ],
            });
            serde_json::from_value(view).unwrap()
        };
        let is_isolated = |view| format!("{:?}", quorum(&view)).contains("this node is isolated");
        assert!(is_isolated(view(None, false)) && !is_isolated(view(None, true)));
        let stalled = view(Some(1), true);
        assert_eq!(quorum(&stalled).status, Status::Fail, "nothing commits without node 2");
        let mut of_three = stalled.clone();
        of_three.members.push(MemberView { node: 3, ..stalled.members[0].clone() });
        assert_eq!(quorum(&of_three).status, Status::Warn);
        let finding = format!("{:?}", unhealthy(&stalled.members[1]));
        assert!(finding.contains("does not advance"), "{finding}");
    }

    #[test]
    fn a_lagging_voter_is_no_redundancy_but_a_distant_one_is() {
        for (problems, status) in [(vec![MemberView::LAGGING], Status::Warn), (vec![], Status::Pass)] {
            let survives = problems.is_empty();
            let view = serde_json::json!({
                "node": 1, "role": "leader", "term": 1, "leader": 1, "policy": "durable", "committed": 1, "applied": 1,
                "members": [
                    { "node": 1, "clients": "", "voter": true, "connected": true, "quorum_survives": survives },
                    { "node": 2, "clients": "", "voter": true, "connected": true, "quorum_survives": survives },
                    { "node": 3, "clients": "", "voter": true, "connected": true, "round_trip_us": 300_000, "problems": problems },
                ],
            });
            let view: ClusterView = serde_json::from_value(view).unwrap();
            assert_eq!(quorum(&view).status, status);
        }
    }

    /// Regression (Tokyo, 1 October 2020): a standby existed, but failover had been disabled for
    /// five years and was never tested.
    #[test]
    fn warns_without_recent_drill() {
        let now = 1_000 * DAY_NS;
        for (at, status) in
            [(None, Status::Warn), (Some(now - 41 * DAY_NS), Status::Warn), (Some(now - 39 * DAY_NS), Status::Pass)]
        {
            assert_eq!(drill(at, now).status, status, "{at:?}");
        }
    }
}
