//! Every later build must match a release's logs identically. A rule change that is not gated by a
//! feature fails here.
//!
//! `released/*.log` has the records of short days, and the digest of all events after each batch:
//!
//! - random days of the differential test. Each oracle fault changes one rule, and at least one day detects it;
//! - in `*-written.log` all scenarios of `scenarios/*.txt`, days with the kinds of records that random days lack, and
//!   days through a gateway.
//!
//! **These files never change.** After the oracle gains a feature, or a fault that no day detects,
//! this command adds a file with the missing days:
//!
//! ```sh
//! cargo test -p lockstep-core --test machine -- --ignored generate_release_days
//! ```

use crate::common::flow::{Mix, Step, step};
use crate::common::oracle::fault::{
    ALL_FAULTS, BROKER_FAULTS, CORRECTED_FUNDS_FAULTS, EXPIRY_FAULTS, FUNDS_FAULTS, Fault, SIGNED_FAULTS,
};
use crate::common::pair::{BOUNDS, Pair};
use crate::common::released::{Stream, all, directory, encode};
use crate::common::scaled::{set_rates, with_scale};
use crate::common::scenario;
use crate::common::signed::FLOORS;
use crate::common::*;
use crate::scenarios;
use lockstep_core::{Capacity, Guard, Guarded, REGISTRY, StateMachine, supported_features};
use lockstep_record::command::{
    ClusterCommand, CommitDefinition, ConfirmFeature, EnterOrder, Handover, ReportMember, SetFeatureOperators,
    SetLimits, SkipRecord,
};
use lockstep_record::event::NullSink;
use lockstep_record::{BatchInfo, InstrumentId, Kind, PartTag, Record, SessionId};
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use std::collections::{BTreeMap, BTreeSet};

/// File name suffix for hand-written days.
const WRITTEN: &str = "-written";

#[test]
fn released_logs_replay_identically() {
    replay_released_logs(None);
}

/// The publisher's state machine allocates its tables as the book grows.
#[test]
fn tables_that_grow_on_demand_give_the_same_results() {
    replay_released_logs(Some(1));
}

fn replay_released_logs(orders_reserved: Option<u32>) {
    let mut records = 0;
    for (release, streams) in all() {
        for (day, stream) in streams.iter().enumerate() {
            let mut machine = StateMachine::new(Capacity { orders_reserved, ..Capacity::default() });
            for (batch, body, digest) in &stream.batches {
                machine.reserve_orders(batch.record_count);
                let applied = body.with(|bytes| machine.apply(batch, bytes, &mut NullSink));
                applied.unwrap();
                assert!(
                    machine.digest() == *digest,
                    "release {release}, day {day}: records {} to {} have other events now.\n\
                     Existing logs would replay to another state. A change to matching needs a feature: \
                     docs/design/testing.md, \"A change to matching\".\n{:#?}",
                    batch.first_sequence,
                    machine.last_sequence(),
                    body.commands(),
                );
                records += body.count;
            }
            assert_eq!(machine.state_hash(), stream.state_hash, "{release}, day {day}");
        }
    }
    assert!(records > 1_000, "only {records} records");
}

#[test]
fn released_days_cover_every_record_kind() {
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
    let known = (1..=u16::MAX).map(Kind).filter(|kind| kind.name().is_some());
    let lacking: Vec<_> = known.filter(|kind| !kinds.contains(kind)).collect();
    assert!(lacking.is_empty(), "no day has {lacking:?}");
}

#[test]
fn released_days_activate_every_feature() {
    let batches = [logs(false), logs(true)].into_iter().flatten().flatten();
    let activated = |command: Command| match command.request {
        Request::ActivateFeature(body) if body.value != body.default_value => Some(body.feature),
        _ => None,
    };
    let numbers: BTreeSet<_> = batches.flat_map(|(_, records)| records.commands()).filter_map(activated).collect();
    // Release 99 is the trial release of `engine/core/next-release`.
    let released = REGISTRY.iter().filter(|feature| !feature.release.starts_with("99."));
    let lacking: Vec<_> = released.filter(|it| !numbers.contains(&it.number)).map(|it| it.name).collect();
    assert!(lacking.is_empty(), "no day activates {lacking:?}: add one, and run the command at the top of released.rs");
}

