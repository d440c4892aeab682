use super::*;
use crate::Config;
use crate::definition::{InstrumentDefinition, SessionDefinition};
use lockstep_core::{Capacity, FirmDefaults, StateMachine};
use lockstep_record::batch::BatchKind;
use lockstep_record::command::{DayClose, DayOpen, DefineFirm, RetireInstrument, SettleInstrument};
use lockstep_record::event::NullSink;
use lockstep_record::{BatchInfo, InstrumentId, LogIndex, SessionId, Term, Timestamp};
use proptest::prelude::*;

const HASH: &str = "$argon2id$v=19$m=64,t=1,p=1$c29tZXNhbHQ$aGFzaGhhc2hoYXNo";
const NODE: &str = "[data]\ndirectory = \"d\"\n[network]\nlisten = \"127.0.0.1:0\"\n";
const CAPACITY: &str = "[capacity]\nopen_orders_max = 8\nprice_levels_max = 8\ninstruments_max = 4\n\
    sessions_max = 4\nfirms_max = 4\ntrades_max = 0\nprotections_max = 0\n";

/// Two firms, the sessions ALICE and BOB, and the instruments A, B and C.
fn entries() -> String {
    format!(
        r#"
firm = [{{ code = "ACME" }}, {{ code = "BETA", limits = {{ long_max = 9 }} }}]
session = [
  {{ user = "alice", firm = "ACME", password_argon2id = "{HASH}", permitted_firms = ["BETA"], self_trade_mode = "oldest" }},
  {{ user = "BOB", firm = "BETA", password_argon2id = "{HASH}", throttle = {{ messages_max = 5 }} }},
]
instrument = [
  {{ symbol = "A", static_collar = "5%", schedule = {{ trading = "09:00", closed = "17:30" }} }},
  {{ symbol = "B", id = 1, tick_bands = [{{ from_price = 1.0, tick_size = 0.05 }}] }},
  {{ symbol = "C", allocation = "top-share", top_share = 40 }},
]
"#
    )
}

struct Venue(StateMachine);

impl Venue {
    fn seeded(entries: &str) -> Self {
        let config = Config::parse(&format!("{entries}{NODE}{CAPACITY}")).unwrap();
        config.check_seed().unwrap();
        let mut venue = Self(StateMachine::new(Capacity::default()));
        for record in definition::activations(config.seed_features(), &venue.0.features(), &[], OPERATOR) {
            venue.send(&[record]);
        }
        let seed = plan(&config.definition(), &venue.definition(), false).unwrap();
        venue.send(&seed.staged());
        venue
    }

    fn new() -> Self {
        Self::seeded(&entries())
    }

    fn definition(&self) -> VenueDefinition {
        VenueDefinition::of(&self.0)
    }

    /// Applies records as one batch. None may be refused.
    fn send(&mut self, records: &[Vec<u8>]) {
        let machine = &mut self.0;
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
            timestamp: Timestamp(machine.last_timestamp().0 + 1),
            feature_set_version: 0,
        };
        let records = &aligned[at..at + bytes.len()];
        machine.apply(&batch, records, &mut NullSink).unwrap();
        assert_eq!(machine.counters().refused, 0);
    }

    fn plan(&self, text: &str, prune: bool) -> Result<Plan, String> {
        let file = DefinitionFile::parse(text).map_err(|why| why.to_string())?;
        plan(&file, &self.definition(), prune).map_err(|why| why.in_text(text))
    }

    /// Applies a file, and returns one line for each change. Applying it again must change nothing.
    fn apply(&mut self, text: &str, prune: bool) -> Vec<String> {
        let plan = self.plan(text, prune).unwrap();
        self.send(&plan.staged());
        assert!(self.plan(text, prune).unwrap().is_empty(), "{text}");
        let line = |it: &Change| format!("{:?} {} {}", it.kind, it.title(), it.fields.join(", "));
        let lines = plan.changes().map(line);
        lines.map(|line| line.trim_end().to_owned()).collect()
    }

    fn has_password(&self, id: u32) -> bool {
        self.0.session(SessionId(id)).unwrap().has_password
    }
}

