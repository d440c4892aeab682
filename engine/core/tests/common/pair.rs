//! Applies the same batches to the state machine and the oracle, and compares them after each
//! batch.

use super::flow::{Step, allocated};
use super::oracle::Oracle;
use super::oracle::fault::Fault;
use super::*;
use lockstep_core::{FeatureState, REGISTRY, inspect};
use lockstep_record::Quantity;
use std::collections::BTreeMap;

/// Capacities for open orders and price levels. Each stream uses one pair, so that each capacity is
/// reached by some streams.
pub const BOUNDS: [(u32, u32); 2] = [(28, 40), (200, 15)];

/// At least the number of records for which the machine prefetches.
const PREFETCH_DISTANCE: usize = 16;

/// Counts what happened in a stream, so that a test can assert its coverage.
#[derive(Default, Debug)]
pub struct Coverage {
    pub commands: usize,
    pub events: usize,
    pub live_max: usize,
    /// Auctions that traded, and orders that a collar stopped.
    pub uncrossed: usize,
    pub stopped: usize,
    /// Orders that the work limit cancelled, and records after which it deferred triggered orders.
    pub limited: usize,
    pub backlogged: usize,
    /// Contracts that expired, settlements, and orders in instruments that reuse a locate.
    pub contracts: [usize; 3],
    pub reloads: usize,
    /// Triggered stops, and those among them that were not the first of their record.
    pub triggered: usize,
    pub chained: usize,
    /// Number of prices at which more than one order got an allocation.
    pub rounds: usize,
    /// Number of trades with pegged orders.
    pub pegged: usize,
    /// Number of records applied while their own batch had made an event due.
    pub before_due: usize,
    /// Number of days that opened in the middle of a batch.
    pub opened_inside: usize,
    /// See `Expiry` of the oracle.
    pub expired_met: [usize; 5],
    pub too_many_expired: usize,
    pub overlapping_rolls: usize,
    /// Number of day rolls.
    pub rolled: usize,
    /// Number of records in batches longer than the machine's prefetch distance.
    pub in_long_batches: usize,
    /// Number of value changes of each feature, by registry index.
    pub changed: [usize; REGISTRY.len()],
    /// Number of these changes made with untriggered stops, an open auction and partly filled
    /// orders.
    pub changed_while: [usize; 3],
    /// Number of times that an activation and revert on a copy left the state unchanged.
    pub without_trace: usize,
    /// Orders rejected because a live order has their number, and orders restated on request.
    pub in_use: usize,
    pub restated: usize,
    /// Executions at negative, zero and positive prices.
    pub by_sign: [usize; 3],
    /// Executions of more than 2^29 units.
    pub large: usize,
    /// Orders that a notional limit rejected or cancelled.
    pub over_notional: usize,
    /// What happened to funds, by name.
    pub funds: BTreeMap<String, usize>,
}

impl Coverage {
    pub fn add(&mut self, one: &Self) {
        self.commands += one.commands;
        self.events += one.events;
        self.live_max = self.live_max.max(one.live_max);
        self.uncrossed += one.uncrossed;
        self.stopped += one.stopped;
        self.limited += one.limited;
        self.backlogged += one.backlogged;
        self.reloads += one.reloads;
        self.triggered += one.triggered;
        self.chained += one.chained;
        self.rounds += one.rounds;
        self.pegged += one.pegged;
        self.before_due += one.before_due;
        self.opened_inside += one.opened_inside;
        self.rolled += one.rolled;
        self.large += one.large;
        self.over_notional += one.over_notional;
        one.funds.iter().for_each(|(name, more)| *self.funds.entry(name.clone()).or_default() += more);
        let met = self.expired_met.iter_mut().zip(one.expired_met);
        met.for_each(|(all, more)| *all += more);
        self.too_many_expired += one.too_many_expired;
        self.overlapping_rolls += one.overlapping_rolls;
        self.in_long_batches += one.in_long_batches;
        self.without_trace += one.without_trace;
        self.in_use += one.in_use;
        self.restated += one.restated;
        let more = one.changed.iter().chain(&one.changed_while).chain(&one.by_sign).chain(&one.contracts);
        let all =
            self.changed.iter_mut().chain(&mut self.changed_while).chain(&mut self.by_sign).chain(&mut self.contracts);
        all.zip(more).for_each(|(all, more)| *all += more);
    }

