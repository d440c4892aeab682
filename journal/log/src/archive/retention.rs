//! Retention policy: decides from the intact snapshots which files may be removed from a journal
//! directory. It does no I/O.

use crate::snapshot::SnapshotInfo;

/// Snapshots to retain beyond those that recovery needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Retention {
    /// The number of newest snapshots to keep; 0 counts as 1.
    pub keep: u32,
    /// Snapshots younger than this are kept, in ns of log time.
    pub keep_ns: u64,
}

/// The files that may be removed.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct TrimPlan {
    /// Indices of snapshots, ascending.
    pub snapshots: Vec<u64>,
    /// All segments below this number.
    pub segments_before: u64,
}

/// Returns the files that may be removed. `snapshots` are the intact ones, ascending by index;
/// damaged ones neither count as retained nor are removed. `now_ns` is in ns since the Unix epoch.
/// `floor` is the [replay floor](crate::snapshot::floor). The snapshots with the indices `pinned` stay in any case.
pub fn plan(
    snapshots: &[SnapshotInfo],
    floor: u64,
    pinned: &[u64],
    retention: Retention,
    now_ns: u64,
    segment_data_length: u64,
) -> TrimPlan {
    let Some(newest) = snapshots.last() else {
        return TrimPlan::default();
    };
    // The streams of an open day are rebuilt by a replay, which must start before the day opened or rolled.
    let opened = newest.stream_index;
    let before_day = |info: &&SnapshotInfo| info.tail.index < opened;
    let before_day = snapshots.iter().rev().find(before_day);
    // If no replay may start before the day, one starts at the floor, whose stream files are on the disk.
    let needs_floor = before_day.is_none_or(|info| info.tail.index < floor);
    let keep = (retention.keep.max(1) as usize).min(snapshots.len());
    let first_by_count = snapshots.len() - keep;
    let is_kept = |(at, info): &(usize, &SnapshotInfo)| {
        let age_ns = now_ns.saturating_sub(info.tail.timestamp);
        let is_recent = *at >= first_by_count || age_ns < retention.keep_ns;
        let precedes_day = before_day.is_some_and(|needed| needed.tail.index == info.tail.index);
        let is_needed_floor = needs_floor && info.tail.index == floor;
        is_recent || precedes_day || is_needed_floor || pinned.contains(&info.tail.index)
    };
    let (kept, gone): (Vec<_>, Vec<_>) = snapshots.iter().enumerate().partition(is_kept);
    let needs_begin = opened != 0 && before_day.is_none();
    let oldest = kept.iter().map(|(_, info)| info.tail.position).min();
    TrimPlan {
        snapshots: gone.iter().map(|(_, info)| info.tail.index).collect(),
        segments_before: match oldest {
            Some(position) if !needs_begin => position.segment(segment_data_length),
            _ => 0,
        },
    }
}

/// The newest of the archived `snapshots` (ascending by index) before which the archive may be deleted. At least
/// `keep_days` later trading days have a snapshot, and the log after it spans as many times 24 hours. So neither a
/// clock step nor a day that is reopened many times shortens the retention.
pub fn expiry_point(snapshots: &[SnapshotInfo], keep_days: u32) -> Option<&SnapshotInfo> {
    const DAY_NS: u64 = 86_400_000_000_000;
    let keep_ns = u64::from(keep_days).saturating_mul(DAY_NS);
    let until_ns = snapshots.last()?.tail.timestamp.checked_sub(keep_ns)?;
    let days = snapshots.chunk_by(|a, b| a.stream_index == b.stream_index);
    let older = days.rev().skip(keep_days.max(1) as usize);
    let mut older = older.flat_map(|day| day.iter().rev());
    older.find(|info| info.tail.timestamp <= until_ns)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Checksum, ClusterId, LogPosition, LogTail, TimelineId};

    const LENGTH: u64 = 8192;

    /// A snapshot after batch `index`, which ends in the middle of segment `index`, taken at second
    /// `index`.
    fn info(index: u64, stream_index: u64) -> SnapshotInfo {
        SnapshotInfo {
            cluster_id: ClusterId([1; 16]),
            timeline_id: TimelineId([3; 16]),
            tail: LogTail {
                position: LogPosition(index * LENGTH + 4096),
                index,
                term: 1,
                next_sequence: index,
                timestamp: index * 1_000_000_000,
                header_checksum: Checksum([9; 16]),
            },
            digest: 0,
            feature_set_version: 0,
            image_version: 2,
            state_hash: [0; 32],
            stream_index,
        }
    }

    fn check(snapshots: &[(u64, u64)], keep: u32, keep_s: u64, gone: &[u64], before: u64) {
        let snapshots: Vec<_> = snapshots.iter().map(|(i, s)| info(*i, *s)).collect();
        let retention = Retention { keep, keep_ns: keep_s * 1_000_000_000 };
        let plan = plan(&snapshots, 0, &[], retention, 100 * 1_000_000_000, LENGTH);
        let wanted = TrimPlan { snapshots: gone.to_vec(), segments_before: before };
        assert_eq!(plan, wanted, "{snapshots:?}");
    }

    #[test]
    fn an_archive_expires_only_by_both_trading_days_and_log_time() {
        const DAY: u64 = 86_400;
        let point = |snapshots: &[(u64, u64)], keep_days| {
            let snapshots: Vec<_> = snapshots.iter().map(|(i, s)| info(*i, *s)).collect();
            expiry_point(&snapshots, keep_days).map(|info| info.tail.index)
        };
        let daily = [1, 2, 3, 4].map(|day| (day * DAY, day));
        assert_eq!(point(&daily, 2), Some(2 * DAY));
        assert_eq!(point(&daily, 4), None);
        // The clock stepped ten years ahead.
        assert_eq!(point(&[daily[0], daily[1], (3650 * DAY, 3)], 2), Some(DAY));
        // One date was opened four times.
        assert_eq!(point(&[1, 2, 3, 4].map(|n| (9 * DAY + n, n)), 2), None);
    }

    #[test]
    fn the_snapshot_of_the_floor_stays_until_a_later_one_precedes_the_day() {
        let gone = |snapshots: &[(u64, u64)]| {
            let snapshots: Vec<_> = snapshots.iter().map(|(i, s)| info(*i, *s)).collect();
            plan(&snapshots, 20, &[], Retention { keep: 1, keep_ns: 0 }, 0, LENGTH).snapshots
        };
        assert_eq!(gone(&[(10, 0), (20, 15), (25, 15), (30, 15)]), [25]);
        assert_eq!(gone(&[(10, 0), (20, 15), (25, 15), (30, 28)]), [10, 20]);
    }

    #[test]
    fn retention_policy() {
        check(&[], 2, 0, &[], 0);
        // No day is open, so only count and age matter.
        check(&[(10, 0), (20, 0), (30, 0)], 2, 0, &[10], 20);
        check(&[(10, 0), (20, 0), (30, 0)], 0, 0, &[10, 20], 30);
        check(&[(10, 0), (20, 0), (30, 0)], 9, 0, &[], 10);
        check(&[(10, 0), (20, 0), (30, 0)], 1, 85, &[10], 20);
        // The day opened at batch 15. The snapshot before it is needed for the day's streams.
        check(&[(5, 0), (10, 0), (20, 15), (30, 15)], 1, 0, &[5, 20], 10);
        // Without such a snapshot, the whole log is needed.
        check(&[(20, 15), (30, 15)], 1, 0, &[20], 0);
        // A snapshot of the previous day qualifies. One taken after the batch that opened the day
        // does not.
        check(&[(10, 2), (15, 15), (30, 15)], 1, 0, &[15], 10);
    }
}
