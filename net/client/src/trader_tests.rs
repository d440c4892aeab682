use super::*;
use crate::request::{LimitOrder, TimeInForce, encode_cancel, encode_enter};
use lockstep_net::CloseReason;
use lockstep_record::{OrderReference, Price, Side};
use lockstep_wire::ouch::outbound::{AccountQueryResponse, Canceled, OpenOrder, Rejected, SystemEvent};
use lockstep_wire::ouch::{Appendage, AppendageBuffer, Inbound};

fn query_response(next_user_ref_num: u32) -> Vec<u8> {
    let message = AccountQueryResponse { timestamp: 1, next_user_ref_num };
    let mut bytes = vec![0; 32];
    let length = message.encode(Appendage::ABSENT, &mut bytes);
    bytes.truncate(length);
    bytes
}

#[test]
fn catches_up_after_reconnect() {
    let mut trader = Trader::new(TraderLimits::default(), false);
    assert_eq!(trader.phase(), Phase::Down);
    trader.handle_logged_in(1);
    assert_eq!(trader.phase(), Phase::CatchingUp);
    trader.handle_message(1, &query_response(5)).expect("consistent");
    assert_eq!((trader.phase(), trader.take_user_ref(), trader.next_user_ref()), (Phase::Ready, 5, 6));
    let mut query = [0; 8];
    let length = encode_account_query(&mut query);
    trader.handle_request(&query[..length]).expect("outbox has capacity");
    trader.handle_ended(SessionEnd::Closed(CloseReason::Reset));
    assert_eq!((trader.phase(), trader.in_doubt().count()), (Phase::Down, 1));
    trader.handle_logged_in(2);
    // The missed response arrives first and acknowledges the only request.
    trader.handle_message(2, &query_response(6)).expect("consistent");
    pass_marker(&mut trader);
    assert_eq!((trader.phase(), trader.resent_count()), (Phase::Ready, 0));
}

#[test]
fn resends_in_doubt_requests_before_ready() {
    let mut trader = Trader::new(TraderLimits::default(), false);
    trader.handle_logged_in(1);
    trader.handle_message(1, &query_response(1)).expect("consistent");
    for user_ref in 1..=3 {
        let mut message = [0; 16];
        let length = encode_cancel(user_ref, 0, &mut message);
        trader.handle_request(&message[..length]).expect("outbox has capacity");
    }
    assert_eq!(trader.next_resend(), None, "a live session resends nothing");
    trader.handle_ended(SessionEnd::TimedOut);
    trader.handle_logged_in(2);
    trader.handle_message(2, &query_response(1)).expect("consistent");
    pass_marker(&mut trader);
    let user_ref = |trader: &Trader| trader.next_resend().map(|message| message[4]);
    assert_eq!((trader.phase(), user_ref(&trader)), (Phase::Resending, Some(1)));
    trader.handle_resent();
    assert_eq!(user_ref(&trader), Some(2));
    trader.handle_resent();
    trader.handle_resent();
    assert_eq!((trader.phase(), trader.resent_count(), user_ref(&trader)), (Phase::Ready, 3, None));
}

/// Regression: a cancel and an account query were lost with their connection. The response to
/// the post-login query was attributed to the lost one, so the cancel counted as acknowledged and
/// was never resent.
#[test]
fn post_login_query_acknowledges_no_request() {
    let mut trader = Trader::new(TraderLimits::default(), false);
    trader.handle_logged_in(1);
    trader.handle_message(1, &query_response(1)).expect("consistent");
    let mut message = [0; 16];
    let length = encode_cancel(1, 0, &mut message);
    trader.handle_request(&message[..length]).expect("outbox has capacity");
    let length = encode_account_query(&mut message);
    trader.handle_request(&message[..length]).expect("outbox has capacity");
    trader.handle_ended(SessionEnd::TimedOut);
    trader.handle_logged_in(2);
    trader.handle_message(2, &query_response(1)).expect("consistent");
    pass_marker(&mut trader);
    assert_eq!(trader.next_resend().map(|message| message[0]), Some(b'X'));
}

