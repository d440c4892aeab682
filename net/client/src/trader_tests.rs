use super::*;
use crate::request::{LimitOrder, TimeInForce, encode_cancel, encode_enter, encode_replace};
use lockstep_net::CloseReason;
use lockstep_record::{OrderReference, Price, Quantity, Side};
use lockstep_wire::ouch::outbound::{AccountQueryResponse, Canceled, OpenOrder, Rejected, SystemEvent};
use lockstep_wire::ouch::{Appendage, AppendageBuffer, Inbound};
use std::assert_matches;

fn query_response(next_user_ref_num: u32) -> Vec<u8> {
    let message = AccountQueryResponse { timestamp: 1, next_user_ref_num };
    let mut bytes = vec![0; 32];
    let length = message.encode(Appendage::ABSENT, &mut bytes);
    bytes.truncate(length);
    bytes
}

/// A trader that has logged in, and is ready to use this number.
fn ready(next_user_ref: u32) -> Trader {
    let mut trader = Trader::new(TraderLimits::default(), false);
    trader.handle_session(b"  20260105");
    trader.handle_logged_in(1);
    assert_eq!(trader.phase(), Phase::CatchingUp);
    catch_up(&mut trader, next_user_ref);
    assert_eq!((trader.phase(), trader.next_user_ref()), (Phase::Ready, next_user_ref));
    trader
}

fn reconnect(trader: &mut Trader) {
    trader.handle_ended(SessionEnd::Closed(CloseReason::Reset));
    trader.handle_logged_in(trader.history().next_number());
}

fn request(trader: &mut Trader, encode: impl FnOnce(&mut [u8]) -> usize) {
    trader.handle_request(&encoded(encode), 0).expect("outbox has capacity");
}

/// What the trader reports and resends at this time, with the first UserRefNum in each request.
fn resolve(trader: &mut Trader, now_ns: u64) -> String {
    let mut steps = Vec::new();
    loop {
        while let Some(change) = trader.poll_unanswered(now_ns) {
            steps.push(match change {
                Change::NotExecuted { id } => format!("not executed {}", id.user_ref),
                Change::Unknown { id } => format!("unknown {}", id.user_ref),
                other => panic!("{other:?}"),
            });
        }
        let Some(message) = trader.next_resend() else { return steps.join(", ") };
        steps.push(format!("{} {}", char::from(message[0]), message.get(4).unwrap_or(&0)));
        trader.handle_resent();
    }
}

#[test]
fn a_cancel_survives_another_logins_reduction_and_may_be_given_at_any_time() {
    let mut trader = Trader::new(TraderLimits::default(), false);
    trader.handle_logged_in(9);
    catch_up(&mut trader, 3);
    receive_all(&mut trader, &[mark(3, b'B'), open_order(1, 5), open_order(2, 5), mark(3, b'E')]);
    request(&mut trader, |out| encode_cancel(1, Quantity::ZERO, out));
    reconnect(&mut trader);
    let reduced = Canceled { timestamp: 1, user_ref_num: 1, quantity: 4, reason: b'U' };
    receive_all(&mut trader, &[encoded(|out| reduced.encode(Appendage::ABSENT, out))]);
    request(&mut trader, |out| encode_cancel(2, Quantity(4), out));
    catch_up(&mut trader, 3);
    assert_eq!(trader.phase(), Phase::Resending);
    request(&mut trader, |out| encode_cancel(2, Quantity::ZERO, out));
    assert_eq!(resolve(&mut trader, OLD_NS), "X 1, X 2, X 2");
}

const YOUNG_NS: u64 = 1_000_000_000;
const OLD_NS: u64 = YOUNG_NS + 1;

/// Regression: a restarted program took the response to its first run's query for its own, and the venue ignored every
/// order.
#[test]
fn a_new_trader_takes_no_number_from_the_queries_of_earlier_runs() {
    let mut earlier = Trader::new(TraderLimits::default(), false);
    earlier.handle_logged_in(1);
    let replay = responses(&mut earlier, 1);
    let mut trader = Trader::new(TraderLimits::default(), false);
    trader.handle_logged_in(1);
    let own = responses(&mut trader, 4);
    receive_all(&mut trader, &replay);
    assert_eq!(trader.phase(), Phase::CatchingUp);
    receive_all(&mut trader, &own);
    assert_eq!((trader.phase(), trader.next_user_ref()), (Phase::Ready, 4));
}

#[test]
fn a_missed_response_acknowledges_its_request() {
    let mut trader = ready(5);
    request(&mut trader, encode_account_query);
    reconnect(&mut trader);
    receive_all(&mut trader, &[query_response(5)]);
    catch_up(&mut trader, 5);
    assert_eq!((trader.phase(), trader.resent_count()), (Phase::Ready, 0));
}

