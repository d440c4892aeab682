//! The state of every user that has logged on, and the file that carries it across a clean restart.
//!
//! ```text
//! lockstep-fix-state 1 CRC-32C-of-the-rest-in-hex \n  JSON: { "USER": [owner, state], ... }
//! ```
//! **Invariant:** the file exists only while no translator runs. After a crash it would be stale, and would repeat reports and
//! sequence numbers.

use crate::bridge::UserState;
use crate::time::Now;
use lockstep_wire::soup::{Login, User};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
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
    owner: Owner,
    /// `None` while a connection has it.
    state: Option<UserState>,
}

/// A fingerprint of the password with which a state was built. A user name can move to another firm's session, and OUCH does not
/// identify the session. The hash is short, so that it fits many passwords and is of little use for finding the real one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Owner {
    salt: u64,
    hash: [u8; 4],
}

impl Owner {
    fn new(login: &Login, salt: u64) -> Self {
        let hash = Sha256::new().chain_update(salt.to_be_bytes()).chain_update(login.password.as_bytes()).finalize();
        Self { salt, hash: [hash[0], hash[1], hash[2], hash[3]] }
    }

    fn is(self, login: &Login) -> bool {
        self == Self::new(login, self.salt)
    }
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
        let entries =
            states.into_iter().map(|(user, (owner, state))| (user, Entry { version: 0, owner, state: Some(state) }));
        Ok(Self(Mutex::new(Users { entries: entries.collect(), is_closed: false })))
    }

    /// Reads the state that [`Self::claim`] would return, and returns its version too. `None` if a connection has it.
    pub fn inspect<T>(&self, login: &Login, read: impl FnOnce(&UserState) -> T) -> Option<(u64, T)> {
        let (users, empty) = (self.lock(), UserState::default());
        let Some(entry) = users.entries.get(&name(login.user)) else { return Some((0, read(&empty))) };
        let state = entry.state.as_ref()?;
        Some((entry.version, read(if entry.owner.is(login) { state } else { &empty })))
    }

    /// Takes a user's state, unless another connection has claimed it since it had this version. The venue must have accepted the
    /// login, because a state that was built with another password is discarded.
    pub fn claim(&self, login: &Login, version: u64) -> Option<UserState> {
        let mut users = self.lock();
        if users.is_closed {
            return None;
        }
        let owner = Owner::new(login, Now::read().unix_ns);
        let empty = Entry { version: 0, owner, state: Some(UserState::default()) };
        let entry = users.entries.entry(name(login.user)).or_insert(empty);
        let state = entry.state.take_if(|_| entry.version == version)?;
        entry.version += 1;
        let previous = std::mem::replace(&mut entry.owner, owner);
        Some(if previous.is(login) { state } else { UserState::default() })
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
        let states =
            users.entries.iter().filter_map(|(user, entry)| Some((user, (entry.owner, entry.state.as_ref()?))));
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

fn decode(text: &[u8]) -> Option<BTreeMap<String, (Owner, UserState)>> {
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

    const POSITION: Position = Position::At { session: *b"  20260105", number: 7, is_closed: true };

    fn login(password: &str) -> Login {
        Login::new("alfa", password, 0).unwrap()
    }

    fn store(registry: &Registry) {
        let mut state = registry.claim(&login("old"), 0).unwrap();
        state.position = POSITION;
        registry.release(login("old").user, state);
    }

    fn position(registry: &Registry, password: &str) -> Position {
        registry.inspect(&login(password), |state| state.position).unwrap().1
    }

    #[test]
    fn only_one_of_two_concurrent_logons_gets_the_state() {
        let (registry, login) = (Registry::default(), &login("old"));
        let (version, ()) = registry.inspect(login, |_| {}).unwrap();
        assert!(registry.lock().entries.is_empty(), "an unauthenticated peer leaves no entry");
        let state = registry.claim(login, version).unwrap();
        assert!(registry.inspect(login, |_| {}).is_none() && registry.claim(login, version).is_none());
        registry.release(login.user, state);
        assert!(registry.claim(login, version).is_none(), "its login was for an older position");
        assert!(registry.claim(login, version + 1).is_some());
        assert!(!registry.close());
    }

    /// After a rename, another firm that was given the user name got the previous holder's reports and orders.
    #[test]
    fn state_belongs_to_the_password_with_which_it_was_built() {
        let registry = Registry::default();
        store(&registry);
        assert_eq!([position(&registry, "new"), position(&registry, "OLD")], [Position::Unknown, POSITION]);
        let mut state = registry.claim(&login("new"), 1).unwrap();
        assert_eq!(state.position, Position::Unknown);
        state.position = POSITION;
        registry.release(login("new").user, state);
        assert_eq!([position(&registry, "new"), position(&registry, "old")], [POSITION, Position::Unknown]);
    }

    #[test]
    fn state_file_is_read_once_and_a_damaged_one_is_kept() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state");
        let registry = Registry::take_file(&path).unwrap();
        store(&registry);
        registry.save(&path).unwrap();
        let saved = fs::read_to_string(&path).unwrap();
        assert_eq!(position(&Registry::take_file(&path).unwrap(), "old"), POSITION);
        assert_eq!(position(&Registry::take_file(&path).unwrap(), "old"), Position::Unknown);

        fs::write(&path, saved.replace("true", "false")).unwrap();
        assert!(Registry::take_file(&path).unwrap_err().to_string().contains("damaged"));
        assert!(path.exists());
    }
}
