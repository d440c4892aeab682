//! API keys (decision 0148). A key is an OUCH user. Its secret and its OUCH password are derived from a master key, its
//! name and its passphrase, so nothing is stored, and no client has the password.
//!
//! **Invariant:** issued keys depend on the derivations, so these never change.

use data_encoding::{BASE64, HEXLOWER};
use hmac::{Hmac, KeyInit, Mac};
use lockstep_record::PARTITION_SHIFT;
use lockstep_wire::soup::{CredentialError, Login, User};
use sha2::Sha256;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{fmt, fs, io};
use zeroize::Zeroizing;

const MASTER_KEY_BYTES: usize = 32;
/// How far a request's timestamp may be from this host's clock, as at Coinbase.
const SKEW_SECONDS_MAX: f64 = 30.0;

const PASSPHRASE_LENGTH: usize = 10;
const PASSWORD_LENGTH: usize = 10;

/// The master keys that the API accepts.
#[derive(Clone, Debug)]
pub struct MasterKeys(Vec<MasterKey>);

#[derive(Clone)]
pub struct MasterKey(Hmac<Sha256>);

/// Each kind has other secrets and passwords, so a client cannot choose the kind of its key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KeyKind {
    #[default]
    Trading,
    ReadOnly,
    /// Issued by release 0.3.0: the passphrase is the OUCH password.
    Legacy,
}

/// What a master key derives from a name and a passphrase.
#[derive(Clone, Copy)]
#[expect(missing_debug_implementations, reason = "it holds a secret")]
pub struct Key {
    pub login: Login,
    pub kind: KeyKind,
    secret: [u8; 32],
}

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

impl KeyKind {
    /// What this key's fills add to the public `trade_id`. Release 0.3.0 included the partition. Its keys keep those
    /// ids, because a bot would take a renamed fill for a new one.
    pub(super) fn trade_id_offset(self, partition: u8) -> u64 {
        match self {
            Self::Trading | Self::ReadOnly => 0,
            Self::Legacy => u64::from(partition) << PARTITION_SHIFT,
        }
    }
}

impl MasterKeys {
    pub fn load<'a>(paths: impl Iterator<Item = &'a PathBuf>) -> Result<Self, KeyError> {
        paths.map(|path| MasterKey::load(path)).collect::<Result<_, _>>().map(Self)
    }

    /// The fingerprint of each master key, in hexadecimal.
    pub fn fingerprints(&self) -> Vec<String> {
        self.0.iter().map(|master| HEXLOWER.encode(&master.fingerprint())).collect()
    }

    /// Checks the signature over the timestamp and `parts`, comparing in constant time. The result cannot depend on
    /// which keys exist, because this process does not know them.
    pub(super) fn verify(&self, credentials: Credentials<'_>, parts: &[&[u8]], now_ns: u64) -> Option<Key> {
        let seconds: f64 = credentials.timestamp.parse().ok()?;
        let is_recent = (seconds - now_ns as f64 / 1e9).abs() <= SKEW_SECONDS_MAX;
        if !is_recent || credentials.passphrase.len() > PASSPHRASE_LENGTH {
            return None;
        }
        let signature = BASE64.decode(credentials.signature.as_bytes()).ok()?;
        for kind in [KeyKind::Trading, KeyKind::ReadOnly, KeyKind::Legacy] {
            for master in &self.0 {
                let secret = master.secret(kind, credentials.key, credentials.passphrase).ok()?;
                let mut mac = keyed(&secret).chain_update(credentials.timestamp);
                parts.iter().for_each(|part| mac.update(part));
                if mac.verify_slice(&signature).is_ok() {
                    let login = master.login(kind, credentials.key, credentials.passphrase).ok()?;
                    return Some(Key { login, kind, secret });
                }
            }
        }
        None
    }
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

    /// Identifies the master key in the log and in the metrics.
    pub fn fingerprint(&self) -> [u8; 6] {
        *self.mac(&[b"lockstep fingerprint"]).first_chunk().expect("a MAC has 32 bytes")
    }

    pub fn derive(&self, kind: KeyKind, name: &str, passphrase: &str) -> Result<Key, CredentialError> {
        Ok(Key { login: self.login(kind, name, passphrase)?, kind, secret: self.secret(kind, name, passphrase)? })
    }

    fn secret(&self, kind: KeyKind, name: &str, passphrase: &str) -> Result<[u8; 32], CredentialError> {
        let user = User::new(name)?;
        // Each label, also of a password, is longer than the input of a legacy secret, so no input has two meanings.
        let label = match kind {
            KeyKind::Trading => b"lockstep secret T",
            KeyKind::ReadOnly => b"lockstep secret R",
            KeyKind::Legacy => {
                let login = Login::new(name, passphrase, 0)?;
                return Ok(self.mac(&[user.padded(), login.password.as_bytes()]));
            }
        };
        Ok(self.mac(&[label, user.padded(), passphrase.as_bytes()]))
    }

    fn login(&self, kind: KeyKind, name: &str, passphrase: &str) -> Result<Login, CredentialError> {
        let label = match kind {
            KeyKind::Trading => b"lockstep password T",
            KeyKind::ReadOnly => b"lockstep password R",
            KeyKind::Legacy => return Login::new(name, passphrase, 0),
        };
        let password = self.mac(&[label, User::new(name)?.padded(), passphrase.as_bytes()]);
        // The 64 characters from `!` on include no lower-case letter, which OUCH would fold.
        let password = String::from_iter(password[..PASSWORD_LENGTH].iter().map(|byte| char::from(b'!' + byte % 64)));
        Login::new(name, &password, 0)
    }

    fn mac(&self, parts: &[&[u8]]) -> [u8; 32] {
        let mut mac = self.0.clone();
        parts.iter().for_each(|part| mac.update(part));
        mac.finalize().into_bytes().into()
    }
}

