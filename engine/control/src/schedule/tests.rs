//! Tests of the schedule, with a stepped clock.

use super::*;
use lockstep_record::Kind;
use lockstep_runtime::platform::ThisMachine;

const HOUR: u64 = 3_600_000_000_000;
/// Midnight of 2026-11-21, a Saturday, in UTC.
const MIDNIGHT: u64 = 1_795_219_200_000_000_000;
const OPEN: [Kind; 2] = [Kind::SET_DAY_TIMES, Kind::DAY_OPEN];
const CLOSE_AND_OPEN: [Kind; 3] = [Kind::DAY_CLOSE, Kind::SET_DAY_TIMES, Kind::DAY_OPEN];

fn kinds(schedule: &mut Schedule, now_ns: u64) -> Vec<Kind> {
    let kind = |bytes: &Vec<u8>| Kind(u16::from_le_bytes([bytes[4], bytes[5]]));
    schedule.due(now_ns).iter().map(kind).collect()
}

fn config(text: &str) -> DayConfig {
    toml::from_str(text).unwrap()
}

fn schedule(text: &str) -> Schedule {
    Schedule::new(config(text), None, 0, ThisMachine::shared())
}

#[test]
fn automatic_days_open_once_a_date_and_roll_over() {
    let mut s = schedule("");
    assert_eq!(kinds(&mut s, MIDNIGHT + HOUR), OPEN);
    assert!(kinds(&mut s, MIDNIGHT + 23 * HOUR).is_empty());
    assert_eq!(kinds(&mut s, MIDNIGHT + 25 * HOUR), CLOSE_AND_OPEN);
}

#[test]
fn a_day_closes_at_its_time_and_is_not_opened_again() {
    let mut s = schedule("close_at = \"17:00\"");
    assert_eq!(kinds(&mut s, MIDNIGHT + HOUR), OPEN);
    assert_eq!(kinds(&mut s, MIDNIGHT + 17 * HOUR), [Kind::DAY_CLOSE]);
    assert!(kinds(&mut s, MIDNIGHT + 18 * HOUR).is_empty());
    assert_eq!(kinds(&mut s, MIDNIGHT + 25 * HOUR), OPEN);
    let mut late = schedule("close_at = \"17:00\"");
    let started_late = kinds(&mut late, MIDNIGHT + 18 * HOUR);
    assert!(started_late.is_empty(), "started after the close");
}

/// Regression: a venue that was started after the close looked healthy and refused every login,
/// without reporting until when.
#[test]
fn reports_next_opening_while_closed() {
    let mut s = schedule("open_at = \"08:00\"\nclose_at = \"17:00\"\nclosed_weekdays = [\"sunday\"]");
    assert_eq!(s.opens_after(MIDNIGHT + HOUR), Some(MIDNIGHT + 8 * HOUR));
    assert_eq!(kinds(&mut s, MIDNIGHT + 9 * HOUR), OPEN);
    assert_eq!(s.opens_after(MIDNIGHT + 10 * HOUR), None, "a day is open");
    assert_eq!(kinds(&mut s, MIDNIGHT + 17 * HOUR), [Kind::DAY_CLOSE]);
    let monday = MIDNIGHT + 2 * 24 * HOUR + 8 * HOUR;
    assert_eq!(s.opens_after(MIDNIGHT + 18 * HOUR), Some(monday));
    assert_eq!(schedule("opening = \"operator\"").opens_after(MIDNIGHT), None);
}

/// The operator's thread checks ten times a second only while a change is near.
#[test]
fn a_change_of_the_day_is_known_before_it_is_due() {
    let mut s = schedule("close_at = \"17:00\"");
    assert!(s.is_due_by(MIDNIGHT + HOUR));
    assert_eq!(kinds(&mut s, MIDNIGHT + HOUR), OPEN);
    assert!(!s.is_due_by(MIDNIGHT + 17 * HOUR - 1));
    assert!(s.is_due_by(MIDNIGHT + 17 * HOUR));
    s.announce_close(MIDNIGHT + 2 * HOUR, "uid 5");
    assert!(s.is_due_by(MIDNIGHT + 2 * HOUR));
}

/// Regression: clocks went back and the operator corrected the offset. The schedule compared midnights and found that
/// of the open day an hour too early. It closed the day in the middle of trading, and opened none until the next date.
#[test]
fn another_time_zone_does_not_end_the_day() {
    let mut s = schedule("time_zone = \"Etc/GMT-2\"");
    assert_eq!(kinds(&mut s, MIDNIGHT + 12 * HOUR), OPEN);
    s.set_config(config("time_zone = \"Etc/GMT-1\""), MIDNIGHT + 12 * HOUR);
    assert!(kinds(&mut s, MIDNIGHT + 12 * HOUR).is_empty());
    assert!(kinds(&mut s, MIDNIGHT + 22 * HOUR).is_empty());
    assert_eq!(kinds(&mut s, MIDNIGHT + 23 * HOUR), CLOSE_AND_OPEN);
}

