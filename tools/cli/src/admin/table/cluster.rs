//! Formats the cluster status.

use super::site;
use lockstep_admin_api::protocol::{
    BackupView, ClusterPolicy, ClusterView, DigestView, GatewayView, LedgerFault, MemberView, NodeRole, SyncProgress,
};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::Table;
use lockstep_runtime::notation::utc::Utc;

/// A longer silence of a connected peer is shown. Distance causes none, because heartbeats do not wait for replies.
const SILENCE_MS_MAX: u64 = 250;

/// `leader_view` is the leader's report to another node. It has the lag and health of all nodes.
pub fn status(view: &ClusterView, leader_view: Option<&ClusterView>) -> String {
    let fullest = &site::with_staleness(view, leader_view.unwrap_or(view));
    let names = ["node", "role", "version", "last", "stored", "lag", "round trip", "state", "if it fails"];
    let mut table = Table::new(names).align_numbers();
    table.extend(fullest.members.iter().map(|member| row(fullest, member)));
    [
        headline(view),
        leader_view.into_iter().chain([view]).map(services).collect(),
        table.to_string(),
        leader_view.into_iter().chain([view]).map(data_paths).collect(),
        keys(view),
        gateway_keys(fullest),
        slow_link(&fullest.members),
        lagging_voters(fullest),
        repairs(view),
        site::lines(view, fullest),
        partitions(view, fullest),
        hint(fullest),
    ]
    .concat()
}

/// The gateways and the backup of the node that reported `view`. Each node has its own.
fn services(view: &ClusterView) -> String {
    let node = view.node;
    let release = |it: &GatewayView| match &it.release {
        Some(release) => format!("{} runs {release}", it.address),
        None => format!("{} has not reported its release yet", it.address),
    };
    let releases = Vec::from_iter(view.gateway_releases.iter().map(release)).join(", ");
    let releases = if releases.is_empty() { releases } else { format!(" ({releases})") };
    let gateways = view.gateways.map(|count| format!("gateways connected to node {node}: {count}{releases}\n"));
    let backup = view.backup.map(|state| format!("continuous backup on node {node}: {}\n", backup(state)));
    gateways.into_iter().chain(backup).collect()
}

/// What serves the links of the node that reported `view`.
fn data_paths(view: &ClusterView) -> String {
    let link = |member: &MemberView| member.data_path.as_ref().map(|path| format!("{path} to node {}", member.node));
    let links = Vec::from_iter(view.members.iter().filter_map(link)).join(", ");
    if links.is_empty() { links } else { format!("links of node {}: {links}\n", view.node) }
}

pub fn backup(view: BackupView) -> String {
    match view.sequence {
        Some(sequence) => format!("up to record {sequence}, lag {} records", view.lag_records),
        None => "none (archive.continuous)".to_owned(),
    }
}

/// The peers that the leader reaches and the responding node does not. The leader's table does not show that.
fn partitions(view: &ClusterView, fullest: &ClusterView) -> String {
    let unreached = view.members.iter().filter(|member| !member.connected && reaches(fullest, member.node));
    let lines = unreached.map(|member| {
        let why = member.error.as_deref().unwrap_or("check the network between them");
        format!("NODE {} CANNOT REACH NODE {}, although the leader can: {why}.\n", view.node, member.node)
    });
    lines.collect()
}

/// The files that nodes have repaired, and those that the responding node has yet to repair.
fn repairs(view: &ClusterView) -> String {
    let repaired = view.members.iter().filter(|member| member.repaired_files != 0);
    let repaired = repaired.map(|member| {
        let node = member.node;
        let count = member.repaired_files;
        format!("files repaired on node {node} since its start: {count}. Check its disk\n")
    });
    let damaged = view.damage.iter();
    let damaged = damaged.map(|line| format!("DAMAGED on node {}: {line}\n", view.node));
    repaired.chain(damaged).collect()
}

