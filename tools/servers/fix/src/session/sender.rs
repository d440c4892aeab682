//! The outbound half of a session: headers, sequence numbers, resends, and the bytes that wait for the socket.
//!
//! **Invariant:** a gap fill covers only session-level messages, never a report that has left the resend buffer.

use super::Settings;
use super::resend::ResendBuffer;
use crate::fields::Fields;
use crate::journal::{Block, Kind, Record};
use crate::message::{Message, Reject, tag};
use crate::time::{Now, format_timestamp};
use crate::values::{boolean, msg_type};
use ironfix_tagvalue::Decoder;
use std::collections::VecDeque;
use std::ops::Range;

/// With this much unwritten, no input is handled. The output exceeds it by at most the responses to one batch.
const CONGESTED_BYTES: usize = 64 << 10;
/// More than a replay ever leaves unwritten: [`CONGESTED_BYTES`], and the reports for one read from the venue.
const REPLAY_BYTES_MAX: usize = 8 * CONGESTED_BYTES;
/// The routing tags of a request, each with the tag that has its value in a response: the SubID and LocationID of
/// Sender and Target, and the CompID, SubID and LocationID of OnBehalfOf and DeliverTo.
pub const ROUTING_TAGS: [(u32, u32); 10] = [
    (50, 57),
    (57, 50),
    (142, 143),
    (143, 142),
    (115, 128),
    (128, 115),
    (116, 129),
    (129, 116),
    (144, 145),
    (145, 144),
];

/// Events since the metrics last took them.
#[derive(Debug, Default)]
pub struct Counts {
    pub received: u64,
    pub sent: u64,
    pub resent: u64,
    pub rejected: u64,
    pub garbled_bytes: u64,
    pub notices: u64,
}

#[derive(Debug)]
pub struct Sender {
    header: Header,
    fields: Fields,
    pub(super) sent: ResendBuffer,
    /// The records that are not in the journal yet.
    pub(super) block: Block,
    /// Monotonic times, each with the number up to which the socket had accepted all messages by then. Oldest first.
    written: VecDeque<(u64, u64)>,
    /// Our Logout has not been answered.
    pub(super) awaits_logout: bool,
    resend_buffer_bytes: usize,
    /// The numbers that remain to be resent.
    resend: Range<u64>,
    unwritten: VecDeque<u8>,
    sent_ns: u64,
    /// Why the connection must be closed, once `unwritten` is written.
    ending: Option<String>,
    pub counts: Counts,
}

#[derive(Debug)]
struct Header {
    venue: String,
    client: Vec<u8>,
}

impl Header {
    fn begin<'a>(&self, fields: &'a mut Fields, msg_type: &[u8], seq_num: u64, now: Now) -> &'a mut Fields {
        fields.clear().bytes(tag::MSG_TYPE, msg_type).uint(tag::MSG_SEQ_NUM, seq_num);
        fields.bytes(tag::SENDER_COMP_ID, &self.venue).timestamp(tag::SENDING_TIME, now.unix_ns);
        fields.bytes(tag::TARGET_COMP_ID, &self.client)
    }
}

impl Sender {
    /// A sender whose first message has number 1.
    pub fn fresh(settings: &Settings, client: &[u8]) -> Self {
        Self::new(settings, client, ResendBuffer::default())
    }

    pub(super) fn new(settings: &Settings, client: &[u8], sent: ResendBuffer) -> Self {
        Self {
            header: Header { venue: settings.comp_id.clone(), client: client.to_vec() },
            fields: Fields::default(),
            sent,
            block: Block::default(),
            written: VecDeque::new(),
            awaits_logout: false,
            resend_buffer_bytes: settings.resend_buffer_bytes,
            resend: 0..0,
            unwritten: VecDeque::new(),
            sent_ns: 0,
            ending: None,
            counts: Counts::default(),
        }
    }

    /// After a Logout the message is only stored. The client requests it when it sees the gap at its next Logon.
    pub fn send_application(&mut self, msg_type: &[u8], now: Now, body: impl FnOnce(&mut Fields)) {
        self.send_admin(msg_type, now, body);
        self.sent.push(self.fields.finish(), self.resend_buffer_bytes);
    }

    /// Refuses a message that is not in the journal. The response is stored like a report: it may be the only answer to
    /// an order.
    pub fn send_response(&mut self, msg_type: &[u8], to: &Message, now: Now, body: impl FnOnce(&mut Fields)) {
        let last_outbound = self.sent.last;
        self.send_application(msg_type, now, |fields| {
            for (received, returned) in ROUTING_TAGS {
                fields.bytes(returned, to.get(received).unwrap_or_default());
            }
            body(fields);
        });
        let payload = self.fields.finish();
        self.block.push(&Record { kind: Kind::Stored, last_outbound, unix_ns: now.unix_ns, value: 0, payload });
    }

