//! Trading days of a running venue: the calendar, outages, and days closed by mistake.

use crate::support::admin::{apply, bad, good, json};
use crate::support::calendar::{with_day, zones_at_noon};
use crate::support::fixture::{Fixture, plan, stop_cleanly};
use crate::support::raw::{Packet, Raw, bid, cancel, login_packet, order};
use crate::support::wait::wait_until;
use crate::venue::VenueDir;
use lockstep_config::DayConfig;
use lockstep_config::venue_day;
use lockstep_record::Side;
use lockstep_wire::soup::Login;
use std::time::Duration;

fn replace(directory: &VenueDir, old: &str, new: &str) {
    let text = std::fs::read_to_string(directory.config()).expect("read");
    assert!(text.contains(old), "{old}");
    std::fs::write(directory.config(), text.replace(old, new)).expect("write");
}

/// Regression: at the end of summer time, the operator corrected the offset in the configuration and restarted the
/// venue. The day was closed in the middle of trading, its orders were cancelled, and no other day opened until
/// tomorrow.
#[test]
fn time_zone_change_keeps_day_open() {
    let [first, second] = zones_at_noon();
    let (fixture, venue) = Fixture::serving(with_day(&format!("time_zone = \"{first}\"")));
    let directory = &fixture.directory;
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    client.message(&bid(1));
    client.receive_for(b'A', 1);
    let before = json(directory, &["show", "day"]);
    stop_cleanly(venue);
    replace(directory, &first, &second);
    let venue = fixture.start();
    let still = json(directory, &["show", "day"]);
    assert_eq!(still["open"], true, "{still}");
    assert_eq!((&still["date"], &still["midnight"]), (&before["date"], &before["midnight"]));
    assert_eq!(json(directory, &["show", "status"])["open_orders"], 1);

    let applied = apply(directory, &["--yes"]);
    assert!(applied.contains("change day\n    time_zone"), "{applied}");
    assert_eq!(apply(directory, &[]), "no changes\n");
    assert_eq!(json(directory, &["show", "day"])["open"], true);
    stop_cleanly(venue);
}

/// Regression: an operator opened a day in the evening, with tomorrow's date. It was closed at midnight,
/// because the schedule mistook the day's midnight for its closing time. `schedule.rs` tests
/// midnight with an injected time; this test checks the closing time of a running venue.
#[test]
fn a_day_opened_for_tomorrow_closes_tomorrow() {
    let [zone, _] = zones_at_noon();
    let section = format!("time_zone = \"{zone}\"\nclose_at = \"23:00\"");
    let config: DayConfig = toml::from_str(&section).expect("a calendar");
    let (fixture, venue) = Fixture::serving(with_day(&section));
    let directory = &fixture.directory;
    let today = json(directory, &["show", "day"])["date"].as_u64().expect("a date") as u32;
    let ends_ns = venue_day::venue_day(&config, today).expect("today").ends_ns;
    let tomorrow = venue_day::day_at(&config, ends_ns + 2 * 3_600_000_000_000).expect("tomorrow");
    good(directory, &["--yes", "close-day"]);
    good(directory, &["open-day", "--date", &tomorrow.date.to_string()]);
    let shown = json(directory, &["show", "day"]);
    assert_eq!(shown["date"], tomorrow.date);
    assert_eq!(shown["closes_at"], tomorrow.ends_ns);
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    client.message(&bid(1));
    client.receive_for(b'A', 1);
    // The schedule polls several times during this sleep.
    std::thread::sleep(Duration::from_millis(300));
    assert_eq!(json(directory, &["show", "day"])["open"], true);
    stop_cleanly(venue);
}

/// Returns a venue that was killed during an auction call with crossing orders. The call has become due since.
fn killed_in_a_call(section: &str) -> Fixture {
    let (fixture, venue) = Fixture::serving(with_day(section));
    let directory = &fixture.directory;
    let mut buyer = Raw::logged_in(venue.address, directory, 1, 1);
    let mut seller = Raw::logged_in(venue.address, directory, 2, 1);
    good(directory, &["set-state", "volatility-auction", "AAPL"]);
    buyer.message(&bid(1));
    buyer.receive_for(b'A', 1);
    seller.message(&order(1, Side::Sell, 10_000));
    seller.receive_for(b'A', 1);
    // The call gets its end time only now. Otherwise it could end on a slow machine before the orders are entered.
    good(directory, &["halt", "AAPL"]);
    // It runs from the record's timestamp, so it must outlast a slow disk write and the exit of the command.
    let call = ["start-auction", "AAPL", "volatility", "--duration", "2s"];
    good(directory, &call);
    venue.kill().expect("an exit");
    std::thread::sleep(Duration::from_millis(2_100));
    fixture
}

