//! A read-only key gets the rows of its firm's keys if and only if the file has them all.

use super::{EVERYTHING, save, trade, with_tables};
use crate::trading::history::Firm;
use crate::trading::script::{QUANTITY, Script};
use crate::trading::store::tables::Tables;
use crate::trading::store::{Page, QueryError, Reader, Statuses};
use lockstep_record::ouch::{api_key, flag};
use lockstep_server_common::translator::wire_client_id;
use lockstep_wire::ouch::outbound::FirmSession;
use std::assert_matches;

/// What the venue reports of a script's session, whose last order had `last_number`.
fn listed(script: &Script, last_number: u32, open_orders: u32) -> FirmSession {
    FirmSession {
        timestamp: 0,
        session_id: script.owner.session_id,
        user: script.owner.user,
        api_key: api_key::VALID,
        order_entry: flag::YES,
        open_orders,
        next_user_ref_num: last_number + 1,
        next_number: script.stream.len() as u64 + 1,
    }
}

/// The firm at the time of `script`.
fn firm(script: &Script, sessions: &[FirmSession]) -> Firm {
    Firm { sessions: sessions.to_vec(), session_name: *b"  20790701", date: script.date(), time_ns: script.now_ns() }
}

fn reader<'a, 't>(tables: &'a mut Tables<'t>, firm: &Firm) -> Reader<'a, 't> {
    Reader::of_firm(tables, firm, Script::new().products, firm.time_ns, 0).unwrap()
}

fn is_behind<T>(result: &Result<T, QueryError>) -> bool {
    matches!(result, Err(QueryError::Behind { .. }))
}

/// Three sessions whose orders and trades alternate. Each trades three times, and then enters one more order.
fn three_keys(tables: &mut Tables<'_>) -> [Script; 3] {
    let mut scripts = [1, 2, 3].map(Script::of_session);
    for number in 1..=12 {
        for (index, script) in scripts.iter_mut().enumerate() {
            if index != (number as usize - 1) % 3 {
                (0..2).for_each(|_| script.state_terms());
            } else if number <= 9 {
                trade(script, number);
            } else {
                script.accept(number, &number.to_string());
                script.state_terms();
            }
        }
    }
    scripts.iter_mut().for_each(|script| save(script, tables));
    scripts
}

/// Regression: it got empty lists and "not found".
#[test]
fn the_rows_of_the_listed_keys_are_paged_together_and_no_others_are_read() {
    with_tables(|tables| {
        let scripts = three_keys(tables);
        let mut firm = firm(&scripts[0], &[listed(&scripts[0], 10, 1), listed(&scripts[1], 11, 1)]);
        let history = reader(tables, &firm);
        let mut page = Page { limit: 4, ..EVERYTHING };
        let mut ids = Vec::new();
        while let fills @ [.., oldest] = &history.fills(&page, None).unwrap()[..] {
            ids.extend(fills.iter().map(|fill| fill.order_id));
            page.after = Some(oldest.trade_id);
        }
        assert_eq!(ids, [108, 107, 105, 104, 102, 101]);
        let orders = |page, statuses| Vec::from_iter(history.orders(&page, statuses).unwrap().iter().map(|it| it.id));
        assert_eq!(orders(EVERYTHING, Statuses::Open), [111, 110]);
        assert_eq!(orders(Page { before: Some(102), limit: 3, ..EVERYTHING }, Statuses::All), [107, 105, 104]);
        for (id, is_listed) in [(101, true), (102, true), (103, false)] {
            assert_eq!(history.order(id).unwrap().is_some(), is_listed);
            assert_eq!(history.named_order(&wire_client_id(&(id - 100).to_string())).unwrap().is_some(), is_listed);
            assert_eq!(history.fills(&EVERYTHING, Some(id)).unwrap().len(), usize::from(is_listed));
        }

        // Another key's stream may not have reached a row that is as new as the list.
        firm.time_ns = history.fills(&EVERYTHING, None).unwrap()[0].time_ns;
        assert_eq!(reader(tables, &firm).fills(&EVERYTHING, None).unwrap()[0].order_id, 107);
    });
}

#[test]
fn a_key_that_is_away_hides_nothing() {
    /// Whether the key leaves an order; what happens while it is away; its last number and open orders then; whether
    /// the file lacks anything, or cannot show that it does not.
    type Case = (bool, fn(&mut Script), u32, u32, bool);
    let cases: [Case; 9] = [
        (false, |_| {}, 1, 0, false),
        (false, |script| (0..30).for_each(|_| script.roll()), 1, 0, false),
        (false, |script| _ = trade(script, 2), 2, 0, true),
        (false, |script| script.break_trade(1, 5), 1, 0, true),
        (true, |_| {}, 2, 1, false),
        (true, Script::roll, 2, 1, false),
        (true, |script| _ = script.execute(2, 10), 2, 1, true),
        (true, |script| script.cancel(2, QUANTITY), 2, 0, true),
        (true, |script| (0..2).for_each(|_| script.roll()), 2, 1, true),
    ];
    for (index, (leaves_order, meanwhile, last_number, open_orders, lacks)) in cases.into_iter().enumerate() {
        with_tables(|tables| {
            let mut script = Script::new();
            trade(&mut script, 1);
            if leaves_order {
                script.accept(2, "rests");
            }
            save(&mut script, tables);
            script.is_away = true;
            meanwhile(&mut script);
            let history = reader(tables, &firm(&script, &[listed(&script, last_number, open_orders)]));
            assert_eq!(is_behind(&history.fills(&EVERYTHING, None)), lacks, "case {index}");
            assert_eq!(is_behind(&history.orders(&EVERYTHING, Statuses::Done)), lacks, "case {index}");
            assert_eq!(is_behind(&history.order(102)), lacks, "case {index}");
            // The script's trades are not funded, so any of them can have been broken.
            assert_eq!(is_behind(&history.fills(&EVERYTHING, Some(101))), lacks, "case {index}");
            assert_eq!(is_behind(&history.named_order(&wire_client_id("2"))), lacks, "case {index}");
            let open = history.orders(&EVERYTHING, Statuses::Open).ok().map(|orders| orders.len() as u32);
            assert_eq!(open, (!lacks || open_orders == 0).then_some(open_orders), "case {index}");
        });
    }
}

