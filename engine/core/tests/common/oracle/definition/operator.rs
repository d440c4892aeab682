//! The oracle's operator commands: definitions and trading days.

use crate::oracle::definition::scale;
use crate::oracle::execution::allocation;
use crate::oracle::market::band;
use crate::oracle::*;
use lockstep_record::Quantity;

impl Oracle {
    fn is_after_outage(&self, parts: &[(u16, Policy, Vec<u8>)]) -> bool {
        (parts.iter().any(|part| part.0 == 264) || self.now < self.auctions_from) && self.fault != Fault::OutageIgnored
    }

    pub(crate) fn operate(&mut self, command: &Command) {
        let known = |tag: u16| {
            (256..=264).contains(&tag)
                || tag == PartTag::TIME_ZONE.0
                || (270..=275).contains(&tag)
                || (330..=332).contains(&tag)
                || (335..=342).contains(&tag)
                || (tag == 420 && self.has_feature("funds"))
                || ((421..=423).contains(&tag) && self.has_feature("corrections_0_3"))
                || (430..=432).contains(&tag) && self.feature("instrument_limits") == 1
                || (tag == 480 && self.has_feature("corrections_0_4"))
                || (470..=472).contains(&tag) && self.has_bands()
                || tag == 490 && self.has_bands()
                || [280, 290, 291, 292, 293, 294, 300, 310, 350, 366].contains(&tag)
        };
        let unknown = |part: &&(u16, Policy, Vec<u8>)| !known(part.0) && part.1 == Policy::Reject;
        if command.parts.iter().any(|part| unknown(&part)) {
            return;
        }
        match &command.request {
            Request::SetBounds(body) => self.set_bounds(body),
            Request::SetRiskBounds(body) => self.set_risk_bounds(body, &command.parts),
            Request::DefineFirm(body) => self.define_firm(body),
            Request::DefineSession(body) => self.define_session(body, &command.parts),
            Request::DefineInstrument(body) => self.define_instrument(body, &command.parts),
            Request::SetInstrumentState(body) => {
                self.set_state(body.instrument, body.state);
            }
            Request::StartAuction(body) => self.start_auction(body),
            Request::SetSchedule(body) => self.set_schedule(body),
            Request::SetReferencePrice(body) => self.set_reference(body),
            Request::SetDayTimes(body) => self.set_day_times(body),
            Request::SetCalendar(body) => {
                self.never_closes = body.close_at_ms == SetCalendar::NEVER_CLOSES;
            }
            Request::DayOpen(body) => self.open_day(body, &command.parts),
            Request::DayRoll(body) => self.roll_day(body, &command.parts),
            Request::DayClose(_) => self.close_day(&command.parts),
            Request::FinaliseFeature(body) => self.finalise(body.feature),
            Request::SetProtocolLevel(body) => {
                let exists = self.feature("attribution") == 1 && body.level <= 1;
                if let Some(session) = self.sessions.get_mut(&body.session).filter(|_| exists) {
                    session.level = body.level;
                }
            }
            Request::ActivateFeature(body) if body.instrument != 0 => {
                let value = Some(body.value);
                self.override_command(body.feature, body.instrument, value, &command.parts);
            }
            Request::RevertFeature(body) if body.instrument != 0 => {
                self.override_command(body.feature, body.instrument, None, &command.parts);
            }
            Request::ActivateFeature(body) => {
                self.command_feature(body.feature, Some(body.value), &command.parts);
            }
            Request::RevertFeature(body) => {
                self.command_feature(body.feature, None, &command.parts);
            }
            Request::Transfer(body) => self.transfer(body, &command.parts),
            Request::CancelTransfer(body) => self.cancel_transfer(body),
            Request::SetFeatureOperators(body) => self.ledger.needs_two_operators |= body.operators == 2,
            Request::SetPrecision(body) => self.set_precision(body),
            Request::SetFirmDefaults(body) => {
                if self.has_bands() && b"\0NOBD".contains(&body.self_trade_mode) {
                    self.firm_defaults = (body.open_orders_max, body.self_trade_mode);
                }
            }
            Request::SetRates(body) => self.set_rates(body, &command.parts),
            Request::SetLimits(body) => self.set_limits(body, &command.parts),
            Request::SetProtection(body) => self.set_protection(body, &command.parts),
            _ => self.protect(&command.request),
        }
    }

