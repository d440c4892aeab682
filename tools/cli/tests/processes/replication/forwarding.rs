//! Commands and load on a follower, with real processes.

use crate::support::admin::read_frame;
use crate::support::cluster::{NODES, await_follower, cluster_command, kill_leader, three_nodes};
use crate::support::process::{binary, succeed};
use crate::support::wait::{wait_for, wait_until};
use crate::venue::VenueDir;
use lockstep_runtime::counters::CounterId;
use lockstep_venue_runner::child::WithDeadline;
use serde_json::Value;
use std::io::Write;
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::Command;

fn lockstep(directory: &VenueDir, arguments: &[&str]) -> Command {
    let mut command = Command::new(binary());
    command.args(arguments).args(["--json", "--timeout", "60s"]);
    command.arg("--socket").arg(directory.admin_socket());
    command
}

fn json(command: &mut Command) -> Value {
    let output = command.output_in_time().expect("the binary runs");
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).expect("JSON")
}

/// Passes one request to the node, and returns the response frame.
fn relay(client: &mut UnixStream, node: &VenueDir) -> Vec<u8> {
    let mut node = UnixStream::connect(node.admin_socket()).expect("the node");
    node.write_all(&read_frame(client).expect("a frame")).expect("a request");
    read_frame(&mut node).expect("a frame")
}

/// The response to a halt is lost, and another operator resumes. The command's own retry must not halt again.
#[test]
fn follower_forwards_commands_and_a_retry_takes_effect_once() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let cluster = three_nodes(temporary.path());
    let at = await_follower(&cluster);
    let follower = cluster.nodes[at].directory.clone();
    let symbol = follower.plan.symbols[0].as_str();
    let state = || json(&mut lockstep(&follower, &["admin", "show", "instruments"]))[0]["state"].clone();
    succeed(&mut cluster_command(&follower, &["policy", "replicated"]));
    succeed(&mut cluster_command(&follower, &["policy", "durable"]));
    json(&mut lockstep(&follower, &["feature", "activate", "quantity_max=500"]));

    let path = follower.path.join("proxy.sock");
    let listener = UnixListener::bind(&path).expect("a socket");
    listener.set_nonblocking(true).expect("non-blocking");
    let accept = || wait_for("the command to connect", || listener.accept().ok()).0;
    let mut halt = Command::new(binary());
    halt.args(["admin", "halt", symbol, "--timeout", "600s", "--socket"]);
    let mut halt = halt.arg(&path).start().expect("the binary runs");
    let mut first = accept();
    relay(&mut first, &follower);
    assert_eq!(state(), "halted");
    json(&mut lockstep(&follower, &["admin", "resume", symbol]));
    drop(first);
    let mut second = accept();
    let response = relay(&mut second, &follower);
    second.write_all(&response).expect("the command waits");
    let output = halt.finish().expect("an exit");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && printed.contains("was not repeated"), "{output:?}");
    assert_eq!(state(), "trading");

    let received_by = format!(", node {})", at + 1);
    wait_until("a log line for the resume that names the follower", || {
        let logs = cluster.nodes.iter().map(|node| std::fs::read_to_string(node.directory.log()).expect("a log"));
        logs.collect::<String>().lines().any(|line| line.contains("resume") && line.contains(&received_by))
    });
}

/// Regression: `cluster status` on a follower had no lag and no health of the other nodes, and no node showed its
/// backup.
#[test]
fn cluster_status_is_complete_on_every_node() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let cluster = crate::support::cluster::backed_up_cluster(temporary.path());
    for node in &cluster.nodes {
        let print = |arguments: &[&str]| {
            let output = cluster_command(&node.directory, arguments).output_in_time();
            String::from_utf8(output.expect("the binary runs").stdout).expect("UTF-8")
        };
        wait_until("the leader's table, and a backup without lag", || {
            let text = print(&["status"]);
            text.matches("quorum holds").count() == NODES
                && text.contains("gateways connected to node")
                && text.contains("lag 0 records")
        });
        wait_until("the leader's view in JSON", || {
            let view: Value = serde_json::from_str(&print(&["status", "--json"])).unwrap_or_default();
            view["role"] == "leader" || view["role"] == "follower" && view["leader_view"]["role"] == "leader"
        });
    }
}

/// Regression: `bench order` ended with `LoginRejected(83)` at a follower, and with `Closed(Reset)` at a failover.
#[test]
fn bench_order_follows_a_redirect_and_a_failover() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let mut cluster = three_nodes(temporary.path());
    let follower = &cluster.nodes[await_follower(&cluster)];
    let login = format!("{}:{}", VenueDir::user(1), follower.directory.password);
    let mut bench = Command::new(binary());
    bench.args(["bench", "order", "--json", "--warm-up", "0s", "--duration", "8s"]);
    bench.args(["--idle", "park", "--in-flight", "4", "--login", &login]);
    bench.args(["--symbol", &follower.directory.plan.symbols[0]]);
    let before = follower.counter(CounterId::AppliedIndex);
    let bench = bench.args(["--address", &follower.clients.to_string()]).start();
    let mut bench = bench.expect("the binary runs");
    wait_until("load", || follower.counter(CounterId::AppliedIndex) > before + 20);
    kill_leader(&mut cluster);
    let output = bench.finish().expect("an exit");
    assert!(output.status.success(), "{output:?}");
    let report: Value = serde_json::from_slice(&output.stdout).expect("a report");
    let counts = &report["counts"];
    assert!(counts["failovers"].as_u64() >= Some(1), "{report}");
    assert_eq!(counts["sent"], counts["completed"], "{report}");
}