/// Regression: an auction became due while the venue was down. It uncrossed immediately after start-up,
/// before any participant could reconnect.
#[test]
fn after_outage_setting_controls_overdue_auctions() {
    let trades = |directory: &VenueDir| json(directory, &["show", "statistics", "AAPL"])[0]["trade_count"].clone();
    let state = |directory: &VenueDir| json(directory, &["show", "instrument", "AAPL"])["state"].clone();

    let fixture = killed_in_a_call("");
    let venue = fixture.start();
    let directory = &fixture.directory;
    wait_until("the term's first batch", || state(directory) == "halted");
    assert_eq!(trades(directory), 0);
    wait_until("the log names what is halted", || {
        let log = venue.log_tail();
        log.contains("instruments are halted") && log.contains("AAPL")
    });
    // The buyer reconnects and cancels the order.
    let mut buyer = Raw::logged_in(venue.address, directory, 1, 0);
    buyer.message(&cancel(1));
    buyer.receive_for(b'C', 1);
    good(directory, &["resume", "AAPL"]);
    assert_eq!((trades(directory), state(directory)), (0.into(), "trading".into()));
    stop_cleanly(venue);

    let fixture = killed_in_a_call("after_outage = \"trade\"");
    let venue = fixture.start();
    let directory = &fixture.directory;
    wait_until("the term's first batch", || state(directory) == "trading");
    assert_eq!(trades(directory), 1);
    stop_cleanly(venue);
}

/// Regression: an operator closed the day by mistake and lost a day of trading: `close-day` took effect immediately,
/// and the same date could not be opened again.
#[test]
fn close_can_be_cancelled_and_date_can_be_reopened() {
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    client.message(&bid(1));
    client.receive_for(b'A', 1);
    assert!(good(directory, &["close-day-in", "3600s"]).contains("the day closes at 2"));
    assert!(json(directory, &["show", "day"])["closes_at"].as_u64().is_some());
    assert!(good(directory, &["keep-day"]).contains("stays open"));
    bad(directory, &["keep-day"], 1, "no close was announced");
    bad(directory, &["close-day-in", "3601s"], 2, "at most an hour");

    good(directory, &["close-day-in", "0s"]);
    let packets = client.receive_until_closed();
    assert!(matches!(&packets[0], Packet::Message(_, m) if m[0] == b'C'), "{packets:?}");
    assert_eq!(packets.last(), Some(&Packet::EndOfSession));
    let date = json(directory, &["show", "day"])["date"].as_u64().expect("a date");
    let closed = || json(directory, &["show", "day"])["open"] == false;
    wait_until("the close", closed);

    let mut last = format!("{date}");
    for again in ["B", "C"] {
        good(directory, &["reopen-day"]);
        let day = json(directory, &["show", "day"]);
        assert_eq!(day["session_name"], format!("{date}{again}"));
        // A client that missed the end of the previous session can still read its stream.
        let mut late = Raw::connect(venue.address);
        late.send(&login_packet(&Login {
            session: format!("{last:>10}").into_bytes().try_into().expect("a name"),
            ..directory.login(1, 1).expect("login")
        }));
        let packets = late.receive_until_closed();
        assert_eq!(packets.first(), Some(&Packet::Accepted(1)), "{last}: {packets:?}");
        assert_eq!(packets.last(), Some(&Packet::EndOfSession), "{last}");
        last = format!("{date}{again}");
        let mut client = Raw::logged_in(venue.address, directory, 1, 1);
        client.message(&bid(1));
        let (number, _) = client.receive_for(b'A', 1);
        assert!(number < 5, "a stream of its own: {number}");
        good(directory, &["--yes", "close-day"]);
    }
    stop_cleanly(venue);
    // After a restart, the replay restores these sessions.
    let venue = fixture.start();
    assert_eq!(json(directory, &["show", "day"])["session_name"], format!("{date}C"));
    stop_cleanly(venue);
}

/// Regression: an operator opened a day after its usual closing time. The command reported success, but the schedule
/// closed the day again within a tenth of a second.
#[test]
fn open_day_after_closing_time_is_rejected() {
    let [zone, _] = zones_at_noon();
    let (fixture, venue) = Fixture::serving(with_day(&format!("time_zone = \"{zone}\"\nclose_at = \"01:00\"")));
    let directory = &fixture.directory;
    bad(directory, &["open-day"], 1, "has ended according to the calendar");
    replace(directory, "\"01:00\"", "\"23:00\"");
    apply(directory, &["--yes"]);
    let opens = || json(directory, &["show", "day"])["open"] == true;
    wait_until("the schedule opens the day", opens);
    stop_cleanly(venue);
}

/// Regression: an operator entered a half day whose closing time had passed. Applying it closed the day immediately and
/// cancelled all day orders.
#[test]
fn apply_never_closes_open_day_immediately() {
    let [zone, _] = zones_at_noon();
    let section = format!("time_zone = \"{zone}\"\nclose_at = \"23:00\"");
    let (fixture, venue) = Fixture::serving(with_day(&section));
    let directory = &fixture.directory;
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    client.message(&bid(1));
    client.receive_for(b'A', 1);
    let before = json(directory, &["show", "day"]);
    let date = before["date"].to_string();
    let dashed = format!("{}-{}-{}", &date[..4], &date[4..6], &date[6..]);
    let half = format!("close_at = \"23:00\"\nhalf_days = {{ {dashed} = \"06:00\" }}");
    replace(directory, "close_at = \"23:00\"", &half);
    for flag in ["--dry-run", "--yes"] {
        let printed = apply(directory, &[flag]);
        for part in ["is not applied", "06:00:00", "with 1 open orders", "close-day"] {
            assert!(printed.contains(part), "{part}: {printed}");
        }
    }
    // The schedule polls several times during this sleep.
    std::thread::sleep(Duration::from_millis(300));
    assert_eq!(json(directory, &["show", "day"]), before);
    assert_eq!(json(directory, &["show", "status"])["open_orders"], 1);
    stop_cleanly(venue);
}

