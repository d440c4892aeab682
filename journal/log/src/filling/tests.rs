use super::*;
use crate::folder::{
    AcknowledgementPolicy, HardState, HardStateFile, HardStateLoad, JournalMeta, StoredMembership,
    format, read_meta,
};
use crate::recovery::{Decides, RecoveryOptions, recover};
use crate::segment::{SegmentHeader, map_segment, prepare_now};
use crate::snapshot::{self, SnapshotFacts, SnapshotWriter};
use crate::storage::{MemoryStorage, Storage};
use crate::testing::{Bench, DATA_LENGTH, format_options};
use crate::{BootId, JournalId, LogPosition, LogTail};
use std::cell::Cell;

/// The receiver, as the sender counts.
const NODE: usize = 3;

const GROUP: StoredMembership = StoredMembership {
    index: 7,
    voters: [1, 2, 3, 0, 0, 0, 0],
    leaving_voters: [0; 7],
    learners: [4, 0, 0, 0, 0, 0, 0],
    is_replicated: true,
    standbys: 1,
    leaving_stay: true,
    lineage: 0x0102_0304_0506_0708,
    highest_node: 9,
};

/// A node that has traded for some days.
struct Sender {
    bench: Bench<MemoryStorage>,
    streams: MemoryStorage,
    /// The end of the log at the snapshot from before the present day.
    before_day: LogTail,
}

fn snapshot(bench: &Bench<MemoryStorage>, tail: LogTail, stream_index: u64) {
    let mut writer = SnapshotWriter::create(&bench.storage, tail.index).unwrap();
    writer.section(1).unwrap();
    // Longer than a piece.
    let content = vec![tail.index as u8; PIECE_LENGTH + 999];
    writer.bytes(&content).unwrap();
    let facts = SnapshotFacts {
        cluster_id: bench.meta.cluster_id,
        lineage: bench.meta.lineage,
        tail,
        digest: 1,
        feature_set_version: 0,
        image_version: 2,
        state_hash: [8; 32],
        engine_version: "0.1.0".to_owned(),
        stream_index,
    };
    writer.finish(&facts).unwrap();
}

fn sender() -> Sender {
    let mut bench = Bench::new(MemoryStorage::new(), AcknowledgementPolicy::Durable);
    let mut tails = vec![LogTail::EMPTY];
    while tails.last().unwrap().position.0 < 5 * DATA_LENGTH + 999 {
        let commit_index = tails.len() as u64 - 1;
        bench.append(1, &[800, 640], commit_index);
        tails.push(*bench.appender.tail());
        bench.drain().unwrap();
    }
    let last = *tails.last().unwrap();
    bench.buffer.publish_commit(last.index, last.position);
    let in_segment = |number: u64| {
        let is_there = |tail: &&LogTail| tail.position.segment(DATA_LENGTH) == number;
        *tails.iter().find(is_there).unwrap()
    };
    let [early, before_day, newest] = [1, 3, 4].map(in_segment);
    snapshot(&bench, early, 1);
    snapshot(&bench, before_day, 1);
    snapshot(&bench, newest, before_day.index + 1);
    let streams = MemoryStorage::new();
    for day in ["20260101", "20260102B", "20260103", "notes"] {
        let folder = streams.create_folder(day).unwrap();
        folder.put("7.stream", &[5; 2 * PIECE_LENGTH]);
        folder.put("7.index", &[6; 100]);
        folder.put("ended", &[7; 100]);
        folder.put("other", &[8; 100]);
    }
    bench.storage.put(SKIPPED_NAME, b"record 7");
    let mut file = HardStateFile::open(&bench.storage, &bench.meta).unwrap();
    let state = *file.state();
    file.store(&HardState {
        group: GROUP,
        ..state
    })
    .unwrap();
    Sender {
        bench,
        streams,
        before_day,
    }
}