/// Applies the records to the machine and to an oracle with a fault. Returns whether they differ.
fn shows(stream: &[(BatchInfo, Records)], fault: Fault) -> bool {
    let mut pair = Pair::before_all(Driver::default(), fault);
    for (batch, records) in stream {
        pair.driver.timestamp = batch.timestamp.0 - 1;
        let played = if batch.kind.begins_term() {
            pair.term_start()
        } else {
            pair.begin_batch();
            records.commands().iter().for_each(|command| pair.add(command));
            pair.end_batch()
        };
        if played.is_err() {
            return true;
        }
    }
    // The state hash covers what no event reveals.
    pair.compare_books().is_err()
}

/// Number of days searched for one that detects a fault.
const DAYS_DRAWN_MAX: usize = 3_000;

type Log = Vec<(BatchInfo, Records)>;

/// Returns the hand-written days or the random ones. The oracle does not implement everything in
/// the hand-written days.
fn logs(are_written: bool) -> Vec<Log> {
    let files = all().into_iter();
    let files = files.filter(|(name, _)| name.ends_with(WRITTEN) == are_written);
    let log = |stream: Stream| {
        let batches = stream.batches.into_iter();
        batches.map(|(batch, records, _)| (batch, records)).collect()
    };
    let mut logs = Vec::from_iter(files.flat_map(|(_, streams)| streams).map(log));
    // Most faults have a short day, so a search for one seldom replays the long days.
    logs.sort_by_key(Vec::len);
    logs
}

/// Ensures that no rule can change without changing the result of some day. Regression: the test had its own list of
/// the faults, which lacked those of brokers and of market buys.
#[test]
#[ignore = "slow: CI runs it"]
fn released_days_detect_every_fault() {
    let logs = logs(false);
    assert!(logs.iter().all(|log| !shows(log, Fault::None)));
    let is_detected = |fault| logs.iter().any(|log| shows(log, fault));
    let undetected = Vec::from_iter(ALL_FAULTS.iter().filter(|fault| !is_detected(**fault)));
    assert!(undetected.is_empty(), "no day detects {undetected:?}");
}

/// What a random day concentrates on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Any,
    Limits,
    /// Frequent rolls, and slices that remove one expired order.
    Rolls,
    /// Prices around zero.
    Signs,
    /// Funded instruments and transfers.
    Funds,
    /// The same with the feature `corrections_0_3`.
    MarketBuys,
    /// Broker sessions.
    Brokers,
}

/// A random day as a log, with at most `longest` records per batch.
fn day(runner: &mut TestRunner, mix: Mix, longest: u16, subject: Subject) -> Log {
    let mut draw = || {
        let step = step().new_tree(runner).unwrap().current();
        match subject {
            Subject::Any | Subject::Funds | Subject::MarketBuys | Subject::Signs => step,
            Subject::Limits => step.about_limits(),
            Subject::Brokers => [Step::about_depth, Step::about_limits][usize::from(longest > 2)](step),
            Subject::Rolls => step.about_rolls(),
        }
    };
    let first = draw();
    let bounds = BOUNDS[usize::from(first.pick % 2)];
    let allocation = match mix {
        Mix::All => first.quantity % 14,
        Mix::Allocations => first.quantity % 5,
        Mix::Stops | Mix::Auctions | Mix::Pegs => 7,
    };
    let mut pair = match subject {
        Subject::Signs => Pair::signed(Driver::logging(), Fault::None, bounds, allocation, FLOORS[0]),
        _ => Pair::with(Driver::logging(), Fault::None, bounds, allocation),
    };
    if subject == Subject::Rolls {
        pair.send(&continuous_calendar()).unwrap();
        pair.send(&activate("work_max", 99)).unwrap();
    }
    if subject == Subject::MarketBuys {
        pair.send(&activate("corrections_0_3", 1)).unwrap();
    }
    let is_funded = matches!(subject, Subject::Funds | Subject::MarketBuys);
    if is_funded {
        pair.fund(&first, allocation).unwrap();
    }
    if subject == Subject::Brokers {
        pair.add_brokers(&first).unwrap();
    }
    let command_of = if is_funded { Step::funded_command } else { Step::command_of };
    for _ in 0..300 {
        let one = draw();
        pair.pass_time(&one).unwrap();
        pair.begin_batch();
        for _ in 0..=u16::from(one.side) % longest {
            let step = draw();
            let command = command_of(&step, &pair.oracle, mix);
            let command = if subject == Subject::Brokers { step.for_brokers(command, &pair.oracle) } else { command };
            pair.add(&command);
        }
        pair.end_batch().unwrap();
    }
    pair.driver.log.take().unwrap()
}

