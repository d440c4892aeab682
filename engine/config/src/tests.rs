use super::*;

const SMALL: &str = r#"
    [data]
    directory = "d"
    [network]
    listen = "127.0.0.1:0"
"#;

#[test]
fn effective_configuration_parses_again() {
    let config = Config::parse(SMALL).unwrap();
    assert_eq!(config.acknowledge.policy, AcknowledgementPolicy::Durable);
    assert_eq!(config.threads[0].agents.len(), AgentName::ALL.len());
    assert_eq!(Config::parse(&config.effective()).unwrap(), config);
}

/// Regression: the parser rounded these to 0.01 and to 0, which were then accepted.
#[test]
fn a_float_that_the_parser_rounds_is_refused() {
    let file = |price| {
        format!("[[instrument]]\nsymbol = \"A\"\ntick_bands = [{{ from_price = 1.0, tick_size = {price} }}]{SMALL}")
    };
    for price in ["0.010000000000000000001", "1e-400"] {
        let text = file(price);
        for why in [Config::parse(&text).err(), DefinitionFile::parse(&text).err()] {
            let why = why.expect(price).to_string();
            assert!(why.contains("line 3") && why.contains("write it in quotes"), "{why}");
        }
    }
    DefinitionFile::parse(&file("0.010_000_000_000_000_000_000")).unwrap();
}

/// Regression: the section was refused without the key, although its default is documented.
#[test]
fn acknowledge_needs_no_policy() {
    let config = Config::parse(&format!("{SMALL}\n[acknowledge]\nallow_volatile = true"));
    let policy = config.unwrap().acknowledge.policy;
    assert_eq!(policy, AcknowledgementPolicy::Durable);
}

#[test]
fn errors_name_the_invalid_entry() {
    let cases = [
        ("[network]\nlisten = \"x\"\n[data]\ndirectory = \"d\"", "socket address"),
        (&format!("{SMALL}\nspeed = 1"), "unknown field `speed`"),
        ("[data]\ndirectory = \"d\"\n[network]\nlisten = \"[::1]:0\"\nbypass = \"required\"", "needs an IPv4 address"),
        // Regression: this passed the check, and then aborted the node with a failed allocation.
        (
            &format!("{SMALL}\n[journal]\nbatch_records_max = 4294967295"),
            "batch_records_max = 4294967295: must be 1 to 65536",
        ),
        (&format!("{SMALL}\n[journal]\nsegment_bytes = 12"), "segment_bytes"),
        (
            &format!("{SMALL}\n[day]\nclose_at = \"never\"\nholidays = [\"2026-12-25\"]"),
            "excludes day.closed_weekdays and day.holidays",
        ),
        (&format!("{SMALL}\n[day]\nclose_at = \"5:30 pm\""), "write hours and minutes as \"17:30\""),
        (&format!("{SMALL}\n[day]\ntime_zone = \"Europe/Zürich\""), "unknown time zone \"Europe/Zürich\""),
        (&format!("{SMALL}\n[day]\nopen_at = \"18:00\""), "requires day.close_at"),
        (
            &format!("{SMALL}\n[day]\nclose_at = \"17:30\"\nhalf_days = {{ \"2026-12-24\" = \"18:00\" }}"),
            "2026-12-24 closes at 18:00",
        ),
        (&format!("{SMALL}\n[day]\nholidays = [\"2026-02-30\"]"), "2026-02-30"),
        (
            &format!(
                "{SMALL}\n[[instrument]]\nid = 1\nsymbol = \"A\"\nschedule = {{ trading = \"11:00\", closed = \"10:00\" }}"
            ),
            "must ascend from 00:00",
        ),
        // The instrument would close at 08:30 on that day, half an hour before it opens.
        (
            &format!(
                "{SMALL}\n[day]\nclose_at = \"22:00\"\nhalf_days = {{ \"2026-12-24\" = \"13:00\" }}\n\
                 [[instrument]]\nid = 1\nsymbol = \"A\"\nschedule = {{ trading = \"09:00\", closed = \"17:30\" }}"
            ),
            "before the instrument has opened",
        ),
        (&format!("{SMALL}\n[journal]\nlog_buffer_bytes = 1048576"), "batch_bytes_max"),
        (&format!("{SMALL}\n[journal]\nbatch_bytes_max = 1048576"), "batch_bytes_max"),
        (&format!("{SMALL}\n[[firm]]\nid = 0\ncode = \"A\""), "line 8: firm A: id = 0: must be 1 to 256"),
        (&format!("{SMALL}\n[[firm]]\nid = 1\ncode = \"acme\""), "line 9: firm acme: code = \"acme\""),
        (&format!("{SMALL}\n[[instrument]]\nid = 1\nsymbol = \"NINECHARS\""), "must be 1 to 8 printable"),
        (
            &format!(
                "{SMALL}\n[[instrument]]\nid = 1\nsymbol = \"A\"\ntick_bands = [{{ from_price = 0.0005, tick_size = 0.015 }}]"
            ),
            "tick_bands",
        ),
        (&format!("{SMALL}\n[[instrument]]\nid = 1\nsymbol = \"A\"\ntop_share = 40"), "top_share"),
        (&format!("{SMALL}\n[[instrument]]\nid = 1\nsymbol = \"A\"\nallocation = \"top-share\""), "top_share"),
        (&format!("{SMALL}\n[[thread]]\nidle = \"spin\"\nagents = [\"order_entry\"]"), "exactly one"),
        (
            &format!(
                "{SMALL}\n[[thread]]\nidle = \"spin\"\nnice = -21\nagents = [\"order_entry\", \"sequencer\", \"consensus\", \"journal\", \"engine\", \"stream\"]"
            ),
            "nice = -21: must be -20 to 19",
        ),
        (
            &format!("{SMALL}\n[[session]]\nid = 1\nuser = \"A\"\nfirm = \"X\"\npassword_argon2id = \"\""),
            "firm: \"X\" is not defined",
        ),
    ];
    for (text, expected) in cases {
        let error = Config::parse(text).unwrap_err().to_string();
        assert!(error.contains(expected), "{error} should name {expected}");
    }
}

