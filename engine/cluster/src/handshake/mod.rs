//! Mutual authentication of two nodes by a Noise handshake with a pre-shared key. The handshake does no I/O.
//!
//! ```text
//! initiator ──opening:      psk, e, hello (once for each key)──▶ responder
//!           ◀─response:     e, ee, hello──
//!           ──confirmation: the first transport message──▶
//! ```
//! **Invariant:** an opening can be replayed, so the responder acts on nothing before the confirmation. The layout is
//! normative in `docs/reference/cluster-protocol.md`.

mod cipher;
mod error;
mod hello;
mod noise;
pub(crate) mod retired_keys;
#[cfg(test)]
pub(crate) mod tests;

pub use error::HandshakeError;
pub use hello::{Hello, Identity};
pub use noise::HandshakeKey;

use crate::keys::{Fingerprint, KEYS_MAX};
use crate::protocol::channel::{Channel, TAG_LENGTH};
use lockstep_journal::ClusterId;
use lockstep_runtime::platform::SharedPlatform;
use noise::Role;
use snow::{HandshakeState, TransportState};
use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, transmute};

const MAGIC: [u8; 8] = *b"LKSGROUP";
/// The newest and the oldest protocol version that this binary supports. Two nodes use the newest
/// one that both support.
pub const LINK_VERSION: u8 = 0;
const LINK_VERSION_OLDEST: u8 = 0;

pub const PREAMBLE_LENGTH: usize = size_of::<Preamble>();
pub const OPENING_LENGTH: usize = size_of::<Opening>();
pub const RESPONSE_LENGTH: usize = size_of::<Response>();
/// The reason of a refusal, or 0, and its tag.
pub const CONFIRMATION_LENGTH: usize = 1 + TAG_LENGTH;

/// An ephemeral public key, an encrypted hello, and its tag.
type NoiseMessage = [u8; 32 + size_of::<Hello>() + TAG_LENGTH];

#[derive(Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
struct Versions {
    newest: u8,
    oldest: u8,
}

/// The start of each side's first message, in every version of the protocol.
#[derive(FromBytes, IntoBytes, Immutable)]
#[repr(C)]
struct Preamble {
    magic: [u8; 8],
    versions: Versions,
    /// If not 0, the responder could not read the opening for this reason, and nothing follows.
    refusal: u8,
    /// In a response: the index of the offer that it responds to. In an opening: the sender's partition.
    offer: u8,
}

/// The cleartext part of an opening. It is the Noise prologue, so a change to it fails the handshake.
#[derive(FromBytes, IntoBytes, Immutable)]
#[repr(C)]
struct Prologue {
    preamble: Preamble,
    /// It distinguishes a node of another cluster from one of this cluster with a wrong key.
    cluster_id: [u8; 16],
    /// The key of each offer; 0 = no offer.
    fingerprints: [U64; KEYS_MAX],
}

#[derive(FromBytes, IntoBytes, Immutable)]
#[repr(C)]
struct Opening {
    prologue: Prologue,
    offers: [NoiseMessage; KEYS_MAX],
}

#[derive(FromBytes, IntoBytes, Immutable)]
#[repr(C)]
struct Response {
    preamble: Preamble,
    message: NoiseMessage,
}

impl Versions {
    const SUPPORTED: Self = Self { newest: LINK_VERSION, oldest: LINK_VERSION_OLDEST };

    /// The newest version in both ranges.
    fn common(self, other: Self) -> Option<u8> {
        let newest = self.newest.min(other.newest);
        (newest >= self.oldest.max(other.oldest)).then_some(newest)
    }
}

impl Preamble {
    fn new(versions: Versions, refusal: u8, offer: u8) -> Self {
        Self { magic: MAGIC, versions, refusal, offer }
    }

    /// `None`: more bytes are needed.
    fn read(bytes: &[u8]) -> Result<Option<Self>, HandshakeError> {
        let Ok((preamble, _)) = Self::read_from_prefix(bytes) else {
            return Ok(None);
        };
        let Versions { newest, oldest } = preamble.versions;
        if preamble.magic != MAGIC {
            Err(HandshakeError::NotANode)
        } else if Versions::SUPPORTED.common(preamble.versions).is_none() {
            Err(HandshakeError::Version { newest, oldest })
        } else {
            Ok(Some(preamble))
        }
    }
}

/// The response to an opening that cannot be read. It has only the reason, because the receiver is unauthenticated.
pub fn refusal(why: &HandshakeError) -> [u8; PREAMBLE_LENGTH] {
    transmute!(Preamble::new(Versions::SUPPORTED, why.number(), 0))
}

