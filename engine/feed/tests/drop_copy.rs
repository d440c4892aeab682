//! The drop copy streams against the private streams and the state, for random and for scripted logs.
//! `LOCKSTEP_OPERATIONS` sets the number of random commands (default 10,000).

use crate::common::flow::{Mix, step};
use crate::common::oracle::fault::Fault;
use crate::common::pair::{BOUNDS, Pair};
use crate::common::*;
use lockstep_core::{Capacity, DropCopy, StateMachine};
use lockstep_feed::{Checkpoint, Feed, FeedDay, Mark, StreamId};
use lockstep_record::command::BreakTrade;
use lockstep_record::event::{ExecutedWith, ExecutedWithFee};
use lockstep_record::{
    Amount, BatchInfo, Currency, Direction, FirmId, Funding, MatchNumber, OrderReference, PartTag, Price, SessionId,
    TransferTerms,
};
use lockstep_test_support::sized;
use lockstep_wire::drop_copy::{self, Report, event};
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;
use std::collections::BTreeMap;

/// The session that receives the whole venue from the first order on.
const VENUE: u32 = 8;

/// The drop copy messages of one batch: stream, number, bytes.
#[derive(Default, PartialEq, Debug)]
struct Sent(Vec<(u32, u64, Vec<u8>)>);

impl lockstep_feed::Output for Sent {
    fn begin_day(&mut self, _: &FeedDay) {}
    fn end_session(&mut self) {}
    fn message(&mut self, stream: StreamId, mark: Mark, message: &[u8]) {
        if stream != StreamId::ITCH {
            self.0.push((stream.0, mark.count, message.to_vec()));
        }
    }
}

impl Sent {
    fn of(&self, stream: u32) -> impl Iterator<Item = (u64, drop_copy::Message<'_>)> {
        let own = self.0.iter().filter(move |it| it.0 == stream);
        own.map(|(_, number, bytes)| (*number, drop_copy::Message::parse(bytes).unwrap()))
    }

    fn reports(&self, stream: u32) -> Vec<Report> {
        let report = |(_, message)| match message {
            drop_copy::Message::Report(view) => Some(view.values()),
            _ => None,
        };
        self.of(stream).filter_map(report).collect()
    }

    /// Each message as its number and its event; `s` and `e` are the System Events, and other types are in lower case.
    fn outline(&self, stream: u32) -> String {
        let letter = |message| match message {
            drop_copy::Message::Report(view) => view.event(),
            drop_copy::Message::SystemEvent(view) => view.code().to_ascii_lowercase(),
            drop_copy::Message::Transfer(_) => b't',
            drop_copy::Message::Outcome(_) => b'n',
            drop_copy::Message::Balance(_) => b'l',
            drop_copy::Message::Settlement(_) => b'p',
            drop_copy::Message::Unknown(letter) => panic!("type {letter}"),
        };
        let all = self.of(stream).map(|(number, it)| format!("{number}{}", char::from(letter(it))));
        all.collect::<Vec<_>>().join(" ")
    }
}

/// Two nodes: one runs without interruption, and the other resumes its feed before every batch.
struct Nodes {
    machines: [StateMachine; 2],
    feed: Feed<Sent>,
}

impl Nodes {
    fn new() -> Self {
        let machines = [(); 2].map(|()| StateMachine::new(Capacity::default()));
        let feed = Feed::resume(&machines[0], Checkpoint::default(), Sent::default());
        Self { machines, feed }
    }

    fn apply(&mut self, (batch, records): &(BatchInfo, Records)) -> Sent {
        let checkpoint = self.feed.checkpoint().clone();
        let mut resumed = Feed::resume(&self.machines[1], checkpoint, Sent::default());
        for (machine, feed) in self.machines.iter_mut().zip([&mut self.feed, &mut resumed]) {
            feed.batch(batch.timestamp.0);
            records.with(|bytes| machine.apply(batch, bytes, feed)).unwrap();
            feed.batch_applied(machine);
        }
        let sent = std::mem::take(self.feed.output_mut());
        assert_eq!(sent.reports(VENUE), resumed.output().reports(VENUE));
        assert_eq!(sent, *resumed.output());
        sent
    }
}