#[test]
fn cancels_are_always_resent_and_orders_only_while_they_are_recent() {
    for (now_ns, expected) in [
        (YOUNG_NS, "X 3, O 7, X 7, U 4, U 8, X 9, Q 0"),
        // The last cancel is for what the replaces would have made of order 4.
        (OLD_NS, "X 3, not executed 7, X 0, not executed 8, not executed 9, X 4, Q 0"),
    ] {
        let mut trader = ready(7);
        request(&mut trader, |out| encode_cancel(3, Quantity::ZERO, out));
        let order = enter(&mut trader);
        request(&mut trader, |out| encode_cancel(order, Quantity::ZERO, out));
        request(&mut trader, |out| encode_replace(4, 8, Quantity(1), Price(1), TimeInForce::Day, out));
        request(&mut trader, |out| encode_replace(8, 9, Quantity(1), Price(1), TimeInForce::Day, out));
        request(&mut trader, |out| encode_cancel(9, Quantity::ZERO, out));
        request(&mut trader, encode_account_query);
        assert_eq!(resolve(&mut trader, now_ns), "", "a live session resends nothing");
        reconnect(&mut trader);
        assert_eq!(resolve(&mut trader, now_ns), "", "the replay may still have the answers");
        catch_up(&mut trader, 7);
        assert_eq!(resolve(&mut trader, now_ns), expected);
        assert_eq!(trader.phase(), Phase::Ready);
    }
}

#[test]
fn the_answer_to_another_logins_order_is_an_error_and_settles_no_other_request() {
    let mut trader = ready(7);
    request(&mut trader, |out| encode_cancel(3, Quantity::ZERO, out));
    let [taken, passed, free] = [(); 3].map(|()| enter(&mut trader));
    request(&mut trader, |out| encode_cancel(taken, Quantity::ZERO, out));
    reconnect(&mut trader);
    let other = Rejected { timestamp: 1, user_ref_num: taken, reason: 15, client_order_id: *b"another login " };
    let error = receive(&mut trader, &encoded(|out| other.encode(Appendage::ABSENT, out))).expect_err("it differs");
    assert_matches!(error, TraderError::AnswerDiffers { error: AnswerDiffers { user_ref: 7 }, .. }, "{error}");
    catch_up(&mut trader, free);
    assert_eq!(resolve(&mut trader, 0), format!("X 3, not executed {passed}, O {free}, X 0"));
}

