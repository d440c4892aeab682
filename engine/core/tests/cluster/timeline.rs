//! The recovery record: a new session name and new numbers after possible data loss.

use crate::common::*;
use lockstep_record::command::*;
use lockstep_record::event::Refusal;
use lockstep_record::event::*;
use lockstep_record::*;
use std::assert_matches;

const FIRST: u64 = 1 << 50;
const OLD: &[u8; 10] = b"  20250102";
const BLANK: &[u8; 10] = b"          ";

fn open(date: u32) -> Command {
    operator(DayOpen {
        midnight: 0,
        date,
        session_name: *format!("{date:>10}").as_bytes().first_chunk().unwrap(),
        _reserved: [0; 10],
    })
}

/// A venue in the session [`OLD`] that keeps four trades. Sessions 1 and 2 are logged in, with epoch 2.
fn open_venue() -> Driver {
    let mut driver = venue();
    driver.send(&[risk_bounds(8, 4, 0), close_day(), open(20_250_102)]);
    log_in(&mut driver);
    driver
}

fn log_in(driver: &mut Driver) {
    driver.send(&[login(1, &USERS[0], 1), login(2, &USERS[1], 1)]);
}

/// The reject reason for a login of session 1, or `None` if it is accepted.
fn ask(driver: &mut Driver, name: &[u8; 10], number: u64) -> Option<LoginRejectReason> {
    let mut attempt = login(1, &USERS[0], number);
    if let Request::Login(body) = &mut attempt.request {
        body.requested_session = *name;
    }
    match driver.send(&[attempt]).last() {
        Some(Output::Control(Control::LoginRejected { reason, .. })) => Some(*reason),
        Some(Output::Control(Control::LoginAccepted { .. })) => None,
        other => panic!("{other:?}"),
    }
}

fn trade(driver: &mut Driver, epoch: u32, user_ref: u32) {
    driver.send(&[
        command(1, epoch, enter(user_ref, b'B', 1, 10_000)),
        command(2, epoch, enter(user_ref, b'S', 1, 10_000)),
    ]);
}

fn breakable(driver: &Driver) -> Vec<u64> {
    driver.machine.breakable_trades().map(|trade| trade.0).collect()
}

/// Regression: a client had received a message that was lost in a promotion. Once its stream had
/// reached that number again, its login was accepted: it kept an order that did not exist and
/// missed an execution.
#[test]
fn old_session_number_is_not_accepted_for_the_new_session() {
    use LoginRejectReason::*;
    let mut driver = open_venue();
    let orders = [1, 2, 3].map(|user_ref| command(1, 2, enter(user_ref, b'B', 5, 9_000)));
    driver.send(&orders);
    let output = driver.start_timeline(7, FIRST);
    assert_eq!(numbers(&output, 1), [1, 2, 3], "{:?}", lines(&output));
    assert_eq!(driver.machine.last_user_ref(SessionId(1), 0), 3);
    let name = driver.machine.day().session_name;
    assert_ne!(&name, OLD);
    // The rule survives a snapshot and a change of leader.
    driver.reload().unwrap();
    driver.term_start();
    assert_eq!(ask(&mut driver, BLANK, 2), Some(SessionNotAvailable));
    assert_eq!(ask(&mut driver, OLD, 99), Some(EarlierTimeline));
    assert_eq!(ask(&mut driver, b"  20250101", 1), Some(EarlierTimeline));
    let sibling = SessionName::following(OLD, 20_250_102, 8);
    for lost in [b" 20250102B", b"  20250103", &sibling] {
        assert_eq!(ask(&mut driver, lost, 9), Some(LostSession));
    }
    assert_eq!(ask(&mut driver, BLANK, 2), Some(SessionNotAvailable));
    assert_eq!(ask(&mut driver, BLANK, 1), None);
    driver.reload().unwrap();
    assert_eq!(ask(&mut driver, BLANK, 2), None);
}

