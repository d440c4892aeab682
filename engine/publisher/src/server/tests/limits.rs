//! Slow, numerous and hostile TCP clients.

use super::*;
use crate::server::streaming::CHUNK_BYTES;
use Seen::Closed;
use lockstep_net::{WaitSet, Waker};

#[test]
fn a_stalled_reader_loses_nothing_and_delays_no_other() {
    let mut node = Harness::new();
    let [mut slow, mut never, mut fast] = [(); 3].map(|()| node.login("ANY", "", 1));
    fast.take();
    for round in 0..20 {
        node.publish(ITCH, 1_000);
        node.step(Duration::from_micros(50));
        assert_eq!(fast.take(), [itch(round * 1_000 + 1..round * 1_000 + 1_001)]);
    }
    assert_eq!(node.drain(&mut slow), [accepted(FIRST, 1), itch(1..20_001)]);
    for _ in 0..7 {
        for client in [&mut slow, &mut never, &mut fast] {
            client.send(&soup::CLIENT_HEARTBEAT);
        }
        node.run_ms(10_000);
    }
    assert_eq!(node.count(CounterId::FeedConnections), 2);
    assert_eq!(never.take().last(), Some(&Closed));
}

#[test]
fn replays_share_one_budget_and_do_not_delay_live_subscribers() {
    let mut node = Harness::new();
    node.publish(ITCH, 20_000);
    let mut live = node.login("ANY", "", 0);
    live.take();
    let mut replays = [(); 8].map(|()| node.connect(3, PUBLIC));
    for client in &mut replays {
        client.send(&login_packet("ANY", "", "1"));
    }
    for number in 20_001..20_018 {
        let sent_before = node.count(CounterId::FeedSentBytes);
        node.publish(ITCH, 1);
        node.step(Duration::from_micros(50));
        assert_eq!(live.take(), [itch(number..number + 1)]);
        let sent = node.count(CounterId::FeedSentBytes) - sent_before;
        assert!(sent < CHUNK_BYTES as u64 + 1_000, "{sent}");
    }
    for client in &mut replays {
        client.read();
        let length = client.bytes.len();
        assert!(CHUNK_BYTES < length && length < 3 * CHUNK_BYTES, "{length}");
    }
}

#[test]
fn connections_are_limited_per_address_and_per_port() {
    let mut node = Harness::with(|config| {
        config.connections_max = 3;
        config.connections_per_address_max = 2;
        config.networks = vec!["10.0.0.0/28".parse().unwrap()];
    });
    assert_eq!(node.connect(99, PUBLIC).take(), [Closed]);
    let mut first = [(); 2].map(|()| node.login("ANY", "", 1));
    assert_refused(&node.replay("", 1), "feed.connections_per_address_max (2)");

    let mut silent = node.connect(3, PUBLIC);
    let mut last = node.connect(4, PUBLIC);
    last.send(&login_packet("ANY", "", "1"));
    assert_eq!(node.drain(&mut last), [accepted(FIRST, 1)]);
    assert_eq!(silent.take(), [Closed]);
    assert_refused(&node.connect(5, PUBLIC).take(), "feed.connections_max (3)");
    assert_eq!(node.count(CounterId::FeedConnectionsRefused), 3);

    let _flood = Vec::from_iter((0..100).map(|_| node.connect(5, PUBLIC)));
    assert_eq!(node.connect(99, DROP_COPY).take(), []);
    node.publish(ITCH, 1);
    assert_eq!(node.drain(&mut first[0]), [accepted(FIRST, 1), itch(1..2)]);
    node.run_ms(2_200);
    assert_eq!(node.count(CounterId::FeedConnections), 3);
}

#[test]
fn itch_streams_leave_connections_for_snapshots() {
    let mut node = Harness::with(|config| {
        config.connections_max = 8;
        config.connections_per_address_max = 16;
    });
    let mut streams = [(); 7].map(|()| node.login("ANY", "", 1));
    assert_eq!(streams[6].take(), [accepted(FIRST, 1)]);
    let mut refused = node.login("ANY", "", 1);
    assert_refused(&refused.take(), "the limit of 7 ITCH streams");
    assert_eq!(node.login("REFDAT", "", 1).take(), [accepted(FIRST, 1)]);
}

