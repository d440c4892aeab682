//! Which features are active and since when, their guards, and their planned changes. The values
//! are in `Features`.

use crate::state::features::guard::{Exceeded, Guards};
use crate::state::features::registry::{Feature, REGISTRY};
use crate::state::features::values::Features;
use alloc::boxed::Box;
use alloc::vec::Vec;
use lockstep_record::{InstrumentId, Sequence, Timestamp};
use sha2::{Digest as _, Sha256};

/// Sentinel time of a change that takes effect when the next day opens.
pub const AT_DAY_OPEN: Timestamp = Timestamp(0);

const NEVER: Timestamp = Timestamp(u64::MAX);

/// The last record before a change took effect, or the record that caused it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Since {
    pub sequence: Sequence,
    pub timestamp: Timestamp,
}

/// What a revert of a feature's last change restores.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum PreviousValue {
    /// The feature was not active before.
    #[default]
    Inactive,
    Value(u64),
    /// The last change has already been reverted. Earlier values are not stored.
    Restored,
}

impl PreviousValue {
    /// The venue's value before the last change. `None` if that change has already been reverted.
    pub fn value(self, feature: &Feature) -> Option<u64> {
        match self {
            Self::Inactive => Some(feature.default),
            Self::Value(value) => Some(value),
            Self::Restored => None,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Active {
    pub since: Since,
    pub guards: Guards,
    /// True if the value is permanent. A final feature has no guards.
    pub is_final: bool,
    pub earlier: PreviousValue,
    /// An activation set this value, and no value of the feature has changed since, for the venue or for an instrument.
    pub is_latest: bool,
}

/// A per-instrument override of a feature's value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Override {
    pub feature: &'static Feature,
    pub instrument: InstrumentId,
    pub value: u64,
    pub since: Since,
    /// [`PreviousValue::Inactive`]: the instrument had the venue's value.
    pub earlier: PreviousValue,
    /// See [`Active::is_latest`].
    pub is_latest: bool,
}

/// Maximum number of overrides in a venue.
pub const OVERRIDES_MAX: usize = 1_024;

/// A change that is planned for a later time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Planned {
    /// `None` reverts the feature.
    pub value: Option<u64>,
    /// [`AT_DAY_OPEN`], or a time.
    pub at: Timestamp,
    pub guards: Guards,
    /// The record that planned it.
    pub since: Since,
}

impl Planned {
    /// Whether it takes effect no later than a change planned for `at`. The time of the day open is
    /// unknown, so a change at the open and a change at a fixed time are unordered.
    pub(crate) fn is_due_by(&self, at: Option<Timestamp>) -> bool {
        at.is_some_and(|at| (self.at == AT_DAY_OPEN) == (at == AT_DAY_OPEN) && self.at <= at)
    }
}

/// The state of one feature, apart from its value.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FeatureState {
    pub active: Option<Active>,
    pub planned: Option<Planned>,
}

/// The state of each feature, by its index in the registry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ActiveFeatures {
    /// Boxed because the guards take many kilobytes, and startup moves the state machine through a
    /// dozen stack frames.
    all: Box<[FeatureState; REGISTRY.len()]>,
    /// Overrides, sorted by feature and instrument. The fast path does not search them.
    own: Vec<Override>,
    /// When the next change is due. Calculated from the changes.
    pub next: Timestamp,
    /// Whether any active feature has guards.
    pub is_guarded: bool,
    /// Handled and cleared when the current record is complete.
    pub exceeded: Exceeded,
    #[cfg(feature = "future")]
    pub orders: u32,
}

const _: () = assert!(REGISTRY.len() <= 32);

impl ActiveFeatures {
    pub fn new() -> Self {
        let unused = FeatureState { active: None, planned: None };
        Self {
            all: Box::new([unused; REGISTRY.len()]),
            own: Vec::new(),
            next: NEVER,
            is_guarded: false,
            exceeded: Exceeded::NONE,
            #[cfg(feature = "future")]
            orders: 0,
        }
    }

    pub fn get(&self, feature: &Feature) -> &FeatureState {
        // The registry is by number, from 1.
        &self.all[feature.number as usize - 1]
    }

    pub fn set(&mut self, feature: &Feature, state: FeatureState) {
        self.all[feature.number as usize - 1] = state;
        let planned = self.all.iter().filter_map(|state| state.planned);
        let times = planned.map(|planned| planned.at);
        self.next = times.filter(|at| *at != AT_DAY_OPEN).min().unwrap_or(NEVER);
        let active = self.all.iter().filter_map(|state| state.active);
        self.is_guarded = active.into_iter().any(|a| a.guards.iter().next().is_some());
    }

