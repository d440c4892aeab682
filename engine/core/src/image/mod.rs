//! The state image: the canonical serialization of every field that can influence an outcome.
//!
//! A snapshot contains these bytes, and their SHA-256 is the state hash. The image does not depend
//! on memory layout (slots, tables, hash seeds). Every image that loads passes `check_invariants`
//! and serializes to the same bytes again.
//!
//! # To add a field
//! One `walk_*` function, here or in `risk.rs`, both writes and reads each structure. It names all fields (no `..`), so
//! a new field does not compile until it is in its `walk_*` function. A new list needs a `write_*` function here and a
//! `read_*` function in `load.rs`.
//!
//! If most states lack the new field, use `walk_flags` to write it only when present. Older images
//! then stay readable, and older journals keep their state hashes.

mod access;
mod executions;
mod features;
mod load;
mod members;
mod page;
mod risk;
mod staging;
mod walk;

use crate::book::allocation::Allocation;
use crate::book::pool::{Book, LANES, Order};
use crate::error::{InvariantError, ShortText};
use crate::state::book_kind::BookKind;
use crate::state::bounds::Bounds;
use crate::state::confirmation::Confirmation;
use crate::state::day::{Day, DayTimes};
use crate::state::digest::Digest;
use crate::state::extension::Extension;
use crate::state::features::Features;
use crate::state::handover::Handover;
use crate::state::instrument::Instrument;
use crate::state::machine::{Counters, Position, StateMachine};
use crate::state::order::Detail;
use crate::state::peg::{Peg, PegKind};
use crate::state::schedule::{AuctionRules, Phase, Schedule};
use crate::state::session::{LEVEL_MAX, PERMITTED_FIRMS_MAX, Session};
use crate::state::statistics::Statistics;
use crate::state::stop::{Trigger, Waiting};
use crate::state::sweep::{OrderFilter, Sweep};
use crate::state::tick::{TICK_BANDS_MAX, TickBand, TickTable};
use crate::state::trading_state::TradingState;
use crate::table::NONE;
use access::{walk_calendar, walk_credential};
use lockstep_record::event::CancelReason;
use lockstep_record::{FirmId, InstrumentId, Sequence, SessionId, Timestamp};
pub use page::{PageCursor, StatePage};
use sha2::{Digest as _, Sha256};
use thiserror::Error;
pub(crate) use walk::Walk;
use walk::{Writer, walk_flags};

/// Version of the image layout, and its first field. It is frozen from the first release on,
/// because released logs must keep their state hashes: a new field is then written only while its
/// feature is active.
pub const IMAGE_VERSION: u32 = 10;

/// A part of the image, and a section of a snapshot. An image has each section once, in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(u32)]
pub enum Section {
    /// Log position, digest, the revision of the definition and the recent admin commands.
    Position = 1,
    /// Capacity limits, features, day, last assigned numbers, counters, firms and staged definitions.
    Venue = 2,
    Sessions = 3,
    /// Instruments with their live orders.
    Books = 4,
    /// Entry states and risk limits of sessions, firms and the venue; positions and trades.
    Risk = 5,
    /// Live orders that are held outside the book: stops and pegged orders.
    Waiting = 6,
}

impl Section {
    pub const ALL: [Self; 6] = [
        Self::Position,
        Self::Venue,
        Self::Sessions,
        Self::Books,
        Self::Risk,
        Self::Waiting,
    ];

    /// The section with this tag in a file.
    pub fn from_u32(tag: u32) -> Option<Self> {
        Self::ALL.into_iter().find(|section| *section as u32 == tag)
    }
}

/// Receives the image sequentially.
pub trait ImageSink {
    fn section(&mut self, section: Section);
    fn bytes(&mut self, bytes: &[u8]);
}

/// Calculates the state hash of an image incrementally: SHA-256 over each section's tag (u32) and
/// bytes.
#[derive(Clone, Default, Debug)]
pub struct ImageHash(Sha256);

impl ImageHash {
    pub fn finish(self) -> [u8; 32] {
        self.0.finalize().into()
    }
}

