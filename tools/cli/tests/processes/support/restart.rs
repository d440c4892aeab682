//! Installs binaries, and restarts nodes with them.

use crate::cluster::Cluster;
use crate::flow::Flow;
use crate::support::admin::json;
use crate::support::cluster::{CLUSTER, NODES, await_leader, cluster_command, status};
use crate::support::fixture::plan;
use crate::support::guides::Page;
use crate::support::process::{binary, succeed};
use crate::support::wait::{TIMEOUT, wait_until};
use crate::venue::VenueDir;
use lockstep_cluster::BuildVersion;
use lockstep_venue_runner::child::{Running, WithDeadline};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

/// For a single node, without waiting for the default probation.
pub const AT_ONCE: [&str; 3] = ["--allow-downtime", "--probation", "0s"];

/// A directory that a node trusts, which the build's directory need not be.
pub struct Binaries(TempDir);

impl Binaries {
    pub fn new() -> Self {
        let directory = tempfile::tempdir().expect("temporary directory");
        chmod(directory.path(), 0o755);
        Self(directory)
    }

    pub fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    /// Another process writes the copy, or a concurrent `fork` could keep it open, which prevents its execution.
    pub fn install(&self, name: &str, from: &Path) -> String {
        let path = self.path(name);
        succeed(Command::new("install").arg(from).arg(&path));
        path
    }

    /// A copy of the binary under test with another SHA-256.
    pub fn next_release(&self) -> String {
        let path = self.install("next", binary());
        succeed(Command::new("truncate").args(["--size=+1", &path]));
        path
    }

    /// A copy with a fault of `engine/runtime/src/injected.rs`, if this build has those.
    pub fn faulty_release(&self, fault: &str) -> Option<String> {
        if !cfg!(debug_assertions) {
            println!("SKIP: only debug builds can inject a faulty release");
            return None;
        }
        let path = self.path(&format!("faulty-release-{fault}"));
        fs::rename(self.next_release(), &path).expect("a rename");
        Some(path)
    }

    /// A shell script, in which `$REAL` is the binary under test.
    pub fn script(&self, name: &str, text: &str) -> String {
        let source = self.0.path().join("source");
        fs::write(&source, format!("#!/bin/sh\nREAL={:?}\n{text}\n", binary())).expect("write");
        self.install(name, &source)
    }

    /// A binary that claims to be `steps` minor releases after this one, and otherwise is this one.
    pub fn other_minor_release(&self, steps: i16) -> String {
        let [major, minor, _] = BuildVersion::of_this_binary().0;
        let release = format!("{major}.{}.1-dev", minor.checked_add_signed(steps).expect("a minor number"));
        self.script(&release, &format!("[ $1 = --version ] && exec echo lockstep {release}\nexec $REAL \"$@\""))
    }

    /// A release that passes the checks, and runs `start` in place of the node.
    pub fn release(&self, name: &str, start: &str) -> String {
        let checks = r#"case "$*" in --version | *--check-config*) exec $REAL "$@" ;; esac"#;
        self.script(name, &format!("{checks}\n{start}"))
    }

