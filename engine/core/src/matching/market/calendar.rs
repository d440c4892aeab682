//! Stores the trading calendar: see [`Calendar`].

use crate::matching::reports::outbox::Outbox;
use crate::state::machine::StateMachine;
use crate::state::market::calendar::{Bytes, Calendar};
use lockstep_record::command::{ArchivedSetCalendar, SetCalendar};
use lockstep_record::event::{EventSink, Refusal};
use lockstep_record::{Body, PartTag, Record};

impl StateMachine {
    /// Replaces the whole calendar. The open day keeps its times until a `SetDayTimes` changes them.
    pub(crate) fn set_calendar<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        body: &ArchivedSetCalendar,
        _: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        self.calendar = self.check_calendar(record, body)?;
        Ok(())
    }

    pub(crate) fn check_calendar(&self, record: &Record<'_>, body: &ArchivedSetCalendar) -> Result<Calendar, Refusal> {
        let part = |tag| record.parts().find(tag).map_or(&[][..], |part| part.value);
        let calendar = Calendar {
            body: SetCalendar { _reserved: [0; 5], ..SetCalendar::from_archived(body) },
            sequence: self.applied.sequence,
            time_zone: Bytes::new(part(PartTag::TIME_ZONE)).ok_or(Refusal::Value)?,
            holidays: Bytes::new(part(PartTag::HOLIDAYS)).ok_or(Refusal::Value)?,
            half_days: Bytes::new(part(PartTag::HALF_DAYS)).ok_or(Refusal::Value)?,
        };
        if !calendar.is_legal() {
            return Err(Refusal::Value);
        }
        Ok(calendar)
    }
}
