//! The exported tables that an auditor needs: firms, users, logins, rejects, operators' commands and broken trades.

use crate::common::{
    Command, Request, command, define_instrument, disconnected, enter, gateway_login, login, open_day, operator,
    resume, risk_bounds, small_venue, stale, start_cancel_only,
};
use crate::support::export::rows;
use crate::support::itch_reader::{Reader, messages};
use crate::support::trades::{break_trade, journal};
use lockstep_record::command::{CommitDefinition, DisconnectReason};
use lockstep_record::{PartTag, ResumeRefusal};
use tempfile::TempDir;

/// Regression: an auditor asked which firms made the trades of a day, which trades were still valid, who
/// had broken the rest, and which requests were rejected. The exported tables had only session
/// numbers and order references, and broken trades were not marked.
#[test]
fn tables_identify_firms_operators_and_broken_trades() {
    let trade =
        |number| vec![command(1, 1, enter(number, b'B', 10, 100_000)), command(2, 1, enter(number, b'S', 10, 100_000))];
    let mut begin = small_venue();
    begin.insert(1, risk_bounds(8, 8, 0));
    let refused = define_instrument(1, b"BBBB    ", 1, 1)
        .option(PartTag::OPERATOR, "bert")
        .option(PartTag::OPERATOR_REQUEST, 9u64.to_le_bytes());
    let fixture = journal(&[
        begin,
        trade(1),
        trade(2),
        vec![break_trade(1), break_trade(77), refused],
        vec![command(3, 1, enter(1, b'B', 10, 7)), login(3, b"EVE   ", 1)],
        vec![open_day(20_250_102)],
    ]);
    let directory = TempDir::new().unwrap();
    let out = directory.path().to_str().unwrap();
    let output = fixture.run(&["export", "{dir}", "--format", "csv", "--out", out]);
    assert_eq!(output.code, 0, "{}", output.err);
    let rows = |table| rows(directory.path(), table);

    let trades = rows("trades");
    assert_eq!(trades.len(), 2);
    for (trade, broken) in trades.iter().zip([true, false]) {
        assert_eq!(trade["day"], "20250101");
        assert_eq!((&trade["buy_firm"][..], &trade["buy_user"][..]), ("ACME", "ALICE"));
        assert_eq!((&trade["sell_firm"][..], &trade["sell_user"][..]), ("BEST", "BOB"));
        assert_eq!(!trade["broken_at"].is_empty(), broken, "{trade:?}");
    }
    let marked = rows("executions");
    assert_eq!(marked.iter().filter(|e| !e["broken_at"].is_empty()).count(), 2);

    let operator = rows("operator");
    let by = |name: &str| -> Vec<(String, String, String)> {
        let of = operator.iter().filter(|row| row["operator"] == name);
        of.map(|row| (row["command"].clone(), row["arguments"].clone(), row["outcome"].clone())).collect()
    };
    let anna = by("anna");
    assert_eq!(anna[0].0, "break_trade");
    assert!(anna[0].1.contains("match_number=1 reason=E"), "{anna:?}");
    assert_eq!(anna[0].2, "done");
    assert!(anna[1].2.starts_with("refused: no trade has this match number"), "{anna:?}");
    assert!(by("bert")[0].2.starts_with("refused:"));

    let rejects = rows("rejects");
    assert_eq!(rejects.len(), 1, "{rejects:?}");
    let reject = &rejects[0];
    assert_eq!((&reject["user"][..], &reject["price"][..]), ("CAROL", "0.0007"));
    assert_eq!(reject["reason_name"], "InvalidPrice");
    let logins = rows("logins");
    let last = logins.last().unwrap();
    assert_eq!((&last["event"][..], &last["user"][..]), ("refused", "EVE"));
    assert_eq!(logins.iter().filter(|l| l["event"] == "logged_in").count(), 3);
    assert_eq!(rows("sessions").len(), 3);
    let instruments = rows("instruments");
    assert_eq!(instruments[0]["symbol"], "AAAA");

    let output = fixture.run(&["export", "{dir}", "--format", "itch", "--day", "20250101", "--out", out]);
    assert_eq!(output.code, 0, "{}", output.err);
    let reader = Reader::read(&messages(&directory.path().join("20250101.itch")).0);
    assert_eq!(reader.broken, [1]);
    assert!(reader.matches.contains(&1));
}