    /// Tells the client about reports that are missing or void.
    pub fn send_news(&mut self, text: std::fmt::Arguments, now: Now) {
        self.counts.notices += 1;
        self.send_application(msg_type::NEWS, now, |fields| {
            fields.bytes(tag::HEADLINE, "Reconcile your orders and fills with drop copy");
            fields.char(tag::LINES_OF_TEXT, b'1').display(tag::TEXT, text);
        });
    }

    /// Adds an input to the journal. Call it before the input is handled.
    pub(crate) fn record(&mut self, kind: Kind, now: Now, value: u64, payload: &[u8]) {
        self.block.push(&Record { kind, last_outbound: self.sent.last, unix_ns: now.unix_ns, value, payload });
    }

    /// Sends a Logout with this Text, and ends the connection.
    pub fn log_out(&mut self, text: &str, now: Now) {
        if self.ending.is_none() {
            self.send_admin(msg_type::LOGOUT, now, |fields| _ = fields.bytes(tag::TEXT, text));
            self.awaits_logout = true;
            self.end(text);
        }
    }

    /// Ends the connection without a Logout. The first reason stays.
    pub fn end(&mut self, reason: &str) {
        self.ending.get_or_insert_with(|| reason.to_owned());
        self.resend = 0..0;
    }

    pub fn ending(&self) -> Option<&str> {
        self.ending.as_deref()
    }

    pub fn is_congested(&self) -> bool {
        self.unwritten.len() >= CONGESTED_BYTES
    }

    /// Whether the client's input must wait. A replay keeps the output congested, so that alone is no reason then.
    pub(super) fn holds_input(&self, is_replaying: bool) -> bool {
        if is_replaying && self.resend.is_empty() {
            self.unwritten.len() >= REPLAY_BYTES_MAX
        } else {
            self.is_congested()
        }
    }

    /// Whether a request may have been handled before, although its number is new: it has PossResend, or it is a
    /// possible duplicate from before the numbers were reset.
    pub fn may_be_repeated(&self, message: &Message) -> bool {
        let is_older = || message.required_timestamp(tag::ORIG_SENDING_TIME).is_ok_and(|ns| ns <= self.sent.began_ns);
        message.flag(tag::POSS_RESEND) || (message.flag(tag::POSS_DUP_FLAG) && is_older())
    }

    /// The next bytes for the socket.
    pub fn unwritten(&self) -> &[u8] {
        self.unwritten.as_slices().0
    }

    pub fn handle_written(&mut self, length: usize, now: Now) {
        self.unwritten.drain(..length);
        if self.unwritten.is_empty() {
            // Makes the next bytes contiguous, and returns the memory of a burst.
            self.unwritten.clear();
            self.unwritten.shrink_to(4 * CONGESTED_BYTES);
        }
        self.continue_resend(now);
    }

    /// Removes and returns everything that is ready for the socket.
    pub fn take_unwritten(&mut self, now: Now) -> Vec<u8> {
        let bytes = std::mem::take(&mut self.unwritten).into();
        self.continue_resend(now);
        bytes
    }

    /// Sends a message that a resend replaces with a gap fill.
    pub(super) fn send_admin(&mut self, msg_type: &[u8], now: Now, body: impl FnOnce(&mut Fields)) {
        self.sent.last += 1;
        body(self.header.begin(&mut self.fields, msg_type, self.sent.last, now));
        if self.ending.is_none() {
            self.unwritten.extend(self.fields.finish());
            self.sent_ns = now.monotonic_ns;
            self.counts.sent += 1;
        }
    }

    pub(super) fn confirm_logout(&mut self, text: &str, now: Now) {
        self.send_admin(msg_type::LOGOUT, now, |fields| _ = fields.bytes(tag::TEXT, text));
        self.end("the client logged out");
    }

    pub(super) fn reject(&mut self, message: &Message, reject: Reject, now: Now) {
        self.counts.rejected += 1;
        self.send_response(msg_type::REJECT, message, now, |fields| {
            fields.uint(tag::REF_SEQ_NUM, message.seq_num()).display(tag::TEXT, reject.reason);
            if let Some(tag) = reject.tag {
                fields.uint(tag::REF_TAG_ID, tag);
            }
            fields.bytes(tag::REF_MSG_TYPE, message.msg_type());
            fields.uint(tag::SESSION_REJECT_REASON, reject.reason as u64);
        });
    }

    /// Begins to answer a ResendRequest. `last` = 0 means the latest message.
    pub(super) fn resend(&mut self, first: u64, last: u64, now: Now) -> Result<(), Reject> {
        let last = if last == 0 { self.sent.last } else { last.min(self.sent.last) };
        if !(1..=last).contains(&first) {
            return Err(Reject::value(tag::BEGIN_SEQ_NO));
        }
        self.sent.confirmed = self.sent.confirmed.min(first - 1);
        self.written.clear();
        self.resend = first..last + 1;
        self.continue_resend(now);
        Ok(())
    }

