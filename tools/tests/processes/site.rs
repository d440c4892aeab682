//! Two sites, with real processes. The pages of docs/disaster.md about them are run as they are written.

use crate::admin;
use crate::cluster::Cluster;
use crate::common::{
    PATIENCE, Page, assert_end, assert_succeeds, binary, plan, succeed, wait_until,
};
use crate::flow::Flow;
use crate::replace::{CLUSTER, NODES, cluster, status};
use crate::venue::{VenueDir, VenueProcess};
use lockstep_testkit::child::WithDeadline;
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

/// The place of node 4, which is at site B.
const STANDBY: usize = 3;
const RATE_PER_S: u64 = 1_000;

pub fn loss(old: &Path) -> Command {
    let mut command = Command::new(binary());
    command.args(["cluster", "loss"]).arg(old);
    command
}

/// Runs a command that must be refused. Returns why it was.
#[track_caller]
fn fail(command: &mut Command) -> String {
    let output = command.output_in_time().expect("the binary runs");
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success(), "{command:?}: {output:?}");
    error
}

/// What `lockstep doctor` says of one thing. Of this host it may say anything.
fn diagnosis(folder: &VenueDir, name: &str) -> String {
    let mut doctor = Command::new(binary());
    doctor.args(["doctor", "--json", "--config"]);
    let output = doctor.arg(folder.config()).output_in_time();
    let report: Value = serde_json::from_slice(&output.expect("the binary runs").stdout)
        .expect("the doctor's report");
    let findings = report["findings"].as_array().expect("findings");
    let mut findings = findings.iter().filter(|finding| finding["name"] == name);
    let finding = findings.next().unwrap_or_else(|| panic!("no {name}"));
    finding["status"].as_str().expect("a status").to_owned()
}

struct Sites {
    _temporary: TempDir,
    group: Cluster,
    flow: Flow,
    /// Its place in [`Cluster::nodes`].
    leader: usize,
}

impl Sites {
    fn new() -> Self {
        let temporary = tempfile::tempdir().expect("temporary folder");
        let group = Cluster::create(binary(), temporary.path(), NODES, &plan(), CLUSTER);
        let mut group = group.expect("three folders");
        (0..NODES).for_each(|at| group.start(at).expect("a node listens"));
        let flow = Flow::new(&group.nodes[0].folder, 7).expect("clients");
        let mut sites = Self {
            _temporary: temporary,
            group,
            flow,
            leader: 0,
        };
        sites.find_leader();
        sites
    }

    fn folder(&self, at: usize) -> VenueDir {
        self.group.nodes[at].folder.clone()
    }

    fn find_leader(&mut self) {
        let address = self.flow.find_leader(&self.group.addresses(), PATIENCE);
        let leader = self.group.node_at(address.expect("a leader"));
        self.leader = leader.expect("its node");
    }

    /// Clients trade for a moment, and have every answer. Returns how many they have in all.
    fn trade(&mut self) -> u64 {
        let load = Duration::from_millis(300);
        let traded = self.flow.trade(load, RATE_PER_S, &mut |_| true);
        traded.expect("trading");
        self.flow.settle(PATIENCE).expect("answers");
        self.flow.totals().acknowledgements
    }

    /// Waits until the standbys lack nothing.
    fn await_converged(&self) {
        let leading = self.folder(self.leader);
        wait_until("the standbys", || {
            let members = status(&leading).members;
            let mut standbys = members.iter().filter(|member| member.standby);
            standbys.all(|member| member.connected && member.lag_records == Some(0))
        });
    }

    fn add_standby(&mut self) {
        let mut page = Page::open("Before anything happens: a standby at another site");
        let leading = self.folder(self.leader);
        let mut adding = page.next("the leader", &leading);
        let adding = adding.start().expect("bash");
        wait_until("its place in the group", || {
            status(&leading).members.iter().any(|member| member.standby)
        });
        // An operator copies the files, and changes the configuration in an editor.
        let at = self.group.create_additional(4).expect("a new machine");
        assert_eq!(at, STANDBY);
        let new = self.folder(at);
        fs::remove_dir_all(new.data()).expect("no journal yet");
        let meta = self.folder(0).journal().join("journal.meta");
        fs::copy(meta, new.path.join("journal.meta")).expect("a copy");
        succeed(&mut page.next("node 4", &new));
        self.group.start(at).expect("it listens");
        assert_succeeds(adding);
        self.await_converged();
        let said = succeed(&mut page.next("the leader", &leading));
        let ready = "If this site were lost now, and standby 4 went on alone: ";
        assert!(said.contains(ready), "{said}");
        page.close();
        assert_eq!(diagnosis(&leading, "standby 4"), "pass");
        assert_eq!(diagnosis(&leading, "switch of sites"), "pass");
        assert_eq!(diagnosis(&leading, "rehearsal"), "warn");
    }

