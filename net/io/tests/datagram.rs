//! Datagram sockets, in the kernel and in memory. Kernel multicast stays inside the test's own namespaces.

use lockstep_net::{DatagramSocket, Endpoint, Link, MemoryNetwork, WaitSet, Waker};
use lockstep_xdp::VirtualWire;
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::time::{Duration, Instant};

const GROUP: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(239, 1, 1, 1), 9110);
const OTHER_GROUP: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(239, 1, 1, 2), 9110);
const ANY: Ipv4Addr = Ipv4Addr::UNSPECIFIED;
const BUFFER_BYTES: u32 = 1 << 20;
const LONG: Duration = Duration::from_secs(60);

fn sender(group: SocketAddrV4, interface: Ipv4Addr) -> Endpoint {
    Endpoint::MulticastSender { group, interface, ttl: 1 }
}

fn receiver(group: SocketAddrV4, interface: Ipv4Addr) -> Endpoint {
    Endpoint::MulticastReceiver { group, interface }
}

fn bind(endpoint: Endpoint) -> DatagramSocket {
    DatagramSocket::bind(endpoint, BUFFER_BYTES).unwrap()
}

/// Waits in a `WaitSet` for the next datagram, and returns at most 8 of its bytes.
fn next(socket: &DatagramSocket) -> (Vec<u8>, SocketAddr) {
    let mut wait = WaitSet::new(Waker::new().unwrap());
    let began = Instant::now();
    wait.begin(LONG);
    socket.prepare_wait(&mut wait);
    wait.wait();
    assert!(began.elapsed() < LONG, "the datagram did not end the wait");
    let mut buffer = [0; 8];
    let (length, source) = socket.receive(&mut buffer).unwrap().unwrap();
    (buffer[..length].to_vec(), source)
}

#[test]
fn kernel_unicast_does_not_block_and_truncates() {
    let any_port = Endpoint::Unicast("127.0.0.1:0".parse().unwrap());
    let a = bind(any_port);
    let b = bind(any_port);
    assert_eq!(b.receive(&mut [0; 8]).unwrap(), None);
    a.send_to(b"0123456789", b.local_addr()).unwrap();
    assert_eq!(next(&b), (b"01234567".to_vec(), a.local_addr()));
    assert_eq!(b.receive(&mut [0; 8]).unwrap(), None);
    let taken = DatagramSocket::bind(Endpoint::Unicast(a.local_addr()), BUFFER_BYTES);
    assert_eq!(taken.unwrap_err().kind(), ErrorKind::AddrInUse);
}

#[test]
fn a_foreign_multicast_interface_is_an_error() {
    let foreign = sender(GROUP, Ipv4Addr::new(192, 0, 2, 1));
    let in_kernel = DatagramSocket::bind(foreign, BUFFER_BYTES);
    assert_eq!(in_kernel.unwrap_err().kind(), ErrorKind::AddrNotAvailable);
    let in_memory = MemoryNetwork::new(1).bind_datagram(host(1), foreign, BUFFER_BYTES);
    assert_eq!(in_memory.unwrap_err().kind(), ErrorKind::AddrNotAvailable);
}

#[test]
fn kernel_multicast_reaches_the_receivers_of_its_group_only() {
    let test = || {
        let wire = match VirtualWire::new(1) {
            Ok(wire) => wire,
            Err(error) => {
                return eprintln!("SKIP: no network namespaces (they need root): {error}");
            }
        };
        let [venue, client] = [VirtualWire::VENUE, VirtualWire::CLIENT].map(|a| a.parse().unwrap());
        let join = || [GROUP, GROUP, OTHER_GROUP].map(|group| bind(receiver(group, client)));
        let [first, second, other] = wire.as_client(join).unwrap();
        let local = bind(receiver(GROUP, venue));
        let no_route = DatagramSocket::bind(sender(GROUP, ANY), BUFFER_BYTES);
        assert_eq!(no_route.unwrap_err().kind(), ErrorKind::NetworkUnreachable);

        let socket = bind(sender(GROUP, venue));
        // A NIC drops what is sent right after it was set up.
        let began = Instant::now();
        while first.receive(&mut [0; 8]).unwrap().is_none() {
            assert!(began.elapsed() < LONG, "no multicast arrives");
            socket.send_to(b"a", GROUP.into()).unwrap();
            std::thread::sleep(Duration::from_millis(5));
        }
        socket.send_to(b"b", OTHER_GROUP.into()).unwrap();
        assert_eq!(next(&second), (b"a".to_vec(), socket.local_addr()));
        assert_eq!(next(&local).0, b"a");
        assert_eq!(next(&other).0, b"b");
    };
    // The thread ends in another namespace.
    std::thread::spawn(test).join().unwrap();
}

