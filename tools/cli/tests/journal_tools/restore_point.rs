//! `journal restore --until` and `--until-time`.

use crate::common::funded::{deposit, fund_small_venue, transfer_command, withdrawal};
use crate::common::{Command, activate, command, enter, set_entry_state, small_venue};
use crate::support::book::put;
use crate::support::busy::{Busy, FIRST_DAY};
use crate::support::fixture::{ClosedJournal, ToolOutput, back_up, begin, fingerprint, memory_directory, run_tool};
use crate::support::trades::journal;
use lockstep_bench::replay::builder::Records;
use lockstep_journal::archive::{Archive, ArchiveKind};
use lockstep_journal::snapshot;
use lockstep_journal::storage::DirectStorage;
use lockstep_record::batch::BatchKind;
use lockstep_record::codes::{entry_state, scope};
use lockstep_record::event::{Control, Delivery, Event, EventSink};
use lockstep_record::{Amount, PartTag};
use lockstep_test_support::sized;
use lockstep_venue_runner::random::Random;
use serde_json::Value;
use std::collections::HashSet;
use std::fs;
use std::path::Path;

/// What the machine that wrote the log had after a batch.
struct Truth {
    sequence: u64,
    time: u64,
    state_hash: String,
    trades: usize,
}

#[derive(Default)]
struct Matches(HashSet<u64>);

impl EventSink for Matches {
    fn deliver(&mut self, _: &Delivery, event: Event<'_>) {
        if let Event::Executed(trade) = event.plain() {
            self.0.insert(trade.match_number.0);
        }
    }

    fn control(&mut self, control: &Control) {
        assert!(!matches!(control, Control::OperatorResult { refusal: Some(_), .. }), "{control:?}");
    }
}

/// Three days, each with an activation and a snapshot at random points.
fn eventful_log(random: &mut Random) -> (ClosedJournal, Vec<Truth>) {
    let mut matches = Matches::default();
    let mut log = begin(&mut matches);
    let mut busy = Busy::new(random.below(1 << 32));
    let mut truths = Vec::new();
    for (date, feature) in (FIRST_DAY..).zip(["corrections_0_3", "corrections_0_4", "corrections_0_5"]) {
        let [activation, snapshot] = [(); 2].map(|()| 1 + random.below(29));
        for step in 0..30 {
            if step == 0 && date != FIRST_DAY {
                busy.roll(&mut log, date, &mut matches);
            } else if step == activation {
                let mut records = Records::default();
                put(&activate(feature, 1), &mut records);
                log.builder.append(BatchKind::Commands, &records, &mut matches).unwrap();
            } else {
                busy.batches(&mut log, 1, &mut matches);
            }
            let machine = &log.builder.machine;
            let (sequence, time) = (machine.last_sequence().0, machine.last_timestamp().0);
            let state_hash = hex::encode(machine.state_hash());
            truths.push(Truth { sequence, time, state_hash, trades: matches.0.len() });
            if step == snapshot {
                log.builder.drain().unwrap();
                assert_eq!(
                    run_tool(log.directory.path(), &["snapshot", "take", "{dir}", "--log-buffer", "{log}"]).code,
                    0
                );
            }
        }
    }
    (log.stop(), truths)
}

fn restore(target: &Path, backup: &Path, more: &[&str]) -> ToolOutput {
    run_tool(target, &[&["journal", "restore", "{dir}", "--archive", backup.to_str().unwrap()], more].concat())
}

#[track_caller]
fn parsed(output: &ToolOutput) -> Value {
    assert_eq!(output.code, 0, "{}{}", output.out, output.err);
    serde_json::from_str(&output.out).unwrap()
}

