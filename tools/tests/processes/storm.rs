//! All members log in at the same time, as after a restart, and try again if there is no answer in time.
//!
//! `LOCKSTEP_MEMBERS` sets the number of members. With `LOCKSTEP_REAL_HASHES=1`, the check of a password takes as long
//! as in production, and clients wait three seconds for an answer. The test prints its measurements.

use crate::common::{Fixture, PATIENCE, from_environment, plan, stop_in_order};
use crate::raw::login_packet;
use crate::venue::{VenueDir, VenueOptions, VenueProcess};
use lockstep_api::config::{HashCost, hash_password};
use lockstep_runtime::counters::CounterId;
use lockstep_wire::soup::Password;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// A client which logs in. If it gets no answer in time, it disconnects and tries again.
struct Member {
    login: Vec<u8>,
    attempt: Option<(TcpStream, Instant)>,
    is_in: bool,
}

impl Member {
    fn new(folder: &VenueDir, session: u32) -> Self {
        Self {
            login: login_packet(&folder.login(session, 0).expect("login")),
            attempt: None,
            is_in: false,
        }
    }

    fn step(&mut self, address: SocketAddr, patience: Duration) {
        let Some((stream, begun)) = &mut self.attempt else {
            let mut stream = TcpStream::connect(address).expect("connect");
            stream.write_all(&self.login).expect("send");
            stream.set_nonblocking(true).expect("non-blocking");
            self.attempt = Some((stream, Instant::now()));
            return;
        };
        let mut answer = [0; 64];
        match stream.read(&mut answer) {
            Ok(count) if count > 2 => {
                assert_eq!(answer[2], b'A', "refused: {:?}", &answer[..count]);
                self.is_in = true;
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock && begun.elapsed() <= patience => {}
            // There was no answer in time, or the venue had no place for the connection: tries again.
            _ => self.attempt = None,
        }
    }
}

/// Logs all members in and keeps them connected. Returns how long it took.
fn all_log_in(
    venue: &VenueProcess,
    members: &mut [Member],
    patience: Duration,
    at_most: Duration,
) -> Duration {
    let begun = Instant::now();
    loop {
        let mut missing = 0;
        for member in members.iter_mut().filter(|member| !member.is_in) {
            member.step(venue.address, patience);
            missing += 1;
        }
        if missing == 0 {
            return begun.elapsed();
        }
        assert!(
            begun.elapsed() < at_most,
            "{missing} of {} are not in after {at_most:?}",
            members.len()
        );
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Story: 200 members logged in at the same time and tried again after three seconds. Sixteen succeeded, and then no
/// one ever again, because the venue checked the passwords of connections which were already closed. After a restart,
/// all passwords had to be checked again.
#[test]
fn a_login_storm_ends_and_a_restart_needs_no_new_hashes() {
    let is_real = from_environment("LOCKSTEP_REAL_HASHES", 0) != 0;
    let count = from_environment("LOCKSTEP_MEMBERS", 150) as u32;
    let hash_cost = if is_real {
        HashCost::DEFAULT
    } else {
        HashCost {
            memory_kib: 6 * 1024,
            passes: 3,
        }
    };
    let begun = Instant::now();
    hash_password(&Password::new("secret").expect("password"), hash_cost).expect("hash");
    let one_hash = begun.elapsed();
    // The time to check a few passwords.
    let patience = if is_real {
        Duration::from_secs(3)
    } else {
        30 * one_hash
    };
    let network = format!("peer_timeout = \"1h\"\nconnections_max = {}", count + 24);
    let (fixture, venue) = Fixture::serving(VenueOptions {
        sessions: count,
        hash_cost,
        network,
        ..plan()
    });
    let members = || -> Vec<_> {
        (1..=count)
            .map(|s| Member::new(&fixture.folder, s))
            .collect()
    };
    let mut first = members();
    let at_most = PATIENCE + 4 * count * one_hash;
    let took = all_log_in(&venue, &mut first, patience, at_most);
    let hashed = fixture.counter(CounterId::PasswordsHashed);
    let (ran, waited) = processor_time(venue.id(), "passwords");
    println!(
        "{count} members: in after {took:?}; {hashed} hashes, which ran for {ran:?} and waited {waited:?} for a core"
    );
    assert_eq!(hashed, u64::from(count), "no hash is done in vain");
    drop(first);
    stop_in_order(venue);

    let venue = fixture.start();
    let took = all_log_in(&venue, &mut members(), Duration::from_secs(3), at_most);
    println!("after a restart: in after {took:?}");
    assert_eq!(fixture.counter(CounterId::PasswordsHashed), 0);
    // The same is true after a crash.
    venue.kill().expect("an end");
    let venue = fixture.start();
    all_log_in(&venue, &mut members(), Duration::from_secs(3), at_most);
    assert_eq!(fixture.counter(CounterId::PasswordsHashed), 0);
    stop_in_order(venue);
}

/// Returns how long the threads with this name ran, and how long they waited for a core.
fn processor_time(process: u32, name: &str) -> (Duration, Duration) {
    let threads = std::fs::read_dir(format!("/proc/{process}/task")).expect("threads");
    let mut times = (Duration::ZERO, Duration::ZERO);
    for thread in threads.flatten().map(|thread| thread.path()) {
        let text = |file: &str| std::fs::read_to_string(thread.join(file)).unwrap_or_default();
        if text("comm").trim() == name {
            let schedstat = text("schedstat");
            let mut ns = schedstat.split(' ').map(|ns| ns.parse().unwrap_or(0));
            times.0 += Duration::from_nanos(ns.next().unwrap_or(0));
            times.1 += Duration::from_nanos(ns.next().unwrap_or(0));
        }
    }
    times
}
