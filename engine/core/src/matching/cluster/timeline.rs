//! Starts a new timeline after a recovery that may have lost acknowledged records (docs/decisions/0054).
//!
//! **Invariant:** between the fork and this record nothing is sent and no number is assigned.
//! Orders, positions, trading states and user reference numbers do not change.
//!
//! Expired and cancelled orders that await their removal are published and restated too, so that their Canceled and
//! their deletion from the book refer to orders that the new streams know.

use crate::matching::reports::outbox::Outbox;
use crate::state::machine::StateMachine;
use lockstep_record::command::ArchivedStartTimeline;
use lockstep_record::event::{Control, EventSink, Refusal};
use lockstep_record::session_name::TIMELINE_MAX;
use lockstep_record::{FIRST_NUMBER_MAX, Record, ResumeRefusal, SessionId, SessionName, Term};

impl StateMachine {
    /// Starts the timeline. The term has just begun, so no session is connected.
    pub(crate) fn start_timeline<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedStartTimeline,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let first_reference = body.first_reference.to_native();
        let first_match = body.first_match.to_native();
        let mut timeline = body.timeline.to_native();
        if !(1..=TIMELINE_MAX).contains(&timeline) || first_reference.max(first_match) > FIRST_NUMBER_MAX {
            return Err(Refusal::Value);
        }
        if timeline == self.day.timeline {
            timeline = timeline % TIMELINE_MAX + 1;
        }
        let base = self.partition_base();
        self.last.reference = last_before(base | first_reference, self.last.reference, timeline);
        let last_match = last_before(base | first_match, self.last.match_number, timeline);
        self.last.match_number = self.risk.trades.align(self.last.match_number, last_match);
        self.sessions.void_tokens(ResumeRefusal::TimelineChanged);
        let day = &mut self.day;
        (day.timeline, day.forked_from) = (timeline, day.session_name);
        if day.open {
            day.session_name = SessionName::following(&day.session_name, day.date, timeline);
            out.control(&Control::DayOpened { date: day.date, midnight: day.midnight, session_name: day.session_name });
            self.publish_books(out);
            self.publish_opened(out);
            self.sessions.begin_streams();
            for id in 1..self.sessions.id_end() {
                self.report_session_terms(SessionId(id), out);
            }
            self.carry_orders(out);
        }
        Ok(())
    }

    /// Records that the timeline began in `term` or earlier. Call it when a timeline starts, and when the feature
    /// `corrections_0_4` is activated: a node that has started from a snapshot then knows no earlier term, and all
    /// nodes must store the same one.
    pub(crate) fn set_timeline_term(&mut self, term: Term) {
        if self.features.stores_timeline_term() && self.day.timeline != 0 {
            self.timeline_term = term;
        }
    }
}

/// The number that precedes the first one of a new timeline. `first` comes from the wall clock. If
/// the log is already past it, the clock was wrong at some point, and a wide random gap is used
/// instead.
fn last_before(first: u64, last: u64, timeline: u32) -> u64 {
    if first > last.saturating_add(1) { first - 1 } else { last.saturating_add((1 << 32) + (u64::from(timeline) << 8)) }
}
