//! Regression tests of the bypass.

use std::assert_matches;
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use lockstep_net::{ConnectionId, Driver};
use lockstep_xdp::{BypassCommand, BypassRequests, BypassSetup, FallbackReason, HostDriver, VirtualWire};

use super::common::topology::{bypass_driver, bypass_setup};
use super::common::wire::Wire;
use super::common::{Callback, Kind, Peer, TestDriver, Topology, World, pattern};
use super::wire;
use super::{driver, echoing, echoing_at, echoing_with, exchange, is_bypassed, limits, until, until_bypassed};

crate::on_bypass!(
    packet_burst_delays_no_other_client,
    sessions_live_on_without_a_route,
    responses_follow_the_kernel_route,
    spoofed_packets_change_nothing,
    responses_follow_a_new_next_hop,
    responses_follow_a_route_to_an_unknown_router,
    a_client_with_offloaded_checksums_stays_with_the_kernel,
    sessions_survive_more_queues,
    route_through_another_nic_prevents_bypass,
    requests_that_come_through_another_nic_are_noticed,
    a_client_connects_again_from_the_same_port,
    kernel_retransmits_nothing_of_a_bypassed_connection,
    response_after_a_long_sleep_is_sent_once,
    connections_return_a_few_at_a_time,
    long_responses_fit_the_path_mtu,
    a_nic_that_refuses_native_xdp_is_named,
);

pub(super) fn bytes_of(world: &World, id: ConnectionId) -> usize {
    world.recorder.bytes_of(id).len()
}

/// Regression: user space took one segment of a connection in each duty cycle, and the next one stopped the whole
/// receive queue. A client that sent its orders as single packets delayed all others behind them.
fn packet_burst_delays_no_other_client(kind: Kind) {
    const PACKETS: usize = 10;
    let mut world = echoing(kind);
    let (mut many, many_id) = world.peer();
    let (mut one, one_id) = world.peer();
    let mut polls = Vec::new();
    // On a busy machine, a packet may arrive late or a connection return to the kernel. So the best round counts.
    for _ in 0..20 {
        until_bypassed(&mut world, &mut many, many_id);
        until_bypassed(&mut world, &mut one, one_id);
        for _ in 0..PACKETS {
            many.write_all(b"order").unwrap();
        }
        one.write_all(b"order").unwrap();
        world.topology.await_arrival();
        let mut count = 0;
        let before_one = bytes_of(&world, one_id);
        world.until("the order of the other client", |world| {
            count += 1;
            bytes_of(world, one_id) > before_one
        });
        polls.push(count);
        assert_eq!(world.read(&mut many, 5 * PACKETS).len(), 5 * PACKETS);
        assert_eq!(world.read(&mut one, 5), b"order");
    }
    // The first call of the condition comes before the first poll.
    assert!(polls.contains(&2), "{polls:?}");
}

/// Regression: a NIC lost its route for a moment, as with `netplan apply`. Every connection that returned to the kernel
/// then was ended, and its client got neither FIN nor RST. The kernel itself would have waited for the route.
fn sessions_live_on_without_a_route(kind: Kind) {
    let mut world = echoing(kind);
    let (mut peer, id) = world.peer();
    until_bypassed(&mut world, &mut peer, id);
    wire::run(&format!("ip route delete 10.77.0.0/24 dev {}", wire::NIC));
    driver(&mut world).fall_back(Some(id));
    assert!(is_bypassed(&mut world, id), "the kernel cannot take it");
    exchange(&mut world, &mut peer);
    let own = format!("dev {} src {}", wire::NIC, wire::VENUE);
    wire::run(&format!("ip route add 10.77.0.0/24 {own}"));
    until(&mut world, "the kernel has it", |world, _| !is_bypassed(world, id));
    exchange(&mut world, &mut peer);
    assert_eq!(wire::counter("Tcp", "OutRsts"), 0);
}