    /// Counts the events of one record, or of the start of a batch.
    fn count(&mut self, output: &[Output]) {
        self.events += output.len();
        let mut triggered = 0usize;
        for output in output {
            if let Some(name) = funded::outcome(output) {
                *self.funds.entry(name).or_default() += 1;
            }
            match output {
                Output::Control(Control::DayRolled { .. }) => self.rolled += 1,
                Output::Control(Control::Uncrossed { .. }) => self.uncrossed += 1,
                Output::Control(Control::InstrumentExpired { .. }) => self.contracts[0] += 1,
                Output::Control(Control::InstrumentSettled { .. }) => self.contracts[1] += 1,
                Output::Event { message, .. } => match message {
                    Message::Accepted(terms) if terms.instrument > 65_535 => self.contracts[2] += 1,
                    Message::Canceled(canceled) if canceled.reason == CancelReason::MarketCollar => {
                        self.stopped += 1;
                    }
                    Message::Canceled(canceled) if canceled.reason == CancelReason::WorkLimit => {
                        self.limited += 1;
                    }
                    Message::PriorityUpdate(_) => triggered += 1,
                    Message::Rejected(it) if it.reason == RejectReason::UserRefInUse => self.in_use += 1,
                    Message::OpenOrder(..) => self.restated += 1,
                    Message::Rejected(it)
                        if matches!(
                            it.reason,
                            RejectReason::ExceedsMaxNotional | RejectReason::RiskSingleOrderNotional
                        ) =>
                    {
                        self.over_notional += 1;
                    }
                    Message::Canceled(it) if it.reason == CancelReason::NotionalLimit => self.over_notional += 1,
                    Message::Executed(executed) => {
                        self.large += usize::from(executed.quantity > Quantity(1 << 29));
                        self.by_sign[(executed.price.0.signum() + 1) as usize] += 1
                    }
                    _ => {}
                },
                Output::Control(_) => {}
            }
        }
        self.triggered += triggered;
        self.chained += triggered.saturating_sub(1);
    }
}

pub struct Pair {
    pub driver: Driver,
    pub oracle: Oracle,
    pub coverage: Coverage,
    /// The machine's events that the test has not consumed yet, if it collects them.
    pub events: Option<Vec<Output>>,
    /// `price_min` in ticks, if all commands are moved to prices around zero.
    floor: Option<i32>,
    /// The units to which all commands are moved, if they are not the default ones.
    scaling: Option<scaled::Scaling>,
    /// The open batch, and the oracle's events at its start and for each of its records.
    batch: Vec<Command>,
    wanted: Vec<Vec<Output>>,
}

impl Pair {
    /// An `allocation` of 7 or more means price-time priority.
    pub fn new(fault: Fault, bounds: (u32, u32), allocation: u16) -> Self {
        Self::with(Driver::default(), fault, bounds, allocation)
    }

    /// Like `with`, but every command is moved to prices around zero (`signed.rs`).
    pub fn signed(driver: Driver, fault: Fault, bounds: (u32, u32), allocation: u16, floor: i32) -> Self {
        let mut pair = Self::before_all(driver, fault);
        pair.floor = Some(floor);
        Self::set_up(pair, bounds, allocation)
    }

    /// Like `new`, but every command is moved to other units (`scaled.rs`), and with a `floor` also to prices around
    /// zero.
    pub fn scaled(bounds: (u32, u32), allocation: u16, scaling: scaled::Scaling, floor: Option<i32>) -> Self {
        let mut pair = Self::before_all(Driver::default(), Fault::None);
        pair.scaling = Some(scaling);
        pair.floor = floor;
        Self::set_up(pair, bounds, allocation)
    }

    /// Creates both in their initial state.
    pub fn before_all(driver: Driver, fault: Fault) -> Self {
        Self {
            driver,
            oracle: Oracle::new(fault),
            coverage: Coverage::default(),
            events: None,
            floor: None,
            scaling: None,
            batch: Vec::new(),
            wanted: Vec::new(),
        }
    }

    /// Sets up the pair on the given new driver.
    pub fn with(driver: Driver, fault: Fault, bounds: (u32, u32), allocation: u16) -> Self {
        Self::set_up(Self::before_all(driver, fault), bounds, allocation)
    }

