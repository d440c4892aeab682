//! The shipped binary with kernel bypass, in dedicated network namespaces. The tests need root and
//! are skipped otherwise.

use crate::flow::Flow;
use crate::support::admin::{bad, good};
use crate::support::bypass::{bypass_plan, trade_until, wire};
use crate::support::fixture::{Fixture, assert_exit, plan, stop_cleanly};
use crate::support::process::run;
use crate::support::raw::{Raw, bid, typed};
use crate::support::wait::{TIMEOUT, wait_until};
use crate::venue::VenueOptions;
use lockstep_admin_api::client::AdminClient;
use lockstep_admin_api::protocol::{BypassStatus, Command, SetBypass};
use lockstep_runtime::counters::CounterId;
use lockstep_xdp::VirtualWire;
use std::time::Duration;

/// Checks that `admin capture` writes a pcap file with packets in both directions.
fn check_capture(fixture: &Fixture, flow: &mut Flow) {
    let directory = fixture.directory.clone();
    let path = directory.path.join("packets.pcap");
    let name = path.to_str().expect("UTF-8").to_owned();
    let capture = std::thread::spawn(move || good(&directory, &["capture", "--out", &name, "--duration", "1s"]));
    while !capture.is_finished() {
        let trade = flow.trade(Duration::from_millis(50), 400, &mut |_| true);
        trade.expect("trading continues");
    }
    capture.join().expect("a file");
    let file = std::fs::read(path).expect("the file");
    let (header, mut rest) = file.split_at(24);
    assert_eq!(header[..4], 0xa1b2_c3d4u32.to_le_bytes());
    let mut to_venue = 0;
    let mut to_client = 0;
    while let Some((record, after)) = rest.split_first_chunk::<16>() {
        let length = u32::from_le_bytes([record[8], record[9], record[10], record[11]]);
        let (packet, after) = after.split_at(length as usize);
        rest = after;
        match packet[26..30] {
            [10, 77, 0, 1] => to_client += 1,
            [10, 77, 0, 2] => to_venue += 1,
            ref other => panic!("a packet from {other:?}"),
        }
    }
    assert!(rest.is_empty(), "the last record is truncated");
    assert!(to_venue > 0 && to_client > 0, "{to_venue} {to_client}");
}

/// Regression: a venue was killed and restarted immediately. The kernel had not yet detached the XDP
/// program, and start-up failed.
#[test]
fn killed_venue_restarts_immediately() {
    let Some(wire) = wire() else { return };
    let (fixture, venue) = Fixture::serving(bypass_plan("required"));
    let mut flow = fixture.directory.flow(3).expect("traders");
    let trade = |flow: &mut Flow, address| {
        let trade = || {
            flow.connect(address, TIMEOUT).expect("logins");
            let trade = flow.trade(Duration::from_millis(500), 400, &mut |_| true);
            trade.expect("the sessions trade");
        };
        wire.as_client(trade).expect("the client namespace");
    };
    trade(&mut flow, venue.address);
    venue.kill().expect("an exit");
    let venue = fixture.start();
    flow.wait_down(TIMEOUT).expect("the kernel resets the connections of a killed venue");
    trade(&mut flow, venue.address);
    let end = || {
        flow.drain(TIMEOUT).expect("responses");
        flow.check_trades().expect("both sides");
        flow.log_out(TIMEOUT).expect("logout");
    };
    wire.as_client(end).expect("the client namespace");
    stop_cleanly(venue);
}

#[test]
fn sessions_trade_bypassed_until_operator_disables_it() {
    let Some(wire) = wire() else { return };
    let (fixture, venue) = Fixture::serving(bypass_plan("required"));
    let socket = fixture.directory.data().join("admin.sock");
    let mut admin = AdminClient::connect_within(&socket, TIMEOUT).expect("the admin socket");
    let trade = || {
        let mut flow = fixture.directory.flow(7).expect("traders");
        flow.connect(venue.address, TIMEOUT).expect("logins");
        trade_until(&mut flow, &mut admin, "sessions are bypassed", |it| {
            assert_eq!(it.interface, VirtualWire::NIC);
            it.sessions.len() == 3 && it.takeovers >= 3 && it.packets_sent > 0
        });
        check_capture(&fixture, &mut flow);
        let set = |permitted, session: Option<u32>| {
            Command::SetBypass(SetBypass { permitted, all: session.is_none(), session: session.map(Into::into) })
        };
        let off: BypassStatus = admin.ask(set(false, None), None).expect("a response");
        assert_eq!(off.bypassed, 0);
        assert!(off.sessions.iter().all(|it| !it.bypass && it.reason.is_some()), "{off:?}");
        flow.trade(Duration::from_millis(200), 400, &mut |_| true).expect("trading continues through the kernel");
        let still: BypassStatus = admin.ask(Command::ShowBypass, None).expect("a response");
        assert_eq!((still.bypassed, still.takeovers), (0, off.takeovers));
        let _: BypassStatus = admin.ask(set(true, Some(2)), None).expect("a response");
        trade_until(&mut flow, &mut admin, "session 2 is bypassed again", |it| {
            assert!(it.sessions.iter().all(|it| it.session == 2 || !it.bypass));
            it.takeovers > off.takeovers
        });
        assert!(admin.execute(set(true, Some(99)), None).is_err());
        flow.drain(TIMEOUT).expect("responses");
        flow.reread_streams(venue.address, TIMEOUT).expect("identical streams");
        flow.check_trades().expect("both sides");
        flow.log_out(TIMEOUT).expect("logout");
    };
    wire.as_client(trade).expect("the client namespace");
    stop_cleanly(venue);
}

