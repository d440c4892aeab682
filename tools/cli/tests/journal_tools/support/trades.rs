//! Journals with chosen trades and trade breaks.

use crate::common::{Command, operator};
use crate::support::book::put;
use crate::support::fixture::{ClosedJournal, memory_directory};
use lockstep_bench::replay::builder::{BuildOptions, JournalBuilder, Records};
use lockstep_record::PartTag;
use lockstep_record::batch::BatchKind;
use lockstep_record::command::BreakTrade;
use lockstep_record::event::NullSink;

pub fn journal(batches: &[Vec<Command>]) -> ClosedJournal {
    let memory = memory_directory();
    let options = BuildOptions {
        directory: memory.path().join("journal"),
        log_buffer: memory.path().join("log-buffer"),
        segment_data_length: 64 << 10,
        ring_length: 1 << 20,
    };
    let mut builder = JournalBuilder::create(&options).unwrap();
    let mut records = Records::default();
    for batch in batches {
        records.clear();
        for command in batch {
            put(command, &mut records);
        }
        let kind = BatchKind::Commands;
        builder.append(kind, &records, &mut NullSink).unwrap();
    }
    let machine = builder.stop().unwrap();
    ClosedJournal { directory: memory, machine }
}

pub fn break_trade(match_number: u64) -> Command {
    let body = BreakTrade { match_number, reason: b'E', _reserved: [0; 7] };
    let request = match_number.to_le_bytes();
    operator(body).option(PartTag::OPERATOR, "anna").option(PartTag::OPERATOR_REQUEST, request)
}