impl ImageSink for ImageHash {
    fn section(&mut self, section: Section) {
        self.0.update((section as u32).to_le_bytes());
    }
    fn bytes(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }
}

/// Why an image cannot be loaded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum LoadError {
    #[error(
        "the image has version {found}, this binary reads {IMAGE_VERSION}: replay the log instead, or run the binary that wrote it"
    )]
    Version { found: u32 },
    #[error("expected section {wanted:?}, found {found:?}")]
    Section {
        wanted: Section,
        found: Option<Section>,
    },
    #[error("section {section:?} is not expected after the last one")]
    Unknown { section: Section },
    #[error("section {section:?} ends within a field")]
    Truncated { section: Section },
    #[error("section {section:?} has {bytes} bytes after its last field")]
    Trailing { section: Section, bytes: usize },
    #[error("section {section:?}: {what}")]
    Value {
        section: Section,
        what: &'static str,
    },
    #[error(transparent)]
    Capacity(#[from] crate::error::TooSmall),
    #[error(
        "the feature {name} (number {number}) is active since record {since}, and this binary does not have it: run \
         release {release} or a newer one"
    )]
    Feature {
        number: u32,
        name: ShortText,
        release: ShortText,
        since: Sequence,
    },
    #[error("the loaded state violates an invariant: {0}")]
    Invariant(#[from] InvariantError),
}

impl StateMachine {
    /// SHA-256 over every field that can influence an outcome. Equal states have equal hashes, whatever records led to
    /// them. It reads the whole state and must not run on the hot path.
    pub fn state_hash(&self) -> [u8; 32] {
        let mut hash = ImageHash::default();
        self.write_image(&mut hash);
        hash.finish()
    }

    /// Writes the whole image. It reads the whole state and must not run on the hot path.
    pub fn write_image(&self, sink: &mut dyn ImageSink) {
        let mut writer = Writer::new(sink);
        writer.section(Section::Position);
        writer.put(IMAGE_VERSION);
        let (mut position, mut digest) = (self.position, self.digest);
        walk_position(&mut writer, &mut position, &mut digest);
        writer.u64(&mut self.staging.revision.0.clone());
        self.write_executions(&mut writer);
        self.write_content(&mut writer);
    }

    /// Writes everything but the log position and the digest, which depend on how the state was
    /// reached.
    fn write_content(&self, writer: &mut Writer<'_>) {
        let Self {
            capacity: _, // belongs to the process, not to the log
            bounds,
            features,
            active: _,       // written by write_active
            members: _,      // written by write_members
            confirmation: _, // written by write_confirmation
            staging: _,      // written by write_image and write_staged
            position: _,     // written by write_image
            executions: _,   // written by write_image
            day,
            calendar,
            handover,
            firms: _,       // written by write_firms
            sessions: _,    // written by write_sessions
            instruments: _, // written by write_books
            pool: _,        // written book by book
            details: _,     // written order by order
            extensions: _,  // written order by order
            timers: _,      // calculated from the times of each instrument
            random,
            stops: _,   // written by write_waiting
            pegs: _,    // written order by order
            touched: _, // calculated from the triggered stops and the pegged orders
            work: _,    // used only within a record
            risk: _,    // written by write_risk (image/risk.rs)
            ticks: _,   // written book by book
            random_seed,
            last_reference,
            last_match,
            counters,
            digest: _,  // written by write_image
            stopped: _, // such a state is never written
        } = self;
        writer.section(Section::Venue);
        walk_bounds(writer, &mut bounds.clone());
        walk_features(writer, &mut features.clone());
        self.write_active(writer);
        let mut more = [
            !self.members().is_empty(),
            self.confirmation != Confirmation::default(),
            self.extensions.has_feature_only_orders,
            calendar.is_set(),
        ];
        walk_day(writer, &mut day.clone(), &mut handover.clone(), &mut more);
        self.write_members(writer);
        self.write_confirmation(writer);
        if calendar.is_set() {
            walk_calendar(writer, &mut calendar.clone());
        }
        walk_last_numbers(writer, &mut last_reference.clone(), &mut last_match.clone());
        writer.u64(&mut random_seed.clone());
        walk_counters(writer, &mut counters.clone());
        writer.u64(&mut random.0.clone());
        self.write_firms(writer);
        self.write_staged(writer);
        writer.section(Section::Sessions);
        self.write_sessions(writer);
        writer.section(Section::Books);
        self.write_books(writer);
        writer.section(Section::Risk);
        self.write_risk(writer);
        writer.section(Section::Waiting);
        self.write_waiting(writer);
        writer.flush();
    }

