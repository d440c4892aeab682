//! Each field of the image changes the state hash, and nothing else does.

use super::*;
use crate::state::cluster::suspension::Suspension;
use crate::state::orders::order::PackedOptions;
use crate::{DirectoryEntry, Rates};
use lockstep_record::ouch::{CrossType, OrderCapacity, OrderDisplay, OrderSide, TimeInForce};
use lockstep_record::{Currency, InstrumentName, Isin, Quantity, Scale};

fn peg(machine: &mut StateMachine) -> &mut Peg {
    let slot = machine.pool.find(1 << 8, 7);
    let index = machine.details[slot as usize].extension;
    machine.pegs.get_mut(index)
}

/// Extension and slot of the stop with this number.
fn waiting(machine: &StateMachine, number: u32) -> (u32, u32) {
    let slot = machine.pool.find(1 << 8, number);
    (machine.details[slot as usize].extension, slot)
}

type Mutation = fn(&mut StateMachine);

fn extension(machine: &mut StateMachine) -> &mut Extension {
    let index = detail(machine).extension;
    machine.extensions.get_mut(index)
}

fn with_deadline(machine: &mut StateMachine, deadline: u64, expire_time: u32) {
    let slot = first(machine);
    let order = detail(machine);
    order.time_in_force = TimeInForce::Gtd;
    order.options = PackedOptions::new(order.options.codes(), expire_time).unwrap();
    let deadlines = &mut machine.extensions.deadlines;
    deadlines.add(slot, Timestamp(deadline), &machine.details);
}

fn protection(machine: &mut StateMachine) -> &mut Protection {
    let first = session(machine).first_protection;
    machine.risk.protections.get_mut(first)
}

fn position(machine: &mut StateMachine) -> &mut Position {
    let positions = &mut machine.risk.positions;
    positions.find_mut(FirmId(1), Locate(1)).unwrap()
}

fn with_entry(machine: &mut StateMachine, change: fn(&mut DirectoryEntry)) {
    let mut entry = *machine.directory.get(Locate(1));
    change(&mut entry);
    machine.directory.set(Locate(1), entry);
}

fn usd() -> Currency {
    Currency::new(b"USD").unwrap()
}

/// Changes the only trade in the state.
fn with_trade(machine: &mut StateMachine, change: fn(&mut Trade)) {
    let mut trade = *machine.risk.trades.get(1).unwrap();
    change(&mut trade);
    machine.risk.trades.keep(&trade);
}

