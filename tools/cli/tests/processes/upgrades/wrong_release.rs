//! The runbook docs/how-to/wrong-release.md, on nodes without a snapshot agent.

use crate::cluster::Cluster;
use crate::support::admin::{good, json};
use crate::support::calendar::{continuous, roll};
use crate::support::cluster::{
    NODES, add_standby, await_leader, cluster_command, leader_client, start_cluster, status,
};
use crate::support::fixture::{Fixture, assert_exit, plan};
use crate::support::gateway::{LONG_GRACE, Plain};
use crate::support::process::{binary, succeed};
use crate::support::raw::{Raw, bid, cancel, gtc};
use crate::support::restart::{
    Binaries, await_redundancy, back_out, executable, finish_all, node_process, wrong_release,
};
use crate::support::wait::{TIMEOUT, wait_until};
use crate::venue::{VenueDir, VenueOptions};
use lockstep_cluster::BuildVersion;
use lockstep_core::Feature;
use lockstep_journal::snapshot;
use lockstep_journal::storage::DirectStorage;
use lockstep_runtime::process::signals;
use lockstep_test_venues::gateway::GatewayDir;
use lockstep_venue_runner::child::{Running, WithDeadline};
use lockstep_wire::ouch::Outbound;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// See `WRONG_RELEASE` in the state machine.
const IGNORES_RULES: &str = "lockstep:ignore-order-rule=";
const IGNORES_MODIFIES: &str = "lockstep:ignore-modifies=";

struct Venue {
    cluster: Cluster,
    wrong: String,
    previous: String,
    binaries: Binaries,
    temporary: TempDir,
}

/// Reduces a buy order to `quantity`.
fn modify(user_ref: u32, quantity: u32) -> Vec<u8> {
    [&b"M"[..], &user_ref.to_be_bytes(), b"B", &quantity.to_be_bytes()].concat()
}

/// Enters a GTC order for 100, and requests that it be reduced to 40.
fn enter_and_modify(client: &mut Raw, user_ref: u32) {
    [gtc(user_ref), modify(user_ref, 40), b"Q".to_vec()].iter().for_each(|request| client.message(request));
    client.receive_for(b'A', user_ref);
    while client.receive().1[0] != b'Q' {}
}

fn cancelled_quantity(client: &mut Raw, user_ref: u32) -> u32 {
    client.message(&cancel(user_ref));
    let (_, message) = client.receive_for(b'C', user_ref);
    let Ok(Outbound::Canceled(cancelled)) = Outbound::parse(&message) else { panic!("{message:?}") };
    cancelled.quantity()
}

impl Venue {
    /// Three nodes of the correct release.
    fn start(marker: &str, plan: &VenueOptions) -> Self {
        let binaries = Binaries::new();
        let temporary = tempfile::tempdir().expect("temporary directory");
        let cluster = start_cluster(temporary.path(), plan);
        let (wrong, previous) = (wrong_release(&binaries, marker), binaries.install("previous", binary()));
        Self { cluster, wrong, previous, binaries, temporary }
    }

    fn node(&self, at: usize) -> &VenueDir {
        &self.cluster.nodes[at].directory
    }

    fn leader(&self) -> &VenueDir {
        self.node(await_leader(&self.cluster))
    }

    /// The followers, then the leader.
    fn order(&self) -> [usize; NODES] {
        let leader = await_leader(&self.cluster);
        [1, 2, 3].map(|step| (leader + step) % NODES)
    }

    fn start_wrong(&mut self, at: usize) {
        let process = self.node(at).start(self.wrong.as_ref()).expect("the node listens");
        self.cluster.nodes[at].process = Some(process);
    }

    fn install_wrong(&mut self, at: usize) {
        await_redundancy(&self.cluster);
        self.cluster.stop(at).expect("a clean stop");
        self.start_wrong(at);
        await_redundancy(&self.cluster);
    }

    /// The rule rejects every [`bid`].
    fn deploy_rule(&self) {
        let node = self.leader();
        let rule = node.path.join("restricted.rule");
        std::fs::write(&rule, "reject restricted if quantity > 0").expect("write");
        for arguments in [["feature", "activate", "rules=on"], ["rule", "deploy", rule.to_str().expect("UTF-8")]] {
            succeed(Command::new(binary()).args(arguments).args(["--yes", "--config"]).arg(node.config()));
        }
    }

