//! Runs the pages on set-up, replacement and fail-back as they are written, with no edit of a node's file. Each test
//! has loopback addresses of its own, and a bootstrapped cluster is small and tolerates a stalled host. All other
//! settings are the defaults.

use crate::support::calendar::set_noon_zone;
use crate::support::cluster::{cluster_settings, join_command};
use crate::support::fixture::init_settings;
use crate::support::gateway::{LONG_GRACE, Plain};
use crate::support::guides::Page;
use crate::support::process::{assert_succeeds, shell, succeed};
use crate::support::raw::{Packet, Raw, bid, login_packet, packet};
use crate::support::restart::Binaries;
use crate::support::wait::{TIMEOUT, wait_for, wait_until};
use lockstep_admin_api::protocol::ClusterView;
use lockstep_test_support::sized;
use lockstep_venue_runner::child::{Running, WithDeadline};
use lockstep_venue_runner::process::free_addresses;
use lockstep_wire::soup::Login;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use tempfile::TempDir;

/// Machines are named by their directories.
struct Machines {
    root: TempDir,
    /// The first three bytes of all addresses.
    network: String,
    running: BTreeMap<&'static str, Running>,
    /// The password of ALFA01 and BETA01.
    password: String,
    beta_password: String,
    orders: u32,
}

const BOOTSTRAPPED: [&str; 4] = ["node-1", "node-2", "node-3", "node-4"];

impl Machines {
    fn new() -> Self {
        let host = free_addresses(1).expect("an address")[0].ip().to_string();
        Self {
            // The default policy refuses a memory file system, which the usual temporary directory may be.
            root: tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory"),
            network: host.rsplit_once('.').expect("IPv4").0.to_owned(),
            running: BTreeMap::new(),
            password: String::new(),
            beta_password: String::new(),
            orders: 0,
        }
    }

    fn bootstrap() -> Self {
        let mut this = Self::new();
        let mut page = this.page("Bootstrap a cluster");
        let printed = succeed(&mut page.next_in("any machine", &this.at("")));
        this.read_password(&printed);
        let serve = page.next_text("each node");
        BOOTSTRAPPED.iter().for_each(|name| this.start(name, &serve));
        this.trade("node-1");
        let status = page.next_text("any node");
        page.close();
        wait_until("a ready standby", || {
            let ready = |name: &&str| this.output(name, &status).contains("standby 4 were promoted");
            BOOTSTRAPPED.iter().any(ready)
        });
        this
    }

    fn page(&self, heading: &'static str) -> Page {
        // By default, a disk that stalls for 300 ms makes its nodes unhealthy for 10 s, and a site switch to them is
        // refused.
        let timeout = sized(cluster_settings(), String::new());
        Page::open(heading)
            .replacing("init --hosts 10.0.0.1,", &format!("init {} {timeout} --hosts 10.0.0.1,", init_settings()))
            .replacing("init --hosts 10.0.0.1 ", &format!("init {timeout} --hosts 10.0.0.1 "))
            .replacing("10.0.0.", &format!("{}.", self.network))
            .replacing("10.0.1.", &format!("{}.1", self.network))
    }

    fn at(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn read_password(&mut self, printed: &str) {
        [self.password, self.beta_password] = ["ALFA01", "BETA01"].map(|user| {
            let line = printed.lines().find_map(|it| it.trim().strip_prefix(user));
            line.expect("a password").trim().to_owned()
        });
    }

    /// Runs a command that does not return.
    fn start(&mut self, name: &'static str, line: &str) {
        let log = File::create(self.at(name).join("errors")).expect("a log");
        let mut command = shell(line, &self.at(name));
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log);
        let mut running = Running::spawn(&mut command).expect("bash");
        let started = running.wait_for_line("listening on ");
        started.unwrap_or_else(|error| panic!("{error}\n{}", self.log(name)));
        self.running.insert(name, running);
    }

