//! `lockstep feature rehearse`.

use crate::common::{
    Command, Message, Output, Recorder, Request, USERS, activate, command, define_instrument, define_rule, enter,
    gateway_login, login, members, only_for, operator, replace, resume, revert, risk_bounds, small_venue,
};
use crate::support::book::put;
use crate::support::busy::{Busy, SECOND_DAY};
use crate::support::days::rolled_days;
use crate::support::fixture::{ClosedJournal, OpenJournal, ToolOutput, begin, fingerprint, run_tool, stopped};
use crate::support::trades::{break_trade, journal};
use lockstep_bench::replay::builder::{BuildError, Records};
use lockstep_core::Feature;
use lockstep_record::PartTag;
use lockstep_record::batch::BatchKind;
use lockstep_record::command::{ConfirmFeature, EnterOrder, SetFeatureOperators};
use lockstep_record::event::{Control, NullSink};
use serde_json::{Value, json};
use std::path::Path;
use tempfile::TempDir;

const SECOND_NS: u64 = 1_000_000_000;

fn rehearse(directory: &Path, arguments: &[&str]) -> ToolOutput {
    run_tool(directory, &[&["feature", "rehearse", "--dir", "{dir}"], arguments].concat())
}

#[track_caller]
fn report(fixture: &ClosedJournal, arguments: &[&str]) -> Value {
    let output = rehearse(fixture.directory.path(), &[arguments, &["--json"]].concat());
    assert_eq!(output.code, 0, "{arguments:?}: {}", output.err);
    serde_json::from_str(&output.out).unwrap()
}

#[track_caller]
fn assert_refused(fixture: &ClosedJournal, arguments: &[&str], code: i32, text: &str) {
    let output = rehearse(fixture.directory.path(), arguments);
    assert!(output.code == code && output.err.contains(text), "{arguments:?}: {}: {}", output.code, output.err);
    assert_eq!(output.out, "");
}

fn append(open_journal: &mut OpenJournal, commands: &[Command]) -> Result<(), BuildError> {
    let mut records = Records::default();
    commands.iter().for_each(|command| put(command, &mut records));
    open_journal.builder.append(BatchKind::Commands, &records, &mut NullSink).map(drop)
}

/// The same requests after any `changes`, across logins, gateway resumes, a failover, a day roll and a new timeline.
fn eventful(changes: &[Command]) -> (ClosedJournal, Vec<Output>) {
    let mut open_journal = begin(&mut NullSink);
    let mut busy = Busy::new(11);
    let mut recorder = Recorder::default();
    let open = &mut open_journal;
    let sink = &mut recorder;
    append(open, changes).unwrap();
    // An activation that migrates orders has a lead time.
    open.builder.pause(SECOND_NS);
    for step in 0..6 {
        match step {
            1 => busy.log_in_with(Some(SECOND_NS), open, sink),
            2 => {
                busy.lose_links(open, sink);
                busy.resume(open, sink);
            }
            3 => {
                open.builder.next_term_with(&Records::default(), sink).unwrap();
                busy.resume(open, sink);
            }
            4 => busy.roll(open, SECOND_DAY, sink),
            5 => busy.start_timeline(open, sink),
            _ => {}
        }
        busy.batches(open, 20, sink);
    }
    assert_eq!(open_journal.builder.machine.counters().stale, 0, "a login or resume failed");
    (open_journal.stop(), recorder.0)
}

/// Checks the totals of one side of a report against the events that a state machine sent.
#[track_caller]
fn assert_totals(totals: &Value, events: &[Output]) {
    let count = |is_counted: fn(&Message) -> bool| {
        events.iter().filter(|it| matches!(it, Output::Event { message, .. } if is_counted(message))).count()
    };
    assert_eq!(totals["accepted"], count(|it| matches!(it, Message::Accepted(_) | Message::Replaced(..))));
    assert_eq!(totals["rejects"], count(|it| matches!(it, Message::Rejected(_))));
    assert_eq!(totals["cancels"], count(|it| matches!(it, Message::Canceled(_) | Message::SelfMatchCanceled(_))));
    assert_eq!(totals["fills"], count(|it| matches!(it, Message::Executed(_))));
}

fn column(report: &Value, list: &str, name: &str) -> Vec<Value> {
    report[list].as_array().unwrap().iter().map(|row| row[name].clone()).collect()
}

