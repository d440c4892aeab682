//! Names, lists and prunes the stream directories of trading days.

use lockstep_config::StreamsConfig;
use lockstep_journal::BootId;
use lockstep_journal::storage::{Storage, StorageError};
use lockstep_journal::stream::{DayEnd, StreamDay};
use lockstep_record::SessionName;

/// The first of `days` that ended in this boot and is not synced yet. After a power loss it may have to be rebuilt from
/// the log.
pub fn awaits_seal<S: Storage>(root: &S, days: Vec<String>, boot_id: BootId) -> Result<Option<String>, StorageError> {
    for day in days {
        let end = match root.open_directory(&day) {
            Err(StorageError::NotFound { .. }) => None,
            opened => DayEnd::read(&opened?)?,
        };
        if end.is_some_and(|end| !end.is_sealed() && end.is_valid_in(boot_id)) {
            return Ok(Some(day));
        }
    }
    Ok(None)
}

/// Directory names of trading days ([`StreamDay`]), latest first. Other entries of `root` are
/// ignored.
pub fn days<S: Storage>(root: &S) -> Result<Vec<String>, StorageError> {
    let mut names = root.list()?;
    names.retain(|name| date_of(name).is_some());
    names.reverse();
    Ok(names)
}

pub(super) fn date_of(name: &str) -> Option<u32> {
    let day = StreamDay::parse(name)?;
    let opened = SessionName::parse(&day.session_name)?.date;
    Some(if day.is_rolled() { day.roll_date } else { opened })
}

/// Number of different dates among the names from [`days`].
pub fn date_count(days: &[String]) -> usize {
    days.chunk_by(|a, b| date_of(a) == date_of(b)).count()
}

/// Removes the directories of days before `current` that exceed the retention limits. Returns their
/// names.
pub fn prune<S: Storage>(root: &S, keep: &StreamsConfig, current: &str) -> Result<Vec<String>, StorageError> {
    let mut removed = Vec::new();
    let measure = |day: &str| match keep.keep_bytes {
        0 => 0,
        _ => day_bytes(root, day),
    };
    let mut bytes = measure(current);
    let before = days(root)?.into_iter().filter(|day| day.as_str() < current);
    let mut dates = 0;
    let mut last_date = date_of(current);
    for day in before {
        bytes += measure(&day);
        if date_of(&day) != last_date {
            dates += 1;
            last_date = date_of(&day);
        }
        let too_many = dates > keep.keep_days;
        let too_much = bytes > keep.keep_bytes;
        if too_many || too_much {
            root.remove_directory(&day)?;
            removed.push(day);
        }
    }
    Ok(removed)
}

/// Size of a day's files. Files that cannot be read do not count.
pub fn day_bytes<S: Storage>(root: &S, day: &str) -> u64 {
    let Ok(directory) = root.open_directory(day) else {
        return 0;
    };
    let names = directory.list().unwrap_or_default();
    let lengths = names.iter().filter_map(|name| directory.stat(name).ok());
    lengths.map(|info| info.length).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_journal::storage::MemoryStorage;

    fn left(keep: &StreamsConfig, current: &str) -> Vec<String> {
        let root = MemoryStorage::new();
        for day in ["20261101", "20261102", "20261103", "20261104", "notes"] {
            let directory = root.create_directory(day).unwrap();
            directory.put("1.stream", &[0; 100]);
        }
        prune(&root, keep, current).unwrap();
        let notes = root.open_directory("notes").unwrap();
        assert!(notes.get("1.stream").is_some());
        days(&root).unwrap()
    }

    /// Regression: stream files were never removed, and filled the disk.
    #[test]
    fn prunes_by_count_and_size_but_keeps_current_day() {
        let keep = |keep_days, keep_bytes| StreamsConfig { keep_days, keep_bytes, ..StreamsConfig::default() };
        assert_eq!(left(&keep(2, 0), "20261104"), ["20261104", "20261103", "20261102"]);
        assert_eq!(left(&keep(0, 1), "20261104"), ["20261104"]);
        assert_eq!(left(&keep(9, 250), "20261104"), ["20261104", "20261103"]);
        // A replay rewrites an old day, and must not touch later ones.
        assert_eq!(left(&keep(0, 0), "20261102"), ["20261104", "20261103", "20261102"]);
    }

    /// Regression: the session of a reopened date has a letter in its name, and its directory was
    /// not recognised. It was never removed, and clients could not retrieve missed messages.
    #[test]
    fn sessions_of_one_date_are_pruned_together() {
        let root = MemoryStorage::new();
        for day in ["20261101", "20261102", "20261102B", "20261102C", "20261103"] {
            root.create_directory(day).unwrap();
        }
        let keep = StreamsConfig { keep_days: 1, ..StreamsConfig::default() };
        assert_eq!(prune(&root, &keep, "20261103").unwrap(), ["20261101"]);
        assert_eq!(days(&root).unwrap(), ["20261103", "20261102C", "20261102B", "20261102"]);
        assert_eq!(date_count(&days(&root).unwrap()), 2);
        let removed = prune(&root, &keep, "20261104").unwrap();
        assert_eq!(removed, ["20261102C", "20261102B", "20261102"]);
    }
}
