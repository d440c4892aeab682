//! Random commands: most are valid; some have one invalid field, are stale or are nonsense.
//!
//! Proptest draws each step as plain numbers so that it can shrink a failure. This module converts
//! them into commands and uses the oracle's state to target existing orders and numbers.

mod band;
mod brokers;
mod contracts;
pub(crate) mod drop_copy;
pub(crate) mod gateway;
mod instrument_limits;
mod prices;
mod protection;

use super::oracle::Oracle;
use super::*;
use lockstep_core::{Guard, Guarded};
use proptest::prelude::*;

/// The random numbers of one step.
#[derive(Clone, Copy, Debug)]
pub struct Step {
    pub kind: u16,
    pub session: u8,
    pub pick: u16,
    pub side: u8,
    pub quantity: u16,
    pub price: u8,
    pub variation: u16,
    pub variation_value: u32,
}

prop_compose! {
    pub fn step()(
        kind in 0..1048u16,
        session in 0..3u8,
        pick in any::<u16>(),
        side in 0..8u8,
        quantity in 0..60u16,
        price in 0..24u8,
        variation in 0..400u16,
        variation_value in any::<u32>(),
    ) -> Step {
        Step { kind, session, pick, side, quantity, price, variation, variation_value }
    }
}

const SIDES: [u8; 8] = *b"BBBBSSTE";

/// Selects the rarer order types in a stream: all of them, or one type at a high rate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mix {
    All,
    Stops,
    Auctions,
    Allocations,
    Pegs,
}

/// A value of [`Step::kind`] that is never drawn.
const LIMIT: u16 = u16::MAX;

impl Step {
    /// Turns every eighth step into a limit change. Guards count only the events that their change
    /// causes, so they seldom trip in the other streams.
    pub fn about_limits(self) -> Self {
        let kind = if self.kind % 8 == 3 { LIMIT } else { self.kind };
        Self { kind, ..self }
    }

    /// Turns about every sixtieth step into a day roll, and most steps that could end a connection, the day or many
    /// orders into new orders, so that a roll finds a deep book.
    pub fn about_rolls(self) -> Self {
        let is_roll = self.variation_value.is_multiple_of(61);
        let is_order = (935..1000).contains(&self.kind) && self.pick % 8 != 7;
        let variation = match self.variation {
            _ if is_roll => 77,
            399 | 383 => 398,
            other => other,
        };
        let kind = if is_order { self.kind - 900 } else { self.kind };
        Self { kind, variation, ..self }
    }

    /// Turns day rolls, and most steps that could remove orders or end an instrument, into new orders, so that the
    /// books fill up. Logins and changes of trading states and features stay.
    pub fn about_depth(self) -> Self {
        let kind = match self.kind {
            kind if self.variation_value.is_multiple_of(7) => kind,
            kind @ (720..=839 | 935..=950 | 975..=999) => kind - 720,
            kind => kind,
        };
        let variation = self.variation + u16::from(self.variation == 77);
        Self { kind, variation, ..self }
    }

    /// Sets a limit that many orders violate, usually with a guard, or reverts it.
    fn change_limit(&self, oracle: &Oracle) -> Command {
        let few = u64::from(self.price);
        let (name, value) = match self.quantity % 4 {
            0 => ("price_max", [3, 100_000 + few / 6 * 800][usize::from(few != 0)]),
            _ => ("quantity_max", 10 + few / 6 * 15),
        };
        let bits = |shift: u32, count: u32| (self.variation_value >> shift) % count;
        let counts = [Guarded::Rejects, Guarded::TradesThrough][usize::from(self.side < 2)];
        let most = if self.side < 2 { 0 } else { bits(0, 4) };
        let guard = Guard {
            firms: 1 + bits(4, 2) as u8,
            lifetime: [5, Guard::LIFETIME_DEFAULT][usize::from(bits(8, 4) != 0)],
            warn_only: bits(12, 4) == 0,
            ..Guard::new(counts, 0, most, [2, 4, 1 << 40][bits(16, 3) as usize])
        };
        let guarded = activate(name, value).option(PartTag::FEATURE_GUARD, guard.bytes());
        let last = revert(name).option(PartTag::FEATURE_LAST, [1]);
        let soon = (oracle.now() + 3).to_le_bytes();
        match self.pick % 16 {
            0 => last,
            1 => revert(name),
            2 => only_for(1, activate(name, value)),
            3 => only_for(1, last),
            4 => only_for(1, revert(name)),
            5 => activate(name, value).option(PartTag::FEATURE_NO_GUARDS, [1]),
            6 => guarded.option(PartTag::FEATURE_AT, soon),
            _ => guarded,
        }
    }

