//! `journal replay`: to the end and to a sequence, with and without the log buffer.

use crate::support::fixture::{ClosedJournal, begin, forge, run_on, stopped};
use lockstep_bench::replay::builder::Records;
use lockstep_journal::directory::{HardState, HardStateFile};
use lockstep_journal::storage::DirectStorage;
use lockstep_record::batch::BatchKind;
use lockstep_record::command::{CancelOrder, EnterOrder};
use lockstep_record::event::{Control, Delivery, Event, EventSink, NullSink};
use lockstep_record::{ConnectionEpoch, Gateway, RecordWriter, SessionId, Side, Source};
use lockstep_wire::ouch::{SEQUENCED_LENGTH_MAX, encode_sequenced};
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

#[test]
fn replay_reproduces_the_state() {
    let fixture = stopped();
    let arguments = ["replay", "{dir}", "--json", "--show=books", "--show=orders", "--show=sessions"];
    let (code, report) = fixture.json(&arguments);
    let machine = &fixture.machine;
    assert_eq!(code, 0);
    assert_eq!(report["state_hash"], hex::encode(machine.state_hash()));
    assert_eq!(report["digest"], format!("{:016x}", machine.digest()));
    assert_eq!(report["sequence"], machine.last_sequence().0);
    assert_eq!(report["day"]["date"], 20_260_102);
    assert_eq!(report["outcome"], "clean_stop");
    assert!(report["digests_compared"].as_u64().unwrap() > 50);
    let sessions = report["sessions"].as_array().unwrap();
    assert_eq!(sessions.len(), 4);
    for (row, session) in sessions.iter().zip(machine.sessions()) {
        assert_eq!(row["next_outbound"], session.next_outbound.0);
    }
    for (book, instrument) in report["books"].as_array().unwrap().iter().zip(machine.instruments()) {
        let bids: Vec<_> = machine.depth(instrument.instrument, Side::Buy).collect();
        let rows = book["bids"].as_array().unwrap();
        assert!(!bids.is_empty() && rows.len() == bids.len());
        for (row, level) in rows.iter().zip(bids) {
            assert_eq!(row["price"], level.price.0);
            assert_eq!(row["quantity"], level.quantity);
        }
    }
    assert_eq!(report["orders"].as_array().unwrap().len() as u32, machine.open_order_count());
    let text = fixture.run(&["replay", "{dir}", "--show=books", "--show=orders", "--show=sessions"]);
    assert_eq!(text.code, 0);
    assert!(text.out.contains(&hex::encode(machine.state_hash())) && text.out.contains("LKSA"));
}

/// Two logs differ in one batch: the second has only the first records of it. A replay of the first log that stops in
/// the middle of that batch must give exactly the state of the second.
#[test]
fn a_replay_stops_in_the_middle_of_a_batch() {
    let source = Source { session: SessionId(1), epoch: ConnectionEpoch(1), gateway: Gateway(1) };
    let records = |count: u32| {
        let mut records = Records::default();
        for number in 0..count {
            let order = EnterOrder {
                price: 1_000_000 + 100 * i64::from(number % 2),
                symbol: *b"LKSA    ",
                user_ref_num: number + 1,
                quantity: 100,
                side: if number % 3 == 2 { b'S' } else { b'B' },
                time_in_force: b'0',
                display: b'Y',
                capacity: b'A',
                intermarket_sweep: b'N',
                cross_type: b'N',
                client_order_id: [b' '; 14],
                _reserved: [0; 4],
            };
            records.push(|out| RecordWriter::new(out, source, &order).finish());
        }
        records
    };
    let history = |count: u32| -> ClosedJournal {
        let mut open_journal = begin(&mut NullSink);
        let batch = records(count);
        open_journal.builder.append(BatchKind::Commands, &batch, &mut NullSink).unwrap();
        open_journal.builder.drain().unwrap();
        open_journal.kill()
    };
    let whole = history(9);
    let before = whole.machine.last_sequence().0 - 9;
    let mut hashes = std::collections::HashSet::new();
    for count in 0..=9 {
        let until = (before + u64::from(count)).to_string();
        let (code, report) = whole.json(&["replay", "{dir}", "--json", "--until", &until]);
        assert_eq!(code, 0, "{report}");
        assert_eq!(report["sequence"].to_string(), until);
        if count > 0 {
            let expected = history(count).machine;
            assert_eq!(report["state_hash"], hex::encode(expected.state_hash()), "{count}");
        }
        let cut = (1..9).contains(&count);
        assert_eq!(report["partial_batch"]["applied"], if cut { count.into() } else { Value::Null });
        hashes.insert(report["state_hash"].to_string());
    }
    assert_eq!(hashes.len(), 10, "every record changed the state");
    let (code, report) = whole.json(&["replay", "{dir}", "--json", "--until", "0"]);
    assert_eq!((code, &report["sequence"]), (0, &Value::from(0)));
    let beyond = whole.run(&["replay", "{dir}", "--until", "100000"]);
    assert_eq!(beyond.code, 1);
    assert!(beyond.err.contains("before 100000"), "{}", beyond.err);
}

