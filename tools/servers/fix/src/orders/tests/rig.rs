//! [`Orders`] in front of the real state machine, as its session 1. The test decides when each message is delivered.

use crate::orders::{Continuity, OpenOrder, Orders, Replay, Stream};
use crate::testing::{Harness, decode, encode};
use crate::time::SECOND_NS;
use lockstep_record::batch::BatchKind;
use lockstep_record::event::{Control, Delivery, Event, EventSink};
use lockstep_record::{ConnectionEpoch, Gateway, PartTag, SessionId, Source};
use lockstep_testkit_core::script::{self, Line};
use lockstep_testkit_core::{Command, Driver, Records, define_instrument, risk_bounds, venue};
use lockstep_wire::ouch::{COMMAND_RECORD_LENGTH_MAX, OUTBOUND_LENGTH_MAX, Outbound, encode_event, write_command};
use std::collections::VecDeque;

const DICTIONARY: &str = include_str!("../../../../../../docs/reference/fix/FIX44-lockstep.xml");

/// A FIX message as `35=8|11=a|…`.
#[derive(Debug)]
pub struct Report(pub String);

/// The unread part of session 1's stream, with sequence numbers.
#[derive(Default)]
pub struct Responses {
    pub unread: VecDeque<(u64, Vec<u8>)>,
    pub all: Vec<(u64, Vec<u8>)>,
}

/// The venue has AAAA (tick 0.01, lot 1), BBBB (tick 0.0005, lot 10) and BTC-USD-PERPETUAL (tick 0.01, lot 0.00001).
/// Its clock starts at 19700101-01:00:00.
pub struct Rig {
    pub orders: Orders,
    pub harness: Harness,
    pub venue: Driver,
    /// OUCH requests that the venue has not received yet.
    pub requests: VecDeque<Vec<u8>>,
    pub responses: Responses,
    pub session: [u8; 10],
}

impl EventSink for Responses {
    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        if to.session == SessionId(1) {
            let mut bytes = [0; OUTBOUND_LENGTH_MAX];
            let length = encode_event(to, &event, &mut bytes);
            self.unread.push_back((to.number.0, bytes[..length].to_vec()));
            self.all.push((to.number.0, bytes[..length].to_vec()));
        }
    }

    fn control(&mut self, _: &Control) {}
}

impl Rig {
    pub fn new() -> Self {
        let mut this = Self::of_release_0_3();
        this.script("operator activate corrections_0_4 1");
        this
    }

    pub fn of_release_0_3() -> Self {
        let mut this = Self::without_session_terms();
        this.script("operator activate corrections_0_3 1").disconnect().log_in().expect(&[]);
        this
    }

    pub fn without_session_terms() -> Self {
        let mut this = Self {
            orders: Orders::default(),
            harness: Harness::default(),
            venue: venue(),
            requests: VecDeque::new(),
            responses: Responses::default(),
            session: *b"     DAY01",
        };
        this.venue.timestamp = 3_600 * SECOND_NS;
        this.apply(&risk_bounds(16, 64, 0));
        let bitcoin = define_instrument(3, b"XBT     ", 1, 1).option(PartTag::SCALE, [2, -5_i8 as u8]);
        this.apply(&bitcoin.option(PartTag::INSTRUMENT_NAME, "BTC-USD-PERPETUAL"));
        this.log_in();
        this.expect(&[]);
        this
    }

    /// Passes a FIX request to the translator.
    pub fn send(&mut self, text: &str) -> &mut Self {
        self.orders.handle_request(&decode(&encode(text)), &mut self.harness.output()).unwrap();
        self
    }

    /// Sends a limit order on AAAA, and expects its acceptance.
    pub fn rest(&mut self, id: &str, side: u8, quantity: u32, price: &str) {
        self.send(&format!("35=D|11={id}|55=AAAA|54={side}|38={quantity}|40=2|44={price}"));
        self.expect(&[&format!("11={id}|150=0")]);
    }

    /// Applies a line of a scenario script (`engine/core/tests/scenarios/README.md`).
    pub fn script(&mut self, line: &str) -> &mut Self {
        match script::parse(line).unwrap() {
            Line::Command(mut command) => {
                command.epoch = self.epoch(command.session).0;
                self.apply(&command);
            }
            Line::Later(ns) => {
                self.venue.timestamp += ns;
                self.apply_records(&Records::default());
            }
            other => panic!("{other:?}"),
        }
        self
    }

    pub fn apply(&mut self, command: &Command) {
        let mut records = Records::default();
        command.write(&mut records);
        self.apply_records(&records);
    }

    fn apply_records(&mut self, records: &Records) {
        let batch = self.venue.batch(BatchKind::Commands, records.count);
        records.with(|bytes| self.venue.machine.apply(&batch, bytes, &mut self.responses)).unwrap();
        (self.harness.now.unix_ns, self.harness.now.monotonic_ns) = (self.venue.timestamp, self.venue.timestamp);
    }

    fn epoch(&self, session: u32) -> ConnectionEpoch {
        let view = self.venue.machine.sessions().find(|view| view.session == SessionId(session));
        view.map_or(ConnectionEpoch(0), |view| view.epoch)
    }

    /// Ends the OUCH connection with its undelivered requests, and restarts the translator from its saved state.
    pub fn disconnect(&mut self) -> &mut Self {
        self.harness.take_ouch();
        self.requests.clear();
        self.orders.handle_disconnect();
        self.orders = serde_json::from_str(&serde_json::to_string(&self.orders).unwrap()).unwrap();
        self
    }

    pub fn log_in(&mut self) -> &mut Self {
        self.log_in_after(Continuity::Resumed)
    }

