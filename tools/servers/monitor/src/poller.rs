//! Queries the admin socket for all consoles together, and only while one is open or after a feature change.
//! It needs only the role *view*.

use crate::api::{Balances, FeatureChange, Features, Session, Sessions};
use crate::cache::{Polled, lock, unix_ms};
use crate::reading::Reading;
use lockstep_admin_api::client::{AdminClient, ClientError};
use lockstep_admin_api::protocol::{
    AccountView, ClusterView, Command, FeatureView, Problem, ProblemCode, Request, SessionView, ShowBalances,
    StatusView,
};
use lockstep_runtime::counters::CounterId;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// The pause between two rounds of queries. Every second round also reads sessions, features and balances.
const PERIOD: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(2);
/// A console counts as open for this long after its last request.
const CONSOLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The engine thread serves each page of up to 1,000 sessions, so a venue with more has only its lowest ids listed.
const SESSION_PAGES_MAX: usize = 2;
/// For its counts, `show status` makes the engine thread visit every id up to the capacities. This is the average rate.
const STATUS_IDS_PER_SECOND: u64 = 4096;
const SESSION_ROWS_MAX: usize = 200;
const FEATURE_CHANGES_MAX: usize = 100;

/// What the poller shares with the server.
#[derive(Default)]
pub(crate) struct Views {
    pub last_request: Option<Instant>,
    pub status: Polled<StatusView>,
    pub cluster: Polled<ClusterView>,
    pub sessions: Polled<Sessions>,
    pub features: Polled<Features>,
    pub balances: Polled<Balances>,
}

/// Why a round of queries has ended early.
#[derive(Debug, thiserror::Error)]
enum PollError {
    #[error("no admin socket: set admin.enabled, or start the monitor with --socket")]
    NoSocket,
    #[error("the node is not up")]
    NodeDown,
    #[error(transparent)]
    Client(#[from] ClientError),
}

pub(crate) struct Poller {
    socket: Option<PathBuf>,
    client: Option<AdminClient>,
    rounds: u64,
    next_round: Instant,
    /// When the status was last requested. A request that times out costs the node as much as any other.
    status_requested: Option<Instant>,
    /// Each session's next message number at the last success.
    next_outbound: HashMap<u32, u64>,
}

impl Poller {
    pub fn new(socket: Option<PathBuf>) -> Self {
        Self {
            socket,
            client: None,
            rounds: 0,
            next_round: Instant::now(),
            status_requested: None,
            next_outbound: HashMap::new(),
        }
    }

    /// Runs a round if one is due. It blocks, but never while it holds `views`. `status_pause` is `None` unless the
    /// node is up.
    pub fn poll(&mut self, views: &Mutex<Views>, status_pause: Option<Duration>) {
        let last_request = lock(views).last_request;
        if last_request.is_none_or(|at| at.elapsed() > CONSOLE_TIMEOUT) {
            self.disconnect();
        } else if Instant::now() >= self.next_round {
            if let Err(error) = self.round(views, status_pause) {
                // A late response may still arrive on this connection.
                self.disconnect();
                let mut views = lock(views);
                views.status.fail(&error);
                views.cluster.fail(&error);
                views.sessions.fail(&error);
                views.balances.fail(&error);
                views.features.fail(&error);
            }
            self.next_round = Instant::now() + PERIOD;
        }
    }

    fn disconnect(&mut self) {
        self.client = None;
        self.rounds = 0;
        self.next_outbound.clear();
    }