    pub fn active_mut(&mut self, feature: &Feature) -> Option<&mut Active> {
        self.all[feature.number as usize - 1].active.as_mut()
    }

    /// Marks all earlier changes as no longer the latest. Call it before any value of the feature
    /// changes.
    pub fn supersede(&mut self, feature: &Feature) {
        if let Some(active) = self.active_mut(feature) {
            active.is_latest = false;
        }
        for own in &mut self.own {
            own.is_latest &= own.feature.number != feature.number;
        }
    }

    /// Features that are active or will change, by number.
    pub fn iter(&self) -> impl Iterator<Item = (&'static Feature, &FeatureState)> + Clone {
        let all = REGISTRY.iter().zip(self.all.iter());
        all.filter(|(_, state)| **state != FeatureState::default())
    }

    pub fn overrides(&self) -> &[Override] {
        &self.own
    }

    fn search(&self, feature: &Feature, instrument: InstrumentId) -> Result<usize, usize> {
        let key = |own: &Override| (own.feature.number, own.instrument);
        self.own.binary_search_by_key(&(feature.number, instrument), key)
    }

    /// An instrument's override of a feature.
    pub fn own(&self, feature: &Feature, instrument: InstrumentId) -> Option<&Override> {
        self.search(feature, instrument).ok().map(|at| &self.own[at])
    }

    /// Sets an override. Returns false if `OVERRIDES_MAX` is reached.
    pub fn set_override(&mut self, own: Override) -> bool {
        match self.search(own.feature, own.instrument) {
            Ok(at) => self.own[at] = own,
            Err(_) if self.own.len() == OVERRIDES_MAX => return false,
            Err(at) => self.own.insert(at, own),
        }
        true
    }

    pub fn remove_override(&mut self, feature: &Feature, instrument: InstrumentId) -> Option<Override> {
        let at = self.search(feature, instrument).ok()?;
        Some(self.own.remove(at))
    }

    /// Removes the overrides for which `stays` returns false.
    pub fn retain_overrides(&mut self, stays: impl FnMut(&Override) -> bool) {
        self.own.retain(stays);
    }

    /// Returns whether an active feature needs this one: now, or at the time of a planned change.
    pub fn is_needed(&self, feature: &Feature, at: Option<Timestamp>) -> bool {
        let needs = |other: &Feature| other.needs == feature.number;
        let ends = |planned: Planned| planned.value.is_none() && planned.is_due_by(at);
        let stays = |state: &FeatureState| state.active.is_some() && !state.planned.is_some_and(ends);
        let mut active = self.iter().filter(|(_, state)| stays(state));
        active.any(|(other, _)| needs(other)) || self.own.iter().any(|own| needs(own.feature))
    }

    /// The time of the next change that is planned for a fixed time.
    pub fn next_change(&self) -> Option<Timestamp> {
        (self.next != NEVER).then_some(self.next)
    }

    /// A hash of the active features with their values, and of the planned changes; 0 if there are
    /// none. It is the first 8 bytes of SHA-256 over 28 bytes per feature, by number: `u32 number ·
    /// u64 value · u64 planned value · u64 planned time`, little-endian, all ones where absent. Bit
    /// 31 of the number marks a final feature. Each override follows as `u32 number with bit 30 ·
    /// u64 value · u64 instrument · u64 all ones`.
    pub fn set_version(&self, features: &Features) -> u64 {
        let mut hash = Sha256::new();
        let mut is_empty = true;
        for (feature, state) in self.iter() {
            is_empty = false;
            let value = state.active.map_or(u64::MAX, |_| features.value(feature));
            let (planned, at) = state
                .planned
                .map_or((u64::MAX, u64::MAX), |planned| (planned.value.unwrap_or(feature.default), planned.at.0));
            let is_final = state.active.is_some_and(|active| active.is_final);
            let number = feature.number | u32::from(is_final) << 31;
            hash.update(number.to_le_bytes());
            for word in [value, planned, at] {
                hash.update(word.to_le_bytes());
            }
        }
        for own in &self.own {
            is_empty = false;
            hash.update((own.feature.number | 1 << 30).to_le_bytes());
            for word in [own.value, u64::from(own.instrument.0), u64::MAX] {
                hash.update(word.to_le_bytes());
            }
        }
        let hash: [u8; 32] = hash.finalize().into();
        let [a, b, c, d, e, f, g, h, ..] = hash;
        if is_empty { 0 } else { u64::from_le_bytes([a, b, c, d, e, f, g, h]).max(1) }
    }
}