/// Regression: a day that was opened in the evening for the next date was closed at midnight, and the next date had no
/// day.
#[test]
fn a_day_opened_in_the_evening_for_tomorrow_runs_through_midnight() {
    let mut s = schedule("");
    assert_eq!(kinds(&mut s, MIDNIGHT + HOUR), OPEN);
    s.note_closed();
    s.note_opened(20_261_122);
    assert!(kinds(&mut s, MIDNIGHT + 25 * HOUR).is_empty());
    assert_eq!(kinds(&mut s, MIDNIGHT + 48 * HOUR), CLOSE_AND_OPEN);
    let mut manual = schedule("opening = \"operator\"\nclose_at = \"17:00\"");
    manual.note_opened(20_261_122);
    assert!(kinds(&mut manual, MIDNIGHT + 40 * HOUR).is_empty());
    assert_eq!(kinds(&mut manual, MIDNIGHT + 41 * HOUR), [Kind::DAY_CLOSE]);
}

#[test]
fn evening_sessions_open_by_themselves_for_the_next_date() {
    let mut s = schedule("open_at = \"18:00\"\nclose_at = \"17:00\"");
    assert_eq!(kinds(&mut s, MIDNIGHT + HOUR), OPEN, "Friday evening's");
    assert_eq!(s.open_date, Some(20_261_121));
    assert_eq!(kinds(&mut s, MIDNIGHT + 17 * HOUR), [Kind::DAY_CLOSE]);
    assert!(kinds(&mut s, MIDNIGHT + 17 * HOUR + 1).is_empty());
    assert_eq!(kinds(&mut s, MIDNIGHT + 18 * HOUR), OPEN);
    assert_eq!(s.open_date, Some(20_261_122));
    assert!(kinds(&mut s, MIDNIGHT + 24 * HOUR).is_empty());
    assert_eq!(kinds(&mut s, MIDNIGHT + 41 * HOUR), [Kind::DAY_CLOSE]);
}

#[test]
fn only_operators_open_weekends_and_holidays() {
    let mut s =
        schedule("closed_weekdays = [\"saturday\", \"sunday\"]\nholidays = [\"2026-11-23\"]\nclose_at = \"17:00\"");
    for hour in [1, 25, 49] {
        assert!(kinds(&mut s, MIDNIGHT + hour * HOUR).is_empty(), "{hour}");
    }
    s.note_opened(20_261_123);
    assert!(kinds(&mut s, MIDNIGHT + 60 * HOUR).is_empty());
    assert_eq!(kinds(&mut s, MIDNIGHT + 65 * HOUR), [Kind::DAY_CLOSE]);
    assert_eq!(kinds(&mut s, MIDNIGHT + 73 * HOUR), OPEN);
}

#[test]
fn operator_mode_never_opens_or_closes_automatically() {
    let mut s = schedule("opening = \"operator\"");
    assert!(kinds(&mut s, MIDNIGHT + HOUR).is_empty());
    s.note_opened(20_261_121);
    let next_day = kinds(&mut s, MIDNIGHT + 30 * HOUR);
    assert!(next_day.is_empty(), "only an operator closes it");
}

/// Regression: an operator entered a half day whose close had passed. Applying it closed the day at once, and cancelled
/// all day orders.
#[test]
fn an_edit_of_the_calendar_closes_no_day_at_once() {
    let usual = "close_at = \"17:00\"";
    let half = "close_at = \"17:00\"\nhalf_days = { 2026-11-21 = \"13:00\" }";
    let mut s = schedule(usual);
    assert_eq!(kinds(&mut s, MIDNIGHT + HOUR), OPEN);
    for hour in [14, 15] {
        s.set_config(config(half), MIDNIGHT + hour * HOUR);
        assert!(s.is_left_open());
        assert!(kinds(&mut s, MIDNIGHT + hour * HOUR).is_empty());
    }
    assert_eq!(s.closes_at_ns(), Some(MIDNIGHT + 17 * HOUR), "as before");
    let mut restarted = Schedule::new(config(half), s.open_date, s.last_date, ThisMachine::shared());
    restarted.resume(MIDNIGHT + 15 * HOUR);
    assert!(kinds(&mut restarted, MIDNIGHT + 16 * HOUR).is_empty());
    assert_eq!(kinds(&mut s, MIDNIGHT + 17 * HOUR), [Kind::DAY_CLOSE]);

    let mut early = schedule(usual);
    assert_eq!(kinds(&mut early, MIDNIGHT + HOUR), OPEN);
    early.set_config(config(half), MIDNIGHT + 12 * HOUR);
    assert!(!early.is_left_open());
    assert_eq!(kinds(&mut early, MIDNIGHT + 13 * HOUR), [Kind::DAY_CLOSE]);

    let mut due = schedule(usual);
    assert_eq!(kinds(&mut due, MIDNIGHT + HOUR), OPEN);
    due.set_config(config(half), MIDNIGHT + 17 * HOUR);
    assert_eq!(kinds(&mut due, MIDNIGHT + 17 * HOUR), [Kind::DAY_CLOSE]);
}

