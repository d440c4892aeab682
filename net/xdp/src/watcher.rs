//! The reset watcher: a small process that resets the bypassed connections when the venue's process dies (decision
//! 0050).
//!
//! The kernel cannot do this, because it does not have their sequence numbers, and a client ignores an RST with an old
//! one.
//!
//! ```text
//! venue, main thread   locks a robust mutex in shared memory, forks, and never unlocks it
//! venue, order entry    stores addresses and sequence numbers in shared memory before it sends a segment
//! watcher              blocks on the mutex; on EOWNERDEAD it sends the RSTs and exits
//! ```
//! The kernel releases a robust mutex before it frees the owner's memory and closes its files, so the size of the venue
//! does not matter. The watcher has its own address space, because the OOM killer ends all processes that share the
//! victim's.
//!
//! It must never reset a connection of a running venue, nor hold a port, a lock or the XDP link that a restart needs.
#![allow(unsafe_code)]

use std::ffi::{CStr, c_int};
use std::io;
use std::mem::{self, MaybeUninit};
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::{ptr, slice};

use rustix::mm::{MapFlags, ProtFlags, mmap_anonymous};
use rustix::net::{AddressFamily, SocketFlags, SocketType};

use crate::frame::{self, Header, Route, Tuple};
use crate::kernel::capabilities;

/// The name in `ps` and `top`. It is not the binary's, so that `killall -9 lockstep` spares the watcher.
const NAME: &CStr = c"reset-watcher";

/// A client accepts an RST only with exactly the sequence number that it expects next (RFC 5961). These are the
/// candidates.
#[derive(Copy, Clone, Debug)]
pub(crate) struct Sequences {
    /// SND.NXT: the client has received everything. This is the usual case.
    pub(crate) next: u32,
    /// SND.NXT before the last flush: the process died before the NIC got those frames.
    pub(crate) flushed: u32,
    /// SND.UNA: the oldest segment in flight was lost.
    pub(crate) unacknowledged: u32,
}

/// One connection in shared memory. Only the order-entry thread writes it.
#[derive(Debug)]
#[repr(C, align(64))]
struct Record {
    /// Index of the NIC, or 0 if the connection is not bypassed. It is written last.
    interface: AtomicU32,
    next: AtomicU32,
    flushed: AtomicU32,
    unacknowledged: AtomicU32,
    /// Both MAC addresses, then the tuple.
    route: [AtomicU64; 3],
}
const _: () = assert!(size_of::<Record>() == 64);

/// A driver's end of the watcher: one record for each connection slot. The default has no watcher, and ignores all
/// calls.
#[derive(Copy, Clone, Debug, Default)]
pub(crate) struct ResetWatcher {
    records: &'static [Record],
}

impl ResetWatcher {
    /// Forks the watcher, and returns an end for each driver. See [`crate::BypassRequests::start_reset_watcher`].
    pub(crate) fn start(connections_max: &[u32]) -> io::Result<Vec<Self>> {
        if std::process::id() == 1 {
            return Err(io::Error::other(
                "the venue is process 1 of its container, so the watcher would die with it; use an init process, such as `docker run --init`",
            ));
        }
        // Any other thread can end while the venue lives.
        if rustix::thread::gettid() != rustix::process::getpid() {
            return Err(io::Error::other("only the main thread may start it"));
        }
        Self::watch_this_thread(connections_max)
    }

    fn watch_this_thread(connections_max: &[u32]) -> io::Result<Vec<Self>> {
        let failed = |what: &'static str| {
            move |error: io::Error| io::Error::new(error.kind(), format!("cannot {what}: {error}"))
        };
        let socket = packet_socket().map_err(failed("open an AF_PACKET socket (needs CAP_NET_RAW)"))?;
        let mut drivers = Vec::new();
        for count in connections_max.iter().map(|&count| count as usize) {
            let records = map_shared::<Record>(count).map_err(failed("map shared memory"))?;
            // SAFETY: `count` records that are never unmapped. Zero bytes are a valid record, and all its fields are
            // atomic.
            drivers.push(Self { records: unsafe { slice::from_raw_parts(records, count) } });
        }
        let alive = locked_mutex().map_err(failed("lock a robust mutex"))?;
        // SAFETY: the child runs only `watch`, which neither allocates nor takes a lock that another thread may have
        // held.
        match unsafe { libc::fork() } {
            -1 => Err(failed("fork")(io::Error::last_os_error())),
            0 => watch(alive, &drivers, socket.as_raw_fd()),
            _ => Ok(drivers),
        }
    }

    /// Records a bypassed connection. Call it before a segment can reach the NIC.
    #[inline]
    pub(crate) fn record(self, index: u32, interface: u32, route: &Route, sequences: Sequences) {
        let Some(record) = self.records.get(index as usize) else {
            return;
        };
        let mut bytes = [0; 24];
        bytes[..6].copy_from_slice(&route.own_mac);
        bytes[6..12].copy_from_slice(&route.peer_mac);
        bytes[12..].copy_from_slice(&route.tuple.0);
        for (word, bytes) in record.route.iter().zip(bytes.as_chunks().0) {
            word.store(u64::from_ne_bytes(*bytes), Ordering::Relaxed);
        }
        // The process may die between two stores. In this order, the old `next` is still a candidate then.
        for (field, value) in [
            (&record.unacknowledged, sequences.unacknowledged),
            (&record.flushed, sequences.flushed),
            (&record.next, sequences.next),
            (&record.interface, interface),
        ] {
            field.store(value, Ordering::Release);
        }
    }

    /// Removes the record of a connection that is no longer bypassed.
    pub(crate) fn remove(self, index: u32) {
        if let Some(record) = self.records.get(index as usize) {
            record.interface.store(0, Ordering::Release);
        }
    }
}