#[test]
fn every_field_changes_the_hash() {
    let mutations: &[Mutation] = &[
        |m| m.bounds.open_orders_max += 1,
        |m| m.bounds.instruments_max += 1,
        |m| m.bounds.sessions_max += 1,
        |m| m.bounds.firms_max += 1,
        |m| m.bounds.price_levels_max += 1,
        |m| m.directory.set_used(Locate(1), false),
        |m| with_entry(m, |entry| entry.quantity_max += Quantity(1)),
        |m| with_entry(m, |entry| entry.data.scale = Scale::new(4, 1).unwrap()),
        |m| with_entry(m, |entry| entry.data.name = InstrumentName::new(b"A").unwrap()),
        |m| with_entry(m, |entry| entry.data.base_currency = usd()),
        |m| with_entry(m, |entry| entry.data.quote_currency = usd()),
        |m| with_entry(m, |entry| entry.data.isin = Isin::new(b"US0378331005").unwrap()),
        |m| m.store_rates(Rates::new(usd(), []).unwrap(), &mut || ()),
        |m| m.store_rates(Rates::new(usd(), [(Currency::new(b"EUR").unwrap(), 1)]).unwrap(), &mut || ()),
        |m| m.risk.session_mut(SessionId(1)).limits.quantity_exponent += 1,
        |m| m.features.set_version += 1,
        |m| m.features.price_max += 1,
        |m| m.features.quantity_max += 1,
        |m| m.features.displays_max += 1,
        |m| m.features.scan_limit += 1,
        |m| m.features.sweep_first += 1,
        |m| m.features.sweep_slice += 1,
        |m| m.features.sweep_cancel_cost += 1,
        |m| m.features.sweeps_of_session_max += 1,
        |m| m.features.sweeps_max += 1,
        |m| m.applied.term.0 += 1,
        |m| m.applied.index.0 += 1,
        |m| m.applied.sequence.0 += 1,
        |m| m.applied.timestamp.0 += 1,
        |m| m.digest.0 += 1,
        |m| m.day.open = false,
        |m| m.day.date += 1,
        |m| m.day.has_rolled ^= true,
        |m| m.day.midnight += 1,
        |m| m.day.session_name[9] += 1,
        |m| m.day.timeline += 1,
        |m| (m.day.timeline, m.day.forked_from[0]) = (1, b'X'),
        |m| session(m).timeline += 1,
        |m| m.day.times.date += 1,
        |m| m.day.times.from += 1,
        |m| m.day.times.evening_from += 1,
        |m| m.day.times.evening_ms -= 1,
        |m| m.day.times.early_ms += 1,
        |m| m.last.reference += 1,
        |m| m.last.match_number += 1,
        |m| m.counters.stale += 1,
        |m| m.counters.refused += 1,
        |m| m.counters.silent += 1,
        |m| m.firms.set_code(FirmId(1), *b"BCME"),
        |m| m.firms.set_code(FirmId(2), *b"    "),
        |m| session(m).defined = false,
        |m| session(m).connected = false,
        |m| session(m).cancel_on_disconnect = true,
        |m| session(m).order_entry = false,
        |m| session(m).entry = EntryState::Disabled,
        |m| session(m).reconnect_by = Some(Timestamp(1)),
        |m| session(m).level = 1,
        |m| session(m).reconnect_by = Some(Timestamp(2)),
        |m| through_gateway(m).requests = 0,
        |m| through_gateway(m).requests += 1,
        |m| through_gateway(m).login.token += 1,
        |m| through_gateway(m).login.grace_ns += 1,
        |m| through_gateway(m).ended = Some(ResumeRefusal::GraceOver),
        |m| m.risk.cancel_only_until.0 -= 1,
        |m| m.leader_state.term.0 += 1,
        |m| m.leader_state.until.0 += 1,
        |m| m.leader_state.closes_at.0 += 1,
        |m| session(m).other_user_until += 1,
        |m| session(m).first_readable += 1,
        |m| session(m).has_new_user ^= true,
        |m| session(m).drop_copy = Some(crate::DropCopy::Firms),
        |m| session(m).drop_copy = Some(crate::DropCopy::Venue),
        |m| m.risk.bounds.positions_max += 1,
        |m| m.risk.bounds.trades_max += 1,
        |m| m.risk.bounds.protections_max += 1,
        |m| m.risk.grace.period += 1,
        |m| m.risk.grace.deadline.0 ^= 1,
        |m| m.risk.session_mut(SessionId(1)).limits.order_quantity_max += 1,
        |m| m.risk.session_mut(SessionId(1)).limits.open_orders_max += 1,
        |m| m.risk.session_mut(SessionId(1)).limits.order_notional_max += 1,
        |m| m.risk.session_mut(SessionId(1)).limits.open_notional_max += 1,
        |m| m.risk.session_mut(SessionId(1)).limits.long_max += 1,
        |m| m.risk.session_mut(SessionId(1)).limits.short_max += 1,
        |m| m.risk.session_mut(SessionId(1)).limits.gross_max += 1,
        |m| m.risk.firm_mut(FirmId(1)).usage.limits.gross_max += 1,
        |m| m.risk.firm_mut(FirmId(2)).usage.limits.gross_max += 1,
        |m| m.risk.throttle_mut(SessionId(1)).window += 1,
        |m| m.risk.throttle_mut(SessionId(1)).messages_max += 1,
        |m| m.risk.throttle_mut(SessionId(1)).count += 1,
        |m| m.risk.throttle_mut(SessionId(1)).start.0 += 1,
        |m| protection(m).window += 1,
        |m| protection(m).quantity_max += 1,
        |m| protection(m).executions_max += 1,
        |m| protection(m).group_key += 1,
        |m| protection(m).executions += 1,
        |m| protection(m).quantity += 1,
        |m| protection(m).start.0 += 1,
        |m| protection(m).tripped = true,
        |m| position(m).carried += 1,
        |m| position(m).bought += 1,
        |m| position(m).sold += 1,
        |m| position(m).firm += 1,
        |m| position(m).instrument += 1,
        |m| m.risk.trades.today += 1,
        |m| m.risk.trades.first_breakable += 1,
        |m| m.risk.positions.purge_from = Some(1),
        |m| with_trade(m, |trade| trade.quantity = Quantity::ZERO),
        |m| with_trade(m, |trade| trade.instrument.0 += 1),
        |m| with_trade(m, |trade| trade.quantity += Quantity(1)),
        |m| with_trade(m, |trade| trade.side = trade.side.opposite()),
        |m| with_trade(m, |trade| trade.counted = !trade.counted),
        |m| with_trade(m, |trade| trade.resting.owner += 1),
        |m| with_trade(m, |trade| trade.resting.number += 1),
        |m| with_trade(m, |trade| trade.resting.firm.0 += 1),
        |m| with_trade(m, |trade| trade.resting.client_order_id[0] += 1),
        |m| with_trade(m, |trade| trade.aggressor.owner += 1),
        |m| with_trade(m, |trade| trade.aggressor.number += 1),
        |m| with_trade(m, |trade| trade.aggressor.firm.0 += 1),
        |m| with_trade(m, |trade| trade.aggressor.client_order_id[0] += 1),
        |m| m.risk.entry = EntryState::Killed,
        |m| m.risk.node_entry = EntryState::Disabled,
        |m| m.risk.firm_mut(FirmId(2)).entry = EntryState::Disabled,
        |m| session(m).gateway.0 += 1,
        |m| session(m).epoch.0 += 1,
        |m| session(m).connection += 1,
        |m| session(m).next_outbound += 1,
        |m| session(m).firm.0 += 1,
        |m| session(m).user[0] += 1,
        |m| session(m).permitted[0].0 += 1,
        |m| session(m).permitted_count -= 1,
        |m| session(m).disabled += 1,
        |m| session(m).is_broker ^= true,
        |m| session(m).self_trade_group += 1,
        |m| session(m).self_trade_mode += 1,
        |m| m.sessions.consume(1 << 8, 5),
        |m| session(m).wrapped[0] = 1,
        |m| session(m).restate_from.0 += 1,
        |m| m.sessions.consume(1 << 8 | 9, 5),
        |m| m.sessions.consume(1 << 8 | 255, 5),
        |m| instrument(m).symbol[0] += 1,
        |m| instrument(m).tick_size += 1,
        |m| instrument(m).lot_size += Quantity(1),
        |m| instrument(m).retired = true,
        |m| m.instruments.locates.deleted_max.0 += 1,
        |m| phase(m).contract.expires_at = Some(Timestamp(7)),
        |m| phase(m).contract.settlement_price = Some(Price(0)),
        |m| m.ticks.get_mut(Locate(1)).count += 1,
        |m| m.ticks.get_mut(Locate(1)).bands[0].from_price += 1,
        |m| m.ticks.get_mut(Locate(1)).bands[0].tick_size += 1,
        |m| instrument(m).state = TradingState::Halted,
        |m| instrument(m).last_price.0 += 1,
        |m| instrument(m).allocation = Allocation::ProRata { minimum: Quantity::ZERO },
        |m| instrument(m).allocation = Allocation::ProRata { minimum: Quantity(1) },
        |m| instrument(m).allocation = Allocation::TopShare { percent: 1 },
        |m| {
            instrument(m).book.ladders.swap(0, 1);
            instrument(m).book.best.swap(0, 1);
        },
        |m| {
            phase(m).call.ladders[0] = instrument(m).book.ladders[1];
            phase(m).call.best[0] = instrument(m).book.best[1];
        },
        |m| {
            phase(m).close.ladders[0] = instrument(m).book.ladders[1];
            phase(m).close.best[0] = instrument(m).book.best[1];
        },
        |m| phase(m).call_ms -= 1,
        |m| phase(m).interrupted = TradingState::OpeningAuction,
        |m| instrument(m).statistics.open_price.0 += 1,
        |m| instrument(m).statistics.high_price.0 += 1,
        |m| instrument(m).statistics.low_price.0 += 1,
        |m| instrument(m).statistics.last_price.0 += 1,
        |m| instrument(m).statistics.closing_price.0 += 1,
        |m| instrument(m).statistics.previous_close_price.0 += 1,
        |m| instrument(m).statistics.trade_count += 1,
        |m| instrument(m).statistics.volume += 1,
        |m| phase(m).schedule.times_ms[0] -= 1,
        |m| phase(m).schedule.times_ms[4] -= 1,
        |m| phase(m).schedule.random_end_ms += 1,
        |m| phase(m).next_scheduled -= 1,
        |m| phase(m).call_ends.0 += 1,
        |m| phase(m).next_state = TradingState::Closed,
        |m| phase(m).indicates.0 += 1,
        |m| phase(m).parameters.static_collar += 1,
        |m| phase(m).parameters.dynamic_collar += 1,
        |m| phase(m).parameters.collar_action = b'V',
        |m| phase(m).parameters.duration_ms += 1,
        |m| phase(m).parameters.random_end_ms += 1,
        |m| phase(m).parameters.indication_interval_ms += 1,
        |m| phase(m).reference_price.0 += 1,
        |m| phase(m).recentred_at = Some(0),
        |m| instrument(m).origin -= 100,
        |m| phase(m).parameters.static_collar_ticks += 1,
        |m| phase(m).parameters.dynamic_collar_ticks += 1,
        |m| m.random.0 += 1,
        |m| resting(m).open += Quantity(1),
        |m| resting(m).executed += Quantity(1),
        |m| resting(m).number += 1,
        |m| resting(m).owner += 1,
        |m| detail(m).reference += 100,
        |m| detail(m).client_order_id[13] += 1,
        |m| detail(m).firm += 1,
        |m| detail(m).group_id += 1,
        |m| detail(m).kept += 1,
        |m| detail(m).side = OrderSide::SellShortExempt,
        |m| detail(m).time_in_force = TimeInForce::Gtc,
        |m| detail(m).display = OrderDisplay::Attributable,
        |m| detail(m).capacity = OrderCapacity::Other,
        |m| detail(m).cross_type = CrossType::Halt,
        |m| detail(m).options = PackedOptions::new(*b"N N\0", 0).unwrap(),
        |m| detail(m).options = PackedOptions::new(*b"RYN\0", 0).unwrap(),
        |m| detail(m).options = PackedOptions::new(*b"R P\0", 0).unwrap(),
        |m| detail(m).options = PackedOptions::new(*b"R ND", 0).unwrap(),
        |m| with_deadline(m, 1, 0),
        |m| with_deadline(m, 2, 0),
        |m| with_deadline(m, 1, 1),
        |m| m.expire_day_orders_lazily(),
        |m| extension(m).max_floor += Quantity(1),
        |m| extension(m).random += Quantity(1),
        |m| extension(m).refreshed += 1,
        |m| extension(m).valuation += 1,
        |m| m.random_seed += 1,
        |m| extension(m).reserve += Quantity(1),
        |m| extension(m).exposed += Quantity(1),
        |m| extension(m).display_reference += 1,
        |m| m.stops.get_mut(waiting(m, 5).0).0.price += 1,
        |m| m.stops.get_mut(waiting(m, 5).0).1.fixed += 1,
        |m| m.stops.get_mut(waiting(m, 6).0).1.extreme += 1,
        |m| m.stops.get_mut(waiting(m, 6).0).1.offset += 1,
        |m| m.pool.order_mut(waiting(m, 6).1).open += Quantity(1),
        |m| {
            let slot = waiting(m, 6).1;
            m.details[slot as usize].reference += 100;
        },
        |m| peg(m).kind = PegKind::Midpoint,
        |m| peg(m).offset += 1,
        |m| peg(m).price += 1,
        |m| _ = m.stops.traded(1, 9_500, u32::MAX),
        |m| _ = m.stops.traded(1, 11_000, u32::MAX),
    ];
    let mut hashes = alloc::vec![busy().state_hash()];
    for (at, mutate) in mutations.iter().enumerate() {
        let mut machine = busy();
        mutate(&mut machine);
        let hash = machine.state_hash();
        assert!(!hashes.contains(&hash), "mutation {at} does not produce a distinct hash");
        hashes.push(hash);
    }
}

