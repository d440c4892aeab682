//! The state of every user that has logged on, and the file that carries it across a clean restart.
//!
//! ```text
//! lockstep-fix-state 1 CRC-32C-of-the-rest-in-hex \n  JSON: { "USER": state, ... }
//! ```
//! **Invariant:** the file exists only while no translator runs. After a crash it would be stale, and would repeat reports and
//! sequence numbers.

use crate::bridge::UserState;
use lockstep_wire::soup::User;
use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::{Mutex, MutexGuard};

const FORMAT: &str = "lockstep-fix-state 1";

#[derive(Debug, Default)]
pub struct Registry(Mutex<Users>);

#[derive(Debug, Default)]
struct Users {
    /// Has only authenticated users, so the venue's `sessions_max` limits it.
    entries: BTreeMap<String, Entry>,
    is_closed: bool,
}

#[derive(Debug)]
struct Entry {
    /// Counts claims.
    version: u64,
    /// `None` while a connection has it.
    state: Option<UserState>,
}

fn name(user: User) -> String {
    String::from_utf8_lossy(user.as_bytes()).into_owned()
}

impl Registry {
    /// Reads the state file if it exists, and deletes it.
    pub fn take_file(path: &Path) -> io::Result<Self> {
        // A directory that is not writable must fail now, not at the stop.
        let temporary = path.with_added_extension("new");
        File::create(&temporary).and_then(|_| fs::remove_file(&temporary))?;
        let text = match fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            text => text?,
        };
        let states = decode(&text).ok_or_else(|| {
            io::Error::other(
                "it is damaged, or from an incompatible release. Remove it; clients must then reset their sequence numbers",
            )
        })?;
        fs::remove_file(path)?;
        sync_directory(path)?;
        let entries = states.into_iter().map(|(user, state)| (user, Entry { version: 0, state: Some(state) }));
        Ok(Self(Mutex::new(Users { entries: entries.collect(), is_closed: false })))
    }

    /// Reads a user's state, and returns its version too. `None` if a connection has it.
    pub fn inspect<T>(&self, user: User, read: impl FnOnce(&UserState) -> T) -> Option<(u64, T)> {
        match self.lock().entries.get(&name(user)) {
            Some(entry) => Some((entry.version, read(entry.state.as_ref()?))),
            None => Some((0, read(&UserState::default()))),
        }
    }

    /// Takes a user's state, unless another connection has claimed it since it had this version.
    pub fn claim(&self, user: User, version: u64) -> Option<UserState> {
        let mut users = self.lock();
        if users.is_closed {
            return None;
        }
        let entry = users.entries.entry(name(user)).or_insert(Entry { version: 0, state: Some(UserState::default()) });
        let state = entry.state.take_if(|_| entry.version == version)?;
        entry.version += 1;
        Some(state)
    }

    pub fn release(&self, user: User, state: UserState) {
        self.lock().entries.get_mut(&name(user)).expect("it was claimed").state = Some(state);
    }

    /// Refuses further claims. Returns whether every state has been released.
    pub fn close(&self) -> bool {
        let mut users = self.lock();
        users.is_closed = true;
        users.entries.values().all(|entry| entry.state.is_some())
    }

    pub fn save(&self, path: &Path) -> io::Result<()> {
        let users = self.lock();
        let states = users.entries.iter().filter_map(|(user, entry)| Some((user, entry.state.as_ref()?)));
        let json = serde_json::to_vec(&BTreeMap::from_iter(states))?;
        let temporary = path.with_added_extension("new");
        // It has every participant's orders.
        let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
        writeln!(file, "{}", first_line(&json))?;
        file.write_all(&json)?;
        file.sync_all()?;
        fs::rename(temporary, path)?;
        sync_directory(path)
    }

    fn lock(&self) -> MutexGuard<'_, Users> {
        self.0.lock().expect("a panic ends the process")
    }
}

fn first_line(json: &[u8]) -> String {
    format!("{FORMAT} {:08x}", crc32c::crc32c(json))
}

fn decode(text: &[u8]) -> Option<BTreeMap<String, UserState>> {
    let (line, json) = text.split_at(text.iter().position(|byte| *byte == b'\n')? + 1);
    (line.trim_ascii_end() == first_line(json).as_bytes()).then(|| serde_json::from_slice(json).ok())?
}

fn sync_directory(file: &Path) -> io::Result<()> {
    File::open(file.with_file_name("."))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bridge::Position;

    fn user() -> User {
        User::new("alfa").unwrap()
    }

    #[test]
    fn only_one_of_two_concurrent_logons_gets_the_state() {
        let registry = Registry::default();
        let (version, ()) = registry.inspect(user(), |_| {}).unwrap();
        assert!(registry.lock().entries.is_empty(), "an unauthenticated peer leaves no entry");
        let state = registry.claim(user(), version).unwrap();
        assert!(registry.inspect(user(), |_| {}).is_none() && registry.claim(user(), version).is_none());
        registry.release(user(), state);
        assert!(registry.claim(user(), version).is_none(), "its login was for an older position");
        assert!(registry.claim(user(), version + 1).is_some());
        assert!(!registry.close());
    }

    #[test]
    fn state_file_is_read_once_and_a_damaged_one_is_kept() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state");
        let position = |registry: Registry| registry.inspect(user(), |state| state.position).unwrap().1;
        let registry = Registry::take_file(&path).unwrap();
        let mut state = registry.claim(user(), 0).unwrap();
        state.position = Position::Ended;
        registry.release(user(), state);
        registry.save(&path).unwrap();
        let saved = fs::read_to_string(&path).unwrap();
        assert_eq!(position(Registry::take_file(&path).unwrap()), Position::Ended);
        assert_eq!(position(Registry::take_file(&path).unwrap()), Position::Unknown);

        fs::write(&path, saved.replace("Ended", "Unknown")).unwrap();
        assert!(Registry::take_file(&path).unwrap_err().to_string().contains("damaged"));
        assert!(path.exists());
    }
}
