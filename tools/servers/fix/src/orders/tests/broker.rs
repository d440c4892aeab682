//! Account (1) on a broker session, and on any other.

use super::rig::Rig;
use super::{BUY, REPLACE};
use lockstep_testkit_core::define_firm;

/// A broker with the order `a` of the customer ANN, and the lower bid `b` of BOBS.
fn broker() -> Rig {
    let mut rig = Rig::new();
    rig.apply(&define_firm(3, b"ANN "));
    rig.apply(&define_firm(4, b"BOBS"));
    rig.script("operator session 1 1 broker=1").disconnect().log_in().expect(&[]);
    rig.send(&format!("{BUY}|11=a|1=ANN|38=5|40=2|44=2")).expect(&["11=a|150=0|1=ANN"]);
    rig.send(&format!("{BUY}|11=b|1=BOBS|38=5|40=2|44=1")).expect(&["11=b|150=0|1=BOBS"]);
    rig
}

#[test]
fn an_account_that_is_not_a_firms_code_is_rejected() {
    let mut rig = broker();
    rig.send(&format!("{BUY}|11=c|38=1|40=1")).expect(&["150=8|103=15|58=~is missing"]);
    let cases = [("BOBS2", "1 to 4"), ("ANN ", "1 to 4"), (" ", "1 to 4"), ("ann", "no firm"), ("EVE", "no firm")];
    for (id, (account, text)) in cases.into_iter().enumerate() {
        rig.send(&format!("{BUY}|11=d{id}|1={account}|38=1|40=1"));
        rig.expect(&[&format!("150=8|103=15|1={account}|58=~{text}")]);
        rig.send(&format!("35=q|11=q{id}|1={account}|530=7")).expect(&[&format!("35=r|531=0|58=~{text}")]);
        rig.send(&format!("35=AF|584=s|1={account}|585=7")).expect(&["150=I|39=8|912=Y"]);
    }
}

#[test]
fn an_order_keeps_its_account() {
    let mut rig = broker();
    rig.send(&format!("{REPLACE}|41=a|11=c|1=BOBS|38=6|44=2")).expect(&["35=9|39=8|58=~the order has another"]);
    rig.send("35=H|11=a|1=BOBS|55=AAAA|54=1").expect(&["150=I|39=8|1=BOBS|58=~the order has another"]);
    rig.send("35=H|11=a|1=ANN|55=AAAA|54=1").expect(&["150=I|39=0|1=ANN"]);
    rig.send("35=F|41=a|11=d|1=BOBS").expect(&["35=9|39=8|58=~the order has another"]);
    rig.send(&format!("{REPLACE}|41=a|11=e|1=ANN|38=6|44=2")).expect(&["150=5|1=ANN"]);
    rig.disconnect().log_in().send(&format!("{REPLACE}|41=e|11=f|38=7|44=2")).expect(&["150=5|1=ANN"]);
    rig.script("operator entry F 3 K").expect(&["11=f|150=4|1=ANN"]);
    rig.send("35=F|41=b|11=g").expect(&["150=4|1=BOBS"]);
}

/// Regression: the reject of a duplicate ClOrdID had the Account, price and quantity of another customer's order. That
/// of a cancel or replace had its OrderID, status and routing tags.
#[test]
fn a_reject_has_nothing_of_another_customers_order() {
    let mut rig = broker();
    rig.send(&format!("{BUY}|11=a|1=BOBS|38=7|40=1")).expect(&["150=8|103=6|1=BOBS|37=NONE|39=8|38=7|44=|151=0"]);
    // The second ClOrdID is a duplicate, which is checked before the Account.
    for id in ["c", "b"] {
        rig.send(&format!("35=F|41=a|11={id}|1=BOBS")).expect(&["35=9|1=BOBS|37=NONE|39=8"]);
        rig.send(&format!("{REPLACE}|41=a|11={id}|1=BOBS|38=6|44=2")).expect(&["35=9|1=BOBS|37=NONE|39=8"]);
    }
    rig.send(&format!("{BUY}|11=a|1=ANN|38=7|40=1")).expect(&["150=8|103=6|1=ANN|39=0|38=5|151=5"]);
    rig.send("35=F|41=a|11=b").expect(&["35=9|1=ANN|39=0"]);
}