    fn write_firms(&self, writer: &mut Writer<'_>) {
        writer.put(self.firms.defined().count() as u32);
        for (id, mut code) in self.firms.defined() {
            writer.put(id.0);
            writer.bytes(&mut code);
        }
    }

    fn write_sessions(&self, writer: &mut Writer<'_>) {
        writer.put(self.sessions.defined().count() as u32);
        for id in self.sessions.defined() {
            writer.put(id.0);
            walk_session(writer, &mut self.sessions.get(id).clone());
            self.write_numbers(id, writer);
        }
    }

    /// Writes the last number of each channel that was used today, by channel.
    fn write_numbers(&self, id: SessionId, writer: &mut Writer<'_>) {
        let used = self.sessions.numbers(id).filter(|(_, last)| *last != 0);
        writer.put(used.clone().count() as u32);
        for (mut channel, mut last) in used {
            writer.u8(&mut channel);
            writer.u32(&mut last);
        }
    }

    fn write_books(&self, writer: &mut Writer<'_>) {
        writer.put(self.instruments.defined().count() as u32);
        for id in self.instruments.defined() {
            self.write_book(id, writer);
        }
    }

    fn write_book(&self, id: InstrumentId, writer: &mut Writer<'_>) {
        let mut instrument = *self.instruments.get(id);
        writer.put(id.0);
        walk_instrument(writer, &mut instrument);
        walk_ticks(writer, &mut self.ticks.get(id).clone());
        walk_phase(writer, &mut self.instruments.phase(id).clone());
        for book_kind in BookKind::ALL {
            self.write_ladders(self.instruments.book(id, book_kind), writer);
        }
    }

    fn write_ladders(&self, book: &Book, writer: &mut Writer<'_>) {
        for lane in 0..LANES {
            let mut at = None;
            while let Some((level, tick)) = self.pool.next_level(book, lane, at) {
                at = Some(level);
                writer.put(tick);
                writer.put(self.pool.level_orders(level).count() as u32);
                for slot in self.pool.level_orders(level) {
                    self.write_order(slot, writer);
                }
            }
            // Marks the end of the ladder: no level has this value.
            writer.put(NONE);
        }
    }

    #[inline(always)]
    fn write_order(&self, slot: u32, writer: &mut Writer<'_>) {
        let (mut order, mut detail) = (*self.pool.order(slot), self.details[slot as usize]);
        walk_order(writer, &mut order, &mut detail);
        let mut extended = detail.extension != NONE;
        writer.flag(&mut extended);
        if self.extensions.first.is_kept {
            writer.put(self.initial_quantity(slot));
        }
        if extended {
            walk_extension(writer, &mut self.extensions.get(detail.extension).clone());
            let mut pegged = self.pegs.holds(detail.extension);
            writer.flag(&mut pegged);
            if pegged {
                walk_peg(writer, &mut self.pegs.get(detail.extension).clone());
            }
        }
    }
}