    pub(super) fn set_bounds(&mut self, b: &SetBounds) {
        let new = [b.open_orders_max, b.instruments_max, b.sessions_max, b.firms_max, b.price_levels_max];
        if new.iter().zip(&self.bounds).all(|(new, old)| *new > 0 && new >= old) {
            self.bounds = new;
        }
    }

    pub(super) fn define_firm(&mut self, body: &DefineFirm) {
        let has_broker_order = self.orders.iter().any(|it| it.firm == body.firm && self.is_broker(it.session));
        if has_broker_order && self.firms[&body.firm] != body.code {
            return;
        }
        let taken = self.firms.iter().any(|(id, code)| *id != body.firm && *code == body.code);
        let is_reserved = self.reserved_codes.get(&body.code).is_some_and(|holder| *holder != body.firm);
        if (1..=self.bounds[3]).contains(&body.firm) && body.code != *b"    " && !taken && !is_reserved {
            let before = self.firms.insert(body.firm, body.code).filter(|_| self.feature("corrections_0_3") == 1);
            self.reserved_codes.extend(before.map(|code| (code, body.firm)));
        }
    }

    pub(super) fn define_session(&mut self, body: &DefineSession, parts: &[(u16, Policy, Vec<u8>)]) {
        let user = body.user.map(|letter| letter.to_ascii_uppercase());
        let others = self.sessions.iter().filter(|(id, _)| **id != body.session);
        if !(1..=self.bounds[2]).contains(&body.session)
            || !self.firms.contains_key(&body.firm)
            || user == [b' '; 6]
            || body.cancel_on_disconnect > 1
            || body.order_entry > 1
            || others.into_iter().any(|(_, session)| session.user == user)
        {
            return;
        }
        let mut permitted = Vec::new();
        for (_, _, value) in parts.iter().filter(|part| part.0 == 257) {
            let Ok(firm) = <[u8; 4]>::try_from(value.as_slice()).map(u32::from_le_bytes) else {
                return;
            };
            if !self.firms.contains_key(&firm) || permitted.len() == 16 {
                return;
            }
            permitted.push(firm);
        }
        let part = |tag: u16| parts.iter().find(|part| part.0 == tag).map(|part| &part.2[..]);
        let group = part(258);
        let mode = part(259);
        if group.is_some_and(|group| group.len() != 4)
            || mode.is_some_and(|mode| mode.len() != 1 || !b"NOBD".contains(&mode[0]))
        {
            return;
        }
        let group = group.map_or(0, |group| u32::from_le_bytes(group.try_into().unwrap()));
        let mode = mode.map_or(0, |mode| mode[0]);
        let drop_copy = match part(366) {
            None => None,
            Some(&[letter @ (b'O' | b'F' | b'V')]) => Some(letter),
            Some(b"M") if self.has_bands() => Some(b'M'),
            Some(_) => return,
        };
        if !self.may_get_drop_copy(body, user, drop_copy) {
            return;
        }
        let is_broker = match part(490) {
            None => false,
            Some([1]) if drop_copy.is_none() => true,
            Some(_) => return,
        };
        if self.oldest_of(body.session).is_some() && self.is_broker(body.session) != is_broker {
            return;
        }
        let fresh = Session {
            is_broker,
            drop_copy,
            firm: 0,
            user,
            permitted: Vec::new(),
            order_entry: false,
            cancel_on_disconnect: false,
            connected: false,
            epoch: 0,
            connection: 0,
            next_outbound: 1,
            disabled: Vec::new(),
            self_trade_group: 0,
            self_trade_mode: 0,
            entry: b'E',
            has_new_user: false,
            first_readable: 1,
            level: 0,
            through: None,
        };
        let before = self.sessions.get(&body.session);
        if before.is_some_and(|before| (before.user, before.firm, before.is_broker) != (user, body.firm, is_broker)) {
            self.force_disconnect(body.session);
        }
        let is_new = !self.sessions.contains_key(&body.session);
        let session = self.sessions.entry(body.session).or_insert(fresh);
        session.firm = body.firm;
        if session.user != user {
            session.has_new_user = true;
            if self.has_rolled {
                session.first_readable = session.next_outbound;
            }
            session.level = 0;
        }
        session.user = user;
        session.disabled.retain(|firm| !is_broker && (*firm == body.firm || permitted.contains(firm)));
        session.is_broker = is_broker;
        session.permitted = permitted;
        session.order_entry = body.order_entry == 1;
        session.self_trade_group = group;
        session.self_trade_mode = mode;
        session.cancel_on_disconnect = body.cancel_on_disconnect == 1;
        session.drop_copy = drop_copy;
        if is_new && self.day_open && drop_copy.is_none() && !self.is_idle(body.session) {
            self.emit(body.session, Message::System(SystemEventCode::StartOfDay));
        }
    }

