use super::*;
use crate::admin::define::Define;
use clap::{Parser, Subcommand};
use serde_json::{Value, json};

#[derive(Parser)]
struct Line {
    #[command(subcommand)]
    command: Commands,
}

#[derive(Subcommand)]
enum Commands {
    #[command(subcommand)]
    Define(Box<Define>),
    #[command(flatten)]
    Protocol(Box<AdminCommand>),
}

/// Session 1 is T1, and firm 1 is ALFA.
struct Venue;

impl Names for Venue {
    fn user(&mut self, session: u32) -> Option<String> {
        (session == 1).then(|| "T1".to_owned())
    }

    fn code(&mut self, firm: u32) -> Option<String> {
        (firm == 1).then(|| "ALFA".to_owned())
    }
}

fn output(line: &str, result: Value) -> String {
    let command = match Line::try_parse_from(["admin"].into_iter().chain(line.split(' '))).unwrap().command {
        Commands::Define(define) => define.request().unwrap(),
        Commands::Protocol(command) => *command,
    };
    describe(&command, &serde_json::from_value(result).unwrap(), &mut Venue)
}

/// An applied record at sequence 7, with other or further fields.
fn record(fields: &Value) -> Value {
    let mut record = json!({"kind": "", "sequence": 7, "outcome": "applied", "record": "00"});
    record.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    record
}

/// Regression: it was called refused, and a refusal asks for a new id.
#[test]
fn a_transfer_that_awaits_a_second_operator_is_pending() {
    let result = json!({"records": [record(&json!({"outcome": "refused", "reason": "why"}))], "pending": true});
    assert_eq!(output("deposit ALFA 1 USD --id 1", result), "pending: why (sequence 7)\n");
}

/// Regression: `kill --firm ALFA` printed `set_entry_state id=1 scope=F state=K`.
#[test]
fn applied_commands_are_described_with_names_and_real_values() {
    for (line, wanted) in [
        ("kill --firm alfa", "order entry is disabled for firm ALFA until `enable`; 3 orders cancelled"),
        ("disable --session 1", "order entry is disabled for session T1; open orders stay"),
        ("disable --venue --duration 30s", "the venue is cancel-only for 30s"),
        ("enable --firm 9", "order entry is enabled for firm 9"),
        (
            "mass-cancel --firm 1 --symbol aapl",
            "mass cancel for firm ALFA, instrument AAPL is done; 3 orders cancelled",
        ),
        ("set-state pre-open aapl", "AAPL is in pre-open"),
        ("start-auction AAPL closing --duration 5s", "the closing auction of AAPL has started, and lasts 5s"),
        ("close-day-in 30s", "the close is scheduled; `keep-day` cancels it"),
        ("set-reference-price BTC-USD 95000.25", "the reference price of BTC-USD is 95000.25; 3 orders cancelled"),
        ("set-limits --firm 1 --long-max 0.5", "the limits of firm ALFA are changed: long max 0.5"),
        ("deposit alfa 0.50 usd --id 3", "deposit 3: 0.50 USD is credited to firm ALFA"),
        ("withdraw fee-account 2 BTC --id 4", "withdrawal 4: 2 BTC is debited from the fee account"),
        ("set-throttle t1 100", "session T1 is limited to 100 requests per 1s"),
        ("set-protection T1 --group-id 2", "the market-maker protection of group 2 of session T1 is removed"),
        (
            "set-protection T1 --executions-max 1 --quantity-max 0.5",
            "the market-maker protection of session T1 is set to 1 execution or a quantity of 0.5 per 1s",
        ),
        (
            "define session --id 1 --firm 1 --password-argon2id secret",
            "session T1 is defined: firm ALFA, a new password",
        ),
        ("define session --user t1 --password-argon2id none", "session T1 is defined: no password"),
        ("define instrument --symbol RAIN --tick-size 0.01", "instrument RAIN is defined: tick size 0.01"),
    ] {
        let result = json!({"records": [record(&json!({"orders_canceled": 3}))]});
        assert_eq!(output(line, result), format!("{wanted} (sequence 7)\n"));
    }
}

#[test]
fn a_pending_cancel_has_no_count() {
    let text = output("kill --firm alfa", json!({"records": [record(&json!({}))]}));
    let effect = "the orders can no longer trade, but stay listed and keep their holds until they are removed";
    assert!(text.ends_with(&format!("`enable`; {effect} (sequence 7)\n")), "{text}");
}

#[test]
fn only_what_was_applied_is_described_as_done() {
    let refused = json!({"outcome": "refused", "reason": "why\x1b"});
    let refused_msft = json!({"outcome": "refused", "reason": "why", "symbol": "MSFT"});
    for (line, records, wanted) in [
        ("kill --venue", vec![refused.clone()], "refused: why\\x1b (sequence 7)\n"),
        // The day's times were applied, but not its opening.
        ("open-day", vec![json!({}), refused], "refused: why\\x1b (sequence 7)\n"),
        (
            "kill --venue",
            vec![json!({"outcome": "unknown", "sequence": 0})],
            "unknown: the command may still take effect\n",
        ),
        ("halt MSFT", vec![refused_msft.clone()], "refused for MSFT: why (sequence 7)\n"),
        (
            "halt --all",
            vec![json!({"symbol": "AAPL", "sequence": 6}), refused_msft],
            "AAPL is halted (sequence 6)\nrefused for MSFT: why (sequence 7)\n",
        ),
        ("halt --all", vec![], "no changes\n"),
        // A repeated command has neither a record nor a count.
        ("close-day", vec![json!({"record": ""})], "the trading day is closed (as of sequence 7)\n"),
    ] {
        let records: Vec<_> = records.iter().map(record).collect();
        assert_eq!(output(line, json!({"records": records})), wanted);
    }
}