/// The lost part of the log may have opened the next day, or reopened this one, under the usual
/// name.
#[test]
fn later_sessions_of_two_timelines_share_no_name() {
    let mut names = vec![*OLD, *b" 20250102B", *b"  20250103"];
    for (timeline, is_open) in [(7, true), (8, false)] {
        let mut driver = open_venue();
        if !is_open {
            driver.send(&[close_day()]);
        }
        driver.start_timeline(timeline, FIRST);
        let mut again = open(20_250_102);
        if let Request::DayOpen(body) = &mut again.request {
            let last = driver.machine.day().session_name;
            body.session_name = SessionName::following(&last, 20_250_102, timeline);
        }
        for opening in [again, open(20_250_103)] {
            driver.send(&[close_day(), opening]);
            let day = driver.machine.day();
            assert!(day.open && !names.contains(&day.session_name), "{day:?}");
            names.push(day.session_name);
        }
        let refused = Some(LoginRejectReason::SessionNotAvailable);
        assert_eq!(ask(&mut driver, BLANK, 2), refused);
    }
}

/// An auction that fell due during the outage trades in the term's first batch. Its messages and match numbers must not
/// be those of the old session, where the lost part of the log has used them.
#[test]
fn events_due_at_recovery_use_the_new_timeline() {
    let mut driver = open_venue();
    driver.send(&[start_auction(1, b'V', 1, 0)]);
    trade(&mut driver, 2, 1);
    driver.timestamp += 1_000_000_000;
    let output = driver.start_timeline(7, FIRST);
    assert_matches!(output[0], Output::Control(Control::DayOpened { .. }));
    assert_eq!(numbers(&output, 1), [1, 2], "{:?}", lines(&output));
    assert_matches!(breakable(&driver)[..], [number] if number >= FIRST);
}

#[test]
fn the_latest_trades_can_be_broken_across_the_fork() {
    let mut driver = open_venue();
    (1..=4).for_each(|user_ref| trade(&mut driver, 2, user_ref));
    driver.start_timeline(7, FIRST + 2);
    log_in(&mut driver);
    trade(&mut driver, 3, 5);
    driver.reload().unwrap();
    let known = breakable(&driver);
    assert!(known[..3] == [2, 3, 4] && known[3] > FIRST, "{known:?}");
    // An overwritten trade and a lost one get the same refusal, whose text names both causes.
    let refusal = |number| driver.machine.breakable_trade(MatchNumber(number)).err();
    assert_eq!(refusal(1), Some(Refusal::TradeCapacity));
    assert_eq!(refusal(5), Some(Refusal::TradeCapacity));
    assert!(Refusal::TradeCapacity.text().contains("a recovery lost it"));
    let output = driver.send(&[operator(BreakTrade { match_number: 2, reason: b'E', _reserved: [0; 7] })]);
    assert_eq!(output.len(), 2, "{:?}", lines(&output));
}

#[test]
fn numbers_never_go_back_with_the_clock_and_leave_the_partition_bits_alone() {
    let mut driver = open_venue();
    driver.start_timeline(7, FIRST);
    driver.start_timeline(7, 1);
    log_in(&mut driver);
    driver.send(&[command(1, 3, enter(1, b'B', 1, 10_000))]);
    let order = driver.machine.open_orders(SessionId(1)).next().unwrap();
    assert!(order.reference.0 > FIRST + (1 << 31));
    let name = driver.machine.day().session_name;
    assert_eq!(SessionName::parse(&name).unwrap().timeline, 8);
    assert_eq!(driver.start_timeline(9, 1 << PARTITION_SHIFT), []);
}

