//! Events of the state machine, and the bytes that are sent, stored and replayed for them.

use crate::{RecordBuffer, concat, source};
use lockstep_record::event::*;
use lockstep_record::ouch::{CrossType, IntermarketSweep, OrderCapacity, OrderDisplay, OrderSide, TimeInForce};
use lockstep_record::{
    Amount, Currency, InstrumentId, MatchNumber, OrderReference, PartTag, Parts, Policy, Price, Quantity, RecordWriter,
    SessionId, StreamNumber, command,
};
use lockstep_wire::Fee;
use lockstep_wire::ouch::{
    OPTIONS, OUTBOUND_LENGTH_MAX, OptionTag, Outbound, SEQUENCED_LENGTH_MAX, encode_event, encode_sequenced,
};
use lockstep_wire::soup::{ServerPacket, split_server};

const TO: Delivery = Delivery { session: SessionId(3), number: StreamNumber(42), time_ns: 0x0102_0304_0506_0708 };
const TIME: [u8; 8] = [1, 2, 3, 4, 5, 6, 7, 8];
const NUMBER: [u8; 4] = [0, 0, 0, 7];
const INDEX: u8 = 9;

fn user_ref(index: u8) -> UserRef {
    UserRef { number: 7, index }
}

/// Encodes an event and checks that it parses as a message and, with a header, as a packet.
fn encoded(event: &Event<'_>) -> Vec<u8> {
    let mut out = [0xEE; OUTBOUND_LENGTH_MAX];
    let length = encode_event(&TO, event, &mut out);
    assert!(out[length..].iter().all(|&byte| byte == 0xEE));
    let bytes = out[..length].to_vec();
    let message = Outbound::parse(&bytes).expect("a valid message");
    assert_eq!(message.length(), length);

    let mut packet = [0xEE; SEQUENCED_LENGTH_MAX];
    let length = encode_sequenced(&TO, event, &mut packet);
    let frame = split_server(&packet[..length]).unwrap().expect("a whole packet");
    assert_eq!(frame.length(), length);
    assert_eq!(ServerPacket::from_frame(&frame), Ok(ServerPacket::Sequenced(&bytes)));
    bytes
}

/// Checks an event without and with a channel. `event(0)` must give `fields` with an empty length field or, if
/// `optional`, without it; `event(INDEX)` must have the channel as its only option.
fn check(fields: &[&[u8]], optional: bool, event: impl Fn(UserRef) -> Vec<u8>) {
    let fields = concat(fields);
    let empty: &[u8] = if optional { &[] } else { &[0, 0] };
    assert_eq!(event(user_ref(0)), concat(&[&fields, empty]));
    assert_eq!(event(user_ref(INDEX)), concat(&[&fields, &[0, 3, 2, 28, INDEX]]));
}

#[test]
fn system_event() {
    assert_eq!(encoded(&Event::System(SystemEventCode::StartOfDay)), concat(&[b"S", &TIME, b"S"]));
    assert_eq!(encoded(&Event::System(SystemEventCode::EndOfDay)), concat(&[b"S", &TIME, b"E"]));
}

