//! A client that does not read (row C7 of docs/reference/wire-protocol.md): other clients are served, memory
//! stays bounded, and the client's stream is complete when it reads again.

use crate::support::fixture::{Fixture, plan, stop_cleanly};
use crate::support::raw::{Raw, Witness, bid, cancel, packet, user_ref_of};
use crate::venue::VenueOptions;
use lockstep_runtime::counters::CounterId;

/// Orders entered and cancelled in one burst.
const BURST: u32 = 2_000;
/// Maximum number of bursts until the venue reads the session's stream from its file. Kernel buffers hold several MB.
const BURSTS_MAX: u32 = 100;
/// Orders that a session sends at once, without reading the responses.
const FLOOD: u32 = 6_000;
const FLOODS_MAX: u32 = 10;

#[test]
fn slow_consumer_affects_only_itself_and_loses_nothing() {
    let network = "send_buffer_bytes = 16384".to_owned();
    let (fixture, venue) = Fixture::serving(VenueOptions { network, ..plan() });
    let mut witness = Witness::new(venue.address, &fixture.directory);
    let mut client = Raw::logged_in(venue.address, &fixture.directory, 1, 1);
    let mut last = 0;
    let mut bursts = 0;
    while bursts < 2 || fixture.counter(CounterId::SessionsReplaying) == 0 {
        assert!(bursts < BURSTS_MAX, "the session never fell behind: this test proves nothing");
        let mut bytes = Vec::new();
        for _ in 0..BURST {
            last += 1;
            bytes.extend(packet(&bid(last)));
            bytes.extend(packet(&cancel(last)));
        }
        client.send(&bytes);
        witness.is_served();
        bursts += 1;
    }
    assert!(fixture.counter(CounterId::SendBufferFull) > 0);
    // The client sends more requests while it still has unread messages.
    for _ in 0..20 {
        last += 1;
        client.message(&bid(last));
        client.message(&cancel(last));
        witness.is_served();
    }
    assert_eq!(client.receive().1[0], b'S');
    for user_ref in 1..=last {
        for (letter, offset) in [(b'A', 0), (b'C', 1)] {
            let (number, payload) = client.receive();
            let expected = u64::from(user_ref) * 2 + offset;
            assert_eq!((number, payload[0]), (expected, letter));
            assert_eq!(user_ref_of(&payload), Some(user_ref));
        }
    }
    assert!(fixture.counter(CounterId::MessagesReplayed) > 0, "nothing came from the stream file");
    // The client has read everything and receives live messages again.
    client.message(&bid(last + 1));
    assert_eq!(client.receive_for(b'A', last + 1).0, u64::from(last) * 2 + 2);
    witness.is_served();
    stop_cleanly(venue);
}

#[test]
fn flood_gets_backpressure_and_every_order_gets_a_response() {
    let network = "ingress_ring_bytes = 65536".to_owned();
    // Order entry runs on its own thread, and the log buffer is smaller than the flood, so
    // backpressure from the slowest agent must reach it.
    let more = "batch_bytes_max = 65536\n[[thread]]\nidle = \"yield\"\nagents = [\"order_entry\"]\n[[thread]]\nidle = \"park\"\n\
        agents = [\"sequencer\", \"consensus\", \"journal\", \"engine\", \"stream\"]";
    let (fixture, venue) = Fixture::serving(VenueOptions {
        network,
        more: more.to_owned(),
        log_buffer_bytes: 1 << 20,
        open_orders_max: 4 * FLOOD * FLOODS_MAX,
        ..plan()
    });
    let address = venue.address;
    let directory = &fixture.directory;
    let ring_was_full = || fixture.counter(CounterId::IngressFull) > 0;
    let flood = |session| {
        let mut client = Raw::logged_in(address, directory, session, 1);
        assert_eq!(client.receive().1[0], b'S');
        let mut bursts = 0;
        // If order entry gets less CPU time than the other agents, the ring fills only in a later
        // burst.
        while bursts == 0 || !ring_was_full() {
            assert!(bursts < FLOODS_MAX, "C6: the ring was never full");
            let orders = bursts * FLOOD + 1..=(bursts + 1) * FLOOD;
            let bids = orders.clone().flat_map(|user_ref| {
                // With a quantity of 1, the request window does not end the flood before the ring does.
                let mut bid = bid(user_ref);
                bid[6..10].copy_from_slice(&1u32.to_be_bytes());
                packet(&bid)
            });
            client.send(&bids.collect::<Vec<u8>>());
            for user_ref in orders {
                let (number, payload) = client.receive();
                assert_eq!((number, payload[0]), (u64::from(user_ref) + 1, b'A'));
                assert_eq!(user_ref_of(&payload), Some(user_ref));
            }
            bursts += 1;
        }
    };
    std::thread::scope(|scope| {
        for session in 1..=4 {
            scope.spawn(move || flood(session));
        }
    });
    stop_cleanly(venue);
}
