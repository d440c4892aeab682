//! Finds broken (busted) trades in advance, because a trade's row is written long before its break.
//!
//! Most logs have none, and scanning the records is cheap. The log is replayed a second time only
//! if it has a `BreakTrade` record, which the state machine may have rejected.

use super::super::cursor::Cursor;
use super::super::journal_dir::OpenedJournal;
use super::super::output::Failure;
use super::super::replay::{Extent, LogSink, replay};
use super::rows::Broken;
use lockstep_journal::BatchHeader;
use lockstep_record::event::{Control, Delivery, Event, EventSink};
use lockstep_record::{Kind, Record};

#[derive(Default)]
struct Breaks {
    timestamp: u64,
    broken: Broken,
}

impl EventSink for Breaks {
    fn deliver(&mut self, _: &Delivery, event: Event<'_>) {
        if let Event::Broken(broken) = event {
            self.broken.insert(broken.match_number.0, self.timestamp);
        }
    }

    fn control(&mut self, _: &Control) {}
}

impl LogSink for Breaks {
    fn batch(&mut self, header: &BatchHeader) {
        self.timestamp = header.timestamp;
    }
}

pub fn broken_trades(opened: &OpenedJournal, extent: &Extent) -> Result<Broken, Failure> {
    if !has_break_record(opened)? {
        return Ok(Broken::new());
    }
    let (_, breaks) = replay(opened, extent, Breaks::default())?;
    Ok(breaks.broken)
}

fn has_break_record(opened: &OpenedJournal) -> Result<bool, Failure> {
    let mut cursor = Cursor::new(opened);
    while let Some(batch) = cursor.next_batch()? {
        let mut rest = batch.body();
        while let Ok((record, after)) = Record::parse(rest) {
            if record.header().kind == Kind::BREAK_TRADE {
                return Ok(true);
            }
            rest = after;
        }
    }
    Ok(false)
}
