//! `lockstep gateway` between real nodes and a client that cannot reconnect. `setup.rs` runs its guide.

use crate::cluster::Cluster;
use crate::support::admin;
use crate::support::calendar::{continuous, roll};
use crate::support::cluster::{CLUSTER, NODES, SHORT_TIMEOUT, await_leader, cluster_command, kill_leader, leader};
use crate::support::fixture::{Fixture, assert_exit, plan, stop_cleanly};
use crate::support::gateway::{LONG_GRACE, Plain, cancel_on_disconnect, cluster_with_client};
use crate::support::process::binary;
use crate::support::raw::{Raw, bid, cancel, gtc};
use crate::support::wait::{TIMEOUT, wait_until};
use crate::venue::{VenueDir, VenueOptions};
use lockstep_record::ResumeRefusal;
use lockstep_runtime::counters::CounterId;
use lockstep_test_venues::gateway::GatewayDir;
use lockstep_test_venues::standby;
use lockstep_venue_runner::child::WithDeadline;
use lockstep_venue_runner::process::{VenueProcess, free_addresses};
use lockstep_wire::soup::CLIENT_HEARTBEAT;
use std::process::Command;
use std::thread;
use std::time::Duration;

/// Longer than the default of `gateway.stale_after`.
const STALE: Duration = Duration::from_millis(1_300);

/// A single node that keeps its address across restarts.
fn single_node() -> Fixture {
    Fixture::formatted(VenueOptions { listen: free_addresses(1).expect("an address")[0].to_string(), ..plan() })
}

fn start_gateway(venue: &VenueDir, name: &str, more: &str) -> (GatewayDir, VenueProcess) {
    let gateway = GatewayDir::for_venue(&venue.path.join(name), venue, more).expect("its files");
    let process = gateway.start(binary()).expect("the gateway listens");
    (gateway, process)
}

/// The gateway's configuration does not have the standby, so it must learn of it. Returns its index.
fn add_standby(cluster: &mut Cluster, gateway: &GatewayDir) -> usize {
    let leader = await_leader(cluster);
    let number = cluster.nodes.len() + 1;
    let at = standby::add(cluster, leader, number, true).expect("a standby");
    let authorized = gateway.authorize(&cluster.nodes[at].directory);
    authorized.expect("a copy of the key");
    wait_until("a connection to the standby", || gateway.counter(CounterId::GatewayNodesConnected) == number as u64);
    at
}

/// Runs `fault`, and waits until the gateway has resumed its client. Returns the index of the node that it follows
/// then.
fn resumed_after(gateway: &GatewayDir, fault: impl FnOnce()) -> usize {
    let counters = || [CounterId::GatewayTerm, CounterId::GatewayResumes].map(|id| gateway.counter(id));
    gateway.await_leader().expect("a leader");
    let [term, resumes] = counters();
    fault();
    let mut node = 0;
    wait_until("a resume in a later term", || {
        let [new_term, new_resumes] = counters();
        node = gateway.counter(CounterId::GatewayLeaderId);
        new_term > term && new_resumes > resumes && node != 0
    });
    node as usize - 1
}