#[test]
fn a_broker_in_a_file_needs_its_feature_and_stays_one_if_the_key_is_omitted() {
    let with = |value: bool| entries().replace("user = \"BOB\",", &format!("user = \"BOB\", broker = {value},"));
    let required = |value| Venue::new().plan(&with(value), false).unwrap().required_features().count();
    assert_eq!((required(true), required(false)), (2, 0));
    assert!(!Venue::new().definition().export().contains("broker"), "release 0.3.0 refuses the key");
    let mut venue = Venue::seeded(&with(true));
    assert!(venue.definition().export().contains("broker = true"));
    assert!(venue.plan(&with(false), false).is_err_and(|why| why.contains("different password")));
    for (text, is_broker) in [(entries(), true), (with(false).replace("aGFz", "bGFz"), false)] {
        venue.apply(&text, false);
        assert_eq!(venue.0.session(SessionId(2)).unwrap().is_broker, is_broker);
    }
}

const FUNDED: &str =
    "[[instrument]]\nsymbol = \"A\"\nbase_currency = \"BTC\"\nquote_currency = \"USD\"\nfunded = true\n";

#[test]
fn a_new_venue_starts_with_the_features_that_its_file_needs() {
    let active = |venue: &Venue| {
        let active = lockstep_core::REGISTRY.iter().filter(|it| venue.0.feature_state(it).active.is_some());
        active.map(|it| it.name).collect::<Vec<_>>()
    };
    assert!(active(&Venue::new()).is_empty());
    let mut venue = Venue::seeded(&format!("{FUNDED}[seed]\nfeatures = [\"reject_reasons\", \"funds\"]\n"));
    assert_eq!(active(&venue), ["reject_reasons", "funds"]);
    assert_eq!(active(&Venue::seeded(FUNDED)), ["funds"]);
    let export = venue.definition().export();
    let changes = venue.apply(&format!("{FUNDED}taker_fee = \"0.25%\""), false);
    assert!(changes.len() == 1 && changes[0].contains("taker_fee") && changes[0].contains("0.25%"), "{changes:?}");
    venue.apply(&export, false);
    assert_eq!(venue.0.funding(InstrumentId(1)), Some(lockstep_record::Funding::default()));
    let error = Config::parse(&format!("{NODE}[seed]\nfeatures = [\"work_max\"]")).unwrap_err().to_string();
    assert!(error.contains("\"work_max\" is not a feature that is on or off"), "{error}");
    assert!(error.contains("choose from ") && error.contains(", corrections_0_4"), "{error}");
}

#[test]
fn one_file_raises_assets_max_and_fills_it() {
    let file = |coins: u32| {
        let mut text = "[capacity]\nassets_max = 300\ninstruments_max = 400\n[precision.decimals]\n".to_owned();
        text.extend((0..coins).map(|coin| format!("C{coin} = 8\n")));
        let pair = FUNDED.replace("\"A\"", "\"BTC\"");
        text.extend((0..coins).map(|coin| pair.replace("BTC", &format!("C{coin}"))));
        text
    };
    let old = Venue::seeded("[seed]\nfeatures = ['funds', 'corrections_0_3']\n");
    let why = old.plan(&file(1), false).unwrap().check_features(&old.0.features()).unwrap_err().in_text("");
    assert!(why.contains("capacity.assets_max above 256 requires the feature corrections_0_4"), "{why}");
    assert!(!old.definition().export().contains("assets_max"));

    let mut venue = Venue::seeded("[seed]\nfeatures = ['funds', 'corrections_0_3', 'corrections_0_4']\n");
    let (_, refusal) = venue.0.check_definition(venue.plan(&file(300), false).unwrap().records()).unwrap_err();
    assert!(refusal.text().contains("capacity.assets_max"));
    venue.apply(&file(299), false);
    assert_eq!(venue.0.asset_count(), 300);
    let export = venue.definition().export();
    assert!(export.contains("assets_max = 300") && venue.apply(&export, false).is_empty());
    Config::parse(&format!("{NODE}{}", file(299))).unwrap().check_seed().unwrap();
}

