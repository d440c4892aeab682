//! The state image: the canonical serialization of every field that can influence an outcome.
//!
//! A snapshot contains these bytes, and their SHA-256 is the state hash. The image does not depend
//! on memory layout (slots, tables, hash seeds). Every image that loads passes `check_invariants`
//! and serializes to the same bytes again.
//!
//! # To add a field
//! One `walk_*` function, in the file named after its subject, both writes and reads each structure. It names all
//! fields (no `..`), so a new field does not compile until it is in its `walk_*` function. A new list needs a `write_*`
//! function here and a `read_*` function in `load.rs`.
//!
//! If most states lack the new field, use `walk_flags` to write it only when present. Older images
//! then stay readable, and older journals keep their state hashes.

mod access;
mod corrections;
mod corrections_0_4;
mod directory;
mod executions;
mod features;
mod funds;
mod instrument;
mod load;
mod members;
mod order;
mod order_rules;
mod page;
mod risk;
mod session;
mod staging;
mod transfers;
mod venue;
mod walk;

use crate::book::pool::{Book, LANES};
use crate::error::{InvariantError, ShortText};
use crate::state::book_kind::BookKind;
use crate::state::confirmation::Confirmation;
use crate::state::machine::StateMachine;
use crate::state::session::owner;
use crate::table::NONE;
use access::walk_calendar;
use instrument::{walk_instrument, walk_phase, walk_ticks};
use lockstep_record::{Locate, Sequence, SessionId};
use order::{walk_extension, walk_order, walk_peg, walk_waiting};
pub use page::{PageCursor, StatePage};
use session::{walk_channel, walk_restatement, walk_session, walk_sweep};
use sha2::{Digest as _, Sha256};
use thiserror::Error;
use venue::{OptionalParts, walk_bounds, walk_counters, walk_day, walk_features, walk_last_numbers, walk_position};
pub(crate) use walk::Walk;
use walk::Writer;

/// Version of the image layout, and its first field. It is frozen from the first release on,
/// because released logs must keep their state hashes: a new field is then written only while its
/// feature is active.
pub const IMAGE_VERSION: u32 = 13;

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
    /// Order rules and their state. Only while the feature `rules` is active.
    Rules = 7,
    /// Balances, funded instruments and recent transfers. Only while the feature `funds` is active.
    Funds = 8,
    /// Only while `orders_max` is active. No release has this section, or may use its tag.
    #[cfg(feature = "future")]
    Trial = 15,
}