/// The codes of the firms whose orders a drop copy session covers.
fn covered(machine: &StateMachine, session: u32) -> Vec<[u8; 4]> {
    let view = machine.session(SessionId(session));
    let permitted = machine.session_permitted_firms(SessionId(session));
    let covers = |firm| match view.and_then(|view| view.drop_copy) {
        Some(DropCopy::Venue) => true,
        Some(DropCopy::Firms) => view.unwrap().firm == firm || permitted.contains(&firm),
        Some(DropCopy::Off | DropCopy::Funds) | None => false,
    };
    let firms = machine.firms().filter(|firm| covers(firm.firm));
    firms.map(|firm| firm.code).collect()
}

/// What a private message and its report share: session, UserRefNum, UserRefIdx, event, and the quantity, price and
/// match number where the message has them.
type Shared = (u32, u32, u8, u8, u32, i64, u64);

fn shared_of_private(output: &Output) -> Option<Shared> {
    let Output::Event { session, message, .. } = output else {
        return None;
    };
    let (id, letter, quantity, price, number) = match message {
        Message::Accepted(it) => (it.user_ref, event::ACCEPTED, it.quantity, 0, 0),
        Message::Replaced(_, it) => (it.user_ref, event::REPLACED, it.quantity, 0, 0),
        Message::Modified(it) => (it.user_ref, event::MODIFIED, it.quantity.0, 0, 0),
        Message::Canceled(it) => (it.user_ref, event::CANCELED, it.quantity.0, 0, 0),
        Message::SelfMatchCanceled(it) => (it.user_ref, event::CANCELED, it.decrement.0, 0, 0),
        Message::Executed(it)
        | Message::ExecutedWith(ExecutedWith { executed: it, .. })
        | Message::ExecutedWithFee(ExecutedWithFee { executed: it, .. }) => {
            (it.user_ref, event::EXECUTED, it.quantity.0, it.price.0, it.match_number.0)
        }
        Message::Broken(it) => (it.user_ref, event::BROKEN, it.quantity.0, 0, it.match_number.0),
        Message::PriorityUpdate(it) => (it.user_ref, event::RESTATED, 0, 0, 0),
        Message::Restated(it) => (it.user_ref, event::RESTATED, 0, 0, 0),
        _ => return None,
    };
    Some((*session, id.number, id.index, letter, quantity, price, number))
}

fn shared_of_report(it: &Report) -> Shared {
    let (letter, quantity) = match it.event {
        event::RESTATED | event::OPEN => (event::RESTATED, 0),
        letter => (letter, it.quantity),
    };
    let price = it.execution_price.0;
    let number = it.match_number.0;
    (it.session, it.user_ref_num, it.user_ref_idx, letter, quantity, price, number)
}

/// A risk desk's view: the last report of each live order, by order reference.
#[derive(Default)]
struct Desk(BTreeMap<OrderReference, Report>);

impl Desk {
    fn follow(&mut self, report: &Report) {
        self.0.remove(&report.previous_reference);
        self.0.remove(&report.order_reference);
        if report.leaves != 0 {
            self.0.insert(report.order_reference, *report);
        }
    }

    /// Checks that it has each live order of these firms. Returns their number.
    fn check(&self, machine: &StateMachine, firms: &[[u8; 4]]) -> usize {
        let orders = machine.sessions().flat_map(|it| machine.open_orders(it.session));
        let own = orders.filter(|it| firms.contains(&machine.firm_of(it.firm.0).unwrap().code));
        own.inspect(|order| {
            let report = self.0.get(&order.reference).unwrap_or_else(|| panic!("no {order:?}"));
            let scale = machine.instrument(order.instrument).unwrap().scale;
            let price = if order.price.is_market() { Price::market(scale) } else { order.price };
            assert_eq!(
                (report.instrument, report.scale, report.side, report.order_price, report.leaves, report.executed),
                (order.instrument.0, scale.to_bytes(), order.side, price, order.open.0, order.executed.0)
            );
        })
        .count()
    }
}