fn headline(view: &ClusterView) -> String {
    let ClusterView { node, role, term, .. } = view;
    let is_standby = view.members.iter().any(|member| member.node == *node && member.standby);
    let role = match role {
        NodeRole::Learner if is_standby => "standby".to_owned(),
        _ => role.to_string(),
    };
    let leads = match view.leader {
        Some(leader) if leader == *node => format!("node {node} is the leader in term {term}"),
        Some(leader) if !reaches(view, leader) => {
            format!("node {leader} is the leader according to peers; NODE {node} CANNOT REACH IT")
        }
        Some(leader) => {
            format!("node {leader} is the leader in term {term}; this is node {node}, {role}")
        }
        None => format!("NO LEADER, as seen by node {node} ({role}, term {term})"),
    };
    let voters = view.members.iter().filter(|member| member.voter).count();
    let medium = match view.policy {
        ClusterPolicy::Durable => "on disk",
        ClusterPolicy::Replicated => "in memory",
    };
    let majority = voters / 2 + 1;
    let drill = if view.drill { "DRILL, isolated from production: " } else { "" };
    let suspended =
        String::from_iter(LedgerFault::warnings(view.ledger_fault, view.suspended).map(|it| format!("{it}\n")));
    let partition = if view.partition == 0 { String::new() } else { format!("partition {}: ", view.partition) };
    format!(
        "{drill}{partition}{leads}\n{suspended}policy {}: an order is acknowledged when it is {medium} on {majority} of {voters} nodes\n\
         committed up to batch {}, applied up to {}\n",
        view.policy, view.committed, view.applied
    )
}

/// One line for the cluster key, or one for each node while their keys differ. Also names the connections without
/// encryption.
fn keys(view: &ClusterView) -> String {
    let known = || view.members.iter().filter(|m| !m.accepted_keys.is_empty());
    let Some(first) = known().next().map(|member| &member.accepted_keys) else {
        return String::new();
    };
    let has_only_this_key =
        |member: &MemberView| member.accepted_keys == *first && member.key.iter().all(|key| *key == first[0]);
    let line = |member: &MemberView| {
        let used = member.key.as_ref().map(|key| format!("; its connection uses {key}"));
        let node = member.node;
        let accepted = member.accepted_keys.join(" and ");
        format!("node {node} accepts key {accepted}{}\n", used.unwrap_or_default())
    };
    let mut text = match &first[..] {
        [key] if known().all(has_only_this_key) => format!("cluster key {key}\n"),
        _ => known().map(line).collect(),
    };
    for member in view.members.iter().filter(|m| m.encrypted == Some(false)) {
        let node = member.node;
        text += &format!("the connection to node {node} is NOT ENCRYPTED (`cluster.encryption`)\n");
    }
    text
}

/// The remedy for nodes that lack a gateway key, unless the lines about standbys have it.
fn gateway_keys(view: &ClusterView) -> String {
    let is_leader = view.leader == Some(view.node);
    let members = view.members.iter().filter(|it| !(it.standby && is_leader));
    let lines = members.filter_map(|member| {
        let mut problems = member.problems.iter();
        let problem = problems.find(|it| it.starts_with(MemberView::LACKS_GATEWAY_KEY))?;
        let node = member.node;
        let remedy = site::remedy(problem);
        Some(format!("NODE {node} {problem}: if it leads, that gateway disconnects its clients. {remedy}.\n"))
    });
    lines.collect()
}

/// The remedy for a leader behind a slow link, if there is one.
pub fn slow_link(members: &[MemberView]) -> String {
    let remedy = site::remedy(MemberView::SLOW_LINK);
    let leader = members.iter().find(|member| member.has_problem(MemberView::SLOW_LINK));
    leader.map(|it| format!("THE LEADER, NODE {}, IS BEHIND A SLOW LINK. {remedy}.\n", it.node)).unwrap_or_default()
}

fn lagging_voters(view: &ClusterView) -> String {
    let remedy = site::remedy(MemberView::LAGGING);
    let voters = view.members.iter().filter(|it| it.voter && it.connected && it.has_problem(MemberView::LAGGING));
    let lines = voters.map(|it| format!("NODE {} LAGS, and does not count as redundancy. {remedy}.\n", it.node));
    lines.collect()
}

pub fn reaches(view: &ClusterView, node: u64) -> bool {
    let mut members = view.members.iter();
    members.any(|member| member.node == node && member.connected)
}

/// Fails if the cluster cannot commit, so that scripts can check the exit code. The arguments are those of [`status`].
pub fn check_can_commit(view: &ClusterView, leader_view: Option<&ClusterView>) -> Result<(), Fatal> {
    if view.leader.is_none() {
        return Err(Fatal::new(ExitCode::CheckFailed, "cluster: no leader, so no orders are acknowledged"));
    }
    if site::lacks_quorum_with_progress(leader_view.unwrap_or(view)) {
        let what = format!("cluster: {}; {}", site::NO_QUORUM_WITH_PROGRESS, site::NO_QUORUM_WITH_PROGRESS_REMEDY);
        return Err(Fatal::new(ExitCode::CheckFailed, what));
    }
    Ok(())
}

