//! Reads the options (extension parts) of a client's record into typed fields.
//!
//! An option that this version cannot parse makes the whole set *faulty*, and each command decides
//! how to handle that. Only an unknown option with the halt policy is an error, and a client cannot
//! send one.

use crate::state::features::values::Features;
use crate::state::orders::extension::Extension;
use crate::state::orders::order::{
    Detail, KEPT_ATTRIBUTED, KEPT_CUSTOMER_TYPE, KEPT_FIRM, KEPT_GROUP_ID, KEPT_POST_ONLY, KEPT_SELF_TRADE,
    KEPT_TRADE_NOW, PackedOptions,
};
use crate::state::price::Grid;
use lockstep_record::ouch::{BLANK, flag, post_only, price_type, stop_kind, tif};
use lockstep_record::{
    ClientOrderId, PART_HEADER_LENGTH, Part, PartTag, Parts, Policy, Quantity, Timestamp, write_part,
};

/// Maximum length of echoed options: every known option once, with part header and padding.
pub(crate) const ECHO_LENGTH_MAX: usize = Options::ECHO_LENGTH_MAX;

macro_rules! options {
    ($( $field:ident: $type:ty = $default:expr, $tag:ident, $read:ident, $exists:path; )*) => {
        // A tag that has no bit in `Options::present` does not compile.
        $( const _: () = assert!(matches!(PartTag::$tag.0, 0..32 | 196..228) && bit(PartTag::$tag) != 0); )*

        /// Values of the options; absent ones have their default.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub(crate) struct Options<'a> {
            /// Which options are present: one bit for each, see `bit(tag)`.
            pub(super) present: u64,
            /// True if an option is unknown and marked *reject*, has the wrong width, or is repeated.
            pub faulty: bool,
            $( pub $field: $type, )*
        }

        impl<'a> Options<'a> {
            pub const NONE: Self = Self { present: 0, faulty: false, $( $field: $default, )* };
            const ECHO_LENGTH_MAX: usize = 0 $( + echo_length_max::<$type>(PartTag::$tag) )*;

            fn set(&mut self, part: &Part<'a>) -> bool {
                match part.tag {
                    $( PartTag::$tag => match part.$read() {
                        Some(value) => { self.$field = value; true }
                        None => false,
                    }, )*
                    _ => false,
                }
            }

            #[inline]
            fn is_known(tag: PartTag, features: &Features) -> bool {
                match tag {
                    $( PartTag::$tag => $exists(features), )*
                    _ => false,
                }
            }

            /// Writes the options that are present as parts, without the channel, in the order of the tag table.
            /// Returns the length.
            pub fn write(&self, out: &mut [u8; ECHO_LENGTH_MAX]) -> usize {
                let mut length = 0;
                $( if PartTag::$tag != PartTag::USER_REF_IDX && self.has(PartTag::$tag) {
                    let value = &self.$field.to_part();
                    length += write_part(&mut out[length..], PartTag::$tag, Policy::Reject, value);
                } )*
                length
            }
        }
    };
}

