//! ITCH messages: bytes that were written by hand from Nasdaq's specification, and random bytes of the right form.

use crate::{concat, many_cases};
use lockstep_record::OrderReference;
use lockstep_wire::itch::{
    AddOrder, EndOfSnapshot, Header, InstrumentReference, ItchError, MESSAGE_LENGTH_MAX, Message, OrderReplace,
    OrderReplaceView,
};
use proptest::prelude::*;
use std::assert_matches;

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
        header: Header { locate: 0x0102, tracking: 0, time_ns: (9 * 3600 + 30 * 60) * 1_000_000_000 + 1 },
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
    assert_matches!(Message::parse(&replace), Ok(Message::OrderReplace(m)) if view(m) != 0);
    let short = ItchError::Length { message: b'U', length: 34, expected: 35 };
    assert_eq!(Message::parse(&replace[1..]).err(), Some(short));
    assert_eq!(Message::parse(b"?").err(), Some(ItchError::UnknownType(b'?')));
    assert_eq!(Message::parse(b"").err(), Some(ItchError::Empty));
}

#[test]
fn end_of_snapshot_is_padded_left_and_read_with_any_padding() {
    let end = EndOfSnapshot { next_number: 42 };
    let mut out = [0; 21];
    assert_eq!((end.encode(&mut out), &out), (21, b"G                  42"));
    assert_eq!(EndOfSnapshot::parse(b"G42                  "), Ok(end));
    assert!(EndOfSnapshot::parse(b"G42").is_err());
    assert!(EndOfSnapshot::parse(b"G4x                  ").is_err());
}

#[test]
fn reference_data_may_be_longer_but_not_shorter() {
    let mut bytes: Vec<u8> = (0..300).map(|at| at as u8).collect();
    bytes[0] = b'r';
    let reference = InstrumentReference::parse(&bytes).unwrap();
    assert_eq!(reference.tick_bands.0[0], (0x7F80_8182, 0x8384_8586));
    let mut out = [0; 287];
    assert_eq!((reference.encode(&mut out), &out[..]), (287, &bytes[..287]));
    assert!(InstrumentReference::parse(&bytes[..286]).is_err());
}

#[test]
fn extended_terms_follow_the_tick_table() {
    let terms: [&[u8]; 5] = [b"Y\0\0\0\x01\0\0\0\x02", b"Y", &[0xFF; 8], &3u64.to_be_bytes(), &4u64.to_be_bytes()];
    let bytes = [vec![b'r'; 287], terms.concat()].concat();
    let reference = InstrumentReference::parse(&bytes).unwrap();
    let expected = lockstep_wire::itch::ExtendedTerms {
        funding: Some(lockstep_record::Funding { maker_fee: 1, taker_fee: 2, quote_fee_max: 0 }),
        settlement_price: Some(lockstep_record::Price(-1)),
        position_max: 3,
        order_notional_min: 4,
    };
    assert_eq!(reference.extended, expected);
    let mut out = [0; InstrumentReference::LENGTH];
    assert_eq!((reference.encode(&mut out), &out[..321]), (321, &bytes[..]));
    let longer = [&bytes[..], &[0, 0, 0, 5]].concat();
    let reference = InstrumentReference::parse(&longer).unwrap();
    assert_eq!(reference.extended.funding.map(|funding| funding.quote_fee_max), Some(5));
    assert_eq!((reference.encode(&mut out), &out[..325]), (325, &longer[..]));
}

#[test]
fn collars_follow_the_extended_terms() {
    let words = [100, -5, 105, i32::MIN, 250, 7].map(i32::to_be_bytes).concat();
    let bytes = [&[b'r'; 287][..], b"N\0\0\0\0\0\0\0\0N", &[0; 28], b"V", &words].concat();
    let reference = InstrumentReference::parse(&bytes).unwrap();
    let expected = lockstep_wire::itch::Collars {
        action: b'V',
        reference_price: Some(100),
        static_band: Some((-5, 105)),
        dynamic_centre: None,
        dynamic_width: 250,
        dynamic_ticks: 7,
    };
    assert_eq!(reference.collars, Some(expected));
    let mut out = [0; InstrumentReference::LENGTH];
    assert_eq!((reference.encode(&mut out), &out[..]), (350, &bytes[..]));
    // The action `P`, from release 0.4.0.
    let bytes = [&bytes[..325], b"P", &words].concat();
    let reference = InstrumentReference::parse(&bytes).unwrap();
    assert_eq!(reference.collars, Some(lockstep_wire::itch::Collars { action: b'P', ..expected }));
    assert_eq!((reference.encode(&mut out), &out[..]), (350, &bytes[..]));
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
