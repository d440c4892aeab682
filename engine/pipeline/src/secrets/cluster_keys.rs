//! The cluster keys: the secrets with which nodes authenticate each other.
//!
//! A node accepts the key in `cluster.key_file` and, during a rotation, the one in a file of the same name with the
//! suffix `.new`. [`KeyWatcher`] reads both again while the node runs.

use lockstep_journal::seal::SealKey;
use lockstep_runtime::agent::Now;
use lockstep_runtime::worker::{Wake, Worker};
use std::fmt;
use std::io::{self, ErrorKind, Read};
use std::num::NonZeroU64;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use thiserror::Error;
use zeroize::Zeroizing;

/// The number of keys that a node accepts at one time.
pub const KEYS_MAX: usize = 2;
/// A recorded handshake lets an attacker test guesses of the key offline. That is infeasible with 32 random bytes.
const KEY_LENGTH_MIN: usize = 32;
const KEY_LENGTH_MAX: usize = 4096;
pub(crate) const WATCH_PERIOD: Duration = Duration::from_millis(500);
const CREATE: &str = "create it once with `(umask 077; head -c 32 /dev/urandom > FILE)`, and copy it to all nodes";

/// Names a key without revealing it. It is printed like the first 16 digits of `sha256sum FILE`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fingerprint(pub NonZeroU64);

/// The fingerprints of a [`Keyring`], in its order.
pub type Fingerprints = [Option<Fingerprint>; KEYS_MAX];

impl Fingerprint {
    pub fn of(key: &SealKey) -> Self {
        Self(NonZeroU64::new(key.id()).expect("no key has the id 0"))
    }

    /// Decodes a number from the wire, where 0 means no key.
    pub fn decode(number: u64) -> Option<Self> {
        NonZeroU64::new(number).map(Self)
    }

    pub fn encode(fingerprint: Option<Self>) -> u64 {
        fingerprint.map_or(0, |fingerprint| fingerprint.0.get())
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0.get().swap_bytes())
    }
}

/// The keys that a node accepts.
#[derive(Clone, Debug)]
pub struct Keyring {
    pub current: SealKey,
    /// The key that is about to replace `current`.
    pub new: Option<SealKey>,
}

impl Keyring {
    /// The keys, the preferred one first.
    pub fn iter(&self) -> impl Iterator<Item = &SealKey> {
        self.new.iter().chain([&self.current])
    }

    pub fn fingerprints(&self) -> Fingerprints {
        let mut keys = self.iter().map(Fingerprint::of);
        std::array::from_fn(|_| keys.next())
    }

    pub fn find(&self, fingerprint: Fingerprint) -> Option<&SealKey> {
        self.iter().find(|key| Fingerprint::of(key) == fingerprint)
    }

    /// Replaces each key by one that is derived from it.
    pub fn map(&self, derive: impl Fn(&SealKey) -> SealKey) -> Self {
        Self { current: derive(&self.current), new: self.new.as_ref().map(derive) }
    }

    fn read(path: &Path) -> Result<Self, KeyFileError> {
        let mut new_path = path.as_os_str().to_owned();
        new_path.push(".new");
        // In this order, a rename of the new key between the two reads cannot hide it.
        let new = match read_key(Path::new(&new_path)) {
            Err(KeyFileError { problem: KeyProblem::Read(error), .. }) if error.kind() == ErrorKind::NotFound => None,
            new => Some(new?),
        };
        let current = read_key(path)?;
        let new = new.filter(|new| new.id() != current.id());
        Ok(Self { current, new })
    }
}

/// Why a cluster key cannot be used.
#[derive(Debug, Error)]
#[error("cluster.key_file: {} {problem}; {}", path.display(), problem.remedy(CREATE))]
pub struct KeyFileError {
    pub path: PathBuf,
    pub problem: KeyProblem,
}

/// What is wrong with a key file. It follows the file's name in a message.
#[derive(Debug, Error)]
pub enum KeyProblem {
    #[error("cannot be read: {0}")]
    Read(io::Error),
    #[error("has {0} bytes, but a key needs {KEY_LENGTH_MIN} random bytes")]
    Short(usize),
    #[error("has more than {KEY_LENGTH_MAX} bytes")]
    Long,
    #[error("has mode {0:04o}, which gives all users access")]
    Exposed(u32),
}

