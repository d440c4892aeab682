//! Fuzz targets for the gateway's relay and its handover state.

use crate::bytes::Script;
use crate::wire::packet;
use lockstep_gateway::{REQUEST_BUFFER_BYTES_MIN, Relay, SEND_BUFFER_BYTES_MIN, Settings, State};
use lockstep_net::{Driver, MemoryNetwork, MemoryStream};
use lockstep_pipeline::secrets::gateway_keys::GatewayKey;
use lockstep_wire::link::{self, FRAME_LENGTH_MAX, NodePacket, Refusal, Status, Transcript};
use lockstep_wire::ouch::{inbound, outbound};
use lockstep_wire::soup::packet_type;
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

const NODE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1)), 9001);
const GATEWAY: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 2)), 9002);
const MS: u64 = 1_000_000;
const SERVING: NodePacket<'static> = NodePacket::Status(Status { node: 1, promotions: 0, term: 1 });

fn settings() -> Settings {
    let node = NODE.to_string().parse().expect("an address");
    Settings {
        clients_max: 2,
        request_buffer_bytes: REQUEST_BUFFER_BYTES_MIN,
        send_buffer_bytes: SEND_BUFFER_BYTES_MIN,
        ..Settings::new(vec![node], GatewayKey::new(&[1; 32]))
    }
}

fn encoded(encode: impl FnOnce(&mut [u8]) -> usize) -> Vec<u8> {
    let mut bytes = vec![0; 2 * FRAME_LENGTH_MAX];
    let length = encode(&mut bytes);
    bytes.truncate(length);
    bytes
}

fn from_node(packet: NodePacket<'_>) -> Vec<u8> {
    encoded(|out| packet.encode(out))
}

fn node_packets() -> [Vec<u8>; 6] {
    [
        SERVING,
        NodePacket::Opened { session: 7 },
        NodePacket::Resumed { applied: 1 },
        NodePacket::Confirmed { token: 5, applied: 32 },
        NodePacket::Refused { reason: Refusal::Session(7), text: "why" },
        NodePacket::Address { index: 0, count: 1, node: 2, address: "10.0.0.3:9001" },
    ]
    .map(from_node)
}

/// A relay can import whatever it exports, and then exports the same.
fn check_export(relay: &Relay) {
    let state = relay.export();
    let successor = Relay::import(settings(), [2; 16], 0, &state, Duration::ZERO);
    // The clients are the last field, and their requests follow it.
    let clients = |state: State| {
        let bytes = state.encode();
        let start = bytes.windows(10).position(|it| it == b"\"clients\":");
        bytes[start.expect("a field")..].to_vec()
    };
    assert_eq!(clients(successor.expect("an exported state").export()), clients(state));
}

/// Whatever clients and an authenticated node send, clients get only SoupBinTCP packets, and the state can be handed
/// over.
pub mod gateway_relay {
    use super::*;

    const CONNECT: u8 = 0;
    const CLIENT_SENDS: u8 = 1;
    const LINK_SENDS: u8 = 2;
    const WATCH_SENDS: u8 = 3;
    const CLIENT_ENDS: u8 = 4;
    const LINK_ENDS: u8 = 5;
    const WAIT: u8 = 6;

    /// Responds to the handshake. Returns the type of the request, once it has come.
    fn respond(stream: &mut MemoryStream, key: &GatewayKey) -> Option<u8> {
        let mut bytes = [0; FRAME_LENGTH_MAX];
        let length = stream.read(&mut bytes).ok()?;
        let frame = link::split(&bytes[..length]).expect("a valid packet")?;
        if frame.packet_type != link::kind::HELLO {
            return Some(frame.packet_type);
        }
        let challenge = encoded(|out| Transcript::challenge(key, &frame, 1, [5; 16], out).1);
        let _ = stream.write(&challenge);
        None
    }

    fn send(streams: &mut [MemoryStream], script: &mut Script<'_>) {
        let length = script.u8().into();
        let bytes = script.take(length);
        let _ = streams.last_mut().map(|stream| stream.write(bytes));
    }

