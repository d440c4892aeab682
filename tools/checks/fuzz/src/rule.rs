//! Fuzz target for order rules: any bytes are refused with a position, or run without a panic on extreme inputs.
//!
//! The tests of `engine/rule` include this file, so it uses no other module.

pub mod rule_source {
    use lockstep_rule::{Inputs, Rule, Schema, State};

    /// What `upgrades` refers to.
    const OLD: &str = "state count: number = -99999999999999.999999999999999999999999 state busy: bool = true";

    pub fn run(data: &[u8]) {
        let old = Rule::check(OLD.as_bytes(), |_| None).unwrap();
        let mut rule = match Rule::check(data, |_| Some(*old.schema())) {
            Ok(rule) => rule,
            Err(error) => {
                assert!(data.get(error.span.clone()).is_some() && error.line > 0 && error.column > 0);
                let text = format!("{error} {}", error.problem.help());
                return assert!(text.bytes().all(|byte| matches!(byte, b' '..=b'~')), "{text:?}");
            }
        };
        assert_eq!(Schema::from_bytes(&rule.schema().to_bytes()).as_ref(), Some(rule.schema()));
        let mut state = rule.migrate(old.initial_state());
        for (price, quantity, price_decimals, quantity_exponent) in [
            (Some(1_012_500), 100, 4, 0),
            (None, 1, 0, 0),
            (Some(i64::MIN), u32::MAX, 12, -9),
            (Some(i64::MAX), u32::MAX, 0, 9),
        ] {
            let prices = Inputs { price, bid: price, ask: price, last: price, reference: price, ..Inputs::default() };
            let inputs = Inputs { quantity, price_decimals, quantity_exponent, time_ns: u64::MAX, ..prices };
            // A node that has just loaded a snapshot must decide alike.
            let mut restored = Rule::check(data, |_| rule.upgraded_schema().copied()).unwrap();
            let mut restored_state = State::from_bytes(&state.to_bytes(), rule.schema()).unwrap();
            assert_eq!(rule.evaluate(&inputs, &mut state), restored.evaluate(&inputs, &mut restored_state));
            assert_eq!(state, restored_state);
            assert!(State::from_bytes(&rule.revert(state).to_bytes(), old.schema()).is_some());
        }
    }

    /// The sources of the golden rules.
    pub fn seeds() -> Vec<Vec<u8>> {
        let cases = include_str!("../../../../engine/rule/tests/golden/version-1.txt").split("\n=== ").skip(1);
        cases.filter_map(|case| Some(case.split_once('\n')?.1.split("\n> ").next()?.into())).collect()
    }
}
