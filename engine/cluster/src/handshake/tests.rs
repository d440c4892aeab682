use super::hello::tests::{hello, identity};
use super::*;
use crate::keys::Keyring;
use lockstep_journal::directory::{Acknowledged, NodeStart};
use lockstep_journal::seal::SealKey;
use lockstep_raft::NodeId;
use lockstep_runtime::platform::ThisMachine;
use std::assert_matches;

/// Node 2's hello for node 1, as release 0.1.0 sends it. No two fields have the same value, so a swap changes the
/// bytes.
pub(crate) fn golden_hello() -> Hello {
    let mut two = identity(2);
    (two.ring_length, two.records_log2, two.timeline_id) = (1 << 24, 11, Some(12));
    two.membership.index = 13;
    two.membership.is_replicated = true;
    two.start.id = 14;
    let known_start = NodeStart { generation: 15, id: 16 };
    let mut hello = two.hello(NodeId(1), known_start, Acknowledged { term: 17, index: 18 });
    hello.as_mut_bytes()[180..186].copy_from_slice(&[0, 0, 1, 0, 0, 0]);
    hello.versions.newest = 0;
    hello
}

/// Each number stands for a key; the last one is the current key.
pub(crate) fn keyring(keys: &[u8]) -> Keyring {
    let mut keys = keys.iter().map(|key| SealKey::new(&[*key; 32]).unwrap());
    Keyring { current: keys.next_back().unwrap(), new: keys.next() }
}

pub(crate) fn handshake_keys(keys: &[u8]) -> Vec<HandshakeKey> {
    HandshakeKey::all(&keyring(keys))
}

fn open(from: &Identity, keys: &[u8]) -> (Initiator, [u8; OPENING_LENGTH]) {
    Initiator::open(hello(from, 1), &handshake_keys(keys), &ThisMachine::shared()).unwrap()
}

fn read(opening: &[u8], keys: &[u8]) -> Result<Option<Responder>, HandshakeError> {
    let cluster_id = identity(1).cluster_id;
    Responder::read_opening(opening, cluster_id, &handshake_keys(keys), &ThisMachine::shared())
}

fn respond(opening: &[u8], keys: &[u8], node: &Identity) -> (Session, [u8; RESPONSE_LENGTH]) {
    let responder = read(opening, keys).unwrap().unwrap();
    responder.respond(hello(node, 2), Ok(())).unwrap()
}

/// The channels of the initiator and the responder. `allows_cleartext` is the setting of each.
pub(crate) fn channels(allows_cleartext: [bool; 2]) -> [Channel; 2] {
    let mut two = identity(2);
    let mut one = identity(1);
    [two.allows_cleartext, one.allows_cleartext] = allows_cleartext;
    let (mut initiator, opening) = open(&two, &[1]);
    let (mut listening, response) = respond(&opening, &[1], &one);
    let mut connecting = initiator.read_response(&response).unwrap().unwrap();
    let confirmation = connecting.confirm(Ok(()));
    listening.read_confirmation(&confirmation).unwrap();
    [connecting, listening].map(Session::into_channel)
}

#[test]
fn only_two_nodes_that_both_allow_it_use_cleartext() {
    for allows in [[false, false], [false, true], [true, false], [true, true]] {
        let encrypted = channels(allows).map(|channel| channel.is_encrypted());
        assert_eq!(encrypted, [allows != [true, true]; 2]);
    }
}

#[test]
fn the_first_common_key_is_used() {
    let cases: [(&[u8], &[u8], u8); 4] =
        [(&[2, 1], &[1], 1), (&[1], &[2, 1], 1), (&[2, 1], &[2, 1], 2), (&[2, 1], &[2], 2)];
    for (offered, accepted, used) in cases {
        let (mut initiator, opening) = open(&identity(2), offered);
        let (listening, response) = respond(&opening, accepted, &identity(1));
        let connecting = initiator.read_response(&response).unwrap().unwrap();
        let used = Fingerprint::of(&keyring(&[used]).current);
        assert_eq!([connecting.key, listening.key], [used; 2]);
    }
    let (_, mut opening) = open(&identity(2), &[2, 1]);
    assert_eq!(read(&opening, &[3]).err(), Some(HandshakeError::OtherKey));
    opening[PREAMBLE_LENGTH] ^= 1;
    let foreign = read(&opening, &[3]).err();
    assert_eq!(foreign, Some(HandshakeError::ForeignOpening));
}

#[test]
fn a_change_to_any_used_byte_fails_the_handshake() {
    let (_, opening) = open(&identity(2), &[1]);
    for at in 0..OPENING_LENGTH - size_of::<NoiseMessage>() {
        assert_matches!(read(&opening[..at], &[1]), Ok(None), "{at}");
        let mut wrong = opening;
        wrong[at] ^= 1;
        assert!(read(&wrong, &[1]).is_err(), "{at}");
    }
    for at in (0..PREAMBLE_LENGTH).chain((PREAMBLE_LENGTH..RESPONSE_LENGTH).step_by(13)) {
        let (mut initiator, opening) = open(&identity(2), &[1]);
        let (_, mut response) = respond(&opening, &[1], &identity(1));
        assert_matches!(initiator.read_response(&response[..at]), Ok(None));
        response[at] ^= 1;
        assert!(initiator.read_response(&response).is_err(), "{at}");
    }
}

