//! Copies the warnings and errors of the event log into the ring of the metrics file.

use super::line::{Level, Line};
use crate::counters::{Severity, WARNINGS_MAX, WarningWriter};
use std::time::UNIX_EPOCH;

#[derive(Debug)]
pub(super) enum Recent {
    /// The first warnings of the process, until the metrics file exists.
    Early(Vec<Line>),
    Ring(WarningWriter),
}

impl Recent {
    pub fn attach(&mut self, ring: WarningWriter) {
        if let Self::Early(lines) = std::mem::replace(self, Self::Ring(ring)) {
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
            Self::Ring(ring) => {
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
    use std::time::Duration;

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
        let found = sample
            .warnings
            .iter()
            .map(|it| (it.time_ns, it.severity, &*it.text));
        let expected = [
            (7, Severity::Warning, "early user=\"a b\""),
            (7, Severity::Error, "late"),
        ];
        assert_eq!(Vec::from_iter(found), expected);
    }
}
