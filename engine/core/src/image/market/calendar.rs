//! The trading calendar, if the venue has one.

use crate::image::walk::Walk;
use crate::state::market::calendar::{Bytes, Calendar};
use lockstep_record::command::SetCalendar;

pub(crate) fn walk_calendar(walk: &mut impl Walk, calendar: &mut Calendar) {
    let Calendar {
        body: SetCalendar { open_at_ms, close_at_ms, opening, after_outage, closed_weekdays, _reserved: _ },
        sequence,
        time_zone,
        holidays,
        half_days,
    } = calendar;
    walk.u64(&mut sequence.0);
    walk.u32(open_at_ms);
    walk.u32(close_at_ms);
    walk.u8(opening);
    walk.u8(after_outage);
    walk.u8(closed_weekdays);
    walk_bytes(walk, time_zone);
    walk_bytes(walk, holidays);
    walk_bytes(walk, half_days);
    if !calendar.is_set() || !calendar.is_legal() {
        walk.refuse("the calendar is invalid");
    }
}

fn walk_bytes<const N: usize>(walk: &mut impl Walk, value: &mut Bytes<N>) {
    let Bytes { length, bytes } = value;
    walk.u16(length);
    if usize::from(*length) > N {
        walk.refuse("a part of the calendar is too long");
        *length = 0;
    }
    walk.bytes(&mut bytes[..usize::from(*length)]);
}
