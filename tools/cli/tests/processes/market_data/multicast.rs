//! Multicast through the kernel, inside the test's own network namespaces.

use crate::support::fixture::{Fixture, assert_exit, plan, stop_cleanly};
use crate::support::process::run;
use crate::support::wait::wait_until;
use crate::venue::VenueOptions;
use lockstep_client::feed::{Book, MulticastSockets, Start, Status, Subscriber, Subscription};
use lockstep_net::{DatagramSocket, Endpoint};
use lockstep_runtime::counters::CounterId;
use lockstep_wire::mold::{PACKET_LENGTH_MAX, Packet};
use lockstep_xdp::VirtualWire;
use std::time::Duration;

const GROUP: &str = "239.1.1.1:9110";

fn multicast_from(interface: &str) -> VenueOptions {
    VenueOptions { feed: Some(format!("multicast = \"{GROUP}\"\nmulticast_interface = \"{interface}\"")), ..plan() }
}

#[test]
fn a_receiver_on_another_host_gets_the_whole_session() {
    let wire = match VirtualWire::new(1) {
        Ok(wire) => wire,
        Err(error) => {
            return eprintln!("SKIP: a namespace for multicast needs root and `ip`: {error}");
        }
    };
    let endpoint = Endpoint::MulticastReceiver {
        group: GROUP.parse().expect("a group"),
        interface: VirtualWire::CLIENT.parse().expect("an address"),
    };
    let socket = wire.as_client(|| DatagramSocket::bind(endpoint, 1 << 20));
    let socket = socket.expect("the namespace").expect("a receiver");
    let (fixture, venue) = Fixture::serving(multicast_from(VirtualWire::VENUE));
    venue.wait_feed_live(&fixture.directory.counters()).expect("a live feed");
    let config = fixture.directory.config();
    let admin = |words: &[&str]| {
        let output = run(&[&["admin", "--config", config.to_str().expect("UTF-8")], words].concat());
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).expect("UTF-8")
    };
    let status = admin(&["status"]);
    assert!(status.contains(&format!("on {}, multicast {GROUP}", venue.feed().expect("a feed"))), "{status}");
    admin(&["--yes", "close-day"]);

    let mut kinds = Vec::new();
    let mut buffer = [0; PACKET_LENGTH_MAX + 1];
    wait_until("End of Session", || {
        while let Some((length, _)) = socket.receive(&mut buffer).expect("receive") {
            let packet = Packet::parse(&buffer[..length]).expect("a packet");
            assert_eq!(packet.number(), kinds.len() as u64 + 1, "a gap");
            kinds.extend(packet.messages().map(|message| message[0]));
            if packet.is_end_of_session() {
                return true;
            }
        }
        false
    });
    assert_eq!(kinds.iter().filter(|kind| **kind == b'R').count(), fixture.directory.plan.symbols.len());
    stop_cleanly(venue);
    assert_eq!(fixture.counter(CounterId::FeedMessages), kinds.len() as u64);
}

#[test]
fn the_rust_subscriber_joins_late_by_snapshot_and_by_retransmission() {
    let wire = match VirtualWire::new(1) {
        Ok(wire) => wire,
        Err(error) => {
            return eprintln!("SKIP: a namespace for multicast needs root and `ip`: {error}");
        }
    };
    let mut options = multicast_from(VirtualWire::VENUE);
    options.feed_listen = format!("{}:9100", VirtualWire::VENUE);
    let networks = format!("\nretransmit_networks = [\"{}/32\"]", VirtualWire::CLIENT);
    options.feed = options.feed.map(|lines| lines + &networks);
    let (fixture, venue) = Fixture::serving(options);
    venue.wait_feed_live(&fixture.directory.counters()).expect("a live feed");
    let nodes = [venue.feed().expect("a feed")];
    let subscribe = |start| {
        let groups = [GROUP.parse().expect("a group")];
        let interface = VirtualWire::CLIENT.parse().expect("an address");
        let sockets = MulticastSockets::join(&groups, interface).expect("sockets");
        let subscription = Subscription { start, ..Subscription::multicast(&nodes) };
        let feed = Subscriber::open(subscription).expect("a driver");
        (feed.with_multicast(sockets), Book::default())
    };
    let both = wire.as_client(|| [Start::Snapshot, Start::Number(1)].map(subscribe));
    let mut both = both.expect("the namespace");
    let mut reach = |status: Status| {
        let mut poll = || {
            for (feed, book) in &mut both {
                feed.wait(Duration::from_millis(5));
                feed.poll_book(book).expect("a valid feed");
            }
            (both.iter()).all(|(feed, _)| feed.handler().status() == status)
        };
        wire.as_client(|| wait_until(&format!("{status:?}"), &mut poll)).expect("the namespace");
    };
    reach(Status::InSync);
    crate::support::admin::good(&fixture.directory, &["--yes", "close-day"]);
    reach(Status::Ended);
    stop_cleanly(venue);

    let next_number = fixture.counter(CounterId::FeedMessages) + 1;
    for (feed, book) in &both {
        assert_eq!(feed.handler().next_number(), next_number);
        assert_eq!(book.instruments().count(), fixture.directory.plan.symbols.len());
    }
    let [by_snapshot, by_request] = both.map(|(feed, _)| *feed.handler().stats());
    assert!(by_snapshot.snapshots > 0, "{by_snapshot:?}");
    assert!(by_request.requests > 0, "{by_request:?}");
    assert_eq!(by_request.messages, next_number - 1, "{by_request:?}");
}

/// Nothing is sent, so this needs no namespace. 203.0.113.0/24 is reserved for documentation.
#[test]
fn an_unusable_address_stops_the_start_and_the_checks_name_its_key() {
    let listen = VenueOptions { feed: Some(String::new()), feed_listen: "203.0.113.9:9100".to_owned(), ..plan() };
    for (plan, key) in [(multicast_from("203.0.113.9"), "feed.multicast_interface"), (listen, "feed.listen")] {
        let fixture = Fixture::formatted(plan);
        let code = lockstep_runtime::fatal::ExitCode::Bind as i32;
        assert_exit(&fixture.serve_until_exit(), code, &[key, "203.0.113.9"]);
        let config = fixture.directory.config();
        for command in [&["serve", "--check-config"][..], &["doctor"]] {
            let output = run(&[command, &["--config", config.to_str().expect("UTF-8")]].concat());
            let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8");
            assert!(!output.status.success() && text.contains(key), "{text}");
        }
    }
}
