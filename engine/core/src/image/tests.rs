//! Fixtures for the tests of the state image.

mod checksums;
mod counters;
mod hash;
mod indexes;
mod round_trip;

use super::*;
use crate::book::allocation::Allocation;
use crate::book::pool::Order;
use crate::state::bounds::Capacity;
use crate::state::definition::instrument::Instrument;
use crate::state::market::schedule::Phase;
use crate::state::market::trading_state::TradingState;
use crate::state::orders::extension::Extension;
use crate::state::orders::order::Detail;
use crate::state::orders::peg::{Peg, PegKind};
use crate::state::risk::EntryState;
use crate::state::risk::position::Position;
use crate::state::risk::protection::Protection;
use crate::state::risk::trade::Trade;
use crate::state::sessions::session::Session;
use alloc::vec::Vec;
use lockstep_record::batch::BatchKind;
use lockstep_record::command::Handover as HandoverBody;
use lockstep_record::command::*;
use lockstep_record::event::NullSink;
use lockstep_record::*;
use lockstep_record::{FirmId, Timestamp};

#[repr(align(8))]
struct Aligned([u8; RECORD_LENGTH_MAX]);

fn apply<B: Body>(machine: &mut StateMachine, session: u32, body: &B, parts: &[(PartTag, &[u8])]) {
    apply_unchecked(machine, session, body, parts);
    machine.check_invariants().unwrap();
}

fn apply_unchecked<B: Body>(machine: &mut StateMachine, session: u32, body: &B, parts: &[(PartTag, &[u8])]) {
    let epoch = machine.sessions.find(SessionId(session)).map_or(0, |session| session.epoch.0);
    let source = Source { session: SessionId(session), epoch: ConnectionEpoch(epoch), gateway: Gateway(7) };
    let mut bytes = Aligned([0; RECORD_LENGTH_MAX]);
    let mut writer = RecordWriter::new(&mut bytes.0, source, body);
    for (tag, value) in parts {
        writer.part(*tag, Policy::Reject, value);
    }
    let length = writer.finish();
    let batch = BatchInfo {
        kind: BatchKind::Commands,
        term: Term(1),
        index: LogIndex(machine.applied.index.0 + 1),
        first_sequence: Sequence(machine.applied.sequence.0 + 1),
        record_count: 1,
        timestamp: Timestamp(machine.applied.timestamp.0 + 1),
        feature_set_version: 0,
    };
    machine.apply(&batch, &bytes.0[..length], &mut NullSink).unwrap();
}

fn order(number: u32, side: u8, quantity: u32, price: i64) -> EnterOrder {
    EnterOrder {
        price,
        symbol: *b"AAAA    ",
        user_ref_num: number,
        quantity,
        side,
        time_in_force: b'0',
        display: b'Y',
        capacity: b'A',
        intermarket_sweep: b'N',
        cross_type: b'N',
        client_order_id: *b"0123456789ABCD",
        _reserved: [0; 4],
    }
}

fn cancel(machine: &mut StateMachine, number: u32) {
    apply(machine, 1, &CancelOrder { user_ref_num: number, quantity: 0 }, &[]);
}

/// A venue with a session, an instrument, and no order.
fn empty() -> StateMachine {
    let mut machine = StateMachine::new(Capacity::default());
    let bounds = SetBounds {
        open_orders_max: 24,
        instruments_max: 2,
        sessions_max: 2,
        firms_max: 2,
        price_levels_max: 16,
        _reserved: [0; 12],
    };
    apply(&mut machine, 0, &bounds, &[]);
    apply(&mut machine, 0, &DefineFirm { firm: 1, code: *b"ACME" }, &[]);
    apply(&mut machine, 0, &DefineFirm { firm: 2, code: *b"BEST" }, &[]);
    let session = DefineSession {
        session: 1,
        firm: 1,
        user: *b"ALICE ",
        cancel_on_disconnect: 0,
        order_entry: 1,
        _reserved: [0; 8],
    };
    apply(&mut machine, 0, &session, &[(PartTag::PERMITTED_FIRM, &2u32.to_le_bytes())]);
    let instrument =
        DefineInstrument { symbol: *b"AAAA    ", instrument: 1, tick_size: 100, lot_size: 1, _reserved: [0; 12] };
    // Tick size 200 from price 100,000 on.
    let band: &[(PartTag, &[u8])] = &[(PartTag::TICK_BAND, &[0xA0, 0x86, 1, 0, 200, 0, 0, 0])];
    apply(&mut machine, 0, &instrument, band);
    let day = DayOpen { midnight: 0, date: 1, session_name: *b"       DAY", _reserved: [0; 10] };
    apply(&mut machine, 0, &day, &[]);
    apply(&mut machine, 1, &login(5), &[]);
    machine
}

