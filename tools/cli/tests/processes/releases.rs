//! Upgrades a trading cluster to another build and back. `cargo xtask nightly upgrade` builds the other binaries.

use crate::common::{binary, succeed, wait_until};
use crate::replace::cluster_command;
use crate::restart::{Binaries, Trading, executable};
use crate::venue::VenueDir;
use lockstep_journal::directory::read_meta;
use lockstep_journal::snapshot::{self, SnapshotFile};
use lockstep_journal::storage::DirectStorage;
use lockstep_testkit::child::WithDeadline;
use std::path::Path;
use std::process::Command;

/// The tag of the snapshot section of `engine/core/future`.
const TRIAL_SECTION: u32 = 15;

fn other_build(binaries: &Binaries) -> String {
    let path = std::env::var_os("LOCKSTEP_OTHER_BINARY").expect("LOCKSTEP_OTHER_BINARY");
    binaries.install("other", path.as_ref())
}

/// Runs a command of `binary` for a node. The error is its output.
fn run(binary: &str, node: &VenueDir, arguments: &str) -> Result<(), String> {
    let mut command = Command::new(binary);
    command.args(arguments.split(' ')).arg("--config");
    let output = command.arg(node.config()).output_in_time().expect("an exit");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    output.status.success().then_some(()).ok_or(text)
}

/// Restarts these nodes with `binary`. Each starts from a snapshot by the binary that it runs now.
fn roll(trading: &mut Trading, nodes: &[usize], binary: &str) {
    for at in nodes {
        assert!(!takes_trial_section(trading.node(*at)));
        trading.restart(*at, binary).expect("a restart");
        assert_eq!(executable(trading.node(*at)), Path::new(binary));
    }
}

/// Takes a snapshot with the node's binary. Returns whether it has the trial section.
fn takes_trial_section(node: &VenueDir) -> bool {
    let binary = executable(node).display().to_string();
    run(&binary, node, "snapshot take").expect("a snapshot");
    let journal = DirectStorage::open(&node.journal()).expect("the journal");
    let cluster_id = read_meta(&journal).expect("its identity").cluster_id;
    let newest = snapshot::list(&journal).expect("snapshots").pop();
    let file = SnapshotFile::open(&journal, newest.expect("a snapshot"), cluster_id);
    file.expect("its header").section(TRIAL_SECTION).is_some()
}

#[test]
#[ignore = "needs the build of a release commit: cargo xtask nightly upgrade"]
fn a_release_is_upgraded_to_this_build_and_back() {
    let binaries = Binaries::new();
    let (old, new) = (other_build(&binaries), binaries.install("this", binary()));
    let mut trading = Trading::start(old.as_ref());
    for binary in [&new, &old] {
        let nodes = trading.order();
        roll(&mut trading, &nodes, binary);
    }
    trading.verify();
}

#[test]
#[ignore = "needs the trial build: cargo xtask nightly upgrade"]
fn the_trial_build_can_be_rolled_back_until_its_feature_is_active() {
    const ACTIVATE: &str = "feature activate orders_max=1000000000 --yes";
    const NEW_RECORD: &str = "admin reset-order-count";
    let binaries = Binaries::new();
    let (old, new) = (binaries.install("this", binary()), other_build(&binaries));
    let mut trading = Trading::start(old.as_ref());

    // The new record is refused, but is in the log that the old binary must replay.
    let nodes = trading.order();
    roll(&mut trading, &nodes, &new);
    let is_refused = |why: String| assert!(why.contains("refused"), "{why}");
    is_refused(run(&new, trading.node(0), NEW_RECORD).unwrap_err());
    trading.restart(0, &old).expect("a rollback by replay");
    let nodes = trading.order();
    roll(&mut trading, &nodes, &old);

    // An old node forwards a command that it does not know, applies its record like the others, and blocks the activation.
    let [first, second, last] = trading.order();
    roll(&mut trading, &[first, second], &new);
    succeed(&mut cluster_command(trading.node(last), &["transfer"]));
    trading.order();
    is_refused(run(&new, trading.node(last), NEW_RECORD).unwrap_err());
    let blocker = format!("node {} runs release", last + 1);
    wait_until("the old node is named", || {
        let why = run(&new, trading.node(first), ACTIVATE).unwrap_err();
        why.contains(&blocker) && why.contains("lacks orders_max")
    });

    roll(&mut trading, &[last], &new);
    wait_until("the activation", || run(&new, trading.node(last), ACTIVATE).is_ok());
    run(&new, trading.node(last), NEW_RECORD).expect("the new record");

    // The old binary finds the feature first in the log, then in a snapshot.
    for is_in_snapshot in [false, true] {
        assert!(!is_in_snapshot || takes_trial_section(trading.node(last)));
        let why = trading.restart(last, &old).unwrap_err();
        for part in ["exit status: 17", "orders_max", "99.1.0", "runs again"] {
            assert!(why.contains(part), "{why}");
        }
        assert_eq!(why.contains(".snapshot"), is_in_snapshot, "{why}");
        assert_eq!(executable(trading.node(last)), Path::new(&new));
    }
    trading.verify();
}