#[test]
fn a_rehearsal_equals_a_real_activation() {
    let (recorded, _) = eventful(&[]);
    for (arguments, activation) in [
        (&["quantity_max=500"][..], activate("quantity_max", 500)),
        (&["price_max=100.08", "--symbol", "lksb"], only_for(2, activate("price_max", 1_000_800))),
        (&["work_max=2"], activate("work_max", 2)),
        (&["reduced_percent_min=60"], activate("reduced_percent_min", 60)),
    ] {
        let rehearsed = report(&recorded, arguments);
        let (activated, events) = eventful(&[activation]);
        assert_ne!(rehearsed["totals"]["recorded"], rehearsed["totals"]["rehearsed"], "{arguments:?} has no effect");
        assert_totals(&rehearsed["totals"]["rehearsed"], &events);
        // The recorded side of any rehearsal has the quantities and prices of its journal.
        let real = report(&activated, &["looks_max=5000"]);
        assert_eq!(column(&rehearsed, "firms", "rehearsed"), column(&real, "firms", "recorded"), "{arguments:?}");
    }
}

#[test]
fn a_change_without_effect_reports_no_difference() {
    let (fixture, events) = eventful(&[]);
    let resumes = events.iter().filter(|it| matches!(it, Output::Control(Control::Resumed { .. })));
    assert_eq!(resumes.count(), 8);
    assert!(events.iter().any(|it| matches!(it, Output::Control(Control::DayRolled { .. }))));
    // 800 is the largest quantity of the flow.
    let unchanged = report(&fixture, &["quantity_max=800"]);
    assert_eq!([&unchanged["differences"], &unchanged["warnings"]], [&json!([]); 2]);
    assert_totals(&unchanged["totals"]["rehearsed"], &events);
    assert_eq!(column(&unchanged, "firms", "rehearsed"), column(&unchanged, "firms", "recorded"));
    assert_eq!(column(&report(&fixture, &["quantity_max=799"]), "differences", "symbol"), ["LKSA", "LKSB"]);
}

#[test]
fn the_report_has_real_units_and_names_the_firms() {
    let coin = |session, number, side, quantity, price| {
        command(session, 1, EnterOrder { symbol: *b"BTC-USD ", ..enter(number, side, quantity, price) })
    };
    let mut venue = small_venue();
    venue.push(define_instrument(3, b"BTC-USD ", 1, 1).option(PartTag::SCALE, [2, -5i8 as u8]));
    let fixture = journal(&[
        venue,
        // Records 14 to 17. The rejected order shifts the references and match numbers of AAAA.
        vec![coin(2, 1, b'S', 50_000, 9_000_000), coin(2, 2, b'S', 100_000, 9_000_001)],
        vec![coin(1, 1, b'B', 125_000, 9_500_000), coin(1, 2, b'B', 25_000, 9_000_001)],
        vec![command(3, 1, enter(1, b'S', 10, 100)), command(1, 1, enter(3, b'B', 10, 100))],
        // A replacement above the limit cancels the original. Session 1 may trade for BEST.
        vec![coin(1, 4, b'B', 1, 100).option(PartTag::FIRM, "BEST"), command(1, 1, replace(4, 5, 1, 9_500_000))],
    ]);
    let output = rehearse(fixture.directory.path(), &["price_max=91000"]);
    let lines: Vec<_> = output.out.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    let wanted = "\
change price_max: 199999.99 -> 91000.00
from record 14 at 2026-01-02T09:30:00.000080000Z
until record 21 at 2026-01-02T09:30:00.000200000Z
orders 8

recorded rehearsed
accepted 8 6
fills 8 4
cancels 0 1
rejects 0 1
0x1D InvalidPrice 0 1

First difference in each instrument (orders are SESSION:USER-REF-NUM):
symbol record time recorded rehearsed
BTC-USD 16 2026-01-02T09:30:00.000120000Z buy 1:1 accepted: 1.25 at 95000.00 buy 1:1 rejected: 0x1D InvalidPrice

Firms whose results differ (recorded -> rehearsed; prices are averages):
firm symbol accepted rejects cancels fills bought buy price sold sell price
ACME BTC-USD 2 -> 1 0 -> 1 0 3 -> 1 1.5 -> 0.25 90000.0067 -> 90000.00 0 -
BEST BTC-USD 4 -> 3 0 0 -> 1 3 -> 1 0 - 1.5 -> 0.25 90000.0067 -> 90000.00

The orders are the recorded ones. Clients would have reacted to other responses, so results after the first difference \
are an estimate.";
    assert_eq!(lines.join("\n"), wanted, "{}", output.err);
}