    fn round(&mut self, views: &Mutex<Views>, status_pause: Option<Duration>) -> Result<(), PollError> {
        let socket = self.socket.as_ref().ok_or(PollError::NoSocket)?;
        let Some(pause) = status_pause else {
            self.status_requested = None;
            // Connections to a frozen node would fill its listen backlog.
            return Err(PollError::NodeDown);
        };
        let mut client = match self.client.take() {
            Some(client) => client,
            None => AdminClient::connect_within(socket, TIMEOUT)?,
        };
        lock(views).status.pause = pause;
        if self.status_requested.is_none_or(|at| at.elapsed() >= pause) {
            self.status_requested = Some(Instant::now());
            let status = outcome(client.ask(Command::ShowStatus, None))?;
            lock(views).status.set(status);
        }
        let cluster = outcome(client.ask(Command::ShowCluster, None))?;
        lock(views).cluster.set(cluster);
        if self.rounds.is_multiple_of(2) {
            let sessions = outcome(read_sessions(&mut client))?;
            let features: Result<Option<Vec<FeatureView>>, _> = outcome(client.ask(Command::ShowFeatures, None))?;
            let has_funds = |list: &Vec<FeatureView>| list.iter().any(|it| it.name == "funds" && it.since.is_some());
            let balances = match &features {
                Ok(Some(list)) if has_funds(list) => outcome(read_balances(&mut client))?,
                Ok(_) => Ok(None),
                Err(error) => Err(error.clone()),
            };
            let mut views = lock(views);
            views.balances.set(balances);
            let age = views.sessions.age();
            let known = views.features.data();
            let features = features.map(|it| it.map(|it| with_history(it, known, unix_ms())));
            views.features.set(features);
            views.sessions.set(sessions.map(|it| it.map(|it| self.rank(it, age))));
        }
        (self.client, self.rounds) = (Some(client), self.rounds + 1);
        Ok(())
    }

    /// Keeps the sessions that matter most. `age` is the time since the last list.
    fn rank(&mut self, (views, has_more): (Vec<SessionView>, bool), age: Option<Duration>) -> Sessions {
        let numbers = views.iter().map(|it| (it.id, it.next_outbound)).collect();
        let before = std::mem::replace(&mut self.next_outbound, numbers);
        let row = |view: SessionView| {
            // The numbers restart with each trading session.
            let sent = before.get(&view.id).and_then(|it| view.next_outbound.checked_sub(*it));
            let messages_per_second = sent.zip(age).map(|(sent, age)| sent as f64 / age.as_secs_f64());
            Session { view, messages_per_second }
        };
        let mut rows: Vec<_> = views.into_iter().map(row).collect();
        rows.sort_by_key(|it| Reverse((it.view.connected, it.messages_per_second.unwrap_or(0.0) as u64)));
        let truncated = has_more || rows.len() > SESSION_ROWS_MAX;
        rows.truncate(SESSION_ROWS_MAX);
        Sessions { rows, truncated }
    }
}

/// The least time between two requests for the status. It is 0 with the default capacities.
pub(crate) fn status_pause(node: &Reading) -> Duration {
    let limits = node.series(CounterId::CapacityLimit).iter();
    let scanned = limits.filter(|it| ["sessions", "instruments"].contains(&&*it.label_value));
    Duration::from_secs(scanned.map(|it| it.value).max().unwrap_or(0) / STATUS_IDS_PER_SECOND)
}

/// The outer error ends the connection. The inner one is the node's response.
fn outcome<T>(result: Result<T, ClientError>) -> Result<Result<Option<T>, Problem>, ClientError> {
    match result {
        Ok(reply) => Ok(Ok(Some(reply))),
        Err(ClientError::Problem(it)) if it.code == ProblemCode::NotFound => Ok(Ok(None)),
        Err(ClientError::Problem(problem)) => Ok(Err(problem)),
        Err(error) => Err(error),
    }
}

/// The first pages of sessions, and whether there are more pages.
fn read_sessions(client: &mut AdminClient) -> Result<(Vec<SessionView>, bool), ClientError> {
    let mut request = Request::new(Command::ShowSessions);
    let mut sessions = Vec::new();
    for _ in 0..SESSION_PAGES_MAX {
        let page = Vec::<SessionView>::try_from(client.exchange(&mut request)?);
        sessions.extend(page.map_err(|e| ClientError::InvalidResponse(e.to_string()))?);
        if request.after.is_none() {
            break;
        }
    }
    Ok((sessions, request.after.is_some()))
}

fn read_balances(client: &mut AdminClient) -> Result<Balances, ClientError> {
    let mut request = Request::new(Command::ShowBalances(ShowBalances::default()));
    let page = Vec::<AccountView>::try_from(client.exchange(&mut request)?);
    let mut accounts = page.map_err(|e| ClientError::InvalidResponse(e.to_string()))?;
    if let Some(fee_account) = accounts.first_mut() {
        // The console does not show the supply, which can have thousands of assets.
        fee_account.supply = None;
    }
    Ok(Balances { accounts, truncated: request.after.is_some() })
}

/// Adds what has changed since `known` to its history. The node keeps only the last change of each active feature.
fn with_history(current: Vec<FeatureView>, known: Option<&Features>, now_ms: u64) -> Features {
    let mut history = known.map_or_else(Vec::new, |it| it.history.clone());
    for feature in &current {
        let old = known.and_then(|it| it.current.iter().find(|old| old.name == feature.name));
        if old.and_then(|old| old.since) != feature.since {
            history.push(FeatureChange {
                time_ms: feature.since.map_or(now_ms, |it| it.timestamp / 1_000_000),
                sequence: feature.since.map(|it| it.sequence),
                name: feature.name.clone(),
                before: feature.previous.clone().or(old.map(|old| old.value.clone())),
                after: feature.value.clone(),
            });
        }
    }
    history.sort_by_key(|change| Reverse(change.time_ms));
    history.truncate(FEATURE_CHANGES_MAX);
    Features { current, history }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reading::tests::TestNode;
    use serde_json::json;
    use std::os::unix::net::UnixListener;

    /// Regression: an open console made the engine thread scan the whole session table every second.
    #[test]
    fn status_of_a_large_venue_is_not_requested_in_every_round() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("s");
        let listener = UnixListener::bind(&path).unwrap();
        // Reads the first request of each connection, and hangs up.
        let server = std::thread::spawn(move || {
            [(); 4].map(|()| {
                let mut bytes = [0; 512];
                let length = std::io::Read::read(&mut listener.accept().unwrap().0, &mut bytes);
                String::from_utf8_lossy(&bytes[..length.unwrap()]).contains("show_status")
            })
        });
        let node = TestNode::new();
        let views = Mutex::default();
        let mut poller = Poller::new(Some(path));
        for sessions in [1024, 1024, 16_000_000, 16_000_000] {
            let limit = node.counters.labelled(CounterId::CapacityLimit, "sessions");
            limit.set(sessions);
            let pause = status_pause(&node.read());
            assert!(poller.round(&views, Some(pause)).is_err());
            poller.disconnect();
        }
        assert_eq!(server.join().unwrap(), [true, true, false, false]);
    }

