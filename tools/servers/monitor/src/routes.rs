//! The endpoints. A handler reads only the caches and the metrics file, so it never waits for the node.

use crate::access::{self, Access};
use crate::api;
use crate::assets::ASSETS;
use crate::cache::{Recent, lock, unix_ms};
use crate::export;
use crate::poller::Views;
use crate::reading::{MetricsFile, Reading};
use crate::sampler::Sampler;
use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::middleware::from_fn_with_state;
use axum::response::IntoResponse;
use axum::routing::get;
use lockstep_web::{Now, SharedHub};
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// Each reading takes cache lines from the node's threads, so all requests within this time share one.
const READING_LIFETIME: Duration = Duration::from_millis(50);
/// Serialised JSON is shared for this long, which limits the work that clients can cause.
const JSON_LIFETIME: Duration = Duration::from_millis(250);

/// What the threads share.
pub(crate) struct Caches {
    pub hub: SharedHub,
    pub has_feed: AtomicBool,
    pub sampler: Mutex<Sampler>,
    pub views: Mutex<Views>,
    consoles: BTreeMap<u64, String>,
    metrics_file: MetricsFile,
    reading: Recent<Arc<Reading>>,
    metrics: Recent<Bytes>,
    state: Recent<Bytes>,
    history: Recent<Bytes>,
}

impl Caches {
    pub fn new(metrics_file: PathBuf, hub: SharedHub, consoles: BTreeMap<u64, String>) -> Self {
        Self {
            hub,
            has_feed: AtomicBool::new(false),
            sampler: Mutex::default(),
            views: Mutex::default(),
            consoles,
            metrics_file: MetricsFile::new(metrics_file),
            reading: Recent::new(READING_LIFETIME),
            metrics: Recent::new(READING_LIFETIME),
            state: Recent::new(JSON_LIFETIME),
            history: Recent::new(JSON_LIFETIME),
        }
    }

    /// Adds a reading to the history.
    pub fn sample(&self) {
        let reading = self.metrics_file.read();
        let mut sampler = lock(&self.sampler);
        let time_ms = unix_ms();
        // A request may have found the run dead after this reading, which then still shows it up.
        if reading.run() != sampler.current().and_then(Reading::run)
            && let Some(ended) = self.metrics_file.take_ended()
            && ended.run() == sampler.current().and_then(Reading::run)
        {
            sampler.follow_run(&ended, time_ms);
        }
        sampler.add(reading, Instant::now(), time_ms);
        // The node keeps no history of features, so a change is read now even if no console is open.
        if std::mem::take(&mut sampler.has_feature_change) {
            lock(&self.views).last_request = Some(Instant::now());
        }
    }

    fn reading(&self) -> Arc<Reading> {
        self.reading.get(|| Arc::new(self.metrics_file.read()))
    }

    fn state(&self) -> api::State {
        let node = lock(&self.sampler).node.section();
        let feed = if !self.has_feed.load(Ordering::Relaxed) {
            api::Feed::Off
        } else if self.hub.lock().is_live(Now::read()) {
            api::Feed::Live
        } else {
            api::Feed::Stale
        };
        let mut views = lock(&self.views);
        views.last_request = Some(Instant::now());
        api::State {
            time_ms: unix_ms(),
            node,
            status: views.status.section(),
            cluster: views.cluster.section(),
            sessions: views.sessions.section(),
            features: views.features.section(),
            balances: views.balances.section(),
            feed,
            consoles: self.consoles.clone(),
        }
    }
}

/// `feed` has the routes of the market data.
pub(crate) fn router(caches: &Arc<Caches>, access: Access, feed: Router) -> Router {
    let mut router = Router::new()
        .route("/metrics", get(metrics))
        .route("/ready", get(ready))
        .route("/leader", get(leader))
        .route("/api/state", get(state))
        .route("/api/history", get(history))
        .with_state(Arc::clone(caches));
    for &(path, content_type, content) in ASSETS {
        router = router.route(path, get(move || async move { ([(CONTENT_TYPE, content_type)], content) }));
    }
    let not_found = "no such path; try /, /metrics, /ready or /leader\n";
    router
        .nest("/feed/", feed)
        .fallback(move || async move { (StatusCode::NOT_FOUND, not_found) })
        .layer(from_fn_with_state(Arc::new(access), access::guard))
}