    /// Returns the command of this step for the oracle's current state.
    pub fn command(&self, oracle: &Oracle) -> Command {
        self.command_of(oracle, Mix::All)
    }

    pub fn command_of(&self, oracle: &Oracle, mix: Mix) -> Command {
        let session = u32::from(self.session) + 1;
        let user = USERS[usize::from(self.session)];
        let epoch = oracle.epoch(session);
        let live = oracle.live_numbers(session);
        let picked = (!live.is_empty()).then(|| live[usize::from(self.pick) % live.len()]);
        let target = picked.unwrap_or(UserRef { number: u32::from(self.pick) % 50, index: 0 });
        let command = match self.kind {
            LIMIT => self.change_limit(oracle),
            // Few commands are generated between days.
            _ if self.variation % 32 == 20 && !oracle.is_day_open() => open_day(oracle.date() + 1),
            _ if self.variation == 77 => self.roll(oracle),
            _ if mix == Mix::Auctions && self.kind % 9 == 8 => self.phase(oracle),
            1000..=1032 if matches!(mix, Mix::Stops | Mix::Allocations | Mix::Pegs) => {
                self.special(self.enter(session, epoch, oracle, mix), mix)
            }
            1040.. if mix == Mix::All => self.change_features(oracle),
            0..=549 | 1040.. => self.special(self.enter(session, epoch, oracle, mix), mix),
            550..=719 => self.special(self.replace(session, epoch, target, oracle), mix),
            720..=839 => {
                let total = if self.side < 4 { 0 } else { u32::from(self.quantity) };
                with_channel(command(session, epoch, cancel(target.number, total)), target.index)
            }
            840..=919 => {
                let side = SIDES[usize::from(self.side)];
                let body = modify(target.number, side, u32::from(self.quantity));
                with_channel(command(session, epoch, body), target.index)
            }
            920..=934 => {
                let query = match self.side {
                    0..=2 => command(session, epoch, AccountQuery { _reserved: 0 }),
                    _ => query_open_orders(session, epoch),
                };
                with_channel(query, self.channel())
            }
            935..=950 => self.numbered(session, epoch, oracle),
            951..=974 => login(session, &user, u64::from(self.price / 8)),
            975..=976 => command(session, epoch, Logout { connection: 0 }),
            977..=978 => {
                let reason = self.side;
                command(session, epoch, Disconnect { connection: 0, reason, _reserved: [0; 7] })
            }
            979..=986 => self.protect(oracle),
            987..=999 => self.operate(),
            _ => self.phase(oracle),
        };
        let replacement = (self.variation % 16 == 13).then(|| self.replace_ended(oracle));
        let command = replacement.flatten().unwrap_or_else(|| self.with_ids(command, oracle));
        self.varied(command)
    }

    fn channel(&self) -> u8 {
        [0, 0, 0, 0, 1, 7, 255, 0][usize::from(self.pick) % 8]
    }