    fn may_get_drop_copy(&self, body: &DefineSession, user: [u8; 6], letter: Option<u8>) -> bool {
        let has_stream = |letter| matches!(letter, Some(b'F' | b'V' | b'M'));
        let others = self.sessions.iter().filter(|(id, _)| **id != body.session);
        let streams = others.filter(|(_, other)| has_stream(other.drop_copy));
        let is_kept = |before: &Session| match before.drop_copy {
            None => letter.is_none(),
            Some(_) => letter.is_some() && (before.user, before.firm) == (user, body.firm),
        };
        self.sessions.get(&body.session).is_none_or(is_kept) && (!has_stream(letter) || streams.count() < 256)
    }

    pub(super) fn define_instrument(&mut self, body: &DefineInstrument, parts: &[(u16, Policy, Vec<u8>)]) {
        let parameters = AuctionParameters::of(parts).filter(|it| !it.reprices || self.has_bands());
        let Some((parameters, keys)) = parameters.zip(band::Keys::of(parts)) else {
            return;
        };
        let id = body.instrument;
        let Some((units, quantity_max)) = scale::Units::of(parts).filter(|(units, _)| self.may_get_units(id, units))
        else {
            return;
        };
        let limit = |name| units.feature(name, self.real_feature_for(name, id), quantity_max);
        let mut others = self.instruments.iter().filter(|(other, _)| **other != id);
        let (Some(locate), Some(expires_at)) = (self.locate_for(id), self.expiry_of(parts)) else {
            return;
        };
        if body.symbol == [b' '; 8]
            || body.tick_size == 0
            || body.tick_size >= 1 << 31
            || body.lot_size == 0
            || u64::from(body.lot_size) > limit("quantity_max")
            || u64::from(body.tick_size).min(1_999_999_900) > limit("price_max")
            || others.any(|(_, instrument)| instrument.symbol == body.symbol)
            || self.reserved_symbols.get(&body.symbol).is_some_and(|holder| *holder != id)
        {
            return;
        }
        let mut bands: Vec<(u32, u32)> = Vec::new();
        for (_, _, value) in parts.iter().filter(|part| part.0 == 280) {
            let Ok(value) = <[u8; 8]>::try_from(value.as_slice()) else {
                return;
            };
            let (from, tick) = value.split_at(4);
            let [from, tick] = [from, tick].map(|half| u32::from_le_bytes(half.try_into().unwrap()));
            let last = bands.last().map_or(0, |band| band.0);
            let wrong = from <= last || from > 1_999_999_900 || tick == 0;
            if wrong || !tick.is_multiple_of(body.tick_size) || bands.len() == 20 {
                return;
            }
            bands.push((from, tick));
        }
        if self.has_ended(id) {
            return;
        }
        let tick_size = i64::from(body.tick_size);
        let mut price_min = None;
        if let Some((_, _, value)) = parts.iter().find(|part| part.0 == 330) {
            let Ok(price) = value.as_slice().try_into().map(i32::from_le_bytes).map(i64::from) else {
                return;
            };
            let has_percent = parameters.static_collar != 0 || parameters.dynamic_collar != 0;
            if price > 0 || price % tick_size != 0 || tick_size - price > 1_999_999_900 || has_percent {
                return;
            }
            price_min = Some(price);
        }
        let is_same_grid = |now: &Instrument| (now.tick_size, now.price_min) == (tick_size, price_min);
        let mut is_regrid = false;
        if let Some(now) = self.instruments.get(&id) {
            let live = self.orders.iter().any(|order| order.terms.instrument == id);
            is_regrid = live && !is_same_grid(now);
            if live && now.symbol != body.symbol || is_regrid && !self.may_regrid(id, tick_size, price_min) {
                return;
            }
        }
        let Some(limits) = self.limits_of(body, price_min, parts) else {
            return;
        };
        let Some(allocation) = allocation::allocation(parts) else {
            return;
        };
        if let Some(now) = self.instruments.get(&id) {
            let live = self.orders.iter().any(|order| order.terms.instrument == id);
            let free = self.fault == Fault::AllocationChangesAnyTime || self.feature("live_allocation") == 1;
            if live && self.day_open && now.allocation != allocation && !free {
                return;
            }
        }
        let Ok(funded) = self.funding_of(id, parts) else {
            return;
        };
        self.ledger.define(id, funded);
        if self.day_open && self.feature("corrections_0_3") == 1 {
            let before = self.instruments.get(&id).map(|now| now.symbol).filter(|symbol| *symbol != body.symbol);
            self.reserved_symbols.extend(before.map(|symbol| (symbol, id)));
        }
        // A change of the tick size or the lowest price clears the last trade price, with `live_prices` only if it is
        // off the grid.
        self.live_prices.applied += usize::from(is_regrid);
        let last = match self.instruments.get(&id) {
            Some(now) if is_same_grid(now) || self.feature("live_prices") == 1 => now.last,
            _ => None,
        };
        let fresh = Instrument {
            symbol: body.symbol,
            tick_size,
            price_min,
            lot_size: 0,
            units: units.clone(),
            quantity_max,
            limits,
            is_used: false,
            state: b'T',
            schedule: Vec::new(),
            schedule_random_end_ms: 0,
            planned: Vec::new(),
            call_ends: None,
            call_ms: None,
            interrupted: None,
            indicates: None,
            parameters,
            reference: None,
            is_recentred: false,
            keys,
            band: None,
            prices: Prices::default(),
            last,
            allocation,
            bands: Vec::new(),
            locate,
            retired: false,
            expires_at,
            settlement: None,
        };
        let centre = self.instruments.get(&id).filter(|now| now.units == units).and_then(Instrument::market_centre);
        let instrument = self.instruments.entry(id).or_insert(fresh);
        instrument.symbol = body.symbol;
        instrument.tick_size = tick_size;
        instrument.price_min = price_min;
        instrument.lot_size = body.lot_size;
        if instrument.units != units {
            instrument.reference = None;
            instrument.is_recentred = false;
        }
        instrument.units = units;
        instrument.quantity_max = quantity_max;
        instrument.limits = limits;
        instrument.parameters = parameters;
        instrument.last = last.filter(|price| instrument.has_price(*price));
        instrument.allocation = allocation;
        instrument.bands = bands;
        instrument.expires_at = expires_at;
        instrument.keys = keys;
        self.start_band(id, centre);
        self.enforce_band(id);
    }