const BANDED: &str = "static_collar = '5%'\ncollar_action = 'reprice'\n";

#[test]
fn the_initial_reference_price_seeds_a_band_and_never_resets_it() {
    let reference = |venue: &Venue| venue.0.collars(InstrumentId(1)).unwrap().reference_price.map(|it| it.0);
    let mut venue = Venue::seeded(&format!("{FUNDED}{BANDED}"));
    assert_eq!(reference(&venue), None);
    for price in [100, 200] {
        venue.apply(&format!("{FUNDED}initial_reference_price = '{price}'"), false);
        assert_eq!(reference(&venue), Some(1_000_000));
    }
}

#[test]
fn the_keys_of_the_band_and_the_defaults_for_firms_survive_an_export_and_an_omission() {
    let keys = "initial_reference_price = '100'\nreference_notional_min = '500'\nreference_drift_max = '25%'\n";
    let defaults = "[firm_defaults]\nopen_orders_max = 3\nself_trade_mode = 'oldest'\n";
    let mut venue = Venue::seeded(&format!("{FUNDED}{BANDED}{keys}{defaults}"));
    let export = venue.definition().export();
    assert!(venue.plan(FUNDED, false).unwrap().is_empty());
    let removed = "initial_reference_price = 'none'\nreference_notional_min = 'none'\nreference_drift_max = '0%'\n";
    let no_defaults = "[firm_defaults]\nopen_orders_max = 0\n";
    assert_eq!(venue.apply(&format!("{FUNDED}{removed}{no_defaults}"), false).len(), 2);
    assert_eq!(venue.0.firm_defaults(), FirmDefaults { open_orders_max: 0, self_trade_mode: b'O' });
    assert_eq!(venue.apply(&export, false).len(), 2);
    // The first line names the revision.
    assert!(venue.definition().export().lines().skip(1).eq(export.lines().skip(1)));
}

/// Regression: the refusal said that `collar_action` requires the feature, although its other values do not.
#[test]
fn a_refusal_names_the_value_that_requires_a_feature() {
    let venue = Venue::seeded(&format!("{FUNDED}[seed]\nfeatures = ['corrections_0_3']\n"));
    let check = |text: &str| venue.plan(text, false).unwrap().check_features(&venue.0.features());
    check(&format!("{FUNDED}collar_action = 'auction'")).unwrap();
    let error = check(&format!("{FUNDED}{BANDED}")).unwrap_err().to_string();
    assert!(error.contains("collar_action = \"reprice\" requires"), "{error}");
}

/// Regression: a refused revert listed every key that can require the feature, and no instrument.
#[test]
fn the_uses_of_a_feature_are_the_keys_that_are_set() {
    let uses = |text: &str| Venue::seeded(text).definition().uses_of("corrections_0_4");
    assert!(uses(FUNDED).is_empty());
    assert_eq!(
        uses(&format!("{FUNDED}{BANDED}reference_drift_max = '25%'\n[firm_defaults]\nopen_orders_max = 3\n")),
        ["firm_defaults", "reference_drift_max, collar_action = \"reprice\" of instrument A"]
    );
    let broker = entries().replace("user = \"BOB\",", "user = \"BOB\", broker = true,");
    assert_eq!(uses(&broker), ["broker of session BOB"]);
}

