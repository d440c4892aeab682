//! What operators, other machines and many clients do to the NIC of a running venue.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use lockstep_net::{Close, ConnectionId, Driver};
use lockstep_xdp::{BypassSetup, FallbackReason, HostDriver};

use super::common::topology::bypass_setup;
use super::common::{Callback, Kind, Peer, Random, TestDriver, Topology, World, pattern};
use super::wire;
use super::{driver, echoing, echoing_at, echoing_with, exchange, is_bypassed, limits, until, until_bypassed};

crate::on_bypass!(
    clients_over_ipv6_stay_with_the_kernel,
    sessions_beyond_the_limit_stay_with_the_kernel,
    a_thread_that_does_not_park_polls_the_nic_only_on_request,
    kernel_has_a_short_rto_after_fallback,
    sessions_survive_a_nic_that_is_off_for_a_moment,
    nic_removal_spares_other_connections,
    strict_rp_filter_drops_no_injected_packet,
    two_thousand_clients_come_and_go_while_the_data_path_changes,
);

/// Connects to another listener than that of the world.
fn peer_at(world: &mut World, address: SocketAddr) -> (Peer, ConnectionId) {
    let peer = world.topology.connect(address);
    let id = world.accepted(peer.address());
    (peer, id)
}

/// A dual-stack listener. IPv4 clients are bypassed, and IPv6 clients show a fallback reason.
fn clients_over_ipv6_stay_with_the_kernel(kind: Kind) {
    if !std::path::Path::new("/proc/net/if_inet6").exists() {
        return eprintln!("SKIP: this host has no IPv6");
    }
    let mut world = echoing(kind);
    let add = |address: &str, nic: &str| {
        wire::run(&format!("ip address add {address}/64 dev {nic} nodad"));
    };
    add("fd77::1", wire::NIC);
    world.topology.as_client(|| add("fd77::2", wire::CLIENT_NIC));
    let any = "[::]:0".parse().unwrap();
    let (_, listening) = world.driver.listen(any, 16).unwrap();
    let at = |host: &str| SocketAddr::new(host.parse().unwrap(), listening.port());

    let (mut peer, id) = peer_at(&mut world, at(wire::VENUE));
    until_bypassed(&mut world, &mut peer, id);
    driver(&mut world).fall_back(Some(id));
    assert!(!is_bypassed(&mut world, id));
    exchange(&mut world, &mut peer);

    let (mut peer, id) = peer_at(&mut world, at("fd77::1"));
    until(&mut world, "the reason is known", |world, _| {
        driver(world).path_status(id).unwrap().reason == Some(FallbackReason::Ipv6)
    });
    exchange(&mut world, &mut peer);
    assert!(!is_bypassed(&mut world, id));
}

fn sessions_beyond_the_limit_stay_with_the_kernel(kind: Kind) {
    let topology = Topology::new(kind);
    let setup = BypassSetup { bypassed_max: 1, ..bypass_setup() };
    let of_one = HostDriver::with_bypass(kind.of_kernel(), &limits(), &setup).unwrap();
    let mut world = echoing_with(topology, TestDriver::Kernel(of_one));
    let (mut first, first_id) = world.peer();
    let (mut second, second_id) = world.peer();
    until_bypassed(&mut world, &mut first, first_id);
    until(&mut world, "the reason is known", |world, _| {
        exchange(world, &mut second);
        assert!(!is_bypassed(world, second_id));
        driver(world).path_status(second_id).unwrap().reason == Some(FallbackReason::Full)
    });
    driver(&mut world).fall_back(Some(first_id));
    until_bypassed(&mut world, &mut second, second_id);
}

