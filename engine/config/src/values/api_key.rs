//! The mark of a session that is a key of the trading API (decision 0148).
//!
//! The mark is the standard parameter `keyid` of the session's password hash. It does not enter the calculation, so
//! every release verifies such a hash, and the state machine stores it like any other.

use super::password::{HashCost, parse_hash};
use crate::error::PasswordError;
use argon2::password_hash::PasswordHasher;
use argon2::password_hash::phc::{ParamsString, PasswordHash};
use argon2::{Argon2, KeyId, Params, ParamsBuilder};
use lockstep_wire::soup::Password;

/// The value of `password_argon2id` in `define_session` that revokes a key.
pub const REVOKED: &str = "revoked";
/// `keyid` has these bytes, and then the fingerprint if it is known.
const PREFIX: &[u8] = b"LK";
/// A salt and an output of zeros, which no password yields.
const REVOKED_SUFFIX: &str = "$AAAAAAAAAAAAAAAAAAAAAA$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

/// Identifies a master key.
pub type Fingerprint = [u8; 6];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyMark {
    /// `None` for a key of release 0.3.0, which gets its mark only when it is revoked.
    pub master_key: Option<Fingerprint>,
    pub is_revoked: bool,
}

impl KeyMark {
    /// `None` for an ordinary session.
    pub fn of(hash: &lockstep_core::PasswordHash) -> Option<Self> {
        Self::parse(str::from_utf8(hash.expose()).ok()?)
    }

    /// As [`Self::of`], for a PHC string.
    pub fn parse(hash: &str) -> Option<Self> {
        let params = Params::try_from(&PasswordHash::new(hash).ok()?).ok()?;
        let fingerprint = params.keyid().strip_prefix(PREFIX)?;
        Some(Self { master_key: fingerprint.try_into().ok(), is_revoked: hash.ends_with(REVOKED_SUFFIX) })
    }

    /// The fingerprint as views show it.
    pub fn master_key_text(self) -> String {
        self.master_key.map_or_else(|| "unknown".to_owned(), hex::encode)
    }
}

/// The PHC string of a new key.
pub fn hash(password: &Password, master_key: Fingerprint) -> Result<String, PasswordError> {
    match Argon2::from(params(Some(master_key))).hash_password(password.as_bytes()) {
        Ok(hash) => Ok(hash.to_string()),
        Err(error) => Err(PasswordError::Hashing(error.to_string())),
    }
}

/// The hash of a revoked key: it has the mark, and matches no password.
pub fn revoked_hash(master_key: Option<Fingerprint>) -> lockstep_core::PasswordHash {
    let params = ParamsString::try_from(&params(master_key)).expect("four parameters fit");
    parse_hash(&format!("$argon2id$v=19${params}{REVOKED_SUFFIX}")).expect("the PHC string is valid")
}

fn params(master_key: Option<Fingerprint>) -> Params {
    let id = KeyId::new(&[PREFIX, master_key.as_slice().as_flattened()].concat()).expect("a keyid takes 8 bytes");
    let HashCost { memory_kib, passes } = HashCost::DEFAULT;
    ParamsBuilder::new().m_cost(memory_kib).t_cost(passes).p_cost(1).keyid(id).build().expect("the cost is valid")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_machine_reads_the_same_marks() {
        use lockstep_record::ouch::api_key::{NONE, NONE_REVOKED, REVOKED, VALID};
        let password = Password::new("secret").unwrap();
        let plain = super::super::password::hash_password(&password, HashCost::CHEAP).unwrap();
        assert_eq!(parse_hash(&plain).unwrap().api_key(), NONE);
        assert_eq!(revoked_hash(None).api_key(), NONE_REVOKED);
        // The fingerprint's first two bits are in the same letter as the end of the prefix.
        for master_key in [0x00, 0x40, 0x80, 0xff].map(|byte| [byte; 6]) {
            assert_eq!(parse_hash(&hash(&password, master_key).unwrap()).unwrap().api_key(), VALID);
            assert_eq!(revoked_hash(Some(master_key)).api_key(), REVOKED);
        }
    }

    /// These strings are in logs, so their meaning must never change.
    #[test]
    fn golden_marks() {
        let live = "$c29tZXNhbHQ$aGFzaGhhc2hoYXNo";
        let revoked = &format!("${}${}", "A".repeat(22), "A".repeat(43));
        let text = |keyid: &str, rest: &str| format!("$argon2id$v=19$m=19456,t=2,p=1{keyid}{rest}");
        for (keyid, master_key) in [(",keyid=TEthYmNkZWY", Some(*b"abcdef")), (",keyid=TEs", None)] {
            assert_eq!(KeyMark::parse(&text(keyid, live)), Some(KeyMark { master_key, is_revoked: false }));
            assert_eq!(KeyMark::parse(&text(keyid, revoked)), Some(KeyMark { master_key, is_revoked: true }));
            assert_eq!(revoked_hash(master_key).expose(), text(keyid, revoked).as_bytes());
        }
        for ordinary in [text("", live), text(",keyid=YWJj", live), String::new()] {
            assert_eq!(KeyMark::parse(&ordinary), None);
        }
    }
}
