//! Keeps the hub's latest checkpoint in a file. An older checkpoint is as correct as a new one, and only costs a longer
//! replay.

use crate::checkpoint::Checkpoint;
use crate::hub::SharedHub;
use crate::limits::Now;
use lockstep_client::feed::Start;
use lockstep_server_common::state_file;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};

const SAVE_INTERVAL_NS: u64 = 300_000_000_000;

#[derive(Debug)]
pub struct StateFile {
    path: PathBuf,
    hub: SharedHub,
    next_save_ns: u64,
    /// A slow disk must not delay the feed.
    writer: Option<JoinHandle<()>>,
}

impl StateFile {
    /// Restores a new hub if the file exists, and checks that it can be replaced. Returns where the subscription must
    /// begin.
    pub fn open(path: &Path, hub: &SharedHub) -> io::Result<(Self, Start)> {
        let start = match fs::read(path) {
            Ok(bytes) => Checkpoint::decode(&bytes)
                .and_then(|checkpoint| hub.lock().restore(checkpoint, Now::read()))
                .map_err(|error| io::Error::other(format!("{error}; remove it to start without candles")))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Start::Snapshot,
            Err(error) => return Err(error),
        };
        let _lock = lock(path)?;
        let probe = path.with_added_extension("new");
        File::create(&probe).and_then(|_| fs::remove_file(&probe))?;
        Ok((Self { path: path.to_owned(), hub: hub.clone(), next_save_ns: 0, writer: None }, start))
    }

    /// Begins to save a checkpoint, if one is due and the hub has one. Call it in each duty cycle.
    pub fn poll(&mut self) {
        let now = Now::read();
        if now.monotonic_ns < self.next_save_ns || self.writer.as_ref().is_some_and(|it| !it.is_finished()) {
            return;
        }
        let Some(checkpoint) = self.hub.lock().checkpoint(now) else {
            return;
        };
        self.next_save_ns = now.monotonic_ns + SAVE_INTERVAL_NS;
        let path = self.path.clone();
        let writer = thread::Builder::new().name("state_file".to_owned()).spawn(move || save(&path, &checkpoint));
        self.writer =
            writer.inspect_err(|error| tracing::warn!("cannot start a thread for the state file: {error}")).ok();
    }

    /// Saves a last checkpoint, if the hub has one.
    pub fn close(self) {
        if let Some(writer) = self.writer {
            writer.join().expect("a panic ends the process");
        }
        let checkpoint = self.hub.lock().checkpoint(Now::read());
        if let Some(checkpoint) = checkpoint {
            save(&self.path, &checkpoint);
        }
    }
}

/// Waits until no other process writes the temporary file. During an upgrade, the old process may still be saving.
fn lock(path: &Path) -> io::Result<File> {
    let file = File::create(path.with_added_extension("lock"))?;
    file.lock()?;
    Ok(file)
}

fn save(path: &Path, checkpoint: &Checkpoint) {
    if let Err(error) = lock(path).and_then(|_lock| state_file::replace(path, &checkpoint.encode(), 0o666)) {
        tracing::warn!("cannot save {} (--state-file), so it keeps its previous checkpoint: {error}", path.display());
    }
}
