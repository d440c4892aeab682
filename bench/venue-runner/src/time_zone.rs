//! Keeps the end of the trading day away from venues that run on the real clock.
//!
//! By default a day closes at midnight in the venue's time zone, which cancels all orders and ends all sessions.

use std::sync::LazyLock;
use std::time::{SystemTime, UNIX_EPOCH};

/// Returns a time zone in which it was between 12:00 and 13:00 at the first call. It never changes within a process,
/// so all nodes of a cluster, and a configuration that is written again, have the same calendar.
pub fn noon_zone() -> &'static str {
    static ZONE: LazyLock<String> =
        LazyLock::new(|| noon_zone_at(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()));
    &ZONE
}

fn noon_zone_at(unix_s: u64) -> String {
    // In the names of the time zone database, fixed offsets have the opposite sign, as in POSIX.
    let hours_west = (unix_s / 3600 % 24) as i64 - 12;
    format!("Etc/GMT{hours_west:+}")
}

#[cfg(test)]
mod tests {
    use super::noon_zone_at;
    use lockstep_config::DayConfig;
    use lockstep_config::venue_day::day_at;

    /// Regression: a test or a demo that began just before midnight UTC lost its orders and sessions at the close.
    #[test]
    fn the_day_ends_hours_after_any_start() {
        const SECOND_NS: u64 = 1_000_000_000;
        // 2026-01-02T00:00:00Z.
        const MIDNIGHT_S: u64 = 1_767_312_000;
        // The first and the last second of each hour, from 23:59:59.
        for now_s in (0..24).flat_map(|hour| [MIDNIGHT_S + hour * 3600 - 1, MIDNIGHT_S + hour * 3600]) {
            let config = DayConfig { time_zone: noon_zone_at(now_s).try_into().unwrap(), ..DayConfig::default() };
            let day = day_at(&config, now_s * SECOND_NS).unwrap();
            let left_s = day.ends_ns / SECOND_NS - now_s;
            assert!((11 * 3600..=12 * 3600).contains(&left_s), "{left_s} s are left at {now_s}");
        }
    }
}
