//! The keys that are in use, and the admission of a request.

use super::active_key::ActiveKey;
use super::config::Config;
use super::errors;
use super::keys::{Credentials, KeyKind, MasterKeys};
use super::link::{Link, Venue};
use super::metrics::Metrics;
use super::products::{Product, ProductCache};
use super::session::Session;
use super::store::{Settings, Store, StoredKey};
use super::subscribers::Subscribers;
use crate::hub::SharedHub;
use crate::limits::Now;
use crate::outbox::Memory;
use crate::rest::Failure;
use lockstep_runtime::address_list::AddressList;
use lockstep_server_common::throttle::Budget;
use lockstep_server_common::translator::login::{Gateways, Principal};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::time::Instant;

/// So many revoked keys may keep sending requests without counting against `keys_max`. Each stays in memory for the
/// backoff of its logins.
const REVOKED_KEYS_MAX: usize = 10_000;

/// The keys in use, by the padded user and the password. So a revoked key shares nothing with its user's new one.
/// `None` once closed.
type ActiveKeys = Option<BTreeMap<Vec<u8>, Arc<ActiveKey>>>;

pub struct Service {
    pub config: Config,
    pub memory: Memory,
    pub metrics: Metrics,
    /// The REST requests that have been admitted, and have no response yet.
    pub requests: AtomicU32,
    /// The threads that serve orders. [`Self::admit`] is also called on others.
    pub runtime: Handle,
    /// The threads that write to signed WebSockets.
    pub writers: Handle,
    pub venue: Venue,
    key: MasterKeys,
    active_keys: Mutex<ActiveKeys>,
}

impl Service {
    pub fn new(
        config: Config,
        key: MasterKeys,
        gateways: AddressList,
        hub: &SharedHub,
        history: Settings,
        writers: Handle,
    ) -> io::Result<Self> {
        let memory = hub.lock().memory();
        let metrics = Metrics::default();
        metrics.keys_max.set(config.keys_max.into());
        for fingerprint in key.fingerprints() {
            metrics.master_keys.get_or_create(&[("fingerprint", fingerprint)]).set(1);
        }
        let store = Store::start(history, metrics.history.clone())?;
        Ok(Self {
            venue: Venue {
                gateways: Gateways::new(gateways, config.proxy_source),
                products: ProductCache::new(hub),
                store,
                revoked_count: AtomicUsize::new(0),
                is_full: AtomicBool::new(false),
                login_turn: Default::default(),
            },
            config,
            memory,
            metrics,
            requests: AtomicU32::new(0),
            runtime: Handle::current(),
            writers,
            key,
            active_keys: Mutex::new(Some(BTreeMap::new())),
        })
    }

    /// Checks the signature over `parts`, which begin with the method, and the key's rate limit and permission. Returns
    /// the active key, which the key's first request creates.
    pub fn admit(
        self: &Arc<Self>,
        credentials: Credentials<'_>,
        parts: &[&[u8]],
        address: SocketAddr,
    ) -> Result<Arc<ActiveKey>, Failure> {
        let now = Now::read();
        let Some(key) = self.key.verify(credentials, parts, now.unix_ns) else {
            self.metrics.record_bad_signature(credentials.key, address.ip(), now.monotonic_ns);
            return Err(errors::unauthorized());
        };
        let login = key.login;
        let client = Principal { login, address };
        let name = [&login.user.padded()[..], login.password.as_bytes()].concat();
        let rate = self.config.requests_per_second_max;
        let products = self.venue.products.current();
        let mut active_keys = self.active_keys();
        let active_keys = active_keys.as_mut().ok_or_else(errors::closed)?;
        if !active_keys.contains_key(&name) {
            if self.keys_in_use(active_keys.len()) >= self.config.keys_max as usize {
                let why = format!("keys_max ({}) keys are in use; the operator can raise it", self.config.keys_max);
                self.metrics.warn(&why);
                return Err(errors::not_sent(why));
            }
            let session = Session::new(Subscribers::new(self.memory.clone(), key.kind));
            let requests = Budget::new(2 * rate, 1_000_000_000 / u64::from(rate));
            let active_key = Arc::new(ActiveKey::new(key.kind, session, client, requests));
            self.runtime.spawn(Arc::clone(self).serve(name.clone(), Arc::clone(&active_key)));
            active_keys.insert(name.clone(), active_key);
            if key.kind == KeyKind::Legacy {
                self.metrics.record_legacy_key(login.user);
            }
        }
        let active_key = &active_keys[&name];
        let mut state = active_key.lock();
        state.session.follow_products(&products);
        state.client = client;
        state.last_request = Instant::now();
        if parts[0] == b"DELETE" {
            if !state.cancels.try_take(now.monotonic_ns) {
                return Err(errors::rate_limited(format_args!(
                    "a key may send {rate} cancels a second; DELETE /orders cancels many orders at once"
                )));
            }
        } else if !state.requests.try_take(now.monotonic_ns) {
            return Err(errors::rate_limited(format_args!(
                "a key may send {rate} requests a second, and a long list counts as several"
            )));
        }
        if key.kind == KeyKind::ReadOnly && !parts[0].starts_with(b"GET") {
            return Err(errors::read_only());
        }
        Ok(Arc::clone(active_key))
    }