impl Record {
    fn route(&self) -> Route {
        let mut bytes = [0; 24];
        for (word, bytes) in self.route.iter().zip(bytes.as_chunks_mut().0) {
            *bytes = word.load(Ordering::Relaxed).to_ne_bytes();
        }
        Route {
            own_mac: std::array::from_fn(|at| bytes[at]),
            peer_mac: std::array::from_fn(|at| bytes[6 + at]),
            tuple: Tuple(std::array::from_fn(|at| bytes[12 + at])),
        }
    }
}

/// The watcher's process.
fn watch(alive: *mut libc::pthread_mutex_t, drivers: &[ResetWatcher], socket: RawFd) -> ! {
    isolate(socket);
    // SAFETY: an initialised mutex that is never unmapped.
    if unsafe { libc::pthread_mutex_lock(alive) } == libc::EOWNERDEAD {
        // Every client gets the likeliest number first. The other passes ascend, so one of them also matches if frames
        // are still in flight, and the last one replaces a lost RST.
        let passes: [fn(&Record) -> &AtomicU32; 4] =
            [|record| &record.next, |record| &record.unacknowledged, |record| &record.flushed, |record| &record.next];
        for driver in drivers {
            for sequence in passes {
                for record in driver.records {
                    send_reset(socket, record, sequence(record));
                }
            }
        }
    }
    // SAFETY: ends the process without the exit handlers, which belong to the venue.
    unsafe { libc::_exit(0) }
}

/// Gives up all that the child has inherited and does not need. It works without any of these steps, so errors are
/// ignored.
fn isolate(socket: RawFd) {
    // A supervisor signals the whole cgroup or process group, and the venue may die after that.
    let mut all = MaybeUninit::uninit();
    // SAFETY: writes one set.
    unsafe { libc::sigfillset(all.as_mut_ptr()) };
    // SAFETY: reads the set that was written above.
    unsafe { libc::sigprocmask(libc::SIG_SETMASK, all.as_ptr(), ptr::null_mut()) };
    let _ = rustix::process::setsid();
    let socket = socket.unsigned_abs();
    let below = socket.checked_sub(1).map(|last| (0, last));
    for (first, last) in below.into_iter().chain([(socket + 1, u32::MAX)]) {
        // SAFETY: the owners of these descriptors never run again in this process.
        unsafe { libc::syscall(libc::SYS_close_range, first, last, 0) };
    }
    let _ = capabilities::drop_all();
    let _ = rustix::thread::set_name(NAME);
}

/// Does nothing for an unused record. After an error, the client notices the death at its next request or heartbeat.
fn send_reset(socket: RawFd, record: &Record, sequence: &AtomicU32) {
    let interface = record.interface.load(Ordering::Acquire);
    if interface == 0 {
        return;
    }
    let header = Header {
        sequence: sequence.load(Ordering::Acquire),
        acknowledgement: 0,
        flags: frame::RST,
        window: 0,
        timestamps: None,
    };
    let mut out = [0; frame::HEADERS_BYTES_MAX];
    let length = frame::write(&mut out, &record.route(), &header, [b"", b""]);
    let to = libc::sockaddr_ll {
        sll_family: libc::AF_PACKET as u16,
        sll_protocol: (libc::ETH_P_IP as u16).to_be(),
        sll_ifindex: interface.cast_signed(),
        sll_hatype: 0,
        sll_pkttype: 0,
        sll_halen: 0,
        sll_addr: [0; 8],
    };
    let address = (&raw const to).cast();
    let address_bytes = size_of_val(&to) as libc::socklen_t;
    let frame = out.as_ptr().cast();
    // SAFETY: both addresses and lengths describe memory that lives through the call and is only read.
    unsafe { libc::sendto(socket, frame, length, 0, address, address_bytes) };
}

/// A socket that sends whole frames and receives nothing. Like the bypassed frames, they do not pass netfilter, whose
/// connection tracking has not seen their sequence numbers.
pub(crate) fn packet_socket() -> io::Result<OwnedFd> {
    Ok(rustix::net::socket_with(AddressFamily::PACKET, SocketType::RAW, SocketFlags::CLOEXEC, None)?)
}

