//! Converts the flow model to log records: logins, then its events as sessions would send them.
//!
//! The output depends only on the seed. The number of live orders is bounded.

use super::builder::{BuildError, JournalBuilder, Records};
use lockstep_record::batch::BatchKind;
use lockstep_record::command::{CancelOrder, EnterOrder, Login, ReplaceOrder};
use lockstep_record::event::EventSink;
use lockstep_record::ouch::{capacity, cross, display, flag, side, tif};
use lockstep_record::{Body, ConnectionEpoch, Gateway, RecordWriter, SessionId, Side, Source};
use lockstep_venue_runner::flow::Instrument;
use lockstep_venue_runner::model::options::{FlowError, FlowOptions};
use lockstep_venue_runner::model::{Flow as Model, FlowAction, FlowEvent};
use lockstep_venue_runner::random::Random;

/// Number of records in the longest batch.
const BATCH_RECORDS_MAX: u64 = 512;

/// Generates the flow, batch after batch.
#[derive(Debug)]
pub struct Flow {
    instruments: Vec<Instrument>,
    model: Model,
    /// Random numbers for the lengths of the batches.
    random: Random,
    /// Last user reference of each session, indexed from 0.
    last_user_refs: Vec<u32>,
    /// User reference of the order in each slot of the model.
    user_refs: Vec<u32>,
    records: Records,
}

fn put<B: Body>(records: &mut Records, source: Source, body: &B) {
    records.push(|out| RecordWriter::new(out, source, body).finish());
}

impl Flow {
    /// The sessions with the ids 1 to `sessions` trade.
    pub fn new(seed: u64, sessions: u16, instruments: Vec<Instrument>) -> Result<Self, FlowError> {
        let options = FlowOptions::new(seed, instruments.iter().map(|it| it.model).collect());
        let model = Model::new(&FlowOptions { traders: sessions, ..options })?;
        Ok(Self {
            instruments,
            random: Random::part(seed, 1),
            last_user_refs: vec![0; sessions.into()],
            user_refs: vec![0; model.slot_count() as usize],
            model,
            records: Records::default(),
        })
    }

    /// Writes every session's login. The log must have their definitions, and an open day.
    pub fn log_in(&mut self, builder: &mut JournalBuilder, sink: &mut dyn EventSink) -> Result<(), BuildError> {
        self.records.clear();
        for session in (1..=self.last_user_refs.len() as u32).map(SessionId) {
            let login = Login {
                connection: u64::from(session.0),
                requested_number: 1,
                peer_address: [0; 16],
                peer_port: 40_000,
                user: builder.machine.session(session).expect("the session is defined").user,
                requested_session: [b' '; 10],
                _reserved: [0; 14],
            };
            let source = Source { session, epoch: ConnectionEpoch(0), gateway: Gateway(1) };
            put(&mut self.records, source, &login);
        }
        builder.append(BatchKind::Commands, &self.records, sink)?;
        Ok(())
    }

    /// Adds one batch of at most `records_max` records. Its length varies as on a busy node.
    pub fn batch(
        &mut self,
        builder: &mut JournalBuilder,
        records_max: u64,
        sink: &mut dyn EventSink,
    ) -> Result<u64, BuildError> {
        let count = match self.random.below(10) {
            0..5 => 1 + self.random.below(8),
            5..8 => 1 + self.random.below(64),
            _ => 1 + self.random.below(BATCH_RECORDS_MAX),
        };
        self.records.clear();
        for _ in 0..count.min(records_max) {
            self.command();
        }
        builder.append(BatchKind::Commands, &self.records, sink)?;
        Ok(self.records.count() as u64)
    }

    fn command(&mut self) {
        let FlowEvent { symbol: instrument, trader, action, .. } = self.model.next_event();
        let source =
            Source { session: SessionId(u32::from(trader) + 1), epoch: ConnectionEpoch(1), gateway: Gateway(1) };
        let user_ref_num = self.last_user_refs[usize::from(trader)] + 1;
        let unit = self.instruments[usize::from(instrument)].unit;
        let mut takes_number = true;
        match action {
            FlowAction::Enter { slot, side, price, quantity } => {
                self.user_refs[slot.0 as usize] = user_ref_num;
                let terms = (side, price, quantity);
                self.put_enter(source, user_ref_num, instrument, terms, tif::DAY);
            }
            FlowAction::Aggress { side, price, quantity, .. } => {
                let terms = (side, price, quantity);
                self.put_enter(source, user_ref_num, instrument, terms, tif::IOC);
            }
            FlowAction::Cancel { slot, new_total } => {
                takes_number = false;
                let cancel = CancelOrder { user_ref_num: self.user_refs[slot.0 as usize], quantity: new_total * unit };
                put(&mut self.records, source, &cancel);
            }
            FlowAction::Replace { slot, price, total, .. } => {
                let original = &mut self.user_refs[slot.0 as usize];
                let replace = ReplaceOrder {
                    price: price.cast_signed(),
                    original_user_ref_num: *original,
                    user_ref_num,
                    quantity: total * unit,
                    time_in_force: tif::DAY,
                    display: display::VISIBLE,
                    intermarket_sweep: flag::NO,
                    client_order_id: *b"FLOW          ",
                    _reserved: [0; 3],
                };
                *original = user_ref_num;
                put(&mut self.records, source, &replace);
            }
        }
        self.last_user_refs[usize::from(trader)] += u32::from(takes_number);
    }

    fn put_enter(
        &mut self,
        source: Source,
        user_ref_num: u32,
        instrument: u16,
        (side, price, quantity): (Side, u64, u32),
        time_in_force: u8,
    ) {
        let Instrument { model, unit } = self.instruments[usize::from(instrument)];
        let order = EnterOrder {
            price: price.cast_signed(),
            symbol: model.symbol,
            user_ref_num,
            quantity: quantity * unit,
            side: if side == Side::Buy { side::BUY } else { side::SELL },
            time_in_force,
            display: display::VISIBLE,
            capacity: capacity::AGENCY,
            intermarket_sweep: flag::NO,
            cross_type: cross::CONTINUOUS,
            client_order_id: *b"FLOW          ",
            _reserved: [0; 4],
        };
        put(&mut self.records, source, &order);
    }
}
