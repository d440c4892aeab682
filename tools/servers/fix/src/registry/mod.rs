//! The state directory. Several translators can share it: a user's files belong to the one that has their lock.
//!
//! ```text
//! USER.state     the checkpoint (`checkpoint`)
//! USER.journal   what has happened since; it also carries the lock (`store`)
//! reserve        disk space that is released when a write finds the disk full
//! ```
//! Every function here may wait for the disk.

mod checkpoint;
mod store;
#[cfg(test)]
mod tests;

pub use store::{Attach, Store};

use crate::session::SEQ_NUM_MAX;
use crate::time::Now;
use lockstep_wire::soup::User;
use prometheus_client::metrics::counter::Counter;
use rustix::fs::{FallocateFlags, fallocate};
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

const RESERVE_BYTES: u64 = 16 << 20;
const STATE: &str = "state";
const JOURNAL: &str = "journal";

#[derive(Clone, Debug)]
pub struct Registry(Arc<Directory>);

#[derive(Debug)]
struct Directory {
    path: PathBuf,
    /// Changes when the page cache is lost.
    boot_id: String,
    /// The users whose locks this process has.
    attached: AtomicUsize,
    is_closed: AtomicBool,
    write_failures: Counter,
}

/// What an operator wants to know about a user.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Summary {
    /// A translator has a connection of the user.
    pub is_attached: bool,
    /// Both are `None` if the client must reset its sequence numbers.
    pub next_inbound: Option<u64>,
    pub next_outbound: Option<u64>,
    pub open_orders: usize,
}

impl Registry {
    /// The directory is `state_file` with `.d` appended. If that file exists, release 0.2.0 has written it; it is
    /// imported and deleted.
    pub fn open(state_file: &Path) -> io::Result<Self> {
        Self::open_counting(state_file, Counter::default())
    }

    pub(crate) fn open_counting(state_file: &Path, write_failures: Counter) -> io::Result<Self> {
        let path = state_file.with_added_extension("d");
        // The directory is private, because it has every participant's orders.
        match DirBuilder::new().mode(0o700).create(&path) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            _ => File::open(path.join(".."))?.sync_all()?,
        }
        let this = Self(Arc::new(Directory {
            path,
            boot_id: fs::read_to_string("/proc/sys/kernel/random/boot_id")?,
            attached: AtomicUsize::new(0),
            is_closed: AtomicBool::new(false),
            write_failures,
        }));
        this.import(state_file)?;
        let reserve = create(&this.0.path.join("reserve"))?;
        if let Err(error) = fallocate(&reserve, FallocateFlags::empty(), 0, RESERVE_BYTES) {
            tracing::warn!("cannot reserve {RESERVE_BYTES} bytes in {}: {error}", this.0.path.display());
            reserve.set_len(0)?;
        }
        Ok(this)
    }

    /// Refuses further logons. Returns whether every user of this process has been saved.
    pub fn close(&self) -> bool {
        self.0.is_closed.store(true, Ordering::SeqCst);
        self.0.attached.load(Ordering::SeqCst) == 0
    }

    /// Every user that has logged on, sorted.
    pub fn users(&self) -> io::Result<Vec<String>> {
        let mut users = Vec::new();
        for entry in fs::read_dir(&self.0.path)? {
            if let Some((name, JOURNAL)) = entry?.file_name().to_string_lossy().rsplit_once('.') {
                users.push(name.replace(' ', "/"));
            }
        }
        users.sort();
        Ok(users)
    }

    /// Reads a user's state; `None` if the user has never logged on. Replays the journal, which can take a second.
    pub fn summary(&self, user: &str) -> io::Result<Option<Summary>> {
        let user = parse_user(user)?;
        let journal = match File::open(self.0.file(user, JOURNAL)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            journal => journal?,
        };
        let is_attached = journal.try_lock_shared().is_err();
        journal.unlock()?;
        let state = store::load(&self.0, user, &journal)?.state;
        let (next_inbound, next_outbound) = state.session.next_numbers().unzip();
        Ok(Some(Summary { is_attached, next_inbound, next_outbound, open_orders: state.orders.open_count() }))
    }

    /// Sets the next MsgSeqNum from and to the client. Fails with [`ErrorKind::WouldBlock`] while the user is
    /// connected.
    pub fn set_numbers(&self, user: &str, next_inbound: Option<u64>, next_outbound: Option<u64>) -> io::Result<()> {
        if let Some(number) =
            [next_inbound, next_outbound].into_iter().flatten().find(|it| !(1..=SEQ_NUM_MAX).contains(it))
        {
            let text = format!("a sequence number is {number}; give 1 to {SEQ_NUM_MAX}");
            return Err(io::Error::new(ErrorKind::InvalidInput, text));
        }
        let (mut store, mut state) = self.attach(parse_user(user)?)?.or_busy()?;
        state.session.set_numbers(next_inbound, next_outbound, Now::read());
        store.save(&state)
    }

    fn import(&self, state_file: &Path) -> io::Result<()> {
        let text = match fs::read(state_file) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            text => text?,
        };
        let states = checkpoint::decode_version_1(&text).ok_or_else(|| {
            io::Error::other(
                "it is damaged, or from an incompatible release. Remove it; clients must then reset their sequence numbers",
            )
        })?;
        for (user, state) in states {
            let (mut store, _) = self.attach(parse_user(&user)?)?.or_busy()?;
            store.save(&state)?;
        }
        fs::remove_file(state_file)?;
        File::open(self.0.path.join(".."))?.sync_all()
    }
}

impl Directory {
    /// A user name has no space, and a file name no slash.
    fn file(&self, user: User, extension: &str) -> PathBuf {
        self.path.join(format!("{}.{extension}", String::from_utf8_lossy(user.as_bytes()).replace('/', " ")))
    }

    /// Runs a write. If the disk is full, it releases the reserve and runs it again.
    fn write<T>(&self, mut write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let error = match write() {
            Ok(result) => return Ok(result),
            Err(error) => error,
        };
        self.write_failures.inc();
        tracing::error!("cannot write to {} (`state_file`): {error}", self.path.display());
        if !matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) {
            return Err(error);
        }
        create(&self.path.join("reserve"))?.set_len(0)?;
        write()
    }
}

/// Opens a private file, and keeps its contents.
fn create(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)
}

fn parse_user(user: &str) -> io::Result<User> {
    User::new(user).map_err(|error| io::Error::new(ErrorKind::InvalidInput, format!("the user {user:?} {error}")))
}
