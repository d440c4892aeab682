//! A venue that never closes: passes its days, and aims faults at its rolls.
//!
//! A simulated day has a few seconds of trading. Then the clocks of all nodes skip to shortly before the roll, as if
//! the hosts had been suspended, and the leader rolls by its calendar. The network's clock does not skip, so clients
//! and gateways see no pause.

mod state_sync;
mod usage;

use super::World;
use crate::invariant::{Invariant, Violation};
use crate::plan::fault::FaultKind::{self, *};
use crate::random::Random;
use lockstep_config::venue_day::{VenueDay, day_at};
use state_sync::{StateSync, Swap};
use std::time::Duration;
use usage::Usage;

const MS: u64 = 1_000_000;
const DAY_NS: u64 = 86_400_000 * MS;
/// Clients send in every step for this long after each skip, so that the log of a single node fills segments. In a
/// cluster the skip disconnects them.
const RUSH_NS: u64 = 15 * MS;
const ROLL_FAULTS: [FaultKind; 6] = [RollCrash, RollPowerLoss, RollPartition, RollOutage, RollStateSync, RuleStateSync];

/// A moment of a roll.
#[derive(Clone, Copy, Debug)]
enum RollStep {
    /// Its time has come, and the leader has not written it yet.
    Due,
    /// This many logs have its record.
    Appended(usize),
    /// A node has published its commit. Expired orders are removed next.
    Committed,
}

#[derive(Debug)]
pub(super) struct Rolls {
    random: Random,
    /// The faults of this run that are aimed at rolls.
    faults: Vec<FaultKind>,
    /// The run lasts at least this many days.
    pub days_min: u32,
    days: u32,
    /// When the clocks skip next; `None` after the last day.
    skip_ns: Option<u64>,
    /// The true wall time of the next roll, or of the last one.
    due_ns: u64,
    aim: Option<(FaultKind, RollStep)>,
    heal_ns: Option<u64>,
    state_sync: Option<Box<StateSync>>,
    /// One entry for each day of a run without faults.
    usage: Vec<Usage>,
}

impl Rolls {
    pub fn new(random: Random, chosen: &[FaultKind], days_min: u32) -> Self {
        let faults = ROLL_FAULTS.into_iter().filter(|kind| chosen.contains(kind));
        Self {
            random,
            faults: faults.collect(),
            days_min,
            days: 0,
            skip_ns: Some(3_000 * MS),
            due_ns: 0,
            aim: None,
            heal_ns: None,
            state_sync: None,
            usage: Vec::new(),
        }
    }

    /// The next moment at which a step is needed.
    pub fn next_ns(&self, begin_ns: u64) -> u64 {
        let due_ns = self.aim.map(|_| self.due_ns.saturating_sub(begin_ns));
        due_ns.or(self.skip_ns).unwrap_or(0)
    }
}

impl World {
    /// Whether the run must continue, so that it does not end at a roll.
    pub(super) fn has_day_left(&self) -> bool {
        self.rolls.as_ref().is_some_and(|rolls| rolls.skip_ns.is_some())
    }

    /// Injects the aimed fault and skips to the next roll, if they are due. No day begins after `end_ns`.
    pub(super) fn pass_days(&mut self, end_ns: u64) -> Result<(), Violation> {
        let Some(mut rolls) = self.rolls.take() else {
            return Ok(());
        };
        let passed = self.pass(&mut rolls, end_ns);
        self.rolls = Some(rolls);
        passed
    }

