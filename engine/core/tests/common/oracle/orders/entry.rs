//! The oracle's order entry and replacement.

use crate::oracle::orders::pegs;
use crate::oracle::*;

impl Oracle {
    pub(crate) fn enter(&mut self, session: u32, body: &EnterOrder, options: &Read) {
        let user_ref = UserRef { number: body.user_ref_num, index: options.channel() };
        let before = self.last(session, user_ref.index);
        if !self.consume_number(session, user_ref.index, user_ref.number) {
            return;
        }
        if self.is_in_use(session, user_ref) {
            return self.reject(session, user_ref, RejectReason::UserRefInUse, body.client_order_id);
        }
        let mut terms = Terms {
            instrument: self.instrument_of(&body.symbol).unwrap_or(0),
            user_ref,
            side: body.side,
            quantity: body.quantity,
            symbol: body.symbol,
            price: body.price,
            time_in_force: body.time_in_force,
            display: body.display,
            order_reference: 0,
            capacity: body.capacity,
            intermarket_sweep: body.intermarket_sweep,
            cross_type: body.cross_type,
            state: OrderState::Live,
            client_order_id: body.client_order_id,
            options: options.echo(),
        };
        terms.quantity = self.quantity_for_amount(&terms, options);
        match self.may_enter(session, &terms, options) {
            Ok(firm) => {
                let deadline = self.deadline(&terms, options, None).unwrap();
                let stop = self.stop_of(&terms, options);
                let peg = pegs::peg_of(options);
                let mut order = Order {
                    valuation: self.valuation(&terms, options),
                    open: terms.quantity,
                    terms,
                    session,
                    firm,
                    executed: 0,
                    first: 0,
                    floor: options.integer(5) as u32,
                    random: options.integer(13) as u32,
                    refreshed: 0,
                    shown: 0,
                    displayed_in_call: None,
                    drawn: None,
                    deadline,
                    by_date: options.integer(204) != 0,
                    only: Only::Any,
                    stop,
                    peg,
                };
                self.note_pair(order.firm, order.terms.instrument);
                self.references += 1;
                order.terms.order_reference = self.references;
                self.emit(session, Message::Accepted(order.terms.clone()));
                self.budget = self.budget_of(&order, options);
                self.act_or_wait(order, options.integer(3) as u32);
                self.budget = None;
            }
            Err(reason) => {
                if self.fault == Fault::RejectConsumesNothing {
                    self.numbers.insert(self.key(session, user_ref.index), before);
                }
                self.reject(session, user_ref, reason, body.client_order_id);
                self.count_reject(session, &terms, options, reason);
            }
        }
    }

    pub(crate) fn may_enter(&self, session: u32, terms: &Terms, options: &Read) -> Result<u32, RejectReason> {
        if let Some(reason) = self.restriction(session, options) {
            return Err(reason);
        }
        let instrument = self.instruments.get(&terms.instrument);
        if instrument.is_some_and(|i| i.retired) {
            return Err(RejectReason::DestinationClosed);
        }
        if !self.day_open || instrument.is_some_and(|i| i.state == b'C') {
            return Err(RejectReason::DestinationClosed);
        }
        let who = &self.sessions[&session];
        if !who.order_entry {
            return Err(RejectReason::NoOrderEntry);
        }
        let professionals = self.feature("professional_customers") == 1;
        if options.faulty || options.values.contains_key(&27) {
            return Err(RejectReason::InvalidOption);
        }
        if options.not_built(professionals) {
            return Err(RejectReason::UnsupportedOption);
        }
        let code = options.values.get(&2).map_or(&b"    "[..], |code| code);
        let firm = self.firm_named(session, code).ok_or(RejectReason::FirmNotAuthorized)?;
        if let Some(reason) = self.shut(session, firm) {
            return Err(reason);
        }
        if who.disabled.contains(&firm) && self.fault != Fault::DisableIgnored {
            return Err(RejectReason::DisabledByClient);
        }
        if self.has_tripped(session, terms) {
            return Err(RejectReason::ProtectionTripped);
        }
        let instrument = instrument.ok_or(RejectReason::InvalidSymbol)?;
        if instrument.state == b'H' {
            return Err(RejectReason::Halted);
        }
        self.check_values(terms, options, None, false)?;
        let waits = self.stop_of(terms, options).is_some() || pegs::peg_of(options).is_some();
        self.check_limits(session, firm, terms, options, None)?;
        self.check_funds(firm, terms, options, None)?;
        let slack = usize::from(self.fault == Fault::BoundOffByOne);
        if waits {
            let full = self.orders.len() >= self.bounds[0] as usize + slack;
            if full || self.extended() >= self.bounds[0].div_ceil(4) {
                return Err(RejectReason::BookFull);
            }
        } else if rests(terms, instrument.state) {
            let full = self.orders.len() >= self.bounds[0] as usize + slack;
            let extended = options.integer(5) != 0;
            let full = full || (extended && self.extended() >= self.bounds[0].div_ceil(4));
            if full || !self.level_free(terms, None) {
                return Err(RejectReason::BookFull);
            }
        }
        if self.takes_last_tenth(terms, options) {
            return Err(RejectReason::BookFull);
        }
        Ok(firm)
    }

