//! `lockstep order` on the venue that `lockstep init --preset continuous` writes.

use crate::support::cluster::cluster_settings;
use crate::support::fixture::init_settings;
use crate::support::guides::{blocks, free_port, run_as_written};
use crate::support::process::{shell, succeed};
use lockstep_venue_runner::process::free_addresses;
use parquet::file::reader::{FileReader, SerializedFileReader};
use parquet::record::Field;
use std::fs::File;
use std::path::Path;

/// `exits CODE COMMAND…` checks an exit code, and prints standard error too.
const TRADING: &str = r#"
lockstep init --preset continuous
lockstep format
lockstep serve > serve.log 2>&1 &
alfa() { LOCKSTEP_PASSWORD=PASSWORD_OF_ALFA01 lockstep order --user ALFA01 "$@"; }
beta() { echo PASSWORD_OF_BETA01 | lockstep order --user BETA01 "$@"; }
exits() { code=0; "${@:2}" 2>&1 || code=$?; [ $code = $1 ] || { echo "exit code $code: $*"; exit 1; }; }
trade() { alfa buy "$@"; beta sell "$@"; }

lockstep admin deposit ALFA 200000000 USD --id 1
lockstep admin deposit ALFA 100000 USDT --id 2
lockstep admin deposit BETA 501 BTC --id 1
lockstep admin deposit BETA 1.5 ETH --id 2
lockstep admin deposit BETA 5000000000 SHIB --id 3
lockstep admin --yes set-reference-price BTC-USD 250000
trade 0.00001 BTC-USD 250000.01
trade 500 BTC-USD 250000.01
trade 1.5 ETH-BTC 0.03125
trade 5000000000 SHIB-USDT 0.00001234

lockstep admin define instrument --symbol POWER --price-decimals 2 --quantity-decimals 1 --tick-size 0.01 --price-min -500
trade 0.1 POWER -5.25
trade 0.2 POWER -0.01
trade 0.3 POWER 0
for price in -5.25 -0.01 0; do
    lockstep admin --yes set-state volatility-auction POWER
    trade 7 POWER $price
    lockstep admin --yes set-state trading POWER
done

lockstep admin --yes set-capacity --positions-max 262144
lockstep admin define instrument --symbol RAIN --price-decimals 2 --tick-size 0.01 --expires-at 2099-01-01T00:00:00Z
trade 40 RAIN 0.62
alfa buy 5 RAIN 0.10 --time-in-force gtc
# A loaded machine may take so long that the time has passed, which is refused.
for i in $(seq 30); do lockstep admin define instrument --symbol RAIN --expires-at $(date -u -d "$i seconds" +%FT%TZ) && break; done
for i in $(seq 600); do lockstep admin show orders ALFA01 | grep -q RAIN || break; sleep 0.1; done
exits 1 alfa buy 1 RAIN 0.62
lockstep admin --yes settle RAIN 1

exits 2 alfa buy 1 BTC-USD 250000.001
exits 2 alfa buy 1500 SHIB-USDT 0.00001234
exits 2 alfa buy 1 BTC-USD 21474836.47
exits 2 alfa buy 1 NONE 1
lockstep admin define instrument --symbol brk.b
alfa buy 1 brk.b 1.00
exits 1 alfa cancel 999
exits 25 env LOCKSTEP_PASSWORD=wrong lockstep order --user ALFA01 cancel 1
alfa --json buy 1 ETH-BTC 0.03 --good-till 2099-01-01
kill %1 && wait %1
exits 24 alfa cancel 1
lockstep journal export --format parquet --out export
"#;