#[test]
fn a_client_stays_connected_through_a_kill_a_freeze_a_transfer_and_a_site_switch() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let (mut cluster, gateway, _process, mut client) =
        cluster_with_client(binary(), temporary.path(), NODES, &plan(), SHORT_TIMEOUT);
    let await_all = || {
        wait_until("all voters", || gateway.counter(CounterId::GatewayNodesConnected) == NODES as u64);
    };
    client.through(|| {
        let old = await_leader(&cluster);
        let new = resumed_after(&gateway, || cluster.kill(old).expect("an exit"));
        assert_ne!(new, old);
        cluster.start(old).expect("the node listens");
        await_all();
    });
    client.through(|| {
        let old = await_leader(&cluster);
        let process = cluster.nodes[old].process.as_ref().expect("a process");
        let new = resumed_after(&gateway, || process.freeze().expect("a signal"));
        assert_ne!(new, old);
        process.thaw().expect("a signal");
        await_all();
    });
    client.through(|| {
        resumed_after(&gateway, || {
            wait_until("a transfer", || {
                let output = cluster_command(&leader(&cluster).directory, &["transfer"]).output_in_time();
                output.expect("the binary runs").status.success()
            });
        });
    });
    client.through(|| {
        let at = add_standby(&mut cluster, &gateway);
        let mut operator = standby::operator(&cluster, await_leader(&cluster)).expect("the admin socket");
        let switch = || drop(lockstep_venue_runner::standby::switch(&mut operator, at as u64 + 1).expect("a switch"));
        assert_eq!(resumed_after(&gateway, switch), at);
    });
    assert_eq!(gateway.counter(CounterId::GatewayLoginsAccepted), 1);
}

/// The leader is killed right after a roll. Then the day rolls between the next leader's death and the clients' resume.
#[test]
fn clients_stay_connected_through_rolls_and_leader_kills() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let (mut cluster, gateway, process, mut idle) =
        cluster_with_client(binary(), temporary.path(), NODES, &continuous(plan()), CLUSTER);
    let mut busy = Plain::of_session(&gateway, &cluster.nodes[0].directory, 2);
    // Orders that outlast a roll, so that the responses to a round do not depend on its time.
    busy.raw.message(&cancel(busy.sent));
    assert_eq!(busy.response(), (b'C', Some(busy.sent)));
    busy.order = gtc;
    for rolls_first in [true, false] {
        let mut old = 0;
        busy.through(|| {
            resumed_after(&gateway, || {
                if rolls_first {
                    roll(&leader(&cluster).directory);
                    old = kill_leader(&mut cluster);
                } else {
                    process.freeze().expect("a signal");
                    old = kill_leader(&mut cluster);
                    roll(&leader(&cluster).directory);
                    process.thaw().expect("a signal");
                }
            });
        });
        // The day order has expired, and is reported once.
        assert_eq!(idle.response(), (b'C', Some(idle.sent)));
        idle.leave_order();
        if rolls_first {
            cluster.start(old).expect("the node listens");
            cluster.await_converged(TIMEOUT).expect("equal logs");
        }
    }
    assert_eq!(gateway.counter(CounterId::GatewayLoginsAccepted), 2);
}

#[test]
fn a_client_stays_connected_while_a_single_node_restarts() {
    let fixture = single_node();
    let (gateway, process) = start_gateway(&fixture.directory, "gateway", LONG_GRACE);
    let mut node = Some(fixture.start());
    cancel_on_disconnect(&fixture.directory, "T1");
    let mut client = Plain::of_session(&gateway, &fixture.directory, 1);
    for is_clean in [true, false] {
        let heartbeats = client.raw.heartbeats();
        let stale = client.through(|| {
            match node.take().expect("a process") {
                old if is_clean => drop(stop_cleanly(old)),
                old => drop(old.kill().expect("an exit")),
            }
            thread::sleep(STALE + STALE);
            node = Some(fixture.start());
        });
        assert!(stale > 0, "an order from the outage was accepted");
        assert!(client.raw.heartbeats() > heartbeats);
    }

    let second = gateway.spawn(Command::new(binary())).expect("a process");
    assert_exit(&second.ended(TIMEOUT).expect("an exit"), 22, &["already running"]);
    client.trade();

    // A gateway that stops has lost its clients, so their orders do not wait for the grace period.
    let ended = process.stop().expect("an exit");
    assert_eq!(ended.code(), Some(0), "{}", ended.log);
    assert!(client.debug_text().contains("gateway"));
    wait_until("cancel-on-disconnect", || fixture.counter(CounterId::OpenOrders) == 0);
}

