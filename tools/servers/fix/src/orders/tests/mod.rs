//! Order entry against the real state machine. `recovery` has the lost connections, and `random` mixes everything.

mod broker;
mod random;
mod recovery;
mod rig;

use super::forward::LISTING_STEP;
use super::table::RETIRED_MAX;
use crate::message::Reject;
use crate::testing::{decode, encode};
use lockstep_record::{Amount, MatchNumber, PartTag, Price};
use lockstep_testkit_core::define_instrument;
use lockstep_wire::ouch::outbound::Executed;
use lockstep_wire::ouch::{AppendageBuffer, OUTBOUND_LENGTH_MAX, OptionTag};
use rig::Rig;

const BUY: &str = "35=D|55=AAAA|54=1";
const REPLACE: &str = "35=G|55=AAAA|54=1|40=2";

#[test]
fn reports_have_exact_decimals_and_running_totals() {
    let mut rig = Rig::new();
    rig.script("2 enter #1 S 10000 XBT @6500001").script("2 enter #2 S 20000 XBT @6500002");
    rig.send("35=D|11=a|55=BTC-USD-PERPETUAL|54=1|38=.50001|40=2|44=065000.020").expect(&[
        "35=8|37=3|11=a|150=0|39=0|55=BTC-USD-PERPETUAL|54=1|38=0.50001|44=65000.02|59=0|151=0.50001|14=0|6=0|17=~DAY01-",
        "150=F|39=1|32=0.1|31=65000.01|14=0.1|151=0.40001|6=65000.01|527=1|851=2|60=19700101-01:00:00.000|136=",
        "150=F|39=1|32=0.2|31=65000.02|14=0.3|151=0.20001|6=65000.01666667|527=2",
    ]);
    rig.send("35=G|41=a|11=b|55=XBT|54=1|38=1.|40=2|44=64000");
    rig.expect(&["37=3|11=b|41=a|150=5|39=1|38=1|44=64000|14=0.3|151=0.7|6=65000.01666667"]);
    rig.script("2 enter #3 S 70000 XBT @1").expect(&["11=b|150=F|39=2|14=1|151=0|6=64300.005|851=1"]);
    rig.send("35=H|11=b|55=XBT|54=1|790=s").expect(&["150=I|39=2|17=0|790=s|14=1"]);
    rig.script("operator break 2").expect(&["150=H|11=b|527=2|32=0.2|31=65000.02|19=~DAY01-|14=1"]);
}

/// Regression: a user got the same ExecIDs from each partition, so a firm that merged its reports dropped fills.
#[test]
fn exec_ids_name_their_partition() {
    let mut rig = Rig::new();
    rig.harness.partition = 2;
    rig.script("2 enter #1 S 10000 XBT @6500001");
    let reports =
        rig.send("35=D|11=a|55=XBT|54=1|38=0.5|40=2|44=65000.02").expect(&["17=~P2-DAY01-", "150=F|17=~P2-DAY01-"]);
    rig.script("operator break 1").expect(&[&format!("150=H|19={}", reports[1].get(17))]);
    rig.send("35=H|11=a|55=XBT|54=1").expect(&["150=I|17=0"]);
}

#[test]
fn a_fee_is_reported_in_its_own_asset() {
    let mut rig = Rig::new();
    rig.rest("a", 1, 5, "1");
    let mut options = AppendageBuffer::new();
    options.push(OptionTag::FEE, Amount(1_500)).unwrap().push(OptionTag::FEE_ASSET, *b"BTC     ").unwrap();
    let price = Price(10_000);
    let match_number = MatchNumber(1);
    let executed = Executed { timestamp: 0, user_ref_num: 1, quantity: 5, price, liquidity: b'A', match_number };
    let mut bytes = [0; OUTBOUND_LENGTH_MAX];
    let length = executed.encode(options.appendage(), &mut bytes);
    rig.responses.unread.push_back((99, bytes[..length].to_vec()));
    rig.expect(&["150=F|17=DAY01-99|136=1|137=0.0000000000000015|138=BTC|139=4"]);
}

