//! `lockstep monitor` beside real nodes.

use crate::cluster::Cluster;
use crate::support::cluster::{CLUSTER, NODES, await_leader};
use crate::support::fixture::{Fixture, plan, stop_cleanly, with_feed};
use crate::support::monitor::{Monitor, Response, await_message};
use crate::support::process::{binary, run};
use crate::support::raw::{Packet, Raw, bid, login_packet, order};
use crate::support::wait::wait_until;
use lockstep_admin_api::frame::FrameReader;
use lockstep_record::Side;
use lockstep_runtime::counters::CounterId;
use lockstep_test_venues::gateway::GatewayDir;
use serde_json::Value;
use std::assert_matches;
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Instant;

#[test]
fn monitor_follows_a_node_that_is_absent_frozen_killed_and_restarted() {
    let fixture = Fixture::formatted(with_feed());
    let monitor = Monitor::beside(&fixture.directory);
    let dead = ["lockstep_up 0", "lockstep_ready 0"];
    assert_eq!(monitor.expect("dead", false), dead);

    let venue = fixture.start();
    monitor.expect("running", true);
    wait_until("a leader", || monitor.get("/leader").status == 200);
    let state = monitor.await_state("the feed", |it| it["feed"] == "live" && it["cluster"]["stale"] == false);
    assert_eq!(state["cluster"]["data"], Value::Null);

    venue.freeze().expect("a signal");
    let samples = monitor.expect("frozen", false);
    assert_eq!(samples[..2], dead);
    assert_matches!(&samples[2..], [age] if age.starts_with("lockstep_heartbeat_age_seconds "));
    let state = monitor
        .await_state("stale data", |it| it["node"]["data"]["state"] == "frozen" && it["status"]["stale"] == true);
    assert_eq!(state["status"]["data"]["pid"], venue.id());
    assert_eq!(state["node"]["data"]["findings"][0]["side"], "venue");
    monitor.await_marker(&["down"]);

    venue.kill().expect("an exit");
    monitor.expect("dead", false);
    // `/metrics` has its own cache, which may still have the frozen node.
    wait_until("the samples of a dead node", || monitor.scrape() == dead);

    let venue = fixture.start();
    monitor.expect("running", true);
    monitor.await_marker(&["restart"]);
    monitor.await_state("the new process", |it| it["status"]["data"]["pid"] == venue.id() && it["feed"] == "live");
    let mut client = Raw::logged_in(venue.address, &fixture.directory, 1, 0);
    let mut user_ref = 0;
    wait_until("a latency sample", || {
        user_ref += 1;
        client.message(&bid(user_ref));
        client.receive_for(b'A', user_ref);
        let history = monitor.json("/api/history");
        let has_sample = |column: &Value| column.as_array().is_some_and(|it| it.iter().any(|it| it.as_u64() > Some(0)));
        has_sample(&history["latency"]["total"]["p99"]) && has_sample(&history["rates"]["orders"])
    });
    monitor.stop();
    stop_cleanly(venue);
}

/// The gateway has the node's host name, and at first a key that the node does not know.
#[test]
fn a_gateway_is_ready_while_a_leader_accepts_its_key() {
    let (fixture, node) = Fixture::serving(plan());
    let name = format!("localhost:{}", node.address.port());
    let gateway = GatewayDir::create(&fixture.directory.path.join("gateway"), &[name], "");
    let gateway = gateway.expect("its files");
    let monitor = Monitor::start(&[("--config", &gateway.config())]);
    let await_ready = |status, body: &str| {
        wait_until(body, || {
            let response = monitor.get("/ready");
            (response.status, response.body.trim()) == (status, body)
        });
    };
    await_ready(503, "dead");
    let process = gateway.start(binary()).expect("the gateway listens");
    wait_until("a refusal", || gateway.counter(CounterId::GatewayNodeErrors) > 0);
    await_ready(503, "no_leader");
    wait_until("a warning", || process.log_tail().contains("key"));

    let copy = gateway.authorize(&fixture.directory).expect("the key");
    await_ready(200, "running");
    let metrics = monitor.get("/metrics").body;
    assert!(metrics.contains("\nlockstep_gateway_nodes 1\n"), "{metrics}");
    assert!(!metrics.contains("lockstep_has_leader"), "{metrics}");
    let config = gateway.config().display().to_string();
    let counters = run(&["counters", "--json", "--config", &config]).stdout;
    let counters: Value = serde_json::from_slice(&counters).expect("JSON");
    assert_eq!(counters["gateway_nodes"], 1);

    std::fs::remove_file(copy).expect("a revocation");
    await_ready(503, "no_leader");
    process.kill().expect("an exit");
    await_ready(503, "dead");
}

