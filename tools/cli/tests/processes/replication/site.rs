//! Two sites, with real processes. Runs the runbooks of docs/how-to exactly as written.

use crate::cluster::Cluster;
use crate::flow::Flow;
use crate::support::admin;
use crate::support::cluster::{
    NODES, SHORT_TIMEOUT, await_follower, await_leader, cluster_command, join_command, leader, loss,
    start_cluster_with, status,
};
use crate::support::fixture::{assert_exit, plan};
use crate::support::guides::Page;
use crate::support::process::{assert_succeeds, binary, shell, succeed};
use crate::support::wait::{TIMEOUT, wait_until};
use crate::venue::VenueDir;
use lockstep_venue_runner::child::WithDeadline;
use serde_json::Value;
use std::fs;
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

/// The index of node 4, which is at site B.
const STANDBY: usize = 3;
const RATE_PER_S: u64 = 1_000;

/// Runs a command that must fail. Returns its standard error.
#[track_caller]
fn fail(command: &mut Command) -> String {
    let output = command.output_in_time().expect("the binary runs");
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success(), "{command:?}: {output:?}");
    error
}

/// Returns the status of one `lockstep doctor` check. The other checks depend on the host and are
/// ignored.
fn diagnosis(directory: &VenueDir, name: &str) -> String {
    let mut doctor = Command::new(binary());
    doctor.args(["doctor", "--json", "--config"]);
    let output = doctor.arg(directory.config()).output_in_time();
    let report: Value = serde_json::from_slice(&output.expect("the binary runs").stdout).expect("the doctor's report");
    let findings = report["findings"].as_array().expect("findings");
    let mut findings = findings.iter().filter(|finding| finding["name"] == name);
    let finding = findings.next().unwrap_or_else(|| panic!("no {name}"));
    finding["status"].as_str().expect("a status").to_owned()
}

struct Sites {
    _temporary: TempDir,
    cluster: Cluster,
    flow: Flow,
}

impl Sites {
    fn new() -> Self {
        let temporary = tempfile::tempdir().expect("temporary directory");
        // The frozen standby may detect the loss of its leader only by timeout.
        let cluster = start_cluster_with(temporary.path(), &plan(), SHORT_TIMEOUT);
        let flow = cluster.nodes[0].directory.flow(7).expect("clients");
        let mut sites = Self { _temporary: temporary, cluster, flow };
        sites.find_leader();
        sites
    }

    fn directory(&self, at: usize) -> VenueDir {
        self.cluster.nodes[at].directory.clone()
    }

    fn leading(&self) -> &VenueDir {
        &leader(&self.cluster).directory
    }

    /// Logs the clients in at the leader, and returns its index.
    fn find_leader(&mut self) -> usize {
        let address = self.flow.find_leader(&self.cluster.addresses(), TIMEOUT);
        let leader = self.cluster.node_at(address.expect("a leader"));
        leader.expect("its node")
    }

    /// Trades briefly and waits for all responses. Returns the total number of messages received.
    fn trade(&mut self) -> u64 {
        let load = Duration::from_millis(300);
        let traded = self.flow.trade(load, RATE_PER_S, &mut |_| true);
        traded.expect("trading");
        self.flow.drain(TIMEOUT).expect("responses");
        self.flow.totals().acknowledgements
    }

    /// Waits until the standbys have no replication lag.
    fn await_converged(&self) {
        wait_until("the standbys", || {
            let members = status(self.leading()).members;
            let mut standbys = members.iter().filter(|member| member.standby);
            standbys.all(|member| member.connected && member.lag_records == Some(0))
        });
    }

