//! Bypassed clients of a killed venue. The tests need root and are skipped otherwise.

use crate::cluster::Cluster;
use crate::support::bypass::{bypass_plan, wire};
use crate::support::capabilities::{FOR_FALLBACK, LAYOUT, assert_capabilities};
use crate::support::cluster::{CLUSTER, NODES};
use crate::support::fixture::{Fixture, plan, stop_cleanly};
use crate::support::process::binary;
use crate::support::raw::{Raw, bid};
use crate::support::wait::{TIMEOUT, wait_for, wait_until};
use crate::venue::{VenueDir, VenueOptions};
use lockstep_admin_api::client::AdminClient;
use lockstep_admin_api::protocol::{BypassStatus, Command};
use lockstep_runtime::process::signals;
use lockstep_venue_runner::child::{WithDeadline, children_of};
use lockstep_venue_runner::process::VenueProcess;
use lockstep_xdp::VirtualWire;
use std::fs;
use std::time::Duration;

/// Longer than any delayed ACK.
const ACK_DELAY_MAX: Duration = Duration::from_millis(500);

/// Returns a client whose last order and its acknowledgement were bypassed, and the reference of that order.
fn bypassed_client(wire: &VirtualWire, directory: &VenueDir, venue: &VenueProcess) -> (Raw, u32) {
    let socket = directory.admin_socket();
    let mut admin = AdminClient::connect_within(&socket, TIMEOUT).expect("the admin socket");
    let log_in = || Raw::logged_in(venue.address, directory, 1, 0);
    let mut client = wire.as_client(log_in).expect("the client namespace");
    let mut user_ref = 0;
    wait_until("the session is bypassed", || {
        user_ref += 1;
        client.message(&bid(user_ref));
        client.receive_for(b'A', user_ref);
        let view: BypassStatus = admin.ask(Command::ShowBypass, None).expect("a response");
        view.bypassed == 1 && view.packets_sent > 0
    });
    (client, user_ref)
}

/// A field of `/proc/PID/status`. `None` if the process is gone.
fn status(process: u32, field: &str) -> Option<String> {
    let text = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let value = text.lines().find_map(|line| line.strip_prefix(field))?;
    Some(value.trim().to_owned())
}

fn watcher_of(venue: &VenueProcess) -> u32 {
    wait_for("the reset watcher runs", || {
        children_of(venue.id()).find(|&child| status(child, "Name:").as_deref() == Some("reset-watcher"))
    })
}

fn wait_for_exit(process: u32) {
    wait_until("the reset watcher exits", || {
        status(process, "State:").is_none_or(|state| state.starts_with(['Z', 'X']))
    });
}

/// Regression: a leader was killed. Clients on the kernel path got an RST after 3 ms. The kernel does
/// not have the sequence numbers of bypassed connections, so their clients got nothing: an idle one
/// detected the failure at its heartbeat after 900 ms, a sending one after 200 ms.
fn check_quiet_client_is_reset(driver: &str) {
    let Some(wire) = wire() else { return };
    let mut plan = bypass_plan("required");
    plan.network += &format!("\ndriver = \"{driver}\"");
    // On a loaded host, a session can fall back just before the kill. The kernel then sends a FIN, which proves
    // nothing.
    wait_until("a kill while the session is bypassed", || {
        let (fixture, venue) = Fixture::serving(plan.clone());
        assert_eq!(venue.driver, driver);
        is_reset_by_kill(&wire, &fixture.directory, venue)
    });
}

/// Kills the venue while it has a quiet, bypassed client. Returns whether that client's connection ends with an RST.
fn is_reset_by_kill(wire: &VirtualWire, directory: &VenueDir, venue: VenueProcess) -> bool {
    let (mut client, _) = bypassed_client(wire, directory, &venue);
    // If the client's kernel sent an ACK after the kill, the venue's kernel would respond with an
    // RST.
    venue.freeze().expect("SIGSTOP");
    std::thread::sleep(ACK_DELAY_MAX);
    venue.kill().expect("an exit");
    client.receive_until_closed();
    client.was_reset()
}

