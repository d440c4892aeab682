//! Runs `golden/version-1.txt`, whose header describes its format.

use lockstep_rule::{Inputs, Rule, Schema, State, Verdict};

/// Price decimals and quantity exponent. A rule means the same at each.
const SCALES: [(u8, i8); 3] = [(4, 0), (6, 1), (12, -5)];

#[test]
fn version_1_accepts_refuses_and_decides_as_released() {
    let cases: Vec<_> = include_str!("golden/version-1.txt").split("\n=== ").skip(1).collect();
    assert!(cases.len() >= 50);
    for scale in SCALES {
        let mut last = (Schema::default(), State::EMPTY);
        for case in &cases {
            let (title, body) = case.split_once('\n').unwrap();
            let mut parts = body.trim_end().split("\n> ");
            let checked = Rule::check(parts.next().unwrap().as_bytes(), |number| (number == 1).then_some(last.0));
            let mut rule = match checked {
                Ok(rule) => rule,
                Err(error) => {
                    let refusal = format!("refused {}:{} {:?}", error.line, error.column, error.problem);
                    assert_eq!(parts.collect::<Vec<_>>(), [refusal.split('(').next().unwrap()], "{title}");
                    continue;
                }
            };
            let mut state = rule.migrate(last.1);
            for step in parts {
                let (action, expected) = step.split_once(" => ").unwrap_or_else(|| panic!("{title}: accepted"));
                let actual = match action {
                    "state" => values(rule.schema(), &state),
                    "revert" => values(&last.0, &rule.revert(state)),
                    order => match rule.evaluate(&inputs(order, scale), &mut state) {
                        Verdict::Accept => format!("accept {}", values(rule.schema(), &state)),
                        Verdict::Reject(code) => format!("reject {:#04x}", code as u8),
                    },
                };
                assert_eq!(actual.trim_end(), expected, "{title}: {action} at {scale:?}");
            }
            last = (*rule.schema(), state);
        }
    }
}

fn values(schema: &Schema, state: &State) -> String {
    schema.values(state).map(|(name, value)| format!("{name}={value} ")).collect()
}

fn inputs(order: &str, (price_decimals, quantity_exponent): (u8, i8)) -> Inputs {
    let mut inputs = Inputs { price_decimals, quantity_exponent, ..Inputs::default() };
    for word in order.split(' ').skip(1) {
        let (name, value) = word.split_once('=').unwrap_or((word, ""));
        let price = || Some(units(value, inputs.price_decimals as i8));
        match name {
            "price_decimals" => inputs.price_decimals = value.parse().unwrap(),
            "quantity_exponent" => inputs.quantity_exponent = value.parse().unwrap(),
            "price" => inputs.price = price(),
            "bid" => inputs.bid = price(),
            "ask" => inputs.ask = price(),
            "last" => inputs.last = price(),
            "reference" => inputs.reference = price(),
            "quantity" => inputs.quantity = units(value, -inputs.quantity_exponent).try_into().unwrap(),
            "time" => inputs.time_ns = units(value, 9).try_into().unwrap(),
            "symbol" => inputs.symbol.copy_from_slice(format!("{value:8}").as_bytes()),
            "firm" => inputs.firm.copy_from_slice(format!("{value:4}").as_bytes()),
            "is_buy" => inputs.is_buy = true,
            "is_short" => inputs.is_short = true,
            "is_ioc" => inputs.is_ioc = true,
            "is_replace" => inputs.is_replace = true,
            _ => panic!("unknown input {name}"),
        }
    }
    inputs
}

/// `decimal` × 10^`places`, which must be whole.
fn units(decimal: &str, places: i8) -> i64 {
    let shift = places - decimal.split_once('.').map_or(0, |(_, fraction)| fraction.len() as i8);
    let digits = decimal.replace('.', "").parse::<i64>().unwrap();
    let factor = 10i64.pow(shift.unsigned_abs().into());
    assert!(shift >= 0 || digits % factor == 0, "{decimal} does not fit the scale");
    if shift >= 0 { digits * factor } else { digits / factor }
}
