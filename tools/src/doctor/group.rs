//! Checks what would keep a group of nodes from surviving a loss: of one node, or of the whole site.
//!
//! The node itself knows how the others are, so the doctor asks it. When the group last moved between its sites is in its journal.

use super::finding::Finding;
use crate::admin::table::site;
use jiff::Timestamp;
use lockstep_api::admin::client::AdminClient;
use lockstep_api::admin::protocol::{ClusterView, Command, MemberView};
use lockstep_api::config::{Config, JOURNAL_DIRECTORY};
use lockstep_cluster::protocol::members;
use lockstep_journal::LogTail;
use lockstep_journal::folder::{HardStateLoad, read_meta};
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::storage::DirectStorage;
use lockstep_record::batch::BatchKind;
use lockstep_runtime::notation::utc::Utc;
use std::path::{Path, PathBuf};
use std::time::Duration;

const GROUP: &str = "group";
const SWITCH: &str = "switch of sites";
const REHEARSAL: &str = "rehearsal";
/// The node answers at once, or something is wrong.
const PATIENCE: Duration = Duration::from_secs(3);
/// docs/disaster.md wants a rehearsal once a month.
const REHEARSED_DAYS_MAX: u64 = 40;
/// A move between sites is two batches. When the second one was written, so many batches at most lay between them.
const MOVE_BATCHES_MAX: u64 = 1 << 14;
const DAY_NS: u64 = 86_400_000_000_000;

/// How to find a node that belongs to a group.
#[derive(Debug)]
pub struct GroupPlan {
    socket: PathBuf,
    journal: PathBuf,
}

impl GroupPlan {
    pub fn of_venue(config: &Config) -> Option<Self> {
        let data = &config.data.directory;
        config.cluster.is_enabled().then(|| Self {
            socket: config.admin.socket_path(data),
            journal: data.join(JOURNAL_DIRECTORY),
        })
    }
}

pub fn examine(plan: Option<&GroupPlan>, findings: &mut Vec<Finding>) {
    let Some(plan) = plan else {
        return;
    };
    let asked = AdminClient::connect_within(&plan.socket, PATIENCE);
    let view = asked.and_then(|mut node| node.ask::<ClusterView>(Command::ShowCluster, None));
    let view = match view {
        Ok(view) => view,
        Err(error) => {
            let what = format!("only a running node knows how the others are: {error}");
            return findings.push(Finding::unknown(GROUP, what));
        }
    };
    findings.push(majority(&view));
    if view.leader != Some(view.node) {
        return;
    }
    let standbys: Vec<_> = view
        .members
        .iter()
        .filter(|member| member.standby)
        .collect();
    if standbys.is_empty() {
        let what = "there is no standby: if this site is lost, only copies of the log are left";
        return findings.push(Finding::pass(SWITCH, what));
    }
    findings.extend(standbys.iter().map(|member| standby(&view, member)));
    findings.push(match &view.switch_refused {
        None => Finding::pass(SWITCH, "it would work now"),
        Some(why) => {
            let remedy = "mend this, and ask again; `lockstep cluster status` shows all nodes";
            Finding::warn(SWITCH, format!("it would be refused now: {why}"), remedy)
        }
    });
    let now_ns = u64::try_from(Timestamp::now().as_nanosecond()).unwrap_or(0);
    findings.push(match last_move(&plan.journal) {
        Ok(at) => rehearsal(at, now_ns),
        Err(error) => Finding::unknown(REHEARSAL, error),
    });
}

/// Whether the group survives the loss of any one node.
fn majority(view: &ClusterView) -> Finding {
    let Some(leader) = view.leader else {
        let remedy = "`lockstep cluster status` says which nodes are away";
        return Finding::fail(GROUP, "no node leads, so nothing is acknowledged", remedy);
    };
    if leader != view.node {
        let what =
            format!("node {leader} leads, and knows how the others are: ask the doctor there");
        return Finding::unknown(GROUP, what);
    }
    let vital = view
        .members
        .iter()
        .filter(|m| m.quorum_survives == Some(false));
    let vital: Vec<_> = vital.map(|member| member.node.to_string()).collect();
    match vital.is_empty() {
        true => Finding::pass(GROUP, "it survives the loss of any one node"),
        false => Finding::warn(
            GROUP,
            format!(
                "it stops if one of these nodes is lost: {}",
                vital.join(", ")
            ),
            "start the nodes that are away, or bring in further ones (`lockstep cluster add`)",
        ),
    }
}

fn standby(view: &ClusterView, member: &MemberView) -> Finding {
    let name = format!("standby {}", member.node);
    let all = site::hindrances(view, member);
    if all.is_empty() {
        let what = format!("if this site were lost now, {}", site::loss(member));
        return Finding::pass(name, what);
    }
    let join = |texts: Vec<&str>| texts.join("; ");
    Finding::warn(
        name,
        format!(
            "it could not take over well: {}",
            join(all.iter().map(|h| h.what.as_str()).collect())
        ),
        join(all.iter().map(|h| h.remedy).collect()),
    )
}

/// `at`: when the group last moved between its sites, if it has since its members changed.
fn rehearsal(at: Option<u64>, now_ns: u64) -> Finding {
    let remedy = "in a quiet hour, move the group to its standbys and back: `lockstep cluster switch-site NODE` (docs/disaster.md)";
    let Some(at) = at else {
        let what = "the group has never moved between its sites with its present members: nobody knows whether clients, \
                    firewalls and people are ready for it";
        return Finding::warn(REHEARSAL, what, remedy);
    };
    let what = format!("the group last moved between its sites at {}", Utc(at));
    match now_ns.saturating_sub(at) / DAY_NS > REHEARSED_DAYS_MAX {
        false => Finding::pass(REHEARSAL, what),
        true => Finding::warn(REHEARSAL, what, remedy),
    }
}

/// When the last change of the members was a move between sites: its time.
fn last_move(journal: &Path) -> Result<Option<u64>, String> {
    let text = |e: &dyn std::fmt::Display| format!("{}: {e}", journal.display());
    let storage = DirectStorage::open(journal).map_err(|e| text(&e))?;
    let meta = read_meta(&storage).map_err(|e| text(&e))?;
    let load = HardStateLoad::read(&storage, &meta).map_err(|e| text(&e))?;
    let changed = load.state.group.index;
    let first = changed.saturating_sub(MOVE_BATCHES_MAX).max(1);
    let all = ReadOptions {
        from: LogTail::EMPTY,
        ..ReadOptions::ALL
    };
    let reader = JournalReader::beside_writer(storage, &meta, all).seek_index(first);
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
            // The second batch completes the move, or is another change.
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

    /// Story: the standby was there, and taking over had been configured off for five years (Tokyo, 1 October 2020). Nobody had tried.
    #[test]
    fn a_switch_that_nobody_has_tried_lately_is_a_warning() {
        let now = 1_000 * DAY_NS;
        for (at, status) in [
            (None, Status::Warn),
            (Some(now - 41 * DAY_NS), Status::Warn),
            (Some(now - 39 * DAY_NS), Status::Pass),
        ] {
            assert_eq!(rehearsal(at, now).status, status, "{at:?}");
        }
    }
}