#[test]
fn a_partition_numbers_orders_and_trades_in_every_timeline() {
    let mut driver = Driver::default();
    driver.send(&[activate("partition", 5)]);
    let mut driver = venue_of(driver);
    driver.send(&[risk_bounds(8, 4, 0), close_day(), open(20_250_102)]);
    log_in(&mut driver);
    trade(&mut driver, 2, 1);
    driver.reload().unwrap();
    driver.start_timeline(7, FIRST);
    log_in(&mut driver);
    trade(&mut driver, 3, 2);
    driver.send(&[command(1, 3, enter(3, b'B', 1, 10_000))]);
    let base = 5 << PARTITION_SHIFT;
    assert_eq!(breakable(&driver), [base + 1, base + FIRST + 2]);
    assert_eq!(driver.machine.open_orders(SessionId(1)).next().unwrap().reference.0, base + FIRST + 2);
    for change in [activate("partition", 6), revert("partition")] {
        assert_eq!(refusal(&mut driver, change), Some(Refusal::FeatureFinal));
    }
    assert_eq!(refusal(&mut venue(), activate("partition", 5)), Some(Refusal::PartitionFixed));
}

/// Regression: two users swapped their session ids. Each resumed at its own number in the other's
/// stream.
#[test]
fn a_moved_user_does_not_resume_on_the_stream_of_its_new_session() {
    let mut driver = open_venue();
    trade(&mut driver, 2, 1);
    let swap = [(1, b"SPARE "), (2, &USERS[0]), (1, &USERS[1])];
    driver.send(&swap.map(|(session, user)| define_session(session, 1, user)));
    driver.reload().unwrap();
    let mut is_accepted = |name: &[u8; 10], number| {
        let mut attempt = login(2, &USERS[0], number);
        if let Request::Login(body) = &mut attempt.request {
            body.requested_session = *name;
        }
        let output = driver.send(&[attempt]);
        matches!(output.last(), Some(Output::Control(Control::LoginAccepted { .. })))
    };
    assert!(!is_accepted(OLD, 3) && !is_accepted(BLANK, 3));
    assert!(is_accepted(OLD, 1) && is_accepted(OLD, 3));
}

/// Regression: the restatement of an iceberg, hidden or stop order did not include its open
/// quantity.
#[test]
fn a_restatement_has_the_open_quantity_if_it_is_not_the_displayed_one() {
    let mut driver = open_venue();
    let order = |user_ref| command(1, 2, enter(user_ref, b'B', 50, 9_000));
    let mut hidden = enter(3, b'B', 50, 9_000);
    hidden.display = b'N';
    driver.send(&[
        order(1),
        order(2).option(PartTag::MAX_FLOOR, 10u32.to_le_bytes()),
        command(1, 2, hidden),
        order(4).option(PartTag::STOP_PRICE, 20_000u64.to_le_bytes()),
    ]);
    let output = driver.start_timeline(7, FIRST);
    let quantities = output.iter().filter_map(|output| match output {
        Output::Event { message: Message::Restated(r), .. } => {
            Some((r.display_quantity?.0, r.open_quantity.map(|open| open.0)))
        }
        _ => None,
    });
    let expected = [(50, None), (10, Some(50)), (0, Some(50)), (0, Some(50))];
    assert_eq!(quantities.collect::<Vec<_>>(), expected);
}

/// Consensus compares the term with the loss term. One that is too high hides a loss, and one that is too low suspends
/// trading again.
#[test]
fn an_image_states_the_last_term_in_which_its_timeline_can_have_begun() {
    fn in_next_term(driver: &mut Driver) -> u64 {
        driver.term_start();
        let term = driver.machine.timeline_term_max();
        driver.reload().unwrap();
        assert_eq!(driver.machine.timeline_term_max(), term);
        term.0
    }
    let driver = &mut open_venue();
    assert_eq!(in_next_term(driver), 0);
    driver.start_timeline(7, FIRST);
    assert_eq!(in_next_term(driver), driver.term, "the image of release 0.3.0 has no term");

    driver.send(&[activate("corrections_0_3", 1), activate("corrections_0_4", 1)]);
    let activated = driver.term;
    assert_eq!(in_next_term(driver), activated);
    driver.start_timeline(0, FIRST);
    assert_eq!(in_next_term(driver), activated, "the record was refused");
    driver.start_timeline(7, FIRST);
    let begun = driver.term;
    assert_eq!(in_next_term(driver), begun);

    driver.send(&[revert("corrections_0_4")]);
    assert_eq!(in_next_term(driver), driver.term);
}