/// To ignore the amount would buy up to OrderQty. The venue refuses it here, because AAAA is not funded.
#[test]
fn cash_order_quantity_is_never_ignored() {
    let mut rig = Rig::new();
    rig.script("2 enter #1 S 30 AAAA @20000");
    rig.send(&format!("{BUY}|11=b|152=2.50|38=30|40=1")).expect(&["150=8|38=30|152=2.5|14=0|58=~venue code"]);
    rig.send(&format!("{BUY}|11=c|152=2.50|40=1")).expect(&["150=8|38=|152=2.5"]);
    rig.rest("d", 1, 5, "1");
    rig.send("35=G|41=d|11=e|55=AAAA|54=1|152=2|40=1").expect(&["35=9|58=~CashOrderQty"]);
    // The saved state has the amount.
    rig.disconnect();
}

#[test]
fn each_order_type_and_time_in_force_has_its_effect() {
    let mut rig = Rig::new();
    rig.script("2 enter #1 S 30 AAAA @20000");
    let mut buy = |fields: &str, reports: &[&str]| drop(rig.send(&format!("{BUY}|{fields}")).expect(reports));
    buy("11=fok|38=31|40=2|44=2|59=4", &["150=0|59=4", "150=4|14=0|58=~immediately"]);
    buy("11=minimum|38=40|40=2|44=2|59=3|110=31", &["150=0|59=3", "150=4|14=0"]);
    buy("11=post|38=1|40=2|44=2|18=6", &["150=0|18=6", "150=4|58=~post-only"]);
    buy("11=stop|38=5|40=3|99=2", &["150=0|40=3|99=2|44="]);
    buy("11=limit|38=5|40=4|99=2|44=1.5|59=1", &["150=0|40=4|59=1"]);
    let triggered = ["11=stop|150=D|378=8", "11=stop|150=F|32=5", "11=limit|150=D|378=8|44=1.5"];
    buy("11=market|38=10|40=1", &[&["150=0|40=1|44=", "11=market|150=F|39=2|31=2"], &triggered[..]].concat());
    buy("11=ioc|38=20|40=2|44=2|59=3", &["150=0", "150=F|32=15", "150=4|39=4|38=20|14=15|151=0"]);
    buy("11=day|38=1|40=2|44=1", &["150=0"]);
    buy("11=gtd|38=1|40=2|44=1|59=6|126=19700101-01:00:05", &["150=0|126=19700101-01:00:05.000"]);
    buy("11=iceberg|38=7|40=2|44=1.6|111=4", &["150=0|111=4"]);
    rig.script("2 enter #2 S 7 AAAA @16000").expect(&["11=iceberg|32=4", "11=iceberg|32=3|39=2"]);
    rig.script("later 5s").expect(&["11=gtd|150=C|39=C|151=0"]);
    rig.script("operator close-day").expect(&["11=day|150=C|58=~trading day"]);
}

