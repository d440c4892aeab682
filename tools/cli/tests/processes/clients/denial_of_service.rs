//! Denial of service by unauthenticated clients, and hosts with low resource limits.

use crate::support::fixture::{Fixture, LAYOUT, assert_exit, plan, stop_cleanly};
use crate::support::process::{binary, write_script};
use crate::support::raw::{Packet, Raw, Witness, bid, login_packet};
use crate::support::wait::TIMEOUT;
use crate::venue::VenueOptions;
use lockstep_runtime::counters::CounterId;
use std::assert_matches;
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Creates a wrapper script that runs the binary with different limits on open files.
fn with_open_files(fixture: &Fixture, limits: &str) -> PathBuf {
    let path = fixture.directory.path.join("limited");
    write_script(&path, &format!("ulimit {limits} || exit 99\nexec {} \"$@\"", binary().display()));
    path
}

/// Regression: with more idle connections than the limit on open files, the venue exited with 15 as soon
/// as it had to open a stream file. One more login had the same effect, under a limit that `doctor`
/// had accepted.
#[test]
fn idle_connections_cannot_exhaust_descriptors() {
    let plan = VenueOptions { sessions: 30, network: "connections_max = 150".to_owned(), ..plan() };
    let fixture = Fixture::formatted(plan);
    let limited = with_open_files(&fixture, "-Sn 100");
    let venue = fixture.directory.start(&limited).expect("the venue listens");
    let mut witness = Witness::new(venue.address, &fixture.directory);
    let silent: Vec<_> = (0..300).map(|_| TcpStream::connect(venue.address).expect("connect")).collect();
    // For each session, the venue reads one stream file and writes another.
    let clients: Vec<_> = (3..=30)
        .map(|session| {
            let mut participant = Raw::logged_in(venue.address, &fixture.directory, session, 1);
            participant.message(&bid(1));
            participant.receive_for(b'A', 1);
            witness.is_served();
            participant
        })
        .collect();
    assert!(fixture.counter(CounterId::ConnectionsEvicted) >= 150);
    drop((silent, clients));
    stop_cleanly(venue);
}

#[test]
fn a_limit_of_open_files_that_is_too_low_is_reported_at_the_start() {
    let plan = VenueOptions { sessions: 30, network: "connections_max = 1024".to_owned(), ..plan() };
    let fixture = Fixture::formatted(plan);
    let limited = with_open_files(&fixture, "-n 600");
    assert_exit(&fixture.serve_until_exit_with(&limited), 21, &["open files", "600", "LimitNOFILE="]);
    let limited = with_open_files(&fixture, "-n 900");
    let venue = fixture.directory.start(&limited).expect("the venue listens");
    let printed = venue.lines().join("\n");
    assert!(printed.contains("connections are served, not 1024"), "{printed}");
    Witness::new(venue.address, &fixture.directory).is_served();
    stop_cleanly(venue);
}

/// Regression: 200 logins per second for unknown users blocked legitimate clients whose login packet
/// arrived 20 ms after they connected.
#[test]
fn login_flood_does_not_block_legitimate_clients() {
    let network = "connections_max = 20".to_owned();
    let (fixture, venue) = Fixture::serving(VenueOptions { network, ..plan() });
    drop(Raw::logged_in(venue.address, &fixture.directory, 1, 0));
    let attacker = |number: u32| {
        let user = format!("ZZ{number:04}");
        let login = lockstep_wire::soup::Login::new(&user, "wrong", 0).expect("login");
        let mut attacker = Raw::connect(venue.address);
        attacker.try_send(&login_packet(&login));
        attacker
    };
    let mut attackers: Vec<_> = (0..40).map(attacker).collect();
    let login = login_packet(&fixture.directory.login(1, 0).expect("login"));
    let mut logged_in_count = 0;
    let begun = Instant::now();
    while logged_in_count < 5 {
        assert!(begun.elapsed() < TIMEOUT, "only {logged_in_count} logged in");
        let connected = Instant::now();
        let mut participant = Raw::connect(venue.address);
        attackers.extend((0..10).map(attacker));
        std::thread::sleep(Duration::from_millis(20));
        let is_in_time = connected.elapsed() < Duration::from_millis(500);
        participant.try_send(&login);
        // If this host is so busy that the login timeout may have expired, the client retries.
        if is_in_time {
            let packet = participant.next_packet();
            assert_matches!(packet, Packet::Accepted(_));
            logged_in_count += 1;
        }
    }
    drop(attackers);
    stop_cleanly(venue);
}

/// Regression: an attacker and all participants connected through the same TLS tunnel. After the
/// attacker's wrong passwords, no participant could log in.
#[test]
fn failed_logins_from_same_address_do_not_lock_out_known_users() {
    let more = format!("{LAYOUT}\n[logins]\naddress_failures_max = 5\nfailure_period = \"1h\"\n");
    let (fixture, venue) = Fixture::serving(VenueOptions { more, ..plan() });
    let directory = &fixture.directory;
    drop(Raw::logged_in(venue.address, directory, 1, 0));
    let response = |login: &lockstep_wire::soup::Login| {
        let mut client = Raw::connect(venue.address);
        client.send(&login_packet(login));
        client.next_packet()
    };
    for user in ["T1", "T2", "NOBODY", "T1", "T2", "NOBODY"] {
        let wrong = lockstep_wire::soup::Login::new(user, "wrong", 0).expect("login");
        assert_eq!(response(&wrong), Packet::Rejected(b'A'));
    }
    assert_eq!(fixture.counter(CounterId::LoginsLimited), 1, "the limit holds");
    let participant = directory.login(1, 0).expect("login");
    assert_matches!(response(&participant), Packet::Accepted(_), "this user has logged in before");
    let newcomer = directory.login(3, 0).expect("login");
    assert_eq!(response(&newcomer), Packet::Rejected(b'A'));
    stop_cleanly(venue);
}

/// With the PROXY protocol, failed logins count against the client's real address, so even a user
/// that has never logged in is not locked out.
#[test]
fn login_limits_use_address_from_proxy_header() {
    let more = format!("{LAYOUT}\n[logins]\naddress_failures_max = 5\nfailure_period = \"1h\"\n");
    let network = "proxies = [\"127.0.0.0/8\"]".to_owned();
    let plan = VenueOptions { more, network, ..plan() };
    let (fixture, venue) = Fixture::serving(plan);
    let response = |host: u8, login: &lockstep_wire::soup::Login| {
        let mut client = Raw::connect(venue.address);
        let header = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c";
        client.send(&[&header[..], &[192, 0, 2, host, 127, 0, 0, 1, 1, 2, 3, 4]].concat());
        client.send(&login_packet(login));
        client.next_packet()
    };
    let wrong = lockstep_wire::soup::Login::new("NOBODY", "wrong", 0).expect("login");
    for _ in 0..6 {
        assert_eq!(response(66, &wrong), Packet::Rejected(b'A'));
    }
    assert_eq!(fixture.counter(CounterId::LoginsLimited), 1);
    let participant = fixture.directory.login(1, 0).expect("login");
    assert_eq!(response(66, &participant), Packet::Rejected(b'A'), "the attacker's address");
    assert_matches!(response(1, &participant), Packet::Accepted(_));
    // A connection without a PROXY header cannot log in.
    let mut client = Raw::connect(venue.address);
    client.send(&login_packet(&participant));
    assert_eq!(client.receive_until_closed(), []);
    stop_cleanly(venue);
}