    /// Usually the next number, sometimes one after a gap, sometimes an old one. In a venue that
    /// never closes, long jumps make the numbers wrap around and reach those of live orders.
    fn number(&self, oracle: &Oracle, session: u32, channel: u8) -> u32 {
        let last = oracle.last_number(session, channel);
        let is_ahead = |live: &UserRef| live.index == channel && oracle.is_new(session, channel, live.number);
        let next = last.wrapping_add(1);
        match self.variation % 40 {
            0 => last,
            1 => last.saturating_sub(2),
            2 => last.wrapping_add(1_000),
            23 | 30 if oracle.never_closes() => last.wrapping_add((1 << 31) - u32::from(self.side)),
            37 => oracle.live_numbers(session).into_iter().find(is_ahead).map_or(next, |live| live.number),
            _ => next,
        }
    }

    /// Bids are mostly below asks, so that a book builds up.
    fn price(&self, symbol: &[u8; 8]) -> i64 {
        let ticks = 1_000 + i64::from(self.price) + if self.side < 4 { 0 } else { 12 };
        if symbol == b"BBBB    " { ticks * 5 } else { ticks * 100 }
    }

    fn enter(&self, session: u32, epoch: u32, oracle: &Oracle, mix: Mix) -> Command {
        let channel = self.channel();
        let side = SIDES[usize::from(self.side)];
        let symbol = if self.pick.is_multiple_of(5) { *b"BBBB    " } else { *b"AAAA    " };
        let lot = if symbol == *b"BBBB    " { 10 } else { 1 };
        let quantity = (u32::from(self.quantity) + 1) * lot;
        let number = self.number(oracle, session, channel);
        let mut body = enter(number, side, quantity, self.price(&symbol));
        body.symbol = symbol;
        let mut minimum = None;
        match self.variation % 16 {
            0 => body.time_in_force = b'3',
            1 => {
                body.time_in_force = b'3';
                minimum = Some(quantity);
            }
            2 => {
                body.time_in_force = b'3';
                minimum = Some(quantity / 2 / lot * lot);
            }
            3 => body.price = 2_147_483_647,
            4 => body.display = b'A',
            13 => {
                // Often a value that the instrument's state accepts.
                let instrument = if symbol == *b"BBBB    " { 2 } else { 1 };
                body.cross_type = match oracle.id_at(instrument).and_then(|id| oracle.state(id)) {
                    Some(b'P' | b'O') => b"OOC"[usize::from(self.pick / 64 % 3)],
                    Some(b'V') => b"HHC"[usize::from(self.pick / 64 % 3)],
                    _ => b"CCCOH"[usize::from(self.pick / 64 % 5)],
                };
                if self.pick.is_multiple_of(3) {
                    body.price = 2_000_000_000;
                }
            }
            5 | 6 => body.display = b'N',
            7..=9 => body.time_in_force = b'6',
            14 => body.time_in_force = b'1',
            10..=12 if self.price.is_multiple_of(4) => body.time_in_force = b'1',
            _ => {}
        }
        let mut command = with_channel(command(session, epoch, body), channel);
        if let Some(minimum) = minimum {
            command = command.option(PartTag::MIN_QUANTITY, minimum.to_le_bytes());
        }
        if body.time_in_force == b'6' {
            let soon = oracle.now() + u64::from(self.pick) * 100_000;
            command = match self.pick % 3 {
                0 => command.option(PartTag::EXPIRE_TIME, u32::from(self.pick % 7).to_le_bytes()),
                _ => command.option(PartTag::EXPIRE_DATE_TIME, soon.to_le_bytes()),
            };
        }
        if (10..=12).contains(&(self.variation % 16)) {
            let floor = quantity / lot / 4 * lot;
            command = command.option(PartTag::MAX_FLOOR, floor.to_le_bytes());
            if self.variation_value.is_multiple_of(2) {
                let random = floor / lot / 2 * lot;
                command = command.option(PartTag::RANDOM_RESERVES, random.to_le_bytes());
            }
        }
        match self.pick % 32 {
            0 => command.option(PartTag::FIRM, "BEST"),
            1 => command.option(PartTag::GROUP_ID, 5u16.to_le_bytes()),
            2 => command.option(PartTag::CUSTOMER_TYPE, "R"),
            // Only this mix activates the feature that these require.
            13 if mix == Mix::All => command.option(PartTag::CUSTOMER_TYPE, [b"RP"[usize::from(self.side % 2)]]),
            14..=19 if oracle.has_feature("attribution") => {
                command.option(PartTag::ATTRIBUTED, [b"YYYYYNYX"[usize::from(self.side)]])
            }
            // The option is unknown without the feature.
            20 if self.side == 0 => command.option(PartTag::ATTRIBUTED, "Y"),
            3 => command.option(PartTag::TRADE_NOW, "Y"),
            4 => command.option(PartTag::LOCATE_BROKER, "LOCA"),
            5 | 6 => command.option(PartTag::POST_ONLY, "P"),
            7..=12 => {
                let mode = [b"NOBDN"[usize::from(self.pick / 32 % 5)]];
                command.option(PartTag::SELF_TRADE_PREVENTION, mode)
            }
            _ => command,
        }
    }

