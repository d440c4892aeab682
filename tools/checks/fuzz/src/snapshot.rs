//! Fuzz targets for snapshots: arbitrary files, and state images with valid checksums but arbitrary
//! field values.

use crate::bytes::{Aligned, Script};
use crate::machine::{CAPACITY, corrections_records, prelude_records};
use lockstep_core::StateMachine;
use lockstep_core::image::{ImageSink, Section};
use lockstep_feed::{Checkpoint, FeedDay, StreamId};
use lockstep_journal::ClusterId;
use lockstep_journal::snapshot::{SnapshotFile, SnapshotHeader, snapshot_name};
use lockstep_journal::storage::MemoryStorage;
use lockstep_record::batch::BatchKind;
use lockstep_record::command::*;
use lockstep_record::event::NullSink;
use lockstep_record::ouch::{capacity, cross, display, flag, side, tif};
use lockstep_record::*;
use std::sync::LazyLock;

/// An image in memory.
#[derive(Default, Clone, PartialEq)]
struct Image(Vec<(Section, Vec<u8>)>);

impl ImageSink for Image {
    fn section(&mut self, section: Section) {
        self.0.push((section, Vec::new()));
    }

    fn bytes(&mut self, bytes: &[u8]) {
        if let Some((_, section)) = self.0.last_mut() {
            section.extend_from_slice(bytes);
        }
    }
}

impl Image {
    fn of(machine: &StateMachine) -> Self {
        let mut image = Self::default();
        machine.write_image(&mut image);
        image
    }
}

/// Applies one batch with one record, as the next one in the machine's log. Returns false if the machine refuses it.
fn apply(machine: &mut StateMachine, record: &[u8]) -> bool {
    let (Some(index), Some(sequence), Some(timestamp)) = (
        machine.last_index().0.checked_add(1),
        machine.last_sequence().0.checked_add(1),
        machine.last_timestamp().0.checked_add(1),
    ) else {
        return false;
    };
    let batch = BatchInfo {
        kind: BatchKind::Commands,
        term: machine.last_term(),
        index: LogIndex(index),
        first_sequence: Sequence(sequence),
        record_count: 1,
        timestamp: Timestamp(timestamp),
        feature_set_version: machine.features().set_version,
    };
    let bytes = Aligned::copy(record);
    machine.apply(&batch, bytes.bytes(), &mut NullSink).is_ok()
}

fn order(number: u32, side: u8, price: i64, options: &[(PartTag, &[u8])]) -> Vec<u8> {
    let timed = options.iter().any(|(tag, _)| *tag == PartTag::EXPIRE_TIME);
    let body = EnterOrder {
        price,
        symbol: *b"ACME    ",
        user_ref_num: number,
        quantity: 10,
        side,
        time_in_force: if timed { tif::GTD } else { tif::DAY },
        display: display::VISIBLE,
        capacity: capacity::AGENCY,
        intermarket_sweep: flag::NO,
        cross_type: cross::CONTINUOUS,
        client_order_id: [b' '; 14],
        _reserved: [0; 4],
    };
    let source = Source { session: SessionId(1), epoch: ConnectionEpoch(1), gateway: Gateway(1) };
    let mut out = vec![0; RECORD_LENGTH_MAX];
    let mut writer = RecordWriter::new(&mut out, source, &body);
    for (tag, value) in options {
        writer.part(*tag, Policy::Reject, value);
    }
    let length = writer.finish();
    out.truncate(length);
    out
}

/// A state with resting orders of several kinds on both sides.
fn base() -> StateMachine {
    let mut machine = StateMachine::new(CAPACITY);
    for record in prelude_records() {
        assert!(apply(&mut machine, &record));
    }
    let reserve: &[(PartTag, &[u8])] = &[(PartTag::MAX_FLOOR, &[4, 0, 0, 0])];
    let timed: &[(PartTag, &[u8])] = &[(PartTag::EXPIRE_TIME, &[9, 0, 0, 0])];
    for (number, side, price, options) in [
        (1, side::BUY, 10_000, &[][..]),
        (2, side::BUY, 10_000, reserve),
        (3, side::BUY, 9_000, timed),
        (4, side::SELL, 11_000, &[][..]),
        (5, side::SELL, 12_000, reserve),
    ] {
        assert!(apply(&mut machine, &order(number, side, price, options)));
    }
    assert_eq!(machine.open_order_count(), 5);
    machine
}

/// That state with the parts of the image that the corrections add.
fn corrected_base() -> StateMachine {
    let mut machine = base();
    for record in corrections_records() {
        assert!(apply(&mut machine, &record));
    }
    assert!(apply(
        &mut machine,
        &order(6, side::BUY, 10_000, &[(PartTag::LONG_CLIENT_ORDER_ID, b"a-client-order-id")])
    ));
    assert_eq!(machine.open_order_count(), 6);
    assert!(machine.collars(InstrumentId(3)).is_some_and(|it| it.reference_price.is_some()), "there is no price band");
    machine
}