/// A random log. Batches have up to `batch_max` records.
fn random_log(runner: &mut TestRunner, mix: Mix, batch_max: usize, at: usize) -> Vec<(BatchInfo, Records)> {
    let allocation = if mix == Mix::Allocations { at as u16 % 5 } else { 7 };
    let mut pair = Pair::with(Driver::logging(), Fault::None, BOUNDS[at % 2], allocation);
    pair.send(&define_drop_copy(VENUE, b'V', &[1])).unwrap();
    pair.send(&risk_bounds(8, 9, 3)).unwrap();
    if at % 3 == 2 {
        pair.send(&continuous_calendar()).unwrap();
    }
    let steps = proptest::collection::vec(step(), 400).new_tree(runner).unwrap().current();
    for batch in steps.chunks(batch_max) {
        pair.pass_time(&batch[0]).unwrap();
        pair.begin_batch();
        for step in batch {
            let step = if at % 4 < 2 { step.about_depth() } else { *step };
            let command = match step.pick % 23 {
                0 => step.drop_copy_command(),
                _ => step.command_of(&pair.oracle, mix),
            };
            pair.add(&command);
        }
        pair.end_batch().unwrap();
    }
    pair.driver.log.take().unwrap()
}

/// Counts the venue's reports by event, and under `?` the reports without a session.
fn check_log(log: &[(BatchInfo, Records)], counts: &mut BTreeMap<char, usize>) {
    let mut nodes = Nodes::new();
    let mut desks = BTreeMap::<u32, Desk>::new();
    let mut reference = StateMachine::new(Capacity::default());
    for entry @ (batch, records) in log {
        let revision = reference.definition_revision();
        let mut private = Recorder::default();
        records.with(|bytes| reference.apply(batch, bytes, &mut private)).unwrap();
        let sent = nodes.apply(entry);
        let all = sent.reports(VENUE);
        let wanted: Vec<_> = private.0.iter().filter_map(shared_of_private).collect();
        assert_eq!(all.iter().map(shared_of_report).collect::<Vec<_>>(), wanted);
        for report in &all {
            *counts.entry(char::from(report.event)).or_default() += 1;
        }
        for stream in 5..=VENUE {
            let reports = sent.reports(stream);
            let firms = covered(&reference, stream);
            if reference.definition_revision() == revision {
                let entitled = all.iter().filter(|it| firms.contains(&it.firm));
                let wanted: Vec<_> = entitled.map(|it| as_shown(&reference, it, &firms)).collect();
                assert_eq!(reports, wanted, "stream {stream}");
            }
            *counts.entry('?').or_default() += reports.iter().filter(|it| it.session == 0).count();
            let desk = desks.entry(stream).or_default();
            reports.iter().for_each(|report| desk.follow(report));
            if reference.day().open {
                let live = desk.check(&reference, &firms);
                assert!(stream != VENUE || live == desk.0.len());
            }
        }
    }
}

/// A report of the whole venue's stream, as a session that covers `firms` must get it.
fn as_shown(machine: &StateMachine, report: &Report, firms: &[[u8; 4]]) -> Report {
    let session = machine.session(SessionId(report.session)).unwrap();
    assert_eq!(report.user, session.user);
    if firms.contains(&machine.firm_of(session.firm.0).unwrap().code) {
        return *report;
    }
    Report { session: 0, user: [b' '; 6], ..*report }
}