#[test]
fn every_field_of_the_later_corrections_changes_the_hash() {
    fn suspension(machine: &mut StateMachine) -> &mut Suspension {
        machine.suspension.get_or_insert_default()
    }
    let mutations: &[Mutation] = &[
        |_| (),
        |m| phase(m).band.parameters.first_price.0 += 1,
        |m| phase(m).band.parameters.notional_min += 1,
        |m| phase(m).band.parameters.drift_max += 1,
        |m| phase(m).band.anchor.0 += 1,
        |m| phase(m).band.anchored_at.0 += 1,
        |m| phase(m).band.follows_at.0 += 1,
        |m| phase(m).band.auction_from.0 += 1,
        |m| phase(m).band.has_stopped[0] = true,
        |m| phase(m).band.has_stopped[1] = true,
        |m| phase(m).band.halted_price.0 += 1,
        |m| phase(m).band.halted_quantity += 1,
        |m| phase(m).close_before_date.0 += 1,
        |m| m.auctions_from.0 += 1,
        |m| m.day.timeline = 1,
        |m| (m.day.timeline, m.timeline_term.0) = (1, 1),
        |m| m.sessions.firm_defaults.open_orders_max += 1,
        |m| m.sessions.firm_defaults.self_trade_mode = b'O',
        |m| m.risk.bounds.assets_max += 1,
        |m| _ = suspension(m),
        |m| suspension(m).are_halts_done = true,
        |m| _ = suspension(m).halted.insert(InstrumentId(1), 0),
        |m| _ = suspension(m).halted.insert(InstrumentId(1), 1),
        |m| _ = suspension(m).halted.insert(InstrumentId(2), 1),
    ];
    let mut hashes = Vec::new();
    for (at, mutate) in mutations.iter().enumerate() {
        let mut machine = busy();
        (machine.features.corrections_0_3, machine.features.corrections_0_4) = (true, true);
        machine.features.corrections_0_5 = true;
        mutate(&mut machine);
        let hash = machine.state_hash();
        assert!(!hashes.contains(&hash), "mutation {at} does not produce a distinct hash");
        hashes.push(hash);
    }
}

