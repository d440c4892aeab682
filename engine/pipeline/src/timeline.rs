//! Builds the recovery record with which a leader starts a new timeline after possible data loss
//! (docs/decisions/0054).
//!
//! **Invariant:** its values come from the wall clock and from random numbers, never from the
//! recovered state. That state is the same for two restores of one backup, and has no trace of the
//! lost data.

use lockstep_admin_api::protocol::StatusView;
use lockstep_record::FIRST_NUMBER_MAX;
use lockstep_record::command::StartTimeline;
use lockstep_record::session_name::TIMELINE_MAX;
use lockstep_runtime::platform::Platform;

/// 2020-01-01 00:00 UTC.
const EPOCH_NS: u64 = 1_577_836_800_000_000_000;
/// A timeline starts its order references and match numbers at the time since [`EPOCH_NS`] in this unit: 15.6 million a
/// second, for 145 years. No earlier timeline has assigned numbers that fast, on average since its start, so all of
/// them are lower.
const NS_PER_NUMBER: u64 = 64;

/// The identity in the record.
pub const IDENTITY: &str = "recovery";

/// The record for a timeline that starts now.
pub fn start(platform: &dyn Platform) -> StartTimeline {
    let wall_ns = platform.wall_ns();
    // Without random numbers, the nanoseconds of the clock serve as well.
    let random = platform.random_id();
    let random = random.map_or(u128::from(wall_ns), u128::from_le_bytes);
    let first = (wall_ns.saturating_sub(EPOCH_NS) / NS_PER_NUMBER).min(FIRST_NUMBER_MAX);
    let timeline = 1 + (random % u128::from(TIMELINE_MAX)) as u32;
    tracing::warn!(
        timeline,
        "possible data loss: starting a new timeline. Clients get End of Session and a new session name; {}",
        StatusView::SUSPENDED
    );
    StartTimeline { first_reference: first, first_match: first, timeline, _reserved: 0 }
}
