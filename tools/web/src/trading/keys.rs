//! API keys. A key is an OUCH user and its password, and its secret is derived from both, so nothing is stored.

use data_encoding::BASE64;
use hmac::{Hmac, KeyInit, Mac};
use lockstep_wire::soup::Login;
use sha2::Sha256;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{fmt, fs, io};
use zeroize::Zeroizing;

const MASTER_KEY_BYTES: usize = 32;
/// How far a request's timestamp may be from this host's clock, as at Coinbase.
const SKEW_SECONDS_MAX: f64 = 30.0;

#[derive(Clone)]
pub struct MasterKey(Hmac<Sha256>);

#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    #[error("cannot read the master key {0:?}: {1}; `head -c 32 /dev/urandom` makes a new one")]
    Read(PathBuf, io::Error),
    #[error("the master key {0:?} has mode {1:04o}, which gives all users access: chmod o= it")]
    Mode(PathBuf, u32),
    #[error("the master key {0:?} must have exactly {MASTER_KEY_BYTES} random bytes")]
    Length(PathBuf),
}

/// The credentials of a request, as it states them.
#[derive(Clone, Copy)]
pub(super) struct Credentials<'a> {
    pub key: &'a str,
    pub passphrase: &'a str,
    /// Seconds since the Unix epoch, perhaps with a fraction.
    pub timestamp: &'a str,
    pub signature: &'a str,
}

impl MasterKey {
    pub fn new(bytes: &[u8]) -> Self {
        Self(keyed(bytes))
    }

    pub fn load(path: &Path) -> Result<Self, KeyError> {
        let unreadable = |error| KeyError::Read(path.to_owned(), error);
        let file = fs::File::open(path).map_err(unreadable)?;
        let mode = file.metadata().map_err(unreadable)?.permissions().mode() & 0o777;
        if mode & 0o007 != 0 {
            return Err(KeyError::Mode(path.to_owned(), mode));
        }
        let mut bytes = Zeroizing::new(Vec::with_capacity(2 * MASTER_KEY_BYTES));
        file.take(MASTER_KEY_BYTES as u64 + 1).read_to_end(&mut bytes).map_err(unreadable)?;
        if bytes.len() == MASTER_KEY_BYTES { Ok(Self::new(&bytes)) } else { Err(KeyError::Length(path.to_owned())) }
    }

    /// The secret of a key, in Base64, as clients take it.
    pub fn secret(&self, login: &Login) -> String {
        BASE64.encode(&self.derive(login))
    }

    /// Issued secrets depend on this function, so it must never change. The user is padded to a fixed length.
    fn derive(&self, login: &Login) -> [u8; 32] {
        let mac = self.0.clone().chain_update(login.user.padded()).chain_update(login.password.as_bytes());
        mac.finalize().into_bytes().into()
    }

    /// Checks the signature over the timestamp and `parts`, in constant time. The result cannot depend on which keys
    /// exist, because this process does not know them.
    pub(super) fn verify(&self, credentials: Credentials<'_>, parts: &[&[u8]], now_ns: u64) -> Option<Login> {
        let seconds: f64 = credentials.timestamp.parse().ok()?;
        let is_recent = (seconds - now_ns as f64 / 1e9).abs() <= SKEW_SECONDS_MAX;
        let login = Login::new(credentials.key, credentials.passphrase, 0).ok()?;
        let mut mac = keyed(&self.derive(&login)).chain_update(credentials.timestamp);
        parts.iter().for_each(|part| mac.update(part));
        mac.verify_slice(&BASE64.decode(credentials.signature.as_bytes()).ok()?).ok()?;
        is_recent.then_some(login)
    }
}

fn keyed(key: &[u8]) -> Hmac<Sha256> {
    Hmac::new_from_slice(key).expect("HMAC takes a key of any length")
}

impl fmt::Debug for MasterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MasterKey")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Python's `hmac` has calculated the expected values.
    #[test]
    fn a_signature_covers_the_credentials_the_time_and_the_request() {
        let master = MasterKey::new(&[7; 32]);
        assert_eq!(
            master.secret(&Login::new("bot1", "secret", 0).unwrap()),
            "OUKna6O2Zgn2nejXnCFVYv5fOm61NhEl7FClGIUFllo="
        );
        let signed = Credentials {
            key: "BOT1",
            passphrase: "Secret",
            timestamp: "1000",
            signature: "kPAswSynPUX87FAV9lgPaWxjNI8IzeUE/qrNL1i1gyk=",
        };
        let passes = |credentials, path: &str, now: u64| {
            master.verify(credentials, &[b"GET", path.as_bytes()], now * 1_000_000_000).is_some()
        };
        assert_eq!([969, 970, 1030, 1031].map(|now| passes(signed, "/fills", now)), [false, true, true, false]);
        assert!(!passes(signed, "/fills?", 1000));
        for changed in [
            Credentials { key: "BOT2", ..signed },
            // The same bytes, divided differently.
            Credentials { key: "BOT1S", passphrase: "ecret", ..signed },
            Credentials { passphrase: "other", ..signed },
            Credentials { timestamp: "1001", ..signed },
            Credentials { signature: "", ..signed },
        ] {
            assert!(!passes(changed, "/fills", 1000));
        }
    }
}