    /// Converts some orders and replacements into a rarer type.
    fn special(&self, command: Command, mix: Mix) -> Command {
        let draw = self.variation_value >> 16;
        match (mix, draw % 16) {
            (Mix::All | Mix::Auctions, 0..=1) | (Mix::Stops, 0..=5) => self.stop(command, draw / 16),
            (Mix::All, 3..=4) | (Mix::Pegs, 0..=7) => self.peg(command, draw / 16),
            (Mix::All, 2) | (Mix::Allocations, 0..=11) => at_few_prices(command, draw / 16),
            _ => command,
        }
    }

    /// Usually makes the other fields valid (hidden, day or GTC); one time in eight it leaves them
    /// unchanged.
    fn peg(&self, mut command: Command, draw: u32) -> Command {
        let tick = match &mut command.request {
            Request::EnterOrder(body) => {
                if !draw.is_multiple_of(8) {
                    (body.display, body.time_in_force) = (b'N', b"0001"[usize::from(self.quantity % 4)]);
                    command.parts.retain(|part| ![3, 5, 12, 15, 204].contains(&part.0));
                }
                if body.symbol == *b"BBBB    " { 5 } else { 100 }
            }
            Request::ReplaceOrder(body) => {
                body.display = b'N';
                if (draw / 8).is_multiple_of(2) {
                    return command;
                }
                100
            }
            _ => return command,
        };
        let offset = ((draw / 16 % 8) as i32 - 4).min(1) * tick;
        let kind = b"RRPPMMmQ"[(draw / 128 % 8) as usize];
        command.option(PartTag::PRICE_TYPE, [kind]).option(PartTag::PEG_OFFSET, offset.to_le_bytes())
    }

    /// Trigger prices are near trade prices. One in four is a trailing stop.
    fn stop(&self, command: Command, draw: u32) -> Command {
        let (symbol, replaces) = match &command.request {
            Request::EnterOrder(body) => (body.symbol, false),
            _ => (*b"AAAA    ", true),
        };
        let tick = if symbol == *b"BBBB    " { 5 } else { 100 };
        let price = u64::from(1_000 + draw / 16 % 40) * tick;
        let offset = (draw / 16 % 6) as i32 * tick as i32;
        let price = |command: Command| command.option(PartTag::STOP_PRICE, price.to_le_bytes());
        let trail = |command: Command| {
            command.option(PartTag::STOP_KIND, "T").option(PartTag::TRAIL_OFFSET, offset.to_le_bytes())
        };
        match draw % 16 {
            0..=2 => trail(command),
            3 => price(trail(command)),
            4 => price(command.option(PartTag::STOP_KIND, "S")),
            5 if replaces => command.option(PartTag::STOP_KIND, "N"),
            6 => price(command.option(PartTag::STOP_KIND, [draw as u8])),
            _ => price(command),
        }
    }

