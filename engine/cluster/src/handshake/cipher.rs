//! Noise's cipher `AESGCM` (revision 34, section 12.4), as a call of `aes-gcm`.
//!
//! `snow` has the same adapter, but that one expands the key again for every message, and copies the message before it
//! encrypts it in place. The bytes on the wire are the same.

use crate::protocol::channel::TAG_LENGTH;
use aes_gcm::aead::inout::InOutBuf;
use aes_gcm::{AeadInOut, Aes256Gcm, KeyInit};
use snow::types::Cipher;

/// Holds the expanded key, which is wiped when it is replaced or dropped.
#[derive(Default)]
pub(super) struct AesGcm(Option<Aes256Gcm>);

impl AesGcm {
    fn keyed(&self) -> &Aes256Gcm {
        self.0.as_ref().expect("snow uses no cipher before it has set the key")
    }
}

/// 32 zero bits, followed by the counter in big-endian order.
fn nonce_bytes(counter: u64) -> [u8; 12] {
    let mut bytes = [0; 12];
    bytes[4..].copy_from_slice(&counter.to_be_bytes());
    bytes
}

impl Cipher for AesGcm {
    fn name(&self) -> &'static str {
        "AESGCM"
    }

    fn set(&mut self, key: &[u8; 32]) {
        self.0 = Some(Aes256Gcm::new(key.into()));
    }

    fn encrypt(&self, nonce: u64, associated: &[u8], plaintext: &[u8], out: &mut [u8]) -> usize {
        let (body, rest) = out.split_at_mut(plaintext.len());
        let buffer = InOutBuf::new(plaintext, body).expect("the lengths are equal");
        let tag = self.keyed().encrypt_inout_detached(&nonce_bytes(nonce).into(), associated, buffer);
        rest[..TAG_LENGTH].copy_from_slice(&tag.expect("a Noise message is shorter than 64 KiB"));
        plaintext.len() + TAG_LENGTH
    }

    fn decrypt(&self, nonce: u64, associated: &[u8], message: &[u8], out: &mut [u8]) -> Result<usize, snow::Error> {
        let (body, tag) = message.split_last_chunk::<TAG_LENGTH>().ok_or(snow::Error::Decrypt)?;
        let out = out.get_mut(..body.len()).ok_or(snow::Error::Decrypt)?;
        let buffer = InOutBuf::new(body, out).expect("the lengths are equal");
        let opened = self.keyed().decrypt_inout_detached(&nonce_bytes(nonce).into(), associated, buffer, tag.into());
        opened.map(|()| body.len()).map_err(|_| snow::Error::Decrypt)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use snow::params::CipherChoice;
    use snow::resolvers::{CryptoResolver, DefaultResolver};

    /// Release 0.4.0 uses the adapter of `snow`.
    #[test]
    fn agrees_with_the_adapter_of_snow_across_rekeying() {
        let mut theirs = DefaultResolver.resolve_cipher(&CipherChoice::AESGCM).unwrap();
        let mut ours = AesGcm::default();
        assert_eq!(ours.name(), theirs.name());
        ours.set(&[7; 32]);
        theirs.set(&[7; 32]);
        for (nonce, length) in [(0, 0), (1, 1), (256, 15), (1 << 32, 16), (3, 418), (u64::MAX - 1, 16 << 10)] {
            let plaintext = Vec::from_iter((0..length).map(|at| at as u8));
            let associated = &plaintext[..length % 33];
            let [mut expected, mut message] = [(); 2].map(|()| vec![0; length + TAG_LENGTH]);
            theirs.encrypt(nonce, associated, &plaintext, &mut expected);
            assert_eq!(ours.encrypt(nonce, associated, &plaintext, &mut message), message.len());
            assert!(message == expected, "{length} bytes");

            let mut opened = vec![0; length];
            assert_eq!(ours.decrypt(nonce, associated, &message, &mut opened), Ok(length));
            assert!(opened == plaintext, "{length} bytes");
            assert_eq!(ours.decrypt(nonce + 1, associated, &message, &mut opened), Err(snow::Error::Decrypt));
            message[length / 2] ^= 1;
            assert_eq!(ours.decrypt(nonce, associated, &message, &mut opened), Err(snow::Error::Decrypt));
            ours.rekey();
            theirs.rekey();
        }
    }
}