impl StateMachine {
    /// Writes the held orders by session and order reference, then the triggered stops by
    /// instrument in activation order.
    fn write_waiting(&self, writer: &mut Writer<'_>) {
        writer.put(self.stops.count() + self.pegs.live());
        for id in self.sessions.defined() {
            let mut slot = self.sessions.get(id).first_order;
            while slot != NONE {
                let (order, detail) = (self.pool.order(slot), &self.details[slot as usize]);
                if order.is_held() {
                    writer.put(order.book());
                    writer.put(order.lane() as u32);
                    self.write_order(slot, writer);
                    if self.stops.holds(detail.extension) {
                        let waiting = self.stops.get(detail.extension);
                        let mut trigger = self.stops.trigger(detail.extension);
                        walk_waiting(writer, &mut waiting.clone(), &mut trigger);
                    }
                }
                slot = detail.next;
            }
        }
        let triggered = || {
            let of = |id: InstrumentId| self.stops.triggered(id.0);
            self.instruments.defined().flat_map(of)
        };
        writer.put(triggered().count() as u32);
        for index in triggered() {
            let order = self.pool.order(self.stops.get(index).slot);
            writer.put(order.owner);
            writer.put(order.number);
        }
        writer.put(self.sessions.sweeps.iter().len() as u32);
        for sweep in self.sessions.sweeps.iter() {
            let mut next = (0, 0);
            if sweep.slot != NONE {
                let order = self.pool.order(sweep.slot);
                next = (order.owner, order.number);
            }
            walk_sweep(writer, &mut sweep.clone(), &mut next);
        }
    }
}

fn walk_peg(walk: &mut impl Walk, peg: &mut Peg) {
    let Peg {
        kind,
        offset,
        price,
    } = peg;
    let mut letter = *kind as u8;
    walk.u8(&mut letter);
    match PegKind::from_u8(letter) {
        Some(known) if known as u8 == letter => *kind = known,
        _ => walk.refuse("a peg is unknown"),
    }
    let mut bits = offset.cast_unsigned();
    walk.u32(&mut bits);
    *offset = bits.cast_signed();
    walk.u64(price);
}

/// Walks a sweep. `next` is the key of the order that it visits next, or (0, 0) if there is none.
fn walk_sweep(walk: &mut impl Walk, sweep: &mut Sweep, next: &mut (u32, u32)) {
    let Sweep {
        session,
        filter,
        reason,
        last_reference,
        slot: _, // found by its key
    } = sweep;
    let OrderFilter {
        firm,
        instrument,
        side,
        group_id,
    } = filter;
    walk.u32(&mut session.0);
    let mut ids = [firm.map_or(0, |id| id.0), instrument.map_or(0, |id| id.0)];
    ids.iter_mut().for_each(|id| walk.u32(id));
    *firm = (ids[0] != 0).then_some(FirmId(ids[0]));
    *instrument = (ids[1] != 0).then_some(InstrumentId(ids[1]));
    let mut letter = side.unwrap_or(0);
    walk.u8(&mut letter);
    *side = (letter != 0).then_some(letter);
    let mut group = group_id.map_or(NONE, u32::from);
    walk.u32(&mut group);
    *group_id = u16::try_from(group).ok();
    let mut why = *reason as u8;
    walk.u8(&mut why);
    match why {
        b'U' => *reason = CancelReason::User,
        b'Z' => *reason = CancelReason::System,
        b'W' => *reason = CancelReason::Withdrawn,
        _ => walk.refuse("a sweep has an unknown cancel reason"),
    }
    walk.u64(last_reference);
    walk.u32(&mut next.0);
    walk.u32(&mut next.1);
}

fn walk_waiting(walk: &mut impl Walk, waiting: &mut Waiting, trigger: &mut Trigger) {
    let Waiting {
        slot: _,
        reference: _, // written with the order
        price,
        side: _, // taken from the order
    } = waiting;
    let Trigger {
        extreme,
        offset,
        fixed,
    } = trigger;
    walk.u64(price);
    walk.u32(extreme);
    walk.u32(offset);
    walk.u32(fixed);
}

fn walk_position(walk: &mut impl Walk, position: &mut Position, digest: &mut Digest) {
    let Position {
        term,
        index,
        sequence,
        timestamp,
    } = position;
    walk.u64(&mut term.0);
    walk.u64(&mut index.0);
    walk.u64(&mut sequence.0);
    walk.u64(&mut timestamp.0);
    walk.u64(&mut digest.0);
}

fn walk_bounds(walk: &mut impl Walk, bounds: &mut Bounds) {
    let Bounds {
        open_orders_max,
        instruments_max,
        sessions_max,
        firms_max,
        price_levels_max,
    } = bounds;
    walk.u32(open_orders_max);
    walk.u32(instruments_max);
    walk.u32(sessions_max);
    walk.u32(firms_max);
    walk.u32(price_levels_max);
}