    fn set_up(mut pair: Self, (orders_max, levels_max): (u32, u32), allocation: u16) -> Self {
        for mut command in small_venue() {
            if let Request::SetBounds(bounds) = &mut command.request {
                bounds.open_orders_max = orders_max;
                bounds.price_levels_max = levels_max;
            }
            if matches!(command.request, Request::DefineInstrument(_)) {
                command = allocated(command, allocation.min(7));
            }
            pair.send(&command).unwrap();
        }
        if orders_max == BOUNDS[0].0 {
            pair.send(&risk_bounds(4, 8, 2)).unwrap();
            let grace = SetGrace { grace: 2_000_000 };
            pair.send(&operator(grace)).unwrap();
            let mut leaves = define_session(3, 2, &USERS[2]);
            if let Request::DefineSession(body) = &mut leaves.request {
                body.cancel_on_disconnect = 1;
            }
            pair.send(&leaves).unwrap();
        }
        pair.coverage = Coverage::default();
        pair
    }

    /// Sends one command as its own batch.
    pub fn send(&mut self, command: &Command) -> Result<(), String> {
        self.begin_batch();
        self.add(command);
        self.end_batch()
    }

    /// Opens a batch, 1 ns after the previous one. The oracle applies each command immediately, so
    /// that the next command can depend on its state. The machine applies them when the batch is
    /// closed.
    pub fn begin_batch(&mut self) {
        let begin = self.oracle.begin_batch(self.driver.timestamp + 1);
        self.wanted.push(begin);
    }

    pub fn add(&mut self, command: &Command) {
        let moved = self.floor.map(|floor| signed::around_zero(command, floor));
        let command = moved.as_ref().unwrap_or(command);
        let moved = self.scaling.map(|scaling| scaling.apply(command));
        let command = moved.as_ref().unwrap_or(command);
        let now = self.oracle.now();
        let is_due = self.oracle.next_deadline().is_some_and(|at| at <= now);
        let is_sliced = self.oracle.has_backlog() || self.oracle.is_expiring();
        self.coverage.before_due += usize::from(is_due && !is_sliced);
        self.wanted.push(self.oracle.apply_next(command));
        self.coverage.backlogged += usize::from(self.oracle.has_backlog());
        self.batch.push(command.clone());
        self.coverage.live_max = self.coverage.live_max.max(self.oracle.live());
    }

    /// Passes the open batch to the machine, and compares the events of each record.
    pub fn end_batch(&mut self) -> Result<(), String> {
        let commands = std::mem::take(&mut self.batch);
        let mut wanted = std::mem::take(&mut self.wanted);
        wanted.last_mut().unwrap().extend(self.oracle.end_batch());
        let output = self.driver.send_by_record(&commands)?;
        assert_eq!(output.len(), wanted.len());
        if let Some(events) = &mut self.events {
            events.extend(output.iter().flatten().cloned());
        }
        for (at, (output, wanted)) in output.iter().zip(&wanted).enumerate() {
            if output != wanted {
                let whose = match at.checked_sub(1) {
                    None => format!("start of a batch of {}", commands.len()),
                    Some(at) => format!("{at} of {}: {:?}", commands.len(), commands[at]),
                };
                return Err(difference(&whose, output, wanted));
            }
            self.coverage.count(output);
            self.count_changes(output);
            let opened = |output: &Output| matches!(output, Output::Control(Control::DayOpened { .. }));
            let is_inside = (2..commands.len()).contains(&at);
            self.coverage.opened_inside += usize::from(is_inside && output.iter().any(opened));
        }
        self.coverage.commands += commands.len();
        if commands.len() > PREFETCH_DISTANCE {
            self.coverage.in_long_batches += commands.len();
        }
        (self.coverage.rounds, self.coverage.pegged) = (self.oracle.rounds, self.oracle.pegged);
        self.coverage.expired_met = self.oracle.expiry.met;
        self.coverage.too_many_expired = self.oracle.expiry.too_many;
        self.coverage.overlapping_rolls = self.oracle.expiry.overlaps;
        Ok(())
    }

    fn count_changes(&mut self, output: &[Output]) {
        for output in output {
            if let Output::Control(Control::FeatureChanged { feature, why, .. }) = output
                && matches!(*why as u8, b'A' | b'R' | b'G')
            {
                self.coverage.changed[*feature as usize - 1] += 1;
                let now = self.oracle.situation();
                for (count, is_so) in self.coverage.changed_while.iter_mut().zip(now) {
                    *count += usize::from(is_so);
                }
            }
        }
    }

