//! Everything that [`Orders`](crate::orders::Orders) can do: send to the client, and send to the venue.

use crate::fields::Fields;
use crate::message::tag;
use crate::session::Sender;
use crate::time::Now;
use crate::values::boolean;
use lockstep_wire::ouch::INBOUND_LENGTH_MAX;
use lockstep_wire::soup::{FRAME_HEADER_LENGTH, encode_unsequenced};

/// The outputs of one session, and the time of the input that is being handled.
#[derive(Debug)]
pub struct Output<'a> {
    pub(crate) client: &'a mut Sender,
    /// SoupBinTCP packets for the venue.
    pub(crate) requests: &'a mut Vec<u8>,
    pub now: Now,
    /// An order that has waited in the translator for longer must be rejected.
    pub stale_after_ns: u64,
    /// It is a part of each ExecID.
    pub partition: u8,
    /// For how long the request that is being handled has waited to be read.
    pub waited_ns: u64,
    /// Reports get PossResend (97).
    pub is_possible_resend: bool,
    /// ExecutionReports other than trades and trade cancels are omitted.
    pub sends_only_fills: bool,
}

impl Output<'_> {
    /// Sends an application message. `body` writes the fields after the header. The message is kept for resends.
    pub fn send_fix(&mut self, msg_type: &[u8], body: impl FnOnce(&mut Fields)) {
        self.client.send_application(msg_type, self.now, |fields| {
            if self.is_possible_resend {
                fields.char(tag::POSS_RESEND, boolean::YES);
            }
            body(fields);
        });
    }

    /// Tells the client about reports that are missing or void.
    pub fn send_news(&mut self, text: std::fmt::Arguments) {
        self.client.send_news(text, self.now);
    }

    /// Sends one encoded OUCH request. It may be lost if the OUCH connection ends.
    pub fn send_ouch(&mut self, request: &[u8]) {
        let mut packet = [0; FRAME_HEADER_LENGTH + INBOUND_LENGTH_MAX];
        let length = encode_unsequenced(request, &mut packet);
        self.requests.extend_from_slice(&packet[..length]);
    }
}
