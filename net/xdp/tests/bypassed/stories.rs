//! Faults that were found in the bypass, each with its story.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use lockstep_net::{ConnectionId, Driver};
use lockstep_xdp::{
    BypassCommand, BypassRequests, BypassSetup, FallbackReason, HostDriver, VirtualWire,
};

use super::common::place::{bypass_driver, bypass_setup};
use super::common::wire::Wire;
use super::common::{Kind, Peer, Place, TestDriver, Told, World, pattern};
use super::wire;
use super::{
    driver, echoing, echoing_at, echoing_with, exchange, is_bypassed, limits, until, until_bypassed,
};

crate::on_bypass!(
    a_client_with_many_packets_delays_nobody,
    sessions_live_on_without_a_route,
    answers_take_the_same_way_as_those_of_the_kernel,
    packets_of_strangers_change_nothing,
    answers_follow_a_new_next_hop,
    sessions_survive_more_queues,
    connections_whose_answers_leave_through_another_nic_stay_with_the_kernel,
    requests_that_come_through_another_nic_are_noticed,
    a_client_connects_again_from_the_same_port,
    the_kernel_repeats_nothing_of_a_bypassed_connection,
    an_answer_after_a_long_sleep_is_sent_once,
    connections_return_a_few_at_a_time,
    long_answers_fit_a_narrow_path,
    a_nic_that_refuses_native_xdp_is_named,
);

pub(super) fn bytes_of(world: &World, id: ConnectionId) -> usize {
    world.recorder.bytes_of(id).len()
}

/// Story: user space took one segment of a connection in each duty cycle, and the next one stopped the whole receive
/// queue. A client that sent its orders as single packets delayed all others behind them.
fn a_client_with_many_packets_delays_nobody(kind: Kind) {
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
        world.place.await_arrival();
        let (mut count, before_one) = (0, bytes_of(&world, one_id));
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

/// Story: a NIC lost its route for a moment, as with `netplan apply`. Every connection that returned to the kernel then
/// was ended, and its client was not even told. The kernel itself would have waited for the route.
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
    until(&mut world, "the kernel has it", |world, _| {
        !is_bypassed(world, id)
    });
    exchange(&mut world, &mut peer);
    assert_eq!(wire::counter("Tcp", "OutRsts"), 0);
}

/// Stories: requests came through one router and answers left through another one. User space sent answers to where the
/// requests came from, and a firewall there dropped them. Later, user space did not take such connections at all, and so
/// none behind a pair of routers with a common virtual address.
fn answers_take_the_same_way_as_those_of_the_kernel(kind: Kind) {
    const ROUTER: &str = "router0";
    const ADDRESS: &str = "02:00:00:00:00:99";
    let mut world = echoing(kind);
    world.place.as_client(|| {
        let nic = wire::CLIENT_NIC;
        wire::run(&format!(
            "ip link add link {nic} name {ROUTER} address {ADDRESS} type macvlan mode bridge"
        ));
        wire::run(&format!("ip link set {ROUTER} up"));
    });
    let (client, nic) = (VirtualWire::CLIENT, wire::NIC);
    wire::run(&format!(
        "ip neighbour replace {client} dev {nic} lladdr {ADDRESS} nud permanent"
    ));
    let (mut peer, id) = world.peer();
    until_bypassed(&mut world, &mut peer, id);
    let received = |world: &World| world.place.as_client(|| wire::received_packets(ROUTER));
    let before = received(&world);
    exchange(&mut world, &mut peer);
    assert!(received(&world) > before, "the answer took another way");
}

/// Story: anybody who could send packets with a client's address returned its session to the kernel with each one, also
/// with damaged ones.
fn packets_of_strangers_change_nothing(kind: Kind) {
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
    world.place.as_client(|| {
        for flags in [RESET, OPEN, URGENT] {
            wire::forge(from, to, flags, true);
            wire::forge(from, to, flags, false);
        }
    });
    world.place.await_arrival();
    exchange(&mut world, &mut peer);
    let after = driver(&mut world).bypass_stats().unwrap().returned;
    assert_eq!(after, before, "{:?}", driver(&mut world).path_status(id));
}