#[test]
fn the_restored_state_is_the_one_that_the_venue_had_at_a_random_point() {
    for seed in 0..sized(2, 20) {
        let mut random = Random::new(seed);
        let (fixture, truths) = eventful_log(&mut random);
        let backup = back_up(&fixture);
        let (source, mut archive) = (
            DirectStorage::open(&fixture.journal()).unwrap(),
            Archive::open(DirectStorage::open(&backup).unwrap()).unwrap(),
        );
        for index in snapshot::list(&source).unwrap() {
            archive.add(&source, ArchiveKind::Snapshot, index).unwrap();
        }
        let before = fingerprint(&backup);
        let (first, last) = (&truths[0], &truths[truths.len() - 1]);
        for _ in 0..6 {
            let (option, value, truth) = if random.chance(500) {
                let until = first.sequence + random.below(last.sequence - first.sequence + 1);
                ("--until", until, truths.iter().rfind(|it| it.sequence <= until))
            } else {
                let until = first.time + random.below(last.time - first.time);
                ("--until-time", until, truths.iter().rfind(|it| it.time <= until))
            };
            let (truth, case) = (truth.unwrap(), format!("seed {seed}, {option} {value}"));
            let target = memory_directory();
            let report = parsed(&restore(target.path(), &backup, &[option, &value.to_string(), "--json"]));
            let point = &report["point"];
            assert_eq!((&point["sequence"], &point["time_ns"]), (&truth.sequence.into(), &truth.time.into()), "{case}");
            assert_eq!(point["state_hash"], truth.state_hash, "{case}");
            assert_eq!(point["left_behind"]["trades"], last.trades - truth.trades, "{case}");
            assert_eq!(report["drill"], true, "{case}");
            let replayed = parsed(&run_tool(target.path(), &["journal", "replay", "{dir}", "--json"]));
            assert_eq!(replayed["state_hash"], truth.state_hash, "{case}");
            for check in [["journal", "verify", "{dir}", "--replay"], ["snapshot", "verify", "{dir}", "--replay"]] {
                let output = run_tool(target.path(), &check);
                assert_eq!(output.code, 0, "{case}: {}{}", output.out, output.err);
            }
        }
        assert!(fingerprint(&backup) == before, "a restore has changed the backup");
    }
}

fn by_anna(command: Command) -> Command {
    command.option(PartTag::OPERATOR, "anna").option(PartTag::OPERATOR_REQUEST, 1u64.to_le_bytes())
}

#[test]
fn a_restore_lists_what_it_leaves_behind_and_is_a_drill_unless_told_otherwise() {
    let amount = |units| Amount(units * Amount::ONE.0);
    let fixture = journal(&[
        [small_venue(), fund_small_venue(0, 0)].concat(),
        vec![by_anna(transfer_command(&deposit(1, 3, "USD", amount(7))))],
        vec![command(1, 1, enter(1, b'B', 10, 10_000)), command(2, 1, enter(1, b'S', 4, 10_000))],
        vec![by_anna(transfer_command(&withdrawal(2, 3, "USD", amount(25))))],
        vec![by_anna(transfer_command(&withdrawal(2, 4, "USD", amount(1_000_000))))],
        vec![by_anna(set_entry_state(scope::FIRM, 1, entry_state::KILLED))],
    ]);
    let backup = back_up(&fixture);
    let batches = fixture.batches();
    let end = batches[batches.len() - 1].header.next_sequence() - 1;
    let trade = batches.iter().rfind(|it| it.header.record_count == 2).unwrap().header.first_sequence;
    let target = memory_directory();

    let beyond = restore(target.path(), &backup, &["--until", &(end + 1).to_string()]);
    assert!(beyond.code == 1 && beyond.err.contains(&format!("use --until {end}")), "{}", beyond.err);

    let output = restore(target.path(), &backup, &["--until", &trade.to_string()]);
    let list = fs::read_to_string(target.path().join("journal/left-behind.txt")).expect(&output.err);
    let lines = Vec::from_iter(list.lines());
    let expected = ["of BEST with ACME: sell 4 AAAA", "withdraw BEST 25 USD", "kill --firm ACME, by \"anna\""];
    assert!(lines.len() == 3 && lines.iter().zip(expected).all(|(line, part)| line.contains(part)), "{list}");
    for part in
        lines.into_iter().chain([&*format!("sequence {}, at", trade - 1), "1 trade, 1 transfer, 1 other", "drill"])
    {
        assert!(output.out.contains(part), "{part}: {}", output.out);
    }
    let again = restore(target.path(), &backup, &["--until", &end.to_string()]);
    assert!(again.code == 1 && again.err.contains("is not empty"), "{}", again.err);

    let target = memory_directory();
    let report = parsed(&restore(target.path(), &backup, &["--until", &end.to_string(), "--production", "--json"]));
    assert_eq!((&report["drill"], &report["point"]["left_behind"]["trades"]), (&false.into(), &0.into()));
}