/// Regression: anonymous clients held every connection, and `lockstep feed` never became ready.
#[test]
fn the_public_cannot_lock_out_the_venues_own_subscribers() {
    let mut node = Harness::with(|config| {
        config.connections_max = 2;
        config.reserved_networks = vec!["10.0.0.9".parse().unwrap()];
    });
    let mut public = [(); 2].map(|()| node.login("ANY", "", 1));
    // Host 1 is the node's.
    let _own = Vec::from_iter([1, 9].repeat(8).into_iter().map(|host| {
        let mut own = node.connect(host, PUBLIC);
        own.send(&login_packet("ANY", "", "1"));
        assert_eq!(node.drain(&mut own), [accepted(FIRST, 1)]);
        own
    }));
    assert_refused(&node.connect(9, PUBLIC).take(), "feed.connections_max (2)");
    node.publish(ITCH, 1);
    for client in &mut public {
        assert_eq!(node.drain(client), [accepted(FIRST, 1), itch(1..2)]);
    }
}

#[test]
fn silent_clients_time_out() {
    let mut node = Harness::new();
    let mut no_login = node.connect(2, PUBLIC);
    let mut idle = node.login("ANY", "", 1);
    node.run_ms(4_000);
    no_login.send(&soup::CLIENT_HEARTBEAT);
    node.run_ms(1_100);
    assert_disconnected(&no_login.take(), "no login in time");
    node.run_ms(20_000);
    assert!(!idle.take().contains(&Closed));
    node.run_ms(5_000);
    assert_disconnected(&idle.take(), "no heartbeat in time");
}

#[test]
fn bad_input_closes_only_its_connection() {
    let mut node = Harness::new();
    let mut honest = node.login("ANY", "", 1);
    let before_login: [&[u8]; 4] = [b"GET / HTTP/1.1\r\n\r\n", b"\0\0", b"\xFF\xFF+", b"\0\x02Ux"];
    for bytes in before_login {
        let mut client = node.connect(3, PUBLIC);
        client.send(bytes);
        assert_disconnected(&node.drain(&mut client), "");
    }
    for (session, number, text) in [
        ("", "99999999999999999999", "the requested sequence number is not"),
        ("\x01\n\x01", "1", "unknown session \\x01\\n\\x01"),
    ] {
        let mut client = node.connect(3, PUBLIC);
        client.send(&login_packet("ANY", session, number));
        assert_refused(&node.drain(&mut client), text);
    }
    for (bytes, text) in
        [(&b"\0\x02Ux"[..], "the feed accepts no Unsequenced Data"), (&login_packet("GLIMPS", "", "1"), "second login")]
    {
        let mut client = node.connect(3, PUBLIC);
        client.send(&[&login_packet("ANY", "", "1"), bytes].concat());
        assert_disconnected(&node.drain(&mut client), text);
    }
    node.publish(ITCH, 1);
    assert_eq!(node.drain(&mut honest), [accepted(FIRST, 1), itch(1..2)]);
    honest.send(&soup::LOGOUT_REQUEST);
    assert_eq!(node.drain(&mut honest), [Closed]);
}

#[test]
fn a_connection_flood_on_the_public_port_does_not_delay_drop_copy() {
    let mut node = Harness::with(|config| config.networks = vec!["10.0.0.2".parse().unwrap()]);
    // A thread that parks refills the accept tokens in every duty cycle, so they arrive one by one.
    let mut wait = WaitSet::new(Waker::new().unwrap());
    let mut flood = Vec::new();
    let mut step = |node: &mut Harness| {
        flood.push(node.network.connect(host(99), PUBLIC));
        node.step(Duration::from_micros(100));
        node.agent.prepare_wait(&mut wait);
    };
    (0..1_500).for_each(|_| step(&mut node));
    assert!(node.count(CounterId::FeedConnectionsRefused) < 1_400, "no token was missing");
    let mut client = node.network.connect(host(2), DROP_COPY);
    (0..10).for_each(|_| step(&mut node));
    client.write_all(&login_packet("CLEAR", "", "1")).unwrap();
    (0..10).for_each(|_| step(&mut node));
    assert_eq!(node.logins.lock().unwrap().begun.len(), 1);
}

#[test]
fn rejected_clients_that_stay_connected_do_not_fill_a_port() {
    let mut node = Harness::with(|config| config.connections_max = 2);
    let _rejected = [(); 2].map(|()| node.login_at(DROP_COPY, "GUESS", "", 1));
    let logins = Arc::clone(&node.logins);
    let ids = logins.lock().unwrap().begun.clone();
    let denials = ids.iter().map(|id| (*id, Verdict::Denied));
    logins.lock().unwrap().verdicts.extend(denials);
    node.run_until_idle();
    assert_eq!(node.count(CounterId::FeedLoginsRejected), 2);
    assert_eq!(node.login_at(DROP_COPY, "CLEAR", "", 1).take(), []);
    assert_eq!(logins.lock().unwrap().begun.len(), 3);
}