/// If a day was open long after its close, the start assumes that a change of the calendar left it open. If it was
/// about to close when the venue went down, the start closes it.
#[test]
fn a_start_closes_what_fell_due_while_the_venue_was_down() {
    let restarted = |log_ns| {
        let mut s = schedule("close_at = \"17:00\"");
        s.note_opened(20_261_121);
        s.resume(log_ns);
        s
    };
    let mut down = restarted(MIDNIGHT + 17 * HOUR);
    assert_eq!(kinds(&mut down, MIDNIGHT + 18 * HOUR), [Kind::DAY_CLOSE]);
    let mut left_open = restarted(MIDNIGHT + 18 * HOUR);
    assert!(kinds(&mut left_open, MIDNIGHT + 23 * HOUR).is_empty());
    let midnight = kinds(&mut left_open, MIDNIGHT + 24 * HOUR);
    assert_eq!(midnight, CLOSE_AND_OPEN);
}

/// Regression: `close-day` took effect at once, so a mistake could not be cancelled.
#[test]
fn announced_close_can_be_cancelled() {
    let mut s = schedule("close_at = \"17:00\"");
    assert_eq!(kinds(&mut s, MIDNIGHT + HOUR), OPEN);
    s.announce_close(MIDNIGHT + 2 * HOUR, "uid 5");
    assert_eq!(s.closes_at_ns(), Some(MIDNIGHT + 2 * HOUR));
    assert!(s.keep_open() && !s.keep_open());
    assert!(kinds(&mut s, MIDNIGHT + 3 * HOUR).is_empty());
    assert_eq!(s.closes_at_ns(), Some(MIDNIGHT + 17 * HOUR));
    s.announce_close(MIDNIGHT + 4 * HOUR, "uid 5");
    assert_eq!(kinds(&mut s, MIDNIGHT + 4 * HOUR), [Kind::DAY_CLOSE]);
    assert!(kinds(&mut s, MIDNIGHT + 5 * HOUR).is_empty());
}

const NEVER: &str = "close_at = \"never\"";
const ROLL: [Kind; 1] = [Kind::DAY_ROLL];

/// The schedule of a new leader or of a restarted node, whose log ends at `log_ns`.
fn taken_over(text: &str, date: u32, log_ns: u64) -> Schedule {
    let mut s = Schedule::new(config(text), Some(date), date, ThisMachine::shared());
    s.resume(log_ns);
    s
}

/// Regression: a follower showed an opening in an open day, and a former leader a past roll.
#[test]
fn times_follow_from_the_state_on_a_node_that_does_not_lead() {
    let former_leader = taken_over(NEVER, 20_261_120, MIDNIGHT - HOUR);
    for stale in [schedule(NEVER), former_leader] {
        let shown = stale.for_state(true, 20_261_121);
        assert_eq!(shown.opens_at_ns(), None);
        assert_eq!(shown.rolls_at_ns(), Some(MIDNIGHT + 24 * HOUR));
    }
    let follower = schedule("close_at = \"17:00\"");
    let shown = follower.for_state(true, 20_261_121);
    assert_eq!((shown.opens_at_ns(), shown.rolls_at_ns()), (None, None));
    assert_eq!(shown.calendar_end_ns(), Some(MIDNIGHT + 17 * HOUR));
}

#[test]
fn a_venue_that_never_closes_rolls_once_per_date() {
    let mut s = schedule(NEVER);
    assert_eq!(kinds(&mut s, MIDNIGHT + HOUR), OPEN);
    assert_eq!(s.closes_at_ns(), None);
    assert_eq!(s.rolls_at_ns(), Some(MIDNIGHT + 24 * HOUR));
    assert!(!s.is_due_by(MIDNIGHT + 24 * HOUR - 1));
    assert_eq!(kinds(&mut s, MIDNIGHT + 24 * HOUR), ROLL);
    for hour in [23, 24, 47] {
        assert!(kinds(&mut s, MIDNIGHT + hour * HOUR).is_empty(), "{hour}");
    }
    assert_eq!(kinds(&mut s, MIDNIGHT + 5 * 24 * HOUR), ROLL, "an outage");
    assert_eq!(s.open_date, Some(20_261_126));
}

