//! Trading day commands: open, roll, reopen, and close now or after a delay.

use crate::admin::context::CommandContext;
use crate::admin::records::{kind_of, malformed};
use crate::admin::views;
use crate::schedule::{self, Schedule};
use lockstep_admin_api::protocol::{Applied, CloseDayIn, CommandResult, OpenDay, Problem, ProblemCode, RecordOutcome};
use lockstep_config::DayConfig;
use lockstep_config::definition::record;
use lockstep_config::venue_day::{self, VenueDay};
use lockstep_core::inspect::TradingState;
use lockstep_record::command::{DayClose, Handover};
use lockstep_record::{Kind, SessionName};

/// One hour. A later close belongs in the calendar.
const CLOSE_DELAY_MS_MAX: u64 = 3_600_000;

impl CommandContext {
    /// Opens the day that is due now, or the day of a given date. If a day is open in a venue that never closes, it
    /// rolls to that date.
    pub(crate) async fn open_day(&mut self, open: &OpenDay, identity: &str) -> Result<CommandResult, Problem> {
        let date = open.date;
        let now_ns = self.venue_now_ns();
        let day = match date {
            None => venue_day::day_at(self.schedule.calendar(), now_ns),
            Some(date) => venue_day::day_opened_at(self.schedule.calendar(), date, now_ns),
        };
        let day = day.ok_or_else(|| match date {
            None => malformed("the clock is out of range"),
            Some(date) => malformed(format!("{date} is not a valid date (YYYYMMDD)")),
        })?;
        if !open.far_ahead {
            let checked = self.schedule.check_not_far_ahead(day.date, now_ns);
            checked.map_err(|why| Problem::new(ProblemCode::Refused, why.to_string()))?;
        }
        let last = views::last_day(&self.queries).await?;
        if last.open && self.schedule.calendar().never_closes() {
            let next = venue_day::dates_from(last.date).nth(1).unwrap_or_default();
            // The date makes a repeated command harmless, and a mistyped one would put off all rolls until then.
            if date != Some(next) {
                return Err(Problem::new(
                    ProblemCode::Refused,
                    format!(
                        "day {} is open and the venue never closes: to roll to the next day now, which expires all day orders, \
                     use `open-day --date {next}`",
                        last.date
                    ),
                ));
            }
            self.renew_suspension().await?;
            let roll = self.schedule.roll(&day, &[], identity);
            let (records, takes_effect) = self.change_day(&[roll], identity).await;
            let mut result = CommandResult::from(records);
            if takes_effect {
                self.schedule.note_opened(day.date);
                let at = venue_day::clock_text(self.schedule.calendar(), day.ends_ns);
                result.notes.push(format!("the next roll is at {at}, when day {next} ends"));
            }
            return Ok(result);
        }
        self.put_opening(&day, false, identity).await
    }

    /// Applies records of which the last one opens, rolls or closes the day. Also returns whether that one is expected
    /// to take effect: it was applied, or it was sent and has no result yet. It then takes effect unless the term ends,
    /// and the next term reads the day from the state.
    async fn change_day(&mut self, records: &[Vec<u8>], identity: &str) -> (Vec<Applied>, bool) {
        // If the ring is full, a record is never sent.
        let all_sent = self.submitter.sent_count() + records.len() as u64;
        let records = self.apply(records, identity).await;
        let takes_effect = match records.last().map(|record| record.outcome) {
            Some(RecordOutcome::Applied) => true,
            Some(RecordOutcome::Unknown) => self.submitter.sent_count() == all_sent,
            _ => false,
        };
        (records, takes_effect)
    }

    /// Sends the records that the schedule requires, without waiting.
    pub fn push_due(&mut self, due: &[Vec<u8>]) {
        match due {
            // A roll is always due alone. `confirm_roll` needs its result.
            [roll] if kind_of(roll) == Kind::DAY_ROLL => self.submitter.push_numbered(roll, schedule::IDENTITY),
            _ => self.submitter.push(due),
        }
    }

    /// Compares the schedule with the state once a roll has its result. A clock step can put the new day's midnight
    /// after the record's timestamp. The record is then refused, and must be due again.
    pub async fn confirm_roll(&mut self) {
        if self.schedule.has_unconfirmed_roll()
            && self.submitter.has_all_results()
            && let Ok(day) = views::last_day(&self.queries).await
        {
            self.schedule.note_state(day.open, day.date);
        }
    }