    /// Whether an order outside the band would use a table of which nine tenths are taken.
    fn takes_last_tenth(&self, terms: &Terms, options: &Read) -> bool {
        let instrument = &self.instruments[&terms.instrument];
        let buy = is_buy(terms.side);
        let Some(edge) = instrument.edge(buy) else {
            return false;
        };
        let (stop, peg) = (self.stop_of(terms, options), pegs::peg_of(options));
        let is_distant = match peg {
            Some(peg) => self.price_of_peg(peg, terms).is_none_or(|(_, price)| instrument.is_beyond_edge(!buy, price)),
            None => {
                (terms.price < MARKET && instrument.is_beyond_edge(!buy, terms.price))
                    || stop.is_some_and(|stop| !stop.is_reached(buy, edge))
                    || (terms.cross_type == b'C' && instrument.state != b'L')
            }
        };
        let waits = stop.is_some() || peg.is_some();
        if !self.has_0_5() || !is_distant || !(waits || rests(terms, instrument.state)) {
            return false;
        }
        let is_taken = |used: usize, all: u32| 10 * used >= 9 * all as usize;
        let [orders_max, _, _, _, levels_max] = self.bounds;
        let takes = is_taken(self.orders.len(), orders_max)
            || ((waits || options.integer(5) != 0) && is_taken(self.extended() as usize, orders_max.div_ceil(4)))
            || (!waits && is_taken(self.levels(None).len(), levels_max));
        self.last_tenth.update(|count| count + usize::from(takes));
        takes
    }

    /// Number of live orders with a display size, a trigger or a peg.
    pub(super) fn extended(&self) -> u32 {
        let extended = |order: &&Order| is_extended(order);
        self.orders.iter().filter(extended).count() as u32
    }

    /// Returns an order's expiry time, or 0 if it does not expire. `None`: time in force and
    /// options conflict.
    pub(crate) fn deadline(&self, terms: &Terms, options: &Read, inherited: Option<u64>) -> Option<u64> {
        let seconds = options.integer(15);
        let date = options.integer(204);
        match terms.time_in_force {
            b'0' | b'1' | b'3' if seconds == 0 && date == 0 => Some(0),
            b'6' if inherited.is_some() => inherited,
            b'6' if (1..86_400).contains(&seconds) && date == 0 => Some(self.now + seconds * 1_000_000_000),
            b'6' if seconds == 0 && date > self.now => Some(date),
            _ => None,
        }
    }

    /// Returns the auctions for which an auction-only order entered now is eligible.
    pub(crate) fn only(&self, terms: &Terms) -> Only {
        let state = self.instruments[&terms.instrument].state;
        match terms.cross_type {
            b'C' => Only::Close,
            b'O' | b'H' => Only::Call,
            _ if terms.price < MARKET || !accumulates(state) => Only::Any,
            _ if state == b'L' => Only::Close,
            _ => Only::Call,
        }
    }

    /// Returns whether a price level is available for these terms once the order at `without` is
    /// removed.
    pub(crate) fn level_free(&self, terms: &Terms, without: Option<usize>) -> bool {
        let place = (terms.instrument, is_buy(terms.side), terms.price.min(MARKET), hidden(terms), self.only(terms));
        let levels = self.levels(without);
        let slack = usize::from(self.fault == Fault::LevelBoundOffByOne);
        levels.len() < self.bounds[4] as usize + slack || levels.contains(&place)
    }

