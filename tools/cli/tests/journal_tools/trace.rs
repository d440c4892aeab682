//! `journal trace`: shows the history of an order, by each of its identifiers.

use crate::common;
use crate::support::fixture::{ClosedJournal, begin};
use crate::support::trades::journal;
use lockstep_bench::replay::builder::Records;
use lockstep_record::batch::BatchKind;
use lockstep_record::codes::{entry_state, scope};
use lockstep_record::command::{CancelOrder, EnterOrder, ReplaceOrder};
use lockstep_record::event::{Control, Delivery, Event, EventSink, NullSink};
use lockstep_record::{Body, ConnectionEpoch, Gateway, PartTag, RecordWriter, SessionId, Source};
use serde_json::Value;
use std::collections::HashMap;

fn put<B: Body>(records: &mut Records, session: u32, body: &B) {
    let source = Source { session: SessionId(session), epoch: ConnectionEpoch(1), gateway: Gateway(1) };
    records.push(|out| RecordWriter::new(out, source, body).finish());
}

fn enter(number: u32, side: u8, quantity: u32, id: &[u8; 14]) -> EnterOrder {
    EnterOrder {
        price: 1_000_000,
        symbol: *b"LKSA    ",
        user_ref_num: number,
        quantity,
        side,
        time_in_force: b'0',
        display: b'Y',
        capacity: b'A',
        intermarket_sweep: b'N',
        cross_type: b'N',
        client_order_id: *id,
        _reserved: [0; 4],
    }
}

fn replace(original: u32, number: u32, quantity: u32) -> ReplaceOrder {
    ReplaceOrder {
        price: 1_000_000,
        original_user_ref_num: original,
        user_ref_num: number,
        quantity,
        time_in_force: b'0',
        display: b'Y',
        intermarket_sweep: b'N',
        client_order_id: *b"CHAIN-B       ",
        _reserved: [0; 3],
    }
}

/// Order 1 of session 1 is replaced by 2 and then 3, trades in between, is reduced and cancelled. There are also other
/// orders.
fn chain() -> ClosedJournal {
    let mut open_journal = begin(&mut NullSink);
    let mut batch = |session: u32, write: &dyn Fn(&mut Records, u32)| {
        let mut records = Records::default();
        write(&mut records, session);
        let kind = BatchKind::Commands;
        open_journal.builder.append(kind, &records, &mut NullSink).unwrap();
    };
    let cancel = |number, quantity| CancelOrder { user_ref_num: number, quantity };
    batch(1, &|r, s| put(r, s, &enter(1, b'B', 500, b"CHAIN-A       ")));
    batch(3, &|r, s| put(r, s, &enter(1, b'B', 500, b"OTHER         ")));
    batch(2, &|r, s| put(r, s, &enter(1, b'S', 200, b"AGGRESSOR     ")));
    batch(1, &|r, s| put(r, s, &replace(1, 2, 600)));
    batch(1, &|r, s| put(r, s, &cancel(1, 0)));
    batch(1, &|r, s| put(r, s, &cancel(2, 500)));
    batch(1, &|r, s| put(r, s, &replace(2, 3, 800)));
    batch(1, &|r, s| put(r, s, &replace(3, 3, 800)));
    batch(1, &|r, s| put(r, s, &cancel(3, 0)));
    open_journal.builder.drain().unwrap();
    open_journal.kill()
}