    fn client(&self, session: u32, from: u64) -> Raw {
        leader_client(&self.cluster, session, from)
    }

    fn begin_back_out(&self, at: usize, more: &str) -> Running {
        back_out(self.node(at), &self.wrong, &self.previous, more)
    }

    fn back_out(&self) {
        let outcomes = finish_all((0..NODES).map(|at| self.begin_back_out(at, "")).collect());
        assert!(outcomes.iter().all(Result::is_ok), "{outcomes:#?}");
        self.assert_all_run(&self.previous);
    }

    #[track_caller]
    fn assert_all_run(&self, release: &str) {
        (0..NODES).for_each(|at| assert_eq!(executable(self.node(at)), Path::new(release)));
    }

    fn assert_equal_states(&self) {
        self.cluster.await_converged(TIMEOUT).expect("equal states");
        succeed(&mut cluster_command(self.leader(), &["digest"]));
    }

    fn session(&self) -> serde_json::Value {
        let name = json(self.leader(), &["status"])["day"]["session_name"].clone();
        assert!(name.is_string(), "{name}");
        name
    }

    /// Order 1, which only the wrong release accepts, is still there, and the rule is in force.
    fn assert_rule_applies_again(&self) {
        let mut client = self.client(1, 0);
        assert_eq!(cancelled_quantity(&mut client, 1), 100);
        client.message(&bid(2));
        client.receive_for(b'J', 2);
    }

    /// Kills all nodes, and removes what is only in memory.
    fn cut_power(&mut self) {
        let processes = [0, 1, 2].map(|at| node_process(self.node(at)));
        processes.into_iter().for_each(|process| signals::freeze(process).expect("SIGSTOP"));
        processes.into_iter().for_each(|process| signals::kill(process).expect("SIGKILL"));
        for at in 0..NODES {
            self.cluster.nodes[at].process.take().expect("a process").ended(TIMEOUT).expect("an exit");
            std::fs::remove_file(self.node(at).log_buffer()).expect("the log buffer");
        }
    }

    /// The messages of session 2 in the current trading session.
    fn stream(&self) -> Vec<(u64, Vec<u8>)> {
        let next = self.client(2, 0).next_number();
        let mut client = self.client(2, 1);
        (1..next).map(|_| client.receive()).collect()
    }
}

/// Regression: cancel-only still permits modifies, so each restarted node was outvoted and returned to the wrong
/// release. And the shadow then refused every good release, because it replayed the wrong one's batches.
#[test]
fn a_release_that_differs_on_modifies_is_backed_out_a_day_later_and_a_power_cut_changes_nothing() {
    if !cfg!(debug_assertions) {
        return println!("SKIP: only debug builds can inject a faulty release");
    }
    let mut venue = Venue::start(IGNORES_MODIFIES, &continuous(VenueOptions { policy: "durable", ..plan() }));
    let gateway = GatewayDir::for_cluster(&venue.temporary.path().join("gateway"), &venue.cluster, LONG_GRACE);
    let gateway = gateway.expect("its files");
    let _gateway = gateway.start(binary()).expect("the gateway listens");
    venue.order().into_iter().for_each(|at| venue.install_wrong(at));
    enter_and_modify(&mut venue.client(2, 0), 1);
    roll(venue.leader());

    let mut modifier = Raw::logged_in(gateway.address, venue.node(0), 2, 0);
    (2..=3).for_each(|user_ref| enter_and_modify(&mut modifier, user_ref));
    Plain::of_session(&gateway, venue.node(0), 1).through(|| {
        std::thread::scope(|scope| {
            let commands = scope.spawn(|| venue.back_out());
            // The releases differ on each of these.
            for quantity in (1..100).rev().cycle().take_while(|_| !commands.is_finished()) {
                modifier.message(&modify(3, quantity));
                std::thread::sleep(Duration::from_millis(50));
            }
        });
    });
    enter_and_modify(&mut modifier, 4);
    modifier.hang_up();
    let (session, stream) = (venue.session(), venue.stream());

    venue.cut_power();
    // Regression: a node exited at once if its floor's snapshot was damaged, although its peers had a copy.
    let floor =
        snapshot::floor(&DirectStorage::open(&venue.node(2).journal()).expect("the journal")).expect("its files");
    let damaged = venue.node(2).journal().join(snapshot::snapshot_name(floor));
    let mut bytes = std::fs::read(&damaged).expect("the snapshot");
    bytes[4096] ^= 1;
    std::fs::write(damaged, bytes).expect("write");
    // One service still names the wrong binary.
    venue.start_wrong(0);
    (1..NODES).for_each(|at| venue.cluster.start(at).expect("the node listens"));
    await_redundancy(&venue.cluster);
    assert_eq!(executable(venue.node(0)), Path::new(&venue.previous));
    assert!(venue.session() == session && venue.stream() == stream && !status(venue.leader()).suspended);

    let standby = add_standby(&mut venue.cluster, NODES + 1);
    let mut client = venue.client(2, 0);
    assert_eq!([1, 2, 4].map(|user_ref| cancelled_quantity(&mut client, user_ref)), [100, 100, 40]);
    venue.assert_equal_states();

    let fixed = venue.binaries.next_release();
    for at in [1, standby] {
        let mut command = Command::new(&fixed);
        command.args("upgrade --duration 0s --probation 0s --leader-probation 0s --config".split(' '));
        succeed(command.arg(venue.node(at).config()));
    }
    venue.assert_equal_states();
}

