//! What a node reports to systemd and in its metrics file: state, readiness and the watchdog. The test is the service
//! manager.
#![allow(unsafe_code)]

use crate::cluster::Cluster;
use crate::support::admin::good;
use crate::support::cluster::{CLUSTER, NODES};
use crate::support::fixture::{Fixture, plan, stop_cleanly};
use crate::support::process::binary;
use crate::support::restart::{AT_ONCE, Binaries, begin, restart};
use crate::support::systemd::{FEED, Manager};
use crate::support::wait::{TIMEOUT, wait_until};
use crate::venue::{VenueDir, VenueOptions};
use lockstep_config::ClusterIds;
use lockstep_journal::directory::read_meta;
use lockstep_journal::storage::DirectStorage;
use lockstep_runtime::counters::CountersView;
use lockstep_runtime::health::{Health, NodeState};
use lockstep_test_venues::gateway::GatewayDir;
use lockstep_venue_runner::child::Running;
use std::fs;
use std::process::{Command, Stdio};

fn health(directory: &VenueDir) -> Health {
    CountersView::open(&directory.counters()).expect("the metrics file").health()
}

#[track_caller]
fn await_state(directory: &VenueDir, state: NodeState) {
    wait_until(state.name(), || health(directory).state() == Some(state));
}

/// One thread of a child, stopped by ptrace(2) until this is dropped.
struct StoppedThread(libc::pid_t);

impl StoppedThread {
    fn new(process: u32, name: &str) -> Self {
        let tasks = fs::read_dir(format!("/proc/{process}/task")).expect("threads");
        let mut paths = tasks.map(|task| task.expect("a thread").path());
        let path = paths.find(|path| fs::read_to_string(path.join("comm")).is_ok_and(|comm| comm.trim() == name));
        let path = path.expect("the thread");
        let id = path.file_name().and_then(|id| id.to_str()?.parse().ok());
        let this = Self(id.expect("its id"));
        for request in [libc::PTRACE_SEIZE, libc::PTRACE_INTERRUPT] {
            assert!(this.trace(request), "ptrace: {}", std::io::Error::last_os_error());
        }
        // SAFETY: no memory is passed.
        let stopped = unsafe { libc::waitpid(this.0, std::ptr::null_mut(), libc::__WALL) };
        assert_eq!(stopped, this.0);
        let status = fs::read_to_string(path.join("status")).expect("its status");
        assert!(status.contains("tracing stop"), "{status}");
        this
    }

    fn trace(&self, request: libc::c_uint) -> bool {
        // SAFETY: these requests take no address and no data.
        unsafe { libc::ptrace(request, self.0, 0_usize, 0_usize) == 0 }
    }
}

impl Drop for StoppedThread {
    fn drop(&mut self) {
        self.trace(libc::PTRACE_DETACH);
    }
}

#[test]
fn a_stuck_order_thread_starves_the_watchdog_and_ends_readiness() {
    let layout = "[[thread]]\nidle = \"park\"\nagents = [\"order_entry\", \"sequencer\", \"consensus\", \"journal\", \"stream\"]\n\
        [[thread]]\nidle = \"park\"\nagents = [\"engine\"]\n\
        [[thread]]\nidle = \"park\"\nagents = [\"snapshot\"]";
    let fixture = Fixture::formatted(VenueOptions { more: layout.to_owned(), ..plan() });
    let manager = Manager::new();
    let directory = &fixture.directory;
    let mut venue = manager.serve(directory);
    let start = manager.expect("READY=1");
    assert!(start.iter().any(|line| line == "STATUS=recovering"), "{start:?}");
    assert_eq!(start.last().map(String::as_str), Some("STATUS=running"));
    venue.wait_listening().expect("it listens");

    // Neither an idle venue nor a thread outside the order path matters.
    let snapshots = StoppedThread::new(venue.id(), "agents-2");
    manager.expect_feeds();
    await_state(directory, NodeState::Running);
    drop(snapshots);

    let engine = StoppedThread::new(venue.id(), "agents-1");
    let stalled = "STATUS=stalled: thread agents-1 (engine) makes no progress";
    manager.expect(stalled);
    await_state(directory, NodeState::Stalled);
    // The heartbeat goes on, but the watchdog is not fed.
    for _ in 0..8 {
        let mut oldest = std::time::Duration::ZERO;
        wait_until("a heartbeat", || {
            let age = health(directory).heartbeat_age().expect("it lives");
            age < std::mem::replace(&mut oldest, age)
        });
    }
    assert!(manager.lines.try_iter().all(|line| line != FEED));
    assert!(!health(directory).is_ready());
    drop(engine);
    manager.expect("STATUS=running");
    manager.expect(FEED);

    // A shutdown that waits for a thread is limited by the stop timeout, not by the watchdog.
    let engine = StoppedThread::new(venue.id(), "agents-1");
    lockstep_runtime::process::signals::terminate(venue.id()).expect("a signal");
    manager.expect("STOPPING=1");
    manager.expect_feeds();
    await_state(directory, NodeState::Stopping);
    drop(engine);
    let ended = venue.ended(TIMEOUT).expect("an exit");
    assert_eq!(ended.code(), Some(0), "{}", ended.log);
    assert!(ended.log.contains("this node is not ready"), "{}", ended.log);
    wait_until("a dead node", || health(directory) == Health::Dead);
}

