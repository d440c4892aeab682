//! Fuzz targets for the configuration file and the frames of the egress ring.

/// Any text is rejected with a message, or parses to a configuration that survives printing and
/// parsing again.
pub mod config {
    use lockstep_config::proposals::{self, VenueDefinition};
    use lockstep_config::{Config, DefinitionFile};

    pub fn run(data: &[u8]) {
        let Ok(text) = std::str::from_utf8(data) else {
            return;
        };
        // The leader does this with a file that an operator has sent.
        if let Ok(file) = DefinitionFile::parse(text) {
            match proposals::plan(&file, &VenueDefinition::default(), true) {
                Ok(plan) => assert_eq!(plan.staged().is_empty(), plan.is_empty()),
                Err(why) => assert!(!why.in_text(text).is_empty()),
            }
        }
        match Config::parse(text) {
            // Password hashes are not printed, so a configuration with sessions cannot be read again.
            Ok(config) if config.sessions.is_empty() => {
                assert_eq!(Config::parse(&config.effective()).as_ref(), Ok(&config));
            }
            Ok(config) => assert!(!config.effective().contains("$argon2")),
            Err(message) => assert!(!message.to_string().is_empty()),
        }
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        let small = "[data]\ndirectory = \"d\"\n[network]\nlisten = \"127.0.0.1:0\"\n";
        let whole = format!(
            "{small}[day]\ntime_zone = \"Europe/Zurich\"\nclose_at = \"00:05:01\"\n\
             [acknowledge]\npolicy = \"local\"\nallow_volatile = true\n[journal]\n\
             segment_bytes = 4194304\nlog_buffer_bytes = 4194304\n[capacity]\nfirms_max = 3\n\
             [[thread]]\nidle = \"spin\"\ncore = 1\nagents = [\"order_entry\", \"sequencer\", \
             \"consensus\", \"journal\", \"engine\", \"stream\"]\n[[firm]]\nid = 1\ncode = \"ALFA\"\n\
             [[session]]\nid = 1\nuser = \"A\"\nfirm = \"ALFA\"\npassword_argon2id = \
             \"$argon2id$v=19$m=64,t=1,p=1$YWFhYWFhYWE$bWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWE\"\n\
             [[instrument]]\nid = 1\nsymbol = \"X\"\ntick_size = 0.0001\nlot_size = 1\n"
        );
        let broker = include_str!("../../../../engine/admin-api/tests/golden/0.4.0/broker.toml");
        vec![small.into(), whole.into(), broker.into()]
    }
}

/// A frame of the egress ring survives a round trip.
pub mod egress {
    use lockstep_pipeline::egress::{
        CONTROL_LENGTH, MESSAGE_HEADER, read_control, read_message, write_control, write_message_header,
    };
    use lockstep_record::event::{ConnectionEnd, Control};
    use lockstep_record::{ConnectionEpoch, Gateway, SessionId, StreamNumber};
    use lockstep_wire::soup::packet_type;

    pub fn run(data: &[u8]) {
        if let Some(message) = read_message(data) {
            let mut again = vec![0; MESSAGE_HEADER];
            let session = message.session;
            let number = message.number;
            write_message_header(&mut again, session, number, message.packet.len());
            again.extend_from_slice(message.packet);
            assert_eq!(again, &data[..again.len()]);
        }
        if let Some(control) = read_control(data) {
            assert_eq!(data.len(), CONTROL_LENGTH);
            assert_eq!(read_control(&write_control(&control)), Some(control));
        }
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        let mut message = vec![0; MESSAGE_HEADER];
        write_message_header(&mut message, SessionId(1), StreamNumber(2), 4);
        message.extend_from_slice(&[0, 2, packet_type::SEQUENCED_DATA, b'x']);
        let ended = Control::ConnectionEnded {
            gateway: Gateway(1),
            connection: 2,
            session: SessionId(3),
            epoch: ConnectionEpoch(4),
            why: ConnectionEnd::Logout,
        };
        let closed = Control::DayClosed { session_name: *b"  20261121" };
        vec![message, write_control(&ended).to_vec(), write_control(&closed).to_vec()]
    }
}

/// Whatever a metrics file contains, its names, labels and warnings are safe to print and to export.
pub mod metrics_file {
    use lockstep_runtime::counters::{Counters, Sample};
    use std::sync::LazyLock;

    /// A whole file is too long for an input, so inputs are patches of this one.
    static FILE: LazyLock<Vec<u8>> = LazyLock::new(|| {
        let name = format!("lockstep-fuzz-metrics-{}", std::process::id());
        let path = std::env::temp_dir().join(name);
        drop(Counters::create(&path).unwrap());
        let bytes = std::fs::read(&path).unwrap();
        std::fs::remove_file(path).unwrap();
        bytes
    });

    /// Each four bytes of `data` are an offset of 24 bits, and the byte to store there.
    pub fn run(data: &[u8]) {
        let mut bytes = FILE.clone();
        for &[a, b, c, byte] in data.as_chunks::<4>().0 {
            bytes[u32::from_le_bytes([a, b, c, 0]) as usize % FILE.len()] = byte;
        }
        let words = bytes.as_chunks::<8>().0.iter();
        let words: Vec<u64> = words.map(|word| u64::from_le_bytes(*word)).collect();
        let Ok(sample) = Sample::parse(&words) else {
            return;
        };
        for value in sample.values() {
            let is_plain = |b: u8| b.is_ascii_alphanumeric() || b"_.+-,={}\"".contains(&b);
            assert!(value.name.bytes().all(is_plain) && value.decimals <= 9);
        }
        for warning in sample.warnings {
            assert!(!warning.text.contains(char::is_control));
        }
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        let patch = |at: usize, byte: u8| (u32::from(byte) << 24 | at as u32).to_le_bytes();
        let slot = 8 * 544;
        let schema = FILE.len() - 100;
        let warning = [patch(slot, 1), patch(slot + 504, 1), patch(slot + 24, 9)];
        vec![Vec::new(), patch(32, 1).to_vec(), patch(schema, b',').to_vec(), warning.concat()]
    }
}
