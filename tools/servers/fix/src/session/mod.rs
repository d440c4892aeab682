//! The acceptor's side of a FIX 4.4 session, without I/O. docs/reference/fix-session.md has the rules.
//!
//! **Invariant:** the application gets each inbound sequence number at most once, and in order. A message that it is
//! not ready for stays unconsumed, so the client resends it if the connection ends first.

mod logon;
mod resend;
mod sender;
mod state;
#[cfg(test)]
mod tests;
mod validate;

pub use logon::{Logon, LogonError};
pub use sender::{Counts, ROUTING_TAGS, Sender};
pub use state::{Numbers, SessionState};

use crate::integer::parse_uint;
use crate::message::{BODY_LENGTH_MAX, Frame, Message, Reject, RejectReason, tag};
use crate::time::{Now, SECOND_NS};
use crate::values::{boolean, encrypt_method, end_seq_no, msg_type};

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const BEGIN_STRING: &[u8] = b"FIX.4.4";
/// Limits the messages that wait behind a sequence gap. Further ones are dropped: the ResendRequest covers them too.
const EARLY_MESSAGES_MAX: usize = 64;
/// Far above any real number, and low enough that counting on cannot overflow.
pub const SEQ_NUM_MAX: u64 = i64::MAX as u64;
/// How long the confirmation of a Logout waits for the answers to earlier requests.
const LOGOUT_TIMEOUT_NS: u64 = 10 * SECOND_NS;

/// A client that has received nothing for this many heartbeat intervals disconnects. So any message from it confirms
/// what was written before that.
const CONFIRM_HEARTBEATS: u64 = 3;
/// A Logout without a Text confirms what was written this long before it. A client may close without reading the rest.
const CONFIRM_LOGOUT_NS: u64 = SECOND_NS;

/// The consumer of application messages.
pub trait Application {
    fn is_ready(&self) -> bool;

    /// Whether the application is sending old reports, for which new requests must not wait.
    fn is_replaying(&self) -> bool {
        false
    }

    /// Whether the answer to a request is still to come.
    fn has_unanswered(&self) -> bool {
        false
    }

    fn handle_message(&mut self, message: &Message, client: &mut Sender, now: Now) -> Result<(), Reject>;
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Settings {
    /// The venue's CompID.
    pub comp_id: String,
    pub resend_buffer_bytes: usize,
    /// For the application: an order that has waited for longer is rejected.
    pub stale_after_ns: u64,
    /// For the application: the partition that the translator serves.
    pub partition: u8,
}

/// An outstanding ResendRequest.
#[derive(Clone, Copy, Debug)]
struct Gap {
    /// The highest number that has arrived.
    last: u64,
    /// The time of the request, or of the latest message that answered it.
    progress_ns: u64,
}

/// Whether a message was consumed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Consumed,
    Held,
}

/// One connection of a session, from its Logon on.
#[derive(Debug)]
pub struct Session {
    pub sender: Sender,
    first_day: Option<u64>,
    next_inbound: u64,
    /// Messages above `next_inbound`. An empty one has been handled, and only its number remains to be consumed.
    early: BTreeMap<u64, Vec<u8>>,
    gap: Option<Gap>,
    heartbeat_ns: u64,
    received_ns: u64,
    /// When the unanswered TestRequest was sent.
    test_request_ns: Option<u64>,
    /// When the client's unconfirmed Logout arrived.
    logout_ns: Option<u64>,
    /// The numbers that were last written to the journal.
    recorded: Numbers,
}

impl Session {
    /// Answers the Logon of an authenticated client, with a Logout if [`SessionState::check`] fails.
    pub fn accept(state: SessionState, logon: &Logon, settings: &Settings, now: Now) -> Self {
        let verdict = state.check(logon);
        let restarts = state.restarts(logon);
        let mut this = Self::new(state, &logon.sender_comp_id, settings);
        this.received_ns = now.monotonic_ns;
        match verdict {
            Ok(()) => this.log_on(logon, restarts, now),
            Err(error) => this.sender.log_out(&error.to_string(), now),
        }
        this
    }

    fn new(state: SessionState, client: &[u8], settings: &Settings) -> Self {
        Self {
            sender: Sender::new(settings, client, state.sent),
            first_day: state.first_day,
            next_inbound: state.next_inbound,
            early: BTreeMap::new(),
            gap: None,
            heartbeat_ns: 0,
            received_ns: 0,
            test_request_ns: None,
            logout_ns: None,
            recorded: Numbers::default(),
        }
    }

