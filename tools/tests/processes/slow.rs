//! A client which does not read (row C7): other clients are served, memory stays limited, and the client's stream is
//! complete when it reads again.

use crate::common::{Fixture, plan, stop_in_order};
use crate::raw::{Raw, Witness, bid, cancel, packet, user_ref_of};
use crate::venue::VenueOptions;
use lockstep_runtime::counters::CounterId;

/// Orders entered and cancelled in one burst.
const BURST: u32 = 2_000;
/// Maximum number of bursts until the venue reads the session's stream from its file. Kernel buffers hold several MB.
const BURSTS_MAX: u32 = 100;
/// Orders that a session sends at once, without hearing the answers.
const FLOOD: u32 = 6_000;
const FLOODS_MAX: u32 = 10;

#[test]
fn a_client_that_never_reads_costs_only_itself_and_finds_its_stream_exact() {
    let network = "send_buffer_bytes = 16384".to_owned();
    let (fixture, venue) = Fixture::serving(VenueOptions { network, ..plan() });
    let mut witness = Witness::new(venue.address, &fixture.folder);
    let mut client = Raw::logged_in(venue.address, &fixture.folder, 1, 1);
    let mut last = 0;
    let mut bursts = 0;
    while bursts < 2 || fixture.counter(CounterId::SessionsBehind) == 0 {
        assert!(
            bursts < BURSTS_MAX,
            "the session never fell behind: this test proves nothing"
        );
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
    // The client sends more requests while it still has unread messages.
    for _ in 0..20 {
        last += 1;
        client.message(&bid(last));
        client.message(&cancel(last));
        witness.is_served();
    }
    assert_eq!(client.hear().1[0], b'S');
    for user_ref in 1..=last {
        for (letter, place) in [(b'A', 0), (b'C', 1)] {
            let (number, payload) = client.hear();
            let expected = u64::from(user_ref) * 2 + place;
            assert_eq!((number, payload[0]), (expected, letter));
            assert_eq!(user_ref_of(&payload), Some(user_ref));
        }
    }
    assert!(
        fixture.counter(CounterId::MessagesReplayed) > 0,
        "nothing came from the stream file"
    );
    // The client has read everything and receives live messages again.
    client.message(&bid(last + 1));
    assert_eq!(client.hear_of(b'A', last + 1).0, u64::from(last) * 2 + 2);
    witness.is_served();
    stop_in_order(venue);
}

#[test]
fn a_flood_is_held_back_by_the_window_and_every_order_is_answered() {
    let network = "ingress_ring_bytes = 65536".to_owned();
    // The gateway runs on its own thread, and the log buffer is smaller than the flood. So whichever agent is the
    // slowest, the gateway must slow down, too.
    let more = "batch_bytes_max = 65536\n[[thread]]\nidle = \"yield\"\nagents = [\"gateway\"]\n[[thread]]\nidle = \"park\"\n\
        agents = [\"sequencer\", \"consensus\", \"journal\", \"engine\", \"stream\"]";
    let (fixture, venue) = Fixture::serving(VenueOptions {
        network,
        more: more.to_owned(),
        log_buffer_bytes: 1 << 20,
        open_orders_max: 4 * FLOOD * FLOODS_MAX,
        ..plan()
    });
    let (address, folder) = (venue.address, &fixture.folder);
    let ring_was_full = || fixture.counter(CounterId::IngressFull) > 0;
    let flood = |session| {
        let mut client = Raw::logged_in(address, folder, session, 1);
        assert_eq!(client.hear().1[0], b'S');
        let mut bursts = 0;
        // Where the gateway gets less of the processor than the others, the ring is full in a later burst only.
        while bursts == 0 || !ring_was_full() {
            assert!(bursts < FLOODS_MAX, "C6: the ring was never full");
            let orders = bursts * FLOOD + 1..=(bursts + 1) * FLOOD;
            let bids = orders.clone().flat_map(|user_ref| packet(&bid(user_ref)));
            client.send(&bids.collect::<Vec<u8>>());
            for user_ref in orders {
                let (number, payload) = client.hear();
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
    stop_in_order(venue);
}