#[test]
fn the_keys_of_corrections_0_4_need_the_feature_and_a_legal_value() {
    let venue = Venue::seeded(&format!("{FUNDED}[seed]\nfeatures = ['corrections_0_3']\n"));
    for line in ["collar_action = 'reprice'", "reference_notional_min = '5'", "[firm_defaults]\nopen_orders_max = 3"] {
        let text = format!("{FUNDED}{line}");
        let checked = venue.plan(&text, false).unwrap().check_features(&venue.definition().settings.features);
        let error = checked.unwrap_err().in_text(&text);
        assert!(error.contains("run `lockstep feature activate corrections_0_4=on`"), "{error}");
    }
    let export = venue.definition().export();
    for key in ["reference_", "firm_defaults"] {
        assert!(!export.contains(key), "release 0.3.0 cannot read {key}: {export}");
    }
    for (key, value) in [("initial_reference_price", "'0'"), ("reference_drift_max", "'101%'")] {
        let error = venue.plan(&format!("{FUNDED}{BANDED}{key} = {value}"), false).unwrap_err();
        assert!(error.contains(key), "{error}");
    }
}

/// Regression: a pair without `funded` was listed silently, and two empty accounts traded 300,000 USD.
#[test]
fn a_new_instrument_that_does_not_say_whether_it_is_funded_gets_a_warning() {
    let pair = "[[instrument]]\nsymbol = 'E'\nbase_currency = 'ETH'\nquote_currency = 'USD'\n";
    let warning = |venue: &Venue, text: &str| venue.plan(text, false).unwrap().warning;
    let mut venue = Venue::seeded(FUNDED);
    assert!(warning(&venue, pair).unwrap().contains("without a balance: 1, first E"));
    assert!(warning(&venue, "[[instrument]]\nsymbol = 'E'").is_some());
    for funded in [true, false] {
        assert_eq!(warning(&venue, &format!("{pair}funded = {funded}")), None);
    }
    assert_eq!(warning(&Venue::seeded(""), pair), None);
    venue.apply(pair, false);
    assert_eq!(warning(&venue, pair), None);
}

/// Regression: partition 1 listed the instruments in the file of partition 2, which then had two books.
#[test]
fn the_file_of_another_partition_is_refused() {
    let of = |partition| {
        let mut venue = Venue::new().definition();
        venue.settings.features.partition = partition;
        venue
    };
    let plan = |text: &str, partition| plan(&DefinitionFile::parse(text).unwrap(), &of(partition), false);
    for (text, own) in [("[cluster]\npartition = 2", 2), ("[cluster]\nnode = 1", 0), (&of(2).export(), 2)] {
        let error = plan(text, 1).unwrap_err().to_string();
        assert!(error.contains(&format!("belongs to partition {own}, but this is partition 1")), "{error}");
        assert!(plan(text, own).is_ok());
    }
    assert!(plan("[cluster]\nelection_timeout = '1s'", 1).is_ok());
}

#[test]
fn an_existing_venue_needs_the_feature_first_and_exports_no_key_of_it() {
    let venue = Venue::new();
    let checked = venue.plan(FUNDED, false).unwrap().check_features(&venue.definition().settings.features);
    let error = checked.unwrap_err().in_text(FUNDED);
    assert!(error.contains("funded requires the feature funds: run `lockstep feature activate funds=on`"), "{error}");
    let export = venue.definition().export();
    for key in ["funded", "_fee", "position_max"] {
        assert!(!export.contains(key), "release 0.1.0 cannot read {key}: {export}");
    }
}

#[test]
fn ids_are_matched_by_name_or_allocated() {
    let mut venue = Venue::new();
    let id = |symbol| venue.0.find_instrument(symbol).unwrap().0;
    assert_eq!([*b"A       ", *b"B       ", *b"C       "].map(id), [2, 1, 3]);
    let file = "instrument = [{ symbol = \"D\" }, { symbol = \"A\", lot_size = 5 }]";
    assert_eq!(venue.apply(file, false), ["Add instrument D (id 4)", "Change instrument A (id 2) lot_size 1 -> 5"]);
    let more = "instrument = [{ symbol = \"E\" }]";
    let error = venue.plan(more, false).unwrap_err();
    assert!(error.contains("raise capacity.instruments_max"), "{error}");
    assert_eq!(
        venue.apply(&format!("{more}\n[capacity]\ninstruments_max = 5"), false),
        ["Change capacity instruments_max 4 -> 5", "Add instrument E (id 5)"]
    );
    let used = [1, 3].into();
    assert_eq!(ids::free_ids(&used, 4).collect::<Vec<_>>(), [4, 2]);
}

