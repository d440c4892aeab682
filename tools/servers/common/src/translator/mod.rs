//! The OUCH side of the translators: FIX and the trading API. Each of their clients is one OUCH session.

mod input;
pub mod login;
pub mod stored_quantity;
pub mod terms;

pub use input::Input;

use lockstep_record::ClientOrderId;
use sha2::{Digest, Sha256};

/// The ClOrdID for a client's order id: the text itself if it fits, else `#` and 78 bits of its SHA-256. The log has
/// these, so the function must never change.
pub fn wire_client_id(text: &str) -> [u8; 14] {
    let mut wire = [b' '; 14];
    if text.len() <= wire.len() && text.bytes().all(|byte| byte.is_ascii_graphic()) {
        wire[..text.len()].copy_from_slice(text.as_bytes());
    } else {
        let mut hash = [0; 16];
        data_encoding::BASE64URL_NOPAD.encode_mut(&Sha256::digest(text)[..12], &mut hash);
        wire[0] = b'#';
        wire[1..].copy_from_slice(&hash[..13]);
    }
    wire
}

/// The option LongClOrdID for a client's order id of at most 64 bytes. An id needs none if its ClOrdID is the text
/// itself, and cannot be taken for a hash.
pub fn long_client_id(text: &str, wire: &[u8; 14]) -> ClientOrderId {
    if wire.starts_with(b"#") { ClientOrderId::new(text).unwrap_or_default() } else { ClientOrderId::NONE }
}
