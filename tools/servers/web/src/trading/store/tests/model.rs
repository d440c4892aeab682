//! The database against lists that the test keeps itself.

use super::{EVERYTHING, reader, save, trade, with_tables};
use crate::trading::history::Owner;
use crate::trading::script::{QUANTITY, Script};
use crate::trading::store::tables::Tables;
use crate::trading::store::{Cut, Cuts, List, Page, Statuses};
use lockstep_server_common::translator::wire_client_id;
use proptest::prelude::*;

const PRODUCTS: [&str; 2] = ["BTC-USD", "ETH-USD"];
const PART: u32 = QUANTITY / 2;

/// What the venue has done.
#[derive(Clone, Default)]
struct Model {
    /// The open quantity of the order with the number index + 1. Its product is that index modulo 2.
    open: Vec<u32>,
    /// The trade's id, the order's index, and the time.
    fills: Vec<(u64, usize, u64)>,
    message_count: usize,
}

impl Model {
    fn step(&mut self, script: &mut Script, kind: u8, choice: usize) {
        let live = Vec::from_iter((0..self.open.len()).filter(|index| self.open[*index] != 0));
        let chosen = choice.checked_rem(live.len()).map(|index| live[index]);
        script.step_ns = choice as u64 % 3;
        match (kind, chosen) {
            (0..=5, Some(index)) => {
                let time_ns = script.now_ns();
                self.fills.push((script.execute(index as u32 + 1, PART), index, time_ns));
                self.open[index] -= PART;
            }
            (6, Some(index)) => script.cancel(index as u32 + 1, std::mem::take(&mut self.open[index])),
            (7, _) if !self.fills.is_empty() => {
                let (trade_id, index, _) = self.fills.remove(choice % self.fills.len());
                script.break_trade(index as u32 + 1, trade_id);
            }
            (8, _) => script.roll(),
            _ => {
                script.symbol[..7].copy_from_slice(PRODUCTS[self.open.len() % 2].as_bytes());
                self.open.push(QUANTITY);
                script.accept(self.open.len() as u32, &self.open.len().to_string());
            }
        }
        self.message_count = script.stream.len();
    }