// Each row has the field, its type and default, the tag, the method of `Part` that reads the value, and the function
// that says whether the option exists. A new option must depend on a feature, so that old logs replay unchanged.
options! {
    firm: [u8; 4] = [b' '; 4], FIRM, alpha, always;
    min_quantity: Quantity = Quantity::ZERO, MIN_QUANTITY, quantity, always;
    customer_type: u8 = BLANK, CUSTOMER_TYPE, u8, always;
    max_floor: Quantity = Quantity::ZERO, MAX_FLOOR, quantity, always;
    price_type: u8 = price_type::LIMIT, PRICE_TYPE, u8, always;
    peg_offset: i32 = 0, PEG_OFFSET, i32, always;
    discretion_price: i64 = 0, DISCRETION_PRICE, i64, always;
    discretion_price_type: u8 = price_type::LIMIT, DISCRETION_PRICE_TYPE, u8, always;
    discretion_peg_offset: i32 = 0, DISCRETION_PEG_OFFSET, i32, always;
    post_only: u8 = post_only::NO, POST_ONLY, u8, always;
    random_reserves: Quantity = Quantity::ZERO, RANDOM_RESERVES, quantity, always;
    route: [u8; 4] = [b' '; 4], ROUTE, alpha, always;
    expire_time: u32 = 0, EXPIRE_TIME, u32, always;
    trade_now: u8 = BLANK, TRADE_NOW, u8, always;
    handle_inst: u8 = BLANK, HANDLE_INST, u8, always;
    group_id: u16 = 0, GROUP_ID, u16, always;
    shares_located: u8 = flag::NO, SHARES_LOCATED, u8, always;
    locate_broker: [u8; 4] = [b' '; 4], LOCATE_BROKER, alpha, always;
    side: u8 = 0, SIDE, u8, always;
    user_ref_idx: u8 = 0, USER_REF_IDX, u8, always;
    stop_price: i64 = 0, STOP_PRICE, i64, always;
    stop_kind: u8 = 0, STOP_KIND, u8, always;
    trail_offset: i32 = 0, TRAIL_OFFSET, i32, always;
    self_trade_prevention: u8 = 0, SELF_TRADE_PREVENTION, u8, always;
    expire_date_time: u64 = 0, EXPIRE_DATE_TIME, u64, always;
    attributed: u8 = flag::NO, ATTRIBUTED, u8, with_attribution;
    cash_order_quantity: [u8; 16] = [0; 16], CASH_ORDER_QUANTITY, alpha, Features::has_funded_market_buys;
    keep_priority: u8 = flag::NO, KEEP_PRIORITY, u8, Features::has_client_options;
    scale: [u8; 2] = [0; 2], ORDER_SCALE, alpha, Features::has_client_options;
    long_client_order_id: &'a [u8] = &[], LONG_CLIENT_ORDER_ID, client_order_id, Features::has_client_options;
}

/// For the options of the first release, which need no feature.
fn always(_: &Features) -> bool {
    true
}

fn with_attribution(features: &Features) -> bool {
    features.attribution
}

/// The most bytes that an option takes in an echo. The channel is not echoed as a part.
const fn echo_length_max<T: ToPart>(tag: PartTag) -> usize {
    if tag.0 == PartTag::USER_REF_IDX.0 { 0 } else { PART_HEADER_LENGTH + T::LENGTH_MAX.next_multiple_of(8) }
}

trait ToPart {
    const LENGTH_MAX: usize = size_of::<Self::Bytes>();
    type Bytes: AsRef<[u8]>;
    fn to_part(&self) -> Self::Bytes;
}

macro_rules! to_part {
    ($( $type:ty => $length:literal; )*) => {$(
        impl ToPart for $type {
            type Bytes = [u8; $length];
            fn to_part(&self) -> [u8; $length] {
                self.to_le_bytes()
            }
        }
    )*};
}

to_part! { u8 => 1; u16 => 2; u32 => 4; i32 => 4; u64 => 8; i64 => 8; }

impl ToPart for Quantity {
    type Bytes = [u8; 4];
    fn to_part(&self) -> [u8; 4] {
        self.0.to_le_bytes()
    }
}

impl<const N: usize> ToPart for [u8; N] {
    type Bytes = [u8; N];
    fn to_part(&self) -> [u8; N] {
        *self
    }
}

impl<'a> ToPart for &'a [u8] {
    /// LongClOrdID is the only option without a fixed length.
    const LENGTH_MAX: usize = ClientOrderId::LENGTH_MAX;
    type Bytes = &'a [u8];
    fn to_part(&self) -> &'a [u8] {
        self
    }
}

/// Error: a part is unknown and has the halt policy, so the node must stop.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Halt(pub PartTag);

/// OUCH's own tags end at 28, the venue's are 196 to 227.
const fn bit(tag: PartTag) -> u64 {
    1 << (if tag.0 < 32 { tag.0 } else { tag.0 - PartTag::KEEP_PRIORITY.0 + 32 })
}

