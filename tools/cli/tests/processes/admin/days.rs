//! The output, exit codes and log lines of the commands for trading days. `engine/node/tests/admin/days.rs` tests their
//! effects.

use crate::support::admin::{apply, bad, good, json};
use crate::support::calendar::{with_day, zones_at_noon};
use crate::support::fixture::{Fixture, stop_cleanly};
use crate::support::raw::{Raw, order};
use crate::support::wait::wait_until;
use lockstep_config::venue_day;
use lockstep_record::Side;

#[test]
fn an_operator_closes_reopens_and_rolls_a_day() {
    let [first, second] = zones_at_noon();
    let (fixture, venue) = Fixture::serving(with_day(&format!("time_zone = \"{first}\"")));
    let directory = &fixture.directory;
    assert!(good(directory, &["close-day-in", "3600s"]).contains("the day closes at 2"));
    assert!(json(directory, &["show", "day"])["closes_at"].is_u64());
    assert!(good(directory, &["keep-day"]).contains("stays open"));
    bad(directory, &["keep-day"], 1, "no close was announced");
    bad(directory, &["close-day-in", "3601s"], 2, "at most an hour");
    good(directory, &["close-day-in", "0s"]);
    wait_until("the close", || json(directory, &["show", "day"])["open"] == false);
    good(directory, &["reopen-day"]);

    let text = std::fs::read_to_string(directory.config()).expect("read");
    let text = text.replace(&format!("{first}\""), &format!("{second}\"\nclose_at = \"never\""));
    std::fs::write(directory.config(), text).expect("write");
    let applied = apply(directory, &["--yes"]);
    for part in ["change day\n", "\n    time_zone", "does not close: it rolls at"] {
        assert!(applied.contains(part), "{applied}");
    }
    assert_eq!(apply(directory, &[]), "no changes\n");

    let today = json(directory, &["show", "day"])["date"].as_u64().expect("a date") as u32;
    let next = venue_day::dates_from(today).nth(1).expect("a date").to_string();
    bad(directory, &["open-day"], 1, &format!("--date {next}"));
    let rolled = good(directory, &["open-day", "--date", &next]);
    assert!(rolled.contains("the next roll is at"), "{rolled}");
    let log = stop_cleanly(venue).log;
    assert!(log.contains("day rolled"), "{log}");
}

/// An instrument whose auction would have traded during an outage is halted, and only an operator can end that halt.
#[test]
fn a_start_logs_the_instruments_that_it_has_halted() {
    let (fixture, venue) = Fixture::serving(with_day(""));
    let directory = &fixture.directory;
    good(directory, &["set-state", "volatility-auction", "AAPL"]);
    let _clients = [(1, Side::Buy), (2, Side::Sell)].map(|(session, side)| {
        let mut client = Raw::logged_in(venue.address, directory, session, 1);
        client.message(&order(1, side, 10_000));
        client.receive_for(b'A', 1);
        client
    });
    // The call gets its end time only now. Otherwise it could end on a slow machine before the orders are entered.
    good(directory, &["halt", "AAPL"]);
    // It runs from the record's timestamp, so it must outlast a slow disk write and the exit of the command.
    good(directory, &["start-auction", "AAPL", "volatility", "--duration", "2s"]);
    venue.kill().expect("an exit");
    std::thread::sleep(std::time::Duration::from_millis(2_100));
    let venue = fixture.start();
    wait_until("the log names what is halted", || {
        let log = venue.log_tail();
        log.contains("instruments are halted") && log.contains("AAPL")
    });
    stop_cleanly(venue);
}
