//! Fuzz targets for the admin protocol: frames, requests, and the records of commands.

/// Arbitrary bytes are rejected with a message, or decode to a request that survives a round trip.
/// The state machine applies or rejects its records.
pub mod admin_request {
    use crate::bytes::Aligned;
    use lockstep_admin_api::frame::{FrameReader, REQUEST_LENGTH_MAX, write_frame};
    use lockstep_admin_api::protocol::{Command, Request};
    use lockstep_config::definition::signed;
    use lockstep_control::admin::commands::translate;
    use lockstep_core::StateMachine;
    use lockstep_record::batch::BatchKind;
    use lockstep_record::event::NullSink;
    use lockstep_record::{BatchInfo, LogIndex, Record, Sequence, Term, Timestamp};
    use lockstep_runtime::task::at_once;

    fn apply(machine: &mut StateMachine, records: &[Vec<u8>]) {
        let batch = BatchInfo {
            kind: BatchKind::Commands,
            term: Term(1),
            index: LogIndex(machine.last_index().0 + 1),
            first_sequence: Sequence(machine.last_sequence().0 + 1),
            record_count: records.len() as u32,
            timestamp: Timestamp(machine.last_timestamp().0 + 1_000_000),
            feature_set_version: 0,
        };
        let bytes = Aligned::copy(&records.concat());
        let applied = machine.apply(&batch, bytes.bytes(), &mut NullSink);
        assert_eq!(applied, Ok(()), "an operator's command stopped the venue");
        machine.check_invariants().expect("the invariants");
    }

    fn execute(machine: &mut StateMachine, command: &Command) {
        let records = match at_once(translate::records(command, machine)) {
            Ok(Some(records)) => records,
            Ok(None) => return,
            Err(problem) => return assert!(!problem.message.is_empty()),
        };
        let signed: Vec<_> =
            (1..).zip(&records).map(|(number, record)| signed(record, "anna (uid 1, pid 2): why", number)).collect();
        for record in &signed {
            let aligned = Aligned::copy(record);
            let (_, rest) = Record::parse(aligned.bytes()).expect("a record");
            assert!(rest.is_empty());
        }
        apply(machine, &signed);
    }

    /// Checks that the decoder finds all frames, however the input is fragmented.
    fn check_frames(contents: &[&[u8]], cut: usize) {
        let mut bytes = Vec::new();
        contents.iter().for_each(|content| write_frame(&mut bytes, content));
        let mut reader = FrameReader::new(REQUEST_LENGTH_MAX);
        let mut found = 0;
        for piece in bytes.chunks(cut) {
            reader.push(piece);
            while let Some(frame) = reader.next_frame().expect("no frame is too long") {
                assert_eq!(Some(&frame[..]), contents.get(found).copied());
                found += 1;
            }
        }
        assert_eq!(found, contents.len());
    }

    pub fn run(data: &[u8]) {
        let mut reader = FrameReader::new(REQUEST_LENGTH_MAX);
        reader.push(data);
        while let Ok(Some(_)) = reader.next_frame() {}
        let contents: Vec<_> = data.split(|byte| *byte == b'\n').collect();
        check_frames(&contents, 1 + data.len() % 7);
        execute_all(&contents, &[]);
        execute_all(&contents, &crate::machine::corrections_records());
    }

