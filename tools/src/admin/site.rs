//! `lockstep cluster promote` and `lockstep cluster switch-site`: another site goes on.

use super::confirm::{answer, is_yes};
use super::connection::NodeConnection;
use super::table::site::{may_trade, time_step};
use super::{Reach, print};
use crate::admin::confirm::is_terminal;
use lockstep_api::admin::protocol::{
    ClusterPolicy, ClusterView, Command, PromoteNode, PromotionView, SwitchSite, SwitchView,
};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::utc::Utc;
use std::time::{Duration, Instant};

/// Between two looks whether the node serves clients.
const LOOK_PAUSE: Duration = Duration::from_millis(1);
/// A node that needs longer has a problem that its log names.
const PATIENCE: Duration = Duration::from_secs(30);

/// Moves the votes to the site of node `to`.
pub fn switch(reach: &Reach, connection: &mut NodeConnection<'_>, to: u64) -> Result<(), Fatal> {
    let view: SwitchView = connection.view(Command::SwitchSite(SwitchSite { to }))?;
    print(reach, &view, || {
        let SwitchView {
            from,
            to: leader,
            after_ms,
            ..
        } = view;
        let result = if view.moved {
            format!(
                "node {leader} leads, {after_ms} ms after node {from} was asked. Nothing was lost. The nodes of the other site are standbys \
                 now; `lockstep cluster switch-site {from}` on node {leader} moves the group back"
            )
        } else {
            format!("node {to} votes already, and node {leader} leads: nothing was changed")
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

/// Makes the node go on alone, and waits until clients can log in there.
pub fn promote(
    reach: &Reach,
    connection: &mut NodeConnection<'_>,
    mut promote: PromoteNode,
) -> Result<(), Fatal> {
    // An unattended promotion skips the dry run, because every moment counts.
    if promote.fenced_by.is_empty() || !reach.yes {
        promote.fenced_by = confirmed(reach, connection, &promote)?;
    }
    // Without `--yes`, the operator has read the time step and agreed.
    promote.accept_clock |= !reach.yes;
    let begun = Instant::now();
    let view: PromotionView = connection.view(Command::PromoteNode(promote))?;
    loop {
        let group: ClusterView = connection.view(Command::ShowCluster)?;
        if group.serving {
            let after = begun.elapsed();
            return print(reach, &view, || done(&group, &view, after));
        }
        if begun.elapsed() > PATIENCE {
            let what =
                "cluster: the node goes on alone, but clients cannot log in yet; its log says why";
            return Err(Fatal::new(ExitCode::Unconfirmed, what));
        }
        std::thread::sleep(LOOK_PAUSE);
    }
}

fn done(group: &ClusterView, view: &PromotionView, after: Duration) -> String {
    let node = group.node;
    let next = if group.drill {
        "This is a drill: no node can join it. Delete its data directory afterwards"
    } else {
        "`lockstep cluster loss` lists what is lost when the old journal can be read. Bring further nodes in soon: `lockstep cluster add`"
    };
    format!(
        "node {node} goes on alone from record {}; clients can log in, {} ms after the command.\n{}.\n{next}\n",
        view.sequence + 1,
        after.as_millis(),
        effects(view)
    )
}

/// What an operator reads before a promotion and after it.
fn effects(view: &PromotionView) -> String {
    let policy = if view.becomes_durable {
        ". The policy changes from `replicated` to `durable`, so each acknowledgement waits for the disk: with one voter, \
         `replicated` would rely on the memory of one machine"
    } else {
        ""
    };
    loss(view) + policy
}

/// What a promotion loses, as far as the node knows.
fn loss(view: &PromotionView) -> String {
    let known = match view.lag_records {
        0 => "No record of which another node has told is lost".to_owned(),
        lacks => format!(
            "{lacks} records of {} ms are lost, which other nodes had",
            view.lag_ms
        ),
    };
    let known = format!("{}. {known}", time_step(view));
    let end = Utc(view.timestamp);
    match view.last_contact_ms {
        _ if view.loss_known => {
            format!("{known}, and no acknowledged one. The last record here is of {end}")
        }
        Some(ms) => format!(
            "{known}. The last record here is of {end}. Voters of the group were last heard {ms} ms ago; what they acknowledged after that is lost \
             too"
        ),
        None => format!(
            "{known}. The last record here is of {end}. No voter of the group was heard since this one's start, so it cannot know what else is \
             lost"
        ),
    }
}

/// Says what would be lost, and asks how the others were cut off and whether to go on. Returns the first answer.
fn confirmed(
    reach: &Reach,
    connection: &mut NodeConnection<'_>,
    asked: &PromoteNode,
) -> Result<String, Fatal> {
    let check = PromoteNode {
        accept_loss: asked.accept_loss,
        dry_run: true,
        ..PromoteNode::default()
    };
    let view: PromotionView = connection.view(Command::PromoteNode(check))?;
    connection.hang_up();
    let effects = effects(&view);
    if !is_terminal() {
        let missing = if asked.fenced_by.is_empty() {
            "say how the other nodes were fenced: --fenced-by \"…\", and add --yes to do it"
        } else {
            "add --yes to do it"
        };
        let what = format!(
            "cluster: {}this cannot be taken back. {effects}. Nothing was done; {missing}",
            may_trade(&view)
        );
        return Err(Fatal::new(ExitCode::Usage, what));
    }
    eprintln!(
        "{}This cannot be taken back. This node goes on alone from record {}. {effects}.\nIf one of the other nodes still serves clients, \
         both sites acknowledge orders, and those of one site are lost.",
        may_trade(&view),
        view.sequence + 1
    );
    let fenced_by = if asked.fenced_by.is_empty() {
        answer("How were the other nodes fenced? It is recorded in the log: ")
    } else {
        asked.fenced_by.clone()
    };
    if fenced_by.trim().is_empty() {
        return Err(Fatal::new(ExitCode::Usage, "cluster: nothing was done"));
    }
    if reach.yes || is_yes(&answer("Do it? [y/N] ")) {
        return Ok(fenced_by);
    }
    Err(Fatal::new(ExitCode::Usage, "cluster: nothing was done"))
}
