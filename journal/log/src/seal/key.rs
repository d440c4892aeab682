//! The secret key of a seal, and its HMAC-SHA-256 (RFC 2104).

use super::{Hash, SealError};
use crate::primitives::bytes::get_u64;
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

const KEY_LENGTH_MIN: usize = 16;

/// A secret key. It is never printed, and its memory is wiped when it is dropped.
#[derive(Clone)]
pub struct SealKey {
    hmac: Hmac<Sha256>,
    id: u64,
}

impl std::fmt::Debug for SealKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SealKey({:016x})", self.id)
    }
}

impl SealKey {
    /// Takes the content of a key file, which must have at least 16 bytes. All of them are used.
    pub fn new(bytes: &[u8]) -> Result<Self, SealError> {
        if bytes.len() < KEY_LENGTH_MIN {
            let length = bytes.len();
            return Err(SealError::ShortKey { length });
        }
        let hash: Hash = Sha256::digest(bytes).into();
        Ok(Self {
            hmac: keyed(bytes),
            // 0 means "no key".
            id: get_u64(&hash, 0).max(1),
        })
    }

    /// The first 8 bytes of the key's SHA-256. It identifies the key without revealing it.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// HMAC-SHA-256. Never compare the result with `==`; use [`SealKey::verify`].
    pub fn mac(&self, message: &[u8]) -> Hash {
        self.hmac.clone().chain_update(message).finalize().into_bytes().into()
    }

    /// Returns whether `mac` is the MAC of `message`, in constant time.
    pub fn verify(&self, message: &[u8], mac: &[u8]) -> bool {
        self.mac(message).ct_eq(mac).into()
    }
}

fn keyed(key: &[u8]) -> Hmac<Sha256> {
    Hmac::new_from_slice(key).expect("HMAC takes a key of any length")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_hmac_sha_256() {
        // RFC 4231, cases 1, 2 and 6.
        let mac = |key: &[u8], message: &[u8]| {
            // The key of case 2 is shorter than `new` allows.
            let key = SealKey { hmac: keyed(key), id: 1 };
            hex::encode(key.mac(message))
        };
        assert_eq!(mac(&[0x0b; 20], b"Hi There"), "b0344c61d8db38535ca8afceaf0bf12b881dc200c9833da726e9376c2e32cff7");
        assert_eq!(
            mac(b"Jefe", b"what do ya want for nothing?"),
            "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843"
        );
        let long = b"Test Using Larger Than Block-Size Key - Hash Key First";
        assert_eq!(mac(&[0xaa; 131], long), "60e431591ee0b67f0d8a26aacbf5b77f8e0bc6213728c5140546040f0ee37f54");
    }

    #[test]
    fn only_the_whole_mac_of_the_message_verifies() {
        let key = SealKey::new(b"0123456789abcdef").unwrap();
        let mac = key.mac(b"message");
        assert!(key.verify(b"message", &mac));
        assert!(!key.verify(b"massage", &mac));
        for at in 0..mac.len() {
            let mut forged = mac;
            forged[at] ^= 1;
            assert!(!key.verify(b"message", &forged), "{at}");
            assert!(!key.verify(b"message", &mac[..at]), "{at}");
        }
    }

    #[test]
    fn a_short_key_is_refused_and_none_is_printed() {
        let short = SealKey::new(b"too short").unwrap_err();
        assert_eq!(short, SealError::ShortKey { length: 9 });
        let key = SealKey::new(b"0123456789abcdef").unwrap();
        assert!(!format!("{key:?}").contains("0123456789abcdef"));
        assert_ne!(key.id(), SealKey::new(b"0123456789abcdeF").unwrap().id());
    }
}
