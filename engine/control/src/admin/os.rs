//! System calls for the admin socket that the standard library does not offer: who the peer is, and waiting for several
//! sockets.
#![allow(unsafe_code)]

use lockstep_api::config::Peer;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;

/// Highest number of supplementary groups that are read. For a user in more groups, none of them counts.
const GROUPS_MAX: usize = 256;

/// The effective user of this process.
pub fn own_uid() -> u32 {
    // SAFETY: geteuid has no preconditions and cannot fail.
    unsafe { libc::geteuid() }
}

/// The process, user and groups at the other end, as the kernel recorded them when the connection was made.
pub fn peer_of(stream: &UnixStream) -> io::Result<Peer> {
    let mut credentials = libc::ucred {
        pid: 0,
        uid: u32::MAX,
        gid: u32::MAX,
    };
    let mut length = size_of::<libc::ucred>() as libc::socklen_t;
    // SAFETY: the value is a ucred and `length` is its size; the kernel writes at most that.
    let result = unsafe {
        libc::getsockopt(
            stream.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_PEERCRED,
            (&raw mut credentials).cast(),
            &mut length,
        )
    };
    if result != 0 || length as usize != size_of::<libc::ucred>() {
        return Err(io::Error::last_os_error());
    }
    let mut gids = peer_groups(stream);
    gids.push(credentials.gid);
    Ok(Peer {
        pid: credentials.pid,
        uid: credentials.uid,
        gids,
    })
}

/// Supplementary groups. Empty if the kernel does not report them (before Linux 4.13) or if there are too many.
fn peer_groups(stream: &UnixStream) -> Vec<u32> {
    let mut groups = [0u32; GROUPS_MAX];
    let mut length = size_of_val(&groups) as libc::socklen_t;
    // SAFETY: the value is an array of gid_t and `length` its size in bytes; the kernel writes at most that.
    let result = unsafe {
        libc::getsockopt(
            stream.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_PEERGROUPS,
            groups.as_mut_ptr().cast(),
            &mut length,
        )
    };
    if result != 0 {
        return Vec::new();
    }
    let count = (length as usize / size_of::<u32>()).min(GROUPS_MAX);
    groups[..count].to_vec()
}

/// Returns whether the peer has closed its connection completely. A peer that has only stopped sending still waits for
/// an answer.
pub fn has_hung_up(stream: &UnixStream) -> bool {
    let mut polled = libc::pollfd {
        fd: stream.as_raw_fd(),
        events: 0,
        revents: 0,
    };
    // SAFETY: the pointer is to one pollfd that lives through the call.
    let ready = unsafe { libc::poll(&raw mut polled, 1, 0) };
    ready > 0 && polled.revents & (libc::POLLHUP | libc::POLLERR) != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_peer_is_who_connected() {
        let (ours, theirs) = UnixStream::pair().unwrap();
        let peer = peer_of(&ours).unwrap();
        assert_eq!(peer.uid, own_uid());
        assert_eq!(peer.pid as u32, std::process::id());
        assert!(!peer.gids.is_empty());
        drop(theirs);
    }

    #[test]
    fn a_peer_that_only_stopped_sending_has_not_disconnected() {
        let (ours, theirs) = UnixStream::pair().unwrap();
        theirs.shutdown(std::net::Shutdown::Write).unwrap();
        assert!(!has_hung_up(&ours));
        drop(theirs);
        assert!(has_hung_up(&ours));
    }
}
