use super::*;
use crate::request::{LimitOrder, TimeInForce, encode_account_query, encode_cancel, encode_enter, encode_replace};
use lockstep_record::{Price, Quantity, Side};
use lockstep_wire::ouch::Appendage;
use lockstep_wire::ouch::outbound::{AccountQueryResponse, Canceled, Rejected};

fn push(outbox: &mut Outbox, encode: impl FnOnce(&mut [u8]) -> usize) {
    let mut message = [0; 64];
    let length = encode(&mut message);
    outbox.push(&message[..length], 0).expect("outbox has capacity");
}

fn enter(user_ref: u32) -> impl FnOnce(&mut [u8]) -> usize {
    move |out| {
        let order = LimitOrder {
            user_ref,
            side: Side::Buy,
            quantity: Quantity(1),
            symbol: *b"TEST    ",
            price: Price(100),
            time_in_force: TimeInForce::Day,
        };
        encode_enter(&order, out)
    }
}

fn respond(outbox: &mut Outbox, encode: impl FnOnce(&mut [u8]) -> usize) {
    let mut message = [0; 128];
    let length = encode(&mut message);
    outbox.handle_response(&Outbound::parse(&message[..length]).expect("own encoding"), false).expect("its answer");
}

fn rejected(user_ref_num: u32) -> impl FnOnce(&mut [u8]) -> usize {
    move |out| {
        let message = Rejected { timestamp: 1, user_ref_num, reason: 15, client_order_id: [b' '; 14] };
        message.encode(Appendage::ABSENT, out)
    }
}

fn canceled(user_ref_num: u32, reason: u8) -> impl FnOnce(&mut [u8]) -> usize {
    move |out| {
        let message = Canceled { timestamp: 1, user_ref_num, quantity: 1, reason };
        message.encode(Appendage::ABSENT, out)
    }
}

#[test]
fn response_acknowledges_its_request_and_earlier_ones() {
    let mut outbox = Outbox::new(10);
    push(&mut outbox, enter(1));
    push(&mut outbox, |out| encode_cancel(9, Quantity::ZERO, out));
    push(&mut outbox, |out| encode_replace(1, 2, Quantity(5), Price(7), TimeInForce::Day, out));
    push(&mut outbox, enter(3));
    respond(&mut outbox, rejected(1));
    assert_eq!((outbox.len(), outbox.ignored_count()), (3, 0));
    // The cancel of order 9 was ignored: the cancelled remainder of an IOC order is not a response
    // to it. The invalid replace cancels its original.
    respond(&mut outbox, canceled(9, b'I'));
    assert_eq!(outbox.len(), 3);
    respond(&mut outbox, canceled(1, b'U'));
    assert_eq!((outbox.len(), outbox.ignored_count()), (1, 1));
    let in_doubt: Vec<_> = outbox.in_doubt().collect();
    assert_eq!((in_doubt.len(), in_doubt[0].len(), in_doubt[0][0]), (1, 47, b'O'));
}

#[test]
fn a_query_acknowledges_everything_before_it() {
    let mut outbox = Outbox::new(10);
    push(&mut outbox, |out| encode_cancel(9, Quantity::ZERO, out));
    push(&mut outbox, encode_account_query);
    push(&mut outbox, enter(4));
    respond(&mut outbox, |out| {
        let message = AccountQueryResponse { timestamp: 1, next_user_ref_num: 4 };
        message.encode(Appendage::ABSENT, out)
    });
    assert_eq!((outbox.len(), outbox.ignored_count()), (1, 1));
}

#[test]
fn rejects_unsupported_requests_and_overflow() {
    let mut outbox = Outbox::new(1);
    assert_eq!(outbox.push(b"?", 0), Err(OutboxError::Kind));
    assert_eq!(outbox.push(&[b'O'; MESSAGE_LENGTH_MAX + 1], 0), Err(OutboxError::Kind));
    push(&mut outbox, enter(1));
    let mut message = [0; 64];
    let length = enter(2)(&mut message);
    assert_eq!(outbox.push(&message[..length], 0), Err(OutboxError::Full { requests_max: 1 }));
}

/// Regression: the venue dropped a new order when its batch was full. Later orders were
/// acknowledged, so the client treated the lost one as received.
#[test]
fn detects_lost_order() {
    let mut outbox = Outbox::new(10);
    push(&mut outbox, enter(1));
    push(&mut outbox, |out| encode_replace(1, 2, Quantity(5), Price(7), TimeInForce::Day, out));
    push(&mut outbox, enter(3));
    push(&mut outbox, enter(4));
    respond(&mut outbox, rejected(1));
    respond(&mut outbox, rejected(3));
    assert_eq!(outbox.lost_order(), None, "a replace may be ignored");
    push(&mut outbox, enter(5));
    respond(&mut outbox, rejected(5));
    assert_eq!(outbox.lost_order(), Some(4));
}