fn login(connection: u64) -> Login {
    Login {
        connection,
        requested_number: 0,
        peer_address: [0; 16],
        peer_port: 0,
        user: *b"ALICE ",
        requested_session: [b' '; 10],
        _reserved: [0; 14],
    }
}

/// Sets every field of a market-maker protection.
fn guard(machine: &mut StateMachine) {
    let bounds = SetRiskBounds { positions_max: 4, trades_max: 4, protections_max: 2, _reserved: [0; 4] };
    apply(machine, 0, &bounds, &[]);
    let limits = SetLimits {
        order_notional_max: 1 << 40,
        open_notional_max: 1 << 41,
        long_max: 1_000,
        short_max: 1_000,
        gross_max: 5_000,
        order_quantity_max: 500,
        open_orders_max: 9,
        id: 1,
        scope: b'F',
        _reserved: [0; 3],
    };
    apply(machine, 0, &limits, &[]);
    let throttle = SetThrottle { window: 1_000, session: 1, messages_max: 40 };
    apply(machine, 0, &throttle, &[]);
    let protection = SetProtection {
        window: 1_000,
        quantity_max: 100,
        session: 1,
        executions_max: 9,
        group_id: 1,
        by_group: 1,
        _reserved: [0; 5],
    };
    apply(machine, 0, &protection, &[]);
    apply(machine, 0, &SetGrace { grace: 77 }, &[]);
}

fn busy() -> StateMachine {
    let mut machine = empty();
    guard(&mut machine);
    let group: &[(PartTag, &[u8])] =
        &[(PartTag::GROUP_ID, &[1, 0]), (PartTag::CUSTOMER_TYPE, b"R"), (PartTag::MAX_FLOOR, &[4, 0, 0, 0])];
    apply(&mut machine, 1, &order(1, b'B', 10, 10_000), group);
    apply(&mut machine, 1, &order(2, b'B', 10, 10_000), &[(PartTag::USER_REF_IDX, &[9])]);
    apply(&mut machine, 1, &order(3, b'S', 4, 10_000), &[]);
    apply(&mut machine, 1, &order(4, b'S', 4, 10_200), &[]);
    let stop: &[(PartTag, &[u8])] = &[(PartTag::STOP_PRICE, &11_000u64.to_le_bytes())];
    apply(&mut machine, 1, &order(5, b'B', 3, 10_500), stop);
    let trails: &[(PartTag, &[u8])] = &[(PartTag::STOP_KIND, b"T"), (PartTag::TRAIL_OFFSET, &500i32.to_le_bytes())];
    apply(&mut machine, 1, &order(6, b'S', 3, 9_000), trails);
    let peg: &[(PartTag, &[u8])] = &[(PartTag::PRICE_TYPE, b"R"), (PartTag::PEG_OFFSET, &(-100i32).to_le_bytes())];
    let hidden = EnterOrder { display: b'N', ..order(7, b'B', 3, 10_100) };
    apply(&mut machine, 1, &hidden, peg);
    machine
}

/// Slot of the first resting bid.
fn first(machine: &StateMachine) -> u32 {
    machine.sessions.get(SessionId(1)).first_order
}

fn detail(machine: &mut StateMachine) -> &mut Detail {
    let slot = first(machine);
    &mut machine.details[slot as usize]
}

fn resting(machine: &mut StateMachine) -> &mut Order {
    let slot = first(machine);
    machine.pool.order_mut(slot)
}

fn session(machine: &mut StateMachine) -> &mut Session {
    machine.sessions.get_mut(SessionId(1))
}

fn instrument(machine: &mut StateMachine) -> &mut Instrument {
    machine.instruments.get_mut(Locate(1))
}

fn phase(machine: &mut StateMachine) -> &mut Phase {
    machine.instruments.phase_mut(Locate(1))
}

/// Stores an image in memory.
#[derive(Default, Clone, PartialEq, Debug)]
struct Captured {
    tags: Vec<Section>,
    sections: Vec<Vec<u8>>,
}

impl ImageSink for Captured {
    fn section(&mut self, section: Section) {
        self.tags.push(section);
        self.sections.push(Vec::new());
    }
    fn bytes(&mut self, bytes: &[u8]) {
        if let Some(last) = self.sections.last_mut() {
            last.extend_from_slice(bytes);
        }
    }
}

impl Captured {
    fn of(machine: &StateMachine) -> Self {
        let mut captured = Self::default();
        machine.write_image(&mut captured);
        captured
    }

    fn load(&self) -> Result<StateMachine, LoadError> {
        let sections = self.tags.iter().zip(&self.sections);
        let sections: Vec<_> = sections.map(|(tag, bytes)| (*tag, &bytes[..])).collect();
        StateMachine::load_image(Capacity::default(), &sections)
    }
}