    pub(super) fn open_day(&mut self, body: &DayOpen, parts: &[(u16, Policy, Vec<u8>)]) {
        let blank = trimmed(&body.session_name).is_empty();
        let again = body.date == self.date && body.session_name > self.session_name;
        let is_new = body.date > self.date || again;
        if self.day_open || !is_new || body.midnight > self.now || blank {
            return;
        }
        if !self.take_seed(parts) {
            return;
        }
        self.has_rolled = false;
        self.day_open = true;
        self.date = body.date;
        self.midnight = body.midnight;
        if self.times.date != body.date {
            self.times = times_of_midnight(body.date, body.midnight);
        }
        self.session_name = body.session_name;
        self.numbers.clear();
        self.random ^= self.now;
        self.random = self.random.wrapping_add(0x9E37_79B9_7F4A_7C15);
        self.begin_risk_day();
        for session in self.sessions.values_mut() {
            session.disabled.clear();
            session.first_readable = 1;
        }
        if self.fault != Fault::StreamNumbersNotReset {
            for session in self.sessions.values_mut() {
                session.next_outbound = 1;
            }
        }
        self.output.push(Output::Control(Control::DayOpened {
            date: body.date,
            midnight: body.midnight,
            session_name: body.session_name,
        }));
        self.end_retired_values();
        if !again {
            self.change_due_features(true);
        }
        self.broadcast(SystemEventCode::StartOfDay);
        self.begin_grace_of_day();
        self.report_transfers();
        self.expire_overdue_contracts();
        self.expire_orders();
        self.cancel_killed();
        self.withdraw();
        self.carry();
        self.after_outage = self.is_after_outage(parts);
        self.begin_instruments_day();
        self.after_outage = false;
    }

    /// Returns false if the record's seed is malformed.
    fn take_seed(&mut self, parts: &[(u16, Policy, Vec<u8>)]) -> bool {
        let Some((_, _, seed)) = parts.iter().find(|part| part.0 == 263) else {
            return true;
        };
        let seed = <[u8; 8]>::try_from(&seed[..]).map(u64::from_le_bytes);
        seed.map(|seed| self.seed = seed).is_ok()
    }