fn walk_features(walk: &mut impl Walk, features: &mut Features) {
    let Features {
        set_version,
        price_max,
        quantity_max,
        displays_max,
        looks_max,
        sweep_first,
        sweep_slice,
        sweep_cancel_cost,
        sweeps_of_session_max,
        sweeps_max,
        post_only_reprice: _, // with the active features
        live_allocation: _,
        reduced_percent_min: _,
        reprice_ticks_max: _,
        professional_customers: _,
        attribution: _,
        work_max: _,
        #[cfg(feature = "future")]
            orders_max: _,
        fast_quantity_max: _, // calculated
        fast_price_max: _,
    } = features;
    walk.u64(set_version);
    walk.u64(price_max);
    walk.u32(quantity_max);
    walk.u32(displays_max);
    walk.u32(looks_max);
    walk.u32(sweep_first);
    walk.u32(sweep_slice);
    walk.u32(sweep_cancel_cost);
    walk.u32(sweeps_of_session_max);
    walk.u32(sweeps_max);
}

/// `more` holds four flags: the cluster membership follows, the confirmation state follows,
/// feature-only orders have been entered, and the calendar follows.
fn walk_day(walk: &mut impl Walk, day: &mut Day, handover: &mut Handover, more: &mut [bool; 4]) {
    let Day {
        open,
        date,
        midnight,
        session_name,
        timeline,
        forked_from,
        times,
    } = day;
    let mut has_timeline = *timeline != 0;
    let mut is_operated = *handover != Handover::default();
    let [
        has_members,
        has_confirmation,
        has_feature_only_orders,
        has_calendar,
    ] = more;
    walk_flags(
        walk,
        [
            open,
            &mut is_operated,
            has_members,
            has_confirmation,
            has_feature_only_orders,
            &mut has_timeline,
            has_calendar,
        ],
    );
    walk.u32(date);
    walk.u64(midnight);
    walk.bytes(session_name);
    if has_timeline {
        walk_timeline(walk, timeline);
        walk.bytes(forked_from);
    }
    walk_day_times(walk, times);
    if is_operated {
        walk_handover(walk, handover);
    }
}

fn walk_timeline(walk: &mut impl Walk, timeline: &mut u32) {
    walk.u32(timeline);
    if !(1..=lockstep_record::session_name::TIMELINE_MAX).contains(timeline) {
        walk.refuse("a timeline is out of range");
    }
}

fn walk_handover(walk: &mut impl Walk, handover: &mut Handover) {
    let Handover {
        term,
        until,
        closes_at,
    } = handover;
    walk.u64(&mut term.0);
    walk.u64(&mut until.0);
    walk.u64(&mut closes_at.0);
    if *handover == Handover::default() {
        walk.refuse("a handover is empty");
    }
}

fn walk_day_times(walk: &mut impl Walk, times: &mut DayTimes) {
    let DayTimes {
        date,
        from,
        evening_from,
        evening_ms,
        early_ms,
    } = times;
    walk.u32(date);
    walk.u64(from);
    walk.u64(evening_from);
    walk.u32(evening_ms);
    walk.u32(early_ms);
    if !times.is_legal() {
        walk.refuse("a time of day is invalid");
    }
}

fn walk_last_numbers(walk: &mut impl Walk, last_reference: &mut u64, last_match: &mut u64) {
    walk.u64(last_reference);
    walk.u64(last_match);
}

fn walk_counters(walk: &mut impl Walk, counters: &mut Counters) {
    let Counters {
        stale,
        refused,
        silent,
    } = counters;
    walk.u64(stale);
    walk.u64(refused);
    walk.u64(silent);
}

