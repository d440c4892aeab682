//! Opens and closes trading days by the calendar, and closes a day when an operator has requested it.

use lockstep_api::config::definition::record;
use lockstep_api::config::{AfterOutage, DayConfig, DayOpening};
use lockstep_api::day::{self, VenueDay};
use lockstep_record::PartTag;
use lockstep_record::command::DayClose;
use lockstep_runtime::platform::SharedPlatform;

/// The identity in records that follow from the calendar.
const IDENTITY: &str = "schedule";
/// The identity in a close that an operator announced in an earlier record.
const ANNOUNCED_BEFORE: &str = "schedule: announced before";
/// Unless the venue stops, a close that is due is in the log much sooner than this.
const CLOSE_DELAY_NS: u64 = 10_000_000_000;

/// A calendar without a trading day for longer than this is a mistake.
const SEARCHED_DATES: usize = 400;

/// The state of the trading day, and the calendar that changes it.
#[derive(Clone, Debug)]
pub struct Schedule {
    config: DayConfig,
    /// YYYYMMDD of the open day.
    open_date: Option<u32>,
    /// YYYYMMDD of the last day that was opened; 0 = none yet.
    last_date: u32,
    announced: Option<AnnouncedClose>,
    left_open: Option<LeftOpen>,
    platform: SharedPlatform,
}

/// The open day is over by the calendar, but stays open.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct LeftOpen {
    /// `None`: until an operator closes it.
    until_ns: Option<u64>,
}

/// A close that an operator has announced and may still cancel.
#[derive(Clone, PartialEq, Eq, Debug)]
struct AnnouncedClose {
    at_ns: u64,
    identity: String,
}

/// What has to be done next.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Due {
    Open(VenueDay),
    /// Holds the identity that closes the day.
    Close(String),
}

impl Schedule {
    pub fn new(
        config: DayConfig,
        open_date: Option<u32>,
        last_date: u32,
        platform: SharedPlatform,
    ) -> Self {
        Self {
            config,
            open_date,
            last_date,
            announced: None,
            left_open: None,
            platform,
        }
    }

    /// The calendar in force.
    pub fn calendar(&self) -> &DayConfig {
        &self.config
    }

    /// Continues after a restart. The day was open at `log_ns`. If its close had passed long before, an operator wanted
    /// it to stay open.
    pub fn resume(&mut self, log_ns: u64) {
        self.stay_open(log_ns.saturating_sub(CLOSE_DELAY_NS), None);
    }

    /// Uses another calendar from now on, also for the open day, but never closes a day at once. If the open day is
    /// over by the new calendar, it ends as it would have without the change.
    pub fn set_config(&mut self, config: DayConfig, now_ns: u64) {
        let before = self.end_ns();
        self.config = config;
        self.left_open = None;
        // What was due before the change stays due.
        if before.is_none_or(|end| end > now_ns) {
            self.stay_open(now_ns, before);
        }
    }

    /// Returns whether the open day is over by the calendar.
    pub fn is_left_open(&self) -> bool {
        self.left_open.is_some()
    }

    /// If the open day is over by the calendar at `now_ns`, keeps it open until `until_ns` or, without that, until
    /// midnight or the next opening.
    fn stay_open(&mut self, now_ns: u64, until_ns: Option<u64>) {
        if self.calendar_end_ns().is_none_or(|end| end > now_ns) {
            return;
        }
        let is_automatic = self.config.opening == DayOpening::Automatic;
        let next = || day::next_break_ns(&self.config, now_ns).filter(|_| is_automatic);
        let until_ns = until_ns.or_else(next);
        self.left_open = Some(LeftOpen { until_ns });
    }

    /// When the open day ends according to the calendar.
    pub fn calendar_end_ns(&self) -> Option<u64> {
        self.calendar_end_of(self.open_date?)
    }

    /// When the open day ends, unless an operator closes it earlier.
    pub fn end_ns(&self) -> Option<u64> {
        match self.left_open {
            Some(left) => left.until_ns,
            None => self.calendar_end_ns(),
        }
    }

    /// Records that the operator has opened a day.
    pub fn note_opened(&mut self, date: u32) {
        self.open_date = Some(date);
        self.left_open = None;
        self.last_date = self.last_date.max(date);
    }

    /// Records that the operator has closed the day.
    pub fn note_closed(&mut self) {
        self.open_date = None;
        self.announced = None;
        self.left_open = None;
    }

    /// Closes the open day at `at_ns`, unless that is cancelled before.
    pub fn announce_close(&mut self, at_ns: u64, identity: &str) {
        self.announced = Some(AnnouncedClose {
            at_ns,
            identity: identity.to_owned(),
        });
    }

    /// Closes the open day at `at_ns`, as announced before this node started or became leader.
    pub fn continue_close(&mut self, at_ns: u64) {
        self.announce_close(at_ns, ANNOUNCED_BEFORE);
    }

    /// When the open day will be closed because of an announcement; 0 = none.
    pub fn announced_ns(&self) -> u64 {
        self.announced.as_ref().map_or(0, |close| close.at_ns)
    }

    /// Cancels an announced close. Returns false if there was none.
    pub fn keep_open(&mut self) -> bool {
        self.announced.take().is_some()
    }

    /// When the open day will be closed: at the announced time, or by the calendar if that is earlier.
    pub fn closes_at_ns(&self) -> Option<u64> {
        let day = day::venue_day(&self.config, self.open_date?);
        let announced = self.announced.as_ref().map(|close| close.at_ns);
        let usual = match self.left_open {
            Some(left) => left.until_ns,
            None => day.and_then(|day| day.close_ns),
        };
        announced.into_iter().chain(usual).min()
    }