/// Regressions: requests came through one router and responses left through another. User space
/// sent responses to where the requests came from, and a firewall there dropped them. Later, user
/// space did not take such connections at all, and so none behind a pair of routers with a common
/// virtual address.
fn responses_follow_the_kernel_route(kind: Kind) {
    const ROUTER: &str = "router0";
    const ADDRESS: &str = "02:00:00:00:00:99";
    let mut world = echoing(kind);
    world.topology.as_client(|| {
        let nic = wire::CLIENT_NIC;
        wire::run(&format!("ip link add link {nic} name {ROUTER} address {ADDRESS} type macvlan mode bridge"));
        wire::run(&format!("ip link set {ROUTER} up"));
    });
    let client = VirtualWire::CLIENT;
    let nic = wire::NIC;
    wire::run(&format!("ip neighbour replace {client} dev {nic} lladdr {ADDRESS} nud permanent"));
    let (mut peer, id) = world.peer();
    until_bypassed(&mut world, &mut peer, id);
    let received = |world: &World| world.topology.as_client(|| wire::received_packets(ROUTER));
    let before = received(&world);
    exchange(&mut world, &mut peer);
    assert!(received(&world) > before, "the response took another route");
}

/// Regression: each packet with a client's spoofed address made its session fall back, even a
/// corrupt one.
fn spoofed_packets_change_nothing(kind: Kind) {
    const RESET: u8 = 4;
    const OPEN: u8 = 2;
    const URGENT: u8 = 0x30;
    let mut world = echoing(kind);
    let (mut peer, id) = world.peer();
    until_bypassed(&mut world, &mut peer, id);
    let (SocketAddr::V4(from), SocketAddr::V4(to)) = (peer.address(), world.address) else {
        panic!("the wire has IPv4 addresses");
    };
    let before = driver(&mut world).bypass_stats().unwrap().returned;
    world.topology.as_client(|| {
        for flags in [RESET, OPEN, URGENT] {
            wire::forge(from, to, flags, true);
            wire::forge(from, to, flags, false);
        }
    });
    world.topology.await_arrival();
    exchange(&mut world, &mut peer);
    let after = driver(&mut world).bypass_stats().unwrap().returned;
    assert_eq!(after, before, "{:?}", driver(&mut world).path_status(id));
}

/// Regression: another router took over while a response was in flight. User space retransmitted it
/// to the old one until it timed out.
fn responses_follow_a_new_next_hop(kind: Kind) {
    const NEW: &str = "02:00:00:00:00:77";
    let mut world = echoing(kind);
    let (mut peer, id) = world.peer();
    until_bypassed(&mut world, &mut peer, id);
    let change = format!("ip link set {} address {NEW}", wire::CLIENT_NIC);
    world.topology.as_client(|| wire::run(&change));
    let client = format!("{} dev {}", VirtualWire::CLIENT, wire::NIC);
    wire::run(&format!("ip neighbour replace {client} lladdr {NEW}"));
    world.driver.send(id, b"fill");
    assert_eq!(world.read(&mut peer, 4), b"fill");
    // A late acknowledgement with the new address returns the connection at once, which is right, too.
    let reason = driver(&mut world).path_status(id).unwrap().reason;
    assert_matches!(reason, None | Some(FallbackReason::NextHop));
}

/// Regression: the route moved to a router to which the kernel had never sent anything, so nothing resolved its
/// address. Responses went to the old router for two seconds, until the connection fell back.
fn responses_follow_a_route_to_an_unknown_router(kind: Kind) {
    const ROUTER: &str = "10.77.0.253";
    let mut world = echoing(kind);
    let (mut peer, id) = world.peer();
    until_bypassed(&mut world, &mut peer, id);
    exchange(&mut world, &mut peer);
    world.run_until_idle();
    world.topology.as_client(|| {
        wire::run(&format!("ip address add {ROUTER}/24 dev {}", wire::CLIENT_NIC));
        wire::run(&format!("ip link set {} address 02:00:00:00:00:77", wire::CLIENT_NIC));
    });
    wire::run(&format!("ip route add {} via {ROUTER}", VirtualWire::CLIENT));
    let before = driver(&mut world).bypass_stats().unwrap().frames_sent;
    world.driver.send(id, b"fill");
    assert_eq!(world.read(&mut peer, 4), b"fill");
    let sent = driver(&mut world).bypass_stats().unwrap().frames_sent - before;
    assert!(sent < 8, "the response was sent {sent} times");
}