/// Regression: a file gave a session to another firm, which could then replay the former firm's orders and executions.
#[test]
fn a_session_keeps_its_firm_even_after_it_was_pruned() {
    let mut venue = Venue::new();
    for _ in 0..2 {
        let error = venue.plan("[[session]]\nuser = \"BOB\"\nfirm = \"ACME\"", false).unwrap_err();
        assert!(error.contains("line 3: session BOB: firm: session 2 keeps its firm"), "{error}");
        venue.apply("session = [{ user = \"ALICE\", firm = \"ACME\" }]", true);
        assert!(!venue.has_password(2));
    }
}

#[test]
fn drop_copy_entitlement_is_kept_changed_and_pruned() {
    let mut venue = Venue::new();
    let scope = |venue: &Venue| venue.0.session(SessionId(3)).unwrap().drop_copy;
    let file = |more| format!("session = [{{ user = \"CLEAR\", firm = \"ACME\"{more} }}]");
    venue.apply(&file(", drop_copy = \"firms\""), false);
    assert_eq!(venue.apply(&file(""), false), [""; 0]);
    assert_eq!(
        venue.apply(&file(", drop_copy = \"venue\""), false),
        ["Change session CLEAR (id 3) drop_copy firms -> venue"]
    );
    assert_eq!(scope(&venue), Some(lockstep_core::DropCopy::Venue));
    venue.apply("session = [{ user = \"BOB\", firm = \"BETA\" }]", true);
    assert_eq!(scope(&venue), Some(lockstep_core::DropCopy::Off));
}

#[test]
fn omitted_keys_keep_their_values_and_empty_ones_remove_them() {
    let mut venue = Venue::new();
    let bare = "firm = [{ code = \"BETA\" }]\ninstrument = [{ symbol = \"A\" }, { symbol = \"B\" }]\n\
        session = [{ user = \"ALICE\", firm = \"ACME\" }, { user = \"bob\", firm = \"BETA\" }]";
    assert_eq!(venue.apply(bare, false), [""; 0]);
    let empty = bare
        .replace("code = \"BETA\"", "code = \"BETA\", limits = {}")
        .replace("\"A\"", "\"A\", static_collar = 0, schedule = {}")
        .replace("\"B\"", "\"B\", tick_bands = []")
        .replace("\"ALICE\"", "\"ALICE\", permitted_firms = [], self_trade_mode = \"none\"")
        .replace("\"bob\"", "\"bob\", throttle = {}");
    assert_eq!(
        venue.apply(&empty, false),
        [
            "Change firm BETA (id 2) limits.long_max 9 -> none",
            "Change session ALICE (id 1) permitted_firms [BETA] -> [], self_trade_mode oldest -> none",
            "Change session BOB (id 2) throttle.messages_max 5 -> 0",
            "Change instrument A (id 2) static_collar 5% -> 0%, schedule.trading 09:00 -> none, schedule.closed 17:30 -> none",
            "Change instrument B (id 1) tick_bands [1.00:0.05] -> []",
        ]
    );
    assert!(venue.has_password(1) && venue.has_password(2));
}

#[test]
fn removals_need_prune() {
    let mut venue = Venue::new();
    let file = "instrument = [{ symbol = \"A\" }, { symbol = \"C\" }]\n\
        session = [{ user = \"ALICE\", firm = \"ACME\" }]";
    let kept = venue.plan(file, false).unwrap();
    assert!(kept.is_empty() && kept.notes.len() == 2, "{kept:?}");
    assert_eq!(venue.apply(file, true), ["Remove session BOB (id 2)", "Remove instrument B (id 1)"]);
    assert!(venue.has_password(1) && !venue.has_password(2));
    // Regression: an export did not restore the password, and nothing said so.
    let restored = venue.plan(&venue.definition().export(), false).unwrap();
    let notes = restored.notes.join("\n");
    assert!(notes.contains("cannot log in: 1, first BOB;"), "{notes}");
    assert!(venue.0.instrument(InstrumentId(1)).unwrap().retired);
    let error = venue.plan(&entries(), false).unwrap_err();
    assert!(error.contains("instrument B: symbol: the instrument is retired"), "{error}");
}