    fn pass(&mut self, rolls: &mut Rolls, end_ns: u64) -> Result<(), Violation> {
        if let Some((fault, step)) = rolls.aim
            && self.has_roll_reached(step, rolls.due_ns)
        {
            rolls.aim = None;
            self.trace.note(format_args!("{} at {step:?}", fault.name()));
            self.inject_at_roll(fault, rolls)?;
            self.rush_until_ns = self.now_ns + RUSH_NS / 5;
        }
        if rolls.heal_ns.take_if(|at| *at <= self.now_ns).is_some() {
            self.network.heal_all();
        }
        let has_state_sync = rolls.faults.iter().any(|fault| matches!(fault, RollStateSync | RuleStateSync));
        if rolls.days == 0 && has_state_sync && self.is_log_short() {
            self.rush_until_ns = self.now_ns + MS;
        }
        if let Some(sync) = rolls.state_sync.take() {
            rolls.state_sync = self.continue_state_sync(sync)?;
        }
        if rolls.skip_ns.take_if(|at| *at <= self.now_ns).is_none() {
            return Ok(());
        }
        // The skip lets the nodes trim their logs.
        self.read_log()?;
        let date = self.auditor.day().date;
        let today = self.today().date;
        if date > today {
            let what = format!("the day has rolled to {date} on {today}");
            return Err(Violation::new(Invariant::Expiry, what));
        }
        if !self.is_cluster() {
            rolls.usage.push(self.usage());
        }
        if self.now_ns < end_ns || rolls.days < rolls.days_min {
            self.skip_to_roll(rolls);
        }
        Ok(())
    }

    /// The trading day by the calendar and a correct clock.
    fn today(&self) -> VenueDay {
        let day = day_at(&self.machines[0].config.day, self.true_ns());
        day.expect("the simulator's dates are in range")
    }

    fn skip_to_roll(&mut self, rolls: &mut Rolls) {
        // In a cluster the skip makes all timers fire, and a leader may have to be elected again.
        let (before_ns, after_ns) = if self.gateways.is_some() {
            // Otherwise the outages of the skip and of the roll would count as one, which could excuse a disconnect.
            (3_000 * MS, 5_000 * MS)
        } else if self.is_cluster() {
            (2_000 * MS, 4_000 * MS)
        } else {
            (500 * MS, 1_500 * MS)
        };
        rolls.due_ns = self.today().ends_ns;
        self.skip(rolls.due_ns - before_ns - self.true_ns());
        rolls.skip_ns = Some(self.now_ns + before_ns + after_ns);
        rolls.days += 1;
        self.rush_until_ns = self.now_ns + RUSH_NS;
        // Links must also outlast a roll.
        let is_spared = self.gateways.is_some() && rolls.random.happens(20);
        rolls.aim = (!rolls.faults.is_empty() && !is_spared).then(|| {
            use RollStep::*;
            let steps = [Due, Appended(1), Appended(2), Committed];
            (*rolls.random.pick(&rolls.faults), *rolls.random.pick(&steps))
        });
    }

    fn skip(&mut self, by_ns: u64) {
        self.trace.note(format_args!("the clocks of all hosts skip {} s", by_ns / (1_000 * MS)));
        self.hide_skip_from_gateways(by_ns);
        self.begin_ns += by_ns;
        for machine in &mut self.machines {
            machine.advance(by_ns);
            machine.disturb();
        }
    }

    fn has_roll_reached(&self, step: RollStep, due_ns: u64) -> bool {
        let mut commits = self.machines.iter().filter_map(|machine| {
            let roll = machine.log.as_ref()?.last_roll?;
            let commit_index = machine.node.as_ref()?.status.commit_index().0;
            (roll.timestamp >= due_ns).then_some(commit_index >= roll.index)
        });
        match step {
            RollStep::Due => self.true_ns() >= due_ns,
            RollStep::Appended(logs) => commits.count() >= logs,
            RollStep::Committed => commits.any(|is_committed| is_committed),
        }
    }

