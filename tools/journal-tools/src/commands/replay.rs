//! `lockstep journal replay`: computes the state at the end of the log or at any sequence.

use super::replay_report::{Detail, Report};
use crate::arguments::JournalArguments;
use crate::print::output::Failure;
use crate::read::journal_dir::{ArchiveArguments, OpenedJournal};
use crate::replay::extent::Extent;
use crate::replay::replay;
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
    #[command(flatten)]
    archive: ArchiveArguments,
}

pub fn run(arguments: &ReplayArguments, out: &mut impl Write) -> Result<(), Failure> {
    let opened = open(arguments)?;
    let (replayed, streams) = if arguments.show.contains(&Detail::Streams) {
        let (replayed, streams) = replay(&opened, &arguments.extent, StreamHashes::default())?;
        if streams.is_partial {
            let message = "`--show streams` needs the log from the start of the day, but the replay starts later: \
                        restore earlier segments, or omit --from-snapshot";
            return Err(Failure::new(ExitCode::Usage, message));
        }
        (replayed, Some(streams))
    } else {
        (replay(&opened, &arguments.extent, NullSink)?.0, None)
    };
    let report = Report {
        is_json: arguments.json,
        details: &arguments.show,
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
    if needs_begin || arguments.archive.is_named() {
        arguments.journal.open_with_archive(&arguments.archive)
    } else {
        arguments.journal.open()
    }
}
