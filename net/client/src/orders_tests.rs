use super::*;
use lockstep_record::Quantity;
use lockstep_wire::ouch::Appendage;
use lockstep_wire::ouch::outbound::{
    Accepted, AccountQueryResponse, Canceled, Executed, Modified, PriorityUpdate, Rejected, Replaced,
};
use std::assert_matches;

fn accepted(user_ref_num: u32, side: u8, quantity: u32, state: u8) -> Accepted {
    Accepted {
        timestamp: 1,
        user_ref_num,
        side,
        quantity,
        symbol: *b"TEST    ",
        price: Price(100),
        time_in_force: b'0',
        display: b'Y',
        order_reference: OrderReference(u64::from(user_ref_num)),
        capacity: b'P',
        intermarket_sweep: b'N',
        cross_type: b'N',
        state,
        client_order_id: [b' '; 14],
    }
}

fn replaced(original_user_ref_num: u32, user_ref_num: u32, quantity: u32) -> Replaced {
    Replaced {
        timestamp: 1,
        original_user_ref_num,
        user_ref_num,
        side: b'B',
        quantity,
        symbol: *b"TEST    ",
        price: Price(101),
        time_in_force: b'0',
        display: b'Y',
        order_reference: OrderReference(9),
        capacity: b'P',
        intermarket_sweep: b'N',
        cross_type: b'N',
        state: b'L',
        client_order_id: [b' '; 14],
    }
}

fn executed(user_ref_num: u32, quantity: u32) -> Executed {
    Executed { timestamp: 1, user_ref_num, quantity, price: Price(100), liquidity: b'A', match_number: MatchNumber(1) }
}

fn canceled(user_ref_num: u32, quantity: u32) -> Canceled {
    Canceled { timestamp: 1, user_ref_num, quantity, reason: b'U' }
}

/// Encodes a response, parses it and applies it to the orders.
macro_rules! apply {
    ($orders:expr, $message:expr) => {{
        let mut bytes = [0; 128];
        let length = $message.encode(Appendage::ABSENT, &mut bytes);
        let response = Outbound::parse(&bytes[..length]).expect("own encoding");
        $orders.handle_response(&response)
    }};
}

const ID: OrderId = OrderId::new(1);

#[test]
fn an_execution_carries_its_fee() {
    let mut orders = Orders::new(10);
    apply!(orders, accepted(1, b'B', 10, b'L')).expect("consistent");
    let fee = Fee { asset: *b"BTC     ", amount: lockstep_record::Amount(7) };
    let mut options = lockstep_wire::ouch::AppendageBuffer::new();
    options.push(OptionTag::FEE, fee.amount).and_then(|it| it.push(OptionTag::FEE_ASSET, fee.asset)).expect("fits");
    let mut bytes = [0; lockstep_wire::ouch::OUTBOUND_LENGTH_MAX];
    let length = executed(1, 4).encode(options.appendage(), &mut bytes);
    let change = orders.handle_response(&Outbound::parse(&bytes[..length]).expect("valid"));
    let Ok(Change::Reduced { cause: Cause::Executed { fee: reported, .. }, .. }) = change else {
        panic!("{change:?}");
    };
    assert_eq!(reported, Some(fee));
}

#[test]
fn tracks_order_until_filled() {
    let mut orders = Orders::new(10);
    apply!(orders, accepted(1, b'B', 10, b'L')).expect("consistent");
    apply!(orders, executed(1, 4)).expect("consistent");
    let change = apply!(orders, canceled(1, 5)).expect("consistent");
    let Change::Reduced { order, by: Quantity(5), .. } = change else {
        panic!("{change:?}");
    };
    assert_eq!((order.executed, order.canceled, order.open), (Quantity(4), Quantity(5), Quantity(1)));
    assert_eq!(orders.live_count(), 1);
    apply!(orders, executed(1, 1)).expect("consistent");
    assert_eq!(orders.get(ID), None);
    let tally = orders.tally();
    assert_eq!((tally.accepted, tally.executed, tally.canceled), (1, 2, 1));
    assert_eq!((tally.quantity_accepted, tally.quantity_executed, tally.quantity_canceled), (10, 5, 5));
}

#[test]
fn retains_ended_orders_on_request() {
    let mut orders = Orders::retaining_ended(10);
    apply!(orders, accepted(1, b'S', 10, b'L')).expect("consistent");
    apply!(orders, canceled(1, 10)).expect("consistent");
    apply!(orders, accepted(2, b'S', 10, b'D')).expect("consistent");
    let order = orders.get(ID).expect("retained");
    assert_eq!((order.canceled, order.open), (Quantity(10), Quantity::ZERO));
    assert_eq!(orders.get(OrderId::new(2)).map(|order| order.open), Some(Quantity::ZERO));
    assert_eq!(orders.live_count(), 0);
}

#[test]
fn replace_ends_the_original_order() {
    let mut orders = Orders::new(10);
    apply!(orders, accepted(1, b'B', 10, b'L')).expect("consistent");
    apply!(orders, executed(1, 4)).expect("consistent");
    let change = apply!(orders, replaced(1, 2, 7)).expect("consistent");
    let Change::Replaced { before, order, .. } = change else {
        panic!("{change:?}");
    };
    assert_eq!((before.open, order.open, order.price), (Quantity(6), Quantity(7), Price(101)));
    assert_eq!(apply!(orders, canceled(1, 1)), Err(OrderStateError::UnknownOrder { what: "a cancel", id: ID }));
}

