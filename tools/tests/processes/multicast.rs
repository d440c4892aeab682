//! Multicast through the kernel, inside the test's own network namespaces.

use crate::common::{Fixture, assert_exit, plan, run, stop_cleanly, wait_until};
use crate::venue::VenueOptions;
use lockstep_net::{DatagramSocket, Endpoint};
use lockstep_runtime::counters::CounterId;
use lockstep_wire::mold::{PACKET_LENGTH_MAX, Packet};
use lockstep_xdp::VirtualWire;

const GROUP: &str = "239.1.1.1:9110";

fn multicast_from(interface: &str) -> VenueOptions {
    VenueOptions {
        feed: Some(format!(
            "multicast = \"{GROUP}\"\nmulticast_interface = \"{interface}\""
        )),
        ..plan()
    }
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
    venue
        .wait_feed_live(&fixture.directory)
        .expect("a live feed");
    let config = fixture.directory.config();
    let admin = |words: &[&str]| {
        let output = run(&[
            &["admin", "--config", config.to_str().expect("UTF-8")],
            words,
        ]
        .concat());
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).expect("UTF-8")
    };
    let status = admin(&["status"]);
    assert!(
        status.contains(&format!(
            "on {}, multicast {GROUP}",
            venue.feed().expect("a feed")
        )),
        "{status}"
    );
    admin(&["--yes", "close-day"]);

    let (mut kinds, mut buffer) = (Vec::new(), [0; PACKET_LENGTH_MAX + 1]);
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
    assert_eq!(
        kinds.iter().filter(|kind| **kind == b'R').count(),
        fixture.directory.plan.symbols.len()
    );
    stop_cleanly(venue);
    assert_eq!(fixture.counter(CounterId::FeedMessages), kinds.len() as u64);
}

/// Nothing is sent, so this needs no namespace. 203.0.113.0/24 is reserved for documentation.
#[test]
fn an_unusable_address_stops_the_start_and_the_checks_name_its_key() {
    let listen = VenueOptions {
        feed: Some(String::new()),
        feed_listen: "203.0.113.9:9100".to_owned(),
        ..plan()
    };
    for (plan, key) in [
        (multicast_from("203.0.113.9"), "feed.multicast_interface"),
        (listen, "feed.listen"),
    ] {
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