#[test]
fn errors_include_the_sequence_number() {
    let mut trader = Trader::new(TraderLimits::default(), false);
    trader.handle_logged_in(1);
    let gap = trader.handle_message(2, &query_response(1)).expect_err("gap");
    assert_matches!(gap, TraderError::Stream { number: 2, .. }, "{gap}");
    let unreadable = trader.handle_message(1, b"?").expect_err("no OUCH");
    assert_matches!(unreadable, TraderError::Malformed { number: 1, .. }, "{unreadable}");
    let canceled = Canceled { timestamp: 1, user_ref_num: 9, quantity: 1, reason: b'U' };
    let mut bytes = [0; 32];
    let length = canceled.encode(Appendage::ABSENT, &mut bytes);
    let unknown = trader.handle_message(2, &bytes[..length]).expect_err("no such order");
    assert_matches!(unknown, TraderError::OrderState { number: 2, .. }, "{unknown}");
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

/// Takes the queries that are due, and returns their responses.
fn responses(trader: &mut Trader, next_user_ref_num: u32) -> Vec<Vec<u8>> {
    let mut query = [0; 8];
    let respond = || {
        let length = trader.poll_query(0, &mut query)?;
        let options = Inbound::parse(&query[..length]).expect("a query").appendage();
        Some(encoded(|out| AccountQueryResponse { timestamp: 1, next_user_ref_num }.encode(options, out)))
    };
    std::iter::from_fn(respond).collect()
}

fn catch_up(trader: &mut Trader, next_user_ref: u32) {
    let responses = responses(trader, next_user_ref);
    receive_all(trader, &responses);
}

fn system_event(code: u8) -> Vec<u8> {
    encoded(|out| SystemEvent { timestamp: 1, code }.encode(Appendage::ABSENT, out))
}

fn enter(trader: &mut Trader) -> u32 {
    let order = LimitOrder {
        user_ref: trader.take_user_ref(),
        side: Side::Buy,
        quantity: Quantity(1),
        symbol: *b"TEST    ",
        price: Price(1),
        time_in_force: TimeInForce::Day,
    };
    request(trader, |out| encode_enter(&order, out));
    order.user_ref
}

#[test]
fn rebuilds_its_orders_after_a_gap() {
    let mut trader = ready(10);
    assert_eq!([enter(&mut trader), enter(&mut trader)], [10, 11]);
    trader.handle_ended(SessionEnd::Trimmed { first_available: 50 });
    trader.handle_logged_in(100);
    catch_up(&mut trader, 11);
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
    catch_up(&mut trader, 11);
    assert_eq!(trader.poll_query(u64::MAX, &mut query), None);
    receive_all(&mut trader, &[open_order(2, 7), mark(11, b'E')]);
    let open = |user_ref| trader.orders().get(OrderId::new(user_ref)).map(|it| it.open);
    assert_eq!([1, 2, 3].map(open), [Some(Quantity(4)), Some(Quantity(7)), None]);

    // The venue has processed the first order, whose answer was in the gap.
    assert_eq!(resolve(&mut trader, 0), "unknown 10, O 11, Q 0");
    let rejected = Rejected { timestamp: 1, user_ref_num: 11, reason: 15, client_order_id: [b' '; 14] };
    let rejected = encoded(|out| rejected.encode(Appendage::ABSENT, out));
    receive_all(&mut trader, &[rejected, query_response(12)]);
    assert_eq!((trader.phase(), trader.outbox().lost_order()), (Phase::Ready, None));
    for inconsistent in [canceled(3), open_order(3, 1), open_order(2, 6)] {
        receive(&mut trader, &inconsistent).expect_err("validation has resumed");
    }
}

#[test]
fn a_listing_of_one_customer_neither_begins_nor_ends_a_restatement() {
    let [begin, end] = b"BE".map(|letter| {
        let mut options = AppendageBuffer::new();
        options.push(OptionTag::OPEN_ORDERS, letter).expect("fits").push(OptionTag::FIRM, *b"ANN ").expect("fits");
        encoded(|out| AccountQueryResponse { timestamp: 1, next_user_ref_num: 4 }.encode(options.appendage(), out))
    });
    let mut trader = Trader::new(TraderLimits::default(), false);
    trader.handle_logged_in(9);
    catch_up(&mut trader, 4);
    receive_all(&mut trader, &[mark(4, b'B'), open_order(1, 5), begin, open_order(2, 5), end]);
    receive_all(&mut trader, &[open_order(2, 5), open_order(3, 5), mark(4, b'E')]);
    assert_eq!(trader.orders().live_count(), 3);
}

#[test]
fn user_refs_wrap_around_and_skip_live_orders() {
    let mut trader = Trader::new(TraderLimits::default(), false);
    trader.handle_logged_in(7);
    catch_up(&mut trader, u32::MAX);
    let [begin, end] = b"BE".map(|letter| mark(u32::MAX, letter));
    receive_all(&mut trader, &[begin, open_order(1, 1), open_order(3, 1), end]);
    assert_eq!([(); 3].map(|()| enter(&mut trader)), [u32::MAX, 2, 4]);
    // A leader that has seen none of them does not set the trader back.
    trader.handle_logged_in(trader.history().next_number());
    catch_up(&mut trader, u32::MAX);
    assert_eq!((trader.next_user_ref(), trader.in_doubt().count()), (5, 3));
}

/// A recovery names the new session after the current date, and the old one has its first date.
#[test]
fn requests_stay_in_doubt_when_a_rolled_session_is_forked() {
    let mut trader = ready(7);
    receive_all(&mut trader, &[system_event(b'S')]);
    enter(&mut trader);
    trader.handle_session(&SessionName::following(b"  20260105", 20_260_109, 5));
    assert_eq!((trader.next_user_ref(), trader.in_doubt().count()), (8, 1));
}

/// Regression: the trader took a reopening for a fork, and resent an order that had executed.
#[test]
fn nothing_is_resent_after_a_rolled_session_was_closed_unseen() {
    let mut trader = ready(7);
    receive_all(&mut trader, &[system_event(b'S')]);
    enter(&mut trader);
    trader.handle_session(b"  20260120");
    assert_eq!((trader.next_user_ref(), trader.in_doubt().count()), (1, 0));
    assert_eq!(resolve(&mut trader, 0), "unknown 7");
}

/// Regression: a number more than 2^31 ahead counted as older, so the venue ignored every order.
#[test]
fn a_trader_adopts_a_next_number_that_is_far_ahead() {
    let mut trader = ready(1);
    enter(&mut trader);
    reconnect(&mut trader);
    catch_up(&mut trader, 3_000_000_000);
    assert_eq!((resolve(&mut trader, 0).as_str(), trader.next_user_ref()), ("not executed 1", 3_000_000_000));
}

/// Regression: the replayed response to an older query ended the catch-up, so requests that the venue had processed
/// were resent. They counted against the throttle, and a resent cancel could hit an order that was entered after it.
#[test]
fn responses_to_older_queries_do_not_start_the_resend() {
    let mut trader = ready(1);
    let [first, _] = [enter(&mut trader), enter(&mut trader)];
    reconnect(&mut trader);
    let older = responses(&mut trader, 1);
    reconnect(&mut trader);
    let own = responses(&mut trader, 2);
    receive_all(&mut trader, &older);
    assert_eq!((trader.phase(), trader.next_resend()), (Phase::CatchingUp, None));
    let rejected = Rejected { timestamp: 1, user_ref_num: first, reason: 15, client_order_id: [b' '; 14] };
    let rejected = encoded(|out| rejected.encode(Appendage::ABSENT, out));
    receive_all(&mut trader, &[vec![rejected], own].concat());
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
