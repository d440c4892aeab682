//! The same `lockstep upgrade` on all hosts of a site at once, and the probation of a gateway.

use crate::cluster::Cluster;
use crate::support::cluster::{CLUSTER, NODES, add_standby, status};
use crate::support::fixture::plan;
use crate::support::gateway::{Plain, cluster_with_client};
use crate::support::handover::EndGateways;
use crate::support::process::{binary, succeed};
use crate::support::raw::{Packet, Raw, login_packet, order, packet};
use crate::support::restart::{Binaries, await_redundancy, executable, finish_all};
use crate::support::wait::{TIMEOUT, wait_until};
use crate::venue::VenueDir;
use lockstep_cluster::BuildVersion;
use lockstep_record::Side;
use lockstep_runtime::counters::CountersView;
use lockstep_test_support::sized;
use lockstep_test_venues::gateway::GatewayDir;
use lockstep_venue_runner::child::{Running, WithDeadline};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

fn upgrade(release: &str, config: &Path, more: &[&str]) -> Running {
    let mut command = Command::new(release);
    command.args("upgrade --duration 0s --probation 0s --leader-probation 2s".split(' ')).args(more);
    command.arg("--config").arg(config).start().expect("a process")
}

/// Returns the outcome on each node, and then on the gateway's host.
fn upgrade_all(release: &str, cluster: &Cluster, gateway: &GatewayDir) -> Vec<Result<String, String>> {
    let configs = cluster.nodes.iter().map(|node| node.directory.config()).chain([gateway.config()]);
    finish_all(configs.map(|config| upgrade(release, &config, &[])).collect())
}

fn gateway_executable(gateway: &GatewayDir) -> PathBuf {
    let sample = CountersView::open(&gateway.counters()).and_then(|view| view.sample());
    std::fs::read_link(format!("/proc/{}/exe", sample.expect("its metrics").process)).unwrap_or_default()
}

/// Logs in, and sends orders without a price and then a malformed message. Returns whether it was disconnected for
/// that.
fn misbehave(gateway: &GatewayDir, venue: &VenueDir) -> bool {
    let mut client = Raw::connect(gateway.address);
    client.try_send(&login_packet(&venue.login(2, 0).expect("a login")));
    let Packet::Accepted(next) = client.next_packet() else { return false };
    let first = next as u32 + 1;
    let mut bytes = Vec::from_iter((first..first + 20).flat_map(|user_ref| packet(&order(user_ref, Side::Buy, 0))));
    bytes.extend(packet(b"O"));
    client.try_send(&bytes) && client.receive_until_closed().iter().any(|it| matches!(it, Packet::Debug(_)))
}

/// Regression: one firm's bad orders rolled back a good release, and two of three simultaneous commands failed.
#[test]
fn a_site_is_upgraded_from_all_hosts_at_once_while_a_firm_misbehaves() {
    let binaries = Binaries::new();
    let temporary = tempfile::tempdir().expect("temporary directory");
    let (mut cluster, gateway, _process, mut client) =
        cluster_with_client(binary(), temporary.path(), NODES, &plan(), CLUSTER);
    let _successors = EndGateways(&gateway);
    client.through(|| {
        let standby = add_standby(&mut cluster, NODES + 1);
        gateway.authorize(&cluster.nodes[standby].directory).expect("its key");
    });
    let releases = [binaries.next_release(), binaries.install("this", binary())];
    for release in releases.iter().cycle().take(sized(1, 20)) {
        let is_over = AtomicBool::new(false);
        client.through(|| {
            await_redundancy(&cluster);
            let (outcomes, violations) = std::thread::scope(|scope| {
                let commands = scope.spawn(|| {
                    let outcomes = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
                        upgrade_all(release, &cluster, &gateway)
                    }));
                    is_over.store(true, Ordering::Relaxed);
                    outcomes.expect("all commands end")
                });
                let mut violations = 0;
                while !is_over.load(Ordering::Relaxed) {
                    violations += u32::from(misbehave(&gateway, &cluster.nodes[0].directory));
                    std::thread::sleep(Duration::from_millis(200));
                }
                (commands.join().expect("no panic"), violations)
            });
            assert!(violations > 0 && outcomes.iter().all(Result::is_ok), "{violations} violations: {outcomes:#?}");
            let count = |text: &str| outcomes.iter().flatten().filter(|it| it.contains(text)).count();
            assert_eq!(count("passed its probation as the leader"), 1, "{outcomes:#?}");
            assert!(count("waiting for") >= NODES && count("corrections are still off") >= 1, "{outcomes:#?}");
        });
        assert!(cluster.nodes.iter().all(|node| executable(&node.directory) == Path::new(release)));
        assert_eq!(gateway_executable(&gateway), Path::new(release));
    }
    let release = BuildVersion::of_this_binary().to_string();
    wait_until("the gateway's release in the status", || {
        let gateways = status(&cluster.nodes[0].directory).gateway_releases;
        matches!(&gateways[..], [one] if one.release.as_ref() == Some(&release))
    });
    cluster.await_converged(TIMEOUT).expect("equal states");
}

