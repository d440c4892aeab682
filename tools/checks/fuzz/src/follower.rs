//! Fuzz target for the batches that a follower receives from its leader.

/// Delivers valid, corrupted and forged batches, whole or fragmented, with truncations in between.
/// The follower's log must remain a chain of complete batches, byte for byte as received.
pub mod received {
    use crate::bytes::Script;
    use crate::journal::leaders_batches;
    use lockstep_journal::directory::{AcknowledgementPolicy, FormatOptions, OpenOptions, format};
    use lockstep_journal::journal::Host;
    use lockstep_journal::log_buffer::DEFAULT_DIRECTORY;
    use lockstep_journal::reader::{JournalReader, ReadOptions};
    use lockstep_journal::recovery::CommitMode;
    use lockstep_journal::segment::SegmentPreparer;
    use lockstep_journal::storage::MemoryStorage;
    use lockstep_journal::writer::JournalWriter;
    use lockstep_journal::{
        BATCH_HEADER_LENGTH, BatchHeader, BatchView, BootId, Checksum, ClusterId, FollowError, Follower, Journal,
        JournalId, LogBufferId, LogBufferReader, LogPosition, LogTail, Published, RING_LENGTH_MIN, StartOptions,
        TimelineId,
    };
    use std::path::Path;
    use std::sync::OnceLock;

    const CLUSTER: ClusterId = ClusterId([1; 16]);
    const DATA_LENGTH: u64 = 8192;
    const OPERATIONS_MAX: usize = 64;

    struct Replica {
        journal: Journal<MemoryStorage>,
        follower: Follower,
        reader: LogBufferReader,
        writer: JournalWriter<MemoryStorage>,
        preparer: SegmentPreparer<MemoryStorage>,
        /// The batches of the log, and the tail after each.
        log: Vec<(Vec<u8>, LogTail)>,
    }

    fn formatted() -> MemoryStorage {
        static FORMATTED: OnceLock<MemoryStorage> = OnceLock::new();
        let made = FORMATTED.get_or_init(|| {
            let storage = MemoryStorage::new();
            let options = FormatOptions {
                cluster_id: CLUSTER,
                journal_id: JournalId([9; 16]),
                timeline_id: TimelineId([3; 16]),
                segment_data_length: DATA_LENGTH,
                created: 4,
            };
            format(&storage, &options).expect("a new journal");
            storage
        });
        made.copy()
    }

    impl Replica {
        fn new() -> Self {
            // On a disk, creating the log buffer would dominate the run time.
            let memory = Path::new(DEFAULT_DIRECTORY);
            let directory = if memory.is_dir() { memory.to_owned() } else { std::env::temp_dir() };
            let path = directory.join(format!("fuzz-received-{}", std::process::id()));
            let options = StartOptions {
                open: OpenOptions { policy: AcknowledgementPolicy::Durable, allow_volatile: true },
                host: Some(Host {
                    boot_id: BootId([7; 16]),
                    log_buffer_id: LogBufferId([8; 16]),
                    log_buffer_directory: "/nowhere".into(),
                }),
                log_buffer_path: Some(path),
                ring_length: RING_LENGTH_MIN,
                ring_length_min: RING_LENGTH_MIN,
                from: LogTail::EMPTY,
                witness_index: 0,
                held_sequence: u64::MAX,
                has_backup: false,
                commit_mode: CommitMode::Cluster,
            };
            let journal = Journal::open(&formatted(), &options).expect("a new journal");
            journal.remove_log_buffer();
            let reader = journal.buffer.reader().expect("the first reader");
            let mut follower = journal.buffer.follower().expect("the only follower");
            follower.resume().expect("no other writer");
            Self { reader, follower, writer: journal.writer(), preparer: journal.preparer(), journal, log: Vec::new() }
        }

        fn tail(&self) -> LogTail {
            self.log.last().map_or(LogTail::EMPTY, |(_, tail)| *tail)
        }

        /// Delivers a batch, whole or in fragments.
        fn deliver(&mut self, bytes: &[u8], piece_length: usize) -> Result<Published, FollowError> {
            if piece_length == 0 || bytes.len() < BATCH_HEADER_LENGTH {
                return self.follower.append(bytes);
            }
            let (header, rest) = bytes.split_at(BATCH_HEADER_LENGTH);
            self.follower.begin(header)?;
            for piece in rest.chunks(piece_length) {
                self.follower.push(piece)?;
            }
            self.follower.finish()
        }

        fn receive(&mut self, bytes: &[u8], piece_length: usize) -> Result<(), FollowError> {
            let before = self.tail();
            let taken = self.deliver(bytes, piece_length);
            if let Ok(published) = &taken {
                let seen = self.reader.next_published().expect("it is published");
                assert!(bytes.len() == seen.bytes().len() && bytes.starts_with(seen.content()));
                let tail = check_taken(seen.bytes(), published, &before);
                self.log.push((seen.bytes().to_vec(), tail));
            }
            assert_eq!(*self.follower.tail(), self.tail());
            taken.map(drop)
        }

        fn truncate_to(&mut self, count: usize) {
            self.log.truncate(count);
            let end = self.tail();
            let dropped = self.follower.truncate(&end);
            dropped.expect("an uncommitted suffix can be truncated");
            while !self.follower.poll_truncated() {
                self.write();
                self.reader.release();
            }
            assert_eq!(*self.follower.tail(), end);
        }

        fn write(&mut self) {
            self.preparer.do_work();
            self.writer.do_work().expect("a write to memory");
        }