    fn check(&self, script: &mut Script, tables: &mut Tables<'_>, choice: usize) {
        let reader = reader(script, tables);
        let orders = reader.orders(&EVERYTHING, Statuses::All).unwrap();
        assert_eq!(orders.len(), self.open.len());
        for (index, order) in orders.iter().rev().enumerate() {
            let fill_count = self.fills.iter().filter(|fill| fill.1 == index).count();
            let expected = (self.open[index], self.open[index] == 0, fill_count as u32 * PART);
            assert_eq!((order.open.0, order.is_done(), order.filled.0), expected);
            assert_eq!(reader.fills(&EVERYTHING, Some(order.id)).unwrap().len(), fill_count);
        }
        for number in 1..self.open.len() + 3 {
            let client_id = wire_client_id(&number.to_string());
            let expected = (number <= self.open.len()).then_some(100 + number as u64);
            assert_eq!(reader.named_order(&client_id).unwrap().map(|order| order.id), expected);
            assert_eq!(script.session.history.find(&client_id), expected);
        }
        assert_eq!(script.session.history.live_count(), self.open.iter().filter(|open| **open != 0).count());

        let pick = |shift: usize| self.fills.get((choice >> shift) % (2 * self.fills.len() + 1));
        let page = Page {
            product_id: pick(0).map(|fill| PRODUCTS[fill.1 % 2].to_owned()),
            times_ns: pick(8).map_or(0, |fill| fill.2)..=pick(16).map_or(u64::MAX, |fill| fill.2),
            after: pick(24).map(|fill| fill.0),
            before: pick(32).map(|fill| fill.0),
            limit: 1 + (choice >> 40) % 8,
        };
        let mut expected = self.fills.clone();
        expected.retain(|&(id, index, time_ns)| {
            let has_product = page.product_id.as_ref().is_none_or(|product| product == PRODUCTS[index % 2]);
            has_product
                && page.times_ns.contains(&time_ns)
                && page.before.unwrap_or(0) < id
                && id < page.after.unwrap_or(u64::MAX)
        });
        if page.before.is_some() {
            expected.truncate(page.limit);
        }
        let expected = Vec::from_iter(expected.iter().rev().take(page.limit).map(|fill| fill.0));
        assert_eq!(Vec::from_iter(reader.fills(&page, None).unwrap().iter().map(|fill| fill.trade_id)), expected);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn the_history_is_the_venues_through_crashes_and_forks(steps in prop::collection::vec((0..18u8, any::<usize>()), 1..150)) {
        with_tables(|tables| {
            let mut script = Script::new();
            let mut model = Model { message_count: script.stream.len(), ..Model::default() };
            let mut earlier = vec![model.clone()];
            for (kind, choice) in steps {
                match kind {
                    14 | 15 => model.check(&mut script, tables, choice),
                    // A crash loses the rows that were not saved.
                    16 => script.restart(tables.load(script.owner).unwrap()),
                    // The venue loses its last messages.
                    17 => {
                        save(&mut script, tables);
                        earlier.truncate(earlier.len().saturating_sub(choice % 8).max(1));
                        model = earlier[earlier.len() - 1].clone();
                        script.stream.truncate(model.message_count);
                        let mut counts = tables.checkpoints(1).unwrap().into_iter().map(|it| it.message_count);
                        let count = counts.find(|count| *count <= model.message_count as u64).unwrap_or(0);
                        script.restart(tables.roll_back(script.owner, count).unwrap());
                        script.roll();
                    }
                    _ => {
                        model.step(&mut script, kind, choice);
                        earlier.push(model.clone());
                    }
                }
            }
            model.check(&mut script, tables, 0);
            tables.roll_back(script.owner, 0).unwrap();
            assert_eq!(tables.reserved_bytes(), 0);
        });
    }
}

#[test]
fn a_history_outlasts_its_key_and_is_not_shown_to_another_owner_of_its_session() {
    let first = Owner { session_id: 1, user: *b"BOT1  " };
    for (next, is_kept) in
        [(first, true), (Owner { user: *b"BOT2  ", ..first }, false), (Owner { session_id: 2, ..first }, false)]
    {
        with_tables(|tables| {
            let mut script = Script::new();
            trade(&mut script, 1);
            save(&mut script, tables);
            assert_eq!(tables.load(next).unwrap().find(&wire_client_id("1")).is_some(), is_kept);
            script.owner = next;
            assert_eq!(reader(&mut script, tables).fills(&EVERYTHING, None).unwrap().len(), usize::from(is_kept));
        });
    }
}

#[test]
fn paging_by_time_as_ccxt_does_returns_each_fill_of_a_sweep_once() {
    with_tables(|tables| {
        let mut script = Script::new();
        script.step_ns = 20_000;
        let mut expected = Vec::from_iter((1..=70).map(|number| trade(&mut script, number)));
        let reader = reader(&mut script, tables);
        let mut cuts = Cuts::default();
        let mut page = Page { limit: 10, ..EVERYTHING };
        let list = List::Fills(None);
        while let [fills @ .., oldest] = &reader.fills(&cuts.continued(list, page.clone()), None).unwrap()[..] {
            for fill in fills.iter().chain([oldest]) {
                assert_eq!(Some(fill.trade_id), expected.pop());
            }
            cuts.record(Cut { list, page: page.clone(), cursor: oldest.trade_id, time_ns: oldest.time_ns });
            page.times_ns = 0..=oldest.time_ns / 1_000_000 * 1_000_000 - 1;
        }
        assert!(expected.is_empty());
        assert_eq!(cuts.continued(List::Fills(Some(1)), page.clone()), page);
    });
}
