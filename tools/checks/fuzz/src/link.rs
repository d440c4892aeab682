//! Fuzz target for the protocol between a gateway and a node.

pub mod gateway_link {
    use lockstep_wire::link::{
        self, Departure, FRAME_LENGTH_MAX, GatewayPacket, Hello, Key, Mac, NodePacket, PACKET_LENGTH_MAX, Refusal,
        Request, Status, Transcript, Upgrade,
    };
    use lockstep_wire::ouch::inbound;

    /// Accepts every MAC, so that the fields after it are reached.
    struct AnyKey;

    impl Key for AnyKey {
        fn fingerprint(&self) -> u64 {
            1
        }

        fn mac(&self, _: &[u8]) -> Mac {
            Mac::default()
        }

        fn verify(&self, _: &[u8], _: &Mac) -> bool {
            true
        }
    }

    const HELLO: Hello = Hello { fingerprint: 1, nonce: [2; 16], instance: 3, stale_after_ns: 4, partition: 0 };

    fn encoded(encode: impl FnOnce(&mut [u8]) -> usize) -> Vec<u8> {
        let mut out = [0; FRAME_LENGTH_MAX + 4];
        let length = encode(&mut out);
        out[..length].to_vec()
    }

    fn frame(bytes: &[u8]) -> lockstep_wire::soup::Frame<'_> {
        link::split(bytes).expect("a valid length").expect("a whole packet")
    }

    fn challenge(hello: &[u8]) -> (Transcript, Vec<u8>) {
        let mut out = [0; PACKET_LENGTH_MAX];
        let (transcript, length) = Transcript::challenge(&AnyKey, &frame(hello), 1, [5; 16], &mut out);
        (transcript, out[..length].to_vec())
    }

    /// Passes each packet to every decoder. What one accepts must survive a round trip.
    pub fn run(mut data: &[u8]) {
        while let Ok(Some(packet)) = link::split(data) {
            let (bytes, rest) = data.split_at(packet.length());
            data = rest;
            let (transcript, _) = challenge(bytes);
            let _ = Transcript::verify(&AnyKey, &HELLO, &packet);
            if let Ok((hello, _)) = Hello::parse(&packet) {
                let again = encoded(|out| hello.encode(out));
                assert_eq!(Hello::parse(&frame(&again)).map(|it| it.0), Ok(hello));
            }
            if let Ok(request) = transcript.parse_request(&AnyKey, &packet) {
                let again = encoded(|out| transcript.encode_request(&AnyKey, &request, out));
                assert_eq!(transcript.parse_request(&AnyKey, &frame(&again)), Ok(request));
            }
            if let Ok(parsed) = GatewayPacket::parse(&packet) {
                let again = encoded(|out| parsed.encode(out));
                assert_eq!(GatewayPacket::parse(&frame(&again)), Ok(parsed));
            }
            if let Ok(parsed) = NodePacket::parse(&packet) {
                let again = encoded(|out| parsed.encode(out));
                let again = NodePacket::parse(&frame(&again)).expect("a valid packet");
                // A longer text is truncated.
                assert!(again == parsed || packet.payload.len() > link::TEXT_LENGTH_MAX);
            }
        }
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        let hello = encoded(|out| HELLO.encode(out));
        let (transcript, challenge) = challenge(&hello);
        let token = 6;
        let client = "192.0.2.7:9".parse().expect("an address");
        let requests = [
            Request::Watch,
            Request::Open { token, grace_ns: 7, client },
            Request::Resume { token, session: 7, next_number: 8, client },
        ];
        let from_gateway = [
            GatewayPacket::StaleRequest(&[inbound::AccountQuery::TYPE]),
            GatewayPacket::ClientGone(Departure::Lost),
            GatewayPacket::Release([0, 4, 0]),
            GatewayPacket::ClientsMax(1024),
            GatewayPacket::UpgradeQuery(1),
        ];
        let from_node = [
            NodePacket::Refused { reason: Refusal::Session(7), text: "why" },
            NodePacket::Opened { session: 1 },
            NodePacket::Resumed { applied: 2 },
            NodePacket::Status(Status::default()),
            NodePacket::Address { index: 0, count: 1, node: 1, address: "host:9001" },
            NodePacket::Confirmed { token, applied: 32 },
            NodePacket::Upgrade(Upgrade::default()),
        ];
        let mut seeds = vec![hello, challenge];
        seeds.extend(requests.map(|it| encoded(|out| transcript.encode_request(&AnyKey, &it, out))));
        seeds.extend(from_gateway.map(|it| encoded(|out| it.encode(out))));
        seeds.extend(from_node.map(|it| encoded(|out| it.encode(out))));
        seeds
    }
}
