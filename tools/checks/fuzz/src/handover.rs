//! The fuzz target for the messages of a gateway's upgrade.

/// A frame is rejected, or survives a round trip. A driver refuses its connections, or releases them again under the
/// same ids.
pub mod handover_message {
    use lockstep_gateway::handover::{HEADER_BYTES, Message, decode_connections, encode_connections};
    use lockstep_net::{Handover, Limits, MemoryNetwork, Sockets};
    use std::net::{IpAddr, SocketAddr};

    pub fn run(bytes: &[u8]) {
        let Some((header, rest)) = bytes.split_first_chunk() else {
            return;
        };
        let Ok((text_bytes, _)) = Message::lengths(*header) else {
            return;
        };
        let (text, payload) = rest.split_at(rest.len().min(text_bytes as usize));
        let Ok(message) = Message::decode(text) else {
            return;
        };
        let frame = message.encode(payload.len()).expect("a decoded message");
        assert_eq!(Message::decode(&frame[HEADER_BYTES..]).as_ref(), Ok(&message));
        let Message::Connections { connections } = &message else {
            return;
        };
        let network = MemoryNetwork::new(1);
        let host = IpAddr::from([10, 0, 0, 1]);
        let socket = |_| network.connect(host, SocketAddr::new(host, 1));
        let decode = |count| decode_connections(connections, payload, (0..count).map(socket)).ok();
        let Some(connections) = (0..=4).find_map(decode) else {
            return;
        };
        assert_eq!(encode_connections(&connections), (message.clone(), payload.to_vec()));
        let ids: Vec<_> = connections.iter().map(|it| it.id).collect();
        let limits = Limits { connections_max: 4, send_buffer_bytes: 64, receive_tail_max: 8, ..Limits::default() };
        let mut driver = network.driver(host, &limits).expect("a driver");
        let listeners = Vec::new();
        if driver.adopt(Sockets { listeners, connections }).is_ok() {
            let released = driver.release().expect("nothing is in flight");
            assert!(released.connections.iter().map(|it| it.id).eq(ids));
        }
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        let connections = concat!(
            r#"{"type":"connections","connections":["#,
            r#"{"id":4294967296,"stage":"open","unread_bytes":2,"unsent_bytes":3,"paused":true,"wants_sendable":true},"#,
            r#"{"id":4294967297,"stage":{"closed":{"error":110}}},"#,
            r#"{"id":4294967298,"stage":{"accepted":{"listener":0,"peer":"10.0.0.1:5"}}},"#,
            r#"{"id":4294967299,"stage":{"draining":"local"}}]}"#,
        );
        let frame = |(text, payload): (&str, &str)| {
            let message = Message::decode(text.as_bytes()).expect("a valid seed");
            [message.encode(payload.len()).expect("a short seed"), payload.into()].concat()
        };
        [
            (connections, "inout"),
            (r#"{"type":"upgrade","binary":"/bin/l","timeout_ms":9}"#, ""),
            (
                r#"{"type":"hello","versions":{"min":1,"max":2},"release":"0.1.0","pid":7}"#,
                "",
            ),
            (
                r#"{"type":"prepare","version":1,"release":"0.1.0","listen":"[::1]:9002","key_fingerprint":5,"nodes":["a:9001"]}"#,
                "",
            ),
            (r#"{"type":"state","paused_at_ns":5}"#, "{}"),
        ]
        .map(frame)
        .into()
    }
}
