//! Well-formed orders, cancels, replaces, logins and operator commands are always applied, whatever
//! their values. All invariants hold, and the streams are correct.

use super::*;
use lockstep_record::codes::{collar_action, scope};
use lockstep_record::command::DisconnectReason;
use lockstep_record::ouch::{capacity, cross, display, flag, post_only, side, tif};
use lockstep_wire::ouch::inbound;
use lockstep_wire::ouch::{Appendage, AppendageBuffer, OptionTag};

// The letters that a script picks for each field. A repeated letter is picked more often, and some are invalid on
// purpose. The corpus depends on their order.
const SIDES: &[u8] = b"BSBSBSTEQ";
const TIMES_IN_FORCE: &[u8] = b"0000011336";
const REPLACE_TIMES_IN_FORCE: &[u8] = b"00013";
const DISPLAYS: &[u8] = b"YYYYYANNN";
const CAPACITIES: &[u8] = b"PPPAROX";
const SWEEP_FLAGS: &[u8] = b"NNNNNNY";
const CROSS_TYPES: &[u8] = b"NNNNNNNNOCHZ";
const STOP_KINDS: &[u8] = b"SSTTTNX";
const PRICE_TYPES: &[u8] = b"RPMmRPQL";
const SELF_TRADE_MODES: &[u8] = b"\0NOBD?";
const ENTRY_SCOPES: &[u8] = b"SSFV";
const ENTRY_STATES: &[u8] = b"EEEDK";
const LIMIT_SCOPES: &[u8] = b"SF";
const MASS_CANCEL_SIDES: &[u8] = b"\0\0BSTX";
const BREAK_REASONS: &[u8] = b"ECSX?";
const TRADING_STATES: &[u8] = b"TTTHCPOVLX";
const CALL_STATES: &[u8] = b"OVLVLT";
const STATES_AFTER_CALL: &[u8] = b"TTCX";
const DIRECTIONS: &[u8] = b"DDWW?";
const KEEP_PRIORITY_FLAGS: &[u8] = b"YYN?";

/// The scales of the three instruments, and an invalid one.
const SCALES: &[[u8; 2]] = &[[4, 0], [4, 0xFF], [9, 0xF7], [0xFF, 0x80]];
const ID_LENGTHS: &[usize] = &[64, 36, 1, 0, 65];
/// From this value on, the first byte of a record chooses [`Clients::broker_record`].
const BROKER_CHOICE_MIN: u8 = 232;
const QUANTITIES: &[u32] = &[1, 10, 10, 20, 50, 100, 999_990, 0, 1_000_000, 2_147_483_640, u32::MAX];
const MARKET: i64 = 2_000_000_000;

fn price(script: &mut Script<'_>) -> i64 {
    match script.u8() {
        choice @ 0..=199 => 1_000_000 + i64::from(TICK) * i64::from(choice % 24),
        choice @ 200..=239 => i64::from(TICK) * (i64::from(choice % 24) - 12),
        240..=245 => MARKET,
        246..=250 => i64::from(script.u32()),
        251 => MARKET - i64::from(TICK),
        252 => i64::from(TICK),
        _ => script.u64().cast_signed(),
    }
}

/// Mostly a few ticks up or down.
fn offset(script: &mut Script<'_>) -> i32 {
    match script.u8() {
        choice @ 0..=239 => (i32::from(choice % 9) - 4) * TICK as i32,
        _ => script.u32().cast_signed(),
    }
}