/// A resting order's price and priority are part of the image, too.
#[test]
fn price_and_priority_change_the_hash() {
    let with = |orders: &[(u32, i64)]| {
        let mut machine = empty();
        for (number, price) in orders {
            apply(&mut machine, 1, &order(*number, b'B', 10, *price), &[]);
        }
        content(&machine)
    };
    let base = with(&[(1, 10_000), (2, 10_000)]);
    assert_eq!(base, with(&[(1, 10_000), (2, 10_000)]));
    assert_ne!(base, with(&[(1, 10_000), (2, 10_100)]));
    assert_ne!(base, with(&[(1, 10_100), (2, 10_000)]));
}

fn content(machine: &StateMachine) -> Vec<u8> {
    let mut captured = Captured::default();
    machine.write_content(&mut Writer::new(&mut captured));
    captured.sections.concat()
}

/// The same live orders in other slots, leaves and index lines give the same image.
#[test]
fn image_does_not_depend_on_memory_layout() {
    let mut straight = empty();
    let mut crooked = empty();
    for machine in [&mut straight, &mut crooked] {
        // Both use the same numbers. Only `crooked` shuffles slots and levels.
        for number in 1..=6u32 {
            apply(machine, 1, &order(number, b'B', 1, 9_000 + i64::from(number) * 100), &[]);
            if machine.pool.live() == 6 {
                break;
            }
        }
    }
    for number in 1..=6 {
        cancel(&mut straight, number);
    }
    for number in [3, 1, 6, 2, 5, 4] {
        cancel(&mut crooked, number);
    }
    for machine in [&mut straight, &mut crooked] {
        apply(machine, 1, &order(7, b'B', 5, 9_000), &[]);
        apply(machine, 1, &order(8, b'S', 6, 11_000), &[]);
    }
    // The events are the same but in another order, so the outbound streams are equally long and
    // the digests differ.
    assert_ne!(straight.pool.find(1 << 8, 7), crooked.pool.find(1 << 8, 7));
    assert_ne!(straight.digest, crooked.digest);
    assert_eq!(content(&straight), content(&crooked));
}

