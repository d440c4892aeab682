//! Exports and journal tools on a venue with several scales, negative prices and contracts that expire.

use crate::common::{
    Command, command, define_instrument, enter, operator, replace, risk_bounds, roll_day, small_venue,
};
use crate::support::export::{compare, export, printed, rows};
use crate::support::fixture::ClosedJournal;
use crate::support::itch_reader::{Message, messages};
use crate::support::trades::journal;
use lockstep_bench::replay::builder::{BATCH_STEP_NS, BEGIN_NS};
use lockstep_record::command::{EnterOrder, SettleInstrument};
use lockstep_record::{PartTag, Price};
use parquet::file::reader::{FileReader, SerializedFileReader};
use std::fs::File;
use std::path::Path;
use tempfile::TempDir;

const BTC: &[u8; 8] = b"BTC-USD ";
const ETH: &[u8; 8] = b"ETH-BTC ";
const SHIB: &[u8; 8] = b"SHIBUSDT";
const POWER: &[u8; 8] = b"POWER   ";
const RAIN: &[u8; 8] = b"RAIN    ";

fn scaled(id: u32, symbol: &[u8; 8], price_decimals: u8, quantity_exponent: i8) -> Command {
    let scale = [price_decimals, quantity_exponent as u8];
    define_instrument(id, symbol, 1, 1).option(PartTag::SCALE, scale)
}

fn order(session: u32, number: u32, symbol: &[u8; 8], quantity: u32, price: i64) -> Command {
    let side = if session == 1 { b'B' } else { b'S' };
    let order = EnterOrder { symbol: *symbol, ..enter(number, side, quantity, price) };
    command(session, 1, order)
}

/// ACME buys from BEST.
fn trade(number: u32, symbol: &[u8; 8], quantity: u32, price: i64) -> Vec<Command> {
    let sessions = [1, 2].into_iter();
    let orders = sessions.map(|session| order(session, number, symbol, quantity, price));
    orders.collect()
}

/// A venue with these instruments besides the default ones, and then these batches.
fn venue(instruments: Vec<Command>, batches: &[Vec<Command>]) -> ClosedJournal {
    let mut begin = small_venue();
    begin.insert(1, risk_bounds(16, 16, 0));
    begin.extend(instruments);
    journal(&[&[begin][..], batches].concat())
}

fn many_scales() -> ClosedJournal {
    let instruments = vec![
        scaled(3, BTC, 2, -5),
        scaled(4, ETH, 5, -4),
        scaled(5, SHIB, 8, 3)
            .option(PartTag::INSTRUMENT_NAME, "SHIB-USDT")
            .option(PartTag::BASE_CURRENCY, "SHIB")
            .option(PartTag::QUOTE_CURRENCY, "USDT")
            .option(PartTag::ISIN, "US0378331005"),
        scaled(70_000, POWER, 2, -1).option(PartTag::PRICE_MIN, (-50_000i32).to_le_bytes()),
    ];
    let batches = [
        trade(1, BTC, 1, 25_000_001),
        trade(2, BTC, 50_000_000, 25_000_001),
        trade(3, ETH, 15_000, 3_125),
        trade(4, SHIB, 5_000_000, 1_234),
        trade(5, POWER, 10, -525),
        trade(6, POWER, 10, -1),
        trade(7, POWER, 10, 0),
        trade(8, b"AAAA    ", 100, 1_012_500),
        vec![order(1, 9, BTC, i32::MAX as u32, 100)],
        vec![command(1, 1, replace(9, 10, 7, 199))],
        vec![order(1, 11, ETH, 1, -1), order(1, 12, b"NONE    ", 1, 5)],
        vec![order(1, 13, BTC, 0, Price::MARKET.0)],
    ];
    venue(instruments, &batches)
}

/// Some columns of a Parquet table, as one line per row.
fn parquet(directory: &Path, table: &str, columns: &[&str]) -> Vec<String> {
    let file = File::open(directory.join(format!("{table}.parquet"))).unwrap();
    let reader = SerializedFileReader::new(file).unwrap();
    let rows = reader.get_row_iter(None).unwrap().map(|row| {
        let row = row.unwrap();
        let cell = |name: &&str| printed(row.get_column_iter().find(|c| c.0 == *name).unwrap().1);
        columns.iter().map(cell).collect::<Vec<_>>().join(" ")
    });
    rows.collect()
}

#[test]
fn tables_have_exact_decimals_in_every_scale() {
    let fixture = many_scales();
    let out = TempDir::new().unwrap();
    let out = out.path();
    export(&fixture, out, &["--format", "csv"]);
    export(&fixture, out, &["--format", "parquet"]);
    assert_eq!(
        parquet(out, "trades", &["instrument", "price", "quantity"]),
        [
            "3 250000.01 0.00001",
            "3 250000.01 500",
            "4 0.03125 1.5",
            "5 0.00001234 5000000000",
            "70000 -5.25 1",
            "70000 -0.01 1",
            "70000 0 1",
            "1 101.25 100",
        ]
    );
    let columns = ["name", "base_currency", "quote_currency", "isin", "price_unit", "quantity_unit"];
    assert_eq!(parquet(out, "instruments", &columns)[4], "SHIB-USDT SHIB USDT US0378331005 0.00000001 1000");
    assert_eq!(parquet(out, "rejects", &["price", "quantity"])[..2], ["-0.00001 0.0001", "5units 1units"]);
    assert_eq!(rows(out, "rejects")[2]["price"], "", "a market order");
    for table in ["orders", "executions", "trades", "instruments"] {
        compare(&out.join(table));
    }
    assert_eq!(rows(out, "trades")[1]["quantity"], "500.00000");
}

