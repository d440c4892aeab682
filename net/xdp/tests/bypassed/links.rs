//! Links between the venue's own processes: their limits, their NICs, and a NIC that they share with clients.

use std::io::Write;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;

use lockstep_net::{BypassLabel, ConnectionId, Driver, Limits};
use lockstep_xdp::{BypassSetup, FallbackReason, HostDriver, Traffic, VirtualWire};

use super::common::{Callback, Kind, Peer, Random, Recorder, TestDriver, Topology, World, pattern};
use super::wire;
use super::{driver, echoing, echoing_with, exchange, is_bypassed, limits, spawn_client, until, until_bypassed};

crate::on_bypass!(
    a_link_stays_through_a_burst_and_falls_back_when_it_is_saturated,
    a_forbidden_link_falls_back_until_it_is_allowed_again,
    a_frame_of_a_shared_nic_reaches_its_driver_whichever_reads_it,
    bytes_stay_intact_on_a_shared_nic,
    a_link_whose_frames_do_not_arrive_continues_through_the_kernel,
    a_link_returns_with_its_route,
    an_outgoing_link_is_bypassed_on_a_second_nic,
    a_link_that_a_strict_firewall_tracks_stays_with_the_kernel,
);

const LINK: BypassLabel = BypassLabel::Link(2);

fn peers_driver(kind: Kind) -> TestDriver {
    let setup = BypassSetup { traffic: Traffic::Peers, ..BypassSetup::new(wire::NIC) };
    let limits = Limits { send_buffer_bytes: 4 << 20, ..limits() };
    TestDriver::Kernel(HostDriver::with_bypass(kind.of_kernel(), &limits, &setup).unwrap())
}

fn peers_world(kind: Kind) -> World {
    let topology = Topology::new(kind);
    echoing_with(topology, peers_driver(kind))
}

fn accept_link(world: &mut World) -> (Peer, ConnectionId) {
    let (peer, id) = world.peer();
    world.driver.connections().allow_bypass(id, LINK);
    (peer, id)
}

/// Opens a link to a listener on the clients' side.
fn open_link(world: &mut World) -> (Peer, ConnectionId) {
    let listener = world.topology.as_client(|| TcpListener::bind((VirtualWire::CLIENT, 0)).unwrap());
    let id = world.driver.connect(listener.local_addr().unwrap()).unwrap();
    world.until("connect", |world| world.has_callback(Callback::Connected(id, Ok(()))));
    world.driver.connections().allow_bypass(id, LINK);
    let (stream, _) = listener.accept().unwrap();
    stream.set_nonblocking(true).unwrap();
    (Peer::Kernel(stream), id)
}

fn reason(world: &mut World, id: ConnectionId) -> Option<FallbackReason> {
    driver(world).path_status(id).unwrap().reason
}

/// With the limits of a client, one full batch made a link fall back.
fn a_link_stays_through_a_burst_and_falls_back_when_it_is_saturated(kind: Kind) {
    let mut world = peers_world(kind);
    let (mut peer, id) = accept_link(&mut world);
    let mut transfer = |bytes: usize| {
        driver(&mut world).enable_bypass(Some(id));
        until_bypassed(&mut world, &mut peer, id);
        // The token bucket needs 64 ms to recover from the last burst.
        (0..3).for_each(|_| world.run_until_idle());
        let before = wire::counter("Tcp", "OutSegs");
        assert_eq!(world.driver.send(id, &pattern(0, bytes)), bytes);
        assert!(world.read(&mut peer, bytes) == pattern(0, bytes));
        (wire::counter("Tcp", "OutSegs") > before).then(|| reason(&mut world, id).unwrap())
    };
    // On a busy host, a late acknowledgement may look like a loss.
    let reasons = [(); 3].map(|()| transfer(512 << 10));
    assert!(reasons.contains(&None) && !reasons.contains(&Some(FallbackReason::Heavy)), "{reasons:?}");

    let backlog = pattern(0, 2 << 20);
    until_bypassed(&mut world, &mut peer, id);
    assert_eq!(world.driver.send(id, &backlog), backlog.len());
    until(&mut world, "the fallback", |world, _| !is_bypassed(world, id));
    assert_eq!(reason(&mut world, id), Some(FallbackReason::Heavy));
    assert!(world.read(&mut peer, backlog.len()) == backlog);
    until_bypassed(&mut world, &mut peer, id);
}

