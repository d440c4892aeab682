//! Prefetches the memory that the next records of a batch will need.
//!
//! Each record takes up to four prefetch steps while earlier records are applied. The steps are the same for all kinds
//! of records, so some prefetches are useless. This module never changes the state, and no outcome depends on what it
//! reads.

use crate::book;
use crate::book::pool::lane;
use crate::book::prefetcher::{Bucket, RING, STEP};
use crate::state::machine::StateMachine;
use crate::state::sessions::session::owner;
use crate::table::NONE;
use core::hint::select_unpredictable;
use core::mem::offset_of;
use lockstep_prefetch::prefetch;
use lockstep_record::command::{ArchivedCancelOrder, ArchivedEnterOrder, ArchivedModifyOrder, ArchivedReplaceOrder};
use lockstep_record::ouch::side;
use lockstep_record::{FirmId, Kind, Locate, RECORD_HEADER_LENGTH, SessionId, Side};

/// A record takes its first step this many records before it is applied, with [`Far`].
const FAR_DISTANCE: usize = book::prefetcher::Prefetcher::DISTANCE;
/// With [`Near`], a record takes its first step this many records before it is applied.
const NEAR_DISTANCE: usize = 2;
/// [`Near`] is used while fewer orders are live. [`Far`] costs about 300 more instructions per record, which is more
/// than it saves while the orders fit in the L2 and L3 caches. The capacity does not matter, because free slots are
/// never read.
const FAR_ORDERS_MIN: u32 = 1 << 16;

/// Prefetches the cache lines that the next records of a batch need, one step per applied record.
pub(crate) struct LookAhead<'a> {
    far: Option<Far<'a>>,
    near: Near<'a>,
    /// False for a batch of one record: there is no later record to prefetch for.
    enabled: bool,
}

impl<'a> LookAhead<'a> {
    /// Creates the prefetcher for the records of one batch. It does nothing until [`Self::begin`].
    #[inline(always)]
    pub fn new(records: &'a [u8]) -> Self {
        Self { far: None, near: Near::new(records), enabled: false }
    }

    /// Prefetches for the first records of the batch. `next_batch` holds the bytes of the next batch,
    /// if available.
    ///
    /// This is separate from `new` because a value that is mutated before it is returned gets
    /// copied, ring included. That would add 10 % to the time of a single-order batch.
    #[inline(always)]
    pub fn begin(&mut self, machine: &StateMachine, record_count: u32, next_batch: &'a [u8]) {
        if record_count <= 1 {
            return;
        }
        self.enabled = true;
        // Tests cannot afford that many orders, so in their builds a venue counts as half full.
        let orders = if cfg!(debug_assertions) { machine.bounds.open_orders_max / 2 } else { machine.pool.live() };
        if orders >= FAR_ORDERS_MIN {
            let far = self.far.insert(Far::new(self.near.rest, next_batch));
            (0..FAR_DISTANCE).for_each(|_| far.step(machine));
        } else {
            (0..NEAR_DISTANCE).for_each(|_| self.near.step(machine));
        }
    }

    /// Prefetches for one more record.
    #[inline(always)]
    pub fn step(&mut self, machine: &StateMachine) {
        if let Some(far) = &mut self.far {
            far.step(machine);
        } else if self.enabled {
            self.near.step(machine);
        }
    }
}

/// What the prefetch steps have resolved so far for one record.
#[derive(Clone, Copy)]
struct Resolved {
    bucket: Bucket,
    /// Slot of the order that the record refers to, or `NONE` for a new order.
    slot: u32,
    /// Home slot of the record's symbol in the symbol table.
    symbol: u32,
    instrument: Locate,
    session: SessionId,
    firm: FirmId,
    side: Side,
    price: u32,
    level: u32,
}

const UNRESOLVED: Resolved = Resolved {
    bucket: Bucket::FIRST,
    slot: NONE,
    symbol: 0,
    instrument: Locate(0),
    session: SessionId::NONE,
    firm: FirmId(0),
    side: Side::Buy,
    price: 0,
    level: NONE,
};

