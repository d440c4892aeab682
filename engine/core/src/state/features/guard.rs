//! Guards of a feature: limits on the events that its last change causes. If one is exceeded, the change is reverted.
//!
//! **Invariant:** a guard that requires several firms counts at most an equal share of its threshold for each firm. So
//! one participant cannot exceed it, not even while others cause a few events (decision 0061).

use lockstep_record::{PartTag, Record, Timestamp, letter_enum};

/// Maximum number of guards per feature.
pub const GUARDS_MAX: usize = 4;
/// Maximum number of firms that a guard can require, and that it counts separately in one window.
pub const GUARD_FIRMS_MAX: usize = 8;

letter_enum! {
    /// What a guard counts.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Guarded {
        /// Rejected new orders.
        Rejects = b'R',
        /// Orders cancelled because they would have traded beyond a collar.
        CollarCancels = b'C',
        /// Volatility auctions that a collar triggered.
        VolatilityAuctions = b'V',
        /// Orders that traded through the best price, that is, at more than one price.
        TradesThrough = b'T',
    }
}

/// The events of one firm in a guard's window. Firm 0: the slot is free.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FirmCount {
    pub firm: u32,
    pub count: u32,
}

/// Reverts the last change of its feature when that change causes more than `most` events in a window of log time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Guard {
    pub counts: Guarded,
    /// Only rejects with this code; 0 = all.
    pub reason: u16,
    pub most: u32,
    /// Length of the window in ns.
    pub window: u64,
    /// The events must come from at least this many firms.
    pub firms: u8,
    /// The guard expires this many ns after it takes effect.
    pub lifetime: u64,
    /// If true, the guard only reports a breach and leaves the value in force.
    pub warn_only: bool,
    /// When it took effect; 0 while its change is only planned.
    pub since: Timestamp,
    /// The events of the window that began at `start`.
    pub by_firm: [FirmCount; GUARD_FIRMS_MAX],
    pub start: Timestamp,
}

impl Guard {
    /// Length of the part in a record (`PartTag::FEATURE_GUARD`).
    pub const LENGTH: usize = 25;
    pub const FIRMS_DEFAULT: u8 = 3;
    /// 24 hours.
    pub const LIFETIME_DEFAULT: u64 = 86_400_000_000_000;

    pub fn new(counts: Guarded, reason: u16, most: u32, window: u64) -> Self {
        Self {
            counts,
            reason,
            most,
            window,
            firms: Self::FIRMS_DEFAULT,
            lifetime: Self::LIFETIME_DEFAULT,
            warn_only: false,
            since: Timestamp(0),
            by_firm: [FirmCount::default(); GUARD_FIRMS_MAX],
            start: Timestamp(0),
        }
    }

    /// Encodes the guard as the value of a record part.
    pub fn bytes(&self) -> [u8; Self::LENGTH] {
        let mut bytes = [0; Self::LENGTH];
        bytes[..8].copy_from_slice(&self.window.to_le_bytes());
        bytes[8..12].copy_from_slice(&self.most.to_le_bytes());
        bytes[12..14].copy_from_slice(&self.reason.to_le_bytes());
        bytes[14] = self.counts as u8;
        bytes[15] = self.firms;
        bytes[16..24].copy_from_slice(&self.lifetime.to_le_bytes());
        bytes[24] = u8::from(self.warn_only);
        bytes
    }

    /// Decodes the value of a record part. `None` if it is not a valid guard.
    pub fn read(value: &[u8]) -> Option<Self> {
        let ([window, rest, lifetime], &[warn_only @ (0 | 1)]) = value.as_chunks::<8>() else {
            return None;
        };
        let window = u64::from_le_bytes(*window);
        let rest = u64::from_le_bytes(*rest);
        let counts = Guarded::from_u8((rest >> 48) as u8)?;
        let guard = Self {
            firms: (rest >> 56) as u8,
            lifetime: u64::from_le_bytes(*lifetime),
            warn_only: warn_only == 1,
            ..Self::new(counts, (rest >> 32) as u16, rest as u32, window)
        };
        guard.is_legal().then_some(guard)
    }

    pub(crate) fn is_legal(&self) -> bool {
        self.window != 0
            && self.lifetime != 0
            && (1..=GUARD_FIRMS_MAX).contains(&usize::from(self.firms))
            && (self.reason == 0 || self.counts == Guarded::Rejects)
    }