fn row(view: &ClusterView, member: &MemberView) -> Vec<String> {
    let number = |value: Option<u64>| value.map_or_else(|| "-".to_owned(), |v| v.to_string());
    let role = match (view.leader == Some(member.node), member.voter) {
        (true, _) => "leader",
        (false, true) => "follower",
        (false, false) if member.standby => "standby",
        (false, false) => "learner",
    };
    let round_trip = member.round_trip_us.map_or_else(|| "-".to_owned(), |us| format!("{:.2} ms", us as f64 / 1e3));
    vec![
        member.node.to_string(),
        role.to_owned(),
        member.version.clone().unwrap_or_else(|| "-".to_owned()),
        number(member.last),
        number(member.stored),
        number(member.lag_batches),
        round_trip,
        state(view, member),
        match member.quorum_survives {
            None => "-".to_owned(),
            Some(true) => "quorum holds".to_owned(),
            Some(false) => "QUORUM LOST".to_owned(),
        },
    ]
}

/// Formats the progress of a state sync.
pub fn mebibytes(copied: SyncProgress) -> String {
    format!("{} of {} MiB", copied.done >> 20, copied.total >> 20)
}

fn has_diverged(member: &MemberView) -> bool {
    member.has_problem(MemberView::DIVERGED)
}

fn state(view: &ClusterView, member: &MemberView) -> String {
    if let Some(copied) = member.copied.filter(|_| member.connected) {
        return format!("state sync: {}", mebibytes(copied));
    }
    let mut problems = member.problems.clone();
    if let Some(ms) = member.last_contact_ms.filter(|ms| *ms > SILENCE_MS_MAX) {
        problems.push(format!("silent for {ms} ms"));
    }
    // Peers report their health only to the leader, and only the leader has a time of their last contact.
    let is_health_known = member.node == view.node || member.last_contact_ms.is_some();
    match (member.connected, &member.error) {
        (false, Some(why)) => format!("NOT CONNECTED: {why}"),
        (false, None) if has_diverged(member) => "NOT CONNECTED: diverged".to_owned(),
        (false, None) => "NOT CONNECTED".to_owned(),
        (true, _) if problems.is_empty() && is_health_known => "healthy".to_owned(),
        (true, _) if problems.is_empty() => "connected".to_owned(),
        (true, _) => problems.join(", "),
    }
}

/// Formats each node's digest and stream checksum, and their comparison with the responding node's.
pub fn digests(view: &ClusterView) -> String {
    let mut table = Table::new(["node", "of", "batch", "digest", "state"]).align_numbers();
    for member in &view.members {
        for (of, digest) in [("events", &member.digest), ("streams", &member.stream_checksum)] {
            let cells = match digest {
                Some(digest) => [digest.index.to_string(), digest.digest.clone(), comparison(view, member, digest)],
                None if has_diverged(member) => ["-", "-", "unknown; the node has DIVERGED"].map(str::to_owned),
                None => ["-", "-", "unknown"].map(str::to_owned),
            };
            table.row([member.node.to_string(), of.to_owned()].into_iter().chain(cells));
        }
    }
    table.to_string()
}

fn comparison(view: &ClusterView, member: &MemberView, digest: &DigestView) -> String {
    match (digest.diverged_index, digest.same_index) {
        _ if member.node == view.node => "this node".to_owned(),
        (Some(other), _) => format!("DIVERGED at batch {other}"),
        (None, 0) => "not yet compared".to_owned(),
        (None, same) => format!("matches up to batch {same}"),
    }
}

/// Whether a peer has reported a different digest or stream checksum on its current connection.
pub fn has_mismatch(view: &ClusterView) -> bool {
    let members = view.members.iter();
    let mut digests = members.flat_map(|member| member.digest.iter().chain(&member.stream_checksum));
    digests.any(|digest| digest.diverged_index.is_some())
}

/// Fails if a node has diverged, even if it has exited since, or if there are peers and none was compared.
pub fn check_digests(view: &ClusterView) -> Result<(), Fatal> {
    if has_mismatch(view) || view.members.iter().any(has_diverged) {
        let what = "cluster: the nodes' states or streams have diverged; see docs/reference/cluster.md";
        return Err(Fatal::new(ExitCode::CheckFailed, what));
    }
    let peers = || view.members.iter().filter(|member| member.node != view.node);
    let is_compared = |peer: &MemberView| peer.digest.as_ref().is_some_and(|digest| digest.same_index != 0);
    if peers().next().is_some() && !peers().any(is_compared) {
        let what = format!("cluster: node {} was not compared with any peer; see `lockstep cluster status`", view.node);
        return Err(Fatal::new(ExitCode::CheckFailed, what));
    }
    Ok(())
}

