//! `lockstep journal replay`: computes the state at the end of the log or at any sequence.

use super::difference::Difference;
use super::replay_report::{Detail, Only, Report};
use crate::arguments::JournalArguments;
use crate::print::output::Failure;
use crate::read::journal_dir::{ArchiveArguments, OpenedJournal};
use crate::replay::extent::Extent;
use crate::replay::replay;
use crate::replay::start::newest_snapshot;
use crate::replay::stream_hash::StreamHashes;
use clap::Args;
use lockstep_record::event::NullSink;
use lockstep_runtime::fatal::ExitCode;
use std::io::Write;

#[derive(Args)]
pub struct ReplayArguments {
    #[command(flatten)]
    journal: JournalArguments,
    #[command(flatten)]
    extent: Extent,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    /// Details to add to the summary, separated by commas
    #[arg(long, value_name = "WHAT", value_delimiter = ',')]
    show: Vec<Detail>,
    /// Show only this firm's balances, orders and sessions
    #[arg(long, value_name = "FIRM", requires = "show")]
    firm: Option<String>,
    /// Show only this instrument's book and orders
    #[arg(long, requires = "show")]
    symbol: Option<String>,
    #[command(flatten)]
    archive: ArchiveArguments,
}

pub fn run(arguments: &ReplayArguments, out: &mut impl Write) -> Result<(), Failure> {
    let opened = open(arguments)?;
    let mut extent = arguments.extent;
    if !arguments.show.is_empty() && !arguments.show.contains(&Detail::Streams) && extent.from_snapshot.is_none() {
        // The question is what the state was, and not whether the whole log leads to it.
        extent.from_snapshot = newest_snapshot(&opened, &extent, |_| true);
    }
    let (replayed, streams) = if arguments.show.contains(&Detail::Streams) {
        let (replayed, streams) = replay(&opened, &extent, StreamHashes::default())?;
        if streams.is_partial {
            let message = "`--show streams` needs the log from the start of the day, but the replay starts later: \
                        restore earlier segments, or omit --from-snapshot";
            return Err(Failure::new(ExitCode::Usage, message));
        }
        (replayed, Some(streams))
    } else {
        (replay(&opened, &extent, NullSink)?.0, None)
    };
    replayed.warn_of_back_out();
    let report = Report {
        is_json: arguments.json,
        details: if replayed.needs_other_binary { &[] } else { &arguments.show },
        only: Only::find(&replayed.machine, arguments.firm.as_deref(), arguments.symbol.as_deref())?,
        difference: Difference::find(&opened, &replayed)?,
        not_compared_after: replayed.not_compared_after(&opened)?,
        opened: &opened,
        replayed: &replayed,
        streams: streams.as_ref(),
    };
    report.print(out)?;
    out.flush()?;
    replayed.result(&arguments.extent).map_err(Failure::from)
}

/// Opens the journal. The final state can be computed from any snapshot. An earlier state, or a
/// day's streams, may need the archived part.
fn open(arguments: &ReplayArguments) -> Result<OpenedJournal, Failure> {
    let extent = &arguments.extent;
    let needs_begin =
        arguments.show.contains(&Detail::Streams) || extent.until.is_some() || extent.until_time.is_some();
    if !needs_begin && !arguments.archive.is_named() {
        let opened = arguments.journal.open()?;
        if !opened.lacks_floor_snapshot() {
            return Ok(opened);
        }
    }
    arguments.journal.open_with_archive(&arguments.archive)
}