    fn replace(&self, session: u32, epoch: u32, target: UserRef, oracle: &Oracle) -> Command {
        let number = self.number(oracle, session, target.index);
        let symbol = if self.pick.is_multiple_of(5) { *b"BBBB    " } else { *b"AAAA    " };
        let total = if self.side < 2 { 10 * u32::from(self.quantity) } else { 40 };
        let mut body = replace(target.number, number, total, self.price(&symbol));
        match self.variation % 16 {
            0 => body.time_in_force = b'3',
            1 => body.price = 2_147_483_647,
            2..=4 => body.time_in_force = b'6',
            5 => body.display = b'N',
            6 | 7 => body.time_in_force = b'1',
            _ => {}
        }
        let command = with_channel(command(session, epoch, body), target.index);
        match self.pick % 16 {
            0 => command.option(PartTag::SIDE, [SIDES[usize::from(self.side)]]),
            1 => command.option(PartTag::GROUP_ID, 6u16.to_le_bytes()),
            2 => command.option(PartTag::CUSTOMER_TYPE, "N"),
            3 => command.option(PartTag::MIN_QUANTITY, 5u32.to_le_bytes()),
            4 => command.option(PartTag::POST_ONLY, if self.side.is_multiple_of(2) { "P" } else { "N" }),
            5 => command.option(PartTag::SELF_TRADE_PREVENTION, [b"NOBD"[usize::from(self.side % 4)]]),
            6 if oracle.has_feature("attribution") => {
                command.option(PartTag::ATTRIBUTED, [b"YN"[usize::from(self.side % 2)]])
            }
            _ => command,
        }
    }

    fn numbered(&self, session: u32, epoch: u32, oracle: &Oracle) -> Command {
        let channel = self.channel();
        let user_ref_num = self.number(oracle, session, channel);
        let firm = [*b"    ", *b"BEST", *b"ACME", *b"    "][usize::from(self.price % 4)];
        let symbol = [*b"        ", *b"AAAA    ", *b"BBBB    ", *b"ZZZZ    "];
        let symbol = symbol[usize::from(self.quantity % 7 / 2)];
        let request: Request = match self.side % 4 {
            0 | 1 => MassCancel { user_ref_num, firm, symbol }.into(),
            2 => DisableEntry { user_ref_num, firm }.into(),
            _ => EnableEntry { user_ref_num, firm }.into(),
        };
        let command = with_channel(command(session, epoch, request), channel);
        match self.pick % 8 {
            0 => command.option(PartTag::SIDE, [SIDES[usize::from(self.pick / 8 % 8)]]),
            1 => command.option(PartTag::GROUP_ID, (self.pick / 8 % 3 * 5).to_le_bytes()),
            2 => command.option(PartTag::SIDE, [self.side]),
            _ => command,
        }
    }

