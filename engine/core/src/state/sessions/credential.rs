//! Password hashes. The state machine stores and replicates them; order entry verifies passwords against them.

use core::fmt;
use lockstep_record::ouch::api_key;
use lockstep_record::{Sequence, SessionId};

/// Maximum length of a PHC string in bytes. The default parameters need 97.
pub const PASSWORD_HASH_MAX: usize = 192;

/// The end of a PHC string whose output is 32 zeros.
const ZERO_OUTPUT: &[u8] = b"$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

/// A password hash as a PHC string, or none. It has no `Display`, and `Debug` omits the value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct PasswordHash {
    pub(crate) length: u8,
    /// Zeros after `length`.
    pub(crate) bytes: [u8; PASSWORD_HASH_MAX],
}

impl PasswordHash {
    /// No password: the session cannot log in.
    pub const NONE: Self = Self { length: 0, bytes: [0; PASSWORD_HASH_MAX] };

    /// `None` unless `text` is 1 to [`PASSWORD_HASH_MAX`] printable ASCII characters.
    pub fn new(text: &[u8]) -> Option<Self> {
        let mut hash = Self::NONE;
        hash.bytes.get_mut(..text.len())?.copy_from_slice(text);
        hash.length = text.len() as u8;
        (hash.is_set() && text.iter().all(u8::is_ascii_graphic)).then_some(hash)
    }

    pub fn is_set(&self) -> bool {
        self.length != 0
    }

    /// One of [`api_key`]. The hash of a key has the parameter `keyid`: `LK` and its master key's fingerprint, in
    /// Base64. Another session gets `LK` alone when it is revoked. A revoked hash's output is all zeros (decision
    /// 0148).
    pub fn api_key(&self) -> u8 {
        let parameters = self.expose().split(|byte| *byte == b'$').nth(3).unwrap_or_default();
        let mark = parameters.split(|byte| *byte == b',').find_map(|it| it.strip_prefix(b"keyid=TE"));
        match mark {
            Some(b"s") => api_key::NONE_REVOKED,
            Some([b's'..=b'v', ..]) if self.expose().ends_with(ZERO_OUTPUT) => api_key::REVOKED,
            Some([b's'..=b'v', ..]) => api_key::VALID,
            _ => api_key::NONE,
        }
    }

    /// The PHC string; empty if there is no password. Never print or log it.
    pub fn expose(&self) -> &[u8] {
        &self.bytes[..usize::from(self.length)]
    }
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_set() { "(withheld)" } else { "none" })
    }
}

/// The service to which a session's user may log in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    OrderEntry,
    DropCopy,
    /// A drop copy session that is off, or that an operator has disabled.
    Suspended,
}

/// What a client needs to log in to a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Credential {
    pub session: SessionId,
    /// In upper case, padded right with spaces.
    pub user: [u8; 6],
    pub password: PasswordHash,
    /// The last record that changed the password, or the user of a session with a password, or that ended the
    /// connections of a drop copy session; 0 = none.
    pub sequence: Sequence,
    /// Date of the last day on which another user had the session id, YYYYMMDD; 0 = none. Of an earlier trading
    /// session, order entry replays only later days.
    pub other_user_until: u32,
    pub access: Access,
}