fn options(script: &mut Script<'_>, quantity: u32) -> AppendageBuffer {
    let mut buffer = AppendageBuffer::new();
    for _ in 0..script.u8() / 48 {
        let choice = script.u8();
        let pushed = match if choice < 208 { choice % 13 } else { 13 + choice % 3 } {
            0 => buffer.push(OptionTag(3), script.pick(&[quantity, 1, 10])),
            1 => buffer.push(OptionTag(28), script.u8() % 3),
            2 => buffer.push_bytes(OptionTag(2), script.pick(&[b"ALFA", b"BRVO", b"NONE"])),
            3 => buffer.push(OptionTag(12), post_only::NO),
            4 => buffer.push(OptionTag(27), script.pick(SIDES)),
            // Stops: price, kind, offset.
            5 => buffer.push_bytes(OptionTag(200), &price(script).to_be_bytes()),
            6 => buffer.push(OptionTag(201), script.pick(STOP_KINDS)),
            7 => buffer.push_bytes(OptionTag(202), &offset(script).to_be_bytes()),
            // Pegs: kind, offset.
            8 => buffer.push(OptionTag(6), script.pick(PRICE_TYPES)),
            9 => buffer.push_bytes(OptionTag(7), &offset(script).to_be_bytes()),
            // Iceberg orders: display quantity and its random variation.
            10 => buffer.push(OptionTag(5), script.pick(&[1, 2, 10, 20, quantity])),
            11 => buffer.push(OptionTag(13), script.pick(&[1u32, 10, 5, 0])),
            13 => buffer.push(OptionTag::KEEP_PRIORITY, script.pick(KEEP_PRIORITY_FLAGS)),
            14 => buffer.push_bytes(OptionTag::SCALE, &script.pick(SCALES)),
            15 => buffer.push_bytes(OptionTag::LONG_CLIENT_ORDER_ID, &[script.u8(); 65][..script.pick(ID_LENGTHS)]),
            _ => {
                let tag = script.u8();
                let length = script.u8() % 9;
                buffer.push_bytes(OptionTag(tag), script.take(usize::from(length)))
            }
        };
        if pushed.is_err() {
            break;
        }
    }
    buffer
}

/// Mostly a small value, sometimes an extreme one.
fn amount(script: &mut Script<'_>) -> u64 {
    match script.u8() {
        choice @ 0..=199 => u64::from(choice % 50),
        200..=239 => u64::from(script.u32()),
        240..=247 => script.u64(),
        _ => u64::MAX,
    }
}

fn small(script: &mut Script<'_>) -> u32 {
    amount(script).try_into().unwrap_or(u32::MAX)
}

/// An operator's risk control command, with arbitrary values.
fn protection(session: u32, script: &mut Script<'_>) -> Vec<u8> {
    let operator = Source::default();
    let session = if script.u8() < 8 { small(script) } else { session };
    let firm = u32::from(script.u8() % 4);
    let instrument = u32::from(script.u8() % 5);
    let by_group = script.pick(&[0, 0, 1, 2]);
    let group_id = script.pick(&[0, 0, 1, 7]);
    let choice = script.u8();
    match choice % 11 {
        0 => {
            let scope = script.pick(ENTRY_SCOPES);
            let id = [session, firm, 0][usize::from(choice / 11 % 3)];
            let state = script.pick(ENTRY_STATES);
            let body = SetEntryState { id, scope, state, _reserved: [0; 2] };
            record(&body, operator)
        }
        1 => {
            let side = script.pick(MASS_CANCEL_SIDES);
            let body = OperatorMassCancel { session, firm, instrument, group_id, by_group, side };
            record(&body, operator)
        }
        2 => {
            let body = OperatorCancel {
                reference: amount(script) % 4,
                session,
                user_ref_num: small(script),
                user_ref_idx: script.u8() % 3,
                _reserved: [0; 7],
            };
            record(&body, operator)
        }
        3 => {
            let match_number = amount(script);
            let reason = script.pick(BREAK_REASONS);
            record(&BreakTrade { match_number, reason, _reserved: [0; 7] }, operator)
        }
        4 | 5 => limits(session, firm, script),
        6 => {
            let window = amount(script);
            let messages_max = small(script);
            record(&SetThrottle { window, session, messages_max }, operator)
        }
        7 => {
            let body = SetProtection {
                window: amount(script),
                quantity_max: amount(script),
                session,
                executions_max: small(script),
                group_id,
                by_group,
                _reserved: [0; 5],
            };
            record(&body, operator)
        }
        8 => {
            let body = ResetProtection { session, group_id, by_group, _reserved: 0 };
            record(&body, operator)
        }
        9 => {
            let position = amount(script).cast_signed().wrapping_neg();
            record(&SetPosition { position, firm, instrument }, operator)
        }
        _ if choice < 20 => {
            record(&SettleInstrument { price: amount(script).cast_signed(), instrument, _reserved: 0 }, operator)
        }
        _ if choice < 40 => record(&RetireInstrument { instrument, _reserved: [0; 4] }, operator),
        _ => record(&SetGrace { grace: amount(script) }, operator),
    }
}

