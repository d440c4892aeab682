//! The current state machine and a future version apply the same log. `lockstep-core-next-release` has a
//! feature, a state field, a record kind and a snapshot section that the current build lacks.
//!
//! Until the feature is activated, both must be identical. Afterwards, the current build must stop
//! with an error that names the feature.

use common::flow::{Mix, step};
use common::oracle::fault::Fault;
use common::pair::{BOUNDS, Pair};
use common::*;
use lockstep_core::image::{LoadError, Section};
use lockstep_core::{ApplyError, Capacity, StateMachine};
use lockstep_core_next_release as future;
use lockstep_record::batch::BatchKind;
use lockstep_record::command::{ConfirmFeature, FinaliseFeature, RevertFeature};
use lockstep_record::event::NullSink;
use lockstep_record::{BatchInfo, PartTag, Policy};
use lockstep_testkit_core as common;
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use std::assert_matches;

const STREAMS: usize = 24;
const STREAM_LENGTH: usize = 300;

fn feature() -> &'static future::Feature {
    let name = "orders_max";
    assert!(lockstep_core::Feature::of_name(name).is_none());
    future::Feature::of_name(name).unwrap()
}

fn activation(value: u64) -> Command {
    let mut command = operator(feature().activation(value));
    for (tag, text) in feature().activation_parts() {
        command.parts.push((tag.0, Policy::Halt, text.to_vec()));
    }
    command
}

/// The sections of an image by their tags, as a snapshot has them.
#[derive(Default, PartialEq)]
struct Image(Vec<(u32, Vec<u8>)>);

impl Image {
    fn of(machine: &StateMachine) -> Self {
        let sections = SavedImage::of(machine).0.into_iter();
        Self(sections.map(|(tag, bytes)| (tag as u32, bytes)).collect())
    }

    /// Like a node, it passes only the sections that a build knows to its state machine.
    fn known<T>(&self, section: fn(u32) -> Option<T>) -> Vec<(T, &[u8])> {
        let sections = self.0.iter();
        let known = sections.filter_map(|(tag, bytes)| Some((section(*tag)?, &bytes[..])));
        known.collect()
    }
}

impl future::image::ImageSink for Image {
    fn section(&mut self, section: future::image::Section) {
        self.0.push((section as u32, Vec::new()));
    }
    fn bytes(&mut self, bytes: &[u8]) {
        self.0.last_mut().unwrap().1.extend_from_slice(bytes);
    }
}

fn image(machine: &future::StateMachine) -> Image {
    let mut image = Image::default();
    machine.write_image(&mut image);
    image
}

fn load(image: &Image) -> Result<StateMachine, LoadError> {
    StateMachine::load_image(Capacity::default(), &image.known(Section::from_u32))
}

fn load_later(image: &Image) -> future::StateMachine {
    let sections = image.known(future::image::Section::from_u32);
    future::StateMachine::load_image(future::Capacity::default(), &sections).unwrap()
}

fn records(commands: &[Command]) -> Records {
    let mut records = Records::default();
    commands.iter().for_each(|command| command.write(&mut records));
    records
}

/// The record that only the future build has.
fn set_order_count(count: u64) -> Records {
    let mut bytes = [0; 64];
    let mut records = Records::default();
    let source = lockstep_record::Source::default();
    let body = future::SetOrderCount(count);
    let length = lockstep_record::RecordWriter::new(&mut bytes, source, &body).finish();
    records.push(&bytes[..length]);
    records
}

fn apply(machine: &mut future::StateMachine, batch: &BatchInfo, records: &Records) {
    let applied = records.with(|bytes| machine.apply(batch, bytes, &mut NullSink));
    applied.unwrap();
}

/// Commands for an inactive feature that only the future build supports.
fn about_the_feature() -> Vec<Command> {
    let number = feature().number;
    let mut commands = vec![operator(ConfirmFeature { feature: number, _reserved: [0; 4] })];
    for instrument in [0, 1, 7] {
        let revert = operator(RevertFeature { feature: number, instrument });
        // Regression: only the build with the feature validated the time, so the two refused it for different reasons.
        let planned = revert.clone().option(PartTag::FEATURE_AT, 0u64.to_le_bytes());
        commands.extend([revert, planned.clone(), planned.option(PartTag::FEATURE_LAST, [1])]);
        commands.push(operator(FinaliseFeature { feature: number, instrument }));
    }
    let ask = |command: Command| command.option(PartTag::OPERATOR_REQUEST, 9u64.to_le_bytes());
    commands.into_iter().map(ask).collect()
}

/// Returns the batches of a random stream with all current features and with commands for the
/// future one.
fn stream(runner: &mut TestRunner) -> Vec<(BatchInfo, Records)> {
    let mut draw = || step().new_tree(runner).unwrap().current();
    let first = draw();
    let bounds = BOUNDS[usize::from(first.pick % 2)];
    let mut pair = Pair::with(Driver::logging(), Fault::None, bounds, first.pick % 14);
    for _ in 0..STREAM_LENGTH {
        let command = draw().command_of(&pair.oracle, Mix::All);
        pair.send(&command).unwrap();
    }
    pair.driver.send(&about_the_feature());
    pair.driver.log.take().unwrap()
}