/// Story: another router took over while an answer was on its way. User space sent it to the old one until it gave up.
fn answers_follow_a_new_next_hop(kind: Kind) {
    const NEW: &str = "02:00:00:00:00:77";
    let mut world = echoing(kind);
    let (mut peer, id) = world.peer();
    until_bypassed(&mut world, &mut peer, id);
    let change = format!("ip link set {} address {NEW}", wire::CLIENT_NIC);
    world.place.as_client(|| wire::run(&change));
    let client = format!("{} dev {}", VirtualWire::CLIENT, wire::NIC);
    wire::run(&format!("ip neighbour replace {client} lladdr {NEW}"));
    world.driver.send(id, b"news");
    assert_eq!(world.read(&mut peer, 4), b"news");
    // A late acknowledgement with the new address returns the connection at once, which is right, too.
    let reason = driver(&mut world).path_status(id).unwrap().reason;
    assert!(
        matches!(reason, None | Some(FallbackReason::NextHop)),
        "{reason:?}"
    );
}

/// Story: an operator gave a NIC more queues. Orders that arrived in a new one waited for ten seconds.
fn sessions_survive_more_queues(kind: Kind) {
    let place = Place::Wire(kind.of_kernel(), Instant::now(), Wire::with_queues(4));
    place.as_client(|| wire::use_queues(wire::CLIENT_NIC, 1));
    wire::use_queues(wire::NIC, 1);
    let mut world = echoing_at(place);
    let mut peers: Vec<_> = (0..12).map(|_| world.peer()).collect();
    for (peer, id) in &mut peers {
        until_bypassed(&mut world, peer, *id);
    }
    wire::use_queues(wire::NIC, 4);
    world
        .place
        .as_client(|| wire::use_queues(wire::CLIENT_NIC, 4));
    for (peer, _) in &mut peers {
        exchange(&mut world, peer);
    }
    let reasons = peers
        .iter()
        .map(|(_, id)| driver(&mut world).path_status(*id).unwrap().reason);
    let reasons: Vec<_> = reasons.collect();
    assert!(reasons.contains(&Some(FallbackReason::Ring)), "{reasons:?}");
    assert!(
        !reasons.contains(&Some(FallbackReason::Idle)),
        "{reasons:?}"
    );
}

/// Story: the NIC under a VLAN was named. Packets reached it without their tag, and answers left without one, too.
fn connections_whose_answers_leave_through_another_nic_stay_with_the_kernel(kind: Kind) {
    const OTHER: &str = "other0";
    let place = Place::new(kind);
    wire::run(&format!("ip link add {OTHER} type veth peer name other1"));
    wire::run(&format!("ip link set {OTHER} up"));
    let setup = BypassSetup {
        nic: OTHER.to_owned(),
        ..bypass_setup()
    };
    let other = HostDriver::with_bypass(kind.of_kernel(), &limits(), &setup).unwrap();
    let mut world = echoing_with(place, TestDriver::Kernel(other));
    let (mut peer, id) = world.peer();
    exchange(&mut world, &mut peer);
    until(&mut world, "the reason is known", |world, _| {
        driver(world).path_status(id).unwrap().reason == Some(FallbackReason::Elsewhere)
    });
}

/// Story: the clients' packets came through another NIC than the named one. No session ever had kernel bypass, and
/// nobody could see why.
fn requests_that_come_through_another_nic_are_noticed(kind: Kind) {
    let place = Place::new(kind);
    // A process that is on the venue's side, so that a NIC can be moved there.
    let mut venue = std::process::Command::new("sleep")
        .arg("60")
        .spawn()
        .unwrap();
    place.as_client(|| {
        let other = "ip link add other1 type veth peer name other0 netns";
        wire::run(&format!("{other} {}", venue.id()));
        wire::run("ip address add 10.78.0.2/24 dev other1");
        wire::run("ip link set other1 up");
    });
    venue.kill().unwrap();
    venue.wait().unwrap();
    wire::run("ip address add 10.78.0.1/24 dev other0");
    wire::run("ip link set other0 up");
    place.as_client(|| {
        let (to, own) = (wire::VENUE, VirtualWire::CLIENT);
        wire::run(&format!("ip route add {to}/32 dev other1 src {own}"));
    });
    let mut world = echoing_at(place);
    let (mut peer, id) = world.peer();
    until(&mut world, "the other card is noticed", |world, _| {
        exchange(world, &mut peer);
        driver(world).path_status(id).unwrap().reason == Some(FallbackReason::Elsewhere)
    });
}