#[test]
fn starting_node_is_up_but_not_ready() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    // A joining node waits for its peers, and none of them runs.
    let join = format!("{CLUSTER}\njoin = \"{}\"", "1".repeat(64));
    let cluster = Cluster::create(binary(), temporary.path(), NODES, &with_feed(), &join).expect("three nodes");
    let directory = &cluster.nodes[0].directory;
    let _node = directory.spawn(binary(), &[]).expect("a process");
    let samples = Monitor::beside(directory).expect("state_sync", true);
    for sample in [
        "lockstep_ready 0",
        "lockstep_node_state{state=\"state_sync\"} 1",
        "lockstep_node_id 1",
        "lockstep_feed_enabled 1",
    ] {
        assert!(samples.iter().any(|it| it == sample), "{samples:?}");
    }
}

#[test]
fn leader_check_follows_a_failover() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let mut cluster = Cluster::create(binary(), temporary.path(), NODES, &plan(), CLUSTER).expect("three nodes");
    let monitors = cluster.nodes.iter().map(|it| Monitor::beside(&it.directory));
    let monitors: Vec<_> = monitors.collect();
    let await_leader = |cluster: &Cluster| {
        let mut at = 0;
        wait_until("only the leader passes", || {
            at = await_leader(cluster);
            (0..NODES).filter(|it| monitors[*it].get("/leader").status == 200).eq([at])
        });
        at
    };
    (0..NODES).for_each(|at| cluster.start(at).expect("a node listens"));
    let first = await_leader(&cluster);
    let follower = &monitors[(first + 1) % NODES];
    follower.expect("running", true);
    follower.await_state("the leader", |it| {
        it["node"]["data"]["leader"].is_u64() && it["cluster"]["data"]["leader"].is_u64()
    });
    cluster.kill(first).expect("an exit");
    assert_ne!(await_leader(&cluster), first);
    // An overloaded leader may have transferred its leadership before it was killed.
    follower.await_marker(&["failover", "leader"]);
}

#[test]
fn client_text_and_password_hashes_reach_no_response() {
    let (fixture, venue) = Fixture::serving(plan());
    let monitor = Monitor::beside(&fixture.directory);
    monitor.expect("running", true);
    // The user name follows the packet's length and type.
    let mut login = login_packet(&fixture.directory.login(1, 0).expect("a login"));
    login[3..9].copy_from_slice(b"<q>\"}\\");
    let mut client = Raw::connect(venue.address);
    client.send(&login);
    assert_matches!(client.next_packet(), Packet::Rejected(_));
    let mut hostile = bid(1);
    let symbol = hostile.windows(4).position(|it| it == b"AAPL").expect("a symbol");
    hostile[symbol..symbol + 8].copy_from_slice(b"<q>\"}\\=,");
    let mut client = Raw::logged_in(venue.address, &fixture.directory, 1, 0);
    client.message(&hostile);
    client.receive_for(b'J', 1);

    let state = monitor.await_state("both events", |it| {
        let node = &it["node"]["data"];
        let reasons = node["families"]["orders_rejected_total"].as_object();
        let is_rejected = reasons.is_some_and(|it| it.values().any(|count| count == 1.0));
        is_rejected && node["values"]["logins_rejected_total"] == 1.0 && it["sessions"]["data"].is_object()
    });
    assert_eq!(state["sessions"]["data"]["rows"][0]["user"], "T1");
    assert!(!monitor.get("/metrics").body.contains("<q>"));
    for path in ["/api/state", "/api/history"] {
        let Response { head, body, .. } = monitor.get(path);
        assert!(head.contains("content-type: application/json") && head.contains("nosniff"));
        assert!(!body.contains("$argon2") && !body.contains(&fixture.directory.password));
    }
    stop_cleanly(venue);
}

