//! A query fails if and only if it reaches into a gap. A page without a start ends there first.

use super::{EVERYTHING, SINCE_START, gap_of, reader, save, trade, with_tables};
use crate::trading::rows::Order;
use crate::trading::script::{QUANTITY, Script, terms};
use crate::trading::store::{Page, Reader, Statuses};
use lockstep_server_common::translator::wire_client_id;
use lockstep_wire::ouch::AppendageBuffer;

#[test]
fn trimmed_messages_are_a_gap_only_if_they_concern_an_order() {
    /// What happens meanwhile; the next UserRefNum and the open orders afterwards; whether it is a gap.
    type Case = (fn(&mut Script), u32, &'static [(u32, u64, u32)], bool);
    let cases: [Case; 6] = [
        (|_| {}, 2, &[(1, 101, 0)], false),
        (|script| _ = trade(script, 2), 3, &[(1, 101, 0)], true),
        (|script| script.accept(2, "2"), 3, &[(1, 101, 0), (2, 102, 0)], true),
        (|script| _ = script.execute(1, 10), 2, &[(1, 101, 10)], true),
        (|script| _ = script.execute(1, QUANTITY), 2, &[], true),
        (|script| script.cancel(1, QUANTITY), 2, &[], true),
    ];
    for (index, (meanwhile, next_number, open, is_gap)) in cases.into_iter().enumerate() {
        with_tables(|tables| {
            let mut script = Script::new();
            script.accept(1, "1");
            script.is_away = true;
            script.roll();
            meanwhile(&mut script);
            script.return_after_trim(false, None);
            // The API crashes before it has seen the proof.
            save(&mut script, tables);
            script.restart(tables.load(script.owner).unwrap());
            script.log_in(0);
            script.restate(next_number, open);
            let reader = reader(&mut script, tables);
            assert_eq!(gap_of(reader.fills(&SINCE_START, None)).is_some(), is_gap, "case {index}");
            assert_eq!(reader.orders(&EVERYTHING, Statuses::Open).unwrap().len(), open.len());
            let is_unchanged = open.contains(&(1, 101, 0));
            assert_eq!(gap_of(reader.fills(&EVERYTHING, Some(101))).is_none(), is_unchanged, "case {index}");
            assert_eq!(script.enter("new"), (None, true));
            assert_eq!(script.enter("1"), (Some(101), false));
        });
    }
}

#[test]
fn a_trimmed_broken_trade_is_a_gap_and_trimmed_rolls_are_none() {
    for is_broken in [false, true] {
        let mut script = Script::new();
        let trade_id = trade(&mut script, 1);
        script.is_away = true;
        script.roll();
        if is_broken {
            script.break_trade(1, trade_id);
        }
        script.return_after_trim(false, None);
        script.log_in(0);
        script.restate_nothing(2);
        assert_eq!(script.session.new_gap.is_some(), is_broken);
    }
}

#[test]
fn a_query_on_either_side_of_a_gap_succeeds() {
    with_tables(|tables| {
        let mut script = Script::new();
        let early = [1, 2].map(|number| trade(&mut script, number));
        script.roll();
        script.roll();
        script.is_away = true;
        let lost_ns = script.now_ns();
        trade(&mut script, 3);
        script.return_after_trim(false, None);
        let late = [4, 5].map(|number| trade(&mut script, number));
        script.log_in(0);
        script.restate_nothing(6);
        let history = reader(&mut script, tables);
        // Regression: this page failed too, so a gap hid all that came after it.
        assert_eq!(history.fills(&EVERYTHING, None).unwrap().len(), 2);
        let gap = history.cut_by.take().unwrap();
        assert_eq!(history.orders(&EVERYTHING, Statuses::All).unwrap().len(), 2);
        assert_eq!(history.cut_by.take(), Some(gap));
        assert!((gap.from_ns..=gap.to_ns).contains(&lost_ns));
        for (page, count) in [
            (Page { limit: 2, ..EVERYTHING }, Some(2)),
            (Page { limit: 3, ..EVERYTHING }, Some(2)),
            (Page { after: Some(late[1]), ..EVERYTHING }, Some(1)),
            (Page { times_ns: gap.to_ns..=u64::MAX, ..EVERYTHING }, None),
            (Page { times_ns: 0..=gap.to_ns, ..EVERYTHING }, None),
            (Page { times_ns: gap.to_ns + 1..=u64::MAX, ..EVERYTHING }, Some(2)),
            (Page { times_ns: 0..=gap.from_ns - 1, ..EVERYTHING }, Some(2)),
            (Page { times_ns: lost_ns..=lost_ns, ..EVERYTHING }, None),
            (Page { after: Some(late[0]), limit: 1, ..EVERYTHING }, None),
            (Page { after: Some(early[1]), ..EVERYTHING }, Some(1)),
            (Page { before: Some(early[0]), limit: 1, ..EVERYTHING }, Some(1)),
            (Page { before: Some(early[1]), limit: 1, ..EVERYTHING }, None),
            (Page { before: Some(late[0]), ..EVERYTHING }, Some(1)),
            (Page { product_id: Some("ETH-USD".into()), ..EVERYTHING }, None),
        ] {
            assert_eq!(history.fills(&page, None).ok().map(|fills| fills.len()), count, "{page:?}");
        }
        let ids = [100, 102, 103, 104, 106];
        assert_eq!(ids.map(|id| gap_of(history.order(id))), [None, None, Some(gap), None, None]);
        assert_eq!(ids.map(|id| gap_of(history.fills(&EVERYTHING, Some(id)))), [None, None, Some(gap), None, None]);
        assert_eq!(gap_of(history.named_order(&wire_client_id("3"))), Some(gap));
        script.roll();
        assert!(reader(&mut script, tables).named_order(&wire_client_id("3")).unwrap().is_none());
        let after_expiry = Reader::new(tables, 1, script.products.clone(), script.now_ns(), gap.to_ns + 1).unwrap();
        assert_eq!(gap_of(after_expiry.fills(&SINCE_START, None)), None);
    });
}

#[test]
fn a_fill_after_a_gap_belongs_to_the_order_that_has_its_number_now() {
    let cases = [(&[(1, 101, 10)][..], Some(101)), (&[(1, 500, 10)], Some(500)), (&[], None)];
    for ((open, owner), fork_day) in cases.into_iter().flat_map(|case| [(case, None), (case, Some(0))]) {
        with_tables(|tables| {
            let mut script = Script::new();
            script.accept(1, "1");
            script.return_after_trim(fork_day.is_none(), fork_day);
            let page = Page { times_ns: script.now_ns()..=u64::MAX, ..EVERYTHING };
            script.execute(1, 10);
            script.log_in(0);
            script.restate(2, open);
            assert_eq!(reader(&mut script, tables).fills(&page, None).ok().map(|fills| fills[0].order_id), owner);
        });
    }
}

/// Regression: a live sell was listed with the id, `client_oid` and side of a lost buy that had had its number.
#[test]
fn after_a_fork_a_stored_order_continues_only_if_the_venue_states_the_same_order() {
    /// A change to the stored stop 101; the number and reference of the venue's limit order; the id that this gets.
    type Case = (fn(&mut Order), u32, u64, u64);
    let cases: [Case; 11] = [
        (|order| order.terms.stop_price = None, 1, 101, 101),
        (|order| order.terms.stop_price = None, 1, 500, 500),
        // The trigger has survived, is lost, or is among the skipped messages.
        (|order| order.reference = 102, 1, 102, 101),
        (|order| order.reference = 102, 1, 101, 101),
        (|_| {}, 1, 500, 101),
        (|order| order.price = Some(11_000), 1, 500, 101),
        (|order| order.client_id = Some(wire_client_id("2")), 2, 500, 500),
        (|order| order.client_id = None, 1, 500, 500),
        (|order| order.terms.is_buy = false, 1, 500, 500),
        (|order| order.symbol = *b"ETH-USD ", 1, 500, 500),
        (|order| order.quantity.0 += 10, 1, 500, 500),
    ];
    for (index, (change, number, reference, id)) in cases.into_iter().enumerate() {
        with_tables(|tables| {
            let mut script = Script::new();
            script.accept(1, "1");
            let stored = script.session.history.live_mut(101).unwrap();
            stored.terms.stop_price = Some(9_000);
            change(stored);
            script.return_after_trim(false, Some(0));
            save(&mut script, tables);
            script.restart(tables.load(script.owner).unwrap());
            script.log_in(0);
            script.restate(3, &[(number, reference, 0)]);
            let open = reader(&mut script, tables).orders(&EVERYTHING, Statuses::Open).unwrap();
            assert_eq!(
                Vec::from_iter(open.iter().map(|it| (it.id, it.is_restated))),
                [(id, id != 101)],
                "case {index}"
            );
            assert_eq!(script.enter(&number.to_string()), (Some(id), false), "case {index}");
        });
    }
}

#[test]
fn rows_that_cannot_be_compared_after_a_fork_are_neither_asserted_nor_executed_again() {
    for (fork_day, next_number, is_in_doubt) in [(1, 3, true), (2, 2, true), (2, 3, false)] {
        with_tables(|tables| {
            let mut script = Script::new();
            trade(&mut script, 1);
            script.roll();
            trade(&mut script, 2);
            script.return_after_trim(false, Some(fork_day));
            script.log_in(0);
            script.restate_nothing(next_number);
            let reader = reader(&mut script, tables);
            assert!(reader.order(101).unwrap().is_some());
            let gaps = [gap_of(reader.order(102)), gap_of(reader.fills(&EVERYTHING, Some(102)))];
            assert_eq!(gaps.map(|gap| gap.is_some()), [is_in_doubt; 2]);
            assert!(script.session.history.get(102).is_none());
            assert_eq!(script.enter("2"), (Some(102), false));
        });
    }
}

/// Regression: after a restart, the fills of a deleted instrument were left out without a word.
#[test]
fn a_fill_of_a_deleted_instrument_is_listed_if_its_scale_is_known_and_else_a_gap() {
    with_tables(|tables| {
        let mut script = Script::new();
        script.redefine(Vec::clear);
        trade(&mut script, 1);
        script.receive(|bytes| terms().encode(AppendageBuffer::new().appendage(), bytes));
        trade(&mut script, 2);
        let reader = reader(&mut script, tables);
        assert!(gap_of(reader.fills(&SINCE_START, None)).is_some());
        let newest = reader.fills(&Page { limit: 1, ..EVERYTHING }, None).unwrap();
        assert_eq!(serde_json::json!(newest[0].json(0))["price"], "90.00");
    });
}

#[test]
fn expiry_is_no_gap_and_counts_from_the_end_of_an_order() {
    with_tables(|tables| {
        let mut script = Script::new();
        script.accept(1, "live");
        script.accept(2, "ends late");
        for number in 3..300 {
            trade(&mut script, number);
        }
        script.roll();
        let horizon_ns = script.now_ns();
        script.execute(2, QUANTITY);
        save(&mut script, tables);
        let mut next = Some(0);
        while let Some(session) = next {
            next = tables.expire(session, horizon_ns).unwrap();
        }
        assert!(tables.checkpoints(1).unwrap().is_empty());
        let reader = reader(&mut script, tables);
        assert_eq!(
            Vec::from_iter(reader.orders(&EVERYTHING, Statuses::All).unwrap().iter().map(|it| it.id)),
            [102, 101]
        );
        assert_eq!(reader.fills(&EVERYTHING, None).unwrap().len(), 1);
        assert!(reader.order(103).unwrap().is_none());
    });
}

#[test]
fn the_size_limit_takes_the_largest_keys_unfilled_orders_first_and_leaves_a_gap() {
    with_tables(|tables| {
        let mut quiet = Script::of_session(2);
        trade(&mut quiet, 1);
        save(&mut quiet, tables);
        let mut maker = Script::new();
        maker.accept(1, "live");
        for number in 2..150 {
            trade(&mut maker, number);
        }
        for number in 150..550 {
            maker.accept(number, &number.to_string());
            maker.cancel(number, QUANTITY);
        }
        save(&mut maker, tables);
        tables.evict().unwrap();
        let history = reader(&mut maker, tables);
        assert_eq!(history.fills(&EVERYTHING, None).unwrap().len(), 148);
        assert!(gap_of(history.order(250)).is_some() && gap_of(history.orders(&SINCE_START, Statuses::All)).is_some());
        tables.evict().unwrap();
        let history = reader(&mut maker, tables);
        assert!(
            gap_of(history.fills(&SINCE_START, None)).is_some()
                && gap_of(history.fills(&EVERYTHING, Some(102))).is_some()
        );
        assert_eq!(reader(&mut quiet, tables).fills(&EVERYTHING, None).unwrap().len(), 1);
        while tables.evict().unwrap() != 0 {}
        assert_eq!(tables.load(maker.owner).unwrap().live_count(), 1);
    });
}
