//! Generates a busy trading day with every kind of event that affects market data, and a second day
//! that begins with orders from the first.
//!
//! The flow has hidden and reserve orders, prevented self-trades, reductions, modifications, expiries and halts.

use crate::support::fixture::{OpenJournal, begin};
use lockstep_bench::replay::builder::Records;
use lockstep_record::batch::BatchKind;
use lockstep_record::command::{
    CancelOrder, DayClose, DayOpen, DayRoll, DefineSession, Disconnect, DisconnectReason, EnterOrder, Login,
    ModifyOrder, ReplaceOrder, Resume, SetInstrumentState, StartCancelOnly, StartTimeline,
};
use lockstep_record::event::EventSink;
use lockstep_record::{Body, ConnectionEpoch, Gateway, GatewayLogin, PartTag, Policy, RecordWriter, SessionId, Source};
use lockstep_venue_runner::random::Random;

pub const FIRST_DAY: u32 = 20_260_102;
pub const SECOND_DAY: u32 = 20_260_103;
const MIDNIGHT_NS: u64 = 1_767_312_000_000_000_000;
const SESSIONS: u32 = 4;

/// The generator, and the last order number used by each session.
pub struct Busy {
    random: Random,
    numbers: [u32; SESSIONS as usize],
    epoch: u32,
    records: Records,
}

impl Busy {
    pub fn new(seed: u64) -> Self {
        Self { random: Random::new(seed), numbers: [0; SESSIONS as usize], epoch: 1, records: Records::default() }
    }

    fn source(&self, session: u32) -> Source {
        Source { session: SessionId(session), epoch: ConnectionEpoch(self.epoch), gateway: Gateway(1) }
    }

    fn put<B: Body>(&mut self, source: Source, body: &B, parts: &[(PartTag, &[u8])]) {
        self.records.push(|out| {
            let mut writer = RecordWriter::new(out, source, body);
            for (tag, value) in parts {
                let policy = match *tag {
                    PartTag::STALE | PartTag::GATEWAY_LOGIN => Policy::Halt,
                    _ => Policy::Reject,
                };
                writer.part(*tag, policy, value);
            }
            writer.finish()
        });
    }

    fn append(&mut self, open_journal: &mut OpenJournal, sink: &mut dyn EventSink) {
        let builder = &mut open_journal.builder;
        builder.append(BatchKind::Commands, &self.records, sink).unwrap();
        self.records.clear();
    }

    pub fn batches(&mut self, open_journal: &mut OpenJournal, count: u32, sink: &mut dyn EventSink) {
        for _ in 0..count {
            for _ in 0..1 + self.random.below(20) {
                self.command();
            }
            self.append(open_journal, sink);
        }
    }

    fn command(&mut self) {
        let session = 1 + self.random.below(u64::from(SESSIONS)) as u32;
        let old = self.old(session);
        match self.random.below(100) {
            0..55 => self.enter(session),
            55..70 => self.replace(session, old),
            70..85 => {
                let quantity = [0, 100, 300][self.random.below(3) as usize];
                let cancel = CancelOrder { user_ref_num: old, quantity };
                self.put(self.source(session), &cancel, &[]);
            }
            85..98 => {
                let modify = ModifyOrder {
                    user_ref_num: old,
                    quantity: 100 * (1 + self.random.below(6) as u32),
                    side: b"BSTE"[self.random.below(4) as usize],
                    _reserved: [0; 7],
                };
                self.put(self.source(session), &modify, &[]);
            }
            _ => {
                let state = SetInstrumentState {
                    instrument: 1 + self.random.below(2) as u32,
                    state: if self.random.chance(300) { b'H' } else { b'T' },
                    _reserved: [0; 3],
                };
                self.put(Source::default(), &state, &[]);
            }
        }
    }

    /// Returns an earlier order number of the session, whose order may still be live.
    fn old(&mut self, session: u32) -> u32 {
        let last = u64::from(self.numbers[session as usize - 1]);
        (last - self.random.below(last.clamp(1, 40)).min(last)).max(1) as u32
    }