    #[test]
    fn history_has_each_change_once() {
        let view = |value: &str, since: Option<u64>| {
            let since = since.map(|at| json!({"sequence": at, "timestamp": at * 1_000_000}));
            let view = json!({"number": 1, "name": "work_max", "description": "", "type": "number", "value": value,
                "default": "0", "min": "0", "max": "9", "release": "", "since": since});
            vec![serde_json::from_value(view).unwrap()]
        };
        let mut features = with_history(view("0", None), None, 1);
        for (value, since) in [("5", Some(2)), ("5", Some(2)), ("7", Some(3)), ("0", None), ("0", None)] {
            features = with_history(view(value, since), Some(&features), 4);
        }
        let changes = features.history.iter();
        let changes: Vec<_> = changes.map(|it| (it.time_ms, it.before.as_deref().unwrap(), &*it.after)).collect();
        assert_eq!(changes, [(4, "7", "0"), (3, "5", "7"), (2, "0", "5")]);
    }

    #[test]
    fn sessions_are_bounded_and_the_busiest_connected_come_first() {
        let list = |busy: u64| {
            let view = |id: u32| {
                let view = json!({"id": id, "user": "", "firm": 1, "firm_code": "", "permitted_firms": [], "has_password": true,
                    "connected": id >= 299, "epoch": 1, "next_outbound": if id == 300 { busy } else { 1 }, "open_orders": 0,
                    "order_entry": true, "entry": "", "cancel_on_disconnect": false, "self_trade_group": 0, "self_trade_mode": ""});
                serde_json::from_value(view).unwrap()
            };
            ((1..=300).map(view).collect(), false)
        };
        let mut poller = Poller::new(None);
        poller.rank(list(1), None);
        let sessions = poller.rank(list(101), Some(Duration::from_secs(2)));
        assert!(sessions.truncated && sessions.rows.len() == SESSION_ROWS_MAX);
        let first = sessions.rows[..3].iter().map(|it| (it.view.id, it.messages_per_second));
        assert_eq!(first.collect::<Vec<_>>(), [(300, Some(50.0)), (299, Some(0.0)), (1, Some(0.0))]);
    }
}
