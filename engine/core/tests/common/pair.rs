//! Gives the same batches to the state machine and the naive venue, and compares them after each batch.

use super::flow::{Step, allocated};
use super::oracle::Oracle;
use super::oracle::fault::Fault;
use super::*;
use lockstep_core::{FeatureState, REGISTRY, inspect};

/// Bounds for open orders and price levels. Each stream has one of these pairs, so that some streams reach each bound.
pub const BOUNDS: [(u32, u32); 2] = [(28, 40), (200, 15)];

/// At least the number of records for which the machine prefetches.
const LOOK_AHEAD: usize = 16;

/// Counts what happened in a stream, so that a test can check that it did enough.
#[derive(Default, Debug)]
pub struct Done {
    pub commands: usize,
    pub events: usize,
    pub live_max: usize,
    /// Auctions that traded, and orders that a collar stopped.
    pub uncrossed: usize,
    pub stopped: usize,
    /// Orders that the work limit cancelled, and records after which triggered orders waited because of it.
    pub limited: usize,
    pub backlogged: usize,
    pub reloads: usize,
    /// Stops that were triggered, and of these the second and later ones of one record.
    pub triggered: usize,
    pub chained: usize,
    /// Number of prices at which more than one order got a share.
    pub rounds: usize,
    /// How often an order traded with a pegged one.
    pub pegged: usize,
    /// Number of records that came while an event was due because of their own batch.
    pub before_due: usize,
    /// Number of days that opened in the middle of a batch.
    pub opened_inside: usize,
    /// Number of records in batches which are longer than the machine's look-ahead.
    pub in_long_batches: usize,
    /// How often each feature got another value, by its place in the registry.
    pub changed: [usize; REGISTRY.len()],
    /// How many of these changes came while stops waited, an auction was open, and orders were partly filled.
    pub changed_while: [usize; 3],
    /// How often a feature was activated and taken back on a copy, and left no trace.
    pub without_trace: usize,
}

impl Done {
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
        self.in_long_batches += one.in_long_batches;
        self.without_trace += one.without_trace;
        let more = one.changed.iter().chain(&one.changed_while);
        let all = self.changed.iter_mut().chain(&mut self.changed_while);
        all.zip(more).for_each(|(all, more)| *all += more);
    }

    /// Counts the events of one record, or of the start of a batch.
    fn count(&mut self, said: &[Said]) {
        self.events += said.len();
        let mut triggered = 0usize;
        for said in said {
            match said {
                Said::Control(Control::Uncrossed { .. }) => self.uncrossed += 1,
                Said::Event { what, .. } => match what {
                    What::Canceled(canceled) if canceled.reason == CancelReason::MarketCollar => {
                        self.stopped += 1;
                    }
                    What::Canceled(canceled) if canceled.reason == CancelReason::WorkLimit => {
                        self.limited += 1;
                    }
                    What::PriorityUpdate(_) => triggered += 1,
                    _ => {}
                },
                Said::Control(_) => {}
            }
        }
        self.triggered += triggered;
        self.chained += triggered.saturating_sub(1);
    }
}

pub struct Pair {
    pub driver: Driver,
    pub oracle: Oracle,
    pub done: Done,
    /// The machine's events that the test has not taken yet, if it wants them.
    pub events: Option<Vec<Said>>,
    /// The open batch, and the naive venue's events at its start and for each of its records.
    batch: Vec<Command>,
    wanted: Vec<Vec<Said>>,
}

impl Pair {
    /// An `allocation` of 7 or more means price-time priority.
    pub fn new(fault: Fault, bounds: (u32, u32), allocation: u16) -> Self {
        Self::with(Driver::default(), fault, bounds, allocation)
    }

    /// Both before their first record.
    pub fn before_all(driver: Driver, fault: Fault) -> Self {
        Self {
            driver,
            oracle: Oracle::new(fault),
            done: Done::default(),
            events: None,
            batch: Vec::new(),
            wanted: Vec::new(),
        }
    }

    /// The same with a new driver.
    pub fn with(
        driver: Driver,
        fault: Fault,
        (orders_max, levels_max): (u32, u32),
        allocation: u16,
    ) -> Self {
        let mut pair = Self::before_all(driver, fault);
        for mut command in small_venue() {
            if let Request::SetBounds(bounds) = &mut command.request {
                (bounds.open_orders_max, bounds.price_levels_max) = (orders_max, levels_max);
            }
            if matches!(command.request, Request::DefineInstrument(_)) {
                command = allocated(command, allocation.min(7));
            }
            pair.tell(&command).unwrap();
        }
        if orders_max == BOUNDS[0].0 {
            pair.tell(&risk_bounds(4, 8, 2)).unwrap();
            let grace = SetGrace { grace: 2_000_000 };
            pair.tell(&operator(grace)).unwrap();
            let mut leaves = define_session(3, 2, &USERS[2]);
            if let Request::DefineSession(body) = &mut leaves.request {
                body.cancel_on_disconnect = 1;
            }
            pair.tell(&leaves).unwrap();
        }
        pair.done = Done::default();
        pair
    }

