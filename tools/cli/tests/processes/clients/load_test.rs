//! An operator load-tests the unedited preset: `admin prepare-load`, and the command that it prints.

use crate::support::guides::{Page, free_port, run_as_written};

const START: &str = "lockstep init --preset continuous
lockstep format
lockstep serve > serve.log 2> events.log &";
/// Sets `$load` to the printed command, without its sweep.
const READ_COMMAND: &str = r#"load=$(sed -n 's/ --sweep.*/ --idle park --warm-up 0s/p' prepared.txt)"#;

fn run(blocks: &[&str], expected: &[&str]) {
    let directory = tempfile::tempdir().expect("temporary directory");
    let script = [&[START], blocks, &["kill %1 && wait %1"]].concat();
    let printed = run_as_written(&script, directory.path(), &free_port());
    for expected in expected {
        assert!(printed.contains(expected), "no {expected:?} in\n{printed}");
    }
}

/// Regression: the load traded with itself, and had one price for all symbols.
#[test]
fn the_prepared_load_trades_in_every_pair_and_leaves_no_order() {
    let mut page = Page::open("On real machines");
    let prepare = page.next_text("any node") + " --yes --sessions 4 > prepared.txt";
    page.close();
    // A closed loop is valid on any host. The sweep's verdict depends on the host, so its own run is only started.
    let check = r#"
$load --in-flight 8 --duration 1s --mix 3:3:1:3
test "$(lockstep admin show statistics --json | grep -o '"trade_count":[1-9]' | wc -l)" = 3
lockstep admin show balances | grep fee-account
lockstep admin status --json | grep -o '"open_orders":0,'
$load --sweep 1:1 --duration 1h --html report.html > sweep.txt 2> progress.txt & sweep=$!
for i in $(seq 600); do grep -q offering progress.txt && break; sleep 0.1; done
kill -INT $sweep
wait $sweep || cat sweep.txt
test -s report.html"#;
    run(&[&prepare, READ_COMMAND, check], &["verdict: ok", "interrupted: these are the results so far"]);
}

#[test]
fn a_repetition_pays_nothing_and_a_customers_balance_ends_load_tests() {
    let script = r#"prepare() { lockstep admin prepare-load --yes "$@"; }
lockstep admin prepare-load < /dev/null 2>&1 && exit 1
prepare --sessions 2 > prepared.txt
lockstep admin show balances > first.txt
prepare --sessions 2 > again.txt
lockstep admin show balances | grep L00 | diff - <(grep L00 first.txt)
cmp -s prepared.txt again.txt && exit 1
lockstep admin deposit ALFA 0.01 USD --id 1
prepare --sessions 3 2>&1 && exit 1
lockstep admin show firms | grep L003 && exit 1"#;
    let stale_password = r#"$load --in-flight 1 --duration 100ms 2>&1 && exit 1"#;
    run(&[script, READ_COMMAND, stale_password], &["add --yes", "ALFA has a balance", "wrong user or password"]);
}

/// Regression: it filled all firm ids before it failed, and said that a venue without order entry was ready.
#[test]
fn a_venue_without_room_or_order_entry_is_left_unchanged() {
    let script = r#"printf '[[firm]]\ncode = "%04X"\n' $(seq 3840) > firms.toml
lockstep admin apply firms.toml --yes > /dev/null
lockstep admin prepare-load --yes --sessions 255 2>&1 && exit 1
lockstep admin disable --venue --yes
lockstep admin prepare-load --yes 2>&1 && exit 1
lockstep admin show firms | grep L001 && exit 1"#;
    run(&[script], &["set-capacity --firms-max 4097", "takes no new orders"]);
}

#[test]
fn deposits_wait_for_a_second_operator() {
    let script = r#"lockstep feature operators 2
for attempt in 1 2; do lockstep admin prepare-load --yes --sessions 2 2>&1 && exit 1; done
test "$(lockstep feature operators | grep -c 'awaiting confirmation')" = 10
lockstep admin show balances --json | grep available && exit 1
lockstep admin cancel-transfer L001 --id 5
lockstep admin prepare-load --yes --sessions 2 2>&1 && exit 1
lockstep feature operators"#;
    run(&[script], &["10 deposits await a second operator", "deposit L001 10000000000000000 USDT --id 6"]);
}

/// Regression: the message was "reason 0x115", with the advice to check the symbol and the price.
#[test]
fn a_lack_of_funds_is_named() {
    let script = r#"address=$(awk '/^listening on/ {print $3}' serve.log)
lockstep bench order --address $address --login ALFA01:PASSWORD_OF_ALFA01 --symbol BTC-USD --price 100000 2>&1 && exit 1"#;
    run(&[script], &["InsufficientFunds", "prepare-load"]);
}
