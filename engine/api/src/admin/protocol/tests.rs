use super::*;
use proptest::prelude::*;

fn parse(text: &str) -> Result<Request, (u64, Problem)> {
    Request::parse(text.as_bytes())
}

#[test]
fn requests_are_what_the_document_says() {
    let request = parse(r#"{"version":0,"command":"show_status"}"#).unwrap();
    assert_eq!(
        (request.version, request.id, request.command),
        (0, 0, Command::ShowStatus)
    );
    let text = r#"{"version":0,"id":3,"note":"news","command":{"set_state":{"symbol":"AAPL","state":"halted"}}}"#;
    let request = parse(text).unwrap();
    assert_eq!(request.content(), text.as_bytes());
    let Command::SetState(set) = request.command else {
        panic!("another command");
    };
    assert_eq!(
        (set.symbol.as_deref(), set.state.letter()),
        (Some("AAPL"), b'H')
    );
}

#[test]
fn what_is_not_a_request_is_an_error() {
    for text in [
        "",
        "[]",
        "{}",
        r#"{"version":0,"command":"show_nothing"}"#,
        r#"{"version":0,"command":"show_status","more":1}"#,
        r#"{"version":-1,"command":"show_status"}"#,
        r#"{"version":1,"command":"show_status"}"#,
        r#"{"version":0,"command":{"define_instrument":{"symbol":"A"}}}"#,
        r#"{"version":0,"command":{"start_auction":{"symbol":"A","auction":"call","duration_ms":1}}}"#,
        r#"{"version":0,"command":{"set_schedule":{"symbol":"A","schedule":{"lunch_ms":1}}}}"#,
        r#"{"version":0,"command":{"show_book":{"symbol":"A"}}}"#,
        r#"{"version":0,"command":{"show_book":{"symbol":"A","levels":1,"depth":2}}}"#,
        r#"{"version":0,"command":{"set_state":{"state":"sleeping"}}}"#,
        r#"{"version":0,"command":{"show_status":null,"open_day":null}}"#,
        &format!("{}{}", "[".repeat(5000), "]".repeat(5000)),
    ] {
        assert!(parse(text).is_err(), "{text}");
    }
}

#[test]
fn answers_are_decoded_as_encoded() {
    let problem = Problem::new(ProblemCode::NotFound, "no such symbol");
    for outcome in [
        Outcome::Ok(serde_json::json!({"a": [1, 2]})),
        Outcome::Error(problem),
    ] {
        let answer = Answer {
            version: VERSION,
            id: 9,
            outcome,
            next: Some(7),
        };
        let text = serde_json::to_string(&answer).unwrap();
        assert_eq!(serde_json::from_str::<Answer>(&text).unwrap(), answer);
    }
}

#[test]
fn views_never_command() {
    assert!(Command::ShowStatus.is_view());
    assert!(Command::Reload(Reload { apply: false }).is_view());
    assert!(!Command::Reload(Reload { apply: true }).is_view());
    assert!(!Command::OpenDay.is_view());
    let symbol = || "A".to_owned();
    let reference = SetReferencePrice {
        symbol: symbol(),
        price: 0,
    };
    assert!(!Command::SetReferencePrice(reference).is_view());
    assert!(Command::ShowInstrument(ShowInstrument { symbol: symbol() }).is_view());
    assert!(Command::ShowPositions(ShowPositions::default()).is_view());
    assert!(Command::ShowStatistics(ShowStatistics::default()).is_view());
    assert!(Command::ShowFirm(ShowFirm::default()).is_view());
    assert!(Command::ShowSession(ShowSession::default()).is_view());
}

/// A refusal after the first thousand records must not vanish among those that are only counted.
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
        changes: Vec::new(),
        symbol: None,
        record: String::new(),
    };
    let whole = Commanded {
        records: (1..=3_000).map(record).collect(),
        ..Commanded::default()
    };
    let sent = serde_json::to_value(whole.bounded()).unwrap();
    let read: Commanded = serde_json::from_value(sent).unwrap();
    assert_eq!(
        (read.records.len(), read.records[0].sequence),
        (ENTRIES_MAX, 2_500)
    );
    let counts = [RecordOutcome::Applied, RecordOutcome::Refused].map(|it| read.count(it));
    assert_eq!(counts, [2_999, 1]);
}

proptest! {
    #[test]
    fn no_bytes_make_the_parser_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        let _ = Request::parse(&bytes);
    }

    /// A valid request with one wrong byte.
    #[test]
    fn nor_does_a_request_with_a_wrong_byte(at in 0usize..90, byte in any::<u8>()) {
        let mut bytes =
            br#"{"version":0,"id":3,"command":{"define_instrument":{"id":1,"symbol":"A","tick_size":1,"lot_size":1}}}"#.to_vec();
        bytes[at] = byte;
        let _ = Request::parse(&bytes);
    }
}
