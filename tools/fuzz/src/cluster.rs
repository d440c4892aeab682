//! Fuzz targets for the connections between the nodes of a cluster.

/// A faulty or malicious peer sends arbitrary bytes. Whatever decodes as a handshake, a Raft
/// message or a control message survives a round trip, and frames are found however the input is
/// fragmented.
pub mod peer_link {
    use lockstep_cluster::handshake::{HELLO_LENGTH, Hello};
    use lockstep_cluster::protocol::control::ControlMessage;
    use lockstep_cluster::protocol::frame::{self, Content, HEAD_LENGTH, HEADER_LENGTH};
    use lockstep_journal::Checksum;
    use lockstep_raft::Message;
    use lockstep_raft::message::MESSAGE_LENGTH;

    const FRAME_LENGTH_MAX: u32 = 2048;

    fn check_hello(bytes: &[u8]) {
        if let Some(bytes) = bytes.first_chunk::<HELLO_LENGTH>()
            && let Ok(hello) = Hello::decode(bytes)
        {
            assert_eq!(Hello::decode(&hello.encode()), Ok(hello));
        }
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

    fn check_frame(frame: &[u8]) {
        let decoded = frame::decode(frame, 1, FRAME_LENGTH_MAX);
        let Ok(Some(found)) = decoded else {
            return;
        };
        assert_eq!(found.length, frame.len());
        let content = &frame[HEADER_LENGTH..];
        match found.content {
            Content::Keepalive => assert!(content.is_empty()),
            Content::Message(message) => {
                assert_eq!(message.encode(), content[..MESSAGE_LENGTH]);
                assert_eq!(Message::decode(&content[..MESSAGE_LENGTH]), Ok(message));
                assert_eq!(found.batches, &content[MESSAGE_LENGTH..]);
            }
            // Only a snapshot chunk has a trailing payload.
            Content::Control(control) => {
                assert_eq!(control.encode(), content[..MESSAGE_LENGTH]);
                assert_eq!(found.batches, &content[MESSAGE_LENGTH..]);
                assert!(found.batches.is_empty() || matches!(control, ControlMessage::Chunk(_)));
            }
        }
        for length in 0..frame.len() {
            assert_eq!(
                frame::decode(&frame[..length], 1, FRAME_LENGTH_MAX),
                Ok(None)
            );
        }
    }

    pub fn run(data: &[u8]) {
        check_hello(data);
        // Any result is acceptable for the raw bytes, but a panic is not.
        let _ = frame::decode(data, 1, FRAME_LENGTH_MAX);
        check_frame(&framed(data));
        if let Some(bytes) = data.first_chunk::<MESSAGE_LENGTH>()
            && let Ok(control) = ControlMessage::decode(bytes)
        {
            assert_eq!(control.encode(), *bytes);
        }
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        let numbered = |kind: u8| {
            let mut content = vec![0; MESSAGE_LENGTH];
            (content[2], content[8]) = (kind, 3);
            for word in content[16..].chunks_exact_mut(8) {
                word[0] = 2;
            }
            content
        };
        let mut hello = vec![0; HELLO_LENGTH];
        hello[..8].copy_from_slice(b"LKSGROUP");
        let mut seeds: Vec<_> = (1..=10).chain(128..=134).map(numbered).collect();
        seeds.push(hello);
        seeds.push([numbered(5), b"batches".to_vec()].concat());
        seeds.push([numbered(134), b"a piece".to_vec()].concat());
        seeds
    }
}