impl<'a> Options<'a> {
    /// Reads the options of a record that has any. An option of a feature that is not active is unknown.
    #[inline(never)]
    pub fn parse(parts: Parts<'a>, features: &Features) -> Result<Self, Halt> {
        let mut options = Self::NONE;
        for part in parts {
            if Self::is_known(part.tag, features) {
                let bit = bit(part.tag);
                // If an option is repeated, the first one counts, so that the channel is known.
                options.faulty |= options.present & bit != 0 || !options.set_once(&part, bit);
                continue;
            }
            match part.policy {
                Policy::Ignore => {}
                Policy::Reject => options.faulty = true,
                // `matching/risk/screening.rs` reads it.
                Policy::Halt if part.tag == PartTag::STALE => {}
                Policy::Halt => return Err(Halt(part.tag)),
            }
        }
        Ok(options)
    }

    fn set_once(&mut self, part: &Part<'a>, bit: u64) -> bool {
        let set = self.set(part);
        if set {
            self.present |= bit;
        }
        set
    }

    #[inline(always)]
    pub fn has(&self, tag: PartTag) -> bool {
        self.present & bit(tag) != 0
    }

    /// Returns whether any of these options is present.
    #[inline(always)]
    pub fn any(&self) -> bool {
        self.present & !bit(PartTag::USER_REF_IDX) != 0
    }

    pub fn put(&mut self, tag: PartTag) {
        self.present |= bit(tag);
    }

    /// Stores the options that a replacement inherits.
    #[inline(always)]
    pub fn keep(&self, detail: &mut Detail) {
        detail.kept = 0;
        if !self.any() {
            return;
        }
        for (tag, kept) in KEPT {
            if self.has(tag) {
                detail.kept |= kept;
            }
        }
        if self.attributed == flag::YES {
            detail.kept |= KEPT_ATTRIBUTED;
        }
        detail.group_id = self.group_id;
        let codes = [self.customer_type, self.trade_now, self.post_only, self.self_trade_prevention];
        let packed = PackedOptions::new(codes, self.expire_time);
        detail.options = packed.expect("admission rejects all other values");
    }

    /// Inherits the original order's options that this replacement omits. Firm and group are always
    /// the original's.
    #[inline]
    pub fn inherit(&mut self, original: &Detail, firm: [u8; 4], features: &Features) {
        // The pattern has no `..`, so that a new option does not compile until it is in one of these groups.
        let Self {
            // This function inherits these, so `keep` must store them.
            firm: _,
            group_id: _,
            customer_type: _,
            trade_now: _,
            post_only: _,
            self_trade_prevention: _,
            attributed: _,
            // The other steps of `StateMachine::inherit_options` inherit these.
            max_floor: _,
            random_reserves: _,
            expire_time: _,
            expire_date_time: _,
            stop_price: _,
            stop_kind: _,
            trail_offset: _,
            price_type: _,
            peg_offset: _,
            // The others are not inherited as options.
            min_quantity: _,
            discretion_price: _,
            discretion_price_type: _,
            discretion_peg_offset: _,
            route: _,
            handle_inst: _,
            shares_located: _,
            locate_broker: _,
            side: _,
            user_ref_idx: _,
            cash_order_quantity: _,
            keep_priority: _,
            scale: _,
            long_client_order_id: _,
            present: _,
            faulty: _,
        } = self;
        let attributed = features.attribution && original.kept & KEPT_ATTRIBUTED != 0;
        if attributed && !self.has(PartTag::ATTRIBUTED) {
            self.put(PartTag::ATTRIBUTED);
            self.attributed = flag::YES;
        }
        self.present &= !(bit(PartTag::FIRM) | bit(PartTag::GROUP_ID));
        self.firm = [b' '; 4];
        self.group_id = 0;
        if original.kept == 0 {
            return;
        }
        for (tag, kept) in KEPT {
            if original.kept & kept == 0 || self.has(tag) {
                continue;
            }
            self.put(tag);
            match tag {
                PartTag::FIRM => self.firm = firm,
                PartTag::GROUP_ID => self.group_id = original.group_id,
                PartTag::CUSTOMER_TYPE => self.customer_type = original.options.customer_type(),
                PartTag::TRADE_NOW => self.trade_now = original.options.trade_now(),
                PartTag::POST_ONLY => self.post_only = original.options.post_only(),
                _ => self.self_trade_prevention = original.options.self_trade(),
            }
        }
    }
}

