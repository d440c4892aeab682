//! Ends the connections of a killed process at once.
//!
//! When a process is killed, the kernel frees its memory before it closes its connections, and connections of an
//! io_uring are closed even later. On a virtual machine, the first took 0.1 ms for each megabyte, and the second 12 ms.
//! So the other nodes of a cluster could notice the death of a large venue only after the election timeout. Therefore a
//! second process shares memory and descriptors of the first one. It sleeps until the first one is dead. Then it ends
//! all connections, and after that itself.
//!
//! Clients go last. Each connection takes about 15 µs, and the election cannot begin before the peers' connections have
//! ended.
#![allow(unsafe_code)]

use rustix::process::{Pid, WaitOptions, waitpid};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};

/// Enough for a function that only makes system calls.
const STACK_BYTES: usize = 64 << 10;
/// The kernel gives out the lowest free number, so after a gap of this length there is no further descriptor.
const GAP_MAX: u32 = 4_096;
/// The same for the search for peers, which delays the clients. A peer that it misses is ended with the clients.
const PEER_GAP_MAX: u32 = 128;
/// After this many failed calls, the system evidently does not allow waiting for the first process.
const FAILURES_MAX: u32 = 100;

/// The argument of the second process.
struct Watched {
    /// Readable when the first process is dead.
    pidfd: OwnedFd,
    client_ports: Vec<u16>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Descriptor {
    Unused,
    /// An internet socket, connected or listening.
    Internet {
        local_port: u16,
    },
    /// A file, or a socket that may be shared with other processes.
    Other,
}

/// Starts the second process, and returns its id. Call it once. It costs nothing while this process lives.
/// `client_ports` are the ports on which this process serves clients.
///
/// # Errors
/// If the system refuses it. Everything works without it, but a death is noticed later.
pub fn start(client_ports: Vec<u16>) -> io::Result<u32> {
    if std::process::id() == 1 {
        let what = "this is process 1 of its container, and the kernel ends all others with it. Start the container with an init \
                    process, such as `docker run --init` (docs/reference/operations.md)";
        return Err(io::Error::other(what));
    }
    // SAFETY: no memory is passed.
    let this = unsafe { libc::syscall(libc::SYS_pidfd_open, libc::getpid(), 0) };
    if this < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor is new and has no other owner.
    let pidfd = unsafe { OwnedFd::from_raw_fd(this as libc::c_int) };
    let stack = Box::leak(vec![0u8; STACK_BYTES].into_boxed_slice());
    // The stack grows down from an address that is a multiple of 16.
    let top = stack.as_mut_ptr_range().end;
    let top = top.wrapping_sub(top.addr() % 16).cast();
    let watched = Box::new(Watched { pidfd, client_ports });
    let argument = (&raw const *watched).cast_mut().cast();
    let shares = libc::CLONE_VM | libc::CLONE_FILES;
    let pid = without_signals(|| {
        // SAFETY: while this process lives, the new one uses only its stack and `watched`, which are never freed, and
        // waits in one system call. That call takes no signals, so it does not fail. Otherwise it would write to
        // `errno`, which it shares with this thread.
        unsafe { libc::clone(end_connections, top, shares, argument) }
    });
    if pid < 0 {
        return Err(io::Error::last_os_error());
    }
    // The second process uses it.
    Box::leak(watched);
    Ok(pid.unsigned_abs())
}

/// Ends the second process, and waits for it. Call it before `execve`, after which that process would keep the old
/// memory, the listeners and the journal's lock for ever.
///
/// # Errors
/// If `process` is not the result of [`start`].
pub fn stop(process: u32) -> io::Result<()> {
    crate::process::signals::kill(process)?;
    // It has no exit signal, so a plain `waitpid` would not find it.
    let all = WaitOptions::from_bits_retain(libc::__WALL.cast_unsigned());
    let process = Pid::from_raw(process.cast_signed());
    Ok(rustix::io::retry_on_intr(|| waitpid(process, all)).map(drop)?)
}

/// Runs `work` while this thread takes no signals. A process that it starts takes none at all, except for SIGKILL.
fn without_signals<T>(work: impl FnOnce() -> T) -> T {
    // SAFETY: all-zero is a valid set of signals.
    let (mut all, mut before): (libc::sigset_t, libc::sigset_t) = unsafe { std::mem::zeroed() };
    // SAFETY: writes one set.
    unsafe { libc::sigfillset(&raw mut all) };
    // SAFETY: reads one set and writes the other.
    unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, &raw const all, &raw mut before) };
    let result = work();
    // SAFETY: reads the set that was written above.
    unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, &raw const before, std::ptr::null_mut()) };
    result
}

/// The second process.
extern "C" fn end_connections(watched: *mut libc::c_void) -> libc::c_int {
    // SAFETY: `start` passes a `Watched` that it never changes or frees.
    let Watched { pidfd, client_ports } = unsafe { &*watched.cast::<Watched>() };
    // This process cannot log. If the call fails here, it also fails on the node's threads, which report it.
    let _ = lockstep_xdp::drop_bypass_capabilities(lockstep_xdp::Retain::Nothing);
    let mut watched = libc::pollfd { fd: pidfd.as_raw_fd(), events: libc::POLLIN, revents: 0 };
    let nothing = std::ptr::null::<libc::c_void>();
    let is_dead = await_death(&mut watched, |watched| {
        // SAFETY: one `pollfd` on this stack; no time limit and no signals.
        unsafe { libc::syscall(libc::SYS_ppoll, &raw mut *watched, 1, nothing, nothing, 0) }
    });
    if !is_dead {
        return 0;
    }
    end_in_order(client_ports, inspect, |descriptor| {
        // SAFETY: no memory is passed.
        unsafe { libc::shutdown(descriptor, libc::SHUT_RDWR) };
    });
    // This also unlocks the journal. The memory is freed when this process ends, which may take long.
    // SAFETY: the process that shared these descriptors is dead.
    unsafe { libc::syscall(libc::SYS_close_range, 0, libc::c_uint::MAX, 0) };
    0
}