/// Scenario: a new version changed the meaning of a setting and kept its name. This was discovered
/// five years later, when the setting was needed (Tokyo, 2020).
#[test]
fn builds_agree_until_activation() {
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, b"lockstep differential stream 005");
    let mut runner = TestRunner::new_with_rng(Config::default(), rng);
    let mut batches = 0;
    for _ in 0..STREAMS {
        let mut today = StateMachine::new(Capacity::default());
        let mut later = future::StateMachine::new(future::Capacity::default());
        for (at, (batch, records)) in stream(&mut runner).iter().enumerate() {
            records.with(|bytes| today.apply(batch, bytes, &mut NullSink)).unwrap();
            apply(&mut later, batch, records);
            assert_eq!(today.digest(), later.digest(), "batch {}", batch.index);
            // Each continues from the other's snapshot.
            if at % 97 == 96 {
                let of_today = Image::of(&today);
                let of_later = image(&later);
                assert!(of_today == of_later, "batch {}", batch.index);
                (today, later) = (load(&of_later).unwrap(), load_later(&of_today));
            }
            batches += 1;
        }
        assert_eq!(today.state_hash(), later.state_hash());
    }
    assert!(batches > STREAMS * STREAM_LENGTH);
}

/// Scenario: old nodes ignored a command that new nodes applied (tikv#8967); an old node loaded a
/// new node's snapshot and entered a crash loop (tigerbeetle#2745).
#[test]
fn current_build_refuses_activated_feature_by_name() {
    let mut today = venue();
    let mut later = load_later(&Image::of(&today.machine));
    let order = |number| command(1, 1, enter(number, b'B', 10, 10_000));
    // Before the activation, both builds refuse the new record.
    let mut before = set_order_count(5);
    order(1).write(&mut before);
    let batch = today.batch(BatchKind::Commands, before.count);
    before.with(|bytes| today.machine.apply(&batch, bytes, &mut NullSink)).unwrap();
    apply(&mut later, &batch, &before);
    assert_eq!(today.machine.state_hash(), later.state_hash());

    let activates = records(&[order(2), activation(2), order(3), order(4), order(5)]);
    let batch = today.batch(BatchKind::Commands, activates.count);
    let refused = activates.with(|bytes| today.machine.apply(&batch, bytes, &mut NullSink));
    let refused = refused.unwrap_err();
    assert_matches!(refused, ApplyError::Feature { number, .. } if number == feature().number);
    let since = batch.first_sequence.0 + 1;
    for part in ["orders_max", "release 99.1.0", &format!("record {since}")] {
        assert!(refused.to_string().contains(part), "{refused}");
    }
    apply(&mut later, &batch, &activates);
    // The new rule accepts two of the last three orders.
    assert_eq!(later.open_orders(lockstep_record::SessionId(1)).count(), 4);
    // The count is in the new section, and the new record changes it.
    let trial = future::image::Section::Trial as u32;
    assert_eq!(Section::from_u32(trial), None);
    let section = |count: u32| Some((trial, count.to_le_bytes().to_vec()));
    assert_eq!(image(&later).0.pop(), section(2));
    later = load_later(&image(&later));
    assert_eq!(image(&later).0.pop(), section(2));
    let sets = set_order_count(1);
    let batch = today_batch(&later, batch.timestamp.0 + 1, sets.count);
    apply(&mut later, &batch, &sets);
    assert_eq!(image(&later).0.pop(), section(1));
    let Err(error) = load(&image(&later)) else {
        panic!("the current build loaded the future image");
    };
    assert_matches!(error, LoadError::Feature { number, .. } if number == feature().number);
    for part in ["orders_max", "release 99.1.0", &format!("since record {since}")] {
        assert!(error.to_string().contains(part), "{error}");
    }

    // After a revert, the current build can continue from the future build's state.
    let reverts = records(&[operator(RevertFeature { feature: feature().number, instrument: 0 })]);
    let batch = today_batch(&later, batch.timestamp.0 + 1, reverts.count);
    apply(&mut later, &batch, &reverts);
    let mut again = load(&image(&later)).unwrap();
    let more = records(&[order(6), order(7)]);
    let batch = today_batch(&later, batch.timestamp.0 + 1, more.count);
    apply(&mut later, &batch, &more);
    more.with(|bytes| again.apply(&batch, bytes, &mut NullSink)).unwrap();
    assert_eq!(again.state_hash(), later.state_hash());
}

/// Returns the first batch that the machine has not applied.
fn today_batch(machine: &future::StateMachine, timestamp: u64, record_count: u32) -> BatchInfo {
    BatchInfo {
        kind: BatchKind::Commands,
        term: lockstep_record::Term(1),
        index: lockstep_record::LogIndex(machine.last_index().0 + 1),
        first_sequence: lockstep_record::Sequence(machine.last_sequence().0 + 1),
        record_count,
        timestamp: lockstep_record::Timestamp(timestamp),
        feature_set_version: 0,
    }
}