/// Regression: a participant was disconnected when the day was closed by mistake. During the second
/// session of that date, no client could fetch the stream of the first. After the next date had
/// opened, no client could fetch the stream of the second.
#[test]
fn all_sessions_of_reopened_date_can_be_fetched() {
    let section = "opening = \"operator\"\n[streams]\nkeep_days = 1";
    let (fixture, venue) = Fixture::serving(with_day(section));
    let directory = &fixture.directory;
    let fetch = |address, name: &str| {
        let mut session = [b' '; 10];
        session[10 - name.len()..].copy_from_slice(name.as_bytes());
        let mut client = Raw::connect(address);
        let login = directory.login(1, 1).expect("login");
        client.send(&login_packet(&Login { session, ..login }));
        client.receive_until_closed()
    };
    let whole = |address, name: &str| {
        let packets = fetch(address, name);
        assert_eq!(packets.first(), Some(&Packet::Accepted(1)), "{name}");
        assert_eq!(packets.last(), Some(&Packet::EndOfSession), "{name}");
        let cancelled = |packet: &Packet| matches!(packet, Packet::Message(_, m) if m[0] == b'C');
        assert!(packets.iter().any(cancelled), "{name}: {packets:?}");
        packets
    };
    good(directory, &["open-day", "--date", "20260105"]);
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    client.message(&bid(1));
    client.receive_for(b'A', 1);
    drop(client);
    good(directory, &["--yes", "close-day"]);
    good(directory, &["reopen-day"]);

    let mut live = Raw::logged_in(venue.address, directory, 1, 1);
    for user_ref in [1, 2] {
        live.message(&bid(user_ref));
        live.receive_for(b'A', user_ref);
    }
    let first = whole(venue.address, "20260105");
    live.message(&cancel(1));
    live.receive_for(b'C', 1);
    for never in ["20260105A", "20260105C", "20260106"] {
        assert_eq!(fetch(venue.address, never), [Packet::Rejected(b'S')]);
    }
    drop(live);
    good(directory, &["--yes", "close-day"]);
    good(directory, &["open-day", "--date", "20260106"]);

    let second = whole(venue.address, "20260105B");
    assert_ne!(first, second);
    assert_eq!(whole(venue.address, "20260105"), first);
    stop_cleanly(venue);
    let venue = fixture.start();
    assert_eq!(whole(venue.address, "20260105"), first);
    assert_eq!(whole(venue.address, "20260105B"), second);
    stop_cleanly(venue);
}

/// A venue with opening hours becomes one that never closes. An operator rolls its day, closes it and reopens it.
#[test]
fn a_running_venue_stops_closing_and_rolls_on_command() {
    let [zone, _] = zones_at_noon();
    let section = format!("time_zone = \"{zone}\"\nclose_at = \"23:00\"");
    let (fixture, venue) = Fixture::serving(with_day(&section));
    let directory = &fixture.directory;
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    client.message(&bid(1));
    client.receive_for(b'A', 1);
    replace(directory, "\"23:00\"", "\"never\"");
    let applied = apply(directory, &["--yes"]);
    assert!(applied.contains("does not close: it rolls at"), "{applied}");

    let before = json(directory, &["show", "day"]);
    assert!(before["closes_at"].is_null() && before["rolls_at"].is_u64());
    let today = before["date"].as_u64().expect("a date") as u32;
    let next = venue_day::dates_from(today).nth(1).expect("a date").to_string();
    bad(directory, &["open-day"], 1, &format!("--date {next}"));
    let roll = ["open-day", "--date", &next];
    let rolled = good(directory, &roll);
    assert!(rolled.contains("the next roll is at"), "{rolled}");
    let later = venue_day::dates_from(today).nth(2).expect("a date").to_string();
    bad(directory, &["open-day", "--date", &later], 1, "more than one day ahead");
    bad(directory, &roll, 1, &format!("day {next} is open"));
    client.receive_for(b'C', 1);
    client.message(&bid(2));
    client.receive_for(b'A', 2);
    let after = json(directory, &["show", "day"]);
    assert_eq!(after["date"].to_string(), next);
    assert_eq!(after["session_name"], before["session_name"]);

    // No session has the name of the rolled date, but only reopen-day may open it again.
    good(directory, &["--yes", "close-day"]);
    bad(directory, &roll, 1, "refused");
    good(directory, &["reopen-day"]);
    let reopened = json(directory, &["show", "day"]);
    assert_eq!(reopened["session_name"], format!("{next}B"));
    let log = stop_cleanly(venue).log;
    assert!(log.contains("day rolled"), "{log}");
}