struct Clients {
    /// The last order number of each session.
    refs: [u32; SESSIONS as usize + 1],
    date: u32,
}

impl Clients {
    /// Often the number of a live order, sometimes any number.
    fn known(&self, session: u32, script: &mut Script<'_>) -> u32 {
        self.refs[session as usize].wrapping_sub(u32::from(script.u8() % 12))
    }

    /// The session's next order number, or sometimes its last one again.
    fn next(&mut self, session: u32, script: &mut Script<'_>) -> u32 {
        let next = &mut self.refs[session as usize];
        let repeats = script.u8().is_multiple_of(8);
        if !repeats {
            *next = next.saturating_add(1);
        }
        *next
    }

    /// An OUCH request that parses. `kind` is the choice that [`Self::record`] has read from the script.
    fn message(&mut self, session: u32, kind: u8, script: &mut Script<'_>) -> Vec<u8> {
        let mut out = vec![0; 1024];
        let quantity = script.pick(QUANTITIES);
        let length = match kind {
            0..=5 => self.enter_order(session, quantity, script, &mut out),
            26 | 27 => {
                let order = inbound::EnterOrder {
                    user_ref_num: self.next(session, script),
                    side: side::BUY,
                    quantity,
                    symbol: FUNDED_SYMBOL,
                    price: Price::MARKET,
                    time_in_force: tif::IOC,
                    display: display::VISIBLE,
                    capacity: capacity::PRINCIPAL,
                    intermarket_sweep: flag::NO,
                    cross_type: cross::CONTINUOUS,
                    client_order_id: [b'm'; 14],
                };
                let mut options = options(script, quantity);
                if kind == 27 {
                    let unit = script.pick(&[1_000_000, 1_000_000_000_000, 1, 1 << 64]);
                    let budget = Amount(u128::from(amount(script)) * unit);
                    options.push(OptionTag::CASH_ORDER_QUANTITY, budget).expect("a few options fit");
                }
                order.encode(options.appendage(), &mut out)
            }
            6 | 7 => {
                let order = inbound::ReplaceOrder {
                    original_user_ref_num: self.known(session, script),
                    user_ref_num: self.next(session, script),
                    quantity,
                    price: Price(price(script)),
                    time_in_force: script.pick(REPLACE_TIMES_IN_FORCE),
                    display: display::VISIBLE,
                    intermarket_sweep: flag::NO,
                    client_order_id: [b'r'; 14],
                };
                order.encode(options(script, quantity).appendage(), &mut out)
            }
            8 | 9 => {
                let user_ref_num = self.known(session, script);
                let cancel = inbound::CancelOrder { user_ref_num, quantity: quantity / 2 };
                cancel.encode(options(script, 1).appendage(), &mut out)
            }
            10 => {
                let user_ref_num = self.known(session, script);
                let side = script.pick(SIDES);
                let modify = inbound::ModifyOrder { user_ref_num, quantity, side };
                modify.encode(Appendage::ABSENT, &mut out)
            }
            _ => {
                let length = usize::from(script.u8());
                let payload = script.take(length);
                return if Inbound::parse(payload).is_ok() {
                    payload.to_vec()
                } else {
                    vec![inbound::AccountQuery::TYPE]
                };
            }
        };
        out.truncate(length);
        out
    }

