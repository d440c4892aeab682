//! The keys with which gateways and nodes authenticate each other.
//!
//! A gateway has one key. A node accepts every `*.key` file in the directory `logins.gateway_keys`, and reads the directory
//! again while it runs. So a gateway is added, revoked or given a new key without a restart of the nodes.

use crate::keys::{ClusterKeys, Fingerprint, WATCH_PERIOD, read_key_file};
use lockstep_journal::seal::SealKey;
use lockstep_runtime::agent::Now;
use lockstep_runtime::worker::{Wake, Worker};
use lockstep_wire::link::{Key, Mac};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// The number of gateway keys that a node accepts.
pub const GATEWAY_KEYS_MAX: usize = 64;

/// One gateway's secret. It is never printed.
#[derive(Clone, Debug)]
pub struct GatewayKey(SealKey);

impl GatewayKey {
    /// A key without a file, for tests and the simulator.
    pub fn new(bytes: &[u8; 32]) -> Self {
        Self(SealKey::new(bytes).expect("32 bytes are enough"))
    }

    /// Reads a file of 32 to 4,096 random bytes. The error names the file and the remedy.
    pub fn read(path: &Path) -> Result<Self, String> {
        let key = read_key_file(path).map(Self);
        key.map_err(|problem| {
            format!(
                "{} {problem}; create a gateway key with `head -c 32 /dev/urandom > NAME.key`, and copy it into the directory \
                 logins.gateway_keys of every node",
                path.display()
            )
        })
    }

    /// Names the key in messages.
    pub fn name(&self) -> Fingerprint {
        Fingerprint::of(&self.0)
    }
}

impl Key for GatewayKey {
    fn fingerprint(&self) -> u64 {
        self.0.id()
    }

    fn mac(&self, message: &[u8]) -> Mac {
        self.0.mac(message)
    }

    fn verify(&self, message: &[u8], mac: &Mac) -> bool {
        self.0.verify(message, mac)
    }
}

/// The keys that a node accepts. Clones see the same keys.
#[derive(Clone, Debug, Default)]
pub struct GatewayKeys(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    keys: Mutex<Arc<[GatewayKey]>>,
    version: AtomicU64,
}

impl GatewayKeys {
    /// Keys without a directory, for tests and the simulator.
    pub fn new(keys: Vec<GatewayKey>) -> Self {
        let this = Self::default();
        this.set(keys);
        this
    }

    /// A number that rises when the keys change. Reading it takes no lock.
    pub fn version(&self) -> u64 {
        self.0.version.load(Ordering::Acquire)
    }

