//! System calls for the admin socket that the standard library lacks: peer credentials and hang-up
//! detection.

use lockstep_config::Peer;
use lockstep_net::kernel::sockopt;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::io;
use std::os::unix::net::UnixStream;

/// Limit of supplementary Unix groups that are read. If a user has more, all are ignored.
const GROUPS_MAX: usize = 256;

/// The effective user of this process.
pub fn own_uid() -> u32 {
    rustix::process::geteuid().as_raw()
}

/// The process, user and groups at the other end, as the kernel recorded them when the connection was made.
pub fn peer_of(stream: &UnixStream) -> io::Result<Peer> {
    // Not `rustix::net::sockopt::socket_peercred`: its pid cannot be 0, which is that of a peer in another PID
    // namespace.
    let mut credentials = [0; 3];
    if sockopt::read(stream, libc::SOL_SOCKET, libc::SO_PEERCRED, &mut credentials)? != credentials.len() {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let [pid, uid, gid] = credentials;
    let mut gids = peer_groups(stream);
    gids.push(gid);
    Ok(Peer { pid: pid.cast_signed(), uid, gids })
}

/// Supplementary groups. Empty if the kernel does not report them (before Linux 4.13) or if there are too many.
fn peer_groups(stream: &UnixStream) -> Vec<u32> {
    let mut groups = [0; GROUPS_MAX];
    let count = sockopt::read(stream, libc::SOL_SOCKET, libc::SO_PEERGROUPS, &mut groups);
    groups[..count.unwrap_or(0)].to_vec()
}

/// Returns whether the peer has closed its connection completely. A peer that has only shut down
/// writing still expects a response.
pub fn has_hung_up(stream: &UnixStream) -> bool {
    let mut polled = [PollFd::new(stream, PollFlags::empty())];
    poll(&mut polled, Some(&Timespec::default())).is_ok()
        && polled[0].revents().intersects(PollFlags::HUP | PollFlags::ERR)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_peer_credentials() {
        let (ours, theirs) = UnixStream::pair().unwrap();
        let peer = peer_of(&ours).unwrap();
        assert_eq!(peer.uid, own_uid());
        assert_eq!(peer.pid as u32, std::process::id());
        assert!(!peer.gids.is_empty());
        drop(theirs);
    }

    #[test]
    fn half_close_is_not_a_hang_up() {
        let (ours, theirs) = UnixStream::pair().unwrap();
        theirs.shutdown(std::net::Shutdown::Write).unwrap();
        assert!(!has_hung_up(&ours));
        drop(theirs);
        assert!(has_hung_up(&ours));
    }
}