#[test]
fn a_failure_ends_the_commands_that_wait_and_a_timeout_changes_nothing() {
    let binaries = Binaries::new();
    let Some(release) = binaries.faulty_release("crashes") else { return };
    let temporary = tempfile::tempdir().expect("temporary directory");
    let (cluster, gateway, _process, mut client) =
        cluster_with_client(binary(), temporary.path(), NODES, &plan(), CLUSTER);
    let _successors = EndGateways(&gateway);
    client.through(|| {
        await_redundancy(&cluster);
        let alone = finish_all(vec![upgrade(&release, &gateway.config(), &["--wait", "3s"])]);
        assert!(
            alone[0].as_ref().is_err_and(|why| why.contains("timed out") && why.contains("upgrade the nodes")),
            "{alone:?}"
        );
        let outcomes = upgrade_all(&release, &cluster, &gateway);
        let count = |text: &str| outcomes.iter().filter(|it| it.as_ref().is_err_and(|why| why.contains(text))).count();
        let last_lines = Vec::from_iter(outcomes.iter().map(|(Ok(text) | Err(text))| text.lines().last()));
        let counts = (count("SIGABRT") >= 1, count("nothing was changed"));
        assert_eq!(counts, (true, NODES), "{last_lines:#?}\n{outcomes:#?}");
    });
    assert!(cluster.nodes.iter().all(|node| executable(&node.directory) == binary()));
    assert_eq!(gateway_executable(&gateway), binary());
}

/// Regression: the handover reported success, the next login ended the gateway, and nothing started it again.
#[test]
fn a_gateway_that_crashes_at_a_login_is_refused_or_rolled_back() {
    let binaries = Binaries::new();
    let Some(always) = binaries.faulty_release("gateway-crashes") else { return };
    let Some(in_service) = binaries.faulty_release("gateway-crashes-in-service") else { return };
    let temporary = tempfile::tempdir().expect("temporary directory");
    let (cluster, gateway, _process, mut client) = cluster_with_client(binary(), temporary.path(), 1, &plan(), CLUSTER);
    let _successors = EndGateways(&gateway);
    let hand_over = |release: &str| {
        let mut command = Command::new(binary());
        command.args(["gateway", "upgrade", "--binary", release, "--config"]).arg(gateway.config());
        command
    };
    let fails = |command: Running, whys: [&str; 2]| {
        let outcome = finish_all(vec![command]).remove(0);
        assert!(outcome.as_ref().is_err_and(|text| whys.iter().all(|why| text.contains(why))), "{outcome:?}");
    };
    let start = |release: &str| hand_over(release).start().expect("a process");
    client.through(|| fails(start(&always), ["failed its self-test", "the running gateway continues"]));

    let command = start(&in_service);
    client.through(|| wait_until("the handover", || gateway_executable(&gateway) == Path::new(&in_service)));
    let venue = &cluster.nodes[0].directory;
    Raw::connect(gateway.address).send(&login_packet(&venue.login(2, 0).expect("a login")));
    fails(command, ["took over, but it ended with signal", "the previous binary runs again"]);
    // A successful connect would prove nothing: the kernel closes the crashed process's io_uring listener late.
    wait_until("the previous binary listens", || gateway_executable(&gateway) == binary());
    let mut client = Plain::of_session(&gateway, venue, 2);
    client.through(|| drop(succeed(&mut hand_over(&binaries.install("this", binary())))));
}
