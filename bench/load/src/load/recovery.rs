//! Resumes a session after a failover: requests that the old leader has not committed are sent again.
//!
//! The venue first replays the responses that the session has missed. An account query marks their end, so the requests
//! that are still in flight after its response were lost. They keep their due times, so the outage counts as latency.

use super::recorder::{Ready, Recorder, Recovery};
use lockstep_client::request::{REQUEST_LENGTH_MAX, encode_account_query};
use lockstep_client::{Client, TimeSource};
use lockstep_net::Driver;
use std::collections::VecDeque;

/// The bytes of each session's requests in flight, newest last.
pub(super) struct SentRequests(Vec<VecDeque<([u8; REQUEST_LENGTH_MAX], usize)>>);

impl SentRequests {
    /// The queues grow only if a backlog builds up: the limit for 10,000 sessions would take gigabytes.
    pub(super) fn new(sessions: usize, in_flight_max: usize) -> Self {
        Self((0..sessions).map(|_| VecDeque::with_capacity(in_flight_max.min(256))).collect())
    }

    /// Stores a request. `in_flight` is the number of earlier ones that have no response.
    #[inline]
    pub(super) fn push(&mut self, session: usize, in_flight: usize, message: [u8; REQUEST_LENGTH_MAX], length: usize) {
        let sent = &mut self.0[session];
        sent.drain(..sent.len() - in_flight);
        sent.push_back((message, length));
    }

    /// Takes the next steps of all recovering sessions.
    #[cold]
    pub(super) fn recover(&self, client: &mut Client<impl Driver, impl TimeSource>, recorder: &mut Recorder) {
        let now_ns = client.now_ns();
        let mut query = [0; REQUEST_LENGTH_MAX];
        let query_length = encode_account_query(&mut query);
        let ready = &recorder.ready;
        let in_flight = &recorder.in_flight;
        recorder.recovering.retain(|&session, recovery| {
            let mut send = |message: &[u8]| client.send(session, message, now_ns).is_ok();
            let sent = &self.0[session];
            loop {
                *recovery = match *recovery {
                    Recovery::SendQuery if send(&query[..query_length]) => Recovery::AwaitQuery,
                    Recovery::AwaitQuery if matches!(ready[session], Ready::At(_)) => {
                        Recovery::Resend(in_flight[session].len())
                    }
                    Recovery::Resend(0) => return false,
                    Recovery::Resend(left) => {
                        let (message, length) = &sent[sent.len() - left];
                        if !send(&message[..*length]) {
                            return true;
                        }
                        Recovery::Resend(left - 1)
                    }
                    Recovery::SendQuery | Recovery::AwaitQuery => return true,
                };
            }
        });
    }
}
