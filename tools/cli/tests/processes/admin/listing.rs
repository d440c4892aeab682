//! The listings in the guides, on the venue that `lockstep init --preset continuous` writes.

use crate::support::guides::{blocks, free_port, run_as_written};

const START: &str = r#"lockstep init --preset continuous
lockstep format
lockstep serve > serve.log 2> events.log &
alfa() { LOCKSTEP_PASSWORD=PASSWORD_OF_ALFA01 lockstep order --user ALFA01 "$@"; }
beta() { LOCKSTEP_PASSWORD=PASSWORD_OF_BETA01 lockstep order --user BETA01 "$@"; }
trade() { alfa buy "$@"; beta sell "$@"; }
lockstep admin deposit ALFA 1000 USD --id 1
lockstep admin deposit ALFA 1000 USDT --id 2"#;

/// The orders fix the decimals, and hold all of BETA's coins.
const BEFORE_THE_MOVE: &str = "lockstep admin deposit BETA 100100 MEME --id 1
lockstep admin deposit BETA 1000000 SHIB --id 2
trade 100 MEME-USD 0.5
beta sell 100000 MEME-USD 0.51
beta sell 1000000 SHIB-USDT 0.000012";

/// The old pairs could carry neither trade.
const AFTER_THE_MOVE: &str = "trade 100000 MEME/USD 0.00050001
trade 100.5 SHIB/USDT 0.012001
alfa sell 10000 MEME/USD 0.0002
alfa buy 1 SOL-USD 200
if beta sell 1 SOL-USD 80; then exit 1; fi
lockstep admin show balances ALFA
lockstep admin show capacity
lockstep admin show capacity --json
kill %1 && wait %1";

/// Regression: the guide's SOL-USD traded without money and at any price, and no guide said how to change decimals.
#[test]
fn the_guides_list_and_relist_funded_and_protected_pairs() {
    let [list, raise, fall, rise, check] = blocks(include_str!("../../../../../docs/how-to/decimals.md"), "sh")[..]
    else {
        panic!("the guide has five blocks");
    };
    let commands = blocks(include_str!("../../../../../docs/how-to/definition.md"), "text");
    let sol = commands.iter().find_map(|block| block.find("lockstep admin define instrument").map(|at| &block[at..]));
    let script = [START, sol.expect("a listing"), list, BEFORE_THE_MOVE, raise, fall, rise, check, AFTER_THE_MOVE];
    let directory = tempfile::tempdir().expect("temporary directory");
    let printed = run_as_written(&script, directory.path(), &free_port());
    let words = Vec::from_iter(printed.split_whitespace()).join(" ");
    for expected in [
        "0.00047500 to 0.00052500",
        "repriced: it rests at 0.000475",
        "repriced: it rests at 84.00,",
        "MEME 100100 ",
        "SHIB 100.5 ",
        "assets_max 1000 (7 in use)",
        r#""assets_max":1000"#,
    ] {
        assert!(words.contains(expected), "no {expected:?} in\n{printed}");
    }
}