/// Story: a trading system always connected from the same port. When its last connection was removed from the list, the
/// new one was removed with it, and its orders waited for seconds.
fn a_client_connects_again_from_the_same_port(kind: Kind) {
    let mut world = echoing(kind);
    let (first, old) = connect_from_one_port(&mut world);
    world.settle();
    // The venue notices the end of a paused connection only when it reads again.
    world.driver.pause(old);
    wire::reset(first);
    let (second, new) = connect_from_one_port(&mut world);
    second.set_nonblocking(true).unwrap();
    world.settle();
    world.driver.resume(old);
    world.until_closed(old);
    world.settle();
    until_bypassed(&mut world, &mut Peer::Kernel(second), new);
}

fn connect_from_one_port(world: &mut World) -> (TcpStream, ConnectionId) {
    const PORT: u16 = 40_000;
    let SocketAddr::V4(venue) = world.address else {
        panic!("the wire has IPv4 addresses");
    };
    world.recorder.told.clear();
    let connect = || thread::spawn(move || wire::connect_from(PORT, venue));
    let client = world.place.as_client(connect);
    let mut accepted = None;
    world.until("accept", |world| {
        accepted = world.recorder.told.iter().find_map(|told| match told {
            Told::Accepted(_, id, _) => Some(*id),
            _ => None,
        });
        accepted.is_some()
    });
    (client.join().unwrap(), accepted.unwrap())
}

/// Story: a client's order acknowledged the last message of the venue, and user space took the connection with it. The
/// kernel never saw the acknowledgement, and repeated the message for a quarter of an hour.
fn the_kernel_repeats_nothing_of_a_bypassed_connection(kind: Kind) {
    let mut world = echoing(kind);
    let (mut peer, id) = world.peer();
    let (start, mut bypassed) = (Instant::now(), 0);
    while bypassed < 5 {
        driver(&mut world).fall_back(Some(id));
        driver(&mut world).enable_bypass(Some(id));
        world.settle();
        let Peer::Kernel(stream) = &peer else {
            unreachable!()
        };
        wire::acknowledge_late(stream);
        world.driver.send(id, b"news");
        assert_eq!(world.read(&mut peer, 4), b"news");
        exchange(&mut world, &mut peer);
        if is_bypassed(&mut world, id) {
            bypassed += 1;
            assert_eq!(wire::unacknowledged(world.address.port()), 0);
        }
        assert!(start.elapsed() < Duration::from_secs(60), "{bypassed}");
    }
}

/// Story: a gateway slept, woke and sent an answer. The deadline for the client's acknowledgement began before the sleep,
/// so the answer was sent twice at once.
fn an_answer_after_a_long_sleep_is_sent_once(kind: Kind) {
    let mut world = echoing(kind);
    let (mut peer, id) = world.peer();
    let sent = |world: &mut World| driver(world).bypass_stats().unwrap().frames_sent;
    // A machine that stops for some milliseconds repeats the answer rightly, but not in every round.
    let is_sent_once = (0..20).any(|_| {
        until_bypassed(&mut world, &mut peer, id);
        world.settle();
        let (before, slept) = (sent(&mut world), Instant::now());
        world.driver.wait(Duration::from_millis(20));
        let has_slept = slept.elapsed() > Duration::from_millis(10);
        // An acknowledgement that comes at once would hide the wrong deadline.
        if let Peer::Kernel(stream) = &peer {
            wire::acknowledge_late(stream);
        }
        world.driver.send(id, b"news");
        world.driver.flush();
        world.poll_once();
        let count = sent(&mut world) - before;
        assert_eq!(world.read(&mut peer, 4), b"news");
        has_slept && count == 1
    });
    assert!(is_sent_once);
}