/// Regression: a file with an old contract under a reused id renamed the new contract, and moved its positions.
/// Other cases passed `--check-config`, and the venue started without the entry.
#[test]
fn errors_name_line_entry_key_and_limit() {
    let venue = Venue::new();
    for (text, expected) in [
        ("[[instrument]]\nsymbol = \"OLD\"\nid = 2", "line 3: instrument OLD: id = 2: belongs to the instrument A"),
        (
            "[[session]]\nid = 3\nuser = \"bob\"\nfirm = \"BETA\"",
            "line 2: session BOB: id = 3: the venue has this session under id 2",
        ),
        ("[[firm]]\ncode = \"X\"\nid = 5", "line 3: firm X: id = 5: must be 1 to 4 (capacity.firms_max)"),
        ("[[firm]]\ncode = \"X\"\n\n[[firm]]\ncode = \"X\"", "line 5: firm X: code \"X\" is defined twice"),
        (
            "[[instrument]]\nsymbol = \"A\"\n[[instrument]]\nsymbol = \"D\"\nlot_size = 1000000",
            "line 5: instrument D: lot_size = 1000000: must be 1 to 999999",
        ),
        (
            "\n[[instrument]]\nsymbol = \"B\"\ntick_size = 0.02",
            "line 2: instrument B: tick_bands: from_price must ascend",
        ),
        (
            "[[session]]\nuser = \"BOB\"\nfirm = \"BETA\"\n[session.limits]\n\nlong_max = 1",
            "line 6: session BOB: limits.long_max: positions belong to firms",
        ),
        ("[capacity]\n\ninstruments_max = 100000", "line 3: capacity.instruments_max = 100000: must be at most 65535"),
        ("[day]\nopen_at = \"12:00\"\nclose_at = \"11:00\"", "line 1: day: conflicts with the instrument A: schedule:"),
        ("\n[[instruments]]\nsymbol = \"A\"", "line 2: instruments: unknown section"),
    ] {
        let error = venue.plan(text, false).unwrap_err();
        assert!(error.starts_with(expected), "{error}");
    }
    let broken = format!("[[session]]\npassword_argon2id = \"{HASH}");
    let error = venue.plan(&broken, false).unwrap_err();
    assert!(error.contains("line 2") && !error.contains("c29t"), "{error}");
    let config =
        Config::parse(&format!("{NODE}[[instrument]]\nsymbol = \"A\"\n[[instrument]]\nsymbol = \"B\"\nname = \"A\""));
    let error = config.unwrap().check_seed().unwrap_err();
    assert!(error.message.contains("instrument B: the name is already in use"), "{error}");
}

#[test]
fn a_refusal_is_attributed_to_its_entry() {
    let text = "[[firm]]\ncode = \"NEW\"\nlimits = { long_max = 1 }\n[[instrument]]\nsymbol = \"A\"\ntick_size = 0.05";
    let plan = Venue::new().plan(text, false).unwrap();
    assert_eq!(plan.refused(2, "why").in_text(text), "line 6: instrument A: tick_size 0.01 -> 0.05: why");
}

