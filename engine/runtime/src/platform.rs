//! What a node needs from the machine besides storage and network: clocks, random numbers, host names, interfaces, and
//! the id of the boot.
//!
//! Code of a node gets them only from here. So a test or the simulator can supply its own, and then every run can be
//! repeated.

use crate::agent::Now;
use crate::process::binary_hash::sha256_of;
use crate::process::signals;
use lockstep_core::Capacity;
use lockstep_journal::{BootId, random_id};
use lockstep_random::Random;
pub use lockstep_xdp::Interface;
use std::fmt::Debug;
use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Gives a node its clocks, random numbers and the id of the boot.
pub trait Platform: Send + Sync + Debug {
    /// The wall clock: ns since the Unix epoch, UTC. It may step in either direction.
    fn wall_ns(&self) -> u64;

    /// The monotonic clock: ns since some moment before the node's start.
    fn monotonic_ns(&self) -> u64;

    /// Sixteen random bytes. Keys and ids depend on them, so they must not be predictable.
    ///
    /// # Errors
    /// If the system's random source fails.
    fn random_id(&self) -> io::Result<[u8; 16]>;

    /// The id of the machine's present boot. It changes with each restart, after which everything that was only in
    /// memory is lost.
    ///
    /// # Errors
    /// If the system does not report it.
    fn boot_id(&self) -> io::Result<BootId>;

    /// The first 16 bytes of the SHA-256 of the running binary; zeros if it cannot be read.
    fn binary_hash(&self) -> [u8; 16];

    /// A directory in memory. Its files survive the process, but not a restart of the machine.
    fn memory_directory(&self) -> &Path;

    /// Looks up the addresses of a host name, in order of preference. It may block for many seconds.
    ///
    /// # Errors
    /// If the name is unknown, or no name server responds.
    fn resolve(&self, name: &str) -> io::Result<Vec<IpAddr>>;

    /// The network interfaces and their addresses. It may block briefly.
    ///
    /// # Errors
    /// If the system does not report them.
    fn interfaces(&self) -> io::Result<Vec<Interface>>;

    /// Whether a shutdown has been requested. A long recovery polls this.
    fn must_stop(&self) -> bool {
        false
    }

    /// The memory that the state may take, and the features that this binary supports.
    fn capacity(&self) -> Capacity {
        Capacity::default()
    }
}

/// A platform that the parts of a node share.
pub type SharedPlatform = Arc<dyn Platform>;

/// Reads the host's wall clock: ns since the Unix epoch, UTC.
#[inline]
#[expect(clippy::disallowed_methods, reason = "the wall clock of `ThisMachine`")]
pub fn system_time_ns() -> u64 {
    // A clock before 1970 counts as a change beyond the limit, and is refused.
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_nanos() as u64)
}

/// The machine that this process runs on.
#[derive(Clone, Copy, Debug)]
pub struct ThisMachine {
    begun: Instant,
    state_bytes_max: u64,
}

impl ThisMachine {
    /// Creates the platform, without a limit on the state's memory. Its monotonic time begins now.
    pub fn shared() -> SharedPlatform {
        Self::holding(u64::MAX)
    }

    /// Creates the platform of a node whose state may take this much memory.
    #[expect(clippy::disallowed_methods, reason = "the real `Platform`")]
    pub fn holding(state_bytes_max: u64) -> SharedPlatform {
        Arc::new(Self { begun: Instant::now(), state_bytes_max })
    }
}

#[expect(clippy::disallowed_methods, reason = "the real `Platform`")]
impl Platform for ThisMachine {
    #[inline]
    fn wall_ns(&self) -> u64 {
        system_time_ns()
    }

    #[inline]
    fn monotonic_ns(&self) -> u64 {
        self.begun.elapsed().as_nanos() as u64
    }

    fn random_id(&self) -> io::Result<[u8; 16]> {
        random_id()
    }

    fn boot_id(&self) -> io::Result<BootId> {
        BootId::current()
    }

    fn binary_hash(&self) -> [u8; 16] {
        // The link leads to the running binary, even if its file was replaced or removed.
        static HASH: OnceLock<[u8; 16]> = OnceLock::new();
        *HASH.get_or_init(|| hash_of(Path::new("/proc/self/exe")).unwrap_or_default())
    }

    fn memory_directory(&self) -> &Path {
        Path::new("/dev/shm")
    }

    fn resolve(&self, name: &str) -> io::Result<Vec<IpAddr>> {
        lockstep_net::resolve(name)
    }

    fn interfaces(&self) -> io::Result<Vec<Interface>> {
        lockstep_xdp::interfaces()
    }

    fn must_stop(&self) -> bool {
        signals::stop_requested()
    }

    fn capacity(&self) -> Capacity {
        Capacity { state_bytes_max: self.state_bytes_max, ..Capacity::default() }
    }
}

#[expect(clippy::disallowed_methods, reason = "the real `Platform`")]
fn hash_of(file: &Path) -> io::Result<[u8; 16]> {
    let hash = sha256_of(&File::open(file)?)?;
    Ok(std::array::from_fn(|at| hash[at]))
}

/// A machine for tests and the simulator: the caller moves its clocks, and its random numbers follow from a seed.
#[derive(Debug)]
pub struct SimulatedMachine {
    wall_ns: AtomicU64,
    monotonic_ns: AtomicU64,
    /// State of a [`Random`].
    random: AtomicU64,
    boot_id: BootId,
    memory_directory: PathBuf,
    must_stop: AtomicBool,
    features_max: AtomicU32,
    ignores_order_rule: AtomicBool,
    state_bytes_max: AtomicU64,
    network: Mutex<SimulatedHost>,
}

