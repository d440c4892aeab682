use super::*;
use crate::testing::{Harness, Received, decode, encode, encode_from, settings};
use crate::time::format_timestamp;
use proptest::prelude::*;
use std::assert_matches;

const LOGON: &str = "35=A|98=0|108=30";

/// Answers each request with a report of its ClOrdID.
#[derive(Default)]
struct Echo {
    is_holding: bool,
    has_unanswered: bool,
    handled: Vec<u64>,
}

impl Application for Echo {
    fn is_ready(&self) -> bool {
        !self.is_holding
    }

    fn has_unanswered(&self) -> bool {
        self.has_unanswered
    }

    fn handle_message(&mut self, message: &Message, client: &mut Sender, now: Now) -> Result<(), Reject> {
        let id = message.required(11)?;
        self.handled.push(message.seq_num());
        client.send_application(b"8", now, |fields| _ = fields.bytes(11, id));
        Ok(())
    }
}

struct Rig {
    session: Session,
    echo: Echo,
    unread: Vec<u8>,
    now: Now,
}

impl Rig {
    /// Both sides have sent a Logon with number 1.
    fn new() -> Self {
        let mut this = Self::accept(SessionState::default(), 1, LOGON, Harness::default().now);
        assert_eq!(this.output(), ["1: 35=A|98=0|108=30"]);
        this
    }

    fn accept(state: SessionState, seq_num: u64, logon: &str, now: Now) -> Self {
        let logon = Logon::parse(&decode(&encode_from("USER", seq_num, now.unix_ns, logon)), b"LOCKSTEP", now).unwrap();
        let session = Session::accept(state, &logon, &settings(), now);
        Self { session, echo: Echo::default(), unread: Vec::new(), now }
    }

    fn reconnect(self, seq_num: u64, logon: &str) -> Self {
        Self::accept(self.session.state(), seq_num, logon, self.now)
    }

    fn time(&self) -> String {
        format_timestamp(self.now.unix_ns).escape_ascii().to_string()
    }

    /// `DUP` stands for the header fields of a resent message.
    fn message(&self, seq_num: u64, fields: &str) -> Vec<u8> {
        encode_from("USER", seq_num, self.now.unix_ns, &fields.replace("DUP", &format!("43=Y|122={}", self.time())))
    }

    fn handle(&mut self, bytes: &[u8]) {
        self.unread.extend_from_slice(bytes);
        let consumed = self.session.handle_bytes(&self.unread, &mut self.echo, self.now);
        self.unread.drain(..consumed);
    }

    fn send_bytes(&mut self, bytes: &[u8]) -> Vec<String> {
        self.handle(bytes);
        self.output()
    }

    fn send(&mut self, seq_num: u64, fields: &str) -> Vec<String> {
        self.send_bytes(&self.message(seq_num, fields))
    }

    fn wait(&mut self, seconds: u64) -> Vec<String> {
        self.now.unix_ns += seconds * SECOND_NS;
        self.now.monotonic_ns += seconds * SECOND_NS;
        self.handle(&[]);
        self.session.poll_timers(self.now);
        self.output()
    }

    fn output(&mut self) -> Vec<String> {
        let messages = Received::all(&self.session.sender.take_unwritten(self.now));
        messages.iter().map(|message| format!("{}: {message}", message.seq_num())).collect()
    }

    fn has_ended(&self) -> bool {
        self.session.sender.ending().is_some()
    }
}

const NOTHING: [&str; 0] = [];

#[test]
fn invalid_logons_are_refused_with_the_reason() {
    let now = Harness::default().now;
    let parse = |bytes: Vec<u8>| Logon::parse(&decode(&bytes), b"LOCKSTEP", now).unwrap_err();
    for (seq_num, fields, error) in [
        (1, "35=0", LogonError::Misdirected),
        (1, "35=A|98=0|108=0", LogonError::Heartbeat(0)),
        (1, "35=A|98=0|108=301", LogonError::Heartbeat(301)),
        (1, "35=A|98=0", Reject::missing(108).into()),
        (1, "35=A|98=0|108=30|789=0", Reject::format(789).into()),
        (1, "35=A|98=1|108=30", Reject::value(98).into()),
        (0, LOGON, Reject::value(34).into()),
        (2, "35=A|98=0|108=30|141=Y", Reject::value(34).into()),
    ] {
        assert_eq!(parse(encode_from("USER", seq_num, now.unix_ns, fields)), error, "{fields}");
    }
    assert_eq!(parse(encode_from("USER", 1, now.unix_ns - 121 * SECOND_NS, LOGON)), LogonError::SendingTime);
    assert_eq!(parse(encode("35=A|34=1|49=USER|56=OTHER|98=0|108=30")), LogonError::Misdirected);
}

