//! What a release has matched, every later build matches in the same way. A change of the rules without a feature fails here.
//!
//! `released/*.log` has the records of short days, and the digest of all events after each batch:
//!
//! - random days of the differential test. Each planted fault of the naive venue changes one rule, and at least one day shows it;
//! - in `*-written.log` all scenarios of `scenarios/*.txt`, and a day with the kinds of records that random days lack.
//!
//! **These files never change.** After the naive venue has got a new feature, or a fault that no day shows, this adds a file with
//! what the others lack:
//!
//! ```sh
//! cargo test -p lockstep-core --test machine -- --ignored choose_the_days
//! ```

use crate::common::flow::{Mix, Step, step};
use crate::common::oracle::fault::{BATCH_FAULTS, FAULTS, Fault, RARE_FAULTS};
use crate::common::pair::{BOUNDS, Pair};
use crate::common::released::{Stream, all, encode, folder};
use crate::common::scenario;
use crate::common::*;
use crate::scenarios;
use lockstep_core::{Capacity, StateMachine, known_features};
use lockstep_record::command::{
    ClusterCommand, ConfirmFeature, Handover, ReportMember, SetFeatureOperators, SkipRecord,
};
use lockstep_record::event::NullSink;
use lockstep_record::{BatchInfo, Kind, PartTag, Record};
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use std::collections::BTreeSet;
use std::convert::identity;

/// At the end of the name of a file whose days were written by hand.
const WRITTEN: &str = "-written";

#[test]
fn every_release_is_matched_as_it_was() {
    let mut records = 0;
    for (release, streams) in all() {
        for (day, stream) in streams.iter().enumerate() {
            let mut machine = StateMachine::new(Capacity::default());
            for (batch, body, digest) in &stream.batches {
                let applied = body.with(|bytes| machine.apply(batch, bytes, &mut NullSink));
                applied.unwrap();
                assert!(
                    machine.digest() == *digest,
                    "release {release}, day {day}: records {} to {} have other events now.\n\
                     Existing logs would replay to another state. A change to matching needs a feature: \
                     docs/testing.md, \"A change to matching\".\n{:#?}",
                    batch.first_sequence,
                    machine.last_sequence(),
                    body.commands(),
                );
                records += body.count;
            }
            assert_eq!(
                machine.state_hash(),
                stream.state_hash,
                "{release}, day {day}"
            );
        }
    }
    assert!(records > 1_000, "only {records} records");
}

#[test]
fn the_days_have_each_kind_of_record() {
    let mut kinds = BTreeSet::new();
    let streams = all().into_iter().flat_map(|(_, streams)| streams);
    for (_, records, _) in streams.flat_map(|stream| stream.batches) {
        records.with(|mut rest| {
            while let Ok((record, after)) = Record::parse(rest) {
                kinds.insert(record.header().kind);
                rest = after;
            }
        });
    }
    let known = (1..=u16::MAX)
        .map(Kind)
        .filter(|kind| kind.name().is_some());
    let lacking: Vec<_> = known.filter(|kind| !kinds.contains(kind)).collect();
    assert!(lacking.is_empty(), "no day has {lacking:?}");
}

/// Plays the records to the machine and to a naive venue with a fault. Returns whether they differ.
fn shows(stream: &[(BatchInfo, Records)], fault: Fault) -> bool {
    let mut pair = Pair::before_all(Driver::default(), fault);
    for (batch, records) in stream {
        pair.driver.timestamp = batch.timestamp.0 - 1;
        let played = if batch.kind.begins_term() {
            pair.term_start()
        } else {
            pair.begin_batch();
            records
                .commands()
                .iter()
                .for_each(|command| pair.add(command));
            pair.end_batch()
        };
        if played.is_err() {
            return true;
        }
    }
    // What no event shows is in the state hash.
    pair.compare_books().is_err()
}

/// Days that are searched for one that shows a fault.
const DAYS_DRAWN_MAX: usize = 3_000;

fn faults() -> impl Iterator<Item = Fault> {
    FAULTS.into_iter().chain(BATCH_FAULTS).chain(RARE_FAULTS)
}

type Log = Vec<(BatchInfo, Records)>;

