//! Opens, rolls and closes trading days by the calendar, and closes a day when an operator has requested it.

use lockstep_config::definition::record;
use lockstep_config::venue_day::{self, VenueDay};
use lockstep_config::{AfterOutage, DayConfig, DayOpening};
use lockstep_record::PartTag;
use lockstep_record::command::DayClose;
use lockstep_runtime::platform::SharedPlatform;

/// The identity in records that follow from the calendar.
pub(crate) const IDENTITY: &str = "schedule";
/// The identity in a close that an operator announced in an earlier record.
const ANNOUNCED_BEFORE: &str = "schedule: announced before";
/// Unless the venue stops, a close that is due is in the log much sooner than this.
const CLOSE_DELAY_NS: u64 = 10_000_000_000;

/// A calendar without a trading day for longer than this is a mistake.
const SEARCHED_DATES: usize = 400;

/// Why a day of the requested date must not open.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum DateError {
    #[error(
        "date {date} is more than one day ahead of the calendar: the latest is {latest}. Day orders and daily limits \
         would last until it ends. In a test venue, add --far-ahead"
    )]
    FarAhead { date: u32, latest: u32 },
}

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
    /// A roll was due, and the state has not been read since.
    has_unconfirmed_roll: bool,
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
    Roll(VenueDay),
    /// Holds the identity that closes the day.
    Close(String),
}

impl Schedule {
    pub fn new(config: DayConfig, open_date: Option<u32>, last_date: u32, platform: SharedPlatform) -> Self {
        Self { config, open_date, last_date, announced: None, left_open: None, has_unconfirmed_roll: false, platform }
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
        // A roll is never put off, so it depends only on the date in the state and is the same on every leader.
        if self.config.never_closes() || self.calendar_end_ns().is_none_or(|end| end > now_ns) {
            return;
        }
        let is_automatic = self.config.opening == DayOpening::Automatic;
        let next = || venue_day::next_break_ns(&self.config, now_ns).filter(|_| is_automatic);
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

    /// When the open day rolls. `None` if the venue has opening hours.
    pub fn rolls_at_ns(&self) -> Option<u64> {
        self.calendar_end_ns().filter(|_| self.config.never_closes())
    }

    /// Whether a roll was due since the last [`Self::note_state`].
    pub fn has_unconfirmed_roll(&self) -> bool {
        self.has_unconfirmed_roll
    }

    /// Adopts the day of the state. If a roll has not taken effect, it is due again; the state machine refuses a
    /// duplicate.
    pub fn note_state(&mut self, is_open: bool, date: u32) {
        self.open_date = is_open.then_some(date);
        self.last_date = date;
        self.has_unconfirmed_roll = false;
    }

    /// The schedule for the day of the state. Only the leader's own schedule follows the day.
    pub fn for_state(&self, is_open: bool, date: u32) -> Self {
        let open_date = is_open.then_some(date);
        if (self.open_date, self.last_date) == (open_date, date) {
            return self.clone();
        }
        let mut schedule = Self::new(self.config.clone(), open_date, date, self.platform.clone());
        schedule.resume(self.platform.wall_ns());
        schedule
    }

    /// Records that the operator has opened a day, or rolled to it.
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
        self.has_unconfirmed_roll = false;
    }

    /// Closes the open day at `at_ns`, unless that is cancelled before.
    pub fn announce_close(&mut self, at_ns: u64, identity: &str) {
        self.announced = Some(AnnouncedClose { at_ns, identity: identity.to_owned() });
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
        let day = venue_day::venue_day(&self.config, self.open_date?);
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
        let dates = venue_day::dates_from(venue_day::day_at(&self.config, now_ns)?.date);
        let mut days = dates
            .take(SEARCHED_DATES)
            .filter(|date| *date > self.last_date && venue_day::is_trading_day(&self.config, *date))
            .filter_map(|date| venue_day::venue_day(&self.config, date));
        days.find(|day| now_ns < day.ends_ns).map(|day| day.opens_ns.max(now_ns))
    }

    /// The records that are due at `now_ns`: a roll, or a close and possibly an opening.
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
                Due::Roll(day) => {
                    self.note_opened(day.date);
                    self.has_unconfirmed_roll = true;
                    records.push(self.roll(&day, parts, IDENTITY));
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
            let day = venue_day::day_at(&self.config, now_ns)?;
            let is_due = day.opens_ns <= now_ns && now_ns < day.ends_ns;
            let is_new = day.date > self.last_date;
            let opens = automatic && is_due && is_new && venue_day::is_trading_day(&self.config, day.date);
            return opens.then_some(Due::Open(day));
        }
        let announced = self.announced.as_ref();
        if let Some(close) = announced.filter(|close| now_ns >= close.at_ns) {
            return Some(Due::Close(close.identity.clone()));
        }
        if self.config.never_closes() {
            // After an outage of several days, one roll leads to the current date.
            let day = venue_day::day_at(&self.config, now_ns)?;
            return (day.date > self.last_date).then_some(Due::Roll(day));
        }
        let is_over = self.end_ns().is_some_and(|at| now_ns >= at);
        is_over.then(|| Due::Close(IDENTITY.to_owned()))
    }

    /// Returns whether the day of this date is over by the calendar.
    pub fn is_over(&self, date: u32, now_ns: u64) -> bool {
        self.calendar_end_of(date).is_some_and(|at| now_ns >= at)
    }

    /// In a venue that never closes, refuses a date more than one day after the calendar's. Such a day would last for
    /// days without a roll, and its ITCH timestamps could wrap.
    pub fn check_not_far_ahead(&self, date: u32, now_ns: u64) -> Result<(), DateError> {
        let today = venue_day::day_at(&self.config, now_ns).filter(|_| self.config.never_closes());
        match today.and_then(|today| venue_day::dates_from(today.date).nth(1)) {
            Some(latest) if date > latest => Err(DateError::FarAhead { date, latest }),
            _ => Ok(()),
        }
    }

    /// The records that open a day. Its times come first, because schedules begin with the opening.
    pub fn opening(&self, day: &VenueDay, parts: &[(PartTag, Vec<u8>)], identity: &str) -> [Vec<u8>; 2] {
        let parts = [venue_day::random_seed(&self.platform), parts.to_vec()].concat();
        [day.times_record(identity), record(&venue_day::day_open(day), &parts, identity)]
    }

    /// The record that rolls the open day to `day`.
    pub fn roll(&self, day: &VenueDay, parts: &[(PartTag, Vec<u8>)], identity: &str) -> Vec<u8> {
        let parts = [venue_day::random_seed(&self.platform), day.time_parts(), parts.to_vec()].concat();
        record(&venue_day::day_roll(day), &parts, identity)
    }

    fn calendar_end_of(&self, date: u32) -> Option<u64> {
        let day = venue_day::venue_day(&self.config, date)?;
        match self.config.opening {
            DayOpening::Automatic => Some(day.ends_ns),
            DayOpening::Operator if self.config.never_closes() => Some(day.ends_ns),
            DayOpening::Operator => day.close_ns,
        }
    }
}

#[cfg(test)]
mod tests;
