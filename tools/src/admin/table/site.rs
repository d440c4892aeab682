//! What a loss of the site would cost now, and what would keep a standby from taking over, in `cluster status`.

use lockstep_api::admin::protocol::{ClusterView, FencedView, MemberView, PromotionView};
use lockstep_runtime::clock::{SKEW_NS_MAX, signed_span};

/// A standby that lacks records for longer does not keep up.
const LAG_MS_MAX: u64 = 1_000;

/// What would keep a standby from taking over well, and what to do about it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Hindrance {
    pub what: String,
    pub remedy: &'static str,
}

/// A line for each standby, or for the node that answers if it could go on alone.
pub fn lines(view: &ClusterView) -> String {
    let standbys = view.members.iter().filter(|member| member.standby);
    let is_leader = view.leader == Some(view.node);
    let mut text = String::new();
    for member in standbys {
        match (is_leader, &view.promotion) {
            (true, _) => text += &of_standby(view, member),
            (false, Some(promotion)) if member.node == view.node => text += &of_this(promotion),
            _ => {}
        }
    }
    if let Some(why) = &view.switch_refused {
        text += &format!("`lockstep cluster switch-site` WOULD BE REFUSED NOW: {why}.\n");
    }
    if !is_leader && view.leader.is_none() && text.is_empty() {
        text = view.promotion.as_ref().map(of_this).unwrap_or_default();
    }
    view.fenced.iter().for_each(|node| text += &cut_off(node));
    text
}

/// A node of a site that was cut off, and what is left to do about it.
fn cut_off(view: &FencedView) -> String {
    let FencedView { node, notified, .. } = view;
    if *notified {
        return format!(
            "Node {node} was cut off, and has heard that the group has gone on without it. `lockstep cluster rejoin` there brings its machine \
             back. If it never comes back: `lockstep cluster remove {node}`.\n"
        );
    }
    let when = match (&view.address, &view.error) {
        (None, _) => {
            "nobody knows its address, so nobody can tell it: make sure that it does not start"
                .to_owned()
        }
        (Some(address), None) => {
            format!("{address} does not answer; this group tells it as soon as it does")
        }
        (Some(address), Some(why)) => format!("{address} answers, but {why}"),
    };
    format!(
        "NODE {node} WAS CUT OFF AND HAS NOT HEARD YET that the group has gone on without it: {when}. If it never comes back: `lockstep \
         cluster remove {node}`.\n"
    )
}

/// As the leader sees it.
fn of_standby(view: &ClusterView, member: &MemberView) -> String {
    let node = member.node;
    let all = hindrances(view, member);
    if all.is_empty() {
        return format!(
            "If this site were lost now, and standby {node} went on alone: {}.\n",
            loss(member)
        );
    }
    let lines = all.into_iter().map(|Hindrance { what, remedy }| {
        format!("STANDBY {node} COULD NOT TAKE OVER WELL: {what}. {remedy}.\n")
    });
    lines.collect()
}

/// What would be lost if this site were lost now, and the standby went on alone.
pub fn loss(member: &MemberView) -> String {
    match (member.lag_records, member.lag_ms) {
        (Some(0), _) => "nothing would be lost".to_owned(),
        (Some(lacks), Some(ms)) => format!("{lacks} records of the last {ms} ms would be lost"),
        _ => "it is not known yet what would be lost".to_owned(),
    }
}

/// All that would keep a switch to this standby from working well. `view`: of the leader.
pub fn hindrances(view: &ClusterView, standby: &MemberView) -> Vec<Hindrance> {
    let mut all = Vec::new();
    let mut add = |what: String, remedy| all.push(Hindrance { what, remedy });
    if !standby.connected {
        let why = standby.error.clone();
        let why = why.unwrap_or_else(|| "it is not connected".to_owned());
        add(why, "Start it, or mend the network to it");
        return all;
    }
    for problem in &standby.problems {
        add(problem.clone(), remedy(problem));
    }
    if standby.clients.is_empty() {
        let remedy = "Put it into `cluster.nodes` of this node's file, with `clients`";
        add("clients are not told its address".to_owned(), remedy);
    }
    let mut members = view.members.iter();
    let this = members.find(|member| member.node == view.node);
    if let (Some(theirs), Some(ours)) = (&standby.version, this.and_then(|m| m.version.as_ref()))
        && theirs != ours
    {
        let what = format!("it runs release {theirs}, and this node runs {ours}");
        add(what, "Install the same release on both (docs/upgrade.md)");
    }
    if let Some(ms) = standby.lag_ms.filter(|ms| *ms > LAG_MS_MAX) {
        let what = format!("it lacks records of the last {ms} ms");
        add(
            what,
            "Look at the load of the network to it, and of its disk",
        );
    }
    all
}

/// What to do about a member's problem, which its view names.
fn remedy(problem: &str) -> &'static str {
    match problem {
        MemberView::ENGINE_LAGGING => "Its processor is too slow or too busy: look at its load",
        MemberView::DISK_FAILING => "Its disk hangs or is nearly full: make room, or replace it",
        MemberView::CLOCK_SKEW | MemberView::NO_CLUSTER_TIME => {
            "Correct its time synchronisation (`chronyc tracking` there)"
        }
        MemberView::CATCHING_UP => "It still gets the log and the streams: wait until it has them",
        MemberView::BOOTSTRAPPING => {
            "Start the nodes that it has not met, or mend the network to them"
        }
        MemberView::DATA_LOSS => "Leave it connected until it has caught up",
        _ => "Put a new node in its place (docs/cluster.md)",
    }
}

/// What an operator must know before anything else. For a node that has only lost its links, this is the usual case.
pub fn may_trade(promotion: &PromotionView) -> String {
    let away: Vec<_> = promotion.unreachable.iter().map(u64::to_string).collect();
    match away.is_empty() {
        true => String::new(),
        false => format!(
            "THE NODES {} MAY BE TRADING WITHOUT THIS ONE: ask `lockstep cluster status` there first. If they trade, nothing is lost, and this node must \
             not go on alone.\n",
            away.join(", ")
        ),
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

/// As the node itself knows it.
fn of_this(promotion: &PromotionView) -> String {
    if !promotion.synced {
        return "This node could NOT go on alone: it does not have the group's log yet.\n"
            .to_owned();
    }
    let may_trade = may_trade(promotion);
    let lost = match promotion.lag_records {
        0 => "no record that it knows of would be lost".to_owned(),
        lacks => format!("{lacks} records of {} ms would be lost", promotion.lag_ms),
    };
    let silent = match promotion.last_contact_ms {
        Some(ms) => format!("voters were last heard {ms} ms ago"),
        None => "no voter was heard since its start".to_owned(),
    };
    let ready = match promotion.unapplied {
        0 => "its state is ready, so clients could log in within milliseconds".to_owned(),
        batches => format!("it would have to apply {batches} batches first"),
    };
    format!("{may_trade}If this node went on alone now: {lost} ({silent}); {ready}.\n")
}
