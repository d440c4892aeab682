//! Active and scheduled features in the image. Without any, the image equals that of a binary that
//! has no features.
//!
//! Each feature is stored with its name and first release, so that a binary that lacks it can name
//! it in the error.

use crate::error::ShortText;
use crate::image::walk::{Reader, Walk, Writer, walk_flags};
use crate::image::{LoadError, StateMachine};
use crate::state::features::active::{Active, FeatureState, Override, Planned, PreviousValue, Since};
use crate::state::features::guard::{FirmCount, GUARDS_MAX, Guard, Guarded, Guards};
use crate::state::features::registry::{Feature, LAST_FIXED_FIELD, NAME_LENGTH_MAX, REGISTRY, RELEASE_LENGTH_MAX};
use crate::state::features::values::Features;
use lockstep_record::{InstrumentId, Sequence, Timestamp};

/// Identifies a feature, even to a binary that lacks it.
#[derive(PartialEq, Eq)]
struct Named {
    number: u32,
    name: [u8; NAME_LENGTH_MAX],
    release: [u8; RELEASE_LENGTH_MAX],
}

impl Named {
    const BLANK: Self = Self { number: 0, name: [0; NAME_LENGTH_MAX], release: [0; RELEASE_LENGTH_MAX] };

    fn of(feature: &Feature) -> Self {
        let mut named = Self::BLANK;
        named.number = feature.number;
        named.name[..feature.name.len()].copy_from_slice(feature.name.as_bytes());
        named.release[..feature.release.len()].copy_from_slice(feature.release.as_bytes());
        named
    }

    fn name(&self) -> &[u8] {
        without_padding(&self.name)
    }

    fn lacking(&self, since: Sequence) -> LoadError {
        LoadError::Feature {
            number: self.number,
            name: ShortText::new(self.name()),
            release: ShortText::new(without_padding(&self.release)),
            since,
        }
    }
}

fn without_padding(text: &[u8]) -> &[u8] {
    let length = text.iter().position(|byte| *byte == 0);
    &text[..length.unwrap_or(text.len())]
}

/// Flag in the feature count: per-instrument overrides follow the features.
const OVERRIDES_FOLLOW: u32 = 1 << 31;

const NO_SINCE: Since = Since { sequence: Sequence(0), timestamp: Timestamp(0) };

impl StateMachine {
    pub(crate) fn write_active(&self, writer: &mut Writer<'_>) {
        if self.features.set_version == 0 {
            return;
        }
        let own = self.active.overrides();
        let more = if own.is_empty() { 0 } else { OVERRIDES_FOLLOW };
        writer.put(self.active.iter().count() as u32 | more);
        for (feature, state) in self.active.iter() {
            let mut since = last_since(state);
            let mut state = *state;
            walk_named(writer, &mut Named::of(feature), &mut since);
            walk_state(writer, &mut self.features.value(feature), &mut state);
        }
        if !own.is_empty() {
            writer.put(own.len() as u32);
        }
        for own in own {
            let mut own = *own;
            walk_named(writer, &mut Named::of(own.feature), &mut own.since.sequence);
            walk_override(writer, &mut own);
        }
    }