/// The network configuration of a [`SimulatedMachine`].
#[derive(Clone, Debug, Default)]
pub struct SimulatedHost {
    /// The records that its name server has. A name may have several.
    pub names: Vec<(String, IpAddr)>,
    pub interfaces: Vec<Interface>,
}

impl SimulatedMachine {
    /// Creates a machine that has just booted. `memory_directory` must be a real directory which no other machine or
    /// boot uses.
    pub fn new(seed: u64, wall_ns: u64, memory_directory: &Path) -> Self {
        let mut machine = Self {
            wall_ns: AtomicU64::new(wall_ns),
            monotonic_ns: AtomicU64::new(0),
            random: AtomicU64::new(seed),
            boot_id: BootId::ZERO,
            memory_directory: memory_directory.to_owned(),
            must_stop: AtomicBool::new(false),
            features_max: AtomicU32::new(Capacity::default().features_max),
            ignores_order_rule: AtomicBool::new(false),
            state_bytes_max: AtomicU64::new(u64::MAX),
            network: Mutex::default(),
        };
        machine.boot_id = BootId(machine.random_bytes());
        machine
    }

    /// Moves both clocks forward by the same time.
    pub fn advance(&self, by: Duration) {
        let by_ns = by.as_nanos() as u64;
        self.wall_ns.fetch_add(by_ns, Ordering::Relaxed);
        self.monotonic_ns.fetch_add(by_ns, Ordering::Relaxed);
    }

    /// Installs a release whose last feature has this number. The next start runs it.
    pub fn install(&self, features_max: u32) {
        self.features_max.store(features_max, Ordering::Relaxed);
    }

    /// Installs a wrong release, or the correct one again: see [`Capacity::ignores_order_rule`]. The next start runs
    /// it.
    pub fn set_ignores_order_rule(&self, ignores: bool) {
        self.ignores_order_rule.store(ignores, Ordering::Relaxed);
    }

    /// Sets the memory that the state may take from the next start on.
    pub fn set_state_bytes_max(&self, bytes: u64) {
        self.state_bytes_max.store(bytes, Ordering::Relaxed);
    }

    /// The network configuration, to read or change. Drop the guard before the node takes a step.
    pub fn network(&self) -> MutexGuard<'_, SimulatedHost> {
        self.network.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the wall clock.
    pub fn set_wall_ns(&self, wall_ns: u64) {
        self.wall_ns.store(wall_ns, Ordering::Relaxed);
    }

    /// Requests a shutdown, as SIGTERM does, or retracts the request.
    pub fn set_must_stop(&self, must_stop: bool) {
        self.must_stop.store(must_stop, Ordering::Relaxed);
    }

    /// Both clocks, in the form that agents and workers get.
    pub fn now(&self) -> Now {
        Now { monotonic_ns: self.monotonic_ns() }
    }

    fn random_u64(&self) -> u64 {
        let state = self.random.fetch_add(Random::STEP, Ordering::Relaxed);
        Random(state).next()
    }

    fn random_bytes(&self) -> [u8; 16] {
        let high = u128::from(self.random_u64());
        let low = u128::from(self.random_u64());
        (high << 64 | low).to_le_bytes()
    }
}

impl Platform for SimulatedMachine {
    fn wall_ns(&self) -> u64 {
        self.wall_ns.load(Ordering::Relaxed)
    }

    fn monotonic_ns(&self) -> u64 {
        self.monotonic_ns.load(Ordering::Relaxed)
    }

    fn random_id(&self) -> io::Result<[u8; 16]> {
        Ok(self.random_bytes())
    }

    fn boot_id(&self) -> io::Result<BootId> {
        Ok(self.boot_id)
    }

    fn binary_hash(&self) -> [u8; 16] {
        [1; 16]
    }

    fn memory_directory(&self) -> &Path {
        &self.memory_directory
    }

    fn resolve(&self, name: &str) -> io::Result<Vec<IpAddr>> {
        let network = self.network();
        let records = network.names.iter().filter(|(known, _)| known == name);
        Ok(records.map(|(_, ip)| *ip).collect())
    }

    fn interfaces(&self) -> io::Result<Vec<Interface>> {
        Ok(self.network().interfaces.clone())
    }

    fn must_stop(&self) -> bool {
        self.must_stop.load(Ordering::Relaxed)
    }

    fn capacity(&self) -> Capacity {
        Capacity {
            features_max: self.features_max.load(Ordering::Relaxed),
            ignores_order_rule: self.ignores_order_rule.load(Ordering::Relaxed),
            forgets_debit: false,
            orders_reserved: None,
            state_bytes_max: self.state_bytes_max.load(Ordering::Relaxed),
        }
    }
}

/// Measures how long something takes, for reports.
#[derive(Clone, Debug)]
pub struct Stopwatch {
    platform: SharedPlatform,
    begun_ns: u64,
}

impl Stopwatch {
    pub fn start(platform: &SharedPlatform) -> Self {
        Self { begun_ns: platform.monotonic_ns(), platform: Arc::clone(platform) }
    }

    /// See [`Platform::must_stop`].
    pub fn must_stop(&self) -> bool {
        self.platform.must_stop()
    }

    pub fn elapsed_ms(&self) -> u64 {
        (self.platform.monotonic_ns() - self.begun_ns) / 1_000_000
    }
}