    /// Whether messages wait behind a sequence gap.
    pub fn has_gap(&self) -> bool {
        !self.early.is_empty()
    }

    /// Makes a live client send something.
    pub fn send_test_request(&mut self, now: Now) {
        // Nothing may be sent in the middle of a resend.
        if self.sender.ending().is_none() && !self.sender.is_congested() {
            self.sender.send_admin(msg_type::TEST_REQUEST, now, |fields| _ = fields.bytes(tag::TEST_REQ_ID, "TEST"));
        }
    }

    /// Whether the response to our Logout is still to come.
    pub fn awaits_logout(&self) -> bool {
        self.sender.awaits_logout
    }

    /// Takes the place of [`Self::handle_bytes`] after our Logout. It consumes the numbers of Heartbeats and of the
    /// response, so that the next Logon has no gap. Anything else is requested again then.
    pub fn handle_last_bytes(&mut self, bytes: &[u8], now: Now) -> usize {
        let mut consumed = 0;
        while self.sender.awaits_logout {
            consumed += match Frame::split(&bytes[consumed..]) {
                Frame::Incomplete => break,
                Frame::TooLong => bytes.len() - consumed,
                Frame::Garbled(length) => length,
                Frame::Message(message) => {
                    if matches!(message.msg_type(), msg_type::HEARTBEAT | msg_type::LOGOUT) && self.first_day.is_some()
                    {
                        self.consume_if_next(message.seq_num(), now);
                    }
                    self.sender.awaits_logout = message.msg_type() != msg_type::LOGOUT;
                    message.frame().len()
                }
            };
        }
        consumed
    }

    /// Handles messages from the front of `bytes`, and returns how many bytes it has consumed. Call it also without new
    /// bytes when the application may have become ready, or congestion has ended.
    pub fn handle_bytes(&mut self, bytes: &[u8], application: &mut impl Application, now: Now) -> usize {
        let mut consumed = 0;
        while self.sender.ending().is_none() {
            let step = if self.sender.holds_input(application.is_replaying()) {
                Step::Held
            } else if let Some(step) = self.handle_early(application, now) {
                step
            } else if self.confirm_logout(application, now) {
                break;
            } else {
                let (step, length) = match Frame::split(&bytes[consumed..]) {
                    Frame::Incomplete => break,
                    Frame::TooLong => {
                        self.sender.log_out(&format!("BodyLength (9) exceeds the limit of {BODY_LENGTH_MAX}"), now);
                        break;
                    }
                    Frame::Garbled(length) => {
                        self.sender.counts.garbled_bytes += length as u64;
                        consumed += length;
                        continue;
                    }
                    Frame::Message(message) => (self.handle_message(&message, application, now), message.frame().len()),
                };
                if step == Step::Consumed {
                    self.sender.counts.received += 1;
                    consumed += length;
                }
                step
            };
            // While input is held, the client's heartbeats are held too, so it must not time out.
            self.received_ns = now.monotonic_ns;
            self.test_request_ns = None;
            if step == Step::Held {
                break;
            }
        }
        consumed
    }

    /// Sends a Heartbeat or a TestRequest if one is due, and ends the connection of a client that does not answer.
    pub fn poll_timers(&mut self, now: Now) {
        self.sender.note_written(now);
        let timeout_ns = self.heartbeat_ns + self.heartbeat_ns / 5;
        let since = |ns: u64| now.monotonic_ns.saturating_sub(ns);
        if let Some(sent_ns) = self.test_request_ns {
            if since(sent_ns) >= timeout_ns {
                self.sender.end("no answer to a TestRequest");
            }
        } else if self.sender.ending().is_some() || self.sender.is_congested() {
            // Nothing may be sent in the middle of a resend.
        } else if since(self.received_ns) >= timeout_ns {
            self.test_request_ns = Some(now.monotonic_ns);
            self.send_test_request(now);
        } else if since(self.sender.sent_ns()) >= self.heartbeat_ns {
            self.sender.send_admin(msg_type::HEARTBEAT, now, |_| {});
        }
    }

