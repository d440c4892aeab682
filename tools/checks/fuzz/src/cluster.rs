//! Fuzz targets for the connections between the nodes of a cluster.

/// A faulty or malicious peer sends arbitrary bytes. Whatever decodes as a Raft
/// message or a control message survives a round trip, and frames are found however the input is
/// fragmented. An attacker on the path changes bytes, and no changed hello or frame is accepted.
pub mod peer_link {
    use lockstep_cluster::forwarding::{self, ChannelEvent};
    use lockstep_cluster::handshake::{HandshakeKey, Identity, Initiator, Responder, Session};
    use lockstep_cluster::keys::Keyring;
    use lockstep_cluster::protocol::capabilities;
    use lockstep_cluster::protocol::channel::Channel;
    use lockstep_cluster::protocol::control::{AdminFragment, ControlMessage, FIRST_IGNORABLE_KIND};
    use lockstep_cluster::protocol::frame::{self, Content, HEAD_LENGTH, HEADER_LENGTH};
    use lockstep_journal::seal::SealKey;
    use lockstep_journal::{Checksum, ClusterId, JournalId};
    use lockstep_raft::message::MESSAGE_LENGTH;
    use lockstep_raft::{Message, NodeId};
    use lockstep_runtime::platform::{SharedPlatform, SimulatedMachine};
    use std::ops::ControlFlow;
    use std::path::Path;
    use std::sync::Arc;

    const FRAME_LENGTH_MAX: u32 = 2048;

    /// Receives the bytes as two fragments. A message is delivered only with its announced length.
    fn check_reassembly(first: AdminFragment, bytes: &[u8]) {
        let (mut channel, relay) = forwarding::create();
        let (head, tail) = bytes.split_at(bytes.len() / 2);
        let offset = head.len() as u64;
        relay.handle_fragment(NodeId(2), first, head.to_vec());
        relay.handle_fragment(NodeId(2), AdminFragment { offset, ..first }, tail.to_vec());
        for event in channel.poll().unwrap_or_default() {
            if let ChannelEvent::Message(message, _) = event {
                assert_eq!(message.bytes.len() as u64, first.length);
            }
        }
    }

    fn masked(bytes: &[u8], mask: &[u8]) -> Vec<u8> {
        let mask = mask.iter().chain(std::iter::repeat(&0));
        bytes.iter().zip(mask).map(|(a, b)| a ^ b).collect()
    }

    /// Runs a handshake whose opening and response are changed by these masks. Returns the channels if it succeeds.
    fn handshake(masks: [&[u8]; 2]) -> Option<[Channel; 2]> {
        let platform: SharedPlatform = Arc::new(SimulatedMachine::new(1, 0, Path::new("")));
        let current = SealKey::new(&[7; 32]).unwrap();
        let keys = HandshakeKey::all(&Keyring { current, new: None });
        let cluster_id = ClusterId([1; 16]);
        let identity = Identity {
            node: NodeId(1),
            partition: 0,
            cluster_id,
            journal_id: JournalId([2; 16]),
            segment_data_length: 1 << 20,
            ring_length: 0,
            membership: Default::default(),
            timeline_id: None,
            records_log2: 0,
            start: Default::default(),
            allows_cleartext: false,
        };
        let hello = identity.hello(NodeId(2), Default::default(), Default::default());
        let (mut initiator, opening) = Initiator::open(hello, &keys, &platform).unwrap();
        let opening = masked(&opening, masks[0]);
        let responder = Responder::read_opening(&opening, cluster_id, &keys, &platform).ok()??;
        assert_eq!(responder.theirs, hello);
        let (mut listening, response) = responder.respond(hello, Ok(())).unwrap();
        let mut connecting = initiator.read_response(&masked(&response, masks[1])).ok()??;
        assert!(masks[1].iter().take(response.len()).all(|byte| *byte == 0));
        listening.read_confirmation(&connecting.confirm(Ok(()))).unwrap();
        Some([connecting, listening].map(Session::into_channel))
    }

    /// Sends three pings, changed by `mask`. Only those before the first change arrive.
    fn check_channel(mask: &[u8]) {
        let [mut sender, mut receiver] = handshake([&[], &[]]).unwrap();
        let ping = |number: usize| Content::Control(ControlMessage::Ping(number as u64));
        let mut wire = Vec::new();
        for number in 0..3 {
            sender.begin_frame(&ping(number), 0, &mut wire);
            sender.flush(&mut wire);
        }
        let intact = mask.iter().position(|byte| *byte != 0).unwrap_or(wire.len());
        let mut count = 0;
        let _ = receiver.receive(&masked(&wire, mask), |frame| {
            assert_eq!(frame.content, ping(count));
            count += 1;
            ControlFlow::Continue(())
        });
        assert_eq!(count, (3 * intact / wire.len()).min(3));
    }