/// Regression: too many permitted firms passed validation, and the rejection by the state machine went unnoticed.
#[test]
fn rejects_too_many_permitted_firms() {
    let firms: String = (1..=18).map(|id| format!("[[firm]]\nid = {id}\ncode = \"F{id}\"\n")).collect();
    let session = |count: u32| {
        let codes: Vec<_> = (2..2 + count).map(|id| format!("\"F{id}\"")).collect();
        let hash = "$argon2id$v=19$m=64,t=1,p=1$c29tZXNhbHQ$aGFzaGhhc2hoYXNo";
        let codes = codes.join(",");
        format!(
            "{SMALL}\n{firms}[[session]]\nid = 1\nuser = \"A\"\nfirm = \"F1\"\n\
             password_argon2id = \"{hash}\"\npermitted_firms = [{codes}]\n"
        )
    };
    assert!(Config::parse(&session(16)).is_ok());
    let error = Config::parse(&session(17)).unwrap_err().to_string();
    assert!(error.contains("at most 16"), "{error}");
}

/// Regression: "invalid type: map, expected a sequence" did not explain the mistake.
#[test]
fn explains_missing_double_brackets() {
    for section in ["firm", "session", "instrument", "thread"] {
        let error = Config::parse(&format!("{SMALL}\n[{section}]\nid = 1\n")).unwrap_err().to_string();
        assert!(error.contains(&format!("write [[{section}]]")), "{error}");
    }
}

fn parse_instrument(keys: &str) -> Result<Config, FileError> {
    Config::parse(&format!("{SMALL}\n[[instrument]]\nid = 1\nsymbol = \"A\"\n{keys}\n"))
}

#[test]
fn parses_prices_percentages_durations_and_times() {
    let keys = "tick_size = 0.05\nstatic_collar = \"2.5%\"\ndynamic_collar = 0\nauction_duration = \"1m30s\"\n\
        tick_bands = [{ from_price = \"10.00\", tick_size = \"0.1\" }]\n\
        schedule = { trading = \"09:30\", closed = \"17:35:30\", random_end = \"30s\" }";
    let config = parse_instrument(keys).unwrap();
    let fields = &config.instruments[0].fields;
    assert_eq!(fields.tick_size, "0.05".parse().ok());
    assert_eq!(fields.static_collar, Some(250.into()));
    assert_eq!(fields.dynamic_collar, Some(0.into()));
    assert_eq!(fields.auction_duration, Some(90_000.into()));
    let band = fields.tick_bands.as_ref().unwrap()[0];
    assert_eq!(format!("{} {}", band.from_price, band.tick_size), "10.00 0.1");
    let schedule = config.instruments[0].schedule().unwrap();
    assert_eq!(schedule.times(), [None, None, Some(34_200_000), None, Some(63_330_000)]);
    assert_eq!(schedule.random_end_ms, 30_000);
    assert_eq!(Config::parse(&config.effective()).unwrap(), config);
}