/// Story: an operator returned all sessions to the kernel, and for 50 ms nobody was served.
fn connections_return_a_few_at_a_time(kind: Kind) {
    const COUNT: usize = 20;
    const AT_ONCE_MAX: u64 = 4;
    let (place, requests) = (Place::new(kind), BypassRequests::default());
    let driver_of_place = bypass_driver(kind.of_kernel(), &limits(), &requests).unwrap();
    let mut world = echoing_with(place, driver_of_place);
    let mut peers: Vec<_> = (0..COUNT).map(|_| world.peer()).collect();
    let start = Instant::now();
    while driver(&mut world).bypass_stats().unwrap().bypassed < COUNT as u64 {
        for (peer, _) in &mut peers {
            exchange(&mut world, peer);
        }
        world.settle();
        assert!(start.elapsed() < Duration::from_secs(60), "not all leave");
    }
    let operator = thread::spawn(move || {
        let all = BypassCommand::FallBack(None);
        requests.ask(all, Duration::from_secs(60))
    });
    let returned = |world: &mut World| driver(world).bypass_stats().unwrap().returned;
    let mut last = returned(&mut world);
    world.until("the operator's answer", |world| {
        let now = returned(world);
        assert!(now - last <= AT_ONCE_MAX, "{} at once", now - last);
        last = now;
        operator.is_finished()
    });
    let view = operator.join().unwrap().expect("an answer");
    assert_eq!(view.stats.bypassed, 0, "it comes when all have returned");
    for (peer, _) in &mut peers {
        exchange(&mut world, peer);
    }
}

/// Story: a client was behind a tunnel. Its own NIC took long packets, the tunnel did not, and only the kernel knew.
fn long_answers_fit_a_narrow_path(kind: Kind) {
    const NEWS: usize = 10_000;
    let place = Place::new(kind);
    let narrow = format!("dev {} src {} mtu 1300", wire::NIC, wire::VENUE);
    wire::run(&format!("ip route replace 10.77.0.0/24 {narrow}"));
    let mut world = echoing_at(place);
    let (mut peer, id) = world.peer();
    // Now the client's side drops long packets, although it offered to take them.
    let narrow = format!("ip link set {} mtu 1300", wire::CLIENT_NIC);
    world.place.as_client(|| wire::run(&narrow));
    until_bypassed(&mut world, &mut peer, id);
    world.driver.send(id, &pattern(0, NEWS));
    assert_eq!(world.read(&mut peer, NEWS), pattern(0, NEWS));
    let reason = driver(&mut world).path_status(id).unwrap().reason;
    assert!(
        !matches!(
            reason,
            Some(FallbackReason::Unreached | FallbackReason::Silence)
        ),
        "{reason:?}"
    );
}

/// Stories: a NIC's driver refused native XDP. Nobody learned why, and the venue was slower than promised. Then a client
/// sent 30 orders at once, and the kernel merged their packets into one that was too long.
fn a_nic_that_refuses_native_xdp_is_named(kind: Kind) {
    let place = Place::new(kind);
    // Native XDP on virtual NICs needs short packets on the other side.
    let long = format!("ip link set {} mtu 9000", wire::CLIENT_NIC);
    place.as_client(|| wire::run(&long));
    wire::merge_received(wire::NIC, true);
    let error = place.driver(&limits()).map(drop).unwrap_err().to_string();
    assert!(error.contains("ethtool -K venue0 gro off"), "{error}");
    wire::merge_received(wire::NIC, false);
    let mut world = echoing_at(place);
    let report = driver(&mut world).bypass_report().unwrap();
    assert!(report.native_refused.is_some(), "{report:?}");
    let (mut peer, _) = world.peer();
    exchange(&mut world, &mut peer);
}