#[test]
fn logon_continues_resets_or_is_refused_by_its_number() {
    let mut rig = Rig::accept(SessionState::default(), 7, LOGON, Harness::default().now);
    assert!(rig.output()[0].contains("ResetSeqNumFlag") && rig.has_ended());
    let mut rig = rig.reconnect(1, LOGON);
    assert_eq!(rig.send(2, "35=5"), ["1: 35=A|98=0|108=30", "2: 35=5"]);

    let mut rig = rig.reconnect(1, LOGON);
    assert!(rig.output()[0].starts_with("3: 35=5|58=MsgSeqNum too low, expecting 3 but received 1; to restart"));
    let mut rig = rig.reconnect(5, LOGON);
    assert_eq!(rig.output(), ["4: 35=A|98=0|108=30", "5: 35=2|7=3|16=0"]);
    assert_eq!(rig.send(3, "35=4|DUP|123=Y|36=5"), NOTHING);
    assert_eq!(rig.send(6, "35=D|11=a"), ["6: 35=8|11=a"]);

    let mut rig = rig.reconnect(1, "35=A|98=0|108=30|141=Y");
    assert_eq!(rig.output(), ["1: 35=A|98=0|108=30|141=Y"]);
    rig.send(2, "35=D|11=b");
    assert_eq!(rig.send(1, "35=A|98=0|108=5|141=Y"), ["1: 35=A|98=0|108=5|141=Y"], "also within a connection");
    rig.now.unix_ns += 86_400 * SECOND_NS;
    assert_eq!(rig.reconnect(1, LOGON).output(), ["1: 35=A|98=0|108=30"], "a daily schedule needs no flag");
}

/// Regression: QuickFIX resets at midnight, loses its first Logon, and was then refused for as long as yesterday's
/// numbers lasted.
#[test]
fn logon_that_asks_for_a_protection_is_refused() {
    let now = Harness::default().now;
    for tag in [8013, 8674, 2964, 7928, 8001] {
        let logon = encode_from("USER", 1, now.unix_ns, &format!("{LOGON}|{tag}=Y"));
        let error = Logon::parse(&decode(&logon), b"LOCKSTEP", now).unwrap_err();
        assert!(error.to_string().starts_with(&format!("tag {tag} is not supported")), "{error}");
    }
}

/// Regression: a client that sends tag 789 waited for ever for the reports that it had missed.
#[test]
fn logon_with_the_next_expected_number_gets_what_it_has_missed() {
    let with_report = || {
        let mut rig = Rig::new();
        assert_eq!(rig.send(2, "35=D|11=a"), ["2: 35=8|11=a"]);
        rig
    };
    let logon = "3: 35=A|98=0|108=30";
    let mut behind = with_report().reconnect(3, &format!("{LOGON}|789=2"));
    assert_eq!(behind.wait(0), [logon, "2: 35=8|43=Y|11=a", "3: 35=4|43=Y|36=4|123=Y"]);
    assert_eq!(with_report().reconnect(3, &format!("{LOGON}|789=3")).wait(0), [logon]);
    let mut ahead = with_report().reconnect(3, &format!("{LOGON}|789=4"));
    assert!(ahead.wait(0)[0].contains("NextExpectedMsgSeqNum (789) is 4") && ahead.has_ended());
}

#[test]
fn daily_reset_may_begin_above_1() {
    let mut rig = Rig::new();
    rig.send(2, "35=4|36=2880");
    rig.now.unix_ns += 86_400 * SECOND_NS;
    let mut rig = rig.reconnect(2, LOGON);
    assert_eq!(rig.output(), ["1: 35=A|98=0|108=30", "2: 35=2|7=1|16=0"]);
    rig.send(1, "35=4|DUP|123=Y|36=3");
    assert_eq!(rig.send(3, "35=D|11=a"), ["3: 35=8|11=a"]);
}