fn trace(fixture: &ClosedJournal, name: &str) -> Vec<Value> {
    let output = fixture.run(&["trace", "{dir}", name, "--json"]);
    assert_eq!(output.code, 0, "{name}: {}", output.err);
    let lines = output.out.lines();
    lines.map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn an_order_has_the_same_history_under_each_identifier() {
    let fixture = chain();
    let history = trace(&fixture, "1:1");
    let what: Vec<String> = history
        .iter()
        .map(|line| {
            let name = if line["type"] == "command" { &line["kind"] } else { &line["event"] };
            name.as_str().unwrap().to_owned()
        })
        .collect();
    let expected = [
        "enter_order",
        "accepted",
        "executed",
        "replace_order",
        "replaced",
        "cancel_order",
        "cancel_order",
        "canceled",
        "replace_order",
        "replaced",
        "replace_order",
        "cancel_order",
        "canceled",
    ];
    assert_eq!(what, expected);
    // The request that caused it.
    assert_eq!(history[2]["cause"], "enter_order");
    assert_eq!((&history[2]["cause_session"], &history[2]["session"]), (&2.into(), &1.into()));
    assert_eq!(history[2]["order"]["open"], 300);
    assert!(history.windows(2).all(|two| two[0]["time_ns"].as_u64() <= two[1]["time_ns"].as_u64()));
    let reference = |line: &Value| line["order"]["reference"].as_str().unwrap().to_owned();
    let first = reference(&history[1]);
    let middle = reference(&history[4]);
    let last = reference(&history[9]);
    assert!(first != middle && middle != last);
    let by_match = format!("match:{}", history[2]["fields"]["match_number"].as_str().unwrap());
    for name in [&first, &middle, &last, "1:2", "1:0:3", "FLOW01:1", "flow01:0:3", "id:CHAIN-A", "id:CHAIN-B"] {
        assert_eq!(trace(&fixture, name), history, "{name}");
    }
    // A match belongs to two orders, so the aggressor's history is shown, too.
    let both = trace(&fixture, &by_match);
    let others = both.iter().filter(|line| line["chain"] != history[0]["chain"]);
    // Its entry, its acceptance, and its side of the match.
    assert_eq!(others.count(), 3);
    let text = fixture.run(&["trace", "{dir}", "1:1"]);
    assert_eq!((text.code, text.out.lines().count()), (0, history.len()));
    for words in ["side=buy time_in_force=day", "liquidity=maker", "enter_order of FLOW02)", "reason=\"as requested\""]
    {
        assert!(text.out.contains(words), "{words}: {}", text.out);
    }
}

/// `inspect` shows the requests about an order without a replay: the same commands as `trace`.
#[test]
fn inspect_shows_the_requests_about_an_order() {
    let fixture = chain();
    let history = trace(&fixture, "1:1");
    let commands: Vec<&Value> = history.iter().filter(|line| line["type"] == "command").collect();
    let output = fixture.run(&["inspect", "{dir}", "--show=records", "--json", "--order", "1:1"]);
    assert_eq!(output.code, 0, "{}", output.err);
    let shown: Vec<Value> = output.out.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(shown.len(), commands.len());
    for (shown, command) in shown.iter().zip(commands) {
        assert_eq!(shown["sequence"], command["sequence"]);
        // Regression: a reserved header field appeared as `"partition":0` in the log of every partition.
        assert!(shown.get("partition").is_none() && command.get("partition").is_none(), "{shown} {command}");
    }
    assert_eq!(fixture.run(&["inspect", "{dir}", "--order", "one"]).code, 2);
}

#[test]
fn an_order_that_does_not_exist_is_exit_code_1() {
    let fixture = chain();
    let output = fixture.run(&["trace", "{dir}", "987654"]);
    assert_eq!((output.code, output.out.as_str()), (1, ""));
    assert!(output.err.contains("no such order"), "{}", output.err);
    assert_eq!(fixture.run(&["trace", "{dir}", "1:2:3:4"]).code, 2);
}

/// Collects all messages about each order, with all its replacements, from the events only. This is independent of how
/// `trace` follows an order.
#[derive(Default)]
struct OrderChains {
    life_of: HashMap<(u32, u32), u64>,
    /// The messages about each order chain, as (session, message number).
    history: HashMap<u64, Vec<(u32, u64)>>,
    next: u64,
}

impl EventSink for OrderChains {
    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        let session = to.session.0;
        let life = match &event {
            Event::Accepted(e) => {
                self.next += 1;
                self.life_of.insert((session, e.terms.user_ref.number), self.next);
                self.next
            }
            Event::Replaced(e) => {
                let life = self.life_of[&(session, e.original)];
                self.life_of.insert((session, e.terms.user_ref.number), life);
                life
            }
            Event::Executed(e) => self.life_of[&(session, e.user_ref.number)],
            Event::Canceled(e) => self.life_of[&(session, e.user_ref.number)],
            _ => return,
        };
        self.history.entry(life).or_default().push((session, to.number.0));
    }
    fn control(&mut self, _: &Control) {}
}

/// On a busy day: `trace` shows the longest order histories completely, and nothing else.
#[test]
fn histories_of_a_busy_day_are_complete() {
    let mut lives = OrderChains::default();
    let mut open_journal = begin(&mut lives);
    open_journal.batches(40, &mut lives);
    let fixture = open_journal.stop();
    let mut names: HashMap<u64, (u32, u32)> = HashMap::new();
    for (&name, &life) in &lives.life_of {
        names.entry(life).or_insert(name);
    }
    let mut longest: Vec<(&u64, &Vec<(u32, u64)>)> = lives.history.iter().collect();
    longest.sort_by_key(|(life, history)| (std::cmp::Reverse(history.len()), **life));
    assert!(longest[0].1.len() > 5, "the flow has no long order chain");
    for (life, history) in longest.into_iter().take(6) {
        let (session, number) = names[life];
        let lines = trace(&fixture, &format!("{session}:{number}"));
        let events = lines.iter().filter(|line| line["type"] == "event");
        let report: Vec<(u32, u64)> =
            events.map(|e| (e["session"].as_u64().unwrap() as u32, e["number"].as_u64().unwrap())).collect();
        assert_eq!(&report, history, "{session}:{number}");
    }
}

/// A kill removes many orders over several batches, whose own records have nothing to do with it.
#[test]
fn a_cancel_that_takes_many_batches_is_attributed_to_its_command() {
    const ORDERS: u32 = 3_000;
    let mut venue = common::small_venue();
    venue[0] = common::bounds(4_096, 32);
    venue.extend(["corrections_0_3", "corrections_0_4", "corrections_0_5"].map(|name| common::activate(name, 1)));
    let bid = |session, number| common::command(session, 1, common::enter(number, b'B', 1, 10_000));
    let mut batches = vec![venue];
    batches.extend(Vec::from_iter((1..=ORDERS).map(|number| bid(1, number))).chunks(200).map(<[_]>::to_vec));
    let kill = |firm, by| common::set_entry_state(scope::FIRM, firm, entry_state::KILLED).option(PartTag::OPERATOR, by);
    batches.extend([vec![kill(1, "anna")], vec![kill(2, "bert")]]);
    batches.extend((1..200).map(|number| vec![bid(2, number)]));
    let fixture = journal(&batches);
    let cancels = [1, ORDERS].map(|number| {
        let text = fixture.run(&["trace", "{dir}", &format!("ALICE:{number}")]).out;
        let line = text.lines().last().unwrap().to_owned();
        assert!(line.contains("canceled") && line.contains("kill --firm ACME, by \"anna\""), "{text}");
        line.split_whitespace().next().unwrap().to_owned()
    });
    assert_ne!(cancels[0], cancels[1], "one batch has cancelled all orders");
}
