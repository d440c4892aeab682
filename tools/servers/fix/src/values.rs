//! Names for the values of FIX 4.4 fields. OrdType and TimeInForce are in `lockstep_server_common::translator::terms`.

/// MsgType (35).
pub mod msg_type {
    pub const HEARTBEAT: &[u8] = b"0";
    pub const TEST_REQUEST: &[u8] = b"1";
    pub const RESEND_REQUEST: &[u8] = b"2";
    pub const REJECT: &[u8] = b"3";
    pub const SEQUENCE_RESET: &[u8] = b"4";
    pub const LOGOUT: &[u8] = b"5";
    pub const EXECUTION_REPORT: &[u8] = b"8";
    pub const ORDER_CANCEL_REJECT: &[u8] = b"9";
    pub const LOGON: &[u8] = b"A";
    pub const NEWS: &[u8] = b"B";
    pub const NEW_ORDER_SINGLE: &[u8] = b"D";
    pub const ORDER_CANCEL_REQUEST: &[u8] = b"F";
    pub const ORDER_CANCEL_REPLACE_REQUEST: &[u8] = b"G";
    pub const ORDER_STATUS_REQUEST: &[u8] = b"H";
    pub const BUSINESS_MESSAGE_REJECT: &[u8] = b"j";
    pub const ORDER_MASS_CANCEL_REQUEST: &[u8] = b"q";
    pub const ORDER_MASS_CANCEL_REPORT: &[u8] = b"r";
    pub const ORDER_MASS_STATUS_REQUEST: &[u8] = b"AF";
}

/// Any field of the type Boolean.
pub mod boolean {
    pub const YES: u8 = b'Y';
    pub const NO: u8 = b'N';
}

/// EndSeqNo (16).
pub mod end_seq_no {
    pub const INFINITY: u8 = b'0';
}

/// ExecInst (18). FIX calls `POST_ONLY` "participate don't initiate".
pub mod exec_inst {
    pub const POST_ONLY: u8 = b'6';
}

/// Side (54).
pub mod fix_side {
    pub const BUY: u8 = b'1';
    pub const SELL: u8 = b'2';
    pub const SELL_SHORT: u8 = b'5';
    pub const SELL_SHORT_EXEMPT: u8 = b'6';
}

/// EncryptMethod (98).
pub mod encrypt_method {
    pub const NONE: u8 = b'0';
}

/// MassCancelResponse (531). The response to an accepted request repeats its MassCancelRequestType (530).
pub mod mass_cancel_response {
    pub const REJECTED: u8 = b'0';
}

/// MassCancelRejectReason (532).
pub mod mass_cancel_reject_reason {
    pub const NOT_SUPPORTED: u8 = b'0';
    pub const UNKNOWN_SECURITY: u8 = b'1';
}

/// LastLiquidityInd (851).
pub mod last_liquidity {
    pub const ADDED: u8 = b'1';
    pub const REMOVED: u8 = b'2';
}

/// SelfMatchPreventionInstruction (2964).
pub mod self_match {
    pub const CANCEL_AGGRESSIVE: u8 = b'1';
    pub const CANCEL_PASSIVE: u8 = b'2';
    pub const CANCEL_BOTH: u8 = b'3';
}

/// The values of ExecType (150).
#[derive(Clone, Copy, Debug)]
#[repr(u8)]
pub enum ExecType {
    New = b'0',
    Canceled = b'4',
    Replaced = b'5',
    Rejected = b'8',
    Expired = b'C',
    Restated = b'D',
    Trade = b'F',
    TradeCancel = b'H',
    OrderStatus = b'I',
}
