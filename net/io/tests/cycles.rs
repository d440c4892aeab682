//! Opens and closes thousands of connections, and checks that slots, descriptors and memory do not grow. It is the only
//! test in its process, because descriptors are counted for a process.

mod common;

use std::fs;
use std::net::TcpStream;

use common::{Kind, Random, World, small_limits};
use lockstep_net::{Close, Driver};

const CYCLES: usize = 2_000;

fn descriptors() -> usize {
    fs::read_dir("/proc/self/fd").unwrap().count()
}

/// Number of threads in the kernel's pool of io_uring workers. An operation that goes to one runs on any free core,
/// tens of microseconds later. None of our operations may do so.
fn kernel_workers() -> usize {
    let threads = fs::read_dir("/proc/self/task").unwrap();
    let names = threads.map(|thread| fs::read_to_string(thread.unwrap().path().join("comm")));
    names.filter(|name| name.as_ref().is_ok_and(|name| name.starts_with("iou-"))).count()
}

/// Opens one connection and ends it in one of the possible ways.
fn cycle(world: &mut World, random: &mut Random) {
    let (mut stream, id) = world.peer();
    if random.below(2) == 0 {
        world.write(&mut stream, &[1; 500]);
        world.driver.send(id, &[2; 500]);
    }
    if random.below(4) == 0 {
        world.driver.pause(id);
    }
    for _ in 0..random.below(4) {
        world.poll_once();
    }
    match random.below(6) {
        0 => drop(stream),
        1 => {
            stream.finish_sending();
            world.driver.resume(id);
            world.poll_once();
        }
        2 => world.driver.close(id, Close::Now),
        3 => {
            world.driver.close(id, Close::AfterFlush);
            drop(stream);
        }
        4 => {
            drop(stream);
            world.driver.close(id, Close::AfterFlush);
            world.driver.close(id, Close::Now);
        }
        _ => {
            world.driver.close(id, Close::AfterFlush);
            // This returns an error if the connection was reset.
            drop(world.read_to_end(&mut stream));
            drop(stream);
        }
    }
    // A paused connection does not detect that its peer has gone, so read again.
    world.driver.resume(id);
    world.until_closed(id);
    world.recorder.received.clear();
    world.recorder.callbacks.clear();
}

#[test]
fn nothing_leaks() {
    for kind in [Kind::Epoll, Kind::IoUring, Kind::Memory] {
        if !kind.allowed() {
            continue;
        }
        let outside = descriptors();
        let mut world = World::new(kind, small_limits());
        let before = descriptors();
        let mut random = Random::new(3);
        for _ in 0..CYCLES {
            cycle(&mut world, &mut random);
        }
        world.assert_all_gone();
        assert_eq!(kernel_workers(), 0);
        assert_eq!(world.driver.stats().accepted, CYCLES as u64);
        assert_eq!(descriptors(), before, "{kind:?}: descriptors leak");
        // The slots were used again and again: the generation of the next connection shows how often.
        let (_stream, id) = world.peer();
        assert_eq!((id.slot(), id.generation() as usize), (0, CYCLES + 1));
        let address = world.address;
        drop((world, _stream));
        // io_uring ends a ring in the background, and the descriptor of its listener with it.
        let start = std::time::Instant::now();
        while TcpStream::connect(address).is_ok() || descriptors() != outside {
            assert!(start.elapsed().as_secs() < 60, "{kind:?}: the driver leaks descriptors");
        }
    }
}
