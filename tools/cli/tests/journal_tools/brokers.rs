//! The export attributes what a broker session does to its customers.

use crate::common::*;
use crate::support::export::{export, rows};
use crate::support::trades::journal;
use lockstep_record::PartTag;
use tempfile::TempDir;

#[test]
fn rows_have_the_current_code_of_the_customer() {
    let order = |number, side, firm| command(1, 2, enter(number, side, 1, 10_000)).option(PartTag::FIRM, firm);
    let mut begin = small_venue();
    begin.insert(1, risk_bounds(16, 16, 0));
    let fixture = journal(&[
        begin,
        vec![activate("corrections_0_3", 1), activate("corrections_0_4", 1)],
        vec![define_firm(3, b"CORP"), define_broker(1), login(1, &USERS[0], 0)],
        vec![order(1, b'B', "CORP"), order(2, b'S', "BEST"), define_firm(3, b"CITY"), order(3, b'B', "CITY")],
        vec![break_trade(1), set_entry_state(b'F', 3, b'D'), command(1, 2, replace(3, 4, 1, 9_000))],
        vec![order(5, b'B', "NONE"), command(1, 2, enter(6, b'B', 1, 10_000))],
    ]);
    let directory = TempDir::new().unwrap();
    export(&fixture, directory.path(), &["--format", "csv"]);
    let column = |table, name: &str| Vec::from_iter(rows(directory.path(), table).iter().map(|row| row[name].clone()));
    assert_eq!([column("trades", "buy_firm"), column("trades", "sell_firm")], [["CORP"], ["BEST"]]);
    assert_eq!(column("rejects", "firm"), ["CITY", "NONE", ""]);
    assert_eq!(column("orders", "firm"), ["CORP", "BEST", "CORP", "BEST", "CITY", "CITY", "BEST", "CITY", "NONE", ""]);
    assert_eq!(column("sessions", "broker"), ["N", "N", "N", "Y"]);
}
