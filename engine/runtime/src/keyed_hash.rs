//! A hash with a secret key, so that an attacker cannot choose addresses that share a place in a table.

use std::hash::{DefaultHasher, Hasher};

/// A hash with a random key, which is new at each start.
#[derive(Clone, Copy, Debug)]
pub struct KeyedHash(pub [u8; 16]);

impl KeyedHash {
    pub fn of(&self, value: u64) -> u64 {
        let mut hasher = DefaultHasher::new();
        hasher.write(&self.0);
        hasher.write_u64(value);
        hasher.finish()
    }
}