#[test]
fn an_invalid_order_is_rejected_with_its_limit_and_never_rounded() {
    let mut rig = Rig::new();
    for (fields, expected) in [
        (
            "55=AAAA|38=1|40=2|44=1.005",
            "103=99|58=Price 1.005 must be a multiple of the tick size 0.01, from 0.01 to 199999.99",
        ),
        ("55=AAAA|38=1|40=2|44=1.00001", "58=~tick size"),
        // In OUCH these two prices mean "market".
        ("55=AAAA|38=1|40=2|44=200000", "58=~to 199999.99"),
        ("55=XBT|38=1|40=2|44=21474836.47", "58=~tick size"),
        ("55=AAAA|38=1|40=3|99=-1", "58=~StopPx -1 must"),
        ("55=BBBB|38=15|40=1", "103=13|38=15|58=~OrderQty 15 must be a multiple of the lot size 10"),
        ("55=AAAA|38=4294967297|40=1", "103=13"),
        ("55=AAAA|38=101|40=2|44=1|111=1", "58=~a hundredth"),
        ("55=CCCC|38=1|40=1", "103=1|55=CCCC"),
        ("55=A-NAME-OF-MORE-THAN-32-CHARACTERS|38=1|40=1", "103=1"),
        ("55=AAAA|152=5|40=2|44=1", "103=11|38=|152=5|58=~CashOrderQty (152) is allowed only"),
        ("55=AAAA|152=5|40=1|59=4", "103=11|58=~cannot be FOK"),
        ("55=AAAA|152=0|40=1", "103=13|58=~CashOrderQty 0 must be above 0"),
        ("55=AAAA|152=-1|38=1|40=1", "103=13|38=1|152=-1"),
        ("55=AAAA|38=1|40=P", "103=11|58=~OrdType"),
        ("55=AAAA|38=1|40=1|44=1", "58=~Price (44)"),
        ("55=AAAA|38=1|40=2|44=1|59=2", "58=~TimeInForce"),
        ("55=AAAA|38=1|40=2|44=1|59=6|432=19700102", "58=ExpireDate (432) is not supported"),
        ("55=AAAA|38=1|40=2|44=1|18=6 G", "58=~ExecInst"),
    ] {
        rig.send(&format!("35=D|11=a|54=1|{fields}")).expect(&[&format!("11=a|37=NONE|150=8|39=8|{expected}")]);
    }
    rig.send(&format!("{BUY}|11={}|38=1|40=1", "x".repeat(65))).expect(&["150=8|58=~the limit is 64"]);
    rig.script("operator state 1 H").send(&format!("{BUY}|11=a|38=1|40=1"));
    rig.expect(&["150=8|103=2|151=0|58=halted (venue code 0x07)"]);
    rig.send("35=R|131=quote").expect(&["35=j|372=R|380=3"]);
    rig.send("35=j|372=8|380=0").expect(&[]);
}

/// The Text told the broker about a feature that only the operator can activate.
#[test]
fn a_reject_without_a_distinct_reason_says_whom_to_ask() {
    assert!(format!("{:?}", super::refusal::Refusal::of_venue(0x0F)).contains("ask its operator"));
    assert!(format!("{:?}", super::refusal::Refusal::of_venue(0x115)).contains("ExceedsLimit"));
}

#[test]
fn a_malformed_request_gets_a_session_reject() {
    let mut rig = Rig::new();
    for (text, expected) in [
        ("35=D|11=a|55=AAAA|54=1|40=1", Reject::missing(38)),
        ("35=D|11=a|55=AAAA|54=1|38=1e3|40=1", Reject::format(38)),
        ("35=D|11=a|55=AAAA|54=1|38=1|40=2|44=.", Reject::format(44)),
        ("35=D|11=a|55=AAAA|54=9|38=1|40=1", Reject::value(54)),
        ("35=F|11=a", Reject::missing(41)),
        ("35=q|11=a|530=1", Reject::missing(55)),
    ] {
        assert_eq!(
            rig.orders.handle_request(&decode(&encode(text)), &mut rig.harness.output()),
            Err(expected),
            "{text}"
        );
    }
    rig.expect(&[]);
}

#[test]
fn changed_terms_apply_to_the_next_order() {
    let mut rig = Rig::new();
    rig.send(&format!("{BUY}|11=a|38=1|40=1")).expect(&["150=0", "150=4"]);
    rig.script("operator instrument 1 AAAA 10 1").rest("b", 1, 1, "1.005");
    // Until an instrument's first order, its scale can change. With the old one, this order would have a hundredth of
    // its price.
    rig.send("35=D|11=c|55=XBT|54=1|38=0|40=1").expect(&["150=8"]);
    rig.apply(&define_instrument(3, b"XBT     ", 1, 1).option(PartTag::SCALE, [4, 0]));
    rig.send("35=D|11=d|55=XBT|54=2|38=2|40=2|44=3").expect(&["150=0"]);
    rig.script("2 enter #1 B 2 XBT @market").expect(&["150=F|39=2|32=2|31=3"]);
}

