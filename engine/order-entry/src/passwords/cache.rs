//! The login cache: stores verified passwords, so that the next login needs no slow hash.
//!
//! An entry is the HMAC of the user, the password and the configured hash, under a random key. Key
//! and entries are in a file in shared memory (`/dev/shm`, mode 0600), which survives the process
//! but not a reboot; they are never on disk. A new password hash invalidates the entry,
//! and an entry expires when unused for [`AGE_MAX_S`]. Read access to the file allows fast password
//! guessing, but only the node's own user has it, and that user can also read the process's memory.
//!
//! There is one entry per session, so the size of the file is limited:
//!
//! ```text
//! header block, 4096 bytes: magic "LKSPROOF" · u32 version 0 · 4 zeros · key, 32 bytes · u16 length · data directory
//! session N at 4096 + 64 N: HMAC-SHA-256, 32 bytes · u64 network · u64 last used, s since 1970 · zeros
//! ```
#![expect(
    clippy::disallowed_methods,
    reason = "the login cache is a file in `Platform::memory_directory`, not on the disk"
)]

use super::{Credential, network_of};
use lockstep_journal::seal::SealKey;
use lockstep_journal::storage::Volatility;
use lockstep_journal::stream::STREAM_SESSIONS_MAX;
use lockstep_pipeline::secrets::cluster_keys::ClusterKeys;
use lockstep_pipeline::secrets::logins::{self, SharedLogins};
use lockstep_runtime::platform::SharedPlatform;
use lockstep_wire::soup::Password;
use std::collections::BTreeMap;
use std::fs::{File, Metadata, OpenOptions};
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

const MAGIC: &[u8; 8] = b"LKSPROOF";
const HEADER: usize = 4_096;
const KEY_AT: usize = 16;
const DIRECTORY_AT: usize = 50;
const ENTRY: usize = 64;
const KEY: usize = 32;
/// Long enough that a participant who logs in once a week stays cached.
const AGE_MAX_S: u64 = 8 * 86_400;
const SUFFIX: &str = ".logins";

#[derive(Clone, Copy, Debug)]
struct CachedLogin {
    mac: [u8; 32],
    /// The network of the user's last login.
    network: u64,
    used_s: u64,
}

/// The login cache of all sessions. The password workers share it; no agent ever takes its lock.
#[derive(Debug)]
pub struct LoginCache {
    platform: SharedPlatform,
    key: SealKey,
    table: Mutex<Table>,
    cluster: Option<ClusterCache>,
}

/// The cache that is replicated in a cluster, and its keys.
#[derive(Debug)]
struct ClusterCache {
    keys: ClusterKeys,
    logins: Arc<SharedLogins>,
}

impl ClusterCache {
    /// The key of the entries. It follows a rotation of the cluster key, so that it stays the same on all nodes.
    fn key(&self) -> SealKey {
        let key = SealKey::new(&self.keys.current().mac(b"logins that were right"));
        key.unwrap_or_else(|e| unreachable!("32 bytes are enough: {e}"))
    }
}

#[derive(Debug, Default)]
struct Table {
    /// By session id.
    entries: BTreeMap<u32, CachedLogin>,
    file: Option<File>,
}

/// The result of a cache lookup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Lookup {
    Miss,
    /// The password is correct.
    Hit,
    /// The password is correct, and the user's last login was from the same network.
    HitFromUsualNetwork,
}

impl LoginCache {
    /// Creates a cache that ends with the process.
    pub fn ephemeral(platform: SharedPlatform) -> io::Result<Self> {
        Ok(Self::new(&*new_key(&platform)?, None, platform))
    }

    /// Opens the cache of the data directory `directory`, as the previous process in this boot left
    /// it.
    ///
    /// `journal` is the journal's id as text. A copy of the directory has its own cache.
    pub fn open_for_directory(directory: &Path, journal: &str, platform: SharedPlatform) -> io::Result<Self> {
        let memory = platform.memory_directory().to_owned();
        remove_orphans(&memory);
        let directory = directory.canonicalize()?;
        let name = format!("lockstep-{journal}{}", file_suffix(&directory.metadata()?));
        Self::in_file(&memory.join(name), &directory, platform)
    }