/// A fill that was in flight when a connection ended was lost if the next Logon reset the numbers.
#[test]
fn reset_repeats_the_fills_that_the_client_may_not_have() {
    const RESET: &str = "35=A|98=0|108=30|141=Y";
    let fill = |rig: &mut Rig, id| {
        rig.session.sender.send_application(b"8", rig.now, |fields| _ = fields.bytes(17, id).char(150, b'F'));
        rig.output();
        rig.wait(0);
    };
    for (seconds, last, repeated) in
        [(1, "35=5", "b"), (1, "35=5|58=timeout", "ab"), (89, "35=0", "ab"), (90, "35=0", "b")]
    {
        let mut rig = Rig::new();
        fill(&mut rig, "a");
        rig.send(2, "35=D|11=x");
        rig.wait(seconds);
        fill(&mut rig, "b");
        rig.send(3, last);
        let expected = (2..).zip(repeated.chars()).map(|(seq_num, id)| format!("{seq_num}: 35=8|97=Y|17={id}|150=F"));
        assert_eq!(rig.reconnect(1, RESET).reconnect(1, RESET).output()[1..], Vec::from_iter(expected));
    }
    let mut rig = Rig::new();
    (2..1200).for_each(|seq_num| _ = rig.send(seq_num, &format!("35=D|11={}", "x".repeat(1000))));
    assert!(rig.reconnect(1, RESET).output()[1].contains("left the resend buffer"));
}

/// Regression: the client skipped the fill's number, and never asked for it.
#[test]
fn setting_the_outbound_number_repeats_unconfirmed_fills() {
    let mut rig = Rig::new();
    rig.session.sender.send_application(b"8", rig.now, |fields| _ = fields.bytes(17, "a").char(150, b'F'));
    let mut state = rig.session.state();
    state.set_numbers(None, Some(9), rig.now);
    assert_eq!(Rig::accept(state, 2, LOGON, rig.now).output()[1..], ["10: 35=8|97=Y|17=a|150=F"]);
}

/// Regression: the response was not read, so each restart of the translator left a gap.
#[test]
fn response_to_our_logout_consumes_its_number() {
    let mut rig = Rig::new();
    rig.session.sender.log_out("stopping", rig.now);
    assert!(rig.session.awaits_logout());
    rig.session.handle_last_bytes(&[rig.message(2, "35=0"), rig.message(3, "35=5")].concat(), rig.now);
    assert!(!rig.session.awaits_logout());
    assert_eq!(rig.reconnect(4, LOGON).output(), ["3: 35=A|98=0|108=30"]);
}

#[test]
fn gap_is_requested_once_and_early_messages_wait_for_it() {
    let mut rig = Rig::new();
    assert_eq!(rig.send(4, "35=D|11=c"), ["2: 35=2|7=2|16=0"]);
    assert_eq!(rig.send(5, "35=1|112=x"), NOTHING);
    assert_eq!(rig.send(2, "35=D|DUP|11=a"), ["3: 35=8|11=a"]);
    assert_eq!(rig.send(3, "35=4|DUP|123=Y|36=4"), ["4: 35=8|11=c", "5: 35=0|112=x"]);
    assert_eq!(rig.send(4, "35=D|DUP|11=c"), NOTHING);
    assert_eq!(rig.send(4, "35=D|11=c"), ["6: 35=5|58=MsgSeqNum too low, expecting 6 but received 4"]);
    assert_eq!(rig.echo.handled, [2, 4]);
}

#[test]
fn stalled_resend_is_requested_again() {
    let mut rig = Rig::new();
    assert_eq!(rig.send(3, "35=0"), ["2: 35=2|7=2|16=0"]);
    rig.wait(30);
    assert_eq!(rig.send(4, "35=0"), ["4: 35=2|7=2|16=0"]);
}

#[test]
fn resend_repeats_reports_and_rejects_and_fills_the_rest() {
    let mut rig = Rig::new();
    rig.send(2, "35=1|112=x");
    rig.send(3, "35=D|11=\u{e4}");
    rig.send(4, "35=D");
    let first_time = rig.time();
    rig.wait(1);
    let mut rig = rig.reconnect(5, LOGON);
    rig.output();
    let all = [
        "1: 35=4|43=Y|36=3|123=Y",
        "3: 35=8|43=Y|11=\u{e4}",
        "4: 35=3|43=Y|45=4|58=Required tag missing|371=11|372=D|373=1",
        "5: 35=4|43=Y|36=6|123=Y",
    ];
    assert_eq!(rig.send(6, "35=2|7=1|16=0"), all);
    assert_eq!(rig.send(7, "35=2|7=1|16=1"), ["1: 35=4|43=Y|36=2|123=Y"]);
    rig.handle(&rig.message(8, "35=2|7=3|16=3"));
    let times = format!("52={}|122={first_time}", rig.time());
    Received::all(&rig.session.sender.take_unwritten(rig.now))[0].assert_has(&times);
    // With a gap on each side, waiting for ours first would block both.
    assert_eq!(rig.send(10, "35=2|7=3|16=3"), ["6: 35=2|7=9|16=0", all[1]]);
    assert!(rig.send(9, "35=2|7=99|16=0")[0].ends_with("371=7|372=2|373=5"));
    assert_eq!(rig.send(11, "35=D|11=b"), ["8: 35=8|11=b"]);
}