/// A node of a cluster has a second child process, which closes its sockets. It must neither pre-empt the watcher nor
/// keep capabilities.
#[test]
fn a_quiet_bypassed_client_of_a_killed_leader_is_reset() {
    let Some(wire) = wire() else { return };
    let plan = VenueOptions { more: LAYOUT.to_owned(), ..plan() };
    wait_until("a kill while the session is bypassed", || {
        let temporary = tempfile::tempdir().expect("temporary directory");
        let cluster = Cluster::create(binary(), temporary.path(), NODES, &plan, CLUSTER);
        let mut cluster = cluster.expect("three nodes");
        // Only one process can use the NIC.
        let directory = &mut cluster.nodes[0].directory;
        let bypass = bypass_plan("required");
        directory.plan.listen = bypass.listen;
        directory.plan.network = bypass.network;
        directory.write_config().expect("write");
        (0..NODES).for_each(|at| cluster.start(at).expect("a node listens"));
        wait_until("node 1 is the leader", || {
            for node in &cluster.nodes[1..] {
                // A follower refuses this.
                let _ = crate::support::cluster::cluster_command(&node.directory, &["transfer", "1"]).output_in_time();
            }
            crate::support::cluster::status(&cluster.nodes[0].directory).leader == Some(1)
        });
        let leader = &mut cluster.nodes[0];
        let venue = leader.process.take().expect("a running process");
        // A new leader refuses logins until it has committed its first batch.
        let await_service = || {
            let mut flow = leader.directory.flow(7).expect("clients");
            let found = flow.find_leader(&[venue.address], TIMEOUT);
            found.expect("it serves");
            flow.log_out(TIMEOUT).expect("logout");
        };
        wire.as_client(await_service).expect("the client namespace");
        assert_capabilities(&venue, FOR_FALLBACK);
        is_reset_by_kill(&wire, &leader.directory, venue)
    });
}

#[test]
fn a_quiet_bypassed_client_of_a_killed_venue_is_reset_with_io_uring() {
    if lockstep_net::probe().chosen() != lockstep_net::DriverKind::IoUring {
        return eprintln!("SKIP: this host does not allow io_uring");
    }
    check_quiet_client_is_reset("io_uring");
}

#[test]
fn a_quiet_bypassed_client_of_a_killed_venue_is_reset_with_epoll() {
    check_quiet_client_is_reset("epoll");
}

#[test]
fn watcher_is_unprivileged_inert_and_exits_with_venue() {
    let Some(wire) = wire() else { return };
    let (fixture, venue) = Fixture::serving(bypass_plan("required"));
    let (mut client, user_ref) = bypassed_client(&wire, &fixture.directory, &venue);
    let watcher = watcher_of(&venue);
    let descriptors = fs::read_dir(format!("/proc/{watcher}/fd")).expect("its descriptors");
    assert_eq!(descriptors.count(), 1, "only its AF_PACKET socket");
    let capabilities = status(watcher, "CapPrm:").expect("a running process");
    assert_eq!(u64::from_str_radix(&capabilities, 16), Ok(0));

    for process in [watcher, venue.id()] {
        signals::freeze(process).expect("SIGSTOP");
        wait_until("the process is stopped", || status(process, "State:").is_some_and(|state| state.starts_with('T')));
        signals::thaw(process).expect("SIGCONT");
    }
    signals::terminate(watcher).expect("SIGTERM");
    client.message(&bid(user_ref + 1));
    client.receive_for(b'A', user_ref + 1);
    wait_until("the watcher waits again", || status(watcher, "State:").is_some_and(|state| state.starts_with('S')));

    stop_cleanly(venue);
    client.receive_until_closed();
    wait_for_exit(watcher);
}
