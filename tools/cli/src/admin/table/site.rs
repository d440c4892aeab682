//! The disaster recovery lines of `cluster status`: the current RPO, and each standby's readiness
//! for failover.

use lockstep_admin_api::protocol::{ClusterView, FencedView, MemberView, PromotionView};
use lockstep_runtime::clock::{SKEW_NS_MAX, signed_span};

/// A standby with more replication lag than this is not keeping up.
const LAG_MS_MAX: u64 = 1_000;
/// The problem that [`with_staleness`] adds.
const STALE: &str = "stale information";

/// A reason why a standby is not ready for failover, with its remedy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FailoverBlocker {
    pub what: String,
    pub remedy: &'static str,
}

/// A line for each standby if `fullest` is the leader's view, and the promotion preview of the responding node.
pub fn lines(view: &ClusterView, fullest: &ClusterView) -> String {
    let is_standby = view.members.iter().any(|member| member.standby && member.node == view.node);
    let mut text = String::new();
    let has_leaders_view = fullest.leader == Some(fullest.node);
    if has_leaders_view {
        let site = if is_standby && view.node != fullest.node { "the leader's site" } else { "this site" };
        let standbys = fullest.members.iter().filter(|member| member.standby);
        text.extend(standbys.map(|member| standby_lines(fullest, member, site)));
    }
    if is_standby && let Some(promotion) = &view.promotion {
        // The leader also counts the records that are on their way. This node's lower figure would contradict it.
        if has_leaders_view && promotion.synced && promotion.stale_ms.is_none() {
            text += &format!("If this node were promoted now: {}.\n", readiness(promotion));
        } else {
            text += &promotion_preview(promotion, view.leader);
        }
    }
    if let Some(why) = &fullest.switch_refused {
        text += &format!("`lockstep cluster switch-site` WOULD BE REFUSED NOW: {why}.\n");
    }
    if view.leader.is_none() && text.is_empty() && !reaches_quorum(view) {
        text = view.promotion.as_ref().map(|promotion| promotion_preview(promotion, None)).unwrap_or_default();
    }
    let is_rejoining = fullest.members.iter().any(is_awaited);
    fullest.fenced.iter().for_each(|node| text += &fenced_node(node, is_rejoining));
    text
}

/// Returns `fullest`, with one more problem for the responding node of `view` if that is a standby whose information is
/// stale. The leader does not report that.
pub fn with_staleness(view: &ClusterView, fullest: &ClusterView) -> ClusterView {
    let mut fullest = fullest.clone();
    if view.promotion.as_ref().is_some_and(|promotion| promotion.stale_ms.is_some())
        && let Some(own) = fullest.members.iter_mut().find(|member| member.standby && member.node == view.node)
    {
        own.problems.push(STALE.to_owned());
    }
    fullest
}

/// Whether this is a standby that has never connected to the responding node.
pub fn is_awaited(member: &MemberView) -> bool {
    member.standby && !member.connected && member.version.is_none()
}

/// Whether the responding node is connected to a quorum. Without a leader, the remedy is then `recover`, and otherwise
/// `promote`.
pub fn reaches_quorum(view: &ClusterView) -> bool {
    let voters = || view.members.iter().filter(|member| member.voter);
    voters().filter(|member| member.connected).count() > voters().count() / 2
}

pub const NO_QUORUM_WITH_PROGRESS: &str = "no quorum receives the leader's log, so no orders are acknowledged";
pub const NO_QUORUM_WITH_PROGRESS_REMEDY: &str =
    "see \"A replica makes no progress\" and \"A node cannot catch up\" in docs/reference/cluster.md";