#[test]
fn errors_include_the_sequence_number() {
    let mut trader = Trader::new(TraderLimits::default(), false);
    trader.handle_logged_in(1);
    let gap = trader.handle_message(2, &query_response(1)).expect_err("gap");
    assert!(matches!(gap, TraderError::Stream { number: 2, .. }), "{gap}");
    let unreadable = trader.handle_message(1, b"?").expect_err("no OUCH");
    assert!(matches!(unreadable, TraderError::Malformed { number: 1, .. }), "{unreadable}");
    let canceled = Canceled { timestamp: 1, user_ref_num: 9, quantity: 1, reason: b'U' };
    let mut bytes = [0; 32];
    let length = canceled.encode(Appendage::ABSENT, &mut bytes);
    let unknown = trader.handle_message(2, &bytes[..length]).expect_err("no such order");
    assert!(matches!(unknown, TraderError::OrderState { number: 2, .. }), "{unknown}");
}

#[test]
fn a_new_day_begins_at_number_one() {
    let mut trader = Trader::new(TraderLimits::default(), true);
    trader.handle_logged_in(1);
    trader.handle_message(1, &query_response(7)).expect("consistent");
    assert_eq!(trader.begin_day(), 0);
    assert_eq!((trader.history().next_number(), trader.next_user_ref()), (1, 1));
    trader.handle_logged_in(1);
    let event = SystemEvent { timestamp: 1, code: b'S' };
    let mut bytes = [0; 32];
    let length = event.encode(Appendage::ABSENT, &mut bytes);
    trader.handle_message(1, &bytes[..length]).expect("a new day has a new history");
}

fn encoded(encode: impl FnOnce(&mut [u8]) -> usize) -> Vec<u8> {
    let mut bytes = vec![0; 128];
    let length = encode(&mut bytes);
    bytes.truncate(length);
    bytes
}

fn mark(next_user_ref_num: u32, letter: u8) -> Vec<u8> {
    let mut options = AppendageBuffer::new();
    options.push(OptionTag::OPEN_ORDERS, letter).expect("fits");
    let message = AccountQueryResponse { timestamp: 1, next_user_ref_num };
    encoded(|out| message.encode(options.appendage(), out))
}

fn open_order(user_ref_num: u32, quantity: u32) -> Vec<u8> {
    let message = OpenOrder {
        timestamp: 1,
        user_ref_num,
        side: b'S',
        quantity,
        symbol: *b"TEST    ",
        price: Price(-5),
        time_in_force: b'1',
        display: b'Y',
        order_reference: OrderReference(9),
        capacity: b'P',
        cross_type: b'N',
        executed: 2,
        client_order_id: [b' '; 14],
    };
    encoded(|out| message.encode(Appendage::EMPTY, out))
}

/// Passes the next message of the stream.
fn receive(trader: &mut Trader, payload: &[u8]) -> Result<Change, TraderError> {
    trader.handle_message(trader.history().next_number(), payload)
}

fn receive_all(trader: &mut Trader, payloads: &[Vec<u8>]) {
    for payload in payloads {
        receive(trader, payload).expect("consistent");
    }
}

/// Takes the two queries that follow a login with requests in doubt. Returns the response to the second.
fn marker_response(trader: &mut Trader) -> Vec<u8> {
    let mut poll = || encoded(|out| trader.poll_query(0, out).unwrap_or(0));
    let [plain, marker, third] = [poll(), poll(), poll()];
    assert_eq!((&plain[..], &third[..]), (&b"Q"[..], &[][..]));
    let marker = Inbound::parse(&marker).expect("a query");
    let response = AccountQueryResponse { timestamp: 1, next_user_ref_num: 1 };
    encoded(|out| response.encode(marker.appendage(), out))
}