    /// The instrument, side, price, visibility and book of each price level, apart from the order at `without`.
    fn levels(&self, without: Option<usize>) -> BTreeSet<(u32, bool, i64, bool, Only)> {
        let others = self.orders.iter().enumerate().filter(|(at, order)| Some(*at) != without && !order.waits());
        let place = |(_, it): (usize, &Order)| {
            (it.terms.instrument, is_buy(it.terms.side), it.price().min(MARKET), hidden(&it.terms), it.only)
        };
        others.map(place).collect()
    }

    pub(super) fn check_values(
        &self,
        terms: &Terms,
        options: &Read,
        inherited: Option<u64>,
        replaces: bool,
    ) -> Result<(), RejectReason> {
        let instrument = &self.instruments[&terms.instrument];
        let fail = |bad: bool, reason| if bad { Err(reason) } else { Ok(()) };
        fail(!b"BSTE".contains(&terms.side), RejectReason::InvalidSide)?;
        self.check_amount(terms, options, replaces)?;
        let lot = instrument.lot_size;
        let quantity = terms.quantity;
        let slack = |fault| u64::from(self.fault == fault);
        let odd = quantity == 0
            || u64::from(quantity) + slack(Fault::QuantityMaxOffByOne)
                > self.feature_for("quantity_max", terms.instrument)
            || !quantity.is_multiple_of(lot);
        fail(odd, RejectReason::InvalidQuantity)?;
        let state = instrument.state;
        let immediate = terms.time_in_force == b'3';
        fail(immediate && accumulates(state), RejectReason::IocNotAllowed)?;
        fail(!b"0136".contains(&terms.time_in_force), RejectReason::InvalidTimeInForce)?;
        let deadline = self.deadline(terms, options, inherited);
        fail(deadline.is_none(), RejectReason::InvalidExpiry)?;
        fail(!b"APRO".contains(&terms.capacity), RejectReason::InvalidCapacity)?;
        let cross = terms.cross_type != b'N';
        let may_cross = match terms.cross_type {
            b'O' => b"PO".contains(&state),
            b'H' => state == b'V',
            b'C' => true,
            _ => false,
        };
        let waits = self.stop_of(terms, options).is_some();
        let may_cross = (may_cross || replaces) && terms.time_in_force == b'0' && !waits;
        fail(cross && !may_cross, RejectReason::InvalidCrossOrder)?;
        fail(!b"YAN".contains(&terms.display), RejectReason::InvalidDisplay)?;
        let is_market = [instrument.market(), 0x7FFF_FFFF].contains(&terms.price);
        let floor = options.integer(5);
        let random = options.integer(13);
        let bad = terms.time_in_force == b'3'
            || hidden(terms)
            || cross
            || is_market
            || !floor.is_multiple_of(u64::from(lot))
            || floor.saturating_sub(random)
                * (self.feature_for("displays_max", terms.instrument) + slack(Fault::DisplaysOffByOne))
                < u64::from(quantity);
        let odd = random != 0 && (random >= floor || !random.is_multiple_of(u64::from(lot)));
        fail((floor != 0 && bad) || odd, RejectReason::InvalidMaxFloor)?;
        self.check_peg(terms, options)?;
        fail(options.values.contains_key(&14), RejectReason::RoutingNotAllowed)?;
        fail(terms.intermarket_sweep != b'N', RejectReason::IsoNotAllowed)?;
        let post_only = options.letter(12, b'N') == b'P';
        fail(post_only && (terms.time_in_force == b'3' || cross), RejectReason::InvalidPostOnly)?;
        let min = options.integer(3) as u32;
        let odd = !min.is_multiple_of(lot) && self.fault != Fault::MinimumNotInLots;
        let bad = terms.time_in_force != b'3' || min > quantity || odd;
        fail(min != 0 && bad, RejectReason::InvalidMinQuantity)?;
        let price = terms.price;
        let bad = !instrument.has_price(price)
            || price + slack(Fault::PriceMaxOffByOne).cast_signed()
                > self.feature_for("price_max", terms.instrument).cast_signed()
            || !self.on_tick(instrument, price);
        fail((!is_market || post_only) && bad, RejectReason::InvalidPrice)?;
        fail(!self.stop_is_right(terms, options), RejectReason::InvalidPrice)?;
        let lacks_price = instrument.band.is_some() && instrument.reference.is_none();
        fail(lacks_price && self.ledger.is_funded(terms.instrument), RejectReason::NoReferencePrice)?;
        let rejects = !instrument.parameters.calls && !instrument.parameters.reprices;
        let takes = state == b'T' && !cross && price < MARKET && rejects;
        let stop = self.stop_of(terms, options).is_some();
        // Where `price_max` ends the band, a bid beyond it gets the reason of that limit.
        let is_capped = instrument.is_above_price_max(price) && instrument.is_within_width(price);
        let beyond = takes && !is_capped && self.beyond_collar(terms.instrument, is_buy(terms.side), price);
        let plain = !stop && pegs::peg_of(options).is_none();
        let evades = self.is_corrected() && instrument.is_collared() && state == b'V' && is_market && !cross && !stop;
        self.corrected[1].update(|count| count + usize::from(evades));
        fail(evades, RejectReason::InvalidPrice)?;
        fail(beyond && plain, RejectReason::InvalidPrice)
    }

