//! Names for the letters of SoupBinTCP.
#![expect(missing_docs, reason = "each module documents a field, and each constant has the name of one of its values")]

/// The byte after a packet's length. The [module documentation](crate::soup) describes each packet.
pub mod packet_type {
    pub const DEBUG: u8 = b'+';
    pub const LOGIN_ACCEPTED: u8 = b'A';
    pub const LOGIN_REJECTED: u8 = b'J';
    pub const SEQUENCED_DATA: u8 = b'S';
    pub const UNSEQUENCED_DATA: u8 = b'U';
    pub const SERVER_HEARTBEAT: u8 = b'H';
    pub const CLIENT_HEARTBEAT: u8 = b'R';
    pub const END_OF_SESSION: u8 = b'Z';
    pub const LOGIN_REQUEST: u8 = b'L';
    pub const LOGOUT_REQUEST: u8 = b'O';
}

/// The payload of Login Rejected.
pub mod reject_code {
    use lockstep_record::event::LoginRejectReason;

    pub const NOT_AUTHORIZED: u8 = LoginRejectReason::NotAuthorized.letter();
    pub const SESSION_NOT_AVAILABLE: u8 = LoginRejectReason::SessionNotAvailable.letter();
}