impl Options<'_> {
    /// Returns whether two orders with these options behave alike. An omitted option equals its default.
    pub fn has_same_instructions(&self, other: &Self) -> bool {
        let instructions = |options: &Self| Options {
            present: 0,
            user_ref_idx: 0,
            side: 0,
            stop_kind: 0,
            keep_priority: flag::NO,
            scale: [0; 2],
            long_client_order_id: &[],
            ..*options
        };
        instructions(self) == instructions(other) && self.stop_kind() == other.stop_kind()
    }

    /// Inherits the original's display quantity if this replacement omits it.
    pub fn inherit_extension(&mut self, original: &Extension, time_in_force: u8, displayed: bool) {
        if !original.max_floor.is_zero() && !self.has(PartTag::MAX_FLOOR) && displayed && time_in_force != tif::IOC {
            self.put(PartTag::MAX_FLOOR);
            self.max_floor = original.max_floor;
            if !original.random.is_zero() && !self.has(PartTag::RANDOM_RESERVES) {
                self.put(PartTag::RANDOM_RESERVES);
                self.random_reserves = original.random;
            }
        }
    }

    /// Inherits the original's `deadline` (0 = none) if this replacement needs one and omits it. Returns it if so.
    #[inline]
    pub fn inherit_deadline(&mut self, original: &Detail, deadline: Timestamp, time_in_force: u8) -> Option<Timestamp> {
        let given = self.has(PartTag::EXPIRE_TIME) || self.has(PartTag::EXPIRE_DATE_TIME);
        if time_in_force != tif::GTD || given || deadline == Timestamp(0) {
            return None;
        }
        if original.outlives_day() {
            self.put(PartTag::EXPIRE_DATE_TIME);
            self.expire_date_time = deadline.0;
        } else {
            self.put(PartTag::EXPIRE_TIME);
            self.expire_time = original.options.expire_time();
        }
        Some(deadline)
    }
}

const KEPT: [(PartTag, u8); 6] = [
    (PartTag::FIRM, KEPT_FIRM),
    (PartTag::GROUP_ID, KEPT_GROUP_ID),
    (PartTag::CUSTOMER_TYPE, KEPT_CUSTOMER_TYPE),
    (PartTag::TRADE_NOW, KEPT_TRADE_NOW),
    (PartTag::POST_ONLY, KEPT_POST_ONLY),
    (PartTag::SELF_TRADE_PREVENTION, KEPT_SELF_TRADE),
];

/// The trigger type of a stop order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum StopKind {
    None,
    /// A trade at its StopPrice or beyond.
    Fixed,
    /// A trade at the trigger price or beyond; the trigger price follows the trades.
    Trailing,
}

impl Options<'_> {
    /// The stop type that the options request; `None` if the code is unknown.
    pub(crate) fn stop_kind(&self) -> Option<StopKind> {
        match self.stop_kind {
            _ if !self.has(PartTag::STOP_KIND) && self.stop_price == 0 => Some(StopKind::None),
            _ if !self.has(PartTag::STOP_KIND) => Some(StopKind::Fixed),
            stop_kind::NONE => Some(StopKind::None),
            stop_kind::FIXED => Some(StopKind::Fixed),
            stop_kind::TRAILING => Some(StopKind::Trailing),
            _ => None,
        }
    }

    /// The trigger price. Where zero is no valid price, StopPrice 0 is the option's default and means none.
    pub(crate) fn trigger_price(&self, grid: Grid) -> Option<i64> {
        let is_given = self.stop_price != 0 || (grid.is_signed() && self.has(PartTag::STOP_PRICE));
        is_given.then_some(self.stop_price)
    }

    pub(crate) fn has_stop_option(&self) -> bool {
        self.has(PartTag::STOP_KIND) || self.has(PartTag::STOP_PRICE) || self.has(PartTag::TRAIL_OFFSET)
    }
}