/// Regression: `bench order --price 95000` assumed four decimals, and traded BTC-USD at 9,500,000.00. And `serve`
/// printed its address in line 196, after the whole configuration.
#[test]
fn preset_shows_its_address_and_backup_and_takes_a_load_in_its_scale() {
    // Whether the measurement is valid depends on the host.
    // Regression: `format` refused a fresh file system because of its `lost+found`.
    let script = "lockstep init --preset continuous
sed -i /^self_trade_mode/d venue.toml
mkdir -p data/journal/lost+found
lockstep format
lockstep serve > serve.log 2> events.log &
head serve.log | grep 'listening on'
lockstep admin status | grep '^backup  *none'
lockstep admin deposit ALFA 100000000 USD --id 1
lockstep admin deposit ALFA 1000 BTC --id 2
login=ALFA01:PASSWORD_OF_ALFA01
address=$(awk '/^listening on/ {print $3}' serve.log)
load() { lockstep bench order --address $address --login $login --symbol BTC-USD --idle park --warm-up 0s \"$@\"; }
load --price 99000 --quantity 0.5 --mix 0:0:0:1 --rate 100 --duration 100ms > load.log || true
for i in $(seq 600); do lockstep admin show statistics BTC-USD | grep ' 99000.00' && break; sleep 0.1; done
load --price 95000.001 2>&1 || true
kill %1 && wait %1";
    let directory = tempfile::tempdir().expect("temporary directory");
    let printed = run_as_written(&[script], directory.path(), &free_port());
    for expected in [" 99000.00 ", "--price 95000.001 is not valid for BTC-USD: use a multiple of 0.01 from"] {
        assert!(printed.contains(expected), "no {expected:?} in\n{printed}");
    }
}

/// Regression: on the preset, a market sell gave 9.995 BTC away at a cent each, and no command said that corrections
/// were off. A sell with a mistyped limit rested there, and lost 99 %.
#[test]
fn preset_stops_a_sell_at_the_band_and_names_a_correction_that_is_off() {
    let script = r#"lockstep init --preset continuous
lockstep doctor | grep '^pass  *corrections'
lockstep format
lockstep serve > serve.log 2> events.log &
alfa() { LOCKSTEP_PASSWORD=PASSWORD_OF_ALFA01 lockstep order --user ALFA01 "$@"; }
beta() { LOCKSTEP_PASSWORD=PASSWORD_OF_BETA01 lockstep order --user BETA01 "$@"; }
lockstep admin deposit ALFA 1000 USD --id 1
lockstep admin deposit BETA 11 BTC --id 1
alfa buy 0.01 BTC-USD 95000
beta sell 0.005 BTC-USD 95000
alfa buy 100 BTC-USD 0.01
beta sell 10 BTC-USD --market || true
beta sell 1 BTC-USD 1000
lockstep doctor | grep '^pass  *corrections'
lockstep feature revert market_status --yes
lockstep feature list | grep 'corrections that are off: market_status$'
lockstep doctor | grep '^WARN  *corrections.*off: market_status$'
kill %1 && wait %1"#;
    let directory = tempfile::tempdir().expect("temporary directory");
    let printed = run_as_written(&[script], directory.path(), &free_port());
    for expected in ["cancelled: 9.995 BTC-USD, a price collar stopped it", "repriced: it rests at 95000.00,"] {
        assert!(printed.contains(expected), "no {expected:?} in\n{printed}");
    }
}

/// Some columns of a Parquet file, a line for each row. Decimals have no trailing zeros.
fn rows(path: &Path, columns: &[&str]) -> Vec<String> {
    let text = |field: &Field| match field {
        Field::Str(text) => text.clone(),
        Field::Decimal(decimal) => {
            let value = i128::from_be_bytes(decimal.data().try_into().expect("16 bytes"));
            let sign = if value < 0 { "-" } else { "" };
            let places = decimal.scale() as usize;
            let one = 10i128.pow(places as u32);
            let text = format!("{sign}{}.{:0places$}", value.abs() / one, value.abs() % one);
            text.trim_end_matches('0').trim_end_matches('.').to_owned()
        }
        other => panic!("neither text nor a decimal: {other:?}"),
    };
    let reader = SerializedFileReader::new(File::open(path).expect("the table")).expect("Parquet");
    let rows = reader.get_row_iter(None).expect("rows").map(|row| {
        let row = row.expect("a row");
        let cell = |column: &&str| {
            let found = row.get_column_iter().find(|(name, _)| name == column);
            text(found.unwrap_or_else(|| panic!("no column {column}")).1)
        };
        columns.iter().map(cell).collect::<Vec<_>>().join(" ")
    });
    rows.collect()
}

#[test]
fn every_scale_and_sign_trades_with_exact_decimals() {
    let directory = tempfile::tempdir().expect("temporary directory");
    let printed = run_as_written(&[TRADING], directory.path(), &free_port());
    for expected in [
        "executed: 5000000000 SHIBUSDT at 0.00001234,",
        "executed: 0.1 POWER at -5.25,",
        "1 brk.b at 1.00,",
        "rejected: the instrument is closed or has expired",
        "price 250000.001 is not valid for BTC-USD: use a multiple of 0.01 from 0.01 to ",
        "quantity 1500 is not valid for SHIBUSDT: use a multiple of 1000 from 1000 to ",
        r#""time_in_force":"gtd""#,
    ] {
        assert!(printed.contains(expected), "no {expected:?} in\n{printed}");
    }
    let table = |name: &str| directory.path().join(format!("export/{name}.parquet"));
    let trades = [
        "BTC-USD 250000.01 0.00001",
        "BTC-USD 250000.01 500",
        "ETH-BTC 0.03125 1.5",
        "SHIBUSDT 0.00001234 5000000000",
        "POWER -5.25 0.1",
        "POWER -0.01 0.2",
        "POWER 0 0.3",
        "POWER -5.25 7",
        "POWER -0.01 7",
        "POWER 0 7",
        "RAIN 0.62 40",
    ];
    assert_eq!(rows(&table("trades"), &["symbol", "price", "quantity"]), trades);
    let executions = rows(&table("executions"), &["symbol", "quantity", "liquidity"]);
    let in_auction = |row: &&String| row.starts_with("POWER 7 ") && !row.ends_with(['A', 'R']);
    assert_eq!(executions.iter().filter(in_auction).count(), 6, "{executions:?}");
    let positions = rows(&table("positions"), &["symbol", "settlement_price", "firm", "quantity"]);
    assert_eq!(positions, ["RAIN 1 ALFA 40", "RAIN 1 BETA -40"]);
}

/// Two of the three directories are those of followers. The standby never starts, which must not keep the seed from
/// activating the features of the preset.
#[test]
fn orders_reach_the_leader_from_the_files_of_any_node() {
    let directory = tempfile::tempdir().expect("temporary directory");
    let addresses = free_addresses(8).expect("addresses");
    let hosts: Vec<_> = addresses.chunks(2).map(|it| format!("{}/{}", it[0], it[1])).collect();
    let settings = init_settings();
    let timeouts = cluster_settings();
    let script = format!(
        r#"lockstep init --preset continuous --hosts {} --standbys {} --set acknowledge.allow_volatile=true \
            {timeouts} {settings} > init.txt
        export LOCKSTEP_PASSWORD=$(awk '/ALFA01/ {{print $2}}' init.txt)
        trap 'kill -9 $(jobs -p)' EXIT
        for node in 1 2 3; do (cd node-$node; exec lockstep serve > serve.log 2>&1) & done
        for i in $(seq 600); do lockstep admin --config node-1/venue.toml show instruments | grep -q trading && break; sleep 0.1; done
        for i in $(seq 60); do lockstep admin --config node-1/venue.toml deposit ALFA 4 USD --id 1 && break; done
        for node in 1 2 3; do lockstep order --config node-$node/venue.toml --user ALFA01 buy 1 BTC-USD 1; done
        kill $(jobs -p); wait; trap - EXIT"#,
        hosts[..3].join(","),
        hosts[3]
    );
    let printed = succeed(&mut shell(&script, directory.path()));
    for number in 1..=3 {
        let expected = format!("order {number} accepted: buy 1 BTC-USD at 1.00");
        assert!(printed.contains(&expected), "{printed}");
    }
}

/// Regression: the activation closed a pair and cancelled orders without a warning, and no guide set the new keys.
#[test]
fn the_guide_protects_a_venue_of_the_previous_preset() {
    const BEFORE: &str = r#"lockstep init --preset continuous
sed -i -E '/^(\[firm_defaults|open_orders_max = 10_000$|self_trade_mode|initial_reference|reference_)/d
    s/, "corrections_0_[45]"//g; s/"reprice"/"auction"/' venue.toml
lockstep format
lockstep serve > serve.log 2> events.log &
alfa() { LOCKSTEP_PASSWORD=PASSWORD_OF_ALFA01 lockstep order --user ALFA01 "$@"; }
lockstep admin deposit ALFA 1 BTC --id 1
alfa sell 0.1 BTC-USD 90000
lockstep admin set-reference-price ETH-BTC 0.03"#;
    const AFTER: &str = "alfa sell 0.1 BTC-USD 1000
lockstep admin set-reference-price BTC-USD 200000
lockstep feature revert corrections_0_5 --yes
lockstep feature revert corrections_0_4 2>&1 || true
kill %1 && wait %1";
    let activation = blocks(include_str!("../../../../../docs/reference/corrections.md"), "sh");
    let guide = blocks(include_str!("../../../../../docs/how-to/price-band.md"), "sh");
    let guide = Vec::from_iter(guide.iter().map(|block| block.replace("\n   ", "\n")));
    let script =
        Vec::from_iter([BEFORE].into_iter().chain(activation).chain(guide.iter().map(String::as_str)).chain([AFTER]));
    let directory = tempfile::tempdir().expect("temporary directory");
    let printed = run_as_written(&script, directory.path(), &free_port());
    for expected in [
        "rejects all orders in SHIBUSDT, for lack of a price",
        "cancels orders beyond the price band in BTC-USD: the band of BTC-USD is centred on 100000",
        "uses corrections_0_4: firm_defaults; reference_notional_min, reference_drift_max, collar_action = \"reprice\" \
         of instrument BTC-USD. First",
        "until you set [firm_defaults]",
        "95000.00 to 105000.00",
        "75000.00 to 125000.00",
        "1 no reference price (SHIBUSDT)",
        "repriced: it rests at 95000.00,",
        "the reference price of BTC-USD is 200000; 1 order cancelled",
    ] {
        assert!(printed.contains(expected), "no {expected:?} in\n{printed}");
    }
}
