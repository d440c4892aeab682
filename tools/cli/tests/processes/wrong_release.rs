//! The runbook docs/how-to/wrong-release.md, on nodes without a snapshot agent. The wrong release ignores order rules.

use crate::cluster::Cluster;
use crate::support::admin::{bad, good, json};
use crate::support::cluster::{NODES, await_leader, cluster_command, start_cluster, status};
use crate::support::fixture::plan;
use crate::support::process::{binary, succeed};
use crate::support::raw::{Raw, bid, cancel};
use crate::support::restart::{Binaries, restart};
use crate::support::wait::{TIMEOUT, wait_until};
use crate::venue::{VenueDir, VenueProcess};
use std::process::Command;
use tempfile::TempDir;

/// See `WRONG_RELEASE` in the state machine.
const MARKER: &str = "lockstep:ignore-order-rule=";
const RUNBOOK: &str = include_str!("../../../../docs/how-to/wrong-release.md");

struct Venue {
    cluster: Cluster,
    wrong: String,
    previous: String,
    _directories: (Binaries, TempDir),
}

impl Venue {
    /// Three nodes of the correct release.
    fn start() -> Self {
        let binaries = Binaries::new();
        let wrong = binaries.install("wrong", binary());
        let found = succeed(Command::new("grep").args(["-abo", MARKER, &wrong]));
        let [line] = found.lines().collect::<Vec<_>>()[..] else { panic!("not one marker: {found}") };
        let offset = line.split(':').next().and_then(|it| it.parse::<usize>().ok()).expect("an offset") + MARKER.len();
        let patch = format!("printf 1 | dd of={wrong} bs=1 seek={offset} conv=notrunc");
        succeed(Command::new("sh").args(["-c", &patch]));
        let temporary = tempfile::tempdir().expect("temporary directory");
        let cluster = start_cluster(temporary.path(), &plan());
        Self { cluster, wrong, previous: binaries.good_release(), _directories: (binaries, temporary) }
    }

    fn node(&self, at: usize) -> &VenueDir {
        &self.cluster.nodes[at].directory
    }

    /// The followers, then the leader.
    fn order(&self) -> [usize; NODES] {
        let leader = await_leader(&self.cluster);
        [1, 2, 3].map(|step| (leader + step) % NODES)
    }

    fn await_redundancy(&self) {
        wait_until("every node can be spared", || {
            let members = status(self.node(await_leader(&self.cluster))).members;
            members.iter().all(|it| it.quorum_survives == Some(true))
        });
    }

    fn start_wrong(&mut self, at: usize) {
        let process = VenueProcess::start(self.wrong.as_ref(), self.node(at)).expect("the node listens");
        self.cluster.nodes[at].process = Some(process);
        self.await_redundancy();
    }

    fn install_wrong(&mut self, at: usize) {
        self.await_redundancy();
        self.cluster.stop(at).expect("a clean stop");
        self.start_wrong(at);
    }

    /// The rule rejects every [`bid`].
    fn deploy_rule(&self) {
        let node = self.node(await_leader(&self.cluster));
        let rule = node.path.join("restricted.rule");
        std::fs::write(&rule, "reject restricted if quantity > 0").expect("write");
        for arguments in [["feature", "activate", "rules=on"], ["rule", "deploy", rule.to_str().expect("UTF-8")]] {
            succeed(Command::new(binary()).args(arguments).args(["--yes", "--config"]).arg(node.config()));
        }
    }

    fn client(&self) -> Raw {
        let leader = await_leader(&self.cluster);
        Raw::logged_in(self.cluster.nodes[leader].clients, self.node(leader), 1, 0)
    }

    /// Runs `lockstep admin COMMAND`, which must be in the runbook.
    fn admin(&self, at: usize, command: &str) {
        assert!(RUNBOOK.contains(&format!("lockstep admin {command} --config venue.toml\n")), "{command}");
        let command = command.replace("/opt/lockstep/previous", &self.previous);
        good(self.node(at), &Vec::from_iter(command.split(' ')));
    }

    fn roll_back(&self) {
        self.admin(await_leader(&self.cluster), "disable --venue");
        for at in self.order() {
            self.admin(at, "restart /opt/lockstep/previous");
        }
        let leader = await_leader(&self.cluster);
        self.cluster.await_converged(TIMEOUT).expect("equal states");
        succeed(&mut cluster_command(self.node(leader), &["digest"]));
        self.admin(leader, "enable --venue");
    }

    fn session(&self) -> serde_json::Value {
        let name = json(self.node(await_leader(&self.cluster)), &["status"])["day"]["session_name"].clone();
        assert!(name.is_string(), "{name}");
        name
    }

    /// Order 1, which only the wrong release accepts, is still there, and the rule is in force.
    fn assert_rolled_back(&self) {
        let mut client = self.client();
        client.message(&cancel(1));
        client.receive_for(b'C', 1);
        client.message(&bid(2));
        client.receive_for(b'J', 2);
    }
}

/// Regression: without a snapshot agent no snapshot was taken, so the previous release replayed the log differently.
#[test]
fn a_release_that_turns_out_wrong_on_all_nodes_is_rolled_back_without_loss() {
    let mut venue = Venue::start();
    venue.order().into_iter().for_each(|at| venue.install_wrong(at));
    venue.deploy_rule();
    let mut client = venue.client();
    client.message(&bid(1));
    client.receive_for(b'A', 1);
    let session = venue.session();
    venue.roll_back();
    venue.assert_rolled_back();
    assert_eq!(venue.session(), session);
}

/// Regression: the venue traded on, and no node could be rolled back, because the outvoted one could not rejoin.
#[test]
fn two_wrong_nodes_that_have_outvoted_the_old_one_are_rolled_back() {
    let mut venue = Venue::start();
    let [first, second, old] = venue.order();
    [first, second].into_iter().for_each(|at| venue.install_wrong(at));
    venue.deploy_rule();
    let session = venue.session();
    assert_eq!(await_leader(&venue.cluster), old);
    let mut client = venue.client();
    client.message(&bid(1));
    let ended = venue.cluster.nodes[old].process.take().expect("a process").ended(TIMEOUT).expect("an exit");
    assert_eq!(ended.code(), Some(19), "{}", ended.log);
    assert_ne!(venue.session(), session);

    let follower = first + second - await_leader(&venue.cluster);
    wait_until("the leader misses the node", || {
        let output = crate::support::admin::admin(venue.node(follower), &restart(&venue.previous, &["--dry-run"]));
        String::from_utf8_lossy(&output.stderr).contains("would lose its quorum")
    });
    bad(venue.node(follower), &restart(&venue.previous, &[]), 1, "--allow-downtime");
    venue.admin(follower, "restart /opt/lockstep/previous --allow-downtime");
    venue.start_wrong(old);
    venue.roll_back();
    venue.assert_rolled_back();
}