#[test]
fn rows_of_another_user_or_timeline_are_not_read_and_an_ordinary_session_needs_none() {
    with_tables(|tables| {
        let mut script = Script::new();
        trade(&mut script, 1);
        save(&mut script, tables);
        let key = listed(&script, 1, 0);
        for firm in [
            firm(&script, &[FirmSession { user: *b"BOT2  ", ..key }]),
            firm(&script, &[FirmSession { session_id: 2, ..key }]),
            Firm { session_name: *b"BZX01K7Q2X", ..firm(&script, &[key]) },
        ] {
            let history = reader(tables, &firm);
            assert!(is_behind(&history.order(101)) && is_behind(&history.fills(&EVERYTHING, None)), "{firm:?}");
        }
        // The first is a key of release 0.3.0.
        let unmarked = [(1, api_key::NONE), (2, api_key::NONE), (3, api_key::NONE_REVOKED)];
        let unmarked = unmarked.map(|(session_id, api_key)| FirmSession { session_id, api_key, ..key });
        assert_eq!(reader(tables, &firm(&script, &unmarked)).fills(&EVERYTHING, None).unwrap().len(), 1);
    });
}

#[test]
fn a_revoked_key_leaves_a_gap_that_ends_once_it_has_no_orders() {
    with_tables(|tables| {
        let [mut revoked, mut other, _] = three_keys(tables);
        revoked.is_away = true;
        revoked.execute(10, 10);
        other.state_terms();
        let with_revoked = |revoked: &Script, open_orders, other: &Script, last_number| {
            let key = FirmSession { api_key: api_key::REVOKED, ..listed(revoked, 10, open_orders) };
            firm(other, &[key, listed(other, last_number, 1)])
        };
        save(&mut other, tables);
        assert!(is_behind(&reader(tables, &with_revoked(&revoked, 1, &other, 11)).fills(&EVERYTHING, None)));

        revoked.cancel(10, QUANTITY);
        let history = reader(tables, &with_revoked(&revoked, 0, &other, 11));
        let Err(QueryError::Gap(gap)) = history.fills(&EVERYTHING, None) else { panic!("no gap") };
        assert_matches!(history.order(110), Err(QueryError::Gap(_)));
        assert_eq!(history.orders(&EVERYTHING, Statuses::Open).unwrap().len(), 1);

        trade(&mut other, 13);
        save(&mut other, tables);
        let history = reader(tables, &with_revoked(&revoked, 0, &other, 13));
        assert_eq!(history.fills(&EVERYTHING, None).unwrap().len(), 1);
        assert_eq!(history.cut_by.get(), Some(gap));

        // Regression: once the gap had expired, the key's last stored order failed every page.
        let later = with_revoked(&revoked, 0, &other, 13);
        let history = Reader::of_firm(tables, &later, other.products.clone(), later.time_ns, gap.to_ns + 1).unwrap();
        assert!(history.orders(&EVERYTHING, Statuses::All).unwrap().iter().all(|order| order.id != 110));
        assert!(history.order(110).unwrap().is_none());

        // Regression: in a venue that closes, the gap grew with each day.
        let key = FirmSession { next_user_ref_num: 1, ..later.sessions[0] };
        let next_day = Firm { sessions: vec![key], session_name: *b"  20790702", time_ns: u64::MAX, ..later };
        let Err(QueryError::Gap(same)) = reader(tables, &next_day).fills(&EVERYTHING, None) else { panic!("no gap") };
        assert_eq!(same, gap);
    });
}

/// Regression: in a venue that closes, a tax tool's own absence was a gap in the history of its firm.
#[test]
fn a_read_only_key_that_was_away_hides_nothing() {
    with_tables(|tables| {
        let mut script = Script::new();
        script.return_after_trim(true, None);
        script.log_in(0);
        script.restate_nothing(1);
        save(&mut script, tables);
        for (order_entry, is_complete) in [(flag::NO, true), (flag::YES, false)] {
            for session_name in [*b"  20790701", *b"  20790709", *b"BZX01K7Q2X"] {
                let firm =
                    Firm { session_name, ..firm(&script, &[FirmSession { order_entry, ..listed(&script, 0, 0) }]) };
                assert_eq!(reader(tables, &firm).fills(&EVERYTHING, None).is_ok(), is_complete);
            }
        }
    });
}