#[test]
fn applies_modifies_and_priority_updates() {
    let mut orders = Orders::new(10);
    apply!(orders, accepted(1, b'S', 10, b'L')).expect("consistent");
    let modified = |side, quantity| Modified { timestamp: 1, user_ref_num: 1, side, quantity };
    apply!(orders, modified(b'T', 8)).expect("consistent");
    assert_eq!(orders.get(ID).map(|order| order.open), Some(Quantity(8)));
    assert_matches!(apply!(orders, modified(b'T', 9)), Err(OrderStateError::MoreThanOpen { .. }));
    assert_eq!(apply!(orders, modified(b'?', 8)), Err(OrderStateError::Side { id: ID, side: b'?' }));
    let update = PriorityUpdate {
        timestamp: 1,
        user_ref_num: 1,
        price: Price(99),
        display: b'Y',
        order_reference: OrderReference(5),
    };
    apply!(orders, update).expect("consistent");
    assert_eq!(orders.get(ID).map(|order| order.price), Some(Price(99)));
}

/// Responses that only a faulty venue could send, each with its error.
#[test]
fn rejects_inconsistent_responses() {
    let mut orders = Orders::new(2);
    apply!(orders, accepted(1, b'B', 10, b'L')).expect("consistent");
    assert_eq!(apply!(orders, accepted(1, b'B', 10, b'L')), Err(OrderStateError::AcceptedTwice { id: ID }));
    let more =
        OrderStateError::MoreThanOpen { what: "an execution", id: ID, quantity: Quantity(11), open: Quantity(10) };
    assert_eq!(apply!(orders, executed(1, 11)), Err(more));
    let unknown = OrderStateError::UnknownOrder { what: "an execution", id: OrderId::new(7) };
    assert_eq!(apply!(orders, executed(7, 1)), Err(unknown));
    assert!(apply!(orders, replaced(7, 8, 1)).is_err());
    let id = OrderId::new(2);
    assert_eq!(apply!(orders, accepted(2, b'?', 1, b'L')), Err(OrderStateError::Side { id, side: b'?' }));
    apply!(orders, accepted(2, b'B', 1, b'L')).expect("consistent");
    assert_eq!(apply!(orders, accepted(3, b'B', 1, b'L')), Err(OrderStateError::Full { orders_max: 2 }));
}

#[test]
fn rejects_and_other_messages_change_no_quantity() {
    let mut orders = Orders::new(10);
    let rejected = Rejected { timestamp: 1, user_ref_num: 1, reason: 0x0F, client_order_id: [b' '; 14] };
    let reason = Some(0x0F);
    assert_eq!(apply!(orders, rejected), Ok(Change::Refused { id: ID, reason }));
    let response = AccountQueryResponse { timestamp: 1, next_user_ref_num: 5 };
    assert_eq!(apply!(orders, response), Ok(Change::None));
    assert_eq!((orders.tally().rejected, orders.tally().other), (1, 1));
}

/// Regression: after a recovery, an iceberg order was tracked with its display quantity, and a
/// hidden order with the remainder of a lost execution. The next execution exceeded the client's
/// open quantity.
#[test]
fn restatement_sets_open_quantity() {
    use lockstep_record::event::{Delivery, Event, Restated, UserRef};
    let to = Delivery { session: lockstep_record::SessionId(1), number: lockstep_record::StreamNumber(1), time_ns: 1 };
    for (lost, displayed, open_quantity) in
        [(40, 100, None), (40, 10, Some(100)), (40, 0, Some(100)), (100, 0, Some(100))]
    {
        let mut orders = Orders::new(10);
        apply!(orders, accepted(1, b'B', 100, b'L')).expect("consistent");
        apply!(orders, executed(1, lost)).expect("consistent");
        orders.await_restatements();
        let restated = Restated {
            user_ref: UserRef { number: 1, index: 0 },
            reason: b'R',
            display_quantity: Some(Quantity(displayed)),
            display_price: Some(Price(100)),
            secondary_reference: Some(OrderReference(1)),
            open_quantity: open_quantity.map(Quantity),
        };
        let mut bytes = [0; lockstep_wire::ouch::OUTBOUND_LENGTH_MAX];
        let length = lockstep_wire::ouch::encode_event(&to, &Event::Restated(&restated), &mut bytes);
        let response = Outbound::parse(&bytes[..length]).expect("own encoding");
        orders.handle_response(&response).expect("consistent");
        let order = orders.get(ID).map(|order| (order.open, order.executed));
        assert_eq!(order, Some((Quantity(100), Quantity::ZERO)), "{restated:?}");
    }
}

/// Its reference is the one on the market data feed, and it has neither the price nor the open quantity.
#[test]
fn the_refresh_of_an_unknown_iceberg_order_opens_nothing() {
    use lockstep_record::event::{Delivery, Event, Restated, UserRef};
    use lockstep_record::{SessionId, StreamNumber};
    let to = Delivery { session: SessionId(1), number: StreamNumber(1), time_ns: 0 };
    let user_ref = UserRef { number: 1, index: 0 };
    let refresh = Restated::display(user_ref, Quantity(10), Some(OrderReference(7)));
    let mut bytes = [0; lockstep_wire::ouch::OUTBOUND_LENGTH_MAX];
    let length = lockstep_wire::ouch::encode_event(&to, &Event::Restated(&refresh), &mut bytes);
    let mut orders = Orders::new(10);
    let response = Outbound::parse(&bytes[..length]).expect("own encoding");
    orders.handle_response(&response).expect("consistent");
    assert!(orders.get(ID).is_none());
}
