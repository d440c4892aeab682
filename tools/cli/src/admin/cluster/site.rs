//! `lockstep cluster promote` and `lockstep cluster switch-site`: site failover and switchover.

use crate::admin::connection::NodeConnection;
use crate::admin::table::site::{split_brain_warning, stale_warning, time_step};
use crate::admin::{ClientOptions, print, table};
use crate::prompt::{is_terminal, is_yes, prompt};
use lockstep_admin_api::protocol::{
    ClusterPolicy, ClusterView, Command, LedgerFault, PromoteNode, PromotionView, Reply, Scope, SwitchSite, SwitchView,
};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::utc::Utc;
use std::time::{Duration, Instant};

/// Interval between checks whether the node serves clients.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// Time for a promoted node to start serving. If it takes longer, its event log has the reason.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Switches over to the site of the requested node.
pub fn switch(options: &ClientOptions, connection: &mut NodeConnection<'_>, request: SwitchSite) -> Result<(), Fatal> {
    let to = request.to;
    let view: SwitchView = connection.view(Command::SwitchSite(request))?;
    print(options, &view, || {
        let SwitchView { from, to: leader, after_ms, .. } = view;
        let result = if view.moved {
            format!(
                "node {leader} is the leader, {after_ms} ms after the request to node {from}. Nothing was lost. The nodes of the other site are standbys \
                 now; `lockstep cluster switch-site {from}` switches back"
            )
        } else {
            // An earlier attempt of this very command may have made the switch.
            format!("node {to} is a voter, and node {leader} is the leader: there is nothing left to do")
        };
        let note = policy_note(view.voters.len(), view.policy);
        format!("{result}\n{note}")
    })
}

/// States the policy after a change of the voters, which may have made it `durable`.
pub fn policy_note(voters: usize, policy: ClusterPolicy) -> &'static str {
    match (voters, policy) {
        (1, ClusterPolicy::Durable) => {
            "The policy is `durable`: with one voter, `replicated` would rely on the memory of one machine.\n"
        }
        (_, ClusterPolicy::Durable) => "The policy is `durable`.\n",
        (_, ClusterPolicy::Replicated) => "The policy is `replicated`.\n",
    }
}

