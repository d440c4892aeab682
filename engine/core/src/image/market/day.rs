//! The trading day, with its times and its timeline.

use crate::image::cluster::leader_state::walk_leader_state;
use crate::image::walk::{Reader, Walk, Writer, walk_flags};
use crate::state::cluster::leader_state::LeaderState;
use crate::state::machine::StateMachine;
use crate::state::market::day::{ClockChange, Day, DayTimes};

/// Which optional parts the venue's section has. The flags share a byte with those of the day.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OptionalParts {
    pub has_members: bool,
    pub has_confirmation: bool,
    pub has_feature_only_orders: bool,
    pub has_calendar: bool,
}

impl StateMachine {
    pub(crate) fn write_clock_change(&self, writer: &mut Writer<'_>) {
        writer.bytes(&mut self.day.times.clock_change.to_bytes());
    }

    pub(crate) fn read_clock_change(&mut self, reader: &mut Reader<'_>) {
        let mut change = ClockChange::NONE.to_bytes();
        reader.bytes(&mut change);
        self.day.times.clock_change = ClockChange::from_bytes(change);
    }
}

pub(crate) fn walk_day(
    walk: &mut impl Walk,
    day: &mut Day,
    leader_state: &mut LeaderState,
    optional: &mut OptionalParts,
) {
    let Day { open, has_rolled, date, midnight, session_name, timeline, forked_from, times } = day;
    let mut has_timeline = *timeline != 0;
    let mut is_operated = *leader_state != LeaderState::default();
    let OptionalParts { has_members, has_confirmation, has_feature_only_orders, has_calendar } = optional;
    walk_flags(
        walk,
        [
            open,
            &mut is_operated,
            has_members,
            has_confirmation,
            has_feature_only_orders,
            &mut has_timeline,
            has_calendar,
        ],
    );
    walk.flag(has_rolled);
    walk.u32(date);
    walk.u64(midnight);
    walk.bytes(session_name);
    if has_timeline {
        walk_timeline(walk, timeline);
        walk.bytes(forked_from);
    }
    walk_day_times(walk, times);
    if is_operated {
        walk_leader_state(walk, leader_state);
    }
}

pub(crate) fn walk_timeline(walk: &mut impl Walk, timeline: &mut u32) {
    walk.u32(timeline);
    if !(1..=lockstep_record::session_name::TIMELINE_MAX).contains(timeline) {
        walk.refuse("a timeline is out of range");
    }
}

fn walk_day_times(walk: &mut impl Walk, times: &mut DayTimes) {
    let DayTimes {
        date,
        from,
        evening_from,
        evening_ms,
        early_ms,
        clock_change: _, // written by write_clock_change
    } = times;
    walk.u32(date);
    walk.u64(from);
    walk.u64(evening_from);
    walk.u32(evening_ms);
    walk.u32(early_ms);
    if !times.is_legal() {
        walk.refuse("a time of day is invalid");
    }
}