    /// When the next day opens by the calendar. `None` while a day is open, and if only operators open days.
    pub fn opens_at_ns(&self) -> Option<u64> {
        self.opens_after(self.platform.wall_ns())
    }

    fn opens_after(&self, now_ns: u64) -> Option<u64> {
        if self.open_date.is_some() || self.config.opening != DayOpening::Automatic {
            return None;
        }
        let dates = day::dates_from(day::day_at(&self.config, now_ns)?.date);
        let mut days = dates
            .take(SEARCHED_DATES)
            .filter(|date| *date > self.last_date && day::is_trading_day(&self.config, *date))
            .filter_map(|date| day::venue_day(&self.config, date));
        days.find(|day| now_ns < day.ends_ns)
            .map(|day| day.opens_ns.max(now_ns))
    }

    /// The records that are due at `now_ns`: a close, then possibly an opening.
    pub fn due(&mut self, now_ns: u64) -> Vec<Vec<u8>> {
        self.due_with(now_ns, &[])
    }

    /// Returns the records that are due at a start. They were due while the venue was down.
    pub fn due_at_start(&mut self, now_ns: u64) -> Vec<Vec<u8>> {
        match self.config.after_outage {
            AfterOutage::Halt => self.due_with(now_ns, &[(PartTag::AFTER_OUTAGE, vec![1])]),
            AfterOutage::Trade => self.due(now_ns),
        }
    }

    fn due_with(&mut self, now_ns: u64, parts: &[(PartTag, Vec<u8>)]) -> Vec<Vec<u8>> {
        let mut records = Vec::new();
        while let Some(due) = self.next(now_ns) {
            match due {
                Due::Close(identity) => {
                    self.note_closed();
                    records.push(record(&DayClose { _reserved: 0 }, parts, &identity));
                }
                Due::Open(day) => {
                    self.note_opened(day.date);
                    records.extend(self.opening(&day, parts, IDENTITY));
                }
            }
        }
        records
    }

    /// Returns whether something is known to be due by then.
    pub fn is_due_by(&self, then_ns: u64) -> bool {
        self.next(then_ns).is_some()
    }

    /// Compares dates, because the open day does not depend on the time zone in which it was opened.
    fn next(&self, now_ns: u64) -> Option<Due> {
        let automatic = self.config.opening == DayOpening::Automatic;
        if self.open_date.is_none() {
            let day = day::day_at(&self.config, now_ns)?;
            let is_due = day.opens_ns <= now_ns && now_ns < day.ends_ns;
            let is_new = day.date > self.last_date;
            let opens =
                automatic && is_due && is_new && day::is_trading_day(&self.config, day.date);
            return opens.then_some(Due::Open(day));
        }
        let announced = self.announced.as_ref();
        if let Some(close) = announced.filter(|close| now_ns >= close.at_ns) {
            return Some(Due::Close(close.identity.clone()));
        }
        let is_over = self.end_ns().is_some_and(|at| now_ns >= at);
        is_over.then(|| Due::Close(IDENTITY.to_owned()))
    }

    /// Returns whether the day of this date is over by the calendar.
    pub fn is_over(&self, date: u32, now_ns: u64) -> bool {
        self.calendar_end_of(date).is_some_and(|at| now_ns >= at)
    }

    /// The records that open a day. Its times come first, because schedules begin with the opening.
    pub fn opening(
        &self,
        day: &VenueDay,
        parts: &[(PartTag, Vec<u8>)],
        identity: &str,
    ) -> [Vec<u8>; 2] {
        let parts = [day::random_seed(&self.platform), parts.to_vec()].concat();
        [
            record(&day.times, &[], identity),
            record(&day::day_open(day), &parts, identity),
        ]
    }

    fn calendar_end_of(&self, date: u32) -> Option<u64> {
        let day = day::venue_day(&self.config, date)?;
        match self.config.opening {
            DayOpening::Automatic => Some(day.ends_ns),
            DayOpening::Operator => day.close_ns,
        }
    }
}

#[cfg(test)]
mod tests {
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
        let mut s =
            schedule("open_at = \"08:00\"\nclose_at = \"17:00\"\nclosed_weekdays = [\"sunday\"]");
        assert_eq!(s.opens_after(MIDNIGHT + HOUR), Some(MIDNIGHT + 8 * HOUR));
        assert_eq!(kinds(&mut s, MIDNIGHT + 9 * HOUR), OPEN);
        assert_eq!(s.opens_after(MIDNIGHT + 10 * HOUR), None, "a day is open");
        assert_eq!(kinds(&mut s, MIDNIGHT + 17 * HOUR), [Kind::DAY_CLOSE]);
        let monday = MIDNIGHT + 2 * 24 * HOUR + 8 * HOUR;
        assert_eq!(s.opens_after(MIDNIGHT + 18 * HOUR), Some(monday));
        assert_eq!(
            schedule("opening = \"operator\"").opens_after(MIDNIGHT),
            None
        );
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

    /// Regression: clocks went back and the operator corrected the offset. The schedule compared midnights and found that of
    /// the open day an hour too early. It closed the day in the middle of trading, and opened none until the next date.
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
        let mut s = schedule(
            "closed_weekdays = [\"saturday\", \"sunday\"]\nholidays = [\"2026-11-23\"]\nclose_at = \"17:00\"",
        );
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
        let mut restarted = Schedule::new(
            config(half),
            s.open_date,
            s.last_date,
            ThisMachine::shared(),
        );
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
}
