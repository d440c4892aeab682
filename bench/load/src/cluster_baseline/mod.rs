//! The baseline of a cluster: a leader, two followers and a relay with the hops, message sizes and writes of the real
//! ones.
//!
//! Each is a thread that parks as a default node does, on the same network driver. They must never do more: no
//! encryption, checksums, consensus, matching, stream files or feed.

mod disk;
mod relay;
mod replica;

use anyhow::{Result, anyhow};
use clap::ValueEnum;
use disk::Disk;
use lockstep_journal::directory::AcknowledgementPolicy;
use lockstep_net::{AnyDriver, Driver, DriverKind, Handler, Limits, WaitSet, Waker};
use relay::Relay;
use replica::{APPEND_LENGTH_MAX, Follower, Leader};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

/// The longest sleep of a parked node.
const PARK_MAX: Duration = Duration::from_millis(5);
/// Enough for both ends of each session in the relay, while those of the last round still close.
const CONNECTIONS_MAX: u32 = 64;

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Policy {
    Replicated,
    Durable,
}

impl Policy {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Replicated => "replicated",
            Self::Durable => "durable",
        }
    }

    pub const fn of_journal(self) -> AcknowledgementPolicy {
        match self {
            Self::Replicated => AcknowledgementPolicy::Replicated,
            Self::Durable => AcknowledgementPolicy::Durable,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Route {
    Direct,
    Gateway,
}

/// What a thread does besides handling its sockets.
trait Role: Handler {
    /// Runs after each poll of the driver. Returns the work count.
    fn do_work(&mut self, driver: &mut AnyDriver) -> Result<usize>;

    fn prepare_wait(&mut self, _: &mut WaitSet) {}
}

#[derive(Debug)]
pub struct Baseline {
    leader: SocketAddr,
    relay: SocketAddr,
    threads: Threads,
}

impl Baseline {
    /// Starts the threads. Each replica writes a file of `segment_bytes` below `dir`.
    pub fn start(dir: &Path, policy: Policy, segment_bytes: u64) -> Result<Self> {
        let mut threads = Threads::default();
        // A write lane belongs to the thread that creates it.
        let disk = |node: u32| {
            let dir = dir.join(format!("baseline-{node}"));
            move || Disk::create(&dir, policy, segment_bytes)
        };
        let mut follower = |node| {
            let disk = disk(node);
            threads.spawn(move |_| Ok(Follower::new(disk()?)))
        };
        let followers = [follower(2)?, follower(3)?];
        let disk = disk(1);
        let leader = threads.spawn(move |driver| Leader::connect(driver, followers, disk()?))?;
        let relay = threads.spawn(move |_| Ok(Relay::new(leader)))?;
        Ok(Self { leader, relay, threads })
    }

    pub fn address(&self, route: Route) -> SocketAddr {
        match route {
            Route::Direct => self.leader,
            Route::Gateway => self.relay,
        }
    }

    /// Returns the error of a thread that has failed.
    pub fn stop(mut self) -> Result<()> {
        self.threads.join()
    }
}

/// The threads stop when this is dropped.
#[derive(Debug, Default)]
struct Threads {
    stop: Arc<AtomicBool>,
    handles: Vec<JoinHandle<Result<()>>>,
}

impl Threads {
    /// Runs a role on a new thread, and returns its address when it is ready.
    fn spawn<R: Role>(
        &mut self,
        create: impl FnOnce(&mut AnyDriver) -> Result<R> + Send + 'static,
    ) -> Result<SocketAddr> {
        let stop = Arc::clone(&self.stop);
        let (ready, address) = mpsc::channel();
        self.handles.push(std::thread::Builder::new().name("baseline".to_owned()).spawn(move || {
            let mut driver = AnyDriver::new(DriverKind::Auto, &limits())?;
            let (_, address) = driver.listen(([127, 0, 0, 1], 0).into(), CONNECTIONS_MAX)?;
            let mut role = create(&mut driver)?;
            let mut wait = WaitSet::new(Waker::new()?);
            ready.send(address)?;
            while !stop.load(Ordering::Relaxed) {
                let work = driver.poll(&mut role) + role.do_work(&mut driver)?;
                driver.flush();
                if work == 0 {
                    wait.begin(PARK_MAX);
                    role.prepare_wait(&mut wait);
                    driver.prepare_wait(&mut wait);
                    wait.wait();
                }
            }
            Ok(())
        })?);
        address.recv().map_err(|closed| self.join().err().unwrap_or_else(|| closed.into()))
    }

    fn join(&mut self) -> Result<()> {
        self.stop.store(true, Ordering::Relaxed);
        let join = |thread: JoinHandle<_>| thread.join().unwrap_or_else(|_| Err(anyhow!("a thread has panicked")));
        let results = Vec::from_iter(self.handles.drain(..).map(join));
        results.into_iter().collect::<Result<()>>().map_err(|error| anyhow!("the baseline: {error}"))
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        let _ = self.join();
    }
}

/// As on a link between nodes, a duty cycle can pass a whole append.
fn limits() -> Limits {
    let append = APPEND_LENGTH_MAX as u32;
    Limits {
        connections_max: CONNECTIONS_MAX,
        send_buffer_bytes: 2 * append,
        send_budget_bytes: append,
        receive_tail_max: 2 * append,
        receive_budget_bytes: append,
        shares_wait: true,
        ..Limits::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::options::{LoadOptions, Pace};
    use crate::load::run::run;
    use lockstep_journal::segment::segment_name;
    use lockstep_venue_runner::process::START_MAX;
    use lockstep_wire::soup::Login;
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn the_leader_responds_only_after_a_follower_has_replied() {
        let dir = tempfile::tempdir().unwrap();
        let mut threads = Threads::default();
        let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let followers = listeners.each_ref().map(|it| it.local_addr().unwrap());
        let path = dir.path().to_owned();
        let disk = move || Disk::create(&path, Policy::Replicated, 1 << 20);
        let leader = threads.spawn(move |driver| Leader::connect(driver, followers, disk()?)).unwrap();
        let mut client = TcpStream::connect(leader).unwrap();
        let (mut follower, _) = listeners[0].accept().unwrap();
        follower.set_read_timeout(Some(START_MAX)).unwrap();
        client.write_all(b"\0\x01R").unwrap();
        // A frame with a batch of one small record.
        let mut append = [0; 98 + 256];
        let mut response = [0; 3];
        follower.read_exact(&mut append).unwrap();
        client.set_read_timeout(Some(Duration::from_millis(20))).unwrap();
        assert!(client.read(&mut response).is_err());
        follower.write_all(&append[..98]).unwrap();
        client.set_read_timeout(Some(START_MAX)).unwrap();
        client.read_exact(&mut response).unwrap();
        assert_eq!(&response, b"\0\x01H");
    }

    #[test]
    fn every_request_gets_its_response_and_a_quorum_writes() {
        let dir = tempfile::tempdir().unwrap();
        let baseline = Baseline::start(dir.path(), Policy::Durable, 1 << 20).unwrap();
        for route in [Route::Direct, Route::Gateway] {
            let logins = ["A", "B"].map(|user| Login::new(user, "ECHO", 0).unwrap()).into();
            // In an open loop, the number of requests does not depend on the host's speed.
            let options = LoadOptions::parked(
                &[baseline.address(route)],
                logins,
                vec![crate::load::stream::Market::plain(*b"LKST    ")],
                Pace::Rate { per_s: 5_000 },
                Duration::from_millis(50),
            );
            let counts = run(&options).unwrap().report.counts;
            assert_eq!((counts.sent, counts.completed, counts.out_of_order), (300, 300, 0));
        }
        baseline.stop().unwrap();
        let has_written = |node: &u32| {
            let file = dir.path().join(format!("baseline-{node}")).join(segment_name(0));
            std::fs::read(file).unwrap()[16 << 10..20 << 10].contains(&disk::FILLER)
        };
        assert!((1..=3).filter(has_written).count() >= 2);
    }
}