#[test]
fn rates_precede_the_limits_that_need_them() {
    let mut venue = Venue::new();
    let file = "[notional]\ncurrency = \"USD\"\nrates = { BTC = \"97000.5\" }\n\
        [[firm]]\ncode = \"ACME\"\nlimits = { open_notional_max = \"100.00\", order_quantity_max = \"0.5\" }\n\
        [[instrument]]\nsymbol = \"ETHBTC\"\nquote_currency = \"BTC\"\nprice_decimals = 5\nquantity_decimals = 4";
    let ranges = venue.plan(file, false).unwrap().ranges;
    let range = "ETHBTC can carry prices from 0.00001 to 19999.999 and quantities from 0.0001 to 214748.3647";
    assert_eq!(Vec::from_iter(ranges.into_values()), [range]);
    assert_eq!(venue.apply(file, false).len(), 3);
    let export = venue.definition().export();
    assert!(export.contains("BTC = \"97000.5\"") && export.contains("order_quantity_max = \"0.5\""), "{export}");
    assert_eq!(venue.apply(&export, true), [""; 0]);
    let plan = venue.plan("[notional]\ncurrency = \"USD\"", false).unwrap();
    let (position, refusal) = venue.0.check_definition(plan.records()).unwrap_err();
    let error = plan.refused(position, refusal.text()).to_string();
    assert!(error.contains("notional: rates.BTC 97000.5 -> none") && error.contains("no rate"), "{error}");
}

/// Commands accept names and values that a file could not introduce.
#[test]
fn an_export_has_whatever_commands_defined() {
    let mut venue = Venue::new();
    let code = *b"a\"\\#";
    let retire = RetireInstrument { instrument: 3, _reserved: [0; 4] };
    venue.send(&[
        record(&DefineFirm { firm: 4, code }, &[], ""),
        SessionDefinition::new(4, 4, *b"A'-B  ").record(""),
        InstrumentDefinition::new(4, *b"'''\"\"\"\\ ").record(""),
        record(&retire, &[], ""),
    ]);
    assert_eq!(venue.apply(&venue.definition().export(), true), [""; 0]);
}

fn any_limits(is_firm: bool) -> impl Strategy<Value = String> {
    (any::<u32>(), any::<u64>(), any::<u64>()).prop_map(move |(quantity, notional, long)| {
        let notional = lockstep_runtime::notation::short_price(notional);
        let long = if is_firm { long } else { 0 };
        format!(
            "limits = {{ order_quantity_max = {quantity}, open_notional_max = \"{notional}\", long_max = \"{long}\" }}"
        )
    })
}