/// Where the log of each node ends, in one line.
pub fn log_ends(view: &ClusterView) -> String {
    let end = |member: &MemberView| match (member.connected, member.sequence, member.timestamp) {
        (true, Some(sequence), Some(at)) => {
            format!("node {} ends at record {sequence} ({})", member.node, Utc(at))
        }
        _ => format!("node {} is not connected, and records that only it has are lost", member.node),
    };
    let ends: Vec<_> = view.members.iter().map(end).collect();
    ends.join("; ")
}

/// What makes the correction of these members' handshake errors take effect.
fn after_fix(members: &[&MemberView]) -> &'static str {
    let has_other_key = |member: &&MemberView| member.error.as_deref().is_some_and(site::is_other_key);
    if members.iter().all(has_other_key) {
        " by copying the cluster key; no restart is needed"
    } else {
        ", then restart it"
    }
}

/// The hint for a node that has no connected peer and at least one failed handshake.
fn handshake_hint(view: &ClusterView) -> Option<String> {
    let node = view.node;
    let peers = || view.members.iter().filter(|member| member.node != node);
    if view.leader.is_some() || peers().any(|member| member.connected) {
        return None;
    }
    let rejected: Vec<_> = peers().filter(|m| m.error.is_some()).collect();
    let then = after_fix(&rejected);
    Some(match rejected[..] {
        [] => return None,
        // With a single failing peer, either side may be misconfigured.
        [other] => format!(
            "The handshake between node {node} and node {} fails: fix the node that is new or was changed{then}.\n",
            other.node
        ),
        _ => format!(
            "The handshakes between this node and its peers fail for the reasons above: fix node {node}{then}. \
             For the state of the cluster, run `lockstep cluster status` on another node.\n"
        ),
    })
}

/// Why connected voters are restricted while there is no leader, and how to get one.
fn restriction_hints(view: &ClusterView) -> Vec<String> {
    let voters = || view.members.iter().filter(|member| member.voter);
    let hint = |member: &MemberView| {
        let why = if member.has_problem(MemberView::TRUNCATED_TAIL) {
            "it truncated its log tail at its start, and that may have been acknowledged data"
        } else if member.has_problem(MemberView::DATA_LOSS) {
            "it lost unsynced acknowledgements, or its disk was copied or rolled back"
        } else {
            return None;
        };
        Some(format!("Node {} is restricted: {why}.", member.node))
    };
    let mut hints: Vec<_> = voters().filter_map(hint).collect();
    if hints.is_empty() || view.leader.is_some() {
        return Vec::new();
    }
    if !site::reaches_quorum(view) {
        // `recover` would be refused.
        return hints;
    }
    let hint = if voters().all(|member| member.connected) {
        "All voters are connected, so they elect the longest log, and suspend trading if records may be lost."
    } else {
        "A missing voter may have the only copy, so the cluster waits until all voters are present. Start it. If one never \
         returns, run `lockstep cluster recover --accept-loss unknown` on the node with the longest log, which loses an \
         unknown number of acknowledged records."
    };
    hints.push(hint.to_owned());
    hints
}