/// A four-stage prefetch pipeline over the records that are not yet applied.
struct Far<'a> {
    /// Records that have not taken their first step.
    rest: &'a [u8],
    /// Records of the next batch, which follow `rest`.
    next_batch: &'a [u8],
    ring: [Resolved; RING],
    step_count: usize,
}

impl<'a> Far<'a> {
    pub fn new(records: &'a [u8], next_batch: &'a [u8]) -> Self {
        Self { rest: records, next_batch, ring: [UNRESOLVED; RING], step_count: 0 }
    }

    /// Takes the first step of the next record and the later steps of those before it.
    #[inline(always)]
    pub fn step(&mut self, machine: &StateMachine) {
        let now = self.step_count;
        self.step_count = now.wrapping_add(1);
        self.ring[now % RING] = match peek(&mut self.rest) {
            Some(peek) => machine.warm_lookups(&peek),
            None => {
                self.rest = core::mem::take(&mut self.next_batch);
                UNRESOLVED
            }
        };
        machine.warm_target(&mut self.ring[now.wrapping_sub(STEP) % RING]);
        machine.warm_neighbours(&mut self.ring[now.wrapping_sub(2 * STEP) % RING]);
        let last = self.ring[now.wrapping_sub(3 * STEP) % RING];
        machine.pool.warm_tail(last.level, last.slot);
    }
}

/// A cheaper pipeline for smaller venues: two stages over the next two records of a batch.
struct Near<'a> {
    rest: &'a [u8],
    /// Index bucket of the oldest record that has taken its first step.
    bucket: Bucket,
}

impl<'a> Near<'a> {
    pub fn new(records: &'a [u8]) -> Self {
        Self { rest: records, bucket: Bucket::FIRST }
    }

    /// Takes the first step of the next record and the second of the one before it.
    #[inline(always)]
    pub fn step(&mut self, machine: &StateMachine) {
        let slot = machine.pool.warm_order(self.bucket);
        prefetch(&machine.details, slot as usize);
        if let Some(peek) = peek(&mut self.rest) {
            self.bucket = machine.warm_owner(peek.session, peek.number);
        }
    }
}

/// Unvalidated fields of a record, used only as prefetch hints.
struct RawFields {
    session: SessionId,
    /// Number of the order that the record refers to.
    number: u32,
    symbol: [u8; 8],
    side: u8,
    price: u32,
}

const BODY: usize = RECORD_HEADER_LENGTH;

const SYMBOL: usize = BODY + offset_of!(ArchivedEnterOrder, symbol);

const SIDE: usize = BODY + offset_of!(ArchivedEnterOrder, side);

/// Lower half of the price. The upper half of a limit price is always 0.
const PRICE: usize = BODY + offset_of!(ArchivedEnterOrder, price);

/// Bytes that are read from the start of a record, whatever its kind.
const PEEK_LENGTH: usize = 56;

const _: () = assert!(SYMBOL + 8 <= PEEK_LENGTH && SIDE < PEEK_LENGTH && PRICE + 4 <= PEEK_LENGTH);

/// Offset of the order's number, by the last two bits of the kind.
const NUMBERS: [usize; 4] = {
    let mut numbers = [0; 4];
    numbers[Kind::ENTER_ORDER.0 as usize % 4] = BODY + offset_of!(ArchivedEnterOrder, user_ref_num);
    numbers[Kind::REPLACE_ORDER.0 as usize % 4] = BODY + offset_of!(ArchivedReplaceOrder, original_user_ref_num);
    numbers[Kind::CANCEL_ORDER.0 as usize % 4] = BODY + offset_of!(ArchivedCancelOrder, user_ref_num);
    numbers[Kind::MODIFY_ORDER.0 as usize % 4] = BODY + offset_of!(ArchivedModifyOrder, user_ref_num);
    numbers
};