    fn next(&mut self, session: u32) -> u32 {
        let number = &mut self.numbers[session as usize - 1];
        *number += 1;
        *number
    }

    fn price(&mut self) -> i64 {
        1_000_000 + 100 * self.random.below(12).cast_signed()
    }

    fn enter(&mut self, session: u32) {
        let good_till = self.random.chance(100);
        let immediate = !good_till && self.random.chance(120);
        let hidden = self.random.chance(200);
        let order = EnterOrder {
            price: self.price(),
            symbol: if self.random.chance(500) { *b"LKSA    " } else { *b"LKSB    " },
            user_ref_num: self.next(session),
            quantity: 100 * (1 + self.random.below(8) as u32),
            side: b"BBST"[self.random.below(4) as usize],
            time_in_force: match (good_till, immediate) {
                (true, _) => b'6',
                (_, true) => b'3',
                _ => b'0',
            },
            display: if hidden { b'N' } else { b'Y' },
            capacity: b'A',
            intermarket_sweep: b'N',
            cross_type: b'N',
            client_order_id: *b"BUSY,\"DAY\"    ",
            _reserved: [0; 4],
        };
        let deadline = (MIDNIGHT_NS + 40 * 3_600_000_000_000).to_le_bytes();
        let mut parts: Vec<(PartTag, &[u8])> = Vec::new();
        if !immediate && !hidden && self.random.chance(250) {
            parts.push((PartTag::MAX_FLOOR, &[100, 0, 0, 0]));
        }
        let mode = [b"N", b"O", b"B", b"D"][self.random.below(4) as usize];
        if self.random.chance(500) {
            parts.push((PartTag::SELF_TRADE_PREVENTION, mode));
        }
        let stop_price = (1_000_000 + 100 * self.random.below(12)).to_le_bytes();
        let kind = [b"S", b"T"][self.random.below(2) as usize];
        if !immediate && self.random.chance(150) {
            parts.push((PartTag::STOP_PRICE, &stop_price));
            parts.push((PartTag::STOP_KIND, kind));
            if kind == b"T" {
                parts.push((PartTag::TRAIL_OFFSET, &[200, 0, 0, 0]));
            }
        }
        if good_till {
            parts.push((PartTag::EXPIRE_DATE_TIME, &deadline));
        }
        self.put(self.source(session), &order, &parts);
    }

    fn replace(&mut self, session: u32, original: u32) {
        let replace = ReplaceOrder {
            price: self.price(),
            original_user_ref_num: original,
            user_ref_num: self.next(session),
            quantity: 100 * (1 + self.random.below(8) as u32),
            time_in_force: b'0',
            display: if self.random.chance(150) { b'N' } else { b'Y' },
            intermarket_sweep: b'N',
            client_order_id: *b"BUSY          ",
            _reserved: [0; 3],
        };
        self.put(self.source(session), &replace, &[]);
    }

    /// Recovers with possible data loss, and logs all sessions in again.
    pub fn start_timeline(&mut self, open_journal: &mut OpenJournal, sink: &mut dyn EventSink) {
        let start = StartTimeline { first_reference: 1 << 50, first_match: 1 << 50, timeline: 7, _reserved: 0 };
        self.put(Source::default(), &start, &[]);
        open_journal.builder.next_term_with(&self.records, sink).unwrap();
        self.records.clear();
        self.log_in(open_journal, sink);
    }

    /// Ends the day and opens the next one, with all sessions logged in again.
    pub fn next_day(&mut self, open_journal: &mut OpenJournal, sink: &mut dyn EventSink) {
        self.next_session(open_journal, *b"  20260103", sink);
    }

    /// Rolls to `date`, in a batch of its own. The sessions stay logged in.
    pub fn roll(&mut self, open_journal: &mut OpenJournal, date: u32, sink: &mut dyn EventSink) {
        let midnight = open_journal.builder.next_timestamp();
        let roll = DayRoll { midnight, times_from: midnight, evening_times_from: midnight, date, evening_ms: u32::MAX };
        self.put(Source::default(), &roll, &[]);
        self.append(open_journal, sink);
    }