    /// Sends one command as its own batch.
    pub fn tell(&mut self, command: &Command) -> Result<(), String> {
        self.begin_batch();
        self.add(command);
        self.end_batch()
    }

    /// Opens a batch, one ns after the last. The naive venue gets each command at once, so that the next command can
    /// refer to its state. The machine gets all of them when the batch is closed.
    pub fn begin_batch(&mut self) {
        let begin = self.oracle.begin_batch(self.driver.timestamp + 1);
        self.wanted.push(begin);
    }

    pub fn add(&mut self, command: &Command) {
        let now = self.oracle.now();
        let is_due = self.oracle.next_deadline().is_some_and(|at| at <= now);
        self.done.before_due += usize::from(is_due && !self.oracle.has_backlog());
        self.wanted.push(self.oracle.tell_next(command));
        self.done.backlogged += usize::from(self.oracle.has_backlog());
        self.batch.push(command.clone());
        self.done.live_max = self.done.live_max.max(self.oracle.live());
    }

    /// Passes the open batch to the machine, and compares the events of each record.
    pub fn end_batch(&mut self) -> Result<(), String> {
        let commands = std::mem::take(&mut self.batch);
        let mut wanted = std::mem::take(&mut self.wanted);
        wanted.last_mut().unwrap().extend(self.oracle.end_batch());
        let said = self.driver.tell_each(&commands)?;
        assert_eq!(said.len(), wanted.len());
        if let Some(events) = &mut self.events {
            events.extend(said.iter().flatten().cloned());
        }
        for (at, (said, wanted)) in said.iter().zip(&wanted).enumerate() {
            if said != wanted {
                let whose = match at.checked_sub(1) {
                    None => format!("begin of a batch of {}", commands.len()),
                    Some(at) => format!("{at} of {}: {:?}", commands.len(), commands[at]),
                };
                return Err(difference(&whose, said, wanted));
            }
            self.done.count(said);
            self.count_changes(said);
            let opened = |said: &Said| matches!(said, Said::Control(Control::DayOpened { .. }));
            let is_inside = (2..commands.len()).contains(&at);
            self.done.opened_inside += usize::from(is_inside && said.iter().any(opened));
        }
        self.done.commands += commands.len();
        if commands.len() > LOOK_AHEAD {
            self.done.in_long_batches += commands.len();
        }
        (self.done.rounds, self.done.pegged) = (self.oracle.rounds, self.oracle.pegged);
        Ok(())
    }

    fn count_changes(&mut self, said: &[Said]) {
        for said in said {
            if let Said::Control(Control::FeatureChanged { feature, why, .. }) = said
                && matches!(*why as u8, b'A' | b'R' | b'G')
            {
                self.done.changed[*feature as usize - 1] += 1;
                let now = self.oracle.situation();
                for (count, is_so) in self.done.changed_while.iter_mut().zip(now) {
                    *count += usize::from(is_so);
                }
            }
        }
    }

    /// Activates a feature and takes it back, on a copy. If nothing came between, the state must be as if nothing had
    /// been.
    pub fn leaves_no_trace(&mut self, pick: u16) -> Result<(), String> {
        let feature = &REGISTRY[usize::from(pick) % REGISTRY.len()];
        // After another change, an instrument's value is no longer the latest change.
        let mut own = self.driver.machine.own_values().iter();
        let has_latest = own.any(|own| own.feature == feature && own.is_latest);
        if self.driver.machine.feature_state(feature) != FeatureState::default() || has_latest {
            return Ok(());
        }
        let value = feature.highest.min(feature.lowest.max(101));
        let (mut changed, mut same) = (self.driver.copy(), self.driver.copy());
        let said = changed.tell(&[activate(feature.name, value), revert(feature.name)]);
        same.tell(&[]);
        // Each record continues a backlog, so the two copies differ for another reason.
        if same.machine.next_deadline() == Some(same.machine.last_timestamp()) {
            return Ok(());
        }
        let is_change = |said: &Said| matches!(said, Said::Control(Control::FeatureChanged { feature: number, .. }) if *number == feature.number);
        // Both may be refused: another feature may need it, or it may need another one.
        if said.iter().filter(|said| is_change(said)).count() != 2 {
            return Ok(());
        }
        self.done.without_trace += 1;
        match content(&changed.machine) == content(&same.machine) {
            true => Ok(()),
            false => Err(format!("{} left a trace", feature.name)),
        }
    }

