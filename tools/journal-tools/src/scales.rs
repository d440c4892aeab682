//! Finds the scale of the prices and quantities in a record. It depends on the state: a record names its instrument by
//! id, by symbol, or only through one of its orders.

use super::filter::{instrument_of, key};
use crate::read::cursor::Cursor;
use crate::read::journal_dir::OpenedJournal;
use crate::replay::extent::Extent;
use crate::replay::start::{self, newest_snapshot};
use lockstep_feed::order_tracker::{OrderKey, OrderTracker};
use lockstep_journal::BatchHeader;
use lockstep_record::command::{CancelOrder, EnterOrder, ModifyOrder, ReplaceOrder};
use lockstep_record::event::{Control, Delivery, Event, EventSink};
use lockstep_record::{InstrumentId, Locate, Record, Scale, Sequence};
use lockstep_storage::replay::Replayer;

/// `tracker` must be in the state before the record. `None` if the record names no known instrument or live order, and
/// the venue has had more than the default scale.
pub fn scale_of_record(record: &Record<'_>, tracker: &OrderTracker) -> Option<Scale> {
    let scales = tracker.scales();
    let named = if let Some(order) = record.body::<EnterOrder>() {
        scales.of_symbol(order.symbol)
    } else if let Some(order) = order_changed_by(record) {
        tracker.get(&order).map(|order| order.scale)
    } else if let Some(scale) = crate::print::readable::own_scale(record) {
        Some(scale)
    } else {
        instrument_of(record).and_then(|id| scales.of(InstrumentId(id)))
    };
    named.or(scales.common())
}

/// The order that a replace, a cancel or a modify names. `None` for other records.
pub fn order_changed_by(record: &Record<'_>) -> Option<OrderKey> {
    let number = if let Some(replace) = record.body::<ReplaceOrder>() {
        replace.original_user_ref_num
    } else if let Some(cancel) = record.body::<CancelOrder>() {
        cancel.user_ref_num
    } else {
        record.body::<ModifyOrder>()?.user_ref_num
    };
    Some(key(record, number.to_native()))
}

/// The scales of the records of a log, for a tool that reads records without applying them. It replays the log from the
/// nearest snapshot, only as far as it is asked. After damage it uses the last state that it reached.
pub struct RecordScales<'a> {
    opened: &'a OpenedJournal,
    /// `None` before the first request, and if the replay cannot continue.
    replay: Option<(Replayer, Cursor<'a>)>,
    is_started: bool,
    batch: BatchScales,
}

/// The scales of the last applied batch.
#[derive(Default)]
struct BatchScales {
    tracker: OrderTracker,
    first_sequence: u64,
    scales: Vec<Option<Scale>>,
}

impl<'a> RecordScales<'a> {
    pub fn new(opened: &'a OpenedJournal) -> Self {
        Self { opened, replay: None, is_started: false, batch: BatchScales::default() }
    }

    /// Records must come in the order of the log.
    pub fn of(&mut self, header: &BatchHeader, sequence: u64, record: &Record<'_>) -> Option<Scale> {
        if !std::mem::replace(&mut self.is_started, true) {
            self.start(header);
        }
        if self.apply_through(header.index).is_none() {
            self.replay = None;
        }
        let at = sequence.checked_sub(self.batch.first_sequence);
        match at.and_then(|at| self.batch.scales.get(at as usize)) {
            Some(scale) => *scale,
            None => scale_of_record(record, &self.batch.tracker),
        }
    }

    fn start(&mut self, header: &BatchHeader) {
        let mut extent = Extent::default();
        // Without an earlier snapshot, the oldest one still has the instruments.
        extent.from_snapshot = newest_snapshot(self.opened, &extent, |machine| machine.last_index().0 < header.index);
        if let Ok(begin) = start::begin(self.opened, &extent) {
            self.batch.tracker.begin(&begin.replayer.machine);
            let replayer = begin.replayer.clustered(true);
            self.replay = Some((replayer, Cursor::after(self.opened, begin.tail)));
        }
    }

    fn apply_through(&mut self, index: u64) -> Option<()> {
        let (replayer, cursor) = self.replay.as_mut()?;
        while cursor.tail().index < index {
            let batch = cursor.next_batch().ok()??;
            self.batch.first_sequence = batch.header.first_sequence;
            self.batch.scales.clear();
            replayer.apply(&batch, &mut self.batch).ok()?;
        }
        Some(())
    }
}

impl EventSink for BatchScales {
    fn record(&mut self, _: Sequence, record: &Record<'_>) {
        self.scales.push(scale_of_record(record, &self.tracker));
    }

    fn listed(&mut self, instrument: InstrumentId, locate: Locate) {
        self.tracker.listed(instrument, locate);
    }

    fn defined(&mut self, record: &Record<'_>) {
        self.tracker.defined(record);
    }

    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        self.tracker.event(to, &event);
    }

    fn control(&mut self, _: &Control) {}
}
