//! The data paths of the links between nodes, and of a gateway's links. Only the first test runs without root.

use crate::support::bypass::wire;
use crate::support::cluster::{await_leader, cluster_command, start_cluster, status};
use crate::support::fixture::plan;
use crate::support::handover::{Rig, trade};
use crate::support::process::{binary, succeed};
use crate::support::wait::wait_until;
use crate::venue::VenueOptions;
use lockstep_admin_api::protocol::{BypassStatus, Command as AdminCommand};
use lockstep_bench::preset::{Preset, Service};
use lockstep_runtime::counters::CounterId;
use lockstep_xdp::VirtualWire;
use std::fs;
use std::process::Command;

const ALL_AGENTS: &str = r#"agents = ["order_entry", "sequencer", "consensus", "journal", "engine", "stream"]"#;

fn ip(arguments: &str) {
    succeed(Command::new("ip").args(arguments.split(' ')));
}

/// Regression: links always used epoll, so a spinning node entered the kernel in every idle duty cycle, although it
/// reported io_uring.
#[test]
fn a_node_that_does_not_park_uses_its_driver_for_links_and_reports_it() {
    let best = lockstep_net::probe().chosen().name();
    for (idle, expected) in [("yield", best), ("park", "epoll")] {
        let temporary = tempfile::tempdir().expect("temporary directory");
        let plan = VenueOptions { more: format!("[[thread]]\nidle = \"{idle}\"\n{ALL_AGENTS}"), ..plan() };
        let cluster = start_cluster(temporary.path(), &plan);
        await_leader(&cluster);
        let node = &cluster.nodes[0].directory;
        wait_until("both links are up", || status(node).members.iter().all(|member| member.connected));
        let shown = succeed(&mut cluster_command(node, &["status"]));
        assert!(shown.contains(&format!("links of node 1: {expected} to node 2, {expected} to node 3\n")), "{shown}");
    }
}

/// The leader's kernel can send nothing, and the followers' timeouts outlast the test. So only the reset watcher can
/// end their links.
#[test]
fn only_links_between_voters_are_bypassed_and_a_killed_leader_resets_them() {
    let Some(wire) = wire() else { return };
    let temporary = tempfile::tempdir().expect("temporary directory");
    let hosts = [VirtualWire::VENUE, VirtualWire::CLIENT, VirtualWire::CLIENT, VirtualWire::CLIENT].map(str::to_owned);
    let mut preset = Preset::init(binary(), temporary.path(), &hosts, VirtualWire::VENUE).expect("a cluster");
    let settings = [
        ("cluster.standbys", "[4]"),
        ("cluster.election_timeout", "\"10m\""),
        ("capacity.open_orders_max", "1024"),
        ("capacity.price_levels_max", "1024"),
    ];
    preset.set_all(&settings).expect("write");
    preset.nodes[0].set("cluster.bypass_interface", &format!("{:?}", VirtualWire::NIC)).expect("write");
    // The first election may need a second attempt.
    preset.nodes[0].set("cluster.election_timeout", "\"5s\"").expect("write");
    preset.nodes[0].start().expect("a node");
    let start_others = || preset.nodes[1..].iter_mut().try_for_each(Service::start);
    wire.as_client(start_others).expect("the client namespace").expect("three nodes");
    preset.lead(0).expect("node 1 leads");

    let is_connected = |node: &Service| node.counter(CounterId::PeersConnected) == 3;
    wait_until("all links are up", || preset.nodes.iter().all(is_connected));

    let leader = &preset.nodes[0];
    let run = |words: &[&str]| succeed(Command::new(binary()).args(words).arg("--config").arg(&leader.config));
    let expected = "links of node 1: bypass to node 2, bypass to node 3, epoll to node 4\n";
    wait_until("the voters' links are bypassed", || run(&["cluster", "status"]).contains(expected));
    assert!(run(&["admin", "show", "bypass"]).contains("link to node"));
    run(&["admin", "bypass", "off", "--all"]);
    assert!(!run(&["cluster", "status"]).contains("bypass to"));
    run(&["admin", "bypass", "on", "--all"]);

    // Without a route, a link cannot fall back either.
    let route = format!("blackhole {}", VirtualWire::CLIENT);
    wait_until("both links are bypassed when the route goes", || {
        ip(&format!("route add {route}"));
        let status = leader.admin().expect("the admin socket").ask::<BypassStatus>(AdminCommand::ShowBypass, None);
        let is_ready = status.expect("a response").bypassed == 2;
        if !is_ready {
            ip(&format!("route delete {route}"));
            wait_until("the links return", || leader.counter(CounterId::BypassLinks) == 2);
        }
        is_ready
    });
    preset.nodes[0].kill().expect("an exit");
    for follower in &preset.nodes[1..3] {
        wait_until("the follower has lost its link", || follower.counter(CounterId::PeersConnected) == 2);
    }
}

/// The node is on the other side of the NIC. The gateway's clients come through that NIC too, or have another.
#[test]
fn the_links_of_a_gateway_are_bypassed_also_after_an_upgrade() {
    for has_own_nic in [false, true] {
        let Some(wire) = wire() else { return };
        let node = format!("{}:9001", VirtualWire::CLIENT);
        let mut rig = wire.as_client(|| Rig::with_node_at(node, 1)).expect("the client namespace");
        let mut address = VirtualWire::VENUE;
        if has_own_nic {
            address = "10.78.0.1";
            ip("link add other0 type veth peer name other1");
            ip("address add 10.78.0.1/24 dev other0");
            ip("link set other0 up");
            let text = fs::read_to_string(rig.gateway.config()).expect("read");
            let section = format!("[gateway]\nbypass_interface = {:?}", VirtualWire::NIC);
            fs::write(rig.gateway.config(), text.replace("[gateway]", &section)).expect("write");
        }
        rig.gateway.address.set_ip(address.parse().expect("an address"));
        rig.configure("bypass = \"required\"");
        let _first = rig.start(Command::new(binary()));
        let client = if has_own_nic { Ok(rig.log_in(1)) } else { wire.as_client(|| rig.log_in(1)) };
        let mut clients = [client.expect("the client namespace")];
        let mut user_ref = 0;
        let mut trade_until_bypassed = || {
            wait_until("the link is bypassed", || {
                user_ref += 1;
                trade(&mut clients, user_ref);
                let counts = [CounterId::BypassLinks, CounterId::BypassSessions].map(|id| rig.gateway.counter(id));
                counts == [1, u64::from(!has_own_nic)]
            });
        };
        trade_until_bypassed();
        rig.upgrade();
        trade_until_bypassed();
        assert_eq!(rig.gateway.counter(CounterId::GatewayResumes), 0, "the link has moved, too");
    }
}