    /// Returns whether the client has logged out, and the time to confirm that has come.
    fn confirm_logout(&mut self, application: &impl Application, now: Now) -> bool {
        let text = match self.logout_ns {
            Some(_) if !application.has_unanswered() => "",
            Some(since_ns) if now.monotonic_ns.saturating_sub(since_ns) >= LOGOUT_TIMEOUT_NS => {
                "some requests are unanswered, and may not have taken effect; log on again for their answers"
            }
            _ => return false,
        };
        self.sender.confirm_logout(text, now);
        true
    }

    fn log_on(&mut self, logon: &Logon, restarts: bool, now: Now) {
        if restarts {
            self.first_day = Some(state::day(logon.sending_ns));
            self.next_inbound = 1;
            self.gap = None;
            self.early.clear();
            self.sender.restart(logon.sending_ns, now);
        }
        self.heartbeat_ns = logon.heartbeat_s * SECOND_NS;
        self.sender.send_admin(msg_type::LOGON, now, |fields| {
            fields.char(tag::ENCRYPT_METHOD, encrypt_method::NONE).uint(tag::HEART_BT_INT, logon.heartbeat_s);
            if logon.has_reset_flag {
                fields.char(tag::RESET_SEQ_NUM_FLAG, boolean::YES);
            }
        });
        let own_seq_num = self.sender.sent.last;
        self.consume_handled(logon.seq_num, now);
        self.sender.repeat_fills(now);
        // A client that states NextExpectedMsgSeqNum sends no ResendRequest. It expects a gap fill for the Logon too.
        if let Some(first) = logon.next_expected
            && first < own_seq_num
        {
            self.sender.resend(first, own_seq_num, now).expect("the range is not empty");
        }
    }

    /// Handles the message that has waited behind a gap, if it is next.
    fn handle_early(&mut self, application: &mut impl Application, now: Now) -> Option<Step> {
        let (seq_num, frame) = self.early.first_entry().filter(|it| *it.key() <= self.next_inbound)?.remove_entry();
        if seq_num < self.next_inbound {
            return Some(Step::Consumed);
        }
        let Frame::Message(message) = Frame::split(&frame) else {
            self.advance_to(seq_num + 1, now);
            return Some(Step::Consumed);
        };
        let step = self.handle_next(&message, application, now);
        if step == Step::Held {
            self.early.insert(seq_num, frame);
        }
        Some(step)
    }

    fn handle_message(&mut self, message: &Message, application: &mut impl Application, now: Now) -> Step {
        if message.get(tag::BEGIN_STRING) != Some(BEGIN_STRING) {
            return self.log_out("Incorrect BeginString: only FIX.4.4 is supported", now);
        }
        let Some(seq_num) = message.get(tag::MSG_SEQ_NUM).and_then(parse_uint).filter(|it| *it <= SEQ_NUM_MAX) else {
            return self.log_out("MsgSeqNum (34) is missing or invalid", now);
        };
        if let Err(reject) = validate::origin(message, self.sender.comp_ids(), now) {
            self.consume_if_next(seq_num, now);
            self.sender.reject(message, reject, now);
            return self.log_out(&reject.reason.to_string(), now);
        }
        self.sender.confirm(CONFIRM_HEARTBEATS * self.heartbeat_ns, now);
        let outcome = match message.msg_type() {
            // These four are handled whatever their number. Otherwise a gap on each side would block both.
            msg_type::LOGOUT => {
                self.consume_if_next(seq_num, now);
                if message.get(tag::TEXT).is_none() {
                    self.sender.confirm(CONFIRM_LOGOUT_NS, now);
                }
                self.logout_ns.get_or_insert(now.monotonic_ns);
                Ok(())
            }
            msg_type::SEQUENCE_RESET if !message.flag(tag::GAP_FILL_FLAG) => self.handle_sequence_reset(message, now),
            msg_type::LOGON if message.flag(tag::RESET_SEQ_NUM_FLAG) => {
                match Logon::parse(message, self.sender.comp_ids().0, now) {
                    Ok(logon) => self.log_on(&logon, true, now),
                    Err(error) => return self.log_out(&error.to_string(), now),
                }
                Ok(())
            }
            msg_type::RESEND_REQUEST if seq_num >= self.next_inbound || !message.flag(tag::POSS_DUP_FLAG) => {
                // Our own request must come first: nothing may be sent in the middle of a resend.
                self.consume_handled(seq_num, now);
                self.handle_resend_request(message, now)
            }
            _ if seq_num == self.next_inbound => return self.handle_next(message, application, now),
            _ if seq_num > self.next_inbound => {
                self.keep_early(seq_num, message.frame(), now);
                Ok(())
            }
            _ if message.flag(tag::POSS_DUP_FLAG) => validate::possible_duplicate(message),
            _ => {
                let error = LogonError::TooLow { expected: self.next_inbound, received: seq_num };
                return self.log_out(&error.to_string(), now);
            }
        };
        if let Err(reject) = outcome {
            self.sender.reject(message, reject, now);
        }
        Step::Consumed
    }