    /// Encodes an Enter Order message with arbitrary values. Returns its length.
    fn enter_order(&mut self, session: u32, quantity: u32, script: &mut Script<'_>, out: &mut [u8]) -> usize {
        let order = inbound::EnterOrder {
            user_ref_num: self.next(session, script),
            side: script.pick(SIDES),
            quantity,
            symbol: script.pick(&[SYMBOLS[0], FUNDED_SYMBOL, SYMBOLS[0], FUNDED_SYMBOL, SYMBOLS[1], *b"NONE    "]),
            price: Price(price(script)),
            time_in_force: script.pick(TIMES_IN_FORCE),
            display: script.pick(DISPLAYS),
            capacity: script.pick(CAPACITIES),
            intermarket_sweep: script.pick(SWEEP_FLAGS),
            cross_type: script.pick(CROSS_TYPES),
            client_order_id: [b'c'; 14],
        };
        order.encode(options(script, quantity).appendage(), out)
    }

    /// Makes a session a broker or an ordinary one, or returns a request for one of its customers.
    fn broker_record(&mut self, from: Source, script: &mut Script<'_>) -> Vec<u8> {
        let session = from.session.0;
        let choice = script.u8() % 8;
        let firm = script.pick(&[*b"ALFA", *b"BRVO", *b"ALFA", *b"BRVO", *b"NONE", *b"    "]);
        let customer = (PartTag::FIRM, &firm[..]);
        match choice {
            0 => session_definition(session, &[(PartTag::BROKER, &[1])]),
            1 => session_definition(session, &[]),
            2 => record(&MassCancel { user_ref_num: self.next(session, script), firm, symbol: [b' '; 8] }, from),
            3 => record_with(&AccountQuery { _reserved: 0 }, from, &[customer, (PartTag::OPEN_ORDERS, &[flag::YES])]),
            _ => {
                let message = self.message(session, 0, script);
                let mut out = vec![0; RECORD_LENGTH_MAX];
                let mut length = Inbound::parse(&message).expect("our own message").write_record(from, &mut out);
                length += write_part(&mut out[length..], PartTag::FIRM, Policy::Reject, &firm);
                out[..4].copy_from_slice(&(length as u32).to_le_bytes());
                out.truncate(length);
                out
            }
        }
    }

    /// Returns one record of a client or of the operator.
    fn record(&mut self, run: &Run, script: &mut Script<'_>) -> Vec<u8> {
        let choice = script.u8();
        let kind = choice % 29;
        let session = 1 + u32::from(script.u8()) % SESSIONS;
        let from = source(session, run.checker.epochs[session as usize]);
        if choice >= BROKER_CHOICE_MIN {
            return self.broker_record(from, script);
        }
        let connection = u64::from(session);
        match kind {
            12 => login(session),
            13 => gateway(session, script),
            14 => record(&Logout { connection }, from),
            15 => record(
                &Disconnect {
                    connection,
                    reason: script.pick(&[
                        DisconnectReason::PeerClosed,
                        DisconnectReason::LinkLost,
                        DisconnectReason::NodeStop,
                    ]) as u8,
                    _reserved: [0; 7],
                },
                from,
            ),
            16 => {
                let state = script.pick(TRADING_STATES);
                let instrument = u32::from(script.u8() % 4);
                let body = SetInstrumentState { instrument, state, _reserved: [0; 3] };
                record(&body, Source::default())
            }
            19 => auction_command(script),
            17 if script.u8().is_multiple_of(4) => {
                self.refs = [0; SESSIONS as usize + 1];
                record(&DayClose { _reserved: 0 }, Source::default())
            }
            18 if script.u8().is_multiple_of(2) => {
                self.date += 1;
                let body = DayRoll {
                    midnight: 1,
                    times_from: 1,
                    evening_times_from: 1,
                    date: self.date,
                    evening_ms: u32::MAX,
                };
                record(&body, Source::default())
            }
            18 => {
                self.date += 1;
                day_open(self.date)
            }
            20..=23 => protection(session, script),
            24 => some_transfer(script),
            25 => quote_fees(script),
            28 => price_band(script),
            _ => {
                let message = self.message(session, kind, script);
                let parsed = Inbound::parse(&message).expect("our own message");
                let mut out = vec![0; RECORD_LENGTH_MAX];
                let mut length = parsed.write_record(from, &mut out);
                if script.u8() % 16 == 15 {
                    length = mark_stale(&mut out, length);
                }
                out.truncate(length);
                out
            }
        }
    }
}

