//! Lost connections, new trading sessions and a lost state.

use super::rig::Rig;
use super::{BUY, REPLACE};
use crate::orders::Continuity;

const LONG_ID: &str = "8c0e1f0a-5d0b-4c57-9a43-6f1f6d1f3b21";

#[test]
fn after_what_was_missed_lost_orders_are_rejected_and_lost_cancels_are_sent_again() {
    let mut rig = Rig::new();
    rig.rest("a", 1, 5, "1");
    rig.send(&format!("{BUY}|11=b|38=1|40=2|44=0.5")).step_venue();
    rig.send(&format!("{BUY}|11=c|38=1|40=1")).send(&format!("{REPLACE}|41=a|11=d|38=6|44=1"));
    rig.send("35=F|41=b|11=e").send("35=q|11=f|530=7").disconnect();
    rig.script("2 enter #1 S 2 AAAA @10000").script("later 60s").log_in().expect(&[
        "11=b|150=0",
        "11=a|150=F|32=2|60=19700101-01:00:00.000",
        "35=9|11=d|39=1|58=~lost",
        "11=c|150=8|58=~lost",
        "11=e|41=b|150=4",
        "35=r|11=f|531=7",
        "11=a|150=4",
    ]);
    rig.rest("g", 1, 1, "1");
}

#[test]
fn a_delayed_order_is_rejected_but_a_delayed_cancel_is_not() {
    let mut rig = Rig::new();
    rig.rest("a", 1, 5, "1");
    rig.disconnect().send(&format!("{BUY}|11=b|38=1|40=1")).send(&format!("{REPLACE}|41=a|11=c|38=6|44=1"));
    rig.send("35=F|41=a|11=d").script("later 2s").log_in();
    rig.expect(&["11=b|150=8|103=8|58=~2000 ms", "35=9|11=c|39=0", "11=d|150=4"]);
    // An engine resends the orders that it could not send, however old they are.
    let resent = "35=D|43=Y|52=19700101-01:00:02|122=19700101-00:10:00|11=e|55=AAAA|54=1|38=1|40=1";
    rig.send(resent).expect(&["11=e|150=8|103=8"]);
}

/// Regression: a mass cancel that had waited for a failover was refused as stale.
#[test]
fn a_delayed_mass_cancel_is_sent_unless_it_would_cancel_later_orders() {
    let mut rig = Rig::new();
    rig.rest("a", 1, 5, "1");
    rig.disconnect().send("35=q|11=b|530=7").script("later 60s").log_in().expect(&["35=r|11=b|531=7", "11=a|150=4"]);

    // An order of another client from before the request is no obstacle.
    rig.disconnect().script("1 enter #5 B 1 AAAA @10000").log_in().expect(&["150=0"]);
    rig.disconnect().send("35=q|11=e|530=7").orders.handle_logon();
    rig.log_in().expect(&["35=r|11=e|531=7", "150=4"]);

    rig.disconnect().send("35=q|11=c|530=7").orders.handle_logon();
    rig.script("1 login")
        .script("1 enter #9 B 1 AAAA @10000")
        .log_in()
        .expect(&["150=0", "35=r|11=c|531=0|58=~elsewhere"]);
}

/// Regression: after a power loss, a request that the client had seen rejected was rejected again without a mark.
#[test]
fn a_stale_state_marks_its_answers_to_old_requests() {
    let mut rig = Rig::new();
    rig.rest("a", 1, 5, "1");
    rig.send(&format!("{BUY}|11=sent|38=1|40=1")).disconnect().send(&format!("{BUY}|11=held|38=1|40=1"));
    rig.send("35=F|41=a|11=cancel").orders.handle_stale_state();
    rig.orders.handle_logon();
    rig.script("later 1s").log_in().expect(&[
        "11=sent|150=8|97=Y",
        "11=a|150=D|97=",
        "11=held|150=8|97=Y",
        "11=cancel|150=4",
    ]);
    rig.rest("b", 1, 5, "1");
    rig.send(&format!("{BUY}|11=new|38=1|40=1")).disconnect().log_in().expect(&["11=new|150=8|97="]);
}

