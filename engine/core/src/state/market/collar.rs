//! The collars in an instrument's definition, and the auction that they may start. `band.rs` has where they lie now.

use crate::state::market::band::COLLAR_MAX;
use crate::state::market::day::DAY_MS;
use alloc::vec::Vec;
use lockstep_record::codes::collar_action;
use lockstep_record::{PartTag, Record};

/// Longest random part of a call phase, in ms.
pub(crate) const RANDOM_END_MS_MAX: u32 = 3_600_000;

const INDICATION_INTERVAL_MS_MIN: u32 = 10;

/// Collars and auction parameters in an instrument's definition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AuctionParameters {
    /// Width of the collar in 1/10,000 of its price; 0 = none.
    pub static_collar: u32,
    pub dynamic_collar: u32,
    /// Width of the collar in ticks; 0 = none.
    pub static_collar_ticks: u32,
    pub dynamic_collar_ticks: u32,
    /// `R` rejects the order, `V` starts a volatility auction, `P` reprices the order to the edge.
    pub collar_action: u8,
    /// Duration of the volatility auction that a collar causes.
    pub duration_ms: u32,
    pub random_end_ms: u32,
    /// Time between two indications; 0 = only one, at the beginning.
    pub indication_interval_ms: u32,
}

/// Accessor for a field of [`AuctionParameters`]. The variant is the width of its record part.
#[derive(Clone, Copy)]
enum Field {
    U8(fn(&mut AuctionParameters) -> &mut u8),
    U32(fn(&mut AuctionParameters) -> &mut u32),
}

/// The record part of each field, in the order in which a definition stores the parts.
#[rustfmt::skip]
const FIELDS: &[(PartTag, Field)] = &[
    (PartTag::STATIC_COLLAR, Field::U32(|parameters| &mut parameters.static_collar)),
    (PartTag::DYNAMIC_COLLAR, Field::U32(|parameters| &mut parameters.dynamic_collar)),
    (PartTag::AUCTION_DURATION, Field::U32(|parameters| &mut parameters.duration_ms)),
    (PartTag::AUCTION_RANDOM_END, Field::U32(|parameters| &mut parameters.random_end_ms)),
    (PartTag::INDICATION_INTERVAL, Field::U32(|parameters| &mut parameters.indication_interval_ms)),
    (PartTag::COLLAR_ACTION, Field::U8(|parameters| &mut parameters.collar_action)),
    (PartTag::STATIC_COLLAR_TICKS, Field::U32(|parameters| &mut parameters.static_collar_ticks)),
    (PartTag::DYNAMIC_COLLAR_TICKS, Field::U32(|parameters| &mut parameters.dynamic_collar_ticks)),
];

impl Field {
    fn of(tag: PartTag) -> Option<Self> {
        let row = FIELDS.iter().find(|(known, _)| *known == tag);
        row.map(|(_, field)| *field)
    }

    fn get(self, mut parameters: AuctionParameters) -> u64 {
        match self {
            Self::U8(field) => u64::from(*field(&mut parameters)),
            Self::U32(field) => u64::from(*field(&mut parameters)),
        }
    }

    fn encode(self, mut parameters: AuctionParameters) -> Vec<u8> {
        match self {
            Self::U8(field) => field(&mut parameters).to_le_bytes().to_vec(),
            Self::U32(field) => field(&mut parameters).to_le_bytes().to_vec(),
        }
    }
}

impl AuctionParameters {
    pub const NONE: Self = Self {
        static_collar: 0,
        dynamic_collar: 0,
        static_collar_ticks: 0,
        dynamic_collar_ticks: 0,
        collar_action: collar_action::REJECT,
        duration_ms: 0,
        random_end_ms: 0,
        indication_interval_ms: 0,
    };