impl Sender {
    fn offer(&self) -> Offer<MemoryStorage> {
        let (journal, buffer) = (self.bench.storage.clone(), self.bench.buffer.clone());
        Offer::new(journal, Some(self.streams.clone()), self.bench.meta, buffer)
    }
}

/// A new machine.
struct Receiver {
    journal: MemoryStorage,
    streams: MemoryStorage,
    meta: JournalMeta,
}

impl Receiver {
    fn new() -> Self {
        let journal = MemoryStorage::new();
        let options = crate::folder::FormatOptions {
            journal_id: JournalId([9; 16]),
            ..format_options(DATA_LENGTH)
        };
        let meta = format(&journal, &options).unwrap();
        Self {
            journal,
            streams: MemoryStorage::new(),
            meta,
        }
    }

    fn begin(&self) -> Option<Filling<MemoryStorage>> {
        Filling::begin(&self.journal, &self.streams, &self.meta).unwrap()
    }

    /// Transfers up to `pieces_max` pieces. `None`: that was not all.
    fn fill(
        &self,
        offer: &mut Offer<MemoryStorage>,
        pieces_max: usize,
        change: impl Fn(usize, &mut Piece),
    ) -> Option<Result<bool, FillingError>> {
        let mut filling = self.begin().expect("an empty journal");
        for number in 0..pieces_max {
            let Some(at) = filling.wanted() else {
                return Some(filling.finish());
            };
            let Some(mut piece) = offer.read(NODE, at, 0).unwrap() else {
                return Some(Err(FillingError::Gone));
            };
            change(number, &mut piece);
            if let Err(error) = filling.take(&piece) {
                return Some(Err(error));
            }
        }
        None
    }

    #[track_caller]
    fn check(&self, sender: &Sender) {
        let log = &sender.bench;
        let names = self.journal.list().unwrap();
        assert!(!names.iter().any(|name| name == "filling"), "{names:?}");
        for number in 0..6 {
            let name = segment_name(number);
            if number < 3 {
                assert!(!names.contains(&name), "{names:?}");
                continue;
            }
            let ours = map_segment(&self.journal, number, 9).unwrap();
            let header = SegmentHeader::decode(&ours).unwrap();
            assert_eq!(header, self.meta.segment_header(number));
            let theirs = map_segment(&log.storage, number, 9).unwrap();
            assert_eq!(ours[4096..], theirs[4096..], "{number}");
        }
        let state = HardStateLoad::read(&self.journal, &self.meta)
            .unwrap()
            .state;
        assert_eq!(state.group, GROUP);
        let skipped = self.journal.get(SKIPPED_NAME);
        assert_eq!(skipped.unwrap(), b"record 7", "its replay needs it");
        assert_eq!(self.streams.list().unwrap(), ["20260101", "20260102B"]);
        let day = self.streams.open_folder("20260102B").unwrap();
        assert_eq!(day.list().unwrap(), ["7.index", "7.stream", "ended"]);
        assert_eq!(day.get("7.stream").unwrap(), [5; 2 * PIECE_LENGTH]);
        let options = RecoveryOptions {
            from: sender.before_day,
            witness_index: sender.before_day.index,
            held_sequence: u64::MAX,
            decides: Decides::InCluster,
            boot_id: BootId::default(),
            log_buffer: None,
        };
        let recovered = recover(&self.journal, &self.meta, &options).unwrap();
        assert_eq!(recovered.tail, *log.appender.tail());
        assert!(self.begin().is_none(), "it has a log now");
    }
}

#[test]
fn a_new_node_gets_what_every_node_keeps() {
    let (sender, receiver) = (sender(), Receiver::new());
    let filled = receiver.fill(&mut sender.offer(), 999, |_, _| ()).unwrap();
    assert!(filled.unwrap());
    receiver.check(&sender);
}

