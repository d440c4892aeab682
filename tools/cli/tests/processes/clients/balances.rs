//! What a participant sees of a funded instrument on a real node: `lockstep order`, and the Python client on OUCH, drop
//! copy and reference data.

use crate::support::guides::{free_port, run_as_written};
use lockstep_venue_runner::child::WithDeadline;
use std::process::Command;

const SCRIPT: &str = r#"
lockstep init
sed -i '/^\[feed\]/a drop_copy_listen = "127.0.0.1:0"' venue.toml
lockstep format
lockstep serve > serve.log 2>&1 &
alfa() { LOCKSTEP_PASSWORD=PASSWORD_OF_ALFA01 lockstep order --user ALFA01 "$@"; }
beta() { LOCKSTEP_PASSWORD=PASSWORD_OF_BETA01 lockstep order --user BETA01 "$@"; }
echo s3cret | lockstep admin define session --user ALFADC --firm ALFA --drop-copy firms --password-stdin
lockstep admin define session --user ALFA01 --cancel-on-disconnect=false
alfa balances

lockstep feature activate funds=on --yes
lockstep admin define instrument --symbol GOLD --base-currency XAU --quote-currency USD --funded --maker-fee 0.1% --taker-fee 0.25%
lockstep admin --yes deposit ALFA 1000 USD --id 1
lockstep admin --yes deposit BETA 10 XAU --id 1
alfa buy 11 GOLD 100 || true
alfa buy 5 GOLD 100
beta sell 2 GOLD 100
beta --json sell 1 GOLD 100
alfa balances
beta --json balances

until lockstep admin status | grep -q '^feed  *live'; do sleep 0.2; done
python3 -B client.py PASSWORD_OF_BETA01
kill %1 && wait %1
"#;

/// BETA sells 3, of which 2 trade.
const CLIENT: &str = r#"
import asyncio, re, sys
from lockstep_client import DropCopy, Orders, reference_data

log = open("serve.log").read()
ouch, feed, drop_copy = (re.search(word + r" (\S+)", log)[1] for word in ("listening on", "feed on", "drop-copy"))

async def main():
    async with Orders(ouch, "BETA01", sys.argv[1], ["GOLD"]) as orders:
        orders.enter("sell", 3, "GOLD", 100)
        for asset, it in (await orders.balances()).items():
            print("python:", asset, it.total, it.held, it.available)
        events = [await anext(orders) for _ in range(2)]
        print("python:", *(f"{it.fee.amount} {it.fee.asset}" for it in events if it.fee))
    async with DropCopy(drop_copy, "ALFADC", "s3cret") as stream:
        transfer, *reports = [await anext(stream) for _ in range(4)]
        print("drop copy:", transfer.kind, transfer.id, transfer.firm, transfer.amount, transfer.asset, transfer.total)
        print("drop copy:", *(f"{it.fee.amount} {it.fee.asset}" if it.fee else it.kind for it in reports))
    # The feed's copy of the state has the instrument, because its drop copy had the trades.
    instruments = await reference_data(feed)
    print("reference data:", instruments["GOLD"].maker_fee, instruments["GOLD"].taker_fee, instruments["AAPL"].taker_fee)

asyncio.run(main())
"#;

#[test]
fn a_participant_sees_its_deposit_fees_and_balances() {
    if Command::new("python3").arg("--version").output_in_time().is_err() {
        eprintln!("SKIP: the Python client needs python3");
        return;
    }
    let directory = tempfile::tempdir().expect("temporary directory");
    std::fs::write(directory.path().join("client.py"), CLIENT).expect("write");
    let path = concat!("export PYTHONPATH='", env!("CARGO_MANIFEST_DIR"), "/../../net/python/src'");
    let printed = run_as_written(&[path, SCRIPT], directory.path(), &free_port());
    for expected in [
        "the firm has no balances\n",
        "rejected: the firm's available balance does not cover the order (0x115)\n",
        "executed: 2 GOLD at 100.00, fee 0.5 USD, match number ",
        r#""fee":"0.25","fee_asset":"USD""#,
        "USD: total 700, held 200, available 500\nXAU: total 2.997, held 0, available 2.997\n",
        r#""total":"299.25""#,
        "python: USD 498.75 0 498.75\npython: XAU 5 1 4\n",
        "python: 0.5 USD\n",
        "drop copy: transfer 1 ALFA 1000 USD 1000\ndrop copy: accepted 0.002 XAU 0.001 XAU\n",
        "reference data: 0.001000 0.002500 None\n",
    ] {
        assert!(printed.contains(expected), "no {expected:?} in\n{printed}");
    }
}
