//! The steps of disaster recovery: forced promotion, fencing, restoring a backup and accepting a loss.

use super::harness::Cluster;
use lockstep_admin_api::protocol::{AcceptLoss, AcceptedLoss, Command, Outcome, PromoteNode, PromotionView};
use lockstep_config::JOURNAL_DIRECTORY;
use lockstep_journal::directory::{HARD_STATE_NAME, read_meta, rebuild_metadata};
use lockstep_journal::storage::{MemoryStorage, Storage};

pub const ACCEPT_ANY_LOSS: Command = Command::AcceptLoss(AcceptLoss { records: AcceptedLoss::Unknown });

pub fn promote(cluster: &mut Cluster, at: usize, accept_loss: AcceptedLoss) -> Result<PromotionView, String> {
    let request =
        Command::PromoteNode(PromoteNode { fenced_by: "a test".to_owned(), accept_loss, ..PromoteNode::default() });
    match cluster.command(at, request) {
        Outcome::Ok(view) => Ok(view.try_into().unwrap()),
        Outcome::Error(problem) => Err(problem.message),
    }
}

/// The disk as `journal restore --rebuild` leaves it: a backup has no hard state.
pub fn restored(disk: &MemoryStorage) -> MemoryStorage {
    let disk = disk.backup();
    let journal = disk.open_directory(JOURNAL_DIRECTORY).unwrap();
    journal.delete(HARD_STATE_NAME).unwrap();
    assert_eq!(rebuild_metadata(&journal, &read_meta(&journal).unwrap()).unwrap(), [HARD_STATE_NAME]);
    disk
}

/// Force-promotes the node at `at`, accepting any loss. Returns the reason if it is refused.
pub fn promote_with_any_loss(cluster: &mut Cluster, at: usize) -> Option<String> {
    let request = Command::PromoteNode(PromoteNode {
        fenced_by: "a test".to_owned(),
        accept_loss: AcceptedLoss::Unknown,
        accept_clock: false,
        ..PromoteNode::default()
    });
    match cluster.command(at, request) {
        Outcome::Ok(_) => None,
        Outcome::Error(problem) => Some(problem.message),
    }
}

/// Returns the fenced nodes in the cluster status, and whether each has been notified.
pub fn fenced_nodes(cluster: &mut Cluster, at: usize) -> Vec<(u64, bool)> {
    let view = cluster.view(at).fenced;
    view.iter().map(|known| (known.node, known.notified)).collect()
}