fn walk_session(walk: &mut impl Walk, session: &mut Session) {
    let Session {
        defined: _, // only defined sessions are written
        connected,
        cancel_on_disconnect,
        order_entry,
        entry,
        awaits_reconnect,
        throttled: _,        // follows from its throttle
        first_protection: _, // the list is written after the session
        gateway,
        epoch,
        number: _, // written with the other channels
        connection,
        next_outbound,
        firm,
        first_order: _, // the list is rebuilt from the live orders by reference
        last_order: _,
        open_orders: _,
        user,
        other_user_until,
        has_new_user,
        timeline,
        reconnect_by,
        credential_sequence,
        password,
        permitted,
        permitted_count,
        disabled,
        self_trade_group,
        self_trade_mode,
        level,
    } = session;
    walk.flag(connected);
    walk.flag(cancel_on_disconnect);
    walk.flag(order_entry);
    entry.walk(walk);
    let mut has_own_deadline = *reconnect_by != Timestamp(0);
    let mut has_level = *level != 0;
    let mut has_credential = *credential_sequence != Sequence(0);
    let mut has_timeline = *timeline != 0;
    walk_flags(
        walk,
        [
            awaits_reconnect,
            &mut has_own_deadline,
            &mut has_level,
            &mut has_timeline,
            has_new_user,
            &mut has_credential,
        ],
    );
    if has_credential {
        walk_credential(walk, credential_sequence, password);
    }
    if has_timeline {
        walk_timeline(walk, timeline);
    }
    if has_own_deadline {
        walk.u64(&mut reconnect_by.0);
        if !*awaits_reconnect || *reconnect_by == Timestamp(0) {
            walk.refuse("a session has a deadline, but is not awaiting reconnection");
        }
    }
    if has_level {
        walk.u8(level);
        if !(1..=LEVEL_MAX).contains(level) {
            walk.refuse("a session has a protocol level that does not exist");
        }
    }
    walk.u16(&mut gateway.0);
    walk.u32(&mut epoch.0);
    walk.u64(connection);
    walk.u64(next_outbound);
    walk.u32(&mut firm.0);
    walk.bytes(user);
    walk.u32(other_user_until);
    walk.u8(permitted_count);
    if usize::from(*permitted_count) > PERMITTED_FIRMS_MAX {
        walk.refuse("a session has too many permitted firms");
        *permitted_count = 0;
    }
    for firm in &mut permitted[..usize::from(*permitted_count)] {
        walk.u32(&mut firm.0);
    }
    walk.u32(disabled);
    walk.u32(self_trade_group);
    walk.u8(self_trade_mode);
}

fn walk_ticks(walk: &mut impl Walk, ticks: &mut TickTable) {
    let TickTable { bands, count } = ticks;
    walk.u8(count);
    if usize::from(*count) > TICK_BANDS_MAX {
        walk.refuse("a tick table has too many bands");
        *count = 0;
    }
    for band in &mut bands[..usize::from(*count)] {
        let TickBand {
            from_price,
            tick_size,
        } = band;
        walk.u32(from_price);
        walk.u32(tick_size);
    }
}

fn walk_instrument(walk: &mut impl Walk, instrument: &mut Instrument) {
    let Instrument {
        symbol,
        tick_size,
        lot_size,
        banded: _, // follows from its tick table
        retired,
        state,
        last_price,
        allocation,
        collared: _, // follows from its rules
        book: _,     // written level by level
        statistics,
    } = instrument;
    walk.bytes(symbol);
    walk.u32(tick_size);
    walk.u32(lot_size);
    walk.flag(retired);
    walk.u32(last_price);
    let (mut kind, mut minimum, mut percent) = allocation.parts();
    walk.u8(&mut kind);
    walk.u32(&mut minimum);
    walk.u32(&mut percent);
    match Allocation::of(kind, minimum, percent) {
        Some(known) => *allocation = known,
        None => walk.refuse("an allocation is unknown"),
    }
    let mut letter = *state as u8;
    walk.u8(&mut letter);
    match TradingState::from_u8(letter) {
        Some(known) => *state = known,
        None => walk.refuse("a trading state is unknown"),
    }
    walk_statistics(walk, statistics);
}

fn walk_statistics(walk: &mut impl Walk, statistics: &mut Statistics) {
    let Statistics {
        open_price,
        high_price,
        low_price,
        last_price,
        closing_price,
        previous_close_price,
        trade_count,
        volume,
    } = statistics;
    walk.u32(open_price);
    walk.u32(high_price);
    walk.u32(low_price);
    walk.u32(last_price);
    walk.u32(closing_price);
    walk.u32(previous_close_price);
    walk.u32(trade_count);
    walk.u64(volume);
}