/// Regression: after a symbol had moved to an instrument with other decimals, a sell at 50 traded at 0.50.
#[test]
fn without_reserved_names_no_order_uses_cached_terms() {
    let mut rig = Rig::without_session_terms();
    rig.send("35=D|11=a|55=BTC-USD-PERPETUAL|54=1|38=1|40=2|44=1").expect(&["150=0"]);
    rig.apply(
        &define_instrument(3, b"XBT     ", 1, 1)
            .option(PartTag::SCALE, [2, -5_i8 as u8])
            .option(PartTag::INSTRUMENT_NAME, "OLD"),
    );
    rig.send("35=D|11=b|55=BTC-USD-PERPETUAL|54=1|38=1|40=2|44=1").expect(&["150=8|103=1"]);
}

#[test]
fn account_parties_and_routing_tags_come_back() {
    let mut rig = Rig::new();
    let parties = "453=2|448=p|447=D|452=11|802=1|523=desk|803=4|448=q|452=3";
    let order = format!("35=D|115=fund|50=me|1=acct|{}|55=AAAA|54=1|40=2|44=1", parties.replace("453=2", "453=7"));
    rig.send(&format!("{order}|11=a|38=5")).expect(&["150=0"]);
    rig.send(&format!("{order}|11=b|38=0")).expect(&["150=8|1=acct|128=fund"]);
    let fill = &rig.disconnect().script("2 enter #1 S 2 AAAA @10000").log_in().expect(&["150=F"])[0];
    assert!(fill.0.starts_with(&format!("35=8|128=fund|57=me|1=acct|{parties}|37=")), "{fill:?}");
    rig.send(&format!("{REPLACE}|41=a|11=c|38=6|44=1|1=other")).expect(&["150=5|1=other|128=fund|448=p"]);
    rig.send("35=F|41=c|11=d").expect(&["150=4|1=other|448=p"]);
    rig.send("35=F|41=d|11=e").expect(&["35=9|1=other|128=fund|448="]);
    rig.send("35=q|115=fund|11=f|530=7").expect(&["35=r|128=fund"]);
}

/// Regression: a client that numbered its orders from 1 each day had them rejected as duplicates.
#[test]
fn client_order_id_is_free_on_the_next_day_unless_its_order_is_open() {
    let mut rig = Rig::new();
    rig.send(&format!("{BUY}|11=1|38=1|40=1")).send(&format!("{BUY}|11=2|38=1|40=2|44=1|59=1"));
    rig.expect(&["150=0", "150=4", "150=0"]);
    rig.script("operator close-day").expect(&[]);
    rig.disconnect().script("operator open-day 20250102").session = *b"     DAY02";
    rig.script("later 1s").log_in().expect(&["11=2|150=D"]);
    rig.send("35=D|97=Y|11=1|55=AAAA|54=1|38=1|40=1").expect(&["150=8|103=5"]);
    rig.send(&format!("{BUY}|11=1|38=0|40=1")).expect(&["150=8|39=8|103=13"]);
    rig.rest("1", 1, 1, "1");
    rig.send(&format!("{BUY}|11=2|38=1|40=1")).expect(&["150=8|103=6|39=0"]);
}

/// Regression: a mass cancel that was resent cancelled the orders that had followed it.
#[test]
fn a_mass_cancel_has_no_effect_on_later_orders() {
    let mut rig = Rig::new();
    rig.send("35=q|11=m|530=7").expect(&["531=7"]);
    rig.rest("a", 1, 5, "1");
    rig.send("35=q|11=m|530=7").expect(&["531=0|58=~has been used"]);
    rig.send("35=q|97=Y|11=n|530=7").expect(&["531=0|58=~repeat"]);
    // The client's own later orders follow a resent request, but those of another login do not.
    let resent = "35=q|43=Y|52=19700101-01:00:00|122=19700101-00:10:00|530=7";
    rig.send(&format!("{resent}|11=o")).expect(&["531=7", "11=a|150=4"]);
    rig.disconnect().script("1 enter #9 B 1 AAAA @10000").log_in().expect(&["150=0"]);
    rig.send(&format!("{resent}|11=p")).expect(&["531=0|58=~elsewhere"]);
    assert_eq!(rig.venue.machine.open_order_count(), 1);
}