/// Regression: the first response after a fallback was lost. The new socket had no RTT sample yet,
/// so the kernel retransmitted it only after one to three seconds.
fn kernel_has_a_short_rto_after_fallback(kind: Kind) {
    let mut world = echoing(kind);
    let (mut peer, id) = world.peer();
    // A machine that stops at the wrong moment measures a long round trip, but not every time.
    let is_soon = (0..20).any(|_| {
        until_bypassed(&mut world, &mut peer, id);
        driver(&mut world).fall_back(Some(id));
        driver(&mut world).enable_bypass(Some(id));
        world.run_until_idle();
        wire::retransmission_timeout(world.address.port()) < Duration::from_millis(500)
    });
    assert!(is_soon);
}

/// Returns whether the driver sleeps when there is nothing to do. Deadlines may end a sleep early, but not every one.
fn sleeps(world: &mut World) -> bool {
    (0..100).any(|_| {
        world.poll_once();
        let began = Instant::now();
        world.driver.wait(Duration::from_millis(20));
        began.elapsed() > Duration::from_millis(15)
    })
}

/// An operator takes the link down and up again while a response is in flight.
///
/// Regression: frames waited for the NIC, and because of them order entry did not sleep any more.
fn sessions_survive_a_nic_that_is_off_for_a_moment(kind: Kind) {
    let mut world = echoing(kind);
    let (mut peer, id) = world.peer();
    until_bypassed(&mut world, &mut peer, id);
    wire::run(&format!("ip link set {} down", wire::NIC));
    world.driver.send(id, b"fill");
    assert!(sleeps(&mut world));
    wire::run(&format!("ip link set {} up", wire::NIC));
    assert_eq!(world.read(&mut peer, 4), b"fill");
    exchange(&mut world, &mut peer);
    driver(&mut world).enable_bypass(Some(id));
    until_bypassed(&mut world, &mut peer, id);
    assert_eq!(wire::counter("Tcp", "OutRsts"), 0);
}

/// The NIC's driver is unloaded, or the network namespace at the other end disappears and takes its virtual NIC with
/// it.
fn nic_removal_spares_other_connections(kind: Kind) {
    let mut world = echoing(kind);
    let (mut peer, id) = world.peer();
    until_bypassed(&mut world, &mut peer, id);
    let any = "127.0.0.1:0".parse().unwrap();
    let (_, elsewhere) = world.driver.listen(any, 16).unwrap();
    let stream = TcpStream::connect(elsewhere).unwrap();
    stream.set_nonblocking(true).unwrap();
    let mut other = Peer::Kernel(stream);
    exchange(&mut world, &mut other);

    wire::run(&format!("ip link delete {}", wire::NIC));
    world.driver.send(id, b"fill");
    exchange(&mut world, &mut other);
    assert!(sleeps(&mut world));
    // As the venue does after a heartbeat timeout.
    world.driver.close(id, Close::Now);
    world.until_closed(id);
    exchange(&mut world, &mut other);
    assert!(sleeps(&mut world));
    assert_eq!(driver(&mut world).bypass_stats().unwrap().bypassed, 0);
}

/// Hardened hosts drop packets whose source is not behind the NIC through which they come. Packets that user space
/// passes to the kernel come through the loopback device, and must not be dropped.
fn strict_rp_filter_drops_no_injected_packet(kind: Kind) {
    let topology = Topology::new(kind);
    for nic in ["all", "default", "lo", wire::NIC] {
        let path = format!("/proc/sys/net/ipv4/conf/{nic}/rp_filter");
        std::fs::write(path, "1").unwrap();
    }
    let mut world = echoing_at(topology);
    let (mut peer, id) = world.peer();
    until_bypassed(&mut world, &mut peer, id);
    let returned = |world: &mut World| driver(world).bypass_stats().unwrap().frames_returned;
    let before = returned(&mut world);
    let dropped = wire::counter("TcpExt", "IPReversePathFilter");
    // The kernel handles the end of a connection, so its packet is passed on.
    peer.finish_sending();
    world.until_closed(id);
    assert!(returned(&mut world) > before);
    assert_eq!(wire::counter("TcpExt", "IPReversePathFilter"), dropped);
}