/// With the change both streams are one message shorter, so the clients request a number that does not exist.
#[test]
fn sessions_reconnect_although_the_change_shortens_their_streams() {
    let mut venue = small_venue();
    venue.insert(1, risk_bounds(8, 8, 0));
    venue.push(gateway_login(2, 77, SECOND_NS));
    let fixture = journal(&[
        venue,
        vec![command(2, 2, enter(1, b'S', 10, 100)), command(1, 1, enter(1, b'B', 100, 100))],
        vec![login(1, &USERS[0], 4), resume(2, 77, 4)],
        vec![command(1, 2, enter(2, b'B', 1, 100)), command(2, 3, enter(2, b'S', 1, 900))],
        vec![break_trade(1)],
    ]);
    let rehearsed = report(&fixture, &["quantity_max=50"]);
    assert_eq!([&rehearsed["totals"]["recorded"]["accepted"], &rehearsed["totals"]["rehearsed"]["accepted"]], [4, 3]);
    // Trade 1 is another trade now.
    let warning = rehearsed["warnings"][0].as_str().unwrap();
    assert!(warning.starts_with("1 operator command") && warning.ends_with("--until 20"), "{warning}");
}

#[test]
fn the_baseline_is_the_value_since_the_last_change() {
    let order = |number| command(1, 1, enter(number, b'B', 100, 100));
    let fixture = journal(&[
        small_venue(),
        // Records 13 to 15. The venue refuses the revert, which must not undo the rehearsed change.
        vec![order(1), revert("quantity_max")],
        vec![order(2)],
        vec![activate("quantity_max", 500)],
        // The nodes have not reported any feature, which would block a real activation.
        vec![members([1, 0, 0, 0, 0, 0, 0]), order(3), order(4)],
    ]);
    let summary = |more: &[&str]| {
        let it = report(&fixture, &[&["quantity_max=50"], more].concat());
        json!([it["change"]["before"], it["first_sequence"], it["last_sequence"], it["totals"]["rehearsed"]["rejects"]])
    };
    assert_eq!(summary(&[]), json!(["500", 17, 19, 2]));
    assert_eq!(summary(&["--until", "18"]), json!(["500", 17, 18, 1]));
    assert_eq!(summary(&["--until", "15"]), json!(["999999", 13, 15, 2]));
    assert_refused(&fixture, &["quantity_max=500"], 1, "add --until 15");
    assert_refused(&fixture, &["quantity_max=50", "--until", "17"], 1, "has no order");
}

#[test]
fn it_reads_a_running_node_and_writes_nothing() {
    let mut open_journal = begin(&mut NullSink);
    Busy::new(3).batches(&mut open_journal, 20, &mut NullSink);
    let directory = open_journal.directory.path();
    let files = || (fingerprint(&directory.join("journal")), std::fs::read(directory.join("log-buffer")).unwrap());
    let before = files();
    let output = rehearse(directory, &["quantity_max=800"]);
    let end = format!("record {} at", open_journal.builder.machine.last_sequence());
    assert!(output.out.contains(&end) && output.out.contains("No difference"), "{}{}", output.out, output.err);
    assert!(files() == before);
}

#[test]
fn a_change_that_an_activation_would_refuse_is_refused() {
    let fixture = journal(&[small_venue(), vec![command(1, 1, enter(1, b'B', 100, 100))]]);
    for (arguments, text) in [
        (&["speed_bump=on"][..], "no feature speed_bump"),
        (&["speed_bump=1"], "no feature or rule \"speed_bump\""),
        (&["quantity_max=many"], "whole number"),
        (&["quantity_max=0.005"], "`--order-quantity-max` of `lockstep admin define instrument` or `set-limits`"),
        (&["quantity_max=0"], "1 to 999999"),
        // BBBB has a lot size of 10.
        (&["quantity_max=9"], "choose a higher value"),
        (&["reprice_ticks_max=5"], "needs post_only_reprice"),
        (&["work_max=5", "--symbol", "AAAA"], "omit `--symbol`"),
        (&["quantity_max=50", "--symbol", "NONE"], "no instrument \"NONE\""),
    ] {
        assert_refused(&fixture, arguments, 1, text);
    }
}

#[test]
fn a_log_of_a_newer_release_is_refused() {
    let mut open_journal = begin(&mut NullSink);
    Busy::new(3).batches(&mut open_journal, 5, &mut NullSink);
    let mut newer = activate("work_max", 5);
    let Request::ActivateFeature(body) = &mut newer.request else { unreachable!() };
    body.feature = 60;
    append(&mut open_journal, &[newer]).unwrap_err();
    assert_refused(&open_journal.stop(), &["quantity_max=500"], 17, "feature");
}