    /// Reopens the last date under a new session name: the first session's stream has ended, and
    /// its sequence numbers must not be reused.
    pub(crate) async fn reopen_day(&mut self, identity: &str) -> Result<CommandResult, Problem> {
        let last = views::last_day(&self.queries).await?;
        let now_ns = self.venue_now_ns();
        let day = venue_day::day_opened_at(self.schedule.calendar(), last.date, now_ns);
        let day = day.ok_or_else(|| views::not_found("no trading day has been opened yet"))?;
        self.put_opening(&day, true, identity).await
    }

    async fn put_opening(
        &mut self,
        day: &VenueDay,
        is_reopening: bool,
        identity: &str,
    ) -> Result<CommandResult, Problem> {
        let last = views::last_day(&self.queries).await?;
        let mut open = venue_day::day_open(day);
        if last.timeline != 0 && (is_reopening || day.date > last.date) {
            // The state machine derives this name itself, but the operator is shown the record.
            open.session_name = SessionName::following(&last.session_name, day.date, last.timeline);
        } else if is_reopening {
            open.session_name = venue_day::next_session_name(last.date, &last.session_name)
                .ok_or_else(|| malformed("the day has been reopened too many times"))?;
        } else if day.date == last.date {
            // After a roll the date's own name is unused, and the state machine would take it for a reopening.
            open.session_name = last.session_name;
        }
        if !last.open && self.schedule.is_over(day.date, self.venue_now_ns()) {
            return Err(views::not_found(format!(
                "day {} has ended according to the calendar and would close again immediately: set a later \
                 day.close_at in a file, run `lockstep admin apply`, then repeat this command",
                day.date
            )));
        }
        self.renew_suspension().await?;
        let records = [day.times_record(identity), record(&open, &venue_day::random_seed(&self.platform), identity)];
        // The times of a day that is not going to open must not take effect. The log still records the refusal.
        let is_refused = last.open || (!is_reopening && day.date <= last.date);
        let records = &records[usize::from(is_refused)..];
        let (mut records, takes_effect) = self.change_day(records, identity).await;
        if takes_effect && !is_refused {
            self.schedule.note_opened(day.date);
        }
        // The last record is the one that opens the day.
        let outcome = records.last().map(|record| record.outcome);
        if outcome != Some(RecordOutcome::Applied) {
            let why = if last.open {
                format!("a day is open ({}); close it first", last.date)
            } else if day.date <= last.date {
                format!("the date is not after the last day's ({0}); use reopen-day to reopen {0}", last.date)
            } else {
                return Ok(records.into());
            };
            let refused = records.iter_mut().filter(|r| r.outcome == RecordOutcome::Refused);
            refused.for_each(|record| record.reason = Some(why.clone()));
            return Ok(records.into());
        }
        Ok(CommandResult {
            records,
            closes_at: Some(self.schedule.closes_at_ns().unwrap_or(0)),
            ..CommandResult::default()
        })
    }

    /// The schedule with another calendar, and the effect of the change on the open day.
    pub(super) async fn with_calendar(&mut self, wanted: &DayConfig) -> Result<(Schedule, Vec<String>), Problem> {
        let mut after = self.schedule.clone();
        after.set_config(wanted.clone(), self.venue_now_ns());
        let day = views::last_day(&self.queries).await?;
        if self.schedule.calendar() == wanted || !day.open {
            return Ok((after, Vec::new()));
        }
        let at = |at_ns: Option<u64>| match at_ns {
            Some(at_ns) => format!("at {}", venue_day::clock_text(wanted, at_ns)),
            None => "when an operator closes it".to_owned(),
        };
        let date = day.date;
        let before = self.schedule.end_ns();
        let ends = after.end_ns();
        let note = if let Some(rolls_ns) = after.rolls_at_ns() {
            let when = if rolls_ns <= self.venue_now_ns() { "at once".to_owned() } else { at(Some(rolls_ns)) };
            format!("the open day {date} does not close: it rolls {when}, and its day orders expire then")
        } else if after.is_left_open() {
            let orders = views::open_order_count(&self.queries).await?;
            format!(
                "the new closing time is not applied today: according to the file, the open day {date} ended {}, so \
                 it would close now, with {orders} open orders. It ends {}; use close-day to close it now",
                at(after.calendar_end_ns()),
                at(ends)
            )
        } else if before != ends {
            format!("the open day {date} ends {} instead of {}", at(ends), at(before))
        } else {
            return Ok((after, Vec::new()));
        };
        Ok((after, vec![note]))
    }

