//! The metrics file of real nodes: where it is, and that its values follow trading, roles and failures.

use crate::support::cluster::{NODES, await_leader, three_nodes};
use crate::support::fixture::{Fixture, assert_exit, plan, stop_cleanly};
use crate::support::process::{binary, run, succeed};
use crate::support::raw::{Raw, Witness, bid, cancel, order};
use crate::support::wait::wait_until;
use crate::venue::VenueDir;
use lockstep_record::Side;
use lockstep_runtime::counters::{CounterId as Id, CountersView, Sample};
use lockstep_runtime::health::Health;
use std::path::Path;
use std::process::Command;

fn view(directory: &VenueDir) -> CountersView {
    CountersView::open(&directory.counters()).expect("a metrics file")
}

fn sample(directory: &VenueDir) -> Sample {
    view(directory).sample().expect("a whole file")
}

/// Waits until each series, named by metric and label value, has its value. `None`: it does not exist.
fn await_values(directory: &VenueDir, expected: &[(Id, &str, Option<u64>)]) {
    for (id, label, value) in expected {
        wait_until(&format!("{id:?}{{{label}}} = {value:?}"), || {
            sample(directory).series(*id, label).map(|series| series.value) == *value
        });
    }
}

fn command(directory: &VenueDir, arguments: &[&str]) -> String {
    let mut command = Command::new(binary());
    succeed(command.args(arguments).arg("--config").arg(directory.config()))
}

/// Regression: the counters were a shared mapping of a file in the data directory. Each write-back cost the order
/// thread a page fault, and a frozen file system stopped it.
#[test]
fn nothing_in_the_data_directory_is_mapped_for_writing() {
    let (fixture, venue) = Fixture::serving(plan());
    Witness::new(venue.address, &fixture.directory).is_served();
    let maps = std::fs::read_to_string(format!("/proc/{}/maps", venue.id())).expect("the mappings");
    let shared = maps.lines().filter(|line| line.contains(" rw-s "));
    let files = Vec::from_iter(shared.filter_map(|line| Some(Path::new(&line[line.find('/')?..]))));
    let resolved = |path: &Path| path.canonicalize().expect("it exists");
    assert!(files.contains(&&*resolved(&fixture.directory.counters())), "{maps}");
    let data = resolved(&fixture.directory.data());
    assert!(!files.iter().any(|file| file.starts_with(&data)), "{maps}");
    stop_cleanly(venue);
}

#[test]
fn the_file_survives_a_second_start_and_a_crash_and_replay_counts_nothing() {
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    let mut witness = Witness::new(venue.address, directory);
    witness.is_served();
    await_values(
        directory,
        &[
            (Id::OrdersAccepted, "", Some(1)),
            (Id::Role, "leader", Some(1)),
            (Id::Serving, "", Some(1)),
            (Id::CapacityUsed, "price_levels", Some(1)),
        ],
    );
    let first = view(directory);
    assert_exit(&fixture.serve_until_exit(), 12, &["already running"]);
    // With another lock file in the journal, only the lock of the metrics file stops the second start. A missing one
    // would stop the node.
    let unlocked = directory.data().join("unlocked");
    std::fs::write(&unlocked, "").expect("a file");
    std::fs::rename(unlocked, directory.journal().join(lockstep_journal::directory::LOCK_NAME)).expect("the lock file");
    assert_exit(&fixture.serve_until_exit(), 12, &[".metrics", "nothing was changed"]);
    assert_eq!(view(directory).run_id(), first.run_id());
    for arguments in [&["counters"][..], &["admin", "show", "counters"]] {
        let printed = command(directory, arguments);
        for name in [r#"role{role="leader"}"#, r#"{stage="total",quantile="0.99"}"#] {
            assert!(printed.contains(name), "{printed}");
        }
    }

    venue.kill().expect("an exit");
    wait_until("a dead node", || first.health() == Health::Dead);
    let after = run(&["counters", directory.counters().to_str().expect("UTF-8")]);
    assert!(String::from_utf8_lossy(&after.stderr).contains("last values"), "{after:?}");
    assert_eq!(fixture.counter(Id::OrdersAccepted), 1);
    // A clean stop publishes everything that was counted.
    stop_cleanly(fixture.start());
    assert_ne!(view(directory).run_id(), first.run_id());
    assert_eq!(fixture.counter(Id::OrdersAccepted), 0);
}