/// The same records give the same content however they are batched. Only the log position and
/// time-dependent values differ.
#[test]
fn content_does_not_depend_on_batching() {
    let records = |machine: &StateMachine| {
        let epoch = machine.sessions.get(SessionId(1)).epoch;
        let source = Source { session: SessionId(1), epoch, gateway: Gateway(7) };
        let mut all = Vec::new();
        for number in 1..=12u32 {
            let side = if number.is_multiple_of(3) { b'S' } else { b'B' };
            let mut bytes = Aligned([0; RECORD_LENGTH_MAX]);
            let body = order(number, side, number, 10_000 + i64::from(number % 2) * 100);
            let length = RecordWriter::new(&mut bytes.0, source, &body).finish();
            all.push((bytes, length));
        }
        all
    };
    let play = |sizes: &[usize]| {
        let mut machine = empty();
        let all = records(&machine);
        let mut at = 0;
        for &size in sizes {
            let mut bytes = Aligned([0; RECORD_LENGTH_MAX]);
            let mut length = 0;
            for (record, record_length) in &all[at..at + size] {
                bytes.0[length..length + record_length].copy_from_slice(&record.0[..*record_length]);
                length += record_length;
            }
            at += size;
            let batch = BatchInfo {
                kind: BatchKind::Commands,
                term: Term(1),
                index: LogIndex(machine.applied.index.0 + 1),
                first_sequence: Sequence(machine.applied.sequence.0 + 1),
                record_count: size as u32,
                timestamp: Timestamp(machine.applied.timestamp.0 + 1),
                feature_set_version: 0,
            };
            machine.apply(&batch, &bytes.0[..length], &mut NullSink).unwrap();
        }
        (machine.applied.sequence, content(&machine))
    };
    let one = play(&[12]);
    for sizes in [&[1; 12][..], &[6, 6], &[1, 0, 11], &[5, 4, 3]] {
        assert_eq!(play(sizes), one, "{sizes:?}");
    }
}

fn through_gateway(machine: &mut StateMachine) -> &mut crate::state::sessions::gateway::GatewayConnection {
    let login = GatewayLogin { token: 1, grace_ns: 1 };
    let connection = crate::state::sessions::gateway::GatewayConnection::new(login);
    session(machine).through_gateway.insert(connection)
}
