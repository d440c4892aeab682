//! Fuzz target for the feed server: TCP bytes and retransmission requests from a hostile client.

use crate::bytes::Script;
use lockstep_config::FeedConfig;
use lockstep_core::Capacity;
use lockstep_feed::{FeedDay, Mark, Output, StreamId};
use lockstep_journal::directory::JournalMeta;
use lockstep_journal::storage::MemoryStorage;
use lockstep_journal::{BootId, ClusterId, JournalId, TimelineId};
use lockstep_net::{DatagramSocket, Endpoint, MemoryNetwork, MemoryStream};
use lockstep_order_entry::MemoryHost;
use lockstep_publisher::server::{FeedServerAgent, FeedServerSetup};
use lockstep_publisher::shared::Shared;
use lockstep_publisher::store::{FeedStore, StoreQueue, StoreWorker};
use lockstep_runtime::agent::{Agent, Now};
use lockstep_runtime::counters::Counters;
use lockstep_runtime::worker::Worker;
use lockstep_wire::mold::{self, Packet, Request};
use lockstep_wire::soup::{ServerPacket, split_server};
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

const SESSION: [u8; 10] = *b"  20261217";
const SERVER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1)), 9100);
const CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 2));

/// Counters need a file, so all runs share one. Nothing checks their values.
static COUNTERS: LazyLock<Counters> = LazyLock::new(|| {
    let path = std::env::temp_dir().join(format!("lockstep-fuzz-counters-{}", std::process::id()));
    let counters = Counters::create(&path).unwrap();
    std::fs::remove_file(path).unwrap();
    counters
});

/// Whatever a client sends, it receives well-formed packets, and each message under its own number.
#[allow(clippy::module_inception, reason = "a target is named after its module")]
pub mod feed_server {
    use super::*;

    pub fn run(data: &[u8]) {
        let network = MemoryNetwork::new(1);
        let shared = Arc::<Shared>::default();
        let (mut agent, mut writer, mut worker) = start(&network, &shared);
        let any_port = Endpoint::Unicast(SocketAddr::new(CLIENT, 0));
        let socket = network.bind_datagram(CLIENT, any_port, 1 << 20).unwrap();
        let mut clients = [(); 3].map(|()| Client::new(&network));
        network.advance(Duration::from_millis(1));
        let mut script = Script(data);
        let mut published = 0;
        while !script.is_empty() {
            let action = script.u8();
            let length = script.u8();
            let client = &mut clients[usize::from(action / 8) % 3];
            match action % 8 {
                0 | 1 => drop(client.stream.write(script.take(length.into()))),
                2 => socket.send_to(script.take(length.into()), SERVER).unwrap(),
                3 => *client = Client::new(&network),
                4 => client.stream.finish_sending(),
                5 => network.advance(network.now() + Duration::from_millis(250) * length.into()),
                6 => shared.set_live_until(if length % 2 == 0 { u64::MAX } else { 0 }),
                _ => {
                    for _ in 0..length {
                        published += 1;
                        let mark = Mark { count: published, checksum: 0 };
                        writer.message(StreamId::ITCH, mark, &u64::to_be_bytes(published));
                    }
                    writer.flush().unwrap();
                }
            }
            for _ in 0..3 {
                let monotonic_ns = network.now().as_nanos() as u64;
                worker.do_work(Now { monotonic_ns });
                agent.do_work(Now { monotonic_ns }).unwrap();
                network.advance(network.now() + Duration::from_micros(50));
            }
            clients.iter_mut().for_each(Client::check);
            check_responses(&socket);
        }
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        let request = Request { session: SESSION, number: 2, count: 3 }.encode();
        let seed = |(user, number)| {
            let login = format!("\0\x2FL{user:<26}{number:>20}").into_bytes();
            [&[7, 9, 0, 49][..], &login, &[2, 20], &request, &[7, 9, 5, 8, 6, 1, 5, 20]].concat()
        };
        [("ANY", 1), ("ANY", 12), ("GLIMPS", 1)].map(seed).into()
    }
}

fn start(
    network: &MemoryNetwork,
    shared: &Arc<Shared>,
) -> (FeedServerAgent<MemoryStorage, MemoryHost>, StoreQueue<MemoryStorage>, StoreWorker<MemoryStorage>) {
    let meta = JournalMeta {
        cluster_id: ClusterId([1; 16]),
        journal_id: JournalId([2; 16]),
        timeline_id: TimelineId([3; 16]),
        segment_data_length: 1 << 20,
        created: 0,
    };
    let store = FeedStore::new(&MemoryStorage::new(), BootId([4; 16]));
    let resumed = store.resume(&MemoryStorage::new(), &meta, Capacity::default());
    let mut writer = resumed.unwrap().writer;
    writer.begin_day(&FeedDay { session_name: SESSION, date: 20_261_217, ..FeedDay::default() });
    shared.set_live_until(u64::MAX);
    let setup = FeedServerSetup {
        config: FeedConfig {
            connections_max: 3,
            retransmit_networks: vec!["10.0.0.0/24".parse().unwrap()],
            ..FeedConfig::new(SERVER)
        },
        partition: 0,
        network: MemoryHost { network: network.clone(), address: SERVER.ip() },
        store: store.live_reader(),
        shared: Arc::clone(shared),
        authenticator: None,
    };
    (FeedServerAgent::new(setup, &COUNTERS).unwrap(), store.queue(writer), store.worker(Arc::clone(shared)))
}

fn check_responses(socket: &DatagramSocket) {
    let mut buffer = [0; mold::PACKET_LENGTH_MAX];
    while let Some((length, _)) = socket.receive(&mut buffer).unwrap() {
        let packet = Packet::parse(&buffer[..length]).unwrap();
        let numbers = packet.number()..packet.next_number();
        assert!(numbers.map(u64::to_be_bytes).eq(packet.messages()));
        assert!(Request::parse(&buffer[..length]).is_err());
    }
}

struct Client {
    stream: MemoryStream,
    bytes: Vec<u8>,
    /// `None` before Login Accepted.
    next_number: Option<u64>,
}

impl Client {
    fn new(network: &MemoryNetwork) -> Self {
        Self { stream: network.connect(CLIENT, SERVER), bytes: Vec::new(), next_number: None }
    }

    fn check(&mut self) {
        let _ = self.stream.read_to_end(&mut self.bytes);
        let mut at = 0;
        while let Some(frame) = split_server(&self.bytes[at..]).unwrap() {
            at += frame.length();
            match ServerPacket::from_frame(&frame).unwrap() {
                ServerPacket::LoginAccepted(accepted) => {
                    assert_eq!(self.next_number.replace(accepted.number().unwrap()), None);
                }
                ServerPacket::Sequenced(message) => {
                    let number = self.next_number.as_mut().unwrap();
                    assert_eq!(message, number.to_be_bytes());
                    *number += 1;
                }
                ServerPacket::LoginRejected(_) => assert_eq!(self.next_number, None),
                ServerPacket::Heartbeat => assert!(self.next_number.is_some()),
                ServerPacket::Debug(_) => {}
                ServerPacket::EndOfSession | ServerPacket::Unsequenced(_) => panic!("unexpected"),
            }
        }
        self.bytes.drain(..at);
    }
}