/// Regression: it was refused as too late, and the rest of the order went on trading.
#[test]
fn replace_to_the_executed_quantity_or_less_ends_the_order() {
    for (quantity, state) in [(7, "T"), (6, "H")] {
        let mut rig = Rig::new();
        rig.rest("a", 1, 10, "1");
        rig.script("2 enter #1 S 7 AAAA @10000").script(&format!("operator state 1 {state}")).expect(&["150=F"]);
        rig.send(&format!("{REPLACE}|41=a|11=b|38={quantity}|44=1")).expect(&["150=5|39=2|11=b|41=a|38=7|14=7|151=0"]);
        assert_eq!(rig.venue.machine.open_order_count(), 0);
    }
}

#[test]
fn a_duplicate_leaves_the_first_order_alone() {
    let mut rig = Rig::new();
    let order = format!("{BUY}|11=a|38=9|40=2|44=1");
    rig.rest("a", 1, 5, "1");
    rig.send(&order).expect(&["150=8|103=6|39=0|38=5"]);
    rig.send(&order.replace("35=D", "35=D|97=Y")).expect(&["150=I|39=0|38=5"]);
    rig.send("35=F|41=a|11=a").expect(&["35=9|102=6|39=0"]);
    rig.send("35=F|41=a|11=b").expect(&["150=4|11=b|41=a|58="]);
    rig.send(&order).expect(&["150=8|103=6"]);
}

#[test]
fn requests_that_the_venue_ignores_are_answered() {
    let mut rig = Rig::new();
    rig.send("35=F|41=a|11=b").expect(&["35=9|37=NONE|11=b|41=a|39=8|434=1|102=1"]);
    rig.send("35=H|11=a|55=AAAA|54=1").expect(&["150=I|39=8|103=5"]);
    rig.rest("a", 1, 5, "1");
    // The fill is on its way when both requests are sent.
    rig.script("2 enter #1 S 5 AAAA @10000").send(&format!("{REPLACE}|41=a|11=b|38=6|44=1")).send("35=F|41=a|11=c");
    rig.expect(&["150=F|39=2", "35=9|11=b|434=2|102=0|39=2", "35=9|11=c|434=1|102=0|58=~filled"]);
    rig.send("35=F|41=a|11=d").expect(&["35=9|102=0|39=2"]);
    rig.script("operator state 1 H").send(&format!("{BUY}|11=e|38=1|40=1")).send("35=F|41=e|11=f");
    rig.expect(&["11=e|150=8", "35=9|11=f|39=8"]);
}

#[test]
fn a_cancel_behind_a_replace_works_whatever_the_outcome_of_the_replace() {
    for (state, reports) in [("T", ["150=5|11=b", "150=4|11=c|41=b"]), ("H", ["35=9|11=b|39=0", "150=4|11=c|41=a"])] {
        let mut rig = Rig::new();
        rig.rest("a", 1, 5, "1");
        rig.script(&format!("operator state 1 {state}")).send(&format!("{REPLACE}|41=a|11=b|38=6|44=1"));
        rig.send(&format!("{REPLACE}|41=b|11=x|38=7|44=1")).send("35=F|41=b|11=c");
        rig.expect(&["35=9|11=x|102=3", reports[0], reports[1]]);
        assert_eq!(rig.venue.machine.open_order_count(), 0);
    }
}

