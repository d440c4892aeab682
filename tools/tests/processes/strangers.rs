//! What an unknown client, or a machine with few resources, must not be able to do to the venue.

use crate::common::{Fixture, LAYOUT, PATIENCE, assert_end, plan, stop_in_order};
use crate::raw::{Raw, Said, Witness, bid, login_packet};
use crate::venue::{VenueOptions, VenueProcess};
use lockstep_runtime::counters::CounterId;
use std::io::Write;
use std::net::TcpStream;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Creates a program which runs the venue's binary with other limits for open files.
fn with_open_files(fixture: &Fixture, limits: &str) -> PathBuf {
    let path = fixture.folder.path.join("limited");
    let text = format!(
        "#!/bin/sh\nulimit {limits} || exit 99\nexec {} \"$@\"\n",
        crate::common::binary().display()
    );
    let mut options = std::fs::OpenOptions::new();
    let file = options.write(true).create(true).truncate(true).mode(0o755);
    let mut file = file.open(&path).expect("script");
    file.write_all(text.as_bytes()).expect("script");
    path
}

/// Story: with more silent connections than the process could have open files, the venue ended with exit code 15 as
/// soon as it had to open a stream file. The login of one more member had the same effect, under a limit which `doctor`
/// had accepted.
#[test]
fn silent_connections_take_no_descriptor_that_the_venue_needs() {
    let plan = VenueOptions {
        sessions: 30,
        network: "connections_max = 150".to_owned(),
        ..plan()
    };
    let fixture = Fixture::formatted(plan);
    let limited = with_open_files(&fixture, "-Sn 100");
    let venue = VenueProcess::start(&limited, &fixture.folder).expect("the venue listens");
    let mut witness = Witness::new(venue.address, &fixture.folder);
    let silent: Vec<_> = (0..300)
        .map(|_| TcpStream::connect(venue.address).expect("connect"))
        .collect();
    // For each member, the venue reads one stream file and writes another.
    let members: Vec<_> = (3..=30)
        .map(|session| {
            let mut member = Raw::logged_in(venue.address, &fixture.folder, session, 1);
            member.message(&bid(1));
            member.hear_of(b'A', 1);
            witness.is_served();
            member
        })
        .collect();
    assert!(fixture.counter(CounterId::ConnectionsMadeWay) >= 150);
    drop((silent, members));
    stop_in_order(venue);
}

#[test]
fn a_limit_of_open_files_that_is_too_low_is_reported_at_the_start() {
    let plan = VenueOptions {
        sessions: 30,
        ..plan()
    };
    let fixture = Fixture::formatted(plan);
    let limited = with_open_files(&fixture, "-n 600");
    assert_end(
        &fixture.serve_ends_by(&limited),
        21,
        &["open files", "600", "LimitNOFILE="],
    );
    let limited = with_open_files(&fixture, "-n 900");
    let venue = VenueProcess::start(&limited, &fixture.folder).expect("the venue listens");
    let said = venue.lines().join("\n");
    assert!(said.contains("connections are served, not 1024"), "{said}");
    Witness::new(venue.address, &fixture.folder).is_served();
    stop_in_order(venue);
}