/// A file with some of the keys that each entry of [`entries`] can have.
fn any_file() -> impl Strategy<Value = String> {
    let some = |lines: &'static [&'static str]| {
        prop::sample::subsequence(lines, 0..=lines.len()).prop_map(|lines| lines.join("\n"))
    };
    let day = some(&[
        "time_zone = \"Europe/Zurich\"",
        "close_at = \"18:00\"\nhalf_days = { 2026-12-24 = \"13:00\" }",
        "holidays = [\"2026-12-25\"]\nclosed_weekdays = [\"sunday\"]",
        "opening = \"operator\"\nafter_outage = \"trade\"",
    ]);
    let session = some(&[
        "cancel_on_disconnect = true\norder_entry = false",
        "self_trade_group = 7\nself_trade_mode = \"decrement\"",
        "permitted_firms = [\"BETA\", \"ACME\"]",
    ]);
    let instrument = some(&[
        "tick_size = 0.0005\nlot_size = 10",
        "tick_bands = [{ from_price = 1.0, tick_size = 0.05 }, { from_price = 5.0, tick_size = 0.1 }]",
        "allocation = \"pro-rata\"\nallocation_minimum = 3",
        "name = \"C-USD\"\nisin = \"US0378331005\"\nbase_currency = \"C\"\nprice_decimals = 6\nquantity_decimals = 2",
        "static_collar = \"0.01%\"\ndynamic_collar = \"2%\"\ncollar_action = \"auction\"",
        "auction_duration = \"3ms\"\nauction_random_end = \"1m4ms\"\nindication_interval = \"50ms\"",
        "schedule = { pre_open = \"08:00:01\", trading = \"09:30\", random_end = \"30s\" }",
    ]);
    let throttle = (0..3u32, 1..u64::MAX / 2);
    let values = (day, any_limits(true), any_limits(false), session, throttle, instrument);
    values.prop_map(|(day, firm, limits, session, (messages, window), instrument)| {
        format!(
            "[day]\n{day}\n[[firm]]\ncode = \"ACME\"\n{firm}\n\
             [[session]]\nuser = \"BOB\"\nfirm = \"BETA\"\n{limits}\n{session}\n\
             throttle = {{ messages_max = {messages}, window = \"{window}ns\" }}\n\
             [[instrument]]\nsymbol = \"C\"\n{instrument}\n"
        )
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn an_export_changes_nothing_and_undoes_later_changes(first in any_file(), second in any_file()) {
        let mut venue = Venue::new();
        venue.apply(&first, false);
        let before = venue.definition();
        let export = venue.definition().export();
        prop_assert!(!export.contains("argon2"));
        let plan = venue.plan(&export, true).unwrap();
        prop_assert!(plan.staged().is_empty() && plan.notes.is_empty(), "{plan:?}");
        venue.apply(&second, false);
        venue.apply(&export, true);
        let after = venue.definition();
        prop_assert_eq!(after.settings.calendar(), before.settings.calendar());
        prop_assert_eq!(after.firms, before.firms);
        prop_assert_eq!(after.sessions, before.sessions);
        prop_assert_eq!(after.instruments, before.instruments);
    }
}

/// Every key of `[day]` must reach the log, or nodes with different files would disagree about it.
#[test]
fn calendar_survives_its_record() {
    let day = "opening = \"operator\"\ntime_zone = \"America/Chicago\"\nopen_at = \"17:00\"\n\
        close_at = \"16:00\"\nclosed_weekdays = [\"monday\", \"sunday\"]\nholidays = [\"2026-12-25\", \"2027-01-01\"]\n\
        half_days = { 2026-12-24 = \"12:00\" }\nafter_outage = \"trade\"\n";
    let mut venue = Venue::new();
    for text in [day, ""] {
        let calendar: DayConfig = toml::from_str(text).unwrap();
        venue.send(&[calendar.record("test")]);
        let logged = DayConfig::of(venue.0.calendar().unwrap());
        assert_eq!(logged, Ok(calendar));
    }
}

/// Regression: an old file listed an expired contract again.
#[test]
fn a_file_never_lists_an_expired_contract_again() {
    let mut venue = Venue::new();
    let contract = |ns: u64| {
        let at = definition::Expiry(Some(Timestamp(ns)));
        format!("instrument = [{{ symbol = \"WINS\", expires_at = \"{at}\" }}]")
    };
    let old = contract(venue.0.last_timestamp().0 + 2);
    assert_eq!(venue.apply(&old, false), ["Add instrument WINS (id 4)"]);
    let is_ignored = |venue: &Venue| {
        let plan = venue.plan(&old, false).unwrap();
        plan.is_empty() && plan.notes.concat().contains("have ended are ignored: 1, first WINS")
    };
    let settle = SettleInstrument { price: 0, instrument: 4, _reserved: 0 };
    venue.send(&[record(&settle, &[], "")]);
    assert!(is_ignored(&venue) && !venue.definition().export().contains("WINS"));
    for date in [19_700_101, 19_700_102] {
        let open = venue_day::day_open(&venue_day::venue_day(&DayConfig::default(), date).unwrap());
        let open = DayOpen { midnight: 0, ..open };
        venue.send(&[record(&open, &[], ""), record(&DayClose { _reserved: 0 }, &[], "")]);
    }
    assert!(venue.0.instrument(InstrumentId(4)).is_none() && is_ignored(&venue));
    let error = venue.plan("instrument = [{ symbol = \"D\", id = 4 }]", false).unwrap_err();
    assert!(error.contains("id = 4: ids are never reused"), "{error}");
    // The symbol is free, but the old file must not change its new holder.
    assert_eq!(venue.apply(&contract(1 << 60), false), ["Add instrument WINS (id 5)"]);
    let error = venue.plan(&old, false).unwrap_err();
    assert!(error.contains("an instrument with this symbol is trading"), "{error}");
}