/// `systemctl start` must return on the first node, or a script could never start the second.
#[test]
fn a_node_without_peers_completes_its_start_and_feeds_the_watchdog() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let cluster = Cluster::create(binary(), temporary.path(), NODES, &plan(), CLUSTER);
    let cluster = cluster.expect("three nodes");
    let first = &cluster.nodes[0].directory;
    let joining = &cluster.nodes[1].directory;

    let manager = Manager::new();
    let venue = manager.serve(first);
    manager.expect("STATUS=running without a leader");
    manager.expect_feeds();
    await_state(first, NodeState::Running);
    stop_cleanly(venue);

    let journal = DirectStorage::open(&joining.journal()).expect("a journal");
    let meta = read_meta(&journal).expect("its identity");
    let ids = ClusterIds { cluster_id: meta.cluster_id, timeline_id: meta.timeline_id };
    let text = fs::read_to_string(joining.config()).expect("its file");
    let text = text.replace("[cluster]\n", &format!("[cluster]\njoin = \"{ids}\"\n"));
    fs::write(joining.config(), text).expect("its file");
    let manager = Manager::new();
    let _venue = manager.serve(joining);
    manager.expect("STATUS=state sync");
    manager.expect("READY=1");
    manager.expect(FEED);
    await_state(joining, NodeState::StateSync);
}

#[test]
fn a_gateway_without_nodes_completes_its_start_and_feeds_the_watchdog() {
    let manager = Manager::new();
    let path = manager.directory.path().join("gateway");
    let gateway = GatewayDir::create(&path, &["127.0.0.1:1"], "").expect("its files");
    let process = gateway.spawn(manager.command()).expect("a process");
    manager.expect("READY=1");
    manager.expect_feeds();
    assert_eq!(process.stop().expect("an exit").code(), Some(0));
    manager.expect("STOPPING=1");
}

#[test]
fn the_json_feed_is_ready_without_its_upstream() {
    let manager = Manager::new();
    let mut command = manager.command();
    command.args(["feed", "--upstream", "127.0.0.1:1", "--listen", "127.0.0.1:0"]);
    let _feed = Running::spawn(command.stdout(Stdio::piped())).expect("a process");
    manager.expect("READY=1");
}

/// After `STOPPING=1` systemd kills the service, and it ignores every process but the one that it has started.
#[test]
fn a_restart_is_no_shutdown_and_keeps_feeding_the_watchdog() {
    let fixture = Fixture::formatted(plan());
    let manager = Manager::new();
    let binaries = Binaries::new();
    let directory = &fixture.directory;
    let mut command = Command::new("sh");
    command.args(["-c", r#"WATCHDOG_PID=$$ exec "$0" "$@""#]).arg(binary());
    command.envs(manager.command().get_envs().filter_map(|(name, value)| Some((name, value?))));
    let venue = directory.spawn_command(command, &[]).expect("a process");
    manager.expect("READY=1");

    // This release never feeds the watchdog itself.
    let gate = binaries.path("gate");
    let hangs = binaries.release("hangs", &format!("until [ -e {gate} ]; do sleep 0.01; done"));
    let mut failing = begin(directory, &restart(&hangs, &AT_ONCE));
    let mut seen = manager.expect("STATUS=stopping");
    (0..40).for_each(|_| seen.extend(manager.expect(FEED)));
    fs::write(gate, "").expect("write");
    assert_eq!(failing.finish().expect("an exit").status.code(), Some(1));
    good(directory, &restart(&binaries.good_release(), &AT_ONCE));
    seen.extend(manager.lines.try_iter());
    assert!(!seen.iter().any(|line| line == "STOPPING=1"), "{seen:?}");

    manager.expect_feeds();
    stop_cleanly(venue);
    manager.expect("STOPPING=1");
}