impl KeyProblem {
    /// `create` is the remedy if the file holds no key.
    pub(crate) fn remedy(&self, create: &'static str) -> &'static str {
        match self {
            Self::Exposed(_) => {
                "run `chmod o= FILE` (for a Kubernetes secret, set `defaultMode: 0440` and `fsGroup`), and replace the key if \
                 another user may have read it"
            }
            _ => create,
        }
    }
}

fn read_key(path: &Path) -> Result<SealKey, KeyFileError> {
    read_key_file(path).map_err(|problem| KeyFileError { path: path.to_owned(), problem })
}

pub(crate) fn read_key_file(path: &Path) -> Result<SealKey, KeyProblem> {
    let (key, exposed) = read_key_file_of_any_mode(path)?;
    exposed.map_or(Ok(key), Err)
}

/// Returns [`KeyProblem::Exposed`] beside the key.
#[expect(clippy::disallowed_methods, reason = "the key file is not part of the node's data")]
pub(crate) fn read_key_file_of_any_mode(path: &Path) -> Result<(SealKey, Option<KeyProblem>), KeyProblem> {
    // Sized for the longest read, because a reallocation would leave a copy of the key.
    let mut bytes = Zeroizing::new(Vec::with_capacity(2 * KEY_LENGTH_MAX));
    let file = std::fs::File::open(path).map_err(KeyProblem::Read)?;
    let mode = file.metadata().map_err(KeyProblem::Read)?.mode() & 0o777;
    let read = file.take(KEY_LENGTH_MAX as u64 + 1).read_to_end(&mut bytes);
    match read.map_err(KeyProblem::Read)? {
        length @ ..KEY_LENGTH_MIN => Err(KeyProblem::Short(length)),
        ..=KEY_LENGTH_MAX => {
            let key = SealKey::new(&bytes).expect("the length was checked");
            // The group may have access: the package, systemd credentials and Kubernetes secrets rely on that.
            Ok((key, (mode & 0o007 != 0).then_some(KeyProblem::Exposed(mode))))
        }
        _ => Err(KeyProblem::Long),
    }
}

/// A node's keyring, shared by its threads. Clones see the same keys.
#[derive(Clone, Debug)]
pub struct ClusterKeys(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    keyring: Mutex<Keyring>,
    version: AtomicU64,
    /// `None`: the keys change only by [`ClusterKeys::set`].
    file: Option<PathBuf>,
}

impl ClusterKeys {
    /// A key without a file, for tests and the simulator.
    pub fn new(current: SealKey) -> Self {
        Self::with(Keyring { current, new: None }, None)
    }

    /// Reads the keys of `cluster.key_file`.
    pub fn read(path: &Path) -> Result<Self, KeyFileError> {
        Ok(Self::with(Keyring::read(path)?, Some(path.to_owned())))
    }

    fn with(keyring: Keyring, file: Option<PathBuf>) -> Self {
        Self(Arc::new(Shared { keyring: Mutex::new(keyring), version: AtomicU64::new(0), file }))
    }

    fn lock(&self) -> MutexGuard<'_, Keyring> {
        let keyring = self.0.keyring.lock();
        keyring.unwrap_or_else(PoisonError::into_inner)
    }

    pub fn keyring(&self) -> Keyring {
        self.lock().clone()
    }

    /// The key in `cluster.key_file`.
    pub fn current(&self) -> SealKey {
        self.lock().current.clone()
    }

    /// A number that rises when the keys change. Reading it takes no lock.
    pub fn version(&self) -> u64 {
        self.0.version.load(Ordering::Acquire)
    }

    pub fn set(&self, keyring: Keyring) {
        let mut known = self.lock();
        if known.fingerprints() == keyring.fingerprints() {
            return;
        }
        let key = Fingerprint::of(&keyring.current);
        let new = keyring.new.as_ref().map(Fingerprint::of);
        *known = keyring;
        drop(known);
        self.0.version.fetch_add(1, Ordering::Release);
        tracing::info!(
            %key,
            new_key = new.map(tracing::field::display),
            "cluster: the keys have changed"
        );
    }

