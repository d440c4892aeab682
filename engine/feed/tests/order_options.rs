//! Every order option is in each list that the compiler cannot check. A failure names the option and the file to edit.

use crate::common::options::{self, Form};
use crate::common::{Driver, Records, activate, command, enter, venue};
use lockstep_core::{ApplyError, FeatureType, REGISTRY};
use lockstep_record::batch::BatchKind;
use lockstep_record::{PartTag, Policy};
use lockstep_wire::ouch::{Encoding, OPTIONS, OptionSpec, OptionTag};

const CORE_TABLE: &str = "`options!` in engine/core/src/matching/request/options.rs";

/// The options that a client can send with an order.
fn order_options() -> impl Iterator<Item = &'static OptionSpec> {
    OPTIONS.iter().filter(|spec| !spec.venue_only)
}

/// The constants of `PartTag` that fit into an option's tag, with their names. It reads the record crate's source.
fn part_tags() -> Vec<(&'static str, OptionTag)> {
    let source = include_str!("../../../journal/record/src/record.rs");
    let (_, rest) = source.split_once("impl PartTag {").unwrap();
    let (constants, _) = rest.split_once("\n}\n").unwrap();
    let constant = |line: &'static str| {
        let (name, value) = line.trim().strip_prefix("pub const ")?.split_once(": Self = Self(")?;
        Some((name, OptionTag(value.strip_suffix(");")?.parse().ok()?)))
    };
    constants.lines().filter_map(constant).collect()
}

fn part_name(spec: &OptionSpec) -> Option<&'static str> {
    part_tags().into_iter().find(|(_, tag)| *tag == spec.tag).map(|(name, _)| name)
}

/// Returns whether the state machine knows an option, whatever its value. An unknown part with this policy stops it.
fn is_known(mut driver: Driver, spec: &OptionSpec) -> bool {
    let mut order = command(1, 1, enter(1, b'B', 10, 10_000));
    order.parts.push((PartTag::from(spec.tag).0, Policy::Halt, vec![0; spec.width.into()]));
    let mut records = Records::default();
    order.write(&mut records);
    match driver.try_apply(BatchKind::Commands, &records) {
        Ok(_) => true,
        Err(ApplyError::HaltPart { .. }) => false,
        Err(error) => panic!("{}: {error}", spec.name),
    }
}

#[test]
fn the_wire_protocol_and_the_records_have_the_same_options() {
    for (name, tag) in part_tags() {
        assert!(tag.spec().is_some(), "add a row for PartTag::{name} in net/wire/src/ouch/option.rs");
    }
    for spec in order_options() {
        assert!(part_name(spec).is_some(), "add a `PartTag` for {} in journal/record/src/record.rs", spec.name);
    }
}

#[test]
fn the_state_machine_knows_every_option() {
    let mut driver = venue();
    for feature in REGISTRY.iter().filter(|feature| feature.value_type == FeatureType::Flag) {
        driver.send(&[activate(feature.name, 1)]);
    }
    for spec in order_options() {
        assert!(is_known(driver.copy(), spec), "add a row for {} to {CORE_TABLE}", spec.name);
    }
}

/// An old log can contain any tag, and must replay as it did when that tag was unknown.
#[test]
fn every_later_option_needs_a_feature() {
    for spec in order_options() {
        // This list is final: release 0.1.0 had these options without a feature.
        let needs_no_feature = matches!(spec.tag.0, 2..=7 | 9..=17 | 24..=28 | 200..=204);
        assert_eq!(is_known(venue(), spec), needs_no_feature, "correct the feature of {} in {CORE_TABLE}", spec.name);
    }
}

#[test]
fn scripts_have_a_name_for_every_option() {
    for spec in order_options() {
        let row = options::OPTIONS.iter().find(|(_, tag, _)| *tag == spec.tag.into());
        let fits = row.is_some_and(|(_, _, form)| match *form {
            Form::Unsigned(width) | Form::Signed(width) | Form::Letters(width) => width == usize::from(spec.width),
            Form::Money => usize::from(spec.width) == size_of::<u128>(),
            Form::Text => spec.encoding == Encoding::Bytes,
        });
        assert!(fits, "{} needs a row with its width in engine/core/tests/common/options.rs", spec.name);
    }
}

/// Once the flow has an option, the differential test fails until the oracle has it too.
#[test]
fn the_random_flow_has_every_option() {
    const EXCEPTIONS: [OptionTag; 10] = [
        // Matching does not act on these.
        OptionTag::DISCRETION_PRICE,
        OptionTag::DISCRETION_PRICE_TYPE,
        OptionTag::DISCRETION_PEG_OFFSET,
        OptionTag::ROUTE,
        OptionTag::HANDLE_INST,
        OptionTag::SHARES_LOCATED,
        // `engine/core/tests/common/funded.rs` generates this one.
        OptionTag::CASH_ORDER_QUANTITY,
        // `engine/core/tests/orders/client_order_ids.rs` and `scenarios/client-options.txt` test these.
        OptionTag::KEEP_PRIORITY,
        OptionTag::SCALE,
        OptionTag::LONG_CLIENT_ORDER_ID,
    ];
    let source = include_str!("../../core/tests/common/flow.rs");
    for spec in order_options().filter(|spec| !EXCEPTIONS.contains(&spec.tag)) {
        let is_generated = part_name(spec).is_some_and(|name| source.contains(&format!("PartTag::{name},")));
        assert!(is_generated, "generate {} in engine/core/tests/common/flow.rs", spec.name);
    }
}

/// The specification of OUCH describes the other options.
#[test]
fn every_option_of_the_venue_is_documented() {
    let page = include_str!("../../../docs/reference/wire-protocol.md");
    for OptionSpec { name, .. } in order_options().filter(|spec| spec.tag > OptionTag::USER_REF_IDX) {
        assert!(page.contains(name), "describe {name} in docs/reference/wire-protocol.md");
    }
}