#[test]
fn after_a_gap_the_outcome_of_a_request_is_unknown_and_a_mass_cancel_is_not_repeated() {
    let mut rig = Rig::new();
    rig.rest("a", 1, 5, "1");
    rig.send("35=q|11=m|530=7").send(&format!("{BUY}|11=b|38=1|40=2|44=1"));
    while rig.step_venue() {}
    rig.disconnect().script("later 1s").responses.unread.clear();
    rig.log_in_after(Continuity::Gap).expect(&[
        "35=B|58=~cannot be recovered",
        "11=b|150=8|103=5|58=~unknown",
        "35=r|11=m|531=0|58=~unknown",
        "35=B|58=~may have been filled",
        "11=b|150=D|151=1",
    ]);
}

#[test]
fn while_the_day_is_closed_requests_are_answered_at_once() {
    let mut rig = Rig::new();
    rig.send(&format!("{BUY}|11=a|38=5|40=2|44=1|59=1")).expect(&["150=0"]);
    rig.script("operator close-day").expect(&[]);
    rig.disconnect().send(&format!("{BUY}|11=b|38=1|40=1")).send("35=F|41=a|11=c").send("35=H|11=a|55=AAAA|54=1");
    rig.orders.handle_closed_day(true, &mut rig.harness.output());
    rig.expect(&["11=b|150=8|103=2|58=~no trading day", "35=9|11=c|58=~no trading day", "11=a|150=I|151=5"]);
}

/// If the translator took the other client's query for its own, it would reuse UserRefNums, which the venue ignores.
#[test]
fn another_client_of_the_user_may_trade_between_two_logons() {
    let mut rig = Rig::new();
    rig.rest("a", 1, 5, "1");
    rig.send(&format!("{BUY}|11=lost|38=1|40=1")).disconnect();
    rig.script("1 login").script("1 query channel=2").script("1 query").script("1 enter #2 S 7 AAAA @30000");
    rig.script("1 enter #1 S 8 AAAA @30000 channel=9").script("1 cancel #1 4").script("1 replace #1 #3 6 @9000");
    rig.log_in().expect(&[
        "11=lost|150=8",
        "11=#2|150=0",
        "150=0|38=8",
        "11=a|150=D|38=4",
        "41=a|11=#3|150=5|38=6|44=0.9",
    ]);
    rig.rest("b", 1, 1, "1");
    let other = format!("11=#{}|38=8", (9_u64 << 32) + 1);
    let reports = rig.send("35=AF|584=m|585=7|54=2").expect(&["11=#2|38=7|44=3", &other]);
    rig.send(&format!("35=F|41={}|11=c", reports[1].get(11))).expect(&["11=c|150=4|38=8"]);
}

#[test]
fn orders_from_before_the_retention_are_listed_and_found_by_long_ids_that_the_venue_lacks() {
    let mut rig = Rig::of_release_0_3();
    rig.send(&format!("35=D|11={LONG_ID}|55=BTC-USD-PERPETUAL|54=1|38=0.5|40=2|44=7|59=1|111=0.25"));
    rig.expect(&[&format!("11={LONG_ID}|150=0")]);
    rig.send(&format!("{BUY}|11=stop|38=5|40=3|99=9")).expect(&["150=0"]);
    let first = rig.responses.all.len();
    rig.script("2 enter #1 S 10000 XBT @700").script("later 1s").log_in_without_state(first);
    let restated = ["35=B|58=~CumQty", "11=~#|150=D|14=0.1|151=0.4", "11=stop|150=D"];
    rig.expect(&[&["35=B|58=~cannot be recovered", "35=B|58=~match number 1"][..], &restated].concat());
    rig.send("35=AF|584=m|585=7").expect(&[
        "11=~#|37=1|150=I|39=1|55=XBT|38=0.5|14=0.1|151=0.4|6=0|44=7|59=1|111=0.25",
        "11=stop|39=0|40=3|99=9|44=|912=Y",
    ]);
    rig.send("35=AF|584=n|585=1|55=BTC-USD-PERPETUAL").expect(&["55=BTC-USD-PERPETUAL"]);
    rig.send(&format!("35=F|41={LONG_ID}|11=c")).expect(&[&format!("150=4|11=c|41={LONG_ID}")]);
    rig.rest("new", 1, 1, "1");
}