/// The days that were written by hand, or the random ones. The naive venue does not know all that is in the first.
fn logs(are_written: bool) -> Vec<Log> {
    let files = all().into_iter();
    let files = files.filter(|(name, _)| name.ends_with(WRITTEN) == are_written);
    let log = |stream: Stream| {
        let batches = stream.batches.into_iter();
        batches
            .map(|(batch, records, _)| (batch, records))
            .collect()
    };
    files.flat_map(|(_, streams)| streams).map(log).collect()
}

/// Without this, a rule could be changed that no day needs.
#[test]
fn the_days_show_a_change_of_each_rule() {
    let logs = logs(false);
    assert!(logs.iter().all(|log| !shows(log, Fault::None)));
    for fault in faults() {
        assert!(
            logs.iter().any(|log| shows(log, fault)),
            "{fault:?} is not shown"
        );
    }
}

/// A random day as a log. `longest`: most records in a batch.
fn day(runner: &mut TestRunner, mix: Mix, longest: u16, shape: fn(Step) -> Step) -> Log {
    let mut draw = || shape(step().new_tree(runner).unwrap().current());
    let first = draw();
    let bounds = BOUNDS[usize::from(first.pick % 2)];
    let allocation = match mix {
        Mix::All => first.quantity % 14,
        Mix::Shares => first.quantity % 5,
        Mix::Stops | Mix::Auctions | Mix::Pegs => 7,
    };
    let mut pair = Pair::with(Driver::logging(), Fault::None, bounds, allocation);
    for _ in 0..300 {
        let one = draw();
        pair.pass_time(&one).unwrap();
        pair.begin_batch();
        for _ in 0..=u16::from(one.side) % longest {
            let command = draw().command_of(&pair.oracle, mix);
            pair.add(&command);
        }
        pair.end_batch().unwrap();
    }
    pair.driver.log.take().unwrap()
}

/// Leaves out batches as long as the day still shows the fault. The places in the log are given again.
fn shortened(log: &[(BatchInfo, Records)], fault: Fault) -> Log {
    let place = |kept: Vec<(BatchInfo, Records)>| {
        let mut first = 1;
        let mut placed = kept;
        for ((batch, records), index) in placed.iter_mut().zip(1..) {
            (batch.index.0, batch.first_sequence.0) = (index, first);
            first += u64::from(records.count);
        }
        placed
    };
    let mut log = log.to_vec();
    let mut size = log.len() / 2;
    while size != 0 {
        let mut at = 0;
        while at < log.len() {
            let end = log.len().min(at + size);
            let shorter = place([&log[..at], &log[end..]].concat());
            if shows(&shorter, fault) && !shows(&shorter, Fault::None) {
                log = shorter;
            } else {
                at = end;
            }
        }
        size /= 2;
    }
    log
}

