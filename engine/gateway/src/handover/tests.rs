//! Golden bytes of handover version 1. Release 0.1.0 reads and writes them, so they never change.

use super::*;
use lockstep_net::{CloseReason, ConnectionId, ListenerId, Released, Stage};

#[track_caller]
fn check(message: &Message, text: &str) {
    let frame = message.encode(0x0102).unwrap();
    let (header, written) = frame.split_first_chunk::<HEADER_BYTES>().unwrap();
    assert_eq!(String::from_utf8_lossy(written), text);
    let [low, high] = (text.len() as u16).to_le_bytes();
    assert_eq!(*header, [low, high, 0, 0, 2, 1, 0, 0]);
    assert_eq!(Message::lengths(*header), Ok((text.len() as u32, 0x0102)));
    assert_eq!(Message::decode(written).as_ref(), Ok(message));
}

#[test]
fn messages_have_their_golden_bytes() {
    let release = || "0.1.0".to_owned();
    check(
        &Message::Upgrade { binary: "/bin/l".into(), timeout_ms: 9 },
        r#"{"type":"upgrade","binary":"/bin/l","timeout_ms":9}"#,
    );
    check(
        &Message::Hello { versions: Versions { min: 1, max: 2 }, release: release(), pid: 7 },
        r#"{"type":"hello","versions":{"min":1,"max":2},"release":"0.1.0","pid":7}"#,
    );
    check(
        &Message::Prepare {
            version: 1,
            release: release(),
            listen: "[::1]:9002".parse().unwrap(),
            key_fingerprint: 5,
            nodes: vec!["a:9001".parse().unwrap()],
        },
        r#"{"type":"prepare","version":1,"release":"0.1.0","listen":"[::1]:9002","key_fingerprint":5,"nodes":["a:9001"]}"#,
    );
    check(&Message::Checked, r#"{"type":"checked"}"#);
    check(&Message::Detached, r#"{"type":"detached"}"#);
    check(&Message::Ready, r#"{"type":"ready"}"#);
    check(&Message::State { paused_at_ns: 5 }, r#"{"type":"state","paused_at_ns":5}"#);
    check(&Message::Commit, r#"{"type":"commit"}"#);
    check(&Message::Running { pause_us: 3 }, r#"{"type":"running","pause_us":3}"#);
    check(
        &Message::Upgraded(Upgraded {
            old_release: release(),
            new_release: "0.2.0".to_owned(),
            pid: 7,
            connections: 4,
            pause_us: 3,
        }),
        r#"{"type":"upgraded","old_release":"0.1.0","new_release":"0.2.0","pid":7,"connections":4,"pause_us":3}"#,
    );
    check(&Message::Failed { reason: "why".to_owned() }, r#"{"type":"failed","reason":"why"}"#);
}

fn plain(slot: u8, stage: Stage) -> Released<u8> {
    Released {
        id: ConnectionId(1 << 32 | u64::from(slot)),
        socket: stage.has_socket().then_some(slot),
        stage,
        unread: Vec::new(),
        unsent: Vec::new(),
        paused: false,
        held: false,
        wants_sendable: false,
        peer_finished: false,
        finish_reported: false,
        bypass_label: None,
    }
}

#[test]
fn connections_have_their_golden_bytes() {
    let released = [
        Released {
            unread: b"in".to_vec(),
            unsent: b"out".to_vec(),
            paused: true,
            held: true,
            wants_sendable: true,
            peer_finished: true,
            finish_reported: true,
            bypass_label: Some(0),
            ..plain(0, Stage::Open)
        },
        plain(1, Stage::Closed(CloseReason::Error(110))),
        plain(2, Stage::Accepted(ListenerId(0), "10.0.0.1:5".parse().unwrap())),
        plain(3, Stage::Draining(CloseReason::Local)),
        plain(4, Stage::Lingering(CloseReason::PeerClosed)),
        plain(5, Stage::Closed(CloseReason::Reset)),
        plain(6, Stage::Closed(CloseReason::TailOverflow)),
        plain(7, Stage::ConnectFailed),
    ];
    let (message, payload) = encode_connections(&released);
    let text = concat!(
        r#"{"type":"connections","connections":["#,
        r#"{"id":4294967296,"stage":"open","unread_bytes":2,"unsent_bytes":3,"paused":true,"held":true,"#,
        r#""wants_sendable":true,"peer_finished":true,"finish_reported":true,"bypass_label":0},"#,
        r#"{"id":4294967297,"stage":{"closed":{"error":110}}},"#,
        r#"{"id":4294967298,"stage":{"accepted":{"listener":0,"peer":"10.0.0.1:5"}}},"#,
        r#"{"id":4294967299,"stage":{"draining":"local"}},"#,
        r#"{"id":4294967300,"stage":{"lingering":"peer_closed"}},"#,
        r#"{"id":4294967301,"stage":{"closed":"reset"}},"#,
        r#"{"id":4294967302,"stage":{"closed":"tail_overflow"}},"#,
        r#"{"id":4294967303,"stage":"connect_failed"}]}"#,
    );
    check(&message, text);
    assert_eq!(payload, b"inout");
    let Message::Connections { connections } = message else {
        panic!("{message:?}");
    };
    let decode = |payload: &[u8], sockets: &[u8]| decode_connections(&connections, payload, sockets.iter().copied());
    assert_eq!(decode(b"inout", &[0, 2, 3, 4]).unwrap(), released);
    decode(b"inou", &[0, 2, 3, 4]).unwrap_err();
    decode(b"inout!", &[0, 2, 3, 4]).unwrap_err();
    decode(b"inout", &[0, 2, 3]).unwrap_err();
    decode(b"inout", &[0, 2, 3, 4, 5]).unwrap_err();
}

#[test]
fn later_releases_may_add_fields_and_types() {
    let decode = |text: &str| Message::decode(text.as_bytes());
    assert_eq!(decode(r#"{"type":"ready","more":1}"#), Ok(Message::Ready));
    assert_eq!(decode(r#"{"type":"later","more":1}"#), Ok(Message::Unknown));
    let error = Message::lengths(*b"usage: x").unwrap_err();
    assert!(error.to_string().contains("the limit is 1048576"), "{error}");
}

#[test]
fn the_highest_common_version_is_chosen() {
    let range = |min, max| Versions { min, max };
    assert_eq!(range(1, 3).common(range(2, 5)), Some(3));
    assert_eq!(range(1, 1).common(range(2, 5)), None);
    assert_eq!(range(1, 3).common(range(3, 2)), None);
}