#[test]
fn values_that_do_not_fit_the_scale_are_refused_with_their_line() {
    for (line, advice) in [
        ("tick_size = \"0.00001\"", "tick_size: 0.00001 has more than 4 decimal places; price_decimals is 4"),
        ("tick_size = -1.0", "negative"),
        ("tick_size = \"999999.00\"", "too large"),
        ("lot_size = 0.5", "lot_size: 0.5 is not a multiple of 1; see quantity_decimals"),
    ] {
        let error = parse_instrument(line).unwrap_err().to_string();
        assert!(error.starts_with("line ") && error.contains(advice), "{error}");
    }
    let error = Config::parse(&format!("{SMALL}\n[[instrument]]\nname = \"SHIB-USDT\"")).unwrap_err().to_string();
    assert!(error.contains("instrument SHIB-USDT: symbol is missing"), "{error}");
}

/// `tick_size = 100` could mean 100.00 or 100/10,000, so neither is assumed.
#[test]
fn rejects_invalid_values_and_points_at_their_key() {
    let cases = [
        ("tick_size = 100", "expected a decimal price"),
        ("tick_size = \"1 000\"", "write it as 101.25"),
        ("lot_size = \"one\"", "write it as 101.25"),
        ("static_collar = 500", "\"5%\""),
        ("static_collar = \"5\"", "write it as 5%"),
        ("static_collar = \"150%\"", "at most 100%"),
        ("indication_interval = \"9ms\"", "10ms to 1h"),
        ("auction_duration = 30", "\"30s\""),
        ("auction_duration = \"10us\"", "not a multiple of 1ms"),
        ("schedule = { trading_ms = 34200000 }", "unknown field"),
        ("schedule = { trading = 34200000 }", "\"09:30\""),
        ("schedule = { trading = \"9:30\" }", "write it as 09:30"),
    ];
    for (line, advice) in cases {
        let error = parse_instrument(line).unwrap_err().to_string();
        assert!(error.contains(line) && error.contains(advice), "{line}: {error}");
    }
    let error = parse_instrument("static_colar = \"5%\"").unwrap_err().to_string();
    assert!(error.contains("unknown field `static_colar`"), "{error}");
    assert!(error.contains("`static_collar`"), "{error}");
}

#[test]
fn parses_sizes_with_a_unit_or_in_bytes() {
    let parse = |size: &str| Config::parse(&format!("{SMALL}\n[streams]\nkeep_bytes = {size}"));
    let cases = [
        ("\"64MiB\"", 64 << 20, "64MiB"),
        ("\"1.5 GiB\"", 3 << 29, "1536MiB"),
        ("\"1MB\"", 1_000_000, "1000000B"),
        ("4096", 4096, "4KiB"),
        ("0", 0, "0B"),
    ];
    for (text, bytes, printed) in cases {
        let config = parse(text).unwrap();
        assert_eq!(config.streams.keep_bytes, bytes, "{text}");
        let effective = config.effective();
        assert!(effective.contains(&format!("keep_bytes = \"{printed}\"")), "{effective}");
        assert_eq!(Config::parse(&effective).unwrap(), config);
    }
    assert!(parse("\"large\"").unwrap_err().to_string().contains("write it as 64MiB"));
    let error = Config::parse(&format!("{SMALL}\nsend_buffer_bytes = \"4GiB\"")).unwrap_err().to_string();
    assert!(error.contains("4GiB is too large"), "{error}");
    let error = parse("\"99999999999TiB\"").unwrap_err().to_string();
    assert!(error.contains("99999999999TiB is too large"), "{error}");
}

#[test]
fn lists_of_keys_match_the_schemas() {
    for (mut keys, schema) in [
        (keys::keys::<Config>(), schemars::schema_for!(Config)),
        (InstrumentConfig::keys(), schemars::schema_for!(InstrumentConfig)),
        (SessionConfig::keys(), schemars::schema_for!(SessionConfig)),
    ] {
        let mut expected = Vec::from_iter(schema.as_value()["properties"].as_object().unwrap().keys());
        expected.sort();
        keys.sort_unstable();
        assert_eq!(keys, expected);
    }
}