/// Whether the leader needs a voter that responds, but whose log does not advance. Such a leader stays in office,
/// unlike one that reaches no quorum. Only the leader's view has those problems.
pub fn lacks_quorum_with_progress(view: &ClusterView) -> bool {
    let is_stuck = |member: &&MemberView| {
        member.has_problem(MemberView::BEHIND_RETENTION) || member.has_problem(MemberView::NO_PROGRESS)
    };
    let voters = || view.members.iter().filter(|member| member.voter);
    let (stuck, advancing): (Vec<_>, Vec<_>) = voters().filter(|member| member.connected).partition(is_stuck);
    !stuck.is_empty() && advancing.len() <= voters().count() / 2
}

/// Whether a handshake error says that two nodes share no key.
pub fn is_other_key(error: &str) -> bool {
    error.contains("another cluster key")
}

/// The state of a fenced node, and the operator's next step.
fn fenced_node(view: &FencedView, is_rejoining: bool) -> String {
    let FencedView { node, notified, .. } = view;
    if *notified {
        let remedy = if is_rejoining {
            "A new standby has not started yet: if `lockstep cluster rejoin` was interrupted, repeat it with the same nodes".to_owned()
        } else {
            format!("To bring it back, run `lockstep cluster rejoin {node}` here")
        };
        return format!(
            "Node {node} is fenced and has been notified. {remedy}. If it never \
             returns: `lockstep cluster remove {node}`.\n"
        );
    }
    if view.error.as_deref().is_some_and(is_other_key) {
        return format!(
            "NODE {node} CANNOT BE FENCED: an unauthenticated response from its address claims another cluster key. If that node runs, \
             BOTH SITES MAY ACKNOWLEDGE ORDERS. Copy its key to this node as `cluster.key.new`; no restart is needed.\n"
        );
    }
    let when = match (&view.address, &view.error) {
        (None, _) => "its address is unknown, so it cannot be notified; make sure that it does not start".to_owned(),
        (Some(address), None) => {
            format!("{address} does not respond; it will be notified as soon as it does, if this node has its key")
        }
        (Some(address), Some(why)) => format!("{address} responds, but {why}"),
    };
    format!(
        "NODE {node} IS FENCED BUT NOT YET NOTIFIED: {when}. If it never returns: `lockstep \
         cluster remove {node}`.\n"
    )
}

/// A standby's readiness, as seen by the leader.
fn standby_lines(view: &ClusterView, member: &MemberView, site: &str) -> String {
    let node = member.node;
    let all = failover_blockers(view, member);
    if all.is_empty() {
        return format!("If {site} were lost now and standby {node} were promoted: {}.\n", loss(member));
    }
    let lines = all.into_iter().map(|FailoverBlocker { what, remedy }| {
        format!("STANDBY {node} IS NOT READY FOR FAILOVER: {what}. {remedy}.\n")
    });
    lines.collect()
}

/// The data loss if this site were lost now and the standby promoted.
pub fn loss(member: &MemberView) -> String {
    match (member.lag_records, member.lag_ms) {
        (Some(0), _) => "nothing would be lost".to_owned(),
        (Some(lag), Some(ms)) => format!("{lag} records of the last {ms} ms would be lost"),
        _ => "the data loss is not known yet".to_owned(),
    }
}

/// All reasons why a standby is not ready for failover. `view` must be the leader's.
pub fn failover_blockers(view: &ClusterView, standby: &MemberView) -> Vec<FailoverBlocker> {
    let mut all = Vec::new();
    let mut add = |what: String, remedy| all.push(FailoverBlocker { what, remedy });
    if !standby.connected {
        let why = standby.error.clone();
        let why = why.unwrap_or_else(|| "it is not connected".to_owned());
        let remedy = if is_other_key(&why) {
            "Copy this node's key to it; no restart is needed"
        } else {
            "Start it, or repair the network to it"
        };
        add(why, remedy);
        return all;
    }
    // Replication lag is reported below, with its size.
    let lags = standby.has_problem(MemberView::LAGGING);
    for problem in standby.problems.iter().filter(|it| *it != MemberView::LAGGING) {
        add(problem.clone(), remedy(problem));
    }
    let mut members = view.members.iter();
    let this = members.find(|member| member.node == view.node);
    if let (Some(theirs), Some(ours)) = (&standby.version, this.and_then(|m| m.version.as_ref()))
        && theirs != ours
    {
        let what = format!("it runs release {theirs}, and this node runs {ours}");
        add(what, "Install the same release on both (docs/how-to/upgrade.md)");
    }
    if let Some(ms) = standby.lag_ms.filter(|ms| lags || *ms > LAG_MS_MAX) {
        let what = format!("its replication lag is {ms} ms");
        add(what, remedy(MemberView::LAGGING));
    }
    all
}