#[test]
fn long_resend_is_paced_and_an_evicted_report_is_never_gap_filled() {
    let mut rig = Rig::new();
    let order = format!("35=D|11={}", "x".repeat(1000));
    for seq_num in 2..=1201 {
        rig.send(seq_num, &order);
    }
    let mut output = rig.send(1202, "35=2|7=702|16=0");
    assert!(output.len() < 100 && rig.session.sender.is_congested());
    rig.handle(&rig.message(1203, "35=D|11=last"));
    while output.len() < 501 {
        output.extend(rig.send_bytes(&[]));
    }
    assert!((702..).zip(&output).all(|(seq_num, message)| message.starts_with(&format!("{seq_num}: 35=8"))));
    assert_eq!(output[500], "1202: 35=8|11=last");

    let output = rig.send(1204, "35=2|7=2|16=0");
    assert_matches!(&output[..], [logout] if logout.contains("35=5|58=cannot resend message 2:"), "{output:?}");
}

#[test]
fn sequence_reset_only_raises_the_number() {
    let mut rig = Rig::new();
    assert_eq!(rig.send(0, "35=4|36=25"), NOTHING);
    for lower_or_huge in ["24", "18446744073709551615"] {
        assert!(rig.send(0, &format!("35=4|36={lower_or_huge}"))[0].ends_with("371=36|372=4|373=5"));
    }
    assert_eq!(rig.send(25, "35=1|112=x"), ["4: 35=0|112=x"]);
}

#[test]
fn malformed_message_is_rejected_and_consumes_its_number() {
    for (fields, reject) in [
        ("35=D|11=", "371=11|372=D|373=4"),
        ("35=D|11=a|44=1|44=2", "371=44|372=D|373=13"),
        ("35=D|11=a|43=N", "371=43|372=D|373=14"),
        ("35=D|43=Y|11=a", "371=122|372=D|373=1"),
        ("35=*", "372=*|373=11"),
        ("35=1", "371=112|372=1|373=1"),
        (LOGON, "371=35|372=A|373=11"),
    ] {
        let mut rig = Rig::new();
        let output = rig.send(2, fields);
        assert!(output[0].starts_with("2: 35=3|45=2|") && output[0].ends_with(reject), "{fields}: {output:?}");
        let with_group_and_data = "35=D|11=a|453=2|448=p|448=q|354=6|355=a|11=b";
        assert_eq!(rig.send(3, with_group_and_data), ["3: 35=8|11=a"]);
    }
    assert!(Rig::new().send(2, "35=D|115=hub")[0].starts_with("2: 35=3|128=hub|45=2"));
}

#[test]
fn wrong_origin_time_or_length_ends_the_connection() {
    let now_ns = Harness::default().now.unix_ns;
    for (message, text) in [
        (encode_from("OTHER", 2, now_ns, "35=D|11=a"), "CompID problem"),
        (encode_from("USER", 2, now_ns + 121 * SECOND_NS, "35=D|11=a"), "SendingTime accuracy"),
        (encode_from("USER", 2, now_ns, "35=D|43=Y|122=20300101-00:00:00|11=a"), "SendingTime accuracy"),
        (encode_from("USER", u64::MAX, now_ns, "35=D|11=a"), "MsgSeqNum (34)"),
        (b"8=FIX.4.4\x019=4097\x01".to_vec(), "limit of 4096"),
    ] {
        let mut rig = Rig::new();
        let logout = rig.send_bytes(&message).pop().unwrap();
        assert!(logout.contains("35=5") && logout.contains(text), "{logout}");
        assert!(rig.has_ended() && rig.echo.handled.is_empty());
    }
}

#[test]
fn garbled_message_is_skipped_without_losing_the_next() {
    let good = String::from_utf8(Rig::new().message(2, "35=D|11=a")).unwrap();
    for garbled in
        [good.replace("11=a", "11=b"), good.replace("11=a", "11=abc"), good.replace("\x0111=a", ""), "8=FIX".to_owned()]
    {
        let mut rig = Rig::new();
        assert_eq!(rig.send_bytes(format!("{garbled}{good}").as_bytes()), ["2: 35=8|11=a"], "{garbled}");
    }
}

