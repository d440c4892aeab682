//! `lockstep feed` in front of real nodes.

use crate::support::admin::good;
use crate::support::calendar::{continuous, roll};
use crate::support::cluster::{NODES, SHORT_TIMEOUT, await_leader, leader, start_cluster_with};
use crate::support::fixture::{Fixture, stop_cleanly, with_feed};
use crate::support::process::{binary, run};
use crate::support::raw::{Raw, order};
use crate::support::wait::{TIMEOUT, wait_until};
use crate::venue::VenueDir;
use lockstep_record::Side;
use lockstep_runtime::process::signals;
use lockstep_venue_runner::child::{Running, WithDeadline};
use serde_json::{Value, json};
use std::assert_matches;
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use tungstenite::{Message, WebSocket};

/// The process, and one subscriber of AAPL's book and trades.
struct Gateway {
    process: Running,
    address: String,
    socket: WebSocket<TcpStream>,
    sequences: BTreeMap<bool, u64>,
}

impl Gateway {
    fn start(upstream: &[SocketAddr], more: &[&str]) -> Self {
        // Regression: a name that did not resolve stopped the start.
        let dead = "stopped-node.invalid:9100".to_owned();
        let upstream: Vec<_> = upstream.iter().map(ToString::to_string).chain([dead]).collect();
        let mut command = Command::new(binary());
        command.args(["feed", "--listen", "127.0.0.1:0", "--upstream", &upstream.join(",")]).args(more);
        let mut process = command.start().expect("the binary runs");
        let address = process.wait_for_line("listening on ").expect("an address");
        wait_until("the feed is ready", || is_ready(&address));
        let (mut socket, _) = tungstenite::client("ws://test/", connect(&address)).expect("a WebSocket");
        let request = json!({"type": "subscribe", "product_ids": ["AAPL-XXX"], "channels": ["level2", "matches"]});
        socket.send(Message::text(request.to_string())).expect("a request");
        let mut gateway = Self { process, address, socket, sequences: BTreeMap::new() };
        gateway.expect("subscriptions");
        gateway.expect("snapshot");
        gateway
    }

    /// Reads the next message, which must have this type and its channel's next number.
    #[track_caller]
    fn expect(&mut self, kind: &str) -> Value {
        let text = loop {
            if let Message::Text(text) = self.socket.read().expect("a message") {
                break text;
            }
        };
        let message: Value = serde_json::from_str(&text).expect("JSON");
        assert_eq!(message["type"], kind, "{message}");
        if let Some(sequence) = message["sequence"].as_u64() {
            let previous = self.sequences.insert(kind == "match", sequence);
            assert!(kind == "snapshot" || previous.is_none_or(|it| sequence == it + 1), "{message}");
        }
        message
    }

    /// Rests a bid and trades against it. The subscriber must see exactly that, at the present time.
    fn trade(&mut self, venue: SocketAddr, directory: &VenueDir, user_ref: u32) {
        let before = jiff::Timestamp::now();
        let mut buyer = Raw::logged_in(venue, directory, 1, 0);
        buyer.message(&order(user_ref, Side::Buy, 10_000));
        assert_eq!(self.expect("l2update")["changes"], json!([["buy", "1.0000", "100"]]));
        let mut seller = Raw::logged_in(venue, directory, 2, 0);
        seller.message(&order(user_ref, Side::Sell, 10_000));
        let trade = self.expect("match");
        assert_eq!([&trade["side"], &trade["price"], &trade["size"]], ["buy", "1.0000", "100"]);
        assert_eq!(self.expect("l2update")["changes"], json!([["buy", "1.0000", "0"]]));
        let time: jiff::Timestamp = trade["time"].as_str().expect("a time").parse().expect("RFC 3339");
        let slack = jiff::SignedDuration::from_secs(60);
        assert!((before - slack..jiff::Timestamp::now() + slack).contains(&time), "{trade}");
    }