    pub fn good_release(&self) -> String {
        self.release("good", r#"exec $REAL "$@""#)
    }
}

/// A copy of the binary, in which the digit after `marker` is 1.
pub fn wrong_release(binaries: &Binaries, marker: &str) -> String {
    let wrong = binaries.install("wrong", binary());
    let found = succeed(Command::new("grep").args(["-abo", marker, &wrong]));
    let [line] = found.lines().collect::<Vec<_>>()[..] else { panic!("not one marker: {found}") };
    let offset = line.split(':').next().and_then(|it| it.parse::<usize>().ok()).expect("an offset") + marker.len();
    let patch = format!("printf 1 | dd of={wrong} bs=1 seek={offset} conv=notrunc");
    succeed(Command::new("sh").args(["-c", &patch]));
    wrong
}

/// The command of docs/how-to/wrong-release.md for a host without the package.
pub fn back_out(node: &VenueDir, wrong: &str, previous: &str, more: &str) -> Running {
    let page = Page::open("Back out a release").replacing("/opt/lockstep/new", &format!("exec {wrong}"));
    let mut page = page.replacing("/opt/lockstep/previous", &format!("{previous} {more}"));
    page.next_text("every host with the package");
    let command = page.next("every other host", node).start().expect("a process");
    // tools/checks/trials/upgrade_trial.py runs the translators' commands.
    page.next_text("their hosts");
    page.close();
    command
}

pub fn chmod(path: impl AsRef<Path>, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("chmod");
}

pub fn restart<'a>(binary: &'a str, flags: &[&'a str]) -> Vec<&'a str> {
    [&["restart", binary], flags].concat()
}

/// Starts `lockstep admin ARGUMENTS` in the background.
pub fn begin(directory: &VenueDir, arguments: &[&str]) -> Running {
    let mut command = Command::new(binary());
    command.arg("admin").args(arguments).arg("--config");
    command.arg(directory.config()).start().expect("a process")
}

/// The process that is the node now.
pub fn node_process(directory: &VenueDir) -> u32 {
    let pid = json(directory, &["status"])["pid"].as_u64();
    pid.expect("a process id") as u32
}

pub fn executable(directory: &VenueDir) -> PathBuf {
    fs::read_link(format!("/proc/{}/exe", node_process(directory))).expect("its binary")
}

/// A cluster of three whose clients have found the leader.
pub struct Trading {
    pub cluster: Cluster,
    flow: Flow,
    leader: usize,
    _temporary: TempDir,
}

impl Trading {
    pub fn start(binary: &Path) -> Self {
        let temporary = tempfile::tempdir().expect("temporary directory");
        let cluster = Cluster::create(binary, temporary.path(), NODES, &plan(), CLUSTER);
        let mut cluster = cluster.expect("three nodes");
        (0..NODES).for_each(|at| cluster.start(at).expect("a node listens"));
        let mut trading = Self {
            flow: cluster.nodes[0].directory.flow(7).expect("clients"),
            cluster,
            leader: 0,
            _temporary: temporary,
        };
        trading.trade();
        wait_until("every node can be spared", || {
            let leader = trading.order()[NODES - 1];
            let members = status(trading.node(leader)).members;
            members.iter().all(|it| it.quorum_survives == Some(true))
        });
        trading
    }

    pub fn node(&self, at: usize) -> &VenueDir {
        &self.cluster.nodes[at].directory
    }

    /// Trades for a moment. Returns the leader.
    fn trade(&mut self) -> usize {
        // While the clients are logged in, the result is the first address.
        let mut addresses = self.cluster.addresses();
        addresses.rotate_left(self.leader);
        let address = self.flow.find_leader(&addresses, TIMEOUT);
        let leader = self.cluster.node_at(address.expect("a leader"));
        self.leader = leader.expect("a node");
        let time = Duration::from_millis(100);
        self.flow.trade(time, 300, &mut |_| true).expect("trading");
        self.leader
    }

    /// The followers, then the leader.
    pub fn order(&mut self) -> [usize; NODES] {
        let leader = self.trade();
        [1, 2, 3].map(|step| (leader + step) % NODES)
    }

    /// Restarts a node under load. Returns the error, if any.
    pub fn restart(&mut self, at: usize, binary: &str) -> Result<(), String> {
        let command = begin(self.node(at), &restart(binary, &["--probation", "100ms"]));
        self.finish(command)
    }

    /// Trades until the command has ended. Returns its error, if any.
    pub fn finish(&mut self, mut command: Running) -> Result<(), String> {
        while !command.has_ended().expect("its status") {
            self.trade();
        }
        let output = command.finish().expect("an exit");
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        output.status.success().then_some(()).ok_or(error)
    }

    /// Checks that the clients have received what the leader has now, and that all nodes have its state.
    pub fn verify(&mut self) {
        let leader = self.trade();
        let flow = &mut self.flow;
        let address = self.cluster.nodes[leader].clients;
        flow.drain(TIMEOUT).expect("responses");
        assert!(flow.reread_streams(address, TIMEOUT).expect("the same messages") > 0);
        flow.check_trades().expect("two sides of each trade");
        flow.log_out(TIMEOUT).expect("logout");
        self.cluster.await_converged(TIMEOUT).expect("equal states");
        succeed(&mut cluster_command(self.node(leader), &["digest"]));
    }
}

pub fn await_redundancy(cluster: &Cluster) {
    wait_until("every voter can be spared", || {
        let members = status(&cluster.nodes[await_leader(cluster)].directory).members;
        members.iter().all(|it| it.connected && (!it.voter || it.quorum_survives == Some(true)))
    });
}

/// Returns the output of each command, as an error if it has failed.
pub fn finish_all(commands: Vec<Running>) -> Vec<Result<String, String>> {
    let finish = |mut command: Running| {
        let output = command.finish().expect("an exit");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    };
    commands.into_iter().map(finish).collect()
}