/// A replay up to a time includes all batches that are not later than that time.
#[test]
fn a_replay_stops_at_a_time() {
    let fixture = stopped();
    let batches = fixture.batches();
    let at = batches[batches.len() / 2].header;
    let last = (at.next_sequence() - 1).to_string();
    let (_, expected) = fixture.json(&["replay", "{dir}", "--json", "--until", &last]);
    for time in [at.timestamp, at.timestamp + 1] {
        let time = time.to_string();
        let (code, report) = fixture.json(&["replay", "{dir}", "--json", "--until-time", &time]);
        assert_eq!((code, &report["index"]), (0, &at.index.into()));
        assert_eq!(report["state_hash"], expected["state_hash"]);
    }
    let before = (at.timestamp - 1).to_string();
    let (code, report) = fixture.json(&["replay", "{dir}", "--json", "--until-time", &before]);
    assert_eq!((code, &report["index"]), (0, &(at.index - 1).into()));
    let (code, report) = fixture.json(&["replay", "{dir}", "--json", "--until-time", "2030-01-01"]);
    assert_eq!((code, &report["outcome"]), (0, &"clean_stop".into()));
    assert_eq!(report["state_hash"], hex::encode(fixture.machine.state_hash()));
}

#[test]
fn batches_that_are_only_in_the_log_buffer_are_included_and_reported() {
    let mut open_journal = begin(&mut NullSink);
    open_journal.batches(20, &mut NullSink);
    open_journal.builder.drain().unwrap();
    let on_disk = open_journal.builder.machine.last_sequence().0;
    let disk_hash = hex::encode(open_journal.builder.machine.state_hash());
    open_journal.batches(7, &mut NullSink);
    let fixture = open_journal.kill();
    let all = ["replay", "{dir}", "--json", "--log-buffer", "{log}"];
    let (code, report) = fixture.json(&all);
    assert_eq!(code, 0, "{report}");
    assert_eq!(report["log_buffer_batches"], 7);
    assert_eq!(report["state_hash"], hex::encode(fixture.machine.state_hash()));
    let text = fixture.run(&["replay", "{dir}", "--log-buffer", "{log}"]);
    assert!(text.out.contains("from log buffer") && text.out.contains("7 batches"));
    let mut only = all.to_vec();
    only.push("--segments-only");
    let (code, report) = fixture.json(&only);
    assert_eq!(code, 0);
    assert_eq!(report["sequence"], on_disk);
    assert_eq!(report["state_hash"], disk_hash);
    assert_eq!(report["log_buffer_batches"], 0);
    // A sequence that only the log buffer contains.
    let until = (on_disk + 3).to_string();
    let mut middle = all.to_vec();
    middle.extend(["--until", &until]);
    let (code, report) = fixture.json(&middle);
    assert_eq!((code, report["sequence"].to_string()), (0, until));
    // The log buffer of another journal is ignored, with a message.
    let other = stopped();
    let foreign = fixture.log_buffer();
    let output = other.run(&["inspect", "{dir}", "--log-buffer", foreign.to_str().unwrap()]);
    assert_eq!(output.code, 0);
    assert!(output.out.contains("belongs to journal"), "{}", output.out);
    let (code, report) = other.json(&["replay", "{dir}", "--json", "--log-buffer", foreign.to_str().unwrap()]);
    assert_eq!(code, 0);
    assert_eq!(report["state_hash"], hex::encode(other.machine.state_hash()));
}