    /// Handles the message with the expected number.
    fn handle_next(&mut self, message: &Message, application: &mut impl Application, now: Now) -> Step {
        let outcome = match (validate::structure(message), message.msg_type()) {
            (Err(reject), _) => Err(reject),
            (_, msg_type::HEARTBEAT | msg_type::REJECT) => Ok(()),
            (_, msg_type::TEST_REQUEST) => message.required(tag::TEST_REQ_ID).map(|id| {
                self.sender.send_admin(msg_type::HEARTBEAT, now, |fields| _ = fields.bytes(tag::TEST_REQ_ID, id));
            }),
            (_, msg_type::SEQUENCE_RESET) => self.handle_sequence_reset(message, now),
            (_, msg_type::LOGON) => Err(Reject::new(RejectReason::InvalidMsgType, tag::MSG_TYPE)),
            _ if !application.is_ready() => return Step::Held,
            _ => application.handle_message(message, &mut self.sender, now),
        };
        self.consume_if_next(message.seq_num(), now);
        if let Err(reject) = outcome {
            self.sender.reject(message, reject, now);
        }
        Step::Consumed
    }

    fn handle_sequence_reset(&mut self, message: &Message, now: Now) -> Result<(), Reject> {
        let next = message.required_uint(tag::NEW_SEQ_NO)?;
        if !(self.next_inbound..=SEQ_NUM_MAX).contains(&next) {
            return Err(Reject::value(tag::NEW_SEQ_NO));
        }
        self.advance_to(next, now);
        Ok(())
    }

    fn handle_resend_request(&mut self, message: &Message, now: Now) -> Result<(), Reject> {
        self.sender.resend(message.required_uint(tag::BEGIN_SEQ_NO)?, message.required_uint(tag::END_SEQ_NO)?, now)
    }

    /// Consumes the number of a message that was handled out of turn, now or when the gap before it is filled.
    fn consume_handled(&mut self, seq_num: u64, now: Now) {
        if seq_num > self.next_inbound {
            self.keep_early(seq_num, &[], now);
        }
        self.consume_if_next(seq_num, now);
    }

    fn consume_if_next(&mut self, seq_num: u64, now: Now) {
        if seq_num == self.next_inbound {
            self.advance_to(seq_num + 1, now);
        }
    }

    fn advance_to(&mut self, next: u64, now: Now) {
        self.next_inbound = next;
        self.gap = self.gap.filter(|gap| gap.last >= next).map(|gap| Gap { progress_ns: now.monotonic_ns, ..gap });
    }

    /// Requests the missing messages once, and again if the resend has stalled, for example because it was garbled too.
    fn keep_early(&mut self, seq_num: u64, frame: &[u8], now: Now) {
        if self.early.len() < EARLY_MESSAGES_MAX {
            self.early.insert(seq_num, frame.to_vec());
        }
        match &mut self.gap {
            Some(gap) if now.monotonic_ns.saturating_sub(gap.progress_ns) < self.heartbeat_ns => {
                gap.last = gap.last.max(seq_num);
            }
            gap => {
                *gap = Some(Gap { last: seq_num, progress_ns: now.monotonic_ns });
                self.sender.send_admin(msg_type::RESEND_REQUEST, now, |fields| {
                    fields.uint(tag::BEGIN_SEQ_NO, self.next_inbound).char(tag::END_SEQ_NO, end_seq_no::INFINITY);
                });
            }
        }
    }

    fn log_out(&mut self, text: &str, now: Now) -> Step {
        self.sender.log_out(text, now);
        Step::Consumed
    }
}