#[test]
fn an_invalid_replace_does_not_cancel_the_order_unless_only_the_venue_can_know() {
    let mut rig = Rig::new();
    rig.rest("a", 1, 5, "1");
    rig.script("2 enter #1 S 2 AAAA @10000").expect(&["150=F"]);
    for (fields, text) in [("38=5|44=1.001", "tick size"), ("38=5|44=1|59=6", "(126)")] {
        rig.send(&format!("{REPLACE}|41=a|11=b|{fields}")).expect(&[&format!("35=9|434=2|39=1|58=~{text}")]);
    }
    rig.send("35=G|41=a|11=b|55=AAAA|54=2|38=5|40=1").expect(&["35=9|58=~Symbol or Side"]);
    assert_eq!(rig.venue.machine.open_order_count(), 1);
    rig.send(&format!("{REPLACE}|41=a|11=b|38=6|44=1")).expect(&["150=5"]);
    // The second fill is on its way, and makes the new total too low.
    rig.script("2 enter #2 S 2 AAAA @10000").send(&format!("{REPLACE}|41=b|11=c|38=3|44=1"));
    rig.expect(&["150=F|14=4", "150=5|11=c|39=2|38=4"]);
}

/// An OUCH replace inherits these three options unless it names them.
#[test]
fn a_replace_drops_the_instructions_that_it_omits() {
    let mut rig = Rig::new();
    rig.script("2 enter #1 S 6 AAAA @20000").send(&format!("{BUY}|11=a|38=9|40=4|99=3|44=1|111=2|18=6"));
    rig.send(&format!("{REPLACE}|41=a|11=b|38=9|44=2"));
    rig.expect(&["150=0|40=4", "150=5|40=2|99=|111=|18=", "150=F|32=6"]);
}

#[test]
fn self_trade_prevention_and_repricing_restate_an_order() {
    let mut rig = Rig::new();
    rig.script("operator session 1 1 stp-mode=D").rest("a", 1, 5, "1");
    rig.send("35=D|11=b|55=AAAA|54=2|38=2|40=2|44=1");
    rig.expect(&["11=b|150=0", "11=a|150=D|378=5|39=0|38=3|151=3", "11=b|150=4|58=self-trade prevention"]);
    rig.script("operator activate post_only_reprice 1").send("35=D|11=c|55=AAAA|54=2|38=2|40=2|44=1|18=6");
    rig.expect(&["150=0|44=1", "150=D|378=3|44=1.01"]);
}

#[test]
fn mass_requests_select_by_symbol_and_side() {
    let mut rig = Rig::new();
    rig.rest("bid", 1, 5, "1");
    rig.rest("offer", 2, 5, "2");
    rig.send("35=D|11=coin|55=XBT|54=1|38=1|40=2|44=1").expect(&["150=0"]);
    rig.send("35=AF|584=m|585=7|54=1").expect(&["11=bid|150=I|584=m|912=N", "11=coin|912=Y"]);
    rig.send("35=AF|584=m|585=1|55=BBBB").expect(&["11=|150=I|39=8|584=m|912=Y"]);
    rig.send("35=q|11=m|530=1|55=CCCC").expect(&["35=r|11=m|531=0|532=1"]);
    rig.send("35=q|11=m|530=3").expect(&["35=r|530=3|531=0|532=0"]);
    rig.send("35=q|11=m|530=1|55=AAAA|54=2").expect(&["35=r|531=1|55=AAAA", "11=offer|150=4"]);
    rig.send("35=q|11=n|530=7").expect(&["35=r|11=n|531=7", "11=bid|150=4", "11=coin|150=4"]);
}

#[test]
fn a_mass_status_is_sent_in_steps() {
    let mut rig = Rig::new();
    (0..=LISTING_STEP).for_each(|id| rig.rest(&id.to_string(), 1, 5, "1"));
    rig.send("35=AF|584=m|585=7").send("35=AF|584=n|585=7|54=2");
    assert_eq!(rig.take_reports().len(), LISTING_STEP);
    rig.expect(&["584=m|912=Y", "584=n|912=Y"]);
}