    /// The registry's entry for a feature in an image. It must match in every byte, or the state would have another
    /// image.
    fn known_feature(
        &self,
        reader: &Reader<'_>,
        named: &Named,
        since: Sequence,
    ) -> Result<&'static Feature, LoadError> {
        let feature = self.capacity.feature(named.number, named.name()).ok_or_else(|| named.lacking(since))?;
        if *named != Named::of(feature) {
            return Err(reader.invalid("a feature has another release, or bytes after its name"));
        }
        Ok(feature)
    }

    /// Reads the per-instrument overrides. `check_overrides` validates their instruments once
    /// those are loaded.
    fn read_overrides(&mut self, reader: &mut Reader<'_>, expected: &Features) -> Result<(), LoadError> {
        let mut last = None;
        let count = reader.get()?;
        for _ in 0..count {
            let mut named = Named::BLANK;
            let mut sequence = Sequence(0);
            walk_named(reader, &mut named, &mut sequence);
            reader.check()?;
            let feature = self.known_feature(reader, &named, sequence)?;
            let mut own = Override {
                feature,
                instrument: InstrumentId(0),
                value: 0,
                since: NO_SINCE,
                earlier: PreviousValue::Inactive,
                is_latest: false,
            };
            walk_override(reader, &mut own);
            reader.check()?;
            let key = Some((feature.number, own.instrument));
            let mut values = [own.value].into_iter().chain(own.earlier.value(feature));
            // Under `instrument_limits` the range is that of the scale that the instrument had at the time.
            let is_wide = expected.instrument_limits && feature.limits_orders();
            let highest = if is_wide { u64::MAX } else { feature.highest };
            let legal = feature.per_instrument && values.all(|value| (feature.lowest..=highest).contains(&value));
            let in_time = sequence == own.since.sequence && sequence <= self.applied.sequence;
            if key <= last || !legal || !in_time || !self.active.set_override(own) {
                return Err(reader.invalid("an override is out of order, out of range or has an invalid sequence"));
            }
            last = key;
        }
        match count {
            0 => Err(reader.invalid("the list of overrides is empty")),
            _ => Ok(()),
        }
    }

    /// Checks that every instrument with an override is defined.
    pub(crate) fn check_overrides(&self, reader: &Reader<'_>) -> Result<(), LoadError> {
        let mut own = self.active.overrides().iter();
        if own.all(|own| self.instruments.is_defined(self.locate(own.instrument.0))) {
            Ok(())
        } else {
            Err(reader.invalid("an override refers to an undefined instrument"))
        }
    }

    /// Reads the features. The values in force must equal the defaults with the active features
    /// applied.
    pub(crate) fn read_active(&mut self, reader: &mut Reader<'_>) -> Result<(), LoadError> {
        let mut expected = Features::default();
        if self.features.set_version != 0 {
            let mut last = 0;
            let count = reader.get()?;
            for _ in 0..count & !OVERRIDES_FOLLOW {
                let mut named = Named::BLANK;
                let mut since = Sequence(0);
                walk_named(reader, &mut named, &mut since);
                reader.check()?;
                let feature = self.known_feature(reader, &named, since)?;
                let mut value = feature.default;
                let mut state = FeatureState::default();
                walk_state(reader, &mut value, &mut state);
                reader.check()?;
                let changed = state.active.is_none() || value != feature.default;
                let planned = state.planned.and_then(|planned| planned.value);
                let earlier = state.active.and_then(|active| match active.earlier {
                    PreviousValue::Value(value) => Some(value),
                    PreviousValue::Inactive | PreviousValue::Restored => None,
                });
                let mut values = [Some(value), planned, earlier].into_iter().flatten();
                let in_range = values.all(|value| feature.allows(value));
                let in_time = since <= self.applied.sequence && since == last_since(&state);
                if feature.number <= last || !changed || !in_range || !in_time {
                    return Err(reader.invalid("a feature is out of order, out of range or has an invalid sequence"));
                }
                last = feature.number;
                expected.set(feature, value);
                self.active.set(feature, state);
            }
            if count & OVERRIDES_FOLLOW != 0 {
                self.read_overrides(reader, &expected)?;
            }
            expected.set_version = self.active.set_version(&expected);
        }
        reader.check()?;
        for feature in REGISTRY.iter().filter(|f| f.number > LAST_FIXED_FIELD) {
            self.features.set(feature, expected.value(feature));
        }
        // Each instrument lowers them when it is read.
        expected.reset_fast_limits();
        self.features.reset_fast_limits();
        if expected != self.features {
            return Err(reader.invalid("the rules do not match the active features"));
        }
        Ok(())
    }
}

/// The last record that changed a feature.
fn last_since(state: &FeatureState) -> Sequence {
    let active = state.active.map(|active| active.since.sequence);
    let planned = state.planned.map(|planned| planned.since.sequence);
    active.max(planned).unwrap_or(Sequence(0))
}

fn walk_named(walk: &mut impl Walk, named: &mut Named, since: &mut Sequence) {
    let Named { number, name, release } = named;
    walk.u32(number);
    walk.bytes(name);
    walk.bytes(release);
    walk.u64(&mut since.0);
}