    /// Activates a feature with a value that has an effect in a small venue, or reverts it.
    fn change_features(&self, oracle: &Oracle) -> Command {
        let few = u64::from(self.price);
        // It can be activated only now.
        let repriced = if oracle.has_feature("post_only_reprice") {
            ("reprice_ticks_max", 1 + few)
        } else {
            ("post_only_reprice", 1)
        };
        let (name, value) = [
            ("quantity_max", 10 + few * 10),
            ("price_max", 100_000 + few * 100),
            ("displays_max", 1 + few),
            // Activating it again would change nothing.
            [("post_only_reprice", 1), repriced][usize::from(!self.pick.is_multiple_of(4))],
            repriced,
            repriced,
            ("live_allocation", 1),
            ("reduced_percent_min", 20 + few * 3),
            ("reduced_percent_min", 20 + few * 3),
            ("professional_customers", 1),
            ("professional_customers", 1),
            ("looks_max", 1 + few % 6),
            ("looks_max", 1 + few % 6),
            ("attribution", 1),
            ("attribution", 1),
        ][usize::from(self.quantity % 15)];
        let of_level =
            if oracle.has_feature("attribution") { !self.pick.is_multiple_of(4) } else { self.pick % 8 == 5 };
        let is_work_limit = self.pick % 16 == 13 && !oracle.has_feature("attribution");
        let (name, value) = if is_work_limit { ("work_max", 1 + few % 4) } else { (name, value) };
        if of_level && !is_work_limit {
            return set_protocol_level(u32::from(self.session) + 1, self.side.min(2));
        }
        if self.pick % 64 == 7 {
            return finalise(name);
        }
        let command = match self.pick % 4 {
            0 if self.variation.is_multiple_of(2) => revert(name).option(PartTag::FEATURE_LAST, [1]),
            0 => revert(name),
            _ => activate(name, value),
        };
        let soon = oracle.now() + u64::from(self.variation) * 1_000;
        match self.pick / 4 % 8 {
            0 => command.option(PartTag::FEATURE_AT, 0u64.to_le_bytes()),
            1 | 2 => command.option(PartTag::FEATURE_AT, soon.to_le_bytes()),
            3..=5 => {
                let reason = [0, 0x0F, 0x13][usize::from(self.side % 3)];
                let most = self.side.into();
                let window = 1 + few * 50;
                let guard = match self.side {
                    0 | 3 | 6 => Guard::new(Guarded::TradesThrough, 0, most / 3, window),
                    _ => Guard::new(Guarded::Rejects, reason, most, window),
                };
                let guard = Guard { firms: 1, ..guard };
                command.option(PartTag::FEATURE_GUARD, guard.bytes())
            }
            6 => only_for(1 + u32::from(self.side % 3), command),
            _ => command,
        }
    }

    /// A day roll. Some repeat the date, and some restart the times of day, so that schedules run again.
    fn roll(&self, oracle: &Oracle) -> Command {
        let date = oracle.date() + u32::from(self.price != 0);
        let midnight = oracle.now() * u64::from(self.side % 2);
        let seed = u64::from(self.variation_value).to_le_bytes();
        let roll = roll_day_at(date, midnight).option(PartTag::RANDOM_SEED, seed);
        match self.quantity % 4 {
            0 => roll.option(PartTag::AFTER_OUTAGE, [1]),
            _ => roll,
        }
    }

    fn operate(&self) -> Command {
        let instrument = u32::from(self.side % 4);
        match self.pick % 48 {
            0..=2 => set_state(instrument, b"TTTTTTHC"[usize::from(self.side)]),
            3 => close_day(),
            4 => close_day().option(PartTag::AFTER_OUTAGE, [1]),
            5..=28 => {
                let date = 20_250_101 + u32::from(self.quantity) * 7 + u32::from(self.price);
                let seed = u64::from(self.variation_value).to_le_bytes();
                let open = open_day(date).option(PartTag::RANDOM_SEED, seed);
                match self.side % 4 {
                    0 => open.option(PartTag::AFTER_OUTAGE, [1]),
                    _ => open,
                }
            }
            29 => {
                define_session(u32::from(self.side % 5), u32::from(self.price % 4), &USERS[usize::from(self.session)])
                    .option(PartTag::PERMITTED_FIRM, u32::from(self.price % 3).to_le_bytes())
            }
            30 => operator(DefineSession {
                session: u32::from(self.session) + 1,
                firm: 1,
                user: USERS[usize::from(self.session)],
                cancel_on_disconnect: self.side % 2,
                order_entry: u8::from(!self.price.is_multiple_of(8)),
                _reserved: [0; 8],
            }),
            31..=33 => {
                let tick_size = 50 << (self.price % 3);
                allocated(define_instrument(instrument, b"AAAA    ", tick_size, 1), self.quantity)
            }
            34..=36 => {
                allocated(define_instrument(instrument, b"BBBB    ", 5, u32::from(self.price % 3) * 10), self.quantity)
            }
            37..=39 => define_firm(u32::from(self.side), [b"ACME", b"BEST", b"CORP"][usize::from(self.session)]),
            40..=42 => bounds(28 + u32::from(self.price == 0), 40),
            _ => define_instrument(3, b"CCCC    ", 1, 1),
        }
    }

