//! The relay against a model of a node, in simulated time. The simulator and the process tests use real nodes.

mod rig;

use crate::{ImportError, Relay, Settings, State};
use lockstep_net::Driver;
use lockstep_record::ResumeRefusal;
use lockstep_wire::link::Departure;
use lockstep_wire::soup::{CLIENT_HEARTBEAT, LOGOUT_REQUEST};
use rig::{LOGIN, Rig, key, settings};
use serde_json::{Value, json};
use std::time::Duration;

#[test]
fn a_resume_sends_exactly_the_requests_and_messages_that_are_missing() {
    let mut rig = Rig::new();
    rig.send(40);
    rig.run(10);
    rig.venue.withholds_messages = true;
    rig.send(5);
    rig.run(10);
    rig.venue.loses_requests = true;
    rig.send(3);
    rig.run(10);
    rig.venue.kill();
    rig.send(2);
    rig.run(100);
    assert_eq!(rig.clients[0].messages().len(), 40);
    rig.start_venue();
    rig.run(30);
    assert!(rig.check_answered().is_empty());
    assert_eq!(rig.relay.stats().requests_resent, 5);
}

#[test]
fn an_outage_has_heartbeats_and_marks_old_requests_also_beyond_the_buffer() {
    let mut rig = Rig::new();
    rig.venue.kill();
    rig.send(2_000);
    rig.run(2_500);
    assert_eq!(rig.clients[0].received(b'H').len(), 2);
    assert_eq!(rig.relay.stats().request_buffer_full, 1);
    assert!(rig.relay.gauges().held_bytes <= settings().request_buffer_bytes.into());
    rig.start_venue();
    rig.run(200);
    rig.send(1);
    rig.run(10);
    assert!(rig.check_answered().into_iter().eq(0..2_000));
}

#[test]
fn a_stall_marks_what_waited_but_not_the_later_bursts() {
    let mut rig = Rig::new();
    rig.is_stalled = true;
    rig.send(300);
    rig.connect(LOGIN);
    rig.run(1_200);
    rig.is_stalled = false;
    // Each burst fills a read, and follows the last before the backlog has drained.
    for _ in 0..40 {
        rig.run(5);
        rig.send(50);
    }
    rig.run(20);
    let stale = rig.check_answered();
    assert!((300..1_000).contains(&stale.len()), "{}", stale.len());
    assert!(stale.iter().copied().eq(0..stale.len() as u32));
    assert_eq!(rig.clients[1].received(b'J'), [b"S"]);
}

/// Regression: requests that were pipelined behind a slow login were dated to its acceptance, and so were never stale.
#[test]
fn requests_behind_a_slow_login_are_marked_by_their_own_age() {
    for hands_over in [false, true] {
        // Requests with the login, 1.2 s before its acceptance, and 0.2 s before it. Then the number of stale ones.
        for (counts, stale) in [([2_000, 0, 0], 2_000), ([0, 3, 0], 3), ([0, 0, 3], 0), ([0, 0, 0], 0)] {
            let mut rig = Rig::logging_in();
            rig.venue.delays_logins = true;
            for (count, duration_ms) in counts.into_iter().zip([100, 1_000, 200]) {
                rig.send(count);
                rig.clients[0].output.extend(CLIENT_HEARTBEAT);
                rig.run(duration_ms);
                if hands_over {
                    rig.hand_over(settings());
                }
            }
            rig.venue.delays_logins = false;
            while rig.clients[0].received(b'A').is_empty() {
                assert!(!rig.clients[0].is_closed);
                rig.run(1);
            }
            // The first order of a client that has waited for Login Accepted.
            rig.send(u32::from(stale == 0));
            rig.run(200);
            rig.send(1);
            rig.run(10);
            let marked = rig.check_answered();
            assert!(marked.into_iter().eq(0..stale), "{counts:?} {hands_over}");
        }
    }
}

/// Regression: a login whose link had gone silent waited for the whole grace period. If the venue had accepted that
/// login, it cancelled the session's orders at the moment when the client was first told to retry.
#[test]
fn a_login_waits_for_a_slow_node_but_not_on_a_silent_link() {
    for has_silent_links in [false, true] {
        let mut rig = Rig::logging_in();
        rig.venue.delays_logins = true;
        rig.venue.has_silent_links = has_silent_links;
        rig.run(3 * settings().stale_after.as_millis() as u64);
        assert_eq!(rig.clients[0].received(b'J').len(), usize::from(has_silent_links));
        rig.venue.delays_logins = false;
        rig.run(10);
        assert_eq!(rig.clients[0].received(b'A').len(), usize::from(!has_silent_links));
    }
}