#[test]
fn a_replayed_handshake_is_never_confirmed() {
    let (mut initiator, opening) = open(&identity(2), &[1]);
    let (mut first, response) = respond(&opening, &[1], &identity(1));
    let mut connecting = initiator.read_response(&response).unwrap().unwrap();
    let confirmation = connecting.confirm(Ok(()));
    assert_eq!(first.read_confirmation(&confirmation), Ok(()));
    let (mut second, _) = respond(&opening, &[1], &identity(1));
    let replayed = second.read_confirmation(&confirmation);
    assert_eq!(replayed, Err(HandshakeError::Tampered));
    let (mut later, _) = open(&identity(2), &[1]);
    let replayed = later.read_response(&response).err();
    assert_eq!(replayed, Some(HandshakeError::Tampered));
}

/// A removed node exits, so a forged refusal must not look like a removal.
#[test]
fn only_an_authenticated_refusal_reports_a_removal() {
    let why = HandshakeError::NotAMember(NodeId(2));
    let (mut initiator, opening) = open(&identity(2), &[1]);
    let forged = initiator.read_response(&refusal(&why)).err();
    assert_eq!(forged, Some(HandshakeError::Unauthenticated(5)));
    let mut one = identity(1);
    one.membership.index = 77;
    let responder = read(&opening, &[1]).unwrap().unwrap();
    let (_, response) = responder.respond(hello(&one, 2), Err(why)).unwrap();
    let session = initiator.read_response(&response).unwrap().unwrap();
    assert_eq!(session.refusal(), Some(HandshakeError::Removed(77)));
}

/// Regression: a node of a lost site repaired its files, and so stated no timeline. Its membership had a higher index
/// than that of the promoted site, so each node that connected to fence it exited as removed.
#[test]
fn a_node_without_a_timeline_removes_no_member() {
    let mut repairing = identity(1);
    repairing.timeline_id = None;
    repairing.membership.index = 77;
    let (mut initiator, opening) = open(&identity(5), &[1]);
    let responder = read(&opening, &[1]).unwrap().unwrap();
    let verdict = repairing.check(&responder.theirs);
    let (_, response) = responder.respond(hello(&repairing, 5), verdict).unwrap();
    let session = initiator.read_response(&response).unwrap().unwrap();
    assert_eq!(session.refusal(), Some(HandshakeError::ByPeer(5)));
}

/// Either side may be the later release, which also fills the unused bytes of its hello.
#[test]
fn both_sides_keep_the_newest_common_version() {
    let ours = |node, newest| {
        let mut hello = hello(&identity(node), 3 - node);
        hello.as_mut_bytes()[194..].fill(newest);
        hello.versions.newest = newest;
        hello
    };
    for (initiator, responder, common) in [(0, 0, 0), (3, 0, 0), (0, 3, 0), (3, 2, 2)] {
        let opened = Initiator::open(ours(2, initiator), &handshake_keys(&[1]), &ThisMachine::shared());
        let (mut initiator, opening) = opened.unwrap();
        let read = read(&opening, &[1]).unwrap().unwrap();
        assert_eq!(identity(1).check(&read.theirs), Ok(()));
        let (listening, response) = read.respond(ours(1, responder), Ok(())).unwrap();
        let connecting = initiator.read_response(&response).unwrap().unwrap();
        let versions = [connecting, listening].map(|it| it.into_channel().version());
        assert_eq!(versions, [common; 2]);
    }
}

#[test]
fn a_refusal_by_another_partition_names_it() {
    let (mut initiator, opening) = open(&identity(2), &[1]);
    let mut other = hello(&identity(1), 2);
    other.partition.set(7);
    let responder = read(&opening, &[1]).unwrap().unwrap();
    let verdict = Err(HandshakeError::OtherPartition { ours: 7, found: 0 });
    let (_, response) = responder.respond(other, verdict).unwrap();
    let session = initiator.read_response(&response).unwrap().unwrap();
    assert_eq!(session.refusal(), Some(HandshakeError::OtherPartition { ours: 0, found: 7 }));
}

/// The golden handshake has partition 0, which would hide a change of these offsets.
#[test]
fn the_offsets_of_the_partition_are_frozen() {
    let five = Identity { partition: 5, ..identity(2) };
    let mut wanted = hello(&identity(2), 1);
    wanted.as_mut_bytes()[192..194].copy_from_slice(&[5, 0]);
    assert_eq!(hello(&five, 1), wanted);
    assert_eq!(open(&five, &[1]).1[11], 5);
}