    /// A command that changes trading states: a state, a schedule, or a definition with collars and auctions.
    fn phase(&self, oracle: &Oracle) -> Command {
        let instrument = u32::from(self.side % 3);
        let now_ms = (oracle.now() / 1_000_000) as u32;
        let random_end_ms = u32::from(self.quantity % 3) * 2;
        match self.pick % 16 {
            0..=5 => set_state(instrument, b"TTTTPPOHVLTC"[usize::from(self.pick / 16 % 12)]),
            6..=8 => {
                let state = b"OVLVLT"[usize::from(self.pick / 16 % 6)];
                start_auction(instrument, state, u32::from(self.quantity % 9), random_end_ms)
            }
            9..=10 => {
                let mut time = now_ms.saturating_sub(u32::from(self.price % 8));
                let mut times = [0; 5];
                for (at, slot) in times.iter_mut().enumerate() {
                    time += u32::from(self.pick >> (at * 2 + 4) & 3) * 3 + 1;
                    if self.variation_value >> at & 3 != 0 {
                        *slot = time;
                    }
                }
                set_schedule(instrument, times, random_end_ms)
            }
            11..=12 => {
                let price = 100_000 + i64::from(self.price) * 100;
                let price = if instrument == 2 { price / 20 } else { price };
                set_reference(instrument, [Price::NONE.0, price, price, price][usize::from(self.pick / 16 % 4)])
            }
            13 if self.variation.is_multiple_of(8) && oracle.is_in_auction() => close_day(),
            13 => self.day_times(oracle),
            _ => self.define_auctions(instrument),
        }
    }

    /// The previous day's times with small calendar changes: some move by milliseconds, some to the
    /// evening before.
    fn day_times(&self, oracle: &Oracle) -> Command {
        let later = u64::from(self.price % 8) * 1_000_000;
        let now_ms = (oracle.now() / 1_000_000) as u32;
        operator(SetDayTimes {
            times_from: later,
            evening_times_from: later / 2,
            date: oracle.date() + u32::from(self.quantity % 8 == 7),
            evening_ms: match self.pick / 16 % 4 {
                0 => now_ms + u32::from(self.price % 16),
                1 => 86_400_000,
                _ => u32::MAX,
            },
            early_ms: u32::from(self.side % 4) * 3,
            _reserved: 0,
        })
    }

    fn define_auctions(&self, instrument: u32) -> Command {
        let command = match instrument {
            1 => define_instrument(1, b"AAAA    ", 100, 1),
            _ => define_instrument(2, b"BBBB    ", 5, 10),
        };
        let mut parts = vec![
            (PartTag::STATIC_COLLAR, u32::from(self.price % 4) * 40),
            (PartTag::DYNAMIC_COLLAR, u32::from(self.price / 4 % 4) * 30),
            (PartTag::AUCTION_DURATION, u32::from(self.quantity % 9)),
            (PartTag::AUCTION_RANDOM_END, u32::from(self.quantity / 9)),
            (PartTag::INDICATION_INTERVAL, u32::from(self.pick / 16 % 4) * 10),
        ];
        if self.variation_value.is_multiple_of(16) {
            parts[0].1 = self.variation_value;
        }
        let command = parts.into_iter().fold(command, |command, (tag, value)| command.option(tag, value.to_le_bytes()));
        match self.variation_value % 8 {
            0 => command,
            1 => command.option(PartTag::COLLAR_ACTION, "X"),
            2..=4 => command.option(PartTag::COLLAR_ACTION, "V"),
            _ => command.option(PartTag::COLLAR_ACTION, "R"),
        }
    }