/// Reads the unvalidated fields of the record at the start of `rest`, and advances `rest` to the
/// next record. Returns `None` if too few bytes remain.
#[inline(always)]
fn peek(rest: &mut &[u8]) -> Option<RawFields> {
    let bytes: &[u8; PEEK_LENGTH] = rest.first_chunk()?;
    // The offsets are those of the record header layout.
    let word = |at: usize| {
        let bytes = bytes.get(at..at + 4).and_then(|b| b.first_chunk());
        bytes.map_or(0, |bytes| u32::from_le_bytes(*bytes))
    };
    *rest = rest.get(word(0) as usize..)?;
    let mut symbol = [0; 8];
    symbol.copy_from_slice(&bytes[SYMBOL..SYMBOL + 8]);
    Some(RawFields {
        session: SessionId(word(8)),
        number: word(NUMBERS[usize::from(bytes[4]) % 4]),
        symbol,
        side: bytes[SIDE],
        price: word(PRICE),
    })
}

impl StateMachine {
    /// Prefetches the session, the index bucket and the home slot of the symbol.
    #[inline(always)]
    fn warm_lookups(&self, peek: &RawFields) -> Resolved {
        Resolved {
            bucket: self.warm_owner(peek.session, peek.number),
            symbol: self.instruments.symbols.warm(peek.symbol),
            session: peek.session,
            side: select_unpredictable(peek.side == side::BUY, Side::Buy, Side::Sell),
            price: peek.price,
            ..UNRESOLVED
        }
    }

    /// Prefetches the session and the index bucket of its order with this number.
    #[inline(always)]
    fn warm_owner(&self, session: SessionId, number: u32) -> Bucket {
        self.sessions.warm(session);
        if self.risk.is_tracking() {
            self.risk.warm_session(session);
        }
        // Nearly all orders are on channel 0.
        self.pool.warm_key(owner(session, 0), number)
    }

    /// Prefetches the order, or the instrument of a new order.
    #[inline(always)]
    fn warm_target(&self, resolved: &mut Resolved) {
        resolved.slot = self.pool.warm_order(resolved.bucket);
        prefetch(&self.details, resolved.slot as usize);
        let (firm, last_order) = self.sessions.peek(resolved.session);
        resolved.firm = firm;
        prefetch(&self.details, last_order as usize);
        resolved.instrument = Locate(self.instruments.symbols.peek(resolved.symbol));
        self.instruments.warm(resolved.instrument, lane(resolved.side, false));
    }

    /// Prefetches what is linked to the order: its neighbours on its level and in its session's
    /// list, its level, its instrument and its firm. For a new order, prefetches the level at which
    /// it will rest.
    #[inline(always)]
    fn warm_neighbours(&self, resolved: &mut Resolved) {
        let enters = resolved.slot == NONE;
        let order = self.pool.warm_links(resolved.slot);
        let instrument = select_unpredictable(enters, resolved.instrument, order.instrument());
        let lane = select_unpredictable(enters, lane(resolved.side, false), order.lane());
        self.instruments.warm(instrument, lane);
        let rests = self.instruments.get_clamped(resolved.instrument).map_or(NONE, |listing| {
            let height = resolved.price.wrapping_sub(listing.origin.cast_unsigned());
            let tick = height / listing.tick_size.max(1);
            self.pool.level_at(&listing.book, resolved.side, tick)
        });
        resolved.level = select_unpredictable(enters, rests, order.level);
        self.pool.levels.warm(resolved.level);
        let last = self.details.len().saturating_sub(1);
        let Some(detail) = self.details.get((resolved.slot as usize).min(last)) else {
            return;
        };
        prefetch(&self.details, detail.prev as usize);
        prefetch(&self.details, detail.next as usize);
        if self.risk.is_tracking() {
            let firm = select_unpredictable(enters, resolved.firm, detail.firm());
            self.risk.warm_firm(firm, instrument);
        }
    }
}
