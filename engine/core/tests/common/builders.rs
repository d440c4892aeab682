//! Constructors for common commands, and the small venue that most tests use.

use super::*;

pub fn bounds(open_orders_max: u32, price_levels_max: u32) -> Command {
    operator(SetBounds {
        open_orders_max,
        instruments_max: 8,
        sessions_max: 8,
        firms_max: 8,
        price_levels_max,
        _reserved: [0; 12],
    })
}

pub fn define_firm(firm: u32, code: &[u8; 4]) -> Command {
    operator(DefineFirm { firm, code: *code })
}

pub fn define_session(session: u32, firm: u32, user: &[u8; 6]) -> Command {
    operator(DefineSession { session, firm, user: *user, cancel_on_disconnect: 0, order_entry: 1, _reserved: [0; 8] })
}

/// Defines a session of the small venue as a broker of firm 1.
pub fn define_broker(session: u32) -> Command {
    define_session(session, 1, &USERS[session as usize - 1]).option(PartTag::BROKER, [1])
}

pub fn define_instrument(instrument: u32, symbol: &[u8; 8], tick_size: u32, lot_size: u32) -> Command {
    operator(DefineInstrument { symbol: *symbol, instrument, tick_size, lot_size, _reserved: [0; 12] })
}

/// Defines an instrument with a tick size of 100 that expires at a time in ns.
pub fn define_contract(instrument: u32, symbol: &[u8; 8], expires_at: u64) -> Command {
    define_instrument(instrument, symbol, 100, 1).option(PartTag::EXPIRES_AT, expires_at.to_le_bytes())
}

pub fn break_trade(match_number: u64) -> Command {
    operator(BreakTrade { match_number, reason: b'E', _reserved: [0; 7] })
}

pub fn settle_instrument(instrument: u32, price: i64) -> Command {
    operator(SettleInstrument { price, instrument, _reserved: 0 })
}

pub fn set_state(instrument: u32, state: u8) -> Command {
    operator(SetInstrumentState { instrument, state, _reserved: [0; 3] })
}

pub fn set_entry_state(scope: u8, id: u32, state: u8) -> Command {
    operator(SetEntryState { id, scope, state, _reserved: [0; 2] })
}

pub fn operator_disconnect(session: u32) -> Command {
    operator(OperatorDisconnect { session, _reserved: [0; 4] })
}

pub fn start_auction(instrument: u32, state: u8, duration_ms: u32, random_end_ms: u32) -> Command {
    operator(StartAuction { instrument, duration_ms, random_end_ms, state, next_state: b'T', _reserved: [0; 2] })
}

/// Times in ms for pre-open, opening auction, trading, closing auction and closed; 0 = never.
pub fn set_schedule(instrument: u32, times_ms: [u32; 5], random_end_ms: u32) -> Command {
    let time = |at: usize| match times_ms[at] {
        0 => u32::MAX,
        time => time,
    };
    operator(SetSchedule {
        instrument,
        pre_open_ms: time(0),
        opening_auction_ms: time(1),
        trading_ms: time(2),
        closing_auction_ms: time(3),
        closed_ms: time(4),
        random_end_ms,
        _reserved: 0,
    })
}

pub fn set_reference(instrument: u32, price: i64) -> Command {
    operator(SetReferencePrice { price, instrument, _reserved: 0 })
}

/// `self_trade_mode` is a letter, or 0.
pub fn set_firm_defaults(open_orders_max: u32, self_trade_mode: u8) -> Command {
    operator(SetFirmDefaults { open_orders_max, self_trade_mode, _reserved: [0; 3] })
}

pub fn risk_bounds(positions_max: u32, trades_max: u32, protections_max: u32) -> Command {
    operator(SetRiskBounds { positions_max, trades_max, protections_max, _reserved: [0; 4] })
}

/// The record that activates a feature with a value.
pub fn activate(name: &str, value: u64) -> Command {
    let feature = Feature::of_name(name).unwrap();
    let mut command = operator(feature.activation(value));
    for (tag, text) in feature.activation_parts() {
        command.parts.push((tag.0, Policy::Halt, text.to_vec()));
    }
    command
}

/// Converts a venue-wide activation or revert into one for an instrument.
pub fn only_for(instrument: u32, mut command: Command) -> Command {
    match &mut command.request {
        Request::ActivateFeature(body) => body.instrument = instrument,
        Request::RevertFeature(body) => body.instrument = instrument,
        Request::FinaliseFeature(body) => body.instrument = instrument,
        other => panic!("{other:?}"),
    }
    command
}

pub fn finalise(name: &str) -> Command {
    operator(FinaliseFeature { feature: Feature::of_name(name).unwrap().number, instrument: 0 })
}

pub fn revert(name: &str) -> Command {
    operator(RevertFeature { feature: Feature::of_name(name).unwrap().number, instrument: 0 })
}

pub fn define_rule(rule: u32, source: impl AsRef<[u8]>) -> Command {
    let begins = |text: &str| source.as_ref().starts_with(text.as_bytes());
    let language = if begins("rule ") { 3 } else { 1 + u16::from(begins("version 2")) };
    operator(DefineRule { rule, language, _reserved: [0; 2] }).option(PartTag::RULE_SOURCE, source)
}

/// Sets fields of the rule that the feature `name` has in force. One of the firm and the instrument is 0.
pub fn set_rule_fields(name: &str, rule: u32, [firm, instrument]: [u32; 2], values: &str) -> Command {
    let feature = Feature::of_name(name).unwrap().number;
    operator(SetRuleFields { feature, rule, firm, instrument }).option(PartTag::RULE_FIELDS, values)
}

