//! Runs admin commands on a state machine, and checks their effects and results.

mod many_customers;

use super::commands::translate;
use super::views;
use lockstep_admin_api::protocol::{AccountView, Command, IdOrName, Problem, ProblemCode, Request, ShowBalances};
use lockstep_config::definition;
use lockstep_config::proposals::VenueState;
use lockstep_core::{Capacity, StateMachine};
use lockstep_pipeline::queries::{EngineQueries, QuerySlot};
use lockstep_record::batch::BatchKind;
use lockstep_record::event::{Control, Delivery, Event, EventSink, Refusal};
use lockstep_record::{BatchInfo, LogIndex, Quantity, Sequence, Term, Timestamp};
use lockstep_runtime::agent::Now;
use lockstep_runtime::notation;
use lockstep_runtime::task::{Steps, Task, at_once};
use proptest::prelude::*;
use std::sync::{Arc, mpsc};

const MIDNIGHT: u64 = 1_795_219_200_000_000_000;

/// The result of each record, in order.
#[derive(Default)]
struct Results(Vec<Option<Refusal>>);

impl EventSink for Results {
    fn deliver(&mut self, _: &Delivery, _: Event<'_>) {}

    fn control(&mut self, control: &Control) {
        if let Control::OperatorResult { refusal, .. } = control {
            self.0.push(*refusal);
        }
    }
}

struct Venue {
    machine: StateMachine,
    now: u64,
}

impl Venue {
    /// A state with two firms, two sessions, two instruments and an open day.
    fn new() -> Self {
        let mut venue = Self { machine: StateMachine::new(Capacity::default()), now: MIDNIGHT };
        let bounds = lockstep_record::command::SetBounds {
            open_orders_max: 64,
            instruments_max: 8,
            sessions_max: 8,
            firms_max: 8,
            price_levels_max: 64,
            _reserved: [0; 12],
        };
        venue.put(&[definition::record(&bounds, &[], "")]);
        let risk = lockstep_record::command::SetRiskBounds {
            positions_max: 8,
            trades_max: 8,
            protections_max: 8,
            _reserved: [0; 4],
        };
        venue.put(&[definition::record(&risk, &[], "")]);
        for command in [
            r#"{"define_firm":{"id":1,"code":"ACME"}}"#,
            r#"{"define_firm":{"id":2,"code":"BETA"}}"#,
            r#"{"define_session":{"id":1,"user":"alice","firm":1}}"#,
            r#"{"define_session":{"id":2,"user":"BOB","firm":2,"self_trade_group":9}}"#,
            r#"{"define_instrument":{"id":1,"symbol":"AAPL"}}"#,
            r#"{"define_instrument":{"id":2,"symbol":"MSFT","tick_size":"0.05"}}"#,
        ] {
            venue.accepts(command);
        }
        let day = lockstep_config::venue_day::day_at(&lockstep_config::DayConfig::default(), MIDNIGHT + 1);
        let open = lockstep_config::venue_day::day_open(&day.expect("a date"));
        venue.put(&[definition::record(&open, &[], "")]);
        venue
    }

    fn put(&mut self, records: &[Vec<u8>]) -> Vec<Option<Refusal>> {
        self.now += 1_000_000;
        let signed: Vec<_> =
            (1..).zip(records).map(|(number, record)| definition::signed(record, "uid 1 pid 2", number)).collect();
        let mut results = Results::default();
        apply_to(&mut self.machine, &signed, self.now, &mut results);
        self.machine.check_invariants().expect("the invariants");
        results.0
    }

    fn execute(&mut self, command: &Command) -> Result<Vec<Option<Refusal>>, Problem> {
        let records = at_once(translate::records(command, &self.machine))?;
        Ok(self.put(&records.unwrap_or_default()))
    }

    #[track_caller]
    fn run(&mut self, command: &str) -> Result<Vec<Option<Refusal>>, Problem> {
        let text = format!(r#"{{"version":0,"command":{command}}}"#);
        let request = Request::parse(text.as_bytes()).expect(command);
        self.execute(&request.command)
    }

    #[track_caller]
    fn accepts(&mut self, command: &str) {
        let results = self.run(command).expect(command);
        assert!(!results.is_empty() && results.iter().all(Option::is_none), "{command}: {results:?}");
    }

    #[track_caller]
    fn refuses(&mut self, command: &str, why: Refusal) {
        assert_eq!(self.run(command), Ok(vec![Some(why)]), "{command}");
    }

    #[track_caller]
    fn rejects(&mut self, command: &str, code: ProblemCode, names: &str) {
        let problem = self.run(command).expect_err(command);
        assert_eq!(problem.code, code, "{command}");
        assert!(problem.message.contains(names), "{} of {command}", problem.message);
    }

    fn state(&self, id: u32) -> u8 {
        let id = lockstep_record::InstrumentId(id);
        self.machine.instrument(id).expect("defined").state as u8
    }
}

const ALL_RULES: &str = r#"{"define_instrument":{"id":1,"tick_size":"0.0005","lot_size":10,
    "tick_bands":[{"from_price":"1.00","tick_size":"0.005"},{"from_price":"5.00","tick_size":"0.01"}],
    "allocation":"top-share","top_share":30,"static_collar":"5%","dynamic_collar":"1%",
    "collar_action":"auction","auction_duration":"5000ms","auction_random_end":"1000ms",
    "indication_interval":"500ms"}}"#;

/// Applies records as one batch.
fn apply_to(machine: &mut StateMachine, records: &[Vec<u8>], timestamp: u64, sink: &mut dyn EventSink) {
    let bytes = records.concat();
    // Records must be aligned to 8 bytes, as in a log buffer.
    let mut aligned = vec![0u8; bytes.len() + 8];
    let at = aligned.as_ptr().align_offset(8);
    aligned[at..at + bytes.len()].copy_from_slice(&bytes);
    let batch = BatchInfo {
        kind: BatchKind::Commands,
        term: Term(1),
        index: LogIndex(machine.last_index().0 + 1),
        first_sequence: Sequence(machine.last_sequence().0 + 1),
        record_count: records.len() as u32,
        timestamp: Timestamp(timestamp),
        feature_set_version: 0,
    };
    let records = &aligned[at..at + bytes.len()];
    machine.apply(&batch, records, sink).unwrap();
}