        /// Checks that a verifying reader finds the same log in the segments.
        fn check_on_disk(mut self) {
            while !self.writer.is_drained() {
                self.write();
            }
            let storage = self.journal.directory.storage();
            let meta = self.journal.directory.meta();
            let until = ReadOptions { until: Some(self.tail().position), ..ReadOptions::ALL };
            let mut reader = JournalReader::new(storage.clone(), meta, until);
            for (bytes, _) in &self.log {
                let batch = reader.next_batch().expect("a log that can be read");
                assert_eq!(batch.expect("a batch").bytes(), bytes);
            }
            assert_eq!(*reader.tail(), self.tail());
        }
    }

    /// An independent implementation of the format's rules.
    fn check_taken(bytes: &[u8], published: &Published, before: &LogTail) -> LogTail {
        let position = published.position;
        let batch = BatchView::verified(bytes, position).expect("a whole batch at its position");
        let header = batch.header;
        assert_eq!(header.encode(), bytes[..BATCH_HEADER_LENGTH]);
        assert_eq!(batch.bytes(), bytes);
        let padding = &bytes[BATCH_HEADER_LENGTH + header.body_length as usize..];
        assert!(padding.len() < 64 && padding.iter().all(|byte| *byte == 0));
        assert_eq!(header.cluster_id, CLUSTER);
        assert_eq!(header.index, before.index + 1);
        assert_eq!(header.previous_checksum, before.header_checksum);
        assert_eq!(header.first_sequence, before.next_sequence);
        assert!(header.term >= before.term && header.timestamp > before.timestamp);
        assert!(header.commit_index < header.index && header.digest_index < header.index);
        let next_segment = before.position.0.next_multiple_of(DATA_LENGTH);
        assert!([before.position.0, next_segment].contains(&position.0));
        let last = published.end().0 - 1;
        assert_eq!(position.0 / DATA_LENGTH, last / DATA_LENGTH);
        LogTail::after(&header, position)
    }

    /// Returns the batch with one field or its body changed, and with valid checksums.
    fn forged(batch: &[u8], script: &mut Script<'_>) -> Vec<u8> {
        let mut header = BatchHeader::decode(batch).expect("a batch of a leader");
        let mut body = batch[BATCH_HEADER_LENGTH..][..header.body_length as usize].to_vec();
        let value = match script.u8() % 4 {
            0 => script.u64(),
            1 => u64::from(script.u8()),
            2 => u64::MAX - u64::from(script.u8()),
            _ => header.index.wrapping_add_signed(i64::from(script.u8() as i8)),
        };
        match script.u8() % 16 {
            0 => header.kind = value as u8,
            1 => header.cluster_id = ClusterId([value as u8; 16]),
            2 => header.timeline_id = TimelineId([value as u8; 16]),
            3 => header.term = value,
            4 => header.index = value,
            5 => header.first_sequence = value,
            6 => header.record_count = value as u32,
            7 => header.body_length = value as u32,
            8 => header.timestamp = value,
            9 => header.commit_index = value,
            10 => header.digest_index = value,
            11 => header.feature_set_version = value,
            12 => header.previous_checksum = Checksum([value as u8; 16]),
            13 => header.position = LogPosition(value),
            14 => header.position = LogPosition(value.wrapping_mul(64)),
            _ => {
                body.resize(script.u16() as usize % 6000, value as u8);
                header.body_length = body.len() as u32;
                header.body_checksum = Checksum::of(&body);
            }
        }
        let mut bytes = header.encode().to_vec();
        bytes.extend(body);
        bytes.resize(bytes.len().next_multiple_of(64), 0);
        bytes
    }

    fn damaged(batch: &[u8], script: &mut Script<'_>) -> Vec<u8> {
        let mut bytes = batch.to_vec();
        let at = script.u16() as usize % bytes.len();
        match script.u8() % 4 {
            0 => bytes.truncate(at),
            1 => bytes.extend(script.take(100)),
            _ => bytes[at] ^= script.u8(),
        }
        bytes
    }

    pub fn run(data: &[u8]) {
        let leaders = leaders_batches();
        let mut script = Script(data);
        let mut replica = Replica::new();
        for _ in 0..OPERATIONS_MAX {
            if script.is_empty() {
                break;
            }
            let what = script.u8() % 8;
            let piece_length = script.u16() as usize % 512;
            let next = replica.log.len() % leaders.len();
            match what {
                0..=2 => {
                    let both = replica.log.iter().zip(leaders);
                    let same = both.filter(|((ours, _), theirs)| ours == *theirs);
                    let continues = same.count() == next;
                    let taken = replica.receive(leaders[next], piece_length);
                    if continues && replica.log.len() == next + 1 {
                        assert_eq!(taken, Ok(()), "the leader's next batch");
                    }
                }
                3..=6 => {
                    let bytes = match what {
                        3 => script.pick(leaders).to_vec(),
                        4 => damaged(leaders[next], &mut script),
                        5 => forged(leaders[next], &mut script),
                        _ => {
                            let length = script.u8() as usize;
                            script.take(length).to_vec()
                        }
                    };
                    // Most are rejected; `receive` checks both outcomes.
                    let _ = replica.receive(&bytes, piece_length);
                }
                _ => {
                    let count = usize::from(script.u8()) % (replica.log.len() + 1);
                    replica.truncate_to(count);
                }
            }
            if script.u8() % 2 == 0 {
                replica.write();
            }
        }
        replica.check_on_disk();
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        let mut all = vec![vec![0; 64], [0, 0, 0, 1].repeat(13)];
        for what in 3..8 {
            for detail in 0..16 {
                let changed = [what, 0, 0, detail % 4, 1, 0, 0, 0, 0, 0, 0, 0, detail, 1];
                all.push([vec![0; 8 + usize::from(detail)], changed.to_vec(), vec![0; 16]].concat());
            }
        }
        all
    }
}