#[test]
fn a_client_that_is_lost_in_an_outage_is_reported_after_its_requests() {
    let mut rig = Rig::new();
    rig.venue.kill();
    rig.send(2);
    rig.run(10);
    rig.clients.remove(0).stream.reset();
    rig.run(10);
    rig.start_venue();
    rig.run(300);
    assert_eq!(rig.check_applied(), [0, 1]);
    assert_eq!(rig.venue.departure, Some(Departure::Lost));
    assert!(rig.relay.export().clients.is_empty());
}

#[test]
fn a_departure_is_reported_after_an_outage_longer_than_the_grace_period() {
    for (leaves, hands_over) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut rig = Rig::new();
        rig.venue.kill();
        rig.send(2);
        rig.run(10);
        if leaves {
            rig.clients.remove(0).stream.reset();
        }
        rig.run(10_200);
        if hands_over {
            rig.hand_over(settings());
        }
        rig.run(20_000);
        assert!(leaves || rig.clients[0].debug_text().contains("no link to the venue"));
        rig.start_venue();
        rig.run(500);
        assert_eq!(rig.venue.departure, Some(Departure::Lost));
        assert_eq!(rig.check_applied(), [0, 1]);
        assert_eq!(rig.relay.stats().grace_expired, u64::from(!leaves));
        assert!(rig.relay.export().clients.is_empty());
    }
}

#[test]
fn a_logout_is_reported_after_an_outage_longer_than_the_grace_period() {
    let mut rig = Rig::new();
    rig.venue.kill();
    rig.send(2);
    rig.clients[0].output.extend(LOGOUT_REQUEST);
    rig.run(20_000);
    assert!(rig.clients[0].is_closed);
    rig.start_venue();
    rig.run(500);
    assert_eq!(rig.check_applied(), [0, 1]);
    assert!(rig.relay.export().clients.is_empty());
}

#[test]
fn unreported_departures_block_neither_new_clients_nor_a_stop() {
    let mut rig = Rig::new();
    rig.connect(LOGIN);
    rig.run(100);
    rig.venue.kill();
    rig.run(10_200);
    let before = rig.relay.export().clients;
    assert_eq!(before.len(), settings().clients_max as usize);
    // The first evicts the older departure, and the others evict each other.
    for _ in 0..5 {
        rig.connect(LOGIN);
        rig.run(10);
    }
    rig.run(1_200);
    assert_eq!(rig.clients[6].received(b'J'), [b"S"]);
    let stats = rig.relay.stats();
    assert_eq!((stats.evicted, stats.refused), (5, 0));
    let after = rig.relay.export().clients;
    let is_kept = |at: usize| after.iter().any(|it| it.token == before[at].token);
    assert_eq!((is_kept(0), is_kept(1)), (false, true));

    rig.relay.stop(rig.driver.connections());
    rig.run(2_000);
    assert!(rig.relay.is_stopped());
}

#[test]
fn a_client_gets_the_reason_for_its_disconnect() {
    let mut rig = Rig::new();
    rig.venue.kill();
    rig.connect(LOGIN);
    rig.run(9_900);
    assert!(rig.clients[1].debug_text().contains("to a leader in time"));
    assert!(!rig.clients[0].is_closed);
    rig.run(300);
    assert!(rig.clients[0].debug_text().contains("grace period"));

    let mut rig = Rig::new();
    rig.venue.kill();
    rig.venue.refusal = Some(ResumeRefusal::TimelineChanged);
    rig.start_venue();
    rig.run(100);
    let text = ResumeRefusal::TimelineChanged.text();
    assert_eq!(rig.clients[0].debug_text(), text);

    let mut rig = Rig::new();
    rig.relay.stop(rig.driver.connections());
    rig.run(10);
    assert!(rig.clients[0].debug_text().contains("stopping"));
    assert_eq!(rig.venue.departure, Some(Departure::GatewayStop));
}

#[test]
fn a_logout_follows_the_requests_and_ends_the_input() {
    let mut rig = Rig::new();
    rig.venue.kill();
    rig.send(3);
    rig.clients[0].output.extend(LOGOUT_REQUEST);
    rig.clients[0].output.extend(rig::packet(b'U', 3));
    rig.run(50);
    rig.start_venue();
    rig.run(50);
    assert!(rig.check_applied().is_empty());
    assert_eq!(rig.clients[0].debug_text(), "");
}

/// A client that has sent so much that all buffers on the way back are full.
fn stalled_reader() -> Rig {
    let mut rig = Rig::new();
    rig.clients[0].is_reading = false;
    rig.send(7_000);
    rig.run(200);
    assert!(rig.check_applied().is_empty());
    assert!(rig.relay.export().clients[0].is_link_paused);
    rig
}