/// If it counted as garbled, the message would be resent and skipped for ever.
#[test]
fn invalid_tag_is_rejected() {
    for field in ["0=a", "-1=a", "x"] {
        let output = Rig::new().send(2, &format!("35=D|11=a|{field}"));
        assert_eq!(output, ["2: 35=3|45=2|58=Invalid tag number|372=D|373=0"]);
    }
}

#[test]
fn silence_causes_a_heartbeat_then_a_test_request_then_the_end() {
    let mut rig = Rig::new();
    assert_eq!(rig.wait(29), NOTHING);
    assert_eq!(rig.wait(1), ["2: 35=0"]);
    assert_eq!(rig.wait(6), ["3: 35=1|112=TEST"]);
    rig.send(2, "35=0|112=TEST");
    assert_eq!(rig.wait(36), ["4: 35=1|112=TEST"]);
    rig.wait(35);
    assert!(!rig.has_ended());
    rig.wait(1);
    assert!(rig.has_ended());
}

#[test]
fn held_request_keeps_its_number_and_the_client_does_not_time_out() {
    let mut rig = Rig::new();
    rig.echo.is_holding = true;
    assert_eq!(rig.send(2, "35=1|112=x"), ["2: 35=0|112=x"]);
    assert_eq!(rig.send(3, "35=D|11=a"), NOTHING);
    assert_eq!([rig.wait(40), rig.wait(40)].concat(), ["3: 35=0", "4: 35=0"]);
    assert_eq!(rig.reconnect(4, LOGON).output()[1], "6: 35=2|7=3|16=0");
}

#[test]
fn report_after_the_logout_is_kept_for_the_next_connection() {
    let mut rig = Rig::new();
    rig.session.sender.log_out("a\x01b", rig.now);
    rig.session.sender.send_application(b"8", rig.now, |_| {});
    assert_eq!(rig.output(), ["2: 35=5|58=a?b"]);
    assert_eq!(rig.reconnect(2, LOGON).send(3, "35=2|7=3|16=3"), ["4: 35=A|98=0|108=30", "3: 35=8|43=Y"]);
}

/// A Logout was confirmed at once, so the requests just before it stayed unanswered, and some never reached the venue.
#[test]
fn logout_waits_for_the_answers_to_earlier_requests_but_not_for_ever() {
    let [mut answered, mut stuck] = [Rig::new(), Rig::new()];
    for rig in [&mut answered, &mut stuck] {
        rig.echo.has_unanswered = true;
        assert_eq!([rig.send(2, "35=5"), rig.wait(9)].concat(), NOTHING);
    }
    answered.echo.has_unanswered = false;
    assert_eq!(answered.wait(0), ["2: 35=5"]);
    assert!(stuck.wait(1)[0].starts_with("2: 35=5|58=some requests are unanswered") && stuck.has_ended());
}

/// After a crash, an order that was resent under a new number was executed again.
#[test]
fn duplicate_from_before_a_reset_may_have_been_handled() {
    let mut rig = Rig::new();
    rig.wait(1);
    let order = rig.message(2, "35=D|DUP|11=a");
    assert!(!rig.session.sender.may_be_repeated(&decode(&order)));
    rig.wait(1);
    let rig = rig.reconnect(1, "35=A|98=0|108=30|141=Y").reconnect(2, LOGON);
    assert!(rig.session.sender.may_be_repeated(&decode(&order)));
}

proptest! {
    /// The client's messages are lost, garbled or split at random. It answers ResendRequests, as an engine does.
    #[test]
    fn every_request_is_handled_once_and_in_order(faults in prop::collection::vec((0..8_u8, 1..200_usize), 1..150)) {
        let mut rig = Rig::new();
        let last = faults.len() as u64 + 1;
        let mut output = Vec::new();
        for (seq_num, (fault, at)) in (2..).zip(faults) {
            let mut bytes = rig.message(seq_num, "35=D|11=a");
            let index = at % bytes.len();
            match fault {
                0 => bytes.clear(),
                1 => bytes[index] ^= 0x80,
                2 => bytes.truncate(index),
                _ => {}
            }
            rig.echo.is_holding = fault == 3;
            output.extend(bytes.chunks(at).flat_map(|piece| rig.send_bytes(piece)));
        }
        rig.echo.is_holding = false;
        output.extend(rig.send(last + 1, "35=0"));
        if let Some((_, range)) = output.iter().find_map(|message| message.split_once("35=2|7=")) {
            for seq_num in range.strip_suffix("|16=0").unwrap().parse().unwrap()..=last {
                rig.send(seq_num, "35=D|DUP|11=a");
            }
        }
        prop_assert!(!rig.has_ended());
        prop_assert_eq!(rig.echo.handled, Vec::from_iter(2..=last));
    }
}
