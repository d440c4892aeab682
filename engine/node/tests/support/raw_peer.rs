//! A connection on the peer protocol whose bytes the test writes.
//!
//! The messages are encoded here from docs/reference/cluster-protocol.md, independently of the node's encoder.

use super::client::CLIENTS;
use super::harness::{Cluster, KEY};
use lockstep_cluster::BuildVersion;
use lockstep_journal::Checksum;
use lockstep_journal::seal::SealKey;
use lockstep_net::MemoryStream;
use lockstep_runtime::counters::CounterId;
use snow::params::{CipherChoice, DHChoice, HashChoice};
use snow::resolvers::{CryptoResolver, DefaultResolver};
use snow::types::{Cipher, Dh, Hash, Random};
use snow::{Builder, HandshakeState, TransportState};
use std::io::{Read, Write};
use std::net::SocketAddr;

pub const PREAMBLE: usize = 12;
const HELLO: usize = 256;
const NOISE_MESSAGE: usize = 32 + HELLO + 16;
pub const OPENING: usize = PREAMBLE + 32 + 2 * NOISE_MESSAGE;
pub const RESPONSE: usize = PREAMBLE + NOISE_MESSAGE;

/// Returns the hello that node `from` sends to node `to`.
pub fn hello(from: u64, to: u64) -> Vec<u8> {
    let mut bytes = vec![0; HELLO];
    bytes[..8].copy_from_slice(&from.to_le_bytes());
    bytes[8..16].copy_from_slice(&to.to_le_bytes());
    bytes[16..32].fill(1);
    bytes[32..48].fill(from as u8);
    bytes[48..56].copy_from_slice(&(1u64 << 20).to_le_bytes());
    for voter in 1..=3 {
        bytes[56 + 8 * voter] = voter as u8;
    }
    bytes[168] = 1;
    bytes[180..186].copy_from_slice(BuildVersion::of_this_binary().0.map(u16::to_le_bytes).as_flattened());
    bytes[186] = 1;
    bytes
}

/// Returns the opening that offers `hello` under `key`, and the state of its sender.
pub fn opening(key: &[u8], hello: &[u8]) -> (Vec<u8>, HandshakeState) {
    let key = SealKey::new(key).unwrap();
    let fingerprints = u128::from(key.id()).to_le_bytes();
    let prologue = [b"LKSGROUP\0\0\0\0", &hello[16..32], &fingerprints].concat();
    let psk = key.mac(b"lockstep noise psk");
    let protocol = "Noise_NNpsk0_25519_AESGCM_SHA256".parse().unwrap();
    let builder = Builder::with_resolver(protocol, Box::new(FixedEphemeral));
    let builder = builder.psk(0, &psk).unwrap().prologue(&prologue).unwrap();
    let mut noise = builder.build_initiator().unwrap();
    let mut offers = [0; 2 * NOISE_MESSAGE];
    noise.write_message(hello, &mut offers).unwrap();
    ([&prologue[..], &offers].concat(), noise)
}

pub fn frame(number: u64, content: &[u8]) -> Vec<u8> {
    let mut head = vec![0; 16];
    head[..4].copy_from_slice(&(content.len() as u32).to_le_bytes());
    head[8..].copy_from_slice(&number.to_le_bytes());
    head.extend_from_slice(&content[..content.len().min(64)]);
    let checksum = Checksum::of(&head).0;
    head[4..8].copy_from_slice(&checksum[..4]);
    head.extend_from_slice(&content[content.len().min(64)..]);
    head
}

pub fn refused(cluster: &Cluster, at: usize) -> u64 {
    cluster.nodes[at].counter(CounterId::PeerRejections)
}

pub struct RawPeer {
    pub stream: MemoryStream,
    pub received: Vec<u8>,
    pub is_closed: bool,
    initiator: Option<HandshakeState>,
    transport: Option<TransportState>,
}

/// Returns the address on which a node listens for peers.
pub fn address(cluster: &Cluster, at: usize) -> SocketAddr {
    let member = cluster.nodes[at].config.cluster.this_node();
    member.unwrap().address.socket_addr().unwrap()
}

