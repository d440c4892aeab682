//! The golden bytes of the cluster protocol, version 0. Every later release must read them, and write them to a peer of
//! that version.
//!
//! `golden/version-0.txt` has one sample per line. `LOCKSTEP_BLESS=1` appends new samples, and never changes a line.

use crate::handshake::tests::{golden_hello, handshake_keys, keyring};
use crate::handshake::{HandshakeError, Initiator, Responder, Session, refusal};
use crate::protocol::control::{self, ControlError, ControlMessage};
use crate::protocol::frame::{self, Content, FRAME_LENGTH_MAX};
use crate::protocol::release::BuildVersion;
use lockstep_journal::{BootId, ClusterId};
use lockstep_raft::message::{
    Append, AppendReply, Body, Heartbeat, HeartbeatReply, MESSAGE_LENGTH, Mismatch, NodeState, RestrictedVote,
    VoteReply, VoteRequest,
};
use lockstep_raft::{Health, LogIndex, Message, NodeId, Restriction, Term};
use lockstep_runtime::platform::{Interface, Platform, SharedPlatform};
use std::io;
use std::path::Path;
use std::sync::Arc;
use zerocopy::IntoBytes;

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/golden/version-0.txt");

type Samples = Vec<(String, Vec<u8>)>;

fn raft_messages() -> Vec<Message> {
    let commit = LogIndex(2);
    let commit_term = Term(3);
    let request =
        |is_transfer| VoteRequest { last_index: LogIndex(4), last_term: Term(5), commit, commit_term, is_transfer };
    let reply = |granted| VoteReply { granted, commit, commit_term };
    let restricted = |is_pre_vote, restriction| {
        Body::RestrictedVote(RestrictedVote { is_pre_vote, restriction, commit, commit_term })
    };
    // Each sample sets one bit, so that two bits cannot swap their places.
    let state = |bit: u8| NodeState {
        health: Health {
            engine_lags: bit == 0,
            control_is_stalled: false,
            disk_is_stalled: bit == 1,
            disk_is_full: bit == 2,
            client_interface_is_down: bit == 3,
            clock_is_wrong: bit == 4,
            lacks_cluster_time: bit == 5,
            is_catching_up: bit == 6,
            is_bootstrapping: bit == 7,
        },
        is_recovering: bit == 8,
        acks_from_memory: bit == 9,
        is_volatile: bit == 10,
    };
    let low = LogIndex(6);
    let high = LogIndex(7);
    let incarnation = u64::MAX;
    let bodies = [
        Body::PreVote(request(false)),
        Body::PreVoteReply(reply(false)),
        Body::Vote(request(true)),
        Body::VoteReply(reply(true)),
        Body::Append(Append { previous: low, previous_term: Term(4), last: high, batch_term: Term(5), commit }),
        Body::AppendReply(AppendReply { buffered: high, stored: low, commit, state: state(9) }),
        Body::Mismatch(Mismatch { refused: high, hint: low, hint_term: Term(4), commit, state: state(8) }),
        Body::Heartbeat(Heartbeat { commit, last: high, incarnation }),
        Body::TimeoutNow,
        Body::Successor(NodeId(8)),
        restricted(true, Restriction::TruncatedTail),
        restricted(false, Restriction::DataLoss),
    ];
    let replies = (0..=10).map(|bit| Body::HeartbeatReply(HeartbeatReply { commit, incarnation, state: state(bit) }));
    let term = Term(9);
    bodies.into_iter().chain(replies).map(|body| Message { term, body }).collect()
}

/// A frame of each kind, which decodes to what was encoded.
fn frames() -> Samples {
    let mut samples = Vec::new();
    let mut add = |name: String, content, bytes: Vec<u8>| {
        let decoded = frame::decode(&bytes, 1, FRAME_LENGTH_MAX).unwrap().unwrap();
        assert_eq!((decoded.content, decoded.length), (content, bytes.len()));
        samples.push((name, bytes));
    };
    add("keepalive".to_owned(), Content::Keepalive, frame::encode_keepalive(1).into());
    for message in raft_messages() {
        let name = format!("raft-{}", message.encode()[2]);
        add(name, Content::Message(message), frame::encode(1, &message, 0).into());
    }
    for control in control::tests::messages() {
        let name = format!("control-{}", control.encode()[2]);
        let payload = control.payload();
        let head = frame::encode_control(1, &control, payload.len());
        add(name, Content::Control(control), [&head[..], payload].concat());
    }
    samples
}

/// A host whose random numbers are all this byte. A handshake needs nothing else from it.
#[derive(Debug)]
struct FixedRandom(u8);

