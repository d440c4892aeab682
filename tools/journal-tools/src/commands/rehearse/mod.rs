//! `lockstep feature rehearse`: replays recorded orders with and without a change, and compares the responses
//! (docs/decisions/0115). It only reads.
//!
//! The first replay finds the end of the range and the feature's last change. The second compares from that change on,
//! so that the baseline is one value.

mod change;
mod comparison;
mod observer;
mod report;
mod tally;

use crate::print::output::Failure;
use crate::read::journal_dir::{self, ArchiveArguments, OpenedJournal};
use crate::replay::extent::Extent;
use crate::replay::start;
use crate::replay::{LogSink, after_back_out, replay};
use change::{Change, Wanted};
pub use change::{InvalidSetting, parse_setting};
use clap::Args;
use comparison::Rehearsal;
use lockstep_core::{Feature, StateMachine};
use lockstep_journal::BatchHeader;
use lockstep_record::InstrumentId;
use lockstep_record::event::{Control, Delivery, Event, EventSink, FeatureChange};
use lockstep_runtime::fatal::ExitCode;
use lockstep_runtime::notation::utc::{self, Utc};
use report::Report;
use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};

#[derive(Args)]
pub struct RehearseArguments {
    /// The feature and the value to rehearse
    #[arg(value_name = "NAME=VALUE", value_parser = parse_setting, required_unless_present = "rule")]
    setting: Option<(String, String)>,
    /// Rehearse the order rule in this file, which need not have been sent; for a stored rule, use NAME=NUMBER
    #[arg(long, value_name = "FILE", conflicts_with_all = ["setting", "symbol"])]
    rule: Option<PathBuf>,
    /// Set it for this instrument only
    #[arg(long)]
    symbol: Option<String>,
    /// Earliest time: 2026-01-02T09:30:00.5Z, 2026-01-02T10:30+01:00, or ns since the Unix epoch [default: the
    /// feature's last change]
    #[arg(long, value_name = "TIME", value_parser = utc::parse, conflicts_with = "from_snapshot")]
    from_time: Option<Utc>,
    #[command(flatten)]
    extent: Extent,
    #[command(flatten)]
    archive: ArchiveArguments,
}

pub fn run(
    directory: &Path,
    arguments: &RehearseArguments,
    is_json: bool,
    out: &mut impl Write,
) -> Result<(), Failure> {
    let wanted = Wanted::new(arguments)?;
    let opened = journal_dir::open_with_archive(directory, None, &arguments.archive)?;
    let (extent, omitted) = after_back_out(&opened, &extent(&opened, arguments)?)?;
    let (mut end, changes) = replay(&opened, &extent, LastChanges::default())?;
    end.result(&extent)?;
    end.warn_of_torn_tail();
    end.omitted = omitted;
    end.warn_of_back_out();
    let resolved = wanted.resolve(&mut end.machine);
    let mut resolved = resolved.map_err(|error| Failure::new(ExitCode::CheckFailed, error.to_string()))?;
    resolved.use_longest_free_slot(&end.machine, |feature| changes.affecting(feature.number, InstrumentId(0)));
    let feature = resolved.feature;
    let change = resolved.validate(&end.machine);
    let last_change = match &change {
        Ok(change) => changes.before(change),
        Err(_) => changes.affecting(feature.number, InstrumentId(0)),
    };
    let name = change.as_ref().map_or(feature.name, |change| &change.name).to_owned();
    let refused = |reason: String| {
        let earlier = last_change.map_or_else(String::new, |last| {
            format!(". To rehearse on the orders before the last change of {name}, add --until {}", last.after)
        });
        Failure::new(ExitCode::CheckFailed, reason + &earlier)
    };
    let mut change = change.map_err(|error| refused(error.to_string()))?;
    // A running node appends meanwhile, and may record another change.
    let mut extent = Extent { until_index: Some(end.machine.last_index().0), ..extent };
    // Each state machine has the memory of a node's.
    drop(end);

    let after_index = last_change.map_or(0, |last| last.index);
    if after_index > 0 {
        let nearest = start::newest_snapshot(&opened, &extent, |machine| machine.last_index().0 <= after_index);
        extent.from_snapshot = extent.from_snapshot.max(nearest);
    }
    let second = start::begin(&opened, &extent)?.replayer;
    let rehearsal = Rehearsal::new(second, &mut change, after_index, arguments.from_time);
    let (replayed, rehearsal) = replay(&opened, &extent, rehearsal)?;
    replayed.result(&extent)?;
    let last_sequence = replayed.machine.last_sequence().0;
    let Some(findings) = rehearsal.finish().filter(|findings| findings.orders() > 0) else {
        return Err(refused(format!(
            "nothing to compare: the range, which ends at record {last_sequence}, has no order"
        )));
    };
    let report = Report { change: &change, findings: &findings };
    if is_json {
        writeln!(out, "{}", report.to_json())?;
    } else {
        report.write_text(out)?;
    }
    Ok(out.flush()?)
}

