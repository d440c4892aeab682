//! Account Query with OpenOrders (rows X10 and X11) and Instrument (row X12). The differential test compares the fields
//! of the restated orders; these tests cover the slices and the limits.

use crate::common::*;
use lockstep_record::Quantity;
use lockstep_record::command::AccountQuery;
use lockstep_record::event::{RestatementMark, TradingTerms, UserRef};
use lockstep_record::*;
use std::collections::BTreeMap;

const ORDERS: u32 = 1_600;

/// Each of the sessions has `ORDERS` offers. Session 1's order 1,400 is a stop that a trade at
/// 1.0000 triggers.
fn busy_venue(sessions: u32) -> Driver {
    let mut driver = Driver::default();
    let mut commands = small_venue();
    if let Request::SetBounds(bounds) = &mut commands[0].request {
        bounds.open_orders_max = 40_000;
        bounds.sessions_max = 32;
    }
    for session in 4..=sessions {
        let user = format!("USER{session:02}").into_bytes().try_into().unwrap();
        commands.extend([define_session(session, 1, &user), login(session, &user, 0)]);
    }
    for session in 1..=sessions {
        commands.extend((1..=ORDERS).map(|number| match (session, number) {
            (1, 1_400) => {
                command(1, 1, enter(number, b'S', 2, 20_000)).option(PartTag::STOP_PRICE, 10_000u64.to_le_bytes())
            }
            _ => command(session, 1, enter(number, b'S', 2, 10_000)),
        }));
    }
    driver.send(&commands);
    assert_eq!(driver.machine.open_order_count(), sessions * ORDERS);
    driver
}

fn messages(output: &[Output], of: u32) -> impl Iterator<Item = &Message> {
    output.iter().filter_map(move |output| match output {
        Output::Event { session, message, .. } if *session == of => Some(message),
        _ => None,
    })
}

fn marks(output: &[Output], session: u32) -> Vec<RestatementMark> {
    let mark = |message: &Message| match message {
        Message::AccountQueryResponse(response) => response.restatement,
        _ => None,
    };
    messages(output, session).filter_map(mark).collect()
}

/// Applies empty batches while work is due, like an idle leader.
fn idle(driver: &mut Driver) -> Vec<Output> {
    let mut output = Vec::new();
    while driver.machine.next_deadline().is_some_and(|at| at.0 <= driver.timestamp) {
        let slice = driver.send(&[]);
        assert!(slice.len() <= 101, "a slice has {} messages", slice.len());
        output.extend(slice);
    }
    output
}

/// The open quantities that a client of session 1 derives from nothing but these messages.
fn view(output: &[Output]) -> BTreeMap<u32, u32> {
    let mut view = BTreeMap::new();
    for message in messages(output, 1) {
        let (user_ref, less): (UserRef, u32) = match message {
            Message::OpenOrder(_, terms) | Message::Accepted(terms) => {
                view.insert(terms.user_ref.number, terms.quantity);
                continue;
            }
            Message::Executed(it) => (it.user_ref, it.quantity.0),
            Message::Canceled(it) => (it.user_ref, it.quantity.0),
            _ => continue,
        };
        view.entry(user_ref.number).and_modify(|open| *open -= less);
    }
    view.retain(|_, open| *open != 0);
    view
}

#[test]
fn a_restatement_is_exact_across_trading_a_snapshot_and_a_failover() {
    let mut driver = busy_venue(1);
    let mut output = driver.send(&[query_open_orders(1, 1)]);
    assert_eq!(output.len(), 1 + 1_100, "the first slice, and one after the record");
    // The batch begins with a slice, after which order 1,201 is the next one to be restated.
    output.extend(driver.send(&[command(1, 1, cancel(1_201, 0)), command(2, 1, enter(1, b'B', 3, 10_000))]));
    let is_trigger = |message: &Message| matches!(message, Message::PriorityUpdate(_));
    assert!(messages(&output, 1).any(is_trigger));
    assert_eq!(marks(&output, 1), [RestatementMark::Begin]);
    driver.reload().unwrap();
    output.extend(driver.term_start());
    output.extend(idle(&mut driver));
    assert_eq!(marks(&output, 1), [RestatementMark::Begin, RestatementMark::End]);
    let open = driver.machine.open_orders(SessionId(1));
    let open: BTreeMap<_, _> = open.map(|it| (it.user_ref.number, it.open.0)).collect();
    assert_eq!((open.len(), view(&output)), (ORDERS as usize - 2, open));
}

#[test]
fn a_session_waits_for_its_next_restatement_in_proportion_to_its_orders() {
    let mut driver = busy_venue(1);
    let ask = |driver: &mut Driver| marks(&driver.send(&[query_open_orders(1, 1)]), 1);
    assert_eq!(ask(&mut driver), [RestatementMark::Begin]);
    // The wait is over, but the first one is not.
    driver.timestamp += 160_000_000;
    assert_eq!(ask(&mut driver), [RestatementMark::Limited]);
    idle(&mut driver);
    assert_eq!(ask(&mut driver), [RestatementMark::Begin]);
    let began = driver.timestamp;
    idle(&mut driver);
    driver.reload().unwrap();
    driver.timestamp = began + 160_000_000 - 2;
    assert_eq!(ask(&mut driver), [RestatementMark::Limited]);
    assert_eq!(ask(&mut driver), [RestatementMark::Begin]);
}

#[test]
fn sixteen_restatements_are_in_progress_at_most() {
    let mut driver = busy_venue(17);
    let queries: Vec<_> = (1..=17).map(|session| query_open_orders(session, 1)).collect();
    let mut output = driver.send(&queries);
    output.extend(idle(&mut driver));
    for session in 1..=16 {
        assert_eq!(marks(&output, session), [RestatementMark::Begin, RestatementMark::End]);
    }
    assert_eq!(marks(&output, 17), [RestatementMark::Limited]);
}

