//! Configures `snow`, which implements the Noise protocol (<https://noiseprotocol.org/noise.html>, revision 34).

use super::cipher::AesGcm;
use crate::keys::{Fingerprint, Keyring};
use lockstep_journal::seal::SealKey;
use lockstep_runtime::platform::SharedPlatform;
use snow::params::{CipherChoice, DHChoice, HashChoice};
use snow::resolvers::{CryptoResolver, DefaultResolver};
use snow::types::{Cipher, Dh, Hash, Random};
use snow::{Builder, HandshakeState};
use std::fmt;
use std::sync::Arc;
use zeroize::Zeroizing;

/// `psk0` lets the responder reject a peer without the key before any Diffie-Hellman operation.
const PROTOCOL: &str = "Noise_NNpsk0_25519_AESGCM_SHA256";
/// Noise needs exactly 32 bytes, which no other protocol may use. They are the HMAC of this label under the cluster
/// key.
const PSK_LABEL: &[u8] = b"lockstep noise psk";

/// What a handshake needs of a cluster key. The cluster key cannot be derived from it.
#[derive(Clone)]
pub struct HandshakeKey {
    pub fingerprint: Fingerprint,
    pub(super) psk: Zeroizing<[u8; 32]>,
}

impl HandshakeKey {
    /// One for each key, the preferred one first.
    pub fn all(keyring: &Keyring) -> Vec<Self> {
        let derive =
            |key: &SealKey| Self { fingerprint: Fingerprint::of(key), psk: Zeroizing::new(key.mac(PSK_LABEL)) };
        keyring.iter().map(derive).collect()
    }
}

impl PartialEq for HandshakeKey {
    fn eq(&self, other: &Self) -> bool {
        self.fingerprint == other.fingerprint
    }
}

impl fmt::Debug for HandshakeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "HandshakeKey({})", self.fingerprint)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Role {
    Initiator,
    Responder,
}

/// Begins a handshake. It succeeds only if the other side has the same `key` and `prologue`.
pub(super) fn begin(role: Role, key: &HandshakeKey, prologue: &[u8], platform: &SharedPlatform) -> HandshakeState {
    let build = || {
        let resolver = Box::new(Resolver(Arc::clone(platform)));
        let builder = Builder::with_resolver(PROTOCOL.parse()?, resolver);
        let builder = builder.psk(0, &key.psk)?.prologue(prologue)?;
        match role {
            Role::Initiator => builder.build_initiator(),
            Role::Responder => builder.build_responder(),
        }
    };
    build().expect("the parameters are constants")
}

/// The library's primitives, with ephemeral keys from the platform: `getrandom(2)`, or the simulator's seed.
struct Resolver(SharedPlatform);

impl Random for Resolver {
    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), snow::Error> {
        for chunk in bytes.chunks_mut(16) {
            let random = Zeroizing::new(self.0.random_id().map_err(|_| snow::Error::Rng)?);
            chunk.copy_from_slice(&random[..chunk.len()]);
        }
        Ok(())
    }
}

impl CryptoResolver for Resolver {
    fn resolve_rng(&self) -> Option<Box<dyn Random>> {
        Some(Box::new(Self(Arc::clone(&self.0))))
    }

    fn resolve_dh(&self, choice: &DHChoice) -> Option<Box<dyn Dh>> {
        DefaultResolver.resolve_dh(choice)
    }

    fn resolve_hash(&self, choice: &HashChoice) -> Option<Box<dyn Hash>> {
        DefaultResolver.resolve_hash(choice)
    }

    fn resolve_cipher(&self, choice: &CipherChoice) -> Option<Box<dyn Cipher>> {
        (*choice == CipherChoice::AESGCM).then(|| Box::<AesGcm>::default() as _)
    }
}