/// Begins at the newest snapshot before `--from-time`. Fails if a part of the requested range was trimmed.
fn extent(opened: &OpenedJournal, arguments: &RehearseArguments) -> Result<Extent, Failure> {
    let extent = arguments.extent;
    let Some(from) = arguments.from_time else {
        return Ok(extent);
    };
    let precedes = |machine: &StateMachine| Utc(machine.last_timestamp().0) < from;
    let from_snapshot = start::newest_snapshot(opened, &extent, precedes);
    if from_snapshot.is_none() && opened.trimmed_to().is_some() {
        let first = start::begin(opened, &extent)?.tail;
        let message = format!(
            "--from-time {from}: the log up to {} was trimmed, so a rehearsal is possible only",
            Utc(first.timestamp)
        );
        return Err(opened.incomplete(&message, first.next_sequence).into());
    }
    Ok(Extent { from_snapshot, needed_after: Some(0), ..extent })
}

/// A batch of the log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
struct Batch {
    index: u64,
    /// Sequence of the last record before it.
    after: u64,
}

/// Finds the batches in which each feature last changed.
#[derive(Default)]
struct LastChanges {
    current: Batch,
    /// By feature and instrument. Instrument 0 is the venue.
    last: BTreeMap<(u32, InstrumentId), Batch>,
    /// The numbers of the order rules that the current batch has replaced or switched off.
    replaced: Vec<u64>,
    /// By name, the last batch that did so with a rule of that name, in whichever slot.
    last_of_rule: BTreeMap<String, Batch>,
    /// The last revert that deleted stored rules. Their numbers are used again after it.
    last_deletion: Option<Batch>,
}

impl LastChanges {
    fn affecting(&self, feature: u32, instrument: InstrumentId) -> Option<Batch> {
        self.last.get(&(feature, instrument)).max(self.last.get(&(feature, InstrumentId(0)))).copied()
    }

    /// The batch after which the baseline of a change is one value.
    fn before(&self, change: &Change) -> Option<Batch> {
        let of_rule = self.last_of_rule.get(&change.name).copied().max(self.last_deletion);
        self.affecting(change.feature.number, change.instrument).max(change.feature.rule_slot().and(of_rule))
    }
}

impl EventSink for LastChanges {
    fn deliver(&mut self, _: &Delivery, _: Event<'_>) {}

    fn control(&mut self, control: &Control) {
        if let Control::FeatureChanged { feature, instrument, before, after, why, .. } = *control
            && matches!(why, FeatureChange::Activated | FeatureChange::Reverted | FeatureChange::Guarded)
        {
            self.last.insert((feature, instrument), self.current);
            match Feature::of_number(feature) {
                Some(feature) if feature.rule_slot().is_some() => self.replaced.push(before),
                Some(feature) if feature.admits_rules() && after == 0 => self.last_deletion = Some(self.current),
                _ => {}
            }
        }
    }
}

impl LogSink for LastChanges {
    fn batch(&mut self, header: &BatchHeader) {
        self.current = Batch { index: header.index, after: header.first_sequence - 1 };
    }

    fn batch_applied(&mut self, machine: &StateMachine) -> Result<(), Failure> {
        for number in self.replaced.drain(..) {
            let rule = machine.rules().iter().find(|stored| u64::from(stored.number) == number);
            self.last_of_rule.extend(rule.map(|rule| (rule.label().to_owned(), self.current)));
        }
        Ok(())
    }
}
