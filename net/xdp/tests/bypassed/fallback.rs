//! The fallback to the kernel: what it preserves, and what happens when it fails.

use std::io::{ErrorKind, Write};
use std::net::SocketAddr;

use lockstep_net::{Close, CloseReason, ConnectionId, Driver, Handover};
use lockstep_xdp::FallbackReason;

use super::common::{Callback, Kind, Peer, TestDriver, Topology, World, pattern};
use super::regressions::bytes_of;
use super::wire;
use super::{driver, echoing, echoing_at, exchange, is_bypassed, until, until_bypassed};

crate::on_bypass!(
    a_fallback_succeeds_and_keeps_the_mss,
    a_fin_ends_the_connection_although_the_fallback_fails,
    a_fallback_that_succeeds_after_the_fin_closes_in_order,
    zero_window_segments_are_processed_while_the_fallback_fails,
    a_reset_ends_the_connection_although_the_fallback_fails,
    forged_segments_end_nothing_while_the_fallback_fails,
    a_client_notices_a_close_or_a_stop_although_the_fallback_fails,
    a_killed_socket_ends_its_connection,
    responses_stay_prompt_when_the_path_mtu_shrinks,
    a_connection_with_a_raised_mtu_stays_with_the_kernel,
    an_ecn_connection_is_reported_as_such,
    a_redirected_port_is_reported_as_nat,
    a_successor_attaches_and_bypasses_the_adopted_connections,
    nothing_is_released_while_the_fallback_fails,
);

/// The MSS of the established connection on the venue's side, as `ss` shows it.
fn kernel_mss() -> u32 {
    let mut ss = std::process::Command::new("ss");
    let output = ss.args(["-tin", "state", "established"]).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let mss = text.split_whitespace().find_map(|word| word.strip_prefix("mss:"));
    mss.expect("an established connection").parse().unwrap()
}

/// Regressions: on Linux 7.3 every fallback failed with `EADDRNOTAVAIL`, because the new socket was not bound to an
/// interface. On other kernels it succeeded, but segments had 524 instead of 1,448 bytes from then on.
fn a_fallback_succeeds_and_keeps_the_mss(kind: Kind) {
    let mut world = echoing(kind);
    let (mut peer, id) = world.peer();
    let before = kernel_mss();
    for _ in 0..2 {
        driver(&mut world).enable_bypass(Some(id));
        until_bypassed(&mut world, &mut peer, id);
        driver(&mut world).fall_back(Some(id));
        assert!(!is_bypassed(&mut world, id));
        exchange(&mut world, &mut peer);
        world.driver.send(id, &pattern(0, 10_000));
        assert_eq!(world.read(&mut peer, 10_000), pattern(0, 10_000));
        assert_eq!(kernel_mss(), before);
    }
    assert_eq!(wire::counter("Tcp", "OutRsts"), 0);
}

/// A bypassed connection whose fallback fails, because the kernel has no route to its client. User space needs none.
fn without_fallback(kind: Kind) -> (World, Peer, ConnectionId) {
    let mut world = echoing(kind);
    let (mut peer, id) = world.peer();
    until_bypassed(&mut world, &mut peer, id);
    wire::run(&format!("ip route delete 10.77.0.0/24 dev {}", wire::NIC));
    (world, peer, id)
}

/// Asserts that the fault of [`without_fallback`] fired, and that no failure was counted as a fallback.
fn assert_fallback_failed(world: &mut World) {
    let stats = *driver(world).bypass_stats().unwrap();
    assert!(stats.fallbacks_failed > 0, "{stats:?}");
    assert_eq!(stats.returned, stats.taken - 1, "{stats:?}");
    let (_, error) = stats.last_failure.unwrap();
    assert_eq!(error.errno, libc::ENETUNREACH, "{error}");
    assert_eq!(error.step, "find a route to the client");
}

/// Regression: only the kernel handled a FIN. While the fallback failed, the session lived on until its heartbeat
/// timeout, and an order traded three seconds after its owner had disconnected.
fn a_fin_ends_the_connection_although_the_fallback_fails(kind: Kind) {
    let (mut world, mut peer, id) = without_fallback(kind);
    peer.write_all(b"last").unwrap();
    peer.finish_sending();
    assert_eq!(world.read(&mut peer, 4), b"last");
    assert_eq!(world.until_closed(id), CloseReason::PeerClosed);
    assert!(world.has_callback(Callback::PeerFinished(id)));
    assert_fallback_failed(&mut world);
    world.assert_all_gone();
}

