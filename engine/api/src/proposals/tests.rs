use super::*;
use crate::config::definition::{InstrumentDefinition, SessionDefinition};
use lockstep_core::inspect::Allocation;
use lockstep_core::{Capacity, StateMachine};
use lockstep_record::batch::BatchKind;
use lockstep_record::event::{EventSink, NullSink};
use lockstep_record::{BatchInfo, InstrumentId, LogIndex, Sequence, Term, Timestamp};

const CONFIG: &str = r#"
[data]
directory = "d"

[network]
listen = "127.0.0.1:0"

[[instrument]]
id = 1
symbol = "PLAIN"

[[instrument]]
id = 2
symbol = "SIZE"
allocation = "pro-rata"
allocation_minimum = 5

[[instrument]]
id = 3
symbol = "TOP"
allocation = "top-share"
top_share = 40
"#;

fn apply(machine: &mut StateMachine, records: &[Vec<u8>]) {
    let next = machine.last_timestamp().0 + 1;
    apply_at(machine, records, next);
}

/// Applies the records that a configuration proposes.
fn propose(machine: &mut StateMachine, config: &Config) {
    let records = proposals(config, machine);
    apply(machine, &records);
}

fn apply_at(machine: &mut StateMachine, records: &[Vec<u8>], timestamp: u64) {
    apply_to(machine, records, timestamp, &mut NullSink);
}