/// Removes batches as long as the day still detects the fault, and reassigns the log positions.
fn shortened(log: &[(BatchInfo, Records)], fault: Fault) -> Log {
    let place = |kept: Vec<(BatchInfo, Records)>| {
        let mut first = 1;
        let mut placed = kept;
        for ((batch, records), index) in placed.iter_mut().zip(1..) {
            batch.index.0 = index;
            batch.first_sequence.0 = first;
            first += u64::from(records.count);
        }
        placed
    };
    let mut log = log.to_vec();
    let mut size = log.len() / 2;
    while size != 0 {
        // The first batch sets the capacities, which every log begins with.
        let mut at = 1;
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

fn report(node: u64) -> Command {
    operator(ReportMember {
        node,
        binary_hash: [node as u8; 16],
        features: supported_features(&Capacity { features_max: 11, ..Capacity::default() }),
        state_bytes_max: 0,
        release: [0, 1, 0],
        image_version: lockstep_core::image::IMAGE_VERSION as u16,
    })
}

/// Random days of a standalone node, with connections through a gateway and cancel-only windows.
fn gateway_days() -> Vec<Log> {
    let mut runner = TestRunner::deterministic();
    let day = |number: usize| {
        let mut pair = Pair::with(Driver::logging(), Fault::None, BOUNDS[number % 2], 7);
        for _ in 0..400 {
            let step = step().new_tree(&mut runner).unwrap().current();
            pair.pass_time(&step).unwrap();
            if step.variation % 50 == 2 {
                pair.term_start().unwrap();
            }
            pair.send(&step.gateway_command(&pair.oracle)).unwrap();
        }
        pair.driver.send(&[report(0)]);
        pair.driver.log.take().unwrap()
    };
    (0..8).map(day).collect()
}

/// A day with the kinds of records that neither the random days nor the scenarios have.
fn rare() -> Log {
    let mut driver = venue_of(Driver::logging());
    let mut asked = 0u64;
    // The state machine reports a result for each command, and the results are part of the digest.
    let mut give = |who: &str, command: Command| {
        asked += 1;
        let command = command.option(PartTag::OPERATOR, who);
        let command = command.option(PartTag::OPERATOR_REQUEST, asked.to_le_bytes());
        driver.send(&[command]);
    };
    give("uid 1", members([1, 2, 3, 0, 0, 0, 0]));
    for node in 1..=3 {
        give("uid 1", activate("quantity_max", 50));
        give("uid 1", report(node));
    }
    let transfer = operator(ClusterCommand { node: 1 });
    give("uid 1", transfer.option(PartTag::COMMAND, "transfer_leadership"));
    let operators = |operators| operator(SetFeatureOperators { operators, _reserved: [0; 7] });
    let confirm = |feature| operator(ConfirmFeature { feature, _reserved: [0; 4] });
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
    driver.send(&orders);
    driver.send(&[operator_disconnect(3), gateway_login(3, 5, 1_000)]);
    // At the position of an order that was removed from the log, and later.
    for sequence in [driver.machine.last_sequence().0 + 1, 20] {
        driver.send(&[operator(SkipRecord {
            sequence,
            session: 1,
            user_ref_num: 2,
            user_ref_idx: 0,
            _reserved: [0; 7],
        })]);
    }
    driver.send(&[command(1, 1, enter(3, b'S', 1, 10_000))]);
    driver.send(&[resume(3, 5, 1), gateway_login(3, 6, 1_000)]);
    driver.start_timeline(7, 1 << 50);
    driver.send(&[resume(3, 6, 1), close_day()]);
    driver.log.take().unwrap()
}

/// A day with an order rule, its upgrade, and a revert by a guard.
fn order_rules() -> Log {
    let first = "state count: number = 0
        reject restricted if quantity > 100 or is_short or firm == \"BEST\" and is_ioc
        next count = count + 1";
    let second = "upgrades 1
        state is_busy: bool = false
        reject fat_finger if is_busy and has_price and has_bid and has_last and price > max(bid, last) * 1.05
        migrate is_busy = old.count >= 2
        revert count = if is_busy then 2.5 else 0";
    let guard = Guard { firms: 1, ..Guard::new(Guarded::Rejects, 0, 1, 1_000) };
    let mut driver = venue_of(Driver::logging());
    driver.send(&[define_rule(1, first), activate("rules", 1), define_rule(1, first), activate("order_rule", 1)]);
    driver.send(&[
        command(1, 1, enter(1, b'B', 101, 10_000)),
        command(1, 1, enter(2, b'B', 100, 10_000)),
        command(2, 1, enter(1, b'T', 10, 10_000)),
        command(2, 1, enter(2, b'S', 10, 10_000)),
    ]);
    driver.send(&[define_rule(2, second), activate("order_rule", 2).option(PartTag::FEATURE_GUARD, guard.bytes())]);
    // Enough orders for a second sample of the state in the digest.
    for number in 3..70 {
        let price = if number < 6 { 10_600 } else { 9_000 };
        driver.send(&[command(1, 1, EnterOrder { time_in_force: b'3', ..enter(number, b'B', 1, price) })]);
    }
    assert_eq!(driver.machine.features().order_rules[0], 1);
    driver.log.take().unwrap()
}

/// A day with a staged calendar and password, and with logins while the password changes.
fn access() -> Log {
    let mut driver = venue_of(Driver::logging());
    let bob = || define_session(2, 2, &USERS[1]);
    let verified = |sequence: u64| login(2, &USERS[1], 0).option(PartTag::CREDENTIAL_SEQUENCE, sequence.to_le_bytes());
    let calendar = set_calendar(b'T').option(PartTag::HOLIDAYS, 20_250_102u32.to_le_bytes());
    let commit = CommitDefinition { revision: driver.machine.definition_revision().0, records: 2, _reserved: 0 };
    let staged = |command: Command, at: u32| command.option(PartTag::STAGED, at.to_le_bytes());
    driver.send(&[staged(calendar, 0), staged(bob().option(PartTag::PASSWORD_HASH, "$first"), 1), operator(commit)]);
    let first = driver.machine.last_sequence().0;
    driver.send(&[verified(first)]);
    driver.send(&[bob().option(PartTag::PASSWORD_HASH, "$second")]);
    driver.send(&[verified(first), verified(first + 2), bob()]);
    driver.log.take().unwrap()
}

/// Days of a venue that never closes: scales and rates, a negative price, a GTC order whose number is reached again,
/// and a contract from its listing to the reuse of its locate.
fn continuous() -> Log {
    const CONTRACT: u32 = 70_000;
    const EXPIRY: u64 = 1_000;
    let order = |session, number, symbol: &[u8; 8], side, quantity, price| {
        let body = EnterOrder { symbol: *symbol, time_in_force: b'1', ..enter(number, side, quantity, price) };
        command(session, 1, body)
    };
    let mut driver = venue_of(Driver::logging());
    let coin = with_scale(define_instrument(3, b"COIN    ", 1, 1), (2, -5));
    let power = define_contract(CONTRACT, b"POWER   ", EXPIRY);
    let limits = SetLimits {
        order_notional_max: 0,
        open_notional_max: 300_000 * 10_000,
        long_max: 0,
        short_max: 0,
        gross_max: 0,
        order_quantity_max: 0,
        open_orders_max: 0,
        id: 1,
        scope: b'S',
        _reserved: [0; 3],
    };
    driver.send(&[
        continuous_calendar(),
        risk_bounds(16, 16, 0),
        set_rates("USD", &[("EUR", 1_080_000_000)]),
        coin.option(PartTag::QUOTE_CURRENCY, "EUR"),
        power.option(PartTag::PRICE_MIN, (-100_000i32).to_le_bytes()),
        operator(limits),
    ]);
    let mut send = |commands: &[Command], wanted: &str| {
        let output = lines(&driver.send(commands)).join("\n");
        assert!(output.contains(wanted), "no {wanted:?} in\n{output}");
    };
    // 1 at EUR 250,000.01 is within the limit. Another 0.15 exceeds it only because of the rate.
    send(&[order(1, 1, b"COIN    ", b'B', 100_000, 25_000_001)], "1: accepted");
    send(&[order(1, 2, b"COIN    ", b'B', 15_000, 25_000_001)], "1: rejected");
    send(&[order(2, 1, b"POWER   ", b'S', 9, -52_500)], "2: accepted");
    send(&[order(1, 3, b"POWER   ", b'B', 5, 0)], "1: executed");
    send(&[command(1, 1, enter(4, b'B', 5, 10_000)), roll_day(20_250_102)], "rolled");
    send(&[query_open_orders(1, 1)], "1: canceled #4");
    send(&[order(2, 2, b"COIN    ", b'S', 1, 25_000_001)], "1: executed");
    for number in [1 << 31, u32::MAX] {
        send(&[command(1, 1, enter(number, b'B', 1, 10_000))], "1: accepted");
    }
    send(&[command(1, 1, enter(1, b'B', 1, 10_000))], "1: rejected");
    driver.timestamp = EXPIRY;
    driver.send(&[settle_instrument(CONTRACT, -100)]);
    driver.send(&[roll_day(20_250_103)]);
    driver.send(&[define_contract(CONTRACT + 1, b"POWER   ", 2 * EXPIRY)]);
    let listed = driver.machine.instrument(InstrumentId(CONTRACT + 1));
    assert_eq!(listed.map(|view| view.locate.0), Some(4));
    driver.send(&[order(2, 3, b"POWER   ", b'S', 1, 100)]);
    driver.log.take().unwrap()
}

/// A day of partition 5 with `market_status`, and trades in two timelines.
fn partition() -> Log {
    let trade = |driver: &mut Driver, epoch: u32| {
        let orders =
            [(1, b'B'), (2, b'S')].map(|(session, side)| command(session, epoch, enter(epoch, side, 1, 10_000)));
        let output = lines(&driver.send(&orders)).join("\n");
        assert!(output.contains("1: executed"), "no trade in\n{output}");
    };
    let mut driver = Driver::logging();
    driver.send(&[activate("partition", 5)]);
    let mut driver = venue_of(driver);
    driver.send(&[activate("market_status", 1)]);
    trade(&mut driver, 1);
    driver.start_timeline(7, 1 << 50);
    driver.send(&[login(1, &USERS[0], 1), login(2, &USERS[1], 1)]);
    trade(&mut driver, 2);
    assert_eq!((driver.machine.features().partition, driver.machine.features().market_status), (5, true));
    driver.log.take().unwrap()
}

/// A day with `reprice_ticks_max`: one post-only order is repriced by a tick, and one that needs two ticks is
/// cancelled.
fn reprice_limit() -> Log {
    let post_only = |number, price| command(1, 1, enter(number, b'B', 1, price)).option(PartTag::POST_ONLY, "P");
    let mut driver = venue_of(Driver::logging());
    driver.send(&[activate("post_only_reprice", 1)]);
    driver.send(&[activate("reprice_ticks_max", 1)]);
    driver.send(&[command(2, 1, enter(1, b'S', 1, 10_000)), post_only(1, 10_000), post_only(2, 10_100)]);
    assert_eq!([1, 2].map(|session| driver.machine.open_orders(SessionId(session)).count()), [1, 1]);
    driver.log.take().unwrap()
}

/// A day whose state has the term in which its timeline began, which is not the last term.
fn timeline_term() -> Log {
    let mut driver = venue_of(Driver::logging());
    driver.send(&[activate("corrections_0_3", 1), activate("corrections_0_4", 1)]);
    driver.start_timeline(7, 1 << 50);
    driver.term_start();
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
    let files = (1..).map(|number| directory().join(format!("{release}-{number}{name}.log")));
    let free = files.into_iter().find(|file| !file.exists());
    std::fs::write(free.unwrap(), bytes).unwrap();
}

#[test]
#[ignore = "creates files that are checked in"]
fn generate_release_days() {
    let bytes = |log: &Log| -> Vec<Vec<u8>> {
        let records = log.iter().map(|(_, records)| records);
        records.map(|records| records.with(<[u8]>::to_vec)).collect()
    };
    let known: BTreeSet<_> = logs(true).iter().map(bytes).collect();
    let written = scenarios::all();
    let written = written.iter().map(|(_, one)| scenario::log_of(one));
    let written: Result<Vec<_>, _> = written
        .chain([rare(), access(), continuous(), order_rules(), partition(), reprice_limit(), timeline_term()].map(Ok))
        .chain(
            [
                crate::risk::transfers::series_day,
                crate::orders::restatement::session_terms_day,
                crate::risk::stopped_venue::frozen_day,
                crate::risk::transfers::canceled_day,
                crate::risk::assets::raised_day,
                crate::cancels::pending_cancels::sliced_day,
                crate::market::overdue::overdue_day,
                crate::market::outage::reconnect_day,
                crate::market::price_band::drift_day,
                crate::features::named_rules_model::named_rules_day,
            ]
            .map(|day| Ok(day(Driver::logging()).log.take().unwrap())),
        )
        .chain(gateway_days().into_iter().map(Ok))
        .collect();
    let mut written = written.unwrap();
    written.retain(|log| !known.contains(&bytes(log)));
    write(&written, WRITTEN);

    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, b"lockstep differential stream 006");
    let mut runner = TestRunner::new_with_rng(Config::default(), rng);
    let mut drawn: BTreeMap<Subject, Vec<Log>> = BTreeMap::new();
    let known = logs(false);
    // Whole days, also for rules that no fault changes.
    let mixes = [Mix::All, Mix::Stops, Mix::Auctions, Mix::Allocations, Mix::Pegs];
    let whole = mixes.into_iter().zip([2, 8].into_iter().cycle());
    let whole = whole.map(|(mix, longest)| day(&mut runner, mix, longest, Subject::Any));
    let mut days: Vec<Log> = whole.collect();
    days.retain(|day| !known.iter().map(bytes).any(|known| known == bytes(day)));
    // These are for faults that the random days do not reach.
    let chosen = [crate::risk::notional::negative_offer(), crate::risk::transfers::requests_after_cancel()];
    let chosen = chosen.map(|commands| {
        let mut pair = Pair::with(Driver::logging(), Fault::None, BOUNDS[1], 7);
        commands.iter().try_for_each(|command| pair.send(command)).unwrap();
        pair.driver.log.take().unwrap()
    });
    let mut undetected = Vec::new();
    for &fault in ALL_FAULTS {
        if known.iter().chain(&days).any(|day| shows(day, fault)) {
            continue;
        }
        if let Some(day) = chosen.iter().find(|day| shows(day, fault)) {
            days.push(shortened(day, fault));
            continue;
        }
        let (subject, mix) = match SIGNED_FAULTS.iter().find(|(signed, _)| *signed == fault) {
            Some((_, mix)) => (Subject::Signs, *mix),
            None if EXPIRY_FAULTS.contains(&fault) => (Subject::Rolls, Mix::All),
            None if FUNDS_FAULTS.contains(&fault) => (Subject::Funds, Mix::All),
            None if CORRECTED_FUNDS_FAULTS.contains(&fault) => (Subject::MarketBuys, Mix::All),
            None if BROKER_FAULTS.contains(&fault) => (Subject::Brokers, Mix::All),
            None => (Subject::Any, Mix::All),
        };
        let drawn = drawn.entry(subject).or_default();
        let found = (0..DAYS_DRAWN_MAX).find(|&at| {
            if at == drawn.len() {
                let subject = match subject {
                    Subject::Any if at % 7 == 6 => Subject::Limits,
                    other => other,
                };
                drawn.push(day(&mut runner, mix, [2, 8][at % 2], subject));
            }
            shows(&drawn[at], fault)
        });
        let Some(at) = found else {
            undetected.push(fault);
            continue;
        };
        days.push(shortened(&drawn[at], fault));
        println!("{fault:?}: {} batches", days.last().unwrap().len());
    }
    write(&days, "");
    assert!(undetected.is_empty(), "no day detects {undetected:?}");
}
