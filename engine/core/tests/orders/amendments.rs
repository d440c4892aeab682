//! Every request that sets or changes an order's terms, against every check of order entry. The expected outcomes are
//! the table "Checks of a changed order" in `docs/reference/matching.md`.
//!
//! Regression: Modify turned a sell into a short sale that the order rule forbids, and orders that were reduced far
//! below the minimum notional filled the book.

use crate::common::script::{Line, parse};
use crate::common::*;
use lockstep_record::command::{SetLimits, SetThrottle};
use lockstep_record::{InstrumentId, SessionId};

/// The table's columns, with the requests of each. Session 2 has the order #1: sell 100 at 10,000.
const COLUMNS: [&[&str]; 4] = [
    &["2 enter #9 T 45 AAAA @10000"],
    &["2 replace #1 #9 45 @10000 side=T"],
    &["2 cancel #1 45", "2 modify #1 S 45"],
    &["2 modify #1 T 100"],
];

const LIMITS: SetLimits = SetLimits {
    order_notional_max: 0,
    open_notional_max: 0,
    long_max: 0,
    short_max: 0,
    gross_max: 0,
    order_quantity_max: 40,
    open_orders_max: 0,
    id: 2,
    scope: b'S',
    _reserved: [0; 3],
};

fn line(text: &str) -> Command {
    let Ok(Line::Command(command)) = parse(text) else { panic!("not a command: {text}") };
    Command { epoch: u32::from(command.session != 0), ..command }
}

fn rule(source: &str) -> Vec<Command> {
    vec![activate("rules", 1), define_rule(1, source), activate("order_rule", 1)]
}

/// The commands after which a short sale of 45 at 10,000 fails the check in this row. Each is one way to set it up.
fn restrictions(row: &str) -> Vec<Vec<Command>> {
    let each = |lines: &[&str]| Vec::from_iter(lines.iter().map(|text| vec![line(text)]));
    let instrument = |keys: &str| line(&format!("operator instrument 1 AAAA 100 {keys}"));
    match row {
        "trading state" => each(&["operator state 1 H", "operator state 1 C"]),
        "entry disabled" => each(&[
            "operator entry V 0 D",
            "operator entry N 0 D",
            "operator entry F 2 D",
            "operator entry S 2 D",
            "operator session 2 2 no-entry",
            "2 disable #2 -",
        ]),
        "throttle" => {
            vec![vec![operator(SetThrottle { window: 1 << 40, session: 2, messages_max: 1 }), line("2 query")]]
        }
        "lot size" => vec![vec![instrument("10")]],
        "largest quantity, price range" => vec![vec![activate("quantity_max", 40)], vec![activate("price_max", 9_000)]],
        "collar" => vec![vec![instrument("1 static-ticks=5"), set_reference(1, 20_000)]],
        "minimum notional" => vec![vec![instrument("1 notional-min=500000")]],
        "position and risk limits" => vec![vec![instrument("1 position-max=40")], vec![operator(LIMITS)]],
        "order rule, on the side" => vec![rule("reject short_sale if is_short")],
        "order rule, on a small quantity" => vec![rule("reject restricted if quantity < 50")],
        "order rule, on anything else" => vec![rule("reject restricted if quantity > 0")],
        _ => panic!("no restriction for the row {row:?}"),
    }
}

/// What becomes of a request, in the table's words.
fn outcome(restriction: &[Command], request: &str, is_corrected: bool) -> &'static str {
    let mut driver = venue();
    driver.send(&[risk_bounds(4, 0, 0), activate("instrument_limits", 1), line("2 enter #1 S 100 AAAA @10000")]);
    if is_corrected {
        driver.send(&[activate("corrections_0_3", 1)]);
    }
    driver.send(restriction);
    assert_eq!(driver.machine.counters().refused, 0, "{restriction:?}");
    let output = lines(&driver.send(&[line(request)]));
    let is_live = driver.machine.open_orders(SessionId(2)).count() != 0;
    match output.first() {
        None => "ignored",
        Some(first) if first.contains("rejected") => "rejected",
        Some(_) if is_live => "allowed",
        Some(_) => "cancels",
    }
}

#[test]
fn every_request_meets_every_check_as_documented() {
    let page = include_str!("../../../../docs/reference/matching.md");
    let section = page.split_once("## Checks of a changed order").unwrap().1.lines();
    let rows = section.skip_while(|it| !it.starts_with("|---")).skip(1).take_while(|it| it.starts_with('|'));
    let rows = Vec::from_iter(rows.map(|row| Vec::from_iter(row.split('|').skip(1).map(str::trim))));
    assert_eq!(rows.len(), 11);
    let mut wrong = Vec::new();
    for request in COLUMNS.concat() {
        assert_eq!(outcome(&[], request, true), "allowed", "{request}");
    }
    for row in rows {
        for restriction in restrictions(row[0]) {
            for (requests, cell) in COLUMNS.iter().zip(&row[1..]) {
                // Without `corrections_0_3`, no reduction or sell type cancels an order
                // (docs/reference/corrections.md).
                let needs_correction = COLUMNS[2..].contains(requests) && *cell == "cancels";
                let wanted = [if needs_correction { "allowed" } else { *cell }, *cell];
                for request in *requests {
                    let found = [false, true].map(|is_corrected| outcome(&restriction, request, is_corrected));
                    if found != wanted {
                        wrong.push(format!("{}, `{request}`: {found:?} instead of {wanted:?}", row[0]));
                    }
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// A rule that rations short sales must count those that Modify makes, and must not count reductions.
#[test]
fn only_a_new_sell_type_advances_the_rule_state() {
    let mut driver = venue();
    driver.send(&rule("state count: number = 0\nnext count = count + 1"));
    driver.send(&[activate("corrections_0_3", 1)]);
    let counts =
        ["2 enter #1 S 100 AAAA @10000", "2 cancel #1 90", "2 modify #1 S 80", "2 modify #1 T 70"].map(|text| {
            driver.send(&[line(text)]);
            let stored = driver.machine.rule_in_force(0);
            let state = driver.machine.rule_state(0, InstrumentId(1));
            stored.unwrap().rule.schemas()[lockstep_rule::Scope::Instrument]
                .values(&state.unwrap())
                .next()
                .unwrap()
                .1
                .to_string()
        });
    assert_eq!(counts, ["1", "1", "1", "2"]);
}