fn a_forbidden_link_falls_back_until_it_is_allowed_again(kind: Kind) {
    let mut world = peers_world(kind);
    let (mut peer, id) = accept_link(&mut world);
    until_bypassed(&mut world, &mut peer, id);
    assert_eq!(driver(&mut world).bypass_stats().unwrap().links, 1);
    world.driver.connections().forbid_bypass(id);
    until(&mut world, "the fallback", |world, _| !is_bypassed(world, id));
    for _ in 0..3 {
        world.run_until_idle();
        exchange(&mut world, &mut peer);
    }
    assert_eq!(reason(&mut world, id), Some(FallbackReason::NoVote));
    assert_eq!(driver(&mut world).bypass_stats().unwrap().links, 0);
    world.driver.connections().allow_bypass(id, LINK);
    until_bypassed(&mut world, &mut peer, id);
}

/// Regression: such a link fell back only after two seconds. By then the other node had closed it, and the next
/// connection was bypassed again at once. Here the other host drops the frames of user space by their time to live.
fn a_link_whose_frames_do_not_arrive_continues_through_the_kernel(kind: Kind) {
    let mut world = peers_world(kind);
    let (mut peer, id) = accept_link(&mut world);
    until_bypassed(&mut world, &mut peer, id);
    exchange(&mut world, &mut peer);
    world.run_until_idle();
    if let Err(error) = wire::try_run("nft add table ip t") {
        return eprintln!("SKIP: this host has no nftables: {error}");
    }
    wire::run("nft add chain ip t output { type filter hook output priority 0 ; }");
    wire::run("nft add rule ip t output ip ttl set 99");
    world.topology.as_client(|| {
        wire::run("nft add table ip t");
        wire::run("nft add chain ip t input { type filter hook input priority 0 ; }");
        wire::run("nft add rule ip t input ip ttl != 99 drop");
    });
    let before = driver(&mut world).bypass_stats().unwrap().frames_sent;
    world.driver.send(id, b"append");
    assert_eq!(world.read(&mut peer, 6), b"append");
    let sent = driver(&mut world).bypass_stats().unwrap().frames_sent - before;
    assert!(sent < 8, "the append was sent {sent} times");
    until(&mut world, "the fallback", |world, _| !is_bypassed(world, id));
    exchange(&mut world, &mut peer);
}

/// Regression: a route through another NIC, however brief, kept a link in the kernel for as long as it lasted.
fn a_link_returns_with_its_route(kind: Kind) {
    let mut world = peers_world(kind);
    let (mut peer, id) = world.peer();
    wire::run("ip link add other0 type veth peer name other1");
    wire::run("ip link set other0 up");
    wire::run(&format!("ip route add {} dev other0", VirtualWire::CLIENT));
    world.driver.connections().allow_bypass(id, LINK);
    until(&mut world, "the reason is known", |world, _| reason(world, id) == Some(FallbackReason::OtherNic));
    wire::run("ip link delete other0");
    until_bypassed(&mut world, &mut peer, id);
}

/// The driver that a [`World`] does not poll at the moment.
struct Other(TestDriver, Recorder, SocketAddr);

impl Other {
    /// Gives `world` a driver for peers on the same NIC, and returns its driver for clients.
    fn share_nic(mut world: World, kind: Kind) -> (World, Self) {
        let clients = Self(world.driver, world.recorder, world.address);
        world = echoing_with(world.topology, peers_driver(kind));
        (world, clients)
    }

    fn swap(&mut self, world: &mut World) {
        std::mem::swap(&mut self.0, &mut world.driver);
        std::mem::swap(&mut self.1, &mut world.recorder);
        std::mem::swap(&mut self.2, &mut world.address);
    }
}

fn a_frame_of_a_shared_nic_reaches_its_driver_whichever_reads_it(kind: Kind) {
    let (mut world, mut other) = Other::share_nic(echoing(kind), kind);
    let mut open = Vec::new();
    for is_link in [true, false] {
        let (mut peer, id) = if is_link { accept_link(&mut world) } else { world.peer() };
        until_bypassed(&mut world, &mut peer, id);
        let before = wire::counter("Tcp", "InSegs");
        peer.write_all(b"order").unwrap();
        other.swap(&mut world);
        until(&mut world, "the other driver reads the frame", |_, work| work > 0);
        world.run_until_idle();
        other.swap(&mut world);
        assert_eq!(world.read(&mut peer, 5), b"order");
        assert_eq!(wire::counter("Tcp", "InSegs"), before);
        open.push(peer);
        other.swap(&mut world);
    }
    // The peers' driver still has the NIC when the clients' is gone.
    drop(other);
    let (mut peer, id) = accept_link(&mut world);
    until_bypassed(&mut world, &mut peer, id);
}