#[test]
fn streams_equal_the_private_streams_of_the_entitled_firms_from_any_checkpoint() {
    let operations = std::env::var("LOCKSTEP_OPERATIONS");
    let logs = operations.map_or(sized(5, 12), |text| text.parse::<usize>().unwrap() / 2_000);
    let mut runner = TestRunner::deterministic();
    let mut counts = BTreeMap::new();
    for mix in [Mix::All, Mix::Stops, Mix::Auctions, Mix::Allocations, Mix::Pegs] {
        for at in 0..logs {
            let batch_max = [1, 1, 3, 5, 20][at % 5];
            check_log(&random_log(&mut runner, mix, batch_max, at), &mut counts);
        }
    }
    println!("{counts:?}");
    assert!("AUMROCEB?".chars().all(|it| counts.get(&it) > Some(&0)), "{counts:?}");
}

/// The small venue, where session 1 of ACME may trade for BEST. Streams 5 and 6 are those of ACME and of BEST.
struct Script {
    driver: Driver,
    nodes: Nodes,
}

impl Script {
    fn new() -> Self {
        let mut script = Self { driver: venue_of(Driver::logging()), nodes: Nodes::new() };
        let sent =
            script.send(&[risk_bounds(8, 8, 2), define_drop_copy(5, b'F', &[1]), define_drop_copy(6, b'F', &[2])]);
        assert_eq!([sent.outline(5), sent.outline(6)], ["1s", "1s"]);
        script
    }

    fn send(&mut self, commands: &[Command]) -> Sent {
        self.driver.send(commands);
        assert_eq!(self.driver.machine.counters().refused, 0);
        self.follow()
    }

    fn follow(&mut self) -> Sent {
        let log = self.driver.log.replace(Vec::new()).unwrap();
        Sent(log.iter().flat_map(|entry| self.nodes.apply(entry).0).collect())
    }
}

fn order(session: u32, number: u32, side: u8, quantity: u32) -> Command {
    let mut order = enter(number, side, quantity, 10_000);
    order.time_in_force = b'1';
    command(session, 1, order)
}

#[test]
fn execution_and_break_can_be_booked_without_other_messages() {
    let mut script = Script::new();
    script.send(&[order(2, 7, b'T', 100)]);
    let sent = script.send(&[order(1, 9, b'B', 30)]);
    assert_eq!([sent.outline(5), sent.outline(6)], ["2A 3E", "3E"]);
    let executed = Report {
        timestamp: script.driver.timestamp,
        event: event::EXECUTED,
        date: 20_250_101,
        firm: *b"BEST",
        session: 2,
        user: *b"BOB   ",
        instrument: 1,
        symbol: *b"AAAA    ",
        scale: [4, 0],
        side: b'T',
        order_reference: OrderReference(1),
        previous_reference: OrderReference(0),
        user_ref_num: 7,
        user_ref_idx: 0,
        client_order_id: *b"CLIENT ORDER  ",
        order_price: Price(10_000),
        quantity: 30,
        leaves: 70,
        execution_price: Price(10_000),
        match_number: MatchNumber(1),
        liquidity: b'A',
        reason: b' ',
        time_in_force: b'1',
        executed: 30,
        previous_user_ref_num: 0,
    };
    assert_eq!(sent.reports(6), [executed]);
    let sent = script.send(&[operator(BreakTrade { match_number: 1, reason: b'E', _reserved: [0; 7] })]);
    let broken = Report {
        timestamp: script.driver.timestamp,
        event: event::BROKEN,
        side: b'S',
        order_reference: OrderReference(0),
        order_price: Price(0),
        leaves: 0,
        execution_price: Price(0),
        liquidity: b' ',
        reason: b'E',
        time_in_force: b' ',
        executed: 0,
        ..executed
    };
    assert_eq!(sent.reports(6), [broken]);
    assert_eq!(sent.outline(5), "4B");
}

