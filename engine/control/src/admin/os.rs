//! System calls for the admin socket that the standard library does not offer: who the peer is, and waiting for several
//! sockets.

use lockstep_api::config::Peer;
use lockstep_net::sockopt;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::io;
use std::os::unix::net::UnixStream;

/// Highest number of supplementary groups that are read. For a user in more groups, none of them counts.
const GROUPS_MAX: usize = 256;

/// The effective user of this process.
pub fn own_uid() -> u32 {
    rustix::process::geteuid().as_raw()
}

/// The process, user and groups at the other end, as the kernel recorded them when the connection was made.
pub fn peer_of(stream: &UnixStream) -> io::Result<Peer> {
    // Not `rustix::net::sockopt::socket_peercred`: its pid cannot be 0, which is that of a peer in another PID namespace.
    let mut credentials = [0; 3];
    if sockopt::read(
        stream,
        libc::SOL_SOCKET,
        libc::SO_PEERCRED,
        &mut credentials,
    )? != credentials.len()
    {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let [pid, uid, gid] = credentials;
    let mut gids = peer_groups(stream);
    gids.push(gid);
    Ok(Peer {
        pid: pid.cast_signed(),
        uid,
        gids,
    })
}

/// Supplementary groups. Empty if the kernel does not report them (before Linux 4.13) or if there are too many.
fn peer_groups(stream: &UnixStream) -> Vec<u32> {
    let mut groups = [0; GROUPS_MAX];
    let count = sockopt::read(stream, libc::SOL_SOCKET, libc::SO_PEERGROUPS, &mut groups);
    groups[..count.unwrap_or(0)].to_vec()
}

/// Returns whether the peer has closed its connection completely. A peer that has only stopped sending still waits for
/// an answer.
pub fn has_hung_up(stream: &UnixStream) -> bool {
    let mut polled = [PollFd::new(stream, PollFlags::empty())];
    poll(&mut polled, Some(&Timespec::default())).is_ok()
        && polled[0]
            .revents()
            .intersects(PollFlags::HUP | PollFlags::ERR)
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