    /// Ends the session and opens another one on the second day.
    pub fn next_session(&mut self, open_journal: &mut OpenJournal, session_name: [u8; 10], sink: &mut dyn EventSink) {
        self.put(Source::default(), &DayClose { _reserved: 0 }, &[]);
        self.append(open_journal, sink);
        let day = DayOpen {
            // The log's clock has not reached this midnight yet. Only the date must be later.
            midnight: MIDNIGHT_NS,
            date: SECOND_DAY,
            session_name,
            _reserved: [0; 10],
        };
        self.put(Source::default(), &day, &[]);
        self.log_in(open_journal, sink);
    }

    /// Defines session 5 as a drop copy of the whole venue, in the next batch.
    pub fn define_drop_copy(&mut self) {
        let session = DefineSession {
            session: SESSIONS + 1,
            firm: 1,
            user: *b"COPY  ",
            cancel_on_disconnect: 0,
            order_entry: 0,
            _reserved: [0; 8],
        };
        self.put(Source::default(), &session, &[(PartTag::DROP_COPY, b"V")]);
    }

    /// Starts a cancel-only window in the next batch.
    pub fn start_cancel_only(&mut self, duration: u64) {
        let window = StartCancelOnly { duration, _reserved: 0 };
        self.put(Source::default(), &window, &[]);
    }

    /// Ends the link of each session that has logged in through a gateway, after a stale request.
    pub fn lose_links(&mut self, open_journal: &mut OpenJournal, sink: &mut dyn EventSink) {
        for session in 1..=SESSIONS {
            let cancel = CancelOrder { user_ref_num: self.old(session), quantity: 0 };
            self.put(self.source(session), &cancel, &[(PartTag::STALE, b"")]);
            let lost =
                Disconnect { connection: session.into(), reason: DisconnectReason::LinkLost as u8, _reserved: [0; 7] };
            self.put(self.source(session), &lost, &[]);
        }
        self.append(open_journal, sink);
    }

    /// Resumes the sessions after [`Self::lose_links`].
    pub fn resume(&mut self, open_journal: &mut OpenJournal, sink: &mut dyn EventSink) {
        for session in 1..=SESSIONS {
            let resume = Resume {
                connection: session.into(),
                requested_number: 1,
                peer_address: [0; 16],
                peer_port: 40_000,
                _reserved: [0; 6],
                token: session.into(),
            };
            let source = Source { epoch: ConnectionEpoch(0), ..self.source(session) };
            self.put(source, &resume, &[]);
        }
        self.append(open_journal, sink);
        self.epoch += 1;
    }

    fn log_in(&mut self, open_journal: &mut OpenJournal, sink: &mut dyn EventSink) {
        self.log_in_with(None, open_journal, sink);
    }

    /// Logs in all sessions; through a gateway if `grace_ns` is set. The token is then the session's id.
    pub fn log_in_with(&mut self, grace_ns: Option<u64>, open_journal: &mut OpenJournal, sink: &mut dyn EventSink) {
        for session in 1..=SESSIONS {
            let mut user = *b"FLOW00";
            user[5] += session as u8;
            let login = Login {
                connection: u64::from(session),
                requested_number: 1,
                peer_address: [0; 16],
                peer_port: 40_000,
                user,
                requested_session: [b' '; 10],
                _reserved: [0; 14],
            };
            let token = session.into();
            let value = grace_ns.map(|grace_ns| GatewayLogin { token, grace_ns }.encode());
            let part = value.as_ref().map(|it| (PartTag::GATEWAY_LOGIN, &it[..]));
            self.put(self.source(session), &login, part.as_slice());
        }
        self.append(open_journal, sink);
        self.epoch += 1;
    }
}

/// Generates one and a half days and returns the journal while it is still open.
pub fn two_days(seed: u64, sink: &mut dyn EventSink) -> OpenJournal {
    let mut open_journal = begin(sink);
    let mut busy = Busy::new(seed);
    busy.batches(&mut open_journal, 60, sink);
    busy.next_day(&mut open_journal, sink);
    busy.batches(&mut open_journal, 60, sink);
    open_journal
}