    /// Wraps the content in a valid frame header, so that the input gets past the checksum.
    fn framed(content: &[u8]) -> Vec<u8> {
        let mut frame = vec![0; HEADER_LENGTH];
        frame[..4].copy_from_slice(&(content.len() as u32).to_le_bytes());
        frame[8] = 1;
        frame.extend_from_slice(content);
        let checksum = Checksum::of(&frame[..frame.len().min(HEAD_LENGTH)]).0;
        frame[4..8].copy_from_slice(&checksum[..4]);
        frame
    }

    fn check_control(control: ControlMessage) {
        let again = ControlMessage::decode(&control.encode(), control.payload());
        assert_eq!(again, Ok(Some(control)));
    }

    fn check_frame(frame: &[u8]) {
        let decoded = frame::decode(frame, 1, FRAME_LENGTH_MAX);
        let Ok(Some(found)) = decoded else {
            return;
        };
        assert_eq!(found.length, frame.len());
        let content = &frame[HEADER_LENGTH..];
        match found.content {
            Content::Keepalive => assert!(content.is_empty() || content[2] >= FIRST_IGNORABLE_KIND),
            Content::Message(message) => {
                assert_eq!(message.encode(), content[..MESSAGE_LENGTH]);
                assert_eq!(Message::decode(&content[..MESSAGE_LENGTH]), Ok(message));
                assert_eq!(found.batches, &content[MESSAGE_LENGTH..]);
            }
            Content::Control(control) => {
                check_control(control);
                assert_eq!(found.batches, &content[MESSAGE_LENGTH..]);
                if let ControlMessage::Admin(header) = control {
                    check_reassembly(header, found.batches);
                }
            }
        }
        for length in 0..frame.len() {
            assert_eq!(frame::decode(&frame[..length], 1, FRAME_LENGTH_MAX), Ok(None));
        }
    }

    /// The input as a line of the address file, and as a series of control messages.
    fn check_addresses(data: &[u8]) {
        use lockstep_cluster::protocol::address::{Reassembly, fragments};
        use lockstep_pipeline::status::addresses::NodeAddress;
        let mut reassembly = Reassembly::default();
        let received = data.as_chunks().0.iter().filter_map(|bytes| match ControlMessage::decode(bytes, &[]) {
            Ok(Some(ControlMessage::Address(fragment))) => reassembly.push(&fragment),
            _ => None,
        });
        let line = String::from_utf8_lossy(data).parse::<NodeAddress>();
        for address in received.chain(line) {
            let mut again = Reassembly::default();
            let whole = fragments(&address).iter().find_map(|fragment| again.push(fragment));
            assert_eq!(whole, Some(address));
        }
    }

    pub fn run(data: &[u8]) {
        // A handshake is slow, so only inputs that are no valid message get one.
        match data {
            [0xFD, mask @ ..] => drop(handshake([mask, &[]])),
            [0xFE, mask @ ..] => drop(handshake([&[], mask])),
            [0xFF, mask @ ..] => check_channel(mask),
            _ => {}
        }
        // Any result is acceptable for the raw bytes, but a panic is not.
        let _ = frame::decode(data, 1, FRAME_LENGTH_MAX);
        check_frame(&framed(data));
        check_addresses(data);
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        let numbered = |kind: u8| {
            let mut content = vec![0; MESSAGE_LENGTH];
            content[2] = kind;
            content[8] = 3;
            for word in content[16..].as_chunks_mut::<8>().0 {
                word[0] = 2;
            }
            content
        };
        let mut seeds: Vec<_> = (1..=10).chain(128..=134).map(numbered).collect();
        seeds.extend([0xFD, 0xFE, 0xFF].map(|first| [vec![first], vec![0; 300]].concat()));
        let address = b"4 1 node4.example:9100 [2001:db8::4]:9001";
        let mut message = [&[0, 0, 136, 0, 0, 0, 0, 0], &address[..]].concat();
        message.resize(MESSAGE_LENGTH, 0);
        seeds.extend([address.to_vec(), message]);
        seeds.push([numbered(5), b"batches".to_vec()].concat());
        let platform = SimulatedMachine::new(1, 0, Path::new(""));
        let report = ControlMessage::Report(capabilities::of_this_binary(0, &platform));
        seeds.push([&report.encode(), report.payload()].concat());
        seeds.push([numbered(255), b"a later field".to_vec()].concat());
        seeds.push([numbered(134), b"a piece".to_vec()].concat());
        seeds
    }
}