/// Regression: every fallback failed, and nothing showed it. `admin bypass off` reported success without effect, and
/// the orders of a client that had disconnected stayed in the book until its heartbeat timeout.
#[test]
fn a_failed_fallback_is_reported_and_does_not_delay_cancel_on_disconnect() {
    let Some(wire) = wire() else { return };
    let (fixture, venue) = Fixture::serving(bypass_plan("required"));
    let directory = &fixture.directory;
    good(directory, &["define", "session", "--id", "1", "--cancel-on-disconnect"]);
    let socket = directory.admin_socket();
    let mut admin = AdminClient::connect_within(&socket, TIMEOUT).expect("the admin socket");
    let mut status = || -> BypassStatus { admin.ask(Command::ShowBypass, None).expect("a view") };
    let log_in = || Raw::logged_in(venue.address, directory, 1, 0);
    let mut client = wire.as_client(log_in).expect("the client namespace");
    let mut orders = 0;
    wait_until("the session is bypassed", || {
        orders += 1;
        client.message(&bid(orders));
        client.receive_for(b'A', orders);
        status().bypassed == 1
    });
    // User space needs no route, but the fallback does.
    let mut ip = std::process::Command::new("ip");
    crate::support::process::succeed(ip.args(["route", "flush", "dev", VirtualWire::NIC]));
    let cause = "cannot find a route to the client";
    let heartbeat = typed(b'R', b"");
    for which in ["1", "--all"] {
        bad(directory, &["bypass", "off", which], 1, cause);
        client.send(&heartbeat);
    }
    assert!(good(directory, &["show", "bypass"]).contains(cause));
    wait_until("several attempts have failed", || {
        client.send(&heartbeat);
        fixture.counter(CounterId::BypassFallbacksFailed) >= 10
    });
    assert_eq!(fixture.counter(CounterId::OpenOrders), u64::from(orders));
    assert_eq!(fixture.counter(CounterId::BypassSessions), 1);

    client.hang_up();
    wait_until("the orders are cancelled", || fixture.counter(CounterId::OpenOrders) == 0);
    assert_eq!(fixture.counter(CounterId::PeersTimedOut), 0);
    wait_until("the connection is gone", || status().bypassed == 0);
    let view = status();
    assert_eq!(view.fallbacks, view.takeovers - 1, "{view:?}");
    let log = stop_cleanly(venue).log;
    assert!(!log.contains("kernel bypass changed"), "{log}");
    let is_warning = |line: &&str| line.contains("a bypassed connection cannot fall back");
    let warnings: Vec<_> = log.lines().filter(is_warning).collect();
    assert!((1..view.fallbacks_failed / 2).contains(&(warnings.len() as u64)), "{log}");
    assert!(warnings[0].contains(cause) && warnings[0].contains("101"), "{log}");
}

#[test]
fn missing_nic_fails_start_up_or_disables_bypass() {
    let on =
        |bypass| VenueOptions { network: format!("bypass = \"{bypass}\"\ninterface = \"lockstep-none\""), ..plan() };
    let refused = Fixture::formatted(on("required"));
    assert_exit(&refused.serve_until_exit(), 21, &["kernel bypass", "lockstep-none"]);
    let (fixture, venue) = Fixture::serving(on("auto"));
    let socket = fixture.directory.data().join("admin.sock");
    let mut admin = AdminClient::connect_within(&socket, TIMEOUT).expect("the admin socket");
    let error = admin.execute(Command::ShowBypass, None).unwrap_err();
    assert!(error.to_string().contains("event log"), "{error}");
    let ended = stop_cleanly(venue);
    assert!(ended.log.contains("no kernel bypass"), "{}", ended.log);
}

#[test]
fn the_demo_compares_kernel_and_bypass_and_loses_packets() {
    if wire().is_none() {
        return;
    }
    let temporary = tempfile::tempdir().expect("temporary directory");
    let directory = temporary.path().join("demo");
    let directory = directory.to_str().expect("UTF-8");
    let output = run(&["demo", "--bypass", "--duration", "2s", "--dir", directory]);
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{text}{errors}");
    for part in ["Drop 1 % of the packets", "(0 attempts failed)", "once and in order", "Result: passed"] {
        assert!(text.contains(part), "{part:?} is missing: {text}");
    }
}