impl RawPeer {
    pub fn new(cluster: &Cluster, at: usize) -> Self {
        Self::with(cluster.network.connect(CLIENTS, address(cluster, at)))
    }

    pub fn with(stream: MemoryStream) -> Self {
        Self { stream, received: Vec::new(), is_closed: false, initiator: None, transport: None }
    }

    pub fn send(&mut self, cluster: &mut Cluster, bytes: &[u8]) {
        let mut sent = 0;
        cluster.run("the bytes to be sent", |_| {
            match self.stream.write(&bytes[sent..]) {
                Ok(length) => sent += length,
                Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::WouldBlock),
            }
            sent == bytes.len()
        });
    }

    pub fn poll(&mut self) {
        let mut bytes = [0; 4096];
        match self.stream.read(&mut bytes) {
            Ok(0) => self.is_closed = true,
            Ok(length) => self.received.extend_from_slice(&bytes[..length]),
            Err(error) => self.is_closed |= error.kind() != std::io::ErrorKind::WouldBlock,
        }
    }

    pub fn receive(&mut self, cluster: &mut Cluster, length: usize) {
        cluster.run("a response", |_| {
            self.poll();
            self.received.len() >= length
        });
    }

    pub fn await_close(&mut self, cluster: &mut Cluster) {
        cluster.run("the connection to close", |_| {
            self.poll();
            self.is_closed
        });
    }

    /// Connects to the node at `at`, and sends an opening with the cluster key.
    pub fn open(cluster: &mut Cluster, at: usize, hello: &[u8]) -> Self {
        let (bytes, initiator) = opening(KEY, hello);
        let mut peer = Self::new(cluster, at);
        peer.send(cluster, &bytes);
        peer.initiator = Some(initiator);
        peer
    }

    /// Waits for the response. Returns the reason of its refusal, or 0; `None`: the connection was closed instead.
    pub fn read_response(&mut self, cluster: &mut Cluster) -> Option<u8> {
        cluster.run("a response or a close", |_| {
            self.poll();
            self.is_closed || self.received.len() >= RESPONSE
        });
        let message = self.received.get(PREAMBLE..RESPONSE)?;
        let mut noise = self.initiator.take().unwrap();
        let mut hello = [0; HELLO];
        noise.read_message(message, &mut hello).unwrap();
        self.transport = Some(noise.into_transport_mode().unwrap());
        Some(hello[189])
    }

    /// Completes a handshake with the node at `at`.
    pub fn connect(cluster: &mut Cluster, at: usize, hello: &[u8]) -> Self {
        let mut peer = Self::open(cluster, at, hello);
        assert_eq!(peer.read_response(cluster), Some(0));
        let confirmation = peer.encrypt(&[0]);
        peer.send(cluster, &confirmation);
        peer
    }

    /// Returns the next transport message, without a length.
    pub fn encrypt(&mut self, plaintext: &[u8]) -> Vec<u8> {
        let mut message = vec![0; plaintext.len() + 16];
        let noise = self.transport.as_mut().unwrap();
        noise.write_message(plaintext, &mut message).unwrap();
        message
    }

    /// Returns the next message of the stream of frames.
    pub fn message(&mut self, plaintext: &[u8]) -> Vec<u8> {
        let message = self.encrypt(plaintext);
        [&(message.len() as u16).to_be_bytes()[..], &message].concat()
    }
}

/// The library's primitives, without random numbers.
struct FixedEphemeral;

impl Random for FixedEphemeral {
    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), snow::Error> {
        bytes.fill(7);
        Ok(())
    }
}

impl CryptoResolver for FixedEphemeral {
    fn resolve_rng(&self) -> Option<Box<dyn Random>> {
        Some(Box::new(Self))
    }

    fn resolve_dh(&self, choice: &DHChoice) -> Option<Box<dyn Dh>> {
        DefaultResolver.resolve_dh(choice)
    }

    fn resolve_hash(&self, choice: &HashChoice) -> Option<Box<dyn Hash>> {
        DefaultResolver.resolve_hash(choice)
    }

    fn resolve_cipher(&self, choice: &CipherChoice) -> Option<Box<dyn Cipher>> {
        DefaultResolver.resolve_cipher(choice)
    }
}