    /// Logs on at a translator without state, which replays the stream from this index.
    pub fn log_in_without_state(&mut self, first: usize) -> &mut Self {
        self.orders = Orders::default();
        self.orders.handle_logon();
        let mut query = [0; 8];
        let length = lockstep_client::request::encode_open_orders_query(&mut query);
        let before = self.responses.all.len();
        self.requests.push_front(query[..length].to_vec());
        self.step_venue();
        let listed = self.responses.all[before..].iter().filter_map(|(_, payload)| match Outbound::parse(payload) {
            Ok(Outbound::OpenOrder(order)) => Some(OpenOrder::new(&order)),
            _ => None,
        });
        let end = self.responses.all.last().map(|last| (self.session, last.0 + 1));
        self.orders.begin_replay(Replay::new(end, listed.collect()));
        // The venue limits restatements.
        self.script("later 10ms");
        self.responses.unread = self.responses.all.iter().skip(first).cloned().collect();
        self.log_in_after(if first == 0 { Continuity::Resumed } else { Continuity::Gap })
    }

    pub fn log_in_after(&mut self, continuity: Continuity) -> &mut Self {
        self.script("1 login");
        let mut query = [0; crate::orders::OUCH_LENGTH_MAX];
        let length = crate::orders::encode_query(None, true, &mut query);
        self.requests.push_front(query[..length].to_vec());
        self.step_venue();
        let live_from = self.responses.all.last().unwrap().0 + 1;
        let is_broker = self.responses.all.iter().rev().find_map(|(_, payload)| match Outbound::parse(payload) {
            Ok(Outbound::SessionTerms(terms)) => Some(terms.firm() == lockstep_client::request::BLANK_FIRM),
            _ => None,
        });
        let stream = Stream {
            session: self.session,
            number: self.responses.unread[0].0,
            live_from,
            continuity,
            current: Some(self.session),
            is_broker: is_broker.or(Some(false)),
        };
        self.orders.handle_login(stream, &mut self.harness.output());
        self
    }

    /// Delivers one request to the venue. Returns whether there was one.
    pub fn step_venue(&mut self) -> bool {
        self.requests.extend(self.harness.take_ouch());
        let Some(request) = self.requests.pop_front() else { return false };
        let source = Source { session: SessionId(1), epoch: self.epoch(1), gateway: Gateway(1) };
        let mut record = [0; COMMAND_RECORD_LENGTH_MAX];
        let length = write_command(&request, source, &mut record).unwrap();
        self.apply_records(&Records::of(&record[..length], 1));
        true
    }

    /// Delivers one response to the translator. Returns whether there was one.
    pub fn step_translator(&mut self) -> bool {
        let Some((number, payload)) = self.responses.unread.pop_front() else { return false };
        let message = Outbound::parse(&payload).expect("a valid message");
        if let Some(symbol) = self.orders.missing_scale(&message) {
            self.orders.handle_scale(symbol, Some(if symbol.starts_with(b"XBT") { [2, -5_i8 as u8] } else { [4, 0] }));
        }
        self.orders.handle_response(number, &message, &payload, &mut self.harness.output());
        true
    }

    /// Delivers everything, and returns the reports since the last call.
    pub fn run_until_idle(&mut self) -> Vec<Report> {
        loop {
            while self.step_venue() || self.step_translator() {}
            if !self.orders.is_due(self.harness.now) {
                break;
            }
            self.orders.poll(&mut self.harness.output());
        }
        self.take_reports()
    }

    pub fn take_reports(&mut self) -> Vec<Report> {
        self.harness.take_fix().iter().map(|received| Report(received.to_string())).collect()
    }

    /// Delivers everything, and compares the reports. A pattern lists some fields: `tag=value`, `tag=` if it must be
    /// absent, or `tag=~part` for a part of the value.
    #[track_caller]
    pub fn expect(&mut self, patterns: &[&str]) -> Vec<Report> {
        let reports = self.run_until_idle();
        assert_eq!(reports.len(), patterns.len(), "{reports:#?}");
        for (report, pattern) in reports.iter().zip(patterns) {
            for (tag, expected) in fields(pattern) {
                let actual = report.get(tag);
                let is_match = expected.strip_prefix('~').map_or(actual == expected, |part| actual.contains(part));
                assert!(is_match, "{tag}={expected} is not in {report:?}; all: {reports:#?}");
            }
            report.check_against_dictionary();
        }
        reports
    }
}

impl Report {
    /// Empty if the field is absent.
    pub fn get(&self, tag: u32) -> &str {
        fields(&self.0).find(|field| field.0 == tag).map_or("", |field| field.1)
    }

    /// A client that validates would reject a field or a value that the published dictionary lacks.
    fn check_against_dictionary(&self) {
        let between = |from: &str, to: &str| DICTIONARY.split_once(from).unwrap().1.split(to).next().unwrap();
        let message = between(&format!("msgtype=\"{}\"", self.get(35)), "</message>");
        let parties = if message.contains("\"Parties\"") { between("<components>", "</components>") } else { "" };
        let message = [between("<header>", "</header>"), message, parties].concat();
        for (tag, value) in fields(&self.0).skip(1) {
            let definition = between(&format!("<field number=\"{tag}\" "), "<field ");
            assert!(message.contains(definition.split(' ').next().unwrap()), "tag {tag} of {self:?}");
            let is_listed = !definition.contains("<value") || definition.contains(&format!("enum=\"{value}\""));
            assert!(is_listed, "the value of tag {tag} of {self:?}");
        }
    }
}

fn fields(text: &str) -> impl Iterator<Item = (u32, &str)> {
    text.split_terminator('|')
        .map(|field| field.split_once('=').unwrap())
        .map(|(tag, value)| (tag.parse().unwrap(), value))
}