#[test]
fn resumes_stale_requests_and_windows_are_exported_and_listed() {
    let order = |number| command(1, 3, enter(number, b'B', 10, 100_000));
    let fixture = journal(&[
        small_venue(),
        vec![
            gateway_login(1, 77, 1_000_000_000),
            disconnected(1, 2, DisconnectReason::LinkLost as u8),
            resume(1, 78, 1),
            resume(1, 77, 1),
            stale(order(1)),
            start_cancel_only(1_000),
            order(2),
        ],
    ]);
    let directory = TempDir::new().unwrap();
    let out = directory.path().to_str().unwrap();
    let output = fixture.run(&["export", "{dir}", "--format", "csv", "--out", out]);
    assert_eq!(output.code, 0, "{}", output.err);
    let ends_with = |table, column: &str, expected: &[&str]| {
        let rows = rows(directory.path(), table);
        let cells: Vec<&str> = rows.iter().map(|row| &row[column][..]).collect();
        assert!(cells.ends_with(expected), "{cells:?}");
    };
    ends_with("logins", "event", &["logged_in", "disconnected", "resume_refused", "resumed"]);
    ends_with("logins", "reason", &["gateway link lost", ResumeRefusal::NewerLogin.text(), ""]);
    ends_with("rejects", "reason_name", &["Stale", "CancelOnly"]);
    let listed = fixture.run(&["inspect", "{dir}", "--show=records"]).out;
    for words in ["gateway_login=(withheld):1000000000", "token=(withheld)", "stale=1", "start_cancel_only"] {
        assert!(listed.contains(words), "{words} in {listed}");
    }
}

/// Regression: a refused definition got a row in the table of instruments.
#[test]
fn definitions_are_exported_when_they_take_effect() {
    let staged = |id, symbol, position: u32| {
        define_instrument(id, symbol, 100, 1).option(PartTag::STAGED, position.to_le_bytes())
    };
    let is_definition =
        |command: &Command| matches!(command.request, Request::DefineInstrument(_) | Request::DefineSession(_));
    let revision = small_venue().iter().rposition(is_definition).unwrap() as u64 + 1;
    let commit = |records| operator(CommitDefinition { revision, records, _reserved: 0 });
    let fixture = journal(&[
        small_venue(),
        vec![define_instrument(1, b"BBBB    ", 100, 1)],
        vec![staged(3, b"LOST    ", 0), staged(4, b"AAAA    ", 1)],
        vec![commit(2)],
        vec![staged(3, b"CCCC    ", 0)],
        vec![commit(1)],
    ]);
    let directory = TempDir::new().unwrap();
    let out = directory.path().to_str().unwrap();
    for format in [&["csv"][..], &["itch", "--day", "20250101"]] {
        let output = fixture.run(&[&["export", "{dir}", "--out", out, "--format"], format].concat());
        assert_eq!(output.code, 0, "{}", output.err);
    }
    let instruments = rows(directory.path(), "instruments");
    let symbols: Vec<_> = instruments.iter().map(|row| &row["symbol"]).collect();
    assert_eq!(symbols, ["AAAA", "BBBB", "CCCC"]);
    let committed = fixture.machine.last_sequence().to_string();
    assert_eq!(instruments[2]["sequence"], committed);
    let commands = rows(directory.path(), "operator");
    let staged = commands.iter().filter(|row| row["outcome"] == "staged");
    assert_eq!(staged.count(), 3);
    let (feed, _) = messages(&directory.path().join("20250101.itch"));
    let stock_directory = feed.iter().filter(|message| message.kind() == b'R');
    assert_eq!(stock_directory.count(), 3);
}