#[test]
fn an_interrupted_back_out_either_changes_nothing_or_completes() {
    let mut venue = Venue::start(IGNORES_RULES, &plan());
    venue.order().into_iter().for_each(|at| venue.install_wrong(at));
    venue.deploy_rule();
    let mut client = venue.client(1, 0);
    client.message(&bid(1));
    client.receive_for(b'A', 1);
    drop(client);
    let session = venue.session();

    let outcomes = finish_all(vec![venue.begin_back_out(0, "--wait 1s"), venue.begin_back_out(1, "--wait 1s")]);
    let names_absent = |why: &String| why.contains("node 3") && why.contains("nothing was changed");
    assert!(outcomes.iter().all(|it| it.as_ref().is_err_and(names_absent)), "{outcomes:#?}");
    venue.assert_all_run(&venue.wrong);

    let processes = [0, 1, 2].map(|at| node_process(venue.node(at)));
    let commands = [0, 1, 2].map(|at| venue.begin_back_out(at, ""));
    let is_supervisor =
        |pid: &u32| std::fs::read(format!("/proc/{pid}/comm")).is_ok_and(|name| name == b"supervisor\n");
    wait_until("a node has stopped at the record", || processes.iter().any(is_supervisor));
    // That kills them.
    drop(commands);
    wait_until("all nodes have backed out", || {
        let shown = |at| crate::support::admin::admin(venue.node(at), &["show", "restart", "--json"]).stdout;
        (0..NODES).all(|at| String::from_utf8_lossy(&shown(at)).contains("\"done\""))
    });
    venue.assert_all_run(&venue.previous);
    venue.assert_rule_applies_again();
    venue.assert_equal_states();
    assert_eq!(venue.session(), session);
}

/// The stream files are not synced until the floor is raised, and only the wrong release can rebuild them.
#[test]
fn a_power_cut_during_the_pause_delays_the_back_out_and_changes_no_message() {
    if !cfg!(debug_assertions) {
        return println!("SKIP: only debug builds can inject a faulty release");
    }
    let binaries = Binaries::new();
    let (wrong, previous) = (wrong_release(&binaries, IGNORES_MODIFIES), binaries.install("previous", binary()));
    let fixture = Fixture::formatted(VenueOptions { policy: "durable", ..plan() });
    let node = &fixture.directory;
    let start = || node.start(wrong.as_ref()).expect("the node listens");
    let process = start();
    let mut client = Raw::logged_in(process.address, node, 2, 0);
    enter_and_modify(&mut client, 1);
    let next = client.next_number();
    client.hang_up();

    let command = back_out(node, &wrong, &previous, "");
    let record = || std::fs::read_to_string(node.data().join("restart.json")).unwrap_or_default();
    let until = Instant::now() + TIMEOUT;
    while !record().contains("last_index") {
        assert!(Instant::now() < until, "the node does not reach the record");
        std::thread::yield_now();
    }
    process.kill().expect("an exit");
    drop(command);
    let journal = DirectStorage::open(&node.journal()).expect("the journal");
    assert_eq!(snapshot::floor(&journal).expect("its files"), 0, "the cut came too late");
    std::fs::remove_dir_all(node.data().join("streams")).expect("the stream files");
    std::fs::remove_file(node.log_buffer()).expect("the log buffer");

    assert_exit(&fixture.serve_until_exit(), 10, &["a back-out was interrupted"]);
    // Regression: if the previous binary could not start, the wrong one ran again, and could lead the other nodes.
    std::fs::rename(&previous, binaries.path("away")).expect("a rename");
    let ended = fixture.serve_until_exit_with(wrong.as_ref());
    assert!(ended.log.contains("the previous one cannot start") && !ended.status.success(), "{ended:?}");
    std::fs::rename(binaries.path("away"), &previous).expect("a rename");

    let process = start();
    wait_until("the back-out", || record().contains("\"done\""));
    assert_eq!(executable(node), Path::new(&previous));
    let address = process
        .lines()
        .iter()
        .rev()
        .find_map(|line| line.strip_prefix("listening on ")?.split(' ').next()?.parse().ok());
    let mut client = Raw::logged_in(address.expect("its address"), node, 2, 0);
    assert_eq!((client.next_number(), cancelled_quantity(&mut client, 1)), (next, 100));

    // Regression: if an operator started the previous binary before the outcome, the wrong one could run again.
    process.stop().expect("an exit");
    std::fs::write(node.data().join("restart.json"), record().replace("\"done\"", "\"starting\"")).expect("write");
    let process = node.start(previous.as_ref()).expect("the node listens");
    wait_until("the outcome", || record().contains("\"interrupted\""));
    process.stop().expect("an exit");
    let _process = start();
    assert_eq!(executable(node), Path::new(&previous));
}