#[test]
fn a_stalled_reader_can_send_and_loses_nothing_in_a_failover_or_a_handover() {
    let mut rig = stalled_reader();
    rig.venue.kill();
    rig.start_venue();
    rig.run(100);
    rig.hand_over(settings());
    rig.run(3_000);
    rig.clients[0].is_reading = true;
    rig.run(200);
    assert!(rig.check_answered().is_empty());
    assert_eq!(rig.relay.stats().resumes, 1);
}

#[test]
fn a_stalled_reader_that_has_logged_out_times_out() {
    for hands_over in [false, true] {
        let mut rig = stalled_reader();
        rig.clients[0].output.extend(LOGOUT_REQUEST);
        rig.run(10);
        if hands_over {
            rig.hand_over(settings());
        }
        rig.run(15_200);
        assert_eq!(rig.relay.stats().timed_out, 1);
        assert!(rig.relay.export().clients.is_empty());
    }
}

#[test]
fn bad_input_and_a_flood_of_connections_do_not_affect_a_session() {
    let mut rig = Rig::new();
    rig.connect(b"\xff\xffU");
    rig.run(10);
    assert_ne!(rig.clients[1].debug_text(), "");
    for _ in 0..50 {
        rig.connect(b"\x00");
        rig.send(1);
        rig.run(2);
    }
    rig.run(10);
    assert!(rig.check_answered().is_empty());
    let stats = rig.relay.stats();
    assert_eq!((stats.violations, stats.evicted), (1, 50));
}

/// The new process sent a heartbeat on every connection and every link at once, which delayed the orders that had
/// waited.
#[test]
fn a_handover_keeps_the_heartbeat_interval() {
    let mut rig = Rig::new();
    rig.run(5_000);
    rig.send(1);
    rig.run(10);
    let before = rig.clients[0].received(b'H').len();
    rig.hand_over(settings());
    rig.run(900);
    assert_eq!(rig.clients[0].received(b'H').len(), before);
    rig.run(200);
    assert_eq!(rig.clients[0].received(b'H').len(), before + 1);
}

#[test]
fn a_handover_at_any_step_of_a_resume_loses_nothing() {
    let mut rig = Rig::new();
    rig.venue.kill();
    rig.send(1_000);
    rig.run(30);
    for delay_ms in 0..24 {
        rig.start_venue();
        rig.send(7);
        rig.run(delay_ms);
        rig.hand_over(settings());
        rig.run(100);
        assert!(rig.check_answered().is_empty());
        rig.venue.kill();
        rig.run(10);
    }
}

#[test]
fn links_can_be_opened_after_a_handover_to_another_key() {
    let mut rig = Rig::new();
    rig.hand_over(Settings { key: key(2), ..settings() });
    rig.send(1);
    rig.run(100);
    assert!(rig.check_answered().is_empty());
    rig.connect(LOGIN);
    rig.run(100);
    assert_eq!(rig.clients[1].received(b'A').len(), 1);
}

/// Release 0.1.0 reads and writes this file, so it never changes. It has every variant.
fn golden_state() -> Value {
    serde_json::from_str(include_str!("../../golden/state-1.json")).unwrap()
}

const GOLDEN_REQUESTS: &[u8] = include_bytes!("../../golden/state-1.requests");

fn import(state: &Value) -> Result<Relay, ImportError> {
    let bytes = [state.to_string().as_bytes(), GOLDEN_REQUESTS, b"more"].concat();
    assert!(State::decode(&bytes[..bytes.len() - 5]).is_err());
    let state = State::decode(&bytes).unwrap();
    Relay::import(settings(), [1; 16], 0, &state, Duration::ZERO)
}

#[test]
fn the_golden_state_is_imported_and_exported_unchanged() {
    let mut later = golden_state();
    later["more"] = json!(1);
    later["clients"][0]["more"] = json!(1);
    let exported = import(&later).unwrap().export().encode();
    let text = exported.strip_suffix(GOLDEN_REQUESTS).unwrap();
    assert_eq!(serde_json::from_slice(text).ok(), Some(golden_state()));
}

#[test]
fn an_invalid_state_is_refused() {
    let refusal = |pointer, value| {
        let mut state = golden_state();
        *state.pointer_mut(pointer).unwrap() = value;
        import(&state).unwrap_err().to_string()
    };
    let text = refusal("/version", json!(2));
    assert!(text.contains("version 2, and this release reads version 1"));
    assert!(refusal("/clients/4/sent_bytes", json!(11)).contains("(requests)"));
    assert!(refusal("/clients/5/token", json!(105)).contains("(token)"));
    assert!(refusal("/clients/0/link", json!({"open": 1})).contains("(link)"));
    assert!(refusal("/clients/0/connection", json!(9_999)).contains("connections_max"));
}