    fn move_there_and_back(&mut self) {
        let mut page = Page::open("Site A must be switched off");
        succeed(&mut page.next("the leader", &self.folder(self.leader)));
        self.flow.wait_down(PATIENCE).expect("the old leader's end");
        self.find_leader();
        assert_eq!(self.leader, STANDBY);
        let repeated = succeed(&mut cluster(&self.folder(STANDBY), &["switch-site", "4"]));
        assert!(repeated.contains("nothing was changed"), "{repeated}");
        for at in 0..NODES {
            self.group.stop(at).expect("its end");
        }
        self.trade();
        (0..NODES).for_each(|at| self.group.start(at).expect("it listens"));
        self.await_converged();
        succeed(&mut page.next("node 4", &self.folder(STANDBY)));
        page.close();
        self.flow.wait_down(PATIENCE).expect("the old leader's end");
        self.find_leader();
        assert_ne!(self.leader, STANDBY);
        let leading = self.folder(self.leader);
        assert_eq!(diagnosis(&leading, "rehearsal"), "pass");
    }

    /// The link between the sites breaks, and then site A burns down. Returns how many messages only its clients know.
    fn burn_site_a(&mut self) -> u64 {
        let before = self.trade();
        self.await_converged();
        let leading = self.folder(self.leader);
        let node = &self.group.nodes[STANDBY];
        let process = node.process.as_ref().expect("it runs");
        process.freeze().expect("a signal");
        wait_until("the end of the link", || {
            !status(&leading).members[STANDBY].connected
        });
        let lost = self.trade() - before;
        admin::good(&leading, &["--note", "strange prices", "halt", "AMZN"]);
        (0..NODES).for_each(|at| self.group.kill(at).expect("its end"));
        let node = &self.group.nodes[STANDBY];
        let process = node.process.as_ref().expect("it runs");
        process.thaw().expect("a signal");
        lost
    }

    /// Gives a node of site A another number in its own file, and node 4 as the only other member.
    fn renumber(&self, at: usize, number: usize) {
        let (this, other) = (self.folder(at), self.folder(STANDBY));
        let read = |folder: &VenueDir| fs::read_to_string(folder.config()).expect("a file");
        let line = |text: &str, node: usize| {
            let begin = format!("{{ node = {node},");
            let line = text.lines().find(|line| line.trim().starts_with(&begin));
            let line = line.expect("a member").trim().trim_end_matches(',');
            line.to_owned()
        };
        let (own, old) = (read(&this), at + 1);
        let renamed =
            line(&own, old).replace(&format!("node = {old},"), &format!("node = {number},"));
        let (head, rest) = own.split_once("nodes = [").expect("the members");
        let (_, rest) = rest.split_once("\n]").expect("their end");
        let head = head.replace(
            &format!("\nnode = {old}\n"),
            &format!("\nnode = {number}\n"),
        );
        let others = line(&read(&other), 4);
        let text = format!("{head}nodes = [\n  {others},\n  {renamed},\n]{rest}");
        fs::write(this.config(), text).expect("the file");
    }
}

