//! The Logon message, and the reasons to refuse it. The venue checks the password.

use super::{BEGIN_STRING, SEQ_NUM_MAX, validate};
use crate::integer::parse_uint;
use crate::message::{Message, Reject, tag};
use crate::time::Now;
use crate::values::msg_type;

const HEARTBEAT_S_MAX: u64 = 300;
/// Tags with which other venues' clients choose a protection at Logon. A client must not believe that it has one.
const UNSUPPORTED: [(u32, &str); 5] = [
    (8013, ASK_OPERATOR),
    (8674, ASK_OPERATOR),
    (2964, SEND_WITH_ORDER),
    (7928, SEND_WITH_ORDER),
    (8001, SEND_WITH_ORDER),
];
const ASK_OPERATOR: &str = "the operator sets cancel-on-disconnect for the session";
const SEND_WITH_ORDER: &str = "give the self-trade prevention of each order in its tag 2964 or 7928";

#[derive(Clone, Debug)]
pub struct Logon {
    pub sender_comp_id: Vec<u8>,
    pub seq_num: u64,
    pub sending_ns: u64,
    /// The monotonic time at which the Logon was read.
    pub received_ns: u64,
    pub heartbeat_s: u64,
    pub has_reset_flag: bool,
    /// NextExpectedMsgSeqNum (789), from 1.
    pub next_expected: Option<u64>,
}

/// Why a Logon is refused. The text is sent to the client.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LogonError {
    /// Gets no response: the peer may not speak FIX, or may mean another venue.
    #[error("the first message is not a FIX.4.4 Logon with the configured comp_id as its TargetCompID")]
    Misdirected,
    #[error("{} (tag {})", .0.reason, .0.tag.unwrap_or(0))]
    Field(Reject),
    #[error("HeartBtInt (108) is {0}; give 1 to {HEARTBEAT_S_MAX} seconds")]
    Heartbeat(u64),
    #[error("SendingTime (52) is more than {} s from the venue's UTC clock", validate::CLOCK_SKEW_S_MAX)]
    SendingTime,
    #[error("MsgSeqNum too low, expecting {expected} but received {received}")]
    TooLow { expected: u64, received: u64 },
    #[error(
        "MsgSeqNum too low, expecting {expected} but received {received}; to restart at 1, log on with ResetSeqNumFlag \
         (141) = Y"
    )]
    LogonTooLow { expected: u64, received: u64 },
    #[error("the venue has no sequence numbers for this session: log on with ResetSeqNumFlag (141) = Y")]
    UnknownNumbers,
    #[error(
        "NextExpectedMsgSeqNum (789) is {received}, but the next MsgSeqNum is {next}; to restart at 1, log on with \
         ResetSeqNumFlag (141) = Y"
    )]
    ExpectsUnsent { next: u64, received: u64 },
    #[error("tag {0} is not supported in a Logon: omit it; {1}")]
    Unsupported(u32, &'static str),
}

impl From<Reject> for LogonError {
    fn from(reject: Reject) -> Self {
        Self::Field(reject)
    }
}

impl Logon {
    pub fn parse(message: &Message, comp_id: &[u8], now: Now) -> Result<Self, LogonError> {
        let addressed = (message.get(tag::BEGIN_STRING), message.msg_type(), message.get(tag::TARGET_COMP_ID));
        if addressed != (Some(BEGIN_STRING), msg_type::LOGON, Some(comp_id)) {
            return Err(LogonError::Misdirected);
        }
        validate::structure(message)?;
        let sending_ns = message.required_timestamp(tag::SENDING_TIME)?;
        if !validate::is_recent(sending_ns, now) {
            return Err(LogonError::SendingTime);
        }
        if message.required_uint(tag::ENCRYPT_METHOD)? != 0 {
            return Err(Reject::value(tag::ENCRYPT_METHOD).into());
        }
        if let Some((tag, remedy)) = UNSUPPORTED.into_iter().find(|(tag, _)| message.get(*tag).is_some()) {
            return Err(LogonError::Unsupported(tag, remedy));
        }
        let this = Self {
            sender_comp_id: message.required(tag::SENDER_COMP_ID)?.to_vec(),
            seq_num: message.required_uint(tag::MSG_SEQ_NUM)?,
            sending_ns,
            received_ns: now.monotonic_ns,
            heartbeat_s: message.required_uint(tag::HEART_BT_INT)?,
            has_reset_flag: message.flag(tag::RESET_SEQ_NUM_FLAG),
            next_expected: message.parse(tag::NEXT_EXPECTED_MSG_SEQ_NUM, |it| parse_uint(it).filter(|it| *it != 0))?,
        };
        if !(1..=HEARTBEAT_S_MAX).contains(&this.heartbeat_s) {
            return Err(LogonError::Heartbeat(this.heartbeat_s));
        }
        let seq_num_max = if this.has_reset_flag { 1 } else { SEQ_NUM_MAX };
        if !(1..=seq_num_max).contains(&this.seq_num) {
            return Err(Reject::value(tag::MSG_SEQ_NUM).into());
        }
        Ok(this)
    }
}