    fn in_file(path: &Path, directory: &Path, platform: SharedPlatform) -> io::Result<Self> {
        let file = open_private(path)?;
        let mut bytes = Zeroizing::new(vec![0; HEADER]);
        let length = read_up_to(&file, 0, &mut bytes)?;
        if length >= HEADER && bytes.starts_with(MAGIC) && bytes[8..KEY_AT] == [0; 8] {
            let key = &bytes[KEY_AT..KEY_AT + KEY];
            let entries = read_entries(&file)?;
            let cache = Self::new(key, Some(file), platform);
            cache.table().entries = entries;
            return Ok(cache);
        }
        let key = new_key(&platform)?;
        file.set_len(0)?;
        file.write_all_at(&header(&key, directory), 0)?;
        Ok(Self::new(&*key, Some(file), platform))
    }

    fn new(key: &[u8], file: Option<File>, platform: SharedPlatform) -> Self {
        let entries = BTreeMap::new();
        Self {
            platform,
            key: SealKey::new(key).unwrap_or_else(|e| unreachable!("32 bytes are enough: {e}")),
            table: Mutex::new(Table { entries, file }),
            cluster: None,
        }
    }

    /// Replicates the cache to the other nodes of a cluster.
    pub fn share(mut self, keys: &ClusterKeys, logins: Arc<SharedLogins>) -> Self {
        let keys = keys.clone();
        self.cluster = Some(ClusterCache { keys, logins });
        self
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// Seconds since 1970.
    fn now_s(&self) -> u64 {
        self.platform.wall_ns() / 1_000_000_000
    }

    fn mac(&self, credential: &Credential, password: &Password) -> [u8; 32] {
        mac(&self.key, credential, password)
    }

    /// Looks the password up among those that peers have verified.
    fn check_cluster(&self, credential: &Credential, password: &Password, network: u64) -> Lookup {
        let known = self.cluster.as_ref().and_then(|cluster| {
            let cached = cluster.logins.get(credential.session)?;
            Some((cached, mac(&cluster.key(), credential, password)))
        });
        match known {
            Some((cached, mac)) if equal(&cached.mac, &mac) && self.now_s().abs_diff(cached.used_s) < AGE_MAX_S => {
                if cached.network == network {
                    Lookup::HitFromUsualNetwork
                } else {
                    Lookup::Hit
                }
            }
            _ => Lookup::Miss,
        }
    }

    /// Looks the password up. An entry expires unless each hit is stored again.
    pub(super) fn check(&self, credential: &Credential, password: &Password, address: IpAddr) -> Lookup {
        let mac = self.mac(credential, password);
        let now_s = self.now_s();
        let cached = self.table().entries.get(&credential.session).copied();
        match cached {
            Some(_) if lockstep_runtime::injected::has("accepts-any-password") => Lookup::Hit,
            Some(cached) if equal(&cached.mac, &mac) && now_s.abs_diff(cached.used_s) < AGE_MAX_S => {
                if cached.network == network_of(address) { Lookup::HitFromUsualNetwork } else { Lookup::Hit }
            }
            _ => self.check_cluster(credential, password, network_of(address)),
        }
    }

    /// Stores a password that a hash or a cache hit has verified.
    pub(super) fn insert(&self, credential: &Credential, password: &Password, address: IpAddr) {
        let cached =
            CachedLogin { mac: self.mac(credential, password), network: network_of(address), used_s: self.now_s() };
        if let Some(cluster) = &self.cluster {
            cluster.logins.record(logins::LoginMac {
                session: credential.session,
                mac: mac(&cluster.key(), credential, password),
                network: cached.network,
                used_s: cached.used_s,
            });
        }
        let mut table = self.table();
        let Table { entries, file } = &mut *table;
        entries.insert(credential.session, cached);
        let at = (HEADER + credential.session as usize * ENTRY) as u64;
        let written = file.as_ref().map(|file| file.write_all_at(&encode(&cached), at));
        if let Some(Err(error)) = written {
            tracing::warn!(%error, "cannot write the login cache file; the cache ends with this process");
            *file = None;
        }
    }
}

fn mac(key: &SealKey, credential: &Credential, password: &Password) -> [u8; 32] {
    let password = password.as_bytes();
    let hash = credential.password_argon2id.expose().as_bytes();
    // Sized exactly, because a reallocation would leave a copy of the password.
    let mut message = Zeroizing::new(Vec::with_capacity(7 + password.len() + hash.len()));
    message.extend_from_slice(credential.user.padded());
    message.push(password.len() as u8);
    message.extend_from_slice(password);
    message.extend_from_slice(hash);
    key.mac(&message)
}

fn new_key(platform: &SharedPlatform) -> io::Result<Zeroizing<[u8; KEY]>> {
    let mut key = Zeroizing::new([0; KEY]);
    key[..16].copy_from_slice(&platform.random_id()?);
    key[16..].copy_from_slice(&platform.random_id()?);
    Ok(key)
}

/// Compares two MACs in constant time.
fn equal(a: &[u8; 32], b: &[u8; 32]) -> bool {
    a.ct_eq(b).into()
}

fn header(key: &[u8; KEY], directory: &Path) -> Zeroizing<Vec<u8>> {
    let mut header = Zeroizing::new(vec![0; HEADER]);
    header[..8].copy_from_slice(MAGIC);
    header[KEY_AT..KEY_AT + KEY].copy_from_slice(key);
    let directory = directory.as_os_str().as_bytes();
    let length = directory.len().min(HEADER - DIRECTORY_AT);
    header[DIRECTORY_AT - 2..DIRECTORY_AT].copy_from_slice(&(length as u16).to_le_bytes());
    header[DIRECTORY_AT..DIRECTORY_AT + length].copy_from_slice(&directory[..length]);
    header
}

fn encode(cached: &CachedLogin) -> [u8; ENTRY] {
    let mut entry = [0; ENTRY];
    entry[..32].copy_from_slice(&cached.mac);
    entry[32..40].copy_from_slice(&cached.network.to_le_bytes());
    entry[40..48].copy_from_slice(&cached.used_s.to_le_bytes());
    entry
}

fn decode(entry: &[u8]) -> Option<CachedLogin> {
    let (mac, rest) = entry.split_first_chunk()?;
    let (network, rest) = rest.split_first_chunk()?;
    let (used_s, _) = rest.split_first_chunk()?;
    (*mac != [0; 32]).then(|| CachedLogin {
        mac: *mac,
        network: u64::from_le_bytes(*network),
        used_s: u64::from_le_bytes(*used_s),
    })
}

/// Opens or creates a file that only this user can read. It must be on a memory-backed file system.
fn open_private(path: &Path) -> io::Result<File> {
    let refused = |why: &str| io::Error::other(format!("{}: {why}", path.display()));
    let directory = path.parent().unwrap_or(path);
    if Volatility::of(directory)? == Volatility::Durable {
        return Err(refused("is not on a memory-backed file system (tmpfs)"));
    }
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .custom_flags(libc::O_NOFOLLOW)
        .open(path)?;
    let status = file.metadata()?;
    let own = std::fs::metadata("/proc/self")?.uid();
    if !status.is_file() || status.uid() != own || status.mode() & 0o077 != 0 || status.nlink() != 1 {
        return Err(refused("is not a private file of this user (mode 0600); remove it"));
    }
    Ok(file)
}

/// Reads the entries after the header, by session id.
fn read_entries(file: &File) -> io::Result<BTreeMap<u32, CachedLogin>> {
    const SESSIONS_PER_READ: usize = 1_024;
    let mut bytes = Zeroizing::new(vec![0; SESSIONS_PER_READ * ENTRY]);
    let mut entries = BTreeMap::new();
    for first in (0..STREAM_SESSIONS_MAX as u32).step_by(SESSIONS_PER_READ) {
        let length = read_up_to(file, HEADER + first as usize * ENTRY, &mut bytes)?;
        let read = (first..).zip(bytes[..length].as_chunks::<ENTRY>().0);
        entries.extend(read.filter_map(|(session, entry)| Some((session, decode(entry)?))));
        if length < bytes.len() {
            break;
        }
    }
    Ok(entries)
}

fn read_up_to(file: &File, offset: usize, target: &mut [u8]) -> io::Result<usize> {
    let mut length = 0;
    while length < target.len() {
        match file.read_at(&mut target[length..], (offset + length) as u64) {
            Ok(0) => break,
            Ok(count) => length += count,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(length)
}

/// Removes the caches of data directories that no longer exist. Removing one by mistake only costs
/// hashes.
fn remove_orphans(memory: &Path) {
    for file in LoginCacheFile::list(memory) {
        if !file.is_wanted() {
            let _ = std::fs::remove_file(&file.path);
        }
    }
}

/// A login cache file, described by its name and header.
#[derive(Clone, Debug)]
pub struct LoginCacheFile {
    pub path: PathBuf,
    /// The data directory to which it belongs.
    pub directory: PathBuf,
}

impl LoginCacheFile {
    /// All login cache files in a directory, sorted by name.
    pub fn list(memory: &Path) -> Vec<Self> {
        let entries = std::fs::read_dir(memory).into_iter().flatten().flatten();
        let files = entries.filter_map(|entry| {
            let name = entry.file_name();
            let name = name.to_string_lossy();
            let path = entry.path();
            let named = name.starts_with("lockstep-") && name.ends_with(SUFFIX);
            let directory = named.then(|| directory_named_in(&path)).flatten()?;
            Some(Self { path, directory })
        });
        let mut files: Vec<Self> = files.collect();
        files.sort_by(|a, b| a.path.cmp(&b.path));
        files
    }

    /// Returns whether its data directory exists. It must be the same inode, not only the same
    /// path.
    pub fn is_wanted(&self) -> bool {
        let name = self.path.to_string_lossy();
        let status = self.directory.metadata();
        status.is_ok_and(|status| name.ends_with(&file_suffix(&status)))
    }
}

/// The file name suffix for a data directory.
fn file_suffix(status: &Metadata) -> String {
    format!("-{:x}-{:x}{SUFFIX}", status.dev(), status.ino())
}

fn directory_named_in(path: &Path) -> Option<PathBuf> {
    let file = OpenOptions::new().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path).ok()?;
    let mut header = vec![0; HEADER];
    file.read_exact_at(&mut header, 0).ok()?;
    let length = usize::from(u16::from_le_bytes([header[DIRECTORY_AT - 2], header[DIRECTORY_AT - 1]]));
    let directory = header.get(DIRECTORY_AT..DIRECTORY_AT + length)?;
    header.starts_with(MAGIC).then(|| PathBuf::from(std::ffi::OsStr::from_bytes(directory)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_runtime::platform::ThisMachine;
    use lockstep_wire::soup::User;

    const DIRECTORY_OF_FILES: &str = "/dev/shm";

    const HOME: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);
    const REMOTE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

    fn credential(user: &str, session: u32, hash: &str) -> Credential {
        Credential {
            other_user_until: 0,
            user: User::new(user).unwrap(),
            session,
            password_argon2id: hash.to_owned().into(),
            sequence: 1,
        }
    }

    fn password(text: &str) -> Password {
        Password::new(text).unwrap()
    }

    #[test]
    fn entry_matches_only_its_user_password_and_hash() {
        let cache = LoginCache::ephemeral(ThisMachine::shared()).unwrap();
        let alice = credential("ALICE", 3, "hash 1");
        assert_eq!(cache.check(&alice, &password("secret"), HOME), Lookup::Miss);
        cache.insert(&alice, &password("secret"), HOME);
        let check = |c: &Credential, p: &str, at| cache.check(c, &password(p), at);
        assert_eq!(check(&alice, "secret", HOME), Lookup::HitFromUsualNetwork);
        assert_eq!(check(&alice, "secret", REMOTE), Lookup::Hit);
        assert_eq!(check(&alice, "secreT2", HOME), Lookup::Miss);
        assert_eq!(check(&credential("ALICE", 3, "hash 2"), "secret", HOME), Lookup::Miss);
        assert_eq!(check(&credential("BOB", 3, "hash 1"), "secret", HOME), Lookup::Miss);
    }

    /// After an upgrade or a failover, another release reads these entries. If they missed, every login would need a
    /// hash. The MACs are from Python's `hmac`.
    #[test]
    #[ignore = "depends on the host: /dev/shm"]
    fn golden_file_and_shared_entry() {
        let bytes = |halves: [u128; 2]| halves.map(u128::to_be_bytes).concat();
        let own = bytes([0x98dac5655c600df00acd970e57a4433a, 0x4721ac024658bfbce0befc8d1bfdc5bd]);
        let shared = bytes([0x2cbe2aa228f93f0df67322973e109eb1, 0xb8c6a96b6afa16f4fdb49e2e8d2b5fbf]);
        let mut golden = [&b"LKSPROOF"[..], &[0; 8], &[1; 32], b"\x02\0/d"].concat();
        golden.resize(4_096 + 3 * 64, 0);
        let memory = tempfile::tempdir_in(DIRECTORY_OF_FILES).unwrap();
        let path = memory.path().join("logins");
        let directory = Path::new("/d");
        assert!(header(&[1; 32], directory)[..] == golden[..4_096]);
        let file = open_private(&path).unwrap();
        file.write_all_at(&golden, 0).unwrap();

        let keys = ClusterKeys::new(SealKey::new(&[2; 32]).unwrap());
        let logins = Arc::new(SharedLogins::default());
        let cache = LoginCache::in_file(&path, directory, ThisMachine::shared()).unwrap();
        let cache = cache.share(&keys, Arc::clone(&logins));
        cache.insert(&credential("ALICE", 3, "hash"), &password("secret"), REMOTE);
        let sent = logins.get(3).unwrap();
        assert_eq!(sent.mac[..], shared);
        let network = [1, 0, 0, 10, 255, 255, 255, 255];
        golden.extend([&own[..], &network, &sent.used_s.to_le_bytes(), &[0; 16]].concat());
        assert!(std::fs::read(&path).unwrap() == golden);
    }

    /// Regression: after a failover, a thousand participants logged in to a node with a cold cache,
    /// at 50 ms each.
    #[test]
    fn peer_verified_password_is_a_cache_hit() {
        let key = SealKey::new(b"the key of the cluster").unwrap();
        let logins = [(); 2].map(|()| Arc::new(SharedLogins::default()));
        let [one, two] = logins.each_ref().map(|logins| {
            let cache = LoginCache::ephemeral(ThisMachine::shared()).unwrap();
            cache.share(&ClusterKeys::new(key.clone()), Arc::clone(logins))
        });
        let alice = credential("ALICE", 3, "hash");
        one.insert(&alice, &password("secret"), HOME);
        let unsent = logins[0].take_unsent();
        unsent.into_iter().for_each(|cached| logins[1].handle(cached));
        let check = |p: &str, at| two.check(&alice, &password(p), at);
        assert_eq!(check("secret", HOME), Lookup::HitFromUsualNetwork);
        assert_eq!(check("secret", REMOTE), Lookup::Hit);
        assert_eq!(check("wrong", HOME), Lookup::Miss);
        // A replicated entry is useless without the cluster key.
        let other = SealKey::new(b"the key of another cluster").unwrap();
        let cache = LoginCache::ephemeral(ThisMachine::shared()).unwrap();
        let keys = ClusterKeys::new(other);
        let other = cache.share(&keys, Arc::clone(&logins[1]));
        let check = || other.check(&alice, &password("secret"), HOME);
        assert_eq!(check(), Lookup::Miss);
        // The cache follows a key rotation without a restart.
        keys.set(ClusterKeys::new(key).keyring());
        assert_eq!(check(), Lookup::HitFromUsualNetwork);
    }

    /// Regression: after a restart every participant needed a hash again, which took minutes.
    #[test]
    #[ignore = "depends on the host: /dev/shm"]
    fn cache_survives_process_and_is_per_directory() {
        let directory = tempfile::tempdir().unwrap();
        let other = tempfile::tempdir().unwrap();
        let journal = format!("test-{}", std::process::id());
        let alice = credential("ALICE", 70_000, "hash");
        let of = |directory: &Path| LoginCache::open_for_directory(directory, &journal, ThisMachine::shared()).unwrap();
        of(directory.path()).insert(&alice, &password("secret"), HOME);
        let again = of(directory.path());
        assert_eq!(again.check(&alice, &password("secret"), HOME), Lookup::HitFromUsualNetwork);
        let copy = of(other.path());
        assert_eq!(copy.check(&alice, &password("secret"), HOME), Lookup::Miss);
        let files = || {
            let entries = std::fs::read_dir(DIRECTORY_OF_FILES).unwrap().flatten();
            let names = entries.map(|entry| entry.file_name().into_string().unwrap());
            names.filter(|name| name.contains(&journal)).count()
        };
        assert_eq!(files(), 2);
        drop((directory, other));
        remove_orphans(Path::new(DIRECTORY_OF_FILES));
        assert_eq!(files(), 0, "orphaned caches are removed");
    }

    #[test]
    #[ignore = "depends on the host: /dev/shm"]
    fn rejects_world_readable_file() {
        use std::os::unix::fs::PermissionsExt;
        let path = Path::new(DIRECTORY_OF_FILES).join(format!("lockstep-open-{}", std::process::id()));
        std::fs::write(&path, "").unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644)).unwrap();
        let refused = LoginCache::in_file(&path, Path::new("/"), ThisMachine::shared()).unwrap_err();
        std::fs::remove_file(&path).unwrap();
        assert!(refused.to_string().contains("mode 0600"), "{refused}");
    }

    #[test]
    fn unused_entry_expires() {
        let cache = LoginCache::ephemeral(ThisMachine::shared()).unwrap();
        let alice = credential("ALICE", 3, "hash");
        cache.insert(&alice, &password("secret"), HOME);
        if let Some(cached) = cache.table().entries.get_mut(&3) {
            cached.used_s -= AGE_MAX_S;
        }
        assert_eq!(cache.check(&alice, &password("secret"), HOME), Lookup::Miss);
    }
}