    /// Executes the requests in a venue that has applied the prelude and then `records`.
    fn execute_all(contents: &[&[u8]], records: &[Vec<u8>]) {
        let mut machine = StateMachine::new(crate::machine::CAPACITY);
        apply(&mut machine, &[&crate::machine::prelude_records(), records].concat());
        for content in contents {
            match Request::parse(content) {
                Ok(request) => {
                    let again = Request::parse(&request.content()).expect("a round trip");
                    assert_eq!(again, request);
                    execute(&mut machine, &request.command);
                }
                Err((_, problem)) => assert!(!problem.message.is_empty()),
            }
        }
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        let commands = [
            r#""show_status""#,
            r#"{"show_book":{"symbol":"ACME","levels":5,"bids_below":"0.07"}}"#,
            r#"{"set_state":{"symbol":"ACME","state":"pre_open"}}"#,
            r#"{"halt":{"all":true}}"#,
            r#"{"start_auction":{"symbol":"ACME","auction":"volatility","duration_ms":5,"random_end_ms":1}}"#,
            r#"{"start_auction":{"symbol":"ZINC","auction":"closing","duration_ms":5,"next_state":"closed"}}"#,
            r#"{"set_schedule":{"symbol":"ACME","schedule":{"pre_open":"00:01","trading":"00:02","random_end":"3ms"}}}"#,
            r#"{"set_reference_price":{"symbol":"ACME","price":"1.00"}}"#,
            r#"{"set_rate":{"currency":"EUR","rate":"1.08"}}"#,
            r#"{"define_instrument":{"symbol":"BTCUSD","name":"BTC-USD","price_decimals":2,"quantity_decimals":5,"lot_size":"0.001"}}"#,
            r#"{"deposit":{"firm":"ALFA","amount":"0.25","asset":"BTC","id":"3"}}"#,
            r#"{"withdraw":{"firm":2,"amount":"0.0000000001","asset":"USD","id":"3"}}"#,
            r#"{"define_firm":{"id":3,"code":"NEWF"}}"#,
            r#"{"define_session":{"id":1,"permitted_firms":[1,2],"self_trade_group":4,"self_trade_mode":"both"}}"#,
            r#"{"define_session":{"id":4,"user":"U4","firm":1,"cancel_on_disconnect":true,"order_entry":false}}"#,
            r#"{"define_instrument":{"id":4,"symbol":"NEWI","tick_size":"0.0005","lot_size":10}}"#,
            r#"{"define_instrument":{"id":1,"tick_bands":[{"from_price":"1.00","tick_size":"0.05"}],"allocation":"top-share","top_share":40}}"#,
            r#"{"define_instrument":{"id":2,"static_collar":"5%","dynamic_collar":"1%","collar_action":"auction","auction_duration":"9ms","auction_random_end":"9ms","indication_interval":"10ms"}}"#,
            r#"{"kill":{"session":1}}"#,
            r#"{"disable":{"venue":true}}"#,
            r#"{"disable":{"venue":true,"duration_ms":30000}}"#,
            r#"{"mass_cancel":{"session":1,"firm":1,"symbol":"ACME","side":"B","group_id":3}}"#,
            r#"{"mass_cancel":{"all":true}}"#,
            r#"{"cancel_order":{"session":1,"user_ref":1,"reference":1}}"#,
            r#"{"break_trade":{"match_number":1,"reason":"E"}}"#,
            r#"{"set_limits":{"firm":1,"order_quantity_max":5,"gross_max":100}}"#,
            r#"{"set_throttle":{"session":1,"messages_max":5,"window_ns":1000}}"#,
            r#"{"set_protection":{"session":1,"group_id":2,"window_ns":1000,"executions_max":1}}"#,
            r#"{"reset_protection":{"session":1,"group_id":2}}"#,
            r#"{"set_position":{"firm":1,"symbol":"ACME","position":-5}}"#,
            r#"{"retire_instrument":{"symbol":"ACME"}}"#,
            r#"{"settle_instrument":{"symbol":"ACME","price":"-5.25"}}"#,
            r#"{"define_instrument":{"symbol":"WINS","expires_at":"2027-03-19T16:00:00Z"}}"#,
            r#"{"set_grace":{"grace_ns":5}}"#,
            r#"{"deposit":{"firm":1,"amount":"25000.50","asset":"USD","id":"900"}}"#,
            r#"{"withdraw":{"firm":"fee-account","amount":"0.25","asset":"USD","id":901}}"#,
            r#"{"cancel_transfer":{"firm":"ALFA","id":"2"}}"#,
            r#"{"set_rule_fields":{"name":"credit","rule":2,"firm":"ALFA","values":[{"name":"limit","value":"2.5"}]}}"#,
            r#"{"book_difference":{"firm":"ALFA","amount":"-5","asset":"USD","id":"2"}}"#,
            r#"{"define_session":{"id":3,"broker":true}}"#,
            r#"{"define_session":{"id":3,"password_argon2id":"$argon2id$v=19$m=64,t=1,p=1,keyid=TEthYmNkZWY$c29tZXNhbHQ$aGFzaGhhc2hoYXNo"}}"#,
            r#"{"define_session":{"id":3,"password_argon2id":"revoked"}}"#,
            r#"{"define_instrument":{"id":1,"static_collar":"5%","collar_action":"reprice","initial_reference_price":"1.00","reference_notional_min":"5","reference_drift_max":"20%"}}"#,
            r#"{"set_capacity":{"assets_max":257}}"#,
            r#"{"set_capacity":{"sessions_max":70000}}"#,
            r#"{"activate_feature":{"name":"quantity_max","value":"50"}}"#,
            r#"{"revert_feature":{"name":"quantity_max"}}"#,
            r#"{"apply_definition":{"file":"f","text":"[[firm]]\ncode = \"A\"","revision":3}}"#,
            r#"{"upload_definition":{"sha256":"00","offset":0,"text":"[day]"}}"#,
        ];
        let request = |command: &&str| format!(r#"{{"version":0,"id":1,"command":{command}}}"#);
        let lines: Vec<String> = commands.iter().map(request).collect();
        for line in &lines {
            // The fuzzer would rarely turn an invalid seed into a valid request.
            assert!(Request::parse(line.as_bytes()).is_ok(), "invalid seed: {line}");
        }
        let mut seeds: Vec<Vec<u8>> = lines.iter().map(|line| line.clone().into()).collect();
        seeds.push(lines.join("\n").into());
        seeds
    }
}
