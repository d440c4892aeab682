//! Rows follow their instrument through a change of its product id or symbol, and never move to another instrument.

use super::{EVERYTHING, reader, save, trade, with_tables};
use crate::trading::products::Product;
use crate::trading::script::Script;
use crate::trading::store::tables::Tables;
use crate::trading::store::{Page, Statuses};

/// The ids of a product's orders, which must be those of its fills too.
fn listed(script: &mut Script, tables: &mut Tables<'_>, id: &str) -> Vec<u64> {
    let reader = reader(script, tables);
    let page = Page { product_id: Some(id.to_owned()), ..EVERYTHING };
    let orders = reader.orders(&page, Statuses::All).unwrap();
    assert!(orders.iter().all(|it| reader.order(it.id).unwrap().unwrap().product_id() == Some(id)));
    let ids = Vec::from_iter(orders.iter().map(|order| order.id));
    let mut of_fills = Vec::from_iter(reader.fills(&page, None).unwrap().iter().map(|fill| fill.order_id));
    of_fills.sort_by_key(|id| std::cmp::Reverse(*id));
    assert_eq!(of_fills, ids);
    ids
}

/// Regression: under its new id, a pair had no open order and no fill, so a bot would have placed its orders again.
#[test]
fn rows_follow_a_swap_of_names_whether_or_not_their_key_is_away() {
    for is_away in [false, true] {
        with_tables(|tables| {
            let mut script = Script::new();
            trade(&mut script, 1);
            script.accept(2, "rests");
            script.execute(2, 10);
            script.symbol = *b"ETH-USD ";
            trade(&mut script, 3);
            save(&mut script, tables);
            script.redefine(|all| (all[0].id, all[1].id) = ("ETH-USD".into(), "XBT-USD".into()));
            if is_away {
                script.restart(tables.load(script.owner).unwrap());
            } else {
                assert_eq!(script.order(101)["product_id"], "ETH-USD");
            }
            assert_eq!(script.order(102)["product_id"], "ETH-USD");
            trade(&mut script, 4);
            assert_eq!(listed(&mut script, tables, "ETH-USD"), [102, 101]);
            assert_eq!(listed(&mut script, tables, "XBT-USD"), [104, 103]);
            assert!(!reader(&mut script, tables).has_product("BTC-USD").unwrap());
        });
    }
}

#[test]
fn rows_follow_a_new_symbol_and_stay_behind_when_another_instrument_takes_it() {
    with_tables(|tables| {
        let mut script = Script::new();
        trade(&mut script, 1);
        script.redefine(|all| (all[0].id, all[0].symbol) = ("XBT-USD".into(), *b"XBT-USD "));
        script.symbol = *b"XBT-USD ";
        trade(&mut script, 2);
        assert_eq!(listed(&mut script, tables, "XBT-USD"), [102, 101]);

        script.redefine(|all| all[0] = Product { id: "NEW-USD".into(), instrument: Some(3), ..all[0].clone() });
        trade(&mut script, 3);
        let ids = ["BTC-USD", "XBT-USD", "NEW-USD"];
        assert_eq!(ids.map(|id| listed(&mut script, tables, id)), [[101], [102], [103]]);
        assert!(reader(&mut script, tables).has_product("BTC-USD").unwrap());
    });
}

/// Release 0.4.0 has stored no instrument, and the pair may have been renamed before the upgrade.
#[test]
fn ended_rows_without_an_instrument_follow_only_a_funded_pair() {
    for is_funded in [false, true] {
        with_tables(|tables| {
            let mut script = Script::new();
            script.redefine(|all| all[0].instrument = None);
            trade(&mut script, 1);
            script.accept(2, "rests");
            save(&mut script, tables);
            let fee_rates = is_funded.then_some([0, 0]);
            script.redefine(|all| {
                all[0] = Product { id: "XBT-USD".into(), instrument: Some(1), fee_rates, ..all[0].clone() }
            });
            tables.identify_listings(1, &script.products).unwrap();
            script.restart(tables.load(script.owner).unwrap());
            script.log_in(0);
            script.restate(3, &[(2, 102, 0)]);
            script.execute(2, 10);
            assert_eq!(listed(&mut script, tables, "XBT-USD"), if is_funded { &[102, 101][..] } else { &[102] });
        });
    }
}

/// Regression: each pair got the other's earlier fills.
#[test]
fn rows_stay_with_their_pair_when_two_swap_their_symbols() {
    for knows_instruments in [false, true] {
        with_tables(|tables| {
            let mut script = Script::new();
            script.redefine(|all| {
                all.iter_mut().for_each(|it| it.instrument = it.instrument.filter(|_| knows_instruments))
            });
            trade(&mut script, 1);
            save(&mut script, tables);
            script.redefine(|all| {
                all.sort_by_key(|it| it.symbol);
                let [first, second] = [all[0].clone(), all[1].clone()];
                all[0] = Product {
                    id: second.id.clone(),
                    symbol: second.symbol,
                    instrument: Some(1),
                    fee_rates: Some([0, 0]),
                    ..first.clone()
                };
                all[1] = Product {
                    id: first.id,
                    symbol: first.symbol,
                    instrument: Some(2),
                    fee_rates: Some([0, 0]),
                    ..second
                };
            });
            tables.identify_listings(1, &script.products).unwrap();
            trade(&mut script, 2);
            assert_eq!(["ETH-USD", "BTC-USD"].map(|id| listed(&mut script, tables, id)), [[101], [102]]);
        });
    }
}