/// The kernel continues a half-closed connection whose FIN user space has consumed.
fn a_fallback_that_succeeds_after_the_fin_closes_in_order(kind: Kind) {
    let (mut world, mut peer, id) = without_fallback(kind);
    world.recorder.on_peer_finished = |_, _| {};
    peer.finish_sending();
    world.until("the FIN", |world| world.has_callback(Callback::PeerFinished(id)));
    assert_fallback_failed(&mut world);
    let own = format!("dev {} src {}", wire::NIC, wire::VENUE);
    wire::run(&format!("ip route add 10.77.0.0/24 {own}"));
    until(&mut world, "the fallback", |world, _| !is_bypassed(world, id));
    world.driver.send(id, b"fill");
    world.driver.close(id, Close::AfterFlush);
    assert_eq!(world.read_to_end(&mut peer).unwrap(), b"fill");
    assert_eq!(world.until_closed(id), CloseReason::PeerClosed);
}

/// Regression: segments that advertised a zero window were left to the kernel, so the FIN behind them was never in
/// order.
fn zero_window_segments_are_processed_while_the_fallback_fails(kind: Kind) {
    let (mut world, mut peer, id) = without_fallback(kind);
    world.recorder.on_peer_finished = |_, _| {};
    let mut sent = 0;
    until(&mut world, "a zero window", |world, _| {
        sent += world.driver.send(id, &[7; 1_000]);
        let closed = || wire::counter("TcpExt", "TCPToZeroWindowAdv");
        world.topology.as_client(closed) > 0
    });
    world.recorder.consume = Box::new(|_, _, bytes| bytes.len());
    // The data comes alone, because a retransmission could merge it with the FIN.
    let before = bytes_of(&world, id);
    peer.write_all(b"last").unwrap();
    world.until("the data", |world| bytes_of(world, id) == before + 4);
    peer.finish_sending();
    world.until("the FIN", |world| world.has_callback(Callback::PeerFinished(id)));
    assert_fallback_failed(&mut world);
    // The kernel continues with the zero window.
    let own = format!("dev {} src {}", wire::NIC, wire::VENUE);
    wire::run(&format!("ip route add 10.77.0.0/24 {own}"));
    until(&mut world, "the fallback", |world, _| !is_bypassed(world, id));
    world.driver.close(id, Close::AfterFlush);
    assert!(world.read_to_end(&mut peer).unwrap() == vec![7; sent]);
}

/// Regression: as for the FIN. The connection also counted as a successful fallback when it was aborted in the end.
fn a_reset_ends_the_connection_although_the_fallback_fails(kind: Kind) {
    let (mut world, peer, id) = without_fallback(kind);
    wire::reset(peer.into_socket());
    assert_eq!(world.until_closed(id), CloseReason::Reset);
    let stats = *driver(&mut world).bypass_stats().unwrap();
    assert_eq!((stats.reset, stats.returned), (1, stats.taken - 1), "{stats:?}");
    world.assert_all_gone();
}

/// All these segments are in the window, but none is valid under RFC 5961. The last one shows that they arrive.
fn forged_segments_end_nothing_while_the_fallback_fails(kind: Kind) {
    const FIN_ACK: u8 = 0x11;
    const SYN: u8 = 2;
    const RST: u8 = 4;
    let (mut world, mut peer, id) = without_fallback(kind);
    let (SocketAddr::V4(from), SocketAddr::V4(to)) = (peer.address(), world.address) else {
        panic!("the wire has IPv4 addresses");
    };
    let forge = |world: &World, peer: &Peer, ahead: u32, acknowledged: i32, flags| {
        let Peer::Kernel(stream) = peer else { unreachable!() };
        let (next, expected) = wire::sequence_numbers(stream);
        let numbers = (next.wrapping_add(ahead), expected.wrapping_add_signed(acknowledged));
        world.topology.as_client(|| wire::forge_at(from, to, numbers, flags, false));
        world.topology.await_arrival();
    };
    for (ahead, acknowledged, flags) in
        [(100, 0, RST), (0, 0, SYN), (100, 0, FIN_ACK), (0, 0, 1), (0, 100, FIN_ACK), (0, -(1 << 30), FIN_ACK)]
    {
        forge(&world, &peer, ahead, acknowledged, flags);
        exchange(&mut world, &mut peer);
        assert!(!world.has_callback(Callback::PeerFinished(id)), "{flags:#x}");
    }
    assert_fallback_failed(&mut world);
    forge(&world, &peer, 0, 0, RST);
    assert_eq!(world.until_closed(id), CloseReason::Reset);
}

