//! A keyed hash, so that an attacker cannot choose addresses that collide in a table.

use siphasher::sip::SipHasher13;

/// SipHash-1-3 with a random key, which is new at each start.
#[derive(Clone, Copy, Debug)]
pub struct KeyedHash(pub [u8; 16]);

impl KeyedHash {
    pub fn of(&self, value: u64) -> u64 {
        SipHasher13::new_with_key(&self.0).hash(&value.to_le_bytes())
    }
}