fn walk_state(walk: &mut impl Walk, value: &mut u64, state: &mut FeatureState) {
    let FeatureState { active, planned } = state;
    let mut is_active = active.is_some();
    let mut is_planned = planned.is_some();
    let mut now_final = active.is_some_and(|active| active.is_final);
    let earlier = active.map(|active| active.earlier).unwrap_or_default();
    let mut had_value = matches!(earlier, PreviousValue::Value(_));
    let mut is_restored = earlier == PreviousValue::Restored;
    let mut now_latest = active.is_some_and(|active| active.is_latest);
    let flags = [&mut is_active, &mut is_planned, &mut now_final, &mut had_value, &mut is_restored, &mut now_latest];
    walk_flags(walk, flags);
    let has_earlier = had_value || is_restored;
    if now_final && (!is_active || is_planned || has_earlier)
        || has_earlier && !is_active
        || had_value && is_restored
        || now_latest && (!is_active || now_final || is_restored)
    {
        walk.refuse("a feature has contradictory flags");
    }
    if !is_active && !is_planned {
        walk.refuse("a feature is neither active nor planned");
    }
    if is_active {
        let Active { since, guards, is_final, earlier, is_latest } = active.get_or_insert(Active {
            since: NO_SINCE,
            guards: Guards::default(),
            is_final: false,
            earlier: PreviousValue::Inactive,
            is_latest: false,
        });
        *is_final = now_final;
        *is_latest = now_latest;
        walk.u64(value);
        walk_since(walk, since);
        walk_guards(walk, guards);
        walk_earlier(walk, earlier, had_value, is_restored);
    }
    if is_planned {
        let Planned { value, at, guards, since } = planned.get_or_insert(Planned {
            value: None,
            at: Timestamp(0),
            guards: Guards::default(),
            since: NO_SINCE,
        });
        let mut activates = value.is_some();
        let mut wanted = value.unwrap_or(0);
        walk.flag(&mut activates);
        walk.u64(&mut wanted);
        *value = activates.then_some(wanted);
        if !activates && wanted != 0 {
            walk.refuse("a planned revert has a value");
        }
        walk.u64(&mut at.0);
        walk_since(walk, since);
        walk_guards(walk, guards);
    }
}

/// Walks the previous value. The caller has already walked the two flags.
fn walk_earlier(walk: &mut impl Walk, earlier: &mut PreviousValue, had_value: bool, is_restored: bool) {
    if is_restored {
        *earlier = PreviousValue::Restored;
    } else if had_value {
        let mut value = match *earlier {
            PreviousValue::Value(value) => value,
            PreviousValue::Inactive | PreviousValue::Restored => 0,
        };
        walk.u64(&mut value);
        *earlier = PreviousValue::Value(value);
    }
}

fn walk_override(walk: &mut impl Walk, own: &mut Override) {
    let Override { feature: _, instrument, value, since, earlier, is_latest } = own;
    walk.u32(&mut instrument.0);
    walk.u64(value);
    walk_since(walk, since);
    let mut had_value = matches!(earlier, PreviousValue::Value(_));
    let mut is_restored = *earlier == PreviousValue::Restored;
    walk_flags(walk, [&mut had_value, &mut is_restored, &mut *is_latest]);
    if is_restored && (had_value || *is_latest) {
        walk.refuse("an override has contradictory flags");
    }
    walk_earlier(walk, earlier, had_value, is_restored);
}

pub(crate) fn walk_since(walk: &mut impl Walk, since: &mut Since) {
    let Since { sequence, timestamp } = since;
    walk.u64(&mut sequence.0);
    walk.u64(&mut timestamp.0);
}

fn walk_guards(walk: &mut impl Walk, guards: &mut Guards) {
    let known = *guards;
    let mut count = known.iter().count() as u8;
    walk.u8(&mut count);
    if usize::from(count) > GUARDS_MAX {
        walk.refuse("a feature has too many guards");
        return;
    }
    *guards = Guards::default();
    let mut known = known.iter().copied();
    for _ in 0..count {
        let blank = Guard::new(Guarded::Rejects, 0, 0, 1);
        let mut guard = known.next().unwrap_or(blank);
        walk_guard(walk, &mut guard);
        guards.add(guard);
    }
}

fn walk_guard(walk: &mut impl Walk, guard: &mut Guard) {
    let Guard { counts, reason, most, window, firms, lifetime, warn_only, since, by_firm, start } = guard;
    let mut letter = *counts as u8;
    walk.u8(&mut letter);
    match Guarded::from_u8(letter) {
        Some(known) => *counts = known,
        None => walk.refuse("a guard has an unknown event type"),
    }
    walk.u16(reason);
    walk.u32(most);
    walk.u64(window);
    walk.u8(firms);
    walk.u64(lifetime);
    walk.flag(warn_only);
    walk.u64(&mut since.0);
    for FirmCount { firm, count } in by_firm {
        walk.u32(firm);
        walk.u32(count);
    }
    walk.u64(&mut start.0);
    if !guard.is_legal() {
        walk.refuse("a guard is not valid");
    }
}
