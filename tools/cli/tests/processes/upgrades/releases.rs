//! Upgrades a trading cluster to another build and back. `cargo xtask nightly upgrade` builds the other binaries.

use crate::support::cluster::{CLUSTER, NODES, await_leader, cluster_command};
use crate::support::fixture::plan;
use crate::support::gateway::cluster_with_client;
use crate::support::handover::EndGateways;
use crate::support::process::{binary, succeed};
use crate::support::restart::{Binaries, Trading, executable};
use crate::support::wait::{TIMEOUT, wait_until};
use crate::venue::{VenueDir, VenueOptions};
use lockstep_journal::directory::read_meta;
use lockstep_journal::snapshot::{self, SnapshotFile};
use lockstep_journal::storage::DirectStorage;
use lockstep_runtime::counters::CounterId;
use lockstep_venue_runner::child::WithDeadline;
use std::path::Path;
use std::process::Command;

/// The tag of the snapshot section of `engine/core/next-release`.
const TRIAL_SECTION: u32 = 15;

fn other_build(binaries: &Binaries) -> String {
    let path = std::env::var_os("LOCKSTEP_OTHER_BINARY").expect("LOCKSTEP_OTHER_BINARY");
    binaries.install("other", path.as_ref())
}

/// Runs a command of `binary` for a node. The error is its output.
fn run(binary: &str, node: &VenueDir, arguments: &str) -> Result<(), String> {
    output(binary, &node.config(), arguments).map(drop)
}

fn output(binary: &str, config: &Path, arguments: &str) -> Result<String, String> {
    let mut command = Command::new(binary);
    command.args(arguments.split(' ')).arg("--config");
    let output = command.arg(config).output_in_time().expect("an exit");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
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

/// The package's units also start the previous binary: before the new one is activated, and after a rollback.
/// Regression: the JSON feed's unit had an option that 0.1.0 refuses.
#[test]
#[ignore = "needs the build of a release commit: cargo xtask nightly upgrade"]
fn a_release_accepts_the_command_lines_of_the_units() {
    let binaries = Binaries::new();
    let old = other_build(&binaries);
    let mut checked = 0;
    for unit in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../dist/systemd")).expect("the units") {
        let text = std::fs::read_to_string(unit.expect("a unit").path()).expect("its text");
        for (_, line) in text.lines().filter_map(|line| line.split_once("=/usr/bin/lockstep ")) {
            let words = Vec::from_iter(line.split(' ').filter(|word| !word.starts_with('$')));
            let help = |words: &[&str]| Command::new(&old).args(words).arg("--help").output_in_time().expect("an exit");
            // A service that the release lacks is no concern of a rollback.
            let has_service = help(&words[..1]).status.success();
            if has_service {
                assert!(help(&words).status.success(), "the release refuses `{line}`");
                checked += 1;
            }
        }
    }
    assert!(checked >= 6, "only {checked} command lines");
}