/// Force-promotes the node, and waits until clients can log in.
pub fn promote(
    options: &ClientOptions,
    connection: &mut NodeConnection<'_>,
    mut promote: PromoteNode,
) -> Result<(), Fatal> {
    // An unattended promotion skips the dry run, because every moment counts.
    if promote.fenced_by.is_empty() || !options.yes {
        promote.fenced_by = confirmed(options, connection, &promote)?;
    }
    // Without `--yes`, the operator has read the time step and agreed.
    promote.accept_clock |= !options.yes;
    let begun = Instant::now();
    let enables_venue = promote.enable_venue;
    let view: PromotionView = connection.view(Command::PromoteNode(promote))?;
    loop {
        let mut cluster: ClusterView = connection.view(Command::ShowCluster)?;
        if cluster.serving {
            if enables_venue && cluster.suspended {
                enable_venue(connection)?;
                cluster.suspended = false;
            }
            let after = begun.elapsed();
            return print(options, &view, || done(&cluster, &view, after));
        }
        if begun.elapsed() > TIMEOUT {
            let what = "cluster: the node is promoted, but clients cannot log in yet; see its event log";
            return Err(Fatal::new(ExitCode::Unconfirmed, what));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn enable_venue(connection: &mut NodeConnection<'_>) -> Result<(), Fatal> {
    let reply = connection.execute(Command::Enable(Scope { venue: true, ..Scope::default() }));
    let enabled = reply.and_then(|reply| match reply {
        Reply::Records(result) => table::verdict(&result),
        _ => Ok(()),
    });
    let what = "cluster: the node is promoted, but `lockstep admin enable --venue` must be repeated";
    enabled.map_err(|fatal| Fatal::new(fatal.code, format!("{what}: {}", fatal.message)))
}

fn done(cluster: &ClusterView, view: &PromotionView, after: Duration) -> String {
    let node = cluster.node;
    let next = if cluster.drill {
        "This is a drill: no node can join it. Delete its data directory afterwards"
    } else {
        "`lockstep cluster loss` lists what was lost, once the old journal is readable. Restore redundancy soon: `lockstep cluster add`"
    };
    let trading =
        LedgerFault::warnings(cluster.ledger_fault, cluster.suspended).next().unwrap_or("the venue is enabled");
    format!(
        "node {node} is promoted and continues from record {}; clients can log in, {} ms after the command.\n{}.\n\
         Now {trading}.\n{next}\n",
        view.sequence + 1,
        after.as_millis(),
        effects(view)
    )
}

/// The effects of a promotion, as printed before and after it.
fn effects(view: &PromotionView) -> String {
    let policy = if view.becomes_durable {
        ". The policy changes from `replicated` to `durable`, so each acknowledgement waits for the disk: with one voter, \
         `replicated` would rely on the memory of one machine"
    } else {
        ""
    };
    loss(view) + policy
}

/// The data loss of a promotion, as far as the node can determine it.
fn loss(view: &PromotionView) -> String {
    let step = time_step(view);
    let end = Utc(view.timestamp);
    let lag = view.lag_records;
    let lag_ms = view.lag_ms;
    if view.loss_known && view.stale_ms.is_none() {
        let known = match lag {
            0 => "No record that a peer reported is lost".to_owned(),
            _ => format!("{lag} records ({lag_ms} ms) that peers reported are lost"),
        };
        return format!("{step}. {known}, and no other acknowledged record. The last local record is from {end}");
    }
    let contact = match view.last_contact_ms {
        Some(ms) if view.unreachable.is_empty() => {
            format!("The last contact with a voter was {ms} ms ago")
        }
        Some(ms) => {
            format!("This node is disconnected from voters, and its last contact with any voter was {ms} ms ago")
        }
        None => "This node has had no contact with a voter since it started".to_owned(),
    };
    let stale = stale_warning(view).map(|warning| warning + ". ").unwrap_or_default();
    format!(
        "{step}. THE LOSS IS UNKNOWN. {stale}{contact}. Everything acknowledged after its last record, which is from {end}, is lost: at least \
         {lag} records, and possibly many more"
    )
}

/// Shows the expected loss, and prompts for the fencing method and for confirmation. Returns the
/// fencing method.
fn confirmed(
    options: &ClientOptions,
    connection: &mut NodeConnection<'_>,
    request: &PromoteNode,
) -> Result<String, Fatal> {
    let check = PromoteNode { accept_loss: request.accept_loss, dry_run: true, ..PromoteNode::default() };
    let view: PromotionView = connection.view(Command::PromoteNode(check))?;
    connection.disconnect();
    let effects = effects(&view);
    if !is_terminal() {
        let missing = if request.fenced_by.is_empty() {
            "state how the other nodes were fenced with --fenced-by \"…\", and add --yes to confirm"
        } else {
            "add --yes to confirm"
        };
        let what = format!(
            "cluster: {}this cannot be undone. {effects}. Nothing was done; {missing}",
            split_brain_warning(&view)
        );
        return Err(Fatal::new(ExitCode::Usage, what));
    }
    eprintln!(
        "{}This cannot be undone. This node is force-promoted and continues from record {}. {effects}.\nIf one of the other nodes still serves clients, \
         both sites acknowledge orders, and those of one site are lost.",
        split_brain_warning(&view),
        view.sequence + 1
    );
    let fenced_by = if request.fenced_by.is_empty() {
        prompt("How were the other nodes fenced? It is recorded in the log: ")
    } else {
        request.fenced_by.clone()
    };
    if fenced_by.trim().is_empty() {
        return Err(Fatal::new(ExitCode::Usage, "cluster: nothing was done"));
    }
    if options.yes || is_yes(&prompt("Proceed? [y/N] ")) {
        return Ok(fenced_by);
    }
    Err(Fatal::new(ExitCode::Usage, "cluster: nothing was done"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a disconnected standby began with "6 records that peers reported are lost", and 750 were.
    #[test]
    fn reported_lag_is_only_a_minimum_of_an_unknown_loss() {
        let mut view = PromotionView {
            sequence: 9,
            timestamp: 0,
            time_step_ns: 0,
            clock_skew_ns: None,
            lag_records: 6,
            lag_ms: 1,
            loss_known: false,
            unreachable: vec![1, 2, 3],
            last_contact_ms: Some(7_500),
            stale_ms: None,
            unapplied: 0,
            synced: true,
            becomes_durable: false,
        };
        let text = loss(&view);
        for part in ["UNKNOWN", "disconnected", "7500 ms ago", "at least 6 records"] {
            assert!(text.contains(part), "{text}");
        }

        view.loss_known = true;
        let text = loss(&view);
        assert!(!text.contains("UNKNOWN") && !text.contains("stale"), "{text}");
        view.stale_ms = Some(5_000);
        let text = loss(&view);
        assert!(text.contains("UNKNOWN") && text.contains("stale by up to 5000 ms"), "{text}");
    }
}