/// Regression: between two macvlan NICs of one host, checksums are never finished. The kernel dropped each request that
/// user space passed to it, and the session timed out.
fn a_client_with_offloaded_checksums_stays_with_the_kernel(kind: Kind) {
    const MACVLAN: &str = "macvlan0";
    let topology = Topology::new(kind);
    wire::run(&format!("ip address flush dev {}", wire::NIC));
    wire::run(&format!("ip link add link {} name {MACVLAN} type macvlan mode bridge", wire::NIC));
    wire::run(&format!("ip address add {}/24 dev {MACVLAN}", wire::VENUE));
    wire::run(&format!("ip link set {MACVLAN} up"));
    // Otherwise the NIC below it may answer first, and then gets the client's frames.
    wire::run(&format!("ip link set {} arp off", wire::NIC));
    wire::set_gro(MACVLAN, false);
    let setup = BypassSetup { nic: MACVLAN.to_owned(), ..bypass_setup() };
    let venue = HostDriver::with_bypass(kind.of_kernel(), &limits(), &setup).unwrap();
    let mut world = echoing_with(topology, TestDriver::Kernel(venue));
    let (mut peer, id) = world.peer();
    until(&mut world, "the reason is known", |world, _| {
        exchange(world, &mut peer);
        driver(world).path_status(id).unwrap().reason == Some(FallbackReason::PartialChecksum)
    });
    exchange(&mut world, &mut peer);
    // On a busy host, the client may retransmit its first such request before the venue has read it.
    assert!((1..4).contains(&wire::counter("Tcp", "InCsumErrors")), "later requests came the same way");
}

/// Regression: an operator gave a NIC more queues. Orders that arrived in a new one waited for ten seconds.
fn sessions_survive_more_queues(kind: Kind) {
    let topology = Topology::Wire(kind.of_kernel(), Instant::now(), Wire::with_queues(4));
    topology.as_client(|| wire::use_queues(wire::CLIENT_NIC, 1));
    wire::use_queues(wire::NIC, 1);
    let mut world = echoing_at(topology);
    let mut peers: Vec<_> = (0..12).map(|_| world.peer()).collect();
    for (peer, id) in &mut peers {
        until_bypassed(&mut world, peer, *id);
    }
    wire::use_queues(wire::NIC, 4);
    world.topology.as_client(|| wire::use_queues(wire::CLIENT_NIC, 4));
    for (peer, _) in &mut peers {
        exchange(&mut world, peer);
    }
    let reasons = peers.iter().map(|(_, id)| driver(&mut world).path_status(*id).unwrap().reason);
    let reasons: Vec<_> = reasons.collect();
    assert!(reasons.contains(&Some(FallbackReason::Ring)), "{reasons:?}");
    assert!(!reasons.contains(&Some(FallbackReason::Idle)), "{reasons:?}");
}

/// Regression: the NIC under a VLAN was named. Packets reached it without their tag, and responses left without one,
/// too.
fn route_through_another_nic_prevents_bypass(kind: Kind) {
    const OTHER: &str = "other0";
    let topology = Topology::new(kind);
    wire::run(&format!("ip link add {OTHER} type veth peer name other1"));
    wire::run(&format!("ip link set {OTHER} up"));
    let setup = BypassSetup { nic: OTHER.to_owned(), ..bypass_setup() };
    let other = HostDriver::with_bypass(kind.of_kernel(), &limits(), &setup).unwrap();
    let mut world = echoing_with(topology, TestDriver::Kernel(other));
    let (mut peer, id) = world.peer();
    exchange(&mut world, &mut peer);
    until(&mut world, "the reason is known", |world, _| {
        driver(world).path_status(id).unwrap().reason == Some(FallbackReason::OtherNic)
    });
}