/// Regression: while the fallback failed, a close or a clean stop of the venue sent neither the last bytes nor FIN or
/// RST.
fn a_client_notices_a_close_or_a_stop_although_the_fallback_fails(kind: Kind) {
    let (mut world, mut peer, id) = without_fallback(kind);
    world.driver.send(id, b"goodbye");
    world.driver.close(id, Close::AfterFlush);
    assert_eq!(world.read(&mut peer, 7), b"goodbye");
    let error = world.read_some(&mut peer, 1).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    assert_eq!(world.until_closed(id), CloseReason::Local);
    assert_eq!(world.driver.stats().close_timeouts, 0);
    assert_fallback_failed(&mut world);

    let (mut world, peer, id) = without_fallback(kind);
    driver(&mut world).fall_back(Some(id));
    assert_fallback_failed(&mut world);
    drop(world.driver);
    let stream = peer.into_socket();
    let deadline = std::time::Duration::from_secs(20);
    stream.set_read_timeout(Some(deadline)).unwrap();
    let error = stream.peek(&mut [0]).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);
}

/// Regression: an operator ended a connection with `ss -K`. That closed only the socket in the kernel, and the session
/// traded on.
fn a_killed_socket_ends_its_connection(kind: Kind) {
    let mut world = echoing(kind);
    let (mut peer, id) = world.peer();
    until_bypassed(&mut world, &mut peer, id);
    let mut ss = std::process::Command::new("ss");
    // It lists the sockets that it has closed.
    let killed = ss.args(["-HKt", "state", "established"]).output().unwrap();
    if killed.stdout.is_empty() {
        return eprintln!("SKIP: `ss -K` needs a kernel with CONFIG_INET_DIAG_DESTROY");
    }
    let aborted = CloseReason::Error(libc::ECONNABORTED);
    assert_eq!(world.until_closed(id), aborted);
    assert!(world.read_some(&mut peer, 1).is_err());
}

/// Regression: the path MTU shrank during a session. User space never sees the ICMP error and retransmitted the same
/// long segments, so fills came about a second late. Here the path drops them silently, so the kernel could not help.
fn responses_stay_prompt_when_the_path_mtu_shrinks(kind: Kind) {
    const RESPONSE_BYTES: usize = 5_000;
    let mut world = echoing(kind);
    let (mut peer, id) = world.peer();
    until_bypassed(&mut world, &mut peer, id);
    let narrow = format!("ip link set {} mtu 1000", wire::CLIENT_NIC);
    world.topology.as_client(|| wire::run(&narrow));
    // Without a fallback, a stall of this machine cannot leave the bytes to the kernel.
    wire::run(&format!("ip route delete 10.77.0.0/24 dev {}", wire::NIC));
    let before = world.topology.as_client(|| wire::received_packets(wire::CLIENT_NIC));
    world.driver.send(id, &pattern(0, RESPONSE_BYTES));
    assert_eq!(world.read(&mut peer, RESPONSE_BYTES), pattern(0, RESPONSE_BYTES));
    let after = world.topology.as_client(|| wire::received_packets(wire::CLIENT_NIC));
    assert!(after - before > (RESPONSE_BYTES / 1_000) as u64, "long segments passed");
}

/// Exchanges messages until the driver gives a reason why the kernel keeps the connection.
fn reason(world: &mut World, peer: &mut Peer, id: ConnectionId) -> FallbackReason {
    let mut reason = None;
    until(world, "the reason is known", |world, _| {
        exchange(world, peer);
        assert!(!is_bypassed(world, id));
        reason = driver(world).path_status(id).unwrap().reason;
        // A loaded machine can make the first round trips long.
        reason.is_some_and(|reason| reason != FallbackReason::LongRoundTrip)
    });
    reason.unwrap()
}