#[test]
fn a_live_journal_replays_to_what_is_published() {
    let mut open_journal = begin(&mut NullSink);
    open_journal.batches(20, &mut NullSink);
    open_journal.builder.drain().unwrap();
    open_journal.batches(4, &mut NullSink);
    let arguments = ["replay", "{dir}", "--json", "--log-buffer", "{log}"];
    let output = run_on(open_journal.directory.path(), &arguments);
    assert_eq!(output.code, 0, "{}", output.err);
    let report: Value = serde_json::from_str(&output.out).unwrap();
    assert_eq!(report["outcome"], "live");
    assert_eq!(report["state_hash"], hex::encode(open_journal.builder.machine.state_hash()));
}

/// The messages that clients received, recorded as they were sent.
#[derive(Default)]
struct Sent(BTreeMap<u32, Vec<u8>>);

impl EventSink for Sent {
    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        let mut packet = [0; SEQUENCED_LENGTH_MAX];
        let length = encode_sequenced(to, &event, &mut packet);
        self.0.entry(to.session.0).or_default().extend(&packet[..length]);
    }
    fn control(&mut self, _: &Control) {}
}

#[test]
fn streams_are_regenerated_byte_for_byte() {
    let mut sent = Sent::default();
    let mut open_journal = begin(&mut sent);
    open_journal.batches(20, &mut sent);
    let fixture = open_journal.stop();
    let (code, report) = fixture.json(&["replay", "{dir}", "--json", "--show=streams"]);
    assert_eq!(code, 0);
    let streams = report["streams"].as_array().unwrap();
    assert_eq!(streams.len(), sent.0.len());
    for (row, (session, bytes)) in streams.iter().zip(&sent.0) {
        assert_eq!(row["session"], *session);
        assert_eq!(row["bytes"], bytes.len());
        assert!(row["last_number"].as_u64().unwrap() > 20);
        assert_eq!(row["sha256"], hex::encode(Sha256::digest(bytes)));
    }
}

/// If the state machine's digest differs from the one in the log, `replay` and `verify` exit with
/// 19.
#[test]
fn digest_mismatch_is_a_divergence() {
    let fixture = stopped();
    let last = *fixture.batches().last().unwrap();
    fixture.patch(last.segment, |file| forge(file, last, |header, _| header.digest ^= 1));
    let replay = fixture.run(&["replay", "{dir}"]);
    assert_eq!(replay.code, 19, "{}", replay.err);
    assert!(replay.err.contains("diverged"), "{}", replay.err);
    assert_eq!(fixture.run(&["verify", "{dir}"]).code, 0);
    let (code, report) = fixture.json(&["verify", "{dir}", "--replay", "--json"]);
    assert_eq!(code, 19);
    let finding = &report["findings"][0];
    assert_eq!((&finding["kind"], &finding["index"]), (&"replay".into(), &last.header.index.into()));
}