/// The source of `engine/rule/examples/NAME.rule`.
pub fn example_rule(name: &str) -> String {
    std::fs::read_to_string(format!("{}/../../../rule/examples/{name}.rule", env!("CARGO_MANIFEST_DIR"))).expect(name)
}

pub fn set_protocol_level(session: u32, level: u8) -> Command {
    operator(SetProtocolLevel { session, level, _reserved: [0; 3] })
}

/// The state without its log position and digest.
pub fn content(machine: &StateMachine) -> SavedImage {
    let mut image = SavedImage::of(machine);
    image.0.retain(|(section, _)| *section != Section::Position);
    image
}

/// A calendar in UTC, without holidays. `after_outage` is `H` or `T`.
pub fn set_calendar(after_outage: u8) -> Command {
    let calendar = operator(SetCalendar {
        open_at_ms: 0,
        close_at_ms: u32::MAX,
        opening: b'A',
        after_outage,
        closed_weekdays: 0,
        _reserved: [0; 5],
    });
    calendar.option(PartTag::TIME_ZONE, "UTC")
}

/// A calendar whose days roll instead of closing.
pub fn continuous_calendar() -> Command {
    let mut calendar = set_calendar(b'H');
    if let Request::SetCalendar(body) = &mut calendar.request {
        body.close_at_ms = SetCalendar::NEVER_CLOSES;
    }
    calendar
}

/// An Account Query that asks for the open orders.
pub fn query_open_orders(session: u32, epoch: u32) -> Command {
    command(session, epoch, AccountQuery { _reserved: 0 }).option(PartTag::OPEN_ORDERS, "Y")
}

pub fn open_day(date: u32) -> Command {
    operator(DayOpen { midnight: 0, date, session_name: *b"     DAY01", _reserved: [0; 10] })
}

/// Rolls to `date`. Times of day and message timestamps count from `midnight`.
pub fn roll_day_at(date: u32, midnight: u64) -> Command {
    operator(DayRoll { midnight, times_from: midnight, evening_times_from: midnight, date, evening_ms: u32::MAX })
}

pub fn roll_day(date: u32) -> Command {
    roll_day_at(date, 0)
}

pub fn close_day() -> Command {
    operator(DayClose { _reserved: 0 })
}

pub fn login(session: u32, user: &[u8; 6], requested_number: u64) -> Command {
    login_from(session, user, requested_number, u64::from(session))
}

pub fn login_from(session: u32, user: &[u8; 6], requested_number: u64, connection: u64) -> Command {
    command(
        session,
        0,
        Login {
            connection,
            requested_number,
            peer_address: [0; 16],
            peer_port: 0,
            user: *user,
            requested_session: [b' '; 10],
            _reserved: [0; 14],
        },
    )
}

pub const USERS: [[u8; 6]; 3] = [*b"ALICE ", *b"BOB   ", *b"CAROL "];

/// Three logged-in sessions of two firms. AAAA has tick size 100 and lot size 1; BBBB has tick size
/// 5 and lot size 10. Session 1 may also enter orders for firm 2.
pub fn small_venue() -> Vec<Command> {
    let mut commands = vec![
        bounds(64, 32),
        define_firm(1, b"ACME"),
        define_firm(2, b"BEST"),
        define_session(1, 1, &USERS[0]).option(PartTag::PERMITTED_FIRM, 2u32.to_le_bytes()),
        define_session(2, 2, &USERS[1]),
        define_session(3, 2, &USERS[2]),
        define_instrument(1, b"AAAA    ", 100, 1),
        define_instrument(2, b"BBBB    ", 5, 10),
        open_day(20_250_101),
    ];
    commands.extend((1..).zip(&USERS).map(|(session, user)| login(session, user, 1)));
    commands
}

/// A day limit order on AAAA.
pub fn enter(user_ref_num: u32, side: u8, quantity: u32, price: i64) -> EnterOrder {
    EnterOrder {
        price,
        symbol: *b"AAAA    ",
        user_ref_num,
        quantity,
        side,
        time_in_force: b'0',
        display: b'Y',
        capacity: b'A',
        intermarket_sweep: b'N',
        cross_type: b'N',
        client_order_id: *b"CLIENT ORDER  ",
        _reserved: [0; 4],
    }
}

pub fn replace(original: u32, user_ref_num: u32, quantity: u32, price: i64) -> ReplaceOrder {
    ReplaceOrder {
        price,
        original_user_ref_num: original,
        user_ref_num,
        quantity,
        time_in_force: b'0',
        display: b'Y',
        intermarket_sweep: b'N',
        client_order_id: *b"REPLACED ORDER",
        _reserved: [0; 3],
    }
}

pub fn cancel(user_ref_num: u32, quantity: u32) -> CancelOrder {
    CancelOrder { user_ref_num, quantity }
}

pub fn modify(user_ref_num: u32, side: u8, quantity: u32) -> ModifyOrder {
    ModifyOrder { user_ref_num, quantity, side, _reserved: [0; 7] }
}

/// A small venue that is ready to trade.
pub fn venue() -> Driver {
    venue_of(Driver::default())
}

/// Sets up the small venue on the given new driver.
pub fn venue_of(mut driver: Driver) -> Driver {
    driver.send(&small_venue());
    driver
}
