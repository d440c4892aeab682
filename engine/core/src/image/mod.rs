//! The state image: the canonical serialization of every field that can influence an outcome.
//!
//! A snapshot contains these bytes, and their SHA-256 is the state hash. The image does not depend
//! on memory layout (slots, tables, hash seeds). Every image that loads passes `check_invariants_except_sums`
//! and serializes to the same bytes again.
//!
//! This file and `load.rs` state only the order of the parts, as `corrections.rs` does for the parts that a correction
//! adds. Each part is in the folder of its subject (see the table in `lib.rs`), with its writer and its reader side by
//! side.
//!
//! # To add a field
//! One `walk_*` function both writes and reads each structure: that of `state/market/band.rs` is in
//! `image/market/band.rs`. The function names all fields (no `..`), so a new field does not compile until it is listed
//! there. A new list needs a `write_*` and a `read_*` function in its subject's folder, which `write_content` and
//! `read_content` call at the same place.
//!
//! If most states lack the new field, use `walk_flags` to write it only when present. Older images
//! then stay readable, and older journals keep their state hashes.

mod book;
mod bounds;
mod cancels;
mod cluster;
mod corrections;
mod definition;
mod features;
mod load;
mod machine;
mod market;
mod orders;
mod page;
mod refusal;
mod risk;
mod sessions;
mod walk;

use crate::error::{InvariantError, ShortText};
use crate::state::features::confirmation::Confirmation;
use crate::state::machine::StateMachine;
use bounds::walk_bounds;
use features::values::walk_features;
use lockstep_record::Sequence;
use machine::{walk_applied, walk_counters, walk_last_numbers};
use market::calendar::walk_calendar;
use market::day::{OptionalParts, walk_day};
pub use page::{PageCursor, StatePage};
use sha2::{Digest as _, Sha256};
use thiserror::Error;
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
    /// The last applied batch, the digest, the revision of the definition and the recent admin commands.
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

/// The result of reading a part of the image into the state machine.
type Loaded = Result<(), LoadError>;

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
        let mut applied = self.applied;
        let mut digest = self.digest;
        walk_applied(&mut writer, &mut applied, &mut digest);
        writer.u64(&mut self.staging.revision.0.clone());
        self.write_command_results(&mut writer);
        self.write_content(&mut writer);
    }

    /// Writes everything but the last applied batch and the digest, which depend on how the state was
    /// reached.
    fn write_content(&self, writer: &mut Writer<'_>) {
        let Self {
            capacity: _, // belongs to the process, not to the log
            bounds,
            features,
            active: _,          // written by write_active
            members: _,         // written by write_members
            confirmation: _,    // written by write_confirmation
            staging: _,         // written by write_image and write_staged
            applied: _,         // written by write_image
            command_results: _, // written by write_image
            day,
            calendar,
            leader_state,
            suspension: _,     // written by write_suspension
            timeline_term: _,  // written by write_timeline_term
            firms: _,          // written by write_firms
            sessions: _,       // written by write_sessions
            instruments: _,    // written by write_books
            pool: _,           // written book by book
            details: _,        // written order by order
            extensions: _,     // written order by order
            expiry: _,         // calculated from the time, the sweeps and the instruments
            timers: _,         // calculated from the times of each instrument
            uncross_timers: _, // likewise
            auctions_from: _,  // written by write_corrections_0_4
            random,
            stops: _,            // written by write_waiting
            pegs: _,             // written order by order
            touched: _,          // calculated from the triggered stops and the pegged orders
            work: _,             // used only within a record
            risk: _,             // written by write_risk (image/risk/limits.rs)
            ticks: _,            // written book by book
            directory: _,        // written book by book
            reserved: _,         // written by write_reserved
            order_rules: _,      // written by write_rules
            pending_cancels: _,  // written by write_pending_cancels
            client_order_ids: _, // written by write_client_order_ids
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
        walk_day(writer, &mut day.clone(), &mut leader_state.clone(), &mut optional);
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
        self.write_triggered(writer);
        self.write_sweeps(writer);
        self.write_restatements(writer);
        if features.corrections_0_4 {
            self.write_corrections_0_4(writer);
        }
        if features.corrections_0_5 {
            self.write_corrections_0_5(writer);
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
}

#[cfg(test)]
mod tests;
