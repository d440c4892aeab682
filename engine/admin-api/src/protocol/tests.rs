use super::*;
use proptest::prelude::*;

fn parse(text: &str) -> Result<Request, (u64, Problem)> {
    Request::parse(text.as_bytes())
}

#[test]
fn parses_documented_requests() {
    let request = parse(r#"{"version":0,"command":"show_status"}"#).unwrap();
    assert_eq!((request.version, request.id, request.command), (0, 0, Command::ShowStatus));
    let text = r#"{"version":0,"id":3,"note":"news","command":{"set_state":{"state":"halted","symbol":"AAPL"}}}"#;
    let request = parse(text).unwrap();
    assert_eq!(request.content(), text.as_bytes());
    let Command::SetState(set) = request.command else {
        panic!("another command");
    };
    assert_eq!((set.symbol.as_deref(), set.state.letter()), (Some("AAPL"), b'H'));
}

#[test]
fn rejects_malformed_requests() {
    for text in [
        "",
        "[]",
        r#"[0,1,null,"show_day"]"#,
        "{}",
        r#"{"version":0,"command":"show_nothing"}"#,
        r#"{"version":0,"command":"show_status","more":1}"#,
        r#"{"version":-1,"command":"show_status"}"#,
        r#"{"version":1,"command":"show_status"}"#,
        r#"{"version":0,"command":{"define_firm":{"id":1}}}"#,
        r#"{"version":0,"command":{"start_auction":{"symbol":"A","auction":"call","duration_ms":1}}}"#,
        r#"{"version":0,"command":{"set_schedule":{"symbol":"A","schedule":{"lunch_ms":1}}}}"#,
        r#"{"version":0,"command":{"show_book":{"symbol":"A"}}}"#,
        r#"{"version":0,"command":{"show_book":{"symbol":"A","levels":1,"depth":2}}}"#,
        r#"{"version":0,"command":{"set_state":{"state":"sleeping"}}}"#,
        r#"{"version":0,"command":{"show_status":null,"open_day":null}}"#,
        // The parser rounds it to 1.
        r#"{"version":0,"command":{"set_reference_price":{"symbol":"A","price":1.00000000000000000001}}}"#,
        &format!("{}{}", "[".repeat(5000), "]".repeat(5000)),
    ] {
        assert!(parse(text).is_err(), "{text}");
    }
}

#[test]
fn an_error_omits_a_password_hash() {
    let hash = "$argon2id$v=19$m=8,t=1,p=1$c2FsdHNhbHQ$c2VjcmV0c2VjcmV0";
    let request = format!(r#"{{"version":"{hash}","command":"show_status"}}"#);
    let request = [request, format!(r#"{{"version":0,"command":"{hash}"}}"#)];
    for (_, problem) in request.map(|text| parse(&text).unwrap_err()) {
        assert!(!problem.message.contains("c2VjcmV0"), "{problem:?}");
    }
}

#[test]
fn an_error_echoes_a_numeric_id() {
    for (text, id) in [
        (r#"{"version":0,"command":"show_nothing","id":7}"#, 7),
        (r#" {"version":0,"id":7,"command":"show_day","more":1}"#, 7),
        (r#"{"version":0,"id":"7","command":"show_day"}"#, 0),
    ] {
        assert_eq!(parse(text).unwrap_err().0, id, "{text}");
    }
}

#[test]
fn decodes_a_response_by_the_type_of_its_command() {
    let firm = FirmView { id: 1, code: "ACME".into(), entry: "enabled".into() };
    let firms = Outcome::Ok(vec![firm].into());
    let problem = Outcome::Error(Problem::new(ProblemCode::NotFound, "no such symbol"));
    let accept_loss = Command::AcceptLoss(AcceptLoss::default());
    let round_trip = |command: &Command, outcome: &Outcome| {
        let response = Response { version: VERSION, id: 9, outcome: outcome.clone(), next: Some(7) };
        let decoded = (command.declaration().decode_response)(&serde_json::to_vec(&response).unwrap());
        decoded.is_ok_and(|decoded| decoded == response)
    };
    assert!(round_trip(&Command::ShowFirms, &firms));
    assert!(round_trip(&Command::ShowFirms, &problem));
    assert!(round_trip(&accept_loss, &Outcome::Ok(().into())));
    assert!(!round_trip(&Command::ShowSessions, &firms));
}

/// A client falls back to an older version only on this code, so it must not depend on the rest of the request.
#[test]
fn a_later_version_is_refused_before_the_command_is_read() {
    let (id, problem) = parse(r#"{"version":1,"id":4,"command":["new"],"more":1}"#).unwrap_err();
    assert_eq!((id, problem.code), (4, ProblemCode::Version));
}

#[test]
fn decodes_the_response_of_a_later_release() {
    let decode = |command: Command, outcome: &str| {
        let content = format!(r#"{{"version":0,"id":1,"new":{{}},{outcome}}}"#);
        let response = (command.declaration().decode_response)(content.as_bytes());
        response.unwrap().outcome
    };
    let error = decode(Command::CloseDay, r#""error":{"code":"new","message":"why","new":1}"#);
    assert_eq!(error, Outcome::Error(Problem::new(ProblemCode::Unknown, "why")));
    // The change and its guard are also parts of requests.
    let operators = |new: &str| {
        let guard = format!(r#"{{{new}"counts":"rejects","threshold":1,"window_ns":2}}"#);
        let feature = format!(r#"{{{new}"name":"f","value":"1","guards":[{guard}]}}"#);
        let pending = format!(r#"{{{new}"action":"activate","by":"anna","record":3,"until":4,"feature":{feature}}}"#);
        let reply = format!(r#""ok":{{{new}"operators":2,"pending":{pending}}}"#);
        decode(Command::ShowFeatureOperators, &reply)
    };
    assert_eq!(operators(r#""new":[1],"#), operators(""));
    let new = || serde_json::json!("new");
    assert_eq!(NodeRole::deserialize(new()).unwrap(), NodeRole::Unknown);
    assert_eq!(FeedState::deserialize(new()).unwrap(), FeedState::Unknown);
    assert_eq!(ChangeState::deserialize(new()).unwrap(), ChangeState::Unknown);
}

/// Parses a command line with the subcommands `G`, and returns the command as JSON.
fn command_line<G: clap::Subcommand + Into<Command>>(line: &str) -> Result<String, clap::Error> {
    let parser = G::augment_subcommands(clap::Command::new("lockstep").no_binary_name(true));
    parser.clone().debug_assert();
    let command: Command = G::from_arg_matches(&parser.try_get_matches_from(line.split(' '))?)?.into();
    Ok(serde_json::to_string(&command).unwrap())
}

#[test]
fn command_lines_become_requests() {
    let admin = command_line::<AdminCommand>;
    for (parsed, json) in [
        (admin("halt --all"), r#"{"halt":{"all":true}}"#),
        (admin("kill --firm acme"), r#"{"kill":{"firm":"acme"}}"#),
        (admin("close-day-in 1m"), r#"{"close_day_in":{"delay_ms":60000}}"#),
        (admin("bypass off 7"), r#"{"set_bypass":{"permitted":false,"session":7}}"#),
        (admin("break-trade 5"), r#"{"break_trade":{"match_number":"5","reason":"S"}}"#),
        (admin("mass-cancel --side B"), r#"{"mass_cancel":{"side":"B","all":false}}"#),
        (admin("set-position 1 A -5"), r#"{"set_position":{"firm":1,"symbol":"A","position":"-5"}}"#),
        (admin("set-reference-price A 101.25"), r#"{"set_reference_price":{"symbol":"A","price":"101.25"}}"#),
        (admin("set-schedule A --none"), r#"{"set_schedule":{"symbol":"A","schedule":{},"none":true}}"#),
        (command_line::<ShowCommand>("orders T1 --limit 3"), r#"{"show_orders":{"session":"T1","limit":3}}"#),
        (
            command_line::<ClusterCommand>("promote --force --accept-loss 9"),
            r#"{"promote_node":{"fenced_by":"","accept_loss":9}}"#,
        ),
        (command_line::<FeatureCommand>("revert f --planned"), r#"{"revert_feature":{"name":"f","planned":true}}"#),
    ] {
        assert_eq!(parsed.unwrap(), json);
    }
    for line in [
        "halt",
        "halt A --all",
        "kill",
        "mass-cancel",
        "close-day-in 60",
        "set-limits --venue",
        "set-schedule A",
        "set-schedule A --none --closed 16:00",
    ] {
        assert!(admin(line).is_err(), "{line}");
    }
    assert!(command_line::<ClusterCommand>("promote").is_err());
}

#[test]
fn classifies_queries_and_commands() {
    assert!(Command::ShowStatus.is_view());
    assert!(Command::ExportDefinition.is_view());
    assert!(!Command::CloseDay.is_view());
    let symbol = || "A".to_owned();
    let reference = SetReferencePrice { symbol: symbol(), price: lockstep_config::values::real::OrNone(None) };
    assert!(!Command::SetReferencePrice(reference).is_view());
    assert!(Command::ShowInstrument(ShowInstrument { symbol: symbol() }).is_view());
    assert!(Command::ShowPositions(ShowPositions::default()).is_view());
    assert!(Command::ShowStatistics(ShowStatistics::default()).is_view());
    assert!(Command::ShowFirm(ShowFirm { firm: 1.into() }).is_view());
    assert!(Command::ShowSession(ShowSession { session: 1.into() }).is_view());
}

/// A refusal after the first thousand records must still be listed.
#[test]
fn a_long_response_lists_its_failures_and_counts_every_record() {
    let record = |sequence: u64| Applied {
        kind: String::new(),
        sequence,
        outcome: match sequence {
            2_500 => RecordOutcome::Refused,
            _ => RecordOutcome::Applied,
        },
        reason: None,
        symbol: None,
        scale: None,
        orders_canceled: None,
        record: String::new(),
    };
    let whole = CommandResult { records: (1..=3_000).map(record).collect(), ..CommandResult::default() };
    let sent = serde_json::to_value(whole.bounded()).unwrap();
    let read: CommandResult = serde_json::from_value(sent).unwrap();
    assert_eq!((read.records.len(), read.records[0].sequence), (ENTRIES_MAX, 2_500));
    let counts = [RecordOutcome::Applied, RecordOutcome::Refused].map(|it| read.count(it));
    assert_eq!(counts, [2_999, 1]);
}

proptest! {
    #[test]
    fn parser_survives_arbitrary_bytes(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        let _ = Request::parse(&bytes);
    }

    /// A valid request with one wrong byte.
    #[test]
    fn parser_survives_corrupted_request(at in 0usize..90, byte in any::<u8>()) {
        let mut bytes =
            br#"{"version":0,"id":3,"command":{"define_instrument":{"id":1,"symbol":"A","tick_size":"0.01","lot_size":1}}}"#.to_vec();
        bytes[at] = byte;
        let _ = Request::parse(&bytes);
    }
}