    /// The options of a replacement, and its inherited deadline. Absent options keep the original's
    /// value; firm and group are always the original's.
    pub(super) fn inherit(
        &self,
        original: &Order,
        given: &BTreeMap<u16, Vec<u8>>,
        time_in_force: u8,
        display: u8,
    ) -> (BTreeMap<u16, Vec<u8>>, Option<u64>) {
        let mut merged = given.clone();
        for tag in [2, 4, 12, 16, 24, 203] {
            let kept = original.terms.options.iter().find(|(kept, _)| *kept == tag);
            if tag == 2 || tag == 24 {
                merged.remove(&tag);
            }
            if let Some((_, value)) = kept {
                // The firm is that of the original order, with its current code.
                let value = if tag == 2 { self.firms[&original.firm].to_vec() } else { value.clone() };
                merged.entry(tag).or_insert(value);
            }
        }
        let shows = original.terms.options.contains(&(205, b"Y".to_vec()));
        if shows && self.feature("attribution") == 1 && self.fault != Fault::ReplaceDropsAttribution {
            merged.entry(205).or_insert(b"Y".to_vec());
        }
        let displayed = time_in_force != b'3' && display != b'N';
        if original.floor != 0 && displayed && !merged.contains_key(&5) {
            merged.insert(5, original.floor.to_le_bytes().to_vec());
            if original.random != 0 {
                let random = original.random.to_le_bytes().to_vec();
                merged.entry(13).or_insert(random);
            }
        }
        let mut inherited = None;
        let given = merged.contains_key(&15) || merged.contains_key(&204);
        if time_in_force == b'6' && original.deadline != 0 && !given {
            inherited = Some(original.deadline);
            if self.fault == Fault::ReplaceDropsDeadline {
                inherited = Some(self.now + 1_000_000_000);
            }
            let output = original
                .terms
                .options
                .iter()
                .find(|(tag, value)| [15, 204].contains(tag) && value.iter().any(|b| *b != 0));
            let (tag, value) = output.unwrap().clone();
            merged.insert(tag, value);
        }
        let silent = !(200..=202).any(|tag| merged.contains_key(&tag));
        let silent = silent && self.fault != Fault::ReplaceDropsStop;
        if let Some(stop) = original.stop.filter(|_| silent && time_in_force != b'3') {
            stop.replacement_options(&self.instruments[&original.terms.instrument], &mut merged);
        }
        let silent = !(6..=7).any(|tag| merged.contains_key(&tag));
        let plain = time_in_force == b'3' || display != b'N';
        if let Some(peg) = original.peg.filter(|_| silent && !plain) {
            peg.replacement_options(&mut merged);
        }
        (merged, inherited)
    }