/// Both drivers' connections change their data path at random, so each driver also reads frames that neither has.
fn bytes_stay_intact_on_a_shared_nic(kind: Kind) {
    const TAKEOVERS: u64 = 40;
    let (mut world, mut other) = Other::share_nic(echoing(kind), kind);
    let (link, link_id) = accept_link(&mut world);
    other.swap(&mut world);
    let (client, client_id) = world.peer();
    let stop = Arc::default();
    let threads = [spawn_client(link, 1, &stop), spawn_client(client, 2, &stop)];
    let mut ids = [client_id, link_id];
    let mut random = Random::new(3);
    let mut taken = [0, 0];
    until(&mut world, "the takeovers", |world, work| {
        if work > 0 && random.below(20) == 0 {
            driver(world).fall_back(Some(ids[0]));
        }
        driver(world).enable_bypass(Some(ids[0]));
        taken[0] = driver(world).bypass_stats().unwrap().taken;
        stop.store(taken.iter().all(|&count| count >= TAKEOVERS), Ordering::Relaxed);
        other.swap(world);
        ids.reverse();
        taken.reverse();
        threads.iter().all(JoinHandle::is_finished)
    });
    threads.into_iter().for_each(|thread| assert!(thread.join().unwrap() > 0));
    assert_eq!(wire::counter("Tcp", "OutRsts"), 0);
}

/// As in a gateway whose clients have another NIC. The link does not count against the limit of sessions.
fn an_outgoing_link_is_bypassed_on_a_second_nic(kind: Kind) {
    let topology = Topology::new(kind);
    wire::run("ip link add other0 type veth peer name other1");
    wire::run("ip link set other0 up");
    let setup = BypassSetup { bypassed_max: 1, ..BypassSetup::new("other0") };
    let mut gateway = HostDriver::with_bypass(kind.of_kernel(), &limits(), &setup).unwrap();
    let error = gateway.add_link_nic("lockstep-none").unwrap_err().to_string();
    assert!(error.contains("lockstep-none"), "{error}");
    assert_eq!(gateway.add_link_nic("other0").unwrap(), None);
    assert_eq!(gateway.add_link_nic(wire::NIC).unwrap().unwrap().nic.name, wire::NIC);
    let mut world = echoing_with(topology, TestDriver::Kernel(gateway));
    let (mut leader, link) = open_link(&mut world);
    let (mut client, session) = world.peer();
    world.driver.connections().allow_bypass(session, BypassLabel::Session(1));
    while !(is_bypassed(&mut world, link) && is_bypassed(&mut world, session)) {
        until_bypassed(&mut world, &mut leader, link);
        until_bypassed(&mut world, &mut client, session);
    }
    driver(&mut world).fall_back(Some(link));
    assert!(!is_bypassed(&mut world, link));
    exchange(&mut world, &mut leader);
}

/// After a fallback, such a firewall would drop the link's packets.
fn a_link_that_a_strict_firewall_tracks_stays_with_the_kernel(kind: Kind) {
    let topology = Topology::new(kind);
    if let Err(error) = wire::try_run("nft add table ip t") {
        return eprintln!("SKIP: this host has no nftables: {error}");
    }
    wire::run("nft add chain ip t input { type filter hook input priority 0 ; }");
    wire::run("nft add rule ip t input ct state invalid drop");
    let mut world = echoing_with(topology, peers_driver(kind));
    for (mut peer, id) in [accept_link(&mut world), open_link(&mut world)] {
        world.run_until_idle();
        exchange(&mut world, &mut peer);
        assert_eq!(reason(&mut world, id), Some(FallbackReason::Firewall));
    }

    std::fs::write("/proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal", "1").unwrap();
    drop(world.driver);
    let mut world = echoing_with(world.topology, peers_driver(kind));
    let (mut peer, id) = open_link(&mut world);
    until_bypassed(&mut world, &mut peer, id);
    driver(&mut world).fall_back(Some(id));
    exchange(&mut world, &mut peer);
}
