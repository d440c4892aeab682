//! MoldUDP64 retransmission.

use super::*;
use lockstep_net::{DatagramSocket, Endpoint, Link};
use lockstep_wire::mold::{self, Packet, Request};

impl Harness {
    pub(super) fn bind(&self, at: u8, port: u16) -> DatagramSocket {
        let endpoint = Endpoint::Unicast(SocketAddr::new(host(at), port));
        self.network.bind_datagram(host(at), endpoint, 16 << 20).unwrap()
    }

    pub(super) fn ask(&mut self, socket: &DatagramSocket, datagram: &[u8]) -> Vec<Vec<u8>> {
        socket.send_to(datagram, PUBLIC).unwrap();
        self.run_until_idle();
        responses(socket)
    }
}

pub(super) fn request(session: &str, number: u64, count: u16) -> Vec<u8> {
    Request { session: padded(session), number, count }.encode().to_vec()
}

pub(super) fn responses(socket: &DatagramSocket) -> Vec<Vec<u8>> {
    let mut buffer = [0; 2 * mold::PACKET_LENGTH_MAX];
    let next = || Some(socket.receive(&mut buffer).unwrap()?.0).map(|end| buffer[..end].to_vec());
    std::iter::from_fn(next).collect()
}

/// Checks the messages of a response, and returns their numbers.
pub(super) fn numbers(response: &[u8]) -> Range<u64> {
    let packet = Packet::parse(response).unwrap();
    let numbers = packet.number()..packet.next_number();
    assert_eq!(packet.session(), padded(FIRST));
    assert!(numbers.clone().map(|n| message(ITCH, n)).eq(packet.messages()));
    numbers
}

#[test]
fn a_request_gets_one_datagram_with_what_fits() {
    let mut node = Harness::new();
    node.publish(ITCH, 100);
    let socket = node.bind(2, 0);
    for (number, count, expected) in [(5, 2, 5..7), (1, u16::MAX, 1..33), (99, 10, 99..101)] {
        let got = node.ask(&socket, &request(FIRST, number, count));
        assert_eq!(Vec::from_iter(got.iter().map(|it| numbers(it))), [expected]);
    }
    assert_eq!(node.count(CounterId::FeedRetransmits), 3);
}

#[test]
fn other_datagrams_get_no_response() {
    let mut node = Harness::new();
    node.publish(ITCH, 100);
    let socket = node.bind(2, 0);
    let valid = request(FIRST, 1, 1);
    let own_response = node.ask(&socket, &valid).remove(0);
    for datagram in [
        own_response,
        Vec::new(),
        valid[..19].to_vec(),
        [&valid[..], &[0]].concat(),
        request(FIRST, 1, 0),
        request(FIRST, 0, 1),
        request(FIRST, 101, 1),
        request(FIRST, u64::MAX, u16::MAX),
        request(SECOND, 1, 1),
        request("", 1, 1),
    ] {
        assert!(node.ask(&socket, &datagram).is_empty(), "{datagram:?}");
    }
    for socket in [node.bind(99, 0), node.bind(2, 7)] {
        assert!(node.ask(&socket, &valid).is_empty());
    }
    assert_eq!(node.count(CounterId::FeedRetransmitsIgnored), 12);
}

#[test]
fn without_networks_no_port_is_bound() {
    let node = Harness::with(|config| config.retransmit_networks.clear());
    node.bind(1, PUBLIC.port());
}

#[test]
fn a_flood_is_rate_limited_and_others_are_still_answered() {
    let mut node = Harness::with(|config| config.retransmits_per_second_max = 100);
    node.publish(ITCH, 100);
    let flooder = node.bind(2, 0);
    let valid = request(FIRST, 1, 100);
    (0..1_000).for_each(|_| flooder.send_to(&valid, PUBLIC).unwrap());
    assert_eq!(node.ask(&node.bind(3, 0), &valid).len(), 1);
    assert_eq!(responses(&flooder).len(), 11);
    assert_eq!(node.count(CounterId::FeedRetransmitsLimited), 989);
}

/// 200,000 datagrams per second with 1 % loss are 2,000 gaps per second. Requests and responses are lost too.
#[test]
fn the_default_limits_cover_one_percent_loss_at_a_high_rate() {
    let mut node = Harness::new();
    node.network.set_default_link(Link { datagram_losses_per_million: 10_000, ..Link::default() });
    node.publish(ITCH, 2_000);
    let socket = node.bind(2, 0);
    for number in 1..=2_000 {
        let mut attempts = 0..5;
        let response = loop {
            assert!(attempts.next().is_some(), "no response for {number}");
            socket.send_to(&request(FIRST, number, 1), PUBLIC).unwrap();
            node.network.advance(node.network.now() + Duration::from_micros(250));
            node.step(Duration::from_micros(250));
            if let Some(response) = responses(&socket).pop() {
                break response;
            }
        };
        assert_eq!(numbers(&response), number..number + 1);
    }
    assert!(node.network.datagram_stats().lost > 0);
    assert_eq!(node.count(CounterId::FeedRetransmitsLimited), 0);
}

/// Its peers may have outvoted its checksum.
#[test]
fn a_node_that_is_not_live_stops_retransmitting() {
    let mut node = Harness::new();
    node.publish(ITCH, 1);
    let socket = node.bind(2, 0);
    let valid = request(FIRST, 1, 1);
    node.run_until_idle();
    for (live_until_ns, ms, count) in [(0, 2_500, 1), (0, 600, 0), (u64::MAX, 0, 1)] {
        node.shared.set_live_until(live_until_ns);
        node.run_ms(ms);
        assert_eq!(node.ask(&socket, &valid).len(), count, "{ms}");
    }
}