/// Story: a new node needed hours for its copy. The connection broke near the end, and it began again from nothing. Now the next start,
/// or another node, sends only the files that are not whole.
#[test]
fn an_interrupted_transfer_goes_on_with_the_files_that_are_there() {
    // No file has more pieces. The list comes again too.
    const FILE_PIECES_MAX: usize = 2;
    let sender = sender();
    let count = |receiver: &Receiver| {
        let pieces = Cell::new(0);
        let counting = |number, _: &mut Piece| pieces.set(number + 1);
        let filled = receiver.fill(&mut sender.offer(), 999, counting).unwrap();
        assert!(filled.unwrap());
        receiver.check(&sender);
        pieces.get()
    };
    let all = count(&Receiver::new());
    assert!(all > 12, "{all}");
    for pieces in 0..all {
        let receiver = Receiver::new();
        let interrupted = receiver.fill(&mut sender.offer(), pieces, |_, _| ());
        assert!(interrupted.is_none());
        let rest = count(&receiver);
        // The highest segment is sent again, because it may not be whole.
        let most = all + 1 + 2 * FILE_PIECES_MAX - pieces;
        assert!(rest <= most, "{rest} after {pieces} of {all}");
    }
}

/// Story: two new nodes were started together, as an operator does who brings a group from three to five. Both chose the same node to
/// copy from. The list for one replaced that of the other, which then deleted its files and began again; and so on, until both gave up.
#[test]
fn two_nodes_are_filled_at_the_same_time_by_one() {
    let sender = sender();
    let mut offer = sender.offer();
    let receivers = [Receiver::new(), Receiver::new()];
    let mut fillings = receivers
        .each_ref()
        .map(|receiver| receiver.begin().unwrap());
    while fillings.iter().any(|filling| filling.wanted().is_some()) {
        for (node, filling) in fillings.iter_mut().enumerate() {
            if let Some(at) = filling.wanted() {
                let piece = offer.read(node, at, 0).unwrap();
                filling.take(&piece.expect("it is still there")).unwrap();
            }
        }
    }
    for (receiver, filling) in receivers.iter().zip(fillings) {
        assert!(filling.finish().unwrap());
        receiver.check(&sender);
    }
    // A node that asks again has one list, and the number of lists is limited.
    for node in [1, 1].into_iter().chain(2..40) {
        offer.read(node, PieceAt::default(), 0).unwrap().unwrap();
    }
    let first = offer.read(1, PieceAt::default(), 0).unwrap().unwrap().at;
    let file = PieceAt { file: 1, ..first };
    assert!(offer.read(1, file, 0).unwrap().is_some());
    assert_eq!(
        offer.read(2, file, 0).unwrap(),
        None,
        "the list of another node"
    );
}

/// Story: a new node was in another country. Each piece of its copy waited for a journey there and back, so it got less than a megabyte a
/// second. Now it asks ahead, and the answers come in the order of the questions.
#[test]
fn pieces_that_are_asked_for_ahead_are_those_that_come_next() {
    let (sender, receiver) = (sender(), Receiver::new());
    let mut offer = sender.offer();
    let mut filling = receiver.begin().unwrap();
    let mut asked = Vec::new();
    let mut taken = 0;
    while let Some(next) = filling.wanted() {
        if asked.is_empty() {
            asked.push(next);
        }
        while let Some(next) = filling.wanted_after(*asked.last().unwrap()) {
            asked.push(next);
        }
        for at in asked.drain(..) {
            let piece = offer.read(NODE, at, 0).unwrap().unwrap();
            filling.take(&piece).unwrap();
            taken += 1;
        }
        let Copied { done, all } = filling.copied();
        assert!(done > 0 && done <= all, "{done} of {all}");
    }
    assert!(taken > 12, "{taken}");
    assert!(filling.finish().unwrap());
    receiver.check(&sender);
}

