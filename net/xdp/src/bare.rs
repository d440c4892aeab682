//! Exchanges frames over a NIC without TCP. This is the lower limit for the latency of kernel bypass; only
//! measurements use it.

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::time::Duration;

use crate::bpf::{Map, MapKind, Program, ProgramKind, XdpMode};
use crate::frame::{self, Header, Route, Tuple};
use crate::nic::Nic;
use crate::program;
use crate::queue::{Queue, Sizes};

/// One end of an exchange. It uses the first receive queue of its NIC.
#[derive(Debug)]
pub struct BareNic {
    queue: Queue,
    route: Route,
    _maps: [Map; 2],
    _attached: OwnedFd,
}

impl BareNic {
    /// Attaches to `nic` and takes the frames from `peer` to `own` (both IPv4). Needs the same rights as the bypass.
    ///
    /// # Errors
    /// The error of the system.
    pub fn new(nic: &str, own: SocketAddr, peer: SocketAddr) -> io::Result<Self> {
        const BROADCAST: [u8; 6] = [0xff; 6];
        let nic = Nic::named(nic)?;
        let tuple = Tuple::of(peer, own).ok_or(io::ErrorKind::InvalidInput)?;
        let bypassed = Map::new(MapKind::Hash, program::KEY_BYTES, 1)?;
        bypassed.insert(&tuple.0, 0)?;
        let sockets = Map::new(MapKind::Sockets, 4, nic.queues)?;
        let chooser = program::choose_by_connection(bypassed.raw(), sockets.raw());
        let attached = attach(&Program::load(ProgramKind::Xdp, &chooser)?, nic.index)?;
        let queue = Queue::open(nic.index, 0, Sizes::new(1, None), nic.node)?;
        sockets.insert(&0u32.to_ne_bytes(), queue.raw() as u32)?;
        Ok(Self {
            queue,
            route: Route { own_mac: BROADCAST, peer_mac: BROADCAST, tuple },
            _maps: [bypassed, sockets],
            _attached: attached,
        })
    }

    /// Sends one frame with `payload`, which must fit into it.
    pub fn send(&mut self, payload: &[u8]) {
        let header = Header { sequence: 0, acknowledgement: 0, flags: frame::ACK, window: 0, timestamps: None };
        let route = &self.route;
        (self.queue).send(|out| frame::write(out, route, &header, [payload, b""]));
        self.queue.kick();
    }

    /// Returns whether a frame has arrived. Its bytes are not inspected.
    pub fn receive(&mut self) -> bool {
        let frame = self.queue.next();
        let has_come = frame.is_some();
        if let Some(frame) = frame {
            self.queue.recycle(frame);
        }
        has_come
    }
}

/// The kernel removes the last program of a NIC a moment after its end.
fn attach(program: &Program, nic: u32) -> io::Result<OwnedFd> {
    const TRIES: u32 = 50;
    const WAIT: Duration = Duration::from_millis(10);
    for _ in 1..TRIES {
        if let Ok(attached) = program.attach(nic, XdpMode::Native) {
            return Ok(attached);
        }
        std::thread::sleep(WAIT);
    }
    program.attach(nic, XdpMode::Native)
}