/// Says more exactly why an `opening` was refused, if it claims another partition. Partitions have different keys, so
/// this cannot be authenticated.
pub fn explain(why: HandshakeError, opening: &[u8], partition: u8) -> HandshakeError {
    match (why, Preamble::read(opening)) {
        (HandshakeError::ForeignOpening, Ok(Some(Preamble { offer: found, .. }))) if found != partition => {
            HandshakeError::OtherPartition { ours: partition.into(), found: found.into() }
        }
        _ => why,
    }
}

/// The side that has connected, while it awaits the response.
#[derive(Debug)]
pub struct Initiator {
    ours: Hello,
    offers: Vec<(Fingerprint, HandshakeState)>,
}

impl Initiator {
    /// Returns the opening to send. It offers each of the keys.
    pub fn open(
        ours: Hello,
        keys: &[HandshakeKey],
        platform: &SharedPlatform,
    ) -> Result<(Self, [u8; OPENING_LENGTH]), HandshakeError> {
        assert!(keys.len() <= KEYS_MAX, "an opening has no space for {} keys", keys.len());
        let mut opening = Opening::new_zeroed();
        opening.prologue = Prologue {
            preamble: Preamble::new(ours.versions, 0, ours.partition.get() as u8),
            cluster_id: ours.cluster_id,
            fingerprints: std::array::from_fn(|at| Fingerprint::encode(keys.get(at).map(|key| key.fingerprint)).into()),
        };
        let mut offers = Vec::with_capacity(KEYS_MAX);
        for (key, offer) in keys.iter().zip(&mut opening.offers) {
            let prologue = opening.prologue.as_bytes();
            let mut noise = noise::begin(Role::Initiator, key, prologue, platform);
            *offer = write_hello(&mut noise, &ours)?;
            offers.push((key.fingerprint, noise));
        }
        Ok((Self { ours, offers }, transmute!(opening)))
    }

    /// Reads the [`RESPONSE_LENGTH`] bytes at the start of `bytes`. `None`: more are needed. After any other result the
    /// initiator is used up. An error is not authenticated; see [`Session::refusal`] for one that is.
    pub fn read_response(&mut self, bytes: &[u8]) -> Result<Option<Session>, HandshakeError> {
        if let Some(preamble) = Preamble::read(bytes)?.filter(|p| p.refusal != 0) {
            return Err(HandshakeError::Unauthenticated(preamble.refusal));
        }
        let Ok((Response { preamble, message }, _)) = Response::read_from_prefix(bytes) else {
            return Ok(None);
        };
        let offer = self.offers.drain(..).nth(preamble.offer.into());
        let (key, mut noise) = offer.ok_or(HandshakeError::Tampered)?;
        let theirs = read_hello(&mut noise, &message, &preamble)?;
        Session::new(self.ours, theirs, key, noise).map(Some)
    }
}

/// The side that has accepted a connection, after it has read the opening.
#[derive(Debug)]
pub struct Responder {
    /// A node with the key has written it, but perhaps not on this connection.
    pub theirs: Hello,
    pub key: Fingerprint,
    offer: u8,
    noise: HandshakeState,
}

impl Responder {
    /// Reads the [`OPENING_LENGTH`] bytes at the start of `bytes`, and chooses the first offer whose key this node has.
    /// `None`: more bytes are needed. An error is reported to the sender by [`refusal`].
    pub fn read_opening(
        bytes: &[u8],
        cluster_id: ClusterId,
        keys: &[HandshakeKey],
        platform: &SharedPlatform,
    ) -> Result<Option<Self>, HandshakeError> {
        // No node begins a connection with a refusal.
        if Preamble::read(bytes)?.is_some_and(|preamble| preamble.refusal != 0) {
            return Err(HandshakeError::NotANode);
        }
        let Ok((Opening { prologue, offers }, _)) = Opening::read_from_prefix(bytes) else {
            return Ok(None);
        };
        let known = (0..KEYS_MAX).find_map(|at| {
            let fingerprint = Fingerprint::decode(prologue.fingerprints[at].get())?;
            Some((at, keys.iter().find(|key| key.fingerprint == fingerprint)?))
        });
        let (offer, key) = match known {
            Some(known) => known,
            None if prologue.cluster_id == cluster_id.0 => return Err(HandshakeError::OtherKey),
            None => return Err(HandshakeError::ForeignOpening),
        };
        let mut noise = noise::begin(Role::Responder, key, prologue.as_bytes(), platform);
        Ok(Some(Self {
            theirs: read_hello(&mut noise, &offers[offer], &prologue.preamble)?,
            key: key.fingerprint,
            offer: offer as u8,
            noise,
        }))
    }

