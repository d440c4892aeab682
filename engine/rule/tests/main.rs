//! Tests of the language through its public interface: limits, hostile sources and the bytes of snapshots.

#[path = "../../../tools/checks/fuzz/src/rule.rs"]
mod fuzz;
mod reference;
mod released;

use lockstep_random::Random;
use lockstep_rule::{DEPTH_MAX, Problem, Rule, SIZE_MAX, SOURCE_BYTES_MAX, Schema, Scope, State};
use lockstep_test_support::sized;

fn problem(source: impl AsRef<[u8]>) -> Option<Problem> {
    Rule::check(source.as_ref(), |_| None).err().map(|error| error.problem)
}

/// The limits of version 1 never change.
#[test]
fn a_rule_at_a_limit_is_accepted_and_the_next_larger_is_refused() {
    assert_eq!((SOURCE_BYTES_MAX, SIZE_MAX, DEPTH_MAX), (3584, 200, 32));
    let check = |limit: usize, source: fn(usize) -> String, expected| {
        assert_eq!((problem(source(limit)), problem(source(limit + 1))), (None, Some(expected)));
    };
    check(SOURCE_BYTES_MAX, |length| format!("{:length$}", "let x = 1"), Problem::TooLong);
    check(SIZE_MAX, |size| format!("let x = 1{}", " + time".repeat(size - 1)), Problem::TooLarge);
    check(DEPTH_MAX - 1, |depth| format!("let x = {}1{}", "(".repeat(depth), ")".repeat(depth)), Problem::TooDeep);
    check(32, |length| format!("let {} = 1", "x".repeat(length)), Problem::NameTooLong);
    check(4, |count| (0..count).map(|n| format!("state f{n}: bool = true\n")).collect(), Problem::TooManyFields);
    check(38, |digits| format!("let x = {}", "9".repeat(digits)), Problem::InvalidNumber);
    check(24, |places| format!("let x = 0.{}000", "9".repeat(places)), Problem::InvalidNumber);
    // Four prices need 412 bits of the 510.
    check(98, |bits| format!("let x = bid * bid * bid * bid * {}", (1u128 << bits) - 1), Problem::TooWide);
}

#[test]
fn deep_nesting_is_refused_on_a_small_stack() {
    let check = || {
        for opening in ["(", "-", "not ", "abs(", "min(1,", "if ", "if true then ", "if true then 1 else ", "1+1*("] {
            let source = format!("let x = {}", opening.repeat((SOURCE_BYTES_MAX - 8) / opening.len()));
            assert_eq!(problem(source), Some(Problem::TooDeep), "{opening}");
        }
    };
    std::thread::Builder::new().stack_size(256 << 10).spawn(check).unwrap().join().unwrap();
}

#[test]
fn a_comment_cannot_hide_code_or_control_a_terminal() {
    assert_eq!(problem("# 5 € \"/\t\r\nlet x = 1 # end"), None);
    for hidden in ['\r', '\x1b', '\u{85}', '\u{2028}', '\u{202e}', '\u{2066}'] {
        assert_eq!(problem(format!("let x = 1 # {hidden}let y = 2")), Some(Problem::Character(hidden)));
    }
    let error = Rule::check(b"let x = 1\n# \xe2\x82\xac\xff", |_| None).unwrap_err();
    assert_eq!(error.to_string(), "line 2, column 4: the rule is not UTF-8 text");
}

/// Snapshots hold these bytes.
#[test]
fn a_state_and_a_schema_have_one_byte_form() {
    let rule = Rule::check(b"state on: bool = true state x: number = -2.50", |_| None).unwrap();
    let initial_state = rule.initial_state(Scope::Instrument);
    let fields = &rule.schemas()[Scope::Instrument];
    let state = [&1i128.to_le_bytes()[..], &[0], &(-25i128).to_le_bytes(), &[1], &[0; 34]].concat();
    assert_eq!(initial_state.to_bytes()[..], state);
    // A boolean of 2, a boolean with places, -30 with a trailing zero, over 38 digits, 25 places, an unused field.
    for (offset, byte) in [(0, 2), (16, 1), (17, 0xE2), (32, 0x80), (33, 25), (34, 1)] {
        let mut bytes = initial_state.to_bytes();
        bytes[offset] = byte;
        assert_eq!(State::from_bytes(&bytes, fields), None, "byte {offset}");
    }
    let schema = [format!("{:32}\x02{:32}\x01", "on", "x").as_bytes(), &[0; 66]].concat();
    assert_eq!(fields.to_bytes()[..], schema);
    // Invalid names, a text field, a gap, an unused field.
    for (offset, byte) in [(0, b'1'), (5, 0x1B), (33, b' '), (32, 3), (32, 0), (66, b'y')] {
        let mut bytes = fields.to_bytes();
        bytes[offset] = byte;
        assert_eq!(Schema::from_bytes(&bytes), None, "byte {offset}");
    }
}

#[test]
fn texts_that_are_compared_with_a_firm_or_symbol_are_listed() {
    let source = br#"let who = firm let vip = "ALFA01" reject restricted if who == vip or "X" != symbol or "A" == "B""#;
    let rule = Rule::check(source, |_| None).unwrap();
    assert_eq!(Scope::ALL.map(|scope| Vec::from_iter(rule.names(scope))), [["X"], ["ALFA01"]]);
}

#[test]
fn a_field_is_lost_unless_a_conversion_keeps_or_reads_it() {
    let old = Rule::check(b"rule r state a: number = 0 state b: number = 0 state c: number = 0 per firm", |_| None);
    let old = old.unwrap();
    let source = "rule r upgrades 1 state a: number = 0 state x: number = 0 state y: bool = true state c: number = 0
        migrate a = 0 migrate x = old.b revert b = x revert c = 0";
    let new = Rule::check(source.as_bytes(), |_| Some(*old.schemas())).unwrap();
    assert_eq!((new.lost_by_migration(), new.lost_by_revert()), (vec!["c"], vec!["y", "c"]));
    assert_eq!((new.name(), old.size(), old.lost_by_revert()), (Some("r"), 3, vec![]));
}

#[test]
fn a_rule_of_version_1_is_told_what_needs_version_2() {
    for source in ["reject restricted if is_stop", "state a: number = 0 per firm", "state a: number = 0 on day a = 0"] {
        assert!(problem(source).unwrap().help().contains("`version 2`"), "{source}");
        assert_eq!(problem(format!("version 2 {source}")), None);
    }
}

/// Runs the fuzz target on its seeds, with random bytes replaced and random pieces moved between them.
#[test]
fn damaged_sources_are_refused_or_harmless() {
    let seeds = fuzz::rule_source::seeds();
    let mut random = Random(1);
    for _ in 0..sized(10_000, 1_000_000) {
        let mut source = random.pick(&seeds).clone();
        let other = random.pick(&seeds);
        let [at, from] = [source.len(), other.len()].map(|length| random.below(length as u64) as usize);
        match random.below(3) {
            0 => source[at] = random.next() as u8,
            1 => source.truncate(at),
            _ => drop(source.splice(at..at, other[from..].iter().copied().take(random.below(20) as usize))),
        }
        fuzz::rule_source::run(&source);
    }
}
