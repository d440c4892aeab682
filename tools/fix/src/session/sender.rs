//! The outbound half of a session: headers, sequence numbers, resends, and the bytes that wait for the socket.
//!
//! **Invariant:** a gap fill covers only session-level messages, never a report that has left the resend buffer.

use super::Settings;
use super::resend::ResendBuffer;
use crate::fields::Fields;
use crate::message::{Message, Reject, tag};
use crate::time::{Now, format_timestamp};
use ironfix_tagvalue::Decoder;
use std::collections::VecDeque;
use std::ops::Range;

/// With this much unwritten, no input is handled. The output exceeds it by at most the responses to one batch.
const CONGESTED_BYTES: usize = 64 << 10;
/// OnBehalfOf and DeliverTo: CompID, SubID, LocationID. A Reject swaps them, so that a hub can route it back.
const ROUTING_TAGS: [(u32, u32); 3] = [(115, 128), (116, 129), (144, 145)];

/// Events since the metrics last took them.
#[derive(Debug, Default)]
pub struct Counts {
    pub received: u64,
    pub sent: u64,
    pub resent: u64,
    pub rejected: u64,
    pub garbled_bytes: u64,
}

#[derive(Debug)]
pub struct Sender {
    header: Header,
    fields: Fields,
    sent: ResendBuffer,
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
            resend_buffer_bytes: settings.resend_buffer_bytes,
            resend: 0..0,
            unwritten: VecDeque::new(),
            sent_ns: 0,
            ending: None,
            counts: Counts::default(),
        }
    }

    /// After a Logout the message is only stored. The client requests it when it sees the gap at its next Logon.
    pub fn send_application(&mut self, msg_type: &str, now: Now, body: impl FnOnce(&mut Fields)) {
        self.send_admin(msg_type, now, body);
        self.sent.push(self.fields.finish(), self.resend_buffer_bytes);
    }

    /// Sends a Logout with this Text, and ends the connection.
    pub fn log_out(&mut self, text: &str, now: Now) {
        if self.ending.is_none() {
            self.send_admin("5", now, |fields| _ = fields.bytes(tag::TEXT, text));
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

    /// Whether a request may have been handled before, although its number is new: it has PossResend, or it is a possible duplicate
    /// from before the numbers were reset.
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
    pub(super) fn send_admin(&mut self, msg_type: &str, now: Now, body: impl FnOnce(&mut Fields)) {
        self.sent.last += 1;
        body(self.header.begin(&mut self.fields, msg_type.as_bytes(), self.sent.last, now));
        if self.ending.is_none() {
            self.unwritten.extend(self.fields.finish());
            self.sent_ns = now.monotonic_ns;
            self.counts.sent += 1;
        }
    }

    pub(super) fn confirm_logout(&mut self, text: &str, now: Now) {
        self.send_admin("5", now, |fields| _ = fields.bytes(tag::TEXT, text));
        self.end("the client logged out");
    }

    /// A Reject is stored like a report: it may be the only answer to an order.
    pub(super) fn reject(&mut self, message: &Message, reject: Reject, now: Now) {
        self.counts.rejected += 1;
        self.send_application("3", now, |fields| {
            for (on_behalf_of, deliver_to) in ROUTING_TAGS {
                fields.bytes(on_behalf_of, message.get(deliver_to).unwrap_or_default());
                fields.bytes(deliver_to, message.get(on_behalf_of).unwrap_or_default());
            }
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
        self.resend = first..last + 1;
        self.continue_resend(now);
        Ok(())
    }

    /// Resends until the output is congested. So nothing else is sent before the resend is complete.
    fn continue_resend(&mut self, now: Now) {
        while !self.resend.is_empty() && !self.is_congested() {
            let (seq_num, evicted) = (self.resend.start, self.sent.evicted);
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
                    let fields = self.header.begin(&mut self.fields, b"4", seq_num, now);
                    fields.char(tag::POSS_DUP_FLAG, b'Y').timestamp(tag::ORIG_SENDING_TIME, now.unix_ns);
                    fields.uint(tag::NEW_SEQ_NO, self.resend.start).char(tag::GAP_FILL_FLAG, b'Y');
                }
            }
            self.unwritten.extend(self.fields.finish());
            self.sent_ns = now.monotonic_ns;
        }
    }

    pub(super) fn reset(&mut self, began_ns: u64) {
        self.sent = ResendBuffer::new(began_ns);
    }

    /// The venue's and the client's.
    pub(super) fn comp_ids(&self) -> (&[u8], &[u8]) {
        (self.header.venue.as_bytes(), &self.header.client)
    }

    pub(super) fn sent_ns(&self) -> u64 {
        self.sent_ns
    }

    pub(super) fn into_sent(self) -> ResendBuffer {
        self.sent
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
                fields.bytes(tag::SENDING_TIME, time).char(tag::POSS_DUP_FLAG, b'Y');
                fields.bytes(tag::ORIG_SENDING_TIME, field.value.min(&time[..]));
            }
            tag => _ = fields.bytes(tag, field.value),
        }
    }
}