/// Story: the newest snapshot of a large venue had 40 GB. The link to the new node broke once an hour, and each time the snapshot began
/// again.
#[test]
fn a_long_file_goes_on_where_it_was_interrupted() {
    let sender = sender();
    let take = |filling: &mut Filling<_>, offer: &mut Offer<_>| {
        let at = filling.wanted().unwrap();
        let piece = offer.read(NODE, at, 0).unwrap().unwrap();
        filling.take(&piece).unwrap();
    };
    let is_part = |name: &String| name.ends_with(".kept") || name.ends_with(".part");
    let mut went_on = 0;
    for (pieces, is_power_cut) in (1..).flat_map(|pieces| [(pieces, false), (pieces, true)]) {
        let (receiver, mut offer) = (Receiver::new(), sender.offer());
        let mut filling = receiver.begin().unwrap();
        (0..pieces).for_each(|_| take(&mut filling, &mut offer));
        let (Some(next), before) = (filling.wanted(), filling.copied()) else {
            break;
        };
        filling.pause().unwrap();
        let names = receiver.journal.list().unwrap();
        let part = names.iter().find(|name| is_part(name));
        if let Some(part) = part.filter(|_| is_power_cut) {
            // Nobody knows what the disk has of a file that was being written.
            receiver.journal.delete(part).unwrap();
            let part = part.replace(".kept", ".part");
            receiver.journal.put(&part, &[0; PIECE_LENGTH]);
        } else if part.is_some() {
            let mut filling = receiver.begin().unwrap();
            take(&mut filling, &mut offer);
            assert_eq!(filling.copied(), before);
            assert_eq!(filling.wanted().unwrap().offset, next.offset);
            went_on += 1;
        }
        let filled = receiver.fill(&mut offer, 999, |_, _| ()).unwrap();
        assert!(filled.unwrap());
        receiver.check(&sender);
        let names = receiver.journal.list().unwrap();
        assert!(!names.iter().any(is_part), "{names:?}");
    }
    assert_eq!(went_on, 2, "each snapshot has two pieces");
}

/// The node that helped has trimmed its log meanwhile, or another one helps which has less of it.
#[test]
fn files_of_an_interrupted_transfer_that_are_not_listed_any_more_are_removed() {
    let (sender, receiver) = (sender(), Receiver::new());
    let interrupted = receiver.fill(&mut sender.offer(), 12, |_, _| ());
    assert!(interrupted.is_none());
    receiver.journal.put(&snapshot_name(1), &[1; 99]);
    receiver.journal.put(&segment_name(1), &[1; 99]);
    receiver.journal.put(&segment_name(9), &[1; 99]);
    let filled = receiver.fill(&mut sender.offer(), 999, |_, _| ()).unwrap();
    assert!(filled.unwrap());
    receiver.check(&sender);
    let names = receiver.journal.list().unwrap();
    assert!(!names.contains(&snapshot_name(1)), "{names:?}");
    assert!(!names.contains(&segment_name(9)), "{names:?}");
}

#[test]
fn damage_and_nonsense_leave_no_log_behind() {
    let sender = sender();
    let changes: [fn(&mut Piece); 4] = [
        |piece| piece.bytes[17] ^= 1,
        |piece| piece.bytes.truncate(piece.bytes.len() - 1),
        |piece| piece.bytes.push(0),
        |piece| piece.at.offset += 4096,
    ];
    // The first piece is the list, the next ones are snapshots.
    for (at, change) in (0..5).flat_map(|at| changes.iter().map(move |change| (at, change))) {
        let receiver = Receiver::new();
        let spoil = |number, piece: &mut Piece| {
            if number == at {
                change(piece);
            }
        };
        let filled = receiver.fill(&mut sender.offer(), 999, spoil).unwrap();
        if at > 0 {
            assert!(filled.is_err(), "{at}");
        }
        if filled.is_err() {
            let filled = receiver.fill(&mut sender.offer(), 999, |_, _| ()).unwrap();
            assert!(filled.unwrap());
            receiver.check(&sender);
        }
    }
}