async fn metrics(State(caches): State<Arc<Caches>>) -> impl IntoResponse {
    let text = caches.metrics.get(|| export::text(caches.reading()).into());
    ([(CONTENT_TYPE, export::CONTENT_TYPE)], text)
}

async fn ready(State(caches): State<Arc<Caches>>) -> impl IntoResponse {
    let reading = caches.reading();
    if reading.health.is_ready() && !reading.is_ready() {
        return verdict(false, "no_leader");
    }
    verdict(reading.is_ready(), reading.health.name())
}

async fn leader(State(caches): State<Arc<Caches>>) -> impl IntoResponse {
    let reading = caches.reading();
    if reading.health.is_ready() {
        let role = reading.role().unwrap_or("unknown");
        verdict(role == "leader", role)
    } else {
        verdict(false, reading.health.name())
    }
}

fn verdict(is_ok: bool, word: &str) -> (StatusCode, String) {
    let status = if is_ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, format!("{word}\n"))
}

async fn state(State(caches): State<Arc<Caches>>) -> impl IntoResponse {
    json(&caches.state, || caches.state())
}

async fn history(State(caches): State<Arc<Caches>>) -> impl IntoResponse {
    json(&caches.history, || lock(&caches.sampler).history())
}

fn json<T: Serialize>(cache: &Recent<Bytes>, build: impl FnOnce() -> T) -> ([(&'static str, &'static str); 1], Bytes) {
    let text = cache.get(|| serde_json::to_vec(&build()).expect("all keys are strings").into());
    ([("content-type", "application/json")], text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_runtime::counters::{CounterId as Id, Counters};
    use lockstep_runtime::health::{HEARTBEAT_AGE_MAX, NodeState, heartbeat_clock_ns};
    use std::path::Path;

    fn caches(path: &Path) -> Caches {
        Caches::new(path.to_owned(), SharedHub::new(crate::monitor::LIMITS), BTreeMap::new())
    }

    fn start(path: &Path, leader: u64, term: u64) -> Counters {
        let node = Counters::create(path).unwrap();
        node.state().set(NodeState::Running as u64);
        node.counter(Id::LeaderId).set(leader);
        node.counter(Id::Term).set(term);
        node
    }

    fn sample(caches: &Caches, node: &Counters) {
        node.heartbeat().set(heartbeat_clock_ns() + HEARTBEAT_AGE_MAX.as_nanos() as u64);
        caches.sample();
    }

    /// Regression: `admin restart` was marked "this node is dead", and its leadership transfer "failover".
    #[test]
    fn planned_restart_differs_from_a_crash_however_fast_it_is() {
        let planned = ["planned stop", "this node restarted", "transfer: node 2 leads term 2"];
        let crash = ["this node is dead", "this node restarted", "failover: node 2 leads term 2"];
        for (is_planned, state, expected) in [(1, "stopped", planned), (0, "dead", crash)] {
            for is_seen_down in [true, false] {
                let directory = tempfile::tempdir().unwrap();
                let path = directory.path().join("metrics");
                let caches = caches(&path);
                let node = start(&path, 1, 1);
                sample(&caches, &node);
                node.counter(Id::TransferTerm).set(2 * is_planned);
                node.counter(Id::PlannedStop).set(is_planned);
                drop(node);
                if is_seen_down {
                    caches.sample();
                    assert_eq!(caches.state().node.data.unwrap().state, state);
                }
                sample(&caches, &start(&path, 2, 2));
                let markers = lock(&caches.sampler).history().markers;
                assert_eq!(Vec::from_iter(markers.iter().map(|it| it.text.as_str())), expected);
            }
        }
    }

    /// Regression: an activation and its revert were missing from the history if no console was open between them.
    #[test]
    fn feature_change_is_polled_without_a_console() {
        for is_active_at_start in [false, true] {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("metrics");
            let caches = caches(&path);
            let node = start(&path, 1, 1);
            let is_polled = |is_active: bool| {
                node.labelled(Id::FeatureActive, "work_max").set(is_active.into());
                sample(&caches, &node);
                lock(&caches.views).last_request.take().is_some()
            };
            assert_eq!(is_polled(is_active_at_start), is_active_at_start);
            assert!(!is_polled(is_active_at_start));
            assert!(is_polled(!is_active_at_start));
        }
    }
}