fn walk_phase(walk: &mut impl Walk, phase: &mut Phase) {
    let Phase {
        schedule:
            Schedule {
                times_ms,
                random_end_ms: schedule_random_end_ms,
            },
        next_scheduled,
        call_ends,
        next_state,
        call_ms,
        interrupted,
        indicates,
        rules,
        reference_price,
        call: _, // written level by level after the instrument's own book
        close: _,
    } = phase;
    for time in times_ms {
        walk.u32(time);
    }
    walk.u32(schedule_random_end_ms);
    walk.u8(next_scheduled);
    walk.u64(&mut call_ends.0);
    let mut letter = *next_state as u8;
    walk.u8(&mut letter);
    match TradingState::from_u8(letter) {
        Some(known @ (TradingState::Trading | TradingState::Closed)) => *next_state = known,
        _ => walk.refuse("an auction has an invalid next state"),
    }
    walk.u32(call_ms);
    let mut letter = *interrupted as u8;
    walk.u8(&mut letter);
    match TradingState::from_u8(letter) {
        Some(known) => *interrupted = known,
        None => walk.refuse("an interrupted auction has an unknown state"),
    }
    walk.u64(&mut indicates.0);
    walk_rules(walk, rules);
    walk.u32(reference_price);
    if !phase.is_legal() {
        walk.refuse("a schedule or an auction rule is invalid");
    }
}

fn walk_rules(walk: &mut impl Walk, rules: &mut AuctionRules) {
    let AuctionRules {
        static_collar,
        dynamic_collar,
        collar_action,
        duration_ms,
        random_end_ms,
        indication_interval_ms,
    } = rules;
    walk.u32(static_collar);
    walk.u32(dynamic_collar);
    walk.u8(collar_action);
    walk.u32(duration_ms);
    walk.u32(random_end_ms);
    walk.u32(indication_interval_ms);
}

/// Walks a resting order. Price, side and display are those of the level under which it is written.
#[inline(always)]
fn walk_order(walk: &mut impl Walk, order: &mut Order, detail: &mut Detail) {
    let Order {
        next: _, // orders are written in order of priority
        prev: _,
        level: _, // the price is written before its orders
        open,
        executed,
        number,
        owner,
        location: _, // the book and the side are written before
    } = order;
    let Detail {
        reference,
        next: _, // the session's list is rebuilt by reference
        prev: _,
        client_order_id,
        firm,
        group_id,
        kept,
        side,
        time_in_force,
        display,
        capacity,
        cross_type,
        customer_type,
        trade_now,
        post_only,
        self_trade,
        extension: _, // written after the order
    } = detail;
    walk.u32(owner);
    walk.u32(number);
    walk.u32(open);
    walk.u32(executed);
    walk.u64(reference);
    walk.bytes(client_order_id);
    walk.u16(firm);
    walk.u16(group_id);
    walk.u8(kept);
    walk.u8(side);
    walk.u8(time_in_force);
    walk.u8(display);
    walk.u8(capacity);
    walk.u8(cross_type);
    walk.u8(customer_type);
    walk.u8(trade_now);
    walk.u8(post_only);
    walk.u8(self_trade);
}

/// Walks an order's extension, whose presence a flag of the order indicates.
fn walk_extension(walk: &mut impl Walk, extension: &mut Extension) {
    let Extension {
        deadline,
        expire_time,
        max_floor,
        random,
        refreshed,
        reserve,
        valuation,
        at: _, // the heap is rebuilt by (deadline, reference)
        slot: _,
        instrument: _, // the list is rebuilt by instrument and reference
        next: _,
        prev: _,
    } = extension;
    walk.u64(&mut deadline.0);
    walk.u32(expire_time);
    walk.u32(max_floor);
    walk.u32(random);
    walk.u32(refreshed);
    walk.u32(reserve);
    walk.u32(valuation);
}

#[cfg(test)]
mod tests;
