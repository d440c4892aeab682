//! Random requests, delays, lost connections and operator commands. The model is what a client derives from the reports
//! alone.

use super::rig::{Report, Rig};
use lockstep_random::Random;
use lockstep_record::SessionId;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
struct Client {
    unanswered: BTreeSet<String>,
    /// By OrderID: the current ClOrdID, CumQty and LeavesQty of each open order.
    open: BTreeMap<String, (String, u32, u32)>,
    exec_ids: BTreeSet<String>,
    /// MsgType, and ExecType or CxlRejReason, of every report.
    kinds: BTreeSet<String>,
}

impl Client {
    fn request(&mut self, id: &str, random: &mut Random) -> String {
        let known = Vec::from_iter(self.open.values().map(|order| &order.0).chain(&self.unanswered).cloned());
        let original = if known.is_empty() { "none".to_owned() } else { random.pick(&known).clone() };
        // An order's side follows from its ClOrdID, so that most replaces keep it.
        let side = |id: &str| id.bytes().last().unwrap() % 2 + 1;
        let price = random.pick(&["0.98", "0.99", "1", "1.01", "1.02", "1.005"]);
        let kind = random.pick(&["40=2", "40=2", "40=2|59=3", "40=2|59=4", "40=2|18=6", "40=2|111=2", "40=4|99=1"]);
        let order = format!("55=AAAA|38={}|{kind}|44={price}", 1 + random.below(9));
        self.unanswered.insert(id.to_owned());
        match random.below(20) {
            0 => format!("35=q|11={id}|530=7|54=1"),
            1 => format!("35=H|11={original}|55=AAAA|54=1|790={id}"),
            2 => format!("35=AF|584={id}|585=7"),
            3..7 => format!("35=F|41={original}|11={id}"),
            7..13 => format!("35=G|41={original}|11={id}|54={}|{order}", side(&original)),
            _ => format!("35=D|11={id}|54={}|{order}", side(id)),
        }
    }

    fn handle(&mut self, report: &Report) {
        let kind = format!("{}{}{}", report.get(35), report.get(150), report.get(102));
        let answers = match &*kind {
            "8I" if report.get(912) == "N" => "",
            "8I" => [report.get(790), report.get(584)].into_iter().max().unwrap(),
            "8F" | "8D" => "",
            "84" if report.get(41).is_empty() => "",
            _ => report.get(11),
        };
        assert!(answers.is_empty() || self.unanswered.remove(answers), "a second answer: {report:?}");
        let is_reject = kind == "88" || report.get(35) == "9" || report.get(531) == "0";
        assert!(!is_reject || !report.get(58).is_empty(), "no Text: {report:?}");
        if report.get(35) == "8" && kind != "8I" {
            assert!(self.exec_ids.insert(report.get(17).to_owned()), "a repeated ExecID: {report:?}");
        }
        if matches!(&*kind, "80" | "84" | "85" | "8D" | "8F") {
            let [total, executed, open, last] = [38, 14, 151, 32].map(|tag| report.get(tag).parse().unwrap_or(0_u32));
            let before = self.open.remove(report.get(37));
            assert_eq!(before.is_none(), kind == "80", "{report:?}");
            assert_eq!(executed, before.map_or(0, |order| order.1) + last, "{report:?}");
            assert_eq!(open, if kind == "84" { 0 } else { total - executed }, "{report:?}");
            if open > 0 {
                self.open.insert(report.get(37).to_owned(), (report.get(11).to_owned(), executed, open));
            }
        }
        self.kinds.insert(kind);
    }
}

#[test]
fn every_request_gets_one_answer_and_the_quantities_equal_the_venues() {
    let mut kinds = BTreeSet::new();
    for seed in 0..20 {
        println!("seed {seed}");
        let mut rig = Rig::new();
        let mut client = Client::default();
        let mut random = Random(seed);
        for step in 1..=2_000 {
            match random.below(200) {
                0 => _ = rig.disconnect().log_in(),
                1 => _ = rig.script(&format!("operator state 1 {}", random.pick(&["T", "T", "T", "H"]))),
                2 => _ = rig.script(&format!("operator instrument 1 AAAA {} 1", random.pick(&[50, 100]))),
                3 => _ = rig.script(&format!("operator session 1 1 stp-mode={}", random.pick(&["D", "O", "N"]))),
                4 => _ = rig.script("later 600ms"),
                5..15 => _ = rig.script(&format!("2 enter #{step} {} 3 AAAA @10000 ioc", random.pick(&["B", "S"]))),
                15..50 => {
                    let id = format!("{}{step}", random.pick(&["", "an-id-that-needs-a-hash-"]));
                    rig.send(&client.request(&id, &mut random));
                }
                50..115 => _ = rig.step_venue(),
                _ => _ = rig.step_translator(),
            }
            rig.take_reports().iter().for_each(|report| client.handle(report));
            assert_eq!(rig.orders.has_unanswered(), !client.unanswered.is_empty());

            if step % 250 == 0 {
                rig.run_until_idle().iter().for_each(|report| client.handle(report));
                assert_eq!(client.unanswered, BTreeSet::new());
                let mut ours = Vec::from_iter(client.open.values().map(|order| (order.1, order.2)));
                let mut theirs =
                    Vec::from_iter(rig.venue.machine.open_orders(SessionId(1)).map(|it| (it.executed.0, it.open.0)));
                ours.sort_unstable();
                theirs.sort_unstable();
                assert_eq!(ours, theirs);
            }
        }
        kinds.append(&mut client.kinds);
    }
    assert_eq!(Vec::from_iter(kinds).join(" "), "80 84 85 88 8D 8F 8I 90 91 93 999 r");
}