/// Regression: the clients' packets came through a NIC other than the configured one. No session
/// was ever bypassed, and no reason was shown.
fn requests_that_come_through_another_nic_are_noticed(kind: Kind) {
    let topology = Topology::new(kind);
    // A process that is on the venue's side, so that a NIC can be moved there.
    let mut venue = std::process::Command::new("sleep").arg("60").spawn().unwrap();
    topology.as_client(|| {
        let other = "ip link add other1 type veth peer name other0 netns";
        wire::run(&format!("{other} {}", venue.id()));
        wire::run("ip address add 10.78.0.2/24 dev other1");
        wire::run("ip link set other1 up");
    });
    venue.kill().unwrap();
    venue.wait().unwrap();
    wire::run("ip address add 10.78.0.1/24 dev other0");
    wire::run("ip link set other0 up");
    topology.as_client(|| {
        let to = wire::VENUE;
        let own = VirtualWire::CLIENT;
        wire::run(&format!("ip route add {to}/32 dev other1 src {own}"));
    });
    let mut world = echoing_at(topology);
    let (mut peer, id) = world.peer();
    until(&mut world, "the other NIC is noticed", |world, _| {
        exchange(world, &mut peer);
        driver(world).path_status(id).unwrap().reason == Some(FallbackReason::OtherNic)
    });
}

/// Regression: a trading system always connected from the same port. When its last connection was removed from the
/// list, the new one was removed with it, and its orders waited for seconds.
fn a_client_connects_again_from_the_same_port(kind: Kind) {
    let mut world = echoing(kind);
    let (first, old) = connect_from_one_port(&mut world);
    world.run_until_idle();
    // The venue notices the end of a paused connection only when it reads again.
    world.driver.pause(old);
    wire::reset(first);
    let (second, new) = connect_from_one_port(&mut world);
    second.set_nonblocking(true).unwrap();
    world.run_until_idle();
    world.driver.resume(old);
    world.until_closed(old);
    world.run_until_idle();
    until_bypassed(&mut world, &mut Peer::Kernel(second), new);
}

fn connect_from_one_port(world: &mut World) -> (TcpStream, ConnectionId) {
    const PORT: u16 = 40_000;
    let SocketAddr::V4(venue) = world.address else {
        panic!("the wire has IPv4 addresses");
    };
    world.recorder.callbacks.clear();
    let connect = || thread::spawn(move || wire::connect_from(PORT, venue));
    let client = world.topology.as_client(connect);
    let mut accepted = None;
    world.until("accept", |world| {
        accepted = world.recorder.callbacks.iter().find_map(|callback| match callback {
            Callback::Accepted(_, id, _) => Some(*id),
            _ => None,
        });
        accepted.is_some()
    });
    (client.join().unwrap(), accepted.unwrap())
}

/// Regression: a client's order acknowledged the last message of the venue, and user space took the connection with it.
/// The kernel never saw the acknowledgement, and retransmitted the message for a quarter of an hour.
fn kernel_retransmits_nothing_of_a_bypassed_connection(kind: Kind) {
    let mut world = echoing(kind);
    let (mut peer, id) = world.peer();
    let start = Instant::now();
    let mut bypassed = 0;
    while bypassed < 5 {
        driver(&mut world).fall_back(Some(id));
        driver(&mut world).enable_bypass(Some(id));
        world.run_until_idle();
        let Peer::Kernel(stream) = &peer else { unreachable!() };
        wire::delay_acks(stream);
        world.driver.send(id, b"fill");
        assert_eq!(world.read(&mut peer, 4), b"fill");
        exchange(&mut world, &mut peer);
        if is_bypassed(&mut world, id) {
            bypassed += 1;
            assert_eq!(wire::unacknowledged(world.address.port()), 0);
        }
        assert!(start.elapsed() < Duration::from_secs(60), "{bypassed}");
    }
}

/// Regression: the agent slept, woke and sent a response. The retransmission timer had started
/// before the sleep, so the response was retransmitted at once.
fn response_after_a_long_sleep_is_sent_once(kind: Kind) {
    let mut world = echoing(kind);
    let (mut peer, id) = world.peer();
    let sent = |world: &mut World| driver(world).bypass_stats().unwrap().frames_sent;
    // A machine that stops for some milliseconds rightly retransmits the response, but not in every round.
    let is_sent_once = (0..20).any(|_| {
        until_bypassed(&mut world, &mut peer, id);
        world.run_until_idle();
        let before = sent(&mut world);
        let slept = Instant::now();
        world.driver.wait(Duration::from_millis(20));
        let has_slept = slept.elapsed() > Duration::from_millis(10);
        // An acknowledgement that comes at once would hide the wrong deadline.
        if let Peer::Kernel(stream) = &peer {
            wire::delay_acks(stream);
        }
        world.driver.send(id, b"fill");
        world.driver.flush();
        world.poll_once();
        let count = sent(&mut world) - before;
        assert_eq!(world.read(&mut peer, 4), b"fill");
        has_slept && count == 1
    });
    assert!(is_sent_once);
}