/// The start of an auction, a schedule or a reference price.
fn auction_command(script: &mut Script<'_>) -> Vec<u8> {
    let instrument = u32::from(script.u8() % 4);
    match script.u8() % 3 {
        0 => {
            let body = StartAuction {
                instrument,
                duration_ms: script.pick(&[0, 1, 86_400_000, u32::MAX]),
                random_end_ms: script.pick(&[0, 1, 3_600_000, u32::MAX]),
                state: script.pick(CALL_STATES),
                next_state: script.pick(STATES_AFTER_CALL),
                _reserved: [0; 2],
            };
            record(&body, Source::default())
        }
        1 => {
            let times = [0, 1, 2, 1_000, 172_799_999, u32::MAX];
            let body = SetSchedule {
                instrument,
                pre_open_ms: script.pick(&times),
                opening_auction_ms: script.pick(&times),
                trading_ms: script.pick(&times),
                closing_auction_ms: script.pick(&times),
                closed_ms: script.pick(&times),
                random_end_ms: script.pick(&[0, 5, 3_600_000]),
                _reserved: 0,
            };
            record(&body, Source::default())
        }
        _ => {
            let body = SetReferencePrice { price: price(script), instrument, _reserved: 0 };
            record(&body, Source::default())
        }
    }
}

/// A deposit or a withdrawal, with arbitrary values.
fn some_transfer(script: &mut Script<'_>) -> Vec<u8> {
    let firm = u32::from(script.u8() % 4);
    let id = amount(script);
    let asset = script.pick(&[b"BTC     ", b"USD     ", b"USD     ", b"NONE    "]);
    let unit = script.pick(&[1, 10_000_000, 10_000_000_000, 1 << 62, 1 << 64]);
    transfer(firm, id, asset, script.pick(DIRECTIONS), u128::from(amount(script)) * unit)
}

/// The feature `corrections_0_3`, or a definition of the funded instrument that uses it.
fn quote_fees(script: &mut Script<'_>) -> Vec<u8> {
    match script.u8() % 4 {
        0 => activation("corrections_0_3"),
        _ => {
            let quote_fee_max = script.pick(&[0u32, 777, 100_000, 776]).to_le_bytes();
            let collar = script.pick(&[5_000u32, 10, 0]).to_le_bytes();
            let parts: [(PartTag, &[u8]); 3] = [
                (PartTag::QUOTE_FEE_MAX, &quote_fee_max),
                (PartTag::DYNAMIC_COLLAR, &collar),
                (PartTag::COLLAR_ACTION, script.pick(&[&[collar_action::REJECT], &[collar_action::AUCTION]])),
            ];
            funded_instrument(script.pick(&[9, 6]), &parts)
        }
    }
}

/// The risk limits of either the session or the firm.
fn limits(session: u32, firm: u32, script: &mut Script<'_>) -> Vec<u8> {
    let scope = script.pick(LIMIT_SCOPES);
    let body = SetLimits {
        order_notional_max: amount(script).saturating_mul(1_000_000),
        open_notional_max: amount(script).saturating_mul(1_000_000),
        long_max: amount(script),
        short_max: amount(script),
        gross_max: amount(script),
        order_quantity_max: small(script),
        open_orders_max: small(script),
        id: if scope == scope::SESSION { session } else { firm },
        scope,
        _reserved: [0; 3],
    };
    record(&body, Source::default())
}

