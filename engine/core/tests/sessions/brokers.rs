//! Broker sessions: what the oracle's venue is too small for, and the refusals of definitions.

use crate::common::*;
use lockstep_record::command::{AccountQuery, MassCancel, SetBounds};
use lockstep_record::event::{Refusal, RestatementMark};
use lockstep_record::*;

/// Sessions 1 and 3 are brokers, in their second epoch. CORP has no session.
fn with_brokers() -> Driver {
    let mut driver = venue();
    driver.send(&[
        bounds(20_000, 32),
        activate("corrections_0_3", 1),
        activate("corrections_0_4", 1),
        define_firm(3, b"CORP"),
        define_broker(1),
        define_broker(3),
        login(1, &USERS[0], 0),
        login(3, &USERS[2], 0),
    ]);
    driver
}

fn bid(session: u32, number: u32, firm: &str) -> Command {
    command(session, 2, enter(number, b'B', 1, 10_000)).option(PartTag::FIRM, firm)
}

/// Session 1 has 12,000 orders. Those of CORP are #4000, #8000 and #12000, and ACME has the odd ones. Session 3 has one
/// order of CORP.
fn crowded() -> Driver {
    let mut driver = with_brokers();
    let firm = |number: u32| if number.is_multiple_of(4_000) { "CORP" } else { ["BEST", "ACME"][number as usize % 2] };
    driver.send(&Vec::from_iter((1..=12_000).map(|number| bid(1, number, firm(number)))));
    driver.send(&[bid(3, 1, "CORP")]);
    driver
}

fn list(firm: &str) -> Command {
    query_open_orders(1, 2).option(PartTag::FIRM, firm)
}

fn mass_cancel(user_ref_num: u32, firm: &[u8; 4]) -> Command {
    command(1, 2, MassCancel { user_ref_num, firm: *firm, symbol: [b' '; 8] })
}

fn select<T>(output: &[Output], pick: impl Fn(&Message) -> Option<T>) -> Vec<T> {
    let pick = |output: &Output| match output {
        Output::Event { message, .. } => pick(message),
        Output::Control(_) => None,
    };
    output.iter().filter_map(pick).collect()
}

fn listed(output: &[Output]) -> Vec<u32> {
    select(output, |it| if let Message::OpenOrder(_, terms) = it { Some(terms.user_ref.number) } else { None })
}

fn marks(output: &[Output], customer: Option<&[u8; 4]>) -> Vec<RestatementMark> {
    select(output, |message| match message {
        Message::AccountQueryResponse(it) if it.customer.as_ref() == customer => it.restatement,
        _ => None,
    })
}

fn open_orders(driver: &Driver) -> [u32; 2] {
    [1, 3].map(|id| driver.machine.session(SessionId(id)).unwrap().open_orders)
}

/// Applies empty batches while work is due, like an idle leader.
fn idle(driver: &mut Driver) -> Vec<Output> {
    let mut output = Vec::new();
    while driver.machine.next_deadline() == Some(Timestamp(driver.timestamp)) {
        output.extend(driver.send(&[]));
    }
    output
}

#[test]
fn a_large_customer_is_listed_in_slices_and_does_not_delay_a_small_one() {
    use RestatementMark::{Begin, End, Limited};
    let mut driver = crowded();
    let mut output = driver.send(&[list("ACME"), list("ACME"), list("CORP"), list("CORP")]);
    assert_eq!(marks(&output, Some(b"ACME")), [Begin, Limited]);
    assert_eq!(marks(&output, Some(b"CORP")), [Begin, End, Begin, End]);
    assert!(listed(&output).len() < 1_000);
    driver.reload().unwrap();
    output.extend(idle(&mut driver));
    assert_eq!(marks(&output, Some(b"ACME")), [Begin, Limited, End]);
    let (of_acme, others): (Vec<u32>, Vec<u32>) = listed(&output).into_iter().partition(|number| number % 2 == 1);
    assert!(of_acme.into_iter().eq((1..12_000).step_by(2)));
    assert_eq!(others, [4_000, 8_000, 12_000].repeat(2));

    let output = driver.send(&[query_open_orders(1, 2), list("CORP")]);
    assert_eq!((marks(&output, None), marks(&output, Some(b"CORP"))), (vec![Begin], vec![Begin, End]));
}

#[test]
fn an_invalid_firm_lists_nothing() {
    let mut driver = with_brokers();
    driver.send(&[bid(1, 1, "ACME")]);
    for code in ["NONE", "    ", "acme", "ACM"] {
        let output = driver.send(&[list(code)]);
        assert_eq!((marks(&output, None), output.len()), (vec![RestatementMark::UnknownFirm], 1), "{code:?}");
    }
}