/// Regression: the venue traded on, and no node could be rolled back, because the outvoted one could not rejoin.
#[test]
fn two_wrong_nodes_that_have_outvoted_the_old_one_are_backed_out() {
    let mut venue = Venue::start(IGNORES_RULES, &plan());
    let [first, second, old] = venue.order();
    [first, second].into_iter().for_each(|at| venue.install_wrong(at));
    venue.deploy_rule();
    let session = venue.session();
    assert_eq!(await_leader(&venue.cluster), old);
    let mut client = venue.client(1, 0);
    client.message(&bid(1));
    let ended = venue.cluster.nodes[old].process.take().expect("a process").ended(TIMEOUT).expect("an exit");
    assert_eq!(ended.code(), Some(19), "{}", ended.log);
    assert_ne!(venue.session(), session);
    wait_until("the status names the divergence", || {
        let output = cluster_command(venue.leader(), &["status"]).output_in_time().expect("an exit");
        String::from_utf8_lossy(&output.stdout).contains("NOT CONNECTED: diverged")
    });

    let outcome = finish_all(vec![venue.begin_back_out(first, "")]).remove(0);
    assert!(outcome.as_ref().is_err_and(|why| why.contains("even if that is the wrong one")), "{outcome:?}");
    venue.start_wrong(old);
    await_redundancy(&venue.cluster);
    venue.back_out();
    good(venue.leader(), &["enable", "--venue"]);
    venue.assert_rule_applies_again();
    venue.assert_equal_states();
}

#[test]
fn a_single_node_is_backed_out_unless_it_uses_a_feature_that_the_previous_release_lacks() {
    let binaries = Binaries::new();
    let (fixture, _venue) = Fixture::serving(plan());
    let node = &fixture.directory;
    let running = binary().display().to_string();
    let feature = |words: &str| {
        succeed(Command::new(binary()).arg("feature").args(words.split(' ')).arg("--config").arg(node.config()))
    };
    let assert_refused = |steps: i16, reason: &str| {
        let outcome = finish_all(vec![back_out(node, &running, &binaries.other_minor_release(steps), "")]).remove(0);
        assert!(outcome.as_ref().is_err_and(|why| why.contains(reason)), "{outcome:?}");
    };
    assert_refused(-2, "must go through release");
    let this = BuildVersion::of_this_binary().minor_release();
    for Feature { name, release, .. } in Feature::corrections() {
        feature(&format!("activate {name}=on --yes"));
        // While this release has no correction, only the test of the trial build in releases.rs has this refusal.
        if BuildVersion::parse(release).expect("a release").minor_release() == this {
            assert_refused(-1, &format!("features: {name}. First run"));
        }
    }

    let previous = binaries.next_release();
    let outcomes = finish_all(vec![back_out(node, &running, &previous, "")]);
    assert!(outcomes[0].is_ok() && executable(node) == Path::new(&previous), "{outcomes:?}");
}