#[test]
fn a_trimmed_range_needs_the_archive_of_its_own_cluster() {
    let (fixture, days) = rolled_days();
    let other = stopped();
    let from = (days[0].snapshot.time + 1).to_string();
    let wanted = ["quantity_max=500", "--from-time", &from];
    let whole = report(&fixture, &wanted);
    assert_eq!(whole["first_sequence"], days[0].snapshot.sequence + 1);
    let archives = [TempDir::new().unwrap(), TempDir::new().unwrap()];
    let [own, foreign] = archives.each_ref().map(|archive| archive.path().to_str().unwrap());
    assert_eq!(fixture.run(&["archive", "{dir}", "--out", own, "--trim", "--retain-snapshots", "1"]).code, 0);
    assert_eq!(other.run(&["archive", "{dir}", "--out", foreign]).code, 0);

    assert_eq!(report(&fixture, &wanted), whole);
    assert_refused(&fixture, &[&wanted[..], &["--no-archive"]].concat(), 27, "was trimmed");
    assert_refused(&fixture, &[&wanted[..], &["--archive", foreign]].concat(), 1, "belongs to cluster");
    assert_refused(&fixture, &["quantity_max=500", "--archive", &format!("{own}/none")], 11, "cannot open the archive");
    let until = days[0].snapshot.sequence.to_string();
    assert_refused(&fixture, &["quantity_max=500", "--no-archive", "--until", &until], 27, "the log starts at segment");
    // Without a start time, the range is whatever remains.
    let rest = report(&fixture, &["quantity_max=500", "--no-archive"]);
    assert!(rest["first_sequence"].as_u64() > whole["first_sequence"].as_u64());
}

/// Rejects an instrument's orders after the first 100.
const COUNTER: &str = "state count: number = 0\nreject message_rate if count >= 100\nnext count = count + 1\n";

fn rule_file(directory: &TempDir, source: &str) -> String {
    let path = directory.path().join("new.rule");
    std::fs::write(&path, source).unwrap();
    path.to_str().unwrap().to_owned()
}

#[test]
fn a_rule_file_is_rehearsed_like_its_real_deployment() {
    let directory = TempDir::new().unwrap();
    let rehearsed = report(&eventful(&[]).0, &["--rule", &rule_file(&directory, COUNTER)]);
    let (deployed, events) = eventful(&[activate("rules", 1), define_rule(1, COUNTER), activate("order_rule", 1)]);
    assert_eq!(rehearsed["totals"]["rehearsed"]["accepted"], 200);
    assert_totals(&rehearsed["totals"]["rehearsed"], &events);
    let real = report(&deployed, &["looks_max=5000"]);
    assert_eq!(column(&rehearsed, "firms", "rehearsed"), column(&real, "firms", "recorded"));
}

/// Regressions: the range began where another rule had left its slot, and a rule called `price_max` was taken for the
/// feature.
#[test]
fn a_new_named_rule_is_rehearsed_beside_the_recorded_changes_of_others() {
    let orders = |numbers: [u32; 2]| numbers.map(|number| command(1, 1, enter(number, b'B', number, 100))).to_vec();
    let fixture = journal(&[
        small_venue(),
        vec![activate("rules", 1), activate("named_rules", 1)],
        orders([1, 2]),
        vec![define_rule(1, "rule old reject restricted if quantity == 3"), activate("order_rule_2", 1)],
        orders([3, 4]),
        vec![revert("order_rule_2")],
        orders([5, 6]),
    ]);
    let directory = TempDir::new().unwrap();
    let body = "state sent: number = 0 reject message_rate if sent >= 3 next sent = sent + 1";
    let rehearsed = report(&fixture, &["--rule", &rule_file(&directory, &format!("rule new {body}"))]);
    assert_eq!((&rehearsed["change"]["name"], &rehearsed["warnings"]), (&json!("new"), &json!([])));
    assert_eq!(rehearsed["totals"]["rehearsed"]["reject_reasons"], json!({"0x22": 1, "0x28": 2}));
    let reserved = rule_file(&directory, &format!("rule price_max {body}"));
    assert_refused(&fixture, &["--rule", &reserved], 1, "cannot be called `price_max`");
}

