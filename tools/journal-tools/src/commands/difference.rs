//! Where a replay first differs from the release that has applied the log.
//!
//! The log has a digest of all events after some batches. So the first difference lies in the records between the last
//! digest that matches and the first that does not.

use crate::print::output::{Failure, row};
use crate::print::words::Names;
use crate::read::cursor::Cursor;
use crate::read::journal_dir::OpenedJournal;
use crate::replay::Replayed;
use crate::scales::scale_of_record;
use lockstep_feed::order_tracker::OrderTracker;
use lockstep_record::Record;
use lockstep_runtime::notation::utc::Utc;
use serde_json::{Value, json};
use std::io::Write;

const LISTED_MAX: usize = 20;

pub struct Difference {
    /// The last record after which both releases have the same state.
    agreed_sequence: u64,
    /// The last record that can be the first to differ.
    last_sequence: u64,
    /// The first of the records in between, in words.
    lines: Vec<String>,
}

impl Difference {
    /// `None` if the replay has not stopped at a difference.
    pub fn find(opened: &OpenedJournal, replayed: &Replayed) -> Result<Option<Self>, Failure> {
        let Some(last_index) = replayed.differing_index else {
            return Ok(None);
        };
        let mut names = Names::default();
        let mut tracker = OrderTracker::default();
        names.begin(&replayed.machine);
        tracker.begin(&replayed.machine);
        let mut cursor = Cursor::after_index(opened, replayed.agreed_index)?;
        let agreed_sequence = cursor.tail().next_sequence - 1;
        let mut lines = Vec::new();
        while cursor.tail().index < last_index
            && let Some(batch) = cursor.next_batch()?
        {
            let time = Utc(batch.header.timestamp);
            let records = std::iter::successors(Record::parse(batch.body()).ok(), |(_, rest)| Record::parse(rest).ok());
            for (sequence, (record, _)) in (batch.header.first_sequence..).zip(records).take(LISTED_MAX - lines.len()) {
                lines.push(format!(
                    "{sequence:>10} {time} {}",
                    names.record(&record, scale_of_record(&record, &tracker))
                ));
            }
        }
        Ok(Some(Self { agreed_sequence, last_sequence: cursor.tail().next_sequence - 1, lines }))
    }

    pub fn print(&self, out: &mut impl Write) -> Result<(), Failure> {
        let Self { agreed_sequence, last_sequence, lines } = self;
        row(out, "same up to", format!("sequence {agreed_sequence}"))?;
        if lines.is_empty() {
            return Ok(row(out, "first difference", "in what a timer did after that record")?);
        }
        row(
            out,
            "first difference",
            format!("up to sequence {last_sequence}, in one of these records or a timer between them:"),
        )?;
        lines.iter().try_for_each(|line| writeln!(out, "{line}"))?;
        match last_sequence - agreed_sequence - lines.len() as u64 {
            0 => Ok(()),
            more => Ok(writeln!(out, "and {more} more, which `lockstep journal inspect --show records` lists")?),
        }
    }

    pub fn to_json(&self) -> Value {
        json!({ "agreed_sequence": self.agreed_sequence, "last_sequence": self.last_sequence })
    }
}
