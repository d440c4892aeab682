//! The fuzz targets for what the clients of `lockstep fix` send.

/// The result does not depend on fragmentation, and an incomplete message never exceeds the limit.
pub mod fix_frame {
    use lockstep_fix::message::{Frame, MESSAGE_LENGTH_MAX};
    use lockstep_fix::testing::{encode, encode_from};

    /// The messages, if the bytes arrive in pieces. An empty one stands for an excessive length.
    fn messages(data: &[u8], piece: usize) -> Vec<Vec<u8>> {
        let mut all = Vec::new();
        let mut start = 0;
        for end in (1..=data.len().div_ceil(piece)).map(|count| data.len().min(count * piece)) {
            loop {
                start += match Frame::split(&data[start..end]) {
                    Frame::Incomplete => break,
                    Frame::TooLong => return [all, vec![Vec::new()]].concat(),
                    Frame::Garbled(length) => length,
                    Frame::Message(message) => {
                        assert_eq!(message.get(35), Some(message.msg_type()));
                        all.push(message.frame().to_vec());
                        message.frame().len()
                    }
                };
            }
            assert!(end - start < MESSAGE_LENGTH_MAX);
        }
        all
    }

    pub fn run(data: &[u8]) {
        assert_eq!(messages(data, 1), messages(data, data.len().max(1)));
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        let logon = encode_from("USER", 1, 0, "35=A|98=0|108=30|554=secret");
        vec![[&logon[..30], &logon].concat(), encode("35=D|34=2|354=3|355=a|b"), b"8=FIX.4.4\x019=99999\x01".to_vec()]
    }
}

/// Each line is a time step and a message body, which gets a valid frame. The output is valid FIX without a gap in its
/// numbers, and requests reach the application in order.
pub mod fix_session {
    use lockstep_fix::message::{Message, Reject};
    use lockstep_fix::session::{Application, Logon, Sender, Session, SessionState, Settings};
    use lockstep_fix::testing::{COMP_ID, Harness, Received, decode, encode_from, frame, settings};
    use lockstep_fix::time::{Now, SECOND_NS};
    use lockstep_fix::values::msg_type;

    struct Echo {
        is_ready: bool,
        last: u64,
    }

    impl Application for Echo {
        fn is_ready(&self) -> bool {
            self.is_ready
        }

        fn handle_message(&mut self, message: &Message, client: &mut Sender, now: Now) -> Result<(), Reject> {
            assert!(self.is_ready && message.seq_num() > self.last);
            self.last = message.seq_num();
            let id = message.required(11)?;
            client.send_application(msg_type::EXECUTION_REPORT, now, |fields| _ = fields.bytes(11, id));
            Ok(())
        }
    }

    pub fn run(data: &[u8]) {
        let mut now = Harness::default().now;
        let logon = encode_from("U", 1, now.unix_ns, "35=A|98=0|108=30");
        let logon = Logon::parse(&decode(&logon), COMP_ID.as_bytes(), now).expect("a valid Logon");
        let settings = Settings { resend_buffer_bytes: 300, ..settings() };
        let mut session = Session::accept(SessionState::default(), &logon, &settings, now);
        let mut echo = Echo { is_ready: true, last: 0 };
        let mut sent = 0;
        for (step, body) in data.split(|byte| *byte == b'\n').filter_map(<[u8]>::split_first) {
            now.monotonic_ns += u64::from(step % 16) * SECOND_NS;
            echo.is_ready = step & 0x80 == 0;
            session.handle_bytes(&frame(body), &mut echo, now);
            session.poll_timers(now);
            for message in Received::all(&session.sender.take_unwritten(now)) {
                if message.get(141).is_some() {
                    sent = 0;
                    echo.last = 0;
                }
                if message.get(43).is_some() {
                    assert!(message.seq_num() <= sent, "{message}");
                } else {
                    sent += 1;
                    assert_eq!(message.seq_num(), sent, "{message}");
                }
            }
        }
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        let header = format!("49=U|52=20260105-12:00:00|56={COMP_ID}");
        [
            "135=D|34=2|H|11=a|\n135=1|34=3|H|112=x|\n135=2|34=4|H|7=1|16=0|\n135=5|34=5|H|",
            "135=D|34=4|H|11=a|\n135=4|34=2|H|43=Y|123=Y|36=4|\n135=4|34=0|H|36=9|\n135=D|34=9|H|115=b|",
            "?35=D|34=2|H|43=Y|122=20260105-11:00:00|11=a|\n?35=A|34=1|H|98=0|108=1|141=Y|\n?\n?",
        ]
        .map(|script| script.replace("|H|", &format!("|{header}|")).replace('|', "\x01").into_bytes())
        .into()
    }
}
