use super::*;
use proptest::prelude::*;

fn node_state() -> impl Strategy<Value = NodeState> {
    let health = (0u16..1024).prop_filter_map("an unknown bit", Health::from_bits);
    (health, any::<[bool; 3]>()).prop_map(|(health, flags)| {
        let [is_recovering, acks_from_memory, is_volatile] = flags;
        NodeState { health, is_recovering, acks_from_memory, is_volatile }
    })
}

/// Generates valid messages.
fn message() -> impl Strategy<Value = Message> {
    let numbers = prop::array::uniform4(1..NUMBER_MAX / 2);
    (numbers, 1u8..13, any::<bool>(), node_state()).prop_map(|(mut n, kind, flag, state)| {
        n.sort_unstable();
        let [low, middle, high, top] = n;
        let request = VoteRequest {
            last_index: LogIndex(high),
            last_term: Term(low),
            commit: LogIndex(middle),
            commit_term: Term(low),
            is_transfer: flag,
        };
        let reply = VoteReply { granted: flag, commit: LogIndex(low), commit_term: Term(middle) };
        let body = match kind {
            1 => Body::PreVote(request),
            2 => Body::PreVoteReply(reply),
            3 => Body::Vote(request),
            4 => Body::VoteReply(reply),
            5 => Body::Append(Append {
                previous: LogIndex(high),
                previous_term: Term(low),
                last: LogIndex(high + top % (APPEND_BATCHES_MAX + 1)),
                batch_term: Term(middle),
                commit: LogIndex(low),
            }),
            6 => Body::AppendReply(AppendReply {
                buffered: LogIndex(high),
                stored: LogIndex(middle),
                commit: LogIndex(low),
                state,
            }),
            7 => Body::Mismatch(Mismatch {
                refused: LogIndex(high),
                hint: LogIndex(middle),
                hint_term: Term(low),
                commit: LogIndex(low),
                state,
            }),
            8 => Body::Heartbeat(Heartbeat {
                commit: LogIndex(low),
                last: LogIndex(middle),
                incarnation: top.wrapping_mul(7),
            }),
            9 => Body::HeartbeatReply(HeartbeatReply {
                commit: LogIndex(low),
                incarnation: top.wrapping_mul(7).max(1),
                state,
            }),
            10 => Body::TimeoutNow,
            12 => Body::RestrictedVote(RestrictedVote {
                is_pre_vote: flag,
                restriction: [Restriction::TruncatedTail, Restriction::DataLoss][top as usize % 2],
                commit: LogIndex(low),
                commit_term: Term(middle),
            }),
            _ => Body::Successor(NodeId(low)),
        };
        let term = Term(top + 1);
        Message { term, body }
    })
}

proptest! {
    #[test]
    fn messages_round_trip(message in message()) {
        prop_assert_eq!(Message::decode(&message.encode()), Ok(message));
    }

    /// Decoding succeeds only if encoding the result gives the same bytes, so no byte is ignored.
    #[test]
    fn any_bytes_are_a_message_or_an_error(
        mut bytes in prop::collection::vec(any::<u8>(), 0..80), kind in 0u8..14, small in any::<bool>(),
    ) {
        if small && bytes.len() >= 16 {
            bytes[..8].copy_from_slice(&[0, 0, kind, 0, 0, 0, 0, 0]);
            bytes[16..].fill(0);
        }
        if let Ok(message) = Message::decode(&bytes) {
            prop_assert_eq!(&message.encode()[..], &bytes[..]);
        }
    }

    #[test]
    fn a_changed_message_is_another_message_or_an_error(
        message in message(), at in 0usize..MESSAGE_LENGTH, by in 1u8..,
    ) {
        let mut bytes = message.encode();
        bytes[at] ^= by;
        if let Ok(other) = Message::decode(&bytes) {
            prop_assert_ne!(other, message);
            prop_assert_eq!(other.encode(), bytes);
        }
    }
}

/// The layout of docs/reference/cluster-protocol.md.
#[test]
fn an_append_on_the_wire() {
    let message = Message {
        term: Term(0x0102),
        body: Body::Append(Append {
            previous: LogIndex(7),
            previous_term: Term(3),
            last: LogIndex(9),
            batch_term: Term(4),
            commit: LogIndex(6),
        }),
    };
    let numbers = [0x0102u64, 7, 3, 9, 4, 6, 0].map(u64::to_le_bytes).concat();
    let expected = [&[0, 0, 5, 0, 0, 0, 0, 0][..], &numbers].concat();
    assert_eq!(message.encode()[..], expected);
}

#[test]
fn each_fault_has_its_error() {
    let good = Message {
        term: Term(5),
        body: Body::AppendReply(AppendReply {
            buffered: LogIndex(9),
            stored: LogIndex(8),
            commit: LogIndex(7),
            state: NodeState::default(),
        }),
    }
    .encode();
    let with = |at: usize, byte: u8| {
        let mut bytes = good;
        bytes[at] = byte;
        Message::decode(&bytes).unwrap_err()
    };
    assert_eq!(Message::decode(&good[..63]), Err(DecodeError::Length { found: 63 }));
    assert_eq!(with(0, 1), DecodeError::Version { found: 1 });
    assert_eq!(with(2, 13), DecodeError::Kind { found: 13 });
    assert_eq!(with(3, 8), DecodeError::Reserved, "an unknown flag");
    assert_eq!(with(5, 128), DecodeError::Reserved, "an unknown health");
    assert_eq!(with(6, 1), DecodeError::Reserved);
    assert_eq!(with(63, 0x80), DecodeError::Number);
    assert_eq!(with(56, 1), DecodeError::Reserved, "an unused number");
    assert_eq!(with(24, 10), DecodeError::Range, "more stored than buffered");
    assert_eq!(with(8, 0), DecodeError::Number, "term 0");
}

#[test]
fn split_append_covers_same_range() {
    let append = Append {
        previous: LogIndex(7),
        previous_term: Term(3),
        last: LogIndex(12),
        batch_term: Term(4),
        commit: LogIndex(6),
    };
    let (first, second) = append.split_after(LogIndex(10));
    assert_eq!((first.previous, first.last), (LogIndex(7), LogIndex(10)));
    assert_eq!((second.previous, second.last), (LogIndex(10), LogIndex(12)));
    assert_eq!((second.previous_term, second.batch_term), (Term(4), Term(4)));
}