/// Connects, exchanges some messages, and leaves in one of several ways.
fn visit(address: SocketAddr, random: &mut Random) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_nodelay(true).unwrap();
    for _ in 0..random.below(40) {
        let message = pattern(random.below(251), 1 + random.below(200));
        stream.write_all(&message).unwrap();
        let mut response = vec![0; message.len()];
        stream.read_exact(&mut response).unwrap();
        assert!(response == message);
    }
    match random.below(4) {
        0 => wire::reset(stream),
        // A response is in flight when it disconnects.
        1 => stream.write_all(b"order").unwrap(),
        2 => {
            stream.write_all(b"order").unwrap();
            stream.shutdown(Shutdown::Write).unwrap();
            let mut rest = Vec::new();
            stream.read_to_end(&mut rest).unwrap();
            assert_eq!(rest, b"order");
        }
        _ => drop(stream),
    }
}

/// Every client gets its own bytes, whenever it comes and however it leaves, and nothing of it stays.
fn two_thousand_clients_come_and_go_while_the_data_path_changes(kind: Kind) {
    const CLIENTS: usize = 2_000;
    const AT_ONCE: usize = 8;
    let mut world = echoing(kind);
    let address = world.address;
    let has_enough_takeovers = Arc::new(AtomicBool::new(false));
    let start = |seed: usize| {
        let has_enough_takeovers = Arc::clone(&has_enough_takeovers);
        thread::spawn(move || {
            let mut random = Random::new(seed as u64);
            for _ in 0..CLIENTS / AT_ONCE {
                visit(address, &mut random);
            }
            // A takeover is abandoned if the driver does not run for 2 ms, as happens when all clients share its core.
            while seed == 1 && !has_enough_takeovers.load(Ordering::Relaxed) {
                visit(address, &mut random);
            }
        })
    };
    let clients = || (1..=AT_ONCE).map(start).collect::<Vec<_>>();
    let clients = world.topology.as_client(clients);
    let mut random = Random::new(9);
    let mut open = Vec::new();
    let mut seen = 0;
    until(&mut world, "all clients have been there", |world, work| {
        for callback in &world.recorder.callbacks[seen..] {
            match callback {
                Callback::Accepted(_, id, _) => open.push(*id),
                Callback::Closed(id, _) => open.retain(|known| known != id),
                _ => {}
            }
        }
        seen = world.recorder.callbacks.len();
        if work > 0 && !open.is_empty() && random.below(20) == 0 {
            let id = open[random.below(open.len())];
            driver(world).fall_back(Some(id));
            driver(world).enable_bypass(Some(id));
        }
        has_enough_takeovers.store(driver(world).bypass_stats().unwrap().taken > 100, Ordering::Relaxed);
        clients.iter().all(thread::JoinHandle::is_finished)
    });
    for client in clients {
        client.join().unwrap();
    }
    world.until("all are gone", |world| world.driver.connections().live() == 0);
    world.assert_all_gone();
    let stats = *driver(&mut world).bypass_stats().unwrap();
    assert!(stats.taken > 100, "{stats:?}");
    assert_eq!(stats.bypassed, 0, "{stats:?}");
    assert_eq!(stats.taken, stats.returned + stats.reset, "{stats:?}");
}

/// A virtual NIC does not support polling, so this only counts the calls. The nightly task has an emulated one.
fn a_thread_that_does_not_park_polls_the_nic_only_on_request(kind: Kind) {
    let mut world = echoing(kind);
    let (mut peer, id) = world.peer();
    let idle_polls = |world: &mut World| {
        world.run_until_idle();
        let before = driver(world).bypass_stats().unwrap().nic_polls;
        assert_eq!((0..10).map(|_| world.poll_once()).sum::<usize>(), 0);
        driver(world).bypass_stats().unwrap().nic_polls - before
    };
    assert_eq!(idle_polls(&mut world), 0);
    driver(&mut world).busy_poll(Duration::from_micros(50)).unwrap();
    assert_eq!(idle_polls(&mut world), 10);
    until_bypassed(&mut world, &mut peer, id);
    exchange(&mut world, &mut peer);
}