/// The fills of such an order were dropped, because its scale was not known yet.
#[test]
fn an_order_that_another_client_entered_and_filled_between_two_logons_is_reported() {
    let mut rig = Rig::new();
    rig.rest("a", 1, 5, "1");
    rig.disconnect().script("1 login").script("1 enter #2 S 30000 XBT @9900").script("2 enter #1 B 30000 XBT @9900");
    rig.script("2 enter #2 S 5 AAAA @10000").log_in();

    rig.expect(&["11=#2|150=0|38=0.3", "11=#2|150=F|39=2|32=0.3|31=99", "11=a|150=F"]);
}

/// Regression: a translator without state began at the end of the stream, so the client never got the fills before it.
#[test]
fn without_state_the_fills_are_reported_again_and_a_resent_order_is_never_executed() {
    let mut rig = Rig::new();
    let order = "55=XBT|54=1|38=0.1|40=1";
    rig.script("2 enter #1 S 50000 XBT @700").send(&format!("35=D|11=a|{order}"));
    let fill = &rig.expect(&["150=0|97=", "150=F|97="])[1];
    let repeat = format!("150=F|97=Y|11=a|32=0.1|31=7|17={}|37={}|60={}", fill.get(17), fill.get(37), fill.get(60));
    rig.script("later 1s").log_in_without_state(0);
    rig.send(&format!("35=D|97=Y|11=a|{order}")).send(&format!("35=D|97=Y|11=b|{order}"));
    rig.expect(&[&repeat, "150=I|39=2|97=", "150=8|103=5|58=~reconcile"]);
}

/// Regression: the orders came back under hashes of their ids, after a report for each message of their history.
#[test]
fn without_state_only_fills_and_open_orders_are_repeated_under_their_own_ids() {
    let mut rig = Rig::new();
    rig.rest("an-order-that-is-cancelled", 1, 5, "1");
    rig.send("35=F|41=an-order-that-is-cancelled|11=c").expect(&["150=4"]);
    rig.rest("an-order-that-is-replaced", 1, 5, "1");
    rig.script("2 enter #1 S 1 AAAA @10000")
        .send(&format!("{REPLACE}|41=an-order-that-is-replaced|11={LONG_ID}|38=9|44=1"));
    rig.expect(&["150=F", "150=5"]);
    let open = format!("11={LONG_ID}|150=D|38=9|14=1|151=8");
    rig.script("later 1s").log_in_without_state(0).expect(&["11=an-order-that-is-replaced|150=F|97=Y", &open]);
    rig.script("later 1s").log_in_without_state(usize::MAX).expect(&["35=B", "35=B|58=~CumQty", &open]);
}

/// Regression: a cancel waited until the whole history had been replayed.
#[test]
fn a_cancel_does_not_wait_for_the_replay_and_gets_one_answer() {
    let mut rig = Rig::new();
    rig.rest(LONG_ID, 1, 5, "1");
    rig.rest("sell", 2, 5, "3");
    rig.rest("stays", 1, 5, "1");
    rig.script("later 1s").log_in_without_state(0);
    rig.send(&format!("35=F|41={LONG_ID}|11=c")).send("35=q|11=m|530=7|54=2").send("35=F|41=unknown|11=d");
    while rig.step_venue() {}
    assert_eq!(rig.venue.machine.open_order_count(), 1, "the translator has not read a single message");
    let answer = format!("11=c|41={LONG_ID}|150=4");
    rig.expect(&[&answer, "11=sell|150=4", "11=stays|150=D", "35=9|11=d|102=1", "35=r|11=m|531=7"]);
}

#[test]
fn a_cancel_does_not_wait_for_the_replay_if_it_names_a_replace_that_does() {
    let mut rig = Rig::new();
    rig.rest("a", 1, 5, "1");
    rig.script("later 1s").log_in_without_state(0);
    rig.send(&format!("{REPLACE}|41=a|11=b|38=6|44=1")).send("35=F|41=b|11=c");
    while rig.step_venue() {}
    assert_eq!(rig.venue.machine.open_order_count(), 0);
    rig.expect(&["11=a|150=4", "35=9|11=b", "35=9|11=c"]);
}