#[test]
fn reports_have_the_long_client_order_id_until_its_feature_is_reverted() {
    let ids = |sent: Sent| {
        Vec::from_iter(sent.of(5).filter_map(|(_, message)| match message {
            drop_copy::Message::Report(view) => {
                assert_eq!((view.fee(), view.assets()), (None, None));
                Some(format!("{} {}", char::from(view.event()), view.long_client_order_id().as_bytes().escape_ascii()))
            }
            _ => None,
        }))
    };
    let mut script = Script::new();
    script.send(&[activate("corrections_0_3", 1), activate("corrections_0_4", 1)]);
    let named = order(1, 1, b'B', 10).option(PartTag::LONG_CLIENT_ORDER_ID, "first");
    assert_eq!(ids(script.send(&[named, order(1, 2, b'B', 10)])), ["A first", "A "]);
    assert_eq!(ids(script.send(&[order(2, 1, b'S', 1)])), ["E first"]);
    let mut lower = replace(1, 3, 8, 10_000);
    lower.time_in_force = b'1';
    let lower =
        command(1, 1, lower).option(PartTag::KEEP_PRIORITY, "Y").option(PartTag::LONG_CLIENT_ORDER_ID, "second");
    assert_eq!(ids(script.send(&[lower])), ["U second"]);
    assert_eq!(ids(script.send(&[order(2, 2, b'S', 1)])), ["E second"]);
    assert_eq!(ids(script.send(&[revert("corrections_0_4"), order(2, 3, b'S', 1)])), ["E "]);
}

#[test]
fn order_for_another_firm_goes_to_that_firm_without_the_session() {
    let mut script = Script::new();
    let sent = script.send(&[order(1, 1, b'B', 10).option(PartTag::FIRM, "BEST")]);
    assert_eq!(sent.outline(5), "");
    let [report] = sent.reports(6)[..] else {
        panic!("{sent:?}");
    };
    assert_eq!((&report.firm, report.session, &report.user), (b"BEST", 0, b"      "));
}

#[test]
fn order_of_a_broker_goes_to_its_customer_even_in_the_batch_of_the_sign_up() {
    let mut script = Script::new();
    script.send(&[activate("corrections_0_3", 1), activate("corrections_0_4", 1)]);
    script.send(&[define_drop_copy(VENUE, b'V', &[1]), define_broker(1), login(1, &USERS[0], 0)]);
    let order = |number, side, firm| command(1, 2, enter(number, side, 1, 10_000)).option(PartTag::FIRM, firm);
    let sent = script.send(&[define_firm(3, b"CORP"), order(1, b'B', "CORP"), order(2, b'S', "BEST")]);
    let firms = |stream| Vec::from_iter(sent.reports(stream).iter().map(|it| text(&it.firm))).join(" ");
    assert_eq!([5, 6, VENUE].map(firms), ["", "BEST BEST", "CORP BEST CORP BEST"]);
}

#[test]
fn entitlement_narrows_at_its_record_and_widens_with_the_live_orders() {
    let mut script = Script::new();
    let widen = define_drop_copy(5, b'F', &[1, 2]);
    let sent = script.send(&[order(1, 1, b'B', 10), order(2, 1, b'B', 10), widen]);
    assert_eq!(sent.outline(5), "2A 3O");
    assert_eq!(&sent.reports(5)[1].firm, b"BEST");
    let narrow = define_drop_copy(5, b'F', &[1]);
    let sent = script.send(&[order(2, 2, b'B', 10), narrow, order(2, 3, b'B', 10)]);
    assert_eq!(sent.outline(5), "4A");
    let sent = script.send(&[define_drop_copy(5, b'O', &[1]), order(1, 2, b'B', 10)]);
    assert_eq!(sent.outline(5), "");
    let sent = script.send(&[define_drop_copy(5, b'F', &[1])]);
    assert_eq!(sent.outline(5), "5s 6O 7O");
}