#[test]
fn foreign_requests_are_refused_and_held_connections_block_no_scrape() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let [metrics, token] = ["metrics", "token"].map(|name| temporary.path().join(name));
    let output = run(&["monitor", "--listen", "0.0.0.0:0", "--metrics", "/nonexistent"]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("requires a token"), "{output:?}");
    std::fs::write(&metrics, "not a metrics file").expect("a file");
    std::fs::write(&token, "0123456789abcdef\n").expect("a file");
    std::fs::set_permissions(&token, PermissionsExt::from_mode(0o600)).expect("a mode");
    let monitor = Monitor::start(&[("--metrics", &metrics), ("--token-file", &token)]);

    let own = "Host: localhost:1\r\nAuthorization: Bearer 0123456789abcdef\r\n";
    let rebound = own.replace("localhost", "evil.example");
    let foreign = format!("{own}Origin: http://evil.example\r\n");
    for (line, headers, status) in [
        ("GET /", own, 200),
        ("HEAD /metrics", own, 200),
        ("GET /feed/time", own, 200),
        ("GET /nothing", own, 404),
        ("GET /ready", "", 503),
        ("GET /metrics", "", 401),
        ("GET /feed/time", "", 401),
        ("POST /api/state", own, 405),
        ("GET /api/state", &rebound, 403),
        ("GET /api/state", &foreign, 403),
    ] {
        let response = monitor.request(line, headers);
        assert_eq!(response.status, status, "{line} {headers}");
        assert!(response.head.contains("default-src 'none'") && !response.head.contains("allow-origin"));
    }
    for (headers, status) in [(&*rebound, 403), (&foreign, 403), ("Host: localhost\r\n", 401)] {
        assert_eq!(monitor.upgrade(headers).0, status, "{headers}");
    }

    let same_origin = format!("{own}Origin: http://localhost:1\r\n");
    let sockets: Vec<_> = (0..64).map(|_| monitor.upgrade(&same_origin)).collect();
    assert!(sockets.iter().all(|(status, _)| *status == 101));
    assert_eq!(monitor.upgrade(&same_origin).0, 503);
    // Together with the WebSockets, these exceed the limit of 256.
    let _held: Vec<_> = (0..200).map(|_| monitor.connect()).collect();
    assert!(monitor.request("GET /metrics", own).body.contains("lockstep_up 0"));
}

/// Forwards a Unix socket, and counts its connections and requests.
fn counting_proxy(path: &Path, node: PathBuf) -> Arc<[AtomicU64; 2]> {
    let listener = UnixListener::bind(path).expect("a socket");
    let shared = Arc::new([AtomicU64::new(0), AtomicU64::new(0)]);
    let counts = Arc::clone(&shared);
    thread::spawn(move || {
        for mut client in listener.incoming().map_while(Result::ok) {
            let Ok(mut node) = UnixStream::connect(&node) else {
                return;
            };
            counts[0].fetch_add(1, Ordering::Relaxed);
            let [mut from, mut to] = [&node, &client].map(|it| it.try_clone().expect("a descriptor"));
            thread::spawn(move || std::io::copy(&mut from, &mut to));
            let counts = Arc::clone(&counts);
            thread::spawn(move || {
                let mut frames = FrameReader::new(1 << 16);
                let mut bytes = [0; 4096];
                while let Ok(length @ 1..) = client.read(&mut bytes) {
                    frames.push(&bytes[..length]);
                    while let Ok(Some(_)) = frames.next_frame() {
                        counts[1].fetch_add(1, Ordering::Relaxed);
                    }
                    let _ = node.write_all(&bytes[..length]);
                }
            });
        }
    });
    shared
}

#[test]
fn ten_consoles_cause_no_more_work_in_the_node_than_one() {
    let (fixture, venue) = Fixture::serving(with_feed());
    let directory = &fixture.directory;
    let socket = directory.path.join("proxy.sock");
    let counts = counting_proxy(&socket, directory.admin_socket());
    let count = |at: usize| counts[at].load(Ordering::Relaxed);
    let monitor = Monitor::start(&[("--metrics", &directory.counters()), ("--socket", &socket)]);
    monitor.expect("running", true);
    wait_until("two samples", || monitor.json("/api/history")["time_ms"][1].is_u64());
    assert_eq!(count(0), 0, "only a console needs the admin socket");

    monitor.await_state("the feed", |it| it["feed"] == "live");
    let feed_connections = || fixture.counter(CounterId::FeedConnections);
    let mut consoles = vec![monitor.subscribe()];
    wait_until("one feed connection", || feed_connections() == 1);
    consoles.extend((1..10).map(|_| monitor.subscribe()));
    let began = Instant::now();
    let before = count(1);
    wait_until("three rounds", || {
        consoles.iter().for_each(|_| drop(monitor.json("/api/state")));
        count(1) >= before + 9
    });
    // One console causes a round of at most four requests a second, however fast the host is.
    let requests = count(1) - before;
    let rounds_max = began.elapsed().as_secs() + 2;
    assert!(requests <= 4 * rounds_max, "{requests} requests in {rounds_max} rounds");

    for (session, side) in [(1, Side::Buy), (2, Side::Sell)] {
        let mut client = Raw::logged_in(venue.address, directory, session, 0);
        client.message(&order(1, side, 10_000));
        client.receive_for(b'A', 1);
    }
    consoles.iter_mut().for_each(|it| await_message(it, "match"));
    wait_until("still one feed connection", || feed_connections() == 1);
    stop_cleanly(venue);
}