    pub(crate) fn replace(&mut self, session: u32, body: &ReplaceOrder, options: &Read) {
        let user_ref = UserRef { number: body.user_ref_num, index: options.channel() };
        let Some(at) = self.find(session, user_ref.index, body.original_user_ref_num) else {
            return;
        };
        if self.cancel_if_expired(at) {
            return;
        }
        if !self.is_new(session, user_ref.index, user_ref.number) {
            return;
        }
        if self.is_in_use(session, user_ref) {
            self.consume_number(session, user_ref.index, user_ref.number);
            return self.reject(session, user_ref, RejectReason::UserRefInUse, body.client_order_id);
        }
        if self.is_stale(session, options) {
            return self.cancel_at(at, CancelReason::User);
        }
        let original = self.orders[at].clone();
        let state = self.instruments[&original.terms.instrument].state;
        let who = &self.sessions[&session];
        let restriction = self.restriction(session, options);
        let shut = self.shut(session, original.firm);
        let blocked = match state {
            _ if restriction.is_some() => restriction,
            b'C' => Some(RejectReason::DestinationClosed),
            _ if !who.is_broker && who.firm != original.firm && !who.permitted.contains(&original.firm) => {
                Some(RejectReason::FirmNotAuthorized)
            }
            _ if !who.order_entry => Some(RejectReason::NoOrderEntry),
            _ if shut.is_some() => shut,
            _ if who.disabled.contains(&original.firm) => Some(RejectReason::DisabledByClient),
            _ if self.has_tripped(session, &original.terms) => Some(RejectReason::ProtectionTripped),
            b'H' => Some(RejectReason::Halted),
            _ => None,
        };
        if let Some(reason) = blocked {
            self.consume_number(session, user_ref.index, user_ref.number);
            self.reject(session, user_ref, reason, body.client_order_id);
            return;
        }
        let (merged, inherited) = self.inherit(&original, &options.values, body.time_in_force, body.display);
        let merged = Read { values: merged, ..*options };
        let mut terms = original.terms.clone();
        terms.user_ref = user_ref;
        terms.side = merged.letter(27, original.terms.side);
        terms.quantity = body.quantity;
        terms.price = body.price;
        terms.time_in_force = body.time_in_force;
        terms.display = body.display;
        terms.intermarket_sweep = body.intermarket_sweep;
        terms.client_order_id = body.client_order_id;
        terms.options = merged.echo();
        let valid = !merged.faulty
            && !merged.not_built(self.feature("professional_customers") == 1)
            && body.quantity > original.executed
            && self.check_values(&terms, &merged, inherited, true).is_ok()
            && is_buy(terms.side) == is_buy(original.terms.side)
            && merged.integer(3) as u32 <= body.quantity - original.executed;
        if !valid {
            self.cancel_at(at, CancelReason::User);
            return;
        }
        self.consume_number(session, user_ref.index, user_ref.number);
        let stop = self.stop_of(&terms, &merged);
        let peg = pegs::peg_of(&merged);
        let waits = stop.is_some() || peg.is_some();
        let extends = merged.integer(5) != 0 || waits;
        let full = extends && !is_extended(&original) && self.extended() >= self.bounds[0].div_ceil(4);
        let no_level = !waits && !self.level_free(&terms, Some(at));
        let is_reserved = self.takes_last_tenth(&terms, &merged);
        if is_reserved || ((rests(&terms, state) || waits) && (full || no_level)) {
            self.reject(session, user_ref, RejectReason::BookFull, body.client_order_id);
            return;
        }
        let limits = self.check_limits(session, original.firm, &terms, &merged, Some(at));
        if let Err(reason) = limits.and_then(|()| self.check_funds(original.firm, &terms, &merged, Some(at))) {
            self.reject(session, user_ref, reason, body.client_order_id);
            return;
        }
        self.orders.remove(at);
        let executed = if self.fault == Fault::ReplaceIgnoresExecuted { 0 } else { original.executed };
        let open = body.quantity - executed;
        self.references += 1;
        terms.order_reference = self.references;
        let output = Terms { quantity: open, ..terms.clone() };
        self.emit(session, Message::Replaced(original.terms.user_ref.number, output));
        let deadline = self.deadline(&terms, &merged, inherited).unwrap();
        let order = Order {
            valuation: self.valuation(&terms, &merged),
            terms,
            session,
            firm: original.firm,
            open,
            executed,
            first: 0,
            floor: merged.integer(5) as u32,
            random: merged.integer(13) as u32,
            refreshed: 0,
            shown: 0,
            displayed_in_call: None,
            drawn: None,
            deadline,
            by_date: merged.integer(204) != 0,
            only: Only::Any,
            stop,
            peg,
        };
        self.act_or_wait(order, merged.integer(3) as u32);
        if self.fault == Fault::ReplaceKeepsPriority && self.orders.len() > at {
            let last = self.orders.pop().unwrap();
            self.orders.insert(at, last);
        }
    }
}

fn is_extended(order: &Order) -> bool {
    order.floor != 0 || order.stop.is_some() || order.peg.is_some()
}