    fn add_standby(&mut self) {
        let mut page = Page::open("Set up a standby site");
        let follower = self.directory(await_follower(&self.cluster));
        let mut adding = page.next("any node", &follower);
        let adding = adding.start().expect("bash");
        wait_until("the standby is added", || status(self.leading()).members.iter().any(|member| member.standby));
        // `setup.rs` runs the printed command. This node needs the small tables of the others.
        let at = self.cluster.create_additional(4).expect("a new node");
        assert_eq!(at, STANDBY);
        self.cluster.start(at).expect("the node listens");
        assert_succeeds(adding);
        self.await_converged();
        // The command ends when the standby has the log, which may be before it reports that it is healthy.
        wait_until("a healthy standby", || {
            let view = status(self.leading());
            view.members[STANDBY].problems.is_empty() && view.switch_refused.is_none()
        });
        let printed = succeed(&mut page.next("the leader", self.leading()));
        let ready = "If this site were lost now and standby 4 were promoted: ";
        assert!(printed.contains(ready), "{printed}");
        page.close();
        assert_eq!(diagnosis(self.leading(), "standby 4"), "pass");
        // Regression: a follower had no verdict on the quorum, so `doctor` passed there while nothing could commit.
        assert_eq!(diagnosis(&self.directory(await_follower(&self.cluster)), "cluster"), "pass");
        assert_eq!(diagnosis(self.leading(), "site switchover"), "pass");
        assert_eq!(diagnosis(self.leading(), "switchover drill"), "warn");
    }

    fn move_there_and_back(&mut self) {
        let mut page = Page::open("Planned switchover");
        succeed(&mut page.next("any node", &self.directory(STANDBY)));
        self.flow.wait_down(TIMEOUT).expect("the old leader disconnects");
        assert_eq!(self.find_leader(), STANDBY);
        let repeated = succeed(&mut cluster_command(&self.directory(STANDBY), &["switch-site", "4"]));
        assert!(repeated.contains("nothing left to do"), "{repeated}");
        for at in 0..NODES {
            self.cluster.stop(at).expect("an exit");
        }
        self.trade();
        (0..NODES).for_each(|at| self.cluster.start(at).expect("the node listens"));
        self.await_converged();
        succeed(&mut page.next("node 4", &self.directory(STANDBY)));
        page.close();
        self.flow.wait_down(TIMEOUT).expect("the old leader disconnects");
        assert_ne!(self.find_leader(), STANDBY);
        assert_eq!(diagnosis(self.leading(), "switchover drill"), "pass");
    }

    /// Breaks the link between the sites, then destroys site A. Returns the number of messages that
    /// clients received but the standby does not have, and the index of site A's last leader.
    fn burn_site_a(&mut self) -> (u64, usize) {
        let before = self.trade();
        self.await_converged();
        let last_leader = await_leader(&self.cluster);
        let leading = self.directory(last_leader);
        let node = &self.cluster.nodes[STANDBY];
        let process = node.process.as_ref().expect("a running process");
        process.freeze().expect("a signal");
        wait_until("the standby is disconnected", || !status(&leading).members[STANDBY].connected);
        let lost = self.trade() - before;
        admin::good(&leading, &["--note", "strange prices", "halt", "AMZN"]);
        (0..NODES).for_each(|at| self.cluster.kill(at).expect("an exit"));
        let node = &self.cluster.nodes[STANDBY];
        let process = node.process.as_ref().expect("a running process");
        process.thaw().expect("a signal");
        (lost, last_leader)
    }
}