impl Key {
    /// The secret in Base64, as clients take it.
    pub fn secret(&self) -> String {
        BASE64.encode(&self.secret)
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
            master.derive(KeyKind::Legacy, "bot1", "secret").unwrap().secret(),
            "OUKna6O2Zgn2nejXnCFVYv5fOm61NhEl7FClGIUFllo="
        );
        let master = MasterKeys(vec![master]);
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

    /// Python's `hmac` has calculated the expected values.
    #[test]
    fn golden_derivations() {
        let master = MasterKey::new(&[7; 32]);
        for (kind, secret, password) in [
            (KeyKind::Trading, "px2p74e8EA8SX2ki5S7oG3EVpiEctKrwdGfaEYBxwIY=", br#"5HTN(:>T9H"#),
            (KeyKind::ReadOnly, "rlwX4LvYqgCgup9TPXimQikBPXyp82Zm9DoAe2G+I6k=", br#"27N'9R;Y;G"#),
        ] {
            let key = master.derive(kind, "bot1", "00010abcDE").unwrap();
            assert_eq!(key.secret(), secret);
            assert_eq!(key.login.password.as_bytes(), password);
        }
        assert_eq!(MasterKeys(vec![master]).fingerprints(), ["5e013e953dc9"]);
    }

    #[test]
    fn a_secret_proves_its_kind_its_passphrase_and_its_master_key() {
        let [new, old] = [1, 2].map(|byte| MasterKey::new(&[byte; 32]));
        let both = MasterKeys(vec![new.clone(), old.clone()]);
        let only_new = MasterKeys(vec![new]);
        for kind in [KeyKind::Trading, KeyKind::ReadOnly, KeyKind::Legacy] {
            let key = old.derive(kind, "BOT1", "00010ABCDE").unwrap();
            let signature = BASE64.encode(&keyed(&key.secret).chain_update("0").finalize().into_bytes());
            let verify = |masters: &MasterKeys, passphrase: &str| {
                let credentials = Credentials { key: "BOT1", passphrase, timestamp: "0", signature: &signature };
                masters.verify(credentials, &[], 0).map(|it| it.kind)
            };
            assert_eq!(verify(&both, "00010ABCDE"), Some(kind));
            assert_eq!(verify(&only_new, "00010ABCDE"), None);
            assert_eq!(verify(&both, "00011ABCDE"), None);
            let password = str::from_utf8(key.login.password.as_bytes()).unwrap();
            assert_eq!(verify(&both, password).is_some(), kind == KeyKind::Legacy);
        }
    }
}
