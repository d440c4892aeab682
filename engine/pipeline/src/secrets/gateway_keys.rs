//! The keys with which gateways and nodes authenticate each other.
//!
//! A gateway has one key. A node accepts every `*.key` file in the directory `logins.gateway_keys`, and reads the
//! directory again while it runs. So a gateway is added, revoked or given a new key without a restart of the nodes.

use crate::published::Published;
use crate::secrets::cluster_keys::{
    ClusterKeys, Fingerprint, KeyProblem, WATCH_PERIOD, read_key_file, read_key_file_of_any_mode,
};
use lockstep_journal::seal::SealKey;
use lockstep_runtime::agent::Now;
use lockstep_runtime::worker::{Wake, Worker};
use lockstep_wire::link::{Key, Mac};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;

/// The number of gateway keys that a node accepts.
pub const GATEWAY_KEYS_MAX: usize = 64;

/// The remedy for a file that holds no key.
const CREATE_KEY: &str = "create a gateway key with `(umask 077; head -c 32 /dev/urandom > NAME.key)`, and copy it into the directory \
                          logins.gateway_keys of every node";

/// What is wrong with a gateway's key file.
#[derive(Debug, Error)]
#[error("{} {problem}; {}", .path.display(), .problem.remedy(CREATE_KEY))]
pub struct GatewayKeyError {
    pub path: PathBuf,
    pub problem: KeyProblem,
}

/// One gateway's secret. It is never printed.
#[derive(Clone, Debug)]
pub struct GatewayKey(SealKey);

impl GatewayKey {
    /// A key without a file, for tests and the simulator.
    pub fn new(bytes: &[u8; 32]) -> Self {
        Self(SealKey::new(bytes).expect("32 bytes are enough"))
    }

    /// Reads a file of 32 to 4,096 random bytes that other users cannot access. The error names the file and the
    /// remedy.
    pub fn read(path: &Path) -> Result<Self, GatewayKeyError> {
        read_key_file(path).map(Self).map_err(|problem| GatewayKeyError { path: path.to_owned(), problem })
    }

    /// Names the key in messages.
    pub fn name(&self) -> Fingerprint {
        Fingerprint::of(&self.0)
    }
}