/// An unknown kind of record with the policy *halt* stops the replay before it.
#[test]
fn unknown_record_with_halt_policy_stops_replay() {
    let mut open_journal = begin(&mut NullSink);
    let mut records = Records::default();
    let cancel = CancelOrder { user_ref_num: 1, quantity: 0 };
    records.push(|out| RecordWriter::new(out, Source::default(), &cancel).finish());
    open_journal.builder.append(BatchKind::Commands, &records, &mut NullSink).unwrap();
    open_journal.builder.drain().unwrap();
    let fixture = open_journal.kill();
    let last = *fixture.batches().last().unwrap();
    fixture.patch(last.segment, |file| {
        forge(file, last, |_, body| {
            body[4..6].copy_from_slice(&999u16.to_le_bytes());
            body[7] = 2;
        });
    });
    let output = fixture.run(&["replay", "{dir}"]);
    assert_eq!(output.code, 17, "{}", output.err);
    assert!(output.err.contains("999"), "{}", output.err);
    let shown = fixture.run(&["inspect", "{dir}", "--show=records", "--kind", "999"]);
    assert!(shown.out.contains("kind_999") && shown.out.contains("body="), "{}", shown.out);
}

/// An unknown kind of record is skipped or refused, according to its own policy. Nothing else changes.
#[test]
fn unknown_record_is_skipped_or_rejected_by_its_policy() {
    let mut open_journal = begin(&mut NullSink);
    open_journal.batches(3, &mut NullSink);
    let before = open_journal.builder.machine.counters();
    let mut records = Records::default();
    let cancel = CancelOrder { user_ref_num: 1, quantity: 0 };
    for _ in 0..2 {
        records.push(|out| RecordWriter::new(out, Source::default(), &cancel).finish());
    }
    open_journal.builder.append(BatchKind::Commands, &records, &mut NullSink).unwrap();
    open_journal.builder.drain().unwrap();
    let fixture = open_journal.kill();
    let last = *fixture.batches().last().unwrap();
    for (policy, refused) in [(1, 0), (0, 1)] {
        fixture.patch(last.segment, |file| {
            forge(file, last, |_, body| {
                body[4..6].copy_from_slice(&999u16.to_le_bytes());
                body[7] = policy;
            });
        });
        let (code, report) = fixture.json(&["replay", "{dir}", "--json"]);
        assert_eq!(code, 0, "{report}");
        assert_eq!(report["sequence"], last.header.next_sequence() - 1);
        // The second record is a cancel by session 0. No connection holds that session, so the request is stale.
        assert_eq!(report["counters"]["refused"], before.refused + refused);
        assert_eq!(report["counters"]["stale"], before.stale + 1);
    }
    let verified = fixture.run(&["verify", "{dir}", "--replay"]);
    assert_eq!(verified.code, 0, "{}", verified.err);
}

/// Regression: an auditor replayed the journal of a cluster node. Its last batches were never committed
/// and were truncated later, so the auditor's books had orders that the venue had never accepted.
#[test]
fn uncommitted_batches_are_not_applied() {
    let fixture = stopped();
    let storage = DirectStorage::open(&fixture.journal()).unwrap();
    let mut hard_state = HardStateFile::open(&storage, &fixture.meta()).unwrap();
    let mut state = HardState { commit_index: 0, stopped_index: 0, ..*hard_state.state() };
    state.membership.voters[..3].copy_from_slice(&[1, 2, 3]);
    hard_state.store(&state).unwrap();
    // Each batch carries the commit index at the time it was sealed.
    let last = fixture.batches().last().unwrap().header;
    let left = last.index - last.commit_index;
    assert!(left > 0);
    let (code, report) = fixture.json(&["replay", "{dir}", "--json"]);
    assert_eq!((code, &report["index"]), (0, &last.commit_index.into()));
    assert_eq!(report["uncommitted_batches"], left);
    let until = (last.next_sequence() - 1).to_string();
    let beyond = fixture.run(&["replay", "{dir}", "--until", &until]);
    assert_eq!(beyond.code, 1, "{}", beyond.err);
    assert!(beyond.err.contains("may still be overwritten"), "{}", beyond.err);
    let (code, report) = fixture.json(&["verify", "{dir}", "--json", "--replay"]);
    assert_eq!((code, &report["committed_index"]), (0, &last.commit_index.into()));
    assert_eq!(report["findings"][0]["kind"], "uncommitted", "{report}");
}