/// Zeroed memory for `count` values, which a child shares and which is never unmapped. It is populated, so that the
/// order path has no page fault.
fn map_shared<T>(count: usize) -> io::Result<*mut T> {
    let bytes = count * size_of::<T>();
    let access = ProtFlags::READ | ProtFlags::WRITE;
    // SAFETY: a fresh mapping at an address of the kernel's choice touches nothing.
    let base = unsafe { mmap_anonymous(ptr::null_mut(), bytes, access, MapFlags::SHARED | MapFlags::POPULATE) }?;
    Ok(base.cast())
}

/// A robust mutex in shared memory, which the calling thread holds until it ends.
fn locked_mutex() -> io::Result<*mut libc::pthread_mutex_t> {
    let check = |code: c_int| match code {
        0 => Ok(()),
        _ => Err(io::Error::from_raw_os_error(code)),
    };
    let mutex = map_shared(1)?;
    // SAFETY: plain bytes, which the next call initialises.
    let mut attributes: libc::pthread_mutexattr_t = unsafe { mem::zeroed() };
    let attributes = &raw mut attributes;
    // SAFETY: writes the attributes.
    check(unsafe { libc::pthread_mutexattr_init(attributes) })?;
    // SAFETY: initialised attributes.
    check(unsafe { libc::pthread_mutexattr_setpshared(attributes, libc::PTHREAD_PROCESS_SHARED) })?;
    // SAFETY: initialised attributes.
    check(unsafe { libc::pthread_mutexattr_setrobust(attributes, libc::PTHREAD_MUTEX_ROBUST) })?;
    // SAFETY: memory for one mutex, which never moves, and initialised attributes.
    check(unsafe { libc::pthread_mutex_init(mutex, attributes) })?;
    // SAFETY: the mutex was initialised above.
    check(unsafe { libc::pthread_mutex_lock(mutex) })?;
    Ok(mutex)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kernel::netlink::Routes;
    use crate::kernel::tcp_repair;
    use crate::{Nic, VirtualWire};
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::time::Duration;

    /// Regression: a venue dies after it has recorded a segment and before the NIC has sent it. The client still
    /// expects the number before that segment, and ignores an RST with the newest one.
    #[test]
    fn a_client_is_reset_whichever_candidate_it_expects_unless_its_record_was_removed() {
        let wire = match VirtualWire::new(1) {
            Ok(wire) => wire,
            Err(error) => return eprintln!("SKIP: kernel bypass needs root and `ip`: {error}"),
        };
        let nic = Nic::named(VirtualWire::NIC).unwrap();
        let listener = TcpListener::bind((VirtualWire::VENUE, 0)).unwrap();
        let own = listener.local_addr().unwrap();
        // Distances of `next`, `flushed` and `unacknowledged` from the number that the client expects.
        let cases = [[0, 0, 0], [0, -50, -90], [50, 0, -90], [90, 50, 0]];
        let mut connections = cases.map(|[next, flushed, unacknowledged]| {
            let client = wire.as_client(|| TcpStream::connect(own).unwrap()).unwrap();
            let timeout = Duration::from_secs(60);
            client.set_read_timeout(Some(timeout)).unwrap();
            let (server, peer) = listener.accept().unwrap();
            let info = tcp_repair::info(&server).unwrap();
            let expected = tcp_repair::hold(&server, &info).unwrap().unwrap().send_next;
            tcp_repair::release(&server);
            let tuple = Tuple::of(peer, own).unwrap();
            let mut routes = Routes::new().unwrap();
            let route = Route {
                own_mac: [2, 0, 0, 0, 0, 1],
                peer_mac: routes.hardware_address(&nic.name, tuple.hosts().0).unwrap(),
                tuple,
            };
            let sequences = Sequences {
                next: expected.wrapping_add_signed(next),
                flushed: expected.wrapping_add_signed(flushed),
                unacknowledged: expected.wrapping_add_signed(unacknowledged),
            };
            (client, server, route, sequences)
        });
        let venue = || {
            let watcher = ResetWatcher::watch_this_thread(&[1, 4]).unwrap()[1];
            for (index, (.., route, sequences)) in (0..).zip(&connections) {
                watcher.record(index, nic.index, route, *sequences);
            }
            watcher.remove(0);
        };
        std::thread::scope(|scope| scope.spawn(venue).join().unwrap());
        for ((client, ..), case) in connections.iter_mut().zip(cases).skip(1) {
            let error = client.read(&mut [0]).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::ConnectionReset, "{case:?}");
        }
        // An RST for the first record would have been sent before all others.
        let (client, server, ..) = &mut connections[0];
        server.write_all(b"x").unwrap();
        client.read_exact(&mut [0]).unwrap();
    }

    #[test]
    fn a_thread_that_can_end_before_its_process_cannot_start_a_watcher() {
        let started = std::thread::spawn(|| ResetWatcher::start(&[1])).join();
        let error = started.unwrap().unwrap_err();
        assert!(error.to_string().contains("main thread"), "{error}");
    }
}