/// A correction of the price band, or a definition that uses one. Most bands are narrower than the usual prices.
fn price_band(script: &mut Script<'_>) -> Vec<u8> {
    let byte = script.u8();
    let choice = byte % 8;
    let collar = script.pick(&[5u32, 5, 1, 10, 5_000, 10_000, 0]).to_le_bytes();
    let first_price = (price(script) as i32).to_le_bytes();
    let notional_min = amount(script).saturating_mul(1_000_000).to_le_bytes();
    let drift_max = script.pick(&[0u32, 1, 10, 10_000, 10_001]).to_le_bytes();
    let parts: [(PartTag, &[u8]); 5] = [
        (script.pick(&[PartTag::STATIC_COLLAR, PartTag::DYNAMIC_COLLAR]), &collar),
        (
            PartTag::COLLAR_ACTION,
            script.pick(&[&[collar_action::REPRICE], &[collar_action::AUCTION], &[collar_action::REJECT]]),
        ),
        (PartTag::INITIAL_REFERENCE_PRICE, &first_price),
        (PartTag::REFERENCE_NOTIONAL_MIN, &notional_min),
        (PartTag::REFERENCE_DRIFT_MAX, &drift_max),
    ];
    let parts = &parts[..if choice == 7 { 2 } else { parts.len() }];
    match choice {
        0 => activation(if byte < 128 { "corrections_0_4" } else { "corrections_0_5" }),
        1 => {
            let self_trade_mode = script.pick(SELF_TRADE_MODES);
            let body = SetFirmDefaults { open_orders_max: small(script), self_trade_mode, _reserved: [0; 3] };
            record(&body, Source::default())
        }
        2..=4 => funded_instrument(9, parts),
        _ => {
            let body = DefineInstrument {
                symbol: SYMBOLS[0],
                instrument: 1,
                tick_size: TICK,
                lot_size: 1,
                _reserved: [0; 12],
            };
            with_parts(&body, parts)
        }
    }
}

/// A login through a gateway, a resume, or the start of a cancel-only window.
fn gateway(session: u32, script: &mut Script<'_>) -> Vec<u8> {
    let token = script.pick(&[1, 1, 2, 0]);
    let time_ns = script.pick(&[5, 1_000_000, 0, u64::MAX]);
    match script.u8() % 8 {
        0..=3 => {
            let mut out = login(session);
            let mut part = [0; 24];
            let value = GatewayLogin { token, grace_ns: time_ns }.encode();
            write_part(&mut part, PartTag::GATEWAY_LOGIN, Policy::Halt, &value);
            out.extend(part);
            let length = out.len() as u32;
            out[..4].copy_from_slice(&length.to_le_bytes());
            out
        }
        4..=6 => {
            let body = Resume {
                connection: u64::from(session),
                requested_number: script.pick(&[1, 2, 0, u64::MAX]),
                peer_address: [0; 16],
                peer_port: 0,
                _reserved: [0; 6],
                token,
            };
            record(&body, source(session, 0))
        }
        _ => record(&StartCancelOnly { duration: time_ns, _reserved: 0 }, Source::default()),
    }
}

pub fn run(data: &[u8]) {
    play(data);
}

fn play(data: &[u8]) -> Run {
    let mut run = Run::new();
    let mut script = Script(data);
    let mut clients = Clients { refs: [0; SESSIONS as usize + 1], date: 1 };
    while !script.is_empty() {
        let mut records = Vec::new();
        let mut count = 0;
        let batch = script.u8();
        for _ in 0..=batch & 3 {
            records.extend_from_slice(&clients.record(&run, &mut script));
            count += 1;
        }
        let kind = if batch >= 0xfc { BatchKind::TermStart } else { BatchKind::Commands };
        // A price band moves only after seconds.
        let later = if (0xe0..0xf0).contains(&batch) { 8_000_000_000 } else { 1 + u64::from(batch) };
        let applied = run.apply(kind, &records, count, later);
        assert_eq!(applied, Ok(()), "a client or operator stopped the venue");
    }
    run
}