    fn is_expired(&self, now: Timestamp) -> bool {
        now.0.saturating_sub(self.since.0) >= self.lifetime
    }

    fn applies_to(&self, what: Guarded, reason: u16, now: Timestamp) -> bool {
        self.counts == what && (self.reason == 0 || self.reason == reason) && !self.is_expired(now)
    }

    fn is_exceeded(&self) -> bool {
        let most = u64::from(self.most);
        let firms = u64::from(self.firms);
        let counts = self.by_firm.iter().filter(|slot| slot.firm != 0);
        let shares = counts.map(|slot| u64::from(slot.count).min(most / firms + 1));
        shares.clone().count() as u64 >= firms && shares.sum::<u64>() > most
    }

    /// Counts an event. Returns true for the one event of a window that exceeds the guard.
    fn count(&mut self, firm: u32, now: Timestamp) -> bool {
        if now.0.saturating_sub(self.start.0) >= self.window {
            (self.start, self.by_firm) = (now, Default::default());
        }
        let was_exceeded = self.is_exceeded();
        // Slots fill in order. Each further firm shares a fixed slot, which can undercount but
        // never overcount.
        let mut slots = self.by_firm.iter();
        let at = slots.position(|slot| slot.firm == firm || slot.firm == 0);
        let slot = &mut self.by_firm[at.unwrap_or(firm as usize % GUARD_FIRMS_MAX)];
        if slot.firm == 0 {
            slot.firm = firm;
        }
        slot.count = slot.count.saturating_add(1);
        !was_exceeded && self.is_exceeded()
    }
}

/// The features whose guards the current record has exceeded, as bit sets by registry index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Exceeded {
    pub any: u32,
    /// One bit for each feature with an exceeded guard that is not warn-only.
    pub reverts: u32,
}

impl Exceeded {
    pub const NONE: Self = Self { any: 0, reverts: 0 };
}

/// The guards of one feature.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Guards([Option<Guard>; GUARDS_MAX]);

impl Guards {
    /// The guards in a record. `None` if one is not valid, or if there are too many.
    pub(crate) fn of(record: &Record<'_>) -> Option<Self> {
        let parts = record.parts();
        let parts = parts.filter(|part| part.tag == PartTag::FEATURE_GUARD);
        Self::read(parts.map(|part| part.value))
    }

    /// Reads the values of such parts. `None` if one is not valid, or if there are too many.
    pub fn read<'a>(parts: impl Iterator<Item = &'a [u8]>) -> Option<Self> {
        let mut guards = Self::default();
        for (count, part) in parts.enumerate() {
            *guards.0.get_mut(count)? = Some(Guard::read(part)?);
        }
        Some(guards)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Guard> + Clone {
        self.0.iter().flatten()
    }

    pub fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }

    /// The guards of an active feature that have not expired.
    pub fn in_force(&self, now: Timestamp) -> Self {
        let mut guards = Self::default();
        for guard in self.iter().filter(|guard| !guard.is_expired(now)) {
            guards.add(*guard);
        }
        guards
    }

    /// The same guards, taking effect now.
    pub(crate) fn armed(self, since: Timestamp) -> Self {
        Self(self.0.map(|guard| Some(Guard { since, ..guard? })))
    }

    /// Returns whether both have the same parameters, ignoring their counters.
    pub(crate) fn has_bounds_of(&self, other: &Self) -> bool {
        let others = other.iter().map(Guard::bytes);
        self.iter().map(Guard::bytes).eq(others)
    }

    /// Adds a guard from an image. Returns false if `GUARDS_MAX` is reached.
    pub(crate) fn add(&mut self, guard: Guard) -> bool {
        let free = self.0.iter_mut().find(|guard| guard.is_none());
        free.map(|free| *free = Some(guard)).is_some()
    }

    pub(crate) fn apply_to(&self, what: Guarded, reason: u16, now: Timestamp) -> bool {
        self.iter().any(|guard| guard.applies_to(what, reason, now))
    }

    /// Counts an event of a firm. Returns whether it exceeds any guard, and whether it exceeds one that reverts.
    pub(crate) fn count(&mut self, what: Guarded, reason: u16, firm: u32, now: Timestamp) -> (bool, bool) {
        let mut any = false;
        let mut reverts = false;
        for guard in self.0.iter_mut().flatten() {
            if guard.applies_to(what, reason, now) && guard.count(firm, now) {
                any = true;
                reverts = reverts || !guard.warn_only;
            }
        }
        (any, reverts)
    }
}