impl PartialEq for GatewayKey {
    fn eq(&self, other: &Self) -> bool {
        self.name() == other.name()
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
pub struct GatewayKeys(Arc<Published<GatewayKey>>);

impl GatewayKeys {
    /// Keys without a directory, for tests and the simulator.
    pub fn new(keys: Vec<GatewayKey>) -> Self {
        let this = Self::default();
        this.set(keys);
        this
    }

    /// A number that rises when the keys change. Reading it takes no lock.
    pub fn version(&self) -> u64 {
        self.0.version()
    }

    pub fn all(&self) -> Arc<[GatewayKey]> {
        self.0.get()
    }

    pub fn set(&self, keys: Vec<GatewayKey>) {
        let names: Vec<String> = keys.iter().map(|key| key.name().to_string()).collect();
        if self.0.set(keys) {
            tracing::info!(keys = names.join(" "), "accepting these gateway keys");
        }
    }
}

/// Keeps [`GatewayKeys`] equal to a directory.
#[derive(Debug)]
pub struct GatewayKeyWatcher {
    keys: GatewayKeys,
    directory: PathBuf,
    cluster: Option<ClusterKeys>,
    /// The accepted keys, by the file that had each.
    files: BTreeMap<PathBuf, GatewayKey>,
    /// The problems of the last pass. Each is logged once.
    problems: Vec<String>,
    due_ns: u64,
}

impl GatewayKeyWatcher {
    /// Reads `directory` for the first time. A missing one has no keys. A file with one of the `cluster`'s keys is
    /// refused.
    pub fn new(keys: GatewayKeys, directory: PathBuf, cluster: Option<ClusterKeys>) -> Self {
        let mut watcher = Self { keys, directory, cluster, files: BTreeMap::new(), problems: Vec::new(), due_ns: 0 };
        watcher.reload();
        watcher
    }

    /// Only removing or replacing a file revokes its key: after an I/O error, such as a lack of descriptors, the key
    /// stays.
    fn reload(&mut self) {
        let mut files = BTreeMap::new();
        let mut problems = Vec::new();
        let paths = key_files(&self.directory).unwrap_or_else(|error| {
            problems.push(format!(
                "cannot list {}: {error}. No key is added or revoked until this is fixed",
                self.directory.display()
            ));
            files.clone_from(&self.files);
            Vec::new()
        });
        let cluster = self.cluster.as_ref().map(ClusterKeys::keyring);
        let is_cluster_key =
            |key: &GatewayKey| (cluster.as_ref()).is_some_and(|keyring| keyring.find(key.name()).is_some());
        for path in paths {
            let explain = |problem| GatewayKeyError { path: path.clone(), problem };
            let read = read_key_file_of_any_mode(&path).map_err(explain);
            let key = match (read, self.files.remove(&path)) {
                // Ignoring the file would not undo its exposure, but would disconnect the gateway's clients.
                (Ok((key, exposed)), _) => {
                    problems.extend(exposed.map(|problem| explain(problem).to_string()));
                    GatewayKey(key)
                }
                (Err(problem), Some(known)) => {
                    problems.push(format!(
                        "{problem}. Its previous key {} stays accepted until this node restarts",
                        known.name()
                    ));
                    known
                }
                (Err(problem), None) => {
                    problems
                        .push(format!("{problem}. The file is ignored, so its gateway cannot connect to this node"));
                    continue;
                }
            };
            let file = path.display();
            if is_cluster_key(&key) {
                problems.push(format!(
                    "{file} is the cluster's key, which a gateway must not have, and is ignored; give the gateway a key of its own"
                ));
            } else if files.len() == GATEWAY_KEYS_MAX {
                problems.push(format!(
                    "{file} is beyond the limit of {GATEWAY_KEYS_MAX} keys, and is ignored; remove unused ones"
                ));
            } else {
                files.insert(path, key);
            }
        }
        for problem in problems.iter().filter(|new| !self.problems.contains(new)) {
            tracing::warn!("logins.gateway_keys: {problem}");
        }
        self.keys.set(files.values().cloned().collect());
        self.files = files;
        self.problems = problems;
    }
}

#[expect(clippy::disallowed_methods, reason = "the key files are not part of the node's data")]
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
    use crate::secrets::cluster_keys::tests::write_key;

    /// The bytes of version 1 never change. They were computed with Python's `hmac`.
    #[test]
    fn the_handshake_has_the_bytes_of_version_1() {
        use lockstep_wire::link::{self, Hello, PACKET_LENGTH_MAX, Request, Transcript};
        let golden = [
            "002d8000010001fb07c422846ecd720202020202020202020202020202020200000000000000030000000000000004",
            "003381a3f7b7c54c6bbb1d64a166f1b9263299ff861136b50021ea428d205febbe2f3a000105050505050505050505050505050505",
            "0021820064d6a7b18b5eddca5356a04247d61f36d6ed7c9d9b178e6bfe1d2af6ac89ed",
            "0043838b1f6a5f74e6311a01641251fa7cab654284860f1ae7b2345204a8efd2aca6c00000000000000006000000000000000700000000000000000000ffffc00002070009",
            "0047843b5c6a7d36995d4a35b25c2e48707c6257a68200fc4464f55fa6f6896a65d22e000000000000000600000007000000000000000800000000000000000000ffffc00002070009",
        ];
        let [hello_bytes, challenge, requests @ ..] = golden.map(|text| hex::decode(text).unwrap());
        let key = GatewayKey::new(&[1; 32]);
        let frame = link::split(&hello_bytes).unwrap().unwrap();
        let (hello, version) = Hello::parse(&frame).unwrap();
        let fields = (hello.fingerprint, hello.instance, hello.stale_after_ns);
        assert_eq!(fields, (key.fingerprint(), 3, 4));
        let mut out = [0; PACKET_LENGTH_MAX];
        hello.encode(&mut out);
        // A later release offers more versions, and may append fields.
        out[5..7].copy_from_slice(&[0, 1]);
        assert!(out[2..].starts_with(&hello_bytes[2..]));
        let (transcript, length) = Transcript::challenge(&key, &frame, version, [5; 16], &mut out);
        assert_eq!(out[..length], challenge);
        let token = 6;
        let client = "192.0.2.7:9".parse().unwrap();
        let open = Request::Open { token, grace_ns: 7, client };
        let resume = Request::Resume { token, session: 7, next_number: 8, client };
        for (request, bytes) in [Request::Watch, open, resume].iter().zip(requests) {
            let length = transcript.encode_request(&key, request, &mut out);
            assert_eq!(out[..length], bytes);
            let frame = link::split(&bytes).unwrap().unwrap();
            assert_eq!(transcript.parse_request(&key, &frame), Ok(*request));
        }
    }

    /// A gateway of any release recognises the end of a logout by this number in a refusal.
    #[test]
    fn the_refusal_after_a_logout_has_the_number_of_version_1() {
        assert_eq!(lockstep_record::ResumeRefusal::LoggedOut as u8, 7);
    }

    #[test]
    fn follows_the_directory_and_refuses_the_cluster_key() {
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().join("keys");
        let keys = GatewayKeys::default();
        let cluster = SealKey::new(&[9; 32]).unwrap();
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
        let write = |name, bytes: &[u8]| write_key(&directory.join(name), bytes, 0o600);
        write("a.key", &[1; 32]);
        write("b.key", &[2; 32]);
        write("b.key.old", &[3; 32]);
        expect(&[1, 2], "");
        // Regression: a key that every user could read was first accepted without a message. Then it was ignored, so a
        // rolling restart disconnected its gateway's clients.
        write_key(&directory.join("c.key"), &[4; 32], 0o644);
        expect(&[1, 2, 4], "c.key has mode 0644");
        std::fs::remove_file(directory.join("c.key")).unwrap();
        // As in the middle of a copy.
        write("b.key", &[]);
        expect(&[1, 2], "b.key has 0 bytes");
        // Regression: one unreadable file prevented the revocation of all other keys.
        std::fs::remove_file(directory.join("a.key")).unwrap();
        expect(&[2], "b.key has 0 bytes");
        write("a.key", &[1; 32]);
        write("b.key", &[9; 32]);
        expect(&[1], "b.key is the cluster's key");
        std::fs::remove_dir_all(&directory).unwrap();
        expect(&[], "");
    }
}