    /// Sometimes moves the time or begins a new term.
    pub fn pass_time(&mut self, step: &Step) -> Result<(), String> {
        if step.twist % 16 == 15 {
            // Orders expire.
            self.driver.timestamp += u64::from(step.pick) * 100_000;
        }
        if step.twist % 8 == 1
            && let Some(at) = self.oracle.next_change()
        {
            self.driver.timestamp = self.driver.timestamp.max(at);
        }
        // Story: each term began 1 ns after the last batch. So auctions were hardly ever due, and few streams showed whether
        // they trade after an outage. At all of these twists, time has passed.
        match step.twist {
            399 if step.what < 600 => self.term_start(),
            383 if self.oracle.is_in_auction() => self.term_start(),
            _ => Ok(()),
        }
    }

    pub fn term_start(&mut self) -> Result<(), String> {
        // This depends on the time, so that both kinds of start occur.
        let after_outage = self.driver.timestamp.is_multiple_of(2);
        let said = match after_outage {
            true => self.driver.term_start_after_outage(),
            false => self.driver.term_start(),
        };
        if let Some(events) = &mut self.events {
            events.extend(said.iter().cloned());
        }
        let now = self.driver.timestamp;
        let wanted = self.oracle.term_start(now, after_outage);
        if said != wanted {
            return Err(difference("term start", &said, &wanted));
        }
        Ok(())
    }

    /// Makes a snapshot image, and continues with the state that is loaded from it.
    pub fn reload(&mut self) -> Result<(), String> {
        self.done.reloads += 1;
        self.driver.reload()
    }

    pub fn compare_books(&self) -> Result<(), String> {
        let machine = &self.driver.machine;
        let view = |p: inspect::PositionView| {
            let shares = [p.bought, p.sold, p.open_buy, p.open_sell].map(i128::from);
            let [bought, sold, bids, asks] = shares;
            (
                (p.firm.0, p.instrument.0),
                [p.net, bought, sold, bids, asks],
            )
        };
        let positions: Vec<_> = machine.positions().map(view).collect();
        let wanted = self.oracle.positions();
        if positions != wanted {
            return Err(format!("machine: {positions:?}\noracle: {wanted:?}"));
        }
        for instrument in 1..=3u32 {
            let id = InstrumentId(instrument);
            self.compare_phase(id)?;
            for side in [Side::Buy, Side::Sell] {
                let view = |o: inspect::OrderView| {
                    let (number, channel) = (o.user_ref.number, o.user_ref.index);
                    (
                        o.session.0,
                        number,
                        channel,
                        o.price.0,
                        (o.open, o.shown),
                        o.executed,
                        o.reference.0,
                    )
                };
                let orders: Vec<_> = machine.book_orders(id, side).map(view).collect();
                let wanted = self.oracle.side(instrument, side == Side::Buy);
                if orders != wanted {
                    return Err(format!(
                        "{id} {side:?}\nmachine: {orders:?}\noracle: {wanted:?}"
                    ));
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
    /// Compares the trading state, the day's prices, the result which an auction would have now, and the next event
    /// without a record.
    fn compare_phase(&self, id: InstrumentId) -> Result<(), String> {
        let machine = &self.driver.machine;
        let view = machine.instruments().find(|view| view.instrument == id);
        let state = view.map(|view| view.state as u8);
        if state != self.oracle.state(id.0) {
            return Err(format!("{id}: {state:?}, {:?}", self.oracle.state(id.0)));
        }
        let Some(state) = state else { return Ok(()) };
        let (prices, wanted) = (machine.statistics(id), self.oracle.prices(id.0));
        if prices != wanted {
            return Err(format!("{id}\nmachine: {prices:?}\noracle: {wanted:?}"));
        }
        let outcome = machine.auction(id).and_then(|auction| auction.outcome);
        let outcome = outcome.map(|o| (o.price.0, o.quantity, o.imbalance, o.imbalance_side));
        let accumulates = b"POVL".contains(&state);
        let wanted = self.oracle.outcome(id.0, state).filter(|_| accumulates);
        if outcome != wanted {
            return Err(format!("{id} auction: {outcome:?}, oracle {wanted:?}"));
        }
        let (next, wanted) = (machine.next_deadline(), self.oracle.next_deadline());
        // A migration asks for batches until it is complete.
        if !machine.is_migrating() && next.map(|time| time.0) != wanted {
            return Err(format!("next deadline {next:?}, oracle {wanted:?}"));
        }
        Ok(())
    }
}

/// Returns the first line that differs, with the lines before it.
fn difference(whose: &str, said: &[Said], wanted: &[Said]) -> String {
    let same = said
        .iter()
        .zip(wanted)
        .take_while(|(said, wanted)| said == wanted)
        .count();
    let before: Vec<String> = said[..same].iter().map(ToString::to_string).collect();
    let (said, wanted) = (said.get(same), wanted.get(same));
    format!("{whose}\nboth: {before:#?}\nmachine: {said:?}\noracle: {wanted:?}")
}