/// Returns true once the first process is dead, and false if that cannot be determined, in which
/// case nothing may be closed. `wait` behaves as `ppoll` without a timeout.
fn await_death(watched: &mut libc::pollfd, mut wait: impl FnMut(&mut libc::pollfd) -> libc::c_long) -> bool {
    let mut failures = 0;
    // A return without an event is spurious.
    while watched.revents == 0 && failures < FAILURES_MAX {
        failures += u32::from(wait(watched) < 0);
    }
    watched.revents & libc::POLLIN != 0
}

/// Calls `end` for the internet sockets that are not on `client_ports`, and then for all internet sockets.
fn end_in_order(client_ports: &[u16], inspect: impl Fn(RawFd) -> Descriptor, mut end: impl FnMut(RawFd)) {
    for (skipped_ports, gap_max) in [(client_ports, PEER_GAP_MAX), (&[], GAP_MAX)] {
        let mut descriptor = 0;
        let mut gap = 0;
        while gap < gap_max {
            let found = inspect(descriptor);
            if matches!(found, Descriptor::Internet { local_port } if !skipped_ports.contains(&local_port)) {
                end(descriptor);
            }
            gap = if found == Descriptor::Unused { gap + 1 } else { 0 };
            descriptor += 1;
        }
    }
}

fn inspect(descriptor: RawFd) -> Descriptor {
    // The family and the port have the same offsets in IPv6, and the kernel truncates a longer address.
    let mut address =
        libc::sockaddr_in { sin_family: 0, sin_port: 0, sin_addr: libc::in_addr { s_addr: 0 }, sin_zero: [0; 8] };
    let mut length = size_of_val(&address) as libc::socklen_t;
    // SAFETY: the kernel writes at most `length` bytes, and the length.
    let result = unsafe { libc::getsockname(descriptor, (&raw mut address).cast(), &raw mut length) };
    if result == 0 && matches!(address.sin_family.into(), libc::AF_INET | libc::AF_INET6) {
        Descriptor::Internet { local_port: u16::from_be(address.sin_port) }
    } else if result != 0 && io::Error::last_os_error().raw_os_error() == Some(libc::EBADF) {
        Descriptor::Unused
    } else {
        Descriptor::Other
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};
    use std::os::unix::net::UnixDatagram;

    /// Regression: sockets were ended in the order of their descriptors. A peer that had connected after 1,000 clients
    /// detected the leader's death 20 ms late, and the election waited for it.
    #[test]
    fn peers_are_ended_before_clients() {
        const FAR: RawFd = 2_000;
        let table = |descriptor| match descriptor {
            0..3 => Descriptor::Other,
            3..1_003 => Descriptor::Internet { local_port: 9_001 },
            1_010 | FAR => Descriptor::Internet { local_port: 9_100 },
            _ => Descriptor::Unused,
        };
        let mut ended = Vec::new();
        end_in_order(&[9_001], table, |descriptor| ended.push(descriptor));
        assert_eq!(ended, Vec::from_iter([1_010].into_iter().chain(3..1_003).chain([1_010, FAR])));
    }

    #[test]
    fn only_internet_sockets_have_a_port() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let outgoing = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (accepted, peer) = listener.accept().unwrap();
        let local_port = listener.local_addr().unwrap().port();
        assert_eq!(inspect(accepted.as_raw_fd()), Descriptor::Internet { local_port });
        assert_eq!(inspect(outgoing.as_raw_fd()), Descriptor::Internet { local_port: peer.port() });
        assert_eq!(inspect(UnixDatagram::unbound().unwrap().as_raw_fd()), Descriptor::Other);
        assert_eq!(inspect(std::fs::File::open("/dev/null").unwrap().as_raw_fd()), Descriptor::Other);
        assert_eq!(inspect(RawFd::MAX), Descriptor::Unused);
    }

    /// Regression: the wait for the death of a venue returned without an event. The second process took this for the
    /// death, and closed all connections and files of a venue that was trading.
    #[test]
    fn only_an_event_means_that_the_process_is_dead() {
        let check = |returns: &[(libc::c_long, libc::c_short)], is_dead| {
            let mut watched = libc::pollfd { fd: 7, events: libc::POLLIN, revents: 0 };
            let mut calls = 0;
            let found = await_death(&mut watched, |watched| {
                let (result, events) = returns[calls.min(returns.len() - 1)];
                calls += 1;
                watched.revents = events;
                result
            });
            assert_eq!(found, is_dead, "{returns:?}");
            calls
        };
        let dead = (1, libc::POLLIN);
        assert_eq!(check(&[dead], true), 1);
        assert_eq!(check(&[(-1, 0), (0, 0), (-1, 0), dead], true), 4);
        // The descriptor is that of something else.
        assert_eq!(check(&[(1, libc::POLLNVAL)], false), 1);
        // The system allows no such call. It is not repeated for ever.
        assert_eq!(check(&[(-1, 0)], false), FAILURES_MAX as usize);
    }
}