    /// Sometimes gives one field or option a random value.
    fn varied(&self, mut command: Command) -> Command {
        let value = self.variation_value;
        let letter = value as u8;
        let policy = if value.is_multiple_of(2) { Policy::Reject } else { Policy::Ignore };
        match (self.variation, &mut command.request) {
            (0..=3, _) => command.epoch = command.epoch.wrapping_add(value % 3).wrapping_sub(1),
            (4..=9, _) => {
                let tag = [1, 2, 5, 6, 7, 8, 9, 12, 13, 14, 15, 17, 18, 25, 27, 28, 30, 199, 203, 210];
                let tag = tag[value as usize % tag.len()];
                let width = [1, 2, 4, 4, 8][value as usize / 32 % 5];
                let value = u64::from(value / 256 % 3).to_le_bytes()[..width].to_vec();
                command.parts.push((tag, policy, value));
            }
            (20, Request::EnterOrder(body)) => body.side = letter,
            (21, Request::EnterOrder(body)) => body.time_in_force = letter,
            (22, Request::EnterOrder(body)) => body.display = letter,
            (23, Request::EnterOrder(body)) => body.capacity = letter,
            (24, Request::EnterOrder(body)) => body.intermarket_sweep = letter,
            (25, Request::EnterOrder(body)) => body.cross_type = letter,
            (26, Request::EnterOrder(body)) => body.quantity = value,
            (27, Request::EnterOrder(body)) => body.price = i64::from(value),
            (28, Request::EnterOrder(body)) => body.price = i64::from(value) << 31,
            (29, Request::EnterOrder(body)) => body.symbol[0] = letter,
            (30, Request::EnterOrder(body)) => body.price = 0,
            (31, Request::ReplaceOrder(body)) => body.price = i64::from(value),
            (32, Request::ReplaceOrder(body)) => body.quantity = value,
            (33, Request::ReplaceOrder(body)) => body.time_in_force = letter,
            (34, Request::ReplaceOrder(body)) => body.display = letter,
            (35, Request::ReplaceOrder(body)) => body.intermarket_sweep = letter,
            (36, Request::ModifyOrder(body)) => body.side = letter,
            (37, Request::Login(body)) => body.requested_session[9] = letter,
            (38, Request::Login(body)) => body.user[0] = letter,
            (39, Request::Login(body)) => body.requested_number = u64::from(value),
            _ => {}
        }
        command
    }
}

fn with_channel(command: Command, channel: u8) -> Command {
    if channel == 0 { command } else { command.option(PartTag::USER_REF_IDX, [channel]) }
}

/// An instrument definition with an allocation rule.
pub fn allocated(definition: Command, draw: u16) -> Command {
    let with = |letter: &str| definition.clone().option(PartTag::ALLOCATION, letter);
    let minimum = |value: u32| (PartTag::ALLOCATION_MINIMUM, value.to_le_bytes());
    let percent = |value: u32| (PartTag::TOP_SHARE, value.to_le_bytes());
    let (command, (tag, value)) = match draw % 8 {
        0 => (with("P"), minimum(0)),
        1 => (with("P"), minimum(3)),
        2 => (with("P"), minimum(20)),
        3 => (with("T"), percent(30)),
        4 => (with("T"), percent(55)),
        5 => (with("T"), percent(u32::from(draw))),
        6 => (with("F"), minimum(u32::from(draw / 16))),
        _ => return definition,
    };
    command.option(tag, value)
}

/// Orders at few prices, so that a small order trades with several larger ones.
fn at_few_prices(mut command: Command, draw: u32) -> Command {
    if let Request::EnterOrder(body) = &mut command.request
        && body.price < 2_000_000_000
    {
        let tick = if body.symbol == *b"BBBB    " { 5 } else { 100 };
        let away = i64::from(draw % 2) * if body.side == b'B' { 0 } else { 2 };
        body.price = (1_010 + i64::from(draw / 2 % 2) + away) * tick;
    }
    command
}