    /// Resends until the output is congested. So nothing else is sent before the resend is complete.
    fn continue_resend(&mut self, now: Now) {
        while !self.resend.is_empty() && !self.is_congested() {
            let seq_num = self.resend.start;
            let evicted = self.sent.evicted;
            if seq_num <= evicted {
                let text = format!(
                    "cannot resend message {seq_num}: those up to {evicted} have left the resend buffer. Log on with \
                     ResetSeqNumFlag (141) = Y, then reconcile your orders and fills"
                );
                return self.log_out(&text, now);
            }
            match self.sent.first_from(seq_num) {
                Some((stored, frame)) if stored == seq_num => {
                    encode_duplicate(&mut self.fields, frame, now);
                    self.resend.start += 1;
                    self.counts.resent += 1;
                }
                next => {
                    self.resend.start = next.map_or(self.resend.end, |(stored, _)| stored.min(self.resend.end));
                    let fields = self.header.begin(&mut self.fields, msg_type::SEQUENCE_RESET, seq_num, now);
                    fields.char(tag::POSS_DUP_FLAG, boolean::YES).timestamp(tag::ORIG_SENDING_TIME, now.unix_ns);
                    fields.uint(tag::NEW_SEQ_NO, self.resend.start).char(tag::GAP_FILL_FLAG, boolean::YES);
                }
            }
            self.unwritten.extend(self.fields.finish());
            self.sent_ns = now.monotonic_ns;
        }
    }

    pub(super) fn restart(&mut self, began_ns: u64, now: Now) {
        self.record(Kind::Restart, now, began_ns, &self.sent.confirmed.to_le_bytes());
        self.sent.continue_after(0);
        self.sent.began_ns = began_ns;
        self.written.clear();
    }

    /// Sends the fills that a reset would otherwise lose, with PossResend.
    pub(super) fn repeat_fills(&mut self, now: Now) {
        self.record(Kind::Repeat, now, 0, &[]);
        if std::mem::take(&mut self.sent.lacks_repeats) {
            self.send_news(
                format_args!("reports from before the reset have left the resend buffer, and may include fills"),
                now,
            );
        }
        for frame in std::mem::take(&mut self.sent.repeats) {
            let mut decoder = Decoder::new(&frame.0);
            let old = Vec::from_iter(std::iter::from_fn(|| decoder.next_field().ok().flatten()));
            let msg_type = if old.iter().any(|field| field.tag == tag::HEADLINE) {
                msg_type::NEWS
            } else {
                msg_type::EXECUTION_REPORT
            };
            self.send_application(msg_type, now, |fields| {
                fields.char(tag::POSS_RESEND, boolean::YES);
                // Without the framing, and the header fields that are written again.
                for field in old.iter().filter(|field| !matches!(field.tag, 8..=10 | 34 | 35 | 49 | 52 | 56 | 97)) {
                    fields.bytes(field.tag, field.value);
                }
            });
        }
    }

    pub(super) fn store(&mut self, frame: &[u8]) {
        self.sent.last += 1;
        self.sent.push(frame, self.resend_buffer_bytes);
    }

    /// Records the time if the socket has accepted all messages, for [`Self::confirm`]. Call it periodically.
    pub(super) fn note_written(&mut self, now: Now) {
        let last_noted = match self.written.back() {
            Some(&(_, seq_num)) => seq_num,
            None => self.sent.confirmed,
        };
        let is_all_written = self.unwritten.is_empty() && self.resend.is_empty() && self.ending.is_none();
        if is_all_written && self.sent.last > last_noted {
            self.written.push_back((now.monotonic_ns, self.sent.last));
        }
    }

    /// The client has received everything that was written at least `age_ns` ago.
    pub(super) fn confirm(&mut self, age_ns: u64, now: Now) {
        while let Some(&(written_ns, seq_num)) = self.written.front()
            && written_ns + age_ns <= now.monotonic_ns
        {
            self.sent.confirmed = seq_num;
            self.written.pop_front();
        }
    }

    /// The venue's and the client's.
    pub(super) fn comp_ids(&self) -> (&[u8], &[u8]) {
        (self.header.venue.as_bytes(), &self.header.client)
    }

    pub(super) fn sent_ns(&self) -> u64 {
        self.sent_ns
    }
}

/// Encodes one of our own messages again, as a possible duplicate.
fn encode_duplicate(fields: &mut Fields, frame: &[u8], now: Now) {
    let mut decoder = Decoder::new(frame);
    fields.clear();
    while let Ok(Some(field)) = decoder.next_field() {
        match field.tag {
            // BeginString, BodyLength and CheckSum.
            8..=10 => {}
            tag::SENDING_TIME => {
                // After a backward clock step, an original time in the future would make the client log out.
                let time = format_timestamp(now.unix_ns);
                fields.bytes(tag::SENDING_TIME, time).char(tag::POSS_DUP_FLAG, boolean::YES);
                fields.bytes(tag::ORIG_SENDING_TIME, field.value.min(&time[..]));
            }
            tag => _ = fields.bytes(tag, field.value),
        }
    }
}