#[test]
fn files_that_were_removed_meanwhile_are_gone() {
    let sender = sender();
    let mut offer = sender.offer();
    let first = offer.read(NODE, PieceAt::default(), 0).unwrap().unwrap();
    let at = |list, file| PieceAt {
        list,
        file,
        offset: 0,
    };
    let list = first.at.list;
    assert!(offer.read(NODE, at(list, 1), 0).unwrap().is_some());
    assert!(offer.read(NODE, at(list + 1, 1), 0).unwrap().is_none());
    assert!(offer.read(NODE, at(list, 99), 0).unwrap().is_none());
    // Files 1 and 2 are snapshots.
    sender.bench.storage.delete(&segment_name(3)).unwrap();
    assert!(offer.read(NODE, at(list, 3), 0).unwrap().is_none());
}

/// Story: a venue took a snapshot each minute, and kept three. A copy of one took ten minutes over the link to the other site. So it was
/// always removed before it had arrived.
#[test]
fn a_snapshot_that_is_being_sent_outlives_its_removal() {
    const HOUR_NS: u64 = 3_600_000_000_000;
    let (sender, receiver) = (sender(), Receiver::new());
    let mut offer = sender.offer();
    let list = offer.read(NODE, PieceAt::default(), 0).unwrap().unwrap();
    for index in snapshot::list(&sender.bench.storage).unwrap() {
        sender.bench.storage.delete(&snapshot_name(index)).unwrap();
    }
    assert!(offer.close_idle(1), "it needs room on the disk");
    let mut filling = receiver.begin().unwrap();
    filling.take(&list).unwrap();
    while let Some(at) = filling.wanted() {
        let piece = offer.read(NODE, at, 2).unwrap().unwrap();
        filling.take(&piece).unwrap();
    }
    assert!(!offer.close_idle(3), "it was sent");
    assert!(filling.finish().unwrap());
    receiver.check(&sender);

    // A node that has given up does not keep a removed snapshot on the disk for ever.
    let file = PieceAt { file: 3, ..list.at };
    assert!(offer.read(NODE, file, 4).unwrap().is_some());
    assert!(!offer.close_idle(HOUR_NS));
    assert!(offer.read(NODE, file, HOUR_NS).unwrap().is_none());
}

/// In a young venue the whole log is needed, and it comes as it always did.
#[test]
fn a_short_log_is_not_offered() {
    let mut bench = Bench::new(MemoryStorage::new(), AcknowledgementPolicy::Durable);
    bench.append(1, &[800], 0);
    bench.drain().unwrap();
    let mut offer = Offer::new(
        bench.storage.clone(),
        None,
        bench.meta,
        bench.buffer.clone(),
    );
    let receiver = Receiver::new();
    let filled = receiver.fill(&mut offer, 9, |_, _| ()).unwrap();
    assert!(!filled.unwrap());
    assert_eq!(read_meta(&receiver.journal).unwrap(), receiver.meta);
    assert_eq!(bench.buffer.commit_position(), LogPosition(0));
}

/// Story: the first start of a new node came before its network was up. It began an empty log, and so it was never filled again: it
/// replayed years.
#[test]
fn a_first_start_without_help_does_not_rule_it_out() {
    let (sender, receiver) = (sender(), Receiver::new());
    let store = |vote| {
        let mut file = HardStateFile::open(&receiver.journal, &receiver.meta).unwrap();
        let state = *file.state();
        let log_buffer_id = crate::LogBufferId([7; 16]);
        file.store(&HardState {
            term: 9,
            vote,
            log_buffer_id,
            ..state
        })
        .unwrap();
    };
    (0..2).for_each(|number| prepare_now(&receiver.journal, &receiver.meta, number).unwrap());
    store(3);
    assert!(receiver.begin().is_none(), "somebody relies on its vote");
    store(0);
    let filled = receiver.fill(&mut sender.offer(), 999, |_, _| ()).unwrap();
    assert!(filled.unwrap());
    receiver.check(&sender);
}
