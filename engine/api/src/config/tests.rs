use super::*;

const SMALL: &str = r#"
    [data]
    directory = "d"
    [network]
    listen = "127.0.0.1:0"
"#;

#[test]
fn defaults_make_a_whole_configuration_and_print_again() {
    let config = Config::parse(SMALL).unwrap();
    assert_eq!(config.acknowledge.policy, AcknowledgePolicy::Durable);
    assert_eq!(config.threads[0].agents.len(), AgentName::ALL.len());
    assert_eq!(Config::parse(&config.effective()).unwrap(), config);
}

#[test]
fn wrong_entries_are_named() {
    let cases = [
        (
            "[network]\nlisten = \"x\"\n[data]\ndirectory = \"d\"",
            "socket address",
        ),
        (&format!("{SMALL}\nspeed = 1"), "unknown field `speed`"),
        (
            "[data]\ndirectory = \"d\"\n[network]\nlisten = \"[::1]:0\"\nbypass = \"required\"",
            "needs an IPv4 address",
        ),
        (
            &format!("{SMALL}\n[journal]\nsegment_bytes = 12"),
            "segment_bytes",
        ),
        (
            &format!("{SMALL}\n[day]\nclose_at = \"5:30 pm\""),
            "write hours and minutes as \"17:30\"",
        ),
        (
            &format!("{SMALL}\n[day]\nclose_at_minutes = 5"),
            "`close_at_minutes` was replaced: close_at = \"17:30\"",
        ),
        (
            &format!("{SMALL}\n[day]\nutc_offset_minutes = 60"),
            "time_zone = \"Europe/Zurich\"",
        ),
        (
            &format!("{SMALL}\n[day]\ntime_zone = \"Europe/Zürich\""),
            "no time zone \"Europe/Zürich\"",
        ),
        (
            &format!("{SMALL}\n[day]\nopen_at = \"18:00\""),
            "give day.close_at too",
        ),
        (
            &format!(
                "{SMALL}\n[day]\nclose_at = \"17:30\"\nhalf_days = {{ \"2026-12-24\" = \"18:00\" }}"
            ),
            "2026-12-24 closes at 18:00",
        ),
        (
            &format!("{SMALL}\n[day]\nholidays = [\"2026-02-30\"]"),
            "2026-02-30",
        ),
        (
            &format!(
                "{SMALL}\n[[instrument]]\nid = 1\nsymbol = \"A\"\nschedule = {{ trading = \"11:00\", closed = \"10:00\" }}"
            ),
            "must follow each other from 00:00 on",
        ),
        // The instrument closed at 08:30 on that day, half an hour before it opened.
        (
            &format!(
                "{SMALL}\n[day]\nclose_at = \"22:00\"\nhalf_days = {{ \"2026-12-24\" = \"13:00\" }}\n\
                 [[instrument]]\nid = 1\nsymbol = \"A\"\nschedule = {{ trading = \"09:00\", closed = \"17:30\" }}"
            ),
            "before the instrument has opened",
        ),
        (
            &format!("{SMALL}\n[journal]\nlog_buffer_bytes = 1048576"),
            "batch_bytes_max",
        ),
        (
            &format!("{SMALL}\n[journal]\nbatch_bytes_max = 1048576"),
            "batch_bytes_max",
        ),
        (
            &format!("{SMALL}\n[[firm]]\nid = 0\ncode = \"A\""),
            "firm id 0",
        ),
        (
            &format!("{SMALL}\n[[firm]]\nid = 1\ncode = \"acme\""),
            "firm code",
        ),
        (
            &format!("{SMALL}\n[[instrument]]\nid = 1\nsymbol = \"TOOLONGSYM\""),
            "symbol",
        ),
        (
            &format!(
                "{SMALL}\n[[instrument]]\nid = 1\nsymbol = \"A\"\ntick_bands = [{{ from_price = 0.0005, tick_size = 0.015 }}]"
            ),
            "tick_bands",
        ),
        (
            &format!("{SMALL}\n[[instrument]]\nid = 1\nsymbol = \"A\"\ntop_share = 40"),
            "top_share",
        ),
        (
            &format!("{SMALL}\n[[instrument]]\nid = 1\nsymbol = \"A\"\nallocation = \"top-share\""),
            "top_share",
        ),
        (
            &format!("{SMALL}\n[[thread]]\nidle = \"spin\"\nagents = [\"gateway\"]"),
            "exactly one",
        ),
        (
            &format!(
                "{SMALL}\n[[thread]]\nidle = \"spin\"\nnice = -21\nagents = [\"gateway\", \"sequencer\", \"consensus\", \"journal\", \"engine\", \"stream\"]"
            ),
            "nice = -21: must be -20 to 19",
        ),
        (
            &format!(
                "{SMALL}\n[[session]]\nid = 1\nuser = \"A\"\nfirm = \"X\"\npassword_argon2id = \"\""
            ),
            "firm \"X\" is not defined",
        ),
    ];
    for (text, expected) in cases {
        let error = Config::parse(text).unwrap_err();
        assert!(error.contains(expected), "{error} should name {expected}");
    }
}

/// Story: too many permitted firms passed the check of the file. Then the state machine refused them, and nobody
/// noticed.
#[test]
fn permitted_firms_are_bounded() {
    let firms: String = (1..=18)
        .map(|id| format!("[[firm]]\nid = {id}\ncode = \"F{id}\"\n"))
        .collect();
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
    let error = Config::parse(&session(17)).unwrap_err();
    assert!(error.contains("at most 16"), "{error}");
}