/// A mutated image is rejected, or loads as a state that satisfies the invariants, produces the
/// same image, and applies further records without a panic.
pub mod snapshot_image {
    use super::*;

    pub fn run(data: &[u8]) {
        static IMAGES: LazyLock<[Image; 2]> = LazyLock::new(|| [Image::of(&base()), Image::of(&corrected_base())]);
        for image in &*IMAGES {
            mutate_and_load(image.clone(), Script(data));
        }
    }

    fn mutate_and_load(mut image: Image, mut script: Script<'_>) {
        while !script.is_empty() {
            let which = usize::from(script.u8());
            let at = usize::from(script.u16());
            let how = script.u8();
            let value = script.u8();
            let at_section = which % image.0.len();
            let section = &mut image.0[at_section].1;
            let at = at % section.len().max(1);
            match how % 8 {
                0 => section.truncate(at),
                1 => section.insert(at.min(section.len()), value),
                2 => section.extend([value; 4]),
                3 => {
                    image.0.remove(at_section);
                    if image.0.is_empty() {
                        return;
                    }
                }
                _ => {
                    if let Some(byte) = section.get_mut(at) {
                        *byte = value;
                    }
                }
            }
        }
        let sections: Vec<_> = image.0.iter().map(|(tag, bytes)| (*tag, &bytes[..])).collect();
        let Ok(mut machine) = StateMachine::load_image(CAPACITY, &sections) else {
            return;
        };
        machine.check_invariants_except_sums().expect("the invariants after loading");
        assert!(Image::of(&machine) == image, "the image fails the round trip");
        let sweep = order(900, side::SELL, 8_000, &[]);
        let lift = order(901, side::BUY, 20_000, &[]);
        for record in [&sweep, &lift] {
            if apply(&mut machine, record) {
                machine.check_invariants_except_sums().expect("the invariants after an order");
            }
        }
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        let mut all = vec![Vec::new()];
        for section in 0..4u8 {
            for at in [0u16, 4, 9, 17, 33, 60, 120] {
                let at = at.to_le_bytes();
                all.push(vec![section, at[0], at[1], 4, 1]);
                all.push(vec![section, at[0], at[1], 0, 0]);
                all.push(vec![section, at[0], at[1], 7, 0xFF, 3, at[0], at[1], 5, 0x7F]);
            }
        }
        all
    }
}

/// An arbitrary snapshot file is rejected, or its sections lie within the file. The same bytes are also tried as a
/// feed checkpoint.
pub mod snapshot_file {
    use super::*;

    pub fn run(data: &[u8]) {
        if let Ok(header) = SnapshotHeader::decode(data) {
            let encoded = header.encode();
            assert_eq!(SnapshotHeader::decode(&encoded).as_ref(), Ok(&header));
        }
        if let Ok(checkpoint) = Checkpoint::decode(data) {
            assert_eq!(checkpoint.encode(), data);
        }
        let storage = MemoryStorage::new();
        storage.put(&snapshot_name(5), data);
        if let Ok(file) = SnapshotFile::open(&storage, 5, ClusterId([1; 16])) {
            let _ = file.verify();
            for (_, bytes) in file.sections() {
                assert!(bytes.len() < data.len());
            }
        }
    }

    pub fn seeds() -> Vec<Vec<u8>> {
        use lockstep_journal::snapshot::{SnapshotInfo, SnapshotWriter};
        use lockstep_journal::{LogTail, TimelineId};
        let storage = MemoryStorage::new();
        let mut writer = SnapshotWriter::create(&storage, 5).expect("memory");
        writer.section(1).expect("memory");
        writer.bytes(&[7; 100]).expect("memory");
        let info = SnapshotInfo {
            cluster_id: ClusterId([1; 16]),
            timeline_id: TimelineId([3; 16]),
            tail: LogTail { index: 5, ..LogTail::EMPTY },
            digest: 0,
            feature_set_version: 0,
            image_version: 1,
            state_hash: [0; 32],
            stream_index: 0,
        };
        writer.finish(&info).expect("memory");
        let whole = storage.get(&snapshot_name(5)).expect("written");
        let mut checkpoint = Checkpoint::default();
        checkpoint.begin_day(&FeedDay::default());
        checkpoint.add(StreamId::ITCH, b"public");
        checkpoint.add(StreamId(7), b"drop copy");
        vec![whole[..4096].to_vec(), whole, checkpoint.encode()]
    }
}
