//! Runs the files in `golden`, whose headers describe their format.

use lockstep_rule::{Inputs, Rule, Schemas, Scope, State, Verdict};

/// Price decimals and quantity exponent. A rule means the same at each.
const SCALES: [(u8, i8); 3] = [(4, 0), (6, 1), (12, -5)];

#[test]
fn version_1_accepts_refuses_and_decides_as_released() {
    assert!(run(include_str!("golden/version-1.txt")) >= 50);
}

#[test]
fn version_2_accepts_refuses_and_decides_as_released() {
    assert!(run(include_str!("golden/version-2.txt")) >= 20);
}

#[test]
fn version_3_accepts_refuses_and_decides_as_released() {
    assert!(run(include_str!("golden/version-3.txt")) >= 8);
}

/// Returns the number of cases.
fn run(file: &str) -> usize {
    let cases: Vec<_> = file.split("\n=== ").skip(1).collect();
    for scale in SCALES {
        let mut last = (Schemas::default(), [State::EMPTY; 2]);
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
            let mut states = Scope::ALL.map(|scope| rule.migrate(scope, last.1[scope as usize]));
            for step in parts {
                let (action, expected) = step.split_once(" => ").unwrap_or_else(|| panic!("{title}: accepted"));
                if let Some((scope, text)) = action.strip_prefix("set ").and_then(|rest| rest.split_once(' ')) {
                    let scope = if scope == "firm" { Scope::Firm } else { Scope::Instrument };
                    let assigned = rule.assigned(scope, states[scope as usize], text.as_bytes());
                    let actual = assigned.map_or("refused".to_owned(), |state| {
                        states[scope as usize] = state;
                        values(rule.schemas(), &states)
                    });
                    assert_eq!(actual.trim_end(), expected, "{title}: {action}");
                    continue;
                }
                let inputs = inputs(action, scale);
                let [instrument, firm] = &mut states;
                let actual = match action.split(' ').next().unwrap() {
                    "state" => values(rule.schemas(), &states),
                    "revert" => values(&last.0, &Scope::ALL.map(|scope| rule.revert(scope, states[scope as usize]))),
                    event @ ("trade" | "day") => {
                        for (scope, state) in [(Scope::Instrument, instrument), (Scope::Firm, firm)] {
                            if event == "day" {
                                rule.update_at_day(scope, &inputs, state)
                            } else {
                                rule.update_at_trade(scope, &inputs, state)
                            }
                        }
                        values(rule.schemas(), &states)
                    }
                    _ => match rule.evaluate(&inputs, instrument, firm) {
                        Verdict::Accept => format!("accept {}", values(rule.schemas(), &states)),
                        Verdict::Reject(code) => format!("reject {:#04x}", code as u8),
                    },
                };
                assert_eq!(actual.trim_end(), expected, "{title}: {action} at {scale:?}");
            }
            last = (*rule.schemas(), states);
        }
    }
    cases.len()
}

fn values(schemas: &Schemas, states: &[State; 2]) -> String {
    let values = schemas.0.iter().zip(states).flat_map(|(schema, state)| schema.values(state));
    values.map(|(name, value)| format!("{name}={value} ")).collect()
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
            "previous_close" => inputs.previous_close = price(),
            "is_stop" => inputs.is_stop = true,
            "is_exempt" => inputs.is_exempt = true,
            "is_continuous" => inputs.is_continuous = true,
            "is_auction_only" => inputs.is_auction_only = true,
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