    /// Reads the files again. After an error the keys are unchanged.
    pub fn reload(&self) -> Result<(), KeyFileError> {
        if let Some(path) = &self.0.file {
            self.set(Keyring::read(path)?);
        }
        Ok(())
    }

    /// The worker that calls [`Self::reload`]; `None` if there is no file.
    pub fn watcher(&self) -> Option<KeyWatcher> {
        self.0.file.is_some().then(|| KeyWatcher { keys: self.clone(), error: None, due_ns: 0 })
    }
}

/// Reloads the key files periodically.
#[derive(Debug)]
pub struct KeyWatcher {
    keys: ClusterKeys,
    /// The last error, which is logged only once.
    error: Option<String>,
    due_ns: u64,
}

impl Worker for KeyWatcher {
    fn name(&self) -> &'static str {
        "keys"
    }

    fn do_work(&mut self, now: Now) -> Wake {
        if now.monotonic_ns >= self.due_ns {
            self.due_ns = now.monotonic_ns + WATCH_PERIOD.as_nanos() as u64;
            let error = self.keys.reload().err().map(|error| error.to_string());
            if let Some(error) = error.as_ref().filter(|_| error != self.error) {
                tracing::warn!("{error}. The node keeps its present keys, but cannot restart");
            }
            self.error = error;
        }
        Wake::After(Duration::from_nanos(self.due_ns - now.monotonic_ns))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    pub fn write_key(path: &Path, bytes: &[u8], mode: u32) {
        std::fs::write(path, bytes).unwrap();
        std::fs::set_permissions(path, PermissionsExt::from_mode(mode)).unwrap();
    }

    /// Regression: a key that every user could read was accepted without a message.
    #[test]
    fn a_key_that_other_users_can_access_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let [path, target] = ["key", "target"].map(|name| directory.path().join(name));
        // As in a Kubernetes secret volume. A link's own mode is 0777.
        std::os::unix::fs::symlink(&target, &path).unwrap();
        for mode in [0o400, 0o440, 0o600, 0o640] {
            write_key(&target, &[0; 32], mode);
            ClusterKeys::read(&path).unwrap();
            std::fs::remove_file(&target).unwrap();
        }
        for mode in [0o644, 0o602] {
            write_key(&target, &[0; 32], mode);
            let error = ClusterKeys::read(&path).unwrap_err().to_string();
            assert!(error.contains(&format!("mode 0{mode:o}")), "{error}");
            assert!(error.contains("chmod o="), "{error}");
        }
    }

    #[test]
    fn follows_the_files_and_keeps_the_keys_if_one_is_invalid() {
        let directory = tempfile::tempdir().unwrap();
        let [path, new] = ["key", "key.new"].map(|name| directory.path().join(name));
        let missing = ClusterKeys::read(&path).unwrap_err().to_string();
        assert!(missing.contains("/dev/urandom"), "{missing}");
        write_key(&path, &[0; 32], 0o600);
        let keys = ClusterKeys::read(&path).unwrap();
        let [old, none] = keys.keyring().fingerprints();
        // `head -c 32 /dev/zero | sha256sum`
        assert_eq!(old.unwrap().to_string(), "66687aadf862bd77");
        assert_eq!(none, None);

        for (length, why) in [(31, "has 31 bytes"), (4097, "more than 4096")] {
            write_key(&new, &vec![1; length], 0o600);
            let error = keys.reload().unwrap_err().to_string();
            assert!(error.contains("key.new") && error.contains(why), "{error}");
        }
        std::fs::write(&new, [0; 32]).unwrap();
        keys.reload().unwrap();
        assert_eq!(keys.version(), 0, "the same key twice is no change");

        std::fs::write(&new, [1; 32]).unwrap();
        keys.reload().unwrap();
        let [preferred, second] = keys.keyring().fingerprints();
        assert_eq!((second, keys.version()), (old, 1));
        std::fs::rename(&new, &path).unwrap();
        keys.reload().unwrap();
        std::fs::remove_file(&path).unwrap();
        assert!(keys.reload().is_err());
        assert_eq!(keys.keyring().fingerprints(), [preferred, None]);
    }
}