#[test]
fn one_customer_cannot_exhaust_the_mass_cancels_of_the_others() {
    let mut driver = crowded();
    // Equal cancels would be merged, so each names a group, whose order is too old to be found at once.
    let in_group = |command: Command, group: u32| command.option(PartTag::GROUP_ID, (group as u16).to_le_bytes());
    driver.send(&Vec::from_iter((1..=8).map(|group| in_group(bid(1, 12_000 + group, "ACME"), group))));
    driver.send(&Vec::from_iter((13_001..=14_000).map(|number| bid(1, number, "ACME"))));
    let mut requests = vec![mass_cancel(20_001, b"ACME")];
    requests.extend((1..=8).map(|group| in_group(mass_cancel(20_001 + group, b"ACME"), group)));
    requests.extend([mass_cancel(20_010, b"BEST"), mass_cancel(20_011, b"CORP")]);
    let output = driver.send(&requests);
    let rejected = select(&output, |it| if let Message::Rejected(it) = it { Some(it.user_ref.number) } else { None });
    assert_eq!(rejected, [20_009]);
    assert_eq!(listed(&driver.send(&[list("CORP")])), [0; 0]);
    driver.reload().unwrap();
    idle(&mut driver);
    assert_eq!(open_orders(&driver), [0, 1]);
}

#[test]
fn a_broker_trades_for_the_last_of_65_535_customers() {
    const LAST: u32 = 65_535;
    let mut driver = with_brokers();
    driver.send(&[operator(SetBounds {
        open_orders_max: 20_000,
        instruments_max: 8,
        sessions_max: 8,
        firms_max: LAST,
        price_levels_max: 32,
        _reserved: [0; 12],
    })]);
    let code = |firm: u32| [12, 8, 4, 0].map(|shift| b"KLMNOPQRSTUVWXYZ"[(firm >> shift) as usize % 16]);
    driver.send(&Vec::from_iter((4..=LAST).map(|firm| define_firm(firm, &code(firm)))));
    assert_eq!(listed(&driver.send(&[bid(1, 1, "ZZZY"), bid(1, 2, "ZZZZ"), list("ZZZZ")])), [2]);
    driver.send(&[command(1, 2, enter(3, b'S', 2, 10_000)).option(PartTag::FIRM, "CORP")]);
    assert_eq!(open_orders(&driver), [0, 0]);
}

#[test]
fn a_kill_of_a_firm_reaches_every_broker_and_no_other_customer() {
    let mut driver = crowded();
    driver.send(&[set_entry_state(b'F', 3, b'K'), bid(3, 2, "CORP")]);
    idle(&mut driver);
    assert_eq!(open_orders(&driver), [11_997, 0]);
    // The brokers' own firm is a customer like any other.
    driver.send(&[set_entry_state(b'F', 1, b'K'), bid(3, 3, "BEST")]);
    idle(&mut driver);
    assert_eq!(open_orders(&driver), [5_997, 1]);
    driver.send(&[set_entry_state(b'S', 1, b'K'), bid(1, 20_000, "BEST")]);
    idle(&mut driver);
    assert_eq!(open_orders(&driver), [0, 1]);
}

#[test]
fn a_broker_needs_its_feature_and_changes_only_without_orders() {
    assert!(refusal(&mut venue(), define_broker(1)).is_some());
    let mut driver = with_brokers();
    let ordinary = |id: u32| define_session(id, 1, &USERS[id as usize - 1]);
    let drop_copy = define_session(4, 1, b"COPY  ").option(PartTag::DROP_COPY, "V").option(PartTag::BROKER, [1]);
    assert_eq!(refusal(&mut driver, drop_copy), Some(Refusal::Value));
    driver.send(&[bid(1, 1, "CORP"), command(2, 1, enter(1, b'B', 1, 10_000))]);
    assert_eq!(refusal(&mut driver, ordinary(1)), Some(Refusal::BrokerBusy));
    assert_eq!(refusal(&mut driver, define_broker(2)), Some(Refusal::BrokerBusy));
    assert_eq!(refusal(&mut driver, define_broker(1).option(PartTag::SELF_TRADE_MODE, "O")), None);
    assert_eq!(refusal(&mut driver, ordinary(3)), None);
    assert_eq!(refusal(&mut driver, revert("corrections_0_4")), Some(Refusal::KeysInUse));
    driver.send(&[mass_cancel(2, b"    ")]);
    assert_eq!(refusal(&mut driver, ordinary(1)), None);
    assert!(!driver.machine.session(SessionId(1)).unwrap().connected);
    assert_eq!(refusal(&mut driver, revert("corrections_0_4")), None);
    driver.reload().unwrap();
}

/// Regression: the orders kept the former code in the clients, whose cancel of all the customer's orders missed them.
#[test]
fn a_customer_is_renamed_only_without_orders_at_a_broker() {
    let mut driver = with_brokers();
    driver.send(&[bid(1, 1, "CORP"), command(2, 1, enter(1, b'B', 1, 10_000))]);
    assert_eq!(refusal(&mut driver, define_firm(3, b"CITY")), Some(Refusal::CustomerBusy));
    for (id, code) in [(3, b"CORP"), (1, b"ONE "), (2, b"TWO ")] {
        assert_eq!(refusal(&mut driver, define_firm(id, code)), None);
    }
    driver.send(&[mass_cancel(2, b"CORP")]);
    assert_eq!(refusal(&mut driver, define_firm(3, b"CITY")), None);
}

#[test]
fn only_the_terms_of_a_broker_have_no_firm() {
    let query = |id, epoch| command(id, epoch, AccountQuery { _reserved: 0 }).option(PartTag::SESSION_TERMS, "Y");
    let output = with_brokers().send(&[query(1, 2), query(2, 1)]);
    let firms = select(&output, |it| if let Message::SessionTerms(terms) = it { Some(terms.firm) } else { None });
    assert_eq!(firms, [*b"    ", *b"BEST"]);
}