#[test]
fn a_new_leader_rolls_unless_the_old_one_has() {
    for text in [NEVER, "close_at = \"never\"\nopening = \"operator\""] {
        // Even if the log continued long after the roll was due.
        let now_ns = MIDNIGHT + 25 * HOUR;
        let mut before = taken_over(text, 20_261_121, now_ns);
        assert_eq!(kinds(&mut before, now_ns), ROLL);
        let mut after = taken_over(text, 20_261_122, now_ns);
        assert!(kinds(&mut after, now_ns).is_empty());
    }
}

#[test]
fn a_refused_roll_is_due_again() {
    let mut s = taken_over(NEVER, 20_261_121, MIDNIGHT);
    assert_eq!(kinds(&mut s, MIDNIGHT + 24 * HOUR), ROLL);
    assert!(s.has_unconfirmed_roll());
    s.note_state(true, 20_261_121);
    assert_eq!(kinds(&mut s, MIDNIGHT + 24 * HOUR), ROLL);
}

/// Regression: each `open-day` rolled one more day ahead of the clock, and no roll was due for days.
#[test]
fn a_venue_that_never_closes_is_at_most_one_day_ahead() {
    let check = |text, date| schedule(text).check_not_far_ahead(date, MIDNIGHT + HOUR);
    assert_eq!(check(NEVER, 20_261_122), Ok(()));
    let why = check(NEVER, 20_261_123).unwrap_err().to_string();
    assert!(why.contains("the latest is 20261122"), "{why}");
    assert_eq!(check("", 20_261_123), Ok(()));
}

/// The times include one that does not exist in spring, and one that occurs twice in autumn.
#[test]
fn rolls_follow_local_time_through_a_year() {
    for open_at in ["00:00", "01:30", "02:30", "17:00"] {
        let text = format!("{NEVER}\ntime_zone = \"America/New_York\"\nopen_at = \"{open_at}\"");
        let mut s = schedule(&text);
        assert_eq!(kinds(&mut s, MIDNIGHT), OPEN);
        let mut hours = std::collections::BTreeMap::<u64, u32>::new();
        let mut last_ns = s.rolls_at_ns().unwrap() - 24 * HOUR;
        for date in venue_day::dates_from(s.last_date).skip(1).take(365) {
            let at_ns = s.rolls_at_ns().unwrap();
            assert!(!s.is_due_by(at_ns - 1), "{open_at} {date}");
            assert_eq!(kinds(&mut s, at_ns), ROLL, "{open_at} {date}");
            assert_eq!(s.open_date, Some(date));
            assert!(venue_day::venue_day(&s.config, date).unwrap().midnight_ns <= at_ns);
            *hours.entry((at_ns - last_ns) / HOUR).or_default() += 1;
            last_ns = at_ns;
        }
        let hours: Vec<_> = hours.into_iter().collect();
        assert_eq!(hours, [(23, 1), (24, 363), (25, 1)], "{open_at}");
    }
}

#[test]
fn a_live_venue_switches_between_opening_hours_and_rolls() {
    let hours = "open_at = \"08:00\"\nclose_at = \"17:00\"";
    let mut s = schedule(hours);
    assert_eq!(kinds(&mut s, MIDNIGHT + 9 * HOUR), OPEN);
    s.set_config(config(NEVER), MIDNIGHT + 10 * HOUR);
    assert!(kinds(&mut s, MIDNIGHT + 17 * HOUR).is_empty());
    assert_eq!(kinds(&mut s, MIDNIGHT + 24 * HOUR), ROLL);
    // Today's close has passed, so the day ends when it would have rolled.
    s.set_config(config(hours), MIDNIGHT + 42 * HOUR);
    assert!(kinds(&mut s, MIDNIGHT + 47 * HOUR).is_empty());
    assert_eq!(kinds(&mut s, MIDNIGHT + 48 * HOUR), [Kind::DAY_CLOSE]);
    assert_eq!(kinds(&mut s, MIDNIGHT + 56 * HOUR), OPEN);
}

#[test]
fn an_announced_close_survives_a_roll_and_lasts_until_the_next_date() {
    let mut s = taken_over(NEVER, 20_261_121, MIDNIGHT);
    s.announce_close(MIDNIGHT + 25 * HOUR, "uid 5");
    assert_eq!(kinds(&mut s, MIDNIGHT + 24 * HOUR), ROLL);
    assert_eq!(kinds(&mut s, MIDNIGHT + 25 * HOUR), [Kind::DAY_CLOSE]);
    assert!(kinds(&mut s, MIDNIGHT + 47 * HOUR).is_empty());
    assert_eq!(kinds(&mut s, MIDNIGHT + 48 * HOUR), OPEN);
}