    /// Returns the response to send. `verdict`: whether this node accepts [`Self::theirs`].
    pub fn respond(
        mut self,
        mut ours: Hello,
        verdict: Result<(), HandshakeError>,
    ) -> Result<(Session, [u8; RESPONSE_LENGTH]), HandshakeError> {
        ours.refusal = verdict.err().map_or(0, |why| why.number());
        let response = Response {
            preamble: Preamble::new(ours.versions, 0, self.offer),
            message: write_hello(&mut self.noise, &ours)?,
        };
        let session = Session::new(ours, self.theirs, self.key, self.noise)?;
        Ok((session, transmute!(response)))
    }
}

fn write_hello(noise: &mut HandshakeState, hello: &Hello) -> Result<NoiseMessage, HandshakeError> {
    let mut message = NoiseMessage::new_zeroed();
    // The buffer has the exact length, so only the ephemeral key can fail.
    let written = noise.write_message(hello.as_bytes(), &mut message);
    written.map_err(|_| HandshakeError::NoRandomness)?;
    Ok(message)
}

fn read_hello(
    noise: &mut HandshakeState,
    message: &NoiseMessage,
    preamble: &Preamble,
) -> Result<Hello, HandshakeError> {
    let mut hello = Hello::new_zeroed();
    match noise.read_message(message, hello.as_mut_bytes()) {
        Ok(_) if hello.versions == preamble.versions => Ok(hello),
        _ => Err(HandshakeError::Tampered),
    }
}

/// Either side, after the response.
#[derive(Debug)]
pub struct Session {
    pub ours: Hello,
    pub theirs: Hello,
    /// The key that has authenticated the handshake.
    pub key: Fingerprint,
    /// Chosen from the ranges in the hellos, which are authenticated, so an attacker cannot force an older one.
    version: u8,
    noise: TransportState,
}

impl Session {
    fn new(ours: Hello, theirs: Hello, key: Fingerprint, noise: HandshakeState) -> Result<Self, HandshakeError> {
        let Versions { newest, oldest } = theirs.versions;
        let version = ours.versions.common(theirs.versions);
        let noise = noise.into_transport_mode();
        Ok(Self {
            ours,
            theirs,
            key,
            version: version.ok_or(HandshakeError::Version { newest, oldest })?,
            noise: noise.expect("the pattern has two messages"),
        })
    }

    /// For the initiator: the responder's authenticated refusal, if it has sent one.
    pub fn refusal(&self) -> Option<HandshakeError> {
        self.decode_refusal(self.theirs.refusal)
    }

    /// For the initiator: the confirmation to send. `verdict`: whether it accepts the responder.
    pub fn confirm(&mut self, verdict: Result<(), HandshakeError>) -> [u8; CONFIRMATION_LENGTH] {
        let number = verdict.err().map_or(0, |why| why.number());
        let mut message = [0; CONFIRMATION_LENGTH];
        let written = self.noise.write_message(&[number], &mut message);
        written.expect("the buffer has the exact length");
        message
    }

    /// For the responder: `Ok` if the initiator is authenticated and accepts this node.
    pub fn read_confirmation(&mut self, message: &[u8; CONFIRMATION_LENGTH]) -> Result<(), HandshakeError> {
        let mut number = [0];
        let read = self.noise.read_message(message, &mut number);
        read.map_err(|_| HandshakeError::Tampered)?;
        self.decode_refusal(number[0]).map_or(Ok(()), Err)
    }

    fn decode_refusal(&self, number: u8) -> Option<HandshakeError> {
        // Both ranks are those sent on this connection, so both sides come to the same result.
        let ours = self.ours.timeline_rank();
        let theirs = self.theirs.timeline_rank();
        // Membership indices of two timelines are unrelated. A fenced node that repairs its files states no timeline.
        let timeline_id = self.ours.timeline_id();
        let is_comparable = timeline_id.is_none() || timeline_id == self.theirs.timeline_id();
        match number {
            0 => None,
            18 => Some(HandshakeError::OtherPartition {
                ours: self.ours.partition.get(),
                found: self.theirs.partition.get(),
            }),
            5 if is_comparable => Some(HandshakeError::Removed(self.theirs.membership_index.get())),
            13 if theirs.supersedes(&ours) => Some(HandshakeError::Superseded(theirs)),
            _ => Some(HandshakeError::ByPeer(number)),
        }
    }

    /// The channel for the frames after the confirmation. It encrypts unless both sides allow cleartext.
    pub fn into_channel(self) -> Channel {
        if self.ours.allows_cleartext() && self.theirs.allows_cleartext() {
            Channel::cleartext(self.version)
        } else {
            Channel::encrypted(self.version, self.noise)
        }
    }
}
