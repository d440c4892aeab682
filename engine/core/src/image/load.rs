//! Loads the state from its image. Each `read_*` function reads what the `write_*` function of the same name wrote.
//!
//! The image may come from a corrupt or forged file, so no content may cause a panic. Ids, counts,
//! prices and keys are validated before use; `check_invariants` checks the rest at the end.

use super::bounds::walk_bounds;
use super::features::values::walk_features;
use super::machine::{walk_applied, walk_counters, walk_last_numbers};
use super::market::calendar::walk_calendar;
use super::market::day::{OptionalParts, walk_day};
use super::orders::order::References;
use super::walk::{Reader, Walk};
use super::{IMAGE_VERSION, LoadError, Section};
use crate::state::bounds::{Bounds, Capacity};
use crate::state::machine::StateMachine;
use crate::view::invariants::{Part, PartTotals};

impl StateMachine {
    /// Loads the state from an image, within this process's capacity. Allocates memory for the
    /// image's [`Bounds`].
    pub fn load_image(capacity: Capacity, sections: &[(Section, &[u8])]) -> Result<Self, LoadError> {
        Self::load_image_with(capacity, sections, |one, other| (one(), other()))
    }

    /// Loads the state from an image. `both` runs the two parts of the final check, in parallel if it can.
    pub fn load_image_with(
        capacity: Capacity,
        sections: &[(Section, &[u8])],
        both: impl FnOnce(Part<'_>, Part<'_>) -> (PartTotals, PartTotals),
    ) -> Result<Self, LoadError> {
        // The image of an order is longer than 32 bytes.
        let with_orders = sections.iter().filter(|(section, _)| matches!(section, Section::Books | Section::Waiting));
        let orders_max =
            u32::try_from(with_orders.map(|(_, bytes)| bytes.len() / 32 + 1).sum::<usize>()).unwrap_or(u32::MAX);
        let orders_reserved = capacity.orders_reserved.map(|reserved| reserved.max(orders_max));
        let mut machine = Self::new(Capacity { orders_reserved, ..capacity });
        let mut reader = Reader::new(sections);
        reader.section(Section::Position)?;
        let version = reader.get()?;
        if version != IMAGE_VERSION {
            return Err(LoadError::Version { found: version });
        }
        walk_applied(&mut reader, &mut machine.applied, &mut machine.digest);
        reader.u64(&mut machine.staging.revision.0);
        machine.read_command_results(&mut reader)?;
        let references = machine.read_content(&mut reader)?;
        reader.end()?;
        machine.check_loaded(&references, both)?;
        Ok(machine)
    }

    /// Reads everything but the last applied batch. Returns all live orders, sorted by reference.
    fn read_content(&mut self, reader: &mut Reader<'_>) -> Result<References, LoadError> {
        reader.section(Section::Venue)?;
        let mut bounds = Bounds::default();
        walk_bounds(reader, &mut bounds);
        walk_features(reader, &mut self.features);
        self.read_active(reader)?;
        let mut optional = OptionalParts::default();
        walk_day(reader, &mut self.day, &mut self.leader_state, &mut optional);
        let OptionalParts { has_members, has_confirmation, has_feature_only_orders, has_calendar } = optional;
        if has_members {
            self.read_members(reader)?;
        }
        if has_confirmation {
            self.read_confirmation(reader)?;
        }
        if has_calendar {
            walk_calendar(reader, &mut self.calendar);
        }
        walk_last_numbers(reader, &mut self.last.reference, &mut self.last.match_number);
        reader.u64(&mut self.random_seed);
        walk_counters(reader, &mut self.counters);
        reader.u64(&mut self.random.0);
        reader.check()?;
        self.apply_bounds(reader, &bounds)?;
        self.follow_migration();
        self.extensions.first.complete();
        self.extensions.has_feature_only_orders = has_feature_only_orders;
        self.read_firms(reader)?;
        self.read_staged(reader)?;
        reader.section(Section::Sessions)?;
        self.read_sessions(reader)?;
        if self.features.corrections_0_3 {
            self.read_corrections(reader)?;
        }
        if self.access_sequence() > self.applied.sequence {
            return Err(reader.invalid("a credential or the calendar is newer than the state"));
        }
        reader.section(Section::Books)?;
        let mut references = References::new();
        self.read_books(reader, &mut references)?;
        self.check_overrides(reader)?;
        reader.section(Section::Risk)?;
        self.read_risk(reader)?;
        reader.section(Section::Waiting)?;
        self.read_waiting(reader, &mut references)?;
        self.read_triggered(reader)?;
        self.read_sweeps(reader)?;
        self.read_restatements(reader)?;
        if self.features.corrections_0_4 {
            self.read_corrections_0_4(reader)?;
        }
        if self.features.corrections_0_5 {
            self.read_corrections_0_5(reader)?;
        }
        if self.features.rules {
            reader.section(Section::Rules)?;
            self.read_rules(reader)?;
        }
        if self.features.funds {
            reader.section(Section::Funds)?;
            self.read_funds(reader)?;
        }
        #[cfg(feature = "future")]
        if self.features.orders_max != u32::MAX {
            reader.section(Section::Trial)?;
            self.active.orders = reader.get()?;
        }
        references.sort_unstable();
        self.link_sessions(&references);
        self.count_loaded(reader)?;
        self.restore_backlog();
        self.restore_expiry();
        Ok(references)
    }
}