    pub(crate) async fn close_day(&mut self, identity: &str) -> Result<CommandResult, Problem> {
        let record = record(&DayClose { _reserved: 0 }, &[], identity);
        let (records, takes_effect) = self.change_day(&[record], identity).await;
        if takes_effect {
            self.schedule.note_closed();
        }
        if records.last().map(|record| record.outcome) == Some(RecordOutcome::Applied) {
            let date = views::last_day(&self.queries).await.map_or(0, |day| day.date);
            tracing::warn!("{date} will not reopen automatically; use reopen-day");
        }
        Ok(records.into())
    }

    /// Announces a close, which [`Self::keep_day`] can cancel. The announcement is logged, so it
    /// survives a restart and a leader change.
    pub(crate) async fn close_day_in(
        &mut self,
        request: &CloseDayIn,
        identity: &str,
    ) -> Result<CommandResult, Problem> {
        if request.delay_ms > CLOSE_DELAY_MS_MAX {
            return Err(malformed(format!(
                "close_day_in: {} ms: at most an hour is allowed; for a later close, set day.half_days with `lockstep admin apply`",
                request.delay_ms
            )));
        }
        if !views::last_day(&self.queries).await?.open {
            return Err(views::not_found("no day is open"));
        }
        let at_ns = self.venue_now_ns() + request.delay_ms * 1_000_000;
        let records = self.apply(&[handover_record(at_ns, identity)], identity).await;
        if records.iter().any(|r| r.outcome == RecordOutcome::Refused) {
            return Ok(records.into());
        }
        self.schedule.announce_close(at_ns, identity);
        tracing::warn!(delay_ms = request.delay_ms, identity, "close of the trading day announced");
        Ok(self.announced(records))
    }

    pub(crate) async fn keep_day(&mut self, identity: &str) -> Result<CommandResult, Problem> {
        if !self.schedule.keep_open() {
            return Err(views::not_found("no close was announced"));
        }
        let records = self.apply(&[handover_record(0, identity)], identity).await;
        tracing::info!(identity, "announced close of the trading day cancelled");
        Ok(self.announced(records))
    }

    /// Logs once after startup what prevents trading: no open day, or halted instruments, as after
    /// an outage. Only an operator can end such a halt.
    pub async fn log_trading_blockers(&mut self) {
        if let Ok(day) = views::last_day(&self.queries).await
            && !day.open
        {
            let opens = match self.schedule.opens_at_ns() {
                Some(at_ns) => venue_day::clock_text(self.schedule.calendar(), at_ns),
                None => "when an operator opens it".to_owned(),
            };
            tracing::warn!(next = %opens, "no trading day is open: clients cannot log in");
        }
        if self.warn_if_suspended() {
            return;
        }
        let halted = views::instrument_ids(&self.queries, |it| it.state == TradingState::Halted);
        let halted = halted.await.unwrap_or_default();
        if !halted.is_empty() {
            let first = views::symbols(&self.queries, &halted[..halted.len().min(10)]).await;
            let first: Vec<_> = first.unwrap_or_default().into_values().collect();
            tracing::warn!(
                count = halted.len(),
                first = %first.join(" "),
                "instruments are halted: start an auction (`lockstep admin start-auction`) or resume them when participants have reconnected"
            );
        }
    }

    fn announced(&self, records: Vec<Applied>) -> CommandResult {
        CommandResult {
            records,
            closes_at: Some(self.schedule.closes_at_ns().unwrap_or(0)),
            ..CommandResult::default()
        }
    }
}

/// The record that persists an announced close; 0 = none.
pub(crate) fn handover_record(closes_at: u64, identity: &str) -> Vec<u8> {
    record(&Handover { closes_at }, &[], identity)
}