/// The remedy for an entry of [`MemberView::problems`].
pub fn remedy(problem: &str) -> &'static str {
    match problem {
        MemberView::ENGINE_LAGGING => "Its CPU is too slow or too busy: check its load",
        MemberView::CONTROL_STALLED => "It executes no commands: check its load and its disk, and restart it",
        MemberView::DISK_STALLED => "Its writes hang: check the device (`iostat -x` there), or replace it",
        MemberView::DISK_FULL => "Free up space on its disk",
        MemberView::CLIENT_INTERFACE_DOWN => {
            "Restore the address and the link of its interface for clients (`ip address` there)"
        }
        MemberView::NO_PROGRESS => "Its log does not advance: check its disk, its event log and the leader's",
        MemberView::LAGGING => "Check the load on its network link and its disk",
        MemberView::SLOW_LINK => "Another voter would commit orders much sooner: run `lockstep cluster transfer`",
        STALE => "The voters' reports reach it late: check its network link (docs/how-to/standby.md#tune-a-long-line)",
        MemberView::CLOCK_SKEW | MemberView::NO_CLUSTER_TIME => {
            "Correct its time synchronisation (`chronyc tracking` there)"
        }
        MemberView::CATCHING_UP => "It is still receiving the log and the streams: wait until it has caught up",
        MemberView::BOOTSTRAPPING => "Start the peers that it has not connected to yet, or repair the network to them",
        MemberView::DATA_LOSS | MemberView::TRUNCATED_TAIL => "Leave it connected until it has caught up",
        MemberView::REPAIRING => "Start all nodes; `lockstep cluster status` on that node shows what it waits for",
        MemberView::DIVERGED => {
            "If it runs another binary than the others (`lockstep feature nodes`), the fault may be in their binary: \
             see docs/how-to/wrong-release.md. Otherwise keep its journal, and start it"
        }
        MemberView::UNRESOLVED => "Correct DNS, or /etc/hosts on this host",
        MemberView::BEHIND_RETENTION => "See \"A node cannot catch up\" in docs/reference/cluster.md",
        _ if problem.starts_with(MemberView::LACKS_GATEWAY_KEY) => MemberView::GATEWAY_KEY_REMEDY,
        _ => "See its event log, and \"Check cluster health\" in docs/reference/cluster.md",
    }
}

/// The split-brain warning, which is printed first. Unreachable voters are usually still trading if
/// this node is merely partitioned.
pub fn split_brain_warning(promotion: &PromotionView) -> String {
    let away: Vec<_> = promotion.unreachable.iter().map(u64::to_string).collect();
    if away.is_empty() {
        String::new()
    } else {
        format!(
            "NODES {} MAY BE TRADING WITHOUT THIS ONE: run `lockstep cluster status` there first. If they are trading, nothing is lost, and \
         this node must not be promoted.\n",
            away.join(", ")
        )
    }
}

/// How venue time continues after a promotion.
pub fn time_step(promotion: &PromotionView) -> String {
    let source = match promotion.clock_skew_ns {
        None => "this host's clock, which no peer confirms".to_owned(),
        Some(skew_ns) if skew_ns.unsigned_abs() <= SKEW_NS_MAX => "cluster time".to_owned(),
        Some(skew_ns) => format!(
            "cluster time. THIS HOST'S CLOCK IS OFF BY {}: correct it before the node restarts",
            signed_span(skew_ns)
        ),
    };
    let step = signed_span(promotion.time_step_ns);
    format!("Venue time steps by {step} from the last record to {source}")
}