    pub fn all(&self) -> Arc<[GatewayKey]> {
        Arc::clone(&self.0.keys.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub fn set(&self, keys: Vec<GatewayKey>) {
        let names = || keys.iter().map(GatewayKey::name);
        if names().eq(self.all().iter().map(GatewayKey::name)) {
            return;
        }
        let names: Vec<String> = names().map(|name| name.to_string()).collect();
        tracing::info!(keys = names.join(" "), "accepting these gateway keys");
        *self.0.keys.lock().unwrap_or_else(PoisonError::into_inner) = keys.into();
        self.0.version.fetch_add(1, Ordering::Release);
    }
}

/// Keeps [`GatewayKeys`] equal to a directory.
#[derive(Debug)]
pub struct GatewayKeyWatcher {
    keys: GatewayKeys,
    directory: PathBuf,
    cluster: Option<ClusterKeys>,
    /// The problems of the last pass. Each is logged once.
    problems: Vec<String>,
    due_ns: u64,
}

impl GatewayKeyWatcher {
    /// Reads `directory` for the first time. A missing one has no keys. A file with one of the `cluster`'s keys is refused.
    pub fn new(keys: GatewayKeys, directory: PathBuf, cluster: Option<ClusterKeys>) -> Self {
        let mut watcher = Self {
            keys,
            directory,
            cluster,
            problems: Vec::new(),
            due_ns: 0,
        };
        watcher.reload();
        watcher
    }

    /// Only removing or replacing a file revokes its key: after an I/O error, such as a lack of descriptors, the present
    /// keys stay.
    fn reload(&mut self) {
        let (mut keys, mut problems) = (Vec::new(), Vec::new());
        let mut is_complete = true;
        let paths = key_files(&self.directory).unwrap_or_else(|error| {
            problems.push(format!("cannot list {}: {error}", self.directory.display()));
            is_complete = false;
            Vec::new()
        });
        let cluster = self.cluster.as_ref().map(ClusterKeys::keyring);
        let is_cluster_key = |key: &GatewayKey| {
            (cluster.as_ref()).is_some_and(|keyring| keyring.find(key.name()).is_some())
        };
        for path in paths {
            let file = path.display();
            match GatewayKey::read(&path) {
                Ok(key) if is_cluster_key(&key) => problems.push(format!(
                    "{file} is the cluster's key, which a gateway must not have; give the gateway a key of its own"
                )),
                Ok(_) if keys.len() == GATEWAY_KEYS_MAX => problems.push(format!(
                    "{file} is beyond the limit of {GATEWAY_KEYS_MAX} keys; remove unused ones"
                )),
                Ok(key) => keys.push(key),
                Err(problem) => {
                    is_complete = false;
                    problems.push(problem);
                }
            }
        }
        if !is_complete {
            for key in self.keys.all().iter() {
                if keys.iter().all(|other| other.name() != key.name()) {
                    keys.push(key.clone());
                }
            }
        }
        let outcome = if is_complete {
            "It is ignored"
        } else {
            "No key is revoked until this is fixed"
        };
        for problem in problems.iter().filter(|new| !self.problems.contains(new)) {
            tracing::warn!("logins.gateway_keys: {problem}. {outcome}");
        }
        self.problems = problems;
        self.keys.set(keys);
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "the key files are not part of the node's data"
)]
fn key_files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match std::fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let paths = entries.map(|entry| Ok(entry?.path()));
    let mut paths = paths.collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| path.extension().is_some_and(|suffix| suffix == "key"));
    paths.sort();
    Ok(paths)
}

impl Worker for GatewayKeyWatcher {
    fn name(&self) -> &'static str {
        "gateway_keys"
    }

    fn do_work(&mut self, now: Now) -> Wake {
        if now.monotonic_ns >= self.due_ns {
            self.due_ns = now.monotonic_ns + 2 * WATCH_PERIOD.as_nanos() as u64;
            self.reload();
        }
        Wake::After(Duration::from_nanos(self.due_ns - now.monotonic_ns))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follows_the_directory_and_refuses_the_cluster_key() {
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().join("keys");
        let (keys, cluster) = (GatewayKeys::default(), SealKey::new(&[9; 32]).unwrap());
        let cluster = Some(ClusterKeys::new(cluster));
        let mut watcher = GatewayKeyWatcher::new(keys.clone(), directory.clone(), cluster);
        let mut expect = |bytes: &[u8], problem: &str| {
            watcher.reload();
            let names: Vec<_> = keys.all().iter().map(GatewayKey::name).collect();
            let name = |byte: &u8| GatewayKey::new(&[*byte; 32]).name();
            assert_eq!(names, bytes.iter().map(name).collect::<Vec<_>>());
            let problems = watcher.problems.concat();
            assert!(problems.contains(problem), "{problems}");
            assert_eq!(problems.is_empty(), problem.is_empty(), "{problems}");
        };
        expect(&[], "");
        std::fs::create_dir(&directory).unwrap();
        let write = |name, bytes: &[u8]| std::fs::write(directory.join(name), bytes).unwrap();
        write("a.key", &[1; 32]);
        write("b.key", &[2; 32]);
        write("b.key.old", &[3; 32]);
        expect(&[1, 2], "");
        // As in the middle of a copy.
        write("b.key", &[]);
        expect(&[1, 2], "b.key has 0 bytes");
        write("b.key", &[9; 32]);
        expect(&[1], "b.key is the cluster's key");
        std::fs::remove_dir_all(&directory).unwrap();
        expect(&[], "");
    }
}