#[test]
fn a_restatement_ends_before_the_day_and_is_dropped_with_its_timeline() {
    let mut driver = busy_venue(1);
    driver.send(&[query_open_orders(1, 1)]);
    let mut forked = driver.copy();
    assert_eq!(marks(&driver.send(&[close_day()]), 1), [RestatementMark::End]);
    let mut output = forked.start_timeline(7, 1 << 52);
    output.extend(idle(&mut forked));
    assert_eq!(marks(&output, 1), []);
}

#[test]
fn trading_terms_precede_the_response_if_the_instrument_exists() {
    let mut driver = venue();
    driver.send(&[activate("quantity_max", 500), activate("price_max", 70_000)]);
    let mut ask = |name: &str| {
        let query = command(1, 1, AccountQuery { _reserved: 0 });
        driver.send(&[query.option(PartTag::INSTRUMENT, format!("{name:32}").as_str())])
    };
    let terms = TradingTerms {
        symbol: *b"BBBB    ",
        scale: Scale::DEFAULT,
        tick_size: 5,
        lot_size: Quantity(10),
        price_min: Price(5),
        price_max: Price(70_000),
        quantity_max: Quantity(500),
        cancel_on_disconnect: false,
    };
    let output = ask("BBBB");
    assert_eq!(messages(&output, 1).next(), Some(&Message::TradingTerms(terms)));
    assert_eq!(lines(&output[1..]), ["1: next #1"]);
    for unknown in ["ZZZZ", ""] {
        assert_eq!(lines(&ask(unknown)), ["1: next #1"]);
    }
}

/// Regression: the text had to be a valid name, so a symbol with lower-case letters was never found.
#[test]
fn trading_terms_are_found_by_any_symbol() {
    let mut driver = venue();
    driver.send(&[define_instrument(3, b"brk.b   ", 100, 1)]);
    for (name, is_found) in [("brk.b", true), ("BRK.B", false), ("brk.b.too.long", false)] {
        let query = command(1, 1, AccountQuery { _reserved: 0 });
        let query = query.option(PartTag::INSTRUMENT, format!("{name:32}").as_str());
        let output = driver.send(&[query]);
        let has_terms = matches!(messages(&output, 1).next(), Some(Message::TradingTerms(_)));
        assert_eq!(has_terms, is_found, "{name}");
    }
}

/// Regression: when the only order left to restate got a new reference, the restatement ended without it.
#[test]
fn the_last_order_is_restated_after_it_has_moved_to_the_end_again() {
    let mut driver = busy_venue(1);
    let cancels = (1_201..=ORDERS).filter(|number| *number != 1_400);
    driver.send(&Vec::from_iter(cancels.map(|number| command(1, 1, cancel(number, 0)))));
    let mut output = driver.send(&[query_open_orders(1, 1)]);
    // The batch begins with a slice, after which only the stop is left. The trade triggers it.
    output.extend(driver.send(&[command(2, 1, enter(1, b'B', 1, 10_000))]));
    let is_trigger = |message: &Message| matches!(message, Message::PriorityUpdate(_));
    assert!(messages(&output, 1).any(is_trigger));
    output.extend(idle(&mut driver));
    assert_eq!(view(&output).get(&1_400), Some(&2));
}

/// Returns the driver, so that `released.rs` can keep the day.
pub fn session_terms_day(driver: Driver) -> Driver {
    let mut driver = venue_of(driver);
    let query = |epoch, value| command(1, epoch, AccountQuery { _reserved: 0 }).option(PartTag::SESSION_TERMS, value);
    // The position of each Session Terms among the messages of its session, with its timeline and date.
    let terms = |output: Vec<Output>| {
        assert!(!messages(&output, 2).any(|it| matches!(it, Message::SessionTerms(_))), "session 2 has not asked");
        let numbered = messages(&output, 1).enumerate();
        let found = numbered.filter_map(|(at, message)| match message {
            Message::SessionTerms(terms) => Some((at, terms.timeline, terms.date)),
            _ => None,
        });
        found.collect::<Vec<_>>()
    };
    assert_eq!(terms(driver.send(&[query(1, "Y")])), []);
    let today = driver.machine.day().date;
    assert_eq!(terms(driver.send(&[activate("corrections_0_3", 1), query(1, "Y")])), [(0, 0, today)]);
    assert_eq!(terms(driver.send(&[roll_day(20_250_102)])), [(1, 0, 20_250_102)]);
    assert_eq!(terms(driver.start_timeline(7, 1 << 50)), [(0, 7, 20_250_102)]);
    driver.send(&[close_day()]);
    assert_eq!(terms(driver.send(&[open_day(20_250_103)])), [(1, 7, 20_250_103)]);
    driver
}

#[test]
fn session_terms_are_repeated_for_each_day_and_timeline_until_the_client_declines() {
    let mut driver = session_terms_day(Driver::default());
    driver.reload().unwrap();
    let has_terms = |output: Vec<Output>| messages(&output, 1).any(|it| matches!(it, Message::SessionTerms(_)));
    assert!(has_terms(driver.send(&[roll_day(20_250_104)])));
    driver.send(&[login(1, &USERS[0], 1)]);
    let decline = command(1, 2, AccountQuery { _reserved: 0 }).option(PartTag::SESSION_TERMS, "N");
    assert!(!has_terms(driver.send(&[decline, roll_day(20_250_105)])));
}