    fn kill(&mut self, name: &str) {
        drop(self.running.remove(name).expect("a running node"));
    }

    fn log(&self, name: &str) -> String {
        fs::read_to_string(self.at(name).join("errors")).expect("a log")
    }

    /// The standard output of a command that may fail.
    fn output(&self, name: &str, line: &str) -> String {
        let output = shell(line, &self.at(name)).output_in_time().expect("bash");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    fn status(&self, name: &str) -> ClusterView {
        // A new leader responds only after it has seeded the venue, which is slow in a debug build with default
        // capacities.
        let line = format!("lockstep cluster status --json --timeout {}s", TIMEOUT.as_secs());
        let mut command = shell(&line, &self.at(name));
        let output = command.output_in_time().expect("bash");
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{name}: {output:?}\n{}", self.log(name)))
    }

    /// The voters and the standbys, once the node has applied a membership with `newest`.
    fn roles(&self, name: &str, newest: u64) -> [Vec<u64>; 2] {
        let mut roles = [Vec::new(), Vec::new()];
        wait_until("a complete membership change", || {
            let members = self.status(name).members;
            let with = |is_standby: bool| {
                let members = members.iter().filter(|it| it.standby == is_standby);
                members.map(|it| it.node).collect::<Vec<_>>()
            };
            roles = [with(false), with(true)];
            let is_stable = members.iter().all(|it| it.connected && it.voter != it.standby);
            is_stable && members.iter().any(|it| it.node == newest)
        });
        roles
    }

    /// Enters an order at the leader that node `name` reports.
    fn trade(&mut self, name: &str) {
        wait_until("an accepted order", || {
            let view = self.status(name);
            let mut members = view.members.iter();
            let leader = members.find(|it| Some(it.node) == view.leader);
            // Peers go on reporting a killed leader for a moment.
            let Some(stream) = leader.and_then(|it| TcpStream::connect(&it.clients).ok()) else {
                return false;
            };
            let mut client = Raw::over(stream);
            let login = Login::new("ALFA01", &self.password, 0).expect("a login");
            self.orders += 1;
            client.try_send(&login_packet(&login));
            loop {
                match client.next_packet() {
                    Packet::Accepted(_) => _ = client.try_send(&packet(&bid(self.orders))),
                    Packet::Message(_, message) if message[0] == b'A' => return true,
                    Packet::Message(..) | Packet::Debug(_) => {}
                    Packet::Rejected(_) | Packet::EndOfSession | Packet::Closed => return false,
                }
            }
        });
    }

    /// Runs the command that `adding` prints on a machine that has only the keys.
    fn join_new(&mut self, name: &'static str, node: u64, key_from: &str, adding: &mut Command) {
        let mut adding = adding.start().expect("bash");
        fs::create_dir(self.at(name)).expect("a machine");
        let [from, to] = [key_from, name].map(|it| self.at(it).join("cluster.key"));
        fs::copy(from, to).expect("the key");
        let gateway_keys = self.at(key_from).join("gateway-keys");
        if gateway_keys.exists() {
            succeed(Command::new("cp").arg("-rp").arg(gateway_keys).arg(self.at(name)));
        }
        self.start(name, &join_command(&mut adding, node));
        assert_succeeds(adding);
    }

    /// The log buffers and login caches of these machines in shared memory.
    fn shared_memory(&self) -> Vec<Value> {
        let listed = self.output("", "lockstep journal buffers --json");
        let listed: Value = serde_json::from_str(&listed).unwrap_or_default();
        let root = self.root.path().file_name().unwrap_or_default();
        let is_ours = |file: &Value| {
            let directory = file["directory"].as_str().unwrap_or_default();
            directory.contains(&*root.to_string_lossy())
        };
        let files = ["log_buffers", "logins"].map(|list| listed[list].as_array().cloned());
        files.into_iter().flatten().flatten().filter(is_ours).collect()
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        self.running.clear();
        for file in self.shared_memory() {
            let _ = fs::remove_file(file["path"].as_str().unwrap_or_default());
        }
    }
}

#[test]
fn the_blue_green_steps_upgrade_both_sites() {
    let binaries = Binaries::new();
    let mut machines = Machines::bootstrap();
    let new = binaries.next_release();
    let mut page = machines.page("Blue-green upgrade").replacing("/opt/lockstep/new", &new);
    let runs_new = |machines: &Machines, name: &str| {
        let status: Value = serde_json::from_str(&machines.output(name, "lockstep admin status --json")).expect("JSON");
        fs::read_link(format!("/proc/{}/exe", status["pid"])).expect("its binary") == Path::new(&new)
    };
    // A step is refused, with nothing changed, during an election or while a standby lags.
    let step = |machines: &Machines, name: &str, text: &str| {
        wait_until(text, || {
            let output = shell(text, &machines.at(name)).output_in_time().expect("bash");
            eprint!("{}", String::from_utf8_lossy(&output.stderr));
            output.status.success()
        });
    };
    step(&machines, "node-4", &page.next_text("each green node"));
    assert!(runs_new(&machines, "node-4") && !runs_new(&machines, "node-1"));
    let switch = page.next_text("any node");
    let back = page.next_text("any node");
    for (text, voters) in [(&switch, vec![4]), (&back, vec![1, 2, 3]), (&switch, vec![4])] {
        step(&machines, "node-4", text);
        wait_until("the other site's voters", || machines.roles("node-4", 4)[0] == voters);
        machines.trade("node-4");
    }
    // The green node has used the default times.
    let upgrade = page.next_text("each blue node") + " --duration 0s --probation 0s";
    page.close();
    for name in &BOOTSTRAPPED[..3] {
        step(&machines, name, &upgrade);
        assert!(runs_new(&machines, name));
    }
    step(&machines, "node-4", &back);
    wait_until("the blue voters", || machines.roles("node-1", 4)[0] == [1, 2, 3]);
    machines.trade("node-1");
}

#[test]
fn the_clients_of_one_partition_notice_nothing_of_the_other() {
    const ONE: [&str; 3] = ["partition-1/node-1", "partition-1/node-2", "partition-1/node-3"];
    const TWO: [&str; 3] = ["partition-2/node-1", "partition-2/node-2", "partition-2/node-3"];
    const GATEWAYS: [&str; 2] = ["partition-1/gateway-1", "partition-2/gateway-1"];
    let binaries = Binaries::new();
    let mut machines = Machines::new();
    let root = machines.at("");
    machines.read_password(&succeed(&mut shell("lockstep init --config common.toml", &root)));
    let sample = fs::read_to_string(machines.at("common.toml")).expect("the sample");
    let write = |name: &str, text: &str| fs::write(root.join(name), text).expect("a file");
    write("common.toml", sample.split("[[instrument]]").next().expect("a start"));
    write("instruments-1.toml", "[[instrument]]\nid = 2\nsymbol = \"MSFT\"\n");
    write("instruments-2.toml", "[[instrument]]\nid = 1\nsymbol = \"AAPL\"\n");
    let options = format!("{} {} --template", init_settings(), sized(cluster_settings(), String::new()));
    let page = machines.page("Create two partitions").replacing("--template", &options);
    let mut page = page.replacing("/opt/lockstep/new", &binaries.next_release());
    succeed(&mut page.next_in("any machine", &root));
    let serve = page.next_text("each node");
    let gateway = page.next_text("each gateway");
    ONE.iter().chain(&TWO).for_each(|name| machines.start(name, &serve));
    GATEWAYS.iter().for_each(|name| machines.start(name, &gateway));
    wait_until("a status", || machines.output(TWO[1], "lockstep cluster status").starts_with("partition 2: "));
    let json =
        |machines: &Machines, line: &str| serde_json::from_str(&machines.output(TWO[0], line)).unwrap_or(Value::Null);
    assert_eq!(json(&machines, "lockstep counters --json")["partition"], 2);

    let address = format!("{}.11:9002", machines.network).parse().expect("an address");
    let mut client = Plain::new(address, &Login::new("ALFA01", &machines.password, 0).expect("a login"));
    wait_until("an order of partition 2", || {
        let orders = json(&machines, "lockstep admin show orders ALFA01 --json");
        orders["orders"][0]["reference"].as_str().is_some_and(|it| it.parse::<u64>().expect("a number") >> 56 == 2)
    });
    let kill_switch = page.next_text("an operator's machine");
    let upgrade =
        page.next_text("each node of partition 1") + " --duration 0s --probation 0s --leader-probation 1s --allow-idle";
    let activate = page.next_text("any node of partition 1");
    page.close();
    let is_on = |machines: &Machines, name| {
        let list = machines.output(name, "lockstep feature list");
        list.lines().any(|line| line.split_whitespace().take(2).eq(["post_only_reprice", "on"]))
    };
    client.through(|| {
        ONE.iter().for_each(|name| machines.kill(name));
        ONE.iter().for_each(|name| machines.start(name, &serve));
        // A command is refused while the nodes start.
        let mut old = ONE.to_vec();
        wait_until("three upgrades", || {
            old.retain(|name| !shell(&upgrade, &machines.at(name)).output_in_time().expect("bash").status.success());
            old.is_empty()
        });
        wait_until("the activation", || {
            machines.output(ONE[0], &activate);
            is_on(&machines, ONE[0])
        });
    });
    assert!(!is_on(&machines, TWO[0]));

    let network = &machines.network;
    let [one, two] = [ONE[0], TWO[0]];
    // Regression: the loop worked only if the login directory was the node's, and its status was 0 when it failed.
    let kill = |ssh: &str| shell(&format!("ssh() ({ssh})\n{kill_switch}"), &root).output_in_time().expect("bash");
    let failed = kill("false");
    assert!(!failed.status.success() && String::from_utf8_lossy(&failed.stdout).matches("NOT STOPPED").count() == 2);
    let ssh = format!("case $1 in {network}.1) cd partition-1;; *) cd partition-2;; esac; shift; \"$@\"");
    wait_until("both kill switches", || kill(&ssh).status.success());
    for name in [one, two] {
        wait_until("a killed venue", || machines.output(name, "lockstep admin status").contains("killed"));
    }

    // A gateway, a node and a journal in the wrong partition.
    let edit = |machines: &Machines, file: &str, from: &str, to: &str| {
        let text = fs::read_to_string(machines.at(file)).expect("a file");
        assert!(text.contains(from), "{text}");
        fs::write(machines.at(file), text.replace(from, to)).expect("a file");
    };
    let logs = |machines: &Machines, name: &str, text: &str| wait_until(text, || machines.log(name).contains(text));
    let [own, other] = ["1", "11"].map(|host| format!("{}.{host}:", machines.network));
    machines.kill(GATEWAYS[0]);
    edit(&machines, "partition-1/gateway-1/gateway.toml", &format!("{own}9001"), &format!("{other}9001"));
    machines.start(GATEWAYS[0], &gateway);
    logs(&machines, GATEWAYS[0], "the node belongs to partition 2, and this gateway to partition 1");
    machines.kill(ONE[2]);
    edit(&machines, "partition-1/node-3/venue.toml", "partition = 1", "partition = 2");
    let refused = machines.output(ONE[2], "lockstep serve 2>&1");
    assert!(
        refused.contains("cluster.partition = 2, but the journal in") && refused.contains("of partition 1"),
        "{refused}"
    );
    assert!(refused.contains("move the directory away and restore the backup of partition 2"), "{refused}");
    let join = format!("lockstep join 9 --peers 1={other}9501 --host {}.9 --set cluster.partition=1", machines.network);
    fs::create_dir(machines.at("stray")).expect("a machine");
    fs::copy(machines.at(ONE[0]).join("cluster.key"), machines.at("stray/cluster.key")).expect("the key");
    let _stray =
        shell(&format!("exec {join} --cluster-id {}", "12".repeat(32)), &machines.at("stray")).start().expect("bash");
    logs(&machines, TWO[0], "it belongs to partition 1 of the venue, and this node to partition 2");
}

#[test]
fn a_funded_pair_moves_to_another_partition() {
    const NODES: [&str; 2] = ["partition-1/node-1", "partition-2/node-1"];
    let mut machines = Machines::new();
    let root = machines.at("");
    machines.read_password(&succeed(&mut shell("lockstep init --preset continuous --config venue-1.toml", &root)));
    let preset = fs::read_to_string(machines.at("venue-1.toml")).expect("the preset");
    // The second partition has only the first pair, under another symbol.
    let second = preset.split("[[instrument]]").take(2).collect::<Vec<_>>().join("[[instrument]]");
    fs::write(machines.at("venue-2.toml"), second.replace("BTC-USD", "XBT-USD")).expect("a file");
    for (number, name) in (1..).zip(NODES) {
        let options = format!("{} --partition {number} --template ../venue-{number}.toml", init_settings());
        let init = format!("lockstep init {options} --hosts {}.{number}", machines.network);
        succeed(&mut shell(&format!("mkdir partition-{number} && cd partition-{number} && {init}"), &root));
        machines.start(name, "lockstep serve");
    }
    let [old, new] = NODES.map(|name| machines.at(name));
    let order = |partition: u8, user: &str, arguments: &str| {
        let password = if user == "ALFA01" { &machines.password } else { &machines.beta_password };
        let options = format!("--address {}.{partition}:9001 --user {user} --timeout 60s", machines.network);
        machines.output("", &format!("LOCKSTEP_PASSWORD='{password}' lockstep order {options} {arguments} 2>&1"))
    };
    for (directory, deposit) in [(&old, "ALFA 1 BTC"), (&old, "BETA 5 ETH"), (&new, "ALFA 1 BTC")] {
        succeed(&mut shell(&format!("lockstep admin deposit {deposit} --id 1 --timeout 60s"), directory));
    }
    assert!(order(1, "BETA01", "sell 5 ETH-BTC 0.031").contains("accepted"));
    assert!(order(1, "ALFA01", "buy 1 ETH-BTC 0.031").contains("executed"));

    let mut page = machines.page("Move an instrument to another cluster");
    succeed(&mut page.next_in("the old cluster", &old));
    fs::copy(old.join("moved.toml"), new.join("moved.toml")).expect("the entry");
    let planned = succeed(&mut page.next_in("the new cluster", &new));
    assert!(planned.contains("instrument ETH-BTC (id 101)"), "{planned}");
    let shown = succeed(&mut page.next_in("the old cluster", &old));
    assert!(shown.contains("0.031"), "{shown}");
    assert!(order(1, "ALFA01", "buy 1 ETH-BTC 0.031").contains("rejected"));
    succeed(&mut page.next_in("the new cluster", &new));
    assert!(order(2, "ALFA01", "buy 1 ETH-BTC 0.031").contains("rejected"));
    // The withdrawal succeeds only because the resting order is cancelled.
    succeed(&mut page.next_in("the old cluster", &old));
    succeed(&mut page.next_in("the new cluster", &new));
    succeed(&mut page.next_in("the new cluster", &new));
    page.close();

    for (user, side) in [("BETA01", "sell"), ("ALFA01", "buy")] {
        let printed = order(2, user, &format!("{side} 4 ETH-BTC 0.031"));
        assert!(printed.contains("accepted") && !printed.contains("executed"), "{printed}");
    }
    succeed(&mut shell("lockstep admin --yes resume ETH-BTC", &new));
    let balances = order(2, "ALFA01", "balances");
    assert!(balances.contains("ETH: total 4,"), "{balances}");
    let entry = fs::read_to_string(old.join("moved.toml")).expect("the entry");
    // The guide removes that key from the entry.
    let export = machines.output(NODES[1], "lockstep admin export").replace("initial_reference_price = \"none\"\n", "");
    assert!(entry.contains("taker_fee") && export.contains(entry.trim()), "{entry}\n{export}");
}

#[test]
fn a_failed_voter_and_a_failed_standby_are_replaced() {
    let mut machines = Machines::bootstrap();
    machines.kill("node-3");
    fs::remove_dir_all(machines.at("node-3/data")).expect("a lost disk");
    let wiped = shell("lockstep serve", &machines.at("node-3")).output_in_time();
    let error = String::from_utf8(wiped.expect("bash").stderr).expect("UTF-8");
    assert!(error.contains("cluster replace"), "{error}");
    assert!(!machines.at("node-3/data/journal").exists());
    machines.trade("node-1");

    let mut page = machines.page("Replace a failed node");
    let replacing = page.next_in("any node", &machines.at("node-1")).start();
    let mut replacing = replacing.expect("bash");
    page.close();
    machines.start("node-3", &join_command(&mut replacing, 5));
    for line in ["Start node 5 now", "node 5 is now a voter"] {
        replacing.wait_for_line(line).expect("the progress");
    }
    assert_succeeds(replacing);
    assert_eq!(machines.roles("node-3", 5), [vec![1, 2, 5], vec![4]]);

    // The file of node 2 is unedited, and its quorum now needs node 5.
    machines.kill("node-1");
    machines.kill("node-2");
    machines.start("node-2", "lockstep serve");
    wait_until("a new leader", || machines.status("node-2").leader.is_some_and(|it| it != 1));
    machines.trade("node-2");
    machines.start("node-1", "lockstep serve");

    machines.kill("node-4");
    let standby_is_down = |name: &&str| {
        let members = machines.status(name).members;
        members.iter().any(|it| it.node == 4 && !it.connected)
    };
    wait_until("its disconnection", || BOOTSTRAPPED[..3].iter().all(standby_is_down));
    let mut replace = shell("lockstep cluster replace 4 --yes", &machines.at("node-2"));
    machines.join_new("spare", 6, "node-2", &mut replace);
    assert_eq!(machines.roles("spare", 6), [vec![1, 2, 5], vec![6]]);

    // Regression: a standby warned that its `cluster.nodes`, which has to list it, differed from the voters.
    machines.kill("spare");
    machines.start("spare", "lockstep serve");
    assert_eq!(machines.roles("spare", 6), [vec![1, 2, 5], vec![6]]);
    for name in ["spare", "node-1"] {
        let log = machines.log(name);
        assert!(!log.contains("`cluster.nodes` differs"), "{log}");
    }
}

#[test]
fn a_lost_site_takes_over_again() {
    let mut machines = Machines::bootstrap();
    let site_a = &BOOTSTRAPPED[..3];
    let site_b = machines.at("node-4");
    // `cluster loss` needs a journal that is at least as long as the standby's.
    let ends = || BOOTSTRAPPED.map(|name| machines.status(name).applied);
    wait_until("equal logs", || ends().windows(2).all(|pair| pair[0] == pair[1]));
    site_a.iter().for_each(|name| machines.kill(name));
    wait_until("the standby loses its leader", || machines.status("node-4").leader.is_none());
    let mut page = machines.page("Site A is lost");
    succeed(&mut page.next_in("node 4", &site_b));
    let mut resuming = machines.page("Resume trading");
    succeed(&mut resuming.next_in("each node", &site_b));
    succeed(&mut resuming.next_in("any node", &site_b));
    machines.trade("node-4");
    succeed(&mut shell("cp -r ../node-1/data old-data", &site_b));
    succeed(&mut page.next_in("node 4", &site_b));

    let mut rejoining = page.next_in("node 4", &site_b).start().expect("bash");
    page.close();
    for (name, node) in site_a.iter().zip(5..) {
        machines.start(name, &join_command(&mut rejoining, node));
    }
    assert_succeeds(rejoining);
    assert_eq!(machines.roles("node-1", 7), [vec![5, 6, 7], vec![4]]);
    machines.trade("node-1");
    wait_until("no fenced node", || machines.status("node-4").fenced.is_empty());

    // Regression: log lines had Rust's debug text, such as `Membership { voters: {4}, … }` and `state=Live`.
    let log = machines.log("node-4");
    assert!(log.contains("membership change voters=5,6,7 "), "{log}");
    assert!(log.contains("state=live"), "{log}");

    // Regression: the log buffers of the old journals were listed as orphaned, with the advice to remove them.
    let files = machines.shared_memory();
    let count = |state: &str| files.iter().filter(|it| it["state"] == state).count();
    assert_eq!((count("set_aside"), count("orphaned")), (3, 0), "{files:?}");
}

#[test]
fn the_gateways_of_the_guide_survive_the_loss_of_the_leader() {
    let mut machines = Machines::bootstrap();
    let mut page = machines.page("Start a gateway");
    let start = page.next_text("the gateway's host");
    page.close();
    // A split vote costs an election timeout. The default grace period suffices only if that is the default too.
    let file = machines.at("gateway-1/gateway.toml");
    let text = fs::read_to_string(&file).expect("its file");
    let section = format!("\n[gateway]\n{}\n", sized(LONG_GRACE, ""));
    fs::write(file, text.replace("\n[gateway]\n", &section)).expect("its file");
    machines.start("gateway-1", &start);

    let mut page = machines.page("Several gateways");
    succeed(&mut page.next_in("any node", &machines.at("node-1")));
    page.close();
    let key = |node| machines.at(node).join("gateway-keys/gateway-2.key");
    for node in &BOOTSTRAPPED[1..] {
        fs::copy(key("node-1"), key(node)).expect("the key");
    }
    fs::rename(machines.at("node-1/gateway-2"), machines.at("gateway-2")).expect("a move");
    machines.start("gateway-2", &start);

    let address = |host| format!("{}.{host}:9002", machines.network).parse();
    let [first, second] = [1, 8].map(|host| address(host).expect("an address"));
    let login = Login::new("BETA01", &machines.beta_password, 0).expect("a login");
    let mut client = Plain::new(first, &login);
    client.through(|| {
        let leader = wait_for("a leader", || machines.status("node-1").leader);
        machines.kill(BOOTSTRAPPED[leader as usize - 1]);
    });
    client.move_to(second, &login);
    client.trade();
}

/// The ids of such a cluster are not derived from its key.
#[test]
fn a_single_node_grows_into_a_cluster() {
    let mut machines = Machines::new();
    fs::create_dir(machines.at("first")).expect("a machine");
    let first = machines.at("first");
    let printed =
        succeed(&mut shell(&format!("lockstep init && {} && lockstep format", set_noon_zone("venue.toml")), &first));
    machines.read_password(&printed);
    let mut page = machines.page("From one node to a cluster");
    succeed(&mut page.next_in("the node", &first));
    page.close();
    machines.start("first", "lockstep serve");
    machines.trade("first");

    let mut page = machines.page("Add a node");
    machines.join_new("second", 2, "first", &mut page.next_in("any node", &first));
    page.close();
    let mut page = machines.page("Set up a standby site");
    machines.join_new("third", 3, "first", &mut page.next_in("any node", &first));
    assert_eq!(machines.roles("third", 3), [vec![1, 2], vec![3]]);

    // The file of node 2 defines no user and no instrument.
    wait_until("node 2 leads", || {
        machines.output("first", "lockstep cluster transfer 2");
        machines.status("second").serving
    });
    machines.trade("second");
}
