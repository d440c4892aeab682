//! Finds broken (busted) trades in a replay of its own, because a trade's row is written long before its break.
//!
//! The replay continues beyond the selection while one of its trades can still be broken.

use super::rows::Broken;
use super::selection::{Day, Selection};
use crate::print::output::Failure;
use crate::read::journal_dir::OpenedJournal;
use crate::replay::extent::Extent;
use crate::replay::{LogSink, replay};
use lockstep_core::StateMachine;
use lockstep_journal::BatchHeader;
use lockstep_record::event::{Control, Delivery, Event, EventSink};
use std::ops::RangeInclusive;

#[derive(Default)]
struct Breaks {
    selection: Selection,
    day: Day,
    timestamp: u64,
    /// Match numbers of the selected trades.
    selected: Option<RangeInclusive<u64>>,
    broken: Broken,
    /// The last day after the selection on which breakable trades were looked for.
    checked: Day,
    is_done: bool,
}

impl Breaks {
    fn is_selected(&self, match_number: u64) -> bool {
        let selected = self.selected.as_ref();
        selected.is_some_and(|selected| selected.contains(&match_number))
    }
}

impl EventSink for Breaks {
    fn deliver(&mut self, _: &Delivery, event: Event<'_>) {
        match event.plain() {
            Event::Executed(e) if self.selection.contains(&self.day, self.timestamp) => {
                let number = e.match_number.0;
                let known = self.selected.take().unwrap_or(number..=number);
                self.selected = Some(number.min(*known.start())..=number.max(*known.end()));
            }
            Event::Broken(e) if self.is_selected(e.match_number.0) => {
                self.broken.insert(e.match_number.0, self.timestamp);
            }
            _ => {}
        }
    }

    fn control(&mut self, control: &Control) {
        self.day.follow(control);
    }
}

impl LogSink for Breaks {
    fn begin(&mut self, machine: &StateMachine) -> Result<(), Failure> {
        self.day = Day::of(machine);
        Ok(())
    }

    fn batch(&mut self, header: &BatchHeader) {
        self.timestamp = header.timestamp;
    }

    fn batch_applied(&mut self, machine: &StateMachine) -> Result<(), Failure> {
        // Listing the breakable trades is too slow for every batch.
        if self.selection.ends_before(&self.day) && self.checked != self.day {
            self.checked = self.day;
            let mut breakable = machine.breakable_trades();
            self.is_done = !breakable.any(|number| self.is_selected(number.0));
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        self.is_done
    }
}

pub fn broken_trades(opened: &OpenedJournal, extent: &Extent, selection: Selection) -> Result<Broken, Failure> {
    let breaks = Breaks { selection, ..Breaks::default() };
    let (replayed, breaks) = replay(opened, extent, breaks)?;
    replayed.check_binary()?;
    Ok(breaks.broken)
}