/// Applies records as one batch.
fn apply_to(
    machine: &mut StateMachine,
    records: &[Vec<u8>],
    timestamp: u64,
    sink: &mut dyn EventSink,
) {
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

#[test]
fn proposes_tick_bands_and_risk_capacity_once() {
    let bands = "tick_bands = [{ from_price = 1.0, tick_size = 0.05 }, \
                 { from_price = 5.0, tick_size = 0.1 }]";
    let text = CONFIG.replace(
        "symbol = \"PLAIN\"",
        &format!("symbol = \"PLAIN\"\n{bands}"),
    );
    let text = format!("{text}\n[capacity]\npositions_max = 8\ntrades_max = 4\n");
    let config: Config = Config::parse(&text).unwrap();
    let mut machine = StateMachine::new(Capacity::default());
    let records = proposals(&config, &machine);
    assert_eq!(
        records.len(),
        5,
        "two capacity records and three instruments"
    );
    apply(&mut machine, &records);
    let table = machine.tick_bands(InstrumentId(1));
    assert_eq!((table.len(), table[1].tick_size), (2, 1_000));
    assert_eq!(machine.risk_bounds().trades_max, 4);
    assert!(proposals(&config, &machine).is_empty());
    // Omitting the table changes nothing. An empty table removes the bands.
    let config: Config = Config::parse(&text.replace(bands, "")).unwrap();
    assert!(proposals(&config, &machine).is_empty());
    let plain = text.replace(bands, "tick_bands = []");
    let config: Config = Config::parse(&plain).unwrap();
    let records = proposals(&config, &machine);
    assert_eq!(records.len(), 1, "one tick size again");
    apply(&mut machine, &records);
    assert!(proposals(&config, &machine).is_empty());
}

#[test]
fn proposes_collars_and_schedule_once() {
    let rules = "static_collar = \"10%\"\ncollar_action = \"auction\"\nauction_duration = \"5s\"\n\
                 schedule = { opening_auction = \"09:00\", trading = \"09:30\", random_end = \"30s\" }";
    let text = CONFIG.replace(
        "symbol = \"PLAIN\"",
        &format!("symbol = \"PLAIN\"\n{rules}"),
    );
    let config: Config = Config::parse(&text).unwrap();
    let mut machine = StateMachine::new(Capacity::default());
    let records = proposals(&config, &machine);
    assert_eq!(
        records.len(),
        6,
        "two capacity records, three instruments, a schedule"
    );
    apply(&mut machine, &records);
    let current = machine.auction_rules(InstrumentId(1)).unwrap();
    assert_eq!(
        (current.static_collar, current.collar_action),
        (1_000, b'V')
    );
    let current = machine.schedule(InstrumentId(1)).unwrap();
    assert_eq!(current.times_ms[2], 34_200_000);
    assert!(proposals(&config, &machine).is_empty());
    // Without the keys in the file, the values stay. Values that mean "none" remove them.
    let config: Config = Config::parse(CONFIG).unwrap();
    assert!(proposals(&config, &machine).is_empty());
    let none = "symbol = \"PLAIN\"\nstatic_collar = 0\ncollar_action = \"reject\"\nschedule = {}";
    let config: Config = Config::parse(&CONFIG.replace("symbol = \"PLAIN\"", none)).unwrap();
    let records = proposals(&config, &machine);
    assert_eq!(records.len(), 2, "the definition and the schedule");
    apply(&mut machine, &records);
    assert!(proposals(&config, &machine).is_empty());
    let descending = text.replace("09:00", "09:43");
    assert!(Config::parse(&descending).is_err());
}

#[test]
fn proposes_allocation_once() {
    let config: Config = Config::parse(CONFIG).unwrap();
    let mut machine = StateMachine::new(Capacity::default());
    let records = proposals(&config, &machine);
    assert_eq!(
        records.len(),
        5,
        "two capacity records and three instruments"
    );
    apply(&mut machine, &records);
    let has: Vec<_> = machine.instruments().map(|i| i.allocation).collect();
    let wanted = [
        Allocation::PriceTime,
        Allocation::ProRata { minimum: 5 },
        Allocation::TopShare { percent: 40 },
    ];
    assert_eq!(has, wanted);
    assert!(proposals(&config, &machine).is_empty());
    let left_out = CONFIG.replace("allocation = \"pro-rata\"\nallocation_minimum = 5", "");
    let config: Config = Config::parse(&left_out).unwrap();
    assert!(
        proposals(&config, &machine).is_empty(),
        "omitted keys keep their values"
    );
    let plain = CONFIG.replace(
        "allocation = \"pro-rata\"\nallocation_minimum = 5",
        "allocation = \"price-time\"",
    );
    let config: Config = Config::parse(&plain).unwrap();
    let records = proposals(&config, &machine);
    assert_eq!(records.len(), 1, "back to price-time");
    apply(&mut machine, &records);
    assert!(proposals(&config, &machine).is_empty());
}

const SESSIONS: &str = r#"
[[firm]]
id = 1
code = "ACME"

[[firm]]
id = 2
code = "BETA"

[[session]]
id = 1
user = "ALICE"
firm = "ACME"
password_argon2id = "$argon2id$v=19$m=64,t=1,p=1$c29tZXNhbHQ$aGFzaGhhc2hoYXNo"
permitted_firms = ["BETA"]
self_trade_group = 7
self_trade_mode = "oldest"
"#;

/// Regression: the file had no keys for self-trade prevention, so each start, and each reload that
/// changed the session, silently removed what a record had set.
#[test]
fn session_keeps_omitted_settings() {
    let with = format!("{CONFIG}{SESSIONS}");
    let config: Config = Config::parse(&with).unwrap();
    let mut machine = StateMachine::new(Capacity::default());
    propose(&mut machine, &config);
    let current = at_once(VenueState::session(&machine, 1)).unwrap();
    assert_eq!(
        (current.self_trade_group, current.self_trade_mode),
        (7, b'O')
    );
    assert!(proposals(&config, &machine).is_empty());
    // The file now omits these settings and changes another one.
    let text = with
        .replace("self_trade_group = 7\n", "")
        .replace("self_trade_mode = \"oldest\"\n", "")
        .replace("permitted_firms = [\"BETA\"]\n", "")
        .replace("id = 1\nuser", "cancel_on_disconnect = true\nid = 1\nuser");
    let config: Config = Config::parse(&text).unwrap();
    let records = proposals(&config, &machine);
    assert_eq!(records.len(), 1);
    apply(&mut machine, &records);
    let changed = at_once(VenueState::session(&machine, 1)).unwrap();
    let wanted = SessionDefinition {
        cancel_on_disconnect: true,
        ..current
    };
    assert_eq!(changed, wanted);
    // The value "none" removes it.
    let text = with
        .replace("self_trade_group = 7", "self_trade_group = 0")
        .replace("\"oldest\"", "\"none\"")
        .replace("[\"BETA\"]", "[]");
    let config: Config = Config::parse(&text).unwrap();
    propose(&mut machine, &config);
    let new = at_once(VenueState::session(&machine, 1)).unwrap();
    assert_eq!((new.self_trade_group, new.self_trade_mode), (0, 0));
    assert_eq!(new.used_firms().count(), 0);
}

/// Round-trips every part of every definition from the file through the state into a record, to
/// detect a dropped part.
#[test]
fn definitions_survive_a_round_trip_through_the_state() {
    let rules = "tick_size = 0.0005\nlot_size = 10\nallocation = \"top-share\"\ntop_share = 30\n\
        tick_bands = [{ from_price = 1.0, tick_size = 0.005 }]\nstatic_collar = \"0.01%\"\n\
        dynamic_collar = \"0.02%\"\ncollar_action = \"auction\"\nauction_duration = \"3ms\"\n\
        auction_random_end = \"4ms\"\nindication_interval = \"50ms\"";
    let text = CONFIG.replace(
        "symbol = \"PLAIN\"",
        &format!("symbol = \"PLAIN\"\n{rules}"),
    );
    let config: Config = Config::parse(&format!("{text}{SESSIONS}")).unwrap();
    let mut machine = StateMachine::new(Capacity::default());
    propose(&mut machine, &config);
    let instrument = at_once(VenueState::instrument(&machine, 1)).unwrap();
    let plain = InstrumentDefinition::new(1, instrument.symbol);
    let rules = instrument.rules;
    let values = [
        (instrument.tick_size, 5),
        (instrument.lot_size, 10),
        (rules.static_collar, 1),
        (rules.dynamic_collar, 2),
        (u32::from(rules.collar_action), u32::from(b'V')),
        (rules.duration_ms, 3),
        (rules.random_end_ms, 4),
        (rules.indication_interval_ms, 50),
    ];
    assert!(
        values.iter().all(|(found, wanted)| found == wanted),
        "{values:?}"
    );
    assert_eq!(instrument.allocation, Allocation::TopShare { percent: 30 });
    assert_ne!(instrument.tick_bands, plain.tick_bands);
    let session = at_once(VenueState::session(&machine, 1)).unwrap();
    // Defined without these values, then again with the values that were read.
    let user = session.user;
    let reset = [
        plain.record(OPERATOR),
        SessionDefinition::new(1, 2, user).record(OPERATOR),
    ];
    apply(&mut machine, &reset);
    assert_ne!(
        at_once(VenueState::instrument(&machine, 1)),
        Some(instrument)
    );
    assert_ne!(at_once(VenueState::session(&machine, 1)), Some(session));
    let again = [instrument.record(OPERATOR), session.record(OPERATOR)];
    apply(&mut machine, &again);
    assert_eq!(
        at_once(VenueState::instrument(&machine, 1)),
        Some(instrument)
    );
    assert_eq!(at_once(VenueState::session(&machine, 1)), Some(session));
}

#[test]
fn retired_instrument_is_not_redefined() {
    let config: Config = Config::parse(CONFIG).unwrap();
    let mut machine = StateMachine::new(Capacity::default());
    propose(&mut machine, &config);
    let gone = CONFIG.replace("symbol = \"PLAIN\"", "symbol = \"PLAIN\"\nretired = true");
    let gone: Config = Config::parse(&gone).unwrap();
    let records = proposals(&gone, &machine);
    assert_eq!(records.len(), 1);
    apply(&mut machine, &records);
    assert!(at_once(VenueState::is_retired(&machine, 1)));
    assert!(proposals(&gone, &machine).is_empty());
    assert!(
        proposals(&config, &machine).is_empty(),
        "a retired instrument is immutable for the rest of the day"
    );
    assert_eq!(at_once(VenueState::instrument_ids(&machine)), [2, 3]);
    let day = day::venue_day(&config.day, 20_261_121).unwrap();
    let open = record(&day::day_open(&day), &[], OPERATOR);
    apply_at(&mut machine, &[open], day.midnight_ns + 1);
    assert_eq!(at_once(VenueState::instrument(&machine, 1)), None);
    assert!(
        proposals(&gone, &machine).is_empty(),
        "a retired entry is not redefined"
    );
    assert_eq!(
        proposals(&config, &machine).len(),
        1,
        "it is redefined without `retired`"
    );
}

/// Regression: a proposal repeats the whole definition, so operators could not see what it changed.
#[test]
fn proposal_lists_its_changes() {
    let all = format!("{CONFIG}{SESSIONS}");
    let config: Config = Config::parse(&all).unwrap();
    let mut machine = StateMachine::new(Capacity::default());
    let new = at_once(explained_proposals(&config, &machine));
    assert!(new.iter().all(|proposal| proposal.changes.is_empty()));
    propose(&mut machine, &config);
    let rules = "symbol = \"PLAIN\"\nstatic_collar = \"6%\"\nallocation = \"pro-rata\"\n\
        allocation_minimum = 3\ntick_bands = [{ from_price = 1.0, tick_size = 0.05 }]\n\
        schedule = { trading = \"09:30\" }";
    let text = all
        .replace("symbol = \"PLAIN\"", rules)
        .replace("\"oldest\"", "\"both\"")
        .replace("[\"BETA\"]", "[]");
    let config: Config = Config::parse(&text).unwrap();
    let changed = at_once(explained_proposals(&config, &machine));
    let changes: Vec<_> = changed.iter().map(|p| p.changes.join(", ")).collect();
    assert_eq!(
        changes,
        [
            "permitted_firms [2] -> [], self_trade_mode oldest -> both",
            "tick_bands [] -> [1.00:0.05], allocation price-time -> pro-rata, allocation_minimum none -> 3, static_collar 0% -> 6%",
            "trading none -> 09:30",
        ]
    );
}