fn host(number: u8) -> IpAddr {
    Ipv4Addr::new(10, 0, 0, number).into()
}

fn bind_at(network: &MemoryNetwork, number: u8, endpoint: Endpoint) -> DatagramSocket {
    network.bind_datagram(host(number), endpoint, BUFFER_BYTES).unwrap()
}

/// Multicasts the numbers below `count`, 100 µs apart.
fn multicast(network: &MemoryNetwork, socket: &DatagramSocket, count: u32) {
    for number in 0..count {
        socket.send_to(&number.to_be_bytes(), GROUP.into()).unwrap();
        network.advance(network.now() + Duration::from_micros(100));
    }
    while let Some(at) = network.next_event() {
        network.advance(at);
    }
}

fn numbers(socket: &DatagramSocket) -> Vec<u32> {
    let mut buffer = [0; 4];
    let next = || socket.receive(&mut buffer).unwrap().map(|_| u32::from_be_bytes(buffer));
    std::iter::from_fn(next).collect()
}

fn faulty_link() -> Link {
    Link {
        datagram_losses_per_million: 50_000,
        datagram_duplicates_per_million: 50_000,
        datagram_delays_per_million: 50_000,
        ..Link::default()
    }
}

#[test]
fn memory_faults_follow_from_the_seed_and_are_counted() {
    let run = |seed| {
        let network = MemoryNetwork::new(seed);
        network.set_link(host(1), host(2), faulty_link());
        let [faulty, clean] = [2, 3].map(|at| bind_at(&network, at, receiver(GROUP, ANY)));
        let other = bind_at(&network, 3, receiver(OTHER_GROUP, ANY));
        multicast(&network, &bind_at(&network, 1, sender(GROUP, ANY)), 1_000);
        assert_eq!(numbers(&clean), Vec::from_iter(0..1_000));
        assert_eq!(numbers(&other), []);

        let received = numbers(&faulty);
        let stats = network.datagram_stats();
        assert!(stats.lost > 0 && stats.duplicated > 0 && stats.reordered > 0, "{stats:?}");
        let distinct = std::collections::BTreeSet::from_iter(&received).len() as u64;
        assert_eq!(distinct, 1_000 - stats.lost);
        assert_eq!(received.len() as u64, distinct + stats.duplicated);
        assert!(!received.is_sorted());
        received
    };
    assert_eq!(run(1), run(1));
    assert_ne!(run(1), run(2));
}

#[test]
fn a_cut_a_full_buffer_and_a_power_loss_drop_datagrams() {
    let network = MemoryNetwork::new(1);
    let socket = bind_at(&network, 1, sender(GROUP, ANY));
    let small = network.bind_datagram(host(2), receiver(GROUP, ANY), 200).unwrap();
    network.cut(host(1), host(2));
    multicast(&network, &socket, 3);
    network.heal_all();
    multicast(&network, &socket, 5);
    assert_eq!(numbers(&small), [0, 1]);
    let stats = network.datagram_stats();
    assert_eq!((stats.cut, stats.overflowed), (3, 3));

    network.power_off(host(1));
    multicast(&network, &socket, 1);
    assert_eq!(numbers(&small), []);
}

#[test]
fn a_memory_address_is_taken_until_its_socket_is_dropped() {
    let network = MemoryNetwork::new(1);
    let endpoint = Endpoint::Unicast("0.0.0.0:9100".parse().unwrap());
    let first = bind_at(&network, 1, endpoint);
    assert_eq!(first.local_addr(), SocketAddr::new(host(1), 9100));
    let second = network.bind_datagram(host(1), endpoint, BUFFER_BYTES);
    assert_eq!(second.unwrap_err().kind(), ErrorKind::AddrInUse);
    drop(first);
    bind_at(&network, 1, endpoint);
}

#[test]
fn datagrams_do_not_change_the_timing_of_connections() {
    let arrivals = |datagrams: usize| {
        let network = MemoryNetwork::new(7);
        let jitter = Duration::from_millis(3);
        network.set_default_link(Link { jitter, ..faulty_link() });
        let socket = bind_at(&network, 1, sender(GROUP, ANY));
        let _receiver = bind_at(&network, 2, receiver(GROUP, ANY));
        let listener = network.listen(SocketAddr::new(host(2), 80), 1).unwrap();
        let mut client = network.connect(host(1), listener.local_addr());
        network.advance(Duration::from_millis(10));
        let mut server = listener.accept().unwrap();
        Vec::from_iter((0..20).map(|_| {
            (0..datagrams).for_each(|_| socket.send_to(b"x", GROUP.into()).unwrap());
            client.write_all(b"x").unwrap();
            while server.read(&mut [0]).is_err() {
                network.advance(network.next_event().unwrap());
            }
            network.now()
        }))
    };
    assert_eq!(arrivals(0), arrivals(3));
}
