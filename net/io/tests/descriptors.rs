//! Tests file descriptor exhaustion: the driver neither spins nor stops, and accepts again once some are free. It is
//! the only test in its process, because the limit is that of the process.

mod common;

use std::fs::File;
use std::io::{Read, Write};
use std::net::TcpStream;

use common::{Kind, World, small_limits};
use lockstep_net::Driver;
use rustix::process::{Resource, getrlimit, setrlimit};

fn set_open_files_limit(soft: u64) {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = Some(soft);
    setrlimit(Resource::Nofile, limit).unwrap();
}

#[test]
fn accepting_stalls_and_recovers() {
    set_open_files_limit(100);
    for kind in [Kind::Epoll, Kind::IoUring] {
        if !kind.allowed() {
            continue;
        }
        let mut world = World::new(kind, small_limits());
        let (mut served, served_id) = world.peer();
        // The client's end takes the last descriptor, so none is left for ours.
        let mut hoard: Vec<File> = Vec::new();
        while let Ok(file) = File::open("/dev/null") {
            hoard.push(file);
        }
        hoard.pop();
        let mut waiting = TcpStream::connect(world.address).unwrap();
        world.until("the accept fails", |world| world.driver.stats().accept_errors > 0);
        let before = *world.driver.stats();
        for _ in 0..2_000 {
            world.poll_once();
        }
        let after = *world.driver.stats();
        let tries = after.accept_errors - before.accept_errors;
        assert!((1..=10).contains(&tries), "{kind:?}: {tries} tries in 2,000 polls");
        world.write(&mut served, b"still served");
        world.until("the other", |world| world.recorder.bytes_of(served_id) == b"still served");
        drop(hoard);
        world.until("the accept", |world| world.driver.stats().accepted == 2);
        waiting.write_all(b"hello").unwrap();
        world.until("its bytes", |world| world.recorder.received.iter().any(|(_, bytes)| bytes == b"hello"));
        drop(world);
        assert_eq!(waiting.read(&mut [0]).unwrap_or(0), 0);
    }
}