    pub(super) fn roll_day(&mut self, body: &DayRoll, parts: &[(u16, Policy, Vec<u8>)]) {
        let is_legal = body.evening_ms < 86_400_000 || body.evening_ms == u32::MAX;
        let is_next = self.day_open && body.date > self.date && body.midnight <= self.now;
        if !is_next || !is_legal || !self.take_seed(parts) {
            return;
        }
        self.after_outage = self.is_after_outage(parts);
        self.end_instruments_day_by_roll();
        self.after_outage = false;
        self.end_day_orders();
        self.reserved_symbols.clear();
        self.has_rolled = true;
        self.date = body.date;
        self.midnight = body.midnight;
        self.times = SetDayTimes {
            times_from: body.times_from,
            evening_times_from: body.evening_times_from,
            evening_ms: body.evening_ms,
            ..times_of_midnight(body.date, body.midnight)
        };
        self.random ^= self.now;
        self.random = self.random.wrapping_add(0x9E37_79B9_7F4A_7C15);
        self.begin_risk_day();
        if self.fault == Fault::RollEnablesEntry {
            let sessions = self.sessions.values_mut();
            sessions.for_each(|session| session.disabled.clear());
        }
        self.output.push(Output::Control(Control::DayRolled {
            date: body.date,
            midnight: body.midnight,
            session_name: self.session_name,
        }));
        self.end_retired_values();
        self.change_due_features(true);
        self.broadcast(SystemEventCode::StartOfDay);
        self.begin_grace_of_day();
        self.withdraw();
        self.after_outage = self.is_after_outage(parts);
        self.begin_instruments_day();
        self.after_outage = false;
    }

    /// Restates the orders carried over from the previous day, by session and order reference.
    pub(super) fn carry(&mut self) {
        let mut carried = self.orders.clone();
        carried.sort_by_key(|order| (order.session, order.terms.order_reference));
        for order in carried {
            let UserRef { number, index } = order.terms.user_ref;
            let last = self.numbers.entry(self.key(order.session, index)).or_default();
            *last = u64::from(number).max(*last);
            let displayed = match order.displayed_in_call {
                _ if hidden(&order.terms) || order.waits() => 0,
                Some(displayed) if order.floor != 0 => displayed.min(order.open),
                _ => order.shown(),
            };
            let restated = Restated {
                user_ref: order.terms.user_ref,
                reason: b'R',
                display_quantity: Some(Quantity(displayed)),
                display_price: Some(Price(order.price())),
                secondary_reference: Some(OrderReference(order.terms.order_reference)),
                open_quantity: None,
            };
            self.emit(order.session, Message::Restated(restated));
            if let Some(drawn) = order.drawn.map(OrderReference) {
                let refreshed = Restated::display(order.terms.user_ref, Quantity(displayed), Some(drawn));
                self.emit(order.session, Message::Restated(refreshed));
            }
        }
    }

    pub(super) fn close_day(&mut self, parts: &[(u16, Policy, Vec<u8>)]) {
        if !self.day_open {
            return;
        }
        self.remove_all_expired();
        self.after_outage = self.is_after_outage(parts);
        self.end_instruments_day();
        self.after_outage = false;
        self.cancel_protected_orders();
        if self.fault != Fault::DayOrdersSurvive {
            for instrument in self.instrument_ids() {
                // Displayed before hidden orders; bids before asks; best price first; then time.
                for (hidden, buy) in [(false, true), (false, false), (true, true), (true, false)] {
                    while let Some(at) = self.first_of(instrument, buy, hidden) {
                        self.cancel_at(at, CancelReason::Closed);
                    }
                }
                self.cancel_only(instrument, Only::Call, CancelReason::Closed);
                self.cancel_only(instrument, Only::Close, CancelReason::Closed);
            }
        }
        if self.fault != Fault::DayOrdersSurvive {
            self.close_waiting();
        }
        self.broadcast(SystemEventCode::EndOfDay);
        self.reserved_symbols.clear();
        self.day_open = false;
        for id in self.sessions.keys().copied().collect::<Vec<_>>() {
            self.void(id, ResumeRefusal::DayClosed);
        }
        self.begin_grace();
        let session_name = self.session_name;
        self.output.push(Output::Control(Control::DayClosed { session_name }));
    }
}