/// What to do next, and where to learn more.
fn hint(view: &ClusterView) -> String {
    if let Some(hint) = handshake_hint(view) {
        return hint;
    }
    let learners = || view.members.iter().filter(|it| !it.voter && !it.standby);
    let successor = learners().rfind(|it| it.connected && view.leader.is_some());
    let away = view.members.iter().filter(|member| !member.connected);
    let mut hints: Vec<_> = away
        .map(|member| {
            let node = member.node;
            let start = format!("Node {node}: start it (`lockstep serve`), or repair the network.");
            let remedy = match (member.voter, member.standby) {
                (true, _) | (_, true) => format!("`lockstep cluster replace {node}`"),
                (false, false) => {
                    format!("`lockstep cluster remove {node}`, then `lockstep cluster add`")
                }
            };
            let hint = match member.error {
                Some(_) => format!("Node {node}: fix the error above{}.", after_fix(&[member])),
                None if member.has_problem(MemberView::UNRESOLVED) => format!(
                    "Node {node}: the host in {} does not resolve here: correct DNS or /etc/hosts.",
                    member.address
                ),
                None if has_diverged(member) => format!("Node {node} has diverged. {}.", site::remedy(MemberView::DIVERGED)),
                None if view.leader.is_none() => start,
                None => format!("{start} If its disk is lost: {remedy}."),
            };
            match successor.filter(|_| member.voter) {
                Some(MemberView { node: new, .. }) => format!(
                    "If node {new} replaces node {node}, finish with `lockstep cluster replace {node} --by {new}`. Otherwise:\n{hint}"
                ),
                None => hint,
            }
        })
        .collect();
    hints.extend(learners().map(|MemberView { node, .. }| {
        format!("Node {node} becomes a voter only while `lockstep cluster add` or `replace` runs: if that was interrupted, repeat it.")
    }));
    hints.extend(restriction_hints(view));
    hints.extend(view.waiting.iter().map(|why| format!("Node {}: {why}.", view.node)));
    if view.is_isolated() {
        hints.push(format!("Node {}: {}.", view.node, ClusterView::ISOLATED));
    } else if view.leader.is_none() {
        let removed = "If other nodes are trading, this node may have been removed: `lockstep cluster status` there shows the members.";
        hints.push(removed.to_owned());
    }
    match view.leader {
        Some(leader) if leader != view.node => {
            hints.push(format!(
                "The leader, node {leader}, has not reported replication lag and health: run this command there."
            ));
        }
        Some(_) => {}
        // A promotion would be refused.
        None if site::reaches_quorum(view) => hints.push(
            "Each node's event log shows why there is no leader; see \"Alarms\" in docs/reference/cluster.md.".to_owned(),
        ),
        None => hints.push(
            "Only if a majority of the voters is permanently lost, run `lockstep cluster promote --force` on the node with the most records; \
             whatever only the lost nodes have acknowledged is then lost (docs/how-to/disaster.md). Each node's event log shows why there is no leader; see \"Alarms\" in docs/reference/cluster.md."
                .to_owned(),
        ),
    }
    hints.into_iter().map(|hint| hint + "\n").collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_admin_api::protocol::FencedView;

    fn member(node: u64, quorum_survives: bool) -> MemberView {
        MemberView {
            node,
            protocol: None,
            encrypted: None,
            data_path: None,
            key: None,
            accepted_keys: Vec::new(),
            address: format!("10.0.0.{node}:9100"),
            clients: format!("10.0.0.{node}:9001"),
            voter: true,
            standby: false,
            lag_records: None,
            lag_ms: None,
            connected: true,
            error: None,
            version: Some("0.1.0".to_owned()),
            last: Some(90),
            sequence: Some(1_000),
            timestamp: Some(0),
            stored: Some(88),
            lag_batches: Some(0),
            last_contact_ms: Some(3),
            round_trip_us: None,
            problems: Vec::new(),
            repaired_files: 0,
            copied: None,
            quorum_survives: Some(quorum_survives),
            digest: None,
            stream_checksum: None,
        }
    }

    #[test]
    fn status_shows_quorum_impact_and_hints() {
        let mut dead = member(3, true);
        dead.connected = false;
        dead.last_contact_ms = None;
        dead.error = Some("it has another cluster key".to_owned());
        let view = ClusterView {
            partition: 0,
            node: 1,
            role: NodeRole::Leader,
            term: 7,
            leader: Some(1),
            policy: ClusterPolicy::Durable,
            committed: 88,
            applied: 88,
            serving: false,
            suspended: false,
            ledger_fault: None,
            drill: false,
            promotion: None,
            switch_refused: None,
            waiting: None,
            members: vec![member(1, false), member(2, false), dead],
            damage: Vec::new(),
            fenced: Vec::new(),
            gateways: None,
            gateway_releases: Vec::new(),
            backup: None,
        };
        let text = status(&view, None);
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines[0], "node 1 is the leader in term 7");
        assert!(lines[1].ends_with("on disk on 2 of 3 nodes"), "{text}");
        assert!(lines[4].ends_with("QUORUM LOST"), "{text}");
        let third = "NOT CONNECTED: it has another cluster key  quorum holds";
        assert!(lines[6].ends_with(third), "{text}");
        assert!(lines[7].starts_with("Node 3: fix the error above"), "{text}");
        assert!(check_can_commit(&view, None).is_ok());

        // Regression: after an interrupted `replace`, the only advice was to restart the old node.
        let mut replacing = view.clone();
        replacing.members.push(member(4, true));
        replacing.members[3].voter = false;
        let text = status(&replacing, None);
        assert!(text.contains("cluster replace 3 --by 4`"), "{text}");

        // Regression: the only advice for a node that a wrong release had outvoted was to start it.
        let mut outvoted = view.clone();
        (outvoted.members[2].error, outvoted.members[2].problems) = (None, vec![MemberView::DIVERGED.to_owned()]);
        let text = status(&outvoted, None);
        assert!(text.contains("NOT CONNECTED: diverged") && text.contains("wrong-release.md"), "{text}");

        let mut keyed = view.clone();
        keyed.members[0].accepted_keys = vec!["old".to_owned()];
        let peer = &mut keyed.members[1];
        (peer.accepted_keys, peer.key) = (vec!["old".to_owned()], Some("old".to_owned()));
        assert_eq!(keys(&keyed), "cluster key old\n");
        keyed.members[1].accepted_keys.insert(0, "new".to_owned());
        keyed.members[1].encrypted = Some(false);
        let expected = "node 1 accepts key old\nnode 2 accepts key new and old; its connection uses old\n\
            the connection to node 2 is NOT ENCRYPTED (`cluster.encryption`)\n";
        assert_eq!(keys(&keyed), expected);

        let mut lacking = view.clone();
        lacking.members[1].problems = vec!["lacks gateway key 0a".to_owned()];
        for is_standby in [false, true] {
            lacking.members[1].standby = is_standby;
            let text = status(&lacking, None);
            assert_eq!(text.matches(MemberView::GATEWAY_KEY_REMEDY).count(), 1, "{text}");
        }

        // Regression: a standby existed, but failover had been disabled for five years (Tokyo, 1
        // October 2020).
        let mut with_standby = view.clone();
        let standby = &mut with_standby.members[1];
        standby.voter = false;
        standby.standby = true;
        (standby.lag_records, standby.lag_ms) = (Some(7), Some(4));
        let mut on_standby = with_standby.clone();
        on_standby.node = 2;
        on_standby.role = NodeRole::Learner;
        assert!(headline(&on_standby).contains("this is node 2, standby\n"));
        let text = status(&with_standby, None);
        assert!(text.contains("7 records of the last 4 ms would be lost"), "{text}");
        let standby = &mut with_standby.members[1];
        standby.lag_ms = Some(60_000);
        standby.version = Some("0.0.9".to_owned());
        standby.problems = vec!["disk stalled".to_owned()];
        with_standby.switch_refused = Some("it is Sunday".to_owned());
        let text = status(&with_standby, None);
        for problem in ["disk stalled", "release 0.0.9", "lag is 60000 ms"] {
            let begin = "STANDBY 2 IS NOT READY FOR FAILOVER";
            let mut warnings = text.lines().filter(|line| line.starts_with(begin));
            assert!(warnings.any(|line| line.contains(problem)), "{text}");
        }
        assert!(text.contains("REFUSED NOW: it is Sunday"), "{text}");

        with_standby.members[1].connected = false;
        let text = status(&with_standby, None);
        assert!(text.contains("`lockstep cluster replace 2`"), "{text}");

        // Regression: a lost site regained power and resumed trading. The status had not shown that
        // its nodes were not yet notified.
        let mut promoted = view.clone();
        let fenced_node = |node, address: Option<&str>, notified| FencedView {
            node,
            address: address.map(str::to_owned),
            notified,
            error: None,
        };
        let address = Some("10.0.0.1:9100");
        promoted.fenced =
            vec![fenced_node(7, address, false), fenced_node(8, None, false), fenced_node(9, address, true)];
        let text = status(&promoted, None);
        for line in [
            "NODE 7 IS FENCED BUT NOT YET NOTIFIED: 10.0.0.1:9100 does not respond",
            "NODE 8 IS FENCED BUT NOT YET NOTIFIED: its address is unknown",
            "Node 9 is fenced and has been notified",
        ] {
            assert!(text.contains(line), "{text}");
        }

        // Regression: a node that reached a follower but not the leader reported "NO LEADER".
        let mut partitioned = view.clone();
        (partitioned.node, partitioned.leader) = (2, Some(3));
        let text = status(&partitioned, None);
        assert!(text.starts_with("node 3 is the leader according to peers; NODE 2 CANNOT REACH IT"), "{text}");

        // Regression: without a leader, the command exited with 0 and gave no hint.
        partitioned.leader = None;
        partitioned.members[2].error = None;
        let text = status(&partitioned, None);
        assert!(text.starts_with("NO LEADER"), "{text}");
        assert!(text.contains("Alarms"), "{text}");
        assert!(check_can_commit(&partitioned, None).is_err());

        // Two of three nodes are connected, and still there is no leader.
        assert!(!text.contains("is restricted"), "{text}");
        partitioned.members[0].problems = vec![MemberView::TRUNCATED_TAIL.to_owned()];
        let text = status(&partitioned, None);
        for part in [
            "Node 1 is restricted: it truncated its log tail",
            "If one never returns, run `lockstep cluster recover --accept-loss",
        ] {
            assert!(text.contains(part), "{text}");
        }

        // Regression: a restored node advised both `recover` and `promote`, and one of them was refused.
        assert!(!text.contains("promote"), "{text}");
        partitioned.members[0].connected = false;
        partitioned.members[1].problems = vec![MemberView::DATA_LOSS.to_owned()];
        let text = status(&partitioned, None);
        assert!(text.contains("Node 2 is restricted"), "{text}");
        assert!(text.contains("cluster promote --force"), "{text}");
        assert!(!text.contains("recover"), "{text}");
    }

    /// Regression: on a follower the table had dashes and sent the operator to the leader, and no node showed gateways
    /// or the backup.
    #[test]
    fn standby_shows_the_leaders_view_and_its_own_faults() {
        let view = |node: u64, backup: serde_json::Value| -> ClusterView {
            let mut members = [1, 2, 3].map(|node| member(node, true));
            (members[2].voter, members[2].standby, members[2].lag_records) = (false, true, Some(0));
            let view = serde_json::json!({
                "node": node, "role": "learner", "term": 1, "leader": 1, "policy": "durable", "committed": 1, "applied": 1,
                "members": members, "gateways": 2, "backup": backup,
            });
            serde_json::from_value(view).unwrap()
        };
        let mut leader = view(1, serde_json::json!({ "lag_records": 0 }));
        leader.members[1].problems = vec![MemberView::DISK_STALLED.to_owned()];
        let mut standby = view(3, serde_json::json!({ "sequence": 40, "lag_records": 2 }));
        standby.members[1].connected = false;
        let text = status(&standby, Some(&leader));
        for part in [
            "this is node 3, standby",
            "gateways connected to node 1: 2",
            "continuous backup on node 1: none",
            "continuous backup on node 3: up to record 40, lag 2 records",
            "disk stalled",
            "If the leader's site were lost now and standby 3 were promoted: nothing would be lost",
            "NODE 3 CANNOT REACH NODE 2",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
        assert!(!text.contains("run this command"), "{text}");
        assert!(status(&standby, None).contains("node 1, has not reported"));
    }

    /// Regression: the command exited with 0 while the leader could send its log to no other voter.
    #[test]
    fn the_exit_code_says_whether_a_quorum_makes_progress() {
        let view = |node: u64, members: &[MemberView]| -> ClusterView {
            let view = serde_json::json!({
                "node": node, "role": "follower", "term": 1, "leader": 1, "policy": "durable", "committed": 1, "applied": 1,
                "members": members,
            });
            serde_json::from_value(view).unwrap()
        };
        let healthy = [1, 2, 3, 4].map(|node| MemberView { voter: node != 4, ..member(node, true) });
        let (behind, stalled) = (MemberView::BEHIND_RETENTION, MemberView::NO_PROGRESS);
        // The problems of two followers and a standby. `None` is a node that is not connected.
        for (problems, can_commit) in [
            ([Some(behind), Some(behind), Some("")], false),
            ([Some(stalled), Some(behind), Some("")], false),
            ([Some(behind), None, Some("")], false),
            ([Some(behind), Some(""), Some(behind)], true),
            ([Some(stalled), Some(MemberView::CLOCK_SKEW), None], true),
        ] {
            let mut members = healthy.clone();
            for (member, problem) in members[1..].iter_mut().zip(problems) {
                member.connected = problem.is_some();
                member.problems.extend(problem.filter(|it| !it.is_empty()).map(str::to_owned));
            }
            let leader = view(1, &members);
            assert_eq!(check_can_commit(&leader, None).is_ok(), can_commit, "{problems:?}");
            assert_eq!(check_can_commit(&view(2, &healthy), Some(&leader)).is_ok(), can_commit, "{problems:?}");
        }
    }

    /// Regression: a node with the wrong key advised fixing and restarting each of its healthy
    /// peers.
    #[test]
    fn rejected_node_does_not_blame_peers() {
        let mut members = vec![member(1, true), member(2, true), member(6, true)];
        for other in &mut members[..2] {
            other.connected = false;
            other.error = Some("it has another cluster key".to_owned());
        }
        let mut view = ClusterView {
            partition: 0,
            node: 6,
            role: NodeRole::Follower,
            term: 0,
            leader: None,
            policy: ClusterPolicy::Durable,
            committed: 0,
            applied: 0,
            serving: false,
            suspended: false,
            ledger_fault: None,
            drill: false,
            promotion: None,
            switch_refused: None,
            waiting: None,
            members,
            damage: Vec::new(),
            fenced: Vec::new(),
            gateways: None,
            gateway_releases: Vec::new(),
            backup: None,
        };
        let text = status(&view, None);
        assert!(text.contains("fix node 6"), "{text}");
        assert!(!text.contains("restart it"), "keys are reloaded: {text}");
        assert!(!text.contains("Node 1:"), "{text}");

        // One peer is down, so either the responding node or the remaining peer may be
        // misconfigured.
        view.members[0].error = None;
        let text = status(&view, None);
        assert!(text.contains("between node 6 and node 2 fails"), "{text}");

        // A node with a connection belongs to the cluster.
        view.members[0].connected = true;
        let text = status(&view, None);
        assert!(text.contains("Node 2: fix the error above"), "{text}");
    }

    /// The view of `node` in a cluster of three voters and standby 4, whose nodes are all 300 ms apart.
    fn distant_cluster(node: u64) -> ClusterView {
        let mut members = [1, 2, 3, 4].map(|node| MemberView { round_trip_us: Some(300_000), ..member(node, true) });
        (members[3].voter, members[3].standby, members[3].lag_records) = (false, true, Some(0));
        let role = if node == 1 { "leader" } else { "learner" };
        let view = serde_json::json!({
            "node": node, "role": role, "term": 1, "leader": 1, "policy": "durable", "committed": 1, "applied": 1,
            "members": members,
        });
        serde_json::from_value(view).unwrap()
    }

    /// Regression: a leader behind a slow link and a voter that was 13 s behind were both shown as healthy.
    #[test]
    fn delays_are_reported_but_distance_is_healthy() {
        let mut view = distant_cluster(1);
        let healthy = status(&view, None);
        assert_eq!(healthy.matches("300.00 ms   healthy").count(), 4, "{healthy}");
        assert_eq!(row(&view, &member(2, true))[6..8], ["-", "healthy"], "an earlier release reports no round trip");

        view.members[0].problems = vec![MemberView::SLOW_LINK.to_owned()];
        view.members[1].problems = vec![MemberView::LAGGING.to_owned()];
        view.members[2].last_contact_ms = Some(700);
        view.members[3].problems = vec![MemberView::LAGGING.to_owned()];
        view.members[3].lag_ms = Some(900);
        let text = status(&view, None);
        for part in ["NODE 1, IS BEHIND", "cluster transfer", "NODE 2 LAGS", "silent for 700 ms", "4 IS NOT READY"] {
            assert_eq!(text.matches(part).count(), 1, "{part}: {text}");
            assert!(!healthy.contains(part), "{part}: {healthy}");
        }
        assert!(check_can_commit(&view, None).is_ok());
    }

    /// Regression: without the leader's view, a peer was shown as healthy, although only the leader knows its health.
    #[test]
    fn a_peer_of_unknown_health_is_only_connected() {
        let mut view = distant_cluster(4);
        for member in &mut view.members {
            member.last_contact_ms = None;
        }
        let states = Vec::from_iter(view.members.iter().map(|member| state(&view, member)));
        assert_eq!(states, ["connected", "connected", "connected", "healthy"]);
    }

    /// Regression: `cluster digest` passed if no peer was compared, and after a diverged peer had exited.
    #[test]
    fn digests_pass_only_after_a_comparison() {
        let digest =
            |same_index| Some(DigestView { index: 9, digest: "0a".to_owned(), same_index, diverged_index: None });
        let mut view = distant_cluster(1);
        view.members[0].digest = digest(9);
        view.members[1].digest = digest(0);
        let text = digests(&view);
        assert!(text.contains("this node") && !text.contains("matches"), "{text}");
        assert!(check_digests(&view).unwrap_err().message.contains("not compared with any peer"));

        view.members[1].digest = digest(9);
        assert!(check_digests(&view).is_ok());

        view.members[2].connected = false;
        view.members[2].problems = vec![MemberView::DIVERGED.to_owned()];
        assert!(digests(&view).contains("DIVERGED"));
        assert!(check_digests(&view).unwrap_err().message.contains("have diverged"));

        view.members.truncate(1);
        assert!(check_digests(&view).is_ok(), "the only node has no peer to differ from");
    }

    /// Regression: a standby that was 5 s behind on a congested line reported that nothing would be lost.
    #[test]
    fn a_stale_standby_promises_nothing() {
        let leader = distant_cluster(1);
        let mut standby = distant_cluster(4);
        for stale_ms in [None, Some(5_000)] {
            let promotion = serde_json::json!({
                "sequence": 9, "timestamp": 0, "time_step_ns": 0, "lag_records": 0, "lag_ms": 0, "loss_known": true,
                "stale_ms": stale_ms, "unapplied": 0, "synced": true, "becomes_durable": false,
            });
            standby.promotion = serde_json::from_value(promotion).unwrap();
            for text in [status(&standby, None), status(&standby, Some(&leader))] {
                // Regression: the standby's own figure followed the leader's, and contradicted it.
                assert_eq!(text.matches("would be lost").count(), usize::from(stale_ms.is_none()), "{text}");
                assert_eq!(text.contains("stale information"), stale_ms.is_some(), "{text}");
                assert_eq!(text.contains("stale by up to 5000 ms"), stale_ms.is_some(), "{text}");
            }
        }
    }
}
