//! ITCH messages: bytes that were written by hand from Nasdaq's specification, and random bytes of the right form.

use crate::{concat, many_cases};
use lockstep_record::OrderReference;
use lockstep_wire::itch::{
    AddOrder, Header, ItchError, MESSAGE_LENGTH_MAX, Message, OrderReplace, OrderReplaceView,
};
use proptest::prelude::*;

#[test]
fn an_added_order_is_36_bytes() {
    let bytes = concat(&[
        b"A",
        &[0x01, 0x02, 0, 0],
        // 09:30:00.000000001 after midnight in six bytes.
        &[0x1F, 0x1A, 0xCE, 0xD9, 0xF0, 0x01],
        &[0, 0, 0, 0, 0, 0, 0, 9],
        b"S",
        &[0, 0, 0, 100],
        b"AMZN    ",
        &[0x00, 0x22, 0x2C, 0x3C],
    ]);
    let order = AddOrder {
        header: Header {
            locate: 0x0102,
            tracking: 0,
            time_ns: (9 * 3600 + 30 * 60) * 1_000_000_000 + 1,
        },
        order_reference: OrderReference(9),
        side: b'S',
        shares: 100,
        stock: *b"AMZN    ",
        price: 2_239_548,
    };
    let mut out = [0xEE; MESSAGE_LENGTH_MAX];
    assert_eq!((order.encode(&mut out), &out[..36]), (36, &bytes[..]));
    match Message::parse(&bytes) {
        Ok(Message::AddOrder(view)) => assert_eq!(view.values(), order),
        other => panic!("{other:?}"),
    }
    let price = -52_500;
    AddOrder { price, ..order }.encode(&mut out);
    assert_eq!(out[32..36], [0xFF, 0xFF, 0x32, 0xEC], "two's complement");
}

#[test]
fn rejects_wrong_length_or_type() {
    let replace = [b'U'; OrderReplace::LENGTH];
    let view: fn(OrderReplaceView<'_>) -> u32 = |view| view.shares();
    assert!(matches!(Message::parse(&replace), Ok(Message::OrderReplace(m)) if view(m) != 0));
    let short = ItchError::Length {
        message: b'U',
        length: 34,
        expected: 35,
    };
    assert_eq!(Message::parse(&replace[1..]).err(), Some(short));
    assert_eq!(
        Message::parse(b"?").err(),
        Some(ItchError::UnknownType(b'?'))
    );
    assert_eq!(Message::parse(b"").err(), Some(ItchError::Empty));
}

proptest! {
    #![proptest_config(many_cases())]

    #[test]
    fn messages_round_trip(
        at in 0..Message::MESSAGES.len(),
        mut bytes in proptest::collection::vec(any::<u8>(), MESSAGE_LENGTH_MAX),
    ) {
        let (kind, length) = Message::MESSAGES[at];
        bytes[0] = kind;
        let message = Message::parse(&bytes[..length]).expect("right length");
        let mut out = [0; MESSAGE_LENGTH_MAX];
        prop_assert_eq!(message.encode(&mut out), length);
        prop_assert_eq!(&out[..length], &bytes[..length]);
    }
}