#[test]
fn a_mass_request_selects_one_customer_or_all() {
    let mut rig = broker();
    rig.send("35=AF|584=s|585=7").expect(&["11=a|1=ANN", "11=b|1=BOBS"]);
    rig.send("35=AF|584=s|1=BOBS|585=7").expect(&["11=b|912=Y"]);
    // It is lost with the connection, and sent again.
    rig.send("35=q|11=c|1=BOBS|530=7").disconnect().log_in().expect(&["35=r|531=7", "11=b|150=4|1=BOBS"]);
    rig.send("35=q|11=d|530=7").expect(&["35=r|531=7", "11=a|150=4|1=ANN"]);
}

/// Regression: it cancelled the orders of all customers.
#[test]
fn a_mass_cancel_that_names_its_customer_only_in_parties_is_refused() {
    let mut rig = broker();
    for (id, parties) in
        ["453=1|448=BOBS|452=3", "453=1|448=BOBS", "453=2|448=me|452=36|448=BOBS|452=24"].iter().enumerate()
    {
        rig.send(&format!("35=q|11=c{id}|{parties}|530=7")).expect(&["35=r|531=0|58=~Account (1)"]);
    }
    rig.disconnect().log_in_without_state(0).send("35=q|11=d|453=1|448=BOBS|452=3|530=7");
    rig.expect(&["11=a|150=D", "11=b|150=D", "35=r|531=0"]);
    rig.send("35=q|11=e|1=BOBS|453=1|448=BOBS|452=3|530=7").expect(&["35=r|531=7", "11=b|150=4"]);
    rig.send("35=q|11=f|453=1|448=me|452=36|530=7").expect(&["35=r|531=7", "11=a|150=4"]);
}

#[test]
fn a_translator_without_state_learns_the_accounts_from_the_venue() {
    let mut rig = broker();
    rig.script("2 enter #1 S 2 AAAA @20000").expect(&["150=F|1=ANN"]);
    rig.disconnect().log_in_without_state(0).expect(&["150=F|1=ANN", "150=D|1=ANN", "150=D|1=BOBS"]);
    let trimmed = rig.responses.all.len();
    rig.script("later 1s").disconnect().log_in_without_state(trimmed);
    rig.expect(&["35=B", "35=B", "11=a|150=D|1=ANN", "11=b|150=D|1=BOBS"]);
}

#[test]
fn a_cancel_during_the_replay_spares_other_customers() {
    let mut rig = broker();
    rig.disconnect().log_in_without_state(0).send("35=F|41=a|11=c|1=BOBS").send("35=q|11=d|1=BOBS|530=7");
    rig.expect(&["11=b|150=4|1=BOBS", "11=a|150=D|1=ANN", "35=9|11=c|39=8", "35=r|531=7"]);
}

#[test]
fn a_former_broker_does_not_trade_a_customers_order_for_its_own_firm() {
    let mut rig = broker();
    rig.send("35=q|11=c|530=7").expect(&["35=r", "150=4", "150=4"]);
    rig.script("operator session 1 1").disconnect().send(&format!("{BUY}|11=d|1=ANN|38=5|40=2|44=2"));
    rig.log_in().expect(&["11=d|150=8|103=15"]);
    rig.rest("own", 1, 5, "1");

    // Regression: this held only after a first order.
    let mut rig = Rig::new();
    rig.script("operator session 1 1 broker=1").disconnect().log_in().expect(&[]);
    rig.script("operator session 1 1").disconnect().log_in().expect(&[]);
    rig.send(&format!("{BUY}|11=a|1=BEST|38=5|40=2|44=2")).expect(&["11=a|150=8|103=15"]);
}

#[test]
fn the_account_of_another_session_selects_nothing() {
    let mut rig = Rig::new();
    rig.script("operator session 1 1 permitted=2").disconnect().log_in().expect(&[]);
    rig.send(&format!("{BUY}|11=a|1=BEST|38=5|40=2|44=2")).expect(&["150=0|1=BEST"]);
    rig.script("operator entry F 2 K").expect(&[]);
    rig.send(&format!("{REPLACE}|41=a|11=b|1=another|38=6|44=2")).expect(&["150=5|1=another"]);
    rig.send("35=AF|584=s|1=EVE|585=7").expect(&["11=b|39=0"]);
    rig.disconnect().log_in_without_state(0).send("35=q|11=c|1=EVE|530=7").expect(&["11=b|150=4|1=", "35=r|531=7"]);
}