fn terms(user_ref: UserRef, options: Parts<'_>) -> OrderTerms<'_> {
    OrderTerms {
        user_ref,
        side: OrderSide::SellShort,
        quantity: Quantity(100),
        symbol: *b"AMZN    ",
        price: Price(10_000),
        time_in_force: TimeInForce::Ioc,
        display: OrderDisplay::Visible,
        order_reference: OrderReference(258),
        capacity: OrderCapacity::Principal,
        intermarket_sweep: IntermarketSweep::NotEligible,
        cross_type: CrossType::Continuous,
        state: OrderState::Dead,
        client_order_id: *b"CLIENT-ORDER-1",
        options,
    }
}

fn accepted(user_ref: UserRef, options: Parts<'_>) -> Vec<u8> {
    encoded(&Event::Accepted(&Accepted { instrument: InstrumentId(5), terms: terms(user_ref, options) }))
}

fn accepted_fields() -> Vec<u8> {
    concat(&[
        b"A",
        &TIME,
        &NUMBER,
        b"T",
        &[0, 0, 0, 100],
        b"AMZN    ",
        &[0, 0, 0, 0, 0, 0, 0x27, 0x10],
        b"3Y",
        &[0, 0, 0, 0, 0, 0, 1, 2],
        b"PNND",
        b"CLIENT-ORDER-1",
    ])
}

#[test]
fn accepted_and_replaced() {
    check(&[&accepted_fields()], false, |user_ref| accepted(user_ref, Parts::NONE));
    let fields: [&[u8]; 11] = [
        b"U",
        &TIME,
        &[0, 0, 0, 6],
        &NUMBER,
        b"T",
        &[0, 0, 0, 100],
        b"AMZN    ",
        &[0, 0, 0, 0, 0, 0, 0x27, 0x10],
        b"3Y",
        &[0, 0, 0, 0, 0, 0, 1, 2],
        b"PNNDCLIENT-ORDER-1",
    ];
    check(&fields, false, |user_ref| {
        encoded(&Event::Replaced(&Replaced {
            instrument: InstrumentId(5),
            original: 6,
            terms: terms(user_ref, Parts::NONE),
        }))
    });
}

#[test]
fn canceled_by_user_and_by_self_match() {
    check(&[b"C", &TIME, &NUMBER, &[0, 0, 0, 50], b"I"], true, |user_ref| {
        encoded(&Event::Canceled(&Canceled {
            user_ref,
            quantity: Quantity(50),
            reason: CancelReason::ImmediateOrCancel,
        }))
    });
    let fields: [&[u8]; 8] =
        [b"D", &TIME, &NUMBER, &[0, 0, 0, 50], b"Q", &[0, 0, 0, 60], &[0, 0, 0, 0, 0, 0, 0x27, 0x10], b"RN"];
    check(&fields, true, |user_ref| {
        encoded(&Event::SelfMatchCanceled(&SelfMatchCanceled {
            user_ref,
            decrement: Quantity(50),
            quantity_prevented: Quantity(60),
            price: Price(10_000),
            liquidity: b'R',
            strategy: b'N',
        }))
    });
}

#[test]
fn executed_and_broken() {
    let fields: [&[u8]; 7] =
        [b"E", &TIME, &NUMBER, &[0, 0, 0, 50], &[0, 0, 0, 0, 0, 0, 0x27, 0x10], b"A", &[0, 0, 0, 0, 0, 0, 1, 2]];
    check(&fields, false, |user_ref| {
        encoded(&Event::Executed(&Executed {
            user_ref,
            quantity: Quantity(50),
            price: Price(10_000),
            liquidity: b'A',
            match_number: MatchNumber(258),
        }))
    });
    // Protocol level 1: the same, then the other side's firm.
    let with = ExecutedWith {
        executed: Executed {
            user_ref: UserRef { number: 5, index: 9 },
            quantity: Quantity(50),
            price: Price(10_000),
            liquidity: b'A',
            match_number: MatchNumber(258),
        },
        counterparty: *b"ACME",
    };
    let plain = encoded(&Event::ExecutedWith(&with).plain());
    let attributed = encoded(&Event::ExecutedWith(&with));
    assert_eq!(attributed[..34], plain[..34]);
    assert_eq!(attributed[34..], concat(&[&[0, 9], &[5, 206], b"ACME", &[2, 28, 9]]));
    let fields: [&[u8]; 5] = [b"B", &TIME, &NUMBER, &[0, 0, 0, 0, 0, 0, 1, 2], b"ECLIENT-ORDER-1"];
    check(&fields, true, |user_ref| {
        encoded(&Event::Broken(&Broken {
            user_ref,
            match_number: MatchNumber(258),
            reason: b'E',
            client_order_id: *b"CLIENT-ORDER-1",
            instrument: InstrumentId(1),
            firm: lockstep_record::FirmId(1),
            side: lockstep_record::Side::Buy,
            quantity: Quantity(1),
        }))
    });
}

#[test]
fn rejected_cancel_pending_and_cancel_reject() {
    let fields: [&[u8]; 5] = [b"J", &TIME, &NUMBER, &[0x00, 0x31], b"CLIENT-ORDER-1"];
    check(&fields, true, |user_ref| {
        encoded(&Event::Rejected(&Rejected {
            user_ref,
            reason: RejectReason::RiskMaxQuantity,
            client_order_id: *b"CLIENT-ORDER-1",
        }))
    });
    check(&[b"P", &TIME, &NUMBER], true, |user_ref| encoded(&Event::CancelPending(user_ref)));
    check(&[b"I", &TIME, &NUMBER], true, |user_ref| encoded(&Event::CancelReject(user_ref)));
}

#[test]
fn priority_update_and_modified() {
    let fields: [&[u8]; 6] = [b"T", &TIME, &NUMBER, &[0, 0, 0, 0, 0, 0, 0x27, 0x10], b"Y", &[0, 0, 0, 0, 0, 0, 1, 2]];
    check(&fields, true, |user_ref| {
        encoded(&Event::PriorityUpdate(&PriorityUpdate {
            user_ref,
            price: Price(10_000),
            display: OrderDisplay::Visible,
            order_reference: OrderReference(258),
        }))
    });
    let fields: [&[u8]; 5] = [b"M", &TIME, &NUMBER, b"E", &[0, 0, 0, 50]];
    check(&fields, true, |user_ref| {
        encoded(&Event::Modified(&Modified { user_ref, side: OrderSide::SellShortExempt, quantity: Quantity(50) }))
    });
}

#[test]
fn restated_carries_what_changed() {
    let restated = |user_ref, quantity, price, reference| {
        encoded(&Event::Restated(&Restated {
            user_ref,
            reason: b'R',
            display_quantity: quantity,
            display_price: price,
            secondary_reference: reference,
            open_quantity: None,
        }))
    };
    let fields: [&[u8]; 4] = [b"R", &TIME, &NUMBER, b"R"];
    check(&fields, false, |user_ref| restated(user_ref, None, None, None));
    let all = concat(&[
        &concat(&fields),
        &[0, 29],
        &[5, 22, 0, 0, 0, 50],
        &[9, 23, 0, 0, 0, 0, 0, 0, 0x27, 0x10],
        &[9, 1, 0, 0, 0, 0, 0, 0, 1, 2],
        &[2, 28, INDEX],
    ]);
    assert_eq!(restated(user_ref(INDEX), Some(Quantity(50)), Some(Price(10_000)), Some(OrderReference(258))), all);
}

#[test]
fn mass_cancel_entry_and_query_responses() {
    let fields: [&[u8]; 5] = [b"X", &TIME, &NUMBER, b"ACME", b"AMZN    "];
    check(&fields, false, |user_ref| {
        encoded(&Event::MassCancelResponse(&MassCancelResponse { user_ref, firm: *b"ACME", symbol: *b"AMZN    " }))
    });
    let response = |user_ref| EntryResponse { user_ref, firm: *b"ACME" };
    check(&[b"G", &TIME, &NUMBER, b"ACME"], false, |user_ref| encoded(&Event::DisableResponse(&response(user_ref))));
    check(&[b"K", &TIME, &NUMBER, b"ACME"], false, |user_ref| encoded(&Event::EnableResponse(&response(user_ref))));
    check(&[b"Q", &TIME, &NUMBER], true, |next| {
        encoded(&Event::AccountQueryResponse(&AccountQueryResponse {
            next,
            restatement: None,
            cancel_only_until: None,
            withheld_balances: None,
            customer: None,
        }))
    });
}

#[test]
fn the_end_of_the_window_is_between_the_mark_and_the_channel() {
    let response = encoded(&Event::AccountQueryResponse(&AccountQueryResponse {
        next: UserRef { number: 7, index: 3 },
        restatement: Some(RestatementMark::Begin),
        cancel_only_until: Some(0x0102),
        withheld_balances: Some(WithheldBalances::Limited),
        customer: None,
    }));
    let options = b"\0\x13\x02\xD0B\x09\xD3\0\0\0\0\0\0\x01\x02\x02\xD4L\x02\x1C\x03";
    assert_eq!(response[13..], *options);
}

#[test]
fn the_response_to_a_broker_states_the_customer_or_that_it_is_unknown() {
    let known = AccountQueryResponse {
        next: UserRef { number: 7, index: 0 },
        restatement: None,
        cancel_only_until: None,
        withheld_balances: None,
        customer: Some(*b"ACME"),
    };
    assert_eq!(encoded(&Event::AccountQueryResponse(&known))[13..], *b"\0\x06\x05\x02ACME");
    let unknown = AccountQueryResponse {
        restatement: Some(RestatementMark::UnknownFirm),
        withheld_balances: Some(WithheldBalances::UnknownFirm),
        customer: None,
        ..known
    };
    assert_eq!(encoded(&Event::AccountQueryResponse(&unknown))[13..], *b"\0\x06\x02\xD0F\x02\xD4F");
}

#[test]
fn open_orders_and_their_marks() {
    let next = UserRef { number: 7, index: 0 };
    let restatement = Some(RestatementMark::End);
    let response = encoded(&Event::AccountQueryResponse(&AccountQueryResponse {
        next,
        restatement,
        cancel_only_until: None,
        withheld_balances: None,
        customer: None,
    }));
    assert_eq!(response[9..], *b"\0\0\0\x07\0\x03\x02\xD0E");
    let terms = OrderTerms {
        user_ref: next,
        side: OrderSide::SellShort,
        quantity: Quantity(5),
        symbol: *b"POWER   ",
        price: Price(-2),
        time_in_force: TimeInForce::Gtc,
        display: OrderDisplay::Hidden,
        order_reference: OrderReference(9),
        capacity: OrderCapacity::Principal,
        intermarket_sweep: IntermarketSweep::NotEligible,
        cross_type: CrossType::Closing,
        state: OrderState::Live,
        client_order_id: *b"client-order-1",
        options: Parts::NONE,
    };
    let instrument = InstrumentId(1);
    let executed = 3;
    let expected: [&[u8]; 7] = [
        b"O",
        &TIME,
        b"\0\0\0\x07T\0\0\0\x05POWER   ",
        &(-2i64).to_be_bytes(),
        b"1N\0\0\0\0\0\0\0\x09PC",
        b"\0\0\0\x03client-order-1",
        b"\0\0",
    ];
    let open = OpenOrder { instrument, terms, executed: Quantity(executed) };
    assert_eq!(encoded(&Event::OpenOrder(&open)), expected.concat());
}

/// Accepted, with these parts in the record.
fn accepted_with(user_ref: UserRef, parts: &[(u16, Policy, &[u8])]) -> Vec<u8> {
    let mut buffer = RecordBuffer([0; lockstep_record::RECORD_LENGTH_MAX]);
    let body = command::AccountQuery { _reserved: 0 };
    let mut writer = RecordWriter::new(&mut buffer.0, source(), &body);
    for (tag, policy, value) in parts {
        writer.part(PartTag(*tag), *policy, value);
    }
    let length = writer.finish();
    accepted(user_ref, buffer.record(length).parts())
}

#[test]
fn options_are_echoed_big_endian_and_the_channel_comes_last() {
    let bytes = accepted_with(
        user_ref(INDEX),
        &[
            (28, Policy::Reject, &[INDEX]),
            (2, Policy::Reject, b"LIME"),
            (3, Policy::Reject, &[1, 2, 3, 4]),
            (204, Policy::Reject, &[1, 2, 3, 4, 5, 6, 7, 8]),
        ],
    );
    let expected = concat(&[
        &accepted_fields(),
        &[0, 25],
        &[5, 2],
        b"LIME",
        &[5, 3, 4, 3, 2, 1],
        &[9, 204, 8, 7, 6, 5, 4, 3, 2, 1],
        &[2, 28, INDEX],
    ]);
    assert_eq!(bytes, expected);
}

/// Ignored, venue-only and unknown options are not echoed. Of a repeated tag only the first value
/// is, because that is the one that was used.
#[test]
fn only_a_clients_options_are_echoed_and_each_once() {
    let bytes = accepted_with(
        user_ref(0),
        &[
            (8, Policy::Ignore, b"abcd"),
            (18, Policy::Reject, b"0"),
            (22, Policy::Reject, &[0; 4]),
            (3, Policy::Reject, &[1, 2, 3]),
            (256, Policy::Reject, b"operator"),
            (12, Policy::Reject, b"P"),
            (12, Policy::Reject, b"N"),
            (28, Policy::Reject, &[0]),
        ],
    );
    assert_eq!(bytes, concat(&[&accepted_fields(), &[0, 3], &[2, 12], b"P"]));
}

/// Repeats every option that a client can send. The longest message is exactly
/// `OUTBOUND_LENGTH_MAX` bytes.
#[test]
fn longest_message_equals_outbound_limit() {
    let mut buffer = RecordBuffer([0; lockstep_record::RECORD_LENGTH_MAX]);
    let body = command::AccountQuery { _reserved: 0 };
    let mut writer = RecordWriter::new(&mut buffer.0, source(), &body);
    for _ in 0..3 {
        for spec in OPTIONS {
            writer.part(spec.tag.into(), Policy::Reject, &[1; 64][..usize::from(spec.width)]);
        }
    }
    let length = writer.finish();
    let options = buffer.record(length).parts();
    let replaced = Replaced { instrument: InstrumentId(5), original: 6, terms: terms(user_ref(INDEX), options) };
    let bytes = encoded(&Event::Replaced(&replaced));
    assert_eq!(bytes.len(), OUTBOUND_LENGTH_MAX);
    let message = Outbound::parse(&bytes).unwrap();
    let echoed: Vec<_> = message.appendage().elements().map(|element| element.tag).collect();
    let client: Vec<_> = OPTIONS
        .iter()
        .filter(|spec| !spec.venue_only && spec.tag != OptionTag::USER_REF_IDX)
        .map(|spec| spec.tag)
        .chain([OptionTag::USER_REF_IDX])
        .collect();
    assert_eq!(echoed, client);
}

#[test]
fn only_the_aggressor_removes_liquidity() {
    use lockstep_wire::ouch::outbound::{self, removes_liquidity};
    let timestamp = 1;
    let user_ref_num = 2;
    let quantity = 3;
    let price = Price(4);
    let options = lockstep_wire::ouch::AppendageBuffer::new();
    for liquidity in *b"RAJO" {
        let match_number = MatchNumber(5);
        let executed = outbound::Executed { timestamp, user_ref_num, quantity, price, liquidity, match_number };
        let prevented = outbound::SelfMatchCanceled {
            timestamp,
            user_ref_num,
            decrement: quantity,
            reason: b'Q',
            quantity_prevented: quantity,
            price,
            liquidity,
            strategy: b'D',
        };
        let mut packets = [[0; 64]; 2];
        executed.encode(options.appendage(), &mut packets[0][3..]);
        prevented.encode(options.appendage(), &mut packets[1][3..]);
        assert_eq!(packets.map(|packet| removes_liquidity(&packet)), [liquidity == b'R'; 2]);
    }
}

#[test]
fn the_fee_is_between_the_counterparty_and_the_channel() {
    let fee_of = |bytes: &[u8]| match Outbound::parse(bytes) {
        Ok(Outbound::Executed(executed)) => executed.fee(),
        other => panic!("{other:?}"),
    };
    let price = Price(10_000);
    let match_number = MatchNumber(258);
    let executed = Executed { user_ref: user_ref(INDEX), quantity: Quantity(50), price, liquidity: b'A', match_number };
    let fee = Amount(1 << 120 | 3);
    let asset = Currency::new(b"BTC").unwrap();
    let funded = ExecutedWithFee { executed, counterparty: Some(*b"ACME"), fee, asset };
    let plain = encoded(&Event::Executed(&executed));
    let bytes = encoded(&Event::ExecutedWithFee(&funded));
    let options = concat(&[&[17, 213, 1], &[0; 14], &[3, 9, 214], b"BTC     ", &[2, 28, INDEX]]);
    assert_eq!(bytes, concat(&[&plain[..34], &[0, 37, 5, 206], b"ACME", &options]));
    let anonymous = encoded(&Event::ExecutedWithFee(&ExecutedWithFee { counterparty: None, ..funded }));
    assert_eq!(anonymous, concat(&[&plain[..34], &[0, 31], &options]));
    assert_eq!([fee_of(&plain), fee_of(&bytes)], [None, Some(Fee { asset: *b"BTC     ", amount: fee })]);
}

#[test]
fn session_terms() {
    let session = SessionId(7);
    let terms = SessionTerms { session, firm: *b"ACME", partition: 3, timeline: 258, date: 4, midnight: 1 << 56 };
    let expected = concat(&[b"V", &TIME, &[0, 0, 0, 7], b"ACME", &[3, 0, 0, 1, 2, 0, 0, 0, 4, 1], &[0; 7], &[0, 0]]);
    assert_eq!(encoded(&Event::SessionTerms(&terms)), expected);
}

#[test]
fn firm_session() {
    let listed = FirmSession {
        session: SessionId(7),
        user: *b"BOT1  ",
        api_key: b'Y',
        order_entry: false,
        open_orders: 2,
        next_user_ref_num: 258,
        next_number: 1 << 56,
    };
    let expected = concat(&[b"W", &TIME, &[0, 0, 0, 7], b"BOT1  YN", &[0, 0, 0, 2, 0, 0, 1, 2, 1], &[0; 7], &[0, 0]]);
    assert_eq!(encoded(&Event::FirmSession(&listed)), expected);
}

#[test]
fn balance() {
    let asset = Currency::new(b"USD").unwrap();
    let balance = Balance { firm: *b"ACME", asset, total: Amount(1 << 120), held: Amount(258) };
    let expected = concat(&[b"L", &TIME, b"ACMEUSD     ", &[1], &[0; 15], &[0; 14], &[1, 2], &[0, 0]]);
    assert_eq!(encoded(&Event::Balance(&balance)), expected);
}
