//! Market buys from every client, on the venue that `lockstep init --preset continuous` writes.

use crate::support::admin::good;
use crate::support::fix::Translator;
use crate::support::fixture::{Fixture, stop_cleanly};
use crate::support::process::{shell, succeed};
use crate::support::wait::wait_until;
use lockstep_client::{Login, Traders};
use lockstep_fix::testing::Client;
use lockstep_venue_runner::child::WithDeadline;
use std::process::Command;

const PYTHON: &str = r#"
import asyncio, sys
from lockstep_client import Orders

async def main():
    async with Orders(sys.argv[1], "ALFA01", sys.argv[2], ["BTC-USD"]) as orders:
        orders.spend("25.05", "BTC-USD")
        accepted, executed = await anext(orders), await anext(orders)
        print(accepted.order.open_quantity, executed.quantity, executed.fee.amount, executed.fee.asset, orders.open)

asyncio.run(main())
"#;

#[track_caller]
fn assert_has(printed: &str, expected: &str) {
    assert!(printed.contains(expected), "no {expected:?} in\n{printed}");
}

/// Regression: a newcomer's first order, a market buy, was rejected on every pair of the preset.
///
/// With the taker fee of 0.2 %, a bitcoin at 100 costs 100.2.
#[test]
fn every_client_buys_at_the_market_within_its_budget() {
    let (fixture, [alfa, beta]) = Fixture::initialized_with(&["--preset", "continuous"]);
    let venue = fixture.start();
    let directory = &fixture.directory;
    let address = venue.address;
    let order = |(user, password): &(&str, String), request: &str| {
        let line = format!("LOCKSTEP_PASSWORD={password} lockstep order --address {address} --user {user} {request}");
        succeed(&mut shell(&line, &directory.path))
    };
    good(directory, &["deposit", "ALFA", "1000", "USD", "--id", "1"]);
    good(directory, &["deposit", "BETA", "8", "BTC", "--id", "1"]);
    good(directory, &["--yes", "set-reference-price", "BTC-USD", "100"]);
    order(&beta, "sell 3 BTC-USD 100");
    order(&beta, "sell 5 BTC-USD 101");

    let login = Login::new(alfa.0, &alfa.1, 1).expect("a login");
    let mut traders = Traders::open(&[address], login).expect("a driver");
    let mut poll_until = |what, condition: &mut dyn FnMut(&mut Traders<_>) -> bool| {
        wait_until(what, || {
            traders.poll(&mut |_, _| {}).expect("valid responses");
            condition(&mut traders)
        });
    };
    poll_until("the login", &mut |it| it.spend(0, *b"BTC-USD ", "50.1".parse().expect("an amount"), None).is_ok());
    poll_until("0.5 BTC", &mut |it| it.traders()[0].orders().tally().quantity_executed == 50_000);
    drop(traders);

    for request in ["buy 1 BTC-USD --market", "spend 100.2 BTC-USD"] {
        assert_has(&order(&alfa, request), "executed: 1 BTC-USD at 100.00, fee 0.2 USD");
    }
    assert_has(&order(&alfa, "spend 800 BTC-USD || true"), "(0x115)");

    if Command::new("python3").arg("--version").output_in_time().is_ok() {
        let mut python = Command::new("python3");
        python.env("PYTHONPATH", concat!(env!("CARGO_MANIFEST_DIR"), "/../../net/python/src"));
        let printed = succeed(python.args(["-B", "-c", PYTHON, &address.to_string(), &alfa.1]));
        assert_eq!(printed, "0.25000 0.25000 0.05 USD {}\n");
    } else {
        eprintln!("SKIP: the Python client needs python3");
        order(&alfa, "spend 25.05 BTC-USD");
    }

    // The amount buys 0.5025 at the best offer, but only 0.25 are left there.
    let mut translator = Translator::start_with(&directory.path, address, "");
    let mut client = Client::connect(translator.address, alfa.0);
    client.log_on(&alfa.1).assert_has("35=A");
    client.send("35=D|11=cash|55=BTC-USD|54=1|152=50.3505|40=1");
    // The user's orders from above are reported first, with PossResend.
    let mut reports = std::iter::repeat_with(|| client.receive()).skip_while(|report| report.get(97).is_some());
    for expected in [
        "150=0|38=0.5025|152=50.3505|151=0.5025",
        "150=F|32=0.25|31=100|137=0.05|138=USD",
        "150=F|32=0.25|31=101|151=0.0025",
        "150=4|39=4|14=0.5|151=0|6=100.5",
    ] {
        reports.next().expect("a report").assert_has(expected);
    }
    client.log_out();
    translator.stop();

    assert_has(&order(&alfa, "balances"), "BTC: total 3.25, held 0, available 3.25\nUSD: total 674.0995, held 0,");
    stop_cleanly(venue);
}
