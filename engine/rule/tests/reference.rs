//! Compares the evaluator with arithmetic on big integers, for random well-typed rules and extreme inputs.
//!
//! The reference evaluates `and`, `or` and `if` lazily, and panics if it reads an absent price. So this also tests that
//! the checker refuses every such rule.

use lockstep_random::Random;
use lockstep_rule::{Inputs, Problem, RejectCode, Rule, Scope, Value, Verdict};
use lockstep_test_support::sized;
use lockstep_test_support::thread_allocations;
use num_bigint::BigInt;
use std::collections::BTreeMap;

const PRICES: [&str; 6] = ["price", "bid", "ask", "last", "reference", "previous_close"];
const FLAGS: [&str; 5] = ["is_buy", "is_stop", "is_exempt", "is_continuous", "is_auction_only"];
/// In version 2, `b` is a firm's field.
const FIELDS: [&str; 3] = ["a", "b", "flag"];

/// Every value is a multiple of 10^-`PLACES`, and is held as that multiple. True is 1.
const PLACES: u32 = 160;

fn power(exponent: u32) -> BigInt {
    BigInt::from(10).pow(exponent)
}

fn decimal(units: impl Into<BigInt>, places: i32) -> BigInt {
    units.into() * power(PLACES.strict_add_signed(-places))
}

/// What the language reference says about a stored number.
fn stored(value: &BigInt) -> BigInt {
    let limit = power(38);
    let kept = (0..=24).rev().map(|places| (value / power(PLACES - places), places as i32));
    let mut fitting = kept.filter(|(units, _)| units.magnitude() < limit.magnitude());
    let saturated = if *value < BigInt::ZERO { 1 - &limit } else { &limit - 1 };
    let (units, places) = fitting.next().unwrap_or((saturated, 0));
    decimal(units, places)
}

enum Expression {
    Name(String),
    Literal(String, BigInt),
    Apply(&'static str, Vec<Expression>),
}

impl Expression {
    fn random(random: &mut Random, is_bool: bool, depth: u64) -> Self {
        if depth == 0 || random.below(8) == 0 {
            return Self::leaf(random, is_bool);
        }
        // An operator, and whether each operand is a boolean.
        let (operator, operands): (_, &[bool]) = match (is_bool, random.below(8)) {
            (false, 0) => ("if", &[true, false, false]),
            (false, 1) => (*random.pick(&["negate", "abs"]), &[false]),
            (false, _) => (*random.pick(&["+", "-", "*", "*", "*", "min", "max"]), &[false; 2]),
            (true, 0) => ("if", &[true; 3]),
            (true, 1) => ("not", &[true]),
            (true, 2..5) => (*random.pick(&["and", "or", "and", "or", "==", "!="]), &[true; 2]),
            (true, _) => (*random.pick(&["<", "<=", ">", ">=", "==", "!="]), &[false; 2]),
        };
        Self::Apply(operator, operands.iter().map(|&is_bool| Self::random(random, is_bool, depth - 1)).collect())
    }

    fn leaf(random: &mut Random, is_bool: bool) -> Self {
        let price = *random.pick(&PRICES);
        let value = Self::Name(price.into());
        let is_present = Self::Name(format!("has_{price}"));
        match (is_bool, random.below(8)) {
            (true, 0..4) => is_present,
            (true, 4..6) => Self::Name(random.pick(&FLAGS).to_string()),
            (true, _) => Self::Name(random.pick(&["flag", "is_market"]).to_string()),
            (false, 0) => value,
            (false, 1..3) => Self::Apply("if", vec![is_present, value, Self::leaf(random, false)]),
            (false, 3..6) => Self::Name(random.pick(&["a", "b", "quantity", "time"]).to_string()),
            (false, _) => {
                let (digits, places) =
                    *random.pick(&[(1, 0), (1, 0), (2, 1), (2, 1), (5, 3), (9, 0), (19, 18), (38, 24)]);
                let digits: String = (0..digits).map(|_| *random.pick(&['0', '1', '2', '5', '9'])).collect();
                let (whole, fraction) = digits.split_at(digits.len() - places);
                Self::Literal(format!("{whole}.{fraction}0"), decimal(digits.parse::<BigInt>().unwrap(), places as i32))
            }
        }
    }