/// The warning for a node that gets the voters' reports late, and so underestimates its lag.
pub fn stale_warning(promotion: &PromotionView) -> Option<String> {
    promotion.stale_ms.map(|ms| format!("This node's information is stale by up to {ms} ms"))
}

/// What is lost if the cluster continues from the responding node's log.
pub fn lost(promotion: &PromotionView) -> String {
    if let Some(stale) = stale_warning(promotion) {
        let lag = promotion.lag_records;
        return format!("THE LOSS IS UNKNOWN: at least {lag} records, and possibly many more. {stale}");
    }
    match (promotion.loss_known, promotion.lag_records) {
        (true, 0) => "no acknowledged record would be lost".to_owned(),
        (true, lag) => format!("{lag} records ({} ms) would be lost", promotion.lag_ms),
        (false, lag) => format!("THE LOSS IS UNKNOWN: at least {lag} records, and possibly many more"),
    }
}

/// The promotion preview of the responding node.
fn promotion_preview(promotion: &PromotionView, leader: Option<u64>) -> String {
    if !promotion.synced {
        return "This node CANNOT be promoted: it does not have the cluster's log yet.\n".to_owned();
    }
    let split_brain_warning = match leader {
        // The voters that are away cannot trade without the leader that this node follows.
        Some(leader) if !promotion.unreachable.contains(&leader) => String::new(),
        _ => split_brain_warning(promotion),
    };
    let lost = lost(promotion);
    let last_contact = match promotion.last_contact_ms {
        Some(ms) => format!("last contact with a voter {ms} ms ago"),
        None => "no contact with a voter since it started".to_owned(),
    };
    let ready = readiness(promotion);
    format!("{split_brain_warning}If this node were promoted now: {lost} ({last_contact}); {ready}.\n")
}

fn readiness(promotion: &PromotionView) -> String {
    match promotion.unapplied {
        0 => "its state is ready, so clients could log in within milliseconds".to_owned(),
        batches => format!("it would have to apply {batches} batches first"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: during a split brain, the only advice was `cluster remove`.
    #[test]
    fn fenced_node_with_another_key_gets_the_remedy() {
        let text = fenced_node(
            &FencedView {
                node: 1,
                address: Some("10.0.0.1:9100".to_owned()),
                notified: false,
                error: Some(lockstep_cluster::handshake::HandshakeError::Unauthenticated(8).to_string()),
            },
            false,
        );
        assert!(text.contains("CANNOT BE FENCED") && text.contains("cluster.key.new"), "{text}");
        assert!(!text.contains("cluster remove"), "{text}");
    }

    /// Regression: after an ordinary failover, the standby warned that the killed voter may be trading.
    #[test]
    fn warns_of_absent_voters_only_without_a_connected_leader() {
        let promotion = PromotionView {
            sequence: 9,
            timestamp: 0,
            time_step_ns: 0,
            clock_skew_ns: None,
            lag_records: 0,
            lag_ms: 0,
            loss_known: true,
            unreachable: vec![1],
            last_contact_ms: None,
            stale_ms: None,
            unapplied: 0,
            synced: true,
            becomes_durable: false,
        };
        let warns = |leader| promotion_preview(&promotion, leader).contains("MAY BE TRADING");
        assert_eq!([Some(2), Some(1), None].map(warns), [false, true, true]);

        // Regression: a standby that had restarted after its voters were lost said "no known record would be lost". 104
        // were.
        let text = promotion_preview(&PromotionView { loss_known: false, ..promotion }, None);
        assert!(text.contains("THE LOSS IS UNKNOWN") && !text.contains("would be lost"), "{text}");
    }
}