fn pass_marker(trader: &mut Trader) {
    let response = marker_response(trader);
    receive_all(trader, &[response]);
}

fn system_event(code: u8) -> Vec<u8> {
    encoded(|out| SystemEvent { timestamp: 1, code }.encode(Appendage::ABSENT, out))
}

fn enter(trader: &mut Trader) -> u32 {
    let order = LimitOrder {
        user_ref: trader.take_user_ref(),
        side: Side::Buy,
        quantity: 1,
        symbol: *b"TEST    ",
        price: Price(1),
        time_in_force: TimeInForce::Day,
    };
    let request = encoded(|out| encode_enter(&order, out));
    trader.handle_request(&request).expect("outbox has capacity");
    order.user_ref
}

#[test]
fn rebuilds_its_orders_after_a_gap() {
    let mut trader = Trader::new(TraderLimits::default(), false);
    trader.handle_logged_in(1);
    receive_all(&mut trader, &[query_response(10)]);
    assert_eq!([enter(&mut trader), enter(&mut trader)], [10, 11]);
    trader.handle_ended(SessionEnd::Trimmed { first_available: 50 });
    trader.handle_logged_in(100);
    let mut query = [0; 8];
    assert_eq!(trader.poll_query(5, &mut query), Some(6));

    // The rest of an older restatement, because of which the venue refuses this one.
    receive_all(&mut trader, &[open_order(3, 1), mark(11, b'L'), mark(11, b'E')]);
    assert_eq!(trader.poll_query(QUERY_PAUSE_NS, &mut query), None);
    assert_eq!(trader.poll_query(QUERY_PAUSE_NS + 5, &mut query), Some(6));
    assert_eq!(receive(&mut trader, &mark(11, b'B')), Ok(Change::Cleared));
    let canceled = |user_ref_num| {
        let message = Canceled { timestamp: 1, user_ref_num, quantity: 1, reason: b'T' };
        encoded(|out| message.encode(Appendage::ABSENT, out))
    };
    receive_all(&mut trader, &[open_order(1, 5), canceled(1), canceled(2)]);
    trader.handle_ended(SessionEnd::TimedOut);
    trader.handle_logged_in(trader.history().next_number());
    assert_eq!(trader.poll_query(u64::MAX, &mut query), None);
    receive_all(&mut trader, &[open_order(2, 7), mark(11, b'E')]);
    let open = |user_ref| trader.orders().get(OrderId::new(user_ref)).map(|it| it.open);
    assert_eq!([1, 2, 3].map(open), [Some(4), Some(7), None]);

    // Both orders are resent. The venue had processed the first, and responds to the second.
    assert_eq!((trader.phase(), trader.in_doubt().count()), (Phase::Resending, 3));
    let rejected = Rejected { timestamp: 1, user_ref_num: 11, reason: 15, client_order_id: [b' '; 14] };
    let rejected = encoded(|out| rejected.encode(Appendage::ABSENT, out));
    receive_all(&mut trader, &[rejected, query_response(12)]);
    assert_eq!((trader.phase(), trader.outbox().lost_order()), (Phase::Ready, None));
    for inconsistent in [canceled(3), open_order(3, 1), open_order(2, 6)] {
        receive(&mut trader, &inconsistent).expect_err("validation has resumed");
    }
}

#[test]
fn user_refs_wrap_around_and_skip_live_orders() {
    let mut trader = Trader::new(TraderLimits::default(), false);
    trader.handle_logged_in(7);
    let [begin, end] = [b'B', b'E'].map(|letter| mark(u32::MAX, letter));
    receive_all(&mut trader, &[begin, open_order(1, 1), open_order(3, 1), end]);
    assert_eq!([(); 3].map(|()| enter(&mut trader)), [u32::MAX, 2, 4]);
    // A leader that has seen none of them does not set the trader back.
    trader.handle_logged_in(trader.history().next_number());
    receive_all(&mut trader, &[query_response(u32::MAX)]);
    assert_eq!((trader.next_user_ref(), trader.in_doubt().count()), (5, 3));
}