#[test]
#[ignore = "needs the build of a release commit: cargo xtask nightly upgrade"]
fn a_release_is_upgraded_to_this_build_and_back() {
    let binaries = Binaries::new();
    let old = other_build(&binaries);
    let new = binaries.install("this", binary());
    let mut trading = Trading::start(old.as_ref());
    let [first, second, last] = trading.order();
    roll(&mut trading, &[first, second], &new);
    // The old node follows a leader of this build.
    succeed(&mut cluster_command(trading.node(last), &["transfer"]));
    trading.order();
    roll(&mut trading, &[last], &new);
    run(&new, trading.node(last), "feature activate order_rule=1 --yes").expect_err("there is no rule");
    trading.restart(last, &old).expect("a rollback");
    roll(&mut trading, &[last], &new);

    // A snapshot after the revert has nothing that the old binary cannot read.
    wait_until("the activation", || run(&new, trading.node(last), "feature activate rules=on --yes").is_ok());
    let deploy = format!("rule deploy {}", binaries.path("rule"));
    let source = "version 2 state count: number = 0 next count = count + 1 state kept: number = 0 per firm";
    std::fs::write(binaries.path("rule"), source).expect("write");
    let deploy_named = format!("rule deploy {}", binaries.path("named"));
    std::fs::write(binaries.path("named"), "rule named state sent: number = 0 per firm").expect("write");
    for command in [
        "feature activate rules_2=on --yes",
        deploy.as_str(),
        "feature activate named_rules=on --yes",
        deploy_named.as_str(),
        "rule set named 2 sent=1 --firm 1",
        "rule set order_rule 1 kept=4711.5 --firm 1",
        "feature revert named --yes --discard-state",
        "feature revert named_rules --yes",
    ] {
        run(&new, trading.node(last), command).expect(command);
    }
    wait_until("every node has applied the revert", || {
        let is_deleted = |why: String| why.contains(r#"no rule "named" is stored"#);
        (0..NODES).all(|at| run(&new, trading.node(at), "rule show named").is_err_and(is_deleted))
    });
    let nodes = trading.order();
    roll(&mut trading, &nodes, &old);
    for at in nodes {
        let shown = output(&old, &trading.node(at).config(), "rule show").expect("the unnamed rule");
        assert!(shown.contains("4711.5"), "{shown}");
    }
    trading.verify();
}

/// A node that skipped a release could follow only some of its peers, and the cluster would not survive the loss of its
/// leader. The node itself refuses that, whichever release sends the request.
#[test]
#[ignore = "needs the build of a release commit: cargo xtask nightly upgrade"]
fn a_release_is_restarted_only_with_an_adjacent_minor_release() {
    let binaries = Binaries::new();
    let old = other_build(&binaries);
    let new = binaries.install("this", binary());
    let mut trading = Trading::start(old.as_ref());
    let [follower, ..] = trading.order();
    let too_new = binaries.other_minor_release(1);
    let node = trading.node(follower);
    for client in [&old, &new] {
        let check = |candidate: &str| run(client, node, &format!("admin restart {candidate} --dry-run"));
        let why = check(&too_new).expect_err("a skipped release");
        assert!(why.contains("must go through release"), "{why}");
        wait_until("a restart with the next release", || check(&new).is_ok());
        check(&old).expect("a restart with the same release");
    }
}

/// The client has one TCP connection for the whole test, never resends, and checks the response to every request.
#[test]
#[ignore = "needs the build of a release commit: cargo xtask nightly upgrade"]
fn a_release_is_upgraded_downgraded_and_gets_a_rule_and_funds_behind_a_gateway_without_a_disconnect() {
    let binaries = Binaries::new();
    let temporary = tempfile::tempdir().expect("temporary directory");
    let old = other_build(&binaries);
    let new = binaries.install("this", binary());
    let plan = VenueOptions { feed: Some(String::new()), ..plan() };
    let (cluster, gateway, _process, mut client) =
        cluster_with_client(old.as_ref(), temporary.path(), NODES, &plan, CLUSTER);
    // The successors of the gateway are not children of the test.
    let _successors = EndGateways(&gateway);
    let downgrade = format!("admin restart {old} --probation 100ms");
    let upgrade = "upgrade --duration 1s --probation 100ms --leader-probation 1s";
    for (binary, command) in [(&new, upgrade), (&old, &downgrade), (&new, upgrade)] {
        let mut pending = Vec::from_iter(0..NODES);
        let mut has_led = false;
        while !pending.is_empty() {
            // The order is decided anew for each attempt, because an unplanned election can refuse one.
            wait_until(command, || {
                let leader = await_leader(&cluster);
                pending.sort_by_key(|at| *at != leader);
                let node = &cluster.nodes[pending[pending.len() - 1]].directory;
                let mut result = Ok(String::new());
                client.through(|| result = output(&new, &node.config(), command));
                let (Ok(text) | Err(text)) = &result;
                println!("{text}");
                assert!(!text.contains("differs") && !text.contains("NOT COMPARED"), "{text}");
                has_led |= text.contains("passed its probation as the leader");
                result.is_ok() && executable(node) == Path::new(binary)
            });
            pending.pop();
        }
        assert_eq!(has_led, command == upgrade);
        let handover = format!("gateway upgrade --binary {binary}");
        client.through(|| println!("{}", output(&new, &gateway.config(), &handover).expect("a handover")));
    }
    std::fs::write(binaries.path("rule"), "state count: number = 0 next count = count + 1").expect("write");
    let commands = [
        "feature activate rules=on --yes",
        &format!("rule deploy {}", binaries.path("rule")),
        "feature activate funds=on --yes",
        "admin define instrument --symbol BTC-USD --base-currency BTC --quote-currency USD --funded",
        "admin deposit 1 100 USD --id 1",
    ];
    let node = &cluster.nodes[0].directory;
    client
        .through(|| commands.into_iter().for_each(|command| wait_until(command, || run(&new, node, command).is_ok())));
    for node in &cluster.nodes {
        let has = |command| output(&new, &node.directory.config(), command);
        wait_until("the deposit on every node", || has("admin show balances 1 --transfer 1").is_ok());
        assert!(has("rule show").expect("the rules").contains("in force"));
    }
    assert_eq!(gateway.counter(CounterId::GatewayDropped), 0);
    cluster.await_converged(TIMEOUT).expect("equal states");
}

#[test]
#[ignore = "needs the trial build: cargo xtask nightly upgrade"]
fn the_trial_build_can_be_rolled_back_until_its_feature_is_active() {
    const ACTIVATE: &str = "feature activate orders_max=1000000000 --yes";
    const NEW_RECORD: &str = "admin reset-order-count";
    let binaries = Binaries::new();
    let old = binaries.install("this", binary());
    let new = other_build(&binaries);
    let mut trading = Trading::start(old.as_ref());

    // The new record is refused, but is in the log that the old binary must replay.
    let nodes = trading.order();
    roll(&mut trading, &nodes, &new);
    let is_refused = |why: String| assert!(why.contains("refused"), "{why}");
    is_refused(run(&new, trading.node(0), NEW_RECORD).unwrap_err());
    run(&old, trading.node(0), "shadow --duration 0s --allow-idle").expect("a replay");
    let nodes = trading.order();
    roll(&mut trading, &nodes, &old);

    // An old node forwards a command that it does not know, applies its record like the others, and blocks the
    // activation.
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
    wait_until("the refusal of a back-out", || {
        let why = run(&new, trading.node(last), &format!("rollback {old} --wait 1s")).unwrap_err();
        why.contains("features: orders_max. First run")
    });

    // The old binary's shadow finds the feature in the log, and its start in the snapshot that a restart takes.
    let why = run(&old, trading.node(last), "shadow --duration 0s").unwrap_err();
    assert!(why.contains("orders_max") && why.contains("99.1.0") && !why.contains(".snapshot"), "{why}");
    assert!(takes_trial_section(trading.node(last)));
    let why = trading.restart(last, &old).unwrap_err();
    for part in ["exit status: 17", ".snapshot", "orders_max", "99.1.0", "runs again"] {
        assert!(why.contains(part), "{why}");
    }
    assert_eq!(executable(trading.node(last)), Path::new(&new));
    trading.verify();
}