    fn inject_at_roll(&mut self, fault: FaultKind, rolls: &mut Rolls) -> Result<(), Violation> {
        // A leader that writes the roll at its start does not serve yet.
        let leads = |at: &usize| {
            let node = self.machines[*at].node.as_ref();
            node.is_some_and(|node| node.status.leading().is_some())
        };
        let all: Vec<_> = (0..self.machines.len()).collect();
        let Some(leader) = all.iter().copied().find(leads) else {
            return Ok(());
        };
        let victims = match rolls.random.below(6) {
            0 => all.clone(),
            1 => vec![(leader + 1) % all.len()],
            _ => vec![leader],
        };
        match fault {
            RollCrash => victims.into_iter().for_each(|at| self.kill(at)),
            RollPowerLoss => victims.into_iter().try_for_each(|at| self.cut_power(at))?,
            RollPartition => {
                let others = all.iter().filter(|at| **at != leader);
                let others: Vec<_> = others.map(|at| self.machines[*at].host).collect();
                self.network.partition(&[self.machines[leader].host], &others);
                let for_ns = 300 * MS + rolls.random.around(Duration::from_millis(500));
                rolls.heal_ns = Some(self.now_ns + for_ns);
            }
            RollOutage => {
                self.read_log()?;
                all.into_iter().for_each(|at| self.kill(at));
                self.skip((1 + rolls.random.below(3)) * DAY_NS);
            }
            _ => {
                // It is counted when it has been verified.
                let mut sync = self.begin_state_sync(leader, rolls.random.next())?;
                if fault == RuleStateSync {
                    sync.swap = Swap::Due(leader);
                }
                rolls.state_sync = Some(sync);
                return Ok(());
            }
        }
        self.trace.count_fault(fault);
        Ok(())
    }

    /// Whether the log has reached the date of the calendar.
    pub(super) fn has_rolled_to_today(&self) -> bool {
        self.rolls.is_none() || self.auditor.day().date == self.today().date
    }

    /// The checks at the end of a run.
    pub(super) fn check_rolls(&self) -> Result<(), Violation> {
        let Some(rolls) = &self.rolls else {
            return Ok(());
        };
        let lifetimes = self.auditor.lifetimes();
        for client in &self.clients {
            let mut open = client.trader.orders().iter().filter(|(_, order)| !order.open.is_zero());
            if let Some((id, _)) = open.find(|(id, _)| lifetimes.has_expired(client.session, id.user_ref)) {
                let session = client.session;
                let number = id.user_ref;
                let what = format!("session {session} got no cancel of its expired order {number}");
                return Err(Violation::new(Invariant::Expiry, what));
            }
        }
        if self.is_cluster() {
            return Ok(());
        }
        if lifetimes.rolls != rolls.days || lifetimes.expired == 0 || lifetimes.survived == 0 {
            let what = format!(
                "{} days had {} rolls, which {} day orders ended and {} GTC orders survived",
                rolls.days, lifetimes.rolls, lifetimes.expired, lifetimes.survived
            );
            return Err(Violation::new(Invariant::Expiry, what));
        }
        if let Some(client) = self.clients.iter().find(|client| client.logins != 1) {
            let what = format!("session {} has logged in {} times", client.session, client.logins);
            return Err(Violation::new(Invariant::Liveness, what));
        }
        usage::check_flat(&rolls.usage)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::scenario::Scenario;
    use crate::trace::Trace;
    use lockstep_test_support::thread_bytes;

    /// The heap memory of a node that has run for this many days: what its death frees.
    fn heap_bytes_after(days: u32) -> i64 {
        let scenario = Scenario::named("thirty-days").unwrap();
        let mut world = World::new(1, scenario, &[], &Trace::default()).unwrap();
        world.rolls.as_mut().unwrap().days_min = days;
        let ran = world.run_with_faults(0);
        assert!(ran.is_ok(), "{ran:?}: {:#?}", world.trace.last_events());
        if days == scenario.days_min {
            world.check_rolls().unwrap();
        }
        let before = thread_bytes();
        world.machines[0].kill();
        before - thread_bytes()
    }

    #[test]
    fn thirty_days_on_one_connection_need_no_more_memory_than_six() {
        let early = heap_bytes_after(6);
        let late = heap_bytes_after(30);
        println!("heap after 6 days: {early} bytes; after 30: {late}");
        assert!(early > 1 << 20, "the node was not measured: {early} bytes");
        assert!(late - early < 32 << 10, "{early} bytes, then {late}");
    }
}