    fn stop(mut self) {
        signals::terminate(self.process.id()).expect("a signal");
        let frame = self.socket.read().expect("a frame");
        assert_matches!(&frame, Message::Close(Some(it)) if u16::from(it.code) == 1001);
        let output = self.process.finish().expect("an exit");
        assert!(output.status.success(), "{output:?}");
    }
}

fn connect(address: &str) -> TcpStream {
    let stream = TcpStream::connect(address).expect("a connection");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    stream
}

fn get(address: &str, path: &str) -> String {
    let mut stream = connect(address);
    let mut response = String::new();
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).expect("a request");
    stream.read_to_string(&mut response).expect("a response");
    response
}

fn is_ready(address: &str) -> bool {
    get(address, "/ready").split(' ').nth(1) == Some("200")
}

#[test]
fn subscribers_notice_neither_the_death_of_their_upstream_leader_nor_a_roll() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let plan = continuous(with_feed());
    // If the last node is the leader, it detects the loss of its quorum by timeout.
    let mut cluster = start_cluster_with(temporary.path(), &plan, SHORT_TIMEOUT);
    await_leader(&cluster);
    cluster.await_converged(TIMEOUT).expect("equal logs");
    let first = await_leader(&cluster);
    // The other upstream node is down, so the gateway follows the leader.
    let spare = (first + 1) % NODES;
    cluster.stop(spare).expect("an exit");
    let mut gateway = Gateway::start(&[cluster.nodes[spare].feed, cluster.nodes[first].feed], &[]);
    let node = leader(&cluster);
    gateway.trade(node.clients, &node.directory, 1);

    cluster.start(spare).expect("a node listens");
    cluster.kill(first).expect("an exit");
    let node = leader(&cluster);
    gateway.trade(node.clients, &node.directory, 2);
    roll(&leader(&cluster).directory);
    let node = leader(&cluster);
    gateway.trade(node.clients, &node.directory, 3);

    // The spare node stays up, but has no quorum.
    cluster.kill((first + 2) % NODES).expect("an exit");
    wait_until("the feed is stale", || !is_ready(&gateway.address));
    gateway.stop();
}

#[test]
fn subscribers_stay_over_close_and_open() {
    let (fixture, venue) = Fixture::serving(with_feed());
    let directory = &fixture.directory;
    let mut gateway = Gateway::start(&[venue.feed().expect("a feed")], &[]);
    gateway.trade(venue.address, directory, 1);
    good(directory, &["--yes", "close-day"]);
    assert_eq!(gateway.expect("snapshot")["bids"], json!([]));
    good(directory, &["reopen-day"]);
    assert_eq!(gateway.expect("snapshot")["bids"], json!([]));
    gateway.trade(venue.address, directory, 1);
    gateway.stop();
    stop_cleanly(venue);
}

#[test]
fn upgrade_keeps_subscribers_and_history_and_also_works_during_an_outage() {
    let (fixture, venue) = Fixture::serving(with_feed());
    let directory = &fixture.directory;
    let path = directory.path.join("feed.state");
    let state_file = ["--state-file", path.to_str().expect("UTF-8")];
    let upgrade = || {
        let output = run(&[&["feed", "upgrade", "--timeout", "60s"][..], &state_file].concat());
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    let mut gateway = Gateway::start(&[venue.feed().expect("a feed")], &state_file);
    wait_until("the first checkpoint", || path.exists());
    gateway.trade(venue.address, directory, 1);
    let status = upgrade();
    assert!(status.contains("draining") && status.contains("serving"), "{status}");
    // Without a wait: the new process accepts only when it has caught up from the checkpoint.
    assert!(is_ready(&gateway.address));
    assert_eq!(get(&gateway.address, "/products/AAPL-XXX/trades").matches("trade_id").count(), 1);
    gateway.trade(venue.address, directory, 2);

    stop_cleanly(venue);
    let is_stale = || {
        !String::from_utf8_lossy(&run(&[&["feed", "status", "--json"][..], &state_file].concat()).stdout)
            .contains("true")
    };
    wait_until("both processes are stale", is_stale);
    upgrade();
    gateway.stop();
}