pub fn seeds() -> Vec<Vec<u8>> {
    let mut random = lockstep_random::Random(7);
    let mut seed = |length: usize| (0..length).map(|_| random.next() as u8).collect();
    vec![
        vec![0; 40],
        funded_trades(),
        market_buys(false),
        market_buys(true),
        moving_band(),
        [moving_band(), seed(2048)].concat(),
        broker_orders(),
        [broker_orders(), seed(2048)].concat(),
        seed(64),
        seed(256),
        seed(1024),
        seed(2048),
    ]
}

/// Offers, and market buys by quantity and by amount.
fn market_buys(has_quote_fees: bool) -> Vec<u8> {
    let mode = u8::from(has_quote_fees);
    let definition = [0, 25, 0, 0, 0, 25, 0, 1, mode, 0, 0, mode];
    let deposit = |firm: u8, asset: u8| [0, 24, 0, firm, 3 + asset, asset, 3, 0, 40];
    let deposits = [deposit(1, 0), deposit(1, 1), deposit(2, 0), deposit(2, 1)].concat();
    let round = |at: u8| {
        let offer = [0, 0, 0, 1, 1, 1, 1, at, 0, 0, 0, 0, 0, 0, 0];
        [&offer[..], &[0, 26, 1, 0, 1, 0, 0], &[0, 27, 1, 7, 1, 0, mode, 2 + at, 0]].concat()
    };
    let input: Vec<u8> = definition.into_iter().chain(deposits).chain((0..12).flat_map(round)).collect();
    let run = play(&input);
    assert_ne!(run.checker.executions_by_amount, 0, "the seed executes no order by amount");
    assert_eq!(run.machine.funding(InstrumentId(3)).map(|it| it.quote_fee_max != 0), Some(has_quote_fees));
    input
}

/// Bands for two instruments, and offers below one of them that move it.
fn moving_band() -> Vec<u8> {
    let define = |choice: u8| [0, 28, 0, choice, 0, 12, 0, 0, 0, 0];
    let offer = [0xe0, 0, 0, 1, 1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let input = [&[0, 25, 0, 0][..], &define(0), &define(2), &define(5), &offer.repeat(3)].concat();
    let reference = |id| play(&input).machine.collars(InstrumentId(id)).and_then(|it| it.reference_price);
    assert_eq!([1, 3].map(reference), [1_001_000, 1_001_200].map(|it| Some(Price(it))), "the seed moves no band");
    input
}

/// Session 1 becomes a broker, and enters an order with a long id for each firm.
fn broker_orders() -> Vec<u8> {
    let features = [0, 25, 0, 0, 0, 28, 0, 0, 0, 12, 0, 0, 0, 0];
    let define_and_log_in = [0, BROKER_CHOICE_MIN, 0, 0, 0, 0, 12, 0];
    let order = |firm: u8| [0, BROKER_CHOICE_MIN, 0, 4, firm, 1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 48, 209, 120, 0];
    let input = [&features[..], &define_and_log_in, &order(0), &order(1)].concat();
    assert_eq!(play(&input).machine.open_order_count(), 2, "the seed has no order of a broker's customer");
    input
}

/// Deposits, withdrawals and crossing orders in the funded instrument, which random bytes rarely produce.
fn funded_trades() -> Vec<u8> {
    let round = |at: u8| {
        let order = |side: u8| [0, 0, at + side, (at + side) % 5, 1, side, 1, at % 3, 0, 0, 0, 0, 0, 0, 0];
        let transfer = [0, 24, 0, 1 + at % 2, 3 + at, 1, 1, at, 9];
        [&order(0)[..], &order(1), &transfer].concat()
    };
    let input: Vec<u8> = (0..24).flat_map(round).collect();
    assert_eq!(play(&input).machine.balances_of(FirmId::FEES).count(), 2, "the seed settles no trade");
    input
}
