//! Fuzz target for order rules: any bytes are refused with a position, or run without a panic on extreme inputs.
//!
//! The tests of `engine/rule` include this file, so it uses no other module.

pub mod rule_source {
    use lockstep_rule::{Inputs, Rule, Schema, Scope, State};

    /// What `upgrades 1` refers to. Any other number also has [`OLD_FIRM`].
    const OLD: &str = "state count: number = -99999999999999.999999999999999999999999 state busy: bool = true";

    const OLD_FIRM: &str = "state sent: number = 99999999999999999999999999999999999999 per firm";

    pub fn run(data: &[u8]) {
        let olds = [OLD.to_owned(), format!("version 2 {OLD} {OLD_FIRM}")]
            .map(|it| Rule::check(it.as_bytes(), |_| None).unwrap());
        assign(&olds[1], data);
        let upgraded = |number| if number == 1 { &olds[0] } else { &olds[1] };
        let mut rule = match Rule::check(data, |number| Some(*upgraded(number).schemas())) {
            Ok(rule) => rule,
            Err(error) => {
                assert!(data.get(error.span.clone()).is_some() && error.line > 0 && error.column > 0);
                let text = format!("{error} {}", error.problem.help());
                return assert!(text.bytes().all(|byte| matches!(byte, b' '..=b'~')), "{text:?}");
            }
        };
        let old = upgraded(rule.upgrades().unwrap_or(1));
        let schemas = *rule.schemas();
        assert_eq!(schemas.0.map(|schema| Schema::from_bytes(&schema.to_bytes())), schemas.0.map(Some));
        let mut states = Scope::ALL.map(|scope| rule.migrate(scope, old.initial_state(scope)));
        for (price, quantity, price_decimals, quantity_exponent) in [
            (Some(1_012_500), 100, 4, 0),
            (None, 1, 0, 0),
            (Some(i64::MIN), u32::MAX, 12, -9),
            (Some(i64::MAX), u32::MAX, 0, 9),
        ] {
            let prices = Inputs {
                price,
                bid: price,
                ask: price,
                last: price,
                reference: price,
                previous_close: price,
                ..Inputs::default()
            };
            let inputs = Inputs { quantity, price_decimals, quantity_exponent, time_ns: u64::MAX, ..prices };
            // A node that has just loaded a snapshot must decide alike.
            let mut restored = Rule::check(data, |_| rule.upgraded_schemas().copied()).unwrap();
            let reload = |scope| State::from_bytes(&states[scope as usize].to_bytes(), &schemas[scope]).unwrap();
            let mut restored_states = Scope::ALL.map(reload);
            let step = |rule: &mut Rule, [instrument, firm]: &mut [State; 2]| {
                let verdict = rule.evaluate(&inputs, instrument, firm);
                for (scope, state) in [(Scope::Instrument, instrument), (Scope::Firm, firm)] {
                    rule.update_at_trade(scope, &Inputs { price: price.or(Some(0)), ..inputs }, state);
                    rule.update_at_day(scope, &inputs, state);
                }
                verdict
            };
            assert_eq!(step(&mut rule, &mut states), step(&mut restored, &mut restored_states));
            assert_eq!(states, restored_states);
            for (scope, state) in Scope::ALL.into_iter().zip(states) {
                assert!(State::from_bytes(&rule.revert(scope, state).to_bytes(), &old.schemas()[scope]).is_some());
            }
        }
    }

    /// The same bytes as an operator's values. They are refused, or give a state that a snapshot can hold.
    fn assign(rule: &Rule, data: &[u8]) {
        for scope in Scope::ALL {
            match rule.assigned(scope, rule.initial_state(scope), data) {
                Ok(state) => assert!(State::from_bytes(&state.to_bytes(), &rule.schemas()[scope]).is_some()),
                Err(error) => assert!(data.get(error.span).is_some()),
            }
        }
    }

    /// The sources of the golden rules, and values for the fields of `OLD` and `OLD_FIRM`.
    pub fn seeds() -> Vec<Vec<u8>> {
        let files = [
            include_str!("../../../../engine/rule/tests/golden/version-1.txt"),
            include_str!("../../../../engine/rule/tests/golden/version-2.txt"),
            include_str!("../../../../engine/rule/tests/golden/version-3.txt"),
        ];
        let cases = files.into_iter().flat_map(|file| file.split("\n=== ").skip(1));
        let sources = cases.filter_map(|case| case.split_once('\n')?.1.split("\n> ").next());
        sources.chain(["count=-1_000.5 busy=false", "sent=7"]).map(Into::into).collect()
    }
}