#[test]
fn numbers_continue_over_a_roll_and_restart_with_a_session() {
    let mut script = Script::new();
    script.send(&[order(1, 1, b'B', 10)]);
    assert_eq!(script.send(&[roll_day(20_250_102)]).outline(5), "3s");
    assert_eq!(script.send(&[close_day()]).outline(5), "4e");
    assert_eq!(script.send(&[open_day(20_250_103)]).outline(5), "1s 2O");
    script.driver.start_timeline(1, 1 << 40);
    assert_eq!(script.follow().outline(5), "1s 2O");
}

fn text(padded: &[u8]) -> String {
    padded.trim_ascii_end().escape_ascii().to_string()
}

impl Sent {
    /// The fees, transfers, balances and settlement prices of a stream.
    fn money(&self, stream: u32) -> Vec<String> {
        let line = |(_, message)| match message {
            drop_copy::Message::Report(it) => it.fee().map(|fee| {
                let pair = it.assets().map(|[base, quote]| format!(" on {}/{}", text(&base), text(&quote)));
                format!("fee {} {}{}", fee.amount, text(&fee.asset), pair.unwrap_or_default())
            }),
            drop_copy::Message::Transfer(it) => {
                let firm = text(&it.firm());
                let asset = text(&it.asset());
                let whole = it.amount() / 10i128.pow(18);
                Some(format!("#{} [{firm}] {whole:+} {asset} = {}", it.id(), it.total()))
            }
            drop_copy::Message::Outcome(it) => {
                let firm = text(&it.firm());
                let asset = text(&it.asset());
                let whole = it.amount() / 10i128.pow(18);
                let key = format!("{}/{} {}{}", it.series(), it.id(), char::from(it.kind()), it.firm_id());
                Some(format!("{key} [{firm}] {whole:+} {asset} = {}, reason {}", it.total(), it.reason()))
            }
            drop_copy::Message::Balance(it) => {
                Some(format!("[{}] {} {}", text(&it.firm()), it.total(), text(&it.asset())))
            }
            drop_copy::Message::Settlement(it) => Some(format!("{} settles at {}", text(&it.symbol()), it.price().0)),
            _ => None,
        };
        self.of(stream).filter_map(line).collect()
    }
}

/// A deposit, or a withdrawal if `whole` is negative.
fn moved(id: u64, firm: u32, whole: i32, asset: &str) -> Command {
    operator(terms(id, firm, whole, asset).body())
}

fn terms(id: u64, firm: u32, whole: i32, asset: &str) -> TransferTerms {
    TransferTerms {
        firm: FirmId(firm),
        series: 0,
        payee: None,
        id,
        asset: Currency::new(asset.as_bytes()).unwrap(),
        direction: if whole < 0 { Direction::Withdrawal } else { Direction::Deposit },
        amount: Amount(u128::from(whole.unsigned_abs()) * Amount::ONE.0),
    }
}

/// AAAA is gold for dollars, with fees of 1 % for the maker and 2 % for the taker.
fn funded_script() -> Script {
    let mut script = Script::new();
    let funded = define_instrument(1, b"AAAA    ", 100, 1)
        .option(PartTag::BASE_CURRENCY, "XAU")
        .option(PartTag::QUOTE_CURRENCY, "USD")
        .option(PartTag::FUNDING, Funding { maker_fee: 10_000, taker_fee: 20_000, quote_fee_max: 0 }.to_bytes());
    script.send(&[activate("funds", 1), funded, define_drop_copy(VENUE, b'V', &[1])]);
    script
}

#[test]
fn transfers_and_fees_reach_only_the_entitled() {
    let mut script = funded_script();
    let sent = script.send(&[moved(1, 1, 500, "USD"), moved(1, 2, 300, "XAU")]);
    assert_eq!([sent.money(5), sent.money(6)], [["#1 [ACME] +500 USD = 500"], ["#1 [BEST] +300 XAU = 300"]]);
    let sent = script.send(&[order(2, 1, b'S', 200), order(1, 1, b'B', 200)]);
    assert_eq!([sent.money(5), sent.money(6)], [["fee 4 XAU"], ["fee 2 USD"]]);
    let sent = script.send(&[moved(7, 0, -3, "XAU")]);
    assert_eq!(sent.money(VENUE), ["#7 [] -3 XAU = 1"]);
    assert_eq!(sent.0.len(), 1);
}