impl Platform for FixedRandom {
    fn random_id(&self) -> io::Result<[u8; 16]> {
        Ok([self.0; 16])
    }
    fn wall_ns(&self) -> u64 {
        unreachable!()
    }
    fn monotonic_ns(&self) -> u64 {
        unreachable!()
    }
    fn boot_id(&self) -> io::Result<BootId> {
        unreachable!()
    }
    fn binary_hash(&self) -> [u8; 16] {
        unreachable!()
    }
    fn memory_directory(&self) -> &Path {
        unreachable!()
    }
    fn resolve(&self, _: &str) -> io::Result<Vec<std::net::IpAddr>> {
        unreachable!()
    }
    fn interfaces(&self) -> io::Result<Vec<Interface>> {
        unreachable!()
    }
}

/// A whole handshake that offers two keys, and the first encrypted message.
fn handshake() -> Samples {
    let host = |byte| -> SharedPlatform { Arc::new(FixedRandom(byte)) };
    let hello = golden_hello();
    let (mut initiator, opening) = Initiator::open(hello, &handshake_keys(&[2, 1]), &host(3)).unwrap();
    let responder = Responder::read_opening(&opening, ClusterId([7; 16]), &handshake_keys(&[1]), &host(4));
    let (mut listening, response) = responder.unwrap().unwrap().respond(hello, Ok(())).unwrap();
    let mut connecting = initiator.read_response(&response).unwrap().unwrap();
    let confirmation = connecting.confirm(Ok(()));
    listening.read_confirmation(&confirmation).unwrap();
    let mut channel = Session::into_channel(connecting);
    let mut encrypted = Vec::new();
    channel.begin_frame(&Content::Keepalive, 0, &mut encrypted);
    channel.flush(&mut encrypted);
    let refused = |why| {
        let mut bytes = refusal(&why);
        // Bytes 8 and 9 are the versions of this binary.
        bytes[8] = 0;
        bytes
    };
    let samples: [(&str, &[u8]); 7] = [
        ("hello", hello.as_bytes()),
        ("opening", &opening),
        ("response", &response),
        ("confirmation", &confirmation),
        ("encrypted", &encrypted),
        ("refusal", &refused(HandshakeError::OtherKey)),
        ("old_release", &refused(HandshakeError::OldRelease(BuildVersion([0, 1, 0])))),
    ];
    samples.map(|(name, bytes)| (name.to_owned(), bytes.to_vec())).into()
}

#[test]
fn version_0_has_its_golden_bytes() {
    let line = |(name, bytes): (String, Vec<u8>)| {
        let digits = bytes.iter().map(|byte| format!("{byte:02x}"));
        digits.fold(name + " ", |line, digits| line + &digits)
    };
    let lines: Vec<_> = handshake().into_iter().chain(frames()).map(line).collect();
    let golden = std::fs::read_to_string(FILE).unwrap();
    for old in golden.lines() {
        assert!(
            lines.iter().any(|line| line == old),
            "released nodes expect these bytes (docs/reference/compatibility.md): {old}"
        );
    }
    let is_new = |line: &String| !golden.lines().any(|old| old == line);
    let new: String = lines.into_iter().filter(is_new).map(|line| line + "\n").collect();
    if std::env::var_os("LOCKSTEP_BLESS").is_some() {
        return std::fs::write(FILE, golden + &new).unwrap();
    }
    assert_eq!(new, "", "add the new samples: run this test with LOCKSTEP_BLESS=1");
}

#[test]
fn every_kind_has_a_sample() {
    let samples = frames();
    for kind in 0..=u8::MAX {
        let mut bytes = [0; MESSAGE_LENGTH];
        bytes[2] = kind;
        bytes[8] = 1;
        let is_known = if kind < control::FIRST_KIND {
            Message::decode(&bytes) != Err(lockstep_raft::message::DecodeError::Kind { found: kind })
        } else {
            !matches!(ControlMessage::decode(&bytes, &[]), Ok(None) | Err(ControlError::Kind { .. }))
        };
        let has_sample = samples.iter().any(|(name, _)| name.ends_with(&format!("-{kind}")));
        assert_eq!(has_sample, is_known, "kind {kind}");
    }
}

/// Each node derives them by itself when it formats its journal. The values are from Python's `hmac`.
#[test]
fn the_ids_of_a_key_never_change() {
    let (cluster, timeline) = crate::startup::ids(&keyring(&[1]).current);
    assert_eq!(
        [cluster.0, timeline.0].map(u128::from_be_bytes),
        [0x2e0631238bc0e277719e4cc488fa4701, 0x2a286f4b2de9fda7b38709ea6acbf6fb]
    );
}