/// Story: 200 logins a second for unknown users prevented the logins of members whose login packet arrived 20 ms after
/// their connection.
#[test]
fn logins_of_strangers_keep_no_member_out() {
    let network = "connections_max = 20".to_owned();
    let (fixture, venue) = Fixture::serving(VenueOptions { network, ..plan() });
    drop(Raw::logged_in(venue.address, &fixture.folder, 1, 0));
    let stranger = |number: u32| {
        let user = format!("ZZ{number:04}");
        let login = lockstep_wire::soup::Login::new(&user, "wrong", 0).expect("login");
        let mut stranger = Raw::connect(venue.address);
        stranger.send_perhaps(&login_packet(&login));
        stranger
    };
    let mut strangers: Vec<_> = (0..40).map(stranger).collect();
    let login = login_packet(&fixture.folder.login(1, 0).expect("login"));
    let mut members_in = 0;
    let begun = Instant::now();
    while members_in < 5 {
        assert!(begun.elapsed() < PATIENCE, "{members_in} are in");
        let connected = Instant::now();
        let mut member = Raw::connect(venue.address);
        strangers.extend((0..10).map(stranger));
        std::thread::sleep(Duration::from_millis(20));
        let is_in_time = connected.elapsed() < Duration::from_millis(500);
        member.send_perhaps(&login);
        // If this machine is so busy that the time for a login was over, the member tries again.
        if is_in_time {
            let said = member.said();
            assert!(matches!(said, Said::Accepted(_)), "{said:?}");
            members_in += 1;
        }
    }
    drop(strangers);
    stop_in_order(venue);
}

/// Story: an unknown client and all members connected through the same TLS tunnel. After his wrong passwords, no member
/// could log in.
#[test]
fn a_stranger_at_the_same_address_locks_no_member_out() {
    let more = format!("{LAYOUT}\n[logins]\naddress_failures_max = 5\nfailure_period = \"1h\"\n");
    let (fixture, venue) = Fixture::serving(VenueOptions { more, ..plan() });
    let folder = &fixture.folder;
    drop(Raw::logged_in(venue.address, folder, 1, 0));
    let answer = |login: &lockstep_wire::soup::Login| {
        let mut client = Raw::connect(venue.address);
        client.send(&login_packet(login));
        client.said()
    };
    for user in ["T1", "T2", "NOBODY", "T1", "T2", "NOBODY"] {
        let wrong = lockstep_wire::soup::Login::new(user, "wrong", 0).expect("login");
        assert_eq!(answer(&wrong), Said::Rejected(b'A'));
    }
    assert_eq!(
        fixture.counter(CounterId::LoginsLimited),
        1,
        "the limit holds"
    );
    let member = folder.login(1, 0).expect("login");
    assert!(
        matches!(answer(&member), Said::Accepted(_)),
        "he logged in before"
    );
    let newcomer = folder.login(3, 0).expect("login");
    assert_eq!(answer(&newcomer), Said::Rejected(b'A'));
    stop_in_order(venue);
}

/// With the PROXY protocol, failed logins count for the client's real address, so even a member which never logged in
/// before can log in.
#[test]
fn members_and_strangers_behind_a_proxy_have_their_own_addresses() {
    let more = format!("{LAYOUT}\n[logins]\naddress_failures_max = 5\nfailure_period = \"1h\"\n");
    let network = "proxies = [\"127.0.0.0/8\"]".to_owned();
    let plan = VenueOptions {
        more,
        network,
        ..plan()
    };
    let (fixture, venue) = Fixture::serving(plan);
    let answer = |host: u8, login: &lockstep_wire::soup::Login| {
        let mut client = Raw::connect(venue.address);
        let header = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c";
        client.send(&[&header[..], &[192, 0, 2, host, 127, 0, 0, 1, 1, 2, 3, 4]].concat());
        client.send(&login_packet(login));
        client.said()
    };
    let wrong = lockstep_wire::soup::Login::new("NOBODY", "wrong", 0).expect("login");
    for _ in 0..6 {
        assert_eq!(answer(66, &wrong), Said::Rejected(b'A'));
    }
    assert_eq!(fixture.counter(CounterId::LoginsLimited), 1);
    let member = fixture.folder.login(1, 0).expect("login");
    assert_eq!(
        answer(66, &member),
        Said::Rejected(b'A'),
        "the stranger's address"
    );
    assert!(matches!(answer(1, &member), Said::Accepted(_)));
    // A connection without a PROXY header cannot log in.
    let mut client = Raw::connect(venue.address);
    client.send(&login_packet(&member));
    assert_eq!(client.said_to_the_end(), []);
    stop_in_order(venue);
}