#[test]
fn the_state_stops_growing() {
    let mut rig = Rig::new();
    rig.rest("r10000", 1, 1, "0.5");
    let mut sizes = Vec::new();
    // Each round ends two orders with a trade, and replaces the one that stays.
    for round in 10_001..=10_000 + RETIRED_MAX {
        rig.send(&format!("{REPLACE}|41=r{}|11=r{round}|38=1|44=0.5", round - 1));
        rig.send(&format!("{BUY}|11=b{round}|38=1|40=2|44=1"))
            .send(&format!("35=D|11=s{round}|55=AAAA|54=2|38=1|40=1"));
        assert_eq!(rig.run_until_idle().len(), 5);
        if (round - 10_000) % (RETIRED_MAX / 2) == 0 {
            let mut orders = rig.orders.clone();
            orders.table.begin_day();
            sizes.push(serde_json::to_string(&orders).unwrap().len());
        }
    }
    // Only the numbers have become longer.
    assert!(sizes[1] < sizes[0] + sizes[0] / 50, "{sizes:?}");
    rig.send("35=H|11=b10001|55=AAAA|54=1").expect(&["39=8|103=5"]);
    rig.send("35=D|97=Y|11=b10001|55=AAAA|54=1|38=1|40=1").expect(&["150=8|58=~reconcile"]);
    rig.send(&format!("{BUY}|11=b10001|38=1|40=1")).expect(&["150=8|103=6"]);
    rig.script("2 enter #1 S 1 AAAA @5000").expect(&["150=F|37=1"]);
}

#[test]
fn a_replace_that_only_lowers_the_quantity_keeps_its_priority() {
    for (mut rig, quantity, first) in [(Rig::new(), 4, "lower"), (Rig::new(), 6, "b"), (Rig::of_release_0_3(), 4, "b")]
    {
        rig.rest("a", 1, 5, "1");
        rig.rest("b", 1, 5, "1");
        rig.send(&format!("{REPLACE}|41=a|11=lower|38={quantity}|44=1"));
        rig.expect(&[&format!("150=5|11=lower|41=a|37=1|151={quantity}")]);
        rig.script("2 enter #1 S 1 AAAA @10000").expect(&[&format!("150=F|11={first}")]);
        rig.send("35=F|41=lower|11=c").expect(&["150=4|11=c"]);
    }
}

/// Regression: the replace made a triggered stop wait again, so it left the book.
#[test]
fn a_lower_quantity_leaves_a_stop_waiting_or_triggered() {
    let mut rig = Rig::new();
    let stop = "55=AAAA|54=1|40=4|99=2|44=1.5";
    rig.send(&format!("35=D|11=a|{stop}|38=9")).expect(&["150=0"]);
    rig.send(&format!("35=G|41=a|11=b|{stop}|38=8")).expect(&["150=5|40=4|99=2"]);
    rig.script("2 enter #1 S 1 AAAA @15000 ioc").expect(&[]);
    rig.rest("sell", 2, 1, "2");
    rig.script("2 enter #2 B 1 AAAA @20000").expect(&["11=sell|150=F", "11=b|150=D|378=8"]);
    rig.rest("later", 1, 1, "1.5");
    rig.script("2 enter #3 S 1 AAAA @15000").expect(&["11=b|150=F"]);
    rig.send(&format!("35=G|41=b|11=c|{stop}|38=7")).expect(&["150=5|151=6"]);
    rig.script("2 enter #4 S 1 AAAA @15000").expect(&["11=c|150=F"]);
}

/// Regression: these tags were ignored, so the order traded with the client's own.
#[test]
fn protections_of_other_venues_work_or_are_rejected() {
    let [newest, oldest] = ["150=4|11=buy", "150=4|11=sell"];
    for (tags, reports) in [
        ("2964=1", &["150=0", newest][..]),
        ("7928=N", &["150=0", newest]),
        ("2964=2", &["150=0", oldest]),
        ("7928=O|2964=2", &["150=0", oldest]),
        ("2964=3", &["150=0", oldest, newest]),
        ("7928=1", &["150=8|58=~7928"]),
        ("7928=N|2964=2", &["150=8|58=~second self-trade"]),
        ("8013=Y", &["150=8|58=~8013"]),
        ("8674=Y", &["150=8|58=~8674"]),
    ] {
        let mut rig = Rig::new();
        rig.rest("sell", 2, 5, "1");
        rig.send(&format!("{BUY}|11=buy|38=5|40=2|44=1|{tags}")).expect(reports);
    }
}
