//! Runs the bench on small inputs, and compares the book with the generators.

use super::drive::StreamError;
use super::*;
use crate::workload::generate::generate_shape;
use crate::workload::record::Operation;
use std::process::Command;

fn arguments(seed: u64, operations: u64) -> BookArgs {
    BookArgs { workload: None, seed, operations, rounds: 1, no_shapes: true, core: None }
}

/// `run` fails if any pass produces a different hash from the generator's.
#[test]
fn book_matches_generator_for_many_seeds() {
    for seed in [SEED_DEFAULT, 1, 42, 7_777_777, u64::MAX] {
        let report = run(&arguments(seed, 60_000)).expect("a valid stream");
        let generated = generate(60_000, seed);
        assert_eq!(report.trade_hash, format!("{:016x}", generated.trades.hash));
        assert!(report.trade_count > 4_000, "{report}");
        let last = report.final_book;
        let wanted = (generated.live_orders, generated.live_quantity, generated.bid, generated.ask);
        let price = |tick: Option<u32>| tick.map(i64::from);
        let got = (last.orders as usize, last.quantity, price(last.bid), price(last.ask));
        assert_eq!(got, wanted);
    }
}

/// Compares trades, quantity, hash and final book with the reference generator's output.
#[test]
fn book_matches_reference_generator() {
    let Some(source) = lockstep_test_venues::test_data::file("workload/generate.cpp") else {
        return;
    };
    let directory = tempfile::tempdir().expect("temporary directory");
    let binary = directory.path().join("generate");
    let compiled = Command::new("timeout")
        .args(["10m", "g++", "-O1", "-o"])
        .arg(&binary)
        .arg(source)
        .status()
        .expect("timeout runs");
    if compiled.code() == Some(127) {
        return println!("SKIP: g++ is not installed");
    }
    assert!(compiled.success(), "g++ cannot compile the generator");
    for seed in ["11400714819323198485", "3", "99"] {
        let file = directory.path().join("stream");
        let output = Command::new("timeout").arg("10m").arg(&binary).arg(&file).args(["40000", seed]).output();
        let printed = String::from_utf8(output.expect("runs").stdout).expect("text");
        let report = run(&BookArgs { workload: Some(file), ..arguments(1, 1) }).expect("a valid file");
        let trades =
            format!("trades {} qty {} hash {}\n", report.trade_count, report.trade_quantity, report.trade_hash);
        assert!(printed.contains(&trades), "seed {seed}: {trades} in {printed}");
        let FinalBook { orders, quantity, bid, ask } = report.final_book;
        let bid = bid.expect("bids");
        let ask = ask.expect("asks");
        let last = format!("final live {orders} liveqty {quantity} bid {bid} ask {ask} ");
        assert!(printed.contains(&last), "seed {seed}: {last} in {printed}");
    }
}

#[test]
fn shapes_produce_expected_trades() {
    let sizes =
        Sizes { operations: 20_000, wide_ticks: 200_000, level_orders: 2_000, live_orders: 5_000, instruments: 100 };
    let mut names = Vec::new();
    for shape in shapes(&sizes, 5) {
        check_shape(&shape).unwrap_or_else(|error| panic!("{}: {error}", shape.name));
        assert!(shape.trades.trades > 500, "{}", shape.name);
        names.push(shape.name);
    }
    let wanted = "wide, one level, many orders, many instruments, still, walk, swing 25, swing 40, crash, \
        flicker 1, flicker 16, flicker 112, flicker 300, flicker 1,000, flicker 10,000";
    assert_eq!(names.join(", "), wanted);
}

#[test]
fn rejects_invalid_streams() {
    let good = generate_shape(100, 1, Default::default()).records;
    let capacity = BookCapacity { orders_max: 1_000, levels_max: 1_000 };
    let error = |at: usize, change: &dyn Fn(&mut WorkRecord)| {
        let mut records = good.clone();
        change(&mut records[at]);
        check::<One>(&records, capacity, 1).expect_err("changed")
    };
    let number = 7;
    let id = 3;
    assert_eq!(error(7, &|r| r.id = 3), StreamError::Live { number, id });
    let id = 1 << 33;
    assert_eq!(error(7, &|r| r.id = 1 << 33), StreamError::Id { number, id });
    let cancel = |r: &mut WorkRecord| (r.operation, r.id) = (Operation::Cancel, 999);
    let id = 999;
    assert_eq!(error(7, &cancel), StreamError::NotLive { number, id });
    for price in [-1, 1 << 31, i64::MAX] {
        assert_eq!(error(7, &|r| r.price = price), StreamError::Price { number, price });
    }
    // Ids above u32 are separate orders.
    let mut records = good.clone();
    records.iter_mut().for_each(|record| record.id += 7 << 32);
    assert!(check::<One>(&records, capacity, 1).is_ok());
}

#[test]
fn a_report_has_its_fields() {
    let report = run(&arguments(1, 30_000)).expect("runs");
    assert!(report.bytes_per_order <= 96, "{}", report.bytes_per_order);
    let json = serde_json::to_value(&report).expect("json");
    for field in ["operations_per_s", "trade_hash", "page_faults", "bytes_per_order", "setting"] {
        assert!(!json[field].is_null(), "{field}");
    }
    for field in ["p50", "p99", "p99_9", "p99_99", "max"] {
        assert!(json["latency_ns"][field].as_u64() > Some(0), "{field}");
    }
}

/// Runs a shape once and compares its trades.
fn check_shape(shape: &Shape) -> Result<()> {
    if shape.books == 1 {
        let checked = check::<One>(&shape.records, shape.capacity, 1)?.1;
        same(shape.name, checked.trades, shape.trades)?;
    } else {
        check::<Many>(&shape.records, shape.capacity, shape.books)?;
    }
    run_shape(shape, 1).map(drop)
}