/// Stories: after a fire nobody could say which orders were lost, and the members were asked to compare their own books. And at
/// another venue the standby was there, and nobody had ever tried whether it could take over.
#[test]
fn the_pages_about_two_sites_work_as_they_are_written() {
    let mut sites = Sites::new();
    sites.add_standby();
    sites.move_there_and_back();
    let lost = sites.burn_site_a();
    assert!(lost > 0);

    let mut page = Page::open("Site A is lost");
    let (alone, old) = (sites.folder(STANDBY), sites.folder(sites.leader));
    wait_until("the standby to notice", || status(&alone).leader.is_none());
    let said = succeed(&mut page.next("node 4", &alone));
    assert!(said.contains("node 4 goes on alone"), "{said}");

    // Only the disk was saved. The last batches were in no later batch's commit.
    let copy = alone.path.join("old-data");
    fs::create_dir(&copy).expect("a folder");
    succeed(Command::new("cp").arg("-r").arg(old.journal()).arg(&copy));
    let listed = succeed(&mut page.next("node 4", &alone));
    let messages = listed.lines().filter(|line| line.contains(" #")).count();
    assert_eq!(messages as u64, lost, "{listed}");
    assert!(
        listed.contains(&format!("\n{lost} messages to ")),
        "{listed}"
    );
    let mut lines = listed.lines();
    let halt = lines.find(|line| line.contains("strange prices"));
    assert!(
        halt.expect("the operator's halt")
            .contains("set_instrument_state"),
        "{listed}"
    );
    assert!(listed.contains("\n1 decisions of operators"), "{listed}");

    let other = sites.folder((sites.leader + 1) % NODES);
    for (old, new, why) in [
        (&alone.data(), &copy, "exchange the two folders"),
        (&copy, &old.data(), "the same journal"),
        (&copy, &other.data(), "that a node went on alone"),
    ] {
        let error = fail(loss(old).arg("--new").arg(new));
        assert!(error.contains(why), "{error}");
    }

    // Story: the old site heard that the group had gone on, and ended. Then the machine of the new site was restarted, and the old one was
    // started by its supervisor: it traded again, and those orders were lost.
    let end = |folder: &VenueDir| {
        let process = VenueProcess::spawn(binary(), folder, &[]).expect("a process");
        let ended = process.ended(PATIENCE).expect("an end");
        assert_end(&ended, 29, &["has gone on without node", "cluster rejoin"]);
    };
    end(&other);
    sites.group.kill(STANDBY).expect("its end");
    end(&other);
    sites.group.start(STANDBY).expect("it listens");
    wait_until("the only node to lead", || status(&alone).serving);

    // Story: after a power cut of a healthy group, somebody typed `rejoin` on two of its nodes.
    let error = fail(&mut cluster(&old, &["rejoin"]));
    assert!(
        error.contains("start its nodes: nothing is lost"),
        "{error}"
    );

    // A node of the old site comes back under a new number.
    end(&old);
    let said = succeed(&mut page.next("a node of site A", &old));
    assert!(said.contains("journal.aside-1"), "{said}");
    let again = succeed(&mut cluster(&old, &["rejoin"]));
    assert!(
        again.contains("journal.aside-1"),
        "it was repeated: {again}"
    );
    let error = fail(loss(&old.data()).arg("--new").arg(alone.data()));
    assert!(error.contains("journal.aside-N"), "{error}");
    let error = fail(&mut cluster(&alone, &["rejoin"]));
    assert!(error.contains("already running"), "{error}");
    let refused = sites.group.start(sites.leader);
    assert!(
        refused.is_err(),
        "three such nodes would begin a second, empty venue"
    );
    let mut adding = page.next("node 4", &alone);
    let adding = adding.start().expect("bash");
    wait_until("its place in the group", || {
        status(&alone).members.len() == 2
    });
    sites.renumber(sites.leader, 5);
    sites.group.start(sites.leader).expect("it listens");
    assert_succeeds(adding);
    assert_eq!(status(&alone).members.len(), 2, "one standby was added");
    succeed(&mut page.next("node 4", &alone));
    page.close();
    let heard: Vec<_> = status(&old)
        .fenced
        .iter()
        .map(|known| known.notified)
        .collect();
    assert_eq!(heard.len(), NODES - 1, "one of them is back");
    wait_until("the old site to lead", || {
        let view = status(&old);
        view.leader == Some(5) && view.serving
    });

    // What is kept for audit says the same as the copy did.
    let aside = old.data().join("journal.aside-1");
    assert_eq!(succeed(loss(&aside).arg("--new").arg(alone.data())), listed);

    // The only journal that went on is not set aside by mistake.
    sites.group.kill(STANDBY).expect("its end");
    let error = fail(&mut cluster(&alone, &["rejoin"]));
    assert!(error.contains("may be the only good one"), "{error}");
    assert!(alone.journal().join("journal.meta").exists());
}