/// Regression: any local user could stop a node from starting, by taking the name of its metrics file.
#[test]
fn a_node_serves_without_its_metrics_file() {
    let fixture = Fixture::formatted(plan());
    let directory = &fixture.directory;
    // Not even root can rename a file over a directory.
    std::fs::create_dir(directory.counters()).expect("the name is free");
    let venue = fixture.start();
    Witness::new(venue.address, directory).is_served();
    let printed = command(directory, &["admin", "show", "counters"]);
    assert!(printed.contains("orders_accepted_total"), "{printed}");
    let log = stop_cleanly(venue).log;
    assert!(log.contains("cannot create the metrics file"), "{log}");
    std::fs::remove_dir(directory.counters()).expect("it is untouched");
}

#[test]
fn metrics_of_a_cluster_follow_trading_a_lost_follower_and_a_transfer() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let mut cluster = three_nodes(temporary.path());
    let at = await_leader(&cluster);
    let [next, lost] = [1, 2].map(|step| (at + step) % NODES);
    let [leader, follower] = [at, next].map(|at| cluster.nodes[at].directory.clone());
    let [leader_id, next_id, lost_id] = [at, next, lost].map(|at| at as u64 + 1);
    let address = cluster.nodes[at].clients;
    let mut buyer = Raw::logged_in(address, &leader, 1, 1);
    let mut seller = Raw::logged_in(address, &leader, 2, 1);
    for message in [bid(1), bid(2), bid(3), cancel(3), order(4, Side::Buy, 0)] {
        buyer.message(&message);
    }
    buyer.receive_for(b'J', 4);
    seller.message(&order(1, Side::Sell, 10_000));
    seller.receive_for(b'E', 1);
    await_values(&leader, &[(Id::SessionsLoggedIn, "", Some(2))]);
    seller.log_out();
    await_values(&leader, &[(Id::Disconnects, "logged_out", Some(1)), (Id::SessionsLoggedIn, "", Some(1))]);
    command(&leader, &["feature", "activate", "quantity_max=500"]);
    await_values(
        &leader,
        &[
            (Id::OrdersAccepted, "", Some(4)),
            (Id::OrdersRejected, "invalid_price", Some(1)),
            (Id::Trades, "", Some(1)),
            (Id::NodeId, "", Some(leader_id)),
            (Id::Role, "leader", Some(1)),
            (Id::Serving, "", Some(1)),
            (Id::VotersHealthy, "", Some(3)),
            (Id::ReplicationLag, &lost_id.to_string(), Some(0)),
            (Id::StandbyLagRecords, "", None),
        ],
    );
    await_values(
        &follower,
        &[
            (Id::FeatureActive, "quantity_max", Some(1)),
            (Id::FeatureChanges, "", Some(1)),
            (Id::OrdersAccepted, "", Some(0)),
            (Id::Role, "follower", Some(1)),
            (Id::LeaderId, "", Some(leader_id)),
            (Id::Quorum, "", Some(2)),
            (Id::DayOpen, "", Some(1)),
            (Id::CapacityUsed, "positions", Some(1)),
            (Id::CapacityUsed, "sessions", Some(leader.plan.sessions.into())),
            (Id::CapacityUsed, "instruments", Some(leader.plan.symbols.len() as u64)),
            (Id::CapacityLimit, "open_orders", Some(leader.plan.open_orders_max.into())),
            (Id::QueueSize, "log_buffer", Some(leader.plan.log_buffer_bytes)),
            (Id::VotersHealthy, "", None),
        ],
    );
    let before = sample(&follower);
    assert!(before.value(Id::DiskSizeBytes) > before.value(Id::DiskFreeBytes));
    assert!(sample(&leader).value(Id::OrdersCanceled) >= Some(1));

    cluster.kill(lost).expect("an exit");
    command(&leader, &["feature", "activate", "quantity_max=400"]);
    await_values(&leader, &[(Id::VotersHealthy, "", Some(2))]);
    wait_until("the lost node to lag", || {
        let lag = sample(&leader).series(Id::ReplicationLag, &lost_id.to_string()).cloned();
        lag.is_some_and(|lag| lag.value > 0)
    });

    command(&leader, &["cluster", "transfer", &next_id.to_string()]);
    await_values(&follower, &[(Id::Role, "leader", Some(1)), (Id::Serving, "", Some(1))]);
    let after = sample(&follower);
    assert!(after.value(Id::Term) > before.value(Id::Term));
    assert!(after.value(Id::LeaderChanges) > before.value(Id::LeaderChanges));
    await_values(
        &leader,
        &[
            (Id::Role, "leader", Some(0)),
            (Id::Serving, "", Some(0)),
            (Id::SessionsLoggedIn, "", Some(0)),
            (Id::VotersHealthy, "", None),
            (Id::ReplicationLag, &lost_id.to_string(), None),
        ],
    );
    wait_until("the warning in the ring", || {
        let warnings = sample(&leader).warnings;
        warnings.iter().any(|it| it.text.contains("no longer leader"))
    });
}