/// Regression: an operator wanted to widen a collar, and the command required tick and lot size,
/// too. An instrument with
/// tick size 500 got the command line's 100, and rules that the command did not support were lost.
#[test]
fn instrument_change_keeps_omitted_fields() {
    let mut venue = Venue::new();
    venue.accepts(ALL_RULES);
    let all = at_once(VenueState::instrument(&venue.machine, 1)).unwrap();
    assert_eq!(all.used_bands().count(), 2);
    assert_eq!(all.symbol, *b"AAPL    ");
    let change = |field: &str| format!(r#"{{"define_instrument":{{"id":1,{field}}}}}"#);
    // Sets one field at a time. Only this field may change, and it must get the given value.
    let fields = [
        (r#""symbol":"AAPB","rename":true"#, 1),
        (r#""tick_size":"0.001""#, 1),
        (r#""lot_size":20"#, 1),
        (r#""tick_bands":[]"#, 1),
        (r#""allocation":"price-time""#, 1),
        (r#""static_collar":"6%""#, 1),
        (r#""dynamic_collar":"0%""#, 1),
        (r#""collar_action":"reject""#, 1),
        (r#""auction_duration":"1ms""#, 1),
        (r#""auction_random_end":"2ms""#, 1),
        (r#""indication_interval":"0ms""#, 1),
    ];
    for (field, differences) in fields {
        venue.accepts(&change(field));
        let now = at_once(VenueState::instrument(&venue.machine, 1)).unwrap();
        let a = all.parameters;
        let b = now.parameters;
        let found = [
            all.symbol != now.symbol,
            all.tick_size != now.tick_size,
            all.lot_size != now.lot_size,
            all.tick_bands != now.tick_bands,
            all.allocation != now.allocation,
            a.static_collar != b.static_collar,
            a.dynamic_collar != b.dynamic_collar,
            a.collar_action != b.collar_action,
            a.duration_ms != b.duration_ms,
            a.random_end_ms != b.random_end_ms,
            a.indication_interval_ms != b.indication_interval_ms,
        ];
        let found = found.iter().filter(|differs| **differs).count();
        assert_eq!(found, differences, "{field}");
        venue.accepts(&change(r#""symbol":"AAPL","rename":true"#));
        venue.accepts(ALL_RULES);
        assert_eq!(at_once(VenueState::instrument(&venue.machine, 1)), Some(all));
    }
    let other = at_once(VenueState::instrument(&venue.machine, 2)).unwrap();
    assert_eq!(other.tick_size, 500);
    venue.accepts(r#"{"define_instrument":{"id":2,"static_collar":"0.5%"}}"#);
    assert_eq!(at_once(VenueState::instrument(&venue.machine, 2)).unwrap().tick_size, 500);
}

/// Regression: only a raw record could set a session's self-trade prevention, and any change of the session by an
/// operator removed it.
#[test]
fn session_change_keeps_omitted_fields() {
    let mut venue = Venue::new();
    venue.accepts(
        r#"{"define_session":{"id":2,"permitted_firms":["acme"],"self_trade_mode":"decrement",
        "cancel_on_disconnect":true}}"#,
    );
    let all = at_once(VenueState::session(&venue.machine, 2)).unwrap();
    assert_eq!((all.self_trade_group, all.self_trade_mode), (9, b'D'));
    assert_eq!(all.used_firms().collect::<Vec<_>>(), [1]);
    assert!(all.cancel_on_disconnect && all.order_entry);
    venue.accepts(r#"{"define_session":{"id":2,"order_entry":false}}"#);
    let now = at_once(VenueState::session(&venue.machine, 2)).unwrap();
    let wanted = definition::SessionDefinition { order_entry: false, ..all };
    assert_eq!(now, wanted);
    venue.accepts(r#"{"define_session":{"id":2,"permitted_firms":[],"self_trade_mode":"none"}}"#);
    let now = at_once(VenueState::session(&venue.machine, 2)).unwrap();
    assert_eq!((now.used_firms().count(), now.self_trade_mode), (0, 0));
    assert_eq!(now.self_trade_group, 9);
}

#[test]
fn a_broker_needs_its_feature_and_is_never_an_api_key() {
    let mut venue = Venue::new();
    let broker = |id: u32| format!(r#"{{"define_session":{{"id":{id},"broker":true}}}}"#);
    let password = |id: u32, hash: &str| format!(r#"{{"define_session":{{"id":{id},"password_argon2id":"{hash}"}}}}"#);
    let key = "$argon2id$v=19$m=19456,t=2,p=1,keyid=TEthYmNkZWY$c29tZXNhbHQ$aGFzaGhhc2hoYXNo";
    venue.rejects(&broker(1), ProblemCode::Refused, "corrections_0_3");
    let required = definition::Requirement::corrections_0_4("broker").into();
    venue.put(&definition::activations(required, &venue.machine.features(), &[], ""));
    venue.accepts(&broker(1));
    venue.accepts(&password(2, key));
    venue.rejects(&broker(2), ProblemCode::Refused, "API key");
    venue.rejects(&password(1, key), ProblemCode::Refused, "API key");
    venue.accepts(&password(1, "revoked"));
    assert!(at_once(VenueState::session(&venue.machine, 1)).unwrap().is_broker);
    let drop_copy = r#"{"define_session":{"user":"COPY","firm":1,"drop_copy":"firms","broker":true}}"#;
    venue.rejects(drop_copy, ProblemCode::Refused, "venue");
}

/// Regression: after a back-out, the backend of a former broker logged on to a FIX translator that only echoed Account.
/// Its customers' orders traded the money of the session's own firm.
#[test]
fn a_former_broker_does_not_keep_its_password() {
    let define = |fields: &str| format!(r#"{{"define_session":{{"id":1,{fields}}}}}"#);
    let with = |is_broker: bool, hash: &str| define(&format!(r#""broker":{is_broker},"password_argon2id":"{hash}""#));
    let hash = "$argon2id$v=19$m=19456,t=2,p=1$c29tZXNhbHQ$aGFzaGhhc2hoYXNo";
    for other in ["none", "revoked", &hash.replace("aGFz", "bGFz")] {
        let mut venue = Venue::new();
        let required = definition::Requirement::corrections_0_4("broker").into();
        venue.put(&definition::activations(required, &venue.machine.features(), &[], ""));
        venue.accepts(&with(true, hash));
        for command in [define(r#""broker":false"#), with(false, hash)] {
            venue.rejects(&command, ProblemCode::Refused, "--password-argon2id none");
        }
        venue.accepts(&with(false, other));
    }
}

/// Regression: an operator who lowered one limit of a firm removed all others.
#[test]
fn limit_change_keeps_omitted_limits() {
    let mut venue = Venue::new();
    venue.accepts(r#"{"set_limits":{"firm":1,"open_orders_max":5,"long_max":100}}"#);
    venue.accepts(r#"{"set_limits":{"firm":1,"order_quantity_max":7,"long_max":0}}"#);
    let limits = at_once(VenueState::firm_limits(&venue.machine, 1)).unwrap();
    let found = (limits.open_orders_max, limits.order_quantity_max, limits.long_max);
    assert_eq!(found, (5, 7, 0));
    venue.accepts(r#"{"set_limits":{"session":1,"gross_max":0,"open_notional_max":"0.0003"}}"#);
    let limits = at_once(VenueState::session_limits(&venue.machine, 1)).unwrap();
    assert_eq!(limits.open_notional_max, 3);
    let unknown = r#"{"set_limits":{"session":7,"open_orders_max":5}}"#;
    venue.rejects(unknown, ProblemCode::NotFound, "session 7");
    let both = r#"{"set_limits":{"session":1,"firm":1,"open_orders_max":5}}"#;
    venue.rejects(both, ProblemCode::Malformed, "exactly one");
}

#[test]
fn resolves_session_and_firm_names() {
    let mut venue = Venue::new();
    venue.accepts(r#"{"set_limits":{"session":"bob","open_orders_max":5}}"#);
    venue.accepts(r#"{"set_limits":{"firm":"Beta","open_orders_max":6}}"#);
    let session = at_once(VenueState::session_limits(&venue.machine, 2)).unwrap();
    let firm = at_once(VenueState::firm_limits(&venue.machine, 2)).unwrap();
    assert_eq!((session.open_orders_max, firm.open_orders_max), (5, 6));
    venue.rejects(r#"{"kill":{"session":"BO"}}"#, ProblemCode::NotFound, "user BO");
    venue.rejects(r#"{"kill":{"firm":""}}"#, ProblemCode::NotFound, "no firm");
}

/// A request with a missing field must never select the whole venue.
#[test]
fn rejects_an_empty_selection() {
    let mut venue = Venue::new();
    for (command, remedy) in [
        (r#"{"kill":{}}"#, "`venue`"),
        (r#"{"halt":{}}"#, "`all`"),
        (r#"{"mass_cancel":{}}"#, "`all`"),
        (r#"{"set_schedule":{"symbol":"AAPL"}}"#, "`none`"),
    ] {
        venue.rejects(command, ProblemCode::Malformed, remedy);
    }
}

#[test]
fn starts_auctions_and_reports_refusals() {
    let mut venue = Venue::new();
    let start = |symbol: &str, auction: &str, more: &str| {
        format!(r#"{{"start_auction":{{"symbol":"{symbol}","auction":"{auction}","duration_ms":1000{more}}}}}"#)
    };
    venue.accepts(&start("AAPL", "volatility", ""));
    assert_eq!(venue.state(1), b'V');
    let view = venue.machine.auction(lockstep_record::InstrumentId(1));
    assert_eq!(view.unwrap().call_ends.0, venue.now + 1_000_000_000);
    // The auction ends by itself.
    venue.now += 2_000_000_000;
    venue.put(&[]);
    assert_eq!(venue.state(1), b'T');
    venue.accepts(&start("AAPL", "closing", ""));
    venue.now += 2_000_000_000;
    venue.put(&[]);
    assert_eq!(venue.state(1), b'C', "the usual state after a closing auction");
    venue.accepts(&start("AAPL", "opening", r#","next_state":"closed""#));
    venue.now += 2_000_000_000;
    venue.put(&[]);
    assert_eq!(venue.state(1), b'C');
    venue.refuses(&start("AAPL", "volatility", ""), Refusal::State);
    let long = start("MSFT", "volatility", r#","random_end_ms":3600001"#);
    venue.refuses(&long, Refusal::Value);
    let nothing = start("NONE", "opening", "");
    venue.rejects(&nothing, ProblemCode::NotFound, "NONE");
    let reference = |price| format!(r#"{{"set_reference_price":{{"symbol":"MSFT","price":{price}}}}}"#);
    venue.accepts(&reference("\"1.00\""));
    venue.rejects(&reference("\"-1.00\""), ProblemCode::Malformed, "price = -1.00");
    let off_grid = "price = 1.01: must be a multiple of the tick size, 0.05";
    venue.rejects(&reference("\"1.01\""), ProblemCode::Malformed, off_grid);
    let schedule = |times: &str| format!(r#"{{"set_schedule":{{"symbol":"MSFT","schedule":{{{times}}}}}}}"#);
    venue.accepts(&schedule(r#""trading":"00:00:00.005","closed":"23:59:59.999","random_end":"7ms""#));
    let known = |venue: &Venue| {
        let schedule = venue.machine.schedule(lockstep_record::InstrumentId(2));
        schedule.map(|it| (it.times(), it.random_end_ms))
    };
    let times = [None, None, Some(5), None, Some(86_399_999)];
    assert_eq!(known(&venue), Some((times, 7)));
    venue.refuses(&schedule(r#""trading":"09:00","closed":"09:00""#), Refusal::Value);
    venue.accepts(r#"{"set_schedule":{"symbol":"MSFT","none":true}}"#);
    assert_eq!(known(&venue), Some(([None; 5], 0)));
    let close = lockstep_record::command::DayClose { _reserved: 0 };
    venue.put(&[definition::record(&close, &[], "")]);
    venue.refuses(&start("MSFT", "volatility", ""), Refusal::NoDay);
}

#[test]
fn halt_all_skips_retired_instruments() {
    let mut venue = Venue::new();
    venue.accepts(r#"{"retire_instrument":{"symbol":"AAPL"}}"#);
    venue.accepts(r#"{"halt":{"all":true}}"#);
    assert_eq!((venue.state(1), venue.state(2)), (b'C', b'H'));
    venue.refuses(r#"{"define_instrument":{"id":1,"lot_size":5}}"#, Refusal::Retired);
}

#[test]
fn a_contract_is_listed_under_the_next_id_and_settled_after_its_end() {
    let mut venue = Venue::new();
    venue.accepts(r#"{"define_instrument":{"id":70000,"symbol":"FAR"}}"#);
    venue
        .accepts(r#"{"define_instrument":{"symbol":"WINS","price_min":"-10.00","expires_at":"2100-01-01T00:00:00Z"}}"#);
    let settle = r#"{"settle_instrument":{"symbol":"WINS","price":"-5.25"}}"#;
    venue.refuses(settle, Refusal::NotExpired);
    venue.accepts(r#"{"retire_instrument":{"symbol":"WINS"}}"#);
    venue.accepts(settle);
    let contract = venue.machine.instrument(lockstep_record::InstrumentId(70_001)).unwrap();
    assert_eq!(contract.settlement_price.map(|price| price.0), Some(-52_500));
    assert_eq!(contract.locate.0, 4);
}

/// Regression: any price was accepted, and 200000.00 was then shown as "market".
#[test]
fn a_settlement_price_must_be_within_the_range() {
    let mut venue = Venue::new();
    venue.accepts(r#"{"retire_instrument":{"symbol":"AAPL"}}"#);
    let settle = |price| format!(r#"{{"settle_instrument":{{"symbol":"AAPL","price":"{price}"}}}}"#);
    for price in ["0", "0.0001", "199999.99"] {
        venue.accepts(&settle(price));
    }
    for price in ["-0.01", "199999.9901", "200000.00", "300000.00"] {
        let range = format!("price = {price}: must be 0.00 to 199999.99");
        venue.rejects(&settle(price), ProblemCode::Malformed, &range);
    }
}

/// A future without `price_min` expired, and its market settled at -37.63. Only a false price could be recorded.
#[test]
fn force_settles_below_the_floor() {
    let mut venue = Venue::new();
    venue.accepts(r#"{"retire_instrument":{"symbol":"AAPL"}}"#);
    let settle =
        |price, force| format!(r#"{{"settle_instrument":{{"symbol":"AAPL","price":"{price}","force":{force}}}}}"#);
    venue.rejects(&settle("-37.63", false), ProblemCode::Malformed, "--force allows a lower one");
    venue.rejects(&settle("-200000", true), ProblemCode::Malformed, "must be -199999.99 to 199999.99");
    venue.accepts(&settle("-37.63", true));
    let contract = venue.machine.instrument(lockstep_record::InstrumentId(1)).unwrap();
    assert_eq!(contract.settlement_price.map(|price| price.0), Some(-376_300));
}

/// Regression: a used id with a new symbol silently renamed the old contract, which kept its positions.
#[test]
fn ids_are_optional_and_renamed_only_on_request() {
    let mut venue = Venue::new();
    for (kind, name, owner) in [
        ("firm", r#""code":"NEW""#, "ACME"),
        ("session", r#""firm":1,"user":"NEW""#, "ALICE"),
        ("instrument", r#""symbol":"NEW""#, "AAPL"),
    ] {
        let define = |id: &str| format!(r#"{{"define_{kind}":{{{id}{name}}}}}"#);
        venue.rejects(&define(r#""id":1,"#), ProblemCode::Malformed, owner);
        // The second command finds the entry of the first.
        venue.accepts(&define(""));
        venue.accepts(&define(""));
        venue.accepts(&define(r#""id":3,"rename":true,"#).replace("NEW", "NEWR"));
    }
    let machine = &venue.machine;
    assert_eq!(machine.firms().last().unwrap().code, *b"NEWR");
    assert_eq!(machine.sessions().last().unwrap().user, *b"NEWR  ");
    assert_eq!(machine.instruments().last().unwrap().symbol, *b"NEWR    ");
}

/// Regression: a session went to another firm, whose user then replayed the former firm's orders and executions.
#[test]
fn a_session_keeps_its_firm() {
    let mut venue = Venue::new();
    let define = |fields: &str| format!(r#"{{"define_session":{{{fields}}}}}"#);
    let refuses = |venue: &mut Venue, fields| venue.rejects(&define(fields), ProblemCode::Malformed, "keeps its firm");
    refuses(&mut venue, r#""id":2,"rename":true,"user":"NEW","firm":1"#);
    refuses(&mut venue, r#""user":"BOB","firm":"ACME""#);
    venue.accepts(&define(r#""id":2,"rename":true,"user":"OLD","firm":2,"password_argon2id":"none""#));
    refuses(&mut venue, r#""id":2,"firm":1"#);
    // The user's name is free now, and gets a new stream.
    venue.accepts(&define(r#""user":"BOB","firm":1"#));
    let bob = venue.machine.sessions().last().unwrap();
    assert_eq!((bob.session.0, bob.firm.0, &bob.user), (3, 1, b"BOB   "));
}

#[test]
fn missing_settings_of_a_new_entry_are_named() {
    let mut venue = Venue::new();
    let malformed = ProblemCode::Malformed;
    venue.rejects(r#"{"define_session":{"id":3,"firm":1}}"#, malformed, "a user");
    venue.rejects(r#"{"define_session":{"id":3,"user":"X"}}"#, malformed, "a firm");
    venue.rejects(r#"{"define_instrument":{"id":3}}"#, malformed, "a symbol");
    for field in [
        r#""top_share":5"#,
        r#""allocation":"pro-rata","top_share":5"#,
        r#""symbol":"""#,
        r#""symbol":"TOOLONGSYM""#,
        r#""tick_bands":[{"from_price":"0.00","tick_size":"0.00"}]"#,
    ] {
        let change = format!(r#"{{"define_instrument":{{"id":1,{field}}}}}"#);
        assert_eq!(venue.run(&change).unwrap_err().code, malformed, "{change}");
    }
    let firms = "1,".repeat(3) + "0";
    let zero = format!(r#"{{"define_session":{{"id":1,"permitted_firms":[{firms}]}}}}"#);
    venue.rejects(&zero, malformed, "begin at 1");
    let many: Vec<String> = (1..=17).map(|firm| firm.to_string()).collect();
    let many = format!(r#"{{"define_session":{{"id":1,"permitted_firms":[{}]}}}}"#, many.join(","));
    venue.rejects(&many, malformed, "at most 16");
}

fn usd() -> Vec<u8> {
    let notional = lockstep_config::NotionalConfig { currency: Some("USD".to_owned()), ..Default::default() };
    notional.record("test").unwrap()
}

#[test]
fn commands_take_names_and_real_decimals() {
    let mut venue = Venue::new();
    venue.accepts(
        r#"{"define_instrument":{"symbol":"SHIBUSDT","name":"SHIB-USDT","price_decimals":8,"quantity_unit":1000,
        "quote_currency":"USDT"}}"#,
    );
    venue.accepts(r#"{"define_instrument":{"name":"SHIB-USDT","lot_size":"5000"}}"#);
    let id = venue.machine.find_instrument(*b"SHIBUSDT").unwrap();
    assert_eq!(venue.machine.instrument(id).unwrap().lot_size, Quantity(5));
    let reference = |price| format!(r#"{{"set_reference_price":{{"symbol":"shib-usdt","price":"{price}"}}}}"#);
    for (price, units) in [("0.00001234", Some(1_234)), ("none", None)] {
        venue.accepts(&reference(price));
        let stored = venue.machine.auction(id).unwrap().reference_price;
        assert_eq!(stored.map(|price| price.0), units);
    }
    let malformed = ProblemCode::Malformed;
    venue.rejects(&reference("0.000012345"), malformed, "more than 8 decimal places");
    for (field, limit) in [
        (r#""order_quantity_max":"3000000000000""#, "must be 1000 to 2147483647000"),
        (r#""order_quantity_max":"4000""#, "lot_size = 5000: must be 1000 to 4000"),
    ] {
        let define = format!(r#"{{"define_instrument":{{"name":"SHIB-USDT",{field}}}}}"#);
        venue.rejects(&define, malformed, limit);
    }
    let position = r#"{"set_position":{"firm":1,"symbol":"SHIB-USDT","position":"-1500"}}"#;
    venue.rejects(position, malformed, "-1500 is not a multiple of 1000");
    let limits = r#"{"set_limits":{"firm":1,"open_notional_max":"5.00","order_quantity_max":"5000000000"}}"#;
    let rate = r#"{"set_rate":{"currency":"usdt","rate":"0.9998"}}"#;
    venue.refuses(limits, Refusal::NoRate);
    venue.rejects(rate, malformed, "set notional.currency");
    venue.put(&[usd()]);
    venue.accepts(rate);
    venue.accepts(limits);
    venue.refuses(r#"{"set_rate":{"currency":"USDT","rate":"none"}}"#, Refusal::NoRate);
}

/// A definition that has timed out may still change the scale in which these were converted.
#[test]
fn commands_in_an_instruments_units_wait_for_records_in_flight() {
    for command in [
        r#"{"set_reference_price":{"symbol":"A","price":"1.00"}}"#,
        r#"{"set_position":{"firm":1,"symbol":"A","position":1}}"#,
    ] {
        let command = serde_json::from_str(command).unwrap();
        assert!(translate::merges_with_state(&command));
    }
}

/// JSON commands with arbitrary numbers and words, as an operator's tool could send them.
fn commands() -> impl Strategy<Value = String> {
    let number = prop_oneof![0u64..4, Just(100), Just(10_000), any::<u64>(), Just(u64::from(u32::MAX))];
    let word = prop_oneof![
        Just("AAPL".to_owned()),
        Just("MSFT".to_owned()),
        Just("opening".to_owned()),
        Just("killed".to_owned()),
        "[ -~]{0,9}"
    ];
    let templates = prop::sample::select(vec![
        r#"{"set_state":{"symbol":"WORD","state":"halted"}}"#,
        r#"{"start_auction":{"symbol":"WORD","auction":"volatility","duration_ms":NUMBER,"random_end_ms":OTHER}}"#,
        r#"{"set_schedule":{"symbol":"WORD","schedule":{"pre_open":"NUMBER_TIME","closed":"OTHER_TIME"}}}"#,
        r#"{"set_reference_price":{"symbol":"WORD","price":"NUMBER_PRICE"}}"#,
        r#"{"define_firm":{"id":NUMBER,"code":"WORD"}}"#,
        r#"{"define_session":{"id":NUMBER,"user":"WORD","firm":OTHER,"self_trade_group":OTHER}}"#,
        r#"{"define_session":{"id":NUMBER,"permitted_firms":[OTHER,NUMBER,1]}}"#,
        r#"{"define_instrument":{"id":NUMBER,"symbol":"WORD","tick_size":"OTHER_PRICE"}}"#,
        r#"{"define_instrument":{"id":NUMBER,"static_collar":"OTHER_PERCENT","indication_interval":"OTHERms"}}"#,
        r#"{"define_instrument":{"id":1,"tick_bands":[{"from_price":"NUMBER_PRICE","tick_size":"OTHER_PRICE"}],"lot_size":OTHER}}"#,
        r#"{"define_instrument":{"id":2,"allocation":"top-share","top_share":NUMBER}}"#,
        r#"{"define_instrument":{"id":2,"name":"WORD","price_decimals":NUMBER,"quantity_unit":OTHER,"price_min":"-OTHER_PRICE"}}"#,
        r#"{"set_rate":{"currency":"WORD","rate":"NUMBER_PRICE"}}"#,
        r#"{"kill":{"firm":NUMBER}}"#,
        r#"{"mass_cancel":{"session":NUMBER,"symbol":"WORD","side":"B"}}"#,
        r#"{"cancel_order":{"session":NUMBER,"user_ref":OTHER}}"#,
        r#"{"break_trade":{"match_number":NUMBER,"reason":"S"}}"#,
        r#"{"set_limits":{"session":NUMBER,"open_notional_max":"OTHER_PRICE"}}"#,
        r#"{"set_limits":{"firm":NUMBER,"long_max":OTHER,"gross_max":NUMBER}}"#,
        r#"{"set_throttle":{"session":NUMBER,"messages_max":OTHER,"window_ns":NUMBER}}"#,
        r#"{"set_protection":{"session":NUMBER,"group_id":7,"window_ns":OTHER,"quantity_max":NUMBER}}"#,
        r#"{"reset_protection":{"session":NUMBER}}"#,
        r#"{"set_position":{"firm":NUMBER,"symbol":"WORD","position":OTHER}}"#,
        r#"{"retire_instrument":{"symbol":"WORD"}}"#,
        r#"{"set_grace":{"grace_ns":NUMBER}}"#,
        FUNDS_ON,
        r#"{"define_instrument":{"id":2,"base_currency":"B","quote_currency":"USD","funded":true,"taker_fee":"OTHER_PERCENT"}}"#,
        r#"{"deposit":{"firm":NUMBER,"amount":"OTHER_PRICE","asset":"USD","id":OTHER}}"#,
        r#"{"withdraw":{"firm":"WORD","amount":"NUMBER","asset":"WORD","id":OTHER}}"#,
        r#"{"transfer_between":{"from":NUMBER,"to":OTHER,"amount":"NUMBER","asset":"WORD","id":OTHER}}"#,
        r#"{"cancel_transfer":{"firm":NUMBER,"id":OTHER}}"#,
        r#"{"book_difference":{"firm":NUMBER,"amount":"-NUMBER","asset":"WORD","id":OTHER}}"#,
        r#"{"set_precision":{"asset":"WORD","decimals":2}}"#,
        r#"{"set_protocol_level":{"session":NUMBER,"level":1}}"#,
        r#"{"activate_feature":{"name":"quantity_max","value":"NUMBER"}}"#,
        r#"{"activate_feature":{"name":"price_max","value":"WORD"}}"#,
        r#"{"revert_feature":{"name":"WORD"}}"#,
        r#"{"revert_feature":{"name":"quantity_max"}}"#,
    ]);
    (templates, number.clone(), number, word).prop_map(|(template, number, other, word)| {
        let word = serde_json::to_string(&word).unwrap_or_default();
        template
            .replace("NUMBER_TIME", &notation::clock_time(number as u32))
            .replace("OTHER_TIME", &notation::clock_time(other as u32))
            .replace("NUMBER_PRICE", &notation::short_price(number))
            .replace("OTHER_PRICE", &notation::short_price(other))
            .replace("OTHER_PERCENT", &format!("{}.{:02}%", other / 100, other % 100))
            .replace("NUMBER", &number.to_string())
            .replace("OTHER", &other.to_string())
            .replace("\"WORD\"", &word)
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    /// Any command is refused before the log, or becomes a record that the state machine applies or refuses with a
    /// reason. Requests survive a serialisation round trip.
    #[test]
    fn arbitrary_commands_preserve_invariants(texts in prop::collection::vec(commands(), 1..40)) {
        let mut venue = Venue::new();
        for text in texts {
            let text = format!(r#"{{"version":0,"note":"n","command":{text}}}"#);
            let Ok(request) = Request::parse(text.as_bytes()) else {
                continue;
            };
            let again = Request::parse(&request.content());
            prop_assert_eq!(again.as_ref(), Ok(&request));
            match venue.execute(&request.command) {
                Ok(results) => prop_assert!(results.len() <= 2, "{}", text),
                Err(problem) => prop_assert!(!problem.message.is_empty()),
            }
        }
    }
}

const FUNDS_ON: &str = r#"{"activate_feature":{"name":"funds","value":"on"}}"#;
const FUND_AAPL: &str = r#"{"define_instrument":{"id":1,"base_currency":"AAPL","quote_currency":"USD","funded":true}}"#;

fn deposit(firm: &str, amount: &str, asset: &str, id: u64) -> String {
    format!(r#"{{"deposit":{{"firm":{firm},"amount":"{amount}","asset":"{asset}","id":{id}}}}}"#)
}

#[test]
fn without_the_feature_nothing_is_logged_and_the_refusal_names_the_command() {
    let mut venue = Venue::new();
    for command in [FUND_AAPL, &deposit("1", "1", "USD", 1)] {
        venue.rejects(command, ProblemCode::Refused, "run `lockstep feature activate funds=on`");
    }
}

#[test]
fn a_transfer_is_exact_or_refused() {
    let mut venue = Venue::new();
    venue.accepts(FUNDS_ON);
    venue.accepts(FUND_AAPL);
    for (amount, why) in [
        ("0.0000000000000000001", "at most 18 decimal places"),
        ("100000000000000000000", "at most 20 digits"),
        ("-5", "`withdraw` lowers it"),
        ("0.00", "above 0"),
        ("1e3", "such as 1500"),
    ] {
        for part in [&format!("amount = {amount:?}"), why] {
            venue.rejects(&deposit("1", amount, "USD", 1), ProblemCode::Malformed, part);
        }
    }
    venue.rejects(&deposit("1", "1", "US$", 1), ProblemCode::Malformed, "asset = \"US$\"");
    venue.rejects(&deposit("1", "1", "USD", 0), ProblemCode::Malformed, "id = 0");
    venue.rejects(&deposit("7", "1", "USD", 1), ProblemCode::NotFound, "no firm 7");
    venue.refuses(&deposit("1", "1", "UDS", 1), Refusal::AssetUnknown);
    venue.accepts(&deposit(r#""acme""#, "1.000000000000000001", "usd", 1));
    venue.accepts(&deposit(r#""fee-account""#, "2", "USD", 1));
    venue.accepts(r#"{"withdraw":{"firm":1,"amount":"1","asset":"USD","id":"2"}}"#);
    let balances: Vec<_> =
        venue.machine.balances().map(|it| format!("{} {} {}", it.firm.0, it.total, it.asset)).collect();
    assert_eq!(balances, ["0 2 USD", "1 0.000000000000000001 USD"]);
}

/// All pages of `show balances`. After each query, firm 1 pays a dollar to the firm `payee`.
fn balances_while_money_moves(venue: &mut Venue, payee: u32) -> Vec<AccountView> {
    let slot = Arc::new(QuerySlot::default());
    let steps = Steps::default();
    let queries = EngineQueries::new(Arc::clone(&slot), steps.clone());
    let (sender, receiver) = mpsc::channel();
    let mut task = Task::new(steps, async move {
        let mut accounts = Vec::new();
        let mut next = Some(0);
        while let Some(first) = next {
            let page = views::accounts(&queries, &ShowBalances::default(), first).await.unwrap();
            accounts.extend(page.entries);
            next = page.next;
        }
        sender.send(accounts).unwrap();
    });
    loop {
        task.do_work(Now { monotonic_ns: venue.now });
        if let Ok(accounts) = receiver.try_recv() {
            return accounts;
        }
        slot.serve(&venue.machine);
        let id = venue.now;
        venue.accepts(&format!(
            r#"{{"transfer_between":{{"from":1,"to":{payee},"amount":"1","asset":"USD","id":"{id}"}}}}"#
        ));
    }
}

/// Regression: with 43 firms, a tenth of the sums were wrong during trading, and no view had the supply.
#[test]
fn shown_balances_add_up_to_the_supply_or_say_that_they_may_not() {
    for (firms, last_id, is_consistent) in [(499, 999, true), (600, 600, false), (3, 1_500, false)] {
        let mut venue = Venue::new();
        let bounds = lockstep_record::command::SetBounds {
            open_orders_max: 64,
            instruments_max: 8,
            sessions_max: 8,
            firms_max: 2_000,
            price_levels_max: 64,
            _reserved: [0; 12],
        };
        venue.put(&[definition::record(&bounds, &[], "")]);
        for command in [FUNDS_ON, FUND_AAPL, r#"{"activate_feature":{"name":"corrections_0_3","value":"on"}}"#] {
            venue.accepts(command);
        }
        for id in (1..firms).chain([last_id]) {
            venue.accepts(&format!(r#"{{"define_firm":{{"id":{id},"code":"F{id:X}","rename":true}}}}"#));
            venue.accepts(&deposit(&id.to_string(), "1000", "USD", 1));
        }
        let accounts = balances_while_money_moves(&mut venue, last_id);
        assert_eq!(accounts.len(), firms as usize + 1);
        assert!(accounts[1..].iter().all(|account| account.supply.is_none()));
        let supply = accounts[0].supply.as_ref().unwrap();
        let dollars = |amount: notation::Decimal| amount.to_string().parse::<u32>().unwrap();
        assert_eq!(supply.assets.iter().map(|it| dollars(it.total)).sum::<u32>(), firms * 1_000);
        let sum: u32 = accounts.iter().flat_map(|account| &account.balances).map(|it| dollars(it.total)).sum();
        assert_eq!([supply.consistent, sum == firms * 1_000], [is_consistent; 2], "{firms} firms");
    }
}

/// Regression: a deposit and a new session for the firm `0002` went to the firm with the id 2.
#[test]
fn a_code_of_digits_is_not_taken_for_another_firms_id() {
    let mut venue = Venue::new();
    venue.accepts(FUNDS_ON);
    venue.accepts(FUND_AAPL);
    venue.accepts(r#"{"define_firm":{"id":3,"code":"1"}}"#);
    assert_eq!("0002".parse(), Ok(IdOrName::Name("0002".to_owned())));
    for command in [&deposit("1", "1", "USD", 1), r#"{"define_session":{"id":3,"user":"NEW01","firm":1}}"#] {
        venue.rejects(command, ProblemCode::Malformed, "name:1 (in JSON, a string) for the firm whose code is 1");
    }
    venue.accepts(&deposit("3", "1", "USD", 1));
}

/// Every kind of operator's record needs a command, and every command needs a record.
#[test]
fn every_operators_kind_has_a_command() {
    let mut venue = Venue::new();
    venue.put(&[usd()]);
    venue.accepts(FUNDS_ON);
    let commands = [
        r#"{"define_firm":{"id":3,"code":"NEWF"}}"#,
        r#"{"define_session":{"id":1,"order_entry":true}}"#,
        r#"{"define_instrument":{"id":1,"lot_size":1}}"#,
        r#"{"set_state":{"symbol":"AAPL","state":"halted"}}"#,
        r#"{"start_auction":{"symbol":"AAPL","auction":"opening","duration_ms":1}}"#,
        r#"{"set_schedule":{"symbol":"AAPL","none":true}}"#,
        r#"{"set_reference_price":{"symbol":"AAPL","price":"1"}}"#,
        r#"{"disable":{"venue":true,"duration_ms":1000}}"#,
        r#"{"enable":{"venue":true}}"#,
        r#"{"disconnect_session":{"session":1}}"#,
        r#"{"mass_cancel":{"all":true}}"#,
        r#"{"cancel_order":{"session":1,"user_ref":1}}"#,
        r#"{"break_trade":{"match_number":1,"reason":"S"}}"#,
        r#"{"set_limits":{"firm":1}}"#,
        r#"{"set_rate":{"currency":"EUR","rate":"1.08"}}"#,
        r#"{"set_throttle":{"session":1,"messages_max":0,"window_ns":0}}"#,
        r#"{"set_protection":{"session":1,"window_ns":0}}"#,
        r#"{"reset_protection":{"session":1}}"#,
        r#"{"set_position":{"firm":1,"symbol":"AAPL","position":1}}"#,
        r#"{"retire_instrument":{"symbol":"AAPL"}}"#,
        r#"{"settle_instrument":{"symbol":"AAPL","price":"1.00"}}"#,
        r#"{"set_grace":{"grace_ns":1}}"#,
        r#"{"set_protocol_level":{"session":1,"level":1}}"#,
        r#"{"activate_feature":{"name":"price_max","value":"100.50"}}"#,
        r#"{"revert_feature":{"name":"price_max"}}"#,
        r#"{"finalise_feature":{"name":"price_max"}}"#,
        r#"{"deposit":{"firm":1,"amount":"1","asset":"USD","id":1}}"#,
        r#"{"activate_feature":{"name":"corrections_0_3","value":"on"}}"#,
        r#"{"set_precision":{"asset":"USD","decimals":2}}"#,
        r#"{"activate_feature":{"name":"corrections_0_4","value":"on"}}"#,
        r#"{"cancel_transfer":{"firm":1,"id":2}}"#,
        r#"{"set_feature_operators":{"operators":2}}"#,
        r#"{"confirm_feature":{"name":"price_max"}}"#,
    ];
    let mut given: Vec<u16> = Vec::new();
    for command in commands {
        let text = format!(r#"{{"version":0,"command":{command}}}"#);
        let request = Request::parse(text.as_bytes()).expect(command);
        let records = at_once(translate::records(&request.command, &venue.machine));
        let records = records.expect(command).expect(command);
        given.extend(records.iter().map(|r| super::records::kind_of(r).0));
        venue.put(&records);
    }
    // Capacities, definition files, days, membership, skips and rules have their own handlers; capability
    // reports and timelines are written by the nodes.
    given.extend([64, 68, 69, 74, 77, 90, 92, 93, 94, 95, 102, 103, 107, 110, 130, 133, 135]);
    given.sort_unstable();
    given.dedup();
    let known = (64..=u16::MAX).filter(|kind| lockstep_record::Kind(*kind).name().is_some());
    assert_eq!(given, known.collect::<Vec<u16>>());
}

/// The longest record that a command can create, with the longest note, is a valid record.
#[test]
fn the_longest_command_fits_a_record() {
    let bands: Vec<String> = (1..=20).map(|n| format!(r#"{{"from_price":"{n}.00","tick_size":"0.01"}}"#)).collect();
    let instrument = format!(
        r#"{{"define_instrument":{{"id":1,"rename":true,"symbol":"LONGNAME","tick_bands":[{}],"allocation":"pro-rata",
        "allocation_minimum":1,"static_collar":"0.01%","dynamic_collar":"0.01%","collar_action":"auction",
        "auction_duration":"1ms","auction_random_end":"1ms","indication_interval":"10ms"}}}}"#,
        bands.join(",")
    );
    let firms: Vec<String> = (1..=16).map(|firm| firm.to_string()).collect();
    let session = format!(
        r#"{{"define_session":{{"id":1,"permitted_firms":[{}],"self_trade_group":1,"self_trade_mode":"both"}}}}"#,
        firms.join(",")
    );
    let machine = Venue::new().machine;
    for command in [instrument, session] {
        let text = format!(r#"{{"version":0,"command":{command}}}"#);
        let request = Request::parse(text.as_bytes()).expect("a request");
        let records = at_once(translate::records(&request.command, &machine));
        let records = records.expect("records").expect("records");
        let identity = "n".repeat(super::identity::IDENTITY_LENGTH_MAX);
        let record = definition::signed(&records[0], &identity, u64::MAX);
        assert!(record.len() > 200 && record.len() <= lockstep_record::RECORD_LENGTH_MAX);
    }
}

/// Regression: a pair that was listed without `--funded` needed no money, and nothing said so.
#[test]
fn a_new_pair_on_a_venue_with_funds_must_say_whether_it_is_funded() {
    let define = |id: u32, more: &str| {
        format!(r#"{{"define_instrument":{{"id":{id},"base_currency":"ETH","quote_currency":"USD"{more}}}}}"#)
    };
    let mut venue = Venue::new();
    venue.accepts(&define(1, ""));
    venue.accepts(FUNDS_ON);
    venue.accepts(&define(1, r#","lot_size":"2""#));
    venue.rejects(&define(2, ""), ProblemCode::Refused, "MSFT is a new pair");
    venue.rejects(&define(3, r#","symbol":"E""#), ProblemCode::Refused, "--funded=false");
    venue.rejects(r#"{"define_instrument":{"symbol":"SOL-USD"}}"#, ProblemCode::Refused, "SOL-USD is a new pair");
    venue.accepts(&define(3, r#","symbol":"E","funded":false"#));
    venue.accepts(&define(4, r#","symbol":"F","funded":true"#));
}

/// Regression: `set-protection` without limits was refused, because of the command line's default window.
#[test]
fn a_protection_without_limits_is_removed_whatever_its_window() {
    let mut venue = Venue::new();
    for (limit, count) in [(r#","executions_max":1"#, 1), (r#","quantity_max":"1""#, 1), ("", 0)] {
        venue.accepts(&format!(r#"{{"set_protection":{{"session":1,"window_ns":1000000000{limit}}}}}"#));
        assert_eq!(venue.machine.protections(lockstep_record::SessionId(1)).count(), count);
    }
}