/// Regressions: after a fire there was no list of the lost orders, and participants had to
/// reconcile their own books. At another venue a standby existed, but a failover to it had never
/// been tested.
#[test]
fn two_site_runbooks_work_as_written() {
    let mut sites = Sites::new();
    sites.add_standby();
    sites.move_there_and_back();
    let (lost, last_leader) = sites.burn_site_a();
    assert!(lost > 0);

    let mut page = Page::open("Site A is lost");
    let promoted = sites.directory(STANDBY);
    let old = sites.directory(last_leader);
    wait_until("the standby loses its leader", || status(&promoted).leader.is_none());
    let printed = succeed(&mut page.next("node 4", &promoted));
    assert!(printed.contains("node 4 is promoted") && printed.contains("admin enable --venue"), "{printed}");
    let shown = succeed(&mut cluster_command(&promoted, &["status"]));
    assert!(shown.contains("CANCEL-ONLY"), "{shown}");
    let mut resuming = Page::open("Resume trading");
    let listed = succeed(&mut resuming.next("each node", &promoted));
    assert!(listed.contains("add --new"), "{listed}");
    succeed(&mut resuming.next("any node", &promoted));

    // Only the disk was recovered. No later batch records the commit of its last batches.
    let copy = promoted.path.join("old-data");
    fs::create_dir(&copy).expect("a directory");
    succeed(Command::new("cp").arg("-r").arg(old.journal()).arg(&copy));
    let listed = succeed(&mut page.next("node 4", &promoted));
    let messages = listed.lines().filter(|line| line.contains(" #")).count();
    assert_eq!(messages as u64, lost, "{listed}");
    assert!(listed.contains(&format!("\n{lost} messages to ")), "{listed}");
    let mut lines = listed.lines();
    let halt = lines.find(|line| line.contains("strange prices"));
    assert!(halt.expect("the operator's halt").contains(" halt "), "{listed}");
    assert!(listed.contains("\n1 commands from operators"), "{listed}");
    assert!(listed.starts_with("Firm DEMO, session T"), "{listed}");

    let other = sites.directory((last_leader + 1) % NODES);
    for (old, new, why) in [
        (&promoted.data(), &copy, "swap the two directories"),
        (&copy, &old.data(), "the same journal"),
        (&copy, &other.data(), "shows a forced promotion"),
    ] {
        let error = fail(loss(old).arg("--new").arg(new));
        assert!(error.contains(why), "{error}");
    }

    // Regression: the old site was fenced and exited. Then the new site's host was restarted, and the
    // supervisor started the old site: it traded again, and those orders were lost.
    let end = |directory: &VenueDir| {
        let process = directory.spawn(binary(), &[]).expect("a process");
        let ended = process.ended(TIMEOUT).expect("an exit");
        assert_exit(&ended, 29, &["is fenced", "cluster rejoin"]);
    };
    end(&other);
    sites.cluster.kill(STANDBY).expect("an exit");
    end(&other);
    sites.cluster.start(STANDBY).expect("the node listens");
    wait_until("the only node to lead", || status(&promoted).serving);

    // Nodes 1 to 3 become 5 to 7, whether or not they were notified.
    let mut rejoining = page.next("node 4", &promoted).start().expect("bash");
    page.close();
    let commands = [5, 6, 7].map(|node| join_command(&mut rejoining, node) + " --no-start");
    let error = fail(&mut shell(&commands[0], &promoted.path));
    assert!(error.contains("already running"), "{error}");
    let error = fail(&mut shell(&commands[0], &sites.directory(1).path));
    assert!(error.contains("belongs to node 2"), "{error}");
    for (at, command) in commands.iter().enumerate() {
        let printed = succeed(&mut shell(command, &sites.directory(at).path));
        let kept = format!("journal.aside-{}", at + 1);
        assert!(printed.contains(&kept), "{printed}");
        sites.cluster.start(at).expect("the node listens");
    }
    let output = rejoining.finish().expect("an exit");
    assert!(output.status.success(), "{output:?}");
    // Regression: the command advised formatting a node whose journal was ready.
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(!printed.contains("format"), "{printed}");
    wait_until("the old site to lead", || (0..NODES).any(|at| status(&sites.directory(at)).serving));
    wait_until("no fenced node", || status(&promoted).fenced.is_empty());
    // Regression: after its success, the command to resume was refused.
    let resume = "lockstep cluster rejoin 3 2 1 --switch-site --by 5 --config venue.toml";
    let printed = succeed(&mut shell(resume, &promoted.path));
    assert!(printed.contains("nothing left to do"), "{printed}");

    // The journal that was set aside gives the same report as the copy.
    let aside = old.data().join(format!("journal.aside-{}", last_leader + 1));
    assert_eq!(succeed(loss(&aside).arg("--new").arg(promoted.data())), listed);
}
