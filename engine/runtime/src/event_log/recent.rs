//! Copies the warnings and errors of the event log into the ring of the metrics file.

use super::line::{Level, Line};
use crate::counters::{Severity, WARNINGS_MAX, WarningWriter};
use std::collections::VecDeque;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// An event that has this many lines in the ring gets another only every [`REPEAT_PERIOD`]. Otherwise any client could
/// push the errors out with refused logins.
const REPEATS_MAX: usize = 8;
const REPEAT_PERIOD: Duration = Duration::from_secs(600);

#[derive(Debug)]
pub(super) enum Recent {
    /// The first warnings of the process, until the metrics file exists.
    Early(Vec<Line>),
    /// The ring, and the event and time of each of its lines, oldest first.
    Ring(WarningWriter, VecDeque<(String, SystemTime)>),
}

impl Recent {
    pub fn attach(&mut self, ring: WarningWriter) {
        if let Self::Early(lines) = std::mem::replace(self, Self::Ring(ring, VecDeque::new())) {
            lines.iter().for_each(|line| self.add(line));
        }
    }

    /// Ignores a line that is neither a warning nor an error.
    pub fn add(&mut self, line: &Line) {
        let severity = match line.level {
            Level::ERROR => Severity::Error,
            Level::WARN => Severity::Warning,
            _ => return,
        };
        match self {
            Self::Early(lines) if lines.len() < WARNINGS_MAX => lines.push(line.clone()),
            Self::Early(_) => {}
            Self::Ring(ring, held) => {
                let same = held.iter().filter(|(event, _)| *event == line.event);
                let newest = same.skip(REPEATS_MAX - 1).last();
                if newest.is_some_and(|(_, time)| (*time..*time + REPEAT_PERIOD).contains(&line.time)) {
                    return;
                }
                if held.len() == WARNINGS_MAX {
                    held.pop_front();
                }
                held.push_back((line.event.clone(), line.time));
                let time = line.time.duration_since(UNIX_EPOCH).unwrap_or_default();
                ring.push(time.as_nanos() as u64, severity, &line.message());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::counters::{Counters, CountersView};

    /// Regression: a hundred refused logins replaced all other lines, including an error.
    #[test]
    fn a_repeated_warning_does_not_displace_an_error() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("metrics");
        let counters = Counters::create(&path).unwrap();
        let mut recent = Recent::Early(Vec::new());
        recent.attach(counters.warnings());
        recent.add(&Line::new(UNIX_EPOCH, Level::ERROR, "disk"));
        for second in 0..1_000 {
            let time = UNIX_EPOCH + Duration::from_secs(second);
            recent.add(&Line::new(time, Level::WARN, "login refused"));
        }
        let sample = CountersView::open(&path).unwrap().sample().unwrap();
        assert_eq!(sample.warnings[0].text, "disk");
        assert_eq!(sample.warnings.len(), 1 + REPEATS_MAX + 1);
    }

    #[test]
    fn the_ring_gets_early_and_later_warnings_but_no_information() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("metrics");
        let counters = Counters::create(&path).unwrap();
        let line = |level, event| Line::new(UNIX_EPOCH + Duration::from_nanos(7), level, event);
        let mut recent = Recent::Early(Vec::new());
        recent.add(&line(Level::WARN, "early").with("user", "a b"));
        recent.attach(counters.warnings());
        recent.add(&line(Level::INFO, "information"));
        recent.add(&line(Level::ERROR, "late"));
        let sample = CountersView::open(&path).unwrap().sample().unwrap();
        let found = sample.warnings.iter().map(|it| (it.time_ns, it.severity, &*it.text));
        let expected = [(7, Severity::Warning, "early user=\"a b\""), (7, Severity::Error, "late")];
        assert_eq!(Vec::from_iter(found), expected);
    }
}