/// A day with the kinds of records that neither the random days nor the scenarios have.
fn rare() -> Log {
    let mut driver = venue_of(Driver::logging());
    let mut asked = 0u64;
    // The state machine answers each command, and its answers are in the digest.
    let mut give = |who: &str, command: Command| {
        asked += 1;
        let command = command.option(PartTag::OPERATOR, who);
        let command = command.option(PartTag::OPERATOR_REQUEST, asked.to_le_bytes());
        driver.tell(&[command]);
    };
    give("uid 1", members([1, 2, 3, 0, 0, 0, 0]));
    for node in 1..=3 {
        give("uid 1", activate("quantity_max", 50));
        let report = ReportMember {
            node,
            program: [node as u8; 16],
            features: known_features(&Capacity::default()),
            release: [0, 1, 0],
            image_version: lockstep_core::image::IMAGE_VERSION as u16,
        };
        give("uid 1", operator(report));
    }
    let transfer = operator(ClusterCommand { node: 1 });
    give(
        "uid 1",
        transfer.option(PartTag::COMMAND, "transfer_leadership"),
    );
    let operators = |operators| {
        operator(SetFeatureOperators {
            operators,
            _reserved: [0; 7],
        })
    };
    let confirm = |feature| {
        operator(ConfirmFeature {
            feature,
            _reserved: [0; 4],
        })
    };
    give("uid 1", operators(2));
    give("uid 1", activate("quantity_max", 60));
    for who in ["uid 1", "uid 2"] {
        give(who, confirm(1));
    }
    give("uid 2", finalise("quantity_max"));
    give("uid 1", confirm(1));
    give("uid 1", revert("quantity_max"));
    give("uid 1", operators(1));
    give("uid 2", confirm(0));
    give("uid 2", activate("attribution", 1));
    give("uid 2", set_protocol_level(2, 1));
    give("uid 2", operator(Handover { closes_at: 7 }));
    let orders = [
        command(1, 1, enter(1, b'S', 60, 10_000)).option(PartTag::ATTRIBUTED, "Y"),
        command(2, 1, enter(1, b'B', 61, 10_000)),
        command(2, 1, enter(2, b'B', 60, 10_000)),
    ];
    driver.tell(&orders);
    driver.tell(&[operator_disconnect(3)]);
    // In the place of an order that was taken out of the log, and later.
    for sequence in [driver.machine.last_sequence().0 + 1, 20] {
        driver.tell(&[operator(SkipRecord {
            sequence,
            session: 1,
            user_ref_num: 2,
            user_ref_idx: 0,
            _reserved: [0; 7],
        })]);
    }
    driver.tell(&[command(1, 1, enter(3, b'S', 1, 10_000))]);
    driver.start_timeline(7, 1 << 50);
    driver.tell(&[close_day()]);
    driver.log.take().unwrap()
}

/// Writes a new file, unless there are no days for it.
fn write(days: &[Log], name: &str) {
    if days.is_empty() {
        return;
    }
    let mut bytes = Vec::new();
    days.iter().for_each(|day| encode(day, &mut bytes));
    let release = env!("CARGO_PKG_VERSION");
    let files = (1..).map(|number| folder().join(format!("{release}-{number}{name}.log")));
    let free = files.into_iter().find(|file| !file.exists());
    std::fs::write(free.unwrap(), bytes).unwrap();
}

#[test]
#[ignore = "creates files that are checked in"]
fn choose_the_days() {
    let bytes = |log: &Log| -> Vec<Vec<u8>> {
        let records = log.iter().map(|(_, records)| records);
        records
            .map(|records| records.with(<[u8]>::to_vec))
            .collect()
    };
    let known: BTreeSet<_> = logs(true).iter().map(bytes).collect();
    let written = scenarios::all();
    let written = written.iter().map(|(_, one)| scenario::log_of(one));
    let written: Result<Vec<_>, _> = written.chain([Ok(rare())]).collect();
    let mut written = written.unwrap();
    written.retain(|log| !known.contains(&bytes(log)));
    write(&written, WRITTEN);

    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, b"lockstep differential stream 006");
    let mut runner = TestRunner::new_with_rng(Config::default(), rng);
    let mut drawn: Vec<Log> = Vec::new();
    let known = logs(false);
    // Whole days, also for rules that no fault changes.
    let mixes = [Mix::All, Mix::Stops, Mix::Auctions, Mix::Shares, Mix::Pegs];
    let whole = mixes.into_iter().zip([2, 8].into_iter().cycle());
    let whole = whole.map(|(mix, longest)| day(&mut runner, mix, longest, identity));
    let mut days: Vec<Log> = whole.collect();
    days.retain(|day| !known.iter().map(bytes).any(|known| known == bytes(day)));
    let mut not_shown = Vec::new();
    for fault in faults() {
        if known.iter().chain(&days).any(|day| shows(day, fault)) {
            continue;
        }
        let found = (0..DAYS_DRAWN_MAX).find(|&at| {
            if at == drawn.len() {
                let shape = if at % 7 == 6 {
                    Step::about_limits
                } else {
                    identity
                };
                drawn.push(day(&mut runner, Mix::All, [2, 8][at % 2], shape));
            }
            shows(&drawn[at], fault)
        });
        let Some(at) = found else {
            not_shown.push(fault);
            continue;
        };
        days.push(shortened(&drawn[at], fault));
        println!("{fault:?}: {} batches", days.last().unwrap().len());
    }
    write(&days, "");
    assert!(not_shown.is_empty(), "no day shows {not_shown:?}");
}