    pub fn run(data: &[u8]) {
        let network = MemoryNetwork::new(1);
        let settings = settings();
        let driver = network.driver(GATEWAY.ip(), &settings.limits());
        let mut driver = driver.expect("a driver");
        driver.listen(GATEWAY, 8).expect("a free port");
        let node = network.listen(NODE, 8).expect("a free port");
        let key = settings.key.clone();
        let mut relay = Relay::new(settings, [1; 16], 0);
        let [mut clients, mut pending, mut links, mut watches] = [const { Vec::new() }; 4];
        let mut script = Script(&data[..data.len().min(1_024)]);
        let mut now_ns = 0;
        while !script.is_empty() {
            match script.u8() % 8 {
                CONNECT => clients.push(network.connect([10, 0, 1, 1].into(), GATEWAY)),
                CLIENT_SENDS => send(&mut clients, &mut script),
                LINK_SENDS => send(&mut links, &mut script),
                WATCH_SENDS => send(&mut watches, &mut script),
                CLIENT_ENDS => drop(clients.pop()),
                LINK_ENDS => drop(links.pop()),
                WAIT => now_ns += u64::from(script.u8()).pow(2) * MS,
                _ => relay.stop(driver.connections()),
            }
            // Enough for a handshake.
            for _ in 0..8 {
                now_ns += MS;
                network.advance(Duration::from_nanos(now_ns));
                relay.do_work(&mut driver, now_ns);
                pending.extend(node.accept());
                for mut stream in std::mem::take(&mut pending) {
                    match respond(&mut stream, &key) {
                        None => pending.push(stream),
                        Some(link::kind::WATCH) => {
                            let _ = stream.write(&from_node(SERVING));
                            watches.push(stream);
                        }
                        Some(_) => links.push(stream),
                    }
                }
            }
            check_export(&relay);
        }
        for mut client in clients {
            let mut bytes = Vec::new();
            let _ = client.read_to_end(&mut bytes);
            let mut rest = &bytes[..];
            while !rest.is_empty() {
                let frame = link::split(rest).expect("valid").expect("whole");
                assert!(frame.packet_type < link::TYPE_MIN);
                rest = &rest[frame.length()..];
            }
        }
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        let step = |who, bytes: &[u8]| [&[who, bytes.len() as u8][..], bytes].concat();
        let login = format!("\0\x2fL{:6}{:10}{:10}{:20}", "ALICE", "SECRET", "", 1);
        let accepted = format!("\0\x1fA  20261121{:20}", 1);
        let [_, opened, resumed, ..] = node_packets();
        let trading = [
            vec![CONNECT],
            step(CLIENT_SENDS, login.as_bytes()),
            step(LINK_SENDS, &opened),
            step(LINK_SENDS, accepted.as_bytes()),
            step(
                CLIENT_SENDS,
                &[
                    packet(packet_type::UNSEQUENCED_DATA, &[inbound::AccountQuery::TYPE]),
                    packet(packet_type::UNSEQUENCED_DATA, &[inbound::AccountQuery::TYPE]),
                    packet(packet_type::CLIENT_HEARTBEAT, &[]),
                ]
                .concat(),
            ),
            step(
                LINK_SENDS,
                &[
                    packet(packet_type::SEQUENCED_DATA, &[outbound::AccountQueryResponse::TYPE]),
                    packet(packet_type::SERVER_HEARTBEAT, &[]),
                ]
                .concat(),
            ),
        ]
        .concat();
        let mut endings = vec![
            [vec![WAIT, 8, LINK_ENDS], step(LINK_SENDS, &resumed)].concat(),
            [
                step(CLIENT_SENDS, &packet(packet_type::LOGOUT_REQUEST, &[])),
                step(LINK_SENDS, &packet(packet_type::END_OF_SESSION, &[])),
            ]
            .concat(),
            vec![WAIT, 40, CLIENT_ENDS, WAIT, 110],
        ];
        for packet in node_packets() {
            endings.push([step(WATCH_SENDS, &packet), step(LINK_SENDS, &packet)].concat());
        }
        let seed = |ending: Vec<u8>| [&trading[..], &ending].concat();
        endings.into_iter().map(seed).collect()
    }
}

/// A handover state is refused, or gives a relay that runs and can hand over again.
pub mod gateway_state {
    use super::*;

    pub fn run(data: &[u8]) {
        let Ok(state) = State::decode(data) else {
            return;
        };
        let Ok(mut relay) = Relay::import(settings(), [1; 16], 0, &state, Duration::ZERO) else {
            return;
        };
        let driver = MemoryNetwork::new(1).driver(GATEWAY.ip(), &settings().limits());
        let mut driver = driver.expect("a driver");
        for now_ms in [0, 100, 400, 2_000, 20_000] {
            check_export(&relay);
            relay.do_work(&mut driver, now_ms * MS);
        }
    }

    /// The golden state, with one of its clients at a time.
    pub fn seeds() -> Vec<Vec<u8>> {
        let golden = include_str!("../../../../engine/gateway/golden/state-1.json");
        let requests = include_bytes!("../../../../engine/gateway/golden/state-1.requests");
        let mut state: serde_json::Value = serde_json::from_str(golden).expect("valid JSON");
        let clients = state["clients"].take();
        let seed = |client| {
            state["clients"] = serde_json::json!([client]);
            [state.to_string().as_bytes(), requests].concat()
        };
        let clients = clients.as_array().expect("a list");
        clients.iter().map(seed).collect()
    }
}