    /// With parentheses only if the operator binds less strongly than `level`.
    fn source(&self, level: u8) -> String {
        let (operator, operands) = match self {
            Self::Name(text) | Self::Literal(text, _) => return text.clone(),
            Self::Apply(operator, operands) => (*operator, operands),
        };
        let at = |index: usize, level| operands[index].source(level);
        let infix = |level| (level, format!("{} {operator} {}", at(0, level), at(1, level + 1)));
        let (own, text) = match operator {
            "if" => (0, format!("if {} then {} else {}", at(0, 0), at(1, 0), at(2, 0))),
            "or" => infix(1),
            "and" => infix(2),
            "not" => (3, format!("not {}", at(0, 3))),
            "+" | "-" => infix(5),
            "*" => infix(6),
            "negate" => (7, format!("-{}", at(0, 7))),
            "abs" => (8, format!("abs({})", at(0, 0))),
            "min" | "max" => (8, format!("{operator}({}, {})", at(0, 0), at(1, 0))),
            _ => infix(4),
        };
        if own < level { format!("({text})") } else { text }
    }

    fn value(&self, names: &BTreeMap<String, BigInt>) -> BigInt {
        let (operator, operands) = match self {
            Self::Name(name) => return names.get(name).unwrap_or_else(|| panic!("`{name}` is absent")).clone(),
            Self::Literal(_, value) => return value.clone(),
            Self::Apply(operator, operands) => (*operator, operands),
        };
        let at = |index: usize| operands[index].value(names);
        let holds = |index| at(index) != BigInt::ZERO;
        match operator {
            "if" => at(if holds(0) { 1 } else { 2 }),
            "+" => at(0) + at(1),
            "-" => at(0) - at(1),
            "*" => at(0) * at(1) / power(PLACES),
            "negate" => -at(0),
            "abs" => at(0).magnitude().clone().into(),
            "min" => at(0).min(at(1)),
            "max" => at(0).max(at(1)),
            _ => truth(match operator {
                "or" => holds(0) || holds(1),
                "and" => holds(0) && holds(1),
                "not" => !holds(0),
                "<" => at(0) < at(1),
                "<=" => at(0) <= at(1),
                ">" => at(0) > at(1),
                ">=" => at(0) >= at(1),
                "==" => at(0) == at(1),
                _ => at(0) != at(1),
            }),
        }
    }
}

fn truth(value: bool) -> BigInt {
    decimal(u8::from(value), 0)
}

/// Sets the inputs in `names` too. Half of the orders have small values, which the evaluator keeps in 64 bits.
fn random_order(random: &mut Random, names: &mut BTreeMap<String, BigInt>) -> Inputs {
    let is_small = random.below(2) == 0;
    let integer = |random: &mut Random| match random.below(3) {
        _ if is_small => random.below(7) as i64 * 5 - 10,
        0 => *random.pick(&[i64::MIN, i64::MIN + 1, -1, 0, 1 << 31, 1 << 32, i64::MAX]),
        _ => random.next().cast_signed() >> random.below(64),
    };
    let prices = PRICES.map(|_| (random.below(4) != 0).then(|| integer(random)));
    let [price, bid, ask, last, reference, previous_close] = prices;
    let flags = FLAGS.map(|_| random.below(2) == 0);
    let [is_buy, is_stop, is_exempt, is_continuous, is_auction_only] = flags;
    let inputs = Inputs {
        price_decimals: random.below(13) as u8,
        quantity_exponent: random.below(19) as i8 - 9,
        quantity: integer(random) as u32,
        time_ns: integer(random).unsigned_abs(),
        is_buy,
        is_stop,
        is_exempt,
        is_continuous,
        is_auction_only,
        ..Inputs { price, bid, ask, last, reference, previous_close, ..Inputs::default() }
    };
    for (name, price) in PRICES.into_iter().zip(prices) {
        names.remove(name);
        names.extend(price.map(|units| (name.into(), decimal(units, inputs.price_decimals.into()))));
        names.insert(format!("has_{name}"), truth(price.is_some()));
    }
    names.insert("quantity".into(), decimal(inputs.quantity, (-inputs.quantity_exponent).into()));
    names.insert("time".into(), decimal(inputs.time_ns.min(u64::MAX >> 1), 9));
    names.extend(FLAGS.map(String::from).into_iter().zip(flags.map(truth)));
    names.insert("is_market".into(), truth(price.is_none()));
    inputs
}

/// Appends a statement with the first random expression that the checker accepts.
fn append(source: &mut String, start: &str, is_bool: bool, random: &mut Random) -> Expression {
    for _ in 0..1000 {
        let depth = random.below(5);
        let expression = Expression::random(random, is_bool, depth);
        let longer = format!("{source}\n{start} {}", expression.source(0));
        match Rule::check(longer.as_bytes(), |_| None).map_err(|error| error.problem) {
            Ok(_) => {
                *source = longer;
                return expression;
            }
            Err(
                Problem::Absent(_)
                | Problem::TooWide
                | Problem::TooLarge
                | Problem::OtherScope(_)
                | Problem::NotInUpdate(..),
            ) => {}
            Err(Problem::UnknownName(_)) if !source.starts_with("version 2") => {}
            Err(problem) => panic!("{problem}\n{longer}"),
        }
    }
    panic!("no expression can follow\n{source}");
}

#[test]
fn the_evaluator_equals_big_integers_and_does_not_allocate() {
    let seeds = sized(2_000, 200_000);
    let mut accepted = 0;
    let mut rejected = 0;
    let mut changed_by_updates = 0;
    for seed in 0..seeds {
        let random = &mut Random(seed);
        let is_version_2 = seed % 2 == 0;
        let (header, scope, events) = if is_version_2 {
            ("version 2", "per firm", &["next", "on trade", "on day"][..])
        } else {
            ("", "", &["next"][..])
        };
        let mut source = format!("{header} state a: number = 0 state b: number = 0 {scope} state flag: bool = false");
        let condition = append(&mut source, "reject restricted if", true, random);
        let mut assign =
            |event| FIELDS.map(|name| append(&mut source, &format!("{event} {name} ="), name == "flag", random));
        let assignments = Vec::from_iter(events.iter().map(&mut assign));
        let mut rule = Rule::check(source.as_bytes(), |_| None).unwrap();
        let mut states = Scope::ALL.map(|scope| rule.initial_state(scope));
        let mut names = BTreeMap::from(FIELDS.map(|name| (name.to_owned(), BigInt::ZERO)));
        for (&event, assignments) in events.iter().zip(&assignments).cycle().take(6 * events.len()) {
            let inputs = random_order(random, &mut names);
            if event == "on trade" && inputs.price.is_none() {
                continue;
            }
            let is_rejected = event == "next" && condition.value(&names) != BigInt::ZERO;
            if !is_rejected {
                let next = assignments.each_ref().map(|expression| stored(&expression.value(&names)));
                names.extend(FIELDS.map(String::from).into_iter().zip(next));
            }
            let before = states;
            let [instrument, firm] = &mut states;
            let allocations = thread_allocations();
            if event == "next" {
                let expected = if is_rejected { Verdict::Reject(RejectCode::Restricted) } else { Verdict::Accept };
                assert_eq!(rule.evaluate(&inputs, instrument, firm), expected, "{source}\n{inputs:?}");
                *(if is_rejected { &mut rejected } else { &mut accepted }) += 1;
            } else {
                for (scope, state) in [(Scope::Instrument, instrument), (Scope::Firm, firm)] {
                    if event == "on day" {
                        rule.update_at_day(scope, &inputs, state)
                    } else {
                        rule.update_at_trade(scope, &inputs, state)
                    }
                }
                changed_by_updates += u64::from(states != before);
            }
            for (scope, state) in Scope::ALL.into_iter().zip(states) {
                assert_eq!(rule.migrate(scope, state), rule.initial_state(scope));
            }
            assert_eq!(thread_allocations(), allocations);
            for (name, value) in rule.schemas().0.iter().zip(&states).flat_map(|(schema, state)| schema.values(state)) {
                let actual = match value {
                    Value::Number(number) => decimal(number.units(), number.places().into()),
                    Value::Bool(value) => truth(value),
                };
                assert_eq!(actual, names[name], "{name} after {event}\n{source}\n{inputs:?}");
            }
        }
    }
    let counts = [accepted, rejected, changed_by_updates];
    assert!(counts.iter().all(|count| *count > seeds), "too few accepted, rejected or updated: {counts:?}");
}