/// Regression: the rehearsal had activated `named_rules` already, so the recorded request for it stayed pending. That
/// blocked the other operator's deployment, and the report blamed the difference on the rehearsed rule.
#[test]
fn a_rehearsal_has_the_rules_that_two_operators_have_deployed() {
    let by = |name: &str, command: Command| {
        command.option(PartTag::OPERATOR, name).option(PartTag::OPERATOR_REQUEST, 7u64.to_le_bytes())
    };
    let confirm =
        |name| operator(ConfirmFeature { feature: Feature::of_name(name).unwrap().number, _reserved: [0; 4] });
    let fixture = journal(&[
        small_venue(),
        vec![activate("rules", 1), operator(SetFeatureOperators { operators: 2, _reserved: [0; 7] })],
        vec![by("anna", activate("named_rules", 1))],
        vec![by("ben", confirm("named_rules"))],
        vec![by("ben", define_rule(1, "rule other reject restricted if quantity == 3"))],
        vec![by("ben", activate("order_rule_2", 1))],
        vec![by("anna", confirm("order_rule_2"))],
        vec![command(1, 1, enter(1, b'B', 3, 100))],
    ]);
    let directory = TempDir::new().unwrap();
    let rehearsed = report(&fixture, &["--rule", &rule_file(&directory, "rule new let a = 1")]);
    assert_eq!(rehearsed["totals"]["recorded"]["reject_reasons"], json!({"0x22": 1}));
    assert_eq!(rehearsed["totals"]["rehearsed"], rehearsed["totals"]["recorded"]);
    assert_eq!(rehearsed["warnings"], json!([]));
}

/// Regressions: the baseline included the rejects of an earlier rule of the same name. After a revert of the feature,
/// the rehearsal kept the deleted rules, and put one of them in force in place of the rule that got its number.
#[test]
fn a_new_rule_is_rehearsed_after_its_namesake_and_after_deleted_rules() {
    let order = |number| vec![command(1, 1, enter(number, b'B', 3, 100))];
    let fixture = journal(&[
        small_venue(),
        vec![activate("rules", 1), activate("named_rules", 1)],
        vec![define_rule(1, "rule band reject restricted if quantity == 3"), activate("order_rule_2", 1)],
        order(1),
        vec![revert("order_rule_2")],
        order(2),
        vec![revert("named_rules")],
        vec![activate("named_rules", 1), define_rule(1, "rule other let a = 1"), activate("order_rule_2", 1)],
        order(3),
    ]);
    let directory = TempDir::new().unwrap();
    for (name, range) in [("band", &["--until", "19"][..]), ("new", &[])] {
        let file = rule_file(&directory, &format!("rule {name} let a = 1"));
        let rehearsed = report(&fixture, &[&["--rule", &file], range].concat());
        let recorded = &rehearsed["totals"]["recorded"];
        assert_eq!((&recorded["accepted"], &recorded["rejects"]), (&json!(1), &json!(0)), "{name}");
        assert_eq!((&rehearsed["totals"]["rehearsed"], &rehearsed["warnings"]), (recorded, &json!([])), "{name}");
    }
}

#[test]
fn a_rule_is_rehearsed_on_the_orders_before_its_definition() {
    let orders = |numbers: [u32; 2]| numbers.map(|number| command(1, 1, enter(number, b'B', 1, 100))).to_vec();
    let requested = |command: Command| command.option(PartTag::OPERATOR_REQUEST, 7u64.to_le_bytes());
    let upgrade = "upgrades 2\nstate count: number = 0\nreject restricted if count > 10\nnext count = count + 1\n\
        migrate count = old.count + 10\n";
    let fixture = journal(&[
        small_venue(),
        orders([1, 2]),
        // Records 15 to 17.
        [activate("rules", 1), define_rule(1, COUNTER), define_rule(2, COUNTER.replace("100", "3"))]
            .map(requested)
            .into(),
        orders([3, 4]),
        vec![activate("order_rule", 2)],
        orders([5, 6]),
        vec![requested(define_rule(3, upgrade))],
    ]);
    let rejects = |arguments: &[&str]| {
        let rehearsed = report(&fixture, arguments);
        assert_eq!(rehearsed["warnings"], json!([]));
        rehearsed["totals"]["rehearsed"]["reject_reasons"].clone()
    };
    assert_eq!(rejects(&["order_rule=2", "--until", "19"]), json!({"0x28": 1}));
    assert_eq!(rejects(&["order_rule=1"]), json!({}));
    // Only the migrated count exceeds the limit.
    assert_eq!(rejects(&["order_rule=3"]), json!({"0x22": 1}));
    let directory = TempDir::new().unwrap();
    assert_eq!(rejects(&["--rule", &rule_file(&directory, upgrade)]), json!({"0x22": 1}));

    assert_refused(&fixture, &["order_rule=4"], 1, "would be refused");
    let not_in_force = rule_file(&directory, &upgrade.replace("upgrades 2", "upgrades 1"));
    assert_refused(&fixture, &["--rule", &not_in_force], 1, "would be refused");
    let ill_typed = rule_file(&directory, "reject restricted if quantity + is_buy > 5\n");
    assert_refused(&fixture, &["--rule", &ill_typed], 1, "new.rule:1:");
}