/// Regression: a forced promotion lost a fill, and its order was open again without any report.
#[test]
fn data_loss_cancels_void_fills_and_restores_the_orders() {
    let history = |rig: &mut Rig| {
        rig.rest("filled", 1, 5, "2");
        rig.rest(LONG_ID, 1, 5, "1");
        rig.rest("replaced", 1, 5, "1");
        rig.script("later 1s");
    };
    let [mut lost, mut rig] = [Rig::new(), Rig::new()];
    history(&mut lost);
    history(&mut rig);
    lost.script("2 enter #1 S 5 AAAA @20000").send(&format!("35=F|41={LONG_ID}|11=c"));
    let fill = &lost.send(&format!("{REPLACE}|41=replaced|11=r|38=6|44=1.5")).expect(&["150=F", "150=4", "150=5"])[0];
    lost.rest("new", 1, 1, "1");

    rig.orders = lost.disconnect().orders.clone();
    rig.script("2 enter #1 S 2 AAAA @20000").log_in_after(Continuity::DataLoss).expect(&[
        "35=B|58=~data loss",
        &format!("150=H|11=filled|19={}|32=5|14=0|151=5|39=0", fill.get(17)),
        "150=F|11=filled|14=2|6=2",
        "150=D|11=filled|151=3",
        &format!("150=D|11={LONG_ID}|151=5"),
        "150=D|11=replaced|38=5|44=1",
        "150=4|11=new|58=~lost",
    ]);
}

/// Regression: the fill had an unknown UserRefNum, so it became News, and the filled order was reported as cancelled.
#[test]
fn an_order_whose_replaces_are_lost_can_fill_before_the_restatement() {
    let [mut lost, mut rig] = [Rig::new(), Rig::new()];
    lost.rest(LONG_ID, 1, 5, "1");
    rig.rest(LONG_ID, 1, 5, "1");
    lost.send(&format!("{REPLACE}|41={LONG_ID}|11=r|38=9|44=1.5")).expect(&["150=5"]);
    lost.send(&format!("{REPLACE}|41=r|11=s|38=8|44=2"));
    lost.script("2 enter #1 S 8 AAAA @20000").expect(&["150=5", "150=F"]);

    rig.orders = lost.disconnect().orders.clone();
    rig.script("later 1s").script("2 enter #1 S 5 AAAA @10000").log_in_after(Continuity::DataLoss).expect(&[
        "35=B|58=~data loss",
        "150=H|11=s|32=8",
        &format!("150=F|11={LONG_ID}|39=2|38=5|44=1|14=5|6=1"),
    ]);
}

/// If the venue could not replay a trading session, an order that was filled in it was reported as cancelled.
#[test]
fn orders_are_verified_in_a_new_trading_session() {
    for missed in [0, 2, 5] {
        let mut rig = Rig::new();
        rig.send(&format!("{BUY}|11={LONG_ID}|38=5|40=2|44=1|59=1")).expect(&["150=0"]);
        rig.script("operator close-day").expect(&[]);
        rig.disconnect().script("operator open-day 20250102").script("2 login");
        rig.script(&format!("2 enter #1 S {missed} AAAA @10000")).script("operator close-day").responses.unread.clear();
        rig.session = *b"     DAY03";
        rig.script("operator open-day 20250103").log_in();
        let renewal = format!("11={LONG_ID}|150=D|378=1|151=5|17=~DAY03-");
        rig.expect(&match missed {
            0 => vec![&*renewal],
            2 => vec!["35=B|58=~CumQty", "150=D|14=2|151=3"],
            _ => vec!["35=B|58=~may have been filled"],
        });
    }
}

/// This venue's UserRefNums do not wrap around, so it would ignore the second order.
#[test]
fn an_order_without_a_user_ref_num_is_rejected() {
    let mut rig = Rig::new();
    rig.disconnect().script("1 enter #4294967294 B 1 AAAA @10000").log_in().expect(&["150=0"]);
    rig.rest("a", 1, 1, "1");
    rig.send(&format!("{BUY}|11=b|38=1|40=1")).expect(&["150=8|58=~last OUCH UserRefNum"]);
}
