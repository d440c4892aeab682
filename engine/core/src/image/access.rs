//! Optional parts of the image: the calendar, and a session's password hash.

use super::walk::Walk;
use crate::state::calendar::{Bytes, Calendar};
use crate::state::credential::{PASSWORD_HASH_MAX, PasswordHash};
use lockstep_record::Sequence;
use lockstep_record::command::SetCalendar;

pub(super) fn walk_calendar(walk: &mut impl Walk, calendar: &mut Calendar) {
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

/// The password is empty if the record `sequence` has removed it.
pub(super) fn walk_credential(walk: &mut impl Walk, sequence: &mut Sequence, password: &mut PasswordHash) {
    let PasswordHash { length, bytes } = password;
    walk.u64(&mut sequence.0);
    walk.u8(length);
    if usize::from(*length) > PASSWORD_HASH_MAX {
        walk.refuse("a password hash is too long");
        *length = 0;
    }
    let text = &mut bytes[..usize::from(*length)];
    walk.bytes(text);
    if *sequence == Sequence(0) || !text.iter().all(u8::is_ascii_graphic) {
        walk.refuse("a credential is invalid");
    }
}