    /// Activates and immediately reverts a feature on a copy. The state must be unchanged.
    pub fn leaves_no_trace(&mut self, pick: u16) -> Result<(), String> {
        let feature = &REGISTRY[usize::from(pick) % REGISTRY.len()];
        // After another change, an instrument's override is no longer the latest change.
        let mut own = self.driver.machine.overrides().iter();
        let has_latest = own.any(|own| own.feature == feature && own.is_latest);
        if self.driver.machine.feature_state(feature) != FeatureState::default() || has_latest {
            return Ok(());
        }
        let value = feature.highest.min(feature.lowest.max(101));
        let mut changed = self.driver.copy();
        let mut same = self.driver.copy();
        let output = changed.send(&[activate(feature.name, value), revert(feature.name)]);
        same.send(&[]);
        // Each record continues a backlog, so the two copies differ for another reason.
        if same.machine.next_deadline() == Some(same.machine.last_timestamp()) {
            return Ok(());
        }
        let is_change = |output: &Output| matches!(output, Output::Control(Control::FeatureChanged { feature: number, .. }) if *number == feature.number);
        // Either command may be refused because of a dependency between features.
        if output.iter().filter(|output| is_change(output)).count() != 2 {
            return Ok(());
        }
        let machine = &same.machine;
        if feature.name == "corrections_0_4" && machine.instruments().any(|it| machine.collars(it.instrument).is_some())
        {
            // A band takes over the reference price, and cancels the orders beyond it. The rest must be gone.
            return changed.reload();
        }
        self.coverage.without_trace += 1;
        if content(&changed.machine) == content(&same.machine) {
            Ok(())
        } else {
            Err(format!("activating and reverting {} changed the state", feature.name))
        }
    }

    /// Sometimes advances the time or begins a new term.
    pub fn pass_time(&mut self, step: &Step) -> Result<(), String> {
        if step.variation % 16 == 15 {
            // Orders expire.
            self.driver.timestamp += u64::from(step.pick) * 100_000;
        }
        if step.variation % 8 == 1
            && let Some(at) = self.oracle.next_change()
        {
            self.driver.timestamp = self.driver.timestamp.max(at);
        }
        // Time advances in all these cases. If each term began 1 ns after the last batch, auctions
        // would rarely be overdue, and few streams would test whether they trade after an outage.
        match step.variation {
            399 if step.kind < 600 => self.term_start(),
            383 if self.oracle.is_in_auction() => self.term_start(),
            _ => Ok(()),
        }
    }

    pub fn term_start(&mut self) -> Result<(), String> {
        // This depends on the time, so that both kinds of start occur.
        let after_outage = self.driver.timestamp.is_multiple_of(2);
        let output = if after_outage { self.driver.term_start_after_outage() } else { self.driver.term_start() };
        if let Some(events) = &mut self.events {
            events.extend(output.iter().cloned());
        }
        let now = self.driver.timestamp;
        let wanted = self.oracle.term_start(now, after_outage);
        if output != wanted {
            return Err(difference("term start", &output, &wanted));
        }
        Ok(())
    }

    /// Writes an image and continues with the state loaded from it.
    pub fn reload(&mut self) -> Result<(), String> {
        self.coverage.reloads += 1;
        self.driver.reload()
    }

    pub fn compare_books(&self) -> Result<(), String> {
        let machine = &self.driver.machine;
        let view = |p: inspect::PositionView| {
            let shares = [p.bought, p.sold, p.open_buy, p.open_sell].map(i128::from);
            let [bought, sold, bids, asks] = shares;
            ((p.firm.0, p.instrument.0), [p.net, bought, sold, bids, asks])
        };
        let mut positions: Vec<_> = machine.positions().map(view).collect();
        positions.sort_unstable();
        let wanted = self.oracle.positions();
        if positions != wanted {
            return Err(format!("machine: {positions:?}\noracle: {wanted:?}"));
        }
        self.compare_listings()?;
        self.compare_balances()?;
        for instrument in self.oracle.instrument_ids() {
            let id = InstrumentId(instrument);
            self.compare_phase(id)?;
            for side in [Side::Buy, Side::Sell] {
                let view = |o: inspect::OrderView| {
                    let number = o.user_ref.number;
                    let channel = o.user_ref.index;
                    (o.session.0, number, channel, o.price.0, (o.open.0, o.shown.0), o.executed.0, o.reference.0)
                };
                let orders: Vec<_> = machine.book_orders(id, side).map(view).collect();
                let wanted = self.oracle.side(instrument, side == Side::Buy);
                if orders != wanted {
                    return Err(format!("{id} {side:?}\nmachine: {orders:?}\noracle: {wanted:?}"));
                }
                let depth: u64 = machine.depth(id, side).map(|level| level.quantity).sum();
                let displayed = machine
                    .book_orders(id, side)
                    .filter(|order| order.display != b'N' && order.cross_type == b'N')
                    .filter(|order| order.price.0 < 2_000_000_000);
                let open: u64 = displayed.map(|order| u64::from(order.shown)).sum();
                if depth != open {
                    return Err(format!("{id} {side:?}: depth {depth}, orders {open}"));
                }
            }
        }
        Ok(())
    }
}

