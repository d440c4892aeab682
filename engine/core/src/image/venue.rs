//! The venue-wide structures: log position, capacities, features, the day and counters.

use super::Walk;
use super::walk::walk_flags;
use crate::state::bounds::Bounds;
use crate::state::day::{Day, DayTimes};
use crate::state::digest::Digest;
use crate::state::features::Features;
use crate::state::handover::Handover;
use crate::state::machine::{Counters, Position};

pub(super) fn walk_position(walk: &mut impl Walk, position: &mut Position, digest: &mut Digest) {
    let Position { term, index, sequence, timestamp } = position;
    walk.u64(&mut term.0);
    walk.u64(&mut index.0);
    walk.u64(&mut sequence.0);
    walk.u64(&mut timestamp.0);
    walk.u64(&mut digest.0);
}

pub(super) fn walk_bounds(walk: &mut impl Walk, bounds: &mut Bounds) {
    let Bounds { open_orders_max, instruments_max, sessions_max, firms_max, price_levels_max } = bounds;
    walk.u32(open_orders_max);
    walk.u32(instruments_max);
    walk.u32(sessions_max);
    walk.u32(firms_max);
    walk.u32(price_levels_max);
}

pub(super) fn walk_features(walk: &mut impl Walk, features: &mut Features) {
    let Features {
        set_version,
        price_max,
        quantity_max,
        displays_max,
        scan_limit,
        sweep_first,
        sweep_slice,
        sweep_cancel_cost,
        sweeps_of_session_max,
        sweeps_max,
        post_only_reprice: _, // with the active features
        live_allocation: _,
        reduced_percent_min: _,
        reprice_ticks_max: _,
        professional_customers: _,
        attribution: _,
        work_max: _,
        rules: _,
        order_rule: _,
        reject_reasons: _,
        market_status: _,
        funds: _,
        instrument_limits: _,
        live_prices: _,
        partition: _,
        corrections_0_3: _,
        rules_2: _,
        corrections_0_4: _,
        #[cfg(feature = "future")]
            orders_max: _,
        fast_quantity_max: _, // calculated
        fast_price_max: _,
    } = features;
    walk.u64(set_version);
    walk.u64(price_max);
    walk.u32(quantity_max);
    walk.u32(displays_max);
    walk.u32(scan_limit);
    walk.u32(sweep_first);
    walk.u32(sweep_slice);
    walk.u32(sweep_cancel_cost);
    walk.u32(sweeps_of_session_max);
    walk.u32(sweeps_max);
}

/// Which optional parts the venue's section has. The flags share a byte with those of the day.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OptionalParts {
    pub has_members: bool,
    pub has_confirmation: bool,
    pub has_feature_only_orders: bool,
    pub has_calendar: bool,
}

pub(super) fn walk_day(walk: &mut impl Walk, day: &mut Day, handover: &mut Handover, optional: &mut OptionalParts) {
    let Day { open, has_rolled, date, midnight, session_name, timeline, forked_from, times } = day;
    let mut has_timeline = *timeline != 0;
    let mut is_operated = *handover != Handover::default();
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
        walk_handover(walk, handover);
    }
}

pub(super) fn walk_timeline(walk: &mut impl Walk, timeline: &mut u32) {
    walk.u32(timeline);
    if !(1..=lockstep_record::session_name::TIMELINE_MAX).contains(timeline) {
        walk.refuse("a timeline is out of range");
    }
}

pub(super) fn walk_handover(walk: &mut impl Walk, handover: &mut Handover) {
    let Handover { term, until, closes_at } = handover;
    walk.u64(&mut term.0);
    walk.u64(&mut until.0);
    walk.u64(&mut closes_at.0);
    if *handover == Handover::default() {
        walk.refuse("a handover is empty");
    }
}

pub(super) fn walk_day_times(walk: &mut impl Walk, times: &mut DayTimes) {
    let DayTimes {
        date,
        from,
        evening_from,
        evening_ms,
        early_ms,
        clock_change: _, // written by write_corrections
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

pub(super) fn walk_last_numbers(walk: &mut impl Walk, last_reference: &mut u64, last_match: &mut u64) {
    walk.u64(last_reference);
    walk.u64(last_match);
}

pub(super) fn walk_counters(walk: &mut impl Walk, counters: &mut Counters) {
    let Counters { stale, refused, silent } = counters;
    walk.u64(stale);
    walk.u64(refused);
    walk.u64(silent);
}