#[test]
fn an_outage_beyond_the_grace_period_disconnects_with_a_reason() {
    let fixture = single_node();
    let (gateway, _process) = start_gateway(&fixture.directory, "gateway", "grace = \"3s\"");
    let node = fixture.start();
    let client = Plain::of_session(&gateway, &fixture.directory, 1);
    node.kill().expect("an exit");
    let text = client.debug_text();
    assert!(text.contains("grace"), "{text}");
    wait_until("the metric", || gateway.counter(CounterId::GatewayDropped) == 1);
}

#[test]
fn a_frozen_gateway_neither_displaces_a_newer_connection_nor_enters_old_orders() {
    let fixture = single_node();
    let venue = &fixture.directory;
    let (gateway, process) = start_gateway(venue, "gateway", LONG_GRACE);
    let node = fixture.start();
    let [mut waiting, mut moving] = [1, 2].map(|it| Plain::of_session(&gateway, venue, it));
    let await_listed = |what: &str, words: &str| {
        wait_until(words, || admin::good(venue, &["show", what]).contains(words));
    };
    await_listed("status", "2 through a gateway");
    await_listed("sessions", "gateway");
    process.freeze().expect("a signal");
    wait_until("the node closes the links", || fixture.counter(CounterId::SessionsLoggedIn) == 0);
    await_listed("sessions", "resumable");
    waiting.send_round();
    moving.raw.message(&bid(moving.sent + 1));
    let mut direct = Plain { raw: Raw::logged_in(node.address, venue, 2, 0), ..moving };
    thread::sleep(STALE);
    process.thaw().expect("a signal");

    assert_eq!(waiting.check_rounds(), 1);
    waiting.trade();
    let text = moving.debug_text();
    assert!(text.contains(ResumeRefusal::NewerLogin.text()), "{text}");
    // This uses the UserRefNum of the order in the gateway, and would get no response if the venue had seen that.
    direct.trade();
}

#[test]
fn a_crash_of_a_gateway_disconnects_only_its_own_clients() {
    let fixture = single_node();
    let venue = &fixture.directory;
    let (first, process) = start_gateway(venue, "first", "grace = \"3s\"");
    let (second, _process) = start_gateway(venue, "second", LONG_GRACE);
    let _node = fixture.start();
    cancel_on_disconnect(venue, "T1");
    cancel_on_disconnect(venue, "T2");
    let mut lost = Plain::of_session(&first, venue, 1);
    let mut other = Plain::of_session(&second, venue, 2);
    other.through(|| {
        process.kill().expect("an exit");
        assert_eq!(lost.raw.receive_until_closed(), []);
        wait_until("the end of the grace period", || {
            let shown = admin::json(venue, &["show", "session", "T1"]);
            shown["session"]["open_orders"] == 0
        });
        let login = venue.login(1, lost.raw.next_number()).expect("a login");
        lost.move_to(second.address, &login);
    });
    assert_eq!(lost.response(), (b'C', Some(lost.sent)));
    lost.trade();
    assert_eq!(second.counter(CounterId::GatewayDropped), 0);
}

#[test]
fn a_forced_promotion_disconnects_with_its_reason() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let (mut cluster, gateway, _process, mut client) =
        cluster_with_client(binary(), temporary.path(), 1, &plan(), CLUSTER);
    let mut at = 0;
    client.through(|| at = add_standby(&mut cluster, &gateway));
    standby::await_caught_up(&cluster, 0, at).expect("equal logs");
    cluster.kill(0).expect("an exit");
    let mut operator = standby::operator(&cluster, at).expect("the admin socket");
    wait_until("the promotion", || {
        client.raw.try_send(&CLIENT_HEARTBEAT);
        lockstep_venue_runner::standby::promote(&mut operator).expect("a response").is_some()
    });
    let text = client.debug_text();
    assert!(text.contains(ResumeRefusal::TimelineChanged.text()), "{text}");
    let venue = &cluster.nodes[at].directory;
    Plain::of_session(&gateway, venue, 2).trade();
}