/// A recovery names the new session after the current date, and the old one has its first date.
#[test]
fn requests_stay_in_doubt_when_a_rolled_session_is_forked() {
    let mut trader = Trader::new(TraderLimits::default(), false);
    trader.handle_session(b"  20260105");
    trader.handle_logged_in(1);
    let roll = SystemEvent { timestamp: 1, code: b'S' };
    let roll = encoded(|out| roll.encode(Appendage::ABSENT, out));
    receive_all(&mut trader, &[query_response(7), roll]);
    enter(&mut trader);
    trader.handle_session(&SessionName::following(b"  20260105", 20_260_109, 5));
    assert_eq!((trader.next_user_ref(), trader.in_doubt().count()), (8, 1));
}

/// Regression: the trader took a reopening for a fork, and resent an order that had executed.
#[test]
fn nothing_is_resent_after_a_rolled_session_was_closed_unseen() {
    let mut trader = Trader::new(TraderLimits::default(), false);
    trader.handle_session(b"  20260105");
    trader.handle_logged_in(1);
    let roll = SystemEvent { timestamp: 1, code: b'S' };
    let roll = encoded(|out| roll.encode(Appendage::ABSENT, out));
    receive_all(&mut trader, &[query_response(7), roll]);
    enter(&mut trader);
    trader.handle_session(b"  20260120");
    assert_eq!((trader.next_user_ref(), trader.in_doubt().count()), (1, 0));
}

/// Regression: a number more than 2^31 ahead counted as older, so the venue ignored every order.
#[test]
fn an_idle_trader_adopts_a_next_number_that_is_far_ahead() {
    let mut trader = Trader::new(TraderLimits::default(), false);
    trader.handle_logged_in(1);
    let responses = [query_response(1), query_response(3_000_000_000)];
    receive_all(&mut trader, &responses);
    assert_eq!(trader.next_user_ref(), 3_000_000_000);
}

/// Regression: the replayed response to an older query ended the catch-up, so requests that the venue had processed
/// were resent. They counted against the throttle, and a resent cancel could hit an order that was entered after it.
#[test]
fn responses_to_older_queries_do_not_start_the_resend() {
    let mut trader = Trader::new(TraderLimits::default(), false);
    trader.handle_logged_in(1);
    receive_all(&mut trader, &[query_response(1)]);
    let [first, _] = [enter(&mut trader), enter(&mut trader)];
    trader.handle_logged_in(2);
    let older_marker = marker_response(&mut trader);
    trader.handle_logged_in(2);
    let marker = marker_response(&mut trader);
    receive_all(&mut trader, &[query_response(1), older_marker]);
    assert_eq!((trader.phase(), trader.next_resend()), (Phase::CatchingUp, None));
    let rejected = Rejected { timestamp: 1, user_ref_num: first, reason: 15, client_order_id: [b' '; 14] };
    let rejected = encoded(|out| rejected.encode(Appendage::ABSENT, out));
    receive_all(&mut trader, &[rejected, query_response(2), marker]);
    assert_eq!((trader.phase(), trader.in_doubt().count()), (Phase::Resending, 1));
}

#[test]
fn follows_the_cancel_only_window_and_still_knows_of_a_roll() {
    let mut trader = Trader::new(TraderLimits::default(), false);
    trader.handle_logged_in(1);
    receive_all(&mut trader, &[query_response(1), system_event(b'S')]);
    for (code, is_cancel_only) in [(b'C', true), (b'?', true), (b'R', false)] {
        receive_all(&mut trader, &[system_event(code)]);
        assert_eq!((trader.is_cancel_only(), trader.has_rolled), (is_cancel_only, true));
    }
}