/// Regression: an operator returned all sessions to the kernel, and for 50 ms no session was served.
fn connections_return_a_few_at_a_time(kind: Kind) {
    const COUNT: usize = 20;
    const AT_ONCE_MAX: u64 = 4;
    let topology = Topology::new(kind);
    let requests = BypassRequests::default();
    let bypassing = bypass_driver(kind.of_kernel(), &limits(), &requests).unwrap();
    let mut world = echoing_with(topology, bypassing);
    let mut peers: Vec<_> = (0..COUNT).map(|_| world.peer()).collect();
    let start = Instant::now();
    while driver(&mut world).bypass_stats().unwrap().bypassed < COUNT as u64 {
        for (peer, _) in &mut peers {
            exchange(&mut world, peer);
        }
        world.run_until_idle();
        assert!(start.elapsed() < Duration::from_secs(60), "not all are bypassed");
    }
    let operator = thread::spawn(move || {
        let all = BypassCommand::FallBack(None);
        requests.ask(all, Duration::from_secs(60))
    });
    let returned = |world: &mut World| driver(world).bypass_stats().unwrap().returned;
    let mut last = returned(&mut world);
    world.until("the operator's response", |world| {
        let now = returned(world);
        assert!(now - last <= AT_ONCE_MAX, "{} at once", now - last);
        last = now;
        operator.is_finished()
    });
    let view = operator.join().unwrap().expect("a response");
    assert_eq!(view.stats.bypassed, 0, "it comes when all have returned");
    for (peer, _) in &mut peers {
        exchange(&mut world, peer);
    }
}

/// Regression: a client was behind a tunnel with a smaller MTU than its NIC, and only the kernel
/// had the path MTU.
fn long_responses_fit_the_path_mtu(kind: Kind) {
    const RESPONSE_BYTES: usize = 10_000;
    let topology = Topology::new(kind);
    let narrow = format!("dev {} src {} mtu 1300", wire::NIC, wire::VENUE);
    wire::run(&format!("ip route replace 10.77.0.0/24 {narrow}"));
    let mut world = echoing_at(topology);
    let (mut peer, id) = world.peer();
    // Now the client's side drops long packets, although it offered to take them.
    let narrow = format!("ip link set {} mtu 1300", wire::CLIENT_NIC);
    world.topology.as_client(|| wire::run(&narrow));
    until_bypassed(&mut world, &mut peer, id);
    world.driver.send(id, &pattern(0, RESPONSE_BYTES));
    assert_eq!(world.read(&mut peer, RESPONSE_BYTES), pattern(0, RESPONSE_BYTES));
    let reason = driver(&mut world).path_status(id).unwrap().reason;
    assert!(!matches!(reason, Some(FallbackReason::Unreachable | FallbackReason::RetransmissionTimeout)), "{reason:?}");
}

/// Regressions: a NIC's driver refused native XDP. The reason was not reported, and the venue was slower than promised.
/// Then a client sent 30 orders at once, and the kernel merged their packets into one that was too long.
fn a_nic_that_refuses_native_xdp_is_named(kind: Kind) {
    let topology = Topology::new(kind);
    // Native XDP on virtual NICs needs short packets on the other side.
    let long = format!("ip link set {} mtu 9000", wire::CLIENT_NIC);
    topology.as_client(|| wire::run(&long));
    wire::set_gro(wire::NIC, true);
    let error = topology.driver(&limits()).map(drop).unwrap_err().to_string();
    assert!(error.contains("ethtool -K venue0 gro off"), "{error}");
    wire::set_gro(wire::NIC, false);
    let mut world = echoing_at(topology);
    let report = driver(&mut world).bypass_report().unwrap();
    assert!(report.native_refused.is_some(), "{report:?}");
    let (mut peer, _) = world.peer();
    exchange(&mut world, &mut peer);
}