/// No stream exists between sessions, so the balances are the only trace of a transfer at night.
#[test]
fn balances_are_listed_when_a_session_or_an_entitlement_begins() {
    let mut script = funded_script();
    script.send(&[moved(1, 1, 500, "USD"), moved(1, 2, 300, "XAU")]);
    assert_eq!(script.send(&[roll_day(20_250_102)]).outline(5), "3s");
    script.send(&[close_day()]);
    assert_eq!(script.send(&[moved(2, 1, -100, "USD")]), Sent::default());
    let sent = script.send(&[open_day(20_250_103)]);
    assert_eq!([sent.money(5), sent.money(6)], [["[ACME] 400 USD"], ["[BEST] 300 XAU"]]);
    assert_eq!(script.send(&[define_drop_copy(5, b'F', &[1, 2])]).money(5), ["[BEST] 300 XAU"]);
}

/// Drop copy had no refusal, no transfer at night, no assets of a trade, and no balances after the first day of a 24/7
/// venue.
#[test]
fn corrections_make_the_stream_enough_to_keep_books() {
    let mut script = funded_script();
    let sent = script.send(&[activate("corrections_0_3", 1), moved(1, 1, 500, "USD"), moved(1, 2, 300, "XAU")]);
    assert_eq!(sent.money(5), ["0/1 D1 [ACME] +500 USD = 500, reason 0"]);
    let sent = script.send(&[order(2, 1, b'S', 200), order(1, 1, b'B', 200)]);
    assert_eq!(sent.money(5), ["fee 4 XAU on XAU/USD"]);
    let numbered = |id, firm, whole, payee: Option<u32>| {
        funded::transfer_command(&TransferTerms {
            series: 2,
            payee: payee.map(FirmId),
            ..terms(id, firm, whole, "USD")
        })
    };
    // `Script::send` expects no refusal.
    let send = |script: &mut Script, commands: &[Command]| {
        script.driver.send(commands);
        script.follow()
    };
    let sent =
        send(&mut script, &[numbered(1, 1, -30, Some(2)), numbered(2, 1, -900, Some(2)), numbered(3, 77, 5, None)]);
    assert_eq!(sent.money(5), ["2/1 P1 [ACME] -30 USD = 270, reason 0", "2/2 P1 [ACME] -900 USD = 0, reason 86"]);
    assert_eq!(sent.money(6), ["2/1 R2 [BEST] +30 USD = 228, reason 0"]);
    assert_eq!(sent.money(VENUE).last().unwrap(), "2/3 D77 [] +5 USD = 0, reason 128");
    assert_eq!(send(&mut script, &[roll_day(20_250_102)]).money(5), ["[ACME] 270 USD", "[ACME] 196 XAU"]);
    send(&mut script, &[close_day()]);
    assert_eq!(send(&mut script, &[moved(2, 1, -100, "USD")]), Sent::default());
    let sent = send(&mut script, &[open_day(20_250_103)]);
    assert_eq!(sent.money(5), ["0/2 W1 [ACME] -100 USD = 170, reason 0", "[ACME] 170 USD", "[ACME] 196 XAU"]);
}