/// Regression: an operator raised the NIC's MTU while the venue ran. New clients sent packets that did not fit into a
/// frame of the receive ring, and their sessions ended after 15 seconds of silence.
fn a_connection_with_a_raised_mtu_stays_with_the_kernel(kind: Kind) {
    let mut world = echoing(kind);
    let raise = |nic| wire::run(&format!("ip link set {nic} mtu 3000"));
    raise(wire::NIC);
    world.topology.as_client(|| raise(wire::CLIENT_NIC));
    let (mut peer, id) = world.peer();
    assert_eq!(reason(&mut world, &mut peer, id), FallbackReason::Mtu);
    world.write(&mut peer, &pattern(0, 2_500));
    assert_eq!(world.read(&mut peer, 2_500), pattern(0, 2_500));
}

/// Regression: the fallback reason was "it uses what only the kernel does", which named neither ECN nor the remedy.
fn an_ecn_connection_is_reported_as_such(kind: Kind) {
    let set_ecn = |value| std::fs::write("/proc/sys/net/ipv4/tcp_ecn", value).unwrap();
    let topology = Topology::new(kind);
    topology.as_client(|| set_ecn("1"));
    set_ecn("2");
    let mut world = echoing_at(topology);
    let (mut peer, id) = world.peer();
    let reason = reason(&mut world, &mut peer, id);
    assert!(reason.text().contains("net.ipv4.tcp_ecn=0"), "{reason:?}");
    set_ecn("0");
    let (mut peer, id) = world.peer();
    until_bypassed(&mut world, &mut peer, id);
}

/// Regression: clients reached the venue through a port redirect on its host. The reason was "it uses another NIC".
fn a_redirected_port_is_reported_as_nat(kind: Kind) {
    let mut world = echoing(kind);
    let rules = format!(
        "nft add table ip t ; add chain ip t c {{ type nat hook prerouting priority 0 ; }} ; \
         add rule ip t c tcp dport 9 redirect to :{}",
        world.address.port()
    );
    let mut words = rules.split_whitespace();
    let mut nft = std::process::Command::new(words.next().unwrap());
    if !nft.args(words).status().is_ok_and(|status| status.success()) {
        return eprintln!("SKIP: a port redirect needs `nft` and NAT in the kernel");
    }
    let mut peer = world.topology.connect(SocketAddr::new(world.address.ip(), 9));
    let id = world.accepted(peer.address());
    assert_eq!(reason(&mut world, &mut peer, id), FallbackReason::Nat);
    let (mut direct, id) = world.peer();
    until_bypassed(&mut world, &mut direct, id);
}

fn a_successor_attaches_and_bypasses_the_adopted_connections(kind: Kind) {
    let mut world = echoing(kind);
    let (mut peer, id) = world.peer();
    for _ in 0..2 {
        until_bypassed(&mut world, &mut peer, id);
        driver(&mut world).detach_bypass().unwrap();
        let TestDriver::Kernel(mut new) = world.topology.driver(&super::limits()).unwrap() else {
            unreachable!("it has a bypass");
        };
        exchange(&mut world, &mut peer);
        assert!(!is_bypassed(&mut world, id));
        new.adopt(driver(&mut world).release().unwrap()).unwrap();
        *driver(&mut world) = new;
    }
    until_bypassed(&mut world, &mut peer, id);
    // A release alone also returns the connection to the kernel, and only for the moment.
    let sockets = driver(&mut world).release().unwrap();
    assert_eq!(driver(&mut world).bypass_stats().unwrap().bypassed, 0);
    driver(&mut world).adopt(sockets).unwrap();
    until_bypassed(&mut world, &mut peer, id);
    assert_eq!(wire::counter("Tcp", "OutRsts"), 0);
}

/// A socket in `TCP_REPAIR` mode would be silent for ever in another process.
fn nothing_is_released_while_the_fallback_fails(kind: Kind) {
    let (mut world, mut peer, _) = without_fallback(kind);
    let error = driver(&mut world).release().unwrap_err().to_string();
    assert!(error.contains("find a route to the client"), "{error}");
    driver(&mut world).detach_bypass().unwrap_err();
    assert_fallback_failed(&mut world);
    exchange(&mut world, &mut peer);
}
