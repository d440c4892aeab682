//! All clients log in at the same time, as after a restart, and retry after a timeout.
//!
//! `LOCKSTEP_CLIENTS` sets the number of clients. With `LOCKSTEP_REAL_HASHES=1`, password
//! verification has its production cost and the timeout is three seconds. The test prints its
//! measurements.

use crate::support::fixture::{Fixture, plan, stop_cleanly};
use crate::support::process::from_environment;
use crate::support::raw::login_packet;
use crate::support::wait::TIMEOUT;
use crate::venue::{VenueDir, VenueOptions};
use lockstep_config::{HashCost, hash_password};
use lockstep_runtime::counters::CounterId;
use lockstep_venue_runner::process::VenueProcess;
use lockstep_wire::soup::Password;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// A client that logs in. After a timeout it disconnects and retries.
struct Client {
    login: Vec<u8>,
    attempt: Option<(TcpStream, Instant)>,
    is_logged_in: bool,
}

impl Client {
    fn new(directory: &VenueDir, session: u32) -> Self {
        Self { login: login_packet(&directory.login(session, 0).expect("login")), attempt: None, is_logged_in: false }
    }

    fn step(&mut self, address: SocketAddr, timeout: Duration) {
        let Some((stream, begun)) = &mut self.attempt else {
            let mut stream = TcpStream::connect(address).expect("connect");
            stream.write_all(&self.login).expect("send");
            stream.set_nonblocking(true).expect("non-blocking");
            self.attempt = Some((stream, Instant::now()));
            return;
        };
        let mut response = [0; 64];
        match stream.read(&mut response) {
            Ok(count) if count > 2 => {
                assert_eq!(response[2], b'A', "refused: {:?}", &response[..count]);
                self.is_logged_in = true;
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock && begun.elapsed() <= timeout => {}
            // The attempt timed out, or the venue had no free connection slot: retry.
            _ => self.attempt = None,
        }
    }
}

/// Logs all clients in and keeps them connected. Returns how long it took.
fn all_log_in(venue: &VenueProcess, clients: &mut [Client], timeout: Duration, at_most: Duration) -> Duration {
    let begun = Instant::now();
    loop {
        let mut missing = 0;
        for client in clients.iter_mut().filter(|client| !client.is_logged_in) {
            client.step(venue.address, timeout);
            missing += 1;
        }
        if missing == 0 {
            return begun.elapsed();
        }
        assert!(begun.elapsed() < at_most, "{missing} of {} are not logged in after {at_most:?}", clients.len());
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Regression: 200 clients logged in at the same time and retried after three seconds. Sixteen succeeded
/// and the rest never did, because the venue verified the passwords of connections that were
/// already closed. After a restart, all passwords had to be verified again.
#[test]
fn a_login_storm_ends_and_a_restart_needs_no_new_hashes() {
    let is_real = from_environment("LOCKSTEP_REAL_HASHES", 0) != 0;
    let count = from_environment("LOCKSTEP_CLIENTS", 150) as u32;
    let hash_cost = if is_real { HashCost::DEFAULT } else { HashCost { memory_kib: 6 * 1024, passes: 3 } };
    let begun = Instant::now();
    hash_password(&Password::new("secret").expect("password"), hash_cost).expect("hash");
    let one_hash = begun.elapsed();
    // The time to check a few passwords.
    let timeout = if is_real { Duration::from_secs(3) } else { 30 * one_hash };
    let network = format!("peer_timeout = \"1h\"\nconnections_max = {}", count + 24);
    let (fixture, venue) = Fixture::serving(VenueOptions { sessions: count, hash_cost, network, ..plan() });
    let clients = || -> Vec<_> { (1..=count).map(|s| Client::new(&fixture.directory, s)).collect() };
    let mut first = clients();
    let at_most = TIMEOUT + 4 * count * one_hash;
    let took = all_log_in(&venue, &mut first, timeout, at_most);
    let hashed = fixture.counter(CounterId::PasswordsHashed);
    let (ran, waited) = processor_time(venue.id(), "passwords");
    println!(
        "{count} clients: logged in after {took:?}; {hashed} hashes, which ran for {ran:?} and waited {waited:?} for a core"
    );
    assert_eq!(hashed, u64::from(count), "no hash is wasted");
    drop(first);
    stop_cleanly(venue);

    let venue = fixture.start();
    let took = all_log_in(&venue, &mut clients(), Duration::from_secs(3), at_most);
    println!("after a restart: logged in after {took:?}");
    assert_eq!(fixture.counter(CounterId::PasswordsHashed), 0);
    // The same is true after a crash.
    venue.kill().expect("an exit");
    let venue = fixture.start();
    all_log_in(&venue, &mut clients(), Duration::from_secs(3), at_most);
    assert_eq!(fixture.counter(CounterId::PasswordsHashed), 0);
    stop_cleanly(venue);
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