    /// Reads the parameters from an instrument's definition. `None` if a part is malformed or out of
    /// range.
    pub(crate) fn of(record: &Record<'_>) -> Option<Self> {
        let mut parameters = Self::NONE;
        for (tag, field) in FIELDS {
            match (record.parts().find(*tag), field) {
                (None, _) => {}
                (Some(part), Field::U8(field)) => *field(&mut parameters) = part.u8()?,
                (Some(part), Field::U32(field)) => *field(&mut parameters) = part.u32()?,
            }
        }
        parameters.is_legal().then_some(parameters)
    }

    /// The record parts that store these parameters. A field with its default value has no part.
    pub fn parts(self) -> impl Iterator<Item = (PartTag, Vec<u8>)> {
        let fields = FIELDS.iter();
        let set = fields.filter(move |(_, field)| field.get(self) != field.get(Self::NONE));
        set.map(move |(tag, field)| (*tag, field.encode(self)))
    }

    /// The tags of all fields.
    pub fn tags() -> impl Iterator<Item = PartTag> {
        FIELDS.iter().map(|(tag, _)| *tag)
    }

    /// The value of the field that `tag` stores. `None` if there is no such field.
    pub fn get(self, tag: PartTag) -> Option<u64> {
        Some(Field::of(tag)?.get(self))
    }

    /// These parameters with a new value in the field that `tag` stores. `None` if there is no such field or the value
    /// overflows it.
    pub fn with(mut self, tag: PartTag, value: u64) -> Option<Self> {
        match Field::of(tag)? {
            Field::U8(field) => *field(&mut self) = value.try_into().ok()?,
            Field::U32(field) => *field(&mut self) = value.try_into().ok()?,
        }
        Some(self)
    }

    /// Returns whether a definition may have these values.
    pub fn is_legal(&self) -> bool {
        let interval = self.indication_interval_ms;
        self.static_collar <= COLLAR_MAX
            && self.dynamic_collar <= COLLAR_MAX
            && matches!(self.collar_action, collar_action::REJECT | collar_action::AUCTION | collar_action::REPRICE)
            && self.duration_ms <= DAY_MS
            && self.random_end_ms <= RANDOM_END_MS_MAX
            && interval <= RANDOM_END_MS_MAX
            && (interval == 0 || interval >= INDICATION_INTERVAL_MS_MIN)
    }

    /// Returns whether there is any collar.
    pub fn collars(&self) -> bool {
        self.has_static_collar() || self.has_dynamic_collar()
    }

    /// How far the static and the dynamic collar reach from these centres, in units of price. `None` for one that is
    /// not set or has no centre.
    #[inline(always)]
    pub(crate) fn collar_distances(&self, centres: [Option<i64>; 2], tick_size: u32) -> [Option<i64>; 2] {
        let distance = |centre: Option<i64>, fraction: u32, ticks: u32| {
            let relative = centre? * i64::from(fraction) / i64::from(COLLAR_MAX);
            let absolute = i64::from(ticks) * i64::from(tick_size);
            match (fraction, ticks) {
                (0, 0) => None,
                (_, 0) => Some(relative),
                (0, _) => Some(absolute),
                _ => Some(relative.min(absolute)),
            }
        };
        [
            distance(centres[0], self.static_collar, self.static_collar_ticks),
            distance(centres[1], self.dynamic_collar, self.dynamic_collar_ticks),
        ]
    }

    /// Returns whether a collar lies around the last trade, without the feature `corrections_0_4`.
    pub(crate) fn has_dynamic_collar(&self) -> bool {
        self.dynamic_collar != 0 || self.dynamic_collar_ticks != 0
    }

    /// Returns whether a collar lies around the reference price.
    pub fn has_static_collar(&self) -> bool {
        self.static_collar != 0 || self.static_collar_ticks != 0
    }

    /// Returns whether a collar is a fraction of its price. Such a collar needs positive prices.
    pub fn has_percent_collar(&self) -> bool {
        self.static_collar != 0 || self.dynamic_collar != 0
    }
}