impl Section {
    pub const ALL: [Self; 8 + cfg!(feature = "future") as usize] = [
        Self::Position,
        Self::Venue,
        Self::Sessions,
        Self::Books,
        Self::Risk,
        Self::Waiting,
        Self::Rules,
        Self::Funds,
        #[cfg(feature = "future")]
        Self::Trial,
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
    Section { wanted: Section, found: Option<Section> },
    #[error("section {section:?} is not expected after the last one")]
    Unknown { section: Section },
    #[error("section {section:?} ends within a field")]
    Truncated { section: Section },
    #[error("section {section:?} has {bytes} bytes after its last field")]
    Trailing { section: Section, bytes: usize },
    #[error("section {section:?}: {what}")]
    Value { section: Section, what: &'static str },
    #[error(transparent)]
    Capacity(#[from] crate::error::TooSmall),
    #[error(
        "the feature {name} (number {number}) is active since record {since}, and this binary does not have it: run \
         one that has it, such as the final release {release} or a newer one"
    )]
    Feature { number: u32, name: ShortText, release: ShortText, since: Sequence },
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
        let mut position = self.position;
        let mut digest = self.digest;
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
            suspension: _,  // written by write_corrections_0_4
            firms: _,       // written by write_firms
            sessions: _,    // written by write_sessions
            instruments: _, // written by write_books
            pool: _,        // written book by book
            details: _,     // written order by order
            extensions: _,  // written order by order
            expiry: _,      // calculated from the time, the sweeps and the instruments
            timers: _,      // calculated from the times of each instrument
            random,
            stops: _,            // written by write_waiting
            pegs: _,             // written order by order
            touched: _,          // calculated from the triggered stops and the pegged orders
            work: _,             // used only within a record
            risk: _,             // written by write_risk (image/risk.rs)
            ticks: _,            // written book by book
            directory: _,        // written book by book
            reserved: _,         // written by write_corrections
            order_rules: _,      // written by write_rules
            client_order_ids: _, // written by write_corrections_0_4
            random_seed,
            last,
            counters,
            digest: _,         // written by write_image
            stopped: _,        // such a state is never written
            back_out_index: _, // belongs to the process, not to the log
        } = self;
        writer.section(Section::Venue);
        walk_bounds(writer, &mut bounds.clone());
        walk_features(writer, &mut features.clone());
        self.write_active(writer);
        let mut optional = OptionalParts {
            has_members: self.recorded_nodes().next().is_some(),
            has_confirmation: self.confirmation != Confirmation::default(),
            has_feature_only_orders: self.extensions.has_feature_only_orders,
            has_calendar: calendar.is_set(),
        };
        walk_day(writer, &mut day.clone(), &mut handover.clone(), &mut optional);
        self.write_members(writer);
        self.write_confirmation(writer);
        if calendar.is_set() {
            walk_calendar(writer, &mut calendar.clone());
        }
        walk_last_numbers(writer, &mut { last.reference }, &mut { last.match_number });
        writer.u64(&mut random_seed.clone());
        walk_counters(writer, &mut counters.clone());
        writer.u64(&mut random.0.clone());
        self.write_firms(writer);
        self.write_staged(writer);
        writer.section(Section::Sessions);
        self.write_sessions(writer);
        if features.corrections_0_3 {
            self.write_corrections(writer);
        }
        writer.section(Section::Books);
        self.write_books(writer);
        writer.section(Section::Risk);
        self.write_risk(writer);
        writer.section(Section::Waiting);
        self.write_waiting(writer);
        if features.corrections_0_4 {
            self.write_corrections_0_4(writer);
        }
        if features.rules {
            writer.section(Section::Rules);
            self.write_rules(writer);
        }
        if features.funds {
            writer.section(Section::Funds);
            self.write_funds(writer);
        }
        #[cfg(feature = "future")]
        if self.features.orders_max != u32::MAX {
            writer.section(Section::Trial);
            writer.put(self.active.orders);
        }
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
        let channels = (0..=u8::MAX).map(|index| (index, self.sessions.channel(owner(id, index))));
        let used = channels.filter(|(_, channel)| channel.last != 0);
        writer.put(used.clone().count() as u32);
        for (mut index, mut channel) in used {
            walk_channel(writer, &mut index, &mut channel);
        }
    }

    fn write_books(&self, writer: &mut Writer<'_>) {
        writer.put(self.instruments.locates.deleted_max.0);
        writer.put(self.instruments.defined().count() as u32);
        for id in self.instruments.defined() {
            self.write_book(id, writer);
        }
    }

    fn write_book(&self, id: Locate, writer: &mut Writer<'_>) {
        let mut instrument = *self.instruments.get(id);
        writer.put(id.0);
        writer.put(self.instruments.id(id).0);
        walk_instrument(writer, &mut instrument);
        walk_ticks(writer, &mut self.ticks.get(id).clone());
        walk_phase(writer, &mut self.instruments.phase(id).clone());
        self.write_directory_entry(id, writer);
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
        let mut order = *self.pool.order(slot);
        let mut detail = self.details[slot as usize];
        walk_order(writer, &mut order, &mut detail, &mut self.deadline_at(slot));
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
                let order = self.pool.order(slot);
                let detail = &self.details[slot as usize];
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
            let of = |id: Locate| self.stops.triggered(id.0);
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
            walk_sweep(writer, &mut sweep.clone(), &mut self.key_of(sweep.slot));
        }
        writer.put(self.sessions.sweeps.restatements.len() as u32);
        for &(mut restatement) in &self.sessions.sweeps.restatements {
            let mut next = self.key_of(restatement.slot);
            walk_restatement(writer, &mut restatement, &mut next, &self.sessions);
        }
    }

    /// The owner and number of the order in a slot; (0, 0) for `NONE`.
    fn key_of(&self, slot: u32) -> (u32, u32) {
        let order = (slot != NONE).then(|| self.pool.order(slot));
        order.map_or((0, 0), |order| (order.owner, order.number))
    }
}

#[cfg(test)]
mod tests;
