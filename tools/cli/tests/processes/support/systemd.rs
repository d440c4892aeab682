//! A fake service manager.

use crate::support::process::binary;
use crate::support::wait::TIMEOUT;
use crate::venue::VenueDir;
use lockstep_venue_runner::process::VenueProcess;
use std::os::unix::net::UnixDatagram;
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};
use std::time::Instant;
use tempfile::TempDir;

pub const FEED: &str = "WATCHDOG=1";

/// Receives the notifications of one process. A thread drains the socket, because a full one drops notifications.
pub struct Manager {
    pub directory: TempDir,
    pub lines: Receiver<String>,
}

impl Manager {
    pub fn new() -> Self {
        let directory = tempfile::tempdir().expect("temporary directory");
        let socket = UnixDatagram::bind(directory.path().join("notify")).expect("a socket");
        socket.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            let mut bytes = [0; 1024];
            loop {
                match socket.recv(&mut bytes) {
                    Ok(length) => {
                        let line = String::from_utf8_lossy(&bytes[..length]);
                        let _ = sender.send(line.trim_end().to_owned());
                    }
                    Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                    Err(_) => return,
                }
            }
        });
        Self { directory, lines }
    }

    pub fn command(&self) -> Command {
        let mut command = Command::new(binary());
        command.env("NOTIFY_SOCKET", self.directory.path().join("notify"));
        command.env("WATCHDOG_USEC", "400000").env_remove("WATCHDOG_PID");
        command
    }

    pub fn serve(&self, directory: &VenueDir) -> VenueProcess {
        directory.spawn_command(self.command(), &[]).expect("a process")
    }

    /// Waits for a notification, and returns those before it.
    #[track_caller]
    pub fn expect(&self, wanted: &str) -> Vec<String> {
        let mut before = Vec::new();
        let until = Instant::now() + TIMEOUT;
        loop {
            match self.lines.recv_timeout(until.saturating_duration_since(Instant::now())) {
                Ok(line) if line == wanted => return before,
                Ok(line) => before.push(line),
                Err(_) => panic!("no {wanted}, but {before:?}"),
            }
        }
    }

    /// Waits for ten timeouts' worth of feeds.
    #[track_caller]
    pub fn expect_feeds(&self) {
        (0..40).for_each(|_| drop(self.expect(FEED)));
    }
}