/// A wallet had to read every order event of the venue, so one trader delayed all withdrawals.
#[test]
fn the_entitlement_funds_has_all_the_money_and_no_other_reports() {
    let mut script = funded_script();
    script.send(&[activate("corrections_0_3", 1), activate("corrections_0_4", 1), define_drop_copy(7, b'V', &[1])]);
    let scope = |letter| define_drop_copy(7, letter, &[1]);
    for (commands, outline) in [
        (vec![moved(1, 1, 500, "USD"), moved(1, 2, 300, "XAU")], "2n 3n"),
        // The numbers continue, and no balance is repeated.
        (vec![order(2, 1, b'S', 10), scope(b'M'), order(2, 2, b'S', 10)], "4A"),
        (vec![order(1, 1, b'B', 10), moved(2, 2, -1, "USD")], "5E 6E 7n"),
        (vec![roll_day(20_250_102)], "8s 9l 10l 11l 12l 13l 14l"),
        // It widens after the batch, with the live orders.
        (vec![scope(b'V'), order(2, 3, b'S', 10), order(1, 2, b'B', 1)], "15E 16E 17O 18O"),
        (vec![scope(b'M'), close_day()], "19e"),
        (vec![open_day(20_250_103)], "1s 2l 3l 4l 5l 6l 7l"),
    ] {
        let sent = script.send(&commands);
        assert_eq!(sent.outline(7), outline);
        assert_eq!(sent.money(7), sent.money(VENUE));
    }
    // Until the end of a batch, a stream has only what both entitlements cover.
    let transfers = |id| [moved(id, 1, 1, "USD"), moved(id, 2, 1, "USD")];
    assert_eq!(script.send(&[&[scope(b'F')], &transfers(3)[..]].concat()).outline(7), "8n");
    assert_eq!(script.send(&[&[scope(b'M')], &transfers(4)[..]].concat()).outline(7), "9n 10l 11l 12l 13l");
}

/// A contract's settlement price reached only the operator's export.
#[test]
fn every_stream_has_a_settlement_price_under_live_prices() {
    let mut script = Script::new();
    script.send(&[define_contract(3, b"RAIN    ", script.driver.timestamp + 1_000_000_000)]);
    script.driver.timestamp += 1_000_000_000;
    assert_eq!(script.send(&[settle_instrument(3, 10_000)]), Sent::default());
    script.send(&[activate("live_prices", 1)]);
    let sent = script.send(&[settle_instrument(3, -5)]);
    assert_eq!([sent.money(5), sent.money(6)], [["RAIN settles at -5"]; 2]);
    script.send(&[close_day()]);
    script.send(&[settle_instrument(3, 0)]);
    assert_eq!(script.send(&[open_day(20_250_102)]).money(6), ["RAIN settles at 0"]);
    script.send(&[close_day()]);
    assert_eq!(script.send(&[open_day(20_250_103)]).outline(6), "1s");
}

/// Nodes of different releases must send the same bytes under the same numbers, so a change of this value needs a
/// feature.
#[test]
fn the_bytes_of_fees_transfers_balances_and_settlements_are_frozen() {
    let mut script = funded_script();
    script.send(&["market_status", "instrument_limits", "live_prices"].map(|name| activate(name, 1)));
    script.send(&[define_contract(3, b"RAIN    ", script.driver.timestamp + 1_000_000_000)]);
    script.driver.timestamp += 1_000_000_000;
    let commands = [
        moved(1, 1, 500, "USD"),
        moved(1, 2, 300, "XAU"),
        order(2, 1, b'S', 200),
        order(1, 1, b'B', 200),
        moved(7, 0, -3, "XAU"),
        settle_instrument(3, -5),
        close_day(),
        open_day(20_250_102),
    ];
    let sent = Sent(commands.into_iter().flat_map(|command| script.send(&[command]).0).collect());
    let money = sent.money(5);
    for wanted in ["#1 [ACME] +500 USD = 500", "fee 4 XAU", "RAIN settles at -5", "[ACME] 300 USD"] {
        assert!(money.iter().any(|line| line == wanted), "no {wanted:?} in {money:?}");
    }
    let found = [5, 6, VENUE].map(|stream| {
        let mut mark = Mark::default();
        sent.0.iter().filter(|it| it.0 == stream).for_each(|it| mark.add(&it.2));
        format!("{} {:016x}", mark.count, mark.checksum)
    });
    assert_eq!(found.join(", "), "9 b5e1bf035a980dd5, 9 bf5dccdda4d546f4, 17 702f1ca3ca4968dd");
}