#[test]
fn journal_tools_print_real_decimals() {
    let fixture = many_scales();
    let prints = |arguments: &[&str], wanted: &[&str]| {
        let output = fixture.run(arguments);
        let has_all = wanted.iter().all(|text| output.out.contains(text));
        assert!(output.code == 0 && has_all, "{}{}", output.out, output.err);
    };
    let records = ["inspect", "{dir}", "--show=records", "--kind"];
    let entered = ["price=250000.01", "quantity=0.00001", "price=-5.25", "quantity=5000000000"];
    prints(&[&records[..], &["enter_order"]].concat(), &entered);
    // A replacement does not name its instrument.
    let replaced = ["price=1.99", "quantity=0.00007"];
    prints(&[&records[..], &["replace_order"]].concat(), &replaced);
    prints(&[&records[..], &["replace_order", "--json"]].concat(), &[r#""price":"1.99""#]);
    prints(&["trace", "{dir}", "1:10"], &["open=21474.83647", "open=0.00007"]);
    prints(&["replay", "{dir}", "--show=books,orders"], &[" 1.99", " 0.00007"]);
    prints(&["replay", "{dir}", "--show=orders", "--json"], &[r#""open":"0.00007""#]);
}

fn itch(fixture: &ClosedJournal, day: &str) -> Vec<Message> {
    let out = TempDir::new().unwrap();
    export(fixture, out.path(), &["--format", "itch", "--day", day]);
    messages(&out.path().join(format!("{day}.itch"))).0
}

/// Locate code, symbol and scale field of each Stock Directory message.
fn directory(messages: &[Message]) -> Vec<(u64, [u8; 8], [u8; 4])> {
    let entries = messages.iter().filter(|m| m.kind() == b'R');
    let entry = |m: &Message| {
        let scale = (m.number(34, 4) as u32).to_be_bytes();
        (m.number(1, 2), m.number(11, 8).to_be_bytes(), scale)
    };
    entries.map(entry).collect()
}

#[test]
fn the_itch_directory_states_scales_and_signs() {
    let messages = itch(&many_scales(), "20250101");
    assert_eq!(
        directory(&messages)[1..],
        [
            (2, *b"BBBB    ", [0, 0, 0, 1]),
            (3, *BTC, [b'U', 2, -5i8 as u8, 0]),
            (4, *ETH, [b'U', 5, -4i8 as u8, 0]),
            (5, *SHIB, [b'U', 8, 3, 0]),
            (6, *POWER, [b'S', 2, -1i8 as u8, 0]),
        ]
    );
    let added = messages.iter().filter(|m| m.kind() == b'A');
    let added = added.map(|m| (m.number(1, 2), m.number(20, 4), m.number(32, 4) as i32));
    let added: Vec<_> = added.collect();
    assert_eq!(added[4..7], [(6, 10, -525), (6, 10, -1), (6, 10, 0)]);
    assert_eq!(added[8], (3, i32::MAX as u64, 100));
}

#[test]
fn a_contract_is_exported_from_its_listing_to_its_settlement() {
    let contract = |id, symbol, batch: u64| {
        let expires_at = BEGIN_NS + batch * BATCH_STEP_NS;
        scaled(id, symbol, 2, 0).option(PartTag::EXPIRES_AT, expires_at.to_le_bytes())
    };
    let settle = |price| operator(SettleInstrument { price, instrument: 100_000, _reserved: 0 });
    let mut batches = vec![
        // Listed and traded in one batch.
        [vec![contract(100_000, RAIN, 8)], trade(1, RAIN, 30, 62)].concat(),
        vec![order(1, 2, RAIN, 5, 60)],
    ];
    batches.resize(12, Vec::new());
    batches.push(vec![settle(0), settle(100)]);
    let next = contract(100_001, b"SNOW    ", 1_000);
    batches.push([vec![roll_day(20_250_102), next], trade(3, b"SNOW    ", 1, 50)].concat());
    let fixture = venue(Vec::new(), &batches);
    let out = TempDir::new().unwrap();
    let out = out.path();
    export(&fixture, out, &["--format", "parquet", "--day", "20250101"]);
    let columns = ["instrument", "symbol", "settlement_price", "firm", "quantity"];
    assert_eq!(parquet(out, "settlements", &columns[..3]), ["100000 RAIN 0", "100000 RAIN 1"]);
    assert_eq!(parquet(out, "positions", &columns)[2..], ["100000 RAIN 1 ACME 30", "100000 RAIN 1 BEST -30"]);
    let listings = parquet(out, "instruments", &["symbol", "locate", "retired"]);
    assert_eq!(listings[2..], ["RAIN 3 N", "RAIN 3 Y"]);

    let first = itch(&fixture, "20250101");
    let of_contract = first.iter().filter(|m| m.number(1, 2) == 3);
    let mut kinds: Vec<_> = of_contract.map(Message::kind).collect();
    // The halt, the deletion of the resting order and the changed directory entry come at the same time.
    kinds[5..].sort_unstable();
    assert_eq!(kinds, b"RHAEADHR");
    // The next contract has the same locate code, and is alone with it.
    let second = directory(&itch(&fixture, "20250102"));
    assert_eq!(second[2..], [(3, *b"SNOW    ", [b'U', 2, 0, 0])]);
}