    /// How many of `active_count` keys count against `keys_max`.
    fn keys_in_use(&self, active_count: usize) -> usize {
        active_count.saturating_sub(self.venue.revoked_count.load(Ordering::Relaxed).min(REVOKED_KEYS_MAX))
    }

    /// Runs a key's connection, and removes the key once it is idle.
    async fn serve(self: Arc<Self>, name: Vec<u8>, active_key: Arc<ActiveKey>) {
        let link = Link { active_key: &active_key, venue: &self.venue, metrics: &self.metrics };
        loop {
            link.run().await;
            // A request may have been admitted meanwhile. Admission takes this lock, so none can follow the check.
            let mut active_keys = self.active_keys();
            if active_key.lock().is_idle(Instant::now()) {
                if let Some(active_keys) = active_keys.as_mut() {
                    active_keys.remove(&name);
                }
                link.set_revoked(false);
                return;
            }
        }
    }

    pub fn product(&self, id: &str) -> Result<Arc<Product>, Failure> {
        let products = self.venue.products.current();
        if products.revision == 0 {
            return Err(errors::never_live());
        }
        products.find(id).cloned().ok_or_else(errors::product_not_found)
    }

    /// The metrics, in the text format of Prometheus.
    pub fn scrape(&self) -> String {
        // The database's thread cannot report that it hangs.
        self.metrics.history.available.set(self.venue.store.is_available().into());
        let active_count = self.active_keys().as_ref().map_or(0, BTreeMap::len);
        self.metrics.keys.set(self.keys_in_use(active_count) as i64);
        let now_ns = Now::read().unix_ns;
        let away_seconds = |key: StoredKey| {
            let is_away = key.is_open_ended && self.keys_of(key.user).is_empty();
            (key.user, if is_away { now_ns.saturating_sub(key.time_ns).div_ceil(1_000_000_000).max(1) } else { 0 })
        };
        self.metrics.encode(self.venue.store.keys().into_iter().map(away_seconds))
    }

    /// The active keys with this name that the venue has not refused. There are several only until it has.
    pub fn keys_of(&self, user: [u8; 6]) -> Vec<Arc<ActiveKey>> {
        let active_keys = self.active_keys();
        let later = active_keys.iter().flat_map(|all| all.range(user.to_vec()..));
        let named = later.take_while(|(name, _)| name.starts_with(&user)).map(|(_, key)| key);
        Vec::from_iter(named.filter(|key| !key.lock().is_revoked).cloned())
    }

    /// Admits no further request or login, and closes the WebSockets. Requests that have been sent get their responses.
    pub fn close(&self) {
        let active_keys = self.active_keys().take();
        for active_key in active_keys.into_iter().flat_map(BTreeMap::into_values) {
            active_key.update(|state| {
                state.is_closed = true;
                state.save();
                state.session.subscribers.close();
            });
        }
    }

    fn active_keys(&self) -> MutexGuard<'_, ActiveKeys> {
        self.active_keys.lock().expect("a panic ends the process")
    }
}
