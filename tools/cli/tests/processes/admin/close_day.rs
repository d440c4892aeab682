//! Runs docs/how-to/close-day.md as it is written, on the venue of `lockstep init --preset continuous`.

use crate::support::admin::json;
use crate::support::calendar::roll;
use crate::support::fixture::{Fixture, stop_cleanly};
use crate::support::guides::blocks;
use crate::support::process::{shell, succeed};
use crate::support::snapshots::take;
use lockstep_journal::snapshot;
use lockstep_journal::storage::DirectStorage;
use lockstep_venue_runner::child::WithDeadline;
use std::fs;
use std::path::Path;
use std::process::Command;

const GUIDE: &str = include_str!("../../../../../docs/how-to/close-day.md");
const SCRIPT: &str = include_str!("../../../../../net/python/examples/close_day.py");

/// In ETH-BTC, the buyer pays its fee in what it receives. IDLE has more digits than Python's default precision.
const DAY_BEFORE: &str = "
lockstep admin define instrument --symbol ETH-BTC --quote-fee-max 0%
lockstep admin define firm --code IDLE
lockstep admin deposit IDLE 10000000000000.000000000000000001 SHIB --id 1
lockstep admin deposit ALFA 20000 USD --id 1
lockstep admin deposit BETA 1 BTC --id 1
";
const DAY: &str = "
lockstep admin deposit BETA 2 ETH --id 2
beta sell 0.1 BTC-USD 100000
alfa buy 0.1 BTC-USD 100000
beta sell 2 ETH-BTC 0.03
alfa buy 2 ETH-BTC 0.03
lockstep admin withdraw BETA 5000 USD --id 3
lockstep admin transfer fee-account ALFA 0.25 USD --id 1
lockstep admin define firm --id 2 --code GAMA --rename
";
const STATEMENTS: &str = "\
account,firm,asset,opening,deposit,withdrawal,transfer,trade,fee,unexplained,booking,closing
0,fee-account,BTC,0,0,0,0,0,0.00006,0,0,0.00006
0,fee-account,ETH,0,0,0,0,0,0.004,0,0,0.004
0,fee-account,USD,0,0,0,-0.25,0,30,0,0,29.75
1,ALFA,BTC,0,0,0,0,0.04,0,0,0,0.04
1,ALFA,ETH,0,0,0,0,2,-0.004,0,0,1.996
1,ALFA,USD,20000,0,0,0.25,-10000,-20,0,0,9980.25
2,GAMA,BTC,1,0,0,0,-0.04,-0.00006,0,0,0.95994
2,GAMA,ETH,0,2,0,0,-2,0,0,0,0
2,GAMA,USD,0,0,-5000,0,10000,-10,0,0,4990
3,IDLE,SHIB,10000000000000.000000000000000001,0,0,0,0,0,0,0,10000000000000.000000000000000001
";

#[track_caller]
fn assert_fails(script: &str, directory: &Path, expected: &str) {
    let output = shell(script, directory).output_in_time().expect("bash");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains(expected), "{script}: no {expected:?} in {output:?}");
}

#[test]
fn the_guide_proves_a_finished_day_and_no_forged_one() {
    if Command::new("python3").arg("--version").output_in_time().is_err() {
        eprintln!("SKIP: the guide's script needs python3");
        return;
    }
    let (fixture, [(_, alfa), (_, beta)]) = Fixture::initialized_with(&["--preset", "continuous"]);
    let venue = fixture.start();
    let directory = &fixture.directory;
    let path = &directory.path;
    let run = |script: &str| succeed(&mut shell(script, path));
    let order = |user, password| {
        format!("LOCKSTEP_PASSWORD={password} lockstep order --address {} --user {user}", venue.address)
    };
    fs::write(path.join("close_day.py"), SCRIPT).expect("write");
    run(DAY_BEFORE);
    roll(directory);
    run(&DAY.replace("alfa", &order("ALFA01", &alfa)).replace("beta", &order("BETA01", &beta)));
    let (code, _, printed) = take(directory, &["--in-process"]);
    assert_eq!(code, 0, "{printed}");
    // On a busy host, the node's snapshot after the roll can include the whole day. `take` then writes none.
    let journal = DirectStorage::open(&directory.journal()).expect("the journal");
    let snapshot = snapshot::list(&journal).expect("snapshots").pop().expect("a snapshot");

    let day = json(directory, &["show", "day"])["date"].to_string();
    let guide = blocks(GUIDE, "sh")[0].replace("20261230", &day);
    assert_fails(&guide, path, "no trading day or session");
    roll(directory);
    run("lockstep admin withdraw ALFA 80 USD --id 2");
    assert!(run(&guide).ends_with(blocks(GUIDE, "text")[0]));
    assert_eq!(run(&format!("cat {day}/statements.csv")), STATEMENTS);
    assert_eq!(run(&format!("cat {day}/fees.csv")), blocks(GUIDE, "csv")[0]);
    assert!(run(&format!("cat {day}/totals.csv")).ends_with("\nUSD,20000,0,-5000,0,0,0,0,0,15000\n"));
    assert!(run("lockstep admin show balances").ends_with("\nthe balances above add up to it\n"));

    // Without its archive, a trimmed log is exported from a snapshot within the day.
    let trimmed = format!(
        "rm ledger.csv; lockstep journal export ../data --format csv --table ledger --out . --from-snapshot {snapshot}"
    );
    for (forgery, expected) in [
        ("sed -i s/withdrawal,-5000,/withdrawal,-500,/ ledger.csv", "does not lead to the balance"),
        ("sed -i s/withdrawal,-5000,4990,/withdrawal,-500,9490,/ ledger.csv", "the next day opens with 4990"),
        ("sed -i /IDLE/d ledger.csv", "the next day opens with 1"),
        ("sed -i s/,withdrawal,/,fee,/ ledger.csv", "USD: the rows of kind fee add up to -5000"),
        ("sed -i s/000000001/000000002/g ledger.csv later/ledger.csv", "SHIB: the venue's supply"),
        ("sed -i /IDLE/d ledger.csv later/ledger.csv", "SHIB: the venue's supply"),
        (&trimmed, "begins at a snapshot"),
    ] {
        let script = format!("rm -rf forged; cp -r {day} forged; (cd forged; {forgery}); python3 close_day.py forged");
        assert_fails(&script, path, expected);
    }
    stop_cleanly(venue);
}
