//! Sends notifications to the service manager (sd_notify(3)).
//!
//! `sd_notify::notify` opens a socket for each message and blocks while the manager's queue is full. A manager that
//! does not read would then stop the heartbeat and the shutdown, and a lack of descriptors would starve the watchdog.

use sd_notify::NotifyState;
use std::ffi::OsStr;
use std::io::{self, Write};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

#[derive(Debug)]
pub struct Notifier {
    /// Not connected, because the manager may bind its address anew.
    socket: UnixDatagram,
    address: SocketAddr,
    message: Vec<u8>,
    has_failed: bool,
}

impl Notifier {
    /// `address` is the value of `NOTIFY_SOCKET`: a path, or `@` and an abstract name.
    pub fn new(address: &OsStr) -> io::Result<Self> {
        let address = match address.as_bytes().strip_prefix(b"@") {
            Some(name) => SocketAddr::from_abstract_name(name)?,
            None => SocketAddr::from_pathname(address)?,
        };
        let socket = UnixDatagram::unbound()?;
        socket.set_nonblocking(true)?;
        Ok(Self { socket, address, message: Vec::new(), has_failed: false })
    }

    /// Returns whether the message was sent. It never blocks, and logs the first of consecutive failures.
    pub fn send(&mut self, state: &NotifyState<'_>) -> bool {
        self.message.clear();
        let result =
            writeln!(self.message, "{state}").and_then(|()| self.socket.send_to_addr(&self.message, &self.address));
        let had_failed = std::mem::replace(&mut self.has_failed, result.is_err());
        if let Some(error) = result.err().filter(|_| !had_failed) {
            tracing::warn!(%error, "cannot notify the service manager at NOTIFY_SOCKET");
        }
        !self.has_failed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: the send blocked, so a node that traded had no heartbeat, was not ready, and ignored SIGTERM.
    #[test]
    fn a_manager_that_does_not_read_blocks_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("notify").display().to_string();
        for address in [format!("@{path}"), path] {
            let mut notifier = Notifier::new(address.as_ref()).unwrap();
            let manager = UnixDatagram::bind_addr(&notifier.address).unwrap();
            let mut queued = 0;
            while notifier.send(&NotifyState::Watchdog) {
                queued += 1;
            }
            let mut bytes = [0; 64];
            for _ in 0..queued {
                manager.recv(&mut bytes).unwrap();
            }
            assert!(notifier.send(&NotifyState::Ready));
            let length = manager.recv(&mut bytes).unwrap();
            assert_eq!(&bytes[..length], b"READY=1\n");
        }
    }
}