impl Pair {
    fn compare_balances(&self) -> Result<(), String> {
        let balances: Vec<_> =
            self.driver.machine.balances().map(|it| (it.firm.0, it.asset, it.total, it.held)).collect();
        let wanted = self.oracle.balances();
        if balances == wanted { Ok(()) } else { Err(format!("machine: {balances:?}\noracle: {wanted:?}")) }
    }

    /// Compares the ids, locates, expiry times and settlement prices of all instruments.
    fn compare_listings(&self) -> Result<(), String> {
        let view = |it: inspect::InstrumentView| {
            let expires_at = it.expires_at.map(|at| at.0);
            let price = it.settlement_price.map(|it| it.0);
            (it.instrument.0, (it.locate.0, expires_at, price))
        };
        let listed: Vec<_> = self.driver.machine.instruments().map(view).collect();
        let ids = self.oracle.instrument_ids().into_iter();
        let mut wanted: Vec<_> = ids.map(|id| (id, self.oracle.contract(id))).collect();
        wanted.sort_unstable();
        if listed != wanted {
            return Err(format!("machine: {listed:?}\noracle: {wanted:?}"));
        }
        Ok(())
    }

    /// Compares the trading state, the daily prices, the indicative auction result and the next
    /// deadline.
    fn compare_phase(&self, id: InstrumentId) -> Result<(), String> {
        let machine = &self.driver.machine;
        let view = machine.instruments().find(|view| view.instrument == id);
        let state = view.map(|view| view.state as u8);
        if state != self.oracle.state(id.0) {
            return Err(format!("{id}: {state:?}, {:?}", self.oracle.state(id.0)));
        }
        let Some(state) = state else { return Ok(()) };
        let prices = machine.statistics(id);
        let wanted = self.oracle.prices(id.0);
        if prices != wanted {
            return Err(format!("{id}\nmachine: {prices:?}\noracle: {wanted:?}"));
        }
        let reference = machine.auction(id).and_then(|auction| auction.reference_price);
        if reference != self.oracle.reference_price(id.0) {
            return Err(format!("{id}: reference price {reference:?}, {:?}", self.oracle.reference_price(id.0)));
        }
        let outcome = machine.auction(id).and_then(|auction| auction.outcome);
        let outcome = outcome.map(|o| (o.price.0, o.quantity, o.imbalance, o.imbalance_side));
        let accumulates = b"POVL".contains(&state);
        let wanted = self.oracle.outcome(id.0, state).filter(|_| accumulates);
        if outcome != wanted {
            return Err(format!("{id} auction: {outcome:?}, oracle {wanted:?}"));
        }
        let next = machine.next_deadline();
        let wanted = self.oracle.next_deadline();
        // A migration requests batches until it is complete.
        if !machine.is_migrating() && next.map(|time| time.0) != wanted {
            return Err(format!("next deadline {next:?}, oracle {wanted:?}"));
        }
        Ok(())
    }
}

/// Returns the first line that differs, with the lines before it.
fn difference(whose: &str, output: &[Output], wanted: &[Output]) -> String {
    let same = output.iter().zip(wanted).take_while(|(output, wanted)| output == wanted).count();
    let before: Vec<String> = output[..same].iter().map(ToString::to_string).collect();
    let output = output.get(same);
    let wanted = wanted.get(same);
    format!("{whose}\nboth: {before:#?}\nmachine: {output:?}\noracle: {wanted:?}")
}
